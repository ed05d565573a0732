//! The requests that wait on one core, and what each waits for. `blocking` makes them wait, and serves them.

mod table;
mod ties;
mod wait;

pub(super) use table::Waiter;
pub use table::{Blocked, MovedWaiters, WaitFigures};
pub use ties::Span;
pub use wait::{CopiesWait, Nothing, Timeout, Wait, Wanted, no_files, waits};
