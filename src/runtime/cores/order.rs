//! The one order of all that the cores send each other. No function here waits or does I/O.
//!
//! What a core sends at the end of a turn is a *batch*. The batch gets a *stamp* from a counter that all cores share and
//! that follows the clock. Every core opens batches in the order of their stamps:
//!
//! ```text
//! sender     puts its envelopes into the queues -> marks their ticket ready -> draws the stamp
//! receiver   draws a *reading* -> looks into its queues -> opens all whose stamp is below the reading
//! ```
//!
//! A receiver that finds a ready ticket without a stamp draws that itself. So a sender that loses its CPU stops nobody.
//! The requests of a batch have consecutive numbers from its stamp on. What a core runs for its own clients has the number
//! of its reading.
//!
//! Each core also shows how far it has come. The *watermark* is the number up to which all cores have sent everything that
//! they will ever produce. `merge` and the journal release records and messages up to there.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicI64, AtomicU64};

use super::batch::Series;
use super::linked_slots::LinkedSlots;
use crate::base::clock::{Clock, UnixMillis, monotonic_ns};
use crate::base::core_id::{CoreId, CoreSet};

/// The states of a ticket without a stamp. Stamps are greater.
const NOT_READY: u64 = 0;
const READY: u64 = 1;
/// A core keeps so many tickets for later batches.
const TICKETS_MAX: usize = 32;
/// The wall clock has been set if its distance from the monotonic clock has changed by more than this.
const CLOCK_STEP_MIN_US: u64 = 200;

/// What the envelopes of one batch share.
#[derive(Default)]
pub struct Ticket {
    stamp: AtomicU64,
    /// How many numbers the batch needs.
    places_count: u32,
    /// The ids of the pinned clients, in ascending order.
    pinned: Vec<u64>,
}

impl Ticket {
    /// Whether the requests of this client must take effect at their place in the order, because other cores run earlier
    /// or later ones of the same connection. Other requests may wait on their core.
    pub fn is_pinned(&self, client_id: u64) -> bool {
        self.pinned.binary_search(&client_id).is_ok()
    }

    /// Whether any client is pinned.
    pub fn has_pinned(&self) -> bool {
        !self.pinned.is_empty()
    }
}

/// A set of cores that all cores may change.
#[derive(Default)]
pub(super) struct SharedSet([AtomicU64; 2]);

impl SharedSet {
    pub(super) fn set(&self, core: CoreId, is_member: bool) {
        let (word, bit) = (&self.0[core.index() / 64], 1 << (core.index() % 64));
        _ = if is_member { word.fetch_or(bit, SeqCst) } else { word.fetch_and(!bit, SeqCst) };
    }

    /// Like `set`, without a write if nothing changes. Only `core` itself may call this.
    pub(super) fn update(&self, core: CoreId, is_member: bool) {
        if self.get().contains(core) != is_member {
            self.set(core, is_member);
        }
    }

    #[inline]
    pub(super) fn get(&self) -> CoreSet {
        CoreSet::from_bits(u128::from(self.0[0].load(SeqCst)) | u128::from(self.0[1].load(SeqCst)) << 64)
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0[0].load(SeqCst) | self.0[1].load(SeqCst) == 0
    }

    pub(super) fn take(&self) -> CoreSet {
        let take = |word: &AtomicU64| if word.load(SeqCst) == 0 { 0 } else { word.swap(0, SeqCst) };
        CoreSet::from_bits(u128::from(take(&self.0[0])) | u128::from(take(&self.0[1])) << 64)
    }
}

/// What the others know of one core, on cache lines of its own.
#[derive(Default)]
#[repr(align(128))]
struct Line {
    /// The cores that have sent envelopes since it last looked.
    senders: SharedSet,
    /// Those whose envelopes make it produce nothing. It is not woken for them, and the watermark does not wait.
    quiet_senders: SharedSet,
    /// When its turn began, in monotonic microseconds. 0 between two turns.
    turn_began_us: AtomicU64,
    /// Twice the number up to which it has sent all that it has produced. Plus 1 while it may produce more without
    /// another reading.
    progress: AtomicU64,
}

/// The last number that was drawn, on cache lines of its own.
#[repr(align(128))]
struct Counter(AtomicU64);

struct Shared {
    counter: Counter,
    lines: Box<[Line]>,
    /// The wall clock minus the monotonic clock, in microseconds.
    wall_offset_us: AtomicI64,
    /// The cores that sleep until the watermark rises.
    waiting: SharedSet,
    /// The cores on which a pinned request might have to wait, and those on which one does.
    obstructed: SharedSet,
    stalled: SharedSet,
}

impl Shared {
    /// Reserves `count` numbers, at least 1, and returns the first.
    fn draw(&self, count: u32) -> u64 {
        let now_ns = monotonic_ns();
        let first = |last: u64| now_ns.max(last + 1);
        let reserve = |last| Some(first(last) + u64::from(count) - 1);
        let (Ok(last) | Err(last)) = self.counter.0.try_update(SeqCst, SeqCst, reserve);
        first(last)
    }
}

/// One core's part in the order.
pub struct Sequencer {
    shared: Arc<Shared>,
    me: CoreId,
    /// The last reading.
    reading: u64,
    /// This core's `Line::progress`.
    progress: u64,
    /// Counts the batches. The open one has this number.
    batch: u64,
    /// The numbers that the open batch needs, and its pinned clients.
    places_count: u32,
    pinned: Vec<u64>,
    /// The tickets of earlier batches, the oldest first.
    tickets: VecDeque<Arc<Ticket>>,
    linked_slots: LinkedSlots,
}

impl Sequencer {
    /// Returns the parts of so many cores, by core.
    pub fn build(cores_count: usize) -> Vec<Sequencer> {
        let shared = Arc::new(Shared {
            counter: Counter(AtomicU64::new(READY)),
            lines: (0..cores_count).map(|_| Line::default()).collect(),
            wall_offset_us: AtomicI64::new(0),
            waiting: SharedSet::default(),
            obstructed: SharedSet::default(),
            stalled: SharedSet::default(),
        });
        let linked_slots = LinkedSlots::maker();
        let part = |index| Sequencer {
            shared: shared.clone(),
            me: CoreId::new(index),
            reading: READY,
            progress: 0,
            batch: 0,
            places_count: 0,
            pinned: Vec::new(),
            tickets: VecDeque::new(),
            linked_slots: linked_slots(CoreId::new(index)),
        };
        (0..cores_count).map(part).collect()
    }

    #[inline]
    fn line(&self) -> &Line {
        &self.shared.lines[self.me.index()]
    }

    // ---- sending -----------------------------------------------------------------------------------------------------

    /// Tells the open batch from earlier ones.
    #[inline]
    pub fn batch(&self) -> u64 {
        self.batch
    }

    /// Reserves the next place in the open batch. Its number will be the stamp plus the result.
    #[inline]
    pub fn next_place(&mut self) -> u32 {
        self.places_count += 1;
        self.places_count - 1
    }

    /// Begins a series with the next place. It ends before another caller gets a place, and before the batch is closed.
    #[inline]
    pub fn series(&self) -> Series {
        Series(self.places_count)
    }

    /// Pins all requests of this client in the open batch.
    pub fn pin(&mut self, client_id: u64) {
        self.pinned.push(client_id);
    }

    /// The slots whose time series must not be pinned.
    #[inline]
    pub fn linked_slots(&mut self) -> &mut LinkedSlots {
        &mut self.linked_slots
    }

    /// Ends the open batch. Its ticket must go into each of its envelopes, and then to [`Sequencer::publish`].
    pub fn close_batch(&mut self) -> Arc<Ticket> {
        let is_full = self.tickets.len() == TICKETS_MAX;
        let oldest = self.tickets.pop_front_if(|ticket| is_full || Arc::strong_count(ticket) == 1);
        let mut ticket = oldest.filter(|ticket| Arc::strong_count(ticket) == 1).unwrap_or_default();
        let own = Arc::get_mut(&mut ticket).expect("no envelope has this ticket any more");
        *own.stamp.get_mut() = NOT_READY;
        own.places_count = std::mem::take(&mut self.places_count).max(1);
        own.pinned.clear();
        own.pinned.append(&mut self.pinned);
        own.pinned.sort_unstable();
        self.batch += 1;
        ticket
    }

    /// Gives a batch its stamp. Its envelopes must be in the queues to `receivers` and to `quiet_receivers`.
    pub fn publish(&mut self, ticket: Arc<Ticket>, receivers: CoreSet, quiet_receivers: CoreSet) {
        receivers.iter().for_each(|core| self.shared.lines[core.index()].senders.set(self.me, true));
        quiet_receivers.iter().for_each(|core| self.shared.lines[core.index()].quiet_senders.set(self.me, true));
        assert!(ticket.stamp.swap(READY, SeqCst) == NOT_READY, "a batch is published once");
        self.stamp_of(&ticket);
        self.tickets.push_back(ticket);
    }

    /// Whether this core has drawn no reading since it has reported that it produces nothing more, and shows nothing else
    /// that a report would end.
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.progress & 1 == 0 && !self.linked_slots.is_sender()
    }

    /// Shows that this core has sent all that it has produced below `next_ns`. `None`: it produces nothing more before its
    /// next reading. The open batch must be empty. Returns the cores that must be woken.
    #[inline]
    pub fn report(&mut self, next_ns: Option<u64>) -> CoreSet {
        self.linked_slots.end_batch(|| self.shared.counter.0.load(SeqCst));
        let progress = match next_ns {
            None if self.progress & 1 == 0 => return CoreSet::default(),
            None => self.reading << 1,
            Some(next_ns) => (next_ns.min(self.reading) - 1) << 1 | 1,
        };
        if std::mem::replace(&mut self.progress, progress) == progress {
            return CoreSet::default();
        }
        self.line().progress.store(progress, SeqCst);
        self.shared.waiting.get()
    }

    // ---- receiving ---------------------------------------------------------------------------------------------------

    /// Whether an envelope has been sent to this core since its last reading.
    #[inline]
    pub fn has_mail(&self) -> bool {
        let line = self.line();
        !(line.senders.is_empty() & line.quiet_senders.is_empty())
    }

    /// Draws a reading. Returns the cores that have sent envelopes since the last one. All envelopes with a lower stamp
    /// are in the queues now.
    pub fn read(&mut self) -> CoreSet {
        if self.progress & 1 == 0 {
            self.progress |= 1;
            self.line().progress.store(self.progress, SeqCst);
        }
        self.reading = self.shared.draw(1);
        let mut senders = self.line().senders.take();
        senders.extend(self.line().quiet_senders.take());
        senders
    }

    /// The last reading.
    #[inline]
    pub fn reading(&self) -> u64 {
        self.reading
    }

    /// The stamp of a batch. `None` if it is not ready: its stamp will be above all readings so far.
    pub fn stamp_of(&self, ticket: &Ticket) -> Option<u64> {
        match ticket.stamp.load(SeqCst) {
            NOT_READY => None,
            READY => {
                let stamp = self.shared.draw(ticket.places_count);
                Some(ticket.stamp.compare_exchange(READY, stamp, SeqCst, SeqCst).err().unwrap_or(stamp))
            }
            stamp => Some(stamp),
        }
    }

    /// The time of the wall clock that belongs to a stamp or a reading. It is the same on all cores.
    pub fn time_at(&self, ns: u64) -> UnixMillis {
        let offset_us = self.shared.wall_offset_us.load(Relaxed);
        UnixMillis(offset_us.saturating_add_unsigned(ns / 1000).div_euclid(1000))
    }

    /// Makes [`Sequencer::time_at`] follow the wall clock if that has been set.
    pub fn follow_clock(&self, clock: &Clock) {
        let offset_us = clock.unix_us().saturating_sub_unsigned(clock.monotonic_us());
        if offset_us.abs_diff(self.shared.wall_offset_us.load(Relaxed)) > CLOCK_STEP_MIN_US {
            self.shared.wall_offset_us.store(offset_us, Relaxed);
        }
    }

    // ---- merging -----------------------------------------------------------------------------------------------------

    /// The number up to which all cores have sent what they produce. This core has all that after its next reading.
    pub fn watermark(&self) -> u64 {
        // In this order: a core that is found idle afterwards gets only higher numbers.
        let last = self.shared.counter.0.load(SeqCst);
        let bound = |line: &Line| {
            let (has_mail, progress) = (!line.senders.is_empty(), line.progress.load(SeqCst));
            if has_mail || progress & 1 == 1 { progress >> 1 } else { last }
        };
        self.shared.lines.iter().map(bound).fold(last, u64::min)
    }

    /// Says whether this core must be woken when another one reports progress.
    pub fn await_watermark(&self, is_waiting: bool) {
        self.shared.waiting.update(self.me, is_waiting);
    }

    /// Shows when this core's turn has begun, in monotonic microseconds, or with 0 that it has ended.
    #[inline]
    pub fn show_turn(&self, began_us: u64) {
        self.line().turn_began_us.store(began_us, Relaxed);
    }

    /// Whether another core is in a turn that has begun before this time.
    pub fn is_any_in_turn_since(&self, before_us: u64) -> bool {
        let mut others = self.shared.lines.iter().filter(|line| !std::ptr::eq(*line, self.line()));
        others.any(|line| (1..before_us).contains(&line.turn_began_us.load(Relaxed)))
    }

    /// Shows whether pinned requests might have to wait on this core, and whether some do.
    pub fn show_obstacles(&self, is_obstructed: bool, is_stalled: bool) {
        self.shared.obstructed.update(self.me, is_obstructed || is_stalled);
        self.shared.stalled.update(self.me, is_stalled);
    }

    /// Whether a pinned request might have to wait on some core. No more should be sent then.
    #[inline]
    pub fn is_obstructed(&self) -> bool {
        !self.shared.obstructed.is_empty()
    }

    /// Whether a pinned request waits on some core. The watermark stays below it.
    #[inline]
    pub fn is_stalled(&self) -> bool {
        !self.shared.stalled.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three() -> [Sequencer; 3] {
        Sequencer::build(3).try_into().ok().unwrap()
    }

    fn only(core: &Sequencer) -> CoreSet {
        [core.me].into_iter().collect()
    }

    #[test]
    fn a_batch_has_consecutive_numbers_between_two_readings() {
        let [mut sender, mut receiver, _] = three();
        receiver.read();
        let before = receiver.reading();
        assert_eq!((0..1000).map(|_| sender.next_place()).last(), Some(999));
        let ticket = sender.close_batch();
        assert_eq!(receiver.stamp_of(&ticket), None);
        sender.publish(ticket.clone(), only(&receiver), CoreSet::default());
        assert_eq!(receiver.read(), only(&sender));
        let stamp = receiver.stamp_of(&ticket).unwrap();
        assert!(before < stamp && stamp + 999 < receiver.reading());
    }

    #[test]
    fn a_receiver_stamps_the_batch_of_a_sender_that_has_stopped() {
        let [mut sender, mut one, other] = three();
        let ticket = sender.close_batch();
        ticket.stamp.store(READY, SeqCst);
        one.read();
        let stamp = one.stamp_of(&ticket);
        assert!(stamp > Some(one.reading()));
        assert_eq!([other.stamp_of(&ticket), sender.stamp_of(&ticket)], [stamp; 2]);
    }

    #[test]
    fn the_watermark_waits_for_busy_cores_and_for_unread_mail_only() {
        let [mut sender, mut owner, merger] = three();
        let ticket = sender.close_batch();
        sender.publish(ticket.clone(), only(&owner), only(&merger));
        let stamp = sender.stamp_of(&ticket).unwrap();
        assert!(merger.watermark() < stamp);
        owner.read();
        assert!(merger.watermark() < stamp);
        merger.await_watermark(true);
        assert_eq!(owner.report(Some(stamp)), only(&merger));
        assert_eq!(merger.watermark(), stamp - 1);
        assert_eq!(owner.report(None), only(&merger));
        assert_eq!(merger.watermark(), owner.reading());
    }

    #[test]
    fn a_ticket_is_used_again_without_its_pins() {
        let [mut sender, ..] = three();
        [7, 3].into_iter().for_each(|id| sender.pin(id));
        let ticket = sender.close_batch();
        assert_eq!([3, 5, 7].map(|id| ticket.is_pinned(id)), [true, false, true]);
        let address = Arc::as_ptr(&ticket);
        sender.publish(ticket, CoreSet::default(), CoreSet::default());
        let next = sender.close_batch();
        assert!(Arc::as_ptr(&next) == address && !next.has_pinned());
    }
}
