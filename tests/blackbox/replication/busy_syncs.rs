//! Full synchronisations with Redis and Valkey, during which more is written than the primary's output limit allows.

use super::nodes::{Info, SYNC_LIMIT, fill, follow, granted, node, settle};
use crate::guard_counts::{Guard, assert_silent};
use crate::support::{Kind, Server, holds_within};

const COMMON: &[&str] = &["--client-output-buffer-limit", "replica 4mb 0 0", "--repl-backlog-size", "16kb"];
const DUAL_CHANNEL: &[&str] = &["--dual-channel-replication-enabled", "yes"];
const WITH_SECOND_CHANNEL: [(Kind, &[&str]); 2] = [(Kind::Redis8, &[]), (Kind::Valkey, DUAL_CHANNEL)];
const PURPOSE: &str = "full synchronisations under writes";

/// A primary with 200 keys.
fn primary(kind: Kind, args: &[&str]) -> Server {
    let primary = node(kind, &[COMMON, args].concat());
    fill(&primary, 200, 100);
    primary
}

/// Writes up to 2 MB a second until the link is up. Returns the number of full synchronisations.
fn synchronise_under_writes(primary: &Server, replica: &Server) -> i64 {
    let mut client = primary.connect();
    client.must("SELECT 3");
    follow(replica, primary.port);
    let is_up = holds_within(SYNC_LIMIT, || {
        client.must(&format!("SET hot {}", "x".repeat(100_000)));
        client.must("INCR count");
        Info::of(replica).is("master_link_status", "up")
    });
    assert!(is_up, "{:?} to {:?}: {}", primary.kind, replica.kind, Info::of(primary).replication());
    settle(primary, replica);
    let mut reader = replica.connect();
    assert_eq!(reader.must("DBSIZE").integer(), 200);
    reader.must("SELECT 3");
    assert_eq!(reader.must("GET count").text(), client.must("GET count").text());
    granted(primary).0
}

fn peers() -> impl Iterator<Item = Kind> {
    [Kind::Redis, Kind::Redis8, Kind::Valkey].into_iter().filter(|kind| kind.is_there(PURPOSE))
}

#[test]
fn a_replica_with_a_second_channel_needs_one_attempt_and_slows_no_writer() {
    for (kind, args) in WITH_SECOND_CHANNEL.into_iter().filter(|(kind, _)| kind.is_there(PURPOSE)) {
        let primary = primary(Kind::Slotcore, &["--rdb-key-save-delay", "20000"]);
        // Redis's own buffer has the size of this limit.
        let replica = node(kind, &[args, &["--client-output-buffer-limit", "replica 256mb 0 0"]].concat());
        assert_eq!(synchronise_under_writes(&primary, &replica), 1, "{kind:?}");
        assert!(primary.log().contains("over a second connection"), "{kind:?}");
        assert_silent(Guard::SyncThrottle, &primary.connect().must("INFO guards").text());
    }
}

#[test]
fn a_replica_that_cannot_open_a_second_connection_gets_its_snapshot_over_the_first() {
    for (kind, args) in WITH_SECOND_CHANNEL.into_iter().filter(|(kind, _)| kind.is_there(PURPOSE)) {
        let primary = primary(Kind::Slotcore, &[]);
        let mut client = primary.connect();
        assert!(holds_within(SYNC_LIMIT, || client.info_number("connected_clients") == 1));
        client.must("CONFIG SET maxclients 2");
        let replica = node(kind, args);
        follow(&replica, primary.port);
        assert!(holds_within(SYNC_LIMIT, || Info::of(&replica).is("master_link_status", "up")), "{kind:?}");
        assert!(client.info_number("rejected_connections") > 0, "{kind:?}");
        assert_eq!(replica.connect().must("DBSIZE").integer(), 200);
    }
}

#[test]
fn a_replica_takes_the_stream_of_any_primary_while_it_loads() {
    for kind in peers() {
        let replica = node(Kind::Slotcore, &["--key-load-delay", "20000"]);
        synchronise_under_writes(&primary(kind, &[]), &replica);
        assert!(replica.connect().info_number("replica_full_sync_buffer_peak") > 0, "{kind:?}");
    }
}

#[test]
fn the_first_synchronisation_uses_the_second_channel_of_its_primary() {
    for (kind, args) in WITH_SECOND_CHANNEL.into_iter().filter(|(kind, _)| kind.is_there(PURPOSE)) {
        let primary = primary(kind, &[args, &["--rdb-key-save-delay", "20000"]].concat());
        let replica = node(Kind::Slotcore, &["--replica-full-sync-buffer-limit", "64mb"]);
        assert_eq!(synchronise_under_writes(&primary, &replica), 1, "{kind:?}");
        assert!(replica.log().contains("over a second channel"), "{kind:?}");
    }
}

#[test]
fn other_servers_get_no_compression() {
    for kind in peers() {
        let args = ["--repl-compression", "yes"];
        synchronise_under_writes(&primary(kind, &[]), &node(Kind::Slotcore, &args));
        synchronise_under_writes(&primary(Kind::Slotcore, &args), &node(kind, &[]));
    }
}
