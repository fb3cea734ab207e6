//! The requests that each [`Program`] makes.

use futures::future::{join, join_all};

use super::has_costly_callers;
use crate::clients::Driver;
use crate::history::{Bystander, Program, Sample, Span};
use crate::load::{await_work, pause, settle};
use crate::protocol::Request;
use crate::stage::Stage;
use crate::ways::{Language, Way};

/// The time limit is long enough for a busy machine. The controls give the judge a tighter bound.
const LIMIT_MS: u64 = 6_000;

/// Readers stay for so long that it shows if they take turns.
const READ_MS: u64 = 600;

/// Handlers arrive at this interval, and work for as long.
const HANDLER_MS: u64 = 20;

/// A waiter's lock comes free after this time.
const HELD_MS: u64 = 1_000;

/// A try that takes this long is late, and is cancelled.
const TRY_MS: u64 = 3_200;

/// Runs the program of a bystander once, and adds the sample to it.
pub(super) async fn sample(stage: &Stage, driver: &Driver, bystander: &mut Bystander) {
    // Each request of `lockc` takes three processes.
    let is_command = driver.client.language == Language::Lockc;
    let names = |count| fresh_names(stage, if is_command { 2 } else { count });
    let crowd = if has_costly_callers(stage, driver) {
        12
    } else {
        60
    };
    let from = stage.now();
    let mut holders = Vec::new();
    let (requests, controls) = match bystander.program {
        Program::Readers => readers(stage, driver, &names(crowd), 0, READ_MS).await,
        Program::SharedHandlers => {
            readers(stage, driver, &names(crowd / 3), HANDLER_MS, HANDLER_MS).await
        }
        Program::Handlers => {
            let requests = limited(&names(10), HANDLER_MS);
            (arrive(driver, requests, HANDLER_MS).await, Vec::new())
        }
        Program::Waiters => {
            let held = names(6);
            let free = names(6);
            holders = held_by_rival(stage, &held, HELD_MS).await;
            let take = |names| settle(driver, limited(names, 0));
            join(take(&held), take(&free)).await
        }
        Program::Tries => {
            let controls = limited(&fresh_names(stage, 1), 0);
            let names = names(4);
            holders = held_by_rival(stage, &names[..names.len() / 2], LIMIT_MS).await;
            let tries = names.iter().map(|it| Request {
                wait_ms: Some(0),
                cancel_ms: Some(TRY_MS),
                ..Request::new(Way::Closure, it, 0)
            });
            join(settle(driver, tries.collect()), settle(driver, controls)).await
        }
        Program::Exit => panic!("an exit needs a process of its own"),
    };
    bystander.samples.push(Sample {
        span: Span::new(from, stage.now()),
        requests,
        controls,
        holders,
    });
}

/// Runs readers of one lock, and beside each a control that reads one of the `distinct` names.
async fn readers(
    stage: &Stage,
    driver: &Driver,
    distinct: &[String],
    interval_ms: u64,
    work_ms: u64,
) -> (Vec<usize>, Vec<usize>) {
    let read = |names: &[String]| {
        let requests = limited(names, work_ms).into_iter();
        let requests = requests.map(|it| Request { shared: true, ..it });
        arrive(driver, requests.collect(), interval_ms)
    };
    let same = vec![stage.fresh_name("bystander"); distinct.len()];
    join(read(&same), read(distinct)).await
}

/// Makes a request at each interval, however slow the earlier ones are, and returns their ids.
async fn arrive(driver: &Driver, requests: Vec<Request>, interval_ms: u64) -> Vec<usize> {
    if interval_ms == 0 {
        return settle(driver, requests).await;
    }
    let callers = (0..).zip(requests).map(async |(index, request)| {
        pause(index * interval_ms).await;
        settle(driver, vec![request]).await
    });
    join_all(callers).await.concat()
}

fn limited(names: &[String], work_ms: u64) -> Vec<Request> {
    let request = |name: &String| Request {
        wait_ms: Some(LIMIT_MS),
        ..Request::new(Way::Closure, name, work_ms)
    };
    names.iter().map(request).collect()
}

pub(super) fn fresh_names(stage: &Stage, count: usize) -> Vec<String> {
    (0..count).map(|_| stage.fresh_name("bystander")).collect()
}

/// Has the rival take locks for `work_ms`, and returns the ids of its requests once it holds them.
async fn held_by_rival(stage: &Stage, names: &[String], work_ms: u64) -> Vec<usize> {
    let requests = names.iter().map(|it| Request::new(Way::Guard, it, work_ms));
    await_work(stage, stage.rival(), requests.collect()).await
}
