//! Runs the requests that need all keys (`engine::loans`) on core 0. If the slots are spread, these requests queue up
//! there, and one loan serves all of them:
//!
//! ```text
//! each core   stops at the barrier, and handles messages until none is in flight
//! the others  lend their keys
//! core 0      runs the queue, gives the log what it has recorded, and sends the keys back
//! the others  take their keys back
//! ```
//!
//! A meeting of the barrier stands between these steps. Because no request is in flight, these requests never see the
//! later write of a pipeline without the earlier one, and they stand in the log where they have run.
//!
//! If all requests of the queue name their keys, the barrier ends as soon as the keys are lent. Core 0 returns those that
//! it does not need before it runs the queue, and only the owners of the others wait for it.

use std::collections::VecDeque;

use super::CoreServer;
use super::input::InputRun;
use super::message::Departure;
use super::waits::Until;
use super::work::Work;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::{CoreId, CoreSet};
use crate::engine::loans::{self, Lack, Loan};

use crate::runtime::features::aof::writer;
use crate::runtime::features::{relocation, replication, snapshots};

/// One core's part in loans.
#[derive(Default)]
pub struct Lending {
    /// The step that follows the next meeting. Until the last one, the core does nothing else.
    next_step: Option<Step>,
    /// Core 0: the work for the next loan. It is newer than any work of its client that has a `Wait`.
    queue: VecDeque<Work>,
    /// Core 0: the cores whose keys the loan under way needs. `None` if all cores must stand still.
    owners: Option<CoreSet>,
    /// Core 0: the clients with queued work whose input has ended. If their last command blocks, they are closed.
    ended: Vec<ClientRef>,
    /// Core 0: the suspended script needs a loan for its next slice.
    pub is_slice_due: bool,
}

#[derive(Clone, Copy)]
enum Step {
    Run,
    TakeBack,
    /// No meeting follows. The core waits only for its keys.
    AwaitKeys,
}

impl Lending {
    /// Whether the keys of some cores are away.
    pub fn is_under_way(&self) -> bool {
        self.next_step.is_some()
    }

    /// Whether core 0 runs the queue after the next meeting.
    pub fn is_about_to_run(&self) -> bool {
        matches!(self.next_step, Some(Step::Run))
    }

    /// Whether the barrier has ended, and this core has not got its keys back.
    pub fn is_outside_of_barrier(&self) -> bool {
        matches!(self.next_step, Some(Step::AwaitKeys))
    }

    /// Drops the queued work that must not run for a client that is leaving.
    pub fn on_departure(&mut self, client: ClientRef, departure: Departure) {
        if departure == Departure::InputEnded {
            return self.ended.extend(self.queue.iter().any(|work| work.client().id == client.id).then_some(client));
        }
        self.queue.retain_mut(|work| work.client().id != client.id || work.survives(departure, Until::SlotsHaveMoved));
    }
}

impl CoreServer {
    /// Whether this is core 0, and it waits for a loan.
    #[inline]
    pub(super) fn wants_loan(&self) -> bool {
        !self.lending.queue.is_empty() || self.wants_loan_beside_queue()
    }

    #[inline]
    fn wants_loan_beside_queue(&self) -> bool {
        self.lending.is_slice_due || replication::stream::wants_loan(self) || self.wants_cut()
    }

    /// Whether a snapshot waits for its cut, and no request is under way at the barrier.
    #[inline]
    fn wants_cut(&self) -> bool {
        snapshots::wants_barrier(self) && !self.core.pause.is_at_barrier
    }

    /// Lets work wait until core 0 has the keys that it lacks.
    pub(super) fn await_keys(&mut self, mut work: Work, lack: Lack) {
        match lack {
            Lack::Loan => {
                work.prepare_to_wait(&mut self.core);
                return self.lending.queue.push_back(work);
            }
            Lack::Slots(slots) => relocation::gathering::gather_slots(self, &slots),
            Lack::AllSlots => relocation::gathering::request_all(self),
        }
        self.hold(work, Until::SlotsHaveMoved);
    }

    /// Begins a loan. All cores stand at the barrier, and no message is in flight.
    pub(super) fn begin_loan(&mut self) {
        self.lending.next_step = Some(Step::Run);
        self.lending.owners = self.owners_for_loan();
        if self.core.id == CoreId::FIRST {
            // The place of the loan: behind all that any core has run, and before any goes on.
            self.mesh.advance();
            self.enter_reading();
        }
        if self.is_lender() {
            // While `next_step` is set, the turn loop only steps the barrier, which then opens no envelope.
            self.mesh.loans[0].send(Loan::take(&mut self.core));
        }
    }

    /// Whether the loan that has just begun must keep all cores at the barrier.
    pub(super) fn loan_needs_all_cores(&self) -> bool {
        self.lending.owners.is_none()
    }

    /// Takes the step of the loan that follows a meeting. Returns false after the last one.
    pub(super) fn step_loan(&mut self) -> bool {
        if !self.lending.is_about_to_run() {
            assert!(self.try_end_loan(), "the keys were sent back before the meeting");
            return false;
        }
        if self.core.id == CoreId::FIRST {
            self.run_with_loans();
        }
        self.lending.next_step = Some(Step::TakeBack);
        true
    }

    /// A meeting has ended the barrier. Returns true if that was before core 0 ran the queue, which it does now.
    pub(super) fn run_loan_outside(&mut self) -> bool {
        let was_due = self.lending.is_about_to_run() && self.step_loan();
        if was_due {
            self.lending.next_step = Some(Step::AwaitKeys);
        }
        was_due
    }

    /// Takes this core's keys back. Returns false if they have not come yet.
    pub(super) fn try_end_loan(&mut self) -> bool {
        if self.is_lender() {
            if !self.mesh.loans[0].has_arrived() {
                return false;
            }
            self.mesh.loans[0].receive().put_back(&mut self.core);
            writer::on_keys_arrived(self);
        }
        self.lending.next_step = None;
        true
    }

    fn is_lender(&self) -> bool {
        (1..self.core.owners.cores_count()).contains(&self.core.id.index())
    }

    fn owners_for_loan(&self) -> Option<CoreSet> {
        if self.wants_loan_beside_queue() || self.core.pause.is_at_barrier {
            return None;
        }
        self.lending.queue.iter().try_fold(CoreSet::default(), |mut all, work| {
            all.extend(work.owners(&self.core)?);
            Some(all)
        })
    }

    fn run_with_loans(&mut self) {
        let links = &mut self.mesh.loans[..self.core.owners.cores_count() - 1];
        let mut lent: Vec<Option<Loan>> = links.iter_mut().map(|link| Some(link.receive())).collect();
        if let Some(owners) = self.lending.owners {
            self.send_back(&mut lent, owners);
        }
        if self.wants_cut() && self.loan_needs_all_cores() {
            // The queue waits for the next loan. Its records would still be on their way at the cut.
            snapshots::begin_at_barrier(self);
        } else if !lent.is_empty() {
            self.core.stats.loans += 1;
            loans::borrow(&mut self.core, lent);
            writer::on_keys_arrived(self);
            self.run_queue();
            lent = loans::end(&mut self.core);
        } else {
            // The slots have gathered meanwhile.
            self.run_queue();
        }
        self.send_collected_invalidations();
        replication::feed::flush_journal(self);
        // Before the lenders go on, so that their messages about the same keys come later.
        self.send_envelopes();
        self.send_back(&mut lent, CoreSet::default());
    }

    /// Returns the loans of all cores but `kept`.
    fn send_back(&mut self, lent: &mut [Option<Loan>], kept: CoreSet) {
        for (loan, owner) in lent.iter_mut().zip((1..).map(CoreId::new)) {
            if let Some(mut loan) = loan.take_if(|_| !kept.contains(owner)) {
                loan.busy = self.core.own_busy();
                self.mesh.loans[owner.index() - 1].send(loan);
                self.mesh.wake(owner);
            }
        }
    }

    fn run_queue(&mut self) {
        if std::mem::take(&mut self.lending.is_slice_due) {
            // The slots cannot move while the script is suspended.
            if self.core.has_all_keys() {
                _ = self.resume_script()
            } else {
                self.abort_script()
            }
            self.serve_clients_of_lenders();
        }
        if replication::stream::wants_loan(self) && self.loan_needs_all_cores() {
            replication::stream::apply_held_units(self);
            self.serve_clients_of_lenders();
        }
        // The pieces of a transaction must not wait for a pause that has begun since the gate.
        let is_piece = self.core.pause.is_at_barrier;
        let mut run: Option<InputRun> = None;
        for work in std::mem::take(&mut self.lending.queue) {
            // As in a turn, the output limits apply before a pipeline can exceed them by far.
            let client = work.client();
            let unsent_bytes =
                self.connections.of(&self.core, client).filter(|_| !is_piece).map(|own| own.unsent_bytes());
            run =
                unsent_bytes.map(|_| run.filter(|run| run.client == client).unwrap_or_else(|| self.begin_run(client)));
            if unsent_bytes > run.map(|run| run.output_max_bytes) {
                self.hold(work, Until::NextTurn);
                continue;
            }
            self.admit(work, !is_piece);
            self.serve_clients_of_lenders();
        }
        for client in std::mem::take(&mut self.lending.ended) {
            self.on_departure(client, Departure::InputEnded);
        }
    }

    fn serve_clients_of_lenders(&mut self) {
        if !self.core.pause.is_at_barrier && !self.core.is_any_script_half_done() {
            loans::serve_blocked_clients(&mut self.core);
            self.carry_out_effects();
        }
    }
}
