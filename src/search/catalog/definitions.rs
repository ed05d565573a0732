//! The indexes that a node has, as one value that all cores share. Core 0 replaces it when an index comes or goes.

use std::collections::BTreeMap;

use super::Version;
use crate::base::hash::HashMap;
use crate::base::immutable::Immutable;
use crate::search::schema::Definition;

/// One index.
#[derive(Clone, Debug)]
pub struct Defined {
    pub definition: Immutable<Definition>,
    /// The revision of the catalog that has brought it.
    pub revision: u64,
}

/// All indexes at one revision of the catalog.
#[derive(Debug, Default)]
pub struct Definitions {
    revision: u64,
    all: BTreeMap<Version, Defined>,
    /// The indexes by their prefixes. A key costs one look-up for each length that some prefix has.
    by_prefix: HashMap<Box<[u8]>, Vec<Version>>,
    prefix_lengths: Vec<usize>,
}

impl Definitions {
    pub fn new(revision: u64, indexes: impl Iterator<Item = (Version, Defined)>) -> Definitions {
        let mut definitions = Definitions { revision, ..Definitions::default() };
        for (version, defined) in indexes {
            definitions.add_prefixes(version, &defined.definition.prefixes);
            definitions.all.insert(version, defined);
        }
        definitions
    }

    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub fn count(&self) -> usize {
        self.all.len()
    }

    pub fn get(&self, version: Version) -> Option<&Defined> {
        self.all.get(&version)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Defined> {
        self.all.values()
    }

    /// The indexes that have a prefix of this key.
    pub fn indexes_of(&self, key: &[u8]) -> impl Iterator<Item = Version> {
        self.prefix_lengths.iter().filter_map(|length| self.by_prefix.get(key.get(..*length)?)).flatten().copied()
    }

    /// A prefix that a shorter one includes is left out, so that no index is found twice.
    fn add_prefixes(&mut self, version: Version, all: &[Box<[u8]>]) {
        let is_included =
            |prefix: &[u8]| all.iter().any(|other| other.len() < prefix.len() && prefix.starts_with(other));
        for prefix in all.iter().filter(|prefix| !is_included(prefix)) {
            let indexes = self.by_prefix.entry(prefix.clone()).or_default();
            if indexes.last() != Some(&version) {
                indexes.push(version);
            }
            if !self.prefix_lengths.contains(&prefix.len()) {
                self.prefix_lengths.push(prefix.len());
            }
        }
    }
}
