//! Changes a collection where it lies, and leaves it in the form that its new content asks for.
//!
//! An inline collection borrows its bytes and the rest of the entry's allocation. If it outgrows them, it moves to the heap
//! until the change is done.

use super::{Block, Editable, INLINE_BYTES_MAX, InlineForm, InlineValue};
use crate::keyspace::entry::{EntryBox, NewValue};
use crate::keyspace::listpack::Listpack;
use crate::keyspace::recorder::{Address, Recorder};
use crate::keyspace::{Edit, Object, WrongKind};

/// A new collection of up to this size is built on the stack.
const NEW_ROOM_BYTES: usize = 256;

impl EntryBox {
    /// Changes the collection. The entry may move to another allocation.
    ///
    /// # Errors
    /// [`WrongKind`]: the value has another type, or is compressed.
    #[inline(always)]
    pub fn edit<T: Editable, R>(&mut self, change: impl FnOnce(&mut T) -> R) -> Result<R, WrongKind> {
        let Some(InlineValue { form, .. }) = self.borrow().inline() else {
            let collection = self.object_mut().and_then(T::of_mut).ok_or(WrongKind)?;
            let result = change(collection);
            if collection.as_inline().is_some() {
                self.fit_object();
            }
            return Ok(result);
        };
        if !T::FORMS.contains(&form) {
            return Err(WrongKind);
        }
        let mut moved = None;
        let result = self.edit_inline(
            #[inline(always)]
            |block, len| {
                let room_len = block.len().min(INLINE_BYTES_MAX);
                edit_in(block.truncated(room_len), form, len, &mut moved, change)
            },
        );
        if let Some(object) = moved {
            self.set_object(object);
        }
        Ok(result)
    }

    /// Like [`EntryBox::edit`], and tells the recorder of the changes.
    #[inline(always)]
    pub(in crate::keyspace) fn edit_recorded<T: Editable, R>(
        &mut self,
        recorder: &mut Option<Recorder>,
        at: Address,
        change: impl FnOnce(&mut Edit<'_, T>) -> R,
    ) -> Result<R, WrongKind> {
        let sink = recorder.as_mut().and_then(|recorder| recorder.before_edit(at, self));
        self.edit(
            #[inline(always)]
            |value| change(&mut Edit::new(value, sink)),
        )
    }

    /// Replaces the value with a collection.
    #[inline(never)]
    pub fn set_object(&mut self, object: Object) {
        object.place(|value| self.set_value(value, false));
    }

    /// Frees what a run of bytes outside of the entry does not need any more.
    #[inline(never)]
    fn fit_object(&mut self) {
        let has_shrunk = |object: &Object| {
            object.as_inline().is_some_and(|bytes| bytes.fits_entry() || object.has_spare_class(bytes))
        };
        if self.object_mut().is_some_and(|object| has_shrunk(object))
            && let Some(object) = self.take_object()
        {
            self.set_object(object);
        }
    }
}

/// Changes a new, empty collection, and hands it to `store` in the form in which an entry has it.
#[inline(never)]
pub(in crate::keyspace) fn edit_new<T: Editable, R>(
    change: impl FnOnce(&mut T) -> R,
    store: impl FnOnce(NewValue<'_>),
) -> R {
    let form = T::FORMS[0];
    let empty: &[u8] = if form == InlineForm::IntSet { &[] } else { &Listpack::EMPTY };
    let mut room = [0; 1 + NEW_ROOM_BYTES];
    room[1..][..empty.len()].copy_from_slice(empty);
    let mut moved = None;
    let (len, result) = Block::lend(&mut room, |block| edit_in(block, form, empty.len(), &mut moved, change));
    match moved {
        None => store(NewValue::Inline(InlineValue { form, bytes: &room[1..][..len] })),
        Some(object) => object.place(store),
    }
    result
}

/// Changes the collection that the first `len` bytes of `block` are, and returns its new length. If it has left the block,
/// it is in `moved`, and the length is the old one.
#[inline(always)]
fn edit_in<T: Editable, R>(
    block: Block,
    form: InlineForm,
    len: usize,
    moved: &mut Option<Object>,
    change: impl FnOnce(&mut T) -> R,
) -> (usize, R) {
    let start = block.as_ptr();
    let room_len = block.len();
    let mut collection = T::in_block(form, block, len);
    let result = change(&mut collection);
    match collection.as_inline() {
        // An empty block begins where its entry ends, and the next allocation may begin there too.
        Some(InlineValue { bytes, .. }) if bytes.as_ptr() == start && bytes.len() <= room_len => (bytes.len(), result),
        _ => {
            *moved = Some(collection.into_object());
            (len, result)
        }
    }
}
