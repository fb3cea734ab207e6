//! Lets the members of a cluster fail: one at a time, several, or all.
//!
//! A disk keeps what was synced, except that of a member that is replaced. Members are replaced one
//! after the other, so a majority always has what was acknowledged. Nothing else is promised to the
//! faults: they overlap, and often leave no majority for a while.

mod commands;
mod installations;
mod resizing;
mod snapshots;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use lockservice::internals::administration::{self, Client, Refused};
use lockservice::internals::engine::durability::{Ledger, Stored};
use lockservice::internals::engine::simulated::{Fault, Names, SimulatedDisk};
use lockservice::internals::rpc::without_deadline;
use lockservice::internals::server::MemberOptions;
use lockservice::transport::{Addr, Servers};
use lockservice::types::{LockName, MemberId, ServerId};
use lockservice::{Clerk, Server};
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, timeout};

pub(crate) use self::installations::Step;
use super::context::{Context, HostAction, TIMEOUT, pass};
use super::fault_scheduler::mend;
use super::liveness::{self, Conditions};
use super::network::host;
use super::reached::{self, State};
use super::rng::Rng;
use super::run::Software;

/// How long a member may take to answer an administrator.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a client may be without an answer when the leader hangs or is cut off.
const LONGEST_GAP: Duration = Duration::from_millis(1_500);

/// How long to try for each step of an aimed fault. Other faults may keep it from happening.
const STEP_TIMEOUT: Duration = Duration::from_secs(15);

/// How many names of 1 KiB are added to the log at a time.
const NAMES_IN_ROUND: usize = 4;

/// The members of a cluster, and their disks.
pub(crate) struct Members {
    slots: RefCell<Vec<Slot>>,
    events: &'static [Event],
    conditions: Conditions,
    /// The faults under way.
    faults: RefCell<Vec<JoinHandle<turmoil::Result>>>,
    /// One member at a time is replaced, and none while the cluster changes its size.
    replacing: Semaphore,
    /// What each member must start with.
    ledger: Ledger,
    /// The step of an installation at which the last crash was aimed.
    crashed_after: Cell<Option<Step>>,
    rng: RefCell<Rng>,
}

#[derive(Clone)]
struct Slot {
    id: MemberId,
    disk: SimulatedDisk,
}

/// What can happen to a member.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Event {
    Killed,
    LosesPower,
    AskedToStop,
    Paused,
    /// An operation on its disk fails.
    DiskFails,
    DiskFull,
    DiskSlow,
    /// It is cut off from some others.
    CutOff,
    /// It is to lead.
    Promoted,
    /// Its disk is lost.
    Replaced,
    /// All members lose power.
    AllLosePower,
    /// The leader loses power with entries that only others have on disk, and is back at once.
    LeaderForgets,
    /// The leader hangs, and the others must answer soon.
    LeaderHangs,
    /// The leader is cut off from the others, which must answer soon.
    LeaderCutOff,
    /// The leader appends entries that reach nobody, and returns after its successor's election.
    LeaderKeepsTail,
    /// It needs a snapshot, and a fault hits that.
    SnapshotInterrupted,
    /// It needs a snapshot, and crashes between two durable steps of the installation.
    InstallationCrashes,
    /// The same for a leader whose log conflicts with that snapshot.
    InstallationCrashesOverTail,
    /// The cluster shrinks to between one and three members, and grows again.
    Resized,
    /// Two administrators transfer the leadership or remove members at once.
    TwoCommands,
}

/// What happens to members, by how often.
pub(crate) const EVENTS: &[Event] = &[
    Event::Killed,
    Event::Killed,
    Event::LosesPower,
    Event::LosesPower,
    Event::AskedToStop,
    Event::Paused,
    Event::Paused,
    Event::DiskFails,
    Event::DiskFull,
    Event::DiskSlow,
    Event::CutOff,
    Event::CutOff,
    Event::Promoted,
    Event::Replaced,
    Event::AllLosePower,
    Event::LeaderForgets,
    Event::LeaderKeepsTail,
    Event::SnapshotInterrupted,
    Event::SnapshotInterrupted,
    Event::SnapshotInterrupted,
    Event::InstallationCrashes,
    Event::InstallationCrashesOverTail,
    Event::InstallationCrashesOverTail,
    Event::Resized,
    Event::Resized,
    Event::TwoCommands,
    Event::TwoCommands,
];

impl Members {
    pub(crate) fn new(
        count: usize,
        events: &'static [Event],
        conditions: Conditions,
        mut rng: Rng,
    ) -> Rc<Self> {
        let slots = (0..count)
            .map(|_| Slot::new(conditions, &mut rng))
            .collect();
        Rc::new(Self {
            slots: RefCell::new(slots),
            events,
            conditions,
            faults: RefCell::default(),
            replacing: Semaphore::new(1),
            ledger: Ledger::default(),
            crashed_after: Cell::new(None),
            rng: RefCell::new(rng),
        })
    }

    pub(crate) fn count(&self) -> usize {
        self.slots.borrow().len()
    }

    pub(crate) const fn conditions(&self) -> Conditions {
        self.conditions
    }

    /// The software of the members.
    pub(crate) fn software(self: &Rc<Self>) -> Software {
        let members = self.clone();
        Rc::new(move |context, network, me, stop| {
            let listen = context.servers().address(me).clone();
            let mut options = MemberOptions::new("unused".into(), listen);
            options.network = network;
            options.wall_clock = super::clocks::CLOCK;
            if let Some(timeout) = members.conditions.election_timeout {
                options.timing.election_timeout = timeout;
            }
            options.trust.access = Some(super::access());
            let disk = members.disk(me);
            members.check_start(context, &disk);
            let ledger = members.ledger.clone();
            let gateways = context.gateways();
            let replicas = (!members.events.is_empty()).then(|| context.replicas());
            async move {
                let bound = Server::bind_simulated(options, &disk).await;
                let server = bound.map_err(|error| error.to_string())?;
                gateways.publish(me, &server);
                tokio::spawn(server.observer().record_promises(ledger));
                if let Some(replicas) = replicas {
                    tokio::spawn(replicas.watch(me, server.observer()));
                }
                let stop = stop.map(|_| ());
                server.run(stop).await.map_err(|error| error.to_string())
            }
            .boxed()
        })
    }

    /// Checks that a member starts with its last vote, and with each committed entry that it has
    /// acknowledged.
    fn check_start(&self, context: &Context, disk: &SimulatedDisk) {
        let checked = Stored::read(disk).and_then(|stored| {
            if stored.has_stale_membership() {
                reached::note(State::StaleMembershipInSnapshot);
            }
            self.ledger.check(&stored)
        });
        match checked {
            Ok(true) => reached::note(State::CheckedStart),
            Ok(false) => {}
            Err(violation) => context.report_violation(violation),
        }
    }

    pub(crate) fn disk(&self, server: ServerId) -> SimulatedDisk {
        self.slots.borrow()[server.index()].disk.clone()
    }

    fn id(&self, server: ServerId) -> MemberId {
        self.slots.borrow()[server.index()].id
    }

    /// Gives a member that does not run a copy of `backup` as its disk.
    pub(crate) fn restore(&self, server: ServerId, backup: &SimulatedDisk) {
        self.slots.borrow_mut()[server.index()].disk = backup.copy();
        self.ledger.clear();
    }

    /// Begins the cluster.
    pub(crate) async fn form(&self, context: &Context) -> turmoil::Result {
        self.conditions.place(context, &mut self.rng.borrow_mut());
        if self.conditions.grows_from_one && self.conditions.allows_one_voter() {
            return self.grow_from_one(context).await;
        }
        initialize(context, context.servers().addresses()).await
    }

    /// Gives a machine that does not run an empty disk. Returns the id of the old one.
    fn wipe(&self, server: ServerId) -> MemberId {
        let new = Slot::new(self.conditions, &mut self.rng.borrow_mut());
        std::mem::replace(&mut self.slots.borrow_mut()[server.index()], new).id
    }

    /// The names of a member's snapshots, which sort by their positions.
    fn snapshot_files(&self, server: ServerId) -> BTreeSet<String> {
        let names = self.disk(server).names().into_iter();
        names.filter(|it| it.starts_with("snapshot")).collect()
    }

    /// Makes calls until each of `servers` has begun or finished another snapshot.
    async fn fill_logs(&self, clerk: &Clerk, servers: &[ServerId]) {
        let name = "x".repeat(LockName::MAX_BYTES);
        let before = servers.iter().map(|id| (*id, self.snapshot_files(*id)));
        let before: Vec<_> = before.collect();
        let is_waiting = |(id, files): &(_, _)| self.snapshot_files(*id) == *files;
        while before.iter().any(is_waiting) {
            join_all([(); NAMES_IN_ROUND].map(|()| clerk.unlock(&name))).await;
            pass(Duration::from_millis(50)).await;
        }
    }

    /// Keeps a member from dialing until the faults end, if the conditions say so.
    pub(crate) fn raise_firewall(&self, context: &Context, rng: &mut Rng) {
        if self.conditions.has_one_way_member {
            let server = context.any_server(rng);
            context.log(format_args!("{server} cannot dial from now on"));
            context.faults().lose_dials_of(Some(host(server)));
            context.act(HostAction::ResetPeer(server));
        }
    }

    /// Checks that the cluster serves in spite of that member, and lets it dial again.
    pub(crate) async fn drop_firewall(&self, context: &Context) -> turmoil::Result {
        if self.conditions.has_one_way_member {
            liveness::serves(context).await?;
            context.faults().lose_dials_of(None);
        }
        Ok(())
    }

    /// Begins a fault, and waits for its end or not.
    pub(crate) async fn fail(self: &Rc<Self>, context: &Context, rng: &mut Rng) -> turmoil::Result {
        let event = match rng.pick(self.events) {
            // If the leader's disk is lost, only the member that cannot dial may have the log.
            Event::Replaced | Event::Resized if self.conditions.has_one_way_member => {
                Event::TwoCommands
            }
            event => event,
        };
        // A restart by another fault would hide that the commands have stopped the cluster.
        let is_alone = matches!(event, Event::TwoCommands);
        if is_alone {
            self.repair(context).await?;
        }
        let server = context.any_server(rng);
        context.log(format_args!("{server}: {event:?}"));
        let episode = Episode {
            members: self.clone(),
            context: context.clone(),
            server,
            rng: rng.fork(),
        };
        self.faults
            .borrow_mut()
            .push(spawn_local(episode.play(event)));
        if rng.one_in(3) || is_alone || self.conditions.repairs_each_fault {
            self.repair(context).await?;
        }
        Ok(())
    }

    /// Waits until all faults are over.
    pub(crate) async fn end_faults(&self) -> turmoil::Result {
        for fault in self.faults.take() {
            fault.await??;
        }
        Ok(())
    }

    /// Waits until all faults are over and the members are whole again.
    async fn repair(&self, context: &Context) -> turmoil::Result {
        self.end_faults().await?;
        context.wait_whole().await?;
        context.log(format_args!("all members are there"));
        let servers = context.servers().ids();
        servers.for_each(|server| context.set_fragile(server, false));
        Ok(())
    }
}

impl Slot {
    fn new(conditions: Conditions, rng: &mut Rng) -> Self {
        let id = u32::try_from(rng.within(1..1 << 32)).expect("it has 32 bits");
        let disk = SimulatedDisk::new(u64::from(id) << 32).with_log_bytes(conditions.log_bytes);
        disk.delay(rng.millis(0..8));
        disk.set_sync_time(conditions.sync);
        let id = MemberId(id);
        Self { id, disk }
    }
}

/// A fault of one member, from its begin to its repair.
struct Episode {
    members: Rc<Members>,
    context: Context,
    server: ServerId,
    rng: Rng,
}

impl Episode {
    async fn play(mut self, event: Event) -> turmoil::Result {
        let server = self.server;
        let disk = self.members.disk(self.server);
        match event {
            Event::Killed => {
                self.context.act(HostAction::Kill(server));
                self.start_later().await;
            }
            Event::LosesPower => {
                self.lose_power(server).await;
                self.start_later().await;
            }
            Event::AskedToStop => {
                self.context.act(HostAction::Terminate(server));
                // The wait has a timeout, because another fault may have restarted or paused the
                // server.
                let ended = self
                    .context
                    .wait("its end", || !self.context.is_running(server));
                let _ = timeout(Duration::from_secs(5), ended).await;
                self.start_later().await;
            }
            Event::Paused => {
                self.context.act(HostAction::Stop(server));
                pass(self.rng.millis(1..4_000)).await;
                self.context.act(HostAction::Wake(server));
            }
            Event::DiskFails => self.break_disk(Fault::Fails).await,
            Event::DiskFull => self.break_disk(Fault::Full).await,
            Event::DiskSlow => {
                disk.delay(self.rng.millis(50..8_000));
                pass(self.rng.millis(500..8_000)).await;
                disk.delay(self.rng.millis(0..8));
            }
            Event::CutOff => self.cut_off().await,
            Event::Promoted => self.promote(server).await,
            Event::Replaced => self.replace().await?,
            Event::LeaderForgets => self.forget().await,
            Event::LeaderHangs => {
                let hang = |leader| self.context.act(HostAction::Stop(leader));
                let wake = |leader| self.context.act(HostAction::Wake(leader));
                self.miss_the_leader(hang, wake).await?;
            }
            Event::LeaderCutOff => {
                // Sometimes the client still reaches the isolated leader.
                let client = (!self.rng.one_in(3)).then_some("scheduler");
                let cut = |leader| self.isolate(leader, client);
                let join = |leader| self.rejoin(leader, client);
                self.miss_the_leader(cut, join).await?;
            }
            Event::LeaderKeepsTail => self.keep_tail().await,
            Event::SnapshotInterrupted => self.interrupt_snapshot().await?,
            Event::InstallationCrashes => self.crash_installation().await,
            Event::InstallationCrashesOverTail => self.crash_installation_over_tail().await,
            Event::Resized => self.resize().await?,
            Event::TwoCommands => self.command_twice().await?,
            Event::AllLosePower => {
                let all = self.context.servers().ids();
                for server in all.clone() {
                    self.lose_power(server).await;
                }
                for server in all {
                    pass(self.rng.millis(0..300)).await;
                    self.context.act(HostAction::Start(server));
                }
            }
        }
        Ok(())
    }

    async fn promote(&self, server: ServerId) {
        let id = self.members.id(server);
        let transfer = async |client: Client| match client.transfer(without_deadline(), id).await {
            Ok(Err(Refused::Failed(_) | Refused::Unreachable { .. })) => Ok(Ok(())),
            transferred => transferred,
        };
        // The transfer may fail, because another member may be about to lead.
        let _ = timeout(ANSWER_TIMEOUT, ask_leader(&self.context, transfer)).await;
    }

    /// Cuts the leader off from the other members, but not from its clients.
    async fn keep_tail(&mut self) {
        let Some(leader) = liveness::leader(&self.context).await else {
            return;
        };
        self.isolate(leader, None);
        pass(self.rng.millis(1_500..3_000)).await;
        self.rejoin(leader, None);
    }

    async fn start_later(&mut self) {
        pass(self.rng.millis(0..2_000)).await;
        self.context.act(HostAction::Start(self.server));
    }

    /// Cuts the power of a machine, which loses some of the writes that were not synced.
    async fn lose_power(&mut self, server: ServerId) {
        loop {
            self.context.act(HostAction::Vanish(server));
            pass(Duration::from_millis(5)).await;
            // Another fault may have restarted the server.
            if !self.context.is_running(server) {
                break;
            }
        }
        let disk = self.members.disk(server);
        let kept = disk.unsynced().into_iter().filter(|_| self.rng.one_in(2));
        let kept: Vec<_> = kept.collect();
        disk.lose_power(&kept, self.rng.pick(&Names::ALL));
    }

    /// The leader loses entries that others have acknowledged, and is back before they miss it.
    async fn forget(&mut self) {
        let Some(leader) = liveness::leader(&self.context).await else {
            return;
        };
        let disk = self.members.disk(leader);
        disk.delay(Duration::from_secs(4));
        pass(self.rng.millis(10..200)).await;
        self.lose_power(leader).await;
        disk.delay(self.rng.millis(0..8));
        self.context.act(HostAction::Start(leader));
    }

    /// The leader fails, and later recovers. A client that asked it first must be answered by the
    /// others.
    async fn miss_the_leader(
        &self,
        fail: impl FnOnce(ServerId),
        recover: impl FnOnce(ServerId),
    ) -> turmoil::Result {
        let members = self.members.clone();
        let _turn = members.replacing.acquire().await?;
        self.context.wait_whole().await?;
        let leader = liveness::leader(&self.context)
            .await
            .ok_or("nobody leads")?;
        let servers = self.context.servers();
        let mut leader_first = servers.addresses().to_vec();
        leader_first.rotate_left(leader.index());
        let leader_first = Servers::of(leader_first)?;
        let clerk = Clerk::builder(leader_first).network(self.context.network("scheduler"));
        let clerk = clerk.connect().await?;
        clerk.lock("missed").await?;
        fail(leader);
        let failed = Instant::now();
        clerk.unlock("missed").await?;
        let gap = failed.elapsed();
        recover(leader);
        clerk.close().await;
        if gap > LONGEST_GAP {
            return Err(format!("a client was without an answer for {gap:?}").into());
        }
        Ok(())
    }

    /// Cuts a member off from all others, and from a client.
    fn isolate(&self, member: ServerId, client: Option<&str>) {
        self.context
            .log(format_args!("{member} is cut off, also from {client:?}"));
        let others = self.context.servers().ids().filter(|id| *id != member);
        for other in others {
            self.context.faults().cut(host(member), other);
            self.context.faults().cut(host(other), member);
            turmoil::partition(host(member), host(other));
        }
        if let Some(client) = client {
            self.context.faults().cut(client, member);
            turmoil::partition(client, host(member));
        }
    }

    /// Undoes [`Self::isolate`]. What was lost is not sent again here, so connections are reset.
    fn rejoin(&self, member: ServerId, client: Option<&str>) {
        let others = self.context.servers().ids().filter(|id| *id != member);
        for other in others {
            mend(&self.context, host(member), other);
            mend(&self.context, host(other), member);
            self.context.act(HostAction::ResetPeer(other));
        }
        self.context.act(HostAction::ResetPeer(member));
        if let Some(client) = client {
            mend(&self.context, client, member);
            self.context.act(HostAction::ResetClients(member));
        }
    }

    /// The disk fails at one of its next operations. The member ends then, also by a loss of power.
    async fn break_disk(&mut self, fault: Fault) {
        let disk = self.members.disk(self.server);
        self.context.set_fragile(self.server, true);
        let next = usize::try_from(self.rng.within(1..40)).expect("a few");
        disk.fail_at(disk.operations() + next, fault);
        pass(self.rng.millis(100..3_000)).await;
        if self.rng.one_in(2) {
            self.lose_power(self.server).await;
        }
        disk.repair();
        self.context.act(HostAction::Start(self.server));
    }

    /// Cuts the member off from some others, in both directions or in one.
    async fn cut_off(&mut self) {
        let me = self.server;
        let here = host(self.server);
        let others = self.context.servers().ids().filter(|id| *id != me);
        let others: Vec<_> = others.filter(|_| !self.rng.one_in(3)).collect();
        let way = self.rng.within(0..4);
        let log = |what| self.context.log(format_args!("{me} {what} {others:?}"));
        log("is cut off from");
        for other in &others {
            let there = host(*other);
            match way {
                0 => turmoil::hold(here, there),
                1 => turmoil::partition_oneway(here, there),
                2 => turmoil::partition_oneway(there, here),
                _ => turmoil::partition(here, there),
            }
            if way > 0 {
                self.context.faults().cut(here, *other);
                self.context.faults().cut(there, me);
            }
        }
        pass(self.rng.millis(10..4_000)).await;
        for &other in &others {
            if way == 0 {
                turmoil::release(here, host(other));
                continue;
            }
            mend(&self.context, here, other);
            mend(&self.context, host(other), me);
            // Turmoil does not retransmit, so a connection that has lost a message must be reset.
            self.context.act(HostAction::ResetPeer(other));
        }
        self.context.act(HostAction::ResetPeer(me));
        log("reaches again");
    }

    /// The member loses its disk. It is removed, and its machine gets a new disk and is added.
    async fn replace(&mut self) -> turmoil::Result {
        let members = self.members.clone();
        let _turn = members.replacing.acquire().await?;
        let server = self.server;
        self.lose_power(server).await;
        remove(&self.context, members.wipe(server)).await?;
        self.context.log(format_args!("{server} is removed"));
        self.start_later().await;
        add(&self.context, server).await?;
        reached::note(State::ChangedMembers);
        Ok(())
    }
}

/// Begins a cluster of these servers.
async fn initialize(context: &Context, founders: &[Addr]) -> turmoil::Result {
    let network = context.network("scheduler");
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match administration::form(&network, founders).await {
            Ok(_) => return Ok(()),
            Err(error) if Instant::now() > deadline => return Err(error.into()),
            Err(_) => pass(Duration::from_millis(20)).await,
        }
    }
}

async fn remove(context: &Context, member: MemberId) -> turmoil::Result {
    let remove = async |client: Client| match client.remove(without_deadline(), member).await {
        Ok(Err(Refused::Unknown(_))) => Ok(Ok(())),
        removed => removed,
    };
    ask_leader(context, remove).await
}

async fn add(context: &Context, server: ServerId) -> turmoil::Result {
    let address = context.servers().address(server).clone();
    let add = async |client: Client| client.add(without_deadline(), address.clone()).await;
    ask_leader(context, add).await?;
    context.log(format_args!("{server} is added"));
    Ok(())
}

/// Asks members until the one that leads has done something.
async fn ask_leader<T, E>(
    context: &Context,
    ask: impl AsyncFn(Client) -> Result<Result<T, Refused>, E>,
) -> turmoil::Result<T> {
    let network = context.network("scheduler");
    // A fault at a snapshot may keep a majority away for most of a minute.
    let deadline = Instant::now() + 2 * TIMEOUT;
    let mut told = BTreeMap::new();
    while Instant::now() < deadline {
        for address in context.servers().addresses() {
            let asked = async {
                let client = administration::connect(&network, address).await.ok()?;
                ask(client).await.ok()
            };
            match timeout(ANSWER_TIMEOUT, asked).await {
                Ok(Some(Ok(done))) => return Ok(done),
                Ok(Some(Err(refused))) => _ = told.insert(address.to_string(), refused),
                _ => {}
            }
        }
        pass(Duration::from_millis(100)).await;
    }
    let reports = context.reports().await;
    Err(format!("the members were not changed: {told:?}; {reports:?}").into())
}
