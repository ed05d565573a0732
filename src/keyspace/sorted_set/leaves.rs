//! The leaves of a large sorted set by their ids, and the index that finds the leaf of a member.
//!
//! A member lies in its leaf and nowhere else. Each change of a leaf passes here, so that the index follows it. Used by
//! `tree`, which knows the order of the leaves.

use std::collections::BTreeSet;
use std::ops::{Index, Range};

use super::index::{Hashed, LeafId, MemberIndex};
use super::leaf::{LEAF_MAX, Leaf, order};
use crate::base::sharing::Share;
use crate::keyspace::defragmentation::Mover;
use crate::keyspace::listpack::{Digits, Element};
use crate::keyspace::segments::Segments;

/// A write during a snapshot copies so many leaves.
const SEGMENT_LEAVES: usize = if cfg!(test) { 4 } else { 16 };
/// Leaves move to lower ids when there are more than so many ids for each.
const IDS_PER_LEAF_MAX: usize = 2;

/// Where a member stands, and its score. Valid until the set changes.
#[derive(Clone, Copy, Debug)]
pub struct Found {
    pub leaf: LeafId,
    pub at: usize,
    pub score: f64,
}

#[derive(Clone, Debug, Default)]
pub struct Leaves {
    by_id: Segments<Option<Leaf>, SEGMENT_LEAVES>,
    /// The places in `by_id` without a leaf. The last place is not one of them.
    free_ids: BTreeSet<LeafId>,
    index: MemberIndex,
}

impl Leaves {
    /// Full leaves of `count` entries that come in order, with ids from 0 in that order. `None` if the entries are not in
    /// order, or if a member is there twice.
    pub fn of_sorted<'a>(mut entries: impl Iterator<Item = (Element<'a>, f64)>, count: usize) -> Option<Leaves> {
        let (mut leaves, mut hashes) = (Leaves::default(), Vec::with_capacity(count));
        let mut digits = [Digits::new(); LEAF_MAX];
        loop {
            let mut run = [(0.0, Hashed::default()); LEAF_MAX];
            let mut len = 0;
            for (digits, (member, score)) in digits.iter_mut().zip(entries.by_ref()) {
                run[len] = (score, leaves.hashed(member.as_bytes(digits)));
                len += 1;
            }
            let run = &run[..len];
            if run.is_empty() {
                break;
            }
            let before = leaves.count().checked_sub(1).map(|last| leaves[last as LeafId].last());
            let in_turn = before.into_iter().chain(run.iter().map(|(score, member)| (*score, member.bytes)));
            if !in_turn.is_sorted_by(|one, next| order(*one, *next).is_lt()) {
                return None;
            }
            hashes.extend(run.iter().map(|(_, member)| member.hash));
            leaves.add(Leaf::of_sorted(run));
        }
        leaves.index.fill(&hashes, |rank| (rank / LEAF_MAX) as LeafId);
        let has_duplicate = leaves.index.shared_hashes().any(|hash| leaves.has_duplicate(hash));
        (!has_duplicate).then_some(leaves)
    }

    /// How many leaves there are.
    pub fn count(&self) -> usize {
        self.by_id.len() - self.free_ids.len()
    }

    #[inline]
    pub fn hashed<'a>(&self, member: &'a [u8]) -> Hashed<'a> {
        self.index.hashed(member)
    }

    #[inline]
    pub fn find(&self, member: Hashed<'_>) -> Option<Found> {
        self.index.leaves_of(member.hash).find_map(|id| {
            let leaf = &self[id];
            let mut candidates = leaf.candidates(member.hash).inspect(|at| leaf.prefetch_score(*at));
            let at = candidates.find(|at| leaf.member(*at) == member.bytes)?;
            Some(Found { leaf: id, at, score: leaf.score(at) })
        })
    }

    /// Visits about `count` members from `cursor` (0 at the beginning) on, in the order of their hashes. Returns where to
    /// go on, 0 at the end. A member that is there from the first call to the last is visited once.
    pub fn scan(&self, cursor: u64, count: usize, mut visit: impl FnMut(f64, &[u8])) -> u64 {
        let visit_all = |hash, id| self.with_hash(hash, id).for_each(|(score, member)| visit(score, member));
        u64::from(self.index.scan((cursor as u32) << 1, count, visit_all) >> 1)
    }

    /// Adds a leaf without entries, and returns its id.
    pub fn add_empty(&mut self) -> LeafId {
        self.add(Leaf::default())
    }

    /// Frees a leaf without entries.
    pub fn remove_empty(&mut self, id: LeafId) {
        assert_eq!(self.take(id).len(), 0, "the leaf is empty");
    }

    /// Puts a member that is not in the set into a leaf that is not full.
    pub fn insert(&mut self, id: LeafId, at: usize, score: f64, member: Hashed<'_>) {
        self.index.insert(member.hash, id);
        self.leaf_mut(id).insert(at, score, member);
    }

    /// Removes the member that was found. `hash` is its hash.
    pub fn remove(&mut self, Found { leaf, at, .. }: Found, hash: u32) {
        self.index.remove(hash, leaf);
        self.leaf_mut(leaf).remove(at..at + 1);
    }

    /// Removes a run of the entries of a leaf.
    pub fn remove_run(&mut self, id: LeafId, run: Range<usize>) {
        self.reindex(id, run.clone(), |index, hash| index.remove(hash, id));
        self.leaf_mut(id).remove(run);
    }

    /// Moves the entries of a leaf from `at` on to a new one, and returns its id.
    pub fn split_off(&mut self, id: LeafId, at: usize) -> LeafId {
        let upper = self.leaf_mut(id).split_off(at);
        self.add_moved(upper, id)
    }

    /// Moves the entries of the leaf `upper` behind those of `lower`, and frees it. They fit into one leaf.
    pub fn merge(&mut self, lower: LeafId, upper: LeafId) {
        self.reindex(upper, 0..self[upper].len(), |index, hash| index.redirect(hash, upper, lower));
        let upper = self.take(upper);
        self.leaf_mut(lower).append(upper);
    }

    /// Gives back the spare room of a leaf that will get no more entries.
    pub fn shrink_to_fit(&mut self, id: LeafId) {
        self.leaf_mut(id).shrink_to_fit();
    }

    /// If most ids are free, gives the leaf with the highest id the lowest free one, and returns that.
    #[inline]
    pub fn renumber_one(&mut self) -> Option<LeafId> {
        (self.by_id.len() > self.count() * IDS_PER_LEAF_MAX + SEGMENT_LEAVES).then(|| {
            let last = (self.by_id.len() - 1) as LeafId;
            let leaf = self.take(last);
            self.add_moved(leaf, last)
        })
    }

    /// Bytes allocated, without what the leaves point to; see `Object::memory_bytes`.
    pub fn tables_bytes(&self, samples: usize) -> usize {
        self.by_id.memory_bytes() + 2 * self.free_ids.len() * size_of::<LeafId>() + self.index.memory_bytes(samples)
    }

    /// Allocations, about. A look at one leaf stands for all.
    pub fn free_effort(&self) -> usize {
        /// The scores, the short members, and the list of the long ones.
        const LEAF_BLOCKS: usize = 3;
        let long_count = self.by_id.iter().rev().flatten().take(2).map(|leaf| leaf.long_count()).max().unwrap_or(0);
        self.count() * (LEAF_BLOCKS + long_count) + self.index.free_effort()
    }

    /// Frees parts, for `Object::dismantle`.
    pub fn dismantle(&mut self, budget: &mut usize) -> bool {
        let effort = |leaf: &Option<Leaf>| 1 + leaf.as_ref().map_or(0, |leaf| leaf.long_count());
        self.index.dismantle(budget) && self.by_id.dismantle(budget, effort)
    }

    /// Defragments one part, for `Object::move_part`.
    pub(in crate::keyspace) fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
        let has_leaf = self.by_id.move_part(part, mover, |leaf, mover| {
            if let Some(leaf) = leaf {
                leaf.move_blocks(mover);
            }
        });
        has_leaf | self.index.move_part(part, mover)
    }

    #[inline]
    fn leaf_mut(&mut self, id: LeafId) -> &mut Leaf {
        self.by_id[id as usize].as_mut().expect("the id has a leaf")
    }

    /// Gives a leaf the lowest free id. The index is the caller's task.
    fn add(&mut self, leaf: Leaf) -> LeafId {
        let id = self.free_ids.pop_first().unwrap_or_else(|| {
            self.by_id.push(None);
            LeafId::try_from(self.by_id.len() - 1).expect("so many leaves would take a terabyte")
        });
        self.by_id[id as usize] = Some(leaf);
        id
    }

    /// Adds a leaf whose entries were in the leaf `from`.
    fn add_moved(&mut self, leaf: Leaf, from: LeafId) -> LeafId {
        let id = self.add(leaf);
        self.reindex(id, 0..self[id].len(), |index, hash| index.redirect(hash, from, id));
        id
    }

    /// Takes a leaf out, and frees its id. The index is the caller's task.
    fn take(&mut self, id: LeafId) -> Leaf {
        let leaf = self.by_id[id as usize].take().expect("the id has a leaf");
        self.free_ids.insert(id);
        while self.free_ids.last().is_some_and(|last| *last as usize + 1 == self.by_id.len()) {
            self.free_ids.pop_last();
            self.by_id.pop();
        }
        leaf
    }

    /// Changes the index for each member of a run. All their words are fetched first, so that the cache misses overlap.
    fn reindex(&mut self, id: LeafId, run: Range<usize>, change: impl Fn(&mut MemberIndex, u32)) {
        let (leaf, mut hashes) = (&self[id], [0; LEAF_MAX]);
        for at in run.clone() {
            hashes[at] = self.hashed(leaf.member(at)).hash;
            self.index.prefetch(hashes[at]);
        }
        hashes[run].iter().for_each(|hash| change(&mut self.index, *hash));
    }

    /// The entries of a leaf whose members have this hash. The index says that there is one, so an only candidate is it.
    fn with_hash(&self, hash: u32, id: LeafId) -> impl Iterator<Item = (f64, &[u8])> {
        let leaf = &self[id];
        let is_only = leaf.candidates(hash).nth(1).is_none();
        let entries = leaf.candidates(hash).map(|at| leaf.get(at));
        entries.filter(move |(_, member)| is_only || self.hashed(member).hash == hash)
    }

    /// Whether two members with this hash are equal.
    fn has_duplicate(&self, hash: u32) -> bool {
        let mut seen = BTreeSet::new();
        let ids = BTreeSet::from_iter(self.index.leaves_of(hash));
        !ids.into_iter().flat_map(|id| self.with_hash(hash, id)).all(|(_, member)| seen.insert(member))
    }

    /// Asserts everything that must hold between calls, and returns the number of members.
    #[cfg(test)]
    pub fn check(&self) -> usize {
        let mut len = 0;
        for (leaf, id) in self.by_id.iter().zip(0..) {
            assert_eq!(leaf.is_none(), self.free_ids.contains(&id));
            for (leaf, at) in leaf.iter().flat_map(|leaf| std::iter::repeat(leaf).zip(0..leaf.len())) {
                assert_eq!(self.find(self.hashed(leaf.member(at))).map(|found| (found.leaf, found.at)), Some((id, at)));
                len += 1;
            }
        }
        assert!(self.by_id.len() <= self.count() * IDS_PER_LEAF_MAX + SEGMENT_LEAVES);
        assert_eq!(self.index.check(), len);
        len
    }
}

impl Index<LeafId> for Leaves {
    type Output = Leaf;

    #[inline]
    fn index(&self, id: LeafId) -> &Leaf {
        self.by_id[id as usize].as_ref().expect("the id has a leaf")
    }
}

impl Share for Leaves {
    fn share(&mut self) -> Self {
        Leaves { by_id: self.by_id.share(), free_ids: self.free_ids.clone(), index: self.index.share() }
    }
}
