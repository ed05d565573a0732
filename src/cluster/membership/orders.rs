//! Orders, which are carried out when nodes.conf has their result, or not at all.
//!
//! ```text
//! order        is rehearsed on a clone of the machine, and returns `Pending`
//! a thread     writes the result. The machine goes on, and knows nothing of the order
//! is_turn_of   becomes true. The requester checks again what the order depends on
//! order        is rehearsed again. If the file covers the result, it is carried out. Otherwise the new result is written
//! end_orders   the next requester has its turn
//! ```
//!
//! A crash in between is like one right after the order. So the requester must keep the node from acknowledging
//! writes that the order would lose.

use std::collections::VecDeque;
use std::io;
use std::task::Poll;

use super::{Membership, Step, now};
use crate::base::clock::Clock;
use crate::base::hex::HexId;
use crate::cluster::machine::{Draft, Fact, Machine, Now, Rehearsal};
use crate::cluster::nodes_conf;

/// Who waits for an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requester {
    /// The client with this id.
    Client(u64),
    /// The migration with this name.
    Job(HexId),
}

/// How safe an order must be before it is carried out. While the disk fails, all are synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// On the disk.
    Synced,
    /// In the file, and on the disk a second later, like keys with `appendfsync everysec`. For what moves slots key by
    /// key, thousands of times in a row. A new epoch is synced all the same.
    Written,
    /// Saved like news from the bus, unless it changes this node's role at once. For meetings and failovers.
    Lazy,
}

/// How far the first requester's order has come.
#[derive(Default)]
enum Stage {
    #[default]
    New,
    Rehearsed(Rehearsal),
    Writing(Rehearsal),
    Stored(Rehearsal),
    Failed(io::Error),
}

/// The requesters in their order. `stage`, `seed` and `is_ahead` are about the first.
#[derive(Default)]
pub(super) struct Orders {
    requesters: VecDeque<Requester>,
    stage: Stage,
    /// So that each rehearsal has the same result.
    seed: Option<u64>,
    /// Whether the file may have a result that has not been carried out.
    is_ahead: bool,
    /// Those whose orders give up all slots. The node serves none meanwhile.
    pub closers: Vec<Requester>,
    /// One of them has ended without its order, so the cores need a new view.
    pub must_reopen: bool,
    /// The node ends. The file must get no order that would never be carried out.
    pub has_ended: bool,
}

impl Orders {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.requesters.is_empty()
    }

    /// The result that must be written now. Without `may_retry`, only an order's first write begins.
    pub fn begin_save(&mut self, may_retry: bool) -> Option<&Rehearsal> {
        self.stage = match std::mem::take(&mut self.stage) {
            Stage::Rehearsed(result) if !self.has_ended && (may_retry || !self.is_ahead) => Stage::Writing(result),
            other => other,
        };
        if let Stage::Writing(result) = &self.stage { Some(result) } else { None }
    }

    /// Takes note of the outcome of any save, and returns what the machine must know of it.
    pub fn end_save(&mut self, outcome: io::Result<Draft>) -> Result<Draft, io::ErrorKind> {
        let (outcome, error) = match outcome {
            Ok(draft) => (Ok(draft), None),
            Err(error) => (Err(error.kind()), Some(error)),
        };
        // A job that fails deletes its keys, which it must not do while the file may claim their slots.
        let must_succeed = self.is_ahead && matches!(self.requesters.front(), Some(Requester::Job(_)));
        self.stage = match (std::mem::take(&mut self.stage), error) {
            (Stage::Writing(result), None) => {
                self.is_ahead = true;
                Stage::Stored(result)
            }
            (Stage::Writing(_), Some(_)) if must_succeed => Stage::New,
            (Stage::Writing(_), Some(error)) => Stage::Failed(error),
            (other, _) => other,
        };
        outcome
    }

    /// The file gets a text without the order.
    pub fn overtake(&mut self) {
        if !matches!(self.stage, Stage::Failed(_)) {
            self.stage = Stage::New;
        }
    }

    /// Returns whether the file was ahead.
    fn end(&mut self) -> bool {
        self.seed = None;
        let is_writing = matches!(std::mem::take(&mut self.stage), Stage::Writing(_));
        std::mem::take(&mut self.is_ahead) || is_writing
    }
}

impl Membership {
    /// Carries out an order if nodes.conf has its result. After `Pending`, the requester must give it again when it
    /// [has its turn](Membership::is_turn_of). In the end it must call [`Membership::end_orders`]. Without a requester,
    /// the core waits for the disk.
    ///
    /// # Errors
    /// The file cannot be written. Nothing has changed then.
    pub fn order<T>(
        &mut self,
        clock: &Clock,
        requester: Option<Requester>,
        durability: Durability,
        order: impl Fn(&mut Machine, Now) -> T,
    ) -> Poll<io::Result<(T, Step)>> {
        let now = now(clock);
        let seed = self.machine.random().next_u64();
        let is_lazy = durability == Durability::Lazy && !self.has_failed && !self.machine.storing().must_save();
        if is_lazy && !self.machine.rehearse_order(now, seed, &order).changes_position {
            return Poll::Ready(Ok(self.carry_out(now, seed, false, order)));
        }
        let Some(requester) = requester.filter(|_| !self.machine.storing().must_save()) else {
            return Poll::Ready(self.order_now(clock, durability, order));
        };
        if !self.orders.requesters.contains(&requester) {
            self.orders.requesters.push_back(requester);
        }
        if !self.is_turn_of(requester) {
            return Poll::Pending;
        }
        let seed = *self.orders.seed.get_or_insert(seed);
        let mut result = self.machine.rehearse_order(now, seed, with_intentions(&order));
        result.must_sync |= durability != Durability::Written || self.has_failed;
        match std::mem::take(&mut self.orders.stage) {
            Stage::Failed(error) => Poll::Ready(Err(error)),
            Stage::Stored(stored) if stored.covers(&result) && (stored.must_sync || !result.must_sync) => {
                self.orders.end();
                Poll::Ready(Ok(self.carry_out(now, seed, stored.content == result.content, with_intentions(order))))
            }
            _ => {
                self.orders.stage = Stage::Rehearsed(result);
                Poll::Pending
            }
        }
    }

    /// Carries out an order, and waits for the disk. For the start of the node, and for transactions.
    ///
    /// # Errors
    /// The file cannot be written. Nothing has changed then.
    pub fn order_now<T>(
        &mut self,
        clock: &Clock,
        durability: Durability,
        order: impl FnOnce(&mut Machine, Now) -> T,
    ) -> io::Result<(T, Step)> {
        let must_sync = durability != Durability::Written || self.has_failed || self.machine.storing().awaits_disk();
        let seed = self.machine.random().next_u64();
        let outcome = self.machine.run_order(now(clock), seed, with_intentions(order));
        if must_sync || self.machine.storing().must_sync() {
            self.write()?;
        } else {
            let content = nodes_conf::content(self.machine.state());
            self.journal().write(content, false).inspect_err(|_| _ = self.machine.not_saved())?;
            self.pace.begin(now(clock).ms, false);
            self.machine.noted();
        }
        Ok((outcome, self.end_step()))
    }

    /// Whether this requester waits neither for the file nor for another requester.
    pub fn is_turn_of(&self, requester: Requester) -> bool {
        let Orders { requesters, stage, .. } = &self.orders;
        let is_ready = match stage {
            Stage::New => !self.store.is_busy(),
            Stage::Rehearsed(_) | Stage::Writing(_) => false,
            Stage::Stored(_) | Stage::Failed(_) => true,
        };
        is_ready && requesters.front() == Some(&requester) || !requesters.contains(&requester)
    }

    /// Notes whether this requester waits for an order that gives up all slots. [`Membership::close`] must follow.
    pub fn note_closer(&mut self, requester: Requester, is_waiting: bool) {
        self.orders.closers.retain(|other| *other != requester);
        self.orders.closers.extend(is_waiting.then_some(requester));
    }

    /// This requester gives no more orders. Returns true if another one is the first now.
    pub fn end_orders(&mut self, requester: Requester) -> bool {
        let is_first = self.orders.requesters.front() == Some(&requester);
        if is_first && self.orders.end() {
            self.machine.note(Fact::FileAhead);
        }
        self.orders.must_reopen |= self.orders.closers.contains(&requester);
        self.note_closer(requester, false);
        self.orders.requesters.retain(|other| *other != requester);
        is_first && !self.orders.is_empty()
    }

    /// `is_saved` is true if the file has the very state that results.
    fn carry_out<T>(
        &mut self,
        now: Now,
        seed: u64,
        is_saved: bool,
        order: impl FnOnce(&mut Machine, Now) -> T,
    ) -> (T, Step) {
        let outcome = self.machine.run_order(now, seed, order);
        self.machine.noted();
        if !is_saved {
            self.machine.not_noted();
        }
        (outcome, self.end_step())
    }
}

fn with_intentions<T>(order: impl FnOnce(&mut Machine, Now) -> T) -> impl FnOnce(&mut Machine, Now) -> T {
    |machine, now| {
        let outcome = order(machine, now);
        machine.add_intentions_to_order(now);
        outcome
    }
}
