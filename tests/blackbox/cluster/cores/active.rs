//! Cores that spread and gather, with real files and a real replica.

use nix::sys::signal::Signal;

use super::super::nodes::{LIMIT, meet, node, replicate, wait_until_linked};
use super::{alone, has_several_cores, set_active, start_again};
use crate::support::{Client, Kind, Server, aof, check, holds_within, server};

/// Appends `text` to keys of all cores.
fn append_everywhere(client: &mut Client, text: &str) {
    let lines: Vec<String> = (0..200).map(|number| format!("APPEND key{number} {text}")).collect();
    assert!(client.pipeline(&lines).iter().all(|reply| !reply.is_error()));
}

fn incremental_files_count(server: &Server) -> u64 {
    let files = std::fs::read_dir(server.dir.join("appendonlydir")).unwrap().flatten();
    files.filter(|file| file.file_name().to_string_lossy().ends_with(".incr.aof")).count() as u64
}

#[test]
fn by_default_one_core_is_active_unless_a_setting_needs_all() {
    let server = alone(&["--active-cores", "auto"]);
    let client = &mut server.connect();
    assert!(client.must("INFO cores").text().contains("\nactive_cores:1\r\nslot_cores:1\r"));
    let refusal = "-ERR CONFIG SET failed (possibly related to argument 'active-cores') - argument must be 'auto', 'all' or \
                   between 1 and 128 inclusive";
    check(client, &[("CONFIG SET active-cores 0", refusal), ("CONFIG SET slots-rebalance yes", "+OK")]);
    let all = format!("\nactive_cores:{0}\r\nslot_cores:{0}\r", server::cores());
    assert!(holds_within(LIMIT, || client.must("INFO cores").text().contains(&all)));
}

#[test]
fn files_stay_few_and_keep_the_order_of_all_writes() {
    if !has_several_cores() {
        return;
    }
    let mut server = alone(&["--appendonly", "yes", "--active-cores", "1"]);
    let (client, mut expected) = (&mut server.connect(), String::new());
    for round in 0..24 {
        set_active(client, if round % 2 == 0 { server::cores() } else { 1 });
        append_everywhere(client, &round.to_string());
        expected += &round.to_string();
    }
    let are_few = holds_within(LIMIT, || incremental_files_count(&server) <= 2 * server::cores() + 4);
    assert!(are_few, "{} files", incremental_files_count(&server));
    server.signal(Signal::SIGKILL);
    server.wait_for_exit();
    aof::remove_stop_line(&server.dir);
    let redis = crate::append_only::read_by_redis(&server);
    for mut client in [redis.connect(), start_again(&mut server)] {
        (0..200).for_each(|number| assert_eq!(client.must(&format!("GET key{number}")).text(), expected));
    }
}

#[test]
fn a_replica_spreads_and_gathers_without_a_new_synchronisation() {
    if !has_several_cores() {
        return;
    }
    let (primary, replica) = (alone(&[]), node(Kind::Slotcore, &["--active-cores", "1"]));
    meet(&primary, &[&replica]);
    replicate(&[&primary, &replica], &replica, &primary);
    wait_until_linked(&replica);
    let (writer, follower) = (&mut primary.connect(), &mut replica.connect());
    for count in [server::cores(), 1, 2] {
        append_everywhere(writer, "x");
        set_active(follower, count);
        append_everywhere(writer, "y");
    }
    assert_eq!(writer.must("WAIT 1 20000").integer(), 1);
    assert_eq!(follower.must("DEBUG DIGEST").text(), writer.must("DEBUG DIGEST").text());
    assert_eq!((writer.info_number("sync_full"), writer.info_number("sync_partial_ok")), (1, 0));
}

#[test]
fn a_node_that_keeps_old_files_starts_again_after_it_has_spread_and_gathered() {
    if !has_several_cores() {
        return;
    }
    let mut server = alone(&["--appendonly", "yes", "--aof-disable-auto-gc", "yes", "--active-cores", "1"]);
    let client = &mut server.connect();
    for count in [server::cores(), 1, server::cores()] {
        append_everywhere(client, "x");
        set_active(client, count);
    }
    append_everywhere(client, "y");
    check(&mut start_again(&mut server), &[("GET key7", "'xxxy'"), ("DBSIZE", ":200")]);
}

#[test]
fn a_monitor_of_a_replica_sees_the_commands_of_all_cores() {
    let (primary, replica) = (alone(&[]), node(Kind::Slotcore, &["--active-cores", "all"]));
    meet(&primary, &[&replica]);
    replicate(&[&primary, &replica], &replica, &primary);
    wait_until_linked(&replica);
    let monitor = &mut replica.connect();
    monitor.must("MONITOR");
    append_everywhere(&mut primary.connect(), "x");
    let lines = std::iter::repeat_with(|| monitor.read().to_string()).filter(|line| line.contains("\"key"));
    let source = format!("[0 127.0.0.1:{}]", primary.port);
    lines.take(200).for_each(|line| assert!(line.contains(&source), "{line}"));
}

#[test]
fn a_flush_that_cores_have_slept_through_reaches_the_replica_once() {
    let primary = alone(&["--cores", "4", "--active-cores", "1"]);
    let replica = node(Kind::Slotcore, &[]);
    meet(&primary, &[&replica]);
    replicate(&[&primary, &replica], &replica, &primary);
    wait_until_linked(&replica);
    let writer = &mut primary.connect();
    for count in [2, 4, 1] {
        writer.must("FLUSHALL");
        append_everywhere(writer, "x");
        set_active(writer, count);
        append_everywhere(writer, "y");
        assert_eq!(writer.must("WAIT 1 20000").integer(), 1);
        assert_eq!(replica.connect().must("DEBUG DIGEST").text(), writer.must("DEBUG DIGEST").text());
    }
}
