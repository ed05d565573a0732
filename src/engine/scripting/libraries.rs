//! The libraries of functions.
//!
//! Core 0 decides which libraries there are. It compiles new ones, applies the [`LibraryChange`] to its own copy, and
//! publishes it to the other cores. A change costs what its own libraries do, however many others there are.

use bytes::Bytes;

use super::Scripting;
use super::reach::{Profile, Reach};
use super::run::prepare;
use crate::base::immutable::Immutable;
use crate::base::trie::TrieMap;
use crate::engine::core::{Core, Effect, StateUpdate};
use crate::script::{FunctionFacts, Job, Outcome, Shebang};

/// A library of functions. It exists once, for all cores.
#[derive(Debug)]
pub struct Library {
    pub name: Vec<u8>,
    /// With its first line.
    pub code: Bytes,
    /// Another one for each library that was ever loaded.
    pub generation: u64,
    pub functions: Vec<FunctionFacts>,
    /// One for each function.
    profiles: Vec<Profile>,
}

/// A set of libraries, in which no two have the same name or a function of the same name. A clone takes constant time.
#[derive(Clone, Default)]
pub struct Libraries {
    by_name: TrieMap<Vec<u8>, Immutable<Library>>,
    /// For the name of a function in lower case: its library, and its index there.
    by_function: TrieMap<Vec<u8>, (Immutable<Library>, usize)>,
    code_bytes: usize,
}

/// What core 0 has done to the libraries of the node.
#[derive(Clone, Debug)]
pub enum LibraryChange {
    /// These take the place of libraries with the same names.
    Add(Vec<Immutable<Library>>),
    /// These take the place of all libraries.
    ReplaceAll(Vec<Immutable<Library>>),
    Delete(Vec<u8>),
}

/// What FUNCTION RESTORE does with the libraries that the node has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestorePolicy {
    Append,
    Replace,
    Flush,
}

impl Libraries {
    /// In the order of their names.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Immutable<Library>> {
        let mut all = self.by_name.values();
        all.sort_unstable_by_key(|library| &library.name);
        all.into_iter()
    }

    pub fn count(&self) -> usize {
        self.by_name.count()
    }

    pub fn contains(&self, name: &[u8]) -> bool {
        self.by_name.get(name).is_some()
    }

    /// How many functions all libraries have.
    pub fn functions_count(&self) -> usize {
        self.by_function.count()
    }

    /// The length of the code of all libraries.
    pub fn code_bytes(&self) -> usize {
        self.code_bytes
    }

    /// Finds a function by its name in any case. Returns its library, too.
    #[inline]
    pub fn find(&self, function: &[u8]) -> Option<(&Library, &FunctionFacts)> {
        self.locate(function).map(|(library, index)| (library, &library.functions[index]))
    }

    /// The profile of a function, by its name in any case.
    pub(super) fn profile_of(&self, function: &[u8]) -> Option<Profile> {
        let (library, index) = self.locate(function)?;
        Some(library.profiles[index])
    }

    #[inline]
    fn locate(&self, function: &[u8]) -> Option<(&Library, usize)> {
        let found = self.by_function.get(function).or_else(|| self.by_function.get(&function.to_ascii_lowercase()));
        found.map(|(library, index)| (&**library, *index))
    }

    /// Fails with Redis's text if a function of `new` exists in a library that is not about to be replaced.
    fn check_functions(&self, new: &Library, is_replaced: impl Fn(&[u8]) -> bool) -> Result<(), Vec<u8>> {
        let mut taken = new.functions.iter().filter_map(|facts| Some((self.find(&facts.name)?.0, facts)));
        match taken.find(|(library, _)| !is_replaced(&library.name)) {
            Some((_, facts)) => Err([b"Function ", facts.name.as_slice(), b" already exists"].concat()),
            None => Ok(()),
        }
    }

    /// Neither the name of the library nor that of one of its functions may be taken.
    fn insert(&mut self, library: Immutable<Library>) {
        for (index, facts) in library.functions.iter().enumerate() {
            self.by_function.insert(facts.name.to_ascii_lowercase(), (library.clone(), index));
        }
        self.code_bytes += library.code.len();
        self.by_name.insert(library.name.clone(), library);
    }

    fn remove(&mut self, name: &[u8]) -> Option<Immutable<Library>> {
        let library = self.by_name.remove(&name.to_vec())?;
        library.functions.iter().for_each(|facts| _ = self.by_function.remove(&facts.name.to_ascii_lowercase()));
        self.code_bytes -= library.code.len();
        Some(library)
    }

    fn into_vec(self) -> Vec<Immutable<Library>> {
        self.iter().cloned().collect()
    }
}

impl Scripting {
    /// Applies a change to this core's copy of the libraries. Each change must be applied once.
    pub fn change_libraries(&mut self, change: LibraryChange) {
        let (gone, new) = match change {
            LibraryChange::Add(new) => (new.iter().filter_map(|one| self.libraries.remove(&one.name)).collect(), new),
            LibraryChange::ReplaceAll(new) => (std::mem::take(&mut self.libraries).into_vec(), new),
            LibraryChange::Delete(name) => (Vec::from_iter(self.libraries.remove(&name)), Vec::new()),
        };
        for library in gone {
            self.unload(library.generation);
        }
        new.into_iter().for_each(|library| self.libraries.insert(library));
    }
}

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
    if core.scripting.libraries.contains(&name) && !replaces {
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
    if let Err(text) = check_beside(&core.scripting.libraries, &new, policy) {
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
    core.scripting.next_generation += 1;
    let generation = core.scripting.next_generation;
    let functions = compile(core, generation, code)?;
    let reaches = Reach::of_functions(&code[begin..], &functions).into_iter();
    let profiles = reaches.zip(&functions).map(|(reach, facts)| Profile::new(reach, Some(facts.flags))).collect();
    let library = Library { name, code: Bytes::copy_from_slice(code), generation, functions, profiles };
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
