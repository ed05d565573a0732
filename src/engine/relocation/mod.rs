//! Relocations: slots and clients move to other cores of this node. That takes the same time whatever is in the slots.
//!
//! Core 0 has the `orders`, and makes one relocation at a time. Everything moves at the barrier, where no request runs and
//! no message is in flight. So no request, push or record can miss a slot or a client, or find one twice.
//!
//! ```text
//! core 0   Prepare   to all. Givers let a snapshot go through the slots first, and core 0 makes the takers' files
//! each     Ready
//! core 0   Park      to the cores of the clients, which stop receiving from them until their replies have left
//! each     Parked
//! ---- at the barrier ----
//! core 0   Check     to all. A giver or a taker that cannot act now sends Refused, and the attempt ends
//! core 0   Apply     to all. Givers send Tables to the takers, and parked clients go to their new cores
//! ```
//!
//! Append-only files are read one after another. So a taker goes on in a new file, which stands behind those of the givers.
//! It gets that file when the givers' changes are written, and syncs it when they are durable.
//!
//! A slot takes along its keys, and the clients that wait for them, watch them or cache them. Every core has all
//! subscriptions, tracked prefixes and scripts anyway. Candidates for eviction stay, because they are looked up again.
//!
//! `scaling` decides how many cores are active, within their `room`, `clients` which clients move, and `balance` which single slots do.

pub mod balance;
pub mod clients;
pub mod load;
pub mod orders;
pub mod room;
pub mod scaling;

use std::ops::Range;

use super::core::Core;
use super::own_expiries::OwnExpiries;
use super::slot_usage::SlotCost;
use super::view::NodeView;
use super::waiters::MovedWaiters;
use super::watch::Watches;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::view::{self, SlotOwners};
use crate::config::{ActiveCores, Config};
use crate::keyspace::MovedTables;

/// Which cores work. In both cases they are the first ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    /// How many cores get clients, at least 1.
    pub active_cores: usize,
    /// Over how many of these the slots are spread. See [`Layout::owning_cores`].
    pub slot_cores: usize,
}

impl Layout {
    /// So many cores are active, and the slots are spread over all of them.
    pub fn of(active_cores: usize) -> Layout {
        Layout { active_cores, slot_cores: active_cores }
    }

    /// The indexes of the cores that get slots. Core 0 is not among many.
    pub fn owning_cores(self) -> Range<usize> {
        view::owning_cores(self.slot_cores)
    }

    /// Like [`Layout::owning_cores`], but with core ports core 0 keeps its slots.
    pub fn cores_with_slots(self, config: &Config) -> Range<usize> {
        if config.core_ports && config.cluster_enabled { 0..self.slot_cores } else { self.owning_cores() }
    }

    /// The indexes of the cores that get clients. If all writes pass core 0, it is the limit of many cores, and gets none.
    pub fn client_cores(self, has_central_writes: bool) -> Range<usize> {
        let first = if has_central_writes { self.owning_cores().start } else { 0 };
        first..self.active_cores
    }

    /// Whether the load may move slots between cores. In cluster mode that adds append-only files, so not while these are
    /// not rewritten automatically: they would pile up, and operators turn rewrites off in order to copy the folder.
    pub fn may_move_slots(config: &Config) -> bool {
        !(config.cluster_enabled && config.appendonly && config.auto_aof_rewrite_percentage == 0)
    }

    /// The layout that the settings prescribe for a node with so many cores. `None` if the load decides.
    pub fn fixed(config: &Config, cores_count: usize) -> Option<Layout> {
        let active_cores = match config.active_cores {
            _ if config.core_ports => cores_count,
            ActiveCores::Count(count) => cores_count.min(usize::from(count)),
            ActiveCores::Auto if cores_count > 1 && !(config.slots_rebalance && config.cluster_enabled) => return None,
            ActiveCores::All | ActiveCores::Auto => cores_count,
        };
        Some(Layout::of(active_cores))
    }

    /// Which cores work now.
    pub fn present(view: &NodeView) -> Layout {
        Layout { active_cores: view.active_cores, slot_cores: view.owners.cores_count() }
    }
}

/// What one relocation changes.
#[derive(Clone, Debug, Default)]
pub struct Relocation {
    pub layout: Option<Layout>,
    /// Why the layout changes, for the log and INFO.
    pub reason: &'static str,
    /// Slots with their new homes.
    pub homes: Vec<(Slot, CoreId)>,
    /// Clients with their new cores. One that is not idle at the barrier stays.
    pub clients: Vec<(ClientRef, CoreId)>,
}

/// What a relocation does to the slots.
#[derive(Clone)]
pub struct Transfers {
    /// The owners afterwards.
    pub owners: SlotOwners,
    /// By core: the cores that take slots from it.
    takers: Vec<CoreSet>,
}

/// Slots with all that belongs to them, on their way from one core to another.
pub struct Moved {
    slots_count: usize,
    tables: MovedTables,
    memory_bytes: i64,
    waiters: MovedWaiters,
    watches: Watches,
    own_expiries: OwnExpiries,
    /// What each of the slots has cost, where that is measured.
    costs: Vec<(Slot, SlotCost)>,
}

impl Relocation {
    /// How many of the first cores it gives work to.
    pub fn needed_cores_count(&self) -> usize {
        let takers = self.clients.iter().map(|(_, core)| core.index() + 1);
        takers.chain(self.layout.map(|layout| layout.active_cores)).max().unwrap_or(0)
    }

    /// Whether slots may change their core. `core` is any core before the relocation.
    pub fn concerns_slots(&self, core: &Core) -> bool {
        !self.homes.is_empty() || self.layout.is_some_and(|layout| layout.slot_cores != core.view.owners.cores_count())
    }

    /// Works out which slots change their core. `None` if the relocation concerns no slots.
    pub fn transfers(&self, core: &Core) -> Option<Transfers> {
        let mut owners = self.concerns_slots(core).then(|| core.view.owners.clone())?;
        if !core.view.cluster.enabled && !core.view.are_slots_spread() && self.layout.is_some() {
            // The clients for which slots had been tied to core 0 may have gone.
            owners = SlotOwners::striped(core.view.facts.cores_count);
        }
        self.layout.inspect(|layout| owners.spread_over(layout.slot_cores));
        self.homes.iter().for_each(|(slot, home)| owners.set_home(*slot, *home));
        let mut takers = vec![CoreSet::default(); core.view.facts.cores_count];
        for slot in Slot::all().filter(|slot| core.view.owners.owner(*slot) != owners.owner(*slot)) {
            takers[core.view.owners.owner(slot).index()].insert(owners.owner(slot));
        }
        Some(Transfers { owners, takers })
    }
}

impl Transfers {
    /// The cores that give slots away.
    pub fn givers(&self) -> CoreSet {
        (0..self.takers.len()).map(CoreId::new).filter(|core| self.is_giver(*core)).collect()
    }

    /// The cores that take slots.
    pub fn takers(&self) -> CoreSet {
        self.takers.iter().copied().flatten().collect()
    }

    pub fn is_giver(&self, core: CoreId) -> bool {
        !self.takers[core.index()].is_empty()
    }

    pub fn is_taker(&self, core: CoreId) -> bool {
        self.takers.iter().any(|takers| takers.contains(core))
    }

    /// Whether this slot changes its core.
    pub fn moves(&self, core: &Core, slot: Slot) -> bool {
        core.view.owners.owner(slot) != self.owners.owner(slot)
    }

    /// The slots that `core` gives away.
    pub fn leaving(&self, core: &Core) -> SlotSet {
        match self.is_giver(core.view.id) {
            true => Slot::all()
                .filter(|slot| core.view.owners.owner(*slot) == core.view.id && self.moves(core, *slot))
                .collect(),
            false => SlotSet::default(),
        }
    }

    /// Makes these the owners on `core`. Returns what it gives away, with the taker of each part.
    ///
    /// # Panics
    /// The walk of a snapshot has still to go through one of those slots.
    pub fn apply(self, core: &mut Core) -> Vec<(CoreId, Box<Moved>)> {
        let leaving = self.leaving(core);
        let slots_for = |taker| leaving.iter().filter(|slot| self.owners.owner(*slot) == taker).collect();
        let takers = self.takers[core.view.id.index()].iter();
        let given = takers.map(|taker| (taker, Box::new(Moved::take(core, &slots_for(taker))))).collect();
        for (_, client) in core.clients.iter_mut().filter(|(_, client)| !client.watch_cores.is_empty()) {
            // A watched key may be on any taker now, or still on the giver.
            client.watch_cores.iter().for_each(|giver| client.watch_cores.extend(self.takers[giver.index()]));
        }
        core.view.set_owners(self.owners);
        given
    }
}

impl Moved {
    fn take(core: &mut Core, slots: &SlotSet) -> Moved {
        // The waiters take their marks back before the others leave with the tables.
        let waiters = core.key_users.blocked.take_slots(&mut core.keyspace, slots, &core.view.owners);
        let tables = core.keyspace.take_slots(slots);
        let memory_bytes = leaving_bytes(core, &tables);
        core.memory.transfers.add_slots(-memory_bytes);
        let costs = slots.iter().map(|slot| (slot, core.observed.slot_usage.take(slot)));
        Moved {
            slots_count: slots.count(),
            costs: costs.filter(|(_, cost)| *cost != SlotCost::default()).collect(),
            tables,
            memory_bytes,
            own_expiries: core.key_users.own_expiries.take_slots(slots),
            waiters,
            watches: core.key_users.watches.take_slots(slots),
        }
    }

    /// Puts the slots into the core that owns them now.
    pub fn put(self, core: &mut Core) {
        core.stats.slots_relocated += self.slots_count as u64;
        core.keyspace.put_slots(self.tables);
        core.memory.transfers.add_slots(self.memory_bytes);
        core.key_users.own_expiries.put_slots(self.own_expiries);
        core.key_users.watches.put_slots(self.watches);
        self.costs.into_iter().for_each(|(slot, cost)| core.observed.slot_usage.add(slot, cost));
        core.key_users.blocked.put_slots(&mut core.keyspace, self.waiters, &core.view.owners);
    }
}

/// The memory that goes with these tables. A core that gives away its last keys gives all that it has counted for keys, so
/// that errors of the estimates do not add up.
fn leaving_bytes(core: &Core, tables: &MovedTables) -> i64 {
    let clients = core.clients.figures(&core.time.clock);
    let buffers_bytes =
        clients.memory_bytes + clients.replicas_memory_bytes + core.recording_bytes() + core.keyspace.garbage_bytes();
    let held_bytes = core.memory.allocated_bytes() + core.memory.transfers.bytes()
        - core.memory.startup_bytes()
        - buffers_bytes.cast_signed();
    let are_last = core.view.id != CoreId::FIRST && (0..core.keyspace.databases()).all(|db| core.keyspace.len(db) == 0);
    if are_last { held_bytes } else { tables.estimate_bytes().cast_signed().min(held_bytes).max(0) }
}

/// What keeps `core` from giving these slots away now, in words for a client.
pub fn obstacle_of_giver(core: &Core, slots: &SlotSet) -> Option<&'static str> {
    match () {
        () if !core.keyspace.has_walked(slots) => Some("a snapshot has not been through it"),
        () if core.key_users.key_moves.locks_in(slots) => Some("keys of it are on their way"),
        () if core.keyspace.leaving_slots().any(|slot| slots.contains(slot)) => Some("its old keys are being removed"),

        () => None,
    }
}
