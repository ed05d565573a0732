//! Which node of a long list has its n-th element, without counting through all nodes in front.
//!
//! Nodes and elements are numbered: those of the list's beginning have the lowest numbers, and what comes or goes at an end leaves the
//! others theirs. The index knows the first element of every `STRIDE`-th node. So a change at an end costs next to nothing, one in between
//! as much as moving the nodes from there to the nearer end does.
//!
//! Used by `quicklist` alone, which tells it of every change.

use std::collections::VecDeque;
use std::ops::Range;

use super::node::Node;
use crate::keyspace::defragmentation::Mover;

/// Nodes between two marks.
const STRIDE: u64 = if cfg!(test) { 4 } else { 64 };
/// The number of the first node and of the first element of a new list: as far from one end as from the other.
const MIDDLE: u64 = 1 << 63;

#[derive(Clone, Debug)]
pub(super) struct Index {
    /// Numbers of what the list begins with.
    node: u64,
    element: u64,
    /// The number of the first element of each node whose number is a multiple of `STRIDE`, but for the list's first node.
    marks: VecDeque<u64>,
}

impl Default for Index {
    fn default() -> Index {
        Index { node: MIDDLE, element: MIDDLE, marks: VecDeque::new() }
    }
}

impl Index {
    /// Bytes allocated.
    pub fn memory_bytes(&self) -> usize {
        self.marks.capacity() * size_of::<u64>()
    }

    /// The last marked node that begins at or before an element of the list, and how many elements are in front of that node.
    pub fn before(&self, element: usize) -> (usize, usize) {
        let number = self.element + element as u64;
        match self.marks.partition_point(|mark| *mark <= number).checked_sub(1) {
            None => (0, 0),
            Some(at) => (
                (self.first_marked() + at as u64 * STRIDE - self.node) as usize,
                (self.marks[at] - self.element) as usize,
            ),
        }
    }

    /// So many elements have come to the first node.
    #[inline]
    pub fn grow_first(&mut self, elements: usize) {
        self.element -= elements as u64;
    }

    /// The first nodes have gone, so many, and with them and from the one behind them so many elements.
    pub fn remove_first(&mut self, nodes: usize, elements: usize) {
        self.begin_at(self.node + nodes as u64, self.element + elements as u64);
    }

    /// Nodes between others have changed, or have come or gone: `changed` are those that may be others now. `before` is how many nodes and
    /// elements the list had, `now` how many elements it has.
    pub fn renew(&mut self, changed: Range<usize>, nodes: &VecDeque<Node>, before: (usize, usize), now: usize) {
        if changed.end > nodes.len() / 2 {
            return self.renew_last(changed.start, nodes);
        }
        // What is behind keeps its numbers.
        let node = self.node + before.0 as u64 - nodes.len() as u64;
        self.begin_at(node, self.element + before.1 as u64 - now as u64);
        let (mut from, mut element) = (0, self.element);
        for at in 0..self.marks.len() {
            let marked = (self.first_marked() - self.node) as usize + at * STRIDE as usize;
            if marked > changed.end {
                break;
            }
            element += elements_of(nodes, from..marked);
            (self.marks[at], from) = (element, marked);
        }
    }

    /// The nodes from this one on have changed, or have come or gone.
    pub fn renew_last(&mut self, from: usize, nodes: &VecDeque<Node>) {
        let (from, end) = (self.node + from as u64, self.node + nodes.len() as u64);
        let kept = end.min(from + 1).saturating_sub(self.first_marked()).div_ceil(STRIDE);
        self.marks.truncate(kept as usize);
        loop {
            let marked = self.first_marked() + self.marks.len() as u64 * STRIDE;
            if marked >= end {
                break;
            }
            let (begin, element) = match self.marks.back() {
                Some(last) => (marked - STRIDE, *last),
                None => (self.node, self.element),
            };
            let between = (begin - self.node) as usize..(marked - self.node) as usize;
            self.marks.push_back(element + elements_of(nodes, between));
        }
    }

    /// Gives the beginning of a list that has nodes other numbers. Marks that come are still to be renewed.
    fn begin_at(&mut self, node: u64, element: u64) {
        let marked = self.first_marked();
        (self.node, self.element) = (node, element);
        let gone = self.first_marked().saturating_sub(marked) / STRIDE;
        self.marks.drain(..self.marks.len().min(gone as usize));
        (0..marked.saturating_sub(self.first_marked()) / STRIDE).for_each(|_| self.marks.push_front(element));
    }

    /// The number of the first node that has a mark, if there are as many.
    fn first_marked(&self) -> u64 {
        (self.node / STRIDE + 1) * STRIDE
    }

    /// Panics where a mark is missing or wrong.
    #[cfg(test)]
    pub fn check(&self, nodes: &VecDeque<Node>) {
        let (mut expected, mut element) = (Vec::new(), self.element);
        for (at, node) in nodes.iter().enumerate() {
            if at > 0 && (self.node + at as u64).is_multiple_of(STRIDE) {
                expected.push(element);
            }
            element += node.len() as u64;
        }
        assert!(self.marks.iter().eq(&expected), "{:?} for {expected:?}", self.marks);
        let mut begin = 0;
        for (at, node) in nodes.iter().enumerate() {
            let (from, before) = self.before(begin);
            assert!(before <= begin && from <= at && at - from < STRIDE as usize, "a few nodes are counted through");
            begin += node.len();
        }
    }

    /// Moves the allocations that `mover` picks.
    pub(in crate::keyspace) fn move_blocks(&mut self, mover: &mut Mover<'_>) {
        mover.queue(&mut self.marks);
    }
}

fn elements_of(nodes: &VecDeque<Node>, range: Range<usize>) -> u64 {
    nodes.range(range).map(|node| node.len() as u64).sum()
}
