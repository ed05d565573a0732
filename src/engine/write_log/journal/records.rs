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

/// Commands in a slice, without the MULTI, EXEC and SELECT around them.
pub struct Unit {
    pub(super) entry: Entry,
    pub(super) range: Range<usize>,
    /// No later unit lies in the same slice.
    pub(super) ends_slice: bool,
}

/// One item of what a core publishes.
pub enum Record {
    /// The bytes of the units that follow.
    Slice(Bytes),
    Unit(Unit),
    /// The batch of writes with this LSN has no more units.
    BatchEnd(Timestamp, Lsn),
}

impl Record {
    /// The memory that is needed until the record has been merged.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        if let Record::Slice(slice) = self { slice.len() } else { size_of::<Record>() }
    }
}
