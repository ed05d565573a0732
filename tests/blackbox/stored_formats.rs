//! Files that a release has written must open in every later one. They are in `tests/fixtures`, and never change.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use slotcore::runtime::check_aof::{self, WithoutCopy};

use crate::admin::cluster;
use crate::cluster::nodes::{LIMIT, node, state, wait_until_loaded};
use crate::modules;
use crate::streams::newer::check_state;
use crate::support::server::fresh_dir;
use crate::support::{Kind, Server, check, holds_within};

/// Returns a new folder for a node, with the append-only files of a fixture.
pub fn dir_with(fixture: &str) -> PathBuf {
    let dir = fresh_dir();
    copy_fixture(Path::new(fixture), &dir.join("appendonlydir"));
    dir
}

/// Copies a folder of `tests/fixtures` with all that is in it.
fn copy_fixture(fixture: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a folder");
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures");
    for entry in fs::read_dir(fixtures.join(fixture)).expect("the fixture").map(|entry| entry.expect("a file")) {
        match entry.path().is_dir() {
            true => copy_fixture(&entry.path(), &to.join(entry.file_name())),
            false => _ = fs::copy(entry.path(), to.join(entry.file_name())).expect("a copy"),
        }
    }
}

/// Starts a node in `dir` with these options, and waits until it has loaded its files.
fn start_in(dir: &Path, options: &[&str]) -> Server {
    let server = Server::slotcore(&[&["--dir", dir.to_str().expect("a path of text")], options].concat());
    wait_until_loaded(&server);
    server
}

/// Format 3 adds the open slots to snapshots. Its commands add the count of a group's reads, and `UnLinK` for a key
/// whose slot has moved. A cluster node with two cores wrote this folder.
#[test]
fn the_append_only_files_of_format_3_open_whole() {
    for kind in [Kind::Slotcore, Kind::Redis] {
        let dir = dir_with("format-3");
        let server = Server::start(kind, &["--dir", dir.to_str().expect("a path of text"), "--appendonly", "yes"]);
        wait_until_loaded(&server);
        let group = "[['name', 'g', 'consumers', :1, 'pending', :1, 'last-delivered-id', '1-1', 'entries-read', :1, 'lag', :1]]";
        let table = [("MGET foo bar {06S}moved", "['1', '2', nil]"), ("XLEN s", ":2"), ("XINFO GROUPS s", group)];
        check(&mut server.connect(), &table);
        assert!(!server.log().contains("damaged"), "{}", server.log());
        drop(server);
        fs::remove_dir_all(&dir).expect("the folder can be removed");
    }
}

/// The document and the filter of this base were compressed block by block.
#[test]
fn large_documents_and_filters_open_compressed_and_are_saved_so() {
    let dir = dir_with("compressed-modules");
    let server = Server::slotcore(&["--dir", dir.to_str().expect("a path of text"), "--appendonly", "yes"]);
    wait_until_loaded(&server);
    let table = [("JSON.ARRLEN document", ":8000"), ("BF.MEXISTS filter a b", "[:1, :0]"), ("SAVE", "+OK")];
    check(&mut server.connect(), &table);
    assert!(fs::metadata(dir.join("dump.rdb")).expect("a snapshot").len() < 5000);
    drop(server);
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

/// An element of 16,378 bytes has a backward length of three bytes up to format 9 and in Redis 7. From format 10 on it
/// has two, as in Redis 8.8, which wrote the second file.
#[test]
fn listpacks_open_with_either_backward_length_and_redis_8_reads_what_is_saved() {
    const TEST: &str = "listpacks_open_with_either_backward_length_and_redis_8_reads_what_is_saved";
    let long = "x".repeat(16_378);
    let (list, stream) = (format!("['a', '{long}', 'b']"), format!("[['2-1', ['f', 'b']], ['1-1', ['f', '{long}']]]"));
    for width in ["wide", "narrow"] {
        let dir = fresh_dir();
        let fixture = format!("{}/tests/fixtures/backward-length-{width}/dump.rdb", env!("CARGO_MANIFEST_DIR"));
        fs::copy(fixture, dir.join("dump.rdb")).expect("a copy");
        for kind in [Kind::Slotcore, Kind::Redis8].into_iter().filter(|kind| kind.is_there(TEST)) {
            let server = Server::start(kind, &["--dir", dir.to_str().expect("a path of text")]);
            wait_until_loaded(&server);
            let table = [("LRANGE list 0 -1", &list[..]), ("XREVRANGE stream + -", &stream), ("SAVE", "+OK")];
            check(&mut server.connect(), &table);
        }
        fs::remove_dir_all(&dir).expect("the folder can be removed");
    }
}

#[test]
fn redis_7_restores_a_list_element_whose_backward_length_differs() {
    let [source, target] = [Kind::Slotcore, Kind::Redis].map(|kind| Server::start(kind, &[]));
    for length in [16_378, 2_097_146] {
        source.connect().must(&format!("RPUSH list {} b", "x".repeat(length)));
        source.connect().must(&format!("MIGRATE 127.0.0.1 {} list 0 20000 REPLACE", target.port));
        assert_eq!(target.connect().must("LPOS list b").integer(), 1);
        assert_eq!(target.connect().must("LINDEX list 0").text().len(), length);
    }
}

/// Format 4 adds the offset file, which a replica writes when it shuts down. It counts only for the files that it lists.
#[test]
fn the_append_only_files_of_format_4_open_whole_with_their_offset() {
    let unchanged: fn(String) -> String = |text| text;
    let damaged: fn(String) -> String = |text| text.replace("repl-offset 118", "repl-offset 119");
    for (kind, keeps_times, edit, offset) in [
        (Kind::Slotcore, true, unchanged, 118),
        (Kind::Slotcore, false, unchanged, 0),
        (Kind::Slotcore, true, damaged, 0),
        (Kind::Redis, true, unchanged, 0),
    ] {
        let dir = dir_with("format-4");
        let (folder, offset_file) = (dir.join("appendonlydir"), dir.join("appendonlydir/appendonly.aof.offset"));
        let text = fs::read_to_string(&offset_file).expect("the offset file");
        // git does not keep the times of files.
        for line in text.lines().filter(|line| keeps_times && line.starts_with("file ")) {
            let words: Vec<&str> = line.split(' ').collect();
            let modified = UNIX_EPOCH + Duration::from_nanos(words[3].parse().expect("a time"));
            File::open(folder.join(words[1])).and_then(|file| file.set_modified(modified)).expect("a listed file");
        }
        fs::write(offset_file, edit(text)).expect("the offset file");
        let server = Server::start(kind, &["--dir", dir.to_str().expect("a path of text"), "--appendonly", "yes"]);
        wait_until_loaded(&server);
        let mut client = server.connect();
        assert_eq!(client.info_number("master_repl_offset"), offset);
        check(&mut client, &[("GET foo", "'1'"), ("SELECT 3", "+OK"), ("GET bar", "'2'")]);
        drop(server);
        fs::remove_dir_all(&dir).expect("the folder can be removed");
    }
}

/// Format 5 adds two notes to the folder of a cluster node, and the variable `last-history` to its nodes.conf.
#[test]
fn the_files_of_format_5_open_whole() {
    for kind in [Kind::Slotcore, Kind::Redis] {
        let dir = dir_with("format-5");
        fs::write(dir.join("nodes.conf"), include_str!("../fixtures/last-history/nodes.conf")).expect("a copy");
        let server = node(kind, &["--dir", dir.to_str().expect("a path of text"), "--appendonly", "yes"]);
        wait_until_loaded(&server);
        let id = format!("'{}'", "a".repeat(40));
        check(&mut server.connect(), &[("CLUSTER MYID", &id), ("DBSIZE", ":2")]);
        drop(server);
        fs::remove_dir_all(&dir).expect("the folder can be removed");
    }
}

/// Format 6 adds the annotations that say where `aof-timestamp-enabled` went on and off.
#[test]
fn the_append_only_files_of_format_6_open_whole() {
    for kind in [Kind::Slotcore, Kind::Redis] {
        let dir = dir_with("format-6");
        let server = node(kind, &["--dir", dir.to_str().expect("a path of text"), "--appendonly", "yes"]);
        wait_until_loaded(&server);
        check(&mut server.connect(), &[("DBSIZE", ":3")]);
        drop(server);
        fs::remove_dir_all(&dir).expect("the folder can be removed");
    }
}

/// Format 7 adds the variables of `replication-mode sync` to nodes.conf. This node has accepted a set without its replica.
#[test]
fn the_nodes_conf_of_format_7_opens_whole() {
    for kind in [Kind::Slotcore, Kind::Redis] {
        let dir = dir_with("format-6");
        fs::write(dir.join("nodes.conf"), include_str!("../fixtures/sync-map/nodes.conf")).expect("a copy");
        // The files are from another boot, so they count as whole only with `always`.
        let sync = ["--replication-mode", "sync", "--appendfsync", "always"];
        let mode: &[&str] = if kind == Kind::Slotcore { &sync } else { &[] };
        let server =
            node(kind, &[&["--dir", dir.to_str().expect("a path of text"), "--appendonly", "yes"], mode].concat());
        wait_until_loaded(&server);
        let (mut client, id) = (server.connect(), "a".repeat(40));
        // Until the absent replica has left the set, a reply about data would wait, and its client be closed.
        assert!(holds_within(Duration::from_secs(20), || client.must("CLUSTER INFO").text().contains("state:ok")));
        check(&mut client, &[("CLUSTER MYID", &format!("'{id}'")), ("DBSIZE", ":3")]);
        if kind == Kind::Slotcore {
            let fields = ["sync_state", "sync_set", "sync_since"].map(|name| client.info(name).expect("a field"));
            assert_eq!(fields, ["on", &id, "1798600000"]);
        }
        drop(server);
        fs::remove_dir_all(&dir).expect("the folder can be removed");
    }
}

/// Format 8 adds the voters of a failover group to the shard map in nodes.conf.
#[test]
fn the_nodes_conf_of_format_8_opens_whole() {
    let dir = dir_with("format-6");
    fs::write(dir.join("nodes.conf"), include_str!("../fixtures/group/nodes.conf")).expect("a copy");
    let group = ["--group-name", "jobs", "--group-members", "dns:127.0.0.1", "--appendonly", "yes"];
    let server = Server::slotcore(&[&group[..], &["--dir", dir.to_str().expect("a path of text")]].concat());
    wait_until_loaded(&server);
    let mut client = server.connect();
    assert_eq!(["group_voters", "group_epoch"].map(|name| client.info(name).expect("a field")), ["3", "1025"]);
    assert!(client.info("member0").is_some_and(|own| own.contains(&"a".repeat(40)) && own.contains("role=primary")));
    check(&mut client, &[("FAILOVER TAKEOVER ACCEPT-DATA-LOSS", "+OK")]);
    assert!(holds_within(Duration::from_secs(20), || server.connect().line("DBSIZE").to_string() == ":3"));
    drop(server);
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

/// Format 10 adds the length of the node's leases to nodes.conf. A node with a longer node timeout raises it.
#[test]
fn the_nodes_conf_of_format_10_opens_whole() {
    for kind in [Kind::Slotcore, Kind::Redis] {
        let dir = dir_with("format-6");
        fs::write(dir.join("nodes.conf"), include_str!("../fixtures/format-10/nodes.conf")).expect("a copy");
        let sync = ["--replication-mode", "sync", "--appendfsync", "always", "--cluster-node-timeout", "4000"];
        let mode: &[&str] = if kind == Kind::Slotcore { &sync } else { &[] };
        let server =
            node(kind, &[&["--dir", dir.to_str().expect("a path of text"), "--appendonly", "yes"], mode].concat());
        wait_until_loaded(&server);
        check(&mut server.connect(), &[("CLUSTER MYID", &format!("'{}'", "a".repeat(40)))]);
        if kind == Kind::Slotcore {
            assert_eq!(server.connect().info("sync_since").as_deref(), Some("1798600000"));
            let is_raised =
                || fs::read_to_string(dir.join("nodes.conf")).is_ok_and(|text| text.contains("sync-lease 4000"));
            assert!(holds_within(Duration::from_secs(20), is_raised));
        }
        drop(server);
        fs::remove_dir_all(&dir).expect("the folder can be removed");
    }
}

/// Redis 8.8 wrote this folder: a snapshot with a vector set of each form, and commands for the first.
#[test]
fn the_vector_sets_of_redis_open_whole() {
    let dir = dir_with("redis-8.8-vector-sets");
    let server = Server::slotcore(&["--appendonly", "yes", "--dir", dir.to_str().expect("a path of text")]);
    wait_until_loaded(&server);
    let table = [
        ("VRANGE int8 - +", "['w', 'x', 'z']"),
        ("VSIM int8 ELE x FILTER .n>1", "['w', 'z']"),
        ("VEMB f32 x", "['3', '4']"),
        ("VLINKS bin 7 WITHSCORES", "[['8', '0.5'], ['8', '0.5']]"),
        ("VSIM reduced VALUES 3 1 2 -3", "['x', 'y']"),
    ];
    crate::support::check(&mut server.connect(), &table);
    drop(server);
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

/// Format 9 adds the values and commands of JSON and the filters. The modules of Redis Stack 7.4 wrote the second folder, in
/// Redis 8.8. So equal digests also show that the hashes of the filters are Redis's.
#[test]
fn documents_and_filters_open_whole_from_slotcore_and_from_redis() {
    let expected = Server::slotcore(&["--enable-debug-command", "yes"]);
    modules::write_all(&expected);
    for fixture in ["format-9", "redis-stack-7.4-modules"] {
        let dir = dir_with(fixture);
        let options = ["--enable-debug-command", "yes", "--appendonly", "yes", "--dir"];
        let server = Server::slotcore(&[&options[..], &[dir.to_str().expect("a path of text")]].concat());
        wait_until_loaded(&server);
        assert_eq!(modules::digests(&server), modules::digests(&expected), "{fixture}");
        drop(server);
        fs::remove_dir_all(&dir).expect("the folder can be removed");
    }
}

/// Format 14 adds synonyms and dictionaries to the catalog of search, and the type of suggestions. Each is in both files.
#[test]
fn the_append_only_files_of_format_14_open_whole() {
    let dir = dir_with("format-14");
    let server = Server::slotcore(&["--dir", dir.to_str().expect("a path of text"), "--appendonly", "yes"]);
    wait_until_loaded(&server);
    let table = [
        ("FT.SYNDUMP i", "['boy', ['g1', 'g2'], 'child', ['g1'], 'kid', ['g2']]"),
        ("FT.SEARCH i 'kid jon' NOCONTENT", "[:1, 'd1']"),
        ("FT.DICTDUMP own", "['halo', 'helo']"),
        ("FT.SUGGET s hel WITHPAYLOADS", "['hello', 'p', 'help', nil]"),
    ];
    check(&mut server.connect(), &table);
    drop(server);
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

/// Format 15 adds arrays, time series, top-k and t-digest. Each is in both files.
#[test]
fn the_append_only_files_of_format_15_open_whole() {
    let dir = dir_with("format-15");
    let server = Server::slotcore(&["--dir", dir.to_str().expect("a path of text"), "--appendonly", "yes"]);
    wait_until_loaded(&server);
    let table = [
        ("ARSCAN array 0 100000", "[[:5, 'a'], [:6, '1.5'], [:70000, 'b']]"),
        ("TS.MRANGE - + FILTER room=hall", "[['series', [], [[:1, +1.5], [:2, +2], [:11, +4]]]]"),
        ("TS.RANGE sums - + LATEST", "[[:0, +3.5], [:10, +4]]"),
        ("TOPK.LIST top WITHCOUNT", "['b', :3, 'a', :1]"),
        ("TDIGEST.BYRANK digest 0 1 2", "['1', '2', '3']"),
    ];
    check(&mut server.connect(), &table);
    drop(server);
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

/// Redis with the search module 2.10 wrote this snapshot.
#[test]
fn the_indexes_and_suggestions_of_redis_stack_open_whole() {
    let dir = dir_with("redis-stack-7.4-indexes");
    let server = Server::slotcore(&["--dir", dir.join("appendonlydir").to_str().expect("a path of text")]);
    wait_until_loaded(&server);
    let table = [
        ("FT._LIST", "['i', 'j']"),
        ("FT.SEARCH alias '@t:child @t:the @tag:{A,b} @n:[1 1]' NOCONTENT", "[:1, 'd1']"),
        ("FT.SEARCH i '*=>[KNN 1 @v $q]' NOCONTENT PARAMS 2 q AAAA DIALECT 2", "[:1, 'd1']"),
        ("FT.DICTDUMP own", "['halo', 'helo']"),
        ("FT.SEARCH j * NOCONTENT", "[:1, 'j2']"),
        ("FT.SUGGET s hel WITHPAYLOADS", "['hello', 'p', 'help', nil]"),
    ];
    check(&mut server.connect(), &table);
    drop(server);
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

/// Format 13 adds marks of the replication offset, and of units that span files. This cluster primary with a replica has moved 1
/// from `a` to `b` twice, in scripts, and was killed. `a` is in file 1, with a later write of `{a}later`. `b` is in file 2.
#[test]
fn the_append_only_files_of_format_13_open_with_whole_units() {
    for (kind, cut_at, is_fixed, values) in [
        (Kind::Slotcore, None, false, "['-2', '2', 'x']"),
        (Kind::Redis, None, false, "['-2', '2', 'x']"),
        (Kind::Slotcore, Some("*1\r\n$4\r\nEXEC"), false, "['-1', '1', nil]"),
        (Kind::Slotcore, Some("*1\r\n$5\r\nMULTI"), false, "['-1', '1', nil]"),
        (Kind::Redis, Some("*1\r\n$5\r\nMULTI"), true, "['-1', '1', nil]"),
    ] {
        let dir = dir_with("format-13");
        let second = dir.join("appendonlydir/appendonly.aof.2.incr.aof");
        let text = fs::read_to_string(&second).unwrap();
        fs::write(&second, &text[..cut_at.map_or(text.len(), |command| text.rfind(command).unwrap())]).unwrap();
        let manifest = dir.join("appendonlydir/appendonly.aof.manifest");
        let verdict = check_aof::check(&manifest, is_fixed.then_some(WithoutCopy::Stop), &mut drop);
        assert_eq!(verdict.is_ok(), is_fixed || cut_at.is_none(), "{verdict:?}");
        // The second start reads what the first one has left.
        for _ in 0..2 {
            let server = Server::start(kind, &["--dir", dir.to_str().expect("a path of text"), "--appendonly", "yes"]);
            wait_until_loaded(&server);
            check(&mut server.connect(), &[("MGET a b {a}later", values)]);
        }
        fs::remove_dir_all(&dir).expect("the folder can be removed");
    }
}

#[test]
fn a_torn_unit_stays_if_redis_8_has_gone_on_with_the_files() {
    let dir = dir_with("format-13");
    File::create(dir.join("appendonlydir/appendonly.aof.2.incr.aof")).unwrap();
    // Redis 8 writes the manifest anew, without the comment.
    let manifest = dir.join("appendonlydir/appendonly.aof.manifest");
    fs::write(&manifest, fs::read_to_string(&manifest).unwrap().split_once('\n').unwrap().1).unwrap();
    for _ in 0..2 {
        let server = Server::slotcore(&["--dir", dir.to_str().expect("a path of text"), "--appendonly", "yes"]);
        wait_until_loaded(&server);
        check(&mut server.connect(), &[("MGET a b {a}later", "['-2', nil, 'x']")]);
    }
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

/// Format 12 adds files that are written before their predecessors are durable. This node was killed after a slot had changed its
/// core: the list has `a b` in file 1, and `c` in file 3.
#[test]
fn the_append_only_files_of_format_12_open_whole_or_as_a_prefix() {
    const RPUSH_BYTES: u64 = 32;
    for (kind, lost_bytes, is_fixed, list) in [
        (Kind::Slotcore, 0, false, "['a', 'b', 'c']"),
        (Kind::Redis, 0, false, "['a', 'b', 'c']"),
        (Kind::Slotcore, 1, false, "['a']"),
        (Kind::Slotcore, RPUSH_BYTES, false, "['a']"),
        (Kind::Redis, RPUSH_BYTES, true, "['a']"),
    ] {
        let dir = dir_with("format-12");
        let first = File::options().write(true).open(dir.join("appendonlydir/appendonly.aof.1.incr.aof")).unwrap();
        first.set_len(first.metadata().unwrap().len() - lost_bytes).unwrap();
        let manifest = dir.join("appendonlydir/appendonly.aof.manifest");
        let verdict = check_aof::check(&manifest, is_fixed.then_some(WithoutCopy::Stop), &mut drop);
        assert_eq!(verdict.is_ok(), is_fixed || lost_bytes == 0, "{verdict:?}");
        // The second start reads what the first one has left.
        for _ in 0..2 {
            let server = Server::start(kind, &["--dir", dir.to_str().expect("a path of text"), "--appendonly", "yes"]);
            wait_until_loaded(&server);
            check(&mut server.connect(), &[("LRANGE list 0 -1", list)]);
        }
        fs::remove_dir_all(&dir).expect("the folder can be removed");
    }
}

#[test]
fn a_file_that_builds_on_a_zeroed_end_is_dropped_with_it() {
    let dir = dir_with("format-12");
    let first = dir.join("appendonlydir/appendonly.aof.1.incr.aof");
    let mut bytes = fs::read(&first).unwrap();
    bytes.iter_mut().rev().take(32).for_each(|byte| *byte = 0);
    fs::write(&first, bytes).unwrap();
    let options = ["--appendonly", "yes", "--aof-load-corrupt-tail-max-size", "4096"];
    let server = Server::slotcore(&[&["--dir", dir.to_str().expect("a path of text")], &options[..]].concat());
    wait_until_loaded(&server);
    check(&mut server.connect(), &[("LRANGE list 0 -1", "['a']")]);
    drop(server);
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

/// Format 11 adds the definitions of search indexes: the auxiliary field `slotcore-search`, and PING with an update. The
/// snapshot has the indexes `books` and `gone` and the alias `shelf`. The commands add a field to the first, drop the
/// second, and create `notes` with the alias `pad`.
#[test]
fn the_indexes_and_aliases_of_format_11_open_whole() {
    let dir = dir_with("format-11");
    let server = Server::slotcore(&["--dir", dir.to_str().expect("a path of text"), "--appendonly", "yes"]);
    wait_until_loaded(&server);
    let nearest = "FT.SEARCH books '*=>[KNN 1 @v $q AS d]' RETURN 1 d PARAMS 2 q dd DIALECT 2";
    let table = [
        ("FT._LIST", "['books', 'notes']"),
        ("FT.SEARCH shelf run SORTBY year NOCONTENT", "[:2, 'book:2', 'book:1']"),
        ("FT.SEARCH books @kind:{novel} NOCONTENT", "[:1, 'book:1']"),
        (nearest, "[:1, 'book:2', ['d', '2']]"),
        ("FT.SEARCH pad @tags:{b} NOCONTENT", "[:1, 'note:1']"),
    ];
    check(&mut server.connect(), &table);
    drop(server);
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

/// Each folder has the stream of `streams::newer::STATE`. In `stream-state`, which slotcore wrote, the snapshot has the
/// auxiliary field `slotcore-stream-state`. Redis 8.8 wrote the others, with a snapshot and with commands as the base.
#[test]
fn streams_open_with_their_released_entries_and_idempotent_ids() {
    for fixture in ["stream-state", "redis-8.8-snapshot", "redis-8.8-commands"] {
        let dir = dir_with(fixture);
        let server = Server::slotcore(&["--dir", dir.to_str().expect("a path of text"), "--appendonly", "yes"]);
        wait_until_loaded(&server);
        check_state(&mut server.connect());
        let snapshot = dir.join("appendonlydir/appendonly.aof.2.base.rdb");
        if snapshot.exists() {
            let mut client = server.connect();
            client.must("DEL s");
            // The second run compares the stream with the one that is there.
            for part in ["Copied 1 key ", "Already there"] {
                cluster(&["restore", &server.address(), &snapshot.display().to_string()]).must(0, &[part]);
            }
            check_state(&mut client);
        }
        drop(server);
        fs::remove_dir_all(&dir).expect("the folder can be removed");
    }
}

/// Format 16 says whether the node compresses its values: in a field of the snapshot, and in an annotation.
#[test]
fn the_files_of_format_16_turn_compression_on() {
    for appendonly in ["yes", "no"] {
        let dir = dir_with("format-16");
        fs::rename(dir.join("appendonlydir/dump.rdb"), dir.join("dump.rdb")).expect("the fixture has a snapshot");
        let server = Server::slotcore(&["--dir", dir.to_str().expect("a path of text"), "--appendonly", appendonly]);
        wait_until_loaded(&server);
        check(&mut server.connect(), &[("MGET before after", "['1', '2']")]);
        assert_eq!(server.connect().info_number("value_compression"), 1);
        drop(server);
        fs::remove_dir_all(&dir).expect("the folder can be removed");
    }
}

/// Format 18 adds the range of offsets to append-only files, and floors and the edits of a group's users to nodes.conf.
#[test]
fn the_files_of_format_18_open_whole() {
    let dir = dir_with("format-18");
    fs::rename(dir.join("appendonlydir/nodes.conf"), dir.join("nodes.conf")).expect("the fixture has it");
    let options = "--group-name jobs --group-members dns:127.0.0.1 --appendonly yes --appendfsync always \
        --replication-mode sync --user configured on >edited --dir";
    let server = Server::slotcore(&options.split(' ').chain(dir.to_str()).collect::<Vec<_>>());
    wait_until_loaded(&server);
    for login in ["AUTH added second", "AUTH configured edited"] {
        assert!(holds_within(Duration::from_secs(20), || !server.connect().line(login).is_error()), "{login}");
    }
    check(&mut server.connect(), &[("ACL GETUSER gone", "nil"), ("FAILOVER TAKEOVER ACCEPT-DATA-LOSS", "+OK")]);
    let values = || server.connect().line("MGET k0 k1 k2").to_string();
    assert!(holds_within(Duration::from_secs(20), || values() == "['0', '1', '2']"));
    drop(server);
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

/// Format 19 adds a group's key, the clones of a node, its past as a duplicate, and digests of users to nodes.conf.
#[test]
fn the_files_of_format_19_open_whole() {
    let dir = dir_with("format-19");
    let path = dir.join("nodes.conf");
    fs::rename(dir.join("appendonlydir/nodes.conf"), &path).expect("the fixture has it");
    let variables = || {
        let text = fs::read_to_string(&path).expect("nodes.conf");
        let value = |name: &str| text.split(' ').skip_while(|word| *word != name).nth(1).map(str::to_owned);
        [value("group-key"), value("clones"), value("duplicate")].map(|value| value.expect("the variable"))
    };
    let stored = variables();
    let options = "--group-name jobs --group-members dns:127.0.0.1 --appendonly yes --dir";
    let server = Server::slotcore(&options.split(' ').chain(dir.to_str()).collect::<Vec<_>>());
    wait_until_loaded(&server);
    check(&mut server.connect(), &[("FAILOVER TAKEOVER ACCEPT-DATA-LOSS", "+OK")]);
    assert!(holds_within(Duration::from_secs(20), || server.connect().line("GET a").to_string() == "'1'"));
    assert_eq!(variables(), stored);
    assert_eq!(fs::metadata(&path).expect("nodes.conf").mode() & 0o007, 0, "other users can read the key");
    drop(server);
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

/// Format 20 names the last user of the append-only files, and the snapshot that they cover, in `appendonly.aof.user`.
#[test]
fn the_files_of_format_20_open_whole_and_stay_their_nodes() {
    let dir = dir_with("format-20");
    fs::rename(dir.join("appendonlydir/first.rdb"), dir.join("first.rdb")).expect("the fixture has it");
    let path = dir.to_str().expect("a path of text");
    check(&mut Server::slotcore(&["--dir", path, "--dbfilename", "second.rdb"]).connect(), &[("SAVE", "+OK")]);
    let server = Server::slotcore(&["--dir", path, "--dbfilename", "first.rdb", "--appendonly", "yes"]);
    wait_until_loaded(&server);
    check(&mut server.connect(), &[("MGET a b", "['1', '2']"), ("SAVE", "+OK")]);
    assert!(!server.log().contains("aside"), "{}", server.log());
    drop(server);
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

/// Format 21 has a group's commands with the lines that they override, the files of its members, and its trusted members.
#[test]
fn the_files_of_format_21_open_whole() {
    for (password, is_overridden) in [("first", true), ("edited", false)] {
        let dir = dir_with("format-21");
        fs::rename(dir.join("appendonlydir/nodes.conf"), dir.join("nodes.conf")).expect("the fixture has it");
        let options = format!("--group-name jobs --group-members dns:127.0.0.1 --user old on >{password} --dir");
        let server = Server::slotcore(&options.split(' ').chain(dir.to_str()).collect::<Vec<_>>());
        wait_until_loaded(&server);
        assert_eq!(server.connect().line(&format!("AUTH old {password}")).is_error(), is_overridden);
        check(&mut server.connect(), &[("ACL GETUSER tried", "nil"), ("AUTH added second", "+OK")]);
        drop(server);
        fs::remove_dir_all(&dir).expect("the folder can be removed");
    }
}

/// Format 22 has the keys of a cluster's members. Nothing else admits these two: their ports and passwords are new.
#[test]
fn the_files_of_format_22_open_whole() {
    let (dir, mut nodes) = (dir_with("format-22"), Vec::<Server>::new());
    for name in ["first", "second"] {
        let file = dir.join(format!("appendonlydir/{name}.conf"));
        // No node dials a fixed port.
        let other = nodes.first().map_or(":0@0".to_owned(), |first| format!(":{}@{}", first.port, first.port + 10_000));
        let text = fs::read_to_string(&file).expect("the fixture has it");
        fs::write(&file, text.replace(":7001@17001", &other).replace(":7002@17002", ":0@0")).expect("a file");
        let file = file.to_str().expect("a path of text");
        nodes.push(node(Kind::Slotcore, &["--cluster-config-file", file, "--requirepass", name]));
    }
    for (node, name) in nodes.iter().zip(["first", "second"]) {
        let client = &mut node.connect();
        client.must(&format!("AUTH {name}"));
        assert!(holds_within(LIMIT, || state(client) == "ok"), "{}", node.log());
    }
    drop(nodes);
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

/// Format 23 has the ancestry of both kinds of files, and the folder of copies.
#[test]
fn the_files_of_format_23_open_whole() {
    for appendonly in ["yes", "no"] {
        let dir = fresh_dir();
        copy_fixture(Path::new("format-23"), &dir);
        let server = start_in(&dir, &["--appendonly", appendonly]);
        check(&mut server.connect(), &[("KEYS *", "['live']")]);
        let mut copies = fs::read_dir(dir.join("dump.rdb.set-aside")).expect("the fixture has it");
        let copy = copies.next().expect("a copy").expect("a folder").path();
        assert!(copies.next().is_none(), "{}", server.log());
        assert_eq!(server.connect().info_number("set_aside_copies"), 1);
        check(&mut start_in(&copy, &["--appendonly", "yes"]).connect(), &[("KEYS *", "['kept']")]);
        drop(server);
        fs::remove_dir_all(&dir).expect("the folder can be removed");
    }
}

/// It also has the stop line in the manifest of a node that was killed.
#[test]
fn the_manifest_of_format_23_opens_whole() {
    let dir = dir_with("stop-line");
    check(&mut start_in(&dir, &["--appendonly", "yes"]).connect(), &[("KEYS *", "['killed']")]);
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

/// Two nodes of 0.15 have shared this folder, and the first one has set a snapshot and append-only files aside.
#[test]
fn a_folder_with_port_names_and_earlier_copies_opens_whole() {
    let dir = fresh_dir();
    copy_fixture(Path::new("port-names-and-set-aside"), &dir);
    let mut second = start_in(&dir, &[]);
    second.stop();
    fs::rename(dir.join("dump.port-7001.rdb"), dir.join(format!("dump.port-{}.rdb", second.port))).expect("a file");
    second.restart();
    wait_until_loaded(&second);
    check(&mut second.connect(), &[("MGET first second", "['1', '1']"), ("SAVE", "+OK")]);
    check(&mut start_in(&dir, &[]).connect(), &[("KEYS *", "['first']"), ("SAVE", "+OK")]);
    assert!(!dir.join("dump.rdb.set-aside").exists());
    let snapshot = start_in(&dir, &["--dbfilename", "dump.rdb.set-aside-1"]);
    check(&mut snapshot.connect(), &[("KEYS *", "['set-aside-snapshot']")]);
    let options = ["--appenddirname", "appendonly.aof.set-aside-1", "--appendonly", "yes"];
    check(&mut start_in(&dir.join("appendonlydir"), &options).connect(), &[("KEYS *", "['set-aside-files']")]);
    drop((second, snapshot));
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}
