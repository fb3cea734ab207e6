//! Sessions that fill the servers to their limits, over a few shared connections.
//!
//! A clerk for each would need more descriptors and memory than the servers do. These sessions only
//! acquire and renew, so they can also fall silent together, as a fleet that is killed does.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use lockservice::clerk::Refusal;
use lockservice::inspect::LockMode;
use lockservice::internals::config::{MAX_FRAME_BYTES, MAX_REQUEST_BYTES, RENEWALS_IN_LEASE};
use lockservice::internals::rpc::{Purpose, client_transport, dial, without_deadline};
use lockservice::internals::service::MAX_BATCH_REQUESTS;
use lockservice::protocol::{AcquireOptions, CallId, LockServiceClient, SessionTerms};
use lockservice::service::{Answer, Request};
use lockservice::transport::{Addr, Network};
use lockservice::types::{ClientId, Lease, Retention, Seq, SessionId};
use tarpc::client::Config;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::features::DAY;
use crate::deployment::Deployment;

/// With full batches, a connection stays below its limit of calls.
const BATCHES_IN_FLIGHT: usize = 24;

/// An upper bound of a request's size without its name, in bytes.
const REQUEST_BYTES: usize = 80;

const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Sessions that are renewed until they are dropped.
pub(super) struct Crowd {
    sessions: Arc<[(ClientId, SessionId)]>,
    renewals: AbortOnDropHandle<()>,
}

impl Crowd {
    pub(super) async fn open(deployment: &Deployment, count: usize, lease: Duration) -> Self {
        let terms = SessionTerms::nameless(Lease::new(lease).expect("a valid lease"));
        let clients: Vec<_> = (0..count).map(|_| ClientId::random()).collect();
        let open = |&client| {
            let terms = Some(terms.clone());
            Request::OpenSession { client, terms }
        };
        let server = connect_to_leader(deployment).await;
        let answers = ask_all(&server, clients.iter().map(open).collect()).await;
        let session = |answer| match answer {
            Answer::Opened(opened) => opened.session,
            other => panic!("not opened: {other:?}"),
        };
        let sessions = answers.expect("sessions").into_iter().map(session);
        let sessions: Arc<[_]> = clients.into_iter().zip(sessions).collect();
        let network = deployment.network.clone();
        let addresses = deployment.servers.addresses().to_vec();
        let renewals = renew(network, addresses, sessions.clone(), lease);
        let renewals = AbortOnDropHandle::new(tokio::spawn(renewals));
        Self { sessions, renewals }
    }

    /// Lets each session acquire `count` locks, or wait for them. `name` takes the number of the
    /// session and that of its lock.
    pub(super) async fn acquire(
        &self,
        deployment: &Deployment,
        count: usize,
        mode: LockMode,
        name: impl Fn(usize, usize) -> String,
    ) {
        let per_batch = MAX_REQUEST_BYTES / (name(0, 0).len() + REQUEST_BYTES);
        let request = |session, call, id| acquire(id, &name(session, call), mode);
        self.call(deployment, count, per_batch, request).await;
    }

    /// Lets each session leave `count` records, as a job does that has succeeded.
    pub(super) async fn record(&self, deployment: &Deployment, count: usize) {
        const CALLS: usize = 3;
        let retention = Retention::new(DAY).expect("a valid retention");
        let request = |session, call, id| {
            let record = call / CALLS;
            let acquired = Seq((record * CALLS) as u64);
            let name = || format!("job/{session}/{record}/.once/key");
            match call % CALLS {
                0 => acquire(id, &name(), LockMode::Shared),
                1 => Request::Retain {
                    id,
                    acquired,
                    retention,
                },
                _ => Request::Release { id, acquired },
            }
        };
        self.call(deployment, count * CALLS, MAX_BATCH_REQUESTS, request)
            .await;
    }

    /// Lets each session make `count` calls in order. `request` takes the number of the session,
    /// and the number and the id of its call.
    async fn call(
        &self,
        deployment: &Deployment,
        count: usize,
        per_batch: usize,
        request: impl Fn(usize, usize, CallId) -> Request,
    ) {
        let server = connect_to_leader(deployment).await;
        let per_batch = per_batch.min(MAX_BATCH_REQUESTS);
        let fill = async |(number, &(client, session))| {
            for first in (0..count).step_by(per_batch) {
                let id = |call| CallId {
                    client,
                    session,
                    seq: Seq(call as u64),
                    first_incomplete: Seq(first as u64),
                };
                let calls = (first..count).take(per_batch);
                let batch = calls.map(|it| request(number, it, id(it))).collect();
                ask(&server, batch).await.expect("room for the locks");
            }
        };
        let sessions = stream::iter(self.sessions.iter().enumerate());
        sessions.for_each_concurrent(BATCHES_IN_FLIGHT, fill).await;
    }

    /// Closes all sessions at once.
    pub(super) async fn close(self, deployment: &Deployment) {
        self.renewals.abort();
        let close = |&(client, session)| Request::CloseSession { client, session };
        let closes = self.sessions.iter().map(close).collect();
        let server = connect_to_leader(deployment).await;
        ask_all(&server, closes).await.expect("closed sessions");
    }
}

fn acquire(id: CallId, name: &str, mode: LockMode) -> Request {
    let name = name.parse().expect("a valid name");
    let options = AcquireOptions { mode, waits: true };
    Request::Acquire { id, name, options }
}

/// Renews at the first server that is ready, which relays if it does not lead.
async fn renew(
    network: Arc<dyn Network>,
    addresses: Vec<Addr>,
    sessions: Arc<[(ClientId, SessionId)]>,
    lease: Duration,
) {
    let keep_alive = |&(client, session): &_| Request::KeepAlive { client, session };
    loop {
        sleep(lease / RENEWALS_IN_LEASE).await;
        for address in &addresses {
            if let Some(server) = connect(&*network, address).await
                && is_ready(&server).await
                && let Some(_) = ask_all(&server, sessions.iter().map(keep_alive).collect()).await
            {
                break;
            }
        }
    }
}

/// A server that is being synced refuses every renewal, and may do so for longer than a lease.
async fn is_ready(server: &LockServiceClient) -> bool {
    let read = vec![Request::CheckRecords];
    let answers = server.batch(without_deadline(), read).await;
    answers.is_ok_and(|it| it.0.iter().all(Result::is_ok))
}

async fn connect_to_leader(deployment: &Deployment) -> LockServiceClient {
    let leader = &deployment.servers.addresses()[deployment.leader().await.0];
    let server = connect(&*deployment.network, leader).await;
    server.expect("a connection")
}

async fn connect(network: &dyn Network, address: &Addr) -> Option<LockServiceClient> {
    let stream = dial(network, address, Purpose::Client).await.ok()?;
    let transport = client_transport(stream, MAX_FRAME_BYTES);
    Some(LockServiceClient::new(Config::default(), transport).spawn())
}

/// Sends small requests in batches, and returns their answers in order.
async fn ask_all(server: &LockServiceClient, requests: Vec<Request>) -> Option<Vec<Answer>> {
    let batches = requests.chunks(MAX_BATCH_REQUESTS);
    let asked: Vec<_> = batches.map(|it| ask(server, it.to_vec())).collect();
    let answered: Vec<_> = stream::iter(asked)
        .buffered(BATCHES_IN_FLIGHT)
        .collect()
        .await;
    let answered: Option<Vec<_>> = answered.into_iter().collect();
    Some(answered?.concat())
}

/// Sends a batch, and repeats those of its requests whose refusal is temporary.
async fn ask(server: &LockServiceClient, batch: Vec<Request>) -> Option<Vec<Answer>> {
    let results = server.batch(without_deadline(), batch.clone()).await.ok()?;
    let mut answers = Vec::new();
    for (request, mut result) in batch.into_iter().zip(results.0) {
        while result.as_ref().is_err_and(|it| is_temporary(*it)) {
            sleep(RETRY_PAUSE).await;
            let retried = server.batch(without_deadline(), vec![request.clone()]);
            result = retried.await.ok()?.0.remove(0);
        }
        answers.push(result.ok()?);
    }
    Some(answers)
}

const fn is_temporary(refusal: Refusal) -> bool {
    match refusal {
        Refusal::NotReady | Refusal::Interrupted => true,
        Refusal::Overloaded(resource) => !resource.is_lasting(),
        _ => false,
    }
}
