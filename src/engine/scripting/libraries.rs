//! Compiles libraries of functions, and publishes their changes (core 0). `scripts::libraries` keeps them.

use super::run::prepare;
use crate::base::immutable::Immutable;
use crate::engine::core::{Core, Effect, StateUpdate};
use crate::engine::scripts::{Libraries, Library, LibraryChange, RestorePolicy};
use crate::script::{FunctionFacts, Job, Outcome, Shebang};

/// Has the engine load a library, under a generation of its own.
///
/// # Errors
/// Redis's text.
pub fn compile(core: &mut Core, generation: u64, code: &[u8]) -> Result<Vec<FunctionFacts>, Vec<u8>> {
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

/// Adds a library to the node, and returns its name.
///
/// # Errors
/// Redis's text. The libraries are as they were.
pub fn load(core: &mut Core, code: &[u8], replaces: bool) -> Result<Vec<u8>, Vec<u8>> {
    let (name, _) = Shebang::of_library(code)?;
    if core.scripting.libraries().contains(&name) && !replaces {
        return Err(name_is_taken(&name));
    }
    restore(core, &[code], RestorePolicy::Replace).map(|()| name)
}

/// Adds the libraries of a dump or a file to the node.
///
/// # Errors
/// Redis's text for the first that is wrong. The libraries are as they were.
pub fn restore(core: &mut Core, codes: &[impl AsRef<[u8]>], policy: RestorePolicy) -> Result<(), Vec<u8>> {
    let new = compile_all(core, codes)?;
    if let Err(text) = check_beside(core.scripting.libraries(), &new, policy) {
        discard(core, &new);
        return Err(text);
    }
    let change = if policy == RestorePolicy::Flush { LibraryChange::ReplaceAll } else { LibraryChange::Add };
    publish(core, change(new.into_vec()));
    Ok(())
}

/// Compiles the libraries of a file, and keeps none of them.
///
/// # Errors
/// What [`restore`] would say.
pub fn check(core: &mut Core, codes: &[impl AsRef<[u8]>]) -> Result<(), Vec<u8>> {
    compile_all(core, codes).map(|libraries| discard(core, &libraries))
}

/// Deletes all libraries of the node.
pub fn forget_all(core: &mut Core) {
    publish(core, LibraryChange::ReplaceAll(Vec::new()));
}

/// Changes the libraries of the node (core 0 only). Core 0 applies the change at once, so that the next commands of a
/// transaction see it.
pub fn publish(core: &mut Core, change: LibraryChange) {
    core.scripting.change_libraries(change.clone());
    core.effects.push(Effect::Publish(StateUpdate::Libraries(change)));
}

/// Compiles libraries that must not conflict with each other. After an error, the machine keeps none of them.
fn compile_all(core: &mut Core, codes: &[impl AsRef<[u8]>]) -> Result<Libraries, Vec<u8>> {
    let mut libraries = Libraries::default();
    let outcome = codes.iter().try_for_each(|code| compile_into(core, &mut libraries, code.as_ref()));
    outcome.inspect_err(|_| discard(core, &libraries)).map(|()| libraries)
}

fn compile_into(core: &mut Core, libraries: &mut Libraries, code: &[u8]) -> Result<(), Vec<u8>> {
    let (name, begin) = Shebang::of_library(code)?;
    if libraries.contains(&name) {
        return Err(name_is_taken(&name));
    }
    let generation = core.scripting.new_generation();
    let functions = compile(core, generation, code)?;
    let library = Library::new(name, code, begin, generation, functions);
    libraries.check_functions(&library, |_| false).inspect_err(|_| core.scripting.unload(generation))?;
    libraries.insert(Immutable::new(library));
    Ok(())
}

/// Fails with Redis's text if the policy does not allow the `new` libraries beside the `old` ones.
fn check_beside(old: &Libraries, new: &Libraries, policy: RestorePolicy) -> Result<(), Vec<u8>> {
    match policy {
        RestorePolicy::Flush => Ok(()),
        RestorePolicy::Append if let Some(taken) = new.iter().find(|library| old.contains(&library.name)) => {
            Err([b"Library ", taken.name.as_slice(), b" already exists"].concat())
        }
        _ => new.iter().try_for_each(|library| old.check_functions(library, |name| new.contains(name))),
    }
}

/// Has the machine forget libraries that the node has not taken over.
fn discard(core: &mut Core, libraries: &Libraries) {
    libraries.iter().for_each(|library| core.scripting.unload(library.generation));
}

fn name_is_taken(name: &[u8]) -> Vec<u8> {
    [b"Library '", name, b"' already exists"].concat()
}
