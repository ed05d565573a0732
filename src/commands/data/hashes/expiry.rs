//! Fields of hashes that expire: HEXPIRE and its like, HTTL and its like, HPERSIST, HGETEX, HSETEX and HGETDEL.
//!
//! Changes are recorded as HPEXPIREAT, HPERSIST, HDEL, HSET and HSETEX, with absolute times, without conditions, and
//! only for the fields that have changed. Redis 8 and Valkey 9 both understand these forms.

use super::limits;
use super::options::{self, Lifetime, Options, Unit};
use crate::base::clock::UnixMillis;
use crate::commands::data::elements::reply_element_or_null;
use crate::commands::data::expire::Conditions;
use crate::config::NotifyFlags;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::hash::{FieldEdit, Hash, LiveHash};
use crate::keyspace::listpack::Digits;
use crate::keyspace::{Edit, ValueKind};
use crate::resp::Args;

/// What the commands reply for one field.
const NO_FIELD: i64 = -2;
const NO_EXPIRY: i64 = -1;
const REFUSED: i64 = 0;
const CHANGED: i64 = 1;
const DELETED: i64 = 2;

const BAD_COUNT: &str = "ERR Number of fields must be a positive integer";

/// What a command does to each field that it names.
#[derive(Clone, Copy)]
enum Change {
    Nothing,
    Persist,
    Expire(UnixMillis, Conditions),
    /// As `Expire`, with a time that has passed.
    ExpireNow(UnixMillis, Conditions),
    Delete,
}

impl Change {
    fn expire(cx: &DataContext<'_>, expiry: UnixMillis, conditions: Conditions) -> Change {
        match has_passed(cx, expiry) {
            true => Change::ExpireNow(expiry, conditions),
            false => Change::Expire(expiry, conditions),
        }
    }

    /// What becomes of a field with this expiry, and the number that tells the client.
    fn of_field(self, current: Option<UnixMillis>) -> (FieldEdit, i64) {
        match self {
            Change::Nothing => (FieldEdit::Keep, REFUSED),
            Change::Persist if current.is_none() => (FieldEdit::Keep, NO_EXPIRY),
            Change::Expire(new, conditions) | Change::ExpireNow(new, conditions) if !conditions.allow(current, new) => {
                (FieldEdit::Keep, REFUSED)
            }
            Change::Persist => (FieldEdit::Expire(None), CHANGED),
            Change::Expire(new, _) => (FieldEdit::Expire(Some(new)), CHANGED),
            Change::ExpireNow(..) | Change::Delete => (FieldEdit::Remove, DELETED),
        }
    }
}

/// Whether a field with this new expiry is removed at once.
fn has_passed(cx: &DataContext<'_>, expiry: UnixMillis) -> bool {
    expiry <= cx.keyspace.now() && cx.removes_expired()
}

/// Redis looks at the type of the key before it reads the other arguments, so a wrong type is the error of both.
fn type_first<T>(cx: &DataContext<'_>, key: &[u8], parsed: Result<T, CommandError>) -> Result<T, CommandError> {
    parsed.map_err(|error| match cx.keyspace.kind_of(cx.db(), cx.key(key)) {
        Some(kind) if kind != ValueKind::Hash => CommandError::WrongType,
        _ => error,
    })
}

/// Changes the fields of a hash. Replies for each field with its value before the change, or else with a number.
fn change_fields(
    cx: &mut DataContext<'_>,
    name: &[u8],
    fields: &[&[u8]],
    change: Change,
    replies_values: bool,
) -> CommandResult {
    let key = cx.key(name);
    let mut entry = cx.keyspace.write(cx.db(), key);
    entry.collection::<Hash>()?;
    entry.expire_fields(fields.iter().copied());
    cx.reply.array(fields.len());
    let (mut changed, mut names) = (Vec::with_capacity(fields.len()), fields.iter().copied());
    let mut change_all = |hash: &mut Edit<'_, Hash>| {
        hash.edit_fields(fields, &mut |found| {
            let (edit, outcome) = found.map_or((FieldEdit::Keep, NO_FIELD), |(_, expiry)| change.of_field(expiry));
            match replies_values {
                true => reply_element_or_null(&mut cx.reply, found.map(|(value, _)| value)),
                false => cx.reply.integer(outcome),
            }
            changed.extend(names.next().filter(|_| outcome > REFUSED));
            edit
        });
    };
    if entry.edit_hash(&mut change_all).is_none() {
        change_all(&mut Edit::unrecorded(&mut Hash::default()));
    }
    let is_emptied = entry.commit(changed.len() as u64);
    if changed.is_empty() {
        return Ok(());
    }
    match change {
        Change::Nothing => {}
        Change::Persist => {
            cx.notify_fields("hpersist", name, changed.iter().copied());
            journal_fields(cx, &[b"HPERSIST", name], changed.len(), &changed);
        }
        Change::Expire(expiry, _) => {
            cx.notify_fields("hexpire", name, changed.iter().copied());
            let mut time = Digits::new();
            journal_fields(cx, &[b"HPEXPIREAT", name, time.format(expiry.get()).as_bytes()], changed.len(), &changed);
        }
        Change::ExpireNow(..) => report_expired(cx, name, &changed, is_emptied),
        Change::Delete => report_deleted(cx, name, &changed, is_emptied),
    }
    Ok(())
}

/// Fields whose new expiry has passed count as expired, but subscribers hear of a deletion, as in Redis.
fn report_expired(cx: &mut DataContext<'_>, name: &[u8], fields: &[&[u8]], is_emptied: bool) {
    cx.keyspace.stats.expired_fields += fields.len() as u64;
    report_deleted(cx, name, fields, is_emptied);
}

fn report_deleted(cx: &mut DataContext<'_>, name: &[u8], fields: &[&[u8]], is_emptied: bool) {
    cx.notify_fields("hdel", name, fields.iter().copied());
    if is_emptied {
        cx.notify(NotifyFlags::GENERIC, "del", name);
    }
    if cx.journals() {
        cx.journal_as(&[&[&b"HDEL"[..], name][..], fields].concat());
    }
}

/// Records `head FIELDS count words`.
pub(super) fn journal_fields(cx: &mut DataContext<'_>, head: &[&[u8]], count: usize, words: &[&[u8]]) {
    if cx.journals() {
        cx.journal_as(&[head, &[&b"FIELDS"[..], Digits::new().format(count).as_bytes()][..], words].concat());
    }
}

/// HEXPIRE key time [NX | XX | GT | LT] FIELDS numfields field [field ...], and the same in other units.
fn set_expiry(cx: &mut DataContext<'_>, args: &Args<'_>, unit: Unit, command: &'static str) -> CommandResult {
    let expiry = type_first(cx, &args[1], unit.parse(cx, &args[2], command))?;
    let (fields, conditions) = type_first(cx, &args[1], options::of_expire(args))?;
    let change = Change::expire(cx, expiry, conditions);
    change_fields(cx, &args[1], &fields, change, false)
}

/// HTTL key FIELDS numfields field [field ...], and the same in other units.
fn reply_expiry(cx: &mut DataContext<'_>, args: &Args<'_>, unit: Unit) -> CommandResult {
    let fields = type_first(cx, &args[1], options::only_fields(args, BAD_COUNT))?;
    let (key, now) = (cx.key(&args[1]), cx.keyspace.now());
    let mut finder = cx.keyspace.read_hash(cx.db(), key)?.map(LiveHash::finder);
    cx.reply.array(fields.len());
    for field in fields {
        cx.reply.integer(match finder.as_mut().and_then(|find| find(field)) {
            None => NO_FIELD,
            Some((_, expiry)) => expiry.map_or(NO_EXPIRY, |expiry| unit.show(expiry, now)),
        });
    }
    Ok(())
}

/// HPERSIST key FIELDS numfields field [field ...].
fn hpersist(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let fields = type_first(cx, &args[1], options::only_fields(args, BAD_COUNT))?;
    change_fields(cx, &args[1], &fields, Change::Persist, false)
}

/// HGETDEL key FIELDS numfields field [field ...].
fn hgetdel(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let fields = type_first(cx, &args[1], options::only_fields(args, BAD_COUNT))?;
    change_fields(cx, &args[1], &fields, Change::Delete, true)
}

/// HGETEX key [EX | PX | EXAT | PXAT time | PERSIST] FIELDS numfields field [field ...].
fn hgetex(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let options = type_first(cx, &args[1], Options::parse(cx, args, false))?;
    let change = match options.lifetime {
        Lifetime::Keep => Change::Nothing,
        Lifetime::Persist => Change::Persist,
        Lifetime::Until(expiry) => Change::expire(cx, expiry, Conditions::default()),
    };
    change_fields(cx, &args[1], &options.words, change, true)
}

/// HSETEX key [NX | XX] [FNX | FXX] [EX | PX | EXAT | PXAT time | KEEPTTL] FIELDS numfields field value [field value ...]:
/// 1 if all fields were set, 0 if a condition has kept all from it.
fn hsetex(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let Options { words, lifetime, fields_exist, key_exists } = Options::parse(cx, args, true)?;
    let (name, limits) = (&args[1], limits(cx.config));
    let fields = || words.iter().copied().step_by(2);
    let deletes = matches!(lifetime, Lifetime::Until(expiry) if has_passed(cx, expiry));
    let key = cx.key(name);
    let mut entry = cx.keyspace.write(cx.db(), key);
    entry.expire_fields(fields());
    let hash = entry.collection::<Hash>()?;
    let exists = |field: &[u8]| hash.is_some_and(|hash| hash.contains(field));
    let is_allowed = key_exists.is_none_or(|wanted| wanted == hash.is_some())
        && fields_exist.is_none_or(|wanted| fields().all(|field| exists(field) == wanted));
    cx.reply.integer(i64::from(is_allowed));
    if !is_allowed {
        return Ok(());
    }
    let pairs = words.as_chunks::<2>().0;
    entry.edit_hash_or_new(|hash| match lifetime {
        _ if deletes => fields().for_each(|field| _ = hash.remove(field)),
        Lifetime::Keep => pairs.iter().for_each(|[field, value]| _ = hash.update(field, value, limits)),
        Lifetime::Persist => pairs.iter().for_each(|[field, value]| _ = hash.set(field, value, limits)),
        Lifetime::Until(expiry) => hash.set_all_expiring(pairs, expiry, limits),
    })?;
    let keeps_expiry = matches!(lifetime, Lifetime::Keep)
        && entry.collection::<Hash>()?.is_some_and(|hash| fields().any(|field| hash.expiry(field).is_some()));
    let count = words.len() / 2;
    let is_emptied = entry.commit(count as u64);
    cx.notify_fields("hset", name, fields());
    match lifetime {
        _ if deletes => report_expired(cx, name, &fields().collect::<Vec<_>>(), is_emptied),
        // Replicas that do not know HSETEX stay connected as long as no field has an expiry.
        Lifetime::Keep if keeps_expiry => journal_fields(cx, &[b"HSETEX", name, b"KEEPTTL"], count, &words),
        Lifetime::Keep | Lifetime::Persist if cx.journals() => {
            cx.journal_as(&[&[&b"HSET"[..], name][..], &words[..]].concat())
        }
        Lifetime::Keep | Lifetime::Persist => {}
        Lifetime::Until(expiry) => {
            cx.notify_fields("hexpire", name, fields());
            let mut time = Digits::new();
            journal_fields(cx, &[b"HSETEX", name, b"PXAT", time.format(expiry.get()).as_bytes()], count, &words);
        }
    }
    Ok(())
}

const BY_FIELDS: &str = "O(N) in the number of fields named";
const FIELDS: &str = "key FIELDS numfields field [field ...]";

const HEXPIRE: CommandRow = CommandRow {
    name: "hexpire",
    arity: Arity::AtLeast(6),
    flags: Flags::WRITE.and(Flags::FAST),
    traits: &[],
    keys: Keys::At(1, Access::CHANGE),
    group: Group::Hash,
    since: "7.4.0",
    summary: "Sets how many seconds fields of a hash have to live.",
    complexity: BY_FIELDS,
    syntax: "key seconds [NX | XX | GT | LT] FIELDS numfields field [field ...]",
    run: Run::OnKeys(|cx, args| set_expiry(cx, args, Unit::Seconds, "hexpire")),
};

const HTTL: CommandRow = CommandRow {
    name: "httl",
    arity: Arity::AtLeast(5),
    flags: Flags::READONLY.and(Flags::FAST),
    traits: &[],
    keys: Keys::At(1, Access::READ),
    group: Group::Hash,
    since: "7.4.0",
    summary: "Returns how many seconds fields of a hash have to live.",
    complexity: BY_FIELDS,
    syntax: FIELDS,
    run: Run::OnKeys(|cx, args| reply_expiry(cx, args, Unit::Seconds)),
};

pub const COMMANDS: &[CommandRow] = &[
    HEXPIRE,
    CommandRow {
        name: "hpexpire",
        summary: "Sets how many milliseconds fields of a hash have to live.",
        syntax: "key milliseconds [NX | XX | GT | LT] FIELDS numfields field [field ...]",
        run: Run::OnKeys(|cx, args| set_expiry(cx, args, Unit::Millis, "hpexpire")),
        ..HEXPIRE
    },
    CommandRow {
        name: "hexpireat",
        summary: "Sets the Unix time in seconds at which fields of a hash expire.",
        syntax: "key unix-time-seconds [NX | XX | GT | LT] FIELDS numfields field [field ...]",
        run: Run::OnKeys(|cx, args| set_expiry(cx, args, Unit::UnixSeconds, "hexpireat")),
        ..HEXPIRE
    },
    CommandRow {
        name: "hpexpireat",
        flags: Flags::WRITE.and(Flags::FAST).and(Flags::BUNDLED),
        summary: "Sets the Unix time in milliseconds at which fields of a hash expire.",
        syntax: "key unix-time-milliseconds [NX | XX | GT | LT] FIELDS numfields field [field ...]",
        run: Run::OnKeys(|cx, args| set_expiry(cx, args, Unit::UnixMillis, "hpexpireat")),
        ..HEXPIRE
    },
    HTTL,
    CommandRow {
        name: "hpttl",
        summary: "Returns how many milliseconds fields of a hash have to live.",
        run: Run::OnKeys(|cx, args| reply_expiry(cx, args, Unit::Millis)),
        ..HTTL
    },
    CommandRow {
        name: "hexpiretime",
        summary: "Returns the Unix time in seconds at which fields of a hash expire.",
        run: Run::OnKeys(|cx, args| reply_expiry(cx, args, Unit::UnixSeconds)),
        ..HTTL
    },
    CommandRow {
        name: "hpexpiretime",
        summary: "Returns the Unix time in milliseconds at which fields of a hash expire.",
        run: Run::OnKeys(|cx, args| reply_expiry(cx, args, Unit::UnixMillis)),
        ..HTTL
    },
    CommandRow {
        name: "hpersist",
        arity: Arity::AtLeast(5),
        summary: "Removes the expiry of fields of a hash.",
        syntax: FIELDS,
        run: Run::OnKeys(hpersist),
        ..HEXPIRE
    },
    CommandRow {
        name: "hgetex",
        arity: Arity::AtLeast(5),
        keys: Keys::At(1, Access::CHANGE_AND_RETURN),
        since: "8.0.0",
        summary: "Returns the values of fields of a hash, and sets or removes their expiry.",
        syntax: "key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST] \
                 FIELDS numfields field [field ...]",
        run: Run::OnKeys(hgetex),
        ..HEXPIRE
    },
    CommandRow {
        name: "hsetex",
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::FAST),
        since: "8.0.0",
        summary: "Sets fields of a hash and their expiry.",
        syntax: "key [NX | XX] [FNX | FXX] [EX seconds | PX milliseconds | EXAT unix-time-seconds | \
                 PXAT unix-time-milliseconds | KEEPTTL] FIELDS numfields field value [field value ...]",
        run: Run::OnKeys(hsetex),
        ..HEXPIRE
    },
    CommandRow {
        name: "hgetdel",
        arity: Arity::AtLeast(5),
        keys: Keys::At(1, Access::TAKE),
        since: "8.0.0",
        summary: "Returns the values of fields of a hash, and removes the fields.",
        syntax: FIELDS,
        run: Run::OnKeys(hgetdel),
        ..HEXPIRE
    },
];
