//! Guards that hold writers: each is silent under a load that comes near it, and acts under the next larger one.

use std::time::Duration;

use super::script::{TestNode, encode};
use crate::guards::{Guard, assert_acted, assert_silent, figure};

#[test]
fn a_pause_of_writes_counts_only_for_the_writes_that_it_holds() {
    let mut node = TestNode::new(2, "");
    let (admin, client, key) = (node.client(0), node.client(1), node.key(0, "k"));
    node.expect(admin, "CLIENT PAUSE 100 WRITE", &["+OK"]);
    node.expect(client, &format!("GET {key}"), &["nil"]);
    node.advance(Duration::from_millis(101));
    node.expect(client, &format!("INCR {key}"), &[":1"]);
    assert_silent(Guard::ClientPause, &node.guards());

    node.expect(admin, "CLIENT PAUSE 100 WRITE", &["+OK"]);
    node.expect(client, &format!("INCR {key}"), &[":2"]);
    assert_acted(Guard::ClientPause, &node.guards());
}

#[test]
fn a_wait_counts_once_and_for_its_own_time() {
    for cores_count in [1, 2] {
        let mut node = TestNode::new(cores_count, "enable-debug-command yes");
        let (admin, client) = (node.client(0), node.client(cores_count - 1));
        node.expect(admin, "CLIENT PAUSE 100 WRITE", &["+OK"]);
        node.send(client, "SET k v\nDEBUG SLEEP 2");
        for _ in 0..4 {
            node.advance(Duration::from_millis(50));
            node.expect(admin, "CLIENT PAUSE 100 WRITE", &["+OK"]);
        }
        node.advance(Duration::from_secs(3));
        node.expect(client, "", &["+OK", "+OK"]);
        let guards = node.guards();
        assert_eq!(figure(Guard::ClientPause, &guards, "count"), 1);
        assert!((290_000..450_000).contains(&figure(Guard::ClientPause, &guards, "usec")), "{guards}");
    }
}

#[test]
fn each_fixed_limit_counts() {
    let mut node = TestNode::new(1, "");
    let client = node.client(0);
    node.expect(client, "TS.ADD series 1 1\nTS.ADD series 999999999999 1", &[":1", ":999999999999"]);
    let requests =
        ["TS.RANGE series - + AGGREGATION avg 1 EMPTY".to_owned(), format!("FT.SUGADD s {} 1", "x".repeat(99_999))];
    requests.iter().for_each(|request| assert!(node.call(client, request).to_string().contains("the limit is")));
    assert_eq!(figure(Guard::SizeLimit, &node.guards(), "count"), 2);
}

#[test]
fn a_writer_stops_only_when_the_indexes_are_far_behind() {
    let mut node = TestNode::new(2, "cluster-enabled no");
    let (admin, writer, tag) = (node.client(0), node.client(1), node.key(1, "k"));
    node.expect(admin, "FT.CREATE i SCHEMA n NUMERIC", &["+OK"]);
    let mut keys_count = 0;
    // Returns how many of the writes are answered while core 0 indexes nothing.
    let mut write = |node: &mut TestNode, count: usize| {
        node.settle();
        node.hold(0);
        (keys_count..keys_count + count).for_each(|number| node.send(writer, &format!("HSET {{{tag}}}{number} n 1")));
        keys_count += count;
        node.settle();
        let answered_count = node.frames(writer).len();
        node.release(0);
        node.expect(writer, "", &vec![":1"; count - answered_count]);
        node.expect(admin, "FT.SEARCH i * LIMIT 0 0", &[&format!("[:{keys_count}]")]);
        answered_count
    };
    // Each of two cores is behind with 2048 changes, and far behind with 4096.
    assert_eq!(write(&mut node, 4000), 4000);
    assert_silent(Guard::Search, &node.guards());
    assert!(write(&mut node, 4500) < 4500);
    assert_acted(Guard::Search, &node.guards());
}

#[test]
fn writes_to_a_full_node_wait_only_if_compression_does_not_keep_up() {
    const RECORDS_COUNT: usize = 4000;
    const WRITES_COUNT: usize = 25;
    for is_packer_held in [false, true] {
        let mut node = TestNode::new(2, "cluster-enabled no\nmaxmemory-policy allkeys-lru\nmaxmemory 1gb");
        let (writer, filler) = (node.client(0), node.client(1));
        let [own, other] = [0, 1].map(|core| node.key(core, "k"));
        for number in 0..RECORDS_COUNT {
            let record = format!("the attribute with the number {number}, ").repeat(60);
            node.send_bytes(filler, &encode(&["SET", &format!("{{{other}}}{number}"), &record]));
            node.reply(filler);
        }
        let info = node.call(writer, "INFO memory").text();
        let bytes = |field| info.lines().find_map(|line| line.strip_prefix(field)).unwrap().parse::<u64>().unwrap();
        // INFO and CONFIG SET allocate a little themselves. The first write takes the node above this limit.
        let limit_bytes = bytes("used_memory:") + 20_000;
        node.expect(writer, &format!("CONFIG SET value-compression yes maxmemory {limit_bytes}"), &["+OK"]);
        is_packer_held.then(|| node.hold(1));
        // These values are too large to be compressed.
        for number in 0..WRITES_COUNT {
            node.send(writer, &format!("SETRANGE {{{own}}}{number} 100000 x"));
            node.advance(Duration::from_millis(20));
        }
        let answered_count = node.frames(writer).len();
        assert_eq!(answered_count < WRITES_COUNT, is_packer_held);
        node.release(1);
        node.expect(writer, "", &vec![":100001"; WRITES_COUNT - answered_count]);
        node.expect(writer, "DBSIZE", &[&format!(":{}", RECORDS_COUNT + WRITES_COUNT)]);
        match is_packer_held {
            true => assert_acted(Guard::Compression, &node.guards()),
            false => assert_silent(Guard::Compression, &node.guards()),
        }
    }
}
