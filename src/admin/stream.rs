//! The socket under a `Client`: TCP with or without TLS, or a Unix socket of this machine. Blocking, with a limit for each wait.

use std::io::{self, BufRead, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use crate::tls;

#[derive(Debug)]
pub enum Stream {
    Tcp(TcpStream),
    Tls(Box<tls::Stream<TcpStream>>),
    Unix(UnixStream),
}

impl Stream {
    /// # Errors
    /// Nobody listens there, or not in time.
    pub fn connect(address: &SocketAddr, limit: Duration) -> io::Result<Stream> {
        let stream = TcpStream::connect_timeout(address, limit)?;
        stream.set_nodelay(true)?;
        Ok(Stream::Tcp(stream))
    }

    /// # Errors
    /// There is no such socket, or nobody listens.
    pub fn connect_unix(path: &Path) -> io::Result<Stream> {
        UnixStream::connect(path).map(Stream::Unix)
    }

    /// Makes a TLS handshake with `host`. A Unix socket stays as it is: nodes speak no TLS there.
    ///
    /// # Errors
    /// One side refuses the other, or the node is gone or silent.
    pub fn encrypted(self, connector: &tls::Connector, host: &str) -> io::Result<Stream> {
        let Stream::Tcp(socket) = self else { return Ok(self) };
        let mut stream = tls::Stream::new(socket, connector.connect(host));
        stream.handshake()?;
        Ok(Stream::Tls(Box::new(stream)))
    }

    /// Lets each read and each write take so long.
    ///
    /// # Errors
    /// The system refuses.
    pub fn limit(&self, limit: Duration) -> io::Result<()> {
        let limit = Some(limit);
        let of_tcp = |socket: &TcpStream| socket.set_read_timeout(limit).and_then(|()| socket.set_write_timeout(limit));
        match self {
            Stream::Tcp(socket) => of_tcp(socket),
            Stream::Tls(stream) => of_tcp(stream.get_ref()),
            Stream::Unix(socket) => socket.set_read_timeout(limit).and_then(|()| socket.set_write_timeout(limit)),
        }
    }

    /// Whether the other side has closed the connection. No reply is awaited.
    pub fn has_ended(&mut self) -> bool {
        let Some(socket) = self.tcp() else { return false };
        let next = socket.set_nonblocking(true).and_then(|()| self.peek());
        let is_blocking = self.tcp().is_some_and(|socket| socket.set_nonblocking(false).is_ok());
        match next {
            Ok(bytes) => bytes == 0,
            Err(error) => error.kind() != io::ErrorKind::WouldBlock || !is_blocking,
        }
    }

    /// Whether something comes within this time, be it the end. The limit of reads is another one then.
    pub fn hears_within(&mut self, limit: Duration) -> bool {
        let Some(socket) = self.tcp() else { return true };
        let next = socket.set_read_timeout(Some(limit)).and_then(|()| self.peek());
        !next.is_err_and(|error| matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut))
    }

    /// The address of the other side; 0.0.0.0:0 behind a Unix socket.
    ///
    /// # Errors
    /// The other side has gone already.
    pub fn peer(&self) -> io::Result<SocketAddr> {
        self.tcp().map_or(Ok(SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0)), TcpStream::peer_addr)
    }

    fn tcp(&self) -> Option<&TcpStream> {
        match self {
            Stream::Tcp(socket) => Some(socket),
            Stream::Tls(stream) => Some(stream.get_ref()),
            Stream::Unix(_) => None,
        }
    }

    /// As a read that takes nothing. What TLS sends for itself, such as a ticket, does not count.
    fn peek(&mut self) -> io::Result<usize> {
        match self {
            Stream::Tcp(socket) => socket.peek(&mut [0]),
            Stream::Tls(stream) => stream.fill_buf().map(<[u8]>::len),
            Stream::Unix(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Stream::Tcp(stream) => stream.read(buffer),
            Stream::Tls(stream) => stream.read(buffer),
            Stream::Unix(stream) => stream.read(buffer),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Stream::Tcp(stream) => stream.write(bytes),
            Stream::Tls(stream) => stream.write(bytes),
            Stream::Unix(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Stream::Tcp(stream) => stream.flush(),
            Stream::Tls(stream) => stream.flush(),
            Stream::Unix(stream) => stream.flush(),
        }
    }
}
