//! A node with several cores answers as a node with one.
//!
//! Each seed draws clients and requests (`workload`), and runs them on 2, 4 or 8 cores in a random order (`run`). Then
//! `search` looks for an order of the requests that respects real time and each connection's order, and in which a node
//! with one core gives the same replies and pushes (`replay`). `exceptions` lists what may differ.
//!
//! ```text
//! cargo test --test simulator oracle                             the first 200 seeds
//! SLOTCORE_SIM_SEEDS=2000 cargo test --test simulator oracle     more of them
//! SLOTCORE_SIM_SEED=17 cargo test --test simulator oracle        one, with its log if it fails
//! ```

mod commands;
mod exceptions;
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
use workload::Workload;

use crate::number_from_env;

const SEEDS_COUNT: u64 = 200;

/// Why a seed has failed.
struct Report {
    summary: String,
    log: String,
}

fn check(seed: u64) -> Result<(), Report> {
    let (workload, mut history) = (Workload::draw(seed), History::default());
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
            let texts: Vec<String> = failure.differences.into_iter().map(|difference| difference.text).collect();
            format!("burst {}: {}", failure.burst, texts.join("\n    "))
        }
        Err(panic) => {
            log += &history.log;
            let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
            text.unwrap_or("a panic").to_owned()
        }
    };
    Err(Report { summary, log })
}

#[test]
fn several_cores_answer_as_one() {
    let first = number_from_env("SLOTCORE_SIM_FIRST").unwrap_or(0);
    let seeds = match number_from_env("SLOTCORE_SIM_SEED") {
        Some(seed) => seed..seed + 1,
        None => first..first + number_from_env("SLOTCORE_SIM_SEEDS").unwrap_or(SEEDS_COUNT),
    };
    let (left, failed) = (Mutex::new(seeds.clone()), Mutex::new(Vec::new()));
    let next = || left.lock().expect("nobody panics with it").next();
    let work = || {
        while let Some(seed) = next() {
            let Err(Report { summary, log }) = check(seed) else { continue };
            let log = if seeds.end - seeds.start == 1 { log } else { String::new() };
            println!("{log}SLOTCORE_SIM_SEED={seed} cargo test --test simulator several_cores\n    {summary}");
            failed.lock().expect("nobody panics with it").push(seed);
        }
    };
    let threads_count = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| (0..threads_count).for_each(|_| _ = scope.spawn(work)));
    let failed = failed.into_inner().expect("nobody panics with it");
    assert!(failed.is_empty(), "{} of the seeds {seeds:?} have failed: {failed:?}", failed.len());
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in 0..12 {
        let [first, second] = [(); 2].map(|()| {
            let mut history = History::default();
            run::run(&Workload::draw(seed), &mut history);
            history.log
        });
        let differing = first.lines().zip(second.lines()).find(|(one, other)| one != other);
        assert!(first == second, "seed {seed}: {differing:#?}");
    }
}
