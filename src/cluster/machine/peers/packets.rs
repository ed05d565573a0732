//! What a packet says about its link and its sender: who that is, and where.

use std::net::IpAddr;

use super::Peers;
use super::{faults, gossip, grace, links, meetings};
use crate::base::hex::HexId;
use crate::cluster::machine::outbox::Outbox;
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::{Action, LinkId, Now};
use crate::cluster::message::{Body, Gossip, Header, Message, OrderedSlots};
use crate::cluster::node::{Acquaintance, NodeFlags, NodeIndex};
use crate::cluster::node_key::PublicKey;
use crate::cluster::standing::Standing;
use crate::cluster::state::ClusterState;

/// The three kinds of packets with gossip.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PingKind {
    Ping,
    Pong,
    Meet,
}

/// Counts a packet, and notes it in its link. Returns false if it must be ignored.
pub fn accept_packet(scope: &mut Scope<'_, Peers>, now: Now, id: LinkId, Message { header, body }: &Message) -> bool {
    if let Some(kind) = body.kind() {
        scope.own.stats.received[kind as usize] += 1;
    }
    if !scope.own.links.contains_key(&id) || faults::drop_packet(scope, id, body) {
        return false;
    }
    let Some(link) = scope.own.links.get_mut(&id) else { return false };
    link.is_heard = true;
    link.pings_count = link.pings_count.saturating_add(u8::from(matches!(body, Body::Ping(_) | Body::Meet(_))));
    match scope.state.find(&header.sender).filter(|sender| *sender != NodeIndex::MYSELF) {
        Some(sender) => grace::note_packet(scope, now, sender),
        None => link.stranger = Some(header.sender),
    }
    true
}

/// Notes that a member is at the other end of a link, if that member has opened it.
pub fn note_inbound(scope: &mut Scope<'_, Peers>, id: LinkId, sender: NodeIndex) {
    let Some(link) = scope.own.links.get_mut(&id).filter(|link| link.is_inbound) else { return };
    // During a handshake, a node sends only the link's first ping. But other servers send the second one seconds
    // later, and may be told to forget this node before.
    if link.pings_count > 1 || !scope.state.node(sender).contact.is_kin {
        scope.state.node_mut(sender).contact.acquaintance = Acquaintance::Mutual;
    }
    let before = link.node.replace(sender);
    if before == Some(sender) {
        return;
    }
    if let Some(before) = before
        && scope.state.node(before).contact.inbound == Some(id)
    {
        scope.state.node_mut(before).contact.inbound = None;
    }
    // A node opens one connection: with a new one the old one is of no use.
    let old = scope.state.node_mut(sender).contact.inbound.replace(id);
    if let Some(old) = old.filter(|old| *old != id) {
        scope.own.links.remove(&old);
        scope.outbox.actions.push(Action::Close(old));
    }
}

/// Takes over what every packet of a member says.
pub fn note_header(state: &mut ClusterState, outbox: &mut Outbox, now: Now, sender: NodeIndex, header: &Header) {
    state.epochs.observe(header.current_epoch);
    let standing = Standing::told(header);
    let contact = &mut state.node_mut(sender).contact;
    contact.data_ms = now.ms;
    contact.current_epoch = contact.current_epoch.max(header.current_epoch);
    contact.note_server(header);
    contact.lifecycle = header.kin.unwrap_or_default().lifecycle;
    // A replica is shown to clients once it has data.
    outbox.is_unpublished |= (contact.offset != 0) != (standing.shown_offset() != 0);
    outbox.is_unjudged |= contact.standing.stands_back != standing.stands_back;
    (contact.standing, contact.offset) = (standing, standing.shown_offset());
}

/// Stores the key that another member has proved, or that it has none.
pub fn note_member_key(scope: &mut Scope<'_, Peers>, id: &HexId, key: Option<PublicKey>) {
    if let Some(member) = scope.state.find(id).filter(|member| *member != NodeIndex::MYSELF) {
        scope.outbox.is_unsaved |= std::mem::replace(&mut scope.state.node_mut(member).key, key) != key;
    }
}

/// Handles a PING or MEET before its sender is believed: learns this node's address from it, and answers a stranger.
/// `ordered` are the slots that have come here by order.
pub fn handle_request(
    scope: &mut Scope<'_, Peers>,
    now: Now,
    (link, kind): (LinkId, PingKind),
    header: &Header,
    gossip: &Gossip,
    ordered: &[OrderedSlots],
) {
    learn_own_address(scope, link, kind);
    match scope.state.find(&header.sender) {
        Some(NodeIndex::MYSELF) => {}
        Some(_) => return,
        None if scope.state.map().is_group() && scope.state.is_in_group() => {
            meetings::handle_meet(scope, now, link, header)
        }
        // A new member meets only those that it has asked. It may have the old address of another group's member.
        None if scope.state.is_in_group() => {}
        None if kind == PingKind::Meet => {
            meetings::handle_meet(scope, now, link, header);
            gossip::handle_gossip(scope, now, None, &gossip.nodes);
        }
        None => meetings::handle_stranger_ping(scope, now, link, header),
    }
    let answer = gossip::gossip_for_stranger(scope, header, ordered);
    scope.send(link, Body::Pong(answer));
}

/// Handles a packet from a node of a cluster or group that this node must have nothing to do with. A ping is answered
/// with this node's group, so that its sender finds out too.
pub fn turn_away(scope: &mut Scope<'_, Peers>, link: LinkId, kind: PingKind) {
    match scope.own.dialled_node(link) {
        _ if kind != PingKind::Pong => {
            let extensions = gossip::oldest_extensions(scope.state);
            scope.send(link, Body::Pong(Gossip { nodes: Vec::new(), extensions }));
        }
        Some(index) if scope.state.node(index).is_in_handshake() => links::remove_node(scope, index),
        Some(index) => lose_address(scope, link, index),
        None => {}
    }
}

/// Takes over the flags and the address of a member that has sent gossip.
pub fn note_sender(
    scope: &mut Scope<'_, Peers>,
    (link, kind): (LinkId, PingKind),
    sender: NodeIndex,
    header: &Header,
    gossip: &Gossip,
) {
    note_flags(scope, sender, header);
    meetings::note_company(scope.state, sender, header, gossip);
    if kind == PingKind::Ping {
        update_address(scope, link, sender, header);
    }
}

/// What a node said earlier may come later, by its other connection: that it is a replica, when it has taken over since. It had the epoch
/// of its election by then, and named the slots as its primary's that are its own now.
pub fn is_late(state: &ClusterState, now: Now, sender: NodeIndex, header: &Header) -> bool {
    let node = state.node(sender);
    let has_just_won = || {
        let is_new = node.contact.leads_since_ms.is_some_and(|since_ms| now.ms < since_ms + state.timeout_ms());
        let has_slots = || node.slots().is_some_and(|slots| slots.overlaps(&header.slots));
        is_new && node.is_primary() && header.config_epoch < node.config_epoch() && has_slots()
    };
    header.current_epoch < node.contact.current_epoch || header.primary.is_some() && has_just_won()
}

/// Learns this node's address from the links that others open to it: from a MEET, or else from where most members
/// reach it. So a node that restarts at another address corrects the one in its nodes.conf.
fn learn_own_address(scope: &mut Scope<'_, Peers>, link: LinkId, kind: PingKind) {
    let (own_ip, known_ip) = (&scope.own.links[&link].ends.own_ip, &scope.state.myself().address.ip);
    if own_ip == known_ip || own_ip.is_empty() || !scope.state.settings.announce_ip.is_empty() {
        return;
    }
    let members_at = |ip: &String| {
        scope
            .own
            .links
            .values()
            .filter(|link| link.is_inbound && link.node.is_some() && link.ends.own_ip == *ip)
            .count()
    };
    // Other hosts cannot reach a loopback address, however many members on this host use it.
    let is_loopback = |ip: &String| ip.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let is_as_good = !is_loopback(own_ip) || is_loopback(known_ip);
    if kind == PingKind::Meet || known_ip.is_empty() || is_as_good && members_at(own_ip) > members_at(known_ip) {
        tracing::info!("IP address for this node updated to {own_ip}");
        scope.state.myself_mut().address.ip = own_ip.clone();
        scope.outbox.changed();
    }
}

/// Checks who has answered on the link that this node has opened to `index`, and completes a handshake. Returns false if
/// it is another node. The link is closed then.
pub fn confirm_identity(
    scope: &mut Scope<'_, Peers>,
    now: Now,
    (link, index): (LinkId, NodeIndex),
    header: &Header,
) -> bool {
    let known = scope.state.find(&header.sender);
    if scope.state.node(index).is_in_handshake() {
        if let Some(known) = known {
            // It is a member already, or this node itself.
            if known != NodeIndex::MYSELF {
                update_address(scope, link, known, header);
            }
            links::remove_node(scope, index);
            return false;
        }
        meetings::complete_handshake(scope, now, index, header);
        if scope.state.is_in_group() {
            // Only its bus port was known. It meets this node by itself, when it is pinged.
            let address = gossip::address_of(scope.state, header, &scope.own.links[&link].ends.peer_ip);
            let node = scope.state.node_mut(index);
            (node.address, node.contact.acquaintance) = (address, Acquaintance::Mutual);
        }
        return true;
    }
    if known == Some(index) {
        return true;
    }
    // If all nodes have changed their addresses, this may be the only way to find a member again.
    let is_reached = |link: LinkId| scope.own.links[&link].is_heard;
    if let Some(known) = known.filter(|known| *known != NodeIndex::MYSELF)
        && !scope.state.node(known).contact.link.is_some_and(is_reached)
    {
        update_address(scope, link, known, header);
    }
    lose_address(scope, link, index);
    false
}

/// Another node has answered at a node's address. Where the one that was meant is, others may know.
fn lose_address(scope: &mut Scope<'_, Peers>, link: LinkId, index: NodeIndex) {
    let node = scope.state.node_mut(index);
    tracing::info!("PONG contains mismatching sender ID. About node {}, having flags {}", node.id, node.flags());
    node.add_flags(NodeFlags::NO_ADDRESS);
    node.address = Default::default();
    links::close(scope, link);
    scope.outbox.changed();
}

/// Whether a replica may take over is its own to say, at any time.
fn note_flags(scope: &mut Scope<'_, Peers>, sender: NodeIndex, header: &Header) {
    let node = scope.state.node_mut(sender);
    let said = NodeFlags(header.flags.0 & NodeFlags::NO_FAILOVER.0);
    if said.has(NodeFlags::NO_FAILOVER) != node.flags().has(NodeFlags::NO_FAILOVER) {
        node.remove_flags(NodeFlags::NO_FAILOVER);
        node.add_flags(said);
        scope.outbox.changed();
    }
}

/// A node that has moved says so over a connection that it has opened itself.
pub(super) fn update_address(scope: &mut Scope<'_, Peers>, link: LinkId, sender: NodeIndex, header: &Header) {
    if scope.state.node(sender).contact.link == Some(link) {
        return;
    }
    let address = gossip::address_of(scope.state, header, &scope.own.links[&link].ends.peer_ip);
    let node = scope.state.node(sender);
    if node.address == address || address.ip.is_empty() {
        return;
    }
    if let Some(link) = node.contact.link {
        links::close(scope, link);
    }
    let node = scope.state.node_mut(sender);
    tracing::info!(
        "Address updated for node {} ({}), now {}:{}",
        node.id,
        node.log_name(),
        address.ip,
        address.port_for_client(false)
    );
    node.address = address;
    node.remove_flags(NodeFlags::NO_ADDRESS);
    scope.outbox.changed();
}
