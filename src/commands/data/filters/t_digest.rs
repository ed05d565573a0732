//! The `TDIGEST.` commands.

use super::{
    READS, SLOW_WRITE, WRITES, edit, error, existing, integer_at, is_taken, position, reply_facts, wrong_arity,
};
use crate::base::number::{parse_f64, parse_i64};
use crate::config::NotifyFlags;
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Keys};
use crate::keyspace::modules::t_digest::{COMPRESSION_MAX, Distribution, TDigest};
use crate::resp::Args;

const MISSING: CommandError = error("ERR T-Digest: key does not exist");
const WRONG_KEYWORD: CommandError = error("ERR T-Digest: wrong keyword");
const OVERFLOW: CommandError = error("ERR T-Digest: overflow detected");
const DEFAULT_COMPRESSION: u32 = 100;
/// The rank of any value in a digest without observations.
const NO_RANK: i64 = -2;

fn number(word: &[u8], invalid: &'static str) -> Result<f64, CommandError> {
    parse_f64(word).ok_or(error(invalid))
}

/// The arguments behind the key, as `parse` reads them.
fn numbers(args: &Args<'_>, parse: fn(&[u8]) -> Result<f64, CommandError>) -> Result<Vec<f64>, CommandError> {
    args.iter().skip(2).map(parse).collect()
}

fn compression_at(cx: &DataContext<'_>, args: &Args<'_>, index: usize) -> Result<u32, CommandError> {
    match integer_at(args, index, "ERR T-Digest: error parsing compression parameter")? {
        ..=0 => Err(error("ERR T-Digest: compression parameter needs to be a positive integer")),
        given => u32::try_from(given)
            .ok()
            .filter(|given| *given <= COMPRESSION_MAX || !cx.has_size_limits())
            .ok_or_else(|| {
                CommandError::formatted(format!(
                    "ERR T-Digest: compression parameter must be at most {COMPRESSION_MAX}"
                ))
            }),
    }
}

/// Makes a digest the value of the command's key, without an expiry.
fn store(cx: &mut DataContext<'_>, args: &Args<'_>, event: &'static str, digest: TDigest) -> CommandResult {
    let (db, key) = (cx.db(), cx.key(&args[1]));
    let mut entry = cx.keyspace.write(db, key);
    entry.set_collection(digest);
    entry.set_expiry(None);
    cx.notify(NotifyFlags::MODULE, event, key.bytes);
    cx.reply.ok();
    Ok(())
}

/// TDIGEST.CREATE key [COMPRESSION compression].
fn create(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if !matches!(args.len(), 2 | 4) {
        return Err(wrong_arity(args));
    }
    if is_taken::<TDigest>(cx, args)? {
        return Err(error("ERR T-Digest: key already exists"));
    }
    let compression = match args.get(2) {
        None => DEFAULT_COMPRESSION,
        Some(word) if is_word(word, "COMPRESSION") => compression_at(cx, args, 3)?,
        Some(_) => return Err(WRONG_KEYWORD),
    };
    store(cx, args, "tdigest.create", TDigest::new(compression))
}

/// TDIGEST.ADD key value [value ...].
fn add(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let values = numbers(args, |word| {
        let value = number(word, "ERR T-Digest: error parsing val parameter")?;
        if value.is_finite() {
            Ok(value)
        } else {
            Err(error("ERR T-Digest: val parameter needs to be a finite number"))
        }
    });
    let outcome = edit(cx, args, "tdigest.add", |digest: &mut TDigest, _| {
        let outcome = values.and_then(|values| digest.add(&values).map_err(|_| OVERFLOW));
        let is_changed = outcome.is_ok();
        (outcome, is_changed)
    });
    outcome?.ok_or(MISSING)??;
    cx.reply.ok();
    Ok(())
}

/// TDIGEST.RESET key.
fn reset(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let empty = |digest: &mut TDigest| *digest = TDigest::new(digest.compression());
    edit(cx, args, "tdigest.reset", |digest, _| (empty(digest), true))?.ok_or(MISSING)?;
    cx.reply.ok();
    Ok(())
}

/// TDIGEST.MERGE destination numkeys source [source ...] [COMPRESSION compression] [OVERRIDE]. As in Redis, the destination
/// loses its expiry.
fn merge(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    // The syntax comes first: a request with a wrong count has no keys, so it may run on another core than theirs.
    let count = usize::try_from(integer_at(args, 2, "ERR T-Digest: error parsing numkeys")?).ok();
    let count =
        count.filter(|count| *count > 0).ok_or(error("ERR T-Digest: numkeys needs to be a positive integer"))?;
    if count > args.len() - 3 {
        return Err(wrong_arity(args));
    }
    let options_at = 3 + count;
    let given = position(args, options_at, "COMPRESSION").map(|at| compression_at(cx, args, at + 1)).transpose()?;
    let overrides = position(args, options_at, "OVERRIDE").is_some();
    if options_at < args.len() && given.is_none() && !overrides {
        return Err(WRONG_KEYWORD);
    }
    let keeps_own = is_taken::<TDigest>(cx, args)? && !overrides;
    let indexes = keeps_own.then_some(1).into_iter().chain(3..options_at);
    let (db, keys) = (cx.db(), Vec::from_iter(indexes.map(|at| cx.key(&args[at]))));
    let mut compressions = Vec::new();
    for key in &keys {
        compressions.push(cx.keyspace.read_as::<TDigest>(db, *key)?.ok_or(MISSING)?.compression());
    }
    let inherited = if keeps_own { compressions[0] } else { compressions.into_iter().fold(1, u32::max) };
    let mut sum = TDigest::new(given.unwrap_or(inherited));
    for key in keys {
        let source = cx.keyspace.glance(db, key).and_then(|value| value.collection().ok()).ok_or(MISSING)?;
        sum.add_digest(source).map_err(|_| OVERFLOW)?;
    }
    store(cx, args, "tdigest.merge", sum)
}

/// TDIGEST.MIN key, and TDIGEST.MAX key.
fn reply_end(cx: &mut DataContext<'_>, args: &Args<'_>, end: fn((f64, f64)) -> f64) -> CommandResult {
    let (digest, reply) = existing::<TDigest>(cx, args, MISSING)?;
    reply.double(digest.range().map_or(f64::NAN, end));
    Ok(())
}

/// Replies with an estimate for each argument behind the key. A digest without observations has NaN for all.
fn reply_estimates(
    cx: &mut DataContext<'_>,
    args: &Args<'_>,
    parse: fn(&[u8]) -> Result<f64, CommandError>,
    estimate: fn(&Distribution<'_>, f64) -> f64,
) -> CommandResult {
    let (digest, reply) = existing::<TDigest>(cx, args, MISSING)?;
    let (questions, distribution) = (numbers(args, parse)?, digest.distribution());
    reply.array(questions.len());
    for question in questions {
        reply.double(distribution.as_ref().map_or(f64::NAN, |distribution| estimate(distribution, question)));
    }
    Ok(())
}

/// TDIGEST.RANK key value [value ...], and TDIGEST.REVRANK.
fn reply_ranks(cx: &mut DataContext<'_>, args: &Args<'_>, rank: fn(&Distribution<'_>, f64) -> i64) -> CommandResult {
    let (digest, reply) = existing::<TDigest>(cx, args, MISSING)?;
    let values = numbers(args, |word| number(word, "ERR T-Digest: error parsing value"))?;
    let distribution = digest.distribution();
    reply.array(values.len());
    for value in values {
        reply.integer(distribution.as_ref().map_or(NO_RANK, |distribution| rank(distribution, value)));
    }
    Ok(())
}

fn parse_quantile(word: &[u8]) -> Result<f64, CommandError> {
    let fraction = number(word, "ERR T-Digest: error parsing quantile")?;
    if (0.0..=1.0).contains(&fraction) { Ok(fraction) } else { Err(error("ERR T-Digest: quantile should be in [0,1]")) }
}

fn parse_cdf(word: &[u8]) -> Result<f64, CommandError> {
    number(word, "ERR T-Digest: error parsing cdf")
}

/// A double has every rank that a digest can have.
fn parse_rank(word: &[u8]) -> Result<f64, CommandError> {
    let rank = parse_i64(word).ok_or(error("ERR T-Digest: error parsing rank"))?;
    if rank >= 0 { Ok(rank as f64) } else { Err(error("ERR T-Digest: rank needs to be non negative")) }
}

/// TDIGEST.TRIMMED_MEAN key low_cut_quantile high_cut_quantile.
fn trimmed_mean(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (digest, reply) = existing::<TDigest>(cx, args, MISSING)?;
    let low = number(&args[2], "ERR T-Digest: error parsing low_cut_percentile")?;
    let high = number(&args[3], "ERR T-Digest: error parsing high_cut_percentile")?;
    if ![low, high].iter().all(|cut| (0.0..=1.0).contains(cut)) {
        return Err(error("ERR T-Digest: low_cut_percentile and high_cut_percentile should be in [0,1]"));
    }
    if low >= high {
        return Err(error("ERR T-Digest: low_cut_percentile should be lower than high_cut_percentile"));
    }
    reply.double(digest.distribution().map_or(f64::NAN, |distribution| distribution.trimmed_mean(low, high)));
    Ok(())
}

/// TDIGEST.INFO key. Nothing is ever unmerged.
fn info(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (digest, reply) = existing::<TDigest>(cx, args, MISSING)?;
    let facts = [
        ("Compression", digest.compression().into()),
        ("Capacity", digest.capacity() as u64),
        ("Merged nodes", digest.centroids_count() as u64),
        ("Unmerged nodes", 0),
        ("Merged weight", digest.observations_count()),
        ("Unmerged weight", 0),
        ("Observations", digest.observations_count()),
        ("Total compressions", digest.merges_count()),
        ("Memory usage", digest.size_bytes() as u64),
    ];
    reply_facts(reply, &facts.map(|(name, number)| (name, Some(number))))
}

const READS_DIGEST: CommandRow = CommandRow { arity: Arity::Exactly(2), since: "2.4.0", syntax: "key", ..READS };

const ESTIMATES: CommandRow = CommandRow {
    arity: Arity::AtLeast(3),
    complexity: "O(C + N log C) for N arguments, with the compression C",
    syntax: "key value [value ...]",
    ..READS_DIGEST
};

const WRITES_DIGEST: CommandRow = CommandRow { flags: WRITES.flags, keys: WRITES.keys, ..READS_DIGEST };

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "tdigest.create",
        arity: Arity::AtLeast(2),
        summary: "Creates a t-digest.",
        syntax: "key [COMPRESSION compression]",
        run: Run::OnKeys(create),
        ..WRITES_DIGEST
    },
    CommandRow {
        name: "tdigest.add",
        flags: SLOW_WRITE,
        keys: WRITES.keys,
        summary: "Adds observations to a t-digest.",
        run: Run::OnKeys(add),
        ..ESTIMATES
    },
    CommandRow {
        name: "tdigest.reset",
        summary: "Removes all observations of a t-digest.",
        run: Run::OnKeys(reset),
        ..WRITES_DIGEST
    },
    CommandRow {
        name: "tdigest.merge",
        arity: Arity::AtLeast(4),
        flags: SLOW_WRITE,
        keys: Keys::IntoCounted { into: 1, count_at: 2 },
        summary: "Adds the observations of t-digests to another one.",
        complexity: "O(C log C) for each source, with the compression C",
        syntax: "destination numkeys source [source ...] [COMPRESSION compression] [OVERRIDE]",
        run: Run::OnKeys(merge),
        ..WRITES_DIGEST
    },
    CommandRow {
        name: "tdigest.min",
        summary: "Returns the lowest observation of a t-digest.",
        run: Run::OnKeys(|cx, args| reply_end(cx, args, |(min, _)| min)),
        ..READS_DIGEST
    },
    CommandRow {
        name: "tdigest.max",
        summary: "Returns the highest observation of a t-digest.",
        run: Run::OnKeys(|cx, args| reply_end(cx, args, |(_, max)| max)),
        ..READS_DIGEST
    },
    CommandRow {
        name: "tdigest.quantile",
        summary: "Estimates the values below which fractions of the observations of a t-digest lie.",
        syntax: "key quantile [quantile ...]",
        run: Run::OnKeys(|cx, args| reply_estimates(cx, args, parse_quantile, |all, fraction| all.quantile(fraction))),
        ..ESTIMATES
    },
    CommandRow {
        name: "tdigest.cdf",
        summary: "Estimates the fractions of the observations of a t-digest that lie below values.",
        run: Run::OnKeys(|cx, args| reply_estimates(cx, args, parse_cdf, |all, value| all.fraction_below(value))),
        ..ESTIMATES
    },
    CommandRow {
        name: "tdigest.rank",
        summary: "Estimates how many observations of a t-digest lie below values.",
        run: Run::OnKeys(|cx, args| reply_ranks(cx, args, |all, value| all.rank(value))),
        ..ESTIMATES
    },
    CommandRow {
        name: "tdigest.revrank",
        summary: "Estimates how many observations of a t-digest lie above values.",
        run: Run::OnKeys(|cx, args| reply_ranks(cx, args, |all, value| all.reverse_rank(value))),
        ..ESTIMATES
    },
    CommandRow {
        name: "tdigest.byrank",
        summary: "Estimates the observations of a t-digest with these ranks, from the lowest one.",
        syntax: "key rank [rank ...]",
        run: Run::OnKeys(|cx, args| reply_estimates(cx, args, parse_rank, |all, rank| all.by_rank(rank as u64))),
        ..ESTIMATES
    },
    CommandRow {
        name: "tdigest.byrevrank",
        summary: "Estimates the observations of a t-digest with these ranks, from the highest one.",
        syntax: "key rank [rank ...]",
        run: Run::OnKeys(|cx, args| {
            reply_estimates(cx, args, parse_rank, |all, rank| all.by_reverse_rank(rank as u64))
        }),
        ..ESTIMATES
    },
    CommandRow {
        name: "tdigest.trimmed_mean",
        arity: Arity::Exactly(4),
        summary: "Estimates the mean of the observations of a t-digest between two quantiles.",
        complexity: "O(C) with the compression C",
        syntax: "key low_cut_quantile high_cut_quantile",
        run: Run::OnKeys(trimmed_mean),
        ..READS_DIGEST
    },
    CommandRow {
        name: "tdigest.info",
        summary: "Returns the compression and the sizes of a t-digest.",
        run: Run::OnKeys(info),
        ..READS_DIGEST
    },
];
