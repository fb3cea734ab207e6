//! The course of one seed.
//!
//! Each client holds some locks throughout. First one client meets a crowd of callers. Then a mixed
//! load begins, and beside it come holders that hang, the faults, and a measurement of the
//! recovery. At last the clients idle, and the servers must become empty.
//!
//! The bystanders run beside the phases that have no faults, which mostly wait.

use std::path::Path;

use fastrand::Rng;
use futures::future::{join, join_all, join3, try_join, try_join_all};
use lockservice_test_support::deployment::Engine;
use lockservice_test_support::wait::{Verdict, until};
use tokio::runtime::Builder;
use tokio::task::LocalSet;

use crate::history::History;
use crate::load::{self, draw_way};
use crate::protocol::{Request, Time};
use crate::settings::Settings;
use crate::stage::Stage;
use crate::ways::{Language, Way};
use crate::{bystanders, controls, faults, rates};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Course {
    Whole,
    /// Only the bystanders, whose results can then be compared with those of another run.
    Bystanders,
}

/// Selects what the seeds take turns at. Unlike random draws, a few turns cover all cases.
#[derive(Debug, Clone, Copy)]
struct Turns {
    crowd: usize,
    bystanders: usize,
}

/// Runs a seed in `dir`, and returns its history, and the journal of its faults.
pub(crate) fn run(
    course: Course,
    engine: Engine,
    seed: u64,
    settings: &Settings,
    dir: &Path,
) -> Verdict<(History, Vec<String>)> {
    // Each engine gets different random numbers from a seed, so that a few seeds cover more cases.
    let rng = Rng::with_seed(seed.wrapping_mul(2) + engine as u64);
    let turns = Turns {
        // Two seeds on both engines cover all four kinds of crowd. Every fourth seed skips a kind,
        // so that a kind does not always meet the same choice of TLS and nginx.
        crowd: usize::try_from(seed.wrapping_add(seed / 4))? + 2 * engine as usize,
        bystanders: usize::try_from(seed)? + 2 * engine as usize,
    };
    let runtime = Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, async {
        let stage = Stage::start(engine, seed, settings, dir).await?;
        tokio::select! {
            biased;
            failure = Box::pin(controls::observe(&stage)) => failure?,
            result = Box::pin(conduct(&stage, course, turns, rng)) => result?,
        }
        let mut history = stage.recorder.history.take();
        history.end = stage.now();
        Ok((history, stage.journal.take()))
    })
}

async fn conduct(stage: &Stage, course: Course, turns: Turns, mut rng: Rng) -> Verdict {
    let (quiet_until, ()) = join(bystanders::begin_quiet_spell(stage), await_drivers(stage)).await;
    // The exits begin first, so that the leases which they leave behind end within the run.
    let exits = exits(stage, turns.bystanders);
    if course == Course::Bystanders {
        return join(exits, only_bystanders(stage, turns.bystanders, quiet_until))
            .await
            .0;
    }
    tokio::select! {
        biased;
        () = load::leaders(stage, rng.fork()) => {}
        result = try_join(exits, phases(stage, turns, quiet_until, rng)) => result.map(drop)?,
    }
    stage.end_all_work()?;
    // If the wait times out, the judge reports the leftovers.
    let _ = until("empty servers", async || {
        let is_idle = stage.recorder.is_idle();
        let leftovers = controls::leftovers(stage).await;
        let is_empty = leftovers.is_empty();
        stage.recorder.history.borrow_mut().leftovers = leftovers;
        Ok(is_idle && is_empty)
    })
    .await;
    Ok(())
}

/// The clients take turns, so that the load of one does not change the rates of another.
async fn only_bystanders(stage: &Stage, turn: usize, quiet_until: Time) {
    // The exits need the processor for this long.
    load::pause(2_000).await;
    for driver in stage.proxied_subjects() {
        bystanders::under_conditions(stage, driver, turn).await;
    }
    for driver in stage.direct_subjects() {
        bystanders::light(stage, driver).await;
    }
    bystanders::end_quiet_spell(stage, quiet_until).await;
}

async fn phases(stage: &Stage, turns: Turns, quiet_until: Time, mut rng: Rng) -> Verdict {
    load::await_leaders(stage).await?;
    crowd(stage, turns.crowd, rng.fork()).await;
    let subjects = stage.subjects().iter();
    let background = join_all(subjects.map(|it| load::background(stage, it, rng.fork())));
    tokio::select! {
        biased;
        result = disturb(stage, turns.bystanders, quiet_until, rng) => result,
        _ = background => Ok(()),
    }
}

async fn disturb(stage: &Stage, turn: usize, quiet_until: Time, mut rng: Rng) -> Verdict {
    let hung = stage
        .direct_subjects()
        .map(|it| load::hang(stage, it, rng.fork()));
    join(
        join_all(hung),
        bystanders::all_under_conditions(stage, turn),
    )
    .await;
    faults::inject(stage, rng.fork()).await?;
    await_drivers(stage).await;
    // Each `lockc` is a new process, which has nothing to recover from.
    let survivors = stage
        .subjects()
        .iter()
        .filter(|it| it.client.language != Language::Lockc);
    let rates = survivors.map(|it| rates::after_faults(stage, it, rng.fork()));
    let direct = stage
        .direct_subjects()
        .map(|it| bystanders::light(stage, it));
    let quiet = bystanders::end_quiet_spell(stage, quiet_until);
    join3(join_all(rates), join_all(direct), quiet).await;
    Ok(())
}

async fn exits(stage: &Stage, turn: usize) -> Verdict {
    let drivers = stage.ending.iter();
    try_join_all(drivers.map(|it| bystanders::exit(stage, it, turn))).await?;
    Ok(())
}

/// Waits until each driver has answered a request, so that its start is no part of a measurement.
async fn await_drivers(stage: &Stage) {
    let request = || vec![Request::new(Way::Closure, &stage.fresh_name("first"), 0)];
    join_all(stage.drivers.iter().map(|it| load::settle(it, request()))).await;
}

/// Runs a crowd of callers on the one kind of queue that `turn` selects, because several crowds
/// would saturate the machine.
async fn crowd(stage: &Stage, turn: usize, mut rng: Rng) {
    let mut kinds = Vec::new();
    for twins @ [driver, _] in stage.subjects().as_chunks().0 {
        // Each `lockc` is a client of its own with one caller, so it cannot have a crowd.
        if driver.client.language != Language::Lockc {
            kinds.push((
                twins,
                draw_way(driver, &mut rng, |it| it.is_plain() && !it.is_mutex()),
            ));
        }
        if driver.client.language == Language::Rust {
            kinds.push((twins, draw_way(driver, &mut rng, Way::is_mutex)));
        }
    }
    if let Some(index) = turn.checked_rem(kinds.len()) {
        let ([driver, twin], way) = kinds[index];
        rates::under_demand(stage, driver, twin, way, rng).await;
    }
}
