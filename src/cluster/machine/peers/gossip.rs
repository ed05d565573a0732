//! What pings tell of other nodes, and what this node makes of what it is told.

use super::Peers;
use super::{Ban, confirmation, failure, links, meetings, presence};
use crate::base::hex::HexId;
use crate::cluster::announced::Announced;
use crate::cluster::clones::KnownClones;
use crate::cluster::machine::scope::{Reader, Scope};
use crate::cluster::machine::{Now, group};
use crate::cluster::message::{Extensions, Gossip, GossipNode, Header, OrderedSlots};
use crate::cluster::node::{Acquaintance, ClusterNode, Contact, NodeAddress, NodeFlags, NodeIndex};
use crate::cluster::state::ClusterState;

/// A ping names `cluster-message-gossip-perc` of the nodes, and so many at least. With the default, a tenth, each node is named
/// often enough for a majority to hear of it within the time that failure reports count.
const NAMED_MIN: usize = 3;
/// Draws per node that is to be named: most are, however many are not fit to be.
const DRAWS_PER_NAME: usize = 3;
/// More bans than this in one ping would make it long; the others were told of the rest by whoever was ordered.
const BANS_TOLD_MAX: usize = 1024;
/// Nodes tell each other in whole seconds, rounded up, how long a ban lasts: it may seem so much younger than it is.
const BAN_ROUNDING_MS: u64 = 1_200;
/// Another node's ban is kept for at most this long, or for this node's `cluster-blacklist-ttl` if that is longer.
const BAN_DEFAULT_MS: u64 = 60_000;
/// A pong's time that somebody gossips may be this far ahead of this node's clock.
const CLOCKS_DIFFER_MAX_MS: i64 = 500;

/// What a ping to this node says besides its header. `ordered` are the slots that have come here by order.
pub fn gossip_for(scope: &mut Scope<'_, Peers>, to: NodeIndex, ordered: &[OrderedSlots]) -> Gossip {
    let extensions = extensions_for(scope.reader(), &scope.state.node(to).contact, ordered);
    Gossip { nodes: gossip_nodes(scope, Some(to)), extensions }
}

/// The answer to a ping from a node that is not a member. That node may still have this one as a member.
pub(super) fn gossip_for_stranger(scope: &mut Scope<'_, Peers>, header: &Header, ordered: &[OrderedSlots]) -> Gossip {
    let mut contact = Contact::default();
    contact.note_server(header);
    Gossip { nodes: gossip_nodes(scope, None), extensions: extensions_for(scope.reader(), &contact, ordered) }
}

/// What Redis 7.0 knows. Valkey sends no extensions before it hears that they are known, so that is always said.
pub(super) fn oldest_extensions(state: &ClusterState) -> Extensions {
    let (hostname, group) = (state.myself().hostname.clone(), group::own_group_contact(state));
    Extensions { are_known: true, hostname, group, ..Extensions::default() }
}

/// Some nodes at random, and every one that does not answer this node.
fn gossip_nodes(scope: &mut Scope<'_, Peers>, to: Option<NodeIndex>) -> Vec<GossipNode> {
    scope.own.pings += 1;
    let count = scope.state.nodes().len();
    let others = count.saturating_sub(2);
    let wanted = (count * scope.state.settings.gossip_percent / 100).max(NAMED_MIN).min(others);
    let mut named = Vec::with_capacity(wanted);
    for _ in 0..wanted * DRAWS_PER_NAME {
        if named.len() == wanted {
            break;
        }
        let index = NodeIndex(scope.random.below(count as u64) as u16);
        let node = scope.state.node_mut(index);
        let is_passed_over = index == NodeIndex::MYSELF
            || Some(index) == to
            || node.contact.gossiped_in == scope.own.pings
            || node.flags().has_any(NodeFlags::PFAIL.and(NodeFlags::HANDSHAKE))
            // A node that has missed the FAIL message needs the reports, also of a node without an address.
            || !node.has_address() && !node.has_failed()
            || node.has_address() && node.contact.link.is_none() && node.slots_count() == 0;
        if !is_passed_over {
            node.contact.gossiped_in = scope.own.pings;
            named.push(index);
        }
    }
    let is_suspected = |index: &NodeIndex| {
        let flags = scope.state.node(*index).flags();
        flags.has(NodeFlags::PFAIL) && !flags.has(NodeFlags::HANDSHAKE)
    };
    let suspected: Vec<NodeIndex> = scope.state.indexes().skip(1).filter(is_suspected).collect();
    // A slotcore node is told that it has the flag FAIL here, because it is not ready until that is cleared.
    named.extend(to.filter(|to| scope.state.node(*to).has_failed() && scope.state.node(*to).contact.is_kin));
    // To a primary that this node has voted to replace, it shows PFAIL: it does not confirm its slots.
    let replaced = to.filter(|to| scope.state.node(*to).contact.is_kin && confirmation::backs_successor(scope, *to));
    let about = |index| gossip_about(scope.state, scope.state.node(index));
    let warning = replaced.map(about).map(|told| GossipNode { flags: told.flags.and(NodeFlags::PFAIL), ..told });
    // The bus counts them in 16 bits, as this node counts nodes.
    named.into_iter().chain(suspected).map(about).chain(warning).collect()
}

fn gossip_about(state: &ClusterState, node: &ClusterNode) -> GossipNode {
    let seconds = |at: crate::base::clock::UnixMillis| u32::try_from(at.seconds()).unwrap_or(0);
    let address = &node.address;
    let (mut port, mut other_port) = (address.port, address.tls_port);
    if state.settings.tls_cluster {
        std::mem::swap(&mut port, &mut other_port);
    }
    GossipNode {
        id: node.id,
        ping_sent_s: seconds(node.ping_sent),
        pong_received_s: seconds(node.pong_received),
        ip: address.ip.clone(),
        port,
        other_port,
        bus_port: address.bus_port,
        flags: node.flags(),
    }
}

/// What a peer of an older version does not know it logs for each packet, so it is not sent that.
fn extensions_for(reader: Reader<'_, Peers>, contact: &Contact, ordered: &[OrderedSlots]) -> Extensions {
    let myself = reader.state.myself();
    // The first ping must have them, and this node does not know the kind of its receiver then.
    let may_be_kin = contact.is_kin || !contact.has_spoken;
    let clones = if may_be_kin { reader.state.clones.known.clone() } else { KnownClones::default() };
    if !contact.takes_extensions {
        return Extensions { clones, ..oldest_extensions(reader.state) };
    }
    let left_s = |ban: &Ban| ban.until_ms.saturating_sub(reader.own.ticked_ms).div_ceil(1000);
    let is_told = |ban: &Ban| contact.link.is_some() && contact.link <= ban.told_up_to;
    let told = reader.own.banned.iter().filter(|(_, ban)| is_told(ban)).take(BANS_TOLD_MAX);
    Extensions {
        are_known: true,
        hostname: myself.hostname.clone(),
        human_name: myself.human_name.clone(),
        forgotten: told.map(|(id, ban)| (*id, left_s(ban))).collect(),
        shard: Some(myself.shard),
        announced: if contact.has_valkey_extensions() { myself.announced.clone() } else { Announced::default() },
        core_ports: myself.core_ports.clone().filter(|_| contact.is_kin),
        ordered: if contact.is_kin { ordered.to_vec() } else { Vec::new() },
        group: group::own_group_contact(reader.state),
        clones,
        is_empty: myself.contact.is_empty && contact.is_kin,
    }
}

/// Takes note of all that a member's ping or pong says beside its header and its bans.
pub fn handle_member_gossip(
    scope: &mut Scope<'_, Peers>,
    now: Now,
    sender: NodeIndex,
    gossip: &Gossip,
    is_first_answer: bool,
) {
    presence::note_own_flags(scope, sender, &gossip.nodes);
    handle_gossip(scope, now, Some(sender), &gossip.nodes);
    handle_extensions(scope, sender, &gossip.extensions);
    // The first ping had no extensions, and did not show the sender that it is a member here.
    if is_first_answer {
        scope.ping(now, sender);
    }
}

/// Takes note of what a ping tells of other nodes. `sender` is `None` for a node that introduces itself: it brings new
/// ones only to a node that is alone (`meetings`).
pub(super) fn handle_gossip(scope: &mut Scope<'_, Peers>, now: Now, sender: Option<NodeIndex>, nodes: &[GossipNode]) {
    let is_invitation = sender.is_none() && meetings::is_alone(scope.state);
    for told in nodes {
        match scope.state.find(&told.id) {
            Some(index) => handle_known_node(scope, now, sender, index, told),
            None if sender.is_some() || is_invitation => handle_new_node(scope, now, told),
            None => {}
        }
    }
    if is_invitation {
        meetings::choose_fallback(scope.state, now);
    }
}

fn handle_known_node(
    scope: &mut Scope<'_, Peers>,
    now: Now,
    sender: Option<NodeIndex>,
    index: NodeIndex,
    told: &GossipNode,
) {
    if index == NodeIndex::MYSELF {
        return;
    }
    let is_bad = told.flags.has_any(NodeFlags::FAIL.and(NodeFlags::PFAIL));
    if let Some(sender) = sender.filter(|sender| scope.state.node(*sender).is_primary() || scope.state.is_in_group()) {
        failure::note_report(scope, now, index, sender, is_bad);
    }
    let validity_ms = failure::report_validity_ms(scope.state);
    let node = scope.state.node_mut(index);
    if !is_bad && told.ping_sent_s == 0 && told.pong_received_s != 0 {
        node.contact.vouched_ms = now.ms;
    }
    if !is_bad && node.contact.ping_sent_ms.is_none() && node.reports_count(now.ms, validity_ms) == 0 {
        // Another has heard it more lately than this node has, which need not ask so soon then.
        let heard_unix = i64::from(told.pong_received_s) * 1000;
        let ago_ms = now.unix.get() - heard_unix;
        if heard_unix > node.pong_received.get() && ago_ms >= -CLOCKS_DIFFER_MAX_MS {
            node.pong_received.0 = heard_unix;
            node.contact.pong_ms = node.contact.pong_ms.max(now.ms.saturating_sub(ago_ms.max(0) as u64));
        }
    }
    if !node.is_unreachable() && node.has_address() || is_bad || told.flags.has(NodeFlags::NO_ADDRESS) {
        return;
    }
    let (address, node) = (address_told(scope.state, told), scope.state.node(index));
    if node.address != address {
        // The sender reaches it, elsewhere.
        if let Some(link) = node.contact.link {
            links::close(scope, link);
        }
        let node = scope.state.node_mut(index);
        node.address = address;
        node.remove_flags(NodeFlags::NO_ADDRESS);
        scope.outbox.changed();
    }
}

/// A node that a member tells of is a member, unless this node was told to forget it.
fn handle_new_node(scope: &mut Scope<'_, Peers>, now: Now, told: &GossipNode) {
    let is_usable = !told.flags.has_any(NodeFlags::NO_ADDRESS.and(NodeFlags::HANDSHAKE)) && !told.ip.is_empty();
    if !is_usable || scope.own.banned.contains_key(&told.id) {
        return;
    }
    if scope.state.is_in_group() {
        // A member of a group knows no node by hearsay.
        if !told.flags.has_any(NodeFlags::FAIL.and(NodeFlags::PFAIL)) {
            _ = meetings::begin_handshake(scope, now, address_told(scope.state, told), NodeFlags::NONE);
        }
        return;
    }
    let role = told.flags.role();
    // What else it is this node finds out by itself. Its shard it will say itself, if it knows shards.
    let mut node = ClusterNode::new(told.id, HexId::random(scope.random), role);
    node.address = address_told(scope.state, told);
    node.contact.begin(now.ms);
    node.contact.acquaintance = Acquaintance::Heard;
    if scope.state.add(node).is_some() {
        scope.outbox.changed();
    }
}

fn address_told(state: &ClusterState, told: &GossipNode) -> NodeAddress {
    let (mut port, mut tls_port) = (told.port, told.other_port);
    if state.settings.tls_cluster {
        std::mem::swap(&mut port, &mut tls_port);
    }
    NodeAddress { ip: told.ip.clone(), port, tls_port, bus_port: told.bus_port }
}

/// Where the sender of a packet is to be reached: where it says, or where the packet came from.
pub(super) fn address_of(state: &ClusterState, header: &Header, peer_ip: &str) -> NodeAddress {
    let (mut port, mut tls_port) = (header.port, header.other_port);
    if state.settings.tls_cluster {
        std::mem::swap(&mut port, &mut tls_port);
    }
    let ip = if header.ip.is_empty() { peer_ip } else { &header.ip };
    NodeAddress { ip: ip.to_owned(), port, tls_port, bus_port: header.bus_port }
}

/// Takes over what the sender says of itself beyond the header.
pub fn handle_extensions(scope: &mut Scope<'_, Peers>, sender: NodeIndex, extensions: &Extensions) {
    let node = scope.state.node_mut(sender);
    node.contact.takes_extensions = node.contact.has_valkey_extensions() || extensions.shard.is_some();
    node.contact.is_empty = extensions.is_empty;
    if node.contact.group != extensions.group {
        node.contact.group.clone_from(&extensions.group);
        (scope.outbox.is_unjudged, scope.outbox.is_unpublished) = (true, true);
    }
    if let Some(body) = group::users_for(scope.state, sender) {
        scope.send_to(sender, body);
    }
    let node = scope.state.node_mut(sender);
    let is_new = node.hostname != extensions.hostname || node.human_name != extensions.human_name;
    if is_new {
        node.hostname.clone_from(&extensions.hostname);
        node.human_name.clone_from(&extensions.human_name);
        scope.outbox.changed();
    }
    let node = scope.state.node_mut(sender);
    // Who does not know yet that this node is of its kind, as after a start, says neither that it has core ports nor that it has
    // none: its shard it tells along with them.
    let says_all = !node.contact.is_kin || extensions.shard.is_some();
    if says_all && node.core_ports != extensions.core_ports {
        node.core_ports.clone_from(&extensions.core_ports);
        scope.outbox.is_unpublished = true;
    }
    note_announced(scope, sender, extensions);
}

/// Forgets the nodes that the sender was told to forget. This changes the indexes of other nodes. `claimants` are
/// the nodes that may be about to claim slots of this one.
pub fn handle_bans(scope: &mut Scope<'_, Peers>, now: Now, extensions: &Extensions, claimants: &[HexId]) {
    let ban_ms = scope.state.settings.ban_ms;
    for (id, seconds) in &extensions.forgotten {
        let Some(index) = scope.state.find(id) else { continue };
        let until_ms = now.ms + seconds.saturating_mul(1000).min(ban_ms.max(BAN_DEFAULT_MS));
        let is_needed = index == NodeIndex::MYSELF || scope.state.myself().primary() == Some(index);
        // It may serve slots of this node already. Without it, this node would take them back, with older data.
        let is_needed = is_needed || claimants.contains(id);
        // This node has let it in since, and the sender has not heard of that.
        let let_in_ms = scope.state.node(index).contact.let_in_ms;
        let is_lifted = let_in_ms.is_some_and(|let_in_ms| until_ms <= let_in_ms + ban_ms + BAN_ROUNDING_MS);
        if !is_needed && !is_lifted {
            scope.own.banned.insert(*id, Ban { until_ms, told_up_to: None });
            links::remove_node(scope, index);
        }
    }
}

/// Takes over the sender's zone and addresses for clients.
fn note_announced(scope: &mut Scope<'_, Peers>, sender: NodeIndex, extensions: &Extensions) {
    let node = scope.state.node_mut(sender);
    let announced = match (node.contact.has_valkey_extensions(), extensions.shard) {
        (true, Some(_)) => &extensions.announced,
        // A sender that has just started leaves them out, along with its shard.
        (true, None) => return,
        (false, _) => &Announced::default(),
    };
    if node.announced != *announced {
        node.announced.clone_from(announced);
        scope.outbox.changed();
    }
}
