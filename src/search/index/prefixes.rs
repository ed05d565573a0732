//! Finds the indexes that want a key.

use crate::base::hash::HashMap;
use crate::search::catalog::Version;
use crate::search::schema::Definition;

/// The prefixes of all indexes. A key costs one look-up for each length that some prefix has.
#[derive(Debug, Default)]
pub struct Prefixes {
    lengths: Vec<usize>,
    indexes: HashMap<Box<[u8]>, Vec<Version>>,
}

impl Prefixes {
    /// Adds the prefixes of an index. One that a shorter one includes is left out, so no index is found twice.
    pub fn add(&mut self, version: Version, definition: &Definition) {
        let all = &definition.prefixes;
        for prefix in
            all.iter().filter(|prefix| !all.iter().any(|other| other.len() < prefix.len() && prefix.starts_with(other)))
        {
            let indexes = self.indexes.entry(prefix.clone()).or_default();
            if !indexes.contains(&version) {
                indexes.push(version);
            }
            if !self.lengths.contains(&prefix.len()) {
                self.lengths.push(prefix.len());
            }
        }
    }

    /// The indexes that have a prefix of this key.
    pub fn indexes_of(&self, key: &[u8]) -> impl Iterator<Item = Version> {
        self.lengths.iter().filter_map(|length| self.indexes.get(key.get(..*length)?)).flatten().copied()
    }
}
