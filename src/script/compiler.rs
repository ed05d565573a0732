//! Compiles Lua source text, for scripts, libraries and `loadstring`. Never loads bytecode.

use std::ffi::{CStr, c_char, c_void};
use std::ptr;

use mlua::ffi::{self, lua_State};
use mlua::{Function, Value};

use super::memory::{self, Apart, STRING_BYTES_MAX};
use super::watchdog;

/// Lua's parser gets the code in pieces of this size, with ticks between them: some code takes it quadratic time.
const PIECE_BYTES: usize = 1024;
const WORK_PER_BYTE: usize = 10;

/// The code that the parser has not read yet.
struct Source<'a> {
    has_begun: bool,
    rest: &'a [u8],
}

/// Compiles `code`. `name` is the chunk's name in error messages.
///
/// # Errors
/// `SyntaxError` with Lua's text.
pub fn compile(machine: &Apart, code: &[u8], name: &CStr) -> mlua::Result<Function> {
    let lua = machine.lua();
    // SAFETY: the machine has a watchdog. The function leaves one value on the stack, which mlua takes.
    let compiled = unsafe { lua.exec_raw((), |state| _ = push_compiled(state, code, name.as_ptr())) }?;
    match compiled {
        Value::Function(function) => Ok(function),
        text => {
            let message = lua.unpack::<mlua::LuaString>(text)?.to_string_lossy();
            Err(mlua::Error::SyntaxError { message, incomplete_input: false })
        }
    }
}

/// Pushes the compiled function and returns true, or pushes the text of an error.
///
/// # Safety
/// `state` is the running thread of a machine with a watchdog, and has room for a value. `name` is a C string.
pub unsafe fn push_compiled(state: *mut lua_State, code: &[u8], name: *const c_char) -> bool {
    // SAFETY: as above. `source` lives until `lua_load` returns.
    unsafe {
        // The lexer counts the `=` of a long bracket in a C int.
        if code.len() > STRING_BYTES_MAX {
            ffi::lua_pushliteral(state, c"not enough memory");
            return false;
        }
        let mut source = Source { has_begun: false, rest: code };
        ffi::lua_load(state, read, ptr::from_mut(&mut source).cast(), name) == ffi::LUA_OK
    }
}

/// Gives the parser its next piece. Must not run the collector: at first, nothing refers to the chunk's name.
unsafe extern "C-unwind" fn read(state: *mut lua_State, source: *mut c_void, length: *mut usize) -> *const c_char {
    // SAFETY: `lua_load` passes on what `push_compiled` gave it, and protects this call. Nothing has to be dropped.
    unsafe {
        let source = &mut *source.cast::<Source<'_>>();
        let piece: &[u8] = if source.has_begun {
            let piece;
            (piece, source.rest) = source.rest.split_at(source.rest.len().min(PIECE_BYTES));
            piece
        } else {
            // Lua recognizes bytecode by its first byte. After a blank, everything is parsed as text.
            source.has_begun = true;
            b" "
        };
        if memory::watchdog_of(state).spend(piece.len() * WORK_PER_BYTE).is_err() {
            watchdog::raise_kill(state);
        }
        *length = piece.len();
        piece.as_ptr().cast()
    }
}
