//! A second keyspace, into which a snapshot is loaded while clients use the first (`repl-diskless-load swapdb`).

use super::{Disposal, Keyspace, KeyspaceOptions, Seeded};
use crate::base::slot::SlotSet;

impl Keyspace {
    /// Returns an empty keyspace whose tables fit into this one as they are.
    pub fn new_staging(&self) -> Keyspace {
        let options = KeyspaceOptions { databases: self.databases(), hash_seeds: [0; 4], access: self.access_policy() };
        let mut staging = Keyspace::new(options);
        staging.hasher = Seeded(self.hasher.0.clone());
        staging.snapshot = self.snapshot.without_walk();
        staging.set_clock(self.expiry_time, false);
        staging
    }

    /// Replaces all keys with those of `staging`. This visits no key, and counts no change. WATCH sees both the keys that
    /// go and those that come.
    pub fn swap_in(&mut self, mut staging: Keyspace, disposal: Disposal) {
        let dirty = self.stats.dirty;
        self.flush(None, disposal);
        self.put_slots(staging.take_slots(&SlotSet::full()));
        self.used_databases().into_iter().for_each(|db| self.note_marked(db, None));
        self.stats.dirty = dirty;
        self.new_links.append(&mut staging.new_links);
        self.discard_staging(staging);
    }

    /// Frees the keys and the label indexes of `staging` in the background.
    pub fn discard_staging(&mut self, mut staging: Keyspace) {
        for database in &mut staging.databases {
            self.garbage.dispose_index(database.take_label_index(), Disposal::Background);
            for (_, tables) in database.take_tables() {
                self.garbage.dispose_tables(tables, Disposal::Background);
            }
        }
    }
}

/// Exchanges a keyspace with its staging keyspace. The core's state of packing stays in its place, so that both have their
/// values packed alike.
pub fn exchange_keys(served: &mut Keyspace, staging: &mut Keyspace) {
    std::mem::swap(served, staging);
    std::mem::swap(&mut served.packing, &mut staging.packing);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::{AccessPolicy, Key, LoadedValue, StoredAccess};

    /// A keyspace with the key `old` in database 0, and its staging keyspace with the key `new` in database 1.
    fn old_and_new() -> (Keyspace, Keyspace) {
        let options = KeyspaceOptions { databases: 2, hash_seeds: [1, 2, 3, 4], access: AccessPolicy::Lru };
        let mut keyspace = Keyspace::new(options);
        keyspace.write(0, Key::new(b"old")).set_string(b"1");
        let mut staging = keyspace.new_staging();
        assert!(staging.load(1, Key::new(b"new"), LoadedValue::Integer(2), None, StoredAccess::Unknown));
        (keyspace, staging)
    }

    #[test]
    fn a_swap_replaces_all_keys_and_is_seen_by_watchers_of_new_ones() {
        let (mut keyspace, staging) = old_and_new();
        keyspace.mark(1, b"new");
        keyspace.swap_in(staging, Disposal::Now);
        assert!(keyspace.read(1, Key::new(b"new")).is_some());
        assert_eq!((keyspace.total_len(), keyspace.stats.dirty, keyspace.take_notes().len()), (1, 1, 1));
    }

    #[test]
    fn discarding_leaves_the_keys_as_they_were() {
        let (mut keyspace, staging) = old_and_new();
        keyspace.discard_staging(staging);
        assert!(keyspace.read(0, Key::new(b"old")).is_some());
        assert_eq!(keyspace.total_len(), 1);
    }
}
