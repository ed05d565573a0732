//! Reads values of a document for a row or a reply.

use std::borrow::Cow;

use super::codec::{Reader, put_bytes, put_number};
use super::document::{Document, Item, KeyType};
use super::markup::Markup;
use super::schema::{Definition, FieldKind};
use super::text::{Language, lowercase};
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

    /// The value as a text, in which no number has lost a digit.
    pub fn stored_value(&self, document: &dyn Document) -> Value {
        let mut value = Value::Missing;
        self.read(document, &mut |text, is_number| {
            value = text.map_or(Value::Null, |text| (*shown(text, is_number)).into())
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

/// The language that a document names in LANGUAGE_FIELD, if it is a known one.
pub fn language_of(definition: &Definition, document: &dyn Document) -> Option<Language> {
    let Value::Text(name) = Load::of_path(definition.language_path.as_ref()?).value(document) else { return None };
    Language::named(&name).ok()
}

/// As in Redis, a number with a fraction or an exponent gets its shortest form.
fn shown(text: &[u8], is_number: bool) -> Cow<'_, [u8]> {
    let is_fraction = is_number && !text.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'-'));
    let number = is_fraction.then(|| parse_number(text)).flatten();
    number.map_or(text.into(), |number| format_exactly(number).into_bytes().into())
}

/// The fields of a document that a reply shows.
#[derive(Clone, Debug, Default)]
pub struct Content {
    /// Each with the name that it is shown under.
    pub fields: Vec<(Box<[u8]>, Load)>,
    /// All fields of a hash follow, except the one that is its payload.
    pub has_whole_hash: bool,
    /// HIGHLIGHT and SUMMARIZE.
    pub markup: Option<Box<Markup>>,
}

impl Content {
    /// All of a document. `selects_all` is that of [`Load`].
    pub fn whole(key_type: KeyType, selects_all: bool) -> Content {
        match key_type {
            KeyType::Hash => Content { has_whole_hash: true, ..Content::default() },
            KeyType::Json => Content {
                fields: vec![(b"$"[..].into(), Load { selects_all, ..Load::of_path(b"$") })],
                ..Content::default()
            },
        }
    }

    /// Returns the names and values in one allocation, which [`unpack`] reads. No number loses a digit.
    pub fn pack(&self, definition: &Definition, document: &dyn Document) -> Value {
        let mut out = Vec::with_capacity(256);
        let markup = self.markup.as_ref().map(|markup| (markup, language_of(definition, document)));
        let mut effort = 0;
        let mut put = |name: &[u8], path: Option<&[u8]>, value: Option<&[u8]>| {
            let marked =
                markup.and_then(|(markup, language)| markup.apply(definition, path?, value?, language, &mut effort));
            let value = marked.as_deref().or(value);
            put_bytes(name, &mut out);
            put_number(value.map_or(0, |value| value.len() as u64 + 1), &mut out);
            out.extend_from_slice(value.unwrap_or_default());
        };
        for (name, load) in &self.fields {
            // Marks would break the JSON text of an array.
            let path = (!load.selects_all).then_some(&*load.path);
            load.read(document, &mut |text, is_number| {
                put(name, path, text.map(|text| shown(text, is_number)).as_deref())
            });
        }
        if self.has_whole_hash {
            document.for_each_field(&mut |name, value| {
                if definition.payload_path.as_deref() != Some(name) {
                    put(name, Some(name), Some(value));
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
