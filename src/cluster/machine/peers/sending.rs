//! Completes and encodes the packets that the rules have left in the outbox.

use bytes::Bytes;

use super::{Peers, gossip};
use crate::cluster::machine::data::Report;
use crate::cluster::machine::outbox::{GossipKind, Packet};
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::storing::Intention;
use crate::cluster::machine::{Action, LinkId, bus};
use crate::cluster::message::{Body, HEADER_BYTES, Header, Message, OrderedSlots, PACKET_BYTES_MAX};
use crate::cluster::node::NodeIndex;
use crate::cluster::standing::Kin;
use crate::cluster::state::ClusterState;

/// Turns the packets of the outbox into actions, in order. `ordered` are the slots that have come here by order.
pub fn send_packets(scope: &mut Scope<'_, Peers>, ordered: &[OrderedSlots]) {
    for packet in std::mem::take(&mut scope.outbox.packets) {
        match packet {
            Packet::Message { links, message, last_pledge } => send(scope, &links, *message, last_pledge),
            Packet::Gossip { link, to, kind } => {
                if let Some(index) = scope.state.find(&to) {
                    send_gossip(scope, (link, index), kind, ordered);
                }
            }
        }
    }
}

fn send_gossip(
    scope: &mut Scope<'_, Peers>,
    (link, to): (LinkId, NodeIndex),
    kind: GossipKind,
    ordered: &[OrderedSlots],
) {
    if let Some(header) = (kind == GossipKind::Ping).then(|| claim_before_grant(scope.state)).flatten() {
        let body = Body::Ping(gossip::gossip_for(scope, to, ordered));
        send(scope, &[link], Message { header, body }, 0);
    }
    let gossip = gossip::gossip_for(scope, to, ordered);
    let body = match kind {
        GossipKind::Meet => Body::Meet(gossip),
        GossipKind::FirstPing | GossipKind::Ping => Body::Ping(gossip),
        GossipKind::Pong => Body::Pong(gossip),
    };
    send(scope, &[link], Message { header: bus::header(scope.state), body }, 0);
}

/// A header that repeats the claim of slots which this primary has left out since it has granted them, with the epoch of
/// then. A node that knows their new owner answers with an UPDATE, before its pong. `None` without such slots.
fn claim_before_grant(state: &ClusterState) -> Option<Header> {
    let myself = state.myself();
    let own = myself.slots().filter(|_| myself.is_primary() && !state.unclaimed.is_empty())?;
    let left_out = state.unclaimed.before(myself.config_epoch()).common(own);
    let config_epoch = left_out.iter().filter_map(|slot| state.unclaimed.epoch(slot)).min()?;
    Some(Header { config_epoch, slots: Box::new(own.clone()), ..bus::header(state) })
}

/// Adds the report on this node's data to a message, and sends it over those of the links that are up. It may tell of the
/// pledges up to `last_pledge`.
fn send(scope: &mut Scope<'_, Peers>, links: &[LinkId], mut message: Message, last_pledge: u64) {
    let Report { standing, lifecycle } = scope.others.report(scope.state);
    let header = &mut message.header;
    header.offset = standing.offset;
    header.kin = header.kin.map(|kin| Kin {
        place: standing.place,
        is_last_word: standing.is_last_word,
        stands_back: standing.stands_back,
        lifecycle,
        process: Some(scope.own.duplicates.own_mark()),
        ..kin
    });
    // Only one replica is told that writes have stopped. Others that have asked must not begin an election too.
    let heir = scope.others.heir.and_then(|id| scope.state.find(&id));
    header.is_paused =
        heir.is_some() && links.iter().all(|id| scope.own.link(*id).is_some_and(|link| link.node == heir));
    let mut encoded = None;
    for id in links {
        let Some(receiver) = scope.own.link(*id).filter(|link| link.is_up).map(|link| link.node) else { continue };
        let packet = encoded.get_or_insert_with(|| message.encode()).clone();
        if let Some(kind) = message.body.kind() {
            scope.own.stats.sent[kind as usize] += 1;
        }
        scope.own.stats.sent_bytes.count(message.body.kind(), packet.len());
        if !(matches!(message.body, Body::Pong(_)) && would_deny_win(scope, receiver)) {
            let packet = scope.storing.pass(scope.state, *id, &message.body, packet, last_pledge);
            scope.outbox.actions.extend(packet.map(|packet| Action::Send { link: *id, packet }));
        }
    }
}

/// Whether the receiver is this node's primary while the disk may have a won election. After a manual failover's time, the
/// primary would take a replica's pong for proof that it has not won, and accept writes that a restart of it would lose.
fn would_deny_win(scope: &Scope<'_, Peers>, receiver: Option<NodeIndex>) -> bool {
    scope.storing.intends(&Intention::Win) && receiver.is_some() && receiver == scope.state.myself().primary()
}

/// Sends a client's message to the subscribers on the other nodes. A sharded one goes only to this node's shard.
pub fn publish(scope: &mut Scope<'_, Peers>, channel: Bytes, message: Bytes, is_sharded: bool) {
    if HEADER_BYTES + channel.len() + message.len() > PACKET_BYTES_MAX {
        tracing::warn!("A message of {} bytes is too long for the cluster bus", message.len());
        return;
    }
    let shard = scope.state.myself().shard;
    match is_sharded {
        false => scope.broadcast(Body::Publish { channel, message }, &|_| true),
        true => scope.broadcast(Body::PublishShard { channel, message }, &|node| node.shard == shard),
    }
}
