//! Drops the parts of a failing seed's plan that its failure does not need.
//!
//! A run without some part also has another order of threads, which can hide the fault. So the result fails, but it is
//! not always the smallest plan that could.

use super::plan::{Life, Plan};
use super::reason;
use crate::run::{Outcome, Simulation};

/// Returns `dropped` with more names, such that the seed still fails in the same way.
///
/// # Panics
/// The seed passes.
pub fn shrink(simulation: &Simulation, life: Life, seed: u64, dropped: &str) -> String {
    let kind = kind_of_failure(&simulation.run(seed, dropped)).expect("only a seed that fails can be shrunk");
    drop_while_failing(Plan::draw(life, seed, dropped).part_names(), dropped, |dropped| {
        kind_of_failure(&simulation.run(seed, dropped)).as_ref() == Some(&kind)
    })
}

/// The message up to its details, which follow a colon, and without numbers.
fn kind_of_failure(outcome: &Outcome) -> Option<String> {
    let head = reason(outcome).split(':').next().unwrap_or_default();
    (!outcome.is_passed).then(|| head.replace(|character: char| character.is_ascii_digit(), ""))
}

/// Tries to drop runs of `parts`: long ones first, and in the end each part alone until none can go.
fn drop_while_failing(mut parts: Vec<String>, dropped: &str, mut fails: impl FnMut(&str) -> bool) -> String {
    let mut dropped = dropped.to_owned();
    let mut length = parts.len().div_ceil(4).max(1);
    loop {
        let (count_before, mut first) = (parts.len(), 0);
        while first < parts.len() {
            let run = first..parts.len().min(first + length);
            let candidate = format!("{dropped},{}", parts[run.clone()].join(",")).trim_start_matches(',').to_owned();
            if fails(&candidate) {
                dropped = candidate;
                parts.drain(run);
            } else {
                first = run.end;
            }
        }
        if length == 1 && parts.len() == count_before {
            return dropped;
        }
        length = length.div_ceil(2);
    }
}

#[test]
fn only_the_parts_that_a_failure_needs_are_kept() {
    let parts = "abcdefghij".chars().map(String::from).collect();
    let dropped = drop_while_failing(parts, "z", |dropped| !dropped.contains(['c', 'h']));
    let mut names: Vec<&str> = dropped.split(',').collect();
    names.sort_unstable();
    assert_eq!(names.concat(), "abdefgijz");
}
