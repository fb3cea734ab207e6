//! Makes up for the rounding of a saved state, so that no retention ends early.
//!
//! Files and logs have their dates in seconds, and files also the time that a retention has left.
//! Both are rounded down.

use std::time::Duration;

/// The most time that a retention can have left, if it was saved with `seconds`, and the dates
/// differ by `age` since.
#[must_use]
pub const fn saved_time_left(seconds: u64, age: u64) -> Duration {
    Duration::from_secs(seconds.saturating_add(1)).saturating_sub(least_time(age))
}

/// The least time that can have passed between two dates that differ by `age`.
pub(super) const fn least_time(age: u64) -> Duration {
    Duration::from_secs(age.saturating_sub(1))
}
