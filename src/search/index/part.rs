//! The documents and vectors of one index, as core 0 changes them.
//!
//! What a view shares is never changed: a new document then begins a new segment, a removal copies one bitmap, and a vector
//! or a link one page. Without views, all happens in place.

use std::hash::BuildHasher;
use std::ops::Range;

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
use super::tasks::Work;
use super::view::{Contents, DocRef, Member, Place, Vectors};
use super::workers::{Ticket, Workers};
use crate::base::account::data_bytes;
use crate::base::clock::UnixMillis;
use crate::base::hash::SeededState;
use crate::base::immutable::Immutable;
use crate::base::sharing::Share;
use crate::base::slot::{Slot, SlotSet};
use crate::search::catalog::Version;
use crate::search::schema::{Definition, FieldKind};
use crate::search::vectors::Pages;

/// The ids that one step of a sweep looks at.
const SWEPT_PER_STEP: DocId = if cfg!(test) { 16 } else { 512 };
/// A merge that copies fewer bytes is not worth giving to a worker.
const WORKER_MERGE_BYTES_MIN: usize = if cfg!(test) { 8 << 10 } else { 256 << 10 };

/// What a change of a part can use.
pub struct Means<'a> {
    /// The index of the part.
    pub index: Version,
    pub workers: &'a mut Workers,
    pub garbage: &'a mut Garbage,
}

/// A merge that a worker has.
#[derive(Debug)]
struct AwayMerge {
    ticket: Ticket,
    /// Those of its members.
    numbers: Vec<usize>,
}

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
    /// The member that a worker has built, and those of its documents that have not been applied yet. No view or merge has it.
    arriving: Option<(usize, Range<usize>)>,
    merge: Option<Box<Merge>>,
    away_merges: Vec<AwayMerge>,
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

    /// Whether it has no document, and expects none.
    pub fn is_empty(&self) -> bool {
        self.docs_count() == 0 && !self.has_arriving()
    }

    /// Whether it has a segment of a batch whose documents have not all been applied.
    pub fn has_arriving(&self) -> bool {
        self.arriving.is_some()
    }

    /// Whether the document of a key has the values of this extract.
    pub fn has(&self, extract: &Extract) -> bool {
        self.find(self.hasher.hash_one(&*extract.key), &extract.key).is_some_and(|id| self.has_values(id, extract))
    }

    /// Takes the segment of a batch, whose documents get the sequence numbers from `first_sequence` on. None is live until
    /// [`Part::update`] has had its extract.
    pub fn add_segment(&mut self, mut segment: Segment, first_sequence: u64) {
        segment.raise_sequences(first_sequence);
        let docs = 0..segment.len();
        self.arriving = Some((self.push_member(segment), docs));
    }

    /// Makes the document of a key what an extract says. It gets this sequence number, unless its values stay the same. If it
    /// `may_be_built`, the next document of an arriving segment is this one.
    pub fn update(&mut self, definition: &Definition, extract: &Extract, sequence: u64, may_be_built: bool) {
        let hash = self.hasher.hash_one(&*extract.key);
        let old = self.find(hash, &extract.key);
        match (&extract.outcome, old) {
            (Ok(record), _) => {
                let built = may_be_built.then(|| self.take_arriving()).flatten();
                let id = old.unwrap_or_else(|| self.new_id(hash));
                self.expiries.set(id, record.expiry);
                if old.is_some_and(|id| self.has_values(id, extract)) {
                    return;
                }
                old.into_iter().for_each(|id| self.unlink(id, false));
                self.change_vectors(|field, vectors| vectors.replace(id, record.bytes_of(field)));
                let facts = DocFacts { sequence, fingerprint: extract.fingerprint };
                let at =
                    built.unwrap_or_else(|| self.append(definition, (&extract.key, extract.slot, id), facts, record));
                self.make_live(at, id, extract);
            }
            (Err(_), Some(id)) => self.remove(id, extract.cause == Cause::Eviction),
            (Err(_), None) => return,
        }
        self.doc_bytes = match self.doc_bytes {
            (_, 0) => {
                let count = self.docs_count() + self.arriving.as_ref().map_or(0, |(_, docs)| docs.len());
                (self.sizes().memory_bytes() / count.max(1), self.docs_count() / 16)
            }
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
        self.may_merge && self.arriving.is_none() || self.merge.is_some()
    }

    /// Whether no merge is due or under way, and no vector waits.
    pub fn is_at_rest(&self) -> bool {
        !(self.wants_merge() || self.graphs().any(|(_, it, _)| it.index.has_work())) && self.away_merges.is_empty()
    }

    /// Merges segments, for an effort as in [`Merge::advance`]. Large merges go to workers.
    pub fn merge_some(&mut self, definition: &Definition, mut effort: usize, means: &mut Means<'_>) {
        while effort > 0 && self.wants_merge() {
            if self.merge.is_none() {
                self.begin_merge(definition, means);
                effort = effort.saturating_sub(self.contents.members.len()).max(1);
            }
            if let Some(merge) = self.merge.take_if(|merge| merge.advance(&mut effort)) {
                self.end_merge(*merge, means.garbage);
            }
        }
    }

    /// Whether it has given a worker the merge with this ticket.
    pub fn awaits_merge(&self, ticket: Ticket) -> bool {
        self.away_merges.iter().any(|away| away.ticket == ticket)
    }

    /// Takes that merge back, when it is complete.
    pub fn take_merge(&mut self, ticket: Ticket, merge: Merge, garbage: &mut Garbage) {
        self.away_merges.retain(|away| away.ticket != ticket);
        self.end_merge(merge, garbage);
    }

    /// The bytes that will be freed without further removals, about.
    pub fn waste_bytes(&self) -> usize {
        let pinned_bytes = Some(self.snapshots.pinned_bytes())
            .filter(|bytes| *bytes > 0)
            .map_or(0, |bytes| bytes.min(self.vectors_bytes()));
        self.sparse_bytes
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

    fn find(&self, hash: u64, key: &[u8]) -> Option<DocId> {
        self.by_key.find(hash, |id| self.key_of(id).0 == key)
    }

    fn has_values(&self, id: DocId, extract: &Extract) -> bool {
        let (segment, doc) = self.doc(id);
        segment.facts(doc).fingerprint == extract.fingerprint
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

    /// Adds a document to the last segment, or to a new one. It is not live yet.
    fn append(
        &mut self,
        definition: &Definition,
        names: (&[u8], Slot, DocId),
        facts: DocFacts,
        record: &Record,
    ) -> DocRef {
        if self.open_segment().is_none_or(|last| last.fields_count() < definition.fields.len() || last.fill() >= 1.0) {
            self.push_member(Segment::new(definition));
        }
        let doc = self.open_segment().expect("no view has it").add(definition, names, facts, record);
        DocRef { member: self.contents.members.len() - 1, doc }
    }

    /// The last segment, unless a view or a merge has it.
    fn open_segment(&mut self) -> Option<&mut Segment> {
        self.contents.make_mut().members.last_mut()?.segment.get_mut()
    }

    /// Returns the number of the new member.
    fn push_member(&mut self, segment: Segment) -> usize {
        self.open_segment().into_iter().for_each(Segment::shrink);
        let contents = self.contents.make_mut();
        let number = contents.free_number();
        let new = Member { number, segment: Immutable::new(segment), live: Immutable::default() };
        contents.splice(contents.members.len()..contents.members.len(), Some(new));
        self.may_merge = true;
        number
    }

    fn take_arriving(&mut self) -> Option<DocRef> {
        let (number, docs) = self.arriving.as_mut()?;
        let at = DocRef { member: self.contents.index_of(*number), doc: docs.next()? as Doc };
        self.arriving.take_if(|(_, docs)| Range::is_empty(docs));
        Some(at)
    }

    fn make_live(&mut self, DocRef { member, doc }: DocRef, id: DocId, extract: &Extract) {
        let contents = self.contents.make_mut();
        contents.slots.insert(extract.slot);
        let Member { number, segment, live } = &mut contents.members[member];
        assert!(segment.key(doc) == &*extract.key, "a batch has its documents in the order of their items");
        segment.get_mut().expect("no view has it").set_id(doc, id);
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

    /// Begins the next merge that is due, here or on a worker.
    fn begin_merge(&mut self, definition: &Definition, means: &mut Means<'_>) {
        let members = &self.contents.members;
        self.sparse_bytes = (0..members.len()).map(|at| self.sparse_bytes_of(at)).sum();
        let is_merging = |member: &Member| self.away_merges.iter().any(|away| away.numbers.contains(&member.number));
        let Some(range) = merge::choose(members, is_merging) else { return self.may_merge = false };
        let sources = &members[range];
        let merge = Box::new(Merge::new(sources, definition));
        let live_bytes = |it: &Member| it.segment.sizes().memory_bytes() / it.segment.len() * it.live.count();
        let bytes: usize = sources.iter().map(live_bytes).sum();
        if bytes < WORKER_MERGE_BYTES_MIN || means.workers.available_count() == 0 {
            return self.merge = Some(merge);
        }
        let ticket = means.workers.new_ticket();
        self.away_merges.push(AwayMerge { ticket, numbers: sources.iter().map(|it| it.number).collect() });
        means.workers.begin(means.index, ticket, Work::Merge(merge));
    }

    /// Puts the target of a complete merge in the place of its sources.
    fn end_merge(&mut self, Merge { sources, numbers, target, mut live, .. }: Merge, garbage: &mut Garbage) {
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
        let new =
            (target.len() > 0).then(|| Member { number, segment: Immutable::new(target), live: Immutable::new(live) });
        drop(sources);
        self.contents.make_mut().splice(range, new).into_iter().for_each(|old| garbage.add_segment(old.segment));
    }
}
