//! Reads LOAD, APPLY, FILTER, GROUPBY, SORTBY and LIMIT, and makes stages of them.

use super::{Layout, ShownColumn, Source};
use crate::base::sorting::CompactSort;
use crate::search::document::KeyType;
use crate::search::error::{Quoted, SearchError, SearchResult, check_limit, refuse};
use crate::search::expression::{self, Expression};
use crate::search::load::{Content, Load};
use crate::search::rows::{Collect, Grouping, Reducer, Reduction, SortKey, Sorting, Stage, Step};
use crate::search::schema::Definition;
use crate::search::words::{Words, bad_arguments, unknown_option};

const COLUMNS_MAX: usize = 1024;
const STEPS_MAX: usize = 256;
/// Each GROUPBY can put lists into lists, whose depth is limited.
const GROUPINGS_MAX: usize = 16;
const SAMPLE_MAX: usize = 1000;
/// The rows of SORTBY without MAX or LIMIT, as in Redis.
const SORTED_ROWS_DEFAULT: usize = 10;

#[derive(Default)]
struct Column {
    name: Box<[u8]>,
    is_shown: bool,
    /// Dialect 3: the reply shows this array of all values, although the steps see only the first one.
    array: Option<Load>,
    /// APPLY has given it a value.
    is_computed: bool,
    /// Its values are those of documents.
    is_stored: bool,
    /// Where it stands in the reply.
    place: usize,
}

/// A column that a document has from the start.
struct Loaded {
    column: usize,
    source: Source,
    /// The first stage needs it.
    is_early: bool,
    /// Some step reads or replaces it.
    is_used: bool,
}

/// The stages so far, and the columns of the rows at their end.
pub struct Pipeline<'d> {
    definition: &'d Definition,
    /// That of [`Load`], for what LOAD names.
    selects_all: bool,
    columns: Vec<Column>,
    loaded: Vec<Loaded>,
    /// The column of `LOAD *`, until the rows are grouped.
    content: Option<usize>,
    stages: Vec<Stage>,
    /// Those of the stage that is not complete yet.
    steps: Vec<Step>,
    steps_count: usize,
    groupings_count: usize,
    /// The stage of a SORTBY that has no limit yet.
    unlimited_sort: Option<usize>,
    /// How many stages there were after the last SORTBY or LIMIT.
    open_sort: Option<usize>,
}

/// What a pipeline has become.
pub struct Stages {
    /// The sources of columns, as in a plan.
    pub early: Vec<(usize, Source)>,
    pub late: Vec<(usize, Source)>,
    pub shown: Vec<(usize, Source)>,
    /// At least one.
    pub stages: Vec<Stage>,
    pub layout: Layout,
}

impl<'d> Pipeline<'d> {
    pub fn new(definition: &'d Definition, selects_all: bool) -> Pipeline<'d> {
        Pipeline {
            definition,
            selects_all,
            columns: Vec::new(),
            loaded: Vec::new(),
            content: None,
            stages: Vec::new(),
            steps: Vec::new(),
            steps_count: 0,
            groupings_count: 0,
            unlimited_sort: None,
            open_sort: None,
        }
    }

    /// Adds a column, and returns its index. Without a source, a step or the caller must fill it.
    pub fn add_column(&mut self, name: &[u8], source: Option<Source>, is_shown: bool) -> SearchResult<usize> {
        let column = self.columns.len();
        check_limit("properties", column + 1, COLUMNS_MAX)?;
        let is_stored = matches!(source, Some(Source::Number(_) | Source::Field(_)));
        self.columns.push(Column { name: name.into(), is_shown, is_stored, place: column, ..Column::default() });
        let is_early = source.as_ref().is_some_and(|source| !source.needs_document());
        self.loaded.extend(source.map(|source| Loaded { column, source, is_early, is_used: false }));
        Ok(column)
    }

    /// Ends the current stage.
    pub fn close_stage(&mut self, collect: Collect) {
        self.stages.push(Stage { steps: std::mem::take(&mut self.steps), collect });
    }

    /// Reads the arguments of a step, whose name is in upper case.
    pub fn read(&mut self, option: &[u8], words: &mut Words<'_>) -> SearchResult<()> {
        self.steps_count += 1;
        check_limit("steps", self.steps_count, STEPS_MAX)?;
        match option {
            b"LOAD" => self.read_load(words)?,
            b"APPLY" => {
                let text = words.value("APPLY")?;
                let expression = self.expression(text)?;
                let name = if words.take("AS") { words.value("AS")? } else { text };
                let column = self.existing(name).map_or_else(|| self.add_column(name, None, true), Ok)?;
                self.columns[column].is_shown = true;
                self.columns[column].is_computed = true;
                self.columns[column].is_stored =
                    matches!(expression, Expression::Column(other) if self.columns[other].is_stored);
                // A later load must not overwrite the result.
                self.note_use(column, self.stages.is_empty());
                self.steps.push(Step::Apply(column, expression));
            }
            b"FILTER" => {
                let expression = self.expression(words.value("FILTER")?)?;
                self.steps.push(Step::Filter(expression));
            }
            b"GROUPBY" => self.read_grouping(words)?,
            b"SORTBY" => self.read_sorting(words)?,
            b"LIMIT" => words.limit().map(|(first, count)| self.limit(first, count))?,
            _ => return Err(unknown_option(option, &[])),
        }
        Ok(())
    }

    /// Keeps `count` rows from the one with the index `first` on.
    pub fn limit(&mut self, first: usize, count: usize) {
        self.unlimited_sort = None;
        self.open_sorting().limit(first, count);
    }

    /// Completes the last stage. With `limits_sorting`, a SORTBY without any limit gets the default one.
    pub fn finish(mut self, limits_sorting: bool) -> Stages {
        if self.stages.is_empty() || !self.steps.is_empty() {
            self.close_stage(Collect::Sort(Sorting::default()));
        }
        if let Some(Collect::Sort(sorting)) =
            self.unlimited_sort.filter(|_| limits_sorting).map(|stage| &mut self.stages[stage].collect)
        {
            sorting.limit(0, SORTED_ROWS_DEFAULT);
        }
        let (mut early, mut late, mut shown) = (Vec::new(), Vec::new(), Vec::new());
        for Loaded { column, source, is_early, is_used } in self.loaded {
            match source {
                _ if is_early => early.push((column, source)),
                _ if is_used => late.push((column, source)),
                _ if self.groupings_count > 0 => {}
                Source::Field(load) => shown.push((column, Source::Stored(load))),
                source => shown.push((column, source)),
            }
        }
        let columns_count = self.columns.len();
        let mut columns = Vec::new();
        let mut in_reply = Vec::from_iter(self.columns.into_iter().enumerate().filter(|(_, it)| it.is_shown));
        in_reply.compact_sort_by_key(|(_, it)| it.place);
        for (index, Column { name, array, is_computed, is_stored, .. }) in in_reply {
            let array = array.filter(|_| !is_computed);
            let column = if array.is_some() { columns_count + index } else { index };
            shown.extend(array.map(|load| (column, Source::Field(load))));
            columns.push(ShownColumn { name, column, is_stored });
        }
        Stages { early, late, shown, stages: self.stages, layout: Layout { columns, content: self.content } }
    }

    /// Notes that a step needs a column, which `is_early` if the step is in the first stage.
    fn note_use(&mut self, column: usize, is_early: bool) {
        // GROUPBY gives the columns new indexes.
        for loaded in self.loaded.iter_mut().filter(|loaded| loaded.column == column && self.groupings_count == 0) {
            loaded.is_early |= is_early;
            loaded.is_used = true;
        }
    }

    fn existing(&self, name: &[u8]) -> Option<usize> {
        self.columns.iter().rposition(|column| *column.name == *name)
    }

    /// If a step has taken a column from the index in lower case, later steps and the reply get the stored value in its place.
    fn load_as_stored(&mut self, column: usize) -> SearchResult<usize> {
        let is_lowercased =
            self.loaded.iter().filter(|loaded| loaded.column == column).any(|loaded| match &loaded.source {
                Source::SortText(field) => self.definition.fields[*field].is_normalized(),
                Source::Field(load) => load.is_lowercased,
                _ => false,
            });
        let old = &mut self.columns[column];
        if !is_lowercased || old.is_computed || !std::mem::take(&mut old.is_shown) {
            return Ok(column);
        }
        let name = old.name.clone();
        let new = self.add_column(&name, Some(Source::Field(Load::named(self.definition, &name))), true)?;
        self.columns[new].place = column;
        Ok(new)
    }

    /// The column that a step reads. A field of the index needs no LOAD, and after `LOAD *` no field of a hash does.
    fn column(&mut self, name: &[u8]) -> SearchResult<usize> {
        let definition = self.definition;
        let column = match (self.existing(name), definition.field_named(name)) {
            (Some(column), _) => column,
            _ if self.groupings_count > 0 => refuse!("Property `{}` not loaded nor in pipeline", Quoted(name)),
            (None, Some(_)) if self.content.is_some() => self.add_column(
                name,
                Some(Source::Field(Load::named(definition, name))),
                definition.key_type == KeyType::Json,
            )?,
            (None, Some(field)) => self.add_column(name, Some(Source::of_field(definition, field)), true)?,
            (None, None) if name == b"__key" => self.add_column(name, Some(Source::Key), true)?,
            (None, None) if self.content.is_some() => {
                self.add_column(name, Some(Source::Field(Load::of_path(name))), false)?
            }
            (None, None) => refuse!("Property `{}` not loaded nor in schema", Quoted(name)),
        };
        self.note_use(column, self.stages.is_empty() || self.stages.len() == 1 && self.is_sorting_open());
        Ok(column)
    }

    /// The column for an argument such as `@name`. `option` is for the error.
    fn property(&mut self, word: &[u8], option: &str) -> SearchResult<usize> {
        match word.strip_prefix(b"@") {
            Some(name) => self.column(name),
            None => Err(bad_arguments(option, &format!("Unknown property `{0}`. Did you mean `@{0}`?", Quoted(word)))),
        }
    }

    fn expression(&mut self, text: &[u8]) -> SearchResult<Expression> {
        expression::parse(text, &mut |name| self.column(name))
    }

    fn read_load(&mut self, words: &mut Words<'_>) -> SearchResult<()> {
        if self.groupings_count > 0 {
            refuse!("LOAD cannot be applied after projectors or reducers");
        }
        if words.take("*") {
            (0..self.columns.len()).try_for_each(|column| self.load_as_stored(column).map(drop))?;
            let source = Source::Content(Content::whole(self.definition.key_type, self.selects_all));
            self.content = Some(self.add_column(b"", Some(source), false)?);
            return Ok(());
        }
        let mut list = words.list("LOAD")?;
        while let Some(word) = list.next_word() {
            let name = word.strip_prefix(b"@").unwrap_or(word);
            let shown = if list.take("AS") { list.value("LOAD path AS name")? } else { name };
            let load = Load::named(self.definition, name);
            let array = (self.selects_all && !load.path.is_empty()).then(|| Load { selects_all: true, ..load.clone() });
            let source = if name == b"__key" { Source::Key } else { Source::Field(load) };
            let column = match self.existing(shown) {
                Some(column) => self.load_as_stored(column)?,
                None => self.add_column(shown, Some(source), true)?,
            };
            self.columns[column].is_shown = true;
            self.columns[column].array = self.columns[column].array.take().or(array);
        }
        Ok(())
    }

    /// Whether the last stage is a SORTBY or a LIMIT that the other one of these can complete.
    fn is_sorting_open(&self) -> bool {
        self.steps.is_empty() && self.open_sort == Some(self.stages.len())
    }

    /// As in Redis, a SORTBY and a LIMIT next to each other are one step, whichever comes first.
    fn open_sorting(&mut self) -> &mut Sorting {
        if !self.is_sorting_open() {
            self.close_stage(Collect::Sort(Sorting::default()));
            self.open_sort = Some(self.stages.len());
        }
        let Some(Stage { collect: Collect::Sort(sorting), .. }) = self.stages.last_mut() else {
            unreachable!("it sorts")
        };
        sorting
    }

    fn read_sorting(&mut self, words: &mut Words<'_>) -> SearchResult<()> {
        let mut list = words.list("SORTBY")?;
        let mut keys = Vec::new();
        while let Some(word) = list.next_word() {
            let column = self.property(word, "SORTBY")?;
            keys.push(SortKey { column, is_descending: !list.take("ASC") && list.take("DESC") });
        }
        let max = words.take("MAX").then(|| words.unsigned("MAX")).transpose()?.filter(|max| *max > 0);
        let sorting = self.open_sorting();
        if !sorting.keys.is_empty() {
            refuse!("Multiple SORTBY steps are not allowed. Sort multiple fields in a single step");
        }
        sorting.is_newest_first = keys.last().is_some_and(|key| key.is_descending);
        sorting.keys = keys;
        max.inspect(|max| sorting.limit(sorting.skipped_count, *max));
        self.unlimited_sort = sorting.kept_count.is_none().then(|| self.stages.len() - 1);
        Ok(())
    }

    fn read_grouping(&mut self, words: &mut Words<'_>) -> SearchResult<()> {
        check_limit("GROUPBY steps", self.groupings_count + 1, GROUPINGS_MAX)?;
        let Words(properties) = words.list("GROUPBY")?;
        let columns: Vec<usize> =
            properties.iter().map(|word| self.property(word, "GROUPBY")).collect::<SearchResult<_>>()?;
        let mut names: Vec<Vec<u8>> = properties.iter().map(|word| word[1..].to_vec()).collect();
        let mut reducers = Vec::new();
        while words.take("REDUCE") {
            let function = words.value("REDUCE")?;
            let arguments = words.list("REDUCE")?;
            reducers.push(self.read_reducer(function, arguments)?);
            let plain: Vec<&[u8]> = arguments.0.iter().map(|word| word.strip_prefix(b"@").unwrap_or(word)).collect();
            let generated = || [b"__generated_alias", function, &plain.join(&b',')].concat().to_ascii_lowercase();
            names.push(if words.take("AS") { words.value("AS")?.to_vec() } else { generated() });
        }
        let picked = reducers.iter().map(|reducer| reducer.reduction.picks_values().then_some(reducer.column));
        let origins = columns.iter().copied().map(Some).chain(picked);
        let are_stored: Vec<bool> =
            origins.map(|origin| origin.is_some_and(|column| self.columns[column].is_stored)).collect();
        self.close_stage(Collect::Group(Grouping { columns, reducers }));
        self.groupings_count += 1;
        self.content = None;
        self.columns.clear();
        for (name, is_stored) in names.into_iter().zip(are_stored) {
            if self.existing(&name).is_some() {
                refuse!("Property `{}` specified more than once", Quoted(&name));
            }
            let column = self.add_column(&name, None, true)?;
            self.columns[column].is_stored = is_stored;
        }
        Ok(())
    }

    fn read_reducer(&mut self, function: &[u8], mut arguments: Words<'_>) -> SearchResult<Reducer> {
        let name = Quoted(function).to_string().to_ascii_uppercase();
        let mut column = |arguments: &mut Words<'_>| {
            arguments.value(&name).and_then(|word| self.column(word.strip_prefix(b"@").unwrap_or(word)))
        };
        let mut of = |reduction| column(&mut arguments).map(|column| Reducer { reduction, column });
        let mut reducer = match name.as_str() {
            "COUNT" => Reducer { reduction: Reduction::Count, column: 0 },
            // The estimate may as well be exact.
            "COUNT_DISTINCT" | "COUNT_DISTINCTISH" => of(Reduction::CountDistinct)?,
            "SUM" => of(Reduction::Sum)?,
            "MIN" => of(Reduction::Min)?,
            "MAX" => of(Reduction::Max)?,
            "AVG" => of(Reduction::Average)?,
            "STDDEV" => of(Reduction::StandardDeviation)?,
            "QUANTILE" => of(Reduction::Quantile(0.0))?,
            "TOLIST" => of(Reduction::List)?,
            "FIRST_VALUE" => of(Reduction::First(None))?,
            "RANDOM_SAMPLE" => of(Reduction::Sample(0))?,
            "HLL" | "HLL_SUM" | "COLLECT" => return Err(SearchError::unsupported(format_args!("REDUCE {name}"))),
            _ => refuse!("No such reducer: {}", Quoted(function)),
        };
        match &mut reducer.reduction {
            Reduction::Quantile(share) => match arguments.magnitude(&name) {
                Ok(number @ ..=1.0) => *share = number,
                _ => refuse!("Percentage must be between 0.0 and 1.0"),
            },
            Reduction::Sample(count) => *count = arguments.within(&name, 0, SAMPLE_MAX)?,
            Reduction::First(key) if arguments.take("BY") => {
                *key = Some(SortKey {
                    column: column(&mut arguments)?,
                    is_descending: !arguments.take("ASC") && arguments.take("DESC"),
                });
            }
            _ => {}
        }
        if arguments.is_empty() { Ok(reducer) } else { Err(bad_arguments(&name, "Too many arguments")) }
    }
}
