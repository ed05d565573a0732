//! Values as commands that make them: what a slot's keys are sent to another node as.
//!
//! A small string is a SET, and a small collection a RESTORE of its packed form. A large value is the commands that add
//! its bytes or elements, some at a time, so that neither side is long at it. The commands are those of Redis 7 and
//! Valkey; the expiries of fields follow their hash as HPEXPIREAT, which Redis 8 and Valkey 9 both know. `streams` has
//! those of a stream. A module's value goes as one RESTORE whose payload is made in parts, unless its type has
//! LOADCHUNK: a filter can be larger than any request.
//!
//! Whatever can be large is copied only with room for it. Commands that pile up in the output need as much room again,
//! because its buffer doubles.
//!
//! Called by the runtime's part of `cluster::migration`; no I/O.

use std::ops::{ControlFlow, Range};

use super::streams::{self, StreamRest};
use super::{CopyRoom, NoRoom};
use crate::base::clock::UnixMillis;
use crate::base::number::format_double;
use crate::keyspace::followed::ListChange;
use crate::keyspace::list::{End, Side};
use crate::keyspace::listpack::{Digits, Element};
use crate::keyspace::stream::Stream;
use crate::keyspace::{Object, SnapshotEntry, Value};
use crate::persistence::rdb::payload::{self, Partial};
use crate::persistence::rdb::{Dialect, Encoder};
use crate::resp::{write_head, write_request, write_word};

/// The spelling of UNLINK for a key that is removed because it moves between nodes. Every server runs it as UNLINK. A
/// slotcore node that gets it from another node sends no `del` event, because the key lives on.
pub const UNLINK_MOVED: &[u8] = b"UnLinK";

/// Elements of one command.
const ELEMENTS_MAX: usize = 64;
/// Elements of one command for a list.
const LIST_ELEMENTS_MAX: usize = 1024;
/// Bytes of a command from which on no more elements are added.
const COMMAND_BYTES: usize = 16 << 10;

/// A string of so many bytes is large.
const STRING_BYTES_MIN: usize = 256 << 10;

/// A buffer that has grown beyond so many bytes is freed after its use.
const KEPT_BYTES_MAX: usize = 16 * COMMAND_BYTES;

/// What a RESTORE has beside its key and its payload, at most, and what `write_word` reserves behind the payload.
const HEAD_BYTES: usize = 256;
/// Bytes of a payload that are made in one go.
const PAYLOAD_STEP_BYTES: usize = 32 << 10;

/// Calls `each` with the words of the commands that give fields of a hash these expiries.
pub fn field_expiry_commands<'f>(
    key: &[u8],
    expiries: impl Iterator<Item = (&'f [u8], UnixMillis)>,
    each: &mut dyn FnMut(&[&[u8]]),
) {
    let mut expiries: Vec<_> = expiries.collect();
    expiries.sort_unstable_by_key(|(_, expiry)| *expiry);
    for same in expiries.chunk_by(|one, other| one.1 == other.1).flat_map(|same| same.chunks(ELEMENTS_MAX)) {
        let (mut time, mut count) = (Digits::new(), Digits::new());
        let (time, count) = (time.format(same[0].1.get()).as_bytes(), count.format(same.len()).as_bytes());
        let mut words = vec![&b"HPEXPIREAT"[..], key, time, b"FIELDS", count];
        words.extend(same.iter().map(|(field, _)| *field));
        each(&words);
    }
}

fn write_field_expiries<'f>(key: &[u8], expiries: impl Iterator<Item = (&'f [u8], UnixMillis)>, out: &mut Vec<u8>) {
    field_expiry_commands(key, expiries, &mut |words| write_request(out, words.iter().copied()));
}

/// Where a large value stands that is sent in pieces.
pub struct Piece {
    /// A cursor, or how many elements of a list or bytes of a string have been sent.
    place: u64,
    /// The last member of a sorted set that was sent.
    last: Option<(f64, Box<[u8]>)>,
    /// Of a stream whose outline has been sent.
    rest: Option<StreamRest>,
    /// Of a value that goes as one RESTORE.
    payload: Option<Partial>,
    /// A stream or a module's value as it was at the beginning.
    copy: Option<Object>,
}

impl Piece {
    /// Sends this copy of a stream or a module's value, however the value itself changes meanwhile.
    pub fn set_copy(&mut self, copy: Option<Object>) {
        self.copy = copy;
    }

    /// Takes the copy back, when no more pieces are wanted.
    pub fn take_copy(&mut self) -> Option<Object> {
        self.copy.take()
    }

    /// How many elements of a list or bytes of a string have not been sent. 0 for other types.
    pub fn unsent(&self, value: Value<'_>) -> usize {
        match value {
            Value::String(string) => string.len().saturating_sub(self.sent()),
            Value::Object(Object::List(list)) => list.len().saturating_sub(self.sent()),
            Value::Object(_) => 0,
        }
    }

    /// Elements of a list or bytes of a string that have been sent, from its beginning on.
    pub fn sent(&self) -> usize {
        usize::try_from(self.place).unwrap_or(usize::MAX)
    }

    fn set_sent(&mut self, count: usize) {
        self.place = count as u64;
    }
}

/// Writes values as commands.
pub struct ValueWriter {
    encoder: Encoder,
    payload: Vec<u8>,
    /// The words of a command behind its name and key: their bytes, and where each ends.
    words: Vec<u8>,
    ends: Vec<usize>,
    /// There was no room for one of the words.
    lacks_word: bool,
}

impl Default for ValueWriter {
    fn default() -> ValueWriter {
        // The sender's time is dearer than the bytes.
        let encoder = Encoder::new(false).with_dialect(Dialect::Redis7);
        ValueWriter { encoder, payload: Vec::new(), words: Vec::new(), ends: Vec::new(), lacks_word: false }
    }
}

impl ValueWriter {
    /// Whether a value had better be sent in pieces.
    pub fn is_large(value: Value<'_>) -> bool {
        matches!(value, Value::String(string) if string.len() >= STRING_BYTES_MIN) || Encoder::is_large(value)
    }

    /// The key with all that there is of it, in place of whatever is there.
    ///
    /// # Errors
    /// There is no room for it.
    pub fn whole(&mut self, entry: &SnapshotEntry<'_>, room: CopyRoom<'_>, out: &mut Vec<u8>) -> Result<(), NoRoom> {
        // Few elements may still be huge. They are copied into the payload, and with it into the command.
        let value_bytes = if let Value::Object(object) = entry.value { object.memory_bytes(usize::MAX) } else { 0 };
        room.check(2 * value_bytes)?;
        let mut digits = Digits::new();
        let mut number = itoa::Buffer::new();
        let expiry = entry.expiry.map(UnixMillis::get);
        if let Value::String(string) = entry.value {
            let text = string.as_bytes(&mut digits);
            match expiry {
                None => write_request(out, [&b"SET"[..], entry.key, text].into_iter()),
                Some(expiry) => {
                    let words = [&b"SET"[..], entry.key, text, b"PXAT", number.format(expiry).as_bytes()];
                    write_request(out, words.into_iter());
                }
            }
            return Ok(());
        }
        self.payload.clear();
        payload::write(entry.value, &mut self.encoder, &mut self.payload);
        let ttl = number.format(expiry.unwrap_or(0));
        let words = [&b"RESTORE"[..], entry.key, ttl.as_bytes(), &self.payload, b"REPLACE", b"ABSTTL"];
        write_request(out, words.into_iter());
        if let Value::Object(Object::Hash(hash)) = entry.value {
            write_field_expiries(entry.key, hash.expiries(), out);
        }
        if self.payload.capacity() > KEPT_BYTES_MAX {
            self.payload = Vec::new();
        }
        Ok(())
    }

    /// The removal of a key.
    pub fn removal(key: &[u8], out: &mut Vec<u8>) {
        write_request(out, [&b"UNLINK"[..], key].into_iter());
    }

    /// Begins with a large value. [`ValueWriter::go_on`] follows until there is no more.
    pub fn begin(key: &[u8], out: &mut Vec<u8>) -> Piece {
        write_request(out, [UNLINK_MOVED, key].into_iter());
        Piece { place: 0, last: None, rest: None, payload: None, copy: None }
    }

    /// Some more of a large value; whether there is still more. With the last of it goes the expiry. A stream or a
    /// module's value has a copy, or has not changed since the beginning. What changes of others is sent besides
    /// ([`ValueWriter::elements`], [`ValueWriter::range`] and [`ValueWriter::list_change`]).
    ///
    /// # Errors
    /// There is no room for an element or a payload. The value must begin anew.
    pub fn go_on(
        &mut self,
        entry: &SnapshotEntry<'_>,
        piece: &mut Piece,
        room: CopyRoom<'_>,
        out: &mut Vec<u8>,
    ) -> Result<bool, NoRoom> {
        let mut digits = Digits::new();
        let (name, more) = match entry.value {
            Value::Object(Object::Hash(hash)) => {
                let more = self.gather(piece, |writer, cursor| {
                    hash.scan(cursor, 1, &mut |field, value| {
                        writer.word(field.as_bytes(&mut digits), room);
                        writer.word(value.as_bytes(&mut digits), room);
                    })
                });
                (&b"HSET"[..], more)
            }
            Value::Object(Object::Set(set)) => {
                let more = self.gather(piece, |writer, cursor| {
                    set.scan(cursor, 1, &mut |member| writer.word(member.as_bytes(&mut digits), room))
                });
                (&b"SADD"[..], more)
            }
            Value::Object(Object::SortedSet(set)) => {
                // From the greatest on, as everywhere.
                let end = piece.last.as_ref().map_or(set.len(), |(score, member)| set.count_before(*score, member));
                let (mut begin, mut score_text) = (end, Vec::new());
                for (member, score) in set.walk(end.saturating_sub(ELEMENTS_MAX)..end, true) {
                    score_text.clear();
                    format_double(score, &mut score_text);
                    self.word(&score_text, room);
                    self.word(member.as_bytes(&mut digits), room);
                    begin -= 1;
                    if self.words.len() >= COMMAND_BYTES {
                        break;
                    }
                }
                let last = set.walk(begin..end.min(begin + 1), false).next();
                piece.last = last.map(|(member, score)| (score, member.as_bytes(&mut digits).into()));
                (&b"ZADD"[..], begin > 0)
            }
            Value::Object(Object::List(list)) => {
                let begin = usize::try_from(piece.place).unwrap_or(usize::MAX);
                list.walk(begin, LIST_ELEMENTS_MAX, End::Front, |item| {
                    piece.place += 1;
                    self.word(item.as_bytes(&mut digits), room);
                    if self.words.len() < COMMAND_BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                });
                (&b"RPUSH"[..], piece.place < list.len() as u64)
            }
            Value::Object(Object::Stream(_) | Object::Module(_)) => {
                return self.go_on_with_copy(entry, piece, room, out);
            }
            Value::String(string) => {
                (&b"SETRANGE"[..], self.gather_bytes(entry.key, string.as_bytes(&mut digits), piece, room, out))
            }
        };
        self.write_words(name, entry, out)?;
        if !more && entry.expiry.is_some() {
            ValueWriter::expiry(entry, out);
        }
        Ok(more)
    }

    /// These elements of a hash, a set or a sorted set as they are now, where there are such, and the removal of the others.
    ///
    /// # Errors
    /// There is no room for all of them.
    pub fn elements(
        &mut self,
        entry: &SnapshotEntry<'_>,
        elements: &[Box<[u8]>],
        room: CopyRoom<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), NoRoom> {
        let Value::Object(object) = entry.value else { return Ok(()) };
        let (add, remove) = match object {
            Object::Hash(_) => (&b"HSET"[..], &b"HDEL"[..]),
            Object::Set(_) => (&b"SADD"[..], &b"SREM"[..]),
            Object::SortedSet(_) => (&b"ZADD"[..], &b"ZREM"[..]),
            Object::List(_) | Object::Stream(_) | Object::Module(_) => return Ok(()),
        };
        let mut digits = Digits::new();
        for some in elements.chunks(ELEMENTS_MAX) {
            room.check(out.len())?;
            let mut gone = Vec::new();
            for element in some {
                match object {
                    Object::Hash(hash) if let Some(value) = hash.get(element) => {
                        self.word(element, room);
                        self.word(value.as_bytes(&mut digits), room);
                    }
                    Object::Set(set) if set.contains(Element::Bytes(element)) => self.word(element, room),
                    Object::SortedSet(set) if let Some(score) = set.score(element) => {
                        let mut text = Vec::new();
                        format_double(score, &mut text);
                        self.word(&text, room);
                        self.word(element, room);
                    }
                    _ => gone.push(&element[..]),
                }
            }
            self.write_words(add, entry, out)?;
            if !gone.is_empty() {
                write_request(out, [&[remove, entry.key], &gone[..]].concat().into_iter());
            }
        }
        Ok(())
    }

    /// These bytes of a string as they are now.
    ///
    /// # Errors
    /// There is no room for them.
    pub fn range(
        entry: &SnapshotEntry<'_>,
        range: Range<usize>,
        room: CopyRoom<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), NoRoom> {
        let Value::String(string) = entry.value else { return Ok(()) };
        room.check(out.len() + range.len())?;
        let mut digits = Digits::new();
        let parts = string.as_bytes(&mut digits)[range.clone()].chunks(COMMAND_BYTES);
        range.step_by(COMMAND_BYTES).zip(parts).for_each(|(offset, part)| write_bytes(entry.key, offset, part, out));
        Ok(())
    }

    /// Does to the part of a list that has been sent what was done to the list. A change behind that part needs no
    /// command, because the later pieces have it.
    pub fn list_change(key: &[u8], change: &ListChange, piece: &mut Piece, out: &mut Vec<u8>) {
        let sent = piece.sent();
        let mut number = itoa::Buffer::new();
        let mut write = |name: &[u8], rest: &[&[u8]]| write_request(out, [&[name, key], rest].concat().into_iter());
        match change {
            ListChange::Pushed(elements) if sent > 0 => {
                write(b"LPUSH", &Vec::from_iter(elements.iter().map(|element| &element[..])));
                piece.set_sent(sent + elements.len());
            }
            ListChange::Popped(count) if sent > 0 => {
                write(b"LPOP", &[number.format(sent.min(*count)).as_bytes()]);
                piece.set_sent(sent.saturating_sub(*count));
            }
            ListChange::Cut(length) if *length < sent => {
                write(b"RPOP", &[number.format(sent - length).as_bytes()]);
                piece.set_sent(*length);
            }
            ListChange::Set { index, element } if *index < sent => {
                write(b"LSET", &[number.format(*index).as_bytes(), element]);
            }
            ListChange::Inserted { index, pivot, side, element } if *index < sent => {
                write(b"LINSERT", &[if *side == Side::Before { b"BEFORE" } else { b"AFTER" }, pivot, element]);
                piece.set_sent(sent + 1);
            }
            ListChange::Removed { indexes, element, nearest }
                if let count @ 1.. = indexes.iter().filter(|index| **index < sent).count() =>
            {
                let sign = if *nearest == End::Front { 1 } else { -1 };
                write(b"LREM", &[number.format(sign * count.cast_signed()).as_bytes(), element]);
                piece.set_sent(sent - count);
            }
            _ => {}
        }
    }

    /// The expiry as it is now.
    pub fn expiry(entry: &SnapshotEntry<'_>, out: &mut Vec<u8>) {
        let mut number = itoa::Buffer::new();
        match entry.expiry {
            Some(expiry) => {
                write_request(out, [&b"PEXPIREAT"[..], entry.key, number.format(expiry.get()).as_bytes()].into_iter());
            }
            None => write_request(out, [&b"PERSIST"[..], entry.key].into_iter()),
        }
    }

    /// Gathers the words of one command with `scan`, which visits one bucket. Returns true if there are more.
    fn gather(&mut self, piece: &mut Piece, mut scan: impl FnMut(&mut Self, u64) -> u64) -> bool {
        for _ in 0..ELEMENTS_MAX {
            piece.place = scan(self, piece.place);
            if piece.place == 0 || self.ends.len() >= 2 * ELEMENTS_MAX || self.words.len() >= COMMAND_BYTES {
                break;
            }
        }
        piece.place != 0
    }

    /// Gathers the offset and the bytes of the next part of a string. Returns true if there are more.
    fn gather_bytes(
        &mut self,
        key: &[u8],
        text: &[u8],
        piece: &mut Piece,
        room: CopyRoom<'_>,
        out: &mut Vec<u8>,
    ) -> bool {
        let begin = piece.sent();
        if begin == 0 {
            // This makes a string of zeros. One that grew with each part would be moved, and might need twice the memory.
            write_bytes(key, text.len().saturating_sub(1), &[0], out);
        }
        let end = text.len().min(begin + COMMAND_BYTES);
        piece.set_sent(end);
        // The last part sets the length, if the string has grown.
        if end == text.len() || text[begin..end].iter().fold(0, |any, byte| any | byte) != 0 {
            self.word(itoa::Buffer::new().format(begin).as_bytes(), room);
            self.word(&text[begin..end], room);
        }
        end < text.len()
    }

    /// Some more of a stream or a module's value, from its copy if it has one.
    fn go_on_with_copy(
        &mut self,
        entry: &SnapshotEntry<'_>,
        piece: &mut Piece,
        room: CopyRoom<'_>,
        out: &mut Vec<u8>,
    ) -> Result<bool, NoRoom> {
        let mut copy = piece.copy.take();
        let entry = SnapshotEntry { value: copy.as_ref().map_or(entry.value, Value::Object), ..*entry };
        let more = match entry.value {
            Value::Object(Object::Stream(stream)) if piece.rest.is_some() || streams::is_regular(stream) => {
                self.go_on_with_stream(&entry, stream, piece, room, out)
            }
            _ => go_on_in_chunks(&entry, piece, out)
                .map_or_else(|| self.go_on_with_payload(&entry, piece, room, out), Ok),
        };
        if let (Some(Object::Stream(stream)), Some(rest)) = (&mut copy, &piece.rest) {
            // Or the copy would keep alive all that is trimmed meanwhile.
            stream.log.forget_before(rest.sent_below());
        }
        piece.copy = copy;
        more
    }

    /// Some more of a stream that commands can make, and whether there is still more.
    fn go_on_with_stream(
        &mut self,
        entry: &SnapshotEntry<'_>,
        stream: &Stream,
        piece: &mut Piece,
        room: CopyRoom<'_>,
        out: &mut Vec<u8>,
    ) -> Result<bool, NoRoom> {
        if let Some(rest) = &mut piece.rest {
            let more = rest.go_on(entry.key, stream, room, out)?;
            if !more && entry.expiry.is_some() {
                ValueWriter::expiry(entry, out);
            }
            return Ok(more);
        }
        let (outline, rest) = StreamRest::behind_outline(stream);
        self.whole(
            &SnapshotEntry { value: Value::Object(&Object::Stream(outline)), expiry: None, ..*entry },
            room,
            out,
        )?;
        piece.rest = Some(rest);
        Ok(true)
    }

    /// Writes a command of the words that have been gathered, if there are any, and forgets them.
    fn write_words(&mut self, name: &[u8], entry: &SnapshotEntry<'_>, out: &mut Vec<u8>) -> Result<(), NoRoom> {
        if !self.lacks_word && !self.ends.is_empty() {
            let all: Vec<&[u8]> = [name, entry.key].into_iter().chain(self.gathered_words()).collect();
            write_request(out, all.into_iter());
            self.write_expiries_of_words(entry, out);
        }
        self.words.clear();
        self.words.shrink_to(KEPT_BYTES_MAX);
        self.ends.clear();
        if std::mem::take(&mut self.lacks_word) { Err(NoRoom) } else { Ok(()) }
    }

    /// The expiries of the fields among the words that have been gathered, if the value is a hash with expiries.
    fn write_expiries_of_words(&self, entry: &SnapshotEntry<'_>, out: &mut Vec<u8>) {
        if let Value::Object(Object::Hash(hash)) = entry.value
            && hash.has_expiries()
        {
            let fields = self.gathered_words().step_by(2);
            write_field_expiries(entry.key, fields.filter_map(|field| Some((field, hash.expiry(field)?))), out);
        }
    }

    /// Nothing is sent before the payload is whole: what others send over the same connection must not come into the middle of it.
    fn go_on_with_payload(
        &mut self,
        entry: &SnapshotEntry<'_>,
        piece: &mut Piece,
        room: CopyRoom<'_>,
        out: &mut Vec<u8>,
    ) -> Result<bool, NoRoom> {
        let Some(mut payload) = piece.payload.take().or_else(|| Partial::begin(entry.value, &mut self.encoder)) else {
            return self.whole(entry, room, out).map(|()| false);
        };
        let (_, more) = payload.go_on(entry.value, &mut self.encoder, PAYLOAD_STEP_BYTES);
        // The command is a second copy.
        room.check(payload.len_bytes())?;
        if more {
            piece.payload = Some(payload);
            return Ok(true);
        }
        let mut number = itoa::Buffer::new();
        let ttl = number.format(entry.expiry.map_or(0, UnixMillis::get));
        let (length, pieces) = payload.finish();
        out.reserve(length + entry.key.len() + HEAD_BYTES);
        write_head(out, 6);
        for word in [&b"RESTORE"[..], entry.key, ttl.as_bytes()] {
            write_word(out, [word].into_iter());
        }
        write_word(out, pieces.iter().map(|piece| &piece[..]));
        for word in [&b"REPLACE"[..], b"ABSTTL"] {
            write_word(out, [word].into_iter());
        }
        Ok(false)
    }

    /// Gathers a word, if there is room for it here and in its command.
    fn word(&mut self, bytes: &[u8], room: CopyRoom<'_>) {
        self.lacks_word = self.lacks_word || room.check(self.words.len() + 2 * bytes.len()).is_err();
        if !self.lacks_word {
            self.words.extend_from_slice(bytes);
            self.ends.push(self.words.len());
        }
    }

    fn gathered_words(&self) -> impl Iterator<Item = &[u8]> {
        let begins = std::iter::once(&0).chain(&self.ends);
        begins.zip(&self.ends).map(|(begin, end)| &self.words[*begin..*end])
    }
}

fn write_bytes(key: &[u8], offset: usize, bytes: &[u8], out: &mut Vec<u8>) {
    write_request(out, [b"SETRANGE", key, itoa::Buffer::new().format(offset).as_bytes(), bytes].into_iter());
}

/// Sends the next chunk of a filter, and returns whether there is more. `None` for a value that has no chunks.
fn go_on_in_chunks(entry: &SnapshotEntry<'_>, piece: &mut Piece, out: &mut Vec<u8>) -> Option<bool> {
    let Value::Object(Object::Module(value)) = entry.value else { return None };
    let is_header = piece.place == 0;
    let Some((iterator, chunk)) = value.next_chunk(piece.sent()) else {
        if !is_header && entry.expiry.is_some() {
            ValueWriter::expiry(entry, out);
        }
        return (!is_header).then_some(false);
    };
    piece.place = iterator as u64;
    // The header makes a filter of zeros.
    if is_header || chunk.iter().any(|byte| *byte != 0) {
        let (name, iterator) = (format!("{}loadchunk", value.kind().info().prefix), iterator.to_string());
        write_request(out, [name.as_bytes(), entry.key, iterator.as_bytes(), &chunk].into_iter());
    }
    Some(true)
}
