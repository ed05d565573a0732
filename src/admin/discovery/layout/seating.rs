//! Assigns the nodes that stay to shards, as far from the other members as possible.

use std::cmp::Reverse;

use super::{Change, Node};

/// A primary with the replicas that it should have. Leaving replicas are not among them.
pub struct Shard<'a> {
    pub primary: &'a Node,
    pub replicas: Vec<&'a Node>,
}

impl<'a> Shard<'a> {
    /// Whether all replicas have the primary's data.
    pub fn is_synchronised(&self) -> bool {
        self.replicas.iter().all(|replica| replica.is_synchronised)
    }

    fn members(&self) -> impl Iterator<Item = &'a Node> {
        Some(self.primary).filter(|primary| !primary.is_leaving).into_iter().chain(self.replicas.iter().copied())
    }

    fn members_count(&self) -> usize {
        self.members().count()
    }

    /// How close `node` is to the members other than `except`. Replicas count like the primary, so a failover changes
    /// nothing.
    fn closeness(&self, node: &Node, except: Option<&Node>) -> u32 {
        let others = self.members().filter(|member| except.is_none_or(|except| except.id != member.id));
        others.map(|member| member.place.closeness(&node.place)).sum()
    }

    fn has_attached(&self, node: &Node) -> bool {
        node.primary == Some(self.primary.id)
    }

    /// Moves the most suitable of `candidates` into this shard. Returns false if there is none.
    fn take_best(&mut self, candidates: &mut Vec<&'a Node>) -> bool {
        let rank = |node: &Node| {
            let is_attached = self.has_attached(node);
            (node.is_movable, self.closeness(node, None), !is_attached, !(is_attached && node.is_synchronised), node.id)
        };
        let best = candidates.iter().enumerate().min_by_key(|(_, node)| rank(node)).map(|(index, _)| index);
        self.replicas.extend(best.map(|index| candidates.remove(index)));
        best.is_some()
    }
}

/// The shards as they should be, and the nodes that none of them needs.
pub struct Seating<'a> {
    shards: Vec<Shard<'a>>,
    /// Primaries without slots, their replicas, and replicas beyond the wanted number.
    free: Vec<&'a Node>,
    /// Nodes of a complete shard, its primary included.
    shard_size: usize,
}

impl<'a> Seating<'a> {
    /// Returns the shards that serve slots, each with up to `replicas` of the replicas that it has now.
    pub fn new(nodes: &[&'a Node], replicas: usize) -> Seating<'a> {
        let mut seating = Seating { shards: Vec::new(), free: Vec::new(), shard_size: replicas.saturating_add(1) };
        let staying = || nodes.iter().copied().filter(|node| !node.is_leaving);
        for primary in nodes.iter().copied().filter(|node| node.primary.is_none()) {
            let mut spare: Vec<&Node> = staying().filter(|node| node.primary == Some(primary.id)).collect();
            if primary.slots_count > 0 {
                let mut shard = Shard { primary, replicas: Vec::new() };
                while shard.members_count() < seating.shard_size && shard.take_best(&mut spare) {}
                seating.shards.push(shard);
            } else if !primary.is_leaving {
                spare.push(primary);
            }
            seating.free.extend(spare.into_iter().filter(|node| node.is_movable));
        }
        seating
    }

    pub fn shards(&self) -> &[Shard<'a>] {
        &self.shards
    }

    /// Adds as many shards as the free nodes can complete, after the vacancies of the existing ones.
    pub fn add_shards(&mut self) {
        let vacancies: usize = self.shards.iter().map(|shard| self.shard_size - shard.members_count()).sum();
        for _ in 0..self.free.len().saturating_sub(vacancies) / self.shard_size {
            // A node that has got replicas from an earlier plan remains the primary.
            let rank = |node: &Node| {
                let replicas = self.free.iter().filter(|other| other.primary == Some(node.id)).count();
                let closeness: u32 = self.shards.iter().map(|shard| shard.primary.place.closeness(&node.place)).sum();
                (node.primary.is_some(), Reverse(replicas), closeness, node.id)
            };
            let Some((index, _)) = self.free.iter().enumerate().min_by_key(|(_, node)| rank(node)) else { return };
            let mut shard = Shard { primary: self.free.remove(index), replicas: Vec::new() };
            let mut attached: Vec<&Node> = self.free.extract_if(.., |node| shard.has_attached(node)).collect();
            while shard.members_count() < self.shard_size && shard.take_best(&mut attached) {}
            self.free.append(&mut attached);
            self.shards.push(shard);
        }
    }

    /// Gives free nodes to the shards that lack members, the smallest shard first.
    pub fn fill_vacancies(&mut self) {
        while let Some(shard) = self.shards.iter_mut().min_by_key(|shard| shard.members_count())
            && shard.members_count() < self.shard_size
            && shard.take_best(&mut self.free)
        {}
    }

    /// Moves replicas from larger to smaller shards until they differ by at most one member. With too few nodes, this
    /// gives a successor to a primary that leaves together with its replicas.
    pub fn share_replicas(&mut self) {
        loop {
            let Some(smallest) = (0..self.shards.len()).min_by_key(|index| self.shards[*index].members_count()) else {
                return;
            };
            let enough = self.shards[smallest].members_count() + 2;
            let spare = self.shards.iter_mut().filter(|shard| shard.members_count() >= enough).find_map(|shard| {
                let index = shard.replicas.iter().rposition(|replica| replica.is_movable)?;
                Some(shard.replicas.remove(index))
            });
            let Some(spare) = spare else { return };
            self.shards[smallest].replicas.push(spare);
        }
    }

    /// Exchanges replicas with each other and with free nodes, as long as that brings the members of shards further
    /// apart. A replica that already serves its shard takes part only with `may_swap`, and in one exchange a plan.
    pub fn spread(&mut self, may_swap: bool) {
        while self.exchange(false) {}
        if may_swap && self.changes().is_empty() {
            self.exchange(true);
        }
    }

    /// Makes the first exchange that gains distance. Returns false if there is none.
    fn exchange(&mut self, moves_attached: bool) -> bool {
        let seats: Vec<(usize, usize)> = (self.shards.iter().enumerate())
            .flat_map(|(number, shard)| {
                let may_move = move |node: &Node| node.is_movable && (moves_attached || !shard.has_attached(node));
                let replicas = shard.replicas.iter().enumerate();
                replicas.filter(move |(_, node)| may_move(node)).map(move |(seat, _)| (number, seat))
            })
            .collect();
        for &(number, seat) in &seats {
            let (shard, node) = (&self.shards[number], self.shards[number].replicas[seat]);
            let now = shard.closeness(node, Some(node));
            if let Some(index) = self.free.iter().position(|free| shard.closeness(free, Some(node)) < now) {
                std::mem::swap(&mut self.shards[number].replicas[seat], &mut self.free[index]);
                return true;
            }
            for &(other_number, other_seat) in seats.iter().filter(|(other, _)| *other > number) {
                let other_shard = &self.shards[other_number];
                let other = other_shard.replicas[other_seat];
                let before = now + other_shard.closeness(other, Some(other));
                if shard.closeness(other, Some(node)) + other_shard.closeness(node, Some(other)) < before {
                    self.shards[number].replicas[seat] = other;
                    self.shards[other_number].replicas[other_seat] = node;
                    return true;
                }
            }
        }
        false
    }

    /// Returns what makes the cluster match this seating. New primaries come first, since nobody can replicate a replica.
    pub fn changes(&self) -> Vec<Change> {
        let still_replicas = self.shards.iter().map(|shard| shard.primary).filter(|node| node.primary.is_some());
        let mut changes: Vec<Change> = still_replicas.map(|node| Change::Detach(node.id)).collect();
        if changes.is_empty() {
            for shard in &self.shards {
                let new = shard.replicas.iter().filter(|replica| !shard.has_attached(replica));
                changes.extend(new.map(|replica| Change::Replicate { node: replica.id, primary: shard.primary.id }));
            }
        }
        changes
    }
}
