//! One index of a node: its documents, its backlog, and the documents that it could not take.

use super::backlog::Backlog;
use super::delivery::{Cause, Extract};
use super::garbage::Garbage;
use super::part::{Means, Part};
use super::record::Rejection;
use super::schedule::Line;
use super::segment::{DocId, Segment};
use super::sizes::Sizes;
use crate::base::clock::UnixMillis;
use crate::base::hash::HashSet;
use crate::base::slot::SlotSet;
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
    pub backlog: Backlog,
    pub line: Line,
    /// The position in the backlog before which the walks have brought all keys.
    walked_end: Option<u64>,
    /// The id at which the removal of dropped slots goes on.
    next_swept: DocId,
    /// It has more documents which had expired at this time than a claim could remove.
    pub expiring: Option<UnixMillis>,
    /// Earlier cuts lack keys that must be read again, because a field has expired.
    pub first_exact_cut: u64,
    /// The index is in the list of those with upkeep.
    pub is_listed: bool,
    /// What the sum of all indexes' waste has of this one.
    pub counted_waste_bytes: usize,
    /// The same for the costs of the backlogs.
    pub counted_cost: usize,
}

impl Index {
    pub fn new(defined: Defined) -> Index {
        Index {
            failures: vec![Failures::default(); defined.definition.fields.len()],
            defined,
            part: None,
            failed_keys: HashSet::default(),
            backlog: Backlog::default(),
            line: Line::None,
            walked_end: None,
            next_swept: 0,
            expiring: None,
            first_exact_cut: 0,
            is_listed: false,
            counted_waste_bytes: 0,
            counted_cost: 0,
        }
    }

    /// Takes a definition with more fields. The documents stay, and the walk counts the failures again.
    pub fn extend(&mut self, defined: Defined) {
        self.part.iter_mut().for_each(|part| part.add_fields(&defined.definition));
        self.failures = vec![Failures::default(); defined.definition.fields.len()];
        self.failed_keys = HashSet::default();
        self.walked_end = None;
        self.defined = defined;
    }

    /// Whether the index or its backlog has all keys that existed before it.
    pub fn is_walked(&self) -> bool {
        self.walked_end.is_some()
    }

    /// Returns true if that has changed.
    pub fn set_walked(&mut self, is_walked: bool) -> bool {
        let has_changed = is_walked != self.is_walked();
        self.walked_end = is_walked.then(|| self.walked_end.unwrap_or(self.backlog.end()));
        has_changed
    }

    /// Whether the index itself has those keys. Vectors are linked only then, so that a file can give the links of all.
    pub fn is_built(&self) -> bool {
        self.walked_end.is_some_and(|end| end <= self.backlog.applied())
    }

    /// Whether a query waits for it.
    pub fn is_awaited(&self) -> bool {
        self.expiring.is_some() || self.backlog.is_awaited()
    }

    /// Whether nothing changes it before the next write or expiry.
    pub fn is_at_rest(&self) -> bool {
        self.backlog.is_empty()
            && self.expiring.is_none()
            && self.part.as_ref().is_none_or(|part| !part.is_empty() && part.is_at_rest())
    }

    /// The bytes that will be freed without further removals of keys, about.
    pub fn waste_bytes(&self) -> usize {
        self.part.as_ref().map_or(0, |part| part.waste_bytes() + self.backlog.evictions_count() * part.doc_bytes())
    }

    /// Visits all segments.
    pub fn sizes(&self) -> Sizes {
        let mut sizes = self.part.as_ref().map_or_else(Sizes::default, |part| part.sizes());
        sizes.docs_bytes += size_of::<Index>() + size_of_val(&self.failures[..]);
        sizes
    }

    /// As [`Part::add_segment`].
    pub fn add_segment(&mut self, segment: Segment, first_sequence: u64) {
        let part = self.part.get_or_insert_with(|| Box::new(Part::new(&self.defined.definition)));
        part.add_segment(segment, first_sequence);
    }

    /// Removes some documents of these slots. Returns false if none is left.
    pub fn sweep_some(&mut self, slots: &SlotSet, garbage: &mut Garbage) -> bool {
        let first = std::mem::take(&mut self.next_swept);
        let has_only_those =
            |part: &mut Box<Part>| part.contents.slots.without(slots).is_empty() && !part.has_arriving();
        self.part.take_if(has_only_those).into_iter().for_each(|part| part.discard(garbage));
        let part = self.part.as_mut().filter(|part| part.contents.slots.overlaps(slots));
        part.and_then(|part| part.sweep(slots, first)).map(|next| self.next_swept = next).is_some()
    }

    /// As [`Part::update`]. Returns true if it has counted a failure.
    pub fn update(&mut self, extract: &Extract, sequence: u64, may_be_built: bool, means: &mut Means<'_>) -> bool {
        let definition = &self.defined.definition;
        if extract.outcome.is_ok() {
            self.part.get_or_insert_with(|| Box::new(Part::new(definition)));
        }
        if let Some(part) = &mut self.part {
            part.update(definition, extract, sequence, may_be_built);
            self.defined.gauge.set_doc_bytes(part.doc_bytes());
            // Each write pays for the merging that it causes, so that no load outgrows it.
            let effort = if cfg!(test) { 24 } else { PAID_EFFORT_MAX.min(32 + part.doc_bytes() / 2) };
            part.merge_some(definition, effort, means);
            means.garbage.free_some();
        }
        self.note_rejection(extract, sequence)
    }

    /// The field whose vectors upkeep should work on. Removed ones come first, because eviction counts them as freed.
    pub fn busy_field(&self) -> Option<usize> {
        let part = self.part.as_ref()?;
        let graphs = || part.graphs().filter(|(_, vectors, _)| !vectors.index.awaits_links());
        let to_link = || graphs().find(|(_, it, file)| self.is_built() && it.index.has_work() && !file.is_awaited());
        graphs().find(|(_, vectors, _)| vectors.index.has_waste()).or_else(to_link).map(|(field, ..)| field)
    }

    /// Whether upkeep can take a step now.
    pub fn has_upkeep(&self) -> bool {
        self.part.as_ref().is_some_and(|part| part.wants_merge() || part.is_empty()) || self.busy_field().is_some()
    }

    /// Returns true if the extract counts as a failure.
    fn note_rejection(&mut self, Extract { key, cause, outcome, .. }: &Extract, last_sequence: u64) -> bool {
        let Err(Rejection::Invalid(field, reason)) = outcome else { return false };
        match cause {
            Cause::Walk if self.failed_keys.contains(key) => return false,
            _ if self.is_built() => self.failed_keys = HashSet::default(),
            _ if self.failed_keys.len() < FAILED_KEYS_MAX => _ = self.failed_keys.insert(key.clone()),
            _ => {}
        }
        let count = self.failures[*field].count + 1;
        self.failures[*field] = Failures { count, last_reason: reason.clone(), last_key: key.clone(), last_sequence };
        true
    }
}
