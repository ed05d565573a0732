//! The work on an index that any core can do. A task reads only values that nobody changes, and core 0 publishes its result.

use std::collections::VecDeque;

use super::delivery::Extract;
use super::merge::{MERGE_EFFORT, Merge};
use super::segment::{DocFacts, Segment};
use super::workers::Ticket;
use crate::base::account::Account;
use crate::base::core_id::CoreId;
use crate::base::immutable::Immutable;
use crate::base::shared_number::SharedNumber;
use crate::search::catalog::Version;
use crate::search::schema::Definition;
use crate::search::vectors::LinkSearch;

/// Work on its way to a core, or back.
#[derive(Debug)]
pub struct IndexTask {
    pub(super) index: Version,
    pub(super) ticket: Ticket,
    /// The worker.
    pub core: CoreId,
    /// Shows core 0 that the worker gets on.
    pub(super) steps_count: SharedNumber,
    pub(super) work: Work,
}

/// The kinds of work.
#[derive(Debug)]
pub enum Work {
    Segment(SegmentBuild),
    Merge(Box<Merge>),
    /// For the vector field with this index.
    Links(usize, LinkSearch),
}

/// Splits the texts of a batch into words, and puts its documents into new segments, which is mostly one. They get their ids and sequence numbers later.
#[derive(Debug)]
pub struct SegmentBuild {
    definition: Immutable<Definition>,
    extracts: VecDeque<Immutable<Extract>>,
    pub segments: Vec<Segment>,
}

impl IndexTask {
    /// Takes a step: one document, a few hundred terms, or a part of the search for one vector. Returns true if the task has ended.
    pub fn step(&mut self) -> bool {
        let _scope = Account::Data.enter();
        self.steps_count.increment();
        match &mut self.work {
            Work::Segment(build) => build.step(),
            Work::Merge(merge) => merge.advance(&mut { MERGE_EFFORT }),
            Work::Links(_, search) => search.step(),
        }
    }

    /// Whether writers or queries wait for such work. Nobody waits for the links of a vector.
    pub fn is_urgent(&self) -> bool {
        !matches!(self.work, Work::Links(..))
    }
}

impl SegmentBuild {
    pub fn new(definition: &Immutable<Definition>, extracts: VecDeque<Immutable<Extract>>) -> SegmentBuild {
        SegmentBuild { segments: Vec::new(), definition: definition.clone(), extracts }
    }

    fn step(&mut self) -> bool {
        let Some(extract) = self.extracts.pop_front() else { return true };
        if self.segments.last().is_none_or(|last| last.fill() >= 1.0) {
            self.segments.push(Segment::new(&self.definition));
        }
        let segment = self.segments.last_mut().expect("a segment has room");
        let record = extract.outcome.as_ref().expect("a batch has only documents with values");
        let facts = DocFacts { sequence: segment.len() as u64, fingerprint: extract.fingerprint };
        segment.add(&self.definition, (&extract.key, extract.slot, 0), facts, record);
        if self.extracts.is_empty() || segment.fill() >= 1.0 {
            segment.shrink();
        }
        false
    }
}
