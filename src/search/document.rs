//! What search needs of the keys that it indexes. `keyspace::search` implements it.

use crate::base::clock::UnixMillis;
use crate::base::slot::Slot;

/// The type of the keys of an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyType {
    Hash,
    Json,
}

impl KeyType {
    /// Both types, with the names that FT.CREATE takes.
    pub const NAMED: [(&str, KeyType); 2] = [("HASH", KeyType::Hash), ("JSON", KeyType::Json)];
}

/// The keys of database 0 on one core.
pub trait Documents {
    /// Calls `visit` with the value of a key, if that exists and has this type, even if it has expired. A hash lacks the
    /// fields that have expired before `time`.
    fn read(&self, key: &[u8], slot: Slot, key_type: KeyType, time: UnixMillis, visit: &mut dyn FnMut(&dyn Document));

    /// Visits some keys of a slot from a place on, which is 0 at first. Returns where to go on, or `None` at the end.
    /// Each key that exists during the whole walk is visited.
    fn walk(&self, slot: Slot, place: u64, visit: &mut dyn FnMut(&[u8])) -> Option<u64>;

    /// Keys and fields with an earlier expiry have expired.
    fn now(&self) -> UnixMillis;
}

/// The value that a key had before a change.
pub trait SavedValue: Send + std::fmt::Debug {
    /// As [`Documents::read`].
    fn read(&self, key_type: KeyType, time: UnixMillis, visit: &mut dyn FnMut(&dyn Document));

    /// Its bytes when it was saved, about.
    fn memory_bytes(&self) -> usize;

    /// Whether it is no copy, but has taken over the parts of the key's value.
    fn is_shared(&self) -> bool;

    /// Frees a little of it. It must not be read afterwards. Returns false if the rest is quick to free.
    fn free_some(&mut self) -> bool;
}

/// A hash or a JSON document.
pub trait Document {
    /// That of the key.
    fn expiry(&self) -> Option<UnixMillis>;

    /// The earliest expiry of its fields.
    fn field_expiry(&self) -> Option<UnixMillis> {
        None
    }

    /// Visits the field of a hash with this name, or the values that a JSON path selects.
    fn select(&self, path: &[u8], visit: &mut dyn FnMut(Item<'_>));

    /// Visits the names and values of all fields of a hash.
    fn for_each_field(&self, visit: &mut dyn FnMut(&[u8], &[u8]));

    /// Appends the values that a JSON path selects as JSON text, with commas between them.
    fn write_json(&self, path: &[u8], out: &mut Vec<u8>);
}

/// A value within a document. A hash has only texts.
#[derive(Clone, Copy)]
pub enum Item<'a> {
    Text(&'a [u8]),
    /// As JSON spells it.
    Number(&'a [u8]),
    Bool(bool),
    Null,
    Array(&'a dyn Composite),
    Object(&'a dyn Composite),
}

/// A JSON array or object.
pub trait Composite {
    /// Visits the elements of an array.
    fn for_each(&self, visit: &mut dyn FnMut(Item<'_>));

    /// The JSON text.
    fn to_json(&self) -> Vec<u8>;
}
