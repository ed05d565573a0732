//! Copies the live documents of neighboring segments into one, in steps. It reads no key, and keeps the order.
//!
//! A segment that a view has takes no more documents, so queries beside writers leave many small ones, and so do batches. These
//! are merged when that doubles the largest of them. A segment with many removed documents is merged by itself.

use std::ops::Range;

use super::dictionary::TermCopy;
use super::doc_set::Doc;
use super::live::Live;
use super::segment::{DOCS_MAX, Fill, Segment};
use super::view::Member;
use crate::base::account::PendingData;
use crate::search::schema::Definition;

/// The effort of one step of merging.
pub const MERGE_EFFORT: usize = if cfg!(test) { 24 } else { 512 };
/// How many small segments one merge takes. It takes one less than the minimum if another would not fit.
const MERGED_MIN: usize = 4;
const MERGED_MAX: usize = 32;
/// Removals from a last segment with fewer documents are not worth a merge.
const SPARSE_DOCS_MIN: usize = DOCS_MAX / 32;

/// A merge that is under way.
#[derive(Debug)]
pub struct Merge {
    /// As they were at its beginning.
    pub sources: Vec<Member>,
    /// For the sources that it has begun, and their documents so far: the new number, unless the document is left out.
    pub numbers: Vec<Vec<Option<Doc>>>,
    pub target: Segment,
    pub live: Live,
    /// The field of the last of these sources whose terms are being copied.
    field: usize,
    terms: TermCopy,
    /// What the merge has allocated. Its vectors grow by doubling, so no estimate from the sources would do.
    allocated: PendingData,
}

/// Whether a segment has so many removed documents that it should be merged. Eviction asks for that sooner, because each
/// byte that they keep costs other keys their place.
pub fn is_sparse(Member { segment, live, .. }: &Member, is_last: bool) -> bool {
    match live.has_evicted {
        true => 4 * live.count() <= 3 * segment.len(),
        false => 2 * live.count() < segment.len() && !(is_last && segment.len() < SPARSE_DOCS_MIN),
    }
}

/// The indexes of the members that should be merged next. Those that are being merged are left out.
pub fn choose(members: &[Member], is_merging: impl Fn(&Member) -> bool) -> Option<Range<usize>> {
    let fill_of = |it: &Member| {
        let (Fill { size, words }, live_share) = (it.segment.fills(), it.live.count() as f64 / it.segment.len() as f64);
        (!is_merging(it)).then_some(Fill { size: size * live_share, words: words * live_share })
    };
    let fills: Vec<Option<Fill>> = members.iter().map(fill_of).collect();
    let run_from = |start: usize| {
        let (mut sum, mut largest, mut best) = (Fill::default(), 0.0, None);
        for (count, fill) in (1..=MERGED_MAX).zip(fills[start..].iter().map_while(|fill| *fill)) {
            sum = sum.with(fill);
            largest = fill.size.max(largest);
            let is_enough = count >= MERGED_MIN || count + 1 == MERGED_MIN && sum.with(fill).total() > 1.0;
            if sum.total() > 1.0 {
                break;
            } else if is_enough && 2.0 * largest <= sum.size {
                best = Some(start..start + count);
            }
        }
        best
    };
    let sparse =
        || (0..members.len()).find(|at| fills[*at].is_some() && is_sparse(&members[*at], at + 1 == members.len()));
    (0..members.len()).find_map(run_from).or_else(|| sparse().map(|at| at..at + 1))
}

impl Merge {
    pub fn new(sources: &[Member], definition: &Definition) -> Merge {
        Merge {
            sources: sources.to_vec(),
            numbers: vec![Vec::new()],
            target: Segment::new(definition),
            live: Live::default(),
            field: 0,
            terms: TermCopy::default(),
            allocated: PendingData::default(),
        }
    }

    /// Goes on, and takes 1 off `effort` for about each value or term. Returns true when the target is complete.
    pub fn advance(&mut self, effort: &mut usize) -> bool {
        let mut allocated = std::mem::take(&mut self.allocated);
        let is_complete = allocated.build(|| self.copy_some(effort));
        self.allocated = allocated;
        is_complete
    }

    fn copy_some(&mut self, effort: &mut usize) -> bool {
        while let Some(Member { segment, live, .. }) = self.sources.get(self.numbers.len() - 1) {
            let numbers = self.numbers.last_mut().expect("a source has been begun");
            let mut spent = 1;
            if *effort == 0 {
                return false;
            } else if live.count() == 0 || self.field == segment.fields_count() {
                self.numbers.push(Vec::new());
                self.field = 0;
            } else if numbers.len() < segment.len() {
                let doc = numbers.len() as Doc;
                let new = live.docs().contains(doc).then(|| self.target.copy_doc(segment, doc));
                new.into_iter().for_each(|new| self.live.insert(new, segment.weights(doc).length));
                numbers.push(new);
                spent += segment.fields_count() / 4;
            } else if let Some((target, source)) =
                self.target.dictionary_mut(self.field).zip(segment.dictionary(self.field))
                && let Some(cost) = self.terms.step(target, source, numbers)
            {
                spent = cost;
            } else {
                self.field += 1;
                self.terms = TermCopy::default();
            }
            *effort = effort.saturating_sub(spent);
        }
        self.target.shrink();
        true
    }
}
