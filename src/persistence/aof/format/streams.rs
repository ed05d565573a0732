//! A large stream as commands that make it, some at a time. `values` calls this; the stream must not change meanwhile.
//!
//! ```text
//! RESTORE                      its outline: groups, consumers, idempotent ids and few pending entries, but no entries
//! XADD, XCLAIM, XTRIM, XSETID  the other pending entries, in batches
//! XADD                         the entries
//! XSETID                       the last id and the counters
//! ```
//!
//! An entry can be pending although it was deleted, but XCLAIM takes only one that is there. So each batch claims
//! placeholders, trims them away, and sets the last id back. Unlike XDEL, XTRIM leaves no trace that XSETID cannot
//! undo.

use super::{CopyRoom, NoRoom};
use crate::keyspace::listpack::Digits;
use crate::keyspace::stream::{Group, IdText, Stream, StreamId};
use crate::resp::{write_head, write_request, write_word};

/// The most pending entries in an outline. Their consumers keep the time at which they were seen, which XCLAIM resets.
const OUTLINE_PENDING_MAX: usize = if cfg!(test) { 16 } else { 4096 };
/// Pending entries of one batch.
const BATCH_PENDING_MAX: usize = 128;
/// Bytes of a step from which on no more entries are added.
const STEP_BYTES: usize = 16 << 10;

/// What is left to send of a stream behind its outline.
pub(super) struct StreamRest {
    /// The groups whose pending entries are missing. The last one is being sent.
    groups: Vec<Box<[u8]>>,
    /// The least id that has not been sent: of that group, or of the entries if no group is left.
    next: StreamId,
}

/// Whether commands can make this stream. RESTORE and Redis 7.0 allow ids and counters that XADD or XSETID refuse.
pub(super) fn is_regular(Stream { log, groups }: &Stream) -> bool {
    (log.len()..=i64::MAX.cast_unsigned()).contains(&log.entries_added())
        && log.max_deleted_id() <= log.last_id()
        && log.get(StreamId::MIN).is_none()
        && !groups.iter().any(|(_, group)| group.pending().contains_key(&StreamId::MIN))
}

impl StreamRest {
    /// Returns the outline of a stream, and what must follow it.
    pub fn behind_outline(stream: &Stream) -> (Stream, StreamRest) {
        let mut outline = Stream { log: Box::new(stream.log.without_entries()), ..Stream::default() };
        let (mut groups, mut room) = (Vec::new(), OUTLINE_PENDING_MAX);
        for (name, group) in stream.groups.iter() {
            if let Some(left) = room.checked_sub(group.pending().len()) {
                room = left;
                outline.groups.create(name, group.clone());
            } else {
                groups.push(name.into());
                outline.groups.create(name, group.without_owned_entries());
            }
        }
        (outline, StreamRest { groups, next: StreamId::MIN })
    }

    /// The entries before this id have been sent.
    pub fn sent_below(&self) -> StreamId {
        if self.groups.is_empty() { self.next } else { StreamId::MIN }
    }

    /// Writes the next commands. Returns true if there are more.
    pub fn go_on(
        &mut self,
        key: &[u8],
        stream: &Stream,
        room: CopyRoom<'_>,
        out: &mut Vec<u8>,
    ) -> Result<bool, NoRoom> {
        if self.sent_below().is_zero() {
            write_request(out, [&b"XSETID"[..], key, b"0-0"].into_iter());
        }
        let Some(name) = self.groups.last() else { return self.write_entries(key, stream, room, out) };
        let group = stream.groups.get(name).expect("the stream has not changed");
        self.next = write_pending(key, name, group, self.next, out).unwrap_or(StreamId::MIN);
        self.groups.pop_if(|_| self.next.is_zero());
        Ok(true)
    }

    fn write_entries(
        &mut self,
        key: &[u8],
        Stream { log, .. }: &Stream,
        room: CopyRoom<'_>,
        out: &mut Vec<u8>,
    ) -> Result<bool, NoRoom> {
        let end = out.len() + STEP_BYTES;
        let (mut id_text, mut digits) = (IdText::new(), Digits::new());
        for entry in log.range(self.next, StreamId::MAX) {
            if out.len() >= end {
                self.next = entry.id();
                return Ok(true);
            }
            let start = out.len();
            write_head(out, 3 + 2 * entry.fields().len());
            for word in [b"XADD", key, entry.id().format(&mut id_text)] {
                write_word(out, [word].into_iter());
            }
            for element in entry.fields().flat_map(|(name, value)| [name, value]) {
                let bytes = element.as_bytes(&mut digits);
                room.check(out.len() - start + bytes.len()).inspect_err(|_| out.truncate(start))?;
                write_word(out, [bytes].into_iter());
            }
        }
        let (mut deleted_text, mut number) = (IdText::new(), itoa::Buffer::new());
        let last_id = log.last_id().format(&mut id_text);
        let added = number.format(log.entries_added()).as_bytes();
        let deleted_id = log.max_deleted_id().format(&mut deleted_text);
        write_request(out, [b"XSETID", key, last_id, b"ENTRIESADDED", added, b"MAXDELETEDID", deleted_id].into_iter());
        Ok(false)
    }
}

/// Writes a batch of the pending entries that have a consumer, for an empty stream. Returns where the next one begins.
fn write_pending(key: &[u8], name: &[u8], group: &Group, from: StreamId, out: &mut Vec<u8>) -> Option<StreamId> {
    let mut rest = group.pending().range(from..);
    let owned = rest.by_ref().take(BATCH_PENDING_MAX).filter(|(_, pending)| !pending.is_released());
    let batch: Vec<_> = owned.map(|(id, pending)| (id.format(&mut IdText::new()).to_vec(), *pending)).collect();
    for (id, _) in &batch {
        write_request(out, [&b"XADD"[..], key, id, b"", b""].into_iter());
    }
    let (mut time, mut count) = (Digits::new(), Digits::new());
    for same in batch.chunk_by(|one, other| one.1 == other.1) {
        let pending = &same[0].1;
        let mut words = vec![&b"XCLAIM"[..], key, name, group.owner_name(pending), b"0"];
        words.extend(same.iter().map(|(id, _)| &id[..]));
        words.extend([b"TIME", time.format(pending.delivered_ms).as_bytes()]);
        words.extend([b"RETRYCOUNT", count.format(pending.deliveries).as_bytes(), b"FORCE", b"JUSTID"]);
        write_request(out, words.into_iter());
    }
    write_request(out, [&b"XTRIM"[..], key, b"MAXLEN", b"0"].into_iter());
    rest.next().map(|(id, _)| *id)
}
