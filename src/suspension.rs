//! How long the machine was suspended.
//!
//! Durations are measured by Tokio's clock, which tests pause and simulations advance. Linux and
//! macOS stop that clock while a machine is suspended. Other machines keep running meanwhile, and
//! leases expire there. So code that measures a lease, or the silence of a peer, adds the suspended
//! time to Tokio's clock.

use std::sync::LazyLock;
use std::time::Duration;

use crate::platform::Clock;

/// An upper bound of the difference between two clocks that comes from rounding their ticks to
/// nanoseconds.
const ROUNDING: Duration = Duration::from_micros(1);

/// How long the machine was suspended since this was first called.
///
/// Exactly zero if it was not, so that a simulation repeats.
pub(crate) fn suspended() -> Duration {
    let suspended = measured();
    #[cfg(test)]
    let suspended = suspended + tests::PRETENDED.get();
    suspended
}

fn measured() -> Duration {
    // `Clock::Awake` is read first for the baseline, and last for the current value. A pause
    // between two readings thus only lowers the result, and is never taken for a suspension.
    static BEFORE: LazyLock<Duration> = LazyLock::new(|| {
        let awake = Clock::Awake.read();
        Clock::Boot.read().saturating_sub(awake) + ROUNDING
    });
    let before = *BEFORE;
    let all = Clock::Boot.read();
    let suspended = all.saturating_sub(Clock::Awake.read());
    suspended.saturating_sub(before)
}

#[cfg(test)]
pub(crate) mod tests {
    use std::cell::Cell;

    use super::*;

    thread_local! {
        pub(super) static PRETENDED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    }

    /// Pretends, on this thread, that the machine was suspended for `span`.
    pub(crate) fn suspend(span: Duration) {
        PRETENDED.set(PRETENDED.get() + span);
    }

    #[test]
    fn a_machine_that_runs_was_not_suspended_for_a_nanosecond() {
        for _ in 0..100_000 {
            assert_eq!(suspended(), Duration::ZERO);
        }
    }
}
