//! Counts the recent grants of each lock and of each family of names, in fixed memory.
//!
//! Locks are counted in a count-min sketch (Cormode and Muthukrishnan 2005) with two counters for
//! each name. A collision can only make a lock seem busier than it is.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::types::LockName;

/// The number of recent grants from which a lock counts as busy. When a busy lock falls idle, this
/// many of its last grants count as rare.
const BUSY_LOCK: u32 = 16;

/// The number of recent grants from which a family counts as busy, not counting the grants of its
/// busy locks.
const BUSY_FAMILY: usize = 64;

/// The minimum length at which a word of hexadecimal digits counts as an id, like git's short
/// hashes.
const MIN_HEX_ID: usize = 7;

/// Up to this length, a word may have a digit in the middle, as `k8s` does, and is still no id.
const MAX_ABBREVIATION: usize = 3;

/// How common a grant is among the recent ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Frequency {
    BusyLock,
    BusyFamily,
    Rare,
}

/// The hashes by which a grant is counted.
#[derive(Debug, Clone, Copy)]
pub(super) struct Keys {
    lock: [u32; 2],
    pub(super) family: u32,
    /// False for a grant of a busy lock, so that one lock does not make its whole family busy.
    counts_for_family: bool,
}

impl Keys {
    #[expect(clippy::cast_possible_truncation, reason = "parts of hashes")]
    pub(super) fn of(name: &LockName) -> Self {
        let name = name.as_str().as_bytes();
        let hash = xxh3_64(name);
        Self {
            lock: [hash as u32, (hash >> 32) as u32],
            family: family_of(name) as u32,
            counts_for_family: false,
        }
    }
}

pub(super) struct Census {
    locks: Vec<u32>,
    families: Vec<u32>,
}

impl Census {
    /// Creates tables for up to `grants` at a time.
    pub(super) fn new(grants: usize) -> Self {
        let counters = grants.next_power_of_two();
        Self {
            locks: vec![0; counters],
            families: vec![0; counters],
        }
    }

    pub(super) fn add(&mut self, keys: &mut Keys) {
        let earlier = keys.lock.map(|key| {
            let count = counter(&mut self.locks, key);
            *count += 1;
            *count - 1
        });
        keys.counts_for_family = earlier[0].min(earlier[1]) < BUSY_LOCK;
        *counter(&mut self.families, keys.family) += u32::from(keys.counts_for_family);
    }

    /// Removes a grant, and returns how common it is among the `remaining` ones.
    pub(super) fn remove(&mut self, keys: Keys, remaining: usize) -> Frequency {
        let later = keys.lock.map(|key| {
            let count = counter(&mut self.locks, key);
            *count -= 1;
            *count
        });
        let family = counter(&mut self.families, keys.family);
        *family -= u32::from(keys.counts_for_family);
        if later[0].min(later[1]) >= BUSY_LOCK {
            Frequency::BusyLock
        // The threshold is lowered for a small queue: with little memory and long names, all recent
        // grants together are fewer than `BUSY_FAMILY`.
        } else if *family as usize >= BUSY_FAMILY.min(remaining * 3 / 4) {
            Frequency::BusyFamily
        } else {
            Frequency::Rare
        }
    }
}

/// The length of `table` is a power of two.
fn counter(table: &mut [u32], key: u32) -> &mut u32 {
    &mut table[key as usize & (table.len() - 1)]
}

/// Hashes the first word of a name, and whether the name has many digits. Generated names, such as
/// `orders/1742` or a UUID, nearly always do, and so differ from `orders/cleanup` and `db1/backup`.
fn family_of(name: &[u8]) -> u64 {
    let rest = &name[length_without(name, u8::is_ascii_digit)..];
    let digits = rest.iter().filter(|it| it.is_ascii_digit()).take(3).count();
    xxh3_64_with_seed(first_word(name), digits.div_ceil(2) as u64)
}

/// What precedes the first punctuation, without a number at its end: `tenant` of `tenant17/job`.
/// It is empty if it may be a generated id, because each id would be a rare family of its own.
fn first_word(name: &[u8]) -> &[u8] {
    let length = length_without(name, u8::is_ascii_punctuation);
    let head = &name[..if length < name.len() { length } else { 0 }];
    let number = head
        .iter()
        .rev()
        .take_while(|it| it.is_ascii_digit())
        .count();
    let word = &head[..head.len() - number];
    let is_hex_id = head.len() >= MIN_HEX_ID && head.iter().all(u8::is_ascii_hexdigit);
    let is_mixed_id = head.len() > MAX_ABBREVIATION && word.iter().any(u8::is_ascii_digit);
    if is_hex_id || is_mixed_id { &[] } else { word }
}

/// The number of bytes before the first that `is_wanted` accepts, or of all.
///
/// It tests whole blocks without a branch, which the compiler vectorizes. Byte by byte, the search
/// would take nearly half of the time in which a session with long names ends.
fn length_without(name: &[u8], is_wanted: impl Fn(&u8) -> bool) -> usize {
    const BLOCK: usize = 32;
    let is_without = |block: &&[u8; BLOCK]| block.iter().fold(true, |all, it| all & !is_wanted(it));
    let skipped = BLOCK * name.as_chunks().0.iter().take_while(is_without).count();
    let rest = name[skipped..].iter();
    skipped + rest.take_while(|it| !is_wanted(it)).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_by_blocks_finds_the_first_byte_at_any_position() {
        for length in 0..100 {
            for rest in [String::new(), "/".to_owned(), "/x".repeat(50)] {
                let name = "x".repeat(length) + &rest;
                let found = length_without(name.as_bytes(), u8::is_ascii_punctuation);
                assert_eq!(found, length, "{name}");
            }
        }
    }
}
