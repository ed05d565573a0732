//! The indexes that a node has, as one value that all cores share. Core 0 replaces it when an index comes or goes.

use std::collections::BTreeMap;

use super::{Gauge, Seal, Version};
use crate::base::hash::HashMap;
use crate::base::immutable::{self, Immutable};
use crate::search::schema::Definition;

/// One index.
#[derive(Clone, Debug)]
pub struct Defined {
    pub definition: Immutable<Definition>,
    /// By field: the revision of the catalog that has brought it.
    revisions: Immutable<[u64]>,
    pub readers: Readers,
    pub seal: Seal,
    pub gauge: Gauge,
}

/// Tells all cores whether some query reads the keys of an index. The handles of the inner value are its leases.
#[derive(Clone, Debug, Default)]
pub struct Readers(Immutable<Immutable<()>>);

/// While it lasts, the cores save the documents of an index before they change them.
#[derive(Clone, Debug)]
pub struct Lease(Immutable<()>);

impl Defined {
    pub fn new(definition: Immutable<Definition>, revision: u64) -> Defined {
        Defined {
            revisions: vec![revision; definition.fields.len()].into(),
            definition,
            readers: Readers::default(),
            seal: Seal::default(),
            gauge: Gauge::default(),
        }
    }

    /// The same index with more fields.
    pub fn extended(&self, definition: Immutable<Definition>, revision: u64) -> Defined {
        let revisions = self.revisions.iter().copied().chain(std::iter::repeat(revision)).take(definition.fields.len());
        Defined { revisions: revisions.collect(), definition, ..self.clone() }
    }

    /// Whether this is that index, perhaps with more fields.
    pub fn continues(&self, earlier: &Defined) -> bool {
        self.readers.0.is_same(&earlier.readers.0)
    }

    /// The revision of the catalog that has brought its last field.
    pub fn revision(&self) -> u64 {
        self.revision_of(usize::MAX)
    }

    /// The same for the fields up to this index.
    pub fn revision_of(&self, field: usize) -> u64 {
        self.revisions[field.min(self.revisions.len() - 1)]
    }
}

impl Readers {
    pub fn lease(&self) -> Lease {
        let lease = Lease(Immutable::clone(&*self.0));
        immutable::order_handles();
        lease
    }

    /// Whether there is a lease.
    pub fn exist(&self) -> bool {
        (*self.0).is_shared()
    }

    pub fn has_given(&self, lease: &Lease) -> bool {
        lease.0.is_same(&self.0)
    }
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

    /// The indexes with their ids.
    pub fn iter(&self) -> impl Iterator<Item = (Version, &Defined)> {
        self.all.iter().map(|(id, defined)| (*id, defined))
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
