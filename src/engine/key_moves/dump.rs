//! Keys as the requests that make them elsewhere, in slices between which the core serves others.
//!
//! A small key is a request in one piece. The payload of a large one is made part by part and kept until it is complete: only then
//! is its length known, which stands in front of it. Its bytes are pieces of some size each, so that nothing is copied to make room,
//! and a large string is shared with the key.
//!
//! Called by the runtime with the core that has the keys. Between two slices keys may go, but none of them is changed
//! (`Migrations`).

use bytes::Bytes;

use crate::base::clock::UnixMillis;
use crate::engine::core::Core;
use crate::engine::key_locks::Job;
use crate::keyspace::Key;
use crate::persistence::rdb::active_times::ActiveTimes;
use crate::persistence::rdb::payload::{self, Partial};
use crate::persistence::rdb::{Dialect, Encoder};
use crate::resp::write_word;

/// Pieces of small requests are gathered to this size.
const PIECE_BYTES: usize = 64 << 10;

/// Where the keys of a job stand that are being dumped.
#[derive(Default)]
pub struct Dumper {
    encoder: Encoder,
    command: &'static [u8],
    next: usize,
    open: Option<Partial>,
    /// A small payload.
    scratch: Vec<u8>,
    /// Requests that are complete.
    pieces: Vec<Bytes>,
    tail: Vec<u8>,
    /// Keys whose requests were completed since somebody asked, by their places.
    complete: Vec<usize>,
    /// A value was written in a form of the encoder's dialect that other servers do not know.
    has_used_dialect: bool,
    /// In the second pass: the places of the keys that are sent again, in ascending order.
    repeated: Option<Vec<usize>>,
}

impl Dumper {
    pub fn new(core: &Core) -> Dumper {
        Dumper {
            encoder: Encoder::new(core.view.config.rdbcompression)
                .with_dialect(Dialect::of(&core.view.config))
                .with_active_times(ActiveTimes::InValue),
            command: if core.view.config.cluster_enabled { b"RESTORE-ASKING" } else { b"RESTORE" },
            ..Dumper::default()
        }
    }

    /// Begins anew with the first key.
    pub fn restart(&mut self) {
        self.next = 0;
        self.open = None;
        self.pieces.clear();
        self.tail.clear();
        self.complete.clear();
    }

    /// Whether a target that has refused the version of some payloads may accept them in the other dialect.
    pub fn has_other_dialect(&self) -> bool {
        self.has_used_dialect && self.repeated.is_none()
    }

    /// Begins a second pass in the other dialect, for the keys at these places, which are in ascending order.
    pub fn repeat_in_other_dialect(&mut self, places: Vec<usize>) {
        let dialect = self.encoder.dialect().other();
        // The target may also be Redis 7.0.
        self.encoder = std::mem::take(&mut self.encoder).with_dialect(dialect).with_active_times(ActiveTimes::Dropped);
        self.repeated = Some(places);
        self.restart();
    }

    /// Whether all keys are dumped.
    pub fn is_done(&self, job: &Job) -> bool {
        self.next >= job.keys.len()
    }

    /// The requests that are complete, and the places of their keys.
    pub fn take(&mut self) -> (Vec<Bytes>, Vec<usize>) {
        self.close_tail();
        (std::mem::take(&mut self.pieces), std::mem::take(&mut self.complete))
    }

    /// Makes about so many bytes more of the job with this number. Returns how many it made.
    pub fn go_on(&mut self, core: &mut Core, number: usize, budget: usize) -> usize {
        let mut made = 0;
        while made < budget {
            let job = core.key_users.key_moves.job(number);
            let (db, replaces) = (job.db, job.order.replaces);
            let Some(bytes) = job.keys.get(self.next).cloned() else { break };
            if self.repeated.as_ref().is_some_and(|places| places.binary_search(&self.next).is_err()) {
                self.next += 1;
                continue;
            }
            made += bytes.len() + self.key(core, db, &bytes, replaces, budget - made);
        }
        made
    }

    /// Goes on with the next key; how many bytes that made.
    fn key(&mut self, core: &mut Core, db: usize, key: &[u8], replaces: bool, budget: usize) -> usize {
        let now = core.keyspace.now();
        // One that has gone is passed over.
        let Some(info) = core.keyspace.peek_info(db, Key::new(key)) else {
            self.open = None;
            self.next += 1;
            return 0;
        };
        let ttl_ms = info.expiry.map_or(0, |expiry| ttl_ms(expiry, now));
        self.has_used_dialect |= self.encoder.needs_later_version(info.value);
        let open = self.open.take().filter(|open| open.fits(info.value));
        let Some(mut open) = open.or_else(|| Partial::begin(info.value, &mut self.encoder)) else {
            self.scratch.clear();
            payload::write(info.value, &mut self.encoder, &mut self.scratch);
            self.small(key, ttl_ms, replaces);
            return self.scratch.len();
        };
        let (made, more) = open.go_on(info.value, &mut self.encoder, budget);
        if more {
            self.open = Some(open);
        } else {
            self.large(key, ttl_ms, replaces, open);
        }
        made
    }

    /// A request with what is in `scratch`.
    fn small(&mut self, key: &[u8], ttl_ms: i64, replaces: bool) {
        let scratch = std::mem::take(&mut self.scratch);
        self.head(key, ttl_ms, replaces, scratch.len());
        self.tail.extend_from_slice(&scratch);
        self.scratch = scratch;
        self.end(replaces);
        if self.tail.len() >= PIECE_BYTES {
            self.close_tail();
        }
    }

    fn large(&mut self, key: &[u8], ttl_ms: i64, replaces: bool, open: Partial) {
        let (length, pieces) = open.finish();
        self.head(key, ttl_ms, replaces, length);
        self.close_tail();
        self.pieces.extend(pieces);
        self.end(replaces);
    }

    /// What stands before a payload of this length.
    fn head(&mut self, key: &[u8], ttl_ms: i64, replaces: bool, length: usize) {
        let out = &mut self.tail;
        out.extend_from_slice(if replaces { b"*5\r\n" } else { b"*4\r\n" });
        for word in [self.command, key, itoa::Buffer::new().format(ttl_ms).as_bytes()] {
            write_word(out, [word].into_iter());
        }
        for text in ["$", itoa::Buffer::new().format(length), "\r\n"] {
            out.extend_from_slice(text.as_bytes());
        }
    }

    fn end(&mut self, replaces: bool) {
        self.tail.extend_from_slice(b"\r\n");
        if replaces {
            write_word(&mut self.tail, [&b"REPLACE"[..]].into_iter());
        }
        self.complete.push(self.next);
        self.next += 1;
    }

    fn close_tail(&mut self) {
        if !self.tail.is_empty() {
            self.pieces.push(Bytes::from(std::mem::take(&mut self.tail)));
        }
    }
}

/// What is left to live, 1 at least.
fn ttl_ms(expiry: UnixMillis, now: UnixMillis) -> i64 {
    expiry.get().saturating_sub(now.get()).max(1)
}
