//! The instructions that a request takes outside of the kernel.

use std::process::Command;

use super::{Counted, all, skip};

/// The compiler that the figures belong to.
const RUSTC: &str = "rustc 1.95.";
/// A request, with `#` for the number of a key and `%` for a number that changes, and its instructions: built by `tools/test`, and with `--release`.
const FIGURES: &[(&str, u64, u64)] = &[
    ("GET key:#", 2_270, 1_520),
    ("SET key:# vvvvvvvvvvvvvvvv", 2_720, 1_910),
    ("HSET hash field:# vvvvvvvvvvvvvvvv", 3_140, 2_330),
    ("ZADD zset % member:#", 5_840, 4_440),
    ("EVAL \"return redis.call('INCR', KEYS[1])\" 1 counter:#", 14_500, 11_930),
];
const ALLOWED_PERCENT: u64 = 105;
const PIPELINE: usize = 64;
const BATCHES_COUNT: usize = 16;
const KEYS_COUNT: usize = 256;

/// Whether this is a build that the figures are for. `tools/test` has its own settings, which decide what is inlined.
fn has_figures() -> bool {
    let version = Command::new("rustc").arg("--version").output().map(|output| output.stdout).unwrap_or_default();
    let is_other_build = cfg!(test_build) && option_env!("CARGO_PROFILE_DEV_LTO") != Some("off");
    cfg!(target_arch = "x86_64") && version.starts_with(RUSTC.as_bytes()) && !is_other_build
}

#[test]
fn requests_take_no_more_instructions_than_their_figures() {
    const TEST: &str = "instructions::requests";
    if !has_figures() {
        return skip(TEST, &format!("its figures are for x86-64, {RUSTC}x, and tools/test or --release"));
    }
    let Some(mut node) = Counted::start(TEST, &["--hash-max-listpack-entries", "0"]) else { return };
    let of = |line: &str, number: usize| {
        line.replace('#', &format!("{:012}", number * 7 % KEYS_COUNT)).replace('%', &(number * 7919 % 1009).to_string())
    };
    all(&mut node.client, FIGURES.iter().flat_map(|(line, ..)| (0..KEYS_COUNT).map(|number| of(line, number))));
    let mut wrong = Vec::new();
    for (line, of_tests, of_release) in FIGURES {
        let turns = node.turns(|client| {
            for first in (0..BATCHES_COUNT).map(|batch| batch * PIPELINE) {
                all(client, (first..first + PIPELINE).map(|number| of(line, number)));
            }
        });
        // Each batch takes one turn. The other turns are idle, and their number depends on the time.
        let counted = turns.iter().take(BATCHES_COUNT).sum::<u64>() / (BATCHES_COUNT * PIPELINE) as u64;
        let figure = if cfg!(test_build) { of_tests } else { of_release };
        println!("{line}: {counted} instructions, its figure is {figure}");
        // A figure that is far too high guards nothing.
        if counted * 100 > figure * ALLOWED_PERCENT || counted < figure / 2 {
            wrong.push(format!("{line}: {counted} instructions, its figure is {figure}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
