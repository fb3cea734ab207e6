//! Measures rates for the promise `steady`.
//!
//! A rate is compared only with that of another process during the same seconds, so a busy machine
//! slows both.

use std::cell::Cell;

use fastrand::Rng;
use futures::StreamExt as _;
use futures::future::{join, join_all, join3};
use futures::stream::FuturesUnordered;

use crate::clients::Driver;
use crate::history::{Comparison, Round, Span};
use crate::judge::is_steady;
use crate::load::{draw_way, pause};
use crate::protocol::{Outcome, Request};
use crate::stage::Stage;
use crate::ways::Way;

/// A comparison that falls short is repeated for longer. Noise then fades, but a collapse stays.
const ROUNDS_MS: [u64; 3] = [3_000, 6_000, 9_000];

/// The factor of demand in the promise.
const CROWD: usize = 60;

/// The time after which a caller of a crowd gives up, and asks again.
const WAIT_MS: u64 = 1_000;

/// One holder takes this long, so that each caller meets its time limit before the measurement.
const HICCUP_MS: u64 = 1_500;

/// Beside work of this length, it does not matter what a language pays for a lock.
const LONG_WORK_MS: u64 = 600;

/// Compares a crowd of callers in `driver` with a single one in its `twin`.
pub(crate) async fn under_demand(
    stage: &Stage,
    driver: &Driver,
    twin: &Driver,
    way: Way,
    rng: Rng,
) {
    let what = format!(
        "{} with {CROWD} times the callers of {way:?}",
        driver.client
    );
    let round = async |ms| {
        let crowd = contend(stage, driver, way, CROWD, ms, rng.clone());
        join(crowd, contend(stage, twin, way, 1, ms, rng.clone())).await
    };
    compare(stage, what, round).await;
}

/// Compares callers of free locks in `driver` with those in the rival, which no fault has struck.
pub(crate) async fn after_faults(stage: &Stage, driver: &Driver, mut rng: Rng) {
    let way = draw_way(driver, &mut rng, Way::is_plain);
    let alone = async |driver, way, ms| {
        let requests = [(); 2].map(|()| Request::new(way, &stage.fresh_name("rate"), LONG_WORK_MS));
        let completed = Cell::new(0);
        let callers = requests.iter().map(|it| repeat(driver, it, 0, &completed));
        measure(0, ms, &completed, join_all(callers)).await
    };
    let what = format!("{} with {way:?} after the faults", driver.client);
    let round = async |ms| join(alone(driver, way, ms), alone(stage.rival(), Way::Guard, ms)).await;
    compare(stage, what, round).await;
}

async fn compare(stage: &Stage, what: String, round: impl AsyncFn(u64) -> (usize, usize)) {
    let mut rounds = Vec::new();
    for ms in ROUNDS_MS {
        let from = stage.now();
        let (completed, baseline) = round(ms).await;
        rounds.push(Round {
            span: Span::new(from, stage.now()),
            completed,
            baseline,
        });
        if rounds.iter().any(is_steady) {
            break;
        }
    }
    stage
        .recorder
        .history
        .borrow_mut()
        .comparisons
        .push(Comparison { what, rounds });
}

/// Returns how many requests the callers complete on a lock for which two others also compete.
async fn contend(
    stage: &Stage,
    driver: &Driver,
    way: Way,
    callers: usize,
    ms: u64,
    mut rng: Rng,
) -> usize {
    let name = stage.fresh_name("rate");
    let request = Request {
        // A single caller is the baseline. It has no time limit, so that it gets the lock on a slow
        // machine too.
        wait_ms: (callers > 1).then_some(WAIT_MS),
        ..Request::new(way, &name, 20)
    };
    let completed = Cell::new(0);
    let callers: FuturesUnordered<_> = (0..callers)
        .map(|_| repeat(driver, &request, rng.u64(..WAIT_MS), &completed))
        .collect();

    let turn = Request::new(Way::Guard, &name, 100);
    let turns = Cell::new(0);
    let take_turns = || repeat(stage.rival(), &turn, 0, &turns);
    stage
        .rival()
        .submit(vec![Request::new(Way::Guard, &name, HICCUP_MS)]);
    let load = join3(callers.count(), take_turns(), take_turns());
    measure(HICCUP_MS, ms, &completed, load).await
}

/// Runs an endless `load`, and returns what it has `completed` in `ms` after the warm-up.
async fn measure(warm_up_ms: u64, ms: u64, completed: &Cell<usize>, load: impl Future) -> usize {
    let window = async {
        pause(warm_up_ms).await;
        completed.set(0);
        pause(ms).await;
    };
    tokio::select! {
        biased;
        () = window => {}
        _ = load => {}
    }
    completed.get()
}

async fn repeat(driver: &Driver, request: &Request, delay_ms: u64, completed: &Cell<usize>) {
    pause(delay_ms).await;
    loop {
        match driver.call(request.clone()).await {
            Outcome::Done => completed.set(completed.get() + 1),
            Outcome::Busy => {}
            // An error may come at once, so the pause prevents a busy loop.
            _ => pause(100).await,
        }
    }
}
