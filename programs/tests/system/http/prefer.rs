//! What a poll with `Prefer: grant` responds if a lock is granted during its wait.

use lockservice::testkit::wait_until;
use serde_json::{Value, json};

use super::api::Api;
use crate::support::group::{Group, TIMEOUT};

const PREFER: &str = "Prefer: grant\r\n";

/// Polls for the lock `job`, runs `event` once the session is queued, and returns the response.
async fn poll_during(
    api: &Api,
    session: &str,
    header: &str,
    event: impl Future<Output = u16>,
) -> (u16, Value) {
    let headers = format!("Lock-Session: {session}\r\n{header}");
    let form = "name=job&poll=true&wait=4s";
    let poll = api.send(1, "POST /v1/locks/acquire", &headers, form);
    let (answer, status) = tokio::join!(poll, async {
        api.has_waiters(1, "job", 1).await;
        event.await
    });
    assert_eq!(status, 204);
    let answer = answer.expect("it answers");
    let body = serde_json::from_str(&answer.body).expect("JSON");
    (answer.status, body)
}

/// Hands `job` to a polling session, frees it again, and returns the status of the poll.
async fn hand_over(api: &Api, lease: &str, header: &str) -> u16 {
    let [holder, waiter] = [api.open(0, "").await, api.open(1, lease).await];
    api.acquire(0, &holder, "name=job").await;
    let release = api.release(0, &holder, "name=job");
    let (status, body) = poll_during(api, &waiter, header, release).await;
    let token = api.acquire(0, &waiter, "name=job").await;
    if status == 200 {
        assert_eq!(body, json!({"token": token, "already_held": false}));
    }
    api.release(0, &waiter, "name=job").await;
    status
}

#[tokio::test]
async fn a_poll_returns_its_grant_only_on_request_and_with_a_short_lease() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        for header in [PREFER, "Prefer: a\r\nPrefer: b=1, Grant\r\n"] {
            assert_eq!(hand_over(&api, "lease=10s", header).await, 200);
        }
        for (lease, header) in [
            ("lease=10s", ""),
            ("lease=10s", "Prefer: other\r\n"),
            ("lease=11s", PREFER),
        ] {
            // Any poll returns a grant that comes before its wait has begun.
            let is_queued = async || hand_over(&api, lease, header).await == 202;
            wait_until("a grant ends a poll with 202", TIMEOUT, is_queued).await;
        }
    }
}

#[tokio::test]
async fn a_poll_does_not_return_the_grant_of_another_lock() {
    let api = Api::start(Group::pair()).await;
    let [holder, waiter] = [api.open(0, "").await, api.open(1, "lease=10s").await];
    api.acquire(0, &holder, "name=job").await;
    api.acquire(0, &holder, "name=other").await;
    api.try_acquire(1, &waiter, "name=other&poll=true").await;
    let release = api.release(0, &holder, "name=other");
    let response = poll_during(&api, &waiter, PREFER, release).await;
    assert_eq!(response, (202, json!({"queued": true})));
}
