//! The buffer of a value, which requests and replies may share.

use std::ops::Deref;

use bytes::Bytes;

use super::blocks::{LARGE_BYTES_MIN, add_holders};

/// Bytes that belong to a key. A large buffer is data while any of these has it, and work before and after: an argument
/// becomes data without a copy, and a deleted value that a reply still has is no reason to evict keys.
#[derive(Debug, Default)]
#[repr(transparent)]
pub struct DataBuffer(Bytes);

impl DataBuffer {
    /// Smaller buffers stay in the account in which they were allocated.
    pub const MOVED_BYTES_MIN: usize = LARGE_BYTES_MIN;

    /// `bytes` must begin where their allocation does. Otherwise they keep their account.
    #[inline]
    pub fn new(bytes: Bytes) -> DataBuffer {
        let buffer = DataBuffer(bytes);
        buffer.add_holders(1);
        buffer
    }

    /// Takes the bytes out, and leaves an empty buffer.
    #[inline]
    pub fn take(&mut self) -> Bytes {
        self.add_holders(-1);
        std::mem::take(&mut self.0)
    }

    #[inline(always)]
    fn add_holders(&self, count: i64) {
        if self.0.len() >= LARGE_BYTES_MIN {
            add_holders(self.0.as_ptr().addr(), count);
        }
    }
}

impl Clone for DataBuffer {
    fn clone(&self) -> DataBuffer {
        DataBuffer::new(self.0.clone())
    }
}

impl Deref for DataBuffer {
    type Target = Bytes;

    #[inline]
    fn deref(&self) -> &Bytes {
        &self.0
    }
}

impl Drop for DataBuffer {
    #[inline]
    fn drop(&mut self) {
        self.add_holders(-1);
    }
}
