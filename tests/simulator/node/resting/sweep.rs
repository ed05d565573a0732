//! With 64 cores of which one is active, each command wakes no other core, and allocates as with one core.

use std::time::Duration;

use slotcore::engine::table::table;
use slotcore::runtime::simulation::{ClientId, Options};

use super::super::memory::peak::allocations_in;
use super::super::memory::values::{self, SCRIPT, VALUES, requests_of};
use super::super::reply::Value;
use super::super::script::{TestNode, encode};

/// The beginnings of the requests that the sweep does not judge, and why.
const EXCEPTIONS: &[(&str, &str)] = &[
    ("save, bgsave, bgrewriteaof, sync, psync, shutdown", "each core has a part in a snapshot, and its own file"),
    (
        "failover, replicaof, slaveof, cluster addslots, cluster addslotsrange, cluster delslots, cluster delslotsrange, \
         cluster flushslots, cluster setslot, cluster bumpepoch, cluster set-config-epoch, cluster reset, cluster meet, \
         cluster forget, cluster failover, cluster replicate, cluster migrateslots, cluster cancelslotmigrations, \
         cluster syncslots, cluster migration",
        "each core's journal and file follow the role and the slots of the node",
    ),
    (
        "ft.create, ft._createifnx, ft.alter, ft._alterifnx, ft.dropindex, ft._dropindexifx, ft._define, ft.aliasadd, \
         ft._aliasaddifnx, ft.aliasupdate, ft.aliasdel, ft._aliasdelifx, ft.synupdate, ft.dictadd, ft.dictdel",
        "a core that learnt a definition only with its slots would index their keys again",
    ),
    ("debug, config resetstat, memory purge", "they are about the switches, counters and heap of each thread"),
    ("config set maxmemory, config set appendonly, config set appendfsync", "a resting core has memory and a file"),
    ("info everything", "it wakes nobody, but its reply has a line for each core"),
    ("pfselftest", "it only computes, and takes seconds"),
];

/// A request may allocate so many blocks for what it tells the standby core, and several requests twice as many. One block
/// for each core would exceed that.
const STANDBY_BLOCKS_MAX: u64 = 30;

fn begins_with(request: &str, start: &str) -> bool {
    format!("{} ", request.trim_start_matches('!').to_lowercase()).starts_with(&format!("{start} "))
}

fn is_exception(request: &str) -> bool {
    EXCEPTIONS.iter().flat_map(|(starts, _)| starts.split(", ")).any(|start| begins_with(request, start))
}

fn names() -> impl Iterator<Item = String> {
    let specs = table().rows().map(|(command, _)| command.spec());
    specs.filter(|spec| !spec.run.is_container()).map(|spec| spec.name.replace('|', " "))
}

fn examples() -> Vec<String> {
    let own = include_str!("examples.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    names().filter(|name| name.ends_with(" help")).chain(own.chain(values::examples()).map(str::to_owned)).collect()
}

fn library() -> String {
    let function = format!("function_name = 'read', callback = function(KEYS) {SCRIPT} end, flags = {{'no-writes'}}");
    format!("#!lua name=reads\nredis.register_function{{{function}}}")
}

/// What the requests of an example and the end of their connection have cost.
#[derive(Default)]
struct Cost {
    blocks_count: u64,
    has_woken: bool,
    error: Option<String>,
}

struct Subject {
    node: TestNode,
    cores_count: usize,
    control: ClientId,
    sha: String,
}

impl Subject {
    /// A node on which up to 8 cores have been active, and one is.
    fn new(cores_count: usize, is_cluster: bool) -> Subject {
        let mode = if is_cluster { "yes" } else { "no" };
        let directives = &format!("cluster-enabled {mode}\nactive-cores 8\nhz 1\nslowlog-log-slower-than -1");
        let mut node =
            TestNode::with(&Options { seed: 1, cores_count, directives, has_short_io: false, clock_reading_ns: 100 });
        let control = node.client(0);
        node.expect(control, "CONFIG SET active-cores 1", &["+OK"]);
        node.advance(Duration::from_secs(3));
        for line in [
            "FT.CREATE index PREFIX 1 doc: SCHEMA user TAG price NUMERIC text TEXT \
             v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2",
            "HSET doc:1 user a price 1 text word v abcd",
            &format!("FUNCTION LOAD {:?}", library()),
        ] {
            assert!(!node.call(control, line).is_error(), "{line}");
        }
        let sha = node.call(control, &format!("SCRIPT LOAD \"{SCRIPT}\"")).text();
        Subject { node, cores_count, control, sha }
    }

    /// Gives the keys of an example small values.
    fn prepare(&mut self, example: &str) {
        let helpers = "local function r(name, ...) redis.call(name, KEYS[1], ...) end \
                       local function each(f) for i = 1, 3 do f(i, i .. string.rep('x', 246)) end end";
        self.node.call(self.control, "DEL new");
        for (key, code) in VALUES.iter().filter(|(key, _)| example.split(' ').any(|word| word == *key)) {
            let code = code.replace("18000", "3").replace("500000", "500");
            self.node.expect(self.control, &format!("EVAL \"{helpers} r('DEL') {code}\" 1 {key}"), &["nil"]);
        }
    }

    fn settle(&mut self, cost: &mut Cost) {
        cost.blocks_count += allocations_in(|| while self.node.step(0) {});
        cost.has_woken |= (1..self.cores_count).any(|core| self.node.is_awake(core));
        self.node.settle();
    }

    fn run(&mut self, example: &str) -> Cost {
        self.prepare(example);
        let client = self.node.client(0);
        // Just after a tick, so that no timer wakes a core.
        self.node.jump(Duration::from_secs(1));
        self.node.advance(Duration::from_millis(5));
        let mut cost = Cost::default();
        let mut last = Value::Null;
        for words in requests_of(example.trim_start_matches('!'), 1, &self.sha) {
            let expand = |word: String| match (word.as_str(), &last) {
                ("$last", Value::Bulk(bytes)) => bytes.clone(),
                ("$library", _) => library().into_bytes(),
                _ => word.into_bytes(),
            };
            self.node.send_bytes(client, &encode(&words.into_iter().map(expand).collect::<Vec<_>>()));
            let reply = (0..500).find_map(|_| {
                self.node.jump(Duration::from_millis(1));
                self.settle(&mut cost);
                self.node.try_frame(client)
            });
            last = reply.unwrap_or_else(|| panic!("{example} gets no reply"));
            cost.error = cost.error.or(last.is_error().then(|| last.to_string()));
        }
        self.node.end_input(client);
        self.settle(&mut cost);
        cost
    }
}

#[test]
fn each_command_has_an_example_or_a_reason() {
    // A node builds the table.
    TestNode::new(1, "");
    let examples = examples();
    let has_example = |name: &str| examples.iter().flat_map(|line| line.split(" | ")).any(|one| begins_with(one, name));
    assert_eq!(names().filter(|name| !has_example(name) && !is_exception(name)).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn no_command_wakes_a_resting_core_or_allocates_for_it() {
    let costs = |cores_count, is_cluster| -> Vec<Cost> {
        let mut subject = Subject::new(cores_count, is_cluster);
        examples().iter().map(|example| subject.run(example)).collect()
    };
    let modes = [false, true].map(|is_cluster| (is_cluster, costs(1, is_cluster), costs(64, is_cluster)));
    let mut faults = Vec::new();
    for (at, example) in examples().iter().enumerate().filter(|(_, example)| !is_exception(example)) {
        // Some examples need cluster mode, and some have keys of several slots.
        if modes.iter().all(|(.., many)| many[at].error.is_some()) != example.starts_with('!') {
            faults.push(format!("{example}: {:?}", modes[0].2[at].error));
        }
        let more_max = STANDBY_BLOCKS_MAX * example.split(" | ").count().min(2) as u64;
        for (is_cluster, one, many) in &modes {
            let Cost { blocks_count, has_woken, .. } = many[at];
            let alone_count = one[at].blocks_count;
            if has_woken || blocks_count > alone_count + more_max {
                faults.push(format!(
                    "{example}: cluster {is_cluster}, wakes {has_woken}, {blocks_count} blocks for {alone_count}"
                ));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
