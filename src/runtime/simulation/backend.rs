//! The backend of a simulated core. It never sleeps: it remembers what the core waits for, and the simulation asks
//! whether that has come.
//!
//! The node has no peers, so only the wait for new clients ever finds its descriptor ready. Writes to files are real,
//! and complete at once.

use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use slab::Slab;

use super::listener;
use super::sockets::{self, MemorySocket};
use crate::base::clock::monotonic_ns;
use crate::runtime::io::backend::{
    Backend, Completion, FileWrite, Operation, Outgoing, RECEIVE_BUFFER_BYTES, RECEIVE_BUFFERS_COUNT, ReceiveTarget,
    SendMode, Timer,
};
use crate::runtime::io::wake::WakeFd;
use crate::runtime::process::allocator::Uncounted;

/// Whether a core has been woken.
#[derive(Clone, Default)]
pub struct WakeFlag(Arc<AtomicBool>);

impl WakeFlag {
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

impl WakeFd for WakeFlag {
    fn descriptor(&self) -> RawFd {
        -1
    }

    fn signal(&self) {
        self.0.store(true, Ordering::Release);
    }
}

/// A send that has not completed.
struct PendingSend {
    connection: u32,
    socket: RawFd,
    /// A real backend makes no such copy.
    bytes: Uncounted,
    mode: SendMode,
}

/// What the kernel has done with sockets since the beginning of the core's last pass.
#[derive(Default)]
pub struct SocketWork {
    /// The bytes of each receive.
    pub receives: Vec<usize>,
    /// The socket and the bytes of each send.
    pub sends: Vec<(RawFd, usize)>,
}

/// The kernel of one simulated core.
#[derive(Default)]
pub struct SimulatedBackend {
    core: usize,
    pub wake_flag: WakeFlag,
    pub work: SocketWork,
    completions: Vec<Completion>,
    /// The connections that receive, with their sockets.
    receives: Vec<(u32, RawFd, ReceiveTarget)>,
    /// So many of them, at the front, have begun in this pass with input waiting.
    early_count: usize,
    sends: Vec<PendingSend>,
    awaits_clients: bool,
    buffers: Slab<Uncounted>,
    /// The running timers with their monotonic times, the earliest first.
    timers: Vec<(u64, Timer)>,
    /// How many completions the core waits for.
    want: usize,
}

impl SimulatedBackend {
    /// The backend of the core with this index.
    pub fn of_core(core: usize) -> SimulatedBackend {
        SimulatedBackend { core, ..SimulatedBackend::default() }
    }

    /// Whether a real `submit` would have returned by this monotonic time.
    pub fn is_ready(&self, now_ns: u64) -> bool {
        let is_readable = |(_, socket, _): &&(u32, RawFd, _)| sockets::with(*socket, |socket| socket.is_readable());
        let is_writable = |send: &&PendingSend| sockets::with(send.socket, |socket| socket.is_writable());
        let ready_count = self.completions.len()
            + usize::from(self.wake_flag.is_set())
            + usize::from(self.awaits_clients && listener::do_clients_wait())
            + self.timers.partition_point(|(due_ns, _)| *due_ns <= now_ns)
            + self.receives.iter().filter(is_readable).count()
            + self.sends.iter().filter(is_writable).count();
        ready_count >= self.want
    }

    /// The monotonic time of the next timer.
    pub fn next_timer_ns(&self) -> Option<u64> {
        self.timers.first().map(|(due_ns, _)| *due_ns)
    }

    fn begin_receive(&mut self, connection: u32, socket: RawFd, target: ReceiveTarget) {
        sockets::with(socket, |socket| socket.core = self.core);
        // As in the kernel, input that waits already gets its buffers before input that arrives later.
        let is_early = sockets::with(socket, |socket| !socket.input.is_empty());
        let place = if is_early { self.early_count.min(self.receives.len()) } else { self.receives.len() };
        self.early_count += usize::from(is_early);
        self.receives.insert(place, (connection, socket, target));
    }

    fn complete(&mut self, operation: Operation, result: i32) {
        self.completions.push(Completion { operation, result, buffer: None, more: false });
    }

    /// Completes what has arrived on a socket, as far as `target` takes it. Returns whether the receive goes on.
    fn receive_from(&mut self, connection: u32, socket: &mut MemorySocket, target: ReceiveTarget) -> bool {
        let operation = Operation::Receive(connection);
        while !socket.input.is_empty() {
            if let ReceiveTarget::Memory(into) = target {
                let bytes = socket.receive(into.len());
                // SAFETY: the bytes fit, and the caller of `receive_into` keeps the memory until the completion.
                unsafe { into.cast::<u8>().copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) };
                self.complete(operation, bytes.len() as i32);
                return false;
            }
            if self.buffers.len() == usize::from(RECEIVE_BUFFERS_COUNT) {
                self.complete(operation, -libc::ENOBUFS);
                return false;
            }
            let bytes = socket.receive(RECEIVE_BUFFER_BYTES);
            let (result, buffer) = (bytes.len() as i32, Some(self.buffers.insert(bytes.into()) as u16));
            let more = matches!(target, ReceiveTarget::Buffers);
            self.completions.push(Completion { operation, result, buffer, more });
            if !more {
                return false;
            }
        }
        if socket.has_ended {
            self.complete(operation, if socket.is_broken { -libc::ECONNRESET } else { 0 });
        }
        !socket.has_ended
    }
}

impl Backend for SimulatedBackend {
    fn receive(&mut self, connection: u32, socket: RawFd) {
        self.begin_receive(connection, socket, ReceiveTarget::Buffers);
    }

    fn receive_once(&mut self, connection: u32, socket: RawFd) {
        self.begin_receive(connection, socket, ReceiveTarget::OneBuffer);
    }

    unsafe fn receive_into(&mut self, connection: u32, socket: RawFd, into: &mut [MaybeUninit<u8>]) {
        self.begin_receive(connection, socket, ReceiveTarget::Memory(into));
    }

    fn received(&self, buffer: u16, length: usize) -> &[u8] {
        &self.buffers[usize::from(buffer)][..length]
    }

    fn recycle(&mut self, buffer: u16) {
        self.buffers.remove(usize::from(buffer));
    }

    unsafe fn send(&mut self, connection: u32, socket: RawFd, bytes: Outgoing<'_>, mode: SendMode) {
        let bytes = match bytes {
            Outgoing::One(bytes) => bytes.to_vec(),
            // SAFETY: the caller keeps the message and its pieces until the completion.
            Outgoing::Many(message) => unsafe {
                let pieces = std::slice::from_raw_parts((*message).msg_iov, (*message).msg_iovlen as _).iter();
                let pieces = pieces.map(|piece| std::slice::from_raw_parts(piece.iov_base.cast::<u8>(), piece.iov_len));
                pieces.collect::<Vec<_>>().concat()
            },
        };
        self.sends.push(PendingSend { connection, socket, bytes: bytes.into(), mode });
    }

    unsafe fn write_file(&mut self, write: FileWrite) {
        // SAFETY: as the caller promises.
        self.complete(Operation::DiskWrite, unsafe { write.run() });
        if write.then_sync {
            self.sync_file(write.file);
        }
    }

    fn sync_file(&mut self, file: RawFd) {
        // SAFETY: the caller keeps the file open.
        let synced = nix::unistd::fdatasync(unsafe { BorrowedFd::borrow_raw(file) });
        self.complete(Operation::DiskSync, synced.map_or_else(|error| -(error as i32), |()| 0));
    }

    fn watch(&mut self, _: Operation, _: RawFd) {}

    fn await_input(&mut self, operation: Operation, _: RawFd) {
        self.awaits_clients |= operation == Operation::Accept;
    }

    fn await_room(&mut self, _: Operation, _: RawFd) {}

    fn start_timer(&mut self, timer: Timer, delay: Duration) {
        let due_ns = monotonic_ns().saturating_add(u64::try_from(delay.as_nanos()).unwrap_or(u64::MAX));
        self.timers.insert(self.timers.partition_point(|(other_ns, _)| *other_ns <= due_ns), (due_ns, timer));
    }

    fn cancel(&mut self, operation: Operation) {
        let count = self.receives.len() + self.sends.len();
        self.receives.retain(|(connection, ..)| operation != Operation::Receive(*connection));
        self.sends.retain(|send| operation != Operation::Send(send.connection));
        if self.receives.len() + self.sends.len() < count {
            self.complete(operation, -libc::ECANCELED);
        }
    }

    fn submit(&mut self, want: usize) -> io::Result<()> {
        for send in std::mem::take(&mut self.sends) {
            match sockets::with(send.socket, |socket| socket.send(&send.bytes)) {
                result if result == -libc::EAGAIN && send.mode == SendMode::WaitForRoom => self.sends.push(send),
                result => {
                    self.work.sends.push((send.socket, result.max(0) as usize));
                    self.complete(Operation::Send(send.connection), result);
                }
            }
        }
        self.want = want;
        Ok(())
    }

    fn yield_cpu(&mut self) {}

    fn reap(&mut self, into: &mut Vec<Completion>) {
        self.work.receives.clear();
        self.work.sends.clear();
        if self.wake_flag.0.swap(false, Ordering::Acquire) {
            self.completions.push(Completion { operation: Operation::Wake, result: 0, buffer: None, more: true });
        }
        if self.awaits_clients && listener::do_clients_wait() {
            self.awaits_clients = false;
            self.complete(Operation::Accept, 0);
        }
        let now_ns = monotonic_ns();
        while self.next_timer_ns().is_some_and(|due_ns| due_ns <= now_ns) {
            let (_, timer) = self.timers.remove(0);
            self.complete(Operation::Timer(timer), 0);
        }
        let mut receives = std::mem::take(&mut self.receives);
        receives.retain(|&(connection, descriptor, target)| {
            sockets::with(descriptor, |socket| {
                let waiting_bytes = socket.input.len();
                let goes_on = self.receive_from(connection, socket, target);
                self.work.receives.extend(Some(waiting_bytes - socket.input.len()).filter(|bytes| *bytes > 0));
                goes_on
            })
        });
        self.receives = receives;
        self.early_count = 0;
        // So that no connection always comes first.
        if !self.receives.is_empty() {
            self.receives.rotate_left(1);
        }
        into.append(&mut self.completions);
    }
}
