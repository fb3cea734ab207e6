//! Handlers, drivers and forwarders under schedules that shuttle chooses.
//!
//! If a handler forwarded outside the one order, both servers could still end in equal states, but
//! some answers would be wrong. So these tests check the answers: one order must explain all of
//! them, and a client that repeats its last call after the primary has halted must get the same
//! answer.
//!
//! The handlers and the two drivers are tasks of shuttle, polled in any order. The tasks that a
//! driver spawns (forwarder, relay, probe) and the connections run on a Tokio runtime, one task at
//! a time. All of it is the real code. Channels and semaphores are Tokio's own, and shuttle does
//! not explore their insides.

mod owners;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use shuttle::future::JoinHandle;
use shuttle::rand::{Rng, thread_rng};
use shuttle::scheduler::RandomScheduler;
use tokio::runtime::{Builder, Runtime};
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::engine::pair::PairHandle;
use crate::engine::{Budget, Engine, EngineConfig, RequestTrace};
use crate::rpc::serve::AdmissionControl;
use crate::server::accept::Acceptor;
use crate::server::{Server, ServerConfig, Shared};
use crate::service::{Answer, CallId, Refusal, Request, RoleName, Verb};
use crate::testkit::{Recorder, linearizability};
use crate::throttle::Warnings;
use crate::transport::{MemoryNetwork, Servers};
use crate::types::{ClientId, LockName, Seq, ServerId, SessionId};

/// The basis of all timing. Each turn of the runtime takes a millisecond.
const PEER_TIMEOUT: Duration = Duration::from_secs(4);

/// Two servers, and the thread that runs their runtime.
struct World {
    nodes: [Node; 2],
    is_over: Arc<AtomicBool>,
    turning: shuttle::thread::JoinHandle<()>,
}

struct Node {
    engine: Engine,
    /// Stops the driver.
    halt: CancellationToken,
    accepting: AbortHandle,
}

impl World {
    fn start(runtime: &Arc<Runtime>) -> Self {
        let network = Arc::new(MemoryNetwork::new());
        let nodes = ServerId::BOTH.map(|me| Node::start(runtime, &network, me));
        let is_over = Arc::<AtomicBool>::default();
        let turning = shuttle::thread::spawn({
            let (runtime, is_over) = (runtime.clone(), is_over.clone());
            move || {
                while !is_over.load(Ordering::Relaxed) {
                    runtime.block_on(tokio::time::advance(Duration::from_millis(1)));
                    shuttle::thread::yield_now();
                }
            }
        });
        Self {
            nodes,
            is_over,
            turning,
        }
    }

    fn engines(&self) -> [Engine; 2] {
        [self.nodes[0].engine.clone(), self.nodes[1].engine.clone()]
    }

    /// Waits until the servers form a pair with equal states.
    async fn wait_whole(&self) {
        loop {
            let a = self.nodes[0].engine.status().await;
            let b = self.nodes[1].engine.status().await;
            let is_whole = (a.role, b.role) == (RoleName::Primary, RoleName::Backup);
            if is_whole && a.in_sync && b.in_sync && a.op == b.op {
                assert_eq!(a.digest, b.digest);
                return;
            }
            shuttle::future::yield_now().await;
        }
    }

    fn halt(&self, server: ServerId) {
        let node = &self.nodes[server.index()];
        node.halt.cancel();
        node.accepting.abort();
    }

    fn end(self) {
        for server in ServerId::BOTH {
            self.halt(server);
        }
        self.is_over.store(true, Ordering::Relaxed);
        self.turning.join().expect("it does not panic");
    }
}

impl Node {
    fn start(runtime: &Runtime, network: &Arc<MemoryNetwork>, me: ServerId) -> Self {
        let servers = Servers::new("memory:a", "memory:b").expect("two addresses");
        let mut config = ServerConfig::new(servers, me);
        config.network = network.clone();
        config.timing.peer_timeout = PEER_TIMEOUT;
        let bound = runtime.block_on(Server::bind(config));
        let server = bound.expect("a name of its own");
        let EngineConfig::Pair(config) = server.engine else {
            unreachable!("it is one of a pair");
        };
        let (pair, driver, _locator) = PairHandle::new(&config);
        let engine = Engine::Pair(pair);
        let halt = CancellationToken::new();
        let halted = halt.clone();
        drop(shuttle::future::spawn(async move {
            tokio::select! {
                biased;
                () = halted.cancelled() => {}
                _ = driver => {}
            }
        }));
        let shared = Shared {
            me: server.me,
            engine: engine.clone(),
            timing: server.timing,
            limits: server.limits,
            scheduler: crate::server::Scheduler::new(),
            admission: AdmissionControl::new(server.limits.calls),
            warnings: server.warnings,
            trust: server.trust,
            #[cfg(feature = "tls")]
            handing_over: tokio::sync::watch::Sender::new(false),
            stopping: CancellationToken::new(),
            started: Instant::now(),
            metrics: Arc::default(),
            slow_requests: Warnings::default(),
            clients: Budget::default(),
            servers: Budget::default(),
        };
        let mut acceptor = Acceptor::new(server.listener, Arc::new(shared));
        let accepting = runtime.spawn(async move { acceptor.run().await });
        Self {
            engine,
            halt,
            accepting: accepting.abort_handle(),
        }
    }
}

/// A client with its session and its next call.
struct Client {
    number: u32,
    session: SessionId,
    next: u64,
    engines: [Engine; 2],
    recorder: Recorder,
}

/// A call, and its answer.
struct Answered {
    request: Request,
    answer: bool,
}

/// The servers know who it is, so the state has that too.
fn client(number: u32) -> ClientId {
    ClientId::from_u128(u128::from(number)).seen_as(Some("app"))
}

impl Client {
    async fn open(number: u32, engines: [Engine; 2], recorder: Recorder) -> Self {
        let client = client(number);
        let opened = ask(
            &engines,
            &Request::OpenSession {
                client,
                terms: None,
            },
        )
        .await;
        let Answer::Opened(opened) = opened else {
            panic!("not opened: {opened:?}");
        };
        Self {
            number,
            session: opened.session,
            next: 0,
            engines,
            recorder,
        }
    }

    /// Makes several calls in sequence, and returns the last one.
    async fn work(mut self, calls: usize) -> (Self, Answered) {
        let mut last = self.call().await;
        for _ in 1..calls {
            last = self.call().await;
        }
        (self, last)
    }

    async fn call(&mut self) -> Answered {
        let name = LockName::new(*pick(&["x", "y"])).expect("a name");
        let verb = *pick(&[Verb::Lock, Verb::Unlock]);
        let seq = Seq(self.next);
        self.next += 1;
        let id = CallId {
            client: client(self.number),
            session: self.session,
            seq,
            first_incomplete: seq,
        };
        let recorded = self.recorder.invoke(self.number, verb, &name);
        let request = Request::Call { id, verb, name };
        let answer = self.ask(&request).await;
        recorded.returned(answer);
        Answered { request, answer }
    }

    async fn ask(&self, request: &Request) -> bool {
        ask_call(&self.engines, request).await
    }
}

/// Sends a request whose answer is true or false.
async fn ask_call(engines: &[Engine; 2], request: &Request) -> bool {
    match ask(engines, request).await {
        Answer::Call(answer) => answer,
        other => panic!("a call was answered with {other:?}"),
    }
}

/// Sends a request to random servers until one answers. An attempt may be dropped, as if its
/// client's connection was reset; the next one has the same ids.
async fn ask(engines: &[Engine; 2], request: &Request) -> Answer {
    let answer = try_ask(engines, request).await;
    answer.unwrap_or_else(|refusal| panic!("refused: {refusal}"))
}

/// The same, but returns refusals that no other attempt can change.
async fn try_ask(engines: &[Engine; 2], request: &Request) -> Result<Answer, Refusal> {
    loop {
        let engine = pick(engines);
        let limit = if thread_rng().gen_ratio(1, 4) {
            thread_rng().gen_range(0..20)
        } else {
            usize::MAX
        };
        let answer = tokio::select! {
            biased;
            answer = engine.submit(request.clone(), RequestTrace::default()) => answer,
            () = yields(limit) => continue,
        };
        match answer {
            Err(Refusal::NotReady | Refusal::Interrupted) => shuttle::future::yield_now().await,
            answer => return answer,
        }
    }
}

async fn yields(many: usize) {
    for _ in 0..many {
        shuttle::future::yield_now().await;
    }
}

fn pick<T>(among: &[T]) -> &T {
    &among[thread_rng().gen_range(0..among.len())]
}

/// Runs concurrent clients. Then the primary halts, perhaps earlier, and each client repeats its
/// last call.
async fn calls_and_a_halt(world: &World) {
    world.wait_whole().await;
    let recorder = Recorder::new();
    let mut clients = Vec::new();
    for number in 0..4 {
        clients.push(Client::open(number, world.engines(), recorder.clone()).await);
    }
    let working: Vec<_> = clients
        .into_iter()
        .map(|client| shuttle::future::spawn(client.work(3)))
        .collect();
    for (client, Answered { request, answer }) in halt_during(world, working, 300).await {
        assert_eq!(client.ask(&request).await, answer, "{request:?}");
    }
    let history = recorder.history();
    linearizability::check(&history).unwrap_or_else(|wrong| panic!("{wrong}\n{history}"));
}

/// Halts the primary after at most `within` yields, or when all work is done. Returns the results
/// of the work.
async fn halt_during<T>(world: &World, working: Vec<JoinHandle<T>>, within: usize) -> Vec<T> {
    let is_early = thread_rng().gen_bool(0.5);
    if is_early {
        yields(thread_rng().gen_range(0..within)).await;
        world.halt(ServerId::A);
    }
    let mut done = Vec::new();
    for work in working {
        done.push(work.await.expect("it does not panic"));
    }
    if !is_early {
        world.wait_whole().await;
        world.halt(ServerId::A);
    }
    done
}

/// Runs a scenario under `many` schedules.
fn check<F>(many: usize, happens: F)
where
    F: AsyncFn(&World) + Copy + Send + Sync + 'static,
{
    let mut config = shuttle::Config::new();
    config.stack_size = 1 << 20;
    let scheduler = RandomScheduler::new_from_seed(0, many);
    shuttle::Runner::new(scheduler, config).run(move || {
        let runtime = Arc::new(runtime());
        // For the timers of tasks outside the runtime.
        let _entered = runtime.enter();
        let world = World::start(&runtime);
        shuttle::future::block_on(happens(&world));
        world.end();
    });
}

fn runtime() -> Runtime {
    Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        // One task per turn.
        .event_interval(1)
        .build()
        .expect("a runtime without IO")
}

/// The number of schedules: `many`, or the value of `SCHEDULES`.
fn schedules(many: usize) -> usize {
    #[expect(
        clippy::disallowed_methods,
        reason = "the harness leaves no other way to hand a test something"
    )]
    let setting = std::env::var("SCHEDULES").ok();
    setting.map_or(many, |many| many.parse().expect("SCHEDULES is a number"))
}

#[test]
fn one_order_explains_every_answer_under_any_schedule() {
    check(schedules(250), calls_and_a_halt);
}

#[test]
fn a_waiter_learns_of_its_grant_under_any_schedule() {
    check(schedules(100), owners::owners_and_a_halt);
}
