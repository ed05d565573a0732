//! A member of an in-sync set: one copy of a shard's data on one node.

use std::fmt;

use super::hex::HexId;
use super::random::Random;

/// Names the data of a node for as long as they have all that the node has acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyId(u64);

impl CopyId {
    /// Names no data.
    pub const NONE: CopyId = CopyId(0);

    pub fn random(random: &mut Random) -> CopyId {
        CopyId(random.next_u64().max(1))
    }

    /// Reads what `Display` writes: hexadecimal digits.
    pub fn parse(text: &str) -> Option<CopyId> {
        u64::from_str_radix(text, 16).ok().map(CopyId)
    }
}

impl fmt::Display for CopyId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:x}", self.0)
    }
}

/// A node with certain data. The same node with other data is another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    pub node: HexId,
    pub copy: CopyId,
}
