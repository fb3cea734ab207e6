//! Both servers of a pair are paused, and one of them wakes up first.

use std::time::Duration;

use lockservice_test_support::testbed::Testbed;
use rustix::process::Signal;
use tokio::time::sleep;

use crate::support::group::Group;

/// Longer than half of the default peer timeout, so each server notices it.
const PAUSE: Duration = Duration::from_secs(1);

/// Returns a pair with the lock `a`, in which the server `first` has found its peer silent.
async fn stranded(first: usize) -> Group {
    let mut pair = Group::pair().with(&["--drain-timeout=1h".to_owned()]);
    pair.start_all().await;
    pair.lockc(&["lock", "a"]).assert().success();
    for server in 0..2 {
        pair.signal(server, Signal::STOP);
    }
    sleep(PAUSE).await;
    pair.signal(first, Signal::CONT);
    pair.logs(first, "it keeps its state").await;
    pair
}

fn text(pair: &Testbed, args: &[&str]) -> String {
    let output = pair.lockc(args).output().expect("lockc runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[tokio::test]
async fn a_pair_keeps_its_locks_through_overlapping_pauses() {
    for first in 0..2 {
        let pair = stranded(first).await;
        assert_eq!(pair.get(first, "/readyz").await.status, 503);
        let health = ["health", &pair.addresses[first]];
        pair.lockc(&health).assert().code(1);

        pair.signal(1 - first, Signal::CONT);
        pair.logs(first, "has kept its state").await;
        pair.wait_until_whole();
        pair.lockc(&["lock", "a"]).assert().code(1);
        assert!(!pair.log(first).contains("cut off"), "{}", pair.log(first));
    }
}

#[tokio::test]
async fn a_paused_server_with_a_silent_peer_refuses_calls_and_needs_no_timeout_to_stop() {
    for first in 0..2 {
        let mut pair = stranded(first).await;
        let only = ["--servers", &pair.addresses[first], "--no-discovery"];
        let refused = text(&pair, &[&only[..], &["--timeout=1s", "lock", "b"]].concat());
        assert!(refused.contains("not ready"), "{refused}");

        pair.terminate(first).await;
        let log = pair.log(first);
        assert!(log.contains("has not confirmed the handover"), "{log}");
        for timed_out in ["stopped before", "stopped with"] {
            assert!(!log.contains(timed_out), "{log}");
        }
    }
}
