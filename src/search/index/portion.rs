//! One core's documents in a part that is read-only, because slots have moved to other cores.
//!
//! A move copies no document. The part is frozen, and each core that has some of its slots gets a portion, which says
//! which documents are live there. So queries go on at once. Later each core indexes the documents of its portion again,
//! or, if it has most of them, takes the part over when the others have let go (`one`).

use super::garbage::Garbage;
use super::key_map::DocRef;
use super::live::Live;
use super::part::Part;
use super::queue::Change;
use super::segment::Segment;
use super::sizes::Sizes;
use crate::base::clock::UnixMillis;
use crate::base::immutable::Immutable;
use crate::base::slot::{Slot, SlotSet};

/// The documents that one step takes out of a part.
const PRUNED_PER_STEP: usize = 32;

/// A frozen part.
#[derive(Debug)]
struct Frozen {
    part: Part,
    /// The part's bytes for each of its documents.
    doc_bytes: usize,
    /// Tells the cores that have let go whether the part still exists.
    token: Immutable<()>,
}

/// The documents of a frozen part that one core has.
#[derive(Debug)]
pub struct Portion {
    frozen: Immutable<Frozen>,
    /// Only documents of these slots belong to it.
    slots: Box<SlotSet>,
    /// By segment. From the index `narrowed_count` on, these may have documents of other slots.
    live: Vec<Live>,
    narrowed_count: usize,
    docs_count: usize,
    /// The documents that this core has removed or indexed again. Their memory is freed with the part.
    forgotten_count: usize,
}

/// The documents that a core has in one part, frozen or not.
#[derive(Clone, Copy)]
pub struct PartView<'a> {
    pub part: &'a Part,
    portion: Option<&'a Portion>,
}

impl Portion {
    /// Freezes a part. Also returns the slots whose keys must be walked again, because it lacks their documents.
    pub fn freeze(mut part: Part) -> (Portion, SlotSet) {
        let unsure = part.freeze();
        let mut live = Vec::new();
        for (number, segment) in part.segments() {
            live.resize(number, Live::default());
            live.push(segment.live().clone());
        }
        let docs_count = part.docs_count();
        let slots = Box::new(part.slots().without(&unsure));
        let doc_bytes = part.sizes().memory_bytes() / docs_count.max(1);
        let frozen = Immutable::new(Frozen { part, doc_bytes, token: Immutable::default() });
        let narrowed_count = if unsure.is_empty() { live.len() } else { 0 };
        (Portion { frozen, slots, live, narrowed_count, docs_count, forgotten_count: 0 }, unsure)
    }

    pub fn view(&self) -> PartView<'_> {
        PartView { part: &self.frozen.part, portion: Some(self) }
    }

    /// At most so many until it [is narrowed](Portion::is_narrowed).
    pub fn docs_count(&self) -> usize {
        self.docs_count
    }

    /// Takes the documents of these slots out. `None` if it has none.
    pub fn split_off(&mut self, slots: &SlotSet) -> Option<Portion> {
        let taken = self.slots.overlaps(slots).then(|| Portion {
            frozen: self.frozen.clone(),
            slots: Box::new(self.slots.common(slots)),
            live: self.live.clone(),
            narrowed_count: 0,
            docs_count: self.docs_count,
            forgotten_count: 0,
        });
        self.remove_slots(slots);
        taken
    }

    pub fn remove_slots(&mut self, slots: &SlotSet) {
        if self.slots.overlaps(slots) {
            *self.slots = self.slots.without(slots);
            self.narrowed_count = 0;
        }
    }

    /// Whether it has no documents of other slots. Only then may a query read it.
    pub fn is_narrowed(&self) -> bool {
        self.narrowed_count == self.live.len()
    }

    /// Removes the documents of other slots from one segment.
    pub fn narrow_some(&mut self) {
        let Some(live) = self.live.get_mut(self.narrowed_count) else { return };
        if live.count() > 0 {
            let segment = self.frozen.part.segment(self.narrowed_count);
            for doc in live.docs().clone().iter().filter(|doc| !self.slots.contains(segment.slot(*doc))) {
                live.remove(doc, segment.weights(doc).length);
                self.docs_count -= 1;
            }
        }
        self.narrowed_count += 1;
    }

    /// The live document of a key.
    pub fn find(&self, key: &[u8], slot: Slot) -> Option<DocRef> {
        let found = self.slots.contains(slot).then(|| self.frozen.part.find(key))?;
        found.filter(|found| self.live[found.segment()].docs().contains(found.doc()))
    }

    /// Removes a live document.
    pub fn forget(&mut self, found: DocRef) {
        let length = self.frozen.part.segment(found.segment()).weights(found.doc()).length;
        self.live[found.segment()].remove(found.doc(), length);
        self.docs_count -= 1;
        self.forgotten_count += 1;
    }

    /// The change that indexes one of its documents again. It must be narrowed.
    pub fn next_to_move(&self) -> Option<Change> {
        let (number, live) = self.live.iter().enumerate().find(|(_, live)| live.count() > 0)?;
        Some(Change::of(self.frozen.part.segment(number), live.docs().iter().next()?))
    }

    /// Visits the changes for the documents that have expired since the last call.
    pub fn take_expired(&mut self, now: UnixMillis, visit: &mut dyn FnMut(Change)) {
        for (number, live) in self.live.iter_mut().enumerate().filter(|(_, live)| live.count() > 0) {
            let segment = self.frozen.part.segment(number);
            let expired = live.take_expired(segment.expiries(), now).into_iter();
            expired
                .filter(|doc| self.slots.contains(segment.slot(*doc)))
                .for_each(|doc| visit(Change::of(segment, doc)));
        }
    }

    pub fn has_same_part(&self, other: &Portion) -> bool {
        self.frozen.is_same(&other.frozen)
    }

    /// Adds another portion of the same part. Both must be narrowed.
    pub fn unite(&mut self, other: Portion) {
        self.live.iter_mut().zip(&other.live).for_each(|(own, other)| own.unite(other));
        *self.slots = self.slots.with(&other.slots);
        self.docs_count += other.docs_count;
        self.forgotten_count += other.forgotten_count;
    }

    /// Whether another portion has the same part.
    pub fn is_shared(&self) -> bool {
        self.frozen.is_shared()
    }

    /// Removes some documents from the part that are not in this portion. Returns false if there are none. The portion
    /// must be narrowed, and not shared.
    pub fn prune_some(&mut self) -> bool {
        let part = &mut self.frozen.get_mut().expect("no other portion has the part").part;
        let has_others = |(number, segment): &(usize, &Segment)| segment.live().count() > self.live[*number].count();
        let Some((number, segment)) = part.segments().find(has_others) else { return false };
        let mut others = segment.live().docs().clone();
        others.subtract(self.live[number].docs());
        let keys: Vec<Box<[u8]>> = others.iter().take(PRUNED_PER_STEP).map(|doc| segment.key(doc).into()).collect();
        keys.iter().for_each(|key| part.remove(key));
        true
    }

    /// Makes the part writable again, after [`Portion::prune_some`] has returned false.
    pub fn thaw(self) -> Part {
        let mut part = self.frozen.into_inner().expect("no other portion has the part").part;
        part.set_slots(*self.slots);
        part
    }

    /// The bytes of the documents that this core has given up.
    pub fn waste_bytes(&self) -> usize {
        self.forgotten_count * self.frozen.doc_bytes
    }

    /// Gives the part to `garbage`, unless other cores have it.
    pub fn discard(self, garbage: &mut Garbage) {
        let token = self.frozen.token.observer();
        let bytes = self.waste_bytes();
        match self.frozen.into_inner() {
            Some(frozen) => frozen.part.discard(garbage),
            None => garbage.add_shared(token, bytes),
        }
    }
}

impl<'a> PartView<'a> {
    /// All documents of a part that is not frozen.
    pub(super) fn whole(part: &'a Part) -> PartView<'a> {
        PartView { part, portion: None }
    }

    /// The segments that have live documents, with their numbers and these documents.
    pub fn segments(self) -> impl Iterator<Item = (usize, &'a Segment, &'a Live)> {
        let all = self.part.segments().map(move |(number, segment)| (number, segment, self.live(number)));
        all.filter(|(_, _, live)| live.count() > 0)
    }

    /// The live documents of the segment with this number.
    pub fn live(self, number: usize) -> &'a Live {
        self.portion.map_or_else(|| self.part.segment(number).live(), |portion| &portion.live[number])
    }

    /// At least the slots of all documents.
    pub fn slots(self) -> &'a SlotSet {
        self.portion.map_or(self.part.slots(), |portion| &portion.slots)
    }

    /// The live document of a key.
    pub fn find(self, key: &[u8], slot: Slot) -> Option<DocRef> {
        self.portion.map_or_else(|| self.part.find(key), |portion| portion.find(key, slot))
    }

    /// Of a frozen part, each core counts the share that its documents have.
    pub fn sizes(self) -> Sizes {
        let sizes = self.part.sizes();
        let Some(portion) = self.portion.filter(|portion| portion.is_shared()) else { return sizes };
        let share = match portion.is_narrowed() {
            true => (portion.docs_count + portion.forgotten_count) as f64 / self.part.docs_count().max(1) as f64,
            false => portion.slots.count() as f64 / self.part.slots().count().max(1) as f64,
        };
        sizes.scaled(share.min(1.0))
    }
}
