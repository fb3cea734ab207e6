//! A client far from the servers, with one address.

use std::time::Duration;

use lockservice::testkit::{Direction, Proxy};

use super::pair::{Pair, TIMEOUT};
use crate::support::lockc::Lockc;

#[tokio::test]
async fn a_client_300_ms_away_runs_a_job_under_a_free_lock() {
    let pair = Pair::alone().await;
    let proxy = Proxy::start(pair.addresses[0].parse().expect("an address")).await;
    let proxy = proxy.expect("a proxy");
    for direction in [Direction::Requests, Direction::Replies] {
        proxy.delay(direction, Duration::from_millis(300));
    }
    let mut lockc = Lockc::at(proxy.addr()).into_tokio();
    lockc.args(pair.ca.client("distant").options());
    lockc.args("--no-discovery run -n --timeout 30s --lease 1m x true".split(' '));
    let output = tokio::time::timeout(TIMEOUT, lockc.output()).await;
    let output = output.expect("it ends").expect("lockc runs");
    assert!(output.status.success(), "{output:?}");
}
