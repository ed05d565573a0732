//! Random documents, and the keys of one core.

use std::collections::BTreeMap;

use crate::base::clock::UnixMillis;
use crate::base::random::Random;
use crate::base::slot::{Slot, key_slot};
use crate::search::document::{Document, Documents, Item, KeyType, SavedValue};

pub const WORDS: [&str; 6] = ["alpha", "alps", "beta", "belt", "gamma", "delta"];
pub const TAGS_COUNT: u64 = 4;
pub const NUMBERS_COUNT: u64 = 50;
pub const LONGITUDES_COUNT: u64 = 8;
pub const BUCKETS_COUNT: usize = 3;
/// The keys have so many hash tags.
pub const SLOTS_COUNT: usize = 12;

/// The arguments of FT.CREATE, with this algorithm for the vectors.
pub fn schema(algorithm: &str) -> String {
    format!(
        "PREFIX 1 doc: SCHEMA bucket TAG SORTABLE tag TAG number NUMERIC place GEO text TEXT NOSTEM \
         vector VECTOR {algorithm} 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2"
    )
}

pub fn key_of(id: usize) -> Vec<u8> {
    format!("doc:{{{}}}{id}", id % SLOTS_COUNT).into_bytes()
}

pub fn slot_of(id: usize) -> Slot {
    key_slot(&key_of(id))
}

pub fn id_of(key: &[u8]) -> usize {
    str::from_utf8(key).unwrap().split_once('}').unwrap().1.parse().unwrap()
}

/// Its elements are letters.
pub fn any_vector(random: &mut Random) -> [u8; 2] {
    [(); 2].map(|()| b'a' + random.below(26) as u8)
}

/// One version of a hash.
#[derive(Clone, Debug)]
pub struct Hash {
    /// It is the same in all versions.
    pub bucket: usize,
    /// No other version has it. It is not indexed.
    pub revision: u64,
    pub tag: u64,
    pub number: Option<u64>,
    pub longitude: u64,
    pub words: Vec<&'static str>,
    pub vector: Option<[u8; 2]>,
    pub expiry: Option<UnixMillis>,
}

impl Hash {
    pub fn any(id: usize, now: UnixMillis, random: &mut Random) -> Hash {
        Hash {
            bucket: id % BUCKETS_COUNT,
            revision: random.next_u64(),
            tag: random.below(TAGS_COUNT),
            number: (random.below(8) > 0).then(|| random.below(NUMBERS_COUNT)),
            longitude: random.below(LONGITUDES_COUNT),
            words: (0..random.below(5)).map(|_| WORDS[random.below(WORDS.len() as u64) as usize]).collect(),
            vector: (random.below(8) > 0).then(|| any_vector(random)),
            expiry: (random.below(8) == 0).then(|| UnixMillis(now.get() + random.below(20) as i64)),
        }
    }

    pub fn has_expired(&self, now: UnixMillis) -> bool {
        self.expiry.is_some_and(|expiry| expiry < now)
    }

    /// The square of it, as the metric L2 has it.
    pub fn distance(&self, from: [u8; 2]) -> Option<u64> {
        Some(self.vector?.into_iter().zip(from).map(|(one, other)| u64::from(one.abs_diff(other)).pow(2)).sum())
    }
}

impl Document for Hash {
    fn expiry(&self) -> Option<UnixMillis> {
        self.expiry
    }

    fn select(&self, path: &[u8], visit: &mut dyn FnMut(Item<'_>)) {
        let text = match path {
            b"bucket" => Some(self.bucket.to_string()),
            b"revision" => Some(self.revision.to_string()),
            b"tag" => Some(format!("t{}", self.tag)),
            b"number" => self.number.map(|number| number.to_string()),
            b"place" => Some(format!("{},0", self.longitude)),
            b"text" => Some(self.words.join(" ")),
            b"vector" => self.vector.map(|vector| String::from_utf8_lossy(&vector).into_owned()),
            _ => None,
        };
        text.iter().for_each(|text| visit(Item::Text(text.as_bytes())));
    }

    fn for_each_field(&self, _: &mut dyn FnMut(&[u8], &[u8])) {
        unreachable!("the queries name their fields")
    }

    fn write_json(&self, _: &[u8], _: &mut Vec<u8>) {}
}

impl SavedValue for Hash {
    fn read(&self, _: KeyType, _: UnixMillis, visit: &mut dyn FnMut(&dyn Document)) {
        visit(self);
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Hash>()
    }

    fn is_shared(&self) -> bool {
        false
    }

    fn free_some(&mut self) -> bool {
        false
    }
}

/// The hashes of one core by slot and id, expired ones included.
pub struct Keys {
    pub hashes: BTreeMap<(Slot, usize), Hash>,
    pub now: UnixMillis,
}

impl Keys {
    pub fn ids_in(&self, slot: Slot) -> impl Iterator<Item = usize> {
        self.hashes.range((slot, 0)..=(slot, usize::MAX)).map(|((_, id), _)| *id)
    }
}

impl Documents for Keys {
    fn read(&self, key: &[u8], slot: Slot, _: KeyType, _: UnixMillis, visit: &mut dyn FnMut(&dyn Document)) {
        if let Some(hash) = self.hashes.get(&(slot, id_of(key))) {
            visit(hash);
        }
    }

    fn walk(&self, slot: Slot, place: u64, visit: &mut dyn FnMut(&[u8])) -> Option<u64> {
        let mut ids = self.ids_in(slot).filter(|id| *id as u64 >= place);
        ids.by_ref().take(4).for_each(|id| visit(&key_of(id)));
        ids.next().map(|id| id as u64)
    }

    fn now(&self) -> UnixMillis {
        self.now
    }
}
