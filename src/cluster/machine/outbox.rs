//! What follows from a rule: effects on other parts, packets, and actions for the caller.

use super::{Action, LinkId, Now};
use crate::base::hex::HexId;
use crate::cluster::message::Message;
use crate::cluster::sync::map::ShardMap;

/// Every part writes here, so the fields are open. `effects` and `packets` are empty between two rules.
#[derive(Clone, Default)]
pub(super) struct Outbox {
    pub effects: Vec<Effect>,
    pub packets: Vec<Packet>,
    pub actions: Vec<Action>,
    /// This node has another role or has got slots. It must tell all nodes at the end of the step.
    pub has_news: bool,
    /// Whether nodes.conf is out of date.
    pub is_unsaved: bool,
    /// Whether the view by which the cores route requests is out of date.
    pub is_unpublished: bool,
    /// Whether the health of the cluster must be judged again.
    pub is_unjudged: bool,
    pub has_removed_node: bool,
}

/// A result of a rule that concerns another part. `dispatch` carries it out right after the rule.
#[derive(Clone, Debug)]
pub(super) enum Effect {
    /// This process has stood still. With `is_long`, for so long that another node may have won an election.
    StoodStill { now: Now, is_long: bool },
    /// This node must be pinged over a new link, because the old one may contain earlier answers.
    Reconnect(Now, HexId),
    /// The same, also if the old link is still being opened.
    Redial(Now, HexId),
    /// This node has been given a primary. `is_successor` is true if that has taken this node's place.
    NewPrimary { now: Now, is_of_another_shard: bool, is_successor: bool },
    /// This node's data may lack writes that another process has acknowledged under its id.
    StaleCopy,
    /// This node has become a primary.
    Promoted,
    /// This replica has won an election, or is ordered to take over.
    ReplacePrimary(Now),
    /// This member of a group must follow the group's primary.
    Follow(Now, HexId),
    /// A quorum of the voters has promised to accept this node's proposal for the shard map.
    QuorumPromised(Now),
    /// The voters have chosen this map, and the step is stored.
    MapChosen(Now, ShardMap),
    /// The shard map names no node of this cluster any more, and the step is stored.
    DropMap(Now),
}

/// A packet that `peers` must complete and encode.
#[derive(Clone, Debug)]
pub(super) enum Packet {
    /// The header has the role, the epochs and the slots that this node had when the rule made the message. So it
    /// can tell only of the pledges up to `last_pledge`.
    Message { links: Vec<LinkId>, message: Box<Message>, last_pledge: u64 },
    /// A packet with gossip for a member. It describes this node as it is after the rule.
    Gossip { link: LinkId, to: HexId, kind: GossipKind },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GossipKind {
    /// The first packet of a link that introduces this node.
    Meet,
    /// The first packet of any other link.
    FirstPing,
    Ping,
    Pong,
}

impl Outbox {
    /// Notes that something has changed which is saved and published.
    pub fn changed(&mut self) {
        (self.is_unsaved, self.is_unpublished, self.is_unjudged) = (true, true, true);
    }

    /// Returns what has been decided since the last call, in order.
    pub fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }
}
