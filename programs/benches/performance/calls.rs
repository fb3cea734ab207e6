//! Makes calls from this process while something else is measured.

use std::time::{Duration, Instant};

use futures::{StreamExt as _, stream};
use lockservice::Clerk;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

pub(crate) const IN_FLIGHT: usize = 256;

/// Takes unowned locks whose names are numbers, padded to `name_bytes`.
pub(crate) async fn fill(clerk: &Clerk, locks: usize, name_bytes: usize) {
    let lock = async |number| {
        let taken = clerk.lock(&format!("{number:0name_bytes$}")).await;
        assert!(taken.expect("an answer"), "nobody else takes it");
    };
    let numbers = stream::iter(0..locks);
    numbers.for_each_concurrent(IN_FLIGHT, lock).await;
}

/// A client that acquires and releases a lock without a pause.
pub(crate) struct Bystander {
    task: JoinHandle<Duration>,
    stop: CancellationToken,
}

impl Bystander {
    pub(crate) async fn start(clerk: Clerk) -> Self {
        // The first call may have to open a session, so it is not measured.
        acquire_and_release(&clerk).await;
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            let mut slowest = Duration::ZERO;
            while !stopped.is_cancelled() {
                slowest = slowest.max(acquire_and_release(&clerk).await);
            }
            // One more round measures calls that began after whatever the caller did.
            slowest.max(acquire_and_release(&clerk).await)
        });
        Self { task, stop }
    }

    pub(crate) async fn slowest_call(self) -> Duration {
        self.stop.cancel();
        self.task.await.expect("no call fails")
    }
}

/// Returns the time of the slower call.
async fn acquire_and_release(clerk: &Clerk) -> Duration {
    let asked = Instant::now();
    let guard = clerk.acquire("bystander").await.expect("a grant");
    let granted = Instant::now();
    guard.release().await.expect("it is still held");
    granted.elapsed().max(granted - asked)
}
