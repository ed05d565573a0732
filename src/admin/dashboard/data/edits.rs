//! Changes to one key, which need `--allow-changes` too.

use serde::Deserialize;

use super::modules::Step;
use super::values::Text;
use super::{Error, Nodes, accepted, modules};
use crate::admin::dashboard::guard::secret;
use crate::admin::monitor::text::unescaped;
use crate::admin::reply::Reply;
use crate::base::slot::key_slot;
use crate::keyspace::modules::ModuleKind;

/// LREM goes through the list, so an element is removed only this near one of its ends.
const REMOVAL_DISTANCE_MAX: u64 = 10_000;
const JSON: &str = ModuleKind::Json.info().name;
const CHANGED: &str = "The key has changed since it was shown. Nothing was done.";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    /// Makes a key that does not exist: a string or a document from `value`, or a collection with one element.
    Create,
    #[serde(rename = "delete")]
    DeleteKey,
    /// `value` has the seconds, or is empty for no expiry.
    Expire,
    /// Sets a string or a document, or with `old` an element. Otherwise adds an element; a list gets it at its end.
    Put,
    Remove,
}

/// What the page asks for. `name` and `value` are those of a row of the value.
#[derive(Debug, Deserialize)]
pub struct Edit {
    key: String,
    /// The type that the page shows.
    kind: String,
    action: Action,
    name: Option<Text>,
    value: Option<Text>,
    /// The value, the score or the seconds that the page shows.
    old: Option<Text>,
    /// Leads to the part of a JSON document that is set.
    #[serde(default)]
    path: Vec<Step>,
}

/// Carries out a change.
///
/// # Errors
/// The key is not what the page has shown, or its node refuses.
pub fn apply(nodes: &mut Nodes, edit: Edit) -> Result<(), Error> {
    let key = &unescaped(&edit.key)[..];
    let bytes = |text: &Option<Text>| text.as_ref().map_or(Ok(Vec::new()), Text::bytes);
    let (name, value) = (&bytes(&edit.name)?[..], &bytes(&edit.value)?[..]);
    if edit.action == Action::Create {
        return create(nodes, key, &edit.kind, name, value);
    }
    let path = &modules::path_of(&edit.path)[..];
    let name = if edit.kind == JSON { path } else { name };
    // Adding an element would bring an expired key back, without its expiry.
    if nodes.ask(key, &[b"TYPE", key])?.status() != edit.kind.as_bytes() {
        return Err(CHANGED.into());
    }
    let words: &[&[u8]] = match (edit.action, edit.kind.as_str()) {
        (Action::DeleteKey, _) => &[b"UNLINK", key],
        // The seconds have run on since they were shown.
        (Action::Expire, _) if !value.is_empty() && edit.old == edit.value => {
            return Err(
                "These are the seconds that were shown, so the expiry stays. Type another number to change it.".into(),
            );
        }
        (Action::Expire, _) if value.is_empty() => &[b"PERSIST", key],
        (Action::Expire, _) if value.iter().all(|byte| *byte == b'0') || value.starts_with(b"-") => {
            return Err("An expiry must be at least one second. To remove the key, delete it.".into());
        }
        (Action::Expire, _) => &[b"EXPIRE", key, value],
        (action, "list") if edit.old.is_some() => {
            return change_list(nodes, key, name, &bytes(&edit.old)?, (action == Action::Put).then_some(value));
        }
        (Action::Put, kind) if edit.old.is_some() && !still_has(nodes, key, kind, name, &bytes(&edit.old)?)? => {
            return Err(CHANGED.into());
        }
        (Action::Remove, "hash") if !is_field_as_shown(nodes, key, name, edit.old.as_ref())? => {
            return Err(CHANGED.into());
        }
        (Action::Put, "hash") if edit.old.is_some() => return change_field(nodes, key, name, value),
        (Action::Put, "zset") if edit.old.is_some() => &[b"ZADD", key, b"XX", value, name],
        (Action::Put, "string") => &[b"SET", key, value, b"XX", b"KEEPTTL"],
        (Action::Put, JSON) if edit.old.is_some() => &[b"JSON.SET", key, path, value, b"XX"],
        (Action::Put, "hash") => &[b"HSETNX", key, name, value],
        (Action::Put, "list") => &[b"RPUSHX", key, value],
        (Action::Put, "set") => &[b"SADD", key, name],
        (Action::Put, "zset") => &[b"ZADD", key, b"NX", value, name],
        (Action::Put, "stream") => &[b"XADD", key, b"NOMKSTREAM", b"*", name, value],
        (Action::Remove, "hash") => &[b"HDEL", key, name],
        (Action::Remove, "set") => &[b"SREM", key, name],
        (Action::Remove, "zset") => &[b"ZREM", key, name],
        (Action::Remove, "stream") => &[b"XDEL", key, name],
        _ => return Err("This type cannot be changed in that way.".into()),
    };
    match nodes.ask(key, words)? {
        Reply::Nil => Err(CHANGED.into()),
        Reply::Integer(0) if edit.action == Action::Put && edit.old.is_none() => {
            Err("The key has such an element already. Nothing was done.".into())
        }
        _ => Ok(()),
    }
}

fn create(nodes: &mut Nodes, key: &[u8], kind: &str, name: &[u8], value: &[u8]) -> Result<(), Error> {
    let words: &[&[u8]] = match kind {
        "string" => &[b"SET", key, value, b"NX"],
        JSON => &[b"JSON.SET", key, b"$", value, b"NX"],
        // If another client makes the key at this moment, these add an element to it, and change no other.
        "hash" => &[b"HSETNX", key, name, value],
        "list" => &[b"RPUSH", key, value],
        "set" => &[b"SADD", key, name],
        "zset" => &[b"ZADD", key, b"NX", value, name],
        "stream" => &[b"XADD", key, b"*", name, value],
        _ => return Err("Make a key of this type in the console.".into()),
    };
    if nodes.ask(key, &[b"TYPE", key])?.status() != b"none" || nodes.ask(key, words)? == Reply::Nil {
        return Err("There is such a key already. Nothing was done.".into());
    }
    Ok(())
}

/// Whether the string, or the path, field or member `name`, still has the value or score `old`. It does not use WATCH,
/// which any write to another element would trip.
fn still_has(nodes: &mut Nodes, key: &[u8], kind: &str, name: &[u8], old: &[u8]) -> Result<bool, Error> {
    let length = old.len().to_string();
    let present = match kind {
        "string" => nodes.ask(key, &[b"GETRANGE", key, b"0", length.as_bytes()])?,
        "hash" if nodes.ask(key, &[b"HSTRLEN", key, name])?.count() != Some(old.len() as u64) => Reply::Nil,
        "hash" => nodes.ask(key, &[b"HGET", key, name])?,
        JSON => modules::small_document(nodes, key, name)?.map_or(Reply::Nil, Reply::Bulk),
        _ => nodes.ask(key, &[b"ZSCORE", key, name])?,
    };
    Ok(present == Reply::Bulk(old.to_vec()))
}

/// Whether a field still has the value that the page shows, if that shows one. Of a value that is cut, that is its length and the part
/// that is shown.
fn is_field_as_shown(nodes: &mut Nodes, key: &[u8], name: &[u8], shown: Option<&Text>) -> Result<bool, Error> {
    let Some(shown) = shown else { return Ok(true) };
    match shown.cut_from() {
        Some(length) if nodes.ask(key, &[b"HSTRLEN", key, name])?.count() != Some(length) => Ok(false),
        // The page has not fetched it either.
        Some(length) if *shown == Text::omitted(length) => Ok(true),
        Some(_) => Ok(Text::of(&nodes.ask(key, &[b"HGET", key, name])?) == *shown),
        None => still_has(nodes, key, "hash", name, &shown.bytes()?),
    }
}

/// Sets a field that exists, and keeps its expiry.
fn change_field(nodes: &mut Nodes, key: &[u8], name: &[u8], value: &[u8]) -> Result<(), Error> {
    match nodes.ask(key, &[b"HSETEX", key, b"FXX", b"KEEPTTL", b"FIELDS", b"1", name, value]) {
        // Before Redis 8 and Valkey 9.
        Err(Error(text)) if text.starts_with("ERR unknown command") => {
            nodes.ask(key, &[b"HSET", key, name, value]).map(drop)
        }
        Ok(Reply::Integer(0)) => Err(CHANGED.into()),
        reply => reply.map(drop),
    }
}

/// Replaces the element at `index`, or without `new` removes it, if it still is `old`. Other clients shift the indexes.
fn change_list(nodes: &mut Nodes, key: &[u8], index: &[u8], old: &[u8], new: Option<&[u8]>) -> Result<(), Error> {
    let place: u64 = std::str::from_utf8(index).ok().and_then(|text| text.parse().ok()).ok_or("That is no index.")?;
    let client = nodes.client(nodes.owner(key_slot(key))?)?;
    accepted(client.raw(&[b"WATCH", key])?)?;
    let length = accepted(client.raw(&[b"LLEN", key])?)?.count().unwrap_or(0);
    if accepted(client.raw(&[b"LINDEX", key, index])?)? != Reply::Bulk(old.to_vec()) {
        return Err(CHANGED.into());
    }
    // No command removes by index, so the element is first given a value that no other one has.
    let mark = secret().map_err(|error| Error(error.to_string()))?;
    let mut requests: Vec<Vec<&[u8]>> = vec![vec![b"LSET", key, index, new.unwrap_or(mark.as_bytes())]];
    if new.is_none() {
        let from_end = length.saturating_sub(place);
        if place.min(from_end) > REMOVAL_DISTANCE_MAX {
            return Err("The element is too far from both ends of the list. Removing it would block the node.".into());
        }
        requests.push(vec![b"LREM", key, if place < from_end { b"1" } else { b"-1" }, mark.as_bytes()]);
    }
    // If MULTI is refused, the commands must not run one by one.
    accepted(client.raw(&[b"MULTI"])?)?;
    for request in requests {
        accepted(client.raw(&request)?)?;
    }
    match accepted(client.raw(&[b"EXEC"])?)? {
        Reply::Array(replies) => replies.into_iter().try_for_each(|reply| accepted(reply).map(drop)),
        _ => Err(CHANGED.into()),
    }
}
