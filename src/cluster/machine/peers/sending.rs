//! The header of this node's packets, and the ways to send them.

use bytes::Bytes;

use super::{Link, gossip};
use crate::cluster::machine::{LinkId, Machine, data, ownership, step, storing};
use crate::cluster::message::{Body, HEADER_BYTES, Header, Message, PACKET_BYTES_MAX};
use crate::cluster::node::NodeIndex;
use crate::cluster::standing::{Kin, RESERVES_REVISION, Standing};
use crate::cluster::state::Health;
use crate::config::announced_ip;

/// What every packet of this node says of it.
pub fn header(machine: &Machine) -> Header {
    let myself = machine.state.myself();
    let leader = myself.primary.map_or(myself, |primary| machine.state.node(primary));
    let settings = &machine.state.settings;
    let (mut port, mut other_port) = (myself.address.port, myself.address.tls_port);
    if settings.tls_cluster {
        std::mem::swap(&mut port, &mut other_port);
    }
    let data::Report { standing, lifecycle } = step::report(machine);
    let Standing { offset, place, is_last_word, stands_back } = standing;
    let (map_version, wants_sync) = (machine.state.map().version, settings.wants_sync);
    Header {
        sender: myself.id,
        port,
        other_port,
        bus_port: myself.address.bus_port,
        ip: announced_ip::for_bus(&settings.announce_ip).to_owned(),
        flags: myself.flags,
        current_epoch: machine.state.current_epoch,
        config_epoch: leader.config_epoch,
        slots: ownership::claimed_slots(&machine.state),
        primary: myself.primary.map(|primary| machine.state.node(primary).id),
        offset,
        is_ok: machine.state.health() == Health::Ok,
        is_paused: false,
        is_ordered: false,
        kin: Some(Kin {
            place,
            is_last_word,
            stands_back,
            lifecycle,
            revision: RESERVES_REVISION,
            map_version,
            wants_sync,
        }),
    }
}

/// Sends to a node that this one is connected to, else not at all.
pub fn send_to(machine: &mut Machine, index: NodeIndex, body: Body) {
    if let Some(link) = machine.state.node(index).contact.link {
        send(machine, link, body);
    }
}

pub fn send(machine: &mut Machine, link: LinkId, body: Body) {
    // Only one replica is told that writes have stopped. Others that have asked must not begin an election too.
    let receiver = machine.peers.links.get(&link).and_then(|link| link.node);
    let is_paused =
        receiver.is_some_and(|receiver| machine.failover.is_handing_over_to(&machine.state.node(receiver).id));
    send_message(machine, link, &Message { header: Header { is_paused, ..header(machine) }, body });
}

pub fn send_message(machine: &mut Machine, link: LinkId, message: &Message) {
    let Some(Link { is_up: true, .. }) = machine.peers.links.get(&link) else { return };
    if let Some(kind) = message.body.kind() {
        machine.peers.stats.sent[kind as usize] += 1;
    }
    let packet = message.encode();
    machine.peers.stats.sent_bytes.count(message.body.kind(), packet.len());
    storing::send_packet(machine, link, &message.body, packet);
}

/// Sends the same to all nodes that `is_meant` and that this one is connected to.
pub fn broadcast(machine: &mut Machine, message: &Message, is_meant: impl Fn(&Machine, NodeIndex) -> bool) {
    let mut packet = None;
    for index in machine.state.indexes().skip(1) {
        let node = machine.state.node(index);
        let Some(link) = node.contact.link.filter(|_| node.is_connected && !node.is_in_handshake()) else {
            continue;
        };
        if !is_meant(machine, index) {
            continue;
        }
        if let Some(kind) = message.body.kind() {
            machine.peers.stats.sent[kind as usize] += 1;
        }
        let packet = packet.get_or_insert_with(|| message.encode()).clone();
        machine.peers.stats.sent_bytes.count(message.body.kind(), packet.len());
        storing::send_packet(machine, link, &message.body, packet);
    }
}

/// Tells nodes, without being asked, how things stand here.
pub fn broadcast_pong(machine: &mut Machine, is_meant: impl Fn(&Machine, NodeIndex) -> bool) {
    for index in machine.state.indexes().skip(1) {
        let node = machine.state.node(index);
        if node.is_connected && !node.is_in_handshake() && is_meant(machine, index) {
            let gossip = gossip::gossip_for(machine, index);
            send_to(machine, index, Body::Pong(gossip));
        }
    }
}

/// A client has published: the other nodes' subscribers are to hear it; of a sharded message, those of this shard.
pub fn publish(machine: &mut Machine, channel: Bytes, message: Bytes, is_sharded: bool) {
    if HEADER_BYTES + channel.len() + message.len() > PACKET_BYTES_MAX {
        tracing::warn!("A message of {} bytes is too long for the cluster bus", message.len());
        return;
    }
    let header = header(machine);
    let shard = machine.state.myself().shard;
    match is_sharded {
        false => broadcast(machine, &Message { header, body: Body::Publish { channel, message } }, |_, _| true),
        true => {
            broadcast(machine, &Message { header, body: Body::PublishShard { channel, message } }, |machine, index| {
                machine.state.node(index).shard == shard
            })
        }
    }
}
