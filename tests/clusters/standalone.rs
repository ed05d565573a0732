//! Three nodes without cluster mode replicate while links break at any byte, nodes crash, and roles change.
//!
//! - Nodes at the same offset of the same history have the same data.
//! - `WAIT` counts only replicas that have the write, and `FAILOVER` loses none.
//! - Commands, transactions and scripts with keys of several cores are whole on every node, also after a crash.
//! - After the last fault, all replicas get the data of their primary.

use std::thread::{JoinHandle, sleep};
use std::time::Duration;

use slotcore::base::random::Random;

use crate::cluster::{Node, PORT, Value, wait_until};
use crate::linux::{self, Link};
use crate::run::simulate;

const OPTIONS: &str = "--dir /data --bind 0.0.0.0 --protected-mode no --enable-debug-command yes --active-cores all \
    --repl-diskless-sync-delay 0 --repl-backlog-size 16kb --repl-timeout 4 --repl-ping-replica-period 1";
const STEPS_COUNT: usize = 60;
/// Counters whose sum is always 0. They are in both of the databases 3 and 4.
const ACCOUNTS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
/// Pipelines that keep that sum. `$1` and `$2` are two of the accounts.
const TRANSFERS: &[&[&str]] = &[
    &["MULTI", "INCR $1", "DECR $2", "EXEC"],
    &["MULTI", "INCR $1", "INFO keyspace", "DECR $2", "EXEC"],
    &["MULTI", "FLUSHDB", "INCR $1", "DECR $2", "EXEC"],
    &["EVAL \"redis.call('INCR', KEYS[1]) redis.call('DECR', ARGV[1])\" 1 $1 $2"],
    &["MSET a 1 b 2 c 3 d -1 e -2 f -3"],
    &["RENAMENX $1 $2"],
    &["SWAPDB 3 4"],
    &["RPUSH list:$1 x y", "LMOVE list:$1 list:$2 LEFT RIGHT", "RPUSH list:$2 z"],
    &["RPUSH list:$1 w", "BLMOVE list:$1 list:$2 LEFT RIGHT 0.01"],
    &["SORT list:$1 ALPHA LIMIT 0 3 GET # STORE list:$2"],
    // The key has expired before any digest is taken.
    &["PEXPIRE list:$1 1", "DEBUG SLEEP 0.003", "EXISTS list:$1 list:$2"],
];

struct Group {
    /// The primary is the first. Each other node follows one that is before it.
    nodes: Vec<Node>,
    random: Random,
}

impl Group {
    fn step(&mut self) {
        let place = self.random.below(3) as usize;
        let transfers = self.begin_transfers();
        self.check_sums();
        match self.random.below(12) {
            0 => self.set_links(&Link { cut_chance: 0.1, split_chance: 0.5, ..Link::default() }),
            1 => self.set_links(&Link { delay_max: Duration::from_millis(10), ..Link::default() }),
            2 => self.restart(place),
            3 => {
                self.nodes.swap(0, place);
                (0..3).for_each(|place| self.assign_role(place));
            }
            4 if place > 0 => self.fail_over(place),
            5 => {
                let (count, has_files) = (1 + self.random.below(4), ["yes", "no"][self.random.below(2) as usize]);
                self.nodes[place].ask(&format!("CONFIG SET active-cores {count} appendonly {has_files}"));
            }
            6 => drop(self.nodes[place].ask("BGSAVE")),
            _ => self.write(),
        }
        sleep(Duration::from_millis(1 << self.random.below(11)));
        transfers.join().unwrap();
        self.check_offsets();
    }

    /// Sends transfers, and does not wait for their replies.
    fn begin_transfers(&mut self) -> JoinHandle<()> {
        let mut requests = vec![format!("SELECT {}", 3 + self.random.below(2))];
        for _ in 0..self.random.below(12) {
            let [from, to] = [(); 2].map(|()| ACCOUNTS[self.random.below(6) as usize]);
            let transfer = TRANSFERS[self.random.below(TRANSFERS.len() as u64) as usize];
            requests.extend(transfer.iter().map(|line| line.replace("$1", from).replace("$2", to)));
        }
        let mut client = self.nodes[0].client();
        std::thread::spawn(move || requests.iter().take_while(|request| client.try_ask(request).is_ok()).for_each(drop))
    }

    fn check_sums(&mut self) {
        let requests = [format!("SELECT {}", 3 + self.random.below(2)), format!("MGET {}", ACCOUNTS.join(" "))];
        for node in &self.nodes {
            let Value::Array(values) = node.client().ask_all(&requests).remove(1) else { continue };
            let numbers =
                values.iter().filter(|value| !value.is_nil()).map(|value| value.text().parse::<i64>().unwrap());
            assert_eq!(numbers.sum::<i64>(), 0, "{node} has half of a transfer: {values:?}");
            assert_eq!(node.info("unexpected_error_replies"), "0", "{node} could not apply a command");
        }
    }

    fn set_links(&self, link: &Link) {
        for node in &self.nodes {
            self.nodes.iter().for_each(|other| node.host.set_link_to(other.host, link.clone()));
        }
    }

    fn assign_role(&mut self, place: usize) {
        let command = match place {
            0 => "REPLICAOF NO ONE".to_owned(),
            _ => format!("REPLICAOF {} {PORT}", self.nodes[self.random.below(place as u64) as usize].host.ip()),
        };
        wait_until("the node takes its role", || !self.nodes[place].ask(&command).is_error());
    }

    fn restart(&mut self, place: usize) {
        let node = &self.nodes[place];
        [Node::kill, Node::lose_power][self.random.below(2) as usize](node);
        node.start();
        node.wait_until_up();
        self.assign_role(place);
    }

    /// Writes to some database, and then a new mark. Returns the mark and how many replicas have confirmed it.
    fn write_mark(&mut self, wait_ms: u64) -> (String, i64) {
        let (mark, db, length) = (self.random.next_u32(), self.random.below(3), 1 << self.random.below(15));
        self.nodes[0].wait_until_up();
        let replies = self.nodes[0].client().ask_all(&[
            format!("SELECT {db}"),
            format!("RPUSH list {mark:0length$}"),
            "SELECT 0".to_owned(),
            format!("SET mark {mark}"),
            format!("WAIT 2 {wait_ms}"),
        ]);
        assert!(!replies.iter().any(|reply| reply.is_error()), "{replies:?}");
        (format!("'{mark}'"), replies[4].integer())
    }

    fn write(&mut self) {
        let (mark, confirmed_count) = self.write_mark(20);
        let replies = self.nodes[1..].iter().map(|replica| replica.ask("GET mark"));
        // A replica may have begun to load since.
        let holders_count = replies.filter(|reply| *reply == mark.as_str() || reply.is_error()).count();
        assert!(holders_count as i64 >= confirmed_count, "WAIT has counted a replica without the write");
    }

    fn fail_over(&mut self, place: usize) {
        let (mark, _) = self.write_mark(1);
        let (primary, replica) = (&self.nodes[0], &self.nodes[place]);
        primary.ask(&format!("FAILOVER TO {} {PORT} TIMEOUT 500", replica.host.ip()));
        let field = |name| primary.field("INFO replication", name).unwrap();
        wait_until("the failover ends", || field("master_failover_state") == "no-failover");
        if field("role") == "slave" {
            assert_eq!(replica.ask("GET mark"), mark.as_str(), "FAILOVER has lost a write");
            self.nodes.swap(0, place);
        }
        (0..3).for_each(|place| self.assign_role(place));
    }

    fn check_offsets(&self) {
        let states: Vec<(String, String)> = self.nodes.iter().filter_map(offset_and_digest).collect();
        for (offset, digest) in &states {
            assert!(states.iter().all(|other| other.0 != *offset || other.1 == *digest), "{states:?}");
        }
    }
}

/// The node's replication id with its offset, and the digest of its data. `None` while they change.
fn offset_and_digest(node: &Node) -> Option<(String, String)> {
    let replies = node.client().ask_all(&["INFO replication", "DEBUG DIGEST", "INFO replication"]);
    let [before, after] = [replies[0].text(), replies[2].text()].map(|info| {
        let is_wanted = |line: &&str| line.starts_with("master_replid:") || line.starts_with("master_repl_offset:");
        (!info.contains("master_sync_in_progress:1")).then(|| info.lines().filter(is_wanted).collect::<String>())
    });
    Some((before.filter(|before| Some(before) == after.as_ref())?, replies[1].to_string()))
}

#[test]
fn replicas_get_the_data_of_their_primary_through_faults_and_changes_of_roles() {
    simulate(24, |seed| {
        let files = ["--save \"\"", "--save \"1 1\"", "--appendonly yes"][seed as usize % 3];
        let nodes = (0..3).map(|index| Node::new(index, &format!("{OPTIONS} {files} --cores {}", 1 << index)));
        let mut group = Group { nodes: nodes.collect(), random: Random::new(seed) };
        group.nodes.iter().for_each(Node::start);
        group.nodes.iter().for_each(Node::wait_until_up);
        (1..3).for_each(|place| group.assign_role(place));
        (0..STEPS_COUNT).for_each(|_| group.step());
        group.set_links(&Link::default());
        group.write();
        let digest = group.nodes[0].ask("DEBUG DIGEST");
        wait_until("all have the same data", || group.nodes.iter().all(|node| node.ask("DEBUG DIGEST") == digest));
    });
}

#[test]
fn a_replica_with_a_slow_core_takes_over_with_all_that_it_has_received() {
    simulate(8, |seed| {
        let [primary, replica] = [0, 1].map(|index| Node::new(index, &format!("{OPTIONS} --cores 4")));
        [&primary, &replica].into_iter().for_each(Node::start);
        [&primary, &replica].into_iter().for_each(Node::wait_until_up);
        replica.must(&format!("REPLICAOF {} {PORT}", primary.host.ip()));
        wait_until("the replica follows", || primary.client().ask_all(&["INCR c", "WAIT 1 100"])[1] == ":1");
        // One on each core.
        let mut clients = [(); 4].map(|()| replica.client());
        clients.iter_mut().for_each(|client| drop(client.ask("PING")));
        clients[seed as usize % 4].send(&["DEBUG SLEEP 2"]).unwrap();
        sleep(Duration::from_millis(5));
        primary.client().ask_all(&["MSET a 1 b 1", "INCR a"]);
        sleep(Duration::from_millis(5));
        primary.kill();
        sleep(Duration::from_millis(1500 * (seed / 4)));
        assert_eq!(clients[(seed as usize + 1) % 4].ask("REPLICAOF NO ONE"), "+OK");
        assert_eq!(replica.ask("MGET a b"), "['2', '1']");
    });
}

#[test]
fn saturation_spreads_the_slots_in_both_modes() {
    simulate(2, |seed| {
        let mode = ["no", "yes"][seed as usize % 2];
        let node = Node::new(0, &format!("{OPTIONS} --cores 2 --active-cores auto --cluster-enabled {mode}"));
        node.start();
        node.wait_until_up();
        if mode == "yes" {
            node.must("CLUSTER ADDSLOTSRANGE 0 16383");
            wait_until("the cluster is up", || !node.ask("GET a").is_error());
        }
        // Every command reads the clock, so this makes commands take the node's time.
        linux::set_reading_time(Duration::from_micros(200));
        let (pipeline, mut clients) = (["INCR a"; 100], [(); 4].map(|()| node.client()));
        clients.iter_mut().for_each(|client| client.send(&pipeline).unwrap());
        let spread = (0..1000).find_map(|round| {
            let client = &mut clients[round % 4];
            (0..pipeline.len()).for_each(|_| assert!(!client.receive().unwrap().is_error()));
            client.send(&pipeline).unwrap();
            let log = node.process().output();
            Some(log.split_once("2 core(s) are active, ")?.1.split_once(' ')?.0.to_owned())
        });
        assert_eq!(spread.as_deref(), Some("2"));
    });
}

#[test]
fn blocking_commands_with_keys_of_two_cores_work_while_a_snapshot_keeps_their_slots_apart() {
    simulate(2, |_| {
        let node = Node::new(0, &format!("{OPTIONS} --cores 4 --rdb-key-save-delay 10000000"));
        node.start();
        node.wait_until_up();
        node.client().ask_all(&["XADD {a}s 1-1 old 1", "XADD {b}s 1-1 old 1", "BGSAVE"]);
        let mut reader = node.client();
        reader.send(&["XREAD BLOCK 0 STREAMS {a}s {b}s $ $"]).unwrap();
        let begun = linux::now();
        assert_eq!(node.ask("BRPOP {a}l {b}l 1"), Value::NullArray);
        assert!((1000..1300).contains(&(linux::now() - begun).as_millis()));
        node.must("XADD {b}s 2-1 new 1");
        assert_eq!(reader.receive().unwrap(), "[['{b}s', [['2-1', ['new', '1']]]]]");
        assert_eq!(node.info("rdb_bgsave_in_progress"), "1");
    });
}
