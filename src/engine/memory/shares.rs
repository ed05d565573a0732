//! Which cores evict, and how much: the choice among the keys of all cores.
//!
//! Each core publishes the scores of a few random keys ([`KeySample`]). With `maxmemory-samples` 5, a core on its own
//! would evict from its coldest fifth. A key is *cold* if it would be in that fifth on every core. The cores give in
//! proportion to their cold keys, so a core without any gives none. Under a random policy all keys have the same score,
//! and so all are cold.
//!
//! A sample can be out of date. So each victim must also reach a *threshold*: it must be in the coldest two fifths on
//! every core. With one fifth, cores with similar keys would miss the threshold often, and take many more samples.
//!
//! This module only computes. `memory_limit` reads the samples from the ledger, asks the cores, and evicts.

use crate::base::core_id::CoreId;
use crate::base::random::Random;
use crate::keyspace::{KeySample, SAMPLED_KEYS};

/// An excess up to this is drawn key by key. A larger one is split in proportion.
const SMALL_EXCESS_BYTES: i64 = 32 << 10;
/// The least that [`tolerance_bytes`] returns.
const TOLERANCE_BYTES_MIN: i64 = 1 << 20;
/// The most that [`headroom_bytes`] returns.
const HEADROOM_BYTES_MAX: u64 = 16 << 10;

/// A core that has keys to evict.
pub struct Contender {
    pub core: CoreId,
    /// More than 0.
    pub keys_count: u64,
    pub sample: KeySample,
}

/// The cores that have cold keys.
pub struct Shares {
    /// The least score of a key that may be evicted.
    pub threshold: u64,
    shares: Vec<CoreWeight>,
}

struct CoreWeight {
    core: CoreId,
    /// In proportion to its cold keys. More than 0.
    weight: u64,
    /// The mean memory of its keys.
    key_bytes: i64,
}

impl Shares {
    /// `samples` is `maxmemory-samples`.
    pub fn of(contenders: &[Contender], samples: u32) -> Shares {
        let highest_at = |rank: usize| {
            let scores = contenders.iter().map(|contender| contender.sample.scores[rank.min(SAMPLED_KEYS) - 1]);
            scores.max().unwrap_or(0)
        };
        let cold_rank = (SAMPLED_KEYS / samples.max(1) as usize).max(1);
        let cold_score = highest_at(cold_rank);
        let share = |Contender { core, keys_count, sample }: &Contender| {
            let cold_count = sample.scores.iter().filter(|score| **score >= cold_score).count() as u64;
            let key_bytes = i64::try_from(sample.key_bytes).unwrap_or(i64::MAX).max(1);
            (cold_count > 0).then_some(CoreWeight { core: *core, weight: keys_count * cold_count, key_bytes })
        };
        Shares { threshold: highest_at(2 * cold_rank), shares: contenders.iter().filter_map(share).collect() }
    }

    /// Whether a core has cold keys.
    pub fn includes(&self, core: CoreId) -> bool {
        self.shares.iter().any(|share| share.core == core)
    }

    /// Returns how many bytes each core must free, so that all together free at least `bytes`. The cores give whole
    /// keys: with equal shares of bytes, a small key would be evicted more often than a large one. No key counts as
    /// more than `key_bytes_max`.
    pub fn split(&self, bytes: i64, key_bytes_max: i64, random: &mut Random) -> Vec<(CoreId, i64)> {
        let mut parts: Vec<(CoreId, i64)> = self.shares.iter().map(|share| (share.core, 0)).collect();
        if parts.len() == 1 || bytes > SMALL_EXCESS_BYTES {
            let cold_bytes = |share: &CoreWeight| share.weight as f64 * share.key_bytes as f64;
            let total_bytes: f64 = self.shares.iter().map(cold_bytes).sum();
            for (share, (_, part)) in self.shares.iter().zip(&mut parts) {
                *part = (cold_bytes(share) / total_bytes * bytes as f64).ceil() as i64;
            }
            return parts;
        }
        let mut left_bytes = bytes;
        while left_bytes > 0
            && let Some(drawn) = self.draw(random)
        {
            let key_bytes = self.shares[drawn].key_bytes.min(key_bytes_max);
            parts[drawn].1 += key_bytes;
            left_bytes -= key_bytes;
        }
        parts.retain(|(_, part)| *part > 0);
        parts
    }

    /// The index of a share, with a probability in proportion to its weight.
    fn draw(&self, random: &mut Random) -> Option<usize> {
        let total: u64 = self.shares.iter().map(|share| share.weight).sum();
        let mut left = random.below(total.max(1));
        self.shares.iter().position(|share| {
            let is_drawn = left < share.weight;
            left = left.saturating_sub(share.weight);
            is_drawn
        })
    }
}

/// How far the writes may get ahead of the cores with the coldest keys, before other cores give warmer ones.
pub fn tolerance_bytes(maxmemory_bytes: u64) -> i64 {
    i64::try_from(maxmemory_bytes / 100).unwrap_or(i64::MAX).max(TOLERANCE_BYTES_MIN)
}

/// How far below the limit a round of eviction takes the node.
pub fn headroom_bytes(maxmemory_bytes: u64) -> i64 {
    (maxmemory_bytes / 2000).min(HEADROOM_BYTES_MAX).cast_signed()
}

/// How the node's excess has developed, as one core has seen it since the node was last within its limit.
///
/// The size of the excess does not tell whether eviction keeps up: a lower limit or one large value makes it large at
/// once.
#[derive(Default)]
pub struct ExcessTrend {
    last_bytes: i64,
    /// The largest single rise, or the lowest excess since that rise if this is less.
    base_bytes: i64,
}

impl ExcessTrend {
    /// Records the present excess, and returns by how many bytes the writes have got ahead of eviction.
    pub fn observe(&mut self, excess_bytes: i64) -> i64 {
        let excess_bytes = excess_bytes.max(0);
        let rise_bytes = excess_bytes - std::mem::replace(&mut self.last_bytes, excess_bytes);
        self.base_bytes = self.base_bytes.max(rise_bytes).min(excess_bytes);
        excess_bytes - self.base_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLD: u64 = 900;
    const HOT: u64 = 100;

    /// A core whose sample has so many cold keys. The others are hot.
    fn contender(core: usize, keys_count: u64, cold_count: usize, key_bytes: u64) -> Contender {
        let scores = std::array::from_fn(|index| if index < cold_count { COLD } else { HOT });
        Contender { core: CoreId::new(core), keys_count, sample: KeySample { scores, key_bytes } }
    }

    /// The bytes that each of three cores is asked for, after so many splits of `bytes`.
    fn asked(contenders: &[Contender], bytes: i64, splits_count: usize) -> [i64; 3] {
        let (shares, mut random) = (Shares::of(contenders, 5), Random::new(7));
        let mut asked = [0; 3];
        for (core, part) in (0..splits_count).flat_map(|_| shares.split(bytes, i64::MAX, &mut random)) {
            asked[core.index()] += part;
        }
        asked
    }

    #[test]
    fn cores_give_in_proportion_to_their_cold_keys() {
        let cores = [contender(0, 1_000_000, 0, 100), contender(1, 1000, 32, 100), contender(2, 24_000, 4, 100)];
        assert_eq!(Shares::of(&cores, 5).threshold, COLD);
        assert_eq!(asked(&cores, 400_000, 1), [0, 100_000, 300_000]);
        let drawn = asked(&cores, 100, 4000);
        assert_eq!((drawn[0], drawn[1] + drawn[2]), (0, 400_000));
        assert!((85_000..115_000).contains(&drawn[1]), "{drawn:?}");
    }

    #[test]
    fn a_large_key_has_the_chance_of_a_small_one() {
        let cores = [contender(0, 1000, 0, 100), contender(1, 1000, 0, 9900)];
        assert_eq!(asked(&cores, 1_280_000, 1), [12_800, 1_267_200, 0]);
        let drawn = asked(&cores, 500, 2000);
        let keys = [drawn[0] / 100, drawn[1] / 9900];
        assert!(keys[0].abs_diff(keys[1]) < 200, "{keys:?}");
    }

    #[test]
    fn more_samples_make_the_choice_stricter() {
        let cores = [contender(0, 1000, 3, 100), contender(1, 1000, 0, 100)];
        let shares = [1, 5, 10, 64].map(|samples| Shares::of(&cores, samples));
        assert_eq!(shares.each_ref().map(|shares| shares.includes(CoreId::new(1))), [true, true, false, false]);
        assert_eq!(shares.map(|shares| shares.threshold), [HOT, HOT, HOT, COLD]);
    }

    #[test]
    fn without_contenders_nobody_is_asked() {
        assert_eq!([asked(&[], 100, 1), asked(&[], 1 << 20, 1)], [[0; 3]; 2]);
    }

    #[test]
    fn only_an_excess_that_keeps_rising_means_that_eviction_is_behind() {
        let mut trend = ExcessTrend::default();
        let mut observe = |excesses: [i64; 4]| excesses.map(|bytes| trend.observe(bytes));
        assert_eq!(observe([10, 20, 30, -5]), [0, 10, 20, 0]);
        assert_eq!(observe([5000, 3000, 3010, 3020]), [0, 0, 10, 20]);
    }
}
