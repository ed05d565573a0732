//! Calls a script, a function or the code of a library: its keys and arguments go in, and its result comes out.
//!
//! Only the call itself is protected. The steps around it raise no error: they run no code of a script, they
//! ask for no block that is refused, and a lack of memory ends the process.

use std::ffi::c_int;

use mlua::{Function, Lua, RegistryKey, Table, Value, ffi};

use super::api::Context;
use super::memory::{PUSHED_BYTES_MAX, PUSHED_ELEMENTS_MAX};
use super::reply::{self, ReplyFormat, Stopped};
use super::values;
use super::watchdog::Watchdog;
use crate::resp::{Args, ArgsBuf, ReplyBuffer};

/// The memory of a script's inputs that is kept for the next one.
const KEPT_BYTES: usize = 4 << 10;

/// The inputs of a script or function, and its reply. It goes to the machine and back, and the next script uses its
/// buffers again.
#[derive(Default)]
pub struct Exchange {
    /// The keys, and then the other arguments.
    words: ArgsBuf,
    keys_count: usize,
    pub(super) format: ReplyFormat,
    /// Empty until the script has ended.
    pub reply: ReplyBuffer,
}

impl Exchange {
    /// Copies the inputs, of which the first `keys_count` are keys. `spare` must have been [cleared](Exchange::clear).
    #[inline]
    pub fn new(
        words: &Args<'_>,
        keys_count: usize,
        format: ReplyFormat,
        spare: Option<Box<Exchange>>,
    ) -> Box<Exchange> {
        assert!(keys_count <= words.len(), "the number of keys was checked");
        let mut exchange = spare.unwrap_or_default();
        (exchange.keys_count, exchange.format) = (keys_count, format);
        match words.shared_buffers().is_empty() && words.total_bytes() + words.len() <= KEPT_BYTES {
            true => words.iter().for_each(|word| exchange.words.push(word)),
            false => exchange.words = ArgsBuf::from(words),
        }
        exchange
    }

    /// Removes the inputs and the reply. Small buffers stay.
    #[inline]
    pub fn clear(&mut self) {
        self.words.clear(KEPT_BYTES);
        self.reply.clear();
    }

    /// Whether Lua can take the inputs.
    fn fits(&self) -> bool {
        let words = self.words.as_args();
        words.len() <= PUSHED_ELEMENTS_MAX && words.iter().all(|word| word.len() <= PUSHED_BYTES_MAX)
    }

    /// The keys, and the other arguments.
    fn inputs(&self) -> [Args<'_>; 2] {
        let words = self.words.as_args();
        [words.range(0..self.keys_count), words.skip(self.keys_count)]
    }
}

/// Pushes a table of these words.
///
/// # Safety
/// `machine` has room for two more values.
#[inline]
unsafe fn push_table(machine: *mut ffi::lua_State, words: Args<'_>) {
    // SAFETY: as above. A request has fewer than 2^31 words.
    unsafe {
        ffi::lua_createtable(machine, words.len() as c_int, 0);
        for (place, word) in (1..).zip(words.iter()) {
            values::push_text(machine, word);
            ffi::lua_rawseti_(machine, -2, place);
        }
    }
}

/// What is called.
#[derive(Clone, Copy)]
pub(super) enum Callee<'a> {
    /// Finds its inputs in KEYS and ARGV.
    Script(&'a RegistryKey),
    /// Gets its inputs as two arguments.
    Function(&'a Function),
    Library(&'a Function),
}

/// What a machine needs for its calls.
pub(super) struct Runner {
    /// The prelude's handler of errors.
    explain: RegistryKey,
    /// The globals behind those that scripts see.
    globals: RegistryKey,
    /// The strings KEYS and ARGV.
    input_names: [RegistryKey; 2],
}

/// A call has ended. Its result, or what it has raised, is on top of the machine's stack until this is dropped.
pub(super) struct Ended<'a> {
    lua: &'a Lua,
    machine: *mut ffi::lua_State,
    pub has_returned: bool,
}

impl Runner {
    pub fn new(lua: &Lua, explain: Function, globals: Table) -> mlua::Result<Runner> {
        Ok(Runner {
            explain: lua.create_registry_value(explain)?,
            globals: lua.create_registry_value(globals)?,
            input_names: [lua.create_registry_value("KEYS")?, lua.create_registry_value("ARGV")?],
        })
    }

    /// Calls a function of `lua`, in which nothing else runs now.
    pub fn run<'a>(&self, lua: &'a Lua, callee: Callee<'_>, exchange: &Exchange) -> mlua::Result<Ended<'a>> {
        if !exchange.fits() {
            return Err(mlua::Error::MemoryError("not enough memory".to_owned()));
        }
        // SAFETY: the stack of a machine at rest has room for 20 values. Six are used at most, and two stay for `Ended`.
        lua.exec_raw_lua(|raw| unsafe {
            let machine = raw.state();
            let push_kept = |key: &RegistryKey| ffi::lua_rawgeti_(machine, ffi::LUA_REGISTRYINDEX, key.id());
            push_kept(&self.explain);
            match callee {
                Callee::Script(script) => push_kept(script),
                Callee::Function(function) | Callee::Library(function) => {
                    raw.push(function).inspect_err(|_| ffi::lua_pop(machine, 1))?;
                }
            }
            push_kept(&self.globals);
            for (name, words) in self.input_names.iter().zip(exchange.inputs()) {
                push_kept(name);
                match callee {
                    Callee::Script(_) => push_table(machine, words),
                    // A function could find the inputs of the last script.
                    _ => ffi::lua_pushnil(machine),
                }
                ffi::lua_rawset(machine, -3);
            }
            ffi::lua_pop(machine, 1);
            let arguments_count = match callee {
                Callee::Function(_) => {
                    exchange.inputs().into_iter().for_each(|words| push_table(machine, words));
                    2
                }
                _ => 0,
            };
            let has_returned = ffi::lua_pcall(machine, arguments_count, 1, -2 - arguments_count) == ffi::LUA_OK;
            Ok(Ended { lua, machine, has_returned })
        })
    }
}

impl Ended<'_> {
    /// Writes the value as a reply.
    pub fn reply(&self, watchdog: &Watchdog, context: &Context, exchange: &mut Exchange) -> Result<(), Stopped> {
        // SAFETY: the value is on top of the stack.
        unsafe { reply::write(self.machine, watchdog, context, exchange.format, &mut exchange.reply) }
    }

    pub fn value(&self) -> mlua::Result<Value> {
        // SAFETY: the value is on top of the stack, and there is room for a copy, which is taken off again.
        self.lua.exec_raw_lua(|raw| unsafe {
            ffi::lua_pushvalue(self.machine, -1);
            raw.pop()
        })
    }
}

impl Drop for Ended<'_> {
    fn drop(&mut self) {
        // SAFETY: the handler and the value are on top of the stack. mlua leaves the stack as it finds it.
        unsafe { ffi::lua_pop(self.machine, 2) }
    }
}
