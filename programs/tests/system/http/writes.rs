//! What requests write to the log.

use lockservice::testkit::wait_until;

use super::api::Api;
use crate::support::group::{Group, TIMEOUT};

async fn last_op(api: &Api) -> u64 {
    let reports = api.group.reports(TIMEOUT).await.into_iter();
    let ops = reports.map(|report| report.status.expect("it answers").op.0);
    ops.max().expect("there are servers")
}

/// Checks that `requests` write `expected` commands. The leader adds one when its clock has
/// advanced, so they are repeated until that does not happen.
async fn assert_writes(api: &Api, expected: u64, requests: impl AsyncFn()) {
    wait_until(
        &format!("they write {expected} commands"),
        TIMEOUT,
        async || {
            let before = last_op(api).await;
            requests().await;
            last_op(api).await - before == expected
        },
    )
    .await;
}

#[tokio::test]
async fn a_lock_costs_two_writes_and_a_renewal_none() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let holder = api.open(0, "lease=1h").await;
        let other = api.open(0, "lease=1h").await;
        let token = api.acquire(0, &holder, "name=held").await;
        for server in [0, 1] {
            let reads = async || {
                let (_, renewed) = api
                    .ask(server, "POST /v1/sessions/renew", &holder, "")
                    .await;
                assert_eq!(renewed["tokens"][0], token);
                assert_eq!(api.acquire(server, &holder, "name=held").await, token);
                assert_eq!(api.try_acquire(server, &other, "name=held").await.0, 409);
            };
            assert_writes(&api, 0, reads).await;
            let cycle = async || {
                api.acquire(server, &holder, "name=job").await;
                api.release(server, &holder, "name=job").await;
            };
            assert_writes(&api, 2, cycle).await;
            let handover = async || {
                api.acquire(server, &holder, "name=job").await;
                tokio::join!(api.acquire(server, &other, "name=job&wait=1m"), async {
                    api.has_waiters(server, "job", 1).await;
                    api.release(server, &holder, "name=job").await
                });
                api.release(server, &other, "name=job").await;
            };
            assert_writes(&api, 4, handover).await;
        }
    }
}
