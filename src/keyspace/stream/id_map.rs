//! Ordered maps and sets of entry ids, in runs that a snapshot can share. A group may have millions of pending entries.

use std::collections::BTreeMap;
use std::ops::{Bound, Index, RangeBounds};

use super::id::StreamId;
use crate::base::sharing::{CopyOnWrite, Share};

/// A longer run is split. A write during a snapshot copies one run.
const RUN_ENTRIES_MAX: usize = if cfg!(test) { 4 } else { 1024 };

type Run<V> = CopyOnWrite<BTreeMap<StreamId, V>>;

/// As `BTreeMap<StreamId, V>`.
#[derive(Clone, Debug)]
pub struct IdMap<V> {
    first: Run<V>,
    /// Each with the least id that belongs to it. None is empty.
    later: Vec<(StreamId, Run<V>)>,
    len: usize,
}

/// As `BTreeSet<StreamId>`.
#[derive(Clone, Debug, Default)]
pub struct IdSet(pub(super) IdMap<()>);

impl<V> Default for IdMap<V> {
    fn default() -> Self {
        IdMap { first: Run::default(), later: Vec::new(), len: 0 }
    }
}

impl<V: Clone> IdMap<V> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    #[inline]
    pub fn get(&self, id: &StreamId) -> Option<&V> {
        self.run(self.number_of(id)).get(id)
    }

    pub fn contains_key(&self, id: &StreamId) -> bool {
        self.get(id).is_some()
    }

    pub fn first_key_value(&self) -> Option<(&StreamId, &V)> {
        self.iter().next()
    }

    pub fn last_key_value(&self) -> Option<(&StreamId, &V)> {
        self.run(self.later.len()).last_key_value()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&StreamId, &V)> {
        self.range(..)
    }

    pub fn keys(&self) -> impl Iterator<Item = &StreamId> {
        self.iter().map(|(id, _)| id)
    }

    /// # Panics
    /// The range ends before it begins.
    pub fn range(&self, range: impl RangeBounds<StreamId>) -> impl Iterator<Item = (&StreamId, &V)> {
        let bounds = (range.start_bound().cloned(), range.end_bound().cloned());
        let number_at = |bound, otherwise| match bound {
            Bound::Included(id) | Bound::Excluded(id) => self.number_of(&id),
            Bound::Unbounded => otherwise,
        };
        let numbers = number_at(bounds.0, 0)..=number_at(bounds.1, self.later.len());
        numbers.flat_map(move |number| self.run(number).range(bounds))
    }

    pub(super) fn insert(&mut self, id: StreamId, value: V) -> Option<V> {
        let number = self.number_of(&id);
        let is_last_run = number == self.later.len();
        let run = self.run_mut(number);
        let old = run.insert(id, value);
        if run.len() > RUN_ENTRIES_MAX {
            // Ids mostly come in their order, and then leave full runs behind.
            let is_last = is_last_run && run.last_key_value().is_some_and(|(last, _)| *last == id);
            let least = if is_last { id } else { run.keys().nth(RUN_ENTRIES_MAX / 2).copied().unwrap_or(id) };
            let upper = run.split_off(&least);
            self.later.insert(number, (least, upper.into()));
        }
        self.len += usize::from(old.is_none());
        old
    }

    pub(super) fn remove(&mut self, id: &StreamId) -> Option<V> {
        let number = self.number_of(id);
        let run = self.run_mut(number);
        let old = run.remove(id)?;
        if run.is_empty() && number > 0 {
            self.later.remove(number - 1);
        }
        self.len -= 1;
        Some(old)
    }

    /// Frees runs within a budget of entries. Returns true when none is left.
    pub(super) fn dismantle(&mut self, budget: &mut usize) -> bool {
        while *budget > 0 && !self.is_empty() {
            let run = self.later.pop().map_or_else(|| std::mem::take(&mut self.first), |(_, run)| run);
            self.len -= run.len();
            *budget = budget.saturating_sub(run.len());
        }
        self.is_empty()
    }

    /// The number of the run to which an id belongs. The first has 0.
    #[inline]
    fn number_of(&self, id: &StreamId) -> usize {
        self.later.partition_point(|(least, _)| least <= id)
    }

    #[inline]
    fn run(&self, number: usize) -> &BTreeMap<StreamId, V> {
        number.checked_sub(1).map_or(&self.first, |index| &self.later[index].1)
    }

    #[inline]
    fn run_mut(&mut self, number: usize) -> &mut BTreeMap<StreamId, V> {
        match number.checked_sub(1) {
            None => &mut self.first,
            Some(index) => &mut self.later[index].1,
        }
    }
}

impl<V: Clone> Index<&StreamId> for IdMap<V> {
    type Output = V;

    fn index(&self, id: &StreamId) -> &V {
        self.get(id).expect("the id is in the map")
    }
}

impl<V: Clone> FromIterator<(StreamId, V)> for IdMap<V> {
    fn from_iter<I: IntoIterator<Item = (StreamId, V)>>(entries: I) -> Self {
        let mut map = IdMap::default();
        entries.into_iter().for_each(|(id, value)| _ = map.insert(id, value));
        map
    }
}

impl<V> Share for IdMap<V> {
    fn share(&mut self) -> Self {
        let later = self.later.iter_mut().map(|(least, run)| (*least, run.share())).collect();
        IdMap { first: self.first.share(), later, len: self.len }
    }
}

impl IdSet {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &StreamId> {
        self.0.keys()
    }

    /// # Panics
    /// The range ends before it begins.
    pub fn range(&self, range: impl RangeBounds<StreamId>) -> impl Iterator<Item = &StreamId> {
        self.0.range(range).map(|(id, ())| id)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn ids_that_descend_behind_a_full_run_share_runs() {
        let ids = (0..RUN_ENTRIES_MAX as u64).chain((100..200).rev());
        let map = IdMap::from_iter(ids.map(|ms| (StreamId::new(ms, 0), ())));
        assert!(map.later.len() <= 52, "{} runs", map.later.len());
    }

    proptest! {
        #[test]
        fn it_acts_like_one_tree_and_its_copy_stays(steps in prop::collection::vec((0..60_u64, 0..8_u64), 1..300)) {
            let (mut map, mut model) = (IdMap::default(), BTreeMap::new());
            let mut copy = (map.share(), model.clone());
            for (ms, kind) in steps {
                let (id, later) = (StreamId::new(ms, 0), StreamId::new(ms + kind, 0));
                match kind {
                    0 => copy = (map.share(), model.clone()),
                    1..4 => prop_assert_eq!(map.remove(&id), model.remove(&id)),
                    _ => prop_assert_eq!(map.insert(id, kind), model.insert(id, kind)),
                }
                prop_assert!(map.range(id..=later).eq(model.range(id..=later)) && copy.0.iter().eq(&copy.1));
                prop_assert_eq!((map.len(), map.get(&later)), (model.len(), model.get(&later)));
                prop_assert_eq!(map.last_key_value(), model.last_key_value());
            }
            prop_assert!((0..=model.len()).any(|_| map.dismantle(&mut 1)) && copy.0.iter().eq(&copy.1));
        }
    }
}
