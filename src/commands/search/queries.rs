//! FT.SEARCH, FT.AGGREGATE, FT.HYBRID, FT.CURSOR and FT.INFO.
//!
//! A replica in a cluster has its primary answer, so that a client finds what it has written. After READONLY it answers
//! itself, with its own copy of the shard.

use super::{SearchCall, default_timeout_ms};
use crate::acl::KeyUse;
use crate::engine::arguments::is_word;
use crate::engine::context::FirstContext;
use crate::engine::error::CommandError;
use crate::engine::search;
use crate::engine::spec::CommandResult;
use crate::engine::table::table;
use crate::resp::{Args, Reply, ReplyBuffer};
use crate::search::catalog::Version;
use crate::search::error::SearchResult;
use crate::search::job::{Described, Job};
use crate::search::plan::{Output, QueryCommand, Request};
use crate::search::schema::Definition;
use crate::search::words::{Words, unknown_option};

/// The commands of this file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Query(QueryCommand),
    Cursor,
    Info,
}

impl Kind {
    /// The command with this name, which may have been renamed.
    pub fn of(name: &[u8]) -> Option<Kind> {
        Some(match table().find_recorded(name, None)?.spec().name {
            "ft.search" => Kind::Query(QueryCommand::Search),
            "ft.aggregate" => Kind::Query(QueryCommand::Aggregate),
            "ft.hybrid" => Kind::Query(QueryCommand::Hybrid),
            "ft.cursor" => Kind::Cursor,
            "ft.info" => Kind::Info,
            _ => return None,
        })
    }
}

/// The handler of all these commands.
pub fn run(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let call = SearchCall::new(cx, args);
    run_for(cx, &call, Kind::of(&args[0]).expect("only these rows have this handler"))
}

/// Runs a command whose number of arguments has been checked.
pub(super) fn run_for(cx: &mut FirstContext<'_>, call: &SearchCall<'_>, kind: Kind) -> CommandResult {
    let name = &call.args[if kind == Kind::Cursor { 2 } else { 1 }];
    let now_ms = cx.core.clock.monotonic_us() / 1000;
    let own = &cx.core.node().search;
    let created_ms = own.catalog.find(name).ok().map(|listed| listed.version.time_ms);
    let is_known = created_ms.is_some();
    if cx.core.cluster.enabled && cx.core.replication.role.is_replica() {
        // After an earlier attempt, the catalog of this replica was behind.
        let is_answered_here = cx.caller.routing.is_readonly()
            && is_known
            && call.attempt.earlier_count == 0
            && (kind != Kind::Cursor || has_cursor(cx, call));
        if call.is_forwarded {
            return Err(CommandError::text_static("TRYAGAIN The primary of this shard has changed"));
        } else if !is_answered_here {
            let job = Job::forward(call.for_cluster(cx));
            return call.run(cx, job, None).map(drop);
        }
    } else if !is_known || created_ms <= own.flushed_until_ms(now_ms) {
        // The index may be new, or all shards may have been flushed since its creation.
        call.exchange_first(cx)?;
    }
    let cursor_id = 1 + (cx.core.random.next_u64() >> 11);
    call.check_rights(cx, name, KeyUse::READ)?;
    let own = &cx.core.node().search;
    let listed = own.catalog.find(name)?;
    let mut timeout_ms = default_timeout_ms(cx);
    let job = match kind {
        Kind::Query(command) => {
            let request = match parse(call, command, listed.definition) {
                Ok(request) => request,
                // Another shard may have added a field a moment ago.
                Err(error) => return call.exchange_first(cx).and(Err(error.into())),
            };
            if matches!(request.output, Output::Aggregate { cursor: Some(_), .. }) {
                own.cursors.check_room()?;
            }
            timeout_ms = request.timeout_ms.or(timeout_ms);
            Job::query(call.subject(cx, listed.version), request, cursor_id)
        }
        Kind::Info => {
            let described = Described {
                name: listed.name.into(),
                definition: listed.definition.clone(),
                cursors_count: own.cursors.count(None),
                own_cursors_count: own.cursors.count(Some(listed.version)),
            };
            Job::info(call.subject(cx, listed.version), described)
        }
        Kind::Cursor => return use_cursor(cx, call, listed.version, now_ms),
    };
    call.run(cx, job, timeout_ms).map(drop)
}

/// Reads the arguments behind the name of the index.
pub(super) fn parse(call: &SearchCall<'_>, command: QueryCommand, definition: &Definition) -> SearchResult<Request> {
    Request::parse(command, Words(call.args.skip(2)), definition, call.defaults)
}

fn has_cursor(cx: &FirstContext<'_>, call: &SearchCall<'_>) -> bool {
    Words(call.args.skip(3)).unsigned("").is_ok_and(|id| cx.core.node().search.cursors.contains(id as u64))
}

/// FT.CURSOR READ | DEL index cursor [COUNT count].
fn use_cursor(cx: &mut FirstContext<'_>, call: &SearchCall<'_>, index: Version, now_ms: u64) -> CommandResult {
    let deletes = is_word(&call.args[1], "DEL");
    if !deletes && !is_word(&call.args[1], "READ") {
        return Err(unknown_option(&call.args[1], &["GC", "PROFILE"]).into());
    }
    let mut words = Words(call.args.skip(3));
    let id = words.unsigned("").map_err(|_| CommandError::text_static("Bad cursor ID"))?;
    let count = words.take("COUNT").then(|| words.unsigned("COUNT")).transpose()?.filter(|count| *count > 0);
    if let Some(option) = words.next_word() {
        return Err(unknown_option(option, &[]).into());
    }
    if !deletes {
        search::check_place(&cx.core)?;
    }
    let cursors = &mut cx.core.node_mut().search.cursors;
    let Some(cursor) = cursors.take(id as u64, index, now_ms) else {
        return Err(CommandError::text_static(if deletes { "Cursor does not exist" } else { "Cursor not found" }));
    };
    if !deletes {
        return call.run(cx, Job::read_cursor(cursor, count, call.resp), None).map(drop);
    }
    cursors.discard(*cursor);
    let mut reply = ReplyBuffer::new();
    Reply::new(&mut reply, call.resp).ok();
    cx.reply.append(&mut if call.is_forwarded { search::wrapped(Ok(reply)) } else { reply });
    Ok(())
}
