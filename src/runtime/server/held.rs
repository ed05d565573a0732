//! Work that waits at the `door`: for keys that MIGRATE moves, for a snapshot that takes a large value
//! (`engine::large_writes`), or for a slow script of its own client.
//!
//! A request keeps its place among its client's replies. If the client is on this core, its later requests are not read
//! meanwhile. If it is on another core, everything that it sends to this core waits, too. When what it waits for
//! has ended, the work goes through the door again, in the order in which it came.

use std::collections::VecDeque;

use super::CoreServer;
use super::door::Work;
use super::message::Message;
use crate::base::client_ref::ClientRef;
use crate::base::slot::{Slot, SlotSet};
use crate::engine::execute::Call;
use crate::engine::spec::{CommandSpec, Flags};
use crate::engine::transactions::Exec;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::net::connection::Connection;

/// The work that waits on one core.
#[derive(Default)]
pub struct HeldRequests {
    works: VecDeque<Work>,
    /// Some of it may wait for a snapshot.
    awaits_snapshot: bool,
    /// Clients that have sent their last request meanwhile. Their blocking requests have not been tried yet.
    ended: Vec<ClientRef>,
}

impl HeldRequests {
    fn execs_of(&mut self, client: ClientRef) -> impl Iterator<Item = &mut Exec> {
        self.works.iter_mut().filter_map(move |work| match work {
            Work::Exec { exec, .. } if exec.caller.client.id == client.id => Some(&mut **exec),
            _ => None,
        })
    }
}

impl CoreServer {
    pub fn hold(&mut self, work: Work) {
        self.core.key_moves.note_waiting(work.client_id());
        let (db, keys) = work.snapshot_keys(&self.core);
        self.held_requests.awaits_snapshot |= !keys.is_empty();
        keys.into_iter().for_each(|key| self.core.keyspace.hurry_snapshot(db, key));
        self.held_requests.works.push_back(work);
    }

    /// Holds a request of a client of this core, and with it the client's later requests.
    #[cold]
    pub fn hold_back(&mut self, connection: &mut Connection, call: &Call<'_>, wanted: bool) {
        let sequence = connection.await_reply(wanted);
        connection.hold_until(sequence);
        let client = &mut self.core.clients[call.caller.client.index as usize];
        (client.blocked, client.has_footprint) = (call.command.spec().flags.has(Flags::BLOCKING), true);
        client.is_wait_ahead = client.blocked;
        self.hold(Work::call(call, sequence));
    }

    /// Sends the held work through the door again. With `holds_writes`, work that may write goes on waiting.
    pub fn run_held(&mut self, holds_writes: bool) {
        if self.core.is_busy() {
            return; // `settle` comes back to it when the script has ended
        }
        let held = std::mem::take(&mut self.held_requests.works);
        held.iter().for_each(|work| self.core.key_moves.note_released(work.client_id()));
        for work in held {
            // A script among them may take too long.
            if self.core.is_busy() || holds_writes && work.may_write() {
                self.hold(work);
            } else {
                self.core.stats.last_instant_ns = self.core.nanos.now_ns();
                self.enter(work, None);
            }
        }
        self.carry_out_effects();
    }

    /// Runs the writes that have waited for a snapshot, once it has their values. A pause may hold them on.
    #[inline]
    pub fn run_held_behind_snapshot(&mut self) {
        if self.held_requests.awaits_snapshot && !self.core.keyspace.is_snapshot_awaited() {
            let holds_writes = self.core.holds_late_writes();
            self.held_requests.awaits_snapshot = holds_writes;
            self.run_held(holds_writes);
            std::mem::take(&mut self.held_requests.ended).into_iter().for_each(|client| self.end_wait(client));
        }
    }

    /// Whether the end of this client's held wait is put off until the snapshot lets the request run. It may not block.
    pub fn puts_off_end_of_wait(&mut self, client: ClientRef) -> bool {
        let is_put_off = self.held_requests.awaits_snapshot && !self.core.holds_late_writes();
        self.held_requests.ended.extend(is_put_off.then_some(client));
        is_put_off
    }

    /// Drops the held writes of an import that has failed. They would run after its keys have been removed.
    pub fn drop_held_imports(&mut self, slots: &SlotSet) {
        for work in std::mem::take(&mut self.held_requests.works) {
            match work {
                Work::Call { call, sequence }
                    if call.caller.is_import && call.slot.is_some_and(|slot| slots.contains(slot)) =>
                {
                    self.core.key_moves.note_released(call.caller.client.id);
                    self.answer(ReplyTarget { client: call.caller.client, sequence }, Box::default());
                }
                work => self.held_requests.works.push_back(work),
            }
        }
    }

    /// Whether work waits here that concerns all slots of this core.
    pub fn holds_shares(&self) -> bool {
        self.held_requests.works.iter().any(|work| matches!(work, Work::Share { .. } | Work::EndWatches { .. }))
    }

    /// Whether work for these slots waits here.
    pub fn holds_requests_for(&self, slots: &SlotSet) -> bool {
        let is_among = |slot: Option<Slot>| slot.is_some_and(|slot| slots.contains(slot));
        self.held_requests.works.iter().any(|work| match work {
            Work::Call { call, .. } => is_among(call.slot),
            Work::Exec { exec, .. } => exec.queue.iter().any(|queued| is_among(queued.slot)),
            Work::Share { .. } | Work::EndWatches { .. } => true,
        })
    }

    /// Whether a request of this client waits here that may wait for ever once it has run.
    pub fn holds_wait_of(&self, client: ClientRef) -> bool {
        self.held_requests.works.iter().any(|work| match work {
            Work::Call { call, .. } => {
                call.caller.client.id == client.id && call.command.spec().flags.has(Flags::BLOCKING)
            }
            _ => false,
        })
    }

    /// A client has gone: what it has asked to be written is, and nobody hears the rest.
    pub fn forget_held(&mut self, client: ClientRef) {
        for exec in self.held_requests.execs_of(client) {
            // Its watches end now, so nothing would abort it.
            if exec.watches {
                exec.queue.clear();
            }
            exec.client_has_left();
        }
        let standing = self.slow_scripts.exec().filter(|exec| exec.caller.client.id == client.id);
        standing.into_iter().for_each(|exec| exec.client_has_left());
        self.forget_held_calls(client, |spec| !spec.may_write() || spec.flags.has(Flags::BLOCKING));
    }

    /// A client of this core is killed. What it has waiting for a snapshot does not run, on any core.
    pub fn client_killed(&mut self, client: ClientRef) {
        self.drop_held(client);
        // The connection is not at hand while its input is being run.
        if self.connection(client.index).is_none_or(|connection| connection.elsewhere_count() > 0) {
            self.send_to_others(|| Message::ClientKilled(client));
        }
    }

    /// Drops the held requests of a killed client during a snapshot. Shares stay, because other cores have done theirs.
    ///
    /// Writes that wait only for MIGRATE still run. Redis would run them, and only then read the CLIENT KILL.
    pub fn drop_held(&mut self, client: ClientRef) {
        if !self.held_requests.awaits_snapshot {
            return;
        }
        self.held_requests.execs_of(client).for_each(|exec| exec.queue.clear());
        self.forget_held_calls(client, |_| true);
    }

    /// A client sends nothing more, and may still read: what it waits for may never come, and all else is answered.
    pub fn forget_held_wait(&mut self, client: ClientRef) {
        self.forget_held_calls(client, |spec| spec.flags.has(Flags::BLOCKING));
    }

    fn forget_held_calls(&mut self, client: ClientRef, is_forgotten: fn(&CommandSpec) -> bool) {
        let key_moves = &mut self.core.key_moves;
        self.held_requests.works.retain(|work| {
            let is_kept = match work {
                Work::Call { call, .. } if call.caller.client.id == client.id => !is_forgotten(call.command.spec()),
                _ => true,
            };
            if !is_kept {
                key_moves.note_released(client.id);
            }
            is_kept
        });
    }
}
