//! Memory by prefix and type. Every key is measured, since a sample misses the few large keys that often have most of
//! the memory. One request does a part of the keys, and the page adds the parts up.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::families::{Group, Measured, groups_of};
use super::keys::{Cursor, measure_keys};
use super::{Error, Nodes, accepted};
use crate::admin::monitor::text::printable;
use crate::admin::reply::Reply;

/// A request ends when it has measured so many keys, or has taken so long.
const REQUEST_KEYS_MAX: usize = 250_000;
const REQUEST_LIMIT: Duration = Duration::from_secs(5);
/// The keys of one round trip. Other clients wait for that.
const SCAN_COUNT: &[u8] = b"200";
/// The groups beyond so many are only summed up.
const GROUPS_MAX: usize = 300;

/// Where the measurement goes on.
#[derive(Debug, Deserialize)]
pub struct Resumption {
    /// From [`Usage::cursors`]. `None` for the beginning.
    cursors: Option<Vec<Cursor>>,
}

/// The keys that one request has measured.
#[derive(Debug, Default, Serialize)]
pub struct Usage {
    /// The largest first.
    groups: Vec<Group>,
    /// The memory of all groups, also of those that are left out.
    memory_bytes: u64,
    /// The keys that were measured.
    sampled: usize,
    /// The keys that the user may not read.
    hidden: usize,
    /// All keys of the database. Only the first request counts them.
    total: u64,
    /// The primaries that have more keys. Empty at the end.
    cursors: Vec<Cursor>,
    /// Why primaries were left out.
    problems: Vec<String>,
}

/// Measures the next keys. The primaries take turns, so that an unfinished measurement has a part of each.
///
/// # Errors
/// The node of a cursor has left.
pub fn measure(nodes: &mut Nodes, resumption: Option<Resumption>) -> Result<Usage, Error> {
    let mut walks: Vec<(usize, String)> = match resumption.and_then(|resumption| resumption.cursors) {
        Some(cursors) => cursors
            .iter()
            .map(|cursor| Ok((nodes.find(&cursor.node)?, cursor.at.clone())))
            .collect::<Result<_, Error>>()?,
        None => nodes.primaries().into_iter().map(|member| (member, "0".to_owned())).collect(),
    };
    let mut usage = Usage::default();
    let mut measured = Vec::new();
    let begun = Instant::now();
    while !walks.is_empty() && measured.len() < REQUEST_KEYS_MAX && begun.elapsed() < REQUEST_LIMIT {
        for (member, at) in &mut walks {
            *at = step(nodes, *member, at, &mut measured, &mut usage).unwrap_or_else(|Error(reason)| {
                usage.problems.push(format!("{} is left out: {reason}", nodes.members[*member].address));
                "0".to_owned()
            });
        }
        walks.retain(|(_, at)| at != "0");
    }
    usage.cursors =
        walks.into_iter().map(|(member, at)| Cursor { node: nodes.members[member].id.clone(), at }).collect();
    usage.sampled = measured.len();
    usage.memory_bytes = measured.iter().map(|key| key.memory_bytes).sum();
    usage.groups = groups_of(&measured);
    usage.groups.truncate(GROUPS_MAX);
    Ok(usage)
}

/// Sends one SCAN, measures its keys, and returns the next cursor.
fn step(
    nodes: &mut Nodes,
    member: usize,
    at: &str,
    measured: &mut Vec<Measured>,
    usage: &mut Usage,
) -> Result<String, Error> {
    let client = nodes.client(member)?;
    if at == "0" {
        usage.total += accepted(client.raw(&[b"DBSIZE"])?)?.count().unwrap_or(0);
    }
    let reply = accepted(client.raw(&[b"SCAN", at.as_bytes(), b"COUNT", SCAN_COUNT])?)?;
    let [next, Reply::Array(keys)] = reply.items() else { return Err("The reply to SCAN is not understood.".into()) };
    let names: Vec<&[u8]> = keys.iter().map(Reply::bytes).collect();
    measure_keys(client, &names, &mut usage.hidden, &mut |name, kind, memory_bytes| {
        measured.push(Measured::new(name, printable(kind), memory_bytes));
    })?;
    Ok(next.text())
}
