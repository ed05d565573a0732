//! A connection that this node has opened to another node, or accepted on the bus: plain or with TLS.
//!
//! It reads and writes its socket directly, so it waits if the socket does. Clients use `connection` instead.

use std::io::{self, IoSlice, Read, Write};
use std::net::TcpStream;
use std::os::fd::OwnedFd;

use super::connection::{Connection, Encryption};
use crate::tls::{Session, Stream};

/// A socket, with its TLS session if it has one.
pub enum Transport {
    Plain(TcpStream),
    Tls(Box<Stream<TcpStream>>),
}

impl Transport {
    /// Sends nothing yet. The first read or write completes the handshake.
    pub fn new(socket: TcpStream, session: Option<Session>) -> Transport {
        match session {
            None => Transport::Plain(socket),
            Some(session) => Transport::Tls(Box::new(Stream::new(socket, session))),
        }
    }

    /// The socket, for its options and addresses.
    pub fn socket(&self) -> &TcpStream {
        match self {
            Transport::Plain(socket) => socket,
            Transport::Tls(stream) => stream.get_ref(),
        }
    }

    /// Goes on with the handshake, if there is one.
    ///
    /// # Errors
    /// `WouldBlock` if the peer must answer first, or why the handshake has failed.
    pub fn handshake(&mut self) -> io::Result<()> {
        match self {
            Transport::Plain(_) => Ok(()),
            Transport::Tls(stream) => stream.handshake(),
        }
    }

    /// Whether data can be written.
    pub fn is_established(&self) -> bool {
        !matches!(self, Transport::Tls(stream) if !stream.session().is_established())
    }

    /// Whether records wait for `flush`.
    pub fn has_unsent(&self) -> bool {
        matches!(self, Transport::Tls(stream) if stream.has_unsent())
    }

    /// Makes a connection for the backend of it. Also returns what was decrypted and not read.
    pub fn into_connection(self) -> (Connection, Vec<u8>) {
        match self {
            Transport::Plain(socket) => (Connection::new(OwnedFd::from(socket).into()), Vec::new()),
            Transport::Tls(stream) => {
                let (socket, session, opened, unsent) = stream.into_parts();
                (Connection::encrypted(OwnedFd::from(socket).into(), Encryption::new(session, unsent)), opened)
            }
        }
    }
}

impl Read for Transport {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self {
            Transport::Plain(socket) => socket.read(into),
            Transport::Tls(stream) => stream.read(into),
        }
    }
}

impl Write for Transport {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Transport::Plain(socket) => socket.write(bytes),
            Transport::Tls(stream) => stream.write(bytes),
        }
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        /// Short pieces share a record and a system call up to this size.
        const GATHERED_BYTES_MAX: usize = 16 << 10;
        let stream = match self {
            Transport::Plain(socket) => return socket.write_vectored(pieces),
            Transport::Tls(stream) => stream,
        };
        let mut gathered = Vec::new();
        for piece in pieces {
            if gathered.is_empty() && piece.len() >= GATHERED_BYTES_MAX {
                return stream.write(piece);
            }
            gathered.extend_from_slice(&piece[..piece.len().min(GATHERED_BYTES_MAX - gathered.len())]);
        }
        stream.write(&gathered)
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Transport::Plain(_) => Ok(()),
            Transport::Tls(stream) => stream.flush(),
        }
    }
}
