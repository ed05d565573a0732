//! How the keys of one core differ from the node's indexes. The delta is lent and moved with the keys.
//!
//! A write only puts its key into the `queue`, and the `walk` adds the keys that a new index lacks. The core reads their fields
//! in steps, and delivers them to the indexes. While views read keys, a write also saves the old value in `versions`.
//! `backpressure` says who waits for an index.

mod backpressure;
mod moves;
mod queue;
mod versions;
mod walk;

use std::collections::VecDeque;

use backpressure::Backpressure;
pub use backpressure::IndexTag;
pub use moves::MovedDelta;
use queue::{Change, Queue};
use versions::{Earlier, Versions};
use walk::Walk;

use super::catalog::{Definitions, Pressure};
use super::document::{Document, Documents, KeyType, SavedValue};
use super::index::{Cause, Cut, Delivery, Extract, Moment, News, Passed, Receipt, Record, Rejection};
use crate::base::account::Account;
use crate::base::clock::UnixMillis;
use crate::base::immutable::{self, Immutable};
use crate::base::slot::{Slot, SlotSet};
use crate::base::timestamp::Timestamp;

/// A delivery ends with so many changes or bytes.
const DELIVERED_CHANGES_MAX: usize = if cfg!(test) { 3 } else { 64 };
const DELIVERED_BYTES_MAX: usize = 64 << 10;
/// So many full deliveries may wait for their receipts.
const WINDOW_DELIVERIES: usize = 4;
/// With more changes on a node that have not been delivered, writers are slowed down. A cut waits for all of them.
const BEHIND_CHANGES: usize = 4096;
/// The keys that the first cut after a new definition walks, so that a small index is complete at once.
const HEAD_START_KEYS: usize = if cfg!(test) { 4 } else { 256 };

/// How much deliveries have.
#[derive(Clone, Copy, Debug, Default)]
struct Weight {
    changes_count: usize,
    bytes: usize,
    evicted_bytes: usize,
}

/// The deliveries without a receipt.
#[derive(Debug, Default)]
struct Outbox {
    sent: VecDeque<(Immutable<Delivery>, Weight)>,
    sum: Weight,
    last_number: u64,
    /// That of the last news.
    last_place: Timestamp,
}

/// A cut whose changes have not all been delivered.
#[derive(Debug)]
struct Pending {
    passed: Passed,
    time: UnixMillis,
    left_count: usize,
}

/// One core's part of search.
#[derive(Debug, Default)]
pub struct Delta {
    /// `None` while keys are loaded.
    definitions: Option<Immutable<Definitions>>,
    queue: Queue,
    walk: Walk,
    /// That of the last `Change::Built`.
    reported_built: u64,
    has_head_start: bool,
    outbox: Outbox,
    /// That of the last cut, until something changes.
    seal: Option<Immutable<()>>,
    pending: Option<Pending>,
    /// A cut that waits for the end of a script or of other work, and whether it can still be exact.
    deferred: Option<(Box<Cut>, bool)>,
    versions: Versions,
    /// The place in the order of the request that runs. It orders the documents of different cores.
    pub place: Timestamp,
    /// How many cores can have slots.
    pub cores_count: usize,
    backpressure: Backpressure,
    /// On core 0: what the node's indexes retain, which the accounts of memory find here.
    pub indexes_retained_bytes: usize,
}

impl Delta {
    /// Whether there is no index.
    pub fn is_unused(&self) -> bool {
        self.definitions.as_ref().is_none_or(|definitions| definitions.count() == 0)
    }

    /// Takes new definitions, unless the core has a later revision.
    pub fn follow(&mut self, definitions: &Immutable<Definitions>) {
        let first_new = self.revision().map_or(0, |revision| revision + 1);
        if definitions.revision() < first_new {
            return;
        }
        match definitions.iter().map(|(_, defined)| defined.revision()).max() {
            Some(latest) if latest >= first_new => self.walk.request(&SlotSet::full(), first_new),
            Some(latest) if self.walk.is_needed_by(latest) => {}
            _ => self.walk = Walk::default(),
        }
        self.has_head_start = self.walk.is_active();
        self.definitions = Some(definitions.clone());
    }

    /// Drops the definitions and the changes, because the keys are about to be loaded, or have been.
    pub fn forget(&mut self) {
        self.forget_cut();
        self.break_all_seals();
        self.versions.lose(&SlotSet::full());
        self.definitions = None;
        self.queue = Queue::default();
        self.walk = Walk::default();
        self.reported_built = 0;
    }

    /// Orders the next change of a borrowed delta between the last change of this one and its next.
    pub fn lend_place(&mut self, borrowed: &mut Delta) {
        borrowed.place = Timestamp { step: self.place.step.saturating_add(1), ..self.place };
        self.place.step = self.place.step.saturating_add(2);
    }

    /// Whether some index has a prefix of this key.
    #[inline]
    pub fn wants(&self, key: &[u8]) -> bool {
        self.definitions.as_ref().is_some_and(|all| all.indexes_of(key).next().is_some())
    }

    /// Notes that a [wanted](Delta::wants) document is about to change or go. Returns true if [`Delta::save`] must follow.
    pub fn before_change(&mut self, key: &[u8], slot: Slot) -> bool {
        let _scope = Account::Work.enter();
        self.queue_key(key, slot);
        let has_readers =
            |all: &Definitions| all.indexes_of(key).filter_map(|id| all.get(id)).any(|it| it.readers.exist());
        (self.pending.is_some() || self.definitions.as_deref().is_some_and(has_readers))
            && self.versions.lacks(key, slot)
    }

    pub fn save(&mut self, key: &[u8], slot: Slot, value: Box<dyn SavedValue>) {
        self.save_version(key, slot, Some(value));
    }

    /// Whether [`Delta::after_change`] would tell it anything new of this key.
    pub fn lacks_change(&self, key: &[u8]) -> bool {
        !self.queue.ends_with(key) && self.wants(key)
    }

    /// Notes that a [wanted](Delta::wants) key has been written, and is a document now.
    pub fn after_change(&mut self, key: &[u8], slot: Slot) {
        let _scope = Account::Work.enter();
        self.queue_key(key, slot);
        // A change before the cut may have deleted the key. No view loads such a key.
        if self.pending.is_some() && self.versions.lacks(key, slot) {
            self.save_version(key, slot, None);
        }
    }

    /// Notes that the last change was an eviction. What the indexes have of the key counts as freed from now on.
    pub fn note_eviction(&mut self, key: &[u8]) {
        let indexes = self.definitions.iter().flat_map(|all| all.indexes_of(key).filter_map(|id| all.get(id)));
        self.queue.mark_evicted(key, indexes.map(|defined| defined.gauge.doc_bytes()).sum());
    }

    /// Notes that the keys of these slots have gone without a write to each.
    pub fn drop_slots(&mut self, slots: &SlotSet) {
        if !self.is_unused() && !slots.is_empty() {
            self.break_all_seals();
            self.versions.lose(slots);
            self.queue.push(Change::Dropped(Box::new(slots.clone())));
        }
    }

    /// Notes that these slots have keys which no write has announced.
    pub fn add_slots(&mut self, slots: &SlotSet) {
        if !self.is_unused() && !slots.is_empty() {
            self.break_all_seals();
            self.versions.lose(slots);
            self.walk.request(slots, 0);
            self.report_walk();
        }
    }

    /// Calls `visit` with the document that a key had at a moment. If that is not known any more, it gets the present one.
    /// Its second argument, and the result, tell whether it was known.
    pub fn read_at(
        &self,
        moment: &Moment,
        (key, slot): (&[u8], Slot),
        documents: &dyn Documents,
        visit: &mut dyn FnMut(&dyn Document, bool),
    ) -> bool {
        let defined = self.definitions.as_ref().and_then(|all| all.get(moment.index));
        let is_kept = defined.zip(moment.hold.as_ref()).is_some_and(|(it, (lease, _))| it.readers.has_given(lease));
        let earlier = if is_kept { self.versions.get(moment.cut, key, slot) } else { Earlier::Unknown };
        let is_known = !matches!(earlier, Earlier::Unknown);
        read(&earlier, (key, slot), (moment.definition.key_type, moment.time), documents, &mut |it| {
            visit(it, is_known)
        });
        is_known
    }

    /// Takes this core's place in a cut. It must be between two transactions, unless the cut is not to be `is_exact`.
    pub fn pass(&mut self, cut: Cut, is_exact: bool, documents: &dyn Documents) {
        let overtaken = self.deferred.take_if(|(deferred, _)| deferred.number < cut.number);
        let stale = cut.stale.iter().chain(overtaken.iter().flat_map(|(deferred, _)| &deferred.stale));
        stale.for_each(|(key, slot)| self.queue_key(key, *slot));
        if cut.number <= self.versions.last_cut {
            return;
        }
        let head_start = if std::mem::take(&mut self.has_head_start) { HEAD_START_KEYS } else { 0 };
        self.walk_some(documents, head_start);
        self.queue.close();
        self.versions.pass(cut.number, cut.pins, cut.versions_bytes_max);
        self.seal = Some(cut.seal);
        let passed = Passed { number: cut.number, is_exact, unwalked: self.walk.shares() };
        self.pending = Some(Pending { passed, time: cut.time.max(documents.now()), left_count: self.queue.count() });
    }

    /// Keeps a cut for [`Delta::pass_deferred`].
    pub fn defer(&mut self, mut cut: Box<Cut>, is_exact: bool) {
        cut.stale.extend(self.deferred.take().into_iter().flat_map(|(earlier, _)| earlier.stale));
        self.deferred = Some((cut, is_exact));
    }

    #[inline]
    pub fn has_deferred(&self) -> bool {
        self.deferred.is_some()
    }

    /// Passes that cut. One that is not exact waits while the core `is_stalled`, because the next one would not be either.
    pub fn pass_deferred(&mut self, is_stalled: bool, documents: &dyn Documents) {
        if let Some((cut, is_exact)) = self.deferred.take_if(|(_, is_exact)| *is_exact || !is_stalled) {
            self.pass(*cut, is_exact, documents);
        }
    }

    /// Whether changes are queued that do not come from the walk.
    pub fn has_writes(&self) -> bool {
        self.queue.count() > self.queue.walked_count()
    }

    /// Whether a query waits for its deliveries.
    pub fn is_awaited(&self) -> bool {
        self.pending.is_some()
    }

    /// Whether [`Delta::deliver`] has anything to do.
    #[inline]
    pub fn can_deliver(&self) -> bool {
        let Weight { changes_count, bytes, .. } = self.outbox.sum;
        let has_room = |count| changes_count < count * DELIVERED_CHANGES_MAX && bytes < count * DELIVERED_BYTES_MAX;
        // The walk keeps little under way, because queries of other indexes wait for that too.
        (self.queue.count() > 0 || self.pending.is_some()) && has_room(WINDOW_DELIVERIES)
            || self.walk.is_active() && has_room(1) && self.backpressure.of_walk() == Pressure::None
    }

    /// Reads the next changes, or takes a step of the walk. `None` if that has brought nothing.
    pub fn deliver(&mut self, documents: &dyn Documents) -> Option<Immutable<Delivery>> {
        self.backpressure.outrun = None;
        let pressure_max = if self.queue.count() > 0 { Pressure::Behind } else { Pressure::None };
        if self.walk.is_active() && self.queue.walked_count() == 0 && self.backpressure.of_walk() <= pressure_max {
            // Beside writers the walk gets a fifth of the queue, so that it ends under any load.
            self.walk_some(documents, (self.queue.count() / 4).clamp(DELIVERED_CHANGES_MAX, BEHIND_CHANGES / 4));
        }
        let (mut news, mut weight) = (Vec::new(), Weight::default());
        let mut may_wait = self.cores_count > 1;
        while weight.changes_count < DELIVERED_CHANGES_MAX
            && weight.bytes < DELIVERED_BYTES_MAX
            && self.pending.as_ref().is_none_or(|pending| pending.left_count > 0)
            && let Some(change) = self.queue.pop()
        {
            weight.changes_count += 1;
            weight.evicted_bytes += change.evicted_bytes();
            may_wait &= matches!(change, Change::Written { .. });
            weight.bytes += self.extract(change, documents, &mut news);
            self.pending.iter_mut().for_each(|pending| pending.left_count -= 1);
        }
        let passed = self.pending.take_if(|pending| pending.left_count == 0).map(|pending| pending.passed);
        if news.is_empty() && passed.is_none() {
            return None;
        }
        let Outbox { sent, sum, last_number, .. } = &mut self.outbox;
        *last_number += 1;
        *sum = sum.combined(weight, usize::saturating_add);
        let fill = if may_wait { weight.fill() } else { Delivery::FULL };
        let backlog = self.queue.count();
        let delivery = Immutable::new(Delivery { number: *last_number, news, fill, passed, backlog });
        sent.push_back((delivery.clone(), weight));
        Some(delivery)
    }

    /// The deliveries without a receipt. A core that has borrowed the keys cannot wait for those that are on their way.
    pub fn unconfirmed(&self) -> impl Iterator<Item = &Immutable<Delivery>> {
        self.outbox.sent.iter().map(|(delivery, _)| delivery)
    }

    pub fn confirm(&mut self, receipt: Receipt) {
        while let Some((_, weight)) = self.outbox.sent.pop_front_if(|(delivery, _)| delivery.number <= receipt.number) {
            self.outbox.sum = self.outbox.sum.combined(weight, usize::saturating_sub);
        }
        self.backpressure.review();
    }

    /// How many changes the backlogs of the indexes lack.
    #[inline]
    pub fn backlog(&self) -> usize {
        self.queue.count() + self.outbox.sum.changes_count
    }

    /// Whether the writers of some index may have to be slowed down.
    #[inline]
    pub fn is_behind(&self) -> bool {
        self.backpressure.has_any() || self.delivery_pressure() >= Pressure::Behind
    }

    /// What the writers of an index must expect.
    pub fn pressure_of(&self, index: IndexTag) -> Pressure {
        self.backpressure.of(index).max(self.delivery_pressure())
    }

    /// The index to which a change was added since the last call, although it was behind.
    #[inline]
    pub fn take_outrun(&mut self) -> Option<IndexTag> {
        self.backpressure.outrun.take()
    }

    /// The bytes of data that are no reason to evict keys, about.
    pub fn retained_bytes(&self) -> usize {
        let evicted_bytes = self.queue.evicted_bytes() + self.outbox.sum.evicted_bytes;
        self.indexes_retained_bytes + evicted_bytes + self.versions.shared_bytes()
    }

    /// The bytes of the saved values, about.
    pub fn versions_bytes(&self) -> usize {
        self.versions.memory_bytes()
    }

    /// How often saved values were given up for lack of memory since the last call.
    pub fn take_lost_count(&mut self) -> usize {
        std::mem::take(&mut self.versions.lost_count)
    }

    /// Lets upkeep free the values of views that have ended. To be called several times a second.
    pub fn review_versions(&mut self) {
        let is_unread = |all: &Definitions| !all.iter().any(|(_, defined)| defined.readers.exist());
        if !self.versions.is_empty() && self.pending.is_none() && self.definitions.as_deref().is_some_and(is_unread) {
            self.versions.clear();
        }
        self.versions.review();
    }

    /// Whether [`Delta::keep_up`] has anything to do.
    #[inline]
    pub fn has_upkeep(&self) -> bool {
        self.versions.has_upkeep()
    }

    /// Takes a step of the work that no query waits for.
    pub fn keep_up(&mut self) {
        self.versions.keep_up();
    }

    #[inline]
    fn delivery_pressure(&self) -> Pressure {
        match self.backlog() * self.cores_count.clamp(1, 8) {
            count if count > 2 * BEHIND_CHANGES => Pressure::FarBehind,
            count if count > BEHIND_CHANGES => Pressure::Behind,
            _ => Pressure::None,
        }
    }

    fn revision(&self) -> Option<u64> {
        self.definitions.as_ref().map(|definitions| definitions.revision())
    }

    /// A query takes its lease and then looks at the seals. So either it sees that this one is gone, or this core sees its lease.
    fn break_seal(&mut self) {
        if self.seal.take().is_some() {
            immutable::order_handles();
        }
    }

    /// Breaks the seal of the core, and those of all indexes.
    fn break_all_seals(&mut self) {
        self.break_seal();
        self.definitions.iter().flat_map(|all| all.iter()).for_each(|(_, defined)| defined.seal.tear());
    }

    /// If older values are given up for this one, no new query may take a view of their cuts.
    fn save_version(&mut self, key: &[u8], slot: Slot, value: Option<Box<dyn SavedValue>>) {
        let lost_count = self.versions.lost_count;
        self.versions.save(key, slot, value, self.pending.is_some());
        if self.versions.lost_count > lost_count {
            self.break_all_seals();
        }
    }

    fn forget_cut(&mut self) {
        self.break_seal();
        self.pending = None;
    }

    fn queue_key(&mut self, key: &[u8], slot: Slot) {
        // In this order. A query renews the seal of its index, and then looks at those of the cores.
        self.break_seal();
        let Some(all) = &self.definitions else { return };
        all.indexes_of(key).filter_map(|id| all.get(id)).for_each(|defined| defined.seal.tear());
        if self.queue.push_key(key, slot, self.place) && self.is_behind() {
            let tags = all.indexes_of(key).map(IndexTag::of).chain(self.backpressure.outrun);
            let most_pressed = tags.max_by_key(|tag| self.pressure_of(*tag));
            self.backpressure.outrun = most_pressed.filter(|tag| self.pressure_of(*tag) >= Pressure::Behind);
        }
    }

    /// Goes on until it has seen so many keys.
    fn walk_some(&mut self, documents: &dyn Documents, keys_count: usize) {
        let (mut seen_count, queued_count) = (0, self.queue.count());
        while seen_count < keys_count
            && let Some((all, first_revision)) = self.definitions.as_ref().zip(self.walk.first_revision())
            && let Some((slot, place)) = self.walk.next_place()
        {
            let next = documents.walk(slot, place, &mut |key| {
                seen_count += 1;
                if all.indexes_of(key).filter_map(|id| all.get(id)).any(|it| it.revision() >= first_revision) {
                    self.queue.push(Change::Walked { key: key.into(), slot, first_revision });
                }
            });
            self.walk.advance(next);
        }
        if self.queue.count() > queued_count {
            self.break_seal();
        }
        self.report_walk();
    }

    fn report_walk(&mut self) {
        let built = self.walk.first_revision().or(self.revision().map(|revision| revision + 1)).unwrap_or(0);
        if std::mem::replace(&mut self.reported_built, built) != built {
            self.break_seal();
            self.queue.push(Change::Built(built));
        }
    }

    /// Adds the news for a change, and returns their bytes.
    fn extract(&mut self, change: Change, documents: &dyn Documents, news: &mut Vec<(Timestamp, News)>) -> usize {
        let place = if let Change::Written { place, .. } = change { place } else { self.place };
        let place = place.max(self.outbox.last_place);
        self.outbox.last_place = place;
        let (key, slot, cause, first_revision) = match change {
            Change::Written { key, slot, evicted_bytes: None, .. } => (key, slot, Cause::Change, 0),
            Change::Written { key, slot, .. } => (key, slot, Cause::Eviction, 0),
            Change::Walked { key, slot, first_revision } => (key, slot, Cause::Walk, first_revision),
            Change::Dropped(slots) => {
                return size_of_val(news.push_mut((place, News::Dropped(Immutable::new(*slots)))));
            }
            Change::Built(below) => return size_of_val(news.push_mut((place, News::Built(below)))),
        };
        let Some(all) = &self.definitions else { return 0 };
        let (mut earlier, mut time, mut bytes) = (Earlier::Unchanged, documents.now(), 0);
        if let Some(pending) = &mut self.pending {
            earlier = self.versions.get(pending.passed.number, &key, slot);
            time = pending.time;
            pending.passed.is_exact &= !matches!(earlier, Earlier::Unknown);
        }
        for index in all.indexes_of(&key) {
            let Some(defined) = all.get(index).filter(|defined| defined.revision() >= first_revision) else { continue };
            let mut outcome = None;
            read(&earlier, (&key, slot), (defined.definition.key_type, time), documents, &mut |document| {
                outcome = Some(Record::of(&defined.definition, &key, document));
            });
            if cause == Cause::Walk && outcome.is_none() {
                continue;
            }
            let outcome = outcome.unwrap_or(Err(Rejection::Unwanted));
            bytes += size_of::<Extract>() + key.len() + outcome.as_ref().map_or(0, Record::memory_bytes);
            let extract = Extract::new((index, &defined.definition), (key.clone(), slot), cause, outcome);
            news.push((place, News::Document(Immutable::new(extract))));
            self.backpressure.note_delivery(index, &defined.gauge, cause == Cause::Walk);
        }
        bytes
    }
}

impl Weight {
    /// As in [`Delivery`]. It is full with the changes or the bytes of one whole delivery.
    fn fill(self) -> usize {
        let by_changes = (self.changes_count * Delivery::FULL).div_ceil(DELIVERED_CHANGES_MAX);
        let by_bytes = self.bytes.saturating_mul(Delivery::FULL).div_ceil(DELIVERED_BYTES_MAX);
        by_changes.max(by_bytes).min(Delivery::FULL)
    }

    fn combined(self, other: Weight, combine: fn(usize, usize) -> usize) -> Weight {
        Weight {
            changes_count: combine(self.changes_count, other.changes_count),
            bytes: combine(self.bytes, other.bytes),
            evicted_bytes: combine(self.evicted_bytes, other.evicted_bytes),
        }
    }
}

/// Reads the saved value of a key if it has one, and else the present one.
fn read(
    earlier: &Earlier<'_>,
    (key, slot): (&[u8], Slot),
    (key_type, time): (KeyType, UnixMillis),
    documents: &dyn Documents,
    visit: &mut dyn FnMut(&dyn Document),
) {
    match earlier {
        Earlier::Saved(value) => value.iter().for_each(|value| value.read(key_type, time, visit)),
        Earlier::Unchanged | Earlier::Unknown => documents.read(key, slot, key_type, time, visit),
    }
}
