//! Searches for several keys at once, before the commands that use them run.
//!
//! The CPU then waits for the memory of all these keys at the same time. The commands need not search again: they get the
//! place where their key was seen. That place is a guess, because earlier commands may have changed the table, and so each
//! lookup compares the key there.

use std::cell::Cell;

use super::entry::EntryRef;
use super::table::{EntryPlace, KeyHash, SlotTable, tag_of};
use super::{Key, Keyspace};
use crate::base::vectors::prefetch;

/// Most keys that one call of [`Keyspace::prefetch`] handles.
pub const PREFETCH_MAX_KEYS: usize = 32;

/// Where a key was seen. The address of its bytes in the request tells it from the other keys.
#[derive(Clone, Copy)]
struct Guess {
    key_address: usize,
    place: EntryPlace,
}

/// Follows the last guess.
const END: Guess = Guess { key_address: usize::MAX, place: EntryPlace::FIRST };

/// The guesses of the last prefetch, in the order of its keys.
pub(super) struct Prefetched {
    guesses: [Cell<Guess>; PREFETCH_MAX_KEYS],
    /// The index of the first guess that has not been taken.
    next: Cell<usize>,
}

impl Default for Prefetched {
    fn default() -> Prefetched {
        Prefetched { guesses: [const { Cell::new(END) }; PREFETCH_MAX_KEYS], next: Cell::new(0) }
    }
}

impl Prefetched {
    /// The place and the entry of a key in its table, if there is a guess for it, and that is right.
    #[inline(always)]
    pub fn find<'t>(&self, table: &'t SlotTable, key: &[u8]) -> Option<(EntryPlace, EntryRef<'t>)> {
        let place = self.take(key)?;
        Some((place, table.entry_with_key(place, key)?))
    }

    /// Takes the guess for a key, if there is one. The requests of a pipeline lie in one buffer, so guesses for lower
    /// addresses belong to commands that have run, and are dropped.
    #[inline(always)]
    fn take(&self, key: &[u8]) -> Option<EntryPlace> {
        let key_address = key.as_ptr().addr();
        loop {
            let guess = self.guesses.get(self.next.get())?.get();
            if guess.key_address > key_address {
                return None;
            }
            self.next.set(self.next.get() + 1);
            if guess.key_address == key_address {
                return Some(guess.place);
            }
        }
    }

    /// Loads the entries of keys whose tables are on their way into the cache, and replaces all guesses.
    #[inline(never)]
    fn search(&self, searches: &[Option<Search<'_>>]) {
        for Search { table, hash, .. } in searches.iter().flatten() {
            table.bucket_at(*hash).prefetch_words(tag_of(*hash));
        }
        let mut guesses = self.guesses.iter();
        for &Search { table, hash, key_address } in searches.iter().flatten() {
            if let Some(place) = table.prefetch_entry(hash)
                && let Some(guess) = guesses.next()
            {
                guess.set(Guess { key_address, place });
            }
        }
        guesses.next().inspect(|guess| guess.set(END));
        self.next.set(0);
    }
}

/// A key whose slot has a table.
#[derive(Clone, Copy)]
struct Search<'a> {
    table: &'a SlotTable,
    hash: u64,
    key_address: usize,
}

impl Keyspace {
    /// Loads what the search for these keys needs into the CPU's cache. This is worth it from about four keys on,
    /// before the commands of a pipeline run one after the other. It changes nothing that they can see. Keys beyond
    /// [`PREFETCH_MAX_KEYS`] are ignored.
    #[inline]
    pub fn prefetch<'k>(&self, db: usize, keys: impl IntoIterator<Item = Key<'k>>) {
        let Some(database) = self.databases.get(db) else { return };
        let mut searches = [None; PREFETCH_MAX_KEYS];
        let mut count = 0;
        // Three passes (tables, words, entries), so that each finds what the one before has asked for.
        keys.into_iter().for_each(
            #[inline(always)]
            |key| {
                let database = if self.borrowed.is_some() { &self.holder(key.slot).databases[db] } else { database };
                if let Some(table) = database.table(key.slot.index())
                    && let Some(search) = searches.get_mut(count)
                {
                    prefetch(std::ptr::from_ref(table).cast());
                    let key_address = key.bytes.as_ptr().addr();
                    *search = Some(Search { table, hash: self.hasher.hash(key.bytes), key_address });
                    count += 1;
                }
            },
        );
        self.prefetched.search(&searches[..count]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::{AccessPolicy, Disposal, KeyspaceOptions, StringValue, Value};

    fn keyspace() -> Keyspace {
        Keyspace::new(KeyspaceOptions { databases: 2, hash_seeds: [1, 2, 3, 4], access: AccessPolicy::Lru })
    }

    fn number_at(keyspace: &mut Keyspace, db: usize, key: &[u8]) -> Option<i64> {
        match keyspace.read(db, Key::new(key))? {
            Value::String(StringValue::Integer(number)) => Some(number),
            other => panic!("{other:?}"),
        }
    }

    /// Keys of one slot, which lie in one buffer in their order.
    fn names(count: usize) -> Vec<u8> {
        (0..count).flat_map(|number| format!("{{a}}{number:05}").into_bytes()).collect()
    }

    fn filled(names: &[u8]) -> Keyspace {
        let mut keyspace = keyspace();
        (0..).zip(names.chunks(8)).for_each(|(number, name)| keyspace.write(0, Key::new(name)).set_integer(number));
        keyspace
    }

    #[test]
    fn a_pipeline_gets_the_places_of_its_keys_even_if_some_are_not_looked_up() {
        let names = names(12);
        let keyspace = filled(&names);
        keyspace.prefetch(0, names.chunks(8).map(Key::new));
        let table = keyspace.databases[0].table(Key::new(b"a").slot.index()).unwrap();
        for name in names.chunks(8).step_by(3) {
            assert_eq!(keyspace.prefetched.find(table, name).map(|(_, entry)| entry.key()), Some(name));
            assert_eq!(keyspace.prefetched.take(name), None);
        }
    }

    #[test]
    fn a_wrong_guess_changes_no_answer() {
        // The table splits and merges its buckets between these sizes.
        for (count, kept_count) in [(3, 1), (40, 20), (600, 20)] {
            let names = names(count);
            let mut keyspace = filled(&names);
            let asked = || names.chunks(8).take(PREFETCH_MAX_KEYS + 1);
            keyspace.prefetch(0, asked().map(Key::new));
            for name in names.chunks(8).skip(kept_count).map(<[u8]>::to_vec) {
                let next = keyspace.prefetched.next.get();
                assert!(keyspace.remove(0, Key::new(&name), Disposal::Now));
                keyspace.prefetched.next.set(next);
            }
            for (number, name) in asked().enumerate() {
                assert_eq!(number_at(&mut keyspace, 0, name), (number < kept_count).then_some(number as i64));
            }
            keyspace.prefetch(0, asked().map(Key::new));
            assert!(asked().all(|name| number_at(&mut keyspace, 1, name).is_none()), "another database");
        }
    }

    #[test]
    fn another_key_at_the_same_address_is_not_taken_for_the_prefetched_one() {
        let mut keyspace = filled(&names(2));
        let mut buffer = *b"{a}00000";
        keyspace.prefetch(0, [Key::new(&buffer)]);
        buffer[7] = b'1';
        assert_eq!(number_at(&mut keyspace, 0, &buffer), Some(1));
    }
}
