//! Vectors, and the search for the nearest ones.
//!
//! A [`VectorIndex`] stores vectors in numbered rows. A new vector is there at once, and enters the `graph` later, when
//! its owner gives time for that. Until then a search must compare it directly. `format` has the types and metrics, and
//! `distance` the arithmetic.

mod distance;
mod format;
mod graph;
mod pages;

use std::collections::VecDeque;

pub use distance::Vector;
pub use format::{DIMENSIONS_MAX, ElementType, Metric, VectorFormat};
pub use graph::GraphOptions;
use graph::{Graph, Space, Walk};
use pages::Pages;

use crate::base::vectors::prefetch_beginning;

/// A repair of the graph begins when one of so many of its nodes is removed.
const NODES_PER_REMOVED: usize = 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Free,
    /// The vector is not in the graph yet, or there is no graph.
    Unlinked,
    /// The vector was removed before it had entered the graph. The row is still in the queue.
    Cancelled,
    Linked,
    /// The vector was removed, and other nodes may have links to it.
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
    count: u32,
}

/// A pass over all nodes that replaces the links to removed ones.
#[derive(Clone, Debug)]
struct Repair {
    next_row: u32,
    /// Nodes that were removed since it began are still passed through. So many of them have lost their links to removed ones.
    cleared_count: usize,
    /// The rows that were removed when it began. They are free at its end.
    removed: Vec<u32>,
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
    /// The rows that wait to enter the graph, the oldest first.
    unlinked: VecDeque<u32>,
    linked_count: usize,
    removed: Vec<u32>,
    repair: Option<Repair>,
    free: Vec<u32>,
}

impl VectorIndex {
    /// Without `graph`, the index only stores the vectors.
    pub fn new(format: VectorFormat, graph: Option<GraphOptions>) -> VectorIndex {
        VectorIndex {
            rows: Rows { format, bytes: Pages::new(format.bytes()), facts: Pages::new(1), count: 0 },
            graph: graph.map(Graph::new),
            unlinked: VecDeque::new(),
            linked_count: 0,
            removed: Vec::new(),
            repair: None,
            free: Vec::new(),
        }
    }

    /// Stores a vector, and returns its row. `bytes` must have the length that the format says.
    pub fn insert(&mut self, bytes: &[u8], label: u32) -> u32 {
        let row = self.free.pop().unwrap_or_else(|| self.grow());
        self.rows.bytes.row_mut(row).copy_from_slice(bytes);
        let squared_norm = Vector::new(self.rows.format, bytes).squared_norm;
        *self.rows.facts_mut(row) = RowFacts { squared_norm, label, state: State::Unlinked };
        self.unlinked.extend(self.graph.is_some().then_some(row));
        row
    }

    /// Removes the vector in this row. No search finds it from now on.
    pub fn remove(&mut self, row: u32) {
        self.rows.facts_mut(row).state = match self.rows.facts(row).state {
            State::Linked => {
                self.linked_count -= 1;
                self.removed.push(row);
                State::Removed
            }
            _ if self.graph.is_some() => State::Cancelled,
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
        let walk = Walk {
            distance: &|row| self.distance(query, row),
            accepts: &|row| self.rows.facts(row).state == State::Linked && accepts(self.rows.facts(row).label),
            width,
            visits_max,
        };
        let found = self.graph.as_ref()?.search(&walk, &self.rows)?;
        Some(found.iter().map(|one| Found { label: self.rows.facts(one.node).label, distance: one.distance }).collect())
    }

    /// Whether [`VectorIndex::work`] has anything to do.
    pub fn has_work(&self) -> bool {
        !self.unlinked.is_empty() || self.repair.is_some() || self.removed.len() * NODES_PER_REMOVED > self.linked_count
    }

    /// Does one step: links a vector, or repairs a node. That takes up to a few thousand distances.
    pub fn work(&mut self) {
        if self.repair.is_none() && self.removed.len() * NODES_PER_REMOVED > self.linked_count {
            self.begin_repair();
        }
        if self.repair.is_some() { self.repair_next() } else { self.link_next() }
    }

    /// Frees a little of the index, which must not be used afterwards. Returns false if nothing is left.
    pub fn free_some(&mut self) -> bool {
        self.rows.bytes.free_page() | self.rows.facts.free_page() | self.graph.as_mut().is_some_and(Graph::free_some)
    }

    /// Allocated bytes, about.
    pub fn memory_bytes(&self) -> usize {
        self.rows.bytes.memory_bytes()
            + self.rows.facts.memory_bytes()
            + self.graph.as_ref().map_or(0, Graph::memory_bytes)
    }

    fn grow(&mut self) -> u32 {
        self.rows.bytes.push();
        self.rows.facts.push();
        self.graph.iter_mut().for_each(Graph::grow);
        self.rows.count += 1;
        self.rows.count - 1
    }

    fn link_next(&mut self) {
        let (Some(graph), Some(row)) = (&mut self.graph, self.unlinked.pop_front()) else { return };
        if self.rows.facts(row).state == State::Cancelled {
            self.rows.facts_mut(row).state = State::Free;
            return self.free.push(row);
        }
        self.rows.facts_mut(row).state = State::Linked;
        self.linked_count += 1;
        graph.insert(row, &self.rows);
    }

    /// Nothing is linked during a repair, so no new link leads to a row that it frees.
    fn repair_next(&mut self) {
        let (Some(graph), Some(repair)) = (&mut self.graph, &mut self.repair) else { return };
        if repair.next_row < self.rows.count {
            if self.rows.facts(repair.next_row).state == State::Linked {
                graph.repair(repair.next_row, &self.rows);
            }
            repair.next_row += 1;
        } else if let Some(row) = self.removed.get(repair.cleared_count) {
            graph.drop_links_to_removed(*row, &self.rows);
            repair.cleared_count += 1;
        } else if let Some(row) = repair.removed.pop() {
            graph.forget(row);
            self.rows.facts_mut(row).state = State::Free;
            self.free.push(row);
        } else {
            self.repair = None;
        }
    }

    fn begin_repair(&mut self) {
        let linked = (0..self.rows.count).filter(|row| self.rows.facts(*row).state == State::Linked);
        if let Some(graph) = &mut self.graph {
            graph.replace_removed_entry(linked, &self.rows);
        }
        self.repair = Some(Repair { next_row: 0, cleared_count: 0, removed: std::mem::take(&mut self.removed) });
    }
}

impl Rows {
    fn facts(&self, row: u32) -> &RowFacts {
        &self.facts.row(row)[0]
    }

    fn facts_mut(&mut self, row: u32) -> &mut RowFacts {
        &mut self.facts.row_mut(row)[0]
    }

    fn vector(&self, row: u32) -> Vector<'_> {
        let squared_norm = if self.format.metric == Metric::Cosine { self.facts(row).squared_norm } else { 0.0 };
        Vector { bytes: self.bytes.row(row), squared_norm }
    }
}

impl Space for Rows {
    fn distance(&self, one: u32, other: u32) -> f64 {
        self.vector(one).distance(self.vector(other), self.format)
    }

    fn is_removed(&self, node: u32) -> bool {
        self.facts(node).state != State::Linked
    }

    fn prefetch(&self, node: u32) {
        prefetch_beginning(self.bytes.row(node));
    }
}
