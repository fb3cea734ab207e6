//! How the requests of one session, and of several, share locks.

use futures::future::join_all;
use lockservice_test_support::http::Request;
use rustix::process::Signal;
use serde_json::json;

use super::api::Api;
use crate::support::group::Group;

/// They reach both servers, which know nothing of each other's requests.
#[tokio::test]
async fn a_session_that_asks_many_times_at_once_acquires_each_lock_once() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let session = api.open(0, "").await;
        let ask = async |number: usize| {
            let lock = number % 3;
            let wait = number % 2 * 60;
            let form = format!("name=lock-{lock}&permits=5&wait={wait}s");
            (lock, api.acquire(number % 2, &session, &form).await)
        };
        let mut acquired = join_all((0..24).map(ask)).await;
        acquired.sort_unstable();
        acquired.dedup();
        assert_eq!(acquired.len(), 3, "{acquired:?}");
        let (_, locks) = api.ask(1, "GET /v1/locks", "", "").await;
        for lock in locks["locks"].as_array().expect("a list") {
            let holders = lock["holders"].as_array().map(Vec::len);
            assert_eq!((holders, &lock["waiters"]), (Some(1), &0.into()), "{lock}");
        }
        let (status, renewed) = api.ask(1, "POST /v1/sessions/renew", &session, "").await;
        let tokens = renewed["tokens"].as_array().map(Vec::len);
        assert_eq!((status, tokens), (200, Some(3)));
    }
}

#[tokio::test]
async fn the_next_waiter_gets_the_lock_of_a_session_whose_lease_ends() {
    let api = Api::start(Group::pair()).await;
    let silent = api.open(0, "lease=3s").await;
    let token = api.acquire(0, &silent, "name=job").await;
    let waiter = api.open(1, "").await;
    assert!(api.acquire(1, &waiter, "name=job&wait=60s").await > token);
    let (status, ended) = api.try_acquire(0, &silent, "name=job").await;
    assert_eq!((status, &ended["error"]), (410, &"session_ended".into()));
    let metrics = api.group.get(1, "/metrics").await.body;
    assert!(
        metrics.contains("lockd_acquire_wait_seconds_count 1\n"),
        "{metrics}"
    );
}

#[tokio::test]
async fn a_client_that_hangs_up_continues_at_its_place_in_the_queue() {
    let api = Api::start(Group::pair()).await;
    let [holder, first, second] = [
        api.open(0, "").await,
        api.open(0, "").await,
        api.open(0, "").await,
    ];
    api.acquire(0, &holder, "name=job").await;
    let request = Request::new("POST /v1/locks/acquire?name=job&wait=60s").session(&first);
    let connection = api.begin(0, request).await;
    api.has_waiters(0, "job", 1).await;
    drop(connection);

    let waits = async {
        let token = api.acquire(0, &second, "name=job&wait=60s").await;
        (token, api.release(0, &second, "name=job").await)
    };
    let retries = async {
        api.has_waiters(0, "job", 2).await;
        api.release(0, &holder, "name=job").await;
        let token = api.acquire(1, &first, "name=job&wait=60s").await;
        (token, api.release(1, &first, "name=job").await)
    };
    let (second, first) = tokio::join!(waits, retries);
    assert!(first.0 < second.0);
    assert_eq!((first.1, second.1), (204, 204));
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_waiter_whose_server_was_paused_for_the_default_lease_queues_again() {
    let api = Api::start(Group::cluster()).await;
    let [holder, waiter] = [api.open(0, "lease=1h").await, api.open(0, "lease=1h").await];
    let token = api.acquire(0, &holder, "name=job").await;
    let pauses = async {
        api.has_waiters(0, "job", 1).await;
        api.group.signal(1, Signal::STOP);
        api.has_waiters(0, "job", 0).await;
        api.group.signal(1, Signal::CONT);
        api.has_waiters(0, "job", 1).await;
        api.release(0, &holder, "name=job").await
    };
    let (next, released) = tokio::join!(api.acquire(1, &waiter, "name=job&wait=2m"), pauses);
    assert!(next > token && released == 204);

    // If the pause outlasts the wait, the request ends with `held`, like any wait that times out.
    let pauses = async {
        api.has_waiters(0, "job", 1).await;
        api.group.signal(1, Signal::STOP);
        api.has_waiters(0, "job", 0).await;
        api.group.signal(1, Signal::CONT);
    };
    let ((_, refused), ()) = tokio::join!(api.try_acquire(1, &holder, "name=job&wait=8s"), pauses);
    assert_eq!(refused["error"], "held", "{refused}");
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn who_has_waited_in_vain_is_not_in_the_queue() {
    let api = Api::start(Group::pair()).await;
    let [holder, other] = [api.open(0, "").await, api.open(1, "").await];
    api.acquire(0, &holder, "name=job").await;
    let (status, _) = api.try_acquire(1, &other, "name=job&wait=0.2").await;
    assert_eq!(status, 409);
    let (_, lock) = api.ask(0, "GET /v1/lock?name=job", "", "").await;
    assert_eq!(lock["waiters"], 0, "{lock}");

    // If another request withdraws the session from the queue, the waiting request reports that.
    let waits = api.try_acquire(1, &other, "name=job&wait=60s");
    let leaves = async {
        api.has_waiters(0, "job", 1).await;
        api.release(0, &other, "name=job").await
    };
    let ((status, withdrawn), left) = tokio::join!(waits, leaves);
    assert_eq!((status, left), (409, 204));
    assert_eq!(withdrawn["error"], "withdrawn");
}

#[tokio::test]
async fn a_session_has_a_lock_in_one_mode() {
    let api = Api::start(Group::pair()).await;
    let [one, other] = [api.open(0, "").await, api.open(1, "").await];
    api.acquire(0, &one, "name=data&mode=shared").await;
    api.acquire(0, &other, "name=data&mode=shared").await;
    let (status, refused) = api.try_acquire(0, &one, "name=data").await;
    assert_eq!((status, &refused["error"]), (409, &"other_mode".into()));
    assert_eq!(api.ask(0, "DELETE /v1/sessions", &one, "").await.0, 204);
    assert_eq!(api.release(1, &other, "name=data").await, 204);
    api.acquire(1, &other, "name=data").await;
}

/// Their requests go on while others of the session end.
#[tokio::test]
async fn a_session_may_wait_for_several_locks_at_once() {
    let api = Api::start(Group::pair()).await;
    let [holder, waiter] = [api.open(0, "").await, api.open(0, "").await];
    let locks = ["a", "b", "c"].map(|name| format!("name={name}&wait=60s"));
    for lock in &locks {
        api.acquire(0, &holder, lock).await;
    }
    let waits = locks.iter().enumerate();
    let waits = waits.map(|(number, lock)| api.acquire(number % 2, &waiter, lock));
    let releases = async {
        for name in ["c", "a", "b"] {
            api.has_waiters(0, name, 1).await;
            api.release(0, &holder, &format!("name={name}")).await;
        }
    };
    let (tokens, ()) = tokio::join!(join_all(waits), releases);
    assert!(tokens[2] < tokens[0] && tokens[0] < tokens[1], "{tokens:?}");
}

#[tokio::test]
async fn a_poll_keeps_its_place_when_its_wait_ends() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let holder = api.open(0, "").await;
        let first = api.open(0, "").await;
        let second = api.open(0, "").await;
        let token = api
            .acquire(0, &holder, r#"{"name": "job", "poll": true}"#)
            .await;
        let poll = async |session: &str, more: &str| {
            api.try_acquire(1, session, &format!("name=job&poll=true&{more}"))
                .await
        };
        let queued = (202, json!({"queued": true}));
        assert_eq!(poll(&first, "").await, queued);
        assert_eq!(poll(&second, "").await, queued);
        assert_eq!(poll(&first, "wait=0.01").await, queued);
        assert_eq!(poll(&first, "mode=shared").await.1["error"], "other_mode");
        assert_eq!(poll("", "lease=9s").await.1["error"], "invalid");
        api.release(0, &holder, "name=job").await;
        assert_eq!(poll(&second, "").await, queued);
        assert!(poll(&first, "").await.1["token"].as_u64() > Some(token));
        api.release(0, &second, "name=job").await;
        api.has_waiters(0, "job", 0).await;
    }
}
