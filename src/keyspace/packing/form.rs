//! Values as one run of bytes: the *body* of a packed entry.
//!
//! ```text
//! offset  size  field
//!      0     1  form
//!      1     1  reads: the period of the last one (5 bits), and how many that period has had (3 bits)
//!      2     2  lists, sets, hashes and sorted sets only: the number of elements
//!      +     n  content, compressed
//!
//! form                       content
//! String                     its bytes
//! List, Set, Hash, SortedSet the elements of the listpack, without their backward lengths
//! Outgrown...                the same, of an outgrown set, hash or sorted set (`keyspace::tiny`)
//! IntSet                     what `IntSet::write_packed` writes
//! SetTable, HashTable        buckets (1), then each member, or each field and value, as length (1 or 3) and bytes
//! Json                       the bytes of a document that is one allocation
//! JsonText                   the text of a larger document
//! ```
//!
//! A value that is unpacked has the encoding, the order of elements and the scan cursors that it had before.

use bytes::Bytes;

use super::dictionary::content_bytes;
use super::{Origin, VALUE_BYTES_MAX};
use crate::base::clock::UnixMillis;
use crate::keyspace::entry::{EntryBox, EntryRef, NewValue, is_best_embedded};
use crate::keyspace::hash::Hash;
use crate::keyspace::intset::IntSet;
use crate::keyspace::list::List;
use crate::keyspace::listpack::Listpack;
use crate::keyspace::modules::json::{self, Document, Strictness};
use crate::keyspace::modules::{ModuleKind, ModuleValue};
use crate::keyspace::packed_map::PackedMap;
use crate::keyspace::set::{Set, SetForm};
use crate::keyspace::sorted_set::SortedSet;
use crate::keyspace::value::string_encoding_name;
use crate::keyspace::{Collection, Object, StringValue, Value, ValueKind};

pub const BODY_HEADER_BYTES: usize = 2;
const LENGTH_BYTES: usize = size_of::<u16>();
/// Each read of a packed table inserts all of its entries again.
const TABLE_ENTRIES_MAX: usize = 128;
/// Each read of a packed text parses it.
const JSON_TEXT_BYTES_MAX: usize = 32 << 10;
/// In a table, this byte stands before a length of two bytes.
const LONG_LENGTH: u8 = u8::MAX;

/// A value that is read so often within one period is hot.
const HOT_READS_COUNT: u8 = 4;
const PERIOD_MS: i64 = 2048;
const COUNT_BITS: u32 = 3;

/// How the content of a body is to be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Form {
    String,
    List,
    IntSet,
    Set,
    SetTable,
    Hash,
    HashTable,
    SortedSet,
    Json,
    JsonText,
    OutgrownSet,
    OutgrownHash,
    OutgrownSortedSet,
}

/// By their numbers.
const FORMS: [Form; 13] = {
    use Form::*;
    [
        String,
        List,
        IntSet,
        Set,
        SetTable,
        Hash,
        HashTable,
        SortedSet,
        Json,
        JsonText,
        OutgrownSet,
        OutgrownHash,
        OutgrownSortedSet,
    ]
};

/// The part of a plain value that holds its content.
enum Source<'a> {
    Bytes(&'a [u8]),
    Listpack(&'a Listpack),
    Integers(&'a IntSet),
    Table(&'a PackedMap),
    Document(&'a Document),
}

impl Form {
    /// The form in which a value can be packed, and about how many bytes its content has.
    /// `None` for integers, streams, hashes with expiring fields, types of modules other than JSON,
    /// and large values.
    #[inline]
    pub fn of(value: Value<'_>) -> Option<(Form, usize)> {
        let (form, source) = source_of(value)?;
        let bytes = match source {
            Source::Bytes(bytes) => bytes.len(),
            Source::Listpack(listpack) => listpack.bare_bytes_max(),
            Source::Integers(integers) => integers.as_bytes().len(),
            Source::Table(map) => map.memory_bytes(TABLE_ENTRIES_MAX),
            Source::Document(document) => {
                Some(document.view().size_bytes()).filter(|bytes| *bytes < JSON_TEXT_BYTES_MAX)?
            }
        };
        (bytes < VALUE_BYTES_MAX).then_some((form, bytes))
    }
}

#[inline]
fn source_of(value: Value<'_>) -> Option<(Form, Source<'_>)> {
    let table = |form, map| (PackedMap::len(map) <= TABLE_ENTRIES_MAX).then_some((form, Source::Table(map)));
    let listpack = |elements, plain, outgrown| {
        (if Listpack::is_outgrown(elements) { outgrown } else { plain }, Source::Listpack(elements))
    };
    match value {
        Value::String(StringValue::Bytes(bytes)) => Some((Form::String, Source::Bytes(bytes))),
        Value::String(StringValue::Shared(bytes)) => Some((Form::String, Source::Bytes(bytes))),
        Value::Object(Object::List(list)) => Some((Form::List, Source::Listpack(list.listpack()?))),
        Value::Object(Object::SortedSet(set)) => {
            Some(listpack(set.compact()?, Form::SortedSet, Form::OutgrownSortedSet))
        }
        Value::Object(Object::Hash(hash)) => match hash.pairs() {
            Some(pairs) => Some(listpack(pairs, Form::Hash, Form::OutgrownHash)),
            None => table(Form::HashTable, hash.map()?),
        },
        Value::Object(Object::Set(set)) => match set.form() {
            SetForm::Integers(integers) => Some((Form::IntSet, Source::Integers(integers))),
            SetForm::Small(members) => Some(listpack(members, Form::Set, Form::OutgrownSet)),
            SetForm::Large(map) => table(Form::SetTable, map),
        },
        Value::Object(Object::Module(ModuleValue::Json(document))) => Some(match document.as_packed() {
            Some(bytes) => (Form::Json, Source::Bytes(bytes)),
            None => (Form::JsonText, Source::Document(document)),
        }),
        Value::String(StringValue::Integer(_)) | Value::Object(Object::Stream(_) | Object::Module(_)) => None,
    }
}

/// Whether a reply or another key has the same buffer. Packing the value would then add memory.
#[inline]
pub(super) fn is_shared(entry: EntryRef<'_>) -> bool {
    matches!(entry.plain(), Some(Value::String(StringValue::Shared(bytes))) if !bytes.is_unique())
}

/// Appends the uncompressed body of a value to the empty `out`. `None` if the value cannot be packed.
pub fn write_body(value: Value<'_>, out: &mut Vec<u8>) -> Option<Form> {
    Form::of(value)?;
    let (form, source) = source_of(value)?;
    out.extend([form as u8, 0]);
    if let Some(length) = collection_len(value) {
        out.extend(u16::try_from(length).ok()?.to_le_bytes());
    }
    match source {
        Source::Bytes(bytes) => out.extend_from_slice(bytes),
        Source::Listpack(listpack) => listpack.write_bare(out),
        Source::Integers(integers) => integers.write_packed(out),
        Source::Table(map) => {
            out.push(u8::try_from(map.buckets_count()).ok()?);
            for (key, value) in map.iter() {
                write_with_length(key, out)?;
                if form == Form::HashTable {
                    write_with_length(value, out)?;
                }
            }
        }
        Source::Document(document) => {
            document.view().write(out);
            // Unpacking cannot fail, so the parser must accept the text.
            json::parse(content_of(out), Strictness::Stored).ok()?;
        }
    }
    (content_of(out).len() < VALUE_BYTES_MAX).then_some(form)
}

fn collection_len(value: Value<'_>) -> Option<usize> {
    match value {
        Value::Object(Object::List(list)) => Some(list.len()),
        Value::Object(Object::Set(set)) => Some(set.len()),
        Value::Object(Object::Hash(hash)) => Some(hash.len()),
        Value::Object(Object::SortedSet(set)) => Some(set.len()),
        Value::String(_) | Value::Object(Object::Stream(_) | Object::Module(_)) => None,
    }
}

/// Splits a body into the fields that are never compressed, and the content.
pub fn split_body(body: &[u8]) -> (&[u8], &[u8]) {
    match FORMS[usize::from(body[0])] {
        Form::String | Form::Json | Form::JsonText => body.split_at(BODY_HEADER_BYTES),
        _ => body.split_at(BODY_HEADER_BYTES + LENGTH_BYTES),
    }
}

pub fn content_of(body: &[u8]) -> &[u8] {
    split_body(body).1
}

fn write_with_length(bytes: &[u8], out: &mut Vec<u8>) -> Option<()> {
    match u8::try_from(bytes.len()) {
        Ok(length) if length != LONG_LENGTH => out.push(length),
        _ => {
            out.push(LONG_LENGTH);
            out.extend(u16::try_from(bytes.len()).ok()?.to_le_bytes());
        }
    }
    out.extend_from_slice(bytes);
    Some(())
}

/// Takes what [`write_with_length`] has written off the front of `rest`.
fn take_with_length<'a>(rest: &mut &'a [u8]) -> &'a [u8] {
    let (length, after) = match *rest {
        [LONG_LENGTH, low, high, after @ ..] => (u16::from_le_bytes([*low, *high]), after),
        [length, after @ ..] => (u16::from(*length), after),
        [] => unreachable!("a field has a value"),
    };
    let taken;
    (taken, *rest) = after.split_at(length.into());
    taken
}

fn read_table(content: &[u8], has_values: bool) -> PackedMap {
    let mut map = PackedMap::with_buckets(content[0].into());
    let mut rest = &content[1..];
    while !rest.is_empty() {
        let key = take_with_length(&mut rest);
        map.insert(key, if has_values { take_with_length(&mut rest) } else { &[] });
    }
    map
}

/// Counts a read in the header of a body. Returns true if the value is hot.
pub fn count_read(header: &mut [u8; BODY_HEADER_BYTES], now: UnixMillis) -> bool {
    let period = ((now.get() / PERIOD_MS) as u8) << COUNT_BITS;
    let earlier_count = if header[1] >> COUNT_BITS << COUNT_BITS == period { header[1] - period } else { 0 };
    let count = (earlier_count + 1).min(HOT_READS_COUNT);
    header[1] = period | count;
    count == HOT_READS_COUNT
}

/// A packed value where it lies.
#[derive(Clone, Copy)]
pub struct PackedValue<'a> {
    pub body: &'a [u8],
    pub origin: &'a Origin,
}

impl<'a> PackedValue<'a> {
    pub fn form(self) -> Form {
        FORMS[usize::from(self.body[0])]
    }

    pub fn content(self) -> &'a [u8] {
        content_of(self.body)
    }

    /// The number of elements, if the value is a collection.
    pub fn collection_len(self) -> Option<u16> {
        split_body(self.body).0[BODY_HEADER_BYTES..].try_into().ok().map(u16::from_le_bytes)
    }

    /// The size of the content without compression.
    pub fn plain_bytes(self) -> usize {
        content_bytes(self.content())
    }

    /// What OBJECT ENCODING answers for the plain value.
    pub fn encoding_name(self, key_bytes: usize, is_raw: bool) -> &'static str {
        match self.form() {
            Form::String => string_encoding_name(key_bytes + self.plain_bytes(), is_raw),
            Form::List | Form::Set | Form::Hash | Form::SortedSet => "listpack",
            Form::IntSet => "intset",
            Form::SetTable | Form::HashTable | Form::OutgrownSet | Form::OutgrownHash => "hashtable",
            Form::OutgrownSortedSet => "skiplist",
            Form::Json | Form::JsonText => "raw",
        }
    }

    pub fn kind(self) -> ValueKind {
        match self.form() {
            Form::String => ValueKind::String,
            Form::List => ValueKind::List,
            Form::IntSet | Form::Set | Form::SetTable | Form::OutgrownSet => ValueKind::Set,
            Form::Hash | Form::HashTable | Form::OutgrownHash => ValueKind::Hash,
            Form::SortedSet | Form::OutgrownSortedSet => ValueKind::SortedSet,
            Form::Json | Form::JsonText => ValueKind::Module(ModuleKind::Json),
        }
    }
}

/// A plain copy of a packed value.
pub enum Unpacked {
    String(Vec<u8>),
    Object(Object),
}

impl Unpacked {
    /// Reads the uncompressed content of a body that [`write_body`] has made.
    pub fn new(form: Form, content: &[u8]) -> Unpacked {
        const OWN: &str = "the content was written from a sound value";
        let outgrown = || Listpack::from_bare(content).with_outgrown(true);
        Unpacked::Object(match form {
            Form::String => return Unpacked::String(content.to_vec()),
            Form::List => List::from_listpack(Listpack::from_bare(content)).into_object(),
            Form::IntSet => Set::from_intset(IntSet::from_packed(content)).into_object(),
            Form::Set => Set::from_listpack(Listpack::from_bare(content)).into_object(),
            Form::SetTable => Set::from_map(read_table(content, false)).into_object(),
            Form::Hash => Hash::from_listpack(Listpack::from_bare(content)).expect(OWN).into_object(),
            Form::HashTable => Hash::from_map(read_table(content, true)).into_object(),
            Form::SortedSet => SortedSet::from_listpack(Listpack::from_bare(content)).into_object(),
            Form::OutgrownSet => Set::from_listpack(outgrown()).into_object(),
            Form::OutgrownHash => Hash::small(outgrown()).into_object(),
            Form::OutgrownSortedSet => SortedSet::from_listpack(outgrown()).into_object(),
            Form::Json => Document::from_packed(content).into_object(),
            Form::JsonText => json::parse(content, Strictness::Stored).expect(OWN).document.into_object(),
        })
    }

    pub fn value(&self) -> Value<'_> {
        match self {
            Unpacked::String(bytes) => Value::String(StringValue::Bytes(bytes)),
            Unpacked::Object(object) => Value::Object(object),
        }
    }

    /// Makes this the value of the entry from which it was unpacked.
    pub fn store(self, entry: &mut EntryBox) {
        let (key_bytes, is_raw) = (entry.borrow().key().len(), entry.borrow().is_raw());
        match self {
            Unpacked::String(bytes) if is_best_embedded(key_bytes, bytes.len()) => {
                entry.set_value(NewValue::Embedded(&bytes), is_raw);
            }
            Unpacked::String(bytes) => entry.set_value(NewValue::Heap(Bytes::from(bytes)), is_raw),
            Unpacked::Object(object) => entry.set_object(object),
        }
    }
}
