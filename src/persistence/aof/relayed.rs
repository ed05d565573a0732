//! The replies of a core whose records reach the file through core 0's merge.
//!
//! A reply to a write waits until core 0 has confirmed the records so far. A reply to a read waits for the last change of its
//! slot, so that it shows nothing that the end of the process would undo. Unless `appendfsync` is `always`, it does not wait
//! long for that: a slow disk must not hold up reads. Positions count the bytes that the core has recorded.

use std::collections::VecDeque;

use super::changed_slots::ChangedSlots;
use super::recorder::KeyScope;
use crate::base::slot::Slot;
use crate::config::AppendFsync;

/// How far the records have come on core 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// They are written, or have waited for that too long.
    Merged,
    /// They are as safe as `appendfsync` requires.
    Safe,
}

/// One core's state. `R` is a reply.
pub struct RelayedReplies<R> {
    /// By [`Stage`]: the confirmed position, and the replies that wait, sorted by their positions.
    stages: [(u64, VecDeque<(u64, R)>); 2],
    changed: ChangedSlots,
}

impl<R> Default for RelayedReplies<R> {
    fn default() -> Self {
        RelayedReplies { stages: Default::default(), changed: ChangedSlots::default() }
    }
}

impl Stage {
    /// The stage that a reply about these keys waits for.
    pub fn of(keys: KeyScope, policy: AppendFsync) -> Stage {
        if matches!(keys, KeyScope::Read(_)) && policy != AppendFsync::Always { Stage::Merged } else { Stage::Safe }
    }
}

impl<R> RelayedReplies<R> {
    /// A request has changed keys of this slot, or of any, and the core has recorded up to `position`.
    pub fn note_change(&mut self, slot: Option<Slot>, position: u64) {
        self.changed.note(slot, position);
    }

    /// The position for which a reply about these keys must wait, or `None` if it may leave. The core has recorded up to
    /// `position`.
    #[inline]
    pub fn awaited_position(&self, policy: AppendFsync, keys: KeyScope, position: u64) -> Option<u64> {
        let awaited = match keys {
            KeyScope::Read(slot) => self.changed.position_of(slot),
            KeyScope::Write(slot @ Some(_)) if policy == AppendFsync::Always => self.changed.position_of(slot),
            KeyScope::Write(_) => position,
            KeyScope::None => return None,
        };
        (awaited > self.stages[Stage::of(keys, policy) as usize].0).then_some(awaited)
    }

    /// Keeps a reply until the records up to `position` have reached `stage`.
    pub fn hold(&mut self, stage: Stage, position: u64, reply: R) {
        let replies = &mut self.stages[stage as usize].1;
        replies.insert(replies.partition_point(|(other, _)| *other <= position), (position, reply));
    }

    /// The records up to `position` have reached `stage`.
    pub fn confirm(&mut self, stage: Stage, position: u64) {
        self.stages[..=stage as usize].iter_mut().for_each(|(confirmed, _)| *confirmed = position.max(*confirmed));
    }

    /// Takes the next reply that may leave.
    pub fn next_released(&mut self) -> Option<R> {
        let released = |(confirmed, replies): &mut (u64, VecDeque<(u64, R)>)| {
            replies.pop_front_if(|(position, _)| position <= confirmed)
        };
        self.stages.iter_mut().find_map(released).map(|(_, reply)| reply)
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
        let read = |slot| replies.awaited_position(AppendFsync::Always, KeyScope::Read(slot), 20);
        assert_eq!([first, second, other, None].map(read), [Some(10), Some(20), None, Some(20)]);
        replies.hold(Stage::Safe, 10, "write");
        replies.hold(Stage::Merged, 20, "read");
        replies.confirm(Stage::Merged, 20);
        assert_eq!([replies.next_released(), replies.next_released()], [Some("read"), None]);
        assert_eq!(replies.awaited_position(AppendFsync::Always, KeyScope::Read(first), 20), Some(10));
        replies.confirm(Stage::Safe, 10);
        assert_eq!(replies.next_released(), Some("write"));
    }
}
