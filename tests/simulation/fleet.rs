//! What a failover costs each holder: dials, messages, and how much of its lease.

use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{self, Poll, ready};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, try_join_all};
use lockservice::config::LEASE;
use lockservice::transport::{Addr, Listener, Network, Stream};
use lockservice::types::ServerId;
use lockservice::{Clerk, LockGuard, Server, ServerConfig, Servers};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;
use turmoil::Result;

use super::context::{Context, HostAction, pass};
use super::fault_scheduler::ServerFaults;
use super::liveness::Conditions;
use super::members::Members;
use super::owners::Owners;
use super::rng::Rng;
use super::run::{Software, run_script};

/// They begin at different times, so that a fault finds them in each phase of a renewal.
const HOLDERS: u32 = 8;

type Fault = fn(ServerId) -> HostAction;

const FAULTS: [Fault; 3] = [HostAction::Kill, HostAction::Stop, HostAction::Terminate];

#[derive(Debug, Clone, Copy)]
enum Engine {
    Pair,
    Cluster { round_trip_ms: u64 },
}

/// The worst that a holder may see in the lease after a fault.
#[derive(Debug, Clone, Copy)]
struct Cost {
    dials: usize,
    /// Requests and cancellations. Without a fault there are four keepalives.
    messages: usize,
    lease_used: Duration,
}

const NEARBY: Cost = Cost {
    dials: 2,
    messages: 16,
    lease_used: Duration::from_millis(5_500),
};

#[test]
fn a_failover_of_a_pair_costs_a_holder_little() {
    fails_over(Engine::Pair, 2, Cost { dials: 0, ..NEARBY });
}

#[test]
fn a_failover_of_a_cluster_costs_a_holder_little() {
    // In about one seed of twenty, the election takes one more retry.
    let limit = Cost {
        messages: 18,
        ..NEARBY
    };
    fails_over(Engine::Cluster { round_trip_ms: 0 }, 3, limit);
}

#[test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
fn a_holder_with_one_address_also_dials_the_other_members() {
    let limit = Cost {
        dials: 4,
        messages: 18,
        ..NEARBY
    };
    fails_over(Engine::Cluster { round_trip_ms: 0 }, 1, limit);
}

#[test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
fn the_default_lease_outlasts_a_failover_between_regions() {
    let limit = Cost {
        dials: 5,
        // The jitter differs between runs, and about one in five takes 24.
        messages: 26,
        // With a quarter left, `lockc run` stops its command.
        lease_used: Duration::from_millis(7_500),
    };
    for addresses in [3, 1] {
        fails_over(Engine::Cluster { round_trip_ms: 300 }, addresses, limit);
    }
}

/// Runs each fault of the leader, under holders that are given this many `addresses`.
fn fails_over(engine: Engine, addresses: usize, limit: Cost) {
    for (seed, fault) in super::seeds(0..1).flat_map(|seed| FAULTS.map(|fault| (seed, fault))) {
        let mut spec = super::cluster(seed);
        (spec.plan.clients, spec.plan.owners) = (0, Owners::NONE);
        (spec.tick, spec.latency) = (Duration::from_millis(4), 1);
        (spec.software, spec.plan.servers) = match engine {
            Engine::Pair => (default_pair(), ServerFaults::Repaired),
            Engine::Cluster { round_trip_ms } => {
                let conditions = Conditions::new(round_trip_ms, 0);
                let members = Members::new(3, &[], conditions, Rng::new(seed));
                (members.software(), ServerFaults::Members(members))
            }
        };
        let servers = spec.plan.servers.clone();
        let ran = run_script(seed, &spec, async move |context| {
            if let ServerFaults::Members(members) = servers {
                members.form(&context).await?;
            }
            context.wait_whole().await?;
            let cost = measure(&context, addresses, fault).await?;
            println!("{engine:?}, {:?}: {cost:?}", fault(ServerId::A));
            let is_within = cost.dials <= limit.dials
                && cost.messages <= limit.messages
                && cost.lease_used <= limit.lease_used;
            let exceeded = || format!("{cost:?}, expected at most {limit:?}").into();
            is_within.then_some(()).ok_or_else(exceeded)
        });
        ran.unwrap_or_else(|error| panic!("{engine:?}, {error}"));
    }
}

fn default_pair() -> Software {
    Rc::new(|context, network, me, stop| {
        let mut config = ServerConfig::new(context.servers(), me);
        config.network = network;
        let serving = async {
            let server = Server::bind(config).await.map_err(|it| it.to_string())?;
            let ended = server.run(stop.map(drop)).await;
            ended.map_err(|it| it.to_string())
        };
        serving.boxed()
    })
}

async fn measure(context: &Context, addresses: usize, fault: Fault) -> Result<Cost> {
    let holders = (0..HOLDERS).map(|number| hold(context, addresses, number));
    let holders = try_join_all(holders).await?;
    pass(LEASE / 4).await;
    let mut reports = context.reports().await.into_iter();
    let leader = reports.find(|it| it.status.as_ref().is_ok_and(|it| it.role.leads()));
    for (_, counts) in &holders {
        counts.dials.store(0, Relaxed);
        counts.messages.store(0, Relaxed);
    }
    context.act(fault(leader.ok_or("nobody leads")?.server));
    let (mut dials, mut messages, mut left) = (0, 0, LEASE);
    for _ in 0..250 {
        pass(LEASE / 250).await;
        for (guard, counts) in &holders {
            if let Some(reason) = guard.lost().now_or_never() {
                return Err(reason.into());
            }
            left = left.min(Instant::from_std(guard.safe_until()) - Instant::now());
            dials = dials.max(counts.dials.load(Relaxed));
            messages = messages.max(counts.messages.load(Relaxed));
        }
    }
    Ok(Cost {
        dials,
        messages,
        lease_used: LEASE.saturating_sub(left),
    })
}

async fn hold(context: &Context, given: usize, number: u32) -> Result<(LockGuard, Arc<Counts>)> {
    pass(LEASE / 4 * number / HOLDERS).await;
    let counts = Arc::<Counts>::default();
    let network = Arc::new(Counting(context.network("scheduler"), counts.clone()));
    let servers = Servers::of(context.servers().addresses()[..given].to_vec())?;
    let clerk = Clerk::builder(servers).network(network).connect().await?;
    Ok((clerk.acquire(number.to_string()).await?, counts))
}

#[derive(Debug, Default)]
struct Counts {
    dials: AtomicUsize,
    messages: AtomicUsize,
}

/// A network that counts its dials, or a stream that counts the frames that are written to it.
#[derive(Debug)]
struct Counting<T>(T, Arc<Counts>);

impl Network for Counting<Arc<dyn Network>> {
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        self.1.dials.fetch_add(1, Relaxed);
        let counting = |stream| Stream::new(Counting(stream, self.1.clone()));
        self.0.connect(addr).map(move |it| it.map(counting)).boxed()
    }

    fn listen<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        self.0.listen(addr)
    }
}

impl AsyncRead for Counting<Stream> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut task::Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for Counting<Stream> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut task::Context<'_>,
        mut buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.0).poll_write(cx, buf));
        // Turmoil takes a write whole. The preface begins with no valid length.
        while let Some((length, body)) = buf.split_first_chunk()
            && let Some(rest) = body.get(u32::from_be_bytes(*length) as usize..)
        {
            self.1.messages.fetch_add(1, Relaxed);
            buf = rest;
        }
        Poll::Ready(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
