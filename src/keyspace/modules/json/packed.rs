//! Values as bytes in one allocation.
//!
//! ```text
//! 0lllllll, text               a string of up to 127 bytes, escaped, without its quotes
//! 100lllll, text               an integer
//! 101lllll, text               any other number
//! 0xc0, 0xc1, 0xc2             null, false, true
//! 0xc3, length (4), text       a longer string
//! 0xc4, length (2), count (2), value ...            an array
//! 0xc5, length (2), count (2), (string, value) ...  an object
//! ```
//!
//! A length counts the bytes behind the header, so a reader skips any value in one step. Only this process writes these
//! bytes, and they are never stored.

use std::ops::Range;

use super::view::{Entries, Json};
use super::{Document, PACKED_BYTES_MAX, Span, Text};

pub const SHORT_STRING_BYTES_MAX: usize = 0x7f;
pub const INTEGER: u8 = 0x80;
pub const FLOAT: u8 = 0xa0;
pub const NULL: u8 = 0xc0;
pub const FALSE: u8 = 0xc1;
pub const TRUE: u8 = 0xc2;
pub const STRING: u8 = 0xc3;
pub const ARRAY: u8 = 0xc4;
pub const OBJECT: u8 = 0xc5;

/// Of a longer string, an array and an object.
pub const HEADER_BYTES: usize = 5;

/// The length of the header and of the content of the first value.
#[inline(always)]
fn extent(bytes: &[u8]) -> (usize, usize) {
    match bytes[0] {
        tag @ ..INTEGER => (1, tag.into()),
        tag @ INTEGER..NULL => (1, (tag & 0x1f).into()),
        NULL..=TRUE => (1, 0),
        STRING => (HEADER_BYTES, u32::from_le_bytes([bytes[1], bytes[2], bytes[3], bytes[4]]) as usize),
        _ => (HEADER_BYTES, u16::from_le_bytes([bytes[1], bytes[2]]).into()),
    }
}

/// Takes the first value off `bytes`, and returns its content.
#[inline(always)]
pub fn take_content<'a>(bytes: &mut &'a [u8]) -> &'a [u8] {
    let (header_bytes, content_bytes) = extent(bytes);
    let (content, rest) = bytes[header_bytes..].split_at(content_bytes);
    *bytes = rest;
    content
}

/// Takes the first value off `bytes`.
#[inline(always)]
pub fn take_value<'a>(bytes: &mut &'a [u8]) -> Json<'a> {
    let whole = *bytes;
    let content = take_content(bytes);
    let entries = || Entries::Packed { count: u16::from_le_bytes([whole[3], whole[4]]), bytes: content };
    match whole[0] {
        ..INTEGER | STRING => Json::String(Text(content)),
        INTEGER..FLOAT => Json::Integer(content),
        FLOAT..NULL => Json::Float(content),
        NULL => Json::Null,
        FALSE => Json::Bool(false),
        TRUE => Json::Bool(true),
        ARRAY => Json::Array(entries()),
        _ => Json::Object(entries()),
    }
}

#[inline]
pub fn decode(mut bytes: &[u8]) -> Json<'_> {
    take_value(&mut bytes)
}

/// Takes the first entry off the entries of an array or an object, and returns its bytes.
pub fn take_entry<'a>(bytes: &mut &'a [u8], is_object: bool) -> &'a [u8] {
    let whole = *bytes;
    *bytes = skip(whole, 1 + usize::from(is_object));
    &whole[..whole.len() - bytes.len()]
}

/// The bytes behind so many values.
#[inline]
pub fn skip(mut bytes: &[u8], count: usize) -> &[u8] {
    for _ in 0..count {
        take_content(&mut bytes);
    }
    bytes
}

/// Finds a member among the entries of an object. Returns where it begins, and the bytes from its value on.
#[inline]
pub fn find_member<'a>(entries: &'a [u8], name: &[u8]) -> Option<(usize, &'a [u8])> {
    let mut rest = entries;
    while !rest.is_empty() {
        let start = entries.len() - rest.len();
        let own = take_content(&mut rest);
        // Most names of one length differ at their end, which saves the call of `memcmp`.
        if own.last() == name.last() && own == name {
            return Some((start, rest));
        }
        take_content(&mut rest);
    }
    None
}

/// The bytes that a span has among some entries, and how many entries these are.
pub fn locate(entries: &[u8], span: &Span<'_>) -> (Range<usize>, usize) {
    let offset = |rest: &[u8]| entries.len() - rest.len();
    match span {
        Span::Elements(range) => {
            let first = skip(entries, range.start);
            (offset(first)..offset(skip(first, range.len())), range.len())
        }
        Span::Member(name) => match find_member(entries, name) {
            Some((start, value)) => (start..offset(skip(value, 1)), 1),
            None => (entries.len()..entries.len(), 0),
        },
    }
}

pub fn string_header(length: usize) -> ([u8; HEADER_BYTES], usize) {
    let [a, b, c, d] = u32::try_from(length).expect("a document has less than 4 GiB").to_le_bytes();
    if length <= SHORT_STRING_BYTES_MAX { ([a, 0, 0, 0, 0], 1) } else { ([STRING, a, b, c, d], HEADER_BYTES) }
}

pub fn push_string(escaped: &[u8], out: &mut Vec<u8>) {
    let (header, header_bytes) = string_header(escaped.len());
    out.extend_from_slice(&header[..header_bytes]);
    out.extend_from_slice(escaped);
}

/// The header of an array or an object of up to `PACKED_BYTES_MAX`.
pub fn container_header(is_object: bool, entries_bytes: usize, count: usize) -> [u8; HEADER_BYTES] {
    const _: () = assert!(PACKED_BYTES_MAX <= u16::MAX as usize);
    let ([a, b], [c, d]) = ((entries_bytes as u16).to_le_bytes(), (count as u16).to_le_bytes());
    [if is_object { OBJECT } else { ARRAY }, a, b, c, d]
}

/// The bytes of a value that is no large container.
pub fn encode(value: Json<'_>) -> Box<[u8]> {
    let join = |header: &[u8], content: &[u8]| [header, content].concat().into_boxed_slice();
    match value {
        Json::Null => [NULL].into(),
        Json::Bool(value) => [if value { TRUE } else { FALSE }].into(),
        Json::Integer(text) => join(&[INTEGER | text.len() as u8], text),
        Json::Float(text) => join(&[FLOAT | text.len() as u8], text),
        Json::String(Text(text)) => {
            let (header, header_bytes) = string_header(text.len());
            join(&header[..header_bytes], text)
        }
        Json::Array(Entries::Packed { count, bytes }) | Json::Object(Entries::Packed { count, bytes }) => {
            join(&container_header(matches!(value, Json::Object(_)), bytes.len(), count.into()), bytes)
        }
        Json::Array(Entries::Large(_)) | Json::Object(Entries::Large(_)) => unreachable!("the caller clones these"),
    }
}

/// The bytes of values as entries, each with the name if there is one. `None` if a value is not packed.
pub fn entries_bytes(name: Option<&[u8]>, values: &[Document]) -> Option<usize> {
    let name_bytes = name.map_or(0, |name| string_header(name.len()).1 + name.len());
    values.iter().map(|value| Some(name_bytes + value.as_packed()?.len())).sum()
}

/// Appends packed values as entries.
pub fn push_entries(name: Option<&[u8]>, values: &[Document], out: &mut Vec<u8>) {
    for value in values {
        name.into_iter().for_each(|name| push_string(name, out));
        out.extend_from_slice(value.as_packed().expect("`entries_bytes` has checked it"));
    }
}

/// An array or an object with `values` in place of a span. `None` if that is too large to be packed.
pub fn replaced(container: &[u8], span: &Span<'_>, values: &[Document]) -> Option<Box<[u8]>> {
    let entries = &container[HEADER_BYTES..];
    let (old, old_count) = locate(entries, span);
    let length = entries.len() - old.len() + entries_bytes(span.name(), values)?;
    if HEADER_BYTES + length > PACKED_BYTES_MAX {
        return None;
    }
    let count = usize::from(u16::from_le_bytes([container[3], container[4]])) - old_count + values.len();
    let mut new = Vec::with_capacity(HEADER_BYTES + length);
    new.extend_from_slice(&container_header(container[0] == OBJECT, length, count));
    new.extend_from_slice(&entries[..old.start]);
    push_entries(span.name(), values, &mut new);
    new.extend_from_slice(&entries[old.end..]);
    Some(new.into_boxed_slice())
}

/// The length of the text of some values or entries, with one separator behind each name and each value.
pub fn text_bytes(mut bytes: &[u8]) -> usize {
    let mut sum = 0;
    while let Some(tag) = bytes.first() {
        let (header_bytes, content_bytes) = extent(bytes);
        let (text_bytes, next) = match *tag {
            ..INTEGER | STRING => (content_bytes + 2, header_bytes + content_bytes),
            INTEGER..NULL => (content_bytes, header_bytes + content_bytes),
            NULL | TRUE => (4, 1),
            FALSE => (5, 1),
            // The separator behind its last entry is its closing bracket.
            _ => (1 + usize::from(content_bytes == 0), HEADER_BYTES),
        };
        sum += text_bytes + 1;
        bytes = &bytes[next..];
    }
    sum
}
