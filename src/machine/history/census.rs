//! Counts the recent grants of each lock and of each family of names, in fixed memory.
//!
//! Locks are counted in a count-min sketch (Cormode and Muthukrishnan 2005) with two counters for
//! each name. A collision can only make a lock seem busier than it is.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::types::LockName;

/// From how many recent grants on a lock is busy. So many of its last grants count as rare when it
/// comes to rest.
const BUSY_LOCK: u32 = 16;

/// From how many recent grants on a family is busy, not counting those of its busy locks.
const BUSY_FAMILY: usize = 64;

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
    /// A busy lock does not count, so that it does not make its family busy.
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
        // With little memory and long names, there are fewer than `BUSY_FAMILY` grants in all.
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
    let ends_word = |it: &u8| it.is_ascii_digit() || it.is_ascii_punctuation();
    let (head, rest) = name.split_at(name.iter().position(ends_word).unwrap_or(name.len()));
    let is_word = rest.first().is_some_and(u8::is_ascii_punctuation);
    let digits = rest.iter().filter(|it| it.is_ascii_digit()).take(3).count();
    xxh3_64_with_seed(if is_word { head } else { &[] }, digits.div_ceil(2) as u64)
}
