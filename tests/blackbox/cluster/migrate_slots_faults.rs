//! Slots that move while nodes are killed and links are cut, under a load that knows what must be there.
//!
//! tests/clusters/interrupted_moves.rs has a fault at each word.

use std::time::Duration;

use nix::sys::signal::Signal;

use super::migrate_slots::{Proxied, begin_move, is_over, last_job, proxied};
use super::moving::{Load, Stop, WORDS, tags};
use super::nodes::{LIMIT, id_of, join, wait_until_all_agree, wait_until_loaded};
use crate::support::random::Random;
use crate::support::{Server, holds_within, number_from_env};

/// What is acknowledged is on the disk, and comes back with the node.
const DURABLE: &[&str] = &["--appendonly", "yes", "--appendfsync", "always"];
const LAST: u16 = 199;

fn three() -> [Proxied; 3] {
    let nodes = [(); 3].map(|()| proxied(DURABLE));
    join(&nodes.each_ref().map(|node| &node.server));
    nodes
}

fn servers(nodes: &[Proxied; 3]) -> [&Server; 3] {
    nodes.each_ref().map(|node| &node.server)
}

/// Which of the nodes serves the slots, when all agree.
fn owner(nodes: &[Proxied; 3]) -> usize {
    let lines = wait_until_all_agree(&servers(nodes));
    let holds = |slots: &str| slots.split(' ').any(|range| range.split('-').next() == Some("0"));
    let id = lines.iter().find(|line| holds(&line.slots)).map(|line| line.id.clone()).expect("somebody has slot 0");
    servers(nodes).iter().position(|server| id_of(server) == id).expect("one of ours")
}

fn kill_and_restart(server: &mut Server) {
    server.signal(Signal::SIGKILL);
    server.wait_for_exit();
    server.restart();
    wait_until_loaded(server);
}

/// Nobody but the owner has keys of the slots, and no job goes on.
fn check_settled(nodes: &[Proxied; 3]) {
    for server in servers(nodes) {
        let job = || last_job(server, "state");
        assert!(holds_within(LIMIT, || job().is_empty() || is_over(&job())), "{}", job());
    }
    let owner = owner(nodes);
    for (place, server) in servers(nodes).into_iter().enumerate() {
        if place != owner {
            let empty = holds_within(LIMIT, || {
                let client = &mut server.connect();
                let lines: Vec<String> = (0..=LAST).map(|slot| format!("CLUSTER COUNTKEYSINSLOT {slot}")).collect();
                client.pipeline(&lines).iter().all(|reply| reply.value.integer() == 0)
            });
            assert!(empty, "node {place} has keys of slots that node {owner} serves");
        }
    }
}

/// Moves that go wrong in ways that the seed decides.
#[test]
fn random_schedules_lose_and_double_nothing() {
    let count = number_from_env("SLOTCORE_TEST_SCHEDULES", 3);
    let first = number_from_env("SLOTCORE_TEST_SEED", 1);
    let mut nodes = three();
    for seed in first..first + count {
        let mut random = Random::new(seed);
        let from = owner(&nodes);
        let to = (from + 1 + random.index(2)) % 3;
        let word = *random.pick(&WORDS.each_ref());
        let stop = [Stop::CutBefore, Stop::CutBehind, Stop::HoldBefore, Stop::HoldBefore][random.index(4)];
        let what = random.below(7);
        println!("seed {seed}: {word} {stop:?} from {from} to {to}, then {what}");
        let load = Load::begin(&servers(&nodes), &tags(0, LAST, 6), seed);
        std::thread::sleep(Duration::from_millis(random.below(60)));
        nodes[to].proxy.stop_at(word, stop);
        begin_move(&nodes[from].server, &nodes[to].server, 0, LAST);
        assert!(holds_within(LIMIT, || nodes[to].proxy.has_struck()), "{word} is not said");
        std::thread::sleep(Duration::from_millis(random.below(30)));
        match what {
            0 => kill_and_restart(&mut nodes[from].server),
            1 => kill_and_restart(&mut nodes[to].server),
            2 => kill_and_restart(&mut nodes[3 - from - to].server),
            3 => drop(nodes[from].server.connect().line("CLUSTER CANCELSLOTMIGRATIONS")),
            4 => {
                let victim = &nodes[[from, to][random.index(2)]].server;
                victim.signal(Signal::SIGSTOP);
                std::thread::sleep(Duration::from_millis(random.below(2500)));
                victim.signal(Signal::SIGCONT);
            }
            5 => std::thread::sleep(Duration::from_millis(random.below(1500))),
            _ => {}
        }
        nodes[to].proxy.release();
        check_settled(&nodes);
        assert!(load.goes_on());
        let writes = load.end();
        println!("seed {seed}: {writes} writes, node {} has the slots", owner(&nodes));
    }
}
