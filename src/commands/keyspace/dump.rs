//! DUMP and RESTORE: one value in the format of RDB files, out of this node and into it.
//!
//! A large value is made in slices between which the core serves others (`Restore`): RESTORE is run twice then, the first time to
//! look whether it may and to begin, the second time with the value.

use crate::base::clock::UnixMillis;
use crate::base::user_data;
use crate::commands::data::footprints;
use crate::config::NotifyFlags;
use crate::engine::arguments::{integer, is_word};
use crate::engine::call;
use crate::engine::context::{Context, DataContext};
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::hash::Hash;
use crate::keyspace::modules::ModuleKind;
use crate::keyspace::{Digits, Disposal, LoadedValue, Lookup, StoredAccess, stored_bytes};
use crate::persistence::aof::format::values::field_expiry_commands;
use crate::persistence::rdb::active_times::{self, ActiveTimes};
use crate::persistence::rdb::payload::{self, PayloadError};
use crate::persistence::rdb::{Dialect, Encoder, LoadLimits, unsupported};
use crate::resp::Args;

/// DUMP key: the payload, null when there is no such key.
fn dump(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let key = cx.key(&args[1]);
    let mut encoder = Encoder::new(cx.config.rdbcompression)
        .with_dialect(Dialect::of(cx.config))
        .with_active_times(ActiveTimes::InFact);
    if let Some(budget) = cx.work_budget() {
        // A payload has no tables and no unused room.
        budget.check(stored_bytes(cx.keyspace, cx.db(), key) / 2)?;
    }
    match cx.keyspace.read(cx.db(), key) {
        None => cx.reply.null(),
        Some(value) => {
            let mut payload = Vec::new();
            payload::write(value, &mut encoder, &mut payload);
            cx.reply.bulk_owned(payload);
        }
    }
    Ok(())
}

/// What stands behind the payload.
#[derive(Clone, Copy, Default)]
struct Options {
    replace: bool,
    /// The time to live is a time.
    absolute: bool,
    access: StoredAccess,
}

impl Options {
    fn parse(args: &Args<'_>) -> Result<Options, CommandError> {
        let mut options = Options::default();
        let mut index = 4;
        while let Some(option) = args.get(index) {
            let value = args.get(index + 1);
            index += 1;
            match (value, options.access) {
                _ if is_word(option, "REPLACE") => options.replace = true,
                _ if is_word(option, "ABSTTL") => options.absolute = true,
                (Some(value), StoredAccess::Unknown | StoredAccess::Idle { .. }) if is_word(option, "IDLETIME") => {
                    let seconds = u64::try_from(integer(value)?);
                    let seconds = seconds.map_err(|_| error("ERR Invalid IDLETIME value, must be >= 0"))?;
                    options.access = StoredAccess::Idle { seconds };
                    index += 1;
                }
                (Some(value), StoredAccess::Unknown | StoredAccess::Frequency(_)) if is_word(option, "FREQ") => {
                    let frequency = u8::try_from(integer(value)?);
                    let frequency = frequency.map_err(|_| error("ERR Invalid FREQ value, must be >= 0 and <= 255"))?;
                    options.access = StoredAccess::Frequency(frequency);
                    index += 1;
                }
                _ => return Err(CommandError::Syntax),
            }
        }
        Ok(options)
    }
}

fn error(text: &'static str) -> CommandError {
    CommandError::text_static(text)
}

/// RESTORE key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]: the time to live in milliseconds, 0
/// for none. One that has passed only removes what is there.
fn restore(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    let options = Options::parse(args)?;
    let (db, key) = (cx.db(), cx.key(&args[1]));
    if !options.replace && cx.core.keyspace.inspect(db, key, Lookup::Quiet).is_some() {
        return Err(error("BUSYKEY Target key name already exists."));
    }
    let ttl = integer(&args[2])?;
    if ttl < 0 {
        return Err(error("ERR Invalid TTL value, must be >= 0"));
    }
    let value = match value_of(cx, args) {
        Ok(Some(value)) => value,
        Ok(None) => return Ok(()),
        Err(PayloadError::Footer) => return Err(error("ERR DUMP payload version or checksum are wrong")),
        Err(PayloadError::Value(line)) => {
            // As in Redis only from "verbose" on: a client could fill the log.
            tracing::debug!("RESTORE of key {}: {line}", user_data::value(&args[1]));
            return Err(match payload::describe_unsupported(&args[3]) {
                Some(what) => {
                    let refusal = unsupported::refusal(&args[1], &what);
                    CommandError::formatted(format!("ERR Bad data format: {refusal}"))
                }
                None => error("ERR Bad data format"),
            });
        }
    };
    let now = cx.core.keyspace.now();
    // A time beyond the end of time wraps around, as in Redis: it has passed.
    let expiry =
        (ttl != 0).then(|| if options.absolute { UnixMillis(ttl) } else { UnixMillis(now.get().wrapping_add(ttl)) });
    if expiry.is_some_and(|expiry| expiry <= now && cx.data().removes_expired()) {
        let disposal = cx.core.keyspace.lazy_free.replaced;
        if cx.core.keyspace.remove(db, key, disposal) {
            cx.data().notify(NotifyFlags::GENERIC, "del", key.bytes);
            cx.data().journal_as_removal(key.bytes, disposal == Disposal::Background);
        }
    } else {
        let mut entry = cx.core.keyspace.write(db, key);
        let overwritten = entry.overwrite_with(value.kind());
        entry.remove();
        entry.set_loaded(value);
        entry.set_expiry(expiry);
        entry.set_access(options.access);
        cx.data().notify(NotifyFlags::GENERIC, "restore", key.bytes);
        if let Some(overwritten) = overwritten {
            cx.core.keyspace.note(db, key.bytes, overwritten);
        }
        if cx.data().journals() {
            journal_restored(cx, args, expiry.filter(|_| !options.absolute));
        }
    }
    cx.reply.ok();
    Ok(())
}

/// The value of a RESTORE; none when it has begun to be made.
fn value_of<'a>(cx: &mut Context<'_>, args: &Args<'a>) -> Result<Option<LoadedValue<'a>>, PayloadError> {
    if let Some(made) = cx.core.key_users.key_moves.take_made() {
        return made.map(Some);
    }
    let (limits, trusted) = (LoadLimits::of(&cx.core.view.config), cx.core.view.debug.skips_checksums);
    let check = cx.core.view.config.rdb_version_check;
    let large = args.shared(3).filter(|_| call::may_be_sliced(&cx.caller, args));
    if let Some(payload) = large
        && let Some(large) = payload::open_in_slices(&payload, trusted, check, &limits)?
    {
        cx.core.key_users.key_moves.begin_restore(large);
        return Ok(None);
    }
    payload::open_with(args.get(3).unwrap_or_default(), trusted, check)?.value(&limits).map(Some)
}

/// Records a RESTORE so that both Redis and Valkey can run it. A time to live is recorded as the time that it ends,
/// `expiry`. A hash in the form of one of them is recorded without the expiries of its fields, which follow as commands.
/// Any other value in a later form is recorded in that of version 10, and a module's value in the version that a node writes.
#[cold]
fn journal_restored(cx: &mut Context<'_>, args: &Args<'_>, expiry: Option<UnixMillis>) {
    let mut portable = payload::with_older_version(&args[3]).or_else(|| payload::with_known_version(&args[3]));
    let mut expiries = Vec::<(Box<[u8]>, UnixMillis)>::new();
    // An array has only one form.
    let is_array = payload::module_kind(&args[3]) == Some(ModuleKind::Array);
    let has_other_form = payload::has_later_type(&args[3]) && !is_array || payload::has_other_module_version(&args[3]);
    if (has_other_form || active_times::may_be_in(&args[3]))
        && let Some(entry) = cx.core.keyspace.entry_as_it_is(cx.db(), cx.key(&args[1]))
    {
        let mut encoder = Encoder::new(false).with_dialect(Dialect::Redis7);
        payload::write(entry.value, &mut encoder, portable.insert(Vec::new()));
        if let Ok(hash) = entry.value.collection::<Hash>() {
            expiries.extend(hash.expiries().map(|(field, expiry)| (field.into(), expiry)));
        }
    }
    let mut digits = Digits::new();
    let mut words: Vec<&[u8]> = args.iter().collect();
    if let Some(portable) = &portable {
        words[3] = portable;
    }
    if let Some(expiry) = expiry {
        words[2] = digits.format(expiry.get()).as_bytes();
        words.push(b"ABSTTL");
    }
    cx.data().journal_as(&words);
    let expiries = expiries.iter().map(|(field, expiry)| (&field[..], *expiry));
    field_expiry_commands(&args[1], expiries, &mut |words| cx.data().journal_as(words));
}

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "dump",
        arity: Arity::Exactly(2),
        flags: Flags::READONLY,
        traits: &[],
        keys: Keys::At(1, Access::READ),
        group: Group::Generic,
        since: "2.6.0",
        summary: "Returns the value of a key in the format that RESTORE takes.",
        complexity: "O(N) in the size of the value",
        syntax: "key",
        run: Run::OnKeys(dump),
    },
    CommandRow {
        name: "restore",
        arity: Arity::AtLeast(4),
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::DANGEROUS).and(Flags::SLICED).and(Flags::BUNDLED),
        traits: &[],
        keys: Keys::At(1, Access::WRITE.with(&footprints::RESTORE)),
        group: Group::Generic,
        since: "2.6.0",
        summary: "Creates a key from what DUMP has returned.",
        complexity: "O(N) in the size of the value; O(N*log(N)) for sorted sets",
        syntax: "key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]",
        run: Run::OnOwner(restore),
    },
    CommandRow {
        name: "restore-asking",
        arity: Arity::AtLeast(4),
        flags: Flags::WRITE
            .and(Flags::DENYOOM)
            .and(Flags::ASKING)
            .and(Flags::DANGEROUS)
            .and(Flags::KEYSPACE)
            .and(Flags::SLICED),
        traits: &[],
        keys: Keys::At(1, Access::WRITE.with(&footprints::RESTORE)),
        group: Group::Server,
        since: "3.0.0",
        summary: "RESTORE into a slot that is being imported: what MIGRATE sends.",
        complexity: "O(N) in the size of the value; O(N*log(N)) for sorted sets",
        syntax: "key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]",
        run: Run::OnOwner(restore),
    },
];
