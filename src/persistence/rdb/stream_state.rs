//! The state that Redis 8 has added to streams: released entries (XNACK) and idempotent ids (XADD IDMP).
//!
//! ```text
//! released   count, id (16 bytes) ...                       in the order of their release
//! ids        duration in seconds, most ids of a producer,
//!            count, (producer, count, (idempotent id, milliseconds, sequence) ...) ...,
//!            ids ever added, duplicates ever seen
//! type 26    type 21, then `ids`
//! type 27    the same, with `released` after the consumers of each group
//! fact       `released` for each group, then 0, or 1 and `ids`
//! ```
//!
//! Older servers read neither type. For them a stream is written as type 19, in which a stand-in consumer owns the
//! released entries, and the state goes into an auxiliary field, the fact. It follows the value, and counts as part of
//! it here. Other servers skip it in a file, and do not look at it in a payload.

use super::cursor::{Cursor, Stop, whole_string_end};
use super::encode::{Encoder, id_bytes, put_id, put_length};
use super::error::RdbError;
use super::file;
use super::types::OP_AUX;
use crate::keyspace::stream::{Group, Idempotency, Log, Retention, Stream, StreamId};

/// The name of the fact.
pub(super) const FACT: &str = "slotcore-stream-state";

const STAND_IN: &[u8] = b"slotcore-released";
const ID_BYTES: usize = 16;

/// The name of the consumer that owns the released entries of a group in type 19. No consumer of the group has it.
pub(super) fn stand_in_name(group: &Group) -> Vec<u8> {
    let mut name = STAND_IN.to_vec();
    while group.find_consumer(&name).is_some() {
        name.push(b'+');
    }
    name
}

pub(super) fn put_released(group: &Group, out: &mut Vec<u8>) {
    put_length(group.released().len() as u64, out);
    group.released().for_each(|id| out.extend_from_slice(&id_bytes(id)));
}

pub(super) fn read_released(cursor: &mut Cursor<'_>) -> Result<Vec<StreamId>, RdbError> {
    let count = cursor.count(ID_BYTES)?;
    let mut number = || cursor.array().map(u64::from_be_bytes);
    (0..count).map(|_| Ok(StreamId::new(number()?, number()?))).collect()
}

/// Appends the idempotent ids of a stream, or the defaults if it has none.
pub(super) fn put_idempotency(log: &Log, out: &mut Vec<u8>) {
    let (unused, mut encoder) = (Idempotency::new(Retention::DEFAULT), Encoder::default());
    let state = log.idempotency().unwrap_or(&unused);
    put_length(state.retention().duration_s, out);
    put_length(state.retention().ids_max, out);
    put_length(state.producers().len() as u64, out);
    for (name, producer) in state.producers() {
        encoder.string(name, out);
        put_length(producer.ids().len() as u64, out);
        for (id, entry) in producer.ids() {
            encoder.string(id, out);
            put_id(entry, out);
        }
    }
    put_length(state.added_count, out);
    put_length(state.duplicates_count, out);
}

pub(super) fn read_idempotency(cursor: &mut Cursor<'_>) -> Result<Idempotency, RdbError> {
    let start = cursor.clone();
    let retention = Retention { duration_s: cursor.length()?, ids_max: cursor.length()? };
    if !Retention::DURATIONS_S.contains(&retention.duration_s) || !Retention::SIZES.contains(&retention.ids_max) {
        return Err(start.error("a limit for the idempotent ids of a stream is out of range"));
    }
    let mut state = Idempotency::new(retention);
    for _ in 0..cursor.count(2)? {
        let producer = cursor.string()?;
        for _ in 0..cursor.count(3)? {
            let (start, id) = (cursor.clone(), cursor.string()?);
            if state.find(&producer, &id, 0).is_some() {
                return Err(start.error("a producer has an idempotent id twice"));
            }
            state.insert(&producer, &id, StreamId::new(cursor.length()?, cursor.length()?));
        }
    }
    (state.added_count, state.duplicates_count) = (cursor.length()?, cursor.length()?);
    Ok(state)
}

/// Appends the fact, if this stream needs it.
pub(super) fn write(stream: &Stream, out: &mut Vec<u8>) {
    if !stream.has_redis_8_state() {
        return;
    }
    let mut fact = Vec::new();
    stream.groups.iter().for_each(|(_, group)| put_released(group, &mut fact));
    fact.push(u8::from(stream.log.idempotency().is_some()));
    if stream.log.idempotency().is_some() {
        put_idempotency(&stream.log, &mut fact);
    }
    file::auxiliary(FACT.as_bytes(), &fact, out);
}

/// Returns where a stream of type 19 ends in a file: after its fact if one stands at `at`, else at `at`.
pub(super) fn end_with_fact(bytes: &[u8], at: usize) -> Result<usize, Stop> {
    if *bytes.get(at).ok_or(Stop::More(at as u64 + 1))? != OP_AUX {
        return Ok(at);
    }
    let name_end = whole_string_end(bytes, at + 1)?;
    let is_fact = Cursor::new(&bytes[at + 1..name_end]).string().is_ok_and(|name| *name == *FACT.as_bytes());
    if is_fact { whole_string_end(bytes, name_end) } else { Ok(at) }
}

/// Gives a stream of type 19 the state in its fact, and removes the stand-in consumers.
pub(super) fn restore(stream: &mut Stream, fact: &[u8]) -> Result<(), RdbError> {
    let mut cursor = Cursor::new(fact);
    for group in stream.groups.iter_mut() {
        let misfit = cursor.error("the released entries of a stream are not those of one consumer");
        let released = read_released(&mut cursor)?;
        let Some(first) = released.first() else { continue };
        let Some(stand_in) = group.pending().get(first).map(|pending| pending.consumer) else { return Err(misfit) };
        for id in released {
            match group.pending().get(&id).copied() {
                Some(pending) if pending.consumer == stand_in => group.release(id, pending.deliveries),
                _ => return Err(misfit),
            }
        }
        let name = group.consumer(stand_in).name().to_vec();
        if !matches!(group.remove_consumer(&name), Some((0, _))) {
            return Err(misfit);
        }
    }
    if cursor.byte()? != 0 {
        let state = read_idempotency(&mut cursor)?;
        stream.log.set_idempotency(state);
    }
    cursor.finish()
}
