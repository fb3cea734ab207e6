//! The state that all hosts of a run share, and the actions that the loop around turmoil carries
//! out.

use std::cell::{Cell, RefCell};
use std::fmt::Write as _;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use lockservice::clerk::{Clerk, ClerkBuilder, RoleName, ServerReport, is_whole, status};
use lockservice::internals::config::CALL_TIMEOUT;
use lockservice::testkit::Recorder;
use lockservice::testkit::invariants::FinalState;
use lockservice::transport::{Network, Servers};
use lockservice::types::ServerId;
use tokio::time::{Instant, sleep_until, timeout};

use super::expiry::Expiry;
use super::fault_scheduler::ServerFaults;
use super::http::Gateways;
use super::lock_model::LockModel;
use super::network::{ClientNetwork, Faults, HOSTS, client_host, owner_host};
use super::replicas::Replicas;
use super::rng::Rng;
use super::run::RunSpec;

/// The longest wait in simulated time before a run counts as hung.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(1);

/// Waits in simulated time, which costs no real time.
pub(crate) async fn pass(time: Duration) {
    sleep_until(Instant::now() + time).await;
}

/// An action on a host, carried out between two steps of the simulation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HostAction {
    /// Kills the process. Its machine runs on.
    Kill(ServerId),
    /// Asks the process to end.
    Terminate(ServerId),
    /// The machine vanishes, and answers nothing.
    Vanish(ServerId),
    /// Starts the process, and the machine if it has vanished.
    Start(ServerId),
    Stop(ServerId),
    Wake(ServerId),
    /// Breaks every connection between the servers, as this server sees it.
    ResetPeer(ServerId),
    /// Breaks every connection between clients and this server.
    ResetClients(ServerId),
    /// Crashes the host of an owner.
    Crash(usize),
    /// Starts the host of an owner, if it has crashed.
    Revive(usize),
    /// Sets the longest latency between two hosts, on top of their distance.
    Latency(&'static str, &'static str, Duration),
}

/// Shared by the hosts of a run and the loop around them.
#[derive(Clone)]
pub(crate) struct Context(Rc<Inner>);

struct Inner {
    servers: Servers,
    peer_timeout: Duration,
    faults: Faults,
    recorder: Recorder,
    actions: RefCell<Vec<HostAction>>,
    running: Vec<Cell<bool>>,
    /// Which servers may end with an error of their disks.
    fragile: Vec<Cell<bool>>,
    /// How long a clerk may try.
    timeout: Duration,
    over: Cell<bool>,
    /// The number of answers of each client, followed by those of the owners.
    answers: RefCell<Vec<u64>>,
    gone: RefCell<Vec<bool>>,
    clients: usize,
    model: LockModel,
    expiry: Expiry,
    gateways: Gateways,
    replicas: Replicas,
    violations: RefCell<Vec<String>>,
    event_log: RefCell<String>,
    end: RefCell<Option<FinalState>>,
}

impl Context {
    pub(crate) fn new(spec: &RunSpec) -> Self {
        let (servers, timeout) = match &spec.plan.servers {
            ServerFaults::Members(members) => (members.count(), Duration::from_mins(2)),
            ServerFaults::Repaired | ServerFaults::Unplugged | ServerFaults::Stalled => {
                (2, CALL_TIMEOUT)
            }
        };
        let clients = spec.plan.clients;
        let owners = spec.plan.owners.count;
        let addresses = HOSTS[..servers].iter().map(|host| format!("{host}:5100"));
        Self(Rc::new(Inner {
            servers: Servers::of(addresses).expect("each has an address of its own"),
            peer_timeout: spec.peer_timeout,
            timeout,
            faults: Faults::default(),
            recorder: Recorder::new(),
            actions: RefCell::default(),
            running: vec![Cell::new(false); servers],
            fragile: vec![Cell::new(false); servers],
            over: Cell::new(false),
            answers: RefCell::new(vec![0; clients + owners]),
            gone: RefCell::new(vec![false; clients + owners]),
            clients,
            model: LockModel::default(),
            expiry: Expiry::default(),
            gateways: Gateways::default(),
            replicas: Replicas::default(),
            violations: RefCell::default(),
            event_log: RefCell::default(),
            end: RefCell::default(),
        }))
    }

    pub(crate) fn servers(&self) -> Servers {
        self.0.servers.clone()
    }

    pub(crate) fn peer_timeout(&self) -> Duration {
        self.0.peer_timeout
    }

    pub(crate) fn peer_timeout_millis(&self) -> u64 {
        u64::try_from(self.0.peer_timeout.as_millis()).expect("it is short")
    }

    pub(crate) fn faults(&self) -> Faults {
        self.0.faults.clone()
    }

    pub(crate) fn recorder(&self) -> &Recorder {
        &self.0.recorder
    }

    pub(crate) fn gateways(&self) -> Gateways {
        self.0.gateways.clone()
    }

    pub(crate) fn replicas(&self) -> Replicas {
        self.0.replicas.clone()
    }

    pub(crate) fn model(&self) -> &LockModel {
        &self.0.model
    }

    pub(crate) fn expiry(&self) -> &Expiry {
        &self.0.expiry
    }

    /// Returns the names of the hosts of all clients and owners.
    pub(crate) fn client_hosts(&self) -> impl Iterator<Item = String> {
        let clients = (0..self.0.clients).map(client_host);
        clients.chain((0..self.owners()).map(owner_host))
    }

    pub(crate) fn clients(&self) -> usize {
        self.0.clients
    }

    pub(crate) fn owners(&self) -> usize {
        self.0.gone.borrow().len() - self.0.clients
    }

    pub(crate) fn network(&self, me: &str) -> Arc<dyn Network> {
        Arc::new(ClientNetwork {
            me: me.to_owned(),
            faults: self.faults(),
        })
    }

    pub(crate) fn act(&self, action: HostAction) {
        self.log(format_args!("{action:?}"));
        if let HostAction::Crash(owner) = action {
            self.0.expiry.crashed(owner);
        }
        self.0.actions.borrow_mut().push(action);
    }

    pub(crate) fn take_actions(&self) -> Vec<HostAction> {
        self.0.actions.take()
    }

    /// Logs an event, for the report of a failure.
    pub(crate) fn log(&self, what: std::fmt::Arguments<'_>) {
        let at = turmoil::sim_elapsed().unwrap_or_default().as_millis();
        let mut event_log = self.0.event_log.borrow_mut();
        writeln!(event_log, "    {at:>6} ms  {what}").expect("a string takes it");
    }

    pub(crate) fn event_log(&self) -> String {
        self.0.event_log.borrow().clone()
    }

    pub(crate) fn set_running(&self, server: ServerId, running: bool) {
        self.0.running[server.index()].set(running);
    }

    pub(crate) fn is_running(&self, server: ServerId) -> bool {
        self.0.running[server.index()].get()
    }

    /// Says whether a server may end by itself from now on.
    pub(crate) fn set_fragile(&self, server: ServerId, fragile: bool) {
        self.0.fragile[server.index()].set(fragile);
    }

    pub(crate) fn is_fragile(&self, server: ServerId) -> bool {
        self.0.fragile[server.index()].get()
    }

    /// Returns the builder of a clerk on the host `me`.
    pub(crate) fn clerk(&self, me: &str) -> ClerkBuilder {
        let builder = Clerk::builder(self.servers());
        builder.network(self.network(me)).timeout(self.0.timeout)
    }

    /// Picks a server.
    pub(crate) fn any_server(&self, rng: &mut Rng) -> ServerId {
        rng.pick(&self.0.servers.ids().collect::<Vec<_>>())
    }

    /// Lets the clients finish their calls.
    pub(crate) fn close(&self) {
        self.0.over.set(true);
    }

    pub(crate) fn is_over(&self) -> bool {
        self.0.over.get()
    }

    pub(crate) fn note_answer(&self, client: usize) {
        self.0.answers.borrow_mut()[client] += 1;
    }

    pub(crate) fn answers(&self) -> Vec<u64> {
        self.0.answers.borrow().clone()
    }

    pub(crate) fn note_owner_answer(&self, owner: usize) {
        self.note_answer(self.0.clients + owner);
    }

    pub(crate) fn note_gone(&self, client: usize) {
        self.0.gone.borrow_mut()[client] = true;
    }

    pub(crate) fn note_owner_gone(&self, owner: usize) {
        self.note_gone(self.0.clients + owner);
    }

    /// Reports a violation that the history does not show.
    pub(crate) fn report_violation(&self, what: String) {
        self.log(format_args!("violation: {what}"));
        self.0.violations.borrow_mut().push(what);
    }

    pub(crate) fn violations(&self) -> Vec<String> {
        self.0.violations.borrow().clone()
    }

    /// Fails with the first violation.
    pub(crate) fn check_violations(&self) -> Result<(), String> {
        self.violations().into_iter().next().map_or(Ok(()), Err)
    }

    pub(crate) fn set_end(&self, end: FinalState) {
        self.0.end.replace(Some(end));
    }

    pub(crate) fn take_end(&self) -> Option<FinalState> {
        self.0.end.take()
    }

    /// Waits until `holds` returns true. Errors after a few [`TIMEOUT`]s: between distant members,
    /// one round through the queue of a lock can take half a minute.
    pub(crate) async fn wait(&self, what: &str, holds: impl Fn() -> bool) -> turmoil::Result {
        let deadline = Instant::now() + 4 * TIMEOUT;
        while !holds() {
            if Instant::now() > deadline {
                return Err(format!("waited in vain for {what}").into());
            }
            pass(Duration::from_millis(5)).await;
        }
        Ok(())
    }

    pub(crate) async fn wait_clients_gone(&self) -> turmoil::Result {
        let are_gone = || self.0.gone.borrow().iter().all(|gone| *gone);
        self.wait("the clients to finish", are_gone).await
    }

    pub(crate) async fn reports(&self) -> Vec<ServerReport> {
        let hedge_delay = Duration::from_millis(300);
        status(&self.network("scheduler"), &self.0.servers, hedge_delay).await
    }

    /// A member that cannot dial relays no calls, so then only the leader's view counts.
    fn are_in_sync(&self, reports: &[ServerReport]) -> bool {
        if !self.0.faults.has_one_way_server() {
            return is_whole(reports);
        }
        let mut statuses = reports.iter().filter_map(|it| it.status.as_ref().ok());
        statuses.any(|it| it.role == RoleName::Leader && it.in_sync)
    }

    /// Waits until all servers are there and in sync.
    pub(crate) async fn wait_whole(&self) -> turmoil::Result {
        let whole = async {
            while !self.are_in_sync(&self.reports().await) {
                pass(Duration::from_millis(25)).await;
            }
        };
        match timeout(TIMEOUT, whole).await {
            Ok(()) => Ok(()),
            Err(_) => Err(format!("the servers are not whole: {:?}", self.reports().await).into()),
        }
    }
}
