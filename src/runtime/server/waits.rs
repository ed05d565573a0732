//! The one record of a wait, and the table of all waits on a core.
//!
//! A client has at most one [`Wait`] on each core. It says what ends the wait, and holds the client's work that has
//! left its connection. On the client's own core, no further request begins while there is one. `waiting` begins and
//! ends waits, and `departures` cancels them.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use super::work::Work;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::guards::{Delays, Guard};
use crate::base::hash::HashMap;
use crate::base::slot::SlotSet;
use crate::base::sparse::Sparse;
use crate::engine::core::Core;
use crate::engine::memory::Purpose;
use crate::search::delta::IndexTag;

/// What ends a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Until {
    /// All requests that the client has begun have run. The last may be a blocking command.
    RequestsHaveRun,
    /// All requests that the client has begun have their replies.
    RepliesHaveArrived,
    /// The merge has released all that comes before the client's next request.
    MergeHasCaughtUp,
    /// Core 0's log has all writes that come before the client's next request.
    LogHasCaughtUp,
    /// CLIENT PAUSE, or a hold for a failover, a migration or a brief load, ends or changes.
    PauseEnds,
    /// All cores stand at the barrier, and it is this client's turn.
    Barrier,
    /// MIGRATE or RESTORE unlocks keys.
    KeysAreUnlocked,
    /// A snapshot has saved the large values that writes wait for.
    ValuesAreSaved,
    /// The relocations have ended that bring slots to core 0, or the next tick.
    SlotsHaveMoved,
    /// No core has a suspended script any more.
    ScriptEnds,
    /// The scripts that wait for other cores have ended, or one has become slow.
    DetourEnds,
    /// Core 0 has run the client's script again that this core has undone.
    RerunEnds,
    /// The queue to this core, which the client has filled, has room again.
    QueueHasRoom(CoreId),
    /// Core 0's merge, which was behind, has room for more writes.
    MergeHasRoom,
    /// The search index that the client has written to, which was far behind, has caught up a little.
    IndexHasRoom(IndexTag),
    /// The core may write again under the limit that a slow replica has set, and it is this client's turn.
    WritesAreAllowed,
    /// No hold for a lack of room is on (`engine::holds`) and it is this client's turn, or the state of the node changes.
    WritesHaveRoom,
    /// Some of the client's output that has waited for files or for the in-sync set is released.
    OutputIsReleased,
    /// The client has read most of its output.
    OutputIsRead,
    /// The line for memory has granted the client's claim (`claims`).
    RoomIsReserved(Purpose),
    /// No other client of this core lists all keys.
    KeysAreListed,
    /// The next tick. A snapshot may have saved some of the old values that it keeps by then.
    SnapshotHasRoom,
    /// The next turn. The output limits are applied before it, and queued writes are indexed.
    NextTurn,
    NextTick,
}

impl Until {
    /// Whether the wait only slows the client down, so that any other wait may replace it.
    pub fn is_backpressure(self) -> bool {
        matches!(
            self,
            Until::QueueHasRoom(_)
                | Until::MergeHasRoom
                | Until::IndexHasRoom(_)
                | Until::WritesAreAllowed
                | Until::WritesHaveRoom
                | Until::OutputIsReleased
                | Until::OutputIsRead
                | Until::NextTurn
        )
    }

    /// Whether the client's own requests end the wait. Otherwise it ends with all others of its kind.
    pub fn is_own(self) -> bool {
        matches!(self, Until::RequestsHaveRun | Until::RepliesHaveArrived)
    }
}

/// The guard that a wait counts for, and since when, in monotonic microseconds.
#[derive(Clone, Copy)]
pub struct Charge {
    pub guard: Guard,
    pub since_us: u64,
}

/// One client's wait on one core.
pub struct Wait {
    pub client: ClientRef,
    pub until: Until,
    /// What this core must run for the client afterwards, in order. The slots that the wait concerns are those of this
    /// work. Requests that are still in the connection pass the gate later, and concern none.
    pub work: VecDeque<Work>,
    /// The client has sent its last request. If that one blocks, the client is closed.
    pub has_input_ended: bool,
    /// The guard that holds a request of the client. It stays when the wait is over, but no longer counts.
    charge: Option<Charge>,
    /// The place in the line of its kind. `None` once the wait is over, until the client is resumed.
    ticket: Option<u64>,
}

impl Wait {
    pub fn is_over(&self) -> bool {
        self.ticket.is_none()
    }
}

/// All waits on one core.
pub struct Waits {
    core: CoreId,
    by_client: HashMap<u64, Wait>,
    /// The ids of the clients that wait for something else than their own requests, by kind and then by arrival.
    lines: BTreeMap<(Until, u64), u64>,
    /// The ids of the clients whose wait is over, in that order. An id may be stale.
    over: VecDeque<u64>,
    last_ticket: u64,
    /// How many of the clients are those of other cores.
    foreign_count: usize,
    pub delays: Delays,
    /// For each guard, the oldest of its waits that have ended in this turn.
    released: Vec<(ClientRef, Charge)>,
    /// The client that is being resumed from a pause, and its guard. A pause that changes resumes all, which then wait on.
    resumed: Option<(u64, Guard)>,
}

impl Waits {
    pub fn new(core: CoreId) -> Waits {
        let (by_client, lines, over) = Default::default();
        Waits {
            core,
            by_client,
            lines,
            over,
            last_ticket: 0,
            foreign_count: 0,
            delays: Delays::default(),
            released: Vec::new(),
            resumed: None,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.by_client.is_empty()
    }

    pub fn get(&self, client_id: u64) -> Option<&Wait> {
        self.by_client.get(&client_id)
    }

    pub fn get_mut(&mut self, client_id: u64) -> Option<&mut Wait> {
        self.by_client.get_mut(&client_id)
    }

    /// Whether a client of another core waits here.
    #[inline]
    pub fn has_any_foreign(&self) -> bool {
        self.foreign_count > 0
    }

    /// Whether this client of another core waits here.
    #[inline]
    pub fn has_foreign(&self, client_id: u64) -> bool {
        self.foreign_count > 0 && self.by_client.contains_key(&client_id)
    }

    /// Whether any client waits for something else than its own requests.
    #[inline]
    pub fn has_lines(&self) -> bool {
        !self.lines.is_empty()
    }

    /// Whether there may be clients to resume.
    #[inline]
    pub fn has_over(&self) -> bool {
        !self.over.is_empty()
    }

    /// The client that has waited longest for this.
    #[inline(always)]
    pub fn first(&self, until: Until) -> Option<ClientRef> {
        if self.has_lines() { self.first_in_line(until) } else { None }
    }

    #[inline(never)]
    fn first_in_line(&self, until: Until) -> Option<ClientRef> {
        self.line(until).next().map(|wait| wait.client)
    }

    /// The waits of one kind, the oldest first. Not for the kinds that the client's own requests end.
    pub fn line(&self, until: Until) -> impl Iterator<Item = &Wait> {
        self.lines.range((until, 0)..=(until, u64::MAX)).map(|(_, id)| &self.by_client[id])
    }

    /// All waits that may hold work.
    pub fn with_work(&self) -> impl Iterator<Item = &Wait> {
        self.lines.values().chain(&self.over).filter_map(|id| self.by_client.get(id))
    }

    /// Whether waiting work concerns one of these slots. They must not move to another core then.
    pub fn has_work_for(&self, core: &Core, slots: &SlotSet) -> bool {
        self.with_work().flat_map(|wait| &wait.work).any(|work| work.concerns(core, slots))
    }

    /// Lets a client wait. If it waits already, that wait stays, unless it holds no work and is over or only
    /// backpressure.
    pub fn begin(&mut self, client: ClientRef, until: Until) -> &mut Wait {
        let is_replaced = |old: &Wait| old.work.is_empty() && (old.is_over() || old.until.is_backpressure());
        if self.get(client.id).is_none_or(is_replaced) {
            // The same wait goes on, and stays charged.
            let old = self.get_mut(client.id).filter(|old| old.until == until && !old.is_over());
            let charge = old.and_then(|old| old.charge.take());
            self.remove(client.id);
            self.last_ticket += 1;
            if !until.is_own() {
                self.lines.insert((until, self.last_ticket), client.id);
            }
            self.foreign_count += usize::from(client.core != self.core);
            let ticket = Some(self.last_ticket);
            self.by_client.insert(
                client.id,
                Wait { client, until, work: VecDeque::new(), has_input_ended: false, charge, ticket },
            );
        }
        self.by_client.get_mut(&client.id).expect("the client waits now")
    }

    /// Counts the wait of a client for the guard that `guard_of` names, unless that has been done.
    pub fn charge(&mut self, client_id: u64, now_us: u64, guard_of: impl FnOnce(Until) -> Option<Guard>) {
        let Some(wait) = self.by_client.get_mut(&client_id).filter(|wait| wait.charge.is_none() && !wait.is_over())
        else {
            return;
        };
        if let Some(guard) = guard_of(wait.until) {
            wait.charge = Some(Charge { guard, since_us: now_us });
            self.delays.begin(guard, self.resumed != Some((client_id, guard)));
        }
    }

    /// Ends the wait of a client. It stays in the table until [`Waits::take_over`] returns it.
    pub fn end(&mut self, client_id: u64) {
        if let Some(wait) = self.by_client.get_mut(&client_id)
            && let Some(ticket) = wait.ticket.take()
        {
            self.lines.remove(&(wait.until, ticket));
            self.over.push_back(client_id);
            if let (client, Some(charge)) = (wait.client, wait.charge) {
                self.release(client, charge);
            }
        }
    }

    /// Counts that a guard holds a client no longer.
    fn release(&mut self, client: ClientRef, charge: Charge) {
        self.delays.end(charge.guard);
        match self.released.iter_mut().find(|(_, known)| known.guard == charge.guard) {
            Some((_, known)) if known.since_us <= charge.since_us => {}
            Some(known) => *known = (client, charge),
            None => self.released.push((client, charge)),
        }
    }

    /// Whether [`Waits::take_released`] has anything.
    #[inline]
    pub fn has_released(&self) -> bool {
        !self.released.is_empty()
    }

    /// For each guard, the oldest of its waits that have ended since the last call.
    pub fn take_released(&mut self) -> impl Iterator<Item = (ClientRef, Charge)> {
        self.released.drain(..)
    }

    /// Ends the waits of all kinds for which `has_come` is true. It is asked once for each kind.
    pub fn end_all(&mut self, has_come: impl Fn(Until) -> bool) {
        let mut after = Bound::Unbounded;
        while let Some((&(until, _), _)) = self.lines.range((after, Bound::Unbounded)).next() {
            if has_come(until) {
                while let Some(client) = self.first(until) {
                    self.end(client.id);
                }
            }
            after = Bound::Excluded((until, u64::MAX));
        }
    }

    /// Removes and returns the wait that has been over longest.
    pub fn take_over(&mut self) -> Option<Wait> {
        while let Some(id) = self.over.pop_front() {
            if self.get(id).is_some_and(Wait::is_over) {
                let wait = self.remove(id)?;
                self.resumed = wait.charge.filter(|_| wait.until == Until::PauseEnds).map(|charge| (id, charge.guard));
                return Some(wait);
            }
        }
        None
    }

    /// Comes when the client of the last [`Waits::take_over`] has been resumed.
    pub fn end_resumption(&mut self) {
        self.resumed = None;
    }

    /// Removes and returns the wait of a client, over or not.
    pub fn remove(&mut self, client_id: u64) -> Option<Wait> {
        let wait = self.by_client.remove(&client_id)?;
        wait.ticket.map(|ticket| self.lines.remove(&(wait.until, ticket)));
        wait.ticket.and(wait.charge).into_iter().for_each(|charge| self.release(wait.client, charge));
        self.foreign_count -= usize::from(wait.client.core != self.core);
        self.by_client.shrink_if_sparse();
        Some(wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(id: u64) -> ClientRef {
        ClientRef { id, ..ClientRef::default() }
    }

    fn resumed(waits: &mut Waits) -> Vec<u64> {
        std::iter::from_fn(|| waits.take_over()).map(|wait| wait.client.id).collect()
    }

    #[test]
    fn the_waits_of_a_kind_end_together_and_in_order() {
        let mut waits = Waits::new(CoreId::FIRST);
        let kinds = [Until::PauseEnds, Until::NextTick, Until::PauseEnds, Until::RequestsHaveRun, Until::PauseEnds];
        for (id, until) in [5, 4, 3, 2, 1].into_iter().zip(kinds) {
            waits.begin(client(id), until);
        }
        waits.end_all(|until| until != Until::NextTick);
        waits.remove(3);
        assert_eq!(resumed(&mut waits), [5, 1]);
        waits.end(2);
        waits.end_all(|_| true);
        assert_eq!(resumed(&mut waits), [2, 4]);
        assert!(waits.by_client.is_empty() && !waits.has_lines());
    }

    #[test]
    fn only_backpressure_or_a_wait_that_is_over_is_replaced() {
        let mut waits = Waits::new(CoreId::FIRST);
        waits.begin(client(1), Until::NextTurn);
        assert_eq!(waits.begin(client(1), Until::PauseEnds).until, Until::PauseEnds);
        assert_eq!(waits.begin(client(1), Until::NextTurn).until, Until::PauseEnds);
        waits.end(1);
        assert_eq!(waits.begin(client(1), Until::Barrier).until, Until::Barrier);
        assert!(resumed(&mut waits).is_empty());
    }
}
