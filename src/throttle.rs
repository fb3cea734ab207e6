//! Throttles warnings that repeat: each is logged at once, and then once a minute with a count.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::poison::locked;

/// How often a lasting warning is logged. A minute: the log shows that it lasted, but does not fill
/// up.
const INTERVAL: Duration = Duration::from_mins(1);

/// Decides whether a warning of one kind is logged.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    logged: Option<Instant>,
    skipped: u64,
}

impl Throttle {
    /// Counts a warning. If it must be logged, returns the number of skipped ones before it.
    pub(crate) fn pass(&mut self, now: Instant) -> Option<Skipped> {
        if !self.is_silent_for(INTERVAL, now) {
            self.skipped += 1;
            return None;
        }
        self.logged = Some(now);
        Some(Skipped(std::mem::take(&mut self.skipped)))
    }

    /// Whether no warning has come for a whole interval. Warnings are skipped only in the interval
    /// after a logged one, so the last of them is that old after two intervals.
    fn is_over(&self, now: Instant) -> bool {
        let intervals = if self.skipped == 0 { 1 } else { 2 };
        self.is_silent_for(intervals * INTERVAL, now)
    }

    /// Whether nothing was logged in the last `time`.
    fn is_silent_for(&self, time: Duration, now: Instant) -> bool {
        let is_past = |logged| now.saturating_duration_since(logged) >= time;
        self.logged.is_none_or(is_past)
    }
}

/// The number of skipped warnings of a kind. Displayed at the end of the next logged one, and empty
/// if there were none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Skipped(u64);

impl fmt::Display for Skipped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            0 => Ok(()),
            count => write!(f, " (and {count} more since this was last logged)"),
        }
    }
}

/// The maximum number of kinds that are distinguished. A full table forgets the kinds that have
/// ended, with their counts. If none has, all further kinds count as one.
const MAX_KINDS: usize = 64;

/// The warnings of one server.
#[derive(Debug, Default)]
pub(crate) struct Warnings(Mutex<BTreeMap<String, Throttle>>);

impl Warnings {
    /// Counts a warning of the kind `what`. If it must be logged, returns the number of skipped
    /// ones before it.
    ///
    /// `what` must contain no time and no counter, or each repetition is a new kind.
    pub(crate) fn pass(&self, what: &str) -> Option<Skipped> {
        let now = Instant::now();
        let mut known = locked(&self.0);
        if known.len() >= MAX_KINDS && !known.contains_key(what) {
            known.retain(|_, throttle| !throttle.is_over(now));
        }
        if let Some(throttle) = known.get_mut(what) {
            return throttle.pass(now);
        }
        let what = if known.len() < MAX_KINDS { what } else { "" };
        known.entry(what.to_owned()).or_default().pass(now)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[test]
    fn a_warning_is_logged_at_once_and_then_every_minute_with_a_count() {
        let mut throttle = Throttle::default();
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(throttle.pass(start), Some(Skipped(0)));
        for seconds in 1..60 {
            assert_eq!(throttle.pass(after(seconds)), None);
        }
        let logged = throttle.pass(after(60)).expect("a minute has passed");
        assert_eq!(
            logged.to_string(),
            " (and 59 more since this was last logged)"
        );
        assert_eq!(throttle.pass(after(61)), None);
        // The first warning after a quiet period reports the warnings skipped before that period.
        assert_eq!(throttle.pass(after(1_000)), Some(Skipped(1)));
        let logged = throttle.pass(after(2_000)).expect("a minute has passed");
        assert_eq!(logged.to_string(), "");
    }

    #[tokio::test(start_paused = true)]
    async fn one_kind_of_warning_does_not_hide_another() {
        let warnings = Warnings::default();
        assert!(warnings.pass("a").is_some());
        assert!(warnings.pass("a").is_none() && warnings.pass("b").is_some());
        advance(INTERVAL).await;
        assert_eq!(warnings.pass("a"), Some(Skipped(1)));
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_limited_number_of_warnings_is_kept() {
        let warnings = Warnings::default();
        let logged = |range: std::ops::Range<usize>| {
            let passed = range.filter(|number| warnings.pass(&number.to_string()).is_some());
            passed.count()
        };
        assert_eq!(logged(0..1_000), MAX_KINDS + 1);
        advance(INTERVAL).await;
        assert_eq!(logged(1_000..2_000), MAX_KINDS);
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_table_forgets_the_kinds_that_have_ended_and_keeps_the_counts_of_others() {
        let warnings = Warnings::default();
        for kind in (0..MAX_KINDS).chain(0..MAX_KINDS) {
            warnings.pass(&kind.to_string());
        }
        advance(INTERVAL).await;
        assert!(warnings.pass("0").is_some() && warnings.pass("0").is_none());
        advance(INTERVAL).await;
        for kind in ["a", "b", "c"] {
            assert_eq!(warnings.pass(kind), Some(Skipped(0)), "{kind}");
        }
        assert_eq!(warnings.pass("0"), Some(Skipped(1)));
    }
}
