//! A thread that returns the empty memory that belongs to no core. That can be gigabytes, at some 100 ms each.

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use crate::runtime::io::wake::Waker;
use crate::runtime::process::{pages, threads};

/// Core 0's end. The thread ends when this is dropped.
pub struct Releaser {
    orders: SyncSender<()>,
    answers: Receiver<()>,
}

impl Releaser {
    /// `None` if the system allows no more threads.
    pub fn start(waker: Waker) -> Option<Releaser> {
        let ((orders, ordered), (answer, answers)) = (sync_channel(1), sync_channel(1));
        let work = move || {
            for () in ordered {
                pages::purge();
                _ = answer.send(());
                waker.wake();
            }
        };
        threads::spawn("release", work).ok().map(|_| Releaser { orders, answers })
    }

    /// Begins a release. The last one must have ended.
    pub fn begin(&self) {
        _ = self.orders.try_send(());
    }

    /// Returns true once after each release.
    pub fn has_ended(&self) -> bool {
        self.answers.try_recv().is_ok()
    }
}
