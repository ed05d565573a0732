//! The clients of a projection. Each sends a pipeline, waits for all its replies, and sends the next one.

use super::wire::Wire;
use crate::base::number::parse_i64;

/// Requests that a client sends at once.
#[derive(Clone, Debug)]
pub struct Pipeline {
    /// How many replies they get, at least 1.
    pub replies_count: usize,
    pub bytes: Vec<u8>,
}

/// One connection.
pub(super) struct Client {
    pub wire: Wire,
    /// When it has sent the pipeline under way, and how many replies that gets. `None` if it has none under way.
    pub sent: Option<(u64, usize)>,
    /// When it sends its next pipeline.
    pub due_ns: u64,
    /// How many values are still to come. An array adds its elements.
    missing_count: usize,
    /// Received bytes that are no complete value yet.
    input: Vec<u8>,
}

impl Client {
    pub fn new(wire: Wire) -> Client {
        Client { wire, sent: None, due_ns: 0, missing_count: 0, input: Vec::new() }
    }

    /// Notes that a pipeline has been sent.
    pub fn await_replies(&mut self, now_ns: u64, count: usize) {
        (self.sent, self.missing_count) = (Some((now_ns, count)), count);
    }

    /// Takes the RESP2 replies that have come. Returns true if the pipeline is complete.
    ///
    /// # Errors
    /// The line of an error reply: the load would not measure what it is meant to.
    pub fn receive(&mut self) -> Result<bool, String> {
        self.input.extend(self.wire.receive()?);
        let mut rest = &self.input[..];
        while let Some(end) = memchr::memchr(b'\n', rest).filter(|_| self.missing_count > 0) {
            let length = || parse_i64(rest[1..end].trim_ascii_end()).and_then(|length| usize::try_from(length).ok());
            let (body_bytes, elements_count) = match rest[0] {
                b'-' => return Err(String::from_utf8_lossy(&rest[..end]).trim_end().to_owned()),
                b'$' => (length().map_or(0, |length| length + 2), 0),
                b'*' => (0, length().unwrap_or(0)),
                _ => (0, 0),
            };
            let Some(behind) = rest.get(end + 1 + body_bytes..) else { break };
            (rest, self.missing_count) = (behind, self.missing_count - 1 + elements_count);
        }
        self.input.drain(..self.input.len() - rest.len());
        Ok(self.missing_count == 0)
    }
}
