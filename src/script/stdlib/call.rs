//! What the functions of this folder share: their arguments, errors and ticks, and a buffer for strings.

use std::ffi::{CStr, c_int};
use std::{ptr, slice};

use mlua::ffi::{self, lua_State};

use crate::script::memory::{self, STRING_BYTES_MAX};
use crate::script::values::push_text;
use crate::script::watchdog::{self, BYTES_PER_WORK, Killed, Watchdog};

/// A call of a function by Lua. Its methods can raise errors.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    state: *mut lua_State,
    pub watchdog: &'a Watchdog,
}

impl<'a> Call<'a> {
    /// # Safety
    /// Lua has called the running function with `state`, in a machine with a watchdog. While the `Call` is used,
    /// nothing has to be dropped, the stack has room for three more values, and strings that were read stay on it.
    #[inline]
    pub unsafe fn new(state: *mut lua_State) -> Call<'a> {
        // SAFETY: as above.
        Call { state, watchdog: unsafe { memory::watchdog_of(state) } }
    }

    /// An argument that must be a string or a number.
    #[inline]
    pub fn string(self, position: c_int) -> &'a [u8] {
        let mut length = 0;
        // SAFETY: see `new`.
        unsafe {
            let bytes = ffi::luaL_checklstring(self.state, position, &mut length);
            slice::from_raw_parts(bytes.cast(), length)
        }
    }

    /// `default` if the argument is missing or nil.
    pub fn string_or(self, position: c_int, default: &'a [u8]) -> &'a [u8] {
        if self.is_absent(position) { default } else { self.string(position) }
    }

    /// The low 32 bits of an argument that must be a number, as Lua's own functions read it.
    #[inline]
    pub fn int(self, position: c_int) -> c_int {
        // SAFETY: see `new`.
        unsafe { ffi::luaL_checkinteger(self.state, position) as c_int }
    }

    /// `default` if the argument is missing or nil.
    #[inline]
    pub fn int_or(self, position: c_int, default: c_int) -> c_int {
        if self.is_absent(position) { default } else { self.int(position) }
    }

    #[inline]
    pub fn is_absent(self, position: c_int) -> bool {
        // SAFETY: see `new`.
        unsafe { ffi::lua_isnoneornil(self.state, position) != 0 }
    }

    /// The length of the first argument, which must be a table.
    #[inline]
    pub fn table_length(self) -> c_int {
        // SAFETY: see `new`.
        unsafe {
            ffi::luaL_checktype(self.state, 1, ffi::LUA_TTABLE);
            ffi::lua_objlen(self.state, 1) as c_int
        }
    }

    /// Raises an error that begins with the caller's position.
    #[cold]
    pub fn fail(self, text: &CStr) -> ! {
        // SAFETY: see `new`.
        unsafe { ffi::luaL_error(self.state, c"%s".as_ptr(), text.as_ptr()) };
        unreachable!("luaL_error does not return")
    }

    /// Raises an error about an argument.
    #[cold]
    pub fn fail_argument(self, position: c_int, text: &CStr) -> ! {
        // SAFETY: see `new`.
        unsafe { ffi::luaL_argerror(self.state, position, text.as_ptr()) };
        unreachable!("luaL_argerror does not return")
    }

    /// Raises an error without a position.
    #[cold]
    pub fn fail_plain(self, text: &'static CStr) -> ! {
        // SAFETY: see `new`.
        unsafe {
            ffi::lua_pushliteral(self.state, text);
            ffi::lua_error(self.state)
        }
    }

    /// Raises an error if a string of this length is too long to be made.
    #[inline]
    pub fn check_length(self, bytes: usize) {
        if bytes > STRING_BYTES_MAX {
            self.fail_plain(c"not enough memory");
        }
    }

    /// Leaves the function of a script that was killed.
    #[cold]
    pub fn leave(self, _: Killed) -> ! {
        // SAFETY: see `new`.
        unsafe { watchdog::raise_kill(self.state) }
    }

    /// Counts one step of a loop that can cost as much as an instruction.
    #[inline]
    pub fn step(self) {
        self.watchdog.spend_instruction().unwrap_or_else(|killed| self.leave(killed));
    }
}

/// A string that is being built. A long one is kept in a userdata on the stack, so that an error leaks nothing.
pub struct Buffer<'a> {
    call: Call<'a>,
    /// The index on the stack that holds the userdata.
    slot: c_int,
    small: [u8; Buffer::SMALL_BYTES],
    /// The memory of the userdata, or null while `small` is used.
    large: *mut u8,
    length: usize,
    capacity: usize,
}

impl<'a> Buffer<'a> {
    const SMALL_BYTES: usize = 256;

    /// # Safety
    /// The buffer takes a new slot on top of the stack. That slot must stay untouched while the buffer is used.
    #[inline]
    pub unsafe fn new(call: Call<'a>) -> Buffer<'a> {
        // SAFETY: a call has room for the value.
        let slot = unsafe {
            ffi::lua_pushnil(call.state);
            ffi::lua_gettop(call.state)
        };
        let (small, capacity) = ([0; Buffer::SMALL_BYTES], Buffer::SMALL_BYTES);
        Buffer { call, slot, small, large: ptr::null_mut(), length: 0, capacity }
    }

    fn start(&mut self) -> *mut u8 {
        if self.large.is_null() { self.small.as_mut_ptr() } else { self.large }
    }

    /// Makes room for `bytes` more, or raises an error if the string would be too long.
    #[inline]
    pub fn reserve(&mut self, bytes: usize) {
        if bytes > self.capacity - self.length {
            self.grow(self.length.saturating_add(bytes));
        }
    }

    #[cold]
    fn grow(&mut self, needed: usize) {
        self.call.check_length(needed);
        let capacity = needed.max(2 * self.capacity).min(STRING_BYTES_MAX);
        // SAFETY: the old memory stays in its slot until it has been copied.
        unsafe {
            let large = ffi::lua_newuserdata(self.call.state, capacity).cast::<u8>();
            large.copy_from_nonoverlapping(self.start(), self.length);
            ffi::lua_replace(self.call.state, self.slot);
            (self.large, self.capacity) = (large, capacity);
        }
    }

    #[inline]
    pub fn push(&mut self, bytes: &[u8]) {
        self.reserve(bytes.len());
        // SAFETY: there is room, and no slice refers to the buffer's memory.
        unsafe { self.start().add(self.length).copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) };
        self.advance(bytes.len());
    }

    /// Repeats the content, which must not be empty, until the string has `length` bytes.
    pub fn repeat_to(&mut self, length: usize) {
        self.reserve(length.saturating_sub(self.length));
        while self.length < length {
            let bytes = self.length.min(length - self.length);
            let start = self.start();
            // SAFETY: there is room, and the source ends where the copy begins, or before.
            unsafe { start.add(self.length).copy_from_nonoverlapping(start, bytes) };
            self.advance(bytes);
        }
    }

    #[inline]
    fn advance(&mut self, bytes: usize) {
        self.length += bytes;
        self.call.watchdog.spend(1 + bytes / BYTES_PER_WORK).unwrap_or_else(|killed| self.call.leave(killed));
    }

    /// Pushes the string.
    pub fn finish(&mut self) {
        // SAFETY: so many bytes have been written, and a call has room for the value.
        unsafe { push_text(self.call.state, slice::from_raw_parts(self.start(), self.length)) }
    }
}
