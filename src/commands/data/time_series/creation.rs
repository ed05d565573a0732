//! The options of a series, and the commands that create one or change them.
//!
//! A new series is recorded with all its options, so that it does not depend on the directives of whoever replays it.

use super::{OTHER_TYPE, existing, is_only_on_primary, limits, links, notify, refused};
use crate::base::number::{parse_f64, parse_i64};
use crate::config::time_series::{DefaultRule, is_chunk_size};
use crate::config::{Config, DuplicatePolicy, SeriesEncoding};
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::spec::CommandResult;
use crate::keyspace::modules::time_series::{Grid, Labels, Limits, Rule, Settings, TimeSeries, find_word, wrong_arity};
use crate::keyspace::{Key, Lookup};
use crate::resp::Args;

const fn error(text: &'static str) -> CommandError {
    CommandError::text_static(text)
}

/// TS.CREATE key [option ...].
pub fn create(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (settings, labels) = parse_options(cx, "ts.create", &args.skip(2), defaults(cx.config))?;
    let key = cx.key(&args[1]);
    if cx.keyspace.inspect(cx.db(), key, Lookup::Quiet).is_some() {
        return Err(error("ERR TSDB: key already exists"));
    }
    store(cx, key, settings, labels.unwrap_or_default());
    notify(cx, "ts.create", key.bytes);
    cx.reply.ok();
    Ok(())
}

/// TS.ALTER key [option ...]. The encoding stays.
pub fn alter(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let key = cx.key(&args[1]);
    let old = existing(cx, key).map(TimeSeries::settings);
    // Wrong options are reported before a missing key.
    let (settings, labels) = parse_options(cx, "ts.alter", &args.skip(2), old.clone().unwrap_or(defaults(cx.config)))?;
    if is_only_on_primary(cx, key) {
        store(cx, key, settings, labels.unwrap_or_default());
    } else {
        let settings = Settings { encoding: old?.encoding, ..settings };
        let mut entry = cx.keyspace.write(cx.db(), key);
        entry.collection_mut::<TimeSeries>().ok().flatten().ok_or(OTHER_TYPE)?.set_settings(settings);
        labels.into_iter().for_each(|labels| entry.set_labels(labels));
        entry.commit(1);
    }
    notify(cx, "ts.alter", key.bytes);
    cx.reply.ok();
    Ok(())
}

/// Creates the series for a first sample, with the destinations and rules of `ts-compaction-policy`. The key must be free.
///
/// # Errors
/// An option is wrong, or a destination would be in another slot of a cluster. Nothing has changed.
pub fn create_for_sample(cx: &mut DataContext<'_>, command: &str, key: Key<'_>, options: &Args<'_>) -> CommandResult {
    let (settings, labels) = parse_options(cx, command, options, defaults(cx.config))?;
    let labels = labels.unwrap_or_default();
    let mut destinations = Vec::new();
    for rule in &cx.config.ts_compaction_policy.rules {
        let name = destination_name(key.bytes, rule);
        // Without cluster mode, a confined write has passed the gate before the policy was set.
        if !(cx.config.cluster_enabled || cx.is_confined()) || Key::new(&name).slot == key.slot {
            destinations.push((name, destination_labels(cx, &labels, rule)?, *rule));
        } else if cx.config.cluster_enabled && cx.has_strict_arguments() {
            return Err(error("ERR TSDB: with ts-compaction-policy, the key of a new series needs a hash tag"));
        }
    }
    store(cx, key, settings, labels);
    for (name, labels, DefaultRule { aggregator, bucket_ms, retention_ms, alignment_ms }) in destinations {
        let destination = Key::new(&name);
        if cx.keyspace.inspect(cx.db(), destination, Lookup::Quiet).is_none() {
            store(cx, destination, Settings { retention_ms, ..defaults(cx.config) }, labels);
            links::link(cx, key, Rule::new(&name, aggregator, Grid { bucket_ms, alignment_ms }));
        }
    }
    Ok(())
}

/// Creates an empty series with the default options, and records that. The key must be free.
pub fn create_default(cx: &mut DataContext<'_>, key: Key<'_>) {
    store(cx, key, defaults(cx.config), Labels::default());
}

/// Reads the policy behind the word `option`, if that is among the words.
///
/// # Errors
/// The policy is missing or unknown.
pub fn parse_policy(words: &Args<'_>, option: &str) -> Result<Option<DuplicatePolicy>, CommandError> {
    use DuplicatePolicy::{Block, First, Last, Max, Min, Sum};
    let Some(at) = find_word(words, 0, option) else { return Ok(None) };
    let name = words.get(at + 1).ok_or(error("ERR TSDB: Couldn't parse DUPLICATE_POLICY"))?;
    let found =
        [Block, First, Last, Min, Max, Sum].into_iter().find(|own| name.eq_ignore_ascii_case(own.as_str().as_bytes()));
    found.map(Some).ok_or(error("ERR TSDB: Unknown DUPLICATE_POLICY"))
}

fn defaults(config: &Config) -> Settings {
    Settings {
        retention_ms: config.ts_retention_policy,
        chunk_bytes: config.ts_chunk_size_bytes,
        encoding: config.ts_encoding,
        duplicate_policy: Some(config.ts_duplicate_policy),
        ignored_ms: config.ts_ignore_max_time_diff,
        ignored_difference: config.ts_ignore_max_val_diff,
    }
}

/// Applies the options among `words` to `settings`. As in Redis, an option is found even behind LABELS, where some clients put
/// IGNORE, and all words behind LABELS are labels too.
fn parse_options(
    cx: &DataContext<'_>,
    command: &str,
    words: &Args<'_>,
    mut settings: Settings,
) -> Result<(Settings, Option<Labels>), CommandError> {
    let behind = |option| find_word(words, 0, option).map(|at| words.skip(at + 1));
    let labels = behind("LABELS").map(|words| parse_labels(cx, &words.iter().collect::<Vec<_>>())).transpose()?;
    if let Some(rest) = behind("RETENTION") {
        settings.retention_ms = rest.get(0).and_then(parse_i64).ok_or(error("ERR TSDB: Couldn't parse RETENTION"))?;
        if settings.retention_ms < 0 {
            return Err(error("TSDB: Couldn't parse RETENTION"));
        }
    }
    if let Some(rest) = behind("CHUNK_SIZE") {
        let bytes = rest.get(0).and_then(parse_i64).ok_or(error("ERR TSDB: Couldn't parse CHUNK_SIZE"))?;
        if !(is_chunk_size(bytes) || !cx.has_size_limits() && u32::try_from(bytes).is_ok()) {
            return Err(error("ERR TSDB: CHUNK_SIZE value must be a multiple of 8 in the range [48 .. 1048576]"));
        }
        settings.chunk_bytes = bytes as u32;
    }
    settings.encoding = match behind("ENCODING").map(|rest| rest.get(0).map(<[u8]>::to_ascii_uppercase)) {
        None if behind("UNCOMPRESSED").is_some() => SeriesEncoding::Plain,
        None => settings.encoding,
        Some(None) => return Err(refused(wrong_arity(command))),
        Some(Some(name)) if name == b"COMPRESSED" => SeriesEncoding::Compressed,
        Some(Some(name)) if name == b"UNCOMPRESSED" => SeriesEncoding::Plain,
        Some(Some(_)) => return Err(error("ERR TSDB: unknown ENCODING parameter")),
    };
    settings.duplicate_policy = parse_policy(words, "DUPLICATE_POLICY")?.or(settings.duplicate_policy);
    if let Some(rest) = behind("IGNORE") {
        let limits = rest.get(0).and_then(parse_i64).zip(rest.get(1).and_then(parse_f64));
        (settings.ignored_ms, settings.ignored_difference) = limits.ok_or(error("ERR TSDB: Couldn't parse IGNORE"))?;
        if settings.ignored_ms < 0 || settings.ignored_difference < 0.0 {
            return Err(error("ERR TSDB: IGNORE arguments cannot be negative"));
        }
    }
    Ok((settings, labels))
}

/// A client's value must not have the characters of a filter's list.
fn parse_labels(cx: &DataContext<'_>, words: &[&[u8]]) -> Result<Labels, CommandError> {
    let is_sound = |[name, value]: &[&[u8]; 2]| {
        !name.is_empty() && !value.is_empty() && memchr::memchr3(b'(', b')', b',', value).is_none()
    };
    if cx.has_strict_arguments() && !words.as_chunks().0.iter().all(is_sound) {
        return Err(error("ERR TSDB: Couldn't parse LABELS"));
    }
    Labels::new(words, limits(cx)).ok_or_else(|| {
        let Limits { labels_count, label_bytes, .. } = limits(cx);
        CommandError::formatted(format!("ERR TSDB: a series may have {labels_count} labels of {label_bytes} bytes"))
    })
}

/// Stores an empty series at a free key, and records that.
fn store(cx: &mut DataContext<'_>, key: Key<'_>, settings: Settings, labels: Labels) {
    if cx.journals() {
        let Settings { retention_ms, chunk_bytes, ignored_ms, ignored_difference, .. } = settings;
        let encoding = settings.encoding.as_str();
        let policy = settings.duplicate_policy.unwrap_or(cx.config.ts_duplicate_policy).as_str();
        let options = format!(
            "RETENTION {retention_ms} CHUNK_SIZE {chunk_bytes} ENCODING {encoding} DUPLICATE_POLICY {policy} \
             IGNORE {ignored_ms} {ignored_difference:?} LABELS"
        );
        let mut words = vec![b"TS.CREATE", key.bytes];
        words.extend(options.split(' ').map(str::as_bytes));
        words.extend(labels.iter().flat_map(|(name, value)| [name, value]));
        cx.journal_as(&words);
    }
    cx.keyspace.write(cx.db(), key).set_collection(TimeSeries::new(settings, labels));
}

/// `key_AVG_60000`, and behind that the alignment unless it is 0.
fn destination_name(source: &[u8], rule: &DefaultRule) -> Vec<u8> {
    let alignment = if rule.alignment_ms == 0 { String::new() } else { format!("_{}", rule.alignment_ms) };
    let suffix = format!("_{}_{}{alignment}", rule.aggregator.name().to_uppercase(), rule.bucket_ms);
    [source, suffix.as_bytes()].concat()
}

fn destination_labels(cx: &DataContext<'_>, of_source: &Labels, rule: &DefaultRule) -> Result<Labels, CommandError> {
    let aggregator = rule.aggregator.name().to_uppercase();
    let bucket = rule.bucket_ms.to_string();
    let mut words: Vec<&[u8]> = of_source.iter().flat_map(|(name, value)| [name, value]).collect();
    words.extend(["aggregation", &aggregator, "time_bucket", &bucket].map(str::as_bytes));
    parse_labels(cx, &words)
}
