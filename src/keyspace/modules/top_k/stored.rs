//! The stored form of a top-k sketch, which is that of Redis, and its memory.
//!
//! ```text
//! value    k, width, depth, decay, buckets, heap, item ... (k of them, each with a zero byte behind it)
//! bucket   fingerprint (4 bytes), count (4)                                   all little-endian
//! place    fingerprint (4), length of the item (4), an address (8), count (4), padding (4)
//! ```
//!
//! The address means nothing outside of the process that wrote it, and is 0 here. The padding of the first place has the
//! number of additions. Redis ignores it, and any number that Redis leaves there will do.

use super::{Leader, Shape, TopK};
use crate::base::sharing::Share;
use crate::keyspace::defragmentation::Mover;
use crate::keyspace::entry::size_class;
use crate::keyspace::modules::pages::Pages;
use crate::keyspace::modules::stored::{Fields, write_terminated};
use crate::keyspace::modules::{Blob, BlobPlace, Damage, Field, Loader, ModuleType, TypeInfo};
use crate::keyspace::trail::Trail;
use crate::keyspace::{Collection, Object};

const PLACE_BYTES: usize = 24;
/// Which four bytes of a place have what.
const FINGERPRINT_WORD: usize = 0;
const COUNT_WORD: usize = 4;
const PADDING_WORD: usize = 5;
/// The number of the blob with the first item.
const FIRST_ITEM_BLOB: usize = 2;
/// Defragmentation moves so many items at a time.
const PART_LEADERS: usize = 128;

impl ModuleType for Box<TopK> {
    const INFO: TypeInfo = TypeInfo {
        name: "TopK-TYPE",
        version: 0,
        module: "bf",
        prefix: "topk.",
        own_command: "topk.query",
        category: "@topk",
    };

    fn memory_bytes(&self) -> usize {
        let heap_bytes = size_class(self.heap.len() * size_of::<Leader>());
        size_class(size_of::<TopK>()) + self.buckets.memory_bytes() + heap_bytes + self.items_bytes
    }

    fn free_effort(&self) -> usize {
        self.buckets.free_effort() + self.heap.len()
    }

    fn dismantle(&mut self, budget: &mut usize) -> bool {
        let are_buckets_freed = self.buckets.dismantle(budget);
        let Some(heap) = self.heap.unshared() else { return are_buckets_freed };
        let freed_count = heap.len().min(*budget);
        heap.truncate(heap.len() - freed_count);
        *budget -= freed_count;
        are_buckets_freed && heap.is_empty()
    }

    /// A part is some items. The first one also has the buckets and the heap.
    fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
        let sketch = mover.with_first(part, self);
        if part == 0 {
            sketch.buckets.defragment(mover);
        }
        let Some(heap) = sketch.heap.unshared() else { return false };
        if part == 0 {
            mover.list(heap);
        }
        heap.iter_mut().skip(part * PART_LEADERS).take(PART_LEADERS).for_each(|leader| mover.bytes(&mut leader.item));
        (part + 1) * PART_LEADERS < heap.len()
    }

    fn share(&mut self) -> Self {
        Box::new(TopK { buckets: self.buckets.share(), heap: self.heap.share(), trail: Trail::default(), ..**self })
    }

    fn stored_bytes(&self) -> usize {
        self.buckets.len() + self.heap.len() * PLACE_BYTES + self.items_bytes
    }

    fn fields(&self) -> Vec<Field> {
        let Shape { k, width, depth, decay } = self.shape;
        let mut fields = Vec::from([k, width, depth].map(|number| Field::Unsigned(number.into())));
        fields.extend([
            Field::Double(decay),
            Field::Blob(self.buckets.len()),
            Field::Blob(self.heap.len() * PLACE_BYTES),
        ]);
        fields.extend(self.heap.iter().map(|leader| Field::Blob(leader.item.len() + 1)));
        fields
    }

    fn write_blob(&self, number: usize, place: &mut BlobPlace, end: usize, out: &mut Vec<u8>) -> bool {
        match number {
            0 => self.buckets.write_blob(place, end, out),
            1 => write_heap(self, place, end, out),
            _ => write_terminated(&self.heap[number - FIRST_ITEM_BLOB].item, place, end, out),
        }
    }

    fn loader(fields: &[Field]) -> Result<Box<dyn Loader>, Damage> {
        let mut fields = Fields(fields.iter());
        let shape = Shape {
            k: fields.unsigned()?,
            width: fields.unsigned()?,
            depth: fields.unsigned()?,
            decay: fields.double()?,
        };
        let (buckets_bytes, heap_bytes) = (fields.blob()?, fields.blob()?);
        let is_sound = shape.k > 0
            && shape.decay > 0.0
            && shape.decay <= 1.0
            && buckets_bytes > 0
            && shape.buckets_bytes() == Some(buckets_bytes)
            && (shape.k as usize).checked_mul(PLACE_BYTES) == Some(heap_bytes);
        if !is_sound {
            return Err("the options and sizes of a top-k sketch do not fit together");
        }
        (0..shape.k).try_for_each(|_| fields.blob().map(drop))?;
        fields.finish()?;
        let heap = Vec::with_capacity(shape.k as usize).into();
        let sketch = TopK {
            shape,
            buckets: Pages::declared(buckets_bytes),
            heap,
            items_bytes: 0,
            additions_count: 0,
            trail: Trail::default(),
        };
        Ok(Box::new(TopKLoader(Some(sketch))))
    }
}

/// `place` has the number of the next leader.
fn write_heap(sketch: &TopK, place: &mut BlobPlace, end: usize, out: &mut Vec<u8>) -> bool {
    for (number, leader) in sketch.heap.iter().enumerate().skip(place.pop().unwrap_or(0)) {
        if out.len() >= end {
            place.push(number);
            return false;
        }
        let padding = if number == 0 { sketch.additions_count } else { 0 };
        for word in [leader.fingerprint, leader.item.len() as u32, 0, 0, leader.count, padding] {
            out.extend_from_slice(&word.to_le_bytes());
        }
    }
    true
}

/// Fills the buckets and the heap of a sketch whose sizes have been checked.
#[derive(Debug)]
struct TopKLoader(Option<TopK>);

impl Loader for TopKLoader {
    fn go_on(&mut self, blobs: &mut [Blob<'_>], mut budget_bytes: usize) -> Result<Option<Object>, Damage> {
        /// Loading a leader takes as long as copying so many bytes.
        const LEADER_EFFORT_BYTES: usize = 256;
        let sketch = self.0.as_mut().expect("a loader is not used after its end");
        let [buckets, heap, items @ ..] = blobs else { unreachable!("the fields have been checked") };
        if !sketch.buckets.load(buckets, &mut budget_bytes) {
            return Ok(None);
        }
        for item in &mut items[sketch.heap.len()..] {
            if budget_bytes == 0 {
                return Ok(None);
            }
            let (place, item) = (heap.take(PLACE_BYTES), item.take(usize::MAX));
            let word = |number: usize| u32::from_le_bytes(place.as_chunks().0[number]);
            if sketch.heap.is_empty() {
                sketch.additions_count = word(PADDING_WORD);
            }
            // The length in the place is not used, because Redis stores an item only up to its first zero byte.
            let (_, item) = item.split_last().ok_or("an item of a top-k sketch lacks its end")?;
            sketch.heap.push(Leader {
                fingerprint: word(FINGERPRINT_WORD),
                count: word(COUNT_WORD),
                item: item.into(),
            });
            sketch.items_bytes += size_class(item.len());
            budget_bytes = budget_bytes.saturating_sub(LEADER_EFFORT_BYTES + item.len());
        }
        Ok(self.0.take().map(TopK::into_object))
    }
}
