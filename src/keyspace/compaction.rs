//! Moves the arrays of buckets out of the allocator's pages that are nearly empty.
//!
//! Keys spread evenly, so all buckets grow through the same sizes at about the same time. The few that lag behind keep
//! all pages of the smaller sizes resident: a tenth of the memory of small keys.

use super::Keyspace;
use crate::base::account::Account;

/// A round begins when the number of keys has changed by this fraction since the last one began.
const CHANGE_DIVISOR: u64 = 64;
/// A smaller change than this many keys begins no round.
const LEAST_CHANGE_KEYS: u64 = 4096;

/// The state of the rounds through all buckets.
#[derive(Default)]
pub(super) struct Compaction {
    /// The number of keys when the last round began.
    keys_count: u64,
    /// The next database, slot and bucket. `None` between rounds.
    cursor: Option<(usize, usize, usize)>,
}

impl Keyspace {
    /// Begins a round if none is under way and the number of keys has changed enough.
    pub fn begin_compaction(&mut self) {
        let keys_count: u64 = self.databases.iter().map(|database| database.len()).sum();
        let change = keys_count.abs_diff(self.compaction.keys_count);
        if !self.is_compacting() && change >= LEAST_CHANGE_KEYS.max(keys_count / CHANGE_DIVISOR) {
            self.compaction = Compaction { keys_count, cursor: Some((0, 0, 0)) };
        }
    }

    /// Whether a round is under way.
    #[inline]
    pub fn is_compacting(&self) -> bool {
        self.compaction.cursor.is_some()
    }

    /// Looks at up to `budget` buckets of the round. `is_sparse` gets the address of each array, which is a live
    /// allocation. If it returns true, the array is allocated anew.
    pub fn compact_some(&mut self, mut budget: usize, is_sparse: &mut dyn FnMut(*const u8) -> bool) {
        let _scope = Account::Data.enter();
        let Some((mut db, mut slot, mut bucket)) = self.compaction.cursor.take() else { return };
        while let Some(database) = self.databases.get_mut(db) {
            let Some(next) = database.next_occupied(slot) else {
                (db, slot, bucket) = (db + 1, 0, 0);
                continue;
            };
            let buckets = database.table_mut(next).map_or(&mut [][..], |table| table.buckets_mut());
            for (index, each) in buckets.iter_mut().enumerate().skip(if next == slot { bucket } else { 0 }) {
                let Some(rest) = budget.checked_sub(1) else {
                    self.compaction.cursor = Some((db, next, index));
                    return;
                };
                budget = rest;
                each.move_array_if(&mut *is_sparse);
            }
            (slot, bucket) = (next + 1, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::model_tests::{check, keyspace};
    use super::super::{Key, Keyspace};

    /// The number of arrays that ten slices move if all are picked.
    fn moved(keyspace: &mut Keyspace, budget: usize) -> usize {
        let mut moved = 0;
        for _ in 0..10 {
            let before = moved;
            keyspace.begin_compaction();
            keyspace.compact_some(budget, &mut |_| {
                moved += 1;
                true
            });
            assert!(moved - before <= budget);
        }
        moved
    }

    #[test]
    fn growth_begins_one_round_that_moves_each_array_once_and_keeps_all_keys() {
        let mut keyspace = keyspace(2);
        let names: Vec<String> = (0..3000).map(|number| format!("{{{}}}{number}", number % 3)).collect();
        let keys = || names.iter().map(|name| Key::new(name.as_bytes()));
        for db in 0..2 {
            assert_eq!(moved(&mut keyspace, 20), 0, "too few keys for a round");
            keys().for_each(|key| keyspace.write(db, key).set_integer(1));
        }
        let tables = keyspace.databases.iter().flat_map(|database| (0..16384).filter_map(|slot| database.table(slot)));
        let arrays = tables.flat_map(|table| table.buckets()).filter(|bucket| bucket.len() > 0).count();
        assert_eq!((moved(&mut keyspace, 20), moved(&mut keyspace, 20)), (arrays, 0));
        check(&keyspace);
        assert!((0..2).all(|db| keys().all(|key| keyspace.peek(db, key).is_some())));
    }
}
