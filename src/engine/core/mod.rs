//! Everything that one core owns, in a few parts. Each part is a type of a lower layer, and guards its own state.
//!
//! A `Core` is plain data. It uses no sockets and does not know the other cores. The runtime sets its clock, runs
//! requests through the gate and `execute`, and carries out the [`Effect`]s that handlers leave. The methods here combine
//! parts, and call no feature. What changes several features is in `updates`.
//!
//! # Who may change the keyspace?
//!
//! Only the thread of its core, or that of a core which has borrowed it (`loans`). The types enforce that: a loan moves the
//! `Keyspace` out of its core. On that thread, any code that has a `&mut Core` can change keys, and these do:
//!
//! - The handlers of commands, which `execute` calls for every origin. A data command gets the keyspace in its `DataContext`.
//! - Background work: expiry (`runtime::server::maintenance`), eviction (`memory_limit`), and compression and
//!   defragmentation, which change only how a value is stored.
//! - Whatever moves keys away: `flush`, `key_moves`, the driver of migrations, and `relocation` within the node.
//! - `search`, when an index is dropped with its documents, `emptied_documents`, and a script that is undone.
//! - The driver that loads data.
//!
//! The keyspace keeps its tables private, and notes each change for `attention`. `execute` records the changes of a handler in
//! the write log. All other code that changes keys must record them itself, and no type enforces that.

mod first;
pub mod liveness;
mod time;

use super::client::Client;
use super::clients::Clients;
use super::command_log::LogEntry;
use super::key_users::KeyUsers;
use super::keys::likely_key;
use super::memory::CoreMemory;
use super::node::Node;
use super::observed::Observations;
use super::running::RunningCommand;
use super::scripts::Scripting;
use super::spec::Part;
use super::stalls::Stalls;
use super::stats::CoreStats;
use super::table::table;
use super::view::NodeView;
use super::write_log::journal::JournalReader;
use super::write_log::{Dependencies, Inputs, WriteLog};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::guards::Guard;
use crate::base::hex::HexId;
use crate::base::random::Random;
use crate::config::NotifyFlags;
use crate::keyspace::{Key, Keyspace, NotesWanted};
use crate::resp::Args;

pub use super::effect::{Effect, StateUpdate};
pub use first::FirstCore;
pub use time::{Clocks, CoreTime};

/// Everything that one core owns. The parts are public, so that a function can borrow several at once. Their own fields are
/// private, except for those that `tests/structure/ownership.rs` lists.
pub struct Core {
    /// The node's state as this core knows it.
    pub view: NodeView,
    pub keyspace: Keyspace,
    /// Who watches these keys, waits for them, or has locked them.
    pub key_users: KeyUsers,
    /// What this core has changed, on its way to the append-only file and to replicas.
    pub log: WriteLog,

    pub time: CoreTime,
    pub random: Random,
    pub clients: Clients,
    pub scripting: Scripting,
    pub memory: CoreMemory,
    /// Counters, which any code adds to.
    pub stats: CoreStats,
    pub observed: Observations,
    pub running: RunningCommand,
    /// Why writers wait.
    pub stalls: Stalls,
    /// What handlers want the runtime to do. Emptied after every request.
    pub effects: Vec<Effect>,
    /// What exists once per node. `None` on all cores but core 0.
    pub node: Option<Box<Node>>,
}

impl Core {
    /// A core without clients. `settings::follow` and `updates::follow_owners` must follow. `resting_figures` is as for
    /// [`Observations::resting_figures`].
    pub fn new(
        view: NodeView,
        keyspace: Keyspace,
        log: WriteLog,
        memory: CoreMemory,
        random: Random,
        node: Option<Box<Node>>,
        resting_figures: Box<dyn Fn(usize) -> Part>,
    ) -> Core {
        let is_active = view.id.index() < view.active_cores;
        Core {
            view,
            keyspace,
            key_users: KeyUsers::new(),
            log,
            time: CoreTime::new(),
            random,
            clients: Clients::default(),
            scripting: Scripting::new(),
            memory,
            stats: CoreStats::new(if is_active { table().len() } else { 0 }),
            observed: Observations::new(resting_figures),
            running: RunningCommand::new(),
            stalls: Stalls::default(),
            effects: Vec::new(),
            node,
        }
    }

    /// The core whose keys `keyspace` holds: this one, except within `loans::as_owner`.
    #[inline]
    pub fn keys_owner(&self) -> CoreId {
        self.key_users.owner(self.view.id)
    }

    /// Whether this core can use every key of the node now. Only core 0 may.
    #[inline]
    pub fn has_all_keys(&self) -> bool {
        self.view.id == CoreId::FIRST && self.key_users.here(self.view.id).includes(self.view.slot_cores())
    }

    /// The parts that give LSNs to clients.
    #[inline(always)]
    pub fn dependencies(&mut self) -> Dependencies<'_> {
        Dependencies { log: &mut self.log, view: &self.view, clients: &mut self.clients, origin: self.running.origin }
    }

    /// The write log, with what its steps must know.
    #[inline]
    pub fn log_with_inputs(&mut self) -> (&mut WriteLog, Inputs<'_>) {
        let awaits_base = self.view.id == CoreId::FIRST && self.awaits_base();
        (&mut self.log, Inputs { view: &self.view, clock: &self.time.clock, awaits_base })
    }

    /// The memory that this core has for its write log, without what the replication backlog counts of that.
    pub fn recording_bytes(&self) -> u64 {
        self.log.memory_bytes(self.node.as_ref().map_or(0, |node| node.replication.log.journal_bytes()) as u64)
    }

    /// Whether a request that has already passed the gate must not write now: writes are paused, they are held because
    /// slots are being handed over, or a slow script runs.
    pub fn holds_late_writes(&self) -> bool {
        self.stalls.pauses_late(true, self.time.clock.unix())
            || self.view.migration.held.is_some()
            || self.scripting.parked.is_busy()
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
        self.key_users.blocked.has_ready()
            && !self.running.is_at_barrier()
            && !self.log.journal.ordering.is_in_part()
            && !self.scripting.parked.is_any_script_half_done()
    }

    /// Loads the likely keys of the next requests into the CPU's cache. A wrong guess is harmless.
    pub fn prefetch<'k>(&self, db: usize, requests: impl Iterator<Item = Args<'k>>) {
        self.prefetch_keys(db, requests.filter_map(|args| likely_key(&args)).map(Key::new));
    }

    /// Loads these keys into the CPU's cache, as far as this core owns them. See [`Keyspace::prefetch`].
    #[inline]
    pub fn prefetch_keys<'k>(&self, db: usize, keys: impl Iterator<Item = Key<'k>>) {
        let owns_all = self.view.owners.cores_count() == 1 && self.view.id == CoreId::FIRST;
        self.keyspace.prefetch(db, keys.filter(|key| owns_all || self.view.owners.owner(key.slot) == self.view.id));
    }

    /// Returns a client if it is on this core and still exists. `ClientRef`s may also refer to clients of other cores.
    pub fn own_client(&mut self, client: ClientRef) -> Option<&mut Client> {
        if let Some(guest) = &mut self.running.guest
            && guest.id == client.id
        {
            return Some(guest);
        }
        if client.core != self.view.id {
            return None;
        }
        self.clients.get_mut(client.index as usize).filter(|c| c.id == client.id)
    }

    /// Reports an event to the latency monitor if it took at least `latency-monitor-threshold`.
    pub fn note_latency(&mut self, event: &str, duration_ns: u64) {
        let (threshold_ms, duration_ms) = (self.view.config.latency_monitor_threshold, duration_ns / 1_000_000);
        if threshold_ms > 0 && duration_ms >= threshold_ms {
            self.observed.latency.add(event, self.time.clock.unix().seconds(), duration_ms);
        }
    }

    /// Starts or stops recording changes for a reader of the journal. Only allowed between requests.
    pub fn set_journal(&mut self, reader: JournalReader, on: bool) {
        self.log.set_reader(reader, on);
        self.update_notes();
    }

    /// Starts or stops recording changes for a migration. Only allowed between requests.
    pub fn set_tap(&mut self, job: HexId, on: bool) {
        self.log.journal.tap(job, on);
        self.update_notes();
    }

    /// Suspends or resumes the journal. Nothing is recorded while data are loaded.
    pub fn suspend_journal(&mut self, suspended: bool) {
        self.log.journal.suspend(suspended);
        self.update_notes();
    }

    /// Asks the keyspace for the notes that the settings and the journal need.
    pub(super) fn update_notes(&mut self) {
        let flags = self.view.config.notify_keyspace_events;
        let wanted = NotesWanted {
            expired: self.log.journal.is_on() || flags.has(NotifyFlags::EXPIRED),
            missed: flags.has(NotifyFlags::KEY_MISS),
            created: flags.has(NotifyFlags::NEW),
            overwritten: flags.has_any(NotifyFlags::OVERWRITTEN | NotifyFlags::TYPE_CHANGED),
            packs_changed: self.view.config.debug_compress_all,
            ..self.keyspace.notes_wanted()
        };
        self.keyspace.set_notes(wanted);
    }

    /// Whether writes wait until this node, or some of its slots, are handed over.
    pub fn is_handing_over(&self) -> bool {
        self.stalls.has(Guard::Handover) || self.view.migration.held.is_some()
    }

    /// Whether a parked script may use keys of this core: it runs here, has borrowed them, or holds all requests.
    #[inline]
    pub fn is_under_script(&self) -> bool {
        self.scripting.parked.may_use_keys_of(self.view.id)
    }

    /// Whether this core has a parked script, and no handover holds it.
    #[inline]
    pub fn has_script_to_go_on_with(&self) -> bool {
        self.scripting.parked.has_parked_script() && self.scripting.parked.may_go_on(self.is_handing_over())
    }

    /// Reads from the positions of the write logs whether the disk is behind.
    #[inline]
    pub fn follow_disk(&mut self) {
        let is_behind = self.log.journal.has_file() && self.log.positions().is_any_behind();
        self.stalls.follow_disk(is_behind, &self.time.clock);
        self.update_stalls();
    }

    /// Decides whether the writes that come next have room.
    #[inline]
    pub fn update_stalls(&mut self) {
        self.stalls.update(&self.view, self.log.is_budget_spent());
    }

    /// Counts that a guard has closed, refused or discarded so many things.
    #[inline]
    pub fn note_guard(&mut self, guard: Guard, count: usize) {
        self.stats.guards.note(guard, count, self.time.clock.monotonic_us());
    }

    /// Adds an entry to a command log, on the core of its client.
    pub fn log_command(&mut self, client: ClientRef, mut entry: LogEntry) {
        if let Some(client) = self.own_client(client) {
            entry.client_address = client.peer.to_string();
            entry.client_name.clone_from(&client.name);
        }
        self.observed.command_logs.add(entry, &self.view);
    }
}
