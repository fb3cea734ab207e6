//! Runs ordinary programs beside the load, on names of their own.
//!
//! A fix for an extreme load is a queue, a pool or a limit, and ordinary requests pass through it
//! too. A *bystander* is one of the [`programs`] in one client, under the [`conditions`] of a seed.

mod conditions;
mod exit;
mod programs;

use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;

use self::conditions::Conditions;
pub(crate) use self::exit::exit;
use crate::clients::Driver;
use crate::history::Program::{Handlers, Readers, SharedHandlers, Tries, Waiters};
use crate::history::{Bystander, Program};
use crate::judge::bystanders::is_served;
use crate::load::settle;
use crate::protocol::{Request, Time};
use crate::stage::Stage;
use crate::ways::{Language, Way};

/// A bystander that fails is repeated. Noise then fades, but a fault of the client stays.
const SAMPLES: usize = 3;

/// The longest idle timer closes an HTTP connection after 30 s.
const QUIET_SPELL: Duration = Duration::from_secs(31);

/// Runs the bystanders of all clients behind proxies. A batch comes last, as it delays the others.
pub(crate) async fn all_under_conditions(stage: &Stage, turn: usize) {
    let has_batch = |it: &&Driver| Conditions::draw(stage, it, turn).has_batch();
    let (last, first): (Vec<_>, Vec<_>) = stage.proxied_subjects().partition(has_batch);
    for drivers in [first, last] {
        join_all(drivers.iter().map(|it| under_conditions(stage, it, turn))).await;
    }
}

/// Runs all programs in a client behind proxies, under the conditions that `turn` selects.
pub(crate) async fn under_conditions(stage: &Stage, driver: &Driver, turn: usize) {
    let programs = [Readers, Handlers, SharedHandlers, Waiters, Tries];
    let conditions = Conditions::draw(stage, driver, turn);
    run(stage, driver, &programs, conditions).await;
}

/// Runs the programs that need too little processor time to disturb a measurement beside them.
pub(crate) async fn light(stage: &Stage, driver: &Driver) {
    run(
        stage,
        driver,
        &[Handlers, Waiters, Tries],
        Conditions::default(),
    )
    .await;
}

async fn run(stage: &Stage, driver: &Driver, programs: &[Program], conditions: Conditions) {
    let bystander = |it: &Program| Bystander::new(driver.client, *it, &conditions.to_string());
    let mut bystanders: Vec<_> = programs.iter().map(bystander).collect();
    for _ in 0..SAMPLES {
        let samples: Vec<_> = bystanders
            .iter_mut()
            .filter(|it| !is_served(&stage.recorder.history.borrow(), it))
            .map(|it| programs::sample(stage, driver, it))
            .collect();
        if !samples.is_empty() {
            conditions.around(stage, driver, join_all(samples)).await;
        }
    }
    let mut history = stage.recorder.history.borrow_mut();
    history.bystanders.extend(bystanders);
}

/// Whether each caller costs a TLS handshake. Hundreds of those would saturate a busy machine.
fn has_costly_callers(stage: &Stage, driver: &Driver) -> bool {
    driver.client.language == Language::Node && stage.servers.has_tls
}

/// Uses each quiet client once, and returns when their quiet spell ends.
pub(crate) async fn begin_quiet_spell(stage: &Stage) -> Time {
    let request = || vec![Request::new(Way::Closure, &stage.fresh_name("first"), 0)];
    join_all(stage.quiet.iter().map(|it| settle(it, request()))).await;
    stage.now() + QUIET_SPELL
}

/// Uses the quiet clients again. There is one sample, as a second would follow no quiet spell.
pub(crate) async fn end_quiet_spell(stage: &Stage, end: Time) {
    sleep(end.saturating_sub(stage.now())).await;
    let wake = async |driver: &Driver| {
        let mut it = Bystander::new(driver.client, Handlers, "after a quiet spell");
        programs::sample(stage, driver, &mut it).await;
        stage.recorder.history.borrow_mut().bystanders.push(it);
    };
    join_all(stage.quiet.iter().map(wake)).await;
}
