//! Removes many keys at once: the keys of slots that have left this node, and what FLUSHALL shares with that. Also the
//! expired keys whose expiry a replica's own clients have set.

use super::attention;
use super::core::{Core, Effect};
use super::scheduler::TimeSlice;
use super::spec::{CommandSpec, Trait};
use super::tracking;
use crate::base::slot::{SLOTS_COUNT, Slot, SlotSet};
use crate::keyspace::{Disposal, Key};
use crate::persistence::aof::format::values::UNLINK_MOVED;

/// The most keys in one recorded command that removes them.
pub const RECORDED_KEYS_MAX: usize = 1024;

/// Whether this is FLUSHALL or FLUSHDB.
pub fn drops_all_keys(spec: &CommandSpec) -> bool {
    spec.has(Trait::Flushes)
}

/// Whether a flush must wait for the barrier: several cores have keys, and they do not stand there now.
#[inline]
pub fn needs_barrier(core: &Core) -> bool {
    is_flush_shared(core) && !core.running.is_at_barrier()
}

/// Whether each core flushes by itself, and has its own append-only file. Without cluster mode, core 0 flushes for all.
pub fn is_flush_shared(core: &Core) -> bool {
    core.view.config.cluster_enabled && core.view.facts.cores_count > 1
}

/// Drops this core's keys of slots that are another node's now, in one go as in Redis, so that nothing written since can be meant.
/// The journal and tracking clients learn of each removal in parts ([`tell_dropped`]), and the memory is freed after that.
/// There are no `del` events, because the keys live on at the other node. The keys of all slots go as with FLUSHALL.
pub fn drop_slots(core: &mut Core, slots: &SlotSet) {
    if slots.count() == SLOTS_COUNT {
        return drop_all(core);
    }
    end_dropping(core, |slot| slots.contains(slot));
    // Whoever these slots are on their way to has them by now, or drops them itself.
    let is_told = core.log.journal.is_kept() || core.keyspace.notes_wanted().changed;
    let is_walked = core.keyspace.is_in_snapshot();
    for (db, slot) in core.keyspace.used_slots(slots) {
        match is_told {
            true if !is_walked => _ = core.keyspace.set_slot_aside(db, slot),
            true => {
                // The walk of a snapshot takes the keys over: it has still to see them.
                let keys = core.keyspace.slot_keys(db, slot);
                core.keyspace.flush_slot(db, slot, Disposal::Background);
                tell_removals(core, db, &keys, core.log.journal.is_kept().then_some(UNLINK_MOVED));
            }
            false => _ = core.keyspace.flush_slot(db, slot, Disposal::Background),
        }
        attention::settle_background(core);
    }
}

/// Drops those of these keys, given with their databases, that this core has. They are old copies of keys that live on at
/// another node, so there are no `del` events.
pub fn drop_moved_keys<'k>(core: &mut Core, keys: impl Iterator<Item = (usize, &'k [u8])>) {
    let recorded_as = core.log.journal.is_kept().then_some(UNLINK_MOVED);
    for (db, name) in keys {
        let key = Key::new(name);
        let is_own = db < core.keyspace.databases() && core.view.owners.owner(key.slot) == core.keys_owner();
        if is_own && core.keyspace.remove(db, key, Disposal::Background) {
            tell_removals(core, db, &[name.into()], recorded_as);
        }
    }
    attention::settle_background(core);
}

/// Goes on with what follows from dropped keys: of so many of them at most. Whether there was any.
pub fn tell_dropped(core: &mut Core, keys_max: usize) -> bool {
    let keys = core.keyspace.take_dropped(None, keys_max);
    tell_of_dropped(core, &keys);
    !keys.is_empty()
}

/// What follows from the keys that were dropped of these slots follows now: keys are to come to them again.
pub fn end_dropping(core: &mut Core, ends: impl Fn(Slot) -> bool) {
    let slots: Vec<Slot> = core.keyspace.leaving_slots().filter(|slot| ends(*slot)).collect();
    for slot in slots {
        let keys = core.keyspace.take_dropped(Some(slot), usize::MAX);
        tell_of_dropped(core, &keys);
    }
}

fn tell_of_dropped(core: &mut Core, keys: &[(usize, Box<[u8]>)]) {
    let recorded_as = core.log.journal.is_kept().then_some(UNLINK_MOVED);
    keys.iter().for_each(|(db, key)| tell_removals(core, *db, std::slice::from_ref(key), recorded_as));
}

/// Tells tracking clients that these keys are gone, and records each removal as the command `recorded_as`, if there is one.
pub fn tell_removals(core: &mut Core, db: usize, keys: &[Box<[u8]>], recorded_as: Option<&[u8]>) {
    for key in keys {
        if let Some(command) = recorded_as {
            // Databases are numbered with 16 bits.
            core.log.journal.record(db as u16, [command, key].into_iter());
            core.log.journal.close_unit();
        }
        if core.keyspace.notes_wanted().changed {
            tracking::key_changed(core, db, key);
        }
    }
}

fn drop_all(core: &mut Core) {
    if is_flush_shared(core) {
        core.effects.push(Effect::Flushed { db: None });
    } else if core.log.journal.is_on() {
        core.log.journal.record(0, [&b"FLUSHALL"[..]].into_iter());
        core.log.journal.close_unit();
    }
    tracking::flushed(core, false);
    core.keyspace.flush(None, Disposal::Background);
    attention::settle_background(core);
    if let Some(node) = core.node.as_mut() {
        node.persistence.saving.note_flush(&node.config);
    }
}

/// Removes the expired keys that clients of a replica have set, for one slice. True if there is more to do before the next tick.
pub fn expire_own_keys(core: &mut Core, slice: TimeSlice) -> bool {
    if core.key_users.own_expiries.is_empty() {
        return false;
    }
    let has_more =
        core.key_users.own_expiries.expire(&mut core.keyspace, core.time.clock.unix(), &core.time.nanos, slice);
    attention::settle_apart(core);
    has_more
}
