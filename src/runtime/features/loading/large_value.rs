//! A large value that a core decodes in steps. It is whole in one parcel, or its portions come in consecutive ones.

use std::sync::Arc;

use bytes::Bytes;

use super::parcel::{Chunk, KeyItem, Parcel};
use crate::keyspace::LoadedValue;
use crate::persistence::rdb::{LoadLimits, Portion, Purpose, RdbError, Step, ValueDecoder};

/// Where a value is in its file.
pub struct ValueOrigin {
    pub offset: u64,
    /// The fact of `rdb::active_times`, for a stream that has one.
    pub active_times: Option<String>,
}

impl ValueOrigin {
    /// Of the value that begins with this item.
    #[inline]
    pub fn of(parcel: &Parcel, item: &KeyItem) -> ValueOrigin {
        let offset = parcel.chunk.offset + if item.is_expanded { 0 } else { item.value.start as u64 };
        ValueOrigin { offset, active_times: parcel.chunk.active_times.get(&offset).cloned() }
    }
}

/// What a step has come to.
pub enum Progress {
    /// The item needs more steps.
    Paused,
    /// The item is used up, and the value goes on in a later parcel.
    NeedsNextItem,
    Ended(Result<Option<LoadedValue<'static>>, RdbError>, ValueOrigin),
}

/// The large value of one core, if it has begun one.
#[derive(Default)]
pub struct LargeValue(Option<Box<Begun>>);

struct Begun {
    decoder: ValueDecoder,
    origin: ValueOrigin,
    /// The decoder has the bytes of the present item.
    is_fed: bool,
}

/// Lets a decoder refer to a chunk. It lets go before the parcel returns, because the reader must free the chunk.
struct ChunkBytes(Arc<Chunk>);

impl AsRef<[u8]> for ChunkBytes {
    fn as_ref(&self) -> &[u8] {
        &self.0.bytes
    }
}

impl LargeValue {
    /// Whether this item must be decoded in steps.
    #[inline]
    pub fn takes(parcel: &Parcel, item: &KeyItem) -> bool {
        item.portion != Portion::Whole
            || !item.is_expanded && ValueDecoder::may_pay(item.kind, item.value.of(&parcel.chunk.bytes))
    }

    /// Does one step with such an item. No value of the files has more than `total_bytes`.
    pub fn step(&mut self, parcel: &Parcel, item: &KeyItem, limits: LoadLimits, total_bytes: u64) -> Progress {
        let mut begun = match self.0.take() {
            Some(begun) => begun,
            None => {
                let origin = ValueOrigin::of(parcel, item);
                match ValueDecoder::new(item.kind, limits, Purpose::Load { stored_bytes_max: total_bytes }) {
                    Ok(decoder) => Box::new(Begun { decoder, origin, is_fed: false }),
                    Err(error) => return Progress::Ended(Err(error), origin),
                }
            }
        };
        if !std::mem::replace(&mut begun.is_fed, true) {
            let chunk = Bytes::from_owner(ChunkBytes(parcel.chunk.clone()));
            begun.decoder.feed(chunk.slice_ref(item.value.of(&chunk)), item.portion.is_last());
        }
        let progress = match begun.decoder.step() {
            Ok(Step::Done(value)) => return Progress::Ended(Ok(value), begun.origin),
            Err(error) => return Progress::Ended(Err(error), begun.origin),
            Ok(Step::Paused) => Progress::Paused,
            Ok(Step::NeedsBytes) => {
                begun.is_fed = false;
                Progress::NeedsNextItem
            }
        };
        self.0 = Some(begun);
        progress
    }
}
