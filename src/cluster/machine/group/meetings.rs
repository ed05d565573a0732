//! How the members of a failover group find each other.
//!
//! ```text
//! an address of `group-members`, or one in gossip -> a node in handshake, and a PING -> its PONG tells its id and group
//! a PING from a stranger of this group            -> the same, once this node has joined the group
//! ```
//!
//! Members never send MEET, and know no node by hearsay. An address may belong to a node of a cluster or of another group
//! by now, which must not be drawn in.

use super::{GroupState, Listed, voters};
use crate::base::hex::HexId;
use crate::cluster::group::GroupContact;
use crate::cluster::machine::Now;
use crate::cluster::node::{ClusterNode, NodeAddress, NodeIndex};
use crate::cluster::queries::is_up;
use crate::cluster::state::ClusterState;

/// An address at which a node of another group has answered is tried again after so long.
const STRANGER_RETRY_MS: u64 = 1000;

impl GroupState {
    /// Takes the IP addresses and bus ports that `group-members` stands for now.
    pub fn note_listed_addresses(&mut self, addresses: Vec<(String, u16)>, are_names_resolved: bool) {
        let mut before = std::mem::take(&mut self.listed);
        for (ip, bus_port) in addresses {
            let known = before.iter().position(|listed| listed.ip == ip && listed.bus_port == bus_port);
            let new = Listed { ip, bus_port, member: None, stranger_ms: None, refusal: None };
            self.listed.push(known.map_or(new, |place| before.swap_remove(place)));
        }
        self.are_names_resolved = are_names_resolved;
    }

    /// Why a new group cannot be sure that it has heard all of its members. One of them may have a group, and data.
    pub(super) fn missing_member(&self, state: &ClusterState) -> Option<String> {
        let Some(listed) = self.listed.iter().find(|listed| !answers_at(state, listed)) else {
            return (!self.are_names_resolved).then(|| "a name in group-members has no address".to_owned());
        };
        let what = match (listed.stranger_ms, listed.refusal) {
            (Some(_), _) => "belongs to a cluster or another group".to_owned(),
            (None, Some(explanation)) => format!("fails the handshake: {explanation}"),
            (None, None) => "does not answer".to_owned(),
        };
        Some(format!("the node at {} with the bus port {} {what}", listed.ip, listed.bus_port))
    }

    /// A node in handshake has answered, and is of this group.
    pub fn note_listed_member(&mut self, state: &ClusterState, index: NodeIndex, id: HexId) {
        let address = &state.node(index).address;
        for listed in self.listed.iter_mut().filter(|listed| listed.is_at(address)) {
            (listed.member, listed.stranger_ms, listed.refusal) = (Some(id), None, None);
        }
    }

    /// A node of a cluster or of another group has answered at this node's address.
    pub fn note_stranger(&mut self, state: &ClusterState, now: Now, index: NodeIndex) {
        for listed in self.listed.iter_mut().filter(|listed| listed.is_at(&state.node(index).address)) {
            listed.member = None;
            if listed.stranger_ms.replace(now.ms).is_none() {
                tracing::warn!("The node at {} in group-members belongs to a cluster or another group", listed.ip);
            }
        }
    }

    /// The link to this node's address has failed the authentication, for this reason.
    pub fn note_refusal(&mut self, state: &ClusterState, index: NodeIndex, explanation: &'static str) {
        for listed in self.listed.iter_mut().filter(|listed| listed.is_at(&state.node(index).address)) {
            (listed.stranger_ms, listed.refusal) = (None, Some(explanation));
        }
    }

    /// Whether `group-members` stands for this IP address and bus port now.
    pub fn lists(&self, ip: &str, bus_port: u16) -> bool {
        self.listed.iter().any(|listed| listed.ip == ip && listed.bus_port == bus_port)
    }

    /// The listed addresses at which a handshake must begin now.
    pub fn due_addresses(&self, state: &ClusterState, now: Now) -> Vec<NodeAddress> {
        let is_due = |listed: &&Listed| {
            let is_dialled = state.nodes().iter().skip(1).any(|node| listed.is_at(&node.address));
            let is_resting = listed.stranger_ms.is_some_and(|at_ms| now.ms < at_ms + STRANGER_RETRY_MS);
            !is_dialled && !is_resting && !answers_at(state, listed)
        };
        let address = |one: &Listed| NodeAddress { ip: one.ip.clone(), bus_port: one.bus_port, ..Default::default() };
        self.listed.iter().filter(is_due).map(address).collect()
    }
}

/// Whether a node is the primary, or a member of the in-sync set.
pub fn is_needed_for_data(state: &ClusterState, index: NodeIndex) -> bool {
    let node = state.node(index);
    node.slots_count() > 0
        || state.myself().primary() == Some(index)
        || state.map().members().any(|member| member.node == node.id)
}

/// Whether a member of this group, which may be this node, is up at a listed address.
fn answers_at(state: &ClusterState, listed: &Listed) -> bool {
    state.nodes().iter().any(|node: &ClusterNode| match node.is_myself() {
        true => listed.member == Some(node.id),
        false => is_up(node) && (listed.member == Some(node.id) || listed.is_at(&node.address)),
    })
}

/// Whether the sender of a ping is of this node's group, or both are nodes of clusters.
pub fn is_of_own_group(state: &ClusterState, told: Option<&GroupContact>) -> bool {
    state.is_own_group(told.map(|told| (told.name.as_bytes(), told.origin)))
}

/// What this node says about itself in pings. `None` in a cluster.
pub fn own_group_contact(state: &ClusterState) -> Option<GroupContact> {
    let settings = state.settings.group.as_ref()?;
    let primary = voters::primary_of_group(state).map(|index| state.node(index));
    Some(GroupContact {
        name: settings.name.clone(),
        origin: state.map().origin,
        starting_role: state.outlook.starting_role,
        is_serving: voters::serving_member(state) == Some(NodeIndex::MYSELF),
        port: settings.port,
        sentinel_port: settings.sentinel_port,
        primary: primary.map(|primary| (primary.id, primary.config_epoch())),
        is_announced: settings.is_announced,
        is_handing_over: state.outlook.is_handing_over,
        whole_users_digest: Some(super::users::whole_users_digest(state)),
        users_digest: Some(state.group_users.digest()),
    })
}
