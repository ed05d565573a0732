//! The libraries of functions.
//!
//! Core 0 decides which libraries there are. It compiles new ones, applies the [`LibraryChange`] to its own copy, and
//! publishes it to the other cores. A change costs what its own libraries do, however many others there are.

use bytes::Bytes;

use super::Scripting;
use super::reach::{Profile, Reach};
use crate::base::immutable::Immutable;
use crate::base::trie::TrieMap;
use crate::script::FunctionFacts;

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

impl Library {
    /// The Lua source in `code` begins at the offset `begin`.
    pub(in crate::engine) fn new(
        name: Vec<u8>,
        code: &[u8],
        begin: usize,
        generation: u64,
        functions: Vec<FunctionFacts>,
    ) -> Library {
        let reaches = Reach::of_functions(&code[begin..], &functions).into_iter();
        let profiles = reaches.zip(&functions).map(|(reach, facts)| Profile::new(reach, Some(facts.flags))).collect();
        Library { name, code: Bytes::copy_from_slice(code), generation, functions, profiles }
    }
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
    pub(in crate::engine) fn profile_of(&self, function: &[u8]) -> Option<Profile> {
        let (library, index) = self.locate(function)?;
        Some(library.profiles[index])
    }

    #[inline]
    fn locate(&self, function: &[u8]) -> Option<(&Library, usize)> {
        let found = self.by_function.get(function).or_else(|| self.by_function.get(&function.to_ascii_lowercase()));
        found.map(|(library, index)| (&**library, *index))
    }

    /// Fails with Redis's text if a function of `new` exists in a library that is not about to be replaced.
    pub(in crate::engine) fn check_functions(
        &self,
        new: &Library,
        is_replaced: impl Fn(&[u8]) -> bool,
    ) -> Result<(), Vec<u8>> {
        let mut taken = new.functions.iter().filter_map(|facts| Some((self.find(&facts.name)?.0, facts)));
        match taken.find(|(library, _)| !is_replaced(&library.name)) {
            Some((_, facts)) => Err([b"Function ", facts.name.as_slice(), b" already exists"].concat()),
            None => Ok(()),
        }
    }

    /// Neither the name of the library nor that of one of its functions may be taken.
    pub(in crate::engine) fn insert(&mut self, library: Immutable<Library>) {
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

    pub(in crate::engine) fn into_vec(self) -> Vec<Immutable<Library>> {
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

    /// The generation of the next library (core 0).
    pub(in crate::engine) fn new_generation(&mut self) -> u64 {
        self.next_generation += 1;
        self.next_generation
    }
}
