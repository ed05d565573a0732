//! The old state of a large string that writes change in place.
//!
//! The snapshot's copy has the same buffer as the key. Before a write, it saves the pages that will change, and lets go of the
//! buffer for that moment. So a write costs one page, and never the string.

use std::collections::BTreeMap;
use std::ops::Range;

const PAGE_BYTES: usize = if cfg!(test) { 16 } else { 4 << 10 };

/// The pages of a string as they were at the cut, as far as they have changed since. Empty for any other value.
#[derive(Debug, Default)]
pub struct OldPages(BTreeMap<usize, Box<[u8]>>);

impl OldPages {
    /// Stands for a value that has not changed.
    pub const NONE: &OldPages = &OldPages(BTreeMap::new());

    /// Saves what `string` has of this range, unless an older state is known.
    pub(super) fn save(&mut self, string: &[u8], range: Range<usize>) {
        let end = range.end.min(string.len());
        for number in (range.start / PAGE_BYTES..end.div_ceil(PAGE_BYTES)).filter(|_| range.start < end) {
            let page = &string[number * PAGE_BYTES..];
            self.0.entry(number).or_insert_with(|| page[..page.len().min(PAGE_BYTES)].into());
        }
    }

    /// Appends this range of the old string to `out`. `string` has its old length, and is its present state.
    pub fn read(&self, string: &[u8], range: Range<usize>, out: &mut Vec<u8>) {
        let begin = out.len();
        out.extend_from_slice(&string[range.clone()]);
        for (number, page) in self.0.range(range.start / PAGE_BYTES..range.end.div_ceil(PAGE_BYTES)) {
            let offset = number * PAGE_BYTES;
            let (from, to) = (offset.max(range.start), range.end.min(offset + page.len()));
            out[begin + from - range.start..][..to - from].copy_from_slice(&page[from - offset..to - offset]);
        }
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        (self.0.len() * PAGE_BYTES) as u64
    }
}
