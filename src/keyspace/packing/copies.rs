//! The plain copies that readers have of packed values.
//!
//! A reader that has the keyspace only by shared reference may hold several values at once, as SINTER does. So the copies
//! stay until the keyspace is next borrowed mutably. They count in no balance of memory: a read is no reason to evict keys.

use std::cell::{Cell, OnceCell, RefCell};

use bytes::Bytes;
use hashbrown::HashMap;

use super::dictionary::Dictionary;
use super::form::{Form, PackedValue, Unpacked};
use crate::base::block_size::{Counter, block_bytes};
use crate::base::immutable::Immutable;
use crate::keyspace::{StringValue, Value};
use crate::resp::SHARED_BYTES_MIN;

/// The room of the first part of the list, which is never freed.
const FIRST_COPIES_COUNT: usize = 8;

pub struct Copies {
    list: List,
    count: Cell<usize>,
    /// The copies behind the first part, by their packed content. A command that names a key many times needs one copy.
    known: OnceCell<Box<RefCell<KnownCopies>>>,
    uncounted_bytes: Cell<i64>,
    pub counter: Counter,
}

/// A list that grows while its items are borrowed. Each part has twice the room of the one before.
#[derive(Default)]
struct List(OnceCell<Box<Part>>);

struct Part {
    cells: Box<[OnceCell<Copied>]>,
    later: List,
}

enum Copied {
    Owned(Unpacked),
    /// A string that replies may keep.
    Shared(Bytes),
}

type KnownCopies = HashMap<Box<[u8]>, Known>;

struct Known {
    form: Form,
    dictionary: Immutable<Dictionary>,
    index: usize,
}

/// Bytes that count in no balance, whoever drops them.
struct UncountedString(Vec<u8>, Counter);

impl UncountedString {
    fn share(bytes: Vec<u8>, counter: Counter) -> Bytes {
        counter(-(block_bytes(bytes.capacity()) as i64));
        Bytes::from_owner(UncountedString(bytes, counter))
    }
}

impl AsRef<[u8]> for UncountedString {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for UncountedString {
    fn drop(&mut self) {
        self.1(block_bytes(self.0.capacity()) as i64);
    }
}

impl Default for Copies {
    fn default() -> Copies {
        let (count, uncounted_bytes) = (Cell::new(0), Cell::new(0));
        Copies { list: List::default(), count, known: OnceCell::new(), uncounted_bytes, counter: |_| 0 }
    }
}

impl Copies {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.count.get() == 0
    }

    /// Returns a copy of a value. `unpack` makes it, unless there is one.
    pub fn get(&self, packed: PackedValue<'_>, unpack: impl FnOnce() -> Unpacked) -> Value<'_> {
        let before_bytes = (self.counter)(0);
        let copied = self.cell(self.index_of(packed)).get_or_init(|| match unpack() {
            Unpacked::String(bytes) if bytes.len() >= SHARED_BYTES_MIN => {
                Copied::Shared(UncountedString::share(bytes, self.counter))
            }
            unpacked => Copied::Owned(unpacked),
        });
        let added_bytes = (self.counter)(0) - before_bytes;
        (self.counter)(-added_bytes);
        self.uncounted_bytes.set(self.uncounted_bytes.get() + added_bytes);
        match copied {
            Copied::Owned(unpacked) => unpacked.value(),
            Copied::Shared(bytes) => Value::String(StringValue::Shared(bytes)),
        }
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

    fn cell(&self, mut index: usize) -> &OnceCell<Copied> {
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
        (self.counter)(self.uncounted_bytes.take());
    }
}

impl Drop for Copies {
    #[inline]
    fn drop(&mut self) {
        if !self.is_empty() {
            self.clear();
        }
    }
}
