//! Every pairing under load: replicas that attach before, during and after it have what the primary has.

use std::time::Duration;

use super::compare::{Sameness, assert_same};
use super::load::Load;
use super::nodes::{follow, follow_nobody, granted, node, settle, wait_for_replicas, wait_until_up};
use super::seed;
use crate::differential::requests::Mixed;
use crate::support::client::encode;
use crate::support::{Client, Kind, Server, number_from_env};

const APPENDING: &[&str] = &["--appendonly", "yes", "--auto-aof-rewrite-percentage", "0"];
const MIXED_COMMANDS: u64 = 2000;
const MIXED_CONNECTIONS: usize = 3;

fn load_time() -> Duration {
    Duration::from_secs(number_from_env("SLOTCORE_REPLICATION_SECONDS", 2))
}

/// Three replicas of `replica` kind, attached before, in the middle of and after a load, are the same as the primary.
fn replicate(primary: Kind, replica: Kind, args: &[&str]) {
    let seed = seed("pairs");
    let primary = node(primary, args);
    let [before, during, after] = [(); 3].map(|()| node(replica, args));
    follow(&before, primary.port);
    settle(&primary, &before);
    let load = Load::start(&primary, seed);
    load.last(load_time() / 2);
    follow(&during, primary.port);
    wait_until_up(&during);
    load.last(load_time() / 2);
    let count = load.finish();
    follow(&after, primary.port);
    println!("{:?} -> {replica:?}: {count} requests", primary.kind);
    assert_same(&primary, &[&before, &during, &after], Sameness::All);
    wait_for_replicas(&primary, 3);
    let (full, partial) = granted(&primary);
    // A FLUSHALL ends a full synchronisation that is under way: the replica asks again, for what follows if it has got all.
    assert!(full >= 3 && partial <= 3, "{full} full and {partial} partial synchronisations");

    mixed_load(&primary);
    assert_same(&primary, &[&before, &during, &after], Sameness::Values);
}

/// The requests of the differential test, odd ones among them: what is not exact in them has no common digest. Left out is what
/// redis-server 7.0 replicates wrongly, and what 7.2 does otherwise.
fn mixed_load(primary: &Server) {
    let mut mixed = Mixed::new(MIXED_CONNECTIONS);
    println!("SLOTCORE_DIFF_SEED={}", mixed.seed());
    let mut clients: Vec<Client> = (0..MIXED_CONNECTIONS).map(|_| primary.connect()).collect();
    let mut sent = 0;
    while sent < MIXED_COMMANDS {
        let (connection, mut batch) = mixed.next();
        batch.retain(|request| is_replicated_alike(request));
        let client = &mut clients[connection];
        client.send(&batch.iter().map(|args| encode(args)).collect::<Vec<_>>().concat());
        batch.iter().for_each(|_| drop(client.read()));
        sent += batch.len() as u64;
    }
    // Whatever the last of them has flushed.
    primary.connect().must("SET mixed:end 1");
}

fn is_replicated_alike(request: &[Vec<u8>]) -> bool {
    let name = request[0].to_ascii_lowercase();
    match name.as_slice() {
        // 7.0 tells no replica that it made a string longer by zeros.
        b"bitfield" => false,
        // 7.2 takes some damaged HyperLogLogs that 7.0 refuses: only those are merged and counted that nothing damages.
        b"pfadd" | b"pfcount" | b"pfmerge" => {
            let keys = request.get(1..).unwrap_or_default();
            let keys = if name == b"pfadd" { keys.get(..1).unwrap_or_default() } else { keys };
            keys.iter().all(|key| key.starts_with(b"kh"))
        }
        b"pfdebug" => false,
        _ => true,
    }
}

#[test]
#[ignore = "tests only redis-server; SLOTCORE_TEST_PROOF=1 tools/test runs it"]
fn redis_server_replicates_redis_server() {
    replicate(Kind::Redis, Kind::Redis, &[]);
}

#[test]
fn slotcore_replicates_slotcore() {
    replicate(Kind::Slotcore, Kind::Slotcore, &[]);
}

#[test]
fn slotcore_replicates_redis_server() {
    replicate(Kind::Redis, Kind::Slotcore, &[]);
}

#[test]
fn redis_server_replicates_slotcore() {
    replicate(Kind::Slotcore, Kind::Redis, &[]);
}

#[test]
fn slotcore_replicates_slotcore_with_append_only_files() {
    replicate(Kind::Slotcore, Kind::Slotcore, APPENDING);
}

#[test]
fn slotcore_replicates_redis_server_with_append_only_files() {
    replicate(Kind::Redis, Kind::Slotcore, APPENDING);
}

#[test]
fn redis_server_replicates_slotcore_with_append_only_files() {
    replicate(Kind::Slotcore, Kind::Redis, APPENDING);
}

/// With another number of cores on each side: a key's core on one is not its core on the other.
#[test]
fn nodes_with_other_numbers_of_cores_replicate() {
    if !Kind::Slotcore.is_slotcore() {
        return; // a redis-server in slotcore's place has no cores
    }
    let seed = seed("cores");
    let primary = node(Kind::Slotcore, &["--cores", "3"]);
    let replica = node(Kind::Slotcore, &["--cores", "1"]);
    let load = Load::start(&primary, seed);
    follow(&replica, primary.port);
    load.last(load_time());
    load.finish();
    assert_same(&primary, &[&replica], Sameness::All);
}

/// What a replica appended to its own files while it copied is what it has after a restart by itself.
#[test]
fn a_replica_that_starts_from_its_append_only_files_has_the_same_data() {
    for (primary, replica) in super::nodes::pairs() {
        let seed = seed("appended");
        let primary = node(*primary, &[]);
        let mut replica = node(*replica, APPENDING);
        let load = Load::start(&primary, seed);
        follow(&replica, primary.port);
        wait_until_up(&replica);
        load.last(load_time() / 2);
        load.finish();
        assert_same(&primary, &[&replica], Sameness::All);
        let mut client = replica.connect();
        client.must("REPLICAOF NO ONE");
        // A rewrite that the full synchronisation began has to end, or what it is about is not in the files.
        let rewritten = || {
            let info = super::nodes::Info::ask(&mut client);
            info.is("aof_rewrite_in_progress", "0") && info.is("aof_rewrite_scheduled", "0")
        };
        assert!(crate::support::holds_within(super::nodes::SYNC_LIMIT, rewritten));
        let before = digest(&replica);
        replica.restart();
        assert!(crate::support::holds_within(super::nodes::SYNC_LIMIT, || {
            super::nodes::Info::of(&replica).is("loading", "0")
        }));
        assert_eq!(digest(&replica), before, "{:?} -> {:?}", primary.kind, replica.kind);
    }
}

fn digest(server: &Server) -> String {
    server.connect().must("DEBUG DIGEST").text()
}

/// A chain: the one in the middle passes on what it gets, byte for byte, so that all three count the same offset.
fn chain(kinds: [Kind; 3]) {
    let seed = seed("chain");
    let [first, middle, last] = kinds.map(|kind| node(kind, &[]));
    follow(&middle, first.port);
    settle(&first, &middle);
    let load = Load::start(&first, seed);
    follow(&last, middle.port);
    wait_until_up(&last);
    load.last(load_time());
    // The one in the middle asks for everything again, under load, and the last one after it.
    follow_nobody(&middle);
    let stray = node(first.kind, &[]);
    follow(&middle, stray.port);
    settle(&stray, &middle);
    follow(&middle, first.port);
    wait_until_up(&middle);
    load.finish();
    assert_same(&first, &[&middle, &last], Sameness::All);
    let replid = |server: &Server| server.connect().info("master_replid");
    assert_eq!(replid(&first), replid(&last), "a history has one id in the whole chain");
    mixed_load(&first);
    assert_same(&first, &[&middle, &last], Sameness::Values);
}

#[test]
#[ignore = "tests only redis-server; SLOTCORE_TEST_PROOF=1 tools/test runs it"]
fn a_chain_of_redis_servers() {
    chain([Kind::Redis; 3]);
}

#[test]
fn a_chain_with_slotcore_between_redis_servers() {
    chain([Kind::Redis, Kind::Slotcore, Kind::Redis]);
}

#[test]
fn a_chain_with_redis_server_between_slotcores() {
    chain([Kind::Slotcore, Kind::Redis, Kind::Slotcore]);
}

#[test]
fn a_chain_of_slotcores() {
    chain([Kind::Slotcore; 3]);
}

#[test]
fn the_limit_for_requests_of_clients_does_not_apply_to_the_primary() {
    let primary = node(Kind::Slotcore, &[]);
    let replica = node(Kind::Slotcore, &["--client-query-buffer-limit", "1mb"]);
    follow(&replica, primary.port);
    settle(&primary, &replica);
    primary.connect().cmd(&["SET", "large", &"v".repeat(3 << 20)]);
    settle(&primary, &replica);
    assert_eq!(granted(&primary).0, 1);
    assert_eq!(replica.connect().must("STRLEN large").integer(), 3 << 20);
}
