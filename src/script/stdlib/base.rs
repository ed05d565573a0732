//! `unpack`, `pcall`, `xpcall`, `loadstring`, `collectgarbage`, and functions with any number of numeric arguments.

use std::ffi::c_int;

use mlua::ffi::{self, lua_State};

use super::call::Call;
use crate::script::compiler;
use crate::script::native::until_nul;

/// unpack(table [, first [, last]]). Lua's own counts the results in a C int, which overflows.
pub unsafe extern "C-unwind" fn unpack(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this. The first argument is a table, and the stack gets room for the results.
    unsafe {
        let call = Call::new(state);
        let length = call.table_length();
        let (first, last) = (call.int_or(2, 1), call.int_or(3, length));
        let count = c_int::try_from((i64::from(last) - i64::from(first) + 1).max(0));
        let Some(count) = count.ok().filter(|count| ffi::lua_checkstack(state, *count) != 0) else {
            call.fail(c"too many results to unpack")
        };
        for offset in 0..count {
            ffi::lua_rawgeti_(state, 1, first + offset);
        }
        count
    }
}

/// pcall(function, argument...)
pub unsafe extern "C-unwind" fn pcall(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this.
    unsafe {
        ffi::luaL_checkany(state, 1);
        call_protected(state, 0)
    }
}

/// xpcall(function, handler)
pub unsafe extern "C-unwind" fn xpcall(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this.
    unsafe {
        ffi::luaL_checkany(state, 2);
        ffi::lua_settop(state, 2);
        ffi::lua_insert(state, 1);
        call_protected(state, 1)
    }
}

/// Calls the function above the slot of the error handler (0: none), and returns the status and the results.
///
/// The status gets its slot before the call. Lua's own function pushes it afterwards, when the results may have filled
/// the stack; a debug build then fails an assertion and ends the process.
///
/// # Safety
/// As for [`Call::new`]. The stack is the handler if there is one, the function, and its arguments.
unsafe fn call_protected(state: *mut lua_State, handler: c_int) -> c_int {
    let status = handler + 1;
    // SAFETY: as above. After an error, one value stands in the place of the function and its arguments.
    unsafe {
        ffi::lua_pushboolean(state, 1);
        ffi::lua_insert(state, status);
        if ffi::lua_pcall(state, ffi::lua_gettop(state) - status - 1, ffi::LUA_MULTRET, handler) != ffi::LUA_OK {
            ffi::lua_pushboolean(state, 0);
            ffi::lua_replace(state, status);
        }
        ffi::lua_gettop(state) - handler
    }
}

/// loadstring(text [, name]): a function, or nil and the text of the error.
pub unsafe extern "C-unwind" fn loadstring(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this. A zero byte follows every string of Lua's, so the name is a C string.
    unsafe {
        let call = Call::new(state);
        let code = call.string(1);
        if compiler::push_compiled(state, code, call.string_or(2, code).as_ptr().cast()) {
            return 1;
        }
        ffi::lua_pushnil(state);
        ffi::lua_insert(state, -2);
        2
    }
}

/// collectgarbage([option [, argument]]). Upvalues: Lua's own function, the last `pause`, the last `stepmul`.
///
/// `setpause` and `setstepmul` only remember their values. With them, one script could make every allocation of all
/// later scripts run a full collection.
pub unsafe extern "C-unwind" fn collectgarbage(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this with the upvalues that `install` has given it. Lua's own function uses no upvalues.
    unsafe {
        let call = Call::new(state);
        let setting = match until_nul(call.string_or(1, b"collect")) {
            b"setpause" => ffi::lua_upvalueindex(2),
            b"setstepmul" => ffi::lua_upvalueindex(3),
            _ => {
                call.watchdog.tick().unwrap_or_else(|killed| call.leave(killed));
                return ffi::lua_tocfunction(state, ffi::lua_upvalueindex(1)).expect("a C function")(state);
            }
        };
        let value = call.int_or(2, 0);
        ffi::lua_pushvalue(state, setting);
        ffi::lua_pushinteger(state, value.into());
        ffi::lua_replace(state, setting);
        1
    }
}

/// For `math.max`, `math.min` and `string.char`: turns the arguments into numbers, then calls Lua's own function, which
/// is its upvalue. Thousands of arguments can be one long string, and each takes long to read.
pub unsafe extern "C-unwind" fn with_numbers(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this with the upvalue that `install` has given it. Lua's own function uses no upvalues.
    unsafe {
        for position in 1..ffi::lua_gettop(state) + 1 {
            if ffi::lua_type(state, position) == ffi::LUA_TSTRING {
                Call::new(state).step();
                ffi::lua_pushnumber(state, ffi::luaL_checknumber(state, position));
                ffi::lua_replace(state, position);
            }
        }
        ffi::lua_tocfunction(state, ffi::lua_upvalueindex(1)).expect("a C function")(state)
    }
}
