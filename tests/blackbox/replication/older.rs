//! Replicas that lack some commands of their primary.

use super::nodes::{SYNC_LIMIT, follow, follow_nobody, node, pair, settle, wait_until_up};
use crate::support::{Kind, Server, check, holds_within};

fn write_stream_state(primary: &Server, name: &str) {
    let lines = [
        "MULTI".to_owned(),
        format!("XADD {name} IDMP producer one * a 1"),
        format!("XGROUP CREATE {name} g 0"),
        format!("XREADGROUP GROUP g c STREAMS {name} >"),
        format!("XADD {name} 9999999999999-1 a 2"),
        format!("XNACK {name} g FAIL IDS 1 9999999999999-1 FORCE"),
        format!("XCFGSET {name} IDMP-MAXSIZE 7"),
        "INCR transactions".to_owned(),
        "EXEC".to_owned(),
    ];
    let replies = primary.connect().pipeline(&lines);
    assert!(replies[lines.len() - 1].value.items().iter().all(|reply| !reply.is_error()));
}

#[test]
fn a_transaction_with_stream_state_arrives_directly_from_the_backlog_and_through_a_chain() {
    let peers = Kind::newer_peers("a_transaction_with_stream_state_arrives_directly_from_the_backlog");
    for kind in [Kind::Redis, Kind::Slotcore].into_iter().chain(peers) {
        let ((primary, middle), direct, chained) =
            (pair(Kind::Slotcore, Kind::Slotcore, &[]), node(kind, &[]), node(kind, &[]));
        let links = [(&primary, &direct), (&middle, &chained)];
        links.iter().for_each(|(from, to)| follow(to, from.port));
        links.iter().for_each(|(_, to)| wait_until_up(to));
        write_stream_state(&primary, "live");
        links.iter().for_each(|(_, to)| settle(&primary, to));
        // The replica cannot log in again until the transaction is in the backlog.
        direct.connect().must("CONFIG SET masterauth wrong");
        direct.connect().must("CLIENT KILL TYPE master");
        write_stream_state(&primary, "missed");
        direct.connect().must(r#"CONFIG SET masterauth """#);
        for (_, replica) in links {
            settle(&primary, replica);
            let mut client = replica.connect();
            check(&mut client, &[("GET transactions", "'2'"), ("XLEN live", ":2"), ("XLEN missed", ":2")]);
            assert_eq!(client.info_number("unexpected_error_replies"), 0, "{kind:?}: {}", replica.log());
            let has_state = client.must("XINFO STREAM missed").to_string().contains("'idmp-maxsize', :7");
            assert_eq!(has_state, matches!(kind, Kind::Slotcore | Kind::Redis8), "{kind:?}");
            assert_eq!(primary.log().contains("cannot hold what X"), !has_state, "{kind:?}");
        }
        assert_eq!([&primary, &middle].map(|server| server.connect().info_number("sync_full")), [2, 1], "{kind:?}");
    }
}

#[test]
fn a_chained_replica_takes_a_snapshot_in_place_of_a_command_that_it_lacks() {
    for kind in Kind::newer_peers("a_chained_replica_takes_a_snapshot_in_place_of_a_command_that_it_lacks") {
        let ((primary, middle), last) = (pair(kind, Kind::Slotcore, &[]), node(Kind::Redis, &[]));
        follow(&last, middle.port);
        wait_until_up(&last);
        primary.connect().pipeline(&["MULTI", "SET a 1", "MSETEX 2 b 2 c 3 EX 5000", "EXEC"]);
        let has_all = || last.connect().line("EXISTS a b c").to_string() == ":3";
        assert!(holds_within(SYNC_LIMIT, has_all), "{kind:?}: {}", middle.log());
        assert!(middle.log().contains("cannot apply MSETEX"), "{}", middle.log());
        assert_eq!(last.connect().info_number("unexpected_error_replies"), 0);
    }
}

#[test]
fn what_a_former_primary_has_left_in_the_backlog_is_screened_too() {
    if Kind::newer_peers("what_a_former_primary_has_left_in_the_backlog_is_screened_too").len() < 2 {
        return;
    }
    let ((primary, heir), last) = (pair(Kind::Valkey, Kind::Slotcore, &[]), node(Kind::Redis8, &[]));
    follow(&last, heir.port);
    settle(&primary, &last);
    // The replica cannot log in again until the promotion is over.
    last.connect().must("CONFIG SET masterauth wrong");
    last.connect().must("CLIENT KILL TYPE master");
    // Redis cannot read a payload of Valkey.
    primary.connect().must("SET a 1");
    let payload = primary.connect().must("DUMP a");
    assert!(!primary.connect().cmd(&[&b"RESTORE"[..], b"b", b"0", payload.bytes()]).is_error());
    settle(&primary, &heir);
    follow_nobody(&heir);
    last.connect().must(r#"CONFIG SET masterauth """#);
    settle(&heir, &last);
    check(&mut last.connect(), &[("MGET a b", "['1', '1']")]);
    assert!(heir.log().contains("cannot apply RESTORE"), "{}", heir.log());
}

#[test]
fn restored_values_of_newer_servers_reach_redis_7() {
    for kind in Kind::newer_peers("restored_values_of_newer_servers_reach_redis_7") {
        let ((primary, replica), source) = (pair(Kind::Slotcore, Kind::Redis, &[]), node(kind, &[]));
        source.connect().pipeline(&["SET text x", "SADD set a b", "XADD stream 1-1 a 1"]);
        source.connect().must(&format!(r#"MIGRATE 127.0.0.1 {} "" 0 60000 KEYS text set stream"#, primary.port));
        settle(&primary, &replica);
        check(&mut replica.connect(), &[("EXISTS text set stream", ":3")]);
        assert_eq!(primary.connect().info_number("sync_full"), 1, "{kind:?}: {}", primary.log());
    }
}

/// The journal has a payload of version 10, and Redis ignores the state that follows its value.
#[test]
fn a_restored_stream_reaches_redis_8_without_its_state() {
    if !Kind::Redis8.is_there("a_restored_stream_reaches_redis_8_without_its_state") {
        return;
    }
    let (primary, replica) = pair(Kind::Slotcore, Kind::Redis8, &[]);
    write_stream_state(&primary, "s");
    let payload = primary.connect().must("DUMP s");
    assert!(!primary.connect().cmd(&[&b"RESTORE"[..], b"copy", b"0", payload.bytes()]).value.is_error());
    settle(&primary, &replica);
    follow_nobody(&replica);
    let info = replica.connect().must("XINFO STREAM copy FULL").to_string();
    assert!(info.contains("'length', :2") && info.contains("'idmp-maxsize', :100"), "{info}");
    assert!(info.contains("slotcore-released"), "{info}");
}
