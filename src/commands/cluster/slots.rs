//! CLUSTER's commands about slots: who has them, what is in them.

use super::members::id_of;
use super::migration::refuse_beside;
use super::{membership, needs_cluster};
use crate::base::number::parse_i64;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::machine::{SetSlot, SetSlotRefusal};
use crate::cluster::membership::Durability;
use crate::cluster::membership::Requester;
use crate::cluster::migration::Job;
use crate::cluster::state::{SlotOrder, SlotRefusal};
use crate::config::AppendFsync;
use crate::engine::arguments::is_word;
use crate::engine::attention;
use crate::engine::context::{Context, FirstContext};
use crate::engine::core::{Effect, FirstCore, StateUpdate};
use crate::engine::effect::MigrationEffect;
use crate::engine::error::CommandError;
use crate::engine::node::Node;
use crate::engine::spec::{CommandResult, Part};
use crate::engine::waiters::Timeout;
use crate::keyspace::{Key, Lookup};
use crate::resp::Args;

const IN_SYNC_MODE: CommandError = CommandError::text_static(
    "ERR With replication-mode sync, slots move only as a whole, because a failover could lose keys otherwise. Use \
     CLUSTER MIGRATESLOTS or slotcore cluster reshard",
);

/// CLUSTER ADDSLOTS slot [slot ...].
pub fn add_slots(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    one_by_one(cx, args, SlotOrder::Assign)
}

/// CLUSTER DELSLOTS slot [slot ...].
pub fn del_slots(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    one_by_one(cx, args, SlotOrder::Release)
}

/// CLUSTER ADDSLOTSRANGE start-slot end-slot [start-slot end-slot ...].
pub fn add_slots_range(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    by_ranges(cx, args, SlotOrder::Assign)
}

/// CLUSTER DELSLOTSRANGE start-slot end-slot [start-slot end-slot ...].
pub fn del_slots_range(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    by_ranges(cx, args, SlotOrder::Release)
}

/// Every argument must be a slot before any is looked at.
fn one_by_one(cx: &mut FirstContext<'_>, args: &Args<'_>, order: SlotOrder) -> CommandResult {
    let state = membership(cx)?.state();
    let slots = args.iter().skip(2).map(slot).collect::<Result<Vec<Slot>, CommandError>>()?;
    let mut picked = SlotSet::new();
    for slot in slots {
        state.pick(order, slot..=slot, &mut picked).map_err(refusal)?;
    }
    carry_out(cx, order, &picked)
}

/// Each range is judged before the next is read.
fn by_ranges(cx: &mut FirstContext<'_>, args: &Args<'_>, order: SlotOrder) -> CommandResult {
    let state = membership(cx)?.state();
    if args.len() % 2 == 1 {
        let name = if order == SlotOrder::Assign { "cluster|addslotsrange" } else { "cluster|delslotsrange" };
        return Err(CommandError::WrongArity(name.into()));
    }
    let mut picked = SlotSet::new();
    for at in (2..args.len()).step_by(2) {
        let (first, last) = (slot(&args[at])?, slot(&args[at + 1])?);
        if first > last {
            let text = format!("ERR start slot number {first} is greater than end slot number {last}");
            return Err(CommandError::formatted(text));
        }
        state.pick(order, first..=last, &mut picked).map_err(refusal)?;
    }
    carry_out(cx, order, &picked)
}

fn carry_out(cx: &mut FirstContext<'_>, order: SlotOrder, picked: &SlotSet) -> CommandResult {
    refuse_beside(cx.core.node().migrations.moving_any_of(picked))?;
    membership(cx)?.machine().ownership().may_order_slots(picked).then_some(()).ok_or(IN_SYNC_MODE)?;
    super::order(cx, |machine, _| machine.order_slots(order, picked))?;
    cx.reply.ok();
    Ok(())
}

pub(super) fn slot(digits: &[u8]) -> Result<Slot, CommandError> {
    parse_i64(digits).and_then(Slot::checked).ok_or(CommandError::InvalidSlot)
}

fn refusal(refusal: SlotRefusal) -> CommandError {
    CommandError::formatted(match refusal {
        SlotRefusal::Busy(slot) => format!("ERR Slot {slot} is already busy"),
        SlotRefusal::Unassigned(slot) => format!("ERR Slot {slot} is already unassigned"),
        SlotRefusal::Repeated(slot) => format!("ERR Slot {slot} specified multiple times"),
    })
}

/// Before the cores count all keys, because this node may give up its slots only without any: it serves none until that is decided.
/// In Redis nothing comes between.
pub fn close_all(core: &mut FirstCore<'_>, args: &Args<'_>) {
    // With keys, or other words, it is refused, which clients need not notice.
    let is_known = args.len() == 2 || args.len() == 3 && (is_word(&args[2], "HARD") || is_word(&args[2], "SOFT"));
    if is_known && core.keyspace.total_len() == 0 {
        close(core, true);
    }
}

/// What this node serves is served again.
pub fn open_all(core: &mut FirstCore<'_>, _: &Args<'_>) {
    close(core, false);
}

/// Runs a handler that gives up all slots. This node serves none while nodes.conf may have that and the cores do not.
pub fn while_closed(
    cx: &mut FirstContext<'_>,
    handler: impl FnOnce(&mut FirstContext<'_>) -> CommandResult,
) -> CommandResult {
    let outcome = handler(cx);
    let has_slots = membership(cx)?.state().myself().slots_count() > 0;
    let requester = Requester::Client(cx.caller.client.id);
    membership(cx)?.note_closer(requester, has_slots && outcome == Err(CommandError::AwaitsDisk));
    close(&mut cx.core, false);
    outcome
}

fn close(core: &mut FirstCore<'_>, is_closed: bool) {
    if let Ok(cluster) = core.node_mut().cluster() {
        let view = cluster.close(is_closed);
        core.effects.push(Effect::Publish(StateUpdate::Cluster(Box::new(view))));
    }
}

/// One core's number of keys, in all databases.
pub fn count_keys(cx: &mut Context<'_>, _: &Args<'_>) -> Result<Part, CommandError> {
    Ok(Part::new(cx.core.keyspace.total_len()))
}

/// The keys of all cores.
pub fn total(parts: Vec<Part>) -> u64 {
    parts.into_iter().map(Part::take::<u64>).sum()
}

/// CLUSTER FLUSHSLOTS.
pub fn flush_slots(cx: &mut FirstContext<'_>, _: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    while_closed(cx, |cx| flush_slots_closed(cx, total(parts)))
}

fn flush_slots_closed(cx: &mut FirstContext<'_>, keys_count: u64) -> CommandResult {
    membership(cx)?;
    if keys_count != 0 {
        return Err(CommandError::text_static("ERR DB must be empty to perform CLUSTER FLUSHSLOTS."));
    }
    let own = membership(cx)?.state().myself().slots().cloned().unwrap_or_default();
    refuse_beside(cx.core.node().migrations.moving_any_of(&own))?;
    membership(cx)?.machine().ownership().may_order_slots(&own).then_some(()).ok_or(IN_SYNC_MODE)?;
    super::order(cx, |machine, _| machine.flush_slots())?;
    cx.reply.ok();
    Ok(())
}

/// Marks an empty slot that is to be another node's as migrating, so that it gets no key while that is stored. The cores
/// then count its keys again. In Redis, and in a transaction, nothing comes between.
fn close_slot(cx: &mut FirstContext<'_>, args: &Args<'_>, slot: Slot, form: SetSlot) -> CommandResult {
    let SetSlot::Node(target) = form else { return Ok(()) };
    let machine = membership(cx)?.machine();
    let may_leave =
        machine.state().myself().id != target && machine.ownership().may_order_slots(&[slot].into_iter().collect());
    if !may_leave || !cx.core.view.cluster.is_settled_here(slot) || cx.core.node().disk_waits.attempt.is_none() {
        return Ok(());
    }
    order_slot(cx, args, slot, SetSlot::Migrating(target), false)?;
    cx.core.node_mut().closing_slots.insert(slot);
    cx.core.node_mut().disk_waits.put_off()
}

/// With `appendfsync always` the order is synced, because the keys that follow it are.
fn order_slot(cx: &mut FirstContext<'_>, args: &Args<'_>, slot: Slot, form: SetSlot, has_keys: bool) -> CommandResult {
    let is_synced = cx.core.view.config.appendonly && cx.core.view.config.appendfsync == AppendFsync::Always;
    let durability = if is_synced { Durability::Synced } else { Durability::Written };
    let outcome = cx.core.order(durability, |machine, now| machine.set_slot(now, slot, form, has_keys))?;
    outcome.map_err(|refusal| set_slot_refusal(refusal, args))
}

/// The slot stays where it is after all.
pub fn open_slot(core: &mut FirstCore<'_>, args: &Args<'_>) {
    let Some((slot, SetSlot::Node(_))) = set_slot_of(args) else { return };
    if !core.node_mut().closing_slots.remove(&slot) {
        return;
    }
    let clock = core.time.clock;
    let Ok(cluster) = core.node_mut().cluster() else { return };
    // Whether it can be saved at once or not.
    let (_, step) = cluster.step_with(&clock, |machine, now| machine.set_slot(now, slot, SetSlot::Stable, true));
    core.take_step(step);
}

/// The owner's number of keys in the slot that the first argument names, in all databases. Those that have expired go first: whoever moves keys is not shown
/// them.
pub fn count_keys_of_slot(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    // Such a slot is open to writes. The count would be wrong if the job ended before the merge.
    if let Some(core) = cx.core.first().filter(|core| !core.view.replication.role.is_replica())
        && let Some((slot, form)) = set_slot_of(args)
    {
        refuse_beside(job_in_the_way(core.node(), slot, form))?;
    }
    let slot = parse_i64(&args[2]).and_then(Slot::checked);
    let own = slot.filter(|slot| cx.core.view.owners.owner(*slot) == cx.core.keys_owner());
    let Some(slot) = own else { return Ok(Part::new(0_u64)) };
    let mut keys_count = 0;
    for db in cx.core.keyspace.used_databases() {
        for key in cx.core.keyspace.expired_in_slot(db, slot) {
            cx.core.keyspace.inspect(db, Key::new(&key), Lookup::Quiet);
        }
        keys_count += cx.core.keyspace.slot_len(db, slot);
    }
    attention::settle_background(cx.core);
    Ok(Part::new(keys_count))
}

/// CLUSTER SETSLOT slot (IMPORTING | MIGRATING | NODE) node-id, or STABLE, with an optional TIMEOUT.
pub fn set_slot(cx: &mut FirstContext<'_>, args: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    let outcome = set_slot_closed(cx, args, parts);
    if outcome.as_ref().is_err_and(|error| *error != CommandError::AwaitsDisk) {
        open_slot(&mut cx.core, args);
    }
    outcome
}

fn set_slot_closed(cx: &mut FirstContext<'_>, args: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    if membership(cx)?.state().myself().is_replica() {
        return Err(set_slot_refusal(SetSlotRefusal::Replica, args));
    }
    let slot = slot(&args[2])?;
    let form = form_of(args)?;
    refuse_beside(job_in_the_way(cx.core.node(), slot, form))?;
    let has_keys = total(parts) != 0;
    if !has_keys {
        close_slot(cx, args, slot, form)?;
    }
    order_slot(cx, args, slot, form, has_keys)?;
    if matches!(form, SetSlot::Node(_)) {
        cx.core.node_mut().closing_slots.remove(&slot);
    }
    let is_importing = matches!(form, SetSlot::Importing(_));
    cx.core.effects.push(Effect::Migration(MigrationEffect::SlotSet { slot, is_importing }));
    cx.reply.ok();
    Ok(())
}

/// The migration of whole slots that must end before this SETSLOT is carried out.
fn job_in_the_way(node: &Node, slot: Slot, form: SetSlot) -> Option<&Job> {
    let (jobs, opens) = (&node.migrations, matches!(form, SetSlot::Migrating(_) | SetSlot::Importing(_)));
    jobs.moving_any_of(&[slot].into_iter().collect()).or_else(|| jobs.excluding_key_moves().filter(|_| opens))
}

/// The action of CLUSTER SETSLOT. TIMEOUT limits Valkey's wait for its replicas. This node does not wait for them, so it
/// only checks the value.
fn form_of(args: &Args<'_>) -> Result<SetSlot, CommandError> {
    let invalid =
        || CommandError::text_static("ERR Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP");
    let (form, options_at) = match (args.get(3).ok_or_else(invalid)?, args.get(4)) {
        (word, Some(id)) if is_word(word, "MIGRATING") => (SetSlot::Migrating(id_of(id)), 5),
        (word, Some(id)) if is_word(word, "IMPORTING") => (SetSlot::Importing(id_of(id)), 5),
        (word, Some(id)) if is_word(word, "NODE") => (SetSlot::Node(id_of(id)), 5),
        (word, _) if is_word(word, "STABLE") => (SetSlot::Stable, 4),
        _ => return Err(invalid()),
    };
    for at in (options_at..args.len()).step_by(2) {
        if !is_word(&args[at], "TIMEOUT") {
            return Err(invalid());
        }
        Timeout::milliseconds(args.get(at + 1).ok_or(CommandError::text_static("ERR Missing timeout value"))?)?;
    }
    Ok(form)
}

/// What CLUSTER SETSLOT in a primary's stream says.
pub fn set_slot_of(args: &Args<'_>) -> Option<(Slot, SetSlot)> {
    Some((slot(args.get(2)?).ok()?, form_of(args).ok()?))
}

fn set_slot_refusal(refusal: SetSlotRefusal, args: &Args<'_>) -> CommandError {
    let slot = || parse_i64(&args[2]).unwrap_or_default();
    match refusal {
        SetSlotRefusal::Replica => CommandError::text_static("ERR Please use SETSLOT only with masters."),
        SetSlotRefusal::NotOwner => CommandError::formatted(format!("ERR I'm not the owner of hash slot {}", slot())),
        SetSlotRefusal::AlreadyOwner => {
            CommandError::formatted(format!("ERR I'm already the owner of hash slot {}", slot()))
        }
        SetSlotRefusal::Unknown(_) if is_word(&args[3], "NODE") => {
            CommandError::quoting("ERR Unknown node ", &args[4], "")
        }
        SetSlotRefusal::Unknown(_) => CommandError::quoting("ERR I don't know about node ", &args[4], ""),
        SetSlotRefusal::HandingOver => CommandError::text_static(
            "ERR A replica is taking over. Please use SETSLOT with it, once it is the master.",
        ),
        SetSlotRefusal::CutOff => CommandError::text_static(
            "ERR This node was cut off from the majority and may have been replaced. Please try again when the cluster is up.",
        ),
        SetSlotRefusal::InSyncMode => IN_SYNC_MODE,
        SetSlotRefusal::TargetIsReplica => CommandError::text_static("ERR Target node is not a master"),
        SetSlotRefusal::TargetIsMyself => CommandError::text_static("ERR Target node is myself"),
        SetSlotRefusal::HasKeys => CommandError::formatted(format!(
            "ERR Can't assign hashslot {} to a different node while I still hold keys for this hash slot.",
            slot()
        )),
    }
}

/// CLUSTER COUNTKEYSINSLOT slot, in the selected database.
pub fn count_keys_in_slot(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    needs_cluster(cx)?;
    let number = parse_i64(&args[2]).ok_or(CommandError::NotAnInteger)?;
    let slot = Slot::checked(number).ok_or(CommandError::text_static("ERR Invalid slot"))?;
    cx.reply.integer(cx.core.keyspace.slot_len(cx.db(), slot) as i64);
    Ok(())
}

/// CLUSTER GETKEYSINSLOT slot count, in the selected database.
pub fn get_keys_in_slot(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    needs_cluster(cx)?;
    let number = parse_i64(&args[2]).ok_or(CommandError::NotAnInteger)?;
    let limit = parse_i64(&args[3]).ok_or(CommandError::NotAnInteger)?;
    let invalid = CommandError::text_static("ERR Invalid slot or number of keys");
    let (Some(slot), Ok(limit)) = (Slot::checked(number), usize::try_from(limit)) else {
        return Err(invalid);
    };
    if cx.core.view.cluster.has_lost_data {
        // A tool would take the empty list for the end of a move, and give the slot away without its keys.
        return Err(CommandError::ClusterDown);
    }
    let (db, list) = (cx.db(), cx.reply.begin_array());
    let mut count = 0;
    cx.core.keyspace.for_each_in_slot(db, slot, limit, &mut |key, _| {
        cx.reply.bulk(key);
        count += 1;
    });
    cx.reply.finish(list, count);
    Ok(())
}
