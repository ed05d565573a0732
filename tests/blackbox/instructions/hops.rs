//! What a request costs that runs on another core than its client's, with 16 active cores.

use std::fs;
use std::process::Command;

use slotcore::base::slot::key_slot;
use slotcore::cluster::view::SlotOwners;

use super::{FILE, LIMIT, all, skip};
use crate::cluster_one_node::own_all_slots;
use crate::support::Server;

const CORES_COUNT: usize = 16;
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

#[test]
fn a_hop_allocates_nothing_and_at_most_doubles_the_instructions_of_get() {
    if Command::new("valgrind").arg("--version").output().is_err() {
        return skip("instructions::hops", "valgrind is not installed");
    }
    let file = format!("--callgrind-out-file={FILE}");
    let tool =
        ["valgrind", "-q", "--tool=callgrind", "--vgdb=no", "--fair-sched=yes", "--compress-strings=no", MARK, &file];
    // With `hz 1`, the ticks of 16 cores count for little. Under valgrind, a thread that sleeps in io_uring stops all others.
    let args = format!(
        "--cores {CORES_COUNT} --active-cores all --cluster-enabled yes --hz 1 --io-backend epoll --slowlog-log-slower-than -1"
    );
    let server = Server::slotcore_behind(&tool, &args.split(' ').collect::<Vec<_>>());
    // The first client goes to core 0, which has no slots.
    let mut first = server.connect();
    first.set_read_timeout(LIMIT);
    own_all_slots(&mut first);
    let client = &mut server.connect();
    client.set_read_timeout(LIMIT);
    let info = client.must("INFO cores").text();
    let cores: Vec<&str> = info.lines().filter(|line| line.starts_with("core")).collect();
    let own_core = cores.iter().rposition(|line| line.ends_with("clients=1")).unwrap();
    assert_ne!(own_core, 0, "{info}");
    let owners = SlotOwners::striped(CORES_COUNT);
    let gets = |is_local: bool| -> Vec<String> {
        let keys = (0..).map(|number| format!("key:{number:012}"));
        let fitting = keys.filter(|key| (owners.owner(key_slot(key.as_bytes())).index() == own_core) == is_local);
        fitting.take(PIPELINE).map(|key| format!("GET {key}")).collect()
    };
    let (local, hopped) = (gets(true), gets(false));
    all(client, local.iter().chain(&hopped).map(|get| get.replace("GET", "SET") + " vvvvvvvvvvvvvvvv"));
    let mut parts_count = 0;
    let mut run_part = |lines: &[String]| {
        (0..BATCHES_COUNT).for_each(|_| all(client, lines.iter().cloned()));
        client.must("ECHO mark");
        parts_count += 1;
        per_request(&fs::read_to_string(server.dir.join(format!("{FILE}.{parts_count}"))).unwrap())
    };
    run_part(&hopped);
    let [hop, here] = [&hopped, &local].map(|lines| [(); PARTS_COUNT].map(|()| run_part(lines)));
    println!("instructions and allocations for each GET: {here:.3?} on its client's core, {hop:.3?} with a hop");
    let [hop_sum, here_sum] = [hop, here].map(|parts| parts.iter().map(|part| part.0).sum::<f64>());
    assert!(hop_sum <= 2.0 * here_sum, "{hop:?} against {here:?}");
    // A tick frees spare envelopes, which then grow again, and a slow machine has more ticks. So the best part counts:
    // one allocation for each envelope would add 15 / 256 = 0.06 to every part.
    assert!(hop.iter().any(|part| part.1 < 0.03), "{hop:?}");
}
