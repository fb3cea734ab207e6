//! A waiter that falls silent delays its queue by at most 10 s, whatever lease it asked for.
//!
//! The race: the servers count the short lease until the waiter confirms its grant, but a guard
//! promises the long one. So a run has many queues, each with a holder, a waiter and a rival behind
//! it. All holders release at once, and each waiter falls silent at another moment around that.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, try_join_all};
use lockservice::inspect::LockMode;
use lockservice::internals::server::GatewaySession;
use lockservice::internals::service::AcquireAttributes;
use lockservice::protocol::SessionTerms;
use lockservice::transport::{Addr, Listener, Network, Stream};
use lockservice::types::{Lease, ServerId};
use lockservice::{Clerk, LockGuard};
use tokio::io::{copy_bidirectional, duplex};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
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

/// How many milliseconds after the reply to its holder's release each racing waiter falls silent:
/// after each message of the grant and of its confirmation, and when those are surely over.
const RACES: [u64; 10] = [0, 4, 8, 12, 16, 24, 32, 48, 64, 1_000];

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
    tokio::try_join!(
        biased;
        queues.race(),
        queues.loses_its_place(release - rng.millis(1..4_000)),
        queues.keeps_its_place(release - rng.millis(1..1_000)),
        queues.loses_its_place_over_http(),
        queues.kill_leader(&mut rng),
    )?;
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

/// When a waiter falls silent.
#[derive(Clone, Copy)]
enum Onset {
    At(Instant),
    AfterRelease(Duration),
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
            .with_clerk("long", Onset::At(silent), silent + LONG_SILENCE)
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
        self.check_delay(
            "an HTTP client",
            silent,
            self.rivals_turn(held, || {}).await?,
        )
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
            .with_clerk("short", Onset::At(silent), silent + SHORT_SILENCE)
            .await?;
        if turns.rival < turns.waiter {
            return Err(format!("a silence of {SHORT_SILENCE:?} cost a waiter its place").into());
        }
        Ok(())
    }

    async fn race(&self) -> Result {
        let heard = self.release + LONG_SILENCE;
        let racing = RACES.map(async |millis| {
            let onset = Onset::AfterRelease(Duration::from_millis(millis));
            self.with_clerk(&format!("race-{millis}"), onset, heard)
                .await
        });
        let turns = try_join_all(racing).await?;
        if self.failover == Failover::Never && turns.iter().all(|it| it.waiter >= heard) {
            return Err("no waiter learned of its grant before its silence".into());
        }
        Ok(())
    }

    /// Runs one queue. Its waiter must get the lock in the end, and keep it through the silence.
    async fn with_clerk(&self, name: &str, onset: Onset, heard: Instant) -> Result<Turns> {
        let held = self.holder.acquire(name).await?;
        let released = CancellationToken::new();
        let silence = Silence {
            begun: CancellationToken::new(),
            end: heard,
        };
        let inner = self.context.network("scheduler");
        let builder = self.context.clerk("scheduler").lease(LEASE);
        let clerk = builder
            .network(Arc::new(Silenced {
                inner,
                silence: silence.clone(),
            }))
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
        let falling_silent = async {
            match onset {
                Onset::At(time) => sleep_until(time).await,
                Onset::AfterRelease(time) => {
                    released.cancelled().await;
                    pass(time).await;
                }
            }
            silence.begun.cancel();
            Ok(())
        };
        let rival = self.rivals_turn(held, || released.cancel());
        let (waiter, rival, ()) = tokio::try_join!(biased; waiting, rival, falling_silent)?;
        Ok(Turns { waiter, rival })
    }

    /// Queues the rival behind the waiter, and has the holder release on time. Returns when the
    /// rival got the lock.
    async fn rivals_turn(&self, held: LockGuard, on_release: impl FnOnce()) -> Result<Instant> {
        let name = held.name().clone();
        while self.rival.show(&name).await?.waiters == 0 {
            pass(LATENCY).await;
        }
        let releasing = async {
            sleep_until(self.release).await;
            held.release().await.map(|()| on_release())
        };
        let (released, guard) = tokio::join!(biased; releasing, self.rival.acquire(&name));
        let granted = Instant::now();
        released?;
        guard?.release().await?;
        Ok(granted)
    }
}

#[derive(Debug, Clone)]
struct Silence {
    begun: CancellationToken,
    end: Instant,
}

/// A network that passes nothing during `silence`, and closes no connection.
#[derive(Debug)]
struct Silenced {
    inner: Arc<dyn Network>,
    silence: Silence,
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

async fn relay(mut client: Stream, mut server: Stream, silence: Silence) {
    let mut copying = pin!(copy_bidirectional(&mut client, &mut server));
    tokio::select! {
        biased;
        () = silence.begun.cancelled() => sleep_until(silence.end).await,
        _ = &mut copying => return,
    }
    // An error ends the connection, which both sides notice.
    let _ = copying.await;
}
