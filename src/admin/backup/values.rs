//! The two cases in which a serialized value is decoded: to compare it with the target's, and to send it in pieces. No
//! I/O.

use std::ops::ControlFlow;

use sha2::{Digest, Sha256};

use super::CHUNK_BYTES;
use crate::admin::Failure;
use crate::base::number::format_double;
use crate::config::{Config, RdbVersionCheck};
use crate::keyspace::list::End;
use crate::keyspace::{Digits, LoadedValue, Object, Value};
use crate::persistence::rdb::{Encoder, LoadLimits, payload};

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

    /// Whether two payloads have the same contents, whatever their encodings and the order of their elements.
    pub fn are_equal(&self, one: &[u8], other: &[u8]) -> bool {
        let print = |payload| self.decode(payload).map(|value| fingerprint(&value));
        payload::body(one) == payload::body(other) || print(one).is_some_and(|one| Some(one) == print(other))
    }
}

/// The command that adds elements to a value of this type. Streams have none that would keep their groups, and
/// hashes none that would keep the expiries of their fields. A module's value goes whole too.
pub fn append_command(value: &LoadedValue<'_>) -> Option<&'static str> {
    let LoadedValue::Object(object) = value else { return Some("APPEND") };
    match *object {
        Object::List(_) => Some("RPUSH"),
        Object::Set(_) => Some("SADD"),
        Object::SortedSet(_) => Some("ZADD"),
        Object::Hash(ref hash) => (!hash.has_expiries()).then_some("HSET"),
        Object::Stream(_) | Object::Module(_) => None,
    }
}

/// Calls `each` with the arguments that `append_command` takes for each element. A string's elements are its pieces
/// of `CHUNK_BYTES`. A stream or a module's value is one element, in the form that slotcore serializes. The expiry of a field is an element
/// of its own.
///
/// # Errors
/// Those of `each`.
pub fn for_each_element(
    value: &LoadedValue<'_>,
    mut each: impl FnMut(&[&[u8]]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (mut first, mut second, mut bytes) = (Digits::new(), Digits::new(), Vec::new());
    let object = match value {
        LoadedValue::Integer(integer) => return each(&[first.format(*integer).as_bytes()]),
        LoadedValue::Bytes(string) => return string.chunks(CHUNK_BYTES).try_for_each(|piece| each(&[piece])),
        LoadedValue::Object(object) => object,
    };
    match object {
        Object::List(list) => {
            let mut outcome = Ok(());
            list.walk(0, list.len(), End::Front, |item| {
                outcome = each(&[item.as_bytes(&mut first)]);
                if outcome.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
            outcome
        }
        Object::Set(set) => set.iter().try_for_each(|member| each(&[member.as_bytes(&mut first)])),
        Object::SortedSet(set) => set.iter().try_for_each(|(member, score)| {
            bytes.clear();
            format_double(score, &mut bytes);
            each(&[&bytes, member.as_bytes(&mut first)])
        }),
        Object::Hash(hash) => {
            hash.iter()
                .try_for_each(|(field, value)| each(&[field.as_bytes(&mut first), value.as_bytes(&mut second)]))?;
            hash.expiries().try_for_each(|(field, expiry)| each(&[field, &expiry.get().to_le_bytes(), b"expiry"]))
        }
        Object::Stream(_) | Object::Module(_) => {
            Encoder::new(false).value(Value::Object(object), &mut bytes);
            each(&[&bytes])
        }
    }
}

/// The type of a value, and the exclusive or of its elements' hashes. In strings and lists their positions count.
fn fingerprint(value: &LoadedValue<'_>) -> (Option<&'static str>, [u8; 32]) {
    let command = append_command(value);
    let step = u64::from(matches!(command, Some("APPEND" | "RPUSH")));
    let (mut sum, mut position) = ([0; 32], 0_u64);
    // The closure never fails.
    let _ = for_each_element(value, |words| {
        position += step;
        let mut hash = Sha256::new_with_prefix(position.to_le_bytes());
        for word in words {
            hash.update(word.len().to_le_bytes());
            hash.update(word);
        }
        sum.iter_mut().zip(hash.finalize()).for_each(|(sum, byte)| *sum ^= byte);
        Ok(())
    });
    (command, sum)
}
