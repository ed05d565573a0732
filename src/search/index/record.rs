//! Takes from a document the values that an index wants, and checks them.

use std::hash::{BuildHasher, Hasher};
use std::ops::Range;

use super::expiries::Expiry;
use crate::base::geo::Position;
use crate::base::hash::SeededState;
use crate::search::document::{Composite, Document, Item, KeyType};
use crate::search::error::Quoted;
use crate::search::load::{Load, language_of};
use crate::search::schema::{Definition, FieldKind, Filter};
use crate::search::text::Language;
use crate::search::value::{Value, parse_number};
use crate::search::vectors::VectorFormat;

/// The most bytes of one document that are indexed.
const BYTES_MAX: usize = 64 << 20;

/// One value of a field.
#[derive(Clone, Debug)]
pub enum Piece {
    /// A text, tags or a vector, at this place of `Record::bytes`.
    Bytes(Range<usize>),
    Number(f64),
    /// The field is there, and has no value: it is null, or an empty array.
    Nothing,
}

/// Why a document is not in an index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The index does not want it, or it does not exist.
    Unwanted,
    /// The field with this index has a value that does not fit its type.
    Invalid(usize, String),
}

/// The values of one document.
#[derive(Debug, Default)]
pub struct Record {
    /// With the indexes of their fields, in that order.
    pub pieces: Vec<(usize, Piece)>,
    pub bytes: Vec<u8>,
    pub score: f64,
    /// That of LANGUAGE_FIELD, if the document names a known one.
    pub language: Option<Language>,
    pub expiry: Option<Expiry>,
}

impl Record {
    /// Reads a document.
    ///
    /// # Errors
    /// The document does not belong in the index.
    pub fn of(definition: &Definition, key: &[u8], document: &dyn Document) -> Result<Record, Rejection> {
        let of_field = document.field_expiry().filter(|time| document.expiry().is_none_or(|of_key| *time < of_key));
        let expiry = of_field.map(Expiry::Field).or(document.expiry().map(Expiry::Key));
        let mut record =
            Record { pieces: Vec::with_capacity(definition.fields.len().min(16)), expiry, ..Record::default() };
        record.read(definition, key, document).map(|()| record)
    }

    /// The texts or vectors of the field with this index.
    pub fn bytes_of(&self, field: usize) -> impl Iterator<Item = &[u8]> {
        self.pieces.iter().filter_map(move |(own, piece)| match piece {
            Piece::Bytes(range) if *own == field => Some(&self.bytes[range.clone()]),
            _ => None,
        })
    }

    /// Allocated bytes, about.
    pub fn memory_bytes(&self) -> usize {
        self.bytes.capacity() + size_of_val(&self.pieces[..])
    }

    /// The bytes of its indexed texts and tags. A text counts several times if each word needs its stem or its sound.
    pub fn text_cost(&self, definition: &Definition) -> usize {
        const DERIVING_FACTOR: usize = 4;
        let cost = |(field, piece): &(usize, Piece)| {
            let (field, Piece::Bytes(range)) = (&definition.fields[*field], piece) else { return 0 };
            match field.kind {
                _ if !field.is_indexed => 0,
                FieldKind::Text { has_stems, has_sounds, .. }
                    if has_sounds || has_stems && definition.language_path.is_some() =>
                {
                    DERIVING_FACTOR * range.len()
                }
                FieldKind::Text { .. } | FieldKind::Tag { .. } => range.len(),
                _ => 0,
            }
        };
        self.pieces.iter().map(cost).sum()
    }

    fn read(&mut self, definition: &Definition, key: &[u8], document: &dyn Document) -> Result<(), Rejection> {
        if definition.filter.as_ref().is_some_and(|filter| excludes(filter, definition, key, document)) {
            return Err(Rejection::Unwanted);
        }
        let own_score = definition.score_path.as_ref().and_then(|path| Load::of_path(path).value(document).number());
        self.score = own_score.filter(|score| score.is_finite()).unwrap_or(definition.score);
        self.language = language_of(definition, document);
        for (index, field) in definition.fields.iter().enumerate() {
            let mut outcome = Ok(());
            document.select(&field.path, &mut |item| {
                if outcome.is_ok() {
                    outcome = self.add(index, field.kind, definition.key_type, item, true);
                }
            });
            outcome.map_err(|reason| Rejection::Invalid(index, reason))?;
        }
        Ok(())
    }

    /// Equal for records with the same values, whatever their expiries, on all cores of a node.
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = SeededState::default().build_hasher();
        self.language.iter().for_each(|language| hasher.write(language.name().as_bytes()));
        hasher.write(&self.bytes);
        hasher.write_u64(self.score.to_bits());
        for (field, piece) in &self.pieces {
            let (kind, number) = match piece {
                Piece::Bytes(range) => (0, range.end as u64),
                Piece::Number(number) => (1, number.to_bits()),
                Piece::Nothing => (2, 0),
            };
            hasher.write_u128(u128::from(number) << 64 | (*field as u128) << 2 | kind);
        }
        hasher.finish()
    }

    fn add(
        &mut self,
        field: usize,
        kind: FieldKind,
        key_type: KeyType,
        item: Item<'_>,
        may_be_array: bool,
    ) -> Result<(), String> {
        let is_hash = key_type == KeyType::Hash;
        let piece = match (kind, item) {
            (_, Item::Null) if may_be_array => Piece::Nothing,
            (_, Item::Null) => return Ok(()),
            (FieldKind::Text { .. } | FieldKind::Tag { .. }, Item::Text(text)) => self.copy(text)?,
            (FieldKind::Tag { .. }, Item::Bool(flag)) => self.copy(if flag { b"true" } else { b"false" })?,
            (FieldKind::Numeric, Item::Number(text)) => read_number(text)?,
            (FieldKind::Numeric, Item::Text(text)) if is_hash => read_number(text)?,
            (FieldKind::Geo, Item::Text(text)) => read_place(text)?,
            (FieldKind::Vector(vector), Item::Text(bytes)) if is_hash => match vector.format.bytes() {
                expected if expected == bytes.len() => self.copy(bytes)?,
                expected => {
                    return Err(format!(
                        "Could not add vector with blob size {} (expected size {expected})",
                        bytes.len()
                    ));
                }
            },
            (FieldKind::Vector(vector), Item::Array(elements)) => self.read_vector(vector.format, elements)?,
            (_, Item::Array(elements)) if may_be_array => {
                let mut outcome = Ok(());
                elements.for_each(&mut |element| {
                    if outcome.is_ok() {
                        outcome = self.add(field, kind, key_type, element, false);
                    }
                });
                outcome.map(|()| Piece::Nothing)?
            }
            _ => return Err(format!("Invalid JSON type: {} cannot be indexed as {}", type_name(item), kind.name())),
        };
        self.pieces.push((field, piece));
        Ok(())
    }

    fn copy(&mut self, bytes: &[u8]) -> Result<Piece, String> {
        let start = self.bytes.len();
        if start + bytes.len() > BYTES_MAX {
            return Err(format!("The indexed fields have more than {BYTES_MAX} bytes"));
        }
        self.bytes.extend_from_slice(bytes);
        Ok(Piece::Bytes(start..self.bytes.len()))
    }

    fn read_vector(&mut self, format: VectorFormat, elements: &dyn Composite) -> Result<Piece, String> {
        let start = self.bytes.len();
        let mut count = 0;
        let mut are_valid = true;
        elements.for_each(&mut |element| {
            count += 1;
            let number = if let Item::Number(text) = element { parse_number(text) } else { None };
            are_valid &= count > format.dimensions
                || number.is_some_and(|number| format.element.encode(number, &mut self.bytes));
        });
        match () {
            () if count != format.dimensions => {
                Err(format!("Invalid vector length. Expected {}, got {count}", format.dimensions))
            }
            () if !are_valid => Err(format!("Invalid vector element for the type {}", format.element.name())),
            () => Ok(Piece::Bytes(start..self.bytes.len())),
        }
    }
}

fn excludes(filter: &Filter, definition: &Definition, key: &[u8], document: &dyn Document) -> bool {
    let value = |name: &[u8]| if name == b"__key" { key.into() } else { Load::named(definition, name).value(document) };
    let row: Vec<Value> = filter.columns.iter().map(|name| value(name)).collect();
    filter.expression.excludes(&row)
}

fn read_number(text: &[u8]) -> Result<Piece, String> {
    // The sum has no negative zero.
    parse_number(text)
        .map(|number| Piece::Number(number + 0.0))
        .ok_or_else(|| format!("Invalid numeric value: '{}'", Quoted(text)))
}

/// Reads `longitude,latitude`. A blank may stand for the comma.
fn read_place(text: &[u8]) -> Result<Piece, String> {
    let position = text
        .iter()
        .position(|byte| matches!(byte, b',' | b' '))
        .and_then(|at| Position::new(parse_number(&text[..at])?, parse_number(&text[at + 1..])?));
    position
        .map(|position| Piece::Number(position.score()))
        .ok_or_else(|| format!("Invalid geo string: '{}'", Quoted(text)))
}

fn type_name(item: Item<'_>) -> &'static str {
    match item {
        Item::Text(_) => "a string",
        Item::Number(_) => "a number",
        Item::Bool(_) => "a boolean",
        Item::Null => "null",
        Item::Array(_) => "an array in an array",
        Item::Object(_) => "an object",
    }
}
