//! What the loader reads from the target before the first write: its limits and its time.

use super::pipeline::Pipeline;
use crate::admin::Failure;
use crate::admin::monitor::Info;
use crate::base::clock::Clock;

/// The default of `proto-max-bulk-len`, and the longest string that `read_reply` takes.
pub const PAYLOAD_BYTES_MAX: usize = 512 << 20;
/// The least value that servers allow for `proto-max-bulk-len` and `client-query-buffer-limit`.
const LIMIT_BYTES_MIN: usize = 1 << 20;
/// Room in the query buffer for the other words of a request, and for the beginning of the next.
const REQUEST_MARGIN_BYTES: usize = 64 << 10;

/// The sizes that all primaries of the target accept.
pub struct Limits {
    /// Of a key with its payload. A larger value is sent in pieces.
    pub payload_bytes_max: usize,
    /// `proto-max-bulk-len`, if a primary tells it. No command builds a longer string.
    pub string_bytes_max: Option<usize>,
}

impl Limits {
    /// Asks the primaries. One that refuses CONFIG is taken to have the defaults.
    ///
    /// # Errors
    /// A primary is gone.
    pub fn read(pipeline: &mut Pipeline) -> Result<Limits, Failure> {
        let mut least = |name: &str| -> Result<Option<usize>, Failure> {
            let replies = pipeline.ask_primaries(&[b"CONFIG", b"GET", name.as_bytes()])?;
            Ok(replies.iter().filter_map(|(_, reply)| reply.field(name)?.text().parse().ok()).min())
        };
        let string_bytes_max = least("proto-max-bulk-len")?;
        let limits = string_bytes_max.into_iter().chain(least("client-query-buffer-limit")?);
        let request_bytes_max = limits.fold(PAYLOAD_BYTES_MAX, usize::min).max(LIMIT_BYTES_MIN);
        Ok(Limits { payload_bytes_max: request_bytes_max - REQUEST_MARGIN_BYTES, string_bytes_max })
    }
}

/// The target's time, which decides whether a key has expired there.
pub struct TargetClock {
    /// The target's clock minus ours.
    offset_ms: i64,
    now_ms: i64,
}

impl TargetClock {
    /// Asks the first primary. If it does not tell its time, the clock is ours.
    ///
    /// # Errors
    /// A primary is gone.
    pub fn read(pipeline: &mut Pipeline) -> Result<TargetClock, Failure> {
        let times = pipeline.ask_primaries(&[b"INFO", b"server"])?;
        let time_us = times.first().and_then(|(_, reply)| Info::parse(reply.bytes()).number("server_time_usec"));
        let own_ms = Clock::read().unix().get();
        let now_ms = time_us.map_or(own_ms, |time_us| (time_us / 1000).cast_signed());
        Ok(TargetClock { offset_ms: now_ms - own_ms, now_ms })
    }

    /// Advances the time by our own clock.
    pub fn update(&mut self) {
        self.now_ms = Clock::read().unix().get().saturating_add(self.offset_ms);
    }

    /// Milliseconds since the unix epoch, as of the last update.
    pub fn now_ms(&self) -> i64 {
        self.now_ms
    }
}
