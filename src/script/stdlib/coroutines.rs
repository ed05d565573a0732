//! `coroutine.resume` and `coroutine.wrap`, which tell the watchdog which thread runs.

use std::ffi::{CStr, c_int};
use std::mem;

use mlua::ffi::{self, lua_State};

use super::call::Call;

unsafe extern "C-unwind" {
    /// Passes the count of nested C calls on to a coroutine, so that the limit holds for all threads together.
    fn lua_setlevel(from: *mut lua_State, to: *mut lua_State);
}

/// coroutine.resume(coroutine, value...): true and the coroutine's values, or false and its error.
pub unsafe extern "C-unwind" fn resume(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this. The coroutine stays on the stack until it has run. `run` leaves room for one more value.
    unsafe {
        let coroutine = ffi::lua_tothread(state, 1);
        if coroutine.is_null() {
            Call::new(state).fail_argument(1, c"coroutine expected");
        }
        let has_succeeded = run(state, coroutine, ffi::lua_gettop(state) - 1);
        ffi::lua_pushboolean(state, has_succeeded.into());
        ffi::lua_replace(state, 1);
        ffi::lua_gettop(state)
    }
}

/// coroutine.wrap(function): a function that resumes a new coroutine.
pub unsafe extern "C-unwind" fn wrap(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this. A new thread has room for its function.
    unsafe {
        if ffi::lua_isfunction(state, 1) == 0 || ffi::lua_iscfunction(state, 1) != 0 {
            Call::new(state).fail_argument(1, c"Lua function expected");
        }
        let coroutine = ffi::lua_newthread(state);
        ffi::lua_xpush(state, coroutine, 1);
        ffi::lua_pushcclosure(state, resume_wrapped, 1);
        1
    }
}

/// The function that `wrap` returns. Its upvalue is the coroutine, whose errors it raises.
unsafe extern "C-unwind" fn resume_wrapped(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this with the upvalue that `wrap` has given it. After a failure, the stack has only the error.
    unsafe {
        if run(state, ffi::lua_tothread(state, ffi::lua_upvalueindex(1)), ffi::lua_gettop(state)) {
            return ffi::lua_gettop(state);
        }
        if ffi::lua_isstring(state, 1) != 0 {
            ffi::luaL_where(state, 1);
            ffi::lua_insert(state, 1);
            ffi::lua_concat(state, 2);
        }
        ffi::lua_error(state)
    }
}

/// Resumes a coroutine with the `count` values on top of the stack. Replaces them by the values that it yields or
/// returns, or by its error; then the result is false.
///
/// # Safety
/// As for [`Call::new`]. The running function refers to `coroutine`.
unsafe fn run(state: *mut lua_State, coroutine: *mut lua_State, count: c_int) -> bool {
    // SAFETY: as above. Values move only to a stack that has room. `lua_resume` catches all errors.
    unsafe {
        let call = Call::new(state);
        if let Some(text) = refusal(state, coroutine) {
            ffi::lua_pop(state, count);
            ffi::lua_pushliteral(state, text);
            return false;
        }
        if ffi::lua_checkstack(coroutine, count) == 0 {
            call.fail(c"too many arguments to resume");
        }
        ffi::lua_xmove(state, coroutine, count);
        lua_setlevel(state, coroutine);
        let status = call.watchdog.watch_coroutine(coroutine, || ffi::lua_resume_(coroutine, count));
        let has_succeeded = matches!(status, ffi::LUA_OK | ffi::LUA_YIELD);
        let results_count = if has_succeeded { ffi::lua_gettop(coroutine) } else { 1 };
        if ffi::lua_checkstack(state, results_count + 1) == 0 {
            ffi::lua_pop(coroutine, results_count);
            call.fail(c"too many results to resume");
        }
        ffi::lua_xmove(coroutine, state, results_count);
        has_succeeded
    }
}

/// Why a coroutine cannot be resumed, if it cannot.
///
/// # Safety
/// Both are threads of one machine.
unsafe fn refusal(running: *mut lua_State, coroutine: *mut lua_State) -> Option<&'static CStr> {
    // SAFETY: as above.
    unsafe {
        match ffi::lua_status(coroutine) {
            _ if coroutine == running => Some(c"cannot resume running coroutine"),
            ffi::LUA_YIELD => None,
            ffi::LUA_OK if ffi::lua_getstack(coroutine, 0, &mut mem::zeroed()) != 0 => {
                Some(c"cannot resume normal coroutine")
            }
            // A new coroutine has its function on the stack.
            ffi::LUA_OK if ffi::lua_gettop(coroutine) > 0 => None,
            _ => Some(c"cannot resume dead coroutine"),
        }
    }
}
