//! Looks for an order of the ops that explains a history.
//!
//! The order in which the node has begun the requests nearly always does. It does not if a request took effect later,
//! for example by way of core 0. Then ops that ran at the same time are swapped, as long as that makes the differences
//! fewer. Every order that is tried respects [`Op::precedes`].

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};

use super::history::{History, Op};
use super::replay::{Explanation, Failure, replay};
use super::workload::Workload;

/// The search gives up after so many replays without progress.
const REPLAYS_MAX: usize = 1000;
/// Of how many requests without a reply all subsets are tried.
const LOST_MAX: usize = 8;

/// Returns the order that came closest, and its differences, if none explains the history.
pub fn explain(workload: &Workload, history: &History) -> Result<(), (Explanation, Failure)> {
    let orders = history.bursts.iter().map(|burst| burst.order.clone()).collect();
    let mut best = Explanation { orders, dropped: BTreeSet::new() };
    assert!(best.orders.iter().all(|order| is_valid(history, order)), "the node has begun requests out of order");
    let Some(mut failure) = replay(workload, history, &best) else { return Ok(()) };
    let rank = |failure: &Failure| (failure.burst, Reverse(failure.differences.len()));
    let mut tried = BTreeSet::from([best.clone()]);
    // With one client the order is given, so its replies must be equal.
    let may_reorder = workload.seats_count > 1;
    let mut queue: VecDeque<Explanation> = neighbours(history, &best, &failure, may_reorder).into();
    let mut replays_count = 0;
    while let Some(candidate) = queue.pop_front().filter(|_| replays_count < REPLAYS_MAX) {
        if !tried.insert(candidate.clone()) {
            continue;
        }
        replays_count += 1;
        let Some(next) = replay(workload, history, &candidate) else { return Ok(()) };
        let is_other = next.differences.iter().zip(&failure.differences).any(|(new, old)| new.text != old.text);
        if rank(&next) > rank(&failure) {
            // Fewer differences in the same burst may be a dead end, so the other candidates stay.
            let others = if next.burst == failure.burst { queue } else { VecDeque::new() };
            queue = neighbours(history, &candidate, &next, may_reorder).into_iter().chain(others).collect();
            (best, failure, replays_count) = (candidate, next, 0);
        } else if next.burst == failure.burst && is_other && queue.len() < REPLAYS_MAX {
            queue.extend(neighbours(history, &candidate, &next, may_reorder));
        }
    }
    Err((best, failure))
}

fn is_valid(history: &History, order: &[usize]) -> bool {
    let precedes = |one: &usize, other: &usize| history.ops[*one].precedes(&history.ops[*other]);
    order.iter().enumerate().all(|(at, op)| !order[at + 1..].iter().any(|later| precedes(later, op)))
}

/// The explanations that differ by one move. Those come first that move an op which is to blame, and not far.
fn neighbours(history: &History, from: &Explanation, failure: &Failure, may_reorder: bool) -> Vec<Explanation> {
    let is_blamed = |op: usize| failure.differences.iter().any(|difference| difference.op == Some(op));
    let mut found = Vec::new();
    // What a watch or a tracked read has missed can show a burst later.
    for burst in failure.burst.saturating_sub(1)..=failure.burst {
        let (order, is_old) = (&from.orders[burst], burst < failure.burst);
        let is_lost =
            |op: &Op| op.reply.is_none() && !op.words().is_empty() && history.is_cut_off(op.step.client, u64::MAX);
        let lost: Vec<usize> = order.iter().copied().filter(|op| is_lost(&history.ops[*op])).collect();
        // Nobody has seen which of these were refused or dropped. Of a few, all subsets are tried.
        let subsets = (1..1u64 << lost.len().min(LOST_MAX)).chain((LOST_MAX..lost.len()).map(|place| 1 << place));
        for subset in subsets {
            let mut changed = from.clone();
            for (_, op) in lost.iter().enumerate().filter(|(place, _)| subset >> place & 1 == 1) {
                _ = changed.dropped.insert(*op) || changed.dropped.remove(op);
            }
            found.push(((is_old, subset.count_ones() > 1, subset.count_ones() as usize), changed));
        }
        for (at, &op) in order.iter().enumerate() {
            let one = &history.ops[op];
            for (later_at, &later) in order.iter().enumerate().skip(at + 1) {
                let (other, blames) = (&history.ops[later], is_blamed(op) || is_blamed(later));
                let are_plain = one.step.lane.is_some() && other.step.lane.is_some();
                if one.precedes(other) || are_plain && !blames || one.step.client == other.step.client && !may_reorder {
                    continue;
                }
                for moved in swaps(history, &order[at..=later_at]) {
                    let mut changed = from.clone();
                    changed.orders[burst][at..=later_at].copy_from_slice(&moved);
                    found.push(((is_old, !blames, later_at - at), changed));
                }
            }
        }
    }
    found.sort_by_key(|(cost, _)| *cost);
    found.into_iter().map(|(_, explanation)| explanation).collect()
}

/// The orders of `ops` in which the first one goes behind the last, or the last before the first. An op takes those
/// along that must stay on its side.
fn swaps(history: &History, ops: &[usize]) -> Vec<Vec<usize>> {
    let precedes = |one: usize, other: usize| history.ops[one].precedes(&history.ops[other]);
    let reversed = |ops: &[usize]| ops.iter().rev().copied().collect::<Vec<_>>();
    let advanced = postponed(&reversed(ops), |one, other| precedes(other, one));
    postponed(ops, precedes).into_iter().chain(advanced.map(|ops| reversed(&ops))).collect()
}

/// Moves the first op to the end, with all that must follow it. `None` if the last op is among these.
fn postponed(ops: &[usize], precedes: impl Fn(usize, usize) -> bool) -> Option<Vec<usize>> {
    let (mut staying, mut moved) = (Vec::new(), vec![ops[0]]);
    for &op in &ops[1..] {
        if moved.iter().any(|earlier| precedes(*earlier, op)) { moved.push(op) } else { staying.push(op) }
    }
    (staying.last() == ops.last()).then(|| [staying, moved].concat())
}
