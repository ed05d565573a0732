//! Who serves which slots and who replicates whom, for nodes that are about to become a cluster. Pure.
//!
//! Zones take turns in giving primaries, and so do the hosts of each zone, so that primaries are spread evenly.
//! Replicas are placed away from their primary, and away from each other. Without zones, the ranges of slots and the
//! first placement are redis-cli's. Replicas then change places until no exchange of two improves the placement, and
//! then at random, with a fixed seed: the same nodes always get the same plan.

use super::place::Place;
use crate::base::random::Random;
use crate::base::slot::{SLOTS_COUNT, Slot};
use crate::base::sorting::CompactSort;

/// Fewer cannot agree on a failure when one of them is gone.
pub const PRIMARIES_MIN: usize = 3;

/// What a replica beside its primary weighs against two replicas beside each other.
const WITH_PRIMARY: i64 = 10_000;
/// The same for a replica in its primary's zone. One on the same host costs both, so three times as much.
const IN_PRIMARY_ZONE: i64 = WITH_PRIMARY / 2;
/// Random exchanges for each node, when exchanges that better the placement have come to an end.
const RANDOM_EXCHANGES_PER_NODE: usize = 500;
/// One in so many exchanges is made although it is for the worse.
const WORSE_ONE_IN: u64 = 16;
/// After so many exchanges the way begins again at the best placement so far.
const STEPS_FROM_BEST: usize = 64;
const SEED: u64 = 1;

/// Indexes are those of the places that `plan` was given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub primaries: Vec<PlannedPrimary>,
    pub replicas: Vec<PlannedReplica>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlannedPrimary {
    pub node: usize,
    pub first: Slot,
    pub last: Slot,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlannedReplica {
    pub node: usize,
    /// The node that it replicates.
    pub primary: usize,
}

/// How well a plan survives the loss of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Affinity {
    /// No primary shares a host with a replica of its own, nor two replicas of one primary.
    Perfect,
    /// Two replicas of one primary share a host.
    ReplicasTogether,
    /// A replica is on its primary's host.
    WithPrimary,
}

/// A plan for nodes at these places with at least `replicas` replicas for each primary. What the division leaves over
/// become further replicas, so with `replicas` 0 every node is a primary.
///
/// # Panics
/// With fewer nodes than one primary and its replicas, or more primaries than slots.
pub fn plan(places: &[Place], replicas: usize) -> Plan {
    let count = places.len() / (replicas + 1);
    assert!((1..=SLOTS_COUNT).contains(&count), "{count} primaries");
    let order = interleave(places);
    let (primaries, others) = order.split_at(count);
    let ranges = slot_ranges(count);
    let planned = primaries.iter().zip(ranges).map(|(&node, (first, last))| PlannedPrimary { node, first, last });
    Plan { primaries: planned.collect(), replicas: place_replicas(places, primaries, others, replicas) }
}

impl Plan {
    /// How well the plan survives the loss of one of these hosts.
    pub fn affinity(&self, places: &[Place]) -> Affinity {
        match Domains::of_hosts(places, &self.replicas).score() {
            0 => Affinity::Perfect,
            score if score < WITH_PRIMARY => Affinity::ReplicasTogether,
            _ => Affinity::WithPrimary,
        }
    }

    /// Whether a primary and all its replicas are in one zone, although there are several zones.
    pub fn has_shard_in_one_zone(&self, places: &[Place]) -> bool {
        let is_in_one_zone = |primary: &PlannedPrimary| {
            let own = &places[primary.node];
            let mut replicas = self.replicas.iter().filter(|replica| replica.primary == primary.node).peekable();
            replicas.peek().is_some()
                && replicas.all(|replica| places[replica.node].shares_zone(own))
                && places.iter().any(|other| !other.zone.is_empty() && other.zone != own.zone)
        };
        self.primaries.iter().any(is_in_one_zone)
    }
}

/// Divides all slots among so many primaries: with floats of 32 bits and rounding as redis-cli does it, so that a cluster
/// made by either has the same ranges.
fn slot_ranges(count: usize) -> Vec<(Slot, Slot)> {
    let per_primary = SLOTS_COUNT as f32 / count as f32;
    let (mut first, mut cursor) = (0, 0f32);
    let mut ranges = Vec::with_capacity(count);
    for number in 0..count {
        // Every primary behind this one is left a slot, whatever the sum of rounded numbers has come to.
        let latest = SLOTS_COUNT - (count - number);
        let last = match (cursor + per_primary - 1.0).round() {
            _ if number + 1 == count => latest,
            rounded => (rounded as usize).clamp(first, latest),
        };
        ranges.push((slot(first), slot(last)));
        first = last + 1;
        cursor += per_primary;
    }
    ranges
}

fn slot(index: usize) -> Slot {
    Slot::checked(index as i64).expect("ranges end with the last slot")
}

/// The nodes in turns: one of each zone, and within a zone one of each host, in the order in which these come up.
fn interleave(places: &[Place]) -> Vec<usize> {
    let zones = group(0..places.len(), |node| &places[node].zone);
    let zones: Vec<Vec<usize>> =
        zones.into_iter().map(|nodes| in_turns(&group(nodes, |node| &places[node].host))).collect();
    in_turns(&zones)
}

/// The nodes with the same name, in the order in which the names come up.
fn group<'p>(nodes: impl IntoIterator<Item = usize>, name: impl Fn(usize) -> &'p String) -> Vec<Vec<usize>> {
    let mut groups: Vec<Vec<usize>> = Vec::new();
    for node in nodes {
        match groups.iter_mut().find(|group| name(group[0]) == name(node)) {
            Some(group) => group.push(node),
            None => groups.push(vec![node]),
        }
    }
    groups
}

/// The first of each group, then the second of each, and so on.
fn in_turns(groups: &[Vec<usize>]) -> Vec<usize> {
    let rounds = groups.iter().map(Vec::len).max().unwrap_or(0);
    (0..rounds).flat_map(|round| groups.iter().filter_map(move |nodes| nodes.get(round).copied())).collect()
}

/// A first placement that takes for each primary the next of the nodes that are farthest from it, then exchanges.
fn place_replicas(places: &[Place], primaries: &[usize], others: &[usize], replicas: usize) -> Vec<PlannedReplica> {
    let mut free = others.to_vec();
    // Nodes follow the primaries host by host; moved on by one, the first choice is more often right.
    if !free.is_empty() {
        free.rotate_left(1);
    }
    let mut placed = Vec::with_capacity(free.len());
    let mut place = |primary: usize, free: &mut Vec<usize>| {
        if !free.is_empty() {
            let elsewhere = (0..free.len()).min_by_key(|&at| places[free[at]].closeness(&places[primary]));
            placed.push(PlannedReplica { node: free.remove(elsewhere.unwrap_or(0)), primary });
        }
    };
    for &primary in primaries {
        (0..replicas).for_each(|_| place(primary, &mut free));
    }
    primaries.iter().cycle().take(free.len()).for_each(|&primary| place(primary, &mut free));
    let mut placement = Placement::new(places, &placed);
    placement.better();
    placement.replicas
}

/// The hosts, or the zones: groups of nodes that fail together, and how many replicas of each primary are in each.
#[derive(Clone)]
struct Domains {
    /// The number of each node's domain.
    of_node: Vec<usize>,
    domains_count: usize,
    /// At `primary * domains_count + domain`.
    counts: Vec<u32>,
    /// The cost of a replica in the domain of its primary.
    with_primary: i64,
}

impl Domains {
    fn of_hosts(places: &[Place], replicas: &[PlannedReplica]) -> Domains {
        let hosts: Vec<&str> = places.iter().map(|place| place.host.as_str()).collect();
        Domains::new(&hosts, replicas, WITH_PRIMARY)
    }

    /// `None` if no node has a zone. A node without one shares it with no other.
    fn of_zones(places: &[Place], replicas: &[PlannedReplica]) -> Option<Domains> {
        let named = places.iter().enumerate();
        let zones: Vec<_> = named.map(|(node, place)| (&place.zone, place.zone.is_empty().then_some(node))).collect();
        places.iter().any(|place| !place.zone.is_empty()).then(|| Domains::new(&zones, replicas, IN_PRIMARY_ZONE))
    }

    fn new<Name: Ord + Copy>(names: &[Name], replicas: &[PlannedReplica], with_primary: i64) -> Domains {
        let mut distinct = names.to_vec();
        distinct.compact_sort();
        distinct.dedup();
        let of_node: Vec<usize> = names.iter().map(|name| distinct.partition_point(|other| other < name)).collect();
        let mut counts = vec![0; names.len() * distinct.len()];
        for replica in replicas {
            counts[replica.primary * distinct.len() + of_node[replica.node]] += 1;
        }
        Domains { of_node, domains_count: distinct.len(), counts, with_primary }
    }

    /// 0 is perfect; the sum of the costs of each primary's replicas in each domain.
    fn score(&self) -> i64 {
        (0..self.counts.len()).map(|cell| self.cost(cell / self.domains_count, cell % self.domains_count)).sum()
    }

    fn cost(&self, primary: usize, domain: usize) -> i64 {
        match self.counts[primary * self.domains_count + domain] {
            count if self.of_node[primary] == domain => self.with_primary * i64::from(count),
            1 => 0,
            count => i64::from(count),
        }
    }

    /// The sum of the costs that change if two replicas of different primaries exchange these.
    fn cost_around(&self, first: PlannedReplica, second: PlannedReplica) -> i64 {
        let domains = [self.of_node[first.node], self.of_node[second.node]];
        domains.into_iter().map(|domain| self.cost(first.primary, domain) + self.cost(second.primary, domain)).sum()
    }

    fn reassign(&mut self, replica: PlannedReplica, primary: usize) {
        let domain = self.of_node[replica.node];
        self.counts[replica.primary * self.domains_count + domain] -= 1;
        self.counts[primary * self.domains_count + domain] += 1;
    }
}

/// Replicas in their places, with what tells at once how an exchange would change the score.
#[derive(Clone)]
struct Placement {
    nodes_count: usize,
    replicas: Vec<PlannedReplica>,
    /// The hosts, and the zones if there are any.
    levels: Vec<Domains>,
}

impl Placement {
    fn new(places: &[Place], replicas: &[PlannedReplica]) -> Placement {
        let levels = [Some(Domains::of_hosts(places, replicas)), Domains::of_zones(places, replicas)];
        let levels = levels.into_iter().flatten().collect();
        Placement { nodes_count: places.len(), replicas: replicas.to_vec(), levels }
    }

    /// 0 is perfect.
    fn score(&self) -> i64 {
        self.levels.iter().map(Domains::score).sum()
    }

    /// What it costs that the replica is where it is.
    fn cost_of(&self, replica: &PlannedReplica) -> i64 {
        self.levels.iter().map(|level| level.cost(replica.primary, level.of_node[replica.node])).sum()
    }

    fn exchange(&mut self, one: usize, other: usize) {
        let (first, second) = (self.replicas[one], self.replicas[other]);
        for level in &mut self.levels {
            level.reassign(first, second.primary);
            level.reassign(second, first.primary);
        }
        self.replicas[one].primary = second.primary;
        self.replicas[other].primary = first.primary;
    }

    /// By how much the score would change; negative is better.
    fn change(&mut self, one: usize, other: usize) -> i64 {
        let (first, second) = (self.replicas[one], self.replicas[other]);
        let are_together = |level: &Domains| level.of_node[first.node] == level.of_node[second.node];
        if first.primary == second.primary || self.levels.iter().all(are_together) {
            return 0;
        }
        let sum = |placement: &Placement| -> i64 {
            placement.levels.iter().map(|level| level.cost_around(first, second)).sum()
        };
        let before = sum(self);
        self.exchange(one, other);
        let after = sum(self);
        self.exchange(one, other);
        after - before
    }

    /// Lowers the score as far as exchanges of two replicas find the way.
    fn better(&mut self) {
        while let Some((one, other)) = self.best_exchange() {
            self.exchange(one, other);
        }
        if self.levels.iter().any(|level| level.domains_count > 1) {
            self.wander();
        }
    }

    /// Exchanges replicas at random and keeps the best that was seen: a better placement may lie behind several that are
    /// no better, or worse.
    fn wander(&mut self) {
        let mut score = self.score();
        let (mut best, mut best_score) = (self.clone(), score);
        let mut random = Random::new(SEED);
        for step in 0..RANDOM_EXCHANGES_PER_NODE * self.nodes_count {
            let all = 0..self.replicas.len();
            let wrong: Vec<usize> = all.filter(|&index| self.cost_of(&self.replicas[index]) > 0).collect();
            if wrong.is_empty() {
                break;
            }
            let one = wrong[random.below(wrong.len() as u64) as usize];
            let other = random.below(self.replicas.len() as u64) as usize;
            let change = self.change(one, other);
            if change <= 0 || random.below(WORSE_ONE_IN) == 0 {
                self.exchange(one, other);
                score += change;
            }
            if score < best_score {
                (best, best_score) = (self.clone(), score);
            } else if step % STEPS_FROM_BEST == STEPS_FROM_BEST - 1 {
                (*self, score) = (best.clone(), best_score);
            }
        }
        assert!(score == self.score() && best_score == best.score(), "changes of the score add up");
        *self = best;
    }

    /// The exchange that lowers the score most.
    fn best_exchange(&mut self) -> Option<(usize, usize)> {
        let mut best = (0, None);
        for one in 0..self.replicas.len() {
            if self.cost_of(&self.replicas[one]) == 0 {
                continue;
            }
            for other in 0..self.replicas.len() {
                let change = self.change(one, other);
                if change < best.0 {
                    best = (change, Some((one, other)));
                }
            }
        }
        best.1
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// What the last slots of so many primaries add up to as digits of base 31, from a build of redis-cli's lines.
    const DIGESTS: &[(usize, u64)] =
        &[(100, 17266755938443165376), (333, 13290806274252328440), (1000, 17804241933911355649)];

    /// One node for each letter, on the host with that letter.
    fn hosts(letters: &str) -> Vec<Place> {
        letters.chars().map(|letter| Place { zone: String::new(), host: letter.to_string() }).collect()
    }

    /// One node for each word, such as `a1`: in the zone `a`, on the host `1`.
    fn places(words: &str) -> Vec<Place> {
        words.split(' ').map(|word| Place { zone: word[..1].to_owned(), host: word[1..].to_owned() }).collect()
    }

    #[test]
    fn primaries_are_spread_over_zones_and_replicas_are_in_another() {
        for (words, replicas, zones) in [
            ("a1 a2 b3 b4 c5 c6", 1, "abc"),
            ("a1 a2 a3 b4 b5 b6", 1, "aba"),
            ("a1 a2 a3 b4 b5 c6", 1, "abc"),
            ("a1 a1 b1 b1 c1 c1", 1, "abc"),
            ("a1 a2 a3 b4 b5 b6 c7 c8 c9", 2, "abc"),
        ] {
            let places = places(words);
            let plan = plan(&places, replicas);
            let of_primaries: String = plan.primaries.iter().map(|one| places[one.node].zone.as_str()).collect();
            assert_eq!(of_primaries, zones, "{words}");
            assert!(plan.replicas.iter().all(|one| places[one.node].zone != places[one.primary].zone), "{words}");
            assert!(!plan.has_shard_in_one_zone(&places), "{words}");
        }
    }

    #[test]
    fn a_replica_that_must_share_the_zone_is_on_another_host() {
        let uneven = places("a1 a1 a1 a2 b3 c4");
        let plan = plan(&uneven, 1);
        assert_eq!((plan.affinity(&uneven), plan.has_shard_in_one_zone(&uneven)), (Affinity::Perfect, true));
        let one_zone = places("a1 a1 a2 a2 a3 a3");
        assert!(!super::plan(&one_zone, 1).has_shard_in_one_zone(&one_zone));
    }

    /// `0<4 1<5`: who replicates whom.
    fn shown(plan: &Plan) -> String {
        let pairs: Vec<String> = plan.replicas.iter().map(|r| format!("{}<{}", r.primary, r.node)).collect();
        pairs.join(" ")
    }

    #[test]
    fn ranges_are_those_of_redis_cli() {
        // From a build of its lines too.
        let cases: &[&[(u16, u16)]] = &[
            &[(0, 16383)],
            &[(0, 5460), (5461, 10922), (10923, 16383)],
            &[(0, 3276), (3277, 6553), (6554, 9829), (9830, 13106), (13107, 16383)],
            &[(0, 2340), (2341, 4680), (4681, 7021), (7022, 9361), (9362, 11702), (11703, 14042), (14043, 16383)],
        ];
        for expected in cases {
            let ranges = slot_ranges(expected.len());
            let ranges: Vec<(u16, u16)> = ranges.into_iter().map(|(first, last)| (first.get(), last.get())).collect();
            assert_eq!(ranges, *expected);
        }
        for (count, digest) in DIGESTS {
            let ranges = slot_ranges(*count);
            let sum =
                ranges.iter().fold(0u64, |sum, (_, last)| sum.wrapping_mul(31).wrapping_add(u64::from(last.get())));
            assert_eq!(sum, *digest, "{count}");
        }
    }

    #[test]
    fn one_host_gets_the_placement_that_redis_cli_begins_with() {
        let hosts = hosts("aaaaaa");
        let plan = plan(&hosts, 1);
        assert_eq!(plan.primaries.iter().map(|primary| primary.node).collect::<Vec<_>>(), [0, 1, 2]);
        assert_eq!(shown(&plan), "0<4 1<5 2<3");
        assert_eq!(plan.affinity(&hosts), Affinity::WithPrimary);
    }

    #[test]
    fn hosts_take_turns_and_replicas_keep_away_from_their_primary() {
        for (letters, replicas, affinity) in [
            ("abcabc", 1, Affinity::Perfect),
            ("aabbcc", 1, Affinity::Perfect),
            ("ababab", 1, Affinity::Perfect),
            ("aaabbbccc", 2, Affinity::Perfect),
            ("aaabbb", 1, Affinity::Perfect),
            ("ababababa", 2, Affinity::WithPrimary),
            ("aaaaaabbbccc", 3, Affinity::ReplicasTogether),
            ("abcd", 0, Affinity::Perfect),
        ] {
            let hosts = hosts(letters);
            let plan = plan(&hosts, replicas);
            assert_eq!(plan.affinity(&hosts), affinity, "{letters}: {}", shown(&plan));
        }
        let spread = plan(&hosts("aaabbbccc"), 2);
        assert_eq!(spread.primaries.iter().map(|primary| primary.node).collect::<Vec<_>>(), [0, 3, 6]);
    }

    #[test]
    fn what_the_division_leaves_over_become_replicas() {
        let plan = plan(&hosts("aaaaaaaa"), 1);
        assert_eq!((plan.primaries.len(), plan.replicas.len()), (4, 4));
        let plan = super::plan(&hosts("aaaaaaaaaaa"), 2);
        let of = |node| plan.replicas.iter().filter(|replica| replica.primary == node).count();
        assert_eq!([of(0), of(1), of(2)], [3, 3, 2]);
    }

    /// The lowest score that any placement of these replicas has, with as many for each primary.
    fn lowest(placement: &mut Placement, from: usize) -> i64 {
        let mut best = placement.score();
        for other in from + 1..placement.replicas.len() {
            placement.exchange(from, other);
            best = best.min(lowest(placement, from + 1));
            placement.exchange(from, other);
        }
        if from + 1 < placement.replicas.len() { best.min(lowest(placement, from + 1)) } else { best }
    }

    #[test]
    fn a_better_placement_is_found_behind_a_worse_one() {
        let hosts = hosts("babbaaacc");
        let mut placement = Placement::new(&hosts, &plan(&hosts, 2).replicas);
        assert_eq!((placement.score(), lowest(&mut placement, 0)), (2, 2));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(crate::base::assertions::repetitions(256)))]

        #[test]
        fn every_slot_has_one_primary_and_every_node_one_role(count in 1usize..2000) {
            let ranges = slot_ranges(count);
            prop_assert_eq!(ranges.len(), count);
            prop_assert_eq!((ranges[0].0.get(), ranges[count - 1].1.get()), (0, 16383));
            prop_assert!(ranges.iter().all(|(first, last)| first <= last));
            prop_assert!(ranges.windows(2).all(|pair| pair[0].1.get() + 1 == pair[1].0.get()));
        }

        #[test]
        fn every_node_has_one_role(letters in "[a-e]{3,60}", replicas in 0usize..4) {
            let hosts = hosts(&letters);
            prop_assume!(hosts.len() > replicas);
            let plan = plan(&hosts, replicas);
            let primaries: Vec<usize> = plan.primaries.iter().map(|primary| primary.node).collect();
            let mut nodes: Vec<usize> = primaries.iter().copied().chain(plan.replicas.iter().map(|replica| replica.node)).collect();
            nodes.sort_unstable();
            prop_assert!(nodes.into_iter().eq(0..hosts.len()));
            for &primary in &primaries {
                prop_assert!(plan.replicas.iter().filter(|replica| replica.primary == primary).count() >= replicas);
            }
            prop_assert!(plan.replicas.iter().all(|replica| primaries.contains(&replica.primary)));
        }

        #[test]
        fn no_other_placement_of_few_nodes_is_better(letters in "[a-c]{6,10}", replicas in 1usize..3) {
            let hosts = hosts(&letters);
            let plan = plan(&hosts, replicas);
            let mut placement = Placement::new(&hosts, &plan.replicas);
            let score = placement.score();
            prop_assert_eq!(score, lowest(&mut placement, 0), "{}: {}", letters, shown(&plan));
        }
    }
}
