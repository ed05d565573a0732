//! Borrowed values, the same for both forms of a document.

use super::container::{Container, Content, Run};
use super::number::parse_float;
use super::{Number, Step, Text, packed};

/// A JSON value where it lies.
#[derive(Clone, Copy, Debug)]
pub enum Json<'a> {
    Null,
    Bool(bool),
    /// The digits of a number from -2^63 to 2^64 - 1 that was written without a point or an exponent.
    Integer(&'a [u8]),
    /// The shortest text of any other number.
    Float(&'a [u8]),
    String(Text<'a>),
    Array(Entries<'a>),
    Object(Entries<'a>),
}

/// The elements of an array, or the members of an object.
#[derive(Clone, Copy, Debug)]
pub enum Entries<'a> {
    Packed { count: u16, bytes: &'a [u8] },
    Large(&'a Container),
}

impl<'a> Json<'a> {
    /// What JSON.TYPE answers.
    pub fn type_name(self) -> &'static str {
        match self {
            Json::Null => "null",
            Json::Bool(_) => "boolean",
            Json::Integer(_) => "integer",
            Json::Float(_) => "number",
            Json::String(_) => "string",
            Json::Array(_) => "array",
            Json::Object(_) => "object",
        }
    }

    pub fn number(self) -> Option<Number> {
        match self {
            Json::Integer(text) => Some(Number::of_integer_text(text)),
            Json::Float(text) => Some(Number::Float(parse_float(text))),
            _ => None,
        }
    }

    /// The element or the member, if there is one.
    #[inline]
    pub fn child(self, step: Step<'_>) -> Option<Json<'a>> {
        match (self, step) {
            (Json::Object(Entries::Packed { bytes, .. }), Step::Name(name)) => {
                packed::find_member(bytes, name.0).map(|(_, value)| packed::decode(value))
            }
            (Json::Array(Entries::Packed { count, bytes }), Step::Index(index)) if index < count.into() => {
                Some(packed::decode(packed::skip(bytes, index)))
            }
            (Json::Object(Entries::Large(container)) | Json::Array(Entries::Large(container)), _) => {
                container.child(step)
            }
            _ => None,
        }
    }

    /// All elements or members, in their order. Other values have none.
    pub fn children(self) -> impl Iterator<Item = (Step<'a>, Json<'a>)> {
        let (entries, is_object) = match self {
            Json::Array(entries) => (entries, false),
            Json::Object(entries) => (entries, true),
            _ => (Entries::EMPTY, false),
        };
        let step = move |index, name| if is_object { Step::Name(name) } else { Step::Index(index) };
        entries.iter(0, is_object).enumerate().map(move |(index, (name, value))| (step(index, name), value))
    }

    /// The length of the text without white space. Goes through a packed value.
    pub fn text_bytes(self) -> usize {
        match self {
            Json::Null | Json::Bool(true) => 4,
            Json::Bool(false) => 5,
            Json::Integer(text) | Json::Float(text) => text.len(),
            Json::String(text) => text.0.len() + 2,
            Json::Array(entries) | Json::Object(entries) => match entries {
                Entries::Packed { bytes, .. } => 1 + packed::text_bytes(bytes).max(1),
                Entries::Large(container) => container.text_bytes(),
            },
        }
    }

    /// About the length of the text, without a look at any entry.
    #[inline]
    pub fn size_bytes(self) -> usize {
        match self {
            Json::Array(Entries::Packed { bytes, .. }) | Json::Object(Entries::Packed { bytes, .. }) => bytes.len() + 2,
            value => value.text_bytes(),
        }
    }

    /// The memory that the value takes in its document, in bytes.
    pub fn memory_bytes(self) -> usize {
        match self {
            Json::Null | Json::Bool(_) => 1,
            Json::Integer(text) | Json::Float(text) => 1 + text.len(),
            Json::String(text) => packed::string_header(text.0.len()).1 + text.0.len(),
            Json::Array(entries) | Json::Object(entries) => match entries {
                Entries::Packed { bytes, .. } => packed::HEADER_BYTES + bytes.len(),
                Entries::Large(container) => container.weight().memory_bytes,
            },
        }
    }
}

impl<'a> Entries<'a> {
    pub const EMPTY: Entries<'static> = Entries::Packed { count: 0, bytes: &[] };

    pub fn len(self) -> usize {
        match self {
            Entries::Packed { count, .. } => count.into(),
            Entries::Large(container) => container.len(),
        }
    }

    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// The elements of an array from the index `first` on.
    pub fn elements(self, first: usize) -> impl Iterator<Item = Json<'a>> {
        self.iter(first, false).map(|(_, value)| value)
    }

    /// The members of an object.
    pub fn members(self) -> impl Iterator<Item = (Text<'a>, Json<'a>)> {
        self.iter(0, true)
    }

    fn iter(self, first: usize, is_object: bool) -> Iter<'a> {
        let (bytes, runs): (&[u8], &[Run]) = match self {
            _ if first >= self.len() => (&[], &[]),
            Entries::Packed { bytes, .. } => (packed::skip(bytes, first), &[]),
            Entries::Large(container) if first == 0 => (&[], container.runs()),
            Entries::Large(container) => {
                let (run, skipped) = container.locate_element(first);
                match &container.runs()[run].content {
                    Content::Packed { bytes, .. } => (packed::skip(bytes, skipped), &container.runs()[run + 1..]),
                    Content::Large { .. } => (&[], &container.runs()[run..]),
                }
            }
        };
        Iter { bytes, runs, is_object }
    }
}

/// Entries with their names, which are empty in an array.
struct Iter<'a> {
    /// What is left of the current run.
    bytes: &'a [u8],
    runs: &'a [Run],
    is_object: bool,
}

impl<'a> Iterator for Iter<'a> {
    type Item = (Text<'a>, Json<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.bytes.is_empty() {
            match &self.runs.split_off_first()?.content {
                Content::Packed { bytes, .. } => self.bytes = bytes,
                Content::Large { name, value } => {
                    return Some((Text(name.as_deref().unwrap_or_default()), value.view()));
                }
            }
        }
        let name = if self.is_object { packed::take_content(&mut self.bytes) } else { &[] };
        Some((Text(name), packed::take_value(&mut self.bytes)))
    }
}
