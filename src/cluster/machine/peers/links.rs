//! Connections to the other nodes, pings, and what becomes of nodes that do not answer.

use super::{Link, Peers, duplicates, failure, host_names, meetings};
use crate::cluster::health::Doubt;
use crate::cluster::machine::outbox::{Effect, GossipKind, Packet};
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::{Action, BusBytes, Ends, LinkId, Now};
use crate::cluster::node::{NodeFlags, NodeIndex};
use crate::cluster::state::ClusterState;

/// One of so many nodes, drawn at random, is pinged each second: the one that was heard longest ago.
const PING_DRAWS: usize = 5;
/// A tick that is late by less is late, whatever the node timeout.
const STANDSTILL_MIN_MS: u64 = 500;
/// The first answer on a new link may take so many times as long as opening it took. Retransmissions may have delayed that,
/// so there is a limit.
const FIRST_ANSWER_CONNECTS: u64 = 3;
const FIRST_ANSWER_MAX_MS: u64 = 3_000;
/// `tick` is called ten times a second.
pub(super) const TICKS_PER_SECOND: u64 = 10;

/// Who stood still for so long may have been replaced. That takes the node timeout from a ping that was sent just before; the rest
/// is for what this node's own clock has missed.
pub const fn standstill_ms(node_timeout_ms: u64) -> u64 {
    let part_ms = node_timeout_ms / 4 * 3;
    if part_ms > STANDSTILL_MIN_MS { part_ms } else { STANDSTILL_MIN_MS }
}

/// After a standstill of at most this long, no node that can reach this one has taken it for failed.
pub const fn harmless_standstill_ms(node_timeout_ms: u64) -> u64 {
    node_timeout_ms / 10 * 9
}

impl Peers {
    /// Whether this node has sent signs of life since its last tick, with no gap that counts as a standstill.
    fn has_shown_life(&self, state: &ClusterState, now: Now) -> bool {
        now.ms.saturating_sub(self.ticked_ms.max(self.shown_life_ms)) <= standstill_ms(state.timeout_ms())
    }

    fn next_link(&mut self, now: Now, node: Option<NodeIndex>, dialled_port: Option<u16>, ends: Ends) -> LinkId {
        self.last_link += 1;
        let id = LinkId(self.last_link);
        let is_inbound = dialled_port.is_none();
        let link = Link {
            node,
            stranger: None,
            process: None,
            connect_ms: 0,
            is_heard: false,
            pings_count: 0,
            is_inbound,
            dialled_port,
            is_up: is_inbound,
            created_ms: now.ms,
            created: now.unix,
            ends,
        };
        self.links.insert(id, link);
        id
    }

    /// Another node has opened a connection.
    pub fn accept_link(&mut self, now: Now, ends: Ends) -> LinkId {
        self.next_link(now, None, None, ends)
    }

    /// Counts the bytes of packets that have come.
    pub fn count_received(&mut self, bytes: BusBytes) {
        let sums = &mut self.stats.received_bytes;
        sums.all += bytes.all;
        sums.pubsub += bytes.pubsub;
        sums.module += bytes.module;
    }

    /// How much earlier than after `interval_ms` a quiet node is pinged: a millisecond for each node of the cluster at most,
    /// and less than a quarter of the interval. Without it, the nodes of a large cluster all ping each other in one tick.
    /// With it, gossip about the first pongs makes most other pings needless.
    fn ping_lead_ms(&self, state: &ClusterState, index: NodeIndex, interval_ms: u64) -> u64 {
        let span_ms = (state.nodes().len() as u64).min(interval_ms / 4).max(1);
        (u64::from(index.0) + self.ping_phase) % span_ms
    }
}

/// Sends every node a pong. A node that cannot read the bus for a while does this, so that it is not taken for failed.
pub fn show_life(scope: &mut Scope<'_, Peers>, now: Now) {
    if scope.own.has_shown_life(scope.state, now) {
        scope.own.shown_life_ms = now.ms;
    }
    scope.broadcast_pong(&|_| true);
}

/// Looks whether this process stood still for longer than the others wait. They did not fail, as far as anybody here knows; but they
/// may well have found this node failing, and what it serves may be another's by now: it waits until it has heard. To be called
/// before what clients have sent meanwhile is looked at.
pub fn notice_standstill(scope: &mut Scope<'_, Peers>, now: Now) {
    let slept_ms = now.ms.saturating_sub(scope.own.ticked_ms);
    if scope.own.ticks > 0 && slept_ms > standstill_ms(scope.state.timeout_ms()) {
        let has_shown_life = scope.state.is_in_group() && scope.own.has_shown_life(scope.state, now);
        scope.own.ticked_ms = now.ms;
        if slept_ms <= harmless_standstill_ms(scope.state.timeout_ms())
            || has_shown_life && slept_ms <= scope.state.timeout_ms()
        {
            // Nobody has taken it for failed, unless it is cut off. The node timeout is early enough to find that out.
            return scope.outbox.effects.push(Effect::StoodStill { now, is_long: false });
        }
        wake_up(scope, now, slept_ms, if has_shown_life { Doubt::UntilAnswered } else { Doubt::UntilRejoined });
    }
}

fn wake_up(scope: &mut Scope<'_, Peers>, now: Now, slept_ms: u64, doubt: Doubt) {
    tracing::warn!("The node stood still for {slept_ms} ms, longer than the node timeout");
    for index in scope.state.indexes().skip(1) {
        scope.state.node_mut(index).contact.hear_anew(now.ms);
        reconnect(scope, now, index);
    }
    scope.outbox.is_unpublished |= scope.state.doubt(now.ms, doubt);
    scope.outbox.effects.push(Effect::StoodStill { now, is_long: true });
}

/// Pings a node over a new connection: in the old one may be answers from before.
pub fn reconnect(scope: &mut Scope<'_, Peers>, now: Now, index: NodeIndex) {
    if scope.state.node(index).is_connected {
        replace_link(scope, now, index);
    }
}

/// Replaces the connection to a silent node, also one that is not open yet. One that has just opened stays, because on a slow
/// network its first answer is still on the way.
pub fn redial(scope: &mut Scope<'_, Peers>, now: Now, index: NodeIndex) {
    let answer_ms = |link: &Link| (FIRST_ANSWER_CONNECTS * link.connect_ms).min(FIRST_ANSWER_MAX_MS);
    let is_new = |link: &Link| link.is_up && !link.is_heard && now.ms <= link.created_ms + answer_ms(link);
    if !scope.state.node(index).contact.link.is_some_and(|id| is_new(&scope.own.links[&id])) {
        replace_link(scope, now, index);
    }
}

/// The node's time to answer goes on running.
fn replace_link(scope: &mut Scope<'_, Peers>, now: Now, index: NodeIndex) {
    let node = scope.state.node(index);
    if let Some(link) = node.contact.link.filter(|_| !node.is_in_handshake()) {
        close(scope, link);
        connect_if_needed(scope, now, index);
    }
}

/// Opens the connection to a node that has an address and no connection.
pub(super) fn connect_if_needed(scope: &mut Scope<'_, Peers>, now: Now, index: NodeIndex) {
    let node = scope.state.node(index);
    let address = &node.address;
    let is_known = !node.flags().has(NodeFlags::NO_ADDRESS) && !address.ip.is_empty() && address.bus_port != 0;
    if !is_known || node.contact.link.is_some() || scope.own.faults.is_reconnection_disabled {
        return;
    }
    let link = scope.own.next_link(now, Some(index), Some(address.bus_port), Ends::default());
    let node = scope.state.node_mut(index);
    node.contact.link = Some(link);
    // A node that cannot be connected does not answer: its time runs from here.
    node.note_ping(now);
    let (ip, port) = (node.address.ip.clone(), node.address.bus_port);
    scope.outbox.actions.push(Action::Connect { link, ip, port });
}

/// Opens one more connection to a node's address, which does not count as the link to that node.
pub(super) fn connect_aside(scope: &mut Scope<'_, Peers>, now: Now, index: NodeIndex) -> LinkId {
    let address = &scope.state.node(index).address;
    connect_to(scope, now, address.ip.clone(), address.bus_port)
}

/// Opens a connection that belongs to no node. `host` is an IP address or a name.
pub(super) fn connect_to(scope: &mut Scope<'_, Peers>, now: Now, host: String, port: u16) -> LinkId {
    let link = scope.own.next_link(now, None, Some(port), Ends::default());
    scope.outbox.actions.push(Action::Connect { link, ip: host, port });
    link
}

/// A connection that was asked for is open. The first packet is a ping, or what introduces this node.
pub fn link_up(scope: &mut Scope<'_, Peers>, now: Now, id: LinkId, ends: Ends) {
    let Some(link) = scope.own.links.get_mut(&id) else { return };
    link.connect_ms = now.ms.saturating_sub(link.created_ms);
    (link.is_up, link.ends, link.created_ms, link.created) = (true, ends, now.ms, now.unix);
    let Some(index) = link.node else {
        if !host_names::ask(scope, id) {
            duplicates::link_up(scope, id);
        }
        return;
    };
    let node = scope.state.node_mut(index);
    node.is_connected = true;
    node.contact.round_trips.note_new_link(now.ms);
    scope.outbox.is_unjudged |= node.contact.sees_me_failed;
    let introduces = node.flags().has(NodeFlags::MEET);
    node.end_greeting();
    let kind = if introduces { GossipKind::Meet } else { GossipKind::FirstPing };
    scope.outbox.packets.push(Packet::Gossip { link: id, to: node.id, kind });
}

/// A connection was lost, or could not be opened.
pub fn link_down(scope: &mut Scope<'_, Peers>, now: Now, id: LinkId) {
    let Some(link) = scope.own.links.remove(&id) else { return };
    unlink(scope.state, &link, id);
    if let Some(index) = link.node
        && !link.is_inbound
    {
        scope.state.node_mut(index).note_ping(now);
        scope.state.node_mut(index).end_greeting();
        meetings::note_interruption(scope.state, index);
        // A process that has ended refuses at once; one whose connection broke is there again at once. A peer that
        // closes new links without an answer gets only one with each tick.
        if link.is_heard {
            connect_if_needed(scope, now, index);
        }
    }
}

/// Takes a connection out of its node's entry.
fn unlink(state: &mut ClusterState, link: &Link, id: LinkId) {
    let Some(index) = link.node else { return };
    let node = state.node_mut(index);
    if node.contact.inbound == Some(id) {
        node.contact.inbound = None;
    }
    if node.contact.link == Some(id) {
        (node.contact.link, node.is_connected) = (None, false);
    }
}

/// Closes a connection; to whom this node had opened it, it opens another with the next tick.
pub fn close(scope: &mut Scope<'_, Peers>, id: LinkId) {
    let Some(link) = scope.own.links.remove(&id) else { return };
    unlink(scope.state, &link, id);
    scope.outbox.actions.push(Action::Close(id));
}

/// More waits in a connection than cluster-link-sendbuf-limit allows.
pub fn link_overran(scope: &mut Scope<'_, Peers>, id: LinkId) {
    scope.own.stats.overrun += 1;
    close(scope, id);
}

/// A packet could not be read; a connection on which nothing more can be read is closed.
pub fn link_damaged(scope: &mut Scope<'_, Peers>, id: LinkId, is_lost: bool) {
    scope.own.stats.damaged += 1;
    if is_lost {
        close(scope, id);
    }
}

/// Forgets a node with all its connections.
pub fn remove_node(scope: &mut Scope<'_, Peers>, index: NodeIndex) {
    let contact = &scope.state.node(index).contact;
    let links: Vec<LinkId> = contact.link.into_iter().chain(contact.inbound).collect();
    links.into_iter().for_each(|link| close(scope, link));
    let last = NodeIndex(scope.state.nodes().len() as u16 - 1);
    let was_real = !scope.state.node(index).is_in_handshake();
    scope.state.remove(index);
    for link in scope.own.links.values_mut() {
        link.node = match link.node {
            Some(node) if node == index => None,
            Some(node) if node == last => Some(index),
            node => node,
        };
    }
    if was_real {
        scope.outbox.has_removed_node = true;
        scope.outbox.changed();
    }
}

/// After the nodes have been put back as they were: which connection belongs to whom.
pub fn relink(scope: &mut Scope<'_, Peers>) {
    scope.own.links.values_mut().for_each(|link| link.node = None);
    for (place, node) in scope.state.nodes.iter_mut().enumerate() {
        let index = NodeIndex(place as u16);
        for slot in [&mut node.contact.link, &mut node.contact.inbound] {
            match slot.and_then(|id| scope.own.links.get_mut(&id)) {
                Some(link) => link.node = Some(index),
                None => *slot = None,
            }
        }
        node.is_connected = node.contact.link.is_some_and(|id| scope.own.links[&id].is_up);
    }
    let lost: Vec<LinkId> =
        scope.own.links.iter().filter(|(_, link)| link.node.is_none() && !link.is_inbound).map(|(id, _)| *id).collect();
    lost.into_iter().for_each(|id| close(scope, id));
}

/// Periodic work: opens links, pings, and suspects the nodes that do not answer.
pub fn tick_links(scope: &mut Scope<'_, Peers>, now: Now) {
    scope.state.indexes().skip(1).for_each(|node| connect_if_needed(scope, now, node));
    if scope.own.ticks.is_multiple_of(TICKS_PER_SECOND) && !scope.own.faults.is_random_ping_disabled {
        ping_a_quiet_one(scope, now);
    }
    scope.state.indexes().skip(1).for_each(|node| watch(scope, now, node));
}

pub fn close_all_links(scope: &mut Scope<'_, Peers>) {
    let links: Vec<LinkId> = scope.own.links.keys().copied().collect();
    links.into_iter().for_each(|link| close(scope, link));
}

/// Pings one of a few nodes drawn at random.
fn ping_a_quiet_one(scope: &mut Scope<'_, Peers>, now: Now) {
    let count = scope.state.nodes().len() as u64;
    let drawn = (0..PING_DRAWS).map(|_| NodeIndex(scope.random.below(count) as u16));
    let quietest = drawn
        .filter(|index| {
            let node = scope.state.node(*index);
            node.is_connected && node.contact.has_no_ping_in_flight(now.ms) && !node.is_in_handshake()
        })
        .min_by_key(|index| scope.state.node(*index).contact.pong_ms);
    if let Some(index) = quietest {
        scope.ping(now, index);
    }
}

/// Is a node heard often enough, and does it answer?
fn watch(scope: &mut Scope<'_, Peers>, now: Now, index: NodeIndex) {
    let timeout_ms = scope.state.timeout_ms();
    let node = scope.state.node(index);
    if node.is_in_handshake() {
        return;
    }
    let contact = &node.contact;
    let waited_ms = contact.ping_sent_ms.map(|sent_ms| now.ms.saturating_sub(sent_ms));
    let silent_ms = now.ms.saturating_sub(contact.data_ms);
    if let Some(link) = contact.link
        && now.ms.saturating_sub(scope.own.links[&link].created_ms) > timeout_ms
        && waited_ms.is_some_and(|waited_ms| waited_ms > timeout_ms / 2)
        && (silent_ms > timeout_ms / 2 || !scope.own.links[&link].is_up)
    {
        // It may be the connection, not the node. One that never opens may lead to an address that the node has left.
        close(scope, link);
    }
    let node = scope.state.node(index);
    let interval_ms = match scope.state.settings.ping_interval_ms {
        0 => timeout_ms / 2,
        interval_ms => interval_ms,
    };
    let is_quiet = now.ms.saturating_sub(node.contact.pong_ms)
        > interval_ms - scope.own.ping_lead_ms(scope.state, index, interval_ms);
    // A ping that came to nothing although the node is heard is repeated: the answer may have been lost with a connection.
    let is_heard = silent_ms <= timeout_ms / 2;
    let is_overdue = is_heard && waited_ms.is_some() && now.ms.saturating_sub(node.contact.pinged_ms) > timeout_ms;
    let is_due = node.contact.has_no_ping_in_flight(now.ms) && is_quiet || is_overdue;
    if node.is_connected && (is_due || scope.others.heir == Some(node.id)) {
        scope.ping(now, index);
    }
    // Whatever it sends shows that it lives: under much traffic a pong may be late.
    let node = scope.state.node(index);
    // A node whose address another one has taken cannot be pinged. It fails like any other, unless it reports back.
    let is_awaited =
        node.flags().has(NodeFlags::NO_ADDRESS) || waited_ms.is_some_and(|waited_ms| waited_ms > timeout_ms);
    if is_awaited && silent_ms > timeout_ms && !node.is_unreachable() {
        failure::suspect(scope, now, index);
    }
    failure::fail_if_unused(scope, now, index);
}
