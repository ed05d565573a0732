//! `import --follow`.

use std::fs::File;
use std::process::{Child, Command};
use std::slice::from_ref;
use std::time::Instant;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::*;
use crate::admin::{Ended, program};
use crate::support::check;

/// A running import, with its output in a file.
pub struct Follower {
    child: Child,
    folder: Folder,
}

impl Follower {
    fn start(target: &Server, source: &Server) -> Follower {
        Follower::start_from(target, &source.address())
    }

    pub fn start_from(target: &Server, source: &str) -> Follower {
        Follower::start_with("--default-signal=HUP,QUIT", target, source, &[])
    }

    /// `signals` is an option of `env`.
    fn start_with(signals: &str, target: &Server, source: &str, options: &[&str]) -> Follower {
        let folder = Folder::new();
        let log = File::create(folder.path("log")).expect("a file");
        let mut command = Command::new("env");
        command.args([signals, &program()]);
        command.args(["cluster", "import", &target.address(), "--cluster-from", source, "--follow"]);
        command.args(options).env_remove("REDISCLI_AUTH").stdout(log.try_clone().expect("a second handle")).stderr(log);
        Follower { child: command.spawn().expect("the program starts"), folder }
    }

    pub fn in_step(target: &Server, source: &Server) -> Follower {
        let follower = Follower::start(target, source);
        follower.wait_for("The lag is zero");
        follower
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.path("log")).expect("the output")
    }

    pub fn wait_for(&self, text: &str) {
        holds_within(LIMIT, || [text, "error: "].iter().any(|text| self.log().contains(text)));
        assert!(self.log().contains(text), "no '{text}' in: {}", self.log());
    }

    fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.child.id().cast_signed()), signal).expect("the import runs");
    }

    pub fn ended(mut self) -> Ended {
        let has_ended = holds_within(LIMIT, || self.child.try_wait().expect("a status").is_some());
        assert!(has_ended, "the import runs on: {}", self.log());
        Ended { code: self.child.wait().expect("a status").code().unwrap_or(-1), out: self.log(), err: String::new() }
    }

    pub fn finish(self) {
        self.signal(Signal::SIGINT);
        self.ended().must(0, &["[OK] The count is verified"]);
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn the_import_is_no_replica_of_slotcore_and_warns_where_it_counts_as_one() {
    const WARNING: &str = "counts this tool as a replica for min-replicas-to-write";
    let target = standalone(Kind::Slotcore, &[]);
    let redis = standalone(Kind::Redis, &["--min-replicas-to-write", "1"]);
    Follower::start(&target, &redis).wait_for(WARNING);

    let target = standalone(Kind::Slotcore, &[]);
    let mut source = standalone(Kind::Slotcore, &["--shutdown-timeout", "3600"]);
    let client = &mut source.connect();
    check(client, &[("SET key 1", "+OK"), ("CONFIG SET min-replicas-to-write 1", "+OK")]);
    let follower = Follower::in_step(&target, &source);
    let is_ignored = |client: &mut crate::support::Client| {
        assert_eq!(client.info_number("connected_slaves"), 1);
        assert_eq!(client.info_number("min_slaves_good_slaves"), 0);
        check(
            client,
            &[
                ("SET key 2", "-NOREPLICAS Not enough good replicas to write."),
                ("WAIT 1 1", ":0"),
                ("FAILOVER", "-ERR FAILOVER requires connected replicas."),
            ],
        );
    };
    is_ignored(client);
    // A link that continues has the offset that it asks for, whatever it acknowledges.
    client.must("CLIENT KILL TYPE replica");
    follower.wait_for("without a new copy");
    is_ignored(client);
    assert!(!follower.log().contains(WARNING), "{}", follower.log());

    check(client, &[("CONFIG SET min-replicas-to-write 0", "+OK"), ("SET key 3", "+OK")]);
    client.send(b"SHUTDOWN\r\n");
    assert!(source.wait_for_exit().success());
    assert!(!source.log().contains("Waiting for replicas"), "{}", source.log());
}

#[test]
fn the_writes_of_a_standalone_server_reach_a_cluster() {
    let target = three_shards(Kind::Slotcore, 0, &[]);
    for kind in [Kind::Redis, Kind::Slotcore] {
        target.iter().for_each(|node| drop(node.connect().must("FLUSHALL")));
        let source = standalone(kind, &[]);
        fill(from_ref(&source), 20);
        let follower = Follower::in_step(&target[0], &source);
        let mut client = source.connect();
        let mut run = |lines: &str| {
            let replies = client.pipeline(&lines.split(", ").collect::<Vec<_>>());
            assert!(!replies.iter().any(|reply| reply.value.is_error()), "{replies:?}");
        };
        run("MSET a 1 b 2 c 3, MSETNX d 4 e 5, DEL a text:1 text:2, UNLINK b list:1, PUBLISH channel message");
        run("MULTI, INCR c, RPUSH list:2 x, EXEC, SPOP set:3, SETEX f 5000 v, EXPIRE c 5000, GETEX d EX 5000");
        run("XADD stream:1 * f v, XREADGROUP GROUP group other STREAMS stream:1 >, XGROUP CREATE stream:2 new $");
        run("ZADD {z}1 1 a, ZUNIONSTORE {z}2 1 {z}1, RENAME {z}1 {z}3, FUNCTION DELETE lib");
        assert_eq!(client.must("WAIT 1 600").integer(), 0, "the import is not a replica");

        // The import is behind while expiries pass that the source has removed in time.
        client.must("SET extended v PX 700");
        client.must("SET expired v PX 700");
        wait_for("the key arrives", || {
            contents(&target).contains_key(&b"expired"[..]) || client.must("EXISTS expired").integer() == 0
        });
        follower.signal(Signal::SIGSTOP);
        client.must("PERSIST extended");
        wait_for("the key expires", || client.must("EXISTS expired").integer() == 0);
        assert_eq!(client.must("CLIENT KILL TYPE replica").integer(), 1);
        client.must("INCR c");
        follower.signal(Signal::SIGCONT);
        follower.wait_for("without a new copy");
        follower.finish();
        assert_eq!(client.info_number("sync_full"), 1);
        assert_equal(from_ref(&source), &target);
        check(&mut target[2].connect(), &[("FUNCTION LIST", "[]")]);
    }
}

#[test]
fn a_write_across_slots_stops_the_import_and_expiries_are_restored() {
    let (source, target) = (standalone(Kind::Redis, &[]), three_shards(Kind::Slotcore, 0, &[]));
    write(from_ref(&source), &["SET foo 1 EX 5000"]);
    let (before, follower) = (contents(from_ref(&source)), Follower::in_step(&target[0], &source));
    write(from_ref(&source), &["RENAME foo bar", "SET later 1"]);
    follower.ended().must(1, &["'RENAME foo'", "different slots"]);
    assert_eq!(contents(&target), before);
    Follower::start(&target[0], &source).ended().must(1, &["1 key that the source does not have"]);
}

fn assert_equal_fields(source: &Server, target: &Server) {
    assert_eq!(source.connect().must("DBSIZE"), target.connect().must("DBSIZE"));
    for key in source.connect().must("KEYS *").items().iter().map(Value::text) {
        for line in [format!("HMGET {key} a b c"), format!("HPEXPIRETIME {key} FIELDS 3 a b c")] {
            assert_eq!(target.connect().must(&line), source.connect().must(&line), "{line}");
        }
    }
}

#[test]
fn the_expiries_of_fields_are_suspended_and_restored() {
    for kind in [Kind::Slotcore].into_iter().chain(Kind::newer_peers("the_expiries_of_fields_are_suspended")) {
        let (source, target) = (standalone(kind, &[]), standalone(Kind::Slotcore, &[]));
        write(from_ref(&source), &["HSET old a 1 b 2 c 3", "HEXPIRE old 5000 FIELDS 2 a b"]);
        // The first import is killed, and leaves the expiries suspended.
        drop(Follower::in_step(&target, &source));
        let (follower, mut client) = (Follower::in_step(&target, &source), source.connect());
        let payload = client.must("DUMP old");
        assert!(!client.cmd(&[&b"RESTORE"[..], b"copy", b"0", payload.bytes()]).value.is_error());
        let lines = [
            "HSETEX new EX 6000 FIELDS 2 a 1 b 2",
            "HINCRBYFLOAT new a 0.5",
            "HGETEX old EX 7000 FIELDS 1 c",
            "HPEXPIRE old 8000000 GT FIELDS 1 a",
            "HPERSIST old FIELDS 1 b",
            "HSETEX short PX 1 FIELDS 1 a 1",
            "HSETEX last EX 5000 FIELDS 1 a 1",
        ];
        write(from_ref(&source), &lines);
        wait_for("the writes arrive", || target.connect().must("EXISTS last").integer() == 1);
        for key in ["old", "copy", "new", "last"] {
            let seconds = target.connect().must(&format!("HTTL {key} FIELDS 1 a")).items()[0].integer();
            assert!(seconds > 1 << 32, "{kind:?}: {key} has {seconds}");
        }
        wait_for("the field expires", || client.must("DBSIZE").integer() == 4);
        follower.finish();
        assert_equal_fields(&source, &target);
    }
}

#[test]
fn a_restore_keeps_the_expiries_of_fields_and_skips_hashes_that_have_expired() {
    for kind in [Kind::Slotcore].into_iter().chain(Kind::newer_peers("a_restore_keeps_the_expiries_of_fields")) {
        let (source, target, folder) = (standalone(kind, &[]), standalone(Kind::Slotcore, &[]), Folder::new());
        let lines = [
            "HSETEX kept EX 5000 FIELDS 2 a 1 b 2",
            "HSET kept c 3",
            "HPEXPIRE kept 1500 FIELDS 1 b",
            "HSETEX gone PX 1500 FIELDS 1 a 1",
        ];
        write(from_ref(&source), &lines);
        cluster(&["backup", &source.address(), &folder.path("")]).must(0, &[]);
        wait_for("the hash expires", || source.connect().must("DBSIZE").integer() == 1);
        for text in ["Copied 1 key", "Already there with the same contents: 1 key"] {
            cluster(&["restore", &target.address(), &folder.path("")]).must(0, &[text]);
        }
        assert_equal_fields(&source, &target);
    }
}

#[test]
fn a_flush_of_one_slot_is_followed() {
    let kinds = [Kind::Slotcore, Kind::Valkey];
    for kind in kinds.into_iter().filter(|kind| kind.is_slotcore() || kind.is_there("a_flush_of_one_slot_is_followed"))
    {
        let source = standalone(kind, &["--cluster-enabled", "yes", "--cluster-port", &free_port().to_string()]);
        let (target, mut client) = (standalone(Kind::Slotcore, &[]), source.connect());
        client.must("CLUSTER ADDSLOTSRANGE 0 16383");
        wait_for("the cluster is up", || client.must("CLUSTER INFO").text().contains("cluster_state:ok"));
        write(from_ref(&source), &["SET {a}1 1", "SET {a}2 2", "SET b 3"]);
        let follower = Follower::in_step(&target, &source);
        let flush = format!("CLUSTER FLUSHSLOT {}", client.must("CLUSTER KEYSLOT a").integer());
        write(from_ref(&source), &["SET {a}3 3", &flush, "SET {a}4 4"]);
        follower.finish();
        assert_eq!(contents(from_ref(&target)).into_keys().collect::<Vec<_>>(), [&b"b"[..], b"{a}4"]);
    }
}

#[test]
fn the_state_of_streams_is_followed() {
    let (source, target) = (standalone(Kind::Slotcore, &[]), standalone(Kind::Slotcore, &[]));
    let follower = Follower::in_step(&target, &source);
    write(from_ref(&source), &["XADD s 1-1 a 1", "XCFGSET s IDMP-MAXSIZE 7"]);
    follower.finish();
    assert!(target.connect().must("XINFO STREAM s").to_string().contains("'idmp-maxsize', :7"));
}

#[test]
fn a_killed_import_can_be_repeated_and_databases_stay_apart() {
    let (source, target) = (standalone(Kind::Redis, &[]), standalone(Kind::Slotcore, &[]));
    fill(from_ref(&source), 5);
    drop(Follower::in_step(&target, &source));
    let follower = Follower::in_step(&target, &source);
    source.connect().pipeline(&[
        "MOVE 1 2",
        "RENAME 2 two",
        "SELECT 4",
        "SET k 1",
        "FLUSHDB",
        "SET kept 1",
        "SWAPDB 4 5",
    ]);
    follower.finish();
    assert_equal(from_ref(&source), from_ref(&target));
    let table = [("SELECT 5", "+OK"), ("KEYS *", "['kept']"), ("SELECT 2", "+OK"), ("EXPIRE 1 6000 GT", ":1")];
    check(&mut target.connect(), &table);
}

#[test]
fn a_flush_of_one_shard_keeps_the_others_and_a_failover_is_followed() {
    let (source, target) = (three_shards(Kind::Slotcore, 1, &[]), standalone(Kind::Redis, &[]));
    wait_for("the replicas are linked", || {
        let knows_all = source[0].connect().must("CLUSTER NODES").text().matches("slave").count() == 3;
        knows_all && source[3..].iter().all(|node| node.connect().info("master_link_status").as_deref() == Some("up"))
    });
    fill(&source[..3], 10);
    let follower = Follower::in_step(&target, &source[0]);
    source[1].connect().must("FLUSHALL");
    source[3].connect().must("CLUSTER FAILOVER");
    follower.wait_for(&format!("Continuing with {}", source[3].address()));
    let is_primary = |node: &Server| node.connect().info("role").as_deref() == Some("master");
    let (primaries, _replicas): (Vec<Server>, Vec<Server>) = source.into_iter().partition(is_primary);
    write(&primaries, &["SET a 1", "SET b 2", "SET c 3"]);
    follower.finish();
    assert_equal(&primaries, from_ref(&target));
}

#[test]
fn slots_that_leave_for_a_new_shard_stop_the_import() {
    let (source, new) = (three_shards(Kind::Slotcore, 0, &[]), cluster_node(Kind::Slotcore, &[]));
    cluster(&["add-node", &new.address(), &source[0].address()]).must(0, &[]);
    let (id, mut client) = (node_id(&new), source[0].connect());
    for (order, undo) in [
        (format!("CLUSTER SETSLOT 7 MIGRATING {id}"), "CLUSTER SETSLOT 7 STABLE"),
        (format!("CLUSTER MIGRATESLOTS SLOTSRANGE 7 7 NODE {id}"), "PING"),
    ] {
        let target = standalone(Kind::Slotcore, &[]);
        let follower = Follower::in_step(&target, &source[0]);
        client.must(&order);
        follower.ended().must(1, &["slots have moved"]);
        client.must(undo);
    }
}

/// The second up to which a failed import says that the target is complete.
fn complete_until(ended: &Ended) -> i64 {
    let time = ended.out.split_once("complete up to ").and_then(|(_, rest)| rest.split(',').next());
    time.and_then(|time| time.parse::<jiff::Timestamp>().ok()).expect("a time").as_second()
}

#[test]
fn a_lost_source_leaves_a_target_with_its_expiries_and_a_time_up_to_which_it_is_complete() {
    for (wait, sequel) in [("3", "stays away"), ("600", "is given up"), ("600", "returns empty")] {
        let (mut source, target) = (standalone(Kind::Redis, &[]), standalone(Kind::Slotcore, &[]));
        let now = || target.connect().must("TIME").items()[0].text().parse::<i64>().expect("seconds");
        source.connect().must("SET session 1 EX 5000");
        let follower = Follower::start_with("--", &target, &source.address(), &["--cluster-wait", wait]);
        follower.wait_for("The lag is zero");
        let copied = now();
        wait_for("a later second begins", || now() > copied);
        // The reading behind the first of these lines counts by the time of the second.
        for writes in 1..=2 {
            source.connect().must("INCR orders");
            follower.wait_for(&format!("after {writes} writes"));
        }
        let expected = contents(from_ref(&source));
        source.signal(Signal::SIGKILL);
        source.wait_for_exit();
        let lost = now();
        follower.wait_for("trying to continue");
        match sequel {
            "is given up" => follower.signal(Signal::SIGINT),
            "returns empty" => source.restart(),
            _ => {}
        }
        let ended = follower.ended().must(1, &["The expiries are restored", "keep the target"]);
        assert!((copied + 1..=lost).contains(&complete_until(&ended)), "{sequel}: {copied} {lost} {}", ended.out);
        assert!(!ended.out.contains("empty the target"), "{sequel}: {}", ended.out);
        assert_eq!(contents(from_ref(&target)), expected, "{sequel}");
        if sequel == "returns empty" {
            Follower::start(&target, &source).ended().must(1, &["unless the source has lost them"]);
            assert_eq!(contents(from_ref(&target)), expected);
        }
    }
}

#[test]
fn an_eviction_in_the_target_stops_the_import() {
    let (source, target) = (standalone(Kind::Redis, &[]), standalone(Kind::Redis, &[]));
    source.connect().must("SET k v");
    let follower = Follower::in_step(&target, &source);
    target.connect().must("CONFIG SET maxmemory-policy allkeys-random maxmemory 1");
    follower.ended().must(1, &["has evicted 1 key"]);
}

#[test]
fn changes_of_database_and_counted_keys_cost_no_round_trip_for_each_write() {
    let (source, target) = (standalone(Kind::Redis, &[]), standalone(Kind::Slotcore, &[]));
    let follower = Follower::in_step(&target, &source);
    let round =
        |n| format!("SELECT 0,ZADD z {n} m{n},ZUNIONSTORE sum 2 sum z,SELECT 1,INCR n,SET moved{n} 1,MOVE moved{n} 0");
    let lines = (0..200).map(round).collect::<Vec<_>>().join(",");
    write(from_ref(&source), &lines.split(',').collect::<Vec<_>>());
    follower.finish();
    let mut client = target.connect();
    let selects = client.info("cmdstat_select").expect("a SELECT");
    let calls: u64 = selects.split(['=', ',']).nth(1).and_then(|calls| calls.parse().ok()).expect("a number");
    assert!(calls < 10, "{selects}");
    assert_eq!(client.info("cmdstat_command|getkeys"), None);
    assert_equal(from_ref(&source), from_ref(&target));
    check(&mut client, &[("SELECT 1", "+OK"), ("GET n", "'200'"), ("DBSIZE", ":1")]);
}

#[test]
fn a_target_that_restarts_with_older_values_stops_the_import() {
    for kind in [Kind::Redis, Kind::Slotcore] {
        let (source, mut target) = (standalone(Kind::Redis, &[]), standalone(kind, &[]));
        source.connect().must("SET n 0");
        let follower = Follower::in_step(&target, &source);
        target.connect().must("SAVE");
        // A new connection to the same process loses nothing.
        follower.signal(Signal::SIGSTOP);
        target.connect().must("CLIENT KILL TYPE normal");
        follower.signal(Signal::SIGCONT);
        source.connect().must("INCR n");
        follower.wait_for("after 1 writes");
        target.restart();
        follower.ended().must(1, &["may have lost writes"]);
    }
}

#[test]
fn a_failover_of_the_target_is_followed_only_if_it_loses_nothing() {
    let (source, target) = (standalone(Kind::Redis, &[]), three_shards(Kind::Slotcore, 1, &[]));
    let is_linked = |node: &Server| node.connect().info("master_link_status").as_deref() == Some("up");
    wait_for("the replicas are linked", || {
        let knows_all = |node: &Server| node.connect().must("CLUSTER NODES").text().matches("slave").count() == 3;
        target.iter().all(knows_all) && target[3..].iter().all(is_linked)
    });
    let port = target[3].connect().info_number("master_port");
    let first = target.iter().find(|node| node.address().ends_with(&format!(":{port}"))).expect("its primary");
    let follower = Follower::in_step(&target[0], &source);
    // These keys are in all three shards.
    let increment = || write(from_ref(&source), &["INCR a", "INCR b", "INCR c"]);
    follower.signal(Signal::SIGSTOP);
    target[3].connect().must("CLUSTER FAILOVER");
    wait_for("the roles are swapped", || is_linked(first));
    increment();
    follower.signal(Signal::SIGCONT);
    follower.wait_for("after 3 writes");

    // The replica cannot log in again, so it misses the next writes.
    first.connect().must("CONFIG SET masterauth wrong");
    wait_for("the link is down", || {
        target[3].connect().must("CLIENT KILL TYPE replica");
        !is_linked(first)
    });
    increment();
    follower.wait_for("after 6 writes");
    first.connect().must("CLUSTER FAILOVER TAKEOVER");
    follower.ended().must(1, &["may have lost writes"]);
}

#[test]
fn keys_that_only_the_target_has_are_refused_also_with_replace() {
    let (source, target) = (standalone(Kind::Redis, &[]), standalone(Kind::Slotcore, &[]));
    target.connect().must("RPUSH queue old");
    let follower = Follower::start_with("--", &target, &source.address(), &["--cluster-replace"]);
    follower.ended().must(1, &["1 key that the source does not have"]);
}

#[test]
fn messages_do_not_keep_the_count_from_being_verified_but_writes_do() {
    for (traffic, damage, code, text) in [
        ("PUBLISH channel message", "PING", 0, "[OK]"),
        ("PUBLISH channel message", "DEL a", 1, "the target has 1 key, but the source has 2"),
        // If the writer pauses, the import may find the missing key instead. It fails either way.
        ("INCR b", "DEL a", 1, "error: "),
    ] {
        let (source, target) = (standalone(Kind::Redis, &[]), standalone(Kind::Slotcore, &[]));
        source.connect().must("MSET a 1 b 2");
        let (mut follower, mut client) = (Follower::in_step(&target, &source), source.connect());
        target.connect().must(damage);
        follower.signal(Signal::SIGINT);
        let begun = Instant::now();
        while follower.child.try_wait().expect("a status").is_none() && begun.elapsed() < LIMIT {
            client.must(traffic);
        }
        follower.ended().must(code, &[text]);
    }
}

#[test]
fn expiries_are_restored_after_any_signal() {
    let (source, target) = (standalone(Kind::Redis, &[]), standalone(Kind::Slotcore, &[]));
    source.connect().must("SET session 1 EX 5000");
    let expected = contents(from_ref(&source));
    for signal in [Signal::SIGHUP, Signal::SIGQUIT] {
        let follower = Follower::in_step(&target, &source);
        follower.signal(signal);
        follower.ended().must(1, &[&format!("stopped by {signal}")]);
        assert_eq!(contents(from_ref(&target)), expected);
    }
    let follower = Follower::start_with("--ignore-signal=HUP", &target, &source.address(), &[]);
    follower.wait_for("The lag is zero");
    follower.signal(Signal::SIGHUP);
    follower.finish();

    drop(Follower::in_step(&target, &source));
    source.connect().must("DEL session");
    cluster(&["import", &target.address(), "--cluster-from", &source.address()]).must(0, &[]);
    assert_eq!(contents(from_ref(&target)), expected);
}

#[test]
fn the_libraries_of_the_target_stay() {
    let (source, target) = (standalone(Kind::Redis, &[]), standalone(Kind::Slotcore, &[]));
    let load = |server: &Server, name: &str, result: u8| {
        let code = format!("#!lua name={name}\nredis.register_function('{name}', function() return {result} end)");
        assert!(!server.connect().cmd(&["FUNCTION", "LOAD", "REPLACE", &code]).value.is_error());
    };
    load(&target, "own", 1);
    load(&source, "kept", 1);
    let mut client = source.connect();
    let (dump, follower) = (client.must("FUNCTION DUMP"), Follower::in_step(&target, &source));
    load(&source, "kept", 2);
    client.must("FUNCTION FLUSH");
    load(&source, "flushed", 1);
    assert!(!client.cmd(&[&b"FUNCTION"[..], b"RESTORE", dump.bytes(), b"FLUSH"]).value.is_error());
    load(&source, "own", 2);
    follower.ended().must(1, &["the library '#!lua name=own' with other contents"]);
    let table = [("FCALL own 0", ":1"), ("FCALL kept 0", ":1"), ("FUNCTION LIST LIBRARYNAME flushed", "[]")];
    check(&mut target.connect(), &table);
}

#[test]
fn the_expiry_of_msetex_is_suspended() {
    if !Kind::Valkey.is_there("the_expiry_of_msetex_is_suspended") {
        return;
    }
    let (source, target) = (standalone(Kind::Valkey, &[]), standalone(Kind::Valkey, &[]));
    let follower = Follower::in_step(&target, &source);
    source.connect().must("MSETEX 2 a 1 EX 2 EX 5000");
    follower.wait_for("after 1 writes");
    assert!(target.connect().must("TTL a").integer() > 5000);
    follower.finish();
    assert_equal(from_ref(&source), from_ref(&target));
}
