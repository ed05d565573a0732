//! The tables of one database's slots, in groups that are allocated while they have keys.
//!
//! A core owns whole groups of most slots, so the cores together need about as much memory for tables as one would.

use std::collections::BTreeMap;

use super::table::SlotTable;
use crate::base::account::Account;
use crate::base::slot::SLOTS_COUNT;

/// The slots of one group. Its tables take 2 KiB.
pub(super) const GROUP_SLOTS: usize = u64::BITS as usize;
pub(super) const GROUPS_COUNT: usize = SLOTS_COUNT / GROUP_SLOTS;
/// [`SlotTables::take`] returns more keys than this as one run, because the receiver samples each run.
const SEPARATE_RUNS_KEYS_MAX: u64 = 4096;

type Group = [SlotTable; GROUP_SLOTS];

/// Finds the table of a slot. A slot without a table has no keys.
#[derive(Default)]
pub(super) struct SlotTables {
    /// While this is empty, `few` has the tables.
    groups: Vec<Option<Box<Group>>>,
    /// Slower than `groups`, but smaller for a few keys. There may be thousands of such databases.
    few: BTreeMap<usize, SlotTable>,
    /// How many of `groups` are allocated.
    groups_count: usize,
    /// The most tables that `few` may have.
    few_max: usize,
    /// The group that has last lost its keys. It stays, so that a key which comes and goes allocates nothing.
    emptied: Option<usize>,
}

impl SlotTables {
    /// No tables. The first `few_max` will be allocated one by one.
    pub fn new(few_max: usize) -> SlotTables {
        SlotTables { few_max, ..SlotTables::default() }
    }

    #[inline]
    pub fn get(&self, slot: usize) -> Option<&SlotTable> {
        match self.groups.get(slot / GROUP_SLOTS) {
            Some(group) => Some(&group.as_ref()?[slot % GROUP_SLOTS]),
            None => self.one_of_few(slot),
        }
    }

    #[cold]
    fn one_of_few(&self, slot: usize) -> Option<&SlotTable> {
        self.few.get(&slot)
    }

    #[inline]
    pub fn get_mut(&mut self, slot: usize) -> Option<&mut SlotTable> {
        match self.groups.get_mut(slot / GROUP_SLOTS) {
            Some(group) => Some(&mut group.as_mut()?[slot % GROUP_SLOTS]),
            None => self.few.get_mut(&slot),
        }
    }

    /// The table of a slot, which is created if it is missing.
    #[inline]
    pub fn get_or_insert(&mut self, slot: usize) -> &mut SlotTable {
        if self.groups.is_empty() {
            self.make_room();
        }
        match self.groups.get_mut(slot / GROUP_SLOTS) {
            Some(group) => {
                &mut group.get_or_insert_with(|| new_group(&mut self.groups_count, self.few_max))[slot % GROUP_SLOTS]
            }
            None => self.few.entry(slot).or_default(),
        }
    }

    /// Changes from `few` to `groups` if there is no room for one more table.
    #[cold]
    fn make_room(&mut self) {
        if self.few.len() >= self.few_max {
            self.groups.resize_with(GROUPS_COUNT, || None);
            for (slot, table) in std::mem::take(&mut self.few).into_iter().filter(|(_, table)| !table.is_empty()) {
                *self.get_or_insert(slot) = table;
            }
        }
    }

    /// Notes that a group has no keys any more, and frees the one before it if that still has none.
    #[inline]
    pub fn note_empty(&mut self, group: usize) {
        if let Some(last) = self.emptied.replace(group).filter(|last| *last != group)
            && let Some(tables) = self.groups.get_mut(last)
        {
            let freed = tables.take_if(|tables| tables.iter().all(SlotTable::is_empty));
            self.groups_count -= usize::from(freed.is_some());
        }
    }

    /// Takes all tables out, in runs of consecutive slots, each with its first slot. They have `keys_count` keys.
    pub fn take(&mut self, keys_count: u64) -> Vec<(usize, Vec<SlotTable>)> {
        let SlotTables { groups, few, .. } = std::mem::replace(self, SlotTables::new(self.few_max));
        if groups.is_empty() {
            return few.into_iter().map(|(slot, table)| (slot, vec![table])).collect();
        }
        let runs = groups.into_iter().enumerate().filter_map(|(index, group)| {
            let tables: Box<[SlotTable]> = group?;
            Some((index * GROUP_SLOTS, tables.into_vec()))
        });
        if keys_count <= SEPARATE_RUNS_KEYS_MAX {
            return runs.collect();
        }
        let mut all = Vec::with_capacity(SLOTS_COUNT);
        for (first_slot, tables) in runs {
            all.resize_with(first_slot, SlotTable::new);
            all.extend(tables);
        }
        vec![(0, all)]
    }

    /// The memory of the tables, without their buckets and entries.
    pub fn memory_bytes(&self) -> usize {
        let tables_count = self.groups_count * GROUP_SLOTS + self.few.len();
        size_of_val(&self.groups[..]) + tables_count * size_of::<SlotTable>()
    }
}

/// A database without `few` needs all its groups for a few hundred keys. Eviction hardly frees them, and they could fill
/// a small cache. So they are work, whose limit is the number of such databases.
#[cold]
fn new_group(groups_count: &mut usize, few_max: usize) -> Box<Group> {
    let _scope = if few_max == 0 { Account::Work } else { Account::Data }.enter();
    *groups_count += 1;
    Box::new([const { SlotTable::new() }; GROUP_SLOTS])
}
