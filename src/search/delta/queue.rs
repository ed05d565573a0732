//! What has happened to the documents of one core, and has not been delivered yet.

use std::collections::VecDeque;

use crate::base::hash::HashSet;
use crate::base::slot::{Slot, SlotSet};
use crate::base::timestamp::Timestamp;

/// From this length on, the queue takes each key only once. A script may write a few large documents very often.
const LONG_QUEUE: usize = 1024;

/// One item of the queue.
#[derive(Debug)]
pub enum Change {
    /// `evicted_bytes` is what the indexes will free, if the key was evicted.
    Written {
        key: Box<[u8]>,
        slot: Slot,
        place: Timestamp,
        evicted_bytes: Option<usize>,
    },
    /// The walk has found a key for the indexes from this revision of the catalog on.
    Walked {
        key: Box<[u8]>,
        slot: Slot,
        first_revision: u64,
    },
    /// These two are as in `News`.
    Dropped(Box<SlotSet>),
    Built(u64),
}

/// Changes, the oldest first.
#[derive(Debug, Default)]
pub struct Queue {
    changes: VecDeque<Change>,
    /// So many of the first ones stand for no later change.
    closed_count: usize,
    /// Some keys of the others: those that came when the queue was long.
    keys: HashSet<Box<[u8]>>,
    /// The sum over all changes.
    evicted_bytes: usize,
    /// How many of them come from the walk.
    walked_count: usize,
}

impl Change {
    pub fn evicted_bytes(&self) -> usize {
        if let Change::Written { evicted_bytes: Some(bytes), .. } = self { *bytes } else { 0 }
    }
}

impl Queue {
    #[inline]
    pub fn count(&self) -> usize {
        self.changes.len()
    }

    pub fn evicted_bytes(&self) -> usize {
        self.evicted_bytes
    }

    pub fn walked_count(&self) -> usize {
        self.walked_count
    }

    /// Whether the last change is of this key, and stands for a later one too.
    pub fn ends_with(&self, key: &[u8]) -> bool {
        self.changes.len() > self.closed_count
            && matches!(self.changes.back(), Some(Change::Written { key: last, .. }) if **last == *key)
    }

    /// Queues a key, unless it is known to be queued. Returns whether the queue has grown.
    pub fn push_key(&mut self, key: &[u8], slot: Slot, place: Timestamp) -> bool {
        let is_new = !self.ends_with(key) && (self.changes.len() < LONG_QUEUE || self.keys.insert(key.into()));
        self.changes.extend(is_new.then(|| Change::Written { key: key.into(), slot, place, evicted_bytes: None }));
        is_new
    }

    /// Notes that the last change was an eviction, if it is of this key.
    pub fn mark_evicted(&mut self, key: &[u8], bytes: usize) {
        if let Some(Change::Written { key: last, evicted_bytes: mark @ None, .. }) = self.last_open()
            && **last == *key
        {
            *mark = Some(bytes);
            self.evicted_bytes += bytes;
        }
    }

    pub fn push(&mut self, change: Change) {
        if let Change::Dropped(slots) = &change {
            if slots.is_empty() {
                return;
            }
            if let Some(Change::Dropped(earlier)) = self.last_open() {
                return **earlier = earlier.with(slots);
            }
            self.close();
        }
        self.evicted_bytes += change.evicted_bytes();
        self.walked_count += usize::from(matches!(change, Change::Walked { .. }));
        self.changes.push_back(change);
    }

    /// Lets no queued change stand for a later one.
    pub fn close(&mut self) {
        self.closed_count = self.changes.len();
        self.keys.clear();
    }

    pub fn pop(&mut self) -> Option<Change> {
        let change = self.changes.pop_front()?;
        self.closed_count = self.closed_count.saturating_sub(1);
        self.evicted_bytes -= change.evicted_bytes();
        self.walked_count -= usize::from(matches!(change, Change::Walked { .. }));
        if let Change::Written { key, .. } = &change
            && !self.keys.is_empty()
        {
            self.keys.remove(key);
        }
        if self.changes.is_empty() {
            self.changes.shrink_to(LONG_QUEUE / 4);
            self.keys.shrink_to_fit();
        }
        Some(change)
    }

    /// Takes out the changes of these slots.
    pub fn take_slots(&mut self, slots: &SlotSet) -> Vec<Change> {
        let mut taken = Vec::new();
        for change in std::mem::take(self).changes {
            match change {
                Change::Written { slot, .. } | Change::Walked { slot, .. } if slots.contains(slot) => {
                    taken.push(change)
                }
                Change::Dropped(all) => {
                    taken.push(Change::Dropped(Box::new(all.common(slots))));
                    self.push(Change::Dropped(Box::new(all.without(slots))));
                }
                change => self.push(change),
            }
        }
        taken
    }

    fn last_open(&mut self) -> Option<&mut Change> {
        self.changes.range_mut(self.closed_count..).next_back()
    }
}
