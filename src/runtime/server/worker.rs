//! The turn loop of one core.
//!
//! One pass of the loop, [`Worker::step`], does this:
//!
//! 1. It takes the completions from the backend, and does a slice of background work.
//! 2. It runs a turn: it parses the requests that have arrived and runs or forwards them, handles the messages of other
//!    cores, and prepares replies and envelopes.
//! 3. It submits all operations to the backend. If there is nothing left to do, the core sleeps there, or is `polling`.
//!
//! While a core is at the barrier or waits for a loan, a pass takes one step there instead.
//!
//! These events wake a core: sockets, other cores and threads, the tick (`hz` times a second, but see `resting`), the deadline of a
//! blocked client, and the nap timer. All work that must continue in a moment shares the nap timer, because a timeout with every
//! wait costs about 3 % of the core's time in small turns.
//!
//! Only this module is generic over the backend. `CoreServer` does not know the backend, and is compiled once.

mod deadlines;
mod pacing;
mod polling;
mod receiving;
mod timers;

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use self::pacing::Pacing;
use self::polling::Polling;
use self::timers::{Due, RunningTimers};
use super::CoreServer;
use super::accepting::StandbyAcceptor;
use super::at_barrier::BarrierStep;
use super::background::{self, Place};
use super::{client_walk, limits, resting, stall_log};
use crate::engine::memory_limit;
use crate::persistence::snapshots::saving::ShutdownOptions;
use crate::runtime::features::{self, host::Host};
use crate::runtime::io::backend::{Backend, Completion, Operation, SendMode, Timer};
use crate::runtime::net::acceptor::Acceptor;
use crate::runtime::net::connection::Connection;
use crate::runtime::net::read_budget::ReadBudgets;
use crate::runtime::net::starved::Starved;
use crate::runtime::net::stream_share::StreamShare;
use crate::runtime::process::{crash, pages};

/// Longest sleep of a core that has work to continue. Examples are a snapshot that has used up its share of the time,
/// and a send that found its socket full.
const NAP: Duration = Duration::from_millis(1);
/// Sends are rare if their turns are further apart than this, and have at most so many: a reply, and two replicas.
const RARE_SENDS_US: u64 = 250;
const RARE_SENDS_COUNT: usize = 3;
/// How often core 0 looks for the records of other cores while they keep coming. Replicas get a write so much later at most.
const RECORDS_POLL: Duration = Duration::from_micros(100);
/// How often a core that is stopping checks whether its append-only file can be written again.
const STOP_NAP: Duration = Duration::from_millis(20);
/// If requests of a connection wait for the next turn, its replies wait too, until there are this many bytes.
const GATHERED_BYTES: usize = 16 * 1024;

/// How often a core polls a meeting or a loan before it sleeps. Most take less time than a wake-up.
const SPINS_MAX: u32 = 50;

/// What the next pass begins with.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Turn,
    /// The core is at the barrier, between two turns.
    Barrier,
    /// The turn has come to a loan before it has handled any completion.
    Loan,
}

/// The state of a core after a pass of its loop.
#[derive(Clone, Copy)]
pub enum Step {
    Running,
    /// The core has stopped, and must not be stepped again. Core 0 has the options of the shutdown here.
    Stopped(Option<ShutdownOptions>),
}

/// The non-blocking sends of one turn. Each completes during the call that submits it.
#[derive(Default)]
struct TurnSends {
    count: usize,
    /// Whether one of them leaves output behind, which can be sent as soon as the send has completed.
    has_more: bool,
}

/// How a core waits for work.
#[derive(Default)]
struct Idle {
    /// Whether other cores have been told that this core sleeps.
    is_waiting: bool,
    polling: Polling,
    pacing: Pacing,
    /// The ticks since the core began to rest.
    rested_ticks_count: u32,
}

/// One core and its backend.
pub struct Worker<B> {
    pub backend: B,
    pub server: CoreServer,
    /// Only core 0 has one.
    acceptor: Option<Rc<RefCell<dyn Acceptor>>>,
    /// Set while the core only waits until its append-only file has all writes. It is the value of `Step::Stopped`.
    stopping: Option<Option<ShutdownOptions>>,
    completions: Vec<Completion>,
    /// Received bytes that wait for the next turn, in order.
    deferred: Vec<Completion>,
    /// What waits for the next turn: it has completed during a loan, and is newer than the turn's reading, or it must follow
    /// what has gathered during a pause (`pacing`).
    later: Vec<Completion>,
    starved: Starved,
    read_budgets: ReadBudgets,
    stream_share: StreamShare,
    /// Accepting clients has failed. The next tick tries again.
    accept_is_stuck: bool,
    sends: TurnSends,
    timers: RunningTimers,
    idle: Idle,
    /// With the number of polls since the core last got on.
    phase: (Phase, u32),
}

impl<B: Backend> Worker<B> {
    /// Registers everything that can wake the core. `backend` must have been created on the calling thread.
    pub fn new(mut backend: B, mut server: CoreServer, acceptor: Option<Rc<RefCell<dyn Acceptor>>>) -> Worker<B> {
        backend.watch(Operation::Wake, server.mesh.wake_descriptor());
        if let Some(acceptor) = &acceptor {
            backend.watch(Operation::Signal, acceptor.borrow().signal_descriptor());
            server.begin_accepting(&mut backend, &mut *acceptor.borrow_mut());
        }
        StandbyAcceptor::begin(server.core.view.id, &mut backend);
        let mut worker = Worker {
            backend,
            server,
            acceptor,
            stopping: None,
            completions: Vec::new(),
            deferred: Vec::new(),
            later: Vec::new(),
            starved: Starved::default(),
            read_budgets: ReadBudgets::default(),
            stream_share: StreamShare::default(),
            accept_is_stuck: false,
            sends: TurnSends::default(),
            timers: RunningTimers::default(),
            idle: Idle::default(),
            phase: (Phase::Turn, 0),
        };
        worker.start_tick_timer();
        worker
    }

    /// Steps the core until it stops. Core 0 returns the options of the shutdown.
    ///
    /// # Errors
    /// As [`Worker::step`].
    pub fn run(&mut self) -> io::Result<Option<ShutdownOptions>> {
        loop {
            crash::stop_after_crash();
            if let Step::Stopped(options) = self.step()? {
                return Ok(options);
            }
        }
    }

    /// Does one pass of the loop. Its last act is `Backend::submit`, where the core may sleep. So with a backend that
    /// returns from there at once, one thread can step several cores: each counts as asleep until its next step.
    ///
    /// # Errors
    /// The backend has failed, so the core cannot serve anything any more.
    #[inline]
    pub fn step(&mut self) -> io::Result<Step> {
        self.begin_step()?.map_or_else(|| self.end_step(), Ok)
    }

    /// Does the part of a pass that other cores and clients do not see yet. Returns `None` if [`Worker::end_step`] must
    /// follow, and otherwise the result of a pass that has had no turn.
    ///
    /// # Errors
    /// As [`Worker::step`].
    #[inline]
    pub fn begin_step(&mut self) -> io::Result<Option<Step>> {
        if std::mem::take(&mut self.idle.is_waiting) {
            self.server.mesh.end_wait();
        }
        if !self.timers.is_ticking {
            self.set_ticking(true);
        }
        if let Some(index) = self.idle.pacing.paused.take() {
            self.end_pause(index)?;
        }
        let phase = self.phase.0;
        self.backend.reap(if phase == Phase::Loan { &mut self.later } else { &mut self.completions });
        if let Some(options) = self.stopping {
            return self.continue_stop(options).map(Some);
        }
        if phase == Phase::Turn {
            self.work_between_turns();
        }
        let has_met = phase == Phase::Barrier || self.server.is_barrier_due() && !self.takes_extra_turn();
        if has_met && self.step_barrier()? {
            return Ok(Some(Step::Running));
        }
        self.server.begin_pass();
        if !self.server.mesh.loans.is_waiting() {
            features::begin_turn(&mut self.server);
            self.server.refresh_room();
        }
        // Messages that other cores had sent before these bytes arrived come first (see `mesh`).
        let worked =
            if phase == Phase::Loan && !has_met { self.server.go_on_catching_up() } else { self.server.catch_up() };
        if self.server.mesh.loans.is_waiting() {
            return self.stand_by(Phase::Loan, worked).map(|()| Some(Step::Running));
        }
        self.phase.0 = Phase::Turn;
        self.turn(has_met || worked);
        Ok(None)
    }

    /// Sends the envelopes and the replies of a turn.
    ///
    /// # Errors
    /// As [`Worker::step`].
    #[inline]
    pub fn end_step(&mut self) -> io::Result<Step> {
        if let (Some(_), Some(acceptor)) = (&self.server.stopped, &self.acceptor) {
            // Before other cores learn of the stop and close their clients, which may connect again at once.
            acceptor.borrow().stop_listening();
        }
        let ended_ns = stall_log::end_turn(&mut self.server);
        self.server.end_pass();
        let is_busy = background::end_turn(&mut self.server)
            || !self.completions.is_empty()
            || self.starved.is_active()
            || self.server.has_more_to_do();
        if let Some(options) = self.server.stopped {
            self.server.stopped = None;
            return self.begin_stop(options);
        }
        if !self.timers.is_ticking {
            // The turn may have brought work after its tick.
            self.set_ticking(is_busy || !resting::is_left_alone(&self.server));
        }
        self.submit(is_busy, ended_ns)?;
        Ok(Step::Running)
    }

    /// Does a slice of background work. The replies of the last turn have been submitted, so it does not delay them.
    fn work_between_turns(&mut self) {
        features::after_turn(&mut self.server);
        if self.server.background.has_work() {
            let has_events = self.completions.iter().any(|event| event.operation != Operation::Timer(Timer::Nap));
            self.server.background.begin_pass(has_events || self.server.mesh.has_mail());
            background::run(&mut self.server, Place::BeforeTurn);
        }
    }

    /// Whether the core first takes what its primary has sent during a slow turn. The barrier may be for a promotion, which
    /// would drop that. It puts the barrier off only once.
    #[cold]
    fn takes_extra_turn(&mut self) -> bool {
        const SLOW_TURN_NS: u64 = 10_000_000;
        let CoreServer { core, mesh, at_barrier, .. } = &mut self.server;
        let is_of_primary = |event: &Completion| match event.operation {
            Operation::Receive(index) => core.clients.get(index as usize).is_some_and(|client| client.is_upstream),
            _ => false,
        };
        at_barrier.has_had_extra_turn = !(at_barrier.has_had_extra_turn || mesh.barrier.is_at_meeting())
            && self.completions.iter().any(is_of_primary)
            && core.stats.turn_ns() > SLOW_TURN_NS;
        at_barrier.has_had_extra_turn
    }

    /// Takes one step at the barrier. Returns true if the core is still there, which ends this pass. Meanwhile its
    /// completions are only collected.
    #[cold]
    fn step_barrier(&mut self) -> io::Result<bool> {
        self.completions.append(&mut self.later);
        let step = self.server.step_barrier();
        if step != BarrierStep::Left {
            self.stand_by(Phase::Barrier, step == BarrierStep::Arrived)?;
        }
        Ok(step != BarrierStep::Left)
    }

    /// Ends a pass in which the core waits for others. At first it only offers its CPU to other threads. Later it sleeps until
    /// it is woken, but at most for a nap. `has_got_on` is true if this is a new wait.
    #[cold]
    fn stand_by(&mut self, phase: Phase, has_got_on: bool) -> io::Result<()> {
        let polls_count = if has_got_on || self.phase.0 != phase { 0 } else { SPINS_MAX.min(self.phase.1 + 1) };
        self.phase = (phase, polls_count);
        self.server.core.observed.stall_watch.note_wait_for_cores();
        if polls_count < SPINS_MAX {
            // The last core to arrive waits for nobody.
            if !self.server.mesh.barrier.has_result() {
                self.backend.yield_cpu();
            }
            return self.backend.submit(0);
        }
        if let Some(arrived_at) = self.server.lending.arrived_at.filter(|_| phase == Phase::Loan) {
            // The borrower may run a slow script.
            self.server.core.show_life(arrived_at);
        }
        let is_nap = |event: &mut Completion| event.operation == Operation::Timer(Timer::Nap);
        let naps = self.completions.extract_if(.., is_nap).chain(self.later.extract_if(.., is_nap));
        if naps.count() > 0 || !self.timers.is_napping {
            self.start_nap_timer(NAP);
        }
        self.idle.is_waiting = self.server.mesh.begin_wait();
        self.backend.submit(usize::from(self.idle.is_waiting))
    }

    /// Does the rest of a turn that has caught up with the other cores. `worked` is true if that was any work.
    fn turn(&mut self, mut worked: bool) {
        worked |= self.handle_completions();
        if !self.later.is_empty() {
            self.completions.append(&mut self.later);
        }
        // If input is left, other cores wait for the end of this turn.
        if self.completions.is_empty() {
            worked |= self.server.take_messages();
        }
        worked |= self.server.background.has_work() && background::run(&mut self.server, Place::InTurn);
        worked |= features::poll(&mut self.server);
        worked |= self.server.end_disk_waits();
        self.server.settle();
        worked |= self.server.tell_dropped();
        if worked || self.server.limits.is_due(&self.server.core, &self.server.connections) {
            worked = true;
            self.server.keep_limits();
        }
        let core = &self.server.core;
        self.stream_share.end_turn(|| core.time.nanos.now_ns().saturating_sub(core.stats.turn_begun_ns));
        features::end_turn(&mut self.server);
        features::write_journal(&mut self.server, &mut self.backend);
        memory_limit::publish(&self.server.core);
        self.update_receives();
        self.resume_starved();
        if self.server.connections.has_closing() {
            self.close_connections();
        }
        self.flush_connections();
        features::submit(&mut self.server, &mut self.backend);
        let CoreServer { core, waits, .. } = &mut self.server;
        core.stats.guards.follow(&mut waits.delays, core.time.clock.monotonic_us());
        if worked {
            self.server.core.stats.turn_ends();
        }
    }

    /// Submits all operations, and sleeps if the core has nothing else to do. Its turn has ended at `ended_ns`.
    fn submit(&mut self, is_busy: bool, ended_ns: u64) -> io::Result<()> {
        self.start_deadline_timer();
        if self.idle.pacing.paused.is_some() && !self.timers.is_napping {
            self.start_nap_timer(pacing::PAUSE);
        }
        let sends = std::mem::take(&mut self.sends);
        // A send may find its socket full, so the core must soon look at the results. Frequent sends share a nap for that.
        // A rare one gets another turn at once, which costs less than a wake-up.
        let now_us = self.server.core.time.clock.monotonic_us();
        let is_rare = sends.count > 0
            && now_us > std::mem::replace(&mut self.timers.sent_at_us, now_us) + RARE_SENDS_US
            && sends.count <= RARE_SENDS_COUNT;
        let is_busy = is_busy || is_rare && !self.timers.is_napping;
        if !self.timers.is_napping
            && (sends.count > 0 && !is_rare
                || self.server.background.has_work()
                || features::needs_short_timer(&self.server)
                || self.server.wants_loan()
                || limits::has_waiters(&self.server))
        {
            self.start_nap_timer(NAP);
        }
        if !is_busy && self.server.merging.plan_poll(&self.server.core, &mut self.server.mesh) {
            self.backend.start_timer(Timer::Records, RECORDS_POLL);
        }
        // Each send of this turn completes within the call, so the core sleeps until there is one more event. If a
        // socket was full, that event may be the end of the nap.
        let want =
            sends.count + usize::from(!(sends.has_more || sends.count > 0 && features::has_more_output(&self.server)));
        self.idle.is_waiting = !is_busy && self.server.begin_wait();
        let due_ns = self.timers.first_due_ns(ended_ns);
        self.server.core.observed.stall_watch.expect_turn(if self.idle.is_waiting { due_ns } else { ended_ns });
        if self.idle.is_waiting { self.wait(want) } else { self.backend.submit(0) }
    }

    /// Handles the completions of this turn. Returns true if there was any but the nap timer.
    fn handle_completions(&mut self) -> bool {
        let mut worked = false;
        self.read_budgets.turn_begins();
        let for_others = self.server.turn_progress();
        let mut takes_input = true;
        let mut kept_count = 0;
        for place in 0..self.completions.len() {
            let completion = self.completions[place];
            worked |= !matches!(completion.operation, Operation::Timer(Timer::Nap));
            match completion.operation {
                // Connections that have had nothing of this turn come first in the next one.
                Operation::Receive(index) if !takes_input && !self.read_budgets.use_up(index) => {
                    self.completions[kept_count] = completion;
                    kept_count += 1;
                }
                Operation::Receive(index) => {
                    self.handle_receive(index, completion);
                    let cores_count = self.server.core.view.owners.cores_count();
                    takes_input &= !self.server.turn_progress().ends_input(for_others, cores_count);
                }
                Operation::Send(index) => self.on_sent(index, completion.result),
                _ => self.handle(completion),
            }
        }
        self.completions.truncate(kept_count);
        if !self.deferred.is_empty() {
            self.completions.append(&mut self.deferred);
        }
        worked
    }

    /// Handles any completion. Receives and sends are frequent, and have a shorter way in a turn.
    #[inline(never)]
    fn handle(&mut self, completion: Completion) {
        match completion.operation {
            Operation::Receive(index) => self.handle_receive(index, completion),
            // The receive that replaces the cancelled one finds the end of the stream.
            Operation::PeerEnded(_) if completion.result == -libc::ECANCELED => {}
            Operation::PeerEnded(index) => self.backend.cancel(Operation::Receive(index)),
            Operation::Send(index) => self.on_sent(index, completion.result),
            Operation::Accept => self.accept(),
            Operation::Timer(Timer::Standby) => {
                self.server.standby.check_first_core(&mut self.server.mesh, &mut self.backend)
            }
            Operation::Timer(Timer::Records) => self.server.mesh.records.on_timer(),
            Operation::Timer(Timer::Nap) => self.timers.is_napping = false,
            Operation::Timer(Timer::Tick) => {
                match resting::count_tick(&mut self.server) {
                    true => self.start_tick_timer(),
                    false => self.timers.is_ticking = false,
                }
                if std::mem::take(&mut self.accept_is_stuck) {
                    self.accept();
                }
                self.server.tick();
                client_walk::plan_part(&mut self.server, &mut self.backend);
                if resting::is_release_due(&self.server, &mut self.idle.rested_ticks_count, !self.timers.is_ticking) {
                    self.backend.release_buffers();
                    pages::release_work();
                }
            }
            Operation::Timer(Timer::Visits) => client_walk::on_timer(&mut self.server, &mut self.backend),
            Operation::Timer(Timer::Deadline) => {
                self.timers.deadlines.end();
                self.server.time_out();
            }
            Operation::Signal => self.handle_signals(),
            Operation::Wake | Operation::Cancel => {}
            operation => features::on_completion(&mut self.server, &mut self.backend, operation, completion.result),
        }
    }

    /// Starts a timer for the next deadline of a blocked client or of a feature.
    fn start_deadline_timer(&mut self) {
        let core = &self.server.core;
        let next =
            core.key_users.blocked.next_deadline_ms().into_iter().chain(features::deadline_ms(&self.server)).min();
        let Some(next_ms) = next else { return };
        if let Some(delay_ms) = self.timers.deadlines.start(next_ms, self.server.now_ms()) {
            self.backend.start_timer(Timer::Deadline, Duration::from_millis(delay_ms));
        }
    }

    /// Lets a resting core whose timer has ended sleep without ticks, or tick again.
    #[cold]
    fn set_ticking(&mut self, is_ticking: bool) {
        self.server.core.read_clock();
        self.server.solitude = Default::default();
        features::set_ticking(&mut self.server, is_ticking);
        if is_ticking {
            self.start_tick_timer();
        }
    }

    fn start_tick_timer(&mut self) {
        self.timers.is_ticking = true;
        let hz = self.server.core.view.config.hz.clamp(1, 500);
        let delay = Duration::from_millis(1000 / u64::from(hz));
        self.timers.tick_due = Due::after(delay);
        self.backend.start_timer(Timer::Tick, delay);
    }

    fn start_nap_timer(&mut self, delay: Duration) {
        (self.timers.is_napping, self.timers.nap_due) = (true, Due::after(delay));
        self.backend.start_timer(Timer::Nap, delay);
    }

    fn on_send_failed(&mut self, index: u32) {
        self.server.connections.get_mut(index).into_iter().for_each(Connection::send_failed);
        self.server.waiting().end_for_release(index);
        self.server.connection_broke(index);
    }

    fn on_sent(&mut self, index: u32, result: i32) {
        match usize::try_from(result) {
            Ok(count) => {
                let CoreServer { core, connections, limits, .. } = &mut self.server;
                connections.on_sent(core, index, count);
                limits.account_sent(core, connections, index);
            }
            Err(_) if result == -libc::EAGAIN => self.server.connections.on_send_stalled(index),
            // The socket may still have writes that the failed primary has acknowledged.
            Err(_) if self.server.core.clients.get(index as usize).is_some_and(|client| client.is_upstream) => {
                self.server.connections.at(index).send_failed();
                self.receive_to_end(index);
            }
            Err(_) => self.on_send_failed(index),
        }
        let Some(&Connection { is_stalled, is_shut, .. }) = self.server.connections.get(index) else { return };
        if is_stalled {
            self.server.connections.watch(index);
        }
        if is_shut {
            self.server.remove_if_finished(index);
        }
    }

    /// Accepts waiting clients and assigns each to a core.
    fn accept(&mut self) {
        let Some(acceptor) = &self.acceptor else {
            let CoreServer { standby, core, census, mesh, .. } = &mut self.server;
            let clients = standby.accept(core, census, &mesh.barrier, &mut self.backend);
            return self.server.admit_clients(clients);
        };
        let (mut acceptor, server) = (acceptor.borrow_mut(), &mut self.server);
        let batch = acceptor.accept(&mut || server.census.next_id(), server.core.view.config.tcp_keepalive);
        server.admit_clients(batch.accepted);
        self.accept_is_stuck = batch.is_stuck;
        if !batch.is_stuck {
            self.backend.await_input(Operation::Accept, acceptor.descriptor());
        }
    }

    /// Sends the output that connections have collected in this turn. If a connection's requests wait for the next
    /// turn or run on other cores, its short replies wait for theirs, because each send wakes the client.
    fn flush_connections(&mut self) {
        self.server.review_held_output();
        if self.server.connections.is_output_held {
            // The output grows meanwhile, so its limits still apply.
            for place in 0..self.server.connections.dirty.len() {
                self.server.check_output(self.server.connections.dirty[place]);
            }
            return;
        }
        let dirty_count = self.server.connections.dirty.len();
        let mut kept_count = 0;
        for place in 0..dirty_count {
            let index = self.server.connections.dirty[place];
            // A connection that has exceeded its output limit just now is closed in the next turn.
            if !self.server.check_output(index) {
                continue;
            }
            let is_behind = self.read_budgets.is_behind(index);
            let connection = self.server.connections.at(index);
            if !((is_behind || connection.awaits_more_output()) && connection.output_bytes() < GATHERED_BYTES) {
                self.flush_connection(index);
                continue;
            }
            // The reply from another core makes the connection dirty again.
            connection.is_dirty = is_behind;
            self.server.connections.watch(index);
            self.server.connections.dirty[kept_count] = index;
            kept_count += usize::from(is_behind);
        }
        let dirty = &mut self.server.connections.dirty;
        if dirty.len() == dirty_count {
            dirty.truncate(kept_count);
        } else {
            dirty.drain(kept_count..dirty_count);
        }
    }

    #[inline(always)]
    fn flush_connection(&mut self, index: u32) {
        let Some(connection) = self.server.connections.get_mut(index) else { return };
        connection.is_dirty = false;
        if connection.is_shut {
            return;
        }
        let descriptor = connection.descriptor();
        let mode = if connection.is_stalled { SendMode::WaitForRoom } else { SendMode::NonBlocking };
        let outgoing = match connection.prepare_send() {
            Ok(Some(outgoing)) => outgoing,
            Ok(None) => return,
            Err(_) => return self.on_send_failed(index),
        };
        // SAFETY: the connection does not touch what is being sent, and it is removed only when the send has completed.
        unsafe { self.backend.send(index, descriptor, outgoing, mode) };
        if mode == SendMode::NonBlocking {
            self.sends.count += 1;
            self.sends.has_more |= connection.has_more_than_is_sent();
        }
    }

    /// Shuts down the sockets of clients that must be closed. The clients are removed when their operations have
    /// completed.
    #[inline(never)]
    fn close_connections(&mut self) {
        for index in self.server.connections.take_closable(&self.server.core) {
            let Some(connection) = self.server.connections.get_mut(index) else { continue };
            connection.shut_down();
            if connection.receiving {
                self.backend.cancel(Operation::Receive(index));
            }
            if connection.is_sending {
                self.backend.cancel(Operation::Send(index));
            }
            self.server.remove_if_finished(index);
        }
    }

    fn handle_signals(&mut self) {
        while let Some(signal) = self.acceptor.as_ref().and_then(|acceptor| acceptor.borrow_mut().next_signal()) {
            features::on_signal(&mut self.server, signal == libc::SIGINT);
        }
    }

    /// Stops serving. The core then only completes the operations that are under way.
    #[cold]
    fn begin_stop(&mut self, options: Option<ShutdownOptions>) -> io::Result<Step> {
        features::begin_stop(&mut self.server, &mut self.backend);
        self.stopping = Some(options);
        // The end of a pause would put the completions of the disk off until a turn, and none follows.
        self.idle.pacing = Pacing::default();
        self.await_files(options)
    }

    /// Does one pass of a core that is stopping.
    #[cold]
    fn continue_stop(&mut self, options: Option<ShutdownOptions>) -> io::Result<Step> {
        self.server.begin_pass();
        for completion in std::mem::take(&mut self.completions) {
            use Operation::{DiskSync, DiskWrite, Send};
            if matches!(completion.operation, DiskWrite | DiskSync | Send(_) | Operation::Timer(Timer::Nap)) {
                self.handle(completion);
            }
        }
        features::poll_stop(&mut self.server, &mut self.backend);
        self.await_files(options)
    }

    /// Sleeps if the append-only file still lacks writes. Otherwise goes on with the stop.
    fn await_files(&mut self, options: Option<ShutdownOptions>) -> io::Result<Step> {
        if features::delays_stop(&self.server) {
            if !self.timers.is_napping {
                self.start_nap_timer(STOP_NAP);
            }
            return self.backend.submit(1).map(|()| Step::Running);
        }
        self.send_last_replies(options)
    }

    /// Ends the features, and sends the last replies as far as the sockets take them at once.
    fn send_last_replies(&mut self, options: Option<ShutdownOptions>) -> io::Result<Step> {
        features::stop(&mut self.server);
        // Short replies must not wait for more replies now.
        let indexes: Vec<usize> = self.server.core.clients.iter().map(|(index, _)| index).collect();
        for index in indexes {
            self.server.connections.at(index as u32).is_overdue = true;
            self.server.connections.mark_dirty(index as u32);
        }
        self.read_budgets.turn_begins();
        self.flush_connections();
        self.backend.submit(0)?;
        self.server.send_envelopes();
        Ok(Step::Stopped(options))
    }
}
