//! Transactions that have keys and also a command for all cores.

use super::nodes::node;
use super::script_keys::half_moved;
use crate::cluster_one_node::own_all_slots;
use crate::support::{Client, Kind, Server};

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
