//! The indexes of a node. Core 0 changes them, and any core reads a `view` of them. They know no core's keys.
//!
//! The cores send a `delivery` of the `record`s that they have changed, and the `inbox` orders those that are `due`.
//! An index (`one`) has a
//! `part` with `doc_vectors`, and with `segment`s that `merge` keeps few. A segment has a `dictionary` or `numbers` for each
//! field. Neither a write nor a turn visits all indexes.

mod delivery;
mod dictionary;
mod doc_set;
mod doc_vectors;
mod due;
mod expiries;
mod garbage;
mod graph_files;
mod inbox;
mod key_map;
mod live;
mod merge;
mod numbers;
mod one;
mod part;
mod postings;
mod record;
mod segment;
mod sizes;
mod snapshots;
mod sort_texts;
mod view;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

pub use delivery::{Cause, Cut, Delivery, Extract, News, Passed, Pins, Receipt};
pub use dictionary::{Dictionary, TermId};
pub use doc_set::{Doc, DocSet};
use due::Progress;
use garbage::Garbage;
use graph_files::GraphFiles;
pub use graph_files::{GraphName, GraphRequest};
pub use inbox::Inbox;
pub use live::Live;
use one::Index;
pub use postings::{Occurrence, Postings, doc_of};
pub use record::{Record, Rejection};
pub use segment::{DocFacts, Segment};
pub use sizes::Sizes;
pub use view::{Claim, DocRef, Lack, Member, Moment, SlotView, Status, View, Wish};

use super::catalog::{Definitions, Version};
use crate::base::account::Account;
use crate::base::clock::UnixMillis;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::immutable::Immutable;
use crate::base::slot::{Slot, SlotSet};

/// The effort of one step of merging.
const MERGE_EFFORT: usize = if cfg!(test) { 24 } else { 512 };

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
    /// An index that has more documents which had expired at this time than a claim could remove.
    expiring: Option<(Version, UnixMillis)>,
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
        self.all
            .extract_if(.., |id, index| !stays(*id, index))
            .for_each(|(_, mut index)| self.upkeep.clear(&mut index));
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
        std::mem::take(&mut self.all).values_mut().for_each(|index| self.upkeep.clear(index));
        self.inbox.distrust();
        while self.apply_next(UnixMillis(0)) {}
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
        self.all.values().any(|index| !index.is_built)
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

    /// Notes the arrival of a wish. `slots` is `None` outside of a cluster.
    pub fn claim(&self, wish: Wish, time: UnixMillis, slots: Option<Box<SlotView>>) -> Claim {
        let lease = self.all.get(&wish.index).filter(|_| wish.reads_keys).map(|index| index.defined.readers.lease());
        Claim { wish, time, first_cut: self.inbox.last_cut() + 1, lease, slots }
    }

    /// Returns the view for a claim. In a cluster, the caller adds its slots.
    ///
    /// # Errors
    /// What must happen first.
    pub fn view(&mut self, claim: &Claim) -> Result<View, Lack> {
        let Claim { wish, time, .. } = *claim;
        let index = self.all.get_mut(&wish.index).ok_or(Lack::Index)?;
        let is_built = |revision| index.is_built || revision < self.inbox.built_below(self.cores);
        if !wish.last_field.is_none_or(|field| is_built(index.defined.revision_of(field))) {
            return Err(Lack::Build);
        }
        // Nothing may expire by a later time than the running cut's: a write behind it may have put the expiry off.
        if self.inbox.is_cutting() {
            return Err(Lack::Cut);
        }
        if let Some(part) = index.part.as_mut().filter(|part| part.expiries.has_due(time)) {
            let _scope = Account::Data.enter();
            part.expire_some(time, &mut self.stale);
            self.expiring = part.expiries.has_due(time).then_some((wish.index, time)).or(self.expiring);
            self.upkeep.review(wish.index, index);
        }
        let cut = self.inbox.last_cut();
        let is_recent = cut >= claim.first_cut || index.is_built && self.inbox.changed(self.cores).is_empty();
        if !(self.inbox.is_at_cut() && is_recent && self.stale.is_empty() && self.expiring.is_none()) {
            return Err(Lack::Cut);
        }
        let hold = claim.lease.clone().map(|lease| (lease, self.inbox.pin()));
        let status = wish.reads_status.then(|| {
            let unindexed_share = self.inbox.unwalked_share(self.cores, index.defined.revision());
            Immutable::new(Status { sizes: index.sizes(), unindexed_share, failures: index.failures.clone() })
        });
        Ok(View {
            moment: Moment { index: wish.index, definition: index.defined.definition.clone(), cut, time, hold },
            contents: index.part.as_ref().map(|part| part.contents.clone()).unwrap_or_default(),
            vectors: index.part.as_mut().filter(|_| wish.reads_vectors).map(|part| part.snapshot()),
            status,
            slots: None,
        })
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

    /// Takes a step of applying the deliveries. Returns false if none is due.
    pub fn apply_next(&mut self, now: UnixMillis) -> bool {
        let Some(chosen) = self.inbox.choose() else { return false };
        if self.expiring.is_some() {
            self.expire_some();
            return true;
        }
        let due = self.inbox.due.at(chosen);
        let from = due.from;
        let delivery = due.delivery.clone();
        let mut progress = std::mem::take(&mut due.progress);
        let mut is_applied = true;
        match delivery.news.get(progress.news_count) {
            Some((_, News::Document(extract))) => self.update(extract, now, &mut progress),
            Some((_, News::Dropped(slots))) => is_applied = !self.sweep(slots, &mut progress),
            Some((_, News::Built(below))) if self.revision.is_some() => {
                self.inbox.note_built(from, *below);
                self.review_builds();
            }
            _ => {}
        }
        progress.news_count += usize::from(is_applied);
        let has_ended = progress.news_count >= delivery.news.len();
        self.inbox.due.at(chosen).progress = progress;
        self.receipts.extend(has_ended.then(|| self.inbox.end(chosen)));
        true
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
            Some(part) if part.docs_count() > 0 => {
                part.merge_some(&index.defined.definition, MERGE_EFFORT, &mut self.upkeep.garbage);
                busy_field
                    .into_iter()
                    .for_each(|field| self.graph_files.work_on(part, field, &index.defined.definition));
            }
            _ => self.upkeep.clear(index),
        }
        index.is_listed = false;
        self.upkeep.review(id, index);
    }

    fn update(&mut self, extract: &Extract, now: UnixMillis, progress: &mut Progress) {
        let Some(index) = self.all.get_mut(&extract.index) else { return };
        let _scope = Account::Data.enter();
        // The numbers of different nodes are in the order of time, to the millisecond.
        self.last_sequence = (self.last_sequence + 1).max(now.get().unsigned_abs() << 20);
        self.failures_count += u64::from(index.update(extract, self.last_sequence, &mut self.upkeep.garbage));
        progress.doc_bytes.extend(index.part.as_ref().map(|part| (extract.index, part.doc_bytes())));
        self.upkeep.review(extract.index, index);
    }

    fn expire_some(&mut self) {
        let _scope = Account::Data.enter();
        if let Some((id, time)) = self.expiring.take()
            && let Some(index) = self.all.get_mut(&id)
            && let Some(part) = &mut index.part
        {
            part.expire_some(time, &mut self.stale);
            self.expiring = part.expiries.has_due(time).then_some((id, time));
            self.upkeep.review(id, index);
        }
    }

    /// Removes some documents of these slots. Returns false if none were left.
    fn sweep(&mut self, slots: &SlotSet, progress: &mut Progress) -> bool {
        let _scope = Account::Data.enter();
        let Progress { swept, next, .. } = progress;
        let mut rest = self.all.range_mut((swept.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let (last_id, first) = std::mem::take(next);
        let Some((id, index)) = rest.next() else {
            *swept = None;
            return false;
        };
        match index.part.as_mut().filter(|part| part.contents.slots.overlaps(slots)) {
            Some(part) if part.contents.slots.without(slots).is_empty() => self.upkeep.clear(index),
            Some(part) => *next = (*id, part.sweep(slots, if last_id == *id { first } else { 0 }).unwrap_or(0)),
            None => *swept = Some(*id),
        }
        self.upkeep.review(*id, index);
        true
    }

    fn review_builds(&mut self) {
        let built_below = self.inbox.built_below(self.cores);
        for (id, index) in &mut self.all {
            let is_built = index.defined.revision() < built_below;
            if std::mem::replace(&mut index.is_built, is_built) != is_built {
                self.upkeep.review(*id, index);
            }
        }
    }
}

impl Upkeep {
    /// Counts the waste of an index that has changed, and lists it if it has work.
    fn review(&mut self, id: Version, index: &mut Index) {
        let waste_bytes = index.part.as_ref().map_or(0, |part| part.waste_bytes());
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
