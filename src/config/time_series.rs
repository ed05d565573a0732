//! The values of the `ts-` directives. Commands and stored series use the same names.

use super::value::{Kind, Line, Origin, one_line, single};
use crate::base::number::{parse_f64, parse_i64};

/// The most compaction rules of one source.
pub const RULES_MAX: usize = 256;

/// How the samples of a bucket become one value. The order is that of the numbers in Redis's stored form, from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aggregator {
    Min,
    Max,
    Sum,
    Average,
    Count,
    First,
    Last,
    Range,
    PopulationDeviation,
    SampleDeviation,
    PopulationVariance,
    SampleVariance,
    TimeWeightedAverage,
    CountNan,
    CountAll,
}

impl Aggregator {
    /// All, in their order, with their names.
    pub const ALL: [(Aggregator, &str); 15] = [
        (Aggregator::Min, "min"),
        (Aggregator::Max, "max"),
        (Aggregator::Sum, "sum"),
        (Aggregator::Average, "avg"),
        (Aggregator::Count, "count"),
        (Aggregator::First, "first"),
        (Aggregator::Last, "last"),
        (Aggregator::Range, "range"),
        (Aggregator::PopulationDeviation, "std.p"),
        (Aggregator::SampleDeviation, "std.s"),
        (Aggregator::PopulationVariance, "var.p"),
        (Aggregator::SampleVariance, "var.s"),
        (Aggregator::TimeWeightedAverage, "twa"),
        (Aggregator::CountNan, "countnan"),
        (Aggregator::CountAll, "countall"),
    ];

    /// The aggregator of this name, in any case.
    pub fn named(name: &[u8]) -> Option<Aggregator> {
        Aggregator::ALL.iter().find(|(_, own)| name.eq_ignore_ascii_case(own.as_bytes())).map(|(found, _)| *found)
    }

    /// In lower case.
    pub fn name(self) -> &'static str {
        Aggregator::ALL[self as usize].1
    }

    /// Whether a sample with this value counts for the aggregator.
    #[inline]
    pub fn accepts(self, value: f64) -> bool {
        self == Aggregator::CountAll || value.is_nan() == (self == Aggregator::CountNan)
    }
}

/// Whether Redis allows this size of a chunk, in bytes.
pub fn is_chunk_size(bytes: i64) -> bool {
    (48..=1 << 20).contains(&bytes) && bytes % 8 == 0
}

/// The kind of `ts-chunk-size-bytes`.
pub struct ChunkSize;

impl Kind for ChunkSize {
    type Value = u32;

    fn parse(&self, words: &[Vec<u8>], _old: &u32, _origin: Origin) -> Result<u32, String> {
        let bytes = parse_i64(single(words)?).filter(|bytes| is_chunk_size(*bytes));
        bytes.map(|bytes| bytes as u32).ok_or_else(|| "argument must be a multiple of 8 from 48 to 1048576".to_owned())
    }

    fn format(&self, value: &u32) -> Vec<u8> {
        value.to_string().into_bytes()
    }
}

/// The kind of `ts-ignore-max-val-diff`.
pub struct Distance;

impl Kind for Distance {
    type Value = f64;

    fn parse(&self, words: &[Vec<u8>], _old: &f64, _origin: Origin) -> Result<f64, String> {
        let number = parse_f64(single(words)?).filter(|number| *number >= 0.0 && number.is_finite());
        number.ok_or_else(|| "argument must be a number that is not negative".to_owned())
    }

    /// Redis shows six decimals. More are shown if the value needs them.
    fn format(&self, value: &f64) -> Vec<u8> {
        let short = format!("{value:.6}");
        if short.parse() == Ok(*value) { short } else { value.to_string() }.into_bytes()
    }
}

/// `ts-compaction-policy`: the rules of each series that its first sample creates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionPolicy {
    pub rules: Vec<DefaultRule>,
    text: String,
}

/// One rule of a [`CompactionPolicy`], written `aggregator:bucket:retention[:alignment]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DefaultRule {
    pub aggregator: Aggregator,
    pub bucket_ms: i64,
    /// Of the destination. 0 keeps all samples.
    pub retention_ms: i64,
    pub alignment_ms: i64,
}

impl DefaultRule {
    fn parse(text: &str) -> Option<DefaultRule> {
        let mut fields = text.split(':');
        let rule = DefaultRule {
            aggregator: Aggregator::named(fields.next()?.as_bytes())?,
            bucket_ms: duration_ms(fields.next()?).filter(|ms| *ms > 0)?,
            retention_ms: duration_ms(fields.next()?)?,
            alignment_ms: fields.next().map_or(Some(0), duration_ms)?,
        };
        fields.next().is_none().then_some(rule)
    }
}

/// Reads a number with a unit. `m` is a millisecond, and `M` a minute.
fn duration_ms(text: &str) -> Option<i64> {
    let (digits, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let unit_ms = match unit {
        "" | "m" => 1,
        "s" => 1000,
        "M" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return None,
    };
    digits.parse::<i64>().ok()?.checked_mul(unit_ms)
}

/// The kind of `ts-compaction-policy`.
pub struct CompactionRules;

impl Kind for CompactionRules {
    type Value = CompactionPolicy;

    fn parse(&self, words: &[Vec<u8>], _old: &CompactionPolicy, _origin: Origin) -> Result<CompactionPolicy, String> {
        let text = String::from_utf8_lossy(single(words)?).into_owned();
        let rules: Option<Vec<_>> = text.split(';').filter(|rule| !rule.is_empty()).map(DefaultRule::parse).collect();
        let rules = rules.ok_or("argument must be rules like avg:1M:7d, separated by semicolons")?;
        if rules.len() > RULES_MAX {
            return Err(format!("argument must have at most {RULES_MAX} rules"));
        }
        Ok(CompactionPolicy { rules, text })
    }

    fn format(&self, value: &CompactionPolicy) -> Vec<u8> {
        value.text.clone().into_bytes()
    }

    fn rewrite(&self, name: &str, value: &CompactionPolicy, default: &CompactionPolicy) -> Vec<Line> {
        one_line(name, format!("\"{}\"", value.text).as_bytes(), value != default)
    }
}
