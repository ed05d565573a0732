//! What a replica writes into its own snapshots.

use std::fs;
use std::process::Command;
use std::time::Duration;

use super::fake::{FakePrimary, HISTORY, rdb};
use super::nodes::{Info, SYNC_LIMIT, fill, follow, is_up, node};
use crate::support::client::encode;
use crate::support::{Client, Kind, Server, holds_within};

const SAVES: [&str; 2] = ["--save", "3600 1"];

/// The snapshot that a node has written of its own data.
fn saved(server: &Server) -> Vec<u8> {
    server.connect().must("SET own data");
    server.connect().must("SAVE");
    file_of(server)
}

fn file_of(server: &Server) -> Vec<u8> {
    fs::read(server.dir.join("dump.rdb")).expect("a snapshot")
}

#[test]
fn a_replica_that_ends_while_it_loads_leaves_its_file_alone() {
    let primary = node(Kind::Slotcore, &[]);
    fill(&primary, 5000, 10);
    let slow = ["--key-load-delay", "2000", "--loading-process-events-interval-bytes", "1024"];
    let mut replica = node(Kind::Slotcore, &[&SAVES[..], &slow].concat());
    let file = saved(&replica);
    follow(&replica, primary.port);
    assert!(holds_within(SYNC_LIMIT, || Info::of(&replica).is("loading", "1")), "it never loads");
    replica.connect().send(b"SHUTDOWN\r\n");
    assert!(replica.wait_for_exit().success());
    assert!(file_of(&replica) == file, "it is another file");
}

#[test]
fn a_replica_whose_primary_sent_damaged_data_leaves_its_file_alone() {
    let mut replica = node(Kind::Slotcore, &SAVES);
    let file = saved(&replica);
    let primary = FakePrimary::start();
    follow(&replica, primary.port);
    let (mut link, _) = primary.asked();
    let mut damaged = rdb("key", "value");
    // The string becomes a hash whose listpack is damaged. Only loading finds that.
    damaged[11] = 16;
    link.send(format!("+FULLRESYNC {HISTORY} 1\r\n${}\r\n", damaged.len()).as_bytes());
    link.send(&damaged);
    // It has given its data up, and asks for them again.
    drop(primary.asked());
    let refused = replica.connect().line("SAVE").to_string();
    assert!(refused.starts_with("-ERR The data could not be loaded completely"), "{refused}");
    replica.connect().send(b"SHUTDOWN\r\n");
    assert!(replica.wait_for_exit().success());
    assert!(file_of(&replica) == file, "it is another file");
}

/// A fact that a snapshot has of itself.
fn fact(server: &Server, name: &str) -> u64 {
    let output =
        Command::new("redis-check-rdb").arg(server.dir.join("dump.rdb")).output().expect("redis-check-rdb runs");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let value = text.split(&format!("AUX FIELD {name} = '")).nth(1).and_then(|rest| rest.split('\'').next());
    value.and_then(|value| value.parse().ok()).unwrap_or_else(|| panic!("no {name}: {text}"))
}

/// The stream goes on while one core after the other comes to the cut.
#[test]
fn the_snapshot_of_a_replica_names_the_database_of_its_place_in_the_stream() {
    const CLIENTS: usize = 4;
    const PAUSE: Duration = Duration::from_millis(1);
    let replica = node(Kind::Slotcore, &["--cores", "2"]);
    let primary = FakePrimary::start();
    follow(&replica, primary.port);
    let mut link = primary.synchronised("key", "value", 0);
    assert!(holds_within(SYNC_LIMIT, || is_up(&replica)));
    // On both cores.
    let mut clients: Vec<Client> = (0..CLIENTS).map(|_| replica.connect()).collect();
    let (mut end, mut selected) = (0, vec![(0, 0)]);
    for round in 0..2 * CLIENTS {
        let (sleeper, saver) = (round % CLIENTS, (round + 1) % CLIENTS);
        clients[sleeper].send(b"DEBUG SLEEP 0.2\r\n");
        clients[saver].send(b"BGSAVE\r\n");
        // It is answered when all cores have begun.
        let mut answer = None;
        while answer.is_none() {
            let db = selected.len() as u64 % 16;
            let select = encode(&["SELECT", &db.to_string()]);
            let set = encode(&["SET", "key", &round.to_string()]);
            end += select.len() as u64;
            selected.push((end, db));
            end += set.len() as u64;
            link.send(&[select, set].concat());
            std::thread::sleep(PAUSE);
            answer = clients[saver].read_what_is_there();
        }
        assert_eq!(answer.expect("an answer").to_string(), "+Background saving started");
        assert_eq!(clients[sleeper].read().to_string(), "+OK");
        assert!(holds_within(SYNC_LIMIT, || clients[0].info_number("rdb_bgsave_in_progress") == 0));
        let place = fact(&replica, "repl-offset");
        let expected = selected.iter().rev().find(|(begin, _)| *begin <= place).expect("a database").1;
        assert_eq!(fact(&replica, "repl-stream-db"), expected, "round {round}: at {place}");
    }
}
