//! The name of a target is looked up by a thread of its own, which wakes the core when it knows.

use std::io;
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, TryRecvError, channel};

use crate::engine::key_moves::Target;
use crate::runtime::io::wake::Waker;
use crate::runtime::net::dial;
use crate::runtime::process::threads;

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
        let (report, reports) = channel();
        let started = threads::spawn_with_stack("name", STACK_BYTES, move || {
            // Nobody may wait for it any more.
            let _ = report.send(dial::look_up(&host, port));
            waker.wake();
        });
        started.ok().map(|_| Search { target: target.clone(), reports })
    }

    /// The addresses, or the resolver's error. `None` while the search goes on.
    pub fn found(&self) -> Option<io::Result<Vec<SocketAddr>>> {
        match self.reports.try_recv() {
            Err(TryRecvError::Empty) => None,
            found => Some(found.unwrap_or_else(|error| Err(io::Error::other(error)))),
        }
    }
}
