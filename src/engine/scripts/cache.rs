//! The scripts that EVAL and SCRIPT LOAD have brought.
//!
//! A script of SCRIPT LOAD stays until SCRIPT FLUSH. Of the others, the [`EVICTABLE_MAX`] most recently used stay.
//!
//! The code of a script exists once.
//! Each working core has a copy of the cache, and tells the others about uses ([`ScriptUse`]). Each new script begins a
//! *generation*, and only the first use of a script in a generation is recorded. So a steady set of scripts costs no
//! messages. The order of uses within a generation is unknown, so a generation is evicted as a whole, once the later
//! ones hold [`EVICTABLE_MAX`] scripts. The cache thus grows to twice that number at worst. The rule looks only at the
//! last generation of each script, so the copies agree in whichever order the messages arrive.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::Scripting;
use super::reach::{Profile, Reach};
use crate::base::immutable::Immutable;
use crate::base::trie::TrieMap;
use crate::engine::error::CommandError;
use crate::script::{Digest, Shebang};

pub const NO_SCRIPT: CommandError = CommandError::text_static("NOSCRIPT No matching script. Please use EVAL.");

/// So many of the most recently used scripts of EVAL always stay. Redis and Valkey have the same limit.
const EVICTABLE_MAX: usize = 500;
/// A script is far from eviction until later generations hold so many scripts.
const RECENT_SCRIPTS: usize = 400;

/// A use of a script. It has the code, because the receiver may not have the script.
#[derive(Clone, Debug)]
pub struct ScriptUse {
    digest: Digest,
    pub code: Bytes,
    /// `None` for SCRIPT LOAD.
    generation: Option<u64>,
    flushes_count: u64,
}

/// One core's copy of the cache. A clone takes constant time, and shares all memory until either is changed.
#[derive(Clone, Default)]
pub struct ScriptCache {
    scripts: TrieMap<Digest, CachedScript>,
    /// The digests by code, so that EVAL need not compute them.
    digests: TrieMap<Bytes, Digest>,
    /// The length of all code.
    code_bytes: usize,
    /// The scripts that may be evicted, by the generation of their last use. No generation is empty.
    generations: Immutable<BTreeMap<u64, BTreeSet<Digest>>>,
    /// The number of scripts in `generations`.
    evictable_count: usize,
    /// The latest generation that this core has heard of.
    generation: u64,
    /// How often this copy has been flushed, and the highest such count of any core. A use that another core has made before
    /// a flush can arrive after it.
    flushes_count: u64,
    known_flushes_count: u64,
}

#[derive(Clone)]
pub(in crate::engine) struct CachedScript {
    pub code: Bytes,
    pub profile: Profile,
    /// The generation of its last use. `None` for a script of SCRIPT LOAD.
    generation: Option<u64>,
}

impl ScriptCache {
    /// Whether there is a script with this digest.
    pub fn contains(&self, digest: Digest) -> bool {
        self.get(digest).is_some()
    }

    /// The code of the script with this digest, if there is one.
    pub fn code_of(&self, digest: Digest) -> Option<Bytes> {
        self.get(digest).map(|script| script.code.clone())
    }

    /// The digest of the script with this code, if there is one.
    pub fn digest_of(&self, code: &[u8]) -> Option<Digest> {
        self.digests.get(code).copied()
    }

    /// Whether a script with this code is cached, and far from eviction. The other cores then have it, too.
    pub fn holds_safely(&self, code: &[u8]) -> bool {
        let script = self.digest_of(code).and_then(|digest| self.get(digest));
        let later_count = |own: u64| self.generations.range(own + 1..).map(|(_, later)| later.len()).sum::<usize>();
        script.is_some_and(|script| script.generation.is_none_or(|own| later_count(own) < RECENT_SCRIPTS))
    }

    pub(in crate::engine) fn get(&self, digest: Digest) -> Option<&CachedScript> {
        self.scripts.get(&digest)
    }

    pub(in crate::engine) fn profile_mut(&mut self, digest: Digest) -> Option<&mut Profile> {
        self.scripts.get_mut(&digest).map(|script| &mut script.profile)
    }

    /// The profile of the script with this code, whether it is cached or not. `None` if its shebang is invalid.
    pub(in crate::engine) fn profile_of_code(&self, code: &[u8]) -> Option<Profile> {
        match self.digest_of(code) {
            Some(digest) => self.get(digest).map(|script| script.profile),
            None => Some(read_profile(code, &Shebang::of_script(code).ok()?)),
        }
    }

    pub(in crate::engine) fn len(&self) -> usize {
        self.scripts.count()
    }

    /// The code of all scripts and what it takes to find them, about.
    pub(in crate::engine) fn memory_bytes(&self) -> usize {
        const ENTRY_BYTES: usize = size_of::<(Digest, CachedScript)>() + size_of::<(Bytes, Digest)>();
        self.code_bytes + self.len() * ENTRY_BYTES + self.evictable_count * size_of::<Digest>()
    }

    /// Whether a use of this script is its first in the latest generation.
    #[inline]
    pub(in crate::engine) fn must_record_use(&self, script: &CachedScript) -> bool {
        script.generation.is_some_and(|generation| generation < self.generation)
    }

    /// A use on this core. A new script begins a generation.
    pub(in crate::engine) fn new_use(&self, digest: Digest, code: Bytes) -> ScriptUse {
        let generation = Some(self.generation + u64::from(!self.contains(digest)));
        ScriptUse { digest, code, generation, flushes_count: self.known_flushes_count }
    }

    /// Forgets all scripts, also those whose earlier uses are still on their way.
    pub(in crate::engine) fn flush(&mut self) {
        let flushes_count = self.flushes_count + 1;
        let known_flushes_count = self.known_flushes_count.max(flushes_count);
        *self = ScriptCache { flushes_count, known_flushes_count, ..ScriptCache::default() };
    }

    /// Records a use, and adds its script if that is missing. Returns the scripts that this has evicted.
    fn record(&mut self, ScriptUse { digest, code, generation, flushes_count }: ScriptUse) -> Vec<Digest> {
        if flushes_count < self.flushes_count {
            return Vec::new();
        }
        self.known_flushes_count = self.known_flushes_count.max(flushes_count);
        let Some(generation) = generation else {
            self.pin(digest, code);
            return Vec::new();
        };
        self.generation = self.generation.max(generation);
        match self.scripts.get_mut(&digest).map(|script| &mut script.generation) {
            Some(Some(last)) if *last < generation => {
                let last = std::mem::replace(last, generation);
                self.leave_generation(last, digest);
            }
            Some(_) => return Vec::new(),
            None => self.insert(digest, code, Some(generation)),
        }
        self.generations.make_mut().entry(generation).or_default().insert(digest);
        self.evictable_count += 1;
        self.evict()
    }

    /// Removes the generations that have none of the [`EVICTABLE_MAX`] most recently used scripts. Returns their scripts.
    fn evict(&mut self) -> Vec<Digest> {
        let mut evicted = Vec::new();
        while let Some(oldest) = self.generations.make_mut().first_entry()
            && self.evictable_count - oldest.get().len() >= EVICTABLE_MAX
        {
            self.evictable_count -= oldest.get().len();
            evicted.extend(oldest.remove());
        }
        for digest in &evicted {
            let script = self.scripts.remove(digest).expect("an evictable script is cached");
            self.digests.remove(&script.code);
            self.code_bytes -= script.code.len();
        }
        evicted
    }

    fn leave_generation(&mut self, generation: u64, digest: Digest) {
        let generations = self.generations.make_mut();
        let members = generations.get_mut(&generation).expect("an evictable script is in its generation");
        members.remove(&digest);
        if members.is_empty() {
            generations.remove(&generation);
        }
        self.evictable_count -= 1;
    }

    /// Keeps a script until the cache is flushed. `code` replaces this core's own copy.
    fn pin(&mut self, digest: Digest, code: Bytes) {
        let Some(script) = self.scripts.get_mut(&digest) else { return self.insert(digest, code, None) };
        self.digests.insert(code.clone(), digest);
        script.code = code;
        if let Some(generation) = script.generation.take() {
            self.leave_generation(generation, digest);
        }
    }

    fn insert(&mut self, digest: Digest, code: Bytes, generation: Option<u64>) {
        let profile = read_profile(&code, &Shebang::of_script(&code).unwrap_or_default());
        self.code_bytes += code.len();
        self.digests.insert(code.clone(), digest);
        self.scripts.insert(digest, CachedScript { code, profile, generation });
    }

    /// The use by which a script stays until SCRIPT FLUSH.
    pub(in crate::engine) fn new_pin(&self, digest: Digest, code: Bytes) -> ScriptUse {
        ScriptUse { generation: None, ..self.new_use(digest, code) }
    }
}

fn read_profile(code: &[u8], shebang: &Shebang) -> Profile {
    Profile::new(Reach::of_script(code.get(shebang.length_bytes..).unwrap_or_default()), shebang.flags)
}

impl CachedScript {
    /// Whether it stays until SCRIPT FLUSH.
    pub fn is_pinned(&self) -> bool {
        self.generation.is_none()
    }
}

impl Scripting {
    /// Records the use of a script. Returns how many others that has evicted.
    pub(in crate::engine) fn record_use(&mut self, used: ScriptUse) -> usize {
        let evicted = self.cache.record(used);
        evicted.iter().for_each(|digest| self.forget_compiled(*digest));
        evicted.len()
    }
}
#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Random;

    #[test]
    fn a_use_that_arrives_after_a_later_flush_is_ignored() {
        let [mut user, mut other] = [(); 2].map(|()| ScriptCache::default());
        let digest = Digest::of(&code(1));
        let early = user.new_use(digest, code(1));
        [&mut user, &mut other].into_iter().for_each(ScriptCache::flush);
        other.record(early);
        assert!(!other.contains(digest));
        other.record(user.new_use(digest, code(1)));
        assert!(other.contains(digest));
    }

    fn code(number: u64) -> Bytes {
        Bytes::from(format!("return {number}"))
    }

    /// Runs the script with this number as EVAL does. Returns what the other cores are told.
    fn eval(cache: &mut ScriptCache, number: u64) -> Option<ScriptUse> {
        let code = code(number);
        let digest = Digest::of(&code);
        let is_recorded = cache.get(digest).is_none_or(|script| cache.must_record_use(script));
        is_recorded.then(|| cache.new_use(digest, code)).inspect(|used| _ = cache.record(used.clone()))
    }

    #[test]
    fn a_steady_set_of_scripts_costs_no_messages() {
        let mut cache = ScriptCache::default();
        let rounds = [(); 4].map(|()| (0..500).filter_map(|number| eval(&mut cache, number)).count());
        assert_eq!(rounds[2..], [0, 0]);
        assert!((0..500).all(|number| cache.holds_safely(&code(number))));
    }

    #[test]
    fn the_most_recently_used_scripts_stay_and_the_cache_is_bounded() {
        let mut cache = ScriptCache::default();
        let mut random = Random::new(1);
        let mut recent = Vec::new();
        for round in 0..40 {
            // Rounds of known scripts alternate with rounds that bring new ones.
            for _ in 0..random.below(700) {
                let known = recent.get(random.below(500) as usize).copied().filter(|_| round % 2 == 1);
                let number = known.unwrap_or_else(|| random.below(5000));
                eval(&mut cache, number);
                recent.retain(|other| *other != number);
                recent.insert(0, number);
                recent.truncate(EVICTABLE_MAX);
                assert!(cache.len() < 2 * EVICTABLE_MAX);
            }
            assert!(recent.iter().all(|number| cache.digest_of(&code(*number)).is_some()), "round {round}");
        }
    }

    #[test]
    fn cores_keep_the_same_scripts_in_whichever_order_they_hear_of_uses() {
        let (mut caches, mut random) = ([(); 3].map(|()| ScriptCache::default()), Random::new(1));
        for _ in 0..100 {
            let mut uses = Vec::new();
            for _ in 0..30 {
                let core = random.below(3) as usize;
                uses.extend(eval(&mut caches[core], random.below(700)).map(|used| (core, used)));
            }
            for (core, cache) in caches.iter_mut().enumerate() {
                uses.reverse();
                uses.iter().filter(|(from, _)| *from != core).for_each(|(_, used)| _ = cache.record(used.clone()));
            }
            assert!(caches.iter().all(|cache| *cache.generations == *caches[0].generations));
        }
        for cache in &caches {
            assert_eq!([cache.len(), cache.digests.count()], [cache.evictable_count; 2]);
            assert!((EVICTABLE_MAX..2 * EVICTABLE_MAX).contains(&cache.len()));
        }
    }
}
