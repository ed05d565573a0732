//! Goes on with the work and the input of clients whose wait is over.

use std::collections::VecDeque;

use super::message::Departure;
use super::waits::{Until, Wait};
use super::work::Work;
use super::{CoreServer, backstop, claims, needs, slow_clients};
use crate::base::client_ref::ClientRef;
use crate::base::guards::Guard;
use crate::engine::client::WaitState;
use crate::keyspace::search;
use crate::runtime::features::relocation;
use crate::runtime::features::replication::throttle;

impl CoreServer {
    /// Ends the waits whose reason has gone, and resumes their clients.
    #[inline]
    pub(super) fn resume_clients(&mut self) {
        let has_pause_changed = std::mem::take(&mut self.has_pause_changed);
        if self.waits.has_lines() {
            let (core, mesh, has_orders) = (&self.core, &self.mesh, relocation::has_orders(self));
            self.waits.end_all(|until| match until {
                Until::PauseEnds => {
                    has_pause_changed
                        || !(core.stalls.has_pause_or_migration(&core.view, &core.time.clock)
                            || core.view.disk.is_load_awaited(core.time.clock.monotonic_us()))
                }
                Until::ValuesAreSaved => !core.keyspace.is_snapshot_awaited(),
                Until::SlotsHaveMoved => !has_orders,
                Until::ScriptEnds => !core.scripting.parked.is_busy(),
                Until::DetourEnds => !core.scripting.parked.holds_requests(),
                Until::QueueHasRoom(other) => !mesh.is_full(other),
                Until::IndexHasRoom(index) => !search::is_far_behind(&core.keyspace, index),
                Until::MergeHasRoom => !core.stalls.has(Guard::Merge),
                _ => false,
            });
            slow_clients::end_waits_for_reading(&self.core, &self.connections, &mut self.waits);
        }
        self.resume_ended_waits();
        if self.waits.has_lines() {
            self.resume_throttled_writers();
            resume_in_turn(self, Until::WritesHaveRoom, backstop::has_room_for_writer);
            self.resume_claims();
            resume_in_turn(self, Until::KeysAreListed, |server| !needs::is_listing_keys(server));
            self.waits.end_all(|until| until == Until::NextTurn);
        }
    }

    /// Resumes the clients that have waited in the line for memory, one at a time and the oldest first. A client that asks anew
    /// meanwhile waits for the next turn.
    #[inline]
    fn resume_claims(&mut self) {
        let Some(mut tickets) = self.limits.claims.tickets() else { return };
        while claims::end_next_wait(self, &mut tickets) {
            self.resume_ended_waits();
        }
    }

    /// The throttle for a lagging replica has one budget for all writers. That for a full synchronisation has one for each.
    fn resume_throttled_writers(&mut self) {
        if !self.core.stalls.has(Guard::SyncThrottle) {
            return resume_in_turn(self, Until::WritesAreAllowed, |server| !throttle::is_spent(server));
        }
        let waiting: Vec<u64> = self.waits.line(Until::WritesAreAllowed).map(|wait| wait.client.id).collect();
        for client_id in waiting {
            let still_waits = self.waits.get(client_id).is_some_and(|wait| wait.until == Until::WritesAreAllowed);
            if still_waits && !throttle::holds_writer(self, client_id) && !throttle::is_spent(self) {
                self.waits.end(client_id);
                self.resume_ended_waits();
            }
        }
    }

    #[inline(always)]
    fn resume_ended_waits(&mut self) {
        while self.waits.has_over()
            && let Some(wait) = self.waits.take_over()
        {
            self.core.stats.guards.follow(&mut self.waits.delays, self.core.time.clock.monotonic_us());
            self.resume(wait);
            self.waits.end_resumption();
        }
    }

    /// Goes on with the work of a wait that has ended, and then with the client's input. Each may have to wait again.
    fn resume(&mut self, Wait { client, mut work, has_input_ended, .. }: Wait) {
        let has_work = !work.is_empty();
        self.waiting().remove(client);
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
            self.departures().on_departure(client, Departure::InputEnded);
        }
        let Some(connection) = self.connections.of(&self.core, client) else { return };
        if has_work && connection.pending.has_running() {
            self.waiting().begin(client, Until::RequestsHaveRun);
        } else if !connection.is_waiting {
            self.core.clients[client.index as usize].wait = WaitState::None;
            self.resume_input(client);
        }
    }

    /// Runs the shares that wait for a suspended script, even if that has not ended. Other cores have done their
    /// shares, and this one is about to get another role or other data, or to stop.
    pub(super) fn run_deferred_shares(&mut self) {
        let has_share = |wait: &&Wait| matches!(wait.work.front(), Some(Work::Share { .. }));
        let clients: Vec<ClientRef> = self.waits.with_work().filter(has_share).map(|wait| wait.client).collect();
        for client in clients {
            let shares =
                self.waits.get_mut(client.id).map_or_else(VecDeque::new, |wait| std::mem::take(&mut wait.work));
            self.waiting().remove(client);
            // A client of this core goes on when its request has run.
            if self.connections.of(&self.core, client).is_some() {
                self.waiting().begin(client, Until::RequestsHaveRun);
            }
            for share in shares {
                self.run_at_once(share);
                self.carry_out_effects();
            }
        }
    }
}

/// Resumes the clients of one line while `has_room`. One at a time, so that each gets a whole run, and those that have waited
/// longest go first.
fn resume_in_turn(server: &mut CoreServer, line: Until, mut has_room: impl FnMut(&mut CoreServer) -> bool) {
    while let Some(client) = server.waits.first(line)
        && has_room(server)
    {
        server.waits.end(client.id);
        server.resume_ended_waits();
    }
}
