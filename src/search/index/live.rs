//! The documents of a segment that have not been removed.

use super::doc_set::{Doc, DocSet};

/// Live documents, with the figures of them that queries need.
#[derive(Clone, Debug, Default)]
pub struct Live {
    docs: DocSet,
    count: usize,
    length: f64,
    /// Eviction has removed some of the others.
    pub(super) has_evicted: bool,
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
}
