//! Replies as Lua values, and Lua values as replies (the tables in Redis's "Lua API reference").
//!
//! Both work on Lua's stack. They use no metamethods, so they run no code of a script and raise no error.

use std::cell::Cell;
use std::ffi::c_int;
use std::slice;

use mlua::ffi::{self, lua_State};
use mlua::{Lua, Table};

use crate::base::number::parse_i64;
use crate::resp::{Reply, ReplyBuffer, RespVersion};

/// How deep tables may be nested in a reply. Each level is a call on the core's stack.
const DEPTH_MAX: usize = 1000;
/// After so many tables that were nested too deeply, no other table is entered. A table that contains itself twice
/// has 2^1000 of them.
const TOO_DEEP_MAX: usize = 1000;
/// The places on the stack that one level of a value takes at most.
const LEVEL_PLACES: c_int = 6;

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
pub struct Incoming<'b> {
    bytes: &'b [u8],
}

impl<'b> Incoming<'b> {
    pub fn new(bytes: &'b [u8]) -> Incoming<'b> {
        Incoming { bytes }
    }

    fn line(&mut self) -> Option<(u8, &'b [u8])> {
        // Lines are short: a call of `memchr` costs more.
        let end = self.bytes.iter().position(|byte| *byte == b'\n')?;
        let line = self.bytes[..end].strip_suffix(b"\r")?;
        self.bytes = &self.bytes[end + 1..];
        line.split_first().map(|(kind, rest)| (*kind, rest))
    }

    /// The bytes of a string whose length is in `line`.
    fn take(&mut self, line: &[u8]) -> Option<&'b [u8]> {
        let (taken, rest) = self.bytes.split_at_checked(usize::try_from(parse_i64(line)?).ok()?)?;
        self.bytes = rest.strip_prefix(b"\r\n")?;
        Some(taken)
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
        let count = c_int::try_from(count).ok().filter(|count| *count as usize <= self.bytes.len() / 3)?;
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

/// Writes the value on top of the stack, and leaves it there. `version` is the one that the script speaks, which decides
/// about booleans.
///
/// # Safety
/// The stack has a value.
pub unsafe fn write_reply(machine: *mut lua_State, version: RespVersion, reply: &mut Reply<'_>) {
    // SAFETY: as above.
    unsafe { Outgoing { machine, version, too_deep_count: &Cell::new(0) }.write(reply, 0) }
}

/// Writes values of a machine. Each method works on the value on top of the stack, and leaves the stack as it was.
#[derive(Clone, Copy)]
struct Outgoing<'a> {
    machine: *mut lua_State,
    version: RespVersion,
    /// How many tables were nested too deeply.
    too_deep_count: &'a Cell<usize>,
}

impl Outgoing<'_> {
    /// # Safety
    /// The stack has a value.
    unsafe fn write(self, reply: &mut Reply<'_>, depth: usize) {
        let machine = self.machine;
        let may_enter = || depth < DEPTH_MAX && self.too_deep_count.get() < TOO_DEEP_MAX;
        // SAFETY: as above. Each value is read as what it is.
        unsafe {
            match ffi::lua_type(machine, -1) {
                ffi::LUA_TSTRING => reply.bulk(text_at(machine, -1)),
                ffi::LUA_TNUMBER => reply.integer(truncated(ffi::lua_tonumber(machine, -1))),
                ffi::LUA_TBOOLEAN if self.version == RespVersion::V3 => {
                    reply.boolean(ffi::lua_toboolean(machine, -1) != 0);
                }
                ffi::LUA_TBOOLEAN if ffi::lua_toboolean(machine, -1) != 0 => reply.integer(1),
                ffi::LUA_TTABLE if !may_enter() || ffi::lua_checkstack(machine, LEVEL_PLACES) == 0 => {
                    self.too_deep_count.set(self.too_deep_count.get() + 1);
                    reply.error("ERR reached lua stack limit");
                }
                ffi::LUA_TTABLE => self.write_table(reply, depth),
                _ => reply.null(),
            }
        }
    }

    /// Calls `read` with a field of the table on top of the stack, if the field has the type `kind`.
    ///
    /// # Safety
    /// The value is a table, and the stack has room for one more.
    unsafe fn with_field<R>(self, name: &str, kind: c_int, read: impl FnOnce() -> R) -> Option<R> {
        // SAFETY: as above.
        unsafe {
            push_text(self.machine, name.as_bytes());
            let result = (ffi::lua_rawget(self.machine, -2) == kind).then(read);
            ffi::lua_pop(self.machine, 1);
            result
        }
    }

    /// # Safety
    /// The value is a table, and the stack has room for [`LEVEL_PLACES`] more.
    unsafe fn write_table(self, reply: &mut Reply<'_>, depth: usize) {
        use ffi::{LUA_TNUMBER, LUA_TSTRING, LUA_TTABLE};
        // SAFETY: as above. `with_field` has looked at the type of what the closures read.
        unsafe {
            let text = || text_at(self.machine, -1);
            let digits = || String::from_utf8_lossy(text()).replace(['\r', '\n'], " ");
            self.with_field("err", LUA_TSTRING, || reply.error(text()))
                .or_else(|| self.with_field("ok", LUA_TSTRING, || reply.status(text())))
                .or_else(|| {
                    self.with_field("double", LUA_TNUMBER, || reply.double(ffi::lua_tonumber(self.machine, -1)))
                })
                .or_else(|| self.with_field("big_number", LUA_TSTRING, || reply.big_number(&digits())))
                .or_else(|| self.with_field("verbatim_string", LUA_TTABLE, || self.write_verbatim(reply)).flatten())
                .or_else(|| self.with_field("map", LUA_TTABLE, || self.write_pairs(reply, true, depth)))
                .or_else(|| self.with_field("set", LUA_TTABLE, || self.write_pairs(reply, false, depth)))
                .unwrap_or_else(|| self.write_array(reply, depth));
        }
    }

    /// Writes nothing and returns `None` if the format or the text is missing.
    ///
    /// # Safety
    /// The value is a table, and the stack has room for one more.
    unsafe fn write_verbatim(self, reply: &mut Reply<'_>) -> Option<()> {
        // SAFETY: as above.
        unsafe {
            let text = || text_at(self.machine, -1);
            // Three letters, whatever there is.
            let letters = || (0..3).map(|at| text().get(at).map_or(' ', |byte| char::from(byte & 0x7f))).collect();
            let format: String = self.with_field("format", ffi::LUA_TSTRING, letters)?;
            self.with_field("string", ffi::LUA_TSTRING, || reply.verbatim(&format, text()))
        }
    }

    /// Writes a map of the keys and values, or a set of the keys.
    ///
    /// # Safety
    /// The value is a table, and the stack has room for three more.
    unsafe fn write_pairs(self, reply: &mut Reply<'_>, is_map: bool, depth: usize) {
        let (deferred, mut length) = (if is_map { reply.begin_map() } else { reply.begin_set() }, 0);
        // SAFETY: as above. The key stays on the stack unchanged, and nothing is added to the table meanwhile.
        unsafe {
            ffi::lua_pushnil(self.machine);
            while ffi::lua_next(self.machine, -2) != 0 {
                ffi::lua_pushvalue(self.machine, -2);
                self.write(reply, depth + 1);
                ffi::lua_pop(self.machine, 1);
                if is_map {
                    self.write(reply, depth + 1);
                }
                ffi::lua_pop(self.machine, 1);
                length += 1;
            }
        }
        reply.finish(deferred, length);
    }

    /// Writes what stands before the first place that is empty.
    ///
    /// # Safety
    /// The value is a table, and the stack has room for one more.
    unsafe fn write_array(self, reply: &mut Reply<'_>, depth: usize) {
        let (deferred, mut length) = (reply.begin_array(), 0);
        // SAFETY: as above. A table has fewer than 2^31 elements.
        unsafe {
            while ffi::lua_rawgeti(self.machine, -1, length as ffi::lua_Integer + 1) != ffi::LUA_TNIL {
                self.write(reply, depth + 1);
                ffi::lua_pop(self.machine, 1);
                length += 1;
            }
            ffi::lua_pop(self.machine, 1);
        }
        reply.finish(deferred, length);
    }
}

/// As C converts it: what is no 64-bit integer is the least one.
fn truncated(number: f64) -> i64 {
    const LIMIT: f64 = 9_223_372_036_854_775_808.0;
    if (-LIMIT..LIMIT).contains(&number) { number as i64 } else { i64::MIN }
}

/// An error reply in place of any other.
pub fn error_reply(line: &[u8]) -> ReplyBuffer {
    let mut buffer = ReplyBuffer::new();
    Reply::new(&mut buffer, RespVersion::V2).error(line);
    buffer
}
