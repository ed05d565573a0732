//! Which key goes when memory is full.
//!
//! As in Redis: a few keys are sampled, the best of all that were sampled lately are kept in a pool, and the best of the
//! pool goes. A key of the pool that was used or removed since is passed over. Called by the command layer, which knows
//! the limit and the settings; nothing here looks at the node's memory.
//!
//! Scores compare between cores and over time. A [`KeySample`] tells the other cores how cold the keys of this one are.

mod pool;

use pool::Candidate;
pub(super) use pool::{EvictionPool, sample_runs};

use super::access::AccessClock;
use super::database::Database;
use super::entry::EntryRef;
use super::garbage::{Disposal, entry_bytes};
use super::{Key, Keyspace};
use crate::base::clock::UnixMillis;
use crate::base::random::Random;
use crate::config::MaxmemoryPolicy;

/// The keys in a [`KeySample`].
pub const SAMPLED_KEYS: usize = 32;
/// A sample is out of date after this time,
const SAMPLE_AGE_MS_MAX: u64 = 50;
/// or when one key in so many has come or gone, and at least so many keys.
const SAMPLE_TURNOVER: u64 = 8;

/// Which keys may go, and which of them first: a `maxmemory-policy` that evicts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EvictionRule {
    /// Only keys that have an expiry.
    pub volatile_only: bool,
    pub order: EvictionOrder,
}

/// Which key goes first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EvictionOrder {
    /// The `AccessPolicy` says what counts as a use.
    LeastRecentlyUsed,
    LeastFrequentlyUsed,
    ShortestToLive,
    Random,
}

impl EvictionRule {
    /// `None` for `noeviction`.
    pub fn of(policy: MaxmemoryPolicy) -> Option<EvictionRule> {
        use EvictionOrder::{LeastFrequentlyUsed, LeastRecentlyUsed, Random, ShortestToLive};
        let (volatile_only, order) = match policy {
            MaxmemoryPolicy::VolatileLru | MaxmemoryPolicy::VolatileLrm => (true, LeastRecentlyUsed),
            MaxmemoryPolicy::VolatileLfu => (true, LeastFrequentlyUsed),
            MaxmemoryPolicy::VolatileRandom => (true, Random),
            MaxmemoryPolicy::VolatileTtl => (true, ShortestToLive),
            MaxmemoryPolicy::AllkeysLru | MaxmemoryPolicy::AllkeysLrm => (false, LeastRecentlyUsed),
            MaxmemoryPolicy::AllkeysLfu => (false, LeastFrequentlyUsed),
            MaxmemoryPolicy::AllkeysRandom => (false, Random),
            MaxmemoryPolicy::NoEviction => return None,
        };
        Some(EvictionRule { volatile_only, order })
    }

    /// A number for this rule that is not 0, and that no other rule has.
    pub fn code(self) -> u8 {
        1 + self.order as u8 * 2 + u8::from(self.volatile_only)
    }

    /// How many keys of a database it allows.
    fn keys_count(self, database: &Database) -> u64 {
        if self.volatile_only { database.volatile_len() } else { database.len() }
    }
}

/// How cold and how large the evictable keys of a keyspace are, judged by a few random ones.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct KeySample {
    /// From the highest to the lowest. A key with a higher score is evicted first. All are 0 if there is no key.
    pub scores: [u64; SAMPLED_KEYS],
    /// The mean memory of a key with its value.
    pub key_bytes: u64,
}

/// Why no key was evicted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NoVictim {
    /// The rule allows none.
    NoKeys,
    /// The best candidate has a score below the threshold.
    TooHot,
}

/// The state of the keyspace at its last [`KeySample`].
#[derive(Clone, Copy)]
struct SampleMark {
    at: UnixMillis,
    keys_count: u64,
    /// Keys that were evicted since.
    evicted_count: u64,
}

/// A key that was evicted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Evicted {
    pub db: usize,
    pub key: Vec<u8>,
}

/// A rule with the clocks that its scores need.
struct Ranking {
    rule: EvictionRule,
    now_seconds: i64,
    access: AccessClock,
}

impl Ranking {
    fn new(rule: EvictionRule, keyspace: &Keyspace) -> Ranking {
        Ranking { rule, now_seconds: keyspace.expiry_time.seconds(), access: keyspace.access }
    }

    /// How good it is to evict an entry. `None` if the rule does not allow that. Scores of LRU stand for the time of the
    /// last use, and not for the idle time, so that a score does not depend on when it was taken.
    #[inline]
    fn score(&self, entry: EntryRef<'_>) -> Option<u64> {
        let earliest_first = |time: i64| i64::MAX.abs_diff(time);
        (!self.rule.volatile_only || entry.expiry().is_some()).then(|| match self.rule.order {
            EvictionOrder::LeastRecentlyUsed => {
                earliest_first(self.now_seconds.saturating_sub_unsigned(self.access.idle_seconds(entry.access())))
            }
            EvictionOrder::LeastFrequentlyUsed => u64::from(u8::MAX - self.access.frequency(entry.access())),
            EvictionOrder::ShortestToLive => earliest_first(entry.expiry().unwrap_or(i64::MAX)),
            EvictionOrder::Random => 0,
        })
    }

    /// Of entries with equal scores, the one with the highest lot goes first. Chance decides, so that no slot is
    /// preferred. Under LFU, where most scores are equal, the size comes before that: one large key spares several others.
    #[inline]
    fn lot(&self, entry: EntryRef<'_>, random: &mut Random) -> u16 {
        const CHANCES_COUNT: u16 = 1 << 10;
        let is_by_size = self.rule.order == EvictionOrder::LeastFrequentlyUsed;
        let magnitude = if is_by_size { entry_bytes(entry).max(1).ilog2() as u16 } else { 0 };
        magnitude * CHANCES_COUNT + random.below(CHANCES_COUNT.into()) as u16
    }
}

impl Keyspace {
    /// How many keys a rule could evict.
    pub fn evictable_len(&self, rule: EvictionRule) -> u64 {
        self.databases.iter().map(|database| rule.keys_count(database)).sum()
    }

    /// Removes the key with the highest score, judging by `samples` keys of each database and those of the calls
    /// before. With compression, a new value that nobody has used may go first (`packing::turnover`).
    ///
    /// # Errors
    /// There is no key that the rule allows, or the score is below `threshold`.
    pub fn evict(
        &mut self,
        rule: EvictionRule,
        samples: u32,
        threshold: u64,
        disposal: Disposal,
    ) -> Result<Evicted, NoVictim> {
        self.eviction.begin(rule);
        let ranking = Ranking::new(rule, self);
        let unused = if self.packing.has_compression() { self.packer().propose_victim(rule) } else { None };
        let victim = match (unused, rule.order) {
            (Some((db, slot, place)), _) => Some(Candidate::new(db, slot, place)),
            (None, EvictionOrder::Random) => self.sample_any(rule, self.evictable_len(rule)),
            _ => self.eviction.take_best(&mut self.databases, &ranking, samples, &mut self.random),
        };
        let victim = victim.ok_or(NoVictim::NoKeys)?;
        if victim.score < threshold && unused.is_none() {
            return Err(NoVictim::TooHot);
        }
        let Candidate { slot, place, .. } = victim;
        let db = victim.db();
        let bytes = victim.table(&self.databases).entry(place).key().to_vec();
        self.discard(db, slot, place, disposal);
        self.stats.evicted_keys += 1;
        if let Some(mark) = &mut self.eviction.last_sample {
            mark.evicted_count += 1;
        }
        self.changed(db, Key { bytes: &bytes, slot }, 0);
        Ok(Evicted { db, key: bytes })
    }

    /// Looks at random keys that the rule allows. It allocates nothing.
    pub fn sample_keys(&mut self, rule: EvictionRule) -> KeySample {
        self.sample_into(rule, &mut [None; SAMPLED_KEYS])
    }

    /// As [`Keyspace::sample_keys`], and the keys replace the pool. So the next [`Keyspace::evict`] reaches
    /// the highest score of the sample.
    pub fn sample_candidates(&mut self, rule: EvictionRule) -> KeySample {
        let mut sampled = [None; SAMPLED_KEYS];
        let sample = self.sample_into(rule, &mut sampled);
        self.eviction.replace(sampled.into_iter().flatten());
        sample
    }

    fn sample_into(&mut self, rule: EvictionRule, sampled: &mut [Option<Candidate>; SAMPLED_KEYS]) -> KeySample {
        let keys_count = self.evictable_len(rule);
        self.eviction.begin(rule);
        self.eviction.last_sample = Some(SampleMark { at: self.expiry_time, keys_count, evicted_count: 0 });
        sampled.fill_with(|| self.sample_any(rule, keys_count));
        let ranking = Ranking::new(rule, self);
        let mut all_bytes = 0;
        for candidate in sampled.iter_mut().flatten() {
            candidate.rate(&self.databases, &ranking, &mut self.random);
            all_bytes += entry_bytes(candidate.table(&self.databases).entry(candidate.place));
        }
        let mut scores = sampled.map(|candidate| candidate.map_or(0, |candidate| candidate.score));
        scores.sort_unstable_by(|first, second| second.cmp(first));
        KeySample { scores, key_bytes: all_bytes / SAMPLED_KEYS as u64 }
    }

    /// Whether the last [`Keyspace::sample_keys`] may no longer describe the keys. `keys_count` is
    /// [`Keyspace::evictable_len`].
    pub fn is_sample_outdated(&self, rule: EvictionRule, keys_count: u64) -> bool {
        let Some(mark) = self.eviction.last_sample.filter(|_| self.eviction.rule == Some(rule)) else { return true };
        let turnover = keys_count.abs_diff(mark.keys_count).max(mark.evicted_count);
        turnover >= (mark.keys_count / SAMPLE_TURNOVER).max(SAMPLE_TURNOVER)
            || self.expiry_time.get().abs_diff(mark.at.get()) >= SAMPLE_AGE_MS_MAX
    }

    /// Any of the `keys_count` keys of all databases that may go, roughly each with the same probability.
    fn sample_any(&mut self, rule: EvictionRule, keys_count: u64) -> Option<Candidate> {
        let mut left = self.random.below(keys_count.max(1));
        let db = self.databases.iter().position(|database| {
            let len = rule.keys_count(database);
            let is_here = left < len;
            left = left.saturating_sub(len);
            is_here
        })?;
        let mut sampled = None;
        sample_runs(&mut self.databases[db], rule, 1, &mut self.random, |slot, place| {
            sampled = Some(Candidate::new(db, slot, place));
        });
        sampled
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::{AccessPolicy, KeyspaceOptions};

    const START: UnixMillis = UnixMillis(1_800_000_000_000);

    fn keyspace(access: AccessPolicy) -> Keyspace {
        let mut keyspace = Keyspace::new(KeyspaceOptions { databases: 2, hash_seeds: [1, 2, 3, 4], access });
        keyspace.set_clock(START, false);
        keyspace
    }

    fn set(keyspace: &mut Keyspace, db: usize, number: u32, expiry: Option<UnixMillis>) {
        let name = number.to_string();
        let mut entry = keyspace.write(db, Key::new(name.as_bytes()));
        entry.set_string(b"v");
        entry.set_expiry(expiry);
    }

    fn rule(policy: MaxmemoryPolicy) -> EvictionRule {
        EvictionRule::of(policy).unwrap()
    }

    fn evict(keyspace: &mut Keyspace, policy: MaxmemoryPolicy) -> Option<u32> {
        let evicted = keyspace.evict(rule(policy), 5, 0, Disposal::Now).ok()?;
        Some(String::from_utf8(evicted.key).unwrap().parse().unwrap())
    }

    #[test]
    fn every_policy_but_noeviction_has_a_rule() {
        use MaxmemoryPolicy::*;
        assert_eq!(EvictionRule::of(NoEviction), None);
        for policy in [VolatileLru, VolatileLfu, VolatileRandom, VolatileTtl] {
            assert!(rule(policy).volatile_only);
        }
        for policy in [AllkeysLru, AllkeysLfu, AllkeysRandom] {
            assert!(!rule(policy).volatile_only);
        }
    }

    #[test]
    fn all_keys_of_all_databases_go_one_by_one() {
        for policy in [MaxmemoryPolicy::AllkeysLru, MaxmemoryPolicy::AllkeysRandom, MaxmemoryPolicy::AllkeysLfu] {
            let mut keyspace = keyspace(AccessPolicy::Lru);
            (0..300).for_each(|number| set(&mut keyspace, (number % 2) as usize, number, None));
            let mut gone: Vec<u32> = std::iter::from_fn(|| evict(&mut keyspace, policy)).collect();
            gone.sort_unstable();
            assert_eq!(gone, (0..300).collect::<Vec<_>>());
            assert_eq!((keyspace.stats.evicted_keys, keyspace.evictable_len(rule(policy))), (300, 0));
        }
    }

    #[test]
    fn volatile_policies_leave_keys_without_an_expiry() {
        use MaxmemoryPolicy::*;
        for policy in [VolatileLru, VolatileLfu, VolatileRandom, VolatileTtl] {
            let mut keyspace = keyspace(AccessPolicy::Lru);
            for number in 0..1000 {
                set(&mut keyspace, 0, number, (number % 100 == 7).then(|| START.plus(1000)));
            }
            let gone: Vec<u32> = std::iter::from_fn(|| evict(&mut keyspace, policy)).collect();
            assert_eq!(gone.len(), 10, "{policy:?}");
            assert!(gone.iter().all(|number| number % 100 == 7), "{policy:?}: {gone:?}");
            assert_eq!(keyspace.len(0), 990);
        }
    }

    #[test]
    fn lru_spares_what_was_used_lately() {
        let mut keyspace = keyspace(AccessPolicy::Lru);
        (0..1000).for_each(|number| set(&mut keyspace, 0, number, None));
        keyspace.set_clock(START.plus(60_000), false);
        for number in 0..200u32 {
            keyspace.read(0, Key::new(number.to_string().as_bytes()));
        }
        let gone: Vec<u32> = (0..400).filter_map(|_| evict(&mut keyspace, MaxmemoryPolicy::AllkeysLru)).collect();
        assert!(gone.iter().filter(|number| **number < 200).count() <= 4, "{gone:?}");
    }

    #[test]
    fn lrm_spares_what_was_changed_lately_and_not_what_was_read() {
        let mut keyspace = keyspace(AccessPolicy::Lrm);
        (0..1000).for_each(|number| set(&mut keyspace, 0, number, None));
        keyspace.set_clock(START.plus(60_000), false);
        (0..200).for_each(|number| set(&mut keyspace, 0, number, None));
        keyspace.set_clock(START.plus(120_000), false);
        for number in 200..1000u32 {
            keyspace.read(0, Key::new(number.to_string().as_bytes()));
        }
        let gone: Vec<u32> = (0..400).filter_map(|_| evict(&mut keyspace, MaxmemoryPolicy::AllkeysLrm)).collect();
        assert_eq!(gone.len(), 400);
        assert!(gone.iter().filter(|number| **number < 200).count() <= 4, "{gone:?}");
    }

    #[test]
    fn a_candidate_that_was_used_or_removed_since_is_passed_over() {
        let mut keyspace = keyspace(AccessPolicy::Lru);
        (7..9).for_each(|number| set(&mut keyspace, 0, number, None));
        keyspace.sample_candidates(rule(MaxmemoryPolicy::AllkeysLru));
        keyspace.set_clock(START.plus(30_000), false);
        (9..200).for_each(|number| set(&mut keyspace, 0, number, None));
        keyspace.set_clock(START.plus(60_000), false);
        _ = keyspace.remove(0, Key::new(b"8"), Disposal::Now);
        keyspace.read(0, Key::new(b"7"));
        let gone: Vec<u32> = (0..100).filter_map(|_| evict(&mut keyspace, MaxmemoryPolicy::AllkeysLru)).collect();
        assert_eq!(gone.len(), 100);
        assert!(!gone.contains(&7));
    }

    #[test]
    fn batches_spare_hot_keys_that_are_neighbours() {
        for tags_count in [2, 40, 12_000] {
            let mut keyspace = keyspace(AccessPolicy::Lru);
            for (age_ms, kind) in [(0, "cold"), (60_000, "hot")] {
                keyspace.set_clock(START.plus(age_ms), false);
                for number in 0..6000 {
                    let name = format!("{{{kind}{}}}{number}", number % (tags_count / 2));
                    keyspace.write(0, Key::new(name.as_bytes())).set_string(b"v");
                }
            }
            let gone = (0..3000).map(|_| keyspace.evict(rule(MaxmemoryPolicy::AllkeysLru), 5, 0, Disposal::Now));
            let hot_count = gone.map(Result::unwrap).filter(|evicted| evicted.key.starts_with(b"{hot")).count();
            assert!(hot_count <= 15, "{hot_count} with {tags_count} tags");
        }
    }

    #[test]
    fn equal_scores_prefer_no_slots() {
        let mut keyspace = keyspace(AccessPolicy::Lru);
        (0..12_000).for_each(|number| set(&mut keyspace, 0, number, None));
        let mut by_quarter = [0; 4];
        for number in (0..4000).filter_map(|_| evict(&mut keyspace, MaxmemoryPolicy::AllkeysLru)) {
            by_quarter[Key::new(number.to_string().as_bytes()).slot.index() / 4096] += 1;
        }
        assert!(by_quarter.iter().all(|count| (900..1100).contains(count)), "{by_quarter:?}");
    }

    #[test]
    fn lfu_spares_what_is_used_often() {
        let mut keyspace = keyspace(AccessPolicy::Lfu { log_factor: 0, decay_minutes: 1 });
        (0..1000).for_each(|number| set(&mut keyspace, 0, number, None));
        for number in (0..200u32).cycle().take(2000) {
            keyspace.read(0, Key::new(number.to_string().as_bytes()));
        }
        let gone: Vec<u32> = (0..400).filter_map(|_| evict(&mut keyspace, MaxmemoryPolicy::AllkeysLfu)).collect();
        assert!(gone.iter().filter(|number| **number < 200).count() <= 4, "{gone:?}");
    }

    #[test]
    fn lfu_takes_the_larger_of_keys_that_are_used_equally_often() {
        let mut keyspace = keyspace(AccessPolicy::Lfu { log_factor: 0, decay_minutes: 1 });
        for number in 0..1500usize {
            let name = number.to_string();
            keyspace.write(0, Key::new(name.as_bytes())).set_string(&vec![b'v'; [10, 400, 4000][number % 3]]);
            if number % 3 == 2 {
                keyspace.read(0, Key::new(name.as_bytes()));
            }
        }
        let gone: Vec<u32> = (0..150).filter_map(|_| evict(&mut keyspace, MaxmemoryPolicy::AllkeysLfu)).collect();
        assert!(gone.iter().filter(|number| **number % 3 == 1).count() >= 145, "{gone:?}");
    }

    #[test]
    fn volatile_ttl_takes_what_would_expire_first() {
        let mut keyspace = keyspace(AccessPolicy::Lru);
        for number in 0..500 {
            set(&mut keyspace, 0, number, Some(START.plus(10_000 + i64::from(number) * 1000)));
        }
        let gone: Vec<u32> = (0..200).filter_map(|_| evict(&mut keyspace, MaxmemoryPolicy::VolatileTtl)).collect();
        let early = gone.iter().filter(|number| **number < 300).count();
        assert!(early >= 180, "{early} of 200");
    }

    #[test]
    fn a_key_below_the_threshold_stays() {
        let (mut keyspace, rule) = (keyspace(AccessPolicy::Lru), rule(MaxmemoryPolicy::AllkeysLru));
        set(&mut keyspace, 0, 1, None);
        let threshold = keyspace.sample_keys(rule).scores[0];
        keyspace.set_clock(START.plus(60_000), false);
        assert_eq!(keyspace.sample_keys(rule).scores, [threshold; SAMPLED_KEYS], "time alone changes no score");
        set(&mut keyspace, 0, 2, None);
        assert_eq!(keyspace.sample_candidates(rule).scores[0], threshold);
        let mut evict = |threshold| keyspace.evict(rule, 5, threshold, Disposal::Now).map(|evicted| evicted.key);
        assert_eq!([evict(threshold), evict(threshold)], [Ok(b"1".to_vec()), Err(NoVictim::TooHot)]);
        assert_eq!([evict(0), evict(0)], [Ok(b"2".to_vec()), Err(NoVictim::NoKeys)]);
    }

    #[test]
    fn a_sample_is_outdated_by_time_new_keys_and_another_rule() {
        let (mut keyspace, lru) = (keyspace(AccessPolicy::Lru), rule(MaxmemoryPolicy::AllkeysLru));
        (0..800).for_each(|number| set(&mut keyspace, 0, number, None));
        assert!(keyspace.is_sample_outdated(lru, 800));
        keyspace.sample_keys(lru);
        assert_eq!([899, 900, 700].map(|count| keyspace.is_sample_outdated(lru, count)), [false, true, true]);
        assert!(keyspace.is_sample_outdated(rule(MaxmemoryPolicy::AllkeysLfu), 800));
        keyspace.set_clock(START.plus(100), false);
        assert!(keyspace.is_sample_outdated(lru, 800));
    }

    #[test]
    fn a_random_key_of_a_small_database_has_the_chance_of_any_other() {
        let mut keyspace = keyspace(AccessPolicy::Lru);
        (0..1100).for_each(|number| set(&mut keyspace, usize::from(number < 100), number, None));
        (0..550).for_each(|_| assert!(evict(&mut keyspace, MaxmemoryPolicy::AllkeysRandom).is_some()));
        assert!((30..70).contains(&keyspace.len(1)), "{}", keyspace.len(1));
    }

    #[test]
    fn a_change_of_policy_forgets_the_scores() {
        let mut keyspace = keyspace(AccessPolicy::Lru);
        (0..100).for_each(|number| set(&mut keyspace, 0, number, Some(START.plus(10_000))));
        assert!(evict(&mut keyspace, MaxmemoryPolicy::VolatileTtl).is_some());
        for number in 0..50 {
            keyspace.write(0, Key::new(number.to_string().as_bytes())).set_expiry(None);
        }
        let gone: Vec<u32> = std::iter::from_fn(|| evict(&mut keyspace, MaxmemoryPolicy::VolatileLru)).collect();
        assert!(gone.iter().all(|number| *number >= 50));
        assert!(evict(&mut keyspace, MaxmemoryPolicy::AllkeysLru).is_some());
    }
}
