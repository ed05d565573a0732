//! Reads the arguments of ranges, and of the commands that select series by their labels.
//!
//! As in Redis, an option is found by its first word wherever that stands, and other words are ignored.

use super::range::{Aggregation, RangeQuery};
use super::{Direction, Grid, Labels, Refusal};
use crate::base::number::{parse_f64, parse_i64};
use crate::base::sorting::CompactSort;
use crate::config::time_series::Aggregator;
use crate::resp::Args;

/// The most aggregators of one AGGREGATION.
const AGGREGATORS_MAX: usize = 16;
/// The most names of SELECTED_LABELS.
const SELECTED_LABELS_MAX: usize = 50;
/// The most conditions of a query, and the most values in all of them.
const FILTER_VALUES_MAX: usize = 10_000;
/// The words that end the names of SELECTED_LABELS.
const AFTER_SELECTED_LABELS: [&str; 8] =
    ["WITHLABELS", "AGGREGATION", "COUNT", "ALIGN", "FILTER_BY_TS", "FILTER_BY_VALUE", "GROUPBY", "REDUCE"];

const BAD_FILTER: &str = "ERR TSDB: failed parsing labels";

/// The commands that select series by their labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryKind {
    Range,
    ReverseRange,
    Newest,
    Keys,
}

impl QueryKind {
    const NAMES: [(QueryKind, &str); 4] = [
        (QueryKind::Range, "ts.mrange"),
        (QueryKind::ReverseRange, "ts.mrevrange"),
        (QueryKind::Newest, "ts.mget"),
        (QueryKind::Keys, "ts.queryindex"),
    ];

    /// The kind of a command, by the name in its row.
    pub fn of_command(name: &str) -> Option<QueryKind> {
        QueryKind::NAMES.iter().find(|(_, own)| *own == name).map(|(kind, _)| *kind)
    }

    /// The name of the command.
    pub fn command(self) -> &'static str {
        QueryKind::NAMES[self as usize].1
    }
}

/// A request for the series with certain labels.
#[derive(Clone, Debug)]
pub struct Query {
    pub(super) kind: QueryKind,
    /// At least one of them is [positive](Filter::is_positive).
    pub(super) filters: Vec<Filter>,
    /// What is read of each series. TS.MGET reads one row, backwards.
    pub(super) range: RangeQuery,
    pub(super) shown_labels: ShownLabels,
    /// GROUPBY: the label, and the reducer.
    pub(super) grouping: Option<(Vec<u8>, Aggregator)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ShownLabels {
    None,
    All,
    Selected(Vec<Vec<u8>>),
}

/// A condition on one label.
#[derive(Clone, Debug)]
pub(super) struct Filter {
    pub name: Vec<u8>,
    /// In ascending order. `None` stands for any value.
    pub values: Option<Vec<Vec<u8>>>,
    /// Whether a series must have the label with one of the values, or must not.
    is_wanted: bool,
}

impl Query {
    /// Reads a whole request. Its first word is not looked at.
    ///
    /// # Errors
    /// Redis's error for these arguments.
    pub fn parse(kind: QueryKind, args: &Args<'_>) -> Result<Query, Refusal> {
        let (range, shown_labels, filters, grouping) = match kind {
            QueryKind::Keys => (newest_only(false), ShownLabels::None, parse_filters(&args.skip(1))?, None),
            QueryKind::Newest => {
                let at = find_word(args, 1, "FILTER").ok_or_else(|| wrong_arity(kind.command()))?;
                let options = args.range(0..at);
                let range = newest_only(find_word(&options, 1, "LATEST").is_some());
                (range, parse_shown_labels(&options)?, parse_filters(&args.skip(at + 1))?, None)
            }
            QueryKind::Range | QueryKind::ReverseRange => return Query::parse_ranges(kind, args),
        };
        Ok(Query { kind, filters, range, shown_labels, grouping })
    }

    fn parse_ranges(kind: QueryKind, args: &Args<'_>) -> Result<Query, Refusal> {
        if args.len() < 4 {
            return Err(wrong_arity(kind.command()));
        }
        let filter_at = find_word(args, 3, "FILTER");
        let options = args.range(0..filter_at.unwrap_or(args.len()));
        let direction = if kind == QueryKind::Range { Direction::Forward } else { Direction::Backward };
        let range = parse_range(kind.command(), &options.skip(1), direction)?;
        let filter_at = filter_at.ok_or("ERR TSDB: missing FILTER argument")?;
        let shown_labels = parse_shown_labels(&options)?;
        let group_at = find_word(args, 3, "GROUPBY");
        if group_at.is_some_and(|at| at < filter_at) {
            return Err("ERR TSDB: GROUPBY should always come after filter".into());
        }
        let filters = args.range(filter_at + 1..group_at.unwrap_or(args.len()));
        if filters.is_empty() {
            return Err("ERR TSDB: missing labels for filter argument".into());
        }
        let filters = parse_filters(&filters)?;
        let grouping = group_at.map(|at| parse_grouping(kind, &args.skip(at))).transpose()?;
        if grouping.is_some() && range.aggregators().len() > 1 {
            return Err("ERR TSDB: GROUPBY is not allowed when multiple aggregators are specified".into());
        }
        Ok(Query { kind, filters, range, shown_labels, grouping })
    }
}

impl Filter {
    /// Whether only series with one of some known values pass, so that the index can find them.
    pub fn is_positive(&self) -> bool {
        self.is_wanted && self.values.is_some()
    }

    pub fn passes(&self, labels: &Labels) -> bool {
        let is_listed = |value: &[u8]| {
            self.values.as_ref().is_none_or(|all| all.binary_search_by(|own| own[..].cmp(value)).is_ok())
        };
        labels.iter().any(|(name, value)| name == self.name && is_listed(value)) == self.is_wanted
    }

    /// Reads `name=value`, `name=(value,...)` or `name=`, each also with `!=`. The last means that the label is absent.
    fn parse(word: &[u8]) -> Option<Filter> {
        let (name, text, is_equal) = match memchr::memmem::find(word, b"!=") {
            Some(at) => (&word[..at], &word[at + 2..], false),
            None => memchr::memchr(b'=', word).map(|at| (&word[..at], &word[at + 1..], true))?,
        };
        let mut values: Vec<Vec<u8>> = match text {
            [] => return Some(Filter { name: name.to_vec(), values: None, is_wanted: !is_equal }),
            b"()" => Vec::new(),
            [b'(', list @ ..] => {
                let values = list.strip_suffix(b")")?.split(|byte| *byte == b',').take(FILTER_VALUES_MAX + 1);
                values.map(<[u8]>::to_vec).collect()
            }
            value => vec![value.to_vec()],
        };
        values.compact_sort();
        values.dedup();
        let is_sound = !name.is_empty() && values.iter().all(|value| !value.is_empty());
        is_sound.then(|| Filter { name: name.to_vec(), values: Some(values), is_wanted: is_equal })
    }
}

/// The index of the first argument from `first` on that is this word, in any case.
pub fn find_word(args: &Args<'_>, first: usize, word: &str) -> Option<usize> {
    (first..args.len()).find(|at| args[*at].eq_ignore_ascii_case(word.as_bytes()))
}

/// The error for a wrong number of arguments of the command with this name.
pub fn wrong_arity(command: &str) -> Refusal {
    format!("ERR wrong number of arguments for '{command}' command").into()
}

/// The number in the value of a sample that a primary has accepted, and its text. Redis Stack ignores all behind the number.
pub fn accepted_value(word: &[u8]) -> Option<(f64, &[u8])> {
    let up_to = |end: usize| Some((str::from_utf8(&word[..end]).ok()?.parse().ok()?, &word[..end]));
    let behind = |at: usize, marks: &[u8]| word.get(at).is_some_and(|byte| marks.contains(byte)).then_some(at + 1);
    let digits_end = |at: usize| at + word[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let integer_end = |at: usize| digits_end(behind(at, b"+-").unwrap_or(at));
    up_to(word.len()).or_else(|| {
        let end = integer_end(0);
        let end = behind(end, b".").map_or(end, digits_end);
        up_to(behind(end, b"eE").map_or(end, integer_end))
    })
}

/// Reads the two ends of a range. `-` is the earliest time, and `+` the latest.
///
/// # Errors
/// One is no time.
pub fn parse_bounds(from: &[u8], to: &[u8]) -> Result<(i64, i64), Refusal> {
    let from = if from == b"-" { 0 } else { parse_time(from).ok_or("ERR TSDB: wrong fromTimestamp")? };
    let to = if to == b"+" { i64::MAX } else { parse_time(to).ok_or("ERR TSDB: wrong toTimestamp")? };
    Ok((from, to))
}

/// Reads the two words behind AGGREGATION: the aggregators, and the length of a bucket in milliseconds.
///
/// # Errors
/// Redis's error for these words.
pub fn parse_aggregation(names: Option<&[u8]>, bucket: Option<&[u8]>) -> Result<(Vec<Aggregator>, i64), Refusal> {
    let (names, bucket_ms) = names.zip(bucket.and_then(parse_i64)).ok_or("ERR TSDB: Couldn't parse AGGREGATION")?;
    let mut aggregators = Vec::new();
    for name in names.split(|byte| *byte == b',') {
        if name.is_empty() {
            return Err("ERR TSDB: Empty aggregation type in list".into());
        }
        if aggregators.len() == AGGREGATORS_MAX {
            return Err(format!("ERR TSDB: too many aggregation types: the limit is {AGGREGATORS_MAX}").into());
        }
        aggregators.push(Aggregator::named(name).ok_or("ERR TSDB: Unknown aggregation type")?);
    }
    if bucket_ms <= 0 {
        return Err("ERR TSDB: bucketDuration must be greater than zero".into());
    }
    Ok((aggregators, bucket_ms))
}

/// Reads `from to [option ...]` of the command with this name. There must be at least two words.
///
/// # Errors
/// Redis's error for these words.
pub fn parse_range(command: &str, words: &Args<'_>, direction: Direction) -> Result<RangeQuery, Refusal> {
    let (from, to) = parse_bounds(&words[0], &words[1])?;
    let aggregation_at = find_word(words, 2, "AGGREGATION");
    let rows_max = parse_count(words, aggregation_at)?;
    let mut aggregation = aggregation_at.map(|at| parse_buckets(command, words, at)).transpose()?;
    if let Some(at) = find_word(words, 2, "ALIGN") {
        let word = words.get(at + 1).ok_or_else(|| wrong_arity(command))?;
        let alignment = match &word.to_ascii_lowercase()[..] {
            b"start" | b"-" if &words[0] == b"-" => {
                Err("start alignment can only be used with explicit start timestamp")
            }
            b"end" | b"+" if &words[1] == b"+" => Err("end alignment can only be used with explicit end timestamp"),
            b"start" | b"-" => Ok(from),
            b"end" | b"+" => Ok(to),
            _ => Ok(parse_time(word).ok_or("ERR TSDB: unknown ALIGN parameter")?),
        };
        let aggregation = aggregation.as_mut().ok_or("ERR TSDB: ALIGN parameter can only be used with AGGREGATION")?;
        aggregation.grid.alignment_ms = alignment.map_err(|reason| format!("ERR TSDB: {reason}"))?;
    }
    let values = find_word(words, 2, "FILTER_BY_VALUE").map(|at| parse_values(words, at)).transpose()?;
    let times = find_word(words, 2, "FILTER_BY_TS").map(|at| parse_times(&words.skip(at + 1))).transpose()?;
    let wants_latest = find_word(words, 2, "LATEST").is_some();
    Ok(RangeQuery { from, to, direction, wants_latest, times, values, rows_max, aggregation })
}

fn newest_only(wants_latest: bool) -> RangeQuery {
    let direction = Direction::Backward;
    RangeQuery {
        from: 0,
        to: i64::MAX,
        direction,
        wants_latest,
        times: None,
        values: None,
        rows_max: 1,
        aggregation: None,
    }
}

fn parse_time(word: &[u8]) -> Option<i64> {
    parse_i64(word).filter(|time| *time >= 0)
}

/// COUNT is also the name of an aggregator.
fn parse_count(words: &Args<'_>, aggregation_at: Option<usize>) -> Result<u64, Refusal> {
    let at = match find_word(words, 2, "COUNT") {
        Some(at) if Some(at - 1) == aggregation_at => find_word(words, at + 1, "COUNT"),
        at => at,
    };
    let Some(at) = at else { return Ok(u64::MAX) };
    let word = words.get(at + 1).ok_or("ERR TSDB: COUNT argument is missing")?;
    let count = parse_i64(word).ok_or("ERR TSDB: Couldn't parse COUNT")?;
    Ok(u64::try_from(count).ok().filter(|count| *count > 0).ok_or("ERR TSDB: Invalid COUNT value")?)
}

/// Reads AGGREGATION at `at`, with EMPTY and BUCKETTIMESTAMP.
fn parse_buckets(command: &str, words: &Args<'_>, at: usize) -> Result<Aggregation, Refusal> {
    let (aggregators, bucket_ms) = parse_aggregation(words.get(at + 1), words.get(at + 2))?;
    let empty_at = find_word(words, 2, "EMPTY");
    if empty_at.is_some_and(|own| own != at + 3 && own != at + 5) {
        return Err("ERR TSDB: EMPTY flag should be the 3rd or 5th flag after AGGREGATION flag".into());
    }
    let time_offset_ms = match find_word(words, 2, "BUCKETTIMESTAMP") {
        None => 0,
        Some(own) if own != at + 3 && own != at + 4 => {
            return Err("ERR TSDB: BUCKETTIMESTAMP flag should be the 3rd or 4th flag after AGGREGATION flag".into());
        }
        Some(own) => match &words.get(own + 1).ok_or_else(|| wrong_arity(command))?.to_ascii_lowercase()[..] {
            b"-" | b"start" => 0,
            b"~" | b"mid" => bucket_ms / 2,
            b"+" | b"end" => bucket_ms,
            _ => return Err("ERR TSDB: unknown BUCKETTIMESTAMP parameter".into()),
        },
    };
    let grid = Grid { bucket_ms, alignment_ms: 0 };
    Ok(Aggregation { aggregators, grid, time_offset_ms, reports_empty: empty_at.is_some() })
}

fn parse_values(words: &Args<'_>, at: usize) -> Result<(f64, f64), Refusal> {
    let bounds = words.get(at + 1).zip(words.get(at + 2));
    let (min, max) = bounds.ok_or("ERR TSDB: FILTER_BY_VALUE one or more arguments are missing")?;
    let number = |word| parse_f64(word).filter(|number| !number.is_nan());
    Ok((number(min).ok_or("ERR TSDB: Couldn't parse MIN")?, number(max).ok_or("ERR TSDB: Couldn't parse MAX")?))
}

/// Reads times up to the first word that is none.
fn parse_times(words: &Args<'_>) -> Result<Vec<i64>, Refusal> {
    let mut times: Vec<i64> = words.iter().map_while(parse_time).collect();
    if times.is_empty() {
        return Err("ERR TSDB: FILTER_BY_TS one or more arguments are missing".into());
    }
    times.compact_sort();
    Ok(times)
}

fn parse_shown_labels(options: &Args<'_>) -> Result<ShownLabels, Refusal> {
    let shows_all = find_word(options, 1, "WITHLABELS").is_some();
    let Some(at) = find_word(options, 1, "SELECTED_LABELS") else {
        return Ok(if shows_all { ShownLabels::All } else { ShownLabels::None });
    };
    let is_name = |word: &&[u8]| !AFTER_SELECTED_LABELS.iter().any(|end| word.eq_ignore_ascii_case(end.as_bytes()));
    let names = options.iter().skip(at + 1).take_while(is_name);
    match names.clone().count() {
        _ if shows_all => Err("ERR TSDB: cannot accept WITHLABELS and SELECT_LABELS together".into()),
        0 => Err("ERR TSDB: SELECT_LABELS should have at least 1 parameter".into()),
        1..=SELECTED_LABELS_MAX => Ok(ShownLabels::Selected(names.map(<[u8]>::to_vec).collect())),
        _ => Err("ERR TSDB: reached max size for SELECT_LABELS".into()),
    }
}

fn parse_filters(words: &Args<'_>) -> Result<Vec<Filter>, Refusal> {
    let mut filters = Vec::new();
    let mut values_count = 0;
    for word in words.iter() {
        let filter = filters.push_mut(Filter::parse(word).ok_or(BAD_FILTER)?);
        values_count += filter.values.as_ref().map_or(0, Vec::len).max(1);
        if values_count > FILTER_VALUES_MAX {
            return Err(format!("ERR TSDB: too many values in the filters: the limit is {FILTER_VALUES_MAX}").into());
        }
    }
    match filters.iter().any(Filter::is_positive) {
        true => Ok(filters),
        false => Err("ERR TSDB: please provide at least one matcher".into()),
    }
}

/// Reads `GROUPBY label REDUCE reducer`, which must end the request.
fn parse_grouping(kind: QueryKind, words: &Args<'_>) -> Result<(Vec<u8>, Aggregator), Refusal> {
    if words.len() != 4 || find_word(words, 2, "REDUCE") != Some(2) {
        return Err(wrong_arity(kind.command()));
    }
    match Aggregator::named(&words[3]) {
        None | Some(Aggregator::First | Aggregator::Last | Aggregator::TimeWeightedAverage) => {
            Err("ERR TSDB: Invalid reducer type".into())
        }
        Some(reducer) => Ok((words[1].to_vec(), reducer)),
    }
}
