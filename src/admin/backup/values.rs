//! Compares serialized values, whatever their encodings and the order of their elements. No I/O.

use sha2::{Digest, Sha256};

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
    ordered: Sha256,
    /// The exclusive or of the elements' hashes.
    unordered: [u8; 32],
}

impl Fingerprint {
    /// Of a value without elements.
    pub fn new(plain_type: PlainType) -> Fingerprint {
        Fingerprint { plain_type, ordered: Sha256::new(), unordered: [0; 32] }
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
        let add_words = |hash: &mut Sha256| {
            for word in words {
                hash.update(word.len().to_le_bytes());
                hash.update(word);
            }
        };
        match self.plain_type {
            PlainType::String => words.iter().for_each(|piece| self.ordered.update(piece)),
            PlainType::List => add_words(&mut self.ordered),
            PlainType::Set | PlainType::SortedSet | PlainType::Hash => {
                let mut hash = Sha256::new();
                add_words(&mut hash);
                self.unordered.iter_mut().zip(hash.finalize()).for_each(|(sum, byte)| *sum ^= byte);
            }
        }
    }

    /// Whether a payload has the type and the elements that were added.
    pub fn matches(self, payload: &[u8]) -> bool {
        let result = |print: Fingerprint| (print.plain_type, print.ordered.finalize(), print.unordered);
        Fingerprint::of_payload(payload).map(result) == Some(result(self))
    }
}
