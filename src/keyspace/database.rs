//! One database on one core: a table for each slot, and what is known about all of them together.

use super::modules::ModuleKinds;
use super::modules::time_series::{IndexChange, LabelIndex};
use super::rare::{Class, DatabaseCounts, TableCounts};
use super::slot_tables::{GROUP_SLOTS, GROUPS_COUNT, SlotTables};
use super::table::{EntryPlace, KeyHash, SlotTable};
use crate::base::account::Account;
use crate::base::slot::SlotSet;

/// Databases with a lower number keep their tables in groups from their first key on, which is faster.
const FAST_DATABASES: usize = if cfg!(test) { 1 } else { 16 };
/// The others do when they use more slots than this.
const FEW_SLOTS_MAX: usize = 256;

/// Tables and counts. The arrays are allocated when they are first needed.
#[derive(Default)]
pub(super) struct Database {
    tables: SlotTables,
    /// Slots that have keys, and those that have keys with an expiry: one bit each.
    occupied: Vec<u64>,
    volatile: Vec<u64>,
    /// Keys of each 64 slots, to find the slot of the n-th key; and those with an expiry.
    len_by_group: Vec<u64>,
    volatile_by_group: Vec<u64>,
    len: u64,
    volatile_len: u64,
    /// Slots whose keys are here and are shown to nobody: no count and no bitmap above has them. And those of them with keys, one
    /// bit each. Both are empty while there are none.
    hidden: Vec<u64>,
    hidden_occupied: Vec<u64>,
    hidden_len: u64,
    /// Also those in hidden slots.
    rare: DatabaseCounts,
    /// The slots that have hashes with expiring fields, and are not hidden, one bit each.
    with_expiring_hashes: Vec<u64>,
    /// `None` while no time series has labels.
    label_index: Option<Box<LabelIndex>>,
    /// The number that it had when the last snapshot began: SWAPDB exchanges whole databases.
    pub cut_number: usize,
}

impl Database {
    /// An empty database that begins with this number.
    pub fn new(number: usize) -> Database {
        let few_max = if number < FAST_DATABASES { 0 } else { FEW_SLOTS_MAX };
        Database { tables: SlotTables::new(few_max), ..Database::default() }
    }

    pub fn len(&self) -> u64 {
        self.len
    }

    /// Whether it has keys, hidden or not.
    pub fn is_used(&self) -> bool {
        self.len + self.hidden_len > 0
    }

    pub fn volatile_len(&self) -> u64 {
        self.volatile_len
    }

    #[inline]
    pub fn expiring_hashes(&self) -> u64 {
        self.rare.of(Class::EXPIRING_HASH)
    }

    #[inline]
    pub fn has_rare_values(&self) -> bool {
        !self.rare.is_empty()
    }

    pub fn module_kinds(&self) -> ModuleKinds {
        self.rare.module_kinds()
    }

    /// The time series with labels, also those in hidden slots.
    pub fn label_index(&self) -> Option<&LabelIndex> {
        self.label_index.as_deref()
    }

    /// Takes the index out, when all keys leave.
    pub fn take_label_index(&mut self) -> Option<LabelIndex> {
        self.label_index.take().map(|index| *index)
    }

    #[inline]
    pub fn table(&self, slot: usize) -> Option<&SlotTable> {
        self.tables.get(slot)
    }

    /// The table of a slot that has keys and is not hidden.
    pub fn shown_table(&self, slot: usize) -> Option<&SlotTable> {
        self.table(slot).filter(|_| has_bit(&self.occupied, slot))
    }

    /// For changes that leave the numbers of keys and of volatile keys as they are.
    #[inline]
    pub fn table_mut(&mut self, slot: usize) -> Option<&mut SlotTable> {
        self.tables.get_mut(slot)
    }

    /// Puts another table in a slot's place, in a time that depends on neither. [`Database::update_labels`] does the rest.
    pub fn replace_table(&mut self, slot: usize, new: SlotTable) -> SlotTable {
        let has_series =
            |table: &SlotTable| table.rare_counts().is_some_and(|counts| counts.of(Class::TIME_SERIES) > 0);
        if has_series(&new) || self.table(slot).is_some_and(has_series) {
            let _scope = Account::Data.enter();
            self.label_index.get_or_insert_default().outdate(slot);
        }
        self.edit(slot, |table| std::mem::replace(table, new))
    }

    /// Brings the label index one short step further. Returns false if it was up to date.
    pub fn update_labels(&mut self, hasher: &impl KeyHash) -> bool {
        let Some(index) = &mut self.label_index else { return false };
        let Some(slot) = index.first_outdated() else { return false };
        let _scope = Account::Data.enter();
        index.update_step(self.tables.get(slot).filter(|table| !table.is_empty()), hasher);
        self.label_index.take_if(|index| index.is_empty());
        true
    }

    /// For changes of any of a table's keys: the counts follow.
    pub fn edit<R>(&mut self, slot: usize, change: impl FnOnce(&mut SlotTable) -> R) -> R {
        let _scope = Account::Data.enter();
        if self.occupied.is_empty() {
            self.make_room_for_counts();
        }
        let table = self.tables.get_or_insert(slot);
        let (len, volatile, rare) = (table.len(), table.volatile_len(), table.rare_counts().copied());
        let result = change(table);
        let (new_len, new_volatile) = (table.len(), table.volatile_len());
        if rare.is_some() || table.rare_counts().is_some() {
            self.follow_rare_counts(slot, rare.unwrap_or_default());
        }
        let (group, bit) = (slot / GROUP_SLOTS, 1 << (slot % GROUP_SLOTS));
        if self.hidden.get(group).is_some_and(|word| word & bit != 0) {
            self.hidden_len = self.hidden_len - len + new_len;
            set_bit(&mut self.hidden_occupied[group], bit, new_len > 0);
            self.release_if_empty(group);
            return result;
        }
        if new_len != len {
            self.len = self.len - len + new_len;
            self.len_by_group[group] = self.len_by_group[group] - len + new_len;
            set_bit(&mut self.occupied[group], bit, new_len > 0);
        }
        if new_volatile != volatile {
            if self.volatile.is_empty() {
                self.make_room_for_expiries();
            }
            self.volatile_len = self.volatile_len - volatile + new_volatile;
            self.volatile_by_group[group] = self.volatile_by_group[group] - volatile + new_volatile;
            set_bit(&mut self.volatile[group], bit, new_volatile > 0);
        }
        if new_len == 0 {
            self.release_if_empty(group);
        }
        result
    }

    fn release_if_empty(&mut self, group: usize) {
        if self.occupied[group] | self.hidden_occupied.get(group).copied().unwrap_or(0) == 0 {
            self.tables.note_empty(group);
        }
    }

    /// [`SlotTable::count_rare`], out of the way of strings.
    #[inline(never)]
    pub fn count_rare(&mut self, slot: usize, place: EntryPlace) {
        self.edit(slot, |table| table.count_rare(place));
    }

    /// [`SlotTable::uncount_rare`], out of the way of strings.
    #[inline(never)]
    pub fn uncount_rare(&mut self, slot: usize, place: EntryPlace) {
        if self.table(slot).is_some_and(|table| table.rare_counts().is_some()) {
            self.edit(slot, |table| table.uncount_rare(place));
        }
    }

    #[cold]
    fn follow_rare_counts(&mut self, slot: usize, before: TableCounts) {
        let now = self.table(slot).and_then(SlotTable::rare_counts).copied().unwrap_or_default();
        if before.of(Class::TIME_SERIES) + now.of(Class::TIME_SERIES) > 0 {
            self.follow_series(slot, before.of(Class::TIME_SERIES), now.of(Class::TIME_SERIES));
        }
        if now == before {
            return;
        }
        self.rare.update(before, now);
        if now.of(Class::EXPIRING_HASH) != before.of(Class::EXPIRING_HASH) {
            let (group, bit) = (slot / GROUP_SLOTS, 1 << (slot % GROUP_SLOTS));
            let is_hidden = has_bit(&self.hidden, slot);
            self.with_expiring_hashes.resize(GROUPS_COUNT, 0);
            set_bit(&mut self.with_expiring_hashes[group], bit, now.of(Class::EXPIRING_HASH) > 0 && !is_hidden);
        }
    }

    /// Brings the label index up to date with a table that had `count_before` time series, and has `count` now.
    fn follow_series(&mut self, slot: usize, count_before: u64, count: u64) {
        let Some(table) = self.tables.get_mut(slot) else { return };
        let changes = table.take_index_changes();
        if changes.is_empty() && count == count_before {
            return;
        }
        let index = self.label_index.get_or_insert_default();
        let added_count = changes.iter().filter(|change| matches!(change, IndexChange::Added(..))).count() as u64;
        if count_before + added_count != count + (changes.len() as u64 - added_count) {
            // The table has been empty or replaced in between, and has forgotten the changes before that.
            index.note_emptied(slot);
        }
        for change in changes {
            match change {
                IndexChange::Added(key, labels) => index.add(slot, &key, &labels),
                IndexChange::Removed(key) => index.remove(&key),
            }
        }
        self.label_index.take_if(|index| index.is_empty());
    }

    #[cold]
    fn make_room_for_counts(&mut self) {
        [&mut self.occupied, &mut self.len_by_group].into_iter().for_each(|words| words.resize(GROUPS_COUNT, 0));
    }

    #[cold]
    fn make_room_for_expiries(&mut self) {
        [&mut self.volatile, &mut self.volatile_by_group].into_iter().for_each(|words| words.resize(GROUPS_COUNT, 0));
    }

    /// The first slot from `from` on that has keys.
    pub fn next_occupied(&self, from: usize) -> Option<usize> {
        next_bit(&self.occupied, from)
    }

    pub fn occupied_slots(&self) -> impl Iterator<Item = usize> + Clone {
        std::iter::successors(self.next_occupied(0), |slot| self.next_occupied(slot + 1))
    }

    /// The first slot from `from` on that has keys with an expiry.
    pub fn next_volatile(&self, from: usize) -> Option<usize> {
        next_bit(&self.volatile, from)
    }

    /// The first slot from `from` on that has keys or fields with an expiry.
    pub fn next_expiring(&self, from: usize) -> Option<usize> {
        let volatile = self.next_volatile(from);
        let groups = volatile.map_or(GROUPS_COUNT, |slot| slot / GROUP_SLOTS + 1);
        let with_hashes = self.with_expiring_hashes.get(..groups).and_then(|words| next_bit(words, from));
        volatile.into_iter().chain(with_hashes).min()
    }

    /// As `next_occupied`, with those that are hidden.
    pub fn next_held(&self, from: usize) -> Option<usize> {
        self.next_occupied(from).into_iter().chain(next_bit(&self.hidden_occupied, from)).min()
    }

    /// Keys of hidden slots.
    #[cfg(test)]
    pub fn hidden_len(&self) -> u64 {
        self.hidden_len
    }

    /// Hides the keys of these slots and of no others. Returns whether those are other slots than before.
    pub fn hide(&mut self, slots: &SlotSet) -> bool {
        let wanted = if slots.is_empty() { Vec::new() } else { slots.words().to_vec() };
        if wanted == self.hidden {
            return false;
        }
        let held = std::iter::successors(self.next_held(0), |slot| self.next_held(slot + 1));
        let changed: Vec<usize> = held.filter(|slot| has_bit(&self.hidden, *slot) != has_bit(&wanted, *slot)).collect();
        // Each table goes out as what it was and comes in as what it is.
        let tables: Vec<_> =
            changed.into_iter().map(|slot| (slot, self.replace_table(slot, SlotTable::default()))).collect();
        self.hidden_occupied.resize(wanted.len(), 0);
        self.hidden = wanted;
        for (slot, table) in tables {
            self.replace_table(slot, table);
        }
        true
    }

    /// The slot of the n-th key (from 0) in order of slots.
    pub fn slot_of_nth(&self, n: u64) -> Option<usize> {
        SlotSearch::new(false).slot_of_nth(self, n)
    }

    /// Takes all tables out, in runs of consecutive slots, each with its first slot. None come of a database without keys.
    pub fn take_tables(&mut self) -> Vec<(usize, Vec<SlotTable>)> {
        if !self.is_used() {
            return Vec::new();
        }
        let runs = self.tables.take(self.len + self.hidden_len);
        *self = Database {
            tables: std::mem::take(&mut self.tables),
            hidden: std::mem::take(&mut self.hidden),
            hidden_occupied: vec![0; self.hidden_occupied.len()],
            cut_number: self.cut_number,
            ..Database::default()
        };
        runs
    }

    /// Bytes of everything but the entries.
    pub fn overhead_bytes(&self) -> usize {
        let groups = self.len_by_group.len() + self.volatile_by_group.len();
        let bitmaps = (self.occupied.len() + self.volatile.len() + groups) * size_of::<u64>();
        let tables: usize =
            self.occupied_slots().filter_map(|slot| self.table(slot)).map(SlotTable::overhead_bytes).sum();
        bitmaps + self.tables.memory_bytes() + tables
    }
}

/// Finds the slots of several keys in one pass over the counts of a database.
pub(super) struct SlotSearch {
    /// Only keys with an expiry count.
    volatile_only: bool,
    group: usize,
    /// The keys of the groups before it.
    passed_count: u64,
}

impl SlotSearch {
    pub fn new(volatile_only: bool) -> SlotSearch {
        SlotSearch { volatile_only, group: 0, passed_count: 0 }
    }

    /// The slot of the n-th key (from 0) in order of slots. `n` must not fall from call to call.
    pub fn slot_of_nth(&mut self, database: &Database, n: u64) -> Option<usize> {
        let by_group = if self.volatile_only { &database.volatile_by_group } else { &database.len_by_group };
        while self.passed_count + by_group.get(self.group)? <= n {
            self.passed_count += by_group[self.group];
            self.group += 1;
        }
        let mut left = n - self.passed_count;
        let mut slots = if self.volatile_only { database.volatile[self.group] } else { database.occupied[self.group] };
        while slots != 0 {
            let slot = self.group * GROUP_SLOTS + slots.trailing_zeros() as usize;
            let table = database.table(slot)?;
            let count = if self.volatile_only { table.volatile_len() } else { table.len() };
            if left < count {
                return Some(slot);
            }
            left -= count;
            slots &= slots - 1;
        }
        None
    }
}

#[cfg(test)]
impl Database {
    /// Asserts everything that must hold between calls.
    pub fn check(&self, hasher: &impl KeyHash) {
        let (mut len, mut volatile, mut hidden) = (0, 0, 0);
        for (slot, table) in (0..GROUPS_COUNT * GROUP_SLOTS).filter_map(|slot| Some((slot, self.table(slot)?))) {
            if !table.is_empty() {
                table.check(hasher);
            }
            let is_set = |words: &[u64]| has_bit(words, slot);
            if is_set(&self.hidden) {
                assert!(!is_set(&self.occupied) && !is_set(&self.volatile));
                assert_eq!(is_set(&self.hidden_occupied), !table.is_empty());
                hidden += table.len();
                continue;
            }
            assert_eq!(is_set(&self.occupied), !table.is_empty());
            assert_eq!(is_set(&self.volatile), table.volatile_len() > 0);
            len += table.len();
            volatile += table.volatile_len();
        }
        assert_eq!((len, volatile, hidden), (self.len, self.volatile_len, self.hidden_len));
        assert_eq!(self.len_by_group.iter().sum::<u64>(), len);
        assert_eq!(self.volatile_by_group.iter().sum::<u64>(), volatile);
    }
}

fn set_bit(word: &mut u64, bit: u64, on: bool) {
    *word = if on { *word | bit } else { *word & !bit };
}

fn has_bit(words: &[u64], slot: usize) -> bool {
    words.get(slot / GROUP_SLOTS).is_some_and(|word| word >> (slot % GROUP_SLOTS) & 1 == 1)
}

fn next_bit(words: &[u64], from: usize) -> Option<usize> {
    let first = from / GROUP_SLOTS;
    let mut mask = u64::MAX << (from % GROUP_SLOTS);
    for (group, word) in words.iter().enumerate().skip(first) {
        let word = word & mask;
        if word != 0 {
            return Some(group * GROUP_SLOTS + word.trailing_zeros() as usize);
        }
        mask = u64::MAX;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Sum;

    impl KeyHash for Sum {
        fn hash(&self, key: &[u8]) -> u64 {
            key.iter().fold(7, |sum: u64, byte| sum.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ u64::from(*byte))
        }
    }

    #[test]
    fn a_high_database_is_small_until_it_uses_many_slots_and_after_a_flush() {
        let mut database = Database::new(FAST_DATABASES);
        for count in 1..=FEW_SLOTS_MAX + 1 {
            put(&mut database, count * 31, b"a");
            assert_eq!(database.overhead_bytes() < 64 << 10, count <= FEW_SLOTS_MAX, "{count} slots");
            assert_eq!(database.slot_of_nth(count as u64 - 1), Some(count * 31));
            assert!((1..=count).all(|earlier| database.table(earlier * 31).is_some_and(|table| table.len() == 1)));
            database.check(&Sum);
        }
        database.take_tables();
        [9, 4].into_iter().for_each(|slot| put(&mut database, slot, b"a"));
        assert!(database.overhead_bytes() < 64 << 10);
        let runs: Vec<_> = database.take_tables().iter().map(|(slot, tables)| (*slot, tables[0].len())).collect();
        assert_eq!(runs, [(4, 1), (9, 1)]);
    }

    #[test]
    fn tables_take_memory_only_while_their_group_has_keys() {
        let mut database = Database::new(0);
        put(&mut database, 0, b"a");
        let one_group_bytes = database.overhead_bytes();
        assert!(one_group_bytes < 16 << 10, "{one_group_bytes}");
        let others = || (1..GROUPS_COUNT).map(|group| group * GROUP_SLOTS);
        others().for_each(|slot| put(&mut database, slot, b"a"));
        others().for_each(|slot| _ = database.edit(slot, std::mem::take));
        database.check(&Sum);
        assert_eq!(database.overhead_bytes(), one_group_bytes + GROUP_SLOTS * size_of::<SlotTable>());
        assert_eq!(database.table(0).map(SlotTable::len), Some(1));
    }

    #[test]
    fn a_flush_returns_each_table_with_its_slot() {
        for (step, is_one_run) in [(200, false), (3, true)] {
            let (mut database, slots) = (Database::new(0), (700..15_000).step_by(step));
            slots.clone().for_each(|slot| put(&mut database, slot, b"a"));
            let runs = database.take_tables();
            let tables = runs.iter().flat_map(|(first_slot, tables)| (*first_slot..).zip(tables));
            assert!(tables.filter(|(_, table)| !table.is_empty()).map(|(slot, _)| slot).eq(slots));
            assert_eq!((runs.len() == 1, database.overhead_bytes()), (is_one_run, 0));
        }
    }

    #[test]
    fn what_is_hidden_is_in_no_count_and_comes_back_as_it_was() {
        [0, FAST_DATABASES].map(Database::new).into_iter().for_each(hide_and_show);
    }

    fn put(database: &mut Database, slot: usize, key: &[u8]) {
        use super::super::entry::{EntryBox, NewValue};
        use super::super::table::KeyHash;
        let expiry = (slot % 2 == 1).then_some(5);
        let entry = EntryBox::new(key, NewValue::Integer(1), false, expiry, 0);
        database.edit(slot, |table| table.insert(Sum.hash(key), entry, &Sum));
    }

    fn hide_and_show(mut database: Database) {
        let slots = |list: &[u16]| list.iter().copied().map(crate::base::slot::Slot::new).collect::<SlotSet>();
        database.hide(&slots(&[5, 6]));
        (0..10).for_each(|slot| put(&mut database, slot, b"a"));
        (4..6).for_each(|slot| put(&mut database, slot, b"b"));
        database.check(&Sum);
        assert_eq!((database.len(), database.volatile_len(), database.hidden_len()), (9, 4, 3));
        assert_eq!(
            (database.next_occupied(5), database.next_held(5), database.next_volatile(4)),
            (Some(7), Some(5), Some(7))
        );
        assert!((0..10).filter_map(|n| database.slot_of_nth(n)).eq([0, 1, 2, 3, 4, 4, 7, 8, 9]));
        assert!(database.shown_table(4).is_some() && database.shown_table(5).is_none());
        database.hide(&slots(&[6, 9]));
        database.check(&Sum);
        assert_eq!((database.len(), database.volatile_len(), database.hidden_len()), (10, 5, 2));
        let tables = database.take_tables();
        assert_eq!(tables.iter().flat_map(|(_, run)| run).map(SlotTable::len).sum::<u64>(), 12);
        put(&mut database, 9, b"c");
        assert_eq!((database.len(), database.hidden_len()), (0, 1));
        database.hide(&SlotSet::new());
        database.check(&Sum);
        assert_eq!((database.len(), database.volatile_len(), database.hidden_len()), (1, 1, 0));
    }

    #[test]
    fn next_bit_crosses_words_and_ends() {
        let words = [0, 1 << 63, 0, 1];
        assert_eq!(next_bit(&words, 0), Some(127));
        assert_eq!(next_bit(&words, 127), Some(127));
        assert_eq!(next_bit(&words, 128), Some(192));
        assert_eq!(next_bit(&words, 193), None);
        assert_eq!(next_bit(&words, 500), None);
        assert_eq!(next_bit(&[], 0), None);
    }
}
