//! Calls for all kinds of descriptors, and the waits for them.

use std::ffi::{c_int, c_uint, c_ulong, c_void};

use libc::{POLLIN, POLLOUT, epoll_event, iovec, pollfd};
use nix::errno::Errno;

use super::{bytes, bytes_mut, call, call_blocking, files, items_mut, joined, length, number, status};
use crate::linux::descriptors::Object;
use crate::linux::kernel::{self, Kernel, Result};
use crate::linux::scheduler::{self, Wait};

replace! {
    fn read(descriptor: c_int, into: *mut c_void, count: usize) -> isize {
        length(call_blocking(descriptor, POLLIN, 0, |kernel| kernel.read(descriptor, unsafe { bytes_mut(into, count) })))
    }

    fn write(descriptor: c_int, from: *const c_void, count: usize) -> isize {
        length(write_bytes(descriptor, unsafe { bytes(from, count) }))
    }

    fn writev(descriptor: c_int, pieces: *const iovec, count: c_int) -> isize {
        length(write_bytes(descriptor, &unsafe { joined(pieces, count as usize) }))
    }

    fn close(descriptor: c_int) -> c_int {
        kernel::with(|kernel| kernel.note_use_of(descriptor, true));
        status(call(|kernel| kernel.close(kernel.process_id(), descriptor)))
    }

    fn dup(descriptor: c_int) -> c_int {
        number(call(|kernel| kernel.duplicate(descriptor)))
    }

    fn fcntl(descriptor: c_int, command: c_int, argument: usize) -> c_int {
        // Debug builds ask with F_GETFD before each close. That must take no time, or their runs would be other ones.
        number(kernel::with(|kernel| {
            let is_nonblocking = &mut kernel.description(descriptor)?.is_nonblocking;
            match command {
                libc::F_GETFD | libc::F_SETFD => {}
                libc::F_DUPFD_CLOEXEC => return kernel.duplicate(descriptor),
                libc::F_GETFL => return Ok(libc::O_RDWR | if *is_nonblocking { libc::O_NONBLOCK } else { 0 }),
                libc::F_SETFL => *is_nonblocking = argument as c_int & libc::O_NONBLOCK != 0,
                libc::F_OFD_SETLK | libc::F_OFD_GETLK => {
                    lock_bytes(kernel, descriptor, command, unsafe { &mut *(argument as *mut libc::flock) })?
                }
                _ => panic!("fcntl {command} is not simulated"),
            }
            Ok(0)
        }))
    }

    fn ioctl(descriptor: c_int, request: c_ulong, argument: *mut c_int) -> c_int {
        status(call(|kernel| match request {
            libc::FIONBIO => kernel.description(descriptor).map(|one| one.is_nonblocking = unsafe { *argument } != 0),
            libc::TIOCOUTQ => {
                kernel.socket_id(descriptor).map(|id| unsafe { *argument = kernel.unread_bytes(id) as c_int })
            }
            libc::FIONREAD => {
                kernel.socket_id(descriptor).map(|id| unsafe { *argument = kernel.received_bytes(id) as c_int })
            }
            _ => Err(Errno::ENOTTY),
        }))
    }

    fn isatty(_descriptor: c_int) -> c_int {
        Errno::ENOTTY.set();
        0
    }

    fn eventfd(value: c_uint, flags: c_int) -> c_int {
        let counter = Object::Counter { value: value.into(), writes_count: 0 };
        number(call(|kernel| Ok(kernel.open(counter, flags & libc::EFD_NONBLOCK != 0))))
    }

    fn signalfd(_descriptor: c_int, _signals: *const libc::sigset_t, flags: c_int) -> c_int {
        number(call(|kernel| Ok(kernel.open(Object::Signals, flags & libc::SFD_NONBLOCK != 0))))
    }

    fn poll(entries: *mut pollfd, count: libc::nfds_t, timeout_ms: c_int) -> c_int {
        let entries = || unsafe { items_mut(entries, count as usize) };
        let wanted = || entries().iter().map(|entry| (entry.fd, entry.events)).collect();
        number(wait_for_events(timeout_ms, wanted, |kernel| {
            entries().iter_mut().for_each(|entry| entry.revents = kernel.poll(kernel.process_id(), entry.fd, entry.events));
            Ok(entries().iter().filter(|entry| entry.revents != 0).count())
        }))
    }

    fn epoll_create1(_flags: c_int) -> c_int {
        number(call(|kernel| Ok(kernel.open(Object::Epoll(Vec::new()), false))))
    }

    fn epoll_ctl(epoll: c_int, operation: c_int, descriptor: c_int, event: *mut epoll_event) -> c_int {
        status(call(|kernel| kernel.control_epoll(epoll, operation, descriptor, unsafe { event.as_ref() }.copied())))
    }

    fn epoll_wait(epoll: c_int, into: *mut epoll_event, count: c_int, timeout_ms: c_int) -> c_int {
        let into = unsafe { items_mut(into, count as usize) };
        number(wait_for_events(timeout_ms, || vec![(epoll, POLLIN)], |kernel| kernel.take_epoll_events(epoll, into)))
    }
}

fn write_bytes(descriptor: c_int, bytes: &[u8]) -> Result<usize> {
    if [libc::STDOUT_FILENO, libc::STDERR_FILENO].contains(&descriptor) {
        // All processes share Rust's locks of these streams, so no other thread may run here.
        kernel::with(|kernel| kernel.write_output(bytes));
        return Ok(bytes.len());
    }
    files::delay_write(descriptor);
    call_blocking(descriptor, POLLOUT, 0, |kernel| kernel.write(descriptor, bytes))
}

/// Waits until `collect` finds events, and returns how many. A negative `timeout_ms` is no limit.
fn wait_for_events(
    timeout_ms: c_int,
    wanted: impl Fn() -> Vec<(c_int, i16)>,
    mut collect: impl FnMut(&mut Kernel) -> Result<usize>,
) -> Result<c_int> {
    scheduler::enter();
    let deadline_ns = u64::try_from(timeout_ms).ok().map(|timeout_ms| scheduler::deadline_in(timeout_ms * 1_000_000));
    loop {
        match kernel::with(&mut collect)? {
            0 if !scheduler::has_passed(deadline_ns) => scheduler::wait(deadline_ns, || Wait::Descriptors(wanted())),
            count => return Ok(count as c_int),
        }
    }
}

/// Sets, removes or looks for the locks of open file descriptions. Only shared locks of one byte are simulated.
fn lock_bytes(
    kernel: &mut kernel::Kernel,
    descriptor: c_int,
    command: c_int,
    range: &mut libc::flock,
) -> kernel::Result<()> {
    let (id, inode) = (kernel.description_id(descriptor)?, kernel.open_file(descriptor)?.inode);
    let (locks, bytes) = (&mut kernel.files().byte_locks, range.l_start..range.l_start + range.l_len);
    match (command, c_int::from(range.l_type), range.l_len) {
        (libc::F_OFD_SETLK, libc::F_RDLCK, 1) => _ = locks.insert((id, inode, bytes.start)),
        (libc::F_OFD_SETLK, libc::F_UNLCK, 1) => _ = locks.remove(&(id, inode, bytes.start)),
        (libc::F_OFD_GETLK, libc::F_WRLCK, _) => {
            let is_locked = locks.iter().any(|lock| lock.0 != id && lock.1 == inode && bytes.contains(&lock.2));
            range.l_type = if is_locked { libc::F_RDLCK } else { libc::F_UNLCK } as libc::c_short;
        }
        _ => panic!("this lock is not simulated"),
    }
    Ok(())
}
