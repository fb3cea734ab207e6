//! The errors of run-once jobs and of tickets.

use std::time::Duration;

use super::{AcquireError, LossReason, Unavailable};
use crate::types::LockName;

/// Why a job that runs [once](crate::Clerk::once) was not begun, or has no record of its success.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OnceError {
    /// The period is not whole seconds, from a second to 366 days.
    #[error(
        "the period must be whole seconds, from a second to 366 days, but is {}",
        humantime::format_duration(*.0)
    )]
    InvalidPeriod(Duration),
    /// The key has no characters.
    #[error("the key must not be empty")]
    EmptyKey,
    /// The name of the record, which has the lock's name and the key, would be too long.
    #[error(
        "the lock name and the key or period make a record name of {bytes} bytes, which must \
         have at most {}",
        LockName::MAX_BYTES
    )]
    TooLong {
        /// The length of that name.
        bytes: usize,
    },
    /// The lock was not acquired, or the record could not be read. The job was not begun.
    #[error(transparent)]
    Acquire(#[from] AcquireError),
    /// The lock was lost before the success was recorded. The job may run again.
    #[error("the lock was lost before the success was recorded: {0}")]
    Lost(LossReason),
    /// The job succeeded, but the servers did not confirm the record. The job may run again.
    #[error("the job succeeded, but may run again, as its record was not confirmed: {0}")]
    NotRecorded(Unavailable),
    /// The job succeeded, but another client uses the name of its record as a lock. The job may
    /// run again.
    #[error("the job succeeded, but may run again: {0:?} must not be used as a lock")]
    RecordHeld(LockName),
    /// The time to [remember](crate::clerk::OnceRequest::remember) a success is not whole seconds,
    /// is shorter than a second or than the period, or is longer than 3,660 days.
    #[error(
        "the time to remember a success must be whole seconds, from a second or one period to \
         3,660 days, or forever, but is {}",
        humantime::format_duration(*.0)
    )]
    InvalidRemember(Duration),
    /// The job has a key, but neither [`remember`](crate::clerk::OnceRequest::remember) nor
    /// [`remember_forever`](crate::clerk::OnceRequest::remember_forever). The job was not begun.
    #[error(
        "a job with a key must say how long its success is remembered: add `.remember_forever()` \
         to never run it again for this key, or a time such as \
         `.remember(Duration::from_hours(24))`"
    )]
    NoRemember,
}

impl OnceError {
    /// Whether the wait for the lock has run out; see [`AcquireError::is_timeout`].
    #[must_use]
    pub const fn is_timeout(&self) -> bool {
        matches!(self, Self::Acquire(error) if error.is_timeout())
    }

    /// Whether an outage has kept the job from beginning; see [`AcquireError::is_outage`].
    #[must_use]
    pub fn is_outage(&self) -> bool {
        matches!(self, Self::Acquire(error) if error.is_outage())
    }

    /// Whether the job was begun.
    #[must_use]
    pub const fn was_begun(&self) -> bool {
        matches!(
            self,
            Self::Lost(_) | Self::NotRecorded(_) | Self::RecordHeld(_)
        )
    }
}

/// Why a [`Ticket`](crate::Ticket) was not renewed, released or resumed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TicketError {
    /// The ticket holds no lock. Others may have held it since, and none of them was affected.
    ///
    /// Under an access policy, the servers say the same of another identity's ticket.
    #[error(
        "the ticket's lock has ended: it was released, or its lease expired (or the ticket \
         belongs to other servers, or to another identity)"
    )]
    Ended,
    /// The lock was taken from the ticket by [`Clerk::break_lock`](crate::Clerk::break_lock).
    #[error("the ticket's lock has ended: it was broken")]
    Broken,
    /// It is the secret of an HTTP session that has several locks. No lock was changed.
    #[error("a ticket must have one lock, but this session has several")]
    SeveralLocks,
    /// The servers did not answer, or could not take the request. It may have been executed, and
    /// can be repeated.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// [`Clerk::close`](crate::Clerk::close) was called on a clone of this clerk.
    #[error("the clerk is closed")]
    Closed,
}
