//! How the append-only files end, with `appendonly no` or with the node: what was acknowledged is in them, whatever was under way.

use std::fs;

use crate::append_only::{LONG, expect, manifest, send, server};
use crate::cluster_one_node::own_all_slots;
use crate::support::{Client, Server, check, holds_within};

const CLUSTER: &[&str] = &["--cluster-enabled", "yes", "--cores", "2"];

fn start(fsync: &str, more: &[&str]) -> (Server, Client) {
    let server = server(fsync, more);
    let mut client = server.connect();
    if !more.is_empty() {
        own_all_slots(&mut client);
    }
    (server, client)
}

/// Ends the node and starts it with its files.
fn starts_again(server: &mut Server) -> Client {
    server.restart();
    assert!(holds_within(LONG, || server.connect().info_number("loading") == 0), "{}", server.log());
    let mut client = server.connect();
    if client.info("cluster_enabled").as_deref() == Some("1") {
        assert!(holds_within(LONG, || client.line("CLUSTER INFO").text().contains("cluster_state:ok")));
    }
    client
}

/// Sends all lines at once; no reply is an error.
fn send_all(client: &mut Client, lines: &[&str]) {
    client.send(format!("{}\r\n", lines.join("\r\n")).as_bytes());
    for line in lines {
        let reply = client.read();
        assert!(!reply.is_error(), "{line}: {reply}");
    }
}

#[test]
fn files_that_are_turned_off_have_what_was_acknowledged_before() {
    for (more, first, old) in
        [(&[][..], "BGREWRITEAOF", "'1'"), (CLUSTER, "BGREWRITEAOF", "'1'"), (CLUSTER, "FLUSHALL", "nil")]
    {
        let (mut server, mut client) = start("everysec", more);
        // These are of two cores.
        check(&mut client, &[("SET foo 1", "+OK"), ("SET bar 1", "+OK")]);
        send_all(&mut client, &[first, "SET new 1", "CONFIG SET appendonly no"]);
        let mut client = starts_again(&mut server);
        check(&mut client, &[("GET foo", old), ("GET bar", old), ("GET new", "'1'")]);
    }
}

#[test]
fn a_node_that_ends_bears_a_disk_that_fails_for_a_moment() {
    // One core runs the whole pipeline below in one turn, before the disk fails.
    let mut server = server("everysec", &["--cores", "1"]);
    let mut client = server.connect();
    check(&mut client, &[("SET a 1", "+OK"), ("WAITAOF 1 0 0", "[:1, :0]"), ("DEBUG DISK-FAULT FSYNC 5 2", "+OK")]);
    send_all(&mut client, &["SET b 1", "BGREWRITEAOF", "SET c 1"]);
    let mut client = starts_again(&mut server);
    check(&mut client, &[("MGET a b c", "['1', '1', '1']")]);
}

#[test]
fn what_waits_for_a_file_that_cannot_be_made_goes_on_in_the_old_one() {
    for more in [&[][..], CLUSTER] {
        let (mut server, mut client) = start("everysec", more);
        client.must("SET foo 1");
        let obstacle = server.dir.join("appendonlydir/temp-appendonly.aof.manifest");
        fs::create_dir(&obstacle).expect("a folder in the place of the file");
        // The replies to these writes wait for the file.
        client.send(b"BGREWRITEAOF\r\nSET bar 1\r\nSET new 1\r\n");
        assert!(holds_within(LONG, || server.log().contains("Is a directory")), "{}", server.log());
        server.stop();
        fs::remove_dir(&obstacle).expect("the folder can be removed");
        let mut client = starts_again(&mut server);
        check(&mut client, &[("GET foo", "'1'"), ("GET bar", "'1'"), ("GET new", "'1'")]);
    }
}

#[test]
fn a_node_that_waits_for_a_file_answers_and_ends_although_files_are_turned_off_meanwhile() {
    let (mut server, mut client) = start("everysec", CLUSTER);
    // {06S} is of slot 0. Its new core has no file before the disk has what both cores had written.
    check(
        &mut client,
        &[("SET {06S}a 1", "+OK"), ("WAITAOF 1 0 0", "[:1, :0]"), ("DEBUG DISK-FAULT FSYNC HOLD", "+OK")],
    );
    // With another policy, the slot would not move before an fsync.
    check(&mut client, &[("SET foo 1", "+OK"), ("SET bar 1", "+OK"), ("CONFIG SET appendfsync always", "+OK")]);
    check(&mut client, &[("DEBUG SLOT-CORE 0 1", "+OK"), ("CONFIG SET appendfsync everysec", "+OK")]);
    let (mut writer, mut other) = (server.connect(), server.connect());
    send(&mut writer, "SET {06S}a 2");
    assert!(holds_within(LONG, || other.line("GET {06S}a").to_string() == "'2'"));
    send(&mut client, "SHUTDOWN NOSAVE NOW");
    assert!(holds_within(LONG, || server.log().contains("User requested shutdown")), "{}", server.log());
    check(&mut other, &[("SAVE", "-ERR"), ("CONFIG SET appendonly no", "+OK"), ("DEBUG DISK-FAULT FSYNC NONE", "+OK")]);
    assert!(server.wait_for_exit().success());
    check(&mut starts_again(&mut server), &[("GET {06S}a", "'2'")]);
}

#[test]
fn what_shutdown_gives_up_begins_anew_when_it_is_called_off() {
    let (server, mut client) = start("everysec", &[]);
    let mut other = server.connect();
    client.must("SET a 1");
    for (line, end) in [
        ("BGSAVE", "Background saving terminated with success"),
        ("BGREWRITEAOF", "Background AOF rewrite finished successfully"),
    ] {
        other.must("CONFIG SET rdb-key-save-delay 60000000");
        other.must(line);
        let last_saves = || server.log().matches("Saving the final RDB snapshot").count();
        let before = last_saves();
        send(&mut client, "SHUTDOWN SAVE");
        assert!(holds_within(LONG, || last_saves() > before), "{}", server.log());
        check(&mut other, &[("SHUTDOWN ABORT", "+OK"), ("CONFIG SET rdb-key-save-delay 0", "+OK")]);
        expect(&mut client, "-ERR Errors trying to SHUTDOWN. Check logs.");
        assert!(holds_within(LONG, || server.log().contains(end)), "{}", server.log());
    }
}

#[test]
fn a_file_that_may_lack_bytes_is_rewritten_until_that_succeeds() {
    let (server, mut client) = start("no", &[]);
    client.must("SET a 1");
    assert!(holds_within(LONG, || client.info_number("aof_buffer_length") == 0));
    let folder = server.dir.join("appendonlydir");
    let obstacle = folder.join(format!("temp-rewriteaof-{}-1.appendonly.aof.rdb", server.pid()));
    fs::create_dir(&obstacle).expect("a folder in the place of the file");
    check(&mut client, &[("DEBUG DISK-FAULT FSYNC 5 1", "+OK"), ("CONFIG SET appendfsync always", "+OK")]);
    assert!(holds_within(LONG, || server.log().contains("rewrite terminated with error")), "{}", server.log());
    assert!(holds_within(LONG, || manifest(&server).contains("2.base.rdb")), "{}", server.log());
}

#[test]
fn debug_reload_is_given_up_when_the_files_cannot_be_written() {
    for more in [&[][..], CLUSTER] {
        let (_server, mut client) = start("everysec", more);
        check(&mut client, &[("SET foo 1", "+OK"), ("SET bar 1", "+OK"), ("WAITAOF 1 0 0", "[:1, :0]")]);
        check(&mut client, &[("DEBUG DISK-FAULT WRITE 28", "+OK"), ("SET foo 2", "+OK"), ("DEBUG RELOAD", "-ERR")]);
        check(&mut client, &[("GET foo", "'2'"), ("DEBUG DISK-FAULT WRITE NONE", "+OK")]);
        assert!(holds_within(LONG, || client.line("SET foo 3").to_string() == "+OK"));
        check(&mut client, &[("DEBUG RELOAD", "+OK"), ("GET foo", "'3'"), ("GET bar", "'1'")]);
    }
}

#[test]
fn everysec_syncs_what_came_while_no_fsync_was_promised() {
    let (_server, mut client) = start("no", &[]);
    client.must("SET a 1");
    assert!(holds_within(LONG, || client.info_number("aof_buffer_length") == 0));
    client.must("CONFIG SET appendfsync everysec");
    send(&mut client, "WAITAOF 1 0 10000");
    expect(&mut client, "[:1, :0]");
}

/// A start with `appendonly yes` does not look into the snapshot.
#[test]
fn a_node_does_not_end_if_its_files_were_switched_on_while_it_waited() {
    let server = Server::slotcore(&["--rdb-key-save-delay", "200000", "--enable-debug-command", "yes"]);
    let [mut client, mut saver, mut ender] = [(); 3].map(|()| server.connect());
    client.must("DEBUG POPULATE 1000");
    send(&mut saver, "SAVE");
    assert!(holds_within(LONG, || client.info_number("current_save_keys_total") > 0));
    send(&mut ender, "SHUTDOWN NOSAVE NOW");
    assert!(holds_within(LONG, || server.log().contains("User requested shutdown")));
    client.must("CONFIG SET appendonly yes");
    client.must("CONFIG SET rdb-key-save-delay 0");
    assert_eq!(ender.read().to_string(), "-ERR Errors trying to SHUTDOWN. Check logs.");
    assert_eq!(client.must("WAITAOF 1 0 0").items()[0].integer(), 1);
}
