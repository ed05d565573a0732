//! What was unlinked and waits to be freed in slices.

use std::collections::VecDeque;

use super::entry::{EntryBox, EntryRef};
use super::modules::time_series::{DiscardedIndex, LabelIndex};
use super::object::Object;
use super::stream::{Group, Stream};
use super::table::SlotTable;
use super::value::Value;
use super::{Key, Keyspace};

/// A collection whose freeing takes more allocations than this goes to the background.
const EFFORT_MAX: usize = 64;
/// How much is looked at to judge the memory of many entries: tables, entries of each, elements of each large value.
const SAMPLED_TABLES: usize = 32;
const SAMPLED_ENTRIES: usize = 8;
const SAMPLES_OF_VALUE: usize = 5;

/// When the memory of what was removed is given back.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Disposal {
    /// Before the call returns.
    #[default]
    Now,
    /// In slices, by `Keyspace::free_slice`, unless that would be more work than freeing it at once.
    Background,
}

/// How what nobody asked to be removed is freed: the `lazyfree-lazy-...` settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LazyFree {
    /// Keys whose time has come.
    pub expired: Disposal,
    /// Values that a command replaces.
    pub replaced: Disposal,
}

/// First in, first out.
#[derive(Default)]
pub(super) struct Garbage {
    /// These go first, because their memory is counted with the series in `tables`.
    indexes: Vec<DiscardedIndex>,
    tables: VecDeque<Tables>,
    /// Big collections; the first may be half gone.
    objects: VecDeque<Collection>,
    pending: u64,
    bytes: u64,
}

/// Tables with keys in them.
struct Tables {
    tables: Vec<SlotTable>,
    /// Of one entry, on average.
    entry_bytes: u64,
}

struct Collection {
    object: Object,
    /// What is left of it: its memory, and the allocations that freeing it takes.
    bytes: u64,
    effort: u64,
}

impl Garbage {
    /// Entries that wait.
    pub fn pending(&self) -> u64 {
        self.pending
    }

    /// Memory that waits, about.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether there is nothing to free.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.tables.is_empty() && self.objects.is_empty() && self.indexes.is_empty()
    }

    pub fn dispose_index(&mut self, index: Option<LabelIndex>, disposal: Disposal) {
        if disposal == Disposal::Background {
            self.indexes.extend(index.map(DiscardedIndex::new));
        }
    }

    pub fn dispose_tables(&mut self, tables: Vec<SlotTable>, disposal: Disposal) {
        let count: u64 = tables.iter().map(SlotTable::len).sum();
        // Tables without keys cost less to free than to queue.
        if disposal == Disposal::Background && count > 0 {
            let entry_bytes = estimate_bytes(&tables) / count;
            self.pending += count;
            self.bytes += entry_bytes * count;
            self.tables.push_back(Tables { tables, entry_bytes });
        }
    }

    /// A single entry. Strings and small collections are freed at once: that costs no more than to queue them.
    pub fn dispose_entry(&mut self, entry: EntryBox, disposal: Disposal) {
        if disposal == Disposal::Background && self.queue_if_big(entry) {
            self.pending += 1;
        }
    }

    /// Takes a large collection out of its entry, whose value is about to be replaced.
    pub fn dispose_content(&mut self, object: &mut Object) {
        if object.free_effort() > EFFORT_MAX {
            self.queue(std::mem::replace(object, Object::Set(Default::default())));
            self.pending += 1;
        }
    }

    /// Frees the entry, or queues what is big of it; whether it did the latter.
    fn queue_if_big(&mut self, mut entry: EntryBox) -> bool {
        let is_big = matches!(entry.borrow().plain(), Some(Value::Object(object)) if object.free_effort() > EFFORT_MAX);
        let big = if is_big { entry.take_object() } else { None };
        big.into_iter().for_each(|object| self.queue(object));
        is_big
    }

    fn queue(&mut self, object: Object) {
        let (bytes, effort) = (object.memory_bytes(SAMPLES_OF_VALUE) as u64, object.free_effort() as u64);
        self.bytes += bytes;
        self.objects.push_back(Collection { object, bytes, effort });
    }

    /// Frees up to `budget` allocations, about; returns how many entries are gone with them.
    pub fn free(&mut self, mut budget: usize) -> u64 {
        let mut freed = 0;
        while self.indexes.pop_if(|index| index.dismantle(&mut budget)).is_some() {}
        while budget > 0 {
            if let Some(first) = self.objects.front_mut() {
                let before = budget;
                let is_gone = first.object.dismantle(&mut budget);
                let spent = (before - budget) as u64;
                let freed_bytes =
                    if is_gone { first.bytes } else { first.bytes * spent / first.effort.max(spent).max(1) };
                first.bytes -= freed_bytes;
                first.effort = first.effort.saturating_sub(spent);
                self.bytes -= freed_bytes;
                if is_gone {
                    self.objects.pop_front();
                    freed += 1;
                }
                continue;
            }
            let Some(Tables { tables, entry_bytes }) = self.tables.front_mut() else {
                break;
            };
            let Some(table) = tables.last_mut() else {
                self.tables.pop_front();
                continue;
            };
            let Some(entry) = table.pop() else {
                tables.pop();
                continue;
            };
            budget -= 1;
            self.bytes -= *entry_bytes;
            freed += u64::from(!self.queue_if_big(entry));
        }
        self.pending -= freed;
        freed
    }
}

impl Keyspace {
    /// Frees a consumer group that has left its stream, in the background if it is large.
    pub fn dispose_group(&mut self, group: Group) {
        let mut stream = Stream::default();
        stream.groups.create(b"", group);
        self.garbage.dispose_content(&mut Object::Stream(stream));
    }
}

/// About the bytes of removed keys and documents that cannot be freed yet, because a snapshot, a slot move or a search
/// index has them.
#[inline]
pub fn retained_bytes(keyspace: &Keyspace) -> u64 {
    let in_indexes = super::search::delta(keyspace).map_or(0, |delta| delta.retained_bytes());
    let in_move = keyspace.touched.as_ref().map_or(0, |touched| touched.copies.bytes());
    keyspace.kept_for_snapshot_bytes() + in_move + in_indexes as u64
}

/// About the memory of a key with its plain value, or 0 if it does not exist. Changes nothing.
pub fn stored_bytes(keyspace: &Keyspace, db: usize, key: Key<'_>) -> usize {
    keyspace.live_entry(db, key).map_or(0, |entry| entry_bytes(entry) as usize + super::packing::saved_bytes(entry))
}

/// Memory of an entry. A large collection is judged by some of its elements, the same ones each time.
pub(super) fn entry_bytes(entry: EntryRef<'_>) -> u64 {
    entry.memory_bytes(SAMPLES_OF_VALUE) as u64
}

/// Memory of the entries in these tables, about: judged by some of them.
pub(super) fn estimate_bytes<'t>(tables: impl IntoIterator<Item = &'t SlotTable, IntoIter: Clone>) -> u64 {
    let occupied = tables.into_iter().filter(|table| !table.is_empty());
    let step = occupied.clone().count().div_ceil(SAMPLED_TABLES).max(1);
    let (mut sampled, mut bytes) = (0, 0);
    for table in occupied.clone().step_by(step) {
        for entry in table.entries().take(SAMPLED_ENTRIES) {
            sampled += 1;
            bytes += entry_bytes(entry);
        }
    }
    let keys: u64 = occupied.map(SlotTable::len).sum();
    (u128::from(bytes) * u128::from(keys) / u128::from(sampled.max(1u64))) as u64
}

#[cfg(test)]
mod tests {
    use super::super::Collection;
    use super::super::entry::NewValue;
    use super::super::hash::{Hash, HashLimits};
    use super::super::list::List;
    use super::super::sorted_set::SortedSet;
    use super::super::stream::Stream;
    use super::*;

    struct Seven;

    impl super::super::table::KeyHash for Seven {
        fn hash(&self, _: &[u8]) -> u64 {
            7
        }
    }

    const ELEMENTS: usize = 20_000;
    const LIMITS: HashLimits = HashLimits { entries: 128, value_bytes: 64 };

    fn entry(object: Object) -> EntryBox {
        EntryBox::new(b"key", NewValue::Object(object), false, None, 0)
    }

    /// Frees everything in slices of 10 and returns how many there were.
    fn slices_of(garbage: &mut Garbage) -> usize {
        let mut slices = 0;
        while garbage.pending() > 0 {
            garbage.free(10);
            slices += 1;
            assert!(slices < 2 * ELEMENTS, "each slice leaves less to do");
        }
        slices
    }

    fn big_hash() -> Hash {
        let mut hash = Hash::default();
        (0..ELEMENTS).for_each(|number| {
            hash.set(number.to_string().as_bytes(), b"value", LIMITS);
        });
        hash
    }

    #[test]
    fn a_big_collection_goes_in_slices() {
        let mut garbage = Garbage::default();
        garbage.dispose_entry(entry(big_hash().into_object()), Disposal::Background);
        assert_eq!(garbage.pending(), 1);
        assert!(slices_of(&mut garbage) > 10);
        assert_eq!(garbage.pending(), 0);
    }

    #[test]
    fn what_waits_is_all_that_is_queued_whatever_it_holds() {
        let mut garbage = Garbage::default();
        let tables = |count: usize| {
            let mut tables = Vec::new();
            tables.resize_with(count, SlotTable::default);
            tables
        };
        garbage.dispose_tables(tables(16384), Disposal::Background);
        assert!(garbage.is_empty());
        let mut full = tables(3);
        full[1].insert(7, entry(big_hash().into_object()), &Seven);
        garbage.dispose_tables(full, Disposal::Background);
        assert!(!garbage.is_empty() && garbage.pending() == 1 && garbage.bytes() > ELEMENTS as u64);
        let mut before = garbage.bytes();
        // Its entry, then its elements.
        for _ in 0..5 {
            garbage.free(10);
            assert!(garbage.bytes() <= before && garbage.pending() == 1);
            before = garbage.bytes();
        }
        garbage.free(usize::MAX);
        assert!(garbage.is_empty() && (garbage.pending(), garbage.bytes()) == (0, 0));
    }

    #[test]
    fn small_ones_and_those_removed_at_once_do_not_wait() {
        let mut garbage = Garbage::default();
        garbage.dispose_entry(entry(List::default().into_object()), Disposal::Background);
        garbage.dispose_entry(entry(SortedSet::default().into_object()), Disposal::Background);
        garbage.dispose_entry(entry(Stream::default().into_object()), Disposal::Background);
        garbage.dispose_entry(entry(big_hash().into_object()), Disposal::Now);
        assert_eq!(garbage.pending(), 0);
    }
}
