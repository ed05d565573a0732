//! The commands about a stream's idempotent ids: XCFGSET and XIDMPRECORD. `append` has XADD, which uses the ids.

use std::ops::RangeInclusive;

use super::{ids, now_ms};
use crate::engine::arguments::{integer, is_word};
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::stream::{Retention, Stream};
use crate::resp::Args;

/// The limits that a stream gets when it first uses idempotent ids.
pub(super) fn default_retention(cx: &DataContext<'_>) -> Retention {
    Retention { duration_s: cx.config.stream_idmp_duration, ids_max: cx.config.stream_idmp_maxsize }
}

/// XCFGSET key [IDMP-DURATION seconds] [IDMP-MAXSIZE count].
fn xcfgset(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let default = default_retention(cx);
    let (db, key) = (cx.db(), cx.key(&args[1]));
    let mut entry = cx.keyspace.write(db, key);
    let log = &mut entry.collection_mut::<Stream>()?.ok_or(CommandError::NoSuchKey)?.log;
    let (mut duration_s, mut ids_max) = (None, None);
    for at in (2..args.len()).step_by(2) {
        let (option, value) = (&args[at], args.get(at + 1).ok_or(CommandError::Syntax)?);
        if is_word(option, "IDMP-DURATION") {
            set_once(&mut duration_s, "IDMP-DURATION", value, Retention::DURATIONS_S, "seconds")?;
        } else if is_word(option, "IDMP-MAXSIZE") {
            set_once(&mut ids_max, "IDMP-MAXSIZE", value, Retention::SIZES, "entries")?;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    if duration_s.is_none() && ids_max.is_none() {
        return Err(CommandError::text_static("ERR At least one parameter must be specified"));
    }
    let before = log.idempotency().map(|state| state.retention());
    let old = before.unwrap_or(default);
    let new = Retention { duration_s: duration_s.unwrap_or(old.duration_s), ids_max: ids_max.unwrap_or(old.ids_max) };
    if before != Some(new) {
        log.idempotency_or_new(new).set_retention(new);
        entry.commit_aside(1);
        // Both limits, because a replica may have other defaults.
        let duration = new.duration_s.to_string();
        let words: [&[u8]; 5] = [b"XCFGSET", &args[1], b"IDMP-DURATION", duration.as_bytes(), b"IDMP-MAXSIZE"];
        cx.journal_as_number(&words, new.ids_max.cast_signed());
    }
    cx.reply.ok();
    Ok(())
}

fn set_once(
    setting: &mut Option<u64>,
    name: &str,
    value: &[u8],
    range: RangeInclusive<u64>,
    unit: &str,
) -> CommandResult {
    if setting.is_some() {
        return Err(CommandError::formatted(format!("ERR {name} specified multiple times")));
    }
    *setting = u64::try_from(integer(value)?).ok().filter(|value| range.contains(value));
    if setting.is_none() {
        let (least, most) = range.into_inner();
        return Err(CommandError::formatted(format!("ERR {name} must be between {least} and {most} {unit}")));
    }
    Ok(())
}

/// XIDMPRECORD key producer-id idempotent-id entry-id.
fn xidmprecord(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (producer, idempotent_id, id) = (&args[2], &args[3], ids::strict(&args[4], 0)?);
    if producer.is_empty() {
        return Err(CommandError::text_static("ERR producer ID must be non-empty"));
    }
    if idempotent_id.is_empty() {
        return Err(CommandError::text_static("ERR idempotent ID must be non-empty"));
    }
    let (default, now_ms, is_replayed) = (default_retention(cx), now_ms(cx), !cx.has_strict_arguments());
    let (db, key) = (cx.db(), cx.key(&args[1]));
    let mut entry = cx.keyspace.write(db, key);
    let log = &mut entry.collection_mut::<Stream>()?.ok_or(CommandError::NoSuchKey)?.log;
    // A replayed XADD may have trimmed its own entry, and its node may have forgotten an id that this one still has.
    if !is_replayed && log.get(id).is_none() {
        return Err(CommandError::text_static("ERR No such message in stream"));
    }
    let state = log.idempotency_or_new(default);
    // An id that had expired when this entry was added is free again.
    match state.find(producer, idempotent_id, i64::try_from(id.ms).unwrap_or(i64::MAX)) {
        Some(known) if known == id => {}
        Some(_) if !is_replayed => {
            return Err(CommandError::text_static(
                "ERR IID already exists for this producer with a different stream ID",
            ));
        }
        _ => {
            state.record(producer, idempotent_id, id, now_ms);
            entry.commit_aside(1);
        }
    }
    cx.reply.ok();
    Ok(())
}

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "xcfgset",
        arity: Arity::AtLeast(2),
        flags: Flags::WRITE.and(Flags::FAST),
        traits: &[],
        keys: Keys::At(1, Access::CHANGE),
        group: Group::Stream,
        since: "8.6.0",
        summary: "Sets how long, and how many, idempotent ids a stream remembers.",
        complexity: "O(N) in the number of idempotent ids, which a change removes",
        syntax: "key [IDMP-DURATION idmp-duration] [IDMP-MAXSIZE idmp-maxsize]",
        run: Run::OnKeys(xcfgset),
    },
    CommandRow {
        name: "xidmprecord",
        arity: Arity::Exactly(5),
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::FAST),
        traits: &[],
        keys: Keys::At(1, Access::CHANGE),
        group: Group::Stream,
        since: "8.6.2",
        summary: "Gives an entry of a stream an idempotent id, as replication needs it.",
        complexity: "O(1)",
        syntax: "key pid iid stream-id",
        run: Run::OnKeys(xidmprecord),
    },
];
