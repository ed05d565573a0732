//! XNACK: a consumer gives pending entries back. They stay pending without a consumer, and are the first to be claimed.

use super::{ids, no_key_or_group};
use crate::base::number::parse_i64;
use crate::engine::arguments::{integer, is_word};
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::stream::{Stream, StreamId};
use crate::resp::Args;

/// What becomes of an entry's count of deliveries.
#[derive(Clone, Copy)]
enum Deliveries {
    /// SILENT: the last delivery does not count.
    OneLess,
    /// FAIL.
    Unchanged,
    /// FATAL, or RETRYCOUNT.
    Set(i64),
}

struct Options {
    deliveries: Deliveries,
    /// Also release entries of the stream that are not pending.
    force: bool,
    ids: Vec<StreamId>,
}

impl Options {
    fn parse(args: &Args<'_>) -> Result<Options, CommandError> {
        let refuse = CommandError::text_static;
        let mut deliveries = match &args[3] {
            mode if is_word(mode, "SILENT") => Deliveries::OneLess,
            mode if is_word(mode, "FAIL") => Deliveries::Unchanged,
            mode if is_word(mode, "FATAL") => Deliveries::Set(i64::MAX),
            _ => return Err(refuse("ERR mode must be SILENT, FAIL, or FATAL")),
        };
        let (mut force, mut places, mut at) = (false, None, 4);
        while let Some(option) = args.get(at) {
            match args.get(at + 1) {
                _ if is_word(option, "FORCE") => force = true,
                Some(count) if is_word(option, "IDS") => {
                    let count = parse_i64(count).filter(|count| (1..=i64::from(i32::MAX)).contains(count));
                    let count = count.ok_or(refuse("ERR numids must be a positive integer"))? as usize;
                    if count > args.len() - at - 2 {
                        return Err(refuse("ERR number of IDs doesn't match numids"));
                    }
                    places = Some(at + 2..at + 2 + count);
                    at += 1 + count;
                }
                Some(count) if is_word(option, "RETRYCOUNT") => {
                    deliveries = match integer(count)? {
                        count @ 0.. => Deliveries::Set(count),
                        _ => return Err(refuse("ERR Invalid RETRYCOUNT value, must be >= 0")),
                    };
                    at += 1;
                }
                _ => return Err(CommandError::quoting("ERR Unrecognized XNACK option '", option, "'")),
            }
            at += 1;
        }
        let places = places.ok_or(refuse("ERR syntax error, expected IDS keyword"))?;
        let ids = places.map(|at| ids::strict(&args[at], 0)).collect::<Result<_, _>>()?;
        Ok(Options { deliveries, force, ids })
    }
}

/// XNACK key group SILENT | FAIL | FATAL IDS count id [id ...] [RETRYCOUNT count] [FORCE]: how many were released.
fn xnack(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (db, key) = (cx.db(), cx.key(&args[1]));
    let mut entry = cx.keyspace.write(db, key);
    let missing = || no_key_or_group(&args[1], &args[2]);
    let Stream { log, groups } = entry.collection_mut::<Stream>()?.ok_or_else(missing)?;
    let group = groups.get_mut(&args[2]).ok_or_else(missing)?;
    let options = Options::parse(args)?;
    let mut released = 0;
    for id in options.ids {
        let before = match group.pending().get(&id) {
            Some(pending) => pending.deliveries,
            None if options.force && log.get(id).is_some() => 0,
            None => continue,
        };
        let deliveries = match options.deliveries {
            Deliveries::OneLess => before.saturating_sub(1).max(0),
            Deliveries::Unchanged => before,
            Deliveries::Set(count) => count,
        };
        group.release(id, deliveries);
        released += 1;
    }
    entry.commit_aside(released);
    if released > 0 {
        cx.wake_waiters(key.bytes);
    }
    cx.reply.integer(released.cast_signed());
    Ok(())
}

pub const COMMANDS: &[CommandRow] = &[CommandRow {
    name: "xnack",
    arity: Arity::AtLeast(7),
    flags: Flags::WRITE.and(Flags::FAST),
    traits: &[],
    keys: Keys::At(1, Access::CHANGE),
    group: Group::Stream,
    since: "8.8.0",
    summary: "Gives pending entries back to their group, for any consumer to claim at once.",
    complexity: "O(log N) in the number of entries that wait in the group, for each entry",
    syntax: "key group <SILENT | FAIL | FATAL> IDS <numids id [id ...]> [RETRYCOUNT count] [FORCE]",
    run: Run::OnKeys(xnack),
}];
