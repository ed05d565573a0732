//! The frames of a compressed link (`repl-compression`).
//!
//! ```text
//! | plain length: u32, little endian | packed length: u32, little endian | packed bytes |
//! ```
//!
//! The packed bytes of all frames are one zstd stream, which is flushed at the end of each frame. So a small write refers to
//! the earlier ones. A snapshot and the replication stream each have their own zstd stream. Offsets count plain bytes.

use bytes::{Buf, BytesMut};
use zstd::zstd_safe::zstd_sys::ZSTD_EndDirective;
use zstd::zstd_safe::{CCtx, CParameter, DCtx, DParameter, InBuffer, OutBuffer};

/// The most that one frame expands to.
pub const PLAIN_BYTES_MAX: usize = 256 << 10;
/// zstd adds far less than this margin to bytes that it cannot compress.
const PACKED_BYTES_MAX: usize = PLAIN_BYTES_MAX + (4 << 10);
const HEADER_BYTES: usize = 8;
/// Core 0 compresses the stream, so this is the fastest regular level.
const LEVEL: i32 = 1;
/// Both sides keep 2 to this power of earlier bytes.
const WINDOW_LOG: u32 = 19;

/// Turns plain bytes into frames.
pub struct Encoder {
    context: CCtx<'static>,
    /// Complete frames, and then the open one.
    frames: Vec<u8>,
    /// Where the open frame begins, and its plain bytes so far. No frame is open while these are 0.
    open_at: usize,
    plain_bytes: usize,
}

impl Default for Encoder {
    fn default() -> Encoder {
        let mut context = CCtx::create();
        for parameter in [CParameter::CompressionLevel(LEVEL), CParameter::WindowLog(WINDOW_LOG)] {
            context.set_parameter(parameter).expect("the parameters are in range");
        }
        Encoder { context, frames: Vec::new(), open_at: 0, plain_bytes: 0 }
    }
}

impl Encoder {
    /// Compresses more bytes.
    pub fn push(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            if self.plain_bytes == 0 {
                self.open_at = self.frames.len();
                self.frames.extend_from_slice(&[0; HEADER_BYTES]);
            }
            let (now, later) = bytes.split_at(bytes.len().min(PLAIN_BYTES_MAX - self.plain_bytes));
            self.plain_bytes += now.len();
            self.compress(now, ZSTD_EndDirective::ZSTD_e_continue);
            if self.plain_bytes == PLAIN_BYTES_MAX {
                self.close_frame();
            }
            bytes = later;
        }
    }

    /// Returns the frames of all bytes that were pushed since the last call.
    pub fn take(&mut self) -> Vec<u8> {
        if self.plain_bytes > 0 {
            self.close_frame();
        }
        std::mem::take(&mut self.frames)
    }

    fn close_frame(&mut self) {
        self.compress(&[], ZSTD_EndDirective::ZSTD_e_flush);
        let (header, packed) = self.frames[self.open_at..].split_at_mut(HEADER_BYTES);
        assert!(packed.len() <= PACKED_BYTES_MAX, "the replica would refuse this frame");
        header[..4].copy_from_slice(&(std::mem::take(&mut self.plain_bytes) as u32).to_le_bytes());
        header[4..].copy_from_slice(&(packed.len() as u32).to_le_bytes());
    }

    fn compress(&mut self, bytes: &[u8], directive: ZSTD_EndDirective) {
        let mut input = InBuffer::around(bytes);
        loop {
            let length = self.frames.len();
            let mut output = OutBuffer::around_pos(&mut self.frames, length);
            let kept_bytes = self.context.compress_stream2(&mut output, &mut input, directive);
            let kept_bytes = kept_bytes.expect("any bytes can be compressed");
            if input.pos() == bytes.len() && (kept_bytes == 0 || directive != ZSTD_EndDirective::ZSTD_e_flush) {
                return;
            }
            self.frames.reserve(kept_bytes.max(HEADER_BYTES));
        }
    }
}

/// A frame is too large, or does not expand to its plain length. Nothing after it can be read.
#[derive(Debug, PartialEq, Eq)]
pub struct DamagedFrame;

impl DamagedFrame {
    /// For the log.
    pub const LINE: &str = "The master has sent a damaged frame of compressed data";
}

/// Turns frames into plain bytes, one frame at a time.
pub struct Decoder {
    context: DCtx<'static>,
    pending: BytesMut,
}

impl Default for Decoder {
    fn default() -> Decoder {
        let mut context = DCtx::create();
        context.set_parameter(DParameter::WindowLogMax(WINDOW_LOG)).expect("the parameter is in range");
        Decoder { context, pending: BytesMut::new() }
    }
}

impl Decoder {
    /// Takes bytes of the link.
    pub fn push(&mut self, bytes: &[u8]) {
        self.pending.extend_from_slice(bytes);
    }

    /// The bytes of the link that have not been expanded.
    pub fn pending_bytes(&self) -> usize {
        self.pending.len()
    }

    /// Whether [`Decoder::expand`] returns a frame or an error.
    pub fn has_frame(&self) -> bool {
        self.next_lengths() != Ok(None)
    }

    /// Returns the plain bytes of the next frame: 1 to [`PLAIN_BYTES_MAX`]. `None` if that has not arrived whole.
    ///
    /// # Errors
    /// The frame is damaged.
    pub fn expand(&mut self) -> Result<Option<Vec<u8>>, DamagedFrame> {
        let Some((plain_bytes, packed_bytes)) = self.next_lengths()? else { return Ok(None) };
        // The byte to spare shows a frame that expands to more than it says.
        let mut plain = Vec::with_capacity(plain_bytes + 1);
        let mut input = InBuffer::around(&self.pending[HEADER_BYTES..HEADER_BYTES + packed_bytes]);
        let mut output = OutBuffer::around(&mut plain);
        while input.pos() < packed_bytes && output.pos() <= plain_bytes {
            self.context.decompress_stream(&mut output, &mut input).map_err(|_| DamagedFrame)?;
        }
        if plain.len() != plain_bytes {
            return Err(DamagedFrame);
        }
        self.pending.advance(HEADER_BYTES + packed_bytes);
        Ok(Some(plain))
    }

    /// The plain and the packed length of the next frame, if it has arrived whole.
    fn next_lengths(&self) -> Result<Option<(usize, usize)>, DamagedFrame> {
        let Some(mut header) = self.pending.get(..HEADER_BYTES) else { return Ok(None) };
        let plain_bytes = header.get_u32_le() as usize;
        let packed_bytes = header.get_u32_le() as usize;
        if !(1..=PLAIN_BYTES_MAX).contains(&plain_bytes) || packed_bytes > PACKED_BYTES_MAX {
            return Err(DamagedFrame);
        }
        Ok((self.pending.len() >= HEADER_BYTES + packed_bytes).then_some((plain_bytes, packed_bytes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Random;

    fn frames_of(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = Encoder::default();
        encoder.push(bytes);
        encoder.take()
    }

    fn first_frame(frames: &[u8]) -> Result<Option<Vec<u8>>, DamagedFrame> {
        let mut decoder = Decoder::default();
        decoder.push(frames);
        decoder.expand()
    }

    #[test]
    fn pieces_of_any_size_arrive_whole_however_the_link_cuts_them() {
        let mut random = Random::new(7);
        let (mut encoder, mut decoder) = (Encoder::default(), Decoder::default());
        for length in [1, 100, PLAIN_BYTES_MAX - 1, PLAIN_BYTES_MAX, PLAIN_BYTES_MAX + 1, 3 * PLAIN_BYTES_MAX] {
            for variety in [1, 4, 256] {
                let plain: Vec<u8> = (0..length).map(|_| (random.next_u64() % variety) as u8).collect();
                plain.chunks(70_000).for_each(|piece| encoder.push(piece));
                let mut expanded = Vec::new();
                for piece in encoder.take().chunks(1 + length / 7) {
                    decoder.push(piece);
                    while let Some(frame) = decoder.expand().unwrap() {
                        assert!(frame.len() <= PLAIN_BYTES_MAX);
                        expanded.extend(frame);
                    }
                }
                assert!(expanded == plain && decoder.pending_bytes() == 0, "{length} bytes of {variety} kinds");
            }
        }
    }

    #[test]
    fn a_small_write_refers_to_earlier_frames() {
        let write = b"*3\r\n$3\r\nSET\r\n$12\r\nsession:4711\r\n$44\r\n{\"user\":\"ada\",\"theme\":\"dark\",\"cart\":[1,2,3]}\r\n";
        let mut encoder = Encoder::default();
        let lengths = [(); 2].map(|()| {
            encoder.push(write);
            encoder.take().len()
        });
        assert!(lengths[1] < write.len() / 3, "{lengths:?}");
    }

    #[test]
    fn a_frame_expands_to_no_more_than_its_header_says_and_the_limit_allows() {
        let frames = frames_of(&[b'x'; 100_000]);
        for plain_bytes in [0, 99_999, 100_001, PLAIN_BYTES_MAX as u32 + 1, u32::MAX] {
            assert_eq!(first_frame(&[&plain_bytes.to_le_bytes(), &frames[4..]].concat()), Err(DamagedFrame));
        }
        assert_eq!(first_frame(&[&frames[..4], &u32::MAX.to_le_bytes()].concat()), Err(DamagedFrame));
        assert_eq!(first_frame(&[&frames[..HEADER_BYTES], &[7; 100]].concat()), Err(DamagedFrame));
    }
}
