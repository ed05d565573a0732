//! The node's state as one core knows it: settings, users, cluster, replication, data files and the owners of slots.
//!
//! All code reads it. Core 0 owns the originals (`node`), and publishes their changes as state updates. So the fields can be
//! assigned only by the few methods here.

use std::collections::BTreeMap;
use std::mem::replace;
use std::ops::Deref;
use std::rc::Rc;

use super::accounts::{Accounts, AccountsCopy, UserChanges, UserId};
use crate::base::allowances::Allowances;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::hex::HexId;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::view::{ClusterView, GroupRole, SlotOwners};
use crate::config::{AppendFsync, Config};
use crate::persistence::state::DiskView;
use crate::replication::state::ReplicationView;
use crate::tls::Credentials;

/// Facts about the process that never change and are the same on every core.
#[derive(Clone, Debug)]
pub struct NodeFacts {
    pub run_id: HexId,
    pub cores_count: usize,
    /// How many of the cores can run at the same time, at least 1.
    pub usable_cores_count: usize,
    pub started_unix_s: i64,
    pub process_id: u32,
    /// Who supervises the process, as in INFO's `process_supervised`.
    pub supervisor: &'static str,
    pub executable: String,
    /// Absolute path of the configuration file. Empty if there is none.
    pub config_file: String,
    /// Kernel name, release and machine, as in INFO's `os`.
    pub operating_system: String,
    /// `io_uring` or `epoll`, as in INFO's `io_backend`. `none` for cores that do not use the kernel.
    pub io_backend: &'static str,
    /// Whether the client behind a descriptor has closed its connection, or sends nothing more. The runtime looks.
    pub has_gone: fn(i32) -> bool,
    /// Shuts down the receiving side of the socket with this descriptor. `has_gone` is true for it afterwards.
    pub end_input: fn(i32),
    /// Makes the last bytes of that socket's output leave together with its end.
    pub cork: fn(i32),
    /// Shuts down its sending side.
    pub end_output: fn(i32),
}

/// What a [`NodeView`] shows.
pub struct NodeState {
    /// The core that has this copy.
    pub id: CoreId,
    /// The users.
    pub accounts: Accounts,
    pub debug: DebugSwitches,
    pub facts: Rc<NodeFacts>,
    pub config: Box<Config>,
    /// What new TLS connections use. `Some` whenever the settings want TLS for anything.
    pub tls: Option<Credentials>,
    pub cluster: ClusterView,
    pub migration: MigrationView,
    pub replication: ReplicationView,
    pub disk: DiskView,
    pub owners: SlotOwners,
    /// How many cores get clients. These are the first ones.
    pub active_cores: usize,
    /// Why the layout last changed.
    pub active_cores_reason: &'static str,
}

/// One core's read-only copy of the node's state.
pub struct NodeView {
    state: NodeState,
    version: u64,
    allowances: Allowances,
}

impl Deref for NodeView {
    type Target = NodeState;

    #[inline(always)]
    fn deref(&self) -> &NodeState {
        &self.state
    }
}

impl NodeView {
    pub fn new(state: NodeState) -> NodeView {
        NodeView { state, version: 0, allowances: Allowances::UNLIMITED }
    }

    /// The memory that background work and buffers may take.
    #[inline]
    pub fn allowances(&self) -> &Allowances {
        &self.allowances
    }

    /// Only `memory_limit::renew_allowances` knows them.
    pub(super) fn set_allowances(&mut self, allowances: Allowances) {
        self.allowances = allowances;
    }

    /// Counts the state updates of the settings, the cluster, replication and the data files.
    #[inline]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Whether data are being loaded, and clients must not use the keyspace meanwhile. A primary never serves data that
    /// are about to be replaced, because it would lose the writes to them.
    #[inline]
    pub fn hides_data(&self) -> bool {
        self.disk.loading && !(self.disk.serves_old_data && self.replication.role.is_replica())
    }

    /// Whether append-only files must contain what changes.
    pub fn records_in_files(&self) -> bool {
        self.config.appendonly && !self.disk.replaces_files
    }

    /// How many cores have an append-only file.
    pub fn writers_count(&self) -> usize {
        if self.config.cluster_enabled { self.facts.cores_count } else { 1 }
    }

    /// Whether this core never has an append-only file, and sends its records to that of core 0.
    #[inline]
    pub fn relays_records(&self) -> bool {
        self.id != CoreId::FIRST && !self.config.cluster_enabled
    }

    /// Whether all writes of the node pass core 0: for replicas, from a primary, or for a standalone node's file.
    pub fn has_central_writes(&self) -> bool {
        self.replication.feeds || self.replication.role.is_replica() || self.config.appendonly && !self.cluster.enabled
    }

    /// Whether the settings make a read wait until the changes of its keys are durable. Not on a replica that is to go on
    /// while its disk fails: the read would wait for ever.
    #[inline]
    pub fn reads_await_disk(&self) -> bool {
        self.config.appendfsync == AppendFsync::Always
            && !(self.config.replica_ignore_disk_write_errors && self.replication.role.is_replica())
    }

    /// Whether more than one core has slots.
    #[inline]
    pub fn are_slots_spread(&self) -> bool {
        self.owners.cores_count() > 1
    }

    /// The cores that can have slots. Core 0 is always among them.
    #[inline]
    pub fn slot_cores(&self) -> CoreSet {
        CoreSet::first(self.owners.cores_count())
    }

    /// The credentials for a connection that the settings want encrypted.
    ///
    /// # Panics
    /// The settings have never wanted TLS.
    pub fn credentials(&self) -> &Credentials {
        self.tls.as_ref().expect("credentials are published before the settings that need them")
    }
}

/// State updates and relocations. Only the engine applies them, because other parts of the core must follow.
impl NodeView {
    fn next_version(&mut self) -> &mut NodeState {
        self.version += 1;
        &mut self.state
    }

    pub(super) fn set_config(&mut self, config: Box<Config>) {
        self.next_version().config = config;
    }

    /// Returns the view before.
    pub(super) fn replace_cluster(&mut self, cluster: ClusterView) -> ClusterView {
        replace(&mut self.next_version().cluster, cluster)
    }

    /// Returns the users that have changed. `None` if this core has these changes already.
    pub(super) fn change_users(&mut self, changes: UserChanges) -> Option<hashbrown::HashSet<UserId>> {
        self.state.accounts.apply(changes)
    }

    pub(super) fn set_migration(&mut self, migration: MigrationView) {
        self.state.migration = migration;
    }

    pub(super) fn set_replication(&mut self, replication: ReplicationView) {
        self.next_version().replication = replication;
    }

    pub(super) fn set_disk(&mut self, disk: DiskView) {
        self.next_version().disk = disk;
    }

    pub(super) fn set_owners(&mut self, owners: SlotOwners) {
        self.state.owners = owners;
    }

    /// A failover group's decision comes in one update, and the role in another. This lets no write run between them.
    pub(super) fn follow_group_role(&mut self) {
        if self.cluster.group == GroupRole::Replica {
            self.state.cluster.ok = self.replication.role.is_replica();
        }
    }
}

/// What a core learns by itself, before core 0's update or without one.
impl NodeView {
    pub fn set_credentials(&mut self, credentials: Credentials) {
        self.state.tls = Some(credentials);
    }

    /// Takes over the users of a core that has worked while this one rested.
    pub fn adopt_accounts(&mut self, copy: &AccountsCopy) {
        self.state.accounts.adopt(copy);
    }

    /// Changes what DEBUG switches for tests.
    pub fn switch_debug(&mut self, change: impl FnOnce(&mut DebugSwitches)) {
        change(&mut self.state.debug);
    }

    pub fn set_active_cores(&mut self, count: usize, reason: &'static str) {
        self.state.active_cores = count;
        self.state.active_cores_reason = reason;
    }

    /// Takes the cluster for down until core 0's next update, because this core has stood still.
    pub fn distrust_cluster(&mut self) {
        self.state.cluster.ok = false;
    }

    /// Notes that replicas need what this core records from now on.
    pub fn begin_feeding(&mut self) {
        self.state.replication.feeds = true;
    }

    /// Notes whether the data that are being loaded are compressed. Returns true if that is a change.
    pub fn set_data_compressed(&mut self, is_on: bool) -> bool {
        replace(&mut self.state.config.are_data_compressed, is_on) != is_on
    }
}

/// What every core must know of migrations: a snapshot that core 0 publishes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MigrationView {
    /// Slots to which writes wait.
    pub held: Option<Box<SlotSet>>,
    /// Slots whose keys are here and are shown to nobody.
    pub hidden: Option<Box<SlotSet>>,
    /// Slots that may have old copies of keys which have moved. All requests for them wait while they are open.
    pub unverified: Option<Box<SlotSet>>,
    pub confirmed_moves: Option<Box<ConfirmedMoves>>,
}

impl MigrationView {
    /// Whether `migration::is_held` can be true for any request.
    #[inline]
    pub fn may_hold_requests(&self) -> bool {
        self.may_hold(true)
    }

    /// Whether `migration::is_held` can be true for a read, or with `writes` for any request.
    #[inline]
    pub fn may_hold(&self, writes: bool) -> bool {
        writes && self.held.is_some() || self.unverified.is_some()
    }
}

/// The key-by-key moves whose target may be a slotcore node (`key_moves::confirmation`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfirmedMoves {
    /// This primary's term.
    pub term: HexId,
    /// The slots, each with the client ports of its target.
    pub target_ports: BTreeMap<Slot, [u16; 2]>,
}

impl ConfirmedMoves {
    /// Whether a key of `slot` that is sent to this port is part of such a move. The host may have any name.
    pub fn includes(&self, slot: Slot, port: u16) -> bool {
        self.target_ports.get(&slot).is_some_and(|ports| ports.contains(&port))
    }
}

/// What DEBUG has switched, for tests.
#[derive(Clone, Copy)]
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
    /// DEBUG SET-SNAPSHOT-ROOM: the most bytes that a write may copy for a snapshot without waiting. For tests only.
    pub snapshot_room_bytes: Option<u64>,
    /// DEBUG has changed data, which the journal does not record.
    pub has_changed_data: bool,
}

impl Default for DebugSwitches {
    fn default() -> DebugSwitches {
        DebugSwitches {
            allows_all_in_scripts: false,
            active_expire: true,
            paused_tick: false,
            skips_checksums: false,
            snapshot_room_bytes: None,
            has_changed_data: false,
        }
    }
}
