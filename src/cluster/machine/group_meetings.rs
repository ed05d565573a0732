//! How the members of a failover group find each other.
//!
//! ```text
//! an address of `group-members`, or one in gossip -> a node in handshake, and a PING -> its PONG tells its id and group
//! a PING from a stranger of this group            -> the same, once this node has joined the group
//! ```
//!
//! Members never send MEET, and know no node by hearsay. An address may belong to a node of a cluster or of another group
//! by now, which must not be drawn in.

use super::handover::is_up;
use super::{LinkId, Machine, Now};
use crate::base::hex::HexId;
use crate::base::member::CopyId;
use crate::cluster::group::GroupContact;
use crate::cluster::message::{Body, Gossip};
use crate::cluster::node::{ClusterNode, NodeAddress, NodeFlags, NodeIndex};

/// An address at which a node of another group has answered is tried again after so long.
const STRANGER_RETRY_MS: u64 = 1000;

/// What a member knows of its group beside nodes.conf.
#[derive(Clone, Debug, Default)]
pub(super) struct GroupState {
    listed: Vec<Listed>,
    /// Every name in `group-members` has an address.
    are_names_resolved: bool,
    /// This node has loaded keys or function libraries at its start.
    pub has_data: bool,
    /// This node was sent REPLICAOF NO ONE before its group had formed.
    pub is_promoted: bool,
    /// Until when this node has sent signs of life without a long gap since its last tick, in monotonic milliseconds.
    pub shown_life_ms: u64,
}

/// One address of `group-members`.
#[derive(Clone, Debug)]
struct Listed {
    ip: String,
    bus_port: u16,
    /// The member that has last answered a handshake there.
    member: Option<HexId>,
    /// When a node of a cluster or of another group has last answered there, in monotonic milliseconds.
    stranger_ms: Option<u64>,
}

impl Listed {
    fn is_at(&self, address: &NodeAddress) -> bool {
        self.ip == address.ip && self.bus_port == address.bus_port
    }
}

impl Machine {
    /// Takes the IP addresses and bus ports that `group-members` stands for now.
    pub fn note_listed_addresses(&mut self, addresses: Vec<(String, u16)>, are_names_resolved: bool) {
        let mut before = std::mem::take(&mut self.group.listed);
        for (ip, bus_port) in addresses {
            let known = before.iter().position(|listed| listed.ip == ip && listed.bus_port == bus_port);
            let new = Listed { ip, bus_port, member: None, stranger_ms: None };
            self.group.listed.push(known.map_or(new, |place| before.swap_remove(place)));
        }
        self.group.are_names_resolved = are_names_resolved;
    }

    /// Periodic work: meets the nodes at listed addresses, and forgets silent nodes that the group does not need.
    pub(super) fn tick_group_meetings(&mut self, now: Now) {
        if !self.state.is_in_group() {
            return;
        }
        let is_due = |listed: &&Listed| {
            let is_dialled = self.state.nodes().iter().skip(1).any(|node| listed.is_at(&node.address));
            let is_resting = listed.stranger_ms.is_some_and(|at_ms| now.ms < at_ms + STRANGER_RETRY_MS);
            !is_dialled && !is_resting && !self.answers_at(listed)
        };
        let address = |one: &Listed| NodeAddress { ip: one.ip.clone(), bus_port: one.bus_port, ..Default::default() };
        for address in self.group.listed.iter().filter(is_due).map(address).collect::<Vec<_>>() {
            _ = self.begin_handshake(now, address, NodeFlags::NONE);
        }
        // In reverse, because the last node takes the index of one that is removed.
        for index in self.state.indexes().skip(1).rev() {
            let node = self.state.node(index);
            if node.is_unreachable() && !self.state.is_voter(node) && !self.is_needed_for_data(index) {
                tracing::info!("Forgetting node {} ({}): it is silent, and no voter", node.id, node.log_name());
                self.remove_node(index);
            }
        }
    }

    /// Whether a node is the primary, or a member of the in-sync set.
    pub(super) fn is_needed_for_data(&self, index: NodeIndex) -> bool {
        let node = self.state.node(index);
        node.slots_count() > 0
            || self.state.myself().primary == Some(index)
            || self.state.map().members().any(|member| member.node == node.id)
    }

    /// Whether a member of this group, which may be this node, is up at a listed address.
    fn answers_at(&self, listed: &Listed) -> bool {
        self.state.nodes().iter().any(|node: &ClusterNode| match node.is_myself() {
            true => listed.member == Some(node.id),
            false => is_up(node) && (listed.member == Some(node.id) || listed.is_at(&node.address)),
        })
    }

    /// Why a new group cannot be sure that it has heard all of its members. One of them may have a group, and data.
    pub(super) fn missing_member(&self) -> Option<String> {
        let Some(listed) = self.group.listed.iter().find(|listed| !self.answers_at(listed)) else {
            return (!self.group.are_names_resolved).then(|| "a name in group-members has no address".to_owned());
        };
        let what =
            if listed.stranger_ms.is_some() { "belongs to a cluster or another group" } else { "does not answer" };
        Some(format!("the node at {} with the bus port {} {what}", listed.ip, listed.bus_port))
    }

    /// A node in handshake has answered, and is of this group.
    pub(super) fn note_listed_member(&mut self, index: NodeIndex, id: HexId) {
        let address = &self.state.node(index).address;
        for listed in self.group.listed.iter_mut().filter(|listed| listed.is_at(address)) {
            (listed.member, listed.stranger_ms) = (Some(id), None);
        }
    }

    /// A member's gossip has named a node that this one does not know.
    pub(super) fn meet_told_member(&mut self, now: Now, address: NodeAddress, flags: NodeFlags) {
        if !flags.has_any(NodeFlags::FAIL.and(NodeFlags::PFAIL)) {
            _ = self.begin_handshake(now, address, NodeFlags::NONE);
        }
    }

    /// Whether the sender of a ping is of this node's group, or both are nodes of clusters.
    pub(super) fn is_of_own_group(&self, told: Option<&GroupContact>) -> bool {
        let (Some(own), Some(told)) = (&self.state.settings.group, told) else {
            return !self.state.is_in_group() && told.is_none();
        };
        let origins = [self.state.map().origin, told.origin];
        own.name == told.name && (origins[0] == origins[1] || origins.contains(&CopyId::NONE))
    }

    /// A ping or pong has come from a node that this one must have nothing to do with. A ping is answered with this
    /// node's group, so that its sender finds out too.
    pub(super) fn turn_away(&mut self, now: Now, link: LinkId, is_ping: bool) {
        if is_ping {
            let gossip = Gossip { nodes: Vec::new(), extensions: self.oldest_extensions() };
            return self.send(link, Body::Pong(gossip));
        }
        let Some(index) = self.links.get(&link).filter(|link| !link.is_inbound).and_then(|link| link.node) else {
            return;
        };
        let node = self.state.node(index);
        for listed in self.group.listed.iter_mut().filter(|listed| listed.is_at(&node.address)) {
            listed.member = None;
            if listed.stranger_ms.replace(now.ms).is_none() {
                tracing::warn!("The node at {} in group-members belongs to a cluster or another group", listed.ip);
            }
        }
        if node.is_in_handshake() { self.remove_node(index) } else { self.lose_address(link, index) }
    }

    /// What this node says about itself in pings. `None` in a cluster.
    pub(super) fn own_group_contact(&self) -> Option<GroupContact> {
        let settings = self.state.settings.group.as_ref()?;
        let primary = self.primary_of_group().map(|index| self.state.node(index));
        Some(GroupContact {
            name: settings.name.clone(),
            origin: self.state.map().origin,
            starting_role: self.state.outlook.starting_role,
            is_serving: self.serving_member() == Some(NodeIndex::MYSELF),
            port: settings.port,
            sentinel_port: settings.sentinel_port,
            primary: primary.map(|primary| (primary.id, primary.config_epoch)),
        })
    }
}
