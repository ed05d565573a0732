//! One connection to the primary while an attempt's thread has it. Its calls block.

use std::io::{self, ErrorKind, Read, Write};
use std::net::Shutdown;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{HANDSHAKE_TIMED_OUT, Made, Shared};
use crate::base::clock::monotonic_us;
use crate::replication::handshake::LINE_BYTES_MAX;
use crate::replication::second_channel::Channel;
use crate::resp::write_request;
use crate::runtime::features::disk::reason;
use crate::runtime::net::transport::Transport;

/// Bytes of one read.
const READ_BYTES: usize = 256 << 10;
/// A read that waits checks so often whether `repl-timeout`, which may change, has passed.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// The primary's end of the socket.
pub(super) struct Peer<'a> {
    socket: Transport,
    shared: &'a Shared,
    /// What the log says if the primary is silent now.
    pub timeout_line: &'static str,
    /// The longest wait for the first byte, if that is less than `repl-timeout`.
    pub first_patience: Option<Duration>,
    buffer: Vec<u8>,
    /// What was read and not used.
    begin: usize,
    end: usize,
}

impl Channel for Peer<'_> {
    fn ask(&mut self, words: &[&[u8]]) -> Result<Vec<u8>, String> {
        let mut request = Vec::new();
        write_request(&mut request, words.iter().copied());
        self.send(&request)?;
        while !self.shared.cancellation.is_cancelled() {
            let line = self.line()?;
            if !line.is_empty() {
                return Ok(line);
            }
        }
        Err("The attempt was cancelled".to_owned())
    }
}

impl Peer<'_> {
    /// The error is a line for the log.
    pub fn new(socket: Transport, shared: &Shared) -> Result<Peer<'_>, String> {
        let ready = socket.socket().set_read_timeout(Some(READ_TIMEOUT));
        ready.map_err(|error| format!("Error condition on socket for SYNC: {}", reason(&error)))?;
        let buffer = vec![0; READ_BYTES];
        Ok(Peer { socket, shared, timeout_line: HANDSHAKE_TIMED_OUT, first_patience: None, buffer, begin: 0, end: 0 })
    }

    /// Closes the connection, and waits a moment until the primary has done so too. It may have room for only one.
    pub fn close(mut self) {
        _ = self.socket.socket().shutdown(Shutdown::Write);
        _ = self.socket.read(&mut self.buffer);
    }

    pub fn send(&mut self, bytes: &[u8]) -> Result<(), String> {
        let sent = self.socket.write_all(bytes).and_then(|()| self.socket.flush());
        sent.map_err(|error| format!("Sending command to master: {}", reason(&error)))
    }

    /// The next line, without its end.
    pub fn line(&mut self) -> Result<Vec<u8>, String> {
        let mut line = Vec::new();
        loop {
            let chunk = self.chunk(u64::MAX)?;
            let end = memchr::memchr(b'\n', chunk);
            let (count, used) = end.map_or((chunk.len(), chunk.len()), |end| (end, end + 1));
            line.extend_from_slice(chunk.get(..count).unwrap_or_default());
            let rest = chunk.len() - used;
            self.give_back(rest);
            if line.len() > LINE_BYTES_MAX {
                return Err("The master's reply has no end".to_owned());
            }
            if end.is_some() {
                if line.last() == Some(&b'\r') {
                    line.pop();
                }
                return Ok(line);
            }
        }
    }

    /// What has come, waiting for it if need be; `wanted` bytes at most.
    pub fn chunk(&mut self, wanted: u64) -> Result<&[u8], String> {
        if self.begin == self.end {
            let count = self.read()?;
            self.shared.heard_ms.store(monotonic_us() / 1000, Ordering::Relaxed);
            self.shared.wire_bytes.fetch_add(count as u64, Ordering::Relaxed);
            (self.begin, self.end, self.first_patience) = (0, count, None);
        }
        let count = usize::try_from(wanted).map_or(self.end - self.begin, |wanted| wanted.min(self.end - self.begin));
        let begin = self.begin;
        self.begin += count;
        Ok(self.buffer.get(begin..self.begin).unwrap_or_default())
    }

    /// Fills the buffer with at least one byte, and returns their number.
    fn read(&mut self) -> Result<usize, String> {
        let begun_us = monotonic_us();
        loop {
            match self.socket.read(&mut self.buffer) {
                Ok(0) => return Err("I/O error trying to sync with MASTER: connection lost".to_owned()),
                Ok(count) => return Ok(count),
                // A read with a timeout ends like this when the process is stopped and continued.
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if is_timeout(&error) => {
                    let patience = self.first_patience.unwrap_or(Duration::MAX).min(self.shared.timeout());
                    if Duration::from_micros(monotonic_us().saturating_sub(begun_us)) >= patience {
                        return Err(self.timeout_line.to_owned());
                    }
                }
                Err(error) => return Err(format!("I/O error trying to sync with MASTER: {}", reason(&error))),
            }
        }
    }

    /// So many of the bytes that came last are for somebody else.
    pub fn give_back(&mut self, count: usize) {
        self.begin -= count;
    }

    pub fn into_made(self, is_compressed: bool) -> Result<Made, String> {
        let rest = self.buffer.get(self.begin..self.end).unwrap_or_default().to_vec();
        let socket = self.socket;
        let ready = socket.socket().set_read_timeout(None).and_then(|()| socket.socket().set_nonblocking(true));
        ready.map(|()| Made { socket, rest, is_compressed }).map_err(|error| reason(&error))
    }
}

pub(super) fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}
