//! How much of the node's memory one core may use for plain values, and for samples.

use crate::base::system_memory::MAXMEMORY_ADVISED_PERCENT;
use crate::engine::core::Core;
use crate::keyspace::packing::Budget;

/// New and hot values may stay plain in these fractions of the node's data. Each core allows at least so many bytes for
/// each, if the limit is large enough.
const NEW_DIVISOR: i64 = 16;
const HOT_DIVISOR: i64 = 4;
const QUEUE_BYTES_MIN: i64 = 256 << 10;
/// Any number of values may become plain while this fraction of the limit stays free.
const ROOMY_DIVISOR: i64 = 8;
/// Hot values leave this fraction free, for what the cores have not told each other yet.
const RESERVE_DIVISOR: i64 = 64;
/// A survey has this fraction of the limit, and at most so many bytes.
const SURVEY_DIVISOR: i64 = 4;
const SURVEY_BYTES_MAX: i64 = 4 << 20;

/// This core's budget, if the node has `data_bytes`. The cores share only half of what is free, because each may use its
/// part before it hears of the others.
pub fn budget(core: &Core, data_bytes: i64) -> Budget {
    let (limit_bytes, cores_count) = (limit_bytes(core), core.view.owners.cores_count() as i64);
    let queue_bytes = |divisor: i64| {
        (data_bytes / divisor / cores_count).max(QUEUE_BYTES_MIN).min(limit_bytes / divisor / cores_count) as usize
    };
    let free_bytes = |divisor: i64| (limit_bytes - limit_bytes / divisor - data_bytes.max(0)) / (2 * cores_count);
    Budget {
        new_bytes: queue_bytes(NEW_DIVISOR),
        hot_bytes: queue_bytes(HOT_DIVISOR),
        room_bytes: if core.view.disk.loading { 0 } else { free_bytes(ROOMY_DIVISOR).max(0) as usize },
        spare_bytes: free_bytes(RESERVE_DIVISOR),
    }
}

/// The size of this core's part of a survey.
pub fn survey_bytes(core: &Core) -> usize {
    (limit_bytes(core) / SURVEY_DIVISOR).min(SURVEY_BYTES_MAX) as usize / core.view.owners.cores_count()
}

/// `maxmemory`, or else the memory of the machine or the container. Plain values can be several times as large as compressed
/// ones, so with compression only the advised part of that memory counts.
pub fn limit_bytes(core: &Core) -> i64 {
    let bytes = match core.view.config.maxmemory.bytes {
        0 if core.view.config.compresses() => core.memory.system_bytes / 100 * MAXMEMORY_ADVISED_PERCENT,
        0 => core.memory.system_bytes,
        bytes => bytes,
    };
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
