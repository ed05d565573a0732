//! The libraries of functions.
//!
//! Core 0 decides which libraries there are: it compiles a new one, and publishes all of them to every core.

use bytes::Bytes;
use hashbrown::HashSet;

use super::run::prepare;
use super::{Libraries, Library};
use crate::engine::core::{Core, Effect, StateUpdate};
use crate::script::{Job, Outcome, Shebang};

/// Has the engine load a library, under a generation of its own.
pub fn compile(core: &mut Core, generation: u64, code: &[u8]) -> Result<Vec<crate::script::FunctionFacts>, Vec<u8>> {
    let (_, begin) = Shebang::of_library(code)?;
    let code = code.get(begin..).unwrap_or_default().to_vec();
    match prepare(core, Job::Load { generation, code }) {
        Outcome::Loaded(functions) => {
            core.scripting.note_loaded(generation);
            Ok(functions)
        }
        Outcome::Failed(text) => Err(text),
        _ => unreachable!("a library is loaded or is not"),
    }
}

/// Adds a library to others; its name.
///
/// # Errors
/// Redis's text; the libraries are as they were.
pub fn add(core: &mut Core, libraries: &mut Libraries, code: &[u8], replaces: bool) -> Result<Vec<u8>, Vec<u8>> {
    let (name, _) = Shebang::of_library(code)?;
    if libraries.contains_key(&name) && !replaces {
        return Err([b"Library '", &*name, b"' already exists"].concat());
    }
    core.scripting.next_generation += 1;
    let generation = core.scripting.next_generation;
    let functions = compile(core, generation, code)?;
    let others = libraries.iter().filter(|(other, _)| **other != name).flat_map(|(_, library)| &library.functions);
    let names: HashSet<Vec<u8>> = functions.iter().map(|facts| facts.name.to_ascii_lowercase()).collect();
    let taken = others.map(|facts| &facts.name).find(|taken| names.contains(&taken.to_ascii_lowercase()));
    if let Some(taken) = taken {
        let text = [b"Function ", taken.as_slice(), b" already exists"].concat();
        core.scripting.unload(generation);
        return Err(text);
    }
    libraries.insert(name.clone(), Library { code: Bytes::copy_from_slice(code), generation, functions });
    Ok(name)
}

/// From here on there are these libraries.
pub fn publish(core: &mut Core, libraries: Libraries) {
    // For core 0 at once: commands that follow in a transaction find them.
    core.scripting.set_libraries(libraries.clone());
    core.keyspace.stats.dirty += 1;
    core.effects.push(Effect::Publish(StateUpdate::Libraries(libraries)));
}

/// Adds the libraries of a file, in place of those with the same names.
///
/// # Errors
/// Redis's text for the first that is wrong. None is added then.
pub fn load_from_file(core: &mut Core, codes: &[impl AsRef<[u8]>]) -> Result<(), Vec<u8>> {
    let mut libraries = core.scripting.libraries.clone();
    for code in codes {
        add(core, &mut libraries, code.as_ref(), true)?;
    }
    core.scripting.set_libraries(libraries.clone());
    core.effects.push(Effect::Publish(StateUpdate::Libraries(libraries)));
    Ok(())
}

/// Compiles the libraries of a file, and keeps none of them.
///
/// # Errors
/// What [`load_from_file`] would say.
pub fn check(core: &mut Core, codes: &[impl AsRef<[u8]>]) -> Result<(), Vec<u8>> {
    let mut libraries = Libraries::new();
    let outcome = codes.iter().try_for_each(|code| add(core, &mut libraries, code.as_ref(), true).map(drop));
    core.scripting.unload_gone();
    outcome
}

/// Data are about to be replaced, and the libraries with them.
pub fn forget_all(core: &mut Core) {
    core.scripting.set_libraries(Libraries::new());
    core.effects.push(Effect::Publish(StateUpdate::Libraries(Libraries::new())));
}
