//! Calls a script, a function or the code of a library: its keys and arguments go in, and its result comes out.
//!
//! Only the call itself is protected. The steps around it raise no error: they run no code of a script, they
//! ask for no block that is refused, and a lack of memory ends the process.

use std::ffi::c_int;
use std::ops::Range;

use mlua::{Function, Lua, RegistryKey, Table, Value, ffi};

use super::api::Context;
use super::memory::{PUSHED_BYTES_MAX, PUSHED_ELEMENTS_MAX};
use super::reply::{self, ReplyFormat, Stopped};
use super::values;
use super::watchdog::Watchdog;
use crate::resp::{Args, ArgsBuf, ReplyBuffer};

/// The keys and the other arguments of a script or function.
#[derive(Default)]
pub struct Inputs {
    words: ArgsBuf,
    keys_count: usize,
}

impl Inputs {
    /// Copies the words of a request from `first` on. The first `keys_count` of them are keys.
    #[inline]
    pub fn new(request: &Args<'_>, first: usize, keys_count: usize) -> Inputs {
        let words = ArgsBuf::from(&request.skip(first));
        assert!(keys_count <= words.as_args().len(), "the number of keys was checked");
        Inputs { words, keys_count }
    }

    /// Whether Lua can take them.
    fn fit(&self) -> bool {
        let words = self.words.as_args();
        words.len() <= PUSHED_ELEMENTS_MAX && words.iter().all(|word| word.len() <= PUSHED_BYTES_MAX)
    }

    /// Pushes a table of the keys, and then one of the other arguments.
    ///
    /// # Safety
    /// `machine` has room for three more values.
    unsafe fn push(&self, machine: *mut ffi::lua_State) {
        let words = self.words.as_args();
        for Range { start, end } in [0..self.keys_count, self.keys_count..words.len()] {
            // SAFETY: as above. A request has fewer than 2^31 words.
            unsafe {
                ffi::lua_createtable(machine, (end - start) as c_int, 0);
                for (place, word) in (1..).zip(words.skip(start).iter().take(end - start)) {
                    values::push_text(machine, word);
                    ffi::lua_rawseti_(machine, -2, place);
                }
            }
        }
    }
}

/// What is called.
#[derive(Clone, Copy)]
pub(super) enum Callee<'a> {
    /// Finds its inputs in KEYS and ARGV.
    Script(&'a RegistryKey, &'a Inputs),
    /// Gets its inputs as two arguments.
    Function(&'a Function, &'a Inputs),
    Library(&'a Function),
}

/// What a machine needs for its calls.
pub(super) struct Runner {
    /// The prelude's handler of errors.
    explain: RegistryKey,
    /// The globals behind those that scripts see.
    globals: RegistryKey,
}

/// A call has ended. Its result, or what it has raised, is on top of the machine's stack until this is dropped.
pub(super) struct Ended<'a> {
    lua: &'a Lua,
    machine: *mut ffi::lua_State,
    pub has_returned: bool,
}

impl Runner {
    pub fn new(lua: &Lua, explain: Function, globals: Table) -> mlua::Result<Runner> {
        Ok(Runner { explain: lua.create_registry_value(explain)?, globals: lua.create_registry_value(globals)? })
    }

    /// Calls a function of `lua`, in which nothing else runs now.
    pub fn run<'a>(&self, lua: &'a Lua, callee: Callee<'_>) -> mlua::Result<Ended<'a>> {
        if let Callee::Script(_, inputs) | Callee::Function(_, inputs) = callee
            && !inputs.fit()
        {
            return Err(mlua::Error::MemoryError("not enough memory".to_owned()));
        }
        // SAFETY: the stack of a machine at rest has room for 20 values. Six are used at most, and two stay for `Ended`.
        // The globals have no `__newindex`.
        lua.exec_raw_lua(|raw| unsafe {
            let machine = raw.state();
            let push_kept = |key: &RegistryKey| ffi::lua_rawgeti_(machine, ffi::LUA_REGISTRYINDEX, key.id());
            match callee {
                Callee::Script(script, _) => push_kept(script),
                Callee::Function(function, _) | Callee::Library(function) => raw.push(function)?,
            }
            push_kept(&self.explain);
            ffi::lua_insert(machine, -2);
            push_kept(&self.globals);
            match callee {
                Callee::Script(_, inputs) => inputs.push(machine),
                // A function could find the inputs of the last script.
                _ => (0..2).for_each(|_| ffi::lua_pushnil(machine)),
            }
            ffi::lua_setfield(machine, -3, c"ARGV".as_ptr());
            ffi::lua_setfield(machine, -2, c"KEYS".as_ptr());
            ffi::lua_pop(machine, 1);
            let arguments_count = match callee {
                Callee::Function(_, inputs) => {
                    inputs.push(machine);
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
    pub fn reply(&self, watchdog: &Watchdog, context: &Context, format: ReplyFormat) -> Result<ReplyBuffer, Stopped> {
        // SAFETY: the value is on top of the stack.
        unsafe { reply::write(self.machine, watchdog, context, format) }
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
