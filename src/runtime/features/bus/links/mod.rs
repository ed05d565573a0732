//! The sockets of the cluster bus, and the bytes in them (core 0).
//!
//! ```text
//! in    ring: readable -> `receive`: read(2) into one buffer that serves all links -> whole packets, decoded where they lie
//!       -> `features::bus`: a step of the state machine, whose actions come back here
//! out   Action::Send -> `send`: into the link's queue -> end of the turn, `flush`: writev(2); what the socket does not take
//!       goes on when the backend says that it can be written to
//! ```
//!
//! The backend is asked whether a socket is ready, not to move its bytes: most links are silent most of the time, and none keeps a
//! buffer while it is. What the backend is to do is left in `orders`, which the turn loop hands over. Knows no node and judges no message:
//! that is `cluster::machine`'s, which also gives each link its number. Called by `features::bus` only. `attempts` chooses the
//! addresses of new links, and logs those that fail.

mod attempts;
mod link;
mod members;

use std::io::{self, ErrorKind};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;

use bytes::Bytes;

use attempts::{Attempts, Next};
use link::{BusSocket, Taken};
use members::ListedMembers;

use crate::base::hash::{HashMap, HashSet};
use crate::cluster::machine::{BusBytes, Ends, LinkId};
use crate::cluster::message::{Damage, Message};
use crate::config::Config;
use crate::engine::core::Core;
use crate::engine::node::LinkBuffers;
use crate::runtime::io::backend::Operation;
use crate::runtime::io::socket;
use crate::runtime::net::arrivals::Arrivals;
use crate::runtime::net::dial::Dialer;
use crate::runtime::net::listen::Listener;
use crate::runtime::net::peer_socket::{IoOrder, PeerSocket, Polls};
use crate::runtime::net::tcp;
use crate::runtime::net::transport::Transport;
use crate::tls::Peer;

/// Bytes of one read: two dozen pings of a large cluster.
const READ_BYTES: usize = 64 << 10;
/// Reads from one link before others have their turn: at first, and after turns that have left input behind. A link
/// carries the messages of all publishers of another node.
const READS_MIN: usize = 4;
const READS_MAX: usize = 64;
/// Connections accepted from one listener before other work has its turn.
const ACCEPTS_MAX: usize = 64;

const CLOSED_WITHOUT_ANSWER: &str = "it has closed the connection without an answer. Check that this is its bus port, and that tls-cluster and cluster-secret are the same";

/// What has become of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    GoesOn,
    /// The other side has closed, or the connection is broken.
    Ended,
}

/// All sockets of the bus.
pub struct Bus {
    listeners: Vec<TcpListener>,
    /// By their numbers in the backend.
    links: HashMap<u32, BusSocket>,
    /// Accepted links on which no valid message has arrived yet, such as those of port scanners.
    silent: HashSet<u32>,
    attempts: Attempts,
    /// In their order.
    pub orders: Vec<IoOrder>,
    /// Links with something to send.
    dirty: Vec<LinkId>,
    arrivals: Arrivals,
    /// Nobody could be accepted, for want of descriptors or memory.
    is_stuck: bool,
    scratch: Box<[u8]>,
}

impl Bus {
    /// Around sockets that listen. Nobody is accepted before [`Bus::accept_from_now_on`].
    ///
    /// # Errors
    /// When the system has no descriptor or memory left.
    pub fn new(listeners: Vec<Listener>) -> io::Result<Bus> {
        let arrivals = Arrivals::new()?;
        for (index, listener) in listeners.iter().enumerate() {
            arrivals.add(index, &listener.descriptor)?;
        }
        Ok(Bus {
            listeners: listeners.into_iter().map(|listener| TcpListener::from(listener.descriptor)).collect(),
            arrivals,
            links: HashMap::default(),
            silent: HashSet::default(),
            attempts: Attempts::default(),
            orders: Vec::new(),
            dirty: Vec::new(),
            is_stuck: false,
            scratch: vec![0; READ_BYTES].into_boxed_slice(),
        })
    }

    /// Lets other nodes in.
    pub fn accept_from_now_on(&mut self) {
        self.orders.push(IoOrder::AwaitInput(Operation::BusAccept, self.arrivals.as_raw_fd()));
    }

    /// Tries again what failed for want of descriptors: once in a while, not each turn.
    pub fn retry_accepts(&mut self) {
        if std::mem::take(&mut self.is_stuck) {
            self.accept_from_now_on();
        }
    }

    /// The connections that wait, ready for use.
    pub fn accept(&mut self, config: &Config) -> Vec<TcpStream> {
        let mut accepted = Vec::new();
        for index in self.arrivals.waiting() {
            let Some(listener) = self.listeners.get(index) else { continue };
            for _ in 0..ACCEPTS_MAX {
                match listener.accept() {
                    Ok((stream, _)) => {
                        let prepared = tcp::set_options(&stream, config.tcp_keepalive);
                        if prepared.and_then(|()| stream.set_nonblocking(true)).is_ok() {
                            accepted.push(stream);
                        }
                    }
                    Err(error) if is_transient(&error) => {}
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    Err(error) => {
                        tracing::warn!("Error accepting cluster node: {error}");
                        self.is_stuck = true;
                        return accepted;
                    }
                }
            }
        }
        self.accept_from_now_on();
        accepted
    }

    /// The addresses of a connection's ends.
    pub fn ends(stream: &TcpStream) -> io::Result<Ends> {
        let (peer, own) = (stream.peer_addr()?, stream.local_addr()?);
        Ok(Ends { peer_ip: peer.ip().to_string(), own_ip: own.ip().to_string() })
    }

    /// Takes an open connection up under its number.
    pub fn adopt(&mut self, id: LinkId, stream: TcpStream, core: &Core) {
        let session = core.view.config.tls_cluster.then(|| core.view.credentials().accept(Peer::Node));
        let socket = PeerSocket::adopt(Transport::new(stream, session), polls_of(id), &mut self.orders);
        self.links.insert(number_of(id), BusSocket::new(id, socket));
        self.silent.insert(number_of(id));
    }

    /// Begins to connect to an IP address or a host name. [`Bus::writable`] tells the outcome once the backend has said
    /// that there is one, unless the link has ended already.
    pub fn connect(&mut self, id: LinkId, host: &str, port: u16, core: &Core) -> Flow {
        self.attempts.begin(id, host, port);
        self.dial(id, core)
    }

    /// Goes on with the links that wait for the address of a name. Returns those that have failed.
    pub fn dial_waiting(&mut self, core: &Core) -> Vec<LinkId> {
        self.attempts.tick().filter(|id| self.dial(*id, core) == Flow::Ended).collect()
    }

    /// The addresses that `group-members` stands for. `None` outside of a failover group. Never waits.
    pub fn listed_members(&mut self, config: &Config, now_ms: u64) -> Option<ListedMembers> {
        ListedMembers::resolve(config, &mut self.attempts.names, now_ms)
    }

    fn dial(&mut self, id: LinkId, core: &Core) -> Flow {
        let address = match self.attempts.next(id) {
            Next::Connect(address) => address,
            Next::Wait => return Flow::GoesOn,
            Next::GiveUp => return Flow::Ended,
        };
        let dialer = Dialer::new(core, core.view.config.tls_cluster);
        match dialer.begin(self.attempts.host(id), address, polls_of(id), &mut self.orders) {
            Ok(socket) => {
                self.links.insert(number_of(id), BusSocket::new(id, socket));
                Flow::GoesOn
            }
            Err(error) => {
                self.attempts.failed(id, error);
                Flow::Ended
            }
        }
    }

    /// The socket can be written to: of one that was connecting, what that has come to; else what waits is sent on.
    pub fn writable(&mut self, id: LinkId) -> Option<io::Result<Ends>> {
        let link = self.links.get_mut(&number_of(id))?;
        let Some(outcome) = link.socket.writable(&mut self.orders) else {
            self.mark_dirty(id);
            return None;
        };
        Some(
            outcome.and_then(|()| Bus::ends(link.socket.stream())).inspect_err(|error| self.attempts.failed(id, error)),
        )
    }

    /// Closes a connection and forgets it.
    pub fn close(&mut self, id: LinkId) {
        self.attempts.closed(id);
        let Some(link) = self.links.remove(&number_of(id)) else { return };
        self.silent.remove(&number_of(id));
        link.socket.close(&mut self.orders);
    }

    /// Puts a packet behind those that are on their way.
    pub fn send(&mut self, id: LinkId, packet: Bytes) {
        let Some(link) = self.links.get_mut(&number_of(id)) else { return };
        link.socket.queue.push(packet);
        self.mark_dirty(id);
    }

    fn mark_dirty(&mut self, id: LinkId) {
        if let Some(link) = self.links.get_mut(&number_of(id))
            && !link.is_dirty
        {
            link.is_dirty = true;
            self.dirty.push(id);
        }
    }

    /// Whether there is something to send.
    #[inline]
    pub fn has_output(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Sends what has gathered, as far as the sockets take it. Tells whose books have changed; the links that are broken.
    pub fn flush(&mut self, mut tell: impl FnMut(LinkId, LinkBuffers)) -> Vec<LinkId> {
        let mut broken = Vec::new();
        for id in self.dirty.drain(..) {
            let Some(link) = self.links.get_mut(&number_of(id)) else { continue };
            link.is_dirty = false;
            if !link.is_broken
                && let Err(error) = link.socket.flush(&mut self.orders)
            {
                self.attempts.failed(id, error);
                broken.push(id);
            }
            tell(id, link.buffers());
        }
        broken
    }

    /// Sends what the sockets take, without the backend. The next `flush` or read finds the links that are broken.
    pub fn flush_all(&mut self) {
        self.links.values_mut().filter(|link| !link.is_broken).for_each(|link| _ = link.socket.flush_without_backend());
    }

    /// Whether bytes have arrived on a link since the last call or the last read. They stay in the socket.
    pub fn has_new_input(&mut self, id: LinkId) -> bool {
        let Some(link) = self.links.get_mut(&number_of(id)) else { return false };
        let unread_bytes = socket::unread_bytes(link.socket.stream());
        std::mem::replace(&mut link.unread_bytes, unread_bytes) < unread_bytes
    }

    /// Reads what has come over a link, and puts the messages into `into`, those that cannot be read among them. A stranger, who is
    /// not `is_known`, may not send packets of any length. After a [`Damage`] of which `is_lost` is true nothing more is read.
    pub fn receive(&mut self, id: LinkId, is_known: bool, into: &mut Vec<Result<Message, Damage>>) -> Flow {
        let Some(link) = self.links.get_mut(&number_of(id)) else { return Flow::GoesOn };
        link.unread_bytes = 0;
        let reads_count = std::mem::take(&mut link.next_reads_count).clamp(READS_MIN, READS_MAX);
        for number in 1..=reads_count {
            let count = match link.socket.read(&mut self.scratch) {
                Ok(0) => {
                    self.attempts.failed(id, CLOSED_WITHOUT_ANSWER);
                    return Flow::Ended;
                }
                Ok(count) => count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => {
                    tracing::debug!("I/O error reading from node link: {error}");
                    self.attempts.failed(id, error);
                    return Flow::Ended;
                }
            };
            let taken = link.take(&self.scratch[..count], is_known, into);
            if !self.silent.is_empty() && into.iter().any(Result::is_ok) {
                self.silent.remove(&number_of(id));
            }
            match into.first() {
                Some(Ok(_)) => self.attempts.answered(id),
                Some(Err(damage)) => self.attempts.failed(id, format_args!("its answer cannot be read: {damage}")),
                None => {}
            }
            match taken {
                // The caller closes it.
                Taken::Lost => return Flow::GoesOn,
                // Who the sender is may be told by what has just come.
                Taken::Judge => break,
                Taken::All if count < self.scratch.len() => break,
                Taken::All if number == reads_count && is_known => link.next_reads_count = 2 * reads_count,
                Taken::All => {}
            }
        }
        link.socket.await_input(&mut self.orders);
        Flow::GoesOn
    }

    /// The bytes of the packets that have come over a link since the last call.
    pub fn take_received_bytes(&mut self, id: LinkId) -> BusBytes {
        self.links.get_mut(&number_of(id)).map(|link| std::mem::take(&mut link.received_bytes)).unwrap_or_default()
    }

    /// How many links count against `maxclients`: those with other nodes. A connection that has sent no valid message
    /// takes no place from a client. `features::bus` limits the number of those.
    pub fn links_count(&self) -> u32 {
        (self.links.len() - self.silent.len()) as u32
    }

    /// What a link keeps.
    pub fn buffers(&self, id: LinkId) -> Option<LinkBuffers> {
        self.links.get(&number_of(id)).map(BusSocket::buffers)
    }

    /// The link that the backend speaks of, if it is still there.
    pub fn find(&self, number: u32) -> Option<LinkId> {
        self.links.get(&number).map(|link| link.id)
    }

    /// Nothing more is sent over it; it will be closed.
    pub fn mark_broken(&mut self, id: LinkId) {
        if let Some(link) = self.links.get_mut(&number_of(id)) {
            link.is_broken = true;
        }
    }

    /// Links in which more waits than this.
    pub fn longer_than(&self, limit_bytes: u64) -> Vec<(LinkId, u64)> {
        let waiting = self.links.values().map(|link| (link.id, link.buffers().queued_bytes));
        waiting.filter(|(_, bytes)| *bytes > limit_bytes).collect()
    }
}

/// The number of a link in the backend: they begin anew after 2^32 links, and by then the first ones are long gone.
fn number_of(id: LinkId) -> u32 {
    id.0 as u32
}

fn polls_of(id: LinkId) -> Polls {
    Polls { read: Operation::BusRead(number_of(id)), write: Operation::BusWrite(number_of(id)) }
}

/// The one that was to be accepted has gone already.
fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::ConnectionAborted | ErrorKind::Interrupted)
}
