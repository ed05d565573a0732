//! The error of a search command.

use std::fmt;

use crate::resp::OUTPUT_LIMIT_EXCEEDED;

/// The most bytes of a client's text that an error quotes.
const QUOTED_BYTES_MAX: usize = 128;

/// The line of an error reply. As in Redis's search module, most have no code in front.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchError(pub String);

/// The result of a function that may refuse a search command.
pub type SearchResult<T> = Result<T, SearchError>;

/// Returns a [`SearchError`] with a formatted text from the enclosing function.
macro_rules! refuse {
    ($($text:tt)*) => {
        return Err($crate::search::error::SearchError(format!($($text)*)))
    };
}
pub(super) use refuse;

impl SearchError {
    /// A query has stopped, because its client could not take the reply.
    pub fn reply_too_long() -> SearchError {
        SearchError(OUTPUT_LIMIT_EXCEEDED.to_owned())
    }

    /// For a name that is no index or alias. `command` is in lower case. Libraries compare the whole text, which in Redis
    /// depends on the command.
    pub fn unknown_index(command: &str, name: &[u8]) -> SearchError {
        SearchError(match command {
            "ft.search" | "ft.aggregate" | "ft.hybrid" | "ft.profile" | "ft.explain" | "ft.explaincli" => {
                format!("{}: no such index", Quoted(name))
            }
            "ft.dropindex" | "ft.tagvals" | "ft.spellcheck" => "Unknown Index name".to_owned(),
            "ft.cursor" => "Cursor not found".to_owned(),
            _ => "Unknown index name".to_owned(),
        })
    }

    /// Whether [`SearchError::unsupported`] has made it.
    pub fn is_unsupported(&self) -> bool {
        self.0.ends_with(" is not supported")
    }

    /// For a feature of Redis that this node lacks.
    pub fn unsupported(name: impl fmt::Display) -> SearchError {
        SearchError(format!("ERR {name} is not supported"))
    }

    /// For a request that exceeds a limit.
    #[cold]
    pub fn too_many(what: &str, limit: usize) -> SearchError {
        SearchError(format!("ERR too many {what}: the limit is {limit}"))
    }
}

/// Refuses a `count` of `what` that is greater than `limit`.
#[inline]
pub fn check_limit(what: &str, count: usize, limit: usize) -> SearchResult<()> {
    if count > limit { Err(SearchError::too_many(what, limit)) } else { Ok(()) }
}

/// Shows the beginning of a client's text.
pub struct Quoted<'a>(pub &'a [u8]);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&String::from_utf8_lossy(&self.0[..self.0.len().min(QUOTED_BYTES_MAX)]))
    }
}
