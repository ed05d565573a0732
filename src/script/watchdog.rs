//! Lets the core look at the clock while a script runs (a *tick*), and ends a script that is killed.
//!
//! Ticks must come at short intervals whatever the script does:
//!
//! - Lua's count hook ticks after a number of instructions. One instruction can read a whole string or table, so that
//!   number shrinks as the machine's largest block of memory grows.
//! - Each coroutine has its own count, so each resume ticks.
//! - Loops in Rust (patterns, sorting, JSON, the reply) report their work with [`Watchdog::spend`].
//!
//! A kill is raised in the way of a memory error, for which Lua calls no error handler and needs no stack. It is raised
//! again before every further instruction, so a script that catches it cannot go on.

use std::cell::Cell;
use std::ffi::{CStr, c_int};
use std::{mem, ptr};

use mlua::Lua;
use mlua::ffi::{self, lua_State};

use super::memory;

/// The most instructions between two ticks.
const INSTRUCTIONS_MAX: usize = 1000;
/// The most bytes that the instructions between two ticks can read, if each reads the largest block.
const BYTES_PER_TICK: usize = 2 << 30;
/// The work between two ticks. One unit is about one step of a pattern match: a few nanoseconds.
const WORK_PER_TICK: usize = 100_000;
/// Copying so many bytes counts as one unit of work.
pub const BYTES_PER_WORK: usize = 8;
/// A machine ticks each time that it has grown by so much.
const GROWN_BYTES_PER_TICK: isize = 1 << 20;
/// Smaller blocks of memory have no influence on the instructions between ticks.
pub const LARGE_BLOCK_BYTES: usize = 256 << 10;
/// How many calls are searched for a line of the script. Each tail call counts, so there can be billions.
const LEVELS_MAX: c_int = 1000;

unsafe extern "C-unwind" {
    /// Jumps to the innermost protected call without calling its error handler.
    fn luaD_throw(state: *mut lua_State, status: c_int) -> !;
}

/// The script was killed: the caller must stop its work.
#[derive(Debug)]
pub struct Killed;

/// Why and where a script was killed.
pub struct Kill {
    pub text: Vec<u8>,
    pub position: Option<Position>,
}

/// A line of a script.
pub struct Position {
    /// The name of the chunk, such as `@user_script`.
    pub source: Vec<u8>,
    pub line: c_int,
}

/// The ticks of one Lua machine.
pub struct Watchdog {
    /// See [`Watchdog::new`].
    on_tick: Box<dyn Fn(usize) -> Option<Vec<u8>>>,
    /// What the running script has allocated, less what the machine has freed meanwhile.
    grown_bytes: Cell<isize>,
    /// The Lua thread (the main one or a coroutine) that runs now. Null while no script runs.
    thread: Cell<*mut lua_State>,
    /// The instructions between two ticks, and the work that one of them counts as.
    interval: Cell<c_int>,
    instruction_work: Cell<usize>,
    work_left: Cell<usize>,
    /// At index n: how many large blocks have more than 2^(n-1) and at most 2^n bytes.
    large_blocks: [Cell<u32>; usize::BITS as usize],
    is_killed: Cell<bool>,
    kill: Cell<Option<Kill>>,
}

impl Watchdog {
    /// `on_tick` gives control to the core. It gets the bytes by which the script has enlarged the machine, and returns the
    /// text of an error if the script must end.
    pub fn new(on_tick: impl Fn(usize) -> Option<Vec<u8>> + 'static) -> Watchdog {
        Watchdog {
            on_tick: Box::new(on_tick),
            grown_bytes: Cell::new(0),
            thread: Cell::new(ptr::null_mut()),
            interval: Cell::new(INSTRUCTIONS_MAX as c_int),
            instruction_work: Cell::new(WORK_PER_TICK / INSTRUCTIONS_MAX),
            work_left: Cell::new(WORK_PER_TICK),
            large_blocks: std::array::from_fn(|_| Cell::new(0)),
            is_killed: Cell::new(false),
            kill: Cell::new(None),
        }
    }

    /// Runs `job` with ticks. Returns its result, and the kill if there was one.
    ///
    /// # Safety
    /// `main` is the main thread of the machine that was given this watchdog in [`memory::Apart::new`].
    #[inline]
    pub unsafe fn watch<R>(&self, main: *mut lua_State, job: impl FnOnce() -> R) -> (R, Option<Kill>) {
        self.thread.set(main);
        self.grown_bytes.set(0);
        self.work_left.set(WORK_PER_TICK);
        self.tick_after(self.interval.get());
        let result = job();
        self.thread.set(ptr::null_mut());
        (result, if self.is_killed.replace(false) { self.kill.take() } else { None })
    }

    /// Runs `resume`, which resumes `coroutine`, with ticks in that coroutine.
    ///
    /// # Safety
    /// `coroutine` is a thread of this machine that lives until `resume` returns. `resume` raises no error.
    pub unsafe fn watch_coroutine<R>(&self, coroutine: *mut lua_State, resume: impl FnOnce() -> R) -> R {
        let (parent, interval) = (self.thread.replace(coroutine), self.interval.get());
        self.tick_soon();
        let result = resume();
        self.thread.set(parent);
        if self.is_killed.get() || self.interval.get() < interval {
            self.tick_soon();
        }
        result
    }

    /// Counts work that is done outside of Lua's instructions, and ticks when enough has been done.
    ///
    /// # Errors
    /// The script was killed. The error is raised before its next instruction.
    #[inline]
    pub fn spend(&self, work: usize) -> Result<(), Killed> {
        let Some(left) = self.work_left.get().checked_sub(work) else { return self.tick() };
        self.work_left.set(left);
        Ok(())
    }

    /// Like [`Watchdog::spend`], for a step that can cost as much as an instruction, such as a comparison or a call.
    #[inline]
    pub fn spend_instruction(&self) -> Result<(), Killed> {
        self.spend(self.instruction_work.get())
    }

    /// Ticks now.
    ///
    /// # Errors
    /// As for [`Watchdog::spend`].
    #[cold]
    pub fn tick(&self) -> Result<(), Killed> {
        let thread = self.thread.get();
        if !thread.is_null()
            && !self.is_killed.get()
            && let Some(text) = (self.on_tick)(self.grown_bytes.get().try_into().unwrap_or(0))
        {
            // SAFETY: `thread` is the running thread.
            self.kill.set(Some(Kill { text, position: unsafe { position_in(thread) } }));
            self.is_killed.set(true);
        }
        if self.is_killed.get() {
            self.work_left.set(0);
            self.tick_soon();
            return Err(Killed);
        }
        self.work_left.set(WORK_PER_TICK);
        Ok(())
    }

    /// Ticks before the next instruction.
    pub fn tick_soon(&self) {
        self.tick_after(1);
    }

    fn tick_after(&self, instructions: c_int) {
        let thread = self.thread.get();
        if !thread.is_null() {
            // SAFETY: the running thread lives. Lua allows this call at any moment, even from a signal handler.
            unsafe { ffi::lua_sethook(thread, Some(count_hook), ffi::LUA_MASKCOUNT, instructions) };
        }
    }

    /// Records that a block of the machine has changed its size. A size of 0 means that there is no block.
    #[inline]
    pub fn on_block(&self, old_bytes: usize, new_bytes: usize) {
        let before_bytes = self.grown_bytes.get();
        self.grown_bytes.set(before_bytes + new_bytes.cast_signed() - old_bytes.cast_signed());
        if old_bytes.max(new_bytes) >= LARGE_BLOCK_BYTES {
            self.on_large_block(old_bytes, new_bytes);
        } else if self.grown_bytes.get() / GROWN_BYTES_PER_TICK > before_bytes / GROWN_BYTES_PER_TICK {
            self.tick_soon();
        }
    }

    #[cold]
    fn on_large_block(&self, old_bytes: usize, new_bytes: usize) {
        for (bytes, change) in [(old_bytes, -1), (new_bytes, 1)] {
            if bytes >= LARGE_BLOCK_BYTES {
                let count = &self.large_blocks[bytes.next_power_of_two().ilog2() as usize];
                count.set(count.get().saturating_add_signed(change));
            }
        }
        let largest_log2 = self.large_blocks.iter().rposition(|count| count.get() > 0).unwrap_or(0);
        let interval = (BYTES_PER_TICK >> largest_log2).clamp(1, INSTRUCTIONS_MAX);
        self.interval.set(interval as c_int);
        self.instruction_work.set(WORK_PER_TICK / interval);
        if new_bytes > old_bytes {
            self.tick_soon();
        }
    }
}

unsafe extern "C-unwind" fn count_hook(state: *mut lua_State, _: *mut ffi::lua_Debug) {
    // SAFETY: only the watchdog of this machine sets the hook. Nothing here has to be dropped.
    unsafe {
        let watchdog = memory::watchdog_of(state);
        watchdog.tick_after(watchdog.interval.get());
        if watchdog.tick().is_err() {
            raise_kill(state);
        }
    }
}

/// Leaves the running function of a script that was killed.
///
/// # Safety
/// `state` is the running thread, inside a protected call. No Rust frame up to that call has anything to drop.
pub unsafe fn raise_kill(state: *mut lua_State) -> ! {
    // SAFETY: as above.
    unsafe { luaD_throw(state, ffi::LUA_ERRMEM) }
}

/// The innermost line that runs now and is not one of `prelude.lua`.
pub fn script_position(lua: &Lua) -> Option<Position> {
    // SAFETY: mlua knows which thread runs.
    lua.exec_raw_lua(|raw| unsafe { position_in(raw.state()) })
}

/// As [`script_position`].
///
/// # Safety
/// `state` is the running thread.
unsafe fn position_in(state: *mut lua_State) -> Option<Position> {
    // SAFETY: as above. These calls only read the call stack. Lua fills in `source` with a C string.
    unsafe {
        let mut frame: ffi::lua_Debug = mem::zeroed();
        for level in 0..LEVELS_MAX {
            if ffi::lua_getstack(state, level, &mut frame) == 0 {
                break;
            }
            ffi::lua_getinfo(state, c"Sl".as_ptr(), &mut frame);
            let source = CStr::from_ptr(frame.source);
            if frame.currentline >= 0 && source != c"=prelude" {
                return Some(Position { source: source.to_bytes().to_vec(), line: frame.currentline });
            }
        }
        None
    }
}
