//! Sockets and the look-up of names.

use std::ffi::{c_char, c_int, c_void};
use std::net::{Ipv4Addr, SocketAddrV4};

use libc::{POLLIN, POLLOUT, addrinfo, sockaddr, sockaddr_in, socklen_t};
use nix::errno::Errno;

use super::{bytes, bytes_mut, call, call_blocking, joined, length, number, status, text};
use crate::linux::descriptors::Object;
use crate::linux::kernel::{self, Kernel, Result};

/// What `getaddrinfo` returns.
#[repr(C)]
struct Answer {
    head: addrinfo,
    address: sockaddr_in,
}

replace! {
    fn socket(domain: c_int, kind: c_int, _protocol: c_int) -> c_int {
        number(call(|kernel| {
            if domain != libc::AF_INET || kind & 0xf != libc::SOCK_STREAM {
                return Err(Errno::EAFNOSUPPORT);
            }
            let socket = kernel.add_socket(kernel.process_id());
            Ok(kernel.open(Object::Socket(socket), kind & libc::SOCK_NONBLOCK != 0))
        }))
    }

    fn bind(descriptor: c_int, address: *const sockaddr, _length: socklen_t) -> c_int {
        status(on_socket(descriptor, |kernel, socket| kernel.bind(socket, unsafe { read_address(address) })))
    }

    fn listen(descriptor: c_int, _backlog: c_int) -> c_int {
        status(on_socket(descriptor, Kernel::listen))
    }

    fn accept4(descriptor: c_int, address: *mut sockaddr, length: *mut socklen_t, flags: c_int) -> c_int {
        number(call_blocking(descriptor, POLLIN, 0, |kernel| {
            let socket = kernel.socket_id(descriptor).and_then(|listener| kernel.accept(listener))?;
            unsafe { write_address(kernel.sockets[socket].remote.expect("a peer"), address, length) };
            Ok(kernel.open(Object::Socket(socket), flags & libc::SOCK_NONBLOCK != 0))
        }))
    }

    fn connect(descriptor: c_int, address: *const sockaddr, _length: socklen_t) -> c_int {
        let begun = on_socket(descriptor, |kernel, socket| kernel.connect(socket, unsafe { read_address(address) }).map(|()| socket));
        let outcome = begun.and_then(|socket| {
            call_blocking(descriptor, POLLOUT, 0, |kernel| match kernel.socket_events(socket) {
                0 => Err(Errno::EAGAIN),
                _ => kernel.take_socket_error(socket).map_or(Ok(()), Err),
            })
        });
        status(outcome.map_err(|error| if error == Errno::EAGAIN { Errno::EINPROGRESS } else { error }))
    }

    fn send(descriptor: c_int, from: *const c_void, count: usize, flags: c_int) -> isize {
        length(send_bytes(descriptor, unsafe { bytes(from, count) }, flags))
    }

    fn sendmsg(descriptor: c_int, message: *const libc::msghdr, flags: c_int) -> isize {
        length(send_bytes(descriptor, &unsafe { joined((*message).msg_iov, (*message).msg_iovlen) }, flags))
    }

    fn recv(descriptor: c_int, into: *mut c_void, count: usize, flags: c_int) -> isize {
        length(call_blocking(descriptor, POLLIN, flags, |kernel| {
            let socket = kernel.socket_id(descriptor)?;
            kernel.receive(socket, unsafe { bytes_mut(into, count) }, flags & libc::MSG_PEEK != 0)
        }))
    }

    fn shutdown(descriptor: c_int, how: c_int) -> c_int {
        status(on_socket(descriptor, |kernel, socket| kernel.shut_down(socket, how != libc::SHUT_WR, how != libc::SHUT_RD)))
    }

    fn getsockname(descriptor: c_int, into: *mut sockaddr, length: *mut socklen_t) -> c_int {
        let address = on_socket(descriptor, |kernel, socket| Ok(kernel.sockets[socket].local));
        status(address.map(|address| unsafe { write_address(address, into, length) }))
    }

    fn getpeername(descriptor: c_int, into: *mut sockaddr, length: *mut socklen_t) -> c_int {
        let address = on_socket(descriptor, |kernel, socket| kernel.peer_address(socket));
        status(address.map(|address| unsafe { write_address(address, into, length) }))
    }

    // Only the timeouts have an effect.
    fn setsockopt(descriptor: c_int, level: c_int, name: c_int, value: *const c_void, _length: socklen_t) -> c_int {
        status(on_socket(descriptor, |kernel, socket| {
            let timeout_ns = match (level, name) {
                (libc::SOL_SOCKET, libc::SO_RCVTIMEO) => &mut kernel.sockets[socket].receive_timeout_ns,
                (libc::SOL_SOCKET, libc::SO_SNDTIMEO) => &mut kernel.sockets[socket].send_timeout_ns,
                _ => return Ok(()),
            };
            let time = unsafe { *value.cast::<libc::timeval>() };
            let limit_ns = time.tv_sec.saturating_mul(1_000_000_000).saturating_add(time.tv_usec * 1000);
            *timeout_ns = (limit_ns > 0).then_some(limit_ns.cast_unsigned());
            Ok(())
        }))
    }

    fn getsockopt(descriptor: c_int, level: c_int, name: c_int, into: *mut c_void, _length: *mut socklen_t) -> c_int {
        assert_eq!((level, name), (libc::SOL_SOCKET, libc::SO_ERROR), "other options are not simulated");
        let error = on_socket(descriptor, |kernel, socket| Ok(kernel.take_socket_error(socket)));
        status(error.map(|error| unsafe { *into.cast::<c_int>() = error.map_or(0, |error| error as c_int) }))
    }

    fn getaddrinfo(name: *const c_char, _service: *const c_char, _hints: *const addrinfo, into: *mut *mut addrinfo) -> c_int {
        let found = call(|kernel| {
            let ip = match unsafe { text(name) } {
                b"localhost" => Ipv4Addr::LOCALHOST,
                name => kernel.hosts.iter().find(|host| host.name.as_bytes() == name).ok_or(Errno::ENOENT)?.ip,
            };
            let answer = Box::leak(Box::new(Answer { head: unsafe { std::mem::zeroed() }, address: c_address(SocketAddrV4::new(ip, 0)) }));
            (answer.head.ai_family, answer.head.ai_addrlen) = (libc::AF_INET, size_of::<sockaddr_in>() as socklen_t);
            answer.head.ai_addr = (&raw mut answer.address).cast();
            unsafe { *into = std::ptr::from_mut(answer).cast() };
            Ok(0)
        });
        found.unwrap_or(libc::EAI_NONAME)
    }

    fn freeaddrinfo(answer: *mut addrinfo) -> () {
        kernel::outside(|| drop(unsafe { Box::from_raw(answer.cast::<Answer>()) }));
    }

    fn getifaddrs(_into: *mut *mut libc::ifaddrs) -> c_int {
        status(Err(Errno::ENOSYS))
    }
}

fn on_socket<T>(descriptor: c_int, work: impl FnOnce(&mut Kernel, usize) -> Result<T>) -> Result<T> {
    call(|kernel| kernel.socket_id(descriptor).and_then(|socket| work(kernel, socket)))
}

fn send_bytes(descriptor: c_int, bytes: &[u8], flags: c_int) -> Result<usize> {
    call_blocking(descriptor, POLLOUT, flags, |kernel| {
        kernel.socket_id(descriptor).and_then(|socket| kernel.send(socket, bytes))
    })
}

unsafe fn read_address(address: *const sockaddr) -> SocketAddrV4 {
    let address = unsafe { address.cast::<sockaddr_in>().read_unaligned() };
    SocketAddrV4::new(u32::from_be(address.sin_addr.s_addr).into(), u16::from_be(address.sin_port))
}

/// Does nothing if `into` is null.
unsafe fn write_address(address: SocketAddrV4, into: *mut sockaddr, length: *mut socklen_t) {
    if !into.is_null() {
        unsafe { into.cast::<sockaddr_in>().write_unaligned(c_address(address)) };
        unsafe { *length = size_of::<sockaddr_in>() as socklen_t };
    }
}

fn c_address(address: SocketAddrV4) -> sockaddr_in {
    let sin_addr = libc::in_addr { s_addr: address.ip().to_bits().to_be() };
    sockaddr_in { sin_family: libc::AF_INET as u16, sin_port: address.port().to_be(), sin_addr, sin_zero: [0; 8] }
}
