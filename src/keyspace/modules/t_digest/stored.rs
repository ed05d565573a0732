//! The stored form of a t-digest, which is that of Redis, and its memory.
//!
//! ```text
//! doubles    compression, min, max
//! integers   capacity, centroids, buffered observations, merges
//! doubles    weight of the centroids, weight of the buffer, mean ..., weight ...
//! ```
//!
//! The buffer itself is not stored. Redis merges it first, unless the digest has only one observation.

use super::{Centroid, OBSERVATIONS_MAX, TDigest};
use crate::keyspace::defragmentation::Mover;
use crate::keyspace::entry::size_class;
use crate::keyspace::modules::stored::Fields;
use crate::keyspace::modules::{Blob, BlobPlace, Damage, Field, Loader, ModuleType, TypeInfo};
use crate::keyspace::{Collection, Object};

/// Two doubles with their tags.
const STORED_CENTROID_BYTES: usize = 18;
const UNSOUND: Damage = "the numbers of a t-digest do not fit together";

impl ModuleType for Box<TDigest> {
    const INFO: TypeInfo = TypeInfo {
        name: "TDIS-TYPE",
        version: 0,
        module: "bf",
        prefix: "tdigest.",
        own_command: "tdigest.quantile",
        category: "@tdigest",
    };

    fn memory_bytes(&self) -> usize {
        size_class(size_of::<TDigest>()) + size_class(self.centroids.capacity() * size_of::<Centroid>())
    }

    fn free_effort(&self) -> usize {
        1
    }

    fn dismantle(&mut self, _: &mut usize) -> bool {
        true
    }

    fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
        let digest = mover.with_first(part, self);
        mover.list(&mut digest.centroids);
        false
    }

    /// A copy costs less than one write.
    fn share(&mut self) -> Self {
        self.clone()
    }

    fn stored_bytes(&self) -> usize {
        self.centroids.len() * STORED_CENTROID_BYTES
    }

    fn fields(&self) -> Vec<Field> {
        let mut fields = Vec::from([self.compression.into(), self.min, self.max].map(Field::Double));
        // With the compression 1, a heavy digest can have more centroids than its capacity.
        let capacity = self.capacity().max(self.centroids.len());
        fields.extend([capacity as u64, self.centroids.len() as u64, 0, self.merges_count].map(Field::Unsigned));
        fields.extend([self.observations_count as f64, 0.0].map(Field::Double));
        fields.extend(self.centroids.iter().map(|centroid| Field::Double(centroid.mean)));
        fields.extend(self.centroids.iter().map(|centroid| Field::Double(centroid.weight as f64)));
        fields
    }

    fn write_blob(&self, _: usize, _: &mut BlobPlace, _: usize, _: &mut Vec<u8>) -> bool {
        unreachable!("a t-digest has no blobs")
    }

    fn loader(fields: &[Field]) -> Result<Box<dyn Loader>, Damage> {
        Ok(Box::new(Loaded(Some(read(Fields(fields.iter()))?))))
    }
}

fn read(mut fields: Fields<'_>) -> Result<TDigest, Damage> {
    let mut digest = TDigest::new(positive_integer(fields.double()?, u32::MAX.into())? as u32);
    let (min, max) = (fields.double()?, fields.double()?);
    let _capacity: u64 = fields.unsigned()?;
    let (centroids_count, buffered_count): (usize, u64) = (fields.unsigned()?, fields.unsigned()?);
    digest.merges_count = fields.unsigned()?;
    let _weights = (fields.double()?, fields.double()?);
    if centroids_count > fields.0.len() / 2 {
        return Err(UNSOUND);
    }
    digest.centroids.reserve_exact(centroids_count);
    for _ in 0..centroids_count {
        digest.centroids.push(Centroid { mean: fields.double()?, weight: 0 });
    }
    for centroid in &mut digest.centroids {
        centroid.weight = positive_integer(fields.double()?, OBSERVATIONS_MAX - digest.observations_count)?;
        digest.observations_count += centroid.weight;
    }
    fields.finish()?;
    if (centroids_count, buffered_count) == (0, 1) {
        digest.centroids.push(Centroid { mean: min, weight: 1 });
        digest.observations_count = 1;
    }
    if digest.centroids.is_empty() {
        return Ok(digest);
    }
    if !(min.is_finite() && max.is_finite() && min <= max) || digest.centroids.iter().any(|one| one.mean.is_nan()) {
        return Err(UNSOUND);
    }
    // Redis's rounding can put a mean a little beyond the next one.
    let mut lowest = min;
    for centroid in &mut digest.centroids {
        centroid.mean = centroid.mean.clamp(lowest, max);
        lowest = centroid.mean;
    }
    Ok(TDigest { min, max, ..digest })
}

/// The integer from 1 to `max` that a double stands for.
fn positive_integer(number: f64, max: u64) -> Result<u64, Damage> {
    Some(number as u64).filter(|integer| (1..=max).contains(integer) && *integer as f64 == number).ok_or(UNSOUND)
}

/// A digest has no blobs, so it is complete with its fields.
#[derive(Debug)]
struct Loaded(Option<TDigest>);

impl Loader for Loaded {
    fn go_on(&mut self, _: &mut [Blob<'_>], _: usize) -> Result<Option<Object>, Damage> {
        Ok(self.0.take().map(TDigest::into_object))
    }
}
