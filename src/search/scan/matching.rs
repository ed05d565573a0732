//! Combines the leaves of a query into the documents of one segment that match it.

use super::terms::{FoundTerm, TermCursor, find_docs};
use crate::search::index::{DocSet, Occurrence, Segment, doc_of};
use crate::search::query::{Leaf, Node, Proximity};
use crate::search::schema::Definition;

/// One step reads about so many documents and positions of postings.
const STEP_UNITS: usize = if cfg!(test) { 16 } else { 256 << 10 };
/// A step handles at least so many documents, because each one has to find them in the postings.
const STEP_DOCS_MIN: usize = if cfg!(test) { 1 } else { 16 };

/// What the leaves of a query are in one segment, as far as they have been looked up.
#[derive(Debug, Default)]
pub struct Leaves {
    /// By leaf. Only texts have words.
    pub words: Vec<Vec<FoundTerm>>,
    docs: Vec<DocSet>,
    /// Where the last leaf goes on, unless it is complete.
    cursor: Option<TermCursor>,
    /// The size of all words' postings.
    units_count: usize,
}

/// Decides which documents of a segment match the nodes of a query.
pub struct Matcher<'a> {
    /// All of the query's.
    pub leaves: &'a Leaves,
    pub segment: &'a Segment,
    /// For each phrase of the query: those of the documents that have it, as far as [`Leaves::add_checked`] has named them.
    pub phrases: &'a [DocSet],
}

impl Leaves {
    /// How many leaves have been looked up completely.
    pub fn count(&self) -> usize {
        self.docs.len() - usize::from(self.cursor.is_some())
    }

    /// Goes on with the next leaf. `known` are its documents if the caller has them. Returns true if the leaf is complete
    /// now, and has no document.
    pub fn look_up(&mut self, leaf: &Leaf, known: Option<DocSet>, segment: &Segment, definition: &Definition) -> bool {
        let mut cursor = self.cursor.take().unwrap_or_else(|| {
            self.words.push(Vec::new());
            self.docs.push(known.unwrap_or_else(|| find_docs(leaf, segment)));
            TermCursor::default()
        });
        let (words, docs) = self.words.last_mut().zip(self.docs.last_mut()).expect("the leaf has its place");
        let is_complete = cursor.step(leaf, segment, definition, &mut |term| {
            term.postings(segment).add_docs_to(docs.with_room(segment.len()));
            if matches!(leaf, Leaf::Text { .. }) {
                self.units_count += term.postings(segment).units_count();
                words.push(term);
            }
        });
        self.cursor = (!is_complete).then_some(cursor);
        is_complete && docs.is_empty()
    }

    /// Removes the documents that lack a leaf which the node requires. That is quick, and reads no positions.
    pub fn keep_possible(&self, node: &Node, docs: &mut DocSet) {
        match node {
            Node::Leaf(leaf) => docs.intersect(&self.docs[*leaf]),
            Node::And(nodes, _) => nodes.iter().for_each(|node| self.keep_possible(node, docs)),
            Node::Weighted(_, node) | Node::Checked(_, node) => self.keep_possible(node, docs),
            _ => {}
        }
    }

    /// Adds those of `among` to `checked` whose texts decide a phrase within this node.
    pub fn add_checked(&self, node: &Node, among: &DocSet, segment: &Segment, checked: &mut DocSet) {
        match node {
            Node::Checked(_, words) => {
                checked.unite(&Matcher { leaves: self, segment, phrases: &[] }.matching(words, among))
            }
            Node::And(nodes, _) | Node::Or(nodes) => {
                nodes.iter().for_each(|node| self.add_checked(node, among, segment, checked))
            }
            Node::Not(node) | Node::Optional(node) | Node::Weighted(_, node) => {
                self.add_checked(node, among, segment, checked)
            }
            Node::Nothing | Node::All | Node::Leaf(_) => {}
        }
    }

    /// How many of `docs_count` documents one step may match or score, if each takes as long as reading `doc_units` of
    /// postings, beside its share of the words' own.
    pub fn docs_per_step(&self, docs_count: usize, doc_units: usize) -> usize {
        let steps_count = 1 + (self.units_count + docs_count * doc_units) / STEP_UNITS;
        docs_count.div_ceil(steps_count).max(STEP_DOCS_MIN)
    }

    /// Frees all but the words. No [`Matcher`] may use the leaves afterwards.
    pub fn forget_docs(&mut self) {
        self.docs = Vec::new();
    }
}

impl Matcher<'_> {
    /// Keeps those of `docs` that match a node.
    pub fn keep_matching(&self, node: &Node, docs: &mut DocSet) {
        match node {
            Node::Nothing => *docs = DocSet::default(),
            Node::All | Node::Optional(_) => {}
            Node::Leaf(leaf) => docs.intersect(&self.leaves.docs[*leaf]),
            Node::Weighted(_, node) => self.keep_matching(node, docs),
            Node::Checked(phrase, node) => {
                self.keep_matching(node, docs);
                docs.intersect(&self.phrases[*phrase]);
            }
            Node::Not(node) => docs.subtract(&self.matching(node, docs)),
            Node::Or(nodes) => {
                let mut any = DocSet::default();
                nodes.iter().for_each(|node| any.unite(&self.matching(node, docs)));
                *docs = any;
            }
            Node::And(nodes, proximity) => {
                nodes.iter().for_each(|node| self.keep_matching(node, docs));
                if *proximity != Proximity::default() && !docs.is_empty() {
                    self.keep_near(nodes, *proximity, docs);
                }
            }
        }
    }

    /// Those of `among` that match a node.
    pub fn matching(&self, node: &Node, among: &DocSet) -> DocSet {
        let mut docs = among.clone();
        self.keep_matching(node, &mut docs);
        docs
    }

    /// Keeps the documents in which the words of the nodes stand near enough. A node without words in a document is left out.
    fn keep_near(&self, nodes: &[Node], proximity: Proximity, docs: &mut DocSet) {
        let of_node = |node| {
            let mut occurrences = Vec::new();
            self.add_occurrences(node, docs, &mut occurrences);
            // This sort merges the runs of the words and fields, which are sorted already.
            occurrences.sort();
            occurrences
        };
        let all: Vec<Vec<Occurrence>> = nodes.iter().map(of_node).collect();
        let mut rests: Vec<&[Occurrence]> = all.iter().map(Vec::as_slice).collect();
        let mut lists = Vec::new();
        docs.retain(|doc| {
            lists.clear();
            for rest in &mut rests {
                let count = rest.iter().take_while(|occurrence| doc_of(**occurrence) == doc).count();
                lists.extend(rest.split_off(..count).filter(|list| !list.is_empty()));
            }
            lists.len() < 2
                || if proximity.is_ordered {
                    are_in_order(&mut lists, proximity)
                } else {
                    are_near(&mut lists, proximity)
                }
        });
    }

    fn add_occurrences(&self, node: &Node, docs: &DocSet, occurrences: &mut Vec<Occurrence>) {
        match node {
            Node::Leaf(leaf) => {
                let words = self.leaves.words[*leaf].iter();
                words.for_each(|word| word.postings(self.segment).add_occurrences_to(docs, occurrences))
            }
            Node::And(nodes, _) => nodes.iter().for_each(|node| self.add_occurrences(node, docs, occurrences)),
            Node::Or(nodes) => {
                nodes.iter().for_each(|node| self.add_occurrences(node, &self.matching(node, docs), occurrences))
            }
            Node::Weighted(_, node) | Node::Checked(_, node) => self.add_occurrences(node, docs, occurrences),
            Node::Nothing | Node::All | Node::Not(_) | Node::Optional(_) => {}
        }
    }
}

/// Whether each list has an occurrence, one after the other, with few enough words between them. As in Redis, one word
/// may serve for two lists, except in a phrase.
fn are_in_order(lists: &mut [&[Occurrence]], proximity: Proximity) -> bool {
    let (first, others) = lists.split_first_mut().expect("there are several");
    first.iter().any(|start| {
        let mut last = *start;
        for list in others.iter_mut() {
            *list = &list[list.partition_point(|next| *next < last + u64::from(proximity.is_phrase))..];
            let Some(next) = list.first() else { return false };
            last = *next;
        }
        proximity.slop.is_none_or(|slop| last - start <= others.len() as u64 + u64::from(slop))
    })
}

/// Like [`are_in_order`], in any order.
fn are_near(lists: &mut [&[Occurrence]], proximity: Proximity) -> bool {
    let span_max = lists.len() as u64 - 1 + u64::from(proximity.slop.unwrap_or(u32::MAX));
    loop {
        let last = lists.iter().map(|list| list[0]).max().expect("there are several");
        let earliest = lists.iter_mut().min_by_key(|list| list[0]).expect("there are several");
        if (1..=span_max).contains(&(last - earliest[0])) {
            return true;
        }
        *earliest = &earliest[1..];
        if earliest.is_empty() {
            return false;
        }
    }
}
