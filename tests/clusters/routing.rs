//! Which node serves a request: scripts, reads on replicas during a move, and clients that wait or subscribe while a role
//! or an owner changes.

use std::io::ErrorKind;

use crate::cluster::script::{PATIENT, sleep_ms, with_cores};
use crate::cluster::{Client, Cluster, Node, PORT, wait_until};
use crate::run::simulate;

/// The slot of the tag `b`. It is in the first of two shards, and not on core 0.
const SLOT: u16 = 3300;
const TRYAGAIN: &str = "-TRYAGAIN Multiple keys request during rehashing of slot";
const UNBLOCKED: &str = "-UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)";
const LIBRARY: &str = "FUNCTION LOAD \"#!lua name=both\n\
    redis.register_function('write', function(keys) return redis.call('INCR', keys[1]) end)\n\
    redis.register_function{function_name='read', flags={'no-writes'}, \
    callback=function(keys) return redis.call('EXISTS', keys[1]) end}\"";
const WRITING_SCRIPT: &str = "#!lua\nreturn redis.call('INCR', KEYS[1])";
const READING_SCRIPT: &str = "#!lua flags=no-writes\nreturn redis.call('EXISTS', KEYS[1])";
/// Each of these waits, and writes when it is served.
const WAITING_WRITES: [&str; 9] = [
    "BLPOP {b}list 0",
    "BRPOP {b}list 0",
    "BLMOVE {b}list {b}to LEFT LEFT 0",
    "BRPOPLPUSH {b}list {b}to 0",
    "BLMPOP 0 1 {b}list LEFT",
    "BZPOPMIN {b}scores 0",
    "BZPOPMAX {b}scores 0",
    "BZMPOP 0 1 {b}scores MIN",
    "XREADGROUP GROUP all one BLOCK 0 STREAMS {b}stream >",
];
const WAITING_READ: &str = "XREAD BLOCK 0 STREAMS {b}stream 0";
const ENTRY: &str = "[['{b}stream', [['1-1', ['f', 'v']]]]]";

fn redirection(code: &str, to: &Node) -> String {
    format!("-{code} {SLOT} {}", to.address())
}

/// A client that has sent these commands.
fn client_after(node: &Node, commands: &[&str]) -> Client {
    let mut client = node.client();
    commands.iter().for_each(|command| assert_eq!(client.ask(command), "+OK", "{command}"));
    client
}

/// A client that has sent the commands of `setup`, and waits in `command` with a PING behind it.
fn waiter(node: &Node, setup: &[&str], command: &str) -> Client {
    let blocked_count = || node.info("blocked_clients").parse::<usize>().unwrap();
    let (mut client, before) = (client_after(node, setup), blocked_count());
    client.send(&[command, "PING"]).unwrap();
    wait_until("the client waits", || blocked_count() > before);
    client
}

#[track_caller]
fn assert_answered(waiter: &mut Client, reply: &str) {
    assert_eq!(waiter.receive().unwrap(), reply);
    assert_eq!(waiter.receive().unwrap(), "+PONG");
}

#[track_caller]
fn assert_dismissed(waiter: &mut Client) {
    assert_eq!(waiter.receive().unwrap(), UNBLOCKED);
    assert_eq!(waiter.receive().map_err(|error| error.kind()), Err(ErrorKind::UnexpectedEof));
}

/// Runs a write, and waits until the node's replica has it.
fn write(primary: &Node, command: &str) {
    let mut client = primary.client();
    assert!(!client.ask(command).is_error(), "{command}");
    assert_eq!(client.ask("WAIT 1 0"), ":1");
}

/// All ways to run the script, or the function of that name, on the key `b`. The script is loaded on `node`.
fn calls(node: &Node, script: &str, function: &str) -> Vec<String> {
    let digest = node.must(&format!("SCRIPT LOAD \"{script}\"")).text();

    let forms = [("EVAL", script), ("EVALSHA", &digest), ("FCALL", function)];
    forms.iter().flat_map(|(name, what)| ["", "_RO"].map(|suffix| format!("{name}{suffix} \"{what}\" 1 b"))).collect()
}

/// A primary and its replica, without cluster mode.
fn standalone_pair(seed: u64) -> [Node; 2] {
    let [primary, replica] = Cluster::unjoined(2, &with_cores(seed, "--cluster-enabled no")).first();
    replica.must(&format!("REPLICAOF {} {PORT}", primary.host.ip()));
    wait_until("the replica follows", || replica.info("master_link_status") == "up");
    [primary, replica]
}

/// The source, the target, and their replicas.
fn two_shards(seed: u64) -> [Node; 4] {
    Cluster::joined(2, &[0, 1], &with_cores(seed, PATIENT)).first()
}

fn open_slot(source: &Node, target: &Node) {
    target.must(&format!("CLUSTER SETSLOT {SLOT} IMPORTING {}", source.id()));
    source.must(&format!("CLUSTER SETSLOT {SLOT} MIGRATING {}", target.id()));
}

fn migrate(source: &Node, target: &Node, key: &str) {
    write(source, &format!("MIGRATE {} {PORT} {key} 0 10000", target.host.ip()));
    write(target, "SET foo 1");
}

fn hand_slot_over(source: &Node, target: &Node) {
    let order = format!("CLUSTER SETSLOT {SLOT} NODE {}", target.id());
    target.must(&order);
    source.must(&order);
}

#[test]
fn a_replica_routes_scripts_by_their_own_flags() {
    simulate(3, |seed| {
        let [primary, replica] = Cluster::joined(1, &[0], &with_cores(seed, PATIENT)).first();
        write(&primary, LIBRARY);
        let moved = &*redirection("MOVED", &primary);
        let (mut plain, mut reader) = (replica.client(), client_after(&replica, &["READONLY"]));
        for call in calls(&replica, WRITING_SCRIPT, "write") {
            plain.check(&[(&call, moved)]);
            reader.check(&[(&call, moved), ("MULTI", "+OK"), (&call, moved), ("DISCARD", "+OK")]);
        }
        for call in calls(&replica, READING_SCRIPT, "read") {
            plain.check(&[(&call, moved)]);
            reader.check(&[(&call, ":0"), ("MULTI", "+OK"), (&call, "+QUEUED"), ("EXEC", "[:0]")]);
        }
        // Without a shebang, only the run shows what a script does.
        reader.check(&[("EVAL \"return redis.call('EXISTS', KEYS[1])\" 1 b", ":0")]);
        plain.check(&[("MULTI", "+OK"), ("SPUBLISH b m", "+QUEUED"), ("PING", "+QUEUED"), ("EXEC", "[:0, +PONG]")]);

        let mut queued = client_after(&primary, &["READONLY", "MULTI"]);
        queued.check(&[("FCALL write 1 b", "+QUEUED")]);
        replica.take_over();
        wait_until("the primary follows", || primary.info("master_link_status") == "up");
        queued.check(&[("EXEC", &redirection("MOVED", &replica))]);
    });
}

#[test]
fn a_replica_outside_of_a_cluster_redirects_scripts_that_write() {
    simulate(3, |seed| {
        let [primary, replica] = standalone_pair(seed);
        write(&primary, LIBRARY);
        let redirect = &*format!("-REDIRECT {}", primary.address());
        let refused = "-READONLY You can't write against a read only replica.";
        let (mut plain, mut reader) = (replica.client(), client_after(&replica, &["CLIENT CAPA redirect", "READONLY"]));
        for call in calls(&replica, WRITING_SCRIPT, "write") {
            plain.check(&[(&call, refused), ("MULTI", "+OK"), (&call, refused), ("DISCARD", "+OK")]);
            reader.check(&[(&call, redirect), ("MULTI", "+OK"), (&call, redirect), ("DISCARD", "+OK")]);
        }
        calls(&replica, READING_SCRIPT, "read").iter().for_each(|call| reader.check(&[(call, ":0")]));
    });
}

#[test]
fn replicas_follow_the_keys_of_a_slot_that_moves() {
    simulate(3, |seed| {
        let [source, target, source_replica, target_replica] = two_shards(seed);
        for command in [LIBRARY, "MSET {b}gone 1 {b}here 2", "XGROUP CREATE {b}stream all $ MKSTREAM"] {
            write(&source, command);
        }
        let mut follower = waiter(&source_replica, &["READONLY"], WAITING_READ);
        open_slot(&source, &target);
        migrate(&source, &target, "{b}gone");
        let (ask, moved) = (&*redirection("ASK", &target), &*redirection("MOVED", &source));
        let mut reader = source_replica.client();
        reader.check(&[
            ("GET {b}gone", moved),
            ("READONLY", "+OK"),
            ("GET {b}here", "'2'"),
            ("GET {b}gone", ask),
            ("FCALL read 1 {b}gone", ask),
            ("MGET {b}gone {b}never", ask),
            ("MGET {b}gone {b}here", TRYAGAIN),
            ("SET {b}gone 3", moved),
            ("FCALL write 1 {b}gone", moved),
        ]);
        assert_eq!(reader.ask_all(&["MULTI", "GET {b}gone", "EXEC"])[2], ask);
        assert_eq!(reader.ask_all(&["MULTI", "GET {b}gone", "GET {b}here", "EXEC"])[3], TRYAGAIN);

        let mut asker = target_replica.client();
        assert_eq!(asker.ask_all(&["ASKING", "GET {b}gone"])[1], moved);
        asker.check(&[("READONLY", "+OK"), ("GET {b}gone", moved)]);
        for (command, reply) in [("GET {b}gone", "'1'"), ("MGET {b}gone {b}here", TRYAGAIN), ("SET {b}gone 3", moved)] {
            assert_eq!(asker.ask_all(&["ASKING", command])[1], reply, "{command}");
        }

        migrate(&source, &target, "{b}stream");
        assert_answered(&mut follower, ask);
        migrate(&source, &target, "{b}here");
        hand_slot_over(&source, &target);
        wait_until("the replica knows the owner", || reader.ask("GET {b}here") == &*redirection("MOVED", &target));
        wait_until("the replica serves the slot", || asker.ask("GET {b}here") == "'2'");
    });
}

#[test]
fn a_failover_redirects_waiting_writers_and_keeps_readers_and_subscribers() {
    simulate(3, |seed| {
        let [old, new, sibling] = Cluster::joined(1, &[0, 0], &with_cores(seed, PATIENT)).first();
        old.must("XGROUP CREATE {b}stream all $ MKSTREAM");
        let mut leaving: Vec<Client> = WAITING_WRITES.map(|command| waiter(&old, &["READONLY"], command)).into();
        leaving.push(waiter(&old, &[], WAITING_READ));
        let mut counters = ["WAIT 3 0", "WAITAOF 0 3 0"].map(|command| waiter(&old, &["SET b 1"], command));
        let mut readers = [&old, &new, &sibling].map(|node| waiter(node, &["READONLY"], WAITING_READ));
        let mut subscribers = [&old, &new, &sibling].map(Node::client);
        subscribers.iter_mut().for_each(|client| client.check(&[("SSUBSCRIBE b", "['ssubscribe', 'b', :1]")]));

        new.take_over();
        leaving.iter_mut().for_each(|client| assert_answered(client, &redirection("MOVED", &new)));
        counters.iter_mut().for_each(assert_dismissed);
        [&old, &sibling].into_iter().for_each(|node| node.wait_for_data_of(&new));
        new.must("XADD {b}stream 1-1 f v");
        readers.iter_mut().for_each(|client| assert_answered(client, ENTRY));
        new.must("SPUBLISH b m");
        subscribers.iter_mut().for_each(|client| assert_eq!(client.receive().unwrap(), "['smessage', 'b', 'm']"));
    });
}

#[test]
fn a_message_reaches_other_nodes_while_its_node_loads() {
    simulate(2, |seed| {
        let [loading, other, ..] = two_shards(seed);
        (0..50).for_each(|number| write(&loading, &format!("SET {{b}}{number} 1")));
        let mut subscriber = other.client();
        subscriber.check(&[("SUBSCRIBE news", "['subscribe', 'news', :1]")]);
        loading.must("CONFIG SET key-load-delay 100000");
        let mut loader = loading.client();
        loader.send(&["DEBUG RELOAD"]).unwrap();
        wait_until("the node loads", || loading.info("loading") == "1");
        loading.must("PUBLISH news first");
        assert_eq!(loading.info("loading"), "1");
        wait_until("the node has loaded", || loading.info("loading") == "0");
        loading.must("PUBLISH news second");
        assert_eq!(subscriber.receive().unwrap(), "['message', 'news', 'first']");
    });
}

#[test]
fn a_writer_that_waits_on_an_importing_node_leaves_when_that_becomes_a_replica() {
    simulate(3, |seed| {
        let [source, target, _, target_replica] = two_shards(seed);
        open_slot(&source, &target);
        let mut writer = waiter(&target, &["ASKING"], WAITING_WRITES[0]);
        target_replica.take_over();
        assert_answered(&mut writer, &redirection("MOVED", &source));
    });
}

#[test]
fn outside_of_a_cluster_waiters_are_redirected_when_the_new_primary_is_ready() {
    simulate(6, |seed| {
        let [old, new] = standalone_pair(seed);
        write(&old, "XGROUP CREATE {b}stream all $ MKSTREAM");
        let (follows, reads) = (["CLIENT CAPA redirect"], ["CLIENT CAPA redirect", "READONLY"]);
        let mut leaving: Vec<Client> = WAITING_WRITES.map(|command| waiter(&old, &reads, command)).into();
        leaving.push(waiter(&old, &follows, WAITING_READ));
        leaving.push(waiter(&old, &follows, "BLPOP a b c d 0"));
        let mut dismissed = [WAITING_WRITES[0], WAITING_READ, "WAIT 2 0"].map(|command| waiter(&old, &[], command));
        let mut reader = waiter(&old, &reads, WAITING_READ);

        if seed < 3 {
            new.process().pause();
            old.must("SET b 1");
            old.must(&format!("FAILOVER TO {} {PORT} TIMEOUT 100 FORCE", new.host.ip()));
            wait_until("the node hands over", || old.info("master_failover_state") == "failover-in-progress");
            sleep_ms(500);
            assert_eq!(old.info("blocked_clients"), (leaving.len() + dismissed.len() + 1).to_string());
            new.process().resume();
        } else {
            new.must("REPLICAOF NO ONE");
            old.must(&format!("REPLICAOF {} {PORT}", new.host.ip()));
        }
        leaving.iter_mut().for_each(|client| assert_answered(client, &format!("-REDIRECT {}", new.address())));
        dismissed.iter_mut().for_each(assert_dismissed);
        new.must("XADD {b}stream 1-1 f v");
        assert_answered(&mut reader, ENTRY);
    });
}

#[test]
fn every_node_confirms_sunsubscribe() {
    simulate(3, |seed| {
        let [source, target, source_replica, _] = two_shards(seed);
        let mut subscribers = [&source, &source_replica].map(Node::client);
        subscribers.iter_mut().for_each(|client| client.check(&[("SSUBSCRIBE b", "['ssubscribe', 'b', :1]")]));
        open_slot(&source, &target);
        hand_slot_over(&source, &target);
        let confirmed = "['sunsubscribe', 'b', :0]";
        for client in &mut subscribers {
            assert_eq!(client.receive().unwrap(), confirmed);
            client.check(&[("SUNSUBSCRIBE b", confirmed), ("SSUBSCRIBE b", &redirection("MOVED", &target))]);
            assert_eq!(client.ask_all(&["MULTI", "SUNSUBSCRIBE b", "EXEC"])[2], &*format!("[{confirmed}]"));
            client.check(&[("SUNSUBSCRIBE b foo", confirmed)]);
            assert_eq!(client.receive().unwrap(), "['sunsubscribe', 'foo', :0]");
        }
    });
}

#[test]
fn slot_stats_count_requests_on_whichever_core_they_run() {
    simulate(3, |seed| {
        let [node] = Cluster::joined(1, &[], &with_cores(seed, "--cluster-slot-stats-enabled yes")).first();
        let received_bytes = |command: &str| {
            // Connections go to the cores in turn.
            let mut clients = [(); 4].map(|()| node.client());
            node.must("CONFIG RESETSTAT");
            clients.iter_mut().for_each(|client| assert!(!client.ask(command).is_error(), "{command}"));
            let stats = node.must("CLUSTER SLOT-STATS ORDERBY network-bytes-in LIMIT 1");
            let [slot, figures] = stats.items()[0].items() else { panic!("{stats}") };
            (slot.integer(), figures.field("network-bytes-in").unwrap().integer() / 4)
        };
        node.must(
            "FUNCTION LOAD \"#!lua name=l\nredis.register_function('f', function() redis.call('INCR', 'b') end)\"",
        );
        for (command, bytes) in [("FCALL f 0", 29), ("EVAL \"redis.call('INCR', 'b')\" 0", 51), ("SPUBLISH b m", 32)] {
            assert_eq!(received_bytes(command), (i64::from(SLOT), bytes), "{command}");
        }
        assert_eq!(received_bytes("EVAL \"redis.call('INCR', 'b') redis.call('INCR', 'a')\" 0").1, 0);
    });
}
