//! Reads FT.SEARCH.

use super::options::Options;
use super::{Layout, Output, Plan, Request, ShownColumn, Source};
use crate::search::document::KeyType;
use crate::search::error::{Quoted, SearchError, SearchResult, check_limit, refuse};
use crate::search::load::{Content, Load};
use crate::search::markup::Markup;
use crate::search::query::{Leaf, Query, read_area, read_range};
use crate::search::rows::{SortKey, Sorting, Stage};
use crate::search::schema::{Definition, FieldKind};
use crate::search::words::{Words, bad_arguments, unknown_option};

/// The most that LIMIT may skip, and the most that it may return.
const RESULTS_MAX: usize = 1_000_000;
const RETURNED_FIELDS_MAX: usize = 1024;

const UNSUPPORTED: &[&str] = &["EXPLAINSCORE", "FORMAT", "WITHCURSOR"];

/// The indexes of the columns of FT.SEARCH's rows.
pub struct SearchColumns {
    pub score: usize,
    pub sort_key: usize,
    pub payload: usize,
    content: usize,
    /// The other vector clauses follow.
    first_distance: usize,
}

/// The columns of FT.SEARCH's rows.
pub const SEARCH_COLUMNS: SearchColumns =
    SearchColumns { score: 0, sort_key: 1, payload: 2, content: 3, first_distance: 4 };

/// The options that only FT.SEARCH has.
#[derive(Default)]
struct Search<'a> {
    has_no_content: bool,
    with_scores: bool,
    with_payloads: bool,
    with_sort_keys: bool,
    /// Each field with the name that it is shown under.
    returned: Option<Vec<(&'a [u8], &'a [u8])>>,
    /// The field, and whether it is descending.
    sorted_by: Option<(&'a [u8], bool)>,
    limit: Option<(usize, usize)>,
    filters: Vec<Leaf>,
    markup: Markup,
}

pub fn parse<'a>(mut words: Words<'a>, definition: &Definition, mut options: Options<'a>) -> SearchResult<Request> {
    let text = words.value("the query")?;
    let mut search = Search::default();
    while let Some(option) = words.next_option() {
        if !options.read(&option, &mut words)? {
            search.read(&option, &mut words, definition)?;
        }
    }
    let mut query = options.parse_query(text, definition)?;
    std::mem::take(&mut search.filters).into_iter().try_for_each(|leaf| query.require(leaf))?;
    search.into_request(query, definition, &options)
}

impl<'a> Search<'a> {
    fn read(&mut self, option: &[u8], words: &mut Words<'a>, definition: &Definition) -> SearchResult<()> {
        match option {
            b"NOCONTENT" => self.has_no_content = true,
            b"WITHSCORES" => self.with_scores = true,
            b"WITHPAYLOADS" => self.with_payloads = true,
            b"WITHSORTKEYS" => self.with_sort_keys = true,
            // A query always expands its words in all ways, and no scorer here reads a payload.
            b"EXPANDER" => _ = words.value("EXPANDER")?,
            b"PAYLOAD" => _ = words.value("PAYLOAD")?,
            b"HIGHLIGHT" => self.markup.read_highlight(words, definition)?,
            b"SUMMARIZE" => self.markup.read_summary(words, definition)?,
            b"RETURN" => {
                let mut list = words.list("RETURN")?;
                let returned = self.returned.get_or_insert_default();
                while let Some(name) = list.next_word() {
                    let shown = if list.take("AS") { list.value("RETURN path AS name")? } else { name };
                    check_limit("fields for RETURN", returned.len() + 1, RETURNED_FIELDS_MAX)?;
                    returned.extend(returned.iter().all(|(_, known)| *known != shown).then_some((name, shown)));
                }
            }
            b"SORTBY" => {
                let name = words.value("SORTBY")?;
                self.sorted_by =
                    Some((name.strip_prefix(b"@").unwrap_or(name), !words.take("ASC") && words.take("DESC")));
            }
            b"LIMIT" => match words.limit()? {
                (first, _) if first > RESULTS_MAX => refuse!("OFFSET exceeds maximum of {RESULTS_MAX}"),
                (_, count) if count > RESULTS_MAX => refuse!("LIMIT exceeds maximum of {RESULTS_MAX}"),
                limit => self.limit = Some(limit),
            },
            b"INKEYS" => self.filters.push(Leaf::Keys(words.list("INKEYS")?.0.iter().map(Box::from).collect())),
            b"FILTER" => {
                let field = field_of_kind(definition, words.value("FILTER")?, FieldKind::Numeric)?;
                let range = read_range(words.value("FILTER")?, words.value("FILTER")?);
                let (min, max) = range.ok_or_else(|| bad_arguments("FILTER", "Bad range"))?;
                self.filters.push(Leaf::Numbers { field, min, max });
            }
            b"GEOFILTER" => {
                let mut next = || words.value("GEOFILTER");
                let field = field_of_kind(definition, next()?, FieldKind::Geo)?;
                self.filters.push(Leaf::Area { field, shape: read_area([next()?, next()?, next()?, next()?])? });
            }
            _ => return Err(unknown_option(option, UNSUPPORTED)),
        }
        Ok(())
    }

    fn into_request(self, query: Query, definition: &Definition, options: &Options<'_>) -> SearchResult<Request> {
        let columns = SEARCH_COLUMNS;
        let mut early: Vec<_> = (0..query.vectors.len())
            .map(|clause| (columns.first_distance + clause, Source::Distance(clause)))
            .collect();
        let by_distance =
            query.nearest().map(|clause| SortKey { column: columns.first_distance + clause, is_descending: false });
        let mut sorting = Sorting::default();
        let (first, count) = self.limit.unwrap_or((0, 10));
        sorting.limit(first, count);
        let is_by_score =
            self.sorted_by.is_none() && count > 0 && (query.has_text() || definition.score_path.is_some());
        if let Some((name, is_descending)) = self.sorted_by {
            let source = clause_named(&query, name)
                .map(Source::Distance)
                .or_else(|| Some(Source::of_field(definition, definition.field_named(name)?)));
            let Some(source) = source else { refuse!("Property `{}` not loaded nor in schema", Quoted(name)) };
            early.push((columns.sort_key, source));
            sorting.keys.push(SortKey { column: columns.sort_key, is_descending });
            sorting.is_newest_first = is_descending;
        }
        sorting.keys.extend(is_by_score.then_some(SortKey { column: columns.score, is_descending: true }));
        sorting.keys.extend(by_distance);
        let scorer = (is_by_score || self.with_scores).then_some(options.scorer);
        early.extend(scorer.map(|_| (columns.score, Source::Score)));

        let (layout, content) = self.shown(&query, definition, options).unzip();
        let markup = self.markup.for_query(&query)?;
        let content = content.map(|content| Content { markup, ..content });
        let payload = definition.payload_path.as_deref().filter(|_| self.with_payloads);
        let payload = payload.map(|path| (columns.payload, Source::Field(Load::of_path(path))));
        let shown =
            content.map(|content| (columns.content, Source::Content(content))).into_iter().chain(payload).collect();
        // The nearest documents are chosen first, among those of all cores.
        let nearest = by_distance.map(|key| Sorting::by(key, query.vectors.last().and_then(|clause| clause.count)));
        let mut stages: Vec<Stage> = nearest.into_iter().chain([sorting]).map(Stage::sorting).collect();
        let Search { with_scores, with_payloads, with_sort_keys, .. } = self;
        let plan = Plan { scorer, early, shown, ..Plan::new(query, stages.remove(0)) };
        let output = Output::Search { layout, with_scores, with_payloads, with_sort_keys };
        Ok(Request::new(vec![plan], stages, output, options))
    }

    /// The distances and the fields that the reply shows, if it shows any.
    fn shown(&self, query: &Query, definition: &Definition, options: &Options<'_>) -> Option<(Layout, Content)> {
        if self.has_no_content || self.returned.as_ref().is_some_and(Vec::is_empty) {
            return None;
        }
        let selects_all = options.selects_all(definition);
        let mut content =
            if self.returned.is_some() { Content::default() } else { Content::whole(definition.key_type, selects_all) };
        // The whole of a hash has the field that it is sorted by anyway.
        let sorted_by = self
            .sorted_by
            .map(|(name, _)| name)
            .filter(|name| definition.key_type == KeyType::Json && clause_named(query, name).is_none());
        let implied = query.vectors.iter().filter_map(|clause| clause.name.as_deref()).chain(sorted_by);
        let names = self.returned.clone().unwrap_or_else(|| implied.map(|name| (name, name)).collect());
        let mut layout = Layout { columns: Vec::new(), content: Some(SEARCH_COLUMNS.content) };
        let mut fields = Vec::new();
        for (name, shown) in names {
            match clause_named(query, name) {
                Some(clause) => layout.columns.push(ShownColumn {
                    name: shown.into(),
                    column: SEARCH_COLUMNS.first_distance + clause,
                    is_stored: false,
                }),
                None => fields.push((shown.into(), Load { selects_all, ..Load::named(definition, name) })),
            }
        }
        content.fields.splice(..0, fields);
        Some((layout, content))
    }
}

/// The index of the vector clause whose distance has this name.
fn clause_named(query: &Query, name: &[u8]) -> Option<usize> {
    query.vectors.iter().position(|clause| clause.name.as_deref() == Some(name))
}

fn field_of_kind(definition: &Definition, name: &[u8], kind: FieldKind) -> SearchResult<usize> {
    let field = definition.field_named(name).filter(|field| definition.fields[*field].kind == kind);
    field.ok_or_else(|| SearchError(format!("Field '{}' is not a {} field", Quoted(name), kind.name())))
}
