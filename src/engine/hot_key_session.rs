//! HOTKEYS on one core: which keys have taken the most CPU time and traffic since HOTKEYS START.
//!
//! `execute` reports each call while a session runs. The memory of a session is bounded, whatever the number of keys.

use super::call::Call;
use super::host::CpuTime;
use super::keys;
use super::spec::Group;
use crate::base::clock::UnixMillis;
use crate::base::hash::HashMap;
use crate::base::random::Random;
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
    pub(super) fn new(options: Options, begun: UnixMillis, process_cpu: CpuTime) -> Session {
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

    /// Takes over what a core has counted that rests from now on.
    pub(super) fn add_counts(&mut self, counted: Session) {
        self.merge(counted);
        self.by_cpu.trim();
        self.by_net.trim();
    }

    /// Counts a call while a session runs. Its cost is divided evenly among its keys.
    pub(super) fn note_call(&mut self, call: &Call<'_>, cost: Cost, random: &mut Random) {
        let spec = call.command.spec();
        let indexes = keys::key_indexes(spec, &call.args).unwrap_or_default();
        // Shard channels stand where keys do.
        if indexes.is_empty() || spec.group == Group::PubSub {
            return;
        }
        self.all.add(cost);
        if self.options.slots.as_ref().zip(call.slot).is_some_and(|(slots, slot)| !slots.contains(slot)) {
            return;
        }
        self.selected.add(cost);
        if self.options.sample_ratio > 1 && random.below(self.options.sample_ratio) != 0 {
            return;
        }
        self.sampled.add(cost);
        let keys_count = indexes.len() as u64;
        for key in indexes.into_iter().filter_map(|index| call.args.get(index)) {
            if self.options.tracks_cpu {
                self.by_cpu.add(key, cost.cpu_ns / keys_count);
            }
            if self.options.tracks_net {
                self.by_net.add(key, cost.net_bytes / keys_count);
            }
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
