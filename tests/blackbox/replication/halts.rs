//! A replica that cannot apply a command of its primary stops there, and nothing counts on it any more.

use nix::sys::signal::Signal;

use super::fake::{FakePrimary, HISTORY};
use super::nodes::{Info, SYNC_LIMIT, follow, node, settle, wait_until_up};
use crate::cluster::nodes as cluster;
use crate::support::aof::shown;
use crate::support::client::{encode, split_line};
use crate::support::{Client, Kind, Server, check, holds_within};

fn stream_of(lines: &[&str]) -> Vec<u8> {
    lines.iter().flat_map(|line| encode(&split_line(line))).collect()
}

fn wait_until_halted(replica: &Server, command: &str) {
    let is_halted = || Info::of(replica).is("replica_halted_command", command);
    assert!(holds_within(SYNC_LIMIT, is_halted), "{}", Info::of(replica).replication());
    let info = Info::of(replica);
    assert!(info.is("master_link_status", "down") && info.is("slave_priority", "0"), "{}", info.replication());
    assert!(replica.log().contains(&format!("stopped at the command '{command}'")), "{}", replica.log());
}

#[test]
fn a_replica_applies_and_acknowledges_nothing_from_a_failed_command_on() {
    // Other cores may have applied later commands, which they never acknowledge.
    let replica = node(Kind::Slotcore, &["--active-cores", "1"]);
    let primary = FakePrimary::start();
    for (lines, command) in [
        (&["NOSUCH k"][..], "NOSUCH"),
        (&["SET k new NOSUCH"], "set"),
        (&["LPUSH k x"], "lpush"),
        (&["SELECT 99"], "SELECT"),
        (&["FUNCTION DELETE nosuch"], "function|delete"),
        (&["MULTI", "SET k half", "NOSUCH k", "EXEC"], "NOSUCH"),
        (&["MULTI", "INCR k", "SET k rest", "EXEC"], "incr"),
    ] {
        follow(&replica, primary.port);
        let mut link = primary.synchronised("k", "v", 100);
        wait_until_up(&replica);
        assert_eq!(Info::of(&replica).field("replica_halted_command"), None);
        let applied = stream_of(&["SET before 1"]);
        link.send(&[applied.clone(), stream_of(lines), stream_of(&["SET after 1", "REPLCONF GETACK *"])].concat());
        while let Some(ack) = link.command() {
            let offset: usize = String::from_utf8_lossy(&ack[2]).parse().expect("an offset");
            assert!(offset <= 100 + applied.len(), "{lines:?}: {}", shown(&ack));
        }
        wait_until_halted(&replica, command);
        check(&mut replica.connect(), &[("MGET k before after", "['v', '1', nil]")]);
    }
}

#[test]
fn a_halted_replica_does_not_resume_from_its_snapshot() {
    let primary = FakePrimary::start();
    let mut replica = node(Kind::Slotcore, &["--replicaof", "127.0.0.1", &primary.port.to_string()]);
    let mut link = primary.synchronised("k", "v", 100);
    link.send(&stream_of(&["INCR k"]));
    wait_until_halted(&replica, "incr");
    replica.connect().must("SAVE");
    replica.stop();
    replica.restart();
    let (_link, asked) = primary.asked();
    assert_ne!(asked[1], HISTORY.as_bytes());
}

/// The keys belong to different cores.
#[test]
fn a_halted_replica_of_a_cluster_takes_over_only_after_a_new_synchronisation() {
    let nodes = [(); 4].map(|()| cluster::node(Kind::Slotcore, &["--cluster-replica-validity-factor", "0"]));
    let all = nodes.each_ref();
    let [primary, .., replica] = all;
    cluster::join(&all[..3]);
    cluster::meet(primary, &[replica]);
    cluster::replicate(&all, replica, primary);
    let (mut writer, mut operator) = (primary.connect(), replica.connect());
    // Only the replica has these strings, so the primary's RPUSH fails there. They are in slots 0 and 3300.
    let diverge = |operator: &mut Client, writer: &mut Client, tag: &str| {
        operator.must(&format!("DEBUG POPULATE 1 {tag}"));
        writer.must(&format!("RPUSH {tag}:0 element"));
        writer.must(&format!("SET {tag}:0 later"));
        wait_until_halted(replica, "rpush");
    };
    for tag in ["{06S}", "{b}"] {
        let key = format!("{tag}:0");
        cluster::wait_until_linked(replica);
        diverge(&mut operator, &mut writer, tag);
        check(&mut writer, &[("WAIT 1 50", ":0")]);
        check(&mut operator, &[("READONLY", "+OK"), (&format!("GET {key}"), "'value:0'")]);
        let refusal = operator.line("CLUSTER FAILOVER").to_string();
        assert!(refusal.starts_with("-ERR This replica could not apply the command 'rpush'"), "{refusal}");
        operator.must(&format!("CLUSTER REPLICATE {}", cluster::id_of(primary)));
        settle(primary, replica);
        check(&mut operator, &[(&format!("GET {key}"), "'later'")]);
    }
    diverge(&mut operator, &mut writer, "{b}other");
    primary.signal(Signal::SIGKILL);
    assert!(holds_within(SYNC_LIMIT, || cluster::state(&mut operator) == "fail"));
    // An election takes about a second.
    assert!(!holds_within(std::time::Duration::from_secs(2), || cluster::is_primary(replica)));
    operator.must("CLUSTER FAILOVER FORCE");
    assert!(holds_within(SYNC_LIMIT, || cluster::is_primary(replica)));
}
