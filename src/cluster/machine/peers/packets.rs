//! A packet has come: what its header says of the sender, then what its kind is about.
//!
//! Only members are believed. Whoever is no member may introduce itself (MEET) and is asked who it is over a connection of our own;
//! all else of strangers is answered, if it is a ping, and forgotten.

use std::net::IpAddr;

use super::Peers;
use super::{failure, faults, gossip, grace, links, meetings, presence, sending};
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::{Action, LinkId, Machine, Now, consensus, failover, group, ownership, storing};
use crate::cluster::message::{Body, Gossip, Header, Message};
use crate::cluster::node::{Acquaintance, NodeFlags, NodeIndex};
use crate::cluster::standing::Standing;
use crate::cluster::state::ClusterState;

/// The three kinds of pings.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Contact {
    Ping,
    Pong,
    Meet,
}

/// A packet has come over a connection.
pub fn received(machine: &mut Machine, now: Now, link: LinkId, message: Message) {
    if let Some(kind) = message.body.kind() {
        machine.peers.stats.received[kind as usize] += 1;
    }
    if !machine.peers.links.contains_key(&link) || faults::drop_packet(&mut machine.peers_scope(), link, &message.body)
    {
        return;
    }
    let Message { header, body } = message;
    let sender = machine.state.find(&header.sender).filter(|sender| *sender != NodeIndex::MYSELF);
    machine.peers.links.entry(link).and_modify(|link| {
        link.is_heard = true;
        link.pings_count = link.pings_count.saturating_add(u8::from(matches!(body, Body::Ping(_) | Body::Meet(_))));
    });
    if let Some(sender) = sender {
        grace::note_packet(machine, now, sender);
        hear_header(machine, now, link, sender, &header);
        note_inbound(&mut machine.peers_scope(), link, sender);
    } else if let Some(link) = machine.peers.links.get_mut(&link) {
        link.stranger = Some(header.sender);
    }
    match (body, sender) {
        (Body::Ping(gossip), _) => hear_ping(machine, now, link, Contact::Ping, &header, &gossip),
        (Body::Pong(gossip), _) => hear_ping(machine, now, link, Contact::Pong, &header, &gossip),
        (Body::Meet(gossip), _) => hear_ping(machine, now, link, Contact::Meet, &header, &gossip),
        (_, None) => {}
        (Body::Fail(id), Some(sender)) => {
            if let Some(failing) = machine.state.find(&id) {
                failure::hear_failure(machine, now, sender, failing);
            }
        }
        (Body::Publish { channel, message }, _) => {
            machine.outbox.actions.push(Action::Publish { channel, message, is_sharded: false });
        }
        (Body::PublishShard { channel, message }, _) => {
            machine.outbox.actions.push(Action::Publish { channel, message, is_sharded: true });
        }
        (Body::VoteRequest, Some(sender)) => failover::consider_vote(machine, now, link, sender, &header),
        (Body::Vote, Some(sender)) => machine.failover.count_vote(&machine.state, sender, &header),
        (Body::Update { node, slots, .. }, Some(sender)) if node == machine.state.myself().id => {
            machine.ownership.handle_offer(&mut machine.state, now, sender, &slots);
        }
        (Body::Update { node, config_epoch, slots }, Some(_)) => {
            ownership::hear_update(machine, now, node, config_epoch, &slots)
        }
        (Body::ManualFailoverStart, Some(sender)) if machine.state.myself().primary == Some(sender) => {
            failover::handle_takeover_request(machine, now, sender);
        }
        (Body::ManualFailoverStart, Some(sender)) => failover::begin_handing_over(machine, now, sender),
        (Body::Sync(message), Some(sender)) => {
            consensus::handle_sync_message(machine, now, (link, sender), &header, *message)
        }
        (Body::Module | Body::Unknown(_), _) => {}
    }
    if let Some(sender) = sender.and_then(|_| machine.state.find(&header.sender)) {
        consensus::tell_version(machine, now, link, sender);
        machine.in_sync.end_promise_to(&machine.state, sender);
    }
}

/// Notes that a member is at the other end of a link, if that member has opened it.
pub(super) fn note_inbound(scope: &mut Scope<'_, Peers>, id: LinkId, sender: NodeIndex) {
    let Some(link) = scope.own.links.get_mut(&id).filter(|link| link.is_inbound) else { return };
    // During a handshake, a node sends only the link's first ping. But other servers send the second one seconds
    // later, and may be told to forget this node before.
    if link.pings_count > 1 || scope.state.node(sender).contact.has_mending_rules != Some(true) {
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

/// What every packet of a member says.
fn hear_header(machine: &mut Machine, now: Now, link: LinkId, sender: NodeIndex, header: &Header) {
    machine.state.current_epoch = machine.state.current_epoch.max(header.current_epoch);
    let standing = Standing::told(header);
    let node = machine.state.node_mut(sender);
    node.contact.data_ms = now.ms;
    node.contact.current_epoch = node.contact.current_epoch.max(header.current_epoch);
    node.contact.note_server(header);
    node.contact.lifecycle = header.kin.unwrap_or_default().lifecycle;
    let had_data = node.contact.offset != 0;
    (node.contact.standing, node.contact.offset) = (standing, standing.shown_offset());
    // A replica is shown to clients once it has data.
    let shows = had_data != (node.contact.offset != 0);
    machine.outbox.is_unpublished |= shows;
    machine.data.note_history_of(&machine.state, sender, &standing);
    if header.is_paused {
        failover::note_paused_place(machine, now, link, sender, &standing);
    }
}

fn hear_ping(machine: &mut Machine, now: Now, link: LinkId, kind: Contact, header: &Header, gossip: &Gossip) {
    if !group::is_of_own_group(&machine.state, gossip.extensions.group.as_ref()) {
        return group::turn_away(machine, now, link, kind != Contact::Pong);
    }
    let mut sender = machine.state.find(&header.sender);
    if kind != Contact::Pong {
        learn_own_address(&mut machine.peers_scope(), link, kind);
        if sender.is_none() && machine.state.is_in_group() {
            // A new member meets only those that it has asked. It may have the old address of another group's member.
            if machine.state.map().is_group() {
                meetings::handle_meet(&mut machine.peers_scope(), now, link, header);
            }
        } else if sender.is_none() && kind == Contact::Meet {
            meetings::handle_meet(&mut machine.peers_scope(), now, link, header);
            gossip::hear_gossip(machine, now, None, &gossip.nodes);
        } else if sender.is_none() {
            meetings::handle_stranger_ping(&mut machine.peers_scope(), now, link, header);
        }
        if sender.is_none_or(|sender| sender == NodeIndex::MYSELF) {
            let gossip = gossip::gossip_for_stranger(machine, header);
            sending::send(machine, link, Body::Pong(gossip));
        }
    }
    // What was just told of a node may have closed the connection to it.
    let Some(is_inbound) = machine.peers.links.get(&link).map(|link| link.is_inbound) else { return };
    let mut is_first_answer = false;
    if !is_inbound {
        match identify(machine, now, link, header) {
            Some(known) => sender = Some(known),
            None => return,
        }
        if kind == Contact::Pong
            && let Some(index) = sender
        {
            is_first_answer = machine.state.node(index).contact.answered_ms == 0;
            failure::note_pong(&mut machine.peers_scope(), now, index);
        }
    }
    let Some(sender) = sender.filter(|sender| *sender != NodeIndex::MYSELF) else { return };
    let is_late = is_late(&machine.state, now, sender, header) || ownership::is_of_other_map(&machine.state, header);
    if !is_late {
        ownership::note_failover_of_primary(machine, now, sender, header);
        note_config_epoch(&mut machine.peers_scope(), sender, header);
    }
    note_flags(&mut machine.peers_scope(), sender, header);
    meetings::note_company(&mut machine.state, sender, header, gossip);
    if kind == Contact::Ping {
        update_address(&mut machine.peers_scope(), link, sender, header);
    }
    if !is_late {
        let (former_primary, shard) = (machine.state.node(sender).primary, gossip.extensions.shard);
        ownership::note_role(machine, now, sender, header);
        ownership::note_shard(&mut machine.ownership_scope(), now, sender, former_primary, header, shard);
        machine.ownership.note_ordered(&machine.state, sender, &gossip.extensions);
        if kind == Contact::Pong && !is_inbound {
            machine.ownership.note_answer(&machine.state, sender, link, header.config_epoch, &header.slots);
        }
        ownership::note_claims(machine, now, link, sender, header);
        if shard.is_some() {
            ownership::follow_successor(machine, now, sender);
        }
    }
    // Behind a correction of its claims: a node that comes back serves as soon as a majority has answered it.
    if kind != Contact::Pong {
        storing::answer_ping(machine, link, sender);
    }
    presence::note_own_flags(&mut machine.state, sender, &gossip.nodes);
    gossip::hear_gossip(machine, now, Some(sender), &gossip.nodes);
    gossip::hear_extensions(machine, sender, &gossip.extensions);
    // The first ping had no extensions, and did not show the sender that it is a member here.
    if is_first_answer {
        links::ping(machine, now, sender);
    }
    gossip::hear_bans(machine, now, &gossip.extensions);
}

/// What a node said earlier may come later, by its other connection: that it is a replica, when it has taken over since. It had the epoch
/// of its election by then, and named the slots as its primary's that are its own now.
fn is_late(state: &ClusterState, now: Now, sender: NodeIndex, header: &Header) -> bool {
    let node = state.node(sender);
    let has_just_won = || {
        let is_new = node.contact.leads_since_ms.is_some_and(|since_ms| now.ms < since_ms + state.timeout_ms());
        let has_slots = || node.slots().is_some_and(|slots| slots.overlaps(&header.slots));
        is_new && node.is_primary() && header.config_epoch < node.config_epoch && has_slots()
    };
    header.current_epoch < node.contact.current_epoch || header.primary.is_some() && has_just_won()
}

/// Only together with the claims that go with it. Otherwise this node would tell others that slots which the sender had before are
/// claimed with its new epoch. A replica has its primary's epoch: where it has become a primary, its own counts, which may be older.
fn note_config_epoch(scope: &mut Scope<'_, Peers>, sender: NodeIndex, header: &Header) {
    let node = scope.state.node_mut(sender);
    let leads_now = node.is_replica() && header.flags.has(NodeFlags::PRIMARY);
    if header.config_epoch > node.config_epoch || leads_now && header.config_epoch != node.config_epoch {
        node.config_epoch = header.config_epoch;
        scope.outbox.changed();
    }
}

/// Learns this node's address from the links that others open to it: from a MEET, or else from where most members
/// reach it. So a node that restarts at another address corrects the one in its nodes.conf.
fn learn_own_address(scope: &mut Scope<'_, Peers>, link: LinkId, kind: Contact) {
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
    if kind == Contact::Meet || known_ip.is_empty() || is_as_good && members_at(own_ip) > members_at(known_ip) {
        tracing::info!("IP address for this node updated to {own_ip}");
        scope.state.myself_mut().address.ip = own_ip.clone();
        scope.outbox.changed();
    }
}

/// Who is at the other end of a connection that this node has opened. `None`: it is not who it was taken for, and the connection
/// is gone.
fn identify(machine: &mut Machine, now: Now, link: LinkId, header: &Header) -> Option<NodeIndex> {
    let index = machine.peers.links[&link].node?;
    let known = machine.state.find(&header.sender);
    if machine.state.node(index).is_in_handshake() {
        machine.group.note_listed_member(&machine.state, index, header.sender);
        if let Some(known) = known {
            // It is a member already, or this node itself.
            if known != NodeIndex::MYSELF {
                update_address(&mut machine.peers_scope(), link, known, header);
            }
            links::remove_node(&mut machine.peers_scope(), index);
            return None;
        }
        meetings::complete_handshake(machine, now, index, header);
        if machine.state.is_in_group() {
            // Only its bus port was known. It meets this node by itself, when it is pinged.
            let address = gossip::address_of(&machine.state, header, &machine.peers.links[&link].ends.peer_ip);
            let node = machine.state.node_mut(index);
            (node.address, node.contact.acquaintance) = (address, Acquaintance::Mutual);
        }
        hear_header(machine, now, link, index, header);
        return Some(index);
    }
    if known == Some(index) {
        return Some(index);
    }
    // If all nodes have changed their addresses, this may be the only way to find a member again.
    let is_reached = |link: LinkId| machine.peers.links[&link].is_heard;
    if let Some(known) = known.filter(|known| *known != NodeIndex::MYSELF)
        && !machine.state.node(known).contact.link.is_some_and(is_reached)
    {
        update_address(&mut machine.peers_scope(), link, known, header);
    }
    lose_address(&mut machine.peers_scope(), link, index);
    None
}

/// Another node has answered at a node's address. Where the one that was meant is, others may know.
pub fn lose_address(scope: &mut Scope<'_, Peers>, link: LinkId, index: NodeIndex) {
    let node = scope.state.node_mut(index);
    tracing::info!("PONG contains mismatching sender ID. About node {}, having flags {}", node.id, node.flags);
    node.flags = node.flags.and(NodeFlags::NO_ADDRESS);
    node.address = Default::default();
    links::close(scope, link);
    scope.outbox.changed();
}

/// Whether a replica may take over is its own to say, at any time.
fn note_flags(scope: &mut Scope<'_, Peers>, sender: NodeIndex, header: &Header) {
    let node = scope.state.node_mut(sender);
    let said = NodeFlags(header.flags.0 & NodeFlags::NO_FAILOVER.0);
    let flags = node.flags.without(NodeFlags::NO_FAILOVER).and(said);
    if flags != node.flags {
        node.flags = flags;
        scope.outbox.changed();
    }
}

/// A node that has moved says so over a connection that it has opened itself.
fn update_address(scope: &mut Scope<'_, Peers>, link: LinkId, sender: NodeIndex, header: &Header) {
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
    node.flags = node.flags.without(NodeFlags::NO_ADDRESS);
    scope.outbox.changed();
}
