//! Scripts: Lua 5.1 with what Redis adds to it and without what it takes away. Knows no core, no client and no key.
//!
//! The way of a script. An [`Engine`] is a Lua machine on a stack of its own (a coroutine, so that it can stand still in the
//! middle of a script). The command layer hands it a [`Job`], and it runs until it needs something: a command to be run
//! (`redis.call`), a line for the log, or just a look at the clock after so many instructions. Then it hands out a [`Demand`] and stands still;
//! whoever drives it does what is asked, or something else in between, and resumes it with a [`Supply`]. So a script never holds on to the
//! core that it runs on, and one that takes too long can be left standing while the core tells its clients so.
//!
//! `prelude.lua` is the part of the machine that is best said in Lua: errors with the position of the script, and tables that cannot be
//! changed. `values` turns replies into Lua values, and `reply` writes a script's result.
//!
//! Lua itself is the stock 5.1.5. `watchdog` sees to it that every script can be killed, and `stdlib` replaces the
//! library functions that are unsafe or would not stop. docs/reference/scripts.md lists the known faults and what
//! closes each.
//!
//! What every script does works on Lua's stack directly, because each step through mlua costs as much as a short script: `running` calls
//! it, `calls` and `words` are `redis.call`. So does `stdlib`, and the libraries for JSON and MessagePack use `stack`. Everything
//! else uses mlua.

mod api;
mod bits;
mod calls;
mod compiler;
mod digest;
mod engine;
mod entry;
mod json;
mod library;
mod machine;
mod memory;
mod msgpack;
mod native;
mod packing;
mod reply;
mod running;
mod stack;
mod stdlib;
mod strings;
#[cfg(test)]
mod tests;
pub mod tokens;
mod values;
mod watchdog;
mod words;

pub use digest::Digest;
pub use engine::{Command, Demand, Engine, Supply};
pub use library::{FunctionFacts, FunctionFlags, Shebang};
pub use machine::{Job, Outcome};
pub use reply::ReplyFormat;
pub use running::Exchange;
pub use values::error_reply;
