//! What has come over the link to the primary, and cannot go to the parser as it is (core 0).
//!
//! ```text
//! link -> frames, if the link is compressed -> `sync_buffer`, during and after a full synchronisation -> `stream`
//! ```
//!
//! A frame is expanded only when its bytes can be taken, so a few received bytes never become many in memory. An ordinary link
//! passes its inbox by.

use super::sync_buffer::{SpillSettings, SyncBuffer, Unreadable};
use crate::engine::view::NodeView;
use crate::replication::frames::{DamagedFrame, Decoder};
use crate::runtime::features::Host;
use crate::runtime::features::retired::{self, Retired};
use crate::runtime::process::allocator::Uncounted;

/// So much may be applied at once. A replica with more is not promoted before slices have brought it below that.
pub const AT_ONCE_BYTES_MAX: usize = 16 << 20;
/// While the buffer is applied, it takes so many eighths of that in new bytes. So it ends, and a replica that is only a little
/// faster than the writes still lets nothing pile up on the primary.
const REFILL_EIGHTHS: i64 = 7;
/// It can save up so many bytes of that.
const CREDIT_BYTES_MAX: i64 = 4 << 20;
/// At most so many frames, with about so many bytes, go to the buffer in one step.
const FRAMES_PER_STEP: usize = 1024;
const EXPANDED_BYTES_PER_STEP: u64 = 2 << 20;

/// The inbox of one link.
#[derive(Default)]
pub struct Inbox {
    decoder: Option<Box<Decoder>>,
    buffer: SyncBuffer,
    /// How many more bytes the buffer may take. `None` until it is applied.
    credit_bytes: Option<i64>,
    /// Why no more bytes can be had, for the log.
    fault: Option<String>,
}

impl Inbox {
    pub fn new(is_compressed: bool, spill: Option<SpillSettings>) -> Inbox {
        Inbox { decoder: is_compressed.then(Box::default), buffer: SyncBuffer::new(spill), ..Inbox::default() }
    }

    pub fn buffer(&self) -> &SyncBuffer {
        &self.buffer
    }

    /// Whether received bytes are the next ones of the stream.
    #[inline]
    pub fn is_bypassed(&self) -> bool {
        self.decoder.is_none() && self.is_empty()
    }

    /// Whether nothing is left for [`Inbox::next`]. A part of a frame does not count.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.buffer.is_empty() && !self.has_frame() && self.fault.is_none()
    }

    /// Whether [`Inbox::next`] returns bytes or an error.
    #[inline]
    pub fn is_ready(&self) -> bool {
        self.buffer.is_ready() || self.buffer.is_empty() && (self.has_frame() || self.fault.is_some())
    }

    /// Whether the buffer cannot be applied at once, because it is too large or needs the disk.
    pub fn is_large(&self) -> bool {
        self.buffer.len_bytes() > AT_ONCE_BYTES_MAX as u64 || self.buffer.needs_disk()
    }

    /// Whether more should be received from the link.
    pub fn wants_input(&self, view: &NodeView) -> bool {
        self.fault.is_none() && !self.has_frame() && (self.buffer.is_empty() || self.may_fill(view))
    }

    /// Takes bytes of the link.
    pub fn receive(&mut self, bytes: &[u8]) {
        match &mut self.decoder {
            _ if self.fault.is_some() => {}
            Some(decoder) => decoder.push(bytes),
            None => self.fill(bytes),
        }
    }

    /// The snapshot is loaded, so from now on the buffer must shrink.
    pub fn begin_applying(&mut self) {
        self.credit_bytes = Some(0);
    }

    /// Moves frames to the buffer as far as that has room, and blocks to and from the disk.
    pub fn poll(&mut self, view: &NodeView) {
        let end_bytes = self.buffer.len_bytes() + EXPANDED_BYTES_PER_STEP;
        for _ in 0..FRAMES_PER_STEP {
            let is_buffering = self.credit_bytes.is_none() || !self.buffer.is_empty();
            let may_expand = is_buffering && self.may_fill(view) && self.buffer.len_bytes() < end_bytes;
            let Some(plain) = may_expand.then(|| self.expand()).flatten() else { break };
            self.fill(&plain);
        }
        let outcome = self.buffer.poll(view, self.credit_bytes.is_none() || self.is_large());
        self.note_read(outcome);
    }

    /// Does the work of a tick.
    pub fn tick(&mut self) {
        self.buffer.retry();
    }

    /// Returns the next bytes of the stream, at most 256 KiB. `None` if there are none, or they are on the disk.
    ///
    /// # Errors
    /// The stream cannot go on. All bytes before this were right. This is a line for the log.
    pub fn next(&mut self) -> Result<Option<Uncounted>, String> {
        if let Some(block) = self.buffer.pop() {
            let earned_bytes = block.len() as i64 * REFILL_EIGHTHS / 8;
            self.credit_bytes = self.credit_bytes.map(|bytes| (bytes + earned_bytes).min(CREDIT_BYTES_MAX));
            return Ok(Some(block));
        }
        if !self.buffer.is_empty() {
            return Ok(None);
        }
        let plain = self.expand();
        self.fault.clone().map_or(Ok(plain.map(Uncounted::from)), Err)
    }

    /// Returns the thread of a buffer that has been applied. The thread closes the file, and ends.
    #[must_use]
    pub fn release_buffer(&mut self) -> Option<Retired> {
        self.buffer.is_empty().then(|| std::mem::take(&mut self.buffer).retire())?
    }

    /// Drops everything.
    pub fn discard(self, host: &mut impl Host) {
        retired::join_later(host, self.buffer.retire());
    }

    #[inline]
    fn has_frame(&self) -> bool {
        self.decoder.as_ref().is_some_and(|decoder| decoder.has_frame())
    }

    fn may_fill(&self, view: &NodeView) -> bool {
        self.buffer.has_room(view) && self.credit_bytes.is_none_or(|bytes| bytes > 0)
    }

    fn fill(&mut self, plain: &[u8]) {
        self.credit_bytes = self.credit_bytes.map(|bytes| bytes - plain.len() as i64);
        self.buffer.push(plain);
    }

    fn expand(&mut self) -> Option<Vec<u8>> {
        self.decoder.as_mut()?.expand().unwrap_or_else(|DamagedFrame| {
            self.decoder = None;
            self.fault = Some(DamagedFrame::LINE.to_owned());
            None
        })
    }

    /// After a lost block, the blocks before it are given up too. The primary is asked for them again.
    fn note_read(&mut self, outcome: Result<(), Unreadable>) {
        if let Err(Unreadable(reason)) = outcome {
            self.buffer.clear();
            self.decoder = None;
            self.fault = Some(format!("The stream that this replica has kept on its disk cannot be read: {reason}"));
        }
    }
}
