//! How far the cores have applied the primary's stream.
//!
//! Core 0 takes the stream block by block. It applies its own part at once, and sends each other core its part as a
//! batch. The node has applied the stream up to the first block of which a batch is still to be applied.

use std::collections::VecDeque;

/// No more is received while batches keep more memory than this.
const UNAPPLIED_BYTES_MAX: u64 = 16 << 20;
/// Receiving goes on below this. It is near the limit, because it also ends the short pauses that have other causes, and
/// what a replica has not received is lost if its primary fails.
const RESUME_BYTES: u64 = UNAPPLIED_BYTES_MAX - (1 << 20);

/// Names a block of which batches were sent. Places cannot, because a new stream may repeat them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

/// A block that some cores have not applied.
struct Unapplied {
    ticket: Ticket,
    /// The place of its first byte.
    begin: u64,
    memory_bytes: u64,
    batches_count: usize,
}

/// What is on its way to the cores.
#[derive(Default)]
pub struct Applying {
    /// The oldest first.
    blocks: VecDeque<Unapplied>,
    last_ticket: Ticket,
    /// The memory of `blocks`.
    unapplied_bytes: u64,
    /// Nothing is received for now.
    is_paused: bool,
}

impl Applying {
    /// A stream begins or goes on.
    pub(super) fn begin(&mut self) {
        self.is_paused = false;
    }

    /// Cores are sent `batches_count` batches, at least one, of the block that begins at the place `begin`. The block and
    /// its batches keep `memory_bytes` until the last one is applied.
    pub fn sent(&mut self, begin: u64, memory_bytes: u64, batches_count: usize) -> Ticket {
        self.last_ticket.0 += 1;
        self.unapplied_bytes += memory_bytes;
        self.blocks.push_back(Unapplied { ticket: self.last_ticket, begin, memory_bytes, batches_count });
        self.last_ticket
    }

    /// A core has applied its batch of this block.
    pub fn applied(&mut self, ticket: Ticket) {
        let Ok(index) = self.blocks.binary_search_by_key(&ticket, |block| block.ticket) else { return };
        let block = &mut self.blocks[index];
        block.batches_count -= 1;
        if block.batches_count == 0 {
            self.unapplied_bytes -= block.memory_bytes;
            self.blocks.remove(index);
        }
    }

    /// Up to where all cores have applied the stream, if it has come up to `end`.
    pub fn place(&self, end: u64) -> u64 {
        self.blocks.front().map_or(end, |block| block.begin.min(end))
    }

    /// Whether some core has not applied everything that it was sent.
    #[inline]
    pub fn is_behind(&self) -> bool {
        !self.blocks.is_empty()
    }

    /// The memory of the blocks that cores have still to apply.
    pub fn unapplied_bytes(&self) -> u64 {
        self.unapplied_bytes
    }

    /// Whether receiving must pause. `aside_bytes` wait on core 0.
    pub fn is_full(&self, aside_bytes: usize) -> bool {
        self.unapplied_bytes.max(aside_bytes as u64) >= UNAPPLIED_BYTES_MAX
    }

    /// Whether receiving may go on after a pause.
    pub fn has_room(&self, aside_bytes: usize) -> bool {
        self.unapplied_bytes.max(aside_bytes as u64) < RESUME_BYTES
    }

    #[inline]
    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Returns true if this is a change.
    pub fn set_paused(&mut self, is_paused: bool) -> bool {
        std::mem::replace(&mut self.is_paused, is_paused) != is_paused
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_place_is_that_of_the_oldest_block_with_a_batch_to_apply() {
        let mut applying = Applying::default();
        let [first, second, third] =
            [(100, 2), (200, 1), (300, 1)].map(|(begin, count)| applying.sent(begin, 1, count));
        for (ticket, place) in [(first, 100), (second, 100), (first, 300), (third, 400)] {
            assert!(applying.is_behind());
            applying.applied(ticket);
            assert_eq!(applying.place(400), place);
        }
        assert!(!applying.is_behind());
    }

    #[test]
    fn a_block_counts_as_a_whole_until_its_last_batch_is_applied() {
        let mut applying = Applying::default();
        let ticket = applying.sent(0, UNAPPLIED_BYTES_MAX, 2);
        applying.applied(ticket);
        assert!(applying.is_full(0));
        applying.applied(ticket);
        assert!(applying.has_room(0));
    }

    #[test]
    fn a_pause_for_another_cause_ends_although_a_slow_core_is_far_behind() {
        let mut applying = Applying::default();
        applying.sent(0, 14 << 20, 1);
        assert!(applying.has_room(0) && !applying.has_room(16 << 20));
    }
}
