//! Which nodes of a graph get linked, when a node comes or goes.
//!
//! An insertion gives up a link only if another way joins its two ends, so no part of the graph is cut off. A removal
//! joins the neighbors of the node with each other. Copies of a vector hang on it as a chain, so that they take one link.

use std::collections::BinaryHeap;

use super::graph::{Graph, Space};
use super::walk::{LevelSearch, Neighbor, Walk};

/// So many neighbors of a removed node are compared with each other.
const GROUP_NODES_MAX: usize = 33;

/// A node on its way into the graph. No link may change until it is complete or dropped.
#[derive(Clone, Debug)]
pub(super) struct Insertion {
    pub node: u32,
    levels_count: usize,
    width: usize,
    search: Option<LevelSearch>,
    /// The candidates of the levels that have been searched, from the highest down.
    found: Vec<Vec<Neighbor>>,
}

/// What a search has chosen for a new node.
#[derive(Clone, Debug)]
pub(super) struct Links {
    pub node: u32,
    /// A node with the same vector. The new one then joins its chain.
    original: Option<u32>,
    /// For each level of the node, from the lowest up.
    neighbors: Vec<Vec<u32>>,
}

impl Graph {
    /// Links a node that is not in the graph. Its links are chosen among `candidates_count` near nodes. `chance` decides
    /// its level, and must be spread evenly over all 64-bit numbers.
    pub fn insert(&mut self, node: u32, chance: u64, candidates_count: usize, space: &dyn Space) {
        let mut insertion = self.begin_insertion(node, self.draw_levels_count(chance), candidates_count, space);
        while !self.go_on_searching(&mut insertion, usize::MAX, space) {}
        self.end_insertion(insertion, space);
    }

    /// Begins what [`Graph::insert`] does.
    pub(super) fn begin_insertion(
        &self,
        node: u32,
        levels_count: usize,
        candidates_count: usize,
        space: &dyn Space,
    ) -> Insertion {
        let width = candidates_count.max(self.links_max(1));
        let distance = |other| space.distance(node, other);
        let walk = walk_to(&distance, width, 0);
        let search = self.entry().map(|entry| {
            let level = levels_count.min(self.levels_count(entry)) - 1;
            LevelSearch::new(self, self.descend(entry, level, &walk, space), level, &walk)
        });
        Insertion { node, levels_count, width, search, found: Vec::new() }
    }

    /// Computes about `budget` distances. Returns true if the search has ended, and enough of the budget is left for linking.
    pub(super) fn go_on_searching(&self, insertion: &mut Insertion, budget: usize, space: &dyn Space) -> bool {
        let node = insertion.node;
        let distance = |other| space.distance(node, other);
        let mut left = budget;
        while let Some(search) = &mut insertion.search {
            let walk = walk_to(&distance, insertion.width, search.visits_count.saturating_add(left));
            search.keeps_copies = false;
            if !search.run(self, &walk, space) {
                return false;
            }
            left = walk.visits_max.saturating_sub(search.visits_count);
            let found = search.take_found();
            insertion.search = search.level.checked_sub(1).map(|level| LevelSearch::new(self, found[0], level, &walk));
            insertion.found.push(found);
        }
        left >= budget / 2
    }

    /// Links a node whose search has ended.
    pub(super) fn end_insertion(&mut self, insertion: Insertion, space: &dyn Space) {
        let links = self.choose_links(insertion, &[], space);
        assert!(self.link(&links, space), "no node has left since the search");
    }

    /// Chooses among what a search has found, and among the `earlier` nodes. These are not in the graph yet, but will be before the
    /// new one, each with so many levels.
    pub(super) fn choose_links(&self, insertion: Insertion, earlier: &[(u32, usize)], space: &dyn Space) -> Links {
        let Insertion { node, levels_count, width, mut found, .. } = insertion;
        found.reverse();
        found.resize(levels_count, Vec::new());
        let distances: Vec<f64> = earlier.iter().map(|(other, _)| space.distance(node, *other)).collect();
        for (level, found) in found.iter_mut().enumerate().filter(|_| !earlier.is_empty()) {
            let farthest = found.get(width - 1).map_or(f64::INFINITY, |last| last.distance);
            let near = earlier.iter().zip(&distances).filter(|((_, count), it)| *count > level && **it <= farthest);
            found.extend(near.map(|((node, _), distance)| Neighbor { distance: *distance, node: *node }));
            found.sort();
            found.dedup_by(|one, other| one.distance == other.distance && space.are_copies(one.node, other.node));
            found.truncate(width);
        }
        let original = found[0].first().map(|nearest| nearest.node).filter(|nearest| space.are_copies(node, *nearest));
        let levels = found.iter().enumerate().filter(|_| original.is_none());
        let neighbors = levels.map(|(level, found)| choose(found, (self.links_max(level) / 2).max(2), space)).collect();
        Links { node, original, neighbors }
    }

    /// Adds a node with these links, as far as their nodes are in the graph. Returns false, and changes nothing, if no search would
    /// find it then.
    pub(super) fn link(&mut self, Links { node, original, neighbors }: &Links, space: &dyn Space) -> bool {
        if let Some(original) = *original {
            return self.contains(original).then(|| self.add_copy(*node, original, space)).is_some();
        }
        if self.entry().is_some() && !neighbors[0].iter().any(|other| self.contains(*other)) {
            return false;
        }
        self.add_node(*node, neighbors.len());
        for (level, others) in neighbors.iter().enumerate() {
            others.iter().for_each(|other| _ = self.attach(*node, *other, level, space));
        }
        true
    }

    /// Takes a node out of the graph, and links its neighbors with each other.
    pub fn remove(&mut self, node: u32, space: &dyn Space) {
        let levels: Vec<_> = (0..self.levels_count(node)).map(|level| self.links(node, level).to_vec()).collect();
        self.drop_node(node);
        for (level, neighbors) in levels.iter().enumerate() {
            // Each group begins with the last node of the one before.
            for start in (0..neighbors.len()).step_by(GROUP_NODES_MAX - 1) {
                self.join(&neighbors[start..neighbors.len().min(start + GROUP_NODES_MAX)], level, space);
            }
        }
    }

    /// Like [`Graph::connect`], but makes room at `other` if it has none.
    pub fn attach(&mut self, node: u32, other: u32, level: usize, space: &dyn Space) -> bool {
        if self.connect(node, other, level) {
            return true;
        }
        if !self.may_link(node, other, level) || self.room(node, level) == 0 {
            return false;
        }
        let measure = |link: &u32| Neighbor { distance: space.distance(other, *link), node: *link };
        let links = sorted(self.links(other, level).iter().map(measure));
        if let Some(spare) = links.iter().rev().find(|link| self.has_detour(other, **link, level, space)) {
            self.disconnect(other, spare.node, level);
            return self.connect(node, other, level);
        }
        if self.room(node, level) < 2 {
            return false;
        }
        // The node steps into the middle of the link that grows least by that.
        let growth = |link: &Neighbor| space.distance(node, link.node) - link.distance;
        let least = links.iter().map(|link| (growth(link), link.node)).min_by(|one, other| one.0.total_cmp(&other.0));
        let (_, behind) = least.expect("a node without room has links");
        self.disconnect(other, behind, level);
        self.connect(node, behind, level);
        self.connect(node, other, level)
    }

    /// Puts a node into the chain of the copies of `original`.
    fn add_copy(&mut self, node: u32, original: u32, space: &dyn Space) {
        self.add_node(node, 1);
        if let Some(next) = self.links(original, 0).iter().copied().find(|link| space.are_copies(node, *link)) {
            self.disconnect(original, next, 0);
            self.connect(node, next, 0);
        }
        self.attach(node, original, 0, space);
    }

    /// Whether two links that are each no longer than the direct way lead from `node` to `target`.
    fn has_detour(&self, node: u32, target: Neighbor, level: usize, space: &dyn Space) -> bool {
        let theirs = self.links(target.node, level);
        let is_short =
            |between: &u32| [node, target.node].iter().all(|end| space.distance(*end, *between) <= target.distance);
        self.links(node, level).iter().filter(|link| theirs.contains(link)).any(is_short)
    }

    /// Keeps nodes that have lost a common neighbor within reach of each other, and gives each a link in its place.
    fn join(&mut self, nodes: &[u32], level: usize, space: &dyn Space) {
        let count = nodes.len();
        let indexes = (0..count).flat_map(|one| (0..one).map(move |other| (one, other)));
        // The number of a pair stands in the place of a node.
        let pairs = sorted(indexes.map(|(one, other)| Neighbor {
            distance: space.distance(nodes[one], nodes[other]),
            node: (one * count + other) as u32,
        }));
        let ends = |pair: &Neighbor| (pair.node as usize / count, pair.node as usize % count);
        let mut parts: Vec<usize> = (0..count).collect();
        let mut lacks_link = vec![true; count];
        for pair in &pairs {
            let (one, other) = ends(pair);
            if parts[one] == parts[other] && !(lacks_link[one] && lacks_link[other]) {
                continue;
            }
            let target = Neighbor { distance: pair.distance, node: nodes[other] };
            if self.are_linked(nodes[one], target.node, level) || self.has_detour(nodes[one], target, level, space) {
                merge(&mut parts, one, other);
            } else if self.connect(nodes[one], target.node, level) {
                merge(&mut parts, one, other);
                lacks_link[one] = false;
                lacks_link[other] = false;
            }
        }
        for (one, other) in pairs.iter().map(ends) {
            if parts[one] != parts[other]
                && (self.attach(nodes[one], nodes[other], level, space)
                    || self.attach(nodes[other], nodes[one], level, space))
            {
                merge(&mut parts, one, other);
            }
        }
    }
}

fn walk_to(distance: &dyn Fn(u32) -> f64, width: usize, visits_max: usize) -> Walk<'_> {
    Walk { distance, accepts: &|_| true, width, visits_max, steps_max: usize::MAX }
}

fn sorted(neighbors: impl Iterator<Item = Neighbor>) -> Vec<Neighbor> {
    neighbors.collect::<BinaryHeap<_>>().into_sorted_vec()
}

/// Puts all nodes that are in the part of `other` into the part of `one`.
fn merge(parts: &mut [usize], one: usize, other: usize) {
    let kept = parts[one];
    let ended = parts[other];
    parts.iter_mut().filter(|part| **part == ended).for_each(|part| *part = kept);
}

/// Chooses up to `count` links from sorted candidates. A candidate is passed over if a chosen one is as near to it as the
/// node is, so that the links lead in different directions.
fn choose(candidates: &[Neighbor], count: usize, space: &dyn Space) -> Vec<u32> {
    let mut chosen = Vec::with_capacity(count);
    for candidate in candidates {
        if chosen.len() < count
            && chosen.iter().all(|other| space.distance(candidate.node, *other) > candidate.distance)
        {
            chosen.push(candidate.node);
        }
    }
    // Among equal distances the rule above leaves a single link, which a search would easily miss.
    for candidate in candidates {
        if chosen.len() < count / 4 && !chosen.contains(&candidate.node) {
            chosen.push(candidate.node);
        }
    }
    chosen
}
