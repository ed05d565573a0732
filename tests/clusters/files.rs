//! The files of nodes, through kills, losses of power and a full disk.

use std::thread;
use std::time::Duration;

use slotcore::base::random::Random;

use crate::cluster::{Cluster, Node, wait_until};
use crate::linux::Disk;
use crate::run::simulate;

const OPTIONS: &str = "--dir /data --bind 0.0.0.0 --protected-mode no --cores 2";

/// A killed node leaves writes and names that are not on the disk yet. The next one must not build on them unsynced.
#[test]
fn what_a_restarted_node_shows_survives_a_loss_of_power() {
    simulate(4, |seed| {
        let mut random = Random::new(seed);
        let node = Node::new(0, &format!("{OPTIONS} --appendonly yes --appendfsync always --save \"\""));
        node.host.set_disk(Disk { sync_delay_max: Duration::from_millis(20), ..Disk::default() });
        let mut shown = 0;
        let restart_and_read = |shown: &mut i64| {
            node.start();
            node.wait_until_up();
            let value = node.ask("LLEN list").integer();
            assert!(value >= *shown, "a client has seen {shown} elements, and now there are {value}");
            *shown = value;
        };
        for _ in 0..12 {
            restart_and_read(&mut shown);
            let mut client = node.client();
            client.send(&[["BGREWRITEAOF", "RPUSH list a"][random.next_u32() as usize % 2]]).unwrap();
            thread::sleep(Duration::from_millis(random.next_u64() % 80).div_f64(f64::from(1 + random.next_u32() % 4)));
            node.kill();
            restart_and_read(&mut shown);
            if random.next_u32().is_multiple_of(2) {
                shown = node.ask("RPUSH list b").integer();
            }
            node.lose_power();
        }
    });
}

/// Linux keeps the pages of a failed fsync in its cache, but never writes them.
#[test]
fn a_failed_fsync_before_a_restart_leaves_no_hole() {
    simulate(1, |_| {
        let node = Node::new(0, &format!("{OPTIONS} --appendonly yes --appendfsync always"));
        let start = || {
            node.start();
            node.wait_until_up();
        };
        start();
        node.host.set_disk(Disk { sync_error_chance: 1.0, ..Disk::default() });
        assert!(node.try_ask("RPUSH list a").is_err(), "the reply waits for the disk");
        node.kill();
        node.host.set_disk(Disk::default());
        start();
        assert_eq!(node.ask("RPUSH list b"), ":2");
        node.lose_power();
        start();
        assert_eq!(node.ask("LLEN list"), ":2");
    });
}

/// While writes are refused, no save point can be reached.
#[test]
fn writes_are_accepted_again_when_the_disk_has_room_for_a_snapshot() {
    simulate(1, |_| {
        let node = Node::new(0, &format!("{OPTIONS} --save \"3600 100\""));
        node.start();
        node.wait_until_up();
        node.host.set_disk(Disk { free_bytes: Some(0), ..Disk::default() });
        node.ask("BGSAVE");
        wait_until("writes are refused", || node.ask("SET key value").to_string().starts_with("-MISCONF"));
        node.host.set_disk(Disk::default());
        wait_until("writes are accepted", || node.ask("SET key value") == "+OK");
    });
}

#[test]
fn nodes_that_have_just_met_find_each_other_after_a_loss_of_power() {
    simulate(4, |_| {
        let cluster = Cluster::create(3, 0, "--appendonly yes --appendfsync always");
        cluster.nodes().iter().for_each(Node::lose_power);
        cluster.nodes().iter().for_each(Node::start);
        cluster.wait_until_settled();
    });
}

/// Each core of a cluster node has its own file, and a loss of power cuts each at another place.
#[test]
fn a_change_of_several_cores_is_whole_or_absent_after_a_loss_of_power() {
    const CHANGES: [&[&str]; 4] = [
        &["MULTI", "INFO", "EVAL \"for _, key in ipairs(ARGV) do redis.call('INCR', key) end\" 0 a b c", "EXEC"],
        &["EVAL \"redis.call('INCR', 'a') redis.call('INCR', 'b') redis.call('INCR', 'c')\" 0"],
        &["EVAL \"redis.call('FLUSHALL') for _, key in ipairs(ARGV) do redis.call('SET', key, 7) end\" 0 a b c"],
        &["MULTI", "INCR {d}1", "INFO", "INCR {d}2", "EXEC"],
    ];
    simulate(6, |seed| {
        let (mut random, fsync) = (Random::new(seed), ["always", "everysec"][seed as usize % 2]);
        let options = format!("--cores 4 --active-cores all --appendonly yes --appendfsync {fsync}");
        let [node] = Cluster::joined(1, &[], &options).first();
        node.host.set_disk(Disk { sync_delay_max: Duration::from_millis(3), ..Disk::default() });
        for round in 0..8 {
            let requests: Vec<&str> = (0..10).flat_map(|_| CHANGES[random.below(4) as usize]).copied().collect();
            let mut client = node.client();
            client.send(&requests).unwrap();
            // The last round is long enough for an fsync.
            thread::sleep(Duration::from_millis(1 << if round == 7 { 11 } else { random.below(12) }));
            node.lose_power();
            node.restart();
            wait_until("the node serves", || !node.ask("GET a").is_error());
            let [a, b, c, one, two] = ["a", "b", "c", "{d}1", "{d}2"].map(|key| node.ask(&format!("GET {key}")));
            assert!(a == b && b == c && one == two, "{a} {b} {c}, {one} {two}");
        }
        assert!(!node.ask("GET a").is_nil(), "no script has lasted");
    });
}

#[test]
fn without_cluster_mode_append_only_files_begin_while_the_slots_are_spread() {
    simulate(2, |_| {
        let node = Node::new(0, &format!("{OPTIONS} --active-cores all --appendonly yes --appendfsync always"));
        node.start();
        node.wait_until_up();
        node.must("CONFIG SET appendonly no");
        wait_until("the slots spread", || node.field("INFO cores", "slot_cores").as_deref() == Some("2"));
        node.must("MSET a 1 b 2 c 3");
        node.client().ask_all(&["CONFIG SET appendonly yes", "INCR a", "INCR b", "RENAME b d", "WAITAOF 1 0 0"]);
        assert_eq!(node.field("INFO cores", "slot_cores").as_deref(), Some("2"));
        node.lose_power();
        node.restart();
        assert_eq!(node.ask("MGET a c d"), "['2', '3', '3']");
    });
}

#[test]
fn a_node_that_gossip_has_removed_stays_away_after_a_loss_of_power() {
    simulate(6, |_| {
        let cluster = Cluster::joined(1, &[0, 0], "");
        let [primary, replica, leaving] = cluster.first();
        let id = leaving.id();
        leaving.retire();
        replica.must("CLUSTER SAVECONFIG");
        primary.must(&format!("CLUSTER FORGET {id}"));
        wait_until("the replica hears of it", || replica.view().unwrap().len() == 2);
        // Another thread syncs the file, and needs a moment. An ordinary change would wait for up to a second.
        thread::sleep(Duration::from_millis(2));
        primary.lose_power();
        replica.lose_power();
        replica.restart();
        assert_eq!(replica.view().unwrap().len(), 2);
    });
}

/// Such a script runs on core 0 with a loan, but its commands must stand in the files of their slots.
#[test]
fn a_cluster_script_with_undeclared_keys_moves_no_slot_and_survives_a_loss_of_power() {
    const KEYS: [&str; 4] = ["a", "b", "c", "d"];
    const SCRIPT: &str = "EVAL \"redis.call(ARGV[1], ARGV[2], 2) return redis.call(ARGV[1], KEYS[1], 3)\" 1";
    simulate(4, |seed| {
        let node = Node::new(
            0,
            &format!("{OPTIONS} --active-cores all --cluster-enabled yes --appendonly yes --appendfsync always"),
        );
        node.host.set_disk(Disk { sync_delay_max: Duration::from_millis(20), ..Disk::default() });
        let start = || {
            node.start();
            node.wait_until_up();
        };
        start();
        node.must("CLUSTER ADDSLOTSRANGE 0 16383");
        wait_until("the cluster is up", || !node.ask("GET a").is_error());
        KEYS.iter().for_each(|key| _ = node.must(&format!("SET {key} 0")));
        node.must("EVAL \"return redis.call(ARGV[1])\" 1 a FLUSHALL");
        KEYS.iter().for_each(|key| _ = node.must(&format!("APPEND {key} 1")));
        for step in 0..4 {
            let index = seed as usize + step;
            node.must(&format!("{SCRIPT} {} APPEND {}", KEYS[index % 4], KEYS[(index + 1) % 4]));
        }
        let values = || KEYS.map(|key| node.ask(&format!("GET {key}")).to_string());
        let expected = [0, 1, 2, 3].map(|index| if index == seed % 4 { "'132'" } else { "'123'" });
        assert_eq!(node.field("INFO cores", "slots_relocated").as_deref(), Some("0"));
        node.lose_power();
        start();
        wait_until("the cluster is up", || !node.ask("GET a").is_error());
        assert_eq!(values(), expected);
    });
}

/// Starts a node with append-only files. The seed chooses the mode, and one active core or two.
fn node_with_files(seed: u64, fsync: &str) -> Node {
    let (cluster, cores) = (["no", "yes"][seed as usize % 2], ["1", "all"][seed as usize / 2 % 2]);
    let options = format!("--appendonly yes --appendfsync {fsync} --cluster-enabled {cluster} --active-cores {cores}");
    let node = Node::new(0, &format!("{OPTIONS} {options}"));
    node.start();
    node.wait_until_up();
    if cluster == "yes" {
        node.must("CLUSTER ADDSLOTSRANGE 0 16383");
    }
    wait_until("the node serves", || !node.ask("GET a").is_error());
    node
}

#[test]
fn what_a_reply_or_a_push_has_shown_survives_a_kill() {
    const KEYS: [&str; 4] = ["a", "b", "c", "d"];
    simulate(8, |seed| {
        let node = node_with_files(seed, ["everysec", "no"][seed as usize / 4 % 2]);
        for (round, key) in KEYS.repeat(3).iter().enumerate() {
            let (mut writer, mut reader) = (node.client(), node.client());
            let mut listener = node.client();
            listener.ask_all(&["CONFIG SET notify-keyspace-events El", "SUBSCRIBE __keyevent@0__:rpush"]);
            node.host.set_disk(Disk { write_delay_max: Duration::from_millis(40), ..Disk::default() });
            writer.send(&[format!("RPUSH {key} x")]).unwrap();
            let length = 1 + (round / KEYS.len()) as i64;
            match length {
                1 => assert_eq!(writer.receive().unwrap(), ":1"),
                2 => assert!(listener.receive().unwrap().to_string().contains("message")),
                _ => assert!((0..1000).any(|_| reader.ask(&format!("LLEN {key}")).integer() == length)),
            }
            node.kill();
            node.host.set_disk(Disk::default());
            node.start();
            node.wait_until_up();
            wait_until("the node serves", || !node.ask("GET missing").is_error());
            assert_eq!(node.ask(&format!("LLEN {key}")).integer(), length, "round {round}");
        }
    });
}

#[test]
fn a_frozen_disk_stops_only_the_replies_to_writes() {
    simulate(8, |seed| {
        let node = node_with_files(seed, ["everysec", "no"][seed as usize / 4 % 2]);
        let (mut writer, mut reader) = (node.client(), node.client());
        writer.ask("SET {other} 1");
        node.host.set_disk(Disk { write_delay_max: Duration::from_secs(100_000), ..Disk::default() });
        writer.send(&["SET a 1", "SET b 1"]).unwrap();
        thread::sleep(Duration::from_millis(10));
        reader.set_timeout(Duration::from_millis(20)).unwrap();
        reader.check(&[("GET {other}", "'1'"), ("PING", "+PONG")]);
        reader.set_timeout(Duration::from_millis(300)).unwrap();
        reader.check(&[("GET a", "'1'"), ("GET b", "'1'")]);
        writer.set_timeout(Duration::from_secs(1)).unwrap();
        assert!(writer.receive().is_err(), "a reply has left before its write");
    });
}

#[test]
fn what_a_replica_has_acknowledged_survives_its_kill() {
    simulate(4, |seed| {
        let primary = Node::new(0, &format!("{OPTIONS} --repl-diskless-sync-delay 0"));
        let cores = ["1", "all"][seed as usize % 2];
        let replica = Node::new(1, &format!("{OPTIONS} --appendonly yes --active-cores {cores}"));
        for node in [&primary, &replica] {
            node.start();
            node.wait_until_up();
        }
        replica.must(&format!("REPLICAOF {} {}", primary.address().ip(), primary.address().port()));
        let mut client = primary.client();
        client.ask("SET first 1");
        wait_until("the replica has files", || client.ask("WAITAOF 0 1 100") == "[:0, :1]");
        replica.host.set_disk(Disk { write_delay_max: Duration::from_millis(40), ..Disk::default() });
        client.check(&[("MSET a 1 b 1 c 1", "+OK"), ("WAIT 1 0", ":1")]);
        replica.kill();
        replica.start();
        replica.wait_until_up();
        assert_eq!(replica.ask("DBSIZE"), ":4");
    });
}
