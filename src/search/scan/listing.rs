//! A pass over all documents of a view, which counts or deletes them.

use super::Data;
use super::fetch::{BATCH_KEYS_MAX, Wanted};
use super::reading::Reading;
use crate::search::index::DocSet;
use crate::search::rows::Row;

/// The state of the pass.
#[derive(Debug, Default)]
pub struct Listing {
    begun_count: usize,
    /// The documents of the last of these members that are still to be deleted.
    doomed: DocSet,
    pub docs_count: usize,
}

impl Listing {
    /// Takes a step. Returns true at the end.
    pub fn step(&mut self, deletes: bool, data: &mut Data<'_>) -> bool {
        if data.fetching.is_due(1) {
            // Whether the key was still here or not, another node may have it by now.
            if let Some((Wanted { slot, row, .. }, verdict)) = data.fetching.next(|| Reading::Delete) {
                data.accepts(verdict, &row.key, slot);
            }
        } else if deletes && !self.doomed.is_empty() {
            let segment = data.view.segment(self.begun_count - 1);
            for doc in self.doomed.take_first(BATCH_KEYS_MAX).iter() {
                let row = Row { key: segment.key(doc).into(), ..Row::default() };
                data.fetching.add(Wanted { tag: 0, slot: segment.slot(doc), row });
            }
        } else {
            let Some(member) = data.view.contents.members.get(self.begun_count) else { return true };
            self.begun_count += 1;
            self.doomed = member.live.docs().clone();
            data.scope.iter_mut().for_each(|scope| scope.narrow(&member.segment, &mut self.doomed));
            self.docs_count += self.doomed.count();
        }
        false
    }
}
