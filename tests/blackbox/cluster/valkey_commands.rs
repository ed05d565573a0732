//! The forms of CLUSTER and the directives for it that come from Valkey.

use nix::sys::signal::Signal;

use super::nodes::{
    LIMIT, id_of, is_primary, join, meet, patient_node, replicate, wait_until_agreed, wait_until_linked,
};
use crate::support::{Server, check, holds_within};

fn primary_and_replica(args: &[&str]) -> (Server, Server) {
    let (primary, replica) = (patient_node(args), patient_node(args));
    join(&[&primary]);
    meet(&primary, &[&replica]);
    replicate(&[&primary, &replica], &replica, &primary);
    (primary, replica)
}

#[test]
fn replicate_no_one_makes_an_empty_primary_in_a_new_shard() {
    let (primary, replica) = primary_and_replica(&[]);
    let (first, second) = (&mut primary.connect(), &mut replica.connect());
    check(first, &[("SET a 1", "+OK"), ("SET b 1", "+OK"), ("WAIT 1 0", ":1"), ("CLUSTER REPLICATE NO ONE", "+OK")]);
    assert!(second.line("CLUSTER REPLICATE NO TWO").is_error());
    check(second, &[("DBSIZE", ":2"), ("CLUSTER REPLICATE no one", "+OK")]);
    assert!(holds_within(LIMIT, || is_primary(&replica) && second.must("DBSIZE").integer() == 0));
    wait_until_agreed(&[&primary, &replica], |lines| lines.iter().all(|line| line.flags == "master"));
    assert!(holds_within(LIMIT, || first.must("CLUSTER SHARDS").items().len() == 2));
    check(first, &[("DBSIZE", ":2")]);
    // It must not continue the old stream, for it no longer has the keys.
    second.must(&format!("CLUSTER REPLICATE {}", id_of(&primary)));
    wait_until_linked(&replica);
    check(second, &[("DBSIZE", ":2")]);
}

#[test]
fn setslot_accepts_a_timeout() {
    let server = patient_node(&[]);
    let assign = format!("CLUSTER SETSLOT 1 NODE {} TIMEOUT 100", id_of(&server));
    let table = [
        (assign.as_str(), "+OK"),
        ("CLUSTER ADDSLOTS 1", "-ERR Slot 1 is already busy"),
        ("CLUSTER SETSLOT 1 STABLE timeout 0", "+OK"),
        ("CLUSTER SETSLOT 1 STABLE TIMEOUT", "-ERR Missing timeout value"),
        ("CLUSTER SETSLOT 1 STABLE TIMEOUT x", "-ERR timeout is not an integer or out of range"),
        ("CLUSTER SETSLOT 1 STABLE TIMEOUT -1", "-ERR timeout is negative"),
    ];
    check(&mut server.connect(), &table);
}

#[test]
fn a_forgotten_node_is_unknown_after_the_blacklist_ttl() {
    let (first, mut second) = (patient_node(&["--cluster-blacklist-ttl", "1"]), patient_node(&[]));
    join(&[&first, &second]);
    let (forget, client) = (format!("CLUSTER FORGET {}", id_of(&second)), &mut first.connect());
    second.stop();
    client.must(&forget);
    // While the node is banned, it may be forgotten again.
    assert!(holds_within(LIMIT / 2, || client.line(&forget).is_error()));
}

#[test]
fn a_manual_failover_lasts_as_long_as_its_timeout() {
    let (primary, replica) = primary_and_replica(&["--cluster-manual-failover-timeout", "50"]);
    primary.signal(Signal::SIGSTOP);
    replica.connect().must("CLUSTER FAILOVER");
    // The default is five seconds.
    let has_ended = holds_within(LIMIT / 15, || replica.log().contains("Manual failover timed out"));
    primary.signal(Signal::SIGCONT);
    assert!(has_ended, "{}", replica.log());
}
