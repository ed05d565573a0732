//! How Lua makes a string: each is there once, found by its hash.
//!
//! Lua 5.1 reads no more than 32 bytes of a string for its hash. Documents of one length that differ elsewhere all have the same, and whoever
//! reads n of them waits for n² comparisons. Here every byte counts, as in Redis's copy of Lua; so tables with long keys are also
//! walked in the same order as there.
//!
//! The linker sends all calls of `luaS_newlstr` here (`build.rs`); a program that is linked without that has Lua's own. What the machine
//! consists of is described as far as it is used, for Lua 5.1.5 on 64 bits: the last version of 5.1, which never changes.

use std::ffi::{c_int, c_void};
use std::ptr;
use std::slice;

/// `LUA_TSTRING`.
const STRING: u8 = 4;
/// The two colours of what the collector has not reached; one of them is that of the dead.
const WHITES: u8 = 0b11;
/// Beyond this the table of strings does not double.
const BUCKETS_MAX: c_int = (c_int::MAX - 2) / 2;

/// What stands in front of a string's bytes, behind which there is a zero (`TString`).
#[repr(C)]
pub(super) struct Header {
    next: *mut Header,
    kind: u8,
    marked: u8,
    reserved: u8,
    hash: u32,
    pub len: usize,
}

/// The beginning of `global_State`.
#[repr(C)]
struct Global {
    buckets: *mut *mut Header,
    strings_count: u32,
    buckets_count: c_int,
    allocate: *const c_void,
    allocator: *mut c_void,
    current_white: u8,
}

/// The beginning of `lua_State`.
#[repr(C)]
struct State {
    next: *mut Header,
    kind: u8,
    marked: u8,
    status: u8,
    top: *mut c_void,
    base: *mut c_void,
    global: *mut Global,
}

const _: () = assert!(size_of::<Header>() == 24 && size_of::<usize>() == 8);

unsafe extern "C-unwind" {
    /// Allocates, or raises an error of Lua's, which leaves the functions that it passes without unwinding them.
    fn luaM_realloc_(state: *mut State, block: *mut c_void, old_bytes: usize, new_bytes: usize) -> *mut c_void;
    fn luaS_resize(state: *mut State, buckets_count: c_int);
}

/// Lua's hash of a string, of all its bytes.
fn hash_of(bytes: &[u8]) -> u32 {
    let add = |hash: u32, byte: &u8| hash ^ (hash << 5).wrapping_add(hash >> 2).wrapping_add(u32::from(*byte));
    // The loop over a chunk is unrolled.
    let (first, chunks) = bytes.as_rchunks::<8>();
    first.iter().rfold(chunks.iter().rfold(bytes.len() as u32, |hash, chunk| chunk.iter().rfold(hash, add)), add)
}

/// The string of these bytes: the one that is there, or a new one.
///
/// # Safety
/// Called by Lua alone, with a state of its own and `len` bytes that can be read.
#[unsafe(no_mangle)]
unsafe extern "C-unwind" fn __wrap_luaS_newlstr(state: *mut State, bytes: *const u8, len: usize) -> *mut Header {
    // SAFETY: Lua calls this in the place of a function of its own that reads and changes the same of the same structures, in the same
    // order. The table has `buckets_count` lists, a power of two, of strings whose headers are as above. Nothing here has to be dropped when
    // `luaM_realloc_` or `luaS_resize` raises an error.
    unsafe {
        let text = if len == 0 { &[] } else { slice::from_raw_parts(bytes, len) };
        let hash = hash_of(text);
        let global = (*state).global;
        let bucket =
            |global: *mut Global| (*global).buckets.add(hash as usize & ((*global).buckets_count as usize - 1));
        let mut found = *bucket(global);
        while !found.is_null() {
            let is_same = (*found).hash == hash && (*found).len == len;
            if is_same && slice::from_raw_parts(found.add(1).cast::<u8>(), len) == text {
                if (*found).marked & !(*global).current_white & WHITES != 0 {
                    // The collector was about to free it.
                    (*found).marked ^= WHITES;
                }
                return found;
            }
            found = (*found).next;
        }
        let new = luaM_realloc_(state, ptr::null_mut(), 0, size_of::<Header>() + len + 1).cast::<Header>();
        let marked = (*global).current_white & WHITES;
        new.write(Header { next: *bucket(global), kind: STRING, marked, reserved: 0, hash, len });
        let copy = new.add(1).cast::<u8>();
        copy.copy_from_nonoverlapping(text.as_ptr(), len);
        copy.add(len).write(0);
        *bucket(global) = new;
        (*global).strings_count += 1;
        if (*global).strings_count > (*global).buckets_count as u32 && (*global).buckets_count <= BUCKETS_MAX {
            luaS_resize(state, (*global).buckets_count * 2);
        }
        new
    }
}

#[cfg(test)]
mod tests {
    use mlua::{Lua, Table};

    use super::*;

    /// How many strings the machine compares at most before it finds one.
    fn longest_chain(lua: &Lua) -> usize {
        let mut longest = 0;
        let look = |state: *mut mlua::ffi::lua_State| {
            // SAFETY: the state is one of Lua's, and nothing changes its strings meanwhile.
            unsafe {
                let global = &*(*state.cast::<State>()).global;
                for bucket in slice::from_raw_parts(global.buckets, global.buckets_count as usize) {
                    let (mut length, mut string) = (0, *bucket);
                    while !string.is_null() {
                        (length, string) = (length + 1, (*string).next);
                    }
                    longest = longest.max(length);
                }
            }
        };
        // SAFETY: the function leaves the stack as it is.
        unsafe { lua.exec_raw::<()>((), look) }.unwrap();
        longest
    }

    #[test]
    fn strings_of_one_length_are_told_apart_at_once() {
        let lua = Lua::new();
        let all = lua.create_table().unwrap();
        for number in 0..20_000 {
            let document = format!("{{\"id\": \"{number:08}\", \"text\": \"{}\"}}", "x".repeat(170));
            all.raw_push(lua.create_string(document).unwrap()).unwrap();
        }
        assert!(longest_chain(&lua) < 20, "{}", longest_chain(&lua));
    }

    #[test]
    fn a_string_is_there_once_however_it_was_made() {
        let lua = Lua::new();
        let code = "local all = {}
            for round = 1, 3 do
                for length = 0, 300 do
                    local one = string.rep('x', length) .. length
                    all[one] = (all[one] or 0) + 1
                    assert(one == table.concat({string.rep('x', length), length}) and #one == length + #tostring(length))
                end
                collectgarbage()
                all[string.rep('y', 100)] = round
            end
            return all";
        let all: Table = lua.load(code).eval().unwrap();
        let mut count = 0;
        for pair in all.pairs::<mlua::LuaString, i64>() {
            let (key, times) = pair.unwrap();
            assert_eq!(times, 3, "{key:?}");
            assert_eq!(
                all.get::<i64>(&*key.as_bytes().to_vec().into_iter().map(char::from).collect::<String>()).unwrap(),
                3
            );
            count += 1;
        }
        assert_eq!(count, 302);
    }
}
