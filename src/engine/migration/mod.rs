//! A core's part in migrations: what it knows about them, and which requests wait for them.
//!
//! `export` makes the bytes for a target, with a `walk` through each slot. `cluster::migration` has the jobs.

pub mod bundle;
pub mod export;
mod walk;

use super::client::Client;
use super::core::{Core, Effect};
use super::keys;
use super::spec::{CommandSpec, Flags, Group, Trait};
use super::view::MigrationView;
use super::write_log::journal::SharedArgument;
use crate::base::client_ref::ClientRef;
use crate::base::hex::HexId;
use crate::base::slot::{Slot, SlotSet, key_slot};
use crate::resp::{Args, ArgsBuf};

/// What cores say to one another about migrations. `B` is a buffer, and `C` a client with its connection.
pub enum MigrationMessage<B, C> {
    // To core 0.
    /// A client has said this.
    Word {
        client: ClientRef,
        words: ArgsBuf,
    },
    /// The same, and the client moves to core 0.
    Arrival {
        client: C,
        words: ArgsBuf,
    },
    /// What a client that is the other end of a job has sent cannot be done.
    Broken {
        client: ClientRef,
        why: String,
    },
    /// Bytes have come from a client that is the source of a job.
    Data(ClientRef),
    /// A client that was the other end of a job has gone.
    Left(ClientRef),
    /// The next bytes for the target, and how many keys the walk has come by in them.
    Chunk {
        job: HexId,
        bytes: B,
        shared: Vec<SharedArgument>,
        keys: u64,
    },
    /// All my slots are through.
    WalkEnds(HexId),
    /// My walk goes on only while writes to this slot are held. `None` when it needs that no longer.
    Hold {
        job: HexId,
        slot: Option<Slot>,
    },
    /// My walk has failed, because it has no room for a value.
    NoRoom(HexId),
    /// Nothing is written to the slots any more on my side, and all that was has come before this.
    Quiet(HexId),
    /// I have no keys of the slots.
    Prepared(HexId),
    Dropped(HexId),
    /// The answer to `Feed`.
    Fed {
        name: HexId,
        needs_snapshot: bool,
    },
    /// The answer to `Survey`.
    Surveyed {
        term: HexId,
        with_keys: Box<SlotSet>,
    },
    /// The answer to `Delete`.
    Deleted {
        term: HexId,
        node: HexId,
    },
    /// As the order of this name.
    KeysLeft(Slot),
    // From core 0.
    /// Give your records to the replication backlog, and say whether you have keys of the slots `to_save`.
    Feed {
        name: HexId,
        to_save: Option<Box<SlotSet>>,
    },
    /// This node begins to lead. Drop the slots that have left, and say of which slots you have keys then.
    Survey {
        term: HexId,
        departed: Box<SlotSet>,
    },
    /// `node` has receipts for `slots`, and for these `keys` of the `migrating` slots. Delete your copies.
    Delete {
        term: HexId,
        node: HexId,
        slots: Box<SlotSet>,
        migrating: Box<SlotSet>,
        keys: Box<[u8]>,
    },
    /// Walk through your slots of these.
    Walk {
        job: HexId,
        slots: Box<SlotSet>,
    },
    /// The target accepts bundles.
    UseBundles(HexId),
    /// Your oldest chunk has been sent.
    Sent(HexId),
    /// Writes are held, as you were told just now: tell the others, and be quiet when they are.
    Quiesce(HexId),
    /// Nothing more is wanted of this job.
    Stop(HexId),
    /// Drop what you have of these slots: they are about to come.
    Prepare {
        job: HexId,
        slots: Box<SlotSet>,
    },
    /// Your client is the source of these slots from now on.
    Begin {
        client: ClientRef,
        job: HexId,
        slots: Box<SlotSet>,
    },
    /// Close your client.
    Close(ClientRef),
    /// The connection of this job was yours: have all cores drop these slots, behind what you have sent them.
    Undo {
        job: HexId,
        slots: Box<SlotSet>,
    },
    // From any core to any.
    /// Delete these keys, whose slot you have, and reply.
    Discard(Box<Discard>),
    /// Nothing that you get from me from now on writes to the slots that this job holds.
    Mark(HexId),
    /// What comes before this was the last for these slots: drop them.
    Drop {
        job: HexId,
        slots: Box<SlotSet>,
    },
}

/// Keys of one slot that MIGRATE has brought, and that their source keeps after all.
pub struct Discard {
    /// The source's connection.
    pub client: ClientRef,
    pub slot: Slot,
    pub db: u16,
    pub keys: Vec<Box<[u8]>>,
    /// From this monotonic time on, the source may have let clients write the keys again.
    pub deadline_ms: u64,
}

/// Takes over a new view.
pub fn follow(core: &mut Core, view: MigrationView) {
    if view.held != core.view.migration.held || view.unverified != core.view.migration.unverified {
        core.effects.push(Effect::PauseChanged);
    }
    if view.hidden != core.view.migration.hidden {
        match &view.hidden {
            Some(slots) => core.keyspace.hide_slots(slots),
            None => core.keyspace.hide_slots(&SlotSet::new()),
        }
    }
    core.view.set_migration(view);
}

/// Whether a request has to wait: it writes to a held slot or to all slots, or it uses an open slot that is unverified.
#[cold]
pub fn is_held(core: &Core, client: &Client, spec: &CommandSpec, args: &Args<'_>, slot: Option<Slot>) -> bool {
    let MigrationView { held, unverified, .. } = &core.view.migration;
    let is_unverified =
        |slot| unverified.as_ref().is_some_and(|slots| slots.contains(slot)) && core.view.cluster.open(slot).is_some();
    let is_one = |spec: &CommandSpec, args: &Args<'_>, slot: Option<Slot>| {
        let writes = spec.group != Group::PubSub && core.scripting.flags_of(spec, args).has_any(Flags::REPLICATES);
        // With in-sync sets, reads must not show old values of a slot that its target already serves.
        let shows_keys = slot.is_some() || spec.flags.has(Flags::READONLY) || spec.runs_script();
        let reads = core.log.is_sync_primary() && shows_keys && spec.group != Group::PubSub;
        (writes || reads) && held.as_ref().is_some_and(|held| slot.is_none_or(|slot| held.contains(slot)))
            || slot.is_some_and(is_unverified)
    };
    match spec.has(Trait::RunsTransaction) {
        true => client.transaction.iter().flat_map(|transaction| &transaction.queue).any(|queued| {
            let (spec, args) = (queued.command.spec(), queued.args.as_args());
            is_one(spec, &args, queued.slot.or_else(|| keys::named(spec, &args).next().map(key_slot)))
        }),
        false => client.transaction.is_none() && is_one(spec, args, slot),
    }
}
