//! The mesh: the queues between the cores of one node.
//!
//! Each pair of cores has a queue in each direction, with one writer and one reader. During a turn, a core
//! collects everything for another core in an [`Envelope`]. At the end of the turn it sends at most one envelope to
//! each core, because messages between cores are cheap only in batches.
//!
//! A core opens envelopes in the order in which they were sent, whoever sent them. It does so before it runs what its
//! clients have sent meanwhile. And a core sends its envelopes before its replies. So if a client has seen a reply, every
//! core has heard of that request before it hears of a later one. This keeps the messages of Pub/Sub in order.
//!
//! What core 0 publishes to all cores is a *state update*: settings, the role, the view of the cluster. All cores apply
//! the same state updates in the same order. An envelope says how many its sender had applied, and stays closed until
//! the receiver has applied as many. So no core acts by an older state than the core that has asked it to.
//!
//! Each queue has a limit in bytes. Sending never fails or waits, because that would break the order. Instead the mesh
//! says when a queue is full, and the server lets the client wait that has filled it.
//!
//! A core that sends to a sleeping one wakes it ([`Wakers`]).

mod queue;

use std::collections::VecDeque;
use std::os::fd::RawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use queue::{Receiver, Sender};

use super::barrier::Barrier;
use super::batch::{ReplyBatch, ReplyTarget, RequestBatch};
use super::heartbeat::Heartbeat;
use crate::base::clock::monotonic_ns;
use crate::base::core_id::CoreId;
use crate::engine::execute::Call;
use crate::persistence::snapshots::cut::Cut;
use crate::resp::ReplyBuffer;
use crate::runtime::io::wake::{Waker, Wakers};
use crate::runtime::process::allocator::{counted_list, measure};

/// Envelopes in one ring of a queue. A queue that needs more continues in another ring.
const RING_ENVELOPES: usize = 256;
/// A queue is full when the receiver has not confirmed this many bytes of requests, replies and pushes.
const QUEUE_MAX_BYTES: usize = 4 << 20;
/// A receiver confirms the envelopes that it has opened when they add up to this many bytes.
const CONFIRMED_AT_BYTES: usize = QUEUE_MAX_BYTES / 4;
/// About the memory of an envelope without its content.
const ENVELOPE_BYTES: usize = 2048;

/// What the mesh must know about the messages that it carries.
pub trait Mail {
    fn of_requests(batch: Box<RequestBatch>) -> Self;

    fn as_requests(&mut self) -> Option<&mut RequestBatch>;

    /// The bytes that the message counts against the limit of its queue.
    fn queued_bytes(&self) -> usize;

    /// The memory that goes to the receiver with the message, as the allocator counts it. Rare and small parts may be missing.
    fn counted_bytes(&self) -> i64;
}

/// Everything that one core sends to another at the end of a turn.
pub struct Envelope<M> {
    /// The last cut that the sender had begun when it sent the envelope.
    pub cut: Cut,
    /// The last state update that the sender had applied by then.
    state_version: u64,
    /// When it was sent (see `Mesh::now`).
    sent: Option<u64>,
    /// What the envelope counts against the limit of its queue.
    queued_bytes: usize,
    /// The `queued_bytes` of envelopes in the other direction that the sender has opened.
    confirmed_bytes: usize,
    /// The memory that the sender has allocated for it, and the receiver will free.
    counted_bytes: i64,
    pub replies: ReplyBatch,
    pub messages: Vec<M>,
}

impl<M> Default for Envelope<M> {
    fn default() -> Self {
        let (cut, replies) = Default::default();
        Envelope {
            cut,
            state_version: 0,
            sent: None,
            queued_bytes: 0,
            confirmed_bytes: 0,
            counted_bytes: 0,
            replies,
            messages: Vec::new(),
        }
    }
}

impl<M> Envelope<M> {
    /// Whether the sender says that it has opened envelopes of the receiver.
    pub fn confirms_envelopes(&self) -> bool {
        self.confirmed_bytes > 0
    }

    fn is_empty(&self) -> bool {
        self.messages.is_empty() && self.replies.is_empty() && self.confirmed_bytes == 0
    }
}

/// The bytes that are under way between this core and another.
#[derive(Clone, Copy, Default)]
struct Flow {
    /// Sent, and not confirmed yet.
    sent_bytes: usize,
    /// Opened here, and not confirmed yet.
    opened_bytes: usize,
}

/// One core's end of the mesh.
pub struct Mesh<M> {
    me: CoreId,
    /// The last cut that this core has begun.
    cut: Cut,
    /// The number of the last state update that this core has applied. The first one has 1.
    state_version: u64,
    to: Vec<Option<Sender<Envelope<M>>>>,
    from: Vec<Option<Receiver<Envelope<M>>>>,
    /// Envelopes that have been collected from the queues, with their senders, in the order in which they were sent.
    inbox: VecDeque<(CoreId, Envelope<M>)>,
    outgoing: Vec<Envelope<M>>,
    /// By core.
    flows: Vec<Flow>,
    /// The core whose queue was full when something was last added to a full one.
    filled: Option<CoreId>,
    wakers: Wakers,
    pub barrier: Barrier,
    heartbeat: Heartbeat,
    /// Core 0: it is to say that it was there at this moment, and whether it has replicas.
    beats: Option<(u64, bool)>,
    gained_bytes: i64,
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
        let heartbeat = Heartbeat::new(count);
        let freed_bytes: Arc<[AtomicI64]> = (0..count).map(|_| AtomicI64::new(0)).collect();
        let mut ends: Vec<Self> = Barrier::build(count, &wakers)
            .into_iter()
            .enumerate()
            .map(|(index, barrier)| Mesh {
                inbox: VecDeque::new(),
                me: CoreId::new(index),
                cut: Cut::default(),
                state_version: 0,
                to: (0..count).map(|_| None).collect(),
                from: (0..count).map(|_| None).collect(),
                outgoing: (0..count).map(|_| Envelope::default()).collect(),
                flows: vec![Flow::default(); count],
                filled: None,
                wakers: wakers.clone(),
                barrier,
                heartbeat: heartbeat.clone(),
                beats: None,
                gained_bytes: 0,
                freed_bytes: freed_bytes.clone(),
            })
            .collect();
        for source in 0..count {
            for target in (0..count).filter(|target| *target != source) {
                let (producer, consumer) = queue::new(RING_ENVELOPES);
                ends[source].to[target] = Some(producer);
                ends[target].from[source] = Some(consumer);
            }
        }
        ends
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

    /// Notes that this core has applied the next state update.
    pub fn advance_state_version(&mut self) {
        self.state_version += 1;
    }

    /// The memory that has come with envelopes, minus the memory that has left with them. The allocator does not see it move.
    pub fn gained_bytes(&self) -> i64 {
        self.gained_bytes - self.freed_bytes[self.me.index()].load(Ordering::Relaxed)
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
        (0..self.to.len()).map(CoreId::new).filter(move |core| *core != me)
    }

    /// Adds a request to the batch for `core`. Its reply has the place `sequence`. Returns true if the queue is full.
    #[inline]
    pub fn forward(&mut self, core: CoreId, call: &Call<'_>, sequence: u32) -> bool {
        let messages = &mut self.outgoing[core.index()].messages;
        if !messages.last_mut().and_then(M::as_requests).is_some_and(|batch| batch.has_room()) {
            messages.push(M::of_requests(Box::new(RequestBatch::at_state_version(self.state_version))));
        }
        let batch = messages.last_mut().and_then(M::as_requests).expect("the last message is a batch");
        let bytes = batch.push(call, sequence);
        self.count(core, bytes)
    }

    /// Lets `write` add a reply to the batch for the clients of `core`.
    #[inline]
    pub fn reply(&mut self, core: CoreId, target: ReplyTarget, write: impl FnOnce(&mut ReplyBuffer)) {
        let bytes = self.outgoing[core.index()].replies.push(target, write);
        self.count(core, bytes);
    }

    /// # Panics
    /// `core` is this core.
    pub fn send(&mut self, core: CoreId, message: M) {
        assert!(core != self.me, "a core does not write to itself");
        let bytes = message.queued_bytes();
        self.outgoing[core.index()].messages.push(message);
        if bytes > 0 {
            self.count(core, bytes);
        }
    }

    pub fn send_to_others(&mut self, message: impl Fn() -> M) {
        self.others().for_each(|core| self.send(core, message()));
    }

    /// Counts bytes against the limit of the queue to `core`. Returns true if it is full.
    #[inline]
    pub fn count(&mut self, core: CoreId, bytes: usize) -> bool {
        self.outgoing[core.index()].queued_bytes += bytes;
        let is_full = self.is_full(core);
        if is_full {
            self.filled = Some(core);
        }
        is_full
    }

    /// Whether the queue to `core` is above its limit.
    #[inline]
    pub fn is_full(&self, core: CoreId) -> bool {
        self.flows[core.index()].sent_bytes + self.outgoing[core.index()].queued_bytes > QUEUE_MAX_BYTES
    }

    /// Returns a core to whose full queue something has been added since the last call.
    #[inline]
    pub fn take_filled(&mut self) -> Option<CoreId> {
        self.filled.take()
    }

    /// Whether anything has been collected for other cores.
    pub fn has_outgoing(&self) -> bool {
        self.outgoing.iter().any(|envelope| !envelope.is_empty())
    }

    /// Sends the collected envelopes, one to each core.
    pub fn flush(&mut self) {
        if self.has_outgoing() {
            self.send_envelopes();
        }
        if let Some((now_ms, has_replicas)) = self.beats.take() {
            self.send_heartbeat(now_ms, has_replicas);
        }
    }

    fn send_envelopes(&mut self) {
        const _: () = assert!(CoreId::COUNT_MAX <= u128::BITS as usize);
        let (now, mut receivers) = (self.now(), 0u128);
        for (index, envelope) in self.outgoing.iter_mut().enumerate().filter(|(_, envelope)| !envelope.is_empty()) {
            let Some(queue) = self.to[index].as_mut() else { continue };
            if envelope.queued_bytes > 0 {
                envelope.queued_bytes += ENVELOPE_BYTES;
                self.flows[index].sent_bytes += envelope.queued_bytes;
            }
            (envelope.cut, envelope.state_version, envelope.sent) = (self.cut, self.state_version, now);
            let messages_bytes: i64 = envelope.messages.iter().map(M::counted_bytes).sum();
            envelope.counted_bytes =
                messages_bytes + counted_list(&envelope.messages) + envelope.replies.counted_bytes();
            self.gained_bytes -= envelope.counted_bytes;
            queue.push(std::mem::take(envelope));
            receivers |= 1 << index;
        }
        // Only now: a core that wakes may take this core's CPU, and act on its envelope before the others have left.
        self.others().filter(|core| receivers >> core.index() & 1 == 1).for_each(|core| self.wakers.wake(core));
    }

    /// The time by which envelopes are ordered. `None` with two cores, where all envelopes come from the same sender.
    fn now(&self) -> Option<u64> {
        (self.to.len() > 2).then(monotonic_ns)
    }

    fn send_heartbeat(&self, now_ms: u64, has_replicas: bool) {
        for core in self.others() {
            if self.heartbeat.beat(core, now_ms, has_replicas) {
                self.wakers.wake(core);
            }
        }
    }

    /// Collects the envelopes that other cores have sent until now. What they send later stays in the queues: an
    /// envelope that was sent before it may be in a queue that has been looked at already.
    #[inline]
    pub fn collect(&mut self) {
        if !self.has_mail() {
            return;
        }
        let now = self.now();
        for (index, queue) in self.from.iter_mut().enumerate() {
            while let Some(envelope) = queue.as_mut().and_then(|queue| queue.pop_if(|envelope| envelope.sent <= now)) {
                self.inbox.push_back((CoreId::new(index), envelope));
            }
        }
        if now.is_some() {
            self.inbox.make_contiguous().sort_by_key(|(_, envelope)| envelope.sent);
        }
    }

    /// Returns the next of the collected envelopes that may be opened.
    #[inline]
    pub fn receive(&mut self) -> Option<(CoreId, Envelope<M>)> {
        let (from, envelope) = self.inbox.remove(self.next_to_open()?)?;
        self.gained_bytes += envelope.counted_bytes;
        let flow = &mut self.flows[from.index()];
        flow.sent_bytes -= envelope.confirmed_bytes;
        flow.opened_bytes += envelope.queued_bytes;
        if flow.opened_bytes >= CONFIRMED_AT_BYTES {
            self.outgoing[from.index()].confirmed_bytes += std::mem::take(&mut flow.opened_bytes);
        }
        Some((from, envelope))
    }

    /// Whether an envelope waits, collected or not.
    #[inline]
    pub fn has_envelopes(&self) -> bool {
        !self.inbox.is_empty() || self.has_mail()
    }

    #[inline]
    fn has_mail(&self) -> bool {
        self.from.iter().flatten().any(|queue| !queue.is_empty())
    }

    /// The envelopes of core 0 may always be opened, because they bring the state updates.
    #[inline]
    fn next_to_open(&self) -> Option<usize> {
        self.inbox
            .iter()
            .position(|(from, envelope)| *from == CoreId::FIRST || envelope.state_version <= self.state_version)
    }

    /// Announces that this core is about to sleep. Returns false if an envelope has arrived meanwhile, or the barrier
    /// needs the core. It must not sleep then. At a meeting of the barrier, only the end of that meeting counts.
    pub fn begin_wait(&mut self) -> bool {
        self.wakers.begin_wait(self.me);
        let quiet = match self.barrier.is_at_meeting() {
            true => !self.barrier.has_result(),
            false => !self.has_mail() && self.next_to_open().is_none() && !self.barrier.is_called(),
        };
        if !quiet {
            self.end_wait();
        }
        quiet
    }

    /// Notes that this core is awake and looks into its queues by itself.
    pub fn end_wait(&mut self) {
        self.wakers.end_wait(self.me);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::base::client_ref::ClientRef;
    use crate::runtime::server::message::Message;

    type Mesh = crate::runtime::Mesh<Message>;
    type Envelope = super::Envelope<Message>;

    impl Mesh {
        fn take(&mut self) -> Option<(CoreId, Envelope)> {
            self.collect();
            self.receive()
        }
    }

    fn pushed(envelope: Envelope) -> Vec<Bytes> {
        envelope
            .messages
            .into_iter()
            .filter_map(|m| if let Message::Push { bytes, .. } = m { Some(bytes) } else { None })
            .collect()
    }

    #[test]
    fn an_envelope_carries_a_turns_messages_in_order() {
        let mut ends = Mesh::build(2).unwrap();
        let mut second = ends.pop().unwrap();
        let mut first = ends.pop().unwrap();
        for text in ["a", "b"] {
            first.send(CoreId::new(1), Message::Push { to: ClientRef::default(), bytes: Bytes::from(text) });
        }
        first.flush();
        let (from, envelope) = second.take().unwrap();
        assert_eq!(from, CoreId::FIRST);
        assert_eq!(pushed(envelope), ["a", "b"]);
        assert!(second.take().is_none());
    }

    #[test]
    fn a_queue_is_full_until_the_receiver_has_opened_its_envelopes() {
        let Ok([mut first, mut second]) = <[Mesh; 2]>::try_from(Mesh::build(2).unwrap()) else { panic!() };
        let bytes = Bytes::from(vec![0; QUEUE_MAX_BYTES / 8]);
        for sent in 1..=10 {
            first.send(second.me, Message::Push { to: ClientRef::default(), bytes: bytes.clone() });
            first.flush();
            assert_eq!(first.take_filled(), (sent >= 8).then_some(second.me));
        }
        assert_eq!(std::iter::from_fn(|| second.take()).count(), 10);
        assert!(first.is_full(second.me));
        second.flush();
        assert!(first.take().is_some() && !first.is_full(second.me) && !first.has_outgoing());
    }

    #[test]
    fn an_envelope_waits_for_the_state_updates_that_its_sender_has_applied() {
        let Ok([mut first, mut second, mut third]) = <[Mesh; 3]>::try_from(Mesh::build(3).unwrap()) else { panic!() };
        [&mut first, &mut second].into_iter().for_each(Mesh::advance_state_version);
        second.send(third.me, Message::FreeMemory);
        second.flush();
        assert!(third.take().is_none());
        assert!(third.begin_wait(), "core 0 wakes it");
        first.send(third.me, Message::FreeMemory);
        first.flush();
        assert_eq!(third.wakers.take_wake_ups(third.me), 1);
        assert_eq!(third.take().map(|(from, _)| from), Some(first.me));
        assert!(third.take().is_none());
        third.advance_state_version();
        assert_eq!(third.take().map(|(from, _)| from), Some(second.me));
    }

    #[test]
    fn envelopes_of_several_cores_are_opened_in_the_order_in_which_they_were_sent() {
        let mut ends = Mesh::build(4).unwrap();
        let mut last = ends.pop().unwrap();
        let senders: Vec<usize> = [2, 0, 1, 1, 2].into_iter().cycle().take(6 * RING_ENVELOPES).collect();
        for sender in &senders {
            let (channel, message) = (Bytes::new(), Bytes::new());
            ends[*sender].send(last.me, Message::Broadcast { channel, message, is_sharded: false });
            ends[*sender].flush();
            let sent = monotonic_ns();
            while monotonic_ns() == sent {}
        }
        let opened: Vec<usize> = std::iter::from_fn(|| last.take()).map(|(from, _)| from.index()).collect();
        assert_eq!(opened, senders);
    }

    #[test]
    fn who_waits_is_told_of_what_came_before() {
        let mut ends = Mesh::build(2).unwrap();
        let mut second = ends.pop().unwrap();
        let mut first = ends.pop().unwrap();
        assert!(second.begin_wait());
        first.send(CoreId::new(1), Message::Stop);
        first.flush();
        assert_eq!(second.wakers.take_wake_ups(second.me), 1);
        assert!(!second.begin_wait());
    }
}
