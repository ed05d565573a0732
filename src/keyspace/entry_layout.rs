//! Where the parts of an entry lie, and how large it is.
//!
//! ```text
//! offset  size  field
//!      0     4  access word (24 bits: LRU seconds or LFU, see `base::clock`) << 8 | kind; for Inline, plus its form
//!      4     1  flags: EXPIRY, WIDE_KEY, RAW, CUT, WAS_PACKED, TRIED, REUSED
//!      5     1  length of the key (0 with WIDE_KEY)
//!      6     2  length of an embedded value
//!      8     8  expiry in Unix milliseconds               (only with EXPIRY)
//!      +  0/8/32  payload: nothing, an i64, an `Origin`, an `Object` or a `Bytes`  (by kind)
//!      +     4  length of the key                         (only with WIDE_KEY)
//!      +     n  key
//!      +     m  embedded string, compressed body, or small collection  (kinds Embedded, Compressed and Inline)
//! ```
//!
//! Every request to the allocator is rounded up to a size class first ([`size_class`]), so a value that changes
//! within its class is rewritten where it stands.

use std::alloc::Layout;

use bytes::Bytes;

use super::inline::InlineForm;
use super::object::Object;
use super::packing::Origin;
use crate::base::block_size::block_bytes;
use crate::base::immutable::Immutable;

/// Bytes of the header, which every entry begins with.
pub(super) const HEADER_BYTES: usize = size_of::<Header>();
/// Bytes of the expiry, where there is one.
pub(super) const EXPIRY_BYTES: usize = size_of::<i64>();
/// Bytes of the length of a key that does not fit in the header.
pub(super) const WIDE_BYTES: usize = size_of::<u32>();
/// Largest entry, expiry included, that always holds its value itself rather than in a buffer of its own.
const EMBEDDING_ENTRY_MAX_BYTES: usize = 256;
/// Largest entry that does so if that saves memory.
const SAVING_ENTRY_MAX_BYTES: usize = 1024;
/// Values up to this long are embedded whatever the length of the key.
const EMBEDDED_ALWAYS_BYTES: usize = 64;

/// The entry has an expiry.
pub(super) const EXPIRY: u8 = 1;
/// The key is longer than 255 bytes: its length stands before it.
pub(super) const WIDE_KEY: u8 = 2;
/// The string was modified in place or is long: OBJECT ENCODING says "raw".
pub(super) const RAW: u8 = 4;
/// The parity of the last snapshot that the entry was handed out to, or is too new for (see `snapshot`).
pub(super) const CUT: u8 = 8;
/// The value is packed, or an earlier value of this entry was.
pub(super) const WAS_PACKED: u8 = 16;
/// Two bits: the generation of the dictionary with which the value did not shrink, or 0.
pub(super) const TRIED: u8 = 3 << TRIED_SHIFT;
pub(super) const TRIED_SHIFT: u32 = 5;
/// In a node that compresses: the plain value has been used since it was written, or since packing has last looked at it.
pub(super) const REUSED: u8 = 128;

/// How the value of an entry is kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(super) enum Kind {
    /// A string, its bytes behind the key.
    Embedded = 0,
    /// A string that is a canonical integer.
    Integer = 1,
    /// A string in a buffer of its own.
    Heap = 2,
    /// A collection with allocations of its own.
    Object = 3,
    /// Any value, as a compressed body behind the key.
    Compressed = 4,
    /// A small collection, its bytes behind the key.
    Inline = 5,
}

impl Kind {
    #[inline]
    fn payload_bytes(self) -> usize {
        match self {
            Kind::Embedded | Kind::Inline => 0,
            Kind::Compressed => size_of::<Immutable<Origin>>(),
            Kind::Integer => size_of::<i64>(),
            Kind::Heap => size_of::<Bytes>(),
            Kind::Object => size_of::<Object>(),
        }
    }
}

/// Whether a string of `value_len` bytes under a key of `key_len` bytes is kept inside the entry. An expiry is
/// allowed for, so that setting one never moves the value out.
#[inline]
pub(super) fn fits_embedded(key_len: usize, value_len: usize) -> bool {
    value_len <= EMBEDDED_ALWAYS_BYTES || HEADER_BYTES + EXPIRY_BYTES + key_len + value_len <= EMBEDDING_ENTRY_MAX_BYTES
}

/// As [`fits_embedded`], for a string that is copied as a whole anyway. A longer one is embedded too if one block of the
/// allocator takes no more than two.
#[inline]
pub(super) fn is_best_embedded(key_len: usize, value_len: usize) -> bool {
    fits_embedded(key_len, value_len) || saves_embedded(key_len, value_len)
}

#[inline(never)]
fn saves_embedded(key_len: usize, value_len: usize) -> bool {
    let bare_bytes = Header::new(Kind::Embedded, 0, 0, key_len, 0).used_bytes(key_len);
    let joined_bytes = bare_bytes + EXPIRY_BYTES + value_len;
    joined_bytes <= SAVING_ENTRY_MAX_BYTES
        && size_class(joined_bytes) <= size_class(bare_bytes + Kind::Heap.payload_bytes()) + size_class(value_len)
}

// The length of an embedded value is kept in 16 bits.
const _: () = assert!(SAVING_ENTRY_MAX_BYTES <= u16::MAX as usize);
const _: () = assert!(size_of::<Header>() == 8 && align_of::<Bytes>() <= 8);
const _: () = assert!(size_of::<Immutable<Origin>>() == 8);
const _: () = assert!(size_of::<Object>() == 32 && align_of::<Object>() == 8);

/// Up to here the size classes are the allocator's.
const CLASSED_MAX_BYTES: usize = 4096;

/// `bytes` rounded up to a block of the allocator. With another allocator than mimalloc the rounding only costs slack.
#[inline]
pub(super) fn size_class(bytes: usize) -> usize {
    if bytes <= CLASSED_MAX_BYTES { block_bytes(bytes) } else { bytes.next_multiple_of(64) }
}

/// What to ask for when a buffer that goes on growing needs so many bytes: the allocator's class, which costs nothing more,
/// and for large ones a step that keeps the number of moves logarithmic.
pub(super) fn room_for(bytes: usize) -> usize {
    const FINE_STEP_MIN_BYTES: usize = 128 * 1024;
    if bytes <= CLASSED_MAX_BYTES {
        return size_class(bytes.next_multiple_of(16));
    }
    let steps_log2 = if bytes < FINE_STEP_MIN_BYTES { 2 } else { 3 };
    bytes.next_multiple_of(1 << ((bytes - 1).ilog2() - steps_log2))
}

#[derive(Clone, Copy)]
#[repr(C)]
pub(super) struct Header {
    pub access_and_kind: u32,
    pub flags: u8,
    pub key_len: u8,
    pub value_len: u16,
}

impl Header {
    #[inline]
    pub fn new(kind: Kind, flags: u8, access: u32, key_len: usize, value_len: u16) -> Self {
        let (key_len, wide) = match u8::try_from(key_len) {
            Ok(len) => (len, 0),
            Err(_) => (0, WIDE_KEY),
        };
        Header { access_and_kind: (access << 8) | kind as u32, flags: (flags & !WIDE_KEY) | wide, key_len, value_len }
    }

    #[inline]
    pub fn kind(self) -> Kind {
        match self.access_and_kind as u8 {
            0 => Kind::Embedded,
            1 => Kind::Integer,
            2 => Kind::Heap,
            3 => Kind::Object,
            4 => Kind::Compressed,
            _ => Kind::Inline,
        }
    }

    /// `None` unless the kind is Inline.
    #[inline(always)]
    pub fn inline_form(self) -> Option<InlineForm> {
        (self.access_and_kind as u8).checked_sub(Kind::Inline as u8).map(InlineForm::from_number)
    }

    #[inline]
    pub fn with_inline_form(self, form: InlineForm) -> Header {
        Header { access_and_kind: (self.access_and_kind & !0xff) | (Kind::Inline as u32 + form as u32), ..self }
    }

    #[inline]
    pub fn has(self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    #[inline]
    pub fn payload_offset(self) -> usize {
        HEADER_BYTES + if self.has(EXPIRY) { EXPIRY_BYTES } else { 0 }
    }

    /// Where the bytes of the key begin; a wide length stands right before them.
    #[inline]
    pub fn key_offset(self) -> usize {
        let wide = if self.has(WIDE_KEY) { WIDE_BYTES } else { 0 };
        self.payload_offset() + self.kind().payload_bytes() + wide
    }

    /// Bytes used of the allocation.
    #[inline]
    pub fn used_bytes(self, key_len: usize) -> usize {
        self.key_offset() + key_len + usize::from(self.value_len)
    }

    #[inline]
    pub fn layout(self, key_len: usize) -> Layout {
        Layout::from_size_align(size_class(self.used_bytes(key_len)), align_of::<u64>())
            .expect("keys are shorter than isize::MAX")
    }
}
