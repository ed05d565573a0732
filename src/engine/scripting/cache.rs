//! The scripts that EVAL and SCRIPT LOAD have brought.

use bytes::Bytes;

use super::Script;
use super::run::prepare;
use crate::engine::core::Core;
use crate::engine::error::CommandError;
use crate::script::{Digest, Job, Outcome, Shebang};

pub const NO_SCRIPT: CommandError = CommandError::text_static("NOSCRIPT No matching script. Please use EVAL.");

/// Keeps a script that compiles.
///
/// # Errors
/// Redis's text for one that does not.
pub fn add(core: &mut Core, digest: Digest, code: Bytes) -> Result<(), CommandError> {
    let shebang = Shebang::of_script(&code).map_err(|text| CommandError::formatted(format!("ERR {text}")))?;
    core.scripting.keep(digest, Script::new(code, &shebang));
    let outcome = compiled(core, digest);
    if outcome.is_err()
        && let Some(script) = core.scripting.scripts.remove(&digest)
    {
        core.scripting.digests.remove(&script.code);
        core.scripting.code_bytes -= script.code.len();
    }
    outcome.map(drop)
}

/// Sees to it that the machine has the script, and returns what that says of itself.
pub fn compiled(core: &mut Core, digest: Digest) -> Result<Option<crate::script::FunctionFlags>, CommandError> {
    let Some(script) = core.scripting.scripts.get(&digest) else { return Err(NO_SCRIPT) };
    let flags = script.flags;
    if core.scripting.has_compiled(digest) {
        return Ok(flags);
    }
    let shebang = Shebang::of_script(&script.code).unwrap_or_default();
    let code = script.code.get(shebang.length_bytes..).unwrap_or_default().to_vec();
    match prepare(core, Job::Compile { digest, code }) {
        Outcome::Failed(text) => {
            Err(CommandError::Text([b"ERR Error compiling script (new function): ", &*text].concat().into()))
        }
        _ => {
            core.scripting.note_compiled(digest);
            Ok(flags)
        }
    }
}
