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

/// The longest name that is cached, in bytes. It keeps the cache about as small as the counters.
const MAX_CACHED_BYTES: usize = 128;

/// How common a grant is among the recent ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Frequency {
    BusyLock,
    BusyFamily,
    Rare,
}

/// The hashes by which a grant was counted.
#[derive(Debug, Clone, Copy)]
pub(super) struct Keys {
    lock: [u32; 2],
    pub(super) family: u32,
    /// A busy lock does not count, so that it does not make its family busy.
    counts_for_family: bool,
}

pub(super) struct Census {
    locks: Vec<u32>,
    families: Vec<u32>,
    /// Recent names with their families, by hash. The rows of a busy lock thus share one name,
    /// instead of keeping an allocation each until it has left the processor's cache.
    names: Vec<Option<(LockName, u32)>>,
}

impl Census {
    /// Creates tables for up to `grants` at a time.
    pub(super) fn new(grants: usize) -> Self {
        let counters = grants.next_power_of_two();
        Self {
            locks: vec![0; counters],
            families: vec![0; counters],
            names: vec![None; counters.div_ceil(16)],
        }
    }

    /// Counts a grant. Returns the copy of `name` that its row should keep.
    #[expect(clippy::cast_possible_truncation, reason = "parts of hashes")]
    pub(super) fn add(&mut self, name: &LockName) -> (LockName, Keys) {
        let bytes = name.as_str().as_bytes();
        let hash = xxh3_64(bytes);
        let lock = [hash as u32, (hash >> 32) as u32];
        let slot = lock[0] as usize & (self.names.len() - 1);
        let (name, family) = match &mut self.names[slot] {
            Some(cached) if cached.0 == *name => cached.clone(),
            other => {
                let new = (name.clone(), family_of(bytes) as u32);
                *other = (bytes.len() <= MAX_CACHED_BYTES).then(|| new.clone());
                new
            }
        };
        let earlier = lock.map(|key| {
            let count = counter(&mut self.locks, key);
            *count += 1;
            *count - 1
        });
        let counts_for_family = earlier[0].min(earlier[1]) < BUSY_LOCK;
        *counter(&mut self.families, family) += u32::from(counts_for_family);
        let keys = Keys {
            lock,
            family,
            counts_for_family,
        };
        (name, keys)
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
    let first_digit = name.iter().position(u8::is_ascii_digit);
    let head = &name[..first_digit.unwrap_or(name.len())];
    let word = head.iter().position(u8::is_ascii_punctuation).unwrap_or(0);
    let digits = name.iter().filter(|it| it.is_ascii_digit()).take(3).count();
    xxh3_64_with_seed(&head[..word], digits.div_ceil(2) as u64)
}
