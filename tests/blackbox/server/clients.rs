//! The filters of CLIENT LIST and KILL, CLIENT CAPA and import mode.

use super::peers::{LIMIT, beside, own_field};
use crate::cluster::nodes::wait_until_linked;
use crate::support::{Kind, Server, check, holds_within};

#[test]
fn list_and_kill_select_clients_by_the_same_options() {
    beside(Kind::Valkey, "list_and_kill_select_clients_by_the_same_options", &[], |server| {
        let [mut admin, mut web, mut worker] = [(); 3].map(|()| server.connect());
        for line in ["CLIENT SETNAME web", "SELECT 3", "CLIENT CAPA other redirect"] {
            web.must(line);
        }
        for line in ["CLIENT SETNAME worker", "CLIENT SETINFO LIB-NAME old", "CLIENT NO-TOUCH ON"] {
            worker.must(line);
        }
        admin.must("CLIENT SETNAME admin");
        for (options, expected) in [
            ("NAME web", "web"),
            ("DB 3 CAPA r", "web"),
            ("DB 3 NOT-CAPA r", ""),
            ("FLAGS T LIB-NAME old", "worker"),
            ("IP 127.0.0.1 SKIPME yes", "web worker"),
            ("NOT-NAME web NOT-LIB-NAME old USER default", "admin"),
            ("MAXAGE 100000", ""),
        ] {
            let list = admin.must(&format!("CLIENT LIST {options}")).text();
            let names = list.split_whitespace().filter_map(|field| field.strip_prefix("name="));
            // The connection that has waited for the start has no name, and may not be gone yet.
            let mut names: Vec<&str> = names.filter(|name| !name.is_empty()).collect();
            names.sort_unstable();
            assert_eq!(names.join(" "), expected, "{options}");
        }
        check(
            &mut admin,
            &[
                ("CLIENT LIST DB 16", "-ERR DB number should be between 0 and 15"),
                ("CLIENT KILL IDLE 0", "-ERR idle should be greater than 0"),
                ("CLIENT KILL NOT-FLAGS Z", "-ERR Unknown flags found in the NOT-FLAGS filter: Z"),
                ("CLIENT KILL LIB-NAME old NOT-DB 3", ":1"),
            ],
        );
        assert!(worker.is_closed());
        web.must("PING");
    });
}

#[test]
fn a_client_s_line_counts_its_requests_and_bytes() {
    beside(Kind::Valkey, "a_client_s_line_counts_its_requests_and_bytes", &[], |server| {
        let client = &mut server.connect();
        client.pipeline(&["SET a 1", "GET a", "PING", "WATCH a b"]);
        assert_eq!(own_field(client, "tot-cmds"), "4");
        assert_eq!(own_field(client, "watch"), "2");
        let before: u64 = own_field(client, "tot-net-in").parse().expect("a number");
        assert_eq!(own_field(client, "tot-net-in"), (before + 26).to_string());
        assert_ne!(own_field(client, "tot-net-out"), "0");
        assert_eq!(["watching_clients", "total_watched_keys"].map(|field| client.info_number(field)), [1, 2]);
    });
}

#[test]
fn a_replica_redirects_clients_that_can_follow() {
    beside(Kind::Valkey, "a_replica_redirects_clients_that_can_follow", &[], |replica| {
        let primary = Server::start(replica.kind, &["--repl-diskless-sync-delay", "0"]);
        let redirect = format!("-REDIRECT 127.0.0.1:{}", primary.port);
        let (client, queued) = (&mut replica.connect(), &mut replica.connect());
        check(queued, &[("CLIENT CAPA redirect", "+OK"), ("MULTI", "+OK"), ("SET a 1", "+QUEUED")]);
        client.must(&format!("REPLICAOF 127.0.0.1 {}", primary.port));
        wait_until_linked(replica);
        check(queued, &[("EXEC", &redirect), ("PING", "+PONG")]);
        check(
            client,
            &[
                ("SET a 1", "-READONLY..."),
                ("GET a", "nil"),
                ("CLIENT CAPA redirect", "+OK"),
                ("SET a 1", &redirect),
                ("GET a", &redirect),
                ("PING", "+PONG"),
                ("READONLY", "+OK"),
                ("GET a", "nil"),
                ("SET a 1", &redirect),
            ],
        );
        let writer = &mut primary.connect();
        check(writer, &[("CLIENT CAPA redirect", "+OK"), ("SET a 1", "+OK"), ("WAIT 1 0", ":1"), ("FAILOVER", "+OK")]);
        // The first write that is not accepted waits for the end of the failover, so the new primary takes it at once.
        let mut reply = String::new();
        assert!(holds_within(LIMIT, || {
            reply = writer.line("SET a 2").to_string();
            reply != "+OK"
        }));
        assert_eq!(reply, format!("-REDIRECT 127.0.0.1:{}", replica.port));
        check(client, &[("SET a 2", "+OK")]);
    });
}

#[test]
fn in_import_mode_a_write_that_reads_an_expired_key_is_replayed_with_the_same_result() {
    let mut server = crate::support::Server::slotcore(&["--import-mode", "yes", "--appendonly", "yes"]);
    let expired = [("CLIENT IMPORT-SOURCE ON", "+OK"), ("SADD old x", ":1"), ("PEXPIREAT old 5", ":1")];
    check(&mut server.connect(), &expired);
    check(&mut server.connect(), &[("SADD live y", ":1"), ("SUNIONSTORE both old live", ":1")]);
    server.restart();
    assert!(holds_within(LIMIT, || server.connect().info_number("loading") == 0));
    check(&mut server.connect(), &[("SMEMBERS both", "['y']")]);
}

#[test]
fn in_import_mode_expired_keys_stay_for_the_import_source() {
    beside(Kind::Valkey, "in_import_mode_expired_keys_stay_for_the_import_source", &["--hz", "100"], |server| {
        let (source, other) = (&mut server.connect(), &mut server.connect());
        check(
            source,
            &[
                ("CLIENT IMPORT-SOURCE ON", "-ERR Server is not in import mode"),
                ("CONFIG SET import-mode yes", "+OK"),
                ("CLIENT IMPORT-SOURCE ON", "+OK"),
                ("SET a 1", "+OK"),
                ("PEXPIREAT a 5", ":1"),
                ("INCR a", ":2"),
                ("KEYS *", "['a']"),
                ("EVAL \"redis.call('incr', KEYS[1]) return redis.call('get', KEYS[1])\" 1 a", "'3'"),
            ],
        );
        assert_eq!(own_field(source, "flags"), "I");
        let begun_us = other.info_number("server_time_usec");
        assert!(holds_within(LIMIT, || other.info_number("server_time_usec") > begun_us + 100_000), "some ticks pass");
        check(other, &[("GET a", "nil"), ("KEYS *", "[]"), ("DBSIZE", ":1")]);
        check(
            source,
            &[
                ("CONFIG SET maxmemory-policy allkeys-lru maxmemory 1", "+OK"),
                ("SET b 1", "-OOM..."),
                ("GET a", "'3'"),
                ("CONFIG SET maxmemory 0 import-mode no", "+OK"),
            ],
        );
        assert!(holds_within(LIMIT, || other.must("DBSIZE").integer() == 0));
    });
}
