//! A scalable cuckoo filter with the hashes, the placement and the stored form of Redis's.
//!
//! It is a chain of tables. A table has buckets of one-byte fingerprints, where 0 is a free place. An item can stand in
//! two buckets of each table. If all are full, fingerprints of the last table move to their other buckets. If that frees
//! no place, another table follows.
//!
//! ```text
//! stored   tables, buckets of the first, items, deletions, bucket size, iterations, expansion;
//!          for each table: buckets, fingerprints
//! header   items (8 bytes), buckets (8), deletions (8), tables (8), bucket size (2), iterations (2), expansion (2)
//! ```

use std::mem::swap;
use std::ops::Range;

use super::pages::{Paged, Pages, allocate};
use super::stored::{Fields, Header, write_header};
use super::{Damage, Field, FilterError, HasRoom, TypeInfo};
use crate::base::murmur::murmur64a;
use crate::keyspace::trail::Trail;

const FREE: u8 = 0;
const TABLES_MAX: usize = u16::MAX as usize;

/// What a new filter is made from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    /// The places of the first table, before its buckets are rounded up to a power of two.
    pub capacity: u64,
    /// At least 1.
    pub bucket_size: u8,
    /// How many fingerprints may move for one item.
    pub iterations_max: u16,
    /// Each table has so many times the buckets of the one before, rounded up to a power of two. 0 if the filter does
    /// not grow, and at most 32768.
    pub expansion: u16,
}

#[derive(Clone, Debug)]
pub struct CuckooFilter {
    /// At least one.
    tables: Vec<Table>,
    pub items_count: u64,
    /// Since the last compaction.
    pub deletions_count: u64,
    pub iterations_max: u16,
    pub expansion: u16,
    trail: Trail<CuckooFilter>,
}

#[derive(Clone, Debug)]
struct Table {
    /// A power of two, so that a bucket and a fingerprint give the other bucket.
    buckets_count: u64,
    bucket_size: u8,
    places: Pages,
}

/// A fingerprint, and the hash of one of its two buckets.
#[derive(Clone, Copy)]
struct Item {
    fingerprint: u8,
    hash: u64,
}

impl Item {
    fn of(bytes: &[u8]) -> Item {
        let hash = murmur64a(bytes, 0);
        Item { fingerprint: (hash % 255 + 1) as u8, hash }
    }

    fn other_hash(self) -> u64 {
        self.hash ^ (u64::from(self.fingerprint) * 0x5bd1_e995)
    }
}

impl Table {
    fn bytes(buckets_count: u64, bucket_size: u8) -> Option<usize> {
        buckets_count.checked_mul(bucket_size.into())?.try_into().ok()
    }

    fn new(buckets_count: u64, bucket_size: u8, has_room: HasRoom<'_>) -> Result<Table, FilterError> {
        Ok(Table { buckets_count, bucket_size, places: allocate(Table::bytes(buckets_count, bucket_size), has_room)? })
    }

    fn bucket(&self, hash: u64) -> Range<usize> {
        let start = (hash & (self.buckets_count - 1)) as usize * usize::from(self.bucket_size);
        start..start + usize::from(self.bucket_size)
    }

    /// The places in both buckets of an item that hold `content`.
    fn places_with(&self, item: Item, content: u8) -> impl Iterator<Item = usize> {
        self.bucket(item.hash)
            .chain(self.bucket(item.other_hash()))
            .filter(move |place| self.places.get(*place) == content)
    }

    /// Replaces the first `old` in the buckets of an item. Returns false if there is none.
    fn replace(&mut self, item: Item, old: u8, new: u8) -> bool {
        let place = self.places_with(item, old).next();
        place.map(|place| *self.places.get_mut(place) = new).is_some()
    }

    /// Makes room for an item by moving others. If that fails, the table is as before.
    fn displace(&mut self, mut item: Item, iterations_max: u16) -> bool {
        let mut moves = Vec::new();
        for iteration in 0..usize::from(iterations_max) {
            let victim = self.bucket(item.hash).start + iteration % usize::from(self.bucket_size);
            swap(self.places.get_mut(victim), &mut item.fingerprint);
            moves.push(victim);
            item.hash = item.other_hash();
            if let Some(free) = self.bucket(item.hash).find(|place| self.places.get(*place) == FREE) {
                *self.places.get_mut(free) = item.fingerprint;
                return true;
            }
        }
        moves.into_iter().rev().for_each(|victim| swap(self.places.get_mut(victim), &mut item.fingerprint));
        false
    }

    /// Moves fingerprints to free places of earlier tables. Returns true if none is left.
    fn empty_into(&mut self, earlier: &mut [Table]) -> bool {
        let mut is_empty = true;
        for place in 0..self.places.len() {
            let item =
                Item { fingerprint: self.places.get(place), hash: (place / usize::from(self.bucket_size)) as u64 };
            if item.fingerprint == FREE {
                continue;
            }
            match earlier.iter_mut().any(|table| table.replace(item, FREE, item.fingerprint)) {
                true => *self.places.get_mut(place) = FREE,
                false => is_empty = false,
            }
        }
        is_empty
    }
}

impl CuckooFilter {
    /// # Errors
    /// There is no room for the first table.
    pub fn new(shape: Shape, has_room: HasRoom<'_>) -> Result<CuckooFilter, FilterError> {
        let buckets_count = (shape.capacity / u64::from(shape.bucket_size)).checked_next_power_of_two();
        let tables = vec![Table::new(buckets_count.ok_or(FilterError::NoMemory)?, shape.bucket_size, has_room)?];
        let expansion = if shape.expansion == 0 { 0 } else { shape.expansion.next_power_of_two() };
        Ok(CuckooFilter {
            tables,
            items_count: 0,
            deletions_count: 0,
            iterations_max: shape.iterations_max,
            expansion,
            trail: Trail::default(),
        })
    }

    pub fn tables_count(&self) -> usize {
        self.tables.len()
    }

    /// Of the first table.
    pub fn buckets_count(&self) -> u64 {
        self.tables[0].buckets_count
    }

    pub fn bucket_size(&self) -> u8 {
        self.tables[0].bucket_size
    }

    /// The bytes of all tables.
    pub fn bytes(&self) -> usize {
        self.arrays_bytes()
    }

    /// Whether the item may have been added.
    pub fn contains(&self, item: &[u8]) -> bool {
        let item = Item::of(item);
        self.tables.iter().any(|table| table.places_with(item, item.fingerprint).next().is_some())
    }

    /// How often the item may have been added. Never too few.
    pub fn count(&self, item: &[u8]) -> usize {
        let item = Item::of(item);
        self.tables.iter().map(|table| table.places_with(item, item.fingerprint).count()).sum()
    }

    /// Adds an item, also if the filter has it already.
    ///
    /// # Errors
    /// The filter needs another table, and cannot have one. It is unchanged then.
    pub fn add(&mut self, item: &[u8], has_room: HasRoom<'_>) -> Result<(), FilterError> {
        let item = Item::of(item);
        let is_placed = self.tables.iter_mut().rev().any(|table| table.replace(item, FREE, item.fingerprint));
        let tables_count = self.tables.len();
        let last = &mut self.tables[tables_count - 1];
        if !is_placed && !last.displace(item, self.iterations_max) {
            if self.expansion == 0 || tables_count == TABLES_MAX {
                return Err(FilterError::Full);
            }
            let buckets_count = last.buckets_count.checked_mul(self.expansion.into()).ok_or(FilterError::NoMemory)?;
            let mut table = Table::new(buckets_count, last.bucket_size, has_room)?;
            table.replace(item, FREE, item.fingerprint);
            self.tables.push(table);
        }
        self.items_count = self.items_count.saturating_add(1);
        Ok(())
    }

    /// Removes an item once. Returns false if the filter does not have it.
    pub fn remove(&mut self, item: &[u8]) -> bool {
        let item = Item::of(item);
        let is_compaction_due = self.does_removal_compact();
        if !self.tables.iter_mut().rev().any(|table| table.replace(item, item.fingerprint, FREE)) {
            return false;
        }
        self.items_count = self.items_count.saturating_sub(1);
        self.deletions_count = self.deletions_count.saturating_add(1);
        if is_compaction_due {
            self.compact(false);
        }
        true
    }

    /// Whether the next removal is followed by a compaction.
    pub fn does_removal_compact(&self) -> bool {
        let deletions_count = self.deletions_count.saturating_add(1);
        self.tables.len() > 1 && deletions_count as f64 > self.items_count.saturating_sub(1) as f64 * 0.1
    }

    /// The most places that a compaction changes.
    pub fn compacted_places_max(&self) -> usize {
        2 * self.tables[1..].iter().map(|table| table.places.len()).sum::<usize>()
    }

    /// Moves fingerprints to earlier tables, and frees the last tables as far as they become empty. Stops at the first
    /// table that keeps some, unless `is_thorough`.
    pub fn compact(&mut self, is_thorough: bool) {
        for number in (1..self.tables.len()).rev() {
            let (earlier, rest) = self.tables.split_at_mut(number);
            match rest[0].empty_into(earlier) {
                true if rest.len() == 1 => {
                    let table = self.tables.remove(number);
                    self.trail.add(move |filter| _ = filter.tables.splice(number.., [table]));
                }
                false if !is_thorough => break,
                _ => {}
            }
        }
        self.deletions_count = 0;
    }

    /// Whether each table has the size that follows from the first.
    fn is_sound(&self) -> bool {
        let is_whole = |table: &Table| {
            table.buckets_count.is_power_of_two()
                && table.bucket_size > 0
                && Table::bytes(table.buckets_count, table.bucket_size) == Some(table.places.len())
        };
        let follows =
            |[one, next]: &[Table; 2]| one.buckets_count.checked_mul(self.expansion.into()) == Some(next.buckets_count);
        !self.tables.is_empty()
            && (self.expansion == 0 || self.expansion.is_power_of_two())
            && self.tables.iter().all(is_whole)
            && self.tables.array_windows().all(follows)
    }
}

impl Paged for CuckooFilter {
    const INFO: TypeInfo = TypeInfo {
        name: "MBbloomCF",
        version: 4,
        module: "bf",
        prefix: "cf.",
        own_command: "cf.loadchunk",
        category: "@cuckoo",
    };

    fn arrays_count(&self) -> usize {
        self.tables.len()
    }

    fn array(&self, number: usize) -> &Pages {
        &self.tables[number].places
    }

    fn array_mut(&mut self, number: usize) -> &mut Pages {
        &mut self.tables[number].places
    }

    fn trail(&mut self) -> Option<&mut Trail<Self>> {
        Some(&mut self.trail)
    }

    fn fields(&self) -> Vec<Field> {
        let head = [
            self.tables.len() as u64,
            self.buckets_count(),
            self.items_count,
            self.deletions_count,
            self.bucket_size().into(),
            self.iterations_max.into(),
            self.expansion.into(),
        ];
        let tables = self
            .tables
            .iter()
            .flat_map(|table| [Field::Unsigned(table.buckets_count), Field::Blob(table.places.len())]);
        head.into_iter().map(Field::Unsigned).chain(tables).collect()
    }

    fn header(&self) -> Option<Vec<u8>> {
        let numbers = [
            (self.items_count, 8),
            (self.buckets_count(), 8),
            (self.deletions_count, 8),
            (self.tables.len() as u64, 8),
            (self.bucket_size().into(), 2),
            (self.iterations_max.into(), 2),
            (self.expansion.into(), 2),
        ];
        let mut out = Vec::new();
        write_header(&numbers, &mut out);
        Some(out)
    }

    fn read_header(mut header: Header<'_>) -> Option<CuckooFilter> {
        let items_count = header.number(8)?;
        let first_buckets_count = header.number(8)?;
        let deletions_count = header.number(8)?;
        let tables_count = u16::try_from(header.number(8)?).ok()?;
        let bucket_size = u8::try_from(header.number(2)?).ok()?;
        let (iterations_max, expansion) = (header.number(2)? as u16, header.number(2)? as u16);
        let table = |number: u16| {
            let buckets_count = first_buckets_count.checked_mul(u64::from(expansion).checked_pow(number.into())?)?;
            Some(Table {
                buckets_count,
                bucket_size,
                places: Pages::declared(Table::bytes(buckets_count, bucket_size)?),
            })
        };
        let tables = (0..tables_count).map(table).collect::<Option<_>>()?;
        let filter =
            CuckooFilter { tables, items_count, deletions_count, iterations_max, expansion, trail: Trail::default() };
        (header.0.is_empty() && filter.is_sound()).then_some(filter)
    }

    fn from_fields(fields: &mut Fields<'_>) -> Result<CuckooFilter, Damage> {
        let tables_count: u16 = fields.unsigned()?;
        let buckets_count: u64 = fields.unsigned()?;
        let (items_count, deletions_count) = (fields.unsigned()?, fields.unsigned()?);
        let bucket_size = fields.unsigned()?;
        let (iterations_max, expansion) = (fields.unsigned()?, fields.unsigned()?);
        let mut table =
            || Ok(Table { buckets_count: fields.unsigned()?, bucket_size, places: Pages::declared(fields.blob()?) });
        let tables = (0..tables_count).map(|_| table()).collect::<Result<_, Damage>>()?;
        let filter =
            CuckooFilter { tables, items_count, deletions_count, iterations_max, expansion, trail: Trail::default() };
        let is_sound = filter.is_sound() && filter.buckets_count() == buckets_count;
        if is_sound { Ok(filter) } else { Err("the sizes of a cuckoo filter do not fit together") }
    }
}
