//! The client ring: one io_uring per core, for client sockets, append-only files and all that wakes the core.
//!
//! Owns the ring, the provided receive buffers and the encoding of what was asked (`Operation`) in a
//! completion's 64 bits. Called by the turn loop of its core only (`SINGLE_ISSUER`). It never looks into the
//! bytes it moves.
//!
//! `DEFER_TASKRUN`: the kernel does its part of a completion only inside our own enter, so that packets that
//! arrive do not interrupt the core, and a turn reaps what has gathered. The price: an enter must ask for
//! events (`GETEVENTS`) or nothing ever completes; `enter` below always does. Since Linux 6.13 one enter does only
//! about 20 deferred completions, or as many as it waits for. The next enter does more, so a turn may not see
//! everything that has arrived.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use io_uring::types::{BufRingEntry, Fd, FsyncFlags, Timespec};
use io_uring::{IoUring, cqueue, opcode, squeue};
use memmap2::MmapMut;

/// Bytes of one receive buffer. 64 pipelined SETs of 16 + 16 B are 4.4 KB; a larger one only cools the cache.
pub const RECEIVE_BUFFER_BYTES: usize = 16 * 1024;
/// Receive buffers of a core, a power of two. They are handed back within the turn that received them, so this
/// bounds how many receives one enter can complete, not how many connections there are.
pub const RECEIVE_BUFFERS_COUNT: u16 = 128;
const BUFFER_GROUP: u16 = 0;
const SUBMISSION_ENTRIES: u32 = 1024;
const COMPLETION_ENTRIES: u32 = 8192;
/// The kernel's memory for one ring, rounded up: both queues and the table of buffers. Since Linux 6.14 it is counted against the limit of
/// lockable memory, for all rings of a user together.
pub const RING_BYTES: usize = 256 * 1024;

/// What a completion answers. The index is a connection's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Clients wait to be let in (core 0 only).
    Accept,
    Receive(u32),
    /// The other side of a Unix socket sends nothing more.
    PeerEnded(u32),
    Send(u32),
    /// The bell that other cores ring.
    Bell,
    /// The timer of the periodic work.
    Tick,
    /// The timer of what is gone on with in a moment.
    Nap,
    /// The timer of the blocked client whose time is over first.
    Deadline,
    /// The signal descriptor (core 0 only).
    Signal,
    /// A cancellation; its result does not matter.
    Cancel,
    /// Bytes for this core's append-only file.
    DiskWrite,
    /// An fsync of it.
    DiskSync,
    /// Other nodes wait to be let in (core 0 only, as all of the bus).
    BusAccept,
    /// This link of the bus can be read from, or written to.
    BusRead(u32),
    BusWrite(u32),
    /// The timer of the cluster's periodic work.
    BusTick,
    /// This connection to a target of MIGRATE can be read from, or written to.
    MoveRead(u32),
    MoveWrite(u32),
}

impl Operation {
    /// Whether this operation is submitted with `ClientRing::watch`.
    const fn is_watch(self) -> bool {
        matches!(self, Operation::Bell | Operation::Signal)
    }

    const fn encode(self) -> u64 {
        let (kind, index) = match self {
            Operation::Accept => (1u64, 0),
            Operation::Receive(i) => (2, i),
            Operation::Send(i) => (3, i),
            Operation::Bell => (4, 0),
            Operation::Tick => (5, 0),
            Operation::Signal => (6, 0),
            Operation::Cancel => (7, 0),
            Operation::Nap => (8, 0),
            Operation::Deadline => (9, 0),
            Operation::DiskWrite => (10, 0),
            Operation::DiskSync => (11, 0),
            Operation::BusAccept => (12, 0),
            Operation::BusRead(i) => (13, i),
            Operation::BusWrite(i) => (14, i),
            Operation::BusTick => (15, 0),
            Operation::MoveRead(i) => (16, i),
            Operation::MoveWrite(i) => (17, i),
            Operation::PeerEnded(i) => (18, i),
        };
        kind << 32 | index as u64
    }

    fn decode(bits: u64) -> Operation {
        let index = bits as u32;
        match bits >> 32 {
            1 => Operation::Accept,
            2 => Operation::Receive(index),
            3 => Operation::Send(index),
            4 => Operation::Bell,
            5 => Operation::Tick,
            6 => Operation::Signal,
            7 => Operation::Cancel,
            8 => Operation::Nap,
            9 => Operation::Deadline,
            10 => Operation::DiskWrite,
            11 => Operation::DiskSync,
            12 => Operation::BusAccept,
            13 => Operation::BusRead(index),
            14 => Operation::BusWrite(index),
            15 => Operation::BusTick,
            16 => Operation::MoveRead(index),
            17 => Operation::MoveWrite(index),
            18 => Operation::PeerEnded(index),
            kind => unreachable!("a completion of a kind this ring never submits: {kind}"),
        }
    }
}

/// One finished (or, for multishot operations, one more) result.
#[derive(Clone, Copy, Debug)]
pub struct Completion {
    pub operation: Operation,
    /// Bytes moved or a descriptor when >= 0, else a negated errno.
    pub result: i32,
    /// The receive buffer that the bytes lie in, if any; goes back with `recycle`.
    pub buffer: Option<u16>,
    /// A multishot operation goes on; without it, a receive has to be submitted again.
    pub more: bool,
}

/// What a send does when its socket is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Patience {
    /// Completes at once: with what the socket has taken, or with EAGAIN.
    None,
    /// Waits until the socket has taken everything.
    Waits,
}

impl Patience {
    fn flags(self) -> i32 {
        let flags = match self {
            Patience::None => libc::MSG_DONTWAIT,
            Patience::Waits => libc::MSG_WAITALL,
        };
        flags | libc::MSG_NOSIGNAL
    }
}

/// The client ring of one core.
pub struct ClientRing {
    ring: IoUring,
    /// Entries that have found no room in the submission queue, in their order.
    waiting: VecDeque<squeue::Entry>,
    buffers: ReceiveBuffers,
    /// The descriptors given to `watch`, so that `reap` can renew their polls.
    watched: Vec<(Operation, RawFd)>,
    tick: Box<Timespec>,
    nap: Box<Timespec>,
    deadline: Box<Timespec>,
    bus_tick: Box<Timespec>,
}

impl ClientRing {
    /// Sets the ring up on the calling thread, which becomes its only user.
    ///
    /// # Errors
    /// What the kernel says when io_uring is forbidden, too old or short of memory (see `preflight`).
    pub fn new() -> io::Result<ClientRing> {
        let ring = IoUring::builder()
            .setup_single_issuer()
            .setup_defer_taskrun()
            .setup_submit_all()
            .setup_cqsize(COMPLETION_ENTRIES)
            .build(SUBMISSION_ENTRIES)?;
        let buffers = ReceiveBuffers::register(&ring)?;
        let timer = Box::<Timespec>::default;
        Ok(ClientRing {
            ring,
            waiting: VecDeque::new(),
            buffers,
            watched: Vec::new(),
            tick: timer(),
            nap: timer(),
            deadline: timer(),
            bus_tick: timer(),
        })
    }

    fn push(&mut self, entry: squeue::Entry) {
        if !(self.waiting.is_empty() && self.try_push(&entry)) {
            self.waiting.push_back(entry);
            self.push_waiting();
        }
    }

    /// Returns false if the submission queue is full.
    #[inline]
    fn try_push(&mut self, entry: &squeue::Entry) -> bool {
        // SAFETY: an entry points to memory of this ring, or to memory that the caller of an unsafe function has vouched for.
        unsafe { self.ring.submission().push(entry) }.is_ok()
    }

    /// Makes room for the entries that wait. If the kernel takes none, they wait for the next `enter`, which reports an
    /// error that lasts.
    #[cold]
    fn push_waiting(&mut self) {
        while let Some(entry) = self.waiting.pop_front() {
            if !(self.try_push(&entry) || self.ring.submit().is_ok() && self.try_push(&entry)) {
                return self.waiting.push_front(entry);
            }
        }
    }

    /// Receives into provided buffers until the peer closes, the buffers run out or it is cancelled.
    pub fn receive(&mut self, connection: u32, fd: RawFd) {
        let entry = opcode::RecvMulti::new(Fd(fd), BUFFER_GROUP);
        self.push(entry.build().user_data(Operation::Receive(connection).encode()));
    }

    /// Completes once with `PeerEnded` when the other side sends nothing more, or the socket is shut.
    pub fn await_end(&mut self, connection: u32, fd: RawFd) {
        let entry = opcode::PollAdd::new(Fd(fd), libc::POLLRDHUP as u32);
        self.push(entry.build().user_data(Operation::PeerEnded(connection).encode()));
    }

    /// Sends `bytes`.
    ///
    /// # Safety
    /// They must stay where they are until the completion.
    pub unsafe fn send(&mut self, connection: u32, fd: RawFd, bytes: &[u8], patience: Patience) {
        let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let entry = opcode::Send::new(Fd(fd), bytes.as_ptr(), length).flags(patience.flags());
        self.push(entry.build().user_data(Operation::Send(connection).encode()));
    }

    /// Sends the pieces that `message` names.
    ///
    /// # Safety
    /// The message and its pieces must stay where they are until the completion.
    pub unsafe fn send_vectored(
        &mut self,
        connection: u32,
        fd: RawFd,
        message: *const libc::msghdr,
        patience: Patience,
    ) {
        let entry = opcode::SendMsg::new(Fd(fd), message).flags(patience.flags() as u32);
        self.push(entry.build().user_data(Operation::Send(connection).encode()));
    }

    /// Writes `bytes` at `offset` of a file.
    ///
    /// # Safety
    /// They must stay where they are until the completion.
    pub unsafe fn write_file(&mut self, fd: RawFd, bytes: &[u8], offset: u64) {
        let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let entry = opcode::Write::new(Fd(fd), bytes.as_ptr(), length).offset(offset);
        self.push(entry.build().user_data(Operation::DiskWrite.encode()));
    }

    /// Brings a file's data, and its length, to the disk.
    pub fn sync_file(&mut self, fd: RawFd) {
        let entry = opcode::Fsync::new(Fd(fd)).flags(FsyncFlags::DATASYNC);
        self.push(entry.build().user_data(Operation::DiskSync.encode()));
    }

    /// Stops a multishot operation; it completes with ECANCELED.
    pub fn cancel(&mut self, operation: Operation) {
        let entry = opcode::AsyncCancel::new(operation.encode());
        self.push(entry.build().user_data(Operation::Cancel.encode()));
    }

    /// Completes with `operation` each time `fd` becomes readable. `fd` must stay open as long as the ring is used.
    ///
    /// The kernel ends a multishot poll whose completion finds the queue full. `reap` then submits it again.
    pub fn watch(&mut self, operation: Operation, fd: RawFd) {
        assert!(operation.is_watch());
        self.watched.push((operation, fd));
        self.submit_watch(operation, fd);
    }

    fn submit_watch(&mut self, operation: Operation, fd: RawFd) {
        let entry = opcode::PollAdd::new(Fd(fd), libc::POLLIN as u32).multi(true);
        self.push(entry.build().user_data(operation.encode()));
    }

    /// Completes once with `operation` when `fd` is readable, or broken.
    pub fn await_input(&mut self, operation: Operation, fd: RawFd) {
        let entry = opcode::PollAdd::new(Fd(fd), libc::POLLIN as u32);
        self.push(entry.build().user_data(operation.encode()));
    }

    /// Completes once with `operation` when `fd` is writable, or broken.
    pub fn await_room(&mut self, operation: Operation, fd: RawFd) {
        let entry = opcode::PollAdd::new(Fd(fd), libc::POLLOUT as u32);
        self.push(entry.build().user_data(operation.encode()));
    }

    /// Completes once with `BusTick` after `delay`.
    pub fn bus_tick_after(&mut self, delay: Duration) {
        *self.bus_tick = Timespec::from(delay);
        let entry = opcode::Timeout::new(&*self.bus_tick);
        self.push(entry.build().user_data(Operation::BusTick.encode()));
    }

    /// Completes once with `Tick` after `delay`.
    pub fn tick_after(&mut self, delay: Duration) {
        *self.tick = Timespec::from(delay);
        let entry = opcode::Timeout::new(&*self.tick);
        self.push(entry.build().user_data(Operation::Tick.encode()));
    }

    /// Completes once with `Nap` after `delay`.
    pub fn nap_after(&mut self, delay: Duration) {
        *self.nap = Timespec::from(delay);
        let entry = opcode::Timeout::new(&*self.nap);
        self.push(entry.build().user_data(Operation::Nap.encode()));
    }

    /// Completes once with `Deadline` after `delay`.
    pub fn deadline_after(&mut self, delay: Duration) {
        *self.deadline = Timespec::from(delay);
        let entry = opcode::Timeout::new(&*self.deadline);
        self.push(entry.build().user_data(Operation::Deadline.encode()));
    }

    /// Submits what is queued, lets the kernel do its deferred work, and waits for `want` completions: for as long as that
    /// takes, so there must be a timer in the ring.
    pub fn enter(&mut self, want: usize) -> io::Result<()> {
        const GETEVENTS: u32 = 1;
        if !self.waiting.is_empty() {
            self.push_waiting();
        }
        // What is waited for may be among the entries that have still no room.
        let want = if self.waiting.is_empty() { want } else { 0 };
        let queued = {
            let mut queue = self.ring.submission();
            queue.sync();
            queue.len() as u32
        };
        let submitter = self.ring.submitter();
        // SAFETY: no entry is submitted that `push` did not vouch for.
        let result = unsafe { submitter.enter::<libc::sigset_t>(queued, want as u32, GETEVENTS, None) };
        match result {
            Ok(_) => Ok(()),
            Err(error) => match error.raw_os_error() {
                // A signal came, or completions overflowed and must be reaped first.
                Some(libc::EINTR | libc::EBUSY | libc::EAGAIN) => Ok(()),
                _ => Err(error),
            },
        }
    }

    /// Moves what has completed into `into`.
    pub fn reap(&mut self, into: &mut Vec<Completion>) {
        let first = into.len();
        let mut has_watch_ended = false;
        for entry in self.ring.completion() {
            let (operation, more) = (Operation::decode(entry.user_data()), cqueue::more(entry.flags()));
            has_watch_ended |= !more && operation.is_watch();
            let buffer = cqueue::buffer_select(entry.flags());
            into.push(Completion { operation, result: entry.result(), buffer, more });
        }
        if has_watch_ended {
            self.renew_watches(&into[first..]);
        }
    }

    /// Submits each poll of `watch` again that has its last completion among `completions`.
    #[cold]
    fn renew_watches(&mut self, completions: &[Completion]) {
        for (operation, fd) in self.watched.clone() {
            if completions.iter().any(|completion| completion.operation == operation && !completion.more) {
                self.submit_watch(operation, fd);
            }
        }
    }

    /// The first `length` bytes of a receive buffer that a completion named.
    pub fn received(&self, buffer: u16, length: usize) -> &[u8] {
        self.buffers.bytes(buffer, length)
    }

    /// Gives a receive buffer back to the kernel.
    pub fn recycle(&mut self, buffer: u16) {
        self.buffers.recycle(buffer);
    }
}

/// The provided buffers: a table of entries that the kernel takes from the head of and we append to, and the
/// memory they point into. One anonymous mapping each, so that untouched buffers cost nothing.
struct ReceiveBuffers {
    entries: NonNull<BufRingEntry>,
    memory: NonNull<u8>,
    tail: u16,
}

impl ReceiveBuffers {
    fn register(ring: &IoUring) -> io::Result<ReceiveBuffers> {
        let table_bytes = RECEIVE_BUFFERS_COUNT as usize * size_of::<BufRingEntry>();
        let entries = map_anonymous(table_bytes)?.cast::<BufRingEntry>();
        let memory = map_anonymous(RECEIVE_BUFFERS_COUNT as usize * RECEIVE_BUFFER_BYTES)?;
        // SAFETY: both mappings are page-aligned, large enough, and live as long as the ring (they are never unmapped:
        // a core's ring ends with the process).
        unsafe {
            ring.submitter().register_buf_ring_with_flags(
                entries.as_ptr() as u64,
                RECEIVE_BUFFERS_COUNT,
                BUFFER_GROUP,
                0,
            )?;
        }
        let mut buffers = ReceiveBuffers { entries, memory, tail: 0 };
        for id in 0..RECEIVE_BUFFERS_COUNT {
            buffers.recycle(id);
        }
        Ok(buffers)
    }

    fn bytes(&self, buffer: u16, length: usize) -> &[u8] {
        assert!(buffer < RECEIVE_BUFFERS_COUNT && length <= RECEIVE_BUFFER_BYTES);
        // SAFETY: in range of the mapping (asserted); the kernel does not write to a buffer between the completion that
        // named it and `recycle`, which needs `&mut self` and so cannot happen while this slice lives.
        unsafe { std::slice::from_raw_parts(self.memory.as_ptr().add(buffer as usize * RECEIVE_BUFFER_BYTES), length) }
    }

    fn recycle(&mut self, buffer: u16) {
        assert!(buffer < RECEIVE_BUFFERS_COUNT);
        let position = (self.tail & (RECEIVE_BUFFERS_COUNT - 1)) as usize;
        // SAFETY: position and buffer are in range of the two mappings; entry 0's tail field is shared with the kernel,
        // which only reads it: it is written through an atomic, after the entry.
        unsafe {
            let entry = &mut *self.entries.as_ptr().add(position);
            entry.set_addr(self.memory.as_ptr().add(buffer as usize * RECEIVE_BUFFER_BYTES) as u64);
            entry.set_len(RECEIVE_BUFFER_BYTES as u32);
            entry.set_bid(buffer);
            self.tail = self.tail.wrapping_add(1);
            let tail = BufRingEntry::tail(self.entries.as_ptr()) as *const AtomicU16;
            (*tail).store(self.tail, Ordering::Release);
        }
    }
}

/// Maps memory for the rest of the process's life: the kernel may still use it while a ring is being closed.
fn map_anonymous(bytes: usize) -> io::Result<NonNull<u8>> {
    let mapping = Box::leak(Box::new(MmapMut::map_anon(bytes)?));
    Ok(NonNull::from(&mut mapping[..]).cast())
}

impl AsRawFd for ClientRing {
    fn as_raw_fd(&self) -> RawFd {
        self.ring.as_raw_fd()
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::unix::net::UnixStream;

    use super::*;

    /// Completions until one is as wanted.
    fn until(ring: &mut ClientRing, wanted: impl Fn(&Completion) -> bool) -> Vec<Completion> {
        let mut seen = Vec::new();
        ring.deadline_after(Duration::from_secs(10));
        while !seen.iter().any(&wanted) {
            assert!(!seen.iter().any(|one| one.operation == Operation::Deadline), "{seen:?}");
            ring.enter(1).unwrap();
            ring.reap(&mut seen);
        }
        seen
    }

    #[test]
    fn a_watch_outlives_a_full_completion_queue() {
        for operation in [Operation::Bell, Operation::Signal] {
            let mut ring = ClientRing::new().unwrap();
            let (mut ours, mut theirs) = UnixStream::pair().unwrap();
            ring.watch(operation, ours.as_raw_fd());
            (0..COMPLETION_ENTRIES).for_each(|_| ring.cancel(Operation::Nap));
            ring.enter(0).unwrap();
            theirs.write_all(b"1").unwrap();
            ring.enter(0).unwrap();
            let seen = until(&mut ring, |one| one.operation == operation);
            assert!(seen.iter().any(|one| one.operation == operation && !one.more), "the queue was not full");
            ours.read_exact(&mut [0]).unwrap();
            ring.enter(0).unwrap();
            theirs.write_all(b"2").unwrap();
            until(&mut ring, |one| one.operation == operation);
        }
    }

    #[test]
    fn the_end_of_a_unix_socket_is_told_where_the_receive_misses_it() {
        let mut ring = ClientRing::new().unwrap();
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        ring.receive(1, ours.as_raw_fd());
        ring.await_end(1, ours.as_raw_fd());
        ring.enter(0).unwrap();
        // Both come before the ring looks again, and wake the receive as one.
        theirs.write_all(b"last").unwrap();
        drop(theirs);
        let seen = until(&mut ring, |one| one.operation == Operation::PeerEnded(1));
        assert_eq!(seen.iter().find(|one| one.operation == Operation::Receive(1)).map(|one| one.result), Some(4));
        ring.receive(2, ours.as_raw_fd());
        until(&mut ring, |one| one.operation == Operation::Receive(2) && one.result == 0);
    }
}
