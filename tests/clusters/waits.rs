//! WAIT and WAITAOF count exactly the replicas and files that hold the writes of their own connection.

use crate::cluster::script::{DURABLE, sleep_ms, with_cores};
use crate::cluster::{Client, Cluster, Node, PORT, wait_until};
use crate::run::simulate;

const STANDALONE: &str = "--cluster-enabled no";
/// Their slots are on different cores.
const KEYS: [&str; 4] = ["a", "b", "c", "d"];

/// Runs `test` on a primary with a replica: with 1, 2 and 4 cores, without and with cluster mode.
fn on_pairs(options: &'static str, test: fn(&Node, &Node)) {
    simulate(6, move |seed| {
        let options = with_cores(seed, &format!("--cluster-node-timeout 60000 {options}"));
        let [primary, replica] = match seed % 2 {
            0 => Cluster::joined(1, &[0], &options).first(),
            _ => Cluster::unjoined(2, &format!("{options} {STANDALONE}")).first(),
        };
        if seed % 2 == 1 {
            follow(&replica, &primary);
        }
        test(&primary, &replica);
    });
}

fn follow(replica: &Node, primary: &Node) {
    replica.must(&format!("REPLICAOF {} {PORT}", primary.host.ip()));
    wait_until("the link is up", || replica.info("master_link_status") == "up");
}

/// Checks the reply to a request alone, in a transaction, and in scripts on several cores.
#[track_caller]
fn check_everywhere(client: &mut Client, request: &str, expected: &str) {
    let words: Vec<String> = request.split(' ').map(|word| format!("'{word}'")).collect();
    let script = format!("EVAL \"return redis.call({})\"", words.join(", "));
    assert_eq!(client.ask(request), expected, "alone");
    for keys in KEYS.map(|key| format!("1 {key}")).iter().map(String::as_str).chain(["0"]) {
        assert_eq!(client.ask(&format!("{script} {keys}")), expected, "in a script with the keys {keys}");
    }
    // With several cores, INFO makes the transaction run in pieces.
    for first in ["PING", "EXISTS a", "EXISTS b", "INFO keyspace"] {
        let replies = client.ask_all(&["MULTI", first, request, "EXEC"]);
        assert_eq!(replies[3].items()[1], expected, "in a transaction after {first}");
    }
    assert_eq!(client.ask(request), expected, "after scripts that have written nothing");
}

fn write_all_keys(node: &Node) {
    KEYS.iter().for_each(|key| _ = node.must(&format!("SET {key} theirs")));
}

#[test]
fn wait_ignores_the_later_writes_of_other_connections() {
    on_pairs("", |primary, replica| {
        let mut clients = KEYS.map(|_| primary.client());
        clients.iter_mut().zip(KEYS).for_each(|(client, key)| _ = client.ask(&format!("SET {key} mine")));
        assert_eq!(primary.client().ask_all(&["SET e 1", "WAIT 1 0"])[1], ":1");
        replica.process().pause();
        write_all_keys(primary);
        for client in &mut clients {
            client.check(&[("DEL missing", ":0"), ("GET a", "'theirs'"), ("RESET", "+RESET")]);
            check_everywhere(client, "WAIT 1 10", ":1");
        }
    });
}

/// Core 0 serves these clients with borrowed keys, in the name of the lender.
#[test]
fn wait_counts_no_replica_that_lacks_a_pop_served_during_a_loan() {
    on_pairs("", |primary, replica| {
        if primary.info("cluster_enabled") == "1" {
            return;
        }
        let mut clients = KEYS.map(|_| primary.client());
        for (place, key) in (0..clients.len()).flat_map(|place| KEYS.map(|key| (place, key))) {
            let client = &mut clients[place];
            assert_eq!(client.ask_all(&["SET e 1", "WAIT 1 0"])[1], ":1");
            replica.process().pause();
            client.send(&[&format!("BLPOP {key} 0")]).unwrap();
            wait_until("the client waits", || primary.info("blocked_clients") == "1");
            let push = format!("RPUSH {key} x");
            primary.client().ask_all(&["MULTI", "MSET {a}1 1 {b}1 1 {c}1 1 {d}1 1", &push, "EXEC"]);
            assert_eq!(client.receive().unwrap(), format!("['{key}', 'x']").as_str());
            assert_eq!(client.ask("WAIT 1 10"), ":0");
            replica.process().resume();
        }
    });
}

#[test]
fn wait_counts_no_replica_that_lacks_a_write_of_any_kind() {
    const WRITES: &[&[&str]] = &[
        &["SET a 1"],
        &["SET b 1", "RESET"],
        &["CLIENT REPLY SKIP", "SET c 1", "PING"],
        &["EVAL \"redis.call('SET', KEYS[1], 1)\" 1 d"],
        &["MULTI", "SET a 2", "EXEC"],
        &["MULTI", "SET b 2", "INFO keyspace", "EXEC"],
        &["GET expired"],
        &["FUNCTION FLUSH"],
        &["PUBLISH channel news"],
        &["FLUSHALL"],
    ];
    on_pairs("", |primary, replica| {
        primary.must("DEBUG SET-ACTIVE-EXPIRE 0");
        assert_eq!(primary.client().ask_all(&["SET expired 1 PX 1", "WAIT 1 0"])[1], ":1");
        replica.process().pause();
        let mut clients = vec![primary.client()];
        clients[0].send(&["BLPOP list 0"]).unwrap();
        wait_until("the client waits", || primary.info("blocked_clients") == "1");
        sleep_ms(2);
        primary.must("RPUSH list x");
        assert_eq!(clients[0].receive().unwrap(), "['list', 'x']");
        check_everywhere(&mut clients[0], "WAIT 1 10", ":0");
        // In a cluster, messages go over the bus.
        let is_in_stream =
            |write: &&&[&str]| !write[0].starts_with("PUBLISH") || primary.info("cluster_enabled") == "0";
        for write in WRITES.iter().filter(is_in_stream) {
            println!("{write:?}");
            let mut client = primary.client();
            client.send(write).unwrap();
            let replies_count = if write[0].starts_with("CLIENT") { 1 } else { write.len() };
            (0..replies_count).for_each(|_| assert!(!client.receive().unwrap().is_error()));
            check_everywhere(&mut client, "WAIT 1 10", ":0");
            clients.push(client);
        }
        replica.process().resume();
        for client in &mut clients {
            assert_eq!(client.ask("WAIT 1 0"), ":1");
            check_everywhere(client, "WAIT 1 10", ":1");
        }
    });
}

#[test]
fn wait_counts_no_replica_for_a_write_of_the_same_script_transaction_or_pipeline() {
    on_pairs("", |primary, replica| {
        assert_eq!(primary.client().ask_all(&["SET e 1", "WAIT 1 0"])[1], ":1");
        replica.process().pause();
        for key in KEYS {
            let (set, wait) = (format!("SET {key} 1"), "return redis.call('WAIT', 1, 0)");
            let script = format!("EVAL \"redis.call('SET', KEYS[1], 1) {wait}\" 1 {key}");
            assert_eq!(primary.client().ask(&script), ":0");
            assert_eq!(primary.client().ask_all(&[&set, &format!("EVAL \"{wait}\" 1 a")])[1], ":0");
            for between in ["PING", "INFO keyspace"] {
                let replies = primary.client().ask_all(&["MULTI", &set, between, "WAIT 1 0", "EXEC"]);
                assert_eq!(replies[4].items()[2], ":0", "{key}, {between}");
            }
        }
    });
}

#[test]
fn waitaof_counts_the_files_that_have_the_writes_of_its_own_connection() {
    on_pairs(DURABLE, |primary, replica| {
        // The rewrite that follows a full synchronisation fsyncs, whatever `appendfsync` says.
        let is_idle =
            || ["aof_rewrite_scheduled", "aof_rewrite_in_progress"].map(|name| replica.info(name)) == ["0"; 2];
        wait_until("the replica has its files", || replica.info("master_link_status") == "up" && is_idle());
        let mut clients = KEYS.map(|_| primary.client());
        for (client, key) in clients.iter_mut().zip(KEYS) {
            client.ask(&format!("SET {key} mine"));
            assert_eq!(client.ask_all(&["MULTI", "WAITAOF 1 0 0", "EXEC"])[2].items()[0].items()[0], ":1");
            assert_eq!(client.ask("WAITAOF 1 1 0"), "[:1, :1]");
        }
        [primary, replica].iter().for_each(|node| _ = node.must("CONFIG SET appendfsync no"));
        write_all_keys(primary);
        for (client, key) in clients.iter_mut().zip(KEYS) {
            check_everywhere(client, "WAITAOF 1 1 10", "[:1, :1]");
            client.ask(&format!("SET {key} again"));
            check_everywhere(client, "WAITAOF 1 1 10", "[:0, :0]");
        }
        primary.must("CONFIG SET appendfsync everysec");
        clients.iter_mut().for_each(|client| assert_eq!(client.ask("WAITAOF 1 0 0"), "[:1, :0]"));
        clients.iter_mut().for_each(|client| check_everywhere(client, "WAITAOF 1 0 10", "[:1, :0]"));
    });
}

#[test]
fn waitaof_counts_new_files_only_when_they_have_their_base() {
    on_pairs(DURABLE, |primary, _| {
        let mut client = primary.client();
        let requests = ["CONFIG SET appendonly no rdb-key-save-delay 1000000", "SET a 1", "CONFIG SET appendonly yes"];
        assert!(client.ask_all(&requests).iter().all(|reply| *reply == "+OK"));
        check_everywhere(&mut client, "WAITAOF 1 0 10", "[:0, :0]");
        assert_eq!(client.ask("WAITAOF 1 0 0").items()[0], ":1");
    });
}

#[test]
fn a_write_on_a_replica_counts_on_no_copy_until_any_write_command_follows() {
    const WRITES: [&[&str]; 5] = [
        &["SET e 1"],
        &["DEL missing"],
        &["MULTI", "DEL missing", "EXEC"],
        &["EVAL \"redis.call('SET', KEYS[1], 1)\" 1 a"],
        &["EVAL \"redis.call('DEL', KEYS[1])\" 1 missing"],
    ];
    simulate(6, |seed| {
        let [primary, replica, last] = Cluster::unjoined(3, &with_cores(seed, STANDALONE)).first();
        follow(&replica, &primary);
        // Without a replica and a backlog, the promoted node records nothing.
        let is_recorded = seed % 2 == 0;
        if is_recorded {
            follow(&last, &replica);
        }
        replica.must("CONFIG SET replica-read-only no repl-backlog-ttl 1");
        let mut clients = WRITES.map(|_| replica.client());
        for (client, key) in clients.iter_mut().zip(KEYS.iter().cycle()) {
            client.ask_all(&[format!("SET {key} local"), format!("APPEND {key} ly")]);
        }
        let mut idle = replica.client();
        idle.ask("SET f local");
        replica.must("CONFIG SET replica-read-only yes");
        replica.must("REPLICAOF NO ONE");
        if !is_recorded {
            wait_until("the backlog is freed", || replica.info("repl_backlog_active") == "0");
        }
        for (client, write) in clients.iter_mut().zip(WRITES) {
            assert_eq!(client.ask("WAIT 1 0"), ":0");
            assert!(client.ask_all(write).iter().all(|reply| !reply.is_error()));
        }
        follow(&last, &replica);
        for (client, write) in clients.iter_mut().zip(WRITES) {
            assert_eq!(client.ask("WAIT 1 0"), ":1", "{write:?}");
        }
        check_everywhere(&mut idle, "WAIT 1 0", ":0");
    });
}

#[test]
fn a_write_counts_after_changes_of_role_unless_the_data_were_replaced() {
    simulate(3, |seed| {
        let [first, second] = Cluster::unjoined(2, &with_cores(seed, STANDALONE)).first();
        follow(&second, &first);
        let mut client = first.client();
        client.check(&[("SET a 1", "+OK"), ("WAIT 1 0", ":1")]);
        for (old, new) in [(&first, &second), (&second, &first)] {
            old.must("FAILOVER");
            wait_until("the roles have changed", || old.info("master_link_status") == "up");
            assert_eq!(new.info("role"), "master");
        }
        assert_eq!(client.ask("WAIT 1 0"), ":1");

        second.must("REPLICAOF NO ONE");
        client.check(&[("SET a lost", "+OK")]);
        follow(&first, &second);
        first.must("REPLICAOF NO ONE");
        follow(&second, &first);
        assert_eq!(first.client().ask_all(&["SET b 1", "WAIT 1 0"])[1], ":1");
        check_everywhere(&mut client, "WAIT 1 0", ":0");
        client.check(&[("SET a 2", "+OK"), ("WAIT 1 0", ":1")]);
    });
}

#[test]
fn a_blocking_command_counts_when_it_has_ended() {
    crate::replication::on_two_nodes(["", ""], |node, _| {
        let mut client = node.client();
        let list = format!("CLIENT LIST ID {}", &client.ask("CLIENT ID").to_string()[1..]);
        client.send(&["BLPOP list 0"]).unwrap();
        wait_until("the client blocks", || node.info("blocked_clients") == "1");
        assert!(node.ask(&list).to_string().contains(" tot-cmds=1 "));
        node.must("LPUSH list a");
        client.receive().unwrap();
        assert!(node.ask(&list).to_string().contains(" tot-cmds=2 "));
    });
}
