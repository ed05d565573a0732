//! Huge writes take turns while the container has no room for the copies of all of them.
//!
//! The gate compares one write with the room, but cannot see what the writes of other cores are about to allocate. So each huge
//! write claims that memory until it has run. One that does not fit beside these claims waits, and the oldest goes first. If it
//! does not fit alone, it waits while the brake expects memory to return, such as the buffers of the write before it.
//!
//! A write waits only for others that have arrived in full, never for a client. In the end, the gate decides.

use super::connections::Connections;
use super::waits::{Until, Waits};
use super::{CoreServer, limits};
use crate::base::client_ref::ClientRef;
use crate::base::consumers::Consumer;
use crate::engine::core::Core;
use crate::engine::memory::{Braked, HugeWrites};
use crate::engine::memory_limit::{self, Copies};
use crate::engine::spec::{CommandSpec, Flags};
use crate::engine::table::{CommandId, table};
use crate::resp::Args;

/// The huge writes of one core's clients, the oldest first. A client has at most one.
#[derive(Default)]
pub struct Claims {
    claims: Vec<Claim>,
}

#[derive(Clone, Copy)]
struct Claim {
    client: ClientRef,
    /// The client's `requests_count` before this request.
    request: u64,
    copies: Copies,
    /// In monotonic microseconds. `None` once the write may run.
    waiting_since_us: Option<u64>,
}

impl Claim {
    /// Whether no older write waits, and this one fits beside those that run.
    fn has_turn(&self, core: &Core) -> bool {
        let all = core.memory.ledger().huge_writes();
        let is_oldest = all.waiting_since_us.is_none_or(|oldest_us| Some(oldest_us) >= self.waiting_since_us);
        let fits = || all.claimed_bytes as usize + self.copies.bytes() <= memory_limit::room_for_copies_bytes(core);
        is_oldest && (all.claimed_bytes == 0 || fits())
    }
}

impl Claims {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.claims.is_empty()
    }

    /// Whether this client has a claim. Its next request must wait until the write has run, so that the claim ends with it.
    #[inline]
    pub fn has(&self, client: ClientRef) -> bool {
        self.claims.iter().any(|claim| claim.client == client)
    }

    /// What the waiting writes will copy to their keys. A full cache evicts for them while they wait.
    pub fn waiting_bytes(&self) -> usize {
        self.waiting().map(|claim| claim.copies.kept_bytes).sum()
    }

    /// Ends the claims of the writes that have run, were refused, or wait for something else.
    pub fn release(&mut self, core: &Core, connections: &Connections, waits: &Waits) {
        if self.is_empty() {
            return;
        }
        self.claims.retain(|claim| {
            let own = core.clients.get(claim.client.index as usize).filter(|own| own.id == claim.client.id);
            let is_latest = own.is_some_and(|own| own.traffic.requests_count <= claim.request + 1);
            let is_in_line = waits.get(claim.client.id).is_some_and(|wait| wait.until == Until::CopiesHaveRoom);
            let is_running = connections.get(claim.client.index).is_some_and(|own| own.pending.has_running());
            is_latest && (is_in_line || is_running && claim.waiting_since_us.is_none())
        });
        // The other cores learn of the new values before their claim ends.
        memory_limit::publish(core);
        self.publish(core);
    }

    fn waiting(&self) -> impl Iterator<Item = &Claim> {
        self.claims.iter().filter(|claim| claim.waiting_since_us.is_some())
    }

    fn publish(&self, core: &Core) {
        let of_claim = |claim: &Claim| HugeWrites {
            claimed_bytes: if claim.waiting_since_us.is_none() { claim.copies.bytes() as u64 } else { 0 },
            waiting_since_us: claim.waiting_since_us,
        };
        let own = self.claims.iter().map(of_claim).fold(HugeWrites::default(), HugeWrites::and);
        core.memory.ledger().enter_huge_writes(own);
    }
}

/// Claims the room for a request that is about to pass the gate, if it is a huge write. Returns what it must wait for first.
#[inline]
pub fn claim_room(server: &mut CoreServer, client: ClientRef, args: &Args<'_>) -> Option<Until> {
    if !memory_limit::may_be_huge(args) || is_granted(server, client, args) {
        return None;
    }
    Some(Until::CopiesHaveRoom)
}

/// Ends the waits of the writes that have their turn. So does a wait end whose client has left: it may hold an earlier write.
#[inline]
pub fn end_waits(server: &mut CoreServer) {
    while let Some(first) = server.waits.first(Until::CopiesHaveRoom) {
        let has_left = !server.limits.claims.waiting().any(|claim| claim.client == first);
        let Some(client) = has_left.then_some(first).or_else(|| grant_first(server)) else { return };
        server.waits.end(client.id);
    }
}

#[cold]
fn is_granted(server: &mut CoreServer, client: ClientRef, args: &Args<'_>) -> bool {
    let Some(copies) = copies_of(&server.core, client, args) else { return true };
    let request = server.core.clients[client.index as usize].traffic.requests_count;
    let claims = &mut server.limits.claims;
    if !claims
        .claims
        .iter()
        .any(|claim| (claim.client, claim.request, claim.waiting_since_us) == (client, request, None))
    {
        claims.claims.retain(|earlier| earlier.client != client);
        claims.publish(&server.core);
        let is_first = claims.waiting().next().is_none();
        let waiting_since_us = Some(server.core.time.clock.monotonic_us());
        claims.claims.push(Claim { client, request, copies, waiting_since_us });
        server.limits.note_large_client();
        if !is_first || grant_first(server).is_none() {
            server.limits.claims.publish(&server.core);
            return false;
        }
    }
    server.core.memory.forget_incoming();
    true
}

/// What a request allocates when it runs. `None` if it needs no claim.
fn copies_of(core: &Core, client: ClientRef, args: &Args<'_>) -> Option<Copies> {
    let own = &core.clients[client.index as usize];
    // Large transactions take turns while they arrive (`uploads`).
    if !core.memory.work.is_on() || own.is_node() || own.transaction.is_some() || core.running.is_at_barrier() {
        return None;
    }
    let may_claim = |spec: &&CommandSpec| spec.run.is_for_owner() && !spec.flags.has(Flags::BLOCKING);
    let spec = table().find(args.get(0)?).map(CommandId::spec).filter(may_claim)?;
    Copies::of(core, spec, args)
}

/// Lets this core's oldest waiting write run, if it has its turn. Returns its client then.
#[cold]
fn grant_first(server: &mut CoreServer) -> Option<ClientRef> {
    let first = *server.limits.claims.waiting().next()?;
    if is_braked(server, first.copies) || !first.has_turn(&server.core) {
        return None;
    }
    let claims = &mut server.limits.claims;
    claims.claims.iter_mut().find(|claim| claim.client == first.client)?.waiting_since_us = None;
    claims.publish(&server.core);
    Some(first.client)
}

/// Whether the container lacks room for these copies, and the brake expects some to return. It measures first, because another
/// write may just have run.
fn is_braked(server: &mut CoreServer, copies: Copies) -> bool {
    if server.core.memory.container_free_bytes().is_some() {
        limits::measure_work(server);
        server.follow_brake();
    }
    let memory = &server.core.memory;
    // The records of earlier writes may be copied once more, on their way to a file or a replica.
    let records_bytes = usize::try_from(memory.ledger().reserved_bytes(Consumer::WriteLog)).unwrap_or(0);
    memory.braked() != Braked::Nobody
        && memory.container_free_bytes().is_some_and(|bytes| bytes < copies.bytes() + records_bytes)
}
