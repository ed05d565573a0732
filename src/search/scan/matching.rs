//! Combines the leaves of a query into the documents of one segment that match it.

use super::terms::{FoundTerm, find_docs, find_words};
use crate::search::index::{DocSet, Occurrence, Segment, doc_of};
use crate::search::query::{Leaf, Node, Proximity, Query};
use crate::search::schema::Definition;

/// What the leaves of a query are in one segment, as far as they have been looked up.
#[derive(Debug, Default)]
pub struct Leaves {
    pub words: Vec<Vec<FoundTerm>>,
    docs: Vec<DocSet>,
}

impl Leaves {
    /// How many leaves have been looked up.
    pub fn count(&self) -> usize {
        self.docs.len()
    }

    /// Looks up the next leaf. `known` are its documents if the caller has them. Returns false if there are none.
    pub fn look_up(&mut self, leaf: &Leaf, known: Option<DocSet>, segment: &Segment, definition: &Definition) -> bool {
        let words = find_words(leaf, segment, definition);
        let docs = known.unwrap_or_else(|| find_docs(leaf, &words, segment));
        self.words.push(words);
        !self.docs.push_mut(docs).is_empty()
    }

    /// Keeps those of `docs` that match the query. All its leaves must have been looked up. Only their words stay here.
    pub fn narrow(&mut self, query: &Query, segment: &Segment, docs: &mut DocSet) {
        self.keep_matching(&query.root, segment, docs);
        self.docs = Vec::new();
    }

    fn keep_matching(&self, node: &Node, segment: &Segment, docs: &mut DocSet) {
        match node {
            Node::Nothing => *docs = DocSet::default(),
            Node::All | Node::Optional(_) => {}
            Node::Leaf(leaf) => docs.intersect(&self.docs[*leaf]),
            Node::Weighted(_, node) => self.keep_matching(node, segment, docs),
            Node::Not(node) => docs.subtract(&self.matching(node, segment, docs)),
            Node::Or(nodes) => {
                let mut any = DocSet::default();
                nodes.iter().for_each(|node| any.unite(&self.matching(node, segment, docs)));
                *docs = any;
            }
            Node::And(nodes, proximity) => {
                nodes.iter().for_each(|node| self.keep_matching(node, segment, docs));
                if *proximity != Proximity::default() && !docs.is_empty() {
                    self.keep_near(nodes, *proximity, segment, docs);
                }
            }
        }
    }

    fn matching(&self, node: &Node, segment: &Segment, among: &DocSet) -> DocSet {
        let mut docs = among.clone();
        self.keep_matching(node, segment, &mut docs);
        docs
    }

    /// Keeps the documents in which the words of the nodes stand near enough. A node without words in a document is left out.
    fn keep_near(&self, nodes: &[Node], proximity: Proximity, segment: &Segment, docs: &mut DocSet) {
        let of_node = |node| {
            let mut occurrences = Vec::new();
            self.add_occurrences(node, segment, docs, &mut occurrences);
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

    fn add_occurrences(&self, node: &Node, segment: &Segment, docs: &DocSet, occurrences: &mut Vec<Occurrence>) {
        match node {
            Node::Leaf(leaf) => {
                self.words[*leaf].iter().for_each(|word| word.postings(segment).add_occurrences_to(docs, occurrences))
            }
            Node::And(nodes, _) => nodes.iter().for_each(|node| self.add_occurrences(node, segment, docs, occurrences)),
            Node::Or(nodes) => {
                for node in nodes {
                    self.add_occurrences(node, segment, &self.matching(node, segment, docs), occurrences);
                }
            }
            Node::Weighted(_, node) => self.add_occurrences(node, segment, docs, occurrences),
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
