//! Bloom and cuckoo filters, count-min and top-k sketches, and t-digests: what their commands share.
//!
//! A command that creates a filter from the settings records the `RESERVE` that does the same, because replicas and later
//! starts may have other settings.

pub mod bloom;
pub mod count_min;
pub mod cuckoo;
pub mod t_digest;
pub mod top_k;

use crate::base::number::parse_i64;
use crate::commands::data::arguments::position;
use crate::config::NotifyFlags;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::Collection;
use crate::keyspace::modules::{Dumped, FilterError, HasRoom};
use crate::resp::{Args, Reply};

const NOT_FOUND: CommandError = CommandError::text_static("ERR not found");
const EXISTS: CommandError = CommandError::text_static("ERR item exists");
const NO_MEMORY: CommandError = CommandError::text_static("ERR Insufficient memory to create filter");

const READS: CommandRow = CommandRow {
    name: "",
    arity: Arity::Exactly(3),
    flags: Flags::READONLY.and(Flags::MODULE).and(Flags::FAST),
    traits: &[],
    keys: Keys::At(1, Access::READ),
    group: Group::Module,
    since: "1.0.0",
    summary: "",
    complexity: "O(1)",
    syntax: "key item",
    run: Run::Container,
};

const WRITES: CommandRow = CommandRow {
    flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::MODULE).and(Flags::FAST),
    keys: Keys::At(1, Access::CHANGE_AND_RETURN),
    ..READS
};

/// The flags of a write whose time depends on the size of the filter.
const SLOW_WRITE: Flags = Flags::WRITE.and(Flags::DENYOOM).and(Flags::MODULE);

const fn error(text: &'static str) -> CommandError {
    CommandError::text_static(text)
}

fn wrong_arity(args: &Args<'_>) -> CommandError {
    CommandError::WrongArity(String::from_utf8_lossy(&args[0]).to_lowercase().into())
}

/// The integer at an index, which must be there.
fn integer_at(args: &Args<'_>, index: usize, invalid: &'static str) -> Result<i64, CommandError> {
    parse_i64(args.get(index).ok_or_else(|| wrong_arity(args))?).ok_or(error(invalid))
}

/// The value of the command's key, which must exist, and the reply.
fn existing<'c, 'r, T: Collection>(
    cx: &'c mut DataContext<'r>,
    args: &Args<'_>,
    missing: CommandError,
) -> Result<(&'c T, &'c mut Reply<'r>), CommandError> {
    let (db, key) = (cx.db(), cx.key(&args[1]));
    Ok((cx.keyspace.read_as(db, key)?.ok_or(missing)?, &mut cx.reply))
}

/// The same for a command to which any other value is a filter without items.
fn if_any<'c, 'r, T: Collection>(cx: &'c mut DataContext<'r>, args: &Args<'_>) -> (Option<&'c T>, &'c mut Reply<'r>) {
    let (db, key) = (cx.db(), cx.key(&args[1]));
    (cx.keyspace.read_as(db, key).ok().flatten(), &mut cx.reply)
}

/// Whether the command's key exists.
fn is_taken<T: Collection>(cx: &mut DataContext<'_>, args: &Args<'_>) -> Result<bool, CommandError> {
    let (db, key) = (cx.db(), cx.key(&args[1]));
    Ok(cx.keyspace.write(db, key).collection::<T>()?.is_some())
}

/// Stores a new value at the command's key, which does not exist.
fn create<T: Collection>(
    cx: &mut DataContext<'_>,
    args: &Args<'_>,
    make: impl FnOnce(HasRoom<'_>) -> Result<T, FilterError>,
) -> Result<(), FilterError> {
    let (db, key) = (cx.db(), cx.key(&args[1]));
    let (keyspace, mut room) = cx.keyspace_with_room();
    keyspace.write(db, key).set_collection(make(&mut |bytes| room.has(bytes))?);
    Ok(())
}

/// Lets `change` edit the value of the command's key. It returns its result, and whether it has changed anything. `None`
/// if the key does not exist.
fn edit<T: Collection, R>(
    cx: &mut DataContext<'_>,
    args: &Args<'_>,
    event: &'static str,
    change: impl FnOnce(&mut T, HasRoom<'_>) -> (R, bool),
) -> Result<Option<R>, CommandError> {
    let (db, key) = (cx.db(), cx.key(&args[1]));
    let (keyspace, mut room) = cx.keyspace_with_room();
    let mut entry = keyspace.write(db, key);
    let Some(value) = entry.collection_mut()? else { return Ok(None) };
    let (result, is_changed) = change(value, &mut |bytes| room.has(bytes));
    if is_changed {
        entry.commit(1);
        cx.notify(NotifyFlags::MODULE, event, key.bytes);
    }
    Ok(Some(result))
}

/// Records `command key` with these further words.
fn journal<'w>(cx: &mut DataContext<'_>, command: &'w [u8], key: &'w [u8], words: impl IntoIterator<Item = &'w [u8]>) {
    if cx.journals() {
        cx.journal_as(&[command, key].into_iter().chain(words).collect::<Vec<_>>());
    }
}

/// Replies to EXISTS, or with `is_list` to MEXISTS.
fn reply_contained(
    reply: &mut Reply<'_>,
    args: &Args<'_>,
    is_list: bool,
    contains: impl Fn(&[u8]) -> bool,
) -> CommandResult {
    if is_list {
        reply.array(args.len() - 2);
    }
    args.iter().skip(2).for_each(|item| reply.boolean(contains(item)));
    Ok(())
}

/// Replies to INFO. `None` is a null.
fn reply_facts(reply: &mut Reply<'_>, facts: &[(&str, Option<u64>)]) -> CommandResult {
    reply.map(facts.len());
    for (name, value) in facts {
        reply.simple(name);
        reply_count(reply, *value);
    }
    Ok(())
}

fn reply_count(reply: &mut Reply<'_>, count: Option<u64>) {
    match count {
        Some(count) => reply.integer(count.cast_signed()),
        None => reply.null(),
    }
}

/// The next iterator and the bytes for SCANDUMP, or `None` at the end.
fn next_chunk(filter: &impl Dumped, iterator: i64) -> Option<(i64, Vec<u8>)> {
    filter.chunk(usize::try_from(iterator).ok()?).map(|(next, chunk)| (next as i64, chunk))
}

/// On a replica or in a file, an item that finds no memory must fail the whole command. Otherwise it would be lost unseen.
fn check_replayed(cx: &DataContext<'_>, error: Option<FilterError>) -> CommandResult {
    if error == Some(FilterError::NoMemory) && !cx.has_work_limits() { Err(CommandError::OutOfMemory) } else { Ok(()) }
}

/// The offset of a chunk that SCANDUMP has returned with this iterator.
fn chunk_offset(iterator: i64, chunk: &[u8]) -> Option<usize> {
    usize::try_from(iterator).ok()?.checked_sub(chunk.len() + 1)
}
