//! The commands that read an index: queries, FT.CURSOR, FT.EXPLAIN and FT.INFO.
//!
//! A replica in a cluster has its primary answer, so that a client finds what it has written. After READONLY it answers
//! itself, with its own copy of the shard.

use super::{SearchCall, default_timeout_ms, local};
use crate::acl::KeyUse;
use crate::base::clock::monotonic_us;
use crate::engine::arguments::is_word;
use crate::engine::context::FirstContext;
use crate::engine::error::CommandError;
use crate::engine::memory::Use;
use crate::engine::search;
use crate::engine::spec::CommandResult;
use crate::engine::table::table;
use crate::resp::{Args, Reply, ReplyBuffer};
use crate::search::catalog::{Catalog, Listed, Version};
use crate::search::error::SearchResult;
use crate::search::job::{Described, Job};
use crate::search::plan::{Output, QueryCommand, Request};
use crate::search::query::explain;
use crate::search::words::{Words, unknown_option};

/// The commands of this file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Query(QueryCommand),
    Cursor,
    /// As one text, or as a list of lines.
    Explain {
        has_lines: bool,
    },
    Info,
}

impl Kind {
    /// The command with this name, which may have been renamed.
    pub fn of(name: &[u8]) -> Option<Kind> {
        Some(match table().find_recorded(name, None)?.spec().name {
            "ft.search" => Kind::Query(QueryCommand::Search),
            "ft.aggregate" => Kind::Query(QueryCommand::Aggregate),
            "ft.hybrid" => Kind::Query(QueryCommand::Hybrid),
            "ft.profile" => Kind::Query(QueryCommand::Profile),
            "ft.tagvals" => Kind::Query(QueryCommand::TagValues),
            "ft.spellcheck" => Kind::Query(QueryCommand::SpellCheck),
            name @ ("ft.explain" | "ft.explaincli") => Kind::Explain { has_lines: name == "ft.explaincli" },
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
    let now_ms = cx.core.time.clock.monotonic_us() / 1000;
    let own = &cx.core.node().search;
    let created_ms = own.catalog.find(name).ok().map(|listed| listed.version.time_ms);
    let is_known = created_ms.is_some();
    if cx.core.view.cluster.enabled && cx.core.view.replication.role.is_replica() {
        // After an earlier attempt, the catalog of this replica was behind.
        let is_answered_here = is_known
            && match kind {
                // The cursor may be from the time when this node was the primary.
                Kind::Cursor => has_cursor(cx, call),
                _ => super::may_read_replica(cx) && call.attempt.earlier_count == 0,
            };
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
    let mut timeout_ms = default_timeout_ms(&cx.core);
    let version = listed.id;
    let mut subject = call.subject(cx, version);
    let job = match kind {
        Kind::Query(command) => {
            let request = match parse(call, command, &own.catalog, listed) {
                Ok(request) => request,
                // Another shard may have added a field a moment ago.
                Err(error) => return call.exchange_first(cx).and(Err(error.into())),
            };
            if matches!(request.output, Output::Aggregate { cursor: Some(_), .. }) {
                own.cursors.check_room(cx.core.memory.work.limit_bytes(Use::All))?;
                // Shards read the command again for each page, and an alias may name another index by then.
                let words = [&call.args[0], listed.name].into_iter().chain(call.args.iter().skip(2));
                subject.cluster.iter_mut().for_each(|cluster| cluster.command = words.clone().collect());
            }
            timeout_ms = request.timeout_ms.or(timeout_ms);
            if call.attempt.earlier_count == 0 {
                cx.core.node_mut().search.uses.entry(version).or_default().of_dialect(request.dialect).increment();
            }
            local::offer(&mut cx.core, cx.caller.client.core, name, command, &request);
            Job::query(subject, request, cursor_id)
        }
        Kind::Explain { has_lines } => {
            let request = parse(call, QueryCommand::Search, &own.catalog, listed)?;
            Job::ready(explanation(&explain(&request.plans[0].query, listed.definition), has_lines, call))
        }
        Kind::Info => {
            let described = Described {
                name: listed.name.into(),
                definition: listed.definition.clone(),
                uses: own.uses.get(&version).cloned().unwrap_or_default(),
                cursors_count: own.cursors.count(None),
                own_cursors_count: own.cursors.count(Some(version)),
            };
            Job::info(subject, described)
        }
        Kind::Cursor => return use_cursor(cx, call, version, now_ms),
    };
    call.run(cx, job, timeout_ms).map(drop)
}

/// Reads the arguments behind the name of the index.
pub(super) fn parse(
    call: &SearchCall<'_>,
    command: QueryCommand,
    catalog: &Catalog,
    index: Listed<'_>,
) -> SearchResult<Request> {
    let begun_us = (command == QueryCommand::Profile).then(monotonic_us);
    let words = Words(call.args.skip(2));
    let mut request = Request::parse(command, words, index.definition, call.defaults, catalog.vocabulary(index.name))?;
    request.profile.iter_mut().zip(begun_us).for_each(|(profile, begun_us)| profile.start(monotonic_us, begun_us));
    Ok(request)
}

fn explanation(text: &str, has_lines: bool, call: &SearchCall<'_>) -> ReplyBuffer {
    let mut buffer = ReplyBuffer::new();
    let mut reply = Reply::new(&mut buffer, call.resp);
    if has_lines {
        reply.array(text.split('\n').count());
        text.split('\n').for_each(|line| reply.simple(&line.replace('\r', " ")));
    } else {
        reply.bulk(text.as_bytes());
    }
    buffer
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
    let Some(cursor) = cursors.get(id as u64, index, now_ms) else {
        return Err(CommandError::text_static(if deletes { "Cursor does not exist" } else { "Cursor not found" }));
    };
    if !deletes {
        count.into_iter().for_each(|count| cursor.page_count.set(count));
        let job = Job::read_cursor(call.subject(cx, index), cursor);
        return call.run(cx, job, default_timeout_ms(&cx.core)).map(drop);
    }
    cursors.close(id as u64);
    let mut reply = ReplyBuffer::new();
    Reply::new(&mut reply, call.resp).ok();
    cx.reply.append(&mut if call.is_forwarded { search::wrapped(Ok(reply)) } else { reply });
    Ok(())
}
