//! Core 0's part in relocations, as a state machine: the orders, one relocation after the other, and what delays one.

use std::collections::VecDeque;

use super::outstanding::Outstanding;
use super::{Moved, Relocation, RelocationMessage};
use crate::base::core_id::CoreId;
use crate::base::slot::SlotSet;
use crate::cluster::view::SlotOwners;

/// An order that could not be carried out for so long is given up.
const PATIENCE_MS: u64 = 10_000;
/// Requests are held back for no longer than this while some core cannot mark.
const HOLD_MS_MAX: u64 = 100;
/// After an obstacle, the next attempt waits so long. The wait doubles each time that requests were held back in vain.
const RETRY_AFTER_MS: u64 = 5;
const RETRY_DOUBLINGS_MAX: u32 = 8;

/// What keeps slots on their core, in words for the client.
#[derive(Clone, Copy, Debug)]
pub enum Obstacle {
    /// It may be gone in a moment.
    Passing(&'static str),
    Lasting(&'static str),
}

/// What the caller must do, in this order. `T` is a client that waits.
pub enum Action<T> {
    Tell(CoreId, RelocationMessage<T>),
    /// Send all cores `Hold`, this one last.
    Hold(Relocation),
    /// Send all cores `Release`, this one last. What has waited for the end of the relocation may begin then.
    Release {
        number: u64,
        has_moved: bool,
    },
    /// Call [`Orders::begin_next`], when the cores have been released.
    BeginNext,
    /// Tell this client that the slots are on their core, or why not.
    Answer(T, Result<(), &'static str>),
}

/// The surroundings of one event.
pub struct Context<'a, T> {
    /// Monotonic microseconds.
    pub now_us: u64,
    pub cores_count: usize,
    pub owners: &'a SlotOwners,
    /// A request runs at the barrier. Its pieces must find their keys where they are.
    pub is_at_barrier: bool,
    /// What keeps these slots from being relocated now.
    pub obstacle: &'a dyn Fn(&SlotSet) -> Option<Obstacle>,
    pub actions: Vec<Action<T>>,
}

impl<T> Context<'_, T> {
    fn now_ms(&self) -> u64 {
        self.now_us / 1000
    }
}

/// An order that waits for its turn, or is being carried out.
struct Wanted<T> {
    slots: Box<SlotSet>,
    to: CoreId,
    client: Option<T>,
    deadline_ms: u64,
}

/// How far the relocation has come.
enum Stage {
    /// Something was in the way. The time is in monotonic milliseconds.
    Retries {
        at_ms: u64,
    },
    Prepares,
    Holds {
        is_called_off: bool,
    },
    /// The giver has given.
    Moves,
}

/// The relocation under way.
struct Current {
    relocation: Relocation,
    stage: Stage,
    /// Since when requests are held back, in monotonic microseconds.
    held_us: u64,
    outstanding: Outstanding,
    /// The last obstacle, and how often requests were held back in vain.
    why: &'static str,
    failures: u32,
}

/// The state of the machine.
pub struct Orders<T> {
    wanted: VecDeque<Wanted<T>>,
    current: Option<Box<Current>>,
    last_number: u64,
}

impl<T> Default for Orders<T> {
    fn default() -> Self {
        Orders { wanted: VecDeque::new(), current: None, last_number: 0 }
    }
}

impl<T> Orders<T> {
    /// These slots must go to a core. Those of each other core go together.
    pub fn want(&mut self, slots: Box<SlotSet>, to: CoreId, client: Option<T>, now_ms: u64) {
        self.wanted.push_back(Wanted { slots, to, client, deadline_ms: now_ms + PATIENCE_MS });
    }

    /// Whether slots are changing their core, or are about to.
    #[inline]
    pub fn is_busy(&self) -> bool {
        self.current.is_some() || !self.wanted.is_empty()
    }

    /// Whether core 0 must not mark yet. It marks last, because what the others send it before their marks makes it send more.
    pub fn awaits_other_marks(&self) -> bool {
        self.current.as_ref().is_some_and(|current| !current.outstanding.only_one_mark_is_missing())
    }

    /// Goes on with what waits for a time. Returns true if there was anything.
    pub fn attend(&mut self, cx: &mut Context<'_, T>) -> bool {
        let is_over = self.wanted.front().is_some_and(|wanted| wanted.deadline_ms <= cx.now_ms());
        let Some(current) = &mut self.current else {
            self.begin_next(cx);
            return true;
        };
        match &mut current.stage {
            Stage::Retries { .. } | Stage::Prepares if is_over => self.give_order_up(cx),
            Stage::Retries { at_ms } if *at_ms <= cx.now_ms() => self.prepare(cx),
            Stage::Holds { is_called_off: is_called_off @ false }
                if cx.now_ms() > current.held_us / 1000 + HOLD_MS_MAX =>
            {
                *is_called_off = true;
                let Relocation { from, number, .. } = current.relocation;
                cx.actions.push(Action::Tell(from, RelocationMessage::CallOff(number)));
            }
            _ => return false,
        }
        true
    }

    /// Begins with the next order, or with the next giver of the current one.
    pub fn begin_next(&mut self, cx: &mut Context<'_, T>) {
        while self.current.is_none()
            && !cx.is_at_barrier
            && let Some(wanted) = self.wanted.front_mut()
        {
            let (owners, to) = (cx.owners, wanted.to);
            *wanted.slots = wanted.slots.iter().filter(|slot| owners.owner(*slot) != to).collect();
            let Some(from) = wanted.slots.iter().next().map(|slot| owners.owner(slot)) else {
                self.end_order(cx, Ok(()));
                continue;
            };
            let slots = Box::new(wanted.slots.iter().filter(|slot| owners.owner(*slot) == from).collect());
            self.current = Some(Box::new(Current {
                relocation: Relocation { number: 0, slots, from, to },
                stage: Stage::Prepares,
                held_us: 0,
                outstanding: Outstanding::default(),
                // Without another obstacle, only the giver can be late.
                why: "a snapshot has not been through it",
                failures: 0,
            }));
            self.prepare(cx);
        }
    }

    /// `Ready` has come.
    pub fn giver_is_ready(&mut self, cx: &mut Context<'_, T>, number: u64) {
        let Some(current @ Current { stage: Stage::Prepares, .. }) = self.current(number) else { return };
        if let Some(obstacle) = (cx.obstacle)(&current.relocation.slots) {
            return self.is_in_the_way(cx, obstacle);
        }
        (current.stage, current.held_us) = (Stage::Holds { is_called_off: false }, cx.now_us);
        current.outstanding = Outstanding::of(cx.cores_count);
        cx.actions.push(Action::Hold(current.relocation.clone()));
    }

    /// `Marked` has come.
    pub fn marked(&mut self, number: u64) {
        self.current(number).into_iter().for_each(|current| current.outstanding.marked());
    }

    /// `Refused` has come.
    pub fn giver_refuses(&mut self, cx: &mut Context<'_, T>, number: u64, why: &'static str) {
        if self.current(number).is_some() {
            cx.actions.push(Action::Release { number, has_moved: false });
            self.is_in_the_way(cx, Obstacle::Passing(why));
        }
    }

    /// `Tables` have come.
    ///
    /// # Panics
    /// They are not those of the relocation under way.
    pub fn tables_came(&mut self, cx: &mut Context<'_, T>, number: u64, moved: Box<Moved>) {
        let current = self.current(number).expect("a giver gives what it was asked for");
        current.stage = Stage::Moves;
        cx.actions.push(Action::Tell(current.relocation.to, RelocationMessage::Install { number, moved }));
    }

    /// `Installed` has come.
    pub fn installed(&mut self, cx: &mut Context<'_, T>, number: u64) {
        self.current(number).into_iter().for_each(|current| current.outstanding.installed());
        self.end_if_through(cx);
    }

    /// `Passed` has come.
    pub fn passed(&mut self, cx: &mut Context<'_, T>, number: u64) {
        self.current(number).into_iter().for_each(|current| current.outstanding.passed());
        self.end_if_through(cx);
    }

    fn current(&mut self, number: u64) -> Option<&mut Current> {
        self.current.as_deref_mut().filter(|current| current.relocation.number == number)
    }

    fn prepare(&mut self, cx: &mut Context<'_, T>) {
        let Some(current) = &mut self.current else { return };
        if let Some(obstacle) = (cx.obstacle)(&current.relocation.slots) {
            return self.is_in_the_way(cx, obstacle);
        }
        self.last_number += 1;
        (current.relocation.number, current.stage) = (self.last_number, Stage::Prepares);
        let Relocation { number, slots, from, .. } = current.relocation.clone();
        cx.actions.push(Action::Tell(from, RelocationMessage::Prepare { number, slots }));
    }

    fn is_in_the_way(&mut self, cx: &mut Context<'_, T>, obstacle: Obstacle) {
        let Some(current) = &mut self.current else { return };
        let (Obstacle::Passing(why) | Obstacle::Lasting(why)) = obstacle;
        current.failures += u32::from(matches!(current.stage, Stage::Holds { .. }));
        let at_ms = cx.now_ms() + (RETRY_AFTER_MS << current.failures.min(RETRY_DOUBLINGS_MAX));
        (current.stage, current.why) = (Stage::Retries { at_ms }, why);
        if matches!(obstacle, Obstacle::Lasting(_)) {
            self.give_order_up(cx);
        }
    }

    fn give_order_up(&mut self, cx: &mut Context<'_, T>) {
        let Some(current) = self.current.take() else { return };
        let Current { relocation: Relocation { slots, from, to, .. }, why, .. } = *current;
        let (count, from, to) = (slots.count(), from.index(), to.index());
        tracing::debug!("{count} slots stay on core {from} and do not go to core {to}: {why}");
        self.end_order(cx, Err(why));
    }

    fn end_order(&mut self, cx: &mut Context<'_, T>, outcome: Result<(), &'static str>) {
        let client = self.wanted.pop_front().and_then(|wanted| wanted.client);
        cx.actions.extend(client.map(|client| Action::Answer(client, outcome)));
    }

    fn end_if_through(&mut self, cx: &mut Context<'_, T>) {
        let Some(current) = self.current.take_if(|current| current.outstanding.is_through()) else { return };
        let Current { relocation: Relocation { number, slots, from, to }, held_us, .. } = *current;
        let (count, from, to, us) = (slots.count(), from.index(), to.index(), cx.now_us.saturating_sub(held_us));
        tracing::debug!("{count} slots have gone from core {from} to core {to}, and were held back for {us} us");
        cx.actions.extend([Action::Release { number, has_moved: true }, Action::BeginNext]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::slot::Slot;

    /// Core 0 has all slots, and client 7 wants one on core 1.
    fn ordered() -> Orders<u8> {
        let mut orders = Orders::default();
        orders.want(Box::new([Slot::new(5)].into_iter().collect()), CoreId::new(1), Some(7), 0);
        orders
    }

    fn step<R>(
        now_ms: u64,
        obstacle: Option<Obstacle>,
        event: impl FnOnce(&mut Context<'_, u8>) -> R,
    ) -> Vec<Action<u8>> {
        let (owners, obstacle, now_us) = (&SlotOwners::all_first(), &|_: &SlotSet| obstacle, now_ms * 1000);
        let mut cx = Context { now_us, cores_count: 2, owners, is_at_barrier: false, obstacle, actions: Vec::new() };
        event(&mut cx);
        cx.actions
    }

    #[test]
    fn an_order_waits_for_a_passing_obstacle_until_its_time_is_over() {
        let (mut orders, obstacle) = (ordered(), Some(Obstacle::Passing("busy")));
        for now_ms in [0, RETRY_AFTER_MS, PATIENCE_MS - 1] {
            assert!(step(now_ms, obstacle, |cx| orders.attend(cx)).is_empty());
        }
        assert!(matches!(step(PATIENCE_MS, obstacle, |cx| orders.attend(cx))[..], [Action::Answer(7, Err("busy"))]));
        assert!(!orders.is_busy());
    }

    #[test]
    fn requests_are_released_if_a_core_does_not_mark_in_time() {
        let mut orders = ordered();
        step(0, None, |cx| orders.attend(cx));
        assert!(matches!(step(0, None, |cx| orders.giver_is_ready(cx, 1))[..], [Action::Hold(_)]));
        let actions = step(HOLD_MS_MAX + 1, None, |cx| orders.attend(cx));
        assert!(matches!(actions[..], [Action::Tell(CoreId::FIRST, RelocationMessage::CallOff(1))]));
        let actions = step(HOLD_MS_MAX + 1, None, |cx| orders.giver_refuses(cx, 1, "late"));
        assert!(matches!(actions[..], [Action::Release { number: 1, has_moved: false }]));
        let actions = step(HOLD_MS_MAX + 1 + 2 * RETRY_AFTER_MS, None, |cx| orders.attend(cx));
        assert!(matches!(actions[..], [Action::Tell(_, RelocationMessage::Prepare { number: 2, .. })]));
    }
}
