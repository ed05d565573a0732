//! One core's connections to the targets of MIGRATE. They are kept for a while, since the next MIGRATE mostly goes to the same
//! node. This is the `Network` of `engine::key_moves`, which knows what the bytes mean.

use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use bytes::Bytes;

use crate::base::clock::monotonic_us;
use crate::base::repeats::Repeats;
use crate::engine::key_moves::{LinkEvent, Network, Selection, Target};
use crate::runtime::io::backend::Operation;
use crate::runtime::net::link_pool::{Address, LinkPool};
use crate::runtime::net::names::Answer;
use crate::runtime::net::peer_socket::Polls;

/// A connection that nobody has used for longer is closed, as in Redis.
pub const KEPT_MS: u64 = 10_000;
/// So many connections a core has at most, as in Redis.
const LINKS_MAX: usize = 64;
/// So many of them to one target.
const LINKS_PER_TARGET_MAX: usize = 4;
/// A longer line is no reply to what MIGRATE asks.
const LINE_BYTES_MAX: usize = 64 << 10;

/// The connections of one core.
#[derive(Default)]
pub struct Links {
    /// With the database that each link has selected. `None` until its first job has ended.
    pub pool: LinkPool<Option<Selection>>,
    failures: Repeats,
}

impl Links {
    /// The backend says that a connection can be written to, or has come about, or not. `None`: it is one no more.
    pub fn writable(&mut self, number: u32) -> Option<LinkEvent> {
        let link = self.pool.links.get_mut(&number)?;
        Some(match link.socket.writable(&mut self.pool.orders) {
            None => LinkEvent::Room,
            Some(Ok(())) => LinkEvent::Open,
            Some(Err(error)) => {
                log_failure(&mut self.failures, &link.address, error);
                LinkEvent::Lost(Vec::new())
            }
        })
    }

    /// The backend says that a connection can be read from. `None`: it is one no more, or nothing is complete.
    pub fn readable(&mut self, number: u32) -> Option<LinkEvent> {
        let received = self.pool.receive(number, LINE_BYTES_MAX);
        let link = self.pool.links.get_mut(&number)?;
        let lines = take_lines(&mut link.input);
        match received {
            Ok(()) if link.input.len() <= LINE_BYTES_MAX => {
                return (!lines.is_empty()).then_some(LinkEvent::Lines(lines));
            }
            Err(error) if error.kind() != ErrorKind::UnexpectedEof => {
                log_failure(&mut self.failures, &link.address, error)
            }
            _ => {}
        }
        Some(LinkEvent::Lost(lines))
    }
}

impl Network for Links {
    fn addresses(&mut self, target: &Target) -> Option<Vec<SocketAddr>> {
        let address = address_of(target);
        let now_ms = monotonic_us() / 1000;
        // A core without links gets no ticks.
        self.pool.names.tick(now_ms);
        match self.pool.names.resolve_strictly(&address.0, now_ms) {
            Answer::Found(ips) => Some(ips.iter().map(|ip| SocketAddr::new(*ip, address.1)).collect()),
            Answer::Failed(reason) => {
                log_failure(&mut self.failures, &address, reason);
                Some(Vec::new())
            }
            Answer::Pending => None,
        }
    }

    fn take_kept(&mut self, target: &Target) -> Option<u32> {
        self.pool.take_idle(&address_of(target))
    }

    fn make_room(&mut self, target: &Target) -> bool {
        if self.pool.count_to(&address_of(target)) >= LINKS_PER_TARGET_MAX {
            return false;
        }
        let kept = self.pool.links.iter().find(|(_, link)| link.idle_since_ms.is_some()).map(|(number, _)| *number);
        self.pool.links.len() < LINKS_MAX || kept.and_then(|number| self.pool.close(number)).is_some()
    }

    fn connect(&mut self, target: &Target, resolved: SocketAddr) -> io::Result<u32> {
        let address = address_of(target);
        let polls_of = |number| Polls { read: Operation::MoveRead(number), write: Operation::MoveWrite(number) };
        let connected = self.pool.connect(&address, resolved, polls_of, None);
        connected.inspect_err(|error| log_failure(&mut self.failures, &address, error))
    }

    fn close(&mut self, number: u32) {
        self.pool.close(number);
    }

    fn keep(&mut self, number: u32, selection: Selection, now_ms: u64) {
        if let Some(link) = self.pool.links.get_mut(&number) {
            (link.state, link.idle_since_ms) = (Some(selection), Some(now_ms));
        }
    }

    fn selection(&self, number: u32) -> Selection {
        self.pool.links.get(&number).map_or(Selection::Unknown, |link| link.state.unwrap_or(Selection::Unconfirmed(0)))
    }

    fn queued_bytes(&self, number: u32) -> usize {
        self.pool.links.get(&number).map_or(0, |link| link.socket.queue.queued_bytes())
    }

    fn push(&mut self, number: u32, bytes: Bytes) {
        if let Some(link) = self.pool.links.get_mut(&number) {
            link.socket.queue.push(bytes);
        }
    }

    fn flush(&mut self, number: u32) -> io::Result<usize> {
        self.pool.links.get_mut(&number).map_or(Ok(0), |link| link.socket.flush(&mut self.pool.orders))
    }
}

fn address_of(target: &Target) -> Address {
    (String::from_utf8_lossy(&target.host).into_owned(), target.port_number())
}

/// Logs why a link has failed. The client of MIGRATE only gets Redis's `IOERR`, which names no cause.
fn log_failure(failures: &mut Repeats, (host, port): &Address, reason: impl Display) {
    let host = host.as_bytes().escape_ascii();
    let line = format!("The connection to the target of MIGRATE [{host}]:{port} has failed: {reason}");
    failures.warn(monotonic_us() / 1000, &line);
}

/// Takes the whole lines out of `input`, without their ends.
fn take_lines(input: &mut Vec<u8>) -> Vec<Vec<u8>> {
    let Some(end) = memchr::memrchr(b'\n', input) else { return Vec::new() };
    let lines = input[..end].split(|byte| *byte == b'\n');
    let lines = lines.map(|line| line.strip_suffix(b"\r").unwrap_or(line).to_vec()).collect();
    input.drain(..=end);
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_found_however_they_are_cut() {
        let bytes = b"+OK\r\n-ERR no\r\n\r\n+last\n+rest";
        for step in 1..bytes.len() {
            let (mut input, mut lines) = (Vec::new(), Vec::new());
            for piece in bytes.chunks(step) {
                input.extend_from_slice(piece);
                lines.extend(take_lines(&mut input));
            }
            assert_eq!(lines, [&b"+OK"[..], b"-ERR no", b"", b"+last"], "in steps of {step}");
        }
    }
}
