//! Core 0's connections to the client ports of other shards. Each carries one request at a time, and is then kept for the next.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};

use bytes::Bytes;

use crate::base::clock::monotonic_us;
use crate::base::hex::HexId;
use crate::base::number::parse_u64;
use crate::engine::core::Core;
use crate::runtime::io::backend::Operation;
use crate::runtime::net::dial::Dialer;
use crate::runtime::net::names::Names;
use crate::runtime::net::peer_socket::{IoOrder, PeerSocket, Polls};

const LINKS_PER_NODE_MAX: usize = 32;
/// A link that has been idle for so long is closed.
const IDLE_MAX_MS: u64 = 30_000;
const READ_BYTES: usize = 64 << 10;
/// The most reads of one link in a turn.
const READS_MAX: usize = 16;
/// The longest line and the longest bulk string of a reply.
const LINE_BYTES_MAX: usize = 64 << 10;
const BULK_BYTES_MAX: u64 = 2 << 30;
/// So much of an error is passed on.
const ERROR_BYTES_MAX: usize = 200;

/// The bulk string of a reply, or its error, or why there is no reply.
type Answer = Result<Vec<u8>, String>;

/// One request of a job's round.
pub struct Ask {
    pub job: u64,
    /// That of the node among the members of the round.
    pub index: usize,
    pub member: HexId,
    pub address: (String, u16),
    pub request: Bytes,
    /// In monotonic milliseconds.
    pub deadline_ms: Option<u64>,
}

struct Link {
    address: (String, u16),
    socket: PeerSocket,
    input: Vec<u8>,
    /// The reply to AUTH has not come yet.
    is_logging_in: bool,
    /// `None` while it is idle.
    ask: Option<Ask>,
    /// When the tick first saw it idle, in monotonic milliseconds.
    idle_since_ms: Option<u64>,
}

/// All links, and the requests that wait for one.
#[derive(Default)]
pub struct Links {
    links: BTreeMap<u32, Link>,
    next_number: u32,
    waiting: VecDeque<Ask>,
    dialer: Dialer,
    names: Names,
    /// Some of the waiting requests lack the address of a host name.
    awaits_name: bool,
    /// With the numbers of their jobs, and their indexes there.
    answers: Vec<(u64, usize, Answer)>,
    scratch: Vec<u8>,
    /// What the backend is to do, in this order.
    pub orders: Vec<IoOrder>,
}

/// Whether the links are encrypted. They carry data, as those of replicas and of migrations do.
pub fn uses_tls(core: &Core) -> bool {
    core.view.config.tls_replication || core.view.config.tls_cluster
}

/// Returns the dialer for links to other shards. They log in as replicas do. Without `masterauth`, the nodes are assumed
/// to have the same `requirepass`.
pub fn dialer(core: &Core) -> Dialer {
    let (config, dialer) = (&core.view.config, Dialer::new(core, uses_tls(core)));
    match config.masterauth.is_empty() {
        true => dialer.with_login(b"", &config.requirepass),
        false => dialer.with_login(&config.masteruser, &config.masterauth),
    }
}

impl Links {
    pub fn has_work(&self) -> bool {
        !self.answers.is_empty() || !self.orders.is_empty()
    }

    /// Whether [`Links::poll_names`] must be called soon.
    pub fn awaits_name(&self) -> bool {
        self.awaits_name
    }

    /// Sends the requests whose host names have been looked up.
    pub fn poll_names(&mut self) {
        if std::mem::take(&mut self.awaits_name) {
            self.send_waiting();
        }
    }

    pub fn take_answers(&mut self) -> Vec<(u64, usize, Answer)> {
        std::mem::take(&mut self.answers)
    }

    /// Sends a request, as soon as a link is free.
    pub fn ask(&mut self, ask: Ask, dialer: impl FnOnce() -> Dialer) {
        if self.idle_link(&ask).is_none() {
            self.dialer = dialer();
        }
        self.send(ask);
    }

    /// Fails the requests for which `is_meant` is true, and closes their links.
    pub fn cancel(&mut self, is_meant: impl Fn(&Ask) -> bool, reason: &str) {
        let (cancelled, others): (VecDeque<_>, _) = self.waiting.drain(..).partition(&is_meant);
        self.waiting = others;
        self.answers.extend(cancelled.iter().map(|ask| (ask.job, ask.index, Err(reason.to_owned()))));
        let numbers: Vec<u32> = self
            .links
            .iter()
            .filter(|(_, link)| link.ask.as_ref().is_some_and(&is_meant))
            .map(|(number, _)| *number)
            .collect();
        numbers.into_iter().for_each(|number| self.close(number, reason.to_owned()));
    }

    /// Closes the links that have been idle for too long.
    pub fn close_idle(&mut self, now_ms: u64) {
        self.names.tick(now_ms);
        let idle = self.links.iter_mut().filter(|(_, link)| link.ask.is_none());
        let old = idle.filter_map(|(number, link)| {
            (now_ms > *link.idle_since_ms.get_or_insert(now_ms) + IDLE_MAX_MS).then_some(*number)
        });
        old.collect::<Vec<_>>().into_iter().for_each(|number| self.close(number, String::new()));
    }

    pub fn on_writable(&mut self, number: u32) {
        let Some(link) = self.links.get_mut(&number) else { return };
        if let Err(error) =
            link.socket.writable(&mut self.orders).unwrap_or(Ok(())).and_then(|()| link.socket.flush(&mut self.orders))
        {
            self.close(number, error.to_string());
        }
    }

    pub fn on_readable(&mut self, number: u32) {
        let Some(link) = self.links.get_mut(&number) else { return };
        self.scratch.resize(READ_BYTES, 0);
        let received = link.receive(&mut self.scratch);
        match link.take_answer() {
            // After an error the link may not be logged in.
            Err(reason) => return self.close(number, reason),
            Ok(bulk) => {
                self.answers.extend(bulk.and_then(|bulk| link.ask.take().map(|ask| (ask.job, ask.index, Ok(bulk)))))
            }
        }
        if let Err(error) = received {
            return self.close(number, error.to_string());
        }
        link.socket.await_input(&mut self.orders);
        self.send_waiting();
    }

    fn idle_link(&self, ask: &Ask) -> Option<u32> {
        self.links.iter().find(|(_, link)| link.ask.is_none() && link.address == ask.address).map(|(number, _)| *number)
    }

    fn send(&mut self, ask: Ask) {
        let number = match self.idle_link(&ask) {
            Some(number) => number,
            None if self.links.values().filter(|link| link.address == ask.address).count() >= LINKS_PER_NODE_MAX => {
                return self.waiting.push_back(ask);
            }
            None => match self.connect(&ask.address) {
                Ok(Some(number)) => number,
                Ok(None) => {
                    self.awaits_name = true;
                    return self.waiting.push_back(ask);
                }
                Err(reason) => return self.answers.push((ask.job, ask.index, Err(reason))),
            },
        };
        let link = self.links.get_mut(&number).expect("the link exists");
        link.socket.queue.push(ask.request.clone());
        link.ask = Some(ask);
        link.idle_since_ms = None;
        if let Err(error) = link.socket.flush(&mut self.orders) {
            self.close(number, error.to_string());
        }
    }

    fn send_waiting(&mut self) {
        std::mem::take(&mut self.waiting).into_iter().for_each(|ask| self.send(ask));
    }

    /// Begins to open a link, and returns its number. `None` while its host name is being looked up.
    fn connect(&mut self, (host, port): &(String, u16)) -> Result<Option<u32>, String> {
        if host.is_empty() {
            return Err("its address is not known".to_owned());
        }
        let Some(address) = self.names.address(host, *port, monotonic_us() / 1000)? else { return Ok(None) };
        let number = self.next_number;
        let polls = Polls { read: Operation::SearchRead(number), write: Operation::SearchWrite(number) };
        let socket = self.dialer.begin(host, address, polls, &mut self.orders).map_err(|error| {
            self.names.note_failure(host, *port);
            error.to_string()
        })?;
        self.next_number = number.wrapping_add(1);
        let link = Link {
            address: (host.clone(), *port),
            socket,
            input: Vec::new(),
            is_logging_in: self.dialer.login().is_some(),
            ask: None,
            idle_since_ms: None,
        };
        self.links.insert(number, link);
        Ok(Some(number))
    }

    fn close(&mut self, number: u32, reason: String) {
        if let Some(link) = self.links.remove(&number) {
            if !link.socket.is_open() {
                self.names.note_failure(&link.address.0, link.address.1);
            }
            self.answers.extend(link.ask.map(|ask| (ask.job, ask.index, Err(reason))));
            link.socket.close(&mut self.orders);
            self.send_waiting();
        }
    }
}

impl Link {
    fn receive(&mut self, scratch: &mut [u8]) -> io::Result<()> {
        // A TLS session may hold bytes of which the backend says nothing.
        for _ in 0..if self.socket.is_tls() { usize::MAX } else { READS_MAX } {
            match self.socket.read(scratch) {
                Ok(0) => return Err(io::Error::other("it has closed the connection")),
                Ok(count) => {
                    self.input.extend_from_slice(&scratch[..count]);
                    if count < scratch.len() && !self.socket.is_tls() {
                        break;
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Takes a bulk string from the input if it is complete. Fails if the node says something else.
    fn take_answer(&mut self) -> Result<Option<Vec<u8>>, String> {
        let unexpected = || "ERR its reply is not that of slotcore".to_owned();
        let Some(end) = memchr::memmem::find(&self.input[..self.input.len().min(LINE_BYTES_MAX)], b"\r\n") else {
            return if self.input.len() < LINE_BYTES_MAX { Ok(None) } else { Err(unexpected()) };
        };
        match &self.input[..end] {
            [b'-', error @ ..] => Err(String::from_utf8_lossy(&error[..error.len().min(ERROR_BYTES_MAX)]).into_owned()),
            [b'+', ..] if self.is_logging_in => {
                self.is_logging_in = false;
                self.input.drain(..end + 2);
                self.take_answer()
            }
            [b'$', digits @ ..] if self.ask.is_some() => {
                let length =
                    parse_u64(digits).filter(|length| *length <= BULK_BYTES_MAX).ok_or_else(unexpected)? as usize;
                if self.input.len() < end + length + 4 {
                    self.input.reserve_exact(end + length + 4 - self.input.len());
                    return Ok(None);
                }
                let mut bulk = std::mem::take(&mut self.input);
                bulk.drain(..end + 2);
                bulk.truncate(length);
                Ok(Some(bulk))
            }
            _ => Err(unexpected()),
        }
    }
}
