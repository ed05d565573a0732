//! Builds a large map from entries in any order.
//!
//! Inserting them one by one would miss the CPU's cache for each, and move every bucket a dozen times as it grows. So the
//! entries are first sorted by segment. Then one segment after the other is filled, with one allocation for each bucket.

use super::bucket::INLINE_MAX_BYTES;
use super::{PackedMap, SEGMENT_BUCKETS};

const _: () = assert!(SEGMENT_BUCKETS <= 1 << u8::BITS);

/// A map, and the entries that it has still to get.
#[derive(Debug)]
pub struct MapBuilder {
    map: PackedMap,
    /// By segment. Each entry is three bytes (its bucket in the segment, and two lengths), its key and its value.
    waiting: Vec<Vec<u8>>,
    added_count: usize,
}

impl MapBuilder {
    /// A builder that gets at most `count` entries.
    pub fn new(count: usize) -> MapBuilder {
        let map = PackedMap::for_entries(count);
        MapBuilder { waiting: vec![Vec::new(); map.segments.len()], map, added_count: 0 }
    }

    /// Takes an entry.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        self.added_count += 1;
        let bucket = self.map.bucket_of(self.map.hash(key));
        match self.waiting.get_mut(bucket / SEGMENT_BUCKETS) {
            Some(entries) if key.len() + value.len() <= INLINE_MAX_BYTES => {
                entries
                    .extend_from_slice(&[bucket % SEGMENT_BUCKETS, key.len(), value.len()].map(|number| number as u8));
                entries.extend_from_slice(key);
                entries.extend_from_slice(value);
            }
            _ => _ = self.map.insert(key, value),
        }
    }

    /// Inserts the entries of one segment, which are some thousands. Returns false if none waited.
    pub fn fill_next(&mut self) -> bool {
        self.waiting.pop().map(|entries| self.fill_segment(self.waiting.len(), &entries)).is_some()
    }

    /// Returns the map with all entries. `None` if a key was added twice.
    pub fn finish(mut self) -> Option<PackedMap> {
        while self.fill_next() {}
        (self.map.len() == self.added_count).then_some(self.map)
    }

    fn fill_segment(&mut self, segment: usize, entries: &[u8]) {
        let mut needs = [(0, 0, false); SEGMENT_BUCKETS];
        for (bucket, key, value) in split(entries) {
            let (count, data_bytes, has_values) = needs[bucket];
            needs[bucket] = (count + 1, data_bytes + key.len() + value.len(), has_values || !value.is_empty());
        }
        for (bucket, (count, data_bytes, has_values)) in self.map.segments[segment].iter_mut().zip(needs) {
            bucket.reserve(count, data_bytes, has_values);
        }
        split(entries).for_each(|(_, key, value)| _ = self.map.insert(key, value));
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
        (0..1000).map(entry).for_each(|(key, value)| builder.add(&key, &value));
        assert!(builder.fill_next());
        let map = builder.finish().unwrap();
        map.segments.iter().flatten().for_each(|bucket| bucket.check());
        assert!((0..1000).map(entry).all(|(key, value)| map.get(&key) == Some(&value[..])));
    }

    #[test]
    fn a_key_that_comes_more_often_than_a_bucket_has_room_is_refused() {
        let mut builder = MapBuilder::new(70_000);
        (0..70_000).for_each(|_| builder.add(b"key", b""));
        assert!(builder.finish().is_none());
    }
}
