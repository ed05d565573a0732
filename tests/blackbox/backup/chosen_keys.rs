//! `restore` with `--match`, `--keep-existing`, `--replace` and `--dry-run`, and beside working clients.

use std::slice::from_ref;

use super::*;
use crate::admin::Ended;
use crate::support::check;

/// Returns the folder of a new backup.
fn back_up(server: &Server) -> Folder {
    let folder = Folder::new();
    cluster(&["backup", &server.address(), &folder.path("")]).must(0, &[]);
    folder
}

fn restore(target: &Server, backup: &Folder, options: &str) -> Ended {
    let words = ["restore".to_owned(), target.address(), backup.path("")];
    cluster(&words.iter().map(String::as_str).chain(options.split_whitespace()).collect::<Vec<_>>())
}

/// How many changes the servers have made.
fn changes(servers: &[Server]) -> i64 {
    servers.iter().map(|server| server.connect().info_number("rdb_changes_since_last_save")).sum()
}

/// Runs a restore that must change nothing.
fn look(servers: &[Server], backup: &Folder, options: &str) -> Ended {
    let before = changes(servers);
    let ended = restore(&servers[0], backup, options);
    assert_eq!(changes(servers), before, "{}", ended.all());
    ended
}

#[test]
fn deletions_and_overwrites_of_chosen_keys_are_undone_and_other_keys_stay() {
    let target = three_shards(Kind::Slotcore, 0, &[]);
    fill(&target, 12);
    let (backup, mut expected) = (back_up(&target[0]), contents(&target));
    write(&target, &["DEL hash:0", "DEL stream:3", "DEL 5", "HSET hash:1 a b", "PERSIST 7", "SET hash:new 1"]);
    let damaged = contents(&target);

    let conflict = ["the target has 2 keys (", "'hash:1'", "'7'", "--cluster-keep-existing", "--cluster-replace"];
    look(&target, &backup, "").must(1, &conflict);
    look(&target, &backup, "--dry-run").must(1, &["Would be added: 3 keys", "In conflict: 2 keys"]);
    look(&target, &backup, "--match hash:*").must(1, &["the target has the key 'hash:1' with other contents"]);
    look(&target, &backup, "--match hsah:* --replace").must(1, &["chooses no key, and leaves out 84 keys"]);
    look(&target, &backup, "--cluster-match hash:* --cluster-keep-existing --cluster-dry-run").must(
        0,
        &[
            "chooses 12 keys, and leaves out 72 keys",
            "Would be added: 1 key ('hash:0').",
            "Would be kept, with other contents: 1 key ('hash:1').",
            "Would be left, with the same contents: 10 keys ('hash:",
            "', ...).",
        ],
    );
    look(&target, &backup, "--match hash:* --replace --dry-run").must(0, &["Would be replaced: 1 key ('hash:1')."]);

    restore(&target[0], &backup, "--match hash:* --match [0-9] --keep-existing")
        .must(0, &["Copied 2 keys", "Kept, with other contents: 2 keys", "same contents: 18 keys"]);
    let found = contents(&target);
    assert!(damaged.iter().all(|(key, state)| found.get(key) == Some(state)) && found.len() == damaged.len() + 2);

    // The conflicts are outside of this pattern.
    restore(&target[0], &backup, "--match stream:*").must(0, &["Copied 1 key "]);
    restore(&target[0], &backup, "--replace").must(0, &["Copied 2 keys", "Replaced: 2 keys", "has 85 keys"]);
    expected.insert(b"hash:new".to_vec(), damaged[&b"hash:new"[..]].clone());
    assert_eq!(contents(&target), expected);
    look(&target, &backup, "--match * --replace").must(0, &["Copied 0 keys"]);
}

#[test]
fn chosen_keys_of_append_only_files_keep_their_databases_and_deadlines() {
    let mut source = standalone(Kind::Slotcore, &["--appendonly", "yes"]);
    let lines = ["SET k:0 v", "SELECT 3", "SET k:\x1b v PXAT 99999999999999", "SELECT 9", "SET other v"];
    write(from_ref(&source), &lines);
    source.stop();
    // The target lacks only the database of a key that is not chosen.
    let target = standalone(Kind::Redis, &["--databases", "4"]);
    let files = source.dir.join("appendonlydir").display().to_string();
    let restore = ["restore", &target.address(), &files, "--match", "k:*"];
    cluster(&[&restore[..], &["--dry-run"]].concat()).must(0, &["added: 2 keys", r"'k:\x1b' in database 3"]);
    cluster(&restore).must(0, &["has 2 keys"]);
    let table = [("KEYS *", "['k:0']"), ("SELECT 3", "+OK"), ("PEXPIRETIME k:\x1b", ":99999999999999")];
    check(&mut target.connect(), &table);
}

#[test]
fn an_expired_key_replaces_nothing_and_expiring_fields_are_compared() {
    let target = [standalone(Kind::Slotcore, &[])];
    let mut client = target[0].connect();
    let hashes = ["same", "changed", "deleted"].map(|key| format!("HSETEX {key} PXAT 9999999999999 FIELDS 2 a 1 b 2"));
    write(&target, &hashes);
    write(&target, &["SET gone old PX 1500", "HSETEX fields PX 1500 FIELDS 1 a old", "SAVE"]);
    let backup = Folder::new();
    fs::copy(target[0].dir.join("dump.rdb"), backup.path("dump.rdb")).expect("a snapshot");
    wait_for("they expire", || client.must("EXISTS gone").integer() + client.must("HEXISTS fields a").integer() == 0);
    write(&target, &["SET gone new", "HSET fields a new", "HPERSIST changed FIELDS 1 b", "DEL deleted"]);

    look(&target, &backup, "--match same --match changed --keep-existing")
        .must(0, &["same contents: 1 key", "Kept, with other contents: 1 key ('changed')"]);
    restore(&target[0], &backup, "--replace").must(0, &["Copied 2 keys", "Replaced: 1 key ('changed')"]);
    let deadline = "[:9999999999999]";
    let table = [("HPEXPIRETIME changed FIELDS 1 b", deadline), ("HPEXPIRETIME deleted FIELDS 1 b", deadline)];
    check(&mut client, &table);
    // The fixture has the key `gone` with an expiry that has passed.
    cluster(&["restore", &target[0].address(), super::files::FIXTURE, "--match", "gone", "--replace"])
        .must(0, &["Copied 0 keys", "Skipped as expired: 1 key ('gone')."]);
    check(&mut client, &[("GET gone", "'new'"), ("HGET fields a", "'new'")]);
}

#[test]
fn libraries_and_indexes_are_named_with_a_pattern_and_otherwise_treated_as_keys_are() {
    let target = [standalone(Kind::Slotcore, &[])];
    let mut client = target[0].connect();
    let mut load = |name: &str, result: u8| {
        let code = format!("#!lua name={name}\nredis.register_function('{name}', function() return {result} end)");
        assert!(!client.cmd(&["FUNCTION", "LOAD", "REPLACE", &code]).value.is_error());
    };
    load("lost", 1);
    load("edited", 1);
    let indexes = ["FT.CREATE dropped SCHEMA t TAG", "FT.CREATE altered SCHEMA t TAG", "FT.ALIASADD now dropped"];
    write(&target, &[&indexes[..], &["MSET a 1 b 2"]].concat());
    let backup = back_up(&target[0]);
    load("edited", 2);
    write(&target, &["FUNCTION DELETE lost", "FT.DROPINDEX dropped", "FT.ALTER altered SCHEMA ADD u TAG", "DEL a b"]);

    let lacking = ["the library 'lost'", "the search index 'dropped'", "the alias 'now'"];
    let differing = ["the library 'edited'", "the search index 'altered'"];
    let says = |ended: &Ended, label: &str, things: &[&str]| {
        things.iter().for_each(|thing| assert!(ended.all().contains(&format!("{label} {thing}")), "{}", ended.all()));
    };
    says(&look(&target, &backup, "").must(1, &["nothing was written"]), "the target has", &differing);
    let ended = look(&target, &backup, "--replace --dry-run").must(0, &[]);
    says(&ended, "Would be added:", &lacking);
    says(&ended, "Would be replaced:", &differing);
    says(&restore(&target[0], &backup, "--match a").must(0, &["has 1 key"]), "missing in the target:", &lacking);
    check(&mut client, &[("FT._LIST", "['altered']"), ("FUNCTION LIST LIBRARYNAME lost", "[]")]);

    says(&restore(&target[0], &backup, "--keep-existing").must(0, &[]), "Kept, with other contents:", &differing);
    let table = [("FCALL lost 0", ":1"), ("FCALL edited 0", ":2"), ("FT.SEARCH now *", "[:0]")];
    check(&mut client, &table);
    check(&mut client, &[("FT.SEARCH altered @u:{x}", "[:0]")]);

    let without_search = standalone(Kind::Redis, &[]);
    says(&restore(&without_search, &backup, "--match a").must(0, &[]), "missing in the target:", &lacking[2..]);
}

#[test]
fn clients_may_delete_any_key_but_those_that_the_run_has_written() {
    let target = three_shards(Kind::Slotcore, 0, &[]);
    // The first file has keys of the first shard. The run then waits with the second file for the last shard.
    let [first, second] = ["MSET {b}kept old {b}written old", "SET a old"].map(|line| {
        let source = standalone(Kind::Slotcore, &[]);
        source.connect().must(line);
        back_up(&source)
    });
    let options = format!("{} --keep-existing", second.path(""));
    for (deletion, code, text) in [
        ("DEL {b}kept {b}1 {b}2 {b}3", 0, "The writes are verified. The target has 2 keys."),
        ("DEL {b}written", 1, "lacks the key '{b}written'"),
    ] {
        target.iter().for_each(|node| drop(node.connect().must("FLUSHALL")));
        write(&target, &["MSET {b}kept new {b}1 v {b}2 v {b}3 v"]);
        let mut paused = target[2].connect();
        paused.must("CLIENT PAUSE 60000 WRITE");
        std::thread::scope(|scope| {
            let running = scope.spawn(|| restore(&target[0], &first, &options));
            wait_for("the second file waits", || paused.info_number("blocked_clients") > 0);
            target[0].connect().must(deletion);
            paused.must("CLIENT UNPAUSE");
            running.join().expect("the restore ends").must(code, &[text]);
        });
        check(&mut paused, &[("GET a", "'old'")]);
    }
}

#[test]
fn a_large_value_never_overwrites_a_key_that_a_client_creates_meanwhile() {
    let target = [standalone(Kind::Slotcore, &["--rdbcompression", "no"])];
    write(&target, &vec![format!("RPUSH list {}", "x".repeat(100_000)); 90]);
    let (backup, mut client) = (back_up(&target[0]), target[0].connect());
    look(&target, &backup, "--keep-existing").must(0, &["same contents: 1 key"]);
    client.must("LSET list 80 y");
    look(&target, &backup, "").must(1, &["the key 'list' with other contents"]);
    look(&target, &backup, "--keep-existing").must(0, &["Kept, with other contents: 1 key"]);
    look(&target, &backup, "--replace --dry-run").must(0, &["Would be replaced: 1 key"]);

    for (options, code, text) in [("--keep-existing", 0, "Kept, with other contents: 1 key"), ("", 1, "during the run")]
    {
        client.must("DEL list");
        look(&target, &backup, "--dry-run").must(0, &["Would be added: 1 key"]);
        client.must("CLIENT PAUSE 60000 WRITE");
        std::thread::scope(|scope| {
            let running = scope.spawn(|| restore(&target[0], &backup, options));
            wait_for("the first piece waits", || client.info_number("blocked_clients") == 1);
            let creating = scope.spawn(|| drop(target[0].connect().must("SET list new")));
            wait_for("the client waits", || client.info_number("blocked_clients") == 2);
            client.must("CLIENT UNPAUSE");
            creating.join().expect("the key is set");
            running.join().expect("the restore ends").must(code, &[text]);
        });
        check(&mut client, &[("GET list", "'new'"), ("DBSIZE", ":1")]);
    }
    restore(&target[0], &backup, "--replace").must(0, &["Replaced: 1 key"]);
    check(&mut client, &[("LLEN list", ":90"), ("TTL list", ":-1")]);
}

#[test]
fn keys_of_a_moving_slot_are_found_on_both_of_its_nodes() {
    let target = three_shards(Kind::Slotcore, 0, &[]);
    write(&target, &["MSET {b}stays old {b}moved old {b}deleted old"]);
    let backup = back_up(&target[0]);
    write(&target, &["MSET {b}stays new {b}moved new", "DEL {b}deleted"]);
    let (mut from, mut to) = (target[0].connect(), target[1].connect());
    to.must(&format!("CLUSTER SETSLOT 3300 IMPORTING {}", node_id(&target[0])));
    from.must(&format!("CLUSTER SETSLOT 3300 MIGRATING {}", node_id(&target[1])));
    from.must(&format!("MIGRATE 127.0.0.1 {} {{b}}moved 0 60000", target[1].port));

    look(&target, &backup, "").must(1, &["the target has 2 keys"]);
    for (option, text, value) in
        [("--keep-existing", "other contents: 2", "'new'"), ("--replace", "Replaced: 2", "'old'")]
    {
        restore(&target[2], &backup, option).must(0, &[text, "has 3 keys"]);
        check(&mut from, &[("GET {b}stays", value)]);
        check(&mut to, &[("ASKING", "+OK"), ("GET {b}moved", value), ("ASKING", "+OK"), ("GET {b}deleted", "'old'")]);
    }
}

#[test]
fn more_keys_than_the_tool_remembers_are_verified_in_their_databases() {
    let server = standalone(Kind::Redis, &[]);
    let sets: Vec<String> = (0..3000).map(|n| format!("SET {}{n} v", "k".repeat(2000))).collect();
    let mut client = server.connect();
    client.pipeline(&sets);
    client.must("SELECT 2");
    client.pipeline(&sets);
    let (backup, digest) = (back_up(&server), client.must("DEBUG DIGEST"));
    client.must("FLUSHALL");
    client.pipeline(&sets[..1000]);
    restore(&server, &backup, "--keep-existing").must(0, &["Copied 5000 keys", "has 6000 keys"]);
    assert_eq!(client.must("DEBUG DIGEST"), digest);
    assert!(client.info("cmdstat_exists").is_some_and(|stats| stats.starts_with("calls=5000,")));
}
