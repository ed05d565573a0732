//! A listpack that is compressed with LZF, as in RDB files: what `list-compress-depth` makes of the inner nodes of a list.

use bytes::Bytes;

use super::super::listpack::Listpack;
use crate::base::account::DataBuffer;
use crate::base::lzf::{self, Compressor};
use crate::keyspace::defragmentation::Mover;

/// Compression must save at least so many bytes, which this struct and its allocation take.
const SAVED_MIN_BYTES: usize = 64;

/// A compressed listpack. Clones share the bytes.
#[derive(Clone, Debug, Default)]
pub struct Compressed {
    bytes: DataBuffer,
    packed_bytes: usize,
}

impl Compressed {
    /// `None` if compression saves too little.
    pub(super) fn of(listpack: &Listpack) -> Option<Compressed> {
        let packed_bytes = listpack.total_bytes();
        let bytes_max = packed_bytes.checked_sub(SAVED_MIN_BYTES)?;
        let bytes =
            DataBuffer::new(Bytes::copy_from_slice(Compressor::default().compress(listpack.as_bytes(), bytes_max)?));
        Some(Compressed { bytes, packed_bytes })
    }

    /// The compressed bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The size of the listpack.
    pub fn packed_bytes(&self) -> usize {
        self.packed_bytes
    }

    pub(super) fn expand(&self) -> Listpack {
        let bytes = lzf::decompress(&self.bytes, self.packed_bytes);
        bytes.and_then(|bytes| Listpack::from_bytes(bytes).ok()).expect("it was made from a listpack")
    }

    /// Moves the bytes if `mover` picks them.
    pub(super) fn move_blocks(&mut self, mover: &mut Mover<'_>) {
        mover.shared(&mut self.bytes);
    }
}
