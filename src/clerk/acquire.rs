//! The steps of one acquisition: the request, the wait in the lock's queue, and the guard.

use std::num::NonZeroU32;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::task;
use tokio::time::{Instant, timeout_at};
use tracing::Instrument as _;
use tracing::field::Empty;

use super::Clerk;
use super::call::TimeLimit;
use super::driven::Driven;
use super::error::{AcquireError, LossReason};
use super::guard::{LockGuard, TryAcquired};
use super::session::{AcquireAnswer, PendingAcquisition, SessionHandle};
use crate::service::{AcquireAttributes, AcquireOptions, LockMode};
use crate::types::{LockName, LockValue, Token, ValueError};

type Grant = (PendingAcquisition, Token);

/// The outcome of one request.
enum Round {
    Granted(Grant),
    /// Others hold the lock, and the request does not wait.
    Held,
    /// Its session was lost before the answer. The next request has what is left of its time.
    Unanswered,
    /// Its queue entry was lost after the answer.
    Lost,
}

/// How to acquire locks.
#[derive(Debug, Clone)]
pub(super) struct AcquireTerms {
    pub(super) weight: u32,
    pub(super) value: Option<Result<LockValue, ValueError>>,
    /// None if the caller asked for zero permits, which is an error.
    pub(super) mode: Option<LockMode>,
    /// How long to wait in all; none for no limit.
    pub(super) timeout: Option<Duration>,
    /// Whether that also limits the wait for the servers' reply.
    pub(super) limits_reply: bool,
}

impl AcquireTerms {
    /// Exclusively, without a time limit.
    pub(super) const fn new() -> Self {
        Self {
            mode: Some(LockMode::Exclusive),
            weight: 1,
            value: None,
            timeout: None,
            limits_reply: true,
        }
    }

    pub(super) const fn set_permits(&mut self, permits: u32) {
        self.mode = match NonZeroU32::new(permits) {
            Some(most) => Some(LockMode::Permits(most)),
            None => None,
        };
    }

    /// Starts the time limit.
    pub(super) fn begin(self, clerk: Clerk) -> Result<TimedRequest, AcquireError> {
        let mode = self.mode.ok_or(AcquireError::NoPermits)?;
        let (weight, permits) = (self.weight, mode.most_holders());
        let fitting = NonZeroU32::new(weight).filter(|_| weight <= permits);
        Ok(TimedRequest {
            clerk,
            mode,
            attributes: AcquireAttributes {
                weight: fitting.ok_or(AcquireError::InvalidWeight { weight, permits })?,
                value: self.value.transpose()?,
            },
            limit: self.timeout.map(TimeLimit::new),
            limits_reply: self.limits_reply,
        })
    }
}

/// A request whose time limit has started. It can acquire several locks, one after another.
#[derive(Debug, Clone)]
pub(super) struct TimedRequest {
    pub(super) clerk: Clerk,
    pub(super) mode: LockMode,
    pub(super) attributes: AcquireAttributes,
    pub(super) limit: Option<TimeLimit>,
    limits_reply: bool,
}

impl TimedRequest {
    /// Acquires a lock. Waits for its turn.
    ///
    /// # Cancel safety
    ///
    /// Safe: a lock or queue entry that it has is released in the background.
    pub(super) async fn acquire(&self, name: &LockName) -> Result<LockGuard, AcquireError> {
        // Servers do not answer a request that waits with `Held`.
        self.guard(name, true).await?.ok_or(AcquireError::Ended)
    }

    /// Acquires a lock if nobody holds it or waits for it.
    ///
    /// # Cancel safety
    ///
    /// Safe: a lock or queue entry that it has is released in the background.
    pub(super) async fn try_acquire(&self, name: &LockName) -> Result<TryAcquired, AcquireError> {
        let guard = self.guard(name, false).await?;
        Ok(guard.map_or(TryAcquired::Held, TryAcquired::Acquired))
    }

    /// Runs the acquisition in a span of its own. Returns none if others hold the lock.
    async fn guard(&self, name: &LockName, waits: bool) -> Result<Option<LockGuard>, AcquireError> {
        let span = tracing::info_span!("acquire", ?name, token = Empty, wait = Empty);
        let begun = (!span.is_disabled()).then(Instant::now);
        // Pinned first, so that the large future is not copied.
        let granted = pin!(self.granted(name, waits));
        let granted = granted.instrument(span.clone()).await?;
        Ok(granted.map(|(pending, token)| {
            if let Some(begun) = begun {
                tracing::record_all!(span, token = token.0, wait = ?begun.elapsed());
            }
            LockGuard::new(pending, token, self.mode, self.attributes.weight.get())
        }))
    }

    /// Requests the lock, and does so again if the session or the queue entry is lost.
    async fn granted(&self, name: &LockName, waits: bool) -> Result<Option<Grant>, AcquireError> {
        let (caller, mut limit) = (task::try_id(), self.answer_limit());
        let shared = &self.clerk.shared;
        shared.exit.watch_current_runtime(&*shared.servers.network);
        loop {
            // A waiter with a time limit has to leave the queue even if nobody polls it.
            let ready = self.clerk.sessions.ready(name, limit.now);
            let round = if let Some(session) = ready.filter(|_| !waits || self.limit.is_none()) {
                self.round(session, name, waits, caller, limit).await?
            } else {
                self.driven_round(name, waits, caller, limit).await?
            };
            match round {
                Round::Granted(grant) => return Ok(Some(grant)),
                Round::Held => return Ok(None),
                Round::Unanswered => limit.resume(None),
                Round::Lost => limit = self.answer_limit(),
            }
        }
    }

    /// Runs a round that may have to wait before its request, whether or not it is polled.
    async fn driven_round(
        &self,
        name: &LockName,
        waits: bool,
        caller: Option<task::Id>,
        mut limit: TimeLimit,
    ) -> Result<Round, AcquireError> {
        let (request, name) = (self.clone(), name.clone());
        let round = Driven::call(async move {
            let Clerk {
                sessions, shared, ..
            } = &request.clerk;
            let session = sessions.current(shared, &mut limit).await?;
            request.round(session, &name, waits, caller, limit).await
        });
        match round.await? {
            // The grant may have waited for this poll for longer than a lease.
            Round::Granted(grant) => match grant.0.loss() {
                None => Ok(Round::Granted(grant)),
                Some(LossReason::Broken) => Err(AcquireError::Ended),
                Some(_) => Ok(Round::Lost),
            },
            round => Ok(round),
        }
    }

    /// Requests the lock once, and waits in its queue.
    async fn round(
        &self,
        session: Arc<SessionHandle>,
        name: &LockName,
        waits: bool,
        caller: Option<task::Id>,
        mut limit: TimeLimit,
    ) -> Result<Round, AcquireError> {
        let (mode, weight) = (self.mode, self.attributes.weight.get());
        let options = AcquireOptions { mode, waits };
        let asked =
            PendingAcquisition::request(session, name, options, &self.attributes, &mut limit);
        let pending = match asked.await? {
            Some(AcquireAnswer::Granted(pending, token)) => {
                return Ok(Round::Granted((pending, token)));
            }
            Some(AcquireAnswer::Queued(pending)) if waits => pending,
            Some(AcquireAnswer::Queued(_) | AcquireAnswer::Held) => return Ok(Round::Held),
            None => return Ok(Round::Unanswered),
        };
        (self.clerk.shared.own).warn_if_excluded(name, mode, weight, caller);
        match Box::pin(self.wait_in_queue(name, &pending)).await? {
            Ok(token) => Ok(Round::Granted((pending, token))),
            // The servers kept a state without the queue entry.
            Err(LossReason::Diverged) => Ok(Round::Lost),
            Err(reason) => Err(reason.into()),
        }
    }

    /// Waits until the lock is granted or the queue entry is lost, within the time limit.
    async fn wait_in_queue(
        &self,
        name: &LockName,
        pending: &PendingAcquisition,
    ) -> Result<Result<Token, LossReason>, AcquireError> {
        let Some(limit) = self.limit else {
            return Ok(pending.granted().await);
        };
        let granted = timeout_at(limit.deadline, pending.granted()).await;
        granted.map_err(|_| self.timed_out(name, limit))
    }

    pub(super) fn timed_out(&self, name: &LockName, limit: TimeLimit) -> AcquireError {
        AcquireError::TimedOut {
            name: name.clone(),
            after: limit.after,
            is_own: (self.clerk.shared.own).exclude(name, self.mode, self.attributes.weight.get()),
        }
    }

    /// How long the servers' answer may take.
    pub(super) fn answer_limit(&self) -> TimeLimit {
        let call = TimeLimit::new(self.clerk.shared.timeout);
        let outer = self.limit.filter(|_| self.limits_reply);
        outer.map_or(call, |outer| call.within(outer))
    }
}
