//! TCP over IPv4, as programs see it: bytes arrive in order, late, or not before a reset.
//!
//! A segment that cannot reach its host is tried again with a growing delay, as after a lost packet.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::RawFd;
use std::time::Duration;

use libc::{POLLERR, POLLHUP, POLLIN, POLLOUT, POLLRDHUP};
use nix::errno::Errno;

use super::descriptors::Object;
use super::kernel::{Kernel, Result};
use super::scheduler::Event;

/// The delay before the first repetition of a segment. It doubles up to [`DOUBLINGS_MAX`] times.
const RETRANSMISSION_NS: u64 = 200_000_000;
const DOUBLINGS_MAX: u32 = 3;
/// A connection attempt fails after so many repetitions, which take about two minutes.
const CONNECT_ATTEMPTS_MAX: u32 = 80;
const FIRST_OUTGOING_PORT: u16 = 32768;

/// The way from one host to another. The default is a healthy link.
#[derive(Clone, Debug)]
pub struct Link {
    /// Nothing arrives. Bytes wait until the link is up again.
    pub is_down: bool,
    /// The time that every segment takes.
    pub latency: Duration,
    /// The longest further delay of a segment.
    pub delay_max: Duration,
    /// The probability that a segment is lost. It is repeated after a round trip and [`RETRANSMISSION_NS`].
    pub loss_chance: f64,
    /// The probability that a send arrives in two parts.
    pub split_chance: f64,
    /// The probability that a send is cut at a random byte, and its connection reset.
    pub cut_chance: f64,
    /// How many bytes a connection holds that its receiver has not read.
    pub window_bytes: usize,
}

const HEALTHY: Link = Link {
    is_down: false,
    latency: Duration::ZERO,
    delay_max: Duration::from_micros(200),
    loss_chance: 0.0,
    split_chance: 0.0,
    cut_chance: 0.0,
    window_bytes: 1 << 20,
};

impl Default for Link {
    fn default() -> Link {
        HEALTHY
    }
}

enum State {
    Unconnected,
    /// With the connections that wait to be accepted.
    Listening(VecDeque<usize>),
    Connecting,
    Connected,
    /// Reset or refused, with the error that the program has not seen yet.
    Broken(Option<Errno>),
    /// The program has closed it. What it has sent still arrives.
    Closed,
    /// Its host has lost power.
    Forgotten,
}

enum Segment {
    Connect,
    Data(Vec<u8>),
    End,
    Reset,
    /// Something on the way resets both ends.
    Cut,
}

/// The segments on their way from one socket, with the times of their arrival.
#[derive(Default)]
struct Outgoing {
    segments: VecDeque<(u64, Segment)>,
    bytes_count: usize,
    failed_attempts_count: u32,
    is_scheduled: bool,
    has_ended: bool,
}

pub struct Socket {
    pub local: SocketAddrV4,
    pub remote: Option<SocketAddrV4>,
    /// `SO_RCVTIMEO` and `SO_SNDTIMEO`.
    pub receive_timeout_ns: Option<u64>,
    pub send_timeout_ns: Option<u64>,
    host: usize,
    process: usize,
    state: State,
    peer: Option<usize>,
    received: VecDeque<u8>,
    has_input_ended: bool,
    outgoing: Outgoing,
}

impl Kernel {
    /// Adds an unconnected socket, and returns its id.
    pub fn add_socket(&mut self, process: usize) -> usize {
        self.sockets.push(Socket {
            local: SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0),
            remote: None,
            receive_timeout_ns: None,
            send_timeout_ns: None,
            host: self.processes[process].host,
            process,
            state: State::Unconnected,
            peer: None,
            received: VecDeque::new(),
            has_input_ended: false,
            outgoing: Outgoing::default(),
        });
        self.sockets.len() - 1
    }

    pub fn socket_id(&mut self, descriptor: RawFd) -> Result<usize> {
        match self.description(descriptor)?.object {
            Object::Socket(socket) => Ok(socket),
            _ => Err(Errno::ENOTSOCK),
        }
    }

    pub fn bind(&mut self, id: usize, mut address: SocketAddrV4) -> Result<()> {
        let (host, ip) = (self.sockets[id].host, *address.ip());
        if !ip.is_unspecified() && !ip.is_loopback() && ip != self.hosts[host].ip {
            return Err(Errno::EADDRNOTAVAIL);
        }
        if self.listener(host, address).is_some() {
            return Err(Errno::EADDRINUSE);
        }
        if address.port() == 0 {
            address.set_port(self.next_port(host));
        }
        self.sockets[id].local = address;
        self.hosts[host].bound_sockets.push(id);
        Ok(())
    }

    pub fn listen(&mut self, id: usize) -> Result<()> {
        match &mut self.sockets[id].state {
            state @ State::Unconnected => *state = State::Listening(VecDeque::new()),
            State::Listening(_) => {}
            _ => return Err(Errno::EINVAL),
        }
        Ok(())
    }

    /// Takes a connection from a listener without waiting.
    pub fn accept(&mut self, id: usize) -> Result<usize> {
        match &mut self.sockets[id].state {
            State::Listening(waiting) => waiting.pop_front().ok_or(Errno::EAGAIN),
            _ => Err(Errno::EINVAL),
        }
    }

    /// Begins to connect. The socket becomes writable when the outcome is known.
    pub fn connect(&mut self, id: usize, address: SocketAddrV4) -> Result<()> {
        if !matches!(self.sockets[id].state, State::Unconnected) {
            return Err(Errno::EISCONN);
        }
        let (host, mut local) = (self.sockets[id].host, self.sockets[id].local);
        if local.ip().is_unspecified() {
            local.set_ip(if address.ip().is_loopback() { Ipv4Addr::LOCALHOST } else { self.hosts[host].ip });
        }
        if local.port() == 0 {
            local.set_port(self.next_port(host));
        }
        let socket = &mut self.sockets[id];
        (socket.local, socket.remote, socket.state) = (local, Some(address), State::Connecting);
        self.transmit(id, Segment::Connect);
        Ok(())
    }

    /// `SO_ERROR`.
    pub fn take_socket_error(&mut self, id: usize) -> Option<Errno> {
        if let State::Broken(error) = &mut self.sockets[id].state { error.take() } else { None }
    }

    /// The address that `getpeername` gives.
    pub fn peer_address(&self, id: usize) -> Result<SocketAddrV4> {
        let socket = &self.sockets[id];
        socket.remote.filter(|_| matches!(socket.state, State::Connected)).ok_or(Errno::ENOTCONN)
    }

    /// Sends as many bytes as there is room for, without waiting.
    pub fn send(&mut self, id: usize, bytes: &[u8]) -> Result<usize> {
        match self.sockets[id].state {
            State::Connected if !self.sockets[id].outgoing.has_ended => {}
            State::Connecting => return Err(Errno::EAGAIN),
            _ => return Err(self.take_socket_error(id).unwrap_or(Errno::EPIPE)),
        }
        let taken = &bytes[..bytes.len().min(self.room_bytes(id))];
        if taken.is_empty() {
            return if bytes.is_empty() { Ok(0) } else { Err(Errno::EAGAIN) };
        }
        let &Link { split_chance, cut_chance, .. } = self.link_of(id);
        let (is_split, is_cut) = (self.random.happens(split_chance), self.random.happens(cut_chance));
        let (first, second) = taken.split_at(if is_split || is_cut { self.random.up_to(taken.len()) } else { 0 });
        let data = |part: &[u8]| (!part.is_empty()).then(|| Segment::Data(part.to_vec()));
        let segments = [data(first), if is_cut { Some(Segment::Cut) } else { data(second) }];
        segments.into_iter().flatten().for_each(|segment| self.transmit(id, segment));
        self.host().sent_bytes += taken.len() as u64;
        Ok(taken.len())
    }

    /// Receives without waiting. With `is_peek` the bytes stay in the socket.
    pub fn receive(&mut self, id: usize, into: &mut [u8], is_peek: bool) -> Result<usize> {
        let socket = &mut self.sockets[id];
        if socket.received.is_empty() {
            return match &mut socket.state {
                State::Broken(error) => error.take().map_or(Ok(0), Err),
                State::Connected if socket.has_input_ended => Ok(0),
                State::Connected | State::Connecting => Err(Errno::EAGAIN),
                _ => Err(Errno::ENOTCONN),
            };
        }
        let (count, peer) = (into.len().min(socket.received.len()), socket.peer.expect("the sender of the bytes"));
        into[..count].copy_from_slice(&socket.received.make_contiguous()[..count]);
        if !is_peek {
            let was_full = !self.is_writable(peer);
            self.sockets[id].received.drain(..count);
            if was_full {
                self.wake_pollers(self.sockets[peer].process);
            }
        }
        Ok(count)
    }

    pub fn shut_down(&mut self, id: usize, ends_input: bool, ends_output: bool) -> Result<()> {
        match self.sockets[id].state {
            State::Listening(_) => self.stop_listening(id),
            State::Connecting => self.break_socket(id, Errno::ECONNRESET),
            State::Connected => {
                self.sockets[id].has_input_ended |= ends_input;
                if ends_output && !std::mem::replace(&mut self.sockets[id].outgoing.has_ended, true) {
                    self.transmit(id, Segment::End);
                }
            }
            _ => return Err(Errno::ENOTCONN),
        }
        self.wake_pollers(self.sockets[id].process);
        Ok(())
    }

    /// As on Linux, a socket that is closed with unread bytes resets its connection.
    pub fn close_socket(&mut self, id: usize) {
        let socket = &mut self.sockets[id];
        self.hosts[socket.host].bound_sockets.retain(|bound| *bound != id);
        let has_unread = !std::mem::take(&mut socket.received).is_empty();
        match socket.state {
            State::Forgotten => return,
            State::Listening(_) => self.stop_listening(id),
            State::Connected if has_unread => self.transmit(id, Segment::Reset),
            State::Connected => self.transmit(id, Segment::End),
            _ => socket.outgoing.segments.clear(),
        }
        self.sockets[id].state = State::Closed;
    }

    /// The `poll` events of a socket.
    pub fn socket_events(&self, id: usize) -> i16 {
        let (socket, only_if) = (&self.sockets[id], |condition: bool, events: i16| if condition { events } else { 0 });
        match &socket.state {
            State::Listening(waiting) => only_if(!waiting.is_empty(), POLLIN),
            State::Connecting => 0,
            State::Connected => {
                only_if(!socket.received.is_empty(), POLLIN)
                    | only_if(socket.has_input_ended, POLLIN | POLLRDHUP)
                    | only_if(socket.has_input_ended && socket.outgoing.has_ended, POLLHUP)
                    | only_if(socket.outgoing.has_ended || self.is_writable(id), POLLOUT)
            }
            State::Broken(error) => POLLIN | POLLOUT | POLLRDHUP | POLLHUP | only_if(error.is_some(), POLLERR),
            State::Unconnected | State::Closed | State::Forgotten => POLLOUT | POLLHUP,
        }
    }

    /// Drops the sockets of a host that loses power. Their peers are not told.
    pub fn forget_sockets(&mut self, host: usize) {
        for socket in self.sockets.iter_mut().filter(|socket| socket.host == host) {
            socket.state = State::Forgotten;
            socket.outgoing.segments.clear();
        }
        self.hosts[host].bound_sockets.clear();
    }

    /// Resets the connections between two hosts, each after a random part of the bytes on their way.
    pub fn reset_connections(&mut self, one: usize, other: usize) {
        let is_between = |socket: &Socket| {
            let hosts = (socket.host, socket.peer.map(|peer| self.sockets[peer].host));
            matches!(socket.state, State::Connected) && [(one, Some(other)), (other, Some(one))].contains(&hosts)
        };
        let ids: Vec<usize> = (0..self.sockets.len()).filter(|id| is_between(&self.sockets[*id])).collect();
        for &id in &ids {
            let peer = self.sockets[id].peer.expect("a connected socket");
            if let Some((_, Segment::Data(bytes))) = self.sockets[id].outgoing.segments.pop_front() {
                self.sockets[peer].received.extend(&bytes[..self.random.up_to(bytes.len())]);
            }
        }
        ids.into_iter().for_each(|id| self.break_socket(id, Errno::ECONNRESET));
    }

    /// Delivers the segments of a socket that are due.
    pub fn deliver(&mut self, id: usize) {
        let (now_ns, was_full) = (self.scheduler.now_ns(), !self.is_writable(id));
        while self.sockets[id].outgoing.segments.front().is_some_and(|(due_ns, _)| *due_ns <= now_ns) {
            let Some(host) = self.destination(id) else {
                self.retransmit(id);
                break;
            };
            let outgoing = &mut self.sockets[id].outgoing;
            outgoing.failed_attempts_count = 0;
            let (_, segment) = outgoing.segments.pop_front().expect("a segment");
            self.arrive(id, host, segment);
        }
        self.sockets[id].outgoing.is_scheduled = false;
        self.schedule_delivery(id);
        if was_full {
            self.wake_pollers(self.sockets[id].process);
        }
    }

    fn transmit(&mut self, id: usize, segment: Segment) {
        let Link { latency, delay_max, loss_chance, .. } = *self.link_of(id);
        let latency_ns = latency.as_nanos() as u64;
        let mut due_ns = self.scheduler.now_ns() + latency_ns + self.random.delay_ns(delay_max);
        if self.random.happens(loss_chance) {
            due_ns += 2 * latency_ns + RETRANSMISSION_NS;
        }
        let outgoing = &mut self.sockets[id].outgoing;
        if let Segment::Data(bytes) = &segment {
            outgoing.bytes_count += bytes.len();
        }
        outgoing.segments.push_back((due_ns, segment));
        self.schedule_delivery(id);
    }

    fn schedule_delivery(&mut self, id: usize) {
        let outgoing = &mut self.sockets[id].outgoing;
        if let Some((due_ns, _)) = outgoing.segments.front()
            && !std::mem::replace(&mut outgoing.is_scheduled, true)
        {
            self.scheduler.schedule(*due_ns, Event::Delivery { socket: id });
        }
    }

    fn retransmit(&mut self, id: usize) {
        let Socket { state, outgoing, .. } = &mut self.sockets[id];
        let delay_ns = RETRANSMISSION_NS << outgoing.failed_attempts_count.min(DOUBLINGS_MAX);
        outgoing.segments[0].0 = self.scheduler.now_ns() + delay_ns;
        outgoing.failed_attempts_count += 1;
        if matches!(state, State::Connecting) && outgoing.failed_attempts_count > CONNECT_ATTEMPTS_MAX {
            self.break_socket(id, Errno::ETIMEDOUT);
        }
    }

    /// The host that the next segment of a socket reaches now. One that needs an answer also needs the way back.
    fn destination(&self, id: usize) -> Option<usize> {
        let socket = &self.sockets[id];
        let target = *socket.remote?.ip();
        if target.is_loopback() {
            return Some(socket.host);
        }
        let host = self.hosts.iter().position(|host| host.has_power && host.ip == target)?;
        let is_open = *socket.local.ip() == self.hosts[socket.host].ip && !self.link(socket.host, host).is_down;
        (is_open && (self.peer_on(id, host).is_some() || !self.link(host, socket.host).is_down)).then_some(host)
    }

    /// The other end of a connection, if `host` knows it.
    fn peer_on(&self, id: usize, host: usize) -> Option<usize> {
        let is_known = |peer: &Socket| peer.host == host && matches!(peer.state, State::Connected | State::Closed);
        self.sockets[id].peer.filter(|peer| is_known(&self.sockets[*peer]))
    }

    fn arrive(&mut self, id: usize, host: usize, segment: Segment) {
        if let Segment::Connect = segment {
            return self.answer_connect(id, host);
        }
        let Some(peer) = self.peer_on(id, host) else { return self.break_socket(id, Errno::ECONNRESET) };
        match segment {
            Segment::Connect => unreachable!("answered above"),
            Segment::Data(bytes) => {
                self.sockets[id].outgoing.bytes_count -= bytes.len();
                match self.sockets[peer].state {
                    State::Closed => self.transmit(peer, Segment::Reset),
                    _ => self.sockets[peer].received.extend(&bytes),
                }
            }
            Segment::End => self.sockets[peer].has_input_ended = true,
            Segment::Reset => self.break_socket(peer, Errno::ECONNRESET),
            Segment::Cut => [id, peer].into_iter().for_each(|end| self.break_socket(end, Errno::ECONNRESET)),
        }
        self.wake_pollers(self.sockets[peer].process);
    }

    fn answer_connect(&mut self, id: usize, host: usize) {
        let (source, target) = (self.sockets[id].local, self.sockets[id].remote.expect("a target"));
        let Some(listener) = self.listener(host, target) else { return self.break_socket(id, Errno::ECONNREFUSED) };
        let accepted = self.add_socket(self.sockets[listener].process);
        for (end, peer, local, remote) in [(id, accepted, source, target), (accepted, id, target, source)] {
            let socket = &mut self.sockets[end];
            (socket.state, socket.peer, socket.local, socket.remote) =
                (State::Connected, Some(peer), local, Some(remote));
        }
        if let State::Listening(waiting) = &mut self.sockets[listener].state {
            waiting.push_back(accepted);
        }
        [id, listener].into_iter().for_each(|end| self.wake_pollers(self.sockets[end].process));
    }

    /// Ends a connection with an error. What has arrived can still be read.
    fn break_socket(&mut self, id: usize, error: Errno) {
        let socket = &mut self.sockets[id];
        socket.outgoing.segments.clear();
        socket.outgoing.bytes_count = 0;
        if matches!(socket.state, State::Connecting | State::Connected) {
            socket.state = State::Broken(Some(error));
            let process = socket.process;
            self.wake_pollers(process);
        }
    }

    fn stop_listening(&mut self, id: usize) {
        if let State::Listening(waiting) = std::mem::replace(&mut self.sockets[id].state, State::Unconnected) {
            for unaccepted in waiting {
                self.sockets[unaccepted].state = State::Closed;
                self.transmit(unaccepted, Segment::Reset);
            }
        }
    }

    fn listener(&self, host: usize, address: SocketAddrV4) -> Option<usize> {
        self.hosts[host].bound_sockets.iter().copied().find(|id| {
            let Socket { state, local, .. } = &self.sockets[*id];
            let is_same_ip = local.ip() == address.ip() || local.ip().is_unspecified() || address.ip().is_unspecified();
            matches!(state, State::Listening(_)) && local.port() == address.port() && is_same_ip
        })
    }

    fn next_port(&mut self, host: usize) -> u16 {
        let port = &mut self.hosts[host].last_port;
        *port = port.wrapping_add(1).max(FIRST_OUTGOING_PORT);
        *port
    }

    fn link(&self, from: usize, to: usize) -> &Link {
        self.hosts[from].links.get(&to).unwrap_or(&HEALTHY)
    }

    fn link_of(&self, id: usize) -> &Link {
        let socket = &self.sockets[id];
        socket.peer.map_or(&HEALTHY, |peer| self.link(socket.host, self.sockets[peer].host))
    }

    fn room_bytes(&self, id: usize) -> usize {
        self.link_of(id).window_bytes.saturating_sub(self.unread_bytes(id))
    }

    /// The bytes that a socket has sent and its peer has not read.
    pub fn unread_bytes(&self, id: usize) -> usize {
        let socket = &self.sockets[id];
        socket.outgoing.bytes_count + socket.peer.map_or(0, |peer| self.sockets[peer].received.len())
    }

    /// The bytes that have arrived in a socket, and that its program has not read.
    pub fn received_bytes(&self, id: usize) -> usize {
        self.sockets[id].received.len()
    }

    /// As on Linux, a little room is not worth a wake-up.
    fn is_writable(&self, id: usize) -> bool {
        self.room_bytes(id) > self.link_of(id).window_bytes / 3
    }
}
