//! Busy polling: checking for the next message for a while before the thread parks.
//!
//! A thread that polls needs no wake-up when the message arrives. But it keeps a core busy, and
//! with more busy threads than cores it delays the very process that it waits for.

use std::convert::Infallible;
use std::future::pending;
use std::time::{Duration, Instant};

use tokio::task::yield_now;

/// Keeps the runtime from parking for `window`. A driver awaits this beside its inboxes.
pub(super) async fn busy_poll(window: Duration) -> Infallible {
    // The window is timed by the system's clock, because a paused Tokio clock stands still while a
    // task is ready.
    let begun = (!window.is_zero()).then(Instant::now);
    while begun.is_some_and(|begun| begun.elapsed() < window) {
        // The runtime polls its sockets before it resumes a task that has yielded.
        yield_now().await;
        std::thread::yield_now();
    }
    pending().await
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    /// A paused clock advances only when the runtime would park.
    #[tokio::test(start_paused = true)]
    async fn the_runtime_parks_only_after_the_window() {
        let window = Duration::from_millis(50);
        let begun = Instant::now();
        assert!(timeout(window, busy_poll(window)).await.is_err());
        assert!(begun.elapsed() >= window);
    }
}
