//! An acquire without a session, and what an acquire with a shared one says.

use futures::future::join_all;
use lockservice::testkit::wait_until;
use lockservice_test_support::http::Request;
use rustix::process::Signal;
use serde_json::json;

use super::api::Api;
use crate::support::group::{Group, TIMEOUT};

async fn sessions(api: &Api) -> u64 {
    let metrics = api.group.get(0, "/metrics").await.body;
    let mut lines = metrics.lines();
    let count = lines.find_map(|line| line.strip_prefix("lockd_sessions "));
    let count = count.and_then(|it| it.split('.').next()?.parse().ok());
    count.expect("a number")
}

async fn has_sessions(api: &Api, count: u64) {
    let has = async || sessions(api).await == count;
    wait_until("the other sessions are closed", TIMEOUT, has).await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn handlers_without_a_session_exclude_each_other() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let balance = std::cell::Cell::new(0);
        let deposit = async |number: usize| {
            let form = "name=account/7&lease=1h&wait=1m&session_name=handler";
            let (status, grant) = api.try_acquire(number % 2, "", form).await;
            assert_eq!(status, 200, "{grant}");
            assert_eq!(grant["lease_seconds"], 3_600);
            let session = grant["session"].as_str().expect("a secret");
            let read = balance.get();
            let (_, renewed) = api.ask(0, "POST /v1/sessions/renew", session, "").await;
            assert_eq!(renewed["tokens"], json!([grant["token"]]));
            let (_, lock) = api.ask(1, "GET /v1/lock?name=account/7", "", "").await;
            assert_eq!(lock["holders"][0]["session_name"], "handler");
            balance.set(read + 1);
            assert_eq!(api.ask(1, "DELETE /v1/sessions", session, "").await.0, 204);
        };
        join_all((0..10).map(deposit)).await;
        assert_eq!(balance.get(), 10);
    }
}

#[tokio::test]
async fn a_refusal_and_an_abandoned_wait_leave_no_session() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start_on_sockets(group.with(&["--max-locks=3".to_owned()])).await;
        api.acquire(0, "", "name=a&lease=1h").await;
        for form in ["name=a&lease=1h", "name=a&lease=1h&wait=50ms"] {
            let (status, refused) = api.try_acquire(1, "", form).await;
            assert_eq!((status, &refused["error"]), (409, &"held".into()));
            has_sessions(&api, 1).await;
        }
        let request = Request::new("POST /v1/locks/acquire?name=a&lease=1h&wait=1h");
        let waiter = api.begin(1, request).await;
        api.has_waiters(0, "a", 1).await;
        let full = api.send(1, "POST /v1/locks/acquire", "", "name=b&lease=1h");
        assert_eq!(full.await.expect("it answers").status, 503);
        has_sessions(&api, 2).await;
        drop(waiter);
        api.has_waiters(0, "a", 0).await;
        has_sessions(&api, 1).await;
    }
}

/// Otherwise a rolling restart would leave a waiter that nobody knows, and it would get the lock.
#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_server_that_is_stopped_closes_the_sessions_of_its_waiting_requests() {
    for stopped in [0, 1] {
        for group in [Group::pair(), Group::cluster()] {
            let api = Api::start_on_sockets(group).await;
            let other = 1 - stopped;
            api.acquire(0, "", "name=a&lease=1h").await;
            let request = Request::new("POST /v1/locks/acquire?name=a&lease=1h&wait=1h");
            let _waiter = api.begin(stopped, request).await;
            api.has_waiters(other, "a", 1).await;
            api.group.signal(stopped, Signal::TERM);
            api.has_waiters(other, "a", 0).await;
        }
    }
}

#[tokio::test]
async fn an_acquire_needs_either_a_session_or_a_lease() {
    let api = Api::start(Group::pair()).await;
    let session = api.open(0, "").await;
    for (session, form, error) in [
        ("", "name=a", "no_session"),
        (&session, "name=a&lease=9s", "invalid"),
        ("no-secret", "name=a&lease=9s", "invalid"),
        (&session, "name=a&session_name=x", "invalid"),
    ] {
        let (status, refused) = api.try_acquire(0, session, form).await;
        assert_eq!((status, &refused["error"]), (400, &error.into()), "{form}");
    }
}

#[tokio::test]
async fn every_wrong_lease_is_told_the_same_range() {
    let api = Api::start(Group::pair()).await;
    for line in ["POST /v1/sessions", "POST /v1/locks/acquire"] {
        let overflow = "18446744073709551615s+1000000000ns";
        for lease in ["4h", "500ms", "1.5", "0", "soon", overflow] {
            let (status, refused) = api.ask(0, line, "", &format!("name=a&lease={lease}")).await;
            let range = "whole number of seconds, from 1 second to 1 hour";
            assert_eq!(status, 400);
            assert!(refused["message"].to_string().contains(range), "{refused}");
        }
    }
}

#[tokio::test]
async fn all_acquires_of_a_session_but_the_first_say_that_it_held_the_lock() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let session = api.open(0, "").await;
        for form in ["name=a", "name=b&wait=1m"] {
            let grants = join_all((0..10).map(|_| api.try_acquire(0, &session, form))).await;
            let count = |held| {
                grants
                    .iter()
                    .filter(|it| it.1["already_held"] == held)
                    .count()
            };
            assert_eq!((count(false), count(true)), (1, 9), "{grants:?}");
            let (_, again) = api.try_acquire(1, &session, form).await;
            assert_eq!(again["already_held"], true);
        }
        let other = api.open(1, "").await;
        let ((_, waited), _) = tokio::join!(api.try_acquire(1, &other, "name=a&wait=1m"), async {
            api.has_waiters(0, "a", 1).await;
            api.release(0, &session, "name=a").await
        });
        assert_eq!(waited["already_held"], false);
    }
}
