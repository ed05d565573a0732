//! How a core takes envelopes from its queues, in the order of their stamps.

use std::sync::Arc;

use super::envelope::Content;
use super::{ENVELOPE_BYTES, Envelope, Mail, Mesh, QUEUE_MIN_BYTES};
use crate::base::core_id::CoreId;
use crate::runtime::cores::batch::RequestBatch;
use crate::runtime::cores::loans::Handover;

/// A receiver confirms the envelopes that it has opened when they add up to this many bytes.
const CONFIRMED_AT_BYTES: usize = QUEUE_MIN_BYTES / 2;

impl<M: Mail> Mesh<M> {
    /// Whether an envelope waits to be collected or received.
    #[inline]
    pub fn has_mail(&self) -> bool {
        !(self.unread.is_empty() & self.inbox.is_empty()) | self.order.has_mail()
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

    /// Returns the next of the collected envelopes, with its stamp and its sender. It should go to [`Mesh::recycle`]
    /// afterwards.
    #[inline]
    pub fn receive(&mut self) -> Option<(u64, CoreId, Box<Envelope<M>>)> {
        let (stamp, from, envelope) = self.inbox.pop_front()?;
        if let Some((.., next)) = self.inbox.front() {
            // Another core has written it, and with many cores it is too short to hide that wait itself.
            next.replies.prefetch();
            next.requests.prefetch();
        }
        self.gained_bytes += envelope.counted_bytes;
        self.sent_bytes -= envelope.counted_bytes;
        let link = &mut self.links[from.index()];
        link.queued_bytes -= envelope.confirmed_bytes;
        link.sent_bytes -= envelope.confirmed_bytes;
        self.note_opened(from, envelope.queued_bytes);
        if from != self.me {
            self.traffic.envelopes_count += 1;
            self.traffic.bytes += envelope.queued_bytes.saturating_sub(ENVELOPE_BYTES) as u64;
        }
        Some((stamp, from, envelope))
    }

    /// Counts bytes of a core that must be confirmed to it.
    #[inline]
    pub(super) fn note_opened(&mut self, from: CoreId, bytes: usize) {
        let link = &mut self.links[from.index()];
        link.opened_bytes += bytes;
        if link.opened_bytes >= CONFIRMED_AT_BYTES {
            self.unconfirmed.insert(from);
        }
    }

    /// Tells the senders of many opened envelopes that their queues have room again.
    #[inline]
    pub fn confirm(&mut self) {
        for core in std::mem::take(&mut self.unconfirmed) {
            let opened_bytes = std::mem::take(&mut self.links[core.index()].opened_bytes);
            self.envelope(core, Content::Other).confirmed_bytes += opened_bytes;
        }
    }

    /// Keeps an envelope that has been read, for this core's own sending.
    pub fn recycle(&mut self, envelope: Box<Envelope<M>>) {
        self.spares.put(envelope);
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
}
