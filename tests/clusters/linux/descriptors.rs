//! Descriptors, what they stand for, and whether they are ready.

use std::os::fd::RawFd;

use libc::{POLLERR, POLLHUP, POLLIN, POLLNVAL, POLLOUT};
use nix::errno::Errno;

use super::epoll::Interest;
use super::files::OpenFile;
use super::kernel::{Kernel, Result};

/// Far above the real descriptors. So a call that [`super::c_library`] lacks fails, and touches nothing real.
const FIRST_DESCRIPTOR: RawFd = 1000;

/// What one or more descriptors of one process stand for.
pub struct Description {
    pub object: Object,
    pub is_nonblocking: bool,
    descriptors_count: usize,
}

pub enum Object {
    File(OpenFile),
    Socket(usize),
    Epoll(Vec<Interest>),
    /// An eventfd, with its value and the number of all writes.
    Counter {
        value: u64,
        writes_count: u64,
    },
    /// A signalfd.
    Signals,
    /// `/dev/urandom`.
    Entropy,
}

impl Kernel {
    /// Returns a new descriptor of the running process for `object`.
    pub fn open(&mut self, object: Object, is_nonblocking: bool) -> RawFd {
        self.descriptions.push(Some(Description { object, is_nonblocking, descriptors_count: 0 }));
        self.add_descriptor(self.descriptions.len() - 1)
    }

    pub fn duplicate(&mut self, descriptor: RawFd) -> Result<RawFd> {
        self.description_id(descriptor).map(|id| self.add_descriptor(id))
    }

    /// Takes the lowest free number, as Linux does. So a node that uses a closed descriptor meets another socket.
    fn add_descriptor(&mut self, id: usize) -> RawFd {
        self.descriptions[id].as_mut().expect("an open description").descriptors_count += 1;
        let descriptors = &mut self.process().descriptors;
        let taken = descriptors.keys().zip(FIRST_DESCRIPTOR..).take_while(|(used, number)| *used == number);
        let descriptor = FIRST_DESCRIPTOR + taken.count() as RawFd;
        descriptors.insert(descriptor, id);
        descriptor
    }

    pub fn close(&mut self, process: usize, descriptor: RawFd) -> Result<()> {
        let id = self.processes[process].descriptors.remove(&descriptor).ok_or(Errno::EBADF)?;
        let is_last = |description: &mut Description| {
            description.descriptors_count -= 1;
            description.descriptors_count == 0
        };
        match self.descriptions[id].take_if(is_last).map(|description| description.object) {
            Some(Object::Socket(socket)) => self.close_socket(socket),
            Some(Object::File(_)) => {
                let files = &mut self.hosts[self.processes[process].host].files;
                files.unlock(id);
                files.byte_locks.retain(|(holder, ..)| *holder != id);
            }
            _ => {}
        }
        Ok(())
    }

    pub fn description_id(&mut self, descriptor: RawFd) -> Result<usize> {
        self.process().descriptors.get(&descriptor).copied().ok_or(Errno::EBADF)
    }

    pub fn description(&mut self, descriptor: RawFd) -> Result<&mut Description> {
        let id = self.description_id(descriptor)?;
        Ok(self.descriptions[id].as_mut().expect("an open description"))
    }

    /// Whether the process has a signalfd.
    pub fn reads_signals(&self, process: usize) -> bool {
        let descriptions = self.processes[process].descriptors.values().flat_map(|id| &self.descriptions[*id]);
        descriptions.into_iter().any(|description| matches!(description.object, Object::Signals))
    }

    /// The events that `poll` reports for a descriptor of `process`, if `wanted` are asked for.
    pub fn poll(&self, process: usize, descriptor: RawFd, wanted: i16) -> i16 {
        match self.processes[process].descriptors.get(&descriptor) {
            Some(id) => self.events(process, *id, wanted),
            None if descriptor < 0 => 0,
            None => POLLNVAL,
        }
    }

    /// Like [`Kernel::poll`], for a description. One that is closed has no events.
    pub fn events(&self, process: usize, id: usize, wanted: i16) -> i16 {
        let input_if = |is_ready: bool| if is_ready { POLLIN } else { 0 };
        let state = &self.processes[process];
        let events = match self.descriptions[id].as_ref().map(|description| &description.object) {
            None => 0,
            Some(Object::File(_) | Object::Entropy) => POLLIN | POLLOUT,
            Some(Object::Socket(socket)) => self.socket_events(*socket),
            Some(Object::Epoll(interests)) => input_if(interests.iter().any(|one| self.due_events(process, one) != 0)),
            Some(Object::Counter { value, .. }) => input_if(*value > 0) | POLLOUT,
            Some(Object::Signals) => input_if(state.signals_read_count < state.signals_sent_count),
        };
        events & (wanted | POLLERR | POLLHUP)
    }

    /// Reads without waiting.
    pub fn read(&mut self, descriptor: RawFd, into: &mut [u8]) -> Result<usize> {
        if descriptor == libc::STDIN_FILENO {
            return Ok(0);
        }
        match &mut self.description(descriptor)?.object {
            Object::File(_) => self.read_file(descriptor, into, None),
            &mut Object::Socket(socket) => self.receive(socket, into, false),
            Object::Epoll(_) => Err(Errno::EINVAL),
            Object::Counter { value: 0, .. } => Err(Errno::EAGAIN),
            Object::Counter { value, .. } => {
                into[..8].copy_from_slice(&std::mem::take(value).to_ne_bytes());
                Ok(8)
            }
            Object::Signals => self.read_signal(into),
            Object::Entropy => {
                self.random.0.fill(into);
                Ok(into.len())
            }
        }
    }

    /// Writes without waiting.
    pub fn write(&mut self, descriptor: RawFd, bytes: &[u8]) -> Result<usize> {
        match &mut self.description(descriptor)?.object {
            Object::File(_) => self.write_file(descriptor, bytes, None),
            &mut Object::Socket(socket) => self.send(socket, bytes),
            Object::Counter { value, writes_count } => {
                *value += u64::from_ne_bytes(bytes.try_into().map_err(|_| Errno::EINVAL)?);
                *writes_count += 1;
                self.wake_pollers(self.process_id());
                Ok(8)
            }
            Object::Epoll(_) | Object::Signals | Object::Entropy => Err(Errno::EINVAL),
        }
    }

    /// Fills `into` with a `signalfd_siginfo`, which begins with the number of the signal.
    fn read_signal(&mut self, into: &mut [u8]) -> Result<usize> {
        let process = self.process();
        if process.signals_read_count == process.signals_sent_count {
            return Err(Errno::EAGAIN);
        }
        process.signals_read_count += 1;
        let information = &mut into[..size_of::<libc::signalfd_siginfo>()];
        information.fill(0);
        information[..4].copy_from_slice(&libc::SIGTERM.to_ne_bytes());
        Ok(information.len())
    }
}
