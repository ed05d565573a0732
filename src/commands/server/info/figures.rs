//! What INFO and MEMORY know: each core's share, and the figures of the whole node once the shares are merged.

use super::common::CommonFigures;
use super::set_aside::SetAsideFigures;
use crate::base::account;
use crate::base::clock::Clock;
use crate::base::guards::GuardSet;
use crate::base::immutable::Immutable;
use crate::base::leadership::Condition;
use crate::base::verdict::Verdict;
use crate::cluster::auth::AuthStatus;
use crate::cluster::group::{GroupStatus, PortFigures};
use crate::cluster::machine::SyncStatus;
use crate::config::Config;
use crate::engine::client_figures::ClientFigures;
use crate::engine::context::Context;
use crate::engine::core::Core;
use crate::engine::host::{CpuTimes, ProcessMemory};
use crate::engine::memory::RESERVED_BYTES_MAX;
use crate::engine::memory_limit::{self, HeldMemory};
use crate::engine::readiness::{self, ProbeFailure};
use crate::engine::scripts::ScriptFigures;
use crate::engine::search::SearchFigures;
use crate::engine::spec::Part;
use crate::engine::stats::{CommandStats, CoreStats};
use crate::engine::verdict;
use crate::engine::view::NodeFacts;
use crate::engine::waiters::WaitFigures;
use crate::keyspace::packing::PackStats;
use crate::keyspace::retained_bytes;
use crate::keyspace::{Keyspace, KeyspaceStats};
use crate::persistence::aof::books::{AppendFigures, RewriteFigures};
use crate::persistence::loading::Loading;
use crate::persistence::snapshots::saving::SavingFigures;
use crate::replication::figures::ReplicationFigures;

/// A key's share of its table, on average: pointer, tag and free places of a bucket, a place in the directory.
const TABLE_BYTES_PER_KEY: u64 = 16;
/// The tables of a database in use, before their first key: one for each slot and the counts.
const DATABASE_BYTES: u64 = 16384 * 32 + 256 * 32;

/// Nanoseconds of work in a second that are one percent of it.
const BUSY_NS_PER_PERCENT: f64 = 1e7;

/// How much of a core's statistics is asked for: histograms are large.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Wanted {
    pub commands: bool,
    pub latencies: bool,
    /// The exact size of the tables: visits every bucket.
    pub tables: bool,
    /// The sums over all clients: may visit each of them.
    pub clients: bool,
    /// The memory of the process: reads files of the kernel.
    pub memory: bool,
    /// The text of CLUSTER INFO: visits every node.
    pub cluster: bool,
    /// The memory of the search indexes: visits all their segments.
    pub search: bool,
}

/// One core's memory.
#[derive(Clone)]
struct CoreMemory {
    /// What its thread has allocated and not freed, now and before the first client came.
    allocated_bytes: i64,
    startup_bytes: i64,
    /// The part of the allocated bytes that is data, and the part that counts against `maxmemory`.
    data_bytes: i64,
    counted_bytes: i64,
    /// What it holds. Messages from and to other cores make the difference.
    held: HeldMemory,
}

/// The counters of one core's keyspace, and its work in the background.
#[derive(Clone)]
struct KeyspaceFigures {
    stats: KeyspaceStats,
    lazyfree_pending: u64,
    packing: PackStats,
    /// Keys of which clients keep copies, and pairs of such a key and a client.
    tracked: (usize, usize),
}

/// One core's share.
#[derive(Clone)]
pub struct Share {
    pub verdict: Verdict,
    stalls: GuardSet,
    stats: CoreStats,
    /// Of a resting core: the counters of the commands that it has run, by `CommandId`. They no longer change.
    calls: Option<Immutable<[(usize, CommandStats)]>>,
    keyspace: KeyspaceFigures,
    memory: CoreMemory,
    clients: ClientFigures,
    waits: WaitFigures,
    own_expiries: usize,
    migrate_sockets: usize,
    append: AppendFigures,
    scripts: ScriptFigures,
    search: SearchFigures,
    databases: Vec<DatabaseFigures>,
    node: Option<NodeShare>,
}

/// What only core 0 knows.
#[derive(Clone)]
struct NodeShare {
    memory: ProcessMemory,
    cpu: CpuTimes,
    replication: ReplicationFigures,
    replica_condition: Option<Condition>,
    sync: SyncStatus,
    group: Option<GroupStatus>,
    loading: Loading,
    rewrite: RewriteFigures,
    saving: SavingFigures,
    set_aside: SetAsideFigures,
    bus: BusFigures,
    cluster_info: Option<String>,
    readiness: Result<(), ProbeFailure>,
}

/// The connections of the cluster bus, and of a failover group's ports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BusFigures {
    pub links_count: usize,
    pub links_bytes: u64,
    pub ports: PortFigures,
    pub auth: AuthStatus,
}

/// One core beside the others.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct CoreFigures {
    pub keys: u64,
    pub allocated_bytes: i64,
    pub commands: u64,
    /// Requests of other cores' clients that were run here.
    pub hops_in: u64,
    /// Requests of this core's clients that were sent to other cores.
    pub hops_out: u64,
    /// Share of the last seconds in which the thread had work.
    pub busy_percent: f64,
    /// CPU time that the thread has used.
    pub cpu_ns: u64,
    pub clients: u64,
}

/// One database of one core, or of the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DatabaseFigures {
    pub keys: u64,
    pub volatile_keys: u64,
    /// Hashes that have fields with an expiry.
    pub expiring_hashes: u64,
    /// Milliseconds that volatile keys have left, on average.
    pub average_ttl_ms: i64,
    /// Bytes of tables, if asked for.
    pub table_bytes: u64,
}

/// The whole node.
pub struct Figures<'a> {
    /// The settings, the facts and the clock of the core that answers.
    pub config: &'a Config,
    pub facts: &'a NodeFacts,
    pub clock: Clock,
    pub common: CommonFigures,
    pub stats: CoreStats,
    pub keyspace: KeyspaceStats,
    pub lazyfree_pending: u64,
    pub packing: PackStats,
    pub clients: ClientFigures,
    pub waits: WaitFigures,
    /// Keys of which clients keep copies, and pairs of such a key and a client.
    pub tracked_keys: usize,
    pub tracked_items: usize,
    /// Keys of a replica that expire without its primary.
    pub own_expiries: usize,
    pub migrate_sockets: usize,
    /// The append-only files of all cores.
    pub append: AppendFigures,
    /// The scripts of all cores.
    pub scripts: ScriptFigures,
    pub search: SearchFigures,
    pub rewrite: RewriteFigures,
    /// By the number of the database.
    pub databases: Vec<DatabaseFigures>,
    pub memory: ProcessMemory,
    pub cpu: CpuTimes,
    pub replication: ReplicationFigures,
    /// How elections judge this node's data, if it is a replica. `None` without cluster mode.
    pub replica_condition: Option<Condition>,
    pub sync: SyncStatus,
    /// `None` outside of a failover group.
    pub group: Option<GroupStatus>,
    pub loading: Loading,
    pub saving: SavingFigures,
    pub set_aside: SetAsideFigures,
    pub bus: BusFigures,
    /// The text of CLUSTER INFO, if it was asked for.
    pub cluster_info: Option<String>,
    pub readiness: Result<(), ProbeFailure>,
    pub verdict: Verdict,
    /// By the core's number.
    pub cores: Vec<CoreFigures>,
    allocated_bytes: i64,
    startup_bytes: i64,
    data_bytes: i64,
    counted_bytes: i64,
}

impl Share {
    /// What the core of this context has to say.
    pub fn of(cx: &mut Context<'_>, wanted: Wanted) -> Share {
        if wanted.memory {
            cx.core.scripting.collect_if_small();
        }
        let clients =
            if wanted.clients { cx.core.clients.figures(&cx.core.time.clock) } else { ClientFigures::default() };
        let mut share = Share::with_clients(cx.core, wanted, clients);
        if cx.caller.needs_all_keys && cx.core.view.facts.cores_count > 1 {
            // A script gets no other share.
            share.memory.allocated_bytes = cx.core.memory.ledger().settle(cx.core.memory.allocated_bytes());
            // The ledger does not tell the data of other cores from what they had at their start.
            let counted_bytes = memory_limit::counted_bytes(cx.core);
            share.memory.data_bytes +=
                counted_bytes - std::mem::replace(&mut share.memory.counted_bytes, counted_bytes);
            cx.core.memory.ledger().raise_peak(share.memory.allocated_bytes);
            for keyspace in cx.core.keyspace.borrowed() {
                for (db, figures) in share.databases.iter_mut().enumerate() {
                    figures.add(DatabaseFigures::of(keyspace, db, wanted.tables));
                }
            }
        }
        share
    }

    /// A core's share, for a caller that has the sums over its clients. Changes nothing, and visits no client.
    pub fn with_clients(core: &Core, wanted: Wanted, clients: ClientFigures) -> Share {
        // Before anything is copied, so that INFO does not count its own memory.
        let allocated_bytes = core.memory.allocated_bytes();
        let data_bytes = account::data_bytes() - retained_bytes(&core.keyspace).cast_signed();
        let verdict = verdict::of_core(core);
        let node = core.node.as_ref().map(|node| NodeShare {
            memory: if wanted.memory { node.host.memory() } else { ProcessMemory::default() },
            cpu: node.host.cpu_times(),
            replication: ReplicationFigures {
                good_replicas: node.good_replicas_count(core.time.clock.monotonic()),
                ..ReplicationFigures::of(&node.replication, &node.config, core.time.clock.monotonic())
            },
            sync: node.cluster.as_deref().map(|cluster| cluster.machine().in_sync().sync_status()).unwrap_or_default(),
            replica_condition: node.cluster.as_deref().map(|cluster| cluster.machine().data().condition()),
            group: node.cluster.as_deref().and_then(|cluster| cluster.machine().group().group_status()),
            loading: node.persistence.loading,
            rewrite: node.persistence.append_only.figures(&core.time.clock),
            saving: node.persistence.saving.figures(),
            set_aside: SetAsideFigures::of(&node.persistence.copies),
            bus: BusFigures {
                links_count: node.cluster.as_ref().map_or(0, |cluster| cluster.machine().peers().links().count()),
                links_bytes: node.links_bytes(),
                ports: node.group_ports,
                auth: node.cluster.as_deref().and_then(|cluster| cluster.auth_status()).unwrap_or_default(),
            },
            cluster_info: wanted.cluster.then(|| node.cluster_info()).flatten(),
            readiness: readiness::check(&core.view, &core.time.clock, node, verdict),
        });
        Share {
            verdict,
            stalls: core.stalls.present(&core.view, &core.time.clock, &core.keyspace),
            calls: None,
            search: if wanted.search { SearchFigures::of(core) } else { SearchFigures::default() },
            stats: core.stats.copy(wanted.commands || wanted.latencies, wanted.latencies),
            keyspace: KeyspaceFigures {
                stats: core.keyspace.stats,
                lazyfree_pending: core.keyspace.lazyfree_pending(),
                packing: core.keyspace.packing.stats(),
                tracked: (core.keyspace.readers().keys_count(), core.keyspace.readers().pairs_count()),
            },
            memory: CoreMemory {
                allocated_bytes,
                startup_bytes: core.memory.startup_bytes(),
                data_bytes,
                counted_bytes: data_bytes + core.memory.fixed_bytes(),
                held: HeldMemory::of(core, allocated_bytes),
            },
            clients: ClientFigures { watched_keys_count: core.key_users.watches.keys_count() as u64, ..clients },
            waits: core.key_users.blocked.figures(),
            own_expiries: core.key_users.own_expiries.len(),
            migrate_sockets: core.key_users.key_moves.sockets_count,
            append: AppendFigures {
                syncs_delayed: core
                    .log
                    .file()
                    .stats()
                    .syncs_delayed
                    .saturating_sub(core.stats.syncs_delayed_before_reset),
                ..*core.log.file().stats()
            },
            scripts: core.scripting.figures(),
            databases: (0..core.keyspace.databases())
                .map(|db| DatabaseFigures::of(&core.keyspace, db, wanted.tables))
                .collect(),
            node,
        }
    }

    /// The share of a resting core. `last` is its previous one.
    pub fn at_rest(core: &Core, last: Option<&Share>) -> Share {
        let mut share = Share::with_clients(core, Wanted::default(), ClientFigures::default());
        // It learns late of scripts and pauses, or never. Only its file can hold up a request.
        share.scripts = ScriptFigures::default();
        share.databases = Vec::new();
        if !share.append.is_stalled {
            share.verdict = Verdict::default();
            share.stalls = GuardSet::default();
        }
        let commands = core.stats.commands.iter().cloned().enumerate();
        let last = last.filter(|last| last.resets_count() == share.resets_count());
        // `latency-tracking no` drops the histograms.
        let is_current = |(index, shown): &(usize, CommandStats)| {
            shown.latency.is_some() == core.stats.commands[*index].latency.is_some()
        };
        share.calls = match last.and_then(|last| last.calls.clone()) {
            Some(calls) if calls.iter().all(is_current) => Some(calls),
            _ => Some(
                commands
                    .filter(|(_, stats)| stats.calls + stats.rejected + stats.failed + stats.duration_ns > 0)
                    .collect(),
            ),
        };
        share
    }

    fn core_figures(&self, held_bytes: i64) -> CoreFigures {
        CoreFigures {
            keys: self.databases.iter().map(|database| database.keys).sum(),
            allocated_bytes: held_bytes,
            commands: self.stats.commands_processed,
            hops_in: self.stats.requests_for_others,
            hops_out: self.stats.requests_forwarded,
            busy_percent: self.stats.rates().busy_ns as f64 / BUSY_NS_PER_PERCENT,
            cpu_ns: self.stats.busy_ns,
            clients: self.clients.count,
        }
    }

    /// How often CONFIG RESETSTAT had run on the core when it made this share.
    pub fn resets_count(&self) -> u64 {
        self.stats.resets_count
    }

    /// The share as a part of a command of every core.
    pub fn part(self) -> Part {
        Part::new(self)
    }
}

impl DatabaseFigures {
    fn of(keyspace: &Keyspace, db: usize, tables: bool) -> DatabaseFigures {
        let keys = keyspace.len(db);
        let volatile_keys = keyspace.volatile_len(db);
        DatabaseFigures {
            keys,
            volatile_keys,
            expiring_hashes: keyspace.expiring_hashes(db),
            average_ttl_ms: if volatile_keys > 0 { keyspace.average_ttl_ms(db) } else { 0 },
            table_bytes: if tables && keys > 0 { keyspace.overhead_bytes(db) as u64 } else { 0 },
        }
    }

    /// Adds the keys of another core, or of another database.
    pub fn add(&mut self, other: DatabaseFigures) {
        let volatile = i128::from(self.volatile_keys) + i128::from(other.volatile_keys);
        if volatile > 0 {
            let ours = i128::from(self.average_ttl_ms) * i128::from(self.volatile_keys);
            let theirs = i128::from(other.average_ttl_ms) * i128::from(other.volatile_keys);
            self.average_ttl_ms = i64::try_from((ours + theirs) / volatile).unwrap_or(i64::MAX);
        }
        self.keys += other.keys;
        self.volatile_keys += other.volatile_keys;
        self.expiring_hashes += other.expiring_hashes;
        self.table_bytes += other.table_bytes;
    }
}

/// The shares of all cores but the first `working_count`.
fn resting_shares(core: &Core, working_count: usize) -> Vec<Immutable<Share>> {
    core.observed.resting_figures(working_count).take()
}

/// Adds the counters by command of all cores but the first `working_count`.
pub fn add_resting_calls(core: &Core, working_count: usize, stats: &mut CoreStats) {
    for calls in resting_shares(core, working_count).iter().filter_map(|share| share.calls.as_ref()) {
        calls.iter().for_each(|(index, theirs)| stats.at(*index).merge(theirs));
    }
}

impl<'a> Figures<'a> {
    /// Merges the shares of the working cores on the core that answers. `of_resting` is what the others add, if anything.
    pub fn merge(core: &'a Core, parts: Vec<Part>, of_resting: Option<Wanted>) -> Figures<'a> {
        let working: Vec<Share> = parts.into_iter().map(Part::take).collect();
        let resting = of_resting.map_or_else(Vec::new, |_| resting_shares(core, working.len()));
        let shares = working.iter().chain(resting.iter().map(|share| &**share));
        let mut figures =
            Figures::of(&core.view.config, &core.view.facts, core.time.clock, CommonFigures::of(core), shares);
        if of_resting.is_some_and(|wanted| wanted.commands || wanted.latencies) {
            add_resting_calls(core, working.len(), &mut figures.stats);
        }
        // The peak must not fall below what is shown now. Cores free each other's memory, so only the whole sum is right.
        if figures.cores.len() == core.view.facts.cores_count {
            core.memory.ledger().raise_peak(figures.allocated_bytes);
        }
        figures
    }

    /// Merges the shares of all cores, in the order of the cores. Needs no core, so any thread can do it.
    pub fn of<'s>(
        config: &'a Config,
        facts: &'a NodeFacts,
        clock: Clock,
        common: CommonFigures,
        shares: impl Iterator<Item = &'s Share> + Clone,
    ) -> Figures<'a> {
        let mut figures = Figures {
            config,
            facts,
            clock,
            common,
            stats: CoreStats::default(),
            keyspace: KeyspaceStats::default(),
            lazyfree_pending: 0,
            packing: PackStats::default(),
            clients: ClientFigures::default(),
            waits: WaitFigures::default(),
            tracked_keys: 0,
            tracked_items: 0,
            own_expiries: 0,
            migrate_sockets: 0,
            append: AppendFigures::default(),
            scripts: ScriptFigures::default(),
            search: SearchFigures::default(),
            rewrite: RewriteFigures::default(),
            databases: Vec::new(),
            memory: ProcessMemory::default(),
            cpu: CpuTimes::default(),
            replication: ReplicationFigures::default(),
            replica_condition: None,
            sync: SyncStatus::default(),
            group: None,
            loading: Loading::default(),
            saving: SavingFigures::default(),
            set_aside: SetAsideFigures::default(),
            bus: BusFigures::default(),
            cluster_info: None,
            readiness: Err(ProbeFailure::Starting),
            verdict: Verdict::default(),
            cores: Vec::new(),
            allocated_bytes: 0,
            startup_bytes: 0,
            data_bytes: 0,
            counted_bytes: 0,
        };
        figures.stats.resets_count = shares.clone().map(Share::resets_count).max().unwrap_or(0);
        let held = HeldMemory::divide(shares.clone().map(|share| share.memory.held));
        figures.cores = shares.clone().zip(held).map(|(share, bytes)| share.core_figures(bytes)).collect();
        shares.for_each(|share| figures.add(share));
        figures
    }

    fn add(&mut self, share: &Share) {
        let (ours, theirs) = (&mut self.keyspace, share.keyspace.stats);
        ours.dirty += theirs.dirty;
        *ours.dirty_at_flush.get_or_insert(0) += theirs.dirty_at_flush.unwrap_or(0);
        // A share from before the last CONFIG RESETSTAT adds no counts, or else the sums would fall in several steps.
        if share.resets_count() == self.stats.resets_count {
            self.stats.merge(&share.stats);
            ours.hits += theirs.hits;
            ours.misses += theirs.misses;
            ours.expired_keys += theirs.expired_keys;
            ours.expired_fields += theirs.expired_fields;
            ours.expired_fields_active += theirs.expired_fields_active;
            ours.lazyfreed_objects += theirs.lazyfreed_objects;
            ours.evicted_keys += theirs.evicted_keys;
        }
        self.lazyfree_pending += share.keyspace.lazyfree_pending;
        self.packing.add(&share.keyspace.packing, share.resets_count() == self.stats.resets_count);
        self.clients.add(share.clients);
        self.waits.add(share.waits);
        self.tracked_keys += share.keyspace.tracked.0;
        self.tracked_items += share.keyspace.tracked.1;
        self.own_expiries += share.own_expiries;
        self.migrate_sockets += share.migrate_sockets;
        self.append.add(share.append);
        self.scripts.add(share.scripts);
        self.search.add(share.search);
        self.databases.resize(share.databases.len().max(self.databases.len()), DatabaseFigures::default());
        for (ours, theirs) in self.databases.iter_mut().zip(&share.databases) {
            ours.add(*theirs);
        }
        self.allocated_bytes += share.memory.allocated_bytes;
        self.data_bytes += share.memory.data_bytes;
        self.counted_bytes += share.memory.counted_bytes;
        self.startup_bytes += share.memory.startup_bytes;
        self.verdict.merge(share.verdict);
        self.common.present_stalls.extend(share.stalls);
        if let Some(node) = &share.node {
            self.memory = node.memory;
            self.cpu = node.cpu;
            self.replication = node.replication.clone();
            self.replica_condition = node.replica_condition;
            self.sync = node.sync.clone();
            self.group.clone_from(&node.group);
            self.loading = node.loading;
            self.rewrite = node.rewrite;
            self.saving = node.saving;
            self.set_aside.clone_from(&node.set_aside);
            self.bus = node.bus.clone();
            self.cluster_info.clone_from(&node.cluster_info);
            self.readiness = node.readiness;
        }
    }

    /// Bytes of the code of scripts and of libraries.
    pub fn scripts_bytes(&self) -> u64 {
        self.scripts.scripts_bytes + self.common.libraries_bytes
    }

    /// Changes since the last snapshot.
    pub fn unsaved_changes(&self) -> u64 {
        let flushed_changes = self.keyspace.dirty_at_flush.filter(|_| !self.saving.failed).unwrap_or(0);
        self.keyspace.dirty.saturating_sub(self.saving.saved_changes.max(flushed_changes))
    }

    /// How far the snapshot under way is, in percent of the keys.
    pub fn save_percent(&self) -> f64 {
        percent(self.saving.keys_processed, self.saving.keys_total)
    }

    /// Seconds since the snapshot under way was begun.
    pub fn save_age_s(&self) -> Option<i64> {
        self.saving.begun_s.map(|begun_s| (self.clock.unix().seconds() - begun_s).max(0))
    }

    /// Whether the node serves its old data while it receives or loads those of its primary.
    pub fn is_loading_async(&self) -> bool {
        self.replication.upstream.as_ref().is_some_and(|upstream| upstream.transfer.is_async(self.config))
    }

    pub fn uptime_s(&self) -> i64 {
        (self.clock.unix().seconds() - self.facts.started_unix_s).max(0)
    }

    // ---- memory ------------------------------------------------------------------------------------------------

    /// Bytes allocated and not freed, of all cores.
    pub fn used_bytes(&self) -> u64 {
        self.allocated_bytes.max(0).unsigned_abs()
    }

    /// Microseconds that the node has been above maxmemory, if it is.
    pub fn eviction_exceeded_us(&self) -> u64 {
        match self.stats.eviction_exceeded_since_us {
            0 => 0,
            since_us => self.clock.monotonic_us().saturating_sub(since_us),
        }
    }

    /// Bytes that were allocated before the first client came.
    pub fn startup_bytes(&self) -> u64 {
        self.startup_bytes.max(0).unsigned_abs()
    }

    /// Bytes of keys, values, their tables and their indexes.
    pub fn data_bytes(&self) -> u64 {
        self.data_bytes.max(0).unsigned_abs()
    }

    /// All other bytes that have come since the start.
    pub fn work_bytes(&self) -> u64 {
        self.used_bytes().saturating_sub(self.startup_bytes() + self.data_bytes())
    }

    /// Bytes that do not count against `maxmemory`. Without that, those that would not count if it were set now: a new limit
    /// reserves some work, and programs calculate their limit from this figure.
    pub fn uncounted_bytes(&self) -> u64 {
        let reserved_bytes = if self.config.maxmemory.bytes == 0 { RESERVED_BYTES_MAX } else { 0 };
        self.used_bytes().saturating_sub((self.counted_bytes.max(0) + reserved_bytes).unsigned_abs())
    }

    pub fn peak_bytes(&self) -> u64 {
        self.memory.peak_allocated_bytes.max(self.used_bytes())
    }

    pub fn keys(&self) -> u64 {
        self.databases.iter().map(|database| database.keys).sum()
    }

    /// Bytes that the node holds for its replicas: their connections, and the log beyond the backlog.
    pub fn replicas_bytes(&self) -> u64 {
        self.clients.replicas_memory_bytes + self.replication.log.replicas_memory_bytes
    }

    /// Bytes that hold no data: what was there at the start, clients, buffers, tables. Tables are counted where they were
    /// asked for, else estimated from the number of keys.
    pub fn overhead_bytes(&self) -> u64 {
        let tables: u64 = self.databases.iter().map(DatabaseFigures::tables_bytes).sum();
        let buffers = self.replication.log.backlog_memory_bytes() + self.replicas_bytes() + self.append.buffer_bytes;
        self.startup_bytes() + self.clients.memory_bytes + buffers + self.bus.links_bytes + tables
    }

    pub fn dataset_bytes(&self) -> u64 {
        self.used_bytes().saturating_sub(self.overhead_bytes())
    }

    /// The data set's share of what came after the start, in percent.
    pub fn dataset_percent(&self) -> f64 {
        percent(self.dataset_bytes(), self.net_bytes())
    }

    pub fn peak_percent(&self) -> f64 {
        percent(self.used_bytes(), self.peak_bytes())
    }

    /// Bytes beyond those of the start; at least 1.
    pub fn net_bytes(&self) -> u64 {
        self.used_bytes().saturating_sub(self.startup_bytes()).max(1)
    }

    /// What the process occupies for each byte that it has allocated.
    pub fn fragmentation_ratio(&self) -> f64 {
        ratio(self.memory.resident_bytes, self.used_bytes())
    }

    pub fn fragmentation_bytes(&self) -> i64 {
        self.memory.resident_bytes.cast_signed() - self.used_bytes().cast_signed()
    }
}

impl DatabaseFigures {
    /// Bytes of tables, counted or estimated.
    pub fn tables_bytes(&self) -> u64 {
        match (self.keys, self.table_bytes) {
            (0, _) => 0,
            (keys, 0) => DATABASE_BYTES + keys * TABLE_BYTES_PER_KEY,
            (_, counted) => counted,
        }
    }
}

/// 0 of nothing is 0.
pub fn ratio(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 / whole as f64 }
}

fn percent(part: u64, whole: u64) -> f64 {
    ratio(part, whole) * 100.0
}

/// The same as `{:.2}`, which is slow, above all for round numbers.
pub fn two_decimals(number: f64) -> String {
    let hundredths = number * 100.0;
    let rounded = (hundredths + 0.5) as u32;
    // Near a tie, the error of the product could decide.
    if !(number.is_sign_positive() && (hundredths - f64::from(rounded)).abs() < 0.499) {
        return format!("{number:.2}");
    }
    let mut text = String::with_capacity(16);
    text.push_str(itoa::Buffer::new().format(rounded / 100));
    text.extend([b'.', b'0' + (rounded / 10 % 10) as u8, b'0' + (rounded % 10) as u8].map(char::from));
    text
}

/// A number of bytes as INFO shows it to people: `1.50K`.
pub fn human(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["K", "M", "G", "T", "P"];
    let power = (bytes.max(1).ilog2() / 10) as usize;
    match power {
        1..=5 => two_decimals(bytes as f64 / (1u64 << (10 * power)) as f64) + UNITS[power - 1],
        _ => format!("{bytes}B"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_decimals_are_those_of_the_standard_library() {
        let fractions = (0..3000).flat_map(|count| [1000.0, 1024.0].map(|divisor| f64::from(count) / divisor));
        for number in fractions.chain([-0.0, -1.5, 1e12, f64::NAN, f64::INFINITY]) {
            assert_eq!(two_decimals(number), format!("{number:.2}"));
        }
    }

    #[test]
    fn bytes_are_shown_with_the_unit_below_them() {
        let cases = [
            (0, "0B"),
            (1023, "1023B"),
            (1024, "1.00K"),
            (1536, "1.50K"),
            (1 << 20, "1.00M"),
            (5 << 30, "5.00G"),
            (1 << 50, "1.00P"),
            (1 << 60, "1152921504606846976B"),
        ];
        for (bytes, text) in cases {
            assert_eq!(human(bytes), text);
        }
    }

    #[test]
    fn average_ttl_weighs_cores_by_their_volatile_keys() {
        let mut sum =
            DatabaseFigures { keys: 5, volatile_keys: 1, expiring_hashes: 0, average_ttl_ms: 1000, table_bytes: 0 };
        sum.add(DatabaseFigures {
            keys: 4,
            volatile_keys: 3,
            expiring_hashes: 0,
            average_ttl_ms: 2000,
            table_bytes: 7,
        });
        assert_eq!(
            sum,
            DatabaseFigures { keys: 9, volatile_keys: 4, expiring_hashes: 0, average_ttl_ms: 1750, table_bytes: 7 }
        );
        sum.add(DatabaseFigures::default());
        assert_eq!(sum.average_ttl_ms, 1750);
    }
}
