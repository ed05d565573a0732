//! The scores of the documents of one segment. Only words count for them.
//!
//! A word counts once as it is written, and once for all related words. A prefix, a wildcard or a fuzzy word counts
//! as one word of average rarity, however many it matches. The words of a clause count only in the documents that match it.

use super::matching::Matcher;
use super::terms::{FoundTerm, TermCursor};
use crate::search::index::{Doc, DocSet, Live, Member, Segment, View, doc_of};
use crate::search::plan::Scorer;
use crate::search::query::{Leaf, Node, Query};
use crate::search::rows::Row;
use crate::search::schema::{Definition, FieldKind};
use crate::search::value::Value;

/// The parameters of BM25.
const K1: f64 = 1.2;
const B: f64 = 0.75;
/// BM25STD.TANH divides by this first.
const TANH_FACTOR: f64 = 4.0;

/// Counts over all documents of an index. Those of all shards are added, so a score does not depend on where its
/// document is.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Statistics {
    /// The documents, the sum of their lengths, and for each leaf those with its word and those with other forms.
    counts: Vec<f64>,
}

/// Counts the statistics of a view, a segment at a time.
#[derive(Debug, Default)]
pub struct Census {
    /// The members that are left are the first ones.
    left_count: usize,
    pub statistics: Statistics,
}

impl Census {
    pub fn begin(view: &View) -> Census {
        Census { left_count: view.contents.members.len(), statistics: Statistics::default() }
    }

    /// Counts a segment. Returns true if none was left.
    pub fn step(&mut self, query: &Query, view: &View) -> bool {
        let Some(Member { segment, live, .. }) = view.contents.members[..self.left_count].last() else { return true };
        self.left_count -= 1;
        self.statistics.add_segment(query, segment, live, &view.moment.definition);
        false
    }
}

impl From<Statistics> for Census {
    /// A census that has ended.
    fn from(statistics: Statistics) -> Census {
        Census { left_count: 0, statistics }
    }
}

impl Statistics {
    /// Adds the counts of a segment. Its other documents are assumed to be like the live ones.
    fn add_segment(&mut self, query: &Query, segment: &Segment, live: &Live, definition: &Definition) {
        self.counts.resize(2 + 2 * query.leaves.len(), 0.0);
        self.counts[0] += live.count() as f64;
        self.counts[1] += live.length();
        let live_share = live.count() as f64 / segment.len().max(1) as f64;
        let is_word = |leaf: &Leaf| matches!(leaf, Leaf::Text { .. }) && !is_pattern(leaf);
        for (leaf, counts) in
            query.leaves.iter().zip(self.counts[2..].as_chunks_mut::<2>().0).filter(|(leaf, _)| is_word(leaf))
        {
            let mut cursor = TermCursor::default();
            let mut add = |word: FoundTerm| {
                let docs_count = word.dictionary(segment).docs_count(word.id) as f64 * live_share;
                counts[0] += if word.is_literal { docs_count } else { 0.0 };
                counts[1] += if word.is_related { docs_count } else { 0.0 };
            };
            while !cursor.step(leaf, segment, definition, &mut add) {}
        }
    }

    /// Adds what [`Statistics::to_row`] has returned elsewhere.
    pub fn add_row(&mut self, row: &Row) {
        self.counts.resize(self.counts.len().max(row.values.len()), 0.0);
        self.counts.iter_mut().zip(&row.values).for_each(|(count, other)| *count += other.number().unwrap_or(0.0));
    }

    pub fn to_row(&self) -> Row {
        Row { values: self.counts.iter().copied().map(Value::Number).collect(), ..Row::default() }
    }

    fn count(&self, index: usize) -> f64 {
        self.counts.get(index).copied().unwrap_or(0.0)
    }
}

fn is_pattern(leaf: &Leaf) -> bool {
    matches!(leaf, Leaf::Text { pattern, .. } if pattern.needs_scan())
}

/// What the scores of one segment's documents are computed from.
pub struct Scoring<'a> {
    pub scorer: Scorer,
    pub statistics: &'a Statistics,
    pub query: &'a Query,
    pub definition: &'a Definition,
    pub matcher: Matcher<'a>,
    /// They match the query.
    pub docs: &'a DocSet,
}

/// How a node counts: with which weight, and in which documents.
#[derive(Clone, Copy)]
struct Credit<'a> {
    weight: f64,
    among: &'a DocSet,
}

impl Scoring<'_> {
    /// The scores of `docs`, in ascending order of these.
    pub fn scores(&self) -> Vec<f64> {
        let own_score = |doc| self.matcher.segment.score(doc).unwrap_or(self.definition.score);
        if self.scorer == Scorer::DocScore || !self.query.has_text() {
            return self.docs.iter().map(own_score).collect();
        }
        let ranks = self.docs.ranks();
        let mut sums = vec![0.0; self.docs.count()];
        self.add(
            &self.query.root,
            Credit { weight: 1.0, among: self.docs },
            &|doc| self.docs.rank(&ranks, doc),
            &mut sums,
        );
        for (sum, doc) in sums.iter_mut().zip(self.docs.iter()).filter(|(sum, _)| **sum > 0.0) {
            *sum = match self.scorer {
                Scorer::DisMax => *sum,
                Scorer::Bm25Tanh => (*sum * own_score(doc) / TANH_FACTOR).tanh(),
                Scorer::TfIdf => *sum * own_score(doc) / f64::from(self.matcher.segment.weights(doc).frequency_max),
                Scorer::TfIdfByLength => *sum * own_score(doc) / f64::from(self.matcher.segment.weights(doc).length),
                _ => *sum * own_score(doc),
            };
        }
        sums
    }

    /// `rank` returns the index of a document among `docs`.
    fn add(&self, node: &Node, credit: Credit<'_>, rank: &impl Fn(Doc) -> usize, sums: &mut [f64]) {
        match node {
            Node::Leaf(leaf) => {
                [false, true].into_iter().for_each(|is_related| self.add_word(*leaf, is_related, credit, rank, sums))
            }
            Node::Or(nodes) if self.scorer == Scorer::DisMax => {
                let before = sums.to_vec();
                for node in nodes {
                    let mut with_node = before.clone();
                    self.add_where_matching(node, credit, rank, &mut with_node);
                    sums.iter_mut().zip(with_node).for_each(|(sum, other)| *sum = sum.max(other));
                }
            }
            Node::Or(nodes) => nodes.iter().for_each(|node| self.add_where_matching(node, credit, rank, sums)),
            Node::Optional(node) => self.add_where_matching(node, credit, rank, sums),
            Node::And(nodes, _) => nodes.iter().for_each(|node| self.add(node, credit, rank, sums)),
            Node::Checked(_, node) => self.add(node, credit, rank, sums),
            Node::Weighted(factor, node) => {
                self.add(node, Credit { weight: credit.weight * factor, ..credit }, rank, sums)
            }
            Node::Nothing | Node::All | Node::Not(_) => {}
        }
    }

    /// Like [`Scoring::add`], for a node that some of the documents may not match.
    fn add_where_matching(&self, node: &Node, credit: Credit<'_>, rank: &impl Fn(Doc) -> usize, sums: &mut [f64]) {
        let matching = node.has_conditions().then(|| self.matcher.matching(node, credit.among));
        self.add(node, Credit { among: matching.as_ref().unwrap_or(credit.among), ..credit }, rank, sums);
    }

    /// Adds the share of a leaf's word as it is written, or with `is_related` that of the related words.
    fn add_word(
        &self,
        leaf: usize,
        is_related: bool,
        credit: Credit<'_>,
        rank: &impl Fn(Doc) -> usize,
        sums: &mut [f64],
    ) {
        let is_counted = |word: &&FoundTerm| {
            if is_related {
                word.is_related && !(word.is_literal && self.scorer == Scorer::DisMax)
            } else {
                word.is_literal
            }
        };
        let mut frequencies: Vec<(f32, Doc)> = Vec::new();
        let mut occurrences = Vec::new();
        for word in self.matcher.leaves.words[leaf].iter().filter(is_counted) {
            frequencies.resize(sums.len(), (0.0, 0));
            let FieldKind::Text { weight, .. } = self.definition.fields[word.field].kind else { continue };
            word.postings(self.matcher.segment).add_occurrences_to(credit.among, &mut occurrences);
            for doc in occurrences.drain(..).map(doc_of) {
                let (frequency, own) = &mut frequencies[rank(doc)];
                *frequency += weight as f32;
                *own = doc;
            }
        }
        let all_count = self.statistics.count(0).max(1.0);
        let average_length = (self.statistics.count(1) / all_count).max(f64::MIN_POSITIVE);
        let having_count = self.statistics.count(2 + 2 * leaf + usize::from(is_related)).clamp(1.0, all_count);
        let rarity = match self.scorer {
            _ if is_pattern(&self.query.leaves[leaf]) => 1.0,
            Scorer::Bm25 | Scorer::Bm25Tanh => (1.0 + (all_count - having_count + 0.5) / (having_count + 0.5)).ln(),
            Scorer::DisMax => 1.0,
            _ => (1.0 + (all_count + 1.0) / having_count).log2().floor(),
        };
        for (sum, (frequency, doc)) in sums.iter_mut().zip(frequencies).filter(|(_, (frequency, _))| *frequency > 0.0) {
            let frequency = f64::from(frequency);
            *sum += credit.weight
                * rarity
                * match self.scorer {
                    Scorer::Bm25 | Scorer::Bm25Tanh => {
                        let length = f64::from(self.matcher.segment.weights(doc).length);
                        frequency * (K1 + 1.0) / (frequency + K1 * (1.0 - B + B * length / average_length))
                    }
                    Scorer::LegacyBm25 => frequency / (frequency + K1 * (0.5 + 0.5 * average_length)),
                    _ => frequency,
                };
        }
    }
}
