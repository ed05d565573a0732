//! Builds a large map from entries in any order.
//!
//! Inserting them one by one would miss the CPU's cache for each, and move every bucket a dozen times as it grows. So the
//! entries are first sorted by segment. Then one segment after the other is filled, with one allocation for each bucket.

use super::bucket::INLINE_MAX_BYTES;
use super::{LOAD_MAX, PackedMap, SEGMENT_BUCKETS};
use crate::keyspace::entry::room_for;

const _: () = assert!(SEGMENT_BUCKETS <= 1 << u8::BITS);

/// A segment for which so many entries wait gets further ones at once. Only keys that repeat can be so many.
const WAITING_MAX: usize = 4 * LOAD_MAX * SEGMENT_BUCKETS;

/// A map, and the entries that it has still to get.
#[derive(Debug)]
pub struct MapBuilder {
    map: PackedMap,
    /// By segment: a count, and the entries. Each is three bytes (its bucket there, and two lengths), key and value.
    waiting: Vec<(usize, Vec<u8>)>,
    has_duplicate: bool,
}

impl MapBuilder {
    /// A builder that gets at most `count` entries.
    pub fn new(count: usize) -> MapBuilder {
        let map = PackedMap::for_entries(count);
        MapBuilder {
            waiting: vec![(0, Vec::new()); map.buckets.len().div_ceil(SEGMENT_BUCKETS)],
            map,
            has_duplicate: false,
        }
    }

    /// Takes an entry. Returns false if it is known by now that some key was added twice.
    pub fn add(&mut self, key: &[u8], value: &[u8]) -> bool {
        let (bucket, data_bytes) = (self.map.bucket_of(self.map.hash(key)), key.len() + value.len());
        match self.waiting.get_mut(bucket / SEGMENT_BUCKETS) {
            Some((count, entries)) if data_bytes <= INLINE_MAX_BYTES && *count < WAITING_MAX => {
                let head = [bucket % SEGMENT_BUCKETS, key.len(), value.len()].map(|number| number as u8);
                let needed_bytes = entries.len() + head.len() + data_bytes;
                if needed_bytes > entries.capacity() {
                    // Doubling would take twice the map's memory, and keys would be evicted for it.
                    entries.reserve_exact(room_for(needed_bytes) - entries.len());
                }
                [&head, key, value].into_iter().for_each(|bytes| entries.extend_from_slice(bytes));
                *count += 1;
            }
            _ => self.insert(key, value),
        }
        !self.has_duplicate
    }

    /// Inserts the entries of one segment, which are about a thousand. Returns false if none waited.
    pub fn fill_next(&mut self) -> bool {
        self.waiting.pop().map(|(_, entries)| self.fill_segment(self.waiting.len(), &entries)).is_some()
    }

    /// Returns the map with all entries. `None` if a key was added twice.
    pub fn finish(mut self) -> Option<PackedMap> {
        while self.fill_next() {}
        (!self.has_duplicate).then_some(self.map)
    }

    fn insert(&mut self, key: &[u8], value: &[u8]) {
        self.has_duplicate |= !self.map.insert(key, value);
    }

    fn fill_segment(&mut self, segment: usize, entries: &[u8]) {
        let mut needs = [(0, 0, false); SEGMENT_BUCKETS];
        for (bucket, key, value) in split(entries) {
            let (count, data_bytes, has_values) = needs[bucket];
            needs[bucket] = (count + 1, data_bytes + key.len() + value.len(), has_values || !value.is_empty());
        }
        for (index, (count, data_bytes, has_values)) in (segment * SEGMENT_BUCKETS..self.map.buckets.len()).zip(needs) {
            self.map.buckets[index].reserve(count, data_bytes, has_values);
        }
        split(entries).for_each(|(_, key, value)| self.insert(key, value));
    }
}

/// The bucket, key and value of each waiting entry.
fn split(mut entries: &[u8]) -> impl Iterator<Item = (usize, &[u8], &[u8])> {
    std::iter::from_fn(move || {
        let [bucket, key_length, value_length] = entries.first_chunk()?.map(usize::from);
        let (key, value) = entries.split_off(..3 + key_length + value_length)?[3..].split_at(key_length);
        Some((bucket, key, value))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_map_has_small_and_large_entries() {
        let entry = |number: usize| (number.to_string().into_bytes(), vec![b'v'; number % 200]);
        let mut builder = MapBuilder::new(1000);
        assert!((0..1000).map(entry).all(|(key, value)| builder.add(&key, &value)));
        assert!(builder.fill_next());
        let map = builder.finish().unwrap();
        map.buckets.iter().for_each(|bucket| bucket.check());
        assert!((0..1000).map(entry).all(|(key, value)| map.get(&key) == Some(&value[..])));
    }

    #[test]
    fn waiting_entries_take_at_most_a_quarter_more_than_their_bytes() {
        let mut builder = MapBuilder::new(1000);
        for number in 0..1000_u32 {
            assert!(builder.add(&number.to_le_bytes(), &[b'v'; 57]));
            assert!(builder.waiting.iter().all(|(_, entries)| entries.capacity() <= entries.len() * 5 / 4));
        }
        assert_eq!(builder.waiting.iter().map(|(count, _)| count).sum::<usize>(), 1000);
    }

    #[test]
    fn a_key_that_repeats_is_refused_long_before_the_end() {
        let mut builder = MapBuilder::new(70_000);
        assert!(!(0..WAITING_MAX + 2).all(|_| builder.add(b"key", b"")));
        assert!(builder.finish().is_none());
    }
}
