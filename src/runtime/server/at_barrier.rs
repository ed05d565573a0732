//! Requests that run at one moment for all cores: FLUSHALL in a cluster node, from a client or from the primary,
//! CLIENT PAUSE, SCRIPT FLUSH, and transactions whose commands or watched keys concern several cores (`exec`).
//! Relocations and loans (`lending`) take their steps here too.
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
//! and no snapshot sees the request done on only some cores. A transaction for one core is only checked here. That core
//! runs it first thing afterwards, and the others do not wait for it.
//!
//! [`CoreServer::step_barrier`] never waits: the core sleeps in the turn loop, as it always does. Until a request has
//! begun, a core may leave the barrier while another one runs a slow command (see `cores::barrier`).

use super::CoreServer;
use super::exec::Pieces;
use super::message::Message;
use super::waits::Until;
use super::work::Work;
use crate::base::client_ref::ClientRef;
use crate::base::clock::Clock;
use crate::engine::transactions::{self, Objection};
use crate::runtime::cores::barrier::{Meeting, Report};
use crate::runtime::features::aof::{relay, writer};
use crate::runtime::features::{self, relocation, replication};

/// How often a core polls a meeting before it sleeps. Most meetings take less time than a wake-up.
const SPINS_MAX: u32 = 50;

/// One core's requests for the barrier, and its part in the current call.
#[derive(Default)]
pub struct AtBarrier {
    /// The request that this core is in the middle of.
    pub amid: Option<Amid>,
    /// A transaction to which no core has objected, and that this core runs as a whole before it does anything else.
    pub checked: Option<Work>,
    /// During a transaction in pieces that writes: its messages, which replicas must get after its writes.
    pub after_unit: Option<Vec<u8>>,
    /// When this core stopped serving its clients. `None` while it serves them.
    stopped_at: Option<Clock>,
    /// How often this core has polled the current meeting.
    polls_count: u32,
}

/// What the turn loop must do after [`CoreServer::step_barrier`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BarrierStep {
    /// The core is no longer at the barrier. It goes on with an ordinary turn.
    Left,
    /// The core offers its CPU to other threads, and takes the next step.
    Spin,
    /// The core sleeps until it is woken, but at most for a nap, and takes the next step.
    Sleep,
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
    #[inline]
    pub fn is_barrier_due(&self) -> bool {
        let barrier = &self.mesh.barrier;
        barrier.is_at_meeting() || barrier.is_called() || self.wants_barrier() && !barrier.has_left()
    }

    #[inline]
    fn wants_barrier(&self) -> bool {
        self.has_request_for_barrier() || self.wants_loan()
    }

    #[inline]
    fn has_request_for_barrier(&self) -> bool {
        self.waits.first(Until::Barrier).is_some()
            || self.at_barrier.amid.is_some()
            || replication::stream::wants_barrier(self)
            || relocation::wants_barrier(self)
    }

    /// Arrives at the barrier, or does this core's work after a meeting and arrives at the next one.
    #[cold]
    pub fn step_barrier(&mut self) -> BarrierStep {
        self.begin_pass();
        let Some(stopped_at) = self.at_barrier.stopped_at else {
            self.at_barrier.stopped_at = Some(self.core.clock);
            writer::recorder(self).hold_turn();
            return self.arrive(true);
        };
        // A transaction may have many steps, or a slow script on another core.
        self.core.show_life(stopped_at);
        if self.lending.is_outside_of_barrier() {
            return self.leave_with_keys();
        }
        let is_lent = self.lending.is_under_way();
        let meeting =
            self.mesh.barrier.poll(self.core.clock.monotonic_us(), !self.core.pause.is_at_barrier && !is_lent);
        if is_lent && matches!(meeting, Meeting::Complete(all) if all.ends_call()) && self.run_loan_outside() {
            return self.leave_with_keys();
        }
        if is_lent && meeting != Meeting::Waiting && self.step_loan() {
            // The messages of core 0 can wait for the next turn, unless they begin a cut.
            return self.meet(self.connections.is_output_held);
        }
        match meeting {
            Meeting::Waiting => self.spin_or_sleep(),
            Meeting::Complete(all) if !all.ends_call() => {
                if !all.has_messages && !is_lent {
                    self.begin_step(all);
                }
                if self.lending.is_under_way() { self.meet(self.loan_needs_all_cores()) } else { self.arrive(false) }
            }
            Meeting::Complete(_) | Meeting::Left => {
                self.at_barrier.stopped_at = None;
                self.end_moment();
                BarrierStep::Left
            }
        }
    }

    /// Announces that this core is about to sleep after [`BarrierStep::Sleep`]. Returns false if it must not.
    pub fn begin_wait_at_barrier(&mut self) -> bool {
        if self.lending.is_outside_of_barrier() { self.mesh.begin_wait_for_loan() } else { self.mesh.begin_wait() }
    }

    /// The call has ended during a loan. This core goes on as soon as it has its keys.
    fn leave_with_keys(&mut self) -> BarrierStep {
        if !self.try_end_loan() {
            return self.spin_or_sleep();
        }
        self.at_barrier.stopped_at = None;
        BarrierStep::Left
    }

    fn spin_or_sleep(&mut self) -> BarrierStep {
        self.at_barrier.polls_count = SPINS_MAX.min(self.at_barrier.polls_count + 1);
        if self.at_barrier.polls_count < SPINS_MAX { BarrierStep::Spin } else { BarrierStep::Sleep }
    }

    /// No message is in flight, so the core that `all` names runs its request, or the next step of it.
    fn begin_step(&mut self, all: Report) {
        let ends_request = self.core.pause.is_at_barrier && !all.is_mid_request;
        if !all.is_mid_request {
            self.end_moment();
        }
        if all.has_transaction {
            // The others may leave if it takes long, which they could not in the middle of the next request.
            return;
        }
        if all.wants_loan {
            // The end of a request may have served blocked clients. What they have changed must reach the log first.
            if !ends_request {
                self.begin_loan();
            }
            return;
        }
        self.core.pause.is_at_barrier = true;
        if all.wanted_by == Some(self.core.id) {
            self.run_alone();
        }
    }

    /// Handles the messages that have come, and arrives at the next meeting. `has_served` is true if the core comes
    /// from an ordinary turn, in which it may have sent messages.
    fn arrive(&mut self, has_served: bool) -> BarrierStep {
        self.core.gained_bytes = self.mesh.gained_bytes();
        self.catch_up();
        self.send_collected_invalidations();
        replication::feed::flush_journal(self);
        relay::flush(self);
        self.send_records();
        // A backlog may hold the watermark for longer than the cores may stand still.
        let is_merging = self.is_merging() && !self.mesh.order.is_stalled();
        self.meet(has_served || is_merging || self.mesh.has_outgoing() || !self.core.stamps.unsent.is_empty())
    }

    /// Sends this core's messages, and arrives at the next meeting.
    fn meet(&mut self, has_messages: bool) -> BarrierStep {
        let wants_loan = self.wants_loan() && !self.lending.is_about_to_run();
        let report = Report {
            has_messages,
            wants_loan,
            has_transaction: self.at_barrier.checked.is_some(),
            wanted_by: (wants_loan || self.has_request_for_barrier()).then_some(self.core.id),
            is_mid_request: self.at_barrier.amid.is_some(),
        };
        self.send_envelopes();
        // The messages may have contained a slow command.
        self.core.read_clock();
        self.mesh.barrier.arrive(report, self.core.clock.monotonic_us());
        self.at_barrier.polls_count = 0;
        BarrierStep::Spin
    }

    /// A request has ended on all cores. Keys expire again, and blocked clients are served.
    fn end_moment(&mut self) {
        if let Some(transaction) = self.at_barrier.checked.take() {
            self.admit(transaction, false);
        }
        self.core.pause.is_at_barrier = false;
        self.core.reset_time_of_keys();
        self.carry_out_effects();
    }

    /// Runs the next request that has waited for the barrier, or its next step.
    fn run_alone(&mut self) {
        match self.at_barrier.amid.take() {
            Some(Amid::Pieces(pieces)) => return self.send_pieces(pieces),
            Some(Amid::Checking(client)) => {
                let transaction = self.core.clients[client.index as usize].transaction.as_mut();
                let is_locked = |objection: &mut Objection| matches!(objection, Objection::KeysLocked);
                if transaction.and_then(|checked| checked.objection.take_if(is_locked)).is_none() {
                    return self.run_first_parsed(client);
                }
                self.stop_waiting(client);
                return self.wait(client, Until::NextTick);
            }
            None if !relocation::wants_barrier(self) => {}
            Some(Amid::Relocation) | None => {
                self.at_barrier.amid = relocation::step_at_barrier(self).then_some(Amid::Relocation);
                if let (None, Some(stopped_at)) = (&self.at_barrier.amid, self.at_barrier.stopped_at) {
                    let stopped_us = self.core.clock.monotonic_us().saturating_sub(stopped_at.monotonic_us());
                    tracing::debug!("For a relocation, the cores have stood still for {stopped_us} us");
                }
                return;
            }
        }
        // The wait may have been longer than this core may go without core 0.
        features::begin_turn(self);
        let Some(client) = self.waits.first(Until::Barrier) else {
            return replication::stream::apply_held_units(self);
        };
        let own = &mut self.core.clients[client.index as usize];
        let caller = own.caller(self.core.id);
        let Some(transaction) = &mut own.transaction else { return self.run_first_parsed(client) };
        transaction.objection = None;
        let check = Box::new((caller, transaction.queue.clone()));
        if self.core.are_slots_spread()
            && !self.core.keeps_units_whole()
            && transactions::needs_all_keys(&self.core, &check.1)
        {
            // Slots cannot move between two pieces.
            relocation::gathering::request_all(self);
            self.stop_waiting(client);
            return self.wait(client, Until::NextTick);
        }
        self.at_barrier.amid = Some(Amid::Checking(client));
        self.mesh.send_to_others(|| Message::CheckTransaction(check.clone()));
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
