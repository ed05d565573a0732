//! Hashes that share their field names, as Redis 8.10 stores them. They are read as plain hashes.
//!
//! ```text
//! opcode 242   id, count, name ...                 a template, before the keys that use it
//! type 30      a listpack of (id, value ...)       in files
//! type 32      id, value ...
//! type 29      names, a listpack of (id, value ...)   in payloads
//! type 31      names, value ...
//! names        0 and a listpack  |  1, count, name ...
//! ```

use super::cursor::Cursor;
use super::encode::put_length;
use super::error::RdbError;
use super::types::{HASH_NAMED_LISTPACK, HASH_TEMPLATE_LISTPACK};
use crate::base::hash::HashMap;
use crate::base::immutable::Immutable;
use crate::keyspace::listpack::Listpack;

const UNKNOWN: &str = "a hash has a template that the file has not defined";

/// Names or values.
type Texts = Vec<Vec<u8>>;

/// The templates of a file so far, by their ids. A clone is cheap.
#[derive(Clone, Default)]
pub(super) struct Templates(Immutable<HashMap<u64, Immutable<Texts>>>);

impl Templates {
    /// Reads what follows the opcode of a template.
    pub fn define(&mut self, cursor: &mut Cursor<'_>) -> Result<(), RdbError> {
        let (id, count) = (cursor.length()?, cursor.count(1)?);
        let names = Immutable::new(strings(cursor, count)?);
        if self.0.is_shared() {
            self.0 = Immutable::new(HashMap::clone(&self.0));
        }
        self.0.get_mut().expect("it has just been copied").insert(id, names);
        Ok(())
    }

    /// How many fields the template has. `None` if it is not defined.
    pub fn fields_count(&self, id: u64) -> Option<usize> {
        self.0.get(&id).map(|names| names.len())
    }

    /// Turns a value of a file, of one of its two types, into the bytes of a plain hash.
    pub fn expand(&self, kind: u8, value: &[u8]) -> Result<Vec<u8>, RdbError> {
        let cursor = &mut Cursor::new(value);
        let names_of = |id| self.0.get(&id).ok_or_else(|| RdbError::new(0, UNKNOWN));
        if kind == HASH_TEMPLATE_LISTPACK {
            let (id, values) = packed_values(cursor)?;
            return plain_hash(names_of(id)?, &values);
        }
        let names = names_of(cursor.length()?)?;
        plain_hash(names, &strings(cursor, names.len())?)
    }
}

/// Turns a value of a payload, of one of its two types, into the bytes of a plain hash.
pub(super) fn expand_named(kind: u8, cursor: &mut Cursor<'_>) -> Result<Vec<u8>, RdbError> {
    let names = match cursor.length()? {
        0 => listpack(cursor)?.iter().map(|name| name.to_vec()).collect(),
        1 => cursor.count(1).and_then(|count| strings(cursor, count))?,
        _ => return Err(cursor.error("the field names of a hash have an unknown form")),
    };
    let values = if kind == HASH_NAMED_LISTPACK { packed_values(cursor)?.1 } else { strings(cursor, names.len())? };
    plain_hash(&names, &values)
}

fn strings(cursor: &mut Cursor<'_>, count: usize) -> Result<Texts, RdbError> {
    (0..count).map(|_| Ok(cursor.string()?.into_owned())).collect()
}

fn listpack(cursor: &mut Cursor<'_>) -> Result<Listpack, RdbError> {
    let listpack = Listpack::from_bytes(cursor.string()?.into_owned());
    listpack.map(Listpack::into_canonical).map_err(|_| cursor.error("a listpack is damaged"))
}

/// The id and the values in a listpack.
fn packed_values(cursor: &mut Cursor<'_>) -> Result<(u64, Texts), RdbError> {
    let listpack = listpack(cursor)?;
    let mut elements = listpack.iter();
    let id = elements.next().and_then(|id| id.integer()).ok_or_else(|| cursor.error(UNKNOWN))?;
    Ok((id.cast_unsigned(), elements.map(|value| value.to_vec()).collect()))
}

fn plain_hash(names: &[Vec<u8>], values: &[Vec<u8>]) -> Result<Vec<u8>, RdbError> {
    if names.len() != values.len() {
        return Err(RdbError::new(0, "a hash has another number of values than of field names"));
    }
    let mut bytes = Vec::new();
    put_length(names.len() as u64, &mut bytes);
    for text in names.iter().zip(values).flat_map(|(name, value)| [name, value]) {
        put_length(text.len() as u64, &mut bytes);
        bytes.extend_from_slice(text);
    }
    Ok(bytes)
}
