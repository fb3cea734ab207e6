//! A waiter that falls silent delays its queue by at most 10 s, whatever lease it asked for.
//!
//! The race: the servers count the short lease until the waiter confirms its grant, but a guard
//! promises the long one. So a run has many queues, each with a holder, a waiter and a rival behind
//! it. All holders release at once, and each waiter falls silent at another moment around that.

use std::io;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, try_join_all};
use lockservice::server::GatewaySession;
use lockservice::service::{AcquireAttributes, LockMode, SessionTerms};
use lockservice::transport::{Addr, Listener, Network, Stream};
use lockservice::types::{Lease, ServerId};
use lockservice::{Clerk, LockGuard};
use tokio::io::{copy_bidirectional, duplex};
use tokio::time::{Instant, sleep_until, timeout_at};
use turmoil::Result;

use super::context::{Context, HostAction, pass};
use super::fleet::{Engine, on_engine};
use super::http::client_of;
use super::rng::Rng;

/// How long a silent waiter may delay its queue. `docs/contract.md` states it.
const DELAY: Duration = Duration::from_secs(10);

/// What the waiters ask for. No run waits it out, unless a new leader has to count it.
const LEASE: Duration = Duration::from_secs(30);

/// When the holders release, from the start of a run.
const RELEASE: Duration = Duration::from_secs(6);

/// A silence that costs a waiter its place, also if a failover restarts its time.
const LONG_SILENCE: Duration = Duration::from_secs(16);

/// A silence that does not, however long before it the waiter renewed.
const SHORT_SILENCE: Duration = Duration::from_secs(5);

/// How long the messages of an expiry and of the next grant may take.
const LATENCY: Duration = Duration::from_millis(250);

/// One waiter falls silent in each of these steps after the release, so after each message of a
/// grant and of its confirmation.
const STEPS: u32 = 16;
const STEP: Duration = Duration::from_millis(4);

const CLUSTER: Engine = Engine::Cluster { round_trip_ms: 0 };

/// When the leader is killed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Failover {
    Never,
    BeforeGrant,
    /// The new leader cannot know whether the grant was confirmed, so it counts the whole lease.
    AfterGrant,
}

#[test]
fn silent_waiters_of_a_pair_lose_their_places_but_no_lock() {
    simulate(Engine::Pair, Failover::Never);
}

#[test]
fn silent_waiters_of_a_cluster_lose_their_places_but_no_lock() {
    simulate(CLUSTER, Failover::Never);
}

#[test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
fn a_new_leader_keeps_the_rule_for_silent_waiters() {
    for engine in [Engine::Pair, CLUSTER] {
        simulate(engine, Failover::BeforeGrant);
        simulate(engine, Failover::AfterGrant);
    }
}

fn simulate(engine: Engine, failover: Failover) {
    for seed in super::seeds(0..1) {
        on_engine(engine, seed, async move |context, _| {
            run(context, failover, Rng::new(seed)).await
        });
    }
}

async fn run(context: &Context, failover: Failover, mut rng: Rng) -> Result {
    let queues = Queues {
        context,
        holder: context.clerk("scheduler").connect().await?,
        rival: context.clerk("scheduler").connect().await?,
        release: Instant::now() + RELEASE,
        failover,
    };
    let release = queues.release;
    let racing = (0..STEPS).map(|step| queues.race(step));
    let (told, ..) = tokio::try_join!(
            biased;
            try_join_all(racing),
            queues.loses_its_place(release - rng.millis(1..4_000)),
            queues.keeps_its_place(release - rng.millis(1..1_000)),
    queues.loses_its_place_over_http(),
            queues.kill_leader(&mut rng),
        )?;
    // Just after an election, a grant can take longer than all steps.
    let has_raced = told.contains(&true) && told.contains(&false);
    if !has_raced && failover != Failover::BeforeGrant {
        return Err(
            format!("the silences missed the race; who knew of its grant: {told:?}").into(),
        );
    }
    Ok(())
}

/// What the queues of a run share.
struct Queues<'a> {
    context: &'a Context,
    holder: Clerk,
    rival: Clerk,
    release: Instant,
    failover: Failover,
}

/// When the waiter and the rival of one queue learned of their grants.
struct Turns {
    waiter: Instant,
    rival: Instant,
}

impl Queues<'_> {
    async fn kill_leader(&self, rng: &mut Rng) -> Result {
        let at = match self.failover {
            Failover::Never => return Ok(()),
            Failover::BeforeGrant => self.release - rng.millis(3_000..4_000),
            Failover::AfterGrant => self.release + rng.millis(100..5_000),
        };
        sleep_until(at).await;
        let mut reports = self.context.reports().await.into_iter();
        let leader = reports.find(|it| it.status.as_ref().is_ok_and(|it| it.role.leads()));
        self.context
            .act(HostAction::Kill(leader.ok_or("nobody leads")?.server));
        Ok(())
    }

    async fn loses_its_place(&self, silent: Instant) -> Result {
        let turns = self
            .with_clerk("long", silent..silent + LONG_SILENCE)
            .await?;
        self.check_delay("a clerk", silent, turns.rival)
    }

    /// An HTTP client joins the queue, and sends no other request.
    async fn loses_its_place_over_http(&self) -> Result {
        let held = self.holder.acquire("http").await?;
        let name = held.name().clone();
        let server = self.context.gateways().connect(ServerId::B);
        let (process, gateway) = server.ok_or("the server has not started")?;
        let client = client_of(&gateway).ok_or("the server does not run")?;
        let terms = Arc::unwrap_or_clone(SessionTerms::nameless(Lease::new(LEASE)?));
        let joining = async move {
            let secret = GatewaySession::open(&client, terms).await?;
            let session = GatewaySession::new(&client, secret);
            let attributes = AcquireAttributes::default();
            session
                .poll(&name, LockMode::Exclusive, &attributes, Duration::ZERO)
                .await
        };
        process.spawn(joining).await??;
        let silent = Instant::now();
        self.check_delay("an HTTP client", silent, self.rivals_turn(held).await?)
    }

    fn check_delay(&self, waiter: &str, silent: Instant, rival: Instant) -> Result {
        let delay = match self.failover {
            Failover::Never => rival - silent,
            Failover::BeforeGrant => rival - self.release,
            Failover::AfterGrant => return Ok(()),
        };
        if delay > DELAY + LATENCY {
            return Err(format!("{waiter} has delayed its queue in silence for {delay:?}").into());
        }
        Ok(())
    }

    async fn keeps_its_place(&self, silent: Instant) -> Result {
        let turns = self
            .with_clerk("short", silent..silent + SHORT_SILENCE)
            .await?;
        if turns.rival < turns.waiter {
            return Err(format!("a silence of {SHORT_SILENCE:?} cost a waiter its place").into());
        }
        Ok(())
    }

    /// Returns whether the waiter learned of its grant before the silence.
    async fn race(&self, step: u32) -> Result<bool> {
        let silent = self.release + STEP * step;
        let name = format!("race-{step}");
        let turns = self
            .with_clerk(&name, silent..silent + LONG_SILENCE)
            .await?;
        Ok(turns.waiter < silent + LONG_SILENCE)
    }

    /// Runs one queue. Its waiter must get the lock in the end, and keep it through the silence.
    async fn with_clerk(&self, name: &str, silence: Range<Instant>) -> Result<Turns> {
        let held = self.holder.acquire(name).await?;
        let heard = silence.end;
        let inner = self.context.network("scheduler");
        let builder = self.context.clerk("scheduler").lease(LEASE);
        let clerk = builder
            .network(Arc::new(Silenced { inner, silence }))
            .connect()
            .await?;
        let waiting = async {
            let guard = clerk.acquire(name).await?;
            let granted = Instant::now();
            sleep_until(heard).await;
            let lost = |error| format!("{name}: a waiter was told of a grant that ended: {error}");
            guard.release().await.map_err(lost)?;
            Ok(granted)
        };
        let (waiter, rival) = tokio::try_join!(biased; waiting, self.rivals_turn(held))?;
        Ok(Turns { waiter, rival })
    }

    /// Queues the rival behind the waiter, and has the holder release on time. Returns when the
    /// rival got the lock.
    async fn rivals_turn(&self, held: LockGuard) -> Result<Instant> {
        let name = held.name().clone();
        while self.rival.show(&name).await?.waiters == 0 {
            pass(LATENCY).await;
        }
        let releasing = async {
            sleep_until(self.release).await;
            held.release().await
        };
        let (released, guard) = tokio::join!(biased; releasing, self.rival.acquire(&name));
        let granted = Instant::now();
        released?;
        guard?.release().await?;
        Ok(granted)
    }
}

/// A network that passes nothing during `silence`, and closes no connection.
#[derive(Debug)]
struct Silenced {
    inner: Arc<dyn Network>,
    silence: Range<Instant>,
}

impl Network for Silenced {
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        async {
            let server = self.inner.connect(addr).await?;
            let (near, far) = duplex(usize::from(u16::MAX));
            tokio::spawn(relay(Stream::new(far), server, self.silence.clone()));
            Ok(Stream::new(near))
        }
        .boxed()
    }

    fn listen<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        self.inner.listen(addr)
    }
}

async fn relay(mut client: Stream, mut server: Stream, silence: Range<Instant>) {
    let mut copying = pin!(copy_bidirectional(&mut client, &mut server));
    if Instant::now() < silence.start && timeout_at(silence.start, &mut copying).await.is_ok() {
        return;
    }
    sleep_until(silence.end).await;
    // An error ends the connection, which both sides notice.
    let _ = copying.await;
}
