//! CLUSTER FLUSHSLOT. A primary of Valkey sends this command to its replicas. Our own replicas and files get the keys by
//! name, because Redis does not know it.

use super::needs_cluster;
use super::slots::slot as parse_slot;
use crate::base::slot::Slot;
use crate::commands::data::arguments::unknown_form;
use crate::config::NotifyFlags;
use crate::engine::arguments::is_word;
use crate::engine::audit::AuditEntry;
use crate::engine::context::{Context, DataContext};
use crate::engine::core::Effect;
use crate::engine::error::CommandError;
use crate::engine::flush::RECORDED_KEYS_MAX;
use crate::engine::origin::Check;
use crate::engine::spec::CommandResult;
use crate::engine::table::table;
use crate::engine::write_log::note_flush_records;
use crate::keyspace::{Disposal, Key};
use crate::resp::{Args, wire_bytes};

/// CLUSTER FLUSHSLOT slot [ASYNC | SYNC]: removes the keys of a slot from all databases, with a `del` event for each.
pub fn flush_slot(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    let checks_slot = cx.caller.origin.applies(Check::SlotOwnership);
    if checks_slot {
        needs_cluster(cx)?;
    }
    if args.len() > 4 {
        return Err(unknown_form(args, "CLUSTER"));
    }
    let slot = parse_slot(&args[2])?;
    let in_background = match args.get(3) {
        None => cx.core.view.config.lazyfree_lazy_user_flush,
        Some(mode) if is_word(mode, "ASYNC") => true,
        Some(mode) if is_word(mode, "SYNC") => false,
        Some(_) => return Err(CommandError::Syntax),
    };
    // The source would hand over a slot that lacks keys.
    if checks_slot && cx.core.view.migration.hidden.as_ref().is_some_and(|hidden| hidden.contains(slot)) {
        return Err(CommandError::formatted(format!("ERR the slot {slot} is being migrated to this node")));
    }
    let recorded_bytes = remove_keys(&mut cx.data(), slot, in_background);
    note_flush_records(&mut cx.core.log, recorded_bytes);
    // `execute` does this only for commands of core 0 or of all cores, because scripts share this kind of row.
    let spec = table().find_request(args).map(|command| command.spec());
    let entry = spec.and_then(|spec| AuditEntry::of(spec, &cx.caller, args, &cx.core.view.accounts));
    cx.core.effects.extend(entry.map(Effect::Audit));
    cx.reply.ok();
    Ok(())
}

/// Removes the keys of a slot from all databases. Returns the bytes of the records.
fn remove_keys(cx: &mut DataContext<'_>, slot: Slot, in_background: bool) -> usize {
    let (disposal, command) = if in_background { (Disposal::Background, "UNLINK") } else { (Disposal::Now, "DEL") };
    let mut recorded_bytes = 0;
    cx.journal_nothing();
    for db in cx.keyspace.used_databases() {
        let mut keys = cx.keyspace.slot_keys(db, slot);
        keys.retain(|bytes| cx.keyspace.remove(db, Key { bytes, slot }, disposal));
        for key in &keys {
            cx.notify_in(db, NotifyFlags::GENERIC, "del", key);
        }
        if cx.journals() {
            for some in keys.chunks(RECORDED_KEYS_MAX) {
                let words = Vec::from_iter([command.as_bytes()].into_iter().chain(some.iter().map(|key| &key[..])));
                cx.journal_in(db, &words);
                recorded_bytes += wire_bytes(words.len(), words.iter().map(|word| word.len()));
            }
        }
    }
    recorded_bytes
}
