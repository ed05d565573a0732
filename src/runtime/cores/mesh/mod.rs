//! The mesh: the queues between the cores of one node.
//!
//! Each pair of cores has a queue in each direction, with one writer and one reader. During a turn, a core
//! collects everything for another core in an [`Envelope`]. At the end of the turn it sends at most one envelope to
//! each core, because messages between cores are cheap only in batches.
//!
//! The envelopes of one turn are a batch, and all cores open batches in one order (`order`). A core does so before it runs
//! what its clients have sent meanwhile, and it sends its envelopes before its replies. So if a client has seen a reply,
//! every core has heard of that request before it hears of a later one. A core also writes to itself, for what must take
//! effect at the batch's place in the order.
//!
//! What core 0 publishes to all cores is a *state update*: settings, the role, the view of the cluster. Because of the
//! order, no core acts by an older state than the core that has asked it to.
//!
//! Each queue has a limit in bytes. Sending never fails or waits, because that would break the order. Instead the mesh
//! says when a queue is full, and the server lets the client wait that has filled it.
//!
//! Between busy cores, an envelope costs no allocation and no system call, and a turn does not look at the queues of
//! cores that have sent nothing. A core that sends to a sleeping one wakes it ([`Wakers`]).

mod envelope;
mod queue;
mod receiving;
mod records;
mod sending;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::os::fd::RawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use envelope::Spares;
pub use envelope::{Due, Envelope, Letter, Mail};
use queue::{Receiver, Sender};
use records::RecordQueues;

use super::barrier::Barrier;
use super::batch::ReplyBatch;
use super::heartbeat::Heartbeat;
use super::loans::Loans;
use super::order::Sequencer;
use super::tied_slots::TiedSlots;
use crate::base::core_id::{CoreId, CoreSet};
use crate::persistence::snapshots::cut::Cut;
use crate::runtime::io::wake::{Waker, Wakers};
use crate::runtime::process::allocator::measure;

/// Envelopes in one ring of a queue. A queue that needs more continues in another ring. One that was never used has none.
const RING_ENVELOPES: usize = 32;
/// About the memory of an envelope without its content.
const ENVELOPE_BYTES: usize = 2048;
/// The range of `Link::max_bytes`.
const QUEUE_MIN_BYTES: usize = 1 << 20;
const QUEUE_MAX_BYTES: usize = 4 << 20;

/// What a core has of its exchange with one other core. A core has such a link to itself too.
struct Link<M> {
    /// What has been collected in this turn.
    outgoing: Option<Box<Envelope<M>>>,
    to: Sender<Box<Envelope<M>>>,
    from: Receiver<Box<Envelope<M>>>,
    /// Collected or sent, and not confirmed yet.
    queued_bytes: usize,
    /// The queue is full when the receiver has not confirmed this many bytes of requests, replies and pushes.
    max_bytes: usize,
    /// The part of `queued_bytes` that has been sent.
    sent_bytes: usize,
    /// Opened here, and not confirmed yet.
    opened_bytes: usize,
}

/// What a core has got from other cores since its start.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    pub envelopes_count: u64,
    /// Of their requests, replies and messages.
    pub bytes: u64,
}

/// One core's end of the mesh.
pub struct Mesh<M> {
    me: CoreId,
    /// The last cut that this core has begun.
    cut: Cut,
    /// The number of the last state update that this core has applied. The first one has 1.
    state_version: u64,
    /// By core.
    links: Vec<Link<M>>,
    pub order: Sequencer,
    pub records: RecordQueues,
    /// The cores that the next flush wakes, whether it has envelopes for them or not.
    pub to_wake: CoreSet,
    /// The replies to requests that this core has sent to itself.
    pub own_replies: ReplyBatch,
    /// The cores whose envelopes are not confirmed, because too much of what they have sent is still waiting here.
    unconfirmed: CoreSet,
    /// The cores whose queues had envelopes that were too new when this core last collected.
    unread: CoreSet,
    /// Envelopes that have been collected from the queues, with their stamps and senders, in the order of the stamps.
    inbox: VecDeque<(u64, CoreId, Box<Envelope<M>>)>,
    /// The cores for which there is an outgoing envelope.
    addressed: CoreSet,
    /// How many requests and replies these envelopes contain.
    hops_count: usize,
    spares: Spares<M>,
    /// The core whose queue was full when something was last added to a full one.
    filled: Option<CoreId>,
    wakers: Wakers,
    pub barrier: Barrier,
    pub loans: Loans,
    pub tied_slots: TiedSlots,
    heartbeat: Heartbeat,
    /// Core 0: it is to say that it was there at this moment, and whether it has replicas.
    beats: Option<(u64, bool)>,
    pub traffic: Traffic,
    gained_bytes: i64,
    /// The memory of the envelopes that have left, minus that of those that have come.
    sent_bytes: i64,
    /// By core: its memory that others have freed in `drop_from`.
    freed_bytes: Arc<[AtomicI64]>,
}

impl<M: Mail> Mesh<M> {
    /// Connects `count` cores with one another. Returns their ends of the mesh, by core.
    ///
    /// # Errors
    /// The process has no descriptors left.
    #[cfg(test)]
    pub fn build(count: usize) -> std::io::Result<Vec<Self>> {
        Wakers::new(count).map(Self::with_wakers)
    }

    /// Connects the cores that `wakers` can wake. Returns their ends of the mesh, by core.
    pub fn with_wakers(wakers: Wakers) -> Vec<Self> {
        let count = wakers.cores_count();
        let (heartbeat, tied_slots) = (Heartbeat::new(count), TiedSlots::default());
        let freed_bytes: Arc<[AtomicI64]> = (0..count).map(|_| AtomicI64::new(0)).collect();
        let end = |(index, (((barrier, links), order), records))| Mesh {
            me: CoreId::new(index),
            cut: Cut::default(),
            state_version: 0,
            links,
            order,
            records,
            to_wake: CoreSet::default(),
            own_replies: ReplyBatch::default(),
            unconfirmed: CoreSet::default(),
            unread: CoreSet::default(),
            inbox: VecDeque::new(),
            addressed: CoreSet::default(),
            hops_count: 0,
            spares: Spares::new(count),
            filled: None,
            wakers: wakers.clone(),
            barrier,
            loans: Loans::new(CoreId::new(index), wakers.clone()),
            tied_slots: tied_slots.clone(),
            heartbeat: heartbeat.clone(),
            beats: None,
            traffic: Traffic::default(),
            gained_bytes: 0,
            sent_bytes: 0,
            freed_bytes: freed_bytes.clone(),
        };
        Barrier::build(count, &wakers)
            .into_iter()
            .zip(link_all(count))
            .zip(Sequencer::build(count))
            .zip(RecordQueues::build(count))
            .enumerate()
            .map(end)
            .collect()
    }

    pub fn wakers(&self) -> Wakers {
        self.wakers.clone()
    }

    /// The last cut that this core has begun.
    #[inline]
    pub fn cut(&self) -> Cut {
        self.cut
    }

    /// Notes that this core has begun a cut. All later envelopes say so.
    pub fn begin_cut(&mut self, cut: Cut) {
        assert!(cut.number > self.cut.number, "cuts come in order");
        self.cut = cut;
    }

    /// The number of the last state update that this core has applied.
    #[inline]
    pub fn state_version(&self) -> u64 {
        self.state_version
    }

    /// Notes that this core has the state after the update with this number.
    pub fn set_state_version(&mut self, version: u64) {
        self.state_version = version;
    }

    /// How many of the first cores work. The others rest (`server::resting`).
    #[inline]
    pub fn working_count(&self) -> usize {
        self.barrier.working_count()
    }

    /// The working cores, and the standby core.
    pub fn informed_cores(&self) -> CoreSet {
        CoreSet::first(self.working_count().max(CoreId::STANDBY.index() + 1).min(self.links.len()))
    }

    /// The memory that has come with envelopes, minus the memory that has left with them. The allocator does not see it move.
    pub fn gained_bytes(&self) -> i64 {
        self.gained_bytes - self.freed_bytes[self.me.index()].load(Ordering::Relaxed)
    }

    /// This core's part of the memory of all envelopes that have not been opened. It may be negative.
    pub fn transit_bytes(&mut self) -> i64 {
        let outgoing =
            self.addressed.iter().filter_map(|core| Some(self.links[core.index()].outgoing.as_mut()?.weigh()));
        outgoing.sum::<i64>() + self.sent_bytes
    }

    /// Drops what a message of `from` has shared with other cores. Only now is it known which core frees it.
    pub fn drop_from<T>(&mut self, from: CoreId, shared: T) {
        let freed_bytes = -measure(|| drop(shared)).1;
        self.gained_bytes += freed_bytes;
        self.freed_bytes[from.index()].fetch_add(freed_bytes, Ordering::Relaxed);
    }

    /// Core 0 is there, now. The others see that when they can have all that it has sent up to the end of this turn, which may take long.
    pub fn beat(&mut self, now_ms: u64, has_replicas: bool) {
        self.beats = Some((now_ms, has_replicas));
    }

    /// Whether this core, which is not core 0, has been without that for too long.
    #[inline]
    pub fn misses_first(&self, now_ms: u64) -> bool {
        self.heartbeat.is_silent(self.me, now_ms)
    }

    /// Whether core 0 was there a moment ago. All that it has sent until then can be received.
    pub fn hears_first(&self, now_ms: u64) -> bool {
        self.heartbeat.is_heard(self.me, now_ms)
    }

    /// Returns a way to wake this core, for a thread that works for it.
    pub fn waker(&self) -> Waker {
        self.wakers.waker(self.me)
    }

    /// The descriptor by which this core is woken. Its backend must watch it.
    pub fn wake_descriptor(&self) -> RawFd {
        self.wakers.descriptor(self.me)
    }

    pub fn others(&self) -> impl Iterator<Item = CoreId> + use<M> {
        let me = self.me;
        (0..self.links.len()).map(CoreId::new).filter(move |core| *core != me)
    }

    /// Announces that this core is about to sleep. Returns false if an envelope has arrived meanwhile, or the barrier
    /// needs the core. It must not sleep then. At a meeting of the barrier or at a loan, envelopes do not count.
    #[inline]
    pub fn begin_wait(&mut self) -> bool {
        self.wakers.begin_wait(self.me);
        let quiet = match self.barrier.is_at_meeting() {
            true => !self.barrier.has_result(),
            false if self.loans.is_waiting() => !self.loans.has_news() && !self.barrier.is_called(),
            false => !self.has_mail() && !self.barrier.is_called(),
        };
        if !quiet {
            self.end_wait();
        }
        quiet
    }

    /// Notes that this core is awake and looks into its queues by itself.
    #[inline]
    pub fn end_wait(&mut self) {
        self.wakers.end_wait(self.me);
    }
}

/// Returns the links of each of `count` cores to each.
fn link_all<M>(count: usize) -> Vec<Vec<Link<M>>> {
    // By sender and receiver: the end of each that the sender has, and the end that the receiver has.
    let (mut sending, mut receiving) = (Vec::with_capacity(count * count), Vec::with_capacity(count * count));
    for _ in 0..count * count {
        let (to, from) = queue::without_ring(RING_ENVELOPES);
        sending.push(Some(to));
        receiving.push(Some(from));
    }
    let mut link = |own: usize, other: usize| {
        let ends = sending[own * count + other].take().zip(receiving[other * count + own].take());
        let (to, from) = ends.expect("each end is taken once");
        Link { outgoing: None, to, from, queued_bytes: 0, max_bytes: QUEUE_MAX_BYTES, sent_bytes: 0, opened_bytes: 0 }
    };
    (0..count).map(|own| (0..count).map(|other| link(own, other)).collect()).collect()
}
