//! The scripts that EVAL and SCRIPT LOAD have brought.
//!
//! A script of SCRIPT LOAD stays until SCRIPT FLUSH. Of the others, the [`EVICTABLE_MAX`] most recently used stay.
//!
//! Each core has a copy of the cache. A core gives a use of a script a time from a logical clock, and tells the other
//! cores ([`ScriptUse`]). All cores keep the scripts with the latest times, so their copies agree in whichever order the
//! messages arrive. A use is not recorded while no script is added and the script is far from eviction. So a steady set
//! of scripts costs no messages.

use std::collections::BTreeSet;

use bytes::Bytes;
use hashbrown::HashMap;

use super::reach::Reach;
use super::reach_of_code;
use super::run::prepare;
use crate::engine::core::{Core, Effect};
use crate::engine::error::CommandError;
use crate::script::{Digest, FunctionFlags, Job, Outcome, Shebang};

pub const NO_SCRIPT: CommandError = CommandError::text_static("NOSCRIPT No matching script. Please use EVAL.");

/// How many scripts of EVAL a node keeps. Redis and Valkey have the same limit.
const EVICTABLE_MAX: usize = 500;
/// A script is far from eviction until so many later uses have been recorded.
const RECENT_USES: u64 = 400;

/// A use of a script that came with EVAL. It has the code, because the receiver may not have the script.
#[derive(Clone, Debug)]
pub struct ScriptUse {
    digest: Digest,
    pub code: Bytes,
    time: u64,
}

/// One core's copy of the cache.
#[derive(Default)]
pub struct ScriptCache {
    scripts: HashMap<Digest, CachedScript>,
    /// The digests by code, so that EVAL need not compute them.
    digests: HashMap<Bytes, Digest>,
    /// The length of all code.
    code_bytes: usize,
    /// The scripts that may be evicted, by the time of their last recorded use.
    evictable: BTreeSet<(u64, Digest)>,
    /// The logical clock, and its time when the last evictable script was added.
    now: u64,
    added_at: u64,
}

pub(super) struct CachedScript {
    pub code: Bytes,
    /// Those of the shebang, if there is one.
    pub flags: Option<FunctionFlags>,
    pub reach: Reach,
    /// The time of the last recorded use. `None` for a script of SCRIPT LOAD.
    used_at: Option<u64>,
}

impl ScriptCache {
    /// Whether there is a script with this digest.
    pub fn contains(&self, digest: Digest) -> bool {
        self.scripts.contains_key(&digest)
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
        script.is_some_and(|script| script.used_at.is_none_or(|time| self.now - time < RECENT_USES))
    }

    pub(super) fn get(&self, digest: Digest) -> Option<&CachedScript> {
        self.scripts.get(&digest)
    }

    pub(super) fn reach_mut(&mut self, digest: Digest) -> Option<&mut Reach> {
        self.scripts.get_mut(&digest).map(|script| &mut script.reach)
    }

    pub(super) fn len(&self) -> usize {
        self.scripts.len()
    }

    /// The code of all scripts and what it takes to find them, about.
    pub(super) fn memory_bytes(&self) -> usize {
        const ENTRY_BYTES: usize = size_of::<(Digest, CachedScript)>() + size_of::<(Bytes, Digest)>();
        self.code_bytes + self.scripts.len() * ENTRY_BYTES + self.evictable.len() * size_of::<(u64, Digest)>()
    }

    /// Whether a use of this script could change which scripts are evicted next.
    #[inline]
    fn must_record_use(&self, script: &CachedScript) -> bool {
        script.used_at.is_some_and(|time| time < self.added_at || self.now - time >= RECENT_USES)
    }

    /// A use on this core, later than all that it knows.
    fn new_use(&self, digest: Digest, code: Bytes) -> ScriptUse {
        ScriptUse { digest, code, time: self.now + 1 }
    }

    /// Records a use, and adds its script if that is missing. Returns the script that this has evicted.
    fn record(&mut self, ScriptUse { digest, code, time }: ScriptUse) -> Option<Digest> {
        // Each record advances the clock, so that the age of a script is at least the number of newer ones.
        self.now = time.max(self.now + 1);
        match self.scripts.get_mut(&digest) {
            Some(script) => {
                let used_at = script.used_at.as_mut().filter(|used_at| **used_at < time)?;
                self.evictable.remove(&(std::mem::replace(used_at, time), digest));
            }
            None => {
                self.insert(digest, code, Some(time));
                self.added_at = self.now;
            }
        }
        self.evictable.insert((time, digest));
        let (_, oldest) = (self.evictable.len() > EVICTABLE_MAX).then(|| self.evictable.pop_first())??;
        let evicted = self.scripts.remove(&oldest).expect("an evictable script is cached");
        self.digests.remove(&evicted.code);
        self.code_bytes -= evicted.code.len();
        Some(oldest)
    }

    /// Keeps a script until the cache is flushed.
    fn pin(&mut self, digest: Digest, code: Bytes) {
        match self.scripts.get_mut(&digest).map(|script| script.used_at.take()) {
            Some(Some(time)) => _ = self.evictable.remove(&(time, digest)),
            Some(None) => {}
            None => self.insert(digest, code, None),
        }
    }

    fn insert(&mut self, digest: Digest, code: Bytes, used_at: Option<u64>) {
        let shebang = Shebang::of_script(&code).unwrap_or_default();
        self.code_bytes += code.len();
        self.digests.insert(code.clone(), digest);
        let reach = reach_of_code(&code, &shebang);
        self.scripts.insert(digest, CachedScript { code, flags: shebang.flags, reach, used_at });
    }
}

/// Caches a script for SCRIPT LOAD. It is never evicted, even if EVAL has brought it first.
///
/// # Errors
/// Redis's text for a script that does not compile.
pub fn load(core: &mut Core, code: Bytes) -> Result<Digest, CommandError> {
    let digest = Digest::of(&code);
    if !core.scripting.cache.contains(digest) {
        compile(core, digest, &code)?;
    }
    core.scripting.cache.pin(digest, code);
    Ok(digest)
}

/// Caches a script that EVAL has brought, on all cores.
///
/// # Errors
/// Redis's text for a script that does not compile.
pub fn add(core: &mut Core, code: Bytes) -> Result<Digest, CommandError> {
    let digest = Digest::of(&code);
    compile(core, digest, &code)?;
    announce_use(core, digest, code);
    Ok(digest)
}

/// Makes a cached script ready to run on this core, and counts that as a use. Returns the flags of its shebang.
///
/// # Errors
/// [`NO_SCRIPT`], or the error of the compiler.
pub fn prepare_run(core: &mut Core, digest: Digest) -> Result<Option<FunctionFlags>, CommandError> {
    let Some(script) = core.scripting.cache.get(digest) else { return Err(NO_SCRIPT) };
    let (flags, must_record) = (script.flags, core.scripting.cache.must_record_use(script));
    let must_compile = !core.scripting.has_compiled(digest);
    if must_compile || must_record {
        let code = script.code.clone();
        if must_compile {
            compile(core, digest, &code)?;
        }
        if must_record {
            announce_use(core, digest, code);
        }
    }
    Ok(flags)
}

/// Records a use by any core.
pub fn record_use(core: &mut Core, used: ScriptUse) {
    if let Some(evicted) = core.scripting.cache.record(used) {
        core.scripting.forget_compiled(evicted);
        core.stats.evicted_scripts += 1;
    }
}

#[cold]
fn announce_use(core: &mut Core, digest: Digest, code: Bytes) {
    let used = core.scripting.cache.new_use(digest, code);
    if core.facts.cores_count > 1 {
        core.effects.push(Effect::ScriptUse(Box::new(used.clone())));
    }
    record_use(core, used);
}

/// Gives a script to this core's machine.
fn compile(core: &mut Core, digest: Digest, code: &[u8]) -> Result<(), CommandError> {
    let shebang = Shebang::of_script(code).map_err(|text| CommandError::formatted(format!("ERR {text}")))?;
    let code = code.get(shebang.length_bytes..).unwrap_or_default().to_vec();
    if let Outcome::Failed(text) = prepare(core, Job::Compile { digest, code }) {
        return Err(CommandError::Text([b"ERR Error compiling script (new function): ", &*text].concat().into()));
    }
    core.scripting.note_compiled(digest);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Random;

    /// Runs the script with this number as EVAL does. Returns what the other cores are told.
    fn eval(cache: &mut ScriptCache, number: u64) -> Option<ScriptUse> {
        let code = Bytes::from(format!("return {number}"));
        let digest = Digest::of(&code);
        let is_recorded = cache.get(digest).is_none_or(|script| cache.must_record_use(script));
        is_recorded.then(|| cache.new_use(digest, code)).inspect(|used| _ = cache.record(used.clone()))
    }

    #[test]
    fn a_steady_set_of_scripts_costs_no_messages() {
        let mut cache = ScriptCache::default();
        let rounds = [(); 4].map(|()| (0..300).filter_map(|number| eval(&mut cache, number)).count());
        assert_eq!(rounds[2..], [0, 0]);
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
            assert!(caches.iter().all(|cache| cache.evictable == caches[0].evictable));
        }
        assert!(caches.iter().all(|cache| (cache.len(), cache.digests.len()) == (EVICTABLE_MAX, EVICTABLE_MAX)));
    }
}
