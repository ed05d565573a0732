//! Starts the threads of the tools that have several, such as the dashboard. A node's threads are started by the runtime.

use std::any::Any;
use std::io;
use std::marker::PhantomData;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread::Builder;
use std::time::Duration;

/// Starts a thread with this name, which nobody joins.
///
/// # Errors
/// The system allows no more threads.
pub fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    // Boxed, so that the code which starts a thread is not compiled again for each caller.
    let work: Box<dyn FnOnce() + Send> = Box::new(work);
    Builder::new().name(name.to_owned()).spawn(work).map(drop)
}

/// Work on another thread. If the job is dropped, the work still runs to its end.
///
/// The result is boxed, so that the code of a channel is not compiled again for each `T`.
#[derive(Debug)]
pub struct Job<T>(Receiver<Box<dyn Any + Send>>, PhantomData<T>);

impl<T: Send + 'static> Job<T> {
    /// Starts the thread, with this name.
    ///
    /// # Errors
    /// The system allows no more threads.
    pub fn start(name: &str, work: impl FnOnce() -> T + Send + 'static) -> io::Result<Job<T>> {
        let (sender, receiver) = mpsc::channel::<Box<dyn Any + Send>>();
        spawn(name, move || drop(sender.send(Box::new(work()))))?;
        Ok(Job(receiver, PhantomData))
    }

    /// Waits for the result for at most `limit`.
    ///
    /// # Errors
    /// The work is still running, or its thread has ended without a result.
    pub fn result_within(&self, limit: Duration) -> Result<T, RecvTimeoutError> {
        Ok(*self.0.recv_timeout(limit)?.downcast().expect("the work returns a T"))
    }
}
