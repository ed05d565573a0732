//! Values into bytes.
//!
//! Called by the snapshot walk for entries and by DUMP for single values, on the core that owns the key. What is packed in memory
//! is copied; what is not goes element by element. Sets have no packed form in version 10 but for integers.

use std::ops::Bound;

use super::active_times::{self, ActiveTimes};
use super::array::ArrayParts;
use super::dialect::{Dialect, written_version};
use super::stream_state;
use super::types::*;
use crate::base::clock::UnixMillis;
use crate::base::lzf::Compressor;
use crate::base::number::parse_i64;
use crate::keyspace::hash::Hash;
use crate::keyspace::list::{List, Part};
use crate::keyspace::listpack::{Digits, Element, Listpack};
use crate::keyspace::modules::ModuleValue;
use crate::keyspace::set::{Set, SetForm};
use crate::keyspace::sorted_set::SortedSet;
use crate::keyspace::stream::{Consumer, Group, Stream, StreamId};
use crate::keyspace::{Object, StoredAccess, StringValue, Value};

/// Longer strings are not tried as integers: none of 32 bits is.
const INTEGER_TEXT_MAX: usize = 11;
/// Shorter strings do not get smaller (Redis has the same limit).
const COMPRESSED_MIN: usize = 21;
/// What compression must save at least.
const SAVED_MIN: usize = 4;

/// Writes values, one after another, each at the end of the bytes handed in. It keeps what compressing them needs.
#[derive(Default)]
pub struct Encoder {
    /// `rdbcompression`.
    pub(super) compress: bool,
    dialect: Dialect,
    active_times: ActiveTimes,
    pub(super) compressor: Compressor,
}

impl Encoder {
    pub fn new(compress: bool) -> Encoder {
        Encoder { compress, ..Encoder::default() }
    }

    /// The same encoder for another reader.
    pub fn with_dialect(self, dialect: Dialect) -> Encoder {
        Encoder { dialect, ..self }
    }

    /// Sets where payloads keep the active times of a stream.
    pub fn with_active_times(self, active_times: ActiveTimes) -> Encoder {
        Encoder { active_times, ..self }
    }

    pub fn dialect(&self) -> Dialect {
        self.dialect
    }

    /// Whether a value is written in a form that only some readers of version 10 know.
    pub fn needs_later_version(&self, value: Value<'_>) -> bool {
        written_version(self.type_of(value)) != WRITTEN_VERSION
    }

    /// The type under which a value is written in a payload.
    pub(super) fn type_of(&self, value: Value<'_>) -> u8 {
        match (value, self.dialect) {
            (Value::Object(Object::Hash(hash)), Dialect::Redis8) if hash.has_expiries() => HASH_METADATA,
            (Value::Object(Object::Hash(hash)), Dialect::Valkey9) if hash.has_expiries() => HASH_WITH_EXPIRIES,
            _ => match self.payload_form(value) {
                StreamForm::Version10 | StreamForm::Version10WithTimes => type_in_version_10(value),
                StreamForm::Version11 => STREAM_3,
                StreamForm::Redis8 => STREAM_5,
            },
        }
    }

    /// How a value is written in a payload, if it is a stream.
    pub(super) fn payload_form(&self, value: Value<'_>) -> StreamForm {
        let Value::Object(Object::Stream(stream)) = value else { return StreamForm::Version10 };
        match stream.has_redis_8_state() {
            true if self.dialect == Dialect::Redis8 => StreamForm::Redis8,
            false if self.active_times == ActiveTimes::InValue && active_times::are_needed(stream) => {
                StreamForm::Version11
            }
            _ if self.active_times == ActiveTimes::InFact => StreamForm::Version10WithTimes,
            _ => StreamForm::Version10,
        }
    }

    /// A key with all that a file has of it. An `access` that is not known is left out.
    pub fn entry(
        &mut self,
        key: &[u8],
        value: Value<'_>,
        expiry: Option<UnixMillis>,
        access: StoredAccess,
        out: &mut Vec<u8>,
    ) {
        self.entry_head(key, value, expiry, access, out);
        self.content(value, StreamForm::Version10, out);
    }

    /// What stands before the value.
    pub(super) fn entry_head(
        &mut self,
        key: &[u8],
        value: Value<'_>,
        expiry: Option<UnixMillis>,
        access: StoredAccess,
        out: &mut Vec<u8>,
    ) {
        let mut kind = self.type_of(value);
        if let Value::Object(Object::Stream(stream)) = value {
            active_times::write(stream, out);
            // The header of the file is written already, and may name version 10.
            kind = STREAM_2;
        }
        if let Some(expiry) = expiry {
            out.push(OP_EXPIRY_MS);
            put_i64(expiry.get(), out);
        }
        match access {
            StoredAccess::Unknown => {}
            StoredAccess::Idle { seconds } => {
                out.push(OP_IDLE);
                put_length(seconds, out);
            }
            StoredAccess::Frequency(counter) => out.extend_from_slice(&[OP_FREQ, counter]),
        }
        out.push(kind);
        self.string(key, out);
    }

    /// The value alone, behind its type.
    pub fn value(&mut self, value: Value<'_>, out: &mut Vec<u8>) {
        out.push(self.type_of(value));
        self.content(value, self.payload_form(value), out);
    }

    /// A string: as an integer if it is one of 32 bits, compressed if that helps, else as it is.
    pub(super) fn string(&mut self, bytes: &[u8], out: &mut Vec<u8>) {
        if bytes.len() <= INTEGER_TEXT_MAX
            && let Some(integer) = parse_i64(bytes).and_then(|integer| i32::try_from(integer).ok())
        {
            return put_integer(integer, out);
        }
        if self.compress
            && bytes.len() >= COMPRESSED_MIN
            && let Some(compressed) = self.compressor.compress(bytes, bytes.len() - SAVED_MIN)
        {
            put_compressed_head(compressed.len(), bytes.len(), out);
            return out.extend_from_slice(compressed);
        }
        put_length(bytes.len() as u64, out);
        out.extend_from_slice(bytes);
    }

    fn content(&mut self, value: Value<'_>, form: StreamForm, out: &mut Vec<u8>) {
        match value {
            Value::String(StringValue::Integer(integer)) => match i32::try_from(integer) {
                Ok(integer) => put_integer(integer, out),
                Err(_) => self.string(Digits::new().format(integer).as_bytes(), out),
            },
            Value::String(StringValue::Bytes(bytes)) => self.string(bytes, out),
            Value::String(StringValue::Shared(bytes)) => self.string(bytes, out),
            Value::Object(Object::List(list)) => self.list(list, out),
            Value::Object(Object::Set(set)) => self.set(set, out),
            Value::Object(Object::SortedSet(set)) => self.sorted_set(set, out),
            Value::Object(Object::Hash(hash)) => self.hash(hash, out),
            Value::Object(Object::Stream(stream)) => self.stream(stream, form, out),
            Value::Object(Object::Module(ModuleValue::Array(array))) => {
                ArrayParts::begin(array, out).go_on(array, self, usize::MAX, out);
            }
            Value::Object(Object::Module(value)) => self.module_value(value, out),
        }
    }

    fn listpack(&mut self, listpack: &Listpack, out: &mut Vec<u8>) {
        self.string(listpack.as_bytes(), out);
    }

    fn list(&mut self, list: &List, out: &mut Vec<u8>) {
        put_length(list.parts_len() as u64, out);
        list.parts().for_each(|part| self.node(part, out));
    }

    /// A node of a list. A large element of its own becomes a listpack of one, which is what Redis makes of it, unless it is so
    /// large that Redis keeps it apart as well, or servers disagree on its listpack.
    pub(super) fn node(&mut self, part: Part<'_>, out: &mut Vec<u8>) {
        const APART_MIN: usize = 1 << 30;
        match part {
            Part::Packed(listpack) if let Some(bytes) = listpack.unportable_single() => self.plain_node(bytes, out),
            Part::Packed(listpack) => {
                put_length(NODE_PACKED, out);
                self.listpack(listpack, out);
            }
            Part::Compressed(compressed) => {
                put_length(NODE_PACKED, out);
                put_compressed_head(compressed.as_bytes().len(), compressed.packed_bytes(), out);
                out.extend_from_slice(compressed.as_bytes());
            }
            Part::Plain(bytes) if bytes.len() >= APART_MIN || !Listpack::is_portable_length(bytes.len()) => {
                self.plain_node(bytes, out)
            }
            Part::Plain(bytes) => {
                put_length(NODE_PACKED, out);
                self.listpack(&Listpack::single(bytes), out);
            }
        }
    }

    fn plain_node(&mut self, element: &[u8], out: &mut Vec<u8>) {
        put_length(NODE_PLAIN, out);
        self.string(element, out);
    }

    fn set(&mut self, set: &Set, out: &mut Vec<u8>) {
        if let SetForm::Integers(integers) = set.form() {
            return self.string(integers.as_bytes(), out);
        }
        put_length(set.len() as u64, out);
        let mut digits = Digits::new();
        for member in set.iter() {
            self.string(member.as_bytes(&mut digits), out);
        }
    }

    /// From the greatest to the smallest, as Redis writes them: it inserts fastest in that order.
    fn sorted_set(&mut self, set: &SortedSet, out: &mut Vec<u8>) {
        if let Some(listpack) = set.listpack() {
            return self.listpack(listpack, out);
        }
        put_length(set.len() as u64, out);
        let mut digits = Digits::new();
        for (member, score) in set.walk(0..set.len(), true) {
            self.string(member.as_bytes(&mut digits), out);
            out.extend_from_slice(&score.to_le_bytes());
        }
    }

    fn hash(&mut self, hash: &Hash, out: &mut Vec<u8>) {
        if let Some(listpack) = hash.listpack() {
            return self.listpack(listpack, out);
        }
        self.hash_head(hash, out);
        let earliest = hash.earliest_expiry();
        hash.scan_with_expiries(0, usize::MAX, &mut |field, value, expiry| {
            self.hash_field((field, value), expiry, earliest, out);
        });
    }

    /// What stands before the fields of a large hash. `decode::hashes` shows the layouts.
    pub(super) fn hash_head(&self, hash: &Hash, out: &mut Vec<u8>) {
        if let (Some(earliest), Dialect::Redis8) = (hash.earliest_expiry(), self.dialect) {
            put_i64(earliest.get(), out);
        }
        put_length(hash.len() as u64, out);
    }

    /// A field of a large hash. `earliest` is the earliest expiry in that hash.
    #[inline]
    pub(super) fn hash_field(
        &mut self,
        (field, value): (Element<'_>, Element<'_>),
        expiry: Option<UnixMillis>,
        earliest: Option<UnixMillis>,
        out: &mut Vec<u8>,
    ) {
        if let (Some(earliest), Dialect::Redis8) = (earliest, self.dialect) {
            put_length(expiry.map_or(0, |expiry| expiry.get().abs_diff(earliest.get()) + 1), out);
        }
        let mut digits = Digits::new();
        self.string(field.as_bytes(&mut digits), out);
        self.string(value.as_bytes(&mut digits), out);
        if earliest.is_some() && self.dialect == Dialect::Valkey9 {
            put_i64(expiry.map_or(NO_FIELD_EXPIRY, UnixMillis::get), out);
        }
    }

    fn stream(&mut self, stream: &Stream, form: StreamForm, out: &mut Vec<u8>) {
        put_length(stream.log.stored_nodes_count() as u64, out);
        stream.log.nodes().for_each(|(id, listpack)| self.stream_node(id, listpack, out));
        put_stream_counters(stream, out);
        self.stream_groups(stream, form, GroupsPlace::default(), usize::MAX, out);
    }

    pub(super) fn stream_node(&mut self, id: StreamId, listpack: &Listpack, out: &mut Vec<u8>) {
        self.string(&id_bytes(id), out);
        self.listpack(listpack, out);
    }

    /// Writes the groups of a stream from a place on, and what follows them, until `out` has `end` bytes. Returns where
    /// to go on, if any is left.
    pub(super) fn stream_groups(
        &mut self,
        stream: &Stream,
        form: StreamForm,
        from: GroupsPlace,
        end: usize,
        out: &mut Vec<u8>,
    ) -> Option<GroupsPlace> {
        let GroupsPlace { group: first_group, mut list, mut after } = from;
        let behind = |id: Option<StreamId>| (id.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        for (number, (name, group)) in stream.groups.iter().enumerate().skip(first_group) {
            let has_stand_in = form != StreamForm::Redis8 && group.released().len() > 0;
            let first_list = std::mem::take(&mut list);
            if first_list == 0 {
                if after.is_none() {
                    self.group_head(name, group, out);
                }
                for (id, pending) in group.pending().range(behind(after.take())) {
                    out.extend_from_slice(&id_bytes(*id));
                    put_i64(pending.delivered_ms, out);
                    put_length(pending.deliveries.cast_unsigned(), out);
                    if out.len() >= end {
                        return Some(GroupsPlace { group: number, list: 0, after: Some(*id) });
                    }
                }
                put_length(group.consumers().len() as u64 + u64::from(has_stand_in), out);
            }
            for (list, consumer) in (1..).zip(group.consumers()).skip(first_list.saturating_sub(1)) {
                if after.is_none() {
                    self.consumer_head(consumer, form, out);
                }
                let is_last_list = list == group.consumers().len() && number + 1 == stream.groups.len();
                let mut ids = consumer.pending().range(behind(after.take())).peekable();
                while let Some(id) = ids.next() {
                    out.extend_from_slice(&id_bytes(*id));
                    // No part may be empty, so the stream's last id ends none but the last.
                    if out.len() >= end && !(is_last_list && ids.peek().is_none()) {
                        return Some(GroupsPlace { group: number, list, after: Some(*id) });
                    }
                }
            }
            if has_stand_in {
                // Its name, and the time at which it was seen.
                self.string(&stream_state::stand_in_name(group), out);
                put_i64(0, out);
            }
            if has_stand_in || form == StreamForm::Redis8 {
                stream_state::put_released(group, out);
            }
        }
        match form {
            StreamForm::Version10 => stream_state::write(stream, out),
            StreamForm::Version10WithTimes => {
                stream_state::write(stream, out);
                active_times::write(stream, out);
            }
            StreamForm::Version11 => {}
            StreamForm::Redis8 => stream_state::put_idempotency(&stream.log, out),
        }
        None
    }

    /// What stands before the pending entries of a group.
    fn group_head(&mut self, name: &[u8], group: &Group, out: &mut Vec<u8>) {
        self.string(name, out);
        put_id(group.last_id, out);
        put_length(group.entries_read.map_or(ENTRIES_READ_UNKNOWN, i64::cast_unsigned), out);
        put_length(group.pending().len() as u64, out);
    }

    /// What stands before the pending entries of a consumer.
    fn consumer_head(&mut self, consumer: &Consumer, form: StreamForm, out: &mut Vec<u8>) {
        self.string(consumer.name(), out);
        put_i64(consumer.seen_ms, out);
        if matches!(form, StreamForm::Version11 | StreamForm::Redis8) {
            put_i64(consumer.active_ms, out);
        }
        put_length(consumer.pending().len() as u64, out);
    }
}

/// Where the state of a stream goes that `stream_state` describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StreamForm {
    /// Type 19, and a fact after it.
    Version10,
    /// The same, and then the fact of `active_times`.
    Version10WithTimes,
    /// Type 21, for a stream without such state.
    Version11,
    /// Type 27.
    Redis8,
}

/// A place among the groups of a stream. Each group has a list of its pending entries, and then one for each consumer.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GroupsPlace {
    group: usize,
    /// 0 is the group's own list.
    list: usize,
    /// The last entry of that list that is written. `None` before its head.
    after: Option<StreamId>,
}

/// What stands between the nodes of a stream and its groups.
pub(super) fn put_stream_counters(stream: &Stream, out: &mut Vec<u8>) {
    let log = &stream.log;
    put_length(log.len(), out);
    for id in [log.last_id(), log.first_id(), log.max_deleted_id()] {
        put_id(id, out);
    }
    put_length(log.entries_added(), out);
    put_length(stream.groups.len() as u64, out);
}

/// What stands before the bytes of a compressed string.
pub(super) fn put_compressed_head(compressed_bytes: usize, length: usize, out: &mut Vec<u8>) {
    out.push(0xc0 | ENCODED_LZF);
    put_length(compressed_bytes as u64, out);
    put_length(length as u64, out);
}

fn type_in_version_10(value: Value<'_>) -> u8 {
    match value {
        Value::String(_) => STRING,
        Value::Object(Object::List(_)) => LIST_QUICKLIST_2,
        Value::Object(Object::Set(set)) => match set.form() {
            SetForm::Integers(_) => SET_INTSET,
            SetForm::Small(_) | SetForm::Large(_) => SET,
        },
        Value::Object(Object::SortedSet(set)) if set.listpack().is_some() => SORTED_SET_LISTPACK,
        Value::Object(Object::SortedSet(_)) => SORTED_SET_2,
        Value::Object(Object::Hash(hash)) if hash.listpack().is_some() => HASH_LISTPACK,
        Value::Object(Object::Hash(_)) => HASH,
        Value::Object(Object::Stream(_)) => STREAM_2,
        Value::Object(Object::Module(ModuleValue::Array(_))) => ARRAY,
        Value::Object(Object::Module(_)) => MODULE,
    }
}

/// What stands before the bytes of a string that is written as it is: its type and its length.
pub(super) fn string_head(length: usize, out: &mut Vec<u8>) {
    out.push(STRING);
    put_length(length as u64, out);
}

/// A length in the shortest form.
#[inline]
pub(super) fn put_length(length: u64, out: &mut Vec<u8>) {
    match length {
        0..0x40 => out.push(length as u8),
        0x40..0x4000 => out.extend_from_slice(&(0x4000 | length as u16).to_be_bytes()),
        0x4000..=0xffff_ffff => {
            out.push(0x80);
            out.extend_from_slice(&(length as u32).to_be_bytes());
        }
        _ => {
            out.push(0x81);
            out.extend_from_slice(&length.to_be_bytes());
        }
    }
}

/// An integer where a string stands.
fn put_integer(integer: i32, out: &mut Vec<u8>) {
    if let Ok(small) = i8::try_from(integer) {
        out.extend_from_slice(&[0xc0 | ENCODED_INT8, small.cast_unsigned()]);
    } else if let Ok(small) = i16::try_from(integer) {
        out.push(0xc0 | ENCODED_INT16);
        out.extend_from_slice(&small.to_le_bytes());
    } else {
        out.push(0xc0 | ENCODED_INT32);
        out.extend_from_slice(&integer.to_le_bytes());
    }
}

fn put_i64(value: i64, out: &mut Vec<u8>) {
    out.extend_from_slice(&value.to_le_bytes());
}

pub(super) fn put_id(id: StreamId, out: &mut Vec<u8>) {
    put_length(id.ms, out);
    put_length(id.seq, out);
}

pub(super) fn id_bytes(id: StreamId) -> [u8; 16] {
    (u128::from(id.ms) << 64 | u128::from(id.seq)).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn string(bytes: &[u8], compress: bool) -> Vec<u8> {
        let mut out = Vec::new();
        Encoder::new(compress).string(bytes, &mut out);
        out
    }

    #[test]
    fn strings_have_the_bytes_that_redis_writes() {
        for (text, bytes) in [
            (&b""[..], &b"\x00"[..]),
            (b"abc", b"\x03abc"),
            (b"0", b"\xc0\x00"),
            (b"-128", b"\xc0\x80"),
            (b"128", b"\xc1\x80\x00"),
            (b"-32769", b"\xc2\xff\x7f\xff\xff"),
            (b"2147483647", b"\xc2\xff\xff\xff\x7f"),
            (b"2147483648", b"\x0a2147483648"),
            (b"007", b"\x03007"),
        ] {
            assert_eq!(string(text, true), bytes, "{}", text.escape_ascii());
        }
        assert_eq!(string(&[b'x'; 70], false)[..3], [0x40, 70, b'x']);
        assert_eq!(string(&[b'a'; 21], true), b"\xc3\x05\x15\x00a\xe0\x0b\x00");
        assert_eq!(string(&[b'a'; 20], true)[0], 20);
    }

    #[test]
    fn lengths_take_the_shortest_form() {
        let of = |length| {
            let mut out = Vec::new();
            put_length(length, &mut out);
            out
        };
        assert_eq!(of(63), [63]);
        assert_eq!(of(64), [0x40, 64]);
        assert_eq!(of(16383), [0x7f, 0xff]);
        assert_eq!(of(16384), [0x80, 0, 0, 0x40, 0]);
        assert_eq!(of(1 << 32), [0x81, 0, 0, 0, 1, 0, 0, 0, 0]);
    }

    #[test]
    fn an_entry_says_what_is_known_of_it() {
        let mut out = Vec::new();
        let value = Value::String(StringValue::Integer(7));
        let expiry = Some(UnixMillis(0x0102));
        Encoder::new(true).entry(b"k", value, expiry, StoredAccess::Idle { seconds: 100 }, &mut out);
        assert_eq!(out, b"\xfc\x02\x01\x00\x00\x00\x00\x00\x00\xf8\x40\x64\x00\x01k\xc0\x07");
        out.clear();
        Encoder::new(true).entry(b"12", value, None, StoredAccess::Frequency(200), &mut out);
        assert_eq!(out, b"\xf9\xc8\x00\xc0\x0c\xc0\x07");
    }
}
