//! The arguments of a command that a script calls, copied from Lua's stack where they stand.
//!
//! mlua would hold on to each of them first, and has 8000 places for all that it holds of a machine; a script may give one command as many
//! arguments as that, and has perhaps removed what they are to replace.

use std::ffi::c_int;

use mlua::state::RawLua;
use mlua::{FromLuaMulti, Lua, MultiValue, Value, ffi};

use super::values;
use crate::base::number::format_double;
use crate::resp::ArgsBuf;

/// The arguments of one command together: twice what one may have (proto-max-bulk-len).
const BYTES_MAX: usize = 1 << 30;

/// A request, or what is wrong with the arguments.
pub struct Words(pub Result<ArgsBuf, &'static str>);

/// One argument.
enum Word<'a> {
    Text(&'a [u8]),
    Number(f64),
    Other,
}

/// Appends the `count` values on top of the stack to `args`.
///
/// # Errors
/// What is wrong with them.
///
/// # Safety
/// The stack of `machine` has so many values.
#[inline]
pub unsafe fn read(machine: *mut ffi::lua_State, count: c_int, args: &mut ArgsBuf) -> Result<(), &'static str> {
    // SAFETY: as above. Strings and numbers are read as what they are, which changes nothing and raises no errors.
    let word = |place| unsafe {
        match ffi::lua_type(machine, place) {
            ffi::LUA_TSTRING => Word::Text(values::text_at(machine, place)),
            ffi::LUA_TNUMBER => Word::Number(ffi::lua_tonumber(machine, place)),
            _ => Word::Other,
        }
    };
    // SAFETY: as above.
    let end = unsafe { ffi::lua_gettop(machine) } + 1;
    // From the bottom: negative places from -10,000 on have another meaning.
    append((end - count..end).map(word), args)
}

#[inline]
fn append<'a>(words: impl ExactSizeIterator<Item = Word<'a>>, args: &mut ArgsBuf) -> Result<(), &'static str> {
    if words.len() == 0 {
        return Err("Please specify at least one argument for this redis lib call");
    }
    let mut total_bytes = 0usize;
    for word in words {
        match word {
            Word::Text(bytes) => {
                total_bytes += bytes.len();
                if total_bytes > BYTES_MAX {
                    return Err("Lua redis lib command arguments are too long");
                }
                args.push(bytes);
            }
            Word::Number(number) => push_number(number, args),
            Word::Other => return Err("Lua redis lib command arguments must be strings or integers"),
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
    fn from_lua_multi(values: MultiValue, _: &Lua) -> mlua::Result<Words> {
        let texts: Vec<_> = values.iter().map(|value| value.as_string().map(mlua::LuaString::as_bytes)).collect();
        let words = values.iter().zip(&texts).map(|(value, text)| match (value, text) {
            (_, Some(text)) => Word::Text(text),
            (Value::Integer(number), _) => Word::Number(*number as f64),
            (Value::Number(number), _) => Word::Number(*number),
            _ => Word::Other,
        });
        let mut args = ArgsBuf::default();
        Ok(Words(append(words, &mut args).map(|()| args)))
    }

    unsafe fn from_stack_multi(count: c_int, lua: &RawLua) -> mlua::Result<Words> {
        let mut args = ArgsBuf::default();
        // SAFETY: mlua calls this with `count` values on top of the stack.
        Ok(Words(unsafe { read(lua.state(), count, &mut args) }.map(|()| args)))
    }
}
