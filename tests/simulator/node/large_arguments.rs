//! Long arguments, whose rest is received in place.

use std::time::Duration;

use slotcore::base::random::Random;
use slotcore::runtime::simulation::{ClientId, Options};

use super::script::{TestNode, encode};

const MIB: usize = 1 << 20;

/// A value in which a lost, repeated or misplaced piece shows.
fn value(length: usize) -> String {
    let mut text: String = (length..).take(length / 7 + 1).map(|number| format!("{number:07}")).collect();
    text.truncate(length);
    text
}

/// Sends the first `length` bytes of `request`. The core sees the announced length before the others arrive.
fn send_part(node: &mut TestNode, client: ClientId, request: &[u8], length: usize) {
    for part in [&request[..20_000], &request[20_000..length]] {
        node.send_bytes(client, part);
        node.settle();
    }
}

#[test]
fn long_arguments_arrive_whole_wherever_the_input_is_cut() {
    for seed in 0..12 {
        let directives = "cluster-enabled yes";
        let options = Options { seed, cores_count: 2, directives, has_short_io: seed % 2 == 0, clock_reading_ns: 500 };
        let (mut node, mut random) = (TestNode::with(&options), Random::new(seed));
        let (client, mut bytes, mut values) = (node.client(0), Vec::new(), Vec::new());
        for length in [128 * 1024, MIB, 3, MIB + 1, 40_000, 2 * MIB + 70_000] {
            let (key, value) = (node.key(random.below(2) as usize, &format!("{length}:")), value(length));
            bytes.extend(encode(&["SET", &key, &value, "NX"]));
            // The requests after this one must wait for the other core.
            bytes.extend(encode(&["DBSIZE"]));
            values.push((key, value));
        }
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let part;
            (part, rest) = rest.split_at(rest.len().min(1 + random.below(400_000) as usize));
            node.send_bytes(client, part);
            (0..random.below(12)).for_each(|_| _ = node.step(random.below(2) as usize));
        }
        for count in 1..=values.len() {
            node.expect(client, "", &["+OK", &format!(":{count}")]);
        }
        for (key, value) in values {
            assert!(node.call(client, &format!("GET {key}")).text() == value, "seed {seed}, key {key}");
        }
    }
}

#[test]
fn each_long_argument_after_the_first_takes_few_receives_and_several_turns() {
    let mut node = TestNode::new(1, "");
    let (client, request) = (node.client(0), encode(&["SET", "k", &value(MIB)]));
    node.send_bytes(client, &request);
    node.expect(client, "CONFIG RESETSTAT", &["+OK", "+OK"]);
    node.expect(client, "CONFIG RESETSTAT", &["+OK"]);
    node.send_bytes(client, &request);
    (0..4).for_each(|_| _ = node.step(0));
    assert!(node.frames(client).is_empty(), "one turn takes only a part");
    node.expect(client, "", &["+OK"]);
    let info = node.call(client, "INFO stats").text();
    let input_bytes = request.len() + encode(&["INFO", "stats"]).len();
    assert!(info.contains(&format!("total_net_input_bytes:{input_bytes}\r")), "{info}");
    // The head, four pieces in place, the line end, and INFO.
    assert!(info.contains("total_reads_processed:7\r"), "{info}");
}

#[test]
fn a_client_can_leave_in_every_way_inside_of_a_long_argument() {
    let ways: [fn(&mut TestNode, ClientId, ClientId); 3] = [
        |node, client, _| node.end_input(client),
        |node, client, _| node.break_connection(client),
        |node, client, admin| node.expect(admin, &format!("CLIENT KILL ID {}", client.number), &[":1"]),
    ];
    let request = encode(&["SET", "k", &value(MIB)]);
    for (leave, more_bytes) in ways.into_iter().flat_map(|leave| [(leave, 0), (leave, 400_000)]) {
        let mut node = TestNode::new(2, "");
        let (admin, client) = (node.client(0), node.client(1));
        send_part(&mut node, client, &request, 300_000);
        node.send_bytes(client, &request[300_000..][..more_bytes]);
        leave(&mut node, client, admin);
        node.settle();
        assert!(node.is_closed(client));
        node.expect(admin, "DBSIZE\nQUIT", &[":0", "+OK"]);
        node.advance(Duration::from_millis(10));
        assert_eq!(node.leftovers(), [""; 0]);
    }
}

#[test]
fn bytes_that_were_received_in_place_count_as_query_buffer() {
    let mut node = TestNode::new(1, "client-query-buffer-limit 3mb");
    let (admin, client, request) = (node.client(0), node.client(0), encode(&["SET", "k", &value(5 * MIB)]));
    let head_bytes = request.len() - 5 * MIB - 2;
    send_part(&mut node, client, &request, head_bytes + 500_000);
    node.advance(Duration::from_millis(200));
    let line = node.call(admin, &format!("CLIENT LIST ID {}", client.number)).text();
    assert!(line.contains(" qbuf=500000 "), "{line}");
    node.send_bytes(client, &request[head_bytes + 500_000..]);
    node.settle();
    assert!(node.is_closed(client));
    node.expect(admin, "DBSIZE", &[":0"]);
}
