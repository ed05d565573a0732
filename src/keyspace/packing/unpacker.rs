//! Gives readers plain copies of packed values and views of inline ones, and leaves the entries as they are.
//!
//! [`Unpacker::value`] keeps its copy (`copies`). A walk over many keys uses [`Unpacker::with_value`], which keeps none.

use std::cell::{OnceCell, RefCell};

use zstd::zstd_safe::{DCtx, DParameter, FrameFormat};

use super::copies::Copies;
use super::dictionary::Dictionary;
use super::form::{PackedValue, Unpacked};
use super::{Effort, VALUE_BYTES_MAX};
use crate::base::account::Account;
use crate::base::clock::NanoClock;
use crate::base::immutable::Immutable;
use crate::keyspace::Value;
use crate::keyspace::entry::{EntryRef, Stored};
use crate::keyspace::inline::{InlineValue, Views};

/// From this size on, a value that is read several times in a row is decompressed once.
const REMEMBERED_BYTES_MIN: usize = 2048;

#[derive(Default)]
pub struct Unpacker {
    copies: Copies,
    views: Views,
    decoder: OnceCell<Box<RefCell<Decoder>>>,
}

struct Decoder {
    context: DCtx<'static>,
    /// The last content that was decompressed.
    content: Vec<u8>,
    /// Its compressed bytes, and their dictionary if it is long enough to be remembered.
    frame: Vec<u8>,
    dictionary: Option<Immutable<Dictionary>>,
    clock: NanoClock,
    effort: Effort,
}

impl Unpacker {
    /// The value of an entry. A copy or a view stays until [`Unpacker::clear`].
    #[inline]
    pub(in crate::keyspace) fn value<'a>(&'a self, entry: EntryRef<'a>) -> Value<'a> {
        match entry.stored() {
            Stored::Plain(value) => value,
            Stored::Inline(inline) => self.views.add(inline),
            Stored::Packed(packed) => self.keep_copy(packed),
        }
    }

    /// The view of an inline collection, for a reader that holds no other value.
    #[inline(always)]
    pub(in crate::keyspace) fn only_view<'a>(&'a mut self, inline: InlineValue<'a>) -> Value<'a> {
        if !self.views.is_empty() {
            self.free();
        }
        self.views.only(inline)
    }

    /// Lends the value of an entry to `visit`.
    #[inline]
    pub(in crate::keyspace) fn with_value<R>(&self, entry: EntryRef<'_>, visit: impl FnOnce(Value<'_>) -> R) -> R {
        let (copy, view);
        visit(match entry.stored() {
            Stored::Plain(value) => value,
            Stored::Inline(inline) => {
                view = inline.view();
                view.value()
            }
            Stored::Packed(packed) => {
                copy = self.unpack(packed);
                copy.value()
            }
        })
    }

    #[inline(never)]
    fn keep_copy(&self, packed: PackedValue<'_>) -> Value<'_> {
        let _scope = Account::Work.enter();
        self.copies.get(packed, || self.unpack(packed))
    }

    #[inline]
    pub fn has_copies(&self) -> bool {
        !(self.copies.is_empty() & self.views.is_empty())
    }

    /// Frees the copies and the views.
    #[inline]
    pub fn clear(&mut self) {
        if self.has_copies() {
            self.free();
        }
    }

    #[cold]
    fn free(&mut self) {
        self.views.clear();
        if !self.copies.is_empty() {
            self.copies.clear();
        }
    }

    /// Gives up the dictionary of the last value, so that it can be freed.
    pub(super) fn forget_last(&mut self) {
        if let Some(decoder) = self.decoder.get_mut() {
            decoder.get_mut().dictionary = None;
        }
    }

    #[inline(never)]
    pub(super) fn unpack(&self, packed: PackedValue<'_>) -> Unpacked {
        self.with_content(packed, |content| Unpacked::new(packed.form(), content))
    }

    /// Appends the body of a packed value to the empty `out`, without compression.
    pub(super) fn write_body(&self, packed: PackedValue<'_>, out: &mut Vec<u8>) {
        out.extend([packed.form() as u8, 0]);
        out.extend(packed.collection_len().into_iter().flat_map(u16::to_le_bytes));
        self.with_content(packed, |content| out.extend_from_slice(content));
    }

    fn with_content<R>(&self, packed: PackedValue<'_>, visit: impl FnOnce(&[u8]) -> R) -> R {
        let origin = packed.origin;
        let Decoder { context, content, frame, dictionary, clock, effort } = &mut *self.decoder().borrow_mut();
        if dictionary.as_ref().is_some_and(|last| last.is_same(&origin.dictionary)) && frame[..] == *packed.content() {
            return visit(content);
        }
        let begun_ns = clock.now_ns();
        content.clear();
        context
            .decompress_using_ddict(content, packed.content(), &origin.dictionary.tables)
            .expect("this process has compressed the value with this dictionary");
        *dictionary = (content.len() >= REMEMBERED_BYTES_MIN).then(|| {
            let _scope = Account::Work.enter();
            packed.content().clone_into(frame);
            origin.dictionary.clone()
        });
        *effort = effort.plus(Effort::once(clock.now_ns().saturating_sub(begun_ns)));
        visit(content)
    }

    /// Allocates what decompression needs, about 160 KiB.
    pub(super) fn prepare(&self) {
        self.decoder();
    }

    fn decoder(&self) -> &RefCell<Decoder> {
        self.decoder.get_or_init(|| {
            let _scope = Account::Work.enter();
            let mut context = DCtx::create();
            context.set_parameter(DParameter::Format(FrameFormat::Magicless)).expect("zstd has this parameter");
            let content = Vec::with_capacity(VALUE_BYTES_MAX);
            Box::new(RefCell::new(Decoder {
                context,
                content,
                frame: Vec::new(),
                dictionary: None,
                clock: NanoClock::new(),
                effort: Effort::default(),
            }))
        })
    }

    pub(super) fn effort(&self) -> Effort {
        self.decoder.get().map_or_else(Effort::default, |decoder| decoder.borrow().effort)
    }

    pub(super) fn reset_effort(&mut self) {
        if let Some(decoder) = self.decoder.get_mut() {
            decoder.get_mut().effort = Effort::default();
        }
    }
}
