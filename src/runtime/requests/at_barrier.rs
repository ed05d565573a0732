//! Requests that run at one moment for all cores: FLUSHALL in a cluster node, from a client or from the primary, and
//! transactions that have keys and also commands for other cores (`pieces`).
//!
//! ```text
//! one core    has such a request: it calls the barrier, and invites the others (`Message::Barrier`)
//! each core   comes between two turns. It reads nothing from clients and does no background work until the end
//! each core   handles messages until none is on its way: all have applied the same decrees, and know who is busy
//! one core    passes the request through the gate again, and runs it or refuses it as a whole
//! each core   handles messages until none is on its way: all shares are done. The next such request follows, or the end
//! ```
//!
//! So no client and no snapshot sees some cores flushed and others not, and no share of a client's flush meets a slow script.
//!
//! A core that runs a slow command does not stall the others: they give the call up and go on with their turns. The slow
//! core calls again when its command has ended.

use std::collections::VecDeque;

use super::Requests;
use crate::base::clock::TurnClock;
use crate::runtime::barrier::{CallNumber, Met, News};
use crate::runtime::mesh::Message;

/// What one core wants of the barrier.
#[derive(Default)]
pub(super) struct AtBarrier {
    /// Clients whose next request waits for the barrier.
    clients: VecDeque<u32>,
    /// Those that ask again at the next tick: a command of their transaction might have had to wait for locked keys.
    obstructed: Vec<u32>,
    /// Another core has called, or this one must call again.
    pub(super) is_invited: bool,
    /// The last call was given up while this core waited. The core that was missing calls again.
    awaits_call: bool,
}

impl AtBarrier {
    /// The client's first postponed request waits for the barrier.
    pub(super) fn add_client(&mut self, index: u32) {
        if !self.clients.contains(&index) {
            self.clients.push_back(index);
        }
    }

    pub(super) fn forget_client(&mut self, index: u32) {
        self.clients.retain(|other| *other != index);
        self.obstructed.retain(|other| *other != index);
    }

    pub(super) fn tick(&mut self) {
        std::mem::take(&mut self.obstructed).into_iter().for_each(|index| self.add_client(index));
    }
}

impl Requests {
    /// Whether this core must go to the barrier before its next turn.
    #[inline]
    pub fn is_barrier_due(&self) -> bool {
        self.at_barrier.is_invited || self.wants_barrier() && !self.at_barrier.awaits_call
    }

    #[inline]
    fn wants_barrier(&self) -> bool {
        !self.at_barrier.clients.is_empty() || self.is_flush_of_primary_due()
    }

    /// Takes part in one call of the barrier. This is the only place where a core waits for other cores.
    #[cold]
    pub fn attend_barrier(&mut self, clock: &mut TurnClock) {
        let barrier = self.mesh.barrier();
        let (call, is_new) = barrier.join_or_call();
        if is_new {
            self.send_to_others(|| Message::Barrier);
        }
        let is_too_late = self.meet_until_over(call, clock) == Met::TooLate;
        self.core.pause.is_at_barrier = false;
        self.at_barrier.is_invited = is_too_late;
        self.at_barrier.awaits_call = self.wants_barrier();
    }

    fn meet_until_over(&mut self, call: CallNumber, clock: &mut TurnClock) -> Met {
        let barrier = self.mesh.barrier();
        // Until all have come, the others may send more.
        let mut heard = None;
        loop {
            self.set_clock(clock);
            if let Some(News { has_messages: false, has_locked_keys, wanted_by }) = heard {
                self.core.pause.is_at_barrier = true;
                if wanted_by == Some(self.core.id) {
                    self.run_alone(has_locked_keys);
                }
            }
            self.settle_execs();
            self.take_messages();
            self.feed_log();
            let news = News {
                has_messages: heard.is_none() || self.mesh.has_outgoing(),
                has_locked_keys: self.core.migrations.is_active(),
                wanted_by: self.wants_barrier().then_some(self.core.id),
            };
            self.mesh.flush();
            match barrier.meet(call, news, !self.core.pause.is_at_barrier) {
                Met::All(news) => heard = Some(news),
                end => return end,
            }
        }
    }

    /// Runs the next request that has waited for the barrier.
    fn run_alone(&mut self, has_locked_keys: bool) {
        // The wait may have been longer than this core may go without core 0.
        self.look_for_standstill();
        let Some(index) = self.at_barrier.clients.pop_front() else { return self.apply_put_aside_with_flush() };
        let client = &self.core.clients[index as usize];
        match client.closing {
            Some(_) => {}
            None if has_locked_keys && client.transaction.is_some() => self.at_barrier.obstructed.push(index),
            None => self.run_first_postponed(index),
        }
    }
}
