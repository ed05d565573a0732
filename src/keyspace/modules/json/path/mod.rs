//! Paths: which values of a document a command means.
//!
//! A path that Redis accepts means what it means there, because primaries and replicas exchange paths. Any other path is
//! read and evaluated by RFC 9535. `syntax` reads both dialects, `select` walks the document, `filter` tests its values,
//! and `pattern` has the regular expressions.

mod filter;
mod pattern;
mod select;
mod syntax;

use std::borrow::Cow;

use super::{Document, Text};
pub use filter::are_identical;
pub use select::{Budget, Exhausted};
pub use syntax::{PathError, is_legacy, with_root};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dialect {
    Redis,
    Rfc,
}

/// A path that has been read. It borrows from its text.
#[derive(Debug)]
pub struct Path<'t> {
    segments: Vec<Segment<'t>>,
    dialect: Dialect,
    /// A string in it has a backslash.
    has_escape: bool,
    /// It has the syntax without `$`. Commands then reply with one value instead of an array.
    pub is_legacy: bool,
}

#[derive(Debug)]
struct Segment<'t> {
    /// `..`: the selector applies to a value and to all values within it.
    descends: bool,
    selector: Selector<'t>,
}

#[derive(Debug)]
enum Selector<'t> {
    /// Escaped like the names in a document.
    Name(Cow<'t, [u8]>),
    Index(i64),
    Slice(Slice),
    Wildcard,
    Filter(Box<Test<'t>>),
    Union(Vec<Selector<'t>>),
}

#[derive(Clone, Copy, Debug)]
struct Slice {
    start: Option<i64>,
    end: Option<i64>,
    step: i64,
}

/// The condition of a filter.
#[derive(Debug)]
enum Test<'t> {
    Any(Vec<Test<'t>>),
    All(Vec<Test<'t>>),
    Not(Box<Test<'t>>),
    Exists(Operand<'t>),
    Compare(Operand<'t>, Operator, Operand<'t>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    /// The right side is a regular expression for the left.
    Matches(pattern::Flavor),
}

#[derive(Debug)]
enum Operand<'t> {
    Literal(Document),
    /// The value that a query selects, if it selects exactly one.
    Query(Query<'t>),
    /// The functions `value`, `count` and `length`.
    Value(Query<'t>),
    Count(Query<'t>),
    Length(Box<Operand<'t>>),
}

/// A path within a filter.
#[derive(Debug)]
struct Query<'t> {
    /// It begins with `$`, not with `@`.
    is_absolute: bool,
    segments: Vec<Segment<'t>>,
}

/// Whether segments can select at most one value.
fn is_singular(segments: &[Segment<'_>]) -> bool {
    segments
        .iter()
        .all(|segment| !segment.descends && matches!(segment.selector, Selector::Name(_) | Selector::Index(_)))
}

impl Path<'_> {
    pub fn is_root(&self) -> bool {
        self.segments.is_empty()
    }

    /// Whether the path has only single names and indexes.
    pub fn is_singular(&self) -> bool {
        is_singular(&self.segments)
    }

    /// Whether a write through the path changes the same values on Redis. There, escapes work only for reading,
    /// and so does a filter on the members of an object.
    pub fn is_portable(&self) -> bool {
        let has_filter = self.segments.iter().any(|segment| matches!(segment.selector, Selector::Filter(_)));
        self.dialect == Dialect::Redis && !has_filter && !self.has_escape
    }

    /// The name with which the path ends, if it ends with one.
    pub fn last_name(&self) -> Option<Text<'_>> {
        if let Selector::Name(name) = &self.segments.last()?.selector { Some(Text(name)) } else { None }
    }
}
