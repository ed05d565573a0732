//! The io_uring backend: one ring per core.
//!
//! Owns the ring, the provided receive buffers, and the encoding of an `Operation` in the 64 bits of an entry. Only the
//! thread that has created a ring may use it (`SINGLE_ISSUER`).
//!
//! With `DEFER_TASKRUN`, the kernel does its part of a completion only inside `io_uring_enter`. So arriving packets do
//! not interrupt the core, but each enter must ask for events (`GETEVENTS`), or nothing ever completes. Since Linux 6.13
//! one enter does only about 20 deferred completions, or as many as it waits for. The next enter does more, so a turn
//! may not see everything that has arrived.

use std::collections::VecDeque;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::RawFd;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use io_uring::types::{BufRingEntry, Fd, FsyncFlags, Timespec};
use io_uring::{IoUring, cqueue, opcode, squeue};
use memmap2::MmapMut;

use super::backend::{
    Backend, Completion, FileWrite, Operation, Outgoing, RECEIVE_BUFFER_BYTES, RECEIVE_BUFFERS_COUNT, SendMode, Timer,
};

/// Flags of `io_uring_enter`. Without the second, the kernel counts a sleeping core as waiting for a disk.
const GETEVENTS: u32 = 1;
const NO_IOWAIT: u32 = 1 << 7;
const BUFFER_GROUP: u16 = 0;
/// The kernel gets so many receive buffers at first. It uses them in turn, so each one that it gets becomes resident.
const FIRST_BUFFERS_COUNT: u16 = 16;
/// XFS writes on the core's thread unless it is told otherwise. Beyond this size, that costs more than waking a kernel thread.
const INLINE_WRITE_BYTES_MAX: usize = 32 << 10;
const SUBMISSION_ENTRIES: u32 = 1024;
const COMPLETION_ENTRIES: u32 = 8192;
/// The kernel's memory for one ring, rounded up: both queues and the table of buffers. Since Linux 6.14 it counts against
/// the limit of lockable memory, for all rings of a user together.
const RING_BYTES: usize = 256 * 1024;
/// The queues of a ring are resident even while its core rests. So only the first cores get the full size, and the others this
/// part of it. They are active only beside all the first ones, which leaves each a small share of the clients.
const FULL_RINGS_COUNT: usize = 8;
const SMALL_RING_DIVISOR: u32 = 4;
/// All timers, in the order of their declaration.
const TIMERS: [Timer; 8] = [
    Timer::Tick,
    Timer::Nap,
    Timer::Deadline,
    Timer::BusTick,
    Timer::Standby,
    Timer::Records,
    Timer::Append,
    Timer::Visits,
];

/// The ring of one core.
pub struct Ring {
    ring: IoUring,
    /// Entries that have found no room in the submission queue, in their order.
    waiting: VecDeque<squeue::Entry>,
    buffers: ReceiveBuffers,
    /// The descriptors given to `watch`, so that `reap` can renew their polls.
    watched: Vec<(Operation, RawFd)>,
    /// The delay of each timer. The kernel reads it when the entry is submitted.
    delays: Box<[Timespec; TIMERS.len()]>,
    enter_flags: u32,
    /// The length of the write under way, if it makes its bytes durable too.
    synced_write_bytes: Option<usize>,
}

impl Ring {
    /// Sets up the ring of the core with this index, on the calling thread, which becomes its only user.
    ///
    /// # Errors
    /// What the kernel says when io_uring is forbidden, too old or short of memory (see `preflight`).
    pub fn new(core_index: usize) -> io::Result<Ring> {
        let divisor = size_divisor(core_index);
        let ring = IoUring::builder()
            .setup_single_issuer()
            .setup_defer_taskrun()
            .setup_taskrun_flag()
            .setup_submit_all()
            .setup_cqsize(COMPLETION_ENTRIES / divisor)
            .build(SUBMISSION_ENTRIES / divisor)?;
        let buffers = ReceiveBuffers::register(&ring)?;
        Ok(Ring {
            ring,
            waiting: VecDeque::new(),
            buffers,
            watched: Vec::new(),
            delays: Box::default(),
            enter_flags: GETEVENTS | NO_IOWAIT,
            synced_write_bytes: None,
        })
    }

    /// Queues an entry. Nothing is submitted before `submit`: replies must not leave before the turn's envelopes.
    #[inline(always)]
    fn push(&mut self, entry: squeue::Entry) {
        if !(self.waiting.is_empty() && self.try_push(&entry)) {
            self.waiting.push_back(entry);
        }
    }

    /// Returns false if the submission queue is full.
    #[inline]
    fn try_push(&mut self, entry: &squeue::Entry) -> bool {
        // SAFETY: an entry points to memory of this ring, or to memory that the caller of an unsafe function has vouched for.
        unsafe { self.ring.submission().push(entry) }.is_ok()
    }

    /// Makes room for the entries that wait. If the kernel takes none, they wait for the next `submit`, which reports an
    /// error that lasts.
    #[cold]
    fn push_waiting(&mut self) {
        while let Some(entry) = self.waiting.pop_front() {
            if !(self.try_push(&entry) || self.ring.submit().is_ok() && self.try_push(&entry)) {
                return self.waiting.push_front(entry);
            }
        }
    }

    fn poll_once(&mut self, operation: Operation, fd: RawFd, events: i16) {
        self.push(opcode::PollAdd::new(Fd(fd), events as u32).build().user_data(encode(operation)));
    }

    /// The kernel ends a multishot poll whose completion finds the queue full. `reap` then submits it again.
    fn submit_watch(&mut self, operation: Operation, fd: RawFd) {
        let entry = opcode::PollAdd::new(Fd(fd), libc::POLLIN as u32).multi(true);
        self.push(entry.build().user_data(encode(operation)));
    }

    /// Does what the ring itself must do about the completions from `first` on. It provides more buffers, renews the polls of
    /// `watch`, and adds the `DiskSync` of a write that has made its bytes durable.
    #[inline(never)]
    fn review(&mut self, completions: &mut Vec<Completion>, first: usize) {
        for place in (first..completions.len()).rev() {
            let Completion { operation, result, more, .. } = completions[place];
            if result == -libc::ENOBUFS {
                self.buffers.provide_more();
            }
            if !more && let Some(&(_, fd)) = self.watched.iter().find(|(watched, _)| *watched == operation) {
                self.submit_watch(operation, fd);
            }
            if operation == Operation::DiskWrite
                && let Some(length) = self.synced_write_bytes.take()
            {
                let result = if usize::try_from(result) == Ok(length) { 0 } else { -libc::ECANCELED };
                let sync = Completion { operation: Operation::DiskSync, result, buffer: None, more: false };
                completions.insert(place + 1, sync);
            }
        }
    }
}

impl Backend for Ring {
    fn receive(&mut self, connection: u32, socket: RawFd) {
        let entry = opcode::RecvMulti::new(Fd(socket), BUFFER_GROUP);
        self.push(entry.build().user_data(encode(Operation::Receive(connection))));
    }

    fn receive_once(&mut self, connection: u32, socket: RawFd) {
        let entry = opcode::Recv::new(Fd(socket), std::ptr::null_mut(), RECEIVE_BUFFER_BYTES as u32);
        let entry = entry.buf_group(BUFFER_GROUP).build().flags(squeue::Flags::BUFFER_SELECT);
        self.push(entry.user_data(encode(Operation::Receive(connection))));
    }

    unsafe fn receive_into(&mut self, connection: u32, socket: RawFd, into: &mut [MaybeUninit<u8>]) {
        let length = u32::try_from(into.len()).unwrap_or(u32::MAX);
        let entry = opcode::Recv::new(Fd(socket), into.as_mut_ptr().cast(), length);
        self.push(entry.build().user_data(encode(Operation::Receive(connection))));
    }

    /// In Linux 6.17 and 6.18, a receive on a Unix socket can miss the end of the stream if it comes right after the
    /// last bytes. A receive that begins later finds it. This poll costs nothing per request.
    fn await_end(&mut self, connection: u32, socket: RawFd) {
        self.poll_once(Operation::PeerEnded(connection), socket, libc::POLLRDHUP);
    }

    #[inline]
    fn received(&self, buffer: u16, length: usize) -> &[u8] {
        self.buffers.bytes(buffer, length)
    }

    #[inline]
    fn recycle(&mut self, buffer: u16) {
        self.buffers.recycle(buffer);
    }

    fn release_buffers(&mut self) {
        let bytes = usize::from(RECEIVE_BUFFERS_COUNT) * RECEIVE_BUFFER_BYTES;
        // SAFETY: this is the whole mapping, and nothing borrows it. The kernel knows the buffers only by their addresses.
        unsafe { libc::madvise(self.buffers.memory.as_ptr().cast(), bytes, libc::MADV_DONTNEED) };
    }

    #[inline]
    unsafe fn send(&mut self, connection: u32, socket: RawFd, bytes: Outgoing<'_>, mode: SendMode) {
        let flags = match mode {
            SendMode::NonBlocking => libc::MSG_NOSIGNAL | libc::MSG_DONTWAIT,
            SendMode::WaitForRoom => libc::MSG_NOSIGNAL | libc::MSG_WAITALL,
        };
        let entry = match bytes {
            Outgoing::One(bytes) => {
                let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
                opcode::Send::new(Fd(socket), bytes.as_ptr(), length).flags(flags).build()
            }
            Outgoing::Many(message) => opcode::SendMsg::new(Fd(socket), message).flags(flags as u32).build(),
        };
        self.push(entry.user_data(encode(Operation::Send(connection))));
    }

    /// A linked fsync would go from the kernel's thread to the core and back. `RWF_DSYNC` saves these two wake-ups.
    unsafe fn write_file(&mut self, FileWrite { file, pieces, offset, then_sync }: FileWrite) {
        let write = opcode::Writev::new(Fd(file), pieces.cast(), pieces.len() as u32).offset(offset);
        // SAFETY: the caller keeps the list in place.
        let bytes: usize = unsafe { &*pieces }.iter().map(|piece| piece.iov_len).sum();
        let entry = match then_sync {
            // Without `ASYNC`, XFS would write at once, and wait for the disk on the core's thread.
            true => write.rw_flags(libc::RWF_DSYNC).build().flags(squeue::Flags::ASYNC),
            false if bytes > INLINE_WRITE_BYTES_MAX => write.build().flags(squeue::Flags::ASYNC),
            false => write.build(),
        };
        self.synced_write_bytes = then_sync.then_some(bytes);
        self.push(entry.user_data(encode(Operation::DiskWrite)));
    }

    fn sync_file(&mut self, file: RawFd) {
        let entry = opcode::Fsync::new(Fd(file)).flags(FsyncFlags::DATASYNC);
        self.push(entry.build().user_data(encode(Operation::DiskSync)));
    }

    fn watch(&mut self, operation: Operation, descriptor: RawFd) {
        assert!(is_watch(operation));
        self.watched.push((operation, descriptor));
        self.submit_watch(operation, descriptor);
    }

    fn await_input(&mut self, operation: Operation, descriptor: RawFd) {
        self.poll_once(operation, descriptor, libc::POLLIN);
    }

    fn await_room(&mut self, operation: Operation, descriptor: RawFd) {
        self.poll_once(operation, descriptor, libc::POLLOUT);
    }

    fn start_timer(&mut self, timer: Timer, delay: Duration) {
        self.delays[timer as usize] = Timespec::from(delay);
        let entry = opcode::Timeout::new(&self.delays[timer as usize]);
        self.push(entry.build().user_data(encode(Operation::Timer(timer))));
    }

    fn cancel(&mut self, operation: Operation) {
        let entry = opcode::AsyncCancel::new(encode(operation));
        self.push(entry.build().user_data(encode(Operation::Cancel)));
    }

    fn submit(&mut self, want: usize) -> io::Result<()> {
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
        let result = unsafe { submitter.enter::<libc::sigset_t>(queued, want as u32, self.enter_flags, None) };
        match result {
            Ok(_) => Ok(()),
            Err(error) => match error.raw_os_error() {
                // A signal came, or completions overflowed and must be reaped first.
                Some(libc::EINTR | libc::EBUSY | libc::EAGAIN) => Ok(()),
                // Linux before 6.15 does not know `NO_IOWAIT`.
                Some(libc::EINVAL) if self.enter_flags != GETEVENTS => {
                    self.enter_flags = GETEVENTS;
                    self.submit(want)
                }
                _ => Err(error),
            },
        }
    }

    #[inline]
    fn may_have_completions(&mut self) -> bool {
        let has_deferred = self.ring.submission().taskrun();
        has_deferred || !self.ring.completion().is_empty()
    }

    fn reap(&mut self, into: &mut Vec<Completion>) {
        let first = into.len();
        let mut needs_review = false;
        for entry in self.ring.completion() {
            let (operation, result, flags) = (decode(entry.user_data()), entry.result(), entry.flags());
            needs_review |= result < 0 || !matches!(operation, Operation::Receive(_) | Operation::Send(_));
            into.push(Completion {
                operation,
                result,
                buffer: cqueue::buffer_select(flags),
                more: cqueue::more(flags),
            });
        }
        if needs_review {
            self.review(into, first);
        }
    }
}

/// The kernel's memory for the rings of so many cores.
pub fn rings_bytes(cores_count: usize) -> usize {
    (0..cores_count).map(|index| RING_BYTES / size_divisor(index) as usize).sum()
}

fn size_divisor(core_index: usize) -> u32 {
    if core_index < FULL_RINGS_COUNT { 1 } else { SMALL_RING_DIVISOR }
}

/// Makes each system call of io_uring with arguments that the kernel refuses. Only a seccomp filter reacts to them.
pub fn make_empty_calls() {
    const NONE: libc::c_long = 0;
    for number in [libc::SYS_io_uring_setup, libc::SYS_io_uring_enter, libc::SYS_io_uring_register] {
        // SAFETY: -1 is neither a size nor a descriptor, and all addresses are null.
        unsafe { libc::syscall(number, NONE - 1, NONE, NONE, NONE, NONE, NONE) };
    }
}

/// Whether `operation` is started with `watch`.
const fn is_watch(operation: Operation) -> bool {
    matches!(operation, Operation::Wake | Operation::Signal)
}

/// The kind of the operation in the upper half, and its index in the lower half.
#[inline(always)]
const fn encode(operation: Operation) -> u64 {
    let (kind, index) = match operation {
        Operation::Accept => (1u64, 0),
        Operation::Receive(index) => (2, index),
        Operation::PeerEnded(index) => (3, index),
        Operation::Send(index) => (4, index),
        Operation::Wake => (5, 0),
        Operation::Signal => (6, 0),
        Operation::Cancel => (7, 0),
        Operation::DiskWrite => (8, 0),
        Operation::DiskSync => (9, 0),
        Operation::BusAccept => (10, 0),
        Operation::BusRead(index) => (11, index),
        Operation::BusWrite(index) => (12, index),
        Operation::MoveRead(index) => (13, index),
        Operation::MoveWrite(index) => (14, index),
        Operation::Timer(timer) => (15, timer as u32),
        Operation::SearchRead(index) => (16, index),
        Operation::SearchWrite(index) => (17, index),
    };
    kind << 32 | index as u64
}

#[inline]
fn decode(bits: u64) -> Operation {
    let index = bits as u32;
    match bits >> 32 {
        1 => Operation::Accept,
        2 => Operation::Receive(index),
        3 => Operation::PeerEnded(index),
        4 => Operation::Send(index),
        5 => Operation::Wake,
        6 => Operation::Signal,
        7 => Operation::Cancel,
        8 => Operation::DiskWrite,
        9 => Operation::DiskSync,
        10 => Operation::BusAccept,
        11 => Operation::BusRead(index),
        12 => Operation::BusWrite(index),
        13 => Operation::MoveRead(index),
        14 => Operation::MoveWrite(index),
        15 => Operation::Timer(TIMERS[index as usize]),
        16 => Operation::SearchRead(index),
        17 => Operation::SearchWrite(index),
        kind => unreachable!("a completion of a kind this ring never submits: {kind}"),
    }
}

/// The provided buffers: a table of entries that the kernel takes from the head of and we append to, and the
/// memory they point into. One anonymous mapping each, so that untouched buffers cost nothing.
struct ReceiveBuffers {
    entries: NonNull<BufRingEntry>,
    memory: NonNull<u8>,
    tail: u16,
    /// How many buffers have been given to the kernel at least once.
    provided_count: u16,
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
        let mut buffers = ReceiveBuffers { entries, memory, tail: 0, provided_count: 0 };
        buffers.provide_more();
        Ok(buffers)
    }

    /// Doubles the buffers that the kernel has, up to `RECEIVE_BUFFERS_COUNT`.
    #[cold]
    fn provide_more(&mut self) {
        let count = (2 * self.provided_count).clamp(FIRST_BUFFERS_COUNT, RECEIVE_BUFFERS_COUNT);
        (std::mem::replace(&mut self.provided_count, count)..count).for_each(|buffer| self.recycle(buffer));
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

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::fd::AsRawFd;
    use std::os::unix::net::UnixStream;

    use super::*;

    /// Completions until one is as wanted.
    fn until(ring: &mut Ring, wanted: impl Fn(&Completion) -> bool) -> Vec<Completion> {
        let mut seen = Vec::new();
        ring.start_timer(Timer::Deadline, Duration::from_secs(10));
        while !seen.iter().any(&wanted) {
            assert!(!seen.iter().any(|one| one.operation == Operation::Timer(Timer::Deadline)), "{seen:?}");
            ring.submit(1).unwrap();
            ring.reap(&mut seen);
        }
        seen
    }

    #[test]
    fn a_deferred_completion_shows_without_a_system_call() {
        let mut ring = Ring::new(0).unwrap();
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        ring.receive(1, ours.as_raw_fd());
        ring.submit(0).unwrap();
        assert!(!ring.may_have_completions());
        theirs.write_all(b"1").unwrap();
        assert!(ring.may_have_completions());
    }

    #[test]
    fn a_small_ring_loses_none_of_more_operations_than_its_queues_hold() {
        let mut ring = Ring::new(FULL_RINGS_COUNT).unwrap();
        (0..COMPLETION_ENTRIES).for_each(|_| ring.cancel(Operation::Accept));
        ring.start_timer(Timer::Nap, Duration::ZERO);
        let seen = until(&mut ring, |one| one.operation == Operation::Timer(Timer::Nap));
        assert_eq!(seen.iter().filter(|one| one.operation == Operation::Cancel).count(), COMPLETION_ENTRIES as usize);
    }

    #[test]
    fn released_buffers_receive_again() {
        let mut ring = Ring::new(0).unwrap();
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        for byte in 1..=2 * FIRST_BUFFERS_COUNT as u8 {
            theirs.write_all(&[byte]).unwrap();
            ring.receive_once(1, ours.as_raw_fd());
            let buffer = until(&mut ring, |one| one.buffer.is_some()).iter().find_map(|one| one.buffer).unwrap();
            assert_eq!(ring.received(buffer, 1), [byte]);
            ring.recycle(buffer);
            ring.release_buffers();
            assert_eq!(ring.received(buffer, 1), [0]);
        }
    }

    #[test]
    fn a_watch_outlives_a_full_completion_queue() {
        for operation in [Operation::Wake, Operation::Signal] {
            let mut ring = Ring::new(0).unwrap();
            let (mut ours, mut theirs) = UnixStream::pair().unwrap();
            ring.watch(operation, ours.as_raw_fd());
            (0..COMPLETION_ENTRIES).for_each(|_| ring.cancel(Operation::Accept));
            ring.submit(0).unwrap();
            theirs.write_all(b"1").unwrap();
            ring.submit(0).unwrap();
            let seen = until(&mut ring, |one| one.operation == operation);
            assert!(seen.iter().any(|one| one.operation == operation && !one.more), "the queue was not full");
            ours.read_exact(&mut [0]).unwrap();
            ring.submit(0).unwrap();
            theirs.write_all(b"2").unwrap();
            until(&mut ring, |one| one.operation == operation);
        }
    }

    #[test]
    fn the_end_of_a_unix_socket_is_told_where_the_receive_misses_it() {
        let mut ring = Ring::new(0).unwrap();
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        ring.receive(1, ours.as_raw_fd());
        ring.await_end(1, ours.as_raw_fd());
        ring.submit(0).unwrap();
        // Both come before the ring looks again, and wake the receive as one.
        theirs.write_all(b"last").unwrap();
        drop(theirs);
        let seen = until(&mut ring, |one| one.operation == Operation::PeerEnded(1));
        assert_eq!(seen.iter().find(|one| one.operation == Operation::Receive(1)).map(|one| one.result), Some(4));
        ring.receive(2, ours.as_raw_fd());
        until(&mut ring, |one| one.operation == Operation::Receive(2) && one.result == 0);
    }
}
