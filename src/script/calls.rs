//! `redis.call` and `redis.pcall`.

use std::ffi::c_int;
use std::rc::Rc;

use mlua::{Function, Lua, ffi};

use super::api::Context;
use super::engine::{Command, Demand, Supply};
use super::values::{self, Incoming};
use super::{entry, memory, words};

/// The memory of a command's words that is kept for the next one.
const KEPT_BYTES: usize = 16 << 10;

/// Makes a function that has a command run, and returns its reply. With `RAISES` it raises an error reply instead.
pub(super) fn function<const RAISES: bool>(lua: &Lua, state: Rc<Context>) -> mlua::Result<Function> {
    let pointer = Rc::as_ptr(&state);
    // The closure has this as an upvalue, too. So the state lives as long as the closure.
    let owner = lua.create_any_userdata(state)?;
    // SAFETY: the closure takes the owner and the pointer off the stack, and stands there instead.
    unsafe {
        lua.exec_raw(owner, |machine| {
            ffi::lua_pushlightuserdata(machine, pointer.cast_mut().cast());
            ffi::lua_pushcclosure(machine, call::<RAISES>, 2);
        })
    }
}

unsafe extern "C-unwind" fn call<const RAISES: bool>(machine: *mut ffi::lua_State) -> c_int {
    // SAFETY: Lua calls this with the upvalues that `function` has given it, which scripts cannot change. The error
    // leaves without unwinding, and nothing here is to be dropped.
    unsafe {
        let state = &*ffi::lua_touserdata(machine, ffi::lua_upvalueindex(2)).cast::<Context>();
        if !run(state, machine) && RAISES {
            ffi::lua_error(machine);
        }
        1
    }
}

/// Replaces the words of a command by its reply. Returns false if that is an error.
///
/// # Safety
/// `machine` runs a function in C. Its whole stack is the words.
unsafe fn run(state: &Context, machine: *mut ffi::lua_State) -> bool {
    let mut command = state.spare_command.take().unwrap_or_default();
    // SAFETY: as above. Without the words, the stack has room for 20 values.
    unsafe {
        let words = match state.is_loading.get() {
            true => Err("redis.call/pcall can only be called inside a script invocation"),
            false if !entry::has_room_for_call(machine) => Err("stack overflow"),
            false => words::read(machine, ffi::lua_gettop(machine), &mut command.args),
        };
        ffi::lua_settop(machine, 0);
        // The words of a command that does not run may have been long.
        let fail = |text: &str| {
            memory::watchdog_of(machine).tick_soon();
            values::push_error(machine, &[b"ERR ", text.as_bytes()].concat());
            false
        };
        if let Err(text) = words {
            return fail(text);
        }
        command.version = state.version.get();
        command.is_muted = state.is_muted.get();
        let mut command: Box<Command> = match state.edge.ask(Demand::Call(command)) {
            Supply::Reply(command) => command,
            Supply::Refused(text) => {
                let line = text.strip_prefix(b"-").map_or_else(|| [b"ERR ", &*text].concat(), <[u8]>::to_vec);
                memory::watchdog_of(machine).tick_soon();
                values::push_counted_error(machine, &line);
                return false;
            }
            _ => unreachable!("a call is answered with a reply"),
        };
        if command.was_slow {
            memory::watchdog_of(machine).tick_soon();
        }
        let push = |bytes: &[u8]| match Incoming(bytes).push(machine) {
            Some(()) => !bytes.starts_with(b"-"),
            None => {
                ffi::lua_settop(machine, 0);
                fail("the reply cannot be converted")
            }
        };
        let has_succeeded = match command.reply.as_slice() {
            Some(bytes) => push(bytes),
            None => push(&std::mem::take(&mut command.reply).into_vec()),
        };
        command.args.clear(KEPT_BYTES);
        command.reply.clear();
        state.spare_command.set(Some(command));
        has_succeeded
    }
}
