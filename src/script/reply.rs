//! Writes the result of a script as a reply (the tables in Redis's "Lua API reference").
//!
//! Works on Lua's stack and uses no metamethods, so it runs no code of a script and raises no error. A few tables that
//! contain each other can stand for a reply of any size. So the writer stops at a limit, and when the script is killed.

use std::ffi::c_int;

use mlua::ffi::{self, LUA_TNUMBER, LUA_TSTRING, LUA_TTABLE, lua_State};

use super::api::Context;
use super::native::{to_i64, until_nul};
use super::values::{LEVEL_PLACES, push_text, text_at};
use super::watchdog::{BYTES_PER_WORK, Killed, Watchdog};
use crate::resp::{Reply, ReplyBuffer, RespVersion};

/// How deep tables may be nested in a reply. Each level is a call on the machine's stack.
const DEPTH_MAX: usize = 1000;
/// After so many tables that were nested too deeply, no other table is entered. A table that contains itself twice
/// has 2^1000 of them.
const TOO_DEEP_MAX: usize = 1000;

/// A reply up to this size is written whatever the output limit is. As for other commands, the connection judges it.
const UNCHECKED_BYTES: usize = 256 << 10;
/// Without an output limit, a reply may be this much longer than twice the machine's memory.
const UNLIMITED_BYTES_MAX: usize = 1 << 30;

/// What the client of a script expects of the reply.
#[derive(Clone, Copy, Default)]
pub struct ReplyFormat {
    pub version: RespVersion,
    /// The client's output limit, if it has one. A reply that exceeds it by far is given up.
    pub bytes_max: Option<usize>,
}

/// Why a reply was given up.
pub enum Stopped {
    Killed,
    /// For its [`ReplyFormat`].
    TooLong,
    /// For the memory that the core allows it.
    OverBudget,
}

impl From<Killed> for Stopped {
    fn from(_: Killed) -> Stopped {
        Stopped::Killed
    }
}

/// Writes the value on top of the stack, and leaves it there. The version that the script has chosen with
/// `redis.setresp` decides about booleans.
///
/// # Safety
/// The stack has a value.
pub(super) unsafe fn write(
    state: *mut lua_State,
    watchdog: &Watchdog,
    context: &Context,
    format: ReplyFormat,
    buffer: &mut ReplyBuffer,
) -> Result<(), Stopped> {
    let mut writer = Writer { state, watchdog, context, format, budget_bytes: None, buffer, too_deep_count: 0 };
    // SAFETY: as above. A writer that stops leaves values on the stack, above those that were there.
    unsafe {
        let top = ffi::lua_gettop(state);
        writer.write(0).inspect_err(|_| ffi::lua_settop(state, top))
    }
}

/// Each method works on the value on top of the stack, and leaves the stack as it was unless it stops.
struct Writer<'a> {
    state: *mut lua_State,
    watchdog: &'a Watchdog,
    context: &'a Context,
    format: ReplyFormat,
    /// The core is asked for this once the reply is large.
    budget_bytes: Option<usize>,
    buffer: &'a mut ReplyBuffer,
    /// How many tables were nested too deeply.
    too_deep_count: usize,
}

impl Writer<'_> {
    fn reply(&mut self) -> Reply<'_> {
        Reply::new(self.buffer, self.format.version)
    }

    /// The reply, if it has room for `bytes` more.
    #[inline]
    fn reply_for(&mut self, bytes: usize) -> Result<Reply<'_>, Stopped> {
        self.watchdog.spend_instruction()?;
        self.watchdog.spend(bytes / BYTES_PER_WORK)?;
        if self.buffer.len_bytes() + bytes > UNCHECKED_BYTES {
            self.check_length(self.buffer.len_bytes() + bytes)?;
        }
        Ok(self.reply())
    }

    #[cold]
    fn check_length(&mut self, bytes: usize) -> Result<(), Stopped> {
        // SAFETY: the state is the machine's. This only reads a counter, in KiB.
        let machine_bytes = || 1024 * unsafe { ffi::lua_gc(self.state, ffi::LUA_GCCOUNT, 0) } as usize;
        if bytes > self.format.bytes_max.unwrap_or_else(|| UNLIMITED_BYTES_MAX + 2 * machine_bytes()) {
            return Err(Stopped::TooLong);
        }
        let budget_bytes = *self.budget_bytes.get_or_insert_with(|| self.context.reply_budget_bytes());
        if bytes > budget_bytes { Err(Stopped::OverBudget) } else { Ok(()) }
    }

    /// # Safety
    /// The stack has a value.
    unsafe fn write(&mut self, depth: usize) -> Result<(), Stopped> {
        let state = self.state;
        let may_enter = depth < DEPTH_MAX && self.too_deep_count < TOO_DEEP_MAX;
        // SAFETY: as above. Each value is read as what it is.
        unsafe {
            match ffi::lua_type(state, -1) {
                LUA_TSTRING => {
                    let text = text_at(state, -1);
                    self.reply_for(text.len())?.bulk(text);
                }
                LUA_TNUMBER => self.reply_for(0)?.integer(to_i64(ffi::lua_tonumber(state, -1))),
                ffi::LUA_TBOOLEAN if self.context.version.get() == RespVersion::V3 => {
                    self.reply_for(0)?.boolean(ffi::lua_toboolean(state, -1) != 0);
                }
                ffi::LUA_TBOOLEAN if ffi::lua_toboolean(state, -1) != 0 => self.reply_for(0)?.integer(1),
                LUA_TTABLE if !may_enter || ffi::lua_checkstack(state, LEVEL_PLACES) == 0 => {
                    self.too_deep_count += 1;
                    self.reply_for(0)?.error("ERR reached lua stack limit");
                }
                LUA_TTABLE => self.write_table(depth)?,
                _ => self.reply_for(0)?.null(),
            }
        }
        Ok(())
    }

    /// Pushes a field of the table on top of the stack and returns true, if the field has the type `kind`.
    ///
    /// # Safety
    /// The value is a table, and the stack has room for one more.
    unsafe fn push_field(&self, name: &str, kind: c_int) -> bool {
        // SAFETY: as above.
        unsafe {
            push_text(self.state, name.as_bytes());
            let is_found = ffi::lua_rawget(self.state, -2) == kind;
            if !is_found {
                ffi::lua_pop(self.state, 1);
            }
            is_found
        }
    }

    /// # Safety
    /// The value is a table, and the stack has room for [`LEVEL_PLACES`] more.
    unsafe fn write_table(&mut self, depth: usize) -> Result<(), Stopped> {
        let state = self.state;
        // SAFETY: as above. `push_field` has checked the type of each value that is read.
        unsafe {
            let text = || text_at(state, -1);
            // Redis reads an error or a status as a C string.
            let line = || until_nul(text());
            if self.push_field("err", LUA_TSTRING) {
                self.reply_for(line().len())?.error(line());
            } else if self.push_field("ok", LUA_TSTRING) {
                self.reply_for(line().len())?.status(line());
            } else if self.push_field("double", LUA_TNUMBER) {
                self.reply_for(0)?.double(ffi::lua_tonumber(state, -1));
            } else if self.push_field("big_number", LUA_TSTRING) {
                self.reply_for(text().len())?.big_number(&String::from_utf8_lossy(text()).replace(['\r', '\n'], " "));
            } else if let Some(format) = self.push_verbatim_text() {
                self.reply_for(text().len())?.verbatim(&format, text());
            } else if self.push_field("map", LUA_TTABLE) {
                self.write_pairs(true, depth)?;
            } else if self.push_field("set", LUA_TTABLE) {
                self.write_pairs(false, depth)?;
            } else {
                return self.write_array(depth);
            }
            ffi::lua_pop(state, 1);
        }
        Ok(())
    }

    /// Pushes the text of a verbatim string and returns its format, if the table has both.
    ///
    /// # Safety
    /// The value is a table, and the stack has room for two more.
    unsafe fn push_verbatim_text(&self) -> Option<String> {
        // SAFETY: as above.
        unsafe {
            self.push_field("verbatim_string", LUA_TTABLE).then_some(())?;
            if self.push_field("format", LUA_TSTRING) {
                // Three letters, whatever there is.
                let letter = |at| text_at(self.state, -1).get(at).map_or(' ', |byte: &u8| char::from(byte & 0x7f));
                let format = (0..3).map(letter).collect();
                ffi::lua_pop(self.state, 1);
                if self.push_field("string", LUA_TSTRING) {
                    ffi::lua_remove(self.state, -2);
                    return Some(format);
                }
            }
            ffi::lua_pop(self.state, 1);
            None
        }
    }

    /// Writes a map of the keys and values, or a set of the keys.
    ///
    /// # Safety
    /// The value is a table, and the stack has room for three more.
    unsafe fn write_pairs(&mut self, is_map: bool, depth: usize) -> Result<(), Stopped> {
        let (deferred, mut length) = (if is_map { self.reply().begin_map() } else { self.reply().begin_set() }, 0);
        // SAFETY: as above. The key stays on the stack unchanged, and nothing is added to the table meanwhile.
        unsafe {
            ffi::lua_pushnil(self.state);
            while ffi::lua_next(self.state, -2) != 0 {
                ffi::lua_pushvalue(self.state, -2);
                self.write(depth + 1)?;
                ffi::lua_pop(self.state, 1);
                if is_map {
                    self.write(depth + 1)?;
                }
                ffi::lua_pop(self.state, 1);
                length += 1;
            }
        }
        self.reply_for(0)?.finish(deferred, length);
        Ok(())
    }

    /// Writes the elements before the first nil.
    ///
    /// # Safety
    /// The value is a table, and the stack has room for one more.
    unsafe fn write_array(&mut self, depth: usize) -> Result<(), Stopped> {
        let (deferred, mut length) = (self.reply().begin_array(), 0);
        // SAFETY: as above. A table has fewer than 2^31 elements.
        unsafe {
            while ffi::lua_rawgeti(self.state, -1, length as ffi::lua_Integer + 1) != ffi::LUA_TNIL {
                self.write(depth + 1)?;
                ffi::lua_pop(self.state, 1);
                length += 1;
            }
            ffi::lua_pop(self.state, 1);
        }
        self.reply_for(0)?.finish(deferred, length);
        Ok(())
    }
}
