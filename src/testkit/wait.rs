//! Waits for conditions. Nothing else in the test kit sleeps.

use std::time::{Duration, Instant};

const SHORTEST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(50);

/// Returns the pause between two checks. The pause grows with the time `waited`, because a
/// condition often calls the servers.
fn pause(waited: Duration) -> Duration {
    (waited / 4).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)
}

/// Waits until `condition` holds. It is evaluated every 2 ms at first, and every 50 ms at last.
///
/// On a paused clock, any amount of simulated time can pass within `timeout`. To limit that too,
/// wrap the wait in [`tokio::time::timeout`].
///
/// # Panics
///
/// If it does not hold within `timeout` of real time. The message names `what` was expected.
///
/// # Cancel safety
///
/// Dropping it drops the condition's current future, and has no other effect.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use lockservice::testkit::wait_until;
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() {
/// let mut checks = 0;
/// wait_until("three checks", Duration::from_secs(5), async || {
///     checks += 1;
///     checks == 3
/// })
/// .await;
/// # }
/// ```
#[track_caller]
pub fn wait_until<C>(what: &str, timeout: Duration, mut condition: C) -> impl Future<Output = ()>
where
    C: AsyncFnMut() -> bool,
{
    let caller = std::panic::Location::caller();
    async move {
        let start = Instant::now();
        // The pauses follow Tokio's clock, so that a test on a paused clock repeats.
        let by_tokio = tokio::time::Instant::now();
        while !condition().await {
            assert!(
                start.elapsed() < timeout,
                "waited {timeout:?} in vain, at {caller}, for: {what}"
            );
            tokio::time::sleep(pause(by_tokio.elapsed())).await;
        }
    }
}

/// Panics with an explanation if Tokio's clock is paused. Tokio has no function that reports this.
pub(super) fn expect_running_clock() {
    let by_tokio = tokio::time::Instant::now();
    let by_system = Instant::now();
    while by_system.elapsed().is_zero() {
        std::hint::spin_loop();
    }
    assert!(
        !by_tokio.elapsed().is_zero(),
        "Tokio's clock is paused, but the test kit's servers run in real time, so every timeout \
         would expire before they reply: use `PairOptions::memory()` or \
         `ClusterOptions::memory(3)`, or do not pause the clock"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_is_a_quarter_of_the_wait_within_bounds() {
        let pauses = [0, 100, 60_000].map(|waited| pause(Duration::from_millis(waited)));
        assert_eq!(pauses, [2, 25, 50].map(Duration::from_millis));
    }

    #[tokio::test]
    #[should_panic(expected = "for: the moon")]
    async fn a_timeout_names_what_was_expected() {
        wait_until("the moon", Duration::from_millis(10), async || false).await;
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_timeout_of_tokio_limits_the_simulated_time_of_a_wait() {
        let limit = Duration::from_secs(30);
        let a_minute = || {
            let start = tokio::time::Instant::now();
            let has_passed = async move || start.elapsed() >= Duration::from_mins(1);
            wait_until("a minute has passed", limit, has_passed)
        };
        a_minute().await;
        assert!(tokio::time::timeout(limit, a_minute()).await.is_err());
    }
}
