//! The bus alone, with more nodes than `tests/clusters` can run: what they send each other, and how soon they agree.

use slotcore::base::hex::HexId;
use slotcore::base::slot::{SLOTS_COUNT, Slot};
use slotcore::cluster::state::Health;

use crate::number_from_env;
use crate::world::{World, ip};

const NODE_TIMEOUT_MS: u64 = 15_000;
/// Each node opens all its links with its first tick.
const LINKS_OPEN_MS: u64 = 150;
/// Nodes wait two seconds before they serve.
const START_MS: u64 = 2850;
const LIMIT_MS: u64 = 120_000;

/// Starts primaries with one replica each, from the nodes.conf of a formed cluster. Forming it would take far longer.
fn start_cluster(primaries_count: usize) -> World {
    let mut world = World::new(1, 2 * primaries_count, NODE_TIMEOUT_MS);
    let ids: Vec<HexId> = world.up().map(|node| world.id(node)).collect();
    let line = |node: usize, own: usize| {
        let (shard, myself) = (node % primaries_count, if node == own { "myself," } else { "" });
        let [first, next] = [shard, shard + 1].map(|shard| shard * SLOTS_COUNT / primaries_count);
        let role = match node == shard {
            true => format!("master - 0 0 {} connected {first}-{}", shard + 1, next - 1),
            false => format!("slave {} 0 0 {} connected", ids[shard], shard + 1),
        };
        format!("{} {}:7000@17000,,shard-id={} {myself}{role}\n", ids[node], ip(node), ids[shard])
    };
    for own in 0..ids.len() {
        let lines: String = (0..ids.len()).map(|node| line(node, own)).collect();
        world.kill(own);
        world.nodes[own].disk = Some(format!("{lines}vars currentEpoch {primaries_count} lastVoteEpoch 0\n"));
        world.start(own);
    }
    world
}

#[test]
#[ignore = "some minutes; prints figures"]
fn a_thousand_nodes() {
    let nodes_count = number_from_env("SLOTCORE_SIM_NODES").unwrap_or(1000);
    let primaries_count = nodes_count as usize / 2;
    let mut world = start_cluster(primaries_count);
    world.plain_pongs = Some(Default::default());
    world.run(LINKS_OPEN_MS);
    world.plain_pongs = None;
    world.run(START_MS);
    assert!(world.up().all(|node| world.state(node).health() == Health::Ok));

    // Until the node timeout, the others only try to connect to the killed node. So they send what idle nodes send.
    let (replica, before) = (Some(world.id(primaries_count)), world.traffic);
    world.kill(0);
    world.run(NODE_TIMEOUT_MS);
    let rate = |count: u64| count * 1000 / NODE_TIMEOUT_MS / nodes_count;
    let (packets, bytes) = (rate(world.traffic.packets - before.packets), rate(world.traffic.bytes - before.bytes));
    println!("Each of {nodes_count} idle nodes sends {packets} packets and {bytes} bytes a second");

    let all_know = |world: &World| {
        let mut states = world.up().map(|node| world.state(node));
        states.all(|state| state.owner(Slot::new(0)).map(|owner| state.node(owner).id) == replica)
    };
    let took_ms = NODE_TIMEOUT_MS + world.run_until(LIMIT_MS, all_know).expect("all nodes learn of the new primary");
    println!("All know the new primary {took_ms} ms after the old one was killed");
}
