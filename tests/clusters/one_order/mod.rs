//! One order of a node's requests explains its replies, and every copy of its data holds a beginning of that order.
//!
//! The order keeps each connection's order and real time. `life` runs a seed, `requests` draws what its clients send,
//! `copies` reads the copies, and `history` finds a counterexample. `SLOTCORE_SIM_SEEDS` asks for more seeds.

mod copies;
mod history;
mod life;
mod requests;

use life::{Cores, Subject};

use crate::run::simulate;

const ALL_SUBJECTS: [Subject; 4] = [Subject::Stream, Subject::Snapshots, Subject::ReadsOnReplica, Subject::File];

/// Every second seed has no file, and so no crash and perhaps cluster mode.
fn several_subjects(seed: u64) -> &'static [Subject] {
    &ALL_SUBJECTS[..3 + seed as usize % 2]
}

/// Such a node is one thread, so a failure is most likely a fault of the checks.
#[test]
fn the_checks_accept_one_active_core() {
    simulate(6, |seed| life::run(seed, several_subjects(seed), Cores::OneActive));
}

#[test]
fn the_replication_stream_has_the_order() {
    simulate(12, |seed| life::run(seed, &[Subject::Stream], Cores::Several));
}

#[test]
fn a_snapshot_holds_a_beginning_of_the_order() {
    simulate(24, |seed| life::run(seed, &[Subject::Snapshots], Cores::Several));
}

#[test]
fn the_file_of_a_standalone_node_holds_a_beginning_of_the_order_after_a_crash() {
    simulate(12, |seed| life::run(seed, &[Subject::File], Cores::Several));
}

#[test]
fn reads_on_a_replica_never_go_back_in_time() {
    simulate(12, |seed| life::run(seed, &[Subject::ReadsOnReplica], Cores::Several));
}

#[test]
fn all_copies_hold_beginnings_of_the_same_order() {
    simulate(12, |seed| life::run(seed, several_subjects(seed), Cores::Several));
}
