//! The functions of the C library that the simulation replaces. These files only translate arguments and results.
//!
//! `nm -D --undefined-only target/debug/slotcore` lists what the program imports. Memory, mathematics and signal masks
//! stay real. Every `unsafe` block here relies on the same fact: the caller keeps to the contract of the C function.

/// Defines functions of the C library. For a thread outside of the simulation, they call the real ones.
///
/// A function with variable arguments is declared with all that it may get. That is the same call on x86-64 and Arm64.
macro_rules! replace {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty $body:block)*) => {$(
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: $type),*) -> $result {
            static REAL: std::sync::atomic::AtomicUsize = std::sync::atomic::AtomicUsize::new(0);
            if crate::linux::kernel::is_simulated() {
                $body
            } else {
                let address = super::real_address(&REAL, concat!(stringify!($name), "\0"));
                unsafe { std::mem::transmute::<usize, unsafe extern "C" fn($($type),*) -> $result>(address)($($argument),*) }
            }
        }
    )*};
}

mod descriptors;
mod files;
mod sockets;
mod system;
mod threads;

use std::ffi::{CStr, c_char, c_void};
use std::os::fd::RawFd;
use std::sync::atomic::{AtomicUsize, Ordering};

use nix::errno::Errno;

use super::descriptors::Object;
use super::kernel::{self, Kernel, Result};
use super::scheduler::{self, Wait};

/// The address of the function `name`, which ends with a zero byte, in the real library.
fn real_address(known: &AtomicUsize, name: &str) -> usize {
    if known.load(Ordering::Relaxed) == 0 {
        known.store(unsafe { libc::dlsym(libc::RTLD_NEXT, name.as_ptr().cast()) } as usize, Ordering::Relaxed);
    }
    known.load(Ordering::Relaxed)
}

/// Makes a system call that never waits.
fn call<T>(work: impl FnOnce(&mut Kernel) -> Result<T>) -> Result<T> {
    scheduler::enter();
    kernel::with(work)
}

/// Makes a system call that waits for `events` of `descriptor` as long as `attempt` gives EAGAIN, unless the
/// descriptor or `flags` say that it must not.
fn call_blocking<T>(
    descriptor: RawFd,
    events: i16,
    flags: i32,
    mut attempt: impl FnMut(&mut Kernel) -> Result<T>,
) -> Result<T> {
    let timeout_ns = call(|kernel| Ok(timeout_ns(kernel, descriptor, events)))?;
    let deadline_ns = if flags & libc::MSG_DONTWAIT == 0 { timeout_ns } else { Some(0) }.map(scheduler::deadline_in);
    loop {
        match kernel::with(&mut attempt) {
            Err(Errno::EAGAIN) if !scheduler::has_passed(deadline_ns) => {
                scheduler::wait(deadline_ns, || Wait::Descriptors(vec![(descriptor, events)]));
            }
            result => return result,
        }
    }
}

/// How long a call may wait for `events` of `descriptor`. `None` is no limit.
fn timeout_ns(kernel: &mut Kernel, descriptor: RawFd, events: i16) -> Option<u64> {
    let description = kernel.description(descriptor).ok()?;
    match description.object {
        _ if description.is_nonblocking => Some(0),
        Object::Socket(socket) if events == libc::POLLIN => kernel.sockets[socket].receive_timeout_ns,
        Object::Socket(socket) => kernel.sockets[socket].send_timeout_ns,
        _ => None,
    }
}

/// The return value of a function that gives a number, or -1 and `errno`.
fn number<T: From<i8>>(result: Result<T>) -> T {
    result.unwrap_or_else(|error| {
        error.set();
        T::from(-1)
    })
}

fn status(result: Result<()>) -> i32 {
    number(result.map(|()| 0))
}

fn length(result: Result<usize>) -> isize {
    number(result.map(usize::cast_signed))
}

fn pointer<T>(result: Result<*mut T>) -> *mut T {
    result.inspect_err(|error| error.set()).unwrap_or(std::ptr::null_mut())
}

unsafe fn text<'a>(text: *const c_char) -> &'a [u8] {
    unsafe { CStr::from_ptr(text) }.to_bytes()
}

unsafe fn items<'a, T>(first: *const T, count: usize) -> &'a [T] {
    if count == 0 { &[] } else { unsafe { std::slice::from_raw_parts(first, count) } }
}

unsafe fn items_mut<'a, T>(first: *mut T, count: usize) -> &'a mut [T] {
    if count == 0 { &mut [] } else { unsafe { std::slice::from_raw_parts_mut(first, count) } }
}

unsafe fn bytes<'a>(first: *const c_void, count: usize) -> &'a [u8] {
    unsafe { items(first.cast(), count) }
}

unsafe fn bytes_mut<'a>(first: *mut c_void, count: usize) -> &'a mut [u8] {
    unsafe { items_mut(first.cast(), count) }
}

/// The bytes of all `pieces` in a row.
unsafe fn joined(pieces: *const libc::iovec, count: usize) -> Vec<u8> {
    let pieces = unsafe { items(pieces, count) }.iter().map(|piece| unsafe { bytes(piece.iov_base, piece.iov_len) });
    pieces.collect::<Vec<_>>().concat()
}

fn nanoseconds(time: &libc::timespec) -> u64 {
    time.tv_sec.cast_unsigned().saturating_mul(1_000_000_000).saturating_add(time.tv_nsec.cast_unsigned())
}
