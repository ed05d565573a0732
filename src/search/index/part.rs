//! The documents and vectors of one index, as core 0 changes them.
//!
//! What a view shares is never changed: a new document then begins a new segment, a removal copies one bitmap, and a vector
//! or a link one page. Without views, all happens in place.

use std::hash::BuildHasher;

use super::Doc;
use super::delivery::{Cause, Extract};
use super::doc_vectors::DocVectors;
use super::expiries::{Expiries, Expiry};
use super::garbage::Garbage;
use super::graph_files::GraphFile;
use super::key_map::KeyMap;
use super::merge::{self, Merge};
use super::record::Record;
use super::segment::{DocFacts, DocId, Segment};
use super::sizes::Sizes;
use super::snapshots::Snapshots;
use super::view::{Contents, DocRef, Member, Place, Vectors};
use crate::base::account::data_bytes;
use crate::base::clock::UnixMillis;
use crate::base::hash::SeededState;
use crate::base::immutable::Immutable;
use crate::base::sharing::Share;
use crate::base::slot::{Slot, SlotSet};
use crate::search::schema::{Definition, FieldKind};
use crate::search::vectors::Pages;

/// The ids that one step of a sweep looks at.
const SWEPT_PER_STEP: DocId = if cfg!(test) { 16 } else { 512 };

/// Documents, and the work that is due on them.
#[derive(Debug, Default)]
pub struct Part {
    hasher: SeededState,
    by_key: KeyMap,
    /// By id.
    places: Pages<Place>,
    free_ids: Vec<DocId>,
    pub expiries: Expiries,
    pub contents: Immutable<Contents>,
    /// By field.
    vectors: Vec<Option<(DocVectors, GraphFile)>>,
    snapshots: Snapshots,
    merge: Option<Box<Merge>>,
    /// Another merge may be due.
    may_merge: bool,
    /// The bytes of the removed documents in sparse segments, about.
    sparse_bytes: usize,
    /// The bytes for each document, and after how many changes they are measured again.
    doc_bytes: (usize, usize),
}

impl Part {
    pub fn new(definition: &Definition) -> Part {
        let mut part = Part::default();
        part.add_fields(definition);
        part
    }

    /// Makes room for the fields that a definition has got.
    pub fn add_fields(&mut self, definition: &Definition) {
        let new = definition.fields[self.vectors.len()..].iter().map(|field| match field.kind {
            FieldKind::Vector(vector) if field.is_indexed => Some((DocVectors::new(vector), GraphFile::default())),
            _ => None,
        });
        self.vectors.extend(new);
    }

    /// How many live documents it has.
    pub fn docs_count(&self) -> usize {
        self.places.rows_count() as usize - self.free_ids.len()
    }

    /// The allocated bytes for each document, about.
    pub fn doc_bytes(&self) -> usize {
        self.doc_bytes.0
    }

    /// Makes the document of a key what an extract says. It gets this sequence number, unless its values stay the same.
    pub fn update(&mut self, definition: &Definition, extract: &Extract, sequence: u64) {
        let hash = self.hasher.hash_one(&*extract.key);
        let old = self.by_key.find(hash, |id| self.key_of(id).0 == &*extract.key);
        match (&extract.outcome, old) {
            (Ok(record), _) => {
                let facts = DocFacts { sequence, fingerprint: record.fingerprint() };
                let id = old.unwrap_or_else(|| self.new_id(hash));
                self.expiries.set(id, record.expiry);
                if old.map(|id| self.doc(id)).is_some_and(|(it, doc)| it.facts(doc).fingerprint == facts.fingerprint) {
                    return;
                }
                old.into_iter().for_each(|id| self.unlink(id, false));
                self.append(definition, (&extract.key, extract.slot, id), facts, record);
            }
            (Err(_), Some(id)) => self.remove(id, extract.cause == Cause::Eviction),
            (Err(_), None) => return,
        }
        self.doc_bytes = match self.doc_bytes {
            (_, 0) => (self.sizes().memory_bytes() / self.docs_count().max(1), self.docs_count() / 16),
            (bytes, changes_count) => (bytes, changes_count - 1),
        };
    }

    /// Removes some documents whose keys have expired before `now`. Those with an expired field go to `stale`.
    pub fn expire_some(&mut self, now: UnixMillis, stale: &mut Vec<(Box<[u8]>, Slot)>) {
        for (id, expiry) in self.expiries.take_due(now) {
            let (key, slot) = self.key_of(id);
            match expiry {
                Expiry::Key(_) => self.remove(id, false),
                Expiry::Field(_) => stale.push((key.into(), slot)),
            }
        }
    }

    /// Removes some documents of these slots, from an id on. Returns where to go on, or `None` if none is left.
    pub fn sweep(&mut self, slots: &SlotSet, first: DocId) -> Option<DocId> {
        let end = self.places.rows_count().min(first.saturating_add(SWEPT_PER_STEP));
        for id in first..end {
            if self.places.row(id)[0] != Place::NONE && slots.contains(self.key_of(id).1) {
                self.remove(id, false);
            }
        }
        if end < self.places.rows_count() {
            return Some(end);
        }
        self.contents.make_mut().slots = self.contents.slots.without(slots);
        None
    }

    /// The vectors as they are now. That takes time for each of their pages, unless nothing has changed.
    pub fn snapshot(&mut self) -> Immutable<Vectors> {
        let fields = self.vectors.iter_mut().map(|field| field.as_mut().map(|(vectors, _)| vectors.snapshot()));
        self.snapshots.get_or_take(|| Vectors { fields: fields.collect(), places: self.places.share() })
    }

    /// Changes the vectors of each field that has some, and measures what that leaves to views.
    pub fn change_vectors(&mut self, mut change: impl FnMut(usize, &mut DocVectors)) {
        let excess_bytes = |part: &Part| data_bytes() - part.vectors_bytes() as i64;
        let before_bytes = self.snapshots.retire().then(|| excess_bytes(self));
        self.graphs_mut().for_each(|(field, vectors, _)| change(field, vectors));
        self.snapshots.note_left(before_bytes.map_or(0, |before_bytes| excess_bytes(self) - before_bytes));
    }

    /// The vectors of all fields that have some, with the indexes of these and the state of their files.
    pub fn graphs(&self) -> impl Iterator<Item = (usize, &DocVectors, &GraphFile)> {
        self.vectors
            .iter()
            .enumerate()
            .filter_map(|(field, it)| it.as_ref().map(|(vectors, file)| (field, vectors, file)))
    }

    /// Like [`Part::graphs`], for changes that touch no page.
    pub fn graphs_mut(&mut self) -> impl Iterator<Item = (usize, &mut DocVectors, &mut GraphFile)> {
        self.snapshots.retire();
        let fields = self.vectors.iter_mut().enumerate();
        fields.filter_map(|(field, it)| it.as_mut().map(|(vectors, file)| (field, vectors, file)))
    }

    /// Whether [`Part::merge_some`] may have work.
    pub fn wants_merge(&self) -> bool {
        self.may_merge || self.merge.is_some()
    }

    /// Merges segments, for an effort as in [`Merge::advance`].
    pub fn merge_some(&mut self, definition: &Definition, mut effort: usize, garbage: &mut Garbage) {
        while effort > 0 {
            if self.merge.is_none() && std::mem::take(&mut self.may_merge) {
                let members = &self.contents.members;
                self.merge = merge::choose(members).map(|range| Box::new(Merge::new(&members[range], definition)));
                self.sparse_bytes = (0..members.len()).map(|at| self.sparse_bytes_of(at)).sum();
                effort = effort.saturating_sub(members.len()).max(1);
            }
            let Some(merge) = self.merge.take_if(|merge| merge.advance(&mut effort)) else { return };
            self.end_merge(*merge, garbage);
        }
    }

    /// The bytes that will be freed without further removals, about.
    pub fn waste_bytes(&self) -> usize {
        let pinned_bytes = Some(self.snapshots.pinned_bytes())
            .filter(|bytes| *bytes > 0)
            .map_or(0, |bytes| bytes.min(self.vectors_bytes()));
        let copied_bytes = self.merge.as_ref().map_or(0, |merge| merge.target.sizes().memory_bytes());
        self.sparse_bytes
            + copied_bytes
            + pinned_bytes
            + self.graphs().map(|(_, vectors, _)| vectors.index.waste_bytes()).sum::<usize>()
    }

    /// Gives all of the part to `garbage`.
    pub fn discard(self, garbage: &mut Garbage) {
        self.contents.members.iter().for_each(|member| garbage.add_segment(member.segment.clone()));
        self.merge.into_iter().for_each(|merge| garbage.add_segment(Immutable::new(merge.target)));
        self.vectors.into_iter().flatten().for_each(|(vectors, _)| garbage.add_vectors(vectors.index));
    }

    /// What it has, removed documents included. Visits all segments.
    pub fn sizes(&self) -> Sizes {
        let tables_bytes = self.places.memory_bytes() + self.expiries.memory_bytes() + size_of_val(&self.free_ids[..]);
        let mut sizes = Sizes {
            docs_bytes: size_of::<Part>() + size_of::<Contents>() + size_of_val(&self.vectors[..]) + tables_bytes,
            keys_bytes: self.by_key.memory_bytes(),
            vectors_bytes: self.vectors_bytes(),
            unlinked_count: self.graphs().map(|(_, vectors, _)| vectors.index.unlinked_count()).sum(),
            ..Sizes::default()
        };
        self.contents.members.iter().for_each(|member| sizes.add(member.segment.sizes()));
        sizes
    }

    fn vectors_bytes(&self) -> usize {
        self.graphs().map(|(_, vectors, _)| vectors.memory_bytes()).sum()
    }

    fn doc(&self, id: DocId) -> (&Segment, Doc) {
        let DocRef { member, doc } = self.contents.locate(self.places.row(id)[0]);
        (&self.contents.members[member].segment, doc)
    }

    fn key_of(&self, id: DocId) -> (&[u8], Slot) {
        let (segment, doc) = self.doc(id);
        (segment.key(doc), segment.slot(doc))
    }

    fn new_id(&mut self, hash: u64) -> DocId {
        self.snapshots.retire();
        let id = self.free_ids.pop().unwrap_or_else(|| self.places.push());
        self.by_key.insert(hash, id);
        id
    }

    fn append(
        &mut self,
        definition: &Definition,
        (key, slot, id): (&[u8], Slot, DocId),
        facts: DocFacts,
        record: &Record,
    ) {
        self.change_vectors(|field, vectors| vectors.replace(id, record.bytes_of(field)));
        let contents = self.contents.make_mut();
        contents.slots.insert(slot);
        let last = contents.members.last_mut().and_then(|last| last.segment.get_mut());
        if last.as_ref().is_none_or(|last| last.fields_count() < definition.fields.len() || last.fill() >= 1.0) {
            last.into_iter().for_each(Segment::shrink);
            let segment = Immutable::new(Segment::new(definition));
            let new = Member { number: contents.free_number(), segment, live: Immutable::default() };
            contents.splice(contents.members.len()..contents.members.len(), Some(new));
            self.may_merge = true;
        }
        let Member { number, segment, live } = contents.members.last_mut().expect("a segment is open");
        let doc = segment.get_mut().expect("no view has it").add(definition, (key, slot, id), facts, record);
        live.make_mut().insert(doc, segment.weights(doc).length);
        self.places.row_mut(id)[0] = Place::new(*number, doc);
    }

    fn remove(&mut self, id: DocId, is_evicted: bool) {
        self.change_vectors(|_, vectors| vectors.replace(id, std::iter::empty()));
        self.by_key.remove(self.hasher.hash_one(self.key_of(id).0), id);
        self.unlink(id, is_evicted);
        self.expiries.set(id, None);
        self.places.row_mut(id)[0] = Place::NONE;
        self.free_ids.push(id);
    }

    /// Marks a document as removed in its segment. Its id and its vectors stay.
    fn unlink(&mut self, id: DocId, is_evicted: bool) {
        let DocRef { member, doc } = self.contents.locate(self.places.row(id)[0]);
        let before_bytes = self.sparse_bytes_of(member);
        let Member { segment, live, .. } = &mut self.contents.make_mut().members[member];
        let live = live.make_mut();
        live.remove(doc, segment.weights(doc).length);
        live.has_evicted |= is_evicted;
        let bytes = self.sparse_bytes_of(member);
        self.sparse_bytes += bytes - before_bytes;
        self.may_merge |= bytes > 0;
    }

    /// The bytes of the removed documents of the member with this index, if it is sparse.
    fn sparse_bytes_of(&self, at: usize) -> usize {
        let member @ Member { segment, live, .. } = &self.contents.members[at];
        match merge::is_sparse(member, at + 1 == self.contents.members.len()) {
            true => segment.sizes().memory_bytes() / segment.len() * (segment.len() - live.count()),
            false => 0,
        }
    }

    /// Puts the target of a complete merge in the place of its sources.
    fn end_merge(&mut self, Merge { sources, numbers, mut target, mut live, .. }: Merge, garbage: &mut Garbage) {
        self.snapshots.retire();
        self.may_merge = true;
        let number = sources[0].number;
        let start = self.contents.index_of(number);
        let range = start..start + sources.len();
        self.sparse_bytes = self.sparse_bytes.saturating_sub(range.clone().map(|at| self.sparse_bytes_of(at)).sum());
        for ((then, now), numbers) in sources.iter().zip(&self.contents.members[start..]).zip(&numbers) {
            let mut removed = then.live.docs().clone();
            removed.subtract(now.live.docs());
            live.has_evicted |= now.live.has_evicted && !removed.is_empty();
            for doc in removed.iter().filter_map(|doc| numbers[usize::from(doc)]) {
                live.remove(doc, target.weights(doc).length);
            }
        }
        live.docs().iter().for_each(|doc| self.places.row_mut(target.id(doc))[0] = Place::new(number, doc));
        target.shrink();
        let new =
            (target.len() > 0).then(|| Member { number, segment: Immutable::new(target), live: Immutable::new(live) });
        drop(sources);
        self.contents.make_mut().splice(range, new).into_iter().for_each(|old| garbage.add_segment(old.segment));
    }
}
