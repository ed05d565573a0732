//! Suspends expiries while `import --follow` runs.
//!
//! The target is behind the source. If it expired keys by its own clock, it would lose a key whose expiry the source
//! has just extended. So, as on a replica, only the source's DEL removes an expired key. Each expiry is moved far ahead
//! by a constant, which keeps its value in the key itself, and is moved back at the end. No table of keys is needed.
//!
//! The expiries of hash fields cannot lie that far ahead, and are part of serialized values. `fields` suspends them.

use std::ops::Range;

use super::fields;
use super::loader::{Loader, count_keys};
use super::pipeline::{Pipeline, Purpose};
use crate::admin::Failure;
use crate::admin::reply::Reply;
use crate::base::number::parse_i64;
use crate::base::slot::key_slot;

/// Expiries from here on, 35,000 years ahead, need no suspension.
const FAR_MS: i64 = 1 << 50;
const SHIFT_MS: i64 = 4_000_000_000_000_000_000;
const SUSPENDED: Range<i64> = SHIFT_MS..SHIFT_MS + FAR_MS;
const SCAN_COUNT: &[u8] = b"2000";

/// The time that stands for the expiry `at_ms` while it is suspended. Both are milliseconds since the unix epoch.
pub fn suspended(at_ms: i64) -> i64 {
    if at_ms < FAR_MS { at_ms.max(1) + SHIFT_MS } else { at_ms }
}

/// The reverse of `suspended`. Any other time stays as it is.
pub fn resumed(at_ms: i64) -> i64 {
    if SUSPENDED.contains(&at_ms) { at_ms - SHIFT_MS } else { at_ms }
}

/// Rewrites a command of the source that sets an expiry, so that it sets the suspended one. `name` is in upper case.
/// Servers before Redis 7 also send relative times, which count from `now_ms`.
pub fn suspend_in(name: &[u8], words: &mut Vec<Vec<u8>>, now_ms: i64) {
    let is = |word: &[u8], option: &str| word.eq_ignore_ascii_case(option.as_bytes());
    let convert = |time: &mut Vec<u8>, unit_ms: i64, base_ms: i64| {
        // The target refuses a time that is not a number.
        if let Some(number) = parse_i64(time) {
            *time = suspended(number.saturating_mul(unit_ms).saturating_add(base_ms)).to_string().into_bytes();
        }
    };
    let convert_options = |options: &mut [Vec<u8>]| {
        let forms = [("PXAT", 1, 0), ("EXAT", 1000, 0), ("PX", 1, now_ms), ("EX", 1000, now_ms)];
        let mut options = options.iter_mut();
        while let Some(option) = options.next() {
            if ["IFEQ", "IFNE", "IFDEQ", "IFDNE"].iter().any(|condition| is(option, condition)) {
                // The value to compare with could look like an option.
                options.next();
            } else if let Some((_, unit_ms, base_ms)) = forms.iter().find(|(form, ..)| is(option, form))
                && let Some(time) = options.next()
            {
                convert(time, *unit_ms, *base_ms);
                *option = b"PXAT".to_vec();
            }
        }
    };
    let unit_ms = if name.starts_with(b"P") { 1 } else { 1000 };
    match (name, words.as_mut_slice()) {
        (b"PEXPIREAT" | b"EXPIREAT" | b"PEXPIRE" | b"EXPIRE", [command, _, time, ..]) => {
            convert(time, unit_ms, if name.ends_with(b"AT") { 0 } else { now_ms });
            *command = b"PEXPIREAT".to_vec();
        }
        (b"PSETEX" | b"SETEX", [command, _, time, value]) => {
            convert(time, unit_ms, now_ms);
            std::mem::swap(time, value);
            *command = b"SET".to_vec();
            words.insert(3, b"PXAT".to_vec());
        }
        (b"SET", [_, _, _, options @ ..]) | (b"GETEX" | b"INCREX", [_, _, options @ ..]) => convert_options(options),
        (b"MSETEX", [_, count, rest @ ..]) => {
            let pair_words = parse_i64(count).and_then(|count| usize::try_from(count).ok()?.checked_mul(2));
            convert_options(pair_words.and_then(|at| rest.get_mut(at..)).unwrap_or_default());
        }
        (b"RESTORE" | b"RESTORE-ASKING", [_, _, time, _, options @ ..]) if time.as_slice() != b"0" => {
            let is_absolute = options.iter().any(|option| is(option, "ABSTTL"));
            convert(time, 1, if is_absolute { 0 } else { now_ms });
            words.extend((!is_absolute).then(|| b"ABSTTL".to_vec()));
        }
        _ => {}
    }
}

/// Gives every key and hash field of the target whose expiry is suspended its real expiry.
///
/// # Errors
/// A primary is gone or refuses.
pub fn resume_all(loader: &mut Loader) -> Result<(), Failure> {
    // This waits for a node that loads its data, whose INFO would lack keys.
    loader.pipeline.ask_primaries(&[b"DBSIZE"])?;
    let count = count_keys(&mut loader.pipeline)?;
    for db in count.databases.into_iter().filter(|_| count.with_expiry > 0) {
        loader.select(db)?;
        scan(&mut loader.pipeline, |pipeline, keys| {
            let times = pipeline.query("PEXPIRETIME", keys.iter().map(Reply::bytes))?;
            for (key, time) in keys.iter().map(Reply::bytes).zip(times) {
                if let Reply::Integer(at_ms) = time
                    && SUSPENDED.contains(&at_ms)
                {
                    let real = resumed(at_ms).to_string();
                    pipeline.push(key_slot(key), Purpose::Repeatable, &[b"PEXPIREAT", key, real.as_bytes()])?;
                }
            }
            if count.has_expiring_fields { fields::resume(pipeline, keys) } else { Ok(()) }
        })?;
    }
    loader.settle()
}

/// Calls `each` with all keys of the target's current database, some at a time. A key may come more than once. If slots
/// have moved meanwhile, a key could have been missed, and the scan is repeated.
///
/// # Errors
/// A primary is gone or refuses, or those of `each`.
pub fn scan(
    pipeline: &mut Pipeline,
    mut each: impl FnMut(&mut Pipeline, &[Reply]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    loop {
        let layout = pipeline.current_layout()?;
        for shard in &layout.shards {
            let mut cursor = b"0".to_vec();
            loop {
                let reply = pipeline.ask(&shard.primary, &[b"SCAN", &cursor, b"COUNT", SCAN_COUNT])?;
                let [next, keys] = reply.items() else {
                    return Err(Failure::line(format!("{} answers SCAN with something else", shard.primary)));
                };
                each(pipeline, keys.items())?;
                cursor = next.bytes().to_vec();
                if cursor == b"0" {
                    break;
                }
            }
        }
        if pipeline.current_layout()?.has_same_slots(&layout) {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_an_expiry_is_suspended() {
        for (given, expected) in [
            ("PEXPIREAT k 7000 GT", "PEXPIREAT k @ GT"),
            ("EXPIREAT k 7", "PEXPIREAT k @"),
            ("EXPIRE k 2", "PEXPIREAT k @"),
            ("PEXPIRE k 2000", "PEXPIREAT k @"),
            ("SETEX k 2 v", "SET k v PXAT @"),
            ("PSETEX k 2000 v", "SET k v PXAT @"),
            ("SET k EX nx ex 2", "SET k EX nx PXAT @"),
            ("SET k v PXAT 7000", "SET k v PXAT @"),
            ("SET k v KEEPTTL", "SET k v KEEPTTL"),
            ("SET k v IFEQ ex PX 2000", "SET k v IFEQ ex PXAT @"),
            ("GETEX k EXAT 7", "GETEX k PXAT @"),
            ("MSETEX 2 k v EX 1 NX EX 2", "MSETEX 2 k v EX 1 NX PXAT @"),
            ("MSETEX 9 k v EX 2", "MSETEX 9 k v EX 2"),
            ("RESTORE k 0 p", "RESTORE k 0 p"),
            ("RESTORE k 2000 p", "RESTORE k @ p ABSTTL"),
            ("RESTORE k 7000 p absttl", "RESTORE k @ p absttl"),
        ] {
            let mut words: Vec<Vec<u8>> = given.split(' ').map(|word| word.as_bytes().to_vec()).collect();
            suspend_in(&words[0].clone(), &mut words, 5000);
            assert_eq!(words.join(&b' '), expected.replace('@', &suspended(7000).to_string()).as_bytes(), "{given}");
        }
        assert_eq!([7000, i64::MAX].map(|at_ms| resumed(suspended(at_ms))), [7000, i64::MAX]);
    }
}
