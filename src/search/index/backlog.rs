//! The changes that one index has still to apply, in their order, and who builds their segments.
//!
//! ```text
//! applied                               assigned                     end
//!    | batch of a worker | core 0 | batch of a worker |     open       |
//!                                 ^ stop                     ^ stop
//! ```
//!
//! A run of documents with much text becomes a *batch*, whose segment a worker builds. Core 0 then applies the documents in their
//! order, which no longer takes time for their words. At a *stop*, the index waits until queries have taken their views.
//!
//! Sizes are *costs*: about the bytes of plain text that take as long to index, and at least the bytes of memory.

use std::collections::VecDeque;
use std::hash::BuildHasher;

use super::delivery::{Cause, Extract};
use super::segment::Segment;
use super::workers::{BATCH_TEXT_MIN, Ticket, Workers};
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::hash::HashMap;
use crate::base::immutable::{Immutable, Observer};
use crate::base::slot::SlotSet;

/// The costs of the items that are no documents.
const DROPPED_COST: usize = 4096;
const SUPERSEDED_COST: usize = 32;
/// So many items core 0 takes over at a time when it cannot wait for a worker.
const RECALLED_ITEMS: u64 = 64;

/// One change.
#[derive(Clone, Debug)]
pub enum Item {
    Document {
        extract: Immutable<Extract>,
        /// The index will probably have these values already, so no segment is built for them.
        is_unchanged: bool,
    },
    /// The keys of these slots have gone.
    Dropped(Immutable<SlotSet>),
    /// A later item has the same key.
    Superseded,
}

/// What the index must do next.
pub enum Next {
    /// Take this segment. It has the [built](Item::built) documents of the next items.
    Segment(Box<Segment>),
    /// Apply this item, and call [`Backlog::pop`].
    Item(Item),
}

/// Why open items have not been assigned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delay {
    /// More are expected, and a larger batch needs less merging.
    Lingering,
    WorkersAreBusy,
}

/// A place in the backlog.
#[derive(Clone, Debug)]
pub struct Stop {
    position: u64,
    handle: Observer<()>,
}

#[derive(Debug)]
struct Batch {
    start: u64,
    ticket: Ticket,
    worker: CoreId,
    segment: Option<Box<Segment>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Cost {
    total: usize,
    /// The part that a worker can take.
    text: usize,
}

/// Items, the oldest first. A position counts the items since the index began.
#[derive(Debug, Default)]
pub struct Backlog {
    items: VecDeque<Item>,
    applied: u64,
    assigned: u64,
    /// No item before this position may be superseded.
    closed: u64,
    /// By the hash of a key: the position of its last item. An entry may be out of date.
    last_of_key: HashMap<u64, u64>,
    batches: VecDeque<Batch>,
    stops: VecDeque<(u64, Immutable<()>)>,
    /// The sums over all items, and over the open ones.
    cost: usize,
    open: Cost,
    evictions_count: usize,
    /// The text that core 0 has taken since the backlog last lingered. It takes no more than that of a small batch.
    direct_text: usize,
    /// The open items have lingered for long enough.
    is_due: bool,
}

impl Item {
    /// The document, if a batch builds it.
    pub fn built(&self) -> Option<&Immutable<Extract>> {
        match self {
            Item::Document { extract, is_unchanged: false } if extract.outcome.is_ok() => Some(extract),
            _ => None,
        }
    }

    fn cost(&self) -> Cost {
        match self {
            Item::Document { extract, .. } => {
                Cost { total: extract.cost, text: self.built().map_or(0, |extract| extract.text_cost) }
            }
            Item::Dropped(_) => Cost { total: DROPPED_COST, text: 0 },
            Item::Superseded => Cost { total: SUPERSEDED_COST, text: 0 },
        }
    }

    fn is_eviction(&self) -> bool {
        matches!(self, Item::Document { extract, .. } if extract.cause == Cause::Eviction)
    }
}

impl Stop {
    /// Whether the index has gone beyond it, or has been dropped.
    pub fn is_passed(&self) -> bool {
        self.handle.is_freed()
    }
}

impl Cost {
    fn add(&mut self, other: Cost) {
        self.total += other.total;
        self.text += other.text;
    }

    fn subtract(&mut self, other: Cost) {
        self.total -= other.total;
        self.text -= other.text;
    }
}

impl Backlog {
    pub fn count(&self) -> usize {
        self.items.len()
    }

    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub fn cost(&self) -> usize {
        self.cost
    }

    /// How many of its items remove an evicted key.
    pub fn evictions_count(&self) -> usize {
        self.evictions_count
    }

    /// The position of the next item to apply.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// The position of the next item to come.
    pub fn end(&self) -> u64 {
        self.applied + self.items.len() as u64
    }

    /// Appends a document. `is_indexed` tells whether the index has its values now. With `supersedes`, the document takes the
    /// place of an earlier one of its key, so that a few keys that are written very often do not fill the backlog.
    pub fn push_document(&mut self, extract: Immutable<Extract>, supersedes: bool, is_indexed: impl FnOnce() -> bool) {
        let hash = self.last_of_key.hasher().hash_one(&*extract.key);
        let earlier = self.last_of_key.insert(hash, self.end()).and_then(|position| match self.get(position)? {
            Item::Document { extract: earlier, .. } if earlier.key == extract.key => Some((position, earlier)),
            _ => None,
        });
        let is_unchanged = extract.text_cost > 0
            && earlier.map_or_else(is_indexed, |(_, earlier)| earlier.fingerprint == extract.fingerprint);
        if let Some((position, earlier)) = earlier
            && supersedes
            && !is_unchanged
            && position >= self.closed
            && earlier.outcome.is_ok()
        {
            self.supersede(position);
        }
        self.push(Item::Document { extract, is_unchanged });
    }

    pub fn push_dropped(&mut self, slots: Immutable<SlotSet>) {
        self.push(Item::Dropped(slots));
    }

    /// Makes the index stop behind the present items.
    pub fn add_stop(&mut self) -> Stop {
        let position = self.end();
        self.closed = position;
        let known = self.stops.pop_back_if(|(last, _)| *last == position);
        let (_, handle) = self.stops.push_back_mut(known.unwrap_or((position, Immutable::default())));
        Stop { position, handle: handle.observer() }
    }

    /// Whether the index has exactly the items before this stop.
    pub fn is_at(&self, stop: &Stop) -> bool {
        stop.position == self.applied && !stop.is_passed()
    }

    pub fn is_at_any_stop(&self) -> bool {
        self.stops.front().is_some_and(|(position, _)| *position == self.applied)
    }

    /// Whether a query waits for some of its items.
    pub fn is_awaited(&self) -> bool {
        self.has_stop_behind(self.applied)
    }

    /// Whether some items have not been assigned.
    pub fn has_open(&self) -> bool {
        self.assigned < self.end()
    }

    /// Ends the lingering of the open items.
    pub fn make_due(&mut self) {
        self.is_due = true;
    }

    /// Leaves the next open items to core 0, or has `begin` give a batch of their documents to a worker.
    ///
    /// # Errors
    /// The items must stay open for now.
    pub fn assign(
        &mut self,
        workers: &mut Workers,
        begin: impl FnOnce(&mut Workers, VecDeque<Immutable<Extract>>) -> (Ticket, CoreId),
    ) -> Result<(), Delay> {
        if !self.has_open() {
            return Ok(());
        }
        let is_awaited = self.has_stop_behind(self.assigned);
        let is_due = self.is_due || is_awaited || self.open.total >= workers.batch_cost_max();
        let direct_text = self.open.text + if is_due { 0 } else { self.direct_text };
        if self.open.text == 0 || direct_text < BATCH_TEXT_MIN || workers.count() == 0 {
            self.direct_text = if is_due { 0 } else { direct_text.min(BATCH_TEXT_MIN) };
            self.assigned = self.end();
            self.open = Cost::default();
            self.is_due = false;
            return Ok(());
        }
        if workers.available_count() == 0 {
            // The other items stay open for the workers to come back.
            self.assign_few();
            return Err(Delay::WorkersAreBusy);
        }
        if !is_due {
            return Err(Delay::Lingering);
        }
        if workers.idle_count() == 0 && !is_awaited {
            return Err(Delay::WorkersAreBusy);
        }
        // The items are done soonest if the least busy workers share them, but each share needs the text for a batch.
        let mut shares_count = workers.least_busy_count().min(self.open.text / (2 * BATCH_TEXT_MIN)).max(1);
        if !is_awaited {
            // Small shares need more merging.
            shares_count = shares_count.min(4 * self.open.total / workers.batch_cost_max()).max(1);
        }
        let share = self.open.total.div_ceil(shares_count);
        let start = self.assigned;
        if self.assign_run(share.min(workers.batch_cost_max())).text >= BATCH_TEXT_MIN {
            let items = self.items.range((start - self.applied) as usize..(self.assigned - self.applied) as usize);
            let (ticket, worker) = begin(workers, items.filter_map(Item::built).cloned().collect());
            self.batches.push_back(Batch { start, ticket, worker, segment: None });
            self.closed = self.closed.max(self.assigned);
            self.direct_text = BATCH_TEXT_MIN;
        }
        self.is_due = shares_count > 1 && self.has_open();
        Ok(())
    }

    /// Takes the segments that a worker has built. Returns them if their batch has been recalled.
    pub fn take_segments(&mut self, ticket: Ticket, segments: Vec<Segment>) -> Vec<Segment> {
        let Some(first) = self.batches.iter().position(|batch| batch.ticket == ticket) else { return segments };
        let Batch { mut start, worker, .. } = self.batches.remove(first).expect("the batch was found");
        for (at, segment) in (first..).zip(segments) {
            let built = (start..self.assigned).filter(|position| self.get(*position).and_then(Item::built).is_some());
            let last = { built }.nth(segment.len() - 1).expect("a batch has the documents of its items");
            self.batches.insert(at, Batch { start, ticket, worker, segment: Some(Box::new(segment)) });
            start = last + 1;
        }
        Vec::new()
    }

    /// Leaves the next items to core 0, although they wait for a worker.
    pub fn recall(&mut self) {
        self.batches.pop_front_if(|batch| batch.start == self.applied && batch.segment.is_none());
        self.assign_few();
    }

    /// Leaves the batches to core 0 that these workers have.
    pub fn recall_from(&mut self, workers: CoreSet) {
        self.batches.retain(|batch| batch.segment.is_some() || !workers.contains(batch.worker));
    }

    /// Goes beyond a stop that the index is at. `None` if there is no item, or the next one waits for a worker.
    pub fn next(&mut self) -> Option<Next> {
        let item = self.items.front().filter(|_| self.applied < self.assigned)?;
        self.stops.pop_front_if(|(position, _)| *position == self.applied);
        match self.batches.front_mut().filter(|batch| batch.start == self.applied) {
            Some(batch) => {
                let segment = batch.segment.take()?;
                self.batches.pop_front();
                Some(Next::Segment(segment))
            }
            None => Some(Next::Item(item.clone())),
        }
    }

    /// Removes the item that has been applied.
    pub fn pop(&mut self) {
        let item = self.items.pop_front().expect("an item has been applied");
        self.applied += 1;
        self.cost -= item.cost().total;
        self.evictions_count -= usize::from(item.is_eviction());
        const KEPT_ITEMS: usize = 64;
        if self.items.is_empty() {
            self.items.shrink_to(KEPT_ITEMS);
            self.last_of_key.clear();
            self.last_of_key.shrink_to(KEPT_ITEMS);
        } else if self.last_of_key.len() > 2 * self.items.len() + 16 * KEPT_ITEMS {
            self.last_of_key.retain(|_, position| *position >= self.applied);
        }
    }

    fn get(&self, position: u64) -> Option<&Item> {
        self.items.get(position.checked_sub(self.applied)? as usize)
    }

    fn has_stop_behind(&self, position: u64) -> bool {
        self.stops.back().is_some_and(|(last, _)| *last > position)
    }

    fn push(&mut self, item: Item) {
        self.cost += item.cost().total;
        self.open.add(item.cost());
        self.evictions_count += usize::from(item.is_eviction());
        self.items.push_back(item);
    }

    fn supersede(&mut self, position: u64) {
        let old = std::mem::replace(&mut self.items[(position - self.applied) as usize], Item::Superseded);
        self.cost = self.cost + SUPERSEDED_COST - old.cost().total;
        self.evictions_count -= usize::from(old.is_eviction());
        if position >= self.assigned {
            self.open.add(Item::Superseded.cost());
            self.open.subtract(old.cost());
        }
    }

    fn assign_few(&mut self) {
        while self.assigned < self.end().min(self.applied + RECALLED_ITEMS) {
            self.assign_run(0);
        }
    }

    /// Assigns at least one open item, and more up to this cost or the next stop. Returns their cost.
    fn assign_run(&mut self, cost_max: usize) -> Cost {
        let mut stops = self.stops.iter().map(|(position, _)| *position);
        let end = stops.find(|position| *position > self.assigned).unwrap_or(self.end());
        let mut run = Cost::default();
        while self.assigned < end && run.total < cost_max.max(1) {
            run.add(self.items[(self.assigned - self.applied) as usize].cost());
            self.assigned += 1;
        }
        self.open.subtract(run);
        run
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::slot::Slot;
    use crate::search::catalog::Version;
    use crate::search::index::record::Record;

    const DOCUMENT_COST: usize = 64 << 10;

    fn backlog_of(documents_count: usize) -> Backlog {
        backlog_with_text(documents_count, DOCUMENT_COST)
    }

    fn backlog_with_text(documents_count: usize, text_cost: usize) -> Backlog {
        let mut backlog = Backlog::default();
        for number in 0..documents_count {
            let extract = Extract {
                index: Version::default(),
                key: number.to_string().into_bytes().into(),
                slot: Slot::new(0),
                cause: Cause::Change,
                outcome: Ok(Record::default()),
                fingerprint: 0,
                cost: DOCUMENT_COST,
                text_cost,
            };
            backlog.push_document(Immutable::new(extract), false, || false);
        }
        backlog
    }

    /// How many documents each batch has, with three idle workers and 64 documents in a full batch.
    fn batch_sizes(mut backlog: Backlog) -> Vec<usize> {
        let (mut workers, mut sizes) = (Workers::default(), Vec::new());
        workers.configure(4, usize::MAX);
        assert_eq!(workers.batch_cost_max(), 64 * DOCUMENT_COST);
        let mut begin = |workers: &mut Workers, extracts: VecDeque<Immutable<Extract>>| {
            sizes.push(extracts.len());
            (workers.new_ticket(), workers.occupy())
        };
        while backlog.has_open() && backlog.assign(&mut workers, &mut begin).is_ok() {}
        sizes
    }

    #[test]
    fn idle_workers_share_a_burst() {
        assert_eq!(batch_sizes(backlog_of(66)), [22, 22, 22]);
        assert_eq!(batch_sizes(backlog_of(300)), [64, 64, 64]);
    }

    #[test]
    fn busy_workers_share_the_rest_for_a_query() {
        let mut backlog = backlog_of(3 * 64 + 30);
        backlog.add_stop();
        assert_eq!(batch_sizes(backlog), [64, 64, 64, 10, 10, 10]);
    }

    #[test]
    fn no_share_has_too_little_text_for_a_worker() {
        assert_eq!(batch_sizes(backlog_with_text(64, BATCH_TEXT_MIN / 64)), [64]);
    }

    #[test]
    fn a_few_documents_are_split_only_for_a_query() {
        assert!(batch_sizes(backlog_of(30)).is_empty());
        let (mut lingered, mut awaited) = (backlog_of(30), backlog_of(30));
        lingered.make_due();
        assert_eq!(batch_sizes(lingered), [30]);
        awaited.add_stop();
        assert_eq!(batch_sizes(awaited), [10, 10, 10]);
    }
}
