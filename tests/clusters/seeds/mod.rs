//! Random lives of a cluster: faults and operations, and then the checks. See docs/internals/simulation.md. The test
//! `random` has the data lives, `random_sync` the [`sync`] lives, `random_group` the [`group`] lives, and
//! `random_topology` the [`topology`] lives.
//!
//! ```text
//! cargo test --test clusters seeds::random -- --exact                     the fixed seeds
//! SLOTCORE_SIM_FIRST=5000 SLOTCORE_SIM_SEEDS=1000 cargo test ...          other seeds
//! SLOTCORE_SIM_SEED=17 SLOTCORE_SIM_DROP=kill-2,streams cargo test ...    one seed without some parts, and its log
//! SLOTCORE_SIM_SEED=17 SLOTCORE_SIM_SHRINK=1 cargo test ...               finds the parts that can be dropped
//! ```

mod administrator;
mod checks;
pub mod clients;
mod events;
mod faults;
mod group;
mod history;
mod plan;
mod roles;
mod shrink;
mod stage;
mod sync;
mod topology;

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use plan::{Life, Plan};
use stage::{Phase, Stage};

use crate::cluster::Cluster;
use crate::linux::{self, Disk, Process};
use slotcore::base::assertions::{fixed_seeds, repetitions};

use crate::run::{Outcome, Simulation, seeds};

/// `tools/test --long` runs the seeds from 0 below these, and `.ci/run` a fifth of them.
const DATA_SEEDS_COUNT: u32 = 60;
const SYNC_SEEDS_COUNT: u32 = 30;
const GROUP_SEEDS_COUNT: u32 = 40;
const TOPOLOGY_SEEDS_COUNT: u32 = 100;
/// How long the clients go on after the last event.
const AFTERMATH: Duration = Duration::from_millis(300);

/// One life. `dropped` has the names of the parts of the plan that are left out, with commas between them.
fn live(life: Life, seed: u64, dropped: &str) {
    let plan = Plan::draw(life, seed, dropped);
    linux::note(format_args!("the plan: {}", plan.part_names().join(" ")));
    match life {
        Life::Data => live_with_clients(plan),
        Life::Sync => sync::live(plan),
        Life::Group => group::live(plan),
        Life::Topology => topology::live(plan),
    }
}

fn live_with_clients(plan: Plan) {
    let stage = Arc::new(Stage::new(Cluster::create(3, 1, &plan.options()), plan));
    let baseline = checks::Baseline::measure(&stage);
    let clients = clients::start_all(&stage);
    let watched = Arc::clone(&stage);
    thread::spawn(move || administrator::watch_takeovers(&watched));
    play_and_recover(&stage, clients, checks::recover);
    checks::check_outcome(&stage, &baseline);
}

/// Runs the events, and then `recover`. Returns when the clients have ended.
fn play_and_recover(stage: &Stage, clients: Vec<Process>, recover: impl FnOnce(&Stage)) {
    stage.play_events();
    thread::sleep(AFTERMATH);
    stage.cluster.nodes().iter().for_each(|node| node.host.set_disk(Disk::default()));
    stage.enter(Phase::Recovery);
    recover(stage);
    stage.enter(Phase::Recovered);
    for client in clients {
        client.wait(Duration::MAX);
    }
}

fn number_from_env(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name}={text} is no number")))
}

fn replay_command(simulation: &Simulation, seed: u64, dropped: &str) -> String {
    let drop = if dropped.is_empty() { String::new() } else { format!(" SLOTCORE_SIM_DROP={dropped}") };
    format!("SLOTCORE_SIM_SEED={seed}{drop} cargo test --test clusters {} -- --exact --nocapture", simulation.test)
}

/// The first line of the message with which a run has failed.
fn reason(outcome: &Outcome) -> &str {
    let Some((_, report)) = outcome.log.split_once("panicked at ") else {
        return outcome.log.lines().last().unwrap_or_default();
    };
    // The place comes first. A node's log has the message on the same line, with its line breaks escaped.
    let message = report.split_once([' ', '\n']).map_or(report, |(_, message)| message);
    message.lines().next().and_then(|line| line.split("\\n").next()).unwrap_or_default()
}

/// Runs the seeds on all CPUs, and returns one line for each that fails. Each line is also printed at once.
fn run_seeds(simulation: &Simulation, seeds: Range<u64>) -> Vec<String> {
    let (seeds, failures) = (Mutex::new(seeds), Mutex::new(Vec::new()));
    let work = || {
        for seed in std::iter::from_fn(|| seeds.lock().unwrap().next()) {
            let outcome = simulation.run(seed, "");
            if !outcome.is_passed {
                let line = format!("{}  # {:.200}", replay_command(simulation, seed, ""), reason(&outcome));
                println!("{line}");
                failures.lock().unwrap().push(line);
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    failures.into_inner().unwrap()
}

/// Runs the seeds that the variables name, or else those from 0 below `fixed_count`.
fn run_lives(life: Life, fixed_count: u32) {
    let simulation = &Simulation::new(move |seed, dropped| live(life, seed, dropped));
    if let Some(seed) = number_from_env("SLOTCORE_SIM_SEED") {
        let mut dropped = std::env::var("SLOTCORE_SIM_DROP").unwrap_or_default();
        let parts = Plan::draw(life, seed, "").part_names();
        for name in dropped.split(',').filter(|name| !name.is_empty()) {
            assert!(parts.iter().any(|part| part == name), "{name} is not in the plan: {}", parts.join(" "));
        }
        if std::env::var_os("SLOTCORE_SIM_SHRINK").is_some() {
            dropped = shrink::shrink(simulation, life, seed, &dropped);
        }
        let outcome = simulation.run(seed, &dropped);
        println!("{}", outcome.log);
        assert!(outcome.is_passed, "{}\n{}", reason(&outcome), replay_command(simulation, seed, &dropped));
        return;
    }
    let seeds = seeds(repetitions(fixed_count).into());
    let count = seeds.end - seeds.start;
    let failures = run_seeds(simulation, seeds);
    assert!(failures.is_empty(), "{} of {count} seeds have failed:\n{}", failures.len(), failures.join("\n"));
}

#[test]
fn random() {
    run_lives(Life::Data, DATA_SEEDS_COUNT);
}

#[test]
fn random_sync() {
    run_lives(Life::Sync, SYNC_SEEDS_COUNT);
}

#[test]
fn random_group() {
    run_lives(Life::Group, GROUP_SEEDS_COUNT);
}

#[test]
fn random_topology() {
    run_lives(Life::Topology, TOPOLOGY_SEEDS_COUNT);
}

#[test]
fn the_same_seed_gives_the_same_log() {
    let simulation = Simulation::new(|seed, dropped| live(Life::Data, seed, dropped));
    let cores_count = |seed: &u64| Plan::draw(Life::Data, *seed, "").cores_count();
    for cores in fixed_seeds(3).map(|power| 1 << power) {
        let seed = (0..).find(|seed| cores_count(seed) == cores).expect("some seed has so many cores");
        // The count of memory differs by about a kilobyte between runs, which shows when it is rounded.
        let without_memory = |line: &str| line.split("usage when created").next().unwrap_or_default().to_owned() + "\n";
        let [first, second]: [String; 2] =
            [(); 2].map(|()| simulation.run(seed, "").log.lines().map(without_memory).collect());
        assert!(first.contains("Ready to accept connections"), "the nodes have not run:\n{first}");
        assert_eq!(first.lines().zip(second.lines()).find(|(one, other)| one != other), None, "seed {seed}");
        assert_eq!(first.len(), second.len(), "seed {seed}");
    }
}
