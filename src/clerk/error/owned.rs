//! The errors of owned locks.

use std::time::Duration;

use super::Unavailable;
use super::unavailable::roughly;
use crate::types::{LeaseError, LockName, NameError, RetentionError, ValueError};

/// Why a guard no longer holds its lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum LossReason {
    /// The lease ended: no renewal was answered in time.
    #[error("the lease expired: no renewal was acknowledged in time")]
    Expired,
    /// The servers no longer know the session: it expired there, or the pair lost its state.
    #[error("the session no longer exists on the servers")]
    SessionLost,
    /// The lock was broken: taken from its holder by
    /// [`Clerk::break_lock`](crate::clerk::Clerk::break_lock).
    #[error("the lock was broken")]
    Broken,
    /// The servers were partitioned, each continued alone, and the state that they kept does not
    /// have this grant. Others may hold the lock.
    #[error("the servers were partitioned, and the surviving state lacks this grant")]
    Diverged,
    /// [`Clerk::close`](crate::clerk::Clerk::close) was called.
    #[error("the clerk was closed")]
    Closed,
    /// The time set by [`LockRequest::at_most`](crate::clerk::LockRequest::at_most) has passed.
    #[error("the lock was held for longer than its `at_most` limit")]
    HeldTooLong,
}

/// Why a lock was not acquired.
///
/// In every case the request leaves nothing behind: its queue entry, or a lock that is granted
/// meanwhile, is released in the background. If no server can be reached, that happens when the
/// lease ends.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AcquireError {
    /// The name is not a valid lock name.
    #[error(transparent)]
    InvalidName(#[from] NameError),
    /// [`LockRequest::permits`](crate::clerk::LockRequest::permits) was 0, which lets nobody hold
    /// the lock.
    #[error("the number of permits must be at least 1")]
    NoPermits,
    /// The lock was not granted within the time set by
    /// [`LockRequest::timeout`](crate::clerk::LockRequest::timeout) or
    /// [`AllRequest::timeout`](crate::clerk::AllRequest::timeout): others held it.
    #[error(
        "{name:?} was still held by {} after {}",
        if *.is_own { "this same clerk" } else { "others" },
        roughly(*.after)
    )]
    TimedOut {
        /// The lock.
        name: LockName,
        /// How long the request waited.
        after: Duration,
        /// Whether this clerk held the lock itself, by a guard or by
        /// [`Clerk::lock`](crate::clerk::Clerk::lock). Then another task held it, or the request
        /// waited for its own.
        is_own: bool,
    },
    /// The servers did not answer, or could not take the request.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// The session was lost, and the queue entry with it: no server could be reached for a whole
    /// lease, or the pair lost its state. The next request opens another session.
    #[error("the session was lost, and all its queue entries with it")]
    SessionLost,
    /// The lock was granted, and broken before the request was complete: before the clerk knew of
    /// the grant, or before the other locks of the same request were granted.
    #[error("the lock was granted, but broken before the request completed")]
    Ended,
    /// One of several locks was granted, and lost before the others were granted: the servers had
    /// been partitioned, and kept the state without that grant.
    #[error("one of the locks was lost: the servers were partitioned")]
    Diverged,
    /// [`Clerk::close`](crate::clerk::Clerk::close) was called on a clone of this clerk.
    #[error("the clerk is closed")]
    Closed,
    /// [`LockRequest::value`](crate::clerk::LockRequest::value) is too long.
    #[error(transparent)]
    InvalidValue(#[from] ValueError),
    /// [`LockRequest::weight`](crate::clerk::LockRequest::weight) is 0, or more than the permits.
    #[error("the weight must be from 1 to the number of permits, {permits}, but is {weight}")]
    InvalidWeight {
        /// The weight of the request.
        weight: u32,
        /// Its number of permits: 1 for an exclusive lock.
        permits: u32,
    },
    /// [`Clerk::acquire_any`](crate::clerk::Clerk::acquire_any) was given no names.
    #[error("at least one lock name must be given")]
    NoNames,
    /// The lease given to [`Clerk::acquire_ticket`](crate::clerk::Clerk::acquire_ticket) is too
    /// short or too long.
    #[error(transparent)]
    InvalidLease(#[from] LeaseError),
    /// [`LockRequest::at_most`](crate::clerk::LockRequest::at_most) was zero.
    #[error("`at_most` must be longer than zero; leave it out for no limit")]
    ZeroAtMost,
    /// A request for a ticket has [`at_most`](crate::clerk::LockRequest::at_most). No process stays
    /// with a ticket to enforce that.
    #[error("a ticket must not have `at_most`: its lease limits it, unless it is renewed")]
    AtMostOnTicket,
    /// The lock was granted, but the time set by
    /// [`LockRequest::at_most`](crate::clerk::LockRequest::at_most) passed before the request was
    /// complete, for example because its task did not run.
    #[error("the lock was granted, but its `at_most` limit ended before the request completed")]
    HeldTooLong,
}

impl AcquireError {
    /// Whether the wait has run out, because others held the lock. If no server has answered in
    /// time, the error is [`Unavailable`](Self::Unavailable) instead.
    #[must_use]
    pub const fn is_timeout(&self) -> bool {
        matches!(self, Self::TimedOut { .. })
    }

    /// Whether the servers were down or busy, or have lost the request, so that it may succeed if
    /// it is made again. That is false for a [timeout](Self::is_timeout), for a refusal, and for an
    /// invalid request.
    #[must_use]
    pub fn is_outage(&self) -> bool {
        match self {
            Self::Unavailable(reason) => reason.is_outage(),
            other => matches!(other, Self::SessionLost | Self::Diverged),
        }
    }
}

impl From<LossReason> for AcquireError {
    fn from(reason: LossReason) -> Self {
        match reason {
            LossReason::Closed => Self::Closed,
            LossReason::Broken => Self::Ended,
            LossReason::Diverged => Self::Diverged,
            LossReason::HeldTooLong => Self::HeldTooLong,
            LossReason::Expired | LossReason::SessionLost => Self::SessionLost,
        }
    }
}

/// Why [`LockGuard::release`](crate::clerk::LockGuard::release) cannot confirm that the lock was
/// held until it was released, or [`LockGuard::retain`](crate::clerk::LockGuard::retain) that it
/// stays held.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReleaseError {
    /// The servers say that the guard no longer held the lock. Others may have held it meanwhile.
    #[error("the lock was no longer held")]
    NotHeld,
    /// The guard was lost before. Others may have held the lock meanwhile.
    #[error("the lock was lost before it was released: {0}")]
    Lost(LossReason),
    /// The time given to [`LockGuard::retain`](crate::clerk::LockGuard::retain) is longer than a
    /// day.
    #[error(transparent)]
    TooLong(#[from] RetentionError),
    /// The servers did not answer, or could not take the request. A release is retried in the
    /// background; the lock is free when the lease ends at the latest.
    #[error("{}", reason.with(if *.may_have_happened {
        "; the operation may have happened"
    } else {
        "; the operation has not happened yet"
    }))]
    Unavailable {
        /// What went wrong.
        reason: Unavailable,
        /// Whether a server may have executed it by now.
        may_have_happened: bool,
    },
    /// The value given to [`LockGuard::set_value`](crate::clerk::LockGuard::set_value) is too long.
    #[error(transparent)]
    InvalidValue(#[from] ValueError),
}

impl ReleaseError {
    /// Whether the guard held the lock until it was to be released. If not, others may have held it
    /// while the guard's owner still worked.
    #[must_use]
    pub const fn was_held(&self) -> bool {
        !matches!(self, Self::NotHeld | Self::Lost(_))
    }

    /// Whether a server may have executed it by now. A lock that was lost is no longer held in any
    /// case.
    #[must_use]
    pub const fn may_have_happened(&self) -> bool {
        match self {
            Self::Unavailable {
                may_have_happened, ..
            } => *may_have_happened,
            Self::NotHeld | Self::Lost(_) | Self::TooLong(_) | Self::InvalidValue(_) => false,
        }
    }
}

/// Why [`Clerk::with_guard`](crate::Clerk::with_guard) does not return the output of the work.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WithLockError {
    /// The lock was not acquired. The work was not begun.
    #[error(transparent)]
    Acquire(#[from] AcquireError),
    /// The lock was lost during the work. The work was dropped at an await; or it finished without
    /// one, too late.
    #[error("the lock was lost during the work: {0}")]
    Lost(LossReason),
    /// The work finished, and then the servers said that the lock was no longer held. Others may
    /// have held it meanwhile.
    #[error("the lock was no longer held when the work finished")]
    NotHeld,
}

impl WithLockError {
    /// Whether the wait for the lock has run out; see [`AcquireError::is_timeout`].
    #[must_use]
    pub const fn is_timeout(&self) -> bool {
        matches!(self, Self::Acquire(error) if error.is_timeout())
    }

    /// Whether an outage has kept the work from beginning; see [`AcquireError::is_outage`].
    #[must_use]
    pub fn is_outage(&self) -> bool {
        matches!(self, Self::Acquire(error) if error.is_outage())
    }

    /// Whether the work was begun.
    #[must_use]
    pub const fn was_begun(&self) -> bool {
        match self {
            Self::Acquire(_) => false,
            Self::Lost(_) | Self::NotHeld => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clerk::error::Error;
    use crate::service::Resource;

    #[test]
    fn a_release_that_failed_says_whether_it_may_have_happened() {
        let unavailable = |may_have_happened| ReleaseError::Unavailable {
            reason: Unavailable::Overloaded {
                after: Duration::from_secs(1),
                resource: Resource::Calls,
            },
            may_have_happened,
        };
        for (error, may_have_happened) in [
            (unavailable(true), true),
            (unavailable(false), false),
            (ReleaseError::NotHeld, false),
            (ReleaseError::Lost(LossReason::Expired), false),
            (ReleaseError::TooLong(RetentionError), false),
        ] {
            assert_eq!(error.may_have_happened(), may_have_happened, "{error}");
            assert_eq!(
                Error::from(error.clone()).may_have_happened(),
                may_have_happened,
                "{error}"
            );
        }
    }
}
