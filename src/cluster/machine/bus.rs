//! How the rules of all parts send packets and ask other nodes. The packets wait in the outbox until the rule has ended.

use super::outbox::{Effect, GossipKind, Packet};
use super::scope::Scope;
use super::{LinkId, Now};
use crate::base::slot::SlotSet;
use crate::cluster::message::{Body, Header, Message};
use crate::cluster::node::{ClusterNode, NodeFlags, NodeIndex};
use crate::cluster::standing::{Kin, REVISION};
use crate::cluster::state::{ClusterState, Health};
use crate::cluster::sync::message::SyncMessage;
use crate::config::announced_ip;

impl<Part> Scope<'_, Part> {
    /// Sends a message over a link, if that is up.
    pub fn send(&mut self, link: LinkId, body: Body) {
        self.queue(vec![link], Message { header: header(self.state), body });
    }

    /// Sends a message without this node's id, so that the receiver takes nothing in it for this node's state.
    pub fn send_anonymously(&mut self, link: LinkId, body: Body) {
        self.queue(vec![link], Message { header: Header::anonymous(), body });
    }

    /// Sends a message to a node, if this node is connected to it.
    pub fn send_to(&mut self, index: NodeIndex, body: Body) {
        if let Some(link) = self.state.node(index).contact.link {
            self.send(link, body);
        }
    }

    /// Sends a message to the connected members for which `is_meant` is true.
    pub fn broadcast(&mut self, body: Body, is_meant: &dyn Fn(&ClusterNode) -> bool) {
        self.broadcast_message(Message { header: header(self.state), body }, is_meant);
    }

    /// Like `broadcast`, with a header that the caller has changed.
    pub fn broadcast_message(&mut self, message: Message, is_meant: &dyn Fn(&ClusterNode) -> bool) {
        let links = connected(self.state).filter(|(node, _)| is_meant(node)).map(|(_, link)| link).collect();
        self.queue(links, message);
    }

    fn queue(&mut self, links: Vec<LinkId>, message: Message) {
        let last_pledge = self.storing.last_pledge();
        self.outbox.packets.push(Packet::Message { links, message: Box::new(message), last_pledge });
    }

    /// Sends an unrequested pong to the connected members for which `is_meant` is true.
    pub fn broadcast_pong(&mut self, is_meant: &dyn Fn(&ClusterNode) -> bool) {
        for (node, link) in connected(self.state).filter(|(node, _)| is_meant(node)) {
            self.outbox.packets.push(Packet::Gossip { link, to: node.id, kind: GossipKind::Pong });
        }
    }

    /// Says STORING to the slotcore nodes whose answers wait for this node's disk.
    pub fn announce_storing(&mut self, now: Now) {
        let links = self.storing.waiting_links();
        if !links.is_empty() && self.storing.waits.is_storing(now.ms) {
            self.broadcast(Body::Sync(Box::new(SyncMessage::Storing)), &|ClusterNode { contact, .. }| {
                contact.sync.is_some() && contact.link.iter().chain(&contact.inbound).any(|link| links.contains(link))
            });
        }
    }

    /// Sends a member its pong, as soon as that denies no claim.
    pub fn answer_ping(&mut self, link: LinkId, sender: NodeIndex) {
        if self.storing.may_answer(self.state, link, sender) {
            self.outbox.packets.push(Packet::Gossip { link, to: self.state.node(sender).id, kind: GossipKind::Pong });
        }
    }

    /// Pings a node, if it is connected and nodes.conf has it as a member.
    pub fn ping(&mut self, now: Now, index: NodeIndex) {
        if !self.state.node(index).is_connected || self.storing.is_unstored_member(self.state, index) {
            return;
        }
        let node = self.state.node_mut(index);
        node.note_ping(now);
        node.contact.round_trips.note_ping(now.ms);
        self.outbox.packets.extend(node.contact.link.map(|link| Packet::Gossip {
            link,
            to: node.id,
            kind: GossipKind::Ping,
        }));
    }

    /// Pings a node over a new link, because the old one may contain earlier answers.
    pub fn ping_anew(&mut self, now: Now, index: NodeIndex) {
        self.outbox.effects.push(Effect::Reconnect(now, self.state.node(index).id));
    }

    /// Pings a node, unless it has been pinged since `since_ms`.
    pub fn ask_since(&mut self, now: Now, index: NodeIndex, since_ms: u64) {
        if self.state.node(index).contact.pinged_ms < since_ms {
            self.ping(now, index);
        }
    }

    /// Whether the nodes that may know of a claim have answered since `since_ms`: a majority, and all others that can
    /// within a node timeout. Pings the missing ones.
    pub fn have_others_answered(&mut self, now: Now, since_ms: u64) -> bool {
        let mut voters = usize::from(self.state.myself().slots_count() > 0);
        let mut missing = Vec::new();
        for index in self.state.indexes().skip(1) {
            let node = self.state.node(index);
            let is_out_of_reach = node.flags().has_any(NodeFlags::NO_ADDRESS.and(NodeFlags::HANDSHAKE));
            if node.contact.answered_ms >= since_ms {
                voters += usize::from(node.is_primary() && node.slots_count() > 0);
            } else if !node.is_replica() && !node.has_failed() && !is_out_of_reach {
                missing.push(index);
            }
        }
        let is_patient = now.ms < since_ms + self.state.timeout_ms();
        let waits = is_patient && !missing.is_empty();
        missing.into_iter().for_each(|index| self.ask_since(now, index, since_ms));
        voters >= self.state.quorum() && !waits
    }
}

/// The other members that this node has an open link to.
fn connected(state: &ClusterState) -> impl Iterator<Item = (&ClusterNode, LinkId)> {
    let members = state.nodes().iter().skip(1).filter(|node| node.is_connected && !node.is_in_handshake());
    members.filter_map(|node| Some((node, node.contact.link?)))
}

/// The header of this node's packets, without the report on its data. `peers` adds that.
pub(super) fn header(state: &ClusterState) -> Header {
    let (myself, settings) = (state.myself(), &state.settings);
    let leader = myself.primary().map_or(myself, |primary| state.node(primary));
    let (mut port, mut other_port) = (myself.address.port, myself.address.tls_port);
    if settings.tls_cluster {
        std::mem::swap(&mut port, &mut other_port);
    }
    Header {
        sender: myself.id,
        port,
        other_port,
        bus_port: myself.address.bus_port,
        ip: announced_ip::for_bus(&settings.announce_ip).to_owned(),
        flags: myself.flags(),
        current_epoch: state.current_epoch(),
        config_epoch: leader.config_epoch(),
        slots: claimed_slots(state),
        primary: myself.primary().map(|primary| state.node(primary).id),
        offset: 0,
        is_ok: state.health() == Health::Ok,
        is_paused: false,
        is_ordered: false,
        kin: Some(Kin {
            revision: REVISION,
            map_version: state.map().version,
            wants_sync: settings.wants_sync,
            ..Kin::default()
        }),
    }
}

/// The slots that this node, or the primary that it copies, says it serves.
pub(super) fn claimed_slots(state: &ClusterState) -> Box<SlotSet> {
    let myself = state.myself();
    let leader = myself.primary().map_or(myself, |primary| state.node(primary));
    let slots = leader.cloned_slots().unwrap_or_default();
    if state.unclaimed.is_empty() {
        return slots;
    }
    Box::new(slots.without(&state.unclaimed.before(leader.config_epoch())))
}
