//! What the clients are asked to do. Callers mostly wait, so a run needs little processor time.

use std::time::Duration;

use fastrand::Rng;
use futures::StreamExt as _;
use futures::future::{join, join_all, join3};
use futures::stream::FuturesUnordered;
use lockservice_test_support::wait::{PATIENCE, Verdict, until};
use tokio::time::{sleep, timeout};

use crate::clients::Driver;
use crate::history::Effect;
use crate::protocol::{Conduct, Request};
use crate::stage::Stage;
use crate::ways::{Language, Way};

/// The prefix of the locks that are listed during the run, and that may be broken.
pub(crate) const WATCHED: &str = "watched/";

/// Work of this length lasts until the end of the run.
pub(crate) const WHOLE_RUN_MS: u64 = 600_000;

/// How many locks each client holds for the whole run.
const LEADERS: usize = 2;

/// A job gets a new key this often, so that each key has several candidates.
const KEY_SECONDS: u64 = 3;

/// Keeps a client busy in all of its ways, until it is dropped.
pub(crate) async fn background(stage: &Stage, driver: &Driver, mut rng: Rng) {
    let callers = match driver.client.language {
        Language::Lockc => 1,
        language => language.ways().len().clamp(3, 6),
    };
    let mixed = join_all((0..callers).map(|_| mix(stage, driver, rng.fork())));

    join3(mixed, race(driver, rng.fork()), line_up(stage, driver, rng)).await;
}

/// Waits with all other clients for one lock, whose grants come near the time limits.
async fn race(driver: &Driver, mut rng: Rng) {
    let name = format!("{WATCHED}race");
    loop {
        pause(rng.u64(..1_000)).await;
        let way = draw_way(driver, &mut rng, Way::is_plain);
        let request = Request {
            wait_ms: Some(rng.u64(400..600)),
            ..Request::new(way, &name, rng.u64(100..300))
        };
        driver.call(request).await;
    }
}

async fn mix(stage: &Stage, driver: &Driver, mut rng: Rng) {
    loop {
        pause(rng.u64(..1_200)).await;
        driver.call(draw(stage, driver, &mut rng)).await;
    }
}

fn draw(stage: &Stage, driver: &Driver, rng: &mut Rng) -> Request {
    let way = draw_way(driver, rng, |_| true);
    // A paused holder blocks every client that wants its lock, so each client also uses names of
    // its own.
    let group = if way.is_job() {
        "job".to_owned()
    } else if rng.bool() {
        driver.client.to_string()
    } else {
        "common".to_owned()
    };
    let mut names: Vec<_> = (0..4).map(|it| format!("{WATCHED}{group}/{it}")).collect();
    rng.shuffle(&mut names);
    names.truncate(if matches!(way, Way::All | Way::Any) {
        rng.usize(2..4)
    } else {
        1
    });
    let work_ms = if one_in(12, rng) {
        rng.u64(300..1_500)
    } else {
        rng.u64(..40)
    };
    let is_limited = one_in(6, rng) && way.has_at_most();
    Request {
        id: 0,
        way,
        names,
        shared: one_in(4, rng) && way.can_share(),
        key: (stage.now().as_secs() / KEY_SECONDS).to_string(),
        wait_ms: pick(
            &[None, Some(0), Some(20), Some(300), Some(2_000), Some(4_000)],
            rng,
        ),
        // With this range, a cancellation can hit the wait, the work or the release.
        cancel_ms: (one_in(4, rng) && way.can_cancel()).then_some(rng.u64(..2 * work_ms + 30)),
        at_most_ms: is_limited.then_some(rng.u64(1..2 * work_ms + 30)),
        work_ms,
        running: None,
        conduct: if one_in(6, rng) {
            Conduct::Panic
        } else {
            Conduct::Succeed
        },
    }
}

/// Keeps long holders in each client, until it is dropped.
pub(crate) async fn leaders(stage: &Stage, mut rng: Rng) {
    let drivers = stage.subjects().iter().flat_map(|it| [it; LEADERS]);
    join_all(drivers.map(|it| lead(stage, it, rng.fork()))).await;
}

/// Holds a lock for the whole run, and again after each loss, while the rival waits for it.
async fn lead(stage: &Stage, driver: &Driver, mut rng: Rng) {
    let name = stage.fresh_name(&format!("{WATCHED}leader"));
    let hold = async {
        loop {
            let way = draw_way(driver, &mut rng, |it| !it.is_job());
            driver.call(Request::new(way, &name, WHOLE_RUN_MS)).await;
            pause(500).await;
        }
    };
    let compete = async {
        loop {
            pause(1_000).await;
            stage
                .rival()
                .call(Request::new(Way::Guard, &name, 100))
                .await;
        }
    };
    tokio::select! {
        biased;
        () = hold => {}
        () = compete => {}
    }
}

/// Waits until each client holds its long locks, without which it would have nothing to lose.
pub(crate) async fn await_leaders(stage: &Stage) -> Verdict {
    until("the long holders", async || {
        let history = stage.recorder.history.borrow();
        let working = history
            .attempts
            .iter()
            .filter(|it| it.began.is_some() && it.finished.is_none());
        let leaders = working.filter(|it| it.request.work_ms == WHOLE_RUN_MS);
        Ok(leaders.count() == LEADERS * stage.subjects().len())
    })
    .await
}

/// Asks for one lock several times in one step, to read and to write. Some callers give up.
async fn line_up(stage: &Stage, driver: &Driver, mut rng: Rng) {
    if driver.client.language == Language::Lockc {
        return;
    }
    let name = stage.fresh_name(&format!("{WATCHED}line"));
    loop {
        pause(rng.u64(..5_000)).await;
        let way = draw_way(driver, &mut rng, Way::is_plain);
        let requests = (0..rng.usize(3..10)).map(|_| Request {
            shared: rng.bool() && way.can_share(),
            cancel_ms: one_in(5, &mut rng).then_some(rng.u64(..40)),
            conduct: if one_in(5, &mut rng) {
                Conduct::Panic
            } else {
                Conduct::Succeed
            },
            ..Request::new(way, &name, rng.u64(..8))
        });
        settle(driver, requests.collect()).await;
    }
}

/// Makes thousands of requests at once, and returns a description of them.
pub(crate) async fn burst(stage: &Stage, driver: &Driver, rng: &mut Rng) -> String {
    let way = draw_way(driver, rng, Way::is_plain);
    let has_one_name = one_in(3, rng);
    let count = match driver.client.language {
        // Each request takes three processes.
        Language::Lockc => 30,
        _ if has_one_name || !driver.proxies.is_empty() => rng.usize(1_000..2_000),
        _ => rng.usize(3_000..=5_000),
    };
    let names = if has_one_name { 1 } else { count };
    let prefix = stage.fresh_name("burst");
    let requests = (0..count).map(|it| Request {
        wait_ms: has_one_name.then_some(4_000),
        ..Request::new(way, &format!("{prefix}/{}", it % names), 5)
    });
    let from = stage.now();
    settle(driver, requests.collect()).await;
    stage.record(from, Effect::Occupied(driver.client));
    format!("{count} times {way:?} for {names} names")
}

/// Hangs under a lock for far longer than its limit, while the rival waits for it.
pub(crate) async fn hang(stage: &Stage, driver: &Driver, mut rng: Rng) {
    let name = stage.fresh_name(&format!("{WATCHED}hung"));
    let request = Request {
        key: "key".to_owned(),
        at_most_ms: Some(500),
        conduct: Conduct::Hang,
        ..Request::new(draw_way(driver, &mut rng, Way::has_at_most), &name, 8_000)
    };
    let hung = async {
        let from = stage.now();
        settle(driver, vec![request]).await;
        stage.record(from, Effect::Occupied(driver.client));
    };
    let compete = async {
        pause(300).await;
        settle(stage.rival(), vec![Request::new(Way::Guard, &name, 0)]).await;
    };
    join(hung, compete).await;
}

/// Waits for the requests as long as they make progress, and returns their ids. The judge reports
/// any that never end.
pub(crate) async fn settle(driver: &Driver, requests: Vec<Request>) -> Vec<usize> {
    let ids = driver.next_ids(requests.len());
    let mut outcomes: FuturesUnordered<_> = driver.submit(requests).into_iter().collect();
    while let Ok(Some(_)) = timeout(PATIENCE, outcomes.next()).await {}
    ids
}

/// Waits until the work of all requests has begun, and returns their ids.
pub(crate) async fn await_work(
    stage: &Stage,
    driver: &Driver,
    requests: Vec<Request>,
) -> Vec<usize> {
    let ids = driver.next_ids(requests.len());
    driver.submit(requests);
    // If the wait times out, the judge reports the requests.
    let _ = until("the work", async || {
        let history = stage.recorder.history.borrow();
        Ok(history
            .select(&ids)
            .all(|it| it.began.or(it.finished).is_some()))
    })
    .await;
    ids
}

pub(crate) fn draw_way(driver: &Driver, rng: &mut Rng, suits: impl Fn(Way) -> bool) -> Way {
    let ways = driver.client.language.ways().iter().copied();
    pick(&ways.filter(|it| suits(*it)).collect::<Vec<_>>(), rng)
}

pub(crate) fn pick<T: Copy>(choices: &[T], rng: &mut Rng) -> T {
    choices[rng.usize(..choices.len())]
}

pub(crate) fn one_in(count: u32, rng: &mut Rng) -> bool {
    rng.u32(..count) == 0
}

pub(crate) async fn pause(ms: u64) {
    sleep(Duration::from_millis(ms)).await;
}
