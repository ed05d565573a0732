//! Accepts clients and signals.
//!
//! Core 0 owns the listening sockets, and `host` changes them for CONFIG SET. Core 1 can accept from them too (`standby`).
//! It has only weak references, so a socket closes when core 0 drops it, and neither core ever waits for the other.

use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Weak};

use nix::errno::Errno;
use nix::sys::signalfd::SignalFd;
use nix::sys::socket::{SockFlag, accept4};

use super::arrivals::Arrivals;
use super::listen::{self, Accepted, Listener};
use crate::config::Config;

/// Most clients that are accepted from one listener in one turn.
const ACCEPTS_MAX: usize = 64;

/// The listening sockets as a core that accepts sees them.
pub trait ClientSource {
    /// The descriptor that is readable while clients wait.
    fn descriptor(&self) -> RawFd;

    /// Whether that descriptor is readable now.
    fn do_clients_wait(&self) -> bool;

    /// Takes note of listeners that another core has opened or closed. `accept` does that too.
    fn refresh(&mut self) {}

    /// Accepts waiting clients. `next_id` gives each its id. `keepalive_s` is `tcp-keepalive`.
    fn accept(&mut self, next_id: &mut dyn FnMut() -> u64, keepalive_s: u32) -> AcceptBatch;
}

/// The source of a node's clients and signals. The backend of core 0 watches its two descriptors.
pub trait Acceptor: ClientSource {
    /// Returns a source of the same clients for one other core. It follows `reopen_tcp`.
    fn share(&mut self) -> Box<dyn ClientSource + Send>;

    /// Listens where `config` says, instead of at the present TCP addresses.
    ///
    /// # Errors
    /// One line, as from [`listen::listen`]. The old sockets then go on listening.
    fn reopen_tcp(&mut self, config: &Config, cores_count: usize) -> Result<(), String>;

    /// Refuses all further connections, because the node stops.
    fn stop_listening(&self) {}

    /// The descriptor that gets input when SIGTERM or SIGINT arrives.
    fn signal_descriptor(&self) -> RawFd;

    /// Takes the number of the next pending signal.
    fn next_signal(&mut self) -> Option<i32>;
}

/// The result of [`ClientSource::accept`].
pub struct AcceptBatch {
    pub accepted: Vec<Accepted>,
    /// There was no descriptor or memory for another client. Try again later, not at once.
    pub is_stuck: bool,
}

/// The listening sockets and the signals of this process.
pub struct KernelAcceptor {
    /// A listener that was closed leaves its place empty.
    listeners: Vec<Option<Arc<Listener>>>,
    arrivals: Arc<Arrivals>,
    /// Takes each new list of listeners to the `SharedListeners`.
    updates: Option<Sender<Vec<Weak<Listener>>>>,
    signals: SignalFd,
}

/// Another core's view of the listeners of a [`KernelAcceptor`].
struct SharedListeners {
    listeners: Vec<Weak<Listener>>,
    arrivals: Arc<Arrivals>,
    updates: Receiver<Vec<Weak<Listener>>>,
}

impl KernelAcceptor {
    /// # Errors
    /// The system has no descriptor or memory left.
    pub fn new(listeners: Vec<Listener>, signals: SignalFd) -> io::Result<KernelAcceptor> {
        let arrivals = Arc::new(Arrivals::new()?);
        let mut acceptor = KernelAcceptor { listeners: Vec::new(), arrivals, updates: None, signals };
        acceptor.open(listeners)?;
        Ok(acceptor)
    }

    fn open(&mut self, listeners: Vec<Listener>) -> io::Result<()> {
        for listener in listeners {
            self.arrivals.add(self.listeners.len(), &listener.descriptor)?;
            self.listeners.push(Some(Arc::new(listener)));
        }
        Ok(())
    }

    fn weak_listeners(&self) -> Vec<Weak<Listener>> {
        self.listeners.iter().map(|place| place.as_ref().map_or_else(Weak::new, Arc::downgrade)).collect()
    }
}

impl ClientSource for KernelAcceptor {
    fn descriptor(&self) -> RawFd {
        self.arrivals.as_raw_fd()
    }

    fn do_clients_wait(&self) -> bool {
        !self.arrivals.waiting().is_empty()
    }

    fn accept(&mut self, next_id: &mut dyn FnMut() -> u64, keepalive_s: u32) -> AcceptBatch {
        let ready = self.arrivals.waiting().into_iter().filter_map(|index| self.listeners.get(index)?.clone());
        accept_from(ready, next_id, keepalive_s)
    }
}

impl Acceptor for KernelAcceptor {
    fn share(&mut self) -> Box<dyn ClientSource + Send> {
        let (sender, updates) = channel();
        self.updates = Some(sender);
        Box::new(SharedListeners { listeners: self.weak_listeners(), arrivals: self.arrivals.clone(), updates })
    }

    /// The old sockets release their addresses first, because the new ones may overlap with them.
    fn reopen_tcp(&mut self, config: &Config, cores_count: usize) -> Result<(), String> {
        let is_tcp = |listener: &Listener| listener.unix_path.is_none();
        self.listeners.iter().flatten().filter(|listener| is_tcp(listener)).for_each(|listener| listener.suspend());
        let olds_count = self.listeners.len();
        let opened = listen::tcp_listeners(config, cores_count)
            .and_then(|new| self.open(new).map_err(|error| format!("Can't watch a listening socket: {error}")));
        if opened.is_err() {
            self.listeners.truncate(olds_count);
            let old = self.listeners.iter().flatten().filter(|listener| is_tcp(listener));
            old.for_each(|listener| listener.resume(config.tcp_backlog));
            return opened;
        }
        let olds = self.listeners[..olds_count].iter_mut().filter_map(|place| place.take_if(|old| is_tcp(old)));
        olds.for_each(|old| self.arrivals.remove(&old.descriptor));
        // This fails only if the other core has stopped.
        self.updates.iter().for_each(|updates| _ = updates.send(self.weak_listeners()));
        Ok(())
    }

    fn stop_listening(&self) {
        self.listeners.iter().flatten().for_each(|listener| listener.suspend());
    }

    fn signal_descriptor(&self) -> RawFd {
        self.signals.as_raw_fd()
    }

    fn next_signal(&mut self) -> Option<i32> {
        self.signals.read_signal().ok().flatten().map(|signal| signal.ssi_signo.cast_signed())
    }
}

impl ClientSource for SharedListeners {
    fn descriptor(&self) -> RawFd {
        self.arrivals.as_raw_fd()
    }

    fn do_clients_wait(&self) -> bool {
        !self.arrivals.waiting().is_empty()
    }

    fn refresh(&mut self) {
        if let Some(listeners) = self.updates.try_iter().last() {
            self.listeners = listeners;
        }
    }

    fn accept(&mut self, next_id: &mut dyn FnMut() -> u64, keepalive_s: u32) -> AcceptBatch {
        self.refresh();
        let ready = self.arrivals.waiting().into_iter().filter_map(|index| self.listeners.get(index)?.upgrade());
        accept_from(ready, next_id, keepalive_s)
    }
}

fn accept_from(
    listeners: impl Iterator<Item = Arc<Listener>>,
    next_id: &mut dyn FnMut() -> u64,
    keepalive_s: u32,
) -> AcceptBatch {
    let mut accepted = Vec::new();
    for listener in listeners {
        for _ in 0..ACCEPTS_MAX {
            match accept4(&listener.descriptor, SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK) {
                Ok(descriptor) => accepted.extend(Accepted::new(descriptor, &listener, next_id(), keepalive_s)),
                Err(Errno::EAGAIN) => break,
                Err(error @ (Errno::EMFILE | Errno::ENFILE | Errno::ENOMEM | Errno::ENOBUFS)) => {
                    tracing::warn!("Accepting client connection: {}", io::Error::from(error));
                    return AcceptBatch { accepted, is_stuck: true };
                }
                // The client has gone already, or core 0 has suspended the listener.
                Err(_) => {}
            }
        }
    }
    AcceptBatch { accepted, is_stuck: false }
}
