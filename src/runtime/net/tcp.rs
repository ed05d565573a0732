//! Opens TCP connections and sets their options, for clients and for all links between nodes.
//!
//! The directives allow larger values than Linux does. This file fits them to the kernel's limits, so that no value of
//! a directive makes a connection fail.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::time::Duration;

use socket2::{Domain, SockRef, Socket, TcpKeepalive, Type};

/// Linux refuses a larger TCP_KEEPIDLE or TCP_KEEPINTVL.
const KEEPALIVE_MAX_S: u32 = 32767;
/// A connection ends after this many probes without an answer.
const PROBES_COUNT: u32 = 3;

/// Sets TCP_NODELAY, and keepalive probes after `keepalive_s` seconds of silence (0: none; at most about 9 hours).
/// As in Redis, a dead peer is found after about twice that time.
///
/// # Errors
/// The socket is broken.
pub fn set_options(socket: &impl AsFd, keepalive_s: u32) -> io::Result<()> {
    let socket = SockRef::from(socket);
    socket.set_tcp_nodelay(true)?;
    if keepalive_s == 0 {
        return Ok(());
    }
    let idle_s = keepalive_s.min(KEEPALIVE_MAX_S);
    let keepalive = TcpKeepalive::new()
        .with_time(Duration::from_secs(idle_s.into()))
        .with_interval(Duration::from_secs((idle_s / PROBES_COUNT).max(1).into()))
        .with_retries(PROBES_COUNT);
    socket.set_tcp_keepalive(&keepalive)
}

/// Keeps the last bytes of the output until the socket is closed, for 200 ms at most. They leave in one packet with its end.
///
/// # Errors
/// The socket is broken.
pub fn cork(socket: &impl AsFd) -> io::Result<()> {
    SockRef::from(socket).set_tcp_cork(true)
}

/// Connects within `limit`, from the IP address `source` unless that is empty. The socket blocks.
///
/// # Errors
/// `TimedOut` after `limit`, or the system's reason.
pub fn connect(address: SocketAddr, source: &str, limit: Duration) -> io::Result<TcpStream> {
    let socket = socket_for(address, source)?;
    socket.connect_timeout(&address.into(), limit)?;
    Ok(socket.into())
}

/// Begins to connect, from the IP address `source` unless that is empty. The socket does not block, and becomes
/// writable when the outcome is known.
///
/// # Errors
/// The attempt has failed at once.
pub fn begin_connect(address: SocketAddr, source: &str) -> io::Result<TcpStream> {
    let socket = socket_for(address, source)?;
    socket.set_nonblocking(true)?;
    match socket.connect(&address.into()) {
        Err(error) if error.raw_os_error() != Some(libc::EINPROGRESS) => Err(error),
        _ => Ok(socket.into()),
    }
}

fn socket_for(address: SocketAddr, source: &str) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if !source.is_empty() {
        let source: IpAddr = source.parse().map_err(|_| ErrorKind::InvalidInput)?;
        socket.bind(&SocketAddr::new(source, 0).into())?;
    }
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn every_value_of_tcp_keepalive_reaches_the_socket() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let table = [(1, 1, 1), (300, 300, 100), (32768, 32767, 10922), (i32::MAX as u32, 32767, 10922)];
        for (keepalive_s, idle_s, interval_s) in table {
            let stream = begin_connect(listener.local_addr().unwrap(), "").unwrap();
            set_options(&stream, keepalive_s).unwrap();
            let socket = SockRef::from(&stream);
            assert!(socket.keepalive().unwrap() && socket.tcp_nodelay().unwrap());
            assert_eq!(socket.tcp_keepalive_time().unwrap().as_secs(), idle_s);
            assert_eq!(socket.tcp_keepalive_interval().unwrap().as_secs(), interval_s);
        }
    }

    #[test]
    fn a_connection_comes_from_its_source_address_with_any_time_limit() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let _stream = connect(listener.local_addr().unwrap(), "127.0.0.2", Duration::from_secs(1 << 31)).unwrap();
        assert_eq!(listener.accept().unwrap().1.ip().to_string(), "127.0.0.2");
    }
}
