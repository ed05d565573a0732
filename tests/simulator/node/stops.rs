//! No core stops for a request that does not concern it.
//!
//! Each test holds one core, as a slow command would, and lets no time pass. So whatever is answered has not waited for
//! that core, not even until a timeout.

use std::time::Duration;

use slotcore::runtime::simulation::ClientId;

use super::scaling::info;
use super::script::TestNode;

const CORES_COUNT: usize = 4;

/// Requests, and the last reply. `$a` and `$b` stand for the hash tags of two cores.
type Case = (&'static str, &'static str);

/// What each case finds.
const DATA: &str = "SET $as 1\nSET $bs 2\nRPUSH $al x\nSADD $ae x y\nSADD $be y z";

/// Each owner can run its part of these without the other.
const INDEPENDENT_PARTS: &[Case] = &[
    ("MGET $as $bs", "['1', '2']"),
    ("MSET $as 3 $bs 4", "+OK"),
    ("DEL $as $bs", ":2"),
    ("UNLINK $as $bs", ":2"),
    ("EXISTS $as $bs", ":2"),
    ("TOUCH $as $bs", ":2"),
    ("MULTI\nINCR $as\nINCR $bs\nEXEC", "[:2, :3]"),
    ("MULTI\nINCR $as\nGET $bs\nPUBLISH $anews x\nEXEC", "[:2, '2', :1]"),
    ("INCR $bs\nPUBLISH $anews x\nINCR $as\nPUBLISH $bnews y", ":1"),
];

/// These need the keys of both owners in one place.
const LINKED_PARTS: &[Case] = &[
    ("RENAME $as $bs", "+OK"),
    ("LMOVE $al $bl LEFT RIGHT", "'x'"),
    ("SINTER $ae $be", "['y']"),
    ("SUNIONSTORE $be $ae $be", ":3"),
    ("SDIFFSTORE $ae $ae $be", ":1"),
    ("SMOVE $ae $be x", ":1"),
    ("WATCH $as\nMULTI\nINCR $bs\nEXEC", "[:3]"),
    ("WATCH $as $bs\nMULTI\nINCR $as\nINCR $bs\nEXEC", "[:2, :3]"),
    ("EVAL \"return redis.call('INCRBY', KEYS[2], redis.call('GET', KEYS[1]))\" 2 $as $bs", ":3"),
];

/// The roles of the four cores.
#[derive(Clone, Copy, Debug)]
struct Cores {
    client: usize,
    owners: [usize; 2],
    bystander: usize,
}

/// Core 0 has each role once. The client is on a core of its own, or on an owner.
const PLACEMENTS: [Cores; 6] = [
    Cores { client: 0, owners: [1, 2], bystander: 3 },
    Cores { client: 1, owners: [0, 2], bystander: 3 },
    Cores { client: 1, owners: [2, 0], bystander: 3 },
    Cores { client: 1, owners: [2, 3], bystander: 0 },
    Cores { client: 1, owners: [1, 2], bystander: 0 },
    Cores { client: 2, owners: [1, 2], bystander: 3 },
];

/// A standalone node with `DATA` and a subscriber of the channels.
struct Scene {
    node: TestNode,
    cores: Cores,
    client: ClientId,
    /// One more client on each core.
    others: [ClientId; CORES_COUNT],
}

impl Scene {
    fn new(cores: Cores) -> Scene {
        let mut node = TestNode::new(CORES_COUNT, "cluster-enabled no");
        let client = node.client(cores.client);
        let subscriber = node.client(cores.client);
        let others = std::array::from_fn(|core| node.client(core));
        let mut scene = Scene { node, cores, client, others };
        assert_eq!(scene.answer(client, DATA).as_deref(), Some(":2"));
        assert!(scene.answer(subscriber, "SUBSCRIBE $anews\nSUBSCRIBE $bnews").is_some());
        scene
    }

    /// Sends requests, and runs the cores that are not held until they sleep. Returns the last reply, if all have come.
    fn answer(&mut self, client: ClientId, requests: &str) -> Option<String> {
        let [first, second] = self.cores.owners.map(|core| format!("{{{}}}", self.node.key(core, "k")));
        self.node.send(client, &requests.replace("$a", &first).replace("$b", &second));
        self.node.settle();
        self.node.frames(client).into_iter().nth(requests.lines().count() - 1)
    }

    /// Whether a core serves a key of its own, which no case uses.
    fn serves(&mut self, core: usize) -> bool {
        let request = format!("INCR {}", self.node.key(core, "other"));
        self.answer(self.others[core], &request).is_some()
    }

    /// How often all cores have stopped, by INFO.
    fn stops_count(&mut self) -> u64 {
        info(&mut self.node, self.others[0], "all_keys_stops")[0]
    }
}

/// Runs each case in each placement, and reports all cases that fail, each with its first fault.
fn check(cases: &[Case], run: impl Fn(&mut Scene, Case) -> Result<(), String>) {
    let fault = |case: &Case| {
        PLACEMENTS.into_iter().find_map(|cores| {
            let fault = run(&mut Scene::new(cores), *case).err()?;
            Some(format!("{}: {fault}, with {cores:?}", case.0.replace('\n', "; ")))
        })
    };
    let faults: Vec<String> = cases.iter().filter_map(fault).collect();
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

fn is_not_counted_as_a_stop(scene: &mut Scene, (requests, reply): Case) -> Result<(), String> {
    let stops_count = scene.stops_count();
    assert_eq!(scene.answer(scene.client, requests).as_deref(), Some(reply), "{requests}");
    if scene.stops_count() == stops_count { Ok(()) } else { Err("all_keys_stops has grown".to_owned()) }
}

fn needs_no_bystander(scene: &mut Scene, (requests, reply): Case) -> Result<(), String> {
    scene.node.hold(scene.cores.bystander);
    let answer = scene.answer(scene.client, requests).ok_or("it waits for the bystander")?;
    assert_eq!(answer, reply, "{requests}");
    Ok(())
}

/// While the requests wait for one owner, all other cores serve other keys. `check_more` runs then too.
fn with_a_slow_owner(
    scene: &mut Scene,
    (requests, reply): Case,
    check_more: fn(&mut Scene) -> Result<(), String>,
) -> Result<(), String> {
    let slow = scene.cores.owners[1];
    scene.node.hold(slow);
    assert_eq!(scene.answer(scene.client, requests), None, "{requests} needs core {slow}");
    if let Some(core) = (0..CORES_COUNT).find(|core| *core != slow && !scene.serves(*core)) {
        return Err(format!("core {core} has stopped for it"));
    }
    check_more(scene)?;
    scene.node.release(slow);
    scene.node.settle();
    assert_eq!(scene.node.frames(scene.client).last().map(String::as_str), Some(reply), "{requests}");
    Ok(())
}

#[test]
fn info_counts_no_stop_for_independent_parts() {
    check(INDEPENDENT_PARTS, is_not_counted_as_a_stop);
}

#[test]
fn independent_parts_need_only_their_owners() {
    check(INDEPENDENT_PARTS, needs_no_bystander);
}

#[test]
fn independent_parts_stop_no_core_and_hold_no_key_while_an_owner_is_slow() {
    let serves_its_key = |scene: &mut Scene| {
        let reader = scene.others[scene.cores.owners[0]];
        scene.answer(reader, "GET $as").map(drop).ok_or("its key on the other owner is held".to_owned())
    };
    check(INDEPENDENT_PARTS, |scene, case| with_a_slow_owner(scene, case, serves_its_key));
}

#[test]
fn info_counts_no_stop_for_linked_parts() {
    check(LINKED_PARTS, is_not_counted_as_a_stop);
}

#[test]
fn linked_parts_need_only_their_owners() {
    check(LINKED_PARTS, needs_no_bystander);
}

#[test]
fn a_slow_owner_holds_up_the_other_owner_once_and_briefly() {
    check(LINKED_PARTS, |scene, (requests, reply)| {
        let [other, slow] = scene.cores.owners;
        scene.node.hold(slow);
        assert_eq!(scene.answer(scene.client, requests), None, "{requests} needs core {slow}");
        if let Some(core) = (0..CORES_COUNT).find(|core| ![other, slow].contains(core) && !scene.serves(*core)) {
            return Err(format!("core {core} has stopped for it"));
        }
        for _ in 0..3 {
            scene.node.advance(Duration::from_millis(22));
            scene.serves(other).then_some(()).ok_or("the other owner still waits")?;
        }
        scene.node.release(slow);
        scene.node.advance(Duration::from_millis(5));
        assert_eq!(scene.node.frames(scene.client).last().map(String::as_str), Some(reply), "{requests}");
        Ok(())
    });
}

#[test]
fn a_core_that_is_always_slow_lends_soon_although_other_loans_succeed_meanwhile() {
    let mut node = TestNode::new(3, "cluster-enabled no");
    let [mover, other, busy] = [0, 0, 2].map(|core| node.client(core));
    let [a, b, c] = [0, 1, 2].map(|core| node.key(core, "k"));
    node.hold(2);
    node.send(mover, &format!("SINTER {a} {c}"));
    // Each request that core 2 serves counts as a command of 200 ms.
    let is_answered = (0..4).any(|_| {
        for _ in 0..10 {
            node.send(other, &format!("SINTER {a} {b}"));
            node.advance(Duration::from_millis(20));
        }
        node.send(busy, "PING");
        while node.frames(busy).is_empty() && node.step(2) {
            node.settle();
        }
        !node.frames(mover).is_empty()
    });
    assert!(is_answered);
}
