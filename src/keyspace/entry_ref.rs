//! Reads the parts of an entry. Only `entry` allocates, changes or frees one.

use std::marker::PhantomData;
use std::ptr::NonNull;

use bytes::Bytes;

use super::entry::EntryBox;
use super::entry_layout::{
    CUT, EXPIRY, HEADER_BYTES, Header, Kind, RAW, REUSED, TRIED, TRIED_SHIFT, WAS_PACKED, WIDE_BYTES, WIDE_KEY,
    size_class,
};
use super::inline::{InlineForm, InlineValue};
use super::object::Object;
use super::packing::{Origin, PackedValue};
use super::value::{StringValue, Value, ValueKind};
use crate::base::immutable::Immutable;

/// The value of an entry where it lies.
pub(super) enum Stored<'a> {
    Plain(Value<'a>),
    Inline(InlineValue<'a>),
    Packed(PackedValue<'a>),
}

/// A borrowed entry. `'a` is the borrow of its owner.
#[derive(Clone, Copy)]
pub(super) struct EntryRef<'a> {
    pointer: NonNull<u8>,
    owner: PhantomData<&'a EntryBox>,
}

impl<'a> EntryRef<'a> {
    /// # Safety
    /// `pointer` came from [`EntryBox::into_pointer`], and for all of `'a` the entry is neither freed nor changed.
    #[inline]
    pub unsafe fn from_pointer(pointer: NonNull<u8>) -> Self {
        EntryRef { pointer, owner: PhantomData }
    }

    #[inline]
    pub fn header(self) -> Header {
        // SAFETY: every entry begins with an initialised header, aligned to 8.
        unsafe { self.pointer.cast::<Header>().read() }
    }

    /// A pointer `offset` bytes into the allocation.
    #[inline]
    fn at(self, offset: usize) -> NonNull<u8> {
        // SAFETY: callers pass offsets that the header gives, all of them within the allocation.
        unsafe { self.pointer.add(offset) }
    }

    #[inline]
    pub fn key_len(self, header: Header) -> usize {
        if header.has(WIDE_KEY) {
            // SAFETY: with WIDE_KEY an initialised u32 stands right before the key, aligned to 4 because what
            // comes before it has a size that is a multiple of 8.
            unsafe { self.at(header.key_offset() - WIDE_BYTES).cast::<u32>().read() as usize }
        } else {
            usize::from(header.key_len)
        }
    }

    #[inline]
    pub fn key(self) -> &'a [u8] {
        let header = self.header();
        let key_len = self.key_len(header);
        // SAFETY: the key's bytes are initialised, within the allocation and unchanged during 'a.
        unsafe { std::slice::from_raw_parts(self.at(header.key_offset()).as_ptr(), key_len) }
    }

    /// The embedded or inline value, or the body of a packed one.
    #[inline]
    pub fn tail(self, header: Header) -> &'a [u8] {
        let offset = header.key_offset() + self.key_len(header);
        // SAFETY: `value_len` initialised bytes follow the key, unchanged during 'a.
        unsafe { std::slice::from_raw_parts(self.at(offset).as_ptr(), usize::from(header.value_len)) }
    }

    #[inline]
    pub fn origin(self, header: Header) -> &'a Immutable<Origin> {
        assert!(header.kind() == Kind::Compressed);
        // SAFETY: a Compressed's payload is an initialised handle at an offset that is a multiple of 8; nobody replaces it
        // during 'a.
        unsafe { self.at(header.payload_offset()).cast().as_ref() }
    }

    #[inline]
    pub fn is_packed(self) -> bool {
        self.header().kind() == Kind::Compressed
    }

    /// Whether the value is packed, or an earlier one was.
    pub fn was_packed(self) -> bool {
        self.header().has(WAS_PACKED)
    }

    /// What [`EntryBox::set_reused`] has left. A new key begins with `false`, and so does a value that is packed.
    #[inline]
    pub fn is_reused(self) -> bool {
        self.header().has(REUSED)
    }

    /// What [`EntryBox::set_tried`] has left. A new value begins with 0.
    #[inline]
    pub fn tried(self) -> u8 {
        (self.header().flags & TRIED) >> TRIED_SHIFT
    }

    /// False if the value is surely of no class that `rare` counts.
    #[inline]
    pub fn may_be_rare(self) -> bool {
        matches!(self.header().kind(), Kind::Object | Kind::Compressed)
            || self.header().inline_form() == Some(InlineForm::ExpiringHash)
    }

    /// The type of the value, packed or not.
    #[inline]
    pub fn value_kind(self) -> ValueKind {
        match self.stored() {
            Stored::Plain(value) => value.kind(),
            Stored::Inline(inline) => inline.form.kind(),
            Stored::Packed(packed) => packed.kind(),
        }
    }

    #[inline]
    pub fn stored(self) -> Stored<'a> {
        match self.plain() {
            Some(value) => Stored::Plain(value),
            None => self.inline().map_or_else(|| Stored::Packed(self.packed()), Stored::Inline),
        }
    }

    /// The value, if it is a collection inside the entry.
    #[inline(always)]
    pub fn inline(self) -> Option<InlineValue<'a>> {
        let header = self.header();
        Some(InlineValue { form: header.inline_form()?, bytes: self.tail(header) })
    }

    /// Whether [`EntryRef::plain`] has the value.
    #[inline(always)]
    pub fn is_plain(self) -> bool {
        !matches!(self.header().kind(), Kind::Compressed | Kind::Inline)
    }

    /// Whether the value is a collection whose key must go, because it is empty.
    #[inline(always)]
    pub fn is_spent(self) -> bool {
        match self.inline() {
            Some(inline) => inline.is_empty(),
            None => matches!(self.plain(), Some(Value::Object(object)) if object.is_spent()),
        }
    }

    #[inline(never)]
    fn packed(self) -> PackedValue<'a> {
        let header = self.header();
        PackedValue { body: self.tail(header), origin: self.origin(header) }
    }

    /// The value, unless it is packed or inline. `Unpacker` gives those too.
    #[inline]
    pub fn plain(self) -> Option<Value<'a>> {
        let header = self.header();
        Some(match header.kind() {
            Kind::Compressed | Kind::Inline => return None,
            Kind::Embedded => Value::String(StringValue::Bytes(self.tail(header))),
            // SAFETY: an Integer's payload is an initialised i64 at an offset that is a multiple of 8.
            Kind::Integer => {
                Value::String(StringValue::Integer(unsafe { self.at(header.payload_offset()).cast::<i64>().read() }))
            }
            // SAFETY: a Heap's payload is an initialised Bytes at an offset that is a multiple of 8; nobody
            // replaces it during 'a.
            Kind::Heap => {
                Value::String(StringValue::Shared(unsafe { self.at(header.payload_offset()).cast::<Bytes>().as_ref() }))
            }
            // SAFETY: an Object's payload is initialised, at an offset that is a multiple of 8; nobody replaces it
            // during 'a.
            Kind::Object => Value::Object(unsafe { self.at(header.payload_offset()).cast::<Object>().as_ref() }),
        })
    }

    /// Unix milliseconds.
    #[inline]
    pub fn expiry(self) -> Option<i64> {
        if !self.header().has(EXPIRY) {
            return None;
        }
        // SAFETY: with EXPIRY an initialised i64 follows the header.
        Some(unsafe { self.at(HEADER_BYTES).cast::<i64>().read() })
    }

    /// 24 bits.
    #[inline]
    pub fn access(self) -> u32 {
        self.header().access_and_kind >> 8
    }

    pub fn is_raw(self) -> bool {
        self.header().has(RAW)
    }

    /// The parity that [`EntryBox::set_cut`] has left.
    #[inline]
    pub fn cut(self) -> bool {
        self.header().has(CUT)
    }

    /// Bytes of the entry's own allocation.
    pub fn allocated_bytes(self) -> usize {
        let header = self.header();
        size_class(header.used_bytes(self.key_len(header)))
    }

    /// The bytes of the entry and of what its value has apart from it. `samples` limits the elements that are measured.
    pub fn memory_bytes(self, samples: usize) -> usize {
        self.allocated_bytes() + self.plain().map_or(0, |value| value.apart_bytes(samples))
    }
}

/// The memory that an entry would take with a packed value whose body has so many bytes.
pub(super) fn packed_entry_bytes(entry: EntryRef<'_>, body_bytes: usize) -> usize {
    let key_len = entry.key().len();
    size_class(Header::new(Kind::Compressed, entry.header().flags, 0, key_len, 0).used_bytes(key_len) + body_bytes)
}
