//! Connections of one core to the targets of MIGRATE: how they are made, what has still to leave over them, which lines come back. And those
//! that are kept for a while, since the next MIGRATE mostly goes to the same node.
//!
//! Nothing here waits. The backend is asked whether a socket is ready, as for the bus; what it is to do is left in `orders`. Names of hosts are
//! looked up by a thread for each (`name`), for the resolver has no other way. This is the `Network` of `engine::key_moves`,
//! which knows what the bytes mean.

mod link;
mod name;

use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use bytes::Bytes;

use link::TargetSocket;
use name::Search;

use crate::base::clock::monotonic_us;
use crate::base::hash::HashMap;
use crate::base::repeats::Repeats;
use crate::engine::key_moves::{LinkEvent, Network, Selection, Target};
use crate::runtime::io::backend::Operation;
use crate::runtime::io::wake::Waker;
use crate::runtime::net::dial::Dialer;
use crate::runtime::net::peer_socket::{IoOrder, Polls};

/// A connection that nobody has used for longer is closed, as in Redis.
const KEPT_MS: u64 = 10_000;
/// So many connections a core has at most, as in Redis.
const LINKS_MAX: usize = 64;
/// So many of them to one target.
const LINKS_PER_TARGET_MAX: usize = 4;
/// Bytes of one read: replies are short lines.
const READ_BYTES: usize = 16 << 10;

/// The connections of one core.
#[derive(Default)]
pub struct Links {
    links: HashMap<u32, TargetSocket>,
    next_number: u32,
    /// What the backend is to do, in this order.
    pub orders: Vec<IoOrder>,
    /// A thread wakes the core with this when it has looked up a name.
    pub waker: Option<Waker>,
    pub dialer: Dialer,
    scratch: Box<[u8]>,
    failures: FailureLog,
}

/// Logs why links fail. The client of MIGRATE only gets Redis's `IOERR`, which names no cause.
#[derive(Default)]
struct FailureLog(RefCell<Repeats>);

impl FailureLog {
    fn note(&self, target: &Target, error: &io::Error) {
        let (host, port) = (target.host.escape_ascii(), target.port_number());
        let line = format!("The connection to the target of MIGRATE [{host}]:{port} has failed: {error}");
        self.0.borrow_mut().warn(monotonic_us() / 1000, &line);
    }
}

impl Links {
    pub fn len(&self) -> usize {
        self.links.len()
    }

    /// Closes connections that nobody has used for too long.
    pub fn close_unused(&mut self, now_ms: u64) {
        let is_old =
            |link: &TargetSocket| link.idle_since_ms.is_some_and(|since| now_ms.saturating_sub(since) > KEPT_MS);
        let old: Vec<u32> = self.links.iter().filter(|(_, link)| is_old(link)).map(|(number, _)| *number).collect();
        old.into_iter().for_each(|number| self.close(number));
    }

    /// The backend says that a connection can be written to, or has come about, or not. `None`: it is one no more.
    pub fn writable(&mut self, number: u32) -> Option<LinkEvent> {
        let link = self.links.get_mut(&number)?;
        Some(match link.socket.writable(&mut self.orders) {
            None => LinkEvent::Room,
            Some(Ok(())) => LinkEvent::Open,
            Some(Err(error)) => {
                self.failures.note(&link.target, &error);
                LinkEvent::Lost(Vec::new())
            }
        })
    }

    /// The backend says that a connection can be read from. `None`: it is one no more, or nothing is complete.
    pub fn readable(&mut self, number: u32) -> Option<LinkEvent> {
        if self.scratch.is_empty() {
            self.scratch = vec![0; READ_BYTES].into_boxed_slice();
        }
        let link = self.links.get_mut(&number)?;
        let mut lines = Vec::new();
        loop {
            match link.socket.read(&mut self.scratch) {
                Ok(0) => return Some(LinkEvent::Lost(lines)),
                Ok(count) if link.take(&self.scratch[..count], &mut lines) => {
                    if count < self.scratch.len() {
                        break;
                    }
                }
                Ok(_) => return Some(LinkEvent::Lost(lines)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => {
                    self.failures.note(&link.target, &error);
                    return Some(LinkEvent::Lost(lines));
                }
            }
        }
        link.socket.await_input(&mut self.orders);
        (!lines.is_empty()).then_some(LinkEvent::Lines(lines))
    }
}

impl Network for Links {
    type Search = Search;

    fn search(&mut self, target: &Target) -> Option<Search> {
        Search::begin(target, self.waker.clone()?)
    }

    fn found(&self, search: &Search) -> Option<Vec<SocketAddr>> {
        Some(search.found()?.inspect_err(|error| self.failures.note(&search.target, error)).unwrap_or_default())
    }

    fn take_kept(&mut self, target: &Target) -> Option<u32> {
        let is_tls = self.dialer.is_tls();
        let fits = |link: &TargetSocket| link.is_kept() && link.target == *target && link.socket.is_tls() == is_tls;
        let kept = self.links.iter_mut().find(|(_, link)| fits(link));
        let (number, link) = kept?;
        link.idle_since_ms = None;
        Some(*number)
    }

    fn make_room(&mut self, target: &Target) -> bool {
        if self.links.values().filter(|link| link.target == *target).count() >= LINKS_PER_TARGET_MAX {
            return false;
        }
        if self.links.len() < LINKS_MAX {
            return true;
        }
        let kept = self.links.iter().find(|(_, link)| link.is_kept()).map(|(number, _)| *number);
        kept.inspect(|number| self.close(*number)).is_some()
    }

    fn connect(&mut self, target: &Target, address: SocketAddr) -> io::Result<u32> {
        let number = self.next_number;
        let socket = self
            .dialer
            .begin(&String::from_utf8_lossy(&target.host), address, polls_of(number), &mut self.orders)
            .inspect_err(|error| self.failures.note(target, error))?;
        self.next_number = number.wrapping_add(1);
        self.links.insert(number, TargetSocket::new(target.clone(), socket));
        Ok(number)
    }

    fn close(&mut self, number: u32) {
        let Some(link) = self.links.remove(&number) else { return };
        link.socket.close(&mut self.orders);
    }

    fn keep(&mut self, number: u32, selection: Selection, now_ms: u64) {
        if let Some(link) = self.links.get_mut(&number) {
            (link.selection, link.idle_since_ms) = (selection, Some(now_ms));
        }
    }

    fn selection(&self, number: u32) -> Selection {
        self.links.get(&number).map_or(Selection::Unknown, |link| link.selection)
    }

    fn queued_bytes(&self, number: u32) -> usize {
        self.links.get(&number).map_or(0, |link| link.socket.queue.queued_bytes())
    }

    fn push(&mut self, number: u32, bytes: Bytes) {
        if let Some(link) = self.links.get_mut(&number) {
            link.socket.queue.push(bytes);
        }
    }

    fn flush(&mut self, number: u32) -> io::Result<usize> {
        self.links.get_mut(&number).map_or(Ok(0), |link| link.socket.flush(&mut self.orders))
    }
}

fn polls_of(number: u32) -> Polls {
    Polls { read: Operation::MoveRead(number), write: Operation::MoveWrite(number) }
}
