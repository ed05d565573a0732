//! The commands that add and remove samples. Those that take the time from the clock are recorded with that time.

use super::creation::{create_for_sample, parse_policy};
use super::{OTHER_TYPE, edit, existing, is_only_on_primary, links, notify, refused};
use crate::base::number::{parse_f64, parse_i64};
use crate::config::DuplicatePolicy;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::spec::CommandResult;
use crate::keyspace::Key;
use crate::keyspace::modules::time_series::{
    Added, Sample, TimeSeries, accepted_value, find_word, parse_bounds, wrong_arity,
};
use crate::resp::Args;

const NO_SERIES: CommandError = CommandError::text_static("ERR TSDB: the key is not a TSDB key");
const BAD_TIME: CommandError = CommandError::text_static("ERR TSDB: invalid timestamp");

/// TS.ADD key time value [option ...]. Replies with the time of the sample, or with the newest if the sample is ignored.
pub fn add(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let key = cx.key(&args[1]);
    let sample = parse_sample(cx, &args[2], &args[3])?;
    let options = args.skip(4);
    let policy = parse_policy(&options, "ON_DUPLICATE");
    // A series that is new has no use for the policy, so a wrong one does not matter there.
    let found = match &policy {
        Ok(policy) => add_sample(cx, key, sample, *policy)?,
        Err(error) if cx.keyspace.peek(cx.db(), key).is_some() => return Err(error.clone()),
        Err(_) => None,
    };
    if found.is_none() {
        create_for_sample(cx, "ts.add", key, &options)?;
        add_sample(cx, key, sample, None)?;
    }
    let added = found.unwrap_or(Added::Stored);
    if added == Added::Stored && (found.is_none() || &args[2] == b"*") {
        let mut digits = itoa::Buffer::new();
        let time = digits.format(sample.time).as_bytes();
        match policy {
            Ok(Some(policy)) => {
                cx.journal_as(&[b"TS.ADD", key.bytes, time, &args[3], b"ON_DUPLICATE", policy.as_str().as_bytes()])
            }
            _ => cx.journal_as(&[b"TS.ADD", key.bytes, time, &args[3]]),
        }
    }
    notify(cx, "ts.add", key.bytes);
    reply_time(cx, added, sample);
    Ok(())
}

/// TS.MADD key time value [key time value ...]. Each sample succeeds or fails by itself.
pub fn add_many(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if args.len() % 3 != 1 {
        return Err(refused(wrong_arity("ts.madd")));
    }
    let mut digits = itoa::Buffer::new();
    let now = digits.format(cx.keyspace.now().get()).as_bytes();
    let mut recorded: Vec<&[u8]> = vec![b"TS.MADD"];
    cx.reply.array(args.len() / 3);
    cx.for_each_key(args, 3, |cx, at, key| {
        let time = if &args[at + 1] == b"*" { now } else { &args[at + 1] };
        let result = parse_sample(cx, time, &args[at + 2])
            .and_then(|sample| Ok((add_sample(cx, key, sample, None)?.ok_or(NO_SERIES)?, sample)));
        if matches!(result, Ok((Added::Stored, _))) && cx.journals() {
            recorded.extend([key.bytes, time, &args[at + 2]]);
        }
        match result {
            Ok((added, sample)) => {
                notify(cx, "ts.add", key.bytes);
                reply_time(cx, added, sample);
            }
            Err(error) => cx.reply.error(error.line()),
        }
    });
    if recorded.len() > 1 {
        cx.journal_as(&recorded);
    }
    Ok(())
}

/// TS.DEL key from to. Replies how many samples it has removed.
pub fn remove(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    const UNKNOWN_BUCKET: CommandError = CommandError::text_static(
        "ERR TSDB: When a series has compactions, deleting samples or compaction buckets beyond the series retention \
         period is not possible",
    );
    let (from, to) = parse_bounds(&args[2], &args[3]).map_err(refused)?;
    let key = cx.key(&args[1]);
    let checked_rules = if cx.has_strict_arguments() { links::rules_in_force(cx, key) } else { Vec::new() };
    let floor = if is_only_on_primary(cx, key) { 0 } else { existing(cx, key)?.floor() };
    if checked_rules.iter().any(|rule| rule.is_trimmed(from, floor)) {
        return Err(UNKNOWN_BUCKET);
    }
    let mut updates = Vec::new();
    let mut count = 0;
    edit(cx, key, &mut |series| {
        count = series.remove(from, to, &mut updates);
        count > 0
    });
    links::deliver(cx, key, updates);
    notify(cx, "ts.del", key.bytes);
    cx.reply.integer(count as i64);
    Ok(())
}

/// TS.INCRBY key number [TIMESTAMP time] [option ...], and TS.DECRBY, whose `sign` is -1.
pub fn add_to_newest(cx: &mut DataContext<'_>, args: &Args<'_>, command: &'static str, sign: f64) -> CommandResult {
    const BAD_NUMBER: CommandError = CommandError::text_static("ERR TSDB: invalid increase/decrease value");
    const TOO_EARLY: CommandError =
        CommandError::text_static("TSDB: timestamp must be equal to or higher than the maximum existing timestamp");
    const NOT_A_NUMBER: CommandError = CommandError::text_static("ERR TSDB: cannot increment/decrement NaN value");
    let key = cx.key(&args[1]);
    let found = cx.keyspace.peek(cx.db(), key).map(|value| value.collection().map(TimeSeries::newest));
    let found = found.transpose().map_err(|_| OTHER_TYPE)?;
    let number = parse_f64(&args[2]).filter(|number| !number.is_nan()).ok_or(BAD_NUMBER)?;
    let time = find_word(args, 3, "TIMESTAMP").map_or(Some(&b"*"[..]), |at| args.get(at + 1)).ok_or(BAD_TIME)?;
    let newest = found.flatten().unwrap_or_default();
    // Redis passes the command on without its time, and its clock may be ahead of this node's.
    let time = if cx.has_strict_arguments() {
        parse_time(cx, time)?
    } else {
        parse_time(cx, time).unwrap_or(0).max(newest.time)
    };
    if time < newest.time {
        return Err(TOO_EARLY);
    }
    if newest.value.is_nan() && cx.has_strict_arguments() {
        return Err(NOT_A_NUMBER);
    }
    if found.is_none() {
        create_for_sample(cx, command, key, &args.skip(3))?;
    }
    let sample = Sample { time, value: newest.value + sign * number };
    let added = add_sample(cx, key, sample, Some(DuplicatePolicy::Last))?.ok_or(NO_SERIES)?;
    if added == Added::Stored {
        cx.journal_as_number(&[command.as_bytes(), key.bytes, &args[2], b"TIMESTAMP"], time);
    }
    notify(cx, command, key.bytes);
    reply_time(cx, added, sample);
    Ok(())
}

/// Adds a sample, and writes the buckets that it closes or changes. `policy` replaces that of the series. `None` if there is no key.
fn add_sample(
    cx: &mut DataContext<'_>,
    key: Key<'_>,
    sample: Sample,
    policy: Option<DuplicatePolicy>,
) -> Result<Option<Added>, CommandError> {
    let is_replayed = !cx.has_strict_arguments();
    let mut entry = cx.keyspace.write(cx.db(), key);
    let Some(series) = entry.collection_mut::<TimeSeries>().map_err(|_| NO_SERIES)? else { return Ok(None) };
    let policy = policy.or(series.settings().duplicate_policy).unwrap_or(cx.config.ts_duplicate_policy);
    let mut updates = Vec::new();
    let added = match series.add(sample, policy, &mut updates) {
        // The primary has other defaults, which Redis does not pass on. Its sample wins, unless the retention has ended it.
        Err(_) if is_replayed => {
            series.add(sample, DuplicatePolicy::Last, &mut updates).unwrap_or(Added::Ignored(sample.time))
        }
        result => result.map_err(refused)?,
    };
    entry.commit((added == Added::Stored).into());
    links::deliver(cx, key, updates);
    Ok(Some(added))
}

fn reply_time(cx: &mut DataContext<'_>, added: Added, sample: Sample) {
    cx.reply.integer(if let Added::Ignored(newest_time) = added { newest_time } else { sample.time });
}

fn parse_sample(cx: &DataContext<'_>, time: &[u8], value: &[u8]) -> Result<Sample, CommandError> {
    let value = parse_value(value).or_else(|| Some(accepted_value(value).filter(|_| !cx.has_strict_arguments())?.0));
    let value = value.ok_or(CommandError::text_static("ERR TSDB: invalid value"))?;
    Ok(Sample { time: parse_time(cx, time)?, value })
}

/// `*` is the present.
fn parse_time(cx: &DataContext<'_>, word: &[u8]) -> Result<i64, CommandError> {
    match if word == b"*" { cx.keyspace.now().get() } else { parse_i64(word).ok_or(BAD_TIME)? } {
        time @ 0.. => Ok(time),
        _ => Err(CommandError::text_static("ERR TSDB: invalid timestamp, must be a nonnegative integer")),
    }
}

/// Reads a finite number as JSON writes it, or NaN.
fn parse_value(word: &[u8]) -> Option<f64> {
    let unsigned = word.strip_prefix(b"-").unwrap_or(word);
    let (whole, rest) = unsigned.split_at(unsigned.iter().take_while(|byte| byte.is_ascii_digit()).count());
    match (whole, rest) {
        ([], _) => unsigned.eq_ignore_ascii_case(b"nan").then_some(f64::NAN),
        ([b'0', _, ..], _) | (_, [b'.'] | [b'.', b'e' | b'E', ..]) => None,
        _ => str::from_utf8(word).ok()?.parse().ok().filter(|value: &f64| value.is_finite()),
    }
}
