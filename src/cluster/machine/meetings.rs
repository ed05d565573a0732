//! How two nodes become members of one cluster.
//!
//! ```text
//! CLUSTER MEET -> a node in handshake, MEET as the first packet of each link -> its PONG tells its id
//! MEET arrives -> a node in handshake, PING over a link of our own           -> its PONG tells its id
//! ```
//!
//! Each half has its own time limit, so one of them can fail. The node whose half has succeeded then repeats the MEET
//! until the other node shows that it knows it. After that it never does so again: a member that no longer knows this
//! node has been told to forget it, or has been reset.
//!
//! Both halves fail if the node that has sent MEET dies, or hears nothing. So a node that is alone also takes the members
//! that the MEET names, and meets one of them instead, unless a handshake succeeds.

use std::net::IpAddr;

use super::handover::is_up;
use super::{LinkId, Machine, Now};
use crate::base::hex::HexId;
use crate::cluster::message::Header;
use crate::cluster::node::{Acquaintance, ClusterNode, NodeAddress, NodeFlags, NodeIndex};

/// A handshake may take the node timeout, and at least this long.
const HANDSHAKE_MIN_MS: u64 = 1000;
/// The most handshakes that other nodes can begin at one time.
const HANDSHAKES_MAX: usize = 1024;

/// Why CLUSTER MEET is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MeetRefusal {
    /// Not an IP address, or not a port.
    Address,
    /// No more nodes fit.
    Full,
}

impl Machine {
    /// CLUSTER MEET: asks the node at this address to be a member, or to take this node in.
    ///
    /// # Errors
    /// The address is invalid, or there is no room for another node.
    pub fn meet(&mut self, now: Now, ip: &str, port: i64, bus_port: i64) -> Result<(), MeetRefusal> {
        let ip: IpAddr = ip.parse().map_err(|_| MeetRefusal::Address)?;
        let is_port = |number: i64| u16::try_from(number).ok().filter(|port| *port != 0).ok_or(MeetRefusal::Address);
        let (port, bus_port) = (is_port(port)?, is_port(bus_port)?);
        let (port, tls_port) = if self.state.settings.tls_cluster { (0, port) } else { (port, 0) };
        self.begin_handshake(now, NodeAddress { ip: ip.to_string(), port, tls_port, bus_port }, NodeFlags::MEET)
    }

    /// A stranger has sent MEET. It is asked for its id, over a link to the address that it gives.
    pub(super) fn handle_meet(&mut self, now: Now, link: LinkId, header: &Header) {
        let address = self.address_of(header, &self.links[&link].ends.peer_ip);
        let handshakes = self.state.nodes().iter().filter(|node| node.is_in_handshake()).count();
        if !address.ip.is_empty() && handshakes < HANDSHAKES_MAX {
            _ = self.begin_handshake(now, address, NodeFlags::NONE);
        }
    }

    /// Whether this node knows no other member.
    pub(super) fn is_alone(&self) -> bool {
        self.state.nodes().iter().skip(1).all(ClusterNode::is_in_handshake)
    }

    /// Picks the member that this node meets if the handshake with the sender of a MEET fails.
    pub(super) fn choose_fallback(&mut self, now: Now) {
        if let Some(index) = self.state.indexes().skip(1).find(|index| !self.state.node(*index).is_in_handshake()) {
            self.state.node_mut(index).contact.acquaintance = Acquaintance::Met { since_ms: now.ms };
        }
    }

    /// A handshake has succeeded, and that node introduces this one to the others, unless they are told to forget it.
    fn drop_fallback(&mut self) {
        for index in self.state.indexes().skip(1) {
            let contact = &mut self.state.node_mut(index).contact;
            if matches!(contact.acquaintance, Acquaintance::Met { .. }) && contact.let_in_ms.is_none() {
                contact.acquaintance = Acquaintance::Heard;
            }
        }
    }

    fn begin_handshake(&mut self, now: Now, address: NodeAddress, flags: NodeFlags) -> Result<(), MeetRefusal> {
        if self.state.nodes().iter().any(|node| node.is_in_handshake() && node.address == address) {
            return Ok(());
        }
        let id = HexId::random(&mut self.random);
        let mut node = ClusterNode::new(id, HexId::random(&mut self.random), flags.and(NodeFlags::HANDSHAKE));
        node.address = address;
        node.contact.begin(now.ms);
        let index = self.state.add(node).ok_or(MeetRefusal::Full)?;
        self.connect_if_needed(now, index);
        Ok(())
    }

    /// A node in handshake has answered with an id that is not known yet. It is a member from now on.
    pub(super) fn complete_handshake(&mut self, now: Now, index: NodeIndex, header: &Header) {
        // A node that forgot this in a loss of power would take the cluster's pings for a stranger's, and never return.
        self.keep_copy();
        self.drop_fallback();
        self.state.rename(index, header.sender);
        let node = self.state.node_mut(index);
        let role = NodeFlags(header.flags.0 & NodeFlags::PRIMARY.and(NodeFlags::REPLICA).0);
        node.flags = node.flags.without(NodeFlags::HANDSHAKE.and(NodeFlags::MEET)).and(role);
        node.contact.acquaintance = Acquaintance::Met { since_ms: now.ms };
        tracing::debug!("Handshake with node {} completed.", header.sender);
        // An operator has ordered the meeting, so an earlier ban no longer counts.
        node.contact.let_in_ms = Some(now.ms);
        self.banned.remove(&header.sender);
        self.changed();
        let inbound = self.links.iter().rev().find(|(_, link)| link.is_inbound && link.stranger == Some(header.sender));
        if let Some(link) = inbound.map(|(id, _)| *id) {
            self.note_inbound(link, index);
        }
    }

    /// Periodic work: ends handshakes that have timed out, and repeats meetings that have stayed one-sided.
    pub(super) fn tick_meetings(&mut self, now: Now) {
        let limit_ms = self.timeout_ms().max(HANDSHAKE_MIN_MS);
        // In reverse, because the last node takes the index of one that is removed.
        for index in self.state.indexes().skip(1).rev() {
            let node = self.state.node(index);
            let is_over = |since_ms: u64| now.ms.saturating_sub(since_ms) > limit_ms;
            if node.is_in_handshake() && is_over(node.contact.created_ms) {
                let address = &node.address;
                tracing::warn!("The handshake with {}:{} has timed out", address.ip, address.bus_port);
                self.remove_node(index);
            } else if matches!(node.contact.acquaintance, Acquaintance::Met { since_ms } if is_over(since_ms)) {
                self.repeat_meeting(now, index);
            }
        }
    }

    /// A node that was met has not shown within the handshake's time that it knows this one.
    fn repeat_meeting(&mut self, now: Now, index: NodeIndex) {
        let node = self.state.node(index);
        if node.contact.inbound.is_some() && is_up(node) {
            // Its handshake may take longer than this node's.
            return;
        }
        self.state.node_mut(index).contact.acquaintance = Acquaintance::Met { since_ms: now.ms };
        let Some(index) = Some(index).filter(|index| is_up(self.state.node(*index))).or_else(|| self.substitute())
        else {
            return;
        };
        let node = self.state.node_mut(index);
        tracing::info!(
            "Sending MEET packet to node {} ({}) because there is no inbound link for it",
            node.id,
            node.log_name()
        );
        node.flags = node.flags.and(NodeFlags::MEET);
        // Some servers accept MEET only as the first packet of a link.
        self.ping_anew(now, index);
    }

    /// A primary that can take this node in, if the node that was met is down and no member has ever known this node.
    fn substitute(&self) -> Option<NodeIndex> {
        let others = || self.state.indexes().skip(1).map(|index| (index, self.state.node(index)));
        if others().any(|(_, node)| !node.is_in_handshake() && node.contact.acquaintance == Acquaintance::Mutual) {
            return None;
        }
        others().find(|(_, node)| is_up(node) && node.slots_count() > 0).map(|(index, _)| index)
    }
}
