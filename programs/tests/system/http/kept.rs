//! A holder that keeps its connection, as the pools of stock clients do.

use std::time::Duration;

use futures::future::join_all;
use lockservice_test_support::http::{Connection, Request};
use tokio::time::sleep;

use super::api::Api;
use crate::support::group::Group;

/// Long enough for a connection to become old, and for a pause after that.
const SECONDS: u64 = 70;

/// Renews a session. Returns whether the response keeps the connection.
async fn renew(connection: &mut Connection, session: &str) -> bool {
    let request = Request::new("POST /v1/sessions/renew").session(session);
    let response = connection.ask(request.body("")).await;
    let response = response.expect("the connection is not closed without notice");
    assert!(
        response.status == 200 && !response.body.is_empty(),
        "{response:?}"
    );
    !response.is_closing()
}

/// Renews after each pause, without a retry. Returns how many connections that has taken.
async fn hold(api: &Api, pause: u64) -> usize {
    let session = api.open(0, "lease=120").await;
    let mut kept = None;
    let mut connections = 0;
    for renewal in 0..=SECONDS.div_ceil(pause) {
        if renewal > 0 {
            sleep(Duration::from_secs(pause)).await;
        }
        if kept.is_none() {
            kept = Some(api.connect(0).await);
            connections += 1;
        }
        if !renew(kept.as_mut().expect("it is connected"), &session).await {
            kept = None;
        }
    }
    connections
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn no_renewal_fails_on_a_kept_connection_whatever_the_pause() {
    let (pair, cluster) = tokio::join!(Api::start(Group::pair()), Api::start(Group::cluster()));
    let holders = [&pair, &cluster].map(|api| [10, 30, 60].map(|pause| hold(api, pause)));
    assert_eq!(join_all(holders.into_iter().flatten()).await, [2; 6]);
}
