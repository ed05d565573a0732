//! The requests that wait on one core, by key, by client and by deadline.

use std::collections::{BTreeSet, VecDeque};

use slab::Slab;

use super::ties::{Span, Ties};
use super::wait::{CopiesWait, Nothing, Wait};
use crate::base::core_id::CoreSet;
use crate::base::hash::HashMap;
use crate::base::slot::{Slot, SlotSet, key_slot};
use crate::base::sparse::Sparse;
use crate::cluster::view::SlotOwners;
use crate::engine::call::Caller;
use crate::engine::table::CommandId;
use crate::keyspace::{Key, KeyInDb, KeyMap, Keyspace};
use crate::resp::ArgsBuf;

/// A request that waits on this core, whose client may be on another.
#[derive(Clone)]
pub struct Waiter {
    pub command: CommandId,
    pub caller: Caller,
    pub slot: Option<Slot>,
    pub args: ArgsBuf,
    /// The place of the request among its client's.
    pub sequence: u32,
    pub wait: Wait,
    /// Monotonic milliseconds.
    pub deadline_ms: Option<u64>,
    /// When `Wait::retry_ms` is over, in monotonic milliseconds.
    pub retry_at_ms: Option<u64>,
    /// Of two waiters for the same key, the earlier one has the lower number.
    pub arrival: u64,
    /// If it has several slots: all of them, and the sorted ones for which this copy stands.
    pub copy: Option<Box<(Span, Vec<Slot>)>>,
}

impl Waiter {
    /// Whether this is the only copy, or the one that decides when the wait ends.
    pub fn is_home(&self) -> bool {
        self.copy.as_deref().is_none_or(|(span, here)| here.contains(&span.home))
    }

    /// The keys for which this copy waits.
    fn own_keys(&self) -> impl Iterator<Item = &Vec<u8>> {
        let is_here = |key: &[u8], (_, here): &(Span, Vec<Slot>)| here.binary_search(&key_slot(key)).is_ok();
        self.wait.keys.iter().filter(move |key| self.copy.as_deref().is_none_or(|copy| is_here(key, copy)))
    }

    /// Returns a copy for only some of the slots of this one, if there are such.
    pub fn copy_for(&self, is_kept: impl Fn(Slot) -> bool) -> Option<Waiter> {
        let (span, here) = self.copy.as_deref()?;
        let here: Vec<Slot> = here.iter().copied().filter(|slot| is_kept(*slot)).collect();
        (!here.is_empty()).then(|| Waiter { copy: Some(Box::new((span.clone(), here))), ..self.clone() })
    }
}

/// The requests that wait for keys of some slots, on their way to another core.
pub struct MovedWaiters(Vec<Waiter>);

/// The requests that wait on one core.
pub struct Blocked {
    waiters: Slab<Waiter>,
    /// The highest `Waiter::arrival` so far.
    last_arrival: u64,
    by_key: KeyMap<Line>,
    /// How many of these keys have a waiter whose wait ends when the key is removed.
    keys_or_removed: usize,
    by_client: HashMap<u64, usize>,
    deadlines: BTreeSet<(u64, usize)>,
    retries: BTreeSet<(u64, usize)>,
    /// The waiters of WAIT and WAITAOF.
    for_copies: BTreeSet<usize>,
    ties: Ties,
    /// Keys that have changed since the waiters were last looked at. During a loan, the borrower has those of all.
    ready: VecDeque<KeyInDb>,
    /// Keys that are ready, and whose waiters need a loan.
    unserved: VecDeque<KeyInDb>,
    /// Keys that were ready while MIGRATE or RESTORE held one of their waiters.
    put_off: BTreeSet<KeyInDb>,
}

/// Who waits for one key.
#[derive(Default)]
struct Line {
    /// In the order of arrival.
    waiters: Vec<usize>,
    /// How many of them have `Wait::or_removed`.
    or_removed_count: usize,
    /// The key is in [`Blocked::ready`].
    is_ready: bool,
}

/// Who waits, in numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WaitFigures {
    /// Clients that wait for a limited time.
    pub with_deadline: usize,
    /// Keys that are waited for.
    pub keys: usize,
    /// Of those, keys whose removal ends a wait, too.
    pub keys_or_removed: usize,
}

impl WaitFigures {
    /// Another core's numbers.
    pub fn add(&mut self, other: WaitFigures) {
        self.with_deadline += other.with_deadline;
        self.keys += other.keys;
        self.keys_or_removed += other.keys_or_removed;
    }
}

impl Blocked {
    pub(in crate::engine) fn new() -> Blocked {
        Blocked {
            waiters: Slab::default(),
            last_arrival: 0,
            by_key: KeyMap::default(),
            keys_or_removed: 0,
            by_client: HashMap::default(),
            deadlines: BTreeSet::default(),
            retries: BTreeSet::default(),
            for_copies: BTreeSet::default(),
            ties: Ties::default(),
            ready: VecDeque::default(),
            unserved: VecDeque::default(),
            put_off: BTreeSet::default(),
        }
    }

    /// Whether keys that somebody waits for have changed.
    #[inline]
    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// The next moment, in monotonic milliseconds, when somebody has waited long enough, or is to be run again.
    #[inline]
    pub fn next_deadline_ms(&self) -> Option<u64> {
        if self.deadlines.is_empty() && self.retries.is_empty() {
            return None;
        }
        self.deadlines.first().into_iter().chain(self.retries.first()).map(|(at_ms, _)| *at_ms).min()
    }

    /// Whether a client waits for keys of several slots.
    #[inline]
    pub fn has_ties(&self) -> bool {
        !self.ties.is_empty()
    }

    /// The slots of the keys that are ready, and whose waiters need a loan.
    pub fn unserved_slots(&self) -> Vec<Slot> {
        self.unserved.iter().map(|(_, key)| key_slot(key)).collect()
    }

    /// Whether there are such keys.
    #[inline]
    pub fn has_unserved(&self) -> bool {
        !self.unserved.is_empty()
    }

    /// Lets the next `serve` look at these keys again.
    pub fn retry_unserved(&mut self) {
        self.ready.append(&mut self.unserved);
    }

    /// The index of the copy of a client's request.
    pub(in crate::engine) fn find(&self, client_id: u64, sequence: u32) -> Option<usize> {
        self.by_client.get(&client_id).copied().filter(|index| self.waiters[*index].sequence == sequence)
    }

    pub(in crate::engine) fn set_retry(&mut self, index: usize, at_ms: Option<u64>) {
        if let Some(old_ms) = std::mem::replace(&mut self.waiters[index].retry_at_ms, at_ms) {
            self.retries.remove(&(old_ms, index));
        }
        self.retries.extend(at_ms.map(|at_ms| (at_ms, index)));
    }

    /// A marked key has changed.
    pub fn key_changed(&mut self, db: usize, key: &[u8]) {
        if !self.waiters.is_empty() {
            self.make_ready((db, Box::from(key)));
        }
    }

    pub(in crate::engine) fn make_ready(&mut self, place: KeyInDb) {
        if self
            .by_key
            .get_mut(place.0, Key::new(&place.1))
            .is_some_and(|line| !std::mem::replace(&mut line.is_ready, true))
        {
            self.ready.push_back(place);
        }
    }

    /// Lets all keys that are waited for count as changed.
    pub(in crate::engine) fn make_all_ready(&mut self) {
        let places: Vec<KeyInDb> = self.by_key.keys().map(|(db, key)| (db, key.into())).collect();
        places.into_iter().for_each(|place| self.make_ready(place));
    }

    /// Returns the waiters of a key that has been taken from [`Blocked::ready`], the earliest first.
    pub(in crate::engine) fn take_line(&mut self, place: &KeyInDb) -> Vec<usize> {
        self.by_key.get_mut(place.0, Key::new(&place.1)).map_or_else(Vec::new, |line| {
            line.is_ready = false;
            line.waiters.clone()
        })
    }

    /// MIGRATE or RESTORE has given its keys back: the waiters that it has held get another chance.
    pub fn resume_put_off(&mut self) {
        std::mem::take(&mut self.put_off).into_iter().for_each(|place| self.make_ready(place));
    }

    /// What INFO tells.
    pub fn figures(&self) -> WaitFigures {
        WaitFigures {
            with_deadline: self.deadlines.len(),
            keys: self.by_key.len(),
            keys_or_removed: self.keys_or_removed,
        }
    }

    /// Takes out who waits for keys of these slots. A waiter that has other slots here stays for these. Nothing that they
    /// wait for may be ready.
    pub fn take_slots(&mut self, keyspace: &mut Keyspace, slots: &SlotSet, owners: &SlotOwners) -> MovedWaiters {
        assert!(self.ready.is_empty() && self.unserved.is_empty(), "who can be served is served first");
        let is_among = |waiter: &Waiter| waiter.own_keys().any(|key| slots.contains(key_slot(key)));
        let among: Vec<usize> = self.waiters.iter().filter(|(_, own)| is_among(own)).map(|(index, _)| index).collect();
        let mut moved = Vec::new();
        for index in among {
            let waiter = self.remove(keyspace, index);
            waiter.copy_for(|slot| !slots.contains(slot)).into_iter().for_each(|rest| self.add(keyspace, rest, owners));
            moved.push(waiter.copy_for(|slot| slots.contains(slot)).unwrap_or(waiter));
        }
        MovedWaiters(moved)
    }

    /// Puts in who has waited on another core, and joins copies of the same waiter.
    pub fn put_slots(&mut self, keyspace: &mut Keyspace, moved: MovedWaiters, owners: &SlotOwners) {
        for mut waiter in moved.0 {
            if let Some(index) = self.find(waiter.caller.client.id, waiter.sequence) {
                let mut other = self.remove(keyspace, index);
                if other.is_home() {
                    std::mem::swap(&mut waiter, &mut other);
                }
                if let Some(((_, here), (_, more))) = waiter.copy.as_deref_mut().zip(other.copy.as_deref()) {
                    here.extend(more);
                    here.sort_unstable();
                }
            }
            self.add(keyspace, waiter, owners);
        }
    }

    /// The slots have other owners now.
    pub fn follow_owners(&mut self, owners: &SlotOwners) {
        self.ties = Ties::default();
        for (span, here) in self.waiters.iter().filter_map(|(_, waiter)| waiter.copy.as_deref()) {
            self.ties.add(here, span, owners);
        }
    }

    pub(in crate::engine) fn add(&mut self, keyspace: &mut Keyspace, waiter: Waiter, owners: &SlotOwners) {
        let (db, client) = (usize::from(waiter.caller.db), waiter.caller.client.id);
        // A copy of the client's last wait may not have heard of its end yet.
        if let Some(index) = self.by_client.get(&client).copied() {
            self.remove(keyspace, index);
        }
        self.last_arrival = self.last_arrival.max(waiter.arrival);
        let index = self.waiters.insert(waiter);
        let (waiters, waiter) = (&self.waiters, &self.waiters[index]);
        for key in waiter.own_keys() {
            let line = self.by_key.get_or_default(db, Key::new(key));
            let place = line.waiters.partition_point(|other| waiters[*other].arrival < waiter.arrival);
            if line.waiters.get(place) != Some(&index) {
                line.waiters.insert(place, index);
                keyspace.mark(db, key);
                if waiter.wait.or_removed {
                    self.keys_or_removed += usize::from(line.or_removed_count == 0);
                    line.or_removed_count += 1;
                }
            }
        }
        if let Some((span, here)) = waiter.copy.as_deref() {
            self.ties.add(here, span, owners);
        }
        if waiter.is_home() {
            self.deadlines.extend(waiter.deadline_ms.map(|at_ms| (at_ms, index)));
            self.retries.extend(waiter.retry_at_ms.map(|at_ms| (at_ms, index)));
        }
        self.for_copies.extend(matches!(waiter.wait.nothing, Nothing::Copies(_)).then_some(index));
        self.by_client.insert(client, index);
    }

    pub(in crate::engine) fn remove(&mut self, keyspace: &mut Keyspace, index: usize) -> Waiter {
        let waiter = self.waiters.remove(index);
        let db = usize::from(waiter.caller.db);
        for key in waiter.own_keys() {
            self.by_key.remove_if(db, Key::new(key), |Line { waiters: waiting, or_removed_count, .. }| {
                let before = waiting.len();
                waiting.retain(|other| *other != index);
                if waiting.len() < before {
                    keyspace.unmark(db, key);
                    if waiter.wait.or_removed {
                        *or_removed_count -= 1;
                        self.keys_or_removed -= usize::from(*or_removed_count == 0);
                    }
                }
                waiting.is_empty()
            });
        }
        if let Some((span, here)) = waiter.copy.as_deref() {
            self.ties.remove(here, span);
        }
        if let Some(deadline_ms) = waiter.deadline_ms {
            self.deadlines.remove(&(deadline_ms, index));
        }
        if let Some(at_ms) = waiter.retry_at_ms {
            self.retries.remove(&(at_ms, index));
        }
        self.for_copies.remove(&index);
        self.by_client.remove(&waiter.caller.client.id);
        self.by_client.shrink_if_sparse();
        waiter
    }
}

/// What `blocking` and loans need to serve the waiters.
impl Blocked {
    pub(in crate::engine) fn get(&self, index: usize) -> Option<&Waiter> {
        self.waiters.get(index)
    }

    /// All waiters, with their indexes.
    pub(in crate::engine) fn iter(&self) -> impl Iterator<Item = (usize, &Waiter)> {
        self.waiters.iter()
    }

    pub(in crate::engine) fn index_of(&self, client_id: u64) -> Option<usize> {
        self.by_client.get(&client_id).copied()
    }

    /// The number of the waiter that has come last.
    pub(in crate::engine) fn last_arrival(&self) -> u64 {
        self.last_arrival
    }

    /// The request of a waiter, which its handler takes out while it runs.
    pub(in crate::engine) fn args_mut(&mut self, index: usize) -> &mut ArgsBuf {
        &mut self.waiters[index].args
    }

    /// What a waiter has counted, if it waits for copies of its writes.
    pub(in crate::engine) fn copies_mut(&mut self, index: usize) -> Option<&mut CopiesWait> {
        if let Nothing::Copies(wait) = &mut self.waiters[index].wait.nothing { Some(wait) } else { None }
    }

    /// The indexes of all such waiters.
    pub(in crate::engine) fn waiting_for_copies(&self) -> Vec<usize> {
        self.for_copies.iter().copied().collect()
    }

    /// The first waiter whose timeout has passed.
    pub(in crate::engine) fn overdue(&self, now_ms: u64) -> Option<usize> {
        self.deadlines.first().filter(|(at_ms, _)| *at_ms <= now_ms).map(|(_, index)| *index)
    }

    /// The first waiter that is to look at its key again by now.
    pub(in crate::engine) fn due_retry(&self, now_ms: u64) -> Option<usize> {
        self.retries.first().filter(|(at_ms, _)| *at_ms <= now_ms).map(|(_, index)| *index)
    }

    /// The cores that the waiters of a tied slot need, and the slots that they write to.
    pub(in crate::engine) fn tie_of(&self, slot: Slot) -> Option<(CoreSet, impl Iterator<Item = Slot>)> {
        self.ties.of(slot)
    }

    /// Takes out the key that has been ready longest.
    pub(in crate::engine) fn pop_ready(&mut self) -> Option<KeyInDb> {
        self.ready.pop_front()
    }

    /// Takes out all ready keys, at the end of a loan.
    pub(in crate::engine) fn take_ready(&mut self) -> VecDeque<KeyInDb> {
        std::mem::take(&mut self.ready)
    }

    /// Gives one of these back to its owner.
    pub(in crate::engine) fn return_ready(&mut self, key: KeyInDb) {
        self.ready.push_back(key);
    }

    /// Takes over the ready keys of a lender.
    pub(in crate::engine) fn adopt_ready(&mut self, lender: &mut Blocked) {
        self.ready.append(&mut lender.ready);
    }

    /// The waiters of a ready key need a loan.
    pub(in crate::engine) fn leave_unserved(&mut self, key: KeyInDb) {
        self.unserved.push_back(key);
    }

    /// A waiter of this key would write a locked key. [`Blocked::resume_put_off`] makes it ready again.
    pub(in crate::engine) fn put_off(&mut self, key: KeyInDb) {
        self.put_off.insert(key);
    }
}

impl std::ops::Index<usize> for Blocked {
    type Output = Waiter;

    fn index(&self, index: usize) -> &Waiter {
        &self.waiters[index]
    }
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_move_looks_only_at_keys_that_were_put_off_and_at_each_once() {
        let place = |number: u32| (0, Box::from(number.to_be_bytes()));
        let mut blocked = Blocked::new();
        (0..1000_u32).for_each(|number| _ = blocked.by_key.get_or_default(0, Key::new(&number.to_be_bytes())));
        blocked.resume_put_off();
        assert!(!blocked.has_ready());
        // Nobody waits for the last one any more.
        blocked.put_off.extend([7, 9, 5000].map(place));
        blocked.make_ready(place(9));
        blocked.resume_put_off();
        let ready: Vec<KeyInDb> = blocked.ready.drain(..).collect();
        ready.iter().for_each(|place| _ = blocked.take_line(place));
        assert_eq!(ready, [9, 7].map(place));
        blocked.make_ready(place(9));
        assert!(blocked.has_ready());
    }
}
