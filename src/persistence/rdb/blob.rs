//! A large string, or a blob of a module's value, written in parts as one string of a file.
//!
//! Blocks that LZF has compressed one by one form a valid LZF string together. But the length of that string comes first.
//! So a trial compresses the whole blob before anything is written. A short result is kept, and a long one is made again.

use std::collections::VecDeque;

use super::encode::{put_compressed_head, put_length};
use crate::base::lzf::Compressor;
use crate::keyspace::modules::BlobPlace;

/// Bytes that are compressed at once.
const BLOCK_BYTES: usize = 16 << 10;
/// Compressed bytes that a trial keeps at most.
const KEPT_BYTES_MAX: usize = 1 << 20;
/// A longer blob is not compressed: a replica hears nothing during the trial, and must not reach `repl-timeout`.
const TRIED_BYTES_MAX: usize = 512 << 20;
/// Compression must save one byte in so many.
const SAVED_ONE_IN: usize = 8;

/// Appends the bytes of a blob from a place on, until the output has about so many. Returns true at the end of the blob.
pub(super) type BlobSource<'a> = &'a dyn Fn(&mut BlobPlace, usize, &mut Vec<u8>) -> bool;

/// Where the writing of a blob stands.
#[derive(Clone, Debug)]
pub(super) struct BlobWriter {
    length: usize,
    stage: Stage,
}

#[derive(Clone, Debug)]
enum Stage {
    Trial { blocks: Blocks, compressed_bytes: usize, kept: VecDeque<Vec<u8>> },
    Kept(VecDeque<Vec<u8>>),
    Again(Blocks),
    Plain(BlobPlace),
}

/// One pass through a blob. Each pass has the same blocks, however the value cuts what it gives.
#[derive(Clone, Debug, Default)]
struct Blocks {
    place: BlobPlace,
    /// What the value has given, and how much of it is used.
    given: Vec<u8>,
    used: usize,
    is_all_given: bool,
    /// The bytes of all blocks so far.
    passed_bytes: usize,
}

impl Blocks {
    /// Must not be called at the end of the blob.
    fn next(&mut self, source: BlobSource<'_>) -> &[u8] {
        while self.given.len() - self.used < BLOCK_BYTES && !self.is_all_given {
            self.given.drain(..std::mem::take(&mut self.used));
            self.is_all_given = source(&mut self.place, BLOCK_BYTES, &mut self.given);
        }
        let block = self.given[self.used..].chunks(BLOCK_BYTES).next().expect("a blob has the length of its field");
        self.used += block.len();
        self.passed_bytes += block.len();
        block
    }
}

impl BlobWriter {
    /// Begins a blob of `length` bytes.
    pub fn begin(length: usize, compresses: bool, out: &mut Vec<u8>) -> BlobWriter {
        let stage = match compresses && (1..=TRIED_BYTES_MAX).contains(&length) {
            true => Stage::Trial { blocks: Blocks::default(), compressed_bytes: 0, kept: VecDeque::new() },
            false => begin_plain(length, out),
        };
        BlobWriter { length, stage }
    }

    /// Does one block, or copies until `out` has about `end` bytes. Returns how many bytes it has given to the compressor,
    /// and whether the blob is complete.
    pub fn step(
        &mut self,
        source: BlobSource<'_>,
        compressor: &mut Compressor,
        end: usize,
        out: &mut Vec<u8>,
    ) -> (usize, bool) {
        match &mut self.stage {
            Stage::Trial { blocks, compressed_bytes, kept } => {
                let block = blocks.next(source);
                let block_bytes = block.len();
                let compressed = compress(block, compressor);
                *compressed_bytes += compressed.len();
                let is_kept = *compressed_bytes <= KEPT_BYTES_MAX;
                kept.extend(is_kept.then(|| compressed.to_vec()));
                let is_at_end = blocks.passed_bytes >= self.length;
                let pays = *compressed_bytes < blocks.passed_bytes - blocks.passed_bytes / SAVED_ONE_IN;
                if !pays && (is_at_end || !is_kept) {
                    self.stage = begin_plain(self.length, out);
                } else if is_at_end {
                    put_compressed_head(*compressed_bytes, self.length, out);
                    self.stage =
                        if is_kept { Stage::Kept(std::mem::take(kept)) } else { Stage::Again(Blocks::default()) };
                }
                (block_bytes, false)
            }
            Stage::Kept(kept) => {
                out.extend(kept.pop_front().unwrap_or_default());
                (0, kept.is_empty())
            }
            Stage::Again(blocks) => {
                let block = blocks.next(source);
                out.extend_from_slice(compress(block, compressor));
                (block.len(), blocks.passed_bytes >= self.length)
            }
            Stage::Plain(place) => (0, source(place, end, out)),
        }
    }
}

fn begin_plain(length: usize, out: &mut Vec<u8>) -> Stage {
    put_length(length as u64, out);
    Stage::Plain(BlobPlace::new())
}

fn compress<'c>(block: &[u8], compressor: &'c mut Compressor) -> &'c [u8] {
    compressor.compress(block, usize::MAX).expect("a block is short, and its result has no limit")
}
