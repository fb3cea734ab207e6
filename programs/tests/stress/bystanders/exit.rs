//! A program that ends while it holds, waits, releases and records a job.

use std::time::Duration;

use lockservice::testkit::Proxy;
use lockservice_test_support::wait::Verdict;

use crate::clients::Driver;
use crate::history::{Bystander, Effect, Program, Sample, Span};
use crate::judge::bystanders::PROMPT_EXIT;
use crate::load::{WHOLE_RUN_MS, await_work, pause};
use crate::protocol::{LEASE, Request};
use crate::stage::Stage;
use crate::ways::{Language, Way};

/// Work of this length ends after the servers have gone, and before the program does.
const WORK_MS: u64 = 700;

/// The time for a release to begin.
const MARGIN_MS: u64 = 200;

/// Ends the program of `driver`. The `turn` selects whether it can still reach the servers.
pub(crate) async fn exit(stage: &Stage, driver: &Driver, turn: usize) -> Verdict {
    let (conditions, fault): (_, Option<fn(&Proxy)>) = match turn % 3 {
        0 => ("while the servers answer", None),
        1 => ("while the servers refuse", Some(Proxy::cut)),
        _ => ("while the servers are silent", Some(Proxy::blackhole)),
    };
    let long = Request::new(Way::Closure, &stage.fresh_name("exit"), WHOLE_RUN_MS);
    await_work(stage, driver, vec![long.clone()]).await;
    driver.submit(vec![long]);
    await_work(stage, driver, short_work(stage, driver.client.language)).await;
    let cut = stage.now();
    if let Some(fault) = fault {
        driver.proxies.iter().for_each(fault);
    }
    pause(WORK_MS + MARGIN_MS).await;

    let from = stage.now();
    driver
        .end(LEASE + PROMPT_EXIT + Duration::from_secs(1))
        .await?;
    stage.record(cut, Effect::Suspended(driver.client));
    if fault.is_some() {
        stage.record(cut, Effect::Disconnected(driver.client));
    }
    let mut it = Bystander::new(driver.client, Program::Exit, conditions);
    it.samples.push(Sample {
        span: Span::new(from, stage.now()),
        ..Sample::default()
    });
    stage.recorder.history.borrow_mut().bystanders.push(it);
    Ok(())
}

/// A program waits for its own threads, so the ways of the blocking clients are left out.
fn short_work(stage: &Stage, language: Language) -> Vec<Request> {
    let ways = language.ways().iter().copied().filter(|it| it.can_cancel());
    let ways = ways.chain((language == Language::Rust).then_some(Way::OnceOnThread));
    let request = |way| Request {
        key: "key".to_owned(),
        ..Request::new(way, &stage.fresh_name("exit"), WORK_MS)
    };
    ways.map(request).collect()
}
