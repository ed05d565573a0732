//! The right to run, which real threads pass to each other.

use std::sync::atomic::{AtomicU32, Ordering};

use super::kernel;

/// Where one thread waits for its turn.
#[derive(Default)]
pub struct Baton(AtomicU32);

impl Baton {
    /// Lets the thread run. The caller must not touch the kernel again before its own turn.
    pub fn give(&self) {
        self.0.store(1, Ordering::Release);
        self.futex(libc::FUTEX_WAKE, 1);
    }

    /// Sleeps until another thread has called [`Baton::give`].
    pub fn take(&self) {
        while self.0.swap(0, Ordering::Acquire) == 0 {
            self.futex(libc::FUTEX_WAIT, 0);
        }
    }

    fn futex(&self, operation: i32, value: u32) {
        let (word, operation) = (self.0.as_ptr(), operation | libc::FUTEX_PRIVATE_FLAG);
        // SAFETY: the word is alive during the call, and there is no timeout.
        kernel::outside(|| unsafe { libc::syscall(libc::SYS_futex, word, operation, value, 0usize) });
    }
}
