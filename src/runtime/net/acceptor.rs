//! Accepts clients and signals on core 0.
//!
//! The turn loop accepts when the backend reports that clients wait. `host` changes the sockets for CONFIG SET.

use std::io;
use std::os::fd::{AsRawFd, RawFd};

use nix::errno::Errno;
use nix::sys::signalfd::SignalFd;
use nix::sys::socket::{SockFlag, accept4};

use super::arrivals::Arrivals;
use super::listen::{self, Accepted, Listener};
use crate::config::Config;

/// Most clients that are accepted from one listener in one turn.
const ACCEPTS_MAX: usize = 64;

/// The source of a node's clients and signals. The backend of core 0 watches its two descriptors.
pub trait Acceptor {
    /// The descriptor that is readable while clients wait.
    fn descriptor(&self) -> RawFd;

    /// Accepts waiting clients. `next_id` gives each its id. `keepalive_s` is `tcp-keepalive`.
    fn accept(&mut self, next_id: &mut dyn FnMut() -> u64, keepalive_s: u32) -> AcceptBatch;

    /// Listens where `config` says, instead of at the present TCP addresses.
    ///
    /// # Errors
    /// One line, as from [`listen::listen`]. The old sockets then go on listening.
    fn reopen_tcp(&mut self, config: &Config, cores_count: usize) -> Result<(), String>;

    /// The descriptor that gets input when SIGTERM or SIGINT arrives.
    fn signal_descriptor(&self) -> RawFd;

    /// Takes the number of the next pending signal.
    fn next_signal(&mut self) -> Option<i32>;
}

/// The result of [`Acceptor::accept`].
pub struct AcceptBatch {
    pub accepted: Vec<Accepted>,
    /// There was no descriptor or memory for another client. Try again later, not at once.
    pub is_stuck: bool,
}

/// The listening sockets and the signals of this process.
pub struct KernelAcceptor {
    /// A listener that was closed leaves its place empty.
    listeners: Vec<Option<Listener>>,
    arrivals: Arrivals,
    signals: SignalFd,
}

impl KernelAcceptor {
    /// # Errors
    /// The system has no descriptor or memory left.
    pub fn new(listeners: Vec<Listener>, signals: SignalFd) -> io::Result<KernelAcceptor> {
        let mut acceptor = KernelAcceptor { listeners: Vec::new(), arrivals: Arrivals::new()?, signals };
        acceptor.open(listeners)?;
        Ok(acceptor)
    }

    fn open(&mut self, listeners: Vec<Listener>) -> io::Result<()> {
        for listener in listeners {
            self.arrivals.add(self.listeners.len(), &listener.descriptor)?;
            self.listeners.push(Some(listener));
        }
        Ok(())
    }
}

impl Acceptor for KernelAcceptor {
    fn descriptor(&self) -> RawFd {
        self.arrivals.as_raw_fd()
    }

    fn accept(&mut self, next_id: &mut dyn FnMut() -> u64, keepalive_s: u32) -> AcceptBatch {
        let mut accepted = Vec::new();
        for index in self.arrivals.waiting() {
            let Some(Some(listener)) = self.listeners.get(index) else { continue };
            for _ in 0..ACCEPTS_MAX {
                match accept4(listener.descriptor.as_raw_fd(), SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK) {
                    Ok(descriptor) => accepted.extend(Accepted::new(descriptor, listener, next_id(), keepalive_s)),
                    Err(Errno::EAGAIN) => break,
                    Err(error @ (Errno::EMFILE | Errno::ENFILE | Errno::ENOMEM | Errno::ENOBUFS)) => {
                        tracing::warn!("Accepting client connection: {}", io::Error::from(error));
                        return AcceptBatch { accepted, is_stuck: true };
                    }
                    // The client has gone already.
                    Err(_) => {}
                }
            }
        }
        AcceptBatch { accepted, is_stuck: false }
    }

    /// The old sockets release their addresses first, because the new ones may overlap with them.
    fn reopen_tcp(&mut self, config: &Config, cores_count: usize) -> Result<(), String> {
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

    fn signal_descriptor(&self) -> RawFd {
        self.signals.as_raw_fd()
    }

    fn next_signal(&mut self) -> Option<i32> {
        self.signals.read_signal().ok().flatten().map(|signal| signal.ssi_signo.cast_signed())
    }
}
