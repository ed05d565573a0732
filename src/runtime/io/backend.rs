//! The seam between a core and the kernel.
//!
//! A core starts operations on its [`Backend`] and later gets a [`Completion`] for each. That is the shape of io_uring,
//! which therefore needs no adapter. The other backends imitate it.
//!
//! A descriptor is only a number here. Nothing but the backend and its `SocketCalls` interprets it, so a backend can
//! work without the kernel. A core reads the time from `base::clock`, which a simulation replaces for its thread.

use std::io;
use std::mem::MaybeUninit;
use std::os::fd::RawFd;
use std::time::Duration;

/// Bytes of one receive buffer. 64 pipelined SETs of 16 + 16 B are 4.4 KB; a larger buffer only cools the cache.
pub const RECEIVE_BUFFER_BYTES: usize = 16 * 1024;
/// Receive buffers of a core, a power of two. Most are recycled in the turn that gets them, so this limits the receives
/// of one pass, not the number of connections.
pub const RECEIVE_BUFFERS_COUNT: u16 = 128;

/// What a completion belongs to. The number is the index of a connection or of a link.
// With tags of 32 bits, an operation is two whole numbers, which are cheap to make and to copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u32)]
pub enum Operation {
    /// Clients wait to be accepted (cores 0 and 1).
    Accept,
    Receive(u32),
    /// The peer of a Unix socket sends nothing more.
    PeerEnded(u32),
    Send(u32),
    /// Another core or thread has woken this core.
    Wake,
    Timer(Timer),
    /// A signal is pending (core 0 only).
    Signal,
    /// A cancellation. Its result does not matter, and a backend need not report it.
    Cancel,
    /// A write to this core's append-only file.
    DiskWrite,
    /// An fsync of that file.
    DiskSync,
    /// Other nodes wait to be accepted (core 0 only, like all of the bus).
    BusAccept,
    /// This link of the bus is readable, or writable.
    BusRead(u32),
    BusWrite(u32),
    /// This connection to a target of MIGRATE is readable, or writable.
    MoveRead(u32),
    MoveWrite(u32),
    /// The same for a connection over which search asks another shard.
    SearchRead(u32),
    SearchWrite(u32),
}

/// The timers of a core.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u32)]
pub enum Timer {
    /// The periodic work, `hz` times a second.
    Tick,
    /// Work that continues in a moment.
    Nap,
    /// The earliest timeout of a blocked client or of a feature.
    Deadline,
    /// The periodic work of the cluster bus.
    BusTick,
    /// Core 1 checks whether core 0 accepts clients.
    Standby,
    /// Core 0 looks for the records of other cores.
    Records,
    /// A write to the append-only file that was put off.
    Append,
    /// A core with many clients visits some of them between two ticks.
    Visits,
}

/// The result of an operation, or one of the results of a receive or a watch.
#[derive(Clone, Copy, Debug)]
pub struct Completion {
    pub operation: Operation,
    /// The number of bytes moved, or a negated error number. It has no meaning for timers.
    pub result: i32,
    /// The receive buffer that holds the bytes. It must be returned with [`Backend::recycle`].
    pub buffer: Option<u16>,
    /// The operation continues. If not, a receive must be started again.
    pub more: bool,
}

/// What a send does if its socket is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendMode {
    /// Completes in the `submit` that starts it: with the bytes that the socket has taken, or with EAGAIN.
    NonBlocking,
    /// Waits for room. It may still complete with fewer bytes than it was given.
    WaitForRoom,
}

/// Where a receive puts its bytes. For backends that make the receives themselves.
#[derive(Clone, Copy)]
pub enum ReceiveTarget {
    /// See [`Backend::receive`].
    Buffers,
    /// See [`Backend::receive_once`].
    OneBuffer,
    /// See [`Backend::receive_into`].
    Memory(*mut [MaybeUninit<u8>]),
}

/// The bytes of a send.
#[derive(Clone, Copy)]
pub enum Outgoing<'a> {
    One(&'a [u8]),
    /// The pieces that this message names.
    Many(*const libc::msghdr),
}

/// A write to a file.
#[derive(Clone, Copy)]
pub struct FileWrite {
    pub file: RawFd,
    /// At most 1024, with less than 2 GiB together.
    pub pieces: *const [libc::iovec],
    pub offset: u64,
    /// The write is made durable too, and `DiskSync` completes after it. That may end with ECANCELED if the write has failed or
    /// was short. The earlier bytes of the file must be durable already.
    pub then_sync: bool,
}

impl FileWrite {
    /// Does the write on the calling thread, without the fsync. Returns the bytes written, or a negated error number.
    ///
    /// # Safety
    /// The list of pieces and their bytes must be in place.
    pub unsafe fn run(self) -> i32 {
        // SAFETY: as the caller promises.
        let count = unsafe { libc::pwritev(self.file, self.pieces.cast(), self.pieces.len() as _, self.offset as _) };
        if count < 0 { -nix::errno::Errno::last_raw() } else { count as i32 }
    }
}

/// All that a core asks of the kernel. Only the core's own thread uses it.
///
/// No bytes of a send may leave before the next [`Backend::submit`]: the core must flush its messages to other cores
/// before a client sees a reply.
pub trait Backend {
    /// Receives from a client. Each completion with bytes names a buffer. The last one has `more` unset, and its result
    /// is 0 (end of the stream), ENOBUFS (no free buffer), ECANCELED, another error, or bytes.
    fn receive(&mut self, connection: u32, socket: RawFd);

    /// Like `receive`, but the first completion is the last.
    fn receive_once(&mut self, connection: u32, socket: RawFd);

    /// Like `receive_once`, but writes to the beginning of `into`, which must not be empty, and names no buffer.
    ///
    /// # Safety
    /// `into` must stay allocated, and nothing else may use it, until the completion.
    unsafe fn receive_into(&mut self, connection: u32, socket: RawFd, into: &mut [MaybeUninit<u8>]);

    /// Completes once with `PeerEnded` when the peer of a Unix socket sends nothing more. A backend whose receives never
    /// miss the end of a stream does nothing.
    fn await_end(&mut self, _connection: u32, _socket: RawFd) {}

    /// Returns the first `length` bytes of a receive buffer that a completion has named.
    fn received(&self, buffer: u16, length: usize) -> &[u8];

    /// Makes a receive buffer free again.
    fn recycle(&mut self, buffer: u16);

    /// Returns the memory of the receive buffers to the system until they are used again. All of them must be free, and no
    /// receive may be under way.
    fn release_buffers(&mut self) {}

    /// Sends to a client. A connection has at most one send under way.
    ///
    /// # Safety
    /// The bytes, and the message that names them, must stay where they are until the completion.
    unsafe fn send(&mut self, connection: u32, socket: RawFd, bytes: Outgoing<'_>, mode: SendMode);

    /// Writes to a file, and completes with `DiskWrite`. ECANCELED means that no thread could be started for it. At most
    /// one write and one fsync may be under way.
    ///
    /// # Safety
    /// The list of pieces and their bytes must stay where they are, and the file must stay open, until the completion.
    unsafe fn write_file(&mut self, write: FileWrite);

    /// Flushes the data and the length of a file to the disk, and completes with `DiskSync`. The file must stay open
    /// until then. ECANCELED is as for `write_file`.
    fn sync_file(&mut self, file: RawFd);

    /// Completes with `operation`, which is `Wake` or `Signal`, each time `descriptor` gets new input. The descriptor
    /// must stay open as long as the backend is used.
    fn watch(&mut self, operation: Operation, descriptor: RawFd);

    /// Completes once with `operation` when `descriptor` is readable or broken.
    fn await_input(&mut self, operation: Operation, descriptor: RawFd);

    /// Completes once with `operation` when `descriptor` is writable or broken.
    fn await_room(&mut self, operation: Operation, descriptor: RawFd);

    /// Completes once after `delay`. Starting a timer again does not stop the earlier one.
    fn start_timer(&mut self, timer: Timer, delay: Duration);

    /// Ends a receive, a send or a wait for readiness with ECANCELED. Does nothing if it has completed already.
    fn cancel(&mut self, operation: Operation);

    /// Submits the operations that were started, and sleeps until `want` completions are ready. It may return earlier.
    ///
    /// # Errors
    /// The backend has failed for good.
    fn submit(&mut self, want: usize) -> io::Result<()>;

    /// Returns false if a `submit` would probably find no completion. Makes no system call.
    fn may_have_completions(&mut self) -> bool {
        true
    }

    /// Lets other threads run for a moment. A core calls this while it polls.
    fn yield_cpu(&mut self) {
        std::thread::yield_now();
    }

    /// Appends the completions that are ready to `into`.
    fn reap(&mut self, into: &mut Vec<Completion>);
}
