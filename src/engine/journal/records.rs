//! The units of one core on their way to core 0, each with its timestamp. `merge` puts those of all cores in one order.

use super::KEPT_BYTES_MAX;
use crate::base::timestamp::{PartOf, Timestamp};
use crate::base::vectors;

/// What the bytes of an entry are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Commands that are a unit each.
    Commands,
    /// Several commands that are one unit.
    Transaction,
    /// What this core has recorded of a split request, and whether that is a single command.
    Part { of: PartOf, is_single: bool },
}

/// Describes some bytes of [`Records`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub timestamp: Timestamp,
    pub kind: Kind,
    /// The database that must be selected before the commands, and the one that is after them. `None` if they need none.
    pub databases: Option<(u16, u16)>,
    pub is_for_log: bool,
    pub is_for_file: bool,
}

/// Recorded commands without the MULTI, EXEC and SELECT around them.
#[derive(Clone, Default)]
pub struct Records {
    bytes: Vec<u8>,
    /// Each with the end of its bytes.
    entries: Vec<(Entry, usize)>,
}

impl Records {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The sizes of the allocations, in bytes.
    pub fn allocations(&self) -> [usize; 2] {
        [self.bytes.capacity(), self.entries.capacity() * size_of::<(Entry, usize)>()]
    }

    /// The sum of these sizes.
    pub fn memory_bytes(&self) -> usize {
        self.allocations().iter().sum()
    }

    pub(super) fn push(&mut self, entry: Entry, commands: &[u8]) {
        self.bytes.extend_from_slice(commands);
        match self.entries.last_mut() {
            // What a core runs for its own clients in one turn has one timestamp.
            Some((last, end)) if *last == entry && entry.kind == Kind::Commands => *end = self.bytes.len(),
            _ => self.entries.push((entry, self.bytes.len())),
        }
    }

    /// The entry with this index, and its commands.
    #[inline]
    pub(super) fn get(&self, index: usize) -> Option<(&Entry, &[u8])> {
        let (entry, end) = self.entries.get(index)?;
        let begin = self.entries.get(index.wrapping_sub(1)).map_or(0, |(_, end)| *end);
        Some((entry, &self.bytes[begin..*end]))
    }

    /// Starts to load the commands of the entry with this index, and the entries behind it. The merge reads the records
    /// of more cores than the CPU can follow by itself.
    #[inline]
    pub(super) fn prefetch(&self, index: usize) {
        self.get(index).inspect(|(_, commands)| vectors::prefetch_beginning(commands));
        self.entries.get(index + 2).inspect(|later| vectors::prefetch(std::ptr::from_ref(*later).cast()));
    }

    /// Takes all entries. Small buffers stay for the next ones.
    pub(super) fn take(&mut self) -> Records {
        if self.memory_bytes() > KEPT_BYTES_MAX {
            return std::mem::take(self);
        }
        let taken = self.clone();
        self.clear();
        taken
    }

    /// Removes all entries, and frees large buffers.
    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.entries.clear();
        if self.memory_bytes() > KEPT_BYTES_MAX {
            *self = Records::default();
        }
    }
}
