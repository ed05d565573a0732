//! The table of INFO's fields: section, name, and how the value is computed, in the order in which they are shown.
//!
//! Names and sections are those of Redis 8 and Valkey 9, with a few of our own. A field whose subject
//! does not exist yet shows Redis's neutral value and says here what will bring the real one.

use std::borrow::Cow;

use crate::base::consumers;
use crate::base::guards::Guard;
use crate::base::verdict::Question::{Promotion, Reads, Writes};
use crate::cluster::machine::SyncProgress;
use crate::engine::accounts::log::Reason;
use Section::{
    Clients, Cluster, ClusterInfo, Commandstats, Cores, Cpu, Debug as Debugging, Errorstats, Group, Guards, Keyspace,
    Latencystats, Memory, Modules, Persistence as Saved, Replication as Replicas, Search, Server, Stats,
};

use super::figures::{DatabaseFigures, Figures, human, ratio, two_decimals};
use crate::base::clock::lru_clock;
use crate::base::version::{COMMIT, IS_DIRTY, REDIS_VERSION, VERSION};
use crate::engine::host::CpuTime;
use crate::engine::table::table;
use crate::replication::upstream::{LinkState, UpstreamFigures};
use crate::tls::CertificateFacts;

/// A section, as `# Name` and as an argument in any case of letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    Server,
    Clients,
    Memory,
    Persistence,
    Stats,
    Replication,
    Cpu,
    Modules,
    Commandstats,
    Errorstats,
    Latencystats,
    Cluster,
    ClusterInfo,
    Group,
    Keyspace,
    Cores,
    Guards,
    Search,
    Debug,
}

impl Section {
    /// In the order of the reply.
    pub const ALL: [Section; 19] = [
        Section::Server,
        Section::Clients,
        Section::Memory,
        Section::Persistence,
        Section::Stats,
        Section::Replication,
        Section::Cpu,
        Section::Modules,
        Section::Commandstats,
        Section::Errorstats,
        Section::Latencystats,
        Section::Cluster,
        Section::ClusterInfo,
        Section::Group,
        Section::Keyspace,
        Section::Cores,
        Section::Guards,
        Section::Search,
        Section::Debug,
    ];

    pub const fn title(self) -> &'static str {
        match self {
            Section::Server => "Server",
            Section::Clients => "Clients",
            Section::Memory => "Memory",
            Section::Persistence => "Persistence",
            Section::Stats => "Stats",
            Section::Replication => "Replication",
            Section::Cpu => "CPU",
            Section::Modules => "Modules",
            Section::Commandstats => "Commandstats",
            Section::Errorstats => "Errorstats",
            Section::Latencystats => "Latencystats",
            Section::Cluster => "Cluster",
            Section::ClusterInfo => "Cluster Info",
            Section::Group => "Group",
            Section::Keyspace => "Keyspace",
            Section::Cores => "Cores",
            Section::Guards => "Guards",
            Section::Search => "Search",
            Section::Debug => "Debug",
        }
    }

    /// Shown by INFO without arguments: what Redis shows then, and `Group` on a member of a failover group.
    pub const fn is_default(self) -> bool {
        self.is_in_all()
            && !matches!(
                self,
                Section::Commandstats | Section::Latencystats | Section::ClusterInfo | Section::Cores | Section::Guards
            )
    }

    /// Shown by `all` and `everything`.
    pub const fn is_in_all(self) -> bool {
        !matches!(self, Section::Search | Section::Debug)
    }

    /// Does the argument name this section?
    pub fn is_named(self, argument: &[u8]) -> bool {
        argument.eq_ignore_ascii_case(self.title().as_bytes())
            || self == Section::Modules && argument.eq_ignore_ascii_case(b"module_list")
            || self == Section::ClusterInfo && argument.eq_ignore_ascii_case(b"cluster_info")
    }
}

type ShowInteger = for<'n> fn(&Figures<'_>, &'n mut itoa::Buffer) -> &'n str;

/// How a field comes to its value.
#[derive(Clone, Copy)]
pub enum Show {
    /// The value.
    Is(fn(&Figures<'_>) -> String),
    /// The digits of the value. Most fields are integers, and these need no allocation.
    Integer(ShowInteger),
    /// The value, when there is anything to say.
    Maybe(fn(&Figures<'_>) -> Option<String>),
    /// This, always: nothing here corresponds, for this reason.
    Always(&'static str, &'static str),
    /// Whole lines, `name:value` each.
    Lines(fn(&Figures<'_>) -> Vec<String>),
    /// The same for lines with bytes from users, which need not be text.
    ByteLines(fn(&Figures<'_>) -> Vec<Vec<u8>>),
    /// The value, of a replica, when there is anything to say of its primary.
    OfPrimary(fn(&Figures<'_>, &UpstreamFigures) -> Option<String>),
}

/// One row.
pub struct Field {
    pub section: Section,
    pub name: &'static str,
    pub show: Show,
}

impl Field {
    /// The value as INFO shows it. `None` if INFO does not show the field now, or shows whole lines for it.
    pub fn value(&self, figures: &Figures<'_>) -> Option<Cow<'static, str>> {
        match self.show {
            Show::Is(value) => Some(value(figures).into()),
            Show::Integer(value) => Some(value(figures, &mut itoa::Buffer::new()).to_owned().into()),
            Show::Maybe(value) => value(figures).map(Cow::from),
            Show::OfPrimary(value) => value(figures, figures.replication.upstream.as_ref()?).map(Cow::from),
            Show::Always(value, _) => Some(value.into()),
            Show::Lines(_) | Show::ByteLines(_) => None,
        }
    }
}

const fn is(section: Section, name: &'static str, value: fn(&Figures<'_>) -> String) -> Field {
    Field { section, name, show: Show::Is(value) }
}

const fn integer(section: Section, name: &'static str, value: ShowInteger) -> Field {
    Field { section, name, show: Show::Integer(value) }
}

const fn maybe(section: Section, name: &'static str, value: fn(&Figures<'_>) -> Option<String>) -> Field {
    Field { section, name, show: Show::Maybe(value) }
}

const fn always(section: Section, name: &'static str, value: &'static str, why: &'static str) -> Field {
    Field { section, name, show: Show::Always(value, why) }
}

const fn of_primary(name: &'static str, value: fn(&Figures<'_>, &UpstreamFigures) -> Option<String>) -> Field {
    Field { section: Section::Replication, name, show: Show::OfPrimary(value) }
}

const fn lines(section: Section, name: &'static str, value: fn(&Figures<'_>) -> Vec<String>) -> Field {
    Field { section, name, show: Show::Lines(value) }
}

const NO_FORK: &str = "no process is forked";
const NO_IO_THREADS: &str = "cores are not I/O threads";
const NO_SHARED_BUFFER: &str = "reply buffers have no fixed part that could shrink or expand";

/// All fields.
pub const FIELDS: &[Field] = &[
    always(Server, "redis_version", REDIS_VERSION, "the version whose commands this node has"),
    always(Server, "server_name", "slotcore", "ours"),
    always(Server, "slotcore_version", VERSION, "ours"),
    always(Server, "redis_git_sha1", COMMIT, "the commit of slotcore"),
    always(Server, "redis_git_dirty", IS_DIRTY, "whether the sources differed from that commit"),
    always(Server, "redis_build_id", "0", "not a build of Redis"),
    is(Server, "redis_mode", mode),
    is(Server, "server_mode", mode),
    is(Server, "os", |f| f.facts.operating_system.clone()),
    always(Server, "arch_bits", "64", "the only kind supported"),
    always(Server, "monotonic_clock", "POSIX clock_gettime", "the only kind used"),
    is(Server, "multiplexing_api", |f| f.facts.io_backend.to_owned()),
    always(Server, "atomicvar_api", "none", "cores share no variables"),
    always(Server, "gcc_version", "0.0.0", "not compiled by GCC"),
    integer(Server, "process_id", |f, n| n.format(f.facts.process_id)),
    is(Server, "process_supervised", |f| f.facts.supervisor.to_owned()),
    is(Server, "run_id", |f| f.facts.run_id.to_string()),
    integer(Server, "tcp_port", |f, n| n.format(f.config.main_port())),
    integer(Server, "server_time_usec", |f, n| n.format(f.clock.unix_us())),
    integer(Server, "uptime_in_seconds", |f, n| n.format(f.uptime_s())),
    integer(Server, "uptime_in_days", |f, n| n.format(f.uptime_s() / 86_400)),
    integer(Server, "hz", |f, n| n.format(f.config.hz)),
    integer(Server, "configured_hz", |f, n| n.format(f.config.hz)),
    integer(Server, "clients_hz", |f, n| n.format(f.config.hz)),
    integer(Server, "lru_clock", |f, n| n.format(lru_clock(f.clock.unix()))),
    is(Server, "executable", |f| f.facts.executable.clone()),
    is(Server, "config_file", |f| f.facts.config_file.clone()),
    always(Server, "io_threads_active", "0", NO_IO_THREADS),
    is(Server, "availability_zone", |f| f.config.availability_zone.clone()),
    integer(Server, "cores", |f, n| n.format(f.facts.cores_count)),
    is(Server, "io_backend", |f| f.facts.io_backend.to_owned()),
    is(Server, "readiness", |f| f.readiness.map_or_else(|failure| failure.to_string(), |()| "ready".to_owned())),
    integer(Server, Reads.fields()[0], |f, n| n.format(u8::from(f.verdict.allows(Reads)))),
    is(Server, Reads.fields()[1], |f| f.verdict.reason(Reads).map_or("none", |reason| reason.code()).to_owned()),
    integer(Server, Writes.fields()[0], |f, n| n.format(u8::from(f.verdict.allows(Writes)))),
    is(Server, Writes.fields()[1], |f| f.verdict.reason(Writes).map_or("none", |reason| reason.code()).to_owned()),
    integer(Server, Promotion.fields()[0], |f, n| n.format(u8::from(f.verdict.allows(Promotion)))),
    is(Server, Promotion.fields()[1], |f| {
        f.verdict.reason(Promotion).map_or("none", |reason| reason.code()).to_owned()
    }),
    maybe(Server, "shutdown_in_milliseconds", |f| f.replication.leaves_in_ms.map(|ms| ms.to_string())),
    lines(Server, "listener", listeners),
    lines(Server, "certificates", certificates),
    //
    integer(Clients, "connected_clients", |f, n| n.format(f.clients.count)),
    integer(Clients, "cluster_connections", |f, n| n.format(f.bus.links_count)),
    integer(Clients, "maxclients", |f, n| n.format(f.config.maxclients)),
    integer(Clients, "client_recent_max_input_buffer", |f, n| n.format(f.clients.largest_input_bytes)),
    integer(Clients, "client_recent_max_output_buffer", |f, n| n.format(f.clients.largest_output_bytes)),
    integer(Clients, "blocked_clients", |f, n| n.format(f.clients.blocked_count)),
    integer(Clients, "tracking_clients", |f, n| n.format(f.clients.tracking_count)),
    integer(Clients, "pubsub_clients", |f, n| n.format(f.clients.subscribers_count)),
    integer(Clients, "watching_clients", |f, n| n.format(f.clients.watching_count)),
    integer(Clients, "total_watched_keys", |f, n| n.format(f.clients.watched_keys_count)),
    integer(Clients, "clients_in_timeout_table", |f, n| n.format(f.waits.with_deadline)),
    integer(Clients, "total_blocking_keys", |f, n| n.format(f.waits.keys)),
    integer(Clients, "total_blocking_keys_on_nokey", |f, n| n.format(f.waits.keys_or_removed)),
    is(Clients, "paused_reason", |f| paused_reason(f).to_owned()),
    is(Clients, "paused_actions", |f| paused_actions(f).to_owned()),
    is(Clients, "paused_timeout_milliseconds", |f| {
        f.common.stalls.client_pause_left_ms(f.clock.unix()).unwrap_or(0).max(f.replication.hold_left_ms).to_string()
    }),
    is(Clients, "write_stalls", |f| f.common.present_stalls.to_string()),
    //
    integer(Memory, "used_memory", |f, n| n.format(f.used_bytes())),
    is(Memory, "used_memory_human", |f| human(f.used_bytes())),
    integer(Memory, "used_memory_rss", |f, n| n.format(f.memory.resident_bytes)),
    is(Memory, "used_memory_rss_human", |f| human(f.memory.resident_bytes)),
    integer(Memory, "used_memory_peak", |f, n| n.format(f.peak_bytes())),
    is(Memory, "used_memory_peak_human", |f| human(f.peak_bytes())),
    is(Memory, "used_memory_peak_perc", |f| format!("{:.2}%", f.peak_percent())),
    integer(Memory, "used_memory_overhead", |f, n| n.format(f.overhead_bytes())),
    integer(Memory, "used_memory_startup", |f, n| n.format(f.startup_bytes())),
    integer(Memory, "used_memory_dataset", |f, n| n.format(f.dataset_bytes())),
    is(Memory, "used_memory_dataset_perc", |f| format!("{:.2}%", f.dataset_percent())),
    integer(Memory, "allocator_allocated", |f, n| n.format(f.used_bytes())),
    // The allocator does not tell what it holds: as Redis does with such allocators, the process's memory stands for it.
    integer(Memory, "allocator_active", |f, n| n.format(f.memory.resident_bytes)),
    integer(Memory, "allocator_resident", |f, n| n.format(f.memory.resident_bytes)),
    always(Memory, "allocator_muzzy", "0", "only jemalloc has pages in that state"),
    integer(Memory, "total_system_memory", |f, n| n.format(f.memory.system_bytes)),
    is(Memory, "total_system_memory_human", |f| human(f.memory.system_bytes)),
    integer(Memory, "used_memory_lua", |f, n| n.format(f.scripts.machine_bytes)),
    integer(Memory, "used_memory_vm_eval", |f, n| n.format(f.scripts.machine_bytes)),
    is(Memory, "used_memory_lua_human", |f| human(f.scripts.machine_bytes)),
    integer(Memory, "used_memory_scripts_eval", |f, n| n.format(f.scripts.scripts_bytes)),
    integer(Memory, "number_of_cached_scripts", |f, n| n.format(f.scripts.scripts_count)),
    integer(Memory, "number_of_functions", |f, n| n.format(f.common.functions_count)),
    integer(Memory, "number_of_libraries", |f, n| n.format(f.common.libraries_count)),
    always(Memory, "used_memory_vm_functions", "0", "functions run in the machine of scripts"),
    integer(Memory, "used_memory_vm_total", |f, n| n.format(f.scripts.machine_bytes)),
    is(Memory, "used_memory_vm_total_human", |f| human(f.scripts.machine_bytes)),
    integer(Memory, "used_memory_functions", |f, n| n.format(f.common.libraries_bytes)),
    integer(Memory, "used_memory_scripts", |f, n| n.format(f.scripts_bytes())),
    is(Memory, "used_memory_scripts_human", |f| human(f.scripts_bytes())),
    integer(Memory, "container_memory_limit", |f, n| n.format(f.memory.container_limit_bytes.unwrap_or(0))),
    integer(Memory, "maxmemory", |f, n| n.format(f.config.maxmemory.bytes)),
    is(Memory, "maxmemory_human", |f| human(f.config.maxmemory.bytes)),
    is(Memory, "maxmemory_policy", maxmemory_policy),
    is(Memory, "allocator_frag_ratio", |f| two_decimals(f.fragmentation_ratio())),
    integer(Memory, "allocator_frag_bytes", |f, n| n.format(f.fragmentation_bytes())),
    always(Memory, "allocator_rss_ratio", "1.00", "see allocator_active"),
    always(Memory, "allocator_rss_bytes", "0", "see allocator_active"),
    always(Memory, "rss_overhead_ratio", "1.00", "see allocator_resident"),
    always(Memory, "rss_overhead_bytes", "0", "see allocator_resident"),
    is(Memory, "mem_fragmentation_ratio", |f| two_decimals(f.fragmentation_ratio())),
    integer(Memory, "mem_fragmentation_bytes", |f, n| n.format(f.fragmentation_bytes())),
    integer(Memory, "mem_not_counted_for_evict", |f, n| n.format(f.uncounted_bytes())),
    integer(Memory, "mem_replication_backlog", |f, n| n.format(f.replication.log.backlog_memory_bytes())),
    integer(Memory, "mem_total_replication_buffers", |f, n| n.format(f.replication.log.memory_bytes)),
    integer(Memory, "mem_clients_slaves", |f, n| n.format(f.replicas_bytes())),
    integer(Memory, "mem_clients_normal", |f, n| n.format(f.clients.memory_bytes)),
    integer(Memory, "mem_cluster_links", |f, n| n.format(f.bus.links_bytes)),
    integer(Memory, "mem_cluster_slot_import", |f, n| n.format(f.clients.import_bytes)),
    integer(Memory, "mem_cluster_slot_export", |f, n| n.format(f.clients.export_bytes)),
    integer(Memory, "mem_cluster_slot_migration_input_buffer", |f, n| n.format(f.clients.import_bytes)),
    integer(Memory, "mem_cluster_slot_migration_output_buffer", |f, n| n.format(f.clients.export_bytes)),
    integer(Memory, "mem_replicas_repl_buffer", |f, n| n.format(f.replication.syncs.memory_bytes())),
    integer(Memory, "mem_replica_full_sync_buffer", |f, n| n.format(f.replication.syncs.memory_bytes())),
    always(Memory, "mem_overhead_db_hashtable_rehashing", "0", "no table is rehashed as a whole"),
    integer(Memory, "mem_aof_buffer", |f, n| n.format(f.append.buffer_bytes)),
    always(Memory, "mem_allocator", "mimalloc", "the only one built in"),
    integer(Memory, "active_defrag_running", |f, n| n.format(f.stats.defrag.effort_percent)),
    integer(Memory, "lazyfree_pending_objects", |f, n| n.format(f.lazyfree_pending)),
    integer(Memory, "lazyfreed_objects", |f, n| n.format(f.keyspace.lazyfreed_objects)),
    integer(Memory, "used_memory_data", |f, n| n.format(f.data_bytes())),
    integer(Memory, "used_memory_work", |f, n| n.format(f.work_bytes())),
    lines(Memory, "mem_work", |f| {
        consumers::ROWS
            .iter()
            .map(|row| format!("mem_work_{}:{}", row.name, f.common.work.holdings[row.consumer]))
            .collect()
    }),
    integer(Memory, "maxmemory_work", |f, n| n.format(f.common.work.budget_bytes)),
    integer(Memory, "available_memory", |f, n| n.format(f.common.work.room_bytes)),
    integer(Memory, "packing_in_progress", |f, n| n.format(u8::from(f.packing.has_work))),
    integer(Memory, "value_compression", |f, n| n.format(u8::from(f.config.compresses()))),
    integer(Memory, "compressed_values", |f, n| n.format(f.packing.compressed_count)),
    integer(Memory, "compression_saved_bytes", |f, n| n.format(f.packing.saved_bytes)),
    integer(Memory, "compression_dictionaries", |f, n| n.format(f.packing.dictionaries.len())),
    integer(Memory, "compression_dictionaries_bytes", |f, n| n.format(f.packing.dictionaries_bytes())),
    //
    integer(Saved, "loading", |f, n| n.format(u8::from(f.loading.progress.is_some() && !f.is_loading_async()))),
    integer(Saved, "async_loading", |f, n| n.format(u8::from(f.is_loading_async()))),
    always(Saved, "current_cow_peak", "0", NO_FORK),
    always(Saved, "current_cow_size", "0", NO_FORK),
    always(Saved, "current_cow_size_age", "0", NO_FORK),
    is(Saved, "current_fork_perc", |f| two_decimals(f.save_percent())),
    integer(Saved, "current_save_keys_processed", |f, n| n.format(f.saving.keys_processed)),
    integer(Saved, "current_save_keys_total", |f, n| n.format(f.saving.keys_total)),
    integer(Saved, "rdb_changes_since_last_save", |f, n| n.format(f.unsaved_changes())),
    integer(Saved, "rdb_bgsave_in_progress", |f, n| n.format(u8::from(f.saving.in_progress))),
    integer(Saved, "rdb_last_save_time", |f, n| n.format(f.saving.last_save_s)),
    is(Saved, "rdb_last_bgsave_status", |f| if f.saving.failed { "err" } else { "ok" }.to_owned()),
    integer(Saved, "rdb_last_bgsave_time_sec", |f, n| n.format(f.saving.last_duration_s.unwrap_or(-1))),
    integer(Saved, "rdb_current_bgsave_time_sec", |f, n| n.format(f.save_age_s().unwrap_or(-1))),
    integer(Saved, "rdb_saves", |f, n| n.format(f.saving.saves)),
    integer(Saved, "rdb_saves_consecutive_failures", |f, n| n.format(f.saving.failures_in_a_row)),
    always(Saved, "rdb_last_cow_size", "0", NO_FORK),
    integer(Saved, "rdb_last_load_keys_expired", |f, n| n.format(f.loading.last_keys_expired)),
    integer(Saved, "rdb_last_load_keys_loaded", |f, n| n.format(f.loading.last_keys_loaded)),
    integer(Saved, "aof_enabled", |f, n| n.format(u8::from(f.config.appendonly))),
    integer(Saved, "aof_rewrite_in_progress", |f, n| n.format(u8::from(f.rewrite.in_progress))),
    integer(Saved, "aof_rewrite_scheduled", |f, n| n.format(u8::from(f.rewrite.scheduled))),
    integer(Saved, "aof_last_rewrite_time_sec", |f, n| n.format(f.rewrite.last_duration_s)),
    integer(Saved, "aof_current_rewrite_time_sec", |f, n| n.format(f.rewrite.current_duration_s)),
    is(Saved, "aof_last_bgrewrite_status", |f| status(!f.rewrite.has_failed)),
    integer(Saved, "aof_rewrites", |f, n| n.format(f.rewrite.count)),
    integer(Saved, "aof_rewrites_consecutive_failures", |f, n| n.format(f.rewrite.failures_in_a_row)),
    is(Saved, "aof_last_write_status", |f| status(!f.append.is_failing)),
    always(Saved, "aof_last_cow_size", "0", NO_FORK),
    always(Saved, "module_fork_in_progress", "0", NO_FORK),
    always(Saved, "module_fork_last_cow_size", "0", NO_FORK),
    always(Saved, "slot_migration_fork_in_progress", "0", NO_FORK),
    integer(Saved, "set_aside_copies", |f, n| n.format(f.set_aside.count)),
    integer(Saved, "set_aside_bytes", |f, n| n.format(f.set_aside.bytes)),
    lines(Saved, "set_aside_copy", |f| f.set_aside.lines()),
    maybe(Saved, "aof_current_size", |f| appended(f, f.append.size_bytes)),
    maybe(Saved, "aof_base_size", |f| appended(f, f.append.base_bytes)),
    maybe(Saved, "aof_pending_rewrite", |f| appended(f, 0)),
    maybe(Saved, "aof_buffer_length", |f| appended(f, f.append.buffer_bytes)),
    maybe(Saved, "aof_pending_bio_fsync", |f| appended(f, f.append.syncs_pending)),
    maybe(Saved, "aof_delayed_fsync", |f| appended(f, f.append.syncs_delayed)),
    maybe(Saved, "aof_unsynced_age_ms", |f| appended(f, f.append.unsynced_ms)),
    maybe(Saved, "aof_tail", |f| f.config.appendonly.then(|| f.append.tail.name(f.config).to_owned())),
    maybe(Saved, "loading_start_time", |f| f.loading.progress.map(|progress| progress.started.seconds().to_string())),
    maybe(Saved, "loading_total_bytes", |f| f.loading.progress.map(|progress| progress.total_bytes.to_string())),
    maybe(Saved, "loading_rdb_used_mem", |f| {
        f.loading.progress.map(|progress| progress.written_with_bytes.to_string())
    }),
    maybe(Saved, "loading_loaded_bytes", |f| f.loading.progress.map(|progress| progress.loaded_bytes.to_string())),
    maybe(Saved, "loading_loaded_perc", |f| f.loading.progress.map(|progress| two_decimals(progress.percent()))),
    maybe(Saved, "loading_eta_seconds", |f| {
        f.loading.progress.map(|progress| progress.eta_s(f.clock.unix()).to_string())
    }),
    //
    integer(Stats, "total_connections_received", |f, n| n.format(f.stats.connections_received)),
    integer(Stats, "total_commands_processed", |f, n| n.format(f.stats.commands_processed)),
    integer(Stats, "instantaneous_ops_per_sec", |f, n| n.format(f.stats.rates().commands)),
    integer(Stats, "total_net_input_bytes", |f, n| n.format(f.stats.received_bytes)),
    integer(Stats, "total_net_output_bytes", |f, n| n.format(f.stats.sent_bytes)),
    integer(Stats, "total_net_repl_input_bytes", |f, n| n.format(f.stats.replication_received_bytes)),
    integer(Stats, "total_net_repl_output_bytes", |f, n| n.format(f.stats.replication_sent_bytes)),
    is(Stats, "instantaneous_input_kbps", |f| two_decimals(ratio(f.stats.rates().received_bytes, 1024))),
    is(Stats, "instantaneous_output_kbps", |f| two_decimals(ratio(f.stats.rates().sent_bytes, 1024))),
    is(Stats, "instantaneous_input_repl_kbps", |f| {
        two_decimals(ratio(f.stats.rates().replication_received_bytes, 1024))
    }),
    is(Stats, "instantaneous_output_repl_kbps", |f| two_decimals(ratio(f.stats.rates().replication_sent_bytes, 1024))),
    integer(Stats, "rejected_connections", |f, n| n.format(f.stats.connections_rejected)),
    integer(Stats, "sync_full", |f, n| n.format(f.replication.syncs.full)),
    integer(Stats, "sync_partial_ok", |f, n| n.format(f.replication.syncs.partial)),
    integer(Stats, "sync_partial_err", |f, n| n.format(f.replication.syncs.partial_refused)),
    integer(Stats, "expired_subkeys", |f, n| n.format(f.keyspace.expired_fields)),
    integer(Stats, "expired_subkeys_active", |f, n| n.format(f.keyspace.expired_fields_active)),
    integer(Stats, "expired_keys", |f, n| n.format(f.keyspace.expired_keys)),
    integer(Stats, "expired_fields", |f, n| n.format(f.keyspace.expired_fields)),
    always(Stats, "expired_stale_perc", "0.00", "expiry finds what is due without sampling"),
    always(Stats, "expired_keys_with_volatile_items_stale_perc", "0.00", "expiry finds what is due without sampling"),
    integer(Stats, "expired_keys_active", |f, n| n.format(f.stats.expired_keys_active)),
    integer(Stats, "expired_time_cap_reached_count", |f, n| n.format(f.stats.expire_budget_reached)),
    integer(Stats, "expire_cycle_cpu_milliseconds", |f, n| n.format(f.stats.expire_cycle_ns / 1_000_000)),
    integer(Stats, "evicted_keys", |f, n| n.format(f.keyspace.evicted_keys)),
    integer(Stats, "evicted_clients", |f, n| n.format(f.stats.evicted_clients)),
    integer(Stats, "evicted_scripts", |f, n| n.format(f.stats.evicted_scripts)),
    is(Stats, "total_eviction_exceeded_time", |f| {
        ((f.stats.eviction_exceeded_us + f.eviction_exceeded_us()) / 1000).to_string()
    }),
    integer(Stats, "current_eviction_exceeded_time", |f, n| n.format(f.eviction_exceeded_us() / 1000)),
    integer(Stats, "keyspace_hits", |f, n| n.format(f.keyspace.hits)),
    integer(Stats, "keyspace_misses", |f, n| n.format(f.keyspace.misses)),
    integer(Stats, "pubsub_channels", |f, n| n.format(f.common.channels_count)),
    integer(Stats, "pubsub_patterns", |f, n| n.format(f.common.patterns_count)),
    integer(Stats, "pubsubshard_channels", |f, n| n.format(f.common.shard_channels_count)),
    always(Stats, "latest_fork_usec", "0", NO_FORK),
    always(Stats, "total_forks", "0", NO_FORK),
    integer(Stats, "migrate_cached_sockets", |f, n| n.format(f.migrate_sockets)),
    integer(Stats, "slave_expires_tracked_keys", |f, n| n.format(f.own_expiries)),
    integer(Stats, "active_defrag_hits", |f, n| n.format(f.stats.defrag.counts.hits)),
    integer(Stats, "active_defrag_misses", |f, n| n.format(f.stats.defrag.counts.misses)),
    integer(Stats, "active_defrag_key_hits", |f, n| n.format(f.stats.defrag.counts.key_hits)),
    integer(Stats, "active_defrag_key_misses", |f, n| n.format(f.stats.defrag.counts.key_misses)),
    integer(Stats, "total_active_defrag_time", |f, n| n.format(f.stats.defrag.total_ms)),
    integer(Stats, "current_active_defrag_time", |f, n| n.format(f.stats.defrag.current_ms)),
    integer(Stats, "total_compressions", |f, n| n.format(f.packing.compressions.count)),
    integer(Stats, "total_compression_usec", |f, n| n.format(f.packing.compressions.time_ns / 1000)),
    integer(Stats, "total_decompressions", |f, n| n.format(f.packing.decompressions.count)),
    integer(Stats, "total_decompression_usec", |f, n| n.format(f.packing.decompressions.time_ns / 1000)),
    integer(Stats, "total_dictionary_trainings", |f, n| n.format(f.packing.trainings.count)),
    integer(Stats, "total_dictionary_training_usec", |f, n| n.format(f.packing.trainings.time_ns / 1000)),
    integer(Stats, "tracking_total_keys", |f, n| n.format(f.tracked_keys)),
    integer(Stats, "tracking_total_items", |f, n| n.format(f.tracked_items)),
    integer(Stats, "tracking_total_prefixes", |f, n| n.format(f.common.tracking_prefixes_count)),
    integer(Stats, "unexpected_error_replies", |f, n| n.format(f.stats.unexpected_error_replies)),
    integer(Stats, "total_error_replies", |f, n| n.format(f.stats.error_replies)),
    always(
        Stats,
        "dump_payload_sanitizations",
        "0",
        "every payload is looked through once, by whoever makes its value",
    ),
    integer(Stats, "total_reads_processed", |f, n| n.format(f.stats.reads_processed)),
    integer(Stats, "total_writes_processed", |f, n| n.format(f.stats.writes_processed)),
    always(Stats, "io_threaded_reads_processed", "0", NO_IO_THREADS),
    always(Stats, "io_threaded_writes_processed", "0", NO_IO_THREADS),
    always(Stats, "io_threaded_freed_objects", "0", NO_IO_THREADS),
    always(Stats, "io_threaded_accept_processed", "0", NO_IO_THREADS),
    always(Stats, "io_threaded_poll_processed", "0", NO_IO_THREADS),
    always(Stats, "io_threaded_total_prefetch_batches", "0", NO_IO_THREADS),
    always(Stats, "io_threaded_total_prefetch_entries", "0", NO_IO_THREADS),
    is(Stats, "client_query_buffer_limit_disconnections", |f| {
        f.stats.client_query_buffer_limit_disconnections.to_string()
    }),
    integer(Stats, "client_output_buffer_limit_disconnections", |f, n| {
        n.format(f.stats.client_output_limit_disconnections)
    }),
    integer(Stats, "slowlog_commands_count", |f, n| n.format(f.stats.slow_calls)),
    is(Stats, "slowlog_commands_time_ms_max", |f| two_decimals(ratio(f.stats.slow_call_max_us, 1000))),
    is(Stats, "slowlog_commands_time_ms_sum", |f| two_decimals(ratio(f.stats.slow_calls_us, 1000))),
    always(Stats, "reply_buffer_shrinks", "0", NO_SHARED_BUFFER),
    always(Stats, "reply_buffer_expands", "0", NO_SHARED_BUFFER),
    integer(Stats, "eventloop_cycles", |f, n| n.format(f.stats.turns)),
    integer(Stats, "eventloop_duration_sum", |f, n| n.format(f.stats.turns_ns / 1000)),
    integer(Stats, "eventloop_duration_cmd_sum", |f, n| n.format(f.stats.commands_ns / 1000)),
    integer(Stats, "instantaneous_eventloop_cycles_per_sec", |f, n| n.format(f.stats.rates().turns)),
    integer(Stats, "instantaneous_eventloop_duration_usec", |f, n| n.format(f.stats.rates().turn_us)),
    integer(Stats, "acl_access_denied_auth", |f, n| n.format(f.stats.access_denied[Reason::Password as usize])),
    integer(Stats, "acl_access_denied_cmd", |f, n| n.format(f.stats.access_denied[Reason::Command as usize])),
    integer(Stats, "acl_access_denied_key", |f, n| n.format(f.stats.access_denied[Reason::Key as usize])),
    integer(Stats, "acl_access_denied_channel", |f, n| n.format(f.stats.access_denied[Reason::Channel as usize])),
    integer(Stats, "acl_access_denied_tls_cert", |f, n| n.format(f.stats.access_denied[Reason::Certificate as usize])),
    integer(Stats, "acl_access_denied_db", |f, n| n.format(f.stats.access_denied[Reason::Database as usize])),
    // Requests that came in on one core and ran on another.
    integer(Stats, "requests_forwarded", |f, n| n.format(f.stats.requests_forwarded)),
    //
    is(Replicas, "role", role),
    of_primary("master_host", |_, primary| Some(primary.host.clone())),
    of_primary("master_port", |_, primary| Some(primary.port.to_string())),
    of_primary("master_link_status", |_, primary| Some(primary.link_status().to_owned())),
    of_primary("master_last_io_seconds_ago", |_, primary| Some(primary.silence_s().to_string())),
    of_primary("master_sync_in_progress", |_, primary| Some(u8::from(primary.is_syncing()).to_string())),
    of_primary("slave_read_repl_offset", |_, primary| Some(primary.received.to_string())),
    of_primary("slave_repl_offset", |_, primary| Some(primary.applied.to_string())),
    of_primary("master_sync_total_bytes", |_, primary| {
        primary.is_syncing().then(|| primary.transfer.total_bytes.to_string())
    }),
    of_primary("master_sync_read_bytes", |_, primary| {
        primary.is_syncing().then(|| primary.transfer.read_bytes.to_string())
    }),
    of_primary("master_sync_left_bytes", |_, primary| {
        primary.is_syncing().then(|| primary.transfer.left_bytes().to_string())
    }),
    of_primary("master_sync_perc", |_, primary| primary.is_syncing().then(|| two_decimals(primary.transfer.percent()))),
    of_primary("master_sync_last_io_seconds_ago", |_, primary| {
        primary.is_syncing().then(|| primary.transfer_silence_s().to_string())
    }),
    of_primary("master_link_down_since_seconds", |_, primary| {
        (primary.link != LinkState::Up).then(|| primary.down_s().to_string())
    }),
    of_primary("master_link_up_since_seconds", |_, primary| primary.up_s().map(|seconds| seconds.to_string())),
    of_primary("master_current_sync_attempts", |_, primary| Some(primary.history.attempts.to_string())),
    of_primary("master_total_sync_attempts", |_, primary| Some(primary.history.total_attempts.to_string())),
    of_primary("total_disconnect_time_sec", |_, primary| Some(primary.total_down_s().to_string())),
    of_primary("replica_halted_command", |_, primary| primary.halt.as_ref().map(|halt| halt.command.clone())),
    of_primary("replica_halted_error", |_, primary| primary.halt.as_ref().map(|halt| halt.error.clone())),
    of_primary("replica_condition", |f, _| f.replica_condition.map(|condition| condition.name().to_owned())),
    // Sentinel never promotes a replica with priority 0.
    of_primary("slave_priority", |f, primary| {
        Some(if primary.halt.is_some() { 0 } else { f.config.replica_priority }.to_string())
    }),
    of_primary("slave_read_only", |f, _| Some(u8::from(f.config.replica_read_only).to_string())),
    of_primary("replica_announced", |f, _| Some(u8::from(f.config.replica_announced).to_string())),
    integer(Replicas, "connected_slaves", |f, n| n.format(f.replication.replicas.len())),
    maybe(Replicas, "min_slaves_good_slaves", |f| {
        let is_wanted = f.config.min_replicas_to_write > 0 && f.config.min_replicas_max_lag > 0;
        is_wanted.then(|| f.replication.good_replicas.to_string())
    }),
    lines(Replicas, "slave", |f| {
        let replicas = f.replication.replicas.iter().enumerate();
        replicas.map(|(number, line)| format!("slave{number}:{line}")).collect()
    }),
    always(Replicas, "replicas_waiting_psync", "0", "a replica counts as connected from its second connection on"),
    integer(Replicas, "replicas_repl_buffer_size", |f, n| n.format(f.replication.syncs.buffered_bytes)),
    integer(Replicas, "replicas_repl_buffer_peak", |f, n| n.format(f.replication.syncs.buffered_peak_bytes)),
    integer(Replicas, "replica_full_sync_buffer_size", |f, n| n.format(f.replication.syncs.buffered_bytes)),
    integer(Replicas, "replica_full_sync_buffer_peak", |f, n| n.format(f.replication.syncs.buffered_peak_bytes)),
    integer(Replicas, "replica_full_sync_spill_size", |f, n| n.format(f.replication.syncs.spilled_bytes)),
    is(Replicas, "master_failover_state", |f| f.replication.failover_state.to_owned()),
    is(Replicas, "master_replid", |f| f.replication.id.to_string()),
    is(Replicas, "master_replid2", |f| f.replication.second.0.to_string()),
    integer(Replicas, "master_repl_offset", |f, n| n.format(f.replication.place)),
    integer(Replicas, "second_repl_offset", |f, n| n.format(f.replication.second.1)),
    integer(Replicas, "repl_backlog_active", |f, n| n.format(u8::from(f.replication.log.begin.is_some()))),
    integer(Replicas, "repl_backlog_size", |f, n| n.format(f.config.repl_backlog_size)),
    integer(Replicas, "repl_backlog_first_byte_offset", |f, n| n.format(f.replication.first_byte())),
    integer(Replicas, "repl_backlog_histlen", |f, n| n.format(f.replication.log.kept_bytes)),
    integer(Replicas, "repl_write_limit_bytes_per_sec", |f, n| {
        n.format(f.replication.write_limit.current.lowest().unwrap_or(0))
    }),
    integer(Replicas, "repl_writes_throttled_ms", |f, n| n.format(f.replication.write_limit.limited_ms)),
    integer(Replicas, "repl_discarded_write_bytes", |f, n| n.format(f.replication.discarded_bytes)),
    maybe(Replicas, "replication_mode", |f| in_sync_mode(f, f.config.replication_mode.as_str())),
    maybe(Replicas, "sync_state", |f| in_sync_mode(f, f.sync.state.name())),
    maybe(Replicas, "sync_reason", |f| f.sync.state.reason()),
    maybe(Replicas, "sync_since", |f| in_sync_mode(f, f.sync.since_s)),
    maybe(Replicas, "sync_set_version", |f| in_sync_mode(f, f.sync.version)),
    maybe(Replicas, "sync_set_size", |f| in_sync_mode(f, f.sync.members.len())),
    maybe(Replicas, "sync_set", |f| {
        in_sync_mode(f, f.sync.members.iter().map(|id| id.as_str()).collect::<Vec<_>>().join(" "))
    }),
    maybe(Replicas, "sync_member", |f| in_sync_mode(f, u8::from(f.sync.is_member))),
    maybe(Replicas, "sync_waits", |f| in_sync_mode(f, f.stats.commit_waits.counts.iter().sum::<u64>())),
    maybe(Replicas, "sync_waits_usec", |f| in_sync_mode(f, f.stats.commit_waits.sum_ns / 1000)),
    maybe(Replicas, "sync_closed_clients", |f| in_sync_mode(f, f.stats.uncommitted_disconnections)),
    //
    is(Cpu, "used_cpu_sys", |f| seconds(f.cpu.process, |time| time.system_us)),
    is(Cpu, "used_cpu_user", |f| seconds(f.cpu.process, |time| time.user_us)),
    is(Cpu, "used_cpu_sys_children", |f| seconds(f.cpu.children, |time| time.system_us)),
    is(Cpu, "used_cpu_user_children", |f| seconds(f.cpu.children, |time| time.user_us)),
    is(Cpu, "used_cpu_sys_main_thread", |f| seconds(f.cpu.first_core, |time| time.system_us)),
    is(Cpu, "used_cpu_user_main_thread", |f| seconds(f.cpu.first_core, |time| time.user_us)),
    //
    lines(Modules, "module", |_| crate::commands::server::modules::info_lines()),
    //
    lines(Commandstats, "cmdstat", command_stats),
    Field { section: Errorstats, name: "errorstat", show: Show::ByteLines(error_stats) },
    lines(Latencystats, "latency_percentiles_usec", latency_stats),
    //
    integer(Cluster, "cluster_enabled", |f, n| n.format(u8::from(f.config.cluster_enabled))),
    lines(Cluster, "cluster_refused", |f| if f.group.is_none() { refusals(f) } else { Vec::new() }),
    //
    lines(ClusterInfo, "cluster_info", |f| {
        f.cluster_info.iter().flat_map(|text| text.lines()).map(str::to_owned).collect()
    }),
    //
    maybe(Group, "group_name", |f| Some(f.group.as_ref()?.name.clone())),
    maybe(Group, "group_state", |f| Some(f.group.as_ref()?.progress.name().to_owned())),
    maybe(Group, "group_reason", |f| f.group.as_ref()?.progress.reason().map(str::to_owned)),
    maybe(Group, "group_epoch", |f| Some(f.group.as_ref()?.epoch.to_string())),
    maybe(Group, "group_voters", |f| Some(f.group.as_ref()?.voters_count.to_string())),
    maybe(Group, "group_voters_up", |f| Some(f.group.as_ref()?.reachable_count.to_string())),
    maybe(Group, "group_quorum", |f| Some(f.group.as_ref()?.quorum().to_string())),
    maybe(Group, "group_candidates", |f| {
        Some(f.group.as_ref()?.members.iter().filter(|member| member.is_electable).count().to_string())
    }),
    maybe(Group, "group_forwarded_clients", |f| f.group.as_ref().map(|_| f.bus.ports.forwarded_count.to_string())),
    maybe(Group, "group_waiting_clients", |f| f.group.as_ref().map(|_| f.bus.ports.waiting_count.to_string())),
    maybe(Group, "group_sentinel_clients", |f| f.group.as_ref().map(|_| f.bus.ports.sentinel_count.to_string())),
    maybe(Group, "group_unproven_members", |f| f.group.as_ref().map(|_| f.bus.auth.unproven_count.to_string())),
    maybe(Group, "group_unproven_member", |f| f.group.as_ref().and_then(|_| f.bus.auth.first_unproven.clone())),
    maybe(Group, "group_differing_users", |f| {
        Some(f.group.as_ref()?.members.first()?.differing_users_count.to_string())
    }),
    maybe(Group, "group_refused_nodes", |f| f.group.as_ref().map(|_| f.bus.auth.refusals.len().to_string())),
    lines(Group, "refused", |f| if f.group.is_some() { refusals(f) } else { Vec::new() }),
    lines(Group, "member", |f| {
        let members = f.group.iter().flat_map(|group| &group.members).enumerate();
        members.map(|(number, member)| format!("member{number}:{member}")).collect()
    }),
    //
    lines(Keyspace, "db", databases),
    //
    lines(Cores, "core", cores),
    integer(Cores, "slots_relocated", |f, n| n.format(f.stats.slots_relocated)),
    integer(Cores, "clients_relocated", |f, n| n.format(f.stats.clients_relocated)),
    integer(Cores, "active_cores", |f, n| n.format(f.common.layout.active_cores)),
    integer(Cores, "slot_cores", |f, n| n.format(f.common.layout.cores_with_slots(f.config).len())),
    integer(Cores, "split_requests", |f, n| n.format(f.stats.requests_split)),
    integer(Cores, "all_keys_requests", |f, n| n.format(f.stats.requests_for_all_keys)),
    integer(Cores, "all_keys_stops", |f, n| n.format(f.stats.all_keys_stops)),
    integer(Cores, "script_reruns", |f, n| n.format(f.stats.script_reruns)),
    integer(Cores, "key_loans", |f, n| n.format(f.stats.loans)),
    integer(Cores, "active_cores_changes", |f, n| n.format(f.stats.active_cores_changes)),
    is(Cores, "active_cores_reason", |f| f.common.active_cores_reason.to_owned()),
    //
    lines(Guards, "guard", guards),
    //
    integer(Search, "search_number_of_indexes", |f, n| n.format(f.search.indexes_count)),
    integer(Search, "search_used_memory_indexes", |f, n| n.format(f.search.sizes.memory_bytes())),
    is(Search, "search_used_memory_indexes_human", |f| human(f.search.sizes.memory_bytes() as u64)),
    integer(Search, "search_used_memory_vector_index", |f, n| n.format(f.search.sizes.vectors_bytes)),
    integer(Search, "search_used_memory_results", |f, n| n.format(f.search.results_bytes)),
    integer(Search, "search_indexing", |f, n| n.format(u8::from(f.search.is_building))),
    integer(Search, "search_errors_indexing_failures", |f, n| n.format(f.search.failures_count)),
    integer(Search, "search_vectors_awaiting_graph", |f, n| n.format(f.search.sizes.unlinked_count)),
    integer(Search, "search_queued_writes", |f, n| n.format(f.search.backlog)),
    integer(Search, "search_open_cursors", |f, n| n.format(f.search.cursors_count)),
    //
    always(Debugging, "eventloop_duration_aof_sum", "0", "the loop does not wait for writes to the file"),
    integer(Debugging, "eventloop_duration_cron_sum", |f, n| n.format(f.stats.ticks_ns / 1000)),
    integer(Debugging, "eventloop_duration_max", |f, n| n.format(f.stats.turn_max_ns / 1000)),
    integer(Debugging, "eventloop_cmd_per_cycle_max", |f, n| n.format(f.stats.turn_commands_max)),
];

fn mode(f: &Figures<'_>) -> String {
    if f.config.cluster_enabled { "cluster" } else { "standalone" }.to_owned()
}

/// A witness is no `master`, because proxies send writes to the node that says so.
fn role(f: &Figures<'_>) -> String {
    match f.replication.upstream {
        Some(_) => "slave",
        None if f.config.group_witness => "witness",
        None => "master",
    }
    .to_owned()
}

fn paused_reason(f: &Figures<'_>) -> &'static str {
    match f.common.stalls.has(Guard::Handover) {
        true if f.replication.leaves_in_ms.is_some() => "shutdown_in_progress",
        true => "failover_in_progress",
        false if f.common.present_stalls.has(Guard::Migration) => "slot_migration_in_progress",
        false if f.common.stalls.client_pause_left_ms(f.clock.unix()).is_some() => "client_pause",
        false => "none",
    }
}

fn paused_actions(f: &Figures<'_>) -> &'static str {
    match [false, true].map(|writes| f.common.stalls.pauses_late(writes, f.clock.unix())) {
        [true, _] => "all",
        [false, true] => "write",
        [false, false] if f.common.present_stalls.has(Guard::Migration) => "write",
        [false, false] => "none",
    }
}

fn listeners(f: &Figures<'_>) -> Vec<String> {
    let config = f.config;
    let mut lines = Vec::new();
    let addresses: String = config.bind.iter().map(|address| format!(",bind={address}")).collect();
    if config.port != 0 {
        lines.push(format!("listener0:name=tcp{addresses},port={}", config.port));
    }
    if !config.unixsocket.is_empty() {
        lines.push(format!("listener1:name=unix,bind={}", config.unixsocket));
    }
    if config.tls_port != 0 {
        lines.push(format!("listener2:name=tls{addresses},port={}", config.tls_port));
    }
    lines
}

/// The serial number and the time left of each certificate in use, with the names of Valkey 9.1.
fn certificates(f: &Figures<'_>) -> Vec<String> {
    let lines = |(name, facts): &(&str, CertificateFacts)| {
        let left_s = (facts.not_after_s - f.clock.unix().seconds()).max(0);
        [format!("tls_{name}_cert_serial:{}", facts.serial), format!("tls_{name}_cert_expires_in_seconds:{left_s}")]
    };
    f.common.certificates.iter().flat_map(lines).collect()
}

/// A figure that is shown only with append-only files.
fn appended(f: &Figures<'_>, value: u64) -> Option<String> {
    f.config.appendonly.then(|| value.to_string())
}

fn status(is_well: bool) -> String {
    if is_well { "ok" } else { "err" }.to_owned()
}

fn maxmemory_policy(f: &Figures<'_>) -> String {
    let shown = f.config.get(&[b"maxmemory-policy"]);
    shown.into_iter().next().map_or_else(String::new, |(_, value)| String::from_utf8_lossy(&value).into_owned())
}

/// Seconds with six decimals.
fn seconds(time: CpuTime, part: fn(CpuTime) -> u64) -> String {
    let us = part(time);
    format!("{}.{:06}", us / 1_000_000, us % 1_000_000)
}

/// Bytes that would break a line of INFO are underscores.
fn safe(name: &[u8]) -> Vec<u8> {
    name.iter().map(|byte| if b"#:\n\r".contains(byte) { b'_' } else { *byte }).collect()
}

fn refusals(f: &Figures<'_>) -> Vec<String> {
    f.bus.auth.refusals.iter().enumerate().map(|(number, refusal)| format!("refused{number}:{refusal}")).collect()
}

fn command_stats(f: &Figures<'_>) -> Vec<String> {
    let called = table().rows().filter_map(|(id, row)| {
        let stats = f.stats.commands.get(id.index())?;
        (stats.calls + stats.rejected + stats.failed > 0).then(|| {
            let us = stats.duration_ns / 1000;
            format!(
                "cmdstat_{}:calls={},usec={us},usec_per_call={:.2},rejected_calls={},failed_calls={}",
                row.name,
                stats.calls,
                ratio(us, stats.calls),
                stats.rejected,
                stats.failed
            )
        })
    });
    called.collect()
}

fn error_stats(f: &Figures<'_>) -> Vec<Vec<u8>> {
    let line = |(code, count)| [b"errorstat_", &safe(code)[..], format!(":count={count}").as_bytes()].concat();
    f.stats.errors().into_iter().map(line).collect()
}

fn guards(f: &Figures<'_>) -> Vec<String> {
    let line = |guard: &Guard| {
        let (row, figures) = (guard.row(), f.stats.guards.of(*guard));
        format!(
            "guard_{}:count={},usec={},active={},expected={}",
            row.name,
            figures.count,
            figures.delay_us,
            u8::from(figures.is_active(f.clock.monotonic_us())),
            row.expected_names("+")
        )
    };
    Guard::ALL.iter().map(line).collect()
}

fn latency_stats(f: &Figures<'_>) -> Vec<String> {
    if !f.config.latency_tracking {
        return Vec::new();
    }
    let percentiles = &f.config.latency_tracking_info_percentiles;
    let labels: Vec<String> = percentiles.iter().map(|percentile| trimmed(*percentile)).collect();
    let tracked = table().rows().filter_map(|(id, row)| {
        let latency = f.stats.commands.get(id.index())?.latency.as_ref()?;
        let value = |(label, ns): (&String, u64)| format!("p{label}={}.{:03}", ns / 1000, ns % 1000);
        let values: Vec<String> = labels.iter().zip(latency.percentiles_ns(percentiles)).map(value).collect();
        Some(format!("latency_percentiles_usec_{}:{}", row.name, values.join(",")))
    });
    tracked.collect()
}

/// Six decimals, without the zeros at the end.
fn trimmed(number: f64) -> String {
    let text = format!("{number:.6}");
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// A line for each core, shaped as those of databases.
fn cores(f: &Figures<'_>) -> Vec<String> {
    let lines = f.cores.iter().zip(&f.common.slots_by_core).enumerate().map(|(number, (core, slots))| {
        format!(
            "core{number}:slots={slots},keys={},memory={},commands={},hops_in={},hops_out={},busy={:.2},clients={}",
            core.keys,
            core.allocated_bytes,
            core.commands,
            core.hops_in,
            core.hops_out,
            core.busy_percent,
            core.clients
        )
    });
    lines.collect()
}

fn databases(f: &Figures<'_>) -> Vec<String> {
    let used = f.databases.iter().enumerate().filter(|(_, database)| database.keys > 0);
    used.map(|(db, DatabaseFigures { keys, volatile_keys, average_ttl_ms, expiring_hashes, .. })| {
        // Exporters drop a line with more than four fields, so Valkey's name for the last one cannot stand beside it.
        format!("db{db}:keys={keys},expires={volatile_keys},avg_ttl={average_ttl_ms},subexpiry={expiring_hashes}")
    })
    .collect()
}

/// The value of a field that INFO has only with `replication-mode sync`, on this node or in its cluster.
fn in_sync_mode(figures: &Figures, value: impl ToString) -> Option<String> {
    (figures.sync.state != SyncProgress::Off).then(|| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_stand_with_their_section() {
        let mut seen = Vec::new();
        let mut sections = Vec::new();
        for field in FIELDS {
            assert!(!seen.contains(&field.name), "{} stands twice", field.name);
            seen.push(field.name);
            if sections.last() != Some(&field.section) {
                assert!(!sections.contains(&field.section), "{:?} is torn apart", field.section);
                sections.push(field.section);
            }
        }
        assert_eq!(sections, Section::ALL);
    }

    #[test]
    fn sections_are_named_in_any_case() {
        assert!(Section::Commandstats.is_named(b"commandSTATS"));
        assert!(Section::Modules.is_named(b"module_list"));
        assert!(!Section::Cpu.is_named(b"cp"));
    }

    #[test]
    fn values_keep_their_notation() {
        assert_eq!((trimmed(50.0), trimmed(99.9), trimmed(0.0)), ("50".to_owned(), "99.9".to_owned(), "0".to_owned()));
        let time = CpuTime { user_us: 1_000_007, system_us: 5 };
        assert_eq!(
            (seconds(time, |t| t.user_us), seconds(time, |t| t.system_us)),
            ("1.000007".to_owned(), "0.000005".to_owned())
        );
        assert_eq!(safe(b"A:B#\n\xfe"), b"A_B__\xfe");
    }
}
