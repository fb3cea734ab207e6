//! Log events that say who did something, or tried to, for an audit log.

#![warn(clippy::wildcard_enum_match_arm)]

use super::access::Caller;
use crate::service::{Answer, Denial, Refusal, Request, Resource};
use crate::types::{ClientAddress, LockName, Token};

/// The target of these events.
pub const AUDIT: &str = "lockservice::audit";

/// The target prefixes of all events that belong in an audit log: the events of this module, and
/// those of the engines, such as role changes, and broken locks with their holders.
pub const AUDITED: [&str; 2] = [AUDIT, "lockservice::engine"];

/// Logs that a request was denied. What repeats is counted, and logged once a minute.
pub(super) fn denied(
    caller: &Caller,
    client: &ClientAddress,
    lock: Option<&LockName>,
    denial: Denial,
) {
    let lock = lock.map(LockName::as_str);
    let identity = caller.name();
    let credentials = caller.credentials();
    let kind = format!("{credentials} {denial} {lock:?}");
    if let Some(skipped) = caller.tenant.denials.pass(&kind) {
        tracing::warn!(
            target: AUDIT,
            who = client.as_str(),
            identity,
            credentials,
            lock,
            "denied: {denial}{skipped}"
        );
    }
}

/// Logs that a request was refused because a quota of its client is used up, if that is so.
pub(super) fn exceeded(caller: &Caller, client: &ClientAddress, why: Refusal) {
    let Refusal::Overloaded(Resource::Quota(quota)) = why else {
        return;
    };
    if let Some(skipped) = caller.tenant.denials.pass(&quota.to_string()) {
        tracing::warn!(
            target: AUDIT,
            who = client.as_str(),
            identity = caller.name(),
            "refused: too many {quota}{skipped}"
        );
    }
}

/// Logs a request to raise tokens when it is admitted, as it may take effect without an answer.
pub(super) fn raising_tokens(caller: Option<&Caller>, client: &ClientAddress, above: Token) {
    tracing::info!(
        target: AUDIT,
        who = client.as_str(),
        identity = caller.and_then(Caller::name),
        above = above.0,
        "asked to raise tokens"
    );
}

/// A request to break a lock, which is logged when it is answered. Without an answer, the client
/// asks again.
#[derive(Debug)]
pub(super) struct Break {
    lock: LockName,
    token: Token,
    reason: String,
}

impl Break {
    /// Returns `None` unless `request` breaks a lock.
    pub(super) fn of(request: &Request) -> Option<Self> {
        let Request::Break {
            name,
            token,
            reason,
            ..
        } = request
        else {
            return None;
        };
        Some(Self {
            lock: name.clone(),
            token: *token,
            reason: reason.clone(),
        })
    }

    pub(super) fn answered(
        &self,
        caller: Option<&Caller>,
        client: &ClientAddress,
        answer: &Result<Answer, Refusal>,
    ) {
        let Ok(Answer::Call(is_broken)) = answer else {
            return;
        };
        let result = if *is_broken {
            "broken"
        } else {
            "not broken: the token is not that of a holder"
        };
        tracing::info!(
            target: AUDIT,
            who = client.as_str(),
            identity = caller.and_then(Caller::name),
            lock = self.lock.as_str(),
            token = self.token.0,
            reason = self.reason,
            "{result}"
        );
    }
}
