//! The indexes of one core. They belong to its keyspace, and are lent and moved with its keys.
//!
//! A write only queues its key. The core works the queue off in steps, and a query waits for what was queued before it.
//! A new index gets the existing keys from one walk, which all new indexes share.
//!
//! An index (`one`) has a `part` for each home. A part has `segment`s, which have a `dictionary` or `numbers` for each field.

mod dictionary;
mod doc_set;
mod garbage;
mod graph_files;
mod key_map;
mod moves;
mod numbers;
mod one;
mod part;
mod postings;
mod prefixes;
mod record;
mod segment;
mod sort_texts;

use std::collections::{BTreeMap, VecDeque};

pub use dictionary::{Dictionary, TermId};
pub use doc_set::{Doc, DocSet};
use garbage::Garbage;
use graph_files::GraphFiles;
pub use graph_files::{GraphName, GraphRequest};
pub use key_map::DocRef;
pub use moves::MovedIndexes;
use one::Change;
pub use one::Index;
pub use part::Part;
use part::REPACKED_PER_EVICTION;
pub use postings::{Occurrence, Postings, doc_of};
use prefixes::Prefixes;
pub use record::Record;
pub use segment::{DocFacts, Segment};

use super::catalog::Version;
use super::document::Documents;
use super::schema::Definition;
use crate::base::clock::UnixMillis;
use crate::base::hash::HashSet;
use crate::base::slot::{Slot, SlotSet};

/// From this length on, the queue takes each key only once. A script may write a few large documents very often.
const LONG_QUEUE: usize = 1024;
/// With more queued changes, writers are slowed down. A query waits for all of them.
const BEHIND_CHANGES: usize = 4096;

/// Which part a slot belongs to. That is its home when the node starts, so that parts move whole as the load changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Homes {
    /// At least 1.
    pub count: usize,
    /// So many neighboring slots have one home.
    pub stripe_slots: usize,
}

impl Homes {
    /// The home of a slot.
    pub fn of(self, slot: Slot) -> usize {
        slot.index() / self.stripe_slots % self.count
    }
}

/// The indexes that a node has at one revision of its catalog.
#[derive(Clone, Debug)]
pub struct Definitions {
    pub revision: u64,
    pub homes: Homes,
    pub indexes: Vec<(Version, Definition)>,
}

/// The walk over the keys that existed before an index.
#[derive(Debug, Default)]
struct Walk {
    /// The slots that it has not finished.
    slots: SlotSet,
    /// The slot that it is in, and the place there. `None` if it has ended.
    place: Option<(Slot, u64)>,
}

/// Numbers that only grow.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counters {
    /// The changes that were queued, and those that have left the queue.
    pub queued: u64,
    pub done: u64,
    /// The queries that have begun.
    pub queries: u64,
    /// How often parts have been removed or replaced. A query that sees this change must begin again.
    pub generation: u64,
    last_sequence: u64,
}

/// All indexes of one core.
#[derive(Debug)]
pub struct Indexes {
    /// `None` while the core has no definitions.
    revision: Option<u64>,
    homes: Homes,
    all: BTreeMap<Version, Index>,
    prefixes: Prefixes,
    queue: VecDeque<Change>,
    /// Some of the keys in the queue: those that came when it was long.
    queued_keys: HashSet<Box<[u8]>>,
    /// A change was queued while the indexes were behind.
    is_outrun: bool,
    walk: Walk,
    /// The parts that have upkeep, or work on their graphs, by index and home.
    busy_parts: VecDeque<(Version, usize)>,
    garbage: Garbage,
    graph_files: GraphFiles,
    counters: Counters,
    record: Record,
}

impl Default for Indexes {
    fn default() -> Indexes {
        Indexes {
            revision: None,
            homes: Homes { count: 1, stripe_slots: 1 },
            all: BTreeMap::new(),
            prefixes: Prefixes::default(),
            queue: VecDeque::new(),
            queued_keys: HashSet::default(),
            is_outrun: false,
            walk: Walk::default(),
            busy_parts: VecDeque::new(),
            garbage: Garbage::default(),
            graph_files: GraphFiles::default(),
            counters: Counters::default(),
            record: Record::default(),
        }
    }
}

impl Indexes {
    /// The revision of the definitions that the core has.
    pub fn revision(&self) -> Option<u64> {
        self.revision
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn get(&self, version: Version) -> Option<&Index> {
        self.all.get(&version)
    }

    pub fn homes(&self) -> Homes {
        self.homes
    }

    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// How many slots the walk has still to finish.
    pub fn unwalked_slots_count(&self) -> usize {
        self.walk.slots.count()
    }

    /// The allocated bytes of all indexes, about. It visits all segments.
    pub fn memory_bytes(&self) -> usize {
        let parts = self.all.values().flat_map(Index::parts).map(|(_, part)| part.memory_bytes());
        parts.map(|(segments, vectors)| segments + vectors).sum()
    }

    /// The allocated bytes that upkeep will free, about.
    pub fn waste_bytes(&self) -> usize {
        let busy = self.busy_parts.iter().filter_map(|(version, home)| self.all.get(version)?.parts[*home].as_ref());
        self.garbage.memory_bytes + busy.map(|part| part.waste_bytes()).sum::<usize>()
    }

    /// Drops the indexes that are gone and begins the new ones, unless the core has a later revision.
    pub fn follow(&mut self, definitions: Definitions) {
        if self.revision >= Some(definitions.revision) {
            return;
        }
        self.revision = Some(definitions.revision);
        self.homes = definitions.homes;
        self.prefixes = Prefixes::default();
        let mut old = std::mem::take(&mut self.all);
        let mut has_new = false;
        for (version, definition) in definitions.indexes {
            self.prefixes.add(version, &definition);
            has_new |= !old.contains_key(&version);
            let index = old.remove(&version).unwrap_or_else(|| Index::new(definition, self.homes.count));
            self.all.insert(version, index);
        }
        old.values_mut().for_each(|index| index.clear(&mut self.garbage));
        if has_new {
            self.walk_again(&SlotSet::full());
        } else if !self.all.values().any(|index| index.is_building) {
            self.walk = Walk::default();
        }
    }

    /// Drops all indexes, because the keys are about to be loaded, or have been.
    pub fn forget(&mut self) {
        self.restart();
        self.all.clear();
        self.prefixes = Prefixes::default();
        self.walk = Walk::default();
        self.revision = None;
    }

    /// Drops all documents, because all keys have gone or been replaced.
    pub fn restart(&mut self) {
        self.all.values_mut().for_each(|index| index.clear(&mut self.garbage));
        self.counters.generation += 1;
        self.counters.done = self.counters.queued;
        self.queue.clear();
        self.queued_keys.clear();
        self.busy_parts.clear();
        self.add_slots(&SlotSet::full());
    }

    /// Notes that these slots have keys which no write has announced.
    pub fn add_slots(&mut self, slots: &SlotSet) {
        if !self.all.is_empty() && !slots.is_empty() {
            self.all.values_mut().for_each(|index| index.is_building = true);
            self.walk_again(slots);
        }
    }

    /// Notes that the keys of these slots have gone without a write to each.
    pub fn remove_slots(&mut self, slots: &SlotSet) {
        for (version, index) in &mut self.all {
            for (home, part) in
                index.parts.iter_mut().enumerate().filter_map(|(home, part)| Some((home, part.as_mut()?)))
            {
                part.invalidate(slots);
                list_if_busy(part, (*version, home), &mut self.busy_parts);
            }
        }
    }

    /// Notes that a key has been written or removed.
    pub fn note_change(&mut self, key: &[u8], slot: Slot, now: UnixMillis) {
        if self.prefixes.indexes_of(key).next().is_none() || self.queue.back().is_some_and(|last| *last.key == *key) {
            return;
        }
        if self.queue.len() >= LONG_QUEUE && !self.queued_keys.insert(key.into()) {
            return;
        }
        let sequence = self.counters.next_sequence(now);
        self.queue.push_back(Change { key: key.into(), slot, sequence });
        self.counters.queued += 1;
        self.is_outrun = self.is_behind();
    }

    /// Whether so many changes are queued that their writers must be slowed down.
    #[inline]
    pub fn is_behind(&self) -> bool {
        self.queue.len() > BEHIND_CHANGES
    }

    /// Whether a change was queued since the last call, while the indexes were behind.
    #[inline]
    pub fn take_is_outrun(&mut self) -> bool {
        std::mem::take(&mut self.is_outrun)
    }

    /// Removes the documents of an evicted key at once, so that eviction sees what it has freed.
    pub fn evict(&mut self, key: &[u8], slot: Slot, documents: &dyn Documents) {
        let home = self.homes.of(slot);
        for version in self.prefixes.indexes_of(key) {
            let Some(index) = self.all.get_mut(&version) else { continue };
            index.parts[home].iter_mut().for_each(|part| part.evict(key));
            (0..REPACKED_PER_EVICTION).for_each(|_| repack_one(index, home, documents, &mut self.record));
            index.parts[home].iter_mut().for_each(|part| list_if_busy(part, (version, home), &mut self.busy_parts));
        }
    }

    /// Queues the keys of an index that have expired, or have an expired field. The keyspace may not have removed them yet.
    pub fn note_expired(&mut self, version: Version, now: UnixMillis) {
        let parts = self.all.get_mut(&version).into_iter().flat_map(|index| index.parts.iter_mut().flatten());
        for segment in parts.flat_map(|part| part.segments_mut()) {
            for doc in segment.take_expired(now) {
                self.queue.push_back(change_of(segment, doc));
                self.counters.queued += 1;
            }
        }
    }

    /// Returns the number of a query that begins now.
    pub fn begin_query(&mut self) -> u64 {
        self.counters.queries += 1;
        self.counters.queries
    }

    /// How many changes are queued.
    pub fn backlog(&self) -> usize {
        self.queue.len()
    }

    /// Indexes the oldest queued change. Returns false if there is none.
    pub fn index_next(&mut self, documents: &dyn Documents) -> bool {
        let Some(change) = self.queue.pop_front() else { return false };
        self.counters.done += 1;
        if !self.queued_keys.is_empty() {
            self.queued_keys.remove(&change.key);
        }
        self.apply(&change, false, documents);
        if self.queue.is_empty() {
            self.queue.shrink_to(LONG_QUEUE);
            self.queued_keys.shrink_to_fit();
        }
        true
    }

    /// Takes a step that brings an index nearer to [`Index::is_complete`].
    pub fn complete_some(&mut self, version: Version, documents: &dyn Documents) {
        match self.all.get(&version).and_then(|index| index.parts().find(|(_, part)| part.is_stale())) {
            Some((home, _)) => self.tidy(version, home, documents),
            None => self.walk_some(documents),
        }
    }

    /// Whether [`Indexes::keep_up`] has anything to do.
    pub fn has_upkeep(&self) -> bool {
        self.walk.place.is_some()
            || !self.busy_parts.is_empty()
            || !self.garbage.is_empty()
            || self.graph_files.has_work()
    }

    /// Takes a step of the work that no query waits for. `oldest_query` is the number of the oldest query that has begun and
    /// not ended.
    pub fn keep_up(&mut self, documents: &dyn Documents, oldest_query: Option<u64>) {
        self.garbage.free_some();
        self.walk_some(documents);
        self.write_graph_some();
        let Some((version, home)) = self.busy_parts.pop_front() else { return };
        self.tidy(version, home, documents);
        let Some(Index { definition, parts, is_building, .. }) = self.all.get_mut(&version) else { return };
        parts[home]
            .take_if(|part| oldest_query.is_none() && part.is_empty())
            .into_iter()
            .for_each(|part| part.discard(&mut self.garbage));
        let Some(part) = &mut parts[home] else { return };
        part.free_retired(self.counters.queries, oldest_query, &mut self.garbage);
        // Eviction counts on waste being freed. Queries wait for the walk, and not for graphs.
        if !part.free_vectors_some() && !*is_building {
            self.graph_files.work_on(part, |field| GraphName::new(definition, field, home, self.homes.count));
        }
        part.is_listed = false;
        list_if_busy(part, (version, home), &mut self.busy_parts);
    }

    fn walk_again(&mut self, slots: &SlotSet) {
        self.walk.slots = self.walk.slots.with(slots);
        self.walk.place = self.walk.slots.first_from(0).map(|slot| (slot, 0));
    }

    /// Goes on until it has seen some keys.
    fn walk_some(&mut self, documents: &dyn Documents) {
        let mut wanted = Vec::new();
        let mut has_seen_keys = false;
        while let Some((slot, place)) = self.walk.place.filter(|_| !has_seen_keys) {
            let next = documents.walk(slot, place, &mut |key| {
                has_seen_keys = true;
                if self.prefixes.indexes_of(key).any(|version| self.all[&version].is_building) {
                    wanted.push(Change {
                        key: key.into(),
                        slot,
                        sequence: self.counters.next_sequence(documents.now()),
                    });
                }
            });
            self.walk.place = next.map(|place| (slot, place)).or_else(|| {
                self.walk.slots.remove(slot);
                self.walk.slots.first_from(slot.index()).map(|slot| (slot, 0))
            });
            wanted.drain(..).for_each(|change| self.apply(&change, true, documents));
            if self.walk.place.is_none() {
                self.all.values_mut().for_each(Index::end_building);
            }
        }
    }

    fn apply(&mut self, change: &Change, is_of_walk: bool, documents: &dyn Documents) {
        let home = self.homes.of(change.slot);
        for version in self.prefixes.indexes_of(&change.key) {
            let Some(index) = self.all.get_mut(&version).filter(|index| index.is_building || !is_of_walk) else {
                continue;
            };
            let counted = (is_of_walk && index.has_just_failed(&change.key)).then(|| index.failures.clone());
            index.update(home, change, false, documents, &mut self.record);
            counted.into_iter().for_each(|failures| index.failures = failures);
            // Each write pays for the repacking that it causes, so that no load outgrows it.
            repack_one(index, home, documents, &mut self.record);
            index.parts[home].iter_mut().for_each(|part| list_if_busy(part, (version, home), &mut self.busy_parts));
        }
    }

    /// Takes a step of a part's sweep, or else of its repacking.
    fn tidy(&mut self, version: Version, home: usize, documents: &dyn Documents) {
        let Some(index) = self.all.get_mut(&version) else { return };
        let swept = index.parts[home]
            .as_mut()
            .and_then(|part| part.sweep().map(|found| change_of(part.segment(found.segment()), found.doc())));
        match swept {
            Some(change) => index.update(home, &change, false, documents, &mut self.record),
            None => repack_one(index, home, documents, &mut self.record),
        }
    }
}

impl Counters {
    /// The numbers of different cores are in the order of time, to the millisecond.
    fn next_sequence(&mut self, now: UnixMillis) -> u64 {
        self.last_sequence = (self.last_sequence + 1).max(now.get().unsigned_abs() << 20);
        self.last_sequence
    }
}

fn change_of(segment: &Segment, doc: Doc) -> Change {
    Change { key: segment.key(doc).into(), slot: segment.slot(doc), sequence: segment.facts(doc).sequence }
}

fn repack_one(index: &mut Index, home: usize, documents: &dyn Documents, record: &mut Record) {
    let next = index.parts[home]
        .as_ref()
        .and_then(|part| part.next_to_repack().map(|found| change_of(part.segment(found.segment()), found.doc())));
    if let Some(change) = next {
        index.update(home, &change, true, documents, record);
    }
}

fn list_if_busy(part: &mut Part, place: (Version, usize), busy_parts: &mut VecDeque<(Version, usize)>) {
    if !part.is_listed
        && (part.has_upkeep() || part.graphs_mut().any(|(_, vectors, file)| vectors.has_work() && !file.is_awaited()))
    {
        part.is_listed = true;
        busy_parts.push_back(place);
    }
}
