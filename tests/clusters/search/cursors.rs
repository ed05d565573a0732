//! Cursors with filters, whose pages are loaded from several shards.

use super::add_primary;
use crate::cluster::script::{sleep_ms, with_cores};
use crate::cluster::{Cluster, Node, Value, slot_of, wait_until};
use crate::run::simulate;

const KEYS_COUNT: usize = 40;

/// Writes each key with a command, in which `#` stands for its number.
fn write_all(cluster: &Cluster, command: &str) {
    for id in 0..KEYS_COUNT {
        let owner = cluster.primary_of(slot_of(&format!("doc:{id}")));
        owner.must(&command.replace('#', &id.to_string()));
    }
}

/// The sorted values of `id` in this page and all later ones.
fn ids_from(node: &Node, mut page: Value) -> Vec<usize> {
    let mut ids = Vec::new();
    loop {
        let rows = &page.items()[0].items()[1..];
        ids.extend(rows.iter().map(|row| row.field("id").unwrap().text().parse::<usize>().unwrap()));
        let cursor = page.items()[1].integer();
        if cursor == 0 {
            ids.sort_unstable();
            return ids;
        }
        page = node.must(&format!("FT.CURSOR READ docs {cursor}"));
    }
}

#[test]
fn a_filter_on_a_replaced_distance_keeps_its_rows() {
    simulate(1, |seed| {
        let cluster = Cluster::joined(3, &[], &with_cores(seed, ""));
        let node = cluster.node(0);
        node.must("FT.CREATE docs SCHEMA v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2");
        write_all(&cluster, "HSET doc:# id # v B");
        let page = node.must(
            "FT.AGGREGATE docs \"*=>[KNN 99 @v $q AS d]\" LOAD 1 id APPLY 10-@d AS d FILTER @d>5 \
             WITHCURSOR COUNT 5 PARAMS 2 q A DIALECT 2",
        );
        assert_eq!(ids_from(&node, page), Vec::from_iter(0..KEYS_COUNT));
    });
}

#[test]
fn a_changed_array_of_numbers_must_pass_the_filter_again() {
    simulate(1, |seed| {
        let cluster = Cluster::joined(3, &[], &with_cores(seed, ""));
        let node = cluster.node(0);
        node.must("FT.CREATE docs ON JSON SCHEMA $[1] AS owner NUMERIC");
        write_all(&cluster, "JSON.SET doc:# $ [#,[null,1,2]]");
        let open = || node.must("FT.AGGREGATE docs * LOAD 3 $[0] AS id FILTER @owner==1 WITHCURSOR COUNT 5");
        assert_eq!(ids_from(&node, open()), Vec::from_iter(0..KEYS_COUNT));
        let page = open();
        write_all(&cluster, "JSON.SET doc:# $ [#,[2,1]]");
        assert_eq!(ids_from(&node, page).len(), 5);
    });
}

#[test]
fn a_cursor_of_the_only_primary_keeps_its_rows_when_slots_move_to_a_second_one() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(1, &[], &with_cores(seed, ""));
        let node = cluster.node(0);
        node.must("FT.CREATE docs SCHEMA owner TAG");
        write_all(&cluster, "HSET doc:# id # owner 1");
        let [whole, limited] = ["", "LIMIT 3 30 "].map(|limit| {
            node.must(&format!("FT.AGGREGATE docs * LOAD 1 id FILTER exists(@owner) {limit}WITHCURSOR COUNT 5"))
        });
        let new = add_primary(&cluster);
        // For two seconds after its start, a node gives no slot away.
        sleep_ms(2100);
        node.must(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 8191 NODE {}", new.id()));
        wait_until("the keys have left", || node.ask("DBSIZE").integer() < KEYS_COUNT as i64);
        cluster.wait_until_settled();
        assert_eq!(ids_from(&node, whole), Vec::from_iter(0..KEYS_COUNT));
        let ids = ids_from(&node, limited);
        assert!(ids.len() == 30 && ids.windows(2).all(|pair| pair[0] < pair[1]), "{ids:?}");
    });
}
