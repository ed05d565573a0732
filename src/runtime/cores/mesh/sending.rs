//! What a core collects for the others during a turn, and how that leaves as a batch.

use std::ops::Range;

use super::envelope::Content;
use super::{Due, ENVELOPE_BYTES, Envelope, Letter, Mail, Mesh, QUEUE_MAX_BYTES, QUEUE_MIN_BYTES};
use crate::base::assertions::test_assert;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::timestamp::Timestamp;
use crate::engine::call::Call;
use crate::engine::write_log::ClientLsn;
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::{Admission, Position, ReplyTarget, RequestBatch, Series};

impl<M: Mail> Mesh<M> {
    /// The envelope that collects what goes to `core`.
    #[inline(always)]
    pub(super) fn envelope(&mut self, core: CoreId, content: Content) -> &mut Envelope<M> {
        self.links[core.index()].outgoing.get_or_insert_with(|| {
            self.addressed.insert(core);
            self.spares.take(content)
        })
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
    #[inline(never)]
    pub fn forward(
        &mut self,
        core: CoreId,
        call: &Call<'_>,
        sequence: u32,
        admission: Admission,
        series: Series,
    ) -> bool {
        let position = Position { sequence, place: self.order.next_place(), step: 0, admission };
        let bytes = self.requests_for(core).push(call, position, series);
        self.count(core, bytes)
    }

    /// Adds a part of a split request to the batch for `core`: the call with only these of its arguments.
    pub fn forward_part(&mut self, core: CoreId, call: &Call<'_>, arguments: Range<usize>, position: Position) {
        let bytes = self.requests_for(core).push_part(call, arguments, position);
        self.count(core, bytes);
    }

    /// The batch for `core`, to which one request is about to be added.
    #[inline(always)]
    fn requests_for(&mut self, core: CoreId) -> &mut RequestBatch {
        self.hops_count += 1;
        let state_version = self.state_version;
        let envelope = self.envelope(core, Content::Batch);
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
        let replies = if is_own { &mut self.own_replies } else { &mut self.envelope(core, Content::Batch).replies };
        let bytes = replies.push(target, write);
        if !is_own {
            self.hops_count += 1;
            self.count(core, bytes);
        }
        bytes
    }

    /// Tells a client of another core the LSN of its writes.
    #[inline]
    pub fn send_lsn(&mut self, lsn: ClientLsn) {
        self.envelope(lsn.client.core, Content::Other).lsns.push(lsn);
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
        messages.into_iter().for_each(|(core, message)| _ = self.post(core, Due::AtPlace(place), message));
    }

    /// Tells the other working cores something, at one place of this turn's batch. A resting standby core reads it when it
    /// next wakes, so it must need no answer. Returns that place.
    pub fn announce(&mut self, message: impl Fn() -> M) -> u32 {
        let place = self.order.next_place();
        for core in self.informed_cores().without(CoreSet::of(self.me)) {
            let is_resting = core.index() >= self.working_count();
            self.post(core, Due::AtPlace(place), message()).is_quiet |= is_resting;
        }
        place
    }

    /// Sends this core a message for a place that has been reserved last.
    pub fn send_to_self(&mut self, place: u32, message: M) {
        self.post(self.me, Due::AtPlace(place), message);
    }

    /// Sends a message to all other cores, also to those that rest.
    pub fn send_to_others(&mut self, message: impl Fn() -> M) {
        self.multicast(self.others().map(|core| (core, message())));
    }

    /// Sends a message that the receiver handles after all that any core has produced before `timestamp`.
    pub fn send_in_order(&mut self, core: CoreId, timestamp: Timestamp, message: M) {
        self.post(core, Due::InOrder(timestamp), message);
    }

    fn post(&mut self, core: CoreId, due: Due, message: M) -> &mut Letter<M> {
        let bytes = message.queued_bytes();
        if bytes > 0 {
            self.count(core, bytes);
        }
        let Envelope { messages, requests, .. } = self.envelope(core, Content::Other);
        messages.push(Letter { requests_before: requests.len(), is_quiet: message.is_quiet(), due, message });
        messages.last_mut().expect("a letter has just been added")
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
        let link = &self.links[core.index()];
        link.queued_bytes > link.max_bytes
    }

    /// Lets each queue of this core be full at so many bytes, but within 1 to 4 MiB.
    pub fn limit_queues(&mut self, max_bytes: usize) {
        self.links.iter_mut().for_each(|link| link.max_bytes = max_bytes.clamp(QUEUE_MIN_BYTES, QUEUE_MAX_BYTES));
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
        // A core with collected or unread envelopes is not idle.
        let is_idle = self.order.is_idle() && next_ns.is_none() && self.beats.is_none();
        test_assert!(!self.order.is_idle() || self.unread.is_empty() && self.inbox.is_empty());
        if !is_idle || self.has_outgoing() || !self.to_wake.is_empty() {
            self.flush_now(next_ns);
        }
    }

    #[inline(never)]
    fn flush_now(&mut self, next_ns: Option<u64>) {
        let mut woken = if self.has_outgoing() { self.send_envelopes() } else { CoreSet::default() };
        // Envelopes that were too new for the reading have left the set of senders.
        let next_ns = next_ns.or_else(|| (!self.unread.is_empty()).then_some(u64::MAX));
        let next_ns =
            self.inbox.front().map_or(next_ns, |(stamp, ..)| Some(next_ns.map_or(*stamp, |ns| ns.min(*stamp))));
        woken.extend(self.order.report(next_ns));
        woken.extend(std::mem::take(&mut self.to_wake));
        // Only now: a core that wakes may take this core's CPU, and act on its envelope before the others have left.
        self.wakers.wake_all(woken);
        if let Some((now_ms, has_replicas)) = self.beats.take() {
            self.send_heartbeat(now_ms, has_replicas);
        }
    }

    /// Asks `lenders` for their keys, in a batch of its own. No envelope may be waiting to be sent. The loan has the
    /// number behind the batch's stamp, and the requests that it postpones have the next one.
    pub fn ask_for_loan(&mut self, lenders: CoreSet) {
        assert!(!self.has_outgoing(), "a loan has a batch of its own");
        let handover = self.loans.ask(lenders);
        lenders
            .iter()
            .chain([self.me])
            .for_each(|core| self.envelope(core, Content::Other).handover = Some(handover.clone()));
        (0..3).for_each(|_| _ = self.order.next_place());
        self.send_envelopes().iter().for_each(|core| self.wakers.wake(core));
    }

    /// Returns the receivers that must be woken.
    fn send_envelopes(&mut self) -> CoreSet {
        let (ticket, receivers) = (self.order.close_batch(), std::mem::take(&mut self.addressed));
        self.hops_count = 0;
        let (mut woken, mut quiet) = (CoreSet::default(), CoreSet::default());
        for core in receivers {
            let link = &mut self.links[core.index()];
            let mut envelope = link.outgoing.take().expect("an addressed core has an envelope");
            if link.queued_bytes > link.sent_bytes {
                link.queued_bytes += ENVELOPE_BYTES;
            }
            envelope.queued_bytes = link.queued_bytes - std::mem::replace(&mut link.sent_bytes, link.queued_bytes);
            let is_quiet = envelope.is_quiet() && link.queued_bytes < link.max_bytes / 2;
            if is_quiet { &mut quiet } else { &mut woken }.insert(core);
            (envelope.cut, envelope.ticket) = (self.cut, Some(ticket.clone()));
            self.sent_bytes += envelope.weigh();
            self.gained_bytes -= envelope.counted_bytes;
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

    /// Frees the spare envelopes that were not needed since the last call.
    pub fn release_spares(&mut self) {
        self.spares.release_unused();
    }
}
