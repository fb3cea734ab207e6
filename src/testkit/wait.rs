//! Waits for conditions. Nothing else in the test kit sleeps.

use std::panic::Location;
use std::time::{Duration, Instant};

const SHORTEST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(50);

/// Returns the pause between two checks. The pause grows with the time `waited`, because a
/// condition often calls the servers.
fn pause(waited: Duration) -> Duration {
    (waited / 4).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)
}

/// Paces a loop that checks a condition.
///
/// The kit's own methods use this instead of [`wait_until`], because the compiler cannot prove that
/// a future is `Send` if it calls an async closure that borrows.
pub(super) struct Wait<'a> {
    what: &'a str,
    timeout: Duration,
    caller: &'static Location<'static>,
    start: Instant,
    /// The pauses follow Tokio's clock, so that a test on a paused clock repeats.
    start_by_tokio: tokio::time::Instant,
}

impl<'a> Wait<'a> {
    #[track_caller]
    pub(super) fn new(what: &'a str, timeout: Duration) -> Self {
        Self {
            what,
            timeout,
            caller: Location::caller(),
            start: Instant::now(),
            start_by_tokio: tokio::time::Instant::now(),
        }
    }

    /// Sleeps until the next check. Panics once the timeout has passed in real time.
    pub(super) async fn pause(&self) {
        let Self {
            what,
            timeout,
            caller,
            ..
        } = *self;
        assert!(
            self.start.elapsed() < timeout,
            "waited {timeout:?} in vain, at {caller}, for: {what}"
        );
        tokio::time::sleep(pause(self.start_by_tokio.elapsed())).await;
    }
}

/// Waits until `condition` holds. It is evaluated every 2 ms at first, and every 50 ms at last.
///
/// On a paused clock, any amount of simulated time can pass within `timeout`. [`wait_within`]
/// limits simulated time.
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
    let caller = Location::caller();
    async move {
        let wait = Wait {
            caller,
            ..Wait::new(what, timeout)
        };
        while !condition().await {
            wait.pause().await;
        }
    }
}

/// Waits as [`wait_until`] does, but for a `timeout` on Tokio's clock, which may be paused.
///
/// # Panics
///
/// If `condition` does not hold within `timeout`. The message names `what` was expected.
///
/// # Cancel safety
///
/// Dropping it drops the condition's current future, and has no other effect.
#[track_caller]
pub fn wait_within<C>(what: &str, timeout: Duration, condition: C) -> impl Future<Output = ()>
where
    C: AsyncFnMut() -> bool,
{
    let caller = Location::caller();
    async move {
        let waited = tokio::time::timeout(timeout, wait_until(what, Duration::MAX, condition));
        assert!(
            waited.await.is_ok(),
            "waited {timeout:?} in vain, at {caller}, for: {what}"
        );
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
    async fn only_wait_within_counts_simulated_time() {
        let timeout = Duration::from_secs(30);
        let start = tokio::time::Instant::now();
        let is_late = async move || start.elapsed() > 2 * timeout;
        let waited = tokio::spawn(wait_within("the moon", timeout, is_late)).await;
        let message = waited.expect_err("it is too late").to_string();
        assert!(message.contains("for: the moon"), "{message}");
        assert_eq!(start.elapsed(), timeout);
        wait_until("the moon", timeout, is_late).await;
    }
}
