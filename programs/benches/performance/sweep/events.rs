//! Causes each event at servers that are near a default limit, beside a holder and a caller.
//!
//! The servers may be distant from each other, and their clients are always close to the leader.

use std::ffi::OsStr;
use std::process::Stdio;
use std::time::{Duration, Instant, UNIX_EPOCH};

use lockservice::GuardState;
use lockservice::clerk::ServerStatus;
use lockservice::inspect::LockMode::{Exclusive, Shared};
use lockservice::internals::config::Limits;
use serde_json::json;
use tokio::time::timeout;

use super::Run;
use super::crowd::Crowd;
use super::features::{DAY, LARGEST_SESSION, LOCK, names};
use super::stalls::{self, StallMeter};
use crate::calls::Bystander;
use crate::deployment::{Deployment, Engine, Fault};
use crate::{process, wait_for};

/// What the servers are full of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum FullState {
    /// Records of jobs
    Records,
    /// Locks of the largest sessions
    Locks,
    /// Sessions, which all wait for one shared lock
    Sessions,
    /// Waiters in the largest sessions
    Waiters,
    /// A few of the largest sessions, with the longest names
    LongNames,
}

/// How much of a limit a state uses, in percent. The rest is for the holder and the caller.
const FULL: usize = 98;

/// The same for sessions, whose addresses count against their limit too.
const FULL_OF_SESSIONS: usize = 92;

/// What a lock with its holder, and a record, count against the limit of locks.
const LOCK_WEIGHT: usize = 2;
const RECORD_WEIGHT: usize = 3;

const LONGEST_NAME: usize = 1_024;

/// How many locks of the caller, and of an import that was cut off, may end during the events.
const SLACK: u64 = 1_000;

/// For how long `lockc` imports or lists at distant servers. It could take hours there, with the
/// same steps throughout.
const DISTANT_BULK_TIME: Duration = Duration::from_secs(5);

pub(super) async fn sweep(run: &mut Run<'_>) {
    let selected = match &run.options.state[..] {
        [] => <FullState as clap::ValueEnum>::value_variants(),
        states => states,
    };
    let limits = Limits::default();
    let share = |limit, percent| usize::try_from(limit).expect("it fits") * percent / 100;
    let sizes = Sizes {
        locks: run.common.scale(share(limits.locks, FULL), 160),
        sessions: run
            .common
            .scale(share(limits.clients, FULL_OF_SESSIONS), 100),
        largest: run.common.scale(LARGEST_SESSION, 40),
        lease: Duration::from_secs(run.common.scale(12, 2)),
    };
    let options = run.options;
    let round_trips = options.round_trip.iter();
    let scenes = round_trips.flat_map(|time| selected.iter().map(move |state| (*time, *state)));
    for (round_trip, state) in scenes {
        let mut plan = run.plan();
        plan.has_proxies = !round_trip.is_zero();
        let deployment = plan.start().await;
        let mut scene = Scene {
            run,
            deployment,
            sizes,
            round_trip,
            subject: String::new(),
        };
        match state {
            FullState::Records => scene.records().await,
            FullState::Locks => scene.locks().await,
            FullState::Sessions => scene.sessions().await,
            FullState::Waiters => scene.waiters().await,
            FullState::LongNames => scene.long_names().await,
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Sizes {
    locks: usize,
    sessions: usize,
    /// The queue entries of the largest session.
    largest: usize,
    lease: Duration,
}

/// Servers with one state, at which events are measured.
struct Scene<'a, 'b> {
    run: &'a mut Run<'b>,
    deployment: Deployment,
    sizes: Sizes,
    round_trip: Duration,
    subject: String,
}

impl Scene<'_, '_> {
    async fn records(&mut self) {
        const SESSIONS: usize = 20;
        let total = self.sizes.locks / RECORD_WEIGHT;
        self.subject = format!("{total} records");
        let each = total / (SESSIONS + 1);
        let jobs = self.crowd(SESSIONS).await;
        let grow = async |it: &mut _| jobs.record(it, each).await;
        self.grow(grow).await;
        jobs.close(&self.deployment).await;
        // An import takes a session for each record, so it adds only the last of them.
        let count = total - SESSIONS * each;
        let now = UNIX_EPOCH.elapsed().expect("a clock").as_secs();
        let record = |job| {
            let record = format!("{job}/.once/key");
            json!({"record": record, "at": now, "retained_seconds": DAY.as_secs()}).to_string()
        };
        let records = names(count).map(record).collect::<Vec<_>>().join(",");
        let directory = process::directory();
        let file = directory.path().join("export.json");
        let export = format!(r#"{{"exported_at":{now},"records":[{records}]}}"#);
        std::fs::write(&file, export).expect("room for the export");
        let arguments = ["jobs".as_ref(), "import".as_ref(), file.as_os_str()];
        self.measure_bulk("import", arguments).await;
        self.list_and_change_leaders().await;
    }

    async fn locks(&mut self) {
        let Sizes { locks, largest, .. } = self.sizes;
        let count = locks / LOCK_WEIGHT / largest;
        self.subject = format!("{} locks", count * largest);
        let closing = self.crowd(count / 2).await;
        let dying = self.crowd(count - count / 2).await;
        let grow = async |it: &mut Deployment| {
            for (prefix, crowd) in [("closing", &closing), ("dying", &dying)] {
                let name = |session, call| format!("{prefix}/{session}/{call}");
                crowd.acquire(it, largest, Exclusive, name).await;
            }
        };
        self.grow(grow).await;
        self.list_and_change_leaders().await;
        let close = async |it: &mut _| closing.close(it).await;
        self.measure("close", 0, close).await;
        self.expire(dying).await;
    }

    async fn sessions(&mut self) {
        self.subject = format!("{} sessions", self.sizes.sessions);
        let writer = self.deployment.clerk().await;
        let guard = writer.acquire(LOCK).await.expect("a grant");
        let readers = self.crowd(self.sizes.sessions).await;
        let name = |_, _| LOCK.to_owned();
        let grow = async |it: &mut _| readers.acquire(it, 1, Shared, name).await;
        self.grow(grow).await;
        self.list_and_change_leaders().await;
        let grant_all = async |_: &mut _| {
            let broken = writer.break_lock(LOCK, guard.token(), "sweep").await;
            assert!(broken.is_ok(), "{broken:?}");
        };
        self.measure("break", 0, grant_all).await;
        self.expire(readers).await;
    }

    /// Each of the first session's locks has a queue with all other sessions.
    async fn waiters(&mut self) {
        let Sizes { locks, largest, .. } = self.sizes;
        let count = locks / largest - LOCK_WEIGHT;
        self.subject = format!("{} waiters", count * largest);
        let holder = self.crowd(1).await;
        let waiters = self.crowd(count).await;
        let grow = async |it: &mut Deployment| {
            for crowd in [&holder, &waiters] {
                let name = |_, call| format!("awaited/{call}");
                crowd.acquire(it, largest, Exclusive, name).await;
            }
        };
        self.grow(grow).await;
        self.list_and_change_leaders().await;
        let close = async |it: &mut _| holder.close(it).await;
        self.measure("close", 0, close).await;
        self.expire(waiters).await;
    }

    async fn long_names(&mut self) {
        const SESSIONS: usize = 4;
        let largest = self.sizes.largest;
        self.subject = format!("{} long names", SESSIONS * largest);
        let dying = self.crowd(SESSIONS).await;
        let name = |session, call| format!("{:0LONGEST_NAME$}", session * largest + call);
        let grow = async |it: &mut _| dying.acquire(it, largest, Exclusive, name).await;
        self.grow(grow).await;
        self.expire(dying).await;
    }

    /// Fills the servers, and then moves them apart. Each session waits for a round trip between
    /// its batches, so distant servers would take hours to fill.
    async fn grow(&mut self, fill: impl AsyncFnOnce(&mut Deployment)) {
        if self.round_trip.is_zero() {
            return self.measure("growth", 0, fill).await;
        }
        fill(&mut self.deployment).await;
        for proxy in &self.deployment.proxies {
            proxy.set_round_trip(self.round_trip);
        }
    }

    /// Measures a command of `lockc` that reads or writes many entries.
    async fn measure_bulk(&mut self, name: &str, arguments: impl IntoIterator<Item: AsRef<OsStr>>) {
        let is_distant = !self.round_trip.is_zero();
        let command = async |it: &mut _| {
            if is_distant {
                let _ = timeout(DISTANT_BULK_TIME, lockc(it, arguments)).await;
            } else {
                lockc(it, arguments).await;
            }
        };
        self.measure(name, 0, command).await;
    }

    async fn crowd(&self, sessions: usize) -> Crowd {
        Crowd::open(&self.deployment, sessions, self.sizes.lease).await
    }

    /// Lets the last crowd die, and waits until only the holder and the caller have locks.
    async fn expire(&mut self, crowd: Crowd) {
        let expire = async |it: &mut Deployment| {
            drop(crowd);
            let is_empty = async || {
                let usage = it.leader().await.1.usage?;
                (usage.locks <= 2 * LOCK_WEIGHT as u64).then_some(())
            };
            wait_for("the end of the sessions", is_empty).await;
        };
        self.measure("expiry", 0, expire).await;
    }

    async fn list_and_change_leaders(&mut self) {
        self.measure_bulk("listing", ["ls"]).await;
        let entries = |it: ServerStatus| it.locks + it.waiters;
        let before = entries(self.deployment.leader().await.1);
        let is_cluster = self.run.engine == Engine::Cluster;
        if is_cluster {
            let (leader, _) = self.deployment.leader().await;
            let advertised = &self.deployment.addresses;
            let next = advertised[(leader + 1) % advertised.len()].clone();
            let transfer = async |it: &mut _| lockc(it, ["members", "transfer", &next]).await;
            self.measure("transfer", 1, transfer).await;
        }
        for (event, fault) in [("SIGTERM", Fault::Term), ("crash", Fault::Kill)] {
            let (leader, _) = self.deployment.leader().await;
            let fail = async |it: &mut Deployment| {
                it.fail(leader, fault).await;
                it.leader().await;
            };
            self.measure(event, 1, fail).await;
            // A pair makes a view when its backup joins.
            let restart = async |it: &mut Deployment| it.restart(leader).await;
            self.measure("restart", u64::from(!is_cluster), restart)
                .await;
        }
        let after = entries(self.deployment.leader().await.1);
        let has_shrunk = after + SLACK < before;
        assert!(!has_shrunk, "the figures are of a smaller state: {after}");
    }

    /// Measures an event, which needs the `expected` number of new terms or views.
    async fn measure(
        &mut self,
        name: &str,
        expected: u64,
        event: impl AsyncFnOnce(&mut Deployment),
    ) {
        let deployment = &mut self.deployment;
        let holder = deployment.clerk().await;
        let guard = holder.acquire("holder").await.expect("a grant");
        let bystander = Bystander::start(deployment.clerk().await).await;
        let (_, before) = deployment.leader().await;
        let meter = StallMeter::start(deployment);
        let begun = Instant::now();
        event(deployment).await;
        let took = begun.elapsed();
        let slowest = bystander.slowest_call().await;
        let stall = meter.longest();
        let (_, after) = deployment.leader().await;
        let is_lost = guard.state() == GuardState::Lost || guard.release().await.is_err();
        let lost = is_lost.then(|| "a holder loses its lock".to_owned());
        let terms = term(&after).abs_diff(term(&before));
        let deposed = (terms > expected).then(|| format!("{terms} new terms or views"));
        self.run.report(
            &format!("{}, {:?} apart, {name}", self.subject, self.round_trip),
            &format!("{took:.2?}; slowest call {slowest:.0?}, longest stall {stall:.0?}"),
            [lost, deposed, stalls::flag(stall)].into_iter().flatten(),
        );
    }
}

/// The term of a cluster's leader, or the view of a pair's.
fn term(leader: &ServerStatus) -> u64 {
    let term = leader.member.map(|it| it.term.0);
    let view = leader.view.map(|it| it.number);
    term.or(view).expect("a leader has a term or a view")
}

async fn lockc(deployment: &Deployment, arguments: impl IntoIterator<Item: AsRef<OsStr>>) {
    let servers = deployment.leader_first().await;
    let mut lockc = tokio::process::Command::from(deployment.lockc(&servers));
    lockc.arg("--timeout=2m").args(arguments).kill_on_drop(true);
    let status = lockc.stdout(Stdio::null()).status().await;
    assert!(status.expect("lockc runs").success());
}
