//! How much memory each kind of background work and of buffers may take. Only this table derives that from `maxmemory`.
//!
//! Each consumer gets a fraction of the *data limit*: `maxmemory`, or without that the part of the container or machine that
//! the manual advises for it. So a node with default settings is as careful in a small container as a configured one.
//!
//! A consumer adds the least that it needs to get on, and the most that is of use to it. Requests, replies and queries have
//! no fixed share: `engine::memory` measures them.

use super::system_memory::MAXMEMORY_ADVISED_PERCENT;

/// Something that buffers data, and can do with less.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consumer {
    /// The records of all cores that are not in their append-only files yet.
    WriteLog,
    /// Each kind of queue that writes pass before, such as the input of the clients that wait.
    WriteQueues,
    /// The stream that a replica keeps in memory during a full synchronisation.
    SyncBuffer,
    /// The encoded keys of a snapshot that are not written yet.
    SnapshotWindows,
    /// What scripts add while they may still be undone.
    ScriptAttempts,
    /// The values from which compression learns its dictionaries.
    CompressionSamples,
    /// The changes that all search indexes have still to apply.
    IndexBacklogs,
}

impl Consumer {
    /// It gets the data limit divided by this.
    const fn divisor(self) -> u64 {
        match self {
            Consumer::WriteLog => 10,
            Consumer::WriteQueues => 40,
            Consumer::SyncBuffer | Consumer::IndexBacklogs => 8,
            Consumer::SnapshotWindows => 64,
            Consumer::ScriptAttempts => 16,
            Consumer::CompressionSamples => 32,
        }
    }
}

/// The allowances of one node, by its present settings and the present size of its container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowances {
    data_limit_bytes: u64,
}

impl Allowances {
    pub const UNLIMITED: Allowances = Allowances { data_limit_bytes: u64::MAX };

    /// `maxmemory_bytes` is 0 if it is not set. `system_bytes` is the limit of the container, or else the machine's memory.
    pub fn new(maxmemory_bytes: u64, system_bytes: u64) -> Allowances {
        let data_limit_bytes = match maxmemory_bytes {
            0 => system_bytes / 100 * MAXMEMORY_ADVISED_PERCENT,
            bytes => bytes.min(system_bytes),
        };
        Allowances { data_limit_bytes }
    }

    /// The bytes that the data are expected to take at most.
    #[inline]
    pub fn data_limit_bytes(self) -> u64 {
        self.data_limit_bytes
    }

    /// The bytes of a consumer, for all cores together.
    #[inline]
    pub fn bytes_of(self, consumer: Consumer) -> u64 {
        self.data_limit_bytes / consumer.divisor()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_maxmemory_a_node_has_the_allowances_of_the_advised_one() {
        assert_eq!(Allowances::new(0, 1000), Allowances::new(700, 1000));
        assert_eq!(
            [200, 1000, 5000].map(|bytes| Allowances::new(bytes, 1000).bytes_of(Consumer::WriteLog)),
            [20, 100, 100]
        );
    }
}
