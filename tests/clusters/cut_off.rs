//! A primary that is cut off holds its writes within two seconds. In ordinary events it holds none.

use std::io::ErrorKind;
use std::time::Duration;

use crate::cluster::script::{sleep_ms, with_cores};
use crate::cluster::{Client, Cluster, Node, wait_until};
use crate::guards::{Guard, assert_acted, assert_silent};
use crate::linux::{self, Link};
use crate::run::simulate;
use crate::slow_scripts::SPIN;

/// The default, in milliseconds.
const NODE_TIMEOUT_MS: u64 = 15_000;
/// What the primary logs when it begins to hold writes.
const HOLDS: &str = "This master hears neither from a replica nor from a majority";

/// A primary with the key `b`, a client that counts there, and the other nodes.
struct Shard {
    cluster: Cluster,
    is_group: bool,
    primary: Node,
    replicas: Vec<Node>,
    /// The other primaries of a cluster, or the witnesses of a group.
    voters: Vec<Node>,
    writer: Client,
    /// The last count that was acknowledged.
    count: i64,
}

impl Shard {
    fn in_cluster(seed: u64, primaries_count: usize, replicas_count: usize, options: &str) -> Shard {
        let cluster = Cluster::joined(primaries_count, &vec![0; replicas_count], &with_cores(seed, options));
        let primary = cluster.node(0);
        Shard::of(cluster, primary, false, seed)
    }

    fn in_group(seed: u64, size: usize, witnesses_count: usize, options: &str) -> Shard {
        let group = Cluster::group(size, witnesses_count, &with_cores(seed, options));
        let primary = group.wait_for_group();
        Shard::of(group, primary, true, seed)
    }

    /// Three voters and one replica: a cluster for an even seed, and a group for an odd one.
    fn by_seed(seed: u64, options: &str) -> Shard {
        if seed.is_multiple_of(2) {
            Shard::in_cluster(seed, 3, 1, options)
        } else {
            Shard::in_group(seed, 3, 1, options)
        }
    }

    fn of(cluster: Cluster, primary: Node, is_group: bool, seed: u64) -> Shard {
        let others = cluster.nodes().into_iter().filter(|node| *node != primary);
        let (replicas, voters) = others.partition(|node| node.info("master_link_status") == "up");
        for node in cluster.nodes() {
            node.must(&format!("CONFIG SET cluster-node-timeout {NODE_TIMEOUT_MS}"));
        }
        let mut shard = Shard { writer: primary.client(), cluster, is_group, primary, replicas, voters, count: 0 };
        // The seeds meet the acknowledgements in different phases.
        shard.write_for(2_000 + seed * 170 % 1_000);
        shard
    }

    /// Drops the packets from the nodes `from` to the nodes `to`.
    fn cut_one_way(from: &[Node], to: &[Node]) {
        for (from, to) in from.iter().flat_map(|from| to.iter().map(move |to| (from, to))) {
            from.host.set_link_to(to.host, Link { is_down: true, ..Link::default() });
        }
    }

    /// Cuts the primary and `companions` off from all other nodes.
    fn cut_with(&self, companions: &[Node]) {
        let is_inside = |node: &Node| *node == self.primary || companions.contains(node);
        let (inside, outside): (Vec<Node>, Vec<Node>) = self.cluster.nodes().into_iter().partition(is_inside);
        Shard::cut_one_way(&inside, &outside);
        Shard::cut_one_way(&outside, &inside);
    }

    fn set_all_links(&self, link: &Link) {
        for from in self.cluster.nodes() {
            for to in self.cluster.nodes().iter().filter(|to| **to != from) {
                from.host.set_link_to(to.host, link.clone());
            }
        }
    }

    fn heal(&self) {
        self.set_all_links(&Link::default());
    }

    /// Takes the reply to the next count.
    #[track_caller]
    fn receive_count(&mut self) {
        self.count += 1;
        assert_eq!(self.writer.receive().unwrap().to_string(), format!(":{}", self.count));
    }

    /// Counts every 20 ms. No write may fail.
    #[track_caller]
    fn write_for(&mut self, duration_ms: u64) {
        let end = linux::now() + Duration::from_millis(duration_ms);
        while linux::now() < end {
            self.writer.send(&["INCR b"]).unwrap();
            self.receive_count();
            sleep_ms(20);
        }
    }

    /// Counts until a write waits, which must be within two seconds.
    #[track_caller]
    fn write_until_held(&mut self) {
        let began = linux::now();
        self.writer.set_timeout(Duration::from_millis(200)).unwrap();
        while let Ok(reply) = self.writer.try_ask("INCR b") {
            self.count += 1;
            assert_eq!(reply.to_string(), format!(":{}", self.count));
            assert!(linux::now() - began < Duration::from_secs(2), "the primary still acknowledges writes");
            sleep_ms(20);
        }
        self.writer.set_timeout(Duration::from_secs(30)).unwrap();
        assert_acted(Guard::CutOff, &self.primary.guards());
        assert!(self.primary.process().output().contains(HOLDS));
    }

    /// Counts for so long, and checks that the guard has never acted.
    #[track_caller]
    fn write_unhindered_for(&mut self, duration_ms: u64) {
        self.write_for(duration_ms);
        self.assert_never_found_cut_off();
        assert_silent(Guard::CutOff, &self.primary.guards());
    }

    /// For events in which the same guard may act because core 0 is late.
    #[track_caller]
    fn assert_never_found_cut_off(&self) {
        assert!(!self.primary.process().output().contains(HOLDS), "the primary has held writes");
    }

    /// A new client whose pipeline the primary holds.
    #[track_caller]
    fn held_client(&self, commands: &[&str]) -> Client {
        let mut client = self.primary.client();
        client.send(commands).unwrap();
        assert_waits(&mut client);
        client
    }

    /// Begins a script that only reads on each replica, and returns their clients.
    fn keep_replicas_busy(&self, duration_ms: u64) -> Vec<Client> {
        linux::preempt_busy_threads();
        linux::set_reading_time(Duration::from_micros(200));
        let mut readers: Vec<Client> = self.replicas.iter().map(Node::client).collect();
        let script = format!("EVAL_RO \"{SPIN} return 1\" 0 {duration_ms}");
        readers.iter_mut().for_each(|reader| reader.send(&[&script]).unwrap());
        readers
    }

    /// Whether the primary has a replica as failed.
    fn has_failed_replica(&self) -> bool {
        self.primary.view().unwrap().iter().any(|member| member.has_flag("slave") && member.has_flag("fail"))
    }

    fn pings_count(&self) -> u64 {
        self.primary.field("CLUSTER INFO", "cluster_stats_messages_ping_sent").unwrap().parse().unwrap()
    }
}

#[track_caller]
fn assert_waits(client: &mut Client) {
    client.set_timeout(Duration::from_millis(100)).unwrap();
    assert_eq!(client.receive().unwrap_err().kind(), ErrorKind::TimedOut);
    client.set_timeout(Duration::from_secs(30)).unwrap();
}

/// Runs `test` in clusters and in groups, with 1, 2 and 4 cores.
fn in_both_kinds(options: &'static str, test: fn(&mut Shard)) {
    simulate(6, move |seed| test(&mut Shard::by_seed(seed, options)));
}

// ---- the disaster ----------------------------------------------------------------------------------------------------

/// The primary is cut off until its replica has taken over.
fn lose_primary(shard: &mut Shard) {
    let (began, count_before) = (linux::now(), shard.count);
    shard.cut_with(&[]);
    shard.write_until_held();
    assert_eq!(shard.primary.info("takes_writes_reason"), "cut-off");
    sleep_ms(NODE_TIMEOUT_MS / 2);
    assert_eq!(shard.primary.ask("GET b").text(), shard.count.to_string(), "a held write has not run");

    let code = if shard.is_group { "-READONLY" } else { "-CLUSTERDOWN" };
    let reply = shard.writer.receive().unwrap();
    assert!(reply.to_string().starts_with(code), "{reply}");
    if shard.is_group {
        assert_eq!(shard.writer.receive().unwrap_err().kind(), ErrorKind::UnexpectedEof);
    }
    let waited_ms = (linux::now() - began).as_millis() as u64;
    assert!((NODE_TIMEOUT_MS - 500..NODE_TIMEOUT_MS + 2_000).contains(&waited_ms), "{waited_ms} ms");
    assert!(shard.primary.refuses("INCR b", &code[1..]));
    assert_eq!(shard.primary.info("write_stalls"), "none");

    let successor = &shard.replicas[0];
    wait_until("the replica serves", || !successor.ask("INCRBY b 0").is_error());
    assert!(successor.ask("INCRBY b 0").integer() >= count_before);
    shard.heal();
    wait_until("the old primary follows", || shard.primary.info("master_link_status") == "up");
    shard.primary.wait_for_data_of(successor);
}

#[test]
fn a_primary_of_a_cluster_holds_writes_and_refuses_them_at_the_node_timeout() {
    simulate(6, |seed| lose_primary(&mut Shard::in_cluster(seed, 3, 1, ["", "--core-ports yes"][seed as usize % 2])));
}

#[test]
fn a_primary_of_a_group_holds_writes_and_refuses_them_at_the_node_timeout() {
    simulate(6, |seed| lose_primary(&mut Shard::in_group(seed, 3, 1, "")));
}

#[test]
fn a_cut_in_one_direction_holds_writes_too() {
    simulate(12, |seed| {
        let mut shard = Shard::by_seed(seed, "");
        let inside = [shard.primary.clone()];
        let outside = [&shard.replicas[..], &shard.voters].concat();
        match seed / 2 % 2 {
            0 => Shard::cut_one_way(&inside, &outside),
            _ => Shard::cut_one_way(&outside, &inside),
        }
        shard.write_until_held();
    });
}

#[test]
fn voters_in_a_slow_script_hide_no_cut_in_either_direction() {
    simulate(2, |seed| {
        let mut shard = Shard::in_group(seed, 3, 0, "--busy-reply-threshold 10000");
        let _readers = shard.keep_replicas_busy(6_000);
        shard.write_unhindered_for(2_500);
        let inside = [shard.primary.clone()];
        match seed % 2 {
            0 => Shard::cut_one_way(&inside, &shard.replicas),
            _ => Shard::cut_one_way(&shard.replicas, &inside),
        }
        shard.write_until_held();
    });
}

#[test]
fn a_primary_that_is_cut_off_with_one_of_two_replicas_holds_writes() {
    simulate(6, |seed| {
        let mut shard = if seed % 2 == 0 { Shard::in_cluster(seed, 3, 2, "") } else { Shard::in_group(seed, 5, 2, "") };
        shard.cut_with(&shard.replicas[..1]);
        shard.write_until_held();
    });
}

#[test]
fn a_replica_whose_link_has_closed_counts_as_silent() {
    in_both_kinds("", |shard| {
        shard.cut_with(&[]);
        shard.primary.host.reset_connections_with(shard.replicas[0].host);
        shard.write_until_held();
        assert_eq!(shard.primary.info("connected_slaves"), "0");
    });
}

#[test]
fn a_cut_of_three_seconds_loses_no_write_and_gives_no_error() {
    in_both_kinds("", |shard| {
        let began = linux::now();
        shard.cut_with(&[]);
        shard.write_until_held();
        std::thread::sleep(Duration::from_secs(3) - (linux::now() - began));
        shard.heal();
        shard.receive_count();
        assert!(linux::now() - began < Duration::from_secs(5));
        shard.write_for(NODE_TIMEOUT_MS + 5_000);
        shard.replicas[0].wait_for_data_of(&shard.primary);
    });
}

#[test]
fn the_replica_or_one_voter_ends_the_hold() {
    simulate(4, |seed| {
        let mut shard = Shard::by_seed(seed, "");
        shard.cut_with(&[]);
        shard.write_until_held();
        shard.heal();
        shard.cut_with(if seed / 2 == 0 { &shard.replicas[..1] } else { &shard.voters[..1] });
        shard.receive_count();
        shard.write_for(3_000);
    });
}

#[test]
fn reads_go_on_while_writes_of_all_kinds_wait() {
    in_both_kinds("", |shard| {
        let mut transaction = shard.primary.client();
        transaction.check(&[("SET {b}brief 1 PX 2500", "+OK"), ("MULTI", "+OK"), ("INCR {b}queued", "+QUEUED")]);
        shard.cut_with(&[]);
        shard.write_until_held();
        transaction.send(&["EXEC"]).unwrap();
        assert_waits(&mut transaction);
        let mut script = shard.held_client(&["EVAL \"return redis.call('INCR', KEYS[1])\" 1 {b}scripted"]);
        // These keys are on different cores.
        let keys = ["f", "j", "n", "s", "w"];
        let mut writers = keys.map(|key| shard.held_client(&[&format!("INCR {key}")]));
        sleep_ms(1_000);
        shard.primary.client().check(&[
            ("EXISTS {b}queued {b}scripted {b}brief", ":0"),
            ("EVAL_RO \"return redis.call('EXISTS', KEYS[1])\" 1 b", ":1"),
            ("DBSIZE", ":2"),
        ]);
        shard.heal();
        assert_eq!(transaction.receive().unwrap(), "[:1]");
        assert_eq!(script.receive().unwrap(), ":1");
        writers.iter_mut().for_each(|writer| assert_eq!(writer.receive().unwrap(), ":1"));
        shard.receive_count();
    });
}

#[test]
fn the_held_writes_of_a_client_that_closes_never_run() {
    in_both_kinds("", |shard| {
        shard.cut_with(&[]);
        shard.write_until_held();
        drop(shard.held_client(&["SET {b}first 1", "SET {b}second 1"]));
        shard.primary.client().send(&["GET b", "SET {b}hasty 1"]).unwrap();
        shard.primary.client().send(&vec![format!("SET {{b}}large {}", "x".repeat(600_000)); 3]).unwrap();
        sleep_ms(100);
        shard.heal();
        shard.receive_count();
        shard.write_for(500);
        assert_eq!(shard.primary.ask("EXISTS {b}first {b}second {b}hasty {b}large"), ":0");
    });
}

#[test]
fn a_primary_with_slow_turns_holds_writes_too() {
    in_both_kinds("", |shard| {
        let mut sleeper = shard.primary.client();
        shard.cut_with(&[]);
        for _ in 0..7 {
            assert_eq!(sleeper.ask("DEBUG SLEEP 0.4"), "+OK");
            sleep_ms(1);
        }
        assert!(shard.primary.process().output().contains(HOLDS));
    });
}

#[test]
fn the_hold_ends_although_the_old_links_to_the_voters_stay_silent() {
    simulate(3, |seed| {
        let mut shard = Shard::in_cluster(seed, 3, 1, "");
        // What is sent now arrives late, as after several retransmissions.
        shard.set_all_links(&Link { latency: Duration::from_secs(12), ..Link::default() });
        shard.write_until_held();
        sleep_ms(3_000);
        shard.heal();
        let healed = linux::now();
        shard.receive_count();
        assert!(linux::now() - healed < Duration::from_millis(2_500));
    });
}

#[test]
fn the_hold_ends_on_a_slow_network() {
    simulate(3, |seed| {
        let mut shard = Shard::in_cluster(seed, 3, 1, "");
        shard.cut_with(&[]);
        shard.write_until_held();
        shard.replicas[0].host.lose_power();
        sleep_ms(2_500);
        // Opening a link and pinging over it takes longer than the pause between two dials.
        shard.set_all_links(&Link { latency: Duration::from_millis(600), ..Link::default() });
        let healed = linux::now();
        shard.receive_count();
        assert!(linux::now() - healed < Duration::from_secs(5));
    });
}

#[test]
fn held_pipelines_stay_within_the_limits_of_memory() {
    simulate(3, |seed| {
        let limit = ["maxmemory 40mb", "client-query-buffer-limit 4mb", "maxmemory-clients 8mb"][seed as usize % 3];
        let mut shard = Shard::in_cluster(seed, 3, 1, &format!("--{limit}"));
        let clients: Vec<Client> = (0..if seed % 3 == 1 { 1 } else { 10 }).map(|_| shard.primary.client()).collect();
        let pipeline = vec![format!("SET {{b}}large {}", "x".repeat(20_000)); 600 / clients.len()];
        shard.cut_with(&[]);
        shard.write_until_held();
        let write = |mut client: Client| {
            let pipeline = pipeline.clone();
            std::thread::spawn(move || client.ask_all(&pipeline))
        };
        let writers: Vec<_> = clients.into_iter().map(write).collect();
        sleep_ms(1_000);
        let input_bytes: u64 = shard.primary.info("mem_clients_normal").parse().unwrap();
        assert!(input_bytes < 6 << 20, "{input_bytes} bytes with {limit}");
        shard.heal();
        assert!(writers.into_iter().flat_map(|writer| writer.join().unwrap()).all(|reply| reply == "+OK"));
    });
}

#[test]
fn the_directive_turns_the_hold_off_and_on() {
    in_both_kinds("--cluster-hold-writes-when-cut-off no", |shard| {
        shard.cut_with(&[]);
        shard.write_unhindered_for(4_000);
        shard.primary.must("CONFIG SET cluster-hold-writes-when-cut-off yes");
        shard.write_until_held();
        shard.primary.must("CONFIG SET cluster-hold-writes-when-cut-off no");
        shard.receive_count();
        shard.write_for(2_000);
    });
}

#[test]
fn the_hold_ends_if_the_voters_talk_but_never_answer() {
    simulate(1, |seed| {
        let mut shard = Shard::in_cluster(seed, 3, 1, "");
        shard.replicas[0].host.lose_power();
        // The links that the voters have opened still work, so nobody suspects anybody.
        shard.primary.must("DEBUG DISABLE-CLUSTER-RECONNECTION 1");
        for voter in &shard.voters {
            shard.primary.must(&format!("DEBUG CLUSTERLINK KILL TO {}", voter.id()));
        }
        shard.write_until_held();
        shard.writer.set_timeout(Duration::from_millis(4 * NODE_TIMEOUT_MS)).unwrap();
        shard.receive_count();
        shard.write_for(NODE_TIMEOUT_MS);
    });
}

// ---- ordinary events -------------------------------------------------------------------------------------------------

#[test]
fn no_pings_are_added_while_the_replicas_acknowledge() {
    simulate(2, |seed| {
        let mut shard = Shard::in_cluster(seed, 3, 2, "");
        // Each node is then pinged once in half a node timeout.
        shard.primary.must("DEBUG DISABLE-CLUSTER-RANDOM-PING 1");
        let before = shard.pings_count();
        shard.write_unhindered_for(NODE_TIMEOUT_MS - 500);
        assert!(shard.pings_count() - before <= 2 * 4, "{} pings", shard.pings_count() - before);
    });
}

#[test]
fn no_write_waits_when_the_host_of_a_replica_fails() {
    in_both_kinds("", |shard| {
        shard.replicas[0].host.lose_power();
        shard.write_unhindered_for(2 * NODE_TIMEOUT_MS);
    });
}

#[test]
fn no_write_waits_for_a_replica_that_is_stopped_or_busy() {
    in_both_kinds("", |shard| {
        let replica = shard.replicas[0].clone();
        replica.process().pause();
        shard.write_unhindered_for(4_000);
        replica.process().resume();
        shard.write_unhindered_for(2_000);
        let mut sleeper = replica.client();
        sleeper.send(&["DEBUG SLEEP 4"]).unwrap();
        shard.write_unhindered_for(5_000);
        assert_eq!(sleeper.receive().unwrap(), "+OK");
        replica.shut_down();
        shard.write_unhindered_for(4_000);
    });
}

#[test]
fn no_write_waits_while_all_members_of_a_group_repeat_a_slow_command() {
    simulate(3, |seed| {
        let mut shard = Shard::in_group(seed, 3, 0, "");
        shard.primary.must("DEBUG SLEEP 2");
        let mut sleepers: Vec<Client> = shard.replicas.iter().map(Node::client).collect();
        sleepers.iter_mut().for_each(|sleeper| sleeper.send(&["DEBUG SLEEP 5"]).unwrap());
        shard.write_for(7_000);
        shard.assert_never_found_cut_off();
        shard.cut_with(&[]);
        shard.write_until_held();
    });
}

#[test]
fn no_write_waits_while_all_replicas_of_a_group_run_a_slow_script() {
    simulate(3, |seed| {
        let mut shard = Shard::in_group(seed, 3, 0, "");
        let readers = shard.keep_replicas_busy(4_500);
        shard.write_unhindered_for(5_000);
        readers.into_iter().for_each(|mut reader| assert_eq!(reader.receive().unwrap(), ":1"));
        shard.replicas.iter().for_each(|replica| replica.wait_for_data_of(&shard.primary));
    });
}

#[test]
fn no_write_waits_for_a_replica_that_loads() {
    in_both_kinds("", |shard| {
        let replica = shard.replicas[0].clone();
        (0..200).for_each(|number| _ = shard.primary.must(&format!("SET {{b}}{number} value")));
        replica.must("CONFIG SET key-load-delay 100000");
        shard.primary.must("DEBUG CHANGE-REPL-ID");
        shard.primary.must("CLIENT KILL TYPE replica");
        wait_until("the replica loads", || replica.info("loading") == "1");
        shard.write_unhindered_for(4_000);
        assert_eq!(replica.info("loading"), "1");
    });
}

#[test]
fn no_write_waits_when_another_voter_is_down_and_then_the_replica() {
    simulate(4, |seed| {
        let mut shard = if seed % 2 == 0 { Shard::in_cluster(seed, 3, 1, "") } else { Shard::in_group(seed, 5, 2, "") };
        shard.voters[0].host.lose_power();
        shard.write_unhindered_for(4_000);
        shard.replicas[0].host.lose_power();
        shard.write_unhindered_for(6_000);
    });
}

#[test]
fn a_pause_of_the_primary_proves_nothing() {
    in_both_kinds("", |shard| {
        // Without the replica, some pauses begin while the primary waits for the voters.
        shard.set_all_links(&Link { latency: Duration::from_millis(100), ..Link::default() });
        for round in 0..12 {
            if round == 2 {
                shard.replicas[0].host.lose_power();
            }
            shard.primary.process().pause();
            shard.writer.send(&["INCR b"]).unwrap();
            sleep_ms(3_000);
            shard.primary.process().resume();
            shard.receive_count();
            shard.write_for([1_500, 120][round % 2]);
        }
        shard.assert_never_found_cut_off();
    });
}

#[test]
fn no_write_waits_on_links_with_delay_and_loss() {
    in_both_kinds("", |shard| {
        shard.set_all_links(&Link { latency: Duration::from_millis(150), loss_chance: 0.02, ..Link::default() });
        shard.write_unhindered_for(60_000);
    });
}

#[test]
fn overloaded_cpus_are_no_cut() {
    in_both_kinds("", |shard| {
        for node in shard.cluster.nodes() {
            (0..4).for_each(|core| node.process().set_lag(&format!("core-{core}"), Duration::from_millis(200)));
        }
        shard.write_for(60_000);
        shard.assert_never_found_cut_off();
    });
}

#[test]
fn a_manual_failover_is_no_cut() {
    in_both_kinds("", |shard| {
        let successor = shard.replicas[0].clone();
        successor.must(if shard.is_group { "FAILOVER" } else { "CLUSTER FAILOVER" });
        wait_until("the replica serves", || !successor.ask("INCRBY b 0").is_error());
        shard.assert_never_found_cut_off();
        shard.writer = successor.client();
        shard.replicas[0] = std::mem::replace(&mut shard.primary, successor);
        shard.write_unhindered_for(3_000);
        shard.cut_with(&[]);
        shard.write_until_held();
    });
}

// ---- cuts that no failover can follow --------------------------------------------------------------------------------

#[test]
fn no_write_waits_if_no_replica_would_stand() {
    simulate(4, |seed| {
        let mut shard = match seed {
            0 => Shard::in_cluster(seed, 3, 0, ""),
            1 => Shard::in_cluster(seed, 3, 1, ""),
            _ => Shard::in_group(seed, 3, 1, ""),
        };
        let setting = if seed == 3 { "replica-priority 0" } else { "cluster-replica-no-failover yes" };
        shard.replicas.iter().for_each(|replica| _ = replica.must(&format!("CONFIG SET {setting}")));
        shard.write_for(NODE_TIMEOUT_MS);
        shard.cut_with(&[]);
        shard.write_unhindered_for(5_000);
    });
}

#[test]
fn no_write_waits_for_a_replica_that_has_failed() {
    simulate(3, |seed| {
        let mut shard = Shard::in_cluster(seed, 3, 1, "");
        shard.replicas[0].host.lose_power();
        wait_until("the replica has failed", || shard.has_failed_replica());
        shard.voters.iter().for_each(Node::shut_down);
        shard.write_unhindered_for(6_000);
    });
}

#[test]
fn a_replica_that_has_failed_counts_again_when_the_voters_hear_it() {
    simulate(3, |seed| {
        let mut shard = Shard::in_cluster(seed, 3, 1, "--cluster-replica-validity-factor 0");
        let (primary, replica) = ([shard.primary.clone()], shard.replicas.clone());
        Shard::cut_one_way(&primary, &replica);
        Shard::cut_one_way(&replica, &primary);
        replica[0].process().pause();
        wait_until("the replica has failed", || shard.has_failed_replica());
        replica[0].process().resume();
        shard.write_unhindered_for(20_000);
        assert!(shard.has_failed_replica());
        shard.cut_with(&[]);
        shard.write_until_held();
    });
}

#[test]
fn a_replica_that_has_failed_counts_again_when_it_acknowledges() {
    simulate(4, |seed| {
        let mut shard = Shard::in_cluster(seed, 3, 1, "");
        let (replica, stays_failed) = (shard.replicas[0].clone(), seed % 2 == 1);
        if stays_failed {
            // It answers no ping when it is back.
            replica.must("DEBUG DROP-CLUSTER-PACKET-FILTER 0");
        }
        replica.process().pause();
        wait_until("the replica has failed", || shard.has_failed_replica());
        replica.process().resume();
        shard.write_unhindered_for(3_000);
        assert_eq!(shard.has_failed_replica(), stays_failed);
        shard.cut_with(&[]);
        shard.write_until_held();
    });
}

#[test]
fn no_write_waits_if_the_other_voters_are_no_majority() {
    simulate(3, |seed| {
        // How many primaries there are, and how many others are cut off with the first.
        let (primaries_count, companions_count) = [(1, 0), (2, 0), (4, 1)][seed as usize % 3];
        let mut shard = Shard::in_cluster(seed, primaries_count, 1, "");
        shard.cut_with(&shard.voters[..companions_count]);
        shard.write_unhindered_for(5_000);
    });
}

#[test]
fn no_write_waits_if_the_only_replica_is_cut_off_with_its_primary() {
    simulate(2, |seed| {
        let mut shard = if seed == 0 { Shard::in_cluster(seed, 3, 1, "") } else { Shard::in_group(seed, 5, 3, "") };
        shard.cut_with(&shard.replicas);
        shard.write_unhindered_for(5_000);
    });
}

#[test]
fn an_in_sync_set_needs_no_hold() {
    in_both_kinds("--replication-mode sync", |shard| {
        wait_until("the set has the replica", || shard.replicas[0].info("sync_member") == "1");
        shard.cut_with(&[]);
        shard.writer.send(&["INCR b"]).unwrap();
        sleep_ms(3_000);
        assert_waits(&mut shard.writer);
        shard.assert_never_found_cut_off();
    });
}
