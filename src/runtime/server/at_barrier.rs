//! Requests that run at one moment for all cores: FLUSHALL in a cluster node, from a client or from the primary, and
//! transactions with commands for several cores (`pieces`).
//!
//! ```text
//! one core    has such a request: it calls the barrier, and invites the others (`Message::Barrier`)
//! each core   comes between two turns. It reads nothing from clients and does no background work until the end
//! each core   handles messages until none is on its way: all have applied the same decrees, and know who is busy
//! one core    passes the request through the gate again, and runs it or refuses it as a whole
//! each core   handles messages until none is on its way: all shares are done. The next such request follows, or the end
//! ```
//!
//! A transaction takes several such steps. Between them the time of keys stands still, and no blocked client is served.
//!
//! So no client and no snapshot sees some cores flushed and others not, and no share of a client's flush meets a slow script.
//!
//! A core that runs a slow command does not stall the others: they give the call up and go on with their turns. The slow
//! core calls again when its command has ended.

use std::collections::VecDeque;

use super::CoreServer;
use super::message::Message;
use super::pieces::Pieces;
use crate::base::clock::TurnClock;
use crate::runtime::cores::barrier::{CallNumber, Met, News};
use crate::runtime::features::aof::recording;
use crate::runtime::features::{bus, replication};

/// What one core wants of the barrier.
#[derive(Default)]
pub struct AtBarrier {
    /// Clients whose next request waits for the barrier.
    clients: VecDeque<u32>,
    /// The request that this core is in the middle of.
    pub amid: Option<Amid>,
    /// Those that ask again at the next tick: a command of their transaction would have to wait for locked keys.
    obstructed: Vec<u32>,
    /// Another core has called, or this one must call again.
    pub is_invited: bool,
    /// The last call was given up while this core waited. The core that was missing calls again.
    awaits_call: bool,
}

/// A request that goes on when no more messages are on their way.
pub enum Amid {
    /// The cores have been asked whether the transaction of the client at `index` writes keys that MIGRATE has locked.
    Asking {
        index: u32,
        is_locked: bool,
    },
    Pieces(Pieces),
}

impl AtBarrier {
    /// The client's first postponed request waits for the barrier.
    pub fn add_client(&mut self, index: u32) {
        if !self.clients.contains(&index) {
            self.clients.push_back(index);
        }
    }

    pub fn forget_client(&mut self, index: u32) {
        self.clients.retain(|other| *other != index);
        self.obstructed.retain(|other| *other != index);
    }

    pub fn tick(&mut self) {
        std::mem::take(&mut self.obstructed).into_iter().for_each(|index| self.add_client(index));
    }
}

impl CoreServer {
    /// Whether this core must go to the barrier before its next turn.
    #[inline]
    pub fn is_barrier_due(&self) -> bool {
        self.at_barrier.is_invited || self.wants_barrier() && !self.at_barrier.awaits_call
    }

    #[inline]
    fn wants_barrier(&self) -> bool {
        !self.at_barrier.clients.is_empty() || self.at_barrier.amid.is_some() || replication::stream::is_flush_due(self)
    }

    /// Takes part in one call of the barrier. This is the only place where a core waits for other cores.
    #[cold]
    pub fn attend_barrier(&mut self, clock: &mut TurnClock) {
        recording::recorder(self).hold_turn();
        let barrier = self.mesh.barrier();
        let (call, is_new) = barrier.join_or_call();
        if is_new {
            self.send_to_others(|| Message::Barrier);
        }
        let is_too_late = self.meet_until_over(call, clock) == Met::TooLate;
        self.end_moment();
        self.at_barrier.is_invited = is_too_late;
        self.at_barrier.awaits_call = self.wants_barrier();
    }

    fn meet_until_over(&mut self, call: CallNumber, clock: &mut TurnClock) -> Met {
        let barrier = self.mesh.barrier();
        // Until all have come, the others may send more.
        let mut heard: Option<News> = None;
        self.set_clock(clock);
        let began = self.core.clock;
        loop {
            let quiet = heard.filter(|news| !news.has_messages);
            if quiet.is_some_and(|news| !news.is_amid) {
                self.end_moment();
            }
            let time_of_keys = self.core.keyspace.now();
            self.set_clock(clock);
            if self.core.pause.is_at_barrier {
                self.core.set_time_of_keys(time_of_keys);
            }
            if let Some(News { has_locked_keys, wanted_by, .. }) = quiet {
                self.core.pause.is_at_barrier = true;
                if wanted_by == Some(self.core.id) {
                    self.run_alone(has_locked_keys);
                }
            }
            self.settle_execs();
            self.take_messages();
            replication::log::feed(self);
            let news = News {
                has_messages: heard.is_none() || self.mesh.has_outgoing(),
                has_locked_keys: self.core.key_moves.is_active(),
                wanted_by: self.wants_barrier().then_some(self.core.id),
                is_amid: self.at_barrier.amid.is_some(),
            };
            self.mesh.flush();
            // A transaction may have many steps, or a slow script on another core.
            self.core.show_life(began);
            match barrier.meet(call, news, !self.core.pause.is_at_barrier, || self.core.show_life(began)) {
                Met::All(news) => heard = Some(news),
                end => return end,
            }
        }
    }

    /// A request has ended on all cores. Blocked clients get what it has brought.
    fn end_moment(&mut self) {
        self.core.pause.is_at_barrier = false;
        self.carry_out_effects();
    }

    /// Runs the next request that has waited for the barrier, or its next step.
    fn run_alone(&mut self, has_locked_keys: bool) {
        match self.at_barrier.amid.take() {
            Some(Amid::Pieces(pieces)) => return self.go_on_with_pieces(pieces),
            Some(Amid::Asking { index, is_locked: true }) => return self.at_barrier.obstructed.push(index),
            Some(Amid::Asking { index, is_locked: false }) => return self.run_first_postponed(index),
            None => {}
        }
        // The wait may have been longer than this core may go without core 0.
        bus::look_for_standstill(self);
        let Some(index) = self.at_barrier.clients.pop_front() else {
            return replication::stream::apply_with_flush(self);
        };
        let client = &self.core.clients[index as usize];
        match &client.transaction {
            _ if client.closing.is_some() => {}
            Some(transaction) if has_locked_keys => {
                let queue = transaction.queue.clone();
                let is_locked = self.core.key_moves.obstructs(&queue);
                self.at_barrier.amid = Some(Amid::Asking { index, is_locked });
                self.send_to_others(|| Message::AreKeysLocked(queue.clone()));
            }
            _ => self.run_first_postponed(index),
        }
    }

    /// Another core has locked keys that the transaction writes about which this core has asked.
    pub fn keys_are_locked(&mut self) {
        if let Some(Amid::Asking { is_locked, .. }) = &mut self.at_barrier.amid {
            *is_locked = true;
        }
    }
}
