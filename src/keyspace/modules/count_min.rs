//! A count-min sketch with the hashes and the stored form of Redis's.
//!
//! It has `depth` rows of `width` counters with 32 bits. In each row an item has the counter
//! `MurmurHash2(item, seed = row) mod width`, and its count is the least of them.
//!
//! ```text
//! stored   width, depth, the sum of all increments, the counters row by row in little-endian order
//! ```

use super::pages::{Paged, Pages, allocate};
use super::stored::Fields;
use super::{Damage, Field, FilterError, HasRoom, TypeInfo};
use crate::base::murmur::murmur2;

#[derive(Clone, Debug)]
pub struct CountMinSketch {
    width: usize,
    depth: usize,
    /// The sum of all increments.
    total: u64,
    counters: Pages,
}

fn counters_bytes(width: usize, depth: usize) -> Option<usize> {
    width.checked_mul(depth)?.checked_mul(size_of::<u32>())
}

impl CountMinSketch {
    /// `width` and `depth` are at least 1.
    ///
    /// # Errors
    /// There is no room for the counters.
    pub fn new(width: usize, depth: usize, has_room: HasRoom<'_>) -> Result<CountMinSketch, FilterError> {
        Ok(CountMinSketch { width, depth, total: 0, counters: allocate(counters_bytes(width, depth), has_room)? })
    }

    /// The width and the depth.
    pub fn dimensions(&self) -> (usize, usize) {
        (self.width, self.depth)
    }

    pub fn total(&self) -> u64 {
        self.total
    }

    fn index(&self, item: &[u8], row: usize) -> usize {
        row * self.width + murmur2(item, row as u32) as usize % self.width
    }

    /// How often the item may have been counted. Never too few.
    pub fn count(&self, item: &[u8]) -> u32 {
        (0..self.depth).map(|row| self.counters.word(self.index(item, row))).min().unwrap_or(0)
    }

    /// Counts an item, and returns its new count. Counters stay at `u32::MAX` once they are there.
    pub fn increment(&mut self, item: &[u8], amount: u64) -> u32 {
        self.total = self.total.wrapping_add(amount);
        let amount = u32::try_from(amount).unwrap_or(u32::MAX);
        let counts = (0..self.depth).map(|row| {
            let index = self.index(item, row);
            let count = self.counters.word(index).saturating_add(amount);
            self.counters.set_word(index, count);
            count
        });
        counts.min().unwrap_or(0)
    }

    /// Takes the counts of another sketch with its dimensions.
    pub fn replace(&mut self, other: CountMinSketch) {
        self.total = other.total;
        self.counters.replace(other.counters);
    }

    /// Sets this sketch to the weighted sum of others with its dimensions. Returns false if a sum is negative or too
    /// large. The counters are of no use then.
    pub fn set_to_sum(&mut self, sources: &[(&CountMinSketch, i64)]) -> bool {
        let sum = |term: &dyn Fn(&CountMinSketch) -> u64| {
            let mut terms = sources.iter().map(|(source, weight)| i128::from(term(source)) * i128::from(*weight));
            terms.try_fold(0, i128::checked_add)
        };
        let Some(total) = sum(&|source| source.total).and_then(|total| u64::try_from(total).ok()) else { return false };
        self.total = total;
        (0..self.width * self.depth).all(|index| {
            let count = sum(&|source| source.counters.word(index).into()).and_then(|count| u32::try_from(count).ok());
            count.map(|count| self.counters.set_word(index, count)).is_some()
        })
    }
}

impl Paged for CountMinSketch {
    const INFO: TypeInfo = TypeInfo {
        name: "CMSk-TYPE",
        version: 0,
        module: "bf",
        prefix: "cms.",
        own_command: "cms.query",
        category: "@cms",
    };

    fn arrays_count(&self) -> usize {
        1
    }

    fn array(&self, _: usize) -> &Pages {
        &self.counters
    }

    fn array_mut(&mut self, _: usize) -> &mut Pages {
        &mut self.counters
    }

    fn fields(&self) -> Vec<Field> {
        let head = [self.width as u64, self.depth as u64, self.total];
        head.into_iter().map(Field::Unsigned).chain([Field::Blob(self.counters.len())]).collect()
    }

    fn from_fields(fields: &mut Fields<'_>) -> Result<CountMinSketch, Damage> {
        let (width, depth) = (fields.unsigned()?, fields.unsigned()?);
        let sketch =
            CountMinSketch { width, depth, total: fields.unsigned()?, counters: Pages::declared(fields.blob()?) };
        let is_sound = counters_bytes(width, depth).is_some_and(|bytes| bytes > 0 && bytes == sketch.counters.len());
        if is_sound { Ok(sketch) } else { Err("the sizes of a count-min sketch do not fit together") }
    }
}
