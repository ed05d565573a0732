//! Values and auxiliary records of modules. `keyspace::modules` has the table of the types that a node can hold.
//!
//! ```text
//! value    id, field ..., 0
//! record   id, field (before or behind the keys), field ..., 0
//! id       a length: nine characters of six bits for the name, then ten bits for the version
//! field    1 or 2, length  |  3, float (4 bytes)  |  4, double (8 bytes)  |  5, string
//! ```

use std::borrow::Cow;

use super::blob::BlobWriter;
use super::cursor::{Cursor, Stop, expanded_length, length, string_end};
use super::encode::{Encoder, put_length};
use super::error::RdbError;
use super::feed::STEP_BYTES;
use super::file::INDEXES_FACT;
use super::unsupported;
use crate::base::lzf::Compressor;
use crate::keyspace::Object;
use crate::keyspace::modules::{Blob, BlobPlace, Damage, Field, FieldSource, ModuleKind, ModuleValue};
use crate::keyspace::search::{PeerRecord, read_peer_definitions};

const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
const VERSION_BITS: u32 = 10;

const END: u8 = 0;
const SIGNED: u8 = 1;
const UNSIGNED: u8 = 2;
const FLOAT: u8 = 3;
const DOUBLE: u8 = 4;
const STRING: u8 = 5;

const UNKNOWN_FIELD: &str = "a field of a module has an unknown form";
const UNEXPECTED_FIELD: &str = "a field of a module is damaged, or not the one that its type has there";

/// A shorter blob of a large value is not worth compressing.
const COMPRESSED_BYTES_MIN: usize = 32;

/// The name and the version of a module's type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TypeId(pub u64);

impl TypeId {
    fn of(kind: ModuleKind) -> TypeId {
        let digit = |letter| LETTERS.iter().position(|own| *own == letter).expect("names have these letters") as u64;
        let name = kind.info().name.bytes().fold(0, |name, letter| name << 6 | digit(letter));
        TypeId(name << VERSION_BITS | u64::from(kind.info().version))
    }

    fn letters(self) -> [u8; 9] {
        std::array::from_fn(|index| LETTERS[(self.0 >> (58 - 6 * index)) as usize & 0x3f])
    }

    pub fn name(self) -> String {
        self.letters().into_iter().map(char::from).collect()
    }

    pub fn version(self) -> u16 {
        (self.0 % (1 << VERSION_BITS)) as u16
    }

    /// The type, if a node can read this version of it.
    pub fn kind(self) -> Option<ModuleKind> {
        ModuleKind::named(&self.letters()).filter(|kind| kind.reads(self.version()))
    }
}

/// Where the field at `at` ends, whether its bytes are there yet or not, and whether it is the 0 behind the last one.
pub(super) fn field_end(bytes: &[u8], at: usize) -> Result<(u64, bool), Stop> {
    let next = at + 1;
    let tag = *bytes.get(at).ok_or(Stop::More(next as u64))?;
    let end = match tag {
        END => next as u64,
        SIGNED | UNSIGNED => length(bytes, next)?.1 as u64,
        FLOAT => next as u64 + 4,
        DOUBLE => next as u64 + 8,
        STRING => string_end(bytes, next)?,
        _ => return Err(Stop::Damage(UNKNOWN_FIELD)),
    };
    Ok((end, tag == END))
}

/// About the size of a stored value once its strings are expanded, as far as its fields are sound.
pub(super) fn expanded_bytes(value: &[u8]) -> u64 {
    let (mut at, mut sum) = (length(value, 0).map_or(value.len(), |(_, end)| end), value.len() as u64);
    while let Ok((end, false)) = field_end(value, at) {
        if value[at] == STRING {
            sum = sum.saturating_add(expanded_length(value, at + 1).unwrap_or(0));
        }
        at = (end as usize).min(value.len());
    }
    sum
}

/// Reads fields up to their end. Returns them, and the contents of the blobs among them.
pub(super) fn read_fields<'a>(cursor: &mut Cursor<'a>) -> Result<(Vec<Field>, Blobs<'a>), RdbError> {
    let (mut fields, mut blobs) = (Vec::new(), Vec::new());
    loop {
        fields.push(match cursor.byte()? {
            END => return Ok((fields, blobs)),
            SIGNED | UNSIGNED => Field::Unsigned(cursor.length()?),
            FLOAT => Field::Double(f32::from_le_bytes(cursor.array()?).into()),
            DOUBLE => Field::Double(f64::from_le_bytes(cursor.array()?)),
            STRING => Field::Blob(blobs.push_mut(cursor.blob()?).len()),
            _ => return Err(cursor.error(UNKNOWN_FIELD)),
        });
        cursor.count_element();
    }
}

/// Reads an auxiliary record. A module without data writes only zeros, such as its number of search indexes.
///
/// Returns the name and the value of the auxiliary field that stands for the record. For the search indexes of Redis, that is
/// the field of a node's own indexes. With `passes_indexes`, it is [`unsupported::PEER_INDEXES_FACT`], also for those of Valkey.
///
/// # Errors
/// The record is damaged, or has other data.
pub(super) fn read_record(
    cursor: &mut Cursor<'_>,
    passes_indexes: bool,
) -> Result<Option<(&'static str, Vec<u8>)>, RdbError> {
    const NAME_BYTES_MAX: usize = 4096;
    let id = TypeId(cursor.length()?);
    let name = id.name();
    let (fields, blobs) = read_fields(cursor)?;
    let refusal = || RdbError::new(0, unsupported::refusal_of_record(&name));
    let read = |record, blobs: Blobs<'_>| {
        let blobs = blobs.into_iter().map(Blob::into_vec);
        read_peer_definitions(record, id.version(), &fields, blobs).ok_or_else(refusal)
    };
    Ok(Some(match name.as_str() {
        _ if fields.iter().skip(1).all(|field| matches!(field, Field::Unsigned(0) | Field::Blob(0))) => {
            return Ok(None);
        }
        unsupported::REDIS_INDEXES if passes_indexes => {
            let short = blobs.into_iter().filter(|blob| blob.len() <= NAME_BYTES_MAX);
            (unsupported::PEER_INDEXES_FACT, short.map(Blob::into_vec).collect::<Vec<_>>().join(&0))
        }
        unsupported::VALKEY_INDEXES if passes_indexes => (unsupported::PEER_INDEXES_FACT, Vec::new()),
        unsupported::REDIS_INDEXES => (INDEXES_FACT, read(PeerRecord::Indexes, blobs)?),
        unsupported::REDIS_DICTIONARIES => (INDEXES_FACT, read(PeerRecord::Dictionaries, blobs)?),
        _ => return Err(refusal()),
    }))
}

/// The strings among the fields of a value.
type Blobs<'a> = Vec<Blob<'a>>;

fn expect_tag(cursor: &mut Cursor<'_>, tag: u8) -> Result<(), Damage> {
    if cursor.byte().is_ok_and(|own| own == tag) { Ok(()) } else { Err(UNEXPECTED_FIELD) }
}

impl FieldSource for Cursor<'_> {
    fn unsigned(&mut self) -> Result<u64, Damage> {
        expect_tag(self, UNSIGNED)?;
        self.length().map_err(|_| UNEXPECTED_FIELD)
    }

    fn double(&mut self) -> Result<f64, Damage> {
        expect_tag(self, DOUBLE)?;
        self.array().map(f64::from_le_bytes).map_err(|_| UNEXPECTED_FIELD)
    }

    fn blob(&mut self) -> Result<Cow<'_, [u8]>, Damage> {
        expect_tag(self, STRING)?;
        self.string().map_err(|_| UNEXPECTED_FIELD)
    }

    fn end(&mut self) -> Result<(), Damage> {
        expect_tag(self, END)
    }

    fn rest_bytes(&self) -> usize {
        self.rest_bytes_max()
    }
}

/// Reads a value.
pub(super) fn decode(cursor: &mut Cursor<'_>) -> Result<Object, RdbError> {
    let start = cursor.clone();
    let id = TypeId(cursor.length()?);
    let kind = id.kind().ok_or_else(|| start.error("the type of a module is not supported"))?;
    let budget_bytes = if cursor.can_pause() { STEP_BYTES } else { usize::MAX };
    if let Some(mut loader) = kind.record_loader(id.version()) {
        return in_steps(cursor, |cursor| loader.go_on(cursor, budget_bytes).map_err(|reason| cursor.error(reason)));
    }
    let (fields, mut blobs) = read_fields(cursor)?;
    let mut loader = kind.loader(&fields).map_err(|reason| start.error(reason))?;
    in_steps(cursor, |_| loader.go_on(&mut blobs, budget_bytes).map_err(|reason| start.error(reason)))
}

/// Repeats `step` until it has the value, with pauses in between.
fn in_steps<'a>(
    cursor: &mut Cursor<'a>,
    mut step: impl FnMut(&mut Cursor<'a>) -> Result<Option<Object>, RdbError>,
) -> Result<Object, RdbError> {
    loop {
        match step(cursor)? {
            Some(object) => return Ok(object),
            None => cursor.pause(),
        }
    }
}

/// Appends a field, of a blob without its length and content.
fn put_field(field: Field, out: &mut Vec<u8>) {
    match field {
        Field::Unsigned(number) => {
            out.push(UNSIGNED);
            put_length(number, out);
        }
        Field::Double(number) => {
            out.push(DOUBLE);
            out.extend_from_slice(&number.to_le_bytes());
        }
        Field::Blob(_) => out.push(STRING),
    }
}

impl Encoder {
    /// Writes a value at once. Its blobs are compressed like other strings.
    pub(super) fn module_value(&mut self, value: &ModuleValue, out: &mut Vec<u8>) {
        put_length(TypeId::of(value.kind()).0, out);
        let mut blobs_count = 0;
        for field in value.fields().into_iter().chain((0..).map_while(|number| value.record(number)).flatten()) {
            put_field(field, out);
            if let Field::Blob(length) = field {
                let mut blob = Vec::with_capacity(length);
                value.write_blob(blobs_count, &mut BlobPlace::new(), usize::MAX, &mut blob);
                self.string(&blob, out);
                blobs_count += 1;
            }
        }
        out.push(END);
    }
}

/// A large value that is being written in parts.
#[derive(Clone, Debug)]
pub struct ModuleParts {
    fields: std::vec::IntoIter<Field>,
    records_count: usize,
    blobs_count: usize,
    /// The last blob, unless that is complete.
    blob: Option<Box<BlobWriter>>,
    compresses: bool,
    /// How many bytes the last part has given to the compressor.
    pub(super) compressor_input_bytes: usize,
    stored_bytes: usize,
}

impl ModuleParts {
    pub(super) fn begin(value: &ModuleValue, compresses: bool, out: &mut Vec<u8>) -> ModuleParts {
        put_length(TypeId::of(value.kind()).0, out);
        ModuleParts {
            fields: value.fields().into_iter(),
            records_count: 0,
            blobs_count: 0,
            blob: None,
            compresses,
            compressor_input_bytes: 0,
            stored_bytes: value.stored_bytes(),
        }
    }

    /// Whether this can be the value that was begun with, as far as its size tells.
    pub(super) fn fits(&self, value: &ModuleValue) -> bool {
        value.stored_bytes() == self.stored_bytes
    }

    /// Writes until `out` and the input of the compressor together have about `end` bytes. Returns true if there is more.
    pub(super) fn go_on(
        &mut self,
        value: &ModuleValue,
        compressor: &mut Compressor,
        end: usize,
        out: &mut Vec<u8>,
    ) -> bool {
        self.compressor_input_bytes = 0;
        while out.len() + self.compressor_input_bytes < end {
            if let Some(blob) = &mut self.blob {
                let number = self.blobs_count - 1;
                let source = |place: &mut BlobPlace, end, out: &mut Vec<u8>| value.write_blob(number, place, end, out);
                let (input_bytes, is_complete) = blob.step(&source, compressor, end, out);
                self.compressor_input_bytes += input_bytes;
                if is_complete {
                    self.blob = None;
                }
                continue;
            }
            let Some(field) = self.fields.next() else {
                let Some(record) = value.record(self.records_count) else {
                    out.push(END);
                    return false;
                };
                self.fields = record.into_iter();
                self.records_count += 1;
                continue;
            };
            put_field(field, out);
            if let Field::Blob(length) = field {
                let compresses = self.compresses && length >= COMPRESSED_BYTES_MIN;
                self.blob = Some(Box::new(BlobWriter::begin(length, compresses, out)));
                self.blobs_count += 1;
            }
        }
        true
    }
}
