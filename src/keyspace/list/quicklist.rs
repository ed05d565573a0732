//! The large form of a list: nodes with their counts, in a deque.
//!
//! Which node an element goes into, when nodes are split and when they are merged follows Redis 7.2, because the number of nodes
//! decides when the list becomes small again. Beyond that, lists of very many nodes are kept from staying in pieces.

use std::collections::VecDeque;
use std::ops::{ControlFlow, Range};

use super::super::listpack::{Listpack, Needle};
use super::fill::Fill;
use super::index::Index;
use super::node::Node;
use super::{End, Incoming, Item, ListLimits, Part, Side};
use crate::base::sharing::Share;
use crate::keyspace::defragmentation::Mover;
use crate::keyspace::object::extrapolate;

/// Only above so many nodes are neighbours merged where Redis would leave them apart: it must not show in the encoding of a
/// list that is about to become small.
const MERGED_MIN_NODES: usize = 64;

/// No node is empty. The nodes within `compress_depth` of an end are not compressed, and the others are if that pays.
#[derive(Clone, Debug)]
pub(super) struct Quicklist {
    nodes: VecDeque<Node>,
    index: Index,
    len: usize,
    /// The limit when the list became large; it keeps it.
    fill: Fill,
    /// 0 compresses no node.
    compress_depth: usize,
    /// The number of nodes at the last call of `compress`.
    compressed_len: usize,
}

impl Quicklist {
    /// Frees nodes from the last, one for each of `budget`, which it takes them off; true when none is left. The list is of no
    /// other use after.
    pub fn dismantle(&mut self, budget: &mut usize) -> bool {
        let kept = self.nodes.len().saturating_sub(*budget);
        *budget -= self.nodes.len() - kept;
        self.nodes.truncate(kept);
        kept == 0
    }

    /// The elements of a listpack as they are, whatever the limit.
    pub fn new(limits: ListLimits, listpack: Listpack) -> Quicklist {
        let fill = Fill::new(limits.size).for_nodes();
        let compress_depth = limits.compress_depth as usize;
        let mut list = Quicklist {
            nodes: VecDeque::new(),
            index: Index::default(),
            len: 0,
            fill,
            compress_depth,
            compressed_len: 0,
        };
        list.append(listpack);
        list
    }

    /// Adds the elements of a listpack at the end, in a node of their own.
    pub fn append(&mut self, mut listpack: Listpack) {
        if !listpack.is_empty() {
            listpack.shrink_to_fit();
            let node = Node::packed(listpack);
            self.len += node.len();
            self.push_last(node);
        }
    }

    /// Adds an element at the end, in a node of its own.
    pub fn append_apart(&mut self, new: Incoming<'_>) {
        self.push_last(Node::of(new));
        self.len += 1;
    }

    fn push_last(&mut self, node: Node) {
        self.nodes.push_back(node);
        self.index.renew_last(self.nodes.len() - 1, &self.nodes);
        self.compress(0..0);
    }

    /// Elements.
    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn nodes_len(&self) -> usize {
        self.nodes.len()
    }

    /// Bytes allocated; see `Object::memory_bytes`.
    pub fn memory_bytes(&self, samples: usize) -> usize {
        let index = self.nodes.capacity() * size_of::<Node>() + self.index.memory_bytes();
        let (depth, len) = (self.compress_depth, self.nodes.len());
        if depth == 0 || len / 2 < depth {
            // A sample is a node, as in Redis.
            let nodes = self.nodes.iter().take(samples.max(1)).map(|node| (node.len(), node.memory_bytes()));
            return extrapolate(nodes, self.len(), usize::MAX) + index;
        }
        // The nodes at the ends say nothing of the compressed ones.
        let bytes_of = |range: Range<usize>| {
            extrapolate(self.nodes.range(range.clone()).map(|node| (1, node.memory_bytes())), range.len(), samples)
        };
        [0..depth, depth..len - depth, len - depth..len].into_iter().map(bytes_of).sum::<usize>() + index
    }

    /// The elements as one listpack, if there is one node and it is within the limit. The list is empty then.
    pub fn take_single(&mut self, fill: Fill) -> Option<Listpack> {
        if self.nodes.len() != 1 {
            return None;
        }
        let listpack = self.nodes.front_mut()?.take_listpack(fill)?;
        self.nodes.clear();
        self.index = Index::default();
        self.len = 0;
        Some(listpack)
    }

    // ---- reading ------------------------------------------------------------------------------------------------------

    /// The nodes' contents.
    pub fn parts(&self) -> impl Iterator<Item = Part<'_>> {
        self.nodes.iter().map(Node::part)
    }

    /// What a node consists of.
    pub fn part(&self, node: usize) -> Option<Part<'_>> {
        self.nodes.get(node).map(Node::part)
    }

    /// The element at an end.
    #[inline]
    pub fn end(&self, end: End) -> Option<Item<'_>> {
        let node = if end == End::Front { self.nodes.front() } else { self.nodes.back() };
        node?.end(end)
    }

    /// Visits the elements at `indexes`, which all exist, beginning at the end `from`.
    pub fn walk(
        &self,
        indexes: Range<usize>,
        from: End,
        visit: &mut impl FnMut(Item<'_>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let first = if from == End::Front { indexes.start } else { indexes.end - 1 };
        let Some((mut at, offset)) = self.locate(first) else { return ControlFlow::Continue(()) };
        // How many elements of the node are passed over, counted from the end `from`.
        let mut skipped = if from == End::Front { offset } else { self.nodes[at].len() - 1 - offset };
        let mut left = indexes.len();
        while left > 0 {
            let node = &self.nodes[at];
            let count = left.min(node.len() - skipped);
            let start = if from == End::Front { skipped } else { node.len() - skipped - count };
            node.walk(start..start + count, from, visit)?;
            at = if from == End::Front { at + 1 } else { at.saturating_sub(1) };
            skipped = 0;
            left -= count;
        }
        ControlFlow::Continue(())
    }

    /// The node of an element and its offset there.
    fn locate(&self, index: usize) -> Option<(usize, usize)> {
        if index >= self.len {
            return None;
        }
        let last = self.nodes.len() - 1;
        if let Some(offset) = index.checked_sub(self.len - self.nodes[last].len()) {
            return Some((last, offset));
        }
        let (mut node, before) = self.index.before(index);
        let mut offset = index - before;
        while offset >= self.nodes[node].len() {
            offset -= self.nodes[node].len();
            node += 1;
        }
        Some((node, offset))
    }

    // ---- changing -----------------------------------------------------------------------------------------------------

    /// Adds an element at an end.
    #[inline]
    pub fn push(&mut self, end: End, new: Incoming<'_>) {
        let node = match end {
            End::Front => self.nodes.front_mut(),
            End::Back => self.nodes.back_mut(),
        };
        self.len += 1;
        match node {
            Some(node) if node.admits(self.fill, new.bytes.len()) => {
                if end == End::Front {
                    self.index.grow_first(1);
                }
                return node.push(end, new.bytes);
            }
            Some(node) => node.close(),
            None => return self.push_last(Node::of(new)),
        }
        match end {
            End::Front => {
                let before = (self.nodes.len(), self.len - 1);
                self.nodes.push_front(Node::of(new));
                self.index.renew(0..1, &self.nodes, before, self.len);
                self.compress(0..0);
            }
            End::Back => self.push_last(Node::of(new)),
        }
    }

    /// Puts an element in place of the one at `index`, which is there.
    pub fn set(&mut self, index: usize, new: Incoming<'_>) {
        let Some((node, offset)) = self.locate(index) else { return };
        match self.nodes[node].replace(offset, new) {
            None => {
                let before = self.nodes.len();
                if before > MERGED_MIN_NODES {
                    self.merge_around(node);
                }
                if self.nodes.len() < before {
                    self.renew_around(node, (before, self.len));
                } else {
                    self.compress(node..node + 1);
                }
            }
            Some(new) => self.replace_apart(node, offset, new),
        }
    }

    /// Puts an element that gets a node of its own in place of one that has others beside it.
    fn replace_apart(&mut self, node: usize, offset: usize, new: Incoming<'_>) {
        let before = (self.nodes.len(), self.len);
        let own = Node::of(new);
        let old = &mut self.nodes[node];
        let behind = if offset + 1 < old.len() { Some(old.split_off(offset + 1)) } else { None };
        old.remove_range(offset, 1);
        let mut at = node;
        if old.len() == 0 {
            *old = own;
        } else {
            at += 1;
            self.nodes.insert(at, own);
        }
        if let Some(behind) = behind {
            self.nodes.insert(at + 1, behind);
        }
        self.merge_around(at);
        self.renew_around(node, before);
    }

    /// After a change of at most three nodes from `node` on, and of what was merged around them.
    fn renew_around(&mut self, node: usize, before: (usize, usize)) {
        let changed = node.saturating_sub(2)..self.nodes.len().min(node + 5);
        self.index.renew(changed.clone(), &self.nodes, before, self.len);
        self.compress(changed);
    }

    /// Inserts an element beside the first one that is `pivot`; false when there is none.
    pub fn insert(&mut self, pivot: Needle<'_>, side: Side, new: Incoming<'_>) -> bool {
        let mut found = self.nodes.iter().enumerate().map(|(index, node)| (index, node.find(pivot)));
        let Some((node, offset)) = found.find_map(|(index, offset)| Some((index, offset?))) else { return false };
        let offset = match side {
            Side::Before => offset,
            Side::After => offset + 1,
        };
        self.insert_and_renew(node, offset, side, new);
        true
    }

    /// Inserts an element before the one at `index`, or at the end if there is none.
    pub fn insert_before(&mut self, index: usize, new: Incoming<'_>) {
        match self.locate(index) {
            Some((node, offset)) => self.insert_and_renew(node, offset, Side::Before, new),
            None => self.push(End::Back, new),
        }
    }

    fn insert_and_renew(&mut self, node: usize, offset: usize, side: Side, new: Incoming<'_>) {
        let before = (self.nodes.len(), self.len);
        self.insert_at(node, offset, side, new);
        self.len += 1;
        self.renew_around(node, before);
    }

    /// Inserts an element in front of the one at `offset` of a node, or behind its last one. A full node gives way to a neighbour
    /// that has room, or else is split; `side` is where the pivot is not, which decides what stays.
    fn insert_at(&mut self, node: usize, offset: usize, side: Side, new: Incoming<'_>) {
        let (bytes, fill) = (new.bytes.len(), self.fill);
        if self.nodes[node].admits(fill, bytes) {
            return self.nodes[node].insert(offset, new.bytes);
        }
        let at_end = match side {
            Side::Before => offset == 0,
            Side::After => offset == self.nodes[node].len(),
        };
        let (neighbour, its_end) = match side {
            Side::Before => (node.checked_sub(1), End::Back),
            Side::After => (Some(node + 1), End::Front),
        };
        if at_end {
            match neighbour.and_then(|index| self.nodes.get_mut(index)) {
                Some(neighbour) if neighbour.admits(fill, bytes) => neighbour.push(its_end, new.bytes),
                _ => self.nodes.insert(if side == Side::Before { node } else { node + 1 }, Node::of(new)),
            }
            return;
        }
        self.split_for(node, offset, side, new);
    }

    /// Splits a full node at `offset` and puts the element between the halves: into the half without the pivot.
    fn split_for(&mut self, node: usize, offset: usize, side: Side, new: Incoming<'_>) {
        let mut tail = self.nodes[node].split_off(offset);
        let (half, its_end) = match side {
            Side::Before => (&mut self.nodes[node], End::Back),
            Side::After => (&mut tail, End::Front),
        };
        let apart = if half.can_join(new.bytes.len()) {
            half.push(its_end, new.bytes);
            None
        } else {
            Some(Node::of(new))
        };
        let mut at = node + 1;
        if let Some(own) = apart {
            self.nodes.insert(at, own);
            at += 1;
        }
        self.nodes.insert(at, tail);
        self.merge_around(if side == Side::Before { at } else { node });
    }

    /// Removes up to `count` elements at an end.
    #[inline]
    pub fn remove_end(&mut self, end: End, count: usize) {
        let node = match end {
            End::Front => self.nodes.front_mut(),
            End::Back => self.nodes.back_mut(),
        };
        match node {
            Some(node) if count < node.len() => {
                node.remove_end(end, count);
                self.len -= count;
                if end == End::Front {
                    self.index.remove_first(0, count);
                }
            }
            _ => {
                let start = if end == End::Front { 0 } else { self.len.saturating_sub(count) };
                self.remove_range(start, count);
            }
        }
    }

    /// Removes up to `count` elements from `start` on.
    pub fn remove_range(&mut self, start: usize, count: usize) {
        let count = count.min(self.len.saturating_sub(start));
        let (Some((mut node, offset)), 1..) = (self.locate(start), count) else { return };
        let (changed, mut left) = (node, count);
        if offset > 0 {
            let here = left.min(self.nodes[node].len() - offset);
            self.nodes[node].remove_range(offset, here);
            left -= here;
            node += 1;
        }
        let first = node;
        while left > 0 && self.nodes[node].len() <= left {
            left -= self.nodes[node].len();
            node += 1;
        }
        if left > 0 {
            self.nodes[node].remove_range(0, left);
        }
        self.nodes.drain(first..node);
        if start == 0 {
            self.index.remove_first(node, count);
        } else {
            self.index.renew_last(changed, &self.nodes);
        }
        self.len -= count;
        self.compress(changed..changed + 2);
        self.trim();
    }

    /// Removes up to `max` elements that are the needle, those nearest to an end; returns how many it removed.
    pub fn remove_matching(&mut self, needle: Needle<'_>, nearest: End, max: usize) -> usize {
        let (mut removed, mut changed_count, mut changed) = (0, 0, 0);
        let mut visit = |(at, node): (usize, &mut Node)| {
            let here = node.remove_matching(needle, nearest, max - removed);
            if here > 0 {
                (changed_count, changed) = (changed_count + 1, at);
            }
            removed += here;
            removed < max
        };
        // Stops where enough are removed.
        match nearest {
            End::Front => self.nodes.iter_mut().enumerate().all(&mut visit),
            End::Back => self.nodes.iter_mut().enumerate().rev().all(&mut visit),
        };
        let before = (self.nodes.len(), self.len);
        self.len -= removed;
        match changed_count {
            0 => {}
            1 => {
                if self.nodes[changed].len() == 0 {
                    self.nodes.remove(changed);
                }
                if self.nodes.len() > MERGED_MIN_NODES {
                    self.merge_around(changed);
                }
                self.renew_around(changed, before);
            }
            _ => {
                self.nodes.retain(|node| node.len() > 0);
                self.defragment();
                self.index.renew_last(0, &self.nodes);
                self.compress(0..self.nodes.len());
            }
        }
        self.trim();
        removed
    }

    // ---- compression --------------------------------------------------------------------------------------------------

    /// Compresses and expands nodes as the depth demands, after the nodes `changed` have changed, or some have come or gone.
    fn compress(&mut self, changed: Range<usize>) {
        let (depth, len) = (self.compress_depth, self.nodes.len());
        if depth == 0 {
            return;
        }
        // The other nodes have moved by at most so many places, so only those near the depth can have crossed it.
        let moved = len.abs_diff(std::mem::replace(&mut self.compressed_len, len));
        let near = depth.saturating_sub(moved)..len.min(depth + moved);
        for at in near.clone().chain(near.map(|at| len - 1 - at)).chain(changed.start..changed.end.min(len)) {
            if at < depth || len - at <= depth {
                self.nodes[at].expand();
            } else {
                self.nodes[at].compress();
            }
        }
    }

    // ---- merging ------------------------------------------------------------------------------------------------------

    /// Merges what may be merged of a node with two neighbours on either side, in the order in which Redis does. The caller renews the
    /// index.
    fn merge_around(&mut self, node: usize) {
        let mut center = node;
        if center >= 2 && self.merge_with_next(center - 2) {
            center -= 1;
        }
        self.merge_with_next(center + 1);
        if center >= 1 && self.merge_with_next(center - 1) {
            center -= 1;
        }
        self.merge_with_next(center);
    }

    /// Makes a node and the one behind it one, if both are there and may merge; whether it did.
    fn merge_with_next(&mut self, node: usize) -> bool {
        let (Some(left), Some(right)) = (self.nodes.get(node), self.nodes.get(node + 1)) else { return false };
        if !left.may_merge(right, self.fill) {
            return false;
        }
        if let Some(right) = self.nodes.remove(node + 1) {
            self.nodes[node].append(right);
        }
        true
    }

    /// Merges all neighbours that may merge, in one pass, as long as very many nodes are left.
    fn defragment(&mut self) {
        let mut surplus = self.nodes.len().saturating_sub(MERGED_MIN_NODES);
        if surplus == 0 {
            return;
        }
        let old = std::mem::take(&mut self.nodes);
        for node in old {
            match self.nodes.back_mut() {
                Some(last) if surplus > 0 && last.may_merge(&node, self.fill) => {
                    last.append(node);
                    surplus -= 1;
                }
                last => {
                    // At once, so that the whole list is never expanded.
                    last.filter(|_| self.compress_depth > 0).into_iter().for_each(Node::compress);
                    self.nodes.push_back(node);
                }
            }
        }
    }

    /// Gives back the room of nodes that are gone.
    fn trim(&mut self) {
        let (len, capacity) = (self.nodes.len(), self.nodes.capacity());
        if capacity > 4 * len + 16 {
            self.nodes.shrink_to(2 * len);
        }
    }

    /// Panics where an invariant is broken.
    #[cfg(test)]
    pub fn check(&self) {
        let total: usize = self.nodes.iter().map(Node::len).sum();
        assert_eq!(total, self.len, "the counts add up to the length");
        self.index.check(&self.nodes);
        for (at, node) in self.nodes.iter().enumerate() {
            if self.compress_depth > 0 && at.min(self.nodes.len() - 1 - at) >= self.compress_depth {
                assert!(node.is_compacted(), "the inner node {at} is compressed");
            } else {
                assert!(!matches!(node.part(), Part::Compressed(_)), "the outer node {at} is not compressed");
            }
            assert!(node.len() > 0, "no node is empty");
            if let Part::Packed(listpack) = node.part() {
                assert_eq!(listpack.len(), node.len(), "a node's count is its listpack's");
            }
        }
    }

    /// Defragments one part, for `Object::move_part`.
    pub(in crate::keyspace) fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
        if part == 0 {
            mover.queue(&mut self.nodes);
            self.index.move_blocks(mover);
        }
        self.nodes.get_mut(part).map(|node| node.move_blocks(mover)).is_some()
    }
}

impl Share for Quicklist {
    fn share(&mut self) -> Self {
        Quicklist { nodes: self.nodes.iter_mut().map(Share::share).collect(), index: self.index.clone(), ..*self }
    }
}
