//! What observers and watchers are told.

use std::assert_matches;
use std::time::Duration;

use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use lockservice::testkit::wait_within;
use lockservice::{InspectError, Observation, QueueEntryInfo, Token, Watch, WatchEvent};
use tokio::time::{Instant, timeout};

use super::fixture::{Engine, LONG};

/// The next state. A busy machine may lose contact before it.
async fn holders(observation: &mut Observation) -> Vec<QueueEntryInfo> {
    let mut states = observation.filter_map(|item| std::future::ready(item.ok()));
    let next = timeout(LONG, states.next()).await.expect("in time");
    next.expect("it goes on")
}

async fn leader(observation: &mut Observation) -> (Token, String) {
    let [holder] = &holders(observation).await[..] else {
        panic!("expected one holder");
    };
    let value = holder.value.as_deref().expect("a value");
    (holder.token.expect("it holds"), value.to_owned())
}

async fn events(watch: &mut Watch, count: usize) -> Vec<&'static str> {
    let names = watch.take(count).map_ok(|event| match event {
        WatchEvent::Change(change) => change.event.name(),
        _ => "missed",
    });
    let names = timeout(LONG, names.try_collect()).await.expect("in time");
    names.expect("a server answers")
}

#[tokio::test(start_paused = true)]
async fn an_observer_follows_tokens_and_values_through_a_handover_and_a_failover() {
    for engine in Engine::BOTH {
        let mut replicas = engine.simulate().await;
        let clerk = replicas.clerk(LONG).await;
        let rival = replicas.clerk(LONG).await;
        let mut observation = clerk.observe("db");
        assert_eq!(holders(&mut observation).await, []);
        let first = clerk
            .request("db")
            .value("one")
            .acquire()
            .await
            .expect("it is free");
        assert_eq!(
            leader(&mut observation).await,
            (first.token(), "one".into())
        );

        let second = tokio::spawn(rival.request("db").value("two").acquire());
        wait_within("the rival waits", LONG, async || {
            clerk.show("db").await.is_ok_and(|lock| lock.waiters == 1)
        })
        .await;
        let (seen, released) = tokio::join!(leader(&mut observation), first.release());
        released.expect("it was held");
        let second = second.await.expect("no panic").expect("its turn");
        assert_eq!(seen, (second.token(), "two".into()));

        replicas.kill_leader().await;
        second.set_value("three").await.expect("it is held");
        assert_eq!(
            leader(&mut observation).await,
            (second.token(), "three".into())
        );

        let (last, ()) = tokio::join!(observation.next(), clerk.clone().close());
        assert_eq!(last, Some(Err(InspectError::Closed)));
        assert_eq!(observation.next().await, None);
        let invalid: Vec<_> = rival.observe("").collect().await;
        assert_matches!(invalid[..], [Err(InspectError::InvalidName(_))]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_observer_reports_lost_contact_and_then_the_same_holders_again() {
    const TIMEOUT: Duration = Duration::from_secs(1);
    for engine in Engine::BOTH {
        let mut replicas = engine.simulate().await;
        let holder = replicas.clerk(LONG).await;
        let _held = holder.acquire("db").await.expect("it is free");
        let clerk = replicas.builder().timeout(TIMEOUT);
        let mut observation = clerk.connect_lazily().expect("valid").observe("db");
        let before = holders(&mut observation).await;
        replicas.stop_all();
        let stopped = Instant::now();
        let lost = timeout(LONG, observation.next()).await.expect("in time");
        assert_matches!(lost, Some(Err(InspectError::Unavailable(_))));
        assert_eq!(stopped.elapsed(), TIMEOUT + Duration::from_secs(2));
        for server in replicas.servers().clone().ids() {
            replicas.wake(server);
        }
        assert_eq!(holders(&mut observation).await, before);
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn an_observer_has_all_of_a_thousand_holders_with_the_largest_values() {
    for engine in Engine::BOTH {
        let replicas = engine.start().await;
        let clerk = replicas.clerk(LONG).await;
        let value = |number: usize| format!("{number:01024}");
        let join = |number| {
            clerk
                .request("group")
                .shared()
                .weight(2)
                .value(value(number))
                .acquire()
        };
        let guards = stream::iter(0..1_000).map(join).buffered(64);
        let guards: Vec<_> = guards.try_collect().await.expect("it is shared");
        let expected = guards.iter().enumerate();
        let mut expected: Vec<_> = expected
            .map(|(number, guard)| (Some(guard.token()), Some(value(number)), 2))
            .collect();
        expected.sort();
        let seen = holders(&mut clerk.observe("group")).await.into_iter();
        let seen = seen.map(|it| (it.token, it.value.as_deref().map(str::to_owned), it.weight));
        assert!(seen.eq(expected));
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn more_observers_than_a_connection_has_requests_leave_room_for_calls() {
    for engine in Engine::BOTH {
        let replicas = engine.start().await;
        let clerk = replicas.clerk(LONG).await;
        let mut waiting = Vec::new();
        for _ in 0..1_100 {
            let mut observation = clerk.observe("db");
            holders(&mut observation).await;
            // The observers ignore errors, and so have no time limit: on a busy machine, the first
            // observer waits a long time for the last one to start.
            let mut states = observation.filter_map(|item| std::future::ready(item.ok()));
            waiting.push(tokio::spawn(async move { states.next().await }));
        }
        let guard = clerk
            .request("db")
            .value("one")
            .acquire()
            .await
            .expect("it is free");
        let seen = timeout(LONG, try_join_all(waiting)).await.expect("in time");
        for holders in seen.expect("no panic") {
            let holders = holders.expect("it goes on");
            let told = holders.iter().map(|it| (it.token, it.value.as_deref()));
            assert!(told.eq([(Some(guard.token()), Some("one"))]), "{holders:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_reports_the_shortest_holds_and_says_what_a_failover_hid() {
    for engine in Engine::BOTH {
        let mut replicas = engine.simulate().await;
        let clerk = replicas.clerk(LONG).await;
        let mut watch = clerk.watch("jobs/");
        assert_eq!(watch.changes_now().await, Ok(vec![]));
        for _ in 0..40 {
            let guard = clerk.acquire("jobs/1").await.expect("it is free");
            guard.set_value("busy").await.expect("it is held");
            guard.release().await.expect("it was held");
        }
        let expected = ["granted", "updated", "ended"].repeat(40);
        assert_eq!(events(&mut watch, 120).await, expected);

        let guard = clerk.acquire("jobs/1").await.expect("it is free");
        let rival = replicas.clerk(LONG).await;
        let waiter = tokio::spawn(rival.request("jobs/1").acquire());
        assert_eq!(events(&mut watch, 2).await, ["granted", "queued"]);
        waiter.abort();
        assert_eq!(events(&mut watch, 1).await, ["left"]);

        replicas.kill_leader().await;
        guard.set_value("later").await.expect("it is held");
        clerk.lock("jobs/2").await.expect("an answer");
        assert_eq!(events(&mut watch, 3).await, ["missed", "updated", "locked"]);
        assert_eq!(watch.gaps(), 1);
        clerk.close().await;
        assert_eq!(watch.collect::<Vec<_>>().await, [Err(InspectError::Closed)]);
    }
}
