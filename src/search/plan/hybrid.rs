//! FT.HYBRID: the best documents by text and the nearest ones by a vector, ranked together.

use std::collections::{BTreeMap, VecDeque};

use super::aggregate::skip_step;
use super::options::Options;
use super::pipeline::{Pipeline, Stages};
use super::{Output, Plan, Request, Source};
use crate::search::error::{Quoted, SearchError, SearchResult, refuse};
use crate::search::expression::Expression;
use crate::search::query::{Leaf, Query, VectorClause};
use crate::search::rows::{Collect, Row, SortKey, Sorting, Stage, Step};
use crate::search::schema::Definition;
use crate::search::value::Value;
use crate::search::vectors::Metric;
use crate::search::words::{Words, unknown_option};

/// The most rows of each ranking. They are combined in one step.
const WINDOW_MAX: usize = 10_000;
const UNSUPPORTED: &[&str] = &["WITHCURSOR", "EXPLAINSCORE", "FORMAT"];

/// The indexes of the first columns of FT.HYBRID's rows.
struct Columns {
    score: usize,
    text_score: usize,
    /// The distance, until the rows are combined.
    vector_score: usize,
}

const COLUMNS: Columns = Columns { score: 1, text_score: 2, vector_score: 3 };

/// How the two rankings become one.
#[derive(Clone, Copy, Debug)]
pub struct Fusion {
    method: Method,
    metric: Metric,
}

#[derive(Clone, Copy, Debug)]
enum Method {
    /// Each ranking gives a document 1 / (constant + rank).
    ReciprocalRank { constant: f64 },
    /// The weights of the text's score and of the vector's.
    Linear { alpha: f64, beta: f64 },
}

/// The clauses before the pipeline. Names are those of YIELD_SCORE_AS.
struct Hybrid<'a> {
    text: &'a [u8],
    text_name: Option<&'a [u8]>,
    field: &'a [u8],
    vector: &'a [u8],
    /// Whether it is RANGE and not KNN, with its options.
    search: Option<(bool, Words<'a>)>,
    filter: &'a [u8],
    filter_options: Option<Words<'a>>,
    vector_name: Option<&'a [u8]>,
    method: Method,
    window: usize,
    combined_name: Option<&'a [u8]>,
}

pub fn parse<'a>(mut words: Words<'a>, definition: &Definition, mut options: Options<'a>) -> SearchResult<Request> {
    options.query.dialect = options.query.dialect.max(2);
    let mut hybrid = Hybrid::read(&mut words, &mut options)?;
    let mut steps = Vec::new();
    while let Some(option) = words.next_option() {
        match &option[..] {
            // The rows are sorted by their score anyway.
            b"NOSORT" => {}
            b"PARAMS" | b"TIMEOUT" => _ = options.read(&option, &mut words)?,
            _ => steps.push((skip_step(&option, &mut words, UNSUPPORTED)?, option)),
        }
    }
    let text_query = options.parse_query(hybrid.text, definition)?;
    let (vector_query, clause) = hybrid.vector_query(definition, &options)?;
    if !text_query.vectors.is_empty() || vector_query.vectors.len() > 1 {
        refuse!("Vector expressions are not allowed in FT.HYBRID SEARCH or FILTER");
    }
    let Stages { early, late, shown, mut stages, layout } = hybrid.pipeline(definition, steps)?;
    let plan = |query, scorer, (column, source), is_descending, count| Plan {
        scorer,
        early: early.iter().cloned().chain([(column, source)]).collect(),
        late: late.clone(),
        shown: shown.clone(),
        ..Plan::new(query, Stage::sorting(Sorting::by(SortKey { column, is_descending }, Some(count))))
    };
    let plans = vec![
        plan(text_query, Some(options.scorer), (COLUMNS.text_score, Source::Score), true, hybrid.window),
        plan(
            vector_query,
            None,
            (COLUMNS.vector_score, Source::Distance(0)),
            false,
            hybrid.window.min(clause.count.unwrap_or(usize::MAX)),
        ),
    ];
    // The combined score may have a second name.
    if let Some(column) = hybrid.combined_name.map(|_| COLUMNS.vector_score + 1) {
        stages[0].steps.push(Step::Apply(column, Expression::Column(COLUMNS.score)));
    }
    let fusion = Some(Fusion { method: hybrid.method, metric: clause.options.format.metric });
    Ok(Request { fusion, ..Request::new(plans, stages, Output::Hybrid { layout }, &options) })
}

impl<'a> Hybrid<'a> {
    fn read(words: &mut Words<'a>, options: &mut Options<'a>) -> SearchResult<Hybrid<'a>> {
        if !words.take("SEARCH") {
            refuse!("SEARCH argument is required");
        }
        let text = words.value("SEARCH")?;
        let mut text_name = None;
        while !words.take("VSIM") {
            match words.next_option().as_deref() {
                Some(b"SCORER") => _ = options.read(b"SCORER", words)?,
                Some(b"YIELD_SCORE_AS") => text_name = Some(words.value("YIELD_SCORE_AS")?),
                Some(other) => refuse!("Unknown argument `{}` in SEARCH", Quoted(other)),
                None => refuse!("VSIM argument is required"),
            }
        }
        let Some(field) = words.value("VSIM")?.strip_prefix(b"@") else {
            refuse!("Missing @ prefix for vector field name")
        };
        let mut hybrid = Hybrid {
            text,
            text_name,
            field,
            vector: words.value("VSIM")?,
            search: None,
            filter: b"*",
            filter_options: None,
            vector_name: None,
            method: Method::ReciprocalRank { constant: 60.0 },
            window: 20,
            combined_name: None,
        };
        hybrid.read_vector_options(words)?;
        if words.take("COMBINE") {
            hybrid.read_method(words)?;
        }
        Ok(hybrid)
    }

    fn read_vector_options(&mut self, words: &mut Words<'a>) -> SearchResult<()> {
        let is_range = words.take("RANGE");
        if is_range || words.take("KNN") {
            self.search = Some((is_range, words.list("VSIM")?));
        }
        if words.take("FILTER") {
            // The query may be the first of a counted list, with its options behind it.
            let mut ahead = *words;
            match ahead.list("FILTER") {
                Ok(mut list) => {
                    self.filter = list.value("FILTER")?;
                    self.filter_options = Some(list);
                    *words = ahead;
                }
                Err(_) => self.filter = words.value("FILTER")?,
            }
        }
        if words.take("YIELD_SCORE_AS") {
            self.vector_name = Some(words.value("YIELD_SCORE_AS")?);
        }
        Ok(())
    }

    fn read_method(&mut self, words: &mut Words<'a>) -> SearchResult<()> {
        self.method =
            words.choice("COMBINE", &[("RRF", self.method), ("LINEAR", Method::Linear { alpha: 0.3, beta: 0.7 })])?;
        let mut list = if words.0.get(0).is_some_and(|word| word.iter().all(u8::is_ascii_digit)) {
            words.list("COMBINE")?
        } else {
            Words(words.0.range(0..0))
        };
        while let Some(option) = list.next_option() {
            match (&option[..], &mut self.method) {
                (b"CONSTANT", Method::ReciprocalRank { constant }) => *constant = list.magnitude("CONSTANT")?,
                (b"ALPHA", Method::Linear { alpha, .. }) => *alpha = list.magnitude("ALPHA")?,
                (b"BETA", Method::Linear { beta, .. }) => *beta = list.magnitude("BETA")?,
                (b"WINDOW", _) => self.window = list.within("WINDOW", 1, WINDOW_MAX)?,
                (b"YIELD_SCORE_AS", _) => self.combined_name = Some(list.value("YIELD_SCORE_AS")?),
                _ => return Err(unknown_option(&option, &[])),
            }
        }
        if words.take("YIELD_SCORE_AS") {
            self.combined_name = Some(words.value("YIELD_SCORE_AS")?);
        }
        Ok(())
    }

    /// The filter with the vector's clause, and a copy of that.
    fn vector_query(&mut self, definition: &Definition, options: &Options<'a>) -> SearchResult<(Query, VectorClause)> {
        // A vector itself may begin with `$` too.
        let vector = options.query.resolve(self.vector).or_else(|error: SearchError| {
            VectorClause::new(definition, self.field, self.vector).map(|_| self.vector).map_err(|_| error)
        })?;
        let mut clause = VectorClause::new(definition, self.field, vector)?;
        let is_range = self.search.is_some_and(|(is_range, _)| is_range);
        clause.count = (!is_range).then_some(10);
        let mut has_radius = false;
        for mut list in self.search.map(|(_, list)| list).into_iter().chain(self.filter_options) {
            while let Some(option) = list.next_option() {
                let value = options.query.resolve(list.value("VSIM")?)?;
                match &option[..] {
                    b"K" if !is_range => clause.set_count(value)?,
                    b"RADIUS" if is_range => {
                        clause.set_radius(value)?;
                        has_radius = true;
                    }
                    b"YIELD_SCORE_AS" => self.vector_name = Some(value),
                    b"POLICY" => clause.set(
                        b"HYBRID_POLICY",
                        if value.eq_ignore_ascii_case(b"ADHOC") { b"ADHOC_BF" } else { value },
                    )?,
                    _ => clause.set(&option, value)?,
                }
            }
        }
        if is_range && !has_radius {
            refuse!("Missing required argument RADIUS");
        }
        let mut query = options.parse_query(self.filter, definition)?;
        query.vectors.push(clause.clone());
        if is_range {
            query.require(Leaf::Near(0))?;
        }
        Ok((query, clause))
    }

    fn pipeline(&self, definition: &Definition, steps: Vec<(Words<'_>, Vec<u8>)>) -> SearchResult<Stages> {
        let has_step = |name: &[u8]| steps.iter().any(|(_, option)| option == name);
        let (has_load, has_limit) = (has_step(b"LOAD"), has_step(b"LIMIT"));
        let mut pipeline = Pipeline::new(definition, false);
        pipeline.add_column(b"__key", Some(Source::Key), !has_load)?;
        pipeline.add_column(b"__score", None, !has_load)?;
        for name in [self.text_name, self.vector_name] {
            pipeline.add_column(name.unwrap_or_default(), None, name.is_some())?;
        }
        self.combined_name.map(|name| pipeline.add_column(name, None, true)).transpose()?;
        pipeline.close_stage(Collect::Sort(Sorting::by(SortKey { column: COLUMNS.score, is_descending: true }, None)));
        for (mut arguments, option) in steps {
            pipeline.read(&option, &mut arguments)?;
        }
        if !has_limit {
            pipeline.limit(0, 10);
        }
        Ok(pipeline.finish(false))
    }
}

impl Fusion {
    /// Combines the rows of the two plans, each in the order of its ranking. A document of both has one row.
    pub fn combine(self, by_text: VecDeque<Row>, by_vector: VecDeque<Row>) -> VecDeque<Row> {
        let mut rows: BTreeMap<Box<[u8]>, Row> = BTreeMap::new();
        for (column, ranking) in [(COLUMNS.text_score, by_text), (COLUMNS.vector_score, by_vector)] {
            for (row, rank) in ranking.into_iter().zip(1u32..) {
                let is_of_text = column == COLUMNS.text_score;
                let measure = row.get(column).number().unwrap_or(0.0);
                let score = if is_of_text { measure } else { self.similarity(measure) };
                let share = match self.method {
                    Method::ReciprocalRank { constant } => 1.0 / (constant + f64::from(rank)),
                    Method::Linear { alpha, beta } => score * if is_of_text { alpha } else { beta },
                };
                let row = rows.entry(row.key.clone()).or_insert(row);
                row.set(column, Value::Number(score));
                row.set(COLUMNS.score, Value::Number(row.get(COLUMNS.score).number().unwrap_or(0.0) + share));
            }
        }
        rows.into_values().collect()
    }

    /// 1 for the same vector, and less for others.
    fn similarity(self, distance: f64) -> f64 {
        if self.metric == Metric::L2 { 1.0 / (1.0 + distance) } else { 1.0 - distance / 2.0 }
    }
}
