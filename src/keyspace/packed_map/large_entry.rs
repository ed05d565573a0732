//! An entry that does not fit into its bucket's buffer: a byte with the length of its key, the key, the value.

use std::ops::Deref;

use crate::base::immutable::Immutable;
use crate::keyspace::defragmentation::Mover;

/// Clones share an entry of this size. A write during a snapshot clones thousands of entries, and must not copy them all.
const SHARED_BYTES_MIN: usize = if cfg!(test) { 256 } else { 4 << 10 };
/// In place of the length of the key: the value is empty.
const KEY_ONLY: u8 = u8::MAX - 1;
/// In place of that length: it follows in eight bytes.
const LONG_KEY: u8 = u8::MAX;

#[derive(Clone, Debug)]
pub(super) enum LargeEntry {
    Own(Box<[u8]>),
    /// The second box keeps this type at two words.
    Shared(Immutable<Box<[u8]>>),
}

const _: () = assert!(size_of::<LargeEntry>() == size_of::<Box<[u8]>>());

impl LargeEntry {
    pub fn new(key: &[u8], value: &[u8]) -> LargeEntry {
        let bytes = match u8::try_from(key.len()) {
            Ok(length) if length < KEY_ONLY => [&[length], key, value].concat(),
            _ if value.is_empty() => [&[KEY_ONLY], key].concat(),
            _ => [&[LONG_KEY][..], &(key.len() as u64).to_le_bytes(), key, value].concat(),
        };
        let bytes = bytes.into_boxed_slice();
        if bytes.len() < SHARED_BYTES_MIN { LargeEntry::Own(bytes) } else { LargeEntry::Shared(Immutable::new(bytes)) }
    }

    /// Copies an entry that a clone has too.
    pub fn value_mut(&mut self) -> &mut [u8] {
        let start = self.len() - split_large(self).1.len();
        match self {
            LargeEntry::Own(bytes) => &mut bytes[start..],
            LargeEntry::Shared(bytes) => &mut bytes.make_mut()[start..],
        }
    }

    /// Moves its bytes if `mover` picks them, and no clone has them.
    pub fn move_blocks(&mut self, mover: &mut Mover<'_>) {
        match self {
            LargeEntry::Own(bytes) => mover.bytes(bytes),
            LargeEntry::Shared(bytes) => bytes.get_mut().map_or((), |bytes| mover.bytes(bytes)),
        }
    }
}

impl Deref for LargeEntry {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            LargeEntry::Own(bytes) => bytes,
            LargeEntry::Shared(bytes) => bytes,
        }
    }
}

/// The key and the value.
#[inline]
pub(super) fn split_large(entry: &[u8]) -> (&[u8], &[u8]) {
    match entry.split_first().expect("a large entry has a header") {
        (&KEY_ONLY, key) => (key, &[]),
        (&LONG_KEY, rest) => {
            let (length, rest) = rest.split_first_chunk().expect("a length follows");
            rest.split_at(u64::from_le_bytes(*length) as usize)
        }
        (length, rest) => rest.split_at(usize::from(*length)),
    }
}
