//! Knows since when the history of a prefix is complete, without the names that were forgotten.
//!
//! For each family of names, it keeps the longest common prefix of the forgotten grants, and when
//! the last of them ended. That may call a complete history incomplete, but never the reverse.

use super::census::Keys;
use crate::types::UnixTime;

/// How much of a prefix is kept, in bytes, so that an entry takes 64.
const PREFIX_BYTES: usize = 54;

pub(super) struct Horizons {
    /// When the server began to see all grants.
    start: UnixTime,
    /// Whether grants before `start` were missed.
    has_gap: bool,
    forgotten: Vec<Option<Forgotten>>,
}

#[derive(Clone, Copy)]
struct Forgotten {
    prefix: [u8; PREFIX_BYTES],
    length: u8,
    until: UnixTime,
}

impl Horizons {
    /// Creates a table of at most `bytes`, but one entry at least.
    pub(super) fn new(bytes: usize, now: UnixTime) -> Self {
        // The number of entries is capped, because each read of the history visits all of them.
        let entries = (bytes / size_of::<Option<Forgotten>>()).clamp(1, 1_024);
        Self {
            start: now,
            has_gap: false,
            forgotten: vec![None; entries],
        }
    }

    /// Notes that grants of any lock that ended up to `time` may be missing.
    pub(super) const fn missed_all_until(&mut self, time: UnixTime) {
        self.start = UnixTime(time.0.saturating_add(1));
        self.has_gap = true;
    }

    /// Notes a grant that was seen at `time`. A member that replays its whole log sees grants from
    /// before its own start.
    pub(super) fn saw(&mut self, time: UnixTime) {
        if !self.has_gap {
            self.start = self.start.min(time);
        }
    }

    pub(super) fn forget(&mut self, name: &[u8], keys: Keys, until: UnixTime) {
        let entries = self.forgotten.len();
        let entry = &mut self.forgotten[keys.family as usize % entries];
        let entry = entry.get_or_insert_with(|| Forgotten::of(name));
        while !name.starts_with(entry.prefix()) {
            entry.length -= 1;
        }
        entry.until = entry.until.max(until);
    }

    /// The time from which on no grant of a name with `prefix` is missing.
    pub(super) fn complete_since(&self, prefix: &str) -> UnixTime {
        let prefix = prefix.as_bytes();
        let overlaps =
            |it: &&Forgotten| prefix.starts_with(it.prefix()) || it.prefix().starts_with(prefix);
        let forgotten = self.forgotten.iter().flatten().filter(overlaps);
        let after = forgotten.map(|it| UnixTime(it.until.0.saturating_add(1)));
        after.fold(self.start, UnixTime::max)
    }
}

impl Forgotten {
    fn of(name: &[u8]) -> Self {
        let mut prefix = [0; PREFIX_BYTES];
        let mut length = 0;
        for (kept, byte) in prefix.iter_mut().zip(name) {
            *kept = *byte;
            length += 1;
        }
        Self {
            prefix,
            length,
            until: UnixTime(0),
        }
    }

    fn prefix(&self) -> &[u8] {
        &self.prefix[..self.length.into()]
    }
}
