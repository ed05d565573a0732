//! When the graphs of vector fields are written to files, and read from them. The runtime makes the file calls.
//!
//! A graph that begins with many vectors asks for its file before it links any. A file is only a hint (see
//! `vectors::stored`), so it need not match a snapshot, and may be old, damaged or missing.

use super::Indexes;
use super::part::Part;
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

/// A core among those that have slots. The two numbers decide which keys it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CorePlace {
    pub index: usize,
    /// Over how many cores the slots are spread, whatever `cores` says.
    pub count: usize,
}

impl Default for CorePlace {
    fn default() -> CorePlace {
        CorePlace { index: 0, count: 1 }
    }
}

/// What a core wants done with a file.
#[derive(Debug)]
pub enum GraphRequest {
    /// The answer goes to [`Indexes::adopt_graph`].
    Read(GraphName),
    /// A core writes one file at a time, and may give it up for another.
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

    /// Forgets an open request, whose answer will not reach the part.
    pub fn forget_request(&mut self) {
        if self.is_awaited() {
            self.reading = Reading::Undecided;
        }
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

/// One core's work on files.
#[derive(Debug, Default)]
pub struct GraphFiles {
    core: CorePlace,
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
    /// That of the core's indexes. If it changes, the place may have another graph.
    generation: u64,
}

impl GraphFiles {
    pub fn has_work(&self) -> bool {
        self.writing.is_some() || !self.outdated.is_empty()
    }

    /// Takes a step of linking the vectors of a part, or asks for their file first. None of its fields may have waste.
    pub fn work_on(&mut self, part: &mut Part, definition: &Definition) {
        let busy = part.graphs_mut().find(|(_, vectors, file)| vectors.has_work() && !file.is_awaited());
        let Some((field, vectors, file)) = busy else { return };
        if file.reading == Reading::Undecided && vectors.unlinked_count() >= STORED_VECTORS_MIN {
            file.reading = Reading::Asked;
            return self
                .requests
                .push(GraphRequest::Read(*file.name.insert(GraphName::new(definition, field, self.core))));
        }
        file.reading = Reading::Done;
        assert!(vectors.work().is_none(), "only freeing moves vectors");
    }
}

impl Indexes {
    /// Tells the indexes which files are this core's.
    pub fn set_core_place(&mut self, core: CorePlace) {
        self.graph_files.core = core;
    }

    /// What the core wants done with files, in this order.
    pub fn take_graph_requests(&mut self) -> Vec<GraphRequest> {
        std::mem::take(&mut self.graph_files.requests)
    }

    /// Answers one [`GraphRequest::Read`]. `bytes` is empty if there is no file.
    pub fn adopt_graph(&mut self, name: GraphName, bytes: Vec<u8>) {
        for (version, index) in &mut self.all {
            let asking = index
                .own
                .iter_mut()
                .flat_map(|part| part.graphs_mut())
                .find(|(_, _, file)| file.is_awaited() && file.name == Some(name));
            let Some((_, vectors, file)) = asking else { continue };
            file.reading = Reading::Done;
            if !bytes.is_empty() {
                vectors.adopt(bytes);
            }
            return self.upkeep.review(*version, index);
        }
    }

    /// Finds the graphs whose files are outdated, unless some are still being written. To be called every few seconds.
    pub fn find_graphs_to_write(&mut self) {
        if self.graph_files.has_work() {
            return;
        }
        for (version, index) in self.all.iter_mut().filter(|(_, index)| index.is_merged()) {
            for (field, vectors, file) in index.own.iter_mut().flat_map(|part| part.graphs_mut()) {
                if file.is_outdated(vectors, || GraphName::new(&index.definition, field, self.graph_files.core)) {
                    self.graph_files.outdated.push((*version, field));
                }
            }
        }
    }

    /// Takes a step of writing a graph.
    pub(super) fn write_graph_some(&mut self) {
        let GraphFiles { core, requests, outdated, writing } = &mut self.graph_files;
        let generation = self.counters.generation;
        let begun = writing.take().filter(|begun| begun.generation == generation);
        let Some(place) = begun.as_ref().map(|begun| begun.place).or_else(|| outdated.pop()) else { return };
        let (version, field) = place;
        let Some(index) = self.all.get_mut(&version).filter(|index| index.is_merged()) else { return };
        let graph = index.own.as_mut().and_then(|part| part.graphs_mut().find(|graph| graph.0 == field));
        let Some((_, vectors, file)) = graph else { return };
        let mut current = begun.unwrap_or_else(|| Writing {
            place,
            writer: GraphWriter::new(),
            changes: vectors.graph_changes(),
            bytes: Vec::new(),
            is_first: true,
            generation,
        });
        // The part was emptied and made anew meanwhile, or is a new one on this core.
        if vectors.graph_changes() < current.changes || vectors.linked_count() < STORED_VECTORS_MIN {
            return;
        }
        let is_complete = current.writer.step(vectors, &mut current.bytes);
        let name = is_complete.then(|| GraphName::new(&index.definition, field, *core));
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
    pub(super) fn new(definition: &Definition, field: usize, core: CorePlace) -> GraphName {
        let mut bytes = Vec::new();
        put_list(definition.prefixes.iter().map(|prefix| &**prefix), &mut bytes);
        put_bytes(definition.filter.as_ref().map_or(&[], |filter| &filter.text), &mut bytes);
        put_bytes(&definition.fields[field].path, &mut bytes);
        let mut numbers = vec![definition.key_type as usize, core.index, core.count];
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
    /// The names of the graphs that the indexes have while the slots are spread over `cores_count` cores.
    pub fn graph_names(&self, cores_count: usize) -> impl Iterator<Item = GraphName> {
        self.iter().flat_map(move |Defined { definition, .. }| {
            let has_graph = |field: &usize| {
                matches!(definition.fields[*field].kind, FieldKind::Vector(vector) if vector.graph.is_some())
            };
            let cores = (0..cores_count).map(move |index| CorePlace { index, count: cores_count });
            let fields = (0..definition.fields.len()).filter(has_graph);
            fields.flat_map(move |field| cores.clone().map(move |core| GraphName::new(definition, field, core)))
        })
    }
}
