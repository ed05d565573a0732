//! XGROUP: creating and removing consumer groups and consumers, and setting where a group has got to.

use super::ids;
use super::{SHRINK, no_group, now_ms};
use crate::commands::data::arguments::unknown_form;
use crate::config::NotifyFlags;
use crate::engine::arguments::{integer, is_word, text};
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group as Family, Keys, Trait};
use crate::keyspace::stream::{Group, Stream, StreamId};
use crate::resp::Args;

const NO_KEY: CommandError = CommandError::text_static(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to \
     create an empty stream automatically.",
);

/// What may stand behind the id.
#[derive(Default)]
struct Options {
    make_stream: bool,
    entries_read: Option<i64>,
    /// The index of the argument that has set `entries_read`.
    count_at: usize,
    /// Whether `entries_read` is less than that argument.
    is_lowered: bool,
}

impl Options {
    /// MKSTREAM, which only CREATE has, and ENTRIESREAD, which is -1 when the number is not known.
    fn parse(args: &Args<'_>, may_create: bool) -> Result<Options, CommandError> {
        let mut options = Options::default();
        let mut at = 5;
        while let Some(option) = args.get(at) {
            match args.get(at + 1) {
                _ if may_create && is_word(option, "MKSTREAM") => options.make_stream = true,
                Some(value) if is_word(option, "ENTRIESREAD") => {
                    options.entries_read = match integer(value)? {
                        -1 => None,
                        count @ 0.. => Some(count),
                        _ => {
                            return Err(CommandError::text_static("ERR value for ENTRIESREAD must be positive or -1"));
                        }
                    };
                    at += 1;
                    options.count_at = at;
                }
                _ => return Err(unknown_form(args, "XGROUP")),
            }
            at += 1;
        }
        Ok(options)
    }

    /// A group cannot have read more entries than its stream has ever had, so a client's count is lowered as in Redis 8.
    /// A replayed count stays, because Valkey and Redis 7 keep theirs.
    fn limit_count(&mut self, entries_added: u64, is_replayed: bool) {
        if !is_replayed && self.entries_read.is_some_and(|count| count.cast_unsigned() > entries_added) {
            (self.entries_read, self.is_lowered) = (Some(entries_added.cast_signed()), true);
        }
    }

    /// Records the request with the lowered count, if there is one.
    fn record(&self, cx: &mut DataContext<'_>, args: &Args<'_>) {
        if let Some(count) = self.entries_read.filter(|_| self.is_lowered) {
            cx.journal_with(args, &[(self.count_at, itoa::Buffer::new().format(count).as_bytes())]);
        }
    }
}

/// XGROUP CREATE key group id | $ [MKSTREAM] [ENTRIESREAD count].
fn create(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (mut options, is_replayed) = (Options::parse(args, true)?, !cx.has_strict_arguments());
    let (db, key) = (cx.db(), cx.key(&args[2]));
    let mut entry = cx.keyspace.write(db, key);
    let stream = entry.collection::<Stream>()?;
    if stream.is_none() && !options.make_stream {
        return Err(NO_KEY);
    }
    if args.len() > 8 {
        return Err(unknown_form(args, "XGROUP"));
    }
    let last_id = match text(&args[4]) {
        b"$" => stream.map_or(StreamId::MIN, |stream| stream.log.last_id()),
        _ => ids::strict(&args[4], 0)?,
    };
    if stream.is_some_and(|stream| stream.groups.get(&args[3]).is_some()) {
        return Err(CommandError::text_static("BUSYGROUP Consumer Group name already exists"));
    }
    options.limit_count(stream.map_or(0, |stream| stream.log.entries_added()), is_replayed);
    let group = Group::new(last_id, options.entries_read);
    let is_new = !entry.exists();
    entry.collection_or_new::<Stream>()?.groups.create(&args[3], group);
    if is_new {
        entry.commit(1);
    } else {
        entry.commit_aside(1);
    }
    options.record(cx, args);
    cx.reply.ok();
    cx.notify(NotifyFlags::STREAM, "xgroup-create", &args[2]);
    Ok(())
}

/// XGROUP SETID key group id | $ [ENTRIESREAD count].
fn setid(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (mut options, is_replayed) = (Options::parse(args, false)?, !cx.has_strict_arguments());
    let (db, key) = (cx.db(), cx.key(&args[2]));
    let mut entry = cx.keyspace.write(db, key);
    let Stream { log, groups } = entry.collection_mut::<Stream>()?.ok_or(NO_KEY)?;
    let group = groups.get_mut(&args[3]).ok_or_else(|| no_group(&args[2], &args[3]))?;
    if args.len() > 7 {
        return Err(unknown_form(args, "XGROUP"));
    }
    group.last_id = match text(&args[4]) {
        b"$" => log.last_id(),
        _ => ids::any(&args[4], 0)?,
    };
    options.limit_count(log.entries_added(), is_replayed);
    group.entries_read = options.entries_read;
    entry.commit_aside(1);
    options.record(cx, args);
    cx.reply.ok();
    cx.notify(NotifyFlags::STREAM, "xgroup-setid", &args[2]);
    Ok(())
}

/// XGROUP DESTROY key group: whether it was there. Clients that wait in it are told so.
fn destroy(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (db, key) = (cx.db(), cx.key(&args[2]));
    let mut entry = cx.keyspace.write(db, key);
    let group = entry.collection_mut::<Stream>()?.ok_or(NO_KEY)?.groups.remove(&args[3]);
    let destroyed = group.is_some();
    if let Some(group) = group {
        entry.commit_aside(1);
        cx.keyspace.dispose_group(group);
        cx.notify(NotifyFlags::STREAM, "xgroup-destroy", &args[2]);
        cx.wake_waiters(key.bytes);
    }
    cx.reply.integer(i64::from(destroyed));
    Ok(())
}

/// XGROUP CREATECONSUMER key group consumer: whether it was not there yet.
fn create_consumer(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let now_ms = now_ms(cx);
    let (db, key) = (cx.db(), cx.key(&args[2]));
    let mut entry = cx.keyspace.write(db, key);
    let groups = &mut entry.collection_mut::<Stream>()?.ok_or(NO_KEY)?.groups;
    let group = groups.get_mut(&args[3]).ok_or_else(|| no_group(&args[2], &args[3]))?;
    let (_, is_created) = group.consumer_or_new(&args[4], now_ms);
    if is_created {
        entry.commit_aside(1);
        cx.notify(NotifyFlags::STREAM, "xgroup-createconsumer", &args[2]);
    }
    cx.reply.integer(i64::from(is_created));
    Ok(())
}

/// XGROUP DELCONSUMER key group consumer: how many entries waited for it; they wait no longer.
fn delete_consumer(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (db, key) = (cx.db(), cx.key(&args[2]));
    let mut entry = cx.keyspace.write(db, key);
    let group = entry.collection::<Stream>()?.and_then(|stream| stream.groups.get(&args[3]));
    let pending_count = group.map_or(0, |group| group.pending_count_of(&args[4]));
    if !entry.has_undo_room(pending_count) {
        return Err(CommandError::Undone);
    }
    let groups = &mut entry.collection_mut::<Stream>()?.ok_or(NO_KEY)?.groups;
    let group = groups.get_mut(&args[3]).ok_or_else(|| no_group(&args[2], &args[3]))?;
    let (pending, remains) = group.remove_consumer(&args[4]).unzip();
    if let Some(remains) = remains {
        entry.commit_aside(1);
        cx.keyspace.dispose_group(remains);
        cx.notify(NotifyFlags::STREAM, "xgroup-delconsumer", &args[2]);
    }
    cx.reply.integer(pending.unwrap_or(0) as i64);
    Ok(())
}

/// XGROUP HELP.
fn help(cx: &mut DataContext<'_>, _: &Args<'_>) -> CommandResult {
    cx.help(
        "XGROUP",
        &[
            "CREATE <key> <groupname> <id|$> [option]",
            "    Create a new consumer group. Options are:",
            "    * MKSTREAM",
            "      Create the empty stream if it does not exist.",
            "    * ENTRIESREAD entries_read",
            "      Set the group's entries_read counter (internal use).",
            "CREATECONSUMER <key> <groupname> <consumer>",
            "    Create a new consumer in the specified group.",
            "DELCONSUMER <key> <groupname> <consumer>",
            "    Remove the specified consumer.",
            "DESTROY <key> <groupname>",
            "    Remove the specified group.",
            "SETID <key> <groupname> <id|$> [ENTRIESREAD entries_read]",
            "    Set the current group ID and entries_read counter.",
        ],
    );
    Ok(())
}

const XGROUP: CommandRow = CommandRow {
    name: "xgroup",
    arity: Arity::AtLeast(2),
    flags: Flags::NONE,
    traits: &[],
    keys: Keys::None,
    group: Family::Stream,
    since: "5.0.0",
    summary: "Consumer groups.",
    complexity: "Depends on the sub-command",
    syntax: "",
    run: Run::Container,
};

pub const COMMANDS: &[CommandRow] = &[
    XGROUP,
    CommandRow {
        name: "xgroup|create",
        arity: Arity::AtLeast(5),
        flags: Flags::WRITE.and(Flags::DENYOOM),
        keys: Keys::At(2, Access::INSERT),
        summary: "Creates a consumer group.",
        complexity: "O(1)",
        syntax: "key group <id | $> [MKSTREAM] [ENTRIESREAD entries-read]",
        run: Run::OnKeys(create),
        ..XGROUP
    },
    CommandRow {
        name: "xgroup|createconsumer",
        arity: Arity::Exactly(5),
        flags: Flags::WRITE.and(Flags::DENYOOM),
        keys: Keys::At(2, Access::INSERT),
        since: "6.2.0",
        summary: "Creates a consumer in a group.",
        complexity: "O(1)",
        syntax: "key group consumer",
        run: Run::OnKeys(create_consumer),
        ..XGROUP
    },
    CommandRow {
        name: "xgroup|delconsumer",
        traits: &[Trait::ChangesAnyElements],
        arity: Arity::Exactly(5),
        flags: Flags::WRITE,
        keys: Keys::At(2, SHRINK),
        summary: "Removes a consumer from its group, with all that waits for it.",
        complexity: "O(N) in the number of entries that wait for the consumer",
        syntax: "key group consumer",
        run: Run::OnKeys(delete_consumer),
        ..XGROUP
    },
    CommandRow {
        name: "xgroup|destroy",
        arity: Arity::Exactly(4),
        flags: Flags::WRITE,
        keys: Keys::At(2, SHRINK),
        summary: "Removes a consumer group.",
        complexity: "O(N) in the number of entries that wait in the group",
        syntax: "key group",
        run: Run::OnKeys(destroy),
        ..XGROUP
    },
    CommandRow {
        name: "xgroup|help",
        arity: Arity::Exactly(2),
        flags: Flags::LOADING.and(Flags::STALE),
        summary: "Lists the sub-commands.",
        complexity: "O(1)",
        run: Run::Anywhere(help),
        ..XGROUP
    },
    CommandRow {
        name: "xgroup|setid",
        arity: Arity::AtLeast(5),
        flags: Flags::WRITE,
        keys: Keys::At(2, Access::CHANGE),
        summary: "Sets the last entry that a group was given.",
        complexity: "O(1)",
        syntax: "key group <id | $> [ENTRIESREAD entries-read]",
        run: Run::OnKeys(setid),
        ..XGROUP
    },
];
