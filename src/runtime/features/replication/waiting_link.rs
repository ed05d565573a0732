//! The link of the stream while its snapshot is received or loaded (core 0).
//!
//! It is no connection of the backend yet. Each turn reads what has arrived into its `inbox`, so that nothing piles up on the
//! primary. If the link breaks, that is found out after the load.

use std::io::{Read, Write};

use super::inbox::Inbox;
use super::link::Made;
use super::sync_buffer::SpillSettings;
use crate::base::clock::MonotonicMillis;
use crate::engine::view::NodeView;

const READ_BYTES: usize = 32 << 10;
/// A turn ends its reads after so many bytes, received or expanded.
const TURN_BYTES_MAX: u64 = 2 << 20;
/// Makes a primary begin its stream, and acknowledges no write.
const EMPTY_ACK: &[u8] = b"*3\r\n$8\r\nREPLCONF\r\n$3\r\nACK\r\n$2\r\n-1\r\n";

pub(super) struct WaitingLink {
    pub link: Made,
    pub inbox: Inbox,
    /// The primary sends nothing before it gets an acknowledgement.
    awaits_ack: bool,
    /// When the primary was last shown that this node lives, in seconds.
    shown_s: i64,
}

impl WaitingLink {
    pub fn new(mut link: Made, awaits_ack: bool, spill: Option<SpillSettings>, now: MonotonicMillis) -> WaitingLink {
        let mut inbox = Inbox::new(link.is_compressed, spill);
        inbox.receive(&std::mem::take(&mut link.rest));
        WaitingLink { link, inbox, awaits_ack, shown_s: now.seconds() }
    }

    /// Takes what has arrived, as far as the inbox has room. Returns the number of bytes.
    #[inline(never)]
    pub fn read(&mut self, view: &NodeView) -> u64 {
        let mut bytes = vec![0; READ_BYTES];
        let mut read_bytes = 0;
        let begin_bytes = self.inbox.buffer().len_bytes();
        self.inbox.poll(view);
        while self.inbox.wants_input(view)
            && read_bytes.max(self.inbox.buffer().len_bytes().saturating_sub(begin_bytes)) < TURN_BYTES_MAX
            && let Ok(length @ 1..) = self.link.socket.read(&mut bytes)
        {
            self.inbox.receive(&bytes[..length]);
            self.inbox.poll(view);
            read_bytes += length as u64;
        }
        read_bytes
    }

    /// Sends a sign of life once a second. A primary that hears nothing for long takes its replica for gone.
    pub fn tick(&mut self, now: MonotonicMillis) {
        self.inbox.tick();
        if std::mem::replace(&mut self.shown_s, now.seconds()) != now.seconds() {
            let _ = self.link.socket.write(if self.awaits_ack && self.inbox.is_empty() { EMPTY_ACK } else { b"\n" });
        }
    }
}
