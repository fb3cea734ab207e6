//! The steps of one acquisition: the request, the wait in the lock's queue, and the guard.

use std::num::NonZeroU32;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tracing::Instrument as _;
use tracing::field::Empty;

use super::caller::Caller;
use super::guard::{LockGuard, TryAcquired};
use super::span::OutcomeRecorder;
use crate::clerk::Clerk;
use crate::clerk::call::TimeLimit;
use crate::clerk::call::driven::Driven;
use crate::clerk::error::{AcquireError, LossReason, Unavailable};
use crate::clerk::session::{
    AcquireAnswer, Alternatives, EntryTerms, GrantTerms, HoldLimit, PendingAcquisition,
    SessionHandle, Turn, Usage, Waiter,
};
use crate::config::HEDGE_DELAY;
use crate::service::{AcquireAttributes, AcquireOptions, LockMode};
use crate::types::{Lease, LockName, LockValue, Token, ValueError};

/// How long the servers have to answer a request whose time limit is zero. 2 s: enough to connect
/// to a distant server, and within the 3 s by which the contract lets a request be late.
const TRY_TIMEOUT: Duration = Duration::from_secs(2);

/// A shorter time limit may have ended before a healthy server could answer.
const LONGEST_ROUND_TRIP: Duration = Duration::from_secs(1);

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
    /// Whether `timeout` also limits the wait for the servers' reply.
    pub(super) limits_reply: bool,
    /// How long the lock may be held; none for no limit.
    pub(super) at_most: Option<Duration>,
    pub(super) usage: Usage,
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
            at_most: None,
            usage: Usage::Bare,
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
        if self.at_most == Some(Duration::ZERO) {
            return Err(AcquireError::ZeroAtMost);
        }
        let weight = self.weight;
        let permits = mode.most_holders();
        let fitting = NonZeroU32::new(weight).filter(|_| weight <= permits);
        let is_try = self.limits_reply && self.timeout == Some(Duration::ZERO);
        let timeout = is_try.then_some(TRY_TIMEOUT).or(self.timeout);
        Ok(TimedRequest {
            clerk,
            mode,
            attributes: AcquireAttributes {
                weight: fitting.ok_or(AcquireError::InvalidWeight { weight, permits })?,
                value: self.value.transpose()?,
            },
            limit: timeout.map(TimeLimit::new),
            is_try,
            limits_reply: self.limits_reply,
            caller: Caller::current(),
            ticket: None,
            alternatives: None,
            at_most: self.at_most,
            usage: self.usage,
            shared_hold_limit: None,
            later_locks: 0,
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
    /// Whether its time limit is zero. It then joins no queue, and `limit` is for the replies.
    pub(super) is_try: bool,
    limits_reply: bool,
    /// Who has made the request. Another task may drive the request.
    caller: Caller,
    /// The lease of a ticket, which gets a session of its own; none for a guard.
    ticket: Option<Lease>,
    /// Set if only one of its locks is wanted.
    pub(super) alternatives: Option<Arc<Alternatives>>,
    at_most: Option<Duration>,
    usage: Usage,
    /// Set if its locks are held together. Otherwise each grant has a hold limit of its own.
    shared_hold_limit: Option<HoldLimit>,
    /// How many locks it has yet to acquire after the current one.
    pub(super) later_locks: u16,
}

impl TimedRequest {
    /// Makes it a request for a ticket with this `lease`.
    pub(super) fn for_ticket(mut self, lease: Lease) -> Result<Self, AcquireError> {
        if self.at_most.is_some() {
            return Err(AcquireError::AtMostOnTicket);
        }
        self.ticket = Some(lease);
        Ok(self)
    }

    /// Gives all its locks one hold limit, which counts from the last grant.
    pub(super) fn for_all(mut self) -> Self {
        self.shared_hold_limit = self.at_most.map(HoldLimit::new);
        self
    }

    /// Acquires a lock. Waits for its turn.
    ///
    /// # Cancel safety
    ///
    /// Safe: a lock or queue entry that it has is released in the background.
    pub(super) async fn acquire(&self, name: &LockName) -> Result<LockGuard, AcquireError> {
        // The guard is always there, because the servers never reply `Held` to a waiting request.
        self.guard(name, true).await?.ok_or(AcquireError::Ended)
    }

    /// Acquires a lock if nobody holds it or waits for it.
    ///
    /// # Cancel safety
    ///
    /// Safe: a lock or queue entry that it has is released in the background.
    pub(super) async fn try_acquire(&self, name: &LockName) -> Result<TryAcquired, AcquireError> {
        Ok(TryAcquired::of(self.guard(name, false).await?))
    }

    /// Runs the acquisition in a span of its own. Returns none if others hold the lock.
    pub(super) async fn guard(
        &self,
        name: &LockName,
        waits: bool,
    ) -> Result<Option<LockGuard>, AcquireError> {
        let span = tracing::info_span!(
            "acquire",
            lock = ?name,
            token = Empty,
            wait = Empty,
            wait_seconds = Empty,
            outcome = Empty
        );
        let recorder = OutcomeRecorder::start(&span);
        // The future is pinned before it is instrumented, so that the large future is not copied.
        let granted = pin!(self.granted(name, waits && !self.is_try));
        let result = match granted.instrument(span.clone()).await {
            Ok(Some((pending, token))) => {
                let weight = self.attributes.weight.get();
                let guard = LockGuard::new(pending, token, self.mode, weight, self.caller);
                Ok(Some(guard))
            }
            Ok(None) if waits => Err(self.timed_out(name)),
            Ok(None) => Ok(None),
            Err(error) => Err(self.true_cause(error)),
        };
        if let Some(recorder) = recorder {
            recorder.finish(&result);
        }
        result
    }

    /// Requests the lock, and does so again if the session or the queue entry is lost.
    async fn granted(&self, name: &LockName, waits: bool) -> Result<Option<Grant>, AcquireError> {
        let mut limit = self.answer_limit();
        let shared = &self.clerk.shared;
        shared
            .exit
            .watch_current_runtime(&*shared.servers.dialer.network);
        let options = AcquireOptions {
            mode: self.mode,
            waits,
        };
        loop {
            let ready = match self.ticket {
                None => self.clerk.sessions.ready(name, limit.now),
                Some(_) => None,
            };
            let (session, turn) = ready.unzip();
            let join = || Turn::InLine(shared.servers.join(Some((name, options))));
            let turn = turn.unwrap_or_else(join);
            // Even if nobody polls the future, a waiter with a time limit must leave the queue, and
            // a grant must start its hold limit. So those requests need a driven round.
            let is_plain = (!waits || self.limit.is_none()) && self.at_most.is_none();
            let round = match session {
                Some(session) if is_plain => self.round(session, name, waits, turn, limit).await?,
                session => self.driven_round(session, name, waits, turn, limit).await?,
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
        session: Option<Arc<SessionHandle>>,
        name: &LockName,
        waits: bool,
        turn: Turn,
        mut limit: TimeLimit,
    ) -> Result<Round, AcquireError> {
        let request = self.clone();
        let name = name.clone();
        let round = Driven::call(async move {
            let session = match session {
                Some(session) => session,
                None => request.session(&name, &mut limit).await?,
            };
            let round = request.round(session, &name, waits, turn, limit).await;
            if let Ok(Round::Granted((pending, _))) = &round {
                pending.offer();
            }
            round
        });
        match round.await? {
            // The caller may not have polled for longer than a lease, so the grant may be lost.
            Round::Granted(grant) => match grant.0.loss() {
                None => Ok(Round::Granted(grant)),
                Some(reason @ (LossReason::Broken | LossReason::HeldTooLong)) => Err(reason.into()),
                Some(_) => Ok(Round::Lost),
            },
            round => Ok(round),
        }
    }

    async fn session(
        &self,
        name: &LockName,
        limit: &mut TimeLimit,
    ) -> Result<Arc<SessionHandle>, AcquireError> {
        let sessions = &self.clerk.sessions;
        let shared = &self.clerk.shared;
        let Some(lease) = self.ticket else {
            return sessions.current(shared, self.usage, limit).await;
        };
        // Pending releases of this lock finish first. Releasing a dropped ticket closes its
        // session, which makes room if the servers are at their session limit.
        let released = shared.released(name, limit).await;
        released.map_err(|error| error.unavailable(limit.after))?;
        sessions.open_ticket(shared, lease, limit).await
    }

    /// Requests the lock once, and waits in its queue.
    async fn round(
        &self,
        session: Arc<SessionHandle>,
        name: &LockName,
        waits: bool,
        turn: Turn,
        mut limit: TimeLimit,
    ) -> Result<Round, AcquireError> {
        let mode = self.mode;
        let weight = self.attributes.weight.get();
        let options = AcquireOptions { mode, waits };
        let attributes = &self.attributes;
        let terms = self.grant_terms();
        let asked = PendingAcquisition::request(
            session, name, options, attributes, terms, turn, &mut limit,
        );
        let pending = match asked.await? {
            Some(AcquireAnswer::Granted(pending, token)) => {
                pending.note_commit(limit.now);
                return Ok(Round::Granted((pending, token)));
            }
            Some(AcquireAnswer::Queued(pending)) if waits => pending,
            Some(AcquireAnswer::Queued(_) | AcquireAnswer::Held) => return Ok(Round::Held),
            None => return Ok(Round::Unanswered),
        };
        let own = &self.clerk.shared.own;
        own.warn_if_excluded(name, mode, weight, self.caller.task());
        let wait = Box::pin(self.wait_in_queue(name, pending, limit.now));
        let (pending, granted) = if mode == LockMode::Shared {
            Box::pin(own.wait_as_reader(name, self.caller, wait)).await?
        } else {
            wait.await?
        };
        match granted {
            Ok(token) => Ok(Round::Granted((pending, token))),
            // After a partition, the servers kept a state that lacks the queue entry.
            Err(LossReason::Diverged) => Ok(Round::Lost),
            Err(LossReason::SessionLost) if pending.has_lapsed() => Ok(Round::Lost),
            Err(reason) => Err(reason.into()),
        }
    }

    /// Returns the terms on which another request may inherit a queue entry. None if the entries of
    /// this request depend on each other, so that no other request can use one.
    fn entry_terms(&self) -> Option<EntryTerms> {
        let is_tied = self.alternatives.is_some() || self.shared_hold_limit.is_some();
        (!is_tied).then(|| EntryTerms {
            mode: self.mode,
            attributes: self.attributes.clone(),
            at_most: self.at_most,
        })
    }

    fn grant_terms(&self) -> GrantTerms {
        let shared = self.shared_hold_limit.clone();
        GrantTerms {
            alternatives: self.alternatives.clone(),
            hold_limit: shared.or_else(|| self.at_most.map(HoldLimit::new)),
            usage: self.usage,
        }
    }

    /// Waits until the lock is granted or the queue entry is lost, within the time limit. The
    /// request for that entry was `sent` then.
    async fn wait_in_queue(
        &self,
        name: &LockName,
        pending: PendingAcquisition,
        sent: Instant,
    ) -> Result<(PendingAcquisition, Result<Token, LossReason>), AcquireError> {
        let is_urgent = self.alternatives.is_some();
        let Some(TimeLimit { deadline, .. }) = self.limit else {
            pending.note_commit(sent);
            return Ok(Waiter::new(pending, self.entry_terms())
                .granted(is_urgent)
                .await);
        };
        let withdrawal = pending.plan_withdrawal(sent, self.later_locks.into(), deadline);
        let waiter = Waiter::new(pending, self.entry_terms());
        let granted = async {
            match withdrawal {
                Some(schedule) => waiter.granted_or_withdrawn(is_urgent, schedule).await,
                None => Some(waiter.granted(is_urgent).await),
            }
        };
        if let Ok(Some(granted)) = timeout_at(deadline, granted).await {
            return Ok(granted);
        }
        // Callers rely on the limit having passed, also after an earlier withdrawal.
        sleep_until(deadline).await;
        Err(self.timed_out(name))
    }

    /// Waits until the dropped grants and queue entries of `names` are released, as the caller may
    /// then block its thread, start a process or exit. A failover does not hold it up: the releases
    /// go on in the background.
    pub(super) async fn settle(&self, names: &[LockName]) {
        let releases = &self.clerk.shared.exit.releases;
        let over = join_all(names.iter().map(|name| releases.over(name)));
        let _ = timeout(HEDGE_DELAY, over).await;
    }

    /// When the time limit ends. None for a try, and for a limit that covers only the queue.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let limit = self.limit.filter(|_| self.limits_reply && !self.is_try)?;
        Some(limit.deadline)
    }

    /// The time limit, if `error` says only that it has ended before a reply.
    pub(super) fn ended_limit(&self, error: &AcquireError) -> Option<TimeLimit> {
        let lacks_reply = matches!(
            error,
            AcquireError::Unavailable(Unavailable::Unanswered { .. })
        );
        self.limit
            .filter(|it| lacks_reply && self.limits_reply && Instant::now() >= it.deadline)
    }

    /// Replaces an `error` that blames the servers for time that was spent in the clerk's queue,
    /// and says if the limit may be too short.
    pub(super) fn true_cause(&self, mut error: AcquireError) -> AcquireError {
        let ended = self.ended_limit(&error);
        if let AcquireError::Unavailable(Unavailable::Unanswered { attempts, .. }) = &mut error
            && ended.is_some_and(|limit| limit.after < LONGEST_ROUND_TRIP)
        {
            attempts.suspect_short_limit();
        }
        let backlog = ended.and_then(|limit| self.clerk.backlog(limit.after));
        backlog.map_or(error, AcquireError::from)
    }

    pub(super) fn timed_out(&self, name: &LockName) -> AcquireError {
        let waited = self.limit.filter(|_| !self.is_try);
        let shared = &self.clerk.shared;
        let weight = self.attributes.weight.get();
        AcquireError::TimedOut {
            name: name.clone(),
            after: waited.map_or(Duration::ZERO, |limit| limit.after),
            is_own: shared.own.exclude(name, self.mode, weight)
                || self.mode.most_holders() == 1 && shared.untaken.holds(name),
        }
    }

    /// How long the servers' answer may take.
    pub(super) fn answer_limit(&self) -> TimeLimit {
        let call = TimeLimit::new(self.clerk.shared.timeout);
        let outer = self.limit.filter(|_| self.limits_reply);
        outer.map_or(call, |outer| call.within(outer))
    }
}
