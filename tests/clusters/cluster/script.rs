//! Short forms for scripted tests.

use std::io::Write;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use slotcore::base::slot::SLOTS_COUNT;

use super::{Client, Cluster, Node, OPTIONS, PORT, Value, wait_until};
use crate::linux::Link;

/// What is acknowledged is on the disk, and comes back with the node.
pub const DURABLE: &str = "--appendonly yes --appendfsync always";
/// No node is found failing while it restarts or pauses. News spread quickly all the same.
pub const PATIENT: &str = "--cluster-node-timeout 30000 --cluster-ping-interval 500";

/// The options for 1, 2 or 4 cores, by the seed, and then `options`.
pub fn with_cores(seed: u64, options: &str) -> String {
    format!("--cores {} --active-cores all {options}", 1 << (seed % 3))
}

/// The options for one replication mode and one `appendfsync`. Six seeds in a row have all pairs.
pub fn with_durability(seed: u64, options: &str) -> String {
    let mode = ["async", "sync"][seed as usize % 2];
    let policy = ["no", "everysec", "always"][seed as usize % 3];
    format!("--replication-mode {mode} --appendonly yes --appendfsync {policy} {options}")
}

impl Cluster {
    /// Cuts all links between `node` and the other nodes, or mends them.
    pub fn isolate(&self, node: &Node, is_down: bool) {
        for other in self.nodes().iter().filter(|other| *other != node) {
            node.host.set_link_to(other.host, Link { is_down, ..Link::default() });
            other.host.set_link_to(node.host, Link { is_down, ..Link::default() });
        }
    }

    /// Starts nodes that do not know each other.
    pub fn unjoined(nodes_count: usize, options: &str) -> Cluster {
        let cluster = Cluster { options: format!("{OPTIONS} {options}"), nodes: Mutex::default() };
        (0..nodes_count).for_each(|_| _ = cluster.start_node());
        cluster.nodes().iter().for_each(Node::wait_until_up);
        cluster
    }

    /// [`unjoined`](Self::unjoined), then [`join`](Self::join).
    pub fn joined(shards_count: usize, followed: &[usize], options: &str) -> Cluster {
        let cluster = Cluster::unjoined(shards_count + followed.len(), options);
        cluster.join(followed);
        cluster
    }

    /// The last nodes become replicas of those that `followed` names. The others share the slots, in their order.
    pub fn join(&self, followed: &[usize]) {
        let count = self.nodes().len() - followed.len();
        let share = |index: usize| Some(index * SLOTS_COUNT / count..=(index + 1) * SLOTS_COUNT / count - 1);
        self.join_with(&(0..count).map(share).collect::<Vec<_>>(), followed);
    }

    /// As [`join`](Self::join), with the slots of each primary.
    pub fn join_with(&self, ranges: &[Option<RangeInclusive<usize>>], followed: &[usize]) {
        let nodes = self.nodes();
        let (primaries, replicas) = nodes.split_at(ranges.len());
        for (node, range) in primaries.iter().zip(ranges) {
            if let Some(range) = range {
                node.must(&format!("CLUSTER ADDSLOTSRANGE {} {}", range.start(), range.end()));
            }
            node.must(&format!("CLUSTER SET-CONFIG-EPOCH {}", node.index + 1));
        }
        for node in &nodes[1..] {
            nodes[0].must(&format!("CLUSTER MEET {} {PORT}", node.host.ip()));
        }
        for (replica, primary) in replicas.iter().zip(followed) {
            let order = format!("CLUSTER REPLICATE {}", nodes[*primary].id());
            wait_until("the replica knows its primary", || replica.ask(&order) == "+OK");
        }
        self.wait_until_settled();
    }

    /// As [`start_node`](Self::start_node), with more options. Waits until the node is up.
    pub fn start_node_with(&self, options: &str) -> Node {
        let mut nodes = self.nodes.lock().unwrap();
        let node = Node::new(nodes.len(), &format!("{} {options}", self.options));
        node.restart();
        nodes.push(node.clone());
        node
    }

    /// A node on a new host with the files that `original` has now. It does not run yet, and does not count as a node.
    pub fn clone_of(&self, original: &Node) -> Node {
        let clone = self.add_host();
        clone.dismiss();
        clone.restore_volume(original.copy_volume());
        clone
    }

    /// The first `N` nodes.
    pub fn first<const N: usize>(&self) -> [Node; N] {
        std::array::from_fn(|index| self.node(index))
    }
}

impl Node {
    /// As [`ask`](Self::ask), and the reply is no error.
    #[track_caller]
    pub fn must(&self, command: &str) -> Value {
        let reply = self.ask(command);
        assert!(!reply.is_error(), "{command} on {self}: {reply}");
        reply
    }

    /// Whether the reply is an error with this first word.
    pub fn refuses(&self, command: &str, code: &str) -> bool {
        matches!(self.ask(command), Value::Error(text) if text.starts_with(code))
    }

    /// A field of `INFO`. It is empty if there is none.
    pub fn info(&self, name: &str) -> String {
        self.field("INFO", name).unwrap_or_default()
    }

    /// The text of `INFO guards`.
    #[track_caller]
    pub fn guards(&self) -> String {
        self.must("INFO guards").text()
    }

    /// Waits until the latest process has logged `text`.
    pub fn wait_for_log(&self, text: &str) {
        wait_until(&format!("{self} logs '{text}'"), || self.process().output().contains(text));
    }

    pub fn wait_for_data_of(&self, primary: &Node) {
        let is_same = || self.ask("DEBUG DIGEST") == primary.must("DEBUG DIGEST");
        wait_until(&format!("{self} has the data of {primary}"), is_same);
    }

    /// SIGTERM. Waits for the end.
    pub fn shut_down(&self) {
        self.process().terminate();
        self.wait_until_stopped();
    }

    /// Kills the node if it runs, starts it, and waits until it has loaded its data.
    pub fn restart(&self) {
        if self.is_running() {
            self.kill();
        }
        self.start();
        self.wait_until_up();
    }

    /// Kills a node without append-only files, and starts an empty one with another id at its address.
    pub fn replace(&self) {
        self.kill();
        self.host.run(|| ["/data/nodes.conf", "/data/dump.rdb"].map(|path| std::fs::remove_file(path).is_ok()));
        self.restart();
    }

    /// Replaces a file in `/data`, and syncs it.
    pub fn write_file(&self, path: &'static str, text: String) {
        self.host.run(move || {
            let mut file = std::fs::File::create(path).unwrap();
            file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).unwrap();
            std::fs::File::open("/data").and_then(|folder| folder.sync_all()).unwrap();
        });
    }

    /// A snapshot of the volume of this running node.
    pub fn copy_volume(&self) -> Volume {
        self.process().pause();
        let files = self.host.run(|| read_files(Path::new("/data")));
        self.process().resume();
        files
    }

    /// Replaces all files of this node, which must not run.
    pub fn restore_volume(&self, volume: Volume) {
        self.host.run(move || {
            read_files(Path::new("/data")).into_iter().for_each(|(path, _)| std::fs::remove_file(path).unwrap());
            for (path, content) in volume {
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(path, content).unwrap();
            }
        });
    }

    /// Makes this replica the primary. A primary whose slots change hands does not help, so the order may be repeated.
    pub fn take_over(&self) {
        for _ in 0..4 {
            wait_until("the order is accepted", || !self.ask("CLUSTER FAILOVER").is_error());
            for _ in 0..140 {
                sleep_ms(50);
                if self.is_primary() {
                    return;
                }
            }
        }
        panic!("{self} does not take over");
    }
}

/// Files with their contents.
pub type Volume = Vec<(PathBuf, Vec<u8>)>;

fn read_files(path: &Path) -> Volume {
    match path.is_dir() {
        true => std::fs::read_dir(path).unwrap().flat_map(|entry| read_files(&entry.unwrap().path())).collect(),
        false => vec![(path.to_owned(), std::fs::read(path).unwrap())],
    }
}

impl Client {
    /// Sends each command, and compares its reply.
    #[track_caller]
    pub fn check(&mut self, rows: &[(&str, &str)]) {
        for (command, reply) in rows {
            assert_eq!(self.ask(command).to_string(), *reply, "{command}");
        }
    }
}

pub fn sleep_ms(millis: u64) {
    std::thread::sleep(std::time::Duration::from_millis(millis));
}
