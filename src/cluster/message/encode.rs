//! A message as the bytes of its packet; `layout` shows them.

use bytes::{BufMut, Bytes, BytesMut};

use super::layout::{
    EXTENSION_ALIGNMENT, EXTENSION_AUTH, EXTENSION_BYTES_MAX, EXTENSION_CLIENT_IPV4, EXTENSION_CLIENT_IPV6,
    EXTENSION_CLIENT_PORT, EXTENSION_CLIENT_TLS_PORT, EXTENSION_CLONES, EXTENSION_CORE_PORTS, EXTENSION_EMPTY,
    EXTENSION_FORGOTTEN, EXTENSION_GROUP, EXTENSION_HEADER_BYTES, EXTENSION_HOSTNAME, EXTENSION_HUMAN_NAME,
    EXTENSION_ORDERED, EXTENSION_SHARD, EXTENSION_ZONE, HAS_EXTENSIONS, HAS_PLACE, KIN_MARK, KIND_SYNC, LAST_WORD,
    LEAVING, LOADING, LOST_DATA, MODULE_BYTES, ORDERED, ORDERED_BYTES, PAUSED, PREFIX_BYTES, RESERVED_BYTES,
    SEEN_ALL_PRIMARIES, SIGNATURE, STANDS_BACK, STATE_FAIL, STATE_OK, SYNCHRONISED, TOTAL_AT, VERSION, WANTS_SYNC,
};
use super::{Body, Extensions, GOSSIP_BYTES, GossipNode, HEADER_BYTES, Header, IP_BYTES, Kind, Message, OrderedSlots};
use crate::base::hex::HEX_ID_LEN;
use crate::base::leadership::{HistoryMark, HistoryPlace};
use crate::base::slot::SLOT_BITMAP_BYTES;
use crate::cluster::core_ports::{CorePorts, MOVED_TOLD_MAX};
use crate::cluster::standing::Kin;

impl Message {
    /// The packet. Texts that are too long for their place are cut.
    ///
    /// # Panics
    /// When a count does not fit 16 bits or the packet 32, or when a kind that is known is given as unknown.
    pub fn encode(&self) -> Bytes {
        let frame = Frame::of(&self.body);
        let mut packet = BytesMut::with_capacity(HEADER_BYTES + frame.body_bytes);
        write_header(&self.header, &frame, &mut packet);
        assert_eq!(packet.len(), HEADER_BYTES);
        write_body(&self.body, &frame, &mut packet);
        assert_eq!(packet.len(), HEADER_BYTES + frame.body_bytes);
        packet.freeze()
    }
}

/// What the header says of the rest of the packet.
struct Frame {
    kind: u16,
    nodes_count: u16,
    has_extensions: bool,
    /// What each has behind its header, without the zero bytes that fill it up, and its kind.
    extensions: Vec<(u16, Vec<u8>)>,
    body_bytes: usize,
}

impl Frame {
    fn of(body: &Body) -> Frame {
        let kind = match body {
            Body::Unknown(number) => {
                assert!(usize::from(*number) >= Kind::ALL.len(), "kind {number} is known");
                *number
            }
            Body::Sync(_) => KIND_SYNC,
            Body::Auth(_) => Kind::Ping as u16,
            known => known.kind().map(|kind| kind as u16).expect("only the kinds above have no `Kind`"),
        };
        let gossip = match body {
            Body::Ping(gossip) | Body::Pong(gossip) | Body::Meet(gossip) => Some(gossip),
            _ => None,
        };
        let extensions = match body {
            Body::Auth(message) => {
                Some(vec![(EXTENSION_AUTH, [&(message.len() as u32).to_be_bytes(), &message[..]].concat())])
            }
            _ => {
                gossip.map(|gossip| &gossip.extensions).filter(|extensions| extensions.are_known).map(extension_bodies)
            }
        };
        let has_extensions = extensions.is_some();
        let extensions = extensions.unwrap_or_default();
        Frame {
            kind,
            nodes_count: count(gossip.map_or(0, |gossip| gossip.nodes.len())),
            has_extensions,
            body_bytes: body_bytes(body) + extensions.iter().map(|(_, body)| extension_bytes(body)).sum::<usize>(),
            extensions,
        }
    }

    fn total_bytes(&self) -> u32 {
        u32::try_from(HEADER_BYTES + self.body_bytes).expect("a packet is shorter than 4 GiB")
    }
}

/// Bytes behind the header, but for extensions.
fn body_bytes(body: &Body) -> usize {
    match body {
        Body::Ping(gossip) | Body::Pong(gossip) | Body::Meet(gossip) => gossip.nodes.len() * GOSSIP_BYTES,
        Body::Fail(_) => HEX_ID_LEN,
        Body::Publish { channel, message } | Body::PublishShard { channel, message } => {
            2 * 4 + channel.len() + message.len()
        }
        Body::Update { .. } => 8 + HEX_ID_LEN + SLOT_BITMAP_BYTES,
        Body::Module => MODULE_BYTES,
        Body::Sync(message) => message.to_string().len(),
        Body::VoteRequest | Body::Vote | Body::ManualFailoverStart | Body::Auth(_) | Body::Unknown(_) => 0,
    }
}

/// In the order in which Redis and Valkey send them.
fn extension_bodies(of: &Extensions) -> Vec<(u16, Vec<u8>)> {
    let text_bytes = EXTENSION_BYTES_MAX - EXTENSION_HEADER_BYTES;
    let text = |text: &str| [cut(text, text_bytes).as_bytes(), b"\0"].concat();
    let hostname = (EXTENSION_HOSTNAME, &of.hostname);
    let human_name = (EXTENSION_HUMAN_NAME, &of.human_name);
    let announced = &of.announced;
    let (ipv4, ipv6) = ((EXTENSION_CLIENT_IPV4, &announced.ipv4), (EXTENSION_CLIENT_IPV6, &announced.ipv6));
    let names = [hostname, human_name, ipv4, ipv6].into_iter().filter(|(_, name)| !name.is_empty());
    let forgotten = of.forgotten.iter().map(|(id, left_s)| [&id.as_bytes()[..], &left_s.to_be_bytes()].concat());
    let mut bodies: Vec<(u16, Vec<u8>)> = names.map(|(kind, name)| (kind, text(name))).collect();
    for (kind, is_tls) in [(EXTENSION_CLIENT_PORT, false), (EXTENSION_CLIENT_TLS_PORT, true)] {
        bodies.extend(announced.port_with(is_tls).map(|port| (kind, port.to_be_bytes().to_vec())));
    }
    bodies.extend((!announced.zone.is_empty()).then(|| (EXTENSION_ZONE, text(&announced.zone))));
    bodies.extend(forgotten.map(|body| (EXTENSION_FORGOTTEN, body)));
    bodies.extend(of.shard.map(|id| (EXTENSION_SHARD, id.as_bytes().to_vec())));
    bodies.extend(of.core_ports.as_ref().map(|ports| (EXTENSION_CORE_PORTS, core_ports(ports))));
    let ordered: Vec<u8> = of.ordered.iter().flat_map(ordered_slots).collect();
    bodies.extend(Some((EXTENSION_ORDERED, ordered)).filter(|(_, body)| !body.is_empty()));
    bodies.extend(of.group.as_ref().map(|contact| (EXTENSION_GROUP, text(&contact.to_string()))));
    bodies.extend((!of.clones.is_empty()).then(|| (EXTENSION_CLONES, text(&of.clones.to_string()))));
    bodies.extend(of.is_empty.then(|| (EXTENSION_EMPTY, Vec::new())));
    bodies
}

fn ordered_slots(slots: &OrderedSlots) -> [u8; ORDERED_BYTES] {
    let mut body = [0; ORDERED_BYTES];
    body[..8].copy_from_slice(&slots.epoch.0.to_be_bytes());
    body[8..10].copy_from_slice(&slots.first.get().to_be_bytes());
    body[10..12].copy_from_slice(&slots.last.get().to_be_bytes());
    body
}

fn core_ports(ports: &CorePorts) -> Vec<u8> {
    let moved = ports.moved().iter().take(MOVED_TOLD_MAX);
    let head = [ports.base(), count(ports.cores_count()), count(moved.len())];
    let slots = moved.flat_map(|(slot, core)| [slot.get(), count(core.index())]);
    head.into_iter().chain(slots).flat_map(u16::to_be_bytes).collect()
}

fn extension_bytes(body: &[u8]) -> usize {
    EXTENSION_HEADER_BYTES + body.len().next_multiple_of(EXTENSION_ALIGNMENT)
}

fn write_header(header: &Header, frame: &Frame, out: &mut BytesMut) {
    out.put_slice(SIGNATURE);
    assert_eq!(out.len(), TOTAL_AT);
    out.put_u32(frame.total_bytes());
    assert_eq!(out.len(), PREFIX_BYTES);
    out.put_u16(VERSION);
    out.put_u16(header.port);
    out.put_u16(frame.kind);
    out.put_u16(frame.nodes_count);
    out.put_u64(header.current_epoch.0);
    out.put_u64(header.config_epoch.0);
    out.put_u64(header.offset);
    out.put_slice(header.sender.as_bytes());
    out.put_slice(&header.slots.to_bytes());
    match &header.primary {
        Some(id) => out.put_slice(id.as_bytes()),
        None => out.put_bytes(0, HEX_ID_LEN),
    }
    write_ip(&header.ip, out);
    out.put_u16(count(frame.extensions.len()));
    match &header.kin {
        Some(kin) => write_kin(kin, out),
        None => out.put_bytes(0, RESERVED_BYTES),
    }
    out.put_u16(header.other_port);
    out.put_u16(header.bus_port);
    out.put_u16(header.flags.0);
    out.put_u8(if header.is_ok { STATE_OK } else { STATE_FAIL });
    let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
    let flags =
        flag(header.is_paused, PAUSED) | flag(header.is_ordered, ORDERED) | flag(frame.has_extensions, HAS_EXTENSIONS);
    out.put_u8(flags);
    out.put_u16(header.kin.and_then(|kin| kin.process).map_or(0, u16::from));
}

fn write_kin(kin: &Kin, out: &mut BytesMut) {
    let place = kin.place.unwrap_or(HistoryPlace { history: HistoryMark(0), offset: 0 });
    let flags = [
        (kin.place.is_some(), HAS_PLACE),
        (kin.is_last_word, LAST_WORD),
        (kin.stands_back, STANDS_BACK),
        (kin.lifecycle.is_leaving, LEAVING),
        (kin.lifecycle.has_lost_data, LOST_DATA),
        (kin.lifecycle.has_seen_all_primaries, SEEN_ALL_PRIMARIES),
        (kin.lifecycle.has_synchronised, SYNCHRONISED),
        (kin.lifecycle.is_loading, LOADING),
    ];
    out.put_slice(KIN_MARK);
    out.put_u8(flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)).sum());
    out.put_u64(place.history.0);
    out.put_u64(place.offset);
    out.put_u8(kin.revision);
    out.put_u32(kin.map_version | if kin.wants_sync { WANTS_SYNC } else { 0 });
}

fn write_body(body: &Body, frame: &Frame, out: &mut BytesMut) {
    match body {
        Body::Ping(gossip) | Body::Pong(gossip) | Body::Meet(gossip) => {
            gossip.nodes.iter().for_each(|node| write_node(node, out));
            write_extensions(frame, out);
        }
        Body::Auth(_) => write_extensions(frame, out),
        Body::Fail(id) => out.put_slice(id.as_bytes()),
        Body::Publish { channel, message } | Body::PublishShard { channel, message } => {
            // The frame made sure that both fit.
            out.put_u32(channel.len() as u32);
            out.put_u32(message.len() as u32);
            out.put_slice(channel);
            out.put_slice(message);
        }
        Body::Update { node, config_epoch, slots } => {
            out.put_u64(config_epoch.0);
            out.put_slice(node.as_bytes());
            out.put_slice(&slots.to_bytes());
        }
        // From no module, of no type, without data.
        Body::Module => out.put_bytes(0, MODULE_BYTES),
        Body::Sync(message) => out.put_slice(message.to_string().as_bytes()),
        Body::VoteRequest | Body::Vote | Body::ManualFailoverStart | Body::Unknown(_) => {}
    }
}

fn write_extensions(frame: &Frame, out: &mut BytesMut) {
    for (kind, body) in &frame.extensions {
        let bytes = extension_bytes(body);
        // Texts were cut to fit, all else has a fixed size.
        out.put_u32(bytes as u32);
        out.put_u16(*kind);
        out.put_u16(0);
        out.put_slice(body);
        out.put_bytes(0, bytes - EXTENSION_HEADER_BYTES - body.len());
    }
}

fn write_node(node: &GossipNode, out: &mut BytesMut) {
    out.put_slice(node.id.as_bytes());
    out.put_u32(node.ping_sent_s);
    out.put_u32(node.pong_received_s);
    write_ip(&node.ip, out);
    out.put_u16(node.port);
    out.put_u16(node.bus_port);
    out.put_u16(node.flags.0);
    out.put_u16(node.other_port);
    out.put_u16(0);
}

fn write_ip(ip: &str, out: &mut BytesMut) {
    let ip = cut(ip, IP_BYTES);
    out.put_slice(ip.as_bytes());
    out.put_bytes(0, IP_BYTES - ip.len());
}

/// The beginning of a text that leaves room for its end mark in so many bytes.
fn cut(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes - 1)]
}

fn count(of: usize) -> u16 {
    u16::try_from(of).expect("a packet has fewer than 65536 nodes and extensions")
}
