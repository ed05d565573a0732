//! A large collection out of a payload, some elements at a time: RESTORE of a million elements would stop its core for a quarter of
//! a second otherwise.
//!
//! Only what is stored element by element, node by node, or as the blobs or records of a module, is worth it.
//! The elements are checked as they come, as everywhere.

use std::borrow::Cow;

use bytes::Bytes;

use super::hashes::Layout;
use super::stream;
use super::{LoadLimits, MEMBER_TWICE, list_node};
use crate::base::account::Account;
use crate::base::lzf;
use crate::keyspace::hash::Hash;
use crate::keyspace::list::List;
use crate::keyspace::modules::array::Array;
use crate::keyspace::modules::{Damage, LARGE_BYTES_MIN, Loader, RecordLoader};
use crate::keyspace::packed_map::MapBuilder;
use crate::keyspace::set::Set;
use crate::keyspace::sorted_set::{AddRules, Added, SortedSet};
use crate::keyspace::stream::Stream;
use crate::keyspace::{Collection, LoadedValue, Object};
use crate::persistence::rdb::array;
use crate::persistence::rdb::cursor::{Cursor, StoredString};
use crate::persistence::rdb::error::RdbError;
use crate::persistence::rdb::module::{self, Opened};
use crate::persistence::rdb::types::{
    ARRAY, HASH, HASH_METADATA, HASH_WITH_EXPIRIES, LIST_QUICKLIST_2, MODULE, SET, SORTED_SET_2, STREAM, STREAM_2,
    STREAM_3, STREAM_4, STREAM_5,
};

/// With fewer elements, or nodes of a list, a value is decoded at once.
const ELEMENTS_MIN: usize = 2048;
const NODES_MIN: usize = 16;

/// So many bytes of a module's value take about as long as one element.
const BYTES_PER_ELEMENT: usize = 256;

/// A value in the making.
#[derive(Debug)]
pub enum Sliced {
    Elements(Box<SlicedElements>),
    Module(SlicedModule),
    /// A module's value with records, and the bytes that are left of it.
    Records(Box<dyn RecordLoader>, Bytes),
    Complete(Object),
}

impl Sliced {
    /// Whether a value of this type with so many bytes in a file may be worth it.
    #[inline]
    pub fn may_pay(kind: u8, stored_bytes: usize) -> bool {
        stored_bytes >= LARGE_BYTES_MIN || kind == MODULE && lzf::expanded_max(stored_bytes) >= LARGE_BYTES_MIN
    }

    /// Begins with the value of this type that `bytes` are. `None` where it is not worth it, or not sound at its beginning.
    pub fn begin(kind: u8, bytes: Bytes, limits: &LoadLimits) -> Option<Sliced> {
        let _scope = Account::Data.enter();
        if kind != MODULE {
            return SlicedElements::begin(kind, bytes, limits).map(Box::new).map(Sliced::Elements);
        }
        let mut cursor = Cursor::new(&bytes);
        if let Some(loader) = module::open_records(&mut cursor) {
            return Some(Sliced::Records(loader, bytes.slice_ref(cursor.rest())));
        }
        SlicedModule::begin(&bytes).map(Sliced::Module)
    }

    /// Takes so many elements more, or nodes. Returns true if more must be done.
    ///
    /// # Errors
    /// The bytes are no such value.
    pub fn go_on(&mut self, count: usize) -> Result<bool, RdbError> {
        let _scope = Account::Data.enter();
        match self {
            Sliced::Elements(elements) => return elements.go_on(count),
            Sliced::Module(module) => {
                match module
                    .go_on(count.saturating_mul(BYTES_PER_ELEMENT))
                    .map_err(|reason| RdbError::new(0, reason))?
                {
                    Some(object) => *self = Sliced::Complete(object),
                    None => return Ok(true),
                }
            }
            Sliced::Records(loader, rest) => {
                let mut cursor = Cursor::new(rest);
                let loaded = loader.go_on(&mut cursor, count.saturating_mul(BYTES_PER_ELEMENT));
                let Some(object) = loaded.map_err(|reason| RdbError::new(0, reason))? else {
                    *rest = rest.slice_ref(cursor.rest());
                    return Ok(true);
                };
                cursor.finish()?;
                *self = Sliced::Complete(object);
            }
            Sliced::Complete(_) => {}
        }
        Ok(false)
    }

    /// The value, once nothing more must be done.
    ///
    /// # Errors
    /// There are bytes behind it, it has an element twice, or it is an empty list.
    pub fn finish(self) -> Result<LoadedValue<'static>, RdbError> {
        let _scope = Account::Data.enter();
        match self {
            Sliced::Elements(elements) => elements.finish(),
            Sliced::Module(_) | Sliced::Records(..) => Err(RdbError::new(0, "the value is not complete")),
            Sliced::Complete(object) => Ok(LoadedValue::Object(object)),
        }
    }
}

/// A module's value in the making. Its blobs are decompressed first.
#[derive(Debug)]
pub struct SlicedModule {
    loader: Box<dyn Loader>,
    blobs: Vec<Bytes>,
    /// The numbers and the lengths of the blobs that are still compressed.
    compressed: Vec<(usize, usize)>,
    /// The beginning of the last of these. `blobs` has its rest.
    expanded: Vec<u8>,
}

impl SlicedModule {
    fn begin(bytes: &Bytes) -> Option<SlicedModule> {
        let mut cursor = Cursor::new(bytes);
        let Opened { loader, blobs } = module::open(&mut cursor).ok().filter(|_| cursor.finish().is_ok())?;
        let mut compressed = Vec::new();
        let shared = |(number, blob)| match blob {
            StoredString::Plain(Cow::Borrowed(blob)) => bytes.slice_ref(blob),
            StoredString::Plain(Cow::Owned(blob)) => Bytes::from(blob),
            StoredString::Compressed { bytes: blob, length } => {
                compressed.push((number, length));
                bytes.slice_ref(blob)
            }
        };
        let blobs = blobs.into_iter().enumerate().map(shared).collect();
        Some(SlicedModule { loader, blobs, compressed, expanded: Vec::new() })
    }

    fn go_on(&mut self, budget_bytes: usize) -> Result<Option<Object>, Damage> {
        let Some(&(number, length)) = self.compressed.last() else {
            return self.loader.go_on(&|number| self.blobs.get(number).map(|blob| &blob[..]), budget_bytes);
        };
        let blob = &mut self.blobs[number];
        self.expanded.reserve_exact(length - self.expanded.len());
        let end = self.expanded.len().saturating_add(budget_bytes);
        *blob = blob.slice_ref(lzf::decompress_part(blob, length, end, &mut self.expanded).ok_or(lzf::DAMAGED)?);
        if blob.is_empty() {
            *blob = std::mem::take(&mut self.expanded).into();
            self.compressed.pop();
        }
        Ok(None)
    }
}

/// A collection in the making.
#[derive(Debug)]
pub struct SlicedElements {
    bytes: Bytes,
    at: usize,
    left: usize,
    limits: LoadLimits,
    made: Made,
}

#[derive(Debug)]
enum Made {
    Hash(MapBuilder),
    ExpiringHash(Layout, Hash),
    Set(MapBuilder),
    SortedSet(SortedSet),
    List(List),
    Array(Array),
    /// With the type that it was written as.
    Stream(u8, Stream),
}

impl SlicedElements {
    fn begin(kind: u8, bytes: Bytes, limits: &LoadLimits) -> Option<SlicedElements> {
        let mut cursor = Cursor::new(&bytes);
        let (least, bytes_min) = match kind {
            HASH | HASH_WITH_EXPIRIES | HASH_METADATA | SORTED_SET_2 => (ELEMENTS_MIN, 2),
            SET => (ELEMENTS_MIN, 1),
            ARRAY => (ELEMENTS_MIN, array::ELEMENT_BYTES_MIN),
            LIST_QUICKLIST_2 => (NODES_MIN, 1),
            STREAM | STREAM_2 | STREAM_3 | STREAM_4 | STREAM_5 => (NODES_MIN, 2),
            _ => return None,
        };
        let layout = Layout::read(kind, &mut cursor).ok()?;
        let left = cursor.count(bytes_min).ok().filter(|count| *count >= least)?;
        let is_small = |entries: u64| left as u64 <= entries;
        let made = match kind {
            HASH | HASH_WITH_EXPIRIES | HASH_METADATA if !is_small(limits.hash.entries) => {
                if kind == HASH {
                    Made::Hash(MapBuilder::new(left))
                } else {
                    Made::ExpiringHash(layout, Hash::large())
                }
            }
            SET if !is_small(limits.set.intset_entries.max(limits.set.listpack_entries)) => {
                Made::Set(MapBuilder::new(left))
            }
            SORTED_SET_2 if !is_small(limits.sorted_set.entries) => {
                let mut set = SortedSet::default();
                set.expect(left, 0, limits.sorted_set);
                Made::SortedSet(set)
            }
            ARRAY => Made::Array(array::begin(&mut cursor).ok()?),
            LIST_QUICKLIST_2 => Made::List(List::large(limits.list)),
            STREAM | STREAM_2 | STREAM_3 | STREAM_4 | STREAM_5 => Made::Stream(kind, Stream::default()),
            _ => return None,
        };
        let at = bytes.len() - cursor.rest().len();
        Some(SlicedElements { bytes, at, left, limits: *limits, made })
    }

    fn go_on(&mut self, count: usize) -> Result<bool, RdbError> {
        let rest = self.bytes.slice(self.at..);
        let mut cursor = Cursor::new(&rest);
        let count = count.min(self.left);
        for _ in 0..count {
            self.made.element(&mut cursor, &self.limits)?;
        }
        self.at += rest.len() - cursor.rest().len();
        self.left -= count;
        Ok(match &mut self.made {
            Made::Hash(builder) | Made::Set(builder) if self.left == 0 => builder.fill_next(),
            _ => self.left > 0,
        })
    }

    fn finish(self) -> Result<LoadedValue<'static>, RdbError> {
        let mut cursor = Cursor::new(self.bytes.get(self.at..).unwrap_or_default());
        let mut made = self.made;
        if let Made::Stream(kind, stream) = &mut made {
            stream.log.nodes_taken();
            stream::tail(*kind, &mut cursor, stream)?;
        }
        if matches!(&made, Made::List(list) if list.is_empty()) {
            return Err(cursor.error("a list has no elements"));
        }
        let twice = cursor.error(MEMBER_TWICE);
        cursor.finish()?;
        let object = match made {
            Made::Hash(builder) => Hash::from_map(builder.finish().ok_or(twice)?).into_object(),
            Made::ExpiringHash(_, hash) => hash.into_object(),
            Made::Set(builder) => Set::from_map(builder.finish().ok_or(twice)?).into_object(),
            Made::SortedSet(set) => set.into_object(),
            Made::List(mut list) => {
                list.built(self.limits.list);
                list.into_object()
            }
            Made::Array(array) => array.into_object(),
            Made::Stream(_, stream) => stream.into_object(),
        };
        Ok(LoadedValue::Object(object))
    }
}

impl Made {
    fn element(&mut self, cursor: &mut Cursor<'_>, limits: &LoadLimits) -> Result<(), RdbError> {
        let start = cursor.clone();
        let is_new = match self {
            Made::Hash(builder) => builder.add(&cursor.string()?, &cursor.string()?),
            Made::ExpiringHash(layout, hash) => layout.field(cursor)?.add_to(hash, limits.hash),
            Made::Set(builder) => builder.add(&cursor.string()?, &[]),
            Made::SortedSet(set) => {
                let member = cursor.string()?;
                let score = cursor.array().map(f64::from_le_bytes)?;
                if score.is_nan() {
                    return Err(start.error("a score is not a number"));
                }
                let added = set.add(score, &member, AddRules::default(), limits.sorted_set);
                matches!(added, Ok(Added::New(_)))
            }
            Made::List(list) => return list_node(cursor, list),
            Made::Array(array) => return array::read_element(cursor, array),
            Made::Stream(_, stream) => {
                let (id, listpack) = stream::node(cursor)?;
                stream.log.take_node(id, listpack).map_err(|_| start.error(stream::NODE_DAMAGED))?;
                true
            }
        };
        if is_new { Ok(()) } else { Err(start.error(MEMBER_TWICE)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::list::{End, Incoming};
    use crate::keyspace::listpack::Element;
    use crate::keyspace::stream::{Group, NodeLimits, Pending, StreamId};
    use crate::keyspace::{Object, Value};
    use crate::persistence::rdb::{Encoder, decode_value};

    fn limits() -> LoadLimits {
        LoadLimits::of(&crate::config::Config::default())
    }

    fn objects(count: usize) -> Vec<Object> {
        let limits = limits();
        let (mut hash, mut set, mut list) = (Hash::large(), Set::large(), List::large(Default::default()));
        let word = |number: usize| format!("word {number}").into_bytes();
        for number in 0..count {
            hash.set(&word(number), b"value", limits.hash);
            set.add(Element::Bytes(&word(number)), limits.set);
            list.push(End::Back, Incoming::copied(&[word(number), vec![b'.'; 60]].concat()));
        }
        let scores = (0..count).map(|number| ((number % 77) as f64, word(number))).collect();
        let sorted = SortedSet::from_entries(scores, limits.sorted_set);
        let mut stream = Stream::default();
        let mut group = Group::new(StreamId::new(7, 7), Some(3));
        let (consumer, _) = group.consumer_or_new(b"consumer", 5);
        for number in 1..=count as u64 {
            let value = word(number as usize);
            let words = [&b"field"[..], &value].into_iter();
            stream.log.append(StreamId::new(number, 1), words, NodeLimits { bytes: 4096, entries: 50 });
            group.assign(StreamId::new(number, 1), Pending { delivered_ms: 9, deliveries: 2, consumer });
        }
        assert!(stream.groups.create(b"group", group));
        let stream = Object::Stream(stream);
        vec![Object::Hash(hash), Object::Set(set), Object::List(list), Object::SortedSet(sorted), stream]
    }

    fn bytes_of(object: &Object) -> (u8, Bytes) {
        let mut bytes = Vec::new();
        Encoder::new(true).value(Value::Object(object), &mut bytes);
        (bytes[0], Bytes::from(bytes.split_off(1)))
    }

    fn again(value: LoadedValue<'_>) -> (u8, Bytes) {
        let LoadedValue::Object(object) = value else { panic!("a string") };
        let (kind, bytes) = bytes_of(&object);
        let mut bytes = bytes.to_vec();
        // Hashes and sets come in an order of their own.
        bytes.sort_unstable();
        (kind, Bytes::from(bytes))
    }

    #[test]
    fn what_is_made_in_slices_is_what_is_made_at_once() {
        for object in objects(if cfg!(miri) { 2100 } else { 5000 }) {
            let (kind, bytes) = bytes_of(&object);
            let whole = decode_value(kind, &bytes, &limits()).unwrap().unwrap();
            for count in [1, 100, usize::MAX] {
                let mut sliced = Sliced::begin(kind, bytes.clone(), &limits()).expect("large");
                while sliced.go_on(count).unwrap() {}
                assert_eq!(again(sliced.finish().unwrap()), again(whole.clone()));
            }
        }
    }

    #[test]
    fn what_is_damaged_is_found_wherever_it_is() {
        for object in objects(3000) {
            let (kind, bytes) = bytes_of(&object);
            let outcome = |bytes: Vec<u8>| {
                let Some(mut sliced) = Sliced::begin(kind, Bytes::from(bytes), &limits()) else { return false };
                loop {
                    match sliced.go_on(64) {
                        Ok(true) => {}
                        Ok(false) => return sliced.finish().is_ok(),
                        Err(_) => return false,
                    }
                }
            };
            assert!(outcome(bytes.to_vec()));
            assert!(!outcome(bytes[..bytes.len() - 1].to_vec()));
            assert!(!outcome([&bytes[..], b"x"].concat()));
            assert!(!outcome(bytes[..bytes.len() / 2].to_vec()));
        }
        // The same element twice.
        let mut twice = vec![0x80, 0, 0, 0x10, 0];
        (0..4096u32).for_each(|number| twice.extend_from_slice(&[3, b'a', (number >> 8) as u8, number as u8]));
        let is_sound = |bytes: &[u8]| {
            let mut sliced = Sliced::begin(SET, Bytes::copy_from_slice(bytes), &limits()).unwrap();
            sliced.go_on(4096).is_ok() && sliced.finish().is_ok()
        };
        assert!(is_sound(&twice));
        let end = twice.len();
        twice[end - 1] -= 1;
        assert!(!is_sound(&twice));
    }

    #[test]
    fn small_values_and_other_types_are_decoded_at_once() {
        for object in objects(100) {
            let (kind, bytes) = bytes_of(&object);
            assert!(Sliced::begin(kind, bytes, &limits()).is_none());
        }
        assert!(Sliced::begin(HASH, Bytes::new(), &limits()).is_none());
        // A count that there are not the bytes for.
        assert!(Sliced::begin(HASH, Bytes::from_static(b"\x80\xff\xff\xff\xff"), &limits()).is_none());
    }
}
