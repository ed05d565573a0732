//! Where clients come in (core 0): the listening sockets, and the signals that end the node.
//!
//! The turn loop lets clients in when the ring says that some wait; `host` changes the sockets for CONFIG SET.

use std::io;
use std::os::fd::{AsRawFd, RawFd};

use nix::errno::Errno;
use nix::sys::signalfd::SignalFd;
use nix::sys::socket::{SockFlag, accept4};

use super::arrivals::Arrivals;
use super::listen::{self, Accepted, Listener};
use crate::config::Config;

/// Clients let in from one listener before other work has its turn.
const ACCEPTS_MAX: usize = 64;

pub struct Entrance {
    /// One that was closed leaves its place empty.
    listeners: Vec<Option<Listener>>,
    arrivals: Arrivals,
    pub signals: SignalFd,
}

/// Clients that have come in.
pub struct Entry {
    pub accepted: Vec<Accepted>,
    /// There was no descriptor or memory for another one: try again later, not at once.
    pub is_stuck: bool,
}

impl Entrance {
    /// # Errors
    /// When the system has no descriptor or memory left.
    pub fn new(listeners: Vec<Listener>, signals: SignalFd) -> io::Result<Entrance> {
        let mut entrance = Entrance { listeners: Vec::new(), arrivals: Arrivals::new()?, signals };
        entrance.open(listeners)?;
        Ok(entrance)
    }

    fn open(&mut self, listeners: Vec<Listener>) -> io::Result<()> {
        for listener in listeners {
            self.arrivals.add(self.listeners.len(), &listener.descriptor)?;
            self.listeners.push(Some(listener));
        }
        Ok(())
    }

    /// Readable while clients wait.
    pub fn descriptor(&self) -> RawFd {
        self.arrivals.as_raw_fd()
    }

    /// Lets in who waits. `next_id` gives each client its number.
    pub fn let_in(&self, mut next_id: impl FnMut() -> u64, keepalive_s: u32) -> Entry {
        let mut accepted = Vec::new();
        for index in self.arrivals.waiting() {
            let Some(Some(listener)) = self.listeners.get(index) else { continue };
            for _ in 0..ACCEPTS_MAX {
                match accept4(listener.descriptor.as_raw_fd(), SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK) {
                    Ok(descriptor) => accepted.extend(Accepted::new(descriptor, listener, next_id(), keepalive_s)),
                    Err(Errno::EAGAIN) => break,
                    Err(error @ (Errno::EMFILE | Errno::ENFILE | Errno::ENOMEM | Errno::ENOBUFS)) => {
                        tracing::warn!("Accepting client connection: {}", io::Error::from(error));
                        return Entry { accepted, is_stuck: true };
                    }
                    // The client has gone already.
                    Err(_) => {}
                }
            }
        }
        Entry { accepted, is_stuck: false }
    }

    /// Listens where `config` says. The old sockets give their addresses free first, since the new ones may overlap with them.
    ///
    /// # Errors
    /// One line, as [`listen::listen`]; the old sockets listen on then.
    pub fn reopen_tcp(&mut self, config: &Config, cores_count: usize) -> Result<(), String> {
        let is_tcp = |listener: &Listener| listener.unix_path.is_none();
        self.listeners.iter().flatten().filter(|listener| is_tcp(listener)).for_each(Listener::suspend);
        let olds_count = self.listeners.len();
        let opened = listen::tcp_listeners(config, cores_count)
            .and_then(|new| self.open(new).map_err(|error| format!("Can't watch a listening socket: {error}")));
        if opened.is_err() {
            self.listeners.truncate(olds_count);
            let old = self.listeners.iter().flatten().filter(|listener| is_tcp(listener));
            old.for_each(|listener| listener.resume(config.tcp_backlog));
            return opened;
        }
        for place in &mut self.listeners[..olds_count] {
            place.take_if(|listener| is_tcp(listener));
        }
        Ok(())
    }
}
