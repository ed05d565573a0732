//! The parts of a core that have no module of their own.

use super::long_reads::LongRead;
use crate::base::client_ref::ClientRef;
use crate::base::hash::HashMap;
use crate::engine::blocking::Wait;
use crate::engine::client::Client;
use crate::engine::command_log::CommandLogs;
use crate::engine::hot_keys::Session;
use crate::engine::latency::LatencyEvents;
use crate::engine::origin::Origin;
use crate::engine::slot_usage::SlotUsage;
use crate::engine::tracking::{Prefixes, Redirects};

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
    /// The origin of the running command, for code that does not get its call. `Client` in background work.
    pub origin: Origin,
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
    /// Requests of at least this size are logged.
    pub large_request_bytes: usize,
}

/// What one core knows about the clients of all cores that cache keys (`tracking`).
#[derive(Clone, Default)]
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
