//! The turn loop: the work of one core.
//!
//! In each turn, a core:
//!
//! - takes the completions from its ring,
//! - parses the requests that have arrived, and runs or forwards them,
//! - handles what other cores have sent,
//! - prepares the replies and the envelopes for other cores,
//! - enters the ring once. This submits everything. If there is nothing left to do, it also waits for the next event.
//!
//! The core sleeps only in that last step, or at the `barrier`. These events wake it: sockets, the bell that other cores ring, the tick
//! (`hz` times a second), and the nap timer, which is set if some work must continue in a moment. All such work shares
//! one timer, because a timeout with every wait costs about 3 % of the core's time in small turns.
//!
//! The path of a request: `Worker::completed` (bytes have arrived) -> `requests::CoreServer::input` (parsing) ->
//! `gate::check` -> `execute::run` on this core -> `Worker::flush_connections` -> the ring. If another core owns the
//! slot, the request goes there through the `mesh`, and its reply comes back through `Connection::arrived`.

use std::cell::RefCell;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::CoreServer;
use super::message::Message;
use crate::base::clock::TurnClock;
use crate::engine::client::Client;
use crate::engine::core::Core;
use crate::engine::memory_limit;
use crate::persistence::snapshots::saving::ShutdownOptions;
use crate::runtime::cores::census::Census;
use crate::runtime::cores::mesh::Mesh;
use crate::runtime::features::aof::{files, recording};
use crate::runtime::features::{self, bus, key_moves, replication, shutdown};
use crate::runtime::io::disk::{Disk, Ended};
use crate::runtime::io::ring::{ClientRing, Completion, Operation, Patience};
use crate::runtime::net::connection::Outgoing;
use crate::runtime::net::entrance::Entrance;
use crate::runtime::net::share::{Shares, Verdict};
use crate::runtime::net::starved::Starved;

/// Longest sleep of a core that has work to continue. Examples are a snapshot that has used up its share of the time,
/// and a send that found its socket full.
const NAP: Duration = Duration::from_millis(1);
/// How often a core that is stopping checks whether its append-only file can be written again.
const LAST_NAP: Duration = Duration::from_millis(20);
/// Longest time that a core that is stopping waits for room in the queues to other cores.
const GOODBYE_MAX: Duration = Duration::from_secs(5);
/// If requests of a connection wait for the next turn, its replies wait too, until there are this many bytes.
const GATHERED_BYTES: usize = 16 * 1024;
/// How many keys of slots that have left this node are reported as removed in one turn. This takes about 0.2 ms.
const TOLD_PER_TURN: usize = 512;

/// One core with everything that drives it.
pub struct Worker {
    ring: ClientRing,
    pub requests: CoreServer,
    census: Arc<Census>,
    entrance: Option<Rc<RefCell<Entrance>>>,
    completions: Vec<Completion>,
    /// Received bytes that wait for the next turn, in order.
    deferred: Vec<Completion>,
    starved: Starved,
    shares: Shares,
    /// Accepting clients has failed. The next tick tries again.
    entrance_is_stuck: bool,
    /// Sends of this turn that do not wait for room in the socket. Each completes during the call that submits it.
    sends_submitted: usize,
    /// Whether one of these sends leaves output behind, which can be sent as soon as the send has completed.
    sends_more: bool,
    turn_clock: TurnClock,
    /// Whether the nap timer is in the ring.
    naps: bool,
    disk: Disk,
    /// The earliest deadline of a waiting client for which a timer is in the ring, in monotonic milliseconds.
    deadline_ms: Option<u64>,
}

impl Worker {
    /// Registers everything that can wake the core. `ring` must have been created on the calling thread.
    pub fn new(
        mut ring: ClientRing,
        core: Core,
        mesh: Mesh<Message>,
        census: Arc<Census>,
        entrance: Option<Rc<RefCell<Entrance>>>,
    ) -> Worker {
        ring.watch(Operation::Bell, mesh.bell_descriptor());
        if let Some(entrance) = &entrance {
            let entrance = entrance.borrow();
            ring.watch(Operation::Signal, entrance.signals.as_raw_fd());
            ring.await_input(Operation::Accept, entrance.descriptor());
        }
        let mut worker = Worker {
            ring,
            requests: CoreServer::new(core, mesh, census.clone()),
            census,
            entrance,
            completions: Vec::with_capacity(1024),
            deferred: Vec::new(),
            starved: Starved::default(),
            shares: Shares::default(),
            entrance_is_stuck: false,
            sends_submitted: 0,
            sends_more: false,
            turn_clock: TurnClock::read(),
            naps: false,
            disk: Disk::default(),
            deadline_ms: None,
        };
        worker.arm_tick();
        worker
    }

    /// Runs turns until the node stops. Core 0 returns the options of the shutdown.
    ///
    /// # Errors
    /// The ring has failed, so the core cannot serve anything any more.
    pub fn run(mut self) -> io::Result<Option<ShutdownOptions>> {
        loop {
            let busy = self.turn();
            if let Some(stopped) = self.requests.stopped.take() {
                self.say_goodbye();
                return Ok(stopped);
            }
            self.enter(busy)?;
            self.ring.reap(&mut self.completions);
            // The replies of this turn have been submitted, so background work does not delay them.
            let is_asked = self.is_asked();
            self.requests.pay_debts(is_asked);
            features::work_between_turns(&mut self.requests, is_asked);
        }
    }

    /// Does the work of one turn. Returns true if there is more to do at once.
    fn turn(&mut self) -> bool {
        let mut worked = self.requests.is_barrier_due();
        if worked {
            self.requests.attend_barrier(&mut self.turn_clock);
        }
        self.set_clock();
        bus::look_for_standstill(&mut self.requests);
        // What other cores had sent when these bytes arrived comes first (see `mesh`).
        worked |= self.requests.take_messages();
        worked |= self.take_completions();
        worked |= self.requests.take_messages();
        worked |= features::attend(&mut self.requests);
        self.requests.settle();
        worked |= self.requests.tell_dropped(TOLD_PER_TURN);
        if worked || self.requests.is_easing() {
            worked = true;
            self.requests.keep_limits();
        }
        features::end_turn(&mut self.requests);
        if recording::is_active(&self.requests) {
            self.append();
        } else {
            self.requests.core.journal.discard();
        }
        memory_limit::enter_spared(&mut self.requests.core);
        self.adopt_connections();
        self.resume_starved();
        self.close_connections();
        self.flush_connections();
        self.flush_bus();
        if worked {
            self.requests.core.stats.turn_ends();
        }
        let held_back = self.requests.mesh.flush();
        held_back || !self.completions.is_empty() || self.starved.is_active() || self.requests.has_more_to_do()
    }

    /// Whether anything except the nap timer has completed and waits for the next turn.
    fn is_asked(&self) -> bool {
        self.completions.iter().any(|completion| !matches!(completion.operation, Operation::Nap))
    }

    fn set_clock(&mut self) {
        self.requests.set_clock(&mut self.turn_clock);
    }

    /// Enters the ring: submits all operations, and waits if the core has nothing else to do.
    fn enter(&mut self, busy: bool) -> io::Result<()> {
        self.arm_deadline();
        let sends = std::mem::take(&mut self.sends_submitted);
        if !self.naps && (sends > 0 || features::naps(&self.requests)) {
            self.naps = true;
            self.ring.nap_after(NAP);
        }
        // Each send of this turn completes within the call, so the core sleeps until there is one event more. If a
        // socket was full, that event may be the end of the nap.
        let want = sends + usize::from(!std::mem::take(&mut self.sends_more));
        if busy || !self.requests.begin_wait() {
            return self.ring.enter(0);
        }
        let result = self.ring.enter(want);
        self.requests.mesh.end_wait();
        result
    }

    fn take_completions(&mut self) -> bool {
        let mut completions = std::mem::take(&mut self.completions);
        let mut worked = false;
        self.shares.turn_begins();
        for completion in completions.drain(..) {
            if let Operation::Nap = completion.operation {
                self.naps = false;
            } else {
                worked = true;
                self.completed(completion);
            }
        }
        completions.append(&mut self.deferred);
        self.completions = completions;
        worked
    }

    fn completed(&mut self, completion: Completion) {
        match completion.operation {
            Operation::Receive(index) => {
                match self.shares.judge(index, completion.result.max(0) as u32, !completion.more) {
                    Verdict::Take => return self.received(index, completion),
                    Verdict::Defer => {}
                    Verdict::DeferAndStop => self.ring.cancel(Operation::Receive(index)),
                }
                self.deferred.push(completion);
            }
            // The receive that follows finds the end of the stream, see `adopt_connections`.
            Operation::PeerEnded(index) => self.ring.cancel(Operation::Receive(index)),
            Operation::Send(index) => self.sent(index, completion.result),
            Operation::Accept => self.let_in(),
            Operation::Tick => {
                self.arm_tick();
                if std::mem::take(&mut self.entrance_is_stuck) {
                    self.let_in();
                }
                self.requests.tick();
            }
            Operation::Deadline => {
                self.deadline_ms = None;
                self.requests.time_out();
            }
            Operation::Signal => self.signalled(),
            Operation::DiskWrite => {
                self.disk.note_completion(completion.result);
                recording::wrote(&mut self.requests, completion.result, 0);
                self.use_disk();
            }
            Operation::DiskSync => {
                self.disk.note_completion(completion.result);
                recording::synced(&mut self.requests, completion.result);
                self.use_disk();
            }
            Operation::BusAccept => bus::accept(&mut self.requests),
            Operation::BusRead(link) if completion.result != -libc::ECANCELED => {
                bus::readable(&mut self.requests, link)
            }
            Operation::BusWrite(link) if completion.result != -libc::ECANCELED => {
                bus::writable(&mut self.requests, link)
            }
            Operation::BusTick => bus::tick(&mut self.requests),
            Operation::MoveRead(link) if completion.result != -libc::ECANCELED => {
                key_moves::readable(&mut self.requests, link)
            }
            Operation::MoveWrite(link) if completion.result != -libc::ECANCELED => {
                key_moves::writable(&mut self.requests, link)
            }
            Operation::Bell
            | Operation::Nap
            | Operation::Cancel
            | Operation::BusRead(_)
            | Operation::BusWrite(_)
            | Operation::MoveRead(_)
            | Operation::MoveWrite(_) => {}
        }
    }

    /// Ends a turn with append-only files. No reply or message of the turn may have left before.
    fn append(&mut self) {
        if !self.requests.core.journal.has_file() {
            self.requests.core.journal.discard();
        }
        files::end_unwanted(&mut self.requests);
        for fault in recording::take_faults(&mut self.requests) {
            self.disk.inject(&mut self.ring, fault);
        }
        recording::record_turn(&mut self.requests);
        self.use_disk();
    }

    /// Begins what the recorder wants of the disk, and carries out its other actions.
    fn use_disk(&mut self) {
        loop {
            let begun_ns = self.requests.core.nanos.now_ns();
            let Some(operation) = recording::recorder(&mut self.requests).next_operation() else { break };
            // SAFETY: the recorder keeps the bytes until it hears that the write has ended. `end_append_only` waits for that.
            match unsafe { self.disk.begin(&mut self.ring, operation) } {
                Some(Ended::Write(result)) => {
                    let blocked_ns = self.requests.core.nanos.now_ns().saturating_sub(begun_ns);
                    recording::wrote(&mut self.requests, result, blocked_ns);
                }
                Some(Ended::Sync(result)) => recording::synced(&mut self.requests, result),
                None => {}
            }
        }
        recording::follow_recorder(&mut self.requests);
    }

    /// Writes everything that was recorded to the disk, and releases the replies that waited for it.
    fn end_append_only(&mut self) {
        self.disk.release(&mut self.ring);
        recording::recorder(&mut self.requests).begin_end();
        self.append();
        while recording::recorder(&mut self.requests).delays_end() {
            if !std::mem::replace(&mut self.naps, true) {
                self.ring.nap_after(LAST_NAP);
            }
            if self.ring.enter(1).is_err() {
                break;
            }
            self.set_clock();
            self.ring.reap(&mut self.completions);
            for completion in std::mem::take(&mut self.completions) {
                match completion.operation {
                    // Only operations that are under way are completed. Nothing new begins.
                    Operation::DiskWrite | Operation::DiskSync | Operation::Send(_) => self.completed(completion),
                    Operation::Nap => self.naps = false,
                    _ => {}
                }
            }
            recording::record_turn(&mut self.requests);
            self.use_disk();
        }
        if let Some(reason) = recording::recorder(&mut self.requests).failure() {
            tracing::error!("Fail to fsync the AOF file: {reason}. The last writes may be lost.");
        }
    }

    /// Sets a timer for the next deadline of a blocked client or of a feature.
    fn arm_deadline(&mut self) {
        let core = &self.requests.core;
        let next = core.blocked.next_deadline_ms().into_iter().chain(features::deadline_ms(&self.requests)).min();
        let Some(next_ms) = next else { return };
        if self.deadline_ms.is_none_or(|armed_ms| next_ms < armed_ms) {
            let delay_ms = next_ms.saturating_sub(core.clock.monotonic_us() / 1000);
            self.deadline_ms = Some(next_ms);
            self.ring.deadline_after(Duration::from_millis(delay_ms));
        }
    }

    fn arm_tick(&mut self) {
        let hz = self.requests.core.config.hz.clamp(1, 500);
        self.ring.tick_after(Duration::from_millis(1000 / u64::from(hz)));
    }

    fn received(&mut self, index: u32, completion: Completion) {
        if let Some(buffer) = completion.buffer {
            let length = completion.result.max(0) as usize;
            self.requests.received(index, self.ring.received(buffer, length));
            self.ring.recycle(buffer);
        }
        if completion.more {
            return;
        }
        let Some(connection) = self.requests.connection(index) else { return };
        connection.receiving = false;
        match -completion.result {
            libc::ENOBUFS if self.shares.has_received(index) => self.starved.add(index),
            libc::ENOBUFS => self.starved.add_refused(index),
            // The core had stopped receiving from this client.
            libc::ECANCELED => self.resume_in_turn(index),
            0 => self.requests.peer_ended(index),
            _ if completion.result > 0 => self.resume_in_turn(index),
            _ => self.requests.connection_broke(index),
        }
        self.finish_if_shut(index);
    }

    /// Lets the next connections that wait for buffers receive again.
    fn resume_starved(&mut self) {
        if self.starved.is_active() {
            self.starved.take_next().into_iter().for_each(|index| self.resume_receiving(index));
        }
    }

    /// Lets a connection receive again, but not before those that wait for buffers.
    fn resume_in_turn(&mut self, index: u32) {
        if !self.starved.is_active() {
            self.resume_receiving(index);
        } else if self.requests.connection(index).is_some_and(|connection| !connection.receiving) {
            self.starved.add(index);
        }
    }

    fn resume_receiving(&mut self, index: u32) {
        let is_blocked = self.requests.core.clients.get(index as usize).is_some_and(|client| client.blocked);
        if let Some(connection) = self.requests.connection(index)
            && !connection.is_shut
            && !connection.receiving
            && !connection.is_paused
            && (is_blocked || connection.postponed.is_empty() || !connection.is_full())
            && !replication::arrivals::is_departing(&self.requests, index)
            && !replication::primary::is_paused(&self.requests, index)
        {
            let Some(connection) = self.requests.connection(index) else { return };
            connection.receiving = true;
            let descriptor = connection.descriptor();
            self.ring.receive(index, descriptor);
        }
    }

    fn sent(&mut self, index: u32, result: i32) {
        match usize::try_from(result) {
            Ok(count) => self.requests.sent(index, count),
            Err(_) if result == -libc::EAGAIN => self.requests.send_stalled(index),
            Err(_) => self.requests.send_failed(index),
        }
        self.finish_if_shut(index);
    }

    /// Accepts waiting clients and assigns each to a core.
    fn let_in(&mut self) {
        let Some(entrance) = self.entrance.clone() else { return };
        let entrance = entrance.borrow();
        let entry = entrance.let_in(|| self.census.next_id(), self.requests.core.config.tcp_keepalive);
        for mut accepted in entry.accepted {
            // `maxclients` limits descriptors, and the links to other nodes need some too.
            let connections_count = self.census.clients_count() + bus::links_count(&self.requests);
            if let Some(refusal) =
                crate::runtime::net::admission::refusal(&self.requests.core, &accepted, connections_count)
            {
                self.requests.core.stats.connections_rejected += 1;
                let has_room = connections_count < self.requests.core.config.maxclients / 2;
                let Some(to_be_told) = crate::runtime::net::admission::refuse(accepted, refusal, has_room) else {
                    continue;
                };
                accepted = to_be_told;
            }
            let core = self.census.place(accepted.port_of);
            self.requests.assign(core, accepted);
        }
        self.entrance_is_stuck = entry.is_stuck;
        if !entry.is_stuck {
            self.ring.await_input(Operation::Accept, entrance.descriptor());
        }
    }

    /// Starts to receive from new connections, and starts or stops it for others.
    ///
    /// In Linux 6.17 and 6.18, a receive on a Unix socket can miss the end of the stream if it comes right after the
    /// last bytes. A receive that begins later finds it. A poll tells when the end has come, and costs nothing per
    /// request.
    fn adopt_connections(&mut self) {
        while let Some((index, descriptor)) = self.requests.adopted.pop() {
            self.ring.receive(index, descriptor);
            if self.requests.core.clients.get(index as usize).is_some_and(Client::is_on_unix_socket) {
                self.ring.await_end(index, descriptor);
            }
        }
        while let Some(index) = self.requests.resumed.pop() {
            self.resume_in_turn(index);
        }
        while let Some(index) = self.requests.held.pop() {
            if self.requests.connection(index).is_some_and(|c| c.receiving) {
                self.ring.cancel(Operation::Receive(index));
            }
        }
    }

    /// Sends the output that connections have collected in this turn. If a connection's requests wait for the next
    /// turn, its short replies wait too, because each send wakes the client.
    fn flush_connections(&mut self) {
        if self.requests.output_held {
            return;
        }
        let mut dirty = std::mem::take(&mut self.requests.dirty);
        dirty.retain(|&index| {
            if !self.requests.check_output(index) {
                return false;
            }
            let waits = self.shares.is_behind(index)
                && self.requests.connection(index).is_some_and(|connection| connection.output_bytes() < GATHERED_BYTES);
            if !waits {
                self.flush_connection(index);
            }
            waits
        });
        self.requests.dirty = dirty;
        // Connections that have exceeded their limit just now are closed in the next turn.
    }

    fn flush_connection(&mut self, index: u32) {
        let Some(connection) = self.requests.connection(index) else { return };
        connection.is_dirty = false;
        if connection.is_shut {
            return;
        }
        let descriptor = connection.descriptor();
        let patience = if connection.is_stalled { Patience::Waits } else { Patience::None };
        let outgoing = match connection.prepare_send() {
            Ok(Some(outgoing)) => outgoing,
            Ok(None) => return,
            Err(_) => return self.requests.send_failed(index),
        };
        // SAFETY: the connection does not touch what is being sent, and it is removed only when the send has completed.
        unsafe {
            match outgoing {
                Outgoing::One(bytes) => self.ring.send(index, descriptor, bytes, patience),
                Outgoing::Many(message) => self.ring.send_vectored(index, descriptor, message, patience),
            }
        }
        if patience == Patience::None {
            self.sends_submitted += 1;
            self.sends_more |= connection.has_more_than_is_sent();
        }
    }

    /// Sends what the cluster bus has collected in this turn, and registers with the ring what the bus and MIGRATE wait
    /// for.
    fn flush_bus(&mut self) {
        bus::flush(&mut self.requests);
        bus::take_ring_orders(&mut self.requests).into_iter().for_each(|order| order.give_to(&mut self.ring));
        key_moves::take_ring_orders(&mut self.requests).into_iter().for_each(|order| order.give_to(&mut self.ring));
    }

    /// Shuts down the sockets of clients that must be closed. The clients are removed when their operations have
    /// completed.
    fn close_connections(&mut self) {
        for index in self.requests.take_closable() {
            let Some(connection) = self.requests.connection(index) else { continue };
            connection.say_last_words();
            shut_down(connection.descriptor());
            connection.is_shut = true;
            if connection.receiving {
                self.ring.cancel(Operation::Receive(index));
            }
            if connection.is_sending {
                self.ring.cancel(Operation::Send(index));
            }
            self.finish_if_shut(index);
        }
    }

    /// Removes a connection if its socket is shut down and its operations have completed.
    fn finish_if_shut(&mut self, index: u32) {
        if self.requests.forget_if_finished(index) {
            self.census.leave(self.requests.core.id);
        }
    }

    fn signalled(&mut self) {
        let Some(entrance) = self.entrance.clone() else { return };
        let entrance = entrance.borrow();
        while let Ok(Some(signal)) = entrance.signals.read_signal() {
            shutdown::signalled(&mut self.requests, signal.ssi_signo == libc::SIGINT as u32);
        }
    }

    /// Stops the core. The last replies are sent as far as the sockets take them at once.
    fn say_goodbye(&mut self) {
        if recording::is_active(&self.requests) {
            self.end_append_only();
        }
        replication::primary::abandon(&mut self.requests);
        bus::leave(&mut self.requests);
        files::keep_locked(&mut self.requests);
        // Short replies must not wait for more replies now.
        self.shares.turn_begins();
        self.flush_connections();
        let _ = self.ring.enter(0);
        // Cores that are behind must still receive the message that the node stops.
        let begun = Instant::now();
        while self.requests.mesh.flush() && begun.elapsed() < GOODBYE_MAX {
            std::thread::yield_now();
        }
    }
}

fn shut_down(descriptor: RawFd) {
    let _ = nix::sys::socket::shutdown(descriptor, nix::sys::socket::Shutdown::Both);
}
