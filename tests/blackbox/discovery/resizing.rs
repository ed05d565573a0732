//! `cluster-discovery-resize` and `slotcore leave`.

use std::collections::HashMap;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, thread};

use super::{FORM_LIMIT, Node, REPLACE_LIMIT, hosts, must_be_in_order};
use crate::support::ports::free_port;
use crate::support::{Client, Kind, Server, StopAtEnd, Value, WRONG_DATA, holds_within};
use crate::tls::authority::Authority;

const KEYS_COUNT: usize = 200;
/// The default of common clients.
const REDIRECTIONS_MAX: usize = 16;

/// A client that reads the map of the slots again after a redirection, and never repeats a request that has failed.
#[derive(Default)]
struct Router {
    connections: HashMap<u16, Client>,
    /// The first and the last slot, and the port of their primary.
    ranges: Vec<(i64, i64, u16)>,
    /// The slot of each key.
    slots: Vec<i64>,
}

impl Router {
    fn new(port: u16) -> Router {
        let mut router = Router::default();
        let slot = |key| router.client(port).must(&format!("CLUSTER KEYSLOT key:{key}")).integer();
        router.slots = (0..KEYS_COUNT).map(slot).collect();
        router.read_map(port);
        router
    }

    fn client(&mut self, port: u16) -> &mut Client {
        self.connections.entry(port).or_insert_with(|| {
            let mut client = Client::connect(&format!("127.0.0.1:{port}")).expect("a node");
            client.must("AUTH secret");
            client
        })
    }

    fn read_map(&mut self, port: u16) {
        let range = |range: &[Value]| (range[0].integer(), range[1].integer(), range[2].items()[1].integer() as u16);
        self.ranges = self.client(port).must("CLUSTER SLOTS").items().iter().map(Value::items).map(range).collect();
    }

    fn increment(&mut self, key: usize) -> i64 {
        let owner = self.ranges.iter().find(|(first, last, _)| (*first..=*last).contains(&self.slots[key]));
        let mut port = owner.expect("every slot has an owner").2;
        for _ in 0..REDIRECTIONS_MAX {
            let reply = self.client(port).line(&format!("INCR key:{key}"));
            let text = reply.to_string();
            let Some(moved) = text.strip_prefix("-MOVED ") else {
                assert!(!reply.is_error(), "key:{key} at port {port}: {reply}");
                return reply.value.integer();
            };
            port = moved.rsplit(':').next().unwrap().parse().unwrap();
            self.read_map(port);
        }
        panic!("the redirections of key:{key} do not end");
    }
}

fn leave(port: u16, words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_slotcore"));
    command.arg("leave").args(words).env_clear().env("SLOTCORE_PORT", port.to_string()).env("REDISCLI_AUTH", "secret");
    command
}

/// The exit code, and all that was printed.
fn run(command: &mut Command) -> (Option<i32>, String) {
    let output = command.output().expect("slotcore runs");
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// The words of a node's own line in CLUSTER NODES.
fn own_line(node: &Node) -> Vec<String> {
    let lines = node.ask("CLUSTER NODES").expect("an answer");
    lines.lines().find(|line| line.contains("myself")).unwrap().split(' ').map(str::to_owned).collect()
}

fn slots_count(node: &Node) -> usize {
    let count = |range: &String| match range.split_once('-') {
        Some((first, last)) => last.parse::<usize>().unwrap() - first.parse::<usize>().unwrap() + 1,
        None => 1,
    };
    own_line(node)[8..].iter().map(count).sum()
}

fn is_even(nodes: &[Node]) -> bool {
    let share = 16384 / (nodes.len() / 2);
    nodes.iter().map(slots_count).all(|count| count == 0 || count.abs_diff(share) <= share / 50)
}

#[test]
fn a_cluster_grows_and_shrinks_under_writes_without_an_error() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    let ports: Vec<u16> = (0..8).map(|_| free_port()).collect();
    let start = |number: usize, known: &[u16]| {
        let zone = ["a", "b"][number % 2];
        let host = format!("host-{number}");
        let words =
            ["--cluster-discovery-resize", "yes", "--availability-zone", zone, "--cluster-discovery-host", &host];
        Node::start_with(ports[number], &hosts(known), &words)
    };
    let mut nodes: Vec<Node> = (0..6).map(|number| start(number, &ports[..6])).collect();
    must_be_in_order(&nodes.iter().collect::<Vec<_>>(), FORM_LIMIT, "no cluster of six");
    let lines: Vec<Vec<String>> = nodes.iter().map(own_line).collect();
    for (number, line) in lines.iter().enumerate() {
        let primary = lines.iter().position(|primary| primary[0] == line[3]);
        assert!(primary.is_none_or(|primary| primary % 2 != number % 2), "a shard is in one zone: {lines:?}");
    }

    let library = "#!lua name=own\nredis.register_function('one', function() return 1 end)";
    let mut admin = Router::default();
    for node in nodes.iter().filter(|node| slots_count(node) > 0) {
        assert!(!admin.client(node.port).cmd(&["FUNCTION", "LOAD", library]).is_error());
    }

    let stop = AtomicBool::new(false);
    let mut router = Router::new(ports[0]);
    let mut counts = [0; KEYS_COUNT];
    thread::scope(|scope| {
        let _stop = StopAtEnd(&stop);
        scope.spawn(|| {
            for key in (0..KEYS_COUNT).cycle().take_while(|_| !stop.load(Ordering::Relaxed)) {
                counts[key] += 1;
                assert_eq!(router.increment(key), counts[key], "{WRONG_DATA} key:{key}");
                thread::sleep(Duration::from_millis(1));
            }
        });
        nodes.extend((6..8).map(|number| start(number, &ports)));
        must_be_in_order(&nodes.iter().collect::<Vec<_>>(), REPLACE_LIMIT, "no fourth shard");
        let evens_out = || {
            thread::sleep(Duration::from_millis(200));
            is_even(&nodes)
        };
        assert!(holds_within(REPLACE_LIMIT, evens_out));
        for node in nodes.iter().filter(|node| slots_count(node) > 0) {
            assert_eq!(admin.client(node.port).must("FCALL one 0").integer(), 1);
        }

        // Two primaries: one shard must go, and its replica must take over in the other.
        let leaving: Vec<u16> =
            nodes.iter().filter(|node| slots_count(node) > 0).map(|node| node.port).take(2).collect();
        let tools: Vec<_> = leaving
            .iter()
            .copied()
            .map(|port| scope.spawn(move || run(&mut leave(port, &["--timeout", "120"]))))
            .collect();
        for tool in tools {
            let (code, printed) = tool.join().unwrap();
            assert_eq!(code, Some(0), "{printed}");
        }
        for node in nodes.iter().filter(|node| leaving.contains(&node.port)) {
            let snapshot = fs::read(node.dir.join("dump.rdb")).unwrap();
            assert!(!snapshot.windows(4).any(|bytes| bytes == b"key:"), "a restart would load old keys");
        }
        nodes.retain(|node| !leaving.contains(&node.port));
        must_be_in_order(&nodes.iter().collect::<Vec<_>>(), REPLACE_LIMIT, "no cluster of six after two have left");
        assert!(is_even(&nodes));
    });
    let mut router = Router::new(nodes[0].port);
    for (key, count) in counts.iter().enumerate() {
        assert_eq!(router.increment(key), count + 1, "{WRONG_DATA} key:{key}");
    }
}

#[test]
fn a_primary_that_has_become_empty_loads_no_old_keys_at_its_next_start() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    let port = free_port();
    let node = Node::start_with(port, &hosts(&[port]), &[]);
    assert!(holds_within(FORM_LIMIT, || node.ask("CLUSTER ADDSLOTSRANGE 0 16383").is_some()));
    assert!(holds_within(FORM_LIMIT, || node.ask("SET key:old v").is_some()));
    node.ask("SAVE").expect("a snapshot");
    // Discovery must have seen the node with its slots.
    for _ in 0..2 {
        node.ask("CONFIG RESETSTAT").expect("an answer");
        assert!(holds_within(FORM_LIMIT, || node.ask("INFO commandstats").unwrap().contains("cmdstat_cluster|nodes")));
    }
    for line in ["FLUSHDB", "CLUSTER DELSLOTSRANGE 0 16383"] {
        node.ask(line).expect(line);
    }
    let has_old_keys = || fs::read(node.dir.join("dump.rdb")).unwrap().windows(4).any(|bytes| bytes == b"key:");
    assert!(holds_within(FORM_LIMIT, || !has_old_keys()));
}

#[test]
fn a_node_that_cannot_leave_keeps_its_slots_and_says_what_to_do() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    let ports: Vec<u16> = (0..3).map(|_| free_port()).collect();
    let words = ["--cluster-discovery-resize", "yes", "--cluster-discovery-replicas", "0"];
    let nodes: Vec<Node> = ports.iter().map(|port| Node::start_with(*port, &hosts(&ports), &words)).collect();
    let is_up = |node: &Node| node.ask("CLUSTER INFO").is_some_and(|info| info.contains("cluster_state:ok"));
    assert!(holds_within(FORM_LIMIT, || nodes.iter().all(is_up)));
    let (code, printed) = run(&mut leave(ports[0], &[]));
    assert_eq!(code, Some(1));
    assert!(printed.contains("3 nodes must stay, and only 2 would") && printed.contains("scale the"), "{printed}");
    assert_eq!(nodes.iter().map(slots_count).sum::<usize>(), 16384);

    nodes[1].ask("CONFIG SET cluster-discovery-resize no").expect("the option can be changed");
    let (code, printed) = run(&mut leave(ports[1], &[]));
    assert!(code == Some(1) && printed.contains("needs cluster-discovery and cluster-discovery-resize"), "{printed}");
}

#[test]
fn a_pod_leaves_only_if_its_stateful_set_is_scaled_below_it() {
    let node = Server::slotcore(&["--cluster-enabled", "yes", "--requirepass", "secret"]);
    let authority = Authority::new();
    let account = authority.path("");
    fs::write(authority.path("namespace"), "shop").unwrap();
    fs::write(authority.path("token"), "token\n").unwrap();
    let answers = authority.path("apis/apps/v1/namespaces/shop/statefulsets/cache");
    fs::create_dir_all(&answers).unwrap();
    // It answers each request with the file of that path.
    let mut api = Command::new("timeout")
        .args(["120", "openssl", "s_server", "-HTTP", "-accept", "127.0.0.1:0", "-naccept", "5"])
        .args(["-cert", "node.crt", "-key", "node.key"])
        .current_dir(&account)
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("openssl runs");
    let mut printed = BufReader::new(api.stdout.take().unwrap()).lines().map(Result::unwrap);
    let accepts = printed.find(|line| line.starts_with("ACCEPT")).expect("a port");
    let scale = |spec: &str| format!("200 OK\r\n\r\n{{\"kind\": \"Scale\", \"spec\": {{{spec}}}}}");
    for (answer, expected) in [
        (scale("\"replicas\": 7"), (0, "stays in the cluster")),
        (scale("\"replicas\": 6"), (0, "is part of no cluster")),
        (scale(""), (0, "stays in the cluster")),
        ("404 Not Found\r\n\r\n{}".to_owned(), (0, "stays in the cluster")),
        ("403 Forbidden\r\n\r\n{}".to_owned(), (1, "needs the right to get statefulsets/scale")),
    ] {
        fs::write(format!("{answers}/scale"), format!("HTTP/1.0 {answer}")).unwrap();
        let (code, printed) = run(leave(node.port, &["--statefulset", "cache"]).envs([
            ("HOSTNAME", "cache-6"),
            ("KUBERNETES_SERVICE_HOST", "127.0.0.1"),
            ("KUBERNETES_SERVICE_PORT", accepts.rsplit(':').next().unwrap()),
            ("KUBERNETES_SERVICE_ACCOUNT_DIR", &account),
        ]));
        assert!(code == Some(expected.0) && printed.contains(expected.1), "{answer}: {printed}");
    }
    api.wait().unwrap();
}
