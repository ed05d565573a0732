//! Compressed data that fit keep fitting on other nodes, and after a restart.

use super::*;

fn compresses(server: &Server) -> bool {
    server.connect().info_number("value_compression") == 1
}

fn restart(server: &mut Server) {
    server.restart();
    assert!(holds_within(SOON, || server.connect().info_number("loading") == 0));
}

fn replica_of(kind: Kind, primary: &Server, args: &[&str]) -> Server {
    let replica = Server::start(kind, &[&["--replicaof", "127.0.0.1", &primary.port.to_string()], args].concat());
    assert!(holds_within(SOON, || replica.connect().info("master_link_status").as_deref() == Some("up")));
    replica
}

#[test]
fn the_setting_outlasts_a_restart() {
    let spread = ["--appendonly", "yes", "--cores", "8", "--active-cores", "all"];
    let in_cluster = node(Kind::Slotcore, &spread);
    join(&[&in_cluster]);
    for mut server in [Server::slotcore(&["--save", "3600 1"]), Server::slotcore(&spread), in_cluster] {
        set_records(&mut server.connect(), 0..500);
        server.connect().must("CONFIG SET value-compression yes");
        for _ in 0..2 {
            restart(&mut server);
            assert!(compresses(&server));
        }
        wait_until_packed(&mut server.connect(), 500);
        server.connect().must("CONFIG SET value-compression no");
        restart(&mut server);
        assert!(!compresses(&server));
    }
}

#[test]
fn the_directive_overrules_the_files() {
    let mut server = Server::slotcore(&["--appendonly", "yes", "--value-compression", "no"]);
    server.connect().must("CONFIG SET value-compression yes");
    restart(&mut server);
    assert!(!compresses(&server));
    assert!(holds_within(SOON, || server.log().contains("They need more memory here")));
}

#[test]
fn redis_loads_files_that_have_the_setting() {
    for appendonly in ["yes", "no"] {
        let mut server = Server::slotcore(&["--appendonly", appendonly, "--save", "3600 1"]);
        server.connect().pipeline(&["MULTI", "SET a 1", "CONFIG SET value-compression yes", "SET b 1", "EXEC"]);
        server.stop();
        let redis = Server::redis(&["--appendonly", appendonly, "--dir", server.dir.to_str().unwrap()]);
        assert!(holds_within(SOON, || redis.connect().info_number("loading") == 0));
        assert_eq!(redis.connect().must("DBSIZE").integer(), 2);
    }
}

#[test]
fn replicas_follow_their_primary_unless_they_are_told_otherwise() {
    let primary = Server::slotcore(&["--repl-diskless-sync-delay", "0"]);
    let early = replica_of(Kind::Slotcore, &primary, &[]);
    let told = replica_of(Kind::Slotcore, &primary, &["--value-compression", "no"]);
    let redis = replica_of(Kind::Redis, &primary, &[]);
    let mut client = primary.connect();
    client.must("CONFIG SET value-compression yes");
    set_records(&mut client, 0..500);
    let late = replica_of(Kind::Slotcore, &primary, &["--repl-diskless-load", "swapdb"]);
    assert_eq!(client.must("WAIT 4 60000").integer(), 4);
    [&early, &late].into_iter().for_each(|replica| wait_until_packed(&mut replica.connect(), 500));
    assert!(!compresses(&told));
    told.connect().must("CONFIG SET value-compression auto");
    assert!(compresses(&told));
    assert_eq!(redis.connect().info_number("unexpected_error_replies"), 0);
    early.connect().must("REPLICAOF NO ONE");
    client.must("CONFIG SET value-compression no");
    assert!(holds_within(SOON, || !compresses(&late)) && compresses(&early));
}

#[test]
fn the_target_of_a_slot_move_compresses_as_its_source_does() {
    let nodes = [node(Kind::Slotcore, &LIMITED), node(Kind::Slotcore, &["--maxmemory", "16mb"])];
    join(&nodes.each_ref());
    // The tag is of slot 3300.
    let set = |number| vec!["SET".into(), format!("{{b}}{number}"), record(number)];
    for_each(&mut nodes[0].connect(), 0..RECORDS_COUNT, set);
    assert_eq!(moves(&nodes[0], &nodes[1], 3300, 3300), "success");
    assert_eq!(nodes[1].connect().must("DBSIZE").integer(), RECORDS_COUNT as i64);
}

/// One of the 20 forms of a kind, filled in. Only a dictionary that has the form makes it small.
fn filled_form(kind: usize, number: usize) -> String {
    let (mut form, mut own) = (Random::new((kind * 20 + number % 20) as u64), Random::new(number as u64));
    let mut line = || (0..60).map(|_| char::from(b'a' + form.below(26) as u8)).collect::<String>();
    (0..25).map(|_| format!("{}{}", line(), own.below(1_000_000))).collect()
}

#[test]
fn data_with_several_dictionaries_fit_on_a_new_primary_and_after_all_values_are_rewritten() {
    const COUNT: usize = 8000;
    let args = ["--value-compression", "yes", "--repl-diskless-sync-delay", "0", "--cores", "1"];
    let primary = Server::slotcore(&[&DEBUG[..], &CACHE, &args].concat());
    let mut client = primary.connect();
    let set = |number| vec!["SET".into(), format!("k{number}"), filled_form(number / COUNT, number)];
    for kind in 0..3 {
        let numbers = kind * COUNT..(kind + 1) * COUNT;
        for_each(&mut client, numbers.clone(), set);
        let last = format!("k{}", numbers.end - 1);
        let has_shrunk = holds_within(SOON, || usage(&mut client, &last) < 500);
        assert!(
            has_shrunk,
            "{last} has {} bytes\n{}",
            usage(&mut client, &last),
            client.must("INFO memory stats").text()
        );
        wait_until_packed(&mut client, numbers.end);
    }
    let limit = fill_to(&mut client, 80);
    let replica = replica_of(Kind::Slotcore, &primary, &[&CACHE[..], &["--maxmemory", &limit.to_string()]].concat());
    replica.connect().must("REPLICAOF NO ONE");
    client.must("CONFIG SET repl-backlog-size 16kb");
    for_each(&mut client, 0..3 * COUNT, set);
    for mut client in [replica.connect(), client] {
        let fits = || client.info_number("used_memory") - client.info_number("mem_not_counted_for_evict") <= limit;
        assert!(holds_within(SOON, fits));
        assert_eq!((client.must("DBSIZE").integer(), client.info_number("evicted_keys")), (3 * COUNT as i64, 0));
    }
}
