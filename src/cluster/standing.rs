//! How far the data of a shard's nodes are, so that elections can compare them.
//!
//! An offset counts the bytes of one history (`replication::history`). The same number in another history says nothing, so an offset
//! never stands alone here: it comes with the mark of its history, or it is one that its node has in common with its primary.

use std::num::NonZeroU16;

use super::message::Header;
use super::sync::map::Version;
use crate::base::leadership::{Condition, DataCopy, HistoryMark, HistoryPlace};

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
    /// Which rules the node follows.
    pub revision: u8,
    /// The version of the shard map that it knows.
    pub map_version: Version,
    /// It has the setting `replication-mode sync`.
    pub wants_sync: bool,
    /// `None` in a packet without a sender.
    pub process: Option<ProcessMark>,
}

/// A random number that tells two processes with one node id apart. The header has no room for a longer one.
pub type ProcessMark = NonZeroU16;

/// The rules that this release follows. From 6 on, a voter's gossip shows a primary that it has voted for a successor.
pub const REVISION: u8 = 6;
/// The revision of 0.15. `auth` refuses a node with a lower one.
pub const REVISION_MIN: u8 = 5;

/// What nodes.conf says of this node's data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoredData {
    /// Of a primary with replicas: the replication history that it writes, or was writing when it went down.
    pub last_history: Option<HistoryMark>,
    /// This replica of a group has stopped while its primary went on, and has not synchronised since.
    pub is_outlived: bool,
}

/// Where a slotcore node is between its start and its end. Other servers set none of these.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lifecycle {
    /// It is shutting down, so it takes over from no primary.
    pub is_leaving: bool,
    /// A primary that has started from files which may lack writes, and waits for a replica that has them.
    pub has_lost_data: bool,
    /// Since its start it has been connected with all primaries that have slots, so the cluster is not starting.
    pub has_seen_all_primaries: bool,
    /// Since its start it has synchronised with a primary, so its data are not just those of an old file.
    pub has_synchronised: bool,
    /// A replica that loads its primary's snapshot, or has failed to.
    pub is_loading: bool,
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

    /// A replica's data, as far as its packets tell. A halted replica looks like one without data.
    pub fn copy(&self, lifecycle: Lifecycle) -> DataCopy {
        let condition = match (self.place, lifecycle.has_synchronised, self.stands_back) {
            _ if lifecycle.is_loading => Condition::Loading,
            (_, true, false) => Condition::Current,
            (Some(_), true, true) => Condition::Outdated,
            (Some(_), false, _) => Condition::Unsynchronised,
            (None, ..) => Condition::Missing,
        };
        DataCopy { condition, place: self.place, primary_offset: self.offset }
    }
}
