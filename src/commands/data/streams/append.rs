//! Changing what a stream holds: XADD, XTRIM, XDEL, XSETID.

use std::borrow::Cow;

use super::idempotent::default_retention;
use super::ids::{self, AddedId};
use super::references::{Policy, Removals};
use super::trim::{Command, ExactWords, Options};
use super::{SHRINK, reply_id};
use crate::config::NotifyFlags;
use crate::engine::arguments::{integer, is_word};
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::stream::{IdText, Log, NODE_BYTES_MAX, NodeLimits, Stream, StreamId, id_of_content};
use crate::resp::Args;

/// XADD key [NOMKSTREAM] [KEEPREF | DELREF | ACKED] [IDMPAUTO producer | IDMP producer idempotent-id]
/// [MAXLEN | MINID [= | ~] threshold [LIMIT count]] * | id field value [field value ...]: the id.
fn xadd(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let journals = cx.journals();
    let config = cx.config;
    let limits = NodeLimits { bytes: config.stream_node_max_bytes, entries: config.stream_node_max_entries };
    let options = Options::parse(args, Command::Add, limits.entries, !cx.has_strict_arguments())?;
    let first_word = options.id_at + 1;
    let words_count = args.len().saturating_sub(first_word);
    if words_count < 2 || !words_count.is_multiple_of(2) {
        return Err(CommandError::WrongArity("xadd".into()));
    }
    if options.id == Some(AddedId::Exact(StreamId::MIN)) {
        return Err(CommandError::text_static("ERR The ID specified in XADD must be greater than 0-0"));
    }
    if options.policy.is_some() || options.idempotent.is_some() {
        return add_with_redis_8_options(cx, args, &options, limits);
    }
    let now_ms = super::now_ms(cx);
    let (db, key) = (cx.db(), cx.key(&args[1]));
    let mut entry = cx.keyspace.write(db, key);
    let stream = entry.collection::<Stream>()?;
    if stream.is_none() && options.no_stream {
        cx.reply.null();
        return Ok(());
    }
    let id = admit(stream, args, &options, now_ms)?;
    let stream = entry.collection_or_new::<Stream>()?;
    stream.log.append(id, args.iter().skip(first_word), limits);
    let trimmed = options.trim.map_or(0, |trim| stream.log.trim(&trim));
    let exact = if journals { options.exact_words(&stream.log) } else { None };
    reply_id(&mut cx.reply, id);
    entry.commit(1);
    cx.notify(NotifyFlags::STREAM, "xadd", &args[1]);
    if trimmed > 0 {
        cx.notify(NotifyFlags::STREAM, "xtrim", &args[1]);
    }
    if journals {
        journal_add(cx, args, &options, id, exact);
    }
    Ok(())
}

/// Checks that the entry can be added to the stream, or to a new one, and returns its id.
#[inline]
fn admit(stream: Option<&Stream>, args: &Args<'_>, options: &Options, now_ms: i64) -> Result<StreamId, CommandError> {
    let id = stream.map_or_else(
        || choose_id(&Log::default(), options.id, now_ms),
        |stream| choose_id(&stream.log, options.id, now_ms),
    )?;
    if args.iter().skip(options.id_at + 1).map(|word| word.len() as u64).sum::<u64>() > NODE_BYTES_MAX {
        return Err(CommandError::text_static("ERR Elements are too large to be stored"));
    }
    Ok(id)
}

/// XADD with a policy for references or an idempotent id. Older servers know neither, so the journal gets the effects.
#[inline(never)]
fn add_with_redis_8_options(
    cx: &mut DataContext<'_>,
    args: &Args<'_>,
    options: &Options,
    limits: NodeLimits,
) -> CommandResult {
    let words = args.iter().skip(options.id_at + 1);
    let idempotent = options.idempotent.map(|places| {
        let of_content = || Cow::Owned(id_of_content(words.clone()).to_vec());
        (&args[places.producer_at], places.id_at.map_or_else(of_content, |at| Cow::Borrowed(&args[at])))
    });
    let (retention, now_ms, is_replayed) = (default_retention(cx), super::now_ms(cx), !cx.has_strict_arguments());
    let (db, key) = (cx.db(), cx.key(&args[1]));
    let mut entry = cx.keyspace.write(db, key);
    let stream = entry.collection::<Stream>()?;
    if let (Some((producer, idempotent_id)), None) = (&idempotent, options.id) {
        let known = stream.and_then(|stream| stream.log.idempotency()?.find(producer, idempotent_id, now_ms));
        // Redis 8 records a repeated request as it is, with `*`. It must add nothing, even if the id has expired since.
        if known.is_some() || is_replayed {
            if let Some(stream) = entry.collection_mut::<Stream>()? {
                let state = stream.log.idempotency_or_new(retention);
                state.duplicates_count = state.duplicates_count.wrapping_add(1);
            }
            reply_id(&mut cx.reply, known.unwrap_or_default());
            return Ok(());
        }
    }
    if stream.is_none() && options.no_stream {
        cx.reply.null();
        return Ok(());
    }
    let id = admit(stream, args, options, now_ms)?;
    let stream = entry.collection_or_new::<Stream>()?;
    stream.log.append(id, words.clone(), limits);
    if let Some((producer, idempotent_id)) = &idempotent {
        stream.log.idempotency_or_new(retention).record(producer, idempotent_id, id, now_ms);
    }
    let policy = options.policy.unwrap_or(Policy::Keep);
    let removals = options.trim.map(|trim| Removals::of_trim(stream, &trim, policy)).unwrap_or_default();
    // Redis refuses XIDMPRECORD for an entry that is gone. So a trim that takes the new entry is recorded last.
    let trims_last = idempotent.is_some() && stream.log.get(id).is_none();
    reply_id(&mut cx.reply, id);
    entry.commit(1);
    cx.notify(NotifyFlags::STREAM, "xadd", &args[1]);
    if removals.entries_count() > 0 {
        cx.notify(NotifyFlags::STREAM, "xtrim", &args[1]);
    }
    if cx.journals() {
        let (mut text, length) = (IdText::new(), removals.length_after_trim.map(|length| length.to_string()));
        let id = id.format(&mut text);
        let mut request: Vec<&[u8]> = vec![b"XADD", &args[1]];
        if let Some(length) = length.as_ref().filter(|_| !trims_last) {
            request.extend([&b"MAXLEN"[..], length.as_bytes()]);
        }
        request.push(id);
        request.extend(args.iter().skip(options.id_at + 1));
        cx.journal_as(&request);
        if !trims_last {
            removals.record(cx, &args[1]);
        }
        if let Some((producer, idempotent_id)) = &idempotent {
            cx.journal_apart(&[b"XIDMPRECORD", &args[1], producer, idempotent_id, id]);
        }
        if trims_last {
            if let Some(length) = &length {
                cx.journal_as(&[b"XTRIM", &args[1], b"MAXLEN", length.as_bytes()]);
            }
            removals.record(cx, &args[1]);
        }
    }
    Ok(())
}

/// What was added is recorded with its id, and what was cut off exactly.
#[cold]
fn journal_add(cx: &mut DataContext<'_>, args: &Args<'_>, options: &Options, id: StreamId, exact: Option<ExactWords>) {
    let mut text = IdText::new();
    let mut replaced: Vec<(usize, &[u8])> = exact.iter().flat_map(ExactWords::places).collect();
    if !matches!(options.id, Some(AddedId::Exact(_))) {
        replaced.push((options.id_at, id.format(&mut text)));
    }
    cx.journal_with(args, &replaced);
}

/// The id of a new entry.
fn choose_id(log: &Log, wanted: Option<AddedId>, now_ms: i64) -> Result<StreamId, CommandError> {
    let last = log.last_id();
    if last == StreamId::MAX {
        return Err(CommandError::text_static(
            "ERR The stream has exhausted the last possible ID, unable to add more items",
        ));
    }
    let id = match wanted {
        None => log.next_id(now_ms.cast_unsigned()),
        Some(AddedId::Exact(id)) => Some(id),
        Some(AddedId::Milliseconds(ms)) if ms == last.ms => last.seq.checked_add(1).map(|seq| StreamId::new(ms, seq)),
        Some(AddedId::Milliseconds(ms)) => Some(StreamId::new(ms, 0)),
    };
    id.filter(|id| *id > last).ok_or(CommandError::text_static(
        "ERR The ID specified in XADD is equal or smaller than the target stream top item",
    ))
}

/// XTRIM key MAXLEN | MINID [= | ~] threshold [LIMIT count] [KEEPREF | DELREF | ACKED]: how many entries went.
fn xtrim(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let journals = cx.journals();
    let options = Options::parse(args, Command::Trim, cx.config.stream_node_max_entries, !cx.has_strict_arguments())?;
    let (db, key) = (cx.db(), cx.key(&args[1]));
    let mut entry = cx.keyspace.write(db, key);
    let (mut removals, mut exact) = (Removals::default(), None);
    if let (Some(stream), Some(trim)) = (entry.collection_mut::<Stream>()?, options.trim) {
        removals = Removals::of_trim(stream, &trim, options.policy.unwrap_or(Policy::Keep));
        exact = if journals { options.exact_words(&stream.log) } else { None };
    }
    let trimmed = removals.entries_count();
    if trimmed > 0 {
        entry.commit(trimmed);
        cx.notify(NotifyFlags::STREAM, "xtrim", &args[1]);
        if options.policy.is_some() {
            if let Some(length) = removals.length_after_trim {
                cx.journal_as_number(&[b"XTRIM", &args[1], b"MAXLEN"], length.cast_signed());
            }
            removals.record(cx, &args[1]);
        } else if let Some(exact) = exact {
            cx.journal_with(args, &exact.places());
        }
    }
    cx.reply.integer(trimmed as i64);
    Ok(())
}

/// XDEL key id [id ...]: how many of the entries were there.
fn xdel(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (db, key) = (cx.db(), cx.key(&args[1]));
    let mut entry = cx.keyspace.write(db, key);
    let Some(stream) = entry.collection_mut::<Stream>()? else {
        cx.reply.integer(0);
        return Ok(());
    };
    let ids = args.iter().skip(2).map(|id| ids::strict(id, 0));
    ids.clone().try_for_each(|id| id.map(drop))?;
    let deleted = stream.log.delete(ids.flatten());
    if deleted > 0 {
        entry.commit(deleted);
        cx.notify(NotifyFlags::STREAM, "xdel", &args[1]);
    }
    cx.reply.integer(deleted as i64);
    Ok(())
}

/// XSETID key last-id [ENTRIESADDED count] [MAXDELETEDID id].
fn xsetid(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let last_id = ids::strict(&args[2], 0)?;
    // Redis 7.0 lets the last id go below a deleted one, so its stream and its files can have that.
    let may_go_back = !cx.has_strict_arguments();
    let (entries_added, max_deleted_id) = setid_options(args, if may_go_back { StreamId::MAX } else { last_id })?;
    let (db, key) = (cx.db(), cx.key(&args[1]));
    let mut entry = cx.keyspace.write(db, key);
    let log = &mut entry.collection_mut::<Stream>()?.ok_or(CommandError::NoSuchKey)?.log;
    if last_id < log.max_deleted_id() && !may_go_back {
        return Err(CommandError::text_static(
            "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id",
        ));
    }
    check_setid(log, last_id, entries_added)?;
    log.set_ids(last_id, entries_added, max_deleted_id);
    entry.commit_aside(1);
    cx.reply.ok();
    cx.notify(NotifyFlags::STREAM, "xsetid", &args[1]);
    Ok(())
}

/// A deleted id of 0-0 is none. It must not be above `deleted_id_max`.
fn setid_options(args: &Args<'_>, deleted_id_max: StreamId) -> Result<(Option<u64>, Option<StreamId>), CommandError> {
    let (mut entries_added, mut max_deleted_id) = (None, None);
    let mut at = 3;
    while let Some(option) = args.get(at) {
        let value = args.get(at + 1).ok_or(CommandError::Syntax)?;
        match () {
            _ if is_word(option, "ENTRIESADDED") => {
                let count = u64::try_from(integer(value)?);
                let count = count.map_err(|_| CommandError::text_static("ERR entries_added must be positive"))?;
                entries_added = Some(count);
            }
            _ if is_word(option, "MAXDELETEDID") => {
                let id = ids::strict(value, 0)?;
                if deleted_id_max < id {
                    return Err(CommandError::text_static(
                        "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
                    ));
                }
                max_deleted_id = Some(id).filter(|id| !id.is_zero());
            }
            _ => return Err(CommandError::Syntax),
        }
        at += 2;
    }
    Ok((entries_added, max_deleted_id))
}

/// Ids must go on growing, and more entries than were added cannot be there.
fn check_setid(log: &Log, last_id: StreamId, entries_added: Option<u64>) -> CommandResult {
    let refuse = |text| Err(CommandError::text_static(text));
    if log.last_live_id().is_some_and(|live| last_id < live) {
        return refuse("ERR The ID specified in XSETID is smaller than the target stream top item");
    }
    if entries_added.is_some_and(|added| added < log.len()) {
        return refuse("ERR The entries_added specified in XSETID is smaller than the target stream length");
    }
    Ok(())
}

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "xadd",
        arity: Arity::AtLeast(5),
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::FAST),
        traits: &[],
        keys: Keys::At(1, Access::CHANGE),
        group: Group::Stream,
        since: "5.0.0",
        summary: "Adds an entry to a stream, which it creates if need be.",
        complexity: "O(1), and O(N) in the number of entries that trimming removes",
        syntax: "key [NOMKSTREAM] [KEEPREF | DELREF | ACKED] [IDMPAUTO pid | IDMP <pid iid>] [<MAXLEN | MINID> [= | ~] threshold [LIMIT count]] <* | id> field value [field value ...]",
        run: Run::OnKeys(xadd),
    },
    CommandRow {
        name: "xtrim",
        arity: Arity::AtLeast(4),
        flags: Flags::WRITE,
        traits: &[],
        keys: Keys::At(1, SHRINK),
        group: Group::Stream,
        since: "5.0.0",
        summary: "Removes the oldest entries of a stream.",
        complexity: "O(N) in the number of entries removed",
        syntax: "key <<MAXLEN | MINID> [= | ~] threshold [LIMIT count]> [KEEPREF | DELREF | ACKED]",
        run: Run::OnKeys(xtrim),
    },
    CommandRow {
        name: "xdel",
        arity: Arity::AtLeast(3),
        flags: Flags::WRITE.and(Flags::FAST),
        traits: &[],
        keys: Keys::At(1, SHRINK),
        group: Group::Stream,
        since: "5.0.0",
        summary: "Removes entries from a stream by their ids.",
        complexity: "O(1) for each entry, whatever the size of the stream",
        syntax: "key id [id ...]",
        run: Run::OnKeys(xdel),
    },
    CommandRow {
        name: "xsetid",
        arity: Arity::AtLeast(3),
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::FAST),
        traits: &[],
        keys: Keys::At(1, Access::CHANGE),
        group: Group::Stream,
        since: "5.0.0",
        summary: "Sets the last id and the counters of a stream, as replication needs it.",
        complexity: "O(1)",
        syntax: "key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]",
        run: Run::OnKeys(xsetid),
    },
];
