//! Everything that one core owns: its keyspace, its clients, its part of the statistics, and its copies of the node's
//! settings.
//!
//! A `Core` is plain data. It uses no sockets and does not know the other cores. The runtime sets its clock, runs
//! requests through the gate and `execute`, and carries out the [`Effect`]s that handlers leave.

use slab::Slab;

use crate::base::client_ref::ClientRef;
use crate::base::clock::{Clock, CoreClock, NanoClock};
use crate::base::core_id::CoreId;
use crate::base::guards::Guard;
use crate::base::hex::HexId;
use crate::base::index_set::IndexSet;
use crate::base::random::Random;
use crate::base::slot::Slot;
use crate::engine::accounts::Accounts;
use crate::engine::blocking::Blocked;
use crate::engine::client::Client;
use crate::engine::client_figures::RoundSums;
use crate::engine::key_moves::KeyMoves;
use crate::engine::keys::likely_key;
use crate::engine::loans::KeysAtHand;
use crate::engine::long_reads::LongReads;
use crate::engine::memory_limit::Ledger;
use crate::engine::node::Node;
use crate::engine::own_expiries::OwnExpiries;
use crate::engine::pubsub::Subscriptions;
use crate::engine::relocation::Layout;
use crate::engine::scripting::Scripting;
use crate::engine::spec::Part;
use crate::engine::stalls::Stalls;
use crate::engine::stats::CoreStats;
use crate::engine::time::OrderTime;
use crate::engine::view::NodeView;
use crate::engine::watch::Watches;
use crate::engine::write_log::journal::{JournalReader, Route};
use crate::engine::write_log::{Dependencies, Inputs, WriteLog};
use crate::keyspace::{Key, Keyspace};
use crate::replication::state::ReplicationView;
use crate::resp::{Args, LOOKAHEAD_MAX};

pub use crate::engine::core_parts::{Caching, DebugSwitches, Observations, RunningCommand};
pub use crate::engine::effect::{Effect, StateUpdate};
pub use crate::engine::memory_limit::{CoreMemory, MemoryFigures};

/// Everything that one core owns.
pub struct Core {
    pub id: CoreId,
    pub view: NodeView,
    pub keyspace: Keyspace,
    pub clients: Slab<Client>,
    /// Those that have sent or received anything since the load was last measured. Some may have gone.
    pub active_clients: IndexSet,
    /// Their sums in the last round of visits, if they were many.
    pub client_sums: Option<Box<RoundSums>>,
    /// This core's copy of the users.
    pub accounts: Accounts,
    /// On a replica: keys whose expiry its own clients have set.
    pub own_expiries: OwnExpiries,
    /// What this core has changed, on its way to the append-only file and to replicas.
    pub log: WriteLog,
    /// The time of the running request (see `time`), and where it comes from.
    pub clock: Clock,
    pub core_clock: CoreClock,
    pub order_time: Option<OrderTime>,
    /// Measures how long calls take. The end of one call is the beginning of the next, so each needs only one reading.
    pub nanos: NanoClock,
    pub random: Random,
    pub stats: CoreStats,
    pub blocked: Blocked,
    /// Keys that MIGRATE sends to other nodes, or that RESTORE is making of a large value.
    pub key_moves: KeyMoves,
    pub long_reads: LongReads,
    /// Memory of the results that this core holds for queries and cursors, as reported by the runtime.
    pub search_results_bytes: usize,
    pub watches: Watches,
    /// Whether this core works with the keys of others.
    pub keys_at_hand: KeysAtHand,
    pub scripting: Scripting,
    /// The channels to which the clients of all cores have subscribed.
    pub subscriptions: Subscriptions,
    /// Clients of any core in MONITOR mode.
    pub monitors: Vec<ClientRef>,
    /// Why writers wait.
    pub stalls: Stalls,
    pub debug: DebugSwitches,
    pub memory: CoreMemory,
    /// Whether any limit applies to a reply while it grows.
    pub limits_replies: bool,
    pub running: RunningCommand,
    /// All cores stand between two requests, and one of them runs a request alone.
    pub is_at_barrier: bool,
    pub observed: Observations,
    pub caching: Caching,
    /// What handlers want the runtime to do. Emptied after every request.
    pub effects: Vec<Effect>,
    /// What exists once per node. `None` on all cores but core 0.
    pub node: Option<Box<Node>>,
    /// What all cores know about the node's memory.
    pub ledger: Box<dyn Ledger>,
    /// Fetches the shares of INFO that all cores but the first so many have shown while they rest.
    pub resting_figures: Box<dyn Fn(usize) -> Part>,
}

impl Core {
    /// The parts that give LSNs to clients.
    #[inline(always)]
    pub fn dependencies(&mut self) -> Dependencies<'_> {
        Dependencies { log: &mut self.log, view: &self.view, clients: &mut self.clients, origin: self.running.origin }
    }

    /// The write log, with what its steps must know.
    #[inline]
    pub fn log_with_inputs(&mut self) -> (&mut WriteLog, Inputs<'_>) {
        let awaits_base = self.id == CoreId::FIRST && self.awaits_base();
        (&mut self.log, Inputs { view: &self.view, clock: &self.clock, awaits_base })
    }

    /// The memory that this core has for its write log, without what the replication backlog counts of that.
    pub fn recording_bytes(&self) -> u64 {
        self.log.memory_bytes(self.node.as_ref().map_or(0, |node| node.replication.log.journal_bytes()) as u64)
    }

    /// Whether a request that has already passed the gate must not write now: writes are paused, they are held because
    /// slots are being handed over, or a slow script runs.
    pub fn holds_late_writes(&self) -> bool {
        self.stalls.pauses_late(true, self.clock.unix()) || self.view.migration.held.is_some() || self.is_busy()
    }

    /// Whether a request has left anything for the runtime to do.
    #[inline]
    pub fn has_effects(&self) -> bool {
        !self.effects.is_empty() || self.has_waiters_to_serve()
    }

    /// Whether keys have changed that clients wait for. At the barrier they are served when the request has ended on all
    /// cores, after the last part of a split request, and beside a half-done script when that has ended.
    #[inline]
    pub fn has_waiters_to_serve(&self) -> bool {
        self.blocked.has_ready()
            && !self.is_at_barrier
            && !self.log.journal.ordering.is_in_part()
            && !self.is_any_script_half_done()
    }

    /// Takes over a value that core 0 has published.
    pub fn apply(&mut self, update: StateUpdate) {
        match update {
            StateUpdate::Config(config) => {
                self.view.set_config(config);
                self.settings_changed();
                self.log.follow_file_setting(&self.view);
            }
            StateUpdate::Cluster(view) => super::routing::follow(self, *view),
            StateUpdate::Disk(view) => {
                let has_loaded = self.view.disk.loading && !view.loading;
                if view.replaces_files && !self.view.disk.replaces_files {
                    // A primary's data take the place of this node's.
                    forget_writes(self);
                }
                if view.loading != self.view.disk.loading {
                    super::search::note_loading(self);
                }
                self.view.set_disk(view);
                self.log.follow_file_setting(&self.view);
                if has_loaded {
                    // Requests follow in this turn, and must not find expired keys.
                    self.keyspace.expires_nothing = false;
                    super::blocking::look_again(self);
                    if self.keyspace.total_len() > 0 {
                        self.keyspace.packing.expect_misfit();
                    }
                }
            }
            StateUpdate::Replication(view) => self.follow_role(view),
            StateUpdate::Migration(view) => super::migration::follow(self, view),
            // Core 0 has applied the change when it made it.
            StateUpdate::Libraries(_) if self.id == CoreId::FIRST => {}
            StateUpdate::Libraries(change) => self.scripting.change_libraries(change),
            StateUpdate::Tls(credentials) => self.view.set_credentials(credentials),
            StateUpdate::Users(changes, caller) => super::accounts::apply(self, changes, caller),
        }
        self.view.follow_group_role();
    }

    /// Takes over the node's role and the rest of the view of replication.
    fn follow_role(&mut self, view: ReplicationView) {
        let becomes_replica = view.role.is_replica() && !self.view.replication.role.is_replica();
        if self.view.replication.role.is_replica() && !view.role.is_replica() {
            self.keyspace.packing.expect_misfit();
        }
        self.view.set_replication(view);
        self.log.follow_role(&self.view);
        if self.stalls.set(Guard::Handover, view.holds_writes) {
            self.effects.push(Effect::PauseChanged);
        }
        if view.role.is_replica() {
            super::blocking::redirect(self);
        }
        if becomes_replica {
            super::blocking::on_demotion(self);
        }
        if view.feeds != self.log.journal.is_fed() {
            self.set_journal(JournalReader::Log, view.feeds);
        }
    }

    /// Lets the journal and the time follow the number of cores with slots. Only allowed while no records are on their way.
    pub fn follow_owners(&mut self) {
        self.log.journal.set_route(match self.view.config.cluster_enabled {
            _ if self.id == CoreId::FIRST && !self.view.are_slots_spread() => Route::Direct,
            true => Route::LogMerged,
            false => Route::AllMerged,
        });
        self.order_time = None;
        super::search::views::follow_owners(self);
        self.blocked.follow_owners(&self.view.owners);
    }

    /// Loads the likely keys of the next requests into the CPU's cache. A wrong guess is harmless.
    pub fn prefetch<'k>(&self, db: usize, requests: impl Iterator<Item = Args<'k>>) {
        self.prefetch_keys(db, requests.filter_map(|args| likely_key(&args)).map(Key::new));
    }

    /// Loads these keys into the CPU's cache, as far as this core owns them. At most [`LOOKAHEAD_MAX`] are taken.
    #[inline]
    pub fn prefetch_keys<'k>(&self, db: usize, keys: impl Iterator<Item = Key<'k>>) {
        let owns_all = self.view.owners.cores_count() == 1 && self.id == CoreId::FIRST;
        let mut taken = [Key { bytes: &[], slot: Slot::new(0) }; LOOKAHEAD_MAX];
        let mut count = 0;
        for key in keys {
            let Some(place) = taken.get_mut(count) else { break };
            *place = key;
            count += usize::from(owns_all || self.view.owners.owner(key.slot) == self.id);
        }
        self.keyspace.prefetch(db, &taken[..count]);
    }

    /// Returns a client if it is on this core and still exists. `ClientRef`s may also refer to clients of other cores.
    pub fn own_client(&mut self, client: ClientRef) -> Option<&mut Client> {
        if let Some(guest) = &mut self.running.guest
            && guest.id == client.id
        {
            return Some(guest);
        }
        if client.core != self.id {
            return None;
        }
        self.clients.get_mut(client.index as usize).filter(|c| c.id == client.id)
    }

    /// Reports an event to the latency monitor if it took at least `latency-monitor-threshold`.
    pub fn note_latency(&mut self, event: &str, duration_ns: u64) {
        let (threshold_ms, duration_ms) = (self.view.config.latency_monitor_threshold, duration_ns / 1_000_000);
        if threshold_ms > 0 && duration_ms >= threshold_ms {
            self.observed.latency.add(event, self.clock.unix().seconds(), duration_ms);
        }
    }

    /// Publishes a keyspace event if its class is switched on.
    #[inline]
    pub fn notify(&mut self, class: u32, event: &str, db: u16, key: &[u8]) {
        super::attention::settle(self);
        super::events::publish(self, class, event, usize::from(db), key);
    }

    /// Bytes that this core has allocated, as the memory limits count them.
    #[inline]
    pub fn allocated_bytes(&self) -> i64 {
        self.memory.allocated_bytes()
    }

    /// Handles what background work has done to keys.
    pub fn settle(&mut self) {
        self.running.client_id = 0;
        if self.keyspace.has_notes() {
            super::attention::settle_apart(self);
        }
    }

    /// Starts or stops recording changes for a reader of the journal. Only allowed between requests.
    pub fn set_journal(&mut self, reader: JournalReader, on: bool) {
        self.log.set_reader(reader, on);
        super::attention::settings_changed(self);
    }

    /// Starts or stops recording changes for a migration. Only allowed between requests.
    pub fn set_tap(&mut self, job: HexId, on: bool) {
        self.log.journal.tap(job, on);
        super::attention::settings_changed(self);
    }

    /// Suspends or resumes the journal. Nothing is recorded while data are loaded.
    pub fn suspend_journal(&mut self, suspended: bool) {
        self.log.journal.suspend(suspended);
        super::attention::settings_changed(self);
    }

    /// Forgets everything about a client of any core that has gone.
    pub fn client_left(&mut self, client: ClientRef) {
        super::blocking::forget(self, client.id);
        self.long_reads.forget(client.id);
        self.watches.end(&mut self.keyspace, client.id);
        self.subscriptions.remove_client(client.id);
        self.caching.prefixes.remove_client(client.id);
        self.caching.redirects.set(client.id, None);
        super::tracking::prefixes_changed(self);
    }

    /// Notes the new address of a client that has moved to another core.
    pub fn client_moved(&mut self, client: ClientRef) {
        self.subscriptions.move_client(client);
        self.caching.moved_clients.insert(client.id, client);
    }

    /// Which cores work now.
    pub fn layout(&self) -> Layout {
        Layout { active_cores: self.view.active_cores, slot_cores: self.view.owners.cores_count() }
    }

    /// Forgets that a client of any core tracks these key prefixes.
    pub fn untrack(&mut self, client: ClientRef, prefixes: &[Vec<u8>]) {
        prefixes.iter().for_each(|prefix| self.caching.prefixes.remove_prefix(prefix, client.id));
        super::tracking::prefixes_changed(self);
    }
}

/// What the clients of this core have written so far may be lost. No copy counts for them until they write again.
fn forget_writes(core: &mut Core) {
    core.clients.iter_mut().for_each(|(_, client)| client.writes.forget());
}
