//! Opens every connection to another node: for the bus, replication, slot migrations, MIGRATE and search.
//!
//! A [`Dialer`] holds what these connections share: the source address, the socket options, TLS and the login. A core calls
//! [`Dialer::begin`], which never waits, with an address from [`super::names::Names`]. A helper thread calls
//! [`Dialer::connect`], which looks the name up and blocks.

use std::fmt;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use bytes::Bytes;

use super::peer_socket::{IoOrder, PeerSocket, Polls};
use super::tcp;
use super::transport::Transport;
use crate::engine::core::Core;
use crate::resp::write_request;
use crate::tls::Credentials;

/// The settings of outgoing connections. The default is plain TCP, from any address and without a login.
#[derive(Clone, Default)]
pub struct Dialer {
    /// `bind-source-addr`. If it is empty, the system chooses.
    source: String,
    keepalive_s: u32,
    tls: Option<Credentials>,
    /// The AUTH request.
    login: Option<Bytes>,
}

/// The step at which [`Dialer::connect`] has failed.
#[derive(Debug)]
pub enum DialError {
    /// The host name has no address.
    Name(io::Error),
    /// No address has accepted the connection. The error is that of the last one.
    Connect(io::Error),
    /// Setting the socket up, or the TLS handshake.
    Handshake(io::Error),
}

impl fmt::Display for DialError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (DialError::Name(error) | DialError::Connect(error) | DialError::Handshake(error)) = self;
        error.fmt(formatter)
    }
}

impl std::error::Error for DialError {}

impl Dialer {
    /// Takes the settings from the core's configuration.
    pub fn new(core: &Core, is_tls: bool) -> Dialer {
        Dialer {
            source: core.view.config.bind_source_addr.clone(),
            keepalive_s: core.view.config.tcp_keepalive,
            tls: is_tls.then(|| core.view.credentials().clone()),
            login: None,
        }
    }

    /// Ignores `bind-source-addr`, as Redis does for MIGRATE.
    pub fn with_any_source(self) -> Dialer {
        Dialer { source: String::new(), ..self }
    }

    /// Adds a login, unless the password is empty. An empty `user` is the default user.
    pub fn with_login(self, user: &[u8], password: &[u8]) -> Dialer {
        let login = (!password.is_empty()).then(|| {
            let words: Vec<&[u8]> = [b"AUTH", user, password].into_iter().filter(|word| !word.is_empty()).collect();
            let mut request = Vec::new();
            write_request(&mut request, words.into_iter());
            Bytes::from(request)
        });
        Dialer { login, ..self }
    }

    /// Whether the connections are encrypted.
    pub fn is_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// The AUTH request, if there is a login.
    pub fn login(&self) -> Option<&Bytes> {
        self.login.as_ref()
    }

    /// Begins to connect to `address`, and queues the login. TLS checks the certificate against `host`.
    /// [`PeerSocket::writable`] tells the outcome.
    ///
    /// # Errors
    /// It is known at once that the node cannot be reached.
    pub fn begin(
        &self,
        host: &str,
        address: SocketAddr,
        polls: Polls,
        orders: &mut Vec<IoOrder>,
    ) -> io::Result<PeerSocket> {
        let stream = tcp::begin_connect(address, &self.source)?;
        tcp::set_options(&stream, self.keepalive_s)?;
        let mut socket = PeerSocket::connecting(self.transport(stream, host), polls, orders);
        if let Some(login) = &self.login {
            socket.queue.push(login.clone());
        }
        Ok(socket)
    }

    /// Connects to the first address of `host` that accepts, and completes the TLS handshake. It blocks, and so does the
    /// socket. `timeout` applies to each address, read and write. The caller sends the login.
    ///
    /// `on_connected` gets the socket before the handshake, so that another thread can shut it down.
    ///
    /// # Errors
    /// The step that has failed. An error of `on_connected` counts as one of the handshake.
    pub fn connect(
        &self,
        host: &str,
        port: u16,
        timeout: Duration,
        on_connected: impl FnOnce(&TcpStream) -> io::Result<()>,
    ) -> Result<Transport, DialError> {
        let mut connected = Err(ErrorKind::NotFound.into());
        for address in look_up(host, port).map_err(DialError::Name)? {
            connected = tcp::connect(address, &self.source, timeout);
            if connected.is_ok() {
                break;
            }
        }
        let stream = connected.map_err(DialError::Connect)?;
        let prepare = || {
            tcp::set_options(&stream, self.keepalive_s)?;
            stream.set_read_timeout(Some(timeout))?;
            stream.set_write_timeout(Some(timeout))?;
            on_connected(&stream)?;
            let mut transport = self.transport(stream, host);
            transport.handshake().map(|()| transport)
        };
        prepare().map_err(DialError::Handshake)
    }

    fn transport(&self, stream: TcpStream, host: &str) -> Transport {
        Transport::new(stream, self.tls.as_ref().map(|credentials| credentials.connect(host)))
    }
}

/// Returns the addresses of an IP address or host name: at least one. It blocks, so no core may call it.
///
/// # Errors
/// The resolver's error, or that the name has no address.
pub(super) fn look_up(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let addresses: Vec<SocketAddr> = (host, port).to_socket_addrs()?.collect();
    if addresses.is_empty() { Err(io::Error::other("the name has no address")) } else { Ok(addresses) }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::TcpListener;

    use super::*;
    use crate::runtime::io::backend::Operation;

    const TIMEOUT: Duration = Duration::from_secs(60);

    #[test]
    fn a_host_name_is_tried_at_each_of_its_addresses() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let transport = Dialer::default().connect("localhost", address.port(), TIMEOUT, |_| Ok(())).unwrap();
        assert_eq!(transport.socket().peer_addr().unwrap(), address);
        let cancelled =
            Dialer::default().connect("localhost", address.port(), TIMEOUT, |_| Err(ErrorKind::Interrupted.into()));
        assert!(matches!(cancelled, Err(DialError::Handshake(error)) if error.kind() == ErrorKind::Interrupted));
    }

    #[test]
    fn the_login_is_sent_first() {
        assert!(Dialer::default().with_login(b"user", b"").login().is_none());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (polls, orders) =
            (Polls { read: Operation::SearchRead(0), write: Operation::SearchWrite(0) }, &mut Vec::new());
        let dialer = Dialer::default().with_login(b"", b"pw");
        let mut socket = dialer.begin("localhost", listener.local_addr().unwrap(), polls, orders).unwrap();
        let (mut peer, _) = listener.accept().unwrap();
        socket.writable(orders).unwrap().unwrap();
        socket.flush(orders).unwrap();
        let expected = b"*2\r\n$4\r\nAUTH\r\n$2\r\npw\r\n";
        let mut received = [0; 22];
        peer.read_exact(&mut received).unwrap();
        assert_eq!(&received, expected);
    }
}
