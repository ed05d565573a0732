//! Lua's stack as a safe type, for the libraries that read or make many values. Each value costs mlua a reference.
//!
//! [`function`] makes a function for scripts of such code, without mlua's cost for a call.
//!
//! No method raises a Lua error, so a caller may hold values that have to be dropped. A method panics if the stack does not
//! have what it needs: room, or a table.

use std::ffi::{c_int, c_void};
use std::marker::PhantomData;
use std::mem::ManuallyDrop;
use std::rc::Rc;
use std::{ptr, slice};

use mlua::ffi::{self, lua_State};
use mlua::{Function, Lua, Value};

use super::entry;
use super::native::{Failure, text_of};
use super::strings::Header;
use super::values::{push_text, text_at};

/// Lua raises an error when a table outgrows this many entries.
const ENTRIES_MAX: usize = 1 << 26;

/// A place on the stack in Lua 5.1.5 on 64 bits (`TValue`). Reading it takes a tenth of what the calls of Lua's API take.
#[repr(C)]
struct Slot {
    content: Content,
    kind: c_int,
}

#[repr(C)]
union Content {
    string: *const Header,
    pointer: *const c_void,
    number: f64,
    boolean: c_int,
}

/// The beginning of `lua_State`.
#[repr(C)]
struct State {
    header: [usize; 2],
    /// The first free place.
    top: *mut Slot,
}

const _: () = assert!(size_of::<Slot>() == 16);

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
    lua: PhantomData<&'a Lua>,
    state: *mut lua_State,
    len: c_int,
    capacity: c_int,
}

/// Makes a function for scripts that works on the stack alone. `body` finds the arguments there, and leaves its result on
/// top. It must not use mlua, which does not know of this call.
pub fn function<F>(lua: &Lua, body: F) -> mlua::Result<Function>
where
    F: Fn(&mut Stack<'_>) -> Result<(), Failure> + 'static,
{
    let body = Rc::new(body);
    let pointer = Rc::as_ptr(&body);
    // The closure has this as an upvalue, too. So the body lives as long as the closure.
    let owner = lua.create_any_userdata(body)?;
    // SAFETY: the closure takes the owner and the pointer off the stack, and stands there instead.
    unsafe {
        lua.exec_raw(owner, |state| {
            ffi::lua_pushlightuserdata(state, pointer.cast_mut().cast());
            ffi::lua_pushcclosure(state, call::<F>, 2);
        })
    }
}

unsafe extern "C-unwind" fn call<F: Fn(&mut Stack<'_>) -> Result<(), Failure>>(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this with the upvalues that `function` has given it, which scripts cannot change, and with room
    // for `LUA_MINSTACK` values. Nothing is left to be dropped when the error is raised.
    unsafe {
        if !entry::has_room_for_call(state) {
            // Even this allocation may raise an error, so no Rust value exists yet.
            push_text(state, b"stack overflow");
            ffi::lua_error(state);
        }
        let body = &*ffi::lua_touserdata(state, ffi::lua_upvalueindex(2)).cast::<F>();
        let len = ffi::lua_gettop(state);
        // Lua removes what stands below the result.
        let mut stack = ManuallyDrop::new(Stack { lua: PhantomData, state, len, capacity: len + ffi::LUA_MINSTACK });
        let Err(failure) = body(&mut stack) else { return c_int::from(stack.len > 0) };
        raise(state, failure)
    }
}

/// Raises a failure with the text that Lua's auxiliary library gives it.
///
/// # Safety
/// `state` runs a function in C, and no Rust frame of that function has anything to drop.
#[cold]
unsafe fn raise(state: *mut lua_State, failure: Failure) -> c_int {
    // SAFETY: as above. Each text is dropped before the error is raised. A zero byte follows every string of Lua's.
    unsafe {
        ffi::lua_settop(state, 0);
        let (position, text) = match &failure {
            Failure::Argument(position, reason) => (Some(*position as c_int), reason.clone()),
            Failure::Message(message) => {
                ffi::luaL_where(state, 1);
                (None, [text_at(state, -1), message].concat())
            }
            Failure::Lua(error) => (None, text_of(error)),
        };
        push_text(state, &text);
        drop((failure, text));
        match position {
            Some(position) => ffi::luaL_argerror(state, position, text_at(state, -1).as_ptr().cast()),
            None => ffi::lua_error(state),
        }
    }
}

impl<'a> Stack<'a> {
    /// An empty stack without room. Only one may exist at a time.
    pub fn new(lua: &'a Lua) -> Stack<'a> {
        Stack { lua: PhantomData, state: lua.exec_raw_lua(|raw| raw.state()), len: 0, capacity: 0 }
    }

    /// How many values it has.
    pub fn count(&self) -> usize {
        self.len as usize
    }

    /// Lets `work` read the string or number on top as a string, while it uses the stack above that.
    ///
    /// # Errors
    /// The name of the value's type, if it is neither.
    pub fn with_text<R>(&mut self, work: impl FnOnce(&[u8], &mut Stack<'_>) -> R) -> Result<R, &'static str> {
        match self.get(0) {
            Item::String(_) | Item::Number(_) => {}
            other => return Err(other.type_name()),
        }
        let mut above = ManuallyDrop::new(Stack { len: 0, capacity: self.capacity - self.len, ..*self });
        // SAFETY: Lua replaces a number by its text. The string stays on the stack, because `above` does not reach it.
        let result = work(unsafe { text_at(self.state, -1) }, &mut above);
        (self.len, self.capacity) = (self.len + above.len, self.len + above.capacity);
        Ok(result)
    }

    /// Makes room for so many more values. Returns false if the stack cannot be that large.
    #[must_use]
    #[inline]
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

    #[inline(always)]
    fn assert_table(&self, depth: c_int) {
        assert!(matches!(self.get(depth), Item::Table), "this needs a table");
    }

    /// The value so far below the top, which has depth 0.
    #[inline(always)]
    pub fn get(&self, depth: c_int) -> Item<'_> {
        assert!((0..self.len).contains(&depth), "the value has been pushed");
        // SAFETY: the value is there, and stays while `self` is borrowed. Its content is read as what its kind says.
        unsafe {
            let Slot { content, kind } = &*(*self.state.cast::<State>()).top.sub(1 + depth as usize);
            match *kind {
                ffi::LUA_TNIL => Item::Nil,
                ffi::LUA_TBOOLEAN => Item::Boolean(content.boolean != 0),
                ffi::LUA_TNUMBER => Item::Number(content.number),
                ffi::LUA_TSTRING => {
                    Item::String(slice::from_raw_parts(content.string.add(1).cast(), (*content.string).len))
                }
                ffi::LUA_TTABLE => Item::Table,
                ffi::LUA_TLIGHTUSERDATA if content.pointer.is_null() => Item::Null,
                ffi::LUA_TFUNCTION => Item::Other("function"),
                ffi::LUA_TTHREAD => Item::Other("thread"),
                _ => Item::Other("userdata"),
            }
        }
    }

    /// Pushes a value. A string must not be longer than one that Lua has already.
    #[inline(always)]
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
                Item::Null => ffi::lua_pushlightuserdata(self.state, ptr::null_mut()),
            }
        }
    }

    /// Pushes a table with room for one pair, or else for one element. Lua would give it that for the first one, so its
    /// keys get the order that they have in Redis. With more room, they would not.
    #[inline]
    pub fn push_table_for_one(&mut self, is_for_pair: bool) {
        self.grow();
        // SAFETY: there is room.
        unsafe { ffi::lua_createtable(self.state, c_int::from(!is_for_pair), c_int::from(is_for_pair)) }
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
    pub fn push_value(&mut self, lua: &Lua, value: &Value) -> mlua::Result<()> {
        assert!(self.len + 2 <= self.capacity, "room is reserved first");
        assert!(lua.exec_raw_lua(|raw| raw.state()) == self.state, "mlua knows of this call");
        // SAFETY: there is as much room as mlua needs.
        lua.exec_raw_lua(|raw| unsafe { raw.push_value(value) }).inspect(|()| self.len += 1)
    }

    #[inline]
    pub fn pop(&mut self, count: c_int) {
        assert!((0..=self.len).contains(&count), "the values have been pushed");
        self.len -= count;
        // SAFETY: the values are there. Lua does no more than this to remove them.
        unsafe {
            let top = &raw mut (*self.state.cast::<State>()).top;
            *top = (*top).sub(count as usize);
        }
    }

    /// Removes the top value, and returns it. It needs room for two more.
    ///
    /// # Errors
    /// mlua has no place for another reference. The value stays.
    pub fn pop_value(&mut self, lua: &Lua) -> mlua::Result<Value> {
        assert!(self.len > 0 && self.len + 2 <= self.capacity, "a value has been pushed, and room is reserved");
        assert!(lua.exec_raw_lua(|raw| raw.state()) == self.state, "mlua knows of this call");
        // SAFETY: the value is there, and there is as much room as mlua needs.
        lua.exec_raw_lua(|raw| unsafe { raw.pop() }).inspect(|_| self.len -= 1)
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
    #[inline]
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
