//! The nodes of a stream in the order of their ids: a deque of short runs.
//!
//! Streams grow at one end and are trimmed at the other, so runs fill up and stay full, which an ordered map's nodes do not; what
//! is removed in between moves no more than a run. Used by `log` alone.

use std::collections::VecDeque;

use super::id::StreamId;
use super::node::Node;
use crate::base::sharing::{CopyOnWrite, Share};
use crate::keyspace::defragmentation::Mover;

/// Nodes that stand together.
const RUN_MAX: usize = if cfg!(test) { 4 } else { 64 };

/// Nodes by their ids. No run is empty.
#[derive(Clone, Debug, Default)]
pub(super) struct Nodes {
    runs: VecDeque<CopyOnWrite<Vec<(StreamId, Node)>>>,
    count: usize,
}

/// Where a node stands: its run, and its index there. Valid until a node comes or goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NodePlace {
    run: usize,
    index: usize,
}

impl Nodes {
    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Every node, from the first.
    pub fn iter(&self) -> impl Iterator<Item = (StreamId, &Node)> {
        self.runs.iter().flatten().map(|(id, node)| (*id, node))
    }

    pub fn first_mut(&mut self) -> Option<(StreamId, &mut Node)> {
        self.runs.front_mut()?.first_mut().map(|(id, node)| (*id, node))
    }

    #[inline]
    pub fn last_mut(&mut self) -> Option<(StreamId, &mut Node)> {
        self.runs.back_mut()?.last_mut().map(|(id, node)| (*id, node))
    }

    /// The last place whose id is not above this one.
    pub fn at_or_before(&self, id: StreamId) -> Option<NodePlace> {
        let run = self.runs.partition_point(|run| run.first().is_some_and(|(first, _)| *first <= id)).checked_sub(1)?;
        let index = self.runs.get(run)?.partition_point(|(its_id, _)| *its_id <= id).checked_sub(1)?;
        Some(NodePlace { run, index })
    }

    pub fn get(&self, place: NodePlace) -> Option<(StreamId, &Node)> {
        self.runs.get(place.run)?.get(place.index).map(|(id, node)| (*id, node))
    }

    pub fn get_mut(&mut self, place: NodePlace) -> Option<(StreamId, &mut Node)> {
        self.runs.get_mut(place.run)?.get_mut(place.index).map(|(id, node)| (*id, node))
    }

    pub fn first(&self) -> Option<NodePlace> {
        (self.count > 0).then_some(NodePlace { run: 0, index: 0 })
    }

    pub fn next(&self, place: NodePlace) -> Option<NodePlace> {
        if place.index + 1 < self.runs.get(place.run)?.len() {
            return Some(NodePlace { index: place.index + 1, ..place });
        }
        (place.run + 1 < self.runs.len()).then_some(NodePlace { run: place.run + 1, index: 0 })
    }

    pub fn previous(&self, place: NodePlace) -> Option<NodePlace> {
        if let Some(index) = place.index.checked_sub(1) {
            return Some(NodePlace { index, ..place });
        }
        let run = place.run.checked_sub(1)?;
        Some(NodePlace { run, index: self.runs.get(run)?.len() - 1 })
    }

    /// Adds a node; false, and nothing is changed, when there is one of this id.
    pub fn insert(&mut self, id: StreamId, node: Node) -> bool {
        let (run, index) = match self.at_or_before(id) {
            Some(place) if self.get(place).is_some_and(|(its_id, _)| its_id == id) => return false,
            Some(place) => (place.run, place.index + 1),
            None => (0, 0),
        };
        self.count += 1;
        let Some(nodes) = self.runs.get_mut(run) else {
            self.runs.push_back(vec![(id, node)].into());
            return true;
        };
        if nodes.len() < RUN_MAX {
            nodes.insert(index, (id, node));
        } else if index == nodes.len() {
            self.runs.insert(run + 1, vec![(id, node)].into());
        } else {
            let mut upper = nodes.split_off(RUN_MAX / 2);
            match index.checked_sub(RUN_MAX / 2) {
                Some(index) => upper.insert(index, (id, node)),
                None => nodes.insert(index, (id, node)),
            }
            self.runs.insert(run + 1, upper.into());
        }
        true
    }

    pub fn remove(&mut self, place: NodePlace) -> Option<Node> {
        let nodes = self.runs.get_mut(place.run).filter(|nodes| place.index < nodes.len())?;
        let (_, node) = nodes.remove(place.index);
        self.count -= 1;
        if nodes.is_empty() {
            self.runs.remove(place.run);
            if self.runs.capacity() > 4 * self.runs.len() + 16 {
                self.runs.shrink_to(2 * self.runs.len());
            }
        }
        Some(node)
    }

    /// Drops the last node; whether there was one.
    pub fn pop_last(&mut self) -> bool {
        let Some(nodes) = self.runs.back_mut() else { return false };
        self.count -= usize::from(nodes.pop().is_some());
        if nodes.is_empty() {
            self.runs.pop_back();
        }
        true
    }

    /// Drops the last node, or all of its run if that is shared, for `Object::dismantle`. False if there was none.
    pub fn dismantle_last(&mut self) -> bool {
        let Some(shared) = self.runs.pop_back_if(|run| run.unshared().is_none()) else { return self.pop_last() };
        self.count -= shared.len();
        true
    }

    /// Drops the runs that lie wholly before an id. Copies none that is shared.
    pub fn drop_runs_before(&mut self, id: StreamId) {
        let count = self.at_or_before(id).map_or(0, |place| place.run);
        self.count -= self.runs.drain(..count).map(|run| run.len()).sum::<usize>();
    }

    /// Bytes allocated for the index itself.
    pub fn memory_bytes(&self) -> usize {
        let runs: usize = self.runs.iter().map(|run| run.capacity()).sum();
        runs * size_of::<(StreamId, Node)>() + self.runs.capacity() * size_of::<Vec<(StreamId, Node)>>()
    }

    /// Defragments one part, for `Object::move_part`.
    pub(in crate::keyspace) fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
        if part == 0 {
            mover.queue(&mut self.runs);
        }
        let Some(run) = self.runs.get_mut(part) else { return false };
        let Some(run) = run.unshared() else { return true };
        mover.list(run);
        run.iter_mut().for_each(|(_, node)| node.move_blocks(mover));
        true
    }
}

impl Share for Nodes {
    fn share(&mut self) -> Self {
        Nodes { runs: self.runs.iter_mut().map(Share::share).collect(), count: self.count }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn node() -> Node {
        Node::new(std::iter::empty::<&[u8]>().collect::<Vec<_>>().into_iter())
    }

    fn ids(nodes: &Nodes) -> Vec<u64> {
        nodes.iter().map(|(id, _)| id.ms).collect()
    }

    proptest! {
        #[test]
        fn does_what_an_ordered_set_does(steps in proptest::collection::vec((0u64..60, 0u8..5), 0..200)) {
            let (mut nodes, mut model) = (Nodes::default(), BTreeSet::new());
            for (ms, step) in steps {
                let place = nodes.at_or_before(StreamId::new(ms, 0));
                let found = place.and_then(|place| nodes.get(place)).map(|(id, _)| id.ms);
                prop_assert_eq!(found, model.range(..=ms).next_back().copied());
                match step {
                    0 if found.is_some() => {
                        nodes.remove(place.unwrap());
                        model.remove(&found.unwrap());
                    }
                    1 => prop_assert_eq!(nodes.pop_last(), model.pop_last().is_some()),
                    _ => prop_assert_eq!(nodes.insert(StreamId::new(ms, 0), node()), model.insert(ms)),
                }
                prop_assert_eq!(ids(&nodes), model.iter().copied().collect::<Vec<_>>());
                prop_assert_eq!((nodes.len(), nodes.is_empty()), (model.len(), model.is_empty()));
                prop_assert!(nodes.runs.iter().all(|run| !run.is_empty() && run.len() <= RUN_MAX));
                prop_assert_eq!(nodes.first_mut().map(|(id, _)| id.ms), model.first().copied());
                prop_assert_eq!(nodes.last_mut().map(|(id, _)| id.ms), model.last().copied());
                let mut place = nodes.first();
                let mut before = None;
                while let Some(here) = place {
                    prop_assert_eq!(nodes.previous(here), before);
                    (before, place) = (Some(here), nodes.next(here));
                }
            }
        }
    }

    #[test]
    fn runs_stay_full_when_nodes_come_in_order() {
        let mut nodes = Nodes::default();
        (0..40).for_each(|ms| assert!(nodes.insert(StreamId::new(ms, 0), node())));
        assert!(nodes.runs.iter().all(|run| run.len() == RUN_MAX));
    }
}
