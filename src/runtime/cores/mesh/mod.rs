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

use std::collections::VecDeque;
use std::ops::Range;
use std::os::fd::RawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

pub use envelope::{Due, Envelope, Letter, Mail};
use queue::{Receiver, Sender};
use rtrb::{Consumer, Producer, RingBuffer};

use super::barrier::Barrier;
use super::batch::{Origin, Position, ReplyBatch, ReplyTarget, RequestBatch};
use super::heartbeat::Heartbeat;
use super::loans::{Handover, Loans};
use super::order::Sequencer;
use super::tied_slots::TiedSlots;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::stamp::Stamp;
use crate::base::timestamp::Timestamp;
use crate::engine::execute::Call;
use crate::persistence::snapshots::cut::Cut;
use crate::resp::ReplyBuffer;
use crate::runtime::io::wake::{Waker, Wakers};
use crate::runtime::process::allocator::measure;

/// Envelopes in one ring of a queue. A queue that needs more continues in another ring.
const RING_ENVELOPES: usize = 32;
/// A queue is full when the receiver has not confirmed this many bytes of requests, replies and pushes.
const QUEUE_MAX_BYTES: usize = 4 << 20;
/// A receiver confirms the envelopes that it has opened when they add up to this many bytes.
const CONFIRMED_AT_BYTES: usize = QUEUE_MAX_BYTES / 4;
/// About the memory of an envelope without its content.
const ENVELOPE_BYTES: usize = 2048;

/// What a core has of its exchange with one other core. A core has such a link to itself too.
struct Link<M> {
    /// What has been collected in this turn.
    outgoing: Option<Box<Envelope<M>>>,
    to: Sender<Box<Envelope<M>>>,
    from: Receiver<Box<Envelope<M>>>,
    /// This core's envelopes that the other has read.
    spares: Consumer<Box<Envelope<M>>>,
    /// Gives the other core its envelopes back.
    returns: Producer<Box<Envelope<M>>>,
    /// Collected or sent, and not confirmed yet.
    queued_bytes: usize,
    /// The part of `queued_bytes` that has been sent.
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
    /// By core.
    links: Vec<Link<M>>,
    pub order: Sequencer,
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
    /// The cores to which envelopes were sent since the last `release_spares`, and those that may have spares from before.
    recent: [CoreSet; 2],
    /// The core whose queue was full when something was last added to a full one.
    filled: Option<CoreId>,
    wakers: Wakers,
    pub barrier: Barrier,
    pub loans: Loans,
    pub tied_slots: TiedSlots,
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
        let (heartbeat, tied_slots) = (Heartbeat::new(count), TiedSlots::default());
        let freed_bytes: Arc<[AtomicI64]> = (0..count).map(|_| AtomicI64::new(0)).collect();
        let end = |(index, ((barrier, links), order))| Mesh {
            me: CoreId::new(index),
            cut: Cut::default(),
            state_version: 0,
            links,
            order,
            own_replies: ReplyBatch::default(),
            unconfirmed: CoreSet::default(),
            unread: CoreSet::default(),
            inbox: VecDeque::new(),
            addressed: CoreSet::default(),
            hops_count: 0,
            recent: Default::default(),
            filled: None,
            wakers: wakers.clone(),
            barrier,
            loans: Loans::new(CoreId::new(index), wakers.clone()),
            tied_slots: tied_slots.clone(),
            heartbeat: heartbeat.clone(),
            beats: None,
            gained_bytes: 0,
            freed_bytes: freed_bytes.clone(),
        };
        Barrier::build(count, &wakers)
            .into_iter()
            .zip(link_all(count))
            .zip(Sequencer::build(count))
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
        (0..self.links.len()).map(CoreId::new).filter(move |core| *core != me)
    }

    /// The envelope that collects what goes to `core`.
    #[inline(always)]
    fn envelope(&mut self, core: CoreId) -> &mut Envelope<M> {
        if self.links[core.index()].outgoing.is_none() {
            self.begin_envelope(core);
        }
        self.links[core.index()].outgoing.as_mut().expect("the envelope has been begun")
    }

    #[inline(never)]
    fn begin_envelope(&mut self, core: CoreId) {
        self.addressed.insert(core);
        let link = &mut self.links[core.index()];
        let spare = link.spares.pop().inspect(|spare| self.gained_bytes += spare.counted_bytes);
        link.outgoing = Some(spare.unwrap_or_default());
    }

    /// Whether `forward` can take another request for `core` in this turn.
    #[inline]
    pub fn can_forward(&self, core: CoreId) -> bool {
        self.links[core.index()].outgoing.as_ref().is_none_or(|envelope| envelope.requests.has_room())
    }

    /// Whether `forward` can take another request for every core in this turn.
    pub fn can_forward_to_all(&self) -> bool {
        self.addressed.iter().all(|core| self.can_forward(core))
    }

    /// Adds a request to the batch for `core`. Its reply has the place `sequence`. Returns true if the queue is full.
    #[inline]
    pub fn forward(&mut self, core: CoreId, call: &Call<'_>, sequence: u32, origin: Origin) -> bool {
        let position = Position { sequence, place: self.order.next_place(), step: 0, origin };
        let bytes = self.requests_for(core).push(call, position);
        self.count(core, bytes)
    }

    /// Adds a part of a split request to the batch for `core`: the call with only these of its arguments.
    pub fn forward_part(&mut self, core: CoreId, call: &Call<'_>, arguments: Range<usize>, position: Position) {
        let bytes = self.requests_for(core).push_some(call, arguments, position);
        self.count(core, bytes);
    }

    /// The batch for `core`, to which one request is about to be added.
    #[inline(always)]
    fn requests_for(&mut self, core: CoreId) -> &mut RequestBatch {
        self.hops_count += 1;
        let state_version = self.state_version;
        let envelope = self.envelope(core);
        if envelope.requests.is_empty() {
            envelope.checked_version = state_version;
        }
        &mut envelope.requests
    }

    /// Lets `write` add a reply to the batch for the clients of `core`, or to `own_replies`. It overtakes the messages of
    /// this turn. Returns about how many bytes it takes.
    #[inline]
    pub fn reply(&mut self, core: CoreId, target: ReplyTarget, write: impl FnOnce(&mut ReplyBuffer)) -> usize {
        let is_own = core == self.me;
        let replies = if is_own { &mut self.own_replies } else { &mut self.envelope(core).replies };
        let bytes = replies.push(target, write);
        if !is_own {
            self.hops_count += 1;
            self.count(core, bytes);
        }
        bytes
    }

    /// Tells a client of another core the stamp of its writes.
    #[inline]
    pub fn send_stamp(&mut self, client: ClientRef, stamp: Stamp) {
        self.envelope(client.core).stamps.push((client, stamp));
    }

    /// Whether messages for `core` have been collected in this turn.
    pub fn has_messages_for(&self, core: CoreId) -> bool {
        self.links[core.index()].outgoing.as_ref().is_some_and(|envelope| !envelope.messages.is_empty())
    }

    /// Sends a message that takes effect at the next place of this turn's batch.
    pub fn send(&mut self, core: CoreId, message: M) {
        let place = self.order.next_place();
        self.post(core, Due::AtPlace(place), message);
    }

    /// Sends messages that take effect at the same place of this turn's batch.
    pub fn multicast(&mut self, messages: impl IntoIterator<Item = (CoreId, M)>) {
        let place = self.order.next_place();
        messages.into_iter().for_each(|(core, message)| self.post(core, Due::AtPlace(place), message));
    }

    pub fn send_to_others(&mut self, message: impl Fn() -> M) {
        self.multicast(self.others().map(|core| (core, message())));
    }

    /// Sends a message that the receiver handles after all that any core has produced before `timestamp`.
    pub fn send_in_order(&mut self, core: CoreId, timestamp: Timestamp, message: M) {
        self.post(core, Due::InOrder(timestamp), message);
    }

    fn post(&mut self, core: CoreId, due: Due, message: M) {
        let bytes = message.queued_bytes();
        let envelope = self.envelope(core);
        envelope.messages.push(Letter { requests_before: envelope.requests.len(), due, message });
        if bytes > 0 {
            self.count(core, bytes);
        }
    }

    /// Counts bytes against the limit of the queue to `core`. Returns true if it is full.
    #[inline]
    pub fn count(&mut self, core: CoreId, bytes: usize) -> bool {
        self.links[core.index()].queued_bytes += bytes;
        let is_full = self.is_full(core);
        if is_full {
            self.filled = Some(core);
        }
        is_full
    }

    /// Whether the queue to `core` is above its limit.
    #[inline]
    pub fn is_full(&self, core: CoreId) -> bool {
        self.links[core.index()].queued_bytes > QUEUE_MAX_BYTES
    }

    /// Returns a core to whose full queue something has been added since the last call.
    #[inline]
    pub fn take_filled(&mut self) -> Option<CoreId> {
        self.filled.take()
    }

    /// Whether anything has been collected for other cores.
    #[inline]
    pub fn has_outgoing(&self) -> bool {
        !self.addressed.is_empty()
    }

    /// How many requests and replies have been collected for other cores.
    #[inline]
    pub fn hops_count(&self) -> usize {
        self.hops_count
    }

    /// Sends the collected envelopes, one to each core. `next_ns` is the lowest number under which this core may still
    /// produce something. `None`: nothing before its next reading.
    #[inline]
    pub fn flush(&mut self, next_ns: Option<u64>) {
        let mut woken = if self.has_outgoing() { self.send_envelopes() } else { CoreSet::default() };
        // Envelopes that were too new for the reading have left the set of senders.
        let next_ns = next_ns.or_else(|| (!self.unread.is_empty()).then_some(u64::MAX));
        let next_ns =
            self.inbox.front().map_or(next_ns, |(stamp, ..)| Some(next_ns.map_or(*stamp, |ns| ns.min(*stamp))));
        woken.extend(self.order.report(next_ns));
        // Only now: a core that wakes may take this core's CPU, and act on its envelope before the others have left.
        woken.iter().for_each(|core| self.wakers.wake(core));
        if let Some((now_ms, has_replicas)) = self.beats.take() {
            self.send_heartbeat(now_ms, has_replicas);
        }
    }

    /// Asks `lenders` for their keys, in a batch of its own. No envelope may be waiting to be sent. The loan has the
    /// number behind the batch's stamp.
    pub fn ask_for_loan(&mut self, lenders: CoreSet) {
        assert!(!self.has_outgoing(), "a loan has a batch of its own");
        let handover = self.loans.ask(lenders);
        lenders.iter().chain([self.me]).for_each(|core| self.envelope(core).handover = Some(handover.clone()));
        (0..2).for_each(|_| _ = self.order.next_place());
        self.send_envelopes().iter().for_each(|core| self.wakers.wake(core));
    }

    /// The stamp and the hand-over of the next collected envelope, if that is a loan.
    #[inline]
    pub fn next_loan(&self) -> Option<(u64, &Arc<Handover>)> {
        self.inbox.front().and_then(|(stamp, _, envelope)| Some((*stamp, envelope.handover.as_ref()?)))
    }

    /// Whether any collected envelope is a loan.
    #[inline]
    pub fn has_loan(&self) -> bool {
        self.inbox.iter().any(|(.., envelope)| envelope.handover.is_some())
    }

    /// Returns the receivers that must be woken.
    fn send_envelopes(&mut self) -> CoreSet {
        let (ticket, receivers) = (self.order.close_batch(), std::mem::take(&mut self.addressed));
        self.hops_count = 0;
        self.recent[0].extend(receivers);
        let (mut woken, mut quiet) = (CoreSet::default(), CoreSet::default());
        for core in receivers {
            let link = &mut self.links[core.index()];
            let mut envelope = link.outgoing.take().expect("an addressed core has an envelope");
            if link.queued_bytes > link.sent_bytes {
                link.queued_bytes += ENVELOPE_BYTES;
            }
            envelope.queued_bytes = link.queued_bytes - std::mem::replace(&mut link.sent_bytes, link.queued_bytes);
            let is_quiet = envelope.is_quiet() && link.queued_bytes < QUEUE_MAX_BYTES / 2;
            if is_quiet { &mut quiet } else { &mut woken }.insert(core);
            (envelope.cut, envelope.ticket) = (self.cut, Some(ticket.clone()));
            self.gained_bytes -= envelope.weigh();
            link.to.push(envelope);
        }
        self.order.publish(ticket, woken, quiet);
        woken
    }

    fn send_heartbeat(&self, now_ms: u64, has_replicas: bool) {
        for core in self.others() {
            if self.heartbeat.beat(core, now_ms, has_replicas) {
                self.wakers.wake(core);
            }
        }
    }

    /// Draws a reading, and collects the envelopes whose stamps are below it. All must be received before this core runs
    /// anything at that reading.
    pub fn collect(&mut self) {
        self.unread.extend(self.order.read());
        let (senders, order) = (std::mem::take(&mut self.unread), &self.order);
        let stamp_of = |envelope: &Envelope<M>| {
            order.stamp_of(envelope.ticket.as_deref()?).filter(|stamp| *stamp < order.reading())
        };
        for core in senders {
            let queue = &mut self.links[core.index()].from;
            while let Some(envelope) = queue.pop_if(|envelope| stamp_of(envelope).is_some()) {
                self.inbox.push_back((stamp_of(&envelope).expect("a stamp stays"), core, envelope));
            }
            if !queue.is_empty() {
                self.unread.insert(core);
            }
        }
        self.inbox.make_contiguous().sort_unstable_by_key(|(stamp, ..)| *stamp);
    }

    /// The requests of the collected envelopes, in order.
    pub fn collected_requests(&self) -> impl Iterator<Item = &RequestBatch> {
        self.inbox.iter().map(|(.., envelope)| &envelope.requests)
    }

    /// Returns the next of the collected envelopes, with its stamp and its sender. It should go to [`Mesh::give_back`]
    /// afterwards.
    #[inline]
    pub fn receive(&mut self) -> Option<(u64, CoreId, Box<Envelope<M>>)> {
        let (stamp, from, envelope) = self.inbox.pop_front()?;
        self.gained_bytes += envelope.counted_bytes;
        let link = &mut self.links[from.index()];
        link.queued_bytes -= envelope.confirmed_bytes;
        link.sent_bytes -= envelope.confirmed_bytes;
        link.opened_bytes += envelope.queued_bytes;
        if link.opened_bytes >= CONFIRMED_AT_BYTES {
            self.unconfirmed.insert(from);
        }
        Some((stamp, from, envelope))
    }

    /// Tells the senders of many opened envelopes that their queues have room again.
    #[inline]
    pub fn confirm(&mut self) {
        for core in std::mem::take(&mut self.unconfirmed) {
            let opened_bytes = std::mem::take(&mut self.links[core.index()].opened_bytes);
            self.envelope(core).confirmed_bytes += opened_bytes;
        }
    }

    /// Returns an envelope that has been read to its sender, unless that has enough spare ones.
    pub fn give_back(&mut self, sender: CoreId, mut envelope: Box<Envelope<M>>) {
        envelope.clear();
        let counted_bytes = envelope.weigh();
        if self.links[sender.index()].returns.push(envelope).is_ok() {
            self.gained_bytes -= counted_bytes;
        }
    }

    /// Frees the spare envelopes for the cores to which nothing was sent since the last call.
    pub fn release_spares(&mut self) {
        let [used, mut kept] = std::mem::take(&mut self.recent);
        for core in kept {
            let link = &mut self.links[core.index()];
            if !used.contains(core) {
                while let Ok(spare) = link.spares.pop() {
                    self.gained_bytes += spare.counted_bytes;
                }
                if link.to.is_empty() {
                    kept.remove(core);
                }
            }
        }
        kept.extend(used);
        self.recent[1] = kept;
    }

    /// Whether an envelope waits to be collected or received.
    #[inline]
    pub fn has_mail(&self) -> bool {
        !(self.unread.is_empty() && self.inbox.is_empty()) || self.order.has_mail()
    }

    /// Announces that this core is about to sleep. Returns false if an envelope has arrived meanwhile, or the barrier
    /// needs the core. It must not sleep then. At a meeting of the barrier or at a loan, envelopes do not count.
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
    pub fn end_wait(&mut self) {
        self.wakers.end_wait(self.me);
    }
}

/// Returns the links of each of `count` cores to each.
fn link_all<M>(count: usize) -> Vec<Vec<Link<M>>> {
    // By sender and receiver: the end of each that the sender has, and the end that the receiver has.
    let (mut sending, mut receiving) = (Vec::new(), Vec::new());
    for _ in 0..count * count {
        let ((to, from), (returns, spares)) = (queue::new(RING_ENVELOPES), RingBuffer::new(RING_ENVELOPES));
        sending.push(Some((to, spares)));
        receiving.push(Some((from, returns)));
    }
    let mut link = |own: usize, other: usize| {
        let ends = sending[own * count + other].take().zip(receiving[other * count + own].take());
        let ((to, spares), (from, returns)) = ends.expect("each end is taken once");
        Link { outgoing: None, to, from, spares, returns, queued_bytes: 0, sent_bytes: 0, opened_bytes: 0 }
    };
    (0..count).map(|own| (0..count).map(|other| link(own, other)).collect()).collect()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::base::client_ref::ClientRef;
    use crate::runtime::server::message::Message;

    type Mesh = crate::runtime::Mesh<Message>;
    type Envelope = Box<super::Envelope<Message>>;

    impl Mesh {
        fn take(&mut self) -> Option<(CoreId, Envelope)> {
            if self.inbox.is_empty() {
                self.collect();
            }
            self.receive().map(|(_, from, envelope)| (from, envelope))
        }
    }

    fn pushed(envelope: Envelope) -> Vec<Bytes> {
        envelope
            .messages
            .into_iter()
            .filter_map(|letter| if let Message::Push { bytes, .. } = letter.message { Some(bytes) } else { None })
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
        first.flush(None);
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
            first.flush(None);
            assert_eq!(first.take_filled(), (sent >= 8).then_some(second.me));
        }
        assert_eq!(std::iter::from_fn(|| second.take()).count(), 10);
        assert!(first.is_full(second.me));
        second.confirm();
        second.flush(None);
        assert!(first.take().is_some() && !first.is_full(second.me) && !first.has_outgoing());
    }

    #[test]
    fn threads_open_all_batches_in_one_order() {
        const BATCHES_COUNT: usize = 2000;
        let exchange = |mut mesh: Mesh| {
            let mut opened = Vec::new();
            for turn in 0.. {
                if turn < BATCHES_COUNT {
                    mesh.multicast((0..3).map(|core| (CoreId::new(core), Message::FreeMemory)));
                } else if opened.len() == 3 * BATCHES_COUNT {
                    break;
                } else {
                    std::thread::yield_now();
                }
                mesh.flush(None);
                mesh.collect();
                while let Some((stamp, from, envelope)) = mesh.receive() {
                    opened.push((stamp, from));
                    mesh.give_back(from, envelope);
                }
            }
            opened
        };
        let threads: Vec<_> =
            Mesh::build(3).unwrap().into_iter().map(|mesh| std::thread::spawn(move || exchange(mesh))).collect();
        let orders: Vec<_> = threads.into_iter().map(|thread| thread.join().unwrap()).collect();
        assert!(orders[0].is_sorted() && orders.iter().all(|order| *order == orders[0]));
    }

    #[test]
    fn envelopes_of_several_cores_are_opened_in_the_order_in_which_they_were_sent() {
        let mut ends = Mesh::build(4).unwrap();
        let mut last = ends.pop().unwrap();
        let senders: Vec<usize> = [2, 0, 1, 1, 2].into_iter().cycle().take(6 * RING_ENVELOPES).collect();
        for sender in &senders {
            let (channel, message) = (Bytes::new(), Bytes::new());
            ends[*sender].send(last.me, Message::Broadcast { channel, message, is_sharded: false });
            ends[*sender].flush(None);
        }
        let opened: Vec<usize> = std::iter::from_fn(|| last.take()).map(|(from, _)| from.index()).collect();
        assert_eq!(opened, senders);
    }

    #[test]
    fn an_envelope_is_used_again_until_its_queue_is_idle() {
        let Ok([mut first, mut second]) = <[Mesh; 2]>::try_from(Mesh::build(2).unwrap()) else { panic!() };
        let mut exchange = |first: &mut Mesh| {
            let ((), allocated_bytes) = measure(|| first.send(second.me, Message::FreeMemory));
            first.flush(None);
            let (from, envelope) = second.take().unwrap();
            second.give_back(from, envelope);
            allocated_bytes
        };
        assert!(exchange(&mut first) > 0);
        first.release_spares();
        assert_eq!(exchange(&mut first), 0);
        (0..2).for_each(|_| first.release_spares());
        assert_eq!(first.gained_bytes(), 0);
        assert!(exchange(&mut first) > 0);
    }

    #[test]
    fn who_waits_is_told_of_what_came_before() {
        let mut ends = Mesh::build(2).unwrap();
        let mut second = ends.pop().unwrap();
        let mut first = ends.pop().unwrap();
        assert!(second.begin_wait());
        first.send(CoreId::new(1), Message::Stop);
        first.flush(None);
        assert_eq!(second.wakers.take_wake_ups(second.me), 1);
        assert!(!second.begin_wait());
    }
}
