//! Threads of features whose work is done or cancelled. The tick joins them when they have ended, so no turn waits.

use std::convert::Infallible;
use std::thread::JoinHandle;

use super::{Feature, Host};
use crate::engine::core::MemoryFigures;
use crate::runtime::process::allocator;

/// A thread that is about to end. It returns what it has allocated and freed.
pub struct Retired(JoinHandle<MemoryFigures>);

impl Retired {
    pub fn new(thread: JoinHandle<MemoryFigures>) -> Retired {
        Retired(thread)
    }

    /// Waits for the end of the thread.
    #[cfg(test)]
    pub fn join(self) {
        self.0.join().expect("the thread does not panic");
    }
}

/// One core's state.
#[derive(Default)]
pub struct RetiredDriver {
    threads: Vec<Retired>,
}

impl Feature for RetiredDriver {
    type Message = Infallible;

    /// Joins the threads that have ended, and adds their memory figures to this core's.
    fn tick(host: &mut impl Host) {
        for Retired(thread) in host.split::<Self>().1.threads.extract_if(.., |thread| thread.0.is_finished()) {
            if let Ok(figures) = thread.join() {
                allocator::take_over(figures);
            }
        }
    }

    fn needs_ticks(host: &impl Host) -> bool {
        !have_all_ended(host)
    }
}

/// Keeps threads until they have ended.
pub fn join_later(host: &mut impl Host, threads: impl IntoIterator<Item = Retired>) {
    host.split::<RetiredDriver>().1.threads.extend(threads);
}

/// Whether every retired thread has been joined.
pub fn have_all_ended(host: &impl Host) -> bool {
    host.state::<RetiredDriver>().threads.is_empty()
}
