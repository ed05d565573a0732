//! The documents of a segment that have not been removed.

use super::doc_set::{Doc, DocSet};
use crate::base::clock::UnixMillis;

/// Live documents, with the figures of them that queries need.
#[derive(Clone, Debug, Default)]
pub struct Live {
    docs: DocSet,
    count: usize,
    length: f64,
    /// Earlier expiries have been reported, or no document has one.
    earliest_expiry: Option<UnixMillis>,
}

impl Live {
    pub fn docs(&self) -> &DocSet {
        &self.docs
    }

    pub fn count(&self) -> usize {
        self.count
    }

    /// The sum of the weights of the documents' words.
    pub fn length(&self) -> f64 {
        self.length
    }

    /// Adds a document that is not live yet. `length` is the sum of the weights of its words.
    pub(super) fn insert(&mut self, doc: Doc, length: f32) {
        self.docs.insert(doc);
        self.count += 1;
        self.length += f64::from(length);
    }

    /// Removes a live document.
    pub(super) fn remove(&mut self, doc: Doc, length: f32) {
        self.docs.remove(doc);
        self.count -= 1;
        self.length -= f64::from(length);
    }

    /// Adds other documents of the same segment. No document may be in both.
    pub(super) fn unite(&mut self, other: &Live) {
        self.docs.unite(&other.docs);
        self.count += other.count;
        self.length += other.length;
        other.earliest_expiry.into_iter().for_each(|expiry| self.note_expiry(expiry));
    }

    /// Notes that some document has this expiry.
    pub(super) fn note_expiry(&mut self, expiry: UnixMillis) {
        self.earliest_expiry = Some(self.earliest_expiry.map_or(expiry, |earliest| earliest.min(expiry)));
    }

    /// Returns the documents that have expired before `now`, and since the last call. `expiries` are by document.
    pub(super) fn take_expired(&mut self, expiries: &[UnixMillis], now: UnixMillis) -> Vec<Doc> {
        let Some(earliest) = self.earliest_expiry.filter(|earliest| *earliest < now) else { return Vec::new() };
        self.earliest_expiry = expiries.iter().copied().filter(|expiry| *expiry >= now).min();
        let expired = expiries.iter().zip(0..).filter(|(expiry, _)| (earliest..now).contains(*expiry));
        expired.map(|(_, doc)| doc).filter(|doc| self.docs.contains(*doc)).collect()
    }
}
