//! What a core publishes for core 0's `merge`: slices of its journal, and where each unit in them stands in the order.

use std::ops::Range;

use bytes::Bytes;

use super::stream::Readers;
use crate::base::lsn::Lsn;
use crate::base::timestamp::{PartOf, Timestamp};

/// What the bytes of a unit are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Commands that are a unit each.
    Commands,
    /// Several commands that are one unit.
    Transaction,
    /// What this core has recorded of a split request, and whether that is a single command.
    Part { of: PartOf, is_single: bool },
}

/// Describes recorded commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub timestamp: Timestamp,
    pub kind: Kind,
    /// The database that must be selected before the commands, and the one that is after them. `None` if they need none.
    /// Only the log gets such commands.
    pub databases: Option<(u16, u16)>,
    pub readers: Readers,
}

/// Commands in a run, without the MULTI, EXEC and SELECT around them.
pub(super) struct Unit {
    pub entry: Entry,
    pub range: Range<usize>,
}

/// Consecutive units of one core, at least one. The merge takes them as a whole, and reads them where that core has written them.
pub struct Run {
    pub(super) bytes: Bytes,
    pub(super) units: Vec<Unit>,
}

/// One item of what a core publishes.
pub enum Record {
    Run(Run),
    /// The batch of writes with this LSN has no more units.
    BatchEnd(Timestamp, Lsn),
}

impl Record {
    /// The size of the allocation that goes to core 0 with the record. The commands stay in the chunks of their journal.
    #[inline]
    pub fn allocated_bytes(&self) -> usize {
        if let Record::Run(run) = self { run.units.capacity() * size_of::<Unit>() } else { 0 }
    }

    /// The memory that is needed until the record has been merged.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        let commands_bytes = if let Record::Run(run) = self { run.bytes.len() } else { 0 };
        size_of::<Record>() + self.allocated_bytes() + commands_bytes
    }
}
