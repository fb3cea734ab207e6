//! One run: its hosts and processes, and the loop that advances them tick by tick.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::rc::Rc;
use std::sync::{Arc, Once};
use std::time::Duration;

use futures::future::BoxFuture;
use lockservice::testkit::{History, Outcome, invariants};
use lockservice::transport::Network;
use lockservice::types::ServerId;
use tokio::sync::oneshot;

use super::clients::{self, Workload};
use super::clocks;
use super::context::{Context, HostAction};
use super::fault_scheduler::{self, FaultPlan};
use super::lock_model::Ownership;
use super::network::{client_host, host, owner_host};
use super::owners;
use super::process::Process;
use super::reached::{self, Reached, State};
use super::rng::Rng;
use super::simulated_host::{Connections, SimulatedHost};

/// Makes the future that a server process runs, from its network, its id, and a receiver that
/// resolves when it should end.
pub(crate) type Software = Rc<
    dyn Fn(
        &Context,
        Arc<dyn Network>,
        ServerId,
        oneshot::Receiver<()>,
    ) -> BoxFuture<'static, Result<(), String>>,
>;

/// The parameters of a run.
#[derive(Clone)]
pub(crate) struct RunSpec {
    pub(crate) software: Software,
    pub(crate) plan: FaultPlan,
    pub(crate) workload: Workload,
    pub(crate) peer_timeout: Duration,
    /// The simulated time of one step.
    pub(crate) tick: Duration,
    /// The longest that a message takes, in milliseconds.
    pub(crate) latency: u64,
}

/// The results of a correct run.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) history: History,
    pub(crate) ownership: Ownership,
    pub(crate) answers: u64,
    pub(crate) simulated: Duration,
    pub(crate) reached: Reached,
}

impl fmt::Display for Run {
    /// Formats the history without real times, which differ between runs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for operation in self.history.operations() {
            let client = operation.client;
            let verb = operation.verb;
            let name = &operation.name;
            write!(f, "c{client} {verb:?} {name} {}..", operation.called.tick)?;
            match operation.outcome {
                Outcome::Answered { result, at } => writeln!(f, "{} {result}", at.tick)?,
                Outcome::Unknown => writeln!(f, "?")?,
            }
        }
        self.ownership.fmt(f)
    }
}

/// Runs a seed. The error has the violation, and the log of the run.
pub(crate) fn run(seed: u64, spec: &RunSpec) -> Result<Run, String> {
    count_panics();
    let panics = PANICS.get();
    fastrand::seed(seed);
    let context = Context::new(spec);
    reached::take();
    let performed = perform(seed, spec, &context);
    // A violation comes first, because it may be the cause of a later failure.
    let result = context.check_violations();
    let result = result.and_then(|()| context.replicas().check());
    let result = result.and(performed);
    let result = result.and_then(|simulated| evaluate(&context, simulated));
    let result = match PANICS.get() - panics {
        0 => result,
        many => Err(format!("{many} tasks panicked; {result:?}")),
    };
    result.map_err(|error| format!("seed {seed}: {error}\n{}", context.event_log()))
}

fn perform(seed: u64, spec: &RunSpec, context: &Context) -> Result<Duration, String> {
    let mut rng = Rng::new(seed);
    let mut simulation = Simulation::new(seed, spec, context);
    let mut skews = Rng::new(!seed).fork();
    for server in context.servers().ids() {
        clocks::skew(server, skews.pick(clocks::SKEWS));
    }
    simulation.add_clients(spec, &mut rng);
    simulation.add_owners(spec, &mut rng);
    let scheduling = fault_scheduler::schedule(context.clone(), spec.plan.clone(), rng.fork());
    simulation.sim.client("scheduler", scheduling);
    simulation.finish()
}

/// Runs the servers and clients of `spec`, with `script` in place of its faults.
pub(crate) fn run_script(
    seed: u64,
    spec: &RunSpec,
    script: impl AsyncFnOnce(Context) -> turmoil::Result + 'static,
) -> Result<(), String> {
    count_panics();
    let panics = PANICS.get();
    fastrand::seed(seed);
    let context = Context::new(spec);
    let mut simulation = Simulation::new(seed, spec, &context);
    simulation.add_clients(spec, &mut Rng::new(seed));
    simulation.sim.client("scheduler", script(context.clone()));
    let finished = simulation.finish().map(drop);
    let result = context.check_violations().and(finished);
    assert_eq!(PANICS.get(), panics, "seed {seed}: a task panicked");
    result.map_err(|error| format!("seed {seed}: {error}\n{}", context.event_log()))
}

fn evaluate(context: &Context, simulated: Duration) -> Result<Run, String> {
    let reached = reached::take();
    if reached.count(State::Divergence) > 0 {
        return Err("a member has found that its leader differs".to_owned());
    }
    let end = context.take_end().ok_or("the scheduler ended early")?;
    let history = context.recorder().history();
    invariants::check_all(&history, &end).map_err(|violation| violation.to_string())?;
    let ownership = context.model().close()?;
    Ok(Run {
        ownership,
        answers: context.answers().iter().sum(),
        history,
        simulated,
        reached,
    })
}

struct Simulation {
    tick: Duration,
    sim: turmoil::Sim<'static>,
    context: Context,
    software: Software,
    servers: Vec<ServerSlot>,
}

/// The machine of a server, and the process that may run on it.
struct ServerSlot {
    host: Rc<RefCell<Option<SimulatedHost>>>,
    connections: Connections,
    process: Option<Process>,
    vanished: bool,
}

impl Simulation {
    fn new(seed: u64, spec: &RunSpec, context: &Context) -> Self {
        clocks::correct_all();
        let mut sim = turmoil::Builder::new()
            .rng_seed(seed)
            .tick_duration(spec.tick)
            .simulation_duration(Duration::from_mins(10))
            .min_message_latency(Duration::ZERO)
            .max_message_latency(Duration::from_millis(spec.latency))
            .tcp_capacity(4_096)
            .enable_random_order()
            .build();
        let ids = context.servers().ids();
        let slots = ids.clone().map(|id| ServerSlot::new(&mut sim, context, id));
        let servers = slots.collect();
        let mut simulation = Self {
            tick: spec.tick,
            sim,
            context: context.clone(),
            software: spec.software.clone(),
            servers,
        };
        for server in ids {
            simulation.start(server);
        }
        simulation
    }

    fn add_clients(&mut self, spec: &RunSpec, rng: &mut Rng) {
        for number in 0..spec.plan.clients {
            let client = clients::run(
                self.context.clone(),
                number,
                spec.workload.clone(),
                rng.fork(),
            );
            self.sim.client(client_host(number), client);
        }
    }

    fn add_owners(&mut self, spec: &RunSpec, rng: &mut Rng) {
        let owners = &spec.plan.owners;
        for number in 0..owners.count {
            let context = self.context.clone();
            let owners = owners.clone();
            let rng = RefCell::new(rng.fork());
            self.sim.host(owner_host(number), move || {
                let rng = rng.borrow_mut().fork();
                owners::run(context.clone(), number, owners.clone(), rng)
            });
        }
    }

    /// Runs until all clients have ended, and returns the simulated time.
    fn finish(mut self) -> Result<Duration, String> {
        while !self.sim.step().map_err(|error| error.to_string())? {
            self.run_processes()?;
            for action in self.context.take_actions() {
                self.carry_out(action);
            }
        }
        Ok(self.sim.elapsed())
    }

    fn run_processes(&mut self) -> Result<(), String> {
        for server in self.context.servers().ids() {
            let slot = &mut self.servers[server.index()];
            let Some(process) = &mut slot.process else {
                continue;
            };
            clocks::enter(server, self.sim.elapsed());
            process.pass(self.tick);
            let Some(end) = process.end() else { continue };
            match end {
                Err(error) if self.context.is_fragile(server) && is_disk_error(&error) => {
                    self.context.log(format_args!("{server} ends: {error}"));
                }
                end => end.map_err(|error| format!("server {server} failed: {error}"))?,
            }
            slot.end_process();
            self.context.set_running(server, false);
        }
        Ok(())
    }

    fn carry_out(&mut self, action: HostAction) {
        match action {
            HostAction::Kill(server) => self.kill(server),
            HostAction::Vanish(server) => self.vanish(server),
            HostAction::Start(server) => self.start(server),
            HostAction::Terminate(server) => self.with_process(server, Process::terminate),
            HostAction::Stop(server) => self.with_process(server, Process::stop),
            HostAction::Wake(server) => self.with_process(server, Process::wake),
            HostAction::ResetPeer(server) => self.servers[server.index()].connections.reset_peer(),
            HostAction::ResetClients(server) => {
                self.servers[server.index()].connections.reset_clients();
            }
            HostAction::Crash(owner) => self.sim.crash(owner_host(owner)),
            HostAction::Revive(owner) => {
                if !self.sim.is_host_running(owner_host(owner)) {
                    self.sim.bounce(owner_host(owner));
                }
            }
            HostAction::Latency(one, other, most) => {
                let least = self.context.faults().round_trip(one, other) / 2;
                self.sim.set_link_latency(one, other, least);
                self.sim
                    .set_link_max_message_latency(one, other, least + most);
            }
        }
    }

    fn with_process(&mut self, server: ServerId, act: impl FnOnce(&mut Process)) {
        if let Some(process) = &mut self.servers[server.index()].process {
            clocks::enter(server, self.sim.elapsed());
            act(process);
        }
    }

    fn kill(&mut self, server: ServerId) {
        self.servers[server.index()].end_process();
        self.context.set_running(server, false);
    }

    fn vanish(&mut self, server: ServerId) {
        self.servers[server.index()].vanished = true;
        self.context.faults().set_vanished(server, true);
        for other in self.others(server) {
            self.sim.partition(host(server), other.as_str());
        }
        self.kill(server);
        self.sim.crash(host(server));
    }

    fn start(&mut self, server: ServerId) {
        self.kill(server);
        if std::mem::take(&mut self.servers[server.index()].vanished) {
            self.context.faults().set_vanished(server, false);
            for other in self.others(server) {
                if !self.context.faults().is_silent(&other, host(server)) {
                    self.sim.repair(host(server), other.as_str());
                }
            }
            self.sim.bounce(host(server));
        }
        let network = self.servers[server.index()].network();
        let context = &self.context;
        let process = Process::start(|stop| (self.software)(context, network, server, stop));
        self.servers[server.index()].process = Some(process);
        self.context.set_running(server, true);
    }

    /// Returns every host except that of `server`.
    fn others(&self, server: ServerId) -> Vec<String> {
        let clients = self.context.client_hosts();
        let servers = self.context.servers().ids().filter(|id| *id != server);
        let servers = servers.map(|id| host(id).to_owned());
        let scheduler = "scheduler".to_owned();
        clients.chain([scheduler]).chain(servers).collect()
    }
}

impl ServerSlot {
    fn new(sim: &mut turmoil::Sim<'static>, context: &Context, server: ServerId) -> Self {
        let machine = Rc::<RefCell<Option<SimulatedHost>>>::default();
        let connections = Connections::default();
        let booted = machine.clone();
        let faults = context.faults();
        let resettable = connections.clone();
        sim.host(host(server), move || {
            let (machine, running) =
                SimulatedHost::boot(server, faults.clone(), resettable.clone());
            booted.replace(Some(machine));
            running
        });
        Self {
            host: machine,
            connections,
            process: None,
            vanished: false,
        }
    }

    fn end_process(&mut self) {
        self.connections.process_ends();
        self.process = None;
    }

    fn network(&self) -> Arc<dyn Network> {
        let machine = self.host.borrow();
        Arc::new(machine.clone().expect("it has booted"))
    }
}

/// Whether a server has ended by one of the errors that a simulated disk returns.
fn is_disk_error(error: &str) -> bool {
    error.contains(": simulated") || error.contains("free some space")
}

thread_local! {
    static PANICS: Cell<u64> = const { Cell::new(0) };
}

/// Counts panics, as a panic in a spawned task would otherwise go unnoticed.
fn count_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            PANICS.set(PANICS.get() + 1);
            before(info);
        }));
    });
}
