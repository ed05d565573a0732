//! The replies of a core whose records reach the file through core 0's merge.
//!
//! A reply to a write waits until core 0 has confirmed the records so far. A reply to a read waits for the last change of its
//! slot, so that it shows nothing that the end of the process would undo. Positions count the bytes that the core has recorded.

use std::collections::VecDeque;

use super::changed_slots::ChangedSlots;
use super::recorder::KeyScope;
use crate::base::slot::Slot;

/// One core's state. `R` is a reply.
pub struct RelayedReplies<R> {
    /// Sorted by the positions that they wait for.
    replies: VecDeque<(u64, R)>,
    changed: ChangedSlots,
    confirmed_position: u64,
}

impl<R> Default for RelayedReplies<R> {
    fn default() -> Self {
        RelayedReplies { replies: VecDeque::new(), changed: ChangedSlots::default(), confirmed_position: 0 }
    }
}

impl<R> RelayedReplies<R> {
    /// A request has changed keys of this slot, or of any, and the core has recorded up to `position`.
    pub fn note_change(&mut self, slot: Option<Slot>, position: u64) {
        self.changed.note(slot, position);
    }

    /// Whether replies to reads may have to wait.
    #[inline]
    pub fn holds_reads(&self) -> bool {
        self.changed.position_of(None) > self.confirmed_position
    }

    /// The position for which a reply about these keys must wait, or `None` if it may leave. The core has recorded up to
    /// `position`.
    pub fn awaited_position(&self, keys: KeyScope, position: u64) -> Option<u64> {
        let awaited = match keys {
            KeyScope::Read(slot) => self.changed.position_of(slot),
            KeyScope::Write(_) => position,
            KeyScope::None => return None,
        };
        (awaited > self.confirmed_position).then_some(awaited)
    }

    /// Keeps a reply until `position` is confirmed.
    pub fn hold(&mut self, position: u64, reply: R) {
        let place = self.replies.partition_point(|(other, _)| *other <= position);
        self.replies.insert(place, (position, reply));
    }

    /// Core 0 has confirmed the records up to `position`.
    pub fn confirm(&mut self, position: u64) {
        self.confirmed_position = self.confirmed_position.max(position);
    }

    /// Takes the next reply that may leave.
    pub fn next_released(&mut self) -> Option<R> {
        self.replies.pop_front_if(|(position, _)| *position <= self.confirmed_position).map(|(_, reply)| reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_waits_only_for_the_last_change_of_its_slot() {
        let (mut replies, [first, second, other]) = (RelayedReplies::default(), [1, 2, 3].map(|n| Some(Slot::new(n))));
        replies.note_change(first, 10);
        replies.note_change(second, 20);
        let awaited = [first, second, other, None].map(|slot| replies.awaited_position(KeyScope::Read(slot), 20));
        assert_eq!(awaited, [Some(10), Some(20), None, Some(20)]);
        replies.hold(20, "write");
        replies.hold(10, "read");
        replies.confirm(10);
        assert_eq!([replies.next_released(), replies.next_released()], [Some("read"), None]);
        assert!(replies.holds_reads());
        replies.confirm(20);
        assert!(replies.next_released() == Some("write") && !replies.holds_reads());
    }
}
