//! Relocations: slots move to another core of this node. That takes the same time whatever is in them.
//!
//! Core 0 has the `orders`, and makes one relocation at a time: some slots go from one core, the *giver*, to another, the
//! *taker*. Every core has its `part`. Everything crosses the mesh, which keeps the order from one core to another:
//!
//! ```text
//! core 0   Prepare     to the giver: a walk of a snapshot under way goes through the slots first, while they are served as ever
//! giver    Ready       the walk has been through them
//! core 0   Hold        to all: the gate holds back what concerns the slots, and what every core does its share of
//! each     Mark        to giver and taker: nothing that I send you from now on is about the slots; to core 0 as well, which marks
//!                      last, since what others have sent it before their marks makes it send more
//! giver    Tables      to core 0, when all have marked: the slots with all that belongs to them, behind what it has recorded
//!          Behind      to all: what I have sent you before is all that I had to say of them
//! core 0   Install     to the taker, which puts them in when all have marked
//! taker    Installed   to core 0; each says Passed when it has heard Behind
//! core 0   Release     to all: the slots are the taker's, what was held back goes there
//! ```
//!
//! Why it is this way:
//! - *Requests stay in their order, each runs once.* What a core has sent the giver stands before its mark; what it sends the taker, behind
//!   Release. A client whose request is held back is not read from.
//! - *Commands of every core* (SCAN, FLUSHALL, DBSIZE) meet the slots on exactly one core: each core has done its share before the slots
//!   leave the giver and come to the taker, or does it behind Release.
//! - *The log of replicas*: tables go through core 0 behind the giver's last bytes for the log, and before the taker's first.
//! - *Messages to clients* (keyspace events, invalidations): the giver's last stand before Behind, and no request runs at the taker before all
//!   have heard that.
//! - *Append-only files* are read one after another. The taker goes on in a new file, which stands behind the one that the giver's changes are
//!   in, and which it does not get before these are safe there (as safe as `appendfsync` asks for): so what it changes is never
//!   there without what the giver had changed. With `always` the answers to its writes wait for that.
//! - *Snapshots*: no cut begins while the slots are held back, so that all cores have begun the same ones. A walk under way
//!   has been through the slots before they go: no core's walk has to see them again (`keyspace::relocation`).
//! - *Slots that are lost to another node meanwhile* are dropped by the taker when it has them.
//! - *A client that goes meanwhile* may have been forgotten by the taker before the slots came: its core says so once more at Release.
//!
//! What delays a relocation (the driver looks, on core 0, on the giver and on each core): a snapshot that
//! begins, data that are loaded, a migration of the slots to another node, keys that MIGRATE or RESTORE has locked, a script that takes
//! too long, work that waits for the slots. Where one turns up when requests are held back already, they are let go and
//! it is tried again; an order that has waited for ten seconds is given up. A replica does not relocate at all: it deals its primary's
//! stream out by a table that stays.
//!
//! While a relocation is under way the gate holds back whatever concerns its slots
//! ([`is_held`]). What the core that gives them up has of them is taken out in one piece ([`take`]) and put in on the other
//! ([`put`]): the tables with expiries and access words, and those who care about keys in them: who waits for one (BLPOP), watches one
//! (WATCH), keeps a copy of one (CLIENT TRACKING).
//!
//! Not here, because every core has all of it: subscriptions, also to shard channels; prefixes of tracking in broadcasting mode; scripts.
//! Not here, because nothing is lost by leaving it: the candidates for eviction, which are looked up again before one goes.
//! What cannot go along at all, such as keys that are on their way to another node, delays the relocation.

pub mod balance;
pub mod load;
pub mod orders;
mod outstanding;
pub mod part;

use load::CoreLoad;

use super::blocking::{self, MovedWaiters};
use super::client::Client;
use super::core::Core;
use super::slot_usage::SlotCost;
use super::spec::{CommandSpec, Group, Run};
use super::watch::MovedWatches;
use crate::base::core_id::CoreId;
use crate::base::slot::{Slot, SlotSet};
use crate::keyspace::MovedTables;

/// What cores say to one another about relocations; numbers are those of `Relocation`. `T` is a client that waits.
pub enum RelocationMessage<T> {
    // To core 0.
    /// A client of mine wants this, and is answered late.
    Ask {
        slots: Box<SlotSet>,
        to: CoreId,
        client: T,
    },
    Ready(u64),
    Marked(u64),
    /// Something is in the way, on the giver.
    Refused {
        number: u64,
        why: &'static str,
    },
    Tables {
        number: u64,
        moved: Box<Moved>,
    },
    Installed(u64),
    Passed(u64),
    /// What I had recorded when I gave the slots away is safe.
    Safe(u64),
    /// How busy I am, and with what.
    Load(CoreLoad),
    // From core 0.
    AskLoad,
    Prepare {
        number: u64,
        slots: Box<SlotSet>,
    },
    Hold(Box<Relocation>),
    /// If you have not given the slots away, do not.
    CallOff(u64),
    Install {
        number: u64,
        moved: Box<Moved>,
    },
    Release {
        number: u64,
        has_moved: bool,
    },
    // From any core to any.
    Mark(u64),
    Behind(u64),
}

/// A relocation under way, as every core knows it while it holds requests back.
#[derive(Clone, Debug)]
pub struct Relocation {
    /// Each has one of its own, and they only grow.
    pub number: u64,
    pub slots: Box<SlotSet>,
    pub from: CoreId,
    pub to: CoreId,
}

/// Slots with all that belongs to them, on their way from one core to another.
pub struct Moved {
    tables: MovedTables,
    waiters: MovedWaiters,
    watches: MovedWatches,
    /// What each of the slots has cost, where that is measured.
    costs: Vec<(Slot, SlotCost)>,
}

/// Whether a request has to wait for the end of a relocation. Those of one slot do if it is on its way. Those that every core does its
/// share of do in any case: they would meet its keys on two cores, or on none. And so does what asks a core about keys that are
/// watched, which may be on another by then.
#[cold]
pub fn is_held(core: &Core, client: &Client, spec: &CommandSpec, slot: Option<Slot>) -> bool {
    let Some(relocation) = &core.relocation else { return false };
    let concerns = |spec: &CommandSpec, slot: Option<Slot>| match spec.run {
        _ if spec.group == Group::PubSub => false,
        Run::OnEveryCore { .. } | Run::OnFirstCoreAfterAll { .. } => true,
        _ => slot.is_some_and(|slot| relocation.slots.contains(slot)),
    };
    let watches_there = client.watch_cores.contains(&relocation.from);
    match &client.transaction {
        _ if watches_there && matches!(spec.name, "exec" | "discard" | "unwatch" | "reset" | "watch") => true,
        Some(transaction) if spec.name == "exec" => {
            transaction.queue.iter().any(|queued| concerns(queued.command.spec(), queued.slot))
        }
        Some(_) => false,
        None => concerns(spec, slot),
    }
}

/// Whether MIGRATE or RESTORE has locked a key of these slots.
pub fn has_locked_keys(core: &Core, slots: &SlotSet) -> bool {
    core.key_moves.locks_in(slots)
}

/// Takes slots out of this core, which does not own them from then on.
///
/// # Panics
/// When this core does not own them, or the walk of a snapshot has still to go through one.
pub fn take(core: &mut Core, slots: &SlotSet, to: CoreId) -> Moved {
    assert!(slots.iter().all(|slot| core.owners.owner(slot) == core.id), "a core gives what it has");
    let moved = Moved {
        tables: core.keyspace.take_slots(slots),
        waiters: core.blocked.take_slots(&mut core.keyspace, slots),
        watches: core.watches.take_slots(&mut core.keyspace, slots),
        costs: slots.iter().map(|slot| (slot, core.slot_usage.take(slot))).collect(),
    };
    core.owners.assign(slots, to);
    moved
}

/// Puts slots of another core in: this one owns them from now on. Who waits for their keys, and must not any more as things are by now,
/// is told so.
pub fn put(core: &mut Core, slots: &SlotSet, moved: Moved) {
    core.owners.assign(slots, core.id);
    core.keyspace.put_slots(moved.tables);
    core.watches.put_slots(&mut core.keyspace, moved.watches);
    moved.costs.into_iter().for_each(|(slot, cost)| core.slot_usage.add(slot, cost));
    let waits = !moved.waiters.is_empty();
    core.blocked.put_slots(&mut core.keyspace, moved.waiters);
    if waits {
        blocking::redirect(core);
        if core.replication.role.is_replica() {
            blocking::role_changed(core);
        }
    }
}

/// It is over on this core: whom it has held back asks again. `has_moved`: the slots have changed their core.
pub fn end(core: &mut Core, has_moved: bool) {
    let Some(relocation) = core.relocation.take() else { return };
    if !has_moved {
        return;
    }
    core.owners.assign(&relocation.slots, relocation.to);
    for (_, client) in &mut core.clients {
        // What was watched there may be here now: both are asked.
        if client.watch_cores.contains(&relocation.from) && !client.watch_cores.contains(&relocation.to) {
            client.watch_cores.push(relocation.to);
        }
    }
}
