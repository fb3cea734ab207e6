//! What each error of the library tells a program.

use lockservice::{
    AcquireError, LossReason, OnceError, ReleaseError, TicketError, TryAcquired, WithLockError,
};

use crate::protocol::Report;

pub(super) fn acquired<G>(tried: TryAcquired<G>) -> Result<G, Report> {
    tried.acquired().ok_or(Report::Busy)
}

/// A job that is done already, although the table removes its record before each attempt.
pub(super) fn not_due() -> Report {
    Report::Failed("the job is done already".to_owned())
}

impl From<AcquireError> for Report {
    fn from(error: AcquireError) -> Self {
        match error {
            AcquireError::TimedOut { .. } => Self::Busy,
            AcquireError::Unavailable(why) => Self::Unavailable(why.to_string()),
            error => Self::Failed(error.to_string()),
        }
    }
}

impl From<LossReason> for Report {
    fn from(_: LossReason) -> Self {
        Self::Lost
    }
}

impl From<ReleaseError> for Report {
    fn from(error: ReleaseError) -> Self {
        match error {
            ReleaseError::Unavailable { .. } => Self::Unavailable(error.to_string()),
            error if error.was_held() => Self::Failed(error.to_string()),
            _ => Self::Lost,
        }
    }
}

impl From<WithLockError> for Report {
    fn from(error: WithLockError) -> Self {
        match error {
            WithLockError::Acquire(error) => error.into(),
            WithLockError::Lost(_) | WithLockError::NotHeld => Self::Lost,
            error => Self::Failed(error.to_string()),
        }
    }
}

impl From<OnceError> for Report {
    fn from(error: OnceError) -> Self {
        match error {
            OnceError::Acquire(error) => error.into(),
            OnceError::Lost(_) => Self::Lost,
            OnceError::NotRecorded(_) => Self::Unavailable(error.to_string()),
            error => Self::Failed(error.to_string()),
        }
    }
}

impl From<TicketError> for Report {
    fn from(error: TicketError) -> Self {
        match error {
            TicketError::Ended | TicketError::Broken => Self::Lost,
            TicketError::Unavailable(why) => Self::Unavailable(why.to_string()),
            error => Self::Failed(error.to_string()),
        }
    }
}
