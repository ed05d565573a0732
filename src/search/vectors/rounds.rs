//! Links many vectors with the help of other cores.
//!
//! Most of the time of an insertion goes into the search for its links, which changes nothing. So in a *round*, workers search one
//! snapshot of the graph for a share of the new nodes each. When all have ended, the owner makes the links, and copies no page for that.
//! Each node is also compared with the earlier nodes of its round, so its links are as good as those of an insertion by itself.

use std::collections::{BTreeMap, BTreeSet};

use super::graph::Graph;
use super::linking::{Insertion, Links};
use super::rows::Rows;
use super::{VectorIndex, level_chance};
use crate::base::immutable::Immutable;
use crate::base::sharing::Share;

/// The most nodes of a round for each worker, and in all. Each node adds a distance to the searches of the later ones.
const NODES_PER_WORKER: usize = 64;
const NODES_MAX: usize = 512;
/// A round needs so many nodes, and one more for so many bytes of the index, because the snapshot takes time for each page.
const NODES_MIN: usize = 4;
const BYTES_PER_NODE_MIN: usize = 64 << 20;

/// What the owner of the graph knows of its round.
#[derive(Clone, Debug)]
pub(super) struct Round {
    number: u64,
    /// How many searches have not come back.
    awaited_count: usize,
    /// The nodes whose vectors have not been removed since it began.
    pub nodes: BTreeSet<u32>,
    found: BTreeMap<u32, Links>,
}

/// What the searches of a round read.
#[derive(Debug)]
struct Snapshot {
    rows: Rows,
    graph: Graph,
    /// In ascending order, each with the number of its levels.
    nodes: Vec<(u32, usize)>,
    candidates_count: usize,
    distances_per_step: usize,
}

/// One worker's share of a round.
#[derive(Debug)]
pub struct LinkSearch {
    /// `None` when it has ended.
    snapshot: Option<Immutable<Snapshot>>,
    /// The index of its next node, and the distance to the one after that.
    next: usize,
    stride: usize,
    insertion: Option<Box<Insertion>>,
    found: Vec<Links>,
}

impl Round {
    pub fn is_searching(&self) -> bool {
        self.awaited_count > 0
    }
}

impl LinkSearch {
    /// Takes a step like that of [`VectorIndex::work`]. Returns true if the search has ended.
    pub fn step(&mut self) -> bool {
        self.snapshot.take_if(|snapshot| self.next >= snapshot.nodes.len());
        let Some(Snapshot { rows, graph, nodes, candidates_count, distances_per_step }) = self.snapshot.as_deref()
        else {
            return true;
        };
        let (node, levels_count) = nodes[self.next];
        let begin = || Box::new(graph.begin_insertion(node, levels_count, *candidates_count, rows));
        let mut insertion = self.insertion.take().unwrap_or_else(begin);
        if graph.go_on_searching(&mut insertion, *distances_per_step, rows) {
            self.found.push(graph.choose_links(*insertion, &nodes[..self.next], rows));
            self.next += self.stride;
        } else {
            self.insertion = Some(insertion);
        }
        false
    }
}

impl VectorIndex {
    /// Whether the next work is linking, and enough vectors wait for a round.
    pub fn wants_round(&self) -> bool {
        let is_free = self.round.is_none() && self.adoption.is_none() && self.insertion.is_none() && !self.has_waste();
        is_free && self.unlinked.len() >= NODES_MIN + self.rows_bytes() / BYTES_PER_NODE_MIN
    }

    /// Begins the round that it [wants](VectorIndex::wants_round), and returns at most `workers_count` searches. Each must come back to
    /// [`VectorIndex::take_links`] with this number, which no other round may have had.
    pub fn begin_round(&mut self, number: u64, workers_count: usize) -> Vec<LinkSearch> {
        let distances_per_step = self.distances_per_step();
        let graph = self.graph.as_mut().expect("only an index with a graph has unlinked vectors").share();
        let rows = self.unlinked.iter().take(NODES_MAX.min(NODES_PER_WORKER * workers_count));
        let nodes: Vec<(u32, usize)> = rows
            .zip(self.insertions_count..)
            .map(|(row, at)| (*row, graph.draw_levels_count(level_chance(at))))
            .collect();
        let stride = workers_count.min(nodes.len().div_ceil(NODES_MIN));
        let all = nodes.iter().map(|(node, _)| *node).collect();
        self.round = Some(Box::new(Round { number, awaited_count: stride, nodes: all, found: BTreeMap::new() }));
        let candidates_count = self.options.candidates_count;
        let snapshot =
            Immutable::new(Snapshot { rows: self.rows.share(), graph, nodes, candidates_count, distances_per_step });
        let search =
            |next| LinkSearch { snapshot: Some(snapshot.clone()), next, stride, insertion: None, found: Vec::new() };
        (0..stride).map(search).collect()
    }

    /// Takes a search that has ended, unless it is of another round.
    pub fn take_links(&mut self, number: u64, search: LinkSearch) {
        if let Some(round) = self.round.as_mut().filter(|round| round.number == number) {
            round.awaited_count -= 1;
            round.found.extend(search.found.into_iter().map(|links| (links.node, links)));
        }
    }

    /// Whether [`VectorIndex::work`] must wait for the searches of a round.
    pub fn awaits_links(&self) -> bool {
        self.round.as_ref().is_some_and(|round| round.is_searching())
    }

    /// Links the next node of the round, or ends that. A node whose neighbors have all been removed stays for a later round.
    pub(super) fn link_next_of_round(&mut self) {
        let (Some(round), Some(graph)) = (&mut self.round, &mut self.graph) else { return };
        let Some((node, links)) = round.found.pop_first() else { return self.round = None };
        if round.nodes.contains(&node) && graph.link(&links, &self.rows) {
            self.note_linked(node);
            self.insertions_count += 1;
        }
    }
}
