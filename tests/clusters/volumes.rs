//! Volumes that go back, files whose end is not exactly known, and replicas with full disks.
//!
//! Sixteen seeds in a row have clusters and groups, both modes of replication, each `appendfsync`, and snapshots alone.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use slotcore::base::random::Random;
use slotcore::runtime::check_aof::{WithoutCopy, truncate_to_timestamp};

use crate::cluster::script::{DURABLE, PATIENT, sleep_ms, with_cores};
use crate::cluster::{Cluster, Node, eventually, wait_until};
use crate::linux::{Disk, Link};
use crate::run::simulate;

const TIMEOUT_MS: u64 = 3000;
const SNAPSHOTS: &str = "--save \"1 1\"";
const FILES: [&str; 4] = [DURABLE, "--appendonly yes", "--appendonly yes --appendfsync no", SNAPSHOTS];
const SETUPS_COUNT: u64 = 16;

/// The files of a node at one moment.
struct Volume(Vec<(PathBuf, Vec<u8>)>);

impl Volume {
    fn of(node: &Node) -> Volume {
        node.is_running().then(|| node.process().pause());
        let read = |path: PathBuf| (path.clone(), fs::read(path).unwrap());
        let volume = node.host.run(move || Volume(paths().into_iter().map(read).collect()));
        node.is_running().then(|| node.process().resume());
        volume
    }

    fn restore(self, node: &Node) {
        node.host.run(move || {
            paths().into_iter().for_each(|path| fs::remove_file(path).unwrap());
            self.0.into_iter().for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
        });
    }
}

fn paths() -> Vec<PathBuf> {
    let entries = ["/data", "/data/appendonlydir"].into_iter().flat_map(fs::read_dir).flatten();
    entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_file()).collect()
}

/// The nodes that have the counter `b`.
struct Shard {
    cluster: Cluster,
    nodes: Vec<Node>,
    is_sync: bool,
    count: i64,
}

impl Shard {
    fn new(seed: u64, is_group: bool, is_sync: bool, options: &str) -> Shard {
        let mode = if is_sync { "sync" } else { "async" };
        let options =
            with_cores(seed, &format!("--replication-mode {mode} --cluster-node-timeout {TIMEOUT_MS} {options}"));
        let cluster = if is_group { Cluster::group(3, 0, &options) } else { Cluster::joined(3, &[0], &options) };
        let nodes = if is_group { cluster.nodes() } else { vec![cluster.node(0), cluster.node(3)] };
        let mut shard = Shard { cluster, nodes, is_sync, count: 0 };
        shard.count_up(&shard.wait_until_whole(), 5);
        sleep_ms(2500);
        shard
    }

    /// Also returns whether the nodes have append-only files.
    fn drawn(seed: u64) -> (Shard, bool) {
        let files = FILES[seed as usize / 4 % FILES.len()];
        (Shard::new(seed, seed % 2 == 1, seed % 4 < 2, files), files != SNAPSHOTS)
    }

    /// Waits until all nodes are ready, and in the set. Returns the primary.
    fn wait_until_whole(&self) -> Node {
        let has_set = |node: &Node| node.info("sync_state") == "on" && node.info("sync_member") == "1";
        let follows = |node: &Node| node.info("master_link_status") != "down";
        let is_ready =
            |node: &Node| node.info("readiness") == "ready" && follows(node) && (!self.is_sync || has_set(node));
        eventually(Duration::from_millis(5 * TIMEOUT_MS), || {
            let primary = self.nodes.iter().find(|node| node.info("takes_writes") == "1");
            primary.filter(|_| self.nodes.iter().all(is_ready)).cloned().ok_or("the shard is not whole".to_owned())
        })
    }

    fn count_up(&mut self, primary: &Node, times: u64) {
        let mut client = primary.client();
        for _ in 0..times {
            self.count += 1;
            assert_eq!(client.ask("INCR b").integer(), self.count);
        }
    }

    /// Checks that the shard serves again, and that all its nodes have every write. Returns the primary.
    #[track_caller]
    fn check(&mut self) -> Node {
        let primary = self.wait_until_whole();
        assert_eq!(primary.must("GET b").text(), self.count.to_string(), "writes are lost");
        self.count_up(&primary, 1);
        self.nodes.iter().for_each(|node| node.wait_for_data_of(&primary));
        primary
    }

    fn pair(&self) -> [Node; 2] {
        [0, 1].map(|place| self.nodes[place].clone())
    }
}

fn set_cut_off(one: &Node, other: &Node, is_down: bool) {
    one.host.reset_connections_with(other.host);
    one.host.set_link_to(other.host, Link { is_down, ..Link::default() });
    other.host.set_link_to(one.host, Link { is_down, ..Link::default() });
}

#[test]
fn an_older_volume_erases_no_newer_copy() {
    simulate(SETUPS_COUNT, |seed| {
        let (mut shard, has_files) = Shard::drawn(seed);
        let random = &mut Random::new(seed);
        for round in 0..2 {
            let primary = shard.wait_until_whole();
            let node = if round == 0 { primary } else { shard.nodes[random.below(2) as usize].clone() };
            // Only with sync can copies of different histories be compared, and those that differ by one write.
            if shard.is_sync && (!has_files || random.below(2) == 0) {
                node.shut_down();
            }
            let volume = Volume::of(&node);
            (!node.is_running()).then(|| node.restart());
            shard.count_up(&shard.wait_until_whole(), if shard.is_sync { 1 } else { 20 } + 30 * random.below(2));
            sleep_ms(300);
            let mut ending = if has_files && random.below(3) > 0 { shard.cluster.nodes() } else { vec![node.clone()] };
            ending.iter().for_each(Node::kill);
            volume.restore(&node);
            ending.sort_by_cached_key(|_| random.next_u64());
            for node in ending {
                node.start();
                sleep_ms(random.below(300));
            }
            shard.check();
            sleep_ms(2500);
        }
    });
}

#[test]
fn a_member_on_an_older_volume_waits_for_one_that_returns_late() {
    simulate(4, |seed| {
        let mut shard = Shard::new(seed, false, true, FILES[seed as usize % 3]);
        let [primary, replica] = shard.pair();
        let [older, late] = if seed % 2 == 0 { [&primary, &replica] } else { [&replica, &primary] };
        let volume = Volume::of(older);
        shard.count_up(&primary, 1);
        sleep_ms(2000);
        shard.nodes.iter().for_each(Node::kill);
        for voter in [1, 2].map(|index| shard.cluster.node(index)).iter().filter(|_| seed % 4 >= 2) {
            voter.shut_down();
            voter.start();
        }
        volume.restore(older);
        older.restart();
        sleep_ms(3 * TIMEOUT_MS);
        assert_eq!(older.info("sync_state"), "no-member");
        late.restart();
        shard.check();
    });
}

/// The voters crash too, and forget the primary's floor. So it serves on the older volume until the replica is back.
#[test]
fn a_late_replica_keeps_its_newer_copy_until_an_operator_chooses() {
    simulate(6, |seed| {
        let mut shard = Shard::new(seed, false, true, FILES[seed as usize % 3]);
        let [primary, replica] = shard.pair();
        let volume = Volume::of(&primary);
        let older_count = shard.count;
        shard.count_up(&primary, 50);
        shard.cluster.nodes().iter().for_each(Node::kill);
        volume.restore(&primary);
        shard.cluster.nodes().iter().filter(|node| **node != replica).for_each(Node::restart);
        wait_until("the primary serves", || primary.ask("GET b") == format!("'{older_count}'").as_str());
        replica.restart();
        sleep_ms(4 * TIMEOUT_MS);
        assert_eq!(replica.info("master_link_status"), "down");
        primary.wait_for_log("That replica has writes");
        let chosen = if seed % 2 == 0 { replica } else { primary.clone() };
        chosen.must("CLUSTER FAILOVER FORCE ACCEPT-DATA-LOSS");
        wait_until("the chosen node leads", || chosen.info("takes_writes") == "1");
        shard.count = if chosen == primary { older_count } else { shard.count };
        assert!(shard.check() == chosen);
    });
}

#[test]
fn an_operator_can_let_an_older_volume_lead() {
    simulate(2, |seed| {
        let mut shard = Shard::new(seed, false, true, &format!("{DURABLE} --cluster-replica-no-failover yes"));
        let [primary, _] = shard.pair();
        let volume = Volume::of(&primary);
        primary.client().ask_all(&["INCR b"; 50]);
        sleep_ms(2000);
        // Either the other nodes remember its floor, or only the replica's offset tells.
        let ending = if seed % 2 == 0 { vec![primary.clone()] } else { shard.cluster.nodes() };
        ending.iter().for_each(Node::kill);
        volume.restore(&primary);
        ending.iter().for_each(Node::restart);
        sleep_ms(4 * TIMEOUT_MS);
        assert!(primary.refuses("GET b", "CLUSTERDOWN"));
        primary.must("CLUSTER FAILOVER FORCE ACCEPT-DATA-LOSS");
        assert!(shard.check() == primary);
    });
}

#[test]
fn restored_files_lead_if_those_of_the_replica_are_deleted() {
    simulate(2, |seed| {
        let mut shard = Shard::new(seed, false, false, [DURABLE, SNAPSHOTS][seed as usize % 2]);
        let [primary, replica] = shard.pair();
        let volume = Volume::of(&primary);
        primary.client().ask_all(&["INCR b"; 50]);
        [&replica, &primary].into_iter().for_each(Node::shut_down);
        let mut emptied = Volume::of(&replica);
        emptied.0.retain(|(path, _)| path.ends_with("nodes.conf"));
        emptied.restore(&replica);
        volume.restore(&primary);
        shard.nodes.iter().for_each(Node::restart);
        assert!(shard.check() == primary);
    });
}

#[test]
fn a_replica_within_the_range_of_the_files_does_not_replace_them() {
    simulate(4, |seed| {
        let options = format!("{PATIENT} --appendonly yes --appendfsync no --cores 2 --active-cores 1");
        let mut shard = Shard::new(seed, false, false, &options);
        let [primary, replica] = shard.pair();
        // From here on, the lower end of the range stays.
        primary.must("CONFIG SET active-cores all");
        wait_until("the slots are spread", || primary.field("INFO cores", "slot_cores").as_deref() == Some("2"));
        sleep_ms(500);
        shard.count_up(&primary, 20);
        replica.wait_for_data_of(&primary);
        if seed % 2 == 0 {
            replica.shut_down()
        } else {
            set_cut_off(&primary, &replica, true)
        }
        shard.count_up(&primary, [1, 50][seed as usize / 2 % 2]);
        sleep_ms(300);
        primary.kill();
        // The kernel has written everything back by itself.
        primary.host.run(|| paths().into_iter().for_each(|path| fs::File::open(path).unwrap().sync_all().unwrap()));
        primary.lose_power();
        set_cut_off(&primary, &replica, false);
        shard.nodes.iter().filter(|node| !node.is_running()).for_each(Node::start);
        assert!(shard.check() == primary);
    });
}

#[test]
fn a_replica_of_a_parted_history_does_not_replace_a_snapshot() {
    simulate(2, |seed| {
        let mut shard = Shard::new(seed, false, false, "--save \"3600 1\"");
        let [primary, replica] = shard.pair();
        primary.must("SAVE");
        primary.client().ask_all(&["INCR b"; 50]);
        replica.wait_for_data_of(&primary);
        set_cut_off(&primary, &replica, true);
        primary.restart();
        wait_until("the primary serves", || primary.ask("GET b") == "'5'");
        shard.count_up(&primary, 1);
        primary.shut_down();
        set_cut_off(&primary, &replica, false);
        primary.restart();
        assert!(shard.check() == primary);
    });
}

#[test]
fn pings_do_not_make_a_replica_newer_than_complete_files() {
    simulate(2, |seed| {
        let mut shard = Shard::new(seed, false, false, "--appendonly yes --repl-ping-replica-period 1");
        let [primary, _] = shard.pair();
        sleep_ms(25_000);
        primary.restart();
        assert!(shard.check() == primary);
    });
}

#[test]
fn the_primary_of_a_quiet_set_keeps_its_role_after_a_crash() {
    simulate(4, |seed| {
        let mut shard = Shard::new(seed, false, true, "--appendonly yes --repl-ping-replica-period 1");
        let [primary, _] = shard.pair();
        shard.count_up(&primary, seed % 2 * 3);
        sleep_ms(2);
        primary.restart();
        assert!(shard.check() == primary);
    });
}

#[test]
fn marks_from_before_a_relocation_do_not_make_a_volume_look_older() {
    simulate(2, |seed| {
        let options = "--appendonly yes --cluster-replica-no-failover yes --cores 2 --active-cores 1";
        let mut shard = Shard::new(seed, false, true, options);
        let [primary, _] = shard.pair();
        // Core 0 gets the last file of the manifest, and writes only marks into it.
        for count in ["2", "1"] {
            primary.must(&format!("CONFIG SET active-cores {count}"));
            wait_until("the slots have moved", || primary.field("INFO cores", "slot_cores").as_deref() == Some(count));
            sleep_ms(500);
        }
        for _ in 0..2 {
            primary.restart();
            assert!(shard.check() == primary);
            // The other nodes hear its floor.
            sleep_ms(2500);
        }
    });
}

#[test]
fn a_primary_outlives_the_full_disks_of_its_replicas() {
    simulate(SETUPS_COUNT, |seed| {
        let (mut shard, _) = Shard::drawn(seed);
        let primary = shard.wait_until_whole();
        // With sync, a group needs a majority that can store a smaller set.
        let replicas = shard.nodes.iter().filter(|node| **node != primary).take(if shard.is_sync { 1 } else { 2 });
        let replicas: Vec<Node> = replicas.cloned().collect();
        replicas.iter().for_each(|node| node.host.set_disk(Disk { free_bytes: Some(0), ..Disk::default() }));
        for _ in 0..20 {
            shard.count_up(&primary, 1);
            sleep_ms(TIMEOUT_MS / 8);
        }
        for replica in &replicas {
            assert_eq!([replica.info("master_link_status"), replica.info("may_be_promoted")], ["down", "0"]);
            replica.host.set_disk(Disk::default());
        }
        assert!(shard.check() == primary);
    });
}

#[test]
fn an_operator_goes_back_on_purpose() {
    simulate(4, |seed| {
        let (is_group, rewinds) = (seed % 2 == 0, seed % 4 < 2);
        let mut shard = Shard::new(seed, is_group, true, "--appendonly yes --aof-timestamp-enabled yes");
        let primary = shard.wait_until_whole();
        let volume = Volume::of(&primary);
        let good_s = primary.must("TIME").items()[0].text().parse().unwrap();
        sleep_ms(1100);
        (0..30).for_each(|_| _ = primary.must("INCR b"));
        sleep_ms(2500);
        let replicas: Vec<Node> = shard.nodes.iter().filter(|node| **node != primary).cloned().collect();
        replicas.iter().chain([&primary]).for_each(Node::shut_down);
        if rewinds {
            let manifest = Path::new("/data/appendonlydir/appendonly.aof.manifest");
            primary.host.run(move || truncate_to_timestamp(manifest, good_s, WithoutCopy::Stop, &mut drop)).unwrap();
            primary.restart();
        } else {
            volume.restore(&primary);
            primary.restart();
            sleep_ms(1000);
            primary.must(&format!("{}FAILOVER FORCE ACCEPT-DATA-LOSS", if is_group { "" } else { "CLUSTER " }));
            sleep_ms(1000);
        }
        replicas.iter().for_each(Node::restart);
        shard.check();
    });
}
