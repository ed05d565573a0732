//! Documents of one index, with their vectors. One core changes a part, or several read it (`portion`).
//!
//! New documents go into the *open* segment. When most documents of a segment are removed, the others are indexed again
//! from their keys, and the segment is freed as a whole. Vectors are not in the segments, so they stay in their graph then.

use std::hash::BuildHasher;

use super::doc_set::Doc;
use super::garbage::Garbage;
use super::graph_files::GraphFile;
use super::key_map::{DocRef, KeyMap};
use super::record::Record;
use super::segment::{DOCS_MAX, DocFacts, Segment};
use super::sizes::Sizes;
use crate::base::hash::SeededState;
use crate::base::slot::{Slot, SlotSet};
use crate::search::schema::{Definition, Field, FieldKind};
use crate::search::vectors::{Moved, VectorIndex};

/// An open segment with fewer documents is not worth repacking.
const REPACKED_DOCS_MIN: usize = DOCS_MAX / 32;
/// During eviction, a segment is repacked when it has at most so many live documents for each removed one.
pub(super) const REPACKED_PER_EVICTION: usize = 3;
/// With so many retired segments, small segments stay as they are.
const RETIRED_SMALL_SEGMENTS_MAX: usize = 16;

/// A pass over all documents, which looks again at the keys of some slots.
#[derive(Debug)]
struct Sweep {
    slots: SlotSet,
    next: DocRef,
}

/// Documents, and the work that is due on them.
#[derive(Debug)]
pub struct Part {
    hasher: SeededState,
    by_key: KeyMap,
    /// By number. A number is used again.
    segments: Vec<Option<Segment>>,
    open: Option<usize>,
    /// By field.
    vectors: Vec<Option<VectorIndex>>,
    graph_files: Vec<GraphFile>,
    /// At least the slots of all documents.
    slots: SlotSet,
    /// Slots whose keys have gone without a change of each. They wait for the next sweep.
    stale: Option<Box<SlotSet>>,
    sweep: Option<Box<Sweep>>,
    /// The segments that are to be repacked.
    sparse: Vec<usize>,
    /// Segments without a live document. A query that began before may still read them. The second number is that of the
    /// last such query, once it is known.
    retired: Vec<(usize, Option<u64>)>,
    docs_count: usize,
}

impl Part {
    pub fn new(definition: &Definition) -> Part {
        let vectors = |field: &Field| match field.kind {
            FieldKind::Vector(vector) if field.is_indexed => Some(VectorIndex::new(vector.format, vector.graph)),
            _ => None,
        };
        Part {
            hasher: SeededState::default(),
            by_key: KeyMap::default(),
            segments: Vec::new(),
            open: None,
            vectors: definition.fields.iter().map(vectors).collect(),
            graph_files: vec![GraphFile::default(); definition.fields.len()],
            slots: SlotSet::new(),
            stale: None,
            sweep: None,
            sparse: Vec::new(),
            retired: Vec::new(),
            docs_count: 0,
        }
    }

    /// The segments with their numbers.
    pub fn segments(&self) -> impl Iterator<Item = (usize, &Segment)> {
        self.segments.iter().enumerate().filter_map(|(number, segment)| Some((number, segment.as_ref()?)))
    }

    pub fn segments_mut(&mut self) -> impl Iterator<Item = &mut Segment> {
        self.segments.iter_mut().flatten()
    }

    /// # Panics
    /// There is no segment with this number.
    pub fn segment(&self, number: usize) -> &Segment {
        self.segments[number].as_ref().expect("a segment stays while it is referred to")
    }

    fn segment_mut(&mut self, number: usize) -> &mut Segment {
        self.segments[number].as_mut().expect("a segment stays while it is referred to")
    }

    /// `None` unless the field is an indexed vector.
    pub fn vectors(&self, field: usize) -> Option<&VectorIndex> {
        self.vectors[field].as_ref()
    }

    /// The vectors of all fields that have some, with the indexes of these and the state of their files.
    pub(super) fn graphs_mut(&mut self) -> impl Iterator<Item = (usize, &mut VectorIndex, &mut GraphFile)> {
        let fields = self.vectors.iter_mut().zip(&mut self.graph_files).enumerate();
        fields.filter_map(|(field, (vectors, file))| Some((field, vectors.as_mut()?, file)))
    }

    /// Takes a step of freeing the rows of removed vectors. Returns false if there are none.
    pub(super) fn free_vectors_some(&mut self) -> bool {
        let Some((field, vectors, _)) = self.graphs_mut().find(|(_, vectors, _)| vectors.has_waste()) else {
            return false;
        };
        vectors.work().into_iter().for_each(|moved| self.note_moved(field, moved));
        true
    }

    /// Tells a document that one of its vectors in this field has another row.
    fn note_moved(&mut self, field: usize, moved: Moved) {
        let owner = DocRef(moved.label);
        self.segment_mut(owner.segment()).replace_vector_row(field, owner.doc(), moved.old_row, moved.new_row);
    }

    /// At least the slots of all documents.
    pub fn slots(&self) -> &SlotSet {
        &self.slots
    }

    /// The live document of a key.
    pub fn find(&self, key: &[u8]) -> Option<DocRef> {
        self.by_key.find(self.hasher.hash_one(key), |found| self.segment(found.segment()).key(found.doc()) == key)
    }

    /// How many live documents it has.
    pub fn docs_count(&self) -> usize {
        self.docs_count
    }

    /// How many of its vectors are in their graphs, and how many wait for that.
    pub fn linking(&self) -> (usize, usize) {
        let counts = self.vectors.iter().flatten().map(|vectors| (vectors.linked_count(), vectors.unlinked_count()));
        counts.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
    }

    /// Whether a graph has work, and whether one of these need not wait for its file.
    pub(super) fn graph_work(&self) -> (bool, bool) {
        let graphs = self.vectors.iter().zip(&self.graph_files);
        let busy = graphs.filter(|(vectors, _)| vectors.as_ref().is_some_and(VectorIndex::has_work));
        busy.fold((false, false), |(_, can_work), (_, file)| (true, can_work || !file.is_awaited()))
    }

    /// Makes `record` the document of a key. If the fingerprint is the same as before, the document keeps its sequence
    /// number, and stays where it is unless it `must_move`.
    pub fn put(
        &mut self,
        definition: &Definition,
        (key, slot): (&[u8], Slot),
        record: &Record,
        mut facts: DocFacts,
        must_move: bool,
    ) {
        self.slots.insert(slot);
        let mut old_rows = Vec::new();
        if let Some(old) = self.find(key) {
            let old_facts = self.segment(old.segment()).facts(old.doc());
            if old_facts.fingerprint == facts.fingerprint {
                facts = old_facts;
                if !must_move {
                    return self.segment_mut(old.segment()).set_expiry(old.doc(), record.expiry);
                }
            } else {
                facts = facts.after(old_facts);
            }
            old_rows = self.unlink(key, old);
        }
        let number = self.open_segment(definition);
        let Part { segments, vectors, .. } = self;
        let segment = segments[number].as_mut().expect("it is open");
        let new = DocRef::new(number, segment.len() as Doc);
        segment.add(definition, (key, slot), facts, record, &mut |field, bytes| {
            let vectors = vectors[field].as_mut().expect("a vector field has its vectors");
            let same = old_rows.iter().position(|(old_field, row)| *old_field == field && vectors.bytes(*row) == bytes);
            let Some((_, row)) = same.map(|at| old_rows.swap_remove(at)) else { return vectors.insert(bytes, new.0) };
            vectors.set_label(row, new.0);
            row
        });
        self.by_key.insert(self.hasher.hash_one(key), new);
        self.docs_count += 1;
        self.remove_vectors(&old_rows);
    }

    /// Removes the document of a key, if there is one.
    pub fn remove(&mut self, key: &[u8]) {
        if let Some(old) = self.find(key) {
            let rows = self.unlink(key, old);
            self.remove_vectors(&rows);
        }
    }

    /// Like [`Part::remove`], for a key that was evicted. Its segment is repacked sooner than usual, because each byte that
    /// removed documents keep costs other keys their place.
    pub fn evict(&mut self, key: &[u8]) {
        let Some(number) = self.find(key).map(DocRef::segment) else { return };
        self.remove(key);
        let segment = self.segment(number);
        let (live_count, removed_count) = (segment.live().count(), segment.len() - segment.live().count());
        // A long query keeps the retired segments, so small ones must not become many.
        let is_worth_it = segment.len() >= REPACKED_DOCS_MIN || self.retired.len() < RETIRED_SMALL_SEGMENTS_MAX;
        if is_worth_it && live_count > 0 && live_count <= REPACKED_PER_EVICTION * removed_count {
            self.make_sparse(number);
        }
    }

    /// The bytes of removed documents that will be freed without further removals, about.
    pub fn waste_bytes(&self) -> usize {
        let numbers = self.sparse.iter().chain(self.retired.iter().map(|(number, _)| number));
        let of_removed = |segment: &Segment| {
            segment.sizes().memory_bytes() / segment.len().max(1) * (segment.len() - segment.live().count())
        };
        let of_vectors = self.vectors.iter().flatten().map(VectorIndex::waste_bytes);
        numbers.map(|number| of_removed(self.segment(*number))).chain(of_vectors).sum()
    }

    /// Notes that the keys of these slots may have gone.
    pub fn invalidate(&mut self, slots: &SlotSet) {
        if self.slots.overlaps(slots) {
            self.stale.get_or_insert_default().extend(slots.common(&self.slots).iter());
        }
    }

    /// Whether the part may have documents whose keys have gone.
    pub fn is_stale(&self) -> bool {
        self.stale.is_some() || self.sweep.is_some()
    }

    /// Takes a step of the sweep. Returns a document whose key must be looked at again, if the step has found one.
    pub fn sweep(&mut self) -> Option<DocRef> {
        let mut sweep = self.sweep.take().or_else(|| {
            let slots = *self.stale.take()?;
            // A document that stays enters its slot again.
            self.slots = self.slots.without(&slots);
            Some(Box::new(Sweep { slots, next: DocRef(0) }))
        })?;
        let number = sweep.next.segment();
        let found = self.segments.get(number)?.as_ref().and_then(|segment| {
            segment.live().docs().iter_from(sweep.next.doc()).find(|doc| sweep.slots.contains(segment.slot(*doc)))
        });
        let found = found.map(|doc| DocRef::new(number, doc));
        sweep.next = found.map_or(DocRef::new(number + 1, 0), |found| DocRef(found.0 + 1));
        self.sweep = Some(sweep);
        found
    }

    /// A document that should move out of a sparse segment.
    pub fn next_to_repack(&self) -> Option<DocRef> {
        let number = *self.sparse.last()?;
        self.segment(number).live().docs().iter().next().map(|doc| DocRef::new(number, doc))
    }

    /// Whether there are segments to sweep, repack or free.
    pub fn has_upkeep(&self) -> bool {
        self.is_stale() || !self.sparse.is_empty() || !self.retired.is_empty()
    }

    /// Gives the retired segments to `garbage` that no query can read any more. Queries have numbers: `last_query` is that
    /// of the last one to begin, and `oldest_query` that of the oldest one that has not ended.
    pub fn free_retired(&mut self, last_query: u64, oldest_query: Option<u64>, garbage: &mut Garbage) {
        self.retired.retain_mut(|(number, last_reader)| {
            let last_reader = *last_reader.get_or_insert(last_query);
            let is_read = oldest_query.is_some_and(|oldest| oldest <= last_reader);
            self.segments[*number].take_if(|_| !is_read).into_iter().for_each(|segment| garbage.add_segment(segment));
            is_read
        });
    }

    /// Gives all of the part to `garbage`.
    pub fn discard(self, garbage: &mut Garbage) {
        self.segments.into_iter().flatten().for_each(|segment| garbage.add_segment(segment));
        self.vectors.into_iter().flatten().for_each(|vectors| garbage.add_vectors(vectors));
    }

    /// Prepares the part for being read by several cores. Returns the slots whose documents may lack their keys.
    pub(super) fn freeze(&mut self) -> SlotSet {
        self.retired.iter_mut().for_each(|(_, last_reader)| *last_reader = None);
        self.graph_files.iter_mut().for_each(GraphFile::forget_request);
        let stale = self.stale.take().map_or_else(SlotSet::new, |slots| *slots);
        self.sweep.take().map_or(stale.clone(), |sweep| stale.with(&sweep.slots))
    }

    /// Notes that all documents are in these slots.
    pub(super) fn set_slots(&mut self, slots: SlotSet) {
        self.slots = slots;
    }

    /// What it has, removed documents included. Visits all segments.
    pub fn sizes(&self) -> Sizes {
        let mut sizes = Sizes {
            docs_bytes: size_of::<Part>() + self.segments.capacity() * size_of::<Option<Segment>>(),
            keys_bytes: self.by_key.memory_bytes(),
            vectors_bytes: self.vectors.iter().flatten().map(VectorIndex::memory_bytes).sum(),
            unlinked_count: self.linking().1,
            ..Sizes::default()
        };
        sizes.docs_bytes += size_of_val(&self.vectors[..]) + size_of_val(&self.graph_files[..]);
        self.segments().for_each(|(_, segment)| sizes.add(segment.sizes()));
        sizes
    }

    /// Removes a document, and returns the fields and rows of its vectors, which stay.
    fn unlink(&mut self, key: &[u8], old: DocRef) -> Vec<(usize, u32)> {
        let number = old.segment();
        self.by_key.remove(self.hasher.hash_one(key), old);
        self.docs_count -= 1;
        self.segment_mut(number).remove(old.doc());
        self.review(number);
        let fields = (0..self.vectors.len()).filter(|field| self.vectors[*field].is_some());
        fields
            .flat_map(|field| self.segment(number).vector_rows(field, old.doc()).map(move |row| (field, row)))
            .collect()
    }

    fn remove_vectors(&mut self, rows: &[(usize, u32)]) {
        rows.iter().for_each(|(field, row)| self.vectors[*field].iter_mut().for_each(|vectors| vectors.remove(*row)));
    }

    /// Retires a segment that is empty, and notes one that is sparse.
    fn review(&mut self, number: usize) {
        let segment = self.segment(number);
        let (live_count, docs_count) = (segment.live().count(), segment.len());
        let is_small_and_open = self.open == Some(number) && docs_count < REPACKED_DOCS_MIN;
        // Otherwise each write to a part's only document would retire a segment, and a long query would keep them all.
        let stays = live_count > 0 || self.retired.len() >= RETIRED_SMALL_SEGMENTS_MAX;
        if live_count * 2 >= docs_count || is_small_and_open && stays {
            return;
        }
        if live_count > 0 {
            return self.make_sparse(number);
        }
        self.open.take_if(|open| *open == number);
        self.sparse.retain(|other| *other != number);
        self.retired.push((number, None));
    }

    fn make_sparse(&mut self, number: usize) {
        self.open.take_if(|open| *open == number);
        if !self.sparse.contains(&number) {
            self.sparse.push(number);
        }
    }

    fn open_segment(&mut self, definition: &Definition) -> usize {
        if let Some(number) = self.open {
            if !self.segment(number).is_full() {
                return number;
            }
            self.open = None;
            self.segment_mut(number).shrink();
            self.review(number);
        }
        let number = self.segments.iter().position(Option::is_none).unwrap_or(self.segments.len());
        self.segments.resize_with(self.segments.len().max(number + 1), || None);
        self.segments[number] = Some(Segment::new(definition));
        *self.open.insert(number)
    }
}
