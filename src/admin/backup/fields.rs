//! The expiries of hash fields in a copy.
//!
//! `import --follow` suspends them like those of keys (`expiries`). They end at 2^46 ms, so their shift is smaller, and
//! it must also be applied within serialized values.

use std::collections::BTreeMap;
use std::ops::Range;

use super::pipeline::{Pipeline, Purpose};
use super::values::Decoder;
use crate::admin::Failure;
use crate::admin::reply::Reply;
use crate::admin::trees::CollectTree;
use crate::base::clock::UnixMillis;
use crate::base::number::parse_i64;
use crate::base::slot::key_slot;
use crate::keyspace::hash::Hash;
use crate::keyspace::{LoadedValue, Object, Value};
use crate::persistence::rdb::{Dialect, Encoder, payload};

/// Expiries before this time, in the year 2248, are suspended.
const FAR_MS: i64 = 1 << 43;
const SHIFT_MS: i64 = 6 * FAR_MS;
const SUSPENDED: Range<i64> = SHIFT_MS..SHIFT_MS + FAR_MS;
/// The RDB type of Valkey's hashes with expiries. Redis has the types behind it.
const VALKEY_KIND: u8 = 22;
/// How many hashes are fetched at once.
const DUMPS_MAX: usize = 64;

/// Why an expiry from `FAR_MS` to the end of `SUSPENDED` is refused: it would be confused with suspended ones.
pub const TOO_FAR: &str = "--follow cannot suspend the expiry of a hash field between the years 2248 and 3920";

fn suspended(at_ms: i64) -> Result<i64, &'static str> {
    match at_ms {
        ..FAR_MS => Ok(at_ms.max(1) + SHIFT_MS),
        _ if at_ms < SUSPENDED.end => Err(TOO_FAR),
        _ => Ok(at_ms),
    }
}

fn resumed(at_ms: i64) -> i64 {
    if SUSPENDED.contains(&at_ms) { at_ms - SHIFT_MS } else { at_ms }
}

/// The hash in a payload, if its type is one with expiries.
fn decode(payload: &[u8], decoder: &Decoder) -> Option<Hash> {
    match payload::is_hash_with_expiries(payload).then(|| decoder.decode(payload))?? {
        LoadedValue::Object(Object::Hash(hash)) => Some(hash),
        _ => None,
    }
}

/// The time at which the hash in a payload loses its last field, if all its fields expire.
pub fn end_ms(payload: &[u8], decoder: &Decoder) -> Option<i64> {
    let hash = decode(payload, decoder).filter(|hash| hash.expiries().count() == hash.len())?;
    hash.expiries().map(|(_, expiry)| expiry.get()).max()
}

/// Whether two payloads are hashes with the same fields, values and expiries, suspended or not. Fields that have
/// expired by `now_ms` do not count.
pub fn are_equal(payloads: [&[u8]; 2], now_ms: i64, decoder: &Decoder) -> bool {
    let [one, other] = payloads.map(|payload| {
        let LoadedValue::Object(object) = decoder.decode(payload)? else { return None };
        let Object::Hash(hash) = &object else { return None };
        let fields = hash.iter().map(|(field, value)| {
            let field = field.to_vec();
            let at_ms = hash.expiry(&field).map_or(i64::MAX, |expiry| resumed(expiry.get()));
            (field, (value.to_vec(), at_ms))
        });
        Some(fields.filter(|(_, (_, at_ms))| *at_ms > now_ms).collect_tree::<BTreeMap<_, _>>())
    });
    one.is_some() && one == other
}

/// Suspends the expiries of fields in a payload, which keeps its dialect. Any other payload stays as it is.
///
/// # Errors
/// [`TOO_FAR`].
pub fn suspend_in_payload(payload: &mut Vec<u8>, decoder: &Decoder) -> Result<(), &'static str> {
    let Some(mut hash) = decode(payload, decoder) else { return Ok(()) };
    let expiries: Vec<_> = hash.expiries().map(|(field, expiry)| (field.to_vec(), expiry.get())).collect();
    for (field, at_ms) in expiries {
        hash.set_expiry(&field, Some(UnixMillis(suspended(at_ms)?)));
    }
    let dialect = if payload.first() == Some(&VALKEY_KIND) { Dialect::Valkey9 } else { Dialect::Redis8 };
    payload.clear();
    payload::write(Value::Object(&Object::Hash(hash)), &mut Encoder::new(false).with_dialect(dialect), payload);
    Ok(())
}

/// Rewrites a command of the source that sets the expiry of fields, so that it sets the suspended one. `name` is in
/// upper case. Relative times count from `now_ms`.
///
/// # Errors
/// [`TOO_FAR`].
pub fn suspend_in(name: &[u8], words: &mut [Vec<u8>], now_ms: i64, decoder: &Decoder) -> Result<(), &'static str> {
    let convert = |time: &mut Vec<u8>, unit_ms: i64, is_absolute: bool| {
        // The target refuses a time that is not a number.
        if let Some(number) = parse_i64(time) {
            let at_ms = number.saturating_mul(unit_ms).saturating_add(if is_absolute { 0 } else { now_ms });
            *time = suspended(at_ms)?.to_string().into_bytes();
        }
        Ok(())
    };
    match (name, words) {
        (b"HPEXPIREAT" | b"HEXPIREAT" | b"HPEXPIRE" | b"HEXPIRE", [command, _, time, ..]) => {
            *command = b"HPEXPIREAT".to_vec();
            convert(time, if name.starts_with(b"HP") { 1 } else { 1000 }, name.ends_with(b"AT"))
        }
        (b"HSETEX" | b"HGETEX", [_, _, options @ ..]) => {
            let at = find_expiry_option(options, if name == b"HSETEX" { 2 } else { 1 });
            let Some([option, time, ..]) = at.and_then(|at| options.get_mut(at..)) else { return Ok(()) };
            let form = std::mem::replace(option, b"PXAT".to_vec()).to_ascii_uppercase();
            convert(time, if form.starts_with(b"P") { 1 } else { 1000 }, form.ends_with(b"AT"))
        }
        (b"RESTORE" | b"RESTORE-ASKING", [_, _, _, payload, ..]) => suspend_in_payload(payload, decoder),
        _ => Ok(()),
    }
}

/// The index of EX, PX, EXAT or PXAT. Redis also accepts it behind the fields, each of which has `field_words` words.
fn find_expiry_option(options: &[Vec<u8>], field_words: usize) -> Option<usize> {
    let mut at = 0;
    loop {
        match options.get(at)?.to_ascii_uppercase().as_slice() {
            b"EX" | b"PX" | b"EXAT" | b"PXAT" => return Some(at),
            b"FIELDS" => {
                let count = usize::try_from(parse_i64(options.get(at + 1)?)?).ok()?;
                at = count.checked_mul(field_words)?.checked_add(at + 2)?;
            }
            _ => at += 1,
        }
    }
}

/// Gives the suspended fields of these keys of the target their real expiries.
///
/// # Errors
/// A primary is gone or refuses.
pub fn resume(pipeline: &mut Pipeline, keys: &[Reply]) -> Result<(), Failure> {
    let (decoder, types) = (Decoder::new(), pipeline.query("TYPE", keys.iter().map(Reply::bytes))?);
    let hashes = keys.iter().zip(types).filter(|(_, kind)| kind.text() == "hash").map(|(key, _)| key.bytes());
    for hashes in hashes.collect::<Vec<_>>().chunks(DUMPS_MAX) {
        for (key, dump) in hashes.iter().zip(pipeline.query("DUMP", hashes.iter().copied())?) {
            let Some(hash) = decode(dump.bytes(), &decoder) else { continue };
            for (field, expiry) in hash.expiries().filter(|(_, expiry)| SUSPENDED.contains(&expiry.get())) {
                let real = resumed(expiry.get()).to_string();
                let words: [&[u8]; 6] = [b"HPEXPIREAT", key, real.as_bytes(), b"FIELDS", b"1", field];
                pipeline.push(key_slot(key), Purpose::Repeatable, &words)?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_an_expiry_is_suspended() {
        let shifted = (SHIFT_MS + 7000).to_string();
        for (given, expected) in [
            ("HPEXPIREAT h 7000 GT FIELDS 1 a", Ok("HPEXPIREAT h @ GT FIELDS 1 a")),
            ("HEXPIRE h 2 FIELDS 1 a", Ok("HPEXPIREAT h @ FIELDS 1 a")),
            ("HSETEX h FNX exat 7 FIELDS 1 EX 1", Ok("HSETEX h FNX PXAT @ FIELDS 1 EX 1")),
            ("HSETEX h FIELDS 1 EX 1 PX 2000", Ok("HSETEX h FIELDS 1 EX 1 PXAT @")),
            ("HGETEX h PERSIST FIELDS 2 EX 1", Ok("HGETEX h PERSIST FIELDS 2 EX 1")),
            ("HPEXPIREAT h 70368744177663 FIELDS 1 a", Ok("HPEXPIREAT h 70368744177663 FIELDS 1 a")),
            ("HPEXPIREAT h @ FIELDS 1 a", Err(TOO_FAR)),
        ] {
            let line = given.replace('@', &shifted);
            let mut words: Vec<Vec<u8>> = line.split(' ').map(|word| word.as_bytes().to_vec()).collect();
            let found = suspend_in(&words[0].clone(), &mut words, 5000, &Decoder::new()).map(|()| words.join(&b' '));
            assert_eq!(found, expected.map(|line| line.replace('@', &shifted).into_bytes()), "{given}");
        }
    }
}
