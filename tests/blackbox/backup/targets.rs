//! What the loader meets in a target: existing keys, limits, databases, slots that move, nodes that go away.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::process::Command;
use std::slice::from_ref;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use nix::sys::signal::Signal;

use super::*;
use crate::admin::{Ended, program};
use crate::support::check;

fn import(target: &Server, source: &Server, options: &[&str]) -> Ended {
    cluster(&[&["import", &target.address(), "--cluster-from", &source.address()], options].concat())
}

#[test]
fn keys_and_libraries_with_other_contents_are_refused_unless_replaced() {
    let (source, target) = (standalone(Kind::Redis, &[]), three_shards(Kind::Slotcore, 0, &[]));
    fill(from_ref(&source), 60);
    import(&target[0], &source, &[]).must(0, &["has 420 keys"]);
    import(&target[1], &source, &[]).must(0, &["same contents: 420 keys"]);
    for (change, key) in [
        ("HSET hash:0 599 x", "hash:0"),
        ("PERSIST 7", "7"),
        ("LMOVE list:1 list:1 LEFT RIGHT", "list:1"),
        ("XACK stream:1 group 1-1", "stream:1"),
    ] {
        write(&target, &[change]);
        import(&target[0], &source, &[]).must(1, &[&format!("the key '{key}' with other contents")]);
        import(&target[0], &source, &["--cluster-replace"]).must(0, &["Replaced: 420 keys"]);
    }
    target[2].connect().cmd(&["FUNCTION", "LOAD", "REPLACE", &LIBRARY.replace("1 end", "2 end")]);
    import(&target[0], &source, &[]).must(1, &["the library '#!lua name=lib' with other contents"]);
    import(&target[0], &source, &["--replace"]).must(0, &[]);
    target.iter().for_each(|node| check(&mut node.connect(), &[("FCALL one 0", ":1")]));
    assert_equal(from_ref(&source), &target);
    import(&target[0], &target[1], &[]).must(1, &["is the target"]);
}

#[test]
fn databases_are_kept_apart_or_refused() {
    let (source, target) = (standalone(Kind::Slotcore, &[]), standalone(Kind::Slotcore, &[]));
    source.connect().pipeline(&["SET k zero", "SELECT 3", "SET k three", "SET only three"]);
    import(&target, &source, &[]).must(0, &["has 3 keys"]);
    check(&mut target.connect(), &[("GET k", "'zero'"), ("SELECT 3", "+OK"), ("GET k", "'three'")]);
    let small = standalone(Kind::Redis, &["--databases", "1"]);
    import(&small, &source, &[]).must(1, &["uses database 3", "--cluster-db"]);
    check(&mut small.connect(), &[("DBSIZE", ":0")]);
    import(&small, &source, &["--db", "3"]).must(0, &["has 2 keys", "other databases: 1 key"]);
    check(&mut small.connect(), &[("GET k", "'three'")]);
}

#[test]
fn values_above_the_limits_of_a_request_go_in_pieces() {
    let source = standalone(Kind::Redis, &["--rdbcompression", "no"]);
    let target = standalone(Kind::Slotcore, &["--client-query-buffer-limit", "1mb"]);
    let text = "x".repeat(10_000);
    let commands = ["APPEND string #", "RPUSH list #", "SADD set #", "HSET {}hash # v", "ZADD sorted 0.5 #"];
    let lines = (0..120).flat_map(|n| commands.map(|command| command.replace('#', &format!("{n}{text}"))));
    write(from_ref(&source), &lines.chain(["EXPIRE list 5000".to_owned()]).collect::<Vec<_>>());
    import(&target, &source, &[]).must(0, &["has 5 keys"]);
    import(&target, &source, &[]).must(0, &["same contents: 5 keys"]);
    assert_equal(from_ref(&source), from_ref(&target));
    target.connect().must("CONFIG SET proto-max-bulk-len 1mb");
    import(&target, &source, &["--replace"]).must(1, &["refuses the key 'string'", "proto-max-bulk-len"]);
    assert_equal(from_ref(&source), from_ref(&target));
}

/// Writes values of 9 MB, which the tools read in portions. Returns how many keys that are.
fn write_large_values(source: &[Server], tag: &str) -> usize {
    let text = "x".repeat(100_000);
    let commands = ["APPEND string@ #", "RPUSH list@ #", "SADD set@ #", "HSET hash@ # v", "ZADD sorted@ 0.5 #"];
    let commands = commands.map(|command| command.replace('@', &format!("{{{tag}}}")));
    let lines = (0..90).flat_map(|n| commands.clone().map(|command| command.replace('#', &format!("{n}{text}"))));
    write(source, &lines.chain([format!("EXPIRE list{{{tag}}} 5000")]).collect::<Vec<_>>());
    commands.len()
}

#[test]
fn large_values_of_several_shards_go_in_pieces_and_are_compared_in_pieces() {
    let source = three_shards(Kind::Redis, 0, &["--rdbcompression", "no"]);
    let target = standalone(Kind::Slotcore, &[]);
    let keys = format!("{} keys", write_large_values(&source, "a") + write_large_values(&source, "b"));
    import(&target, &source[0], &[]).must(0, &[&format!("has {keys}")]);
    assert_equal(&source, from_ref(&target));
    assert!(!target.connect().must("INFO commandstats").text().contains("cmdstat_restore"));
    import(&target, &source[0], &[]).must(0, &[&format!("same contents: {keys}")]);
    for (change, key) in [("SETRANGE string{a} 5000000 y", "string{a}"), ("LSET list{b} 80 y", "list{b}")] {
        target.connect().must(change);
        import(&target, &source[0], &[]).must(1, &[&format!("the key '{key}' with other contents")]);
        import(&target, &source[0], &["--replace"]).must(0, &[&format!("Replaced: {keys}")]);
    }
    assert_equal(&source, from_ref(&target));
}

#[test]
fn a_user_with_a_key_pattern_imports_a_large_value() {
    let (source, target) = (standalone(Kind::Redis, &["--rdbcompression", "no"]), standalone(Kind::Slotcore, &[]));
    write(from_ref(&source), &vec![format!("RPUSH app:list {}", "x".repeat(100_000)); 120]);
    target.connect().must("ACL SETUSER app on >word ~app:* +@all");
    import(&target, &source, &["--user", "app", "-a", "word"]).must(0, &["has 1 key"]);
    assert_equal(from_ref(&source), from_ref(&target));
}

/// Passes bytes between two sockets, until one ends or `cuts` is true of them.
fn relay(mut from: &TcpStream, mut to: &TcpStream, cuts: impl Fn(&[u8]) -> bool) {
    let mut buffer = vec![0; 1 << 16];
    while let Ok(count @ 1..) = from.read(&mut buffer)
        && !cuts(&buffer[..count])
        && to.write_all(&buffer[..count]).is_ok()
    {}
    [from, to].into_iter().for_each(|socket| _ = socket.shutdown(Shutdown::Both));
}

#[test]
fn a_list_of_one_piece_whose_reply_is_lost_is_never_stored_twice() {
    static HAS_CUT: AtomicBool = AtomicBool::new(false);
    static HAS_PUSHED: AtomicBool = AtomicBool::new(false);
    let (source, target) = (standalone(Kind::Redis, &["--rdbcompression", "no"]), standalone(Kind::Slotcore, &[]));
    source.connect().must(&format!("RPUSH list {}", "x".repeat(9 << 20)));
    let (listener, address) = (TcpListener::bind("127.0.0.1:0").expect("a port"), target.address());
    let entry = listener.local_addr().expect("its address").to_string();
    std::thread::spawn(move || {
        for tool in listener.incoming().flatten().take(100) {
            let node = TcpStream::connect(&address).expect("the target");
            let notes_push = |bytes: &[u8]| {
                HAS_PUSHED.fetch_or(bytes.windows(5).any(|word| word == b"RPUSH"), Relaxed);
                false
            };
            let loses_reply =
                |bytes: &[u8]| HAS_PUSHED.load(Relaxed) && bytes == b":1\r\n" && !HAS_CUT.swap(true, Relaxed);
            std::thread::spawn(move || {
                std::thread::scope(|scope| {
                    scope.spawn(|| relay(&tool, &node, notes_push));
                    relay(&node, &tool, loses_reply);
                })
            });
        }
    });
    cluster(&["import", &entry, "--cluster-from", &source.address()]).must(1, &["repeat the command"]);
    assert!(HAS_CUT.load(Relaxed));
    check(&mut target.connect(), &[("DBSIZE", ":0")]);
    import(&target, &source, &[]).must(0, &["has 1 key"]);
    check(&mut target.connect(), &[("LLEN list", ":1"), ("TTL list", ":-1")]);
}

#[test]
fn a_large_value_that_does_not_fit_leaves_no_part_in_the_target() {
    let source = standalone(Kind::Redis, &["--rdbcompression", "no"]);
    let target = standalone(Kind::Slotcore, &["--maxmemory", "6mb"]);
    write(from_ref(&source), &vec![format!("RPUSH list {}", "x".repeat(100_000)); 120]);
    import(&target, &source, &[]).must(1, &["refuses the key 'list'", "raise maxmemory"]);
    check(&mut target.connect(), &[("DBSIZE", ":0")]);
    target.connect().must("CONFIG SET maxmemory-policy allkeys-random");
    import(&target, &source, &[]).must(1, &["has evicted"]);
    check(&mut target.connect(), &[("DBSIZE", ":0")]);
}

#[test]
fn a_target_without_enough_memory_fails_the_run() {
    let (source, target) = (standalone(Kind::Redis, &[]), standalone(Kind::Redis, &["--maxmemory", "3mb"]));
    source.connect().must("DEBUG POPULATE 5000 key 1000");
    import(&target, &source, &[]).must(1, &["OOM", "raise maxmemory"]);
    target.connect().must("CONFIG SET maxmemory-policy allkeys-random");
    import(&target, &source, &[]).must(1, &["but should have at least", "evicted"]);
    target.connect().must("CONFIG SET maxmemory 0");
    import(&target, &source, &[]).must(0, &["has 5000 keys"]);
}

#[test]
fn evictions_fail_the_run_although_the_target_had_keys_with_an_expiry() {
    let source = standalone(Kind::Redis, &[]);
    let target = standalone(Kind::Redis, &["--maxmemory", "3mb", "--maxmemory-policy", "volatile-lru"]);
    let set = |prefix: &str, count: usize| {
        let script = "for i = 1, ARGV[2] do redis.call('SET', ARGV[1] .. i, string.rep('x', 1000), 'EX', 900000) end";
        source.connect().must("FLUSHALL");
        assert!(!source.connect().cmd(&["EVAL", script, "0", prefix, &count.to_string()]).value.is_error());
    };
    set("first", 3000);
    for _ in 0..2 {
        import(&target, &source, &[]).must(1, &["should have at least 3000"]);
    }
    // The earlier keys keep the count above the number of new ones.
    set("second", 600);
    import(&target, &source, &[]).must(1, &["has evicted"]);
}

#[test]
fn redirects_and_broken_connections_lose_no_key() {
    let (source, target) = (standalone(Kind::Redis, &[]), three_shards(Kind::Slotcore, 0, &[]));
    source.connect().pipeline(&["DEBUG POPULATE 300", "DEBUG POPULATE 10 {bar}", "DEBUG POPULATE 10 {b}"]);
    let ids: Vec<String> = target.iter().map(node_id).collect();
    let set_slot = |node: usize, words: String| target[node].connect().must(&format!("CLUSTER SETSLOT {words}"));
    // The snapshot waits, so the import has read the layout before the slots of `bar` and `b` move.
    let mut held = source.connect();
    held.must("CONFIG SET repl-diskless-sync-delay 100");
    std::thread::scope(|scope| {
        let running = scope.spawn(|| import(&target[0], &source, &[]));
        wait_for("the snapshot is requested", || held.info_number("connected_slaves") == 1);
        for slot in [5061, 3300] {
            set_slot(1, format!("{slot} IMPORTING {}", ids[0]));
            set_slot(0, format!("{slot} MIGRATING {}", ids[1]));
        }
        (0..3).rev().for_each(|node| drop(set_slot(node, format!("3300 NODE {}", ids[1]))));
        let mut paused = target[2].connect();
        paused.must("CLIENT PAUSE 60000 WRITE");
        held.must("CONFIG SET repl-diskless-sync-delay 0");
        wait_for("a batch waits", || paused.info_number("blocked_clients") > 0);
        paused.must("CLIENT KILL TYPE normal");
        paused.must("CLIENT UNPAUSE");
        running.join().expect("the import ends").must(0, &["has 320 keys"]);
    });
    (0..3).rev().for_each(|node| drop(set_slot(node, format!("5061 NODE {}", ids[1]))));
    assert_equal(from_ref(&source), &target);
}

/// Runs `copy` into three shards, and calls `event` when the first one has got its keys and the last one has not.
fn copy_with_event(target: &mut [Server], copy: &[&str], event: impl FnOnce(&mut [Server])) -> Ended {
    let mut paused = target[2].connect();
    paused.must("CLIENT PAUSE 60000 WRITE");
    std::thread::scope(|scope| {
        let running = scope.spawn(|| cluster(copy));
        wait_for("a key arrives", || target[0].connect().must("DBSIZE").integer() > 0);
        wait_for("a batch waits", || paused.info_number("blocked_clients") > 0);
        event(target);
        paused.must("CLIENT UNPAUSE");
        running.join().expect("the copy ends")
    })
}

#[test]
fn keys_that_a_crash_loses_are_noticed_although_other_keys_fill_the_count() {
    let (source, mut target) = (standalone(Kind::Redis, &[]), three_shards(Kind::Slotcore, 0, &[]));
    // These keys are in the first and in the last shard.
    write(from_ref(&source), &["SET b 1", "SET a 2", "SAVE"]);
    let (entry, from, file) = (target[1].address(), source.address(), source.dir.join("dump.rdb"));
    let crash = |target: &mut [Server]| {
        target[0].signal(Signal::SIGKILL);
        target[0].wait_for_exit();
        target[0].restart();
        wait_for("it serves again", || !target[0].connect().line("GET b").is_error());
    };
    write(&target, &["SET {a}own 1 EX 5000", "SET {a}other 1 EX 5000"]);
    copy_with_event(&mut target, &["import", &entry, "--cluster-from", &from], crash)
        .must(1, &["may have lost writes"]);
    write(&target[2..], &["DEL a"]);
    let restored = copy_with_event(&mut target, &["restore", &entry, &file.display().to_string()], crash);
    restored.must(0, &["going over all again", "has 4 keys"]);
    check(&mut target[0].connect(), &[("GET b", "'1'")]);
}

#[test]
fn a_shard_of_the_target_may_give_all_its_slots_away() {
    let (source, mut target) = (standalone(Kind::Redis, &[]), three_shards(Kind::Slotcore, 0, &[]));
    write(from_ref(&source), &["SET b 1", "SET a 2"]);
    let import = ["import", &target[1].address(), "--cluster-from", &source.address()];
    let ended = copy_with_event(&mut target, &import, |target| {
        let mut client = target[0].connect();
        client.must(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 5460 NODE {}", node_id(&target[1])));
        wait_for("it becomes a replica", || client.info("role").as_deref() == Some("slave"));
    });
    ended.must(0, &["has 2 keys"]);
}

#[test]
fn a_large_value_under_a_memory_limit_is_refused_with_a_reason() {
    const SIZE: u32 = 80 << 20;
    let (target, folder) = (standalone(Kind::Slotcore, &["--proto-max-bulk-len", "10mb"]), Folder::new());
    let length = |bytes: u32| [&b"\x80"[..], &bytes.to_be_bytes()].concat();
    let string = [&b"REDIS0010\0\x01k"[..], &length(SIZE)].concat();
    let compressed = [&b"REDIS0010\0\x01k\xc3"[..], &length(SIZE), &length(400_000_000)].concat();
    let list = [&b"REDIS0010\x01\x01k\x01"[..], &length(SIZE)].concat();
    for (head, limit_mib, error) in [
        (&string, 64, "proto-max-bulk-len"),
        (&compressed, 160, "it has 400000000 bytes"),
        (&list, 160, "out of memory"),
    ] {
        let file = fs::File::create(folder.path("large.rdb")).expect("a file");
        file.write_all_at(head, 0).expect("the head");
        file.write_all_at(b"\xff\0\0\0\0\0\0\0\0", head.len() as u64 + u64::from(SIZE)).expect("the end");
        let mut restore = Command::new("prlimit");
        restore.args([&format!("--data={}", limit_mib << 20), "--core=0", &program(), "cluster", "restore"]);
        let ended = restore.args([target.address(), folder.path("large.rdb")]).output().expect("prlimit runs");
        let said = String::from_utf8_lossy(&ended.stderr);
        assert!(ended.status.code() == Some(1) && said.contains(error), "{limit_mib} MiB: {}: {said}", ended.status);
    }
}
