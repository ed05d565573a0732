//! The thread of a group's ports: one loop over one epoll.
//!
//! ```text
//! group-port   Arriving -> Waiting, while there is no primary -> Forwarded, or given to core 0
//! ```

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::Receiver;

use nix::sys::epoll::{Epoll, EpollEvent, EpollFlags, EpollTimeout};
use slab::Slab;

use super::arrival::{Arrival, Origin};
use super::dismissal::LINGER_MS;
use super::facts::Facts;
use super::listeners::{self, GroupListeners};
use super::pipe::{Opening, Pipe, Side};
use super::sentinel::SentinelClient;
use super::watched::Watched;
use super::{Notice, Request, Shared};
use crate::base::clock::monotonic_us;
use crate::base::repeats::Repeats;
use crate::cluster::group::Route;
use crate::cluster::sentinel::Watcher;
use crate::engine::client::Endpoint;
use crate::runtime::features::retired::Reporter;
use crate::runtime::net::listen::Accepted;
use crate::runtime::net::{admission, tcp};
use crate::runtime::process::allocator;

/// Bytes of one read.
const READ_BYTES: usize = 64 << 10;
const EVENTS_MAX: usize = 256;
/// Connections that are accepted from one listener before others have their turn.
const ACCEPTS_MAX: usize = 64;
/// The last replies of a former primary may still pass for so long.
const DRAIN_MS: u64 = 50;
/// When this node stops, the replies to requests that it has passed on may take so long.
const LAST_REPLIES_MS: u64 = 1000;
/// A client waits for a primary for two node timeouts, and so much longer. Then it may try another member.
const WAIT_MARGIN_MS: u64 = 1000;

/// Tokens of the epoll. That of a connection is twice its key, plus its [`Side`].
const WAKE_TOKEN: u64 = u64::MAX;

/// The thread's end of its link with core 0.
pub struct FirstCoreLink {
    pub notices: Receiver<Notice>,
    pub requests: Reporter<Request>,
    pub shared: Arc<Shared>,
}

enum Connection {
    Arriving(Arrival),
    /// Until this time at most, in monotonic milliseconds.
    Waiting(Watched, Origin, u64),
    Forwarded(Pipe),
    /// Its pipe has ended as planned. What it still sends is read, until this time at most (`dismissal`).
    Lingering(Watched, u64),
    Sentinel(Box<SentinelClient>),
}

/// The thread's state.
pub struct Ports {
    epoll: Epoll,
    listeners: GroupListeners,
    first: FirstCoreLink,
    facts: Box<Facts>,
    watcher: Watcher,
    connections: Slab<Connection>,
    buffer: Box<[u8]>,
    last_id: u64,
    /// When the next pipes to a former primary are closed, in monotonic milliseconds.
    drained_ms: Option<u64>,
    /// The node stops, and core 0 waits for [`Request::Drained`].
    is_drain_awaited: bool,
    repeats: Repeats,
}

impl Ports {
    /// Serves the ports until the process ends.
    pub fn run(epoll: Epoll, listeners: GroupListeners, first: FirstCoreLink) {
        let Ok(Notice::Facts(facts)) = first.notices.recv() else { return };
        let mut ports = Ports {
            epoll,
            listeners,
            first,
            watcher: Watcher::new(&facts.status),
            facts,
            connections: Slab::new(),
            buffer: vec![0; READ_BYTES].into_boxed_slice(),
            last_id: 0,
            drained_ms: None,
            is_drain_awaited: false,
            repeats: Repeats::default(),
        };
        ports.review();
        let Err(error) = ports.serve();
        panic!("the ports of the group cannot be served: {error}");
    }

    fn serve(&mut self) -> io::Result<!> {
        self.epoll.add(&self.first.shared.wake_fd, EpollEvent::new(EpollFlags::EPOLLIN, WAKE_TOKEN))?;
        let mut events = [EpollEvent::empty(); EVENTS_MAX];
        loop {
            let timeout = self.run_timer();
            let count = match self.epoll.wait(&mut events, timeout) {
                Err(nix::errno::Errno::EINTR) => 0,
                count => count?,
            };
            for event in &events[..count] {
                match event.data() {
                    WAKE_TOKEN => self.take_notices(),
                    token if token >= listeners::FIRST_TOKEN => self.accept(token),
                    token => {
                        let side = if token % 2 == 0 { Side::Client } else { Side::Primary };
                        self.work_on((token / 2) as usize, |ports, key| ports.handle(key, side, event.events()));
                    }
                }
            }
            self.report_drain();
        }
    }

    /// Tells core 0 of a node that stops when the last pipe has ended.
    fn report_drain(&mut self) {
        let is_pipe = |(_, connection): (usize, &Connection)| {
            matches!(connection, Connection::Forwarded(_) | Connection::Lingering(..))
        };
        if self.is_drain_awaited && !self.connections.iter().any(is_pipe) {
            self.is_drain_awaited = false;
            self.first.requests.tell(Request::Drained);
        }
    }

    /// Does what is due. Returns how long the thread may sleep.
    fn run_timer(&mut self) -> EpollTimeout {
        if self.drained_ms.is_some_and(|at_ms| at_ms <= now_ms()) {
            self.review();
            self.report_drain();
        }
        self.drained_ms.map(|at_ms| u16::try_from(at_ms.saturating_sub(now_ms())).unwrap_or(u16::MAX)).into()
    }

    /// Runs `work` for a connection, if it still exists. It is closed if that fails, or returns false.
    fn work_on(&mut self, key: usize, work: impl FnOnce(&mut Ports, usize) -> io::Result<bool>) {
        if self.connections.contains(key) && !work(self, key).unwrap_or(false) {
            self.connections.try_remove(key);
        }
    }

    fn work_on_all(&mut self, mut work: impl FnMut(&mut Ports, usize) -> io::Result<bool>) {
        for key in self.connections.iter().map(|(key, _)| key).collect::<Vec<_>>() {
            self.work_on(key, &mut work);
        }
    }

    // ---- core 0 ------------------------------------------------------------------------------------------------------

    fn take_notices(&mut self) {
        _ = self.first.shared.wake_fd.read();
        while let Ok(notice) = self.first.notices.try_recv() {
            match notice {
                Notice::Facts(facts) => self.take_facts(facts),
                Notice::FailoverOrdered(id, outcome) => {
                    self.work_on_all(|ports, key| match &mut ports.connections[key] {
                        Connection::Sentinel(client) if client.session.id == id => {
                            client.answer_failover(outcome)?;
                            ports.handle(key, Side::Client, EpollFlags::EPOLLIN)
                        }
                        _ => Ok(true),
                    })
                }
            }
        }
        let mut counts = [0; 3];
        self.connections.iter().for_each(|(_, connection)| match connection {
            Connection::Forwarded(_) | Connection::Lingering(..) => counts[0] += 1,
            Connection::Arriving(_) | Connection::Waiting(..) => counts[1] += 1,
            Connection::Sentinel(_) => counts[2] += 1,
        });
        let shared = &self.first.shared;
        let figures = [&shared.forwarded_count, &shared.waiting_count, &shared.sentinel_count];
        figures.into_iter().zip(counts).for_each(|(figure, count)| figure.store(count, Relaxed));
        shared.allocated_bytes.store(allocator::figures().allocated_bytes, Relaxed);
    }

    fn take_facts(&mut self, facts: Box<Facts>) {
        let events = self.watcher.events(&self.facts.status, &facts.status);
        self.is_drain_awaited = facts.is_stopping && (self.is_drain_awaited || !self.facts.is_stopping);
        self.facts = facts;
        self.review();
        if !events.is_empty() {
            self.work_on_all(|ports, key| {
                let Connection::Sentinel(client) = &mut ports.connections[key] else { return Ok(true) };
                client.publish(&events)?;
                client.socket.watch(&ports.epoll, token(key, Side::Client), client.wants_input()).map(|()| true)
            });
        }
    }

    /// Makes the listeners and all clients follow the facts and their deadlines. Facts come with each tick.
    fn review(&mut self) {
        let now_ms = now_ms();
        if let Err(error) = self.listeners.update(&self.epoll, &self.facts) {
            self.repeats.warn(now_ms, &format!("Can't go on listening: {error}"));
        }
        self.drained_ms = None;
        self.work_on_all(|ports, key| match &mut ports.connections[key] {
            Connection::Arriving(arrival) => Ok(!ports.facts.is_idle(arrival.since_ms, now_ms)),
            // A client that has given up may have sent its commands again on another connection.
            Connection::Waiting(socket, ..) => Ok(!socket.has_peer_closed() && ports.dispatch(key, now_ms)?),
            Connection::Forwarded(pipe) if pipe.opening.is_some_and(|opening| opening.until_ms <= now_ms) => {
                ports.end_pipe(key, ErrorKind::TimedOut.into())
            }
            Connection::Forwarded(pipe) => {
                if ports.facts.is_stopping {
                    let due_ms = pipe.end_soon(now_ms, LAST_REPLIES_MS);
                    ports.drained_ms = ports.drained_ms.into_iter().chain(due_ms).min();
                }
                pipe.expects_end = ports.facts.route == Route::HandingOver(pipe.primary);
                if let Some(idle_ms) = pipe.has_planned_end().then(|| pipe.idle_from_ms()).flatten() {
                    if idle_ms <= now_ms {
                        return Ok(false);
                    }
                    ports.drained_ms = ports.drained_ms.into_iter().chain([idle_ms]).min();
                }
                let is_to_primary = matches!(ports.facts.route, Route::Member(id, _) if id == pipe.primary);
                if (is_to_primary || pipe.expects_end && pipe.opening.is_none()) && pipe.closes_ms.is_none() {
                    return Ok(true);
                }
                if pipe.opening.is_some() {
                    return Ok(ports.wait_again(key) && ports.dispatch(key, now_ms)?);
                }
                let closes_ms = *pipe.closes_ms.get_or_insert(now_ms + DRAIN_MS);
                if closes_ms <= now_ms {
                    return Ok(false);
                }
                ports.drained_ms = ports.drained_ms.into_iter().chain([closes_ms]).min();
                pipe.watch(&ports.epoll, |side| token(key, side)).map(|()| true)
            }
            Connection::Lingering(_, until_ms) => {
                ports.drained_ms =
                    ports.drained_ms.into_iter().chain([*until_ms].into_iter().filter(|ms| *ms > now_ms)).min();
                Ok(*until_ms > now_ms)
            }
            Connection::Sentinel(client) => {
                Ok(client.session.subscriptions_count() > 0 || !ports.facts.is_idle(client.active_ms, now_ms))
            }
        });
    }

    // ---- connections -------------------------------------------------------------------------------------------------

    fn accept(&mut self, token: u64) {
        for _ in 0..ACCEPTS_MAX {
            match self.listeners.accept(&self.epoll, token) {
                // A client that cannot be set up has gone already.
                Ok(Some((stream, peer, is_sentinel))) => _ = self.add(stream, peer, is_sentinel),
                Ok(None) => return,
                Err(error) => {
                    self.repeats.warn(now_ms(), &format!("Accepting client connection: {error}"));
                    return;
                }
            }
        }
    }

    fn add(&mut self, stream: TcpStream, peer: SocketAddr, is_sentinel: bool) -> io::Result<()> {
        stream.set_nonblocking(true)?;
        tcp::set_options(&stream, self.facts.keepalive_s)?;
        let mut socket = Watched::new(stream);
        if self.connections.len() + self.first.shared.admitting_count.load(Relaxed) >= self.facts.clients_max {
            self.first.shared.rejected_count.fetch_add(1, Relaxed);
            return socket.send(admission::TOO_MANY.as_bytes());
        }
        socket.watch(&self.epoll, token(self.connections.vacant_key(), Side::Client), true)?;
        self.last_id += 1;
        self.connections.insert(match is_sentinel {
            true => Connection::Sentinel(Box::new(SentinelClient::new(socket, self.last_id, peer, now_ms()))),
            false => Connection::Arriving(Arrival::new(socket, peer, now_ms())),
        });
        Ok(())
    }

    /// Handles what the epoll has reported. That may be about an earlier connection with this key, which does no harm.
    /// Returns false if the connection must be closed.
    fn handle(&mut self, key: usize, side: Side, ready: EpollFlags) -> io::Result<bool> {
        match &mut self.connections[key] {
            Connection::Forwarded(pipe) => match pipe.pump(side, ready, &mut self.buffer, now_ms()) {
                Ok(false) if pipe.has_planned_end() => self.linger(key),
                Ok(goes_on) => pipe.watch(&self.epoll, |side| token(key, side)).map(|()| goes_on),
                Err(error) => self.end_pipe(key, error),
            },
            Connection::Sentinel(client) => {
                client.active_ms = now_ms();
                if client.serve(&self.facts, &mut self.buffer)? {
                    self.first.requests.tell(Request::FailOver(client.session.id));
                }
                if std::mem::take(&mut client.session.has_failed_login) {
                    let line = format!("A login from {} on group-sentinel-port has failed", client.peer.ip());
                    self.repeats.warn(client.active_ms, &line);
                }
                client
                    .socket
                    .watch(&self.epoll, token(key, Side::Client), client.wants_input())
                    .map(|()| !client.has_ended())
            }
            Connection::Arriving(arrival) => {
                let Some(origin) = arrival.identify(&self.facts)? else { return Ok(true) };
                arrival.socket.watch(&self.epoll, 0, false)?;
                let now_ms = now_ms();
                let until_ms = self.deadline_ms(now_ms);
                let socket = self.take_socket(key);
                let key = self.connections.insert(Connection::Waiting(socket, origin, until_ms));
                Ok(self.facts.takes(origin.is_tls) && self.dispatch(key, now_ms)?)
            }
            Connection::Lingering(socket, _) => Ok(socket.receive(&mut self.buffer)? != Some(0)),
            Connection::Waiting(..) => Ok(true),
        }
    }

    /// Sends a waiting client where the route leads. Returns false if it must be closed.
    fn dispatch(&mut self, key: usize, now_ms: u64) -> io::Result<bool> {
        let Connection::Waiting(_, origin, until_ms) = self.connections[key] else { return Ok(true) };
        let route = self.facts.route;
        match route {
            _ if !self.facts.takes_clients() || now_ms >= until_ms && route != Route::Here => {
                // No error reply: libraries reconnect after a closed connection, but take an error for final.
                self.take_socket(key).discard_input(&mut self.buffer);
                Ok(false)
            }
            Route::Here => {
                let stream = self.take_socket(key).stream;
                let local = stream.local_addr()?;
                if origin.is_forwarded {
                    tcp::set_options(&stream, self.facts.member_keepalive_s())?;
                }
                self.first.shared.admitting_count.fetch_add(1, Relaxed);
                self.first.requests.tell(Request::Admit(Accepted {
                    descriptor: OwnedFd::from(stream).into(),
                    peer: Endpoint::Tcp(SocketAddr::new(origin.address.ip(), origin.address.port())),
                    local: Endpoint::Tcp(SocketAddr::new(local.ip(), local.port())),
                    id: 0,
                    port_of: None,
                    is_tls: origin.is_tls,
                    refusal: None,
                }));
                Ok(true)
            }
            Route::Member(..) if origin.is_forwarded => Ok(false),
            Route::Member(id, Some(address)) => {
                let opening = Opening { address, origin, until_ms };
                let primary = match opening.connect(id, &self.facts) {
                    Ok(primary) => primary,
                    Err(error) => {
                        self.warn_of_primary(address, &error);
                        return Ok(true);
                    }
                };
                let mut pipe = Pipe::new([self.take_socket(key), primary], id, opening, now_ms);
                let entry = self.connections.vacant_entry();
                pipe.watch(&self.epoll, |side| token(entry.key(), side))?;
                entry.insert(Connection::Forwarded(pipe));
                Ok(true)
            }
            Route::Member(_, None) | Route::HandingOver(_) | Route::Nowhere => Ok(true),
        }
    }

    /// Until when a client waits for a primary, and for the connection to it.
    fn deadline_ms(&self, now_ms: u64) -> u64 {
        now_ms + 2 * self.facts.status.node_timeout_ms + WAIT_MARGIN_MS
    }

    /// Handles a pipe that is broken. If the primary was never reached, the client waits for the next facts.
    fn end_pipe(&mut self, key: usize, error: io::Error) -> io::Result<bool> {
        let Connection::Forwarded(Pipe { opening: Some(opening), .. }) = self.connections[key] else {
            return Err(error);
        };
        self.warn_of_primary(opening.address, &error);
        Ok(self.wait_again(key))
    }

    /// Turns a pipe that the primary has ended into a lingering client with the same key.
    fn linger(&mut self, key: usize) -> io::Result<bool> {
        let Connection::Forwarded(pipe) = self.connections.remove(key) else { return Ok(false) };
        let (mut client, until_ms) = (pipe.into_client(), now_ms() + LINGER_MS);
        client.watch(&self.epoll, token(key, Side::Client), true)?;
        self.connections.insert(Connection::Lingering(client, until_ms));
        self.drained_ms = self.drained_ms.into_iter().chain([until_ms]).min();
        Ok(true)
    }

    /// Turns a pipe that has passed nothing on into a waiting client with the same key. Returns false if it has.
    fn wait_again(&mut self, key: usize) -> bool {
        let Connection::Forwarded(pipe @ Pipe { opening: Some(opening), .. }) = self.connections.remove(key) else {
            return false;
        };
        let mut client = pipe.into_client();
        let is_unwatched = client.watch(&self.epoll, 0, false).is_ok();
        self.connections.insert(Connection::Waiting(client, opening.origin, opening.until_ms));
        is_unwatched
    }

    fn warn_of_primary(&mut self, address: SocketAddr, error: &io::Error) {
        self.repeats.warn(now_ms(), &format!("Can't pass a client on to the master at {address}: {error}"));
    }

    /// Removes a client of `group-port` that goes nowhere yet. The next connection that is added gets its key.
    fn take_socket(&mut self, key: usize) -> Watched {
        match self.connections.remove(key) {
            Connection::Arriving(Arrival { socket, .. }) | Connection::Waiting(socket, ..) => socket,
            Connection::Forwarded(_) | Connection::Lingering(..) | Connection::Sentinel(_) => {
                unreachable!("the callers have seen its state")
            }
        }
    }
}

fn token(key: usize, side: Side) -> u64 {
    2 * key as u64 + side as u64
}

fn now_ms() -> u64 {
    monotonic_us() / 1000
}
