use super::*;
use crate::base::random::Random;

const FILL: Rules = Rules { replicas: 1, may_resize: false, may_swap: false };
const RESIZE: Rules = Rules { replicas: 1, may_resize: true, may_swap: true };
/// Slots that one `Change::Share` moves in the model, so that plans meet half finished moves.
const SLOTS_PER_ROUND: usize = 3000;

fn id(number: usize) -> HexId {
    HexId::parse(format!("{number:04x}{}", "0".repeat(36)).as_bytes()).unwrap()
}

/// An empty primary on a host of its own.
fn idle(number: usize) -> Node {
    Node {
        id: id(number),
        place: Place { zone: String::new(), host: format!("host-{number}") },
        primary: None,
        slots_count: 0,
        is_synchronised: false,
        is_leaving: false,
        is_movable: true,
    }
}

/// Nodes 0 to `shards - 1` are primaries, the others their replicas in turn.
fn cluster(shards: usize, nodes_count: usize) -> Vec<Node> {
    let node = |number: usize| match number {
        _ if number < shards => Node { slots_count: (SLOTS_COUNT + number) / shards, ..idle(number) },
        _ => Node { primary: Some(id(number % shards)), is_synchronised: true, ..idle(number) },
    };
    (0..nodes_count).map(node).collect()
}

fn replicate(node: usize, primary: usize) -> Change {
    Change::Replicate { node: id(node), primary: id(primary) }
}

fn find(nodes: &mut [Node], id: HexId) -> &mut Node {
    nodes.iter_mut().find(|node| node.id == id).unwrap()
}

/// Lets `old` and its replicas follow `new`, as nodes do by themselves.
fn follow(nodes: &mut [Node], old: HexId, new: HexId, keeps_data: bool) {
    for node in nodes.iter_mut().filter(|node| node.id != new && node.primary.unwrap_or(node.id) == old) {
        assert!(keeps_data || !node.is_leaving, "a leaving node copies a primary: {node:?}");
        node.is_synchronised = keeps_data && (node.is_synchronised || node.id == old);
        node.primary = Some(new);
    }
}

/// Applies a change as a cluster would, and fails if a cluster would refuse it or lose data.
fn apply(nodes: &mut Vec<Node>, change: &Change) {
    match *change {
        Change::Replicate { node, primary } => {
            assert_eq!(find(nodes, primary).primary, None, "{change:?}");
            let node = find(nodes, node);
            assert!(node.slots_count == 0 && node.is_movable && !node.is_leaving, "{change:?}");
            (node.primary, node.is_synchronised) = (Some(primary), false);
            let id = node.id;
            follow(nodes, id, primary, false);
        }
        Change::Detach(node) => find(nodes, node).primary = None,
        Change::Promote(heir) => {
            assert!(find(nodes, heir).is_synchronised, "{change:?}");
            let old = find(nodes, heir).primary.take().unwrap();
            find(nodes, heir).slots_count = std::mem::take(&mut find(nodes, old).slots_count);
            follow(nodes, old, heir, true);
        }
        Change::Remove(node) => {
            assert!(find(nodes, node).is_leaving && find(nodes, node).slots_count == 0, "{change:?}");
            let other = nodes.iter().find(|other| other.slots_count > 0).unwrap().id;
            nodes.retain(|other| other.id != node);
            follow(nodes, node, other, false);
        }
        Change::Share(ref primaries) => {
            for _ in 0..SLOTS_PER_ROUND {
                let rank = |node: &&Node| (!primaries.contains(&node.id), node.slots_count);
                let from = nodes.iter().filter(|node| node.slots_count > 0).max_by_key(rank).unwrap().clone();
                let to = nodes.iter().min_by_key(rank).unwrap().clone();
                assert_eq!(to.primary, None, "{change:?}");
                if primaries.contains(&from.id) && from.slots_count <= to.slots_count + 1 {
                    break;
                }
                find(nodes, from.id).slots_count -= 1;
                find(nodes, to.id).slots_count += 1;
            }
        }
    }
}

/// Plans and applies until nothing is left to do, and returns all changes. With `random`, some changes fail.
fn settle(nodes: &mut Vec<Node>, rules: Rules, mut random: Option<&mut Random>) -> Vec<Change> {
    let mut all = Vec::new();
    for _ in 0..300 {
        let changes = plan(nodes, rules);
        let waiting: Vec<usize> = (0..nodes.len())
            .filter(|index| nodes[*index].primary.is_some() && !nodes[*index].is_synchronised)
            .collect();
        if changes.is_empty() && waiting.is_empty() {
            return all;
        }
        let mut succeeds = || random.as_mut().is_none_or(|random| random.below(3) > 0);
        waiting.into_iter().for_each(|index| nodes[index].is_synchronised = succeeds());
        for change in changes.into_iter().take_while(|_| succeeds()) {
            apply(nodes, &change);
            all.push(change);
        }
    }
    panic!("the plans do not end: {:?}\n{nodes:#?}", &all[all.len().saturating_sub(6)..]);
}

/// The number of nodes in each shard that serves slots, ascending.
fn shard_sizes(nodes: &[Node]) -> Vec<usize> {
    let size = |primary: &Node| nodes.iter().filter(|node| node.primary.unwrap_or(node.id) == primary.id).count();
    let mut sizes: Vec<usize> = nodes.iter().filter(|node| node.slots_count > 0).map(size).collect();
    sizes.sort_unstable();
    sizes
}

fn count_replicas_where(nodes: &[Node], is_near: impl Fn(&Place, &Place) -> bool) -> usize {
    let is_beside =
        |replica: &Node, node: &Node| replica.primary == Some(node.id) && is_near(&replica.place, &node.place);
    nodes.iter().filter(|replica| nodes.iter().any(|node| is_beside(replica, node))).count()
}

#[test]
fn free_nodes_fill_vacancies_and_nothing_else_without_resizing() {
    let mut nodes = cluster(3, 3);
    nodes.extend((3..9).map(idle));
    assert_eq!(settle(&mut nodes, FILL, None), [replicate(3, 0), replicate(4, 1), replicate(5, 2)]);
    let mut crowded = cluster(3, 6);
    crowded[5].primary = Some(id(0));
    assert_eq!(plan(&crowded, FILL), [replicate(5, 2)]);
    crowded[5].is_movable = false;
    assert_eq!(plan(&crowded, FILL), [replicate(3, 2)]);
}

#[test]
fn a_replica_of_a_failed_primary_stays_with_it() {
    let mut nodes = cluster(3, 5);
    nodes.remove(0);
    assert_eq!(plan(&nodes, FILL), []);
    assert_eq!(plan(&nodes, RESIZE), []);
}

#[test]
fn replicas_avoid_the_host_and_the_zone_of_their_primary() {
    let mut nodes = cluster(3, 3);
    nodes.extend((3..6).map(idle));
    // Choosing for one shard after the other would leave the last replica beside its primary.
    nodes.iter_mut().zip(["a", "b", "c", "a", "b", "c"]).for_each(|(node, zone)| node.place.zone = zone.to_owned());
    settle(&mut nodes, FILL, None);
    assert_eq!(count_replicas_where(&nodes, |one, other| one.zone == other.zone), 0);
}

#[test]
fn working_replicas_change_places_only_when_that_is_allowed() {
    let mut nodes = cluster(3, 6);
    nodes[3].place = nodes[0].place.clone();
    assert_eq!(plan(&nodes, Rules { may_swap: false, ..RESIZE }), []);
    assert_eq!(settle(&mut nodes, RESIZE, None), [replicate(4, 0), replicate(3, 1)]);
}

#[test]
fn a_new_shard_gets_its_replica_before_its_slots() {
    let mut nodes = cluster(3, 6);
    nodes.push(idle(6));
    assert_eq!(plan(&nodes, RESIZE), []);
    nodes.push(idle(7));
    assert_eq!(plan(&nodes, RESIZE), [replicate(7, 6)]);
    nodes[7].primary = Some(id(6));
    assert_eq!(plan(&nodes, RESIZE), []);
    nodes[7].is_synchronised = true;
    assert_eq!(plan(&nodes, RESIZE), [Change::Share([0, 1, 2, 6].map(id).to_vec())]);
}

#[test]
fn a_shard_that_leaves_as_a_whole_only_gives_away_its_slots() {
    let mut nodes = cluster(4, 8);
    (nodes[1].is_leaving, nodes[5].is_leaving) = (true, true);
    let mut changes = settle(&mut nodes, RESIZE, None);
    changes.dedup();
    assert_eq!(changes, [Change::Share([0, 2, 3].map(id).to_vec()), Change::Remove(id(5)), Change::Remove(id(1))]);
}

#[test]
fn a_leaving_replica_waits_until_its_successor_is_synchronised() {
    let mut nodes = cluster(3, 7);
    (nodes[3].is_leaving, nodes[6].is_synchronised) = (true, false);
    assert_eq!(plan(&nodes, RESIZE), []);
    nodes[6].is_synchronised = true;
    assert_eq!(plan(&nodes, RESIZE), [Change::Remove(id(3))]);
}

#[test]
fn three_nodes_must_stay() {
    let mut nodes = cluster(3, 6);
    nodes[2..].iter_mut().for_each(|node| node.is_leaving = true);
    assert_eq!(check_remaining(nodes.iter()), Err(TooFewNodes { staying: 2, needed: 3 }));
    assert_eq!(plan(&nodes, RESIZE), []);
}

#[test]
fn any_sequence_of_sizes_ends_in_complete_and_even_shards() {
    for seed in 0..u64::from(crate::base::assertions::repetitions(60)) {
        eprintln!("seed {seed}");
        let mut random = Random::new(seed);
        let mut below = |end: usize| usize::try_from(random.below(end as u64)).unwrap();
        let (replicas, hosts) = (below(3), 1 + below(8));
        let rules = Rules { replicas, ..RESIZE };
        let mut nodes = cluster(3, 3);
        let mut faults = Random::new(seed);
        for round in 1..=4 {
            let size = 3 + below(10);
            while nodes.iter().filter(|node| !node.is_leaving).count() > size {
                let index = below(nodes.len());
                nodes[index].is_leaving = true;
            }
            for number in nodes.len()..size {
                let host = below(hosts);
                let place = Place { zone: (host % 3).to_string(), host: host.to_string() };
                nodes.push(Node { place, ..idle(below(200) * 256 + round * 16 + number) });
            }
            settle(&mut nodes, rules, Some(&mut faults));
            let sizes = shard_sizes(&nodes);
            assert_eq!((nodes.len(), sizes.len()), (size, 3.max(size / (replicas + 1))), "{nodes:#?}");
            assert!(sizes[0] >= (size / sizes.len()).min(replicas + 1), "{sizes:?}");
            let share = SLOTS_COUNT / sizes.len();
            assert!(nodes.iter().all(|node| node.slots_count == 0 || node.slots_count.abs_diff(share) <= share / 50));
        }
    }
}
