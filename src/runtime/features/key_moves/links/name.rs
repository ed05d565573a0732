//! The name of a target is looked up by a thread of its own, which wakes the core when it knows.

use std::io;
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, TryRecvError};

use crate::engine::key_moves::Target;
use crate::runtime::features::retired::ReportingThread;
use crate::runtime::io::wake::Waker;
use crate::runtime::net::dial;

/// Stack of the thread: the resolver's own needs.
const STACK_BYTES: usize = 256 << 10;

/// A name that is being looked up.
pub struct Search {
    pub target: Target,
    reports: Receiver<io::Result<Vec<SocketAddr>>>,
}

impl Search {
    /// Begins to look the target's name up. `None` if it cannot be a name, or there is no thread.
    pub fn begin(target: &Target, waker: Waker) -> Option<Search> {
        let (host, port) = (String::from_utf8(target.host.clone()).ok()?, target.port_number());
        let thread =
            ReportingThread::spawn("name", Some(STACK_BYTES), waker, move |core| core.tell(dial::look_up(&host, port)));
        Some(Search { target: target.clone(), reports: thread.ok()?.reports })
    }

    /// The addresses, or the resolver's error. `None` while the search goes on.
    pub fn found(&self) -> Option<io::Result<Vec<SocketAddr>>> {
        match self.reports.try_recv() {
            Err(TryRecvError::Empty) => None,
            found => Some(found.unwrap_or_else(|error| Err(io::Error::other(error)))),
        }
    }
}
