//! Which keys may share parts with the copies of a snapshot.

use crate::base::hash::HashMap;

/// The keys of the copies that are not freed yet. A key is named by its bytes and by its database's number at the snapshot point.
#[derive(Default)]
pub(super) struct CopiedKeys {
    /// Whether each value has left its key, as in RENAME.
    by_database: HashMap<usize, HashMap<Box<[u8]>, bool>>,
    count: usize,
    /// How many have left their keys. Any key may have such a value now.
    moved_count: usize,
}

impl CopiedKeys {
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Whether a write to this key could change what a copy shares.
    pub fn may_include(&self, db: usize, key: &[u8]) -> bool {
        self.moved_count > 0 || self.by_database.get(&db).is_some_and(|keys| keys.contains_key(key))
    }

    /// A snapshot copies each key at most once.
    pub fn insert(&mut self, db: usize, key: &[u8]) {
        self.count += usize::from(self.by_database.entry(db).or_default().insert(key.into(), false).is_none());
    }

    /// The value of this key is about to get another key. It need not have a copy.
    pub fn note_move(&mut self, db: usize, key: &[u8]) {
        if let Some(has_moved) = self.by_database.get_mut(&db).and_then(|keys| keys.get_mut(key)) {
            self.moved_count += usize::from(!std::mem::replace(has_moved, true));
        }
    }

    /// The copy of this key shares nothing any more.
    pub fn remove(&mut self, db: usize, key: &[u8]) {
        if let Some(has_moved) = self.by_database.get_mut(&db).and_then(|keys| keys.remove(key)) {
            self.count -= 1;
            self.moved_count -= usize::from(has_moved);
        }
    }
}
