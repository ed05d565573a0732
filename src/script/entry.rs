//! What must hold when a script enters a function that is written in Rust, or an error handler.

use std::ffi::{c_int, c_void};

use mlua::state::RawLua;
use mlua::{FromLuaMulti, Lua, MultiValue, ffi};

/// mlua reads arguments by negative indices. From -10,000 on, these name the registry, the globals and upvalues.
const ARGUMENTS_MAX: c_int = -ffi::LUA_REGISTRYINDEX - 1;
/// `LUAI_MAXCCALLS`: the nested call from C that raises "C stack overflow".
const C_CALLS_MAX: u16 = 200;
/// The nested call from C that fails while that error is handled.
const C_CALLS_IN_HANDLER_MAX: u16 = C_CALLS_MAX + C_CALLS_MAX / 8;
/// `LUAI_MAXCALLS`: Lua raises "stack overflow" when its list of calls grows beyond this.
const CALLS_MAX: c_int = 20_000;

/// The beginning of `lua_State` in Lua 5.1.5 on 64 bits.
#[repr(C)]
struct State {
    header: [usize; 2],
    top_base_global: [*const c_void; 3],
    call: *const c_void,
    pc_and_stack: [*const c_void; 3],
    last_call: *const c_void,
    first_call: *const c_void,
    stack_size: c_int,
    calls_capacity: c_int,
    c_calls_count: u16,
    base_c_calls_count: u16,
    hook_mask: u8,
    allows_hooks: u8,
}

/// Whether Lua can call one more function without a stack overflow.
///
/// Any allocation can make the collector call a finalizer of mlua's. If that call overflowed the stack, the error would
/// jump over Rust frames that hold memory and references, and would leave mlua with a pointer to a dead coroutine.
///
/// # Safety
/// `state` is the running thread.
#[inline]
pub unsafe fn has_room_for_call(state: *mut ffi::lua_State) -> bool {
    // SAFETY: as above.
    let state = unsafe { &*state.cast::<State>() };
    let c_calls_count = state.c_calls_count + 1;
    c_calls_count != C_CALLS_MAX
        && c_calls_count < C_CALLS_IN_HANDLER_MAX
        && (state.call != state.last_call || state.calls_capacity <= CALLS_MAX / 2)
}

/// Turns ticks on again before a script's error handler runs.
///
/// Lua allows no hooks while it calls a finalizer. If that call overflows the stack, the handler runs in that state,
/// and could never be killed. The protected call that catches the error restores the state that it began with.
pub unsafe extern "C-unwind" fn allow_hooks(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: Lua calls this with the running thread. The hook runs no Lua code, so this is never inside of it.
    unsafe { (*state.cast::<State>()).allows_hooks = 1 };
    0
}

/// All arguments of a call. Every function that scripts reach through mlua must take this and nothing else.
pub struct Checked(pub MultiValue);

impl FromLuaMulti for Checked {
    fn from_lua_multi(values: MultiValue, _: &Lua) -> mlua::Result<Checked> {
        Ok(Checked(values))
    }

    unsafe fn from_stack_multi(count: c_int, lua: &RawLua) -> mlua::Result<Checked> {
        // SAFETY: mlua calls this in the running thread, with `count` values on top of its stack.
        unsafe {
            if count > ARGUMENTS_MAX || !has_room_for_call(lua.state()) {
                return Err(mlua::Error::StackError);
            }
            MultiValue::from_stack_multi(count, lua).map(Checked)
        }
    }
}
