//! `replication-mode sync`: what waits, who is elected, and what the operator must decide.

use std::io::ErrorKind;
use std::time::Duration;

use crate::cluster::load::{MixedLoad, Router};
use crate::cluster::script::{DURABLE, sleep_ms, with_cores};
use crate::cluster::{Client, Cluster, Node, PORT, slot_of, tool, wait_until};
use crate::guards::{Guard, assert_acted, assert_silent, figure};
use crate::linux::{self, Disk, Link};
use crate::run::simulate;

const SYNC: &str = "--replication-mode sync";
const NODE_TIMEOUT: Duration = Duration::from_secs(1);
/// Their slots are in the first, the second and the third shard.
const TAGS: [&str; 3] = ["{b}", "{c}", "{a}"];

/// `test` gets 3+3 nodes, and the primary and the replica of the key `b`.
pub fn on_six_nodes(options: &'static str, test: fn(&Cluster, &Node, &Node)) {
    on_six_nodes_with_each(&[options], test);
}

/// The same, with three seeds for each of the `choices` of options.
fn on_six_nodes_with_each(choices: &[&'static str], test: fn(&Cluster, &Node, &Node)) {
    let choices = choices.to_vec();
    simulate(3 * choices.len() as u64, move |seed| {
        let options = choices[seed as usize / 3 % choices.len()];
        let cluster = Cluster::create(3, 1, &with_cores(seed, &format!("{SYNC} {options}")));
        let primary = cluster.primary_of(slot_of("b"));
        assert_eq!((primary.info("sync_state").as_str(), primary.info("sync_set_size").as_str()), ("on", "2"));
        test(&cluster, &primary, &cluster.replica_of(&primary));
    });
}

fn set_link(one: &Node, other: &Node, is_down: bool) {
    one.host.set_link_to(other.host, Link { is_down, ..Link::default() });
    other.host.set_link_to(one.host, Link { is_down, ..Link::default() });
}

fn isolate(cluster: &Cluster, node: &Node, is_down: bool) {
    cluster.nodes().iter().filter(|other| *other != node).for_each(|other| set_link(node, other, is_down));
}

pub fn wait_for(node: &Node, field: &str, value: &str) {
    wait_until(&format!("{node} says {field}:{value}"), || node.info(field) == value);
}

/// Sends a command, and checks that no reply comes for 100 ms.
#[track_caller]
fn send_unanswered(node: &Node, command: &str) -> Client {
    let mut client = Client::connect(node.address(), Duration::from_millis(100)).unwrap();
    assert_eq!(client.try_ask(command).map_err(|error| error.kind()).err(), Some(ErrorKind::TimedOut), "{command}");
    client.set_timeout(NODE_TIMEOUT * 10).unwrap();
    client
}

#[track_caller]
fn assert_closed(mut client: Client) {
    let outcome = client.receive().map(|reply| reply.to_string()).map_err(|error| error.kind());
    assert!(matches!(outcome, Err(ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset)), "{outcome:?}");
}

#[test]
fn no_reply_or_push_shows_a_write_before_the_replica_has_it() {
    on_six_nodes("--notify-keyspace-events KA", |_, primary, replica| {
        primary.must("SET f old");
        let (mut subscriber, mut popper) = (primary.client(), send_unanswered(primary, "BLPOP {b}list 0"));
        subscriber.ask("SUBSCRIBE __keyspace@0__:b");
        set_link(primary, replica, true);
        let mut writer = send_unanswered(primary, "SET b new");
        let mut readers = ["GET b", "DBSIZE", "EVAL \"return redis.call('GET', 'b')\" 0", "RPUSH {b}list x"]
            .map(|command| send_unanswered(primary, command));
        for client in [&mut subscriber, &mut popper] {
            client.set_timeout(Duration::from_millis(10)).unwrap();
            assert_eq!(client.receive().unwrap_err().kind(), ErrorKind::TimedOut);
            client.set_timeout(NODE_TIMEOUT).unwrap();
        }
        // Another slot, and requests without data.
        primary.client().check(&[("GET f", "'old'"), ("PING", "+PONG")]);

        set_link(primary, replica, false);
        assert_eq!(writer.receive().unwrap(), "+OK");
        let replies = readers.each_mut().map(|reader| reader.receive().unwrap().to_string());
        assert_eq!(replies, ["'new'", ":2", "'new'", ":1"]);
        assert_eq!(subscriber.receive().unwrap().items()[2], "'set'");
        assert_eq!(popper.receive().unwrap().items()[1], "'x'");
        assert!(primary.info("sync_waits_usec").parse::<u64>().unwrap() > 100_000);
        assert_silent(Guard::InSyncSet, &primary.guards());
    });
}

#[test]
fn replies_that_tell_of_a_write_in_other_ways_wait_too() {
    on_six_nodes("--cluster-node-timeout 5000 --timeout 1", |_, primary, replica| {
        primary.must("RPUSH b x");
        let mut watcher = primary.client();
        watcher.check(&[("WATCH b", "+OK"), ("MULTI", "+OK")]);
        set_link(primary, replica, true);
        let library = "\"#!lua name=own\nredis.register_function('one', function() return 1 end)\"";
        let mut clients =
            ["DEL b", "BLPOP b 0.01", &format!("FUNCTION LOAD {library}"), "FCALL one 0", "FUNCTION LIST"]
                .map(|command| send_unanswered(primary, command));
        watcher.set_timeout(Duration::from_millis(2500)).unwrap();
        assert_eq!(watcher.try_ask("EXEC").unwrap_err().kind(), ErrorKind::TimedOut);
        set_link(primary, replica, false);
        clients.iter_mut().for_each(|client| assert!(!client.receive().unwrap().is_error()));
        let guards = primary.guards();
        assert_acted(Guard::InSyncSet, &guards);
        // Each client counts, with its whole wait.
        let [count, delay_us] = ["count", "usec"].map(|field| figure(Guard::InSyncSet, &guards, field));
        assert!(count >= 5 && delay_us >= count * 2_400_000, "{guards}");
        assert_silent(Guard::UnknownOutcome, &guards);
    });
}

#[test]
fn a_read_waits_although_its_slot_has_moved_to_another_core() {
    on_six_nodes_with_each(
        &["--cores 2 --active-cores 1", "--cores 2 --active-cores 1 --appendonly yes"],
        |_, primary, replica| {
            primary.must("CONFIG SET cluster-node-timeout 10000");
            let keys = (0..40).map(|number| format!("key{number}")).filter(|key| slot_of(key) <= 5460);
            let keys: Vec<String> = keys.take(6).collect();
            replica.must("CONFIG SET cluster-node-timeout 10000");
            sleep_ms(1000);
            set_link(primary, replica, true);
            let _writers: Vec<Client> =
                keys.iter().map(|key| send_unanswered(primary, &format!("SET {key} 1"))).collect();
            primary.must("CONFIG SET active-cores all");
            wait_until("the slots are spread", || primary.field("INFO cores", "slot_cores").unwrap() == "2");
            keys.iter().for_each(|key| _ = send_unanswered(primary, &format!("GET {key}")));
        },
    );
}

#[test]
fn with_appendfsync_always_a_write_waits_for_the_disk_of_the_replica() {
    on_six_nodes(DURABLE, |_, primary, replica| {
        replica.must("DEBUG DISK-FAULT FSYNC HOLD");
        let mut writer = send_unanswered(primary, "SET b 1");
        replica.must("DEBUG DISK-FAULT FSYNC NONE");
        assert_eq!(writer.receive().unwrap(), "+OK");
        assert_eq!(primary.info("sync_set_size"), "2");
    });
}

#[test]
fn a_dead_replica_stops_writes_for_one_node_timeout_and_joins_again() {
    on_six_nodes("", |_, primary, replica| {
        let version = primary.info("sync_set_version").parse::<u32>().unwrap();
        replica.lose_power();
        let began = linux::now();
        assert_eq!(primary.ask("SET b 1"), "+OK");
        let waited = linux::now() - began;
        assert!(NODE_TIMEOUT / 2 < waited && waited < NODE_TIMEOUT * 12 / 10, "{waited:?}");
        assert_eq!(primary.info("sync_set"), primary.id());
        assert!(primary.info("sync_set_version").parse::<u32>().unwrap() > version);

        replica.host.power_on();
        replica.restart();
        wait_for(replica, "sync_member", "1");
        assert_eq!(primary.info("sync_set"), format!("{} {}", primary.id(), replica.id()));
    });
}

#[test]
fn a_primary_that_is_cut_off_answers_nothing_and_closes_its_writers() {
    on_six_nodes("", |cluster, primary, replica| {
        primary.must("SET b old");
        isolate(cluster, primary, true);
        let writer = send_unanswered(primary, "SET {b}other 1");
        wait_until("the replica serves", || replica.try_ask("SET b new").is_ok_and(|reply| reply == "+OK"));
        assert!(!primary.try_ask("GET b").is_ok_and(|reply| !reply.is_error()));
        assert_closed(writer);
        assert_ne!(primary.info("sync_closed_clients"), "0");
        assert_acted(Guard::UnknownOutcome, &primary.guards());

        isolate(cluster, primary, false);
        primary.wait_for_data_of(replica);
        wait_for(primary, "sync_member", "1");
    });
}

#[test]
fn a_forced_failover_serves_only_when_the_lease_of_the_old_primary_has_ended() {
    on_six_nodes("--cluster-allow-reads-when-down yes", |cluster, primary, replica| {
        primary.must("SET b old");
        isolate(cluster, primary, true);
        replica.must("CLUSTER FAILOVER FORCE");
        wait_until("the replica leads", || replica.is_primary());
        assert_eq!(replica.ask("SET b new"), "+OK");
        assert_closed(send_unanswered(primary, "GET b"));
    });
}

#[test]
fn a_replica_outside_the_set_is_not_elected_even_if_the_member_is_stalled() {
    simulate(3, |seed| {
        let cluster = Cluster::joined(3, &[0, 0], &with_cores(seed, SYNC));
        let [primary, _, _, member, behind] = cluster.first();
        wait_for(&primary, "sync_set_size", "3");
        set_link(&primary, &behind, true);
        primary.must("SET b 1");
        isolate(&cluster, &member, true);
        primary.kill();
        sleep_ms(6000);
        assert!(!behind.is_primary());
        assert_eq!(behind.info("sync_state"), "no-member");
        assert_eq!(behind.info("may_be_promoted_reason"), "not-in-sync");

        isolate(&cluster, &member, false);
        assert_eq!(Router::new(&cluster).ask("GET b"), "'1'");
        behind.wait_for_data_of(&member);
    });
}

#[test]
fn a_shard_without_a_member_stays_down_until_the_loss_is_accepted() {
    on_six_nodes("", |cluster, primary, replica| {
        primary.must("SET b kept");
        set_link(primary, replica, true);
        primary.must("SET b lost");
        primary.restart();
        sleep_ms(5000);
        for node in [primary, replica] {
            assert_eq!(node.info("sync_state"), "no-member");
            assert_eq!(node.info("sync_reason"), "no member of the in-sync set is up with its data");
        }
        assert!(primary.refuses("GET b", "CLUSTERDOWN") && primary.refuses("DBSIZE", "CLUSTERDOWN"));
        assert_eq!(primary.info("serves_reads_reason"), "not-in-sync");
        set_link(primary, replica, false);
        assert!(tool(&format!("check {}", primary.address())).unwrap_err().contains("ACCEPT-DATA-LOSS"));
        let report = tool(&format!("fix {}", primary.address())).unwrap_err();
        for copy in
            [format!("primary {} has 0 keys", primary.address()), format!("replica {} has 1 key", replica.address())]
        {
            assert!(report.contains(&copy), "{report}");
        }
        for option in ["FORCE", "TAKEOVER"] {
            let reply = replica.ask(&format!("CLUSTER FAILOVER {option}"));
            assert!(reply.is_error() && reply.to_string().contains("ACCEPT-DATA-LOSS"), "{reply}");
        }

        replica.must("CLUSTER FAILOVER FORCE ACCEPT-DATA-LOSS");
        assert_eq!(Router::new(cluster).ask("GET b"), "'kept'");
        wait_for(primary, "sync_member", "1");
        assert!(replica.info("sync_since").parse::<u64>().unwrap() > 0);
    });
}

#[test]
fn the_tools_name_the_way_back_for_a_shard_whose_nodes_are_all_gone() {
    on_six_nodes("", |cluster, primary, replica| {
        let (other, order) = (cluster.primary_of(slot_of("c")), format!("CLUSTER REPLICATE {}", primary.id()));
        [replica, primary].into_iter().for_each(Node::kill);
        for command in ["check", "fix"] {
            let report = tool(&format!("{command} {}", other.address())).unwrap_err();
            assert!(report.contains(&order) && !report.contains("All shards replicate"), "{report}");
        }
    });
}

#[test]
fn without_a_majority_only_a_takeover_that_accepts_the_loss_brings_a_shard_back() {
    on_six_nodes("", |cluster, primary, replica| {
        let other = cluster.primary_of(slot_of("c"));
        let others_replica = cluster.replica_of(&other);
        primary.must("SET b 1");
        [primary, &other].into_iter().for_each(Node::kill);
        sleep_ms(3000);
        assert!(!replica.is_primary());
        let third = cluster.primary_of(slot_of("a")).id();
        for other in [third.as_str(), "NO ONE"] {
            assert!(replica.refuses(&format!("CLUSTER REPLICATE {other}"), "ERR The master of this replica is down"));
        }
        let output = tool(&format!("del-node {} {}", replica.address(), replica.id())).unwrap_err();
        assert!(output.contains("may have the last copy"), "{output}");
        replica.must("CLUSTER FAILOVER TAKEOVER ACCEPT-DATA-LOSS");
        // With that node, a majority of the voters is up again.
        wait_until("the other shard fails over", || others_replica.is_primary());
        assert_eq!(Router::new(cluster).ask("GET b"), "'1'");
    });
}

#[test]
fn a_primary_that_restarts_empty_is_replaced_by_its_member() {
    on_six_nodes("", |cluster, primary, replica| {
        primary.must("SET b 1");
        isolate(cluster, primary, true);
        primary.restart();
        assert!(primary.refuses("CLUSTER RESET SOFT", "ERR This master has lost its data"));
        isolate(cluster, primary, false);
        assert_eq!(Router::new(cluster).ask("GET b"), "'1'");
        assert!(replica.is_primary());
    });
}

#[test]
fn a_whole_cluster_restarts_from_complete_files() {
    on_six_nodes_with_each(&[DURABLE, "--appendonly yes", "--save \"3600 1\""], |cluster, primary, _| {
        primary.must("SET b 1");
        let since = primary.info("sync_since");
        cluster.nodes().iter().for_each(|node| node.process().terminate());
        cluster.nodes().iter().for_each(Node::wait_until_stopped);
        cluster.nodes().iter().for_each(Node::start);
        assert_eq!(Router::new(cluster).ask("GET b"), "'1'");
        assert_eq!(primary.info("sync_since"), since);
    });
}

#[test]
fn min_replicas_to_write_counts_members() {
    on_six_nodes("--min-replicas-to-write 1", |_, primary, replica| {
        let mut reader = primary.client();
        reader.check(&[("SET b 1", "+OK")]);
        set_link(primary, replica, true);
        // This write has run, so it must get neither OK nor NOREPLICAS.
        assert_closed(send_unanswered(primary, "SET b 2"));
        reader.check(&[("GET b", "'2'"), ("EVAL \"return redis.call('GET', 'b')\" 0", "'2'")]);
        assert!(primary.refuses("SET b 3", "NOREPLICAS"));
        set_link(primary, replica, false);
        wait_until("writes are taken again", || primary.ask("SET b 4") == "+OK");
    });
}

#[test]
fn a_replica_whose_disk_is_full_leaves_the_set() {
    on_six_nodes("--appendonly yes", |_, primary, replica| {
        replica.host.set_disk(Disk { free_bytes: Some(0), ..Disk::default() });
        assert_eq!(primary.ask("SET b 1"), "+OK");
        assert_eq!(primary.info("sync_set"), primary.id());
    });
}

#[test]
fn waiting_replies_take_bounded_memory() {
    on_six_nodes("--cluster-node-timeout 5000", |_, primary, replica| {
        primary.must("SETRANGE b 99999 x");
        set_link(primary, replica, true);
        let mut client = send_unanswered(primary, "APPEND b y");
        for count in [20, 480] {
            client.send(&vec!["GET b"; count]).unwrap();
            sleep_ms(200);
        }
        let calls = primary.field("INFO commandstats", "cmdstat_get").unwrap();
        let calls_count: u32 = calls["calls=".len()..].split(',').next().unwrap().parse().unwrap();
        assert!(calls_count <= 20, "{calls}");
        set_link(primary, replica, false);
        assert_eq!(client.receive().unwrap(), ":100001");
        (0..500).for_each(|_| assert_eq!(client.receive().unwrap().text().len(), 100_001));
    });
}

fn closed_clients_count(cluster: &Cluster) -> u64 {
    cluster.nodes().iter().map(|node| node.info("sync_closed_clients").parse().unwrap_or(0)).sum()
}

#[test]
fn handovers_and_a_rolling_restart_close_no_client() {
    on_six_nodes("--appendonly yes --shutdown-on-sigterm failover", |cluster, _, replica| {
        let load = MixedLoad::of_all_types(cluster, 1, TAGS);
        load.hurry();
        let began = linux::now();
        replica.take_over();
        replica.must("SET b 1");
        assert!(linux::now() - began < NODE_TIMEOUT / 2, "the new primary has waited for the lease");
        for node in cluster.nodes() {
            load.hurry();
            assert_eq!(closed_clients_count(cluster), 0);
            assert_silent(Guard::UnknownOutcome, &node.guards());
            node.shut_down();
            node.restart();
            wait_for(&node, "readiness", "ready");
            assert_eq!(node.info("sync_member"), "1");
        }
        load.end(cluster);
    });
}

#[test]
fn the_cluster_grows_and_shrinks_under_load() {
    on_six_nodes("", |cluster, primary, _| {
        let [new, new_replica] = [(); 2].map(|()| cluster.start_node_with(""));
        let (load, entry) = (MixedLoad::of_all_types(cluster, 1, TAGS), cluster.primary_of(slot_of("c")).address());
        tool(&format!("add-node {} {entry}", new.address())).unwrap();
        tool(&format!("add-node {} {entry} --cluster-replica --cluster-master-id {}", new_replica.address(), new.id()))
            .unwrap();
        assert_eq!(new.info("sync_state"), "idle");
        load.hurry();
        let slots = format!("--cluster-from {} --cluster-to {} --cluster-slots 5461", primary.id(), new.id());
        tool(&format!("reshard {entry} {slots} --cluster-yes")).unwrap();
        assert!(new.info("sync_set").starts_with(&format!("{} {}", new.id(), new_replica.id())));
        assert_eq!(closed_clients_count(cluster), 0);
        cluster.wait_until_settled();
        tool(&format!("del-node {entry} {}", primary.id())).unwrap();

        new.kill();
        wait_until("the new shard serves again", || Router::new(cluster).ask("SET b 1") == "+OK");
        load.end(cluster);
    });
}

#[test]
fn the_mode_is_turned_on_and_off_under_load() {
    simulate(3, |seed| {
        let cluster = Cluster::create(3, 1, &with_cores(seed, ""));
        let ([first, second], load) = (cluster.first(), MixedLoad::of_all_types(&cluster, seed, TAGS));
        assert_eq!(first.info("sync_state"), "");
        first.must("CONFIG SET replication-mode sync");
        sleep_ms(500);
        assert_eq!((first.info("sync_state").as_str(), first.info("sync_since").as_str()), ("pending", "0"));
        assert!(first.info("sync_reason").ends_with("has replication-mode async"));
        for (mode, state) in [("sync", "on"), ("async", ""), ("sync", "on")] {
            load.hurry();
            cluster.nodes().iter().for_each(|node| _ = node.must(&format!("CONFIG SET replication-mode {mode}")));
            cluster.nodes().iter().for_each(|node| wait_for(node, "sync_state", state));
        }
        // One node cannot take the promise back.
        second.must("CONFIG SET replication-mode async");
        sleep_ms(1000);
        assert_eq!((second.info("replication_mode").as_str(), second.info("sync_state").as_str()), ("async", "on"));
        assert_eq!(closed_clients_count(&cluster), 0);
        load.end(&cluster);
    });
}

#[test]
fn commands_that_move_slots_without_the_map_are_refused() {
    on_six_nodes("", |cluster, primary, _| {
        let (other, slot) = (cluster.primary_of(slot_of("c")), slot_of("b"));
        for (node, command) in [
            (primary, format!("SETSLOT {slot} MIGRATING {}", other.id())),
            (&other, format!("SETSLOT {slot} IMPORTING {}", primary.id())),
            (&other, format!("SETSLOT {slot} NODE {}", other.id())),
            (primary, format!("DELSLOTS {slot}")),
            (primary, "FLUSHSLOTS".to_owned()),
        ] {
            assert!(node.refuses(&format!("CLUSTER {command}"), "ERR With replication-mode sync"), "{command}");
        }
        // A stranger that claims the slot with a higher epoch does not get it.
        let stranger = cluster.start_node_with("--replication-mode async");
        stranger.must(&format!("CLUSTER ADDSLOTS {slot}"));
        stranger.must("CLUSTER SET-CONFIG-EPOCH 1000000");
        stranger.must(&format!("CLUSTER MEET {} {PORT}", primary.host.ip()));
        cluster.wait_until_settled();
        assert!(cluster.primary_of(slot) == *primary);
    });
}

#[test]
fn an_old_primary_whose_loss_is_accepted_keeps_the_promise_from_then_on() {
    on_six_nodes("", |_, primary, replica| {
        replica.kill();
        wait_for(primary, "sync_set_size", "1");
        primary.restart();
        wait_for(primary, "sync_state", "no-member");
        sleep_ms(500);
        primary.must("CLUSTER FAILOVER FORCE ACCEPT-DATA-LOSS");
        wait_for(primary, "sync_state", "on");
    });
}

#[test]
fn a_shard_that_is_lost_with_all_its_nodes_is_replaced_by_an_empty_one() {
    on_six_nodes("", |cluster, primary, replica| {
        let (id, other) = (primary.id(), cluster.primary_of(slot_of("c")));
        [primary, replica].into_iter().for_each(Node::retire);
        assert!(other.refuses(&format!("CLUSTER FORGET {id}"), "ERR This master has slots and an in-sync set"));
        let new = cluster.start_node_with("");
        new.must(&format!("CLUSTER MEET {} {PORT}", other.host.ip()));
        wait_until("it knows the lost primary", || new.ask(&format!("CLUSTER REPLICATE {id}")) == "+OK");
        wait_for(&new, "sync_state", "no-member");
        new.must("CLUSTER FAILOVER FORCE ACCEPT-DATA-LOSS");
        wait_until("the shard serves", || new.ask("SET b 1") == "+OK");
    });
}

#[test]
fn a_node_with_the_map_of_another_cluster_changes_nothing() {
    simulate(4, |seed| {
        let mode = ["async", "sync"][seed as usize % 2];
        let cluster = Cluster::unjoined(4, &format!("--replication-mode {mode}"));
        let [owner, other, foreign, stranger] = cluster.first();
        for (node, member) in [(&foreign, &stranger), (&owner, &other)] {
            node.must("CLUSTER ADDSLOTSRANGE 0 16383");
            node.must(&format!("CLUSTER MEET {} {PORT}", member.host.ip()));
        }
        // Its map gets the higher version.
        for mode in ["sync", "async", "sync", "async", "sync", "async"] {
            foreign.must(&format!("CONFIG SET replication-mode {mode}"));
            sleep_ms(300);
        }
        foreign.must("CONFIG SET replication-mode sync");
        wait_for(&foreign, "sync_state", "on");
        let id = foreign.id();
        foreign.retire();
        wait_until("the owner serves", || owner.ask("SET b 1") == "+OK");
        // An earlier process of the stranger has known the other cluster.
        stranger.kill();
        stranger.host.run(move || {
            let text = std::fs::read_to_string("/data/nodes.conf").unwrap();
            let lines: Vec<&str> = text.lines().filter(|line| !line.starts_with(&id)).collect();
            std::fs::write("/data/nodes.conf", lines.join("\n") + "\n").unwrap();
        });
        stranger.restart();
        owner.must(&format!("CLUSTER MEET {} {PORT}", stranger.host.ip()));
        sleep_ms(3000);
        assert_eq!(owner.ask("GET b"), "'1'");
        assert!(stranger.refuses("GET b", "MOVED"));
    });
}

#[test]
fn a_primary_that_restarts_empty_as_the_mode_ends_is_still_replaced() {
    on_six_nodes("", |cluster, primary, _| {
        primary.must("SET b 1");
        for node in cluster.nodes().iter().filter(|node| *node != primary) {
            node.must("CONFIG SET replication-mode async");
        }
        primary.restart();
        primary.must("CONFIG SET replication-mode async");
        sleep_ms(3000);
        assert_eq!(Router::new(cluster).ask("GET b"), "'1'");
    });
}

#[test]
fn a_new_primary_keeps_its_promise_through_a_restart() {
    on_six_nodes("--appendonly yes --cluster-node-timeout 10000", |cluster, primary, replica| {
        primary.must("SET b old");
        isolate(cluster, primary, true);
        replica.must("CLUSTER FAILOVER FORCE");
        wait_until("the replica leads", || replica.is_primary());
        replica.restart();
        wait_until("it serves", || replica.try_ask("SET b new").is_ok_and(|reply| reply == "+OK"));
        assert!(!primary.try_ask("GET b").is_ok_and(|reply| !reply.is_error()));
    });
}

#[test]
fn files_that_were_not_fsynced_do_not_count_as_whole_under_a_stricter_setting() {
    on_six_nodes(DURABLE, |cluster, primary, _| {
        primary.must("CONFIG SET appendfsync no");
        sleep_ms(300);
        primary.must("SET b 1");
        primary.lose_power();
        primary.host.power_on();
        primary.restart();
        assert_eq!(Router::new(cluster).ask("GET b"), "'1'");
        assert!(!primary.is_primary());
    });
}

#[test]
fn a_replica_that_changes_its_shard_leaves_the_set_at_once() {
    on_six_nodes("--cluster-node-timeout 10000", |_, primary, replica| {
        replica.must("CLUSTER REPLICATE NO ONE");
        let began = linux::now();
        primary.must("SET b 1");
        assert!(linux::now() - began < NODE_TIMEOUT);
    });
}

#[test]
fn an_old_primary_that_has_forgotten_its_successor_keeps_its_keys() {
    on_six_nodes("", |cluster, primary, replica| {
        primary.must("SET b 1");
        isolate(cluster, primary, true);
        primary.must(&format!("CLUSTER FORGET {}", replica.id()));
        wait_until("the replica leads", || replica.is_primary());
        wait_for(replica, "sync_set_size", "1");
        replica.retire();
        isolate(cluster, primary, false);
        wait_for(primary, "sync_state", "no-member");
        primary.must("CLUSTER FAILOVER FORCE ACCEPT-DATA-LOSS");
        wait_until("it serves", || primary.try_ask("GET b").is_ok_and(|reply| reply == "'1'"));
    });
}

#[test]
fn a_member_takes_over_from_a_primary_that_it_has_forgotten() {
    on_six_nodes("", |cluster, primary, replica| {
        primary.must("SET b 1");
        isolate(cluster, primary, true);
        primary.must(&format!("CLUSTER FORGET {}", replica.id()));
        replica.must("CLUSTER FAILOVER FORCE");
        wait_until("the replica leads", || replica.is_primary());
        // It may not change the set before its promise has ended.
        assert_eq!(replica.info("sync_set_size"), "2");
        replica.retire();
        isolate(cluster, primary, false);
        wait_for(primary, "sync_set", &primary.id());
        wait_until("it serves", || primary.try_ask("GET b").is_ok_and(|reply| reply == "'1'"));
    });
}

#[test]
fn the_time_of_day_does_not_decide_whether_files_are_whole() {
    on_six_nodes("--appendonly yes --appendfsync no --cluster-node-timeout 10000", |cluster, primary, replica| {
        primary.must("SET b 1");
        // The files seem older than the boot.
        replica.kill();
        replica.host.shift_clock(3_600_000);
        primary.lose_power();
        replica.restart();
        // These seem newer.
        primary.host.shift_clock(-3_600_000);
        primary.host.power_on();
        primary.restart();
        assert_eq!(Router::new(cluster).ask("GET b"), "'1'");
        assert!(replica.is_primary());
    });
}
