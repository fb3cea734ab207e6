//! Runs one cell: starts the servers and the clerks, and injects the event.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join_all;
use lockservice::internals::administration::Command;
use lockservice::testkit::{Cluster, ClusterOptions, Pair, PairOptions};
use lockservice::{ServerId, Timing};
use tokio::runtime::Builder;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::client::Clerk;
use crate::grid::{Callers, Cell, Ending, Event, Requests};
use crate::outcome::{DIALS, HANDLER, Outcome, READERS};
use crate::programs::Programs;
use crate::route::Route;

const SECOND: Duration = Duration::from_secs(1);

/// How long a cell without holders or an event lasts, in round trips.
const ROUND_TRIPS: u32 = 45;

/// The same on a cluster, in syncs. A call takes several of them.
const SYNCS: u32 = 120;

/// The lease of callers that are no holders.
const LEASE: Duration = Duration::from_secs(10);

/// The lease of [`Requests::Tries`].
const LONG_LEASE: Duration = Duration::from_mins(5);

pub(crate) fn run(cell: Cell) -> Outcome {
    // The clerk's jitter comes from this generator.
    fastrand::seed(0);
    let runtime = Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build();
    let runtime = runtime.expect("a runtime");
    match cell.sync_time {
        None => runtime.block_on(play_on_pair(cell)),
        Some(sync_time) => runtime.block_on(play_on_cluster(cell, sync_time)),
    }
}

async fn play_on_pair(cell: Cell) -> Outcome {
    let mut timing = Timing::default();
    timing.drain_timeout = 4 * SECOND;
    let mut pair = Pair::start(PairOptions::memory().timing(timing)).await;
    for server in ServerId::BOTH {
        pair.front(server).set_round_trip(cell.round_trip);
    }
    let route = Route::to(pair.servers(), pair.network());
    let event = async {
        match cell.event {
            Event::None | Event::ColdStart => {}
            Event::Kill => pair.kill(ServerId::A),
            Event::Hang => pair.stop(ServerId::A),
            Event::Drain => pair.terminate(ServerId::A).await,
            Event::Removal | Event::Cut => unreachable!("only a cluster has followers"),
        }
    };
    play(cell, &route, event).await
}

async fn play_on_cluster(cell: Cell, sync_time: Duration) -> Outcome {
    let mut cluster = Cluster::start_with(ClusterOptions::memory(3)).await;
    cluster.set_sync_time(sync_time);
    for server in cluster.servers().ids() {
        cluster.front(server).set_round_trip(cell.round_trip);
    }
    let route = Route::to(cluster.servers(), cluster.network());
    play(cell, &route, disturb(&mut cluster, cell.event)).await
}

async fn disturb(cluster: &mut Cluster, event: Event) {
    if event == Event::None {
        return;
    }
    let leader = cluster.leader().await;
    let follower = cluster.servers().ids().find(|it| *it != leader);
    let follower = follower.expect("there are three");
    match event {
        Event::Kill => cluster.kill(leader),
        Event::Hang => cluster.stop(leader),
        Event::Cut => cluster.isolate(follower),
        Event::Removal => {
            let report = cluster.reports().await.swap_remove(follower.index());
            let id = report.status.expect("it runs").member.expect("a member").id;
            let command = Command::new(&cluster.network(), cluster.servers().addresses(), LEASE);
            command.remove(id).await.expect("it is removed");
        }
        _ => unreachable!("no cell has {event:?} on a cluster"),
    }
}

async fn play(cell: Cell, route: &Arc<Route>, event: impl Future<Output = ()>) -> Outcome {
    let clerks = start_clerks(cell, route).await;
    let programs = Arc::new(schedule(cell));
    let mut tasks = start_programs(&programs, &clerks);
    sleep_until(programs.counts_from).await;
    event.await;
    // The holders report at the end itself.
    sleep_until(programs.end + Duration::from_millis(1)).await;
    while let Some(ended) = tasks.try_join_next() {
        ended.expect("no program panics");
    }
    let mut outcome = programs.outcome.lock().expect("no panic").clone();
    outcome.add(DIALS, route.dials.load(Relaxed));
    outcome
}

/// Unless the start is cold, each clerk has its session. They open them over one lease, so that the
/// event meets every phase of a renewal.
async fn start_clerks(cell: Cell, route: &Arc<Route>) -> Vec<Clerk> {
    let count = match cell.callers {
        Callers::Tasks(_) => 1,
        Callers::Clerks(clerks) | Callers::Groups { clerks, .. } => clerks,
    };
    let start = async |number: u32| {
        let clerk = new_clerk(cell, route);
        if cell.event != Event::ColdStart {
            sleep(lease(cell) * number / count).await;
            open_session(cell, &clerk, &format!("first/{number}")).await;
        }
        clerk
    };
    join_all((0..count).map(start)).await
}

fn new_clerk(cell: Cell, route: &Arc<Route>) -> Clerk {
    let mut builder = route.builder(cell.addresses).lease(match cell.requests {
        Requests::Tries => LONG_LEASE,
        _ => lease(cell),
    });
    if let Some((limit, Ending::Limit)) = cell.patience
        && !cell.requests.can_wait()
    {
        builder = builder.timeout(limit);
    }
    builder.connect_lazily().expect("valid options")
}

async fn open_session(cell: Cell, clerk: &Clerk, name: &str) {
    // A short timeout of the clerk can end before the first dials do.
    let attempts = if cell.requests.can_wait() { 1 } else { 10 };
    for _ in 0..attempts {
        let is_open = match cell.requests {
            Requests::Unowned => clerk.unlock(name).await.is_ok(),
            Requests::Tries => clerk.try_acquire(name).await.is_ok(),
            _ => clerk.acquire(name).await.is_ok(),
        };
        if is_open {
            return;
        }
        sleep(SECOND).await;
    }
    panic!("{cell}: a clerk has got no session");
}

/// The lease by which the cell is timed.
const fn lease(cell: Cell) -> Duration {
    match cell.requests {
        Requests::Holders(lease) => lease,
        _ => LEASE,
    }
}

fn schedule(cell: Cell) -> Programs {
    let is_short = cell.event == Event::None && !matches!(cell.requests, Requests::Holders(_));
    let (warm_up, length, think_time) = if is_short {
        let length = cell
            .sync_time
            .map_or(cell.round_trip * ROUND_TRIPS, |sync| sync * SYNCS);
        (length / 3, length, Duration::ZERO)
    } else {
        (SECOND, lease(cell) + 3 * SECOND, lease(cell) / 10)
    };
    Programs {
        cell,
        counts_from: Instant::now() + warm_up,
        end: Instant::now() + length,
        think_time,
        outcome: Mutex::default(),
    }
}

fn start_programs(programs: &Arc<Programs>, clerks: &[Clerk]) -> JoinSet<()> {
    let cell = programs.cell;
    let callers = cell.callers.count();
    // Callers that began together would also give up together, which hides a collapse.
    let spread = match cell.event {
        Event::ColdStart => Duration::ZERO,
        _ => (programs.counts_from - Instant::now()) / 2,
    };
    let mut tasks = JoinSet::new();
    for (caller, clerk) in (0..callers).zip(clerks.iter().cycle()) {
        let program = programs.clone().caller(clerk.clone(), caller);
        tasks.spawn(sleep(spread * caller / callers).then(|()| program));
    }
    // The bystanders' patient requests would fail over on behalf of the callers.
    if !cell.requests.can_wait() && cell.event != Event::None {
        return tasks;
    }
    for (name, together) in [(HANDLER, 1), (READERS, 8)] {
        tasks.spawn(
            programs
                .clone()
                .bystander(clerks[0].clone(), name, together),
        );
    }
    tasks
}
