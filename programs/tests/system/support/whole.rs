//! Waits until any server can be lost, in whichever way a test asks for the status.

use std::fmt::Debug;
use std::time::Duration;

use lockservice::clerk::{ServerReport, is_whole};
use lockservice_test_support::http::Response;
use serde_json::Value;
use tokio::time::{Instant, sleep};

/// A fetch may start a process, so the pause between two grows with the wait.
const SHORTEST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

/// Repeats `fetch` until its status says that the servers are whole, and returns that status.
pub(crate) async fn wait_until_whole<S: Status>(
    timeout: Duration,
    mut fetch: impl AsyncFnMut() -> S,
) -> S {
    let begun = Instant::now();
    loop {
        let status = fetch().await;
        if status.is_whole() {
            return status;
        }
        let waited = begun.elapsed();
        assert!(waited < timeout, "not whole after {waited:?}: {status:?}");
        sleep((waited / 4).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)).await;
    }
}

pub(crate) trait Status: Debug {
    fn is_whole(&self) -> bool;
}

/// The output of `lockc status --json`.
impl Status for Value {
    fn is_whole(&self) -> bool {
        self["whole"] == true
    }
}

impl Status for Vec<ServerReport> {
    fn is_whole(&self) -> bool {
        is_whole(self)
    }
}

/// The answer to `GET /whole`.
impl Status for Response {
    fn is_whole(&self) -> bool {
        self.status == 200
    }
}
