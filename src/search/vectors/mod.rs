//! Vectors, and the search for the nearest ones.
//!
//! A [`VectorIndex`] stores vectors in numbered rows. A new vector is there at once, and enters the `graph` later, when
//! its owner gives time for that. Until then a search must compare it directly. `format` has the types and metrics,
//! `distance` the arithmetic, and `stored` the graph as bytes. Vector sets use the [`Graph`] without an index.

#[cfg(target_arch = "x86_64")]
mod avx2;
mod distance;
mod format;
mod graph;
mod linking;
mod pages;
mod stored;
mod walk;

#[cfg(test)]
mod tests;

use std::collections::VecDeque;

pub use distance::{Vector, inner_product};
pub use format::{DIMENSIONS_MAX, ElementType, Metric, VectorFormat};
pub use graph::{Graph, LEVEL_MAX, LINKS_COUNT_MAX, Space};
use linking::Insertion;
pub use pages::Pages;
use stored::Adoption;
pub use stored::GraphWriter;
pub use walk::{Neighbor, Walk};

use crate::base::vectors::prefetch_beginning;

/// One step of an insertion reads about so many bytes of vectors.
const STEP_BYTES: usize = 3 << 20;
/// Beside its bytes, each vector costs as much as reading so many.
const VISIT_BYTES: usize = 1 << 10;

/// How a graph is built.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GraphOptions {
    /// `M`: the links of a node on each level. The lowest level has twice as many. It acts as at least 2, and as at most
    /// [`LINKS_COUNT_MAX`].
    pub links_count: usize,
    /// `EF_CONSTRUCTION`: the candidates among which a new node's links are chosen.
    pub candidates_count: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Free,
    /// The vector is not in the graph yet, or there is no graph.
    Unlinked,
    /// The vector was removed before it had entered the graph. The row is still in the queue.
    Cancelled,
    Linked,
    /// The vector was removed, and its node is still in the graph.
    Removed,
}

#[derive(Clone, Copy, Debug, Default)]
struct RowFacts {
    squared_norm: f64,
    label: u32,
    state: State,
}

/// The vectors without their graph.
#[derive(Clone, Debug)]
struct Rows {
    format: VectorFormat,
    bytes: Pages<u8>,
    facts: Pages<RowFacts>,
}

/// A vector that a search has found.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Found {
    pub label: u32,
    pub distance: f64,
}

/// Vectors of one format. Each has a label, which means nothing here.
#[derive(Clone, Debug)]
pub struct VectorIndex {
    rows: Rows,
    graph: Option<Graph>,
    options: GraphOptions,
    /// The rows that wait to enter the graph, the oldest first.
    unlinked: VecDeque<u32>,
    /// How far the first of them has come.
    insertion: Option<Box<Insertion>>,
    adoption: Option<Box<Adoption>>,
    linked_count: usize,
    /// The rows that wait to leave the graph.
    removed: Vec<u32>,
    free: Vec<u32>,
    /// Rows that were [`State::Cancelled`], and may still be.
    cancelled: Vec<u32>,
    insertions_count: u64,
    removals_count: u64,
}

impl VectorIndex {
    /// Without `graph`, the index only stores the vectors.
    pub fn new(format: VectorFormat, graph: Option<GraphOptions>) -> VectorIndex {
        VectorIndex {
            rows: Rows { format, bytes: Pages::new(format.bytes()), facts: Pages::new(1) },
            graph: graph.map(|options| Graph::new(options.links_count)),
            options: graph.unwrap_or_default(),
            unlinked: VecDeque::new(),
            insertion: None,
            adoption: None,
            linked_count: 0,
            removed: Vec::new(),
            free: Vec::new(),
            cancelled: Vec::new(),
            insertions_count: 0,
            removals_count: 0,
        }
    }

    /// Stores a vector, and returns its row. `bytes` must have the length that the format says.
    pub fn insert(&mut self, bytes: &[u8], label: u32) -> u32 {
        let row = self.take_cancelled().unwrap_or_else(|| {
            let row = self.free.pop().unwrap_or_else(|| self.grow());
            self.unlinked.extend(self.graph.is_some().then_some(row));
            row
        });
        self.rows.bytes.row_mut(row).copy_from_slice(bytes);
        let squared_norm = Vector::new(self.rows.format, bytes).squared_norm;
        *self.rows.facts_mut(row) = RowFacts { squared_norm, label, state: State::Unlinked };
        row
    }

    /// Removes the vector in this row, which must have one. No search finds it from now on.
    pub fn remove(&mut self, row: u32) {
        self.rows.facts_mut(row).state = match self.rows.facts(row).state {
            State::Linked => {
                self.linked_count -= 1;
                self.removed.push(row);
                State::Removed
            }
            _ if self.graph.is_some() => {
                self.cancelled.push(row);
                State::Cancelled
            }
            _ => {
                self.free.push(row);
                State::Free
            }
        };
    }

    /// The vector in this row.
    pub fn bytes(&self, row: u32) -> &[u8] {
        self.rows.bytes.row(row)
    }

    pub fn set_label(&mut self, row: u32, label: u32) {
        self.rows.facts_mut(row).label = label;
    }

    /// The distance of the vector in this row from `query`.
    pub fn distance(&self, query: Vector<'_>, row: u32) -> f64 {
        query.distance(self.rows.vector(row), self.rows.format)
    }

    /// How many vectors are in the graph.
    pub fn linked_count(&self) -> usize {
        self.linked_count
    }

    /// At most so many vectors wait to enter the graph.
    pub fn unlinked_count(&self) -> usize {
        self.unlinked.len()
    }

    /// The labels of the vectors that wait to enter the graph.
    pub fn unlinked_labels(&self) -> impl Iterator<Item = u32> {
        let facts = self.unlinked.iter().map(|row| self.rows.facts(*row));
        facts.filter(|facts| facts.state == State::Unlinked).map(|facts| facts.label)
    }

    /// Searches the graph for up to `width` vectors whose labels are accepted, and returns them, the nearest first.
    /// `None` if there is no graph, or the search would compute more than `visits_max` distances.
    pub fn search(
        &self,
        query: Vector<'_>,
        width: usize,
        visits_max: usize,
        accepts: &dyn Fn(u32) -> bool,
    ) -> Option<Vec<Found>> {
        let graph = self.graph.as_ref()?;
        if self.linked_count == 0 {
            return Some(Vec::new());
        }
        let walk = Walk {
            distance: &|row| self.distance(query, row),
            accepts: &|row| self.rows.facts(row).state == State::Linked && accepts(self.rows.facts(row).label),
            width,
            visits_max,
            steps_max: usize::MAX,
        };
        let (found, is_complete) = graph.search(&walk, &self.rows);
        let labeled = |one: &Neighbor| Found { label: self.rows.facts(one.node).label, distance: one.distance };
        is_complete.then(|| found.iter().take(width).map(labeled).collect())
    }

    /// Lets [`VectorIndex::work`] take the links of the present vectors from what a [`GraphWriter`] has written. Other
    /// vectors are linked as usual, and so are all if the bytes are damaged or for other options. The index may change
    /// meanwhile. Does nothing if the index has linked a vector already.
    pub fn adopt(&mut self, bytes: Vec<u8>) {
        if self.adoption.is_none() && self.graph.as_ref().is_some_and(|graph| graph.entry().is_none()) {
            self.insertion = None;
            self.adoption = Some(Box::new(Adoption::new(self, bytes)));
        }
    }

    /// How often a vector has entered or left the graph. Adopted vectors do not count.
    pub fn graph_changes(&self) -> u64 {
        self.insertions_count + self.removals_count
    }

    /// Whether [`VectorIndex::work`] has anything to do.
    pub fn has_work(&self) -> bool {
        !self.unlinked.is_empty() || !self.removed.is_empty() || self.adoption.is_some()
    }

    /// Does one step of adopting a graph, of unlinking a removed vector, or of linking a new one. With the usual options
    /// that takes less than a millisecond.
    pub fn work(&mut self) {
        if let Some(mut adoption) = self.adoption.take() {
            self.adoption = (!adoption.step(self)).then_some(adoption);
        } else if self.insertion.is_some() || self.removed.is_empty() {
            self.link_next();
        } else {
            self.unlink_next();
        }
    }

    /// Frees a little of the index, which must not be used afterwards. Returns false if nothing is left.
    pub fn free_some(&mut self) -> bool {
        let rows_count = self.rows.bytes.free_page() + self.rows.facts.free_page();
        self.graph.as_mut().is_some_and(Graph::free_some) || rows_count > 0
    }

    /// Allocated bytes, about.
    pub fn memory_bytes(&self) -> usize {
        self.rows.bytes.memory_bytes()
            + self.rows.facts.memory_bytes()
            + self.graph.as_ref().map_or(0, Graph::memory_bytes)
            + self.adoption.as_ref().map_or(0, |adoption| adoption.memory_bytes())
            + (self.unlinked.capacity() + self.removed.capacity()) * size_of::<u32>()
            + (self.free.capacity() + self.cancelled.capacity()) * size_of::<u32>()
    }

    /// Takes a cancelled row with its place in the queue, so that writes which outrun the graph need no more rows.
    fn take_cancelled(&mut self) -> Option<u32> {
        if self.adoption.is_some() {
            return None;
        }
        let row =
            std::iter::from_fn(|| self.cancelled.pop()).find(|row| self.rows.facts(*row).state == State::Cancelled)?;
        if self.unlinked.front() == Some(&row) {
            self.insertion = None;
        }
        Some(row)
    }

    fn grow(&mut self) -> u32 {
        self.graph.iter_mut().for_each(Graph::grow);
        self.rows.facts.push();
        self.rows.bytes.push()
    }

    fn link_next(&mut self) {
        let (Some(graph), Some(&row)) = (&mut self.graph, self.unlinked.front()) else { return };
        let begun = self.insertion.take();
        if self.rows.facts(row).state == State::Cancelled {
            self.unlinked.pop_front();
            return self.release(row);
        }
        // The golden ratio spreads the levels evenly, and tests repeat.
        let chance = (self.insertions_count + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut insertion = begun
            .unwrap_or_else(|| Box::new(graph.begin_insertion(row, chance, self.options.candidates_count, &self.rows)));
        if !graph.go_on_inserting(&mut insertion, STEP_BYTES / (self.rows.format.bytes() + VISIT_BYTES), &self.rows) {
            return self.insertion = Some(insertion);
        }
        self.unlinked.pop_front();
        self.rows.facts_mut(row).state = State::Linked;
        self.linked_count += 1;
        self.insertions_count += 1;
    }

    fn unlink_next(&mut self) {
        let (Some(graph), Some(row)) = (&mut self.graph, self.removed.pop()) else { return };
        // If all nodes go, their links need no repair.
        if self.linked_count == 0 {
            graph.drop_node(row)
        } else {
            graph.remove(row, &self.rows)
        }
        self.removals_count += 1;
        self.release(row);
    }

    fn release(&mut self, row: u32) {
        self.rows.facts_mut(row).state = State::Free;
        self.free.push(row);
    }
}

impl Rows {
    #[inline(always)]
    fn facts(&self, row: u32) -> &RowFacts {
        &self.facts.row(row)[0]
    }

    fn facts_mut(&mut self, row: u32) -> &mut RowFacts {
        &mut self.facts.row_mut(row)[0]
    }

    #[inline(always)]
    fn vector(&self, row: u32) -> Vector<'_> {
        let squared_norm = if self.format.metric == Metric::Cosine { self.facts(row).squared_norm } else { 0.0 };
        Vector { bytes: self.bytes.row(row), squared_norm }
    }
}

impl Space for Rows {
    fn distance(&self, one: u32, other: u32) -> f64 {
        self.vector(one).distance(self.vector(other), self.format)
    }

    fn bytes(&self, node: u32) -> &[u8] {
        self.bytes.row(node)
    }

    fn prefetch(&self, node: u32) {
        prefetch_beginning(self.bytes.row(node));
        prefetch_beginning(self.facts.row(node));
    }
}
