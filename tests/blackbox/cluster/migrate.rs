//! MIGRATE of keys of open slots, between nodes of a cluster.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use super::migrate_slots::{begin_move, last_job, moves};
use super::moving::tags;
use super::nodes::{LIMIT, id_of, is_primary, join, meet, node, patient_node, replicate};
use crate::migrate::target::Target;
use crate::support::client::{encode, split_line};
use crate::support::{Client, Kind, Server, holds_within, uninterrupted};

/// Two nodes of which the first serves the slot of `{06S}`, which is slot 0.
fn pair(source: Kind, target: Kind) -> (Server, Server) {
    let nodes = (node(source, &[]), node(target, &[]));
    join(&[&nodes.0, &nodes.1]);
    (nodes.0, nodes.1)
}

/// Opens slot 0 on both sides.
fn open(source: &Server, target: &Server) {
    target.connect().must(&format!("CLUSTER SETSLOT 0 IMPORTING {}", id_of(source)));
    source.connect().must(&format!("CLUSTER SETSLOT 0 MIGRATING {}", id_of(target)));
}

#[test]
fn keys_of_an_open_slot_go_one_by_one_and_clients_are_sent_after_them() {
    for (source, target) in
        [(Kind::Slotcore, Kind::Redis), (Kind::Redis, Kind::Slotcore), (Kind::Slotcore, Kind::Slotcore)]
    {
        let (here, there) = pair(source, target);
        let (mut client, mut other) = (here.connect(), there.connect());
        (0..4).for_each(|number| _ = client.must(&format!("SET {{06S}}{number} {number}")));
        open(&here, &there);
        let ask = format!("-ASK 0 127.0.0.1:{}", there.port);
        let migrate = |words: &str| format!("MIGRATE 127.0.0.1 {} {words}", there.port);
        client.must(&migrate("{06S}0 0 5000"));
        assert_eq!(client.line("GET {06S}0").to_string(), ask);
        assert_eq!(
            client.line("MGET {06S}0 {06S}1").to_string(),
            "-TRYAGAIN Multiple keys request during rehashing of slot"
        );
        assert_eq!(client.must("MGET {06S}1 {06S}2").to_string(), "['1', '2']");
        assert_eq!(other.line("GET {06S}0").to_string(), format!("-MOVED 0 127.0.0.1:{}", here.port));
        other.must("ASKING");
        assert_eq!(other.must("GET {06S}0").text(), "0");
        // What is not here is not looked for there.
        assert_eq!(client.must(&migrate("{06S}0 0 5000")).to_string(), "+NOKEY");
        assert_eq!(
            client.line(&migrate("\"\" 0 5000 KEYS {06S}1 x")).to_string(),
            "-CROSSSLOT Keys in request don't hash to the same slot"
        );
        // Another database there is none of in a cluster.
        let refused = client.line(&migrate("{06S}1 1 5000")).to_string();
        assert_eq!(
            refused, "-ERR Target instance replied with error: ERR SELECT is not allowed in cluster mode",
            "{source:?} {target:?}"
        );
        // It was restored there all the same, as Redis does it.
        client.must(&migrate("\"\" 0 5000 REPLACE KEYS {06S}0 {06S}1 {06S}2 {06S}3"));
        assert_eq!(client.must("CLUSTER COUNTKEYSINSLOT 0").integer(), 0);
        // On the importing side it works, too, though the other does not take a key back whose slot it gives away.
        let back = other.line(&format!("MIGRATE 127.0.0.1 {} \"\" 0 5000 KEYS {{06S}}1", here.port)).to_string();
        assert_eq!(back, format!("-ERR Target instance replied with error: {}", &ask[1..]));
        let id = id_of(&there);
        other.must(&format!("CLUSTER SETSLOT 0 NODE {id}"));
        client.must(&format!("CLUSTER SETSLOT 0 NODE {id}"));
        assert!(client.line("GET {06S}0").to_string().starts_with("-MOVED 0 "));
        assert_eq!(other.must("MGET {06S}0 {06S}1 {06S}2 {06S}3").to_string(), "['0', '1', '2', '3']");
    }
}

#[test]
fn a_target_that_does_not_import_sends_the_key_back() {
    let (here, there) = pair(Kind::Slotcore, Kind::Redis);
    let mut client = here.connect();
    client.must("SET {06S}k v");
    client.must(&format!("CLUSTER SETSLOT 0 MIGRATING {}", id_of(&there)));
    let refused = client.line(&format!("MIGRATE 127.0.0.1 {} {{06S}}k 0 5000", there.port)).to_string();
    let moved = format!("-ERR Target instance replied with error: MOVED 0 127.0.0.1:{}", here.port);
    assert_eq!(refused, moved);
    assert_eq!(client.must("GET {06S}k").text(), "v");
}

/// Plays the target of a MIGRATE: accepts the connection, and reads up to the command that brings the key.
fn read_key(target: &TcpListener) -> TcpStream {
    let (mut link, _) = target.accept().expect("a connection");
    let mut seen = Vec::new();
    let mut bytes = [0; 4096];
    while !seen.windows(14).any(|word| word == b"RESTORE-ASKING") {
        let count = uninterrupted(|| link.read(&mut bytes)).expect("a request");
        seen.extend_from_slice(&bytes[..count]);
    }
    link
}

#[test]
fn a_replica_takes_over_when_a_key_on_its_way_has_arrived() {
    let (here, there) = pair(Kind::Slotcore, Kind::Slotcore);
    let replica = node(Kind::Slotcore, &[]);
    meet(&here, &[&replica]);
    replicate(&[&here, &there, &replica], &replica, &here);
    let mut mover = here.connect();
    mover.must("SET {06S}k v");
    mover.must("WAIT 1 0");
    open(&here, &there);
    let target = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = target.local_addr().expect("an address").port();
    mover.send(&encode(&split_line(&format!("MIGRATE 127.0.0.1 {port} {{06S}}k 0 20000"))));
    let mut link = read_key(&target);
    replica.connect().must("CLUSTER FAILOVER");
    assert!(holds_within(LIMIT, || here.log().contains("Manual failover requested")));
    link.write_all(b"+OK\r\n+OK\r\n").expect("it is read");
    assert_eq!(mover.read().to_string(), "+OK");
    assert!(holds_within(LIMIT, || is_primary(&replica) && !is_primary(&here)));
    assert_eq!(replica.connect().must("CLUSTER COUNTKEYSINSLOT 0").integer(), 0);
}

#[test]
fn a_slot_whose_last_keys_have_expired_can_be_given_away() {
    for kind in [Kind::Slotcore, Kind::Redis] {
        let (here, there) = pair(kind, kind);
        let mut client = here.connect();
        client.must("DEBUG SET-ACTIVE-EXPIRE 0");
        client.must("SET {06S}k v PX 1");
        open(&here, &there);
        std::thread::sleep(Duration::from_millis(20));
        // Redis shows the key to whoever moves the slot, and has it no more when it is to go.
        for key in client.must("CLUSTER GETKEYSINSLOT 0 10").items() {
            client.must(&format!("MIGRATE 127.0.0.1 {} {} 0 1000", there.port, key.text()));
        }
        client.must(&format!("CLUSTER SETSLOT 0 NODE {}", id_of(&there)));
    }
}

#[test]
fn a_write_that_has_waited_is_sent_after_its_key() {
    let (here, there) = pair(Kind::Slotcore, Kind::Slotcore);
    // Plays the target's part, and answers when the test says so.
    let target = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = target.local_addr().expect("an address").port();
    let (mut client, mut mover) = (here.connect(), here.connect());
    client.must("SET {06S}k v");
    client.must("SET {06S}stays v");
    open(&here, &there);
    mover.send(&encode(&split_line(&format!("MIGRATE 127.0.0.1 {port} {{06S}}k 0 20000"))));
    let mut link = read_key(&target);
    let mut writers: Vec<_> = (0..6).map(|_| here.connect()).collect();
    for writer in &mut writers {
        for line in ["SET {06S}k new", "GET {06S}stays", "GET {06S}k"] {
            writer.send(&encode(&split_line(line)));
        }
        std::thread::sleep(std::time::Duration::from_millis(20));
        assert!(writer.read_what_is_there().is_none());
    }
    // A transaction, and one of its own slot that does not touch the key.
    let mut transaction = here.connect();
    for line in ["MULTI", "SET {06S}k tx", "EXEC"] {
        transaction.send(&encode(&split_line(line)));
    }
    assert_eq!(transaction.read().to_string(), "+OK");
    assert_eq!(transaction.read().to_string(), "+QUEUED");
    assert_eq!(client.must("SET {06S}stays w").to_string(), "+OK");
    link.write_all(b"+OK\r\n+OK\r\n").expect("it is read");
    assert_eq!(mover.read().to_string(), "+OK");
    let ask = format!("-ASK 0 127.0.0.1:{}", there.port);
    for writer in &mut writers {
        assert_eq!(writer.read().to_string(), ask);
        assert_eq!(writer.read().to_string(), "'w'");
        assert_eq!(writer.read().to_string(), ask);
    }
    assert_eq!(transaction.read().to_string(), ask);
    assert!(holds_within(LIMIT, || client.must("CLUSTER COUNTKEYSINSLOT 0").integer() == 1));
}

#[test]
fn writes_of_a_failed_import_do_not_run_when_the_key_has_arrived() {
    let nodes = [(); 2].map(|()| patient_node(&[]));
    let [home, away] = &nodes;
    join(&[home, away]);
    let (key, slow) = (&tags(0, 0, 1)[0], Target::start());
    let (mut client, mut mover) = (home.connect(), home.connect());
    client.must(&format!("SET {key} old"));
    mover.send(&encode(&["MIGRATE", "127.0.0.1", &slow.port.to_string(), key, "0", "60000"]));
    let mut link = slow.accept();
    link.must_get(&["SELECT"]);
    link.must_get(&["RESTORE-ASKING"]);
    // The slot leaves. On its way back the key waits for MIGRATE, until the move is given up.
    assert_eq!(moves(home, away, 0, 0), "success");
    begin_move(away, home, 0, 0);
    assert!(holds_within(LIMIT, || last_job(away, "state") == "replicating"));
    // The source falls silent. As long as it says each second that it is there, the timeout comes only by chance.
    away.connect().must("CLUSTER CANCELSLOTMIGRATIONS");
    client.must("CONFIG SET repl-timeout 1");
    assert!(holds_within(LIMIT, || last_job(home, "state") == "failed"));
    link.send("+OK\r\n+OK\r\n");
    assert!(mover.read().to_string().starts_with("-IOERR"), "the slot's new owner has the key, too");
    assert_eq!(client.must("CLUSTER COUNTKEYSINSLOT 0").integer(), 0);
}

/// Sends a blocking command, and returns its connection once the node has it waiting.
fn blocked(server: &Server, line: &str) -> Client {
    let (mut client, mut observer) = (server.connect(), server.connect());
    let before = observer.info_number("blocked_clients");
    client.send(&encode(&split_line(line)));
    assert!(holds_within(LIMIT, || observer.info_number("blocked_clients") == before + 1), "{line}");
    client
}

#[test]
fn clients_that_wait_for_a_stream_are_sent_after_it() {
    let (here, there) = pair(Kind::Slotcore, Kind::Slotcore);
    let mut client = here.connect();
    ["a", "b", "deleted"].iter().for_each(|name| _ = client.must(&format!("XGROUP CREATE {{06S}}{name} g $ MKSTREAM")));
    let [mut consumer, mut reader, mut consumer_of_two, mut reader_of_two, mut of_deleted, mut popper] = [
        "XREADGROUP GROUP g c BLOCK 0 STREAMS {06S}a >",
        "XREAD BLOCK 0 STREAMS {06S}a $",
        "XREADGROUP GROUP g c BLOCK 0 STREAMS {06S}a {06S}b > >",
        "XREAD BLOCK 0 STREAMS {06S}a {06S}b $ $",
        "XREADGROUP GROUP g c BLOCK 0 STREAMS {06S}deleted >",
        "BLPOP {06S}list 0",
    ]
    .map(|line| blocked(&here, line));
    client.must("DEL {06S}deleted");
    assert!(of_deleted.read().to_string().starts_with("-NOGROUP"));
    open(&here, &there);
    let ask = format!("-ASK 0 127.0.0.1:{}", there.port);
    client.must(&format!("MIGRATE 127.0.0.1 {} {{06S}}a 0 5000", there.port));
    assert_eq!([consumer.read().to_string(), reader.read().to_string()], [ask.as_str(); 2]);
    assert!(consumer_of_two.read().to_string().starts_with("-TRYAGAIN"));
    client.must(&format!("MIGRATE 127.0.0.1 {} {{06S}}b 0 5000", there.port));
    assert_eq!(reader_of_two.read().to_string(), ask);
    [&there, &here]
        .iter()
        .for_each(|node| _ = node.connect().must(&format!("CLUSTER SETSLOT 0 NODE {}", id_of(&there))));
    assert_eq!(popper.read().to_string(), format!("-MOVED 0 127.0.0.1:{}", there.port));
}

#[test]
fn clients_that_wait_in_a_slot_are_sent_after_it_when_it_migrates_or_is_taken() {
    for is_taken in [false, true] {
        let (here, there) = pair(Kind::Slotcore, Kind::Slotcore);
        here.connect().must("XGROUP CREATE {06S}s g $ MKSTREAM");
        let waiters = [
            "XREADGROUP GROUP g c BLOCK 0 STREAMS {06S}s >",
            "XREAD BLOCK 0 STREAMS {06S}s $",
            "BLMOVE {06S}from {06S}to LEFT LEFT 0",
            "BZPOPMIN {06S}z 0",
        ]
        .map(|line| blocked(&here, line));
        if is_taken {
            there.connect().pipeline(&[&format!("CLUSTER SETSLOT 0 NODE {}", id_of(&there)), "CLUSTER BUMPEPOCH"]);
        } else {
            assert_eq!(moves(&here, &there, 0, 0), "success");
        }
        for mut waiter in waiters {
            assert_eq!(waiter.read().to_string(), format!("-MOVED 0 127.0.0.1:{}", there.port));
        }
    }
}
