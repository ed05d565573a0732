//! What a command asks for: the [`Plan`] that each shard runs, and what becomes of the rows then.
//!
//! `search`, `aggregate` and `hybrid` read the three commands with rows. They share `options`, and the last two the
//! `pipeline`. `terms` reads the commands that list the terms of an index, and `profile` has FT.PROFILE.

mod aggregate;
mod hybrid;
mod options;
mod pipeline;
mod profile;
mod search;
mod terms;

pub use hybrid::Fusion;
pub use options::Defaults;
use options::Options;
pub use profile::Profile;
pub use search::SEARCH_COLUMNS;
pub use terms::{Spelling, TERM_COLUMNS, term_row};

use super::catalog::Version;
use super::catalog::Vocabulary;
use super::error::SearchResult;
use super::index::Wish;
use super::load::{Content, Load};
use super::query::{Leaf, Query};
use super::rows::{Collect, Stage, Step};
use super::schema::Definition;
use super::words::Words;

/// Loading so many rows in vain is quicker than a second round over the cores and shards.
const SPARE_ROWS_MAX: usize = if cfg!(test) { 1 } else { 32 };

/// The commands that read the documents of an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryCommand {
    Search,
    Aggregate,
    Hybrid,
    Profile,
    TagValues,
    SpellCheck,
}

/// A command that has been read.
#[derive(Clone, Debug)]
pub struct Request {
    /// One, or the two whose rows `fusion` combines.
    pub plans: Vec<Plan>,
    pub fusion: Option<Fusion>,
    /// The stages that follow.
    pub stages: Vec<Stage>,
    pub output: Output,
    /// `None` for the node's own limit.
    pub timeout_ms: Option<u64>,
    /// That of its query, 1 to 4.
    pub dialect: usize,
    pub profile: Option<Box<Profile>>,
}

/// What a shard does with its documents.
#[derive(Clone, Debug)]
pub struct Plan {
    pub query: Query,
    /// `None` if no column needs a score.
    pub scorer: Option<Scorer>,
    /// The columns that each matching document gets before the stage, with their indexes.
    pub early: Vec<(usize, Source)>,
    pub stage: Stage,
    /// The columns that only the rows get which the stage has kept: those that later stages read, and those that only the
    /// reply shows.
    pub late: Vec<(usize, Source)>,
    pub shown: Vec<(usize, Source)>,
    /// WITHCOUNT: the total counts all rows, even if documents must be read just for that.
    pub counts_all: bool,
    /// If set, the rows are not those of documents, but a [`term_row`] for each term of theirs that one of these leaves has.
    pub terms: Option<Vec<Leaf>>,
    /// The steps of all stages before the first groups, if there is a filter among them. A key that has changed must pass them again.
    pub checks: Vec<Step>,
    /// Documents with a lower sequence number are left out. A cursor goes on from here.
    pub first_sequence: u64,
}

/// Where the value of a column comes from.
#[derive(Clone, Debug)]
pub enum Source {
    Key,
    Score,
    /// From the vector clause with this index.
    Distance(usize),
    /// The first number that the index has for the field with this index.
    Number(usize),
    /// The copy that the index has of the SORTABLE field with this index.
    SortText(usize),
    Field(Load),
    /// The same as a text, in which no number has lost a digit.
    Stored(Load),
    Content(Content),
}

/// How words give a document its score.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Scorer {
    /// Okapi BM25, and its hyperbolic tangent.
    #[default]
    Bm25,
    Bm25Tanh,
    /// Redis's earlier BM25, which ignores the length of the document.
    LegacyBm25,
    /// Divided by the highest frequency of a word in the document, or by its length.
    TfIdf,
    TfIdfByLength,
    /// The frequencies, and of alternatives only the highest.
    DisMax,
    /// Only the score that the document has itself.
    DocScore,
}

/// What a reply shows of each row.
#[derive(Clone, Debug, Default)]
pub struct Layout {
    pub columns: Vec<ShownColumn>,
    /// The column whose packed fields follow these.
    pub content: Option<usize>,
}

/// A column of a reply.
#[derive(Clone, Debug)]
pub struct ShownColumn {
    pub name: Box<[u8]>,
    pub column: usize,
    /// Its numbers come from documents, and keep all their digits. Computed ones have 12, as in Redis.
    pub is_stored: bool,
}

/// The form of the reply.
#[derive(Clone, Debug)]
pub enum Output {
    /// Without a layout, the rows have no fields.
    Search {
        layout: Option<Layout>,
        with_scores: bool,
        with_payloads: bool,
        with_sort_keys: bool,
    },
    Aggregate {
        layout: Layout,
        cursor: Option<CursorOptions>,
    },
    Hybrid {
        layout: Layout,
    },
    TagValues,
    Spelling(Box<Spelling>),
}

/// WITHCURSOR.
#[derive(Clone, Copy, Debug)]
pub struct CursorOptions {
    /// The rows of one reply, at least 1.
    pub count: usize,
    pub idle_max_ms: u64,
}

impl Request {
    /// What all its plans need of a view of this index.
    pub fn wish(&self, index: Version) -> Wish {
        self.plans.iter().fold(Wish { index, ..Wish::default() }, |wish, plan| plan.add_needs(wish))
    }

    /// A request without a fusion or a profile.
    fn new(plans: Vec<Plan>, stages: Vec<Stage>, output: Output, options: &Options<'_>) -> Request {
        let Options { timeout_ms, ref query, .. } = *options;
        Request { plans, fusion: None, stages, output, timeout_ms, dialect: query.dialect, profile: None }
    }

    /// Reads the arguments behind the name of the index.
    ///
    /// # Errors
    /// Redis's text, or the name of what is not supported.
    pub fn parse(
        command: QueryCommand,
        words: Words<'_>,
        definition: &Definition,
        defaults: Defaults,
        vocabulary: Vocabulary<'_>,
    ) -> SearchResult<Request> {
        let options = Options::new(defaults, vocabulary);
        match command {
            QueryCommand::Search => search::parse(words, definition, options),
            QueryCommand::Aggregate => aggregate::parse(words, definition, options),
            QueryCommand::Hybrid => hybrid::parse(words, definition, options),
            QueryCommand::Profile => profile::parse(words, definition, options),
            QueryCommand::TagValues => terms::parse_tag_values(words, definition, options),
            QueryCommand::SpellCheck => terms::parse_spell_check(words, definition, options),
        }
    }

    /// Whether a cursor can find its rows page by page.
    pub fn is_stream(&self) -> bool {
        let [plan] = &self.plans[..] else { return false };
        self.stages.is_empty()
            && plan.is_in_sequence()
            && plan.late.is_empty()
            && plan.query.vectors.is_empty()
            && plan.counts_unread_rows().is_some()
    }

    /// Whether the shown columns should be loaded in a round of their own, because a reply shows only a few of the rows
    /// that the cores keep. Or because it may show more than `loaded_count_max`, the most that should be loaded at once.
    pub fn defers_loading(&self, loaded_count_max: usize) -> bool {
        let [plan] = &self.plans[..] else { return false };
        let kept_count = if let Collect::Sort(sorting) = &plan.stage.collect { sorting.kept_count } else { None };
        let passed_count = |stage: &Stage| {
            let Collect::Sort(sorting) = &stage.collect else { return None };
            Some(sorting.kept_count?.saturating_sub(sorting.skipped_count))
        };
        let page_count =
            if let Output::Aggregate { cursor: Some(cursor), .. } = self.output { Some(cursor.count) } else { None };
        let shown_count = self.stages.iter().chain([&plan.stage]).filter_map(passed_count).chain(page_count).min();
        let is_wasteful = |shown_count| kept_count.unwrap_or(usize::MAX).saturating_sub(shown_count) > SPARE_ROWS_MAX;
        !plan.shown.is_empty()
            && (shown_count.is_some_and(is_wasteful) || shown_count.unwrap_or(usize::MAX) > loaded_count_max)
    }
}

impl Plan {
    /// A plan without columns.
    fn new(query: Query, stage: Stage) -> Plan {
        Plan {
            query,
            scorer: None,
            early: Vec::new(),
            stage,
            late: Vec::new(),
            shown: Vec::new(),
            counts_all: false,
            terms: None,
            checks: Vec::new(),
            first_sequence: 0,
        }
    }

    /// Whether the total counts a document that is not read because it comes too late for the limit. `None` if each must
    /// be read.
    pub fn counts_unread_rows(&self) -> Option<bool> {
        match self.stage.steps.iter().any(Step::is_filter) {
            true => (!self.counts_all).then_some(false),
            false => Some(self.first_sequence == 0),
        }
    }

    /// Whether its rows keep the order of their documents.
    pub fn is_in_sequence(&self) -> bool {
        matches!(&self.stage.collect, Collect::Sort(sorting) if sorting.keys.is_empty())
    }

    /// Adds what it needs of a view.
    pub fn add_needs(&self, wish: Wish) -> Wish {
        let mut sources = self.early.iter().chain(&self.late).chain(&self.shown).map(|(_, source)| source);
        let of_columns = sources.clone().filter_map(|source| match source {
            Source::Number(field) | Source::SortText(field) => Some(*field),
            _ => None,
        });
        let of_leaves =
            [&self.query.leaves].into_iter().chain(&self.terms).map(|leaves| last_field_of(&self.query, leaves));
        let fields = of_columns.chain(of_leaves).chain(self.query.vectors.iter().map(|clause| clause.field));
        Wish {
            last_field: fields.max().max(wish.last_field),
            reads_keys: wish.reads_keys || !self.query.phrases.is_empty() || sources.any(Source::needs_document),
            reads_vectors: wish.reads_vectors || !self.query.vectors.is_empty(),
            ..wish
        }
    }

    /// Whether scores depend on how many documents of the whole index have each word.
    pub fn needs_statistics(&self) -> bool {
        self.query.has_text() && !matches!(self.scorer, None | Some(Scorer::DisMax | Scorer::DocScore))
    }
}

impl Source {
    /// What rows are sorted or grouped by for the field with this index.
    fn of_field(definition: &Definition, index: usize) -> Source {
        let field = &definition.fields[index];
        match Load::named(definition, &field.name) {
            load if load.is_numeric && field.is_indexed => Source::Number(index),
            _ if definition.has_sort_texts(index) => Source::SortText(index),
            load => Source::Field(Load { is_lowercased: field.is_normalized(), ..load }),
        }
    }

    /// Whether the value is read from the key, and not from the index.
    pub fn needs_document(&self) -> bool {
        matches!(self, Source::Field(_) | Source::Stored(_) | Source::Content(_))
    }
}

/// The last field that must have all documents before these leaves are looked up. Words wait only for the first of their
/// fields and for those that the query names, so that a new text field stops no query that does not name it.
pub fn last_field_of(query: &Query, leaves: &[Leaf]) -> usize {
    let field_of = |leaf: &Leaf| match leaf {
        Leaf::Text { fields, .. } => fields.iter().copied().min(),
        Leaf::Tags { field, .. } | Leaf::Numbers { field, .. } | Leaf::Area { field, .. } | Leaf::Missing { field } => {
            Some(*field)
        }
        Leaf::Near(_) | Leaf::Keys(_) => None,
    };
    leaves.iter().filter_map(field_of).fold(query.last_named_text, usize::max)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::ArgsBuf;

    #[test]
    fn a_query_waits_for_each_text_field_that_it_names() {
        let schema: ArgsBuf = "SCHEMA old TEXT new TEXT".split(' ').collect();
        let definition = Definition::parse(Words(schema.as_args())).unwrap();
        for (command, text, last_field) in [
            (QueryCommand::Search, "word", 0),
            (QueryCommand::Search, "@old:word", 0),
            (QueryCommand::Search, "@old|new:word", 1),
            (QueryCommand::Search, "word INFIELDS 2 old new", 1),
            (QueryCommand::SpellCheck, "@old|new:word", 1),
        ] {
            let words: ArgsBuf = text.split(' ').collect();
            let defaults = Defaults { dialect: 2 };
            let request = Request::parse(command, Words(words.as_args()), &definition, defaults, Vocabulary::default());
            assert_eq!(request.unwrap().plans[0].add_needs(Wish::default()).last_field, Some(last_field), "{text}");
        }
    }
}
