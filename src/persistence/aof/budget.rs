//! How much memory the records on their way to the append-only files may take. `maxmemory` does not count that memory, so it
//! must fit between `maxmemory` and the limit of the container.

use crate::base::allowances::Allowances;
use crate::base::consumers::Consumer;
use crate::config::Config;

/// The largest budget of a node.
const NODE_BYTES_MAX: u64 = 256 << 20;
/// With less, writes would be too small for the disk to keep up.
const CORE_BYTES_MIN: u64 = 2 << 20;
/// More written bytes than this would push the buffers of new records out of the processor's caches.
const UNSYNCED_BYTES_MAX: u64 = 8 << 20;
/// The range of [`transit_bytes_max`].
const TRANSIT_BYTES_MIN: usize = 1 << 20;
const TRANSIT_BYTES_MAX: usize = 8 << 20;

/// How many bytes may wait in each of `queues_count` queues between the cores, on their way to the files.
pub fn transit_bytes_max(config: &Config, allowances: &Allowances, queues_count: usize) -> usize {
    queue_bytes_max(config, allowances, queues_count).clamp(TRANSIT_BYTES_MIN, TRANSIT_BYTES_MAX)
}

/// The share of each of `queues_count` queues before the files, in bytes. There is no limit without files.
pub fn queue_bytes_max(config: &Config, allowances: &Allowances, queues_count: usize) -> usize {
    if !config.appendonly {
        return usize::MAX;
    }
    allowances.bytes_of(Consumer::WriteQueues) as usize / queues_count.max(1)
}

/// The share of one core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    memory_bytes: u64,
}

impl Budget {
    /// The share of each of `writers_count` cores that write to a file.
    pub fn new(allowances: &Allowances, writers_count: usize) -> Budget {
        let node_bytes = allowances.bytes_of(Consumer::WriteLog).min(NODE_BYTES_MAX);
        Budget { memory_bytes: (node_bytes / writers_count.max(1) as u64).max(CORE_BYTES_MIN) }
    }

    /// With more bytes of records than this in memory, writes wait. Their buffers can be half empty.
    pub fn kept_bytes_max(self) -> u64 {
        self.memory_bytes / 2
    }

    /// Written records stay in memory for a second attempt while no more bytes than this wait for an fsync.
    pub fn unsynced_bytes_max(self) -> u64 {
        (self.kept_bytes_max() / 2).min(UNSYNCED_BYTES_MAX)
    }
}
