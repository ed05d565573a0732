//! Replaces those functions of Lua's standard library that can overflow an integer, or run for long without a tick.
//!
//! The replacements give the results and error texts of Lua 5.1.5. They work on Lua's stack directly, for speed. An
//! error leaves them by `longjmp`, so **no function in this folder may hold a value that has to be dropped**.

mod base;
mod call;
mod coroutines;
mod pattern;
mod tables;
#[cfg(test)]
mod tests;
mod text;

use mlua::ffi::{self, lua_CFunction};
use mlua::{Function, IntoLuaMulti, Lua, Table};

use super::entry;
use super::memory::Apart;

/// The collector's `pause` and `stepmul` in a new machine, in percent.
const COLLECTOR_DEFAULT: i32 = 200;

/// Puts the replacements into the machine's globals. The keys of `read_only` are the tables that must not be changed.
///
/// The functions need the machine's watchdog: no Lua code may run after `machine` has been dropped.
pub fn install(machine: &Apart, read_only: &Table) -> mlua::Result<()> {
    let lua = machine.lua();
    let globals = lua.globals();
    let (string, table, coroutine): (Table, Table, Table) =
        (globals.get("string")?, globals.get("table")?, globals.get("coroutine")?);
    let plain: [(&Table, &str, lua_CFunction); 17] = [
        (&globals, "unpack", base::unpack),
        (&globals, "pcall", base::pcall),
        (&globals, "xpcall", base::xpcall),
        // Only for `prelude.lua`.
        (&globals, "allow_hooks", entry::allow_hooks),
        (&globals, "loadstring", base::loadstring),
        (&coroutine, "resume", coroutines::resume),
        (&coroutine, "wrap", coroutines::wrap),
        (&string, "find", text::find),
        (&string, "match", text::first_match),
        (&string, "gmatch", text::gmatch),
        (&string, "gsub", text::gsub),
        (&string, "rep", text::rep),
        (&table, "concat", tables::concat),
        (&table, "foreach", tables::foreach),
        (&table, "foreachi", tables::foreachi),
        (&table, "remove", tables::remove),
        (&table, "sort", tables::sort),
    ];
    for (library, name, body) in plain {
        library.set(name, closure(lua, body, ())?)?;
    }
    string.set("gfind", string.get::<Function>("gmatch")?)?;
    let math: Table = globals.get("math")?;
    for (library, name) in [(&math, "max"), (&math, "min"), (&string, "char")] {
        library.set(name, closure(lua, base::with_numbers, library.get::<Function>(name)?)?)?;
    }
    table.set("insert", closure(lua, tables::insert, read_only)?)?;
    string.set("format", closure(lua, text::format, string.get::<Function>("format")?)?)?;
    let upvalues = (globals.get::<Function>("collectgarbage")?, COLLECTOR_DEFAULT, COLLECTOR_DEFAULT);
    globals.set("collectgarbage", closure(lua, base::collectgarbage, upvalues)?)
}

fn closure(lua: &Lua, body: lua_CFunction, upvalues: impl IntoLuaMulti) -> mlua::Result<Function> {
    // SAFETY: the stack has only the upvalues, and the closure takes their place.
    unsafe { lua.exec_raw(upvalues, |state| ffi::lua_pushcclosure(state, body, ffi::lua_gettop(state))) }
}
