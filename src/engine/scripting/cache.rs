//! Compiles the scripts of EVAL and SCRIPT LOAD, and tells the other cores about their use. `scripts::cache` keeps them.

use bytes::Bytes;

use super::run::prepare;
use crate::engine::core::{Core, Effect};
use crate::engine::error::CommandError;
use crate::engine::scripts::{NO_SCRIPT, ScriptUse};
use crate::script::{Digest, FunctionFlags, Job, Outcome, Shebang};

/// Caches a script for SCRIPT LOAD. It is never evicted, even if EVAL has brought it first. With `announces`, the other
/// cores get this copy of the code.
///
/// # Errors
/// Redis's text for a script that does not compile.
pub fn load(core: &mut Core, code: &[u8], announces: bool) -> Result<Digest, CommandError> {
    let digest = core.scripting.cache().digest_of(code).unwrap_or_else(|| Digest::of(code));
    match core.scripting.cache().get(digest) {
        Some(script) if script.is_pinned() => return Ok(digest),
        Some(_) => {}
        None => compile(core, digest, code)?,
    }
    let used = core.scripting.cache().new_pin(digest, Bytes::copy_from_slice(code));
    core.effects.extend(announces.then(|| Effect::ScriptUse(Box::new(used.clone()))));
    record_use(core, used);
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
    let Some(script) = core.scripting.cache().get(digest) else { return Err(NO_SCRIPT) };
    let (flags, must_record) = (script.profile.flags, core.scripting.cache().must_record_use(script));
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
    core.stats.evicted_scripts += core.scripting.record_use(used) as u64;
}

#[cold]
fn announce_use(core: &mut Core, digest: Digest, code: Bytes) {
    let used = core.scripting.cache().new_use(digest, code);
    if core.view.facts.cores_count > 1 {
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
