//! The indexes of one core. They belong to its keyspace, and are lent and moved with its keys.
//!
//! A write only queues its key. The core works the `queue` off in steps, and a query waits for what was queued before it.
//! A new index gets the existing keys from the `walk`. Neither a write nor a turn of the core visits all indexes.
//!
//! An index (`one`) has a `part`. A part has `segment`s, which have a `dictionary` or `numbers` for each field.

mod dictionary;
mod doc_set;
mod garbage;
mod graph_files;
mod key_map;
mod live;
mod moves;
mod numbers;
mod one;
mod part;
mod portion;
mod postings;
mod queue;
mod record;
mod segment;
mod sizes;
mod sort_texts;
mod walk;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

pub use dictionary::{Dictionary, TermId};
pub use doc_set::{Doc, DocSet};
use garbage::Garbage;
use graph_files::GraphFiles;
pub use graph_files::{CorePlace, GraphName, GraphRequest};
pub use key_map::DocRef;
pub use live::Live;
pub use moves::MovedIndexes;
use one::Cause;
pub use one::Index;
pub use part::Part;
use part::REPACKED_PER_EVICTION;
pub use portion::PartView;
pub use postings::{Occurrence, Postings, doc_of};
use queue::{Change, Queue};
pub use record::Record;
pub use segment::{DocFacts, Segment};
pub use sizes::Sizes;
use walk::Walk;

use super::catalog::{Definitions, Version};
use super::document::Documents;
use crate::base::account::Account;
use crate::base::clock::UnixMillis;
use crate::base::immutable::Immutable;
use crate::base::slot::{Slot, SlotSet};

/// Numbers that only grow.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counters {
    /// The queries that have begun.
    pub queries: u64,
    /// How often slots have moved, or all documents have gone. A query that sees this change must begin again.
    pub generation: u64,
    /// The documents that an index could not take.
    pub failures: u64,
    last_sequence: u64,
}

/// The work that no query waits for, and the memory that it will free.
#[derive(Debug, Default)]
struct Upkeep {
    /// The indexes that have some.
    busy: VecDeque<Version>,
    /// The sum of the indexes' waste.
    waste_bytes: usize,
    garbage: Garbage,
}

/// All indexes of one core.
#[derive(Debug, Default)]
pub struct Indexes {
    /// `None` while keys are loaded.
    definitions: Option<Immutable<Definitions>>,
    /// Those that have had a key or a query on this core.
    all: BTreeMap<Version, Index>,
    queue: Queue,
    /// A change was queued while the indexes were behind.
    is_outrun: bool,
    walk: Walk,
    /// Slots whose keys have gone, and of which the indexes have not been told yet.
    removed_slots: Option<Box<SlotSet>>,
    upkeep: Upkeep,
    graph_files: GraphFiles,
    counters: Counters,
    record: Record,
}

impl Indexes {
    /// The revision of the definitions that the core has.
    pub fn revision(&self) -> Option<u64> {
        self.definitions.as_ref().map(|definitions| definitions.revision())
    }

    pub fn is_empty(&self) -> bool {
        self.definitions.as_ref().is_none_or(|definitions| definitions.count() == 0)
    }

    /// Makes sure that [`Indexes::get`] finds an index. Returns false if it is not defined.
    pub fn open(&mut self, version: Version) -> bool {
        let _scope = Account::Data.enter();
        open(&mut self.all, self.definitions.as_deref(), version).is_some()
    }

    pub fn get(&self, version: Version) -> Option<&Index> {
        self.all.get(&version)
    }

    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// How many changes have ever been queued.
    pub fn queued_count(&self) -> u64 {
        self.queue.entered_count()
    }

    /// How many changes have ever left the queue.
    pub fn done_count(&self) -> u64 {
        self.queue.left_count()
    }

    /// Whether an index has exactly the keys that it should, apart from the queued changes.
    pub fn is_complete(&self, index: &Index) -> bool {
        !self.walk.is_needed_by(index.revision) && self.is_current(index)
    }

    /// Whether an index has no documents of slots that have left the core.
    pub fn is_current(&self, index: &Index) -> bool {
        self.removed_slots.is_none() && !index.is_stale()
    }

    /// The share of the slots that the walk has still to go through for an index, 0 to 1.
    pub fn unwalked_share(&self, index: &Index) -> f64 {
        self.walk.share_needed_by(index.revision)
    }

    /// Whether some index waits for the walk.
    pub fn is_walking(&self) -> bool {
        self.walk.is_active()
    }

    /// What all indexes have, with the memory that waits to be freed. It visits all segments.
    pub fn sizes(&self) -> Sizes {
        let mut sizes = Sizes { docs_bytes: self.upkeep.garbage.own_bytes(), ..Sizes::default() };
        self.all.values().for_each(|index| sizes.add(index.sizes()));
        sizes
    }

    /// The allocated bytes that are no reason to evict keys, about: those that upkeep will free.
    pub fn retained_bytes(&self) -> usize {
        self.upkeep.garbage.memory_bytes + self.upkeep.waste_bytes
    }

    /// Drops the indexes that are gone and begins the new ones, unless the core has a later revision.
    pub fn follow(&mut self, definitions: Immutable<Definitions>) {
        let _scope = Account::Data.enter();
        let first_new = self.revision().map_or(0, |revision| revision + 1);
        if definitions.revision() < first_new {
            return;
        }
        for (_, mut index) in self.all.extract_if(.., |version, _| definitions.get(*version).is_none()) {
            self.upkeep.clear(&mut index);
        }
        match definitions.iter().map(|defined| defined.revision).max() {
            Some(latest) if latest >= first_new => self.walk.request(&SlotSet::full(), first_new),
            Some(latest) if self.walk.is_needed_by(latest) => {}
            _ => self.walk = Walk::default(),
        }
        self.definitions = Some(definitions);
    }

    /// Drops all indexes, because the keys are about to be loaded, or have been.
    pub fn forget(&mut self) {
        self.restart();
        self.all.clear();
        self.walk = Walk::default();
        self.definitions = None;
    }

    /// Drops all documents, because all keys have gone or been replaced.
    pub fn restart(&mut self) {
        self.all.values_mut().for_each(|index| self.upkeep.clear(index));
        self.counters.generation += 1;
        self.queue.clear();
        self.removed_slots = None;
        self.add_slots(&SlotSet::full());
    }

    /// Notes that these slots have keys which no write has announced.
    pub fn add_slots(&mut self, slots: &SlotSet) {
        if !self.is_empty() && !slots.is_empty() {
            self.walk.request(slots, 0);
        }
    }

    /// Notes that the keys of a slot have gone without a write to each.
    pub fn remove_slot(&mut self, slot: Slot) {
        if !self.all.is_empty() {
            self.removed_slots.get_or_insert_default().insert(slot);
        }
    }

    /// Notes that a key has been written or removed.
    pub fn note_change(&mut self, key: &[u8], slot: Slot, now: UnixMillis) {
        let is_wanted = self.definitions.as_ref().is_some_and(|all| all.indexes_of(key).next().is_some());
        if is_wanted && self.queue.admits(key) {
            self.queue.push(Change { key: key.into(), slot, sequence: self.counters.next_sequence(now) });
            self.is_outrun = self.is_behind();
        }
    }

    /// Whether so many changes are queued that their writers must be slowed down.
    #[inline]
    pub fn is_behind(&self) -> bool {
        self.queue.is_behind()
    }

    /// Whether a change was queued since the last call, while the indexes were behind.
    #[inline]
    pub fn take_is_outrun(&mut self) -> bool {
        std::mem::take(&mut self.is_outrun)
    }

    /// Removes the documents of an evicted key at once, so that eviction sees what it has freed.
    pub fn evict(&mut self, key: &[u8], slot: Slot, documents: &dyn Documents) {
        let _scope = Account::Data.enter();
        for version in self.definitions.iter().flat_map(|definitions| definitions.indexes_of(key)) {
            let Some(index) = self.all.get_mut(&version) else { continue };
            index.evict(key, slot);
            (0..REPACKED_PER_EVICTION).for_each(|_| index.repack_one(documents, &mut self.record));
            self.upkeep.review(version, index);
        }
    }

    /// Queues the keys of an index that have expired, or have an expired field. The keyspace may not have removed them yet.
    pub fn note_expired(&mut self, version: Version, now: UnixMillis) {
        if let Some(index) = self.all.get_mut(&version) {
            index.take_expired(now, &mut |change| self.queue.push(change));
        }
    }

    /// Returns the number of a query that begins now.
    pub fn begin_query(&mut self) -> u64 {
        self.counters.queries += 1;
        self.counters.queries
    }

    /// How many changes are queued.
    pub fn backlog(&self) -> usize {
        self.queue.count()
    }

    /// Indexes the oldest queued change. Returns false if there is none.
    pub fn index_next(&mut self, documents: &dyn Documents) -> bool {
        let _scope = Account::Data.enter();
        self.queue.pop().map(|change| self.apply(&change, false, documents)).is_some()
    }

    /// Takes a step that brings an index nearer to [`Indexes::is_complete`].
    pub fn complete_some(&mut self, version: Version, documents: &dyn Documents) {
        let _scope = Account::Data.enter();
        self.apply_removed_slots();
        match self.all.get_mut(&version).filter(|index| index.is_stale()) {
            Some(index) => {
                index.tidy(documents, &mut self.record);
                self.upkeep.review(version, index);
            }
            None => self.walk_some(documents),
        }
    }

    /// Whether [`Indexes::keep_up`] has anything to do.
    pub fn has_upkeep(&self) -> bool {
        self.walk.is_active()
            || self.removed_slots.is_some()
            || !self.upkeep.busy.is_empty()
            || !self.upkeep.garbage.is_empty()
            || self.graph_files.has_work()
    }

    /// Takes a step of the work that no query waits for. `oldest_query` is the number of the oldest query that has begun and
    /// not ended.
    pub fn keep_up(&mut self, documents: &dyn Documents, oldest_query: Option<u64>) {
        let _scope = Account::Data.enter();
        self.apply_removed_slots();
        self.upkeep.garbage.free_some();
        self.walk_some(documents);
        self.write_graph_some();
        let Some(version) = self.upkeep.busy.pop_front() else { return };
        let Some(index) = self.all.get_mut(&version) else { return };
        index.tidy(documents, &mut self.record);
        index.merge_some(documents, &mut self.record, oldest_query.is_none(), &mut self.upkeep.garbage);
        // Queries wait for the walk, and not for graphs.
        let may_link = !self.walk.is_needed_by(index.revision) && index.may_link();
        if let Some(part) = &mut index.own {
            part.free_retired(self.counters.queries, oldest_query, &mut self.upkeep.garbage);
            // Eviction counts on waste being freed.
            if !part.free_vectors_some() && may_link {
                self.graph_files.work_on(part, &index.definition);
            }
        }
        index.is_listed = false;
        self.upkeep.review(version, index);
    }

    /// Looks for upkeep that has waited for other cores to let go of a part. To be called every few seconds.
    pub fn review_portions(&mut self) {
        self.upkeep.garbage.forget_freed();
        for (version, index) in self.all.iter_mut().filter(|(_, index)| !index.is_merged()) {
            self.upkeep.review(*version, index);
        }
    }

    fn apply_removed_slots(&mut self) {
        let Some(slots) = self.removed_slots.take() else { return };
        for (version, index) in &mut self.all {
            index.remove_slots(&slots);
            self.upkeep.review(*version, index);
        }
    }

    /// Goes on until it has seen some keys.
    fn walk_some(&mut self, documents: &dyn Documents) {
        let mut wanted = Vec::new();
        let mut has_seen_keys = false;
        while self.walk.is_active()
            && !has_seen_keys
            && let Some((slot, place)) = self.walk.next_place()
        {
            let Some(definitions) = &self.definitions else { return };
            let is_building = |version| definitions.get(version).is_some_and(|it| self.walk.is_needed_by(it.revision));
            let next = documents.walk(slot, place, &mut |key| {
                has_seen_keys = true;
                if definitions.indexes_of(key).any(is_building) {
                    wanted.push(Change {
                        key: key.into(),
                        slot,
                        sequence: self.counters.next_sequence(documents.now()),
                    });
                }
            });
            wanted.drain(..).for_each(|change| self.apply(&change, true, documents));
            self.walk.advance(next);
        }
    }

    fn apply(&mut self, change: &Change, is_of_walk: bool, documents: &dyn Documents) {
        let definitions = self.definitions.as_deref();
        for version in definitions.into_iter().flat_map(|definitions| definitions.indexes_of(&change.key)) {
            let Some(index) = open(&mut self.all, definitions, version) else { continue };
            let cause = match (is_of_walk, self.walk.is_needed_by(index.revision)) {
                (true, false) => continue,
                (true, true) => Cause::Walk,
                (false, true) => Cause::ChangeBeforeWalk,
                (false, false) => Cause::Change,
            };
            self.counters.failures += u64::from(index.update(change, cause, documents, &mut self.record));
            // Each write pays for the repacking that it causes, so that no load outgrows it.
            index.repack_one(documents, &mut self.record);
            self.upkeep.review(version, index);
        }
    }
}

impl Upkeep {
    /// Counts the waste of an index that has changed, and lists it if it has work.
    fn review(&mut self, version: Version, index: &mut Index) {
        let waste_bytes = index.waste_bytes();
        self.waste_bytes =
            self.waste_bytes + waste_bytes - std::mem::replace(&mut index.counted_waste_bytes, waste_bytes);
        if !index.is_listed && index.has_upkeep() {
            index.is_listed = true;
            self.busy.push_back(version);
        }
    }

    /// Takes all documents of an index.
    fn clear(&mut self, index: &mut Index) {
        index.clear(&mut self.garbage);
        self.waste_bytes -= std::mem::take(&mut index.counted_waste_bytes);
    }
}

impl Counters {
    /// The numbers of different cores are in the order of time, to the millisecond.
    fn next_sequence(&mut self, now: UnixMillis) -> u64 {
        self.last_sequence = (self.last_sequence + 1).max(now.get().unsigned_abs() << 20);
        self.last_sequence
    }
}

/// The index with this version, which is made if the core has not used it yet. `None` if it is not defined.
fn open<'a>(
    all: &'a mut BTreeMap<Version, Index>,
    definitions: Option<&Definitions>,
    version: Version,
) -> Option<&'a mut Index> {
    Some(match all.entry(version) {
        Entry::Occupied(entry) => entry.into_mut(),
        Entry::Vacant(entry) => entry.insert(Index::new(definitions?.get(version)?.clone())),
    })
}
