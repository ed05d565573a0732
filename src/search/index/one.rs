//! One index on one core: its definition, its parts, and the documents that it could not take.

use super::garbage::Garbage;
use super::part::Part;
use super::record::{Record, Rejection};
use crate::base::hash::HashSet;
use crate::base::slot::Slot;
use crate::search::document::Documents;
use crate::search::schema::Definition;

/// Beyond so many failed keys, a walk may count one that a write has counted.
const FAILED_KEYS_MAX: usize = 1024;

/// The writes that left a document out of an index, because a field had a value that does not fit its type.
#[derive(Clone, Debug, Default)]
pub struct Failures {
    pub count: u64,
    pub last_reason: String,
    pub last_key: Box<[u8]>,
    pub last_sequence: u64,
}

/// A key whose document must be read again.
#[derive(Clone, Debug)]
pub struct Change {
    pub key: Box<[u8]>,
    pub slot: Slot,
    pub sequence: u64,
}

/// An index, as far as the keys of one core are in it.
#[derive(Debug)]
pub struct Index {
    pub definition: Definition,
    /// By home.
    pub parts: Vec<Option<Box<Part>>>,
    /// By field.
    pub failures: Vec<Failures>,
    /// The walk over the keys that existed before has not ended.
    pub is_building: bool,
    /// Keys that could not be indexed during the walk, so that the walk does not count them again.
    failed_keys: HashSet<Box<[u8]>>,
}

impl Index {
    pub(super) fn new(definition: Definition, homes_count: usize) -> Index {
        let failures = vec![Failures::default(); definition.fields.len()];
        let parts = (0..homes_count).map(|_| None).collect();
        Index { definition, parts, failures, is_building: true, failed_keys: HashSet::default() }
    }

    /// Whether a failure of this key has been counted since the walk began.
    pub(super) fn has_just_failed(&self, key: &[u8]) -> bool {
        self.failed_keys.contains(key)
    }

    pub(super) fn end_building(&mut self) {
        self.is_building = false;
        self.failed_keys = HashSet::default();
    }

    /// The parts with their homes.
    pub fn parts(&self) -> impl Iterator<Item = (usize, &Part)> {
        self.parts.iter().enumerate().filter_map(|(home, part)| Some((home, part.as_deref()?)))
    }

    /// Whether the index has exactly the keys that it should, apart from the queued changes.
    pub fn is_complete(&self) -> bool {
        !self.is_building && self.parts().all(|(_, part)| !part.is_stale())
    }

    /// Makes the document of a key what the key has now. `must_move` is that of [`Part::put`], and `record` a buffer.
    pub(super) fn update(
        &mut self,
        home: usize,
        change: &Change,
        must_move: bool,
        documents: &dyn Documents,
        record: &mut Record,
    ) {
        let Change { key, slot, sequence } = change;
        let mut outcome = Err(Rejection::Unwanted);
        documents.read(key, *slot, self.definition.key_type, &mut |document| {
            outcome = record.read(&self.definition, key, document)
        });
        let Err(rejection) = outcome else {
            let part = self.parts[home].get_or_insert_with(|| Box::new(Part::new(&self.definition)));
            return part.put(&self.definition, (key, *slot), record, *sequence, must_move);
        };
        self.parts[home].iter_mut().for_each(|part| part.remove(key));
        if let Rejection::Invalid(field, last_reason) = rejection {
            if self.is_building && self.failed_keys.len() < FAILED_KEYS_MAX {
                self.failed_keys.insert(key.clone());
            }
            let count = self.failures[field].count + 1;
            self.failures[field] = Failures { count, last_reason, last_key: key.clone(), last_sequence: *sequence };
        }
    }

    /// Gives all documents to `garbage`.
    pub(super) fn clear(&mut self, garbage: &mut Garbage) {
        self.parts.iter_mut().filter_map(Option::take).for_each(|part| part.discard(garbage));
    }
}
