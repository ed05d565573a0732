//! Keeps two clusters apart whose meeting would erase keys.
//!
//! If two primaries claim one slot, the one with the lower epoch deletes its keys. So a node that meets a stranger compares
//! the two *sides*, and refuses if they have no member in common, claim the same slot, and either has keys.
//!
//! A node that was reset is still listed in its former cluster, which would learn of another one from its answers. So it counts as
//! a common member only by slots, and it joins no other cluster while the former one pings it.

use xxhash_rust::xxh3::xxh3_64;

use super::facts::is_member;
use super::{Admission, Authenticator, Cause, Stage};
use crate::base::hex::HexId;
use crate::base::slot::SlotSet;
use crate::cluster::machine::Machine;
use crate::cluster::message::{Body, Message};
use crate::cluster::node::ClusterNode;
use crate::cluster::state::ClusterState;

/// A message names at most so many members. Two nodes of one cluster find a common one among them.
pub(super) const MEMBERS_MAX: usize = 1024;

/// The cluster that a node belongs to. The default claims nothing: a node tells that to a member that knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Side {
    /// The slots that have an owner. `None` if there are none.
    pub slots: Option<Box<SlotSet>>,
    /// A member has keys, or has not said that it has none.
    pub may_have_keys: bool,
    /// The hashes of the members' ids.
    pub members: Vec<u64>,
}

impl Side {
    /// What a packet shows of the side of a server that tells no more, such as Redis.
    fn shown_by(Message { header, body }: &Message) -> Side {
        let named = match body {
            Body::Ping(gossip) | Body::Pong(gossip) | Body::Meet(gossip) => &gossip.nodes[..],
            _ => &[],
        };
        // A node without slots whose cluster is up does not say which slots the others have.
        let slots =
            if header.slots.is_empty() && header.is_ok { Box::new(SlotSet::full()) } else { header.slots.clone() };
        let ids = named.iter().map(|node| &node.id).chain(&header.primary).chain([&header.sender]);
        Side { slots: Some(slots), may_have_keys: true, members: ids.map(hash).collect() }
    }

    /// Whether these are two clusters, and one of them could lose keys by their meeting. `myself` is this node.
    fn conflicts_with(&self, other: &Side, myself: &ClusterNode) -> bool {
        let counts = |member: &&u64| myself.slots_count() > 0 || **member != hash(&myself.id);
        self.slots.as_ref().zip(other.slots.as_ref()).is_some_and(|(own, other)| own.overlaps(other))
            && (self.may_have_keys || other.may_have_keys)
            && !self.members.iter().filter(counts).any(|member| other.members.contains(member))
    }
}

impl Authenticator {
    /// This node's side. It includes the clusters that this node is joining, until it has heard of their slots. Otherwise a new
    /// node that meets two clusters at once would merge them.
    pub(super) fn own_side(&self, state: &ClusterState) -> Side {
        let (mut slots, mut side) = (SlotSet::new(), Side::default());
        for node in state.nodes().iter().filter(|node| !node.is_in_handshake()) {
            if let Some(own) = node.slots() {
                slots = slots.with(own);
            }
            side.may_have_keys |= !node.contact.is_empty;
            side.members.push(hash(&node.id));
        }
        for stage in self.links.values() {
            if let Stage::Admitted(admission) = stage
                && let Some(joined) = admission.side.as_ref().filter(|_| admission.is_side_accepted)
                && let Some(claimed) = joined.slots.as_ref().filter(|claimed| !claimed.without(&slots).is_empty())
            {
                slots = slots.with(claimed);
                side.may_have_keys |= joined.may_have_keys;
                side.members.extend(&joined.members);
            }
        }
        Side { slots: (!slots.is_empty()).then(|| Box::new(slots)), ..side }
    }

    /// Judges the side of a packet's sender, unless that is a member. Returns false if it must not become one.
    pub(super) fn accept_side(&self, machine: &Machine, admission: &mut Admission, message: &Message) -> bool {
        let (state, remote) = (machine.state(), &admission.remote);
        if state.is_in_group() || is_member(state, &admission.node) {
            return true;
        }
        // Any other ping gets its answer: it may come from a member that this node has not heard of yet.
        let is_meeting = matches!(message.body, Body::Meet(_))
            || remote.is_being_met(machine)
            || self.refusals.cause_at(&remote.ip, remote.bus_port) == Some(Cause::OtherCluster);
        admission.side = admission.side.take().or_else(|| is_meeting.then(|| Side::shown_by(message)));
        let claiming = admission.side.as_ref().filter(|side| side.slots.is_some());
        admission.is_side_accepted =
            claiming.is_none_or(|side| !side.conflicts_with(&self.own_side(state), state.myself()));
        admission.is_side_accepted
    }
}

fn hash(id: &HexId) -> u64 {
    xxh3_64(id.as_bytes())
}
