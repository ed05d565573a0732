//! The links of a hierarchical navigable small world graph (Malkov and Yashunin, 2016) over numbered vectors.
//!
//! Unlike in the paper, every link goes both ways. So a node can be removed without a pass over the graph, and Redis can
//! load the graph of a vector set. The owner has the vectors, and gives the distances. `walk` searches the graph, and
//! `linking` decides which nodes to link.
//!
//! ```text
//! list   links + (levels of the node << 16), the row in `upper` of the node's next list, the links in ascending order
//! ```

use super::pages::Pages;
use crate::base::sharing::Share;
use crate::base::trail::Ending;
use crate::base::vectors::prefetch_beginning;

/// The highest level of a node.
pub const LEVEL_MAX: usize = 16;
/// A greater `M` acts as this one. It bounds the memory of a node and the time of a change.
pub const LINKS_COUNT_MAX: usize = 128;

const COUNTS: usize = 0;
const NEXT: usize = 1;
const LINKS: usize = 2;
const LEVELS_SHIFT: u32 = 16;
const NO_ROW: u32 = u32::MAX;

/// What a graph needs to know about its nodes.
pub trait Space {
    /// Must be the same in both directions, and never NaN.
    fn distance(&self, one: u32, other: u32) -> f64;
    /// A hint that the node's distance is about to be asked for.
    fn prefetch(&self, node: u32);
    /// What [`Space::distance`] reads of the node. A search loads it into the CPU's cache while it measures the node before.
    fn bytes(&self, node: u32) -> &[u8];

    /// Whether two nodes have the same vector, as far as distances tell.
    fn are_copies(&self, one: u32, other: u32) -> bool {
        let distance = self.distance(one, other);
        distance == self.distance(one, one) && distance == self.distance(other, other)
    }
}

/// The links between the nodes. Each node number has a row, also while that node is not in the graph.
#[derive(Clone, Debug)]
pub struct Graph {
    /// `M`: the most links of a node on each level. The lowest level has twice as many.
    links_count: usize,
    lowest: Pages<u32>,
    upper: Pages<u32>,
    /// The first unused row of `upper`. Each leads to the next.
    free_upper: u32,
    /// Where searches begin: a node of the highest level.
    entry: Option<u32>,
    nodes_count: usize,
}

impl Graph {
    /// `links_count` is `M`. It is brought into the range from 2 to [`LINKS_COUNT_MAX`].
    pub fn new(links_count: usize) -> Graph {
        let links_count = links_count.clamp(2, LINKS_COUNT_MAX);
        Graph {
            links_count,
            lowest: Pages::new(LINKS + 2 * links_count),
            upper: Pages::new(LINKS + links_count),
            free_upper: NO_ROW,
            entry: None,
            nodes_count: 0,
        }
    }

    /// Makes room for the next node number.
    pub fn grow(&mut self) {
        self.lowest.push();
    }

    /// Gives up the number of a node that is not in the graph. The node with the highest number takes it.
    pub fn swap_remove(&mut self, unused: u32) {
        assert!(!self.contains(unused));
        let last = self.rows_count() - 1;
        for level in 0..self.levels_count(last) {
            for other in self.links(last, level).to_vec() {
                self.drop_link(other, level, last);
                self.add_link(other, level, unused);
            }
        }
        self.lowest.swap_remove(unused);
        self.entry = self.entry.map(|entry| if entry == last { unused } else { entry });
    }

    /// All node numbers are below this.
    pub fn rows_count(&self) -> u32 {
        self.lowest.rows_count()
    }

    pub fn entry(&self) -> Option<u32> {
        self.entry
    }

    pub fn contains(&self, node: u32) -> bool {
        self.levels_count(node) > 0
    }

    /// On how many levels the node is: 0 if it is not in the graph.
    pub fn levels_count(&self, node: u32) -> usize {
        (self.lowest.row(node)[COUNTS] >> LEVELS_SHIFT) as usize
    }

    /// The most links of a node on this level.
    pub fn links_max(&self, level: usize) -> usize {
        if level == 0 { 2 * self.links_count } else { self.links_count }
    }

    /// The neighbors of a node on one of its levels, in ascending order.
    #[inline]
    pub fn links(&self, node: u32, level: usize) -> &[u32] {
        let list = if level == 0 { self.lowest.row(node) } else { self.upper.row(self.upper_row(node, level)) };
        &list[LINKS..][..usize::from(list[COUNTS] as u16)]
    }

    /// Whether two nodes of this level are linked on it.
    pub fn are_linked(&self, one: u32, other: u32, level: usize) -> bool {
        self.links(one, level).contains(&other)
    }

    /// Adds a node without links. `levels_count` is 1 to [`LEVEL_MAX`] + 1.
    pub fn add_node(&mut self, node: u32, levels_count: usize) {
        assert!(!self.contains(node) && (1..=LEVEL_MAX + 1).contains(&levels_count));
        let mut next = NO_ROW;
        for _ in 1..levels_count {
            let row = self.take_upper_row();
            self.upper.row_mut(row)[..LINKS].copy_from_slice(&[0, next]);
            next = row;
        }
        self.lowest.row_mut(node)[..LINKS].copy_from_slice(&[(levels_count as u32) << LEVELS_SHIFT, next]);
        self.nodes_count += 1;
        if self.entry.is_none_or(|entry| self.levels_count(entry) < levels_count) {
            self.entry = Some(node);
        }
    }

    /// Takes a node out with its links. [`Graph::remove`] also closes the gap.
    pub(super) fn drop_node(&mut self, node: u32) {
        let mut highest_neighbor = None;
        for level in (0..self.levels_count(node)).rev() {
            for other in self.links(node, level).to_vec() {
                self.drop_link(other, level, node);
                highest_neighbor.get_or_insert(other);
            }
            if level > 0 {
                let row = self.upper_row(node, level);
                self.upper.row_mut(row)[NEXT] = std::mem::replace(&mut self.free_upper, row);
            }
        }
        self.lowest.row_mut(node)[COUNTS] = 0;
        self.nodes_count -= 1;
        if self.entry == Some(node) {
            let any = || (0..self.rows_count()).find(|other| self.contains(*other));
            self.entry = if self.nodes_count == 0 { None } else { highest_neighbor.or_else(any) };
        }
    }

    /// Links two nodes, if both are on this level and have room. Returns whether they are linked afterwards.
    pub fn connect(&mut self, one: u32, other: u32, level: usize) -> bool {
        if !self.may_link(one, other, level) {
            return false;
        }
        if !self.are_linked(one, other, level) {
            if self.room(one, level) == 0 || self.room(other, level) == 0 {
                return false;
            }
            self.add_link(one, level, other);
            self.add_link(other, level, one);
        }
        true
    }

    /// The nodes must be linked.
    pub(super) fn disconnect(&mut self, one: u32, other: u32, level: usize) {
        self.drop_link(one, level, other);
        self.drop_link(other, level, one);
    }

    pub(super) fn may_link(&self, one: u32, other: u32, level: usize) -> bool {
        one != other && level < self.levels_count(one) && level < self.levels_count(other)
    }

    /// How many more links the node can have.
    pub(super) fn room(&self, node: u32, level: usize) -> usize {
        self.links_max(level) - self.links(node, level).len()
    }

    /// On how many levels a node is, for a number that is spread evenly. Each level has `1 / M` of the nodes below.
    pub(super) fn draw_levels_count(&self, chance: u64) -> usize {
        let bounds = std::iter::successors(Some(u64::MAX), |bound| Some(bound / self.links_count as u64));
        bounds.take(LEVEL_MAX + 1).take_while(|bound| chance <= *bound).count()
    }

    /// A hint that the node's links on the lowest level are about to be read.
    #[inline]
    pub(super) fn prefetch_links(&self, node: u32) {
        prefetch_beginning(self.lowest.row(node));
    }

    /// Frees a page of the graph, which must not be used afterwards. Returns false if nothing was left.
    pub fn free_some(&mut self) -> bool {
        self.lowest.free_page() > 0 || self.upper.free_page() > 0
    }

    /// Allocated bytes.
    pub fn memory_bytes(&self) -> usize {
        self.lowest.memory_bytes() + self.upper.memory_bytes()
    }

    /// Begins to record all changes of links, and returns what restores the rest.
    pub fn open_trails(&mut self) -> impl FnOnce(&mut Graph) + use<> {
        self.lowest.open_trail();
        self.upper.open_trail();
        let old = (self.free_upper, self.entry, self.nodes_count);
        move |graph| (graph.free_upper, graph.entry, graph.nodes_count) = old
    }

    pub fn close_trails(&mut self, ending: Ending) {
        self.lowest.close_trail(ending);
        self.upper.close_trail(ending);
    }

    fn take_upper_row(&mut self) -> u32 {
        if self.free_upper == NO_ROW {
            return self.upper.push();
        }
        let next = self.upper.row(self.free_upper)[NEXT];
        std::mem::replace(&mut self.free_upper, next)
    }

    fn upper_row(&self, node: u32, level: usize) -> u32 {
        (1..level).fold(self.lowest.row(node)[NEXT], |row, _| self.upper.row(row)[NEXT])
    }

    fn list_mut(&mut self, node: u32, level: usize) -> &mut [u32] {
        if level == 0 { self.lowest.row_mut(node) } else { self.upper.row_mut(self.upper_row(node, level)) }
    }

    fn add_link(&mut self, node: u32, level: usize, other: u32) {
        let links = self.links(node, level);
        let place = LINKS + links.partition_point(|link| *link < other);
        let end = LINKS + links.len();
        let list = self.list_mut(node, level);
        list.copy_within(place..end, place + 1);
        list[place] = other;
        list[COUNTS] += 1;
    }

    fn drop_link(&mut self, node: u32, level: usize, other: u32) {
        let links = self.links(node, level);
        let place = LINKS + links.binary_search(&other).expect("each link goes both ways");
        let end = LINKS + links.len();
        let list = self.list_mut(node, level);
        list.copy_within(place + 1..end, place);
        list[COUNTS] -= 1;
    }
}

impl Share for Graph {
    fn share(&mut self) -> Self {
        Graph { lowest: self.lowest.share(), upper: self.upper.share(), ..*self }
    }
}
