//! The driver's inbox for clients' requests, and the path of the answers back to their handlers.

use std::mem::take;
use std::sync::{Arc, Mutex};

use futures::FutureExt as _;
use futures::future::Either;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::yield_now;
use tokio::time::Instant;

use super::admission::{Admission, Batch, Permits};
use super::{Arrival, QuotaTable, RequestTrace, Usage, Via};
use crate::config::Limits;
use crate::machine::Machine;
use crate::poison::{locked, unpoisoned};
use crate::rpc::send_at_once;
use crate::service::{Answer, Answers, Refusal, Request, ServerStatus};
use crate::types::IdentityHash;

/// The capacity of each of the driver's inboxes: a few rounds of its work. Senders wait when it is
/// full.
pub(super) const INBOX: usize = 1_024;

/// Where the answer to a request goes. Dropping it answers [`Refusal::Interrupted`].
#[derive(Debug)]
pub(super) struct ReplyTo {
    replies: Arc<Replies>,
    index: usize,
}

impl ReplyTo {
    pub(super) fn send(self, answer: Result<Answer, Refusal>) {
        locked(&self.replies.answers)[self.index] = answer;
    }

    pub(super) fn trace(&self) -> &RequestTrace {
        &self.replies.trace
    }
}

/// The answers to a batch, which are sent when its last [`ReplyTo`] is gone.
#[derive(Debug)]
struct Replies {
    answers: Mutex<Answers>,
    to: Option<oneshot::Sender<Answers>>,
    trace: RequestTrace,
    /// The permits are kept here, because the engine still holds a request after its client has
    /// given up.
    _permits: Permits,
}

impl Drop for Replies {
    fn drop(&mut self) {
        let answers = unpoisoned(self.answers.get_mut());
        // Sending fails if the client has stopped waiting, which does no harm.
        let _ = self.to.take().map(|to| to.send(take(answers)));
    }
}

/// A batch on its way to the driver.
#[derive(Debug)]
pub(super) struct Submitted {
    pub(super) via: Via,
    pub(super) arrival: Arrival<Instant>,
    batch: Batch,
    to: oneshot::Sender<Answers>,
    trace: RequestTrace,
    permits: Permits,
}

impl Submitted {
    /// Returns the requests to execute, each with where its answer goes.
    pub(super) fn into_requests(self) -> impl Iterator<Item = (Request, ReplyTo)> {
        self.trace.taken();
        let replies = Arc::new(Replies {
            answers: Mutex::new(refuse_all(&self.batch, Refusal::Interrupted)),
            to: Some(self.to),
            trace: self.trace,
            _permits: self.permits,
        });
        let batch = self.batch.into_iter().enumerate();
        batch.filter_map(move |(index, request)| {
            let replies = replies.clone();
            Some((request.ok()?, ReplyTo { replies, index }))
        })
    }
}

/// Refuses the requests of a batch that are not refused yet.
pub(super) fn refuse_all(batch: &Batch, why: Refusal) -> Answers {
    let refusals = batch.iter().map(|it| *it.as_ref().err().unwrap_or(&why));
    refusals.map(Err).collect()
}

/// A message from a client, or from the peer on a client's behalf.
#[derive(Debug)]
pub(super) enum FromClient {
    Requests(Submitted),
    Status {
        to: oneshot::Sender<ServerStatus>,
    },
    /// The access policy has other quotas.
    Quotas(QuotaTable),
    Usage(UsageQuery),
    /// The server is about to stop. `done` is dropped when it need not wait for a sync.
    AwaitSync {
        done: oneshot::Sender<()>,
    },
    /// The server is asked to stop. Answered when it has handed over.
    End {
        handed_over: oneshot::Sender<()>,
    },
}

impl FromClient {
    /// How many requests it counts as.
    pub(super) fn weight(&self) -> usize {
        match self {
            Self::Requests(submitted) => submitted.batch.len().max(1),
            _ => 1,
        }
    }

    /// Whether this is one request for a lock that others already wait for.
    pub(super) fn only_joins_queue(&self, machine: &Machine) -> bool {
        let Self::Requests(Submitted { batch, .. }) = self else {
            return false;
        };
        let [Ok(request)] = &batch[..] else {
            return false;
        };
        let (Request::Acquire { name, options, .. } | Request::AcquireWith { name, options, .. }) =
            request
        else {
            return false;
        };
        options.waits && machine.has_waiters(name)
    }
}

/// Asks for the usage of some identities.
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
    pub(super) admission: Admission,
    /// The turn of the next scan. It is never closed.
    scans: Arc<Semaphore>,
}

impl Requests {
    pub(super) fn new(limits: &Limits) -> (Self, mpsc::Receiver<FromClient>) {
        let (driver, inbox) = mpsc::channel(INBOX);
        let admission = Admission::new(limits);
        let requests = Self {
            driver,
            admission,
            scans: Arc::new(Semaphore::new(1)),
        };
        (requests, inbox)
    }

    /// Submits a batch immediately, unless it is a scan. The future waits until all its answers are
    /// safe.
    ///
    /// # Cancel safety
    ///
    /// Safe: each request is executed entirely or not at all, and a retry finds out which.
    pub(super) fn submit(
        &self,
        via: Via,
        mut batch: Batch,
        arrival: Arrival<Instant>,
        trace: RequestTrace,
    ) -> impl Future<Output = Answers> + Send {
        let count = batch.len();
        let permits = self.admission.admit(&mut batch);
        let is_scan = matches!(&batch[..], [Ok(request)] if request.is_scan());
        let (to, answers) = oneshot::channel();
        let message = FromClient::Requests(Submitted {
            via,
            arrival,
            batch,
            to,
            trace,
            permits,
        });
        let sent = if is_scan {
            Either::Left(self.send_in_turn(message).boxed())
        } else {
            Either::Right(send_at_once(&self.driver, message).map(drop))
        };
        async move {
            sent.await;
            // The sender is dropped without an answer only if the driver stopped before it took the
            // batch, so no request was executed.
            let unexecuted = |_| vec![Err(Refusal::NotReady); count];
            answers.await.unwrap_or_else(unexecuted)
        }
    }

    /// Lets the runtime read its sockets between two scans. Otherwise the pages that a distant
    /// reader has in flight would be executed in a row, ahead of every lock.
    async fn send_in_turn(&self, scan: FromClient) {
        let _turn = self.scans.acquire().await;
        yield_now().await;
        let _ = self.driver.send(scan).await;
    }

    /// Submits requests that another server has authorized.
    pub(super) fn relayed(&self, requests: Vec<Request>) -> impl Future<Output = Answers> + Send {
        let batch = requests.into_iter().map(Ok).collect();
        self.submit(Via::Peer, batch, Arrival::UNKNOWN, RequestTrace::default())
    }

    /// Returns the server's status. A stopping server reports that it is starting.
    pub(super) async fn status(&self) -> ServerStatus {
        let (to, status) = oneshot::channel();
        let _ = self.driver.send(FromClient::Status { to }).boxed().await;
        let mut status = status.await.unwrap_or_else(|_| ServerStatus::blank());
        status.usage.get_or_insert_default().calls = self.admission.calls.taken() as u64;
        status
    }

    /// Replaces the quotas of all identities.
    pub(super) async fn set_quotas(&self, quotas: QuotaTable) {
        let _ = self.driver.send(FromClient::Quotas(quotas)).await;
    }

    /// The usage of each of these identities. Empty if the server has no state.
    pub(super) async fn usage(&self, identities: Vec<IdentityHash>) -> Vec<Usage> {
        let (to, usage) = oneshot::channel();
        let query = UsageQuery { identities, to };
        let _ = self.driver.send(FromClient::Usage(query)).await;
        usage.await.unwrap_or_default()
    }

    /// Waits while this server has the only copy of the state, and its peer may have one soon.
    pub(super) async fn await_sync(&self) {
        let (done, waited) = oneshot::channel();
        let _ = self
            .driver
            .send(FromClient::AwaitSync { done })
            .boxed()
            .await;
        let _ = waited.await;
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

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;
    use crate::service::{Denial, Mirror, Records, Resource, Scope, Search, WatchRequest};
    use crate::types::{ClientId, SessionId};

    fn limits(calls: usize) -> Limits {
        Limits {
            calls,
            connections: 0,
            ..Limits::default()
        }
    }

    /// If abandoned watches did not count, they could fill a backup's relay, which keeps them until
    /// the primary answers.
    #[test]
    fn abandoned_watches_count_until_the_engine_drops_them() {
        let (requests, mut inbox) = Requests::new(&limits(1));
        let scope = Scope::Holders("a".parse().expect("a name"));
        let Request::Watch(mut watch) = Mirror::new(scope).request(WatchRequest::MAX_HOLD) else {
            panic!("not a watch");
        };
        watch.hold = WatchRequest::MAX_HOLD;
        let batch = vec![Ok(Request::Watch(watch)); 3];
        drop(requests.submit(
            Via::Client,
            batch,
            Arrival::UNKNOWN,
            RequestTrace::default(),
        ));
        let Ok(FromClient::Requests(submitted)) = inbox.try_recv() else {
            panic!("no batch");
        };
        let held: Vec<_> = submitted.into_requests().collect();
        let Admission { calls, watches, .. } = &requests.admission;
        assert_eq!((held.len(), watches.taken(), calls.taken()), (2, 2, 0));
        drop(held);
        assert_eq!(watches.taken(), 0);
    }

    #[tokio::test]
    async fn a_call_overtakes_the_scans_that_wait() {
        let (requests, mut inbox) = Requests::new(&limits(100));
        let scan = Request::Search(Search::new("", Records::All).into());
        let all = vec![scan; 10].into_iter().chain([Request::CheckRecords]);
        let all = join_all(all.map(|request| requests.relayed(vec![request])));
        let mut take = async || {
            let mut taken = Vec::new();
            inbox.recv_many(&mut taken, usize::MAX).await;
            taken.len()
        };
        let driver = async {
            let mut rounds = Vec::new();
            while rounds.iter().sum::<usize>() < 11 {
                rounds.push(take().await);
            }
            rounds
        };
        let (_, rounds) = tokio::join!(biased; all, driver);
        assert_eq!(rounds, [1; 11]);
    }

    #[tokio::test]
    async fn calls_above_the_limit_are_refused_one_by_one_and_renewals_never() {
        let (requests, mut inbox) = Requests::new(&limits(2));
        let client = ClientId::from_u128(1);
        let session = SessionId(1);
        let call = || {
            Ok(Request::OpenSession {
                client,
                terms: None,
            })
        };
        let renewal = Ok(Request::KeepAlive { client, session });
        let denied = Refusal::Denied(Denial::Unknown);
        let batch = vec![Err(denied), call(), call(), call(), renewal];
        let answers = requests.submit(
            Via::Client,
            batch,
            Arrival::UNKNOWN,
            RequestTrace::default(),
        );
        let Ok(FromClient::Requests(submitted)) = inbox.try_recv() else {
            panic!("no batch");
        };
        for (_, to) in submitted.into_requests().skip(1) {
            to.send(Ok(Answer::Done));
        }
        let expected = [
            Err(denied),
            Err(Refusal::Interrupted),
            Ok(Answer::Done),
            Err(Refusal::Overloaded(Resource::Calls)),
            Ok(Answer::Done),
        ];
        assert_eq!(answers.await, expected);
        assert_eq!(requests.admission.calls.taken(), 0);
    }
}
