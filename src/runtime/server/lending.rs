//! Runs the requests that need keys of other cores (`engine::loans`). They queue up on one of their owners, the *borrower*,
//! and one loan serves all of them:
//!
//! ```text
//! the borrower   asks the other owners at the end of its turn
//! each of them   comes to that place in the order, lends its keys, and waits (`cores::loans`)
//! the borrower   runs the queue, sends what that has caused, and gives the keys back
//! ```
//!
//! No other core takes part. A request that may use any key, or the state of the node, is borrowed for by core 0.

use std::collections::VecDeque;

use super::CoreServer;
use super::input::InputRun;
use super::message::Departure;
use super::reruns::{self, Reruns};
use super::waits::Until;
use super::work::Work;
use crate::base::client_ref::ClientRef;
use crate::base::clock::Clock;
use crate::base::core_id::CoreSet;
use crate::base::hash::HashSet;
use crate::base::timestamp::Timestamp;
use crate::engine::blocking;
use crate::engine::core::Core;
use crate::engine::loans::{self, Loan};
use crate::engine::scripting::parked;
use crate::runtime::cores::loans::{Parcel, Turn};
use crate::runtime::features::replication;

/// What waits on one core for a loan.
#[derive(Default)]
pub struct Lending {
    /// It is newer than any work of its client that has a `Wait`.
    queue: VecDeque<Work>,
    /// The ids of the clients of this work.
    clients: HashSet<u64>,
    /// Those whose input has ended. If their last command blocks, they are closed.
    ended: Vec<ClientRef>,
    /// The cores that the last loan has shown to be needed too.
    more: CoreSet,
    /// Some of the work has waited for a slow core.
    is_overdue: bool,
    /// The suspended script needs a loan for its next slice.
    pub is_slice_due: bool,
    /// That was so when this core last asked. So the lenders know of the script.
    pub is_for_slice: bool,
    /// When this core last asked, its primary's stream waited for a loan. So all that came before has its place.
    is_for_stream: bool,
    /// When this core came to the last hand-over.
    pub arrived_at: Option<Clock>,
    pub reruns: Reruns,
}

impl Lending {
    /// Lets work wait for the next loan.
    pub fn push(&mut self, work: Work) {
        self.clients.insert(work.client().id);
        self.queue.push_back(work);
    }

    /// Whether any work waits.
    #[inline]
    pub fn has_work(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Whether work of this client waits, which its later work must not overtake.
    #[inline]
    pub fn has_work_of(&self, client: ClientRef) -> bool {
        self.has_work() && self.clients.contains(&client.id)
    }

    /// Drops the queued work that must not run for a client that is leaving.
    pub fn on_departure(&mut self, client: ClientRef, departure: Departure) {
        if !self.has_work_of(client) {
            return;
        }
        if departure == Departure::InputEnded {
            return self.ended.push(client);
        }
        self.queue.retain_mut(|work| work.client().id != client.id || work.survives(departure, Until::SlotsHaveMoved));
    }

    /// The cores that each piece of queued work needs, and those for blocked clients, unless any of them is `late`. Work behind
    /// such work of its client is left out too.
    fn timely_needs(&self, core: &Core, late: CoreSet) -> impl Iterator<Item = CoreSet> {
        let mut delayed = HashSet::default();
        let of_work = self.queue.iter().filter_map(move |work| {
            let (cores, id) = (work.owners(core).unwrap_or(core.view.slot_cores()), work.client().id);
            if !cores.common(late).is_empty() {
                delayed.insert(id);
            }
            (!delayed.contains(&id)).then_some(cores)
        });
        let of_waiters = core
            .key_users
            .blocked
            .has_unserved()
            .then(|| blocking::partners(core, &core.key_users.blocked.unserved_slots()));
        of_work.chain(of_waiters.filter(|cores| cores.common(late).is_empty()))
    }
}

impl CoreServer {
    /// Whether anything on this core waits for a loan.
    #[inline]
    pub(super) fn wants_loan(&self) -> bool {
        self.lending.has_work()
            || self.lending.is_slice_due
            || self.core.key_users.blocked.has_unserved()
            || replication::stream::wants_loan(self)
    }

    /// Sends the collected envelopes, and then asks for a loan if one is wanted.
    #[inline(always)]
    pub(super) fn end_pass(&mut self) {
        reruns::report_ended(self);
        super::resting::show_figures(self);
        self.send_envelopes();
        if self.wants_loan() && !(self.mesh.loans.is_asking() || self.mesh.loans.is_waiting()) {
            self.ask_for_loan();
        }
    }

    /// Asks the owners for all that waits and needs no core that is late.
    #[cold]
    fn ask_for_loan(&mut self) {
        let (core, lending, late) = (&self.core, &self.lending, self.mesh.loans.late_cores());
        let is_for_stream = replication::stream::wants_loan(self);
        let others = (lending.is_slice_due.then(|| parked::lenders_of_parked_script(core)).into_iter())
            .chain(is_for_stream.then(|| core.view.slot_cores()));
        let mut timely =
            lending.timely_needs(core, late).chain(others.filter(|cores| cores.common(late).is_empty())).peekable();
        if timely.peek().is_none() {
            return;
        }
        let cores: CoreSet = timely.flatten().chain(lending.more.without(late)).collect();
        self.lending.is_for_stream = is_for_stream;
        self.lending.is_for_slice = self.lending.is_slice_due;
        self.mesh.ask_for_loan(cores.common(self.core.view.slot_cores()).without(CoreSet::of(self.core.view.id)));
    }

    /// Takes this core's next step in the loan that is next in the order. Returns true if that has ended for this core.
    #[cold]
    pub(super) fn step_loan(&mut self) -> bool {
        let (stamp, handover) = self.mesh.next_loan().map(|(stamp, own)| (stamp, own.clone())).expect("a loan is next");
        let (now_us, is_new) = (self.core.time.clock.monotonic_us(), !self.mesh.loans.is_waiting());
        if is_new {
            self.lending.arrived_at = Some(self.core.time.clock);
            self.enter_place(stamp, false);
            // What this core has done so far must reach the others before anything that the borrower does.
            self.send_all();
            if self.core.view.config.cluster_enabled {
                // For what the borrower adds to this core's file. Its replies wait for this batch.
                self.core.log.open_file_batch();
            }
            let loan = self.mesh.loans.is_lender(&handover).then(|| Loan::take(&mut self.core));
            self.mesh.loans.arrive(handover, loan.map(|loan| self.parcel(loan)), now_us);
        }
        match self.mesh.loans.poll(if self.stopped.is_some() { u64::MAX } else { now_us }) {
            Turn::Wait => return false,
            Turn::GiveUp => self.lending.is_overdue = true,
            Turn::Run(lenders, parcels) => self.run_with_loans(stamp + 1, lenders, parcels),
            Turn::TakeBack(borrower, parcel) => {
                parcel.loan.put_back(&mut self.core);
                self.core.time.pass(parcel.slow_until);
                self.core.time.note_seen(parcel.seen_time);
                self.enter_place(stamp + 1, false);
                self.enter(Timestamp::after(stamp + 1), None);
                if let Some(borrower) = borrower {
                    self.core.log.on_keys_arrived();
                    self.at_barrier.has_lent |= self.core.running.is_at_barrier();
                    self.on_script_news(borrower, parcel.script);
                }
                self.carry_out_effects();
            }
        }
        true
    }

    fn parcel(&self, loan: Loan) -> Parcel {
        let (script, state_version) = (self.busy_script.news(&self.core), self.mesh.state_version());
        let slow_until = self.core.time.slow_until();
        Parcel {
            loan,
            script,
            state_version,
            limit_ns: self.backlog.limit_ns(),
            slow_until,
            seen_time: self.core.seen_time(),
        }
    }

    /// Runs what waits for the keys of `lenders`, at the place `ns`, and gives these back.
    fn run_with_loans(&mut self, ns: u64, lenders: CoreSet, parcels: Vec<Parcel>) {
        lenders.iter().zip(&parcels).for_each(|(lender, parcel)| self.on_script_news(lender, parcel.script));
        let limit_ns = parcels.iter().map(|parcel| parcel.limit_ns).fold(self.backlog.limit_ns(), u64::min);
        // Core 0 applies a state update before the others. They must not use its keys by the old state.
        let is_outdated = parcels.iter().any(|parcel| parcel.state_version > self.mesh.state_version());
        // The stream has gone on since the loan was asked for, so its last units come later in the order.
        let is_early = replication::stream::wants_loan(self) && !self.lending.is_for_stream;
        parcels.iter().for_each(|parcel| self.core.time.note_seen(parcel.seen_time));
        let mut loans: Vec<Loan> = parcels.into_iter().map(|parcel| parcel.loan).collect();
        if !(is_outdated || is_early) {
            self.core.begin_requests();
            self.enter_place(ns, false);
            // Requests that wait for a suspended script come behind its slices.
            self.enter(Timestamp::at(ns).min(Timestamp::after(limit_ns)), None);
            self.core.key_users.blocked.retry_unserved();
            if !lenders.is_empty() {
                loans::borrow(&mut self.core, lenders, std::mem::take(&mut loans));
                self.core.log.on_keys_arrived();
            }
            self.run_queue(limit_ns != u64::MAX);
            if !lenders.is_empty() {
                loans = loans::end(&mut self.core);
            }
            reruns::report_ended(self);
            // Before the lenders go on, so that nobody sees the keys without what else their requests have done.
            self.send_all();
        }
        let parcels: Vec<Parcel> = loans.into_iter().map(|loan| self.parcel(loan)).collect();
        self.mesh.loans.give_back(parcels);
        if !self.wants_loan() {
            self.mesh.loans.reset_patience();
        }
    }

    /// With `is_behind`, pinned requests wait for some of the keys.
    fn run_queue(&mut self, is_behind: bool) {
        let needs_all = |work: &Work| work.owners(&self.core).is_none();
        let is_for_all = self.core.has_all_keys() && self.lending.queue.iter().any(needs_all);
        self.core.stats.loans += u64::from(self.core.key_users.is_borrowing());
        self.core.stats.all_keys_stops += u64::from(self.core.key_users.is_borrowing() && is_for_all);
        self.carry_out_effects();
        if self.lending.is_for_slice && parked::lenders_of_parked_script(&self.core).is_empty() {
            let holds_requests = self.core.scripting.parked.holds_requests();
            self.lending.is_slice_due = false;
            self.resume_script();
            if holds_requests {
                // The lenders' clients get a turn before the next such script.
                return;
            }
        }
        if replication::stream::wants_loan(self) && self.core.has_all_keys() && !is_behind {
            replication::stream::apply_held_units(self);
            self.carry_out_effects();
        }
        // The pieces of a transaction must not wait for a pause that has begun since the gate.
        let is_piece = self.core.running.is_at_barrier();
        let mut run: Option<InputRun> = None;
        self.lending.clients.clear();
        for mut work in std::mem::take(&mut self.lending.queue) {
            // As in a turn, the output limits apply before a pipeline can exceed them by far.
            let client = work.client();
            let unsent_bytes =
                self.connections.of(&self.core, client).filter(|_| !is_piece).map(|own| own.unsent_bytes());
            run =
                unsent_bytes.map(|_| run.filter(|run| run.client == client).unwrap_or_else(|| self.begin_run(client)));
            // Others may have pushed elements since its client has gone, which nobody would get.
            let has_gone = self.lending.is_overdue && self.lending.ended.contains(&client);
            let is_abandoned = has_gone && !work.survives(Departure::InputEnded, Until::SlotsHaveMoved);
            match () {
                () if self.lending.has_work_of(client) => self.lending.push(work),
                () if is_abandoned => self.departures().abandon(client),
                () if unsent_bytes > run.map(|run| run.output_max_bytes) => self.replies().hold(work, Until::NextTurn),
                () if is_behind && !is_piece && !self.core.scripting.parked.is_busy() => {
                    self.replies().hold(work, Until::NextTick)
                }
                () => self.admit(work, !is_piece),
            }
        }
        for client in std::mem::take(&mut self.lending.ended) {
            self.departures().on_departure(client, Departure::InputEnded);
        }
        // Only the lenders knew with which other cores their slots are tied.
        self.lending.more = self.lending.timely_needs(&self.core, self.mesh.loans.late_cores()).flatten().collect();
        self.lending.is_overdue &= self.lending.has_work();
    }
}
