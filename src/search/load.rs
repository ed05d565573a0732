//! Reads values of a document for a row or a reply.

use super::codec::{Reader, put_bytes, put_number};
use super::document::{Document, Item, KeyType};
use super::schema::{Definition, FieldKind};
use super::text::lowercase;
use super::value::{Value, format_exactly, parse_number};

/// How one value is read.
#[derive(Clone, Debug)]
pub struct Load {
    /// The name of a hash's field, or a JSON path.
    pub path: Box<[u8]>,
    /// The field of a hash is read as a number.
    pub is_numeric: bool,
    pub is_lowercased: bool,
    /// Dialect 3: the value is a JSON array of all that the path selects, and not only the first of that.
    pub selects_all: bool,
}

impl Load {
    pub fn of_path(path: &[u8]) -> Load {
        Load { path: path.into(), is_numeric: false, is_lowercased: false, selects_all: false }
    }

    /// For a field of the index with this name, or else for this path.
    pub fn named(definition: &Definition, name: &[u8]) -> Load {
        match definition.field_named(name).map(|index| &definition.fields[index]) {
            Some(field) => Load { is_numeric: field.kind == FieldKind::Numeric, ..Load::of_path(&field.path) },
            // As in Redis, only a path with its root names a value of a JSON document.
            None if definition.key_type == KeyType::Json && !name.starts_with(b"$") => Load::of_path(b""),
            None => Load::of_path(name),
        }
    }

    pub fn value(&self, document: &dyn Document) -> Value {
        let mut value = Value::Missing;
        self.read(document, &mut |text, is_number| {
            value = match text {
                None => Value::Null,
                Some(text) if is_number && let Some(number) = parse_number(text) => Value::Number(number),
                Some(text) if self.is_lowercased => Value::Text(lowercase(text).into()),
                Some(text) => text.into(),
            };
        });
        value
    }

    /// Calls `take` unless the value is missing: with its text or `None` for null, and with whether it is meant as a number.
    fn read(&self, document: &dyn Document, take: &mut dyn FnMut(Option<&[u8]>, bool)) {
        if self.selects_all {
            let mut text = vec![b'['];
            document.write_json(&self.path, &mut text);
            text.push(b']');
            return if text.len() > 2 {
                take(Some(&text), false)
            };
        }
        let mut is_first = true;
        document.select(&self.path, &mut |item| match item {
            _ if !std::mem::take(&mut is_first) => {}
            Item::Text(text) => take(Some(text), self.is_numeric),
            Item::Number(text) => take(Some(text), true),
            Item::Bool(flag) => take(Some(if flag { b"1" } else { b"0" }), true),
            Item::Null => take(None, false),
            Item::Array(composite) | Item::Object(composite) => take(Some(&composite.to_json()), false),
        });
    }
}

/// The fields of a document that a reply shows.
#[derive(Clone, Debug, Default)]
pub struct Content {
    /// Each with the name that it is shown under.
    pub fields: Vec<(Box<[u8]>, Load)>,
    /// All fields of a hash follow, except the one that is its payload.
    pub has_whole_hash: bool,
}

impl Content {
    /// All of a document. `selects_all` is that of [`Load`].
    pub fn whole(key_type: KeyType, selects_all: bool) -> Content {
        match key_type {
            KeyType::Hash => Content { fields: Vec::new(), has_whole_hash: true },
            KeyType::Json => Content {
                fields: vec![(b"$"[..].into(), Load { selects_all, ..Load::of_path(b"$") })],
                has_whole_hash: false,
            },
        }
    }

    /// Returns the names and values in one allocation, which [`unpack`] reads. No number loses a digit.
    pub fn pack(&self, definition: &Definition, document: &dyn Document) -> Value {
        let mut out = Vec::with_capacity(256);
        let mut put = |name: &[u8], value: Option<&[u8]>| {
            put_bytes(name, &mut out);
            put_number(value.map_or(0, |value| value.len() as u64 + 1), &mut out);
            out.extend_from_slice(value.unwrap_or_default());
        };
        for (name, load) in &self.fields {
            load.read(document, &mut |text, is_number| {
                let fraction =
                    text.filter(|text| is_number && !text.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'-')));
                put(name, fraction.and_then(parse_number).map(format_exactly).as_ref().map(String::as_bytes).or(text));
            });
        }
        if self.has_whole_hash {
            document.for_each_field(&mut |name, value| {
                if definition.payload_path.as_deref() != Some(name) {
                    put(name, Some(value));
                }
            });
        }
        Value::Text(out.into())
    }
}

/// The names and values that [`Content::pack`] has put together. `None` stands for null.
pub fn unpack(packed: &Value) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> + Clone {
    let mut reader = Reader(if let Value::Text(bytes) = packed { bytes } else { &[] });
    std::iter::from_fn(move || {
        let name = reader.bytes()?;
        match usize::try_from(reader.number()?).ok()?.checked_sub(1) {
            Some(length) => Some((name, Some(reader.0.split_off(..length)?))),
            None => Some((name, None)),
        }
    })
}
