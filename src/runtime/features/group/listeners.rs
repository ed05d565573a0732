//! The listening sockets of a group's two ports.
//!
//! A member that stops or has no majority does not listen on `group-port`. A client that knows several addresses, as from DNS,
//! tries the next one only if the connection is refused.

use std::io::{self, ErrorKind};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};

use nix::sys::epoll::{Epoll, EpollEvent, EpollFlags};
use socket2::SockRef;

use super::facts::Facts;
use crate::config::Config;
use crate::runtime::net::listen::{backlog_of, listen_for_group};

/// The epoll's token for the first socket. The others follow.
pub const FIRST_TOKEN: u64 = 1 << 62;

/// One address of one port.
struct Socket {
    listener: TcpListener,
    is_sentinel: bool,
    is_listening: bool,
    is_watched: bool,
}

/// The sockets of both ports.
pub struct GroupListeners {
    sockets: Vec<Socket>,
}

impl GroupListeners {
    /// `None` if the node has neither port.
    ///
    /// # Errors
    /// One line that says which address cannot be used, and why.
    pub fn open(config: &Config) -> Result<Option<GroupListeners>, String> {
        let mut sockets = Vec::new();
        for (port, is_sentinel) in [(config.group_port, false), (config.group_sentinel_port, true)] {
            let socket = |listener| Socket { listener, is_sentinel, is_listening: true, is_watched: false };
            sockets.extend(listen_for_group(config, port)?.into_iter().map(socket));
        }
        Ok((!sockets.is_empty()).then_some(GroupListeners { sockets }))
    }

    /// Makes the sockets follow the facts, and has the epoll watch those that listen.
    ///
    /// # Errors
    /// A socket cannot listen or be watched. A later call tries again.
    pub(super) fn update(&mut self, epoll: &Epoll, facts: &Facts) -> io::Result<()> {
        for (token, socket) in (FIRST_TOKEN..).zip(&mut self.sockets) {
            let must_listen = socket.is_sentinel || facts.takes_clients();
            match (socket.is_listening, must_listen) {
                (true, false) => {
                    socket.unwatch(epoll);
                    SockRef::from(&socket.listener).shutdown(Shutdown::Both)?;
                }
                (false, true) => SockRef::from(&socket.listener).listen(backlog_of(facts.backlog))?,
                _ => {}
            }
            socket.is_listening = must_listen;
            if must_listen && !socket.is_watched {
                epoll.add(&socket.listener, EpollEvent::new(EpollFlags::EPOLLIN, token))?;
                socket.is_watched = true;
            }
        }
        Ok(())
    }

    /// Returns the next client of the socket with this token, and whether it is of `group-sentinel-port`.
    ///
    /// # Errors
    /// The descriptors have run out. The socket is not watched until the next [`GroupListeners::update`].
    pub(super) fn accept(&mut self, epoll: &Epoll, token: u64) -> io::Result<Option<(TcpStream, SocketAddr, bool)>> {
        let socket = &mut self.sockets[(token - FIRST_TOKEN) as usize];
        if !socket.is_watched {
            return Ok(None);
        }
        match socket.listener.accept() {
            Ok((stream, peer)) => Ok(Some((stream, peer, socket.is_sentinel))),
            Err(error) => match error.kind() {
                ErrorKind::WouldBlock | ErrorKind::ConnectionAborted | ErrorKind::Interrupted => Ok(None),
                _ => {
                    socket.unwatch(epoll);
                    Err(error)
                }
            },
        }
    }
}

impl Socket {
    fn unwatch(&mut self, epoll: &Epoll) {
        if std::mem::take(&mut self.is_watched) {
            _ = epoll.delete(&self.listener);
        }
    }
}
