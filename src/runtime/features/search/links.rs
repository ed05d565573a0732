//! Core 0's connections to the client ports of other shards. Each carries one request at a time, and is then kept for the next.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::base::clock::monotonic_us;
use crate::base::hex::HexId;
use crate::base::number::parse_u64;
use crate::engine::core::Core;
use crate::runtime::io::backend::Operation;
use crate::runtime::net::dial::Dialer;
use crate::runtime::net::link_pool::{Address, Link, LinkPool};
use crate::runtime::net::peer_socket::Polls;

const LINKS_PER_NODE_MAX: usize = 32;
/// A link that has been idle for so long is closed.
const IDLE_MAX_MS: u64 = 30_000;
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
    pub address: Address,
    pub request: Bytes,
    /// In monotonic milliseconds.
    pub deadline_ms: Option<u64>,
}

/// What a link waits for.
#[derive(Default)]
pub struct Awaited {
    /// The reply to AUTH has not come yet.
    is_logging_in: bool,
    /// `None` while it is idle.
    ask: Option<Ask>,
}

/// All links, and the requests that wait for one.
#[derive(Default)]
pub struct Links {
    pub pool: LinkPool<Awaited>,
    waiting: VecDeque<Ask>,
    /// Some of the waiting requests lack the address of a host name.
    awaits_name: bool,
    /// With the numbers of their jobs, and their indexes there.
    answers: Vec<(u64, usize, Answer)>,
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
        !self.answers.is_empty() || !self.pool.orders.is_empty()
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
        if !self.pool.links.values().any(|link| link.address == ask.address && link.state.ask.is_none()) {
            self.pool.dialer = dialer();
        }
        self.send(ask);
    }

    /// Fails the requests for which `is_meant` is true, and closes their links.
    pub fn cancel(&mut self, is_meant: impl Fn(&Ask) -> bool, reason: &str) {
        let (cancelled, others): (VecDeque<_>, _) = self.waiting.drain(..).partition(&is_meant);
        self.waiting = others;
        self.answers.extend(cancelled.iter().map(|ask| (ask.job, ask.index, Err(reason.to_owned()))));
        let meant = self.pool.links.iter().filter(|(_, link)| link.state.ask.as_ref().is_some_and(&is_meant));
        let numbers: Vec<u32> = meant.map(|(number, _)| *number).collect();
        numbers.into_iter().for_each(|number| self.close(number, reason.to_owned()));
    }

    /// Closes the links that have been idle for too long.
    pub fn close_idle(&mut self, now_ms: u64) {
        self.pool.close_idle(now_ms, IDLE_MAX_MS);
    }

    pub fn on_writable(&mut self, number: u32) {
        let LinkPool { links, orders, .. } = &mut self.pool;
        let Some(link) = links.get_mut(&number) else { return };
        if let Err(error) = link.socket.writable(orders).unwrap_or(Ok(())).and_then(|()| link.socket.flush(orders)) {
            self.close(number, error.to_string());
        }
    }

    pub fn on_readable(&mut self, number: u32) {
        let received = self.pool.receive(number, usize::MAX);
        let Some(link) = self.pool.links.get_mut(&number) else { return };
        match take_answer(link) {
            // After an error the link may not be logged in.
            Err(reason) => return self.close(number, reason),
            Ok(None) => {}
            Ok(Some(bulk)) => {
                self.answers.extend(link.state.ask.take().map(|ask| (ask.job, ask.index, Ok(bulk))));
                link.idle_since_ms = Some(monotonic_us() / 1000);
            }
        }
        match received {
            Ok(()) => self.send_waiting(),
            Err(error) => self.close(number, error.to_string()),
        }
    }

    fn send(&mut self, ask: Ask) {
        let number = match self.pool.take_idle(&ask.address) {
            Some(number) => number,
            None if self.pool.count_to(&ask.address) >= LINKS_PER_NODE_MAX => return self.waiting.push_back(ask),
            None => match self.connect(&ask.address) {
                Ok(Some(number)) => number,
                Ok(None) => {
                    self.awaits_name = true;
                    return self.waiting.push_back(ask);
                }
                Err(reason) => return self.answers.push((ask.job, ask.index, Err(reason))),
            },
        };
        let link = self.pool.links.get_mut(&number).expect("the link exists");
        link.socket.queue.push(ask.request.clone());
        link.state.ask = Some(ask);
        if let Err(error) = link.socket.flush(&mut self.pool.orders) {
            self.close(number, error.to_string());
        }
    }

    fn send_waiting(&mut self) {
        std::mem::take(&mut self.waiting).into_iter().for_each(|ask| self.send(ask));
    }

    /// Begins to open a link, and returns its number. `None` while its host name is being looked up.
    fn connect(&mut self, address @ (host, port): &Address) -> Result<Option<u32>, String> {
        if host.is_empty() {
            return Err("its address is not known".to_owned());
        }
        let Some(resolved) = self.pool.names.address(host, *port, monotonic_us() / 1000)? else { return Ok(None) };
        let polls_of = |number| Polls { read: Operation::SearchRead(number), write: Operation::SearchWrite(number) };
        let awaited = Awaited { is_logging_in: self.pool.dialer.login().is_some(), ask: None };
        self.pool.connect(address, resolved, polls_of, awaited).map(Some).map_err(|error| {
            self.pool.names.note_failure(host, *port);
            error.to_string()
        })
    }

    fn close(&mut self, number: u32, reason: String) {
        if let Some(awaited) = self.pool.close(number) {
            self.answers.extend(awaited.ask.map(|ask| (ask.job, ask.index, Err(reason))));
            self.send_waiting();
        }
    }
}

/// Takes a bulk string from the input if it is complete. Fails if the node says something else.
fn take_answer(link: &mut Link<Awaited>) -> Result<Option<Vec<u8>>, String> {
    let unexpected = || "ERR its reply is not that of slotcore".to_owned();
    let Some(end) = memchr::memmem::find(&link.input[..link.input.len().min(LINE_BYTES_MAX)], b"\r\n") else {
        return if link.input.len() < LINE_BYTES_MAX { Ok(None) } else { Err(unexpected()) };
    };
    match &link.input[..end] {
        [b'-', error @ ..] => Err(String::from_utf8_lossy(&error[..error.len().min(ERROR_BYTES_MAX)]).into_owned()),
        [b'+', ..] if link.state.is_logging_in => {
            link.state.is_logging_in = false;
            link.input.drain(..end + 2);
            take_answer(link)
        }
        [b'$', digits @ ..] if link.state.ask.is_some() => {
            let length = parse_u64(digits).filter(|length| *length <= BULK_BYTES_MAX).ok_or_else(unexpected)? as usize;
            if link.input.len() < end + length + 4 {
                link.input.reserve_exact(end + length + 4 - link.input.len());
                return Ok(None);
            }
            let mut bulk = std::mem::take(&mut link.input);
            bulk.drain(..end + 2);
            bulk.truncate(length);
            Ok(Some(bulk))
        }
        _ => Err(unexpected()),
    }
}
