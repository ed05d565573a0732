//! The vectors of an index in numbered rows, without their graph.

use super::distance::Vector;
use super::format::{Metric, VectorFormat};
use super::graph::Space;
use super::pages::Pages;
use super::sketch::{estimate, sketch_bytes, write_sketch};
use super::walk::Neighbor;
use crate::base::sharing::Share;
use crate::base::vectors::{prefetch_beginning, prefetch_rest};

/// Fewer estimates do not show whether they are good.
pub const CHECKED_ESTIMATES_MIN: usize = 8;
/// Estimates are good if their errors differ by at most this share of what the distances differ by.
const ERROR_SPREAD_MAX: f64 = 0.25;

/// What a row is used for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    #[default]
    Free,
    /// The vector is not in the graph yet, or there is no graph.
    Unlinked,
    Linked,
    /// The vector was removed, and its node may still be in the graph.
    Removed,
}

/// What is known of a row beside its vector.
#[derive(Clone, Copy, Debug, Default)]
pub struct RowFacts {
    /// 0 for [`Metric::L2`], which does not need it.
    squared_norm: f64,
    pub label: u32,
    pub state: State,
}

/// All rows. As a [`Space`], they give estimates where sketches allow that.
#[derive(Clone, Debug)]
pub struct Rows {
    pub format: VectorFormat,
    bytes: Pages<u8>,
    sketches: Option<Pages<u8>>,
    facts: Pages<RowFacts>,
}

impl Rows {
    /// Only a graph needs sketches.
    pub fn new(format: VectorFormat, has_graph: bool) -> Rows {
        let sketches = sketch_bytes(format).filter(|_| has_graph).map(Pages::new);
        Rows { format, bytes: Pages::new(format.bytes()), sketches, facts: Pages::new(1) }
    }

    pub fn count(&self) -> u32 {
        self.facts.rows_count()
    }

    /// Appends a free row, and returns its number.
    pub fn push(&mut self) -> u32 {
        self.sketches.iter_mut().for_each(|sketches| _ = sketches.push());
        self.facts.push();
        self.bytes.push()
    }

    /// Removes a row, and gives its number to the last one.
    pub fn swap_remove(&mut self, row: u32) {
        self.sketches.iter_mut().for_each(|sketches| sketches.swap_remove(row));
        self.facts.swap_remove(row);
        self.bytes.swap_remove(row);
    }

    /// Gives a row a vector that is not linked.
    pub fn fill(&mut self, row: u32, bytes: &[u8], label: u32) {
        self.bytes.row_mut(row).copy_from_slice(bytes);
        self.sketches.iter_mut().for_each(|sketches| write_sketch(self.format, bytes, sketches.row_mut(row)));
        let metric = if self.format.metric == Metric::L2 { Metric::L2 } else { Metric::Cosine };
        let squared_norm = Vector::new(VectorFormat { metric, ..self.format }, bytes).squared_norm;
        *self.facts_mut(row) = RowFacts { squared_norm, label, state: State::Unlinked };
    }

    #[inline(always)]
    pub fn facts(&self, row: u32) -> &RowFacts {
        &self.facts.row(row)[0]
    }

    pub fn facts_mut(&mut self, row: u32) -> &mut RowFacts {
        &mut self.facts.row_mut(row)[0]
    }

    #[inline(always)]
    pub fn vector(&self, row: u32) -> Vector<'_> {
        let squared_norm = if self.format.metric == Metric::Cosine { self.facts(row).squared_norm } else { 0.0 };
        Vector { bytes: self.bytes.row(row), squared_norm }
    }

    /// The sketch of any vector. `None` if the rows have none.
    pub fn sketch_of(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        let mut sketch = vec![0; self.sketches.as_ref().and(sketch_bytes(self.format))?];
        write_sketch(self.format, bytes, &mut sketch);
        Some(sketch)
    }

    /// About the distance of a row from the vector with this sketch. `None` if it must be computed exactly.
    #[inline]
    pub fn estimate(&self, sketch: &[u8], row: u32) -> Option<f64> {
        estimate(sketch, self.sketches.as_ref()?.row(row), self.format.metric)
    }

    /// Returns these nodes with their exact distances from `query`, the nearest first. `None` if the estimates have told them
    /// apart too poorly to guide a walk. That happens where the query is far from vectors that are near each other.
    pub fn check_estimates(&self, query: Vector<'_>, estimated: &[Neighbor]) -> Option<Vec<Neighbor>> {
        let measure = |(index, one): (usize, &Neighbor)| {
            if let Some(next) = estimated.get(index + 1) {
                prefetch_beginning(self.bytes.row(next.node));
                prefetch_rest(self.bytes.row(next.node));
            }
            Neighbor { distance: query.distance(self.vector(one.node), self.format), node: one.node }
        };
        let mut exact: Vec<Neighbor> = estimated.iter().enumerate().map(measure).collect();
        let errors = exact.iter().zip(estimated).map(|(exact, estimated)| exact.distance - estimated.distance);
        let are_good = spread(errors) <= ERROR_SPREAD_MAX * spread(exact.iter().map(|one| one.distance));
        exact.sort_unstable();
        are_good.then_some(exact)
    }

    /// Frees a page, after which the rows must not be used. Returns false if nothing was left.
    pub fn free_some(&mut self) -> bool {
        self.bytes.free_page() + self.facts.free_page() + self.sketches.as_mut().map_or(0, Pages::free_page) > 0
    }

    /// Allocated bytes.
    pub fn memory_bytes(&self) -> usize {
        self.bytes.memory_bytes() + self.facts.memory_bytes() + self.sketches.as_ref().map_or(0, Pages::memory_bytes)
    }
}

impl Share for Rows {
    fn share(&mut self) -> Rows {
        let sketches = self.sketches.as_mut().map(Share::share);
        Rows { format: self.format, bytes: self.bytes.share(), sketches, facts: self.facts.share() }
    }
}

impl Space for Rows {
    /// By the inner product alone, all nodes would want links to the few longest vectors, which would then have no room for
    /// each other. So a difference in length counts as distance. Among vectors of one length that changes nothing.
    fn distance(&self, one: u32, other: u32) -> f64 {
        let estimate = self.sketches.as_ref().and_then(|sketches| self.estimate(sketches.row(one), other));
        let distance = estimate.unwrap_or_else(|| self.vector(one).distance(self.vector(other), self.format));
        if self.format.metric != Metric::InnerProduct {
            return distance;
        }
        let gap = (self.facts(one).squared_norm - self.facts(other).squared_norm).abs();
        if gap.is_finite() { distance + gap / 2.0 } else { distance }
    }

    fn bytes(&self, node: u32) -> &[u8] {
        self.sketches.as_ref().unwrap_or(&self.bytes).row(node)
    }

    fn prefetch(&self, node: u32) {
        prefetch_beginning(self.bytes(node));
        prefetch_beginning(self.facts.row(node));
    }
}

/// The mean distance of numbers from their mean.
fn spread(numbers: impl ExactSizeIterator<Item = f64> + Clone) -> f64 {
    let count = numbers.len().max(1) as f64;
    let mean = numbers.clone().sum::<f64>() / count;
    numbers.map(|number| (number - mean).abs()).sum::<f64>() / count
}
