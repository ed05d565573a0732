//! A vector set: named vectors with attributes, and the graph that finds the nearest ones.
//!
//! The elements have the rows from 0 on, without gaps. `encoding` has the forms of the vectors, `order` the order of the
//! names, `filter` the expressions about `attributes`, and `stored` the form in files. No change uses chance, so the same
//! commands give the same elements everywhere.

mod attributes;
mod encoding;
mod filter;
mod order;
mod stored;

#[cfg(test)]
mod tests;

use std::collections::BinaryHeap;
use std::ops::Bound;

pub use encoding::{DIMENSIONS_MAX, Encoded, PROJECTION_ENTRIES_MAX, Quantization, Shape, clamp_distance};
use encoding::{Projection, Vectors};
pub use filter::Filter;
use order::Order;

use super::{BlobPlace, Field, ModuleType, RecordLoader, TypeInfo};
use crate::base::murmur::murmur64a;
use crate::base::sharing::Share;
use crate::base::steps;
use crate::keyspace::defragmentation::Mover;
use crate::keyspace::entry::size_class;
use crate::keyspace::trail::{Ending, Inverse, Trailed, inverse};
pub use crate::search::vectors::Neighbor;
use crate::search::vectors::{Graph, Pages, Space, Walk};

/// The greatest `M` of a set.
pub const LINKS_COUNT_MAX: usize = 4096;

/// One step of a search follows the links of so many nodes, or compares so many rows.
const NODES_PER_STEP: usize = 8;
const ROWS_PER_STEP: u32 = 128;

/// One element without its vector.
#[derive(Clone, Debug, Default)]
pub struct Element {
    /// The name, then the attributes.
    text: Box<[u8]>,
    name_bytes: usize,
    norm: f32,
}

impl Element {
    pub fn name(&self) -> &[u8] {
        &self.text[..self.name_bytes]
    }

    /// Any bytes but none. Filters read them as a JSON object.
    pub fn attributes(&self) -> Option<&[u8]> {
        Some(&self.text[self.name_bytes..]).filter(|attributes| !attributes.is_empty())
    }

    /// The length that the vector had before it was scaled to 1.
    pub fn norm(&self) -> f32 {
        self.norm
    }
}

/// What [`VectorSet::nearest`] looks for.
pub struct Search<'a> {
    /// The most elements of the result.
    pub count: usize,
    /// `EF`: how many candidates the search of the graph keeps. `None` compares all elements.
    pub width: Option<usize>,
    /// A filter, and after how many nodes of the graph the search for matches ends.
    pub filter: Option<(&'a Filter<'a>, usize)>,
}

#[derive(Clone, Debug)]
pub struct VectorSet {
    vectors: Vectors,
    elements: Pages<Element>,
    order: Order,
    graph: Graph,
    projection: Option<Projection>,
    /// Allocated bytes of the texts of all elements.
    texts_bytes: usize,
    attributes_count: usize,
    insertions_count: u64,
}

impl VectorSet {
    /// A set without elements, which must get one before it is stored. With `input_dimensions`, its vectors are projected
    /// from so many dimensions, at most [`DIMENSIONS_MAX`].
    pub fn new(shape: Shape, input_dimensions: Option<usize>) -> VectorSet {
        VectorSet {
            vectors: Vectors::new(shape),
            elements: Pages::new(1),
            order: Order::default(),
            graph: Graph::new(shape.links_count),
            projection: input_dimensions.map(|input| Projection::new(input, shape.dimensions)),
            texts_bytes: 0,
            attributes_count: 0,
            insertions_count: 0,
        }
    }

    pub fn shape(&self) -> Shape {
        self.vectors.shape
    }

    /// The dimensions of a vector before its projection, if the set has one.
    pub fn input_dimensions(&self) -> Option<usize> {
        self.projection.as_ref().map(Projection::input_dimensions)
    }

    /// The number of elements. Their rows are those below it.
    pub fn rows_count(&self) -> u32 {
        self.elements.rows_count()
    }

    /// How many elements have attributes.
    pub fn attributes_count(&self) -> usize {
        self.attributes_count
    }

    /// How many vectors have been loaded, added or replaced.
    pub fn insertions_count(&self) -> u64 {
        self.insertions_count
    }

    pub fn graph(&self) -> &Graph {
        &self.graph
    }

    /// The row of the element with this name.
    pub fn find(&self, name: &[u8]) -> Option<u32> {
        self.order.find(name, &self.elements)
    }

    pub fn element(&self, row: u32) -> &Element {
        &self.elements.row(row)[0]
    }

    /// The elements from a name on, in the order of the bytes of their names.
    pub fn elements_from(&self, start: Bound<&[u8]>) -> impl Iterator<Item = &Element> {
        self.order.rows_from(start, &self.elements).map(|row| self.element(row))
    }

    /// The stored bytes of a vector, and for [`Quantization::Int8`] the number that 127 stands for.
    pub fn raw_vector(&self, row: u32) -> (&[u8], Option<f32>) {
        self.vectors.raw(row)
    }

    /// The numbers of a vector, as far as its quantization has kept them.
    pub fn numbers(&self, row: u32) -> Vec<f32> {
        self.vectors.decode(row, self.element(row).norm)
    }

    /// The distance of two elements: 0 to 2.
    pub fn distance(&self, one: u32, other: u32) -> f64 {
        clamp_distance(self.vectors.distance(one, other))
    }

    /// Projects a vector, which must have the [input dimensions](VectorSet::input_dimensions) if there are any.
    pub fn project(&self, numbers: Vec<f32>) -> Vec<f32> {
        if let Some(projection) = &self.projection { projection.apply(&numbers) } else { numbers }
    }

    /// Adds an element, or replaces its vector. Returns its row, and whether it is new. `vector` must have the set's shape.
    /// `candidates_count` is `EF`.
    pub fn put(&mut self, name: &[u8], vector: &Encoded, candidates_count: usize) -> (u32, bool) {
        let known = self.find(name);
        let row = known.unwrap_or_else(|| self.append(name));
        self.elements.row_mut(row)[0].norm = vector.norm;
        self.insertions_count += 1;
        if known.is_none() || self.vectors.bytes(row) != vector.bytes {
            if known.is_some() {
                self.graph.remove(row, &self.vectors);
            }
            self.vectors.rows.row_mut(row).copy_from_slice(&vector.bytes);
            self.graph.insert(row, murmur64a(name, 0), candidates_count, &self.vectors);
        }
        (row, known.is_none())
    }

    /// Replaces the attributes of an element. No bytes remove them.
    pub fn set_attributes(&mut self, row: u32, attributes: &[u8]) {
        self.uncount(row);
        let element = &mut self.elements.row_mut(row)[0];
        element.text = [element.name(), attributes].concat().into();
        self.texts_bytes += size_class(element.text.len());
        self.attributes_count += usize::from(!attributes.is_empty());
    }

    /// Removes an element. The last one takes its row.
    pub fn remove(&mut self, row: u32) {
        self.graph.remove(row, &self.vectors);
        self.uncount(row);
        self.order.remove(row, &self.elements);
        let last = self.rows_count() - 1;
        if row != last {
            self.order.renumber(last, row, &self.elements);
        }
        self.graph.swap_remove(row);
        self.vectors.rows.swap_remove(row);
        self.elements.swap_remove(row);
    }

    /// The rows that are nearest to `query`, the nearest first, with distances from 0 to 2. `query` must have the set's
    /// shape. It pauses between its steps.
    pub async fn nearest(&self, query: &Encoded, search: &Search<'_>) -> Vec<Neighbor> {
        let matches =
            |filter: &Filter<'_>, row| self.element(row).attributes().is_some_and(|text| filter.matches(text));
        let walk = Walk {
            distance: &|row| self.shape().distance(&query.bytes, self.vectors.bytes(row)),
            accepts: &|row| search.filter.is_none_or(|(filter, _)| matches(filter, row)),
            width: search.width.unwrap_or(usize::MAX).max(search.count),
            visits_max: usize::MAX,
            steps_max: search.filter.map_or(usize::MAX, |(_, steps_max)| steps_max),
        };
        let mut found = match walk.width < self.rows_count() as usize {
            true => self.graph.search_in_steps(&walk, &self.vectors, NODES_PER_STEP).await,
            false => self.scan(&walk, search.count).await,
        };
        found.truncate(search.count);
        found.iter_mut().for_each(|one| one.distance = clamp_distance(one.distance));
        found
    }

    async fn scan(&self, walk: &Walk<'_>, count: usize) -> Vec<Neighbor> {
        let mut kept = BinaryHeap::new();
        for node in 0..self.rows_count() {
            if node % ROWS_PER_STEP == ROWS_PER_STEP - 1 {
                steps::pause().await;
            }
            let next = Neighbor { distance: (walk.distance)(node), node };
            if (kept.len() < count || kept.peek().is_some_and(|last| next < *last)) && (walk.accepts)(node) {
                kept.push(next);
                if kept.len() > count {
                    kept.pop();
                }
            }
        }
        kept.into_sorted_vec()
    }

    /// Adds a row for a new name. Its vector is not set, and not in the graph.
    fn append(&mut self, name: &[u8]) -> u32 {
        let row = self.elements.push();
        self.elements.row_mut(row)[0] = Element { text: name.into(), name_bytes: name.len(), norm: 1.0 };
        self.texts_bytes += size_class(name.len());
        self.order.insert(row, &self.elements);
        self.vectors.rows.push();
        self.graph.grow();
        row
    }

    fn uncount(&mut self, row: u32) {
        self.texts_bytes -= size_class(self.element(row).text.len());
        self.attributes_count -= usize::from(self.element(row).attributes().is_some());
    }
}

impl Trailed for VectorSet {
    fn open_trails(&mut self) -> Option<Inverse> {
        let is_opened = self.order.trail.open() && self.elements.open_trail() && self.vectors.rows.open_trail();
        let restore_graph = is_opened.then(|| self.graph.open_trails())?;
        let old = (self.texts_bytes, self.attributes_count, self.insertions_count);
        Some(inverse(move |set: &mut VectorSet| {
            restore_graph(&mut set.graph);
            (set.texts_bytes, set.attributes_count, set.insertions_count) = old;
        }))
    }

    fn close_trails(&mut self, ending: Ending) {
        std::mem::take(&mut self.order.trail).close(&mut self.order, ending);
        self.elements.close_trail(ending);
        self.vectors.rows.close_trail(ending);
        self.graph.close_trails(ending);
    }
}

impl ModuleType for Box<VectorSet> {
    const INFO: TypeInfo = TypeInfo {
        name: "vectorset",
        version: 0,
        module: VECTOR_SET_MODULE,
        // No other command of Redis or Valkey begins with this letter.
        prefix: "v",
        own_command: "vadd",
        category: "@vectorset",
    };

    fn memory_bytes(&self) -> usize {
        size_class(size_of::<VectorSet>())
            + self.vectors.rows.memory_bytes()
            + self.elements.memory_bytes()
            + self.order.memory_bytes(self.rows_count())
            + self.graph.memory_bytes()
            + self.projection.as_ref().map_or(0, |projection| projection.rows.memory_bytes())
            + self.texts_bytes
    }

    fn free_effort(&self) -> usize {
        self.rows_count() as usize + self.projection.as_ref().map_or(0, |projection| projection.rows.pages_count())
    }

    fn dismantle(&mut self, budget: &mut usize) -> bool {
        /// Freeing a page takes as long as freeing so many small blocks.
        const EFFORT_PER_PAGE: usize = 8;
        while *budget > 0 {
            let elements_count = self.elements.free_page();
            let has_freed = elements_count > 0
                || self.vectors.rows.free_page() > 0
                || self.graph.free_some()
                || self.order.free_some()
                || self.projection.as_mut().is_some_and(|projection| projection.rows.free_page() > 0);
            if !has_freed {
                return true;
            }
            *budget = budget.saturating_sub(EFFORT_PER_PAGE + elements_count);
        }
        false
    }

    /// A part is the texts of some elements. The pages are too large to move.
    fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
        const ELEMENTS_PER_PART: usize = 64;
        let set = mover.with_first(part, self);
        let rows = (0..set.rows_count()).skip(part * ELEMENTS_PER_PART).take(ELEMENTS_PER_PART);
        for row in rows {
            set.elements.unshared_row(row).into_iter().flatten().for_each(|element| mover.bytes(&mut element.text));
        }
        (part + 1) * ELEMENTS_PER_PART < set.rows_count() as usize
    }

    fn share(&mut self) -> Self {
        Box::new(VectorSet {
            vectors: Vectors { rows: self.vectors.rows.share(), shape: self.shape() },
            elements: self.elements.share(),
            order: self.order.share(),
            graph: self.graph.share(),
            projection: self.projection.as_mut().map(|projection| Projection { rows: projection.rows.share() }),
            ..**self
        })
    }

    fn stored_bytes(&self) -> usize {
        stored::bytes(self)
    }

    fn fields(&self) -> Vec<Field> {
        stored::head(self)
    }

    fn record(&self, number: usize) -> Option<Vec<Field>> {
        (number < self.rows_count() as usize).then(|| stored::record(self, number as u32))
    }

    fn write_blob(&self, number: usize, place: &mut BlobPlace, end: usize, out: &mut Vec<u8>) -> bool {
        stored::write_blob(self, number, place, end, out)
    }

    fn record_loader(_: u16) -> Option<Box<dyn RecordLoader>> {
        Some(Box::new(stored::SetLoader::default()))
    }
}

/// The name of Redis's module.
pub(super) const VECTOR_SET_MODULE: &str = "vectorset";
