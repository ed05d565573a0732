//! Arrays, as Redis 8.8 stores them.
//!
//! ```text
//! array    count, cursor, element ...
//! cursor   0  |  1, the index before the cursor
//! element  index, value
//! value    0, string  |  1, integer (8 bytes)  |  2, double (8 bytes)  |  3, string of at most 7 bytes
//! ```
//!
//! All other numbers are lengths. The elements are written in the order of their indexes, and read in any order.

use super::cursor::{Cursor, Stop, length, string_end};
use super::encode::{Encoder, put_length};
use super::error::RdbError;
use crate::keyspace::listpack::{Digits, Element};
use crate::keyspace::modules::array::{Array, INDEX_MAX, double_of_text, text_of_double};

const STRING: u64 = 0;
const INTEGER: u64 = 1;
const DOUBLE: u64 = 2;
const SHORT_STRING: u64 = 3;

const SHORT_BYTES_MAX: usize = 7;
/// Redis writes the integers of 62 bits in binary, and the others as strings.
const BINARY_INTEGERS: std::ops::Range<i64> = -(1 << 61)..1 << 61;
/// An element takes at least so many bytes: its index, its tag, and the length of its string.
pub(super) const ELEMENT_BYTES_MIN: usize = 3;

const UNKNOWN_CURSOR: &str = "the cursor of an array has an unknown form";
const UNKNOWN_VALUE: &str = "an element of an array has an unknown form";

/// The number of elements of the array at `at`, and where they begin.
pub(super) fn head_end(bytes: &[u8], at: usize) -> Result<(u64, usize), Stop> {
    let (count, at) = length(bytes, at)?;
    match length(bytes, at)? {
        (0, end) => Ok((count, end)),
        (1, at) => Ok((count, length(bytes, at)?.1)),
        _ => Err(Stop::Damage(UNKNOWN_CURSOR)),
    }
}

/// Where the value of an element ends that begins at `at`, whether its bytes are there yet or not.
pub(super) fn value_end(bytes: &[u8], at: usize) -> Result<u64, Stop> {
    match length(bytes, at)? {
        (STRING | SHORT_STRING, at) => string_end(bytes, at),
        (INTEGER | DOUBLE, at) => Ok(at as u64 + 8),
        _ => Err(Stop::Damage(UNKNOWN_VALUE)),
    }
}

/// Reads an array.
pub(super) fn decode(cursor: &mut Cursor<'_>) -> Result<Array, RdbError> {
    const CHECKED_TOGETHER_COUNT: usize = 16;
    let count = cursor.count(ELEMENT_BYTES_MIN)?;
    if count == 0 {
        return Err(cursor.error("an array has no elements"));
    }
    let mut array = begin(cursor)?;
    for number in 0..count {
        if cursor.only_checks() && number.is_multiple_of(CHECKED_TOGETHER_COUNT) {
            array = Array::default();
        }
        read_element(cursor, &mut array)?;
        cursor.count_element();
    }
    Ok(array)
}

/// Reads what stands between the count and the elements. Returns the array that is to take them.
fn begin(cursor: &mut Cursor<'_>) -> Result<Array, RdbError> {
    let mut array = Array::default();
    array.cursor = match cursor.length()? {
        0 => 0,
        1 => read_index(cursor)? + 1,
        _ => return Err(cursor.error(UNKNOWN_CURSOR)),
    };
    Ok(array)
}

/// Reads one element into the array. As in Redis, it replaces an earlier one with the same index.
fn read_element(cursor: &mut Cursor<'_>, array: &mut Array) -> Result<(), RdbError> {
    let index = read_index(cursor)?;
    match cursor.length()? {
        INTEGER => array.set(index, Element::Integer(i64::from_le_bytes(cursor.array()?))),
        DOUBLE => array.set(index, Element::Bytes(&text_of_double(f64::from_le_bytes(cursor.array()?)))),
        tag @ (STRING | SHORT_STRING) => {
            let text = cursor.string()?;
            if tag == SHORT_STRING && text.len() > SHORT_BYTES_MAX {
                return Err(cursor.error("a short string of an array is too long"));
            }
            array.set(index, Element::Bytes(&text))
        }
        _ => return Err(cursor.error(UNKNOWN_VALUE)),
    };
    Ok(())
}

fn read_index(cursor: &mut Cursor<'_>) -> Result<u64, RdbError> {
    let index = cursor.length()?;
    if index <= INDEX_MAX { Ok(index) } else { Err(cursor.error("an index of an array is out of range")) }
}

/// An array that is being written, in parts or at once.
#[derive(Clone, Copy, Debug)]
pub struct ArrayParts {
    count: usize,
    /// The elements below this index are written.
    next_index: u64,
    /// How many bytes compression has saved in the last part.
    pub(super) saved_bytes: usize,
}

impl ArrayParts {
    /// Writes what stands before the elements.
    pub(super) fn begin(array: &Array, out: &mut Vec<u8>) -> ArrayParts {
        put_length(array.count() as u64, out);
        put_length((array.cursor > 0).into(), out);
        if array.cursor > 0 {
            put_length(array.cursor - 1, out);
        }
        ArrayParts { count: array.count(), next_index: 0, saved_bytes: 0 }
    }

    /// Whether this can be the array that was begun with, as far as its size tells.
    pub(super) fn fits(&self, array: &Array) -> bool {
        array.count() == self.count
    }

    /// Writes elements until `out` has about `end` bytes, counted before compression. Returns true if there are more.
    pub(super) fn go_on(&mut self, array: &Array, encoder: &mut Encoder, end: usize, out: &mut Vec<u8>) -> bool {
        self.saved_bytes = 0;
        for (index, value) in array.walk(self.next_index, INDEX_MAX) {
            if out.len() + self.saved_bytes >= end {
                self.next_index = index;
                return true;
            }
            let start = out.len();
            put_length(index, out);
            put_value(value, encoder, out);
            if let Element::Bytes(text) = value {
                self.saved_bytes += text.len().saturating_sub(out.len() - start);
            }
        }
        false
    }
}

/// Appends a value in the form that Redis would choose.
fn put_value(value: Element<'_>, encoder: &mut Encoder, out: &mut Vec<u8>) {
    let (tag, bytes) = match value {
        Element::Integer(integer) if BINARY_INTEGERS.contains(&integer) => (INTEGER, integer.to_le_bytes()),
        Element::Bytes(text) if let Some(double) = double_of_text(text) => (DOUBLE, double.to_le_bytes()),
        _ => {
            let mut digits = Digits::new();
            let text = value.as_bytes(&mut digits);
            put_length(if text.len() <= SHORT_BYTES_MAX { SHORT_STRING } else { STRING }, out);
            return encoder.string(text, out);
        }
    };
    put_length(tag, out);
    out.extend_from_slice(&bytes);
}
