//! One key with its value: a single allocation, of 40 bytes for 16 + 16 (`entry_layout`).
//!
//! A small collection lies in that allocation too (`inline`), and so does a compressed value (`packing`). Any other
//! collection is an [`Object`]. This file allocates, changes and frees entries, and `entry_ref` reads them.
//!
//! Used by `bucket` and the doors of the keyspace; knows nothing about tables, clocks or statistics.
//! This file, `entry_ref.rs`, `block.rs`, `bucket.rs` and `inline/views.rs` are the only ones of the keyspace with `unsafe`.

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::ptr::{self, NonNull};

use bytes::Bytes;

use super::block::Block;
use super::defragmentation::Mover;
use super::entry_layout::{
    CUT, EXPIRY, HEADER_BYTES, Header, Kind, RAW, REUSED, TRIED, TRIED_SHIFT, WAS_PACKED, WIDE_BYTES, WIDE_KEY,
};
pub(super) use super::entry_layout::{fits_embedded, is_best_embedded, room_for, size_class};
pub(super) use super::entry_ref::{EntryRef, Stored, packed_entry_bytes};
use super::inline::InlineValue;
use super::object::Object;
use super::packing::Origin;
use super::set::Set;
use super::value::{StringValue, Value};
use crate::base::account::DataBuffer;
use crate::base::assertions::test_assert;
use crate::base::immutable::Immutable;
use crate::base::sharing::Share;

/// A value on its way into an entry.
pub(super) enum NewValue<'a> {
    Integer(i64),
    /// At most what [`is_best_embedded`] allows.
    Embedded(&'a [u8]),
    Heap(Bytes),
    /// [`Object::place`] chooses between these two.
    Object(Object),
    Inline(InlineValue<'a>),
}

impl NewValue<'_> {
    fn kind(&self) -> Kind {
        match self {
            NewValue::Integer(_) => Kind::Integer,
            NewValue::Embedded(_) => Kind::Embedded,
            NewValue::Heap(_) => Kind::Heap,
            NewValue::Object(_) => Kind::Object,
            NewValue::Inline(_) => Kind::Inline,
        }
    }

    fn embedded_len(&self) -> u16 {
        match self {
            NewValue::Embedded(bytes) | NewValue::Inline(InlineValue { bytes, .. }) => {
                u16::try_from(bytes.len()).expect("only short values are embedded")
            }
            _ => 0,
        }
    }
}

/// A payload that has left its entry: there to be dropped.
enum OldPayload {
    Nothing,
    Heap(#[expect(dead_code, reason = "held to be dropped")] DataBuffer),
    Object(#[expect(dead_code, reason = "held to be dropped")] Object),
    Origin(#[expect(dead_code, reason = "held to be dropped")] Immutable<Origin>),
}

fn allocate(layout: Layout) -> NonNull<u8> {
    // SAFETY: the layout has the size of a header at least, so it is not empty.
    let pointer = unsafe { alloc(layout) };
    NonNull::new(pointer).unwrap_or_else(|| handle_alloc_error(layout))
}

/// Moves the content of a box to a new allocation.
pub(super) fn reallocate<T>(boxed: &mut Box<T>) {
    let new = Box::new_uninit();
    // SAFETY: the old box is read once and overwritten without a drop. Nothing between the two can panic.
    unsafe {
        let content = *ptr::read(boxed);
        ptr::write(boxed, Box::write(new, content));
    }
}

impl EntryRef<'_> {
    /// A new entry with this one's expiry and access word, and with a body of less than 64 KiB as its value.
    #[inline(never)]
    fn with_packed(self, key: &[u8], body: &[u8], origin: Immutable<Origin>, flags: u8) -> EntryBox {
        let body_len = u16::try_from(body.len()).expect("only small values are packed");
        let header = Header::new(Kind::Compressed, flags, self.access(), key.len(), body_len);
        let mut entry = EntryBox { pointer: allocate(header.layout(key.len())) };
        entry.write_header(header);
        self.expiry().into_iter().for_each(|expiry| entry.write_expiry(expiry));
        // SAFETY: the allocation has room for the key and for the payload at these offsets, the latter a multiple of 8.
        unsafe {
            ptr::copy_nonoverlapping(key.as_ptr(), entry.at(header.key_offset()).as_ptr(), key.len());
            entry.at(header.payload_offset()).cast().write(origin);
        }
        // A body lies where an embedded value does.
        entry.write_value(header, key.len(), NewValue::Embedded(body));
        entry
    }

    /// A copy under `key`: value, expiry and access word. Heap values share their buffer, collections are copied.
    pub fn duplicate(self, key: &[u8]) -> EntryBox {
        if let Some(inline) = self.inline() {
            return EntryBox::new(key, NewValue::Inline(inline), false, self.expiry(), self.access());
        }
        let Some(value) = self.plain() else {
            let header = self.header();
            return self.with_packed(key, self.tail(header), self.origin(header).clone(), header.flags & !CUT);
        };
        let value = match value {
            Value::String(StringValue::Integer(integer)) => NewValue::Integer(integer),
            Value::String(StringValue::Bytes(bytes)) if is_best_embedded(key.len(), bytes.len()) => {
                NewValue::Embedded(bytes)
            }
            Value::String(StringValue::Bytes(bytes)) => NewValue::Heap(Bytes::copy_from_slice(bytes)),
            Value::String(StringValue::Shared(bytes)) if fits_embedded(key.len(), bytes.len()) => {
                NewValue::Embedded(bytes)
            }
            Value::String(StringValue::Shared(bytes)) => NewValue::Heap(bytes.clone()),
            Value::Object(object) => NewValue::Object(object.clone()),
        };
        EntryBox::new(key, value, self.is_raw(), self.expiry(), self.access())
    }
}

/// An owned entry.
pub(super) struct EntryBox {
    pointer: NonNull<u8>,
}

// SAFETY: the box owns its allocation, and every payload is `Send`.
unsafe impl Send for EntryBox {}

impl EntryBox {
    /// `expiry` in Unix milliseconds, `access` 24 bits.
    pub fn new(key: &[u8], value: NewValue<'_>, raw: bool, expiry: Option<i64>, access: u32) -> Self {
        assert!(u32::try_from(key.len()).is_ok(), "a key is shorter than 4 GiB");
        let flags = if expiry.is_some() { EXPIRY } else { 0 } | if raw { RAW } else { 0 };
        let header = Header::new(value.kind(), flags, access, key.len(), value.embedded_len());
        let mut entry = EntryBox { pointer: allocate(header.layout(key.len())) };
        entry.write_header(header);
        if let Some(expiry) = expiry {
            entry.write_expiry(expiry);
        }
        // SAFETY: the allocation has room for the key at this offset and is not the caller's slice.
        unsafe {
            ptr::copy_nonoverlapping(key.as_ptr(), entry.at(header.key_offset()).as_ptr(), key.len());
        }
        entry.write_value(header, key.len(), value);
        entry
    }

    #[inline]
    pub fn borrow(&self) -> EntryRef<'_> {
        // SAFETY: the box owns the entry, and its borrow keeps everyone from changing it.
        unsafe { EntryRef::from_pointer(self.pointer) }
    }

    /// Gives up the box; [`EntryBox::from_pointer`] takes it back.
    pub fn into_pointer(self) -> NonNull<u8> {
        let pointer = self.pointer;
        std::mem::forget(self);
        pointer
    }

    /// # Safety
    /// `pointer` came from [`EntryBox::into_pointer`] and this is the only box made of it since.
    #[inline]
    pub unsafe fn from_pointer(pointer: NonNull<u8>) -> Self {
        EntryBox { pointer }
    }

    /// `access`: 24 bits.
    #[inline]
    pub fn set_access(&mut self, access: u32) {
        let mut header = self.borrow().header();
        header.access_and_kind = (access << 8) | (header.access_and_kind & 0xff);
        self.write_header(header);
    }

    /// Says to which snapshot the entry belongs: `snapshot` has the meaning. Nothing else changes it, but a new entry begins
    /// with `false`.
    #[inline]
    pub fn set_cut(&mut self, cut: bool) {
        let mut header = self.borrow().header();
        header.flags = (header.flags & !CUT) | if cut { CUT } else { 0 };
        self.write_header(header);
    }

    pub fn set_reused(&mut self, is_reused: bool) {
        let mut header = self.borrow().header();
        header.flags = (header.flags & !REUSED) | if is_reused { REUSED } else { 0 };
        self.write_header(header);
    }

    /// Notes the generation, 1 to 3, of a dictionary with which the value has not shrunk.
    pub fn set_tried(&mut self, generation: u8) {
        let mut header = self.borrow().header();
        header.flags = (header.flags & !TRIED) | (generation << TRIED_SHIFT & TRIED);
        self.write_header(header);
    }

    /// Replaces the value with its packed form. All that is known about the value stays.
    pub fn pack(&mut self, body: &[u8], origin: Immutable<Origin>) {
        let flags = (self.borrow().header().flags & !REUSED) | WAS_PACKED;
        *self = self.borrow().with_packed(self.borrow().key(), body, origin, flags);
    }

    /// The first bytes of the body, if the value is packed.
    pub fn body_header_mut<const BYTES: usize>(&mut self) -> Option<&mut [u8; BYTES]> {
        let (entry, header) = (self.borrow(), self.borrow().header());
        let start = self.at(header.key_offset() + entry.key_len(header));
        // SAFETY: `value_len` initialised bytes follow the key, and nobody else uses them while the box is borrowed.
        (entry.is_packed() && usize::from(header.value_len) >= BYTES).then(|| unsafe { start.cast().as_mut() })
    }

    /// Replaces the value. Key, expiry and access word stay. Allocates only when the size class changes.
    pub fn set_value(&mut self, value: NewValue<'_>, raw: bool) {
        let old = self.borrow().header();
        let key_len = self.borrow().key_len(old);
        let flags = (old.flags & !(RAW | TRIED)) | if raw { RAW } else { 0 };
        let new = Header::new(value.kind(), flags, old.access_and_kind >> 8, key_len, value.embedded_len());
        // SAFETY: the payload is overwritten or freed unread below.
        let old_payload = unsafe { self.take_payload(old) };
        let (old_bytes, new_bytes) = (old.used_bytes(key_len), new.used_bytes(key_len));
        if old_bytes == new_bytes || size_class(old_bytes) == size_class(new_bytes) {
            if old.key_offset() != new.key_offset() {
                // SAFETY: both ranges lie within the allocation, whose size serves both headers; the ranges may
                // overlap, which `copy` allows.
                unsafe {
                    ptr::copy(self.at(old.key_offset()).as_ptr(), self.at(new.key_offset()).as_ptr(), key_len);
                }
            }
        } else {
            let old_layout = old.layout(key_len);
            let moved = EntryBox { pointer: allocate(new.layout(key_len)) };
            // SAFETY: two distinct allocations; `payload_offset` bytes (header and expiry) and the key are
            // initialised in the old one and have room in the new one. The old allocation was made with
            // `old_layout`, and its payload was moved out above.
            unsafe {
                ptr::copy_nonoverlapping(self.pointer.as_ptr(), moved.pointer.as_ptr(), old.payload_offset());
                ptr::copy_nonoverlapping(
                    self.at(old.key_offset()).as_ptr(),
                    moved.at(new.key_offset()).as_ptr(),
                    key_len,
                );
                dealloc(self.pointer.as_ptr(), old_layout);
            }
            self.pointer = moved.into_pointer();
        }
        self.write_header(new);
        self.write_value(new, key_len, value);
        drop(old_payload);
    }

    /// The collection of an entry, to be changed.
    ///
    /// # Safety
    /// `pointer` came from [`EntryBox::into_pointer`], and for all of `'a` nobody else uses the entry.
    #[inline]
    pub unsafe fn object_of<'a>(pointer: NonNull<u8>) -> Option<&'a mut Object> {
        // SAFETY: the entry is there and nobody changes it.
        let header = unsafe { EntryRef::from_pointer(pointer) }.header();
        if header.kind() != Kind::Object {
            return None;
        }
        // SAFETY: an Object's payload is initialised, at this offset, a multiple of 8; nobody else uses it during 'a.
        Some(unsafe { pointer.add(header.payload_offset()).cast::<Object>().as_mut() })
    }

    /// The collection, unless it is inline or compressed.
    #[inline(always)]
    pub fn object_mut(&mut self) -> Option<&mut Object> {
        // SAFETY: the box owns the entry, and nobody else uses it while the box is borrowed.
        unsafe { EntryBox::object_of(self.pointer) }
    }

    /// The same, moved out: an empty one stays in its place.
    pub fn take_object(&mut self) -> Option<Object> {
        Some(std::mem::replace(self.object_mut()?, Object::Set(Set::default())))
    }

    /// Lends `edit` an inline collection with the rest of the allocation, which is filled with zeros. It also gets the
    /// collection's length, and returns the new one. The entry moves if a smaller size class holds it then.
    ///
    /// # Panics
    /// The value is not inline, or the new length exceeds what was lent.
    #[inline(always)]
    pub fn edit_inline<R>(&mut self, edit: impl FnOnce(Block, usize) -> (usize, R)) -> R {
        let header = self.borrow().header();
        assert!(header.kind() == Kind::Inline);
        let offset = header.key_offset() + self.borrow().key_len(header);
        let len = usize::from(header.value_len);
        let room_len = size_class(offset + len) - offset;
        // SAFETY: the allocation has `offset + room_len` bytes. The first `offset + len` are initialised, and the
        // others are written here. Nobody else uses them while the box is borrowed.
        let room = unsafe {
            self.at(offset + len).write_bytes(0, room_len - len);
            std::slice::from_raw_parts_mut(self.at(offset - 1).as_ptr(), 1 + room_len)
        };
        let (new_len, result) = Block::lend(
            room,
            #[inline(always)]
            |block| edit(block, len),
        );
        if new_len != len {
            assert!(new_len <= room_len);
            let new = Header { value_len: u16::try_from(new_len).expect("inline values are short"), ..header };
            if new_len < len && size_class(offset + new_len) < offset + room_len {
                self.move_to_fit(new);
            } else {
                self.write_header(new);
            }
        }
        result
    }

    /// Moves the entry to a new allocation. `new` is its header from now on, in which only `value_len` may be less.
    #[inline(never)]
    fn move_to_fit(&mut self, new: Header) {
        let header = self.borrow().header();
        let key_len = self.borrow().key_len(header);
        let old = std::mem::replace(&mut self.pointer, allocate(new.layout(key_len)));
        // SAFETY: two distinct allocations that both have the bytes which `new` uses. The old one was made with this
        // layout. Each payload may be moved bit by bit.
        unsafe {
            ptr::copy_nonoverlapping(old.as_ptr(), self.pointer.as_ptr(), new.used_bytes(key_len));
            dealloc(old.as_ptr(), header.layout(key_len));
        }
        self.write_header(new);
    }

    /// Value, expiry and access word under another key. Unlike [`EntryRef::duplicate`] it moves collections: O(1).
    pub fn rekeyed(mut self, key: &[u8]) -> EntryBox {
        match self.take_object() {
            None => self.borrow().duplicate(key),
            Some(object) => {
                let (value, entry) = (NewValue::Object(object), self.borrow());
                EntryBox::new(key, value, entry.is_raw(), entry.expiry(), entry.access())
            }
        }
    }

    /// Reads out a payload that has to be dropped.
    ///
    /// # Safety
    /// `header` is the entry's, and its payload is not used after: it is overwritten or the entry freed.
    unsafe fn take_payload(&mut self, header: Header) -> OldPayload {
        let payload = self.at(header.payload_offset());
        // SAFETY: a payload of each kind is initialised, at an offset that is a multiple of 8.
        unsafe {
            match header.kind() {
                Kind::Embedded | Kind::Integer | Kind::Inline => OldPayload::Nothing,
                Kind::Compressed => OldPayload::Origin(payload.cast::<Immutable<Origin>>().read()),
                Kind::Heap => OldPayload::Heap(payload.cast::<DataBuffer>().read()),
                Kind::Object => OldPayload::Object(payload.cast::<Object>().read()),
            }
        }
    }

    /// Sets, changes or removes the expiry (Unix milliseconds).
    pub fn set_expiry(&mut self, expiry: Option<i64>) {
        let old = self.borrow().header();
        if old.has(EXPIRY) != expiry.is_some() {
            self.toggle_expiry(old);
        }
        if let Some(expiry) = expiry {
            self.write_expiry(expiry);
        }
    }

    /// Makes room for an expiry, not yet written, or closes the gap that one leaves.
    fn toggle_expiry(&mut self, old: Header) {
        let key_len = self.borrow().key_len(old);
        let new = Header { flags: old.flags ^ EXPIRY, ..old };
        let (old_layout, new_layout) = (old.layout(key_len), new.layout(key_len));
        let (from, to) = (old.payload_offset(), new.payload_offset());
        let tail_bytes = old.used_bytes(key_len) - from;
        if old_layout == new_layout {
            // SAFETY: both ranges lie within the allocation, whose size serves both headers; `copy` allows overlap.
            // A Bytes and an Object may be moved bit by bit.
            unsafe { ptr::copy(self.at(from).as_ptr(), self.at(to).as_ptr(), tail_bytes) };
        } else {
            let pointer = allocate(new_layout);
            // SAFETY: two distinct allocations with room for the tail at these offsets; the old one was made with
            // `old_layout`, and its payload has moved on.
            unsafe {
                ptr::copy_nonoverlapping(self.at(from).as_ptr(), pointer.add(to).as_ptr(), tail_bytes);
                dealloc(self.pointer.as_ptr(), old_layout);
            }
            self.pointer = pointer;
        }
        self.write_header(new);
    }

    /// Takes the buffer of a heap value out and leaves an empty one, so that it can be changed and put back with
    /// [`EntryBox::set_value`].
    pub fn take_heap(&mut self) -> Option<Bytes> {
        let header = self.borrow().header();
        (header.kind() == Kind::Heap).then(|| {
            // SAFETY: a Heap's payload is an initialised Bytes; another one takes its place.
            unsafe { self.at(header.payload_offset()).cast::<DataBuffer>().as_mut().take() }
        })
    }

    #[inline]
    fn at(&self, offset: usize) -> NonNull<u8> {
        // SAFETY: callers pass offsets that the header gives, all of them within the allocation.
        unsafe { self.pointer.add(offset) }
    }

    #[inline]
    fn write_header(&mut self, header: Header) {
        // SAFETY: every allocation has room for a header and is aligned to 8.
        unsafe { self.pointer.cast::<Header>().write(header) };
    }

    fn write_expiry(&mut self, expiry: i64) {
        test_assert!(self.borrow().header().has(EXPIRY));
        // SAFETY: with EXPIRY in the header, 8 bytes behind it are the expiry's.
        unsafe { self.at(HEADER_BYTES).cast::<i64>().write(expiry) };
    }

    /// Writes the payload, a wide key's length and an embedded value. The key stands already where `header` says.
    #[inline(always)]
    fn write_value(&mut self, header: Header, key_len: usize, value: NewValue<'_>) {
        let payload = self.at(header.payload_offset());
        // SAFETY: the allocation was made for `header` and `key_len`, so that the offsets are within it; the
        // payload is aligned to 8, the wide length to 4; what is overwritten was moved out or needs no drop;
        // `value` is borrowed from outside this entry, because the entry is borrowed mutably.
        unsafe {
            if header.has(WIDE_KEY) {
                let len = u32::try_from(key_len).expect("checked when the entry was made");
                self.at(header.key_offset() - WIDE_BYTES).cast::<u32>().write(len);
            }
            match value {
                NewValue::Integer(integer) => payload.cast::<i64>().write(integer),
                NewValue::Heap(bytes) => payload.cast::<DataBuffer>().write(DataBuffer::new(bytes)),
                NewValue::Object(object) => payload.cast::<Object>().write(object),
                NewValue::Inline(InlineValue { form, bytes }) => {
                    self.write_header(header.with_inline_form(form));
                    let tail = self.at(header.key_offset() + key_len);
                    ptr::copy_nonoverlapping(bytes.as_ptr(), tail.as_ptr(), bytes.len());
                }
                NewValue::Embedded(bytes) => ptr::copy_nonoverlapping(
                    bytes.as_ptr(),
                    self.at(header.key_offset() + key_len).as_ptr(),
                    bytes.len(),
                ),
            }
        }
    }

    /// Moves the allocations that `mover` picks.
    pub(super) fn move_blocks(&mut self, mover: &mut Mover<'_>) {
        let header = self.borrow().header();
        if mover.picks(self.pointer.as_ptr(), self.borrow().allocated_bytes()) {
            self.move_to_fit(header);
        }
        if header.kind() == Kind::Heap {
            // SAFETY: the payload is an initialised and aligned Bytes, and nobody else uses it while the box is borrowed.
            mover.shared(unsafe { self.at(header.payload_offset()).cast::<DataBuffer>().as_mut() });
        }
    }
}

impl Share for EntryBox {
    fn share(&mut self) -> Self {
        let object = self.object_mut().map(Share::share);
        let entry = self.borrow();
        match object {
            Some(object) => EntryBox::new(entry.key(), NewValue::Object(object), false, entry.expiry(), entry.access()),
            None => entry.duplicate(entry.key()),
        }
    }
}

impl Drop for EntryBox {
    fn drop(&mut self) {
        let header = self.borrow().header();
        let layout = header.layout(self.borrow().key_len(header));
        // SAFETY: the box owns the allocation, made with this layout, and its payload, which nobody reads after.
        unsafe {
            drop(self.take_payload(header));
            dealloc(self.pointer.as_ptr(), layout);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn string<'a>(key: &[u8], value: &'a [u8]) -> NewValue<'a> {
        if is_best_embedded(key.len(), value.len()) {
            NewValue::Embedded(value)
        } else {
            NewValue::Heap(Bytes::copy_from_slice(value))
        }
    }

    fn bytes_of(entry: &EntryBox) -> Vec<u8> {
        entry.borrow().plain().unwrap().string().expect("only strings are made here").to_vec()
    }

    #[test]
    fn sixteen_and_sixteen_take_40_bytes_and_48_with_an_expiry() {
        let mut entry = EntryBox::new(&[b'k'; 16], NewValue::Embedded(&[b'v'; 16]), false, None, 0);
        assert_eq!(entry.borrow().header().used_bytes(16), 40);
        assert_eq!(entry.borrow().allocated_bytes(), if cfg!(fine_blocks) { 40 } else { 48 });
        entry.set_expiry(Some(1));
        assert_eq!(entry.borrow().allocated_bytes(), 48);
        assert_eq!(entry.borrow().key(), [b'k'; 16]);
        assert_eq!(bytes_of(&entry), [b'v'; 16]);
    }

    #[test]
    fn a_medium_value_is_embedded_only_if_that_saves_memory() {
        let lens = [270, 480, 500, 512, 513, 992, 1024, 1100];
        assert_eq!(lens.map(|len| is_best_embedded(16, len)), [true, true, false, false, true, true, false, false]);
    }

    #[test]
    fn size_classes_match_the_allocator() {
        let classes = [
            (1, 8),
            (16, 16),
            (25, 32),
            (41, 48),
            (57, 64),
            (65, 80),
            (113, 128),
            (129, 160),
            (160, 160),
            (161, 192),
            (256, 256),
            (257, 320),
            (1000, 1024),
            (1025, 1280),
            (4096, 4096),
            (4097, 4160),
        ];
        for (bytes, class) in classes {
            assert_eq!(size_class(bytes), class, "{bytes}");
        }
    }

    #[test]
    fn every_kind_changes_into_every_kind_with_any_key_and_expiry() {
        let key_lens: &[usize] = if cfg!(miri) {
            &[0, 16, 70_000]
        } else {
            &[0, 1, 8, 16, 17, 100, 239, 240, 255, 256, 300, 65_535, 65_536, 70_000]
        };
        let long = vec![b'x'; 500];
        let values: [&[u8]; 6] = [b"", b"short", &long[..16], &long[..190], &long[..400], &long];
        for &key_len in key_lens {
            let key: Vec<u8> = (0..key_len).map(|i| i as u8).collect();
            let mut entry = EntryBox::new(&key, NewValue::Integer(-5), false, None, 0xabcdef);
            for round in 0..3 {
                for (i, from) in values.iter().enumerate() {
                    for to in &values {
                        let expiry = [None, Some(i64::MIN), Some(i64::MAX)][(round + i) % 3];
                        entry.set_value(string(&key, from), true);
                        entry.set_expiry(expiry);
                        assert_eq!((bytes_of(&entry).as_slice(), entry.borrow().is_raw()), (*from, true));
                        entry.set_value(NewValue::Integer(i64::MIN), false);
                        assert_eq!(bytes_of(&entry), i64::MIN.to_string().into_bytes());
                        entry.set_value(string(&key, to), false);
                        assert_eq!((bytes_of(&entry).as_slice(), entry.borrow().is_raw()), (*to, false));
                        assert_eq!(entry.borrow().expiry(), expiry);
                        assert_eq!(entry.borrow().key(), key);
                        assert_eq!(entry.borrow().access(), 0xabcdef);
                    }
                }
            }
            let copy = entry.borrow().duplicate(b"other");
            assert_eq!((copy.borrow().key(), bytes_of(&copy)), (&b"other"[..], bytes_of(&entry)));
            assert_eq!(copy.borrow().expiry(), entry.borrow().expiry());
        }
    }

    #[test]
    fn an_integer_changes_in_place() {
        let mut entry = EntryBox::new(b"counter", NewValue::Integer(1), false, None, 7);
        let before = entry.pointer;
        entry.set_value(NewValue::Integer(i64::MAX), false);
        entry.set_access(0xffffff);
        assert_eq!(entry.pointer, before);
        assert_eq!((bytes_of(&entry), entry.borrow().access()), (i64::MAX.to_string().into_bytes(), 0xffffff));
    }

    #[test]
    fn a_taken_buffer_is_unique_and_leaves_an_empty_value() {
        let mut entry = EntryBox::new(b"k", NewValue::Heap(Bytes::from(vec![1; 300])), true, Some(9), 0);
        let taken = entry.take_heap().expect("a heap value");
        assert!(taken.is_unique());
        assert_eq!(bytes_of(&entry), b"");
        assert!(EntryBox::new(b"k", NewValue::Integer(1), false, None, 0).take_heap().is_none());
    }
}
