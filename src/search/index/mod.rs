//! The indexes of a node. Core 0 changes them, and any core reads a `view` of them. They know no core's keys.
//!
//! The cores send a `delivery` of the `record`s that they have changed, and the `inbox` orders those that are `due`. `indexing` moves
//! them into the `backlog` of their index, and applies them there by a `schedule`. `workers` do the heavy part, as `tasks`. `claims`
//! gives queries their views.
//!
//! An index (`one`) has a `part` with `doc_vectors`, and with `segment`s that `merge` keeps few. A segment has a `dictionary` or
//! `numbers` for each field. Neither a write nor a turn visits all indexes.

mod backlog;
mod claims;
mod delivery;
mod dictionary;
mod doc_set;
mod doc_vectors;
mod due;
mod expiries;
mod garbage;
mod graph_files;
mod inbox;
mod indexing;
mod key_map;
mod live;
mod merge;
mod numbers;
mod one;
mod part;
mod postings;
mod record;
mod schedule;
mod segment;
mod sizes;
mod snapshots;
mod sort_texts;
mod tasks;
mod view;
mod workers;

use std::collections::{BTreeMap, VecDeque};

pub use claims::Claim;
use claims::Current;
pub use delivery::{Cause, Cut, Delivery, Extract, News, Passed, Pins, Receipt};
pub use dictionary::{Dictionary, TermId};
pub use doc_set::{Doc, DocSet};
use garbage::Garbage;
use graph_files::GraphFiles;
pub use graph_files::{GraphName, GraphRequest};
pub use inbox::Inbox;
pub use live::Live;
use merge::MERGE_EFFORT;
use one::Index;
use part::Means;
pub use postings::{Occurrence, Postings, doc_of};
pub use record::{Record, Rejection};
use schedule::Schedule;
pub use segment::{DocFacts, Segment};
pub use sizes::Sizes;
pub use tasks::IndexTask;
pub use view::{DocRef, Lack, Member, Moment, SharedView, SlotView, Status, View, Wish};
use workers::Workers;

use super::catalog::{Definitions, Version};
use crate::base::account::Account;
use crate::base::clock::UnixMillis;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::slot::Slot;

/// The work that no query waits for, and the memory that it will free.
#[derive(Debug, Default)]
struct Upkeep {
    /// The indexes that have some.
    busy: VecDeque<Version>,
    /// The sum of the indexes' waste.
    waste_bytes: usize,
    garbage: Garbage,
}

/// All indexes of a node.
#[derive(Debug, Default)]
pub struct Indexes {
    /// That of the definitions. `None` while keys are loaded.
    revision: Option<u64>,
    all: BTreeMap<Version, Index>,
    /// The cores that can have slots.
    cores: CoreSet,
    pub inbox: Inbox,
    /// What the cores must be told, in this order.
    pub receipts: Vec<(CoreId, Receipt)>,
    /// The index whose backlog is full. Nothing is routed meanwhile.
    full: Option<Version>,
    schedule: Schedule,
    workers: Workers,
    /// An index has come to a stop.
    has_stopped: bool,
    current: BTreeMap<Version, Current>,
    /// Keys with expired fields, for the next cut.
    stale: Vec<(Box<[u8]>, Slot)>,
    upkeep: Upkeep,
    graph_files: GraphFiles,
    last_sequence: u64,
    /// The documents that an index could not take, since the start.
    pub failures_count: u64,
}

impl Indexes {
    /// Notes that slots have changed their cores, and which cores can have some now. No document is touched.
    pub fn set_cores(&mut self, cores: CoreSet) {
        self.cores = cores;
        self.unseal();
        self.inbox.distrust();
        self.review_builds();
    }

    /// Drops the indexes that are gone, and begins the new ones. No core may have these definitions earlier.
    pub fn follow(&mut self, definitions: &Definitions) {
        if self.revision >= Some(definitions.revision()) {
            return;
        }
        let _scope = Account::Data.enter();
        let stays = |id: Version, index: &Index| definitions.get(id).is_some_and(|it| it.continues(&index.defined));
        let gone: Vec<_> = self.all.extract_if(.., |id, index| !stays(*id, index)).collect();
        gone.into_iter().for_each(|(id, index)| self.discard(id, index));
        self.unseal();
        for (id, defined) in definitions.iter().filter(|(_, defined)| Some(defined.revision()) > self.revision) {
            self.all
                .entry(id)
                .and_modify(|index| index.extend(defined.clone()))
                .or_insert_with(|| Index::new(defined.clone()));
        }
        self.revision = Some(definitions.revision());
        self.inbox.has_news = true;
    }

    /// Drops all indexes, because the keys are about to be loaded, or have been.
    pub fn forget(&mut self) {
        std::mem::take(&mut self.all).into_iter().for_each(|(id, index)| self.discard(id, index));
        self.unseal();
        self.schedule = Schedule::default();
        self.inbox.distrust();
        while self.route_some() {}
        self.inbox.forget_built();
        self.revision = None;
    }

    /// What all indexes have, with the memory that waits to be freed. It visits all segments.
    pub fn sizes(&self) -> Sizes {
        let mut sizes = Sizes { docs_bytes: self.upkeep.garbage.memory_bytes, ..Sizes::default() };
        self.all.values().for_each(|index| sizes.add(index.sizes()));
        sizes
    }

    /// Whether some index lacks keys that existed before it.
    pub fn is_building(&self) -> bool {
        self.all.values().any(|index| !index.is_built())
    }

    /// How many changes wait in the backlogs. It visits all indexes.
    pub fn backlog_count(&self) -> usize {
        self.all.values().map(|index| index.backlog.count()).sum()
    }

    /// The allocated bytes that are no reason to evict keys, about: those that upkeep will free, or only views keep.
    pub fn retained_bytes(&self) -> usize {
        self.upkeep.garbage.memory_bytes + self.upkeep.waste_bytes
    }

    /// Lets upkeep free the segments of views that have ended. Returns the bytes of the segments that only views keep.
    pub fn review_pinned(&mut self) -> usize {
        if self.upkeep.waste_bytes > 0 {
            self.all
                .iter_mut()
                .filter(|(_, index)| index.counted_waste_bytes > 0)
                .for_each(|(id, index)| self.upkeep.review(*id, index));
        }
        self.upkeep.garbage.review()
    }

    /// Whether cores have changed documents since the last cut, but none since the last call. A cut now spares the next query
    /// from waking them.
    pub fn have_writes_ended(&mut self) -> bool {
        let is_busy = std::mem::take(&mut self.inbox.has_received) || self.inbox.is_cutting() || self.inbox.has_work();
        if !is_busy {
            self.inbox.due.hurry();
        }
        !(is_busy || self.all.is_empty() || self.inbox.changed(self.cores).is_empty())
    }

    /// The keys with expired fields. They must go to [`Indexes::begin_cut`], with their cores.
    pub fn take_stale(&mut self) -> Vec<(Box<[u8]>, Slot)> {
        std::mem::take(&mut self.stale)
    }

    /// Begins a cut, while none is under way. The cores must get their parts at one place in the order. Core 0 always has one.
    pub fn begin_cut(
        &mut self,
        time: UnixMillis,
        versions_bytes_max: usize,
        mut stale: Vec<(CoreId, Box<[u8]>, Slot)>,
    ) -> Vec<(CoreId, Cut)> {
        let mut asked: CoreSet = stale.iter().map(|(owner, ..)| *owner).chain([CoreId::FIRST]).collect();
        asked.extend(self.inbox.changed(self.cores));
        asked.extend(self.inbox.unbuilt(self.cores, self.revision.unwrap_or(0)));
        // Where most cores write, the others are likely to begin before the cut ends.
        if 2 * asked.iter().count() > self.cores.iter().count() {
            asked.extend(self.cores);
        }
        let pins = self.inbox.begin_cut(asked, self.cores.without(asked));
        let number = self.inbox.last_cut();
        let part_of = |core| {
            let stale = stale.extract_if(.., |(owner, ..)| *owner == core).map(|(_, key, slot)| (key, slot)).collect();
            (core, Cut { number, seal: self.inbox.seal(core), pins: pins.clone(), stale, time, versions_bytes_max })
        };
        asked.iter().map(part_of).collect()
    }

    /// Whether [`Indexes::keep_up`] has anything to do.
    pub fn has_upkeep(&self) -> bool {
        !self.upkeep.busy.is_empty() || !self.upkeep.garbage.is_empty() || self.graph_files.has_work()
    }

    /// Takes a step of the work that no query waits for.
    pub fn keep_up(&mut self) {
        let _scope = Account::Data.enter();
        self.upkeep.garbage.free_some();
        self.write_graph_some();
        let Some(id) = self.upkeep.busy.pop_front() else { return };
        let Some(index) = self.all.get_mut(&id) else { return };
        let busy_field = index.busy_field();
        match &mut index.part {
            Some(part) if !part.is_empty() => {
                let definition = &index.defined.definition;
                let means = &mut Means { index: id, workers: &mut self.workers, garbage: &mut self.upkeep.garbage };
                part.merge_some(definition, MERGE_EFFORT, means);
                busy_field.into_iter().for_each(|field| self.graph_files.work_on(part, field, definition, means));
            }
            _ => self.upkeep.clear(index),
        }
        index.is_listed = false;
        self.upkeep.review(id, index);
    }

    fn review_builds(&mut self) {
        let built_below = self.inbox.built_below(self.cores);
        for (id, index) in &mut self.all {
            if index.set_walked(index.defined.revision() < built_below) {
                self.upkeep.review(*id, index);
            }
        }
    }
}

impl Upkeep {
    /// Counts the waste of an index that has changed, and lists it if it has work.
    fn review(&mut self, id: Version, index: &mut Index) {
        let waste_bytes = index.waste_bytes();
        self.waste_bytes =
            self.waste_bytes + waste_bytes - std::mem::replace(&mut index.counted_waste_bytes, waste_bytes);
        if !index.is_listed && index.has_upkeep() {
            index.is_listed = true;
            self.busy.push_back(id);
        }
    }

    /// Takes all documents of an index.
    fn clear(&mut self, index: &mut Index) {
        index.part.take().into_iter().for_each(|part| part.discard(&mut self.garbage));
        self.waste_bytes -= std::mem::take(&mut index.counted_waste_bytes);
    }
}
