//! Looks for an order of the ops that explains a history.
//!
//! The order in which the node has begun the requests nearly always does, so the search starts there. Each step swaps two
//! ops that ran at the same time. The most promising swap comes first: one that follows an order with few differences,
//! and moves an op that is to blame for them. Every order that is tried respects [`Op::precedes`]. A request of a broken
//! connection may also have been dropped. That hides differences too easily, so such explanations get only every other turn.
//!
//! Only a replay accepts an order. So a wrong guess here can cost time or fail a correct node, but never pass a wrong one.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use super::history::{History, Op};
use super::replay::{Explanation, Failure, replay};
use super::workload::Workload;

/// The search gives up after so many replays without progress.
const REPLAYS_MAX: usize = 3000;
/// Of how many requests without a reply all subsets are tried.
const LOST_MAX: usize = 8;
/// Ops that have begun closer together than this have begun in one turn, in which their order means little.
const TURN_MIN_NS: u64 = 1000;
/// What each difference of an order adds to the cost of the swaps that follow it.
const DIFFERENCE_COST: usize = 3;
/// What a swap that has changed no difference adds to the cost of the swaps that follow it.
const IDLE_SWAP_COST: usize = 8;

/// An explanation that waits for its replay. The greatest one is tried next.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    /// How many bursts the explanation that it was made from has explained.
    bursts_count: usize,
    cost: Reverse<usize>,
    /// The cost of its swaps since the last progress.
    swaps_cost: usize,
    /// The place of the failure that it is to mend, in the list of all failures.
    parent: usize,
    explanation: Explanation,
}

/// The candidates in which all requests have run, and those with dropped requests. The two kinds take turns.
#[derive(Default)]
struct Candidates {
    kinds: [BinaryHeap<Candidate>; 2],
    next_kind: usize,
}

impl Candidates {
    fn push(&mut self, candidate: Candidate) {
        self.kinds[usize::from(!candidate.explanation.dropped.is_empty())].push(candidate);
    }

    /// A kind waits while the other one has explained more bursts.
    fn pop(&mut self) -> Option<Candidate> {
        let progress = |kind: usize| self.kinds[kind].peek().map(|candidate| candidate.bursts_count);
        let kind =
            if progress(self.next_kind) < progress(1 - self.next_kind) { 1 - self.next_kind } else { self.next_kind };
        self.next_kind = 1 - kind;
        self.kinds[kind].pop()
    }
}

/// The keys and channels that an op uses, as far as its words show.
enum Footprint<'h> {
    Names(Vec<&'h String>),
    Everything,
}

/// Returns the order that came closest, and its differences, if none explains the history.
pub fn explain(workload: &Workload, history: &History) -> Result<(), (Explanation, Failure)> {
    let orders = history.bursts.iter().map(|burst| burst.order.clone()).collect();
    let first = Explanation { orders, dropped: BTreeSet::new() };
    assert!(first.orders.iter().all(|order| is_valid(history, order)), "the node has begun requests out of order");
    let footprints: Vec<Footprint<'_>> = history.ops.iter().map(|op| Footprint::of(history, op)).collect();
    let rank = |failure: &Failure| (failure.burst, Reverse(failure.differences.len()));
    let mut tried = BTreeSet::new();
    let mut failures: Vec<(Explanation, Failure)> = Vec::new();
    let mut best = 0;
    let mut queue = Candidates::default();
    queue.push(Candidate { bursts_count: 0, cost: Reverse(0), swaps_cost: 0, parent: 0, explanation: first });
    while let Some(candidate) = queue.pop().filter(|_| failures.len() < best + REPLAYS_MAX) {
        let Candidate { explanation, parent, mut swaps_cost, .. } = candidate;
        if !tried.insert(explanation.clone()) {
            continue;
        }
        let Some(failure) = replay(workload, history, &explanation) else { return Ok(()) };
        if failures.get(best).is_none_or(|(_, closest)| rank(&failure) > rank(closest)) {
            best = failures.len();
            swaps_cost = 0;
        } else if failure.differences == failures[parent].1.differences {
            swaps_cost += IDLE_SWAP_COST;
        }
        for (cost, next) in neighbours(history, &footprints, &explanation, &failure) {
            queue.push(Candidate {
                bursts_count: failure.burst,
                cost: Reverse(swaps_cost + cost + DIFFERENCE_COST * failure.differences.len()),
                swaps_cost: swaps_cost + cost,
                parent: failures.len(),
                explanation: next,
            });
        }
        failures.push((explanation, failure));
    }
    Err(failures.swap_remove(best))
}

/// The ops of the failed burst that are to blame, or that use the same keys as these, in the order that came closest.
/// If that leaves a single op or none, all that do more than queue.
pub fn suspects(history: &History, closest: &Explanation, failure: &Failure) -> Vec<usize> {
    let footprint = |op: usize| Footprint::of(history, &history.ops[op]);
    let blamed: Vec<usize> = failure.differences[0].ops.clone();
    let is_suspect =
        |op: &usize| blamed.iter().any(|other| op == other || footprint(*op).shares_name(&footprint(*other)));
    let order = || closest.orders[failure.burst].iter().copied();
    let has_several = order().filter(is_suspect).count() > 1;
    order().filter(|op| if has_several { is_suspect(op) } else { !history.ops[*op].only_queues() }).collect()
}

impl<'h> Footprint<'h> {
    fn of(history: &'h History, op: &'h Op) -> Footprint<'h> {
        let is_local = op.only_queues() || op.is(&["PING"]) || op.is(&["ECHO"]);
        if is_local && !history.ops.iter().any(|other| other.is(&["MONITOR"])) {
            return Footprint::Names(Vec::new());
        }
        let is_watch = |other: &&Op| other.step.client == op.step.client && other.is(&["WATCH"]);
        let requests = match op.is(&["EXEC"]) {
            true => history.queue_of(op).into_iter().chain(history.ops.iter().filter(is_watch)).collect(),
            false => vec![op],
        };
        let mut names = Vec::new();
        for request in requests {
            let known_count = names.len();
            let is_name = |word: &&String| word.starts_with('{') || word.starts_with("channel") && !word.ends_with('*');
            names.extend(request.words().iter().filter(is_name));
            let uses_database = |word: &String| word.contains("DBSIZE") || word.contains("FLUSHDB");
            if names.len() == known_count || request.words().iter().any(uses_database) {
                return Footprint::Everything;
            }
        }
        Footprint::Names(names)
    }

    fn shares_name(&self, other: &Footprint<'_>) -> bool {
        matches!((self, other), (Footprint::Names(own), Footprint::Names(others)) if own.iter().any(|name| others.contains(name)))
    }

    fn conflicts_with(&self, other: &Footprint<'_>) -> bool {
        match (self, other) {
            (Footprint::Everything, Footprint::Everything) => true,
            (Footprint::Everything, Footprint::Names(names)) | (Footprint::Names(names), Footprint::Everything) => {
                !names.is_empty()
            }
            _ => self.shares_name(other),
        }
    }
}

fn is_valid(history: &History, order: &[usize]) -> bool {
    let precedes = |one: &usize, other: &usize| history.ops[*one].precedes(&history.ops[*other]);
    order.iter().enumerate().all(|(at, op)| !order[at + 1..].iter().any(|later| precedes(later, op)))
}

/// The explanations that differ by one swap, or by the lost requests that have run. A low cost means a likely one.
fn neighbours(
    history: &History,
    footprints: &[Footprint<'_>],
    from: &Explanation,
    failure: &Failure,
) -> Vec<(usize, Explanation)> {
    let mut found = Vec::new();
    // The order of watches, tracked reads and blocked clients can show in any later burst.
    for (burst, order) in from.orders.iter().enumerate().take(failure.burst + 1) {
        let age_cost = if burst == failure.burst { 0 } else { 3 + failure.burst - burst };
        found.extend(other_losses(history, from, order).map(|(cost, changed)| (cost + age_cost, changed)));
        for (at, &op) in order.iter().enumerate() {
            for (later_at, &later) in order.iter().enumerate().skip(at + 1) {
                if history.ops[op].precedes(&history.ops[later]) {
                    continue;
                }
                let Some(cost) = swap_cost(history, footprints, failure, [op, later]) else { continue };
                for moved in swaps(history, &order[at..=later_at]) {
                    let mut changed = from.clone();
                    changed.orders[burst][at..=later_at].copy_from_slice(&moved);
                    found.push((cost + age_cost, changed));
                }
            }
        }
    }
    found
}

/// How unlikely it is that the swap of two ops mends a failure. `None` if it cannot.
fn swap_cost(history: &History, footprints: &[Footprint<'_>], failure: &Failure, pair: [usize; 2]) -> Option<usize> {
    let blamed = || failure.differences.iter().flat_map(|difference| &difference.ops);
    let [one, other] = pair.map(|op| &footprints[op]);
    let is_near_blamed = || blamed().any(|op| footprints[*op].shares_name(one) || footprints[*op].shares_name(other));
    let cost = match (one.conflicts_with(other), blamed().any(|op| pair.contains(op))) {
        _ if failure.differences.iter().any(|difference| pair.iter().all(|op| difference.ops.contains(op))) => 1,
        (true, true) if one.shares_name(other) => 2,
        (true, true) => 3,
        (true, false) if is_near_blamed() => 4,
        (true, false) => 6,
        (false, true) => 8,
        (false, false) => return None,
    };
    let [begun, other_begun] = pair.map(|op| history.ops[op].begun.unwrap_or_default());
    let is_exact = pair.iter().all(|op| !history.ops[*op].words().is_empty());
    Some(if is_exact && begun.abs_diff(other_begun) >= TURN_MIN_NS { cost + 3 } else { cost })
}

/// Nobody has seen which requests of a broken connection were refused or dropped. Of a few, all subsets are tried.
fn other_losses(history: &History, from: &Explanation, order: &[usize]) -> impl Iterator<Item = (usize, Explanation)> {
    let is_lost =
        |op: &Op| op.reply.is_none() && !op.words().is_empty() && history.is_cut_off(op.step.client, u64::MAX);
    let lost: Vec<usize> = order.iter().copied().filter(|op| is_lost(&history.ops[*op])).collect();
    let subsets = (1..1u64 << lost.len().min(LOST_MAX)).chain((LOST_MAX..lost.len()).map(|place| 1 << place));
    subsets.map(move |subset| {
        let mut changed = from.clone();
        for (_, op) in lost.iter().enumerate().filter(|(place, _)| subset >> place & 1 == 1) {
            _ = changed.dropped.insert(*op) || changed.dropped.remove(op);
        }
        (2 + 2 * subset.count_ones() as usize, changed)
    })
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
