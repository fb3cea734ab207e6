//! A session's entry in a lock's queue, as a waiter or holder. Dropping it releases the entry.

use std::sync::Arc;

use tokio::task;
use tokio::time::{Instant, timeout};

use super::acquisitions::{Acquisition, Known};
use super::current::SessionHandle;
use super::{GuardState, LeasedSession};
use crate::clerk::call::{AskError, Call, NumberedCall, TimeLimit};
use crate::clerk::driven::{Driven, expect_runtime};
use crate::clerk::error::{AcquireError, LossReason, ReleaseError};
use crate::service::{
    AcquireAttributes, AcquireOptions, Acquired, Answer, CallId, HoldingState, LockMode, Request,
};
use crate::types::{LockName, Seq, SessionId, Token, View};

/// A queue entry, from before it is requested until it is dropped.
#[derive(Debug)]
pub(in crate::clerk) struct PendingAcquisition {
    handle: Arc<SessionHandle>,
    acquisition: Arc<Acquisition>,
    /// Set once a server has confirmed that the entry is gone: the view of that request.
    released_in: Option<View>,
    /// The entry's weight, while a guard owns the entry.
    held: Option<u32>,
    /// The blocking task that has acquired the lock, if any. No shutdown drops such a task.
    pub(in crate::clerk) blocking_task: Option<task::Id>,
}

/// The answer to a request for a lock.
#[derive(Debug)]
pub(in crate::clerk) enum AcquireAnswer {
    /// The lock is granted.
    Granted(PendingAcquisition, Token),
    /// The request waits in the queue.
    Queued(PendingAcquisition),
    /// Others hold the lock, or wait for it, and the request does not wait.
    Held,
}

impl PendingAcquisition {
    /// Requests a lock. Returns none if the session or the queue entry was lost before an answer
    /// came.
    ///
    /// # Cancel safety
    ///
    /// Safe: a lock or queue entry that it has is released in the background.
    pub(in crate::clerk) async fn request(
        handle: Arc<SessionHandle>,
        name: &LockName,
        options: AcquireOptions,
        attributes: &AcquireAttributes,
        limit: &mut TimeLimit,
    ) -> Result<Option<AcquireAnswer>, AcquireError> {
        let (session, after) = (&*handle.session, limit.after);
        let failed = |error: AskError| error.unavailable(after);
        session.released(name, limit).await.map_err(failed)?;
        let servers = &session.shared.servers;
        let (number, permit) = session.begin_call(servers, limit).await.map_err(failed)?;
        let pending = Self::new(handle.clone(), &number, name);
        let (id, view) = (number.id(session.shared.client), pending.view());
        let call = Call {
            request: Request::acquire(id, name.clone(), options, attributes.clone()),
            permit,
            number,
            limit: *limit,
            unless: || async move { granted(&view.session, &view.acquisition).await },
        };
        let asked = call.send().await;
        if let Some(reason) = session.lease.loss() {
            session.lease.end(reason);
            return Ok(None);
        }
        match asked {
            Ok(answer) => pending.interpret(answer, limit),
            Err(Ok(token)) => Ok(Some(AcquireAnswer::Granted(pending, token))),
            Err(Err(LossReason::Diverged)) => Ok(None),
            Err(Err(reason)) => Err(reason.into()),
        }
    }

    fn new(handle: Arc<SessionHandle>, call: &NumberedCall, name: &LockName) -> Self {
        let acquisition = handle.session.acquisitions.add(call.seq, name.clone());
        Self {
            handle,
            acquisition,
            released_in: None,
            held: None,
            blocking_task: None,
        }
    }

    fn interpret(
        mut self,
        answer: Result<Answer, AskError>,
        limit: &TimeLimit,
    ) -> Result<Option<AcquireAnswer>, AcquireError> {
        match answer {
            Ok(Answer::Acquired(Acquired::Granted(token))) => {
                Ok(Some(self.answered(Known::Granted(token))))
            }
            Ok(Answer::Acquired(Acquired::Queued)) => Ok(Some(self.answered(Known::Queued))),
            Ok(Answer::Acquired(Acquired::Held)) => {
                self.released_in = Some(self.acquisition.asked_in);
                Ok(Some(AcquireAnswer::Held))
            }
            Ok(Answer::Acquired(Acquired::Ended)) => Err(AcquireError::Ended),
            Ok(answer) => unreachable!("an acquire was answered with {answer:?}"),
            // The servers do not know the session, and will refuse all its calls.
            Err(AskError::Refused(..)) => {
                self.session().lease.end(LossReason::SessionLost);
                Ok(None)
            }
            Err(error) => {
                let is_refused =
                    matches!(error, AskError::Overloaded(_) | AskError::Permanent { .. });
                if is_refused && !error.may_have_happened() {
                    self.released_in = Some(self.acquisition.asked_in);
                }
                Err(error.unavailable(limit.after).into())
            }
        }
    }

    fn answered(self, answer: Known) -> AcquireAnswer {
        let acquisitions = &self.session().acquisitions;
        match acquisitions.answered(self.acquisition.acquired, answer) {
            Known::Granted(token) => AcquireAnswer::Granted(self, token),
            Known::Queued => AcquireAnswer::Queued(self),
        }
    }

    fn session(&self) -> &LeasedSession {
        &self.handle.session
    }

    /// Waits until the lock is granted, or the queue entry is lost.
    ///
    /// # Cancel safety
    ///
    /// Safe: the queue entry is kept.
    pub(in crate::clerk) async fn granted(&self) -> Result<Token, LossReason> {
        granted(self.session(), &self.acquisition).await
    }

    pub(in crate::clerk) fn name(&self) -> &LockName {
        &self.acquisition.name
    }

    pub(in crate::clerk) fn session_id(&self) -> SessionId {
        self.session().opened.id
    }

    /// Until when the lock is certainly held, unless it is lost.
    pub(in crate::clerk) fn safe_until(&self) -> Instant {
        self.session().lease.safe_until()
    }

    pub(in crate::clerk) fn state(&self) -> GuardState {
        if self.acquisition.loss().is_some() {
            return GuardState::Lost;
        }
        self.session().lease.guard_state()
    }

    /// Why the lock is lost, if it is.
    pub(in crate::clerk) fn loss(&self) -> Option<LossReason> {
        self.acquisition
            .loss()
            .or_else(|| self.session().lease.loss())
    }

    /// Waits until the lock is lost.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(in crate::clerk) async fn lost(&self) -> LossReason {
        tokio::select! {
            biased;
            reason = self.acquisition.lost() => reason,
            reason = self.session().lease.lost() => reason,
        }
    }

    /// Waits until somebody else waits for the lock.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(in crate::clerk) async fn contended(&self) {
        self.acquisition.contended().await;
    }

    /// Releases the lock. Returns whether it was held.
    ///
    /// # Cancel safety
    ///
    /// Safe: it is released in the background.
    pub(in crate::clerk) async fn release(mut self) -> Result<bool, ReleaseError> {
        // Before the request leaves, as the next holder may begin long before its reply arrives.
        let begun = Instant::now();
        if let Some(reason) = self.end_guard(begun) {
            return Err(ReleaseError::Lost(reason));
        }
        expect_runtime();
        if self.session().is_ready() {
            self.send_release(begun).await
        } else {
            Driven::call(self.send_release(begun)).await
        }
    }

    async fn send_release(mut self, begun: Instant) -> Result<bool, ReleaseError> {
        let (session, acquired) = (&self.handle.session, self.acquisition.acquired);
        let servers = &session.shared.servers;
        let asked_in = session.acquisitions.begin_release(acquired);
        let was_held = match session.release(servers, acquired).await {
            // The lock was held until the release began, so only the reply is missing.
            Err(ReleaseError::Lost(LossReason::Expired | LossReason::Closed)) => {
                Err(ReleaseError::Unavailable {
                    reason: servers.unanswered().unavailable(begun.elapsed()),
                    may_have_happened: true,
                })
            }
            released => released,
        }?;
        self.released_in = Some(asked_in);
        Ok(was_held)
    }

    /// Notes that the work under the lock is over. Returns why the lock was lost before `now`.
    pub(in crate::clerk) fn end_guard(&mut self, now: Instant) -> Option<LossReason> {
        let loss = (self.acquisition.loss()).or_else(|| self.session().lease.loss_at(now));
        if let Some(weight) = self.held.take() {
            // The holder may learn of an expiry, and act on it, before the session's task does.
            loss.inspect(|reason| self.acquisition.report_loss(*reason));
            self.acquisition.end();
            let own = &self.session().shared.own;
            own.released(&self.acquisition.name, weight);
        }
        loss
    }

    /// Keeps the session and the lock for one more lease, or until the process exits.
    fn release_after_a_lease(&self) {
        let (handle, acquired) = (self.handle.clone(), self.acquisition.acquired);
        let session = self.session();
        let runtime = session.standby.as_ref().unwrap_or(&session.runtime);
        runtime.spawn(async move {
            let lease = &handle.session.lease;
            let _ = timeout(lease.duration, lease.ended()).await;
            handle.session.acquisitions.release(acquired);
        });
    }

    /// Sends a `request` about the call that acquired the lock. Returns whether it is held.
    ///
    /// # Cancel safety
    ///
    /// Safe, but it may or may not be executed.
    pub(in crate::clerk) async fn change(
        &self,
        request: impl FnOnce(CallId, Seq) -> Request + Send + 'static,
    ) -> Result<bool, ReleaseError> {
        if let Some(reason) = self.loss() {
            return Err(ReleaseError::Lost(reason));
        }
        let (session, acquired) = (self.handle.session.clone(), self.acquisition.acquired);
        let request = move |id| request(id, acquired);
        Driven::call(async move { session.change(&session.shared.servers, request).await }).await
    }

    /// Asks the servers whether the lock is still held by `token`.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(in crate::clerk) async fn confirm(&self, token: Token) -> Result<(), ReleaseError> {
        let shared = &self.session().shared;
        let request = Request::Holdings {
            client: shared.client,
            session: self.session_id(),
            from: self.acquisition.acquired,
        };
        let TimeLimit { now, deadline, .. } = TimeLimit::new(shared.timeout);
        let first = match shared.servers.ask(&request, now, deadline).await {
            Ok(Answer::Holdings(page)) => page.answer.holdings.first().map(|it| it.state),
            Ok(answer) => unreachable!("holdings was answered with {answer:?}"),
            Err(AskError::Refused(..)) => return Err(ReleaseError::Lost(LossReason::SessionLost)),
            Err(error) => {
                return Err(ReleaseError::Unavailable {
                    reason: error.unavailable(shared.timeout),
                    may_have_happened: false,
                });
            }
        };
        match first {
            Some(HoldingState::Held { token: held, .. }) if held == token => Ok(()),
            Some(HoldingState::Broken) => Err(ReleaseError::Lost(LossReason::Broken)),
            _ => Err(ReleaseError::Lost(
                self.loss().unwrap_or(LossReason::Diverged),
            )),
        }
    }

    /// Notes that a guard now owns the entry.
    pub(in crate::clerk) fn attach_guard(&mut self, token: Token, mode: LockMode, weight: u32) {
        self.acquisition.begin(token);
        self.held = Some(weight);
        let own = &self.session().shared.own;
        own.acquired(&self.acquisition.name, mode, weight);
    }

    /// Returns what other tasks can see of the guard.
    pub(in crate::clerk) fn view(&self) -> GuardView {
        GuardView {
            session: self.handle.session.clone(),
            acquisition: self.acquisition.clone(),
        }
    }
}

async fn granted(session: &LeasedSession, acquisition: &Acquisition) -> Result<Token, LossReason> {
    tokio::select! {
        biased;
        reason = session.lease.lost() => Err(reason),
        token = acquisition.granted() => token,
    }
}

impl Drop for PendingAcquisition {
    fn drop(&mut self) {
        if self.held.is_some()
            && self.end_guard(Instant::now()).is_none()
            && self.blocking_task != task::try_id()
            && self.session().shared.exit.is_dropping_tasks()
        {
            // The program did not end this work, and a part of it may still run on another thread.
            return self.release_after_a_lease();
        }
        let (session, acquired) = (&self.handle.session, self.acquisition.acquired);
        match self.released_in {
            Some(asked_in) => session.acquisitions.remove_released(acquired, asked_in),
            None => session.acquisitions.release(acquired),
        }
    }
}

/// What other tasks can see of a guard. It keeps neither the lock nor the session.
#[derive(Debug)]
pub(in crate::clerk) struct GuardView {
    session: Arc<LeasedSession>,
    acquisition: Arc<Acquisition>,
}

impl GuardView {
    pub(in crate::clerk) fn name(&self) -> &LockName {
        &self.acquisition.name
    }

    pub(in crate::clerk) fn state(&self) -> GuardState {
        if self.acquisition.loss().is_some() || self.acquisition.is_over() {
            return GuardState::Lost;
        }
        self.session.lease.guard_state()
    }

    /// Waits until the guard is lost, released or dropped. Returns why it is lost.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(in crate::clerk) async fn lost(&self) -> Option<LossReason> {
        tokio::select! {
            biased;
            reason = self.acquisition.lost_or_over() => reason,
            reason = self.session.lease.lost() => Some(reason),
        }
    }
}
