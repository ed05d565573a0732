//! Programs at the bus that are no members: they record handshakes, replay them, and return a member's own challenge.
//! Each then sends a packet that would add the user `intruder`.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use slotcore::base::hex::HexId;
use slotcore::cluster::auth::message::AuthMessage;
use slotcore::cluster::group_users::{GroupUsers, UserEvent};
use slotcore::cluster::message::{Body, Header, Message, decode, packet_len};
use slotcore::cluster::standing::{Kin, REVISION_MIN};
use slotcore::cluster::sync::message::SyncMessage;

use crate::cluster::{Node, PORT};

const BUS_PORT: u16 = PORT + 10_000;
/// A handshake is over if no packet comes for so long.
const SILENCE: Duration = Duration::from_millis(30);
/// A handshake and the first ping take fewer exchanges.
const ROUNDS_COUNT: usize = 4;

/// The packets of one link.
#[derive(Clone, Default)]
pub struct Recording {
    from_dialler: Vec<Message>,
    from_acceptor: Vec<Message>,
}

/// What a stranger does with the link that a member opens to it.
#[derive(Clone)]
pub enum Trick {
    /// Passes the bytes to this member and back, and only listens.
    Record(SocketAddr),
    /// Answers as the acceptor of this recording did.
    Replay(Recording),
    /// Sends each packet back.
    Echo,
    /// Passes the bytes to the dialler's own bus and back.
    Reflect,
}

pub fn bus_of(node: &Node) -> SocketAddr {
    SocketAddr::from((node.host.ip(), BUS_PORT))
}

/// Waits at the bus port of `host` for a member. `victim` is the id of a member, under which the stranger speaks.
pub fn listen(host: &Node, trick: Trick, victim: HexId) -> Recording {
    host.host.run(move || {
        let (mut dialler, peer) = TcpListener::bind(("0.0.0.0", BUS_PORT)).unwrap().accept().unwrap();
        match trick {
            Trick::Record(member) => return relay(&mut dialler, &mut TcpStream::connect(member).unwrap()),
            Trick::Replay(recording) => send(&mut dialler, &recording.from_acceptor),
            Trick::Echo => (0..ROUNDS_COUNT).for_each(|_| {
                let packets = receive(&mut dialler);
                send(&mut dialler, &packets);
            }),
            Trick::Reflect => {
                let mut own_bus = TcpStream::connect((peer.ip(), BUS_PORT)).unwrap();
                let hello = relay(&mut dialler, &mut own_bus).from_dialler.into_iter().find_map(node_of_hello);
                hello.into_iter().chain([victim]).for_each(|id| intrude(&mut own_bus, id));
            }
        }
        intrude(&mut dialler, victim);
        Recording::default()
    })
}

/// Dials a member from `host`, and sends what the dialler of a recording has sent, without its first `skipped_count` packets.
pub fn replay_at(host: &Node, member: SocketAddr, recording: Recording, skipped_count: usize, victim: HexId) {
    host.host.run(move || {
        let mut link = TcpStream::connect(member).unwrap();
        send(&mut link, recording.from_dialler.get(skipped_count..).unwrap_or_default());
        intrude(&mut link, victim);
    });
}

impl Recording {
    /// Whether both ends have admitted each other.
    pub fn is_complete(&self) -> bool {
        self.from_acceptor.iter().any(|packet| matches!(packet.body, Body::Pong(_)))
    }
}

fn node_of_hello(packet: Message) -> Option<HexId> {
    let Body::Auth(bytes) = packet.body else { return None };
    let Some(AuthMessage::Hello(hello)) = AuthMessage::parse(&bytes) else { return None };
    Some(hello.node)
}

fn relay(dialler: &mut TcpStream, acceptor: &mut TcpStream) -> Recording {
    let mut recording = Recording::default();
    for _ in 0..ROUNDS_COUNT {
        let packets = receive(dialler);
        send(acceptor, &packets);
        recording.from_dialler.extend(packets);
        let packets = receive(acceptor);
        send(dialler, &packets);
        recording.from_acceptor.extend(packets);
    }
    recording
}

/// Sends a new user in the name of a member of a release without the handshake. Nothing that comes back may have the group's users.
fn intrude(link: &mut TcpStream, sender: HexId) {
    let change = UserEvent::Changed(vec![(b"intruder".to_vec(), Some(b"user intruder on nopass".to_vec()))]);
    let body = Body::Sync(Box::new(SyncMessage::Users(GroupUsers::default().record(change, sender, 1).text())));
    let kin = Some(Kin { revision: REVISION_MIN - 1, ..Kin::default() });
    send(link, &[Message { header: Header { sender, kin, ..Header::anonymous() }, body }]);
    assert!(!receive(link).iter().any(|packet| matches!(packet.body, Body::Sync(_))), "a stranger is told secrets");
}

fn send(link: &mut TcpStream, packets: &[Message]) {
    // The member may have closed the link.
    packets.iter().for_each(|packet| _ = link.write_all(&packet.encode()));
}

/// The packets that come until the link is silent or closed, or a few of them.
fn receive(link: &mut TcpStream) -> Vec<Message> {
    link.set_read_timeout(Some(SILENCE)).unwrap();
    let mut next = || {
        let mut packet = vec![0; 8];
        link.read_exact(&mut packet).ok()?;
        packet.resize(packet_len(&packet).unwrap()?, 0);
        link.read_exact(&mut packet[8..]).ok()?;
        Some(decode(&packet).unwrap())
    };
    (0..8).map_while(|_| next()).collect()
}
