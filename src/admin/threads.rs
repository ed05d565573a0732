//! Starts the threads of the tools that have several, such as the dashboard. A node's threads are started by the runtime.

use std::io;
use std::thread::Builder;

/// Starts a thread with this name, which nobody joins.
///
/// # Errors
/// The system allows no more threads.
pub fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    // Boxed, so that the code which starts a thread is not compiled again for each caller.
    let work: Box<dyn FnOnce() + Send> = Box::new(work);
    Builder::new().name(name.to_owned()).spawn(work).map(drop)
}
