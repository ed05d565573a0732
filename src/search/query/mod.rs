//! A query: which documents it matches. `parser` reads its text, with `fields` and `vectors` for those clauses.

mod cursor;
mod explain;
mod fields;
mod parser;
mod pattern;
mod phrase;
mod vectors;

pub use explain::{explain, explain_in_line};
pub use fields::{read_area, read_range};
pub use parser::parse;
pub use pattern::{FUZZY_CHARACTERS_MAX, Pattern, Word};
pub use phrase::Phrase;
pub use vectors::VectorClause;

use super::catalog::Vocabulary;
use super::error::{Quoted, SearchError, SearchResult, check_limit};
use super::text::Language;
use crate::base::geo::Shape;
use crate::base::hash::HashSet;

/// The most leaves of a query.
const LEAVES_MAX: usize = 4096;

/// A query whose fields and parameters are resolved.
#[derive(Clone, Debug, Default)]
pub struct Query {
    pub root: Node,
    pub leaves: Vec<Leaf>,
    /// Those with stop words.
    pub phrases: Vec<Phrase>,
    /// The clauses with a radius, and last the one of KNN if there is one. That applies to what `root` matches.
    pub vectors: Vec<VectorClause>,
    /// The highest index of a text field that a clause or INFIELDS names, or 0.
    pub last_named_text: usize,
}

/// A condition on documents.
#[derive(Clone, Debug, Default)]
pub enum Node {
    #[default]
    Nothing,
    All,
    /// The index of a leaf.
    Leaf(usize),
    And(Vec<Node>, Proximity),
    Or(Vec<Node>),
    Not(Box<Node>),
    /// Matches all documents, and adds to the scores of some.
    Optional(Box<Node>),
    Weighted(f64, Box<Node>),
    /// The documents of the node whose text has the phrase with this index.
    Checked(usize, Box<Node>),
}

/// Where the words of the operands of [`Node::And`] must stand. By default they may stand anywhere.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Proximity {
    /// The most other words between them.
    pub slop: Option<u32>,
    pub is_ordered: bool,
    /// Each stands right behind the one before.
    pub is_phrase: bool,
}

/// A condition on one kind of field. Fields are named by their indexes in the definition.
#[derive(Clone, Debug)]
pub enum Leaf {
    Text {
        fields: Vec<usize>,
        pattern: Pattern,
    },
    Tags {
        field: usize,
        patterns: Vec<Pattern>,
    },
    /// Both bounds are included.
    Numbers {
        field: usize,
        min: f64,
        max: f64,
    },
    Area {
        field: usize,
        shape: Shape,
    },
    Missing {
        field: usize,
    },
    /// The index of a clause with a radius.
    Near(usize),
    /// INKEYS.
    Keys(HashSet<Box<[u8]>>),
}

/// The options of a command that decide what the text of a query means.
#[derive(Clone, Debug, Default)]
pub struct QueryOptions<'a> {
    /// 1 to 4. The later ones have the syntax of 2.
    pub dialect: usize,
    pub parameters: Vec<(&'a [u8], &'a [u8])>,
    /// Words find neither their stems, sounds nor synonyms.
    pub is_verbatim: bool,
    /// NOSTOPWORDS: a stop word is searched for, and so finds nothing.
    pub keeps_stop_words: bool,
    pub vocabulary: Vocabulary<'a>,
    pub language: Option<Language>,
    /// For every sequence of words.
    pub proximity: Proximity,
    /// INFIELDS.
    pub text_fields: Option<Vec<&'a [u8]>>,
}

impl<'a> QueryOptions<'a> {
    /// The value of the parameter with this name.
    ///
    /// # Errors
    /// There is none.
    pub fn parameter(&self, name: &[u8]) -> SearchResult<&'a [u8]> {
        let found = self.parameters.iter().find(|(known, _)| *known == name);
        found.map(|(_, value)| *value).ok_or_else(|| SearchError(format!("No such parameter `{}`", Quoted(name))))
    }

    /// The value of the parameter that a word such as `$name` stands for. Any other word stands for itself.
    ///
    /// # Errors
    /// As [`QueryOptions::parameter`].
    pub fn resolve(&self, word: &'a [u8]) -> SearchResult<&'a [u8]> {
        word.strip_prefix(b"$").map_or(Ok(word), |name| self.parameter(name))
    }
}

impl Query {
    /// Adds a leaf, and returns its node.
    ///
    /// # Errors
    /// The query has too many.
    pub fn add_leaf(&mut self, leaf: Leaf) -> SearchResult<Node> {
        check_limit("clauses in the query", self.leaves.len() + 1, LEAVES_MAX)?;
        self.leaves.push(leaf);
        Ok(Node::Leaf(self.leaves.len() - 1))
    }

    /// Lets the query match only documents that meet this condition too.
    ///
    /// # Errors
    /// As [`Query::add_leaf`].
    pub fn require(&mut self, leaf: Leaf) -> SearchResult<()> {
        let node = self.add_leaf(leaf)?;
        match &mut self.root {
            Node::And(nodes, _) => nodes.push(node),
            root => *root = Node::And(vec![std::mem::take(root), node], Proximity::default()),
        }
        Ok(())
    }

    /// The index of the clause of KNN.
    pub fn nearest(&self) -> Option<usize> {
        self.vectors.last()?.count.map(|_| self.vectors.len() - 1)
    }

    /// Whether the query has words, which give documents different scores.
    pub fn has_text(&self) -> bool {
        self.leaves.iter().any(|leaf| matches!(leaf, Leaf::Text { .. }))
    }
}

impl Node {
    /// How often the positions of a leaf are read to match this node, and how often to list where its words stand.
    pub fn position_reads(&self) -> (usize, usize) {
        let sum = |nodes: &[Node]| {
            let add =
                |sum: (usize, usize), one: (usize, usize)| (sum.0.saturating_add(one.0), sum.1.saturating_add(one.1));
            nodes.iter().map(Node::position_reads).fold((0, 0), add)
        };
        match self {
            Node::Nothing | Node::All => (0, 0),
            Node::Leaf(_) => (0, 1),
            Node::Weighted(_, node) | Node::Checked(_, node) => node.position_reads(),
            Node::Not(node) | Node::Optional(node) => (node.position_reads().0, 0),
            Node::And(nodes, proximity) => {
                let (to_match, to_list) = sum(nodes);
                (to_match.saturating_add(if *proximity == Proximity::default() { 0 } else { to_list }), to_list)
            }
            Node::Or(nodes) => {
                let (to_match, to_list) = sum(nodes);
                (to_match, to_list.saturating_add(to_match))
            }
        }
    }

    /// Whether no document matches unless it meets the leaf with this index.
    pub fn requires(&self, leaf: usize) -> bool {
        match self {
            Node::Leaf(own) => *own == leaf,
            Node::And(nodes, _) => nodes.iter().any(|node| node.requires(leaf)),
            Node::Weighted(_, node) | Node::Checked(_, node) => node.requires(leaf),
            _ => false,
        }
    }

    /// Visits the indexes of the leaves whose words a matching document may have, from left to right. With
    /// `has_negated`, also the others.
    pub fn for_each_leaf(&self, has_negated: bool, visit: &mut dyn FnMut(usize)) {
        match self {
            Node::Leaf(leaf) => visit(*leaf),
            Node::And(nodes, _) | Node::Or(nodes) => {
                nodes.iter().for_each(|node| node.for_each_leaf(has_negated, visit))
            }
            Node::Optional(node) | Node::Weighted(_, node) | Node::Checked(_, node) => {
                node.for_each_leaf(has_negated, visit)
            }
            Node::Not(node) if has_negated => node.for_each_leaf(has_negated, visit),
            Node::Nothing | Node::All | Node::Not(_) => {}
        }
    }

    /// Whether a document can have a word of this node without matching it.
    pub fn has_conditions(&self) -> bool {
        match self {
            Node::And(..) | Node::Checked(..) => true,
            Node::Or(nodes) => nodes.iter().any(Node::has_conditions),
            Node::Optional(node) | Node::Weighted(_, node) => node.has_conditions(),
            Node::Nothing | Node::All | Node::Leaf(_) | Node::Not(_) => false,
        }
    }

    /// Whether a document that matches this node can have words of a clause in it that it does not match.
    pub fn has_optional_conditions(&self) -> bool {
        match self {
            Node::And(nodes, _) => nodes.iter().any(Node::has_optional_conditions),
            Node::Weighted(_, node) | Node::Checked(_, node) => node.has_optional_conditions(),
            _ => self.has_conditions(),
        }
    }
}
