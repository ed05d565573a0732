//! The search of a graph for the nodes that are nearest to some vector.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;

use super::graph::{Graph, Space};
use crate::base::hash::HashSet;
use crate::base::steps;
use crate::base::vectors::prefetch_rest;

/// A node with its distance from some vector. The nearer one is less.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Neighbor {
    pub distance: f64,
    pub node: u32,
}

impl Eq for Neighbor {}

impl Ord for Neighbor {
    #[inline]
    fn cmp(&self, other: &Neighbor) -> Ordering {
        self.distance.total_cmp(&other.distance).then(self.node.cmp(&other.node))
    }
}

impl PartialOrd for Neighbor {
    #[inline]
    fn partial_cmp(&self, other: &Neighbor) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// What a search looks for, and when it stops early.
pub struct Walk<'a> {
    pub distance: &'a dyn Fn(u32) -> f64,
    /// Whether a node may be in the result. The walk passes through the others too.
    pub accepts: &'a dyn Fn(u32) -> bool,
    /// `EF`: how many nodes it keeps. At least 1 is kept.
    pub width: usize,
    /// It follows no further node's links after so many distances on the lowest level.
    pub visits_max: usize,
    /// It follows the links of at most so many nodes.
    pub steps_max: usize,
}

/// The nodes whose distance is known.
#[derive(Clone, Debug)]
enum Visited {
    Bits(Vec<u64>),
    /// For a graph so large that clearing its bits would take longer than the search.
    Set(HashSet<u32>),
}

impl Visited {
    fn new(rows_count: u32, width: usize) -> Visited {
        const BITS_PER_KEPT: usize = 16 << 10;
        match rows_count as usize / BITS_PER_KEPT <= width {
            true => Visited::Bits(vec![0; rows_count.div_ceil(u64::BITS) as usize]),
            false => Visited::Set(HashSet::with_capacity_and_hasher(16 * width, Default::default())),
        }
    }

    /// Returns whether the node is new.
    #[inline(always)]
    fn insert(&mut self, node: u32) -> bool {
        match self {
            Visited::Bits(words) => {
                let word = &mut words[(node / u64::BITS) as usize];
                let bit = 1 << (node % u64::BITS);
                std::mem::replace(word, *word | bit) & bit == 0
            }
            Visited::Set(set) => insert_into_set(set, node),
        }
    }
}

#[inline(never)]
fn insert_into_set(set: &mut HashSet<u32>, node: u32) -> bool {
    set.insert(node)
}

/// The search of one level. It can pause, while no link changes.
#[derive(Clone, Debug)]
pub(super) struct LevelSearch {
    pub level: usize,
    pub visits_count: usize,
    visited: Visited,
    /// The nodes whose links are still to be followed.
    open: BinaryHeap<Reverse<Neighbor>>,
    kept: BinaryHeap<Neighbor>,
    /// Copies of the nodes that led to them. They come last, or they would crowd out the nodes that lead further.
    copies: Vec<Neighbor>,
    /// Whether a copy may take the place of a farther node.
    pub keeps_copies: bool,
}

impl LevelSearch {
    pub fn new(graph: &Graph, start: Neighbor, level: usize, walk: &Walk<'_>) -> LevelSearch {
        let room = walk.width.min(graph.rows_count() as usize).min(1024) + 1;
        let mut search = LevelSearch {
            level,
            visits_count: 1,
            visited: Visited::new(graph.rows_count(), walk.width),
            open: BinaryHeap::with_capacity(4 * room),
            kept: BinaryHeap::with_capacity(room),
            copies: Vec::new(),
            keeps_copies: true,
        };
        search.visited.insert(start.node);
        search.offer(start, walk);
        search
    }

    /// Goes on until the search is complete, which it returns, or has reached a limit of the walk.
    pub fn run(&mut self, graph: &Graph, walk: &Walk<'_>, space: &dyn Space) -> bool {
        let mut fresh = Vec::with_capacity(graph.links_max(self.level));
        for _ in 0..walk.steps_max {
            let Some(nearest) = self.next_open(walk) else { return true };
            if self.visits_count > walk.visits_max {
                break;
            }
            self.open.pop();
            fresh.clear();
            fresh.extend(graph.links(nearest.node, self.level).iter().filter(|node| self.visited.insert(**node)));
            self.visits_count += fresh.len();
            fresh.iter().for_each(|node| space.prefetch(*node));
            if let Some(next) = self.open.peek() {
                graph.prefetch_links(next.0.node);
            }
            for next in measure(&fresh, walk, space) {
                if next.distance == nearest.distance && space.are_copies(next.node, nearest.node) {
                    self.copies.push(next);
                } else {
                    self.offer(next, walk);
                }
            }
        }
        false
    }

    /// Follows the copies that still wait when the walk is out of steps, the nearest first, for as many steps again.
    fn run_copies(&mut self, graph: &Graph, walk: &Walk<'_>, space: &dyn Space) {
        self.open.clear();
        std::mem::take(&mut self.copies).into_iter().for_each(|copy| self.offer(copy, walk));
        for _ in 0..walk.steps_max {
            let Some(Reverse(copy)) = self.open.pop() else { return };
            for node in graph.links(copy.node, self.level) {
                if space.are_copies(*node, copy.node) && self.visited.insert(*node) {
                    self.offer(Neighbor { distance: (walk.distance)(*node), node: *node }, walk);
                }
            }
        }
    }

    /// Takes the accepted nodes, the nearest first.
    pub fn take_found(&mut self) -> Vec<Neighbor> {
        std::mem::take(&mut self.kept).into_sorted_vec()
    }

    /// The node whose links are to be followed next, which is the first of `open`.
    fn next_open(&mut self, walk: &Walk<'_>) -> Option<Neighbor> {
        loop {
            if let Some(next) = self.open.peek().filter(|next| self.is_useful(next.0, walk)) {
                return Some(next.0);
            }
            let copy = self.copies.pop()?;
            let is_nearer = self.kept.peek().is_some_and(|last| copy.distance < last.distance);
            if self.kept.len() < walk.width || is_nearer && self.keeps_copies {
                self.offer(copy, walk);
            }
        }
    }

    #[inline]
    fn is_useful(&self, next: Neighbor, walk: &Walk<'_>) -> bool {
        self.kept.len() < walk.width || self.kept.peek().is_none_or(|last| next <= *last)
    }

    #[inline(always)]
    fn offer(&mut self, next: Neighbor, walk: &Walk<'_>) {
        if self.is_useful(next, walk) {
            self.open.push(Reverse(next));
            if (walk.accepts)(next.node) {
                let is_full = self.kept.len() >= walk.width;
                if let Some(mut last) = self.kept.peek_mut().filter(|_| is_full) {
                    return *last = next;
                }
                self.kept.push(next);
            }
        }
    }
}

impl Graph {
    /// Returns up to `walk.width` accepted nodes, the nearest first, and whether the walk has ended within its limits.
    pub fn search(&self, walk: &Walk<'_>, space: &dyn Space) -> (Vec<Neighbor>, bool) {
        let Some(entry) = self.entry() else { return (Vec::new(), true) };
        let mut search = LevelSearch::new(self, self.descend(entry, 0, walk, space), 0, walk);
        let is_complete = search.run(self, walk, space);
        if !is_complete && search.visits_count <= walk.visits_max {
            search.run_copies(self, walk, space);
        }
        (search.take_found(), is_complete)
    }

    /// Like [`Graph::search`] without `visits_max`, in steps that each follow the links of `nodes_per_step` nodes.
    pub async fn search_in_steps(&self, walk: &Walk<'_>, space: &dyn Space, nodes_per_step: usize) -> Vec<Neighbor> {
        let Some(entry) = self.entry() else { return Vec::new() };
        let mut search = LevelSearch::new(self, self.descend(entry, 0, walk, space), 0, walk);
        for done_count in (0..walk.steps_max).step_by(nodes_per_step) {
            let steps_max = nodes_per_step.min(walk.steps_max - done_count);
            if search.run(self, &Walk { steps_max, visits_max: usize::MAX, ..*walk }, space) {
                return search.take_found();
            }
            steps::pause().await;
        }
        search.run_copies(self, walk, space);
        search.take_found()
    }

    /// Goes greedily from the entry down to `level`, and returns where it arrives.
    pub(super) fn descend(&self, entry: u32, level: usize, walk: &Walk<'_>, space: &dyn Space) -> Neighbor {
        let mut best = Neighbor { distance: (walk.distance)(entry), node: entry };
        // Neighbors share many of their links, and a node that has lost once cannot win later.
        let mut measured = Vec::with_capacity(128);
        measured.push(entry);
        for level in (level + 1..self.levels_count(entry)).rev() {
            loop {
                let known_count = measured.len();
                for node in self.links(best.node, level) {
                    if !measured[..known_count].contains(node) {
                        space.prefetch(*node);
                        measured.push(*node);
                    }
                }
                match measure(&measured[known_count..], walk, space).min() {
                    Some(nearer) if nearer.distance < best.distance => best = nearer,
                    _ => break,
                }
            }
        }
        best
    }
}

/// The distances of these nodes. Each vector is loaded while the one before it is measured.
#[inline(always)]
fn measure(nodes: &[u32], walk: &Walk<'_>, space: &dyn Space) -> impl Iterator<Item = Neighbor> {
    nodes.iter().enumerate().map(move |(index, node)| {
        if let Some(next) = nodes.get(index + 1) {
            prefetch_rest(space.bytes(*next));
        }
        Neighbor { distance: (walk.distance)(*node), node: *node }
    })
}
