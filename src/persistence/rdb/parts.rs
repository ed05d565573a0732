//! Large values into bytes, in parts: the walk of a snapshot has a slice of time for each.
//!
//! [`Encoder::begin`] writes what stands before the elements, [`Encoder::go_on`] some elements more. The value must not change in
//! between, which is the caller's to see to. The bytes are those of a value of the same elements, in some order of a file.

use super::array::ArrayParts;
use super::encode::{Encoder, GroupsPlace, StreamForm, put_length, put_stream_counters};
use super::module::ModuleParts;
use crate::base::clock::UnixMillis;
use crate::keyspace::listpack::Digits;
use crate::keyspace::modules::ModuleValue;
use crate::keyspace::set::SetForm;
use crate::keyspace::stream::{Stream, StreamId};
use crate::keyspace::{Object, StoredAccess, Value};

/// A collection with so many elements is large, and so is a stream with so many pending entries.
const ELEMENTS_MIN: usize = 2048;
/// A list or a stream with so many nodes is; they have some KiB each.
const NODES_MIN: usize = 16;
/// A collection with fewer is large if it takes so much memory.
const MEMORY_BYTES_MIN: usize = 256 << 10;
/// Elements between two looks at what has come out, if there are many.
const STEP_ELEMENTS: usize = 32;

/// Where a value stands that is encoded in parts.
#[derive(Clone, Debug)]
pub enum Parts {
    Elements(ElementParts),
    Module(ModuleParts),
    Array(ArrayParts),
}

/// The same for a collection.
#[derive(Clone, Copy, Debug)]
pub struct ElementParts {
    /// Elements or nodes of the whole.
    total: u64,
    /// A cursor, or how many elements or nodes are behind it.
    place: u64,
    /// How many elements of the bucket at the cursor are behind it.
    in_bucket: u64,
    /// Elements or nodes to come.
    left: u64,
    /// The last node of a stream that is behind it.
    last_node: Option<StreamId>,
    tail: Tail,
    form: StreamForm,
}

/// What is still to come of the part behind a stream's nodes.
#[derive(Clone, Copy, Debug)]
enum Tail {
    All,
    Groups(GroupsPlace),
    Nothing,
}

fn pending_count(stream: &Stream) -> usize {
    stream.groups.iter().map(|(_, group)| group.pending().len()).sum()
}

/// The elements or nodes of a collection that can be encoded in parts, and how many make it large.
fn counts(value: Value<'_>) -> Option<(u64, usize)> {
    let (count, min) = match value {
        Value::Object(Object::Hash(hash)) if hash.listpack().is_none() => (hash.len(), ELEMENTS_MIN),
        Value::Object(Object::Set(set)) if matches!(set.form(), SetForm::Large(_)) => (set.len(), ELEMENTS_MIN),
        Value::Object(Object::SortedSet(set)) if set.listpack().is_none() => (set.len(), ELEMENTS_MIN),
        Value::Object(Object::List(list)) => (list.parts_len(), NODES_MIN),
        Value::Object(Object::Stream(stream)) if pending_count(stream) >= ELEMENTS_MIN => {
            (stream.log.stored_nodes_count(), 0)
        }
        Value::Object(Object::Stream(stream)) => (stream.log.stored_nodes_count(), NODES_MIN),
        Value::Object(Object::Hash(_) | Object::Set(_) | Object::SortedSet(_) | Object::Module(_))
        | Value::String(_) => return None,
    };
    Some((count as u64, min))
}

fn parts_count(value: Value<'_>) -> Option<u64> {
    counts(value).map(|(count, _)| count)
}

impl ElementParts {
    /// Moves on by the `count` elements that were written, of `seen_count` that a scan has given up to the cursor `next`.
    fn pass(&mut self, count: u64, seen_count: u64, next: u64) {
        self.in_bucket += count;
        if self.in_bucket >= seen_count {
            (self.place, self.in_bucket) = (next, 0);
        }
    }
}

impl Parts {
    /// How much of its budget the last part has used beyond the bytes that it has written.
    pub fn extra_work_bytes(&self) -> usize {
        match self {
            Parts::Module(parts) => parts.compressor_input_bytes,
            Parts::Array(parts) => parts.saved_bytes,
            Parts::Elements(_) => 0,
        }
    }

    /// Whether this can be the value that was begun with, as far as its size tells.
    pub fn fits(&self, value: Value<'_>) -> bool {
        match (self, value) {
            (Parts::Elements(parts), value) => parts_count(value) == Some(parts.total),
            (Parts::Module(parts), Value::Object(Object::Module(value))) => parts.fits(value),
            (Parts::Array(parts), Value::Object(Object::Module(ModuleValue::Array(array)))) => parts.fits(array),
            (Parts::Module(_) | Parts::Array(_), _) => false,
        }
    }
}

impl Encoder {
    /// Whether a value is encoded in parts where there is a choice.
    pub fn is_large(value: Value<'_>) -> bool {
        const SAMPLES_COUNT: usize = 16;
        match value {
            Value::String(_) => false,
            Value::Object(Object::Module(value)) => value.is_large(),
            Value::Object(object) => counts(value).is_some_and(|(count, min)| {
                count >= min as u64 || count > 1 && object.memory_bytes(SAMPLES_COUNT) >= MEMORY_BYTES_MIN
            }),
        }
    }

    /// What a file has before the elements of a large value, as [`Encoder::entry`] writes it. `None`, and nothing written, when
    /// the value is not large.
    pub fn begin(
        &mut self,
        key: &[u8],
        value: Value<'_>,
        expiry: Option<UnixMillis>,
        access: StoredAccess,
        out: &mut Vec<u8>,
    ) -> Option<Parts> {
        Encoder::is_large(value).then(|| self.begin_large(key, value, expiry, access, out))
    }

    /// The same for a value that has been found [large](Encoder::is_large) since it last changed.
    pub fn begin_large(
        &mut self,
        key: &[u8],
        value: Value<'_>,
        expiry: Option<UnixMillis>,
        access: StoredAccess,
        out: &mut Vec<u8>,
    ) -> Parts {
        self.entry_head(key, value, expiry, access, out);
        self.begin_content(value, StreamForm::Version10, self.compress, out)
    }

    /// As [`Encoder::begin`], with the type of the value alone before its elements: how a payload begins. Like a
    /// large string there, a blob is not compressed.
    pub fn begin_value(&mut self, value: Value<'_>, out: &mut Vec<u8>) -> Option<Parts> {
        Encoder::is_large(value).then(|| {
            out.push(self.type_of(value));
            self.begin_content(value, self.payload_form(value), false, out)
        })
    }

    fn begin_content(&self, value: Value<'_>, form: StreamForm, compresses_blobs: bool, out: &mut Vec<u8>) -> Parts {
        let total = parts_count(value).unwrap_or(0);
        match value {
            Value::Object(Object::Module(ModuleValue::Array(array))) => {
                return Parts::Array(ArrayParts::begin(array, out));
            }
            Value::Object(Object::Module(value)) => {
                return Parts::Module(ModuleParts::begin(value, compresses_blobs, out));
            }
            Value::Object(Object::Hash(hash)) => self.hash_head(hash, out),
            _ => put_length(total, out),
        }
        Parts::Elements(ElementParts {
            total,
            place: 0,
            in_bucket: 0,
            left: total,
            last_node: None,
            tail: Tail::All,
            form,
        })
    }

    /// Writes elements of about `budget` bytes more; whether there are others to come.
    ///
    /// # Panics
    /// When the value has changed since the beginning, and has other elements now.
    pub fn go_on(&mut self, value: Value<'_>, parts: &mut Parts, budget: usize, out: &mut Vec<u8>) -> bool {
        let end = out.len().saturating_add(budget.max(1));
        let parts = match (parts, value) {
            (Parts::Elements(parts), _) => parts,
            (Parts::Module(parts), Value::Object(Object::Module(value))) => {
                return parts.go_on(value, &mut self.compressor, end, out);
            }
            (Parts::Array(parts), Value::Object(Object::Module(ModuleValue::Array(array)))) => {
                return parts.go_on(array, self, end, out);
            }
            (Parts::Module(_) | Parts::Array(_), _) => panic!("a value does not change while it is encoded"),
        };
        while parts.left > 0 && out.len() < end {
            self.step(value, parts, out);
        }
        let Value::Object(Object::Stream(stream)) = value else { return parts.left > 0 };
        if parts.left == 0 {
            let from = match parts.tail {
                Tail::All => {
                    put_stream_counters(stream, out);
                    GroupsPlace::default()
                }
                Tail::Groups(place) => place,
                Tail::Nothing => return false,
            };
            parts.tail = self.stream_groups(stream, parts.form, from, end, out).map_or(Tail::Nothing, Tail::Groups);
        }
        !matches!(parts.tail, Tail::Nothing)
    }

    fn step(&mut self, value: Value<'_>, parts: &mut ElementParts, out: &mut Vec<u8>) {
        let (mut digits, mut count) = (Digits::new(), 0);
        let left = parts.left as usize;
        // Few elements are large ones.
        let step_count = if parts.total < ELEMENTS_MIN as u64 { 1 } else { STEP_ELEMENTS };
        // A scan gives a whole bucket. Of large elements, a step writes only the next one.
        let (wanted, mut seen_count) = (parts.in_bucket, 0);
        let mut takes_next = || {
            seen_count += 1;
            step_count > 1 || seen_count == wanted + 1
        };
        match value {
            Value::Object(Object::Hash(hash)) => {
                let earliest = hash.earliest_expiry();
                let next = hash.scan_with_expiries(parts.place, step_count, &mut |field, value, expiry| {
                    if takes_next() {
                        self.hash_field((field, value), expiry, earliest, out);
                        count += 1;
                    }
                });
                parts.pass(count, seen_count, next);
            }
            Value::Object(Object::Set(set)) => {
                let next = set.scan(parts.place, step_count, &mut |member| {
                    if takes_next() {
                        self.string(member.as_bytes(&mut digits), out);
                        count += 1;
                    }
                });
                parts.pass(count, seen_count, next);
            }
            // From the greatest to the smallest, as everywhere.
            Value::Object(Object::SortedSet(set)) => {
                for (member, score) in set.walk(left.saturating_sub(step_count)..left, true) {
                    self.string(member.as_bytes(&mut digits), out);
                    out.extend_from_slice(&score.to_le_bytes());
                    count += 1;
                }
                parts.place += count;
            }
            Value::Object(Object::List(list)) => {
                if let Some(part) = list.part(parts.place as usize) {
                    self.node(part, out);
                    count += 1;
                }
                parts.place += 1;
            }
            Value::Object(Object::Stream(stream)) => {
                if let Some((id, listpack)) = stream.log.node_after(parts.last_node) {
                    self.stream_node(id, listpack, out);
                    parts.last_node = Some(id);
                    count += 1;
                }
                parts.place += 1;
            }
            Value::Object(Object::Module(_)) | Value::String(_) => {}
        }
        parts.left = parts.left.checked_sub(count).expect("no more elements than at the beginning");
        // Buckets of a table may be empty; the end of it is the end of the elements.
        let is_at_end = parts.place == 0 && parts.in_bucket == 0
            || count == 0 && !matches!(value, Value::Object(Object::Hash(_) | Object::Set(_)));
        assert!(parts.left == 0 || !is_at_end, "a value does not change while it is encoded");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::hash::Hash;
    use crate::keyspace::list::{End, Incoming, List, ListLimits};
    use crate::keyspace::set::{Set, SetLimits};
    use crate::keyspace::sorted_set::{Limits, SortedSet};
    use crate::keyspace::stream::{Group, NodeLimits, Pending};
    use crate::persistence::rdb::Purpose;
    use crate::persistence::rdb::decode::{LoadLimits, Step, ValueDecoder, decode_value};

    const LIMITS: LoadLimits = LoadLimits {
        hash: crate::keyspace::hash::HashLimits { entries: 5, value_bytes: 20 },
        set: SetLimits { intset_entries: 6, listpack_entries: 4, listpack_value_bytes: 20 },
        sorted_set: Limits { entries: 4, value_bytes: 20 },
        list: ListLimits { size: 4, compress_depth: 1 },
    };

    fn word(number: usize) -> Vec<u8> {
        format!("word {number}").into_bytes()
    }

    fn objects(count: usize) -> Vec<Object> {
        let (mut hash, mut set, mut list) = (Hash::large(), Set::large(), List::large(Default::default()));
        for number in 0..count {
            hash.set(&word(number), &[b'v'; 30], LIMITS.hash);
            set.add(crate::keyspace::listpack::Element::Bytes(&word(number)), LIMITS.set);
            list.push(End::Back, Incoming::copied(&[word(number), vec![b'.'; 40]].concat()));
        }
        let scores = (0..count).map(|number| ((number % 77) as f64, word(number))).collect();
        let sorted = SortedSet::from_entries(scores, LIMITS.sorted_set);
        let stream = Object::Stream(stream(count));
        vec![Object::Hash(hash), Object::Set(set), Object::List(list), Object::SortedSet(sorted), stream]
    }

    /// With a group in which half of the entries wait.
    fn stream(count: usize) -> Stream {
        let mut stream = Stream::default();
        let mut group = Group::new(StreamId::new(count as u64, 1), Some(count as i64));
        let (consumer, _) = group.consumer_or_new(b"consumer", 5);
        // So no fact stands before the key.
        group.consumer_mut(consumer).active_ms = 5;
        for number in 1..=count as u64 {
            let value = word(number as usize);
            let words = [&b"field"[..], &value].into_iter();
            stream.log.append(StreamId::new(number, 1), words, NodeLimits { bytes: 4096, entries: 100 });
            if number % 2 == 0 {
                group.assign(StreamId::new(number, 1), Pending { delivered_ms: 9, deliveries: 2, consumer });
            }
        }
        assert!(stream.groups.create(b"group", group));
        stream
    }

    fn content(object: &Object) -> Vec<Vec<u8>> {
        let mut parts: Vec<Vec<u8>> = match object {
            Object::Hash(hash) => hash.iter().map(|(field, value)| [field.to_vec(), value.to_vec()].concat()).collect(),
            Object::Set(set) => set.iter().map(|member| member.to_vec()).collect(),
            Object::SortedSet(set) => {
                set.iter().map(|(member, score)| [member.to_vec(), score.to_string().into_bytes()].concat()).collect()
            }
            Object::List(list) => return list.to_vecs(),
            Object::Stream(_) | Object::Module(_) => {
                let mut bytes = Vec::new();
                Encoder::new(true).value(Value::Object(object), &mut bytes);
                return vec![bytes];
            }
        };
        parts.sort();
        parts
    }

    #[test]
    fn the_parts_of_a_large_value_are_the_value() {
        for object in objects(if cfg!(miri) { 3000 } else { 9000 }) {
            let value = Value::Object(&object);
            for budget in [1, 1000, usize::MAX] {
                let (mut encoder, mut bytes, mut calls) = (Encoder::new(true), Vec::new(), 1);
                let mut parts = encoder.begin(b"key", value, None, StoredAccess::Unknown, &mut bytes).expect("large");
                while encoder.go_on(value, &mut parts, budget, &mut bytes) {
                    calls += 1;
                }
                assert!(calls > 8 || budget == usize::MAX && calls == 1, "{calls}");
                assert_eq!(bytes[1..5], *b"\x03key");
                let loaded = decode_value(bytes[0], &bytes[5..], &LIMITS).unwrap().expect("a value");
                let crate::keyspace::LoadedValue::Object(loaded) = loaded else { panic!("a string") };
                assert_eq!(content(&loaded), content(&object));
            }
        }
    }

    #[test]
    fn few_large_elements_come_one_in_each_part() {
        let (mut hash, mut set) = (Hash::large(), Set::large());
        for number in 0..25 {
            let large = [word(number), vec![b'.'; 20_000]].concat();
            hash.set(&word(number), &large, LIMITS.hash);
            set.add(crate::keyspace::listpack::Element::Bytes(&large), LIMITS.set);
        }
        for object in [Object::Hash(hash), Object::Set(set)] {
            let (mut encoder, mut bytes, value) = (Encoder::new(false), Vec::new(), Value::Object(&object));
            let (mut parts, mut parts_count) = (encoder.begin_value(value, &mut bytes).expect("large"), 1);
            while encoder.go_on(value, &mut parts, 1, &mut bytes) {
                parts_count += 1;
            }
            assert_eq!(parts_count, 25);
            let loaded = decode_value(bytes[0], &bytes[1..], &LIMITS).unwrap().expect("a value");
            let crate::keyspace::LoadedValue::Object(loaded) = loaded else { panic!("a string") };
            assert_eq!(content(&loaded), content(&object));
        }
    }

    #[test]
    fn a_large_value_is_decoded_in_many_steps_and_its_damage_is_found() {
        let decode = |kind, bytes: &[u8], purpose| {
            let mut decoder = ValueDecoder::new(kind, LIMITS, purpose)?;
            let (mut portions, mut steps_count) = (bytes.chunks(50_000).peekable(), 0);
            let mut step = Step::NeedsBytes;
            loop {
                match step {
                    Step::NeedsBytes => {
                        decoder.feed(portions.next().unwrap().to_vec().into(), portions.peek().is_none())
                    }
                    Step::Paused => steps_count += 1,
                    Step::Done(value) => return Ok::<_, crate::persistence::rdb::RdbError>((value, steps_count)),
                }
                step = decoder.step()?;
            }
        };
        for object in objects(9000) {
            let mut bytes = Vec::new();
            Encoder::new(false).value(Value::Object(&object), &mut bytes);
            let (kind, bytes) = (bytes[0], &bytes[1..]);
            let load = Purpose::Load { stored_bytes_max: 1 << 20 };
            let (Some(crate::keyspace::LoadedValue::Object(loaded)), 10..) = decode(kind, bytes, load).unwrap() else {
                panic!("too few steps");
            };
            assert_eq!(content(&loaded), content(&object));
            assert!(decode(kind, bytes, Purpose::Check).is_ok());
            let at = bytes.windows(9).position(|word| word == b"word 8999").unwrap();
            let twice = [&bytes[..at], b"word 8998", &bytes[at + 9..]].concat();
            for purpose in [load, Purpose::Check] {
                assert!(decode(kind, &bytes[..bytes.len() - 1], purpose).is_err());
                assert!(decode(kind, &[bytes, b"x"].concat(), purpose).is_err());
                assert_eq!(
                    decode(kind, &twice, purpose).is_ok(),
                    matches!(object, Object::List(_) | Object::Stream(_))
                );
            }
        }
    }

    #[test]
    fn pending_entries_come_in_parts_also_where_their_stream_has_no_entries() {
        let mut stream = Stream::default();
        for (name, count) in [(b"a", 3000), (b"b", 0), (b"c", 10)] {
            let mut group = Group::new(StreamId::MIN, None);
            group.consumer_or_new(b"m, who has none", 5);
            for number in 0..count {
                let (consumer, _) = group.consumer_or_new([b"l", b"n", b"o"][number % 3], 5);
                group.assign(StreamId::new(number as u64, 0), Pending { delivered_ms: 9, deliveries: 2, consumer });
            }
            assert!(stream.groups.create(name, group));
        }
        let object = Object::Stream(stream);
        let value = Value::Object(&object);
        for budget in [1, 100, 5000] {
            let (mut encoder, mut bytes) = (Encoder::new(true), Vec::new());
            let mut parts = encoder.begin_value(value, &mut bytes).expect("large");
            let mut before = bytes.len();
            while encoder.go_on(value, &mut parts, budget, &mut bytes) {
                assert!(bytes.len() - std::mem::replace(&mut before, bytes.len()) < budget + 200);
            }
            assert!(bytes.len() > before, "the last part is not empty");
            assert!(bytes.len() - before < budget + 200 && vec![bytes] == content(&object), "{budget}");
        }
    }

    #[test]
    fn released_entries_and_idempotent_ids_come_back_from_each_form() {
        use crate::keyspace::stream::Retention;
        use crate::persistence::rdb::Dialect;

        let mut stream = stream(5000);
        let group = stream.groups.get_mut(b"group").unwrap();
        (1..=1000).rev().for_each(|number| group.release(StreamId::new(4 * number, 1), number as i64));
        // A consumer may have the name of the stand-in.
        let (namesake, _) = group.consumer_or_new(b"slotcore-released", 5);
        group.consumer_mut(namesake).active_ms = 5;
        stream.log.idempotency_or_new(Retention::DEFAULT).record(b"producer", b"7", StreamId::new(9, 1), 0);
        let object = Object::Stream(stream);
        for (dialect, kind) in [(Dialect::Redis7, 19), (Dialect::Redis8, 27), (Dialect::Valkey9, 19)] {
            for budget in [1, usize::MAX] {
                let (mut encoder, mut bytes) = (Encoder::new(true).with_dialect(dialect), Vec::new());
                let mut parts = encoder.begin_value(Value::Object(&object), &mut bytes).expect("large");
                while encoder.go_on(Value::Object(&object), &mut parts, budget, &mut bytes) {}
                assert_eq!(bytes[0], kind);
                let loaded = decode_value(kind, &bytes[1..], &LIMITS).unwrap().expect("a value");
                let crate::keyspace::LoadedValue::Object(loaded) = loaded else { panic!("a string") };
                assert_eq!(content(&loaded), content(&object));
                assert!(decode_value(kind, &bytes[1..bytes.len() - 1], &LIMITS).is_err());
            }
        }
    }

    /// A document of strings, each with so many random letters and so many equal ones.
    fn document(strings_count: usize, random_bytes: usize, equal_bytes: usize) -> Object {
        use crate::keyspace::modules::{Field, ModuleKind};

        let states = std::iter::successors(Some(1u64), |state| Some(state.wrapping_mul(0x5851_f42d_4c95_7f2d)));
        let mut letters = states.map(|state| char::from(b'#' + ((state >> 40) % 56) as u8));
        let string =
            |_| format!("\"{}{}\"", String::from_iter(letters.by_ref().take(random_bytes)), "x".repeat(equal_bytes));
        let text = format!("[{}]", (0..strings_count).map(string).collect::<Vec<_>>().join(","));
        let mut loader = ModuleKind::Json.loader(&[Field::Blob(text.len())]).unwrap();
        loader.go_on(&mut [std::borrow::Cow::Borrowed(text.as_bytes()).into()], usize::MAX).unwrap().expect("complete")
    }

    #[test]
    fn a_large_document_is_compressed_and_loaded_in_short_steps() {
        for (object, compresses, percent) in [
            (document(2000, 2, 100), true, 1..15),
            (document(2000, 2, 100), false, 100..101),
            (document(1, 0, 500_000), true, 1..3),
            (document(2000, 600, 600), true, 50..56),
            (document(200, 600, 0), true, 100..101),
            (document(2000, 600, 0), true, 100..101),
        ] {
            let value = Value::Object(&object);
            let mut plain = Vec::new();
            Encoder::new(false).value(value, &mut plain);
            let mut encoder = Encoder::new(compresses);
            let mut bytes = Vec::new();
            let mut parts = encoder.begin(b"key", value, None, StoredAccess::Unknown, &mut bytes).expect("large");
            let mut work_bytes = 0;
            while encoder.go_on(value, &mut parts, 1000, &mut bytes) {
                assert!(parts.extra_work_bytes() < 20_000);
                work_bytes += parts.extra_work_bytes();
            }
            assert!(work_bytes + bytes.len() >= plain.len());
            assert!(percent.contains(&(bytes.len() * 100 / plain.len())), "{} of {}", bytes.len(), plain.len());

            assert!(ValueDecoder::may_pay(bytes[0], &bytes[5..]));
            let mut decoder = ValueDecoder::of_whole(bytes[0], bytes[5..].to_vec().into(), LIMITS).unwrap();
            let mut steps = std::iter::repeat_with(|| decoder.step().unwrap()).enumerate();
            let Some((steps_count, Step::Done(in_steps))) = steps.find(|(_, step)| !matches!(step, Step::Paused))
            else {
                panic!("all bytes are there");
            };
            assert!(steps_count > plain.len() / 40_000);
            for loaded in [in_steps, decode_value(bytes[0], &bytes[5..], &LIMITS).unwrap()] {
                let Some(crate::keyspace::LoadedValue::Object(loaded)) = loaded else { panic!("no document") };
                assert!(content(&loaded) == content(&object));
            }
        }
    }

    #[test]
    fn what_is_small_is_written_whole() {
        for object in objects(100) {
            let mut bytes = Vec::new();
            let value = Value::Object(&object);
            assert!(Encoder::new(true).begin(b"key", value, None, StoredAccess::Unknown, &mut bytes).is_none());
            assert!(bytes.is_empty() && !Encoder::is_large(value));
        }
    }
}
