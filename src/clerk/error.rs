//! The clerk's errors. Each says whether the operation may have happened.

mod attempt;
mod environment;
mod jobs;
mod mixed;
mod owned;
mod too_long;
mod unavailable;

pub use self::attempt::{AttemptError, AttemptReport, ServerAttempts};
pub use self::environment::EnvError;
pub use self::jobs::{OnceError, TicketError};
pub use self::mixed::MixedClusters;
pub use self::owned::{AcquireError, LossReason, ReleaseError, WithLockError};
pub use self::too_long::TooLongError;
pub use self::unavailable::Unavailable;

use crate::transport::AddrError;
use crate::types::{LeaseError, NameError, ParseTicketError, SessionNameError};

/// Any error of a clerk, for a function that does several things with one: `?` converts each error
/// to it.
///
/// # Examples
///
/// ```no_run
/// # use lockservice::{Clerk, Servers};
/// async fn nightly(servers: Servers) -> Result<(), lockservice::Error> {
///     let clerk = Clerk::connect(servers).await?;
///     let guard = clerk.acquire("jobs/nightly").await?;
///     guard.release().await?;
///     Ok(())
/// }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The clerk could not connect.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// A call on an unowned lock failed, or breaking a lock did.
    #[error(transparent)]
    Call(#[from] CallError),
    /// A lock was not acquired.
    #[error(transparent)]
    Acquire(#[from] AcquireError),
    /// A lock may not have been held until it was released.
    #[error(transparent)]
    Release(#[from] ReleaseError),
    /// Locks could not be inspected.
    #[error(transparent)]
    Inspect(#[from] InspectError),
    /// Work under a lock has no output.
    #[error(transparent)]
    WithLock(#[from] WithLockError),
    /// An address or a list of servers is invalid.
    #[error(transparent)]
    Addr(#[from] AddrError),
    /// A guard was lost.
    #[error(transparent)]
    Lost(#[from] LossReason),
    /// An environment variable is invalid.
    #[error(transparent)]
    Env(#[from] EnvError),
    /// A job that runs once was not begun, or its success was not recorded.
    #[error(transparent)]
    Once(#[from] OnceError),
    /// A ticket was not renewed, released or resumed.
    #[error(transparent)]
    Ticket(#[from] TicketError),
    /// A text is not a ticket.
    #[error(transparent)]
    ParseTicket(#[from] ParseTicketError),
    /// A text is not a valid lock name.
    #[error(transparent)]
    InvalidName(#[from] NameError),
}

impl Error {
    /// Whether the operation may have been executed, or may be later; for work under a lock,
    /// whether it was begun. A lock that was not acquired is released.
    #[must_use]
    pub const fn may_have_happened(&self) -> bool {
        match self {
            Self::Call(error) => error.may_have_happened(),
            Self::Release(error) => error.may_have_happened(),
            Self::WithLock(error) => error.was_begun(),
            Self::Once(error) => error.was_begun(),
            Self::Ticket(error) => matches!(error, TicketError::Unavailable(_)),
            Self::Lost(_) => true,
            Self::Connect(_)
            | Self::Acquire(_)
            | Self::Inspect(_)
            | Self::Addr(_)
            | Self::ParseTicket(_)
            | Self::InvalidName(_)
            | Self::Env(_) => false,
        }
    }

    /// Whether a wait for a lock has run out, because others held it: [`AcquireError::TimedOut`].
    /// If no server has answered in time, the error is [`unavailable`](Self::unavailable) instead.
    #[must_use]
    pub const fn is_timeout(&self) -> bool {
        match self {
            Self::Acquire(error)
            | Self::WithLock(WithLockError::Acquire(error))
            | Self::Once(OnceError::Acquire(error)) => error.is_timeout(),
            _ => false,
        }
    }

    /// Whether the servers were down or busy, so that the same request may succeed later; see
    /// [`AcquireError::is_outage`]. It is false if work under a lock was begun. Before you repeat a
    /// `lock` or an `unlock`, check [`may_have_happened`](Self::may_have_happened).
    #[must_use]
    pub fn is_outage(&self) -> bool {
        match self {
            Self::Acquire(error) => error.is_outage(),
            Self::WithLock(error) => error.is_outage(),
            Self::Once(error) => error.is_outage(),
            other => other.unavailable().is_some_and(Unavailable::is_outage),
        }
    }

    /// Why the servers did not answer, or could not take the request, if that is the error.
    #[must_use]
    pub const fn unavailable(&self) -> Option<&Unavailable> {
        match self {
            Self::Connect(ConnectError::Unavailable(reason))
            | Self::Call(CallError::Unavailable { reason, .. })
            | Self::Acquire(AcquireError::Unavailable(reason))
            | Self::WithLock(WithLockError::Acquire(AcquireError::Unavailable(reason)))
            | Self::Release(ReleaseError::Unavailable { reason, .. })
            | Self::Once(
                OnceError::Acquire(AcquireError::Unavailable(reason))
                | OnceError::NotRecorded(reason),
            )
            | Self::Ticket(TicketError::Unavailable(reason))
            | Self::Inspect(InspectError::Unavailable(reason)) => Some(reason),
            _ => None,
        }
    }
}

/// Why [`Clerk::connect`](super::Clerk::connect) failed. No lock was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The lease given to [`ClerkBuilder::lease`](super::ClerkBuilder::lease) is too short or too
    /// long.
    #[error(transparent)]
    InvalidLease(#[from] LeaseError),
    /// The name given to [`ClerkBuilder::name`](super::ClerkBuilder::name) is too long.
    #[error(transparent)]
    InvalidName(#[from] SessionNameError),
    /// No server opened a session.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// Why [`Clerk::lock`](super::Clerk::lock) or [`Clerk::unlock`](super::Clerk::unlock) failed.
///
/// [`may_have_happened`](Self::may_have_happened) says whether the operation may have been
/// executed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The name is not a valid lock name. The operation has not happened.
    #[error(transparent)]
    InvalidName(#[from] NameError),
    /// The servers did not answer, or could not take the call.
    ///
    /// Another call is another operation: if this one may have happened, a lock that is found held
    /// can be the caller's own.
    #[error("{}", reason.with(if *.may_have_happened {
        "; the operation may have happened"
    } else {
        "; the operation has not happened"
    }))]
    Unavailable {
        /// What went wrong.
        reason: Unavailable,
        /// Whether a server may have executed the operation.
        may_have_happened: bool,
    },
    /// The servers no longer know the result of the operation: the pair lost its state, or the
    /// clerk's session expired while it was cut off. The operation may have happened. The next call
    /// uses a new session.
    #[error("the servers have lost the session of this client; the operation may have happened")]
    SessionLost,
    /// The lock is owned by a session, and only its guard releases it.
    #[error(
        "the lock is owned: only its owner can release it; the operation {}",
        if *.may_have_happened { "may have happened" } else { "has not happened" }
    )]
    Owned {
        /// Whether a server may execute the operation, or has, by an earlier attempt that was not
        /// answered.
        may_have_happened: bool,
    },
    /// [`Clerk::close`](super::Clerk::close) was called on a clone of this clerk. The operation has
    /// not happened.
    #[error("the clerk is closed; the operation has not happened")]
    Closed,
    /// The reason of a break is too long. The operation has not happened.
    #[error(transparent)]
    TooLong(#[from] TooLongError),
}

impl CallError {
    /// Whether the operation may have been executed, or may be later.
    #[must_use]
    pub const fn may_have_happened(&self) -> bool {
        match self {
            Self::Unavailable {
                may_have_happened, ..
            }
            | Self::Owned { may_have_happened } => *may_have_happened,
            Self::SessionLost => true,
            Self::InvalidName(_) | Self::Closed | Self::TooLong(_) => false,
        }
    }
}

/// Why locks could not be inspected, by [`Clerk::show`](super::Clerk::show),
/// [`list`](super::Clerk::list), [`wait_graph`](super::Clerk::wait_graph) or
/// [`watch`](super::Clerk::watch).
///
/// Nothing was changed, so trying again is safe.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InspectError {
    /// The name is not a valid lock name.
    #[error(transparent)]
    InvalidName(#[from] NameError),
    /// The servers did not answer, or could not take the request.
    #[error("{}", .0.with("; nothing was changed"))]
    Unavailable(#[from] Unavailable),
    /// [`Clerk::close`](super::Clerk::close) was called on a clone of this clerk.
    #[error("the clerk is closed; nothing was changed")]
    Closed,
    /// The prefix is too long.
    #[error(transparent)]
    TooLong(#[from] TooLongError),
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::service::Resource;

    #[test]
    fn each_call_error_says_whether_the_operation_may_have_happened() {
        let overloaded = |may_have_happened| CallError::Unavailable {
            reason: Unavailable::Overloaded {
                after: Duration::from_secs(1),
                resource: Resource::Locks,
            },
            may_have_happened,
        };
        for (error, may_have_happened) in [
            (CallError::InvalidName(NameError::Empty), false),
            (overloaded(true), true),
            (overloaded(false), false),
            (CallError::Closed, false),
            (CallError::SessionLost, true),
            (
                CallError::Owned {
                    may_have_happened: false,
                },
                false,
            ),
        ] {
            assert_eq!(error.may_have_happened(), may_have_happened, "{error}");
        }
    }

    /// Converts an error as `?` does. Returns it, whether the operation may have happened, and its
    /// text.
    fn converted<E: Into<Error>>(error: E) -> (Error, bool, String) {
        let error = error.into();
        let may_have_happened = error.may_have_happened();
        let text = error.to_string();
        (error, may_have_happened, text)
    }

    #[test]
    fn any_error_of_a_clerk_keeps_what_it_says() {
        let connect = ConnectError::InvalidLease(LeaseError);
        let text = connect.to_string();
        assert_eq!(
            converted(connect.clone()),
            (Error::Connect(connect), false, text)
        );
        for call in [CallError::Closed, CallError::SessionLost] {
            let text = call.to_string();
            let happened = call.may_have_happened();
            assert_eq!(converted(call.clone()), (Error::Call(call), happened, text));
        }
        let name = NameError::Empty;
        let text = name.to_string();
        assert_eq!(converted(name), (Error::InvalidName(name), false, text));
        let acquire = AcquireError::SessionLost;
        let text = acquire.to_string();
        assert_eq!(
            converted(acquire.clone()),
            (Error::Acquire(acquire), false, text)
        );
        let release = ReleaseError::Lost(LossReason::Broken);
        let text = release.to_string();
        assert_eq!(
            converted(release.clone()),
            (Error::Release(release), false, text)
        );
        let inspect = InspectError::Closed;
        let text = inspect.to_string();
        assert_eq!(
            converted(inspect.clone()),
            (Error::Inspect(inspect), false, text)
        );
        for work in [
            WithLockError::NotHeld,
            WithLockError::Acquire(AcquireError::Closed),
        ] {
            let text = work.to_string();
            let was_begun = work.was_begun();
            assert_eq!(
                converted(work.clone()),
                (Error::WithLock(work), was_begun, text)
            );
        }
    }
}
