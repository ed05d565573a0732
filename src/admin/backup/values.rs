//! Compares serialized values, whatever their encodings and the order of their elements. No I/O.

use xxhash_rust::xxh3::{Xxh3Default, xxh3_64, xxh3_128, xxh3_128_with_seed};

use crate::config::{Config, RdbVersionCheck};
use crate::keyspace::{LoadedValue, Value};
use crate::persistence::rdb::{Encoder, LoadLimits, PlainType, payload, read_elements};

pub struct Decoder {
    limits: LoadLimits,
}

impl Decoder {
    pub fn new() -> Decoder {
        Decoder { limits: LoadLimits::of(&Config::default()) }
    }

    /// Returns the value in a payload of DUMP, unless it is damaged or of a type that slotcore does not have.
    pub fn decode<'a>(&self, payload: &'a [u8]) -> Option<LoadedValue<'a>> {
        payload::open_with(payload, true, RdbVersionCheck::Relaxed).ok()?.value(&self.limits).ok()
    }

    /// Whether two payloads have the same contents. Hashes whose fields expire need `fields::are_equal`.
    pub fn are_equal(&self, one: &[u8], other: &[u8]) -> bool {
        payload::body(one) == payload::body(other)
            || match Fingerprint::of_payload(one) {
                Some(print) => print.matches(other),
                None => self.in_own_form(one).is_some_and(|one| Some(one) == self.in_own_form(other)),
            }
    }

    /// A stream or a module's value, in the form that slotcore serializes.
    fn in_own_form(&self, payload: &[u8]) -> Option<Vec<u8>> {
        let LoadedValue::Object(object) = self.decode(payload)? else { return None };
        let mut bytes = Vec::new();
        Encoder::new(false).value(Value::Object(&object), &mut bytes);
        Some(bytes)
    }
}

/// A hash of a value's elements. Their order counts only in strings and lists.
#[derive(Clone)]
pub struct Fingerprint {
    plain_type: PlainType,
    ordered: Xxh3Default,
    /// The exclusive or of the elements' hashes.
    unordered: u128,
}

impl Fingerprint {
    /// Of a value without elements.
    pub fn new(plain_type: PlainType) -> Fingerprint {
        Fingerprint { plain_type, ordered: Xxh3Default::new(), unordered: 0 }
    }

    /// `None` if the payload is damaged, or its type is not plain.
    fn of_payload(payload: &[u8]) -> Option<Fingerprint> {
        let (&kind, value) = payload::body(payload).split_first()?;
        let mut print = Fingerprint::new(PlainType::of(kind)?);
        read_elements(kind, value, &mut |words| print.add(words)).ok()?;
        Some(print)
    }

    /// Adds an element. A string may be cut into pieces anywhere.
    pub fn add(&mut self, words: &[&[u8]]) {
        match (self.plain_type, words) {
            (PlainType::String, [piece]) => self.ordered.update(piece),
            (PlainType::List, [element]) => self.ordered.update(&xxh3_128(element).to_le_bytes()),
            // Redis 7 drops the sign of a zero that ZADD gives to a small set.
            (PlainType::SortedSet, [b"-0", member]) => self.add(&[b"0", member]),
            (_, [first, second]) => self.unordered ^= xxh3_128_with_seed(second, xxh3_64(first)),
            _ => words.iter().for_each(|member| self.unordered ^= xxh3_128(member)),
        }
    }

    /// Whether a payload has the type and the elements that were added.
    pub fn matches(self, payload: &[u8]) -> bool {
        let result = |print: Fingerprint| (print.plain_type, print.ordered.digest128(), print.unordered);
        Fingerprint::of_payload(payload).map(result) == Some(result(self))
    }
}
