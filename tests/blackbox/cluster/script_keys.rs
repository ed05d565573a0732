//! Scripts in slots that move key by key: a script may name any key, and is told of each what a client would be told.

use super::migrate_slots::{begin_move, is_over, last_job, proxied};
use super::moving::{Stop, tags};
use super::nodes::{LIMIT, id_of, join, node};
use crate::support::{Client, Kind, Server, holds_within};

const SLOT: u16 = 15_891; // of {t}

/// Two nodes of this kind; `{t}here` is at the source still, `{t}gone` at the target.
pub(super) fn half_moved(kind: Kind) -> [Server; 2] {
    let nodes = [(); 2].map(|()| node(kind, &[]));
    join(&nodes.each_ref());
    let [target, source] = &nodes;
    let client = &mut source.connect();
    for key in ["{t}here", "{t}gone"] {
        client.must(&format!("SET {key} old"));
    }
    target.connect().must(&format!("CLUSTER SETSLOT {SLOT} IMPORTING {}", id_of(source)));
    client.must(&format!("CLUSTER SETSLOT {SLOT} MIGRATING {}", id_of(target)));
    assert_eq!(client.must(&format!("MIGRATE 127.0.0.1 {} {{t}}gone 0 5000", target.port)).to_string(), "+OK");
    nodes
}

fn check(client: &mut Client, is_asking: bool, script: &str, keys: &[&str], expected: &str) {
    if is_asking {
        client.must("ASKING");
    }
    let count = keys.len().to_string();
    let reply = client.cmd(&[&["EVAL", script, &count], keys].concat()).to_string();
    assert!(reply.starts_with(expected), "{script} {keys:?}: {reply}, not {expected}");
}

fn names_only_keys_that_are_here(kind: Kind) {
    const FOREIGN: &str = "-ERR Script attempted to access a non local key in a cluster node";
    let nodes = half_moved(kind);
    let [target, source] = nodes.each_ref().map(Server::connect);
    let (client, at_target) = (&mut { source }, &mut { target });
    let (ask, moved) = (format!("-ASK {SLOT} "), format!("-MOVED {SLOT} "));
    for (script, keys, expected) in [
        ("return redis.call('get', KEYS[1])", &["{t}here"][..], "'old'"),
        ("return redis.call('set', '{t}gone', 'new')", &["{t}here"], FOREIGN),
        ("return redis.call('set', '{t}gone', 'new')", &[], FOREIGN),
        ("return redis.call('get', '{t}gone')", &["{t}here"], FOREIGN),
        ("return redis.call('rename', KEYS[1], '{t}gone')", &["{t}here"], FOREIGN),
        ("return redis.call('mget', KEYS[1], '{t}new')", &["{t}here"], FOREIGN),
        ("return redis.call('set', '{t}new', 'new')", &["{t}here"], FOREIGN),
        ("return redis.pcall('set', '{t}gone', 'new').err ~= nil", &["{t}here"], ":1"),
        ("return redis.call('set', KEYS[1], 'new')", &["{t}gone"], &ask),
        ("return 1", &["{t}here", "{t}gone"], "-TRYAGAIN"),
        // A key that the script itself has removed is the target's from then on.
        ("redis.call('del', KEYS[1]) return redis.call('set', KEYS[1], 'new')", &["{t}here"], FOREIGN),
    ] {
        check(client, false, script, keys, expected);
    }
    assert_eq!(client.must(&format!("CLUSTER COUNTKEYSINSLOT {SLOT}")).integer(), 0);
    for (is_asking, script, keys, expected) in [
        (false, "return redis.call('get', KEYS[1])", &["{t}gone"][..], &moved[..]),
        (false, "return redis.call('get', '{t}gone')", &[], FOREIGN),
        (true, "return redis.call('get', KEYS[1])", &["{t}gone"], "'old'"),
        (true, "return redis.call('set', KEYS[1], 'new')", &["{t}new"], "+OK"),
        (true, "return redis.call('mget', KEYS[1], '{t}other')", &["{t}gone"], FOREIGN),
    ] {
        check(at_target, is_asking, script, keys, expected);
    }
}

#[test]
fn a_slotcore_script_makes_no_second_copy_of_a_key_that_has_moved() {
    names_only_keys_that_are_here(Kind::Slotcore);
}

#[test]
fn a_redis_script_makes_no_second_copy_of_a_key_that_has_moved() {
    names_only_keys_that_are_here(Kind::Redis);
}

#[test]
fn a_script_writes_nothing_to_a_slot_that_is_being_handed_over() {
    let source = node(Kind::Slotcore, &["--cores", "1"]);
    let target = proxied(&[]);
    join(&[&source, &target.server]);
    target.proxy.stop_at("REQUEST-FAILOVER", Stop::HoldBefore);
    // Slots 0 to 99 go, and with them the key that the script does not declare.
    let (moving, staying) = (&tags(0, 99, 1)[0], &tags(100, 200, 1)[0]);
    let client = &mut source.connect();
    assert!(holds_within(LIMIT, || client.line(&format!("SET {moving} old")).to_string() == "+OK"));
    begin_move(&source, &target.server, 0, 99);
    assert!(holds_within(LIMIT, || target.proxy.has_struck()), "the target does not ask for the slots");
    let script = format!("return redis.call('set', '{moving}', 'new')");
    let reply = client.cmd(&["EVAL", &script, "1", staying]).to_string();
    assert!(reply.starts_with("-TRYAGAIN"), "{reply}");
    let script = format!("return redis.call('get', '{moving}')");
    assert_eq!(client.cmd(&["EVAL", &script, "1", staying]).to_string(), "'old'");
    target.proxy.release();
    assert!(holds_within(LIMIT, || is_over(&last_job(&source, "state"))));
    // On a slow machine the target may have asked too late, and the slots stay.
    let owner = if last_job(&source, "state") == "success" { &target.server } else { &source };
    assert!(holds_within(LIMIT, || owner.connect().line(&format!("GET {moving}")).to_string() == "'old'"));
}

#[test]
fn asking_counts_for_a_whole_transaction_and_ends_with_it() {
    for kind in [Kind::Slotcore, Kind::Redis] {
        let [target, _source] = &half_moved(kind);
        let (mut client, mut other) = (target.connect(), target.connect());
        let replies = client.pipeline(&["ASKING", "MULTI", "SET {t}gone new", "DBSIZE", "EXEC"]);
        assert_eq!(replies[4].to_string(), "[+OK, :1]", "{kind:?}");
        client.pipeline(&["ASKING", "MULTI", "SET {t}gone refused"]);
        other.must("CONFIG SET min-replicas-to-write 1");
        assert!(client.line("EXEC").to_string().starts_with("-EXECABORT"), "{kind:?}");
        assert!(client.line("GET {t}gone").to_string().starts_with("-MOVED"), "{kind:?}");
    }
}

#[test]
fn a_transaction_on_a_moving_slot_runs_to_its_end_after_a_slow_script() {
    let [_target, source] = &half_moved(Kind::Slotcore);
    let mut client = source.connect();
    client.must("CONFIG SET busy-reply-threshold 1");
    let slow = "EVAL \"for _ = 1, 3000000 do end return 1\" 1 {t}here";
    let replies = client.pipeline(&["MULTI", slow, "DEL {t}here", "SET {t}here new", "EXEC"]);
    assert_eq!(replies[4].to_string(), "[:1, :1, +OK]");
}
