//! Values to JSON, table by table, with what is open kept on Lua's stack.
//!
//! Called by the table's `encode`. No recursion, and no more than `RESULT_BYTES_MAX` and `Visits` allow: tables that
//! name each other can stand for any amount of text.

use super::{ARRAY_MARK, FIRST_DEPTH, InvalidNumbers, Settings, number};
use crate::script::native::{Failure, Progress, RESULT_BYTES_MAX, STACK_SLOTS, Visits, to_i32};
use crate::script::stack::{Item, Stack};

/// Most texts need no more room.
const FIRST_CAPACITY_BYTES: usize = 256;
/// A table, a key and a value.
const SLOTS_WANTED: i32 = 3;

/// Removes the value on top of the stack, and returns its text.
pub(super) fn encode(stack: &mut Stack<'_>, settings: &Settings, progress: &Progress) -> Result<Vec<u8>, Failure> {
    let (out, open) = (Vec::with_capacity(FIRST_CAPACITY_BYTES), Vec::with_capacity(FIRST_DEPTH));
    let mut encoder = Encoder { stack, settings, out, open, used: 1, visits: Visits::new(progress.clone()) };
    loop {
        encoder.begin_value()?;
        while !encoder.push_next()? {
            if encoder.open.is_empty() {
                return Ok(encoder.out);
            }
        }
    }
}

/// A table of which the text is not complete. It is on the stack, and above an object its last key.
enum Open {
    /// Elements are looked up one by one, as many as the last index says.
    Array {
        len: usize,
        written_count: usize,
    },
    Object {
        is_empty: bool,
    },
}

impl Open {
    fn slots(&self) -> usize {
        match self {
            Open::Array { .. } => 1,
            Open::Object { .. } => 2,
        }
    }
}

struct Encoder<'a, 'lua> {
    stack: &'a mut Stack<'lua>,
    settings: &'a Settings,
    out: Vec<u8>,
    open: Vec<Open>,
    /// How many slots of the stack the original would have taken by now.
    used: usize,
    visits: Visits,
}

impl Encoder<'_, '_> {
    /// Writes and removes the value on top, or opens it if it is a table.
    fn begin_value(&mut self) -> Result<(), Failure> {
        let value = self.stack.get(0);
        if !matches!(value, Item::Table) {
            put_scalar(value, self.settings, &mut self.out)?;
            self.stack.pop(1);
            return Ok(());
        }
        let depth = self.open.len() + 1;
        if depth > self.settings.encode_max_depth as usize
            || self.used + SLOTS_WANTED as usize > STACK_SLOTS
            || !self.stack.reserve(SLOTS_WANTED - 1)
        {
            return Err(Failure::message(format!("Cannot serialise, excessive nesting ({depth})")));
        }
        self.visits.table()?;
        let open = match self.array_len()? {
            Some(len) => {
                self.visits.elements(len)?;
                self.out.push(b'[');
                Open::Array { len, written_count: 0 }
            }
            None => {
                self.out.push(b'{');
                self.stack.push(Item::Nil);
                Open::Object { is_empty: true }
            }
        };
        self.used += open.slots();
        self.open.push(open);
        Ok(())
    }

    /// Pushes the next value of the innermost table, and writes what stands before it. If there is none, it closes the table
    /// and returns false.
    fn push_next(&mut self) -> Result<bool, Failure> {
        match self.open.last_mut() {
            None => return Ok(false),
            Some(Open::Array { len, written_count }) if *written_count < *len => {
                self.visits.progress.step()?;
                if *written_count > 0 {
                    self.out.push(b',');
                }
                *written_count += 1;
                self.stack.push_element(*written_count);
                return Ok(true);
            }
            Some(Open::Array { .. }) => self.out.push(b']'),
            Some(Open::Object { is_empty }) => {
                if self.stack.next_pair() {
                    self.visits.elements(1)?;
                    if !std::mem::take(is_empty) {
                        self.out.push(b',');
                    }
                    return put_key(self.stack.get(1), self.settings, &mut self.out).map(|()| true);
                }
                self.out.push(b'}');
            }
        }
        self.stack.pop(1);
        self.used -= self.open.pop().map_or(0, |open| open.slots());
        Ok(false)
    }

    /// The last index of the table on top if it has no keys but indices; nothing for an object, as which an empty table
    /// counts unless it is marked as an array. Counts as 32 bits do, as the original does.
    fn array_len(&mut self) -> Result<Option<usize>, Failure> {
        if self.stack.has_meta_field(ARRAY_MARK) {
            return Ok(Some(self.stack.table_len()));
        }
        let (mut last, mut items) = (0_i32, 0_i32);
        self.stack.push(Item::Nil);
        while self.stack.next_pair() {
            self.visits.progress.step()?;
            match self.stack.get(1) {
                Item::Number(index) if is_index(index) => {
                    last = if index > f64::from(last) { to_i32(index) } else { last };
                    items = items.wrapping_add(1);
                    self.stack.pop(1);
                }
                _ => {
                    self.stack.pop(2);
                    return Ok(None);
                }
            }
        }
        let settings = self.settings;
        if settings.sparse_ratio > 0 && last > items.wrapping_mul(settings.sparse_ratio) && last > settings.sparse_safe
        {
            return if settings.sparse_convert {
                Ok(None)
            } else {
                Err(cannot(Item::Table, "excessively sparse array"))
            };
        }
        Ok(usize::try_from(last).ok().filter(|&last| last > 0))
    }
}

/// Whether a number is whole and positive. `floor` is a call on most processors, so it is left for huge numbers.
#[inline]
fn is_index(number: f64) -> bool {
    number >= 1.0 && (f64::from(number as i32) == number || number.floor() == number)
}

#[cold]
fn cannot(value: Item<'_>, why: &str) -> Failure {
    Failure::message(format!("Cannot serialise {}: {why}", value.type_name()))
}

#[inline(always)]
fn put_key(key: Item<'_>, settings: &Settings, out: &mut Vec<u8>) -> Result<(), Failure> {
    match key {
        Item::Number(_) => {
            out.push(b'"');
            put_scalar(key, settings, out)?;
            out.push(b'"');
        }
        Item::String(_) => put_scalar(key, settings, out)?,
        other => return Err(cannot(other, "table key must be a number or string")),
    }
    out.push(b':');
    Ok(())
}

/// Appends anything but a table, so that `out` has at most some bytes more than `RESULT_BYTES_MAX`.
#[inline(always)]
fn put_scalar(value: Item<'_>, settings: &Settings, out: &mut Vec<u8>) -> Result<(), Failure> {
    match value {
        Item::String(bytes) => put_string(bytes, out)?,
        Item::Number(number) => put_number(number, settings, out)?,
        Item::Boolean(true) => out.extend_from_slice(b"true"),
        Item::Boolean(false) => out.extend_from_slice(b"false"),
        Item::Nil | Item::Null => out.extend_from_slice(b"null"),
        other => return Err(cannot(other, "type not supported")),
    }
    if out.len() > RESULT_BYTES_MAX { Err(Failure::memory()) } else { Ok(()) }
}

#[inline(never)]
fn put_number(number: f64, settings: &Settings, out: &mut Vec<u8>) -> Result<(), Failure> {
    match settings.encode_invalid_numbers {
        InvalidNumbers::Refuse if !number.is_finite() => {
            return Err(cannot(Item::Number(number), "must not be NaN or Inf"));
        }
        InvalidNumbers::Null if !number.is_finite() => out.extend_from_slice(b"null"),
        // Its sign is not for a reader of JSON.
        _ if number.is_nan() => out.extend_from_slice(b"nan"),
        _ => number::write(number, settings.number_precision as usize, out),
    }
    Ok(())
}

/// The letter of a byte's escape, `u` for one by its code, 0 where the byte stands for itself.
const ESCAPES: [u8; 256] = {
    let mut escapes = [0; 256];
    let mut byte = 0;
    while byte < 0x20 {
        escapes[byte] = b'u';
        byte += 1;
    }
    escapes[0x7f] = b'u';
    escapes[8] = b'b';
    escapes[b'\t' as usize] = b't';
    escapes[b'\n' as usize] = b'n';
    escapes[12] = b'f';
    escapes[b'\r' as usize] = b'r';
    escapes[b'"' as usize] = b'"';
    escapes[b'\\' as usize] = b'\\';
    escapes[b'/' as usize] = b'/';
    escapes
};

#[inline(always)]
fn put_string(bytes: &[u8], out: &mut Vec<u8>) -> Result<(), Failure> {
    if out.len().saturating_add(bytes.len()) > RESULT_BYTES_MAX {
        return Err(Failure::memory());
    }
    out.push(b'"');
    match bytes.iter().position(|&byte| ESCAPES[usize::from(byte)] != 0) {
        None => out.extend_from_slice(bytes),
        Some(plain) => {
            out.extend_from_slice(&bytes[..plain]);
            put_escaped(&bytes[plain..], out)?;
        }
    }
    out.push(b'"');
    Ok(())
}

#[inline(never)]
fn put_escaped(mut rest: &[u8], out: &mut Vec<u8>) -> Result<(), Failure> {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    while let Some(plain) = rest.iter().position(|&byte| ESCAPES[usize::from(byte)] != 0) {
        let byte = rest[plain];
        out.extend_from_slice(&rest[..plain]);
        match ESCAPES[usize::from(byte)] {
            b'u' => {
                let digit = |digit: u8| DIGITS[usize::from(digit)];
                out.extend_from_slice(&[b'\\', b'u', b'0', b'0', digit(byte >> 4), digit(byte & 15)]);
            }
            letter => out.extend_from_slice(&[b'\\', letter]),
        }
        rest = &rest[plain + 1..];
        if out.len() > RESULT_BYTES_MAX {
            return Err(Failure::memory());
        }
    }
    out.extend_from_slice(rest);
    Ok(())
}
