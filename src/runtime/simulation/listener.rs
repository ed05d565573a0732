//! The listening socket of a simulated node: a queue of clients that wait to be accepted. There are no signals.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::os::fd::RawFd;

use super::ClientId;
use super::sockets::MEMORY_SOCKETS;
use crate::base::core_id::CoreId;
use crate::config::Config;
use crate::engine::client::Endpoint;
use crate::runtime::io::socket::Socket;
use crate::runtime::net::acceptor::{AcceptBatch, Acceptor, ClientSource};
use crate::runtime::net::listen::Accepted;

thread_local! {
    /// Each client with the core to whose port it has come.
    static BACKLOG: RefCell<Vec<(ClientId, Option<CoreId>)>> = const { RefCell::new(Vec::new()) };
}

/// Lets a client wait to be accepted.
pub fn push(client: ClientId, port_of: Option<CoreId>) {
    BACKLOG.with_borrow_mut(|backlog| backlog.push((client, port_of)));
}

pub fn do_clients_wait() -> bool {
    BACKLOG.with_borrow(|backlog| !backlog.is_empty())
}

/// Forgets the waiting clients of this thread.
pub fn clear() {
    BACKLOG.take();
}

/// A core's handle of the queue.
#[derive(Clone, Copy)]
pub struct MemoryListener {
    pub port: u16,
}

impl MemoryListener {
    /// The node's end of a client's connection.
    pub fn accepted(self, client: ClientId, port_of: Option<CoreId>) -> Accepted {
        let address = |port| Endpoint::Tcp(SocketAddr::from(([127, 0, 0, 1], port)));
        Accepted {
            descriptor: Socket::new(client.socket, &MEMORY_SOCKETS),
            peer: address(10_000 + (client.number % 50_000) as u16),
            local: address(self.port),
            id: client.number,
            port_of,
            is_tls: client.is_tls,
            refusal: None,
        }
    }
}

impl ClientSource for MemoryListener {
    fn descriptor(&self) -> RawFd {
        -1
    }

    fn do_clients_wait(&self) -> bool {
        do_clients_wait()
    }

    /// Simulated clients have their ids from the beginning.
    fn accept(&mut self, _: &mut dyn FnMut() -> u64, _: u32) -> AcceptBatch {
        let accepted = BACKLOG.take().into_iter().map(|(client, port_of)| self.accepted(client, port_of));
        AcceptBatch { accepted: accepted.collect(), is_stuck: false }
    }
}

impl Acceptor for MemoryListener {
    fn share(&mut self) -> Box<dyn ClientSource + Send> {
        Box::new(*self)
    }

    fn reopen_tcp(&mut self, _: &Config, _: usize) -> Result<(), String> {
        Err("A simulated node cannot listen elsewhere.".to_owned())
    }

    fn signal_descriptor(&self) -> RawFd {
        -1
    }

    fn next_signal(&mut self) -> Option<i32> {
        None
    }
}
