//! The keys that have been written, and wait to be indexed.

use std::collections::VecDeque;

use super::doc_set::Doc;
use super::segment::Segment;
use crate::base::hash::HashSet;
use crate::base::slot::{Slot, SlotSet};

/// From this length on, the queue takes each key only once. A script may write a few large documents very often.
const LONG_QUEUE: usize = 1024;
/// With more queued changes, writers are slowed down. A query waits for all of them.
const BEHIND_CHANGES: usize = 4096;

/// A key whose document must be read again.
#[derive(Clone, Debug)]
pub struct Change {
    pub key: Box<[u8]>,
    pub slot: Slot,
    pub sequence: u64,
}

/// Changes, the oldest first.
#[derive(Debug, Default)]
pub struct Queue {
    changes: VecDeque<Change>,
    /// Some of their keys: those that came when the queue was long.
    keys: HashSet<Box<[u8]>>,
    /// How many changes have ever entered the queue.
    entered_count: u64,
}

impl Change {
    /// The change that looks again at the key of a document.
    pub fn of(segment: &Segment, doc: Doc) -> Change {
        Change { key: segment.key(doc).into(), slot: segment.slot(doc), sequence: segment.facts(doc).sequence }
    }
}

impl Queue {
    pub fn count(&self) -> usize {
        self.changes.len()
    }

    /// How many changes have ever entered the queue.
    pub fn entered_count(&self) -> u64 {
        self.entered_count
    }

    /// How many changes have ever left the queue.
    pub fn left_count(&self) -> u64 {
        self.entered_count - self.changes.len() as u64
    }

    /// Whether so many changes are queued that their writers must be slowed down.
    #[inline]
    pub fn is_behind(&self) -> bool {
        self.changes.len() > BEHIND_CHANGES
    }

    /// Returns false if this key is known to be queued. Otherwise the caller must push its change.
    pub fn admits(&mut self, key: &[u8]) -> bool {
        let is_last = self.changes.back().is_some_and(|last| *last.key == *key);
        !is_last && (self.changes.len() < LONG_QUEUE || self.keys.insert(key.into()))
    }

    pub fn push(&mut self, change: Change) {
        self.changes.push_back(change);
        self.entered_count += 1;
    }

    pub fn pop(&mut self) -> Option<Change> {
        let change = self.changes.pop_front()?;
        if !self.keys.is_empty() {
            self.keys.remove(&change.key);
        }
        if self.changes.is_empty() {
            self.changes.shrink_to(LONG_QUEUE);
            self.keys.shrink_to_fit();
        }
        Some(change)
    }

    /// Takes out the changes of these slots.
    pub fn take_slots(&mut self, slots: &SlotSet) -> Vec<Change> {
        let (taken, others): (Vec<_>, Vec<_>) = self.changes.drain(..).partition(|change| slots.contains(change.slot));
        self.changes = others.into();
        self.keys.clear();
        taken
    }

    pub fn clear(&mut self) {
        self.changes.clear();
        self.keys.clear();
    }
}
