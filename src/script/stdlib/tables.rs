//! The functions of the library `table` that loop. A table with 30 elements can have a length of 2^29.

use std::ffi::c_int;

use mlua::ffi::{self, lua_State};

use super::call::{Buffer, Call};

/// The table is the first argument of every function here.
const TABLE: c_int = 1;

/// table.insert(table, [position,] value). Its upvalue has the read-only tables as keys.
pub unsafe extern "C-unwind" fn insert(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this with the upvalue that `install` has given it. The first argument is a table.
    unsafe {
        let call = Call::new(state);
        let end = call.table_length().saturating_add(1);
        let count = ffi::lua_gettop(state);
        let position = match count {
            2 => end,
            3 => call.int(2),
            _ => call.fail(c"wrong number of arguments to 'insert'"),
        };
        // Every read-only table has a metatable.
        if ffi::lua_getmetatable(state, TABLE) != 0 {
            ffi::lua_pushvalue(state, TABLE);
            if ffi::lua_rawget(state, ffi::lua_upvalueindex(1)) != ffi::LUA_TNIL {
                call.fail_plain(c"Attempt to modify a readonly table");
            }
            ffi::lua_settop(state, count);
        }
        for index in (position..end).rev() {
            call.step();
            ffi::lua_rawgeti_(state, TABLE, index);
            ffi::lua_rawseti_(state, TABLE, index + 1);
        }
        ffi::lua_rawseti_(state, TABLE, position);
        0
    }
}

/// table.remove(table [, position]): the value that was there.
pub unsafe extern "C-unwind" fn remove(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this. The first argument is a table.
    unsafe {
        let call = Call::new(state);
        let last = call.table_length();
        let position = call.int_or(2, last);
        if !(1..=last).contains(&position) {
            return 0;
        }
        ffi::lua_rawgeti_(state, TABLE, position);
        for index in position..last {
            call.step();
            ffi::lua_rawgeti_(state, TABLE, index + 1);
            ffi::lua_rawseti_(state, TABLE, index);
        }
        ffi::lua_pushnil(state);
        ffi::lua_rawseti_(state, TABLE, last);
        1
    }
}

/// table.concat(table [, separator [, first [, last]]])
pub unsafe extern "C-unwind" fn concat(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this. The first argument is a table. Each element stays on the stack while it is read.
    unsafe {
        let call = Call::new(state);
        let separator = call.string_or(2, b"");
        let length = call.table_length();
        let (first, last) = (call.int_or(3, 1), call.int_or(4, length));
        let push_element = |index: c_int| {
            call.step();
            ffi::lua_rawgeti_(state, TABLE, index);
            let kind = ffi::lua_type(state, -1);
            if !matches!(kind, ffi::LUA_TSTRING | ffi::LUA_TNUMBER) {
                let text = c"invalid value (%s) at index %d in table for 'concat'";
                ffi::luaL_error(state, text.as_ptr(), ffi::lua_typename(state, kind), index);
            }
            kind
        };
        // A result that is too long is refused before it takes any memory.
        let mut bytes_min = 0;
        for index in first..=last {
            bytes_min += if push_element(index) == ffi::LUA_TSTRING { ffi::lua_objlen(state, -1) } else { 1 };
            bytes_min += if index < last { separator.len() } else { 0 };
            call.check_length(bytes_min);
            ffi::lua_pop(state, 1);
        }
        let mut result = Buffer::new(call);
        result.reserve(bytes_min);
        for index in first..=last {
            push_element(index);
            result.push(call.string(-1));
            ffi::lua_pop(state, 1);
            if index < last && !separator.is_empty() {
                result.push(separator);
            }
        }
        result.finish();
        1
    }
}

/// table.foreach(table, function): calls the function with each key and value, until it returns something.
pub unsafe extern "C-unwind" fn foreach(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this. The first argument is a table, and the key stays on the stack for `lua_next`.
    unsafe {
        ffi::luaL_checktype(state, TABLE, ffi::LUA_TTABLE);
        ffi::luaL_checktype(state, 2, ffi::LUA_TFUNCTION);
        ffi::lua_settop(state, 2);
        ffi::lua_pushnil(state);
        while ffi::lua_next(state, TABLE) != 0 {
            if visit(state) {
                return 1;
            }
            ffi::lua_settop(state, 3);
        }
        0
    }
}

/// table.foreachi(table, function): the same for the indices from 1 to the table's length.
pub unsafe extern "C-unwind" fn foreachi(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this. The first argument is a table.
    unsafe {
        let length = Call::new(state).table_length();
        ffi::luaL_checktype(state, 2, ffi::LUA_TFUNCTION);
        for index in 1..=length {
            ffi::lua_settop(state, 2);
            ffi::lua_pushinteger(state, index.into());
            ffi::lua_rawgeti_(state, TABLE, index);
            if visit(state) {
                return 1;
            }
        }
        0
    }
}

/// Calls the function with the key and the value, and pushes its result. Returns whether that is not nil.
///
/// # Safety
/// As for [`Call::new`]. The stack is the table, the function, a key and a value.
unsafe fn visit(state: *mut lua_State) -> bool {
    // SAFETY: as above.
    unsafe {
        Call::new(state).step();
        (2..=4).for_each(|slot| ffi::lua_pushvalue(state, slot));
        ffi::lua_call(state, 2, 1);
        ffi::lua_isnil(state, -1) == 0
    }
}

/// table.sort(table [, is_less])
pub unsafe extern "C-unwind" fn sort(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this. The stack becomes what `Sorter` needs.
    unsafe {
        let call = Call::new(state);
        let length = call.table_length();
        let has_function = !call.is_absent(2);
        if has_function {
            ffi::luaL_checktype(state, 2, ffi::LUA_TFUNCTION);
        }
        ffi::lua_settop(state, 2);
        Sorter { state, call, has_function }.sort(1, length);
        0
    }
}

/// Quicksort with the median of three. It makes the same comparisons as Lua's own, so that equal elements end in the
/// same order as in Redis. Between two steps, the stack is the table and the function or nil.
struct Sorter<'a> {
    state: *mut lua_State,
    call: Call<'a>,
    has_function: bool,
}

impl Sorter<'_> {
    /// Sorts the elements from `low` to `high`. Recurses only for the smaller part, so at most 31 levels deep.
    ///
    /// # Safety
    /// The stack is as described above.
    unsafe fn sort(&self, mut low: c_int, mut high: c_int) {
        // SAFETY: as above.
        unsafe {
            while low < high {
                self.swap_if_less(high, low);
                let middle = low.midpoint(high);
                if high - low > 1 && !self.swap_if_less(middle, low) {
                    self.swap_if_less(high, middle);
                }
                if high - low <= 2 {
                    return;
                }
                let pivot = self.partition(low, middle, high);
                if pivot - low < high - pivot {
                    self.sort(low, pivot - 1);
                    low = pivot.saturating_add(1);
                } else {
                    self.sort(pivot.saturating_add(1), high);
                    high = pivot - 1;
                }
            }
        }
    }

    /// Moves smaller elements before the one at `middle`, and larger ones after it. Returns its new index.
    ///
    /// # Safety
    /// As for `sort`.
    unsafe fn partition(&self, low: c_int, middle: c_int, high: c_int) -> c_int {
        const PIVOT: c_int = 3;
        const LEFT: c_int = 4;
        const RIGHT: c_int = 5;
        let state = self.state;
        // SAFETY: as above. The three slots are filled in their order.
        unsafe {
            // Pushes the next element in one direction that is on the wrong side of the pivot, and returns its index.
            let scan = |mut index: c_int, direction: c_int, (smaller, larger): (c_int, c_int)| loop {
                index = index.wrapping_add(direction);
                ffi::lua_rawgeti_(state, TABLE, index);
                if !self.is_less(smaller, larger) {
                    return index;
                }
                if !(low..=high).contains(&index) {
                    self.call.fail(c"invalid order function for sorting");
                }
                ffi::lua_pop(state, 1);
            };
            ffi::lua_rawgeti_(state, TABLE, middle);
            self.push_both(middle, high - 1);
            self.store_swapped(middle, high - 1);
            let (mut left, mut right) = (low, high - 1);
            loop {
                left = scan(left, 1, (LEFT, PIVOT));
                right = scan(right, -1, (PIVOT, RIGHT));
                if right < left {
                    break;
                }
                self.store_swapped(left, right);
            }
            ffi::lua_settop(state, 2);
            self.push_both(high - 1, left);
            self.store_swapped(high - 1, left);
            left
        }
    }

    /// Swaps two elements if the first is less than the second. Returns whether it was.
    ///
    /// # Safety
    /// As for `sort`.
    unsafe fn swap_if_less(&self, first: c_int, second: c_int) -> bool {
        // SAFETY: as above.
        unsafe {
            self.push_both(first, second);
            let is_less = self.is_less(3, 4);
            if is_less {
                self.store_swapped(first, second)
            } else {
                ffi::lua_pop(self.state, 2)
            }
            is_less
        }
    }

    /// # Safety
    /// The stack has the table, and room for two values.
    #[inline]
    unsafe fn push_both(&self, first: c_int, second: c_int) {
        // SAFETY: as above.
        unsafe {
            ffi::lua_rawgeti_(self.state, TABLE, first);
            ffi::lua_rawgeti_(self.state, TABLE, second);
        }
    }

    /// Pops the elements of two indices, and stores each at the other's index.
    ///
    /// # Safety
    /// The stack has the table, and the two elements on top.
    #[inline]
    unsafe fn store_swapped(&self, first: c_int, second: c_int) {
        // SAFETY: as above.
        unsafe {
            ffi::lua_rawseti_(self.state, TABLE, first);
            ffi::lua_rawseti_(self.state, TABLE, second);
        }
    }

    /// Compares the values in two slots of the stack.
    ///
    /// # Safety
    /// The stack has these slots, and room for three more values.
    #[inline]
    unsafe fn is_less(&self, first: c_int, second: c_int) -> bool {
        self.call.step();
        // SAFETY: as above.
        unsafe {
            if !self.has_function {
                return ffi::lua_lessthan(self.state, first, second) != 0;
            }
            ffi::lua_pushvalue(self.state, 2);
            ffi::lua_pushvalue(self.state, first);
            ffi::lua_pushvalue(self.state, second);
            ffi::lua_call(self.state, 2, 1);
            let is_less = ffi::lua_toboolean(self.state, -1) != 0;
            ffi::lua_pop(self.state, 1);
            is_less
        }
    }
}
