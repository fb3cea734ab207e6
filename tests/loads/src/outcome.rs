//! What a cell records, its line in the table, and when it counts as worse.

use std::collections::BTreeMap;
use std::fmt;

/// The completions of the callers, and of the two bystanders.
pub(crate) const DONE: &str = "done";
pub(crate) const HANDLER: &str = "handler";
pub(crate) const READERS: &str = "readers";
pub(crate) const DIALS: &str = "dials";
pub(crate) const LOST: &str = "lost";

const COMPLETIONS: [&str; 3] = [DONE, HANDLER, READERS];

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

    fn count(&self, name: &str) -> u32 {
        self.0.get(name).copied().unwrap_or(0)
    }

    fn failures(&self) -> impl Iterator<Item = &str> {
        let names = self.0.keys().map(String::as_str);
        names.filter(|name| *name != DIALS && !COMPLETIONS.contains(name))
    }

    /// Whether it loses a lock or fails in a way that `before` did not, or completes 25 % less.
    pub(crate) fn is_worse_than(&self, before: &Self) -> bool {
        let has_fallen =
            |name| before.count(name) > 0 && 4 * self.count(name) <= 3 * before.count(name);
        // Before 0.6.0, a backlog was reported as unanswered.
        let is_new = |cause: &str| {
            before.count(cause) + before.count(&cause.replace("Backlogged", "Unanswered")) == 0
        };
        COMPLETIONS.into_iter().any(has_fallen) || self.failures().any(is_new)
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = COMPLETIONS
            .into_iter()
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
    fn a_new_loss_or_failure_or_a_quarter_less_is_worse() {
        let before = Outcome::parse("done=100 handler=8 dials=2 Unanswered=1").unwrap();
        for (now, is_worse) in [
            ("done=76 handler=7 dials=9 Unanswered=9 Backlogged=1", false),
            ("done=75 handler=8", true),
            ("done=100 handler=6", true),
            ("done=100 handler=8 lost=1", true),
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
