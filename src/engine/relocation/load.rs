//! `slots-rebalance yes`: once a second all cores say how busy they were and what their slots have cost, and slots change their core so that
//! all have about as much to do.
//!
//! ```text
//! core 0   AskCosts  to all, a second after the last time
//! each     Costs     to core 0: what its thread and its slots have taken up to now, counted from wherever
//! core 0             when all have answered: the differences to the last time go to `balance`, whose moves are orders as
//!                    any other
//! ```
//!
//! A slot's count goes with it to its next core, so that differences are right whoever counted.

use super::balance::{Balancer, SlotLoad};
use crate::base::core_id::CoreId;
use crate::base::slot::{SLOTS_COUNT, Slot};
use crate::engine::core::Core;

/// Between two looks.
const PERIOD_MS: u64 = 1000;
/// A period that took longer than so many of its kind says nothing of how things are now.
const STALE_AFTER: u64 = 3;

/// What a core and its slots have taken up to a moment.
pub struct SlotCosts {
    core: CoreId,
    at_ns: u64,
    busy_ns: u64,
    /// Slots that this core owns and that have cost anything, with nanoseconds in handlers.
    costs: Vec<(Slot, u64)>,
}

/// Core 0's books.
#[derive(Default)]
pub struct Rebalancing {
    asked_ms: u64,
    /// By core; empty while nobody was asked.
    answers: Vec<Option<SlotCosts>>,
    last: Option<Reading>,
    balancer: Balancer,
}

/// What had been taken when the last period ended.
struct Reading {
    /// By core: when, and how busy it had been.
    cores: Vec<(u64, u64)>,
    /// By slot.
    costs: Box<[u64]>,
}

/// One period.
struct Period {
    /// By core: the share of it in which there was work.
    busy: Vec<f64>,
    slots: Vec<SlotLoad>,
}

impl SlotCosts {
    /// What this core's slots have cost. Its thread has been busy for `busy_ns` up to the time `at_ns`.
    pub fn of(core: &Core, at_ns: u64, busy_ns: u64) -> SlotCosts {
        let own = (0..SLOTS_COUNT as u16).map(Slot::new).filter(|slot| core.view.owners.owner(*slot) == core.view.id);
        let costs =
            own.map(|slot| (slot, core.observed.slot_usage.of(slot).cpu_ns)).filter(|(_, cost)| *cost > 0).collect();
        SlotCosts { core: core.view.id, at_ns, busy_ns, costs }
    }
}

impl Rebalancing {
    /// Returns true if the first `cores_count` cores must be asked now. The time is in monotonic milliseconds.
    pub fn tick(&mut self, is_wanted: bool, now_ms: u64, cores_count: usize) -> bool {
        let has_other_cores = self.last.as_ref().is_some_and(|last| last.cores.len() != cores_count);
        if !is_wanted || cores_count == 1 || has_other_cores {
            if self.last.is_some() || !self.answers.is_empty() {
                *self = Rebalancing::default();
            }
            return false;
        }
        // A core that answers late is not asked again meanwhile.
        let is_due = self.answers.is_empty() && now_ms - self.asked_ms >= PERIOD_MS;
        if is_due {
            self.asked_ms = now_ms;
            self.answers.resize_with(cores_count, || None);
        }
        is_due
    }

    /// A core has answered. After the last answer, returns the slots that must move, with their new cores. While earlier orders wait
    /// (`has_orders`), there are none, because those would be counted twice. The cores before the index `first` get no slots.
    pub fn load_came(&mut self, load: SlotCosts, has_orders: bool, first: usize) -> Vec<(Slot, CoreId)> {
        let Some(answer) = self.answers.get_mut(load.core.index()) else { return Vec::new() }; // switched off meanwhile
        *answer = Some(load);
        if self.answers.iter().any(Option::is_none) {
            return Vec::new();
        }
        let loads: Vec<SlotCosts> = std::mem::take(&mut self.answers).into_iter().flatten().collect();
        let (reading, period) = Reading::next(self.last.take(), &loads);
        self.last = Some(reading);
        let Some(period) = period.filter(|_| !has_orders) else { return Vec::new() };
        // The balancer sees only the cores that get slots, numbered from 0.
        let renumber =
            |load: SlotLoad| Some(SlotLoad { core: CoreId::new(load.core.index().checked_sub(first)?), ..load });
        let slots: Vec<SlotLoad> = period.slots.into_iter().filter_map(renumber).collect();
        let moves = self.balancer.decide(&period.busy[first..], &slots);
        moves.iter().map(|one| (one.slot, CoreId::new(first + one.to.index()))).collect()
    }
}

impl Reading {
    /// What cores and slots have taken by now, and what since the last reading; that only if it was not long ago.
    fn next(last: Option<Reading>, loads: &[SlotCosts]) -> (Reading, Option<Period>) {
        let cores = loads.iter().map(|load| (load.at_ns, load.busy_ns)).collect();
        let mut costs = vec![0; SLOTS_COUNT].into_boxed_slice();
        let counted = loads.iter().flat_map(|load| load.costs.iter().map(|(slot, cost)| (load.core, *slot, *cost)));
        counted.clone().for_each(|(_, slot, cost)| costs[slot.index()] = cost);
        let period = last.and_then(|last| {
            let mut busy = Vec::with_capacity(loads.len());
            for (load, (at_ns, busy_ns)) in loads.iter().zip(&last.cores) {
                let elapsed_ns = load.at_ns.saturating_sub(*at_ns);
                if !(1..=PERIOD_MS * STALE_AFTER * 1_000_000).contains(&elapsed_ns) {
                    return None;
                }
                busy.push((load.busy_ns.saturating_sub(*busy_ns) as f64 / elapsed_ns as f64).min(1.0));
            }
            let slots = counted.map(|(core, slot, cost)| {
                let before = last.costs[slot.index()];
                // Less than before: the counters were reset, or the slot has come from another node.
                SlotLoad { slot, core, cost: if cost >= before { cost - before } else { cost } }
            });
            Some(Period { busy, slots: slots.collect() })
        });
        (Reading { cores, costs }, period)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_NS: u64 = 1_000_000_000;

    fn load(core: usize, at_s: u64, busy_ns: u64, costs: &[(u16, u64)]) -> SlotCosts {
        let costs = costs.iter().map(|(slot, cost)| (Slot::new(*slot), *cost)).collect();
        SlotCosts { core: CoreId::new(core), at_ns: at_s * SECOND_NS, busy_ns, costs }
    }

    #[test]
    fn a_period_is_what_was_taken_since_the_last_reading_whoever_counted() {
        let loads = [load(0, 10, 5 * SECOND_NS, &[(1, 100), (2, 50)]), load(1, 10, 0, &[(64, 7)])];
        let (reading, period) = Reading::next(None, &loads);
        assert!(period.is_none());
        // Slot 2 has gone to core 1, slot 64 counts anew, slot 9 is new.
        let loads = [
            load(0, 11, 5 * SECOND_NS + SECOND_NS / 4, &[(1, 130), (9, 1)]),
            load(1, 11, SECOND_NS * 2, &[(2, 60), (64, 3)]),
        ];
        let (reading, period) = Reading::next(Some(reading), &loads);
        let period = period.expect("a second has passed");
        assert_eq!(period.busy, [0.25, 1.0]);
        let slots: Vec<_> = period.slots.iter().map(|one| (one.slot.get(), one.core.index(), one.cost)).collect();
        assert_eq!(slots, [(1, 0, 30), (9, 0, 1), (2, 1, 10), (64, 1, 3)]);
        let late = [load(0, 60, 6 * SECOND_NS, &[]), load(1, 60, 3 * SECOND_NS, &[])];
        assert!(Reading::next(Some(reading), &late).1.is_none(), "a minute ago says nothing of now");
    }
}
