//! When the graphs of vector fields are written to files, and read from them. The runtime makes the file calls.
//!
//! A graph that begins with many vectors asks for its file before it links any. A file is only a hint (see
//! `vectors::stored`), so it need not match a snapshot, and may be old, damaged or missing.

use super::Indexes;
use super::doc_vectors::DocVectors;
use super::part::{Means, Part};
use super::tasks::Work;
use crate::base::murmur::murmur64a;
use crate::search::catalog::Version;
use crate::search::catalog::{Defined, Definitions};
use crate::search::codec::{put_bytes, put_list, put_number};
use crate::search::schema::{Definition, FieldKind};
use crate::search::vectors::{GraphWriter, VectorIndex};

/// A graph with fewer vectors is built again in a fraction of a second.
const STORED_VECTORS_MIN: usize = 1000;
/// A graph is written when one vector in so many has changed, or fewer if no more changes come.
const CHANGED_ONE_IN: u64 = 10;
const CHANGED_ONE_IN_AT_REST: u64 = 100;
/// A piece of a file is handed over when it has so many bytes.
const PIECE_BYTES: usize = 256 << 10;

/// Names the file of a graph. It follows from what decides the graph's vectors, so FT.ALTER does not change it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct GraphName(pub u64);

/// What the indexes want done with a file.
#[derive(Debug)]
pub enum GraphRequest {
    /// The answer goes to [`Indexes::adopt_graph`].
    Read(GraphName),
    /// One file is written at a time, and may be given up for another.
    Write {
        bytes: Vec<u8>,
        is_first: bool,
        /// With the last piece, the name that the file gets.
        completes: Option<GraphName>,
    },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Reading {
    #[default]
    Undecided,
    Asked,
    Done,
}

/// What a part knows of the file of one graph.
#[derive(Clone, Copy, Debug, Default)]
pub struct GraphFile {
    reading: Reading,
    /// The file that was last asked for or written.
    name: Option<GraphName>,
    /// [`VectorIndex::graph_changes`] when the file was begun, and at the last look for graphs to write.
    stored_changes: u64,
    seen_changes: u64,
}

impl GraphFile {
    /// Whether the graph must wait for its file.
    pub fn is_awaited(&self) -> bool {
        self.reading == Reading::Asked
    }

    fn is_outdated(&mut self, vectors: &VectorIndex, name: impl FnOnce() -> GraphName) -> bool {
        let changes = vectors.graph_changes();
        let is_at_rest = std::mem::replace(&mut self.seen_changes, changes) == changes;
        let one_in = if is_at_rest { CHANGED_ONE_IN_AT_REST } else { CHANGED_ONE_IN };
        let count = vectors.linked_count();
        let has_changed = (changes - self.stored_changes) * one_in >= count as u64;
        count >= STORED_VECTORS_MIN && (has_changed || self.name != Some(name()))
    }
}

/// The index and the field of a graph.
type Place = (Version, usize);

/// The node's work on files.
#[derive(Debug, Default)]
pub struct GraphFiles {
    requests: Vec<GraphRequest>,
    /// The graphs that are to be written. The last one is first.
    outdated: Vec<Place>,
    writing: Option<Writing>,
}

#[derive(Debug)]
struct Writing {
    place: Place,
    writer: GraphWriter,
    changes: u64,
    bytes: Vec<u8>,
    is_first: bool,
}

impl GraphFiles {
    pub fn has_work(&self) -> bool {
        self.writing.is_some() || !self.outdated.is_empty()
    }

    /// Takes a step of freeing or linking the vectors of a field, or asks for their file first. Many vectors go to the workers.
    pub fn work_on(&mut self, part: &mut Part, field: usize, definition: &Definition, means: &mut Means<'_>) {
        let Some((_, vectors, file)) = part.graphs_mut().find(|graph| graph.0 == field) else { return };
        if file.reading == Reading::Undecided && !vectors.index.has_waste() {
            if vectors.index.unlinked_count() >= STORED_VECTORS_MIN {
                file.reading = Reading::Asked;
                return self.requests.push(GraphRequest::Read(*file.name.insert(GraphName::new(definition, field))));
            }
            file.reading = Reading::Done;
        }
        let Means { index, workers, .. } = means;
        if workers.available_count() > 0 && vectors.index.wants_round() {
            let ticket = workers.new_ticket();
            let searches = vectors.index.begin_round(ticket, workers.available_count());
            return searches
                .into_iter()
                .for_each(|search| _ = workers.begin(*index, ticket, Work::Links(field, search)));
        }
        part.change_vectors(|other, vectors| {
            if other == field {
                vectors.work()
            }
        });
    }
}

impl Indexes {
    /// What the indexes want done with files, in this order.
    pub fn take_graph_requests(&mut self) -> Vec<GraphRequest> {
        std::mem::take(&mut self.graph_files.requests)
    }

    /// Answers one [`GraphRequest::Read`]. `bytes` is empty if there is no file.
    pub fn adopt_graph(&mut self, name: GraphName, bytes: Vec<u8>) {
        for (version, index) in &mut self.all {
            let asking = index
                .part
                .iter_mut()
                .flat_map(|part| part.graphs_mut())
                .find(|(_, _, file)| file.is_awaited() && file.name == Some(name));
            let Some((_, vectors, file)) = asking else { continue };
            file.reading = Reading::Done;
            if !bytes.is_empty() {
                vectors.index.adopt(bytes);
            }
            return self.upkeep.review(*version, index);
        }
    }

    /// Finds the graphs whose files are outdated, unless some are still being written. To be called every few seconds.
    pub fn find_graphs_to_write(&mut self) {
        if self.graph_files.has_work() {
            return;
        }
        for (version, index) in &mut self.all {
            for (field, vectors, file) in index.part.iter_mut().flat_map(|part| part.graphs_mut()) {
                if file.is_outdated(&vectors.index, || GraphName::new(&index.defined.definition, field)) {
                    self.graph_files.outdated.push((*version, field));
                }
            }
        }
    }

    /// Takes a step of writing a graph.
    pub(super) fn write_graph_some(&mut self) {
        let GraphFiles { requests, outdated, writing } = &mut self.graph_files;

        let begun = writing.take();
        let Some(place) = begun.as_ref().map(|begun| begun.place).or_else(|| outdated.pop()) else { return };
        let (version, field) = place;
        let Some(index) = self.all.get_mut(&version) else { return };
        let graph = index.part.as_mut().and_then(|part| part.graphs_mut().find(|graph| graph.0 == field));
        let Some((_, DocVectors { index: vectors, .. }, file)) = graph else { return };
        let mut current = begun.unwrap_or_else(|| Writing {
            place,
            writer: GraphWriter::new(),
            changes: vectors.graph_changes(),
            bytes: Vec::new(),
            is_first: true,
        });
        // The part was emptied and made anew meanwhile.
        if vectors.graph_changes() < current.changes || vectors.linked_count() < STORED_VECTORS_MIN {
            return;
        }
        let is_complete = current.writer.step(vectors, &mut current.bytes);
        let name = is_complete.then(|| GraphName::new(&index.defined.definition, field));
        if is_complete || current.bytes.len() >= PIECE_BYTES {
            requests.push(GraphRequest::Write {
                bytes: std::mem::take(&mut current.bytes),
                is_first: std::mem::take(&mut current.is_first),
                completes: name,
            });
        }
        match is_complete {
            true => *file = GraphFile { name, stored_changes: current.changes, ..*file },
            false => *writing = Some(current),
        }
    }
}

impl GraphName {
    fn new(definition: &Definition, field: usize) -> GraphName {
        GraphName::of_core(definition, field, 0, 1)
    }

    /// Releases up to 0.10 had a graph for each of the cores with slots.
    fn of_core(definition: &Definition, field: usize, core: usize, cores_count: usize) -> GraphName {
        let mut bytes = Vec::new();
        put_list(definition.prefixes.iter().map(|prefix| &**prefix), &mut bytes);
        put_bytes(definition.filter.as_ref().map_or(&[], |filter| &filter.text), &mut bytes);
        put_bytes(&definition.fields[field].path, &mut bytes);
        let mut numbers = vec![definition.key_type as usize, core, cores_count];
        if let FieldKind::Vector(vector) = definition.fields[field].kind {
            let (format, options) = (vector.format, vector.graph.unwrap_or_default());
            numbers.extend([format.element as usize, format.dimensions, format.metric as usize]);
            numbers.extend([options.links_count, options.candidates_count]);
        }
        numbers.into_iter().for_each(|number| put_number(number as u64, &mut bytes));
        GraphName(murmur64a(&bytes, 0))
    }
}

impl Definitions {
    /// The name of each graph, and those of its parts if an earlier release had spread the slots over so many cores.
    pub fn graph_names(
        &self,
        cores_counts: &[usize],
    ) -> impl Iterator<Item = (GraphName, impl Iterator<Item = GraphName>)> {
        self.iter().flat_map(move |(_, Defined { definition, .. })| {
            let has_graph = |field: &usize| match definition.fields[*field].kind {
                FieldKind::Vector(vector) => vector.graph.is_some(),
                _ => false,
            };
            (0..definition.fields.len()).filter(has_graph).map(move |field| {
                let parts = move |&count: &usize| {
                    (0..count).map(move |core| GraphName::of_core(definition, field, core, count))
                };
                (GraphName::new(definition, field), cores_counts.iter().flat_map(parts))
            })
        })
    }
}
