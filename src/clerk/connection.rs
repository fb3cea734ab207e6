//! The connection to one server, shared by all calls of a clerk.
//!
//! A server is dialled when the first call needs it, and again when its connection is broken. A
//! connection to a machine that vanished, or through a router that forgot it, looks like any other:
//! so once an attempt has had no answer for long, later calls use a new one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use futures::FutureExt;
use tarpc::client::RpcError;
use tarpc::client::stub::Stub as _;
use tarpc::context;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::clusters::Clusters;
use super::error::AttemptError;
use super::single_flight::SingleFlight;
use crate::config::{CALLS_PER_CONNECTION, DEADLINE_SLACK, DIAL_TIMEOUT, LONGEST_WAIT};
use crate::rpc::{self, Checked, DialError};
use crate::service::{
    Answer, Extensible, LockServiceClient, LockServiceRequest, LockServiceResponse, Refusal,
    Request, ServerStatus,
};
use crate::transport::{Addr, Network, Stream};
use crate::types::{ClusterId, ServerId};

/// The maximum number of unanswered requests for the members. Two: the reply to the first may
/// predate the change that prompts the second.
const MAX_REFRESHES: usize = 2;

/// What tarpc says for a server that takes no more calls on a connection. The server has not read
/// the call.
const THROTTLED: &str = "server throttled the request.";

type Client = Checked<LockServiceRequest, LockServiceResponse>;

/// The connection to one server.
#[derive(Debug)]
pub(super) struct Connection {
    network: Arc<dyn Network>,
    addr: Addr,
    origin: Origin,
    live: SingleFlight<Live, AttemptError>,
    /// Whether a dial has ever succeeded.
    was_reached: Arc<AtomicBool>,
    /// Limits the requests for the members.
    pub(super) refreshes: Arc<Semaphore>,
}

/// Where an address comes from, which decides the cluster that its server must belong to.
#[derive(Debug, Clone)]
pub(super) enum Origin {
    /// The server is only asked for its status.
    Unlisted,
    /// The user gave it, at this index of a list.
    Given(Arc<Clusters>, ServerId),
    /// A member of this cluster advertised it. From here it may lead elsewhere, or nowhere.
    Advertised(ClusterId),
}

/// An established connection.
#[derive(Debug)]
struct Live {
    client: Client,
    since: Instant,
    is_broken: AtomicBool,
}

/// Whether an attempt was sent, so that it may be executed; and on which connection.
#[derive(Debug, Default)]
pub(super) struct Sent(OnceLock<Arc<Live>>);

impl Connection {
    pub(super) fn new(network: Arc<dyn Network>, addr: Addr, origin: Origin) -> Self {
        Self {
            network,
            addr,
            origin,
            live: SingleFlight::default(),
            was_reached: Arc::default(),
            refreshes: Arc::new(Semaphore::new(MAX_REFRESHES)),
        }
    }

    /// A new connection to the same server.
    pub(super) fn reconnected(&self) -> Self {
        Self::new(self.network.clone(), self.addr.clone(), self.origin.clone())
    }

    /// Whether the address was only advertised, and has never led to the cluster.
    pub(super) fn is_unproven(&self) -> bool {
        matches!(self.origin, Origin::Advertised(_)) && !self.was_reached.load(Ordering::Relaxed)
    }

    /// Whether a request needs no dial.
    pub(super) fn is_open(&self) -> bool {
        self.live.peek().is_some_and(|live| !live.is_broken())
    }

    pub(super) const fn addr(&self) -> &Addr {
        &self.addr
    }

    /// Looks up the server's name in the background. So an address is known if the resolver fails
    /// when the server must be dialled.
    pub(super) fn look_up(&self) {
        let _ = self.network.locate(&self.addr).now_or_never();
    }

    /// Makes one attempt at `request`. It has no time limit of its own: the caller drops it, and
    /// tells `sent`. The server is told when it `ends`.
    ///
    /// # Cancel safety
    ///
    /// Safe: the server is told to drop its work on the request.
    pub(super) async fn ask(
        &self,
        request: &Request,
        ends: Instant,
        sent: &Sent,
    ) -> Result<Answer, AttemptError> {
        let live = self.live().await?;
        let live = sent.0.get_or_init(|| live);
        // Not by a method of the client that tarpc generates: its future holds the request several
        // times, and every caller would move all of them.
        let response = live.client.call(until(ends), request.clone().into()).await;
        Ok(live.judge(response)?.into_answer()?)
    }

    /// Asks the server how it sees itself, until `deadline`.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(super) async fn status(&self, deadline: Instant) -> Result<ServerStatus, AttemptError> {
        let asked = async {
            let live = self.live().await?;
            let client = LockServiceClient::from(live.client.clone());
            let status = client.status(until(deadline));
            live.judge(status.await).map(|Extensible(status)| *status)
        };
        let status = timeout_at(deadline, asked).await;
        status.unwrap_or(Err(AttemptError::NoAnswer))
    }

    async fn live(&self) -> Result<Arc<Live>, AttemptError> {
        let dial = || {
            let (network, addr) = (self.network.clone(), self.addr.clone());
            dial(network, addr, self.origin.clone(), self.was_reached.clone()).boxed()
        };
        self.live.get(|live| !live.is_broken(), dial).await
    }
}

impl Live {
    fn is_broken(&self) -> bool {
        self.is_broken.load(Ordering::Relaxed)
    }

    fn break_off(&self) {
        self.is_broken.store(true, Ordering::Relaxed);
    }

    /// Converts an error of tarpc to what it says about the attempt, and notes what it says about
    /// the connection.
    fn judge<T>(&self, result: Result<T, RpcError>) -> Result<T, AttemptError> {
        let error = match result {
            Ok(answer) => return Ok(answer),
            Err(RpcError::DeadlineExceeded) => AttemptError::NoAnswer,
            Err(RpcError::Shutdown | RpcError::Channel(_)) => AttemptError::ConnectionLost,
            Err(RpcError::Send(error)) => AttemptError::NotSent(error.to_string()),
            Err(RpcError::Server(error)) if error.detail == THROTTLED => AttemptError::Busy,
            Err(RpcError::Server(_)) => AttemptError::Refused(Refusal::Internal),
        };
        if matches!(error, AttemptError::NoAnswer | AttemptError::ConnectionLost) {
            self.break_off();
        }
        Err(error)
    }
}

impl Sent {
    pub(super) fn is_sent(&self) -> bool {
        self.0.get().is_some()
    }

    /// When an attempt that has `begun` was sent, if it was.
    pub(super) fn at(&self, begun: Instant) -> Option<Instant> {
        self.0.get().map(|live| live.since.max(begun))
    }

    /// The error of an attempt that ends without an answer.
    pub(super) fn without_answer(&self) -> AttemptError {
        if self.is_sent() {
            AttemptError::NoAnswer
        } else {
            AttemptError::NoConnection
        }
    }

    /// Gives up an attempt that had no answer for long: later calls use another connection.
    pub(super) fn give_up(&self) -> AttemptError {
        if let Some(live) = self.0.get() {
            live.break_off();
        }
        self.without_answer()
    }
}

async fn dial(
    network: Arc<dyn Network>,
    addr: Addr,
    origin: Origin,
    was_reached: Arc<AtomicBool>,
) -> Result<Arc<Live>, AttemptError> {
    let begun = Instant::now();
    let opened = open(&*network, &addr).await;
    let (stream, cluster) = opened.map_err(|error| AttemptError::Dial(Arc::new(error)))?;
    match origin {
        Origin::Given(clusters, server) => clusters.admit(server, cluster, begun.elapsed()).await?,
        Origin::Advertised(ours) if cluster != Some(ours) => return Err(AttemptError::NotAMember),
        Origin::Advertised(_) | Origin::Unlisted => {}
    }
    was_reached.store(true, Ordering::Relaxed);
    // A server refuses calls beyond its limit for one connection, so they wait here.
    let (client, dispatch) = Checked::over(stream, CALLS_PER_CONNECTION);
    let live = Arc::new(Live {
        client,
        since: Instant::now(),
        is_broken: AtomicBool::new(false),
    });
    // The dispatch ends when the client is dropped, so it must not hold the client.
    let ending = Arc::downgrade(&live);
    tokio::spawn(async move {
        let ended = dispatch.await;
        if let Some(live) = ending.upgrade() {
            live.break_off();
        }
        tracing::debug!(%addr, ?ended, "the connection has ended");
    });
    Ok(live)
}

/// Dials for as long as a caller waits.
///
/// A slow dial may have lost its packets, or have reached a hung server behind a load balancer, so
/// it is repeated. It may also just be slow, so the first one continues meanwhile.
async fn open(
    network: &dyn Network,
    addr: &Addr,
) -> Result<(Stream, Option<ClusterId>), DialError> {
    let repeated = async {
        sleep(DIAL_TIMEOUT).await;
        loop {
            if let Ok(opened) = timeout(DIAL_TIMEOUT, rpc::dial_as_client(network, addr)).await {
                return opened;
            }
        }
    };
    tokio::select! {
        biased;
        opened = rpc::dial_as_client(network, addr) => opened,
        opened = repeated => opened,
    }
}

/// The context of a request that its caller drops at `end`.
///
/// tarpc gives the request up a little later, by the system's clock. That clock goes on while a
/// test or a simulation, on a busy machine, does not.
fn until(end: Instant) -> context::Context {
    let remaining = end.saturating_duration_since(Instant::now()) + DEADLINE_SLACK;
    let mut context = context::current();
    context.deadline = std::time::Instant::now() + remaining.min(LONGEST_WAIT);
    context
}
