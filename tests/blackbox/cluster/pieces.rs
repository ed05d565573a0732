//! Transactions that have a command for all cores.

use super::moving::slot_of;
use super::nodes::{LIMIT, node};
use super::script_keys::half_moved;
use crate::cluster_one_node::own_all_slots;
use crate::support::{Client, Kind, Server, holds_within};

/// Runs a transaction, and returns the reply to EXEC.
fn exec(client: &mut Client, lines: &[&str]) -> String {
    client.pipeline(&[&["MULTI"], lines, &["EXEC"]].concat()).pop().expect("a reply").to_string()
}

#[test]
fn a_transaction_on_a_moving_slot_runs_whole_or_not_at_all() {
    let [target, source] = &half_moved(Kind::Slotcore);
    // They are on different cores.
    let mut clients = [(); 3].map(|()| source.connect());
    for (client, for_all) in clients.iter_mut().zip(["DBSIZE", "SCRIPT EXISTS x", "CONFIG SET maxmemory 0"]) {
        let reply = exec(client, &["SET {t}here new", for_all, "SET {t}gone new"]);
        assert!(reply.starts_with("-TRYAGAIN"), "{reply}");
        let reply = exec(client, &[for_all, "SET {t}gone new"]);
        assert!(reply.starts_with("-ASK"), "{reply}");
        assert_eq!(client.must("GET {t}here").text(), "old");
        let reply = exec(client, &["DEL {t}here", for_all, "SET {t}here old"]);
        assert!(reply.starts_with("[:1, ") && reply.ends_with(", +OK]"), "{reply}");
    }
    for mut client in [(); 2].map(|()| target.connect()) {
        client.must("ASKING");
        let reply = exec(&mut client, &["SET {t}here new", "DBSIZE", "SET {t}gone new"]);
        assert!(reply.starts_with("-TRYAGAIN"), "{reply}");
        assert_eq!(client.must("DBSIZE").integer(), 1);
    }
}

/// Increments `n` by check-and-set until that has succeeded so often.
fn count_up(client: &mut Client, times: usize) {
    let mut succeeds = || {
        client.must("WATCH n");
        let next = client.must("GET n").text().parse::<usize>().expect("a number") + 1;
        exec(client, &[&format!("SET n {next}"), "SCRIPT EXISTS x"]).starts_with("[+OK")
    };
    assert_eq!((0..times * 1000).filter(|_| succeeds()).take(times).count(), times);
}

#[test]
fn watch_protects_a_transaction_with_a_command_for_all_cores() {
    const CLIENTS: usize = 6;
    const TIMES: usize = 30;
    let member = node(Kind::Slotcore, &[]);
    own_all_slots(&mut member.connect());
    for server in [member, Server::slotcore(&[])] {
        server.connect().must("SET n 0");
        std::thread::scope(|scope| {
            for mut client in [(); CLIENTS].map(|()| server.connect()) {
                scope.spawn(move || count_up(&mut client, TIMES));
            }
        });
        assert_eq!(server.connect().must("GET n").text(), (CLIENTS * TIMES).to_string());
    }
}

/// A cluster node with all slots, and a client on each of its cores.
fn with_three_cores() -> (Server, [Client; 3]) {
    let server = node(Kind::Slotcore, &["--cores", "3"]);
    let mut clients = [(); 3].map(|()| server.connect());
    own_all_slots(&mut clients[0]);
    (server, clients)
}

#[test]
fn a_command_sees_what_the_one_before_has_set_for_the_node() {
    let (_server, clients) = with_three_cores();
    for (mut client, key) in clients.into_iter().zip(["b", "foo", "k"]) {
        let lines =
            ["CONFIG SET set-max-intset-entries 0", &format!("SADD {key} 1"), &format!("OBJECT ENCODING {key}")];
        assert_eq!(exec(&mut client, &lines), "[+OK, :1, 'listpack']");
        client.must("CONFIG SET set-max-intset-entries 512");
    }
}

#[test]
fn blocked_clients_are_served_when_the_transaction_is_over() {
    let (server, clients) = with_three_cores();
    for mut client in clients {
        let mut waiter = server.connect();
        waiter.send(b"BLPOP jobs 0\r\n");
        assert!(holds_within(LIMIT, || client.info_number("blocked_clients") == 1));
        assert_eq!(
            exec(&mut client, &["RPUSH jobs first", "DBSIZE", "LPOP jobs", "RPUSH jobs second"]),
            "[:1, :1, 'first', :1]"
        );
        assert_eq!(waiter.read().to_string(), "['jobs', 'second']");
    }
}

#[test]
fn no_key_expires_in_the_middle_of_a_transaction() {
    let (_server, clients) = with_three_cores();
    for mut client in clients {
        let lines = ["SET k v PX 1", "EVAL \"for _ = 1, 1000000 do end return 1\" 1 k", "DBSIZE", "GET k"];
        assert_eq!(exec(&mut client, &lines), "[+OK, :1, :1, 'v']");
    }
}

#[test]
fn a_script_without_keys_does_not_overtake_one_with_keys() {
    let (_server, clients) = with_three_cores();
    for (mut client, key) in clients.into_iter().zip(["b", "foo", "k"]) {
        let digest = client.must("SCRIPT LOAD \"return 7\"").text();
        let lines = ["SCRIPT FLUSH", &format!("EVAL \"return 7\" 1 {key}"), &format!("EVALSHA {digest} 0")];
        assert_eq!(exec(&mut client, &lines), "[+OK, :7, :7]");
    }
}

#[test]
fn a_slot_changes_its_core_when_the_transaction_is_over() {
    let (server, clients) = with_three_cores();
    for (core, mut client) in clients.into_iter().enumerate() {
        let mut waiter = server.connect();
        waiter.send(b"BLPOP jobs 0\r\n");
        assert!(holds_within(LIMIT, || client.info_number("blocked_clients") == 1));
        let order = format!("DEBUG SLOT-CORE {} {core}", slot_of("jobs"));
        assert_eq!(exec(&mut client, &["RPUSH jobs job", &order, "LLEN jobs"]), "[:1, +OK, :1]");
        assert_eq!(waiter.read().to_string(), "['jobs', 'job']");
    }
}
