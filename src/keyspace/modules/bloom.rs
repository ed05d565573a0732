//! A scalable Bloom filter with the hashes, the sizes and the stored form of Redis's.
//!
//! It is a chain of layers. When the last one has as many items as its capacity, a larger one with half its error rate
//! follows. An item has two hashes `a` and `b`, and sets the bits `(a + i * b) mod bits` of the last layer.
//!
//! ```text
//! stored   items, layers, options, expansion; for each layer:
//!          capacity, error rate, hashes, bits per item, bits, exponent, bitmap, items
//! header   items (8 bytes), layers (4), options (4), expansion (4); for each layer:
//!          bytes (8), bits (8), items (8), error rate (8), bits per item (8), hashes (4), capacity (8), exponent (1)
//! ```

use std::f64::consts::LN_2;

use super::pages::{Paged, Pages, allocate};
use super::stored::{Fields, Header, write_header};
use super::{Damage, Field, FilterError, HasRoom, TypeInfo};
use crate::base::murmur::{murmur2, murmur64a};

/// Options: the bits are not rounded up to a power of two, the hashes have 64 bits, the filter does not grow. Filters
/// from early versions of the module lack the first two.
const NOT_ROUNDED: u32 = 1;
const WIDE_HASHES: u32 = 4;
const NON_SCALING: u32 = 8;

const WIDE_SEED: u64 = 0xc6a4_a793_5bd1_e995;
const NARROW_SEED: u32 = 0x9747_b28c;
/// The square of ln 2, with the digits that give Redis's sizes.
const LN_2_SQUARED: f64 = 0.480_453_013_918_201;
/// The error rate of a layer, relative to the one before.
const TIGHTENING: f64 = 0.5;
/// The smallest error rate needs 1075 hashes.
const HASHES_MAX: u32 = 2048;

/// What a new filter is made from.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Shape {
    /// Above 0 and below 1.
    pub error_rate: f64,
    /// The items of the first layer, at least 1.
    pub capacity: u64,
    /// Each layer has so many times the capacity of the one before. `None` if the filter does not grow.
    pub expansion: Option<u32>,
}

#[derive(Clone, Debug)]
pub struct BloomFilter {
    /// At least one.
    layers: Vec<Layer>,
    items_count: u64,
    options: u32,
    expansion: u32,
}

#[derive(Clone, Debug)]
pub struct Layer {
    pub capacity: u64,
    pub items_count: u64,
    pub error_rate: f64,
    pub hashes_count: u32,
    pub bits_count: u64,
    bits_per_item: f64,
    /// If not 0, only the first `2^exponent` bits are used.
    exponent: u8,
    bitmap: Pages,
}

impl Layer {
    fn new(capacity: u64, error_rate: f64, has_room: HasRoom<'_>) -> Result<Layer, FilterError> {
        if error_rate <= 0.0 {
            return Err(FilterError::Full);
        }
        let bits_per_item = -(error_rate.ln() / LN_2_SQUARED);
        let bits_count = ((capacity as f64 * bits_per_item) as u64).max(1).checked_next_multiple_of(64);
        let bitmap = allocate(bits_count.and_then(|bits| usize::try_from(bits / 8).ok()), has_room)?;
        let hashes_count = (LN_2 * bits_per_item).ceil() as u32;
        let bits_count = bitmap.len() as u64 * 8;
        Ok(Layer { capacity, items_count: 0, error_rate, hashes_count, bits_count, bits_per_item, exponent: 0, bitmap })
    }

    pub fn bytes(&self) -> usize {
        self.bitmap.len()
    }

    fn used_bits(&self) -> u64 {
        if self.exponent == 0 { self.bits_count } else { 1 << self.exponent }
    }

    fn is_sound(&self) -> bool {
        self.capacity > 0
            && self.error_rate > 0.0
            && self.error_rate < 1.0
            && (1..=HASHES_MAX).contains(&self.hashes_count)
            && self.exponent < 64
            && (1..=(self.bitmap.len() as u64).saturating_mul(8)).contains(&self.used_bits())
    }

    /// The bits of an item, each as the index of a byte and a mask.
    #[inline]
    fn bits(&self, (a, b): (u64, u64)) -> impl Iterator<Item = (usize, u8)> + use<> {
        let used_bits = self.used_bits();
        let bits = (0..u64::from(self.hashes_count)).map(move |i| a.wrapping_add(i.wrapping_mul(b)) % used_bits);
        bits.map(|bit| ((bit / 8) as usize, 1 << (bit % 8)))
    }

    #[inline]
    fn contains(&self, hashes: (u64, u64)) -> bool {
        self.bits(hashes).all(|(index, mask)| self.bitmap.get(index) & mask != 0)
    }
}

impl BloomFilter {
    /// # Errors
    /// There is no room for the first layer.
    pub fn new(shape: Shape, has_room: HasRoom<'_>) -> Result<BloomFilter, FilterError> {
        // The error rates of all layers add up to the one that was asked for.
        let (error_rate, options) = match shape.expansion {
            Some(_) => (shape.error_rate * TIGHTENING, NOT_ROUNDED | WIDE_HASHES),
            None => (shape.error_rate, NOT_ROUNDED | WIDE_HASHES | NON_SCALING),
        };
        let layers = vec![Layer::new(shape.capacity, error_rate, has_room)?];
        Ok(BloomFilter { layers, items_count: 0, options, expansion: shape.expansion.unwrap_or(2) })
    }

    pub fn layers(&self) -> &[Layer] {
        &self.layers
    }

    pub fn items_count(&self) -> u64 {
        self.items_count
    }

    /// See [`Shape::expansion`].
    pub fn expansion(&self) -> Option<u32> {
        (self.options & NON_SCALING == 0).then_some(self.expansion)
    }

    fn hashes(&self, item: &[u8]) -> (u64, u64) {
        if self.options & WIDE_HASHES == 0 {
            let a = murmur2(item, NARROW_SEED);
            return (a.into(), murmur2(item, a).into());
        }
        let a = murmur64a(item, WIDE_SEED);
        (a, murmur64a(item, a))
    }

    /// Whether the item may have been added.
    pub fn contains(&self, item: &[u8]) -> bool {
        let hashes = self.hashes(item);
        self.layers.iter().rev().any(|layer| layer.contains(hashes))
    }

    /// Adds an item. Returns false if the filter seems to have it already.
    ///
    /// # Errors
    /// The filter needs another layer, and cannot have one. It is unchanged then.
    pub fn add(&mut self, item: &[u8], has_room: HasRoom<'_>) -> Result<bool, FilterError> {
        let hashes = self.hashes(item);
        if self.layers.iter().rev().any(|layer| layer.contains(hashes)) {
            return Ok(false);
        }
        if let Some(full) = self.layers.last().filter(|last| last.items_count >= last.capacity) {
            let expansion = self.expansion().ok_or(FilterError::Full)?;
            let capacity = full.capacity.checked_mul(expansion.into()).ok_or(FilterError::NoMemory)?;
            self.layers.push(Layer::new(capacity, full.error_rate * TIGHTENING, has_room)?);
        }
        let last = self.layers.last_mut().expect("a filter has a layer");
        last.bits(hashes).for_each(|(index, mask)| *last.bitmap.get_mut(index) |= mask);
        last.items_count += 1;
        self.items_count = self.items_count.saturating_add(1);
        Ok(true)
    }

    fn is_sound(&self) -> bool {
        !self.layers.is_empty() && self.layers.iter().all(Layer::is_sound) && self.expansion() != Some(0)
    }
}

impl Paged for BloomFilter {
    const INFO: TypeInfo = TypeInfo {
        name: "MBbloom--",
        version: 4,
        module: "bf",
        prefix: "bf.",
        own_command: "bf.loadchunk",
        category: "@bloom",
    };

    fn arrays_count(&self) -> usize {
        self.layers.len()
    }

    fn array(&self, number: usize) -> &Pages {
        &self.layers[number].bitmap
    }

    fn array_mut(&mut self, number: usize) -> &mut Pages {
        &mut self.layers[number].bitmap
    }

    fn fields(&self) -> Vec<Field> {
        use Field::{Blob, Double, Unsigned};
        let head = [self.items_count, self.layers.len() as u64, self.options.into(), self.expansion.into()];
        let layers = self.layers.iter().flat_map(|layer| {
            [
                Unsigned(layer.capacity),
                Double(layer.error_rate),
                Unsigned(layer.hashes_count.into()),
                Double(layer.bits_per_item),
                Unsigned(layer.bits_count),
                Unsigned(layer.exponent.into()),
                Blob(layer.bitmap.len()),
                Unsigned(layer.items_count),
            ]
        });
        head.into_iter().map(Unsigned).chain(layers).collect()
    }

    fn header(&self) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        let layers_count = self.layers.len() as u64;
        write_header(
            &[(self.items_count, 8), (layers_count, 4), (self.options.into(), 4), (self.expansion.into(), 4)],
            &mut out,
        );
        for layer in &self.layers {
            let numbers = [
                (layer.bitmap.len() as u64, 8),
                (layer.bits_count, 8),
                (layer.items_count, 8),
                (layer.error_rate.to_bits(), 8),
                (layer.bits_per_item.to_bits(), 8),
                (layer.hashes_count.into(), 4),
                (layer.capacity, 8),
                (layer.exponent.into(), 1),
            ];
            write_header(&numbers, &mut out);
        }
        Some(out)
    }

    fn read_header(mut header: Header<'_>) -> Option<BloomFilter> {
        let items_count = header.number(8)?;
        let layers_count = header.number(4)?;
        let (options, expansion) = (header.number(4)? as u32, header.number(4)? as u32);
        let mut layer = || {
            Some(Layer {
                bitmap: Pages::declared(header.number(8)?.try_into().ok()?),
                bits_count: header.number(8)?,
                items_count: header.number(8)?,
                error_rate: f64::from_bits(header.number(8)?),
                bits_per_item: f64::from_bits(header.number(8)?),
                hashes_count: header.number(4)? as u32,
                capacity: header.number(8)?,
                exponent: header.number(1)? as u8,
            })
        };
        let layers = (0..layers_count).map(|_| layer()).collect::<Option<_>>()?;
        Some(BloomFilter { layers, items_count, options, expansion })
            .filter(|filter| header.0.is_empty() && filter.is_sound())
    }

    fn from_fields(fields: &mut Fields<'_>) -> Result<BloomFilter, Damage> {
        let items_count = fields.unsigned()?;
        let layers_count: u32 = fields.unsigned()?;
        let (options, expansion) = (fields.unsigned()?, fields.unsigned()?);
        let mut layer = || {
            Ok(Layer {
                capacity: fields.unsigned()?,
                error_rate: fields.double()?,
                hashes_count: fields.unsigned()?,
                bits_per_item: fields.double()?,
                bits_count: fields.unsigned()?,
                exponent: fields.unsigned()?,
                bitmap: Pages::declared(fields.blob()?),
                items_count: fields.unsigned()?,
            })
        };
        let layers = (0..layers_count).map(|_| layer()).collect::<Result<_, Damage>>()?;
        let filter = BloomFilter { layers, items_count, options, expansion };
        if filter.is_sound() { Ok(filter) } else { Err("the sizes of a Bloom filter do not fit together") }
    }
}
