//! What scripts find under `redis`, and the functions of ours that `prelude.lua` makes it of.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use mlua::{Function, IntoLuaMulti, Lua, LuaString, Table, Value};

use super::digest::Digest;
use super::engine::{Command, Demand, Edge, Supply};
use super::entry::Checked;
use super::library::Registry;
use super::memory::STRING_BYTES_MAX;
use super::native::{Raised, until_nul};
use super::words::Words;
use super::{bits, calls, json, msgpack, native, packing, values, watchdog};
use crate::base::clock::thread_cpu_ns;
use crate::base::version::{REDIS_VERSION, redis_version_number};
use crate::resp::RespVersion;

/// The version of Valkey whose commands there are, as text and as a number.
const VALKEY_VERSION: &str = "9.1.0";
const VALKEY_VERSION_NUMBER: u32 = 0x0009_0100;

/// Functions of Lua that scripts have; `prelude.lua` replaces some.
const BUILTINS: &[&str] = &[
    "xpcall",
    "tostring",
    "getfenv",
    "next",
    "assert",
    "tonumber",
    "rawequal",
    "collectgarbage",
    "type",
    "select",
    "unpack",
    "gcinfo",
    "ipairs",
    "_VERSION",
    "error",
];

const WRONG_ARGUMENTS: &[u8] = b"ERR wrong number or type of arguments";

/// What `redis.set_repl` takes.
const REPL_AOF: i64 = 1;
const REPL_REPLICA: i64 = 2;

/// What the functions share while a script runs.
pub(super) struct Context {
    pub edge: Edge,
    pub version: Cell<RespVersion>,
    /// The script has chosen `REPL_NONE`. Any other choice acts as `REPL_ALL`.
    pub is_muted: Cell<bool>,
    /// The buffers of the last command.
    pub spare_command: Cell<Option<Box<Command>>>,
    random: RefCell<Random>,
    /// A library's code runs: it has no commands.
    pub is_loading: Cell<bool>,
}

impl Context {
    pub fn new(edge: Edge, seed: u32) -> Context {
        Context {
            edge,
            version: Cell::new(RespVersion::V2),
            is_muted: Cell::new(false),
            spare_command: Cell::new(None),
            random: RefCell::new(Random::new(seed)),
            is_loading: Cell::new(false),
        }
    }

    /// Scripts begin with version 2 of the protocol, and all they change goes everywhere.
    pub fn begin_run(&self) {
        self.version.set(RespVersion::V2);
        self.is_muted.set(false);
    }

    /// Asks the core how many bytes the script's reply may take.
    pub fn reply_budget_bytes(&self) -> usize {
        match self.edge.ask(Demand::ReplyBudget) {
            Supply::Bytes(bytes) => bytes,
            _ => usize::MAX,
        }
    }
}

/// The generator of C's `lrand48`: the same numbers for the same seed everywhere.
struct Random(u64);

impl Random {
    const MODULUS: u64 = 1 << 48;

    fn new(seed: u32) -> Random {
        Random(u64::from(seed) << 16 | 0x330E)
    }

    /// In [0, 1).
    fn next(&mut self) -> f64 {
        self.0 = (self.0.wrapping_mul(0x5_DEEC_E66D) + 0xB) % Random::MODULUS;
        const MAX: u64 = i32::MAX as u64;
        ((self.0 >> 17) % MAX) as f64 / MAX as f64
    }
}

/// What a function of ours comes to.
type Answer<T = Value> = mlua::Result<T>;

/// An error with the common code.
fn bad<T>(text: &str) -> Answer<T> {
    Err(mlua::Error::external(Raised { text: [b"ERR ", text.as_bytes()].concat(), has_code: true }))
}

/// An error text as Lua's own functions raise it: with the position of whoever has called.
fn bad_text<T>(lua: &Lua, text: &str) -> Answer<T> {
    Err(mlua::Error::runtime(format!("{}{text}", native::place(lua))))
}

/// The table that `prelude.lua` is given.
pub(super) fn functions(lua: &Lua, context: &Rc<Context>) -> mlua::Result<Table> {
    let raw = lua.create_table()?;
    raw.set("describe", lua.create_function(|lua, Checked(mut values)| described(lua, values.pop_front()))?)?;
    raw.set("where", lua.create_function(|lua, Checked(_)| position(lua))?)?;
    raw.set("random", function(lua, context, Context::random)?)?;
    raw.set("randomseed", function(lua, context, Context::seed)?)?;
    raw.set("globals", lua.globals())?;
    raw.set("builtins", lua.create_sequence_from(BUILTINS.iter().copied())?)?;
    raw.set("redis", redis_functions(lua, context)?)?;
    raw.set("constants", constants(lua)?)?;
    let libraries = lua.create_table()?;
    libraries.set("cjson", json::cjson(lua)?)?;
    libraries.set("cmsgpack", msgpack::cmsgpack(lua)?)?;
    libraries.set("struct", packing::structs(lua)?)?;
    libraries.set("bit", bits::bit(lua)?)?;
    libraries.set("os", os(lua)?)?;
    raw.set("libraries", libraries)?;
    Ok(raw)
}

/// The table `os`. It has only `clock`: the processor time of this core, in seconds.
fn os(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    table.set("clock", lua.create_function(|_, Checked(_)| Ok((thread_cpu_ns() / 1000) as f64 / 1e6))?)?;
    Ok(table)
}

fn constants(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    for (name, value) in [
        ("LOG_DEBUG", 0),
        ("LOG_VERBOSE", 1),
        ("LOG_NOTICE", 2),
        ("LOG_WARNING", 3),
        ("REPL_NONE", 0),
        ("REPL_AOF", REPL_AOF),
        ("REPL_SLAVE", REPL_REPLICA),
        ("REPL_REPLICA", REPL_REPLICA),
        ("REPL_ALL", REPL_AOF | REPL_REPLICA),
        ("REDIS_VERSION_NUM", i64::from(redis_version_number())),
        ("VALKEY_VERSION_NUM", i64::from(VALKEY_VERSION_NUMBER)),
    ] {
        table.set(name, value)?;
    }
    table.set("REDIS_VERSION", REDIS_VERSION)?;
    table.set("VALKEY_VERSION", VALKEY_VERSION)?;
    table.set("SERVER_NAME", "slotcore")?;
    Ok(table)
}

type Body<T> = fn(&Context, &Lua, &[Value]) -> Answer<T>;

fn function<T: IntoLuaMulti + 'static>(lua: &Lua, context: &Rc<Context>, body: Body<T>) -> mlua::Result<Function> {
    let state = context.clone();
    lua.create_function(move |lua, Checked(values)| body(&state, lua, &values.into_vec()))
}

/// `redis.call` and its like.
fn redis_functions(lua: &Lua, context: &Rc<Context>) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    let add = |name: &str, body: Body<Value>| table.set(name, function(lua, context, body)?);
    let add_without_result = |name: &str, body: Body<()>| table.set(name, function(lua, context, body)?);
    table.set("call", calls::function::<true>(lua, context.clone())?)?;
    table.set("pcall", calls::function::<false>(lua, context.clone())?)?;
    let state = context.clone();
    table.set("acl_check_cmd", lua.create_function(move |_, words: Words| state.check(words))?)?;
    add_without_result("log", Context::log)?;
    add("sha1hex", |_, lua, values| match values {
        [value] => {
            let digest = text_of(lua, value).map_or_else(|| Digest::of(b""), |text| Digest::of(&text.as_bytes()));
            lua.create_string(digest.as_bytes()).map(Value::String)
        }
        _ => bad("wrong number of arguments"),
    })?;
    add("error_reply", |_, lua, values| match values {
        [Value::String(text)] => {
            values::error_table(lua, &error_line_of(until_nul(&text.as_bytes()))).map(Value::Table)
        }
        _ => values::error_table(lua, WRONG_ARGUMENTS).map(Value::Table),
    })?;
    add("status_reply", |_, lua, values| match values {
        [Value::String(text)] => {
            let reply = lua.create_table()?;
            reply.raw_set("ok", text.clone())?;
            Ok(Value::Table(reply))
        }
        _ => values::error_table(lua, WRONG_ARGUMENTS).map(Value::Table),
    })?;
    add_without_result("set_repl", Context::set_repl)?;
    add_without_result("setresp", Context::set_version)?;
    Ok(table)
}

/// What only scripts have; the debugger, to which these belong, is not there.
pub(super) fn for_scripts(lua: &Lua) -> mlua::Result<Function> {
    lua.create_function(|lua, redis: Table| {
        redis.set("replicate_commands", lua.create_function(|_, Checked(_)| Ok(true))?)?;
        redis.set("breakpoint", lua.create_function(|_, Checked(_)| Ok(false))?)?;
        redis.set("debug", lua.create_function(|_, Checked(_)| Ok(()))?)
    })
}

/// What only libraries have.
pub(super) fn for_libraries(lua: &Lua, registry: &Registry) -> mlua::Result<Function> {
    let registry = registry.clone();
    lua.create_function(move |lua, redis: Table| {
        let registry = registry.clone();
        let register = move |_: &Lua, Checked(values)| registry.register(&values.into_vec()).or_else(|text| bad(&text));
        redis.set("register_function", lua.create_function(register)?)
    })
}

impl Context {
    fn log(&self, lua: &Lua, values: &[Value]) -> Answer<()> {
        let Some((level, parts @ [_, ..])) = values.split_first() else {
            return bad("redis.log() requires two arguments or more.");
        };
        let Some(level) = number_of(lua, level) else {
            return bad("First argument must be a number (log level).");
        };
        if !(0.0..4.0).contains(&level) {
            return bad("Invalid log level.");
        }
        let parts = || parts.iter().filter_map(|part| text_of(lua, part));
        if parts().map(|part| part.as_bytes().len()).sum::<usize>() > STRING_BYTES_MAX {
            return bad("not enough memory");
        }
        let parts: Vec<Vec<u8>> = parts().map(|part| part.as_bytes().to_vec()).collect();
        self.edge.ask(Demand::Log { level: level as u8, line: parts.join(&b' ') });
        Ok(())
    }

    fn set_repl(&self, lua: &Lua, values: &[Value]) -> Answer<()> {
        if self.is_loading.get() {
            return bad("redis.set_repl can only be called inside a script invocation");
        }
        let [flags] = values else { return bad("redis.set_repl() requires one argument.") };
        let flags = number_of(lua, flags).unwrap_or(0.0) as i64;
        if flags & !(REPL_AOF | REPL_REPLICA) != 0 {
            return bad("Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.");
        }
        self.is_muted.set(flags == 0);
        Ok(())
    }

    fn set_version(&self, lua: &Lua, values: &[Value]) -> Answer<()> {
        if self.is_loading.get() {
            return bad("redis.setresp can only be called inside a script invocation");
        }
        let [version] = values else { return bad("redis.setresp() requires one argument.") };
        self.version.set(match number_of(lua, version).unwrap_or(0.0) as i64 {
            2 => RespVersion::V2,
            3 => RespVersion::V3,
            _ => return bad("RESP version must be 2 or 3."),
        });
        Ok(())
    }

    fn check(&self, words: Words) -> Answer {
        if self.is_loading.get() {
            return bad("redis.acl_check_cmd can only be called inside a script invocation");
        }
        let args = words.0.or_else(bad)?;
        match self.edge.ask(Demand::Check(args)) {
            Supply::Flag(may) => Ok(Value::Boolean(may)),
            Supply::Refused(text) => bad(&String::from_utf8_lossy(&text)),
            _ => bad("Invalid command passed to redis.acl_check_cmd()"),
        }
    }

    /// `math.random`, as Lua's own but for where the numbers come from.
    fn random(&self, lua: &Lua, limits: &[Value]) -> Answer {
        let drawn = self.random.borrow_mut().next();
        let mut numbers = Vec::new();
        for (place, limit) in limits.iter().enumerate() {
            let Some(number) = number_of(lua, limit) else {
                let text =
                    format!("bad argument #{} to 'random' (number expected, got {})", place + 1, limit.type_name());
                return bad_text(lua, &text);
            };
            numbers.push(number.trunc());
        }
        let number = match numbers.as_slice() {
            [] => drawn,
            [most] if *most >= 1.0 => (drawn * most).floor() + 1.0,
            [least, most] if least <= most => (drawn * (most - least + 1.0)).floor() + least,
            [_] => return bad_text(lua, "bad argument #1 to 'random' (interval is empty)"),
            [_, _] => return bad_text(lua, "bad argument #2 to 'random' (interval is empty)"),
            _ => return bad_text(lua, "wrong number of arguments"),
        };
        Ok(Value::Number(number))
    }

    fn seed(&self, lua: &Lua, values: &[Value]) -> Answer<()> {
        let seed = values.first().unwrap_or(&Value::Nil);
        let Some(seed) = number_of(lua, seed) else {
            let text = format!("bad argument #1 to 'randomseed' (number expected, got {})", seed.type_name());
            return bad_text(lua, &text);
        };
        *self.random.borrow_mut() = Random::new(seed as i64 as u32);
        Ok(())
    }
}

/// What Lua takes for a number.
fn number_of(lua: &Lua, value: &Value) -> Option<f64> {
    lua.coerce_number(value.clone()).ok().flatten()
}

/// A string, or a number as `tostring` writes it.
fn text_of(lua: &Lua, value: &Value) -> Option<LuaString> {
    match value {
        Value::String(_) | Value::Integer(_) | Value::Number(_) => lua.coerce_string(value.clone()).ok().flatten(),
        _ => None,
    }
}

/// The line of an error that a script makes of a text: what has no code gets the common one.
fn error_line_of(text: &[u8]) -> Vec<u8> {
    let text = text.strip_prefix(b"-").unwrap_or(text);
    let text = text.strip_suffix(b"\n").unwrap_or(text);
    let text = text.strip_suffix(b"\r").unwrap_or(text);
    if text.contains(&b' ') { text.to_vec() } else { [b"ERR ", text].concat() }
}

/// Any value that was raised: errors of ours as a table with their line, Lua's own as their text.
fn described(lua: &Lua, value: Option<Value>) -> mlua::Result<Value> {
    let Some(Value::Error(error)) = &value else { return Ok(value.unwrap_or(Value::Nil)) };
    if let Some(Raised { text, has_code: true }) = error.downcast_ref() {
        return values::error_table(lua, text).map(Value::Table);
    }
    lua.create_string(native::text_of(error)).map(Value::String)
}

/// The name of the chunk and the line of the script that runs now, or two nils.
fn position(lua: &Lua) -> mlua::Result<(Option<LuaString>, Option<i32>)> {
    let Some(position) = watchdog::script_position(lua) else { return Ok((None, None)) };
    Ok((Some(lua.create_string(position.source)?), Some(position.line)))
}

/// The line of an error that has ended a script, and whether the error statistics have it already.
pub(super) fn error_line(lua: &Lua, problem: &Value) -> mlua::Result<(Vec<u8>, bool)> {
    const UNKNOWN: &[u8] = b"ERR unknown error";
    match problem {
        Value::Table(table) => {
            let text = text_of(lua, &table.raw_get("err")?);
            let line = text.map_or_else(|| UNKNOWN.to_vec(), |text| until_nul(&text.as_bytes()).to_vec());
            Ok((line, matches!(table.raw_get("ignore_error_stats_update")?, Value::Boolean(true))))
        }
        // Lua calls no error handler for a memory error, or for an error in the handler.
        Value::String(text) => Ok(([b"ERR ", &*text.as_bytes()].concat(), false)),
        _ => Ok((UNKNOWN.to_vec(), false)),
    }
}

/// Appends the script's name and the position that the error handler has put into `problem`, if there is one.
pub(super) fn add_position(lua: &Lua, line: &mut Vec<u8>, problem: &Value, name: &[u8]) -> mlua::Result<()> {
    let Value::Table(table) = problem else { return Ok(()) };
    if let (Some(source), Some(at)) = (text_of(lua, &table.raw_get("source")?), text_of(lua, &table.raw_get("line")?)) {
        append_position(line, name, &source.as_bytes(), &at.as_bytes());
    }
    Ok(())
}

/// Appends the script's name, the name of the chunk and a line number to an error's line.
pub(super) fn append_position(line: &mut Vec<u8>, name: &[u8], source: &[u8], line_number: &[u8]) {
    for part in [b" script: ", name, b", on ", source, b":", line_number, b"."] {
        line.extend_from_slice(part);
    }
}
