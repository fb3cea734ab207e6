//! Flags a cost per item that grows with the number of items.

use std::collections::BTreeMap;
use std::time::Duration;

/// The factor by which the cost of an item must not exceed that at a smaller size.
const MAX_GROWTH: f64 = 3.0;

/// The lowest cost of an item so far, in microseconds, by subject.
#[derive(Default)]
pub(super) struct Costs(BTreeMap<String, f64>);

impl Costs {
    /// Returns the figure for a time, and a flag if the cost of an item has grown.
    pub(super) fn note(
        &mut self,
        subject: &str,
        size: usize,
        took: Duration,
    ) -> (String, Option<String>) {
        let each = took.as_secs_f64() * 1e6 / size as f64;
        let least = self.0.entry(subject.to_owned()).or_insert(each);
        *least = each.min(*least);
        let growth = each / *least;
        let grown =
            (growth >= MAX_GROWTH).then(|| format!("each item costs {growth:.1} times as much"));
        (format!("{took:.2?}, {each:.1} us each"), grown)
    }
}
