//! What a core knows about migrations, and which requests wait for them.

use super::client::Client;
use super::core::{Core, Effect};
use super::keys;
use super::spec::{CommandSpec, Flags, Group};
use crate::base::client_ref::ClientRef;
use crate::base::hex::HexId;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::migration::Act;
use crate::resp::{Args, ArgsBuf};

/// What is to be done for migrations beyond the data of a core.
pub enum Order {
    /// What the state machine has decided of a job (core 0).
    Do { job: HexId, acts: Vec<Act> },
    /// A client has said a word of the dialogue.
    Word { client: ClientRef, words: ArgsBuf },
    /// What a client at the other end of a migration has sent cannot be done.
    Broken { client: ClientRef, why: String },
    /// The primary, or a file, has told of a job (core 0).
    Known,
}

/// What every core must know of migrations: a snapshot that core 0 publishes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MigrationView {
    /// Slots to which writes wait.
    pub held: Option<Box<SlotSet>>,
    /// Slots whose keys are here and are shown to nobody.
    pub hidden: Option<Box<SlotSet>>,
}

/// Takes over a new view.
pub fn follow(core: &mut Core, view: MigrationView) {
    if view.held != core.migration.held {
        core.effects.push(Effect::PauseChanged);
    }
    if view.hidden != core.migration.hidden {
        match &view.hidden {
            Some(slots) => core.keyspace.hide_slots(slots),
            None => core.keyspace.hide_slots(&SlotSet::new()),
        }
    }
    core.migration = view;
}

/// Whether a request has to wait: it writes to a slot that is being handed over, or to all slots.
#[cold]
pub fn is_held(core: &Core, client: &Client, spec: &CommandSpec, slot: Option<Slot>) -> bool {
    const WRITES: u64 = Flags::WRITE.0 | Flags::MAY_REPLICATE.0;
    let Some(held) = &core.migration.held else { return false };
    let is_one = |spec: &CommandSpec, slot: Option<Slot>| {
        let is_about_data = spec.group != Group::PubSub && spec.flags.0 & WRITES != 0;
        is_about_data && slot.is_none_or(|slot| held.contains(slot))
    };
    let slot_at = |spec: &CommandSpec, slot: Option<Slot>, args: &Args<'_>| slot.or_else(|| first_slot(spec, args));
    match spec.name {
        "exec" => client.transaction.iter().flat_map(|transaction| &transaction.queue).any(|queued| {
            let spec = queued.command.spec();
            is_one(spec, slot_at(spec, queued.slot, &queued.args.as_args()))
        }),
        _ => client.transaction.is_none() && is_one(spec, slot),
    }
}

fn first_slot(spec: &CommandSpec, args: &Args<'_>) -> Option<Slot> {
    let key = keys::key_indexes(spec, args).ok()?.first().copied()?;
    args.get(key).map(crate::base::slot::key_slot)
}
