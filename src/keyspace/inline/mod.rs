//! Small collections inside their entry.
//!
//! A list, set, hash or sorted set that is one run of up to [`INLINE_BYTES_MAX`] bytes is always *inline*, unless it is
//! compressed: these bytes follow the key, and the entry has no `Object`. A longer run has an allocation of its own, of the
//! smallest size class that holds it. So the memory of a value depends only on these bytes.
//!
//! The code of the collections serves both, because its memory is a [`Block`], which can borrow the bytes of an entry.
//! Readers get such a collection from `views`, and writers from `edit`. New values pass [`Object::place`].

mod edit;
#[cfg(test)]
mod tests;
mod views;

pub(super) use edit::edit_new;
pub use views::Views;

use super::block::Block;
use super::entry::{NewValue, room_for};
use super::hash::Hash;
use super::intset::IntSet;
use super::list::List;
use super::listpack::Listpack;
use super::set::{Set, SetForm};
use super::sorted_set::SortedSet;
use super::{Collection, Object, ValueKind};

/// A larger collection would save about 1 % inside its entry, where each change at its front moves all of it.
const INLINE_BYTES_MAX: usize = 2048;
/// Without elements, a listpack has 7 bytes, and an intset 0 or 8. An element takes at least 2, and an expiring field 8.
const EMPTY_BYTES_MAX: usize = 8;

/// What the bytes of an inline collection are: the listpack of one type, an intset, or records with expiries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum InlineForm {
    List,
    Set,
    SortedSet,
    Hash,
    IntSet,
    ExpiringHash,
}

impl InlineForm {
    /// The inverse of `form as u8`.
    #[inline(always)]
    pub fn from_number(number: u8) -> InlineForm {
        match number {
            0 => InlineForm::List,
            1 => InlineForm::Set,
            2 => InlineForm::SortedSet,
            3 => InlineForm::Hash,
            4 => InlineForm::IntSet,
            _ => InlineForm::ExpiringHash,
        }
    }

    #[inline]
    pub fn kind(self) -> ValueKind {
        match self {
            InlineForm::List => ValueKind::List,
            InlineForm::Set | InlineForm::IntSet => ValueKind::Set,
            InlineForm::SortedSet => ValueKind::SortedSet,
            InlineForm::Hash | InlineForm::ExpiringHash => ValueKind::Hash,
        }
    }
}

/// A collection as one run of bytes.
#[derive(Clone, Copy)]
pub struct InlineValue<'a> {
    pub form: InlineForm,
    pub bytes: &'a [u8],
}

impl InlineValue<'_> {
    /// Whether the collection has no elements.
    #[inline]
    pub fn is_empty(self) -> bool {
        self.bytes.len() <= EMPTY_BYTES_MAX
    }

    #[inline]
    fn fits_entry(self) -> bool {
        self.bytes.len() <= INLINE_BYTES_MAX
    }
}

/// A collection that is inline while it is small. [`Entry::edit`](super::Entry::edit) changes it.
pub trait Editable: Collection {
    /// Its forms. A new collection has the first.
    const FORMS: &[InlineForm];

    /// The collection that the first `len` bytes of a borrowed block are, in one of [`Editable::FORMS`].
    fn in_block(form: InlineForm, block: Block, len: usize) -> Self;

    /// Its bytes, if they are one run, however long.
    fn as_inline(&self) -> Option<InlineValue<'_>>;
}

macro_rules! editable_listpack {
    ($kind:ident) => {
        impl Editable for $kind {
            const FORMS: &[InlineForm] = &[InlineForm::$kind];

            #[inline(always)]
            fn in_block(_: InlineForm, block: Block, len: usize) -> Self {
                $kind::from_listpack(Listpack::in_block(block, len))
            }

            #[inline(always)]
            fn as_inline(&self) -> Option<InlineValue<'_>> {
                Some(InlineValue { form: InlineForm::$kind, bytes: self.listpack()?.as_bytes() })
            }
        }
    };
}

editable_listpack!(List);
editable_listpack!(SortedSet);

impl Editable for Hash {
    const FORMS: &[InlineForm] = &[InlineForm::Hash, InlineForm::ExpiringHash];

    #[inline(always)]
    fn in_block(form: InlineForm, block: Block, len: usize) -> Hash {
        match form {
            InlineForm::Hash => Hash::small(Listpack::in_block(block, len)),
            _ => Hash::small_expiring(block.truncated(len)),
        }
    }

    #[inline(always)]
    fn as_inline(&self) -> Option<InlineValue<'_>> {
        Some(match self.listpack() {
            Some(pairs) => InlineValue { form: InlineForm::Hash, bytes: pairs.as_bytes() },
            None => InlineValue { form: InlineForm::ExpiringHash, bytes: self.records()? },
        })
    }
}

impl Editable for Set {
    const FORMS: &[InlineForm] = &[InlineForm::IntSet, InlineForm::Set];

    #[inline(always)]
    fn in_block(form: InlineForm, block: Block, len: usize) -> Set {
        match form {
            InlineForm::IntSet => Set::from_intset(IntSet::in_block(block)),
            _ => Set::from_listpack(Listpack::in_block(block, len)),
        }
    }

    #[inline(always)]
    fn as_inline(&self) -> Option<InlineValue<'_>> {
        match self.form() {
            SetForm::Integers(integers) => Some(InlineValue { form: InlineForm::IntSet, bytes: integers.as_bytes() }),
            SetForm::Small(listpack) => Some(InlineValue { form: InlineForm::Set, bytes: listpack.as_bytes() }),
            SetForm::Large(_) => None,
        }
    }
}

impl Editable for Object {
    const FORMS: &[InlineForm] = &[
        InlineForm::List,
        InlineForm::Set,
        InlineForm::SortedSet,
        InlineForm::Hash,
        InlineForm::IntSet,
        InlineForm::ExpiringHash,
    ];

    #[inline(always)]
    fn in_block(form: InlineForm, block: Block, len: usize) -> Object {
        match form {
            InlineForm::List => Object::List(List::in_block(form, block, len)),
            InlineForm::Set | InlineForm::IntSet => Object::Set(Set::in_block(form, block, len)),
            InlineForm::SortedSet => Object::SortedSet(SortedSet::in_block(form, block, len)),
            InlineForm::Hash | InlineForm::ExpiringHash => Object::Hash(Hash::in_block(form, block, len)),
        }
    }

    #[inline]
    fn as_inline(&self) -> Option<InlineValue<'_>> {
        match self {
            Object::List(list) => list.as_inline(),
            Object::Set(set) => set.as_inline(),
            Object::SortedSet(set) => set.as_inline(),
            Object::Hash(hash) => hash.as_inline(),
            Object::Stream(_) | Object::Module(_) => None,
        }
    }
}

impl Object {
    /// Hands the collection to `store` in the form in which an entry has it.
    #[inline]
    pub(super) fn place<R>(self, store: impl FnOnce(NewValue<'_>) -> R) -> R {
        store(match self.as_inline() {
            Some(inline) if inline.fits_entry() => NewValue::Inline(inline),
            // A clone has no spare room.
            Some(inline) if self.has_spare_class(inline) => NewValue::Object(self.clone()),
            _ => NewValue::Object(self),
        })
    }

    /// Whether a smaller block of the allocator would hold `inline`, which has the bytes of this collection. From 32 KiB
    /// on, the steps in which a listpack grows are larger than those of the allocator, and one such step may be spare.
    #[inline]
    fn has_spare_class(&self, inline: InlineValue<'_>) -> bool {
        self.memory_bytes(usize::MAX) > room_for(inline.bytes.len())
    }
}
