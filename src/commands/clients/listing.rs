//! CLIENT LIST, and the line that describes a client there and in CLIENT INFO.
//!
//! The figures of a connection's buffers are what the runtime last reported.

use super::filter::{Filter, Purpose};
use crate::base::clock::MonotonicMillis;
use crate::base::core_id::CoreId;
use crate::engine::client::Client;
use crate::engine::context::Context;
use crate::engine::core::Core;
use crate::engine::error::CommandError;
use crate::engine::spec::{CommandResult, Part};
use crate::engine::tracking;
use crate::resp::{Args, RespVersion};

/// A connection's receive buffer, as Redis counts a new one: what LIST calls free of it for the client that asks.
const QUERY_BUFFER_BYTES: usize = 16 * 1024;
/// Up to here what waits to be sent counts as lying in the client's own buffer, beyond it as a list of replies.
const OWN_OUTPUT_BYTES: usize = 16 * 1024;

fn filter<'a>(core: &Core, args: &Args<'a>) -> Result<Filter<'a>, CommandError> {
    Filter::parse(args, Purpose::List, &core.view.accounts, core.view.config.databases_count())
}

/// A core's lines with the numbers of their clients.
type Lines = Vec<(u64, Vec<u8>)>;

pub(super) fn list_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    let core = &*cx.core;
    let (filter, now, own) = (filter(core, args)?, core.time.clock.monotonic(), cx.caller.client.id);
    let mut lines = Lines::new();
    for (_, client) in core.clients.iter().filter(|(_, client)| !client.is_gone() && filter.matches(client, own, now)) {
        let mut line = Vec::with_capacity(512);
        let (user, request) = (&core.view.accounts.get(client.user).name, (client.id == own).then_some(args));
        describe(client, core.view.id, user, now, request, &mut line);
        lines.push((client.id, line));
    }
    Ok(Part::new(lines))
}

/// In the order of their coming, or in the order in which ID names them.
pub(super) fn list_merge(cx: &mut Context<'_>, args: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    let mut lines: Lines = parts.into_iter().flat_map(|part| part.take::<Lines>()).collect();
    lines.sort_unstable_by_key(|(id, _)| *id);
    let mut text = Vec::new();
    if let Some(ids) = filter(cx.core, args)?.ids() {
        for id in ids {
            if let Ok(at) = lines.binary_search_by_key(id, |(id, _)| *id as i64) {
                text.extend_from_slice(&lines[at].1);
            }
        }
    } else {
        lines.iter().for_each(|(_, line)| text.extend_from_slice(line));
    }
    cx.reply.verbatim("txt", &text);
    Ok(())
}

/// Writes a client's line. `request`: the arguments of the request that asks, when it is the client's own.
pub fn describe(
    client: &Client,
    core: CoreId,
    user: &[u8],
    now: MonotonicMillis,
    request: Option<&Args<'_>>,
    out: &mut Vec<u8>,
) {
    let mut digits = itoa::Buffer::new();
    let mut field = |name: &str, value: &[u8]| {
        if !out.is_empty() {
            out.push(b' ');
        }
        out.extend_from_slice(name.as_bytes());
        out.push(b'=');
        out.extend_from_slice(value);
    };
    field("id", digits.format(client.id).as_bytes());
    field("addr", client.peer.to_string().as_bytes());
    field("laddr", client.local.to_string().as_bytes());
    field("fd", digits.format(client.descriptor).as_bytes());
    field("name", &client.name);
    field("age", digits.format(now.seconds() - client.created.seconds()).as_bytes());
    field("idle", digits.format(now.seconds() - client.last_interaction.seconds()).as_bytes());
    field("flags", client.flags_text().as_bytes());
    field("db", digits.format(client.db).as_bytes());
    for (name, count) in ["sub", "psub", "ssub"].into_iter().zip(client.subscriptions) {
        field(name, digits.format(count).as_bytes());
    }
    let queued = client.transaction.as_ref().map_or(-1, |transaction| transaction.queue.len() as i64);
    field("multi", digits.format(queued).as_bytes());
    field("watch", digits.format(client.watched_keys.count()).as_bytes());
    for (name, value) in sizes(client, request) {
        field(name, digits.format(value).as_bytes());
    }
    field("events", if client.traffic.output_bytes > 0 { b"rw" } else { b"r" });
    field("cmd", client.last_command.map_or("NULL", |row| row.name).as_bytes());
    field("user", user);
    field("redir", digits.format(tracking::redirection(client)).as_bytes());
    field("resp", if client.resp == RespVersion::V3 { b"3" } else { b"2" });
    field("lib-name", &client.library_name);
    field("lib-ver", &client.library_version);
    // These come last, so that a line begins with the fields that Redis 8 and Valkey 9 both have.
    field("capa", client.capabilities_text().as_bytes());
    let traffic = &client.traffic;
    for (name, value) in [
        ("omem-shared", traffic.shared_output_bytes as u64),
        ("omem-unshared", unshared_list_bytes(client) as u64),
        ("io-thread", core.index() as u64),
        ("tot-net-in", traffic.received_bytes),
        ("tot-net-out", traffic.sent_bytes),
        // A blocking command counts when it has ended.
        ("tot-cmds", traffic.requests_count.saturating_sub(u64::from(client.may_be_blocked()))),
        ("read-events", traffic.reads_count),
        ("avg-pipeline-len-sum", traffic.requests_count),
        ("avg-pipeline-len-cnt", traffic.reads_count),
    ] {
        field(name, digits.format(value).as_bytes());
    }
    out.push(b'\n');
}

/// The sizes in a client's line, in bytes except `oll`, which counts replies.
fn sizes(client: &Client, request: Option<&Args<'_>>) -> [(&'static str, usize); 10] {
    let traffic = &client.traffic;
    // The running request is no longer in the buffer that the runtime reported, but Redis counts it.
    let query_buffer = request.map_or(traffic.query_buffer_bytes, |args| request_bytes(args));
    let query_buffer_free = match request {
        None => traffic.query_buffer_free_bytes,
        Some(_) => traffic.query_buffer_free_bytes.max(QUERY_BUFFER_BYTES.saturating_sub(query_buffer)),
    };
    let reported = traffic.query_buffer_bytes + traffic.query_buffer_free_bytes;
    let arguments = request.map_or(0, |args| args.total_bytes());
    let shared = traffic.shared_output_bytes;
    [
        ("qbuf", query_buffer),
        ("qbuf-free", query_buffer_free),
        ("argv-mem", arguments),
        ("multi-mem", 0),
        ("rbs", traffic.output_memory_bytes.min(OWN_OUTPUT_BYTES)),
        ("rbp", traffic.largest_output_bytes.min(OWN_OUTPUT_BYTES)),
        ("obl", traffic.output_bytes.min(OWN_OUTPUT_BYTES)),
        ("oll", traffic.output_bytes.saturating_sub(OWN_OUTPUT_BYTES).div_ceil(OWN_OUTPUT_BYTES)),
        ("omem", shared + unshared_list_bytes(client)),
        ("tot-mem", client.memory_bytes() - reported + query_buffer + query_buffer_free + arguments + shared),
    ]
}

/// What counts as the client's list of replies, without what it shares with others.
fn unshared_list_bytes(client: &Client) -> usize {
    if client.traffic.output_bytes > OWN_OUTPUT_BYTES { client.traffic.output_memory_bytes } else { 0 }
}

/// The size of a request as an array of bulk strings.
fn request_bytes(args: &Args<'_>) -> usize {
    let header = |number: usize| itoa::Buffer::new().format(number).len() + 3;
    header(args.len()) + args.iter().map(|argument| header(argument.len()) + argument.len() + 2).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::client::Endpoint;
    use crate::resp::ArgsBuf;

    fn client(id: u64) -> Client {
        let endpoint = |port: u16| Endpoint::Tcp(([127, 0, 0, 1], port).into());
        Client::new(id, 0, 9, endpoint(1000), endpoint(6379), MonotonicMillis(5_500))
    }

    fn args(line: &str) -> ArgsBuf {
        ArgsBuf::from_iter(line.split(' '))
    }

    #[test]
    fn a_line_begins_with_the_fields_of_7_2() {
        let request = args("client list");
        let mut line = Vec::new();
        describe(&client(7), CoreId::FIRST, b"default", MonotonicMillis(8_000), Some(&request.as_args()), &mut line);
        let line = String::from_utf8(line).unwrap();
        let (fixed, sizes) = line.split_once(" rbs=").unwrap();
        assert_eq!(
            fixed,
            "id=7 addr=127.0.0.1:1000 laddr=127.0.0.1:6379 fd=9 name= age=3 idle=3 flags=N db=0 sub=0 psub=0 ssub=0 multi=-1 \
             watch=0 qbuf=26 qbuf-free=16358 argv-mem=10 multi-mem=0"
        );
        let names: Vec<&str> = sizes.split(' ').skip(1).filter_map(|field| field.split('=').next()).collect();
        let expected =
            ["rbp", "obl", "oll", "omem", "tot-mem", "events", "cmd", "user", "redir", "resp", "lib-name", "lib-ver"];
        assert_eq!(names[..expected.len()], expected);
    }
}
