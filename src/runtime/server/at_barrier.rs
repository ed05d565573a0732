//! Requests that run at one moment for all cores: FLUSHALL in a cluster node, from a client or from the primary,
//! CLIENT PAUSE, SCRIPT FLUSH, and transactions with commands for all cores (`exec`). Relocations and the cuts of
//! snapshots take their steps here too.
//!
//! ```text
//! one core    has such a request, and calls the barrier
//! each core   arrives between two turns. Until the call ends, it serves no client and does no background work
//! each core   handles messages until none is in flight. Now all have the same state, and know which cores are busy
//! one core    passes the request through the gate again, and runs it or refuses it as a whole
//! each core   handles messages until none is in flight. The next such request follows, or the call ends
//! ```
//!
//! A transaction takes several such steps. Between them no key expires, and no blocked client is served. So no client
//! and no snapshot sees the request done on only some cores.
//!
//! Most requests do not call the cores that rest (`resting`).
//!
//! [`CoreServer::step_barrier`] never waits: the core sleeps in the turn loop, as it always does. Until a request has
//! begun, a core may leave the barrier while another one runs a slow command (see `cores::barrier`).

use super::CoreServer;
use super::exec::Pieces;
use super::gather::concerns_resting_cores;
use super::message::Message;
use super::waits::Until;
use crate::base::client_ref::ClientRef;
use crate::base::clock::{Clock, UnixMillis};
use crate::base::core_id::CoreSet;
use crate::engine::scripting::parked;
use crate::engine::spec::CommandSpec;
use crate::engine::transaction_queue::Objection;
use crate::engine::transactions;
use crate::engine::{gate, loans};
use crate::runtime::cores::barrier::{Meeting, Report};
use crate::runtime::features::{self, relocation, replication, snapshots};

/// One core's requests for the barrier, and its part in the current call.
#[derive(Default)]
pub struct AtBarrier {
    /// The request that this core is in the middle of.
    pub amid: Option<Amid>,
    /// The rest of a transaction whose script takes too long. Meanwhile the cores leave the barrier, and answer BUSY.
    pub suspended: Option<Pieces>,
    /// The time by which keys expire in such a transaction of any core.
    suspended_time: Option<UnixMillis>,
    /// During a transaction in pieces that writes: its messages, which replicas must get after its writes.
    pub after_unit: Option<Vec<u8>>,
    /// Another core has used this one's keys for the present request.
    pub has_lent: bool,
    /// A request has ended with the last meeting. No core may leave before the next one, by which all have sent what follows
    /// from that request, such as invalidations.
    is_ending: bool,
    /// With its last arrival, this core has called the resting cores too.
    has_called_all: bool,
    /// This core has had one more turn before its next arrival.
    pub has_had_extra_turn: bool,
    /// When this core stopped serving its clients. `None` while it serves them.
    stopped_at: Option<Clock>,
}

/// What has come of [`CoreServer::step_barrier`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BarrierStep {
    /// The core has arrived at the next meeting.
    Arrived,
    /// Other cores are missing.
    Waiting,
    /// The core is no longer at the barrier. It goes on with an ordinary turn.
    Left,
}

/// A request that continues when no more messages are in flight.
pub enum Amid {
    /// The cores have been asked for their objections to this client's transaction.
    Checking(ClientRef),
    Pieces(Pieces),
    /// Slots and clients move to other cores.
    Relocation,
}

impl CoreServer {
    /// Whether this core must call `step_barrier` before it serves clients.
    #[inline(always)]
    pub fn is_barrier_due(&self) -> bool {
        let barrier = &self.mesh.barrier;
        barrier.is_at_meeting() || barrier.is_called() || self.wants_barrier() && !barrier.has_left()
    }

    #[inline]
    fn wants_barrier(&self) -> bool {
        self.waits.first(Until::Barrier).is_some() || self.at_barrier.amid.is_some() || has_step_of_node(self)
    }

    /// Arrives at the barrier, or does this core's work after a meeting and arrives at the next one.
    #[cold]
    pub fn step_barrier(&mut self) -> BarrierStep {
        self.begin_pass();
        let Some(stopped_at) = self.at_barrier.stopped_at else {
            self.at_barrier.stopped_at = Some(self.core.time.clock);
            return self.arrive(true);
        };
        // A transaction may have many steps, or a slow script on another core.
        self.core.show_life(stopped_at);
        let may_leave = !(self.core.running.is_at_barrier() || self.at_barrier.is_ending);
        let meeting = self.mesh.barrier.poll(self.core.time.clock.monotonic_us(), may_leave);
        self.at_barrier.is_ending &= matches!(meeting, Meeting::Waiting);
        match meeting {
            Meeting::Waiting => BarrierStep::Waiting,
            Meeting::Complete(all) if !all.ends_call() => {
                if !all.has_messages {
                    self.begin_step(all);
                }
                self.arrive(false)
            }
            Meeting::Complete(_) | Meeting::Left => {
                self.at_barrier.stopped_at = None;
                self.end_moment();
                BarrierStep::Left
            }
        }
    }

    /// No message is in flight, so the core that `all` names runs its request, or the next step of it.
    fn begin_step(&mut self, all: Report) {
        if all.has_begun && !all.is_mid_request {
            // This may serve blocked clients, whose changes must reach the other cores before the next request.
            self.at_barrier.is_ending = true;
            return self.end_moment();
        }
        self.core.running.enter_barrier();
        if let Some(time) =
            self.at_barrier.suspended_time.take_if(|_| !self.core.scripting.parked.is_transaction_suspended())
        {
            self.core.set_time_of_keys(time);
        }
        if all.wanted_by == Some(self.core.view.id) && (self.at_barrier.has_called_all || !needs_all_cores(self)) {
            self.run_alone();
        }
    }

    /// Handles the messages that have come, sends this core's, and arrives at the next meeting. `has_served` is true if the
    /// core comes from an ordinary turn, in which it may have sent messages.
    fn arrive(&mut self, has_served: bool) -> BarrierStep {
        self.core.memory.transfers.set_messages(self.mesh.gained_bytes());
        let sent = |server: &CoreServer| (server.mesh.order.batch(), server.mesh.records.published_count);
        let sent_before = sent(self);
        self.catch_up();
        // Detours end before anything begins here. Otherwise a snapshot might never find a gap between them.
        let may_resume = !(self.core.running.is_at_barrier() || self.mesh.loans.is_waiting());
        let has_resumed = may_resume && self.core.scripting.parked.holds_requests() && self.resume_script();
        self.collect_for_others();
        if has_step_of_node(self) {
            self.share_settings();
        }
        // A backlog may hold the watermark for longer than the cores may stand still.
        let is_merging = self.merging.has_waiting(&self.core, &self.mesh) && !self.mesh.order.is_stalled();
        let is_in_loan = self.mesh.loans.is_waiting() || self.mesh.loans.is_asking() || self.wants_loan();
        // What follows the end of the request and concerns other cores must be done before any core goes on.
        let has_waiters = self.core.key_users.blocked.has_ready() && loans::has_ties(&self.core);
        let must_serve =
            self.core.running.is_at_barrier() && (has_waiters || self.core.clients.caching.prefixes.has_news());
        let wanted_by = (must_serve || self.wants_barrier()).then_some(self.core.view.id);
        self.end_pass();
        let has_messages = has_served || has_resumed || is_merging || is_in_loan || sent(self) != sent_before;
        let has_begun = self.core.running.is_at_barrier();
        let report = Report { has_messages, has_begun, wanted_by, is_mid_request: self.at_barrier.amid.is_some() };
        // The messages may have contained a slow command.
        self.core.read_clock();
        self.at_barrier.has_called_all = needs_all_cores(self);
        let cores_count = match self.at_barrier.has_called_all {
            true => self.core.view.facts.cores_count,
            false => self.mesh.working_count().max(self.core.view.id.index() + 1),
        };
        self.mesh.barrier.arrive(report, cores_count, self.core.time.clock.monotonic_us());
        BarrierStep::Arrived
    }

    /// A request has ended on all cores. Keys expire again, and blocked clients are served.
    fn end_moment(&mut self) {
        if self.core.scripting.parked.is_transaction_suspended() {
            self.at_barrier.suspended_time.get_or_insert(self.core.keyspace.now());
        } else if std::mem::take(&mut self.at_barrier.has_lent) {
            // The borrower's unit was still open when the keys came back, so their changes are recorded only now.
            self.core.log.on_keys_arrived();
        }
        self.core.running.leave_barrier();
        self.core.reset_time_of_keys();
        if !(self.core.is_under_script() || self.mesh.loans.is_waiting()) {
            replication::apply::run_deferred(self);
        }
        self.carry_out_effects();
    }

    /// Runs the next request that has waited for the barrier, or its next step.
    fn run_alone(&mut self) {
        match self.at_barrier.amid.take() {
            Some(Amid::Pieces(pieces)) if self.core.scripting.parked.is_busy() => {
                self.core.scripting.parked.suspend_transaction(
                    pieces.client().id,
                    pieces.may_write(),
                    self.core.view.slot_cores(),
                );
                self.at_barrier.suspended = Some(pieces);
                return self.announce_busy();
            }
            Some(Amid::Pieces(pieces)) => return self.send_pieces(pieces),
            None if self.at_barrier.suspended.is_some() && !self.core.scripting.parked.is_any_script_parked() => {
                parked::resume_transaction(&mut self.core);
                self.at_barrier.amid = self.at_barrier.suspended.take().map(Amid::Pieces);
                return self.announce_busy();
            }
            Some(Amid::Checking(client)) => {
                let transaction = self.core.clients[client.index as usize].transaction.as_mut();
                let is_locked = |objection: &mut Objection| matches!(objection, Objection::KeysLocked);
                if transaction.and_then(|checked| checked.objection.take_if(is_locked)).is_none() {
                    return self.run_first_parsed(client);
                }
                self.waiting().remove(client);
                return self.waiting().begin(client, Until::NextTick);
            }
            None if snapshots::wants_barrier(self) => return snapshots::begin_at_barrier(self),
            None if !relocation::wants_barrier(self) => {}
            Some(Amid::Relocation) | None => {
                self.at_barrier.amid = relocation::step_at_barrier(self).then_some(Amid::Relocation);
                if let (None, Some(stopped_at)) = (&self.at_barrier.amid, self.at_barrier.stopped_at) {
                    let stopped_us = self.core.time.clock.monotonic_us().saturating_sub(stopped_at.monotonic_us());
                    tracing::debug!("For a relocation, the cores have stood still for {stopped_us} us");
                }
                return;
            }
        }
        // The wait may have been longer than this core may go without core 0.
        features::begin_turn(self);
        let Some(client) = self.waits.first(Until::Barrier) else {
            // A standalone replica applies its units in a loan.
            if self.core.view.cluster.enabled {
                replication::stream::apply_held_units(self);
            }
            return;
        };
        let own = &mut self.core.clients[client.index as usize];
        let caller = own.caller(self.core.view.id);
        let Some(transaction) = &mut own.transaction else { return self.run_first_parsed(client) };
        transaction.objection = None;
        let check = Box::new((caller, transaction.queue.clone()));
        self.at_barrier.amid = Some(Amid::Checking(client));
        let others = CoreSet::first(self.mesh.working_count()).without(CoreSet::of(self.core.view.id));
        self.mesh.multicast(others.iter().map(|core| (core, Message::CheckTransaction(check.clone()))));
        if let Some(objection) = transactions::objection(&self.core, &caller, &check.1) {
            self.on_objection(objection);
        }
    }

    /// Notes the objection of a core to the transaction that this core is checking.
    pub(super) fn on_objection(&mut self, objection: Objection) {
        if let Some(Amid::Checking(client)) = self.at_barrier.amid
            && let Some(transaction) = &mut self.core.clients[client.index as usize].transaction
        {
            transaction.object(objection);
        }
    }
}

/// Whether this core has something to begin at the barrier that is no new request of a client.
#[inline]
fn has_step_of_node(server: &CoreServer) -> bool {
    server.at_barrier.suspended.is_some() && !server.core.scripting.parked.is_any_script_parked()
        || replication::stream::wants_barrier(server) && server.core.view.cluster.enabled
        || relocation::wants_barrier(server)
        || snapshots::wants_barrier(server)
}

/// Whether what this core does next at the barrier concerns resting cores. Once called, they stay until the call ends.
fn needs_all_cores(server: &CoreServer) -> bool {
    let core = &server.core;
    // What resting cores report must not take effect between two pieces, such as the end of a load or of a handover.
    let is_piece_for_all = |spec: &CommandSpec| {
        spec.may_write() || spec.run.is_for_first_core() || core.view.disk.loading || concerns_resting_cores(core, spec)
    };
    let is_for_all = |client: ClientRef| {
        if let Some(transaction) = &core.clients.get(client.index as usize)?.transaction {
            return Some(transaction.queue.iter().any(|queued| is_piece_for_all(queued.command.spec())));
        }
        let args = server.connections.get(client.index)?.input.parsed.front()?.as_args();
        Some(concerns_resting_cores(core, gate::find_recorded(&args).ok()?.spec()))
    };
    has_step_of_node(server)
        || server.waits.first(Until::Barrier).is_some_and(|client| is_for_all(client) != Some(false))
}
