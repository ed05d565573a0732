//! Streams: a file for each of what one does with them. `append` adds, trims and deletes, `ranges` and `read` give entries out,
//! `groups` has XGROUP, `pending` and `claim` work on what groups have not acknowledged, `info` has XINFO; `ids` and `trim`
//! read arguments, `recorded` is what the journal is told of groups. `references` removes entries with regard to
//! groups, `release` has XNACK, and `idempotent` the commands about idempotent ids.

pub mod append;
pub mod claim;
pub mod groups;
pub mod idempotent;
mod ids;
pub mod info;
pub mod pending;
pub mod ranges;
pub mod read;
mod recorded;
pub mod references;
pub mod release;
mod trim;

use crate::commands::data::elements::reply_element;
use crate::engine::arguments::text;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::spec::{Access, CommandResult};
use crate::keyspace::stream::{Entry, IdText, StreamId};
use crate::resp::{Args, Reply};

/// What commands do with a key whose stream they only make smaller.
const SHRINK: Access = Access::REMOVE_SOME;

fn reply_id(reply: &mut Reply<'_>, id: StreamId) {
    reply.bulk(id.format(&mut IdText::new()));
}

/// Id, and names and values in turn.
fn reply_entry(reply: &mut Reply<'_>, entry: &Entry<'_>) {
    reply.array(2);
    reply_id_and_fields(reply, entry);
}

/// The two elements of an entry's array.
fn reply_id_and_fields(reply: &mut Reply<'_>, entry: &Entry<'_>) {
    reply_id(reply, entry.id());
    let fields = entry.fields();
    reply.array(2 * fields.len());
    for (name, value) in fields {
        reply_element(reply, name);
        reply_element(reply, value);
    }
}

/// The entries, at most `count` of them (0: all); how many they were.
fn reply_entries<'a>(reply: &mut Reply<'_>, entries: impl Iterator<Item = Entry<'a>>, count: u64) -> usize {
    let array = reply.begin_array();
    let mut replied = 0;
    for entry in entries.take(at_most(count)) {
        reply_entry(reply, &entry);
        replied += 1;
        if reply.is_cut_off() {
            break;
        }
    }
    reply.finish(array, replied);
    replied
}

/// A count as a limit: 0 is none.
fn at_most(count: u64) -> usize {
    if count == 0 { usize::MAX } else { usize::try_from(count).unwrap_or(usize::MAX) }
}

/// An integer, or null where nothing is known.
fn reply_known(reply: &mut Reply<'_>, number: Option<i64>) {
    match number {
        Some(number) => reply.integer(number),
        None => reply.null(),
    }
}

/// An error text with two arguments of the call in it, each up to its first NUL.
fn quoting_two(before: &str, first: &[u8], between: &str, second: &[u8], after: &str) -> CommandError {
    let parts = [before.as_bytes(), text(first), between.as_bytes(), text(second), after.as_bytes()];
    CommandError::Text(parts.concat().into())
}

/// The key or its group is not there.
fn no_key_or_group(key: &[u8], group: &[u8]) -> CommandError {
    quoting_two("NOGROUP No such key '", key, "' or consumer group '", group, "'")
}

/// As [`no_key_or_group`], for XREADGROUP.
fn no_group_to_read(key: &[u8], group: &[u8]) -> CommandError {
    let after = "' in XREADGROUP with GROUP option";
    quoting_two("NOGROUP No such key '", key, "' or consumer group '", group, after)
}

/// The key has no such group.
fn no_group(key: &[u8], group: &[u8]) -> CommandError {
    quoting_two("NOGROUP No such consumer group '", group, "' for key name '", key, "'")
}

/// Milliseconds since the unix epoch, the same throughout a call.
fn now_ms(cx: &DataContext<'_>) -> i64 {
    cx.keyspace.now().get()
}

/// Runs a handler that uses the write door where Redis reads before it changes: it counts as a reader all the same, whatever
/// becomes of it. The handler says whether the key was there.
fn counting_lookup(
    cx: &mut DataContext<'_>,
    args: &Args<'_>,
    handler: fn(&mut DataContext<'_>, &Args<'_>, &mut bool) -> CommandResult,
) -> CommandResult {
    let mut found = false;
    let result = handler(cx, args, &mut found);
    let key = cx.key(&args[1]);
    cx.keyspace.count_read(cx.db(), key, found);
    result
}
