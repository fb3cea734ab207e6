use std::cell::Cell;
use std::collections::BTreeMap;
use std::hash::Hasher;

use proptest::collection::vec;
use proptest::prelude::*;

use super::shard::SMALL;
use super::*;

const SHARDS: usize = 4;

fn filled(len: u64) -> Table<u64, u64> {
    let mut table = Table::new(SHARDS);
    for key in 0..len {
        table.insert(Slot(key), key, key);
    }
    table
}

fn room(table: &Table<u64, u64>) -> usize {
    table.shards.iter().map(|shard| shard.capacity()).sum()
}

fn shared(one: &Table<u64, u64>, other: &Table<u64, u64>) -> usize {
    std::iter::zip(&one.shards, &other.shards)
        .filter(|(one, other)| Arc::ptr_eq(one, other))
        .count()
}

#[test]
fn a_write_replaces_only_the_shard_that_it_changes() {
    let original = filled(100);
    let mut copy = original.clone();
    copy.remove(Slot(5), &5);
    assert_eq!(shared(&original, &copy), SHARDS - 1);
    copy.insert(Slot(101), 101, 101);
    assert_eq!(shared(&original, &copy), SHARDS - 1);
    *copy.get_mut(Slot(6), &6).expect("it is there") = 0;
    assert_eq!(shared(&original, &copy), SHARDS - 2);
    assert!(original == filled(100));
}

#[test]
fn removing_a_missing_entry_copies_nothing() {
    let original = filled(100);
    let mut copy = original.clone();
    assert_eq!(copy.remove(Slot(777), &777), None);
    assert_eq!(shared(&original, &copy), SHARDS);
}

#[test]
fn the_shards_of_a_new_table_are_shared() {
    let table = Table::<u64, u64>::new(SHARDS);
    assert!(
        table
            .shards
            .iter()
            .all(|shard| Arc::ptr_eq(shard, &table.shards[0]))
    );
    assert_eq!(room(&table), 0);
}

#[test]
fn a_full_shard_grows_by_a_quarter() {
    let mut table = Table::new(SHARDS);
    for len in 1..1_000 {
        let key = len as u64;
        table.insert(Slot(0), key, key);
        assert!(room(&table) <= len * 5 / 4 + SMALL, "{len}");
    }
}

#[test]
fn an_emptied_table_keeps_little_unused_capacity() {
    let mut table = filled(100_000);
    assert!(room(&table) < 100_000 * 5 / 4 + SHARDS * SMALL);
    for key in 0..100_000 {
        assert_eq!(table.remove(Slot(key), &key), Some(key));
    }
    assert_eq!(table.len(), 0);
    assert!(room(&table) <= SHARDS * 2 * SMALL, "{}", room(&table));
}

#[test]
fn a_table_that_keeps_its_room_frees_it_afterwards() {
    let mut table = filled(900);
    let before = room(&table);
    table.keep_room();
    // These removals leave each shard less than a quarter full. More could lower the capacity that
    // a map reports, by chance: it does not count the tombstones in its index.
    for key in 0..640 {
        table.remove(Slot(key), &key);
    }
    assert!(900 - 640 < before / 4, "{before}");
    assert_eq!(room(&table), before);
    for key in 640..900 {
        table.remove(Slot(key), &key);
    }
    assert_ne!(room(&table), 0);
    table.free_room();
    assert_eq!(room(&table), 0);
    assert!(table == Table::new(SHARDS));
}

#[test]
fn a_walk_visits_every_entry_and_drops_the_shards_behind_it() {
    let mut table = filled(100);
    let mut walk = Walk::new(&table);
    let held = |table: &Table<u64, u64>| {
        table
            .shards
            .iter()
            .filter(|shard| Arc::strong_count(shard) > 1)
            .count()
    };
    let mut passed = Vec::new();
    while let Some((key, _)) = walk.peek() {
        passed.push(*key);
        assert_eq!(held(&table), SHARDS - (passed.len() - 1) / (100 / SHARDS));
        walk.advance();
    }
    assert_eq!(held(&table), 0);
    passed.sort_unstable();
    assert_eq!(passed, (0..100).collect::<Vec<_>>());
    table.remove(Slot(0), &0);
}

/// A table whose values count their copies in `counter`.
fn counted(len: u64, counter: &Arc<()>) -> Table<u64, Arc<()>> {
    let mut table = Table::new(SHARDS);
    for key in 0..len {
        table.insert(Slot(key), key, Arc::clone(counter));
    }
    table
}

fn copies(counter: &Arc<()>) -> usize {
    Arc::strong_count(counter) - 1
}

#[test]
fn a_write_beside_a_walk_copies_only_its_entry() {
    let counter = Arc::new(());
    let mut table = counted(1_000, &counter);
    let _walk = Walk::new(&table);
    table.insert(Slot(1_000), 1_000, Arc::new(()));
    table.remove(Slot(1), &1);
    assert_eq!(copies(&counter), 1_000);
    table.get_mut(Slot(2), &2);
    table.get_or_insert_with(Slot(3), &3, Arc::default);
    assert_eq!(copies(&counter), 1_002);

    let _second = Walk::new(&table);
    table.get_mut(Slot(6), &6);
    assert_eq!(
        copies(&counter),
        1_004,
        "the earlier change of that shard too"
    );
}

#[test]
fn stale_entries_are_freed_a_few_at_a_time_after_the_walk() {
    let counter = Arc::new(());
    let mut table = counted(1_000, &counter);
    let walk = Walk::new(&table);
    for key in 0..1_000 {
        table.remove(Slot(key), &key);
        table.merge_some();
    }
    drop(walk);
    assert_eq!(copies(&counter), 1_000);
    table.merge_some();
    assert_eq!(copies(&counter), 1_000 - ENTRIES_MERGED);
    for _ in 0..(1_000 + SHARDS) / ENTRIES_MERGED {
        table.merge_some();
    }
    assert_eq!(copies(&counter), 0);
    assert!(table.is_merged());
    assert!(table.shards.iter().all(|shard| shard.capacity() == 0));
}

/// Enough keys that shards are frozen, and few enough that changes meet.
const KEYS: u64 = 80;

#[derive(Debug, Clone)]
enum Change {
    Set(u64),
    Remove(u64),
    Merge,
    BeginWalk,
    EndWalk,
}

fn change() -> impl Strategy<Value = Change> {
    prop_oneof![
        8 => (0..KEYS).prop_map(Change::Set),
        6 => (0..KEYS).prop_map(Change::Remove),
        8 => Just(Change::Merge),
        1 => Just(Change::BeginWalk),
        3 => Just(Change::EndWalk),
    ]
}

/// The entries of a walk, by key.
fn walked(mut walk: Walk<u64, u64>) -> Vec<(u64, u64)> {
    let mut entries = Vec::new();
    while let Some((key, value)) = walk.peek() {
        entries.push((*key, *value));
        walk.advance();
    }
    entries.sort_unstable();
    entries
}

fn assert_equal(table: &Table<u64, u64>, model: &BTreeMap<u64, u64>) {
    let mut fresh = Table::new(SHARDS);
    for (key, value) in model {
        fresh.insert(Slot(*key), *key, *value);
    }
    assert!(table.eq(&fresh) && fresh.eq(table));
    assert_eq!(table.len(), fresh.len());
    assert_eq!(table.iter().count(), model.len());
    assert!((0..KEYS).all(|key| table.get(Slot(key), &key) == model.get(&key)));
    assert_eq!(walked(Walk::new(table)), Vec::from_iter(model.clone()));
}

proptest! {
    #[test]
    fn a_table_and_its_walks_agree_with_a_plain_map(changes in vec(change(), 1..400)) {
        let mut table = filled(KEYS);
        let mut model: BTreeMap<_, _> = (0..KEYS).zip(0..).collect();
        let mut walks = VecDeque::new();
        for (value, change) in (KEYS..).zip(changes) {
            match change {
                Change::Set(key) => {
                    *table.get_or_insert_with(Slot(key), &key, || 0) = value;
                    model.insert(key, value);
                }
                Change::Remove(key) => {
                    assert_eq!(table.remove(Slot(key), &key), model.remove(&key));
                }
                Change::Merge => table.merge_some(),
                Change::BeginWalk => walks.push_back((Walk::new(&table), model.clone())),
                Change::EndWalk => {
                    if let Some((walk, then)) = walks.pop_front() {
                        assert_eq!(walked(walk), Vec::from_iter(then));
                    }
                }
            }
            assert_equal(&table, &model);
        }
    }
}

/// A key that counts how often it is hashed.
#[derive(Clone, PartialEq, Eq)]
struct CountingKey<'a>(u64, &'a Cell<u32>);

impl Hash for CountingKey<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.1.update(|hashes| hashes + 1);
        self.0.hash(state);
    }
}

#[test]
fn an_entry_is_changed_and_removed_with_one_lookup() {
    let hashes = Cell::new(0);
    let mut table = Table::new(SHARDS);
    for key in 0..100 {
        table.insert(Slot(key), CountingKey(key, &hashes), key);
    }
    hashes.set(0);
    let found = table.find_mut(Slot(5), &CountingKey(5, &hashes));
    let mut found = found.expect("it is there");
    *found.value() += 1;
    assert_eq!(found.remove(), Some(6));
    assert_eq!((hashes.get(), table.len()), (1, 99));
}
