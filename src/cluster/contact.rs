//! What this node knows of another one beside nodes.conf: its links, when it was heard, and what it has said.

use super::clones::LastProcess;
use super::group::GroupContact;
use super::machine::{LinkId, Now};
use super::message::Header;
use super::node::{ClusterNode, Epoch, NodeFlags};
use super::round_trips::RoundTrips;
use super::standing::{Lifecycle, REVISION_MIN, Standing};
use super::sync::map::Version;
use crate::base::hex::HexId;

/// Whether another member knows this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Acquaintance {
    /// It has shown that it does, or it comes from nodes.conf.
    #[default]
    Mutual,
    /// This node knows it from gossip, and it has not shown that yet.
    Heard,
    /// This node has met it, and it has not shown that yet.
    Met(Meeting),
}

/// A meeting that may be one-sided.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Meeting {
    /// When it began or was last repeated, in monotonic milliseconds.
    pub since_ms: u64,
    pub repeats_count: u8,
    /// The other node's current epoch, as long as it has not changed and that node has named no other node.
    pub lone_epoch: Option<Epoch>,
    /// No link to the other node has broken since, so it has not been reset or told to forget this one.
    pub is_unbroken: bool,
}

/// What this node has of another besides what is kept in nodes.conf: links, and when it was last heard. Moments are monotonic
/// milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contact {
    /// When it became known.
    pub created_ms: u64,
    /// The connection that this node has opened to it, and the one that it has opened to this node.
    pub link: Option<LinkId>,
    pub inbound: Option<LinkId>,
    /// When the ping was sent that is still without an answer.
    pub ping_sent_ms: Option<u64>,
    /// When the last ping was sent, whether or not one was awaited already.
    pub pinged_ms: u64,
    /// Of the last ping that it has answered: when that was sent.
    pub answered_ms: u64,
    /// When its last answer to this node has come: a pong, or a receipt while it is busy.
    pub replied_ms: Option<u64>,
    /// How long its answers take.
    pub(super) round_trips: RoundTrips,
    /// When it last answered, as far as this node knows.
    pub pong_ms: u64,
    /// When anything last came from it.
    pub data_ms: u64,
    /// When gossip last said that it has answered all pings of another node.
    pub vouched_ms: u64,
    /// When it was first heard to be a primary, after it was a replica.
    pub leads_since_ms: Option<u64>,
    /// When it was found failing.
    pub failed_ms: u64,
    /// Of a replica that this node has voted for: until when it may take over. Its siblings get no vote before.
    pub backed_until_ms: u64,
    /// How far its data are, as clients are shown it; 0 when it never said.
    pub offset: u64,
    /// The latest epoch that it knows of, as it said last.
    pub current_epoch: Epoch,
    /// What it says of them.
    pub standing: Standing,
    /// Since when it, a primary with slots, has had no replica that works.
    pub orphaned_ms: Option<u64>,
    /// Primaries that say that it does not answer, each with the moment of its last word.
    pub reports: Vec<(HexId, u64)>,
    /// The number of the last ping whose gossip named it.
    pub gossiped_in: u64,
    /// When it was let in by order: what others were told before, to forget it, does not count.
    pub let_in_ms: Option<u64>,
    pub acquaintance: Acquaintance,
    /// What its last packet said of its start and its end.
    pub lifecycle: Lifecycle,
    pub last_process: LastProcess,
    /// Its last ping or pong said that this node has the flag FAIL there.
    pub sees_me_failed: bool,
    /// Its last ping or pong said that it has no keys. This node's own entry has that fact too.
    pub is_empty: bool,
    /// When the ping was sent whose answer has confirmed this node's slots. `None` if it has objected since.
    pub confirmed_ms: Option<u64>,
    /// Since its last answer, it has named another owner for slots that this node still claims.
    pub has_corrected_me: bool,
    /// It is a slotcore node.
    pub is_kin: bool,
    /// Its gossip would tell this node of a vote against it. Redis, Valkey and slotcore 0.15 do not.
    pub shows_votes: bool,
    /// A packet has come from it since this node's start, so the kind of server is known.
    pub has_spoken: bool,
    /// What it has said about `replication-mode sync`. `None` if it is another server, or has not spoken yet.
    pub sync: Option<SyncContact>,
    /// What it has said as a member of this node's failover group. `None` before its first ping or pong.
    pub group: Option<GroupContact>,
    /// It is Valkey 8 or later.
    pub is_valkey: bool,
    /// It understands extensions of pings.
    pub takes_extensions: bool,
}

/// What another node has said about `replication-mode sync`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SyncContact {
    /// The version of its shard map.
    pub version: Version,
    /// It has the setting.
    pub is_wanted: bool,
    /// The version that this node last told it of, and when, in monotonic milliseconds.
    pub told: (Version, u64),
}

impl Contact {
    /// From now on it is given the time to answer that others are.
    pub fn begin(&mut self, now_ms: u64) {
        (self.created_ms, self.pong_ms, self.data_ms) = (now_ms, now_ms, now_ms);
    }

    /// Whether all pings have their answers, or count as lost.
    pub(super) fn has_no_ping_in_flight(&self, now_ms: u64) -> bool {
        self.ping_sent_ms.is_none() && self.round_trips.is_drained(now_ms)
    }

    /// Whether its pings use Valkey's numbers for extensions. Redis 8 gives the same numbers another meaning.
    pub(super) fn has_valkey_extensions(&self) -> bool {
        self.is_kin || self.is_valkey
    }

    /// Whether it follows a failover in a shard without slots, as the old primary or as the source of a move.
    /// `None` while that is not known.
    pub(super) fn follows_empty_shards(&self) -> Option<bool> {
        self.has_spoken.then_some(self.is_kin || self.is_valkey)
    }

    /// Notes which kind of server a packet comes from.
    pub(super) fn note_server(&mut self, header: &Header) {
        (self.is_kin, self.is_valkey) = (header.kin.is_some(), header.flags.has(NodeFlags::VALKEY));
        self.shows_votes = header.kin.is_some_and(|kin| kin.revision > REVISION_MIN);
        self.has_spoken = true;
        let told = self.sync.unwrap_or_default().told;
        self.sync = header.kin.map(|kin| SyncContact { version: kin.map_version, is_wanted: kin.wants_sync, told });
        self.takes_extensions |= self.has_valkey_extensions();
        let mark = header.kin.and_then(|kin| kin.process);
        if self.last_process.mark != mark {
            self.last_process = LastProcess { mark, ..LastProcess::default() };
        }
    }

    /// This process stood still and has not looked: what the node owes it, it owes from now on.
    pub(super) fn hear_anew(&mut self, now_ms: u64) {
        self.ping_sent_ms = self.ping_sent_ms.map(|_| now_ms);
        (self.pong_ms, self.data_ms) = (now_ms, now_ms);
    }
}

impl ClusterNode {
    /// Whether it has failed, and no member has said since that it answers. The flag itself stays until it answers this node.
    pub(super) fn is_down_for_all(&self) -> bool {
        self.has_failed() && self.contact.vouched_ms <= self.contact.failed_ms
    }

    /// Whether it is this node, or has spoken as a slotcore node.
    pub(super) fn is_slotcore(&self) -> bool {
        self.is_myself() || self.contact.sync.is_some()
    }

    /// A ping has been sent, or something that would have been one; the time of an earlier one without an answer stays.
    pub(super) fn note_ping(&mut self, now: Now) {
        self.contact.pinged_ms = now.ms;
        if self.contact.ping_sent_ms.is_none() {
            self.contact.ping_sent_ms = Some(now.ms);
            self.ping_sent = now.unix;
        }
    }
}
