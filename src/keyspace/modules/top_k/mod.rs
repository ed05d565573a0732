//! The most frequent items of a stream: a HeavyKeeper sketch (Gong et al., 2018) with the hashes of Redis's.
//!
//! It has `depth` rows of `width` buckets, each with a fingerprint and a count. In each row an item has the bucket
//! `MurmurHash2(item, seed = row) mod width`. If another item holds that bucket, its count falls by one with the chance
//! `decay ^ count`, and at 0 the bucket changes hands. A heap has the `k` items with the highest counts.
//!
//! The random numbers follow from the item and the number of additions, which is stored with the value. So replicas and
//! files that repeat the commands get the same sketch.

mod stored;
#[cfg(test)]
mod tests;

use std::collections::BinaryHeap;

use super::logarithm::ln;
use super::pages::Pages;
use super::{FilterError, HasRoom};
use crate::base::murmur::murmur2;
use crate::base::random::Random;
use crate::base::sharing::CopyOnWrite;
use crate::base::steps;
use crate::keyspace::entry::size_class;
use crate::keyspace::trail::{Ending, Inverse, Trail, Trailed, inverse};

/// The largest `k` and `depth` of a new sketch. An addition may look at all leaders, and looks at all rows.
pub const LEADERS_MAX: u32 = 100_000;
pub const DEPTH_MAX: u32 = 1000;

const FINGERPRINT_SEED: u32 = 1919;
const BUCKET_BYTES: usize = 8;

/// The options of a sketch. The numbers are at least 1.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Shape {
    /// How many items the sketch names.
    pub k: u32,
    pub width: u32,
    pub depth: u32,
    /// Above 0, and at most 1.
    pub decay: f64,
}

impl Shape {
    fn buckets_bytes(self) -> Option<usize> {
        (self.width as usize).checked_mul(self.depth as usize)?.checked_mul(BUCKET_BYTES)
    }
}

/// One place in the heap of the most frequent items.
#[derive(Clone, Debug, Default)]
struct Leader {
    fingerprint: u32,
    count: u32,
    item: Box<[u8]>,
}

impl Leader {
    fn is_vacant(&self) -> bool {
        self.count == 0 && self.item.is_empty()
    }
}

#[derive(Clone, Debug)]
pub struct TopK {
    shape: Shape,
    /// Row by row: a fingerprint and a count for each bucket.
    buckets: Pages,
    /// `k` places, with the lowest count first. As in Redis, a leader whose count falls does not move up.
    heap: CopyOnWrite<Vec<Leader>>,
    /// The memory of the items in the heap.
    items_bytes: usize,
    /// Wraps around. It gives each addition other random numbers, also if the last one has changed no bucket.
    additions_count: u32,
    /// Of the heap.
    trail: Trail<TopK>,
}

impl TopK {
    /// Returns an empty sketch.
    ///
    /// # Errors
    /// There is no room for its buckets and its heap.
    pub fn new(shape: Shape, has_room: HasRoom<'_>) -> Result<TopK, FilterError> {
        let heap_bytes = shape.k as usize * size_of::<Leader>();
        let bytes = shape.buckets_bytes().filter(|bytes| has_room(bytes.saturating_add(heap_bytes)));
        let buckets = Pages::zeroed(bytes.ok_or(FilterError::NoMemory)?);
        let heap = vec![Leader::default(); shape.k as usize].into();
        Ok(TopK { shape, buckets, heap, items_bytes: 0, additions_count: 0, trail: Trail::default() })
    }

    pub fn shape(&self) -> Shape {
        self.shape
    }

    /// Counts an item `amount` times. Returns the item that it has pushed out of the leaders, if any. Counts stay at
    /// `u32::MAX` once they are there.
    pub fn add(&mut self, item: &[u8], amount: u32) -> Option<Box<[u8]>> {
        let fingerprint = murmur2(item, FINGERPRINT_SEED);
        let mut random = Random::new(u64::from(self.additions_count) << u32::BITS | u64::from(fingerprint));
        self.additions_count = self.additions_count.wrapping_add(1);
        let mut highest = 0;
        for row in 0..self.shape.depth {
            let index = self.bucket_of(item, row);
            let (holder, count) = match self.bucket(index) {
                (_, 0) => (fingerprint, amount),
                (holder, count) if holder == fingerprint => (holder, count.saturating_add(amount)),
                (holder, count) => match wear_down(count, amount, self.shape.decay, &mut random) {
                    Contest::Held(count) => (holder, count),
                    Contest::Taken(count) => (fingerprint, count),
                },
            };
            self.buckets.set_word(2 * index, holder);
            self.buckets.set_word(2 * index + 1, count);
            if holder == fingerprint {
                highest = highest.max(count);
            }
        }
        if highest < self.heap[0].count { None } else { self.lead(item, fingerprint, highest) }
    }

    /// Whether the item is among the leaders.
    pub fn contains(&self, item: &[u8]) -> bool {
        self.place_of(item, murmur2(item, FINGERPRINT_SEED)).is_some()
    }

    /// The highest count in the buckets that the item holds. As in Redis, a leader's buckets count only if they reach the
    /// lowest count of the heap.
    pub fn count(&self, item: &[u8]) -> u32 {
        let fingerprint = murmur2(item, FINGERPRINT_SEED);
        let buckets = (0..self.shape.depth).map(|row| self.bucket(self.bucket_of(item, row)));
        let highest = buckets.filter(|(holder, _)| *holder == fingerprint).map(|(_, count)| count).max().unwrap_or(0);
        if highest < self.heap[0].count && self.place_of(item, fingerprint).is_some() { 0 } else { highest }
    }

    /// How many leaders [`TopK::list`] has.
    pub fn leaders_count(&self) -> usize {
        self.heap.iter().filter(|leader| leader.count > 0).count()
    }

    /// Passes each leader and its count to `visit`, the most frequent one first. Pauses between steps (`base::steps`).
    pub async fn list(&self, visit: &mut dyn FnMut(&[u8], u32)) {
        const STEP_LEADERS: usize = 256;
        // Equal counts keep the order of their places.
        let counted = (0u32..).zip(self.heap.iter()).filter(|(_, leader)| leader.count > 0);
        let mut order: BinaryHeap<u64> =
            counted.map(|(place, leader)| u64::from(leader.count) << u32::BITS | u64::from(!place)).collect();
        while let Some(rank) = order.pop() {
            let leader = &self.heap[!(rank as u32) as usize];
            visit(&leader.item, leader.count);
            if order.len() % STEP_LEADERS == STEP_LEADERS - 1 {
                steps::pause().await;
            }
        }
    }

    fn bucket_of(&self, item: &[u8], row: u32) -> usize {
        row as usize * self.shape.width as usize + (murmur2(item, row) % self.shape.width) as usize
    }

    /// The fingerprint and the count.
    fn bucket(&self, index: usize) -> (u32, u32) {
        (self.buckets.word(2 * index), self.buckets.word(2 * index + 1))
    }

    /// Frequent items are at the end of the heap, so the search begins there.
    fn place_of(&self, item: &[u8], fingerprint: u32) -> Option<usize> {
        let is_it = |leader: &Leader| leader.fingerprint == fingerprint && *leader.item == *item && !leader.is_vacant();
        self.heap.iter().rposition(is_it)
    }

    /// Gives an item this count in the heap. Returns the item whose place it takes.
    fn lead(&mut self, item: &[u8], fingerprint: u32, count: u32) -> Option<Box<[u8]>> {
        if let Some(place) = self.place_of(item, fingerprint) {
            let old = std::mem::replace(&mut self.heap[place].count, count);
            self.trail.add(move |sketch| sketch.heap[place].count = old);
            self.sift_down(place);
            return None;
        }
        let expelled = std::mem::replace(&mut self.heap[0], Leader { fingerprint, count, item: item.into() });
        self.items_bytes = self.items_bytes + size_class(item.len()) - size_class(expelled.item.len());
        if self.trail.is_open() {
            let old = expelled.clone();
            self.trail.add(move |sketch| sketch.heap[0] = old);
        }
        self.sift_down(0);
        (!expelled.is_vacant()).then_some(expelled.item)
    }

    /// Moves a leader below those with lower counts. As in Redis, its first step also passes an equal count. That decides
    /// which of several equal leaders is pushed out next.
    fn sift_down(&mut self, start: usize) {
        let heap = &mut **self.heap;
        let mut place = start;
        while let Some(left) = heap.get(2 * place + 1) {
            let is_right_lower = heap.get(2 * place + 2).is_some_and(|right| right.count < left.count);
            let child = 2 * place + 1 + usize::from(is_right_lower);
            if heap[child].count > heap[place].count || heap[child].count == heap[place].count && place != start {
                return;
            }
            heap.swap(place, child);
            self.trail.add(move |sketch| sketch.heap.swap(place, child));
            place = child;
        }
    }
}

impl Trailed for TopK {
    fn open_trails(&mut self) -> Option<Inverse> {
        let old = (self.items_bytes, self.additions_count);
        (self.trail.open() && self.buckets.open_trail())
            .then(|| inverse(move |sketch: &mut TopK| (sketch.items_bytes, sketch.additions_count) = old))
    }

    fn close_trails(&mut self, ending: Ending) {
        self.buckets.close_trail(ending);
        std::mem::take(&mut self.trail).close(self, ending);
    }
}

/// What becomes of a bucket that another item holds, with its new count.
#[derive(Debug, PartialEq, Eq)]
enum Contest {
    Held(u32),
    Taken(u32),
}

/// Makes `attempts` to lower a count of at least 1, each with the chance `decay ^ count`. The attempt that reaches 0 and
/// all later ones count for the new holder.
fn wear_down(mut count: u32, mut attempts: u32, decay: f64, random: &mut Random) -> Contest {
    let mut chance = power(decay, count);
    while attempts > 0 {
        let draw = random.unit();
        if draw >= chance {
            if attempts == 1 || 1.0 - chance == 1.0 {
                break;
            }
            // The number of failures before a success is geometrically distributed, so one draw stands for all of them.
            let failures = (ln(1.0 - draw) / ln(1.0 - chance)) as u32;
            if failures >= attempts {
                break;
            }
            attempts -= failures;
        }
        count -= 1;
        if count == 0 {
            return Contest::Taken(attempts);
        }
        attempts -= 1;
        chance /= decay;
    }
    Contest::Held(count)
}

/// Unlike `f64::powi`, this has the same bits on every machine.
fn power(mut base: f64, mut exponent: u32) -> f64 {
    let mut result = 1.0;
    while exponent > 0 {
        if exponent % 2 == 1 {
            result *= base;
        }
        base *= base;
        exponent /= 2;
    }
    result
}
