//! A node with several cores answers as a node with one.
//!
//! Each seed draws clients and requests (`workload`), and runs them on 2, 4 or 8 cores in a random order (`run`). Then
//! `search` looks for an order of the requests that respects real time and each connection's order, and in which a node
//! with one core gives the same replies and pushes (`replay`), in the same order for each client (`pushes`). Nothing may
//! differ because of the cores.
//!
//! ```text
//! cargo test --test simulator oracle                             the first 40 seeds
//! SLOTCORE_SIM_SEEDS=2000 cargo test --test simulator oracle     more of them
//! SLOTCORE_SIM_SEED=17 cargo test --test simulator oracle        one, with its log if it fails
//! ```

mod commands;
mod examples;
mod history;
mod pushes;
mod replay;
mod run;
mod search;
mod workload;

use std::fmt::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;

use history::History;
use replay::{Explanation, Failure};
use workload::{Mode, Workload};

use slotcore::base::assertions::repetitions;

use crate::number_from_env;

/// Of `tools/test --long`.
const SEEDS_COUNT: u32 = 200;
const ONE_CORE_SEEDS_COUNT: u64 = 20;
/// Later seeds that have found faults: SCRIPT FLUSH beside a pipeline, an invalidation after a transaction at the barrier,
/// a share that waits for a script on its client's core, PUBSUB beside UNSUBSCRIBE, a script that overtakes a write
/// behind a rerun on its client's core, and a reply that overtakes the invalidations of a suspended script.
const KEPT_SEEDS: [u64; 6] = [2381, 2390, 2515, 2810, 578, 800];
/// A failing seed takes a whole search, so a run ends after so many.
const FAILURES_MAX: usize = 10;
/// How many differences and ops the summary of a failure shows.
const SHOWN_DIFFERENCES_MAX: usize = 3;
const SHOWN_OPS_MAX: usize = 12;

/// Why a seed has failed.
struct Report {
    summary: String,
    log: String,
}

fn check(seed: u64, mode: Mode) -> Result<(), Report> {
    let workload = Workload::draw(seed, mode);
    let mut history = History::default();
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        run::run(&workload, &mut history);
        search::explain(&workload, &history)
    }));
    let Workload { cores_count, is_cluster, features, .. } = &workload;
    let mut log = format!("{cores_count} cores, cluster mode: {is_cluster}, {features:?}\n");
    let summary = match outcome {
        Ok(Ok(())) => return Ok(()),
        Ok(Err((closest, failure))) => {
            log += history.log.split(&format!("---- burst {}", failure.burst + 1)).next().unwrap_or_default();
            log += "\nNo order explains the last burst. This one comes closest:\n";
            closest.orders[failure.burst].iter().for_each(|op| _ = writeln!(log, "    {}", history.ops[*op]));
            counterexample(&history, &closest, &failure)
        }
        Err(panic) => {
            log += &history.log;
            let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
            text.unwrap_or("a panic").to_owned()
        }
    };
    Err(Report { summary, log })
}

/// The first differences of the order that came closest, and the ops that they concern.
fn counterexample(history: &History, closest: &Explanation, failure: &Failure) -> String {
    let mut text = format!("No order explains burst {}. In the closest one:", failure.burst);
    for difference in failure.differences.iter().take(SHOWN_DIFFERENCES_MAX) {
        _ = write!(text, "\n      {:.300}", difference.text);
    }
    let suspects = search::suspects(history, closest, failure);
    let start = suspects.iter().map(|op| history.ops[*op].sent).min().unwrap_or_default();
    let micros = |time: u64| time.saturating_sub(start) / 1000;
    for op in suspects.into_iter().take(SHOWN_OPS_MAX) {
        let op = &history.ops[op];
        let end = op.reply.as_ref().map_or(String::new(), |reply| micros(reply.time).to_string());
        let reply = op.reply.as_ref().map_or("no reply".to_owned(), |reply| reply.value.to_string());
        let queue: Vec<String> = history.queue_of(op).iter().map(|queued| queued.words().join(" ")).collect();
        let request = if queue.is_empty() { op.to_string() } else { format!("{op} ({})", queue.join("; ")) };
        _ = write!(text, "\n      {:>7} to {end:>7} µs  {request:.120}  ->  {reply:.60}", micros(op.sent));
    }
    text
}

/// Checks the seeds that the environment asks for, or else the first `default_count`, on all CPUs.
fn check_seeds(mode: Mode, default_count: u64) {
    let test = std::thread::current().name().unwrap_or("oracle").to_owned();
    let first = number_from_env("SLOTCORE_SIM_FIRST").unwrap_or(0);
    let seeds = match number_from_env("SLOTCORE_SIM_SEED") {
        Some(seed) => seed..seed + 1,
        None => first..first + number_from_env("SLOTCORE_SIM_SEEDS").unwrap_or(default_count),
    };
    let (left, failed) = (Mutex::new(seeds.clone()), Mutex::new(Vec::new()));
    let goes_on = || failed.lock().expect("nobody panics with it").len() < FAILURES_MAX;
    let next = || goes_on().then(|| left.lock().expect("nobody panics with it").next()).flatten();
    let work = || {
        while let Some(seed) = next() {
            let Err(Report { summary, log }) = check(seed, mode) else { continue };
            let log = if seeds.end - seeds.start == 1 { log } else { String::new() };
            println!("{log}SLOTCORE_SIM_SEED={seed} cargo test --test simulator {test}\n    {summary}");
            failed.lock().expect("nobody panics with it").push(seed);
        }
    };
    let threads_count = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| (0..threads_count).for_each(|_| _ = scope.spawn(work)));
    let failed = failed.into_inner().expect("nobody panics with it");
    let checked = seeds.start..left.into_inner().expect("nobody panics with it").start;
    assert!(failed.is_empty(), "{} of the seeds {checked:?} have failed: {failed:?}", failed.len());
}

#[test]
fn several_cores_answer_as_one() {
    check_seeds(Mode::SeveralCores, repetitions(SEEDS_COUNT).into());
}

#[test]
fn seeds_that_have_found_faults_pass() {
    for seed in KEPT_SEEDS {
        check(seed, Mode::SeveralCores).unwrap_or_else(|report| panic!("seed {seed}: {}", report.summary));
    }
}

#[test]
fn one_active_core_of_several_answers_as_one() {
    check_seeds(Mode::OneActiveCore, ONE_CORE_SEEDS_COUNT);
}

#[test]
fn the_oracle_accepts_a_node_with_one_core() {
    check_seeds(Mode::OneCore, ONE_CORE_SEEDS_COUNT);
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in 0..12 {
        let [first, second] = [(); 2].map(|()| {
            let mut history = History::default();
            run::run(&Workload::draw(seed, Mode::SeveralCores), &mut history);
            history.log
        });
        let differing = first.lines().zip(second.lines()).find(|(one, other)| one != other);
        assert!(first == second, "seed {seed}: {differing:#?}");
    }
}
