//! Shows readers an inline collection as an [`Object`] that points at the bytes in the entry. Nothing is copied.
//!
//! A [`Value`] is a reference, so that object must lie somewhere: on the stack, or in [`Views`]. An object that stays there
//! after its borrow has ended is neither read nor dropped.

use std::cell::{Cell, OnceCell};
use std::mem::ManuallyDrop;

use super::{Block, Editable, InlineValue};
use crate::keyspace::{Object, Value};

/// An inline collection as readers see it.
pub struct View<'a> {
    object: ManuallyDrop<Object>,
    bytes: std::marker::PhantomData<&'a [u8]>,
}

impl<'a> InlineValue<'a> {
    #[inline(always)]
    pub fn view(self) -> View<'a> {
        // SAFETY: the object is never dropped, and this file gives out only shared references to it that end within 'a.
        let block = unsafe { Block::read_only(self.bytes) };
        let object = ManuallyDrop::new(Object::in_block(self.form, block, self.bytes.len()));
        View { object, bytes: std::marker::PhantomData }
    }
}

impl View<'_> {
    #[inline(always)]
    pub fn value(&self) -> Value<'_> {
        Value::Object(&self.object)
    }
}

type Place = OnceCell<ManuallyDrop<Object>>;

/// So many views at once need no allocation.
const FIRST_COUNT: usize = 4;

/// The views that the readers of one keyspace hold.
#[derive(Default)]
pub struct Views {
    /// For a reader that has the keyspace exclusively.
    only: Option<ManuallyDrop<Object>>,
    /// For readers that may hold several values, as SINTER does. The first `count` places are in use.
    first: [Place; FIRST_COUNT],
    later: OnceCell<Box<Part>>,
    count: Cell<usize>,
}

/// Each part has twice the places of the one before. So the list grows while its items are borrowed.
struct Part {
    places: Box<[Place]>,
    later: OnceCell<Box<Part>>,
}

impl Views {
    /// A view that needs no [`Views::clear`].
    #[inline(always)]
    pub fn only<'a>(&'a mut self, inline: InlineValue<'a>) -> Value<'a> {
        Value::Object(self.only.insert(inline.view().object))
    }

    /// A view beside the earlier ones. It takes a place until [`Views::clear`].
    #[inline(never)]
    pub fn add<'a>(&'a self, inline: InlineValue<'a>) -> Value<'a> {
        let index = self.count.replace(self.count.get() + 1);
        let place = self.first.get(index).unwrap_or_else(|| self.later_place(index - FIRST_COUNT));
        assert!(place.set(inline.view().object).is_ok(), "the places from `count` on are empty");
        Value::Object(place.get().expect("it has just been set"))
    }

    #[cold]
    fn later_place(&self, mut index: usize) -> &Place {
        let mut next = &self.later;
        let mut count = 2 * FIRST_COUNT;
        loop {
            let places = || std::iter::repeat_with(Place::new).take(count).collect();
            let part = next.get_or_init(|| Box::new(Part { places: places(), later: OnceCell::new() }));
            match part.places.get(index) {
                Some(place) => return place,
                None => (next, index, count) = (&part.later, index - count, 2 * count),
            }
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.count.get() == 0
    }

    #[inline]
    pub fn clear(&mut self) {
        self.first = Default::default();
        if self.count.take() > FIRST_COUNT {
            self.later.take();
        }
    }
}
