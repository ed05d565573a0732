//! Vectors, and the search for the nearest ones.
//!
//! A [`VectorIndex`] stores vectors in numbered rows. A new vector is there at once, and enters the `graph` later, when
//! its owner gives time for that. Until then a search must compare it directly. `format` has the types and metrics,
//! `distance` the arithmetic, `sketch` the estimates that guide a search, `stored` the graph as bytes, and `rounds` lets other cores link.
//! Vector sets use
//! the [`Graph`] without an index.

#[cfg(target_arch = "x86_64")]
mod avx2;
mod distance;
mod format;
mod graph;
mod linking;
mod pages;
mod rounds;
mod rows;
mod sketch;
mod stored;
mod walk;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

pub use distance::{Vector, inner_product};
pub use format::{DIMENSIONS_MAX, ElementType, Metric, VectorFormat};
pub use graph::{Graph, LEVEL_MAX, LINKS_COUNT_MAX, Space};
use linking::Insertion;
pub use pages::Pages;
pub use rounds::LinkSearch;
use rounds::Round;
use rows::{CHECKED_ESTIMATES_MIN, RowFacts, Rows, State};
use stored::Adoption;
pub use stored::GraphWriter;
pub use walk::{Neighbor, Walk};

use crate::base::sharing::Share;

/// With more vectors outside of the graph, it takes too long to list them for a search.
const UNLINKED_MAX: usize = 100_000;
/// One step of an insertion reads about so many bytes of vectors.
const STEP_BYTES: usize = 3 << 20;
/// Beside its bytes, each vector costs as much as reading so many.
const VISIT_BYTES: usize = 1 << 10;
/// If one row in so many waits to leave the graph, a new vector takes such a row, and pays for the work.
const REMOVED_ONE_IN_MAX: usize = 16;

/// How a graph is built.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GraphOptions {
    /// `M`: the links of a node on each level. The lowest level has twice as many. It acts as at least 2, and as at most
    /// [`LINKS_COUNT_MAX`].
    pub links_count: usize,
    /// `EF_CONSTRUCTION`: the candidates among which a new node's links are chosen.
    pub candidates_count: usize,
}

/// A vector that has got another row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moved {
    pub label: u32,
    pub old_row: u32,
    pub new_row: u32,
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
    /// The rows that wait to enter the graph, and how far one of them has come.
    unlinked: BTreeSet<u32>,
    insertion: Option<Box<Insertion>>,
    round: Option<Box<Round>>,
    adoption: Option<Box<Adoption>>,
    linked_count: usize,
    /// The rows that wait to leave the graph.
    removed: BTreeSet<u32>,
    free: BTreeSet<u32>,
    insertions_count: u64,
    removals_count: u64,
}

impl VectorIndex {
    /// Without `graph`, the index only stores the vectors.
    pub fn new(format: VectorFormat, graph: Option<GraphOptions>) -> VectorIndex {
        VectorIndex {
            rows: Rows::new(format, graph.is_some()),
            graph: graph.map(|options| Graph::new(options.links_count)),
            options: graph.unwrap_or_default(),
            unlinked: BTreeSet::new(),
            insertion: None,
            round: None,
            adoption: None,
            linked_count: 0,
            removed: BTreeSet::new(),
            free: BTreeSet::new(),
            insertions_count: 0,
            removals_count: 0,
        }
    }

    /// Stores a vector, and returns its row. `bytes` must have the length that the format says.
    pub fn insert(&mut self, bytes: &[u8], label: u32) -> u32 {
        let row = self.take_free().unwrap_or_else(|| self.grow());
        self.unlinked.extend(self.graph.is_some().then_some(row));
        self.rows.fill(row, bytes, label);
        row
    }

    /// Removes the vector in this row, which must have one. No search finds it from now on.
    pub fn remove(&mut self, row: u32) {
        let is_linked = self.rows.facts(row).state == State::Linked;
        self.linked_count -= usize::from(is_linked);
        self.unlinked.remove(&row);
        self.insertion.take_if(|insertion| insertion.node == row);
        self.round.iter_mut().for_each(|round| _ = round.nodes.remove(&row));
        // An adoption may have linked the row, or be about to.
        if is_linked || self.adoption.is_some() {
            self.rows.facts_mut(row).state = State::Removed;
            self.removed.insert(row);
        } else {
            self.release(row);
        }
    }

    /// The vector in this row.
    pub fn bytes(&self, row: u32) -> &[u8] {
        self.rows.vector(row).bytes
    }

    /// A copy for searching, which shares all pages until they change. It has no graph while that lacks too many vectors.
    pub fn snapshot(&mut self) -> VectorIndex {
        let graph = self.graph.as_mut().filter(|_| self.unlinked.len() <= UNLINKED_MAX.min(self.linked_count));
        VectorIndex {
            rows: self.rows.share(),
            unlinked: if graph.is_some() { self.unlinked.clone() } else { BTreeSet::new() },
            graph: graph.map(Share::share),
            insertion: None,
            round: None,
            adoption: None,
            removed: BTreeSet::new(),
            free: BTreeSet::new(),
            ..*self
        }
    }

    /// The distance of the vector in this row from `query`.
    pub fn distance(&self, query: Vector<'_>, row: u32) -> f64 {
        query.distance(self.rows.vector(row), self.rows.format)
    }

    /// How many vectors are in the graph.
    pub fn linked_count(&self) -> usize {
        self.linked_count
    }

    /// How many vectors wait to enter the graph.
    pub fn unlinked_count(&self) -> usize {
        self.unlinked.len()
    }

    /// The labels of the vectors that wait to enter the graph.
    pub fn unlinked_labels(&self) -> impl Iterator<Item = u32> {
        self.unlinked.iter().map(|row| self.rows.facts(*row).label)
    }

    /// Searches the graph for up to `width` vectors whose labels are accepted, and returns them with their exact distances,
    /// the nearest first. `None` if there is no graph, or a walk would compute more than `visits_max` distances.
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
        let accepts = &|row| self.rows.facts(row).state == State::Linked && accepts(self.rows.facts(row).label);
        let walk = |distance: &dyn Fn(u32) -> f64| {
            let walk = Walk { distance, accepts, width, visits_max, steps_max: usize::MAX };
            let (found, is_complete) = graph.search(&walk, &self.rows);
            is_complete.then_some(found)
        };
        let exact = |row| self.distance(query, row);
        let mut found = None;
        if let Some(sketch) = self.rows.sketch_of(query.bytes).filter(|_| width >= CHECKED_ESTIMATES_MIN) {
            let estimated = walk(&|row| self.rows.estimate(&sketch, row).unwrap_or_else(|| exact(row)))?;
            found = self.rows.check_estimates(query, &estimated);
        }
        let labeled = |one: &Neighbor| Found { label: self.rows.facts(one.node).label, distance: one.distance };
        Some(found.or_else(|| walk(&exact))?.iter().take(width).map(labeled).collect())
    }

    /// Lets [`VectorIndex::work`] take the links of the present vectors from what a [`GraphWriter`] has written. Other
    /// vectors are linked as usual, and so are all if the bytes are damaged or for other options. The index may change
    /// meanwhile. Does nothing if the index has linked a vector already.
    pub fn adopt(&mut self, bytes: Vec<u8>) {
        if self.adoption.is_none() && self.graph.as_ref().is_some_and(|graph| graph.entry().is_none()) {
            self.insertion = None;
            self.round = None;
            self.adoption = Some(Box::new(Adoption::new(self, bytes)));
        }
    }

    /// How often a vector has entered or left the graph. Adopted vectors do not count.
    pub fn graph_changes(&self) -> u64 {
        self.insertions_count + self.removals_count
    }

    /// Whether [`VectorIndex::work`] has anything to do.
    pub fn has_work(&self) -> bool {
        !self.unlinked.is_empty() || self.has_waste() || self.adoption.is_some() || self.round.is_some()
    }

    /// Whether there are rows of removed vectors. Until they are freed, [`VectorIndex::work`] begins to link no vector.
    pub fn has_waste(&self) -> bool {
        !self.removed.is_empty() || !self.free.is_empty()
    }

    /// Does one step of adopting a graph, of freeing a row, of unlinking a removed vector, or of linking a new one. With the
    /// usual options that takes less than a millisecond. Returns the vector that it has moved, if any.
    pub fn work(&mut self) -> Option<Moved> {
        if let Some(mut adoption) = self.adoption.take() {
            self.adoption = (!adoption.step(self)).then_some(adoption);
        } else if self.round.is_some() {
            (!self.awaits_links()).then(|| self.link_next_of_round());
        } else if self.insertion.is_some() || !self.has_waste() {
            self.link_next();
        } else if self.free.is_empty() {
            self.unlink_next();
        } else {
            return self.free_row();
        }
        None
    }

    /// The bytes of removed vectors, about. [`VectorIndex::work`] frees them, unless new vectors take their rows.
    pub fn waste_bytes(&self) -> usize {
        self.rows_bytes() / (self.rows.count() as usize).max(1) * (self.removed.len() + self.free.len())
    }

    /// Frees a little of the index, which must not be used afterwards. Returns false if nothing is left.
    pub fn free_some(&mut self) -> bool {
        self.rows.free_some() | self.graph.as_mut().is_some_and(Graph::free_some)
    }

    /// Allocated bytes, about.
    pub fn memory_bytes(&self) -> usize {
        self.rows_bytes()
            + self.adoption.as_ref().map_or(0, |adoption| adoption.memory_bytes())
            + (self.unlinked.len() + self.removed.len() + self.free.len()) * 2 * size_of::<u32>()
    }

    fn rows_bytes(&self) -> usize {
        self.rows.memory_bytes() + self.graph.as_ref().map_or(0, Graph::memory_bytes)
    }

    /// Takes the lowest free row. Eviction counts removed vectors as freed, so writes must not outrun their removal by far.
    fn take_free(&mut self) -> Option<u32> {
        let is_behind = self.removed.len() * REMOVED_ONE_IN_MAX > self.rows.count() as usize;
        if is_behind && self.free.is_empty() && self.adoption.is_none() {
            self.insertion = None;
            self.unlink_next();
        }
        self.free.pop_first()
    }

    fn grow(&mut self) -> u32 {
        self.graph.iter_mut().for_each(Graph::grow);
        self.rows.push()
    }

    /// Frees the last row. Unless it is free itself, its content moves into a free row.
    fn free_row(&mut self) -> Option<Moved> {
        let last = self.rows.count().checked_sub(1)?;
        let row = self.free.take(&last).or_else(|| self.free.pop_first())?;
        let RowFacts { label, state, .. } = *self.rows.facts(last);
        for waiting in [&mut self.unlinked, &mut self.removed] {
            if waiting.remove(&last) {
                waiting.insert(row);
            }
        }
        self.graph.iter_mut().for_each(|graph| graph.swap_remove(row));
        self.rows.swap_remove(row);
        matches!(state, State::Unlinked | State::Linked).then_some(Moved { label, old_row: last, new_row: row })
    }

    fn link_next(&mut self) {
        let begun = self.insertion.take();
        let row = begun.as_ref().map(|begun| begun.node).or_else(|| self.unlinked.first().copied());
        let distances_per_step = self.distances_per_step();
        let (Some(graph), Some(row)) = (&mut self.graph, row) else { return };
        let mut insertion = begun.unwrap_or_else(|| {
            let levels_count = graph.draw_levels_count(level_chance(self.insertions_count));
            Box::new(graph.begin_insertion(row, levels_count, self.options.candidates_count, &self.rows))
        });
        if !graph.go_on_searching(&mut insertion, distances_per_step, &self.rows) {
            return self.insertion = Some(insertion);
        }
        graph.end_insertion(*insertion, &self.rows);
        self.note_linked(row);
        self.insertions_count += 1;
    }

    fn distances_per_step(&self) -> usize {
        STEP_BYTES / (self.rows.format.bytes() + VISIT_BYTES)
    }

    fn note_linked(&mut self, row: u32) {
        self.unlinked.remove(&row);
        self.rows.facts_mut(row).state = State::Linked;
        self.linked_count += 1;
    }

    fn unlink_next(&mut self) {
        let (Some(graph), Some(row)) = (&mut self.graph, self.removed.pop_last()) else { return };
        if graph.contains(row) {
            // If all nodes go, their links need no repair.
            if self.linked_count == 0 {
                graph.drop_node(row)
            } else {
                graph.remove(row, &self.rows)
            }
            self.removals_count += 1;
        }
        self.release(row);
    }

    fn release(&mut self, row: u32) {
        self.rows.facts_mut(row).state = State::Free;
        self.free.insert(row);
    }
}

/// What decides the level of the node that follows so many insertions. The golden ratio spreads the levels evenly, and tests repeat.
fn level_chance(insertions_count: u64) -> u64 {
    (insertions_count + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}
