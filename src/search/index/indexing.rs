//! Moves changes from the inbox into the backlogs of their indexes, and from there into the indexes.
//!
//! The first half is quick, and a cut waits only for it. So the backlog of one index holds no query of another, unless it is full.

use std::ops::Bound;

use super::Indexes;
use super::backlog::{Item, Next};
use super::delivery::{Cause, Extract, News};
use super::due::Progress;
use super::one::Index;
use super::part::Means;
use super::schedule::Line;
use super::tasks::{IndexTask, SegmentBuild, Work};
use crate::base::account::Account;
use crate::base::clock::UnixMillis;
use crate::base::immutable::Immutable;
use crate::base::slot::SlotSet;
use crate::search::catalog::{Pressure, Version};

/// So many news are routed in one step.
const ROUTED_PER_STEP: usize = if cfg!(test) { 2 } else { 32 };

impl Indexes {
    /// As `Workers::configure`.
    pub fn configure_workers(&mut self, cores_count: usize, backlogs_bytes_max: usize) {
        let limits = |indexes: &Indexes| (indexes.workers.count(), indexes.workers.batch_cost_max());
        let before = limits(self);
        self.workers.configure(cores_count, backlogs_bytes_max);
        if limits(self) != before {
            self.review_backlogs();
        }
    }

    /// About the memory of the changes that the indexes have not applied.
    pub fn backlogs_bytes(&self) -> usize {
        self.workers.backlogs_cost()
    }

    /// Whether [`Indexes::route_some`] or [`Indexes::index_some`] may have work, or a cut can end.
    #[inline]
    pub fn has_work(&self) -> bool {
        self.schedule.has_next() || self.full.is_none() && self.inbox.has_work()
    }

    /// Moves some news of the deliveries into the backlogs. Returns false if none is due, or the next one's backlog is full.
    pub fn route_some(&mut self) -> bool {
        (0..ROUTED_PER_STEP).take_while(|_| self.route_next()).count() > 0
    }

    /// Takes a step of some backlog. Returns false if none can go on. If [`Indexes::take_has_stopped`] is true afterwards, views
    /// must be taken before the next call.
    pub fn index_some(&mut self, now: UnixMillis) -> bool {
        while let Some(id) = self.schedule.next() {
            let Some(index) = self.all.get_mut(&id) else { continue };
            index.line = Line::None;
            if self.advance(id, now) {
                self.review_backlog(id);
                return true;
            }
        }
        false
    }

    /// Whether an index has come to a stop since the last call.
    pub fn take_has_stopped(&mut self) -> bool {
        std::mem::take(&mut self.has_stopped)
    }

    /// Lets core 0 do what a worker was to do: for a full backlog, or else for what the `wanted` index waits for. Returns false if there
    /// is no such backlog.
    pub fn recall(&mut self, wanted: Option<Version>) -> bool {
        // The walk for the wanted index may wait for any other.
        let others = self.all.keys().copied().take_while(|_| wanted.is_some());
        let has_items = |id: &Version| self.all.get(id).is_some_and(|index| !index.backlog.is_empty());
        let Some(id) = self.full.into_iter().chain(wanted).chain(others).find(has_items) else { return false };
        self.all.get_mut(&id).into_iter().for_each(|index| index.backlog.recall());
        self.review_backlog(id);
        true
    }

    /// While core 0 `works_alone`, it begins no task, because it could not wait for the result.
    pub fn set_works_alone(&mut self, works_alone: bool) {
        self.workers.are_excluded = works_alone;
    }

    /// Leaves to core 0 the batches of the workers that have taken no step since the last call, as during a slow script.
    pub fn review_workers(&mut self) {
        let stuck = self.workers.find_stuck();
        if !stuck.is_empty() {
            self.all.values_mut().for_each(|index| index.backlog.recall_from(stuck));
            self.review_backlogs();
        }
    }

    /// Whether items wait for more to come. [`Indexes::end_lingering`] must follow soon.
    #[inline]
    pub fn is_lingering(&self) -> bool {
        !self.schedule.lingering.is_empty()
    }

    pub fn end_lingering(&mut self) {
        for id in std::mem::take(&mut self.schedule.lingering) {
            self.all.get_mut(&id).into_iter().for_each(|index| index.backlog.make_due());
            self.review_backlog(id);
        }
    }

    /// Whether [`Indexes::take_tasks`] has any.
    #[inline]
    pub fn has_tasks(&self) -> bool {
        !self.workers.unsent.is_empty()
    }

    /// The tasks that must go to their cores. Each must come back to [`Indexes::end_task`].
    pub fn take_tasks(&mut self) -> Vec<IndexTask> {
        std::mem::take(&mut self.workers.unsent)
    }

    /// Takes the result of a task, or frees it if its index no longer wants it.
    pub fn end_task(&mut self, IndexTask { index: id, ticket, core, work, .. }: IndexTask) {
        let _scope = Account::Data.enter();
        self.workers.end(core);
        let (index, garbage) = (self.all.get_mut(&id), &mut self.upkeep.garbage);
        let unwanted = match (work, index) {
            (Work::Segment(build), Some(index)) => index.backlog.take_segments(ticket, build.segments),
            (Work::Segment(build), None) => build.segments,
            (Work::Merge(merge), Some(Index { part: Some(part), .. })) if part.awaits_merge(ticket) => {
                part.take_merge(ticket, *merge, garbage);
                Vec::new()
            }
            (Work::Merge(merge), _) => vec![merge.target],
            (Work::Links(field, search), index) => {
                let graphs = index.and_then(|index| index.part.as_mut()).into_iter().flat_map(|part| part.graphs_mut());
                if let Some((_, vectors, _)) = { graphs }.find(|graph| graph.0 == field) {
                    vectors.index.take_links(ticket, search);
                }
                Vec::new()
            }
        };
        unwanted.into_iter().for_each(|segment| garbage.add_segment(Immutable::new(segment)));
        self.all.get_mut(&id).into_iter().for_each(|index| self.upkeep.review(id, index));
        // The index that has just had the worker comes last.
        let lacking = std::mem::take(&mut self.schedule.lacking_worker);
        let others = lacking.range((Bound::Excluded(id), Bound::Unbounded)).chain(lacking.range(..id));
        others.copied().chain([id]).for_each(|id| self.review_backlog(id));
    }

    fn review_backlogs(&mut self) {
        let busy: Vec<Version> = self.all.iter().filter(|(_, it)| !it.backlog.is_empty()).map(|it| *it.0).collect();
        busy.into_iter().for_each(|id| self.review_backlog(id));
    }

    /// Schedules an index whose backlog has changed, and shows the cores its pressure.
    pub(super) fn review_backlog(&mut self, id: Version) {
        let Some(index) = self.all.get_mut(&id) else { return };
        if !index.backlog.is_empty() || index.expiring.is_some() {
            let is_awaited = index.is_awaited();
            self.schedule.enter(id, &mut index.line, is_awaited);
        }
        let own_cost = index.backlog.cost();
        self.workers.count_backlog(std::mem::replace(&mut index.counted_cost, own_cost), own_cost);
        let cost = self.workers.weighted(own_cost);
        let gauge = &index.defined.gauge;
        self.full.take_if(|full| *full == id && !self.workers.is_full(cost));
        let last = gauge.get();
        let pressure = self.workers.pressure_at(cost, last);
        if pressure != last {
            gauge.set(pressure);
        }
        if pressure < last {
            self.wake_cores();
        }
    }

    /// Frees an index that has been taken out of the list.
    pub(super) fn discard(&mut self, id: Version, mut index: Index) {
        self.upkeep.clear(&mut index);
        self.workers.count_backlog(index.counted_cost, 0);
        self.full.take_if(|full| *full == id);
        if index.defined.gauge.get() > Pressure::None {
            index.defined.gauge.set(Pressure::None);
            self.wake_cores();
        }
    }

    /// Repeats the last receipts, so that the cores look at the gauges.
    fn wake_cores(&mut self) {
        self.receipts.extend(self.cores.iter().map(|core| (core, self.inbox.last_receipt(core))));
    }

    fn route_next(&mut self) -> bool {
        let Some(chosen) = self.full.is_none().then(|| self.inbox.choose()).flatten() else { return false };
        let due = self.inbox.due.at(chosen);
        let from = due.from;
        let delivery = due.delivery.clone();
        let mut progress = std::mem::take(&mut due.progress);
        let mut is_routed = true;
        match delivery.news.get(progress.news_count) {
            Some((_, News::Document(extract))) => self.route_document(extract),
            Some((_, News::Dropped(slots))) => is_routed = !self.route_dropped(slots, &mut progress),
            Some((_, News::Built(below))) if self.revision.is_some() => {
                self.inbox.note_built(from, *below);
                self.review_builds();
            }
            _ => {}
        }
        progress.news_count += usize::from(is_routed);
        let has_ended = progress.news_count >= delivery.news.len();
        self.inbox.due.at(chosen).progress = progress;
        self.receipts.extend(has_ended.then(|| self.inbox.end(chosen)));
        true
    }

    fn route_document(&mut self, extract: &Immutable<Extract>) {
        let id = extract.index;
        let Some(index) = self.all.get_mut(&id) else { return };
        self.current.remove(&id);
        let Index { backlog, part, .. } = index;
        let is_indexed = || part.as_ref().is_some_and(|part| part.has(extract));
        backlog.push_document(extract.clone(), self.workers.is_long(self.workers.weighted(backlog.cost())), is_indexed);
        self.full = self.workers.is_full(self.workers.weighted(backlog.cost())).then_some(id);
        if extract.cause == Cause::Eviction {
            self.upkeep.review(id, index);
        }
        self.review_backlog(id);
    }

    /// Tells the next index of dropped slots. Returns false if all know.
    fn route_dropped(&mut self, slots: &Immutable<SlotSet>, progress: &mut Progress) -> bool {
        let rest = (progress.told.take().map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let Some((&id, index)) = self.all.range_mut(rest).next() else { return false };
        progress.told = Some(id);
        if !index.backlog.is_empty() || index.part.as_ref().is_some_and(|part| part.contents.slots.overlaps(slots)) {
            self.current.remove(&id);
            index.backlog.push_dropped(slots.clone());
            self.review_backlog(id);
        }
        true
    }

    /// Takes a step of one index. Returns false if the index must wait.
    fn advance(&mut self, id: Version, now: UnixMillis) -> bool {
        let index = self.all.get_mut(&id).expect("the index was scheduled");
        if let Some(time) = index.expiring {
            self.expire_some(id, time);
        } else {
            let definition = &index.defined.definition;
            let assigned = index.backlog.assign(&mut self.workers, |workers, extracts| {
                let ticket = workers.new_ticket();
                (ticket, workers.begin(id, ticket, Work::Segment(SegmentBuild::new(definition, extracts))))
            });
            assigned.err().into_iter().for_each(|delay| self.schedule.delay(id, delay));
            match index.backlog.next() {
                Some(next) => self.apply(id, next, now),
                None => return assigned.is_ok() && index.backlog.has_open(),
            }
        }
        let index = &self.all[&id];
        if index.expiring.is_none() && index.backlog.is_at_any_stop() {
            self.note_stop();
        }
        true
    }

    /// Notes that waiting claims can have their views.
    pub(super) fn note_stop(&mut self) {
        self.has_stopped = true;
        self.inbox.has_news = true;
    }

    fn apply(&mut self, id: Version, next: Next, now: UnixMillis) {
        let _scope = Account::Data.enter();
        let index = self.all.get_mut(&id).expect("the index was scheduled");
        // The numbers of different nodes are in the order of time, to the millisecond.
        let sequence = (self.last_sequence + 1).max(now.get().unsigned_abs() << 20);
        self.last_sequence = sequence;
        let means = &mut Means { index: id, workers: &mut self.workers, garbage: &mut self.upkeep.garbage };
        match next {
            Next::Segment(segment) => {
                self.last_sequence += segment.len() as u64;
                index.add_segment(*segment, sequence);
            }
            Next::Item(Item::Document { extract, is_unchanged }) => {
                self.failures_count += u64::from(index.update(&extract, sequence, !is_unchanged, means));
                index.backlog.pop();
            }
            Next::Item(Item::Dropped(slots)) => {
                if !index.sweep_some(&slots, means.garbage) {
                    index.backlog.pop();
                }
            }
            Next::Item(Item::Superseded) => index.backlog.pop(),
        }
        self.upkeep.review(id, index);
    }
}
