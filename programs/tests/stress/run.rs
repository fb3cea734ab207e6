//! The course of one seed.
//!
//! Each client holds some locks throughout. First one client meets a crowd of callers. Then a mixed
//! load begins, and beside it come holders that hang, the faults, and a measurement of the
//! recovery. At last the clients idle, and the servers must become empty.

use std::path::Path;

use fastrand::Rng;
use futures::future::join_all;

use crate::history::History;
use crate::load::{self, draw_way};
use crate::protocol::Request;
use crate::servers::Engine;
use crate::settings::Settings;
use crate::stage::Stage;
use crate::wait::{Verdict, until};
use crate::ways::{Language, Way};
use crate::{controls, faults, rates};

/// Runs a seed in `dir`, and returns its history, and the journal of its faults.
pub(crate) async fn run(
    engine: Engine,
    seed: u64,
    settings: &Settings,
    dir: &Path,
) -> Verdict<(History, Vec<String>)> {
    let stage = Stage::start(engine, seed, settings, dir).await?;
    // Each engine gets different random numbers from a seed, so that a few seeds cover more cases.
    let rng = Rng::with_seed(seed.wrapping_mul(2) + engine as u64);
    // Two seeds on both engines cover all four kinds of crowd. Every fourth seed skips a kind, so
    // that a kind does not always meet the same choice of TLS and nginx.
    let turn = usize::try_from(seed.wrapping_add(seed / 4))? + 2 * engine as usize;
    tokio::select! {
        biased;
        failure = Box::pin(controls::observe(&stage)) => failure?,
        result = Box::pin(conduct(&stage, turn, rng)) => result?,
    }
    let mut history = stage.recorder.history.take();
    history.end = stage.now();
    Ok((history, stage.journal.take()))
}

async fn conduct(stage: &Stage, turn: usize, mut rng: Rng) -> Verdict {
    await_drivers(stage).await;
    tokio::select! {
        biased;
        () = load::leaders(stage, rng.fork()) => {}
        result = phases(stage, turn, rng) => result?,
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

async fn phases(stage: &Stage, turn: usize, mut rng: Rng) -> Verdict {
    load::await_leaders(stage).await?;
    crowd(stage, turn, rng.fork()).await;
    let subjects = stage.subjects().iter();
    let background = join_all(subjects.map(|it| load::background(stage, it, rng.fork())));
    tokio::select! {
        biased;
        result = disturb(stage, rng) => result,
        _ = background => Ok(()),
    }
}

async fn disturb(stage: &Stage, mut rng: Rng) -> Verdict {
    let subjects = || stage.subjects().iter();
    join_all(
        subjects()
            .step_by(2)
            .map(|it| load::hang(stage, it, rng.fork())),
    )
    .await;
    faults::inject(stage, rng.fork()).await?;
    await_drivers(stage).await;
    // Each `lockc` is a new process, which has nothing to recover from.
    let survivors = subjects().filter(|it| it.client.language != Language::Lockc);
    join_all(survivors.map(|it| rates::after_faults(stage, it, rng.fork()))).await;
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
