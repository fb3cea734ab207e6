//! What a cell records, its line in the table, and when it counts as worse or bad.

use std::collections::BTreeMap;
use std::fmt;

/// The completions of the callers, and of the two bystanders.
pub(crate) const DONE: &str = "done";
pub(crate) const HANDLER: &str = "handler";
pub(crate) const READERS: &str = "readers";
/// The completions of the batch beside a hot lock.
pub(crate) const BATCH: &str = "batch";
pub(crate) const DIALS: &str = "dials";
pub(crate) const LOST: &str = "lost";

const COMPLETIONS: [&str; 4] = [DONE, HANDLER, READERS, BATCH];

/// Counts by name. Each name without a constant above is a cause of failure.
#[derive(Debug, Default, Clone)]
pub(crate) struct Outcome(BTreeMap<String, u32>);

impl Outcome {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let count = |word: &str| {
            let (name, count) = word.split_once('=')?;
            Some((name.to_owned(), count.parse().ok()?))
        };
        text.split_whitespace()
            .map(count)
            .collect::<Option<_>>()
            .map(Self)
    }

    pub(crate) fn add(&mut self, name: &str, count: u32) {
        *self.0.entry(name.to_owned()).or_default() += count;
    }

    pub(crate) fn count(&self, name: &str) -> u32 {
        self.0.get(name).copied().unwrap_or(0)
    }

    fn failures(&self) -> impl Iterator<Item = &str> {
        let names = self.0.keys().map(String::as_str);
        names.filter(|name| *name != DIALS && !COMPLETIONS.contains(name))
    }

    /// Whether it loses more locks than `before`, fails in a new way, dials twice as often, or
    /// completes 25 % less.
    pub(crate) fn is_worse_than(&self, before: &Self) -> bool {
        let has_fallen =
            |name| before.count(name) > 0 && 4 * self.count(name) <= 3 * before.count(name);
        let is_new = |cause| before.count(cause) == 0;
        COMPLETIONS.into_iter().any(has_fallen)
            || self.failures().any(is_new)
            || self.count(LOST) > before.count(LOST)
            || self.count(DIALS) >= 2 * before.count(DIALS)
    }

    /// Whether it loses a lock, or completes less than half as much as `patient` callers.
    pub(crate) fn is_bad(&self, patient: u32) -> bool {
        self.count(LOST) > 0 || 2 * self.count(DONE) < patient
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = COMPLETIONS
            .into_iter()
            .filter(|name| *name != BATCH || self.count(BATCH) > 0)
            .chain([DIALS])
            .chain(self.failures());
        let words: Vec<_> = names
            .map(|name| format!("{name}={}", self.count(name)))
            .collect();
        f.write_str(&words.join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_or_less_than_half_of_the_patient_figure_is_bad() {
        let is_bad = |text| Outcome::parse(text).unwrap().is_bad(30);
        assert!(!is_bad("done=15 TimedOut=99"));
        assert!(is_bad("done=14"));
        assert!(is_bad("done=30 lost=1"));
    }

    #[test]
    fn more_losses_a_new_failure_twice_the_dials_or_a_quarter_less_is_worse() {
        let before = Outcome::parse("done=100 handler=8 dials=5 lost=6 Unanswered=1").unwrap();
        for (now, is_worse) in [
            ("done=76 handler=7 dials=9 Unanswered=9", false),
            ("done=75 handler=8", true),
            ("done=100 handler=6", true),
            ("done=100 handler=8 lost=6", false),
            ("done=100 handler=8 lost=7", true),
            ("done=100 handler=8 dials=10", true),
            ("done=100 handler=8 handler-Unanswered=1", true),
        ] {
            assert_eq!(
                Outcome::parse(now).unwrap().is_worse_than(&before),
                is_worse,
                "{now}"
            );
        }
    }
}
