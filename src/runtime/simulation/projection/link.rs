//! The link between a simulated primary and its replica: a connection to each, and the bytes that pass between them.

use std::time::Duration;

use super::super::{Node, SimulatedCore, counted_in, sockets};
use super::wire::Wire;
use crate::base::core_id::CoreId;
use crate::base::hex::HexId;
use crate::engine::accounts::UserId;
use crate::replication::machine::FullSync;
use crate::runtime::features::host::Host;
use crate::runtime::features::replication::{cluster, primary};
use crate::runtime::server::CoreServer;

/// A node that has so many unread bytes gets no more. With a full send buffer, this is Linux's limit (`tcp_rmem`).
const WINDOW_BYTES: usize = 2 << 20;

/// The connections to core 0 of the primary and of the replica, in this order.
pub(super) struct Link([Wire; 2]);

impl Link {
    /// Makes `replica` follow `primary`. Both must be empty, because snapshots are not simulated.
    ///
    /// # Errors
    /// A node does not answer as expected.
    pub fn new(primary: &mut Node, replica: &mut Node) -> Result<Link, String> {
        let start = begin_backlog(primary)?;
        let mut to_replica = Wire::open(replica, Some(0), 1)?.remove(0);
        follow(replica, &to_replica, start).ok_or("the replica has refused the link")?;

        let mut to_primary = Wire::open(primary, Some(0), 1)?.remove(0);
        sockets::with(to_primary.socket(), |socket| socket.has_grown = true);
        to_primary.exchange(primary, b"REPLCONF capa slot-states capa field-expiry\r\n")?;
        let reply = to_primary.exchange(primary, format!("PSYNC {} {}\r\n", start.id, start.place + 1).as_bytes())?;
        let stream = reply.strip_prefix("+CONTINUE\r\n").ok_or_else(|| format!("PSYNC got {reply:?}"))?;
        to_replica.send(stream.as_bytes())?;
        Ok(Link([to_primary, to_replica]))
    }

    /// Whether bytes wait that their receiver has room for.
    pub fn can_carry(&self) -> bool {
        self.can_carry_from(0) || self.can_carry_from(1)
    }

    fn can_carry_from(&self, from: usize) -> bool {
        sockets::with(self.0[from].socket(), |socket| !socket.output.is_empty())
            && sockets::with(self.0[1 - from].socket(), |socket| socket.input.len() < WINDOW_BYTES)
    }

    /// Lets these bytes arrive.
    ///
    /// # Errors
    /// A fault of TLS.
    pub fn carry(&mut self) -> Result<(), String> {
        for from in 0..2 {
            if self.can_carry_from(from) {
                let bytes = self.0[from].receive()?;
                self.0[1 - from].send(&bytes)?;
            }
        }
        Ok(())
    }

    /// Whether one of the nodes has ended the link.
    pub fn is_closed(&self) -> bool {
        self.0.iter().any(|wire| sockets::with(wire.socket(), |socket| socket.is_shut))
    }
}

/// Makes a primary keep a backlog, by a request for a snapshot that is given up. Returns the end of that backlog.
fn begin_backlog(primary: &mut Node) -> Result<FullSync, String> {
    let mut wire = Wire::plain(primary);
    wire.exchange(primary, b"CONFIG SET repl-diskless-sync-delay 0\r\nREPLCONF capa eof\r\nPSYNC ? -1\r\n")?;
    primary.advance(Duration::from_secs(1));
    primary.break_connection(wire.id);
    let info = Wire::plain(primary).exchange(primary, b"INFO replication\r\n")?;
    let field = |name| info.lines().find_map(|line| line.strip_prefix(name));
    let id = field("master_replid:").and_then(|id| HexId::parse(id.as_bytes()));
    let place = field("master_repl_offset:").and_then(|offset| offset.parse().ok());
    id.zip(place).map(|(id, place)| FullSync { id, place }).ok_or_else(|| format!("INFO got {info:?}"))
}

/// Makes a node a replica whose stream comes over `wire`, from `start` on.
fn follow(replica: &mut Node, wire: &Wire, start: FullSync) -> Option<()> {
    // Without an address, the node's own attempts open no socket.
    on_first_core(replica, |server| server.on_first(|host| cluster::follow(host, String::new(), 0, false)));
    on_first_core(replica, |server| {
        let (_, client) = server.core.clients.iter_mut().find(|(_, client)| client.id == wire.id.number)?;
        client.user = UserId::NODE;
        client.is_upstream = true;
        let client = client.caller(CoreId::FIRST).client;
        server.on_first(|host| primary::adopt_link(host, client, start));
        Some(())
    })
}

/// Acts on core 0 between two turns, and lets the node come to rest.
fn on_first_core<R>(node: &mut Node, action: impl FnOnce(&mut CoreServer) -> R) -> R {
    let SimulatedCore { worker, balance, .. } = &mut node.cores[0];
    let result = counted_in(balance, || action(&mut worker.server));
    worker.server.mesh.waker().wake();
    node.settle();
    result
}
