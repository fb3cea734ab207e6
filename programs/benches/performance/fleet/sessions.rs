//! Takes more sessions through a failover than a process has descriptors, over shared connections.
//!
//! Each session makes the requests of a clerk: it acquires a lock, renews and polls. At the new
//! leader it renews, reads what it holds, and continues.

use std::assert_matches;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::TryFutureExt as _;
use futures::future::join_all;
use lockservice::clerk::Refusal;
use lockservice::inspect::LockMode;
use lockservice::internals::config::{MAX_FRAME_BYTES, RENEWALS_IN_LEASE};
use lockservice::internals::rpc::{Purpose, client_transport, dial, without_deadline};
use lockservice::protocol::{
    AcquireOptions, Acquired, CallId, HoldingState, LockServiceClient, Revision, SessionTerms,
};
use lockservice::service::{Answer, Request};
use lockservice::types::{ClientId, Lease, Seq, SessionId, View};
use tarpc::client::{Config, RpcError};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{Setup, terms};
use crate::TIMEOUT;
use crate::deployment::{Deployment, Fault};
use crate::process::{CpuMeter, resident_bytes};

/// With a long poll and a keepalive each, this many sessions stay below the limit of calls per
/// connection.
const SESSIONS_PER_CONNECTION: usize = 400;

pub(super) async fn measure(mut setup: Setup) {
    let count = setup.holders;
    // The hundreds of long polls on a shared connection count against `--max-calls`, whereas the
    // single poll on a clerk's connection does not.
    let limits = ["clients", "calls"].map(|limit| format!("--max-{limit}={}", 2 * count));
    setup.plan.options.extend(limits);
    let mut deployment = setup.plan.clone().start().await;
    let (leader, before) = deployment.leader().await;
    let mut survivors = deployment.pids();
    let victim = survivors.remove(leader);
    let empty = resident_bytes(victim);
    let sessions = open_all(&deployment, &setup).await;
    sleep(setup.renewal_period()).await;
    let kib = (resident_bytes(victim) - empty) / 1024.0 / count as f64;

    let cpu = CpuMeter::start(survivors);
    let killed = Instant::now();
    deployment.fail(leader, Fault::Kill).await;
    let connections = connect(&deployment, count).await;
    let resuming: JoinSet<_> = (sessions.into_iter().zip(connections.iter().cycle()))
        .map(|(session, server)| session.resume(server.clone()))
        .collect();
    let lost = count - resuming.join_all().await.into_iter().flatten().count();
    let elapsed = killed.elapsed();
    let cpu = cpu.used();
    let (_, after) = deployment.leader().await;
    println!(
        "{setup}, shared connections: {lost} lost, {} by the servers' count; resumed within \
         {elapsed:.1?}; per session {:.0} us of server CPU for that, and {kib:.1} KiB; {}",
        (count as u64).saturating_sub(after.locks),
        cpu.as_secs_f64() * 1e6 / count as f64,
        terms(&before, &after),
    );
}

async fn open_all(deployment: &Deployment, setup: &Setup) -> Vec<Session> {
    let terms = SessionTerms::nameless(Lease::new(setup.lease).expect("a valid lease"));
    let mut sessions = Vec::new();
    let connections = connect(deployment, setup.holders).await;
    // Each round of opening sessions waits behind the long polls of all earlier sessions, so the
    // number of rounds must be small.
    for servers in connections.chunks(8) {
        let numbers = (sessions.len()..setup.holders).take(servers.len() * SESSIONS_PER_CONNECTION);
        let opening: JoinSet<_> = (numbers.zip(servers.iter().cycle()))
            .map(|(number, server)| Session::open(server.clone(), terms.clone(), number))
            .collect();
        sessions.extend(opening.join_all().await);
    }
    sessions
}

/// Opens enough connections to the leader for `sessions`.
async fn connect(deployment: &Deployment, sessions: usize) -> Vec<LockServiceClient> {
    let leader = &deployment.servers.addresses()[deployment.leader().await.0];
    let connect = async |_| {
        let stream = dial(&*deployment.network, leader, Purpose::Client).await;
        let transport = client_transport(stream.expect("a connection"), MAX_FRAME_BYTES);
        LockServiceClient::new(Config::default(), transport).spawn()
    };
    join_all((0..sessions.div_ceil(SESSIONS_PER_CONNECTION)).map(connect)).await
}

#[derive(Clone, Copy)]
struct Session {
    client: ClientId,
    id: SessionId,
    lease: Duration,
}

impl Session {
    async fn open(server: LockServiceClient, terms: Arc<SessionTerms>, number: usize) -> Self {
        let client = ClientId::from_u128(fastrand::u128(..));
        let opened =
            retry(|| server.open_session(without_deadline(), client, Some(terms.clone()))).await;
        let opened = opened.expect("a session");
        let id = opened.session;
        let call = CallId {
            client,
            session: id,
            seq: Seq(0),
            first_incomplete: Seq(0),
        };
        let acquired = retry(|| {
            let options = AcquireOptions {
                mode: LockMode::Exclusive,
                waits: false,
            };
            server.acquire(without_deadline(), call, format!("fleet/{number}"), options)
        });
        assert_matches!(acquired.await, Some(Acquired::Granted(_)));
        let lease = terms.lease.duration();
        let session = Self { client, id, lease };
        tokio::spawn(session.run(server, Revision::default(), opened.view));
        session
    }

    /// Returns `None` if the lock is lost.
    async fn resume(self, server: LockServiceClient) -> Option<()> {
        retry(|| server.keep_alive(without_deadline(), self.client, self.id)).await?;
        let found =
            retry(|| server.holdings(without_deadline(), self.client, self.id, Seq(0))).await?;
        tokio::spawn(self.run(server, found.answer.through, found.view));
        let lock = found.answer.holdings.first()?;
        matches!(lock.state, HoldingState::Held { .. }).then_some(())
    }

    /// Renews and polls until the connection or the session ends.
    async fn run(self, server: LockServiceClient, since: Revision, view: View) {
        tokio::select! {
            () = self.renew(&server) => {}
            () = self.poll(&server, since, view) => {}
        }
    }

    async fn renew(self, server: &LockServiceClient) {
        let keep_alive = || server.keep_alive(without_deadline(), self.client, self.id);
        loop {
            sleep(self.lease / RENEWALS_IN_LEASE).await;
            if retry(keep_alive).await.is_none() {
                return;
            }
        }
    }

    async fn poll(self, server: &LockServiceClient, mut since: Revision, mut view: View) {
        let client = self.client;
        let session = self.id;
        loop {
            let poll = || {
                let request = Request::LongPoll {
                    client,
                    session,
                    since,
                    view,
                };
                let answers = server.batch(without_deadline(), vec![request]);
                answers.map_ok(|mut answers| answers.0.remove(0))
            };
            let Some(Answer::Notifications(news)) = retry(poll).await else {
                return;
            };
            since = news.answer.through;
            view = news.view;
        }
    }
}

/// Repeats a request with backoff while the refusal is temporary.
async fn retry<T, F>(request: impl Fn() -> F) -> Option<T>
where
    F: Future<Output = Result<Result<T, Refusal>, RpcError>>,
{
    let mut backoff = Duration::from_millis(100);
    while backoff < TIMEOUT {
        match request().await.ok()? {
            Err(Refusal::NotReady | Refusal::Interrupted | Refusal::Overloaded(_)) => {}
            answer => return answer.ok(),
        }
        sleep(backoff.mul_f64(0.5 + fastrand::f64())).await;
        backoff *= 2;
    }
    None
}
