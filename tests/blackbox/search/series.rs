//! The commands that select time series by their labels, in a cluster.

use super::cluster::{Shards, wait_for};
use crate::support::{Client, check};

const SERIES_COUNT: usize = 20;
/// The slot of the hash tag `b`, which the first shard has.
const SLOT: u16 = 3300;

/// Gives each series one sample, whose value is its number.
fn add_series(shards: &Shards) {
    let [mut first, mut second, _] = shards.clients("application");
    for number in 0..SERIES_COUNT {
        let line = format!("TS.ADD app:s{number:02} 5 {number} LABELS kind probe parity {}", number % 2);
        if first.line(&line).is_error() {
            second.must(&line);
        }
    }
}

fn listed(client: &mut Client, filter: &str) -> Vec<String> {
    client.must(&format!("TS.QUERYINDEX {filter}")).items().iter().map(|key| key.text()).collect()
}

#[test]
fn any_node_selects_the_series_of_all_shards() {
    let shards = Shards::start();
    add_series(&shards);
    let keys: Vec<String> = (0..SERIES_COUNT).map(|number| format!("app:s{number:02}")).collect();
    for client in &mut shards.clients("application") {
        assert_eq!(listed(client, "kind=probe"), keys);
        assert_eq!(client.must("TS.MGET LATEST FILTER parity=1").items().len(), SERIES_COUNT / 2);
        let sums = "[['parity=0', [], [[:5, +90]]], ['parity=1', [], [[:5, +100]]]]";
        for command in ["TS.MRANGE", "TS.MREVRANGE"] {
            check(client, &[(&format!("{command} - + FILTER kind=probe GROUPBY parity REDUCE sum"), sums)]);
        }
        check(client, &[("MULTI", "+OK"), ("TS.MGET FILTER kind=probe", "+QUEUED"), ("EXEC", "[-ERR in a cluster...")]);
    }
    let [mut primary, _, mut replica] = shards.clients("root");
    wait_for(&mut replica, "DBSIZE", &primary.must("DBSIZE").to_string());
    replica.must("READONLY");
    primary.must("CONFIG RESETSTAT");
    assert_eq!(listed(&mut replica, "kind=probe"), keys);
    assert_eq!(primary.info("cmdstat_ft._shard"), None);
}

#[test]
fn a_series_counts_once_while_its_slot_moves_key_by_key() {
    let shards = Shards::start();
    let mut clients = shards.clients("root");
    let keys = ["{b}1", "{b}2"];
    keys.iter().for_each(|key| _ = clients[0].must(&format!("TS.ADD {key} 1 1 LABELS kind moving")));
    let [source, target] = [0, 1].map(|node| clients[node].must("CLUSTER MYID").text());
    let migrate = |rest| format!("MIGRATE 127.0.0.1 {} {rest} AUTH2 root x", shards.nodes[1].tls_port);
    let steps = [
        (1, format!("CLUSTER SETSLOT {SLOT} IMPORTING {source}")),
        (0, format!("CLUSTER SETSLOT {SLOT} MIGRATING {target}")),
        (0, migrate("{b}1 0 20000")),
        (0, migrate("{b}2 0 20000 COPY")),
        (0, migrate("{b}2 0 20000 REPLACE")),
        (1, format!("CLUSTER SETSLOT {SLOT} NODE {target}")),
        (0, format!("CLUSTER SETSLOT {SLOT} NODE {target}")),
    ];
    for (node, step) in steps {
        clients[node].must(&step);
        for client in &mut clients {
            assert_eq!(listed(client, "kind=moving"), keys, "after {step}");
        }
    }
}

#[test]
fn each_shard_checks_the_rights_of_the_user() {
    let shards = Shards::start();
    add_series(&shards);
    let [mut first, mut second, _] = shards.clients("root");
    second.must("ACL SETUSER application resetkeys ~other:*");
    let mut readable: Vec<String> = first.must("KEYS app:s*").items().iter().map(|key| key.text()).collect();
    readable.sort();
    assert!((1..SERIES_COUNT).contains(&readable.len()));
    for client in &mut shards.clients("application") {
        assert_eq!(listed(client, "kind=probe"), readable);
        let reply = client.line("TS.MGET FILTER kind=probe").to_string();
        assert!(reply.starts_with('-') && reply.contains("permission"), "{reply}");
    }
}
