//! One index of a node: its documents, and those that it could not take.

use super::delivery::{Cause, Extract};
use super::garbage::Garbage;
use super::part::Part;
use super::record::Rejection;
use super::sizes::Sizes;
use crate::base::hash::HashSet;
use crate::search::catalog::Defined;

/// Beyond so many failed keys, a walk may count one that a write has counted.
const FAILED_KEYS_MAX: usize = 1024;
/// The most effort that a write spends on merging.
const PAID_EFFORT_MAX: usize = 8192;

/// The writes that left a document out of an index, because a field had a value that does not fit its type.
#[derive(Clone, Debug, Default)]
pub struct Failures {
    pub count: u64,
    pub last_reason: String,
    pub last_key: Box<[u8]>,
    pub last_sequence: u64,
}

/// An index with the keys of all cores.
#[derive(Debug)]
pub struct Index {
    pub defined: Defined,
    /// `None` without documents.
    pub part: Option<Box<Part>>,
    /// By field.
    pub failures: Vec<Failures>,
    /// Keys that could not be indexed during the walk, so that the walk does not count them again.
    failed_keys: HashSet<Box<[u8]>>,
    /// The walks have brought all keys. Vectors are linked only then, so that a file can give the links of all.
    pub is_built: bool,
    /// The index is in the list of those with upkeep.
    pub is_listed: bool,
    /// What the sum of all indexes' waste has of this one.
    pub counted_waste_bytes: usize,
}

impl Index {
    pub fn new(defined: Defined) -> Index {
        Index {
            failures: vec![Failures::default(); defined.definition.fields.len()],
            defined,
            part: None,
            failed_keys: HashSet::default(),
            is_built: false,
            is_listed: false,
            counted_waste_bytes: 0,
        }
    }

    /// Takes a definition with more fields. The documents stay, and the walk counts the failures again.
    pub fn extend(&mut self, defined: Defined) {
        self.part.iter_mut().for_each(|part| part.add_fields(&defined.definition));
        let Index { is_listed, counted_waste_bytes, .. } = *self;
        *self = Index { part: self.part.take(), is_listed, counted_waste_bytes, ..Index::new(defined) };
    }

    /// Visits all segments.
    pub fn sizes(&self) -> Sizes {
        let mut sizes = self.part.as_ref().map_or_else(Sizes::default, |part| part.sizes());
        sizes.docs_bytes += size_of::<Index>() + size_of_val(&self.failures[..]);
        sizes
    }

    /// As [`Part::update`]. Returns true if it has counted a failure.
    pub fn update(&mut self, extract: &Extract, sequence: u64, garbage: &mut Garbage) -> bool {
        let definition = &self.defined.definition;
        if extract.outcome.is_ok() {
            self.part.get_or_insert_with(|| Box::new(Part::new(definition)));
        }
        if let Some(part) = &mut self.part {
            part.update(definition, extract, sequence);
            // Each write pays for the merging that it causes, so that no load outgrows it.
            let effort = if cfg!(test) { 24 } else { PAID_EFFORT_MAX.min(32 + part.doc_bytes() / 2) };
            part.merge_some(definition, effort, garbage);
            garbage.free_some();
        }
        self.note_rejection(extract, sequence)
    }

    /// The field whose vectors upkeep should work on. Removed ones come first, because eviction counts them as freed.
    pub fn busy_field(&self) -> Option<usize> {
        let part = self.part.as_ref()?;
        let to_link = || part.graphs().find(|(_, it, file)| self.is_built && it.index.has_work() && !file.is_awaited());
        part.graphs().find(|(_, vectors, _)| vectors.index.has_waste()).or_else(to_link).map(|(field, ..)| field)
    }

    /// Whether upkeep can take a step now.
    pub fn has_upkeep(&self) -> bool {
        self.part.as_ref().is_some_and(|part| part.wants_merge() || part.docs_count() == 0)
            || self.busy_field().is_some()
    }

    /// Returns true if the extract counts as a failure.
    fn note_rejection(&mut self, Extract { key, cause, outcome, .. }: &Extract, last_sequence: u64) -> bool {
        let Err(Rejection::Invalid(field, reason)) = outcome else { return false };
        match cause {
            Cause::Walk if self.failed_keys.contains(key) => return false,
            _ if self.is_built => self.failed_keys = HashSet::default(),
            _ if self.failed_keys.len() < FAILED_KEYS_MAX => _ = self.failed_keys.insert(key.clone()),
            _ => {}
        }
        let count = self.failures[*field].count + 1;
        self.failures[*field] = Failures { count, last_reason: reason.clone(), last_key: key.clone(), last_sequence };
        true
    }
}
