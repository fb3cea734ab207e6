//! The blocking read of a lock.

use std::time::{Duration, Instant};

use futures::future::try_join_all;
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::api::Api;
use crate::support::group::{Group, TIMEOUT};

async fn observe(api: &Api, server: usize, known: &Value, wait: &str) -> Value {
    let version = known["version"].as_str().unwrap_or_default();
    let line = format!("GET /v1/locks/observe?name=a&version={version}&wait={wait}");
    let answer = timeout(TIMEOUT, api.ask(server, &line, "", "")).await;
    let (status, state) = answer.expect("it does not wait for an hour");
    assert_eq!(status, 200, "{state}");
    state
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_read_returns_when_the_holders_change_at_any_server_and_after_a_failover() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let clerk = api.group.clerk().await;
        let free = observe(&api, 0, &Value::Null, "1h").await;
        assert_eq!(free["holders"], json!([]));

        let (held, guard) = tokio::join!(observe(&api, 1, &free, "1h"), async {
            let begun = Instant::now();
            assert_eq!(observe(&api, 1, &free, "200ms").await, free);
            assert!(begun.elapsed() >= Duration::from_millis(200));
            clerk.request("a").value("one").acquire().await
        });
        let guard = guard.expect("it is free");
        assert_eq!(held["holders"][0]["token"], guard.token().get());
        assert_eq!(observe(&api, 0, &free, "1h").await, held, "between reads");

        let (updated, ()) = tokio::join!(observe(&api, 1, &held, "1h"), async {
            let waiter = api.open(1, "").await;
            assert_eq!(api.try_acquire(1, &waiter, "name=a&wait=50ms").await.0, 409);
            api.group.signal(0, Signal::KILL);
            assert_eq!(observe(&api, 1, &held, "0s").await, held);
            guard.set_value("two").await.expect("it is held");
        });
        assert_eq!(updated["holders"][0]["value"], "two");
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_read_has_all_holders_of_a_large_group() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let request = api.group.clerk().await.request("a").shared();
        let join = |number| request.clone().value(format!("{number:0200}")).acquire();
        let _members = try_join_all((0..1_000).map(join)).await.expect("shared");
        let state = observe(&api, 1, &Value::Null, "0s").await;
        assert_eq!(state["holders"].as_array().map(Vec::len), Some(1_000));
    }
}

#[tokio::test]
async fn a_read_says_whether_a_lock_is_held_also_without_an_owner() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let clerk = api.group.clerk().await;
        let free = observe(&api, 1, &Value::Null, "0s").await;
        assert_eq!(clerk.lock("a").await, Ok(true));
        let unowned = observe(&api, 1, &free, "1h").await;
        assert_eq!(clerk.unlock("a").await, Ok(true));
        let _guard = clerk.acquire("a").await.expect("it is free");
        let owned = observe(&api, 1, &unowned, "1h").await;
        let states = [free, unowned, owned].map(|mut it| it["state"].take());
        assert_eq!(states, ["free", "plain", "owned"]);
    }
}
