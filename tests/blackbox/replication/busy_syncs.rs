//! Full synchronisations with Redis and Valkey, during which more is written than the primary's output limit allows.

use super::nodes::{Info, SYNC_LIMIT, fill, follow, granted, node, settle};
use crate::support::{Kind, Server, holds_within};

const COMMON: &[&str] = &["--client-output-buffer-limit", "replica 4mb 0 0", "--repl-backlog-size", "16kb"];
const DUAL_CHANNEL: &[&str] = &["--dual-channel-replication-enabled", "yes"];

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
    [Kind::Redis, Kind::Redis8, Kind::Valkey]
        .into_iter()
        .filter(|kind| kind.is_there("full synchronisations under writes"))
}

#[test]
fn writers_are_slowed_down_for_a_replica_of_any_kind() {
    for kind in peers() {
        let primary = primary(Kind::Slotcore, &["--rdb-key-save-delay", "15000"]);
        assert_eq!(synchronise_under_writes(&primary, &node(kind, &[])), 1, "{kind:?}");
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
fn a_repeated_synchronisation_uses_the_second_channel_of_its_primary() {
    for (kind, args) in [(Kind::Redis8, &[][..]), (Kind::Valkey, DUAL_CHANNEL)] {
        if kind.is_there("full synchronisations under writes") {
            let primary = primary(kind, &[args, &["--rdb-key-save-delay", "20000"]].concat());
            let replica = node(Kind::Slotcore, args);
            follow(&replica, primary.port);
            assert!(holds_within(SYNC_LIMIT, || Info::of(&replica).is("master_sync_in_progress", "1")));
            primary.connect().must("CLIENT KILL TYPE replica");
            assert_eq!(synchronise_under_writes(&primary, &replica), 2, "{kind:?}");
            assert!(replica.connect().info_number("replica_full_sync_buffer_peak") > 0, "{kind:?}");
        }
    }
}
