//! VSIM.

use super::{
    INVALID_VECTOR, WIDTH_MAX, error, other_dimensions, other_input_dimensions, positive, read_vector, reply_optional,
    score,
};
use crate::base::number::{parse_f64, parse_u64};
use crate::base::steps;
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::spec::CommandResult;
use crate::keyspace::modules::vector_set::{Filter, Neighbor, Search, VectorSet};
use crate::resp::{Args, Reply, RespVersion};

const DEFAULT_COUNT: usize = 10;
const DEFAULT_WIDTH: usize = 100;
/// Without `FILTER-EF`, a filtered search looks at so many nodes for each wanted element.
const STEPS_PER_ELEMENT: usize = 100;
/// A search that keeps or compares at most so many elements runs at once.
const SHORT_ROWS_MAX: usize = 500;

#[derive(Default)]
struct Options<'a> {
    has_scores: bool,
    has_attributes: bool,
    is_exact: bool,
    count: Option<usize>,
    width: Option<usize>,
    /// How far below 1 a score may be.
    epsilon: Option<f64>,
    filter: Option<Filter<'a>>,
    steps_max: Option<usize>,
}

/// VSIM key query [option ...]. Replies with the most similar elements first.
pub fn similar(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let missing = |reply: &mut Reply<'_>| {
        reply.array(0);
        Ok(())
    };
    let is_long = |set: &VectorSet| set.rows_count() as usize > SHORT_ROWS_MAX && may_visit_many(args);
    cx.read_in_slices(args, cx.config.search_timeout, missing, is_long, find_similar)
}

/// Whether the options can make a search visit much of the set. An element with the name of an option only costs time.
fn may_visit_many(args: &Args<'_>) -> bool {
    let is_large = |at: usize| args.get(at + 1).and_then(parse_u64).is_some_and(|count| count > SHORT_ROWS_MAX as u64);
    args.iter().enumerate().skip(4).any(|(at, word)| {
        is_word(word, "TRUTH")
            || is_word(word, "FILTER")
            || (is_word(word, "COUNT") || is_word(word, "EF")) && is_large(at)
    })
}

async fn find_similar(set: &VectorSet, args: &Args<'_>, reply: &mut Reply<'_>) -> CommandResult {
    let (numbers, options_at) = read_query(set, args)?;
    let mut options = Options::default();
    let mut words = args.iter().skip(options_at);
    while let Some(option) = words.next() {
        options.take(option, &mut words)?;
    }
    let count = options.count.unwrap_or(DEFAULT_COUNT);
    let steps_max = options.steps_max.unwrap_or(count.saturating_mul(STEPS_PER_ELEMENT));
    let search = Search {
        count,
        width: (!options.is_exact).then(|| options.width.unwrap_or(DEFAULT_WIDTH)),
        filter: options.filter.as_ref().map(|filter| (filter, steps_max)),
    };
    let mut found = set.nearest(&set.shape().encode(&numbers), &search).await;
    found.retain(|one| options.epsilon.is_none_or(|epsilon| one.distance / 2.0 <= epsilon));
    options.write(set, &found, reply).await;
    Ok(())
}

/// The query in the set's dimensions, and the index behind it.
fn read_query(set: &VectorSet, args: &Args<'_>) -> Result<(Vec<f32>, usize), CommandError> {
    if is_word(&args[2], "ELE") {
        return Ok((set.numbers(set.find(&args[3]).ok_or(error("ERR element not found in set"))?), 4));
    }
    let (numbers, end) = read_vector(args, 2).ok_or(INVALID_VECTOR)?;
    match set.input_dimensions() {
        _ if numbers.len() == set.shape().dimensions => Ok((numbers, end)),
        Some(expected) if numbers.len() == expected => Ok((set.project(numbers), end)),
        Some(expected) => Err(other_input_dimensions(numbers.len(), expected)),
        None => Err(other_dimensions(numbers.len(), set)),
    }
}

impl<'a> Options<'a> {
    fn take(&mut self, option: &[u8], rest: &mut impl Iterator<Item = &'a [u8]>) -> Result<(), CommandError> {
        const SYNTAX: CommandError = error("ERR syntax error in VSIM command");
        let mut value = || rest.next().ok_or(SYNTAX);
        if is_word(option, "WITHSCORES") {
            self.has_scores = true;
        } else if is_word(option, "WITHATTRIBS") {
            self.has_attributes = true;
        } else if is_word(option, "TRUTH") {
            self.is_exact = true;
        } else if is_word(option, "COUNT") {
            self.count = Some(positive(value()?, usize::MAX).ok_or(error("ERR invalid COUNT"))?);
        } else if is_word(option, "EF") {
            self.width = Some(positive(value()?, WIDTH_MAX).ok_or(error("ERR invalid EF"))?);
        } else if is_word(option, "EPSILON") {
            let epsilon = parse_f64(value()?).filter(|epsilon| *epsilon > 0.0);
            self.epsilon = Some(epsilon.ok_or(error("ERR invalid EPSILON"))?);
        } else if is_word(option, "FILTER-EF") {
            self.steps_max = Some(positive(value()?, usize::MAX).ok_or(error("ERR invalid FILTER-EF"))?);
        } else if is_word(option, "FILTER") {
            self.filter = Some(read_filter(value()?)?);
        } else if !is_word(option, "NOTHREAD") {
            return Err(SYNTAX);
        }
        Ok(())
    }

    /// RESP3 has a map from the names if anything comes with them. RESP2 has all in one list.
    async fn write(&self, set: &VectorSet, found: &[Neighbor], reply: &mut Reply<'_>) {
        let extras_count = usize::from(self.has_scores) + usize::from(self.has_attributes);
        let is_map = extras_count > 0 && reply.version() == RespVersion::V3;
        if is_map {
            reply.map(found.len())
        } else {
            reply.array(found.len() * (1 + extras_count))
        }
        for (one, number) in found.iter().zip(1_usize..) {
            if number.is_multiple_of(SHORT_ROWS_MAX) {
                steps::pause().await;
            }
            let element = set.element(one.node);
            reply.bulk(element.name());
            if is_map && extras_count > 1 {
                reply.array(extras_count);
            }
            if self.has_scores {
                reply.double(score(one.distance));
            }
            if self.has_attributes {
                reply_optional(reply, element.attributes());
            }
        }
    }
}

fn read_filter(text: &[u8]) -> Result<Filter<'_>, CommandError> {
    if text.len() > Filter::BYTES_MAX {
        return Err(error("ERR a FILTER expression may have at most 1 MiB"));
    }
    Filter::parse(text).map_err(|near| CommandError::quoting("ERR syntax error in FILTER expression near: ", near, ""))
}
