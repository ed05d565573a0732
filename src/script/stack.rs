//! Lua's stack as a safe type, for the libraries that read or make many values. Each value costs mlua a reference.
//!
//! No method raises a Lua error, so a caller may hold values that have to be dropped. A method panics if the stack does not
//! have what it needs: room, or a table.

use std::ffi::c_int;

use mlua::ffi::{self, lua_State};
use mlua::{Lua, Value};

use super::native::Failure;
use super::values::{push_text, text_at};

/// Lua raises an error when a table outgrows this many entries.
const ENTRIES_MAX: usize = 1 << 26;

/// A value on the stack.
#[derive(Clone, Copy)]
pub enum Item<'a> {
    Nil,
    Boolean(bool),
    Number(f64),
    String(&'a [u8]),
    /// Pushing it makes an empty table.
    Table,
    /// `cjson.null`.
    Null,
    /// With the name of its type. Pushing it pushes nil.
    Other(&'static str),
}

impl Item<'_> {
    /// The type as Lua names it.
    pub fn type_name(self) -> &'static str {
        match self {
            Item::Nil => "nil",
            Item::Boolean(_) => "boolean",
            Item::Number(_) => "number",
            Item::String(_) => "string",
            Item::Table => "table",
            Item::Null => "userdata",
            Item::Other(name) => name,
        }
    }
}

/// The values that one call of a library has pushed. They are removed when it is dropped.
pub struct Stack<'a> {
    lua: &'a Lua,
    state: *mut lua_State,
    len: c_int,
    capacity: c_int,
}

impl<'a> Stack<'a> {
    /// An empty stack without room. Only one may exist at a time.
    pub fn new(lua: &'a Lua) -> Stack<'a> {
        Stack { lua, state: lua.exec_raw_lua(|raw| raw.state()), len: 0, capacity: 0 }
    }

    /// Makes room for so many more values. Returns false if the stack cannot be that large.
    #[must_use]
    pub fn reserve(&mut self, count: c_int) -> bool {
        // SAFETY: `state` is the running thread.
        let has_room = self.len + count <= self.capacity || unsafe { ffi::lua_checkstack(self.state, count) } != 0;
        self.capacity = self.capacity.max(if has_room { self.len + count } else { 0 });
        has_room
    }

    /// Counts a value that is about to be pushed.
    #[inline]
    fn grow(&mut self) {
        assert!(self.len < self.capacity, "room is reserved first");
        self.len += 1;
    }

    #[inline]
    fn assert_table(&self, depth: c_int) {
        assert!(matches!(self.get(depth), Item::Table), "this needs a table");
    }

    /// The value so far below the top, which has depth 0.
    #[inline]
    pub fn get(&self, depth: c_int) -> Item<'_> {
        assert!((0..self.len).contains(&depth), "the value has been pushed");
        let (state, index) = (self.state, -1 - depth);
        // SAFETY: the value is there, and stays while `self` is borrowed.
        unsafe {
            match ffi::lua_type(state, index) {
                ffi::LUA_TNIL => Item::Nil,
                ffi::LUA_TBOOLEAN => Item::Boolean(ffi::lua_toboolean(state, index) != 0),
                ffi::LUA_TNUMBER => Item::Number(ffi::lua_tonumber(state, index)),
                ffi::LUA_TSTRING => Item::String(text_at(state, index)),
                ffi::LUA_TTABLE => Item::Table,
                ffi::LUA_TLIGHTUSERDATA if ffi::lua_touserdata(state, index).is_null() => Item::Null,
                ffi::LUA_TFUNCTION => Item::Other("function"),
                ffi::LUA_TTHREAD => Item::Other("thread"),
                _ => Item::Other("userdata"),
            }
        }
    }

    /// Pushes a value. A string must not be longer than one that Lua has already.
    #[inline]
    pub fn push(&mut self, item: Item<'_>) {
        self.grow();
        // SAFETY: there is room, and the allocator refuses no block of such a size.
        unsafe {
            match item {
                Item::Nil | Item::Other(_) => ffi::lua_pushnil(self.state),
                Item::Boolean(value) => ffi::lua_pushboolean(self.state, value.into()),
                Item::Number(number) => ffi::lua_pushnumber(self.state, number),
                Item::String(bytes) => push_text(self.state, bytes),
                Item::Table => ffi::lua_createtable(self.state, 0, 0),
                Item::Null => ffi::lua_pushlightuserdata(self.state, std::ptr::null_mut()),
            }
        }
    }

    /// Pushes the value at this depth once more.
    pub fn push_copy(&mut self, depth: c_int) {
        assert!((0..self.len).contains(&depth), "the value has been pushed");
        self.grow();
        // SAFETY: the value is there, and there is room.
        unsafe { ffi::lua_pushvalue(self.state, -1 - depth) }
    }

    /// Pushes a value of mlua's. It needs room for two.
    ///
    /// # Errors
    /// As mlua's own pushing.
    pub fn push_value(&mut self, value: &Value) -> mlua::Result<()> {
        assert!(self.len + 2 <= self.capacity, "room is reserved first");
        // SAFETY: there is as much room as mlua needs.
        self.lua.exec_raw_lua(|raw| unsafe { raw.push_value(value) }).inspect(|()| self.len += 1)
    }

    #[inline]
    pub fn pop(&mut self, count: c_int) {
        assert!((0..=self.len).contains(&count), "the values have been pushed");
        self.len -= count;
        // SAFETY: the values are there.
        unsafe { ffi::lua_pop(self.state, count) }
    }

    /// Removes the top value, and returns it. It needs room for two more.
    ///
    /// # Errors
    /// mlua has no place for another reference. The value stays.
    pub fn pop_value(&mut self) -> mlua::Result<Value> {
        assert!(self.len > 0 && self.len + 2 <= self.capacity, "a value has been pushed, and room is reserved");
        // SAFETY: the value is there, and there is as much room as mlua needs.
        self.lua.exec_raw_lua(|raw| unsafe { raw.pop() }).inspect(|_| self.len -= 1)
    }

    /// Pushes the element of the table on top that has this index.
    #[inline]
    pub fn push_element(&mut self, index: usize) {
        self.assert_table(0);
        self.grow();
        // SAFETY: the table is there, and there is room.
        unsafe { ffi::lua_rawgeti_(self.state, -1, c_int::try_from(index).unwrap_or(c_int::MAX)) }
    }

    /// Replaces the key on top by the next key of the table below it, and pushes its value. After the last key, it removes
    /// the key and returns false. The first key follows nil. Any other must be one that this method has pushed.
    #[inline]
    pub fn next_pair(&mut self) -> bool {
        self.assert_table(1);
        self.grow();
        // SAFETY: the table and its key are there, and there is room.
        let has_next = unsafe { ffi::lua_next(self.state, -2) } != 0;
        self.len -= if has_next { 0 } else { 2 };
        has_next
    }

    /// The length of the table on top, as `#` gives it.
    pub fn table_len(&self) -> usize {
        self.assert_table(0);
        // SAFETY: the table is there.
        unsafe { ffi::lua_objlen(self.state, -1) }
    }

    /// Whether the table on top has a metatable in which this field is true. It needs room for two.
    pub fn has_meta_field(&mut self, name: &str) -> bool {
        self.assert_table(0);
        self.grow();
        // SAFETY: the table is there, and there is room.
        if unsafe { ffi::lua_getmetatable(self.state, -1) } == 0 {
            self.len -= 1;
            return false;
        }
        self.push(Item::String(name.as_bytes()));
        // SAFETY: the metatable is below its key.
        unsafe { ffi::lua_rawget_(self.state, -2) };
        let is_true = !matches!(self.get(0), Item::Nil | Item::Boolean(false));
        self.pop(2);
        is_true
    }

    /// Removes the table on top, and makes it the metatable of the table below.
    pub fn set_metatable(&mut self) {
        (0..2).for_each(|depth| self.assert_table(depth));
        self.len -= 1;
        // SAFETY: both tables are there.
        unsafe { ffi::lua_setmetatable(self.state, -2) };
    }

    /// Removes the value on top, and puts it into the table below. `index` counts the table's elements, from 1.
    ///
    /// # Errors
    /// The table would be too large.
    #[inline]
    pub fn set_element(&mut self, index: usize) -> Result<(), Failure> {
        self.assert_table(1);
        if index > ENTRIES_MAX {
            return Err(Failure::memory());
        }
        self.len -= 1;
        // SAFETY: the table is there, and can grow.
        unsafe { ffi::lua_rawseti_(self.state, -2, index as c_int) };
        Ok(())
    }

    /// Removes the value on top and its key, and puts them into the table below. `count` counts the table's pairs, from 1.
    ///
    /// # Errors
    /// The table would be too large. Or Lua's error for a key that no table can have, which names no place in the script.
    #[inline]
    pub fn set_pair(&mut self, count: usize) -> Result<(), Failure> {
        self.assert_table(2);
        let refusal = |text: &str| Err(mlua::Error::RuntimeError(text.to_owned()).into());
        match self.get(1) {
            _ if count > ENTRIES_MAX => return Err(Failure::memory()),
            Item::Nil => return refusal("table index is nil"),
            Item::Number(number) if number.is_nan() => return refusal("table index is NaN"),
            _ => self.len -= 2,
        }
        // SAFETY: the table is there and can grow, and the key is valid.
        unsafe { ffi::lua_rawset(self.state, -3) };
        Ok(())
    }
}

impl Drop for Stack<'_> {
    fn drop(&mut self) {
        self.pop(self.len);
    }
}
