//! Whether a command may allocate much more than its request has, as BF.RESERVE does. It must ask before.

use super::state::CoreMemory;
use crate::config::Config;
use crate::keyspace::{EvictionRule, Keyspace};

/// Fewer bytes in one command are like those of any write, which are refused once the node is above its limit.
const CHECKED_BYTES_MIN: usize = 64 << 10;
/// From this size on, the allocator is asked before an allocation. A failed one would end the process.
const PROBED_BYTES_MIN: usize = 1 << 20;

/// What is free for one command.
pub struct Room<'a> {
    /// `maxmemory`. `None` without one, and for a command that has run before.
    limit_bytes: Option<u64>,
    can_evict: bool,
    /// What the command has got so far.
    granted_bytes: usize,
    memory: &'a CoreMemory,
}

impl<'a> Room<'a> {
    /// Without `config`, only the memory of the system counts.
    #[inline]
    pub fn new(config: Option<&Config>, keyspace: &Keyspace, memory: &'a CoreMemory) -> Room<'a> {
        let config = config.filter(|config| config.maxmemory.bytes != 0);
        let rule = config.and_then(|config| EvictionRule::of(config.maxmemory_policy));
        let can_evict = rule.is_some_and(|rule| !rule.volatile_only || keyspace.evictable_len(rule) > 0);
        Room { limit_bytes: config.map(|config| config.maxmemory.bytes), can_evict, granted_bytes: 0, memory }
    }

    /// Whether so many bytes fit into the system's memory, and below `maxmemory`. Up to half of that limit may come from
    /// evicted keys, for all allocations of the command together.
    pub fn has(&mut self, bytes: usize) -> bool {
        let command_bytes = self.granted_bytes.saturating_add(bytes);
        let fits = command_bytes < CHECKED_BYTES_MIN || {
            let all_bytes = self.memory.ledger.settle(self.memory.allocated_bytes());
            let with_these = |used_bytes: i64| used_bytes.max(0).unsigned_abs().saturating_add(bytes as u64);
            let fits_limit = |limit: u64| {
                with_these(self.memory.ledger.settle_counted(self.memory.own_bytes())) <= limit
                    || self.can_evict && command_bytes as u64 <= limit / 2
            };
            with_these(all_bytes) <= self.memory.system_bytes
                && self.limit_bytes.is_none_or(fits_limit)
                && self.can_allocate(bytes)
        };
        if fits {
            self.granted_bytes = command_bytes;
        } else {
            self.memory.refused_count.update(|count| count + 1);
        }
        fits
    }

    /// Whether the kernel would give so many bytes, whatever `maxmemory` says. It may not under `ulimit -v` or `ulimit -d`,
    /// or without overcommit.
    pub fn can_allocate(&self, bytes: usize) -> bool {
        if bytes < PROBED_BYTES_MIN {
            return true;
        }
        let mut probe = Vec::<u8>::new();
        // In several blocks, the same bytes take more address space.
        let fits = probe.try_reserve_exact(bytes.saturating_add(bytes / 4)).is_ok();
        drop(std::hint::black_box(probe));
        fits
    }
}
