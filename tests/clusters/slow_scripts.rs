//! A script that is suspended after its first write stays one unit, whatever happens meanwhile.

use std::time::Duration;

use crate::cluster::script::{sleep_ms, with_cores};
use crate::cluster::{Client, Cluster, Node, PORT, wait_until};
use crate::linux;
use crate::random::Random;
use crate::run::simulate;

const OPTIONS: &str = "--busy-reply-threshold 5 --appendonly yes --appendfsync always --active-cores all";
const STANDALONE: &str = "--dir /data --bind 0.0.0.0 --protected-mode no --enable-debug-command yes \
    --repl-diskless-sync-delay 0";
/// `os.clock` lets other threads run.
pub const SPIN: &str = "local function now() local t = redis.call('TIME') return t[1] * 1000 + t[2] / 1000 end \
    redis.log(redis.LOG_WARNING, 'busy') local last = now() + ARGV[1] while now() < last do os.clock() end";
const WHOLE: &str = "['1', '1']";
const ABSENT: &str = "[nil, nil]";
const ENDLESS_MS: u64 = 3_600_000;
/// The slot of these keys is not on core 0 if there are others.
const READ: &str = "MGET {b2}1 {b2}2";

/// Sends a script that writes at its beginning and at its end. For every other seed it needs all keys.
fn begin_script(node: &Node, seed: u64, duration_ms: u64) -> Client {
    linux::preempt_busy_threads();
    linux::set_reading_time(Duration::from_micros(5));
    let (mut runner, all_keys) = (node.client(), ["", "redis.call('DBSIZE')"][seed as usize % 2]);
    let code = format!("redis.call('INCR', KEYS[1]) {all_keys} {SPIN} return redis.call('INCR', KEYS[2])");
    runner.send(&[format!("EVAL \"{code}\" 2 {{b2}}1 {{b2}}2 {duration_ms}")]).unwrap();
    runner
}

/// Sends a transaction with the same two writes. Between them is a script that only takes time.
fn begin_transaction(node: &Node, seed: u64, duration_ms: u64) -> Client {
    linux::preempt_busy_threads();
    linux::set_reading_time(Duration::from_micros(5));
    let (mut runner, all_keys) = (node.client(), ["", "redis.call('DBSIZE')"][seed as usize % 2]);
    let script = format!("EVAL \"{all_keys} {SPIN}\" 1 {{b2}}1 {duration_ms}");
    runner.check(&[("MULTI", "+OK"), ("INCR {b2}1", "+QUEUED"), (&script, "+QUEUED"), ("INCR {b2}2", "+QUEUED")]);
    runner.send(&["EXEC".to_owned()]).unwrap();
    runner
}

/// Begins a script on another core than core 0. Returns its client and one of another core, while the script is not suspended yet.
fn before_first_busy(node: &Node) -> [Client; 2] {
    node.must("CONFIG SET busy-reply-threshold 100");
    let (clients, runner) = ([(); 4].map(|()| node.client()), begin_script(node, 0, 400));
    sleep_ms(10);
    let answering = clients.into_iter().find_map(|mut client| {
        client.set_timeout(Duration::from_millis(10)).unwrap();
        client.try_ask("PING").is_ok().then_some(client)
    });
    let (other, log) = (answering.expect("another core answers"), node.process().output());
    assert!(log.contains("# busy") && !log.contains("Slow script"));
    other.set_timeout(Duration::from_secs(30)).unwrap();
    [runner, other]
}

fn wait_until_busy(node: &Node) {
    wait_until("the script is suspended", || node.refuses("GET other", "BUSY"));
}

fn pair(seed: u64) -> [Node; 2] {
    let nodes = [0, 1].map(|index| Node::new(index, &with_cores(seed, &format!("{STANDALONE} {OPTIONS}"))));
    nodes.iter().for_each(Node::start);
    nodes.iter().for_each(Node::wait_until_up);
    nodes
}

fn follow(replica: &Node, primary: &Node) {
    replica.must(&format!("REPLICAOF {} {PORT}", primary.host.ip()));
}

#[test]
fn a_transaction_that_has_written_goes_on_when_its_replica_is_gone() {
    simulate(3, |seed| {
        let [primary, replica] = pair(seed);
        follow(&replica, &primary);
        replica.wait_for_data_of(&primary);
        primary.must("CONFIG SET min-replicas-to-write 1");
        wait_until("the replica counts", || primary.ask("SET {b2}0 0") == "+OK");
        linux::preempt_busy_threads();
        linux::set_reading_time(Duration::from_micros(5));
        let (mut runner, script) = (primary.client(), format!("{SPIN} return redis.call('INCR', KEYS[1])"));
        let script = format!("EVAL \"{script}\" 1 {{b2}}2 300");
        runner.check(&[("MULTI", "+OK"), ("INCR {b2}1", "+QUEUED"), (&script, "+QUEUED")]);
        runner.send(&["EXEC"]).unwrap();
        wait_until_busy(&primary);
        replica.kill();
        assert_eq!(runner.receive().unwrap(), "[:1, :1]");
        assert!(primary.refuses("SET {b2}0 1", "NOREPLICAS"));
    });
}

#[test]
fn only_shutdown_nosave_ends_it_and_keeps_none_of_it() {
    simulate(12, |seed| {
        let [primary, replica] = pair(seed);
        follow(&replica, &primary);
        primary.must("SET other kept");
        replica.wait_for_data_of(&primary);
        let _runner = begin_script(&primary, seed, ENDLESS_MS);
        wait_until_busy(&primary);
        assert!(primary.refuses("SCRIPT KILL", "UNKILLABLE") && primary.refuses(READ, "BUSY"));
        assert!(primary.try_ask("SHUTDOWN NOSAVE NOW").is_err());
        primary.wait_until_stopped();
        assert_eq!(replica.ask(READ), ABSENT);
        primary.restart();
        primary.client().check(&[(READ, ABSENT), ("GET other", "'kept'")]);
    });
}

#[test]
fn its_transaction_is_stored_whole_after_a_kill_and_not_at_all_after_a_crash() {
    simulate(12, |seed| {
        let ([primary, replica], is_killed) = (pair(seed), seed / 6 % 2 == 0);
        follow(&replica, &primary);
        primary.must("SET other kept");
        replica.wait_for_data_of(&primary);
        let mut runner = begin_transaction(&primary, seed, ENDLESS_MS);
        wait_until_busy(&primary);
        sleep_ms(10);
        assert_eq!(replica.ask(READ), ABSENT);
        if is_killed {
            primary.must("SCRIPT KILL");
            assert!(runner.receive().unwrap().to_string().ends_with(":1]"));
            assert_eq!(runner.ask("WAIT 1 0"), ":1");
            assert_eq!(replica.ask(READ), WHOLE);
        }
        primary.lose_power();
        primary.restart();
        assert_eq!(primary.ask(READ), if is_killed { WHOLE } else { ABSENT });
    });
}

#[test]
fn a_failover_waits_for_its_transaction() {
    simulate(6, |seed| {
        let cluster = Cluster::joined(1, &[0], &with_cores(seed, &format!("{OPTIONS} --appendonly no")));
        let [primary, replica] = cluster.first();
        replica.wait_for_data_of(&primary);
        let mut runner = begin_transaction(&primary, seed, 150);
        wait_until_busy(&primary);
        replica.must("CLUSTER FAILOVER");
        assert_eq!(runner.receive().unwrap(), "[:1, nil, :1]");
        wait_until("the replica takes over", || replica.is_primary());
        assert_eq!(replica.ask(READ), WHOLE);
    });
}

#[test]
fn snapshots_replicas_and_readers_get_all_of_it_or_nothing() {
    simulate(36, |seed| {
        let ([primary, replica], mut random) = (pair(seed), Random::new(seed));
        let mut other = primary.client();
        follow(&replica, &primary);
        if random.chance(50) {
            replica.wait_for_data_of(&primary);
        }
        let mut runner = begin_script(&primary, seed, 15);
        sleep_ms(random.below(7));
        let request = random.pick(&["BGREWRITEAOF", "BGSAVE", "DBSIZE", "DEBUG RELOAD", "CONFIG SET active-cores 1"]);
        assert!(other.ask(request) != ":1", "{request}");
        let reply = runner.receive().unwrap().to_string();
        assert!(reply == ":1" || reply.starts_with("-LOADING"), "{reply}");
        wait_until("no rewrite runs", || primary.info("aof_rewrite_in_progress") == "0");
        replica.wait_for_data_of(&primary);
        primary.lose_power();
        primary.restart();
        assert_eq!(primary.ask(READ), if reply == ":1" { WHOLE } else { ABSENT });
    });
}

#[test]
fn a_failover_waits_for_it_and_a_takeover_ends_it() {
    simulate(24, |seed| {
        let files = ["yes", "no"][seed as usize / 12 % 2];
        let cluster = Cluster::joined(1, &[0], &with_cores(seed, &format!("{OPTIONS} --appendonly {files}")));
        let ([primary, replica], is_forced) = (cluster.first(), seed / 6 % 2 == 1);
        replica.wait_for_data_of(&primary);
        let mut runner = begin_script(&primary, seed, if is_forced { ENDLESS_MS } else { 150 });
        wait_until_busy(&primary);
        replica.must(if is_forced { "CLUSTER FAILOVER TAKEOVER" } else { "CLUSTER FAILOVER" });
        assert_eq!(runner.receive().unwrap() == ":1", !is_forced);
        wait_until("the replica takes over", || replica.is_primary() && !primary.is_primary());
        assert_eq!(replica.ask(READ), if is_forced { ABSENT } else { WHOLE });
        primary.wait_for_data_of(&replica);
    });
}

#[test]
fn a_migration_moves_each_of_its_writes_once() {
    simulate(18, |seed| {
        let cluster = Cluster::joined(2, &[], &with_cores(seed, &format!("{OPTIONS} --appendonly no")));
        let [target, source] = cluster.first();
        let (mut other, order) =
            (source.client(), format!("CLUSTER MIGRATESLOTS SLOTSRANGE 15193 15193 NODE {}", target.id()));
        let mut runner = begin_script(&source, seed, 20);
        sleep_ms(seed / 6 % 3 * 2);
        wait_until("the migration begins", || other.ask(&order) == "+OK");
        assert_eq!(runner.receive().unwrap(), ":1");
        wait_until("the slot has moved", || !target.refuses(READ, "MOVED"));
        assert_eq!(target.ask(READ), WHOLE);
    });
}

#[test]
fn orders_that_race_with_it_do_not_end_it_halfway() {
    simulate(18, |seed| {
        let cluster = Cluster::joined(2, &[], &format!("{OPTIONS} --cores 2 --appendonly no"));
        let [other, node] = cluster.first();
        let orders = ["DELSLOTS 16000".to_owned(), "RESET".to_owned(), format!("SETSLOT 15193 NODE {}", other.id())];
        let [mut runner, mut admin] = before_first_busy(&node);
        let reply = admin.ask(&format!("CLUSTER {}", orders[seed as usize % 3])).to_string();
        assert!(!reply.starts_with("-BUSY"), "the order has come too late");
        assert_eq!(runner.receive().unwrap(), ":1");
    });
}

#[test]
fn a_forced_failover_leaves_no_half_on_the_new_primary() {
    simulate(6, |seed| {
        let [primary, replica] = pair(1 + seed % 2);
        follow(&replica, &primary);
        wait_until("the replica follows", || primary.info("slave0").contains("state=online"));
        let [mut runner, mut admin] = before_first_busy(&primary);
        let failover = format!("FAILOVER TO {} {PORT} TIMEOUT 10 FORCE", replica.host.ip());
        // As in Redis, the command does not run while the script does.
        assert!(admin.ask(&failover).to_string().starts_with("-BUSY "));
        assert_eq!(runner.receive().unwrap(), ":1");
        assert_eq!(admin.ask(&failover), "+OK");
        wait_until("the replica takes over", || replica.info("role") == "master");
        assert_eq!(replica.ask(READ), WHOLE);
    });
}

#[test]
fn a_replica_gets_its_messages_after_its_writes() {
    simulate(3, |seed| {
        let [primary, replica] = pair(seed);
        follow(&replica, &primary);
        wait_until("the replica follows", || replica.info("master_link_status") == "up");
        let (mut runner, mut subscriber) = (primary.client(), replica.client());
        subscriber.ask("SUBSCRIBE news");
        linux::preempt_busy_threads();
        runner
            .send(&[format!("EVAL \"redis.call('INCR', 'a') redis.call('PUBLISH', 'news', 1) {SPIN}\" 0 40")])
            .unwrap();
        subscriber.receive().unwrap();
        sleep_ms(5);
        assert_eq!(replica.ask("GET a"), "'1'");
    });
}

#[test]
fn shutdown_nosave_does_not_wait_for_a_snapshot_that_waits_for_it() {
    simulate(18, |seed| {
        let ([primary, replica], case) = (pair(seed), seed / 6 % 3);
        let mut saver = primary.client();
        primary.must("CONFIG SET save \"3600 1\" shutdown-timeout 1");
        primary.must("SET other kept");
        if case == 0 {
            follow(&replica, &primary);
            replica.wait_for_data_of(&primary);
        } else {
            primary.must("CONFIG SET rdb-key-save-delay 10000");
            primary.must("DEBUG POPULATE 200");
            primary.must(if case == 1 { "BGSAVE" } else { "BGREWRITEAOF" });
        }
        if case == 2 {
            saver.send(&["SAVE".to_owned()]).unwrap();
            sleep_ms(5);
        }
        let _runner = begin_script(&primary, seed, ENDLESS_MS);
        wait_until_busy(&primary);
        if case != 2 {
            primary.process().terminate();
            primary.wait_for_log("Received SIGTERM");
        }
        assert!(primary.is_running());
        assert!(primary.try_ask("SHUTDOWN NOSAVE").is_err());
        primary.wait_until_stopped();
        primary.restart();
        primary.client().check(&[(READ, ABSENT), ("GET other", "'kept'")]);
    });
}
