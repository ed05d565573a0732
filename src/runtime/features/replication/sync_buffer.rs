//! The stream that a replica takes from its primary before its snapshot is loaded (core 0).
//!
//! Redis and Valkey slow no writer down, and close the link if too much waits for it. So the replica keeps those bytes itself, up
//! to `replica-full-sync-buffer-limit`. After the load, `stream` applies them before it receives more.

use std::collections::VecDeque;
use std::io::{Read, Write};

use super::link::Made;
use crate::base::clock::MonotonicMillis;
use crate::config::Config;
use crate::runtime::process::allocator::Uncounted;

/// The size of a block, of which one is applied in a turn.
const BLOCK_BYTES: usize = 256 << 10;
const READ_BYTES: usize = 32 << 10;
const READS_PER_TURN: usize = 128;
/// Unless a limit is set, the buffer takes at most this fraction of `maxmemory`.
const MAXMEMORY_DIVISOR: u64 = 8;
/// Makes Redis and Valkey begin their stream, and acknowledges no write. slotcore ignores it.
const EMPTY_ACK: &[u8] = b"*3\r\n$8\r\nREPLCONF\r\n$3\r\nACK\r\n$2\r\n-1\r\n";

/// Bytes of the stream, in their order.
#[derive(Default)]
pub struct SyncBuffer {
    blocks: VecDeque<Uncounted>,
    len_bytes: u64,
}

impl SyncBuffer {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    pub fn len_bytes(&self) -> u64 {
        self.len_bytes
    }

    pub fn push(&mut self, mut bytes: &[u8]) {
        self.len_bytes += bytes.len() as u64;
        while !bytes.is_empty() {
            let last = self.blocks.pop_back_if(|last| last.len() < BLOCK_BYTES);
            let mut block = last.unwrap_or_else(|| Vec::with_capacity(BLOCK_BYTES).into());
            let (now, later) = bytes.split_at(bytes.len().min(BLOCK_BYTES - block.len()));
            block.change(|block| block.extend_from_slice(now));
            self.blocks.push_back(block);
            bytes = later;
        }
    }

    pub fn pop(&mut self) -> Option<Uncounted> {
        self.blocks.pop_front().inspect(|block| self.len_bytes -= block.len() as u64)
    }
}

/// The link of the stream while its snapshot is received or loaded. If it breaks, that is found out after the load.
pub(super) struct WaitingLink {
    pub link: Made,
    pub buffer: SyncBuffer,
    awaits_ack: bool,
    /// When the primary was last shown that this node lives, in seconds.
    shown_s: i64,
}

impl WaitingLink {
    /// With `awaits_ack`, the primary sends nothing before it gets an acknowledgement.
    pub fn new(mut link: Made, awaits_ack: bool, now: MonotonicMillis) -> WaitingLink {
        let mut buffer = SyncBuffer::default();
        buffer.push(&std::mem::take(&mut link.rest));
        WaitingLink { link, buffer, awaits_ack, shown_s: now.seconds() }
    }

    /// Takes what has arrived, as far as the limit allows.
    #[inline(never)]
    pub fn read(&mut self, config: &Config) {
        let mut bytes = vec![0; READ_BYTES];
        for _ in 0..READS_PER_TURN {
            if self.buffer.len_bytes >= limit_bytes(config) {
                return;
            }
            let Ok(length @ 1..) = self.link.socket.read(&mut bytes) else { return };
            self.buffer.push(&bytes[..length]);
        }
    }

    /// Sends a sign of life once a second. A primary that hears nothing for long takes its replica for gone.
    pub fn tick(&mut self, now: MonotonicMillis) {
        if std::mem::replace(&mut self.shown_s, now.seconds()) != now.seconds() {
            let _ = self.link.socket.write(if self.awaits_ack && self.buffer.is_empty() { EMPTY_ACK } else { b"\n" });
        }
    }
}

fn limit_bytes(config: &Config) -> u64 {
    if config.replica_full_sync_buffer_limit > 0 {
        return config.replica_full_sync_buffer_limit;
    }
    let limits = [config.client_output_buffer_limit.replica.hard_bytes, config.maxmemory.bytes / MAXMEMORY_DIVISOR];
    limits.into_iter().filter(|bytes| *bytes > 0).min().unwrap_or(u64::MAX)
}
