//! Threads that features start for one piece of work. They report to a core, and retire when their work is done or cancelled.
//! The tick joins them when they have ended, so no turn waits.

use std::io::{self, ErrorKind};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Mutex, PoisonError};
use std::thread::JoinHandle;

use super::{Feature, Host};
use crate::engine::memory::MemoryFigures;
use crate::runtime::io::wake::Waker;
use crate::runtime::process::{allocator, threads};

/// A thread that is about to end. It returns what it has allocated and freed.
pub type Retired = JoinHandle<MemoryFigures>;

/// A thread's end of a channel to a core.
pub struct Reporter<R> {
    sender: Sender<R>,
    waker: Waker,
}

impl<R> Reporter<R> {
    /// Also returns the core's end.
    pub fn new(waker: Waker) -> (Reporter<R>, Receiver<R>) {
        let (sender, reports) = channel();
        (Reporter { sender, waker }, reports)
    }

    /// Sends a report, and wakes the core. Nobody may wait for it any more.
    pub fn tell(&self, report: R) {
        _ = self.sender.send(report);
        self.waker.wake();
    }
}

/// A core's hold of a thread that reports to it.
pub struct ReportingThread<R> {
    pub reports: Receiver<R>,
    handle: JoinHandle<MemoryFigures>,
}

impl<R: Send + 'static> ReportingThread<R> {
    /// Starts the thread. Without `stack_bytes` it gets the default stack.
    ///
    /// # Errors
    /// The system allows no more threads.
    pub fn spawn(
        name: &str,
        stack_bytes: Option<usize>,
        waker: Waker,
        work: impl FnOnce(Reporter<R>) + Send + 'static,
    ) -> io::Result<Self> {
        let (reporter, reports) = Reporter::new(waker);
        let run = move || {
            work(reporter);
            allocator::figures()
        };
        let handle = match stack_bytes {
            Some(bytes) => threads::spawn_with_stack(name, bytes, run)?,
            None => threads::spawn(name, run)?,
        };
        Ok(ReportingThread { reports, handle })
    }

    /// The next report, if there is one.
    pub fn report(&self) -> Option<R> {
        self.reports.try_recv().ok()
    }

    /// It has reported its last, or nobody wants its reports any more.
    pub fn retire(self) -> Retired {
        self.handle
    }
}

/// Lets a core cancel a thread that waits for a socket.
#[derive(Default)]
pub struct Cancellation {
    is_cancelled: AtomicBool,
    /// The socket, once there is one, for who cancels.
    socket: Mutex<Option<TcpStream>>,
}

impl Cancellation {
    /// Shuts the socket down.
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Release);
        if let Some(socket) = self.replace_socket(None) {
            let _ = socket.shutdown(Shutdown::Both);
        }
    }

    pub fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Acquire)
    }

    /// Leaves a handle of the socket for whoever cancels the thread. Fails if it is cancelled already.
    pub fn share(&self, socket: &TcpStream) -> io::Result<()> {
        self.replace_socket(Some(socket.try_clone()?));
        if self.is_cancelled() { Err(ErrorKind::Interrupted.into()) } else { Ok(()) }
    }

    /// The thread is done with its socket. Returns false if it has been cancelled.
    pub fn finish(&self) -> bool {
        // Whoever cancels must not find a socket that is no longer ours.
        self.replace_socket(None);
        !self.is_cancelled()
    }

    fn replace_socket(&self, socket: Option<TcpStream>) -> Option<TcpStream> {
        std::mem::replace(&mut self.socket.lock().unwrap_or_else(PoisonError::into_inner), socket)
    }
}

/// One core's state.
#[derive(Default)]
pub struct RetiredDriver {
    threads: Vec<Retired>,
}

impl Feature for RetiredDriver {
    type Message = !;

    /// Joins the threads that have ended, and adds their memory figures to this core's.
    fn tick(host: &mut impl Host) {
        for thread in host.state_mut::<Self>().threads.extract_if(.., |thread| thread.is_finished()) {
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
    host.state_mut::<RetiredDriver>().threads.extend(threads);
}

/// Whether every retired thread has been joined.
pub fn have_all_ended(host: &impl Host) -> bool {
    host.state::<RetiredDriver>().threads.is_empty()
}
