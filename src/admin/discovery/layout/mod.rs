//! Plans the layout of a cluster: how many shards it has, and which node replicates which. Pure: nodes in, changes out.
//!
//! The plan follows from the present state alone. So any node can continue what another has begun, and a change that
//! fails is simply planned again. Each call returns the first of these steps that has something to do:
//!
//! 1. Shards that the remaining nodes cannot fill give away their slots. Then their leaving replicas are removed.
//! 2. Free nodes fill the vacancies in the shards, and form new shards.
//! 3. Leaving primaries hand over to a synchronised replica.
//! 4. Leaving nodes are removed, once their shard does not need them.
//! 5. The slots are evened out.
//!
//! Without `cluster-discovery-resize`, or while a node is down, only existing shards get their vacancies filled.

mod seating;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;

use crate::admin::place::Place;
use crate::admin::plan::PRIMARIES_MIN;
use crate::base::hex::HexId;
use crate::base::slot::SLOTS_COUNT;
use crate::base::sorting::CompactSort;
use seating::{Seating, Shard};

/// Slots count as even while the fullest and the emptiest shard differ by at most this part of a shard's share.
const UNEVEN_PERCENT_MAX: usize = 2;

/// A node that has not failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub id: HexId,
    pub place: Place,
    /// `None` for a primary.
    pub primary: Option<HexId>,
    pub slots_count: usize,
    /// A replica whose link to its primary is up.
    pub is_synchronised: bool,
    /// `cluster-discovery-leaving` is set.
    pub is_leaving: bool,
    /// Discovery may change its role: the node uses discovery itself, and would lose no keys of its own.
    pub is_movable: bool,
}

/// What a plan may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// Replicas for each primary.
    pub replicas: usize,
    /// Shards may be added and removed. It needs every node of the cluster to be among those given.
    pub may_resize: bool,
    /// Replicas that work may change places to get away from their primaries. Each then needs a full synchronisation.
    pub may_swap: bool,
}

/// One change to the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// `node` becomes a replica of `primary`.
    Replicate { node: HexId, primary: HexId },
    /// A spare replica becomes an empty primary.
    Detach(HexId),
    /// A replica takes over from its primary.
    Promote(HexId),
    /// A leaving node is reset and forgotten.
    Remove(HexId),
    /// All slots are shared evenly among these primaries.
    Share(Vec<HexId>),
}

/// The leaving nodes cannot leave: only `staying` nodes would remain, and the cluster needs `needed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooFewNodes {
    pub staying: usize,
    pub needed: usize,
}

/// Returns the next changes; none if the layout is as it should be, or while replicas synchronise.
/// The result does not depend on the order of `nodes`.
pub fn plan(nodes: &[Node], rules: Rules) -> Vec<Change> {
    let mut nodes: Vec<&Node> = nodes.iter().collect();
    nodes.compact_sort_by_key(|node| node.id);
    let may_resize = rules.may_resize && is_consistent(&nodes) && check_remaining(nodes.iter().copied()).is_ok();
    if !may_resize {
        let mut seating = Seating::new(&nodes, rules.replicas);
        seating.fill_vacancies();
        seating.spread(false);
        return seating.changes();
    }
    if let Some(remaining) = shrink(&nodes, rules.replicas) {
        return vec![Change::Share(remaining)];
    }
    let leaving: Vec<&Node> = nodes.iter().copied().filter(|node| node.is_leaving).collect();
    // These go before their primary gets another role or is removed: either would give them a new primary to copy.
    let has_empty_primary =
        |node: &Node| nodes.iter().any(|other| node.primary == Some(other.id) && other.slots_count == 0);
    if leaving.iter().any(|node| has_empty_primary(node)) {
        return leaving.iter().filter(|node| has_empty_primary(node)).map(|node| Change::Remove(node.id)).collect();
    }
    let is_quiet = leaving.is_empty() && nodes.iter().all(|node| node.primary.is_none() || node.is_synchronised);
    let mut seating = Seating::new(&nodes, rules.replicas);
    seating.add_shards();
    seating.fill_vacancies();
    seating.share_replicas();
    seating.spread(rules.may_swap && is_quiet);
    let changes = seating.changes();
    if !changes.is_empty() {
        return changes;
    }
    if !leaving.is_empty() {
        return leaving.iter().filter_map(|node| release(node, seating.shards())).collect();
    }
    even_out(seating.shards()).into_iter().collect()
}

/// Checks that the nodes that stay can serve all slots.
///
/// # Errors
/// A cluster never shrinks below three primaries, since fewer cannot fail over.
pub fn check_remaining<'a>(nodes: impl Iterator<Item = &'a Node> + Clone) -> Result<(), TooFewNodes> {
    let needed = nodes.clone().filter(|node| node.slots_count > 0).count().min(PRIMARIES_MIN);
    let staying = nodes.filter(|node| stays(node)).count();
    if staying < needed { Err(TooFewNodes { staying, needed }) } else { Ok(()) }
}

/// Whether the node stays, and is or can become part of a shard.
fn stays(node: &Node) -> bool {
    !node.is_leaving && (node.is_movable || node.primary.is_some() || node.slots_count > 0)
}

/// The nodes are asked one after the other. During a failover or a slot move their answers do not fit together.
fn is_consistent(nodes: &[&Node]) -> bool {
    let is_primary = |id: HexId| nodes.iter().any(|node| node.id == id && node.primary.is_none());
    nodes.iter().map(|node| node.slots_count).sum::<usize>() == SLOTS_COUNT
        && nodes.iter().all(|node| node.primary.is_none_or(is_primary))
}

/// Returns the primaries that keep slots, if leaving nodes make the cluster too small for all of them.
fn shrink(nodes: &[&Node], replicas: usize) -> Option<Vec<HexId>> {
    if !nodes.iter().any(|node| node.is_leaving) {
        return None;
    }
    let staying = nodes.iter().filter(|node| stays(node)).count();
    let shards_count = PRIMARIES_MIN.max(staying / replicas.saturating_add(1));
    let mut primaries: Vec<&Node> = nodes.iter().copied().filter(|node| node.slots_count > 0).collect();
    let staying_in = |primary: &Node| {
        nodes.iter().filter(|node| !node.is_leaving && node.primary.unwrap_or(node.id) == primary.id).count()
    };
    // The fewest slots break a tie, so a shard that has begun to give away its slots remains the one to go.
    primaries.compact_sort_by_cached_key(|primary| Reverse((staying_in(primary), primary.slots_count)));
    let mut remaining: Vec<HexId> = primaries.iter().take(shards_count).map(|primary| primary.id).collect();
    remaining.compact_sort();
    (primaries.len() > shards_count).then_some(remaining)
}

/// Returns the next step for a leaving node; `None` while the nodes that replace it synchronise.
fn release(node: &Node, shards: &[Shard<'_>]) -> Option<Change> {
    let Some(shard) = shards.iter().find(|shard| shard.primary.id == node.primary.unwrap_or(node.id)) else {
        return Some(Change::Remove(node.id));
    };
    if shard.primary.id == node.id {
        return shard.replicas.iter().find(|replica| replica.is_synchronised).map(|heir| Change::Promote(heir.id));
    }
    (!shard.primary.is_leaving && shard.is_synchronised()).then_some(Change::Remove(node.id))
}

/// A new shard gets slots only when its replicas are synchronised, so that no key is ever without a copy.
fn even_out(shards: &[Shard<'_>]) -> Option<Change> {
    let counts = shards.iter().map(|shard| shard.primary.slots_count);
    let difference = counts.clone().max()? - counts.min()?;
    let tolerance = (SLOTS_COUNT / shards.len() * UNEVEN_PERCENT_MAX / 100).max(1);
    let mut primaries: Vec<HexId> = shards.iter().map(|shard| shard.primary.id).collect();
    primaries.compact_sort();
    (difference > tolerance && shards.iter().all(Shard::is_synchronised)).then_some(Change::Share(primaries))
}
