//! Three nodes without cluster mode replicate while links break at any byte, nodes crash, and roles change.
//!
//! - Nodes at the same offset of the same history have the same data.
//! - `WAIT` counts only replicas that have the write, and `FAILOVER` loses none.
//! - After the last fault, all replicas get the data of their primary.

use std::thread::sleep;
use std::time::Duration;

use slotcore::base::random::Random;

use crate::cluster::{Node, PORT, wait_until};
use crate::linux::Link;
use crate::run::simulate;

const OPTIONS: &str = "--dir /data --bind 0.0.0.0 --protected-mode no --enable-debug-command yes --active-cores all \
    --repl-diskless-sync-delay 0 --repl-backlog-size 16kb --repl-timeout 4 --repl-ping-replica-period 1";
const STEPS_COUNT: usize = 60;

struct Group {
    /// The primary is the first. Each other node follows one that is before it.
    nodes: Vec<Node>,
    random: Random,
}

impl Group {
    fn step(&mut self) {
        let place = self.random.below(3) as usize;
        match self.random.below(10) {
            0 => self.set_links(&Link { cut_chance: 0.1, split_chance: 0.5, ..Link::default() }),
            1 => self.set_links(&Link { delay_max: Duration::from_millis(10), ..Link::default() }),
            2 => self.restart(place),
            3 => {
                self.nodes.swap(0, place);
                (0..3).for_each(|place| self.assign_role(place));
            }
            4 if place > 0 => self.fail_over(place),
            _ => self.write(),
        }
        sleep(Duration::from_millis(1 << self.random.below(11)));
        self.check_offsets();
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
