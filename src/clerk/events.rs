//! The events that applications count. Their names, fields and codes are API.
//! `events.md` has the table, which a test compares with this file's output.

use std::time::Duration;

use super::error::{AttemptError, LossReason};
use crate::transport::Addr;
use crate::types::{LockName, Token};

/// Why a guard no longer holds its lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HoldEnd {
    /// The guard was released or dropped.
    Released,
    /// The lock stays held for the next bearer of its ticket.
    Detached,
    Lost(LossReason),
}

impl HoldEnd {
    const fn code(self) -> &'static str {
        match self {
            Self::Released => "released",
            Self::Detached => "detached",
            Self::Lost(LossReason::Closed) => "closed",
            Self::Lost(LossReason::Expired) => "expired",
            Self::Lost(LossReason::SessionLost) => "session_lost",
            Self::Lost(LossReason::Broken) => "broken",
            Self::Lost(LossReason::Diverged) => "diverged",
            Self::Lost(LossReason::HeldTooLong) => "held_too_long",
        }
    }
}

/// Logs the end of a hold, and warns if that is a loss. A loss by closing the clerk is intended.
pub(super) fn hold_ended(
    name: &LockName,
    Token(token): Token,
    held_for: impl FnOnce() -> Duration,
    end: HoldEnd,
) {
    let code = end.code();
    if let HoldEnd::Lost(reason) = end
        && reason != LossReason::Closed
    {
        tracing::warn!(name: "lock_lost", { ?name, token, %reason, code }, "the lock is lost");
    }
    tracing::debug!(
        name: "hold_ended",
        { name = name.as_str(), token, held_seconds = held_for().as_secs_f64(), code },
        "the hold has ended"
    );
}

pub(super) fn lock_at_risk(name: &LockName, Token(token): Token, left: Duration) {
    tracing::warn!(
        name: "lock_at_risk",
        { ?name, token, ?left, left_seconds = left.as_secs_f64() },
        "the lock is at risk: renewals are overdue"
    );
}

pub(super) fn lock_left_to_work(name: &LockName) {
    tracing::warn!(
        name: "lock_left_to_work",
        { ?name },
        "the clerk is closed, but the lock stays held until its work ends"
    );
}

/// Warns that a request waits for a lock of its own task or clerk.
pub(super) fn self_deadlock(message: std::fmt::Arguments<'_>) {
    tracing::warn!(name: "self_deadlock", "{message}");
}

/// Logs that calls go to another server from now on. `cause` is what went wrong at the former one.
pub(super) fn failed_over(from: &Addr, to: &Addr, cause: Option<&AttemptError>) {
    let code = match cause {
        Some(error) if error.is_unreachable() => "unreachable",
        Some(AttemptError::ConnectionLost | AttemptError::NotSent(_)) => "connection_lost",
        Some(AttemptError::NoAnswer) => "no_answer",
        Some(AttemptError::Refused(_) | AttemptError::Busy) => "refused",
        _ => "other",
    };
    let cause = cause.map(tracing::field::display);
    tracing::info!(name: "failed_over", { %from, %to, cause, code }, "failed over");
}
