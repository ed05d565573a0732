//! Replies as Lua values (the tables in Redis's "Lua API reference").
//!
//! Works on Lua's stack and uses no metamethods, so it runs no code of a script and raises no error.

use std::ffi::c_int;
use std::slice;

use mlua::ffi::{self, lua_State};
use mlua::{Lua, Table};

use super::memory::{PUSHED_BYTES_MAX, PUSHED_ELEMENTS_MAX};
use crate::base::number::parse_i64;
use crate::resp::{Reply, ReplyBuffer, RespVersion};

/// The places on the stack that one level of a value takes at most.
pub const LEVEL_PLACES: c_int = 6;

/// An error as scripts know it: a table with its text, which begins with a code.
pub fn error_table(lua: &Lua, line: &[u8]) -> mlua::Result<Table> {
    let table = lua.create_table_with_capacity(0, 2)?;
    table.raw_set("err", lua.create_string(line)?)?;
    Ok(table)
}

/// Pushes a string.
///
/// # Safety
/// The stack has room for it.
#[inline]
pub unsafe fn push_text(machine: *mut lua_State, bytes: &[u8]) {
    // SAFETY: as above. Lua copies the bytes.
    unsafe { ffi::lua_pushlstring_(machine, bytes.as_ptr().cast(), bytes.len()) }
}

/// The bytes of a string on the stack.
///
/// # Safety
/// The value at `place` is a string, and stays on the stack while the bytes are used.
#[inline]
pub unsafe fn text_at<'a>(machine: *mut lua_State, place: c_int) -> &'a [u8] {
    let mut length = 0;
    // SAFETY: as above.
    unsafe {
        let bytes = ffi::lua_tolstring(machine, place, &mut length);
        slice::from_raw_parts(bytes.cast(), length)
    }
}

/// Pushes what [`error_table`] makes.
///
/// # Safety
/// The stack has room for three values.
pub unsafe fn push_error(machine: *mut lua_State, line: &[u8]) {
    // SAFETY: as above.
    unsafe {
        push_text(machine, line);
        wrap(machine, c"err");
    }
}

/// Pushes an error that was counted when its command failed.
///
/// # Safety
/// The stack has room for three values.
pub unsafe fn push_counted_error(machine: *mut lua_State, line: &[u8]) {
    // Redis's own replies without a code are given the common one.
    let code: &[u8] = if line.contains(&b' ') { b"" } else { b"ERR " };
    // SAFETY: as above.
    unsafe {
        push_error(machine, &[code, line].concat());
        ffi::lua_pushboolean(machine, 1);
        ffi::lua_setfield(machine, -2, c"ignore_error_stats_update".as_ptr());
    }
}

/// Replaces the value on top of the stack by a new table that has it in this field.
///
/// # Safety
/// The stack has a value, and room for two more.
unsafe fn wrap(machine: *mut lua_State, field: &std::ffi::CStr) {
    // SAFETY: as above.
    unsafe {
        ffi::lua_createtable(machine, 0, 1);
        ffi::lua_insert(machine, -2);
        ffi::lua_setfield(machine, -2, field.as_ptr());
    }
}

/// The bytes of one reply, read from the front.
pub struct Incoming<'b>(pub &'b [u8]);

impl<'b> Incoming<'b> {
    fn line(&mut self) -> Option<(u8, &'b [u8])> {
        // Lines are short: a call of `memchr` costs more.
        let end = self.0.iter().position(|byte| *byte == b'\n')?;
        let line = self.0[..end].strip_suffix(b"\r")?;
        self.0 = &self.0[end + 1..];
        line.split_first().map(|(kind, rest)| (*kind, rest))
    }

    /// The bytes of a string whose length is in `line`.
    fn take(&mut self, line: &[u8]) -> Option<&'b [u8]> {
        let (taken, rest) = self.0.split_at_checked(usize::try_from(parse_i64(line)?).ok()?)?;
        self.0 = rest.strip_prefix(b"\r\n")?;
        (taken.len() <= PUSHED_BYTES_MAX).then_some(taken)
    }

    /// Pushes the next value. `None` if the reply was cut off: then parts of it stay on the stack.
    ///
    /// # Safety
    /// The stack has room for [`LEVEL_PLACES`] values.
    pub unsafe fn push(&mut self, machine: *mut lua_State) -> Option<()> {
        let (kind, line) = self.line()?;
        // SAFETY: as above.
        unsafe {
            match kind {
                b'$' | b'*' if line == b"-1" => ffi::lua_pushboolean(machine, 0),
                b'$' => push_text(machine, self.take(line)?),
                // A Lua number is a double.
                b':' => ffi::lua_pushnumber(machine, parse_i64(line).unwrap_or(0) as f64),
                b'+' | b'(' => {
                    push_text(machine, line);
                    wrap(machine, if kind == b'+' { c"ok" } else { c"big_number" });
                }
                b'-' => push_counted_error(machine, line),
                b'_' => ffi::lua_pushnil(machine),
                b'#' => ffi::lua_pushboolean(machine, c_int::from(line == b"t")),
                b',' => {
                    ffi::lua_pushnumber(machine, double(line));
                    wrap(machine, c"double");
                }
                b'=' => push_verbatim(machine, self.take(line)?),
                b'*' | b'>' | b'%' | b'~' | b'|' => self.push_aggregate(machine, kind, parse_i64(line).unwrap_or(0))?,
                _ => return None,
            }
        }
        Some(())
    }

    /// Pushes a table of the next `count` elements or pairs. Attributes are left out: the value behind them is pushed.
    ///
    /// # Safety
    /// As for [`Incoming::push`].
    unsafe fn push_aggregate(&mut self, machine: *mut lua_State, kind: u8, count: i64) -> Option<()> {
        // An element takes three bytes at least.
        let count_max = PUSHED_ELEMENTS_MAX.min(self.0.len() / 3);
        let count = c_int::try_from(count).ok().filter(|count| *count as usize <= count_max)?;
        let is_array = matches!(kind, b'*' | b'>');
        // SAFETY: there is room for the table, a key, and the next level. No key is nil, and a number that is a key is
        // never NaN, because doubles are tables.
        unsafe {
            (ffi::lua_checkstack(machine, 2 + LEVEL_PLACES) != 0).then_some(())?;
            ffi::lua_createtable(machine, if is_array { count } else { 0 }, 0);
            for place in 1..=count {
                self.push(machine)?;
                match kind {
                    _ if is_array => {
                        ffi::lua_rawseti_(machine, -2, place);
                        continue;
                    }
                    b'~' => ffi::lua_pushboolean(machine, 1),
                    _ => self.push(machine)?,
                }
                match ffi::lua_type(machine, -2) {
                    ffi::LUA_TNIL => ffi::lua_pop(machine, 2),
                    _ => ffi::lua_rawset(machine, -3),
                }
            }
            match kind {
                b'%' => wrap(machine, c"map"),
                b'~' => wrap(machine, c"set"),
                b'|' => {
                    ffi::lua_pop(machine, 1);
                    self.push(machine)?;
                }
                _ => {}
            }
        }
        Some(())
    }
}

fn double(text: &[u8]) -> f64 {
    std::str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(f64::NAN)
}

/// # Safety
/// The stack has room for three values.
unsafe fn push_verbatim(machine: *mut lua_State, bytes: &[u8]) {
    let (format, text) = bytes.split_at_checked(4).unwrap_or((b"txt:", bytes));
    // SAFETY: as above.
    unsafe {
        ffi::lua_createtable(machine, 0, 2);
        for (field, value) in [(c"string", text), (c"format", &format[..3])] {
            push_text(machine, value);
            ffi::lua_setfield(machine, -2, field.as_ptr());
        }
        wrap(machine, c"verbatim_string");
    }
}

/// An error reply in place of any other.
pub fn error_reply(line: &[u8]) -> ReplyBuffer {
    let mut buffer = ReplyBuffer::new();
    Reply::new(&mut buffer, RespVersion::V2).error(line);
    buffer
}
