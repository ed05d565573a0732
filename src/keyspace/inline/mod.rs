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

/// What the bytes of an inline collection are: the listpack of one type, an intset, records with expiries, or the listpack of
/// an outgrown collection (`keyspace::tiny`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum InlineForm {
    List,
    Set,
    SortedSet,
    Hash,
    IntSet,
    ExpiringHash,
    OutgrownSet,
    OutgrownSortedSet,
    OutgrownHash,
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
            5 => InlineForm::ExpiringHash,
            6 => InlineForm::OutgrownSet,
            7 => InlineForm::OutgrownSortedSet,
            _ => InlineForm::OutgrownHash,
        }
    }

    #[inline]
    pub fn kind(self) -> ValueKind {
        match self {
            InlineForm::List => ValueKind::List,
            InlineForm::Set | InlineForm::IntSet | InlineForm::OutgrownSet => ValueKind::Set,
            InlineForm::SortedSet | InlineForm::OutgrownSortedSet => ValueKind::SortedSet,
            InlineForm::Hash | InlineForm::ExpiringHash | InlineForm::OutgrownHash => ValueKind::Hash,
        }
    }
}

/// A collection as one run of bytes.
#[derive(Clone, Copy)]
pub struct InlineValue<'a> {
    pub form: InlineForm,
    pub bytes: &'a [u8],
}

impl<'a> InlineValue<'a> {
    /// A listpack in one of two forms.
    #[inline(always)]
    fn of_listpack(listpack: &'a Listpack, plain: InlineForm, outgrown: InlineForm) -> InlineValue<'a> {
        InlineValue { form: if listpack.is_outgrown() { outgrown } else { plain }, bytes: listpack.as_bytes() }
    }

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

impl Editable for List {
    const FORMS: &[InlineForm] = &[InlineForm::List];

    #[inline(always)]
    fn in_block(_: InlineForm, block: Block, len: usize) -> List {
        List::from_listpack(Listpack::in_block(block, len))
    }

    #[inline(always)]
    fn as_inline(&self) -> Option<InlineValue<'_>> {
        Some(InlineValue { form: InlineForm::List, bytes: self.listpack()?.as_bytes() })
    }
}

impl Editable for SortedSet {
    const FORMS: &[InlineForm] = &[InlineForm::SortedSet, InlineForm::OutgrownSortedSet];

    #[inline(always)]
    fn in_block(form: InlineForm, block: Block, len: usize) -> SortedSet {
        SortedSet::from_listpack(Listpack::in_block(block, len).with_outgrown(form == InlineForm::OutgrownSortedSet))
    }

    #[inline(always)]
    fn as_inline(&self) -> Option<InlineValue<'_>> {
        Some(InlineValue::of_listpack(self.compact()?, InlineForm::SortedSet, InlineForm::OutgrownSortedSet))
    }
}

impl Editable for Hash {
    const FORMS: &[InlineForm] = &[InlineForm::Hash, InlineForm::ExpiringHash, InlineForm::OutgrownHash];

    #[inline(always)]
    fn in_block(form: InlineForm, block: Block, len: usize) -> Hash {
        match form {
            InlineForm::ExpiringHash => Hash::small_expiring(block.truncated(len)),
            _ => Hash::small(Listpack::in_block(block, len).with_outgrown(form == InlineForm::OutgrownHash)),
        }
    }

    #[inline(always)]
    fn as_inline(&self) -> Option<InlineValue<'_>> {
        Some(match self.pairs() {
            Some(pairs) => InlineValue::of_listpack(pairs, InlineForm::Hash, InlineForm::OutgrownHash),
            None => InlineValue { form: InlineForm::ExpiringHash, bytes: self.records()? },
        })
    }
}

impl Editable for Set {
    const FORMS: &[InlineForm] = &[InlineForm::IntSet, InlineForm::Set, InlineForm::OutgrownSet];

    #[inline(always)]
    fn in_block(form: InlineForm, block: Block, len: usize) -> Set {
        match form {
            InlineForm::IntSet => Set::from_intset(IntSet::in_block(block)),
            _ => Set::from_listpack(Listpack::in_block(block, len).with_outgrown(form == InlineForm::OutgrownSet)),
        }
    }

    #[inline(always)]
    fn as_inline(&self) -> Option<InlineValue<'_>> {
        match self.form() {
            SetForm::Integers(integers) => Some(InlineValue { form: InlineForm::IntSet, bytes: integers.as_bytes() }),
            SetForm::Small(members) => {
                Some(InlineValue::of_listpack(members, InlineForm::Set, InlineForm::OutgrownSet))
            }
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
        InlineForm::OutgrownSet,
        InlineForm::OutgrownSortedSet,
        InlineForm::OutgrownHash,
    ];

    #[inline(always)]
    fn in_block(form: InlineForm, block: Block, len: usize) -> Object {
        match form {
            InlineForm::List => Object::List(List::in_block(form, block, len)),
            InlineForm::Set | InlineForm::IntSet | InlineForm::OutgrownSet => {
                Object::Set(Set::in_block(form, block, len))
            }
            InlineForm::SortedSet | InlineForm::OutgrownSortedSet => {
                Object::SortedSet(SortedSet::in_block(form, block, len))
            }
            InlineForm::Hash | InlineForm::ExpiringHash | InlineForm::OutgrownHash => {
                Object::Hash(Hash::in_block(form, block, len))
            }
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
