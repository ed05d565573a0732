//! Begins, ends and cancels waits (`waits`). Kill, disconnect and RESET are handled here, once for all kinds of waits.

use std::collections::VecDeque;

use super::CoreServer;
use super::message::{Departure, Message, Progress};
use super::waits::{Until, Wait};
use super::work::Work;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreSet;
use crate::base::slot::SlotSet;
use crate::base::sparse::Sparse;
use crate::engine::blocking;
use crate::engine::client::{CloseReason, WaitState};
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::features::relocation;
use crate::runtime::features::replication::throttle;

impl CoreServer {
    /// Lets no further request of a client begin on this core until the wait ends.
    pub(super) fn wait(&mut self, client: ClientRef, until: Until) {
        self.waits.begin(client, until);
        let Some(connection) = self.connections.of(&self.core, client) else { return };
        connection.is_waiting = true;
        if until == Until::PauseEnds && self.core.clients[client.index as usize].wait == WaitState::None {
            self.core.clients[client.index as usize].wait = WaitState::Paused;
        }
        self.end_wait_for_requests(client);
    }

    /// Lets work wait on this core, behind any other work of its client that waits here.
    #[cold]
    pub(super) fn hold(&mut self, mut work: Work, until: Until) {
        let client = work.client();
        work.prepare_to_wait(&mut self.core);
        if let Work::Exec { exec, .. } = &mut work
            && exec.caller.needs_all_keys
            && !exec.watch_cores.is_empty()
        {
            // The watched keys may move to any core meanwhile.
            exec.watch_cores = CoreSet::first(self.core.facts.cores_count);
        }
        if self.waits.get(client.id).is_some_and(|wait| wait.until.is_own() && wait.work.is_empty()) {
            // The client has waited for this very work, which was queued for a loan.
            self.waits.remove(client.id);
        }
        self.wait(client, until);
        let (target, wait) = (work.target(), self.waits.begin(client, until));
        wait.work.push_back(work);
        if let Some(target) = target.filter(|_| wait.work.len() == 1) {
            self.report(target, Progress::Delayed);
        }
    }

    /// Tells the core of a client what has become of a request whose reply is not ready.
    pub(super) fn report(&mut self, target: ReplyTarget, progress: Progress) {
        let client = target.client;
        if client.core != self.core.id {
            return self.mesh.send(client.core, Message::Progress(target, progress));
        }
        // The reply may have overtaken the report.
        let connection = self.connections.of(&self.core, client);
        let Some(connection) = connection.filter(|found| found.pending.is_running(target.sequence)) else { return };
        if progress == Progress::HasRun {
            connection.pending.mark_run(target.sequence);
            self.connections.mark_dirty(client.index);
            return self.end_wait_for_requests(client);
        }
        if progress == Progress::Begun {
            return connection.pending.mark_begun(target.sequence);
        }
        connection.pending.mark_waiting(&mut connection.output, target.sequence);
        self.connections.mark_dirty(client.index);
        // Only now does the client show as blocked, so that whoever sees that can unblock it.
        let state = &mut self.core.clients[client.index as usize].wait;
        if progress == Progress::Blocked && *state == WaitState::MayBlock {
            *state = WaitState::Blocked;
        }
        self.wait(client, Until::RequestsHaveRun);
    }

    /// Ends the wait of a client of this core if that is for its own requests, and these have come far enough.
    pub(super) fn end_wait_for_requests(&mut self, client: ClientRef) {
        let Some((connection, wait)) = self.connections.get(client.index).zip(self.waits.get(client.id)) else {
            return;
        };
        let is_over = match wait.until {
            Until::RequestsHaveRun => !connection.pending.has_running(),
            Until::RepliesHaveArrived => connection.pending.is_empty(),
            _ => false,
        };
        if is_over {
            self.waits.end(client.id);
            let own = &mut self.core.clients[client.index as usize];
            (own.wait, own.last_interaction) = (WaitState::None, self.core.clock.monotonic());
        }
    }

    /// Ends the waits whose reason has gone, and resumes their clients.
    #[inline]
    pub(super) fn resume_clients(&mut self) {
        let has_pause_changed = std::mem::take(&mut self.has_pause_changed);
        if self.waits.has_lines() {
            let (core, mesh, has_orders) = (&self.core, &self.mesh, relocation::has_orders(self));
            self.waits.end_all(|until| match until {
                Until::PauseEnds => has_pause_changed || !core.has_pause_or_hold(),
                Until::ValuesAreSaved => !core.keyspace.is_snapshot_awaited(),
                Until::SlotsHaveMoved => !has_orders,
                Until::ScriptEnds => !core.is_busy(),
                Until::QueueHasRoom(other) => !mesh.is_full(other),
                Until::MergeHasRoom => !mesh.records.is_merge_behind,
                _ => false,
            });
        }
        self.resume_ended_waits();
        if self.waits.has_lines() {
            // One at a time, so that each client gets a whole run, and those that have waited longest go first.
            while let Some(client) = self.waits.first(Until::WritesAreAllowed)
                && !throttle::is_spent(self)
            {
                self.waits.end(client.id);
                self.resume_ended_waits();
            }
            self.waits.end_all(|until| until == Until::NextTurn);
        }
    }

    #[inline]
    fn resume_ended_waits(&mut self) {
        while self.waits.has_over()
            && let Some(wait) = self.waits.take_over()
        {
            self.resume(wait);
        }
    }

    /// Goes on with the work of a wait that has ended, and then with the client's input. Each may have to wait again.
    fn resume(&mut self, Wait { client, mut work, has_input_ended, .. }: Wait) {
        let has_work = !work.is_empty();
        self.stop_waiting(client);
        while let Some(next) = work.pop_front() {
            self.core.begin_requests();
            self.admit(next, true);
            // A wait for the client's own requests would never end if it held one of them.
            if let Some(wait) = self.waits.get_mut(client.id).filter(|wait| !wait.until.is_own()) {
                // This moves only the short new queue, however long the old one is.
                wait.work.drain(..).rev().for_each(|held| work.push_front(held));
                wait.work = std::mem::take(&mut work);
            }
        }
        if has_input_ended {
            self.on_departure(client, Departure::InputEnded);
        }
        let Some(connection) = self.connections.of(&self.core, client) else { return };
        if has_work && connection.pending.has_running() {
            self.wait(client, Until::RequestsHaveRun);
        } else if !connection.is_waiting {
            self.core.clients[client.index as usize].wait = WaitState::None;
            self.resume_input(client);
        }
    }

    /// Removes the wait of a client without resuming it.
    pub(super) fn stop_waiting(&mut self, client: ClientRef) {
        self.waits.remove(client.id);
        if let Some(connection) = self.connections.of(&self.core, client) {
            connection.is_waiting = false;
            let state = &mut self.core.clients[client.index as usize].wait;
            if *state == WaitState::Paused {
                *state = WaitState::None;
            }
        }
    }

    /// Runs the shares that wait for a suspended script, even if that has not ended. Other cores have done their
    /// shares, and this one is about to get another role or other data, or to stop.
    pub(super) fn run_deferred_shares(&mut self) {
        let has_share = |wait: &&Wait| matches!(wait.work.front(), Some(Work::Share { .. }));
        let clients: Vec<u64> = self.waits.with_work().filter(has_share).map(|wait| wait.client.id).collect();
        for id in clients {
            for share in self.waits.remove(id).map_or_else(VecDeque::new, |wait| wait.work) {
                self.run_at_once(share);
                self.carry_out_effects();
            }
        }
    }

    /// Whether waiting work concerns one of these slots. They must not move to another core then.
    pub(super) fn has_work_for(&self, slots: &SlotSet) -> bool {
        self.waits.with_work().flat_map(|wait| &wait.work).any(|work| work.concerns(&self.core, slots))
    }

    /// Drops the waiting writes of a failed import of these slots. They would run after its keys have been removed.
    pub(super) fn drop_imports(&mut self, slots: &SlotSet) {
        let clients: Vec<u64> = self.waits.with_work().map(|wait| wait.client.id).collect();
        for id in clients {
            let mut dropped = Vec::new();
            let is_failed = |work: &Work| work.is_import() && work.concerns(&self.core, slots);
            if let Some(wait) = self.waits.get_mut(id) {
                dropped.extend(wait.work.iter().filter(|work| is_failed(work)).filter_map(Work::target));
                wait.work.retain(|work| !is_failed(work));
            }
            dropped.into_iter().for_each(|target| self.answer(target, Box::default()));
        }
    }

    /// Tells all cores that a client of this core is leaving.
    pub(super) fn announce(&mut self, client: ClientRef, departure: Departure) {
        self.mesh.send_to_others(|| Message::Departure(client, departure));
        if self.core.are_slots_spread() && departure != Departure::Reset {
            // Behind the requests that this core has sent to itself.
            self.mesh.send(self.core.id, Message::Departure(client, departure));
        }
        self.on_departure(client, departure);
    }

    /// Cancels what a client of any core, which is leaving, waits for on this core.
    pub(super) fn on_departure(&mut self, client: ClientRef, departure: Departure) {
        self.lending.on_departure(client, departure);
        let mut has_cancelled = blocking::forget(&mut self.core, client.id);
        if let Some(wait) = self.waits.get_mut(client.id) {
            let (until, count) = (wait.until, wait.work.len());
            if departure == Departure::InputEnded && (until == Until::ValuesAreSaved || until.is_backpressure()) {
                // The wait is short, and a blocking command may find what it asks for.
                wait.has_input_ended = true;
            } else {
                wait.work.retain_mut(|work| work.survives(departure, until));
                has_cancelled |= wait.work.len() < count;
            }
            if wait.work.is_empty() && matches!(departure, Departure::Killed | Departure::Gone) {
                self.stop_waiting(client);
            }
        }
        match departure {
            Departure::InputEnded if has_cancelled => self.abandon(client),
            Departure::InputEnded => {}
            // The client is removed some turns later. Requests that follow CLIENT KILL must not count it as a receiver.
            Departure::Killed => {
                self.core.subscriptions.remove_client(client.id);
                self.core.caching.redirects.on_receiver_gone(client.id);
            }
            Departure::Reset | Departure::Gone => {
                self.busy_script.on_client_gone(client);
                self.core.client_left(client);
                if departure == Departure::Gone || !self.core.caching.redirects.has_receiver(client.id) {
                    self.core.caching.moved_clients.remove(&client.id);
                    self.core.caching.moved_clients.shrink_if_sparse();
                }
                if departure == Departure::Gone {
                    self.listeners.set(client.id, false);
                    self.core.caching.redirects.on_receiver_gone(client.id);
                }
            }
        }
    }

    /// Closes a client of any core when it has the replies to the requests that have begun.
    pub(super) fn dismiss(&mut self, client: ClientRef) {
        if client.core != self.core.id {
            self.mesh.send(client.core, Message::Dismiss(client));
        } else if self.core.own_client(client).is_some() {
            self.close(client.index, CloseReason::AfterReply);
        }
    }

    /// Closes a client of any core whose blocking command was cancelled at the end of its input. It may still read the
    /// replies to its earlier requests.
    pub(super) fn abandon(&mut self, client: ClientRef) {
        if client.core != self.core.id {
            return self.mesh.send(client.core, Message::Abandoned(client));
        }
        let Some(connection) = self.connections.of(&self.core, client) else { return };
        let cancelled = connection.pending.last_running();
        self.close(client.index, CloseReason::AfterReply);
        cancelled.into_iter().for_each(|sequence| self.answer(ReplyTarget { client, sequence }, Box::default()));
    }
}
