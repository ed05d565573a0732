//! A slot moves key by key while its first owner hears nothing. That node then claims it with a newer epoch.
//!
//! Meanwhile the slot stays, is on its way to a further node, or has arrived there. The first owner may die at any
//! moment and return much later. Whichever node has the keys must keep them.

use slotcore::base::slot::Slot;
use slotcore::cluster::machine::SetSlot;
use slotcore::cluster::node::NodeIndex;

use crate::chaos::{self, Plan};
use crate::claims::for_seeds;
use crate::world::{Weather, World};

const PLAN: Plan = Plan { primaries: 4, replicas_each: 0, node_timeout_ms: 1000, suffers_ms: 0 };
const FIRST_OWNER: usize = 0;
const SLOT: Slot = Slot::new(0);

struct Story {
    world: World,
    /// The node that has the keys of the slot.
    holder: usize,
}

impl Story {
    /// Lets up to `limit_ms` pass.
    fn wait(&mut self, limit_ms: u64) {
        let pause_ms = self.world.random.below(limit_ms + 1);
        self.world.run(pause_ms);
        for (node, slots) in std::mem::take(&mut self.world.dropped) {
            assert!(node != self.holder || !slots.contains(SLOT), "node {node} deletes the only copy of the keys");
        }
    }

    fn set_slot(&mut self, node: usize, form: SetSlot) {
        let has_keys = node == self.holder;
        self.world.step_with(node, |machine, now| {
            machine.begin_order();
            machine.set_slot(now, SLOT, form, has_keys).unwrap_or_else(|why| panic!("node {node}, {form:?}: {why:?}"));
        });
        self.wait(5);
    }

    fn begin_move(&mut self, target: usize) {
        self.set_slot(target, SetSlot::Importing(self.world.id(self.holder)));
        self.set_slot(self.holder, SetSlot::Migrating(self.world.id(target)));
    }

    /// Only the target is told, as when the tool is interrupted.
    fn end_move(&mut self, target: usize) {
        self.holder = target;
        self.set_slot(target, SetSlot::Node(self.world.id(target)));
    }
}

fn live(seed: u64) {
    let mut world = World::new(seed, PLAN.nodes_count(), PLAN.node_timeout_ms);
    chaos::found(&mut world, &PLAN);
    world.run(2_000);
    world.checks.had_takeover = true;
    world.weather = Weather { delay_max_ms: 1 + world.random.below(10), ..world.weather };
    world.cut.extend((1..PLAN.primaries).map(|node| (node, FIRST_OWNER)));
    let [moves_count, is_leaving, is_cancelled, is_heard, dies] = [(); 5].map(|()| world.random.below(2) as usize);
    let mut story = Story { world, holder: FIRST_OWNER };
    for target in 1..=1 + moves_count {
        story.begin_move(target);
        story.end_move(target);
        story.wait(30);
    }
    if is_leaving == 1 {
        story.begin_move(3);
    }
    if is_heard == 0 {
        story.world.cut.extend((1..PLAN.primaries).map(|node| (FIRST_OWNER, node)));
    }
    story.world.step_with(FIRST_OWNER, |machine, _| machine.reclaim_slots());
    story.wait(20);
    if dies == 1 {
        story.world.kill(FIRST_OWNER);
    }
    if is_leaving == 1 && is_cancelled == 1 {
        [story.holder, 3].into_iter().for_each(|node| story.set_slot(node, SetSlot::Stable));
    }
    story.wait(4 * PLAN.node_timeout_ms);
    story.world.cut.clear();
    if dies == 1 {
        story.world.start(FIRST_OWNER);
    }
    story.world.run(4 * PLAN.node_timeout_ms);
    story.wait(0);
    let Story { world, holder } = &story;
    assert_eq!(world.state(*holder).owner(SLOT), Some(NodeIndex::MYSELF), "{}", chaos::portrait(world));
    let state = world.state(FIRST_OWNER);
    assert_eq!(state.owner(SLOT), state.find(&world.id(*holder)), "{}", chaos::portrait(world));
}

#[test]
fn an_owner_that_has_not_heard_of_a_move_never_takes_the_slot_back() {
    for_seeds(100, "stale_claims", live);
}
