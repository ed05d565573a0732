//! What a request costs that runs on another core than its client's.

use std::fs;
use std::process::Command;

use slotcore::base::slot::key_slot;
use slotcore::cluster::view::SlotOwners;

use super::requests::{assert_fit, has_figures};
use super::{FILE, LIMIT, PERIODIC_WORK, all, callgrind, skip};
use crate::cluster_one_node::own_all_slots;
use crate::support::{Client, Server};

/// A request with `#` for its key, and its instructions on both of two cores together, as `tools/test` builds them.
const FIGURES: [(&str, u64); 2] = [("GET #", 2_090), ("SET # vvvvvvvvvvvvvvvv", 2_590)];
const PIPELINE: usize = 256;
/// The batches of one part, and the parts that are counted for each kind of request.
const BATCHES_COUNT: usize = 8;
const PARTS_COUNT: usize = 8;
/// Callgrind writes a file when a core runs ECHO, which the test sends between its parts.
const MARK: &str = "--dump-before=slotcore::commands::connection::echo";

/// The instructions of all cores in one part, and their calls of the allocator, for each request.
fn per_request(counts: &str) -> (f64, f64) {
    let number = |text: &str| text.split(' ').next().unwrap().parse::<f64>().unwrap();
    let instructions = counts.lines().find_map(|line| line.strip_prefix("totals: ")).map(number).unwrap();
    let (mut is_allocator, mut allocations) = (false, 0.0);
    for line in counts.lines() {
        if let Some(callee) = line.strip_prefix("cfn=") {
            is_allocator = ["mi_malloc", "mi_zalloc", "mi_realloc"].iter().any(|name| callee.starts_with(name));
        } else if let Some(calls) = line.strip_prefix("calls=").filter(|_| is_allocator) {
            allocations += number(calls);
        }
    }
    let requests_count = (BATCHES_COUNT * PIPELINE) as f64;
    (instructions / requests_count, allocations / requests_count)
}

/// A cluster node under callgrind, and a client of another core than the first.
struct Hops {
    server: Server,
    client: Client,
    /// It keeps the second client from core 0.
    _first: Client,
    /// A pipeline's keys on the client's core, and on the others.
    local_keys: Vec<String>,
    other_keys: Vec<String>,
    parts_count: usize,
}

impl Hops {
    /// `None` if this machine has no valgrind.
    fn start(cores_count: usize) -> Option<Hops> {
        if Command::new("valgrind").arg("--version").output().is_err() {
            skip("instructions::hops", "valgrind is not installed");
            return None;
        }
        let tool = callgrind(PERIODIC_WORK, &["--compress-strings=no", MARK]);
        let tool: Vec<&str> = tool.iter().map(String::as_str).collect();
        // Under valgrind, a thread that sleeps in io_uring stops all others.
        let args = format!(
            "--cores {cores_count} --active-cores all --cluster-enabled yes --hz 1 --io-backend epoll --slowlog-log-slower-than -1"
        );
        let server = Server::slotcore_behind(&tool, &args.split(' ').collect::<Vec<_>>());
        let mut first = server.connect();
        first.set_read_timeout(LIMIT);
        own_all_slots(&mut first);
        let mut client = server.connect();
        client.set_read_timeout(LIMIT);
        let info = client.must("INFO cores").text();
        let cores: Vec<&str> = info.lines().filter(|line| line.starts_with("core")).collect();
        let own_core = cores.iter().rposition(|line| line.ends_with("clients=1")).unwrap();
        assert_ne!(own_core, 0, "{info}");
        let owners = SlotOwners::striped(cores_count);
        let [local_keys, other_keys] = [true, false].map(|is_local| -> Vec<String> {
            let keys = (0..).map(|number| format!("key:{number:012}"));
            let fitting = keys.filter(|key| (owners.owner(key_slot(key.as_bytes())).index() == own_core) == is_local);
            fitting.take(PIPELINE).collect()
        });
        all(&mut client, local_keys.iter().chain(&other_keys).map(|key| format!("SET {key} vvvvvvvvvvvvvvvv")));
        let mut hops = Hops { server, client, _first: first, local_keys, other_keys, parts_count: 0 };
        hops.run_part("GET #", false);
        Some(hops)
    }

    /// Sends pipelines of a request. Returns the instructions and the allocations for each.
    fn run_part(&mut self, line: &str, is_local: bool) -> (f64, f64) {
        let keys = if is_local { &self.local_keys } else { &self.other_keys };
        (0..BATCHES_COUNT).for_each(|_| all(&mut self.client, keys.iter().map(|key| line.replace('#', key))));
        self.client.must("ECHO mark");
        self.parts_count += 1;
        per_request(&fs::read_to_string(self.server.dir.join(format!("{FILE}.{}", self.parts_count))).unwrap())
    }
}

#[test]
fn forwarded_requests_take_no_more_instructions_than_their_figures() {
    if !(has_figures() && cfg!(test_build)) {
        return skip("instructions::forwarded requests", "it has no figures for this build");
    }
    let count = || {
        let mut node = Hops::start(2)?;
        // The least part has the fewest turns.
        let mut least = |line| (0..PARTS_COUNT).map(|_| node.run_part(line, false).0 as u64).min();
        FIGURES.iter().map(|(line, _)| least(line)).collect()
    };
    assert_fit(count, &FIGURES);
}

#[test]
fn a_hop_allocates_nothing_and_at_most_doubles_the_instructions_of_get() {
    let Some(mut node) = Hops::start(16) else { return };
    let [hop, here] = [false, true].map(|is_local| [(); PARTS_COUNT].map(|()| node.run_part("GET #", is_local)));
    println!("instructions and allocations for each GET: {here:.3?} on its client's core, {hop:.3?} with a hop");
    let [hop_sum, here_sum] = [hop, here].map(|parts| parts.iter().map(|part| part.0).sum::<f64>());
    assert!(hop_sum <= 2.0 * here_sum, "{hop:?} against {here:?}");
    // A tick frees spare envelopes, which then grow again, and a slow machine has more ticks. So the best part counts:
    // one allocation for each envelope would add 15 / 256 = 0.06 to every part.
    assert!(hop.iter().any(|part| part.1 < 0.03), "{hop:?}");
}
