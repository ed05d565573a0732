//! The commands that read one series.

use super::{NO_KEY, OTHER_TYPE, existing, links, refused, series_of};
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::spec::CommandResult;
use crate::keyspace::Key;
use crate::keyspace::modules::time_series::{
    Direction, Rule, Sample, TimeSeries, begin_entries, begin_entry, parse_range, write_labels, write_newest,
    write_range, wrong_arity,
};
use crate::resp::{Args, Reply};

/// TS.GET key [LATEST].
pub fn get(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if args.len() > 3 {
        return Err(refused(wrong_arity("ts.get")));
    }
    let key = cx.key(&args[1]);
    let newest = series_of(cx.keyspace.read(cx.db(), key))?.newest();
    let latest = match args.get(2) {
        None => None,
        Some(word) if is_word(word, "LATEST") => latest(cx, key),
        Some(_) => return Err(CommandError::text_static("ERR TSDB: wrong 3rd argument")),
    };
    write_newest(latest.or(newest), &mut cx.reply);
    Ok(())
}

/// TS.INFO key [DEBUG].
pub fn info(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if args.len() > 3 {
        return Err(refused(wrong_arity("ts.info")));
    }
    let key = cx.key(&args[1]);
    let shows_chunks = args.get(2).is_some_and(|word| is_word(word, "DEBUG"));
    let source = links::source_in_force(cx, key);
    let rules = links::rules_in_force(cx, key);
    let series = series_of(cx.keyspace.read(cx.db(), key))?;
    let settings = series.settings();
    let (count, oldest) = series.count_and_oldest();
    let reply = &mut cx.reply;
    reply.map(if shows_chunks { 16 } else { 14 });
    for (name, number) in [
        ("totalSamples", count as i64),
        ("memoryUsage", series.memory_bytes() as i64),
        ("firstTimestamp", oldest.unwrap_or_default().time),
        ("lastTimestamp", series.newest().unwrap_or_default().time),
        ("retentionTime", settings.retention_ms),
        ("chunkCount", series.parts().len() as i64),
        ("chunkSize", settings.chunk_bytes.into()),
    ] {
        named(reply, name).integer(number);
    }
    named(reply, "chunkType").simple(settings.encoding.as_str());
    named(reply, "duplicatePolicy").simple(settings.duplicate_policy.unwrap_or(cx.config.ts_duplicate_policy).as_str());
    let labels: Vec<_> = series.labels().iter().map(|(name, value)| (name, Some(value))).collect();
    write_labels(&labels, named(reply, "labels"));
    match source {
        Some(source) => named(reply, "sourceKey").bulk(&source),
        None => named(reply, "sourceKey").null(),
    }
    write_rules(&rules, named(reply, "rules"));
    named(reply, "ignoreMaxTimeDiff").integer(settings.ignored_ms);
    named(reply, "ignoreMaxValDiff").double(settings.ignored_difference);
    if shows_chunks {
        named(reply, "keySelfName").bulk(key.bytes);
        write_chunks(series, named(reply, "Chunks"));
    }
    Ok(())
}

/// TS.RANGE key from to [option ...], and TS.REVRANGE.
pub fn range(cx: &mut DataContext<'_>, args: &Args<'_>, command: &str, direction: Direction) -> CommandResult {
    let key = cx.key(&args[1]);
    // A wrong key is reported before wrong options.
    let query = parse_range(command, &args.skip(2), direction)
        .map_err(|refusal| existing(cx, key).err().unwrap_or(refused(refusal)))?;
    let latest = query.wants_latest.then(|| latest(cx, key)).flatten();
    let fills_gaps = query.fills_gaps();
    let read = async move |series: &TimeSeries, _: &Args<'_>, reply: &mut Reply<'_>| {
        write_range(&query, series, latest, reply).await.map_err(refused)
    };
    let result =
        cx.read_in_slices(args, 0, |_| Err(NO_KEY), |series: &TimeSeries| fills_gaps || series.is_long(), read);
    result.map_err(|error| if error == CommandError::WrongType { OTHER_TYPE } else { error })
}

/// The open bucket of the rule that writes the series at a key.
fn latest(cx: &mut DataContext<'_>, key: Key<'_>) -> Option<Sample> {
    links::source_in_force(cx, key)?;
    series_of(cx.keyspace.glance(cx.db(), key)).ok()?.latest(cx.keyspace, cx.db())
}

/// Writes the name of a field. Its value must follow.
fn named<'r, 'b>(reply: &'r mut Reply<'b>, name: &str) -> &'r mut Reply<'b> {
    reply.simple(name);
    reply
}

fn write_rules(rules: &[Rule], reply: &mut Reply<'_>) {
    begin_entries(rules.len(), reply);
    for rule in rules {
        begin_entry(&rule.destination, 3, 0, reply);
        reply.integer(rule.grid.bucket_ms);
        reply.simple(&rule.aggregator.name().to_uppercase());
        reply.integer(rule.grid.alignment_ms);
    }
}

fn write_chunks(series: &TimeSeries, reply: &mut Reply<'_>) {
    reply.array(series.parts().len());
    for part in series.parts() {
        reply.map(5);
        named(reply, "startTimestamp").integer(part.first_time);
        named(reply, "endTimestamp").integer(part.last_time);
        named(reply, "samples").integer(part.count as i64);
        named(reply, "size").integer(part.bytes as i64);
        named(reply, "bytesPerSample").double(part.bytes as f64 / part.count.max(1) as f64);
    }
}
