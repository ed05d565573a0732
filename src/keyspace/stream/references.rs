//! An index from the entries of a stream to the groups that refer to them, for the policies ACKED and DELREF.
//!
//! Only a stream with many groups on which such a policy is used has this index. Groups are changed one at a time. The
//! group that was last opened for changes notes them, and the index takes them over before it is read or before another
//! group is opened.

use std::collections::{BTreeMap, BTreeSet};

use slab::Slab;

use super::groups::Group;
use super::id::StreamId;

type ByName = BTreeMap<Box<[u8]>, Group>;

#[derive(Clone, Debug, Default)]
pub(super) struct References {
    /// The name of each group and its last delivered id as the index knows it, by a number that the index gives it.
    groups: Slab<(Box<[u8]>, StreamId)>,
    numbers: BTreeMap<Box<[u8]>, usize>,
    /// The last delivered id of each group, and each pending entry, with the number of the group.
    last_ids: BTreeSet<(StreamId, usize)>,
    pending: BTreeSet<(StreamId, usize)>,
    /// The group that may have changes which the index lacks.
    open: Option<usize>,
}

impl References {
    /// Indexes these groups, in O(N log N) for N pending entries.
    pub fn of(groups: &ByName) -> References {
        let mut references = References::default();
        groups.iter().for_each(|(name, group)| references.add(name, group));
        references
    }

    pub fn add(&mut self, name: &[u8], group: &Group) {
        let number = self.groups.insert((name.into(), group.last_id));
        self.numbers.insert(name.into(), number);
        self.last_ids.insert((group.last_id, number));
        self.pending.extend(group.pending().keys().map(|id| (*id, number)));
    }

    /// Forgets a group. The index must be [up to date](References::update).
    pub fn remove(&mut self, name: &[u8], group: &Group) {
        let number = self.numbers.remove(name).expect("each group has a number");
        self.groups.remove(number);
        self.last_ids.remove(&(group.last_id, number));
        group.pending().keys().for_each(|id| _ = self.pending.remove(&(*id, number)));
    }

    /// Returns a group that the caller may change.
    pub fn open<'g>(&mut self, groups: &'g mut ByName, name: &[u8]) -> Option<&'g mut Group> {
        self.update(groups);
        let group = groups.get_mut(name)?;
        self.open = Some(self.numbers[name]);
        group.begin_noting_changes();
        Some(group)
    }

    /// Takes over the changes of the open group.
    pub fn update(&mut self, groups: &mut ByName) {
        let Some(number) = self.open.take() else { return };
        let (name, last_id) = &mut self.groups[number];
        let group = groups.get_mut(name).expect("an open group is not removed");
        if *last_id != group.last_id {
            self.last_ids.remove(&(std::mem::replace(last_id, group.last_id), number));
            self.last_ids.insert((group.last_id, number));
        }
        for id in group.end_noting_changes() {
            match group.pending().contains_key(&id) {
                true => self.pending.insert((id, number)),
                false => self.pending.remove(&(id, number)),
            };
        }
    }

    /// The lowest of the groups' last delivered ids.
    pub fn least_read(&self) -> Option<StreamId> {
        self.last_ids.first().map(|(id, _)| *id)
    }

    /// The names of the groups in which an entry is pending.
    pub fn pending_in(&self, id: StreamId) -> impl Iterator<Item = &[u8]> {
        self.pending.range((id, 0)..=(id, usize::MAX)).map(|(_, number)| &*self.groups[*number].0)
    }

    /// Bytes allocated, about, with the spare places of the B-trees. The first name stands for all.
    pub fn memory_bytes(&self) -> usize {
        let name_bytes = self.numbers.keys().next().map_or(0, |name| name.len() + size_of::<(Box<[u8]>, StreamId)>());
        let names = 2 * self.numbers.len() * name_bytes;
        size_of::<Self>() + names + (self.last_ids.len() + self.pending.len()) * size_of::<(StreamId, usize)>() * 3 / 2
    }

    /// Frees entries and takes them off `budget`. Returns whether all are gone.
    pub fn dismantle(&mut self, budget: &mut usize) -> bool {
        while *budget > 0 && self.pending.pop_first().is_some() {
            *budget -= 1;
        }
        self.pending.is_empty()
    }
}
