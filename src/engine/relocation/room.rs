//! For how many active cores a node has memory. Only `active-cores auto` asks.
//!
//! A resting core takes little. An active one fills receive buffers, envelopes and chunks of its journal, and has
//! pages of its own for each size of block.

use crate::base::system_memory::is_maxmemory_unsafe;
use crate::config::Config;

/// The room that each active core but the first needs. It takes about half of that, and the rest is for the requests.
const CORE_BYTES: u64 = 8 << 20;
/// What each core takes even while it rests, with the kernel's memory for its thread and its ring.
const RESTING_CORE_BYTES: u64 = 512 << 10;
/// What a container needs for the program, sockets and files on their way to the disk.
const BASE_BYTES: u64 = 16 << 20;
/// The requests of a full node need about this share of `maxmemory` beside its data.
const WORK_PERCENT: u64 = 15;
/// A load gets one core for so much of `maxmemory`. More would add their buffers and threads, and save only milliseconds.
const LOADED_BYTES_PER_CORE: u64 = 16 << 20;

/// `cores auto` starts one core for so much of a container's limit, but always allows the smallest count.
const CONTAINER_BYTES_PER_CORE: u64 = 16 << 20;
const CONTAINER_CORES_MIN: usize = 8;

/// How many cores `cores auto` starts on so many CPUs. A full container has no room to make more of them active, and even at
/// rest they would take the memory that its requests need.
pub fn auto_cores_count(cpus_count: usize, container_limit_bytes: Option<u64>) -> usize {
    let fitting_count = |bytes: u64| ((bytes / CONTAINER_BYTES_PER_CORE) as usize).max(CONTAINER_CORES_MIN);
    cpus_count.min(container_limit_bytes.map_or(usize::MAX, fitting_count))
}

/// The memory from which more cores would take theirs.
#[derive(Clone, Copy, Debug)]
pub struct CoreRoom {
    /// The limit of the container, or else the memory of the machine.
    pub system_bytes: u64,
    /// The part of it that is available now.
    pub available_bytes: u64,
    /// The size of the data that are about to be loaded, or 0.
    pub coming_bytes: u64,
    /// All cores of the node, active or not.
    pub all_cores_count: usize,
}

impl CoreRoom {
    /// The room of a node that has no data yet.
    pub fn of_empty_node(system_bytes: u64, coming_bytes: u64, all_cores_count: usize) -> CoreRoom {
        CoreRoom { system_bytes, available_bytes: system_bytes, coming_bytes, all_cores_count }
    }

    /// How many cores may be active, at least 1. What the data and their work will grow to is no room.
    pub fn cores_count(self, config: &Config) -> usize {
        // A `maxmemory` that does not fit says nothing about the data to come.
        let fitting_bytes =
            Some(config.maxmemory.bytes).filter(|bytes| !is_maxmemory_unsafe(*bytes, self.system_bytes));
        // Files can be much larger than their data, which such a `maxmemory` has limited.
        let data_bytes = fitting_bytes.map_or(self.coming_bytes, |bytes| bytes + bytes / 100 * WORK_PERCENT);
        let taken_bytes = data_bytes.saturating_add(BASE_BYTES + RESTING_CORE_BYTES * self.all_cores_count as u64);
        let room_bytes = self.available_bytes.min(self.system_bytes.saturating_sub(taken_bytes));
        1 + (room_bytes / CORE_BYTES) as usize
    }

    /// How many of `usable_count` cores load large files, at least 1. Each has threads beside it that read for it.
    pub fn loading_cores_count(self, config: &Config, usable_count: usize) -> usize {
        let useful_count = match config.maxmemory.bytes {
            0 => usable_count,
            bytes => (bytes.max(self.coming_bytes) / LOADED_BYTES_PER_CORE).max(1) as usize,
        };
        self.cores_count(config).min(useful_count).min(usable_count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All sizes are in MiB. Returns the cores for requests, and those for a load.
    fn counts(system: u64, available: u64, maxmemory: u64, coming: u64) -> (usize, usize) {
        let mut config = Config::default();
        config.maxmemory.bytes = maxmemory << 20;
        let room = CoreRoom {
            system_bytes: system << 20,
            available_bytes: available << 20,
            coming_bytes: coming << 20,
            all_cores_count: 64,
        };
        (room.cores_count(&config).min(64), room.loading_cores_count(&config, 64))
    }

    #[test]
    fn cores_leave_room_for_the_data_to_come_and_for_the_resting_cores() {
        assert_eq!(counts(256, 250, 179, 0), (1, 1));
        assert_eq!(counts(512, 500, 358, 0), (7, 7));
        assert_eq!(counts(256, 250, 0, 200), (2, 2));
        assert_eq!(counts(256, 250, 0, 300), (1, 1));
    }

    #[test]
    fn files_that_are_larger_than_maxmemory_take_no_more_room() {
        assert_eq!(counts(1024, 1000, 64, 5000), (64, 64));
    }

    #[test]
    fn only_a_small_container_has_fewer_cores_than_cpus() {
        let limits = [None, Some(1024), Some(256), Some(64)];
        assert_eq!(limits.map(|mib| auto_cores_count(64, mib.map(|mib| mib << 20))), [64, 64, 16, 8]);
        assert_eq!(auto_cores_count(4, Some(64 << 20)), 4);
    }

    #[test]
    fn a_full_container_has_room_for_one_core() {
        assert_eq!(counts(512, 7, 358, 0), (1, 1));
    }

    #[test]
    fn a_maxmemory_that_does_not_fit_reserves_nothing() {
        assert_eq!(counts(4096, 4000, 8192, 0), (64, 64));
    }

    #[test]
    fn on_a_large_machine_a_small_maxmemory_limits_only_the_cores_that_load() {
        assert_eq!(counts(65_536, 60_000, 179, 16), (64, 11));
        assert_eq!(counts(65_536, 60_000, 179, 2000), (64, 64));
        assert_eq!(counts(65_536, 60_000, 0, 16), (64, 64));
    }
}
