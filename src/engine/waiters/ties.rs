//! Blocked clients whose keys have several slots, and so may have several owners.
//!
//! Each owner of a key that such a client waits for has a copy of the waiter. The copy of the first key is the *home*: it
//! has the timeout, and the wait lasts as long as it exists. The slots of these keys are *tied*. A write to a tied slot
//! runs in a loan (`loans`) from all cores that its waiters need, so it serves them as one thread would.

use crate::base::core_id::CoreSet;
use crate::base::hash::HashMap;
use crate::base::slot::{Slot, key_slot};
use crate::base::sparse::Sparse;
use crate::cluster::view::SlotOwners;
use crate::engine::keys;
use crate::engine::spec::{CommandSpec, Keys};
use crate::resp::Args;

/// The slots of a blocking command, if it has several.
#[derive(Clone)]
pub struct Span {
    /// The slot of its first key.
    pub home: Slot,
    /// The slots of the keys that it waits for, sorted.
    pub awaited: Vec<Slot>,
    /// The slot into which it moves what it gets, if that is another one (BLMOVE).
    target: Option<Slot>,
}

impl Span {
    /// `None` if the keys of the command have one slot, or are wrong.
    pub fn of(spec: &CommandSpec, args: &Args<'_>) -> Option<Span> {
        let mut awaited: Vec<Slot> = keys::indexes(spec, args).ok()?.map(|index| key_slot(&args[index])).collect();
        let home = *awaited.first()?;
        let target = awaited.pop_if(|_| matches!(spec.keys, Keys::Pair(..))).filter(|slot| *slot != home);
        awaited.sort_unstable();
        awaited.dedup();
        (awaited.len() > 1 || target.is_some()).then_some(Span { home, awaited, target })
    }

    /// The cores that own its slots.
    pub(in crate::engine) fn owners(&self, owners: &SlotOwners) -> CoreSet {
        self.awaited.iter().chain(&self.target).map(|slot| owners.owner(*slot)).collect()
    }
}

/// The tied slots of one core.
#[derive(Default)]
pub(super) struct Ties(HashMap<Slot, Tie>);

#[derive(Default)]
struct Tie {
    waiters_count: usize,
    /// The cores that these waiters need. Those of earlier waiters stay until the last one leaves.
    cores: CoreSet,
    /// By slot: how many of the waiters move elements there.
    targets: HashMap<Slot, usize>,
}

impl Ties {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Ties `slots` for a waiter with this span.
    pub fn add(&mut self, slots: &[Slot], span: &Span, owners: &SlotOwners) {
        let cores = span.owners(owners);
        for slot in slots {
            let tie = self.0.entry(*slot).or_default();
            tie.waiters_count += 1;
            tie.cores.extend(cores);
            span.target.into_iter().for_each(|target| *tie.targets.entry(target).or_default() += 1);
        }
    }

    /// Undoes [`Ties::add`].
    pub fn remove(&mut self, slots: &[Slot], span: &Span) {
        for slot in slots {
            let tie = self.0.get_mut(slot).expect("the waiter has tied this slot");
            if let Some(target) = span.target {
                let count = tie.targets.get_mut(&target).expect("the waiter has added its target");
                *count -= 1;
                if *count == 0 {
                    tie.targets.remove(&target);
                }
            }
            tie.waiters_count -= 1;
            if tie.waiters_count == 0 {
                self.0.remove(slot);
            }
        }
        self.0.shrink_if_sparse();
    }

    /// The cores that the waiters of a slot need, and the slots that they write to. `None` if the slot is not tied.
    pub fn of(&self, slot: Slot) -> Option<(CoreSet, impl Iterator<Item = Slot>)> {
        self.0.get(&slot).map(|tie| (tie.cores, tie.targets.keys().copied()))
    }
}
