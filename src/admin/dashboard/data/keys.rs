//! The search for keys, and the deletion of what it finds: SCAN on one primary after the other.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::{Error, Nodes, accepted};
use crate::admin::client::{Client, Trouble};
use crate::admin::monitor::sample::memory_usage;
use crate::admin::monitor::text::{escaped, unescaped, unescaped_glob};
use crate::admin::reply::Reply;
use crate::base::slot::{key_slot, slot_of_pattern};
use crate::base::sorting::CompactSort;

/// The keys that one SCAN looks at. Other clients wait for that.
const SCAN_COUNT: &str = "500";
/// A request ends when it has found so many keys, or has taken so long.
const KEYS_PER_PAGE: usize = 200;
const PAGE_LIMIT: Duration = Duration::from_millis(500);
/// A pattern lists a key with a longer name, but only its exact name opens it.
const NAME_BYTES_MAX: usize = 4096;

/// One step of a deletion names at most so many keys that were refused.
const PROBLEMS_MAX: usize = 3;

/// What the page asks for.
#[derive(Debug, Deserialize)]
pub struct Search {
    /// A name, or a glob, in which `\xNN` is a byte.
    pattern: String,
    /// What TYPE must say. Empty for all types.
    kind: String,
    cursor: Option<Cursor>,
}

/// Where a search goes on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Cursor {
    pub(super) node: String,
    /// The cursor of SCAN.
    pub(super) at: String,
}

/// The next keys of a search.
#[derive(Debug, Default, Serialize)]
pub struct Found {
    keys: Vec<KeyFacts>,
    /// `None` at the end.
    cursor: Option<Cursor>,
    /// The keys that match, and that the user may not read.
    hidden: usize,
    /// Why primaries were left out.
    problems: Vec<String>,
}

/// What is known of a key without its value.
#[derive(Debug, Default, Serialize)]
pub struct KeyFacts {
    /// As `text::escaped` returns it.
    pub name: String,
    pub is_name_cut: bool,
    /// What TYPE says: `none` if there is no such key.
    pub kind: String,
    /// `None` without an expiry, or without the right to see it.
    pub ttl_ms: Option<u64>,
    /// What MEMORY USAGE estimates. `None` without the right to it.
    pub memory_bytes: Option<u64>,
    /// `None` without cluster mode.
    pub slot: Option<u16>,
    /// The id of the node.
    pub node: String,
    /// The whole name.
    #[serde(skip)]
    bytes: Vec<u8>,
}

/// The requests whose replies [`KeyFacts::new`] takes. None counts as a use of the key for eviction.
fn questions(key: &[u8]) -> [Vec<&[u8]>; 3] {
    [vec![b"TYPE", key], vec![b"PTTL", key], memory_usage(key)]
}

impl KeyFacts {
    fn new(nodes: &Nodes, member: usize, key: &[u8], [kind, ttl, memory]: &[Reply; 3]) -> KeyFacts {
        KeyFacts {
            bytes: key.to_vec(),
            name: escaped(&key[..key.len().min(NAME_BYTES_MAX)], usize::MAX),
            is_name_cut: key.len() > NAME_BYTES_MAX,
            kind: escaped(kind.status(), NAME_BYTES_MAX),
            ttl_ms: ttl.count(),
            memory_bytes: memory.count(),
            slot: nodes.slot(key),
            node: nodes.members[member].id.clone(),
        }
    }

    /// Asks the node of one key.
    pub(super) fn of(nodes: &mut Nodes, key: &[u8]) -> Result<KeyFacts, Error> {
        let [kind, ttl, memory] = questions(key);
        let (member, kind) = nodes.send(nodes.owner(key_slot(key))?, &kind)?;
        let owner = nodes.owner(key_slot(key))?;
        let replies = [accepted(kind)?, nodes.send(owner, &ttl)?.1, nodes.send(owner, &memory)?.1];
        Ok(KeyFacts {
            name: escaped(key, usize::MAX),
            is_name_cut: false,
            ..KeyFacts::new(nodes, member, key, &replies)
        })
    }
}

/// Returns the next keys. As with SCAN, a key can come twice, and one that moves meanwhile can be missed.
///
/// # Errors
/// The node of the cursor has left.
pub fn search(nodes: &mut Nodes, search: Search) -> Result<Found, Error> {
    let pattern = unescaped_glob(if search.pattern.is_empty() { "*" } else { &search.pattern });
    let mut found = Found::default();
    let is_glob = pattern.iter().any(|byte| br"*?[\".contains(byte));
    if search.cursor.is_none() && pattern != b"*" {
        // A name may have the characters of patterns and escapes, so the text is also tried as it was typed.
        let mut names = vec![unescaped(&search.pattern), search.pattern.clone().into_bytes()];
        names.dedup();
        for name in names {
            match KeyFacts::of(nodes, &name) {
                Ok(key) if key.kind != "none" && (search.kind.is_empty() || search.kind == key.kind) => {
                    found.keys.push(key);
                }
                Err(error) if !is_glob && name == pattern => return Err(error),
                _ => {}
            }
        }
    }
    if !is_glob {
        return Ok(found);
    }
    let mut primaries = match slot_of_pattern(&pattern) {
        // While slots move, another primary may have a part of the keys.
        Some(slot) if !nodes.has_moves => vec![nodes.owner(slot)?],
        _ => nodes.primaries(),
    };
    // The order of their slots can change between two requests.
    primaries.compact_sort_by_key(|member| &nodes.members[*member].id);
    let mut at = "0".to_owned();
    if let Some(cursor) = search.cursor {
        let place = primaries.iter().position(|member| nodes.members[*member].id == cursor.node);
        primaries.drain(..place.ok_or("A primary has changed since the search began. Search again.")?);
        at = cursor.at;
    }
    let begun = Instant::now();
    for member in primaries {
        loop {
            if found.keys.len() >= KEYS_PER_PAGE || begun.elapsed() >= PAGE_LIMIT {
                found.cursor = Some(Cursor { node: nodes.members[member].id.clone(), at });
                return Ok(found);
            }
            at = scan(nodes, member, [&at, &search.kind], &pattern, &mut found).unwrap_or_else(|Error(reason)| {
                found.problems.push(format!("{} was not searched to its end: {reason}", nodes.members[member].address));
                "0".to_owned()
            });
            if at == "0" {
                break;
            }
        }
    }
    Ok(found)
}

/// What one step of a deletion has done.
#[derive(Debug, Serialize)]
pub struct Deleted {
    count: u64,
    /// `None` at the end.
    cursor: Option<Cursor>,
    /// Why primaries or keys were left out.
    problems: Vec<String>,
}

/// Deletes the keys that the same step of [`search`] finds.
///
/// # Errors
/// Those of `search`, or there is no pattern.
pub fn delete(nodes: &mut Nodes, wanted: Search) -> Result<Deleted, Error> {
    if wanted.pattern.is_empty() {
        return Err("Name a pattern. For all keys, that is *.".into());
    }
    let Found { keys, cursor, mut problems, .. } = search(nodes, wanted)?;
    let mut count = 0;
    for key in keys {
        match nodes.ask(&key.bytes, &[b"UNLINK", &key.bytes]) {
            Ok(reply) => count += reply.count().unwrap_or(0),
            Err(Error(reason)) if problems.len() < PROBLEMS_MAX => problems.push(format!("{}: {reason}", key.name)),
            Err(_) => {}
        }
    }
    Ok(Deleted { count, cursor, problems })
}

/// Sends requests about keys that SCAN has found on this node. It answers for a key of a slot that it imports only after
/// ASKING.
pub(super) fn ask_holder(client: &mut Client, requests: &[Vec<&[u8]>]) -> Result<Vec<Reply>, Trouble> {
    let mut replies = client.pipeline(requests)?;
    let is_moved = |reply: &Reply| matches!(reply, Reply::Error(text) if text.starts_with(b"MOVED "));
    let moved: Vec<usize> = (0..replies.len()).filter(|at| is_moved(&replies[*at])).collect();
    let again: Vec<_> = moved.iter().flat_map(|at| [vec![b"ASKING".as_slice()], requests[*at].clone()]).collect();
    for (at, reply) in moved.into_iter().zip(client.pipeline(&again)?.into_iter().skip(1).step_by(2)) {
        replies[at] = reply;
    }
    Ok(replies)
}

/// Counts the replies to TYPE that say that the user may not read the key.
///
/// # Errors
/// The first error that is not about a single key, such as CLUSTERDOWN.
fn check_types(kinds: &[Reply]) -> Result<usize, Error> {
    let is_of_key =
        |kind: &&Reply| [&b"NOPERM "[..], b"MOVED ", b"ASK "].iter().any(|code| kind.bytes().starts_with(code));
    let errors = kinds.iter().filter(|kind| matches!(kind, Reply::Error(_)));
    errors.clone().filter(|kind| !is_of_key(kind)).try_for_each(|kind| accepted(kind.clone()).map(drop))?;
    Ok(errors.filter(|kind| kind.bytes().starts_with(b"NOPERM ")).count())
}

/// Gets the name of each key, its type, and its bytes.
pub(super) type MeasuredKeys<'a> = &'a mut dyn FnMut(&[u8], &[u8], u64);

/// Asks for the types and sizes of keys, and hands each name to `each` with them. Keys that have moved or expired are
/// left out. So are those that the user may not read, which are added to `hidden`.
pub(super) fn measure_keys(
    client: &mut Client,
    names: &[&[u8]],
    hidden: &mut usize,
    each: MeasuredKeys<'_>,
) -> Result<(), Error> {
    let kinds = ask_holder(client, &names.iter().map(|name| vec![b"TYPE".as_slice(), name]).collect::<Vec<_>>())?;
    *hidden += check_types(&kinds)?;
    let readable: Vec<_> = names.iter().zip(&kinds).filter(|(_, kind)| !kind.status().is_empty()).collect();
    let sizes = ask_holder(client, &readable.iter().map(|(name, _)| memory_usage(name)).collect::<Vec<_>>())?;
    for ((name, kind), size) in readable.into_iter().zip(sizes) {
        if let Some(memory_bytes) = of_present_key(size)?.count() {
            each(name, kind.status(), memory_bytes);
        }
    }
    Ok(())
}

/// As `accepted`, but a key that has moved to another node counts as missing.
pub(super) fn of_present_key(reply: Reply) -> Result<Reply, Error> {
    match &reply {
        Reply::Error(text) if text.starts_with(b"MOVED ") || text.starts_with(b"ASK ") => Ok(Reply::Nil),
        _ => accepted(reply),
    }
}

/// Sends one SCAN, adds its keys to `found`, and returns the next cursor.
fn scan(
    nodes: &mut Nodes,
    member: usize,
    [at, kind]: [&str; 2],
    pattern: &[u8],
    found: &mut Found,
) -> Result<String, Error> {
    let mut words: Vec<&[u8]> = vec![b"SCAN", at.as_bytes(), b"MATCH", pattern, b"COUNT", SCAN_COUNT.as_bytes()];
    if !kind.is_empty() {
        words.extend([b"TYPE", kind.as_bytes()]);
    }
    let client = nodes.client(member)?;
    let reply = accepted(client.raw(&words)?)?;
    let [next, Reply::Array(keys)] = reply.items() else { return Err("The reply to SCAN is not understood.".into()) };
    // Each refusal is an entry in the node's ACL LOG, so a key that the user may not read costs only one.
    let kinds = ask_holder(client, &keys.iter().map(|key| questions(key.bytes())[0].clone()).collect::<Vec<_>>())?;
    found.hidden += check_types(&kinds)?;
    let is_wanted = |own: &[u8]| !matches!(own, b"" | b"none") && (kind.is_empty() || kind.as_bytes() == own);
    let readable: Vec<_> = keys.iter().zip(kinds).filter(|(_, own)| is_wanted(own.status())).collect();
    let requests = readable.iter().flat_map(|(key, _)| questions(key.bytes()).into_iter().skip(1));
    let replies = ask_holder(client, &requests.collect::<Vec<_>>())?;
    for ((key, kind), [ttl, memory]) in readable.into_iter().zip(replies.as_chunks().0) {
        found.keys.push(KeyFacts::new(nodes, member, key.bytes(), &[kind, ttl.clone(), memory.clone()]));
    }
    Ok(next.text())
}
