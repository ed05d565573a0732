//! A hierarchical navigable small world graph (Malkov and Yashunin, 2016) over numbered vectors.
//!
//! The graph holds only links. Its owner has the vectors, and gives the distances. A removed node is still passed through
//! until a [`Graph::repair`] of every other node has replaced the links to it.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BinaryHeap};

use super::pages::Pages;
use crate::base::hash::HashSet;

/// The highest level of a node.
const LEVEL_MAX: usize = 15;

/// How a graph is built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GraphOptions {
    /// `M`: the links of a node on each level, at least 2. The lowest level has twice as many.
    pub links_count: usize,
    /// `EF_CONSTRUCTION`: the candidates among which a new node's links are chosen.
    pub candidates_count: usize,
}

/// What a graph needs to know about its nodes.
pub trait Space {
    fn distance(&self, one: u32, other: u32) -> f64;
    fn is_removed(&self, node: u32) -> bool;
    /// A hint that the node's distance is about to be asked for.
    fn prefetch(&self, node: u32);
}

/// A node with its distance from some vector. The nearer one is less.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Neighbor {
    pub distance: f64,
    pub node: u32,
}

impl Eq for Neighbor {}

impl Ord for Neighbor {
    fn cmp(&self, other: &Neighbor) -> Ordering {
        self.distance.total_cmp(&other.distance).then(self.node.cmp(&other.node))
    }
}

impl PartialOrd for Neighbor {
    fn partial_cmp(&self, other: &Neighbor) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// One search for the nodes that are nearest to some vector.
pub struct Walk<'a> {
    pub distance: &'a dyn Fn(u32) -> f64,
    /// Whether a node may be in the result. The walk passes through the others too.
    pub accepts: &'a dyn Fn(u32) -> bool,
    /// `EF`: how many nodes it keeps.
    pub width: usize,
    /// It gives up after so many distances.
    pub visits_max: usize,
}

/// The links between the nodes. A list of links is their number, followed by room for the most that its level allows.
#[derive(Clone, Debug)]
pub struct Graph {
    options: GraphOptions,
    lowest: Pages<u32>,
    /// For the few nodes with a level above 0: their lists from level 1 on.
    upper: BTreeMap<u32, Box<[u32]>>,
    /// A node of the highest level.
    entry: Option<u32>,
    inserted_count: u64,
}

impl Graph {
    pub fn new(options: GraphOptions) -> Graph {
        Graph {
            options,
            lowest: Pages::new(2 * options.links_count + 1),
            upper: BTreeMap::new(),
            entry: None,
            inserted_count: 0,
        }
    }

    /// Makes room for the next node number.
    pub fn grow(&mut self) {
        self.lowest.push();
    }

    /// Links a node that has no links.
    pub fn insert(&mut self, node: u32, space: &impl Space) {
        let level = self.draw_level();
        if level > 0 {
            self.upper.insert(node, vec![0; level * (self.options.links_count + 1)].into());
        }
        let Some(entry) = self.entry else { return self.entry = Some(node) };
        let walk = Walk {
            distance: &|other| space.distance(node, other),
            accepts: &|other| other != node && !space.is_removed(other),
            width: self.options.candidates_count.max(self.options.links_count),
            visits_max: usize::MAX,
        };
        let top = self.level(entry);
        let mut start = self.descend(entry, level, &walk);
        for level in (0..=level.min(top)).rev() {
            let found = self.search_level(start, level, &walk, space).unwrap_or_default();
            // If all nodes nearby are removed, the new one must still be reachable.
            let chosen =
                if found.is_empty() { vec![start.node] } else { choose(&found, self.options.links_count, space) };
            start = found.first().copied().unwrap_or(start);
            self.set_links(node, level, &chosen);
            chosen.into_iter().for_each(|other| self.add_link(other, level, node, space));
        }
        if level > top || space.is_removed(entry) && level == top {
            self.entry = Some(node);
        }
    }

    /// Returns up to `walk.width` accepted nodes, the nearest first. `None` if the walk has given up.
    pub fn search(&self, walk: &Walk<'_>, space: &impl Space) -> Option<Vec<Neighbor>> {
        let Some(entry) = self.entry else { return Some(Vec::new()) };
        self.search_level(self.descend(entry, 0, walk), 0, walk, space)
    }

    /// Replaces a node's links to removed nodes with links to the best of their neighbors.
    pub fn repair(&mut self, node: u32, space: &impl Space) {
        for level in 0..=self.level(node) {
            if self.links(node, level).iter().any(|other| space.is_removed(*other)) {
                let candidates = self.nodes_behind_removed(node, level, space);
                let chosen = choose(&by_distance(node, candidates, space), self.links_max(level), space);
                self.set_links(node, level, &chosen);
                // Links from the removed nodes are lost too, so this node may have none that lead to it.
                chosen.first().into_iter().for_each(|other| self.add_link(*other, level, node, space));
            }
        }
    }

    /// Like [`Graph::repair`], without new links.
    pub fn drop_links_to_removed(&mut self, node: u32, space: &impl Space) {
        for level in 0..=self.level(node) {
            let kept: Vec<u32> =
                self.links(node, level).iter().copied().filter(|other| !space.is_removed(*other)).collect();
            self.set_links(node, level, &kept);
        }
    }

    /// If the entry is removed, makes the highest remaining node the entry. `remaining` lists them all.
    pub fn replace_removed_entry(&mut self, mut remaining: impl Iterator<Item = u32>, space: &impl Space) {
        if self.entry.is_some_and(|entry| space.is_removed(entry)) {
            let highest =
                self.upper.iter().filter(|(node, _)| !space.is_removed(**node)).max_by_key(|(_, lists)| lists.len());
            self.entry = highest.map(|(node, _)| *node).or_else(|| remaining.next());
        }
    }

    /// Drops the links of a removed node. No other node may have a link to it.
    pub fn forget(&mut self, node: u32) {
        self.set_links(node, 0, &[]);
        self.upper.remove(&node);
    }

    /// Frees a little of the graph, which must not be used afterwards. Returns false if nothing is left.
    pub fn free_some(&mut self) -> bool {
        self.lowest.free_page() | ((0..64).filter_map(|_| self.upper.pop_last()).count() > 0)
    }

    /// Allocated bytes, about.
    pub fn memory_bytes(&self) -> usize {
        self.lowest.memory_bytes() + self.upper.len() * (32 + 4 * (self.options.links_count + 1))
    }

    /// Each level has `1 / M` of the nodes of the one below. The levels do not depend on chance, so tests repeat.
    fn draw_level(&mut self) -> usize {
        self.inserted_count += 1;
        let unit = (self.inserted_count.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 11) as f64 / (1u64 << 53) as f64;
        ((-unit.ln() / (self.options.links_count as f64).ln()) as usize).min(LEVEL_MAX)
    }

    fn level(&self, node: u32) -> usize {
        self.upper.get(&node).map_or(0, |lists| lists.len() / (self.options.links_count + 1))
    }

    fn links_max(&self, level: usize) -> usize {
        if level == 0 { 2 * self.options.links_count } else { self.options.links_count }
    }

    fn links(&self, node: u32, level: usize) -> &[u32] {
        let list = match level {
            0 => self.lowest.row(node),
            _ => &self.upper[&node][(level - 1) * (self.options.links_count + 1)..],
        };
        &list[1..=list[0] as usize]
    }

    fn set_links(&mut self, node: u32, level: usize, links: &[u32]) {
        let list = match level {
            0 => self.lowest.row_mut(node),
            _ => &mut self.upper.get_mut(&node).expect("the node has this level")
                [(level - 1) * (self.options.links_count + 1)..],
        };
        list[0] = links.len() as u32;
        list[1..=links.len()].copy_from_slice(links);
    }

    fn add_link(&mut self, node: u32, level: usize, new: u32, space: &impl Space) {
        let mut links = self.links(node, level).to_vec();
        if links.contains(&new) {
            return;
        }
        links.push(new);
        if links.len() > self.links_max(level) {
            links = choose(&by_distance(node, links, space), self.links_max(level), space);
        }
        self.set_links(node, level, &links);
    }

    /// The neighbors of a node that are not removed, and those that its removed neighbors lead to.
    fn nodes_behind_removed(&self, node: u32, level: usize, space: &impl Space) -> Vec<u32> {
        let wanted_count = 3 * self.links_max(level);
        let mut seen: HashSet<u32> = [node].into_iter().collect();
        let mut open = std::collections::VecDeque::from([node]);
        let mut found = Vec::new();
        while let Some(next) = open.pop_front().filter(|_| found.len() < wanted_count && seen.len() < 64 * wanted_count)
        {
            for other in self.links(next, level).iter().copied().filter(|other| seen.insert(*other)) {
                if space.is_removed(other) { open.push_back(other) } else { found.push(other) }
            }
        }
        found
    }

    /// Goes greedily from the entry down to `level`, and returns where it arrives.
    fn descend(&self, entry: u32, level: usize, walk: &Walk<'_>) -> Neighbor {
        let measure = |node: &u32| Neighbor { distance: (walk.distance)(*node), node: *node };
        let mut best = measure(&entry);
        for level in (level + 1..=self.level(entry)).rev() {
            while let Some(nearer) = self.links(best.node, level).iter().map(measure).min().filter(|next| *next < best)
            {
                best = nearer;
            }
        }
        best
    }

    fn search_level(
        &self,
        start: Neighbor,
        level: usize,
        walk: &Walk<'_>,
        space: &impl Space,
    ) -> Option<Vec<Neighbor>> {
        let mut visited = HashSet::with_capacity_and_hasher(16 * walk.width, Default::default());
        visited.insert(start.node);
        let mut open = BinaryHeap::from([Reverse(start)]);
        let mut kept: BinaryHeap<Neighbor> = (walk.accepts)(start.node).then_some(start).into_iter().collect();
        let is_useful = |kept: &BinaryHeap<Neighbor>, next: &Neighbor| {
            kept.len() < walk.width || kept.peek().is_some_and(|last| next <= last)
        };
        let mut fresh = Vec::new();
        while let Some(Reverse(nearest)) = open.pop().filter(|next| is_useful(&kept, &next.0)) {
            fresh.extend(self.links(nearest.node, level).iter().filter(|node| visited.insert(**node)));
            if visited.len() > walk.visits_max {
                return None;
            }
            fresh.iter().for_each(|node| space.prefetch(*node));
            for node in fresh.drain(..) {
                let next = Neighbor { distance: (walk.distance)(node), node };
                if is_useful(&kept, &next) {
                    open.push(Reverse(next));
                    kept.extend((walk.accepts)(node).then_some(next));
                    if kept.len() > walk.width {
                        kept.pop();
                    }
                }
            }
        }
        Some(kept.into_sorted_vec())
    }
}

fn by_distance(node: u32, others: Vec<u32>, space: &impl Space) -> Vec<Neighbor> {
    let measure = |other| Neighbor { distance: space.distance(node, other), node: other };
    others.into_iter().map(measure).collect::<BinaryHeap<_>>().into_sorted_vec()
}

/// Chooses up to `count` links from sorted candidates. A candidate is passed over if a chosen one is nearer to it than the
/// node is, so that the links lead in different directions.
fn choose(candidates: &[Neighbor], count: usize, space: &impl Space) -> Vec<u32> {
    let mut chosen = Vec::with_capacity(count);
    for candidate in candidates {
        if chosen.len() < count
            && chosen.iter().all(|other| space.distance(candidate.node, *other) >= candidate.distance)
        {
            chosen.push(candidate.node);
        }
    }
    chosen
}
