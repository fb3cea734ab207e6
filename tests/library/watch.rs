//! What a watch reports when its caller is slow or gives up, and after an outage.

use std::time::Duration;

use lockservice::testkit::{Pair, PairOptions, Uplink};
use lockservice::{Clerk, InspectError, LockChange, Unavailable};
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

fn names(changes: Result<Vec<LockChange>, InspectError>) -> Vec<String> {
    let changes = changes.expect("answered");
    changes.iter().map(|it| it.name.to_string()).collect()
}

async fn lock_all(clerk: &Clerk, names: &[&str]) {
    for name in names {
        assert_eq!(clerk.lock(*name).await, Ok(true));
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_gives_changes_one_by_one_and_the_rest_at_once() {
    let pair = Pair::start(PairOptions::memory()).await;
    let clerk = pair.clerk().await;
    let mut watch = clerk.watch("");
    lock_all(&clerk, &["a", "b", "c"]).await;
    assert_eq!(watch.next().await.expect("answered").name.as_str(), "a");
    lock_all(&clerk, &["d"]).await;
    assert_eq!(names(watch.changes().await), ["b", "c"]);
    assert_eq!(watch.next().await.expect("answered").name.as_str(), "d");

    lock_all(&clerk, &["e", "f"]).await;
    watch.next().await.expect("answered");
    lock_all(&clerk, &["g"]).await;
    assert_eq!(names(watch.changes_now().await), ["f", "g"]);
}

#[tokio::test(start_paused = true)]
async fn a_watch_without_changes_waits_and_is_confirmed_at_its_interval() {
    let pair = Pair::start(PairOptions::memory()).await;
    let clerk = pair.clerk().await;
    for every in [Duration::ZERO, SECOND / 2, Duration::MAX] {
        let mut watch = clerk.watch("").every(every);
        assert_eq!(watch.age(), None);
        assert_eq!(watch.changes_now().await, Ok(vec![]));
        sleep(7 * SECOND).await;
        assert_eq!(watch.age(), Some(7 * SECOND));
        let nothing = timeout(10 * SECOND, watch.changes()).await;
        assert!(nothing.is_err(), "{nothing:?}");
        let interval = every.clamp(SECOND / 2, 2 * SECOND);
        assert!(watch.age() <= Some(interval), "{:?}", watch.age());
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_whose_call_is_cancelled_misses_nothing() {
    let pair = Pair::start(PairOptions::memory()).await;
    let clerk = pair.clerk().await;
    let round_trip = Duration::from_millis(40);
    let uplink = Uplink::to(pair.servers()).await;
    uplink.delay(round_trip);
    let distant = uplink.builder().connect().await.expect("answered");
    let mut watch = distant.watch("");
    assert_eq!(watch.changes_now().await, Ok(vec![]));
    // The first call is cancelled before its request arrives, and the second before its answer.
    for (name, limit) in [("a", round_trip / 4), ("b", round_trip * 3 / 4)] {
        lock_all(&clerk, &[name]).await;
        let cancelled = timeout(limit, watch.changes()).await;
        assert!(cancelled.is_err(), "{cancelled:?}");
        sleep(SECOND).await;
        assert_eq!(names(watch.changes().await), [name]);
    }
    assert_eq!(watch.gaps(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_watch_reports_an_outage_and_then_what_has_changed_meanwhile() {
    let pair = Pair::start(PairOptions::memory()).await;
    let clerk = pair.clerk().await;
    let uplink = Uplink::to(pair.servers()).await;
    let limit = 3 * SECOND;
    let watcher = uplink.builder().timeout(limit).connect().await;
    let watcher = watcher.expect("answered");
    let mut watch = watcher.watch("");
    lock_all(&clerk, &["a"]).await;
    assert_eq!(names(watch.changes().await), ["a"]);

    uplink.cut();
    let begun = Instant::now();
    let error = watch.changes().await.expect_err("nobody answers");
    let InspectError::Unavailable(Unavailable::Unanswered { .. }) = error else {
        panic!("{error}");
    };
    assert_eq!(begun.elapsed().as_secs(), (SECOND + limit).as_secs());
    assert!(watch.age() > Some(limit));
    lock_all(&clerk, &["b"]).await;
    uplink.mend();
    assert_eq!(names(watch.changes().await), ["b"]);

    watcher.close().await;
    assert_eq!(watch.changes().await, Err(InspectError::Closed));
}
