//! Memory of a Lua machine: left out of what its core's thread counts, and collected.
//!
//! As in Redis, a script's memory is no part of `used_memory`. mlua takes what Lua wants from the program's allocator, which counts
//! it. [`Apart`] stands between the two and takes it off again. It also keeps small blocks that Lua has freed, because each script
//! allocates the same sizes as the one before. It refuses huge blocks, and reports the others to the watchdog.

use std::cell::Cell;
use std::ffi::c_void;
use std::ops::RangeInclusive;
use std::ptr;
use std::rc::Rc;

use mlua::{Lua, ffi};

use super::watchdog::{Kill, Watchdog};
use crate::base::block_size::Counter;

/// The longest string that a function of Lua's library makes, and the longest code that is compiled.
pub const STRING_BYTES_MAX: usize = 1 << 30;
/// A larger block is refused with Lua's memory error: `..` or a stack could ask for any size, and a failed allocation
/// ends the process. No table that grows gets there: Lua allows it 2^26 entries of 40 bytes.
const BLOCK_BYTES_MAX: usize = 3 << 30;
/// The longest string and the longest array that Rust code may push, because it must not meet that error.
pub const PUSHED_BYTES_MAX: usize = BLOCK_BYTES_MAX - 64;
pub const PUSHED_ELEMENTS_MAX: usize = BLOCK_BYTES_MAX / 16;

/// Kilobytes that the collector goes on by at a time, as in Redis.
const STEP_KILOBYTES: i32 = 50;

/// The sizes of blocks that are kept for reuse. Each must hold a pointer.
const SPARE_SIZES: RangeInclusive<usize> = size_of::<*mut c_void>()..=256;
/// When so many bytes are kept, all of them are freed.
const SPARE_BYTES_MAX: usize = 256 << 10;

/// Stands between a machine and its allocator, for as long as this is kept.
pub(super) struct Apart {
    lua: Lua,
    main_thread: *mut ffi::lua_State,
    allocator: Box<Allocator>,
}

struct Allocator {
    watchdog: Rc<Watchdog>,
    counter: Counter,
    allocate: ffi::lua_Alloc,
    state: *mut c_void,
    /// What this has taken off the thread's bytes and not put back.
    taken_off_bytes: Cell<i64>,
    /// By their exact size: the first of the blocks that Lua has freed. Each begins with a pointer to the next, or null.
    spare: [Cell<*mut c_void>; *SPARE_SIZES.end() + 1],
    spare_bytes: Cell<usize>,
}

impl Allocator {
    /// Passes a call on to the allocator behind this one.
    ///
    /// # Safety
    /// As for `allocate`.
    #[inline(never)]
    unsafe fn pass_on(&self, block: *mut c_void, old_bytes: usize, new_bytes: usize) -> *mut c_void {
        if new_bytes > BLOCK_BYTES_MAX {
            return ptr::null_mut();
        }
        self.watchdog.on_block(old_bytes, new_bytes);
        let before = (self.counter)(0);
        // SAFETY: as above.
        let block = unsafe { (self.allocate)(self.state, block, old_bytes, new_bytes) };
        let change = (self.counter)(0) - before;
        (self.counter)(-change);
        self.taken_off_bytes.set(self.taken_off_bytes.get() + change);
        block
    }

    /// Takes a block of exactly this size, if one is kept.
    #[inline]
    fn take_spare(&self, bytes: usize) -> Option<*mut c_void> {
        let list = self.spare.get(bytes).filter(|list| !list.get().is_null())?;
        self.spare_bytes.set(self.spare_bytes.get() - bytes);
        // SAFETY: a block in a list belongs to that list, is aligned, and begins with a pointer.
        Some(list.replace(unsafe { list.get().cast::<*mut c_void>().read() }))
    }

    #[cold]
    fn free_spare(&self) {
        for bytes in SPARE_SIZES {
            while let Some(block) = self.take_spare(bytes) {
                // SAFETY: the block has this size, and nobody uses it.
                unsafe { self.pass_on(block, bytes, 0) };
            }
        }
    }
}

impl Apart {
    /// From now on what the machine allocates is not counted, and [`watchdog_of`] finds its watchdog.
    pub fn new(lua: &Lua, counter: Counter, watchdog: Rc<Watchdog>) -> mlua::Result<Apart> {
        let mut allocator = None;
        // SAFETY: the function leaves the stack as it is. The machine allocates through the box, which does not move, until `drop`.
        unsafe {
            lua.exec_raw::<()>((), |machine| {
                let mut state = ptr::null_mut();
                let allocate = ffi::lua_getallocf(machine, &mut state);
                let (spare, spare_bytes) = (std::array::from_fn(|_| Cell::new(ptr::null_mut())), Cell::new(0));
                let taken_off_bytes = Cell::new(0);
                let own =
                    Box::new(Allocator { watchdog, counter, allocate, state, taken_off_bytes, spare, spare_bytes });
                ffi::lua_setallocf(machine, allocate_apart, ptr::from_ref(&*own).cast_mut().cast());
                allocator = Some(own);
            })?;
        }
        let main_thread = lua.exec_raw_lua(|raw| raw.state());
        Ok(Apart { lua: lua.clone(), main_thread, allocator: allocator.expect("the function was called") })
    }

    pub fn lua(&self) -> &Lua {
        &self.lua
    }

    pub fn watchdog(&self) -> &Watchdog {
        &self.allocator.watchdog
    }

    /// Runs `job` with ticks. Returns its result, and the kill if there was one.
    #[inline]
    pub fn watch<R>(&self, job: impl FnOnce() -> R) -> (R, Option<Kill>) {
        // SAFETY: the watchdog is this machine's, and the main thread lives as long as the machine.
        unsafe { self.watchdog().watch(self.main_thread, job) }
    }
}

impl Drop for Apart {
    /// What the machine has is counted again, and so is what it frees when it is closed.
    fn drop(&mut self) {
        let Allocator { counter, allocate, state, taken_off_bytes, .. } = &*self.allocator;
        // SAFETY: the function leaves the stack as it is, and gives the machine back what it was made with.
        let ended = unsafe { self.lua.exec_raw::<()>((), |machine| ffi::lua_setallocf(machine, *allocate, *state)) };
        ended.expect("there is nothing in this that fails");
        self.allocator.free_spare();
        counter(taken_off_bytes.take());
    }
}

/// The watchdog of the machine that this thread belongs to.
///
/// # Safety
/// The machine has an [`Apart`], which outlives the reference.
#[inline]
pub(super) unsafe fn watchdog_of<'a>(state: *mut ffi::lua_State) -> &'a Watchdog {
    let mut allocator = ptr::null_mut();
    // SAFETY: as above, so the data of the machine's allocator are an `Allocator`.
    unsafe {
        ffi::lua_getallocf(state, &mut allocator);
        &(*allocator.cast::<Allocator>()).watchdog
    }
}

/// What Lua calls for all its memory: to allocate, to change the size of a block, and to free one.
///
/// # Safety
/// `allocator` is an [`Allocator`] that lives, and the rest as its `allocate` wants it.
unsafe extern "C" fn allocate_apart(
    allocator: *mut c_void,
    block: *mut c_void,
    old_bytes: usize,
    new_bytes: usize,
) -> *mut c_void {
    // SAFETY: as above. A block that Lua frees has `old_bytes`, and is aligned as the allocator behind this one aligns it.
    unsafe {
        let allocator = &*allocator.cast::<Allocator>();
        match (block.is_null(), new_bytes) {
            (true, 0) => ptr::null_mut(),
            (true, _) => allocator.take_spare(new_bytes).unwrap_or_else(|| allocator.pass_on(block, 0, new_bytes)),
            (false, 0) if SPARE_SIZES.contains(&old_bytes) => {
                block.cast::<*mut c_void>().write(allocator.spare[old_bytes].replace(block));
                allocator.spare_bytes.set(allocator.spare_bytes.get() + old_bytes);
                if allocator.spare_bytes.get() > SPARE_BYTES_MAX {
                    allocator.free_spare();
                }
                ptr::null_mut()
            }
            (false, _) => allocator.pass_on(block, old_bytes, new_bytes),
        }
    }
}

/// Goes on with the collection of garbage for a while. Returns true if that has ended a cycle.
pub(super) fn collect_some(lua: &Lua) -> mlua::Result<bool> {
    let mut has_ended = false;
    // SAFETY: the function leaves the stack as it is.
    unsafe {
        lua.exec_raw::<()>((), |machine| has_ended = ffi::lua_gc(machine, ffi::LUA_GCSTEP, STEP_KILOBYTES) == 1)?
    };
    Ok(has_ended)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::process::allocator;

    #[test]
    fn what_a_machine_takes_is_counted_neither_while_it_lives_nor_after() {
        let before = allocator::count(0);
        let lua = Lua::new();
        let apart = Apart::new(&lua, allocator::count, Rc::new(Watchdog::new(|_| None))).unwrap();
        let with_machine = allocator::count(0);
        lua.load("all = {} for number = 1, 10000 do all[number] = 'text ' .. number end").exec().unwrap();
        assert!(lua.used_memory() > 500_000, "{}", lua.used_memory());
        assert!(allocator::count(0) - with_machine < 10_000, "{}", allocator::count(0) - with_machine);
        lua.load("all = nil").exec().unwrap();
        lua.gc_collect().unwrap();
        assert!(with_machine - allocator::count(0) < 10_000, "{}", with_machine - allocator::count(0));
        drop((lua, apart));
        assert_eq!(allocator::count(0), before);
    }

    #[test]
    fn the_garbage_of_a_large_script_is_collected_beside_small_ones() {
        let lua = Lua::new();
        lua.load("for number = 1, 100000 do local text = 'text ' .. number end").exec().unwrap();
        lua.load("all = {} for number = 1, 100000 do all[number] = 'text ' .. number end all = nil").exec().unwrap();
        let steps = (0..500).take_while(|_| {
            collect_some(&lua).unwrap();
            lua.used_memory() > 1 << 20
        });
        assert!(steps.count() < 250);
    }
}
