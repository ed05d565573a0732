//! How far the data of a shard's nodes are, so that elections can compare them.
//!
//! An offset counts the bytes of one history (`replication::history`). The same number in another history says nothing, so an offset
//! never stands alone here: it comes with the mark of its history, or it is one that its node has in common with its primary.

use std::cmp::Ordering;

use super::message::Header;
use crate::base::hex::HexId;

/// A replication id in eight bytes: the bus has no room for more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryMark(pub u64);

impl HistoryMark {
    /// The mark of a replication id: the same on every node.
    pub fn of(id: &HexId) -> HistoryMark {
        const MIX: u64 = 0x9E37_79B9_7F4A_7C15;
        let (parts, _) = id.as_bytes().as_chunks::<8>();
        HistoryMark(
            parts
                .iter()
                .fold(0, |mark: u64, part| (mark.rotate_left(23) ^ u64::from_be_bytes(*part)).wrapping_mul(MIX)),
        )
    }
}

/// A place in a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryPlace {
    pub history: HistoryMark,
    /// Bytes of the history before it.
    pub offset: u64,
}

impl HistoryPlace {
    /// Whether who has this has the other, too, as far as the two places tell.
    pub fn covers(&self, other: &HistoryPlace) -> bool {
        self.history == other.history && self.offset >= other.offset
    }
}

/// What a slotcore node tells its like in the header of each packet, besides what Redis's nodes tell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Kin {
    /// Where the node's data are, whether or not its present primary has this history. `None`: it has no data of this shard.
    pub place: Option<HistoryPlace>,
    /// A replica whose primary has failed: it acknowledges nothing more of what that primary sends.
    pub is_last_word: bool,
    /// A replica that will not ask for votes: it has no data, or they are too old.
    pub stands_back: bool,
    pub lifecycle: Lifecycle,
}

/// Where a slotcore node is between its start and its end. Earlier releases and other servers set none of these.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lifecycle {
    /// It is shutting down, so it takes over from no primary.
    pub is_leaving: bool,
    /// A primary that has started without its data, and waits for a replica to take over.
    pub has_lost_data: bool,
    /// Since its start it has been connected with all primaries that have slots, so the cluster is not starting.
    pub has_seen_all_primaries: bool,
    /// Since its start it has synchronised with a primary, so its data are not just those of an old file.
    pub has_synchronised: bool,
}

/// What a node says of its data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// How far it is in the history of its present primary; 0 when it does not have that history.
    pub offset: u64,
    pub place: Option<HistoryPlace>,
    pub is_last_word: bool,
    pub stands_back: bool,
}

impl Standing {
    /// As a packet has it.
    pub fn told(header: &Header) -> Standing {
        let Kin { place, is_last_word, stands_back, .. } = header.kin.unwrap_or_default();
        Standing { offset: header.offset, place, is_last_word, stands_back }
    }

    /// What clients are shown: a replica that has data of its shard can be read from while it waits for its new primary.
    pub fn shown_offset(&self) -> u64 {
        self.place.map_or(self.offset, |place| place.offset)
    }

    /// Who of two replicas of one primary has more.
    pub fn compare(&self, other: &Standing) -> Ordering {
        match (self.place, other.place) {
            (Some(own), Some(theirs)) if own.history == theirs.history => own.offset.cmp(&theirs.offset),
            _ => self.offset.cmp(&other.offset),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Random;

    fn place(history: u64, offset: u64) -> HistoryPlace {
        HistoryPlace { history: HistoryMark(history), offset }
    }

    #[test]
    fn offsets_of_different_histories_are_not_compared() {
        let in_step = Standing { offset: 10, place: Some(place(2, 10)), ..Standing::default() };
        let of_before = |offset| Standing { offset: 0, place: Some(place(1, offset)), ..Standing::default() };
        assert_eq!(in_step.compare(&of_before(1000)), Ordering::Greater);
        assert_eq!(of_before(1000).compare(&in_step), Ordering::Less);
        // What both had before a primary that neither has met.
        assert_eq!(of_before(1000).compare(&of_before(999)), Ordering::Greater);
        // Another server tells an offset alone.
        let stranger = Standing { offset: 11, ..Standing::default() };
        assert_eq!(in_step.compare(&stranger), Ordering::Less);
        assert!(place(1, 5).covers(&place(1, 5)) && !place(1, 5).covers(&place(1, 6)));
        assert!(!place(1, 5).covers(&place(2, 0)));
    }

    #[test]
    fn marks_tell_ids_apart() {
        let mut random = Random::new(1);
        let marks: std::collections::HashSet<u64> =
            (0..10_000).map(|_| HistoryMark::of(&HexId::random(&mut random)).0).collect();
        assert_eq!(marks.len(), 10_000);
    }
}
