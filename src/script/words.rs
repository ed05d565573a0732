//! The arguments of a command that a script calls, copied from Lua's stack where they stand.
//!
//! mlua would hold on to each of them first, and has 8000 places for all that it holds of a machine; a script may give one command as many
//! arguments as that, and has perhaps removed what they are to replace.

use std::ffi::c_int;

use mlua::state::RawLua;
use mlua::{FromLuaMulti, Lua, MultiValue, ffi};

use super::values;
use crate::base::number::format_double;
use crate::resp::ArgsBuf;

/// The arguments of one command together: twice what one may have (proto-max-bulk-len).
const BYTES_MAX: usize = 1 << 30;

/// A request, or what is wrong with the arguments.
pub struct Words(pub Result<ArgsBuf, &'static str>);

/// Appends the `count` values on top of the stack to `args`.
///
/// # Errors
/// What is wrong with them.
///
/// # Safety
/// The stack of `machine` has so many values.
#[inline]
pub unsafe fn read(machine: *mut ffi::lua_State, count: c_int, args: &mut ArgsBuf) -> Result<(), &'static str> {
    if count == 0 {
        return Err("Please specify at least one argument for this redis lib call");
    }
    let mut total_bytes = 0usize;
    // SAFETY: as above. Strings and numbers are read as what they are, which changes nothing and raises no errors.
    unsafe {
        let end = ffi::lua_gettop(machine) + 1;
        // From the bottom: negative places from -10,000 on have another meaning.
        for place in end - count..end {
            match ffi::lua_type(machine, place) {
                ffi::LUA_TSTRING => {
                    let bytes = values::text_at(machine, place);
                    total_bytes += bytes.len();
                    if total_bytes > BYTES_MAX {
                        return Err("Lua redis lib command arguments are too long");
                    }
                    args.push(bytes);
                }
                ffi::LUA_TNUMBER => push_number(ffi::lua_tonumber(machine, place), args),
                _ => return Err("Lua redis lib command arguments must be strings or integers"),
            }
        }
    }
    Ok(())
}

/// As an integer if it is one.
fn push_number(number: f64, args: &mut ArgsBuf) {
    const LIMIT: f64 = 9_223_372_036_854_775_808.0;
    let integer = number as i64;
    if (-LIMIT..LIMIT).contains(&number) && integer as f64 == number {
        args.push(itoa::Buffer::new().format(integer).as_bytes());
    } else {
        let mut text = Vec::with_capacity(24);
        format_double(number, &mut text);
        args.push(&text);
    }
}

impl FromLuaMulti for Words {
    fn from_lua_multi(values: MultiValue, lua: &Lua) -> mlua::Result<Words> {
        // SAFETY: the function leaves the values on the stack, where `from_stack_multi` reads them.
        unsafe { lua.exec_raw(values, |_| ()) }
    }

    unsafe fn from_stack_multi(count: c_int, lua: &RawLua) -> mlua::Result<Words> {
        let mut args = ArgsBuf::default();
        // SAFETY: mlua calls this with `count` values on top of the stack.
        Ok(Words(unsafe { read(lua.state(), count, &mut args) }.map(|()| args)))
    }
}
