//! How two nodes become members of one cluster.
//!
//! ```text
//! CLUSTER MEET -> a node in handshake, MEET as the first packet of each link -> its PONG tells its id
//! MEET arrives -> a node in handshake, PING over a link of our own           -> its PONG tells its id
//! ```
//!
//! Each half has its own time limit, so one of them can fail. The node whose half has succeeded then repeats the MEET
//! until the other node shows that it knows it. After that it never does so again: a member that no longer knows this
//! node has been told to forget it, or has been reset. A node that may have been reset since the meeting may also have joined
//! another cluster. So that the two never merge, a cluster repeats a MEET to such a node only while it is alone.
//!
//! Both halves fail if the node that has sent MEET dies, or hears nothing. So a node that is alone also takes the members
//! that the MEET names, and meets one of them instead, unless a handshake succeeds. And the half that has succeeded may
//! restart or die. So a new node also meets a stranger that keeps pinging it.

use std::net::IpAddr;

use super::Peers;
use super::{gossip, links, packets};
use crate::base::hex::HexId;
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::{LinkId, Now, group};
use crate::cluster::message::{Gossip, Header};
use crate::cluster::node::{Acquaintance, ClusterNode, Epoch, Meeting, NodeAddress, NodeFlags, NodeIndex};
use crate::cluster::queries::is_up;
use crate::cluster::state::ClusterState;

/// A handshake may take the node timeout, and at least this long.
const HANDSHAKE_MIN_MS: u64 = 1000;
/// How often a one-sided meeting is repeated.
const REPEATS_MAX: u8 = 5;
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

/// CLUSTER MEET: asks the node at this address to be a member, or to take this node in.
pub fn meet(scope: &mut Scope<'_, Peers>, now: Now, ip: &str, port: i64, bus_port: i64) -> Result<(), MeetRefusal> {
    let ip: IpAddr = ip.parse().map_err(|_| MeetRefusal::Address)?;
    let is_port = |number: i64| u16::try_from(number).ok().filter(|port| *port != 0).ok_or(MeetRefusal::Address);
    let (port, bus_port) = (is_port(port)?, is_port(bus_port)?);
    let (port, tls_port) = if scope.state.settings.tls_cluster { (0, port) } else { (port, 0) };
    begin_handshake(scope, now, NodeAddress { ip: ip.to_string(), port, tls_port, bus_port }, NodeFlags::MEET)
}

/// A stranger has sent MEET. It is asked for its id, over a link to the address that it gives.
pub(super) fn handle_meet(scope: &mut Scope<'_, Peers>, now: Now, link: LinkId, header: &Header) {
    let address = gossip::address_of(scope.state, header, &scope.own.links[&link].ends.peer_ip);
    let handshakes = scope.state.nodes().iter().filter(|node| node.is_in_handshake()).count();
    if !address.ip.is_empty() && handshakes < HANDSHAKES_MAX {
        _ = begin_handshake(scope, now, address, NodeFlags::NONE);
    }
}

/// A stranger has sent PING. If its link has outlasted a handshake, it has this node as a member. A new node then
/// completes its own half. A node that was reset, or has forgotten the stranger, has an epoch and does not.
pub(super) fn handle_stranger_ping(scope: &mut Scope<'_, Peers>, now: Now, id: LinkId, header: &Header) {
    let link = &scope.own.links[&id];
    let is_member_there = link.pings_count > 1 && now.ms.saturating_sub(link.created_ms) > handshake_ms(scope.state);
    let is_new =
        scope.state.current_epoch() == Epoch(0) && scope.state.myself().slots_count() == 0 && is_alone(scope.state);
    if is_member_there && is_new && !scope.own.banned.contains_key(&header.sender) {
        handle_meet(scope, now, id, header);
    }
}

fn handshake_ms(state: &ClusterState) -> u64 {
    state.timeout_ms().max(HANDSHAKE_MIN_MS)
}

/// Whether this node knows no other member.
pub(super) fn is_alone(state: &ClusterState) -> bool {
    state.nodes().iter().skip(1).all(ClusterNode::is_in_handshake)
}

/// Picks the member that this node meets if the handshake with the sender of a MEET fails.
pub(super) fn choose_fallback(state: &mut ClusterState, now: Now) {
    if let Some(index) = state.indexes().skip(1).find(|index| !state.node(*index).is_in_handshake()) {
        let meeting = Meeting { since_ms: now.ms, ..Meeting::default() };
        state.node_mut(index).contact.acquaintance = Acquaintance::Met(meeting);
    }
}

/// A handshake has succeeded, and that node introduces this one to the others, unless they are told to forget it.
fn drop_fallback(state: &mut ClusterState) {
    for index in state.indexes().skip(1) {
        let contact = &mut state.node_mut(index).contact;
        if matches!(contact.acquaintance, Acquaintance::Met(_)) && contact.let_in_ms.is_none() {
            contact.acquaintance = Acquaintance::Heard;
        }
    }
}

pub(super) fn begin_handshake(
    scope: &mut Scope<'_, Peers>,
    now: Now,
    address: NodeAddress,
    flags: NodeFlags,
) -> Result<(), MeetRefusal> {
    if scope.state.nodes().iter().any(|node| node.is_in_handshake() && node.address == address) {
        return Ok(());
    }
    let id = HexId::random(scope.random);
    let mut node = ClusterNode::new(id, HexId::random(scope.random), flags.and(NodeFlags::HANDSHAKE));
    node.address = address;
    node.contact.begin(now.ms);
    let index = scope.state.add(node).ok_or(MeetRefusal::Full)?;
    links::connect_if_needed(scope, now, index);
    Ok(())
}

/// A node in handshake has answered with an id that is not known yet. It is a member from now on.
pub(super) fn complete_handshake(scope: &mut Scope<'_, Peers>, now: Now, index: NodeIndex, header: &Header) {
    // A node that forgot this in a loss of power would take the cluster's pings for a stranger's, and never return.
    scope.storing.pledge_member(scope.outbox, header.sender);
    drop_fallback(scope.state);
    scope.state.nodes.identify(index, header.sender, header.flags);
    let node = scope.state.node_mut(index);
    node.remove_flags(NodeFlags::HANDSHAKE.and(NodeFlags::MEET));
    let meeting =
        Meeting { since_ms: now.ms, repeats_count: 0, lone_epoch: Some(header.current_epoch), is_unbroken: true };
    node.contact.acquaintance = Acquaintance::Met(meeting);
    node.contact.note_server(header);
    tracing::debug!("Handshake with node {} completed.", header.sender);
    // An operator has ordered the meeting, so an earlier ban no longer counts.
    node.contact.let_in_ms = Some(now.ms);
    scope.own.banned.remove(&header.sender);
    scope.outbox.changed();
    let inbound =
        scope.own.links.iter().rev().find(|(_, link)| link.is_inbound && link.stranger == Some(header.sender));
    if let Some(link) = inbound.map(|(id, _)| *id) {
        packets::note_inbound(scope, link, index);
    }
}

/// Periodic work: ends handshakes that have timed out, and repeats meetings that have stayed one-sided.
pub fn tick_meetings(scope: &mut Scope<'_, Peers>, now: Now) {
    let limit_ms = handshake_ms(scope.state);
    // In reverse, because the last node takes the index of one that is removed.
    for index in scope.state.indexes().skip(1).rev() {
        let node = scope.state.node(index);
        let is_over = |since_ms: u64| now.ms.saturating_sub(since_ms) > limit_ms;
        if node.is_in_handshake() && is_over(node.contact.created_ms) {
            // A group tries again for as long as an address is listed.
            if !scope.state.is_in_group() {
                tracing::warn!("The handshake with {}:{} has timed out", node.address.ip, node.address.bus_port);
            }
            links::remove_node(scope, index);
        } else if let Acquaintance::Met(meeting) = node.contact.acquaintance
            && is_over(meeting.since_ms)
        {
            repeat_meeting(scope, now, index, meeting);
        }
    }
}

/// Periodic work of a group's member: meets the nodes at the `listed` addresses, and forgets silent nodes that the group
/// does not need.
pub fn tick_group_meetings(scope: &mut Scope<'_, Peers>, now: Now, listed: Vec<NodeAddress>) {
    for address in listed {
        _ = begin_handshake(scope, now, address, NodeFlags::NONE);
    }
    // In reverse, because the last node takes the index of one that is removed.
    for index in scope.state.indexes().skip(1).rev() {
        let node = scope.state.node(index);
        if node.is_unreachable() && !scope.state.is_voter(node) && !group::is_needed_for_data(scope.state, index) {
            tracing::info!("Forgetting node {} ({}): it is silent, and no voter", node.id, node.log_name());
            links::remove_node(scope, index);
        }
    }
}

/// Notes whether this node has keys. The members refuse to meet another cluster by that, so they hear of its first keys at once.
/// Later changes travel with the pings, because a queue may run empty many times a second.
pub fn note_own_keys(scope: &mut Scope<'_, Peers>, has_keys: bool) {
    let was_empty = std::mem::replace(&mut scope.state.myself_mut().contact.is_empty, !has_keys);
    if was_empty && has_keys && !std::mem::replace(&mut scope.own.has_announced_keys, true) {
        scope.outbox.has_news = true;
    }
}

/// Notes whether a node that was met is still alone.
pub(super) fn note_company(state: &mut ClusterState, sender: NodeIndex, header: &Header, gossip: &Gossip) {
    if let Acquaintance::Met(meeting) = &mut state.node_mut(sender).contact.acquaintance {
        meeting.lone_epoch.take_if(|epoch| *epoch != header.current_epoch || !gossip.nodes.is_empty());
    }
}

/// The link to a node has broken, or cannot be made. If it was met, it may have been reset since.
pub(super) fn note_interruption(state: &mut ClusterState, index: NodeIndex) {
    if let Acquaintance::Met(meeting) = &mut state.node_mut(index).contact.acquaintance {
        meeting.is_unbroken = false;
    }
}

/// Whether this node and the members that know it serve slots.
fn is_in_cluster(state: &ClusterState) -> bool {
    let has_slots = |index| state.leader_of(index).is_some_and(|leader| state.node(leader).slots_count() > 0);
    mutual_members(state).any(|index| has_slots(index) || has_slots(NodeIndex::MYSELF))
}

fn mutual_members(state: &ClusterState) -> impl Iterator<Item = NodeIndex> + '_ {
    state.indexes().skip(1).filter(|index| {
        let node = state.node(*index);
        !node.is_in_handshake() && node.contact.acquaintance == Acquaintance::Mutual
    })
}

/// A node that was met has not shown within the handshake's time that it knows this one.
fn repeat_meeting(scope: &mut Scope<'_, Peers>, now: Now, index: NodeIndex, meeting: Meeting) {
    let node = scope.state.node(index);
    if node.contact.inbound.is_some() && is_up(node) {
        // Its handshake may take longer than this node's.
        return;
    }
    let may_merge_clusters = !meeting.is_unbroken && meeting.lone_epoch.is_none() && is_in_cluster(scope.state);
    if meeting.repeats_count == REPEATS_MAX || may_merge_clusters {
        tracing::warn!("Node {} ({}) has not completed the meeting. Repeat CLUSTER MEET", node.id, node.log_name());
        scope.state.node_mut(index).contact.acquaintance = Acquaintance::Heard;
        return;
    }
    let receiver = is_up(node).then_some(index).or_else(|| substitute(scope.state));
    let repeats_count = meeting.repeats_count + u8::from(receiver.is_some());
    let meeting = Meeting { since_ms: now.ms, repeats_count, ..meeting };
    scope.state.node_mut(index).contact.acquaintance = Acquaintance::Met(meeting);
    let Some(index) = receiver else { return };
    let node = scope.state.node_mut(index);
    tracing::info!(
        "Sending MEET packet to node {} ({}) because there is no inbound link for it",
        node.id,
        node.log_name()
    );
    node.add_flags(NodeFlags::MEET);
    // Some servers accept MEET only as the first packet of a link.
    links::reconnect(scope, now, index);
}

/// A primary that can take this node in, if the node that was met is down and no member has ever known this node.
fn substitute(state: &ClusterState) -> Option<NodeIndex> {
    let is_fit = |index: &NodeIndex| is_up(state.node(*index)) && state.node(*index).slots_count() > 0;
    state.indexes().skip(1).find(is_fit).filter(|_| mutual_members(state).next().is_none())
}
