//! Slots that change their core or their node.

use super::compare::assert_same;
use super::diary::Diary;
use super::load::Written;
use super::stage::{LIMIT, Node, Stage, reply};
use crate::cluster::moving::slot_of;
use crate::replication::compare::{Entries, Sameness, entries, expire_all};
use crate::support::random::Random;
use crate::support::{holds_within, server};

const HOPS_MAX: u64 = 10;

/// Gives random slots with keys to random cores.
pub fn hop(node: &Node, random: &mut Random, note: &dyn Fn(&str)) {
    note("slots hop");
    let client = &mut node.server.connect();
    for _ in 0..1 + random.below(HOPS_MAX) {
        let keys = client.line("RANDOMKEY");
        if keys.is_error() || keys.is_nil() {
            return;
        }
        let slot = reply(&node.server, &format!("CLUSTER KEYSLOT \"{}\"", keys.value.bytes().escape_ascii())).integer();
        client.line(&format!("DEBUG SLOT-CORE {slot} {}", random.below(server::cores())));
    }
}

/// Has the slot of a tag go from one node to the other, or back.
pub fn begin(stage: &Stage, tag: usize, from: usize, note: &dyn Fn(String)) {
    let slot = slot_of(stage.plan.tags[tag].trim_matches(['{', '}']));
    for (from, to) in [(from, 1 - from), (1 - from, from)] {
        let line = format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {}", stage.nodes[to].id());
        let said = stage.nodes[from].ask(&line);
        note(format!("node {from}: slot {slot} goes to node {to}: {said}"));
        if said == "+OK" {
            return;
        }
    }
}

/// Moves a slot while nobody writes: all keys are the same afterwards.
pub fn compare_receiver(stage: &Stage, random: &mut Random, diary: &Diary) {
    let before = all(stage);
    let tag = random.index(stage.plan.tags.len());
    begin(stage, tag, 0, &|line| diary.note(line));
    stage.wait_until_calm();
    let slot = slot_of(stage.plan.tags[tag].trim_matches(['{', '}']));
    let count = |node: &Node| node.ask(&format!("CLUSTER COUNTKEYSINSLOT {slot}"));
    let is_gone = || stage.nodes.iter().filter(|node| count(node) != ":0").count() <= 1;
    assert!(holds_within(LIMIT, is_gone), "slot {slot} is on both nodes");
    assert_same("before and after a move", &before, &all(stage), &Written::default(), diary);
}

/// The keys of all nodes.
fn all(stage: &Stage) -> Entries {
    let of = |node: &Node| {
        expire_all(&node.server);
        entries(&node.server, Sameness::Values)
    };
    stage.nodes.iter().flat_map(of).collect()
}
