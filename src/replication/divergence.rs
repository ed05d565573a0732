//! How much of its own stream a former primary discards when it copies its successor.
//!
//! The successor's snapshot names the place at which it has left the old history (`Fork`). Whatever the former primary has
//! written behind that place is in no other copy.

use std::fmt;

use crate::base::hex::HexId;

/// The last place that a history shares with the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fork {
    /// The id of the earlier history.
    pub id: HexId,
    pub offset: u64,
}

impl Fork {
    /// Reads what `Display` writes.
    pub fn parse(text: &str) -> Option<Fork> {
        let (id, offset) = text.split_once(' ')?;
        Some(Fork { id: HexId::parse(id.as_bytes())?, offset: offset.parse().ok()? })
    }
}

impl fmt::Display for Fork {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}", self.id, self.offset)
    }
}

/// What a node has written as a primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnWrites {
    pub id: HexId,
    /// The offset behind the last write. After a crash, a lower bound of it.
    pub end: u64,
    /// Where that history has begun.
    pub fork: Option<Fork>,
}

impl OwnWrites {
    /// The bytes of the stream that a history with this fork lacks. 0 if the two are not known to be related.
    pub fn bytes_missing_in(&self, other: Fork) -> u64 {
        let common_offset = match self.fork {
            _ if other.id == self.id => other.offset,
            // Both nodes have taken over from the same primary.
            Some(own) if own.id == other.id => own.offset,
            _ => self.end,
        };
        self.end.saturating_sub(common_offset)
    }
}

/// What a node remembers of its earlier histories.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lineage {
    /// After a crash: an offset that the append-only files have reached, with its history. It holds until the data are replaced.
    pub files_reach: Option<(HexId, u64)>,
    /// The offset behind the last write of a client. Keys that expire or are evicted after it are no loss.
    pub last_write_end: u64,
    /// Of a replica that has been a primary, until it has synchronised.
    pub own_writes: Option<OwnWrites>,
    /// `discarded_write_bytes`.
    pub discarded_bytes: u64,
}

impl Lineage {
    /// The node's data have been replaced by a snapshot with this fork. Logs and counts what is lost by that.
    pub fn note_full_sync(&mut self, fork: Option<Fork>) {
        self.files_reach = None;
        let lost_bytes = self.own_writes.take().zip(fork).map_or(0, |(own, fork)| own.bytes_missing_in(fork));
        if lost_bytes > 0 {
            self.discarded_bytes += lost_bytes;
            tracing::warn!(
                "This node has discarded at least {lost_bytes} bytes of writes that it took as a master. Its successor had \
                 not received them."
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_writes_behind_a_common_place_count() {
        let [first, own, other] = b"123".map(|digit| HexId::parse(&[digit; 40]).unwrap());
        let writes = OwnWrites { id: own, end: 500, fork: Some(Fork { id: first, offset: 100 }) };
        let missing = |id, offset| writes.bytes_missing_in(Fork::parse(&Fork { id, offset }.to_string()).unwrap());
        assert_eq!([missing(own, 420), missing(own, 500), missing(own, 514)], [80, 0, 0]);
        assert_eq!([missing(first, 90), missing(other, 90)], [400, 0]);
    }
}
