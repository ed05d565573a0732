//! The instructions that a request takes outside of the kernel.

use std::fs;
use std::process::Command;
use std::time::Duration;

use super::{Counted, LIMIT, PERIODIC_WORK, all, skip};
use crate::cluster_one_node::own_all_slots;
use crate::support::{Client, Server, holds_within};

/// The compiler that the figures belong to.
const RUSTC: &str = "rustc 1.100.";
/// A request, with `#` for the number of a key and `%` for a number that changes, and its instructions: built by `tools/test`, and with `--release`.
const FIGURES: &[(&str, u64, u64)] = &[
    ("GET key:#", 1_960, 1_520),
    ("SET key:# vvvvvvvvvvvvvvvv", 2_440, 1_910),
    ("HSET hash field:# vvvvvvvvvvvvvvvv", 2_900, 2_330),
    ("ZADD zset % member:#", 5_350, 4_440),
    ("EVAL \"return redis.call('INCR', KEYS[1])\" 1 counter:#", 12_150, 11_930),
];
const ALLOWED_PERCENT: u64 = 105;
const PIPELINE: usize = 64;
const BATCHES_COUNT: usize = 16;
/// They cover two cycles of Lua's collector. The first cycle is dearer, because no freed blocks can be used again yet.
const SHARD_BATCHES_COUNT: usize = 20;
const KEYS_COUNT: usize = 256;
/// Each node draws the secret of its hash tables, and a bad one adds collisions. So up to so many nodes are counted.
const NODES_MAX: usize = 3;

/// Whether this is a build that the figures are for. `tools/test` has its own settings, which decide what is inlined.
pub(super) fn has_figures() -> bool {
    let version = Command::new("rustc").arg("--version").output().map(|output| output.stdout).unwrap_or_default();
    let is_other_build = match cfg!(test_build) {
        true => option_env!("CARGO_PROFILE_DEV_LTO") != Some("off"),
        false => !env!("CARGO_BIN_EXE_slotcore").ends_with("/release/slotcore"),
    };
    cfg!(target_arch = "x86_64") && version.starts_with(RUSTC.as_bytes()) && !is_other_build
}

fn request(line: &str, number: usize) -> String {
    line.replace('#', &format!("{:012}", number * 7 % KEYS_COUNT)).replace('%', &(number * 7919 % 1009).to_string())
}

/// Checks the instructions that `count` finds for each request. A change of the code shows on every node, so one node's count
/// must fit. Another one's may be too high for its hash tables, or too low because a busy machine has split its turns.
pub(super) fn assert_fit(count: impl Fn() -> Option<Vec<u64>>, figures: &[(&str, u64)]) {
    // A figure that is far too high guards nothing.
    let fits = |counted: u64, figure: u64| (figure / 2..=figure * ALLOWED_PERCENT / 100).contains(&counted);
    let mut wrong: Vec<(usize, Vec<u64>)> = (0..figures.len()).map(|at| (at, Vec::new())).collect();
    for _ in 0..NODES_MAX {
        let Some(counts) = count() else { return };
        assert_eq!(counts.len(), figures.len());
        wrong.retain_mut(|(at, earlier)| {
            let ((line, figure), counted) = (figures[*at], counts[*at]);
            println!("{line}: {counted} instructions, its figure is {figure}");
            earlier.push(counted);
            !fits(counted, figure)
        });
        if wrong.is_empty() {
            return;
        }
    }
    let describe = |(at, counts): &(usize, Vec<u64>)| {
        let (line, figure) = figures[*at];
        format!("{line}: {counts:?} instructions, its figure is {figure}")
    };
    panic!("{:#?}", wrong.iter().map(describe).collect::<Vec<_>>());
}

/// The instructions of each request on a standalone node. `None` without valgrind.
fn count_alone(test: &str) -> Option<Vec<u64>> {
    let mut node = Counted::start_without(PERIODIC_WORK, test, &["--hash-max-listpack-entries", "0"])?;
    all(&mut node.client, FIGURES.iter().flat_map(|(line, ..)| (0..KEYS_COUNT).map(|number| request(line, number))));
    let count = |line: &str| {
        let turns = node.turns(|client| {
            for first in (0..BATCHES_COUNT).map(|batch| batch * PIPELINE) {
                all(client, (first..first + PIPELINE).map(|number| request(line, number)));
            }
        });
        // Each batch takes one turn. The other turns are idle, and their number depends on the time.
        turns.iter().take(BATCHES_COUNT).sum::<u64>() / (BATCHES_COUNT * PIPELINE) as u64
    };
    Some(FIGURES.iter().map(|(line, ..)| *line).map(count).collect())
}

#[test]
fn requests_take_no_more_instructions_than_their_figures() {
    const TEST: &str = "instructions::requests";
    if !has_figures() {
        return skip(TEST, &format!("its figures are for x86-64, {RUSTC}x, and tools/test or --release"));
    }
    let of_build = |&(line, of_tests, of_release)| (line, if cfg!(test_build) { of_tests } else { of_release });
    assert_fit(|| count_alone(TEST), &FIGURES.iter().map(of_build).collect::<Vec<_>>());
}

/// The instructions of each request on a cluster node with append-only files and a replica. `None` without valgrind.
fn count_in_shard(test: &str) -> Option<Vec<(String, u64)>> {
    let args = "--cluster-enabled yes --appendonly yes --repl-diskless-sync-delay 0 --hash-max-listpack-entries 0";
    // The figures are without the copy to a tail, which a batch gets only if it comes soon after the last one.
    let mut node =
        Counted::start_without(PERIODIC_WORK, test, &args.split(' ').chain(["--aof-tail", "no"]).collect::<Vec<_>>())?;
    own_all_slots(&mut node.client);
    let _replica = Server::slotcore(&["--replicaof", "127.0.0.1", &node.server.port.to_string()]);
    let is_linked = |node: &mut Counted| node.client.must("INFO replication").text().contains("state=online");
    assert!(holds_within(LIMIT, || is_linked(&mut node)), "{}", node.server.log());
    node.client.must("SET linked yes");
    assert_eq!(node.client.must("WAIT 1 0").integer(), 1);
    let large = format!("SET large:# {}", "v".repeat(1024));
    let lines: Vec<&str> = FIGURES.iter().map(|(line, ..)| *line).chain([&*large]).collect();
    all(&mut node.client, lines.iter().flat_map(|line| (0..KEYS_COUNT).map(|number| request(line, number))));
    let mut count = |line: &str| {
        let batch = |batch: usize| (KEYS_COUNT + batch * PIPELINE..).take(PIPELINE).map(|number| request(line, number));
        // The longest turn runs the batch, and begins its write and its send to the replica. The number of the other turns
        // depends on the time, and a new chunk adds to some batches.
        let run = |number| node.turns(|client| all(client, batch(number)))[0];
        let mut counts: Vec<u64> = (0..SHARD_BATCHES_COUNT).map(run).collect();
        counts.sort_unstable();
        counts[SHARD_BATCHES_COUNT / 5] / PIPELINE as u64
    };
    let counts = lines.iter().map(|line| (format!("{line:.60}"), count(line))).collect();
    assert!(is_linked(&mut node), "{}", node.server.log());
    Some(counts)
}

/// The figures are in a file for each build. `SLOTCORE_WRITE_FIGURES=FILE` writes such a file, and checks nothing.
#[test]
fn requests_of_a_shard_take_no_more_instructions_than_their_figures() {
    const TEST: &str = "instructions::requests of a shard";
    if let Some(path) = std::env::var_os("SLOTCORE_WRITE_FIGURES") {
        let counts = count_in_shard(TEST).expect("valgrind");
        let lines: Vec<String> = counts.iter().map(|(line, counted)| format!("{counted} {line}\n")).collect();
        return fs::write(path, lines.concat()).expect("the file can be written");
    }
    let build = if cfg!(test_build) { "tests" } else { "release" };
    let path = format!("{}/tests/blackbox/instructions/shard-{build}.txt", env!("CARGO_MANIFEST_DIR"));
    let Some(figures) = fs::read_to_string(path).ok().filter(|_| has_figures()) else {
        return skip(TEST, "it has no figures for this build");
    };
    let rows = figures.lines().map(|row| row.split_once(' ').expect("a figure and its request"));
    let figures: Vec<(&str, u64)> = rows.map(|(figure, line)| (line, figure.parse().expect("a number"))).collect();
    assert_fit(|| Some(count_in_shard(TEST)?.into_iter().map(|(_, counted)| counted).collect()), &figures);
}

/// Whether a node has append-only files, a request that comes alone, a function that its turn must call, and the instructions of
/// that whole turn, as `tools/test` builds them.
const LONE_FIGURES: &[(&str, &str, &str, u64)] = &[
    ("no", "GET key:#", "strings::get", 5_330),
    ("yes", "GET key:#", "strings::get", 5_440),
    // Without the start of a write to the file.
    // The checksum shows the copy to the tail, whose own functions the compiler may inline. It inlines none of that crate.
    ("yes", "SET key:# vvvvvvvvvvvvvvvv", "crc_fast::arch::", 10_000),
];
/// What the start of a write to the file adds to a turn. On a slow machine, the requests are so far apart that each turn has one.
const WRITE_START: u64 = 700;
/// On a busy machine, each turn of a round may also conclude an earlier write to the file. So up to so many rounds are sent.
const LONE_ROUNDS_MAX: usize = 20;

/// The instructions of the cheapest turn that runs a lone request. A write goes to the tail. `None` without valgrind or tails.
fn count_lone(test: &str, appendonly: &str, line: &str, function: &str, figure: u64) -> Option<u64> {
    let mut node = Counted::start_without(PERIODIC_WORK, test, &["--appendonly", appendonly])?;
    all(&mut node.client, (0..KEYS_COUNT).map(|number| request("SET key:# vvvvvvvvvvvvvvvv", number)));
    // Idle features fall asleep at a tick, which also takes this sample.
    let has_ticked = |client: &mut Client| !client.must("INFO stats").text().contains("instantaneous_ops_per_sec:0\r");
    assert!(holds_within(LIMIT, || has_ticked(&mut node.client)), "{}", node.server.log());
    let send = |client: &mut Client| {
        for number in 0..128 {
            all(client, [request(line, number)]);
            if number % 8 == 0 {
                // After a pause, the turn of a request has no earlier send to conclude.
                std::thread::sleep(Duration::from_millis(2));
            }
        }
    };
    if line.starts_with("SET") {
        let mut info = String::new();
        let is_decided = || {
            send(&mut node.client);
            info = node.client.must("INFO persistence").text();
            !["idle", "slow-disk"].iter().any(|state| info.contains(&format!("aof_tail:{state}")))
        };
        assert!(holds_within(LIMIT, is_decided), "{}", node.server.log());
        if !info.contains("aof_tail:in-use") {
            skip(test, "the folder of the tests can have no tail");
            return None;
        }
    }
    // Waking another thread is a system call too, and splits a turn. A whole turn runs the command and sends the reply.
    let whole = ["strings::", function, "Connection>::prepare_send"];
    let mut kinds = vec![(whole.to_vec(), 0)];
    if line.starts_with("SET") {
        kinds.push(([&whole[..], &["Backend>::write_file"]].concat(), WRITE_START));
    }
    let mut least = u64::MAX;
    for (functions, added) in kinds.iter().cycle().take(LONE_ROUNDS_MAX) {
        least = node.turns_calling(functions, send).into_iter().map(|count| count - added).fold(least, u64::min);
        if least <= figure * ALLOWED_PERCENT / 100 {
            break;
        }
    }
    Some(least)
}

#[test]
fn lone_requests_take_no_more_instructions_than_their_figures() {
    const TEST: &str = "instructions::lone requests";
    if !(has_figures() && cfg!(test_build)) {
        return skip(TEST, &format!("its figures are for x86-64, {RUSTC}x, and tools/test"));
    }
    for &(appendonly, line, function, figure) in LONE_FIGURES {
        let count = || Some(vec![count_lone(TEST, appendonly, line, function, figure)?]);
        assert_fit(count, &[(&format!("{line} with appendonly {appendonly}"), figure)]);
    }
}
