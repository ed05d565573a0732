//! One index on one core: its documents, and those that it could not take.
//!
//! Writes go into the core's *own* part. After slots have moved, the index also has `portion`s of frozen parts. Upkeep
//! leaves it with one part again, so that a query searches one graph on each core that has slots.

use super::garbage::Garbage;
use super::key_map::DocRef;
use super::part::Part;
use super::portion::{PartView, Portion};
use super::queue::Change;
use super::record::{Record, Rejection};
use super::segment::DocFacts;
use super::sizes::Sizes;
use crate::base::clock::UnixMillis;
use crate::base::hash::HashSet;
use crate::base::immutable::Immutable;
use crate::base::slot::{Slot, SlotSet};
use crate::search::catalog::Defined;
use crate::search::document::Documents;
use crate::search::schema::Definition;

/// Beyond so many failed keys, a walk may count one that a write has counted.
const FAILED_KEYS_MAX: usize = 1024;

/// The writes that left a document out of an index, because a field had a value that does not fit its type.
#[derive(Clone, Debug, Default)]
pub struct Failures {
    pub count: u64,
    pub last_reason: String,
    pub last_key: Box<[u8]>,
    pub last_sequence: u64,
}

/// Why a key is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// It was written, or may have gone.
    Change,
    /// The same, while the walk has yet to pass it.
    ChangeBeforeWalk,
    Walk,
    /// Its document must leave its segment, even if it is unchanged.
    Move,
}

/// The next step towards one part. The numbers are indexes of portions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Merge {
    Narrow(usize),
    Drop(usize),
    Unite(usize, usize),
    /// The portion becomes the own part, and that a portion.
    TakeOver(usize),
    /// One document moves into the own part.
    Move(usize),
}

/// An index, as far as the keys of one core are in it.
#[derive(Debug)]
pub struct Index {
    pub definition: Immutable<Definition>,
    /// That of the catalog when it got the index.
    pub revision: u64,
    pub(super) own: Option<Box<Part>>,
    portions: Vec<Portion>,
    /// By field.
    pub failures: Vec<Failures>,
    /// Keys that could not be indexed during the walk, so that the walk does not count them again.
    failed_keys: HashSet<Box<[u8]>>,
    /// The index is in the list of those with upkeep.
    pub(super) is_listed: bool,
    /// What the sum of all indexes' waste has of this one.
    pub(super) counted_waste_bytes: usize,
}

impl Index {
    pub(super) fn new(Defined { definition, revision }: Defined) -> Index {
        Index {
            failures: vec![Failures::default(); definition.fields.len()],
            definition,
            revision,
            own: None,
            portions: Vec::new(),
            failed_keys: HashSet::default(),
            is_listed: false,
            counted_waste_bytes: 0,
        }
    }

    /// The parts with their numbers. A number stays valid until the query that has seen it ends or is interrupted.
    pub fn parts(&self) -> impl Iterator<Item = (usize, PartView<'_>)> {
        let own = self.own.as_deref().map(|part| (0, PartView::whole(part)));
        own.into_iter().chain((1..).zip(self.portions.iter().map(Portion::view)))
    }

    /// # Panics
    /// [`Index::parts`] has not returned this number.
    pub fn part(&self, number: usize) -> PartView<'_> {
        match number.checked_sub(1) {
            Some(portion) => self.portions[portion].view(),
            None => PartView::whole(self.own.as_deref().expect("a part stays while a query runs")),
        }
    }

    /// What the index knows of the document of a key.
    pub fn facts_of(&self, key: &[u8], slot: Slot) -> Option<DocFacts> {
        let facts = |view: PartView<'_>, found: DocRef| view.part.segment(found.segment()).facts(found.doc());
        self.parts().find_map(|(_, view)| Some(facts(view, view.find(key, slot)?)))
    }

    /// Visits all segments.
    pub fn sizes(&self) -> Sizes {
        let mut sizes = Sizes { docs_bytes: size_of::<Index>() + size_of_val(&self.failures[..]), ..Sizes::default() };
        self.parts().for_each(|(_, view)| sizes.add(view.sizes()));
        sizes
    }

    /// Whether it may have documents whose keys have left the core.
    pub fn is_stale(&self) -> bool {
        self.own.as_ref().is_some_and(|part| part.is_stale()) || !self.portions.iter().all(Portion::is_narrowed)
    }

    /// Makes the document of a key what the key has now. `record` is a buffer. Returns true if it has counted a failure.
    pub(super) fn update(
        &mut self,
        change: &Change,
        cause: Cause,
        documents: &dyn Documents,
        record: &mut Record,
    ) -> bool {
        let Change { key, slot, sequence } = change;
        let mut outcome = Err(Rejection::Unwanted);
        documents.read(key, *slot, self.definition.key_type, &mut |document| {
            outcome = record.read(&self.definition, key, document)
        });
        if let Err(rejection) = outcome {
            self.forget_frozen(key, *slot);
            self.own.iter_mut().for_each(|part| part.remove(key));
            return self.note_rejection(change, cause, rejection);
        }
        let mut facts = DocFacts { sequence: *sequence, fingerprint: record.fingerprint() };
        for portion in &mut self.portions {
            let Some(found) = portion.find(key, *slot) else { continue };
            let segment = portion.view().part.segment(found.segment());
            if segment.facts(found.doc()).fingerprint == facts.fingerprint {
                if cause != Cause::Move && segment.expiry(found.doc()) == record.expiry {
                    return false;
                }
                facts = segment.facts(found.doc());
            } else {
                facts = facts.after(segment.facts(found.doc()));
            }
            portion.forget(found);
        }
        let part = self.own.get_or_insert_with(|| Box::new(Part::new(&self.definition)));
        part.put(&self.definition, (key, *slot), record, facts, cause == Cause::Move);
        false
    }

    /// Removes the document of an evicted key.
    pub(super) fn evict(&mut self, key: &[u8], slot: Slot) {
        self.forget_frozen(key, slot);
        self.own.iter_mut().for_each(|part| part.evict(key));
    }

    /// Visits the changes for the documents that have expired since the last call.
    pub(super) fn take_expired(&mut self, now: UnixMillis, visit: &mut dyn FnMut(Change)) {
        for segment in self.own.iter_mut().flat_map(|part| part.segments_mut()) {
            segment.take_expired(now).into_iter().for_each(|doc| visit(Change::of(segment, doc)));
        }
        self.portions.iter_mut().for_each(|portion| portion.take_expired(now, visit));
    }

    /// Notes that the keys of these slots have gone without a write to each.
    pub(super) fn remove_slots(&mut self, slots: &SlotSet) {
        self.own.iter_mut().for_each(|part| part.invalidate(slots));
        self.portions.iter_mut().for_each(|portion| portion.remove_slots(slots));
    }

    /// Gives up the documents of slots that leave the core. Adds the slots to `unsure` that must be walked again.
    pub(super) fn take_slots(&mut self, slots: &SlotSet, unsure: &mut SlotSet) -> Vec<Portion> {
        if self.own.as_ref().is_some_and(|part| part.is_stale() || part.slots().overlaps(slots)) {
            self.freeze_own(unsure);
        }
        self.portions.iter_mut().filter_map(|portion| portion.split_off(slots)).collect()
    }

    /// Takes a portion of another core. `unsure` is as for [`Index::take_slots`].
    pub(super) fn put_portion(&mut self, portion: Portion, unsure: &mut SlotSet) {
        // Only a new graph can take its links from a file.
        let is_outweighed = |part: &Part| part.linking().0 < portion.view().part.linking().1;
        if is_unlinked(&portion) && self.own.as_deref().is_some_and(is_outweighed) {
            self.freeze_own(unsure);
        }
        self.portions.push(portion);
    }

    /// Moves one document out of a sparse segment.
    pub(super) fn repack_one(&mut self, documents: &dyn Documents, record: &mut Record) {
        let next =
            |part: &Part| part.next_to_repack().map(|found| Change::of(part.segment(found.segment()), found.doc()));
        if let Some(change) = self.own.as_deref().and_then(next) {
            self.update(&change, Cause::Move, documents, record);
        }
    }

    /// Takes a step against [`Index::is_stale`], or else of repacking.
    pub(super) fn tidy(&mut self, documents: &dyn Documents, record: &mut Record) {
        if let Some(portion) = self.portions.iter_mut().find(|portion| !portion.is_narrowed()) {
            return portion.narrow_some();
        }
        let sweep = |part: &mut Part| part.sweep().map(|found| Change::of(part.segment(found.segment()), found.doc()));
        match self.own.as_deref_mut().and_then(sweep) {
            Some(change) => _ = self.update(&change, Cause::Change, documents, record),
            None => self.repack_one(documents, record),
        }
    }

    /// Takes a step towards one part. Parts change their numbers only if the core `has_no_query`.
    pub(super) fn merge_some(
        &mut self,
        documents: &dyn Documents,
        record: &mut Record,
        has_no_query: bool,
        garbage: &mut Garbage,
    ) {
        match self.next_merge() {
            Some(Merge::Narrow(at)) => self.portions[at].narrow_some(),
            Some(Merge::Move(at)) => {
                let change = self.portions[at].next_to_move().expect("an empty portion is dropped");
                self.update(&change, Cause::Move, documents, record);
            }
            Some(_) if !has_no_query => {}
            Some(Merge::Drop(at)) => self.portions.swap_remove(at).discard(garbage),
            Some(Merge::Unite(at, later)) => {
                let other = self.portions.swap_remove(later);
                self.portions[at].unite(other);
            }
            Some(Merge::TakeOver(at)) => self.take_over_some(at),
            None => {}
        }
        if let Some(part) = self.own.take_if(|part| has_no_query && part.docs_count() == 0) {
            part.discard(garbage);
        }
    }

    /// Whether all its documents are in the own part.
    pub(super) fn is_merged(&self) -> bool {
        self.portions.is_empty()
    }

    /// Whether the own part should link its vectors now. It waits for many that are about to come, so that it can take
    /// the links of all from a file.
    pub(super) fn may_link(&self) -> bool {
        !self.portions.iter().any(|portion| portion.docs_count() > 0 && is_unlinked(portion))
    }

    /// Whether upkeep can take a step now, or when the running queries have ended.
    pub(super) fn has_upkeep(&self) -> bool {
        self.own.as_ref().is_some_and(|part| part.has_upkeep() || part.graph_work().1) || self.next_merge().is_some()
    }

    /// The allocated bytes that upkeep will free, about.
    pub(super) fn waste_bytes(&self) -> usize {
        self.own.as_ref().map_or(0, |part| part.waste_bytes())
            + self.portions.iter().map(Portion::waste_bytes).sum::<usize>()
    }

    /// Gives all documents to `garbage`.
    pub(super) fn clear(&mut self, garbage: &mut Garbage) {
        self.own.take().into_iter().for_each(|part| part.discard(garbage));
        self.portions.drain(..).for_each(|portion| portion.discard(garbage));
    }

    /// Prunes the part of a portion. When that is done, it becomes the own part.
    fn take_over_some(&mut self, at: usize) {
        if !self.portions[at].prune_some() {
            let part = self.portions.swap_remove(at).thaw();
            self.freeze_own(&mut SlotSet::new());
            self.own = Some(Box::new(part));
        }
    }

    fn forget_frozen(&mut self, key: &[u8], slot: Slot) {
        for portion in &mut self.portions {
            portion.find(key, slot).into_iter().for_each(|found| portion.forget(found));
        }
    }

    fn freeze_own(&mut self, unsure: &mut SlotSet) {
        if let Some(part) = self.own.take() {
            let (portion, slots) = Portion::freeze(*part);
            *unsure = unsure.with(&slots);
            self.portions.push(portion);
        }
    }

    /// Returns true if the rejection counts as a failure.
    fn note_rejection(&mut self, change: &Change, cause: Cause, rejection: Rejection) -> bool {
        let Rejection::Invalid(field, last_reason) = rejection else { return false };
        match cause {
            Cause::Walk if self.failed_keys.contains(&change.key) => return false,
            Cause::Walk | Cause::ChangeBeforeWalk if self.failed_keys.len() < FAILED_KEYS_MAX => {
                self.failed_keys.insert(change.key.clone());
            }
            Cause::Change => self.failed_keys = HashSet::default(),
            _ => {}
        }
        let count = self.failures[field].count + 1;
        self.failures[field] =
            Failures { count, last_reason, last_key: change.key.clone(), last_sequence: change.sequence };
        true
    }

    fn next_merge(&self) -> Option<Merge> {
        let portions = || self.portions.iter().enumerate();
        let find = |is_meant: &dyn Fn(&Portion) -> bool| self.portions.iter().position(is_meant);
        let (largest, portion) = portions().max_by_key(|(_, portion)| portion.docs_count())?;
        if let Some(merge) =
            find(&|it| !it.is_narrowed()).map(Merge::Narrow).or(find(&|it| it.docs_count() == 0).map(Merge::Drop))
        {
            return Some(merge);
        }
        for (later, other) in portions() {
            if let Some(at) = find(&|it| it.has_same_part(other)).filter(|at| *at < later) {
                return Some(Merge::Unite(at, later));
            }
        }
        // Removing a third of a graph's vectors is less work than linking the others again.
        let is_kept = 3 * portion.docs_count() >= 2 * portion.view().part.docs_count()
            && portion.docs_count() > self.own.as_ref().map_or(0, |part| part.docs_count())
            && !is_unlinked(portion);
        if is_kept && !portion.is_shared() {
            return self.own.as_ref().is_none_or(|part| !part.is_stale()).then_some(Merge::TakeOver(largest));
        }
        // A query compares unlinked vectors one by one. So a linked one moves only when the one before it is linked.
        let is_linking = self.own.as_ref().is_some_and(|part| part.graph_work().0);
        let linked = portions().find(|(at, _)| !(is_linking || is_kept && *at == largest)).map(|(at, _)| at);
        find(&is_unlinked).or(linked).map(Merge::Move)
    }
}

/// Whether most vectors of the portion's part were not in their graphs yet.
fn is_unlinked(portion: &Portion) -> bool {
    let (linked_count, unlinked_count) = portion.view().part.linking();
    unlinked_count > linked_count
}
