//! What a request waits for before it begins, so that no request gets stuck half way on some core.
//!
//! A request that locks keys first stops all cores from pinning requests (`backlog`). A blocking command with
//! keys of several slots does that for the writes to these slots (`cores::tied_slots`). A command of all cores first lets
//! slow turns of other cores end. A command that shows the replication offset first lets the log get all earlier writes.
//! A promotion first lets the replica apply the stream that it has buffered.

use std::collections::BTreeMap;

use super::CoreServer;
use super::connections::Connections;
use super::listeners::catch_up_with_pushes;
use super::message::Message;
use super::needs;
use super::waits::Until;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::hash::HashMap;
use crate::base::slot::Slot;
use crate::commands;
use crate::commands::replication::upstream::may_promote;
use crate::engine::call;
use crate::engine::client::CloseReason;
use crate::engine::core::Core;
use crate::engine::gate;
use crate::engine::placement::RunsOn;
use crate::engine::spec::{CommandSpec, Flags};
use crate::engine::waiters::Span;
use crate::resp::Args;
use crate::runtime::cores::mesh::Mesh;
use crate::runtime::features::replication;

/// A core whose turn takes longer than this is slow.
const SLOW_TURN_US: u64 = 100_000;

/// The clients of one core that take a precaution.
#[derive(Default)]
pub struct Precautions {
    /// Those that may be locking keys.
    lockers: Vec<ClientRef>,
    /// By client id: the slots that its last blocking command may have tied.
    waiters: HashMap<u64, (ClientRef, Vec<Slot>)>,
    /// The slots that this core has announced. One without waiters is withdrawn by the next tick.
    announced: HashMap<Slot, Announcement>,
    /// By client id: the turns that began before this monotonic time must end.
    awaited_turns_us: BTreeMap<u64, (ClientRef, u64)>,
    /// By client id: the number of its request that has waited for the log.
    offset_readers: HashMap<u64, (ClientRef, u64)>,
    /// By client id: `ReplicationView::orders_count` when its promotion began to wait.
    promoters: HashMap<u64, (ClientRef, u64)>,
}

#[derive(Default)]
struct Announcement {
    waiters_count: usize,
    /// All requests that were pinned without knowing of it have their places in the order.
    is_known: bool,
}

impl Precautions {
    fn forget_slots(&mut self, slots: &[Slot]) {
        slots.iter().for_each(|slot| self.announced.entry(*slot).or_default().waiters_count -= 1);
    }

    /// Whether a client of this core may be locking keys on any core.
    #[inline]
    pub fn has_lockers(&self) -> bool {
        !self.lockers.is_empty()
    }

    /// Stops the pinning of writes to the slots that a blocking command waits for. If that is new, the client must wait.
    #[inline(never)]
    fn announce_ties(&mut self, core: &Core, mesh: &mut Mesh<Message>, client: ClientRef, span: Span) -> Option<Until> {
        let last = self.waiters.insert(client.id, (client, span.awaited.clone())).map_or_else(Vec::new, |last| last.1);
        // A client that comes with the same slots again has waited for them.
        let has_waited = last == span.awaited || !core.view.are_slots_spread();
        let mut is_known = true;
        for slot in &span.awaited {
            let announcement = self.announced.entry(*slot).or_insert_with(|| {
                mesh.tied_slots.announce(*slot);
                Announcement::default()
            });
            announcement.waiters_count += 1;
            announcement.is_known |= has_waited;
            is_known &= announcement.is_known;
        }
        self.forget_slots(&last);
        (!is_known).then(|| catch_up_with_pushes(mesh, client, None))
    }

    /// Stops the pinning of requests. The client must wait until those that are pinned already have their places in the order.
    #[cold]
    fn announce_lock(
        &mut self,
        core: &Core,
        mesh: &mut Mesh<Message>,
        client: ClientRef,
        is_stalled: bool,
    ) -> Option<Until> {
        let is_needed = core.view.are_slots_spread() && !core.running.is_at_barrier();
        if !is_needed || self.lockers.contains(&client) {
            return None;
        }
        self.lockers.push(client);
        mesh.order.show_obstacles(true, is_stalled);
        Some(catch_up_with_pushes(mesh, client, None))
    }

    /// Whether a command of all cores must not begin, because one of them may be running a script that takes too long. The
    /// gate can refuse it as a whole once that is known. It does not wait for turns that begin later.
    #[cold]
    fn awaits_slow_core(&mut self, core: &Core, mesh: &Mesh<Message>, client: ClientRef, spec: &CommandSpec) -> bool {
        let slow_before_us = core.time.clock.monotonic_us().saturating_sub(SLOW_TURN_US);
        let waited = self.awaited_turns_us.remove(&client.id);
        let before_us = waited.map_or(slow_before_us, |(_, before_us)| before_us);
        let must_wait = !spec.flags.has(Flags::ALLOW_BUSY)
            && !core.running.is_at_barrier()
            && mesh.order.is_any_in_turn_since(before_us);
        if must_wait {
            self.awaited_turns_us.insert(client.id, (client, before_us));
        }
        must_wait
    }

    /// Forgets the clients whose requests have ended. Called with each tick, before it ends any waits.
    pub fn forget_ended(&mut self, core: &Core, mesh: &mut Mesh<Message>, connections: &mut Connections) {
        let mut is_under_way = |client: ClientRef| {
            connections.of(core, client).is_some_and(|own| own.is_waiting || own.pending.has_running())
        };
        self.lockers.retain(|client| is_under_way(*client));
        self.awaited_turns_us.retain(|_, (client, _)| is_under_way(*client));
        self.offset_readers.retain(|_, (client, _)| is_under_way(*client));
        self.promoters.retain(|_, (client, _)| is_under_way(*client));
        let ended: Vec<_> = self.waiters.extract_if(|_, (client, _)| !is_under_way(*client)).collect();
        ended.iter().for_each(|(_, (_, slots))| self.forget_slots(slots));
        let unused = self.announced.extract_if(|_, announcement| announcement.waiters_count == 0);
        unused.for_each(|(slot, _)| mesh.tied_slots.withdraw(slot));
    }
}

impl CoreServer {
    /// What a request that the gate has accepted for `place` must wait for, if anything. It passes the gate again then.
    #[inline]
    pub(super) fn precaution(
        &mut self,
        client: ClientRef,
        spec: &CommandSpec,
        args: &Args<'_>,
        place: RunsOn,
    ) -> Option<Until> {
        if needs::lists_keys(spec, args)
            && let Some(until) = needs::claim_listing(self, client)
        {
            return Some(until);
        }
        if (self.core.view.replication.has_large_buffer || !self.precautions.promoters.is_empty())
            && self.holds_promotion(client, spec, args)
        {
            return Some(Until::NextTick);
        }
        let CoreServer { core, mesh, precautions, backlog, .. } = self;
        match place {
            RunsOn::Every if precautions.awaits_slow_core(core, mesh, client, spec) => Some(Until::NextTick),
            RunsOn::Every => self.await_log(client, spec, args),
            _ if call::may_lock(spec, args) => precautions.announce_lock(core, mesh, client, backlog.is_stalled()),
            RunsOn::AllKeys if spec.flags.has(Flags::BLOCKING) => {
                precautions.announce_ties(core, mesh, client, Span::of(spec, args)?)
            }
            _ if spec.run.is_for_first_core() => self.await_log(client, spec, args),
            _ => None,
        }
    }

    /// Whether this request is a promotion that must not run now, because the replica still applies a large buffer in slices.
    /// If the node has been told to follow a primary during that wait, the later order stands, and the client is closed.
    #[cold]
    fn holds_promotion(&mut self, client: ClientRef, spec: &CommandSpec, args: &Args<'_>) -> bool {
        let queue = gate::queue_of_exec(&self.core.clients[client.index as usize], spec);
        if !may_promote(spec, args) && !queue.iter().any(|one| may_promote(one.command.spec(), &one.args.as_args())) {
            return false;
        }
        let view = self.core.view.replication;
        let orders_count = self.precautions.promoters.remove(&client.id).map_or(view.orders_count, |(_, count)| count);
        if orders_count != view.orders_count && view.role.is_replica() {
            tracing::warn!(
                "Closing client id={}: this node was told to follow a master while its promotion waited",
                client.id
            );
            self.departures().close(client.index, CloseReason::Killed);
            return true;
        }
        if view.has_large_buffer {
            self.precautions.promoters.insert(client.id, (client, orders_count));
            replication::note_waiting_promotion(self);
        }
        view.has_large_buffer
    }

    /// If a command shows the replication offset, lets the log get all writes that have been acknowledged. Clients compare that
    /// offset with a replica's to learn whether it has their writes.
    #[cold]
    fn await_log(&mut self, client: ClientRef, spec: &CommandSpec, args: &Args<'_>) -> Option<Until> {
        let view = &self.core.view.replication;
        if !view.feeds
            || view.role.is_replica()
            || self.core.running.is_at_barrier()
            || !commands::shows_offset(spec, args)
        {
            return None;
        }
        if !self.core.view.are_slots_spread() {
            replication::feed::flush_journal(self);
            return None;
        }
        let request = (client, self.core.clients[client.index as usize].traffic.requests_count);
        if self.precautions.offset_readers.insert(client.id, request) == Some(request) {
            return None;
        }
        self.mesh.send(CoreId::FIRST, Message::ToMerge(Box::new(Message::LogCaughtUp(client))));
        Some(Until::LogHasCaughtUp)
    }

    /// Ends the wait of [`CoreServer::await_log`], or tells the client's core to do so.
    pub(super) fn on_log_caught_up(&mut self, client: ClientRef) {
        if client.core != self.core.view.id {
            self.mesh.send(client.core, Message::LogCaughtUp(client));
        } else if self.waits.get(client.id).is_some_and(|wait| wait.until == Until::LogHasCaughtUp) {
            self.waits.end(client.id);
        }
    }
}
