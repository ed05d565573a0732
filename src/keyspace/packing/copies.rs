//! The plain copies that readers have of packed values.
//!
//! A reader that has the keyspace only by shared reference may hold several values at once, as SINTER does. So the copies
//! stay until the keyspace is next borrowed mutably.

use std::cell::{Cell, OnceCell, RefCell};

use hashbrown::HashMap;

use super::dictionary::Dictionary;
use super::form::{Form, PackedValue, Unpacked};
use crate::base::immutable::Immutable;
use crate::keyspace::Value;

/// The room of the first part of the list, which is never freed.
const FIRST_COPIES_COUNT: usize = 8;

#[derive(Default)]
pub struct Copies {
    list: List,
    count: Cell<usize>,
    /// The copies behind the first part, by their packed content. A command that names a key many times needs one copy.
    known: OnceCell<Box<RefCell<KnownCopies>>>,
}

/// A list that grows while its items are borrowed. Each part has twice the room of the one before.
#[derive(Default)]
struct List(OnceCell<Box<Part>>);

struct Part {
    cells: Box<[OnceCell<Unpacked>]>,
    later: List,
}

type KnownCopies = HashMap<Box<[u8]>, Known>;

struct Known {
    form: Form,
    dictionary: Immutable<Dictionary>,
    index: usize,
}

impl Copies {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.count.get() == 0
    }

    /// Returns a copy of a value. `unpack` makes it, unless there is one.
    pub fn get(&self, packed: PackedValue<'_>, unpack: impl FnOnce() -> Unpacked) -> Value<'_> {
        self.cell(self.index_of(packed)).get_or_init(unpack).value()
    }

    fn index_of(&self, packed: PackedValue<'_>) -> usize {
        let index = self.count.get();
        if index >= FIRST_COPIES_COUNT {
            let mut known = self.known.get_or_init(Box::default).borrow_mut();
            let (form, dictionary) = (packed.form(), &packed.origin.dictionary);
            let is_same = |other: &&Known| other.form == form && other.dictionary.is_same(dictionary);
            if let Some(same) = known.get(packed.content()).filter(is_same) {
                return same.index;
            }
            known.insert(packed.content().into(), Known { form, dictionary: dictionary.clone(), index });
        }
        self.count.set(index + 1);
        index
    }

    fn cell(&self, mut index: usize) -> &OnceCell<Unpacked> {
        let (mut list, mut room) = (&self.list, FIRST_COPIES_COUNT);
        loop {
            let new_cells = || std::iter::repeat_with(OnceCell::new).take(room).collect();
            let part = list.0.get_or_init(|| Box::new(Part { cells: new_cells(), later: List::default() }));
            match part.cells.get(index) {
                Some(cell) => return cell,
                None => (list, index, room) = (&part.later, index - room, 2 * room),
            }
        }
    }

    #[inline(never)]
    pub fn clear(&mut self) {
        let count = self.count.take();
        if let Some(first) = self.list.0.get_mut() {
            first.cells.iter_mut().take(count).for_each(|cell| drop(cell.take()));
            first.later = List::default();
        }
        self.known.take();
    }
}
