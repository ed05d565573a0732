//! HOTKEYS on one core: which keys have taken the most CPU time and traffic since HOTKEYS START.
//!
//! `execute` reports each call while a session runs. The memory of a session is bounded, whatever the number of keys.

use super::core::Core;
use super::execute::Call;
use super::host::CpuTime;
use super::keys;
use super::spec::Group;
use crate::base::clock::UnixMillis;
use crate::base::hash::HashMap;
use crate::base::slot::SlotSet;

/// How many keys a core counts at a time, for each metric.
const KEYS_MAX: usize = 1024;
/// Longer names are cut.
const NAME_BYTES_MAX: usize = 1024;

/// The options of HOTKEYS START.
#[derive(Clone, Default)]
pub struct Options {
    pub tracks_cpu: bool,
    pub tracks_net: bool,
    /// How many keys HOTKEYS GET shows.
    pub count: usize,
    /// `None`: until HOTKEYS STOP.
    pub duration_s: Option<i64>,
    /// One call in so many is counted for its keys. At least 1.
    pub sample_ratio: u64,
    /// `None`: all slots.
    pub slots: Option<Box<SlotSet>>,
}

/// What calls have cost.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cost {
    pub cpu_ns: u64,
    /// Of requests and replies.
    pub net_bytes: u64,
}

impl Cost {
    fn add(&mut self, other: Cost) {
        self.cpu_ns += other.cpu_ns;
        self.net_bytes += other.net_bytes;
    }
}

/// The heaviest keys of a sequence, by the algorithm of Misra and Gries. A key that has more than 1/512 of all weight
/// is always among them.
#[derive(Clone, Default)]
pub struct TopKeys {
    weights: HashMap<Box<[u8]>, Weight>,
}

#[derive(Clone, Copy, Default)]
struct Weight {
    /// All weight since the key entered the table: never more than its true weight.
    counted: u64,
    /// What is left of that after the deductions. The key leaves the table at 0.
    credit: u64,
}

impl TopKeys {
    fn add(&mut self, key: &[u8], amount: u64) {
        let key = key.get(..NAME_BYTES_MAX).unwrap_or(key);
        if let Some(weight) = self.weights.get_mut(key) {
            weight.counted += amount;
            weight.credit += amount;
            return;
        }
        if self.weights.len() >= KEYS_MAX {
            self.drop_lighter_half();
        }
        self.weights.insert(key.into(), Weight { counted: amount, credit: amount });
    }

    /// Deducts the median credit from all keys.
    fn drop_lighter_half(&mut self) {
        let mut credits: Vec<u64> = self.weights.values().map(|weight| weight.credit).collect();
        let median = *credits.select_nth_unstable(KEYS_MAX / 2).1;
        self.weights.retain(|_, weight| {
            weight.credit = weight.credit.saturating_sub(median);
            weight.credit > 0
        });
    }

    /// Adds the keys of another core. Two cores know a key whose slot has moved between them.
    fn merge(&mut self, other: TopKeys) {
        for (key, weight) in other.weights {
            let own = self.weights.entry(key).or_default();
            own.counted += weight.counted;
            own.credit += weight.credit;
        }
    }

    fn trim(&mut self) {
        while self.weights.len() > KEYS_MAX {
            self.drop_lighter_half();
        }
    }

    /// At most `count` keys with their weights, the heaviest first.
    pub fn heaviest(&self, count: usize) -> Vec<(&[u8], u64)> {
        let mut keys: Vec<(&[u8], u64)> = self.weights.iter().map(|(key, weight)| (&**key, weight.counted)).collect();
        keys.sort_unstable_by_key(|(key, weight)| (std::cmp::Reverse(*weight), *key));
        keys.truncate(count);
        keys
    }
}

/// One session on one core, or on all once they are merged.
#[derive(Clone, Default)]
pub struct Session {
    pub options: Options,
    pub begun: UnixMillis,
    /// `None` while it runs.
    pub ended: Option<UnixMillis>,
    /// The cost of all calls with keys, of those in the selected slots, and of the sampled ones among these.
    pub all: Cost,
    pub selected: Cost,
    pub sampled: Cost,
    /// In nanoseconds.
    pub by_cpu: TopKeys,
    /// In bytes.
    pub by_net: TopKeys,
    /// The CPU time of the process at the beginning and at the end. Only core 0 knows it.
    pub process_cpu: [CpuTime; 2],
}

impl Session {
    fn new(options: Options, begun: UnixMillis, process_cpu: CpuTime) -> Session {
        Session { options, begun, process_cpu: [process_cpu; 2], ..Session::default() }
    }

    /// The same session for another core, which has counted nothing.
    #[must_use]
    pub fn without_counts(&self) -> Session {
        Session { ended: self.ended, ..Session::new(self.options.clone(), self.begun, CpuTime::default()) }
    }

    /// Adds what another core has counted.
    pub fn merge(&mut self, other: Session) {
        self.all.add(other.all);
        self.selected.add(other.selected);
        self.sampled.add(other.sampled);
        self.by_cpu.merge(other.by_cpu);
        self.by_net.merge(other.by_net);
    }
}

fn process_cpu(core: &Core) -> CpuTime {
    core.node.as_ref().map_or_else(CpuTime::default, |node| node.host.cpu_times().process)
}

/// Whether a session runs.
pub fn is_active(core: &Core) -> bool {
    core.observed.hot_keys.as_ref().is_some_and(|session| session.ended.is_none())
}

/// Begins a session in place of the last one.
pub fn start(core: &mut Core, options: Options) {
    replace(core, Some(Session::new(options, core.clock.unix(), process_cpu(core))));
}

/// Replaces the session of this core, and returns the old one.
pub fn replace(core: &mut Core, session: Option<Session>) -> Option<Session> {
    let old = std::mem::replace(&mut core.observed.hot_keys, session.map(Box::new));
    core.update_thresholds();
    old.map(|old| *old)
}

/// Takes over what a core has counted that rests from now on.
pub fn add_counts(core: &mut Core, counted: Session) {
    if let Some(session) = &mut core.observed.hot_keys {
        session.merge(counted);
        session.by_cpu.trim();
        session.by_net.trim();
    }
}

/// Ends the session, and keeps its results. Returns false if none runs.
pub fn stop(core: &mut Core) -> bool {
    let (now, cpu) = (core.clock.unix(), process_cpu(core));
    let Some(session) = core.observed.hot_keys.as_mut().filter(|session| session.ended.is_none()) else { return false };
    (session.ended, session.process_cpu[1]) = (Some(now), cpu);
    core.update_thresholds();
    true
}

/// Ends the session if its DURATION is over. Called at each tick.
pub fn stop_if_due(core: &mut Core) {
    let Some(session) = core.observed.hot_keys.as_deref().filter(|session| session.ended.is_none()) else { return };
    if session.options.duration_s.is_some_and(|seconds| core.clock.unix().since(session.begun) >= seconds * 1000) {
        stop(core);
    }
}

/// A copy of this core's results so far.
pub fn results(core: &Core) -> Option<Session> {
    let mut session = core.observed.hot_keys.as_deref()?.clone();
    if session.ended.is_none() {
        session.process_cpu[1] = process_cpu(core);
    }
    Some(session)
}

/// Counts a call while a session runs. Its cost is divided evenly among its keys.
pub(super) fn note_call(core: &mut Core, call: &Call<'_>, cost: Cost) {
    let Some(session) = core.observed.hot_keys.as_deref_mut() else { return };
    let spec = call.command.spec();
    let indexes = keys::key_indexes(spec, &call.args).unwrap_or_default();
    // Shard channels stand where keys do.
    if indexes.is_empty() || spec.group == Group::PubSub {
        return;
    }
    session.all.add(cost);
    if session.options.slots.as_ref().zip(call.slot).is_some_and(|(slots, slot)| !slots.contains(slot)) {
        return;
    }
    session.selected.add(cost);
    if session.options.sample_ratio > 1 && core.random.below(session.options.sample_ratio) != 0 {
        return;
    }
    session.sampled.add(cost);
    let keys_count = indexes.len() as u64;
    for key in indexes.into_iter().filter_map(|index| call.args.get(index)) {
        if session.options.tracks_cpu {
            session.by_cpu.add(key, cost.cpu_ns / keys_count);
        }
        if session.options.tracks_net {
            session.by_net.add(key, cost.net_bytes / keys_count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_becomes_hot_late_is_found_among_many_in_bounded_memory() {
        let mut top = TopKeys::default();
        (0..KEYS_MAX).for_each(|number| top.add(format!("old:{number}").as_bytes(), 100));
        for number in 0..100_000 {
            top.add(format!("cold:{number}").as_bytes(), 1);
            if number % 50 == 0 {
                top.add(b"hot", 1);
            }
            assert!(top.weights.len() <= KEYS_MAX);
        }
        let (key, weight) = top.heaviest(1)[0];
        assert!(key == b"hot" && (1500..=2000).contains(&weight), "{key:?} {weight}");
    }

    #[test]
    fn the_weights_of_two_cores_add_up() {
        let (mut first, mut second) = (TopKeys::default(), TopKeys::default());
        first.add(b"a", 3);
        first.add(b"b", 4);
        second.add(b"a", 2);
        first.merge(second);
        assert_eq!(first.heaviest(5), [(&b"a"[..], 5), (&b"b"[..], 4)]);
    }
}
