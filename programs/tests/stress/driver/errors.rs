//! The outcome that each error of the library stands for.

use lockservice::{AcquireError, LossReason, OnceError, ReleaseError, TicketError, WithLockError};
use tokio::task::JoinError;

use super::work::Requested;
use crate::protocol::Outcome;

impl From<AcquireError> for Outcome {
    fn from(error: AcquireError) -> Self {
        match error {
            AcquireError::TimedOut { .. } => Self::Busy,
            AcquireError::HeldTooLong => Self::Lost(error.to_string()),
            AcquireError::Unavailable(_)
            | AcquireError::SessionLost
            | AcquireError::Diverged
            | AcquireError::Ended => Self::Unavailable(error.to_string()),
            _ => Self::Unexpected(error.to_string()),
        }
    }
}

impl From<LossReason> for Outcome {
    fn from(reason: LossReason) -> Self {
        Self::Lost(reason.to_string())
    }
}

impl From<ReleaseError> for Outcome {
    fn from(error: ReleaseError) -> Self {
        match error {
            ReleaseError::Unavailable { .. } => Self::Unavailable(error.to_string()),
            ReleaseError::Lost(_) | ReleaseError::NotHeld => Self::Lost(error.to_string()),
            _ => Self::Unexpected(error.to_string()),
        }
    }
}

impl From<WithLockError> for Outcome {
    fn from(error: WithLockError) -> Self {
        match error {
            WithLockError::Acquire(error) => error.into(),
            WithLockError::Lost(_) | WithLockError::NotHeld => Self::Lost(error.to_string()),
            _ => Self::Unexpected(error.to_string()),
        }
    }
}

impl From<OnceError> for Outcome {
    fn from(error: OnceError) -> Self {
        match error {
            OnceError::Acquire(error) => error.into(),
            OnceError::Lost(reason) => reason.into(),
            OnceError::NotRecorded(_) => Self::Unavailable(error.to_string()),
            _ => Self::Unexpected(error.to_string()),
        }
    }
}

impl From<TicketError> for Outcome {
    fn from(error: TicketError) -> Self {
        match error {
            TicketError::Ended | TicketError::Broken => Self::Lost(error.to_string()),
            TicketError::Unavailable(_) => Self::Unavailable(error.to_string()),
            _ => Self::Unexpected(error.to_string()),
        }
    }
}

impl From<JoinError> for Outcome {
    fn from(error: JoinError) -> Self {
        let text = error.to_string();
        match error.try_into_panic() {
            Ok(payload) if payload.is::<Requested>() => Self::GaveUp,
            _ => Self::Unexpected(text),
        }
    }
}
