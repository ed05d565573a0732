//! A primary that shuts down hands over to a replica, and continues with a partial resynchronisation when it returns.

use nix::sys::signal::Signal;

use super::nodes::{LIMIT, PATIENT, is_primary, join, meet, node, replicate};
use crate::support::{Kind, Server, check, holds_within};

const FAILOVER: &[&str] = &["--shutdown-on-sigterm", "failover"];
/// Both keys are in the first half of the slots, on different cores.
const KEYS: [&str; 2] = ["{06S}n", "b"];

/// A primary with all slots, and its replicas.
fn shard<const N: usize>(nodes: [Server; N]) -> [Server; N] {
    let all: Vec<&Server> = nodes.iter().collect();
    join(&all[..1]);
    meet(all[0], &all[1..]);
    all[1..].iter().for_each(|replica| replicate(&all, replica, all[0]));
    nodes
}

fn slotcore(args: &[&str]) -> Server {
    node(Kind::Slotcore, &[PATIENT, FAILOVER, args].concat())
}

fn wait_until_ready(node: &Server) {
    let readiness = || node.connect().info("readiness").unwrap_or_default();
    assert!(holds_within(LIMIT, || readiness() == "ready"), "{}", readiness());
}

fn wait_for_log(node: &Server, text: &str) {
    assert!(holds_within(LIMIT, || node.log().contains(text)), "no '{text}' in {}", node.log());
}

/// Counts on `old` while it gets SIGTERM, until it answers MOVED, and then once on the node that it names. Every count
/// must follow the one before. Returns that node's port when `old` has ended.
fn count_through_handover(old: &mut Server) -> u16 {
    let mut client = old.connect();
    let mut counts = KEYS.map(|key| client.must(&format!("INCR {key}")).integer());
    old.signal(Signal::SIGTERM);
    let mut moved = String::new();
    let is_redirected = holds_within(LIMIT, || {
        for (key, count) in KEYS.iter().zip(&mut counts) {
            moved = client.line(&format!("INCR {key}")).to_string();
            if moved.starts_with("-MOVED") {
                return true;
            }
            *count += 1;
            assert_eq!(moved, format!(":{count}"));
        }
        false
    });
    assert!(is_redirected, "{}", old.log());
    let address = moved.rsplit(' ').next().expect("an address");
    let mut client = crate::support::Client::connect(address).expect("the new primary");
    for (key, count) in KEYS.iter().zip(counts) {
        assert_eq!(client.must(&format!("INCR {key}")).integer(), count + 1);
    }
    assert!(old.wait_for_exit().success());
    address.rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port")
}

#[test]
fn a_primary_with_append_only_files_hands_over_and_returns() {
    let args = &["--appendonly", "yes"];
    let [mut old, new] = shard([slotcore(args), slotcore(args)]);
    assert_eq!(count_through_handover(&mut old), new.port);
    let mut client = new.connect();
    let counts = KEYS.map(|key| client.must(&format!("INCR {key}")).integer());
    old.restart();
    wait_until_ready(&old);
    assert_eq!(client.must("WAIT 1 0").integer(), 1);
    assert_eq!(client.info_number("sync_full"), 0, "{}", old.log());
    let mut reader = old.connect();
    reader.must("READONLY");
    assert_eq!(KEYS.map(|key| reader.must(&format!("GET {key}")).text()), counts.map(|count| count.to_string()));
}

#[test]
fn replicas_of_other_servers_take_over() {
    for kind in [Kind::Redis, Kind::Valkey].into_iter().filter(|kind| kind.is_there("replicas_of_other_servers")) {
        let [mut old, one, other] = shard([slotcore(&[]), node(kind, PATIENT), node(kind, PATIENT)]);
        let port = count_through_handover(&mut old);
        assert!([one.port, other.port].contains(&port));
        assert_eq!([&one, &other].into_iter().filter(|node| is_primary(node)).count(), 1);
    }
}

#[test]
fn a_replica_takes_over_from_a_valkey_that_shuts_down() {
    if !Kind::Valkey.is_there("a_replica_takes_over_from_a_valkey_that_shuts_down") {
        return;
    }
    let [old, second, third, new] = [node(Kind::Valkey, PATIENT), slotcore(&[]), slotcore(&[]), slotcore(&[])];
    join(&[&old, &second, &third]);
    meet(&old, &[&new]);
    replicate(&[&old, &second, &third, &new], &new, &old);
    let mut client = old.connect();
    check(&mut client, &[("SET b 1", "+OK"), ("WAIT 1 0", ":1")]);
    client.send(b"SHUTDOWN FAILOVER\r\n");
    wait_for_log(&new, "has asked this replica to take over");
    wait_for_log(&new, "Failover election won");
    check(&mut new.connect(), &[("GET b", "'1'")]);
}

#[test]
fn a_safe_shutdown_is_refused_while_the_node_has_slots() {
    let [mut alone] = shard([slotcore(&[])]);
    let refusal = "-ERR Errors trying to SHUTDOWN. Check logs.";
    let mut client = alone.connect();
    check(&mut client, &[("SHUTDOWN SAFE", refusal), ("SHUTDOWN SAFE FAILOVER", refusal), ("SET b 1", "+OK")]);
    client.send(b"SHUTDOWN SAFE FAILOVER FORCE\r\n");
    assert!(alone.wait_for_exit().success());

    let [mut old, new] = shard([(); 2].map(|()| slotcore(&[])));
    old.connect().send(b"SHUTDOWN SAFE FAILOVER NOW\r\n");
    assert!(old.wait_for_exit().success() && is_primary(&new));
}
