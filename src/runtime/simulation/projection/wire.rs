//! The far end of a connection to a simulated node, plain or with TLS. Its own work takes no virtual time.

use std::os::fd::RawFd;
use std::time::Duration;

use super::super::{ClientId, Node, sockets};
use crate::tls::Session;

/// A handshake takes fewer round trips than this.
const HANDSHAKE_ROUNDS_MAX: usize = 100;

/// One connection. All errors are the text of a TLS fault.
pub(super) struct Wire {
    pub id: ClientId,
    session: Option<Session>,
}

impl Wire {
    /// A connection to core 0 without TLS.
    pub fn plain(node: &mut Node) -> Wire {
        Wire { id: node.connect(0), session: None }
    }

    /// Makes `count` connections, with TLS if the node has it. With `port_of`, they go to that core.
    pub fn open(node: &mut Node, port_of: Option<usize>, count: usize) -> Result<Vec<Wire>, String> {
        let credentials = node.cores[0].worker.server.core.view.tls.clone();
        let open = |_| Wire {
            id: node.arrive_with(port_of, credentials.is_some()),
            session: credentials.as_ref().map(|credentials| credentials.connect("localhost")),
        };
        let mut wires: Vec<Wire> = (0..count).map(open).collect();
        for _ in 0..HANDSHAKE_ROUNDS_MAX {
            wires.iter_mut().try_for_each(|wire| wire.receive().map(drop))?;
            node.settle();
            if wires.iter().flat_map(|wire| &wire.session).all(Session::is_established) {
                return Ok(wires);
            }
            node.advance(Duration::from_millis(1));
        }
        Err("a TLS handshake does not end".to_owned())
    }

    pub fn socket(&self) -> RawFd {
        self.id.socket
    }

    /// Lets bytes arrive at the node.
    pub fn send(&mut self, bytes: &[u8]) -> Result<(), String> {
        let mut sealed = Vec::new();
        if let Some(session) = &mut self.session {
            session.seal(&[bytes], &mut sealed).map_err(|fault| fault.to_string())?;
        }
        self.send_raw(if self.session.is_some() { &sealed } else { bytes });
        Ok(())
    }

    /// Takes what the node has sent.
    pub fn receive(&mut self) -> Result<Vec<u8>, String> {
        // The socket keeps its buffer, so that the node's time has no page faults of the simulation in it.
        let received = sockets::with(self.socket(), |socket| socket.output.drain(..).as_slice().to_vec());
        let Some(session) = &mut self.session else { return Ok(received) };
        let mut plain = Vec::new();
        let mut answer = Vec::new();
        session.open(&received, &mut plain, &mut answer).map_err(|fault| fault.to_string())?;
        self.send_raw(&answer);
        Ok(plain)
    }

    /// Sends requests, and returns what the node answers within a moment.
    pub fn exchange(&mut self, node: &mut Node, requests: &[u8]) -> Result<String, String> {
        self.send(requests)?;
        node.advance(Duration::from_millis(1));
        node.settle();
        Ok(String::from_utf8_lossy(&self.receive()?).into_owned())
    }

    fn send_raw(&self, bytes: &[u8]) {
        sockets::with(self.socket(), |socket| socket.input.extend(bytes));
    }
}
