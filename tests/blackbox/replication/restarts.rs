//! A primary that starts again, and its replicas go on from where they were: what it does from its first moment on must reach them.

use nix::sys::signal::Signal;

use super::compare::{Sameness, assert_same};
use super::nodes::{PAIRS, SYNC_LIMIT, fill, follow, granted, node, node_with_file, pair, settle};
use crate::support::client::encode;
use crate::support::{Client, Kind, Server, holds_within};

/// Ends the node with its data in a file.
fn shut_down(server: &mut Server) {
    server.connect().send(b"SHUTDOWN SAVE\r\n");
    server.wait_for_exit();
}

/// Starts the node again and writes as soon as that is taken.
fn restart_and_write(server: &mut Server) -> Client {
    server.restart();
    let mut client = server.connect();
    let mut is_taken = || !client.line("SET first v").is_error();
    assert!(holds_within(SYNC_LIMIT, || (0..1000).any(|_| is_taken())));
    client
}

/// The first writes come before the replica is back, and before any periodic work.
#[test]
fn the_first_writes_after_a_restart_reach_replicas_that_go_on() {
    for (primary, replica) in PAIRS {
        let (mut primary, replica) = pair(*primary, *replica, &[]);
        fill(&primary, 10, 20);
        settle(&primary, &replica);
        for round in 0..2 {
            shut_down(&mut primary);
            let mut client = restart_and_write(&mut primary);
            for number in 0..20 {
                client.must(&format!("SET new:{round}:{number} v"));
            }
            settle(&primary, &replica);
            assert_eq!(granted(&primary), (0, 1), "{:?} -> {:?}", primary.kind, replica.kind);
            assert_same(&primary, &[&replica], Sameness::All);
        }
    }
}

/// Valkey writes the replication offset into the base of append-only files. The incremental files have gone on from it.
#[test]
fn a_replica_does_not_ask_for_what_its_append_only_files_have() {
    let (primary, mut replica) = (node(Kind::Slotcore, &[]), node_with_file(Kind::Slotcore, &["--appendonly", "yes"]));
    follow(&replica, primary.port);
    let (mut client, mut other) = (primary.connect(), replica.connect());
    client.must("INCR n");
    settle(&primary, &replica);
    // The replica writes its own base first.
    assert_eq!(client.must("WAITAOF 0 1 0").items()[1].integer(), 1);
    other.must("SAVE");
    other.must("CONFIG REWRITE");
    client.must("INCR n");
    settle(&primary, &replica);
    other.send(b"SHUTDOWN NOSAVE\r\n");
    replica.wait_for_exit();
    let folder = replica.dir.join("appendonlydir");
    std::fs::rename(replica.dir.join("dump.rdb"), folder.join("base.rdb")).unwrap();
    std::fs::write(folder.join("incr.aof"), encode(&["INCR", "n"])).unwrap();
    let manifest = "file base.rdb seq 9 type b\nfile incr.aof seq 9 type i\n";
    std::fs::write(folder.join("appendonly.aof.manifest"), manifest).unwrap();
    replica.restart();
    settle(&primary, &replica);
    assert_eq!(replica.connect().line("GET n").to_string(), "'2'");
}

/// Replicas keep a key until they are told that it has expired. A primary that leaves it out when it starts tells them.
#[test]
fn keys_that_expired_while_the_primary_was_down_are_gone_on_replicas() {
    for (primary, replica) in PAIRS {
        let (mut primary, replica) = pair(*primary, *replica, &[]);
        let mut client = primary.connect();
        for number in 0..20 {
            client.must(&format!("SET n:{number} 100 PX 1500"));
            client.must(&format!("RPUSH l:{number} old"));
            client.must(&format!("PEXPIRE l:{number} 1500"));
        }
        client.must("SET stays v EX 1000");
        settle(&primary, &replica);
        shut_down(&mut primary);
        let mut other = replica.connect();
        let has_expired = || (0..20).all(|number| other.must(&format!("EXISTS n:{number} l:{number}")).integer() == 0);
        assert!(holds_within(SYNC_LIMIT, has_expired));
        let mut client = restart_and_write(&mut primary);
        for number in 0..20 {
            assert_eq!(client.must(&format!("INCR n:{number}")).integer(), 1);
            client.must(&format!("RPUSH l:{number} new"));
        }
        settle(&primary, &replica);
        assert_eq!(granted(&primary), (0, 1), "{:?} -> {:?}", primary.kind, replica.kind);
        assert_eq!(replica.connect().must("DBSIZE").integer(), 42);
        assert_same(&primary, &[&replica], Sameness::All);
    }
}

/// The stream has selected another database than 0 when the replica stops. After a crash the offset is not known.
#[test]
fn a_replica_with_append_only_files_continues_after_a_shutdown_but_not_after_a_crash() {
    let primary = node(Kind::Slotcore, &[]);
    let of_primary = ["--replicaof", "127.0.0.1", &primary.port.to_string()];
    let mut replica =
        node(Kind::Slotcore, &[&["--appendonly", "yes", "--appendfsync", "no"], &of_primary[..]].concat());
    let mut client = primary.connect();
    client.must("SELECT 3");
    settle(&primary, &replica);
    for (signal, expected) in [(Signal::SIGTERM, (1, 1)), (Signal::SIGTERM, (1, 2)), (Signal::SIGKILL, (2, 2))] {
        client.must("INCR n");
        settle(&primary, &replica);
        replica.signal(signal);
        client.pipeline(&["INCR n"; 500]);
        replica.wait_for_exit();
        client.must("INCR n");
        replica.restart();
        settle(&primary, &replica);
        assert_eq!(granted(&primary), expected);
        assert_same(&primary, &[&replica], Sameness::All);
    }
}
