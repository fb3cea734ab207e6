//! A timer queue: keys, such as sessions, ordered by their deadlines.

use std::collections::BTreeSet;

use super::Now;
use crate::types::SessionId;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Deadlines<K = SessionId>(BTreeSet<(Now, K)>);

impl<K> Default for Deadlines<K> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: Ord> FromIterator<(Now, K)> for Deadlines<K> {
    fn from_iter<I: IntoIterator<Item = (Now, K)>>(deadlines: I) -> Self {
        Self(deadlines.into_iter().collect())
    }
}

impl<K> Deadlines<K> {
    pub(super) const fn new() -> Self {
        Self(BTreeSet::new())
    }
}

impl<K: Copy + Ord> Deadlines<K> {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn insert(&mut self, due: Now, key: K) {
        self.0.insert((due, key));
    }

    pub(super) fn remove(&mut self, due: Now, key: K) {
        self.0.remove(&(due, key));
    }

    /// The next deadline.
    pub(super) fn next(&self) -> Option<Now> {
        self.0.first().map(|(due, _)| *due)
    }

    /// The key with the next deadline.
    pub(super) fn first(&self) -> Option<K> {
        self.0.first().map(|(_, key)| *key)
    }

    /// Removes a key whose deadline has passed.
    pub(super) fn pop(&mut self, now: Now) -> Option<K> {
        self.next().filter(|due| *due <= now)?;
        self.0.pop_first().map(|(_, key)| key)
    }

    #[cfg(test)]
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}
