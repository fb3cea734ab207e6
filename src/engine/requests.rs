//! Sends requests to the task that owns an engine's state.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::mpsc::error::{SendError, TrySendError};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc, oneshot};

use super::{EngineStatus, QuotaTable, RequestTrace, Usage, Via};
use crate::machine::Machine;
use crate::service::{Answer, Refusal, Request, Resource};
use crate::types::IdentityHash;

/// The capacity of each of the driver's inboxes: a few rounds of its work. Senders wait when it is
/// full.
pub(super) const INBOX: usize = 1_024;

/// Where the answer to a request goes.
#[derive(Debug)]
pub(super) struct ReplyTo {
    to: oneshot::Sender<Result<Answer, Refusal>>,
    pub(super) trace: RequestTrace,
}

impl ReplyTo {
    /// Answers, unless the client went away or its deadline has passed.
    pub(super) fn send(self, answer: Result<Answer, Refusal>) {
        let _ = self.to.send(answer);
    }
}

/// A message from a client, or from the peer on a client's behalf.
#[derive(Debug)]
pub(super) enum FromClient {
    Request {
        via: Via,
        request: Request,
        to: ReplyTo,
    },
    Status {
        to: oneshot::Sender<EngineStatus>,
    },
    /// The access policy has other quotas.
    Quotas(QuotaTable),
    Usage(UsageQuery),
    /// The server is asked to stop. Answered when it has handed over.
    End {
        handed_over: oneshot::Sender<()>,
    },
}

/// Asks what the clients of some identities have.
#[derive(Debug)]
pub(super) struct UsageQuery {
    identities: Vec<IdentityHash>,
    to: oneshot::Sender<Vec<Usage>>,
}

impl UsageQuery {
    pub(super) fn answer(self, machine: &Machine) {
        let usage = |identity: &IdentityHash| Usage::of(*identity, machine);
        let _ = self.to.send(self.identities.iter().map(usage).collect());
    }
}

/// Submits requests to a driver. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Requests {
    driver: mpsc::Sender<FromClient>,
    calls: Arc<Semaphore>,
    max_calls: usize,
}

/// A request that was sent to the driver.
struct Submitted<'a> {
    answer: oneshot::Receiver<Result<Answer, Refusal>>,
    /// Set if the driver's inbox was full.
    late: Option<BoxFuture<'a, Result<(), SendError<FromClient>>>>,
    permit: Option<SemaphorePermit<'a>>,
}

impl Requests {
    /// Accepts up to `calls` unanswered requests.
    pub(super) fn new(calls: usize) -> (Self, mpsc::Receiver<FromClient>) {
        let (driver, inbox) = mpsc::channel(INBOX);
        let max_calls = calls.min(Semaphore::MAX_PERMITS);
        let calls = Arc::new(Semaphore::new(max_calls));
        let requests = Self {
            driver,
            calls,
            max_calls,
        };
        (requests, inbox)
    }

    /// Submits a request immediately; the future waits until its answer is safe.
    ///
    /// # Cancel safety
    ///
    /// Safe: the request is executed entirely or not at all, and a retry finds out which.
    pub(super) fn submit(
        &self,
        via: Via,
        request: Request,
        trace: RequestTrace,
    ) -> impl Future<Output = Result<Answer, Refusal>> + Send {
        // Not an async function, because its future would keep the request until the answer
        // arrives.
        let submitted = self.send(via, request, trace);
        async {
            let Submitted {
                answer,
                late,
                permit: _permit,
            } = submitted?;
            if let Some(late) = late {
                late.await.map_err(|_| Refusal::NotReady)?;
            }
            // The driver is gone, so the server is stopping.
            answer.await.unwrap_or(Err(Refusal::Interrupted))
        }
    }

    fn send(
        &self,
        via: Via,
        request: Request,
        trace: RequestTrace,
    ) -> Result<Submitted<'_>, Refusal> {
        // A session has at most one poll, and a poll mostly waits, so it needs no permit.
        let counts = !matches!(request, Request::Poll { .. });
        let permit = counts.then(|| self.calls.try_acquire()).transpose();
        let permit = permit.map_err(|_| Refusal::Overloaded(Resource::Calls))?;
        let (to, answer) = oneshot::channel();
        let to = ReplyTo { to, trace };
        let message = FromClient::Request { via, request, to };
        // `send` uses up Tokio's budget of the connection's task, and would make batches smaller.
        let late = match self.driver.try_send(message) {
            Ok(()) => None,
            Err(TrySendError::Full(message)) => Some(self.driver.send(message).boxed()),
            Err(TrySendError::Closed(_)) => return Err(Refusal::NotReady),
        };
        Ok(Submitted {
            answer,
            late,
            permit,
        })
    }

    /// Returns the server's status. A stopping server reports that it is starting.
    pub(super) async fn status(&self) -> EngineStatus {
        let (to, status) = oneshot::channel();
        let _ = self.driver.send(FromClient::Status { to }).boxed().await;
        let mut status = status.await.unwrap_or_default();
        status.usage.calls = (self.max_calls - self.calls.available_permits()) as u64;
        status
    }

    /// Replaces the quotas of all identities.
    pub(super) async fn set_quotas(&self, quotas: QuotaTable) {
        let _ = self.driver.send(FromClient::Quotas(quotas)).await;
    }

    /// What the clients of each of these identities have. Nothing if the server has no state.
    pub(super) async fn usage(&self, identities: Vec<IdentityHash>) -> Vec<Usage> {
        let (to, usage) = oneshot::channel();
        let query = UsageQuery { identities, to };
        let _ = self.driver.send(FromClient::Usage(query)).await;
        usage.await.unwrap_or_default()
    }

    /// Asks the driver to hand over, and waits until it has done so or is gone.
    ///
    /// # Cancel safety
    ///
    /// Safe: the driver continues to hand over.
    pub(super) async fn hand_over(&self) {
        let (handed_over, done) = oneshot::channel();
        let end = FromClient::End { handed_over };
        let _ = self.driver.send(end).boxed().await;
        let _ = done.await;
    }
}
