//! What a command asks for: the [`Plan`] that each core runs, and what becomes of the rows then.
//!
//! `search`, `aggregate` and `hybrid` read the three commands. They share `options`, and the last two the `pipeline`.

mod aggregate;
mod hybrid;
mod options;
mod pipeline;
mod search;

pub use hybrid::Fusion;
pub use options::Defaults;
pub use search::SEARCH_COLUMNS;

use super::error::SearchResult;
use super::load::{Content, Load};
use super::query::Query;
use super::rows::Stage;
use super::schema::Definition;
use super::words::Words;

/// The commands that have a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryCommand {
    Search,
    Aggregate,
    Hybrid,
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
}

/// What a core does with its documents.
#[derive(Clone, Debug)]
pub struct Plan {
    pub query: Query,
    /// `None` if no column needs a score.
    pub scorer: Option<Scorer>,
    /// The columns that each matching document gets before the stage, with their indexes.
    pub early: Vec<(usize, Source)>,
    pub stage: Stage,
    /// The columns that only the rows get which the stage has kept.
    pub late: Vec<(usize, Source)>,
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
    Content(Content),
}

/// How words give a document its score.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scorer {
    /// Okapi BM25, and its hyperbolic tangent.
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
    /// The names and the indexes of columns.
    pub columns: Vec<(Box<[u8]>, usize)>,
    /// The column whose packed fields follow these.
    pub content: Option<usize>,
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
}

/// WITHCURSOR.
#[derive(Clone, Copy, Debug)]
pub struct CursorOptions {
    /// The rows of one reply, at least 1.
    pub count: usize,
    pub idle_max_ms: u64,
}

impl Request {
    /// Reads the arguments behind the name of the index.
    ///
    /// # Errors
    /// Redis's text, or the name of what is not supported.
    pub fn parse(
        command: QueryCommand,
        words: Words<'_>,
        definition: &Definition,
        defaults: Defaults,
    ) -> SearchResult<Request> {
        match command {
            QueryCommand::Search => search::parse(words, definition, defaults),
            QueryCommand::Aggregate => aggregate::parse(words, definition, defaults),
            QueryCommand::Hybrid => hybrid::parse(words, definition, defaults),
        }
    }
}

impl Plan {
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
        matches!(self, Source::Field(_) | Source::Content(_))
    }
}
