//! What a server with an access policy allows the users of its machine.

use std::fmt::Debug;
use std::future::pending;
use std::io;
use std::num::NonZeroU32;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, UNIX_EPOCH};

use lockservice::clerk::{DialError, Quota, Refusal, Rejection, Resource, Right};
use lockservice::inspect::LockMode;
use lockservice::internals::clerk::{Occasion, Remember};
use lockservice::internals::rpc::{Purpose, RunId, dial};
use lockservice::internals::server::{
    Access, Credential, GatewayClient, GatewayError, GatewaySession, Identity, Policy, ServerConfig,
};
use lockservice::internals::service::AcquireAttributes;
use lockservice::protocol::SessionTerms;
use lockservice::testkit::wait_within;
use lockservice::transport::{Accept, BoxFuture, Listener, Stream};
use lockservice::types::{Lease, LockName, LockValue, ServerId, Token};
use lockservice::{Addr, MemoryNetwork, Network, Server, Servers};
use rustix::process::geteuid;
use tokio::io::duplex;
use tokio::time::sleep;

const LONG: Duration = Duration::from_mins(1);

const CALLS_PER_SECOND: NonZeroU32 = NonZeroU32::MIN;

/// A network whose listeners take every dialer for a process of the user `uid`.
#[derive(Debug)]
struct Machine {
    network: MemoryNetwork,
    uid: u32,
}

impl Machine {
    fn of_user(uid: u32) -> Arc<Self> {
        let network = MemoryNetwork::new();
        Arc::new(Self { network, uid })
    }
}

impl Network for Machine {
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        self.network.connect(addr)
    }

    fn listen<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        Box::pin(async move {
            let listener = self.network.listen(addr).await?;
            let uid = self.uid;
            Ok(Listener::new(Incoming { listener, uid }))
        })
    }
}

struct Incoming {
    listener: Listener,
    uid: u32,
}

impl Accept for Incoming {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Stream, String)>> {
        let accepted = pin!(self.listener.accept()).poll(cx);
        accepted.map_ok(|(stream, from)| (Stream::of_user(stream, self.uid), from))
    }

    fn local_addr(&self) -> Addr {
        self.listener.local_addr()
    }
}

fn servers() -> Servers {
    Servers::new("memory:a", "memory:b").expect("a pair")
}

/// A user other than that of the servers.
fn other_user() -> u32 {
    geteuid().as_raw() ^ 1
}

/// Binds a server whose policy gives the other user every right, and a quota of calls.
async fn bind(machine: &Arc<Machine>, me: ServerId) -> Server {
    let rights = [Right::Lock, Right::Look, Right::Break];
    let rules = rights.map(|right| ("*".parse().expect("a pattern"), right));
    let mut identity = Identity::new("other".to_owned(), rules, true);
    identity.quotas.calls_per_second = Some(CALLS_PER_SECOND);
    let policy = Policy::new([(identity, vec![Credential::User(other_user())])]);
    let mut config = ServerConfig::new(servers(), me);
    config.network = machine.clone();
    config.trust.access = Some(Access::new(policy.expect("a policy")));
    Server::bind(config).await.expect("the address is free")
}

async fn dial_as_peer(uid: u32) -> Result<(), DialError> {
    let machine = Machine::of_user(uid);
    let server = bind(&machine, ServerId::A).await;
    let address = server.local_addr();
    tokio::spawn(server.run(pending()));
    let purpose = Purpose::Peer {
        from: ServerId::B,
        servers: servers().fingerprint(),
        run: RunId(7),
    };
    dial(&*machine, &address, purpose).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn another_unix_user_is_no_peer_even_as_an_administrator() {
    assert_eq!(dial_as_peer(geteuid().as_raw()).await, Ok(()));
    let rejected = DialError::Rejected(Rejection::NotThatServer);
    assert_eq!(dial_as_peer(other_user()).await, Err(rejected));
}

/// Starts a pair, and connects the other user to the gateway that serves HTTP.
async fn http_client() -> GatewayClient {
    let machine = Machine::of_user(geteuid().as_raw());
    let server = bind(&machine, ServerId::A).await;
    let gateway = server.gateway();
    tokio::spawn(server.run(pending()));
    tokio::spawn(bind(&machine, ServerId::B).await.run(pending()));
    gateway.started().await;
    let stream = Stream::of_user(duplex(1).0, other_user());
    let connection = gateway.connect(&stream, "http".to_owned());
    let client = connection.expect("it runs").client(None);
    client.expect("the policy knows it")
}

async fn open(client: &GatewayClient) -> GatewaySession<'_> {
    let terms = SessionTerms::nameless(Lease::new(LONG).expect("a lease"));
    let mut secret = None;
    wait_within("the pair serves", LONG, async || {
        secret = GatewaySession::open(client, (*terms).clone()).await.ok();
        secret.is_some()
    })
    .await;
    GatewaySession::new(client, secret.expect("it was waited for"))
}

fn job() -> LockName {
    "job".parse().expect("a name")
}

async fn acquire(session: &GatewaySession<'_>) -> Result<Token, GatewayError> {
    let attributes = AcquireAttributes::default();
    let grant = session
        .acquire(&job(), LockMode::Exclusive, &attributes, Duration::ZERO)
        .await?;
    Ok(grant.token)
}

/// Waits until the quota has room for exactly one call.
async fn refill_quota() {
    sleep(Duration::from_secs(1)).await;
}

/// Checks that `call` fits into the quota once, however many steps it has, and not twice.
async fn assert_counts_once<T: Debug>(call: impl AsyncFn() -> Result<T, GatewayError>) {
    refill_quota().await;
    call().await.expect("the quota has room");
    let expected = Refusal::Overloaded(Resource::Quota(Quota::CallsPerSecond(CALLS_PER_SECOND)));
    let second = call().await;
    let is_refused = matches!(second, Err(GatewayError::Refused(why)) if why == expected);
    assert!(is_refused, "{second:?}");
}

#[tokio::test(start_paused = true)]
async fn an_http_acquire_counts_as_one_call_of_the_quota() {
    let client = http_client().await;
    let session = open(&client).await;
    assert_counts_once(async || acquire(&session).await).await;
}

#[tokio::test(start_paused = true)]
async fn setting_a_value_over_http_counts_as_one_call_of_the_quota() {
    let client = http_client().await;
    let session = open(&client).await;
    refill_quota().await;
    acquire(&session).await.expect("it is free");
    let value = LockValue::new("value").expect("it is short");
    assert_counts_once(async || session.set_value(&job(), None, &value).await).await;
}

#[tokio::test(start_paused = true)]
async fn recording_a_job_over_http_counts_as_one_call_of_the_quota() {
    let client = http_client().await;
    let session = open(&client).await;
    refill_quota().await;
    let token = acquire(&session).await.expect("it is free");
    let record = Occasion::Key("key".to_owned()).record(&job(), Remember::Forever, UNIX_EPOCH);
    let record = record.expect("a record");
    assert_counts_once(async || session.record(&job(), token, &record).await).await;
}
