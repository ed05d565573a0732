//! Cores spread and gather, and clients move with all that they have.

use std::time::Duration;

use slotcore::base::slot::key_slot;
use slotcore::runtime::simulation::{ClientId, Options};

use super::script::TestNode;

/// The values of a field of `INFO cores`: one for each core, or the node's.
pub fn info(node: &mut TestNode, client: ClientId, field: &str) -> Vec<u64> {
    let text = node.call(client, "INFO cores").text();
    let values = text.split(['\n', ',']).filter_map(|part| {
        let (name, value) = part.trim().rsplit_once([':', '='])?;
        (name.rsplit(':').next() == Some(field)).then(|| value.parse().unwrap())
    });
    values.collect()
}

pub fn set_active(node: &mut TestNode, admin: ClientId, count: u64) {
    node.expect(admin, &format!("CONFIG SET active-cores {count}"), &["+OK"]);
    node.advance(Duration::from_millis(300));
    assert_eq!(info(node, admin, "active_cores"), [count]);
}

#[test]
fn a_node_begins_with_all_slots_on_one_core_and_collects_its_clients() {
    let mut node = TestNode::new(4, "active-cores auto");
    let (admin, stray, key) = (node.client(0), node.client(3), node.key(2, "key"));
    node.expect(stray, &format!("SET {key} 1"), &["+OK"]);
    node.advance(Duration::from_millis(300));
    assert_eq!(info(&mut node, admin, "slots"), [16384, 0, 0, 0]);
    assert_eq!(info(&mut node, admin, "clients"), [2, 0, 0, 0]);
    node.expect(stray, &format!("INCR {key}"), &[":2"]);
    node.expect(admin, &format!("DEBUG SLOT-CORE {}", key_slot(key.as_bytes())), &[":2"]);
}

#[test]
fn slots_and_clients_spread_evenly_and_gather_again() {
    let mut node = TestNode::new(4, "active-cores 1");
    let clients: Vec<ClientId> = (0..8).map(|_| node.client(0)).collect();
    let keys: Vec<String> = (0..8).map(|at| node.key(at % 4, &format!("key{at}-"))).collect();
    for (round, (count, slots, clients_each)) in
        [(4, [4096; 4], [2; 4]), (2, [8192, 8192, 0, 0], [4, 4, 0, 0]), (1, [16384, 0, 0, 0], [8, 0, 0, 0])]
            .into_iter()
            .enumerate()
    {
        for (client, key) in clients.iter().zip(&keys) {
            node.expect(*client, &format!("INCR {key}"), &[&format!(":{}", round + 1)]);
        }
        set_active(&mut node, clients[0], count);
        assert_eq!(info(&mut node, clients[0], "slots"), slots);
        assert_eq!(info(&mut node, clients[0], "clients"), clients_each);
        node.expect(clients[1], "DBSIZE", &[":8"]);
    }
}

#[test]
fn more_clients_than_one_survey_visits_at_once_spread_and_gather() {
    let directives = "cluster-enabled yes\nactive-cores 1";
    let mut node =
        TestNode::with(&Options { seed: 1, cores_count: 2, directives, has_short_io: false, clock_reading_ns: 10 });
    let clients: Vec<ClientId> = (0..2400).map(|_| node.connect(0)).collect();
    let admin = node.client(0);
    node.advance(Duration::from_millis(300));
    clients.iter().for_each(|client| node.send(*client, "PING"));
    node.settle();
    set_active(&mut node, admin, 2);
    node.advance(Duration::from_secs(1));
    let counts = info(&mut node, admin, "clients");
    assert!(counts.iter().all(|count| *count > 1100), "{counts:?}");
    set_active(&mut node, admin, 1);
    node.advance(Duration::from_secs(1));
    assert_eq!(info(&mut node, admin, "clients"), [2401, 0]);
}

#[test]
fn from_eight_active_cores_on_core_0_has_no_slots() {
    for mode in ["no", "yes"] {
        let mut node = TestNode::new(16, &format!("cluster-enabled {mode}\nactive-cores 1"));
        let admin = node.client(0);
        for (round, (count, owning_count)) in [(7, 7), (8, 7), (16, 15), (4, 4)].into_iter().enumerate() {
            set_active(&mut node, admin, count);
            (0..50).for_each(|key| node.expect(admin, &format!("INCR {key}"), &[&format!(":{}", round + 1)]));
            assert_eq!(info(&mut node, admin, "slot_cores"), [owning_count]);
            assert_eq!(info(&mut node, admin, "slots")[0] == 0, count >= 8);
            node.expect(admin, "DBSIZE", &[":50"]);
        }
    }
}

#[test]
fn core_0_of_many_gives_its_clients_away_if_all_writes_pass_it() {
    for (has_file, kept_count) in [("no", 2), ("yes", 0)] {
        let mut node = TestNode::new(8, &format!("cluster-enabled no\nappendonly {has_file}"));
        let [client, _idle] = [0, 0].map(|core| node.client(core));
        node.advance(Duration::from_millis(300));
        assert_eq!(info(&mut node, client, "clients")[0], kept_count);
        node.expect(client, "INCR key", &[":1"]);
    }
}

#[test]
fn a_transaction_finds_slots_of_one_home_on_their_different_cores() {
    let key_in =
        |slot| (0..).map(|number: u32| number.to_string()).find(|key| key_slot(key.as_bytes()).index() == slot);
    let [one, other] = [0, 1].map(|slot| key_in(slot).unwrap());
    let mut node = TestNode::new(8, "cluster-enabled no");
    let client = node.client(3);
    node.expect(client, &format!("MULTI\nSET {one} 1\nSET {other} 2"), &["+OK", "+QUEUED", "+QUEUED"]);
    node.call(client, "EXEC");
    node.expect(client, &format!("INCR {one}\nINCR {other}"), &[":2", ":3"]);
}

#[test]
fn with_core_ports_core_0_keeps_its_slots_and_its_port_is_announced() {
    let mut node = TestNode::new(8, "core-ports yes\ncore-port-base 20000");
    let client = node.client(0);
    let map = node.call(client, "CLUSTER SLOTS").to_string();
    let announced = (20_000..20_008).map(|port| 64 * map.matches(&format!(":{port}")).count() as u64);
    let slots = info(&mut node, client, "slots");
    assert!(slots[0] == 2048 && announced.eq(slots), "{map}");
}

#[test]
fn auto_leaves_the_slots_spread_in_both_modes() {
    for mode in ["no", "yes"] {
        let mut node = TestNode::new(4, &format!("cluster-enabled {mode}\nactive-cores auto"));
        let admin = node.client(0);
        set_active(&mut node, admin, 4);
        assert_eq!(info(&mut node, admin, "slot_cores"), [4]);
        node.expect(admin, "CONFIG SET active-cores auto", &["+OK"]);
        node.advance(Duration::from_secs(1));
        assert_eq!(info(&mut node, admin, "active_cores"), [4]);
        assert_eq!(info(&mut node, admin, "slot_cores"), [4]);
    }
}

#[test]
fn a_core_that_becomes_active_knows_what_has_been_subscribed_while_it_slept() {
    for first_active in [1, 4] {
        let mut node = TestNode::new(4, &format!("notify-keyspace-events K$\nactive-cores {first_active}"));
        let (admin, subscriber, key) = (node.client(0), node.client(0), node.key(3, "key"));
        let (before, after) = (format!("__keyspace@0__:{key}"), "__keyspace@0__:*");
        node.call(subscriber, &format!("SUBSCRIBE {before}"));
        set_active(&mut node, admin, 1);
        node.call(subscriber, &format!("PSUBSCRIBE {after}"));
        node.call(subscriber, "UNSUBSCRIBE");
        set_active(&mut node, admin, 4);
        let publisher = node.client(3);
        node.expect(publisher, &format!("PUBLISH {before} hello\nSET {key} 1"), &[":1", "+OK"]);
        node.settle();
        let frames = node.frames(subscriber);
        assert!(frames.len() == 2 && frames.iter().all(|frame| frame.contains("pmessage")), "{frames:?}");
    }
}

#[test]
fn a_core_that_becomes_active_knows_the_monitors_and_tracking_clients_that_came_while_it_slept() {
    for first_active in [1, 4] {
        let mut node = TestNode::new(4, &format!("active-cores {first_active}"));
        let [admin, monitor, tracker, receiver] = [(); 4].map(|()| node.client(0));
        let key = node.key(3, "key");
        set_active(&mut node, admin, 1);
        node.call(receiver, "HELLO 3");
        node.expect(tracker, &format!("CLIENT TRACKING ON BCAST PREFIX key REDIRECT {}", receiver.number), &["+OK"]);
        node.expect(monitor, "MONITOR", &["+OK"]);
        set_active(&mut node, admin, 4);
        let writer = node.client(3);
        node.expect(writer, &format!("SET {key} 1"), &["+OK"]);
        node.settle();
        assert_eq!(node.frames(receiver), [format!(">['invalidate', ['{key}']]")]);
        assert!(node.frames(monitor).last().unwrap().contains(&key));
    }
}

#[test]
fn resting_cores_sleep_through_the_connections_of_libraries_monitors_and_subscribers() {
    let connections = [
        "INFO",
        "INFO server clients keyspace",
        "CLIENT LIST\nCLIENT KILL ID 999",
        "CLIENT TRACKING ON\nGET k\nCLIENT TRACKING OFF",
        "CLIENT TRACKING ON BCAST REDIRECT 1\nRESET",
        "MONITOR",
        "SUBSCRIBE news\nRESET\nPSUBSCRIBE *",
        "WATCH k",
    ];
    for (first_active, active) in [(1, 1), (5, 1), (5, 2)] {
        let mut node = TestNode::new(5, &format!("active-cores {first_active}"));
        let admin = node.client(0);
        set_active(&mut node, admin, active);
        for requests in connections {
            // Just after a tick, so that no timer wakes a core.
            node.jump(Duration::from_secs(1));
            node.settle();
            node.call(admin, "INFO");
            let client = node.client(0);
            let resting = active as usize..5;
            resting.clone().for_each(|core| node.hold(core));
            node.send(client, requests);
            requests.lines().for_each(|line| assert!(!node.reply(client).is_error(), "{line}"));
            node.end_input(client);
            node.settle();
            assert!(node.is_closed(client) && !resting.clone().any(|core| node.is_awake(core)), "{requests}");
            resting.for_each(|core| node.release(core));
        }
    }
}

#[test]
fn info_shows_at_once_what_has_happened_on_a_resting_core() {
    let mut node = TestNode::new(3, "active-cores 1");
    let admin = node.client(0);
    assert_eq!(info(&mut node, admin, "commands")[2], 0);
    let stray = node.client(2);
    node.expect(stray, "PING\nQUIT", &["+PONG", "+OK"]);
    node.settle();
    assert_eq!(info(&mut node, admin, "commands")[2], 2);
    node.expect(admin, "CONFIG RESETSTAT", &["+OK"]);
    assert_eq!(info(&mut node, admin, "commands")[2], 0);
}

#[test]
fn many_subscriptions_reach_the_cores_that_come_into_use_and_end_on_all() {
    let mut node = TestNode::new(4, "active-cores 1");
    let (admin, subscriber) = (node.client(0), node.client(0));
    let counts = |node: &TestNode| [0, 1, 2, 3].map(|core| node.subscriptions_count(core));
    let send = |node: &mut TestNode, line: &str| {
        node.send(subscriber, line);
        node.advance(Duration::from_millis(300));
        node.frames(subscriber);
    };
    send(&mut node, "SUBSCRIBE first");
    assert_eq!(counts(&node), [1, 1, 0, 0]);
    send(&mut node, &(0..1000).fold("SUBSCRIBE".to_owned(), |line, number| format!("{line} {number}")));
    assert_eq!(counts(&node), [1001, 1001, 0, 0]);
    set_active(&mut node, admin, 4);
    assert_eq!(counts(&node), [1001; 4]);
    set_active(&mut node, admin, 1);
    send(&mut node, "UNSUBSCRIBE");
    assert_eq!(counts(&node), [0; 4]);
}

#[test]
fn a_client_takes_its_state_along() {
    let mut node = TestNode::new(2, "");
    let (admin, key) = (node.client(0), node.key(1, "key"));
    let [subscriber, reader, watcher, halfway] = [(); 4].map(|()| node.client(1));
    node.call(subscriber, "SUBSCRIBE news");
    node.call(reader, "HELLO 3");
    node.expect(reader, &format!("CLIENT TRACKING ON\nGET {key}"), &["+OK", "null"]);
    node.expect(watcher, &format!("WATCH {key}\nMULTI\nINCR {key}"), &["+OK", "+OK", "+QUEUED"]);
    node.send_bytes(halfway, b"*2\r\n$4\r\nECHO\r\n$4\r\nha");
    set_active(&mut node, admin, 1);
    assert_eq!(info(&mut node, admin, "clients"), [5, 0]);
    node.expect(admin, &format!("PUBLISH news hello\nSET {key} 1"), &[":1", "+OK"]);
    assert!(node.reply(subscriber).to_string().contains("hello"));
    assert!(node.reply(reader).to_string().contains(&key));
    node.expect(watcher, &format!("EXEC\nGET {key}"), &["nil*", "'1'"]);
    node.send_bytes(halfway, b"lf\r\n");
    assert_eq!(node.reply(halfway).text(), "half");
    [admin, subscriber, reader, watcher, halfway].into_iter().for_each(|client| node.end_input(client));
    // A resting core learns of that with its next tick.
    node.advance(Duration::from_millis(100));
    assert_eq!(node.leftovers(), [""; 0]);
}

#[test]
fn the_receiver_of_redirected_invalidations_gets_them_after_it_has_moved() {
    let mut node = TestNode::new(2, "");
    let (admin, receiver, reader, key) = (node.client(0), node.client(1), node.client(1), node.key(1, "key"));
    node.expect(reader, &format!("CLIENT TRACKING ON REDIRECT {}\nGET {key}", receiver.number), &["+OK", "nil"]);
    node.call(receiver, "RESET");
    node.call(receiver, "HELLO 3");
    set_active(&mut node, admin, 1);
    node.expect(admin, &format!("SET {key} 1"), &["+OK"]);
    assert!(node.reply(receiver).to_string().contains(&key));
}

#[test]
fn a_blocked_client_is_served_by_the_new_owner_and_moves_afterwards() {
    let mut node = TestNode::new(2, "");
    let (admin, waiter, list) = (node.client(0), node.client(1), node.key(1, "list"));
    node.send(waiter, &format!("BLPOP {list} 0"));
    node.settle();
    set_active(&mut node, admin, 1);
    assert_eq!(info(&mut node, admin, "clients"), [1, 1]);
    node.expect(admin, &format!("RPUSH {list} job"), &[":1"]);
    assert!(node.reply(waiter).to_string().contains("job"));
    node.advance(Duration::from_millis(300));
    assert_eq!(info(&mut node, admin, "clients"), [2, 0]);
}

#[test]
fn what_a_script_may_touch_does_not_depend_on_the_active_cores() {
    let mut node = TestNode::new(4, "");
    let (client, own) = (node.client(0), node.key(2, "own"));
    let (near, far, of_first) = (node.key(2, "near"), node.key(3, "far"), node.key(0, "first"));
    for count in [4, 2, 1] {
        set_active(&mut node, client, count);
        for key in [&near, &far, &of_first] {
            let script = format!("EVAL \"return redis.call('EXISTS', '{key}')\"");
            node.expect(client, &format!("SET {key} 1\n{script} 1 {own}\n{script} 0"), &["+OK", ":1", ":1"]);
            node.expect(
                client,
                &format!("MULTI\nGET {own}\n{script} 0\nEXEC"),
                &["+OK", "+QUEUED", "+QUEUED", "[nil, :1]"],
            );
        }
    }
}

#[test]
fn parked_clients_go_on_while_another_core_is_slow() {
    let mut node = TestNode::new(3, "cluster-enabled no");
    let (admin, client) = (node.client(0), node.client(1));
    node.expect(client, "PING", &["+PONG"]);
    node.send(admin, "CONFIG SET active-cores 1");
    // Core 2 answers whether it is ready, and then does not come to the barrier.
    while !node.has_parked_clients(1) {
        assert!(node.step_all());
    }
    node.hold(2);
    node.expect(client, "INCR key", &[":1"]);
    node.release(2);
    assert_eq!(node.reply(admin).to_string(), "+OK");
    node.advance(Duration::from_millis(500));
    assert_eq!(info(&mut node, admin, "clients"), [2, 0, 0]);
}
