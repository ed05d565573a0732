//! The parts of a core that have no module of their own.

use std::cell::Cell;

use super::long_reads::LongRead;
use crate::base::block_size::Counter;
use crate::base::client_ref::ClientRef;
use crate::base::hash::HashMap;
use crate::engine::blocking::Wait;
use crate::engine::client::Client;
use crate::engine::client_figures::RoundSums;
use crate::engine::command_log::CommandLogs;
use crate::engine::hot_keys::Session;
use crate::engine::latency::LatencyEvents;
use crate::engine::memory_limit::{TurnReplies, WorkBudget};
use crate::engine::slot_usage::SlotUsage;
use crate::engine::tracking::{Prefixes, Redirects};

/// The allocator's counters for one thread or for the whole process.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemoryFigures {
    /// Bytes that this core has allocated, minus those that it has freed. May be negative, because a core can free what
    /// another core has allocated.
    pub allocated_bytes: i64,
    /// The part of them that is data (`base::account`).
    pub data_bytes: i64,
}

/// What DEBUG has switched, for tests.
pub struct DebugSwitches {
    /// DEBUG SET-DISABLE-DENY-SCRIPTS: scripts may call commands that they normally may not. For tests only.
    pub allows_all_in_scripts: bool,
    /// DEBUG SET-ACTIVE-EXPIRE. Only tests switch this off.
    pub active_expire: bool,
    /// DEBUG PAUSE-CRON: the tick does nothing. For tests only.
    pub paused_tick: bool,
    /// DEBUG SET-SKIP-CHECKSUM-VALIDATION: payloads and files are read even if their checksums are wrong. For tests
    /// only.
    pub skips_checksums: bool,
    /// DEBUG has changed data, which the journal does not record.
    pub has_changed_data: bool,
}

/// How much memory one core has, by the allocator and by what that cannot see.
pub struct CoreMemory {
    /// Reads the allocator's counters of this thread.
    pub figures: fn() -> MemoryFigures,
    /// Adds to these counters. Lua uses it for the memory that scripts take.
    pub counter: Counter,
    /// Bytes that this core had allocated before the first client came.
    pub startup_bytes: i64,
    /// Work memory that was set aside when `maxmemory` last changed (core 0 only).
    pub reserved_bytes: i64,
    /// Its part of the counted bytes when it last compared the node's memory with `maxmemory`.
    pub judged_bytes: Cell<i64>,
    /// When it may next wake the cores that can make room by packing, in monotonic microseconds.
    pub wake_packers_at_us: u64,
    pub work: WorkBudget,
    /// What this turn has charged against `maxmemory-clients`.
    pub replies: Option<Box<TurnReplies>>,
    /// What the clients took at the last tick, if they were many.
    pub client_sums: Option<Box<RoundSums>>,
    /// Whether this core has ever lent or borrowed keys.
    pub has_shared_keys: bool,
    /// Memory that other cores have allocated and sent here, minus the reverse, as reported by the runtime.
    pub gained_bytes: i64,
    /// About the memory of the slots that have come from other cores, minus that of those that have left.
    pub relocated_bytes: i64,
    /// Memory of the results that this core holds for queries and cursors, as reported by the runtime.
    pub results_bytes: usize,
    /// The memory of the machine or of its container when the node started, in bytes.
    pub system_bytes: u64,
}

/// What is known about the command that runs now, beside its `Call`.
#[derive(Default)]
pub struct RunningCommand {
    /// The id of the client whose command runs. 0 in background work.
    pub client_id: u64,
    /// A client of another core, while its transaction runs here.
    pub guest: Option<Box<Client>>,
    /// What the last handler waits for (see `blocking`).
    pub wait: Option<Wait>,
    /// The handler may leave a long read, and the one that it has left.
    pub may_read_long: bool,
    pub long_read: Option<LongRead>,
    /// Whether a script has called the running command.
    pub in_script: bool,
    /// The running command is one of a client that sees expired keys (CLIENT IMPORT-SOURCE).
    pub serves_import_source: bool,
    /// All cores stand between two requests, and one of them runs a request alone.
    pub is_at_barrier: bool,
}

/// What a core logs and measures of single calls.
#[derive(Default)]
pub struct Observations {
    /// What requests to this core's slots have cost, while this is measured.
    pub slot_usage: SlotUsage,
    pub command_logs: CommandLogs,
    /// The last session of HOTKEYS, until it is reset.
    pub hot_keys: Option<Box<Session>>,
    pub latency: LatencyEvents,
    /// Calls that take this long are reported: the lower threshold of the slow log and the latency monitor.
    pub slow_threshold_ns: u64,
    /// Calls with a reply of at least this size are observed (`execute::observe`). 0 while every call is measured.
    pub reply_bytes: usize,
    /// Whether any limit applies to a reply while it grows.
    pub limits_replies: bool,
    /// Requests of at least this size are logged.
    pub large_request_bytes: usize,
}

/// What one core knows about the clients of all cores that cache keys (`tracking`).
#[derive(Default)]
pub struct Caching {
    /// Which clients cache which keys (client-side caching).
    pub prefixes: Prefixes,
    /// Which of these clients have their invalidations sent to others.
    pub redirects: Redirects,
    /// By id: the present addresses of clients that have moved, and whose old ones may be stored for invalidations.
    pub moved_clients: HashMap<u64, ClientRef>,
}

impl Default for DebugSwitches {
    fn default() -> DebugSwitches {
        DebugSwitches {
            allows_all_in_scripts: false,
            active_expire: true,
            paused_tick: false,
            skips_checksums: false,
            has_changed_data: false,
        }
    }
}

impl CoreMemory {
    /// Nothing is counted beside the allocator's figures yet.
    pub fn new(figures: fn() -> MemoryFigures, counter: Counter, system_bytes: u64) -> CoreMemory {
        CoreMemory {
            figures,
            counter,
            startup_bytes: 0,
            judged_bytes: Cell::new(0),
            wake_packers_at_us: 0,
            work: WorkBudget::default(),
            replies: None,
            has_shared_keys: false,
            gained_bytes: 0,
            relocated_bytes: 0,
            reserved_bytes: 0,
            results_bytes: 0,
            client_sums: None,
            system_bytes,
        }
    }

    /// Bytes that this core has allocated, as the memory limits count them.
    #[inline]
    pub fn allocated_bytes(&self) -> i64 {
        (self.figures)().allocated_bytes
    }

    /// The part of them that is work. Only the difference of two results has a meaning.
    #[inline]
    pub fn work_bytes(&self) -> isize {
        let figures = (self.figures)();
        (figures.allocated_bytes - figures.data_bytes) as isize
    }
}
