//! The memory that the commands for another node may take. `values` and `streams` ask before they copy.

/// A copy of at most so many bytes needs no permission.
const FREE_BYTES: usize = 1 << 20;

/// Says whether the node can allocate so many more bytes.
#[derive(Clone, Copy)]
pub struct CopyRoom<'a>(pub &'a dyn Fn(u64) -> bool);

/// A copy was left out for lack of memory. The commands that were written are whole, but they do not make the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoRoom;

impl CopyRoom<'_> {
    /// # Errors
    /// So many bytes do not fit.
    pub fn check(self, bytes: usize) -> Result<(), NoRoom> {
        if bytes <= FREE_BYTES || self.0(bytes as u64) { Ok(()) } else { Err(NoRoom) }
    }
}
