//! The graph of an index as bytes, so that a restart need not build it again.
//!
//! The bytes are only a hint. They name vectors by their hashes, so they fit any index that has mostly the same vectors.
//! Numbers are little-endian.
//!
//! ```text
//! graph    frame ...
//! frame    length (4), checksum (8), record ...
//! record   0  |  levels (1), hash of the vector (8), links on the lowest level (2), list for each level
//! list     count (2), the numbers (4) of the earlier records that this one is linked to
//! ```
//!
//! The seed of a checksum is the checksum before it. The first seed follows from the format and the options.

use super::VectorIndex;
use super::graph::{Graph, LEVEL_MAX};
use super::rows::{Rows, State};
use crate::base::hash::HashMap;
use crate::base::murmur::murmur64a;

const VERSION: usize = 1;
const FRAME_HEAD_BYTES: usize = 12;
/// A frame ends behind the record with which it reaches this length.
const FRAME_BYTES: usize = 8 << 10;
const FRAME_BYTES_MAX: usize = 4 * FRAME_BYTES;
/// One step hashes about so many bytes of vectors.
const HASHED_BYTES_MAX: usize = 1 << 20;
/// One step looks at so many nodes.
const STEP_NODES_MAX: usize = 2048;
const NO_ROW: u32 = u32::MAX;

/// Writes the graph of one index, in steps of less than a millisecond. The index may change between them.
#[derive(Clone, Debug, Default)]
pub struct GraphWriter {
    next_row: u32,
    checksum: Option<u64>,
}

impl GraphWriter {
    pub fn new() -> GraphWriter {
        GraphWriter::default()
    }

    /// Appends at most 32 KiB to `out`, which the caller may empty between steps. Returns true when the graph is
    /// complete. An index without a graph gives no bytes.
    pub fn step(&mut self, index: &VectorIndex, out: &mut Vec<u8>) -> bool {
        let Some(graph) = index.graph.as_ref().filter(|graph| self.next_row < graph.rows_count()) else { return true };
        let mut records = Vec::new();
        let end = graph.rows_count().min(self.next_row.saturating_add(hashed_rows_max(&index.rows)));
        while self.next_row < end && records.len() < FRAME_BYTES {
            write_record(graph, &index.rows, self.next_row, &mut records);
            self.next_row += 1;
        }
        let checksum = murmur64a(&records, self.checksum.unwrap_or_else(|| first_seed(index)));
        self.checksum = Some(checksum);
        out.extend_from_slice(&(records.len() as u32).to_le_bytes());
        out.extend_from_slice(&checksum.to_le_bytes());
        out.extend_from_slice(&records);
        self.next_row == graph.rows_count()
    }
}

fn write_record(graph: &Graph, rows: &Rows, row: u32, out: &mut Vec<u8>) {
    out.push(graph.levels_count(row) as u8);
    if graph.contains(row) {
        out.extend_from_slice(&hash(rows, row).to_le_bytes());
        out.extend_from_slice(&(graph.links(row, 0).len() as u16).to_le_bytes());
    }
    for level in 0..graph.levels_count(row) {
        let links = graph.links(row, level);
        let earlier = &links[..links.partition_point(|link| *link < row)];
        out.extend_from_slice(&(earlier.len() as u16).to_le_bytes());
        earlier.iter().for_each(|link| out.extend_from_slice(&link.to_le_bytes()));
    }
}

fn hash(rows: &Rows, row: u32) -> u64 {
    murmur64a(rows.vector(row).bytes, 0)
}

fn hashed_rows_max(rows: &Rows) -> u32 {
    (HASHED_BYTES_MAX / rows.format.bytes()).clamp(1, STEP_NODES_MAX) as u32
}

fn first_seed(index: &VectorIndex) -> u64 {
    let format = index.rows.format;
    let shape = [VERSION, format.element as usize, format.dimensions, format.metric as usize];
    let numbers = shape.into_iter().chain([index.options.links_count, index.options.candidates_count]);
    numbers.fold(0, |seed, number| murmur64a(&(number as u64).to_le_bytes(), seed))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Notes the hash of each vector, from this row on.
    Hashing(u32),
    /// Takes the links from the frames, from this offset on.
    Reading(usize),
    /// Finds the nodes that a search can reach.
    Reaching,
    /// Takes the nodes out again that are badly linked, from this row on.
    Weeding(u32),
    /// Counts the nodes as linked, from this row on.
    Finishing(u32),
}

/// A stored graph on its way into an index. Until it ends, no row is freed and nothing else changes the graph.
#[derive(Clone, Debug)]
pub(super) struct Adoption {
    stage: Stage,
    bytes: Vec<u8>,
    checksum: u64,
    /// For each hash, a row with that vector that no record has taken yet.
    by_hash: HashMap<u64, u32>,
    /// For each row that the index had at the beginning.
    notes: Vec<Note>,
    /// The row that each record has taken.
    taken: Vec<u32>,
    /// Nodes that are reached, and whose links are still to be followed.
    open: Vec<u32>,
}

#[derive(Clone, Copy, Debug)]
struct Note {
    /// Another row with the same hash.
    twin: u32,
    stored_links_count: u16,
    is_reached: bool,
}

impl Adoption {
    pub fn new(index: &VectorIndex, bytes: Vec<u8>) -> Adoption {
        let count = index.rows.count() as usize;
        Adoption {
            stage: Stage::Hashing(0),
            bytes,
            checksum: first_seed(index),
            by_hash: HashMap::with_capacity_and_hasher(count, Default::default()),
            notes: Vec::with_capacity(count),
            taken: Vec::with_capacity(count),
            open: Vec::new(),
        }
    }

    /// Does one step. Returns true at the end.
    pub fn step(&mut self, index: &mut VectorIndex) -> bool {
        let Some(graph) = &mut index.graph else { return true };
        self.stage = match self.stage {
            Stage::Hashing(row) => self.hash_rows(row, &index.rows),
            Stage::Reading(offset) => self.read_frame(offset, graph).map_or(Stage::Reaching, Stage::Reading),
            Stage::Reaching => self.reach(graph),
            Stage::Weeding(row) => self.weed(row, graph, &index.rows).unwrap_or(Stage::Finishing(0)),
            Stage::Finishing(row) => match finish_rows(index, row, self.notes.len()) {
                Some(next) => next,
                None => return true,
            },
        };
        false
    }

    pub fn memory_bytes(&self) -> usize {
        self.bytes.capacity() + self.by_hash.capacity() * size_of::<(u64, u32)>() + self.notes.capacity() * 12
    }

    fn hash_rows(&mut self, first: u32, rows: &Rows) -> Stage {
        let count = rows.count();
        let end = count.min(first.saturating_add(hashed_rows_max(rows)));
        for row in first..end {
            let is_there = rows.facts(row).state == State::Unlinked;
            let twin = is_there.then(|| self.by_hash.insert(hash(rows, row), row)).flatten();
            self.notes.push(Note { twin: twin.unwrap_or(NO_ROW), stored_links_count: 0, is_reached: false });
        }
        // Rows that keep coming must not keep this stage from ending.
        if end < count && self.notes.len() < self.taken.capacity() { Stage::Hashing(end) } else { Stage::Reading(0) }
    }

    /// Returns the offset of the next frame. `None` at the end, and at the first damage.
    fn read_frame(&mut self, offset: usize, graph: &mut Graph) -> Option<usize> {
        let mut rest = self.bytes.get(offset..)?;
        let length = u32::from_le_bytes(take(&mut rest)?) as usize;
        let checksum = u64::from_le_bytes(take(&mut rest)?);
        let frame = rest.get(..length).filter(|_| length <= FRAME_BYTES_MAX)?.to_vec();
        if murmur64a(&frame, std::mem::replace(&mut self.checksum, checksum)) != checksum {
            return None;
        }
        let mut records = &frame[..];
        while !records.is_empty() {
            self.read_record(&mut records, graph)?;
        }
        Some(offset + FRAME_HEAD_BYTES + length)
    }

    fn read_record(&mut self, bytes: &mut &[u8], graph: &mut Graph) -> Option<()> {
        let levels_count =
            Some(usize::from(u8::from_le_bytes(take(bytes)?))).filter(|count| *count <= LEVEL_MAX + 1)?;
        let mut row = NO_ROW;
        if levels_count > 0 {
            let hash = u64::from_le_bytes(take(bytes)?);
            let links_count = u16::from_le_bytes(take(bytes)?);
            if let Some(next) = self.by_hash.get_mut(&hash).filter(|next| **next != NO_ROW) {
                row = std::mem::replace(next, self.notes[*next as usize].twin);
                self.notes[row as usize].stored_links_count = links_count;
                graph.add_node(row, levels_count);
            }
        }
        for level in 0..levels_count {
            for _ in 0..u16::from_le_bytes(take(bytes)?) {
                let other = *self.taken.get(u32::from_le_bytes(take(bytes)?) as usize)?;
                if row != NO_ROW && other != NO_ROW {
                    graph.connect(row, other, level);
                }
            }
        }
        self.taken.push(row);
        Some(())
    }

    fn reach(&mut self, graph: &Graph) -> Stage {
        let mut mark = |open: &mut Vec<u32>, row: u32| {
            if !std::mem::replace(&mut self.notes[row as usize].is_reached, true) {
                open.push(row);
            }
        };
        graph.entry().into_iter().for_each(|entry| mark(&mut self.open, entry));
        for _ in 0..STEP_NODES_MAX {
            let Some(row) = self.open.pop() else { return Stage::Weeding(0) };
            graph.links(row, 0).iter().for_each(|link| mark(&mut self.open, *link));
        }
        Stage::Reaching
    }

    /// Takes out the next node that is cut off or has lost more than a third of its links. `None` behind the last row.
    fn weed(&self, first: u32, graph: &mut Graph, rows: &Rows) -> Option<Stage> {
        let notes = self.notes.get(first as usize..).filter(|notes| !notes.is_empty())?;
        let mut row = first;
        for note in notes.iter().take(STEP_NODES_MAX) {
            let is_thin = || 3 * graph.links(row, 0).len() < 2 * usize::from(note.stored_links_count);
            if graph.contains(row) && (!note.is_reached || is_thin()) {
                graph.remove(row, rows);
                return Some(Stage::Weeding(row + 1));
            }
            row += 1;
        }
        Some(Stage::Weeding(row))
    }
}

/// Counts some adopted vectors as linked. `None` behind the last row.
fn finish_rows(index: &mut VectorIndex, first: u32, rows_count: usize) -> Option<Stage> {
    let end = first.saturating_add(STEP_NODES_MAX as u32).min(rows_count as u32);
    for row in first..end {
        if index.rows.facts(row).state == State::Unlinked && index.graph.as_ref()?.contains(row) {
            index.note_linked(row);
        }
    }
    (first < end).then_some(Stage::Finishing(end))
}

fn take<const BYTES: usize>(bytes: &mut &[u8]) -> Option<[u8; BYTES]> {
    bytes.split_off(..BYTES)?.try_into().ok()
}
