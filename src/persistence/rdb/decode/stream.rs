//! Streams out of their bytes: the nodes as they are, ids and counters, and the groups with what waits in them.

use std::collections::BTreeMap;

use super::distinct::Distinct;
use crate::keyspace::listpack::Listpack;
use crate::keyspace::stream::{Group, Log, Pending, Stream, StreamId};
use crate::persistence::rdb::active_times;
use crate::persistence::rdb::cursor::{BYTES_BEHIND, Cursor};
use crate::persistence::rdb::error::RdbError;
use crate::persistence::rdb::stream_state;
use crate::persistence::rdb::types::{ENTRIES_READ_UNKNOWN, OP_AUX, STREAM, STREAM_2, STREAM_3, STREAM_4, STREAM_5};

/// Bytes of an id where it is stored as such: milliseconds and sequence, big-endian, in the order of the ids.
const ID_BYTES: usize = 16;

/// What waits to be acknowledged in a group: when it was delivered, how often, and whether its consumer is known by now.
type Waiting = BTreeMap<StreamId, (i64, i64, bool)>;

/// A stream of any type. One without entries is a value all the same.
pub(super) fn stream(kind: u8, cursor: &mut Cursor<'_>) -> Result<Stream, RdbError> {
    let start = cursor.clone();
    let mut stream = Stream::default();
    // Of the nodes that a check has dropped.
    let mut dropped_ids = cursor.only_checks().then(Distinct::new);
    for _ in 0..cursor.count(2)? {
        let (id, listpack) = node(cursor)?;
        stream.log.take_node(id, listpack).map_err(|_| start.error(NODE_DAMAGED))?;
        if let Some(ids) = dropped_ids.as_mut().filter(|_| stream.log.stored_nodes_count() > 1) {
            ids.add(stream.log.forget_first_node().map(|id| (id.ms, id.seq)));
        }
        cursor.count_element();
    }
    // The node that is left has the greatest id, so it differs from all dropped ones.
    if dropped_ids.is_some_and(Distinct::has_duplicate) {
        return Err(start.error(NODE_DAMAGED));
    }
    stream.log.nodes_taken();
    tail(kind, cursor, &mut stream)?;
    Ok(stream)
}

const NODE_DAMAGED: &str = "a node of a stream is damaged or there twice";

/// What stands behind the nodes: counters, groups, and what `stream_state` describes.
fn tail(kind: u8, cursor: &mut Cursor<'_>, stream: &mut Stream) -> Result<(), RdbError> {
    counters(kind, cursor, &mut stream.log)?;
    for _ in 0..cursor.count(4)? {
        let start = cursor.clone();
        let (name, group) = (cursor.string()?, group(kind, cursor, &stream.log)?);
        if !stream.groups.create(&name, group) {
            return Err(start.error("a consumer group is there twice"));
        }
    }
    if kind == STREAM_2 {
        appended_facts(cursor, stream)?;
    } else if kind >= STREAM_4 {
        // Redis 8 writes this part for every stream.
        let state = stream_state::read_idempotency(cursor)?;
        if !state.is_unused() {
            stream.log.set_idempotency(state);
        }
    }
    Ok(())
}

/// Reads what may follow a stream of type 19: the fact of `stream_state`, and in a payload then that of `active_times`.
fn appended_facts(cursor: &mut Cursor<'_>, stream: &mut Stream) -> Result<(), RdbError> {
    let mut names = [stream_state::FACT, active_times::FACT].into_iter();
    while !cursor.is_at_end() {
        let start = cursor.clone();
        let name = (cursor.byte() == Ok(OP_AUX)).then(|| cursor.string().ok()).flatten().unwrap_or_default();
        match names.find(|known| *known.as_bytes() == *name) {
            None => return Err(start.error(BYTES_BEHIND)),
            Some(active_times::FACT) => active_times::restore(stream, &String::from_utf8_lossy(&cursor.string()?)),
            Some(_) => stream_state::restore(stream, &cursor.string()?)
                .map_err(|error| RdbError { reason: error.reason, ..start.error("") })?,
        }
    }
    Ok(())
}

fn node(cursor: &mut Cursor<'_>) -> Result<(StreamId, Listpack), RdbError> {
    let start = cursor.clone();
    let id = cursor.string()?;
    let id = <&[u8; ID_BYTES]>::try_from(&*id).map_err(|_| start.error("the id of a node does not have 16 bytes"))?;
    let id = id_of(id);
    let start = cursor.clone();
    let listpack = Listpack::from_bytes(cursor.string()?.into_owned());
    Ok((id, listpack.map_err(|_| start.error("a listpack is damaged"))?))
}

fn id_of(bytes: &[u8; ID_BYTES]) -> StreamId {
    let both = u128::from_be_bytes(*bytes);
    StreamId::new((both >> 64) as u64, both as u64)
}

fn id(cursor: &mut Cursor<'_>) -> Result<StreamId, RdbError> {
    Ok(StreamId::new(cursor.length()?, cursor.length()?))
}

/// Length, last id and what else is known of the entries.
fn counters(kind: u8, cursor: &mut Cursor<'_>, log: &mut Log) -> Result<(), RdbError> {
    let start = cursor.clone();
    let length = cursor.length()?;
    if length != log.len() {
        return Err(start.error("the length of a stream is not that of its nodes"));
    }
    let last_id = id(cursor)?;
    if log.has_entries_after(last_id) {
        return Err(start.error("a stream has entries behind its last one"));
    }
    if kind == STREAM {
        log.set_ids(last_id, Some(length), Some(StreamId::MIN));
        return Ok(());
    }
    // The first id follows from the nodes.
    let _first_id = id(cursor)?;
    let max_deleted_id = id(cursor)?;
    log.set_ids(last_id, Some(cursor.length()?), Some(max_deleted_id));
    Ok(())
}

fn group(kind: u8, cursor: &mut Cursor<'_>, log: &Log) -> Result<Group, RdbError> {
    let last_id = id(cursor)?;
    let entries_read = match kind {
        STREAM => log.entries_added_up_to(last_id),
        _ => Some(cursor.length()?).filter(|read| *read != ENTRIES_READ_UNKNOWN).map(u64::cast_signed),
    };
    let mut group = Group::new(last_id, entries_read);
    let start = cursor.clone();
    let mut waiting = Waiting::new();
    for _ in 0..cursor.count(ID_BYTES + 9)? {
        let id = id_of(&cursor.array()?);
        let (delivered_ms, deliveries) = (cursor.millis()?, cursor.length()?.cast_signed());
        if waiting.insert(id, (delivered_ms, deliveries, false)).is_some() {
            return Err(start.error("an entry waits twice in a group"));
        }
        cursor.count_element();
    }
    for _ in 0..cursor.count(10)? {
        consumer(kind, cursor, &mut group, &mut waiting)?;
    }
    if kind == STREAM_5 {
        for id in stream_state::read_released(cursor)? {
            let Some((_, deliveries, known @ false)) = waiting.get_mut(&id) else {
                return Err(start.error("a released entry is not pending in its group, or has a consumer"));
            };
            *known = true;
            group.release(id, *deliveries);
        }
    }
    if group.pending().len() != waiting.len() {
        return Err(start.error("an entry waits in a group for no consumer"));
    }
    Ok(group)
}

fn consumer(kind: u8, cursor: &mut Cursor<'_>, group: &mut Group, waiting: &mut Waiting) -> Result<(), RdbError> {
    let start = cursor.clone();
    let name = cursor.string()?;
    let seen_ms = cursor.millis()?;
    let (consumer, is_new) = group.consumer_or_new(&name, seen_ms);
    if !is_new {
        return Err(start.error("a consumer is there twice"));
    }
    // Before there was such a time, the time seen is the best guess.
    group.consumer_mut(consumer).active_ms = if kind >= STREAM_3 { cursor.millis()? } else { seen_ms };
    for _ in 0..cursor.count(ID_BYTES)? {
        let id = id_of(&cursor.array()?);
        match waiting.get_mut(&id) {
            Some((delivered_ms, deliveries, known @ false)) => {
                *known = true;
                group.assign(id, Pending { delivered_ms: *delivered_ms, deliveries: *deliveries, consumer });
            }
            _ => return Err(start.error("an entry waits for a consumer and not in its group, or for two")),
        }
        cursor.count_element();
    }
    Ok(())
}
