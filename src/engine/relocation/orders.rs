//! Core 0's part in relocations, as a state machine: the orders, one relocation after the other, and new attempts.

use std::collections::VecDeque;

use super::Relocation;
use crate::base::core_id::CoreSet;

/// An order that could not be carried out for so long is given up.
const PATIENCE_MS: u64 = 10_000;
/// After an obstacle, the next attempt waits so long. The wait doubles each time that all cores have stopped in vain.
const RETRY_AFTER_MS: u64 = 5;
const RETRY_DOUBLINGS_MAX: u32 = 8;

/// What the caller must do, in this order. `T` is a client that waits.
#[derive(Debug, PartialEq, Eq)]
pub enum Action<T> {
    /// Send all cores `Prepare`, with this number of the attempt.
    Prepare(u64),
    /// Send these cores `Park`.
    Park(CoreSet),
    /// Send all cores `Check`.
    Check,
    /// Send all cores `Apply`.
    Apply,
    /// Tell all cores that the attempt has ended without `Apply`.
    Cancel,
    /// Tell this client that the relocation is done, or why not.
    Answer(T, Result<(), &'static str>),
}

/// The surroundings of one event.
pub struct Context<'a, T> {
    /// Monotonic milliseconds.
    pub now_ms: u64,
    pub cores_count: usize,
    /// What in the state of the node delays a relocation now.
    pub obstacle: &'a dyn Fn(&Relocation) -> Option<&'static str>,
    pub actions: Vec<Action<T>>,
}

/// An order that waits for its turn, or is being carried out.
struct Order<T> {
    relocation: Relocation,
    client: Option<T>,
    deadline_ms: u64,
    /// The last obstacle, and how often all cores have stopped in vain.
    why: &'static str,
    failures_count: u32,
}

/// How far the first order has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The next attempt begins at this time, in monotonic milliseconds.
    Waits {
        until_ms: u64,
    },
    Prepares {
        missing_count: usize,
    },
    Parks {
        missing_count: usize,
        has_parked: bool,
    },
    CallsBarrier,
    Checks {
        refusal: Option<&'static str>,
    },
    Applies,
}

/// The state of the machine.
pub struct Orders<T> {
    queue: VecDeque<Order<T>>,
    stage: Stage,
    /// The number of the last attempt.
    number: u64,
}

impl<T> Default for Orders<T> {
    fn default() -> Self {
        Orders { queue: VecDeque::new(), stage: Stage::Waits { until_ms: 0 }, number: 0 }
    }
}

impl<T> Orders<T> {
    /// Adds an order. It begins in [`Orders::attend`].
    pub fn add(&mut self, relocation: Relocation, client: Option<T>, now_ms: u64) {
        let (deadline_ms, why) = (now_ms + PATIENCE_MS, "a core, a snapshot or the disk is slow");
        self.queue.push_back(Order { relocation, client, deadline_ms, why, failures_count: 0 });
    }

    /// The relocation that the actions are about.
    pub fn current(&self) -> Option<&Relocation> {
        self.queue.front().map(|order| &order.relocation)
    }

    /// The last relocation in the line, if no attempt at it is under way and no client waits for it.
    pub fn last_waiting(&mut self) -> Option<&mut Relocation> {
        let waits = self.queue.len() > 1 || matches!(self.stage, Stage::Waits { .. });
        self.queue.back_mut().filter(|order| waits && order.client.is_none()).map(|order| &mut order.relocation)
    }

    /// Whether a relocation is under way, or is about to begin.
    #[inline]
    pub fn is_busy(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Whether [`Orders::step_at_barrier`] is due.
    #[inline]
    pub fn wants_barrier(&self) -> bool {
        self.stage == Stage::CallsBarrier
    }

    /// Begins an attempt, or gives an order up, if it is time. Returns true then.
    pub fn attend(&mut self, cx: &mut Context<'_, T>) -> bool {
        let Some(order) = self.queue.front() else { return false };
        match self.stage {
            Stage::Prepares { .. } | Stage::Parks { .. } if order.deadline_ms <= cx.now_ms => {
                cx.actions.push(Action::Cancel);
                self.end(cx, Err(order.why));
            }
            Stage::Waits { .. } if order.deadline_ms <= cx.now_ms => self.end(cx, Err(order.why)),
            Stage::Waits { until_ms } if until_ms <= cx.now_ms => match (cx.obstacle)(&order.relocation) {
                Some(why) => self.retry(cx, why),
                None => {
                    self.number += 1;
                    self.stage = Stage::Prepares { missing_count: cx.cores_count };
                    cx.actions.push(Action::Prepare(self.number));
                }
            },
            _ => return false,
        }
        true
    }

    /// A core has sent `Ready`.
    pub fn on_ready(&mut self, cx: &mut Context<'_, T>, number: u64) {
        let (Stage::Prepares { missing_count }, true) = (&mut self.stage, number == self.number) else { return };
        *missing_count -= 1;
        if *missing_count > 0 {
            return;
        }
        let cores: CoreSet = self.queue[0].relocation.clients.iter().map(|(client, _)| client.core).collect();
        if cores.is_empty() {
            self.stage = Stage::CallsBarrier;
        } else {
            self.stage = Stage::Parks { missing_count: cores.iter().count(), has_parked: false };
            cx.actions.push(Action::Park(cores));
        }
    }

    /// A core has sent `Parked`. With `has_any`, some of its clients can move.
    pub fn on_parked(&mut self, cx: &mut Context<'_, T>, number: u64, has_any: bool) {
        let (Stage::Parks { missing_count, has_parked }, true) = (&mut self.stage, number == self.number) else {
            return;
        };
        (*missing_count, *has_parked) = (*missing_count - 1, *has_parked || has_any);
        let Relocation { layout, homes, .. } = &self.queue[0].relocation;
        match *missing_count {
            0 if *has_parked || layout.is_some() || !homes.is_empty() => self.stage = Stage::CallsBarrier,
            0 => {
                cx.actions.push(Action::Cancel);
                self.end(cx, Err("its clients are not idle"));
            }
            _ => {}
        }
    }

    /// A core has sent `Refused`.
    pub fn on_refused(&mut self, why: &'static str) {
        if let Stage::Checks { refusal } = &mut self.stage {
            *refusal = Some(why);
        }
    }

    /// Takes the next step while all cores stand at the barrier and no message is in flight. Returns true if another one
    /// must follow before the barrier ends.
    pub fn step_at_barrier(&mut self, cx: &mut Context<'_, T>) -> bool {
        match self.stage {
            Stage::CallsBarrier => {
                self.stage = Stage::Checks { refusal: None };
                cx.actions.push(Action::Check);
                return true;
            }
            Stage::Checks { refusal } => match refusal.or_else(|| (cx.obstacle)(&self.queue[0].relocation)) {
                Some(why) => {
                    cx.actions.push(Action::Cancel);
                    self.queue[0].failures_count += 1;
                    self.retry(cx, why);
                }
                None => {
                    self.stage = Stage::Applies;
                    cx.actions.push(Action::Apply);
                    return true;
                }
            },
            Stage::Applies => self.end(cx, Ok(())),
            _ => unreachable!("no relocation has called the barrier"),
        }
        false
    }

    fn retry(&mut self, cx: &Context<'_, T>, why: &'static str) {
        let order = &mut self.queue[0];
        order.why = why;
        let until_ms = cx.now_ms + (RETRY_AFTER_MS << order.failures_count.min(RETRY_DOUBLINGS_MAX));
        self.stage = Stage::Waits { until_ms };
    }

    fn end(&mut self, cx: &mut Context<'_, T>, outcome: Result<(), &'static str>) {
        self.stage = Stage::Waits { until_ms: 0 };
        if let Err(why) = outcome {
            tracing::debug!("A relocation is given up: {why}");
        }
        let client = self.queue.pop_front().and_then(|order| order.client);
        cx.actions.extend(client.map(|client| Action::Answer(client, outcome)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::client_ref::ClientRef;
    use crate::base::core_id::CoreId;
    use crate::base::slot::Slot;

    #[derive(Default)]
    struct Bench {
        orders: Orders<&'static str>,
        now_ms: u64,
        obstacle: Option<&'static str>,
    }

    impl Bench {
        fn with(relocation: Relocation) -> Bench {
            let mut bench = Bench::default();
            bench.orders.add(relocation, Some("client"), 0);
            bench
        }

        fn step<R>(
            &mut self,
            event: impl FnOnce(&mut Orders<&'static str>, &mut Context<'_, &'static str>) -> R,
        ) -> Vec<Action<&'static str>> {
            let obstacle = self.obstacle;
            let mut cx = Context { now_ms: self.now_ms, cores_count: 2, obstacle: &|_| obstacle, actions: Vec::new() };
            event(&mut self.orders, &mut cx);
            cx.actions
        }

        fn prepare(&mut self, number: u64) -> Vec<Action<&'static str>> {
            assert_eq!(self.step(Orders::attend), [Action::Prepare(number)]);
            assert_eq!(self.step(|orders, cx| orders.on_ready(cx, number)), []);
            assert!(!self.orders.wants_barrier());
            self.step(|orders, cx| orders.on_ready(cx, number))
        }
    }

    fn of_slot() -> Relocation {
        Relocation { homes: vec![(Slot::new(7), CoreId::new(1))], ..Relocation::default() }
    }

    #[test]
    fn a_refusal_ends_the_attempt_and_the_next_one_succeeds() {
        let mut bench = Bench::with(of_slot());
        assert_eq!(bench.prepare(1), []);
        assert_eq!(bench.step(Orders::step_at_barrier), [Action::Check]);
        bench.orders.on_refused("a script runs");
        assert_eq!(bench.step(Orders::step_at_barrier), [Action::Cancel]);
        assert_eq!(bench.step(Orders::attend), []);
        bench.now_ms = 2 * RETRY_AFTER_MS;
        bench.prepare(2);
        assert!(bench.orders.wants_barrier());
        assert_eq!(bench.step(Orders::step_at_barrier), [Action::Check]);
        assert_eq!(bench.step(Orders::step_at_barrier), [Action::Apply]);
        assert_eq!(bench.step(Orders::step_at_barrier), [Action::Answer("client", Ok(()))]);
        assert!(!bench.orders.is_busy());
    }

    #[test]
    fn an_obstacle_that_appears_before_the_barrier_is_seen_there() {
        let mut bench = Bench::with(of_slot());
        bench.prepare(1);
        bench.obstacle = Some("data are loaded");
        bench.step(Orders::step_at_barrier);
        assert_eq!(bench.step(Orders::step_at_barrier), [Action::Cancel]);
        bench.now_ms = PATIENCE_MS;
        assert_eq!(bench.step(Orders::attend), [Action::Answer("client", Err("data are loaded"))]);
    }

    #[test]
    fn answers_to_an_order_that_was_given_up_do_not_count_for_the_next() {
        let mut bench = Bench::with(of_slot());
        bench.step(Orders::attend);
        bench.now_ms = PATIENCE_MS;
        assert!(matches!(bench.step(Orders::attend)[..], [Action::Cancel, Action::Answer(_, Err(_))]));
        bench.orders.add(of_slot(), None, bench.now_ms);
        assert_eq!(bench.step(Orders::attend), [Action::Prepare(2)]);
        (0..2).for_each(|_| _ = bench.step(|orders, cx| orders.on_ready(cx, 1)));
        assert!(!bench.orders.wants_barrier());
    }

    #[test]
    fn the_cores_do_not_stop_for_clients_that_cannot_move() {
        let clients = vec![(ClientRef::default(), CoreId::new(1))];
        let mut bench = Bench::with(Relocation { clients, ..Relocation::default() });
        assert_eq!(bench.prepare(1), [Action::Park([CoreId::FIRST].into_iter().collect())]);
        assert!(matches!(bench.step(|orders, cx| orders.on_parked(cx, 1, false))[..], [Action::Cancel, _]));
        assert!(!bench.orders.is_busy());
    }
}
