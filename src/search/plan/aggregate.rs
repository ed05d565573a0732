//! Reads FT.AGGREGATE.

use super::options::Options;
use super::pipeline::{Pipeline, Stages};
use super::{CursorOptions, Output, Plan, Request, Source};
use crate::search::error::SearchResult;
use crate::search::expression::Expression;
use crate::search::rows::{Collect, SortKey, Sorting, Step};
use crate::search::schema::Definition;
use crate::search::words::{Words, unknown_option};

const UNSUPPORTED: &[&str] = &["FORMAT", "EXPANDER", "WITHSCHEMA"];
const CURSOR_DEFAULT: CursorOptions = CursorOptions { count: 1000, idle_max_ms: 300_000 };

pub fn parse<'a>(mut words: Words<'a>, definition: &Definition, mut options: Options<'a>) -> SearchResult<Request> {
    let text = words.value("the query")?;
    let mut has_scores = false;
    let mut cursor = None;
    // The steps may name the distances of the query, which needs the parameters behind them. So they are read afterwards.
    let mut steps = Vec::new();
    while let Some(option) = words.next_option() {
        match &option[..] {
            b"ADDSCORES" => has_scores = true,
            b"WITHCURSOR" => cursor = Some(read_cursor(&mut words)?),
            _ if options.read(&option, &mut words)? => {}
            _ => steps.push((skip_step(&option, &mut words, UNSUPPORTED)?, option)),
        }
    }
    let query = options.parse_query(text, definition)?;
    let mut pipeline = Pipeline::new(definition, options.selects_all(definition));
    for (index, clause) in query.vectors.iter().enumerate() {
        let Some(name) = &clause.name else { continue };
        let column = pipeline.add_column(name, Some(Source::Distance(index)), true)?;
        if clause.count.is_some() {
            // The nearest documents are chosen first, among those of all shards.
            pipeline.close_stage(Collect::Sort(Sorting::by(SortKey { column, is_descending: false }, clause.count)));
        }
    }
    if has_scores {
        pipeline.add_column(b"__score", Some(Source::Score), true)?;
    }
    for (mut arguments, option) in steps {
        pipeline.read(&option, &mut arguments)?;
    }
    let Stages { early, late, shown, mut stages, layout } = pipeline.finish(true);
    let ungrouped =
        stages.split_inclusive(|stage| matches!(stage.collect, Collect::Group(_))).next().unwrap_or_default();
    let steps = ungrouped.iter().flat_map(|stage| &stage.steps);
    let checks = if steps.clone().any(Step::is_filter) { steps.cloned().collect() } else { Vec::new() };
    let stage = stages.remove(0);
    // `LIMIT 0 0` asks for nothing but the total.
    let counts_all =
        options.counts_all || matches!(&stage.collect, Collect::Sort(sorting) if sorting.kept_count == Some(0));
    let mut plan = Plan {
        scorer: has_scores.then_some(options.scorer),
        early,
        late,
        shown,
        counts_all,
        checks,
        ..Plan::new(query, stage)
    };
    keep_replaced_inputs(&mut plan);
    Ok(Request::new(vec![plan], stages, Output::Aggregate { layout, cursor }, &options))
}

/// The checks take scores and distances from the finished row. One that APPLY replaces gets a copy for them. That comes
/// behind all other columns, which keep their indexes.
fn keep_replaced_inputs(plan: &mut Plan) {
    let column_of = |step: &Step| if let Step::Apply(column, _) = step { Some(*column) } else { None };
    let computed: Vec<usize> = plan.checks.iter().filter_map(column_of).collect();
    let loaded = plan.early.iter().chain(&plan.late).chain(&plan.shown).map(|(column, _)| column);
    let columns_count = loaded.chain(&computed).max().map_or(0, |last| last + 1);
    let replaced: Vec<(usize, Source)> = plan
        .early
        .iter()
        .filter(|(column, source)| matches!(source, Source::Score | Source::Distance(_)) && computed.contains(column))
        .cloned()
        .collect();
    for (copy, (column, source)) in (columns_count..).zip(replaced) {
        plan.early.push((copy, source));
        plan.checks.insert(0, Step::Apply(column, Expression::Column(copy)));
    }
}

/// Passes over the arguments of a step of the pipeline, and returns the words that begin with them.
///
/// # Errors
/// Some are missing, or the option in upper case is no step.
pub fn skip_step<'a>(option: &[u8], words: &mut Words<'a>, unsupported: &[&str]) -> SearchResult<Words<'a>> {
    let arguments = *words;
    let skip_if =
        |words: &mut Words<'_>, keyword| words.take(keyword).then(|| words.value(keyword)).transpose().map(drop);
    match option {
        b"LOAD" if words.take("*") => {}
        b"LOAD" => _ = words.list("LOAD")?,
        b"APPLY" => words.value("APPLY").and_then(|_| skip_if(words, "AS"))?,
        b"FILTER" => _ = words.value("FILTER")?,
        b"SORTBY" => words.list("SORTBY").and_then(|_| skip_if(words, "MAX"))?,
        b"LIMIT" => _ = words.limit()?,
        b"GROUPBY" => {
            words.list("GROUPBY")?;
            while words.take("REDUCE") {
                words.value("REDUCE")?;
                words.list("REDUCE")?;
                skip_if(words, "AS")?;
            }
        }
        _ => return Err(unknown_option(option, unsupported)),
    }
    Ok(arguments)
}

fn read_cursor(words: &mut Words<'_>) -> SearchResult<CursorOptions> {
    let mut cursor = CURSOR_DEFAULT;
    loop {
        if words.take("COUNT") {
            cursor.count = words.within("COUNT", 1, u32::MAX as usize)?;
        } else if words.take("MAXIDLE") {
            cursor.idle_max_ms = CURSOR_DEFAULT.idle_max_ms.min(words.within("MAXIDLE", 1, usize::MAX >> 1)? as u64);
        } else {
            return Ok(cursor);
        }
    }
}
