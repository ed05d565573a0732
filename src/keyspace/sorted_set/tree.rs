//! The order tree: scored members in order, with counts, so that places are found by rank as fast as by value.
//!
//! A B+-tree whose inner nodes know how many entries lie below each child, and a bound that parts it from the child
//! before. Insertion, removal, rank and selection take O(log n) steps and touch one leaf; nothing ever walks the
//! whole tree but iteration. The tree names its leaves by id. `leaves` keeps them, and finds a member without its score.
//!
//! This is the large form of a sorted set, which OBJECT ENCODING calls "skiplist".

#[cfg(test)]
mod tests;

use std::ops::Range;

use super::index::{Hashed, LeafId};
use super::leaf::{LEAF_MAX, Leaf, order};
use super::leaves::{Found, Leaves};
use super::range::LexRange;
use crate::base::sharing::{CopyOnWrite, Share};
use crate::keyspace::defragmentation::Mover;
use crate::keyspace::listpack::Element;

/// Children that an inner node has at most.
const INNER_MAX: usize = 32;

/// Scored members in order.
#[derive(Clone, Debug)]
pub struct OrderTree {
    /// No other leaf is empty.
    root: Subtree,
    leaves: Leaves,
    len: usize,
}

impl Default for OrderTree {
    fn default() -> Self {
        let mut leaves = Leaves::default();
        OrderTree { root: Subtree::Leaf(leaves.add_empty()), leaves, len: 0 }
    }
}

#[derive(Clone, Debug)]
enum Subtree {
    Leaf(LeafId),
    Inner(Box<Inner>),
}

#[derive(Clone, Debug, Default)]
struct Inner {
    /// Only the nodes right above the leaves are shared.
    children: CopyOnWrite<Vec<Child>>,
}

#[derive(Clone, Debug)]
struct Child {
    /// Entries below.
    count: usize,
    /// Not above any entry below, and above all entries of the child before. Nobody looks at the first child's.
    bound: Bound,
    node: Subtree,
}

impl Child {
    /// An inner node above these children. It takes the bound of the first one.
    fn of_children(mut children: Vec<Child>) -> Child {
        let bound = std::mem::take(&mut children[0].bound);
        let count = children.iter().map(|child| child.count).sum();
        Child { count, bound, node: Subtree::Inner(Box::new(Inner { children: children.into() })) }
    }

    /// Entries of a leaf, or children of an inner node, and how many it may have.
    fn fill(&self) -> (usize, usize) {
        match &self.node {
            Subtree::Leaf(_) => (self.count, LEAF_MAX),
            Subtree::Inner(inner) => (inner.children.len(), INNER_MAX),
        }
    }
}

/// A score and the first bytes of a member: no more of them than it takes.
#[derive(Clone, Debug, Default)]
struct Bound {
    score: f64,
    member: Box<[u8]>,
}

impl Bound {
    /// The shortest one that parts two entries.
    fn between(left: (f64, &[u8]), right: (f64, &[u8])) -> Bound {
        let (score, member) = right;
        if left.0 < score {
            return Bound { score, member: Box::default() };
        }
        let same = left.1.iter().zip(member).take_while(|(one, other)| one == other).count();
        Bound { score, member: member[..member.len().min(same + 1)].into() }
    }

    fn as_entry(&self) -> (f64, &[u8]) {
        (self.score, &self.member)
    }
}

/// Whether a node lies at an end of the tree: whoever adds in order fills nodes there, and half of each is not left
/// empty.
#[derive(Clone, Copy)]
struct Edge {
    first: bool,
    last: bool,
}

impl Subtree {
    /// Returns the upper part, if the node was full.
    fn insert(&mut self, leaves: &mut Leaves, entry: (f64, Hashed<'_>), edge: Edge) -> Option<Child> {
        match self {
            Subtree::Leaf(id) => insert_into_leaf(leaves, id, entry, edge),
            Subtree::Inner(inner) => inner.insert(leaves, entry, edge),
        }
    }

    fn remove(&mut self, leaves: &mut Leaves, found: Found, member: Hashed<'_>) {
        match self {
            Subtree::Leaf(id) => {
                assert_eq!(*id, found.leaf, "the index and the tree agree");
                leaves.remove(found, member.hash);
            }
            Subtree::Inner(inner) => {
                let at = inner.child_of((found.score, member.bytes));
                inner.children[at].node.remove(leaves, found, member);
                inner.shrunk(leaves, at, 1);
            }
        }
    }

    /// Removes up to `count` entries of one leaf from the rank on; how many.
    fn remove_run(&mut self, leaves: &mut Leaves, rank: usize, count: usize) -> usize {
        match self {
            Subtree::Leaf(id) => {
                let run = rank..(rank + count).min(leaves[*id].len());
                leaves.remove_run(*id, run.clone());
                run.len()
            }
            Subtree::Inner(inner) => {
                let (at, rank) = inner.child_at(rank);
                let removed = inner.children[at].node.remove_run(leaves, rank, count);
                inner.shrunk(leaves, at, removed);
                removed
            }
        }
    }

    /// Frees the leaf below a node without entries.
    fn remove_empty(&self, leaves: &mut Leaves) {
        match self {
            Subtree::Leaf(id) => leaves.remove_empty(*id),
            Subtree::Inner(inner) => inner.children.iter().for_each(|child| child.node.remove_empty(leaves)),
        }
    }

    /// Notes the new id of a leaf.
    fn renumber(&mut self, leaf: &Leaf, new_id: LeafId) {
        match self {
            Subtree::Leaf(id) => *id = new_id,
            Subtree::Inner(inner) => {
                let at = inner.child_of(leaf.get(0));
                inner.children[at].node.renumber(leaf, new_id);
            }
        }
    }

    /// Takes over the entries of the node behind it, which `bound` parts from this one.
    fn append(&mut self, leaves: &mut Leaves, other: Subtree, bound: Bound) {
        match (self, other) {
            (Subtree::Leaf(id), Subtree::Leaf(other)) => leaves.merge(*id, other),
            (Subtree::Inner(inner), Subtree::Inner(mut other)) => {
                if let Some(first) = other.children.first_mut() {
                    first.bound = bound;
                }
                inner.children.append(&mut other.children);
            }
            _ => unreachable!("siblings are of one height"),
        }
    }

    /// Adds up the bytes of nodes and bounds until `samples` entries have been seen. An inner node is spread over the children
    /// that it has: those that are not visited bring their own part.
    fn sample_bytes(&self, leaves: &Leaves, samples: usize, seen: &mut usize) -> usize {
        match self {
            Subtree::Leaf(id) => {
                let leaf = &leaves[*id];
                *seen += leaf.len();
                leaf.memory_bytes()
            }
            Subtree::Inner(inner) => {
                let (mut visited, mut bytes) = (0, 0);
                for child in &inner.children {
                    if *seen >= samples {
                        break;
                    }
                    bytes += child.bound.member.len() + child.node.sample_bytes(leaves, samples, seen);
                    visited += 1;
                }
                let own = size_of::<Inner>() + inner.children.capacity() * size_of::<Child>();
                bytes + own * visited / inner.children.len()
            }
        }
    }

    /// Frees children from the last; true when this node may be dropped. Goes as deep as the tree is high.
    fn dismantle(&mut self, budget: &mut usize) -> bool {
        if *budget == 0 {
            return false;
        }
        match self {
            Subtree::Leaf(_) => *budget -= 1,
            Subtree::Inner(inner) => {
                while let Some(last) = inner.children.unshared().and_then(|children| children.last_mut()) {
                    if !last.node.dismantle(budget) {
                        return false;
                    }
                    inner.children.pop();
                }
            }
        }
        true
    }

    /// Defragments the inner nodes whose first entry has one of these ranks. That of this node has `first_rank`.
    fn move_blocks(&mut self, mut first_rank: usize, ranks: &Range<usize>, mover: &mut Mover<'_>) {
        let Subtree::Inner(inner) = self else { return };
        if inner.children.unshared().is_none() {
            return;
        }
        if ranks.contains(&first_rank) {
            mover.boxed(inner);
            mover.list(&mut inner.children);
            inner.children.iter_mut().for_each(|child| mover.bytes(&mut child.bound.member));
        }
        for child in inner.children.iter_mut() {
            if first_rank < ranks.end && first_rank + child.count > ranks.start {
                child.node.move_blocks(first_rank, ranks, mover);
            }
            first_rank += child.count;
        }
    }
}

impl Share for Subtree {
    fn share(&mut self) -> Self {
        let Subtree::Inner(inner) = self else { return self.clone() };
        let share =
            |child: &mut Child| Child { count: child.count, bound: child.bound.clone(), node: child.node.share() };
        let children = match inner.children[0].node {
            Subtree::Leaf(_) => inner.children.share(),
            Subtree::Inner(_) => inner.children.iter_mut().map(share).collect::<Vec<Child>>().into(),
        };
        Subtree::Inner(Box::new(Inner { children }))
    }
}

fn insert_into_leaf(leaves: &mut Leaves, id: &mut LeafId, entry: (f64, Hashed<'_>), edge: Edge) -> Option<Child> {
    let (score, member) = entry;
    let leaf = &leaves[*id];
    let at = leaf.position(score, member.bytes);
    if leaf.len() < LEAF_MAX {
        leaves.insert(*id, at, score, member);
        return None;
    }
    let upper = if edge.last && at == LEAF_MAX {
        leaves.shrink_to_fit(*id);
        leaves.add_empty()
    } else if edge.first && at == 0 {
        leaves.shrink_to_fit(*id);
        std::mem::replace(id, leaves.add_empty())
    } else {
        leaves.split_off(*id, LEAF_MAX / 2)
    };
    let lower_len = leaves[*id].len();
    if at > lower_len || lower_len == LEAF_MAX {
        leaves.insert(upper, at - lower_len, score, member);
    } else {
        leaves.insert(*id, at, score, member);
    }
    let bound = Bound::between(leaves[*id].last(), leaves[upper].get(0));
    Some(Child { bound, count: leaves[upper].len(), node: Subtree::Leaf(upper) })
}

impl Inner {
    /// The child that has the entry, or would have it.
    fn child_of(&self, entry: (f64, &[u8])) -> usize {
        let behind = &self.children[1..];
        behind.partition_point(|child| order(child.bound.as_entry(), entry).is_le())
    }

    /// The child with the entry of that rank, and its rank there; the last child for a rank behind all.
    fn child_at(&self, mut rank: usize) -> (usize, usize) {
        let last = self.children.len() - 1;
        for (index, child) in self.children[..last].iter().enumerate() {
            if rank < child.count {
                return (index, rank);
            }
            rank -= child.count;
        }
        (last, rank)
    }

    fn insert(&mut self, leaves: &mut Leaves, entry: (f64, Hashed<'_>), edge: Edge) -> Option<Child> {
        let at = self.child_of((entry.0, entry.1.bytes));
        let is_last = at + 1 == self.children.len();
        let edge = Edge { first: edge.first && at == 0, last: edge.last && is_last };
        let child = &mut self.children[at];
        child.count += 1;
        let upper = child.node.insert(leaves, entry, edge)?;
        child.count -= upper.count;
        self.children.insert(at + 1, upper);
        if self.children.len() <= INNER_MAX {
            return None;
        }
        let cut = if edge.last { INNER_MAX } else { self.children.len() / 2 };
        Some(Child::of_children(self.children.split_off(cut)))
    }

    /// Notes that a child has lost entries: it goes when it has none, and is merged with a neighbour when both are
    /// small.
    fn shrunk(&mut self, leaves: &mut Leaves, at: usize, removed: usize) {
        self.children[at].count -= removed;
        if self.children[at].count == 0 && self.children.len() > 1 {
            self.children.remove(at).node.remove_empty(leaves);
            return;
        }
        // Merged nodes are three quarters full at most, so that they neither split nor merge again soon.
        let (size, max) = self.children[at].fill();
        if size > max * 3 / 8 {
            return;
        }
        let fits = |other: Option<&Child>| other.is_some_and(|other| other.fill().0 + size <= max * 3 / 4);
        if fits(self.children.get(at + 1)) {
            self.merge(leaves, at);
        } else if at > 0 && fits(self.children.get(at - 1)) {
            self.merge(leaves, at - 1);
        }
    }

    /// Merges the child behind `at` into the one at `at`.
    fn merge(&mut self, leaves: &mut Leaves, at: usize) {
        let Child { count, bound, node } = self.children.remove(at + 1);
        let child = &mut self.children[at];
        child.count += count;
        child.node.append(leaves, node, bound);
    }
}

impl OrderTree {
    /// The tree of `count` entries that come in order. `None` if they do not, or if a member is there twice.
    pub fn of_sorted<'a>(entries: impl Iterator<Item = (Element<'a>, f64)>, count: usize) -> Option<OrderTree> {
        let leaves = Leaves::of_sorted(entries, count)?;
        let child = |id: LeafId| {
            let bound = id.checked_sub(1).map(|before| Bound::between(leaves[before].last(), leaves[id].get(0)));
            Child { count: leaves[id].len(), bound: bound.unwrap_or_default(), node: Subtree::Leaf(id) }
        };
        let mut level: Vec<Child> = (0..leaves.count() as LeafId).map(child).collect();
        while level.len() > 1 {
            let mut below = std::mem::take(&mut level).into_iter();
            while below.len() > 0 {
                level.push(Child::of_children(below.by_ref().take(INNER_MAX).collect()));
            }
        }
        Some(level.pop().map_or_else(OrderTree::default, |top| OrderTree { root: top.node, leaves, len: top.count }))
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub fn hashed<'a>(&self, member: &'a [u8]) -> Hashed<'a> {
        self.leaves.hashed(member)
    }

    #[inline]
    pub fn find(&self, member: Hashed<'_>) -> Option<Found> {
        self.leaves.find(member)
    }

    /// Adds a member that is not there.
    pub fn insert(&mut self, score: f64, member: Hashed<'_>) {
        if let Some(upper) = self.root.insert(&mut self.leaves, (score, member), Edge { first: true, last: true }) {
            let node = std::mem::replace(&mut self.root, Subtree::Leaf(0));
            let mut children = Vec::with_capacity(4);
            children.extend([Child { count: self.len + 1 - upper.count, bound: Bound::default(), node }, upper]);
            self.root = Subtree::Inner(Box::new(Inner { children: children.into() }));
        }
        self.len += 1;
    }

    /// Removes a member that has just been found.
    pub fn remove(&mut self, found: Found, member: Hashed<'_>) {
        self.root.remove(&mut self.leaves, found, member);
        self.shrunk(1);
    }

    /// Removes `count` entries from a rank on, as many as there are.
    pub fn remove_range(&mut self, rank: usize, count: usize) {
        let mut left = count.min(self.len.saturating_sub(rank));
        while left > 0 {
            let removed = self.root.remove_run(&mut self.leaves, rank, left);
            self.shrunk(removed);
            left -= removed;
        }
    }

    fn shrunk(&mut self, removed: usize) {
        self.len -= removed;
        while let Subtree::Inner(inner) = &mut self.root
            && inner.children.len() == 1
        {
            let only = inner.children.pop().expect("it has one child");
            self.root = only.node;
        }
        while let Some(id) = self.leaves.renumber_one() {
            self.root.renumber(&self.leaves[id], id);
        }
    }

    /// How many entries from the first on satisfy `before`, which holds for none behind one that it does not hold for.
    pub fn count_while(&self, before: impl Fn(f64, &[u8]) -> bool) -> usize {
        let (count, id) = self.descend(&before);
        count + self.leaves[id].count_while(&before)
    }

    /// The last leaf whose bound satisfies `before`, and how many entries the leaves in front of it have.
    #[inline]
    fn descend(&self, before: &impl Fn(f64, &[u8]) -> bool) -> (usize, LeafId) {
        let (mut node, mut count) = (&self.root, 0);
        loop {
            match node {
                Subtree::Leaf(id) => return (count, *id),
                Subtree::Inner(inner) => {
                    let at = inner.children[1..].partition_point(|child| {
                        let (score, member) = child.bound.as_entry();
                        before(score, member)
                    });
                    count += inner.children[..at].iter().map(|child| child.count).sum::<usize>();
                    node = &inner.children[at].node;
                }
            }
        }
    }

    /// How many entries come before this place in the order.
    pub fn count_before(&self, score: f64, member: &[u8]) -> usize {
        self.count_while(|s, m| order((s, m), (score, member)).is_lt())
    }

    /// Rank and score of a member.
    pub fn rank(&self, member: &[u8]) -> Option<(usize, f64)> {
        let Found { at, score, .. } = self.find(self.hashed(member))?;
        Some((self.descend(&|s, m| order((s, m), (score, member)).is_le()).0 + at, score))
    }

    /// The ranks of a range by members, when the members are in order; some ranks when they are not, but none, as in Redis, when
    /// the last member is below the range or the first above it.
    pub fn lex_range(&self, range: &LexRange<'_>, offset: usize, reverse: bool) -> Range<usize> {
        let (first, last) = (self.walk(0, 1, false).next(), self.walk(self.len().saturating_sub(1), 1, true).next());
        let (Some((lowest, first)), Some((highest, last))) = (first, last) else { return 0..0 };
        if range.is_empty() || !range.is_above_min(last) || !range.is_below_max(first) {
            return 0..0;
        }
        // The bound between two scores has no member to compare.
        let count_while = |before: &dyn Fn(&[u8]) -> bool| match lowest == highest {
            true => self.count_while(|_, member| before(member)),
            false => self.bisect_members(before),
        };
        let start = count_while(&|member| !range.is_above_min(member));
        let end = count_while(&|member| range.is_below_max(member)).max(start);
        let offset = offset.min(end - start);
        if reverse { start..end - offset } else { start + offset..end }
    }

    /// How many members from the first on satisfy `before`. It reads no bound, and descends the tree for each step.
    fn bisect_members(&self, before: &dyn Fn(&[u8]) -> bool) -> usize {
        let (mut low, mut high) = (0, self.len);
        while low < high {
            let middle = low.midpoint(high);
            let (leaf, at) = self.locate(middle);
            if before(leaf.member(at)) { low = middle + 1 } else { high = middle }
        }
        low
    }

    /// See [`Leaves::scan`].
    pub fn scan(&self, cursor: u64, count: usize, visit: impl FnMut(f64, &[u8])) -> u64 {
        self.leaves.scan(cursor, count, visit)
    }

    /// The leaf with the entry of a rank, and its index there.
    #[inline(never)]
    fn locate(&self, mut rank: usize) -> (&Leaf, usize) {
        let mut node = &self.root;
        loop {
            match node {
                Subtree::Leaf(id) => return (&self.leaves[*id], rank),
                Subtree::Inner(inner) => {
                    let (at, below) = inner.child_at(rank);
                    rank = below;
                    node = &inner.children[at].node;
                }
            }
        }
    }

    /// Up to `count` entries from a rank on, downwards when `reverse`.
    pub fn walk(&self, rank: usize, count: usize, reverse: bool) -> Walk<'_> {
        let reachable = match rank < self.len {
            false => 0,
            true if reverse => rank + 1,
            true => self.len - rank,
        };
        let (leaf, index) = self.locate(rank.min(self.len.saturating_sub(1)));
        Walk { tree: self, leaf, index, rank, left: count.min(reachable), reverse }
    }

    /// Bytes allocated; see `Object::memory_bytes`.
    pub fn memory_bytes(&self, samples: usize) -> usize {
        let mut seen = 0;
        let bytes = self.root.sample_bytes(&self.leaves, samples.max(1), &mut seen);
        let nodes = if seen == 0 { bytes } else { (bytes as u128 * self.len as u128 / seen as u128) as usize };
        size_of::<OrderTree>() + nodes + self.leaves.tables_bytes(samples)
    }

    /// Allocations, about.
    pub fn free_effort(&self) -> usize {
        1 + self.leaves.free_effort()
    }

    /// Frees parts, for `Object::dismantle`.
    pub fn dismantle(&mut self, budget: &mut usize) -> bool {
        self.leaves.dismantle(budget) && self.root.dismantle(budget)
    }

    /// Defragments one part, for `Object::move_part`.
    pub(in crate::keyspace) fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
        let ranks = part * LEAF_MAX..(part + 1) * LEAF_MAX;
        if ranks.start < self.len {
            self.root.move_blocks(0, &ranks, mover);
        }
        self.leaves.move_part(part, mover) | (ranks.end < self.len)
    }
}

impl Share for OrderTree {
    fn share(&mut self) -> Self {
        OrderTree { root: self.root.share(), leaves: self.leaves.share(), len: self.len }
    }
}

/// Entries in order, from a place on.
#[derive(Clone)]
pub struct Walk<'a> {
    tree: &'a OrderTree,
    leaf: &'a Leaf,
    /// The next entry's index in its leaf; behind the end when it lies in another one.
    index: usize,
    rank: usize,
    left: usize,
    reverse: bool,
}

impl<'a> Iterator for Walk<'a> {
    type Item = (f64, &'a [u8]);

    // A call for each entry would return the member and the score through memory.
    #[inline(always)]
    fn next(&mut self) -> Option<(f64, &'a [u8])> {
        if self.left == 0 {
            return None;
        }
        if self.index >= self.leaf.len() {
            (self.leaf, self.index) = self.tree.locate(self.rank);
        }
        let entry = self.leaf.get(self.index);
        self.left -= 1;
        if self.reverse {
            (self.index, self.rank) = (self.index.wrapping_sub(1), self.rank.wrapping_sub(1));
        } else {
            (self.index, self.rank) = (self.index + 1, self.rank + 1);
        }
        Some(entry)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}
