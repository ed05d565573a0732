//! Cores without clients and slots take no part in requests, and no client can tell.

mod sweep;

use std::time::Duration;

use slotcore::runtime::process::allocator::measure;

use super::memory::peak::allocations_in;
use super::scaling::set_active;
use super::script::TestNode;

fn load(name: &str, result: u32) -> String {
    format!(
        "FUNCTION LOAD REPLACE \"#!lua name={name}\\nredis.register_function('{name}', function() return {result} end)\""
    )
}

#[test]
fn a_core_that_becomes_active_has_the_scripts_functions_users_and_settings_of_the_node() {
    // Core 1 is the standby core, core 2 has worked before, and core 3 has not.
    let mut node = TestNode::new(4, "active-cores 3");
    let admin = node.client(0);
    node.expect(
        admin,
        &format!("ACL SETUSER old on nopass\n{}\n{}", load("gone", 1), load("f", 1)),
        &["+OK", "'gone'", "'f'"],
    );
    let flushed = node.call(admin, "SCRIPT LOAD return(1)").text();
    (0..20).for_each(|key| node.expect(admin, &format!("FCALL f 1 {key}\nEVALSHA {flushed} 1 {key}"), &[":1"; 2]));
    set_active(&mut node, admin, 1);

    node.expect(admin, &format!("SCRIPT FLUSH\nFUNCTION DELETE gone\n{}", load("f", 2)), &["+OK", "+OK", "'f'"]);
    node.expect(admin, "ACL DELUSER old\nACL SETUSER new on nopass ~* +@all -get", &[":1", "+OK"]);
    node.expect(admin, "CONFIG SET set-max-intset-entries 0 set-max-listpack-entries 0", &["+OK"]);
    let loaded = node.call(admin, "SCRIPT LOAD return(3)").text();
    let own_digest = "return(redis.sha1hex(ARGV[1]))";
    let evaluated = node.call(admin, &format!("EVAL {own_digest} 0 {own_digest}")).text();
    set_active(&mut node, admin, 4);

    for core in 1..4 {
        let client = node.client(core);
        let key = node.key(core, "key");
        node.expect(client, &format!("AUTH new any\nFCALL f 1 {key}\nEVALSHA {loaded} 1 {key}"), &["+OK", ":2", ":3"]);
        node.expect(client, &format!("SADD {key} 1\nOBJECT ENCODING {key}"), &[":1", "'hashtable'"]);
        assert_eq!(node.call(client, &format!("EVALSHA {evaluated} 1 {key} {own_digest}")).text(), evaluated);
        for start in ["GET", "AUTH old", "FCALL gone 1", &format!("EVALSHA {flushed} 1")] {
            assert!(node.call(client, &format!("{start} {key}")).is_error(), "{start} on core {core}");
        }
    }
}

#[test]
fn a_pause_ends_at_the_same_time_on_cores_that_have_slept_through_its_beginning() {
    let mut node = TestNode::new(3, "active-cores 1");
    let admin = node.client(0);
    node.expect(admin, "CLIENT PAUSE 5000 WRITE", &["+OK"]);
    node.jump(Duration::from_secs(4));
    let writers = [1, 2].map(|core| node.client(core));
    writers.iter().for_each(|writer| node.send(*writer, "SET key 1"));
    node.advance(Duration::from_millis(800));
    assert!(writers.iter().all(|writer| node.frames(*writer).is_empty()));
    node.advance(Duration::from_millis(400));
    assert!(writers.iter().all(|writer| node.frames(*writer) == ["+OK"]));
}

#[test]
fn what_a_core_has_counted_and_logged_is_shown_once_whether_it_rests_or_not() {
    let mut node = TestNode::new(3, "slowlog-log-slower-than 0");
    let [admin, client] = [0, 2].map(|core| node.client(core));
    let key = node.key(2, "key");
    node.expect(client, &format!("INCR {key}\nGET {key}\nQUIT"), &[":1", "'1'", "+OK"]);
    for count in [1, 3, 2] {
        set_active(&mut node, admin, count);
        let info = node.call(admin, "INFO all").text();
        for line in ["cmdstat_incr:calls=1,", "keyspace_hits:1\r", "rdb_changes_since_last_save:1\r", "usec_incr:"] {
            assert!(info.contains(line), "{line} with {count} cores");
        }
        assert!(node.call(admin, "LATENCY HISTOGRAM incr").to_string().contains("'calls', :1,"));
        assert_eq!(node.call(admin, "SLOWLOG GET -1").to_string().matches("'INCR'").count(), 1);
    }
    node.expect(admin, "SLOWLOG RESET\nCONFIG RESETSTAT", &["+OK"; 2]);
    for count in [2, 3] {
        set_active(&mut node, admin, count);
        assert!(!node.call(admin, "INFO all").text().contains("cmdstat_incr"));
        assert!(!node.call(admin, "SLOWLOG GET -1").to_string().contains("'INCR'"));
    }
}

#[test]
fn histograms_of_a_resting_core_do_not_come_back_with_latency_tracking() {
    let mut node = TestNode::new(3, "");
    let admin = node.client(0);
    let key = node.key(2, "key");
    node.expect(admin, &format!("INCR {key}"), &[":1"]);
    set_active(&mut node, admin, 1);
    node.expect(admin, "CONFIG SET latency-tracking no\nCONFIG SET latency-tracking yes", &["+OK"; 2]);
    assert!(!node.call(admin, "INFO latencystats").text().contains("usec_incr:"));
    set_active(&mut node, admin, 3);
    assert!(!node.call(admin, "INFO latencystats").text().contains("usec_incr:"));
}

#[test]
fn cores_that_become_active_share_the_compiled_users() {
    const PATTERN_BYTES: usize = 50_000;
    let mut node = TestNode::new(4, "active-cores 1");
    let admin = node.client(0);
    for number in 0..100 {
        node.expect(admin, &format!("ACL SETUSER user{number} ~{}", "x".repeat(PATTERN_BYTES)), &["+OK"]);
    }
    set_active(&mut node, admin, 2);
    let before_bytes = node.allocated_bytes();
    set_active(&mut node, admin, 4);
    let each_bytes = (node.allocated_bytes() - before_bytes) / 100;
    assert!(each_bytes < PATTERN_BYTES as i64, "{each_bytes}");
}

#[test]
fn a_resting_core_has_no_queues_to_the_other_resting_cores() {
    let [among_few_bytes, among_many_bytes] = [16, 64].map(|cores_count| {
        let (mut node, shared_bytes) = measure(|| TestNode::new(cores_count, "active-cores 1"));
        node.advance(Duration::from_secs(5));
        (shared_bytes + node.allocated_bytes()) / cores_count as i64
    });
    assert!(among_many_bytes < among_few_bytes + (24 << 10), "{among_many_bytes} for {among_few_bytes}");
}

#[test]
fn resting_cores_share_the_tables_of_slots_also_after_these_have_changed() {
    let [few_bytes, many_bytes] = [4, 24].map(|cores_count| {
        let mut node = TestNode::new(cores_count, "cluster-enabled yes\nactive-cores 1");
        let admin = node.client(0);
        set_active(&mut node, admin, 2);
        node.expect(admin, "CLUSTER DELSLOTS 1\nCLUSTER ADDSLOTS 1", &["+OK"; 2]);
        node.advance(Duration::from_secs(5));
        node.allocated_bytes()
    });
    let each_bytes = (many_bytes - few_bytes) / 20;
    assert!(each_bytes < 32 << 10, "{each_bytes}");
}

/// The blocks that a node allocates while it goes from one active core to four, after it has got `line` for each number.
fn blocks_for_more_cores(first_line: &str, count: usize, line: impl Fn(usize) -> String) -> u64 {
    let mut node =
        TestNode::new(4, "active-cores 1\ncluster-enabled no\nreplica-read-only no\nenable-debug-command yes");
    let admin = node.client(0);
    assert!(!node.call(admin, first_line).is_error());
    (0..count).for_each(|number| assert!(!node.call(admin, &line(number)).is_error(), "{}", line(number)));
    // The standby core catches up.
    node.advance(Duration::from_millis(300));
    // A replica's search for expired keys allocates too.
    node.expect(admin, "DEBUG SET-ACTIVE-EXPIRE 0", &["+OK"]);
    allocations_in(|| set_active(&mut node, admin, 4))
}

fn assert_more_cores_cost_nothing_for_each(first_line: &str, line: impl Fn(usize) -> String) {
    let [few, many] = [20, 1020].map(|count| blocks_for_more_cores(first_line, count, &line));
    assert!(many < few + 100, "{many} blocks for {few}");
}

#[test]
fn cores_that_become_active_copy_no_script_and_no_library() {
    assert_more_cores_cost_nothing_for_each("PING", |number| format!("EVAL return({number}) 0"));
    assert_more_cores_cost_nothing_for_each("PING", |number| load(&format!("f{number}"), 1));
}

#[test]
fn watches_and_the_own_expiries_of_a_replica_move_with_their_slots_as_a_whole() {
    assert_more_cores_cost_nothing_for_each("PING", |number| format!("WATCH {{{}}}{number}", number % 10));
    let set = |number| format!("SET {{{}}}{number} 1 EX 1000", number % 10);
    assert_more_cores_cost_nothing_for_each("REPLICAOF 127.0.0.1 1", set);
}

#[test]
fn a_replica_removes_its_own_expired_keys_after_they_have_moved_and_a_primary_forgets_them() {
    let mut node = TestNode::new(4, "active-cores 1\ncluster-enabled no\nreplica-read-only no");
    let admin = node.client(0);
    let is_tracking = |node: &mut TestNode, count: usize| {
        node.advance(Duration::from_secs(3));
        node.call(admin, "INFO stats").text().contains(&format!("slave_expires_tracked_keys:{count}\r"))
    };
    node.expect(admin, "REPLICAOF 127.0.0.1 1", &["+OK"]);
    for number in 0..600 {
        node.expect(admin, &format!("SET {{{}}}{number} 1 EX {}", number % 5, [2, 1000][number % 2]), &["+OK"]);
    }
    set_active(&mut node, admin, 4);
    assert!(is_tracking(&mut node, 300));
    node.expect(admin, "DBSIZE\nREPLICAOF NO ONE", &[":300", "+OK"]);
    assert!(is_tracking(&mut node, 0));
}

/// The cores that have a timer after the node has run for ten seconds.
fn ticking_cores(node: &mut TestNode) -> Vec<usize> {
    node.advance(Duration::from_secs(10));
    (0..4).filter(|core| node.next_timer_ns(*core).is_some()).collect()
}

#[test]
fn a_resting_core_stops_ticking_and_sleeps_through_the_requests_of_clients_and_monitors() {
    for mode in ["cluster-enabled no", "cluster-enabled no\nappendonly yes", "appendonly yes"] {
        // Core 2 has worked before, and core 3 has not.
        let mut node = TestNode::new(4, &format!("active-cores 3\n{mode}"));
        let admin = node.client(0);
        let key = node.key(2, "key");
        node.expect(admin, &format!("SET {key} 1\nFT.CREATE index SCHEMA text TEXT"), &["+OK"; 2]);
        set_active(&mut node, admin, 1);
        assert_eq!(ticking_cores(&mut node), [0, 1], "{mode}");
        for line in ["INFO everything", "FT.CREATE index SCHEMA text TEXT", &format!("INCR {key}")] {
            node.call(admin, line);
            node.advance(Duration::from_millis(1500));
            assert_eq!([2, 3].map(|core| node.next_timer_ns(core)), [None; 2], "{line} with {mode}");
        }
    }
}

#[test]
fn a_core_that_has_stopped_ticking_takes_settings_and_expires_keys_when_it_becomes_active() {
    let mut node = TestNode::new(4, "active-cores 1");
    let admin = node.client(0);
    assert_eq!(ticking_cores(&mut node), [0, 1]);
    node.expect(admin, "CONFIG SET hz 20", &["+OK"]);
    node.advance(Duration::from_millis(200));
    assert!(node.next_timer_ns(3).is_some());
    assert_eq!(ticking_cores(&mut node), [0, 1]);

    set_active(&mut node, admin, 4);
    let key = node.key(3, "key");
    node.expect(admin, &format!("SET {key} 1 EX 1"), &["+OK"]);
    assert_eq!(ticking_cores(&mut node), [0, 1, 2, 3]);
    assert!(node.call(admin, "INFO stats").text().contains("expired_keys:1\r"));
}

#[test]
fn hot_keys_are_counted_once_on_cores_that_begin_to_work_or_to_rest_during_the_session() {
    let lists = [[1, 1, 1], [4, 1, 4], [4, 2, 1]].map(|counts| {
        let mut node = TestNode::new(4, "active-cores 4");
        let admin = node.client(0);
        let keys = [0, 1, 2, 3].map(|core| node.key(core, "key"));
        set_active(&mut node, admin, 1);
        node.expect(admin, "HOTKEYS START METRICS 1 NET", &["+OK"]);
        for count in counts {
            set_active(&mut node, admin, count);
            keys.iter().for_each(|key| node.expect(admin, &format!("SET {key} 1"), &["+OK"]));
        }
        set_active(&mut node, admin, 1);
        node.expect(admin, "HOTKEYS STOP", &["+OK"]);
        let results = node.call(admin, "HOTKEYS GET").to_string();
        node.expect(admin, "HOTKEYS RESET", &["+OK"]);
        set_active(&mut node, admin, 4);
        node.expect(admin, "HOTKEYS GET", &["nil"]);
        assert!(keys.iter().all(|key| results.contains(key)), "{results}");
        results.split_once("by-net-bytes").unwrap().1.to_owned()
    });
    assert!(lists.iter().all(|list| *list == lists[0]), "{lists:?}");
}

#[test]
fn the_code_of_a_script_exists_once() {
    const CODE_BYTES: usize = 10_000;
    let mut node = TestNode::new(8, "");
    let client = node.client(3);
    let mut load_some = |numbers: std::ops::Range<usize>| {
        for number in numbers {
            assert!(
                !node.call(client, &format!("SCRIPT LOAD return({number})--{}", "x".repeat(CODE_BYTES))).is_error()
            );
        }
        node.advance(Duration::from_secs(3));
        node.allocated_bytes()
    };
    let before_bytes = load_some(0..1);
    let each_bytes = (load_some(1..51) - before_bytes) / 50;
    assert!(each_bytes < 2 * CODE_BYTES as i64, "{each_bytes}");
}

#[test]
fn the_standby_core_takes_no_client_in_the_middle_of_a_transaction_that_has_not_called_it() {
    let mut node = TestNode::new(2, "active-cores 1");
    let reader = node.client(0);
    node.expect(reader, "MULTI\nDBSIZE\nSLOWLOG LEN\nDBSIZE", &["+OK", "+QUEUED", "+QUEUED", "+QUEUED"]);
    node.send(reader, "EXEC");
    (0..5).for_each(|_| _ = node.step(0));
    node.hold(0);
    let writer = node.arrive(None);
    node.send(writer, "PING\nSET key 1");
    node.advance(Duration::from_millis(300));
    assert_eq!(node.frames(writer), [""; 0]);
    node.release(0);
    assert_eq!(node.reply(reader).to_string(), "[:0, :0, :0]");
    node.expect(writer, "", &["+PONG", "+OK"]);
}
