//! A replica that has no data yet never says that a key does not exist.

use crate::cluster::{Cluster, Node, PORT, wait_until};
use crate::run::simulate;

const OPTIONS: &str = "--dir /data --bind 0.0.0.0 --protected-mode no --cores 4 --active-cores all";
/// A primary with this option leaves a new replica without data for the whole test.
const LATE: &str = "--repl-diskless-sync-delay 600";
const NO_DELAY: &str = "CONFIG SET repl-diskless-sync-delay 0";

fn start(index: usize, options: &str) -> Node {
    let node = Node::new(index, &format!("{OPTIONS} {options}"));
    node.restart();
    node
}

fn order_to_follow(primary: &Node) -> String {
    format!("REPLICAOF {} {PORT}", primary.host.ip())
}

fn wait_for_link(replica: &Node) {
    wait_until("the replica is linked", || replica.info("master_link_status") == "up");
}

#[track_caller]
fn assert_lacks_data(replica: &Node) {
    assert!(replica.refuses("KEYS *", "LOADING"));
    assert_eq!([replica.info("serves_reads"), replica.info("serves_reads_reason")], ["0", "no-data"]);
}

#[test]
fn a_new_replica_refuses_reads_of_keys_and_answers_all_else() {
    simulate(2, |_| {
        let primary = start(0, LATE);
        primary.must("SET k v");
        let replica = start(1, &format!("--{}", order_to_follow(&primary).to_lowercase()));
        assert_lacks_data(&replica);
        for read in [
            "GET k",
            "MGET a b c k",
            "EXISTS k",
            "TTL k",
            "SCAN 0",
            "RANDOMKEY",
            "MEMORY USAGE k",
            "XREAD BLOCK 0 STREAMS s 0",
            "JSON.GET k",
            "TS.QUERYINDEX a=b",
            "FT.SEARCH index *",
            "FCALL_RO f 0",
            "EVAL \"return redis.call('GET', KEYS[1])\" 1 k",
            "EVAL \"return redis.call('GET', 'k')\" 0",
        ] {
            assert!(replica.refuses(read, "LOADING"), "{read}: {}", replica.ask(read));
        }
        let replies = replica.client().ask_all(&["MULTI", "GET k", "EXEC"]);
        assert!(replies[1].to_string().starts_with("-LOADING") && replies[2].is_error(), "{replies:?}");
        assert!(replica.refuses("SET k w", "READONLY"));
        replica.client().check(&[("PING", "+PONG"), ("DBSIZE", ":0"), ("EVAL \"return 1\" 0", ":1")]);
        // Sentinel sends these.
        replica.client().check(&[("PUBLISH __sentinel__:hello a", ":0"), ("MULTI", "+OK"), ("ROLE", "+QUEUED")]);
        assert_eq!([replica.info("loading"), replica.info("may_be_promoted_reason")], ["0", "no-data"]);

        primary.must(NO_DELAY);
        wait_for_link(&replica);
        replica.client().check(&[("MGET k other", "['v', nil]")]);
        assert_eq!(replica.info("serves_reads"), "1");
    });
}

#[test]
fn an_empty_copy_of_an_empty_primary_serves_reads_also_without_its_link() {
    simulate(1, |_| {
        let [primary, replica] = [0, 1].map(|index| start(index, "--repl-diskless-sync-delay 0"));
        replica.must(&order_to_follow(&primary));
        wait_for_link(&replica);
        assert_eq!(replica.ask("MGET k"), "[nil]");
        primary.kill();
        wait_until("the link is down", || replica.info("master_link_status") == "down");
        assert_eq!(replica.ask("MGET k"), "[nil]");
    });
}

/// Only one core has a key.
#[test]
fn only_a_replica_with_keys_serves_reads_before_it_has_synchronised() {
    simulate(4, |seed| {
        let primary = start(0, LATE);
        let replica = start(1, ["--save \"3600 1\"", "--appendonly yes"][seed as usize % 2]);
        let order = order_to_follow(&primary);
        replica.add_options(&format!("--{}", order.to_lowercase()));
        replica.must(&order);
        assert_lacks_data(&replica);
        replica.shut_down();
        replica.restart();
        assert_lacks_data(&replica);

        let reads = [("MGET a b c d k", "[nil, nil, nil, nil, 'v']"), ("EXISTS a", ":0"), ("EXISTS b", ":0")];
        let mut client = replica.client();
        client.check(&[("REPLICAOF NO ONE", "+OK"), ("EXISTS k", ":0"), ("SET k v", "+OK"), (&order, "+OK")]);
        client.check(&reads);
        replica.shut_down();
        replica.restart();
        replica.client().check(&reads);
    });
}

#[test]
fn a_new_replica_in_a_cluster_redirects_reads_and_passes_queries_on() {
    simulate(1, |_| {
        let cluster = Cluster::joined(1, &[], &format!("{LATE} --cores 2"));
        let (primary, replica) = (cluster.node(0), cluster.start_node_with(""));
        for write in ["FT.CREATE index SCHEMA t TAG", "HSET k t a", "TS.CREATE series LABELS a b"] {
            primary.must(write);
        }
        primary.must(&format!("CLUSTER MEET {} {PORT}", replica.host.ip()));
        let order = format!("CLUSTER REPLICATE {}", primary.id());
        wait_until("the replica knows its primary", || replica.ask(&order) == "+OK");
        wait_until("the cluster is up", || replica.refuses("HGET k t", "MOVED"));
        assert_lacks_data(&replica);
        let mut client = replica.client();
        client.check(&[("READONLY", "+OK"), ("TS.QUERYINDEX a=b", "['series']")]);
        client.check(&[("FT.SEARCH index * NOCONTENT", "[:1, 'k']")]);
        for read in ["HGET k t", "FT._LIST", "FT.SYNDUMP index", "FT.DICTDUMP words"] {
            assert!(client.ask(read).to_string().starts_with("-LOADING"), "{read}");
        }
        primary.must(NO_DELAY);
        wait_for_link(&replica);
        assert_eq!(client.ask("HGET k t"), "'a'");
    });
}
