//! What `lockc run` asks for: one lock, any one of several, or the lock of a job that is due.

use std::time::Duration;

use super::occurrence::Occurrence;
use super::options::RunOptions;
use crate::lockc::outage::JobTimes;
use crate::lockc::request::QueueTime;
use lockservice::clerk::{
    AcquireError, AnyRequest, Clerk, LockGuard, LockRequest, Once, OnceError, OnceGuard,
    OnceRequest,
};
use lockservice::inspect::RunOutcome;
use lockservice::internals::service::RunNote;
use lockservice::internals::types::Lifetime;

/// A request that can be repeated.
pub(super) enum Wanted {
    One(LockRequest),
    Any(AnyRequest),
    Once(OnceRequest, Lifetime),
}

/// The lock that the command runs under.
pub(super) enum Hold {
    Lock(LockGuard),
    Job(OnceGuard, Lifetime),
}

impl Hold {
    pub(super) fn guard(&self) -> &LockGuard {
        match self {
            Self::Lock(guard) => guard,
            Self::Job(job, _) => job,
        }
    }

    /// Sets what the history shows of this run, unless the lock is lost before it ends.
    pub(super) fn set_outcome(&self, outcome: RunOutcome) {
        let is_job = matches!(self, Self::Job(..));
        self.guard().set_run(RunNote { outcome, is_job });
    }
}

impl Wanted {
    /// Builds the request, which is for a job if there is an `occurrence`.
    pub(super) fn new(
        clerk: &Clerk,
        options: &RunOptions,
        occurrence: Option<&Occurrence>,
    ) -> Result<Self, OnceError> {
        let name = &options.name;
        let value = options.request.value.as_deref();
        if let Some(occurrence) = occurrence {
            let once = occurrence.request(clerk, name);
            let lifetime = once.check()?;
            let once = value.into_iter().fold(once, OnceRequest::value);
            Ok(Self::Once(once, lifetime))
        } else if options.any.is_empty() {
            Ok(Self::One(options.request.request(clerk, name)))
        } else {
            let any = clerk.request_any(&options.any);
            Ok(Self::Any(value.into_iter().fold(any, AnyRequest::value)))
        }
    }

    /// Limits how long the lock is held, if there is a `limit`.
    pub(super) fn at_most(self, limit: Option<Duration>) -> Self {
        let Some(limit) = limit else {
            return self;
        };
        match self {
            Self::One(request) => Self::One(request.at_most(limit)),
            Self::Any(request) => Self::Any(request.at_most(limit)),
            Self::Once(request, lifetime) => Self::Once(request.at_most(limit), lifetime),
        }
    }

    /// The times of a job whose session has this `lease`; none for a lock.
    pub(super) const fn job_times(&self, lease: Duration) -> Option<JobTimes> {
        match self {
            Self::One(_) | Self::Any(_) => None,
            Self::Once(_, lifetime) => Some(JobTimes {
                remembered: lifetime.duration(),
                lease,
            }),
        }
    }

    /// Asks once. Returns none if others hold the lock.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(super) async fn attempt(
        &self,
        time: QueueTime,
    ) -> Result<Option<Once<Hold>>, AcquireError> {
        let guard = match self {
            Self::One(request) => time.acquire(request.clone()).await?,
            Self::Any(request) => any(request.clone(), time).await?,
            Self::Once(request, lifetime) => {
                let due = |job| Once::Due(Hold::Job(job, *lifetime));
                let job = |it: Once| it.due().map_or(Once::Done, due);
                return match once(request.clone(), time).await {
                    Ok(once) => Ok(once.map(job)),
                    Err(OnceError::Acquire(error)) => Err(error),
                    Err(error) => unreachable!("the request was checked: {error}"),
                };
            }
        };
        Ok(guard.map(|guard| Once::Due(Hold::Lock(guard))))
    }
}

async fn any(request: AnyRequest, time: QueueTime) -> Result<Option<LockGuard>, AcquireError> {
    match time {
        QueueTime::Zero => Ok(request.try_acquire().await?.acquired()),
        QueueTime::AtMost(left) => request.queue_timeout(left).acquire().await.map(Some),
        QueueTime::Unlimited => request.acquire().await.map(Some),
    }
}

async fn once(request: OnceRequest, time: QueueTime) -> Result<Option<Once>, OnceError> {
    match time {
        QueueTime::Zero => Ok(request.try_begin().await?.acquired()),
        QueueTime::AtMost(left) => request.queue_timeout(left).begin().await.map(Some),
        QueueTime::Unlimited => request.begin().await.map(Some),
    }
}
