//! Snapshots against what was there when they began, whatever happens while they are walked.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::model_tests::{MANY, Model, START_MS, apply, check, key_name, keyspace, rare_operation, tagged, text};
use super::*;
use crate::keyspace::Edit;

/// Database, key, value and expiry of entries.
type Entries = BTreeMap<(usize, Vec<u8>), (Vec<u8>, Option<i64>)>;

/// Keeps what it is given and panics at a key that it has already. Takes values of more than a few bytes in parts of one byte.
#[derive(Default)]
struct Collector {
    entries: Entries,
    begun: Option<Begun>,
}

/// An entry of which a part was taken: its text, and how many bytes of it.
struct Begun {
    key: (usize, Vec<u8>),
    expiry: Option<i64>,
    /// What the first part has shown.
    text: Option<Vec<u8>>,
    taken: usize,
}

/// An entry's database and key, and its value and expiry.
type Whole = ((usize, Vec<u8>), (Vec<u8>, Option<i64>));

fn whole(entry: &SnapshotEntry<'_>) -> Whole {
    assert_eq!(entry.slot, key_slot(entry.key));
    let value = (text(entry.value), entry.expiry.map(UnixMillis::get));
    ((entry.db, entry.key.to_vec()), value)
}

impl SnapshotSink for Collector {
    fn entry(&mut self, entry: &SnapshotEntry<'_>) -> usize {
        let (key, value) = whole(entry);
        let length = value.0.len();
        assert!(self.begun.iter().all(|begun| begun.key != key), "the rest of it comes as a part");
        let known = self.entries.insert(key, value);
        assert!(known.is_none(), "each key once");
        length
    }

    fn is_large(&self, value: Value<'_>) -> bool {
        text(value).len() > 3
    }

    fn begin(&mut self, entry: &SnapshotEntry<'_>) {
        let (key, (_, expiry)) = whole(entry);
        let before = self.begun.replace(Begun { key, expiry, text: None, taken: 0 });
        assert!(before.is_none(), "one after another");
    }

    fn part(&mut self, value: Value<'_>, pages: &OldPages, _: usize) -> (usize, bool) {
        let begun = self.begun.as_mut().expect("it was begun with");
        let (present, mut old) = (text(value), Vec::new());
        pages.read(&present, 0..present.len(), &mut old);
        assert_eq!(*begun.text.get_or_insert_with(|| old.clone()), old, "it has not changed since");
        begun.taken += 1;
        if begun.taken < old.len() {
            return (1, true);
        }
        let Begun { key, expiry, .. } = self.begun.take().expect("it was begun with");
        assert!(self.entries.insert(key, (old, expiry)).is_none(), "each key once");
        (1, false)
    }
}

/// All there is, expired keys that nobody has met included.
fn entries_of(keyspace: &Keyspace) -> Entries {
    let mut entries = Entries::new();
    for (db, database) in keyspace.databases.iter().enumerate() {
        let tables = (0..crate::base::slot::SLOTS_COUNT).filter_map(|slot| database.table(slot));
        for entry in tables.flat_map(SlotTable::buckets).flat_map(|bucket| bucket.entries()) {
            entries.insert((db, entry.key().to_vec()), (text(entry.plain().unwrap()), entry.expiry()));
        }
    }
    entries
}

/// Begins a snapshot, and returns the entries that it must have.
fn begin(keyspace: &mut Keyspace) -> Entries {
    keyspace.begin_snapshot(Box::new(Collector::default()));
    entries_of(keyspace)
}

/// The sink of the snapshot under way.
fn collector(keyspace: &mut Keyspace) -> &Collector {
    keyspace.snapshot_sink().expect("a snapshot is under way").downcast::<Collector>()
}

/// Walks for one slice. Returns the entries of the snapshot if that completes it.
fn slice(keyspace: &mut Keyspace, budget: usize) -> Option<Entries> {
    keyspace.snapshot_slice(budget).map(|mut sink| std::mem::take(&mut sink.downcast::<Collector>().entries))
}

/// Walks to the end. Returns the entries of the snapshot, unless there is none or it was given up.
fn finish(keyspace: &mut Keyspace) -> Option<Entries> {
    let mut entries = None;
    while keyspace.is_in_snapshot() {
        entries = slice(keyspace, 100);
    }
    entries
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: if cfg!(miri) { 1 } else { crate::base::assertions::repetitions(100) }, failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn a_snapshot_is_what_was_there_when_it_began(
        operations in prop::collection::vec(
            (0usize..2, 0u16..300, rare_operation(), 0usize..400), 1..if cfg!(miri) { 60 } else { 1200 }),
        snapshots in prop::collection::vec((0usize..400, any::<bool>()), 1..4),
    ) {
        let mut keyspace = keyspace(2);
        let mut model = Model { now: START_MS, ..Model::default() };
        let (mut plan, mut current) = (snapshots.into_iter(), None);
        let mut next = plan.next();
        for (number, (db, key, operation, budget)) in operations.into_iter().enumerate() {
            if current.is_none() && !keyspace.is_in_snapshot() && next.is_some_and(|(at, _)| number >= at) {
                current = Some(begin(&mut keyspace));
            }
            if budget % 7 == 0 {
                // The next operations find one of these keys open, or waited for.
                (key..key + 3).for_each(|key| keyspace.hurry_snapshot(db, Key::new(&key_name(key))));
                if keyspace.is_snapshot_awaited() {
                    prop_assert!(slice(&mut keyspace, 1).is_none());
                }
            }
            apply(&mut keyspace, &mut model, db, &key_name(key), operation);
            keyspace.defragment(budget % 20, &mut |_| key % 3 != 0, &mut MoveCounts::default());
            if budget < 100 && let Some(seen) = slice(&mut keyspace, budget) {
                prop_assert_eq!(Some(seen), current.take());
                next = plan.next().map(|(at, _)| (number + at, false));
            } else if budget == 399 && let Some(expected) = current.take() {
                let seen = &collector(&mut keyspace).entries;
                prop_assert!(seen.iter().all(|(key, value)| expected.get(key) == Some(value)));
                keyspace.abandon_snapshot();
                next = plan.next().map(|(at, _)| (number + at, false));
            }
        }
        prop_assert_eq!(finish(&mut keyspace), current);
        // And the next one finds all parities right.
        let expected = begin(&mut keyspace);
        prop_assert_eq!(finish(&mut keyspace), Some(expected));
        check(&keyspace);
    }
}

const LARGE: [u8; 1000] = [b'x'; 1000];

/// A keyspace with two large values, and a snapshot that has begun with one. Returns that key first.
fn amid_a_large_value() -> (Keyspace, Entries, [Key<'static>; 2]) {
    let (mut keyspace, mut keys) = (keyspace(1), [Key::new(b"a"), Key::new(b"b")]);
    keys.sort_by_key(|key| key.slot);
    keys.iter().for_each(|key| keyspace.write(0, *key).set_shared(LARGE.to_vec().into()));
    let expected = begin(&mut keyspace);
    keyspace.snapshot_slice(100);
    assert!(collector(&mut keyspace).begun.is_some());
    (keyspace, expected, keys)
}

#[test]
fn a_write_waits_for_its_own_large_value_and_the_open_one() {
    for awaited in 0..2 {
        let (mut keyspace, expected, keys) = amid_a_large_value();
        assert!(keyspace.is_large_in_snapshot(0, keys[awaited]));
        keyspace.hurry_snapshot(0, keys[awaited]);
        let slices = (1..).find(|_| slice(&mut keyspace, 1).is_none() && !keyspace.is_snapshot_awaited());
        assert!(slices > Some(LARGE.len() / 2), "{slices:?}");
        assert_eq!(keys.map(|key| keyspace.is_large_in_snapshot(0, key)), [false, awaited == 0]);
        keyspace.write(0, keys[awaited]).set_integer(1);
        assert_eq!(finish(&mut keyspace), Some(expected));
    }
}

#[test]
fn a_saved_key_does_not_wait_for_the_copy_of_another_unless_that_value_has_moved() {
    let (mut keyspace, expected, [saved, copied]) = amid_a_large_value();
    while keyspace.is_large_in_snapshot(0, saved) {
        assert!(slice(&mut keyspace, 1).is_none());
    }
    keyspace.write(0, copied).overwrite(0, b"y");
    assert_eq!([saved, copied].map(|key| keyspace.is_large_in_snapshot(0, key)), [false, true]);
    let value = keyspace.take(0, copied).unwrap();
    keyspace.put(0, saved, value);
    assert!(keyspace.is_large_in_snapshot(0, saved));
    assert_eq!(finish(&mut keyspace), Some(expected));
}

#[test]
fn each_of_many_strings_keeps_its_own_pages_while_buffers_move() {
    let mut keyspace = keyspace(1);
    let names: Vec<_> = (0..20).map(tagged).collect();
    names.iter().for_each(|name| keyspace.write(0, Key::new(name)).set_shared(LARGE.to_vec().into()));
    let expected = begin(&mut keyspace);
    for offset in [0, 500] {
        for key in names.iter().map(|name| Key::new(name)) {
            keyspace.write(0, key).overwrite(offset, b"y");
            keyspace.write(0, key).append(&LARGE);
        }
    }
    assert_eq!(keyspace.kept_for_snapshot_bytes(), 20 * 2 * 16);
    // A buffer counts as soon as its key has dropped it. Otherwise a cache would evict for it.
    for (count, name) in (1..).zip(&names) {
        match count % 2 {
            0 => keyspace.write(0, Key::new(name)).set_integer(1),
            _ => _ = keyspace.remove(0, Key::new(name), Disposal::Now),
        }
        assert!(keyspace.kept_for_snapshot_bytes() > count * LARGE.len() as u64);
    }
    assert_eq!(finish(&mut keyspace), Some(expected));
}

#[test]
fn large_values_that_go_or_change_are_handed_out_in_parts_all_the_same() {
    let ways: [fn(&mut Keyspace, Key<'_>); 5] = [
        |keyspace, key| keyspace.write(0, key).set_integer(1),
        |keyspace, key| _ = keyspace.remove(0, key, Disposal::Now),
        |keyspace, key| _ = keyspace.flush_slot(0, key.slot, Disposal::Now),
        |keyspace, _| _ = keyspace.flush(None, Disposal::Now),
        |keyspace, _| {
            let rule = EvictionRule { order: EvictionOrder::Random, volatile_only: false };
            assert!(keyspace.evict(rule, 5, 0, Disposal::Now).is_ok());
        },
    ];
    for remove in ways {
        let (mut keyspace, expected, keys) = amid_a_large_value();
        keys.into_iter().for_each(|key| remove(&mut keyspace, key));
        assert!(collector(&mut keyspace).entries.is_empty() && keyspace.kept_for_snapshot_bytes() > LARGE.len() as u64);
        keys.iter().for_each(|key| keyspace.write(0, *key).set_string(b"a new one"));
        let (slices, seen) = (0..).find_map(|count| Some((count, slice(&mut keyspace, 1)?))).unwrap();
        assert!(slices > LARGE.len() * 3 / 2, "{slices}");
        assert_eq!(seen, expected);
    }
}

#[test]
fn a_write_to_a_large_string_costs_its_pages_and_the_buffer_stays() {
    for written in 0..2 {
        let (mut keyspace, expected, keys) = amid_a_large_value();
        let address = |keyspace: &mut Keyspace| match keyspace.write(0, keys[written]).value() {
            Some(Value::String(StringValue::Shared(bytes))) => bytes.as_ptr(),
            _ => panic!("a large string"),
        };
        let before = address(&mut keyspace);
        keyspace.write(0, keys[written]).set_expiry(Some(UnixMillis(i64::MAX)));
        for offset in [0, 500, 501, 999] {
            keyspace.write(0, keys[written]).overwrite(offset, b"y");
            keyspace.snapshot_slice(100);
        }
        assert_eq!((address(&mut keyspace), keyspace.kept_for_snapshot_bytes()), (before, 3 * 16));
        keyspace.write(0, keys[written]).append(b"more");
        keyspace.write(0, keys[written]).update_bytes(|bytes| bytes.truncate(10));
        assert!(keyspace.kept_for_snapshot_bytes() > LARGE.len() as u64);
        assert_eq!(finish(&mut keyspace), Some(expected));
    }
}

#[test]
fn buckets_may_split_and_merge_while_they_are_walked() {
    let mut keyspace = keyspace(1);
    (0..MANY / 8).for_each(|number| keyspace.write(0, Key::new(&tagged(number))).set_integer(0));
    let mut random = Random::new(11);
    for wave in 0..4 {
        let expected = begin(&mut keyspace);
        let mut calls = 0;
        let seen = loop {
            if let Some(seen) = slice(&mut keyspace, 1000) {
                break seen;
            }
            calls += 1;
            let first = random.below((MANY / 4) as u64) as usize;
            for number in first..first + 700 {
                let name = tagged(number);
                match (wave + calls / 40) % 2 {
                    0 => keyspace.write(0, Key::new(&name)).set_integer(calls),
                    _ => _ = keyspace.remove(0, Key::new(&name), Disposal::Now),
                }
            }
        };
        assert!(cfg!(miri) || calls > 20, "{calls}");
        assert_eq!(seen, expected);
        check(&keyspace);
    }
}

#[test]
fn a_flush_leaves_its_keys_to_the_walk_and_frees_them_with_it() {
    let mut keyspace = keyspace(2);
    for db in 0..2 {
        (0..1000).for_each(|number| keyspace.write(db, Key::new(&key_name(number))).set_integer(0));
    }
    let expected = begin(&mut keyspace);
    keyspace.snapshot_slice(500);
    assert_eq!(keyspace.flush(None, Disposal::Background), 2000);
    keyspace.swap_databases(0, 1);
    keyspace.write(1, Key::new(b"new")).set_integer(1);
    assert_eq!((keyspace.len(0), keyspace.len(1)), (0, 1));
    assert_eq!(finish(&mut keyspace), Some(expected));
}

#[test]
fn a_snapshot_goes_with_its_keyspace_to_another_thread() {
    let mut keyspace = keyspace(1);
    (0..100).for_each(|number| keyspace.write(0, Key::new(&key_name(number))).set_integer(0));
    let expected = begin(&mut keyspace);
    let borrower = std::thread::spawn(move || {
        (0..50).for_each(|number| keyspace.write(0, Key::new(&key_name(number))).set_integer(1));
        keyspace
    });
    let mut keyspace = borrower.join().unwrap();
    assert_eq!(collector(&mut keyspace).entries.len(), 50);
    assert_eq!(finish(&mut keyspace), Some(expected));
}

#[test]
fn an_abandoned_snapshot_frees_what_was_flushed_and_another_may_follow() {
    let mut keyspace = keyspace(1);
    (0..1000).for_each(|number| keyspace.write(0, Key::new(&key_name(number))).set_integer(0));
    begin(&mut keyspace);
    keyspace.flush(None, Disposal::Background);
    (0..50).for_each(|number| keyspace.write(0, Key::new(&key_name(number))).set_integer(0));
    keyspace.abandon_snapshot();
    assert_eq!(keyspace.lazyfree_pending(), 1000);
    assert!(keyspace.snapshot_sink().is_none());
    assert_eq!(finish(&mut keyspace), None);
    let expected = begin(&mut keyspace);
    assert_eq!(expected.len(), 50);
    assert_eq!(finish(&mut keyspace), Some(expected));
}

/// Wants to know nothing.
struct Nobody;

impl SnapshotSink for Nobody {
    fn entry(&mut self, _: &SnapshotEntry<'_>) -> usize {
        0
    }

    fn is_large(&self, _: Value<'_>) -> bool {
        false
    }

    fn begin(&mut self, _: &SnapshotEntry<'_>) {
        unreachable!("nothing is large")
    }

    fn part(&mut self, _: Value<'_>, _: &OldPages, _: usize) -> (usize, bool) {
        unreachable!("nothing was begun with")
    }
}

#[test]
fn what_a_walk_has_kept_is_freed_in_the_background_however_it_was_flushed() {
    use super::listpack::Element;
    use super::set::{Set, SetLimits};
    let limits = SetLimits { intset_entries: 512, listpack_entries: 128, listpack_value_bytes: 64 };
    for is_abandoned in [true, false] {
        let mut keyspace = keyspace(1);
        let mut entry = keyspace.write(0, Key::new(b"large"));
        let fill = |set: &mut Edit<'_, Set>| {
            (0..1000).for_each(|number| _ = set.add(Element::Bytes(format!("member {number}").as_bytes()), limits));
        };
        entry.edit_or_new(fill).unwrap();
        entry.commit(1000);
        keyspace.begin_snapshot(Box::new(Nobody));
        keyspace.flush(None, Disposal::Now);
        match is_abandoned {
            true => keyspace.abandon_snapshot(),
            false => while keyspace.snapshot_slice(1).is_none() {},
        }
        assert!(keyspace.lazyfree_pending() == 1 && keyspace.garbage_bytes() > 1000, "abandoned: {is_abandoned}");
    }
}

#[test]
fn collections_are_handed_out_as_they_were() {
    use super::listpack::Element;
    use super::set::{Set, SetLimits};
    struct Lengths(Vec<usize>);
    impl SnapshotSink for Lengths {
        fn entry(&mut self, entry: &SnapshotEntry<'_>) -> usize {
            self.0.push(entry.value.collection::<Set>().unwrap().len());
            0
        }

        fn is_large(&self, _: Value<'_>) -> bool {
            false
        }

        fn begin(&mut self, _: &SnapshotEntry<'_>) {
            unreachable!("nothing is large")
        }

        fn part(&mut self, _: Value<'_>, _: &OldPages, _: usize) -> (usize, bool) {
            unreachable!("nothing was begun with")
        }
    }
    let limits = SetLimits { intset_entries: 512, listpack_entries: 128, listpack_value_bytes: 64 };
    let mut keyspace = keyspace(1);
    let add = |keyspace: &mut Keyspace, member: &[u8]| {
        let mut entry = keyspace.write(0, Key::new(b"set"));
        entry.edit_or_new(|set: &mut Edit<'_, Set>| set.add(Element::Bytes(member), limits)).unwrap();
        entry.commit(1);
    };
    add(&mut keyspace, b"one");
    keyspace.begin_snapshot(Box::new(Lengths(Vec::new())));
    add(&mut keyspace, b"two");
    add(&mut keyspace, b"three");
    let mut sink = (0..).find_map(|_| keyspace.snapshot_slice(100)).unwrap();
    assert_eq!(sink.downcast::<Lengths>().0, [1]);
}
