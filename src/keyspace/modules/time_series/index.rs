//! Finds the series of one database on one core by their labels.
//!
//! A table notes each series that comes or goes, and its database applies these notes here after every change of the table
//! (`Database::edit`). So no command has to know about the index, and keys of other types never reach it.
//!
//! The index has *terms*: hashes of a label with its value, hashes of keys, and numbers of slots. Different labels may share
//! a term, so a reader checks the labels of each series that it is given.
//!
//! A table that comes or goes as a whole only makes its slot *outdated*. Such slots are indexed anew in steps: in the
//! background, and before a query reads the index.

use std::collections::{BTreeMap, BTreeSet, btree_set};
use std::hash::BuildHasher;

use slab::Slab;

use super::{Labels, TimeSeries};
use crate::base::hash::SeededState;
use crate::keyspace::Value;
use crate::keyspace::entry::{EntryRef, size_class};
use crate::keyspace::scan::scan_table;
use crate::keyspace::table::{KeyHash, SlotTable};

/// Set in each term that is a hash, and in no number of a slot.
const HASHED: u32 = 1 << 31;
/// The memory of one posting, in a tree whose nodes are a little over half full.
const POSTING_BYTES: usize = 16;
/// A step for an outdated slot handles about so many keys.
const STEP_KEYS: usize = 16;

/// What has happened to a series of a table.
pub enum IndexChange {
    Added(Box<[u8]>, Labels),
    Removed(Box<[u8]>),
}

/// The series that have labels.
#[derive(Default)]
pub struct LabelIndex {
    /// Pairs of a term and the number of a member that has it.
    postings: BTreeSet<(u32, u32)>,
    members: Slab<Member>,
    hasher: SeededState,
    /// The outdated slots, each with the hash at which the scan of its table goes on. `None` until its old members are removed.
    outdated: BTreeMap<usize, Option<u64>>,
}

/// An index that is being freed in steps.
pub struct DiscardedIndex {
    postings: btree_set::IntoIter<(u32, u32)>,
    members: slab::IntoIter<Member>,
}

impl DiscardedIndex {
    pub fn new(index: LabelIndex) -> DiscardedIndex {
        DiscardedIndex { postings: index.postings.into_iter(), members: index.members.into_iter() }
    }

    /// Frees up to `budget` postings and members, and subtracts them from it. Returns true if none is left.
    pub fn dismantle(&mut self, budget: &mut usize) -> bool {
        *budget -= self.postings.by_ref().take(*budget).count();
        *budget -= self.members.by_ref().take(*budget).count();
        *budget > 0
    }
}

/// One series in one allocation: the number of its terms in two bytes, the terms, and its key.
struct Member(Box<[u8]>);

impl Member {
    fn new(terms: &[u32], key: &[u8]) -> Member {
        let mut bytes = Vec::with_capacity(size_of::<u16>() + size_of_val(terms) + key.len());
        bytes.extend_from_slice(&(terms.len() as u16).to_le_bytes());
        bytes.extend(terms.iter().flat_map(|term| term.to_le_bytes()));
        bytes.extend_from_slice(key);
        Member(bytes.into())
    }

    fn terms_and_key(&self) -> (&[[u8; 4]], &[u8]) {
        let (count, rest) = self.0.split_first_chunk().expect("a member begins with the number of its terms");
        let (terms, key) = rest.split_at(usize::from(u16::from_le_bytes(*count)) * size_of::<u32>());
        (terms.as_chunks().0, key)
    }
}

/// The memory that the index takes for one series, about.
pub fn member_bytes(key: &[u8], labels: &Labels) -> usize {
    match labels.iter().count() {
        0 => 0,
        count => size_of::<Member>() + size_class(2 + (count + 2) * 4 + key.len()) + (count + 2) * POSTING_BYTES,
    }
}

impl LabelIndex {
    pub fn is_empty(&self) -> bool {
        self.members.is_empty() && self.outdated.is_empty()
    }

    /// Adds a series of this slot, which must not be there unless the slot is outdated.
    pub fn add(&mut self, slot: usize, key: &[u8], labels: &Labels) {
        let mut terms: Vec<u32> = labels.iter().map(|(name, value)| self.term_of(name, value)).collect();
        if terms.is_empty() {
            return;
        }
        terms.extend([self.term_of_key(key), slot as u32]);
        let number = u32::try_from(self.members.insert(Member::new(&terms, key))).expect("a core has fewer series");
        self.postings.extend(terms.into_iter().map(|term| (term, number)));
    }

    /// Removes a series, if it is there.
    pub fn remove(&mut self, key: &[u8]) {
        let found = self.members_from(self.term_of_key(key), 0).find(|(_, own)| *own == key).map(|(number, _)| number);
        found.into_iter().for_each(|number| self.remove_member(number));
    }

    /// Removes up to `count_max` series of a slot. Returns whether that were all.
    pub fn remove_slot(&mut self, slot: usize, count_max: usize) -> bool {
        let numbers: Vec<u32> = self.members_from(slot as u32, 0).take(count_max).map(|(number, _)| number).collect();
        numbers.iter().for_each(|number| self.remove_member(*number));
        numbers.len() < count_max
    }

    /// Notes that the table of a slot is replaced.
    pub fn outdate(&mut self, slot: usize) {
        self.outdated.insert(slot, None);
    }

    /// The table of a slot has lost its last key, so none of the slot's members is left.
    pub fn note_emptied(&mut self, slot: usize) {
        match self.outdated.get_mut(&slot) {
            Some(progress) => *progress = None,
            None => _ = self.remove_slot(slot, usize::MAX),
        }
    }

    /// The slot that [`LabelIndex::update_step`] works on.
    pub fn first_outdated(&self) -> Option<usize> {
        self.outdated.keys().next().copied()
    }

    /// Does one step for the first outdated slot, which has this table.
    pub(in crate::keyspace) fn update_step(&mut self, table: Option<&SlotTable>, hasher: &impl KeyHash) {
        let Some((slot, progress)) = self.outdated.pop_first() else { return };
        let Some(from) = progress else {
            let progress = self.remove_slot(slot, STEP_KEYS).then_some(0);
            self.outdated.insert(slot, progress);
            return;
        };
        let mut add = |entry: EntryRef<'_>| {
            if let Some(Ok(series)) = entry.plain().map(Value::collection::<TimeSeries>) {
                // It may have been created since the scan began.
                self.remove(entry.key());
                self.add(slot, entry.key(), series.labels());
            }
        };
        let next = table.and_then(|table| scan_table(table, from, STEP_KEYS, hasher, &mut add));
        self.outdated.extend(next.map(|hash| (slot, Some(hash))));
    }

    /// The term of the series whose label `name` has this value.
    pub fn term_of(&self, name: &[u8], value: &[u8]) -> u32 {
        self.hasher.hash_one((name, value)) as u32 | HASHED
    }

    /// The numbers and keys of the series with a term, from the number `first` on. A series keeps its number while it exists.
    pub fn members_from(&self, term: u32, first: u32) -> impl Iterator<Item = (u32, &[u8])> {
        let numbers = self.postings.range((term, first)..=(term, u32::MAX)).map(|(_, number)| *number);
        numbers.map(|number| (number, self.members[number as usize].terms_and_key().1))
    }

    /// Counts up to `limit` series with a term, from the number `first` on. Also returns the number of the next, if there is one.
    pub fn count_from(&self, term: u32, first: u32, limit: usize) -> (usize, Option<u32>) {
        let mut postings = self.postings.range((term, first)..=(term, u32::MAX));
        (postings.by_ref().take(limit).count(), postings.next().map(|(_, number)| *number))
    }

    fn term_of_key(&self, key: &[u8]) -> u32 {
        self.hasher.hash_one(key) as u32 | HASHED
    }

    fn remove_member(&mut self, number: u32) {
        for term in self.members.remove(number as usize).terms_and_key().0 {
            self.postings.remove(&(u32::from_le_bytes(*term), number));
        }
    }
}
