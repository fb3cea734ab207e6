//! Measures a pair in one process, so that threads are woken, not processes.
//!
//! Over memory, everything shares one runtime and no thread is woken. Over sockets, each server has
//! a runtime, and so have the clients. The bench `performance` measures a pair whose servers are
//! processes.
//!
//! The groups named after a transport measure `lock` and `unlock`. `owned` measures a guard and a
//! handover, and `failover` the first call after the death of the primary.
//!
//! `cargo bench -p lockservice-benches --bench pair`

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use criterion::{Criterion, SamplingMode, Throughput, criterion_group, criterion_main};
use lockservice::testkit::{Pair, PairOptions, Reserved};
use lockservice::transport::{Addr, MemoryNetwork, Network, SystemNetwork};
use lockservice::{Clerk, Server, ServerId, Servers};
use tempfile::TempDir;
use tokio::runtime::{Builder, Handle};
use tokio::task::JoinSet;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Calls in flight, and clients.
const LOADS: [(usize, usize); 6] = [(1, 1), (8, 1), (64, 1), (256, 1), (1, 8), (1, 64)];

/// The clients that wait for one lock. With several, each release finds the next one queued.
const WAITERS: usize = 4;

/// A runtime that runs until this is dropped.
struct Host {
    handle: Handle,
    _end: DropGuard,
}

impl Host {
    fn new() -> Self {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a runtime");
        let handle = runtime.handle().clone();
        let end = CancellationToken::new();
        let ended = end.clone();
        thread::spawn(move || {
            runtime.block_on(ended.cancelled());
            runtime.shutdown_background();
        });
        Self {
            handle,
            _end: end.drop_guard(),
        }
    }

    /// Runs a future on the runtime, and blocks until it completes.
    fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        let (result, done) = std::sync::mpsc::sync_channel(1);
        self.handle.spawn(async move { result.send(work.await) });
        done.recv().expect("the work does not panic")
    }
}

/// How clients and servers are connected.
#[derive(Debug, Clone, Copy)]
enum Transport {
    Memory,
    Unix,
    Tcp,
}

impl Transport {
    fn network(self) -> Arc<dyn Network> {
        match self {
            Self::Memory => Arc::new(MemoryNetwork::new()),
            Self::Unix | Self::Tcp => Arc::new(SystemNetwork::default()),
        }
    }

    fn address(self, directory: &TempDir, name: &str) -> Addr {
        match self {
            Self::Memory => Addr::Memory(name.to_owned()),
            Self::Unix => Addr::Unix(directory.path().join(name)),
            // Dropping the `Reserved` frees the port again, but the server binds it at once.
            Self::Tcp => Reserved::tcp().expect("a free port").addr().clone(),
        }
    }
}

/// Running servers, and the runtime of their clients.
struct Running {
    network: Arc<dyn Network>,
    addresses: Servers,
    clients: Host,
    _servers: Vec<Host>,
    _directory: TempDir,
}

impl Running {
    fn start(transport: Transport) -> Self {
        let directory = TempDir::new().expect("a directory");
        let [a, b] = ["a", "b"].map(|name| transport.address(&directory, name));
        let addresses = Servers::new(a, b).expect("two addresses");
        let network = transport.network();
        let clients = Host::new();
        let mut hosts = Vec::new();
        for server in ServerId::BOTH {
            let serving = serve(network.clone(), addresses.clone(), server);
            if matches!(transport, Transport::Memory) {
                clients.run(serving);
            } else {
                let host = Host::new();
                host.run(serving);
                hosts.push(host);
            }
        }
        Self {
            network,
            addresses,
            clients,
            _servers: hosts,
            _directory: directory,
        }
    }

    fn connect(&self, clients: usize) -> Vec<Clerk> {
        let builder = Clerk::builder(self.addresses.clone()).network(self.network.clone());
        self.clients.run(async move {
            let mut connected = Vec::new();
            for _ in 0..clients {
                connected.push(builder.clone().connect().await.expect("a pair"));
            }
            connected
        })
    }
}

async fn serve(network: Arc<dyn Network>, addresses: Servers, me: ServerId) {
    let builder = Server::builder(addresses, me).network(network);
    let server = builder.bind().await.expect("a free address");
    tokio::spawn(server.run(std::future::pending()));
}

fn loads(c: &mut Criterion) {
    for transport in [Transport::Memory, Transport::Unix, Transport::Tcp] {
        let running = Running::start(transport);
        for (in_flight, clients) in LOADS {
            let name = format!("{transport:?}/{in_flight}x{clients}").to_lowercase();
            let clients = running.connect(clients);
            let mut group = c.benchmark_group(name);
            group.throughput(Throughput::Elements(2));
            group.bench_function("pair", |b| {
                b.iter_custom(|iterations| {
                    let calls = call_together(clients.clone(), in_flight, iterations);
                    running.clients.run(calls)
                });
            });
            group.finish();
        }
    }
}

/// Makes `iterations` pairs of calls, and returns how long they took.
async fn call_together(clients: Vec<Clerk>, in_flight: usize, iterations: u64) -> Duration {
    let callers = (clients.len() * in_flight) as u64;
    let mut tasks = JoinSet::new();
    let begun = Instant::now();
    for caller in 0..callers.min(iterations) {
        let share = (iterations - caller).div_ceil(callers);
        let at = usize::try_from(caller).expect("some hundred") % clients.len();
        let client = clients[at].clone();
        tasks.spawn(async move {
            let name = format!("bench/{caller}");
            for _ in 0..share {
                assert!(client.lock(&name).await.expect("an answer"));
                assert!(client.unlock(&name).await.expect("an answer"));
            }
        });
    }
    tasks.join_all().await;
    begun.elapsed()
}

fn owned(c: &mut Criterion) {
    let running = Running::start(Transport::Tcp);
    let mut group = c.benchmark_group("owned");
    group.throughput(Throughput::Elements(1));
    for (name, clients) in [("guard", 1), ("handover", WAITERS)] {
        let clients = running.connect(clients);
        group.bench_function(name, |b| {
            b.iter_custom(|grants| running.clients.run(take_turns(clients.clone(), grants)));
        });
    }
    group.finish();
}

/// Lets the clients acquire and release one lock `grants` times, and returns how long that took.
async fn take_turns(clients: Vec<Clerk>, grants: u64) -> Duration {
    let count = clients.len() as u64;
    let mut tasks = JoinSet::new();
    let begun = Instant::now();
    for (caller, client) in (0..grants).zip(clients) {
        tasks.spawn(async move {
            for _ in 0..(grants - caller).div_ceil(count) {
                let guard = client.acquire("bench/owned").await.expect("a grant");
                guard.release().await.expect("it was held");
            }
        });
    }
    tasks.join_all().await;
    begun.elapsed()
}

fn failover(c: &mut Criterion) {
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime");
    let mut group = c.benchmark_group("failover");
    group.sampling_mode(SamplingMode::Flat).sample_size(10);
    group.bench_function("kill", |b| {
        b.iter_custom(|failovers| (0..failovers).map(|_| runtime.block_on(fail_over())).sum());
    });
    group.finish();
}

/// Returns the time from the death of a new pair's primary until the backup has answered a call.
async fn fail_over() -> Duration {
    let mut pair = Pair::start(PairOptions::threads()).await;
    let clerk = pair.clerk().await;
    assert!(clerk.lock("bench/failover").await.expect("an answer"));
    let primary = pair.leader().await;
    let killed = Instant::now();
    pair.kill(primary);
    assert!(clerk.unlock("bench/failover").await.expect("an answer"));
    let took = killed.elapsed();
    clerk.close().await;
    took
}

fn brief() -> Criterion {
    Criterion::default()
        .warm_up_time(Duration::from_millis(300))
        .measurement_time(Duration::from_millis(1_500))
        .sample_size(20)
        .configure_from_args()
}

criterion_group! { name = benches; config = brief(); targets = loads, owned, failover }
criterion_main!(benches);
