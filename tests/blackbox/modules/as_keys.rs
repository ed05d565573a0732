//! What holds for the keys of every type.

use super::{KEYS, WRITES, digests, write, write_all};
use crate::admin::cluster;
use crate::cluster::nodes::wait_until_loaded;
use crate::replication::nodes::{SYNC_LIMIT, node};
use crate::support::client::{encode, split_line};
use crate::support::events::{ALL_EVENTS, check_published};
use crate::support::server::fresh_dir;
use crate::support::{Kind, Server, aof, check, holds_within};

#[test]
fn writes_publish_events_and_count_as_changes() {
    let server = Server::slotcore(ALL_EVENTS);
    let rows = [
        ("JSON.SET j $ [1]", "new:j json.set:j", 1),
        ("JSON.NUMINCRBY j $[0] 1", "json.numincrby:j", 1),
        ("JSON.TOGGLE j $[0]", "", 0),
        ("JSON.SET j $ 1 NX", "", 0),
        ("JSON.DEL j", "json.del:j", 1),
        ("BF.RESERVE b 0.01 10", "new:b bf.reserve:b", 1),
        ("BF.ADD b x", "bf.add:b", 1),
        ("BF.ADD b x", "", 0),
    ];
    check_published(&server, &rows);
}

#[test]
fn generic_commands_scripts_and_rights_apply() {
    let server = node(Kind::Slotcore, &[]);
    write_all(&server);
    let table = [
        ("TYPE {t}cuckoo", "+MBbloomCF"),
        ("GET {t}doc", "-WRONGTYPE..."),
        ("COPY {t}large copy", ":1"),
        ("JSON.CLEAR copy", ":1"),
        ("JSON.ARRLEN {t}large", ":5958"),
        ("RENAME {t}sketch other", "+OK"),
        ("CMS.MERGE other 2 other {t}sum", "+OK"),
        ("CMS.QUERY other a", "[:20]"),
        ("JSON.MGET copy {t}doc missing .inner.n", "[nil, '9', nil]"),
        ("JSON.SET {t}doc $ 1", "+OK"),
        ("PEXPIRETIME {t}doc", ":4102444800000"),
        (
            r#"EVAL "return {redis.call('JSON.GET', KEYS[1]), redis.call('BF.EXISTS', KEYS[2], 'a')}" 2 {t}doc {t}bloom"#,
            "['1', :1]",
        ),
        (r#"EVAL_RO "return redis.call('BF.ADD', KEYS[1], 'x')" 1 {t}bloom"#, "-ERR Write commands are not allowed..."),
        ("PEXPIREAT {t}bloom 1", ":1"),
        ("BF.EXISTS {t}bloom a", ":0"),
        ("ACL SETUSER limited on nopass ~{t}* +@json +@cms -@write", "+OK"),
        ("AUTH limited any", "+OK"),
        ("JSON.TYPE {t}doc", "'integer'"),
        ("JSON.MGET {t}doc copy $", "-NOPERM..."),
        ("JSON.DEL {t}doc", "-NOPERM..."),
        ("CF.COUNT {t}cuckoo a", "-NOPERM..."),
    ];
    check(&mut server.connect(), &table);
}

#[test]
fn a_change_of_a_part_ends_a_watch_and_invalidates_a_cached_key() {
    let server = Server::slotcore(&[]);
    write_all(&server);
    let mut client = server.connect();
    client.pipeline(&["HELLO 3", "CLIENT TRACKING ON"]);
    for (key, read, change) in [
        ("{t}large", "JSON.GET {t}large $[0]", "JSON.TOGGLE {t}large $[1][1]"),
        ("{t}cuckoo", "CF.EXISTS {t}cuckoo q", "CF.ADD {t}cuckoo q"),
    ] {
        client.pipeline(&[read, &format!("WATCH {key}")]);
        write(&server, &[change]);
        assert_eq!(client.read().to_string(), format!(">['invalidate', ['{key}']]"));
        check(&mut client, &[("MULTI", "+OK"), ("EXEC", "null")]);
    }
}

#[test]
fn values_survive_snapshots_and_the_append_only_file() {
    let mut server = node(Kind::Slotcore, &["--appendonly", "yes"]);
    write(&server, WRITES[0]);
    let mut client = server.connect();
    assert!(holds_within(SYNC_LIMIT, || !client.line("BGREWRITEAOF").is_error()));
    let is_idle = |field| server.connect().info_number(field) == 0;
    assert!(holds_within(SYNC_LIMIT, || is_idle("aof_rewrite_scheduled") && is_idle("aof_rewrite_in_progress")));
    write(&server, WRITES[1]);
    // A replay must not depend on the settings.
    write(&server, &["CONFIG SET bf-initial-size 5 cf-bucket-size 3", "BF.ADD bloom a", "CF.ADD cuckoo a"]);
    let expected = client.must("DEBUG DIGEST");
    server.restart();
    wait_until_loaded(&server);
    check(&mut server.connect(), &[("DEBUG DIGEST", &expected.to_string())]);
    check(&mut server.connect(), &[("DEBUG RELOAD", "+OK"), ("DEBUG DIGEST", &expected.to_string())]);
}

#[test]
fn a_write_that_redis_would_read_otherwise_is_recorded_with_plain_paths() {
    let server = Server::slotcore(&["--appendonly", "yes", "--cores", "1"]);
    write(
        &server,
        &[r#"JSON.SET k $ '{"a":[1,2,3],"b":4}'"#, "JSON.DEL k $.a[0,2]", "JSON.SET k $[?(@==4)] 5 XX", "SET end 1"],
    );
    let commands = aof::commands_up_to(&server, &["SET", "end", "1"]);
    let paths = commands.iter().filter(|words| words[0].starts_with(b"JSON.")).map(|words| words[2].clone());
    assert_eq!(Vec::from_iter(paths), ["$", r#"$["a"][2]"#, r#"$["a"][0]"#, r#"$["b"]"#].map(str::as_bytes));
}

#[test]
fn the_document_is_recorded_if_that_is_shorter_or_a_name_needs_an_escape() {
    let server = Server::slotcore(&["--appendonly", "yes", "--cores", "1"]);
    let many = format!("JSON.SET many $ [{}0]", "1,".repeat(100));
    let names = r#"JSON.SET k $ {"a\"":1,"b\\":2}"#;
    write(
        &server,
        &[&many, "JSON.DEL many $[1:]", names, r#"JSON.SET k $["a\""] 3"#, r#"JSON.SET k $["b\\"] 4"#, "SET end 1"],
    );
    let commands = aof::commands_up_to(&server, &["SET", "end", "1"]);
    let recorded = commands.iter().filter(|words| words[0] == b"JSON.SET").map(|words| words[2..].join(&b' '));
    let expected = ["$ [1]", r#"$ {"a\"":1,"b\\":2}"#, r#"$['a"'] 3"#, r#"$ {"a\"":3,"b\\":4}"#];
    assert_eq!(Vec::from_iter(recorded.skip(1)), expected.map(str::as_bytes));
}

#[test]
fn a_change_below_a_name_with_an_escape_records_only_the_value_around_it() {
    let server = Server::slotcore(&["--appendonly", "yes", "--cores", "1"]);
    let document = r#"JSON.SET k $ {"large":"text","list":[{"n":0},{"b\\":{"n":1}},{"n":2}]}"#;
    write(
        &server,
        &[document, r#"JSON.NUMINCRBY k $.list[1]["b\\"].n 4"#, "JSON.NUMINCRBY k $..[?(@.n>0)].n 1", "SET end 1"],
    );
    let commands = aof::commands_up_to(&server, &["SET", "end", "1"]);
    let recorded = commands.iter().filter(|words| words[0] == b"JSON.SET").map(|words| words[2..].join(&b' '));
    let expected = [r#"$["list"][1] {"b\\":{"n":5}}"#, r#"$["list"] [{"n":0},{"b\\":{"n":6}},{"n":3}]"#];
    assert_eq!(Vec::from_iter(recorded.skip(1)), expected.map(str::as_bytes));
}

#[test]
fn a_change_below_a_name_with_an_escape_in_a_large_object_is_recorded_as_a_patch() {
    let server = Server::slotcore(&["--appendonly", "yes", "--cores", "1", "--enable-debug-command", "yes"]);
    let mut client = server.connect();
    client.must(&format!(r#"JSON.SET k $ {{"b\\":{{"n":1,"o":{{"x":1}},"a":[1,null]}},"z":"{}"}}"#, "z".repeat(5000)));
    for (change, is_short) in [
        (r#"JSON.NUMINCRBY k $["b\\"].n 4"#, true),
        (r#"JSON.SET k $["b\\"].o {"y":[null],"e":{}}"#, true),
        (r#"JSON.DEL k $["b\\"].a[0]"#, true),
        (r#"JSON.DEL k $["b\\"].n"#, true),
        (r#"JSON.SET k $["b\\"].new 1.0"#, true),
        (r#"JSON.SET k $["b\\"].o {"y":null}"#, false),
    ] {
        let before_bytes = client.info_number("aof_current_size");
        client.must(change);
        assert_eq!(client.info_number("aof_current_size") - before_bytes < 500, is_short, "{change}");
        let document = client.must("JSON.GET k");
        client.must("DEBUG LOADAOF");
        assert_eq!(client.must("JSON.GET k"), document, "{change}");
    }
}

#[test]
fn values_arrive_whole_by_migrate_by_backup_and_in_chunks() {
    let [source, target] = [(); 2].map(|()| node(Kind::Slotcore, &[]));
    write_all(&source);
    let (mut from, mut to) = (source.connect(), target.connect());
    from.must(&format!(r#"MIGRATE 127.0.0.1 {} "" 0 20000 COPY KEYS {KEYS}"#, target.port));
    // MIGRATE sends the time that is left.
    to.must("PEXPIREAT {t}doc 4102444800000");
    assert_eq!(digests(&target), digests(&source));

    to.must("FLUSHALL");
    let folder = fresh_dir().join("backup").display().to_string();
    cluster(&["backup", &source.address(), &folder]).must(0, &["Saved 7 keys"]);
    cluster(&["restore", &target.address(), &folder]).must(0, &["Copied 7 keys"]);
    cluster(&["restore", &target.address(), &folder]).must(0, &["Already there with the same contents: 7 keys"]);

    for (family, key) in [("BF", "{t}bloom"), ("CF", "{t}cuckoo")] {
        to.must(&format!("DEL {key}"));
        let mut cursor = 0;
        while let [next, chunk] = from.must(&format!("{family}.SCANDUMP {key} {cursor}")).items()
            && next.integer() != 0
        {
            cursor = next.integer();
            let (command, cursor) = (format!("{family}.LOADCHUNK"), cursor.to_string());
            assert!(!to.cmd(&[command.as_bytes(), key.as_bytes(), cursor.as_bytes(), chunk.bytes()]).is_error());
        }
    }
    assert_eq!(digests(&target), digests(&source));
}

#[test]
fn commands_that_redis_has_recorded_without_effect_do_not_stop_a_load() {
    let dir = fresh_dir();
    let lines = [
        "BF.RESERVE b 0.01 1 NONSCALING",
        "BF.ADD b first",
        "BF.ADD b refused",
        r#"JSON.SET k $ {"n":10,"r":[1]}"#,
        "JSON.NUMPOWBY k $.n 400",
        "JSON.MSET k $.r 2 k $.r[0] 3",
    ];
    let file = lines.map(|line| encode(&split_line(line))).concat();
    std::fs::write(dir.join("appendonly.aof"), file).expect("a file");
    let server = Server::slotcore(&["--appendonly", "yes", "--dir", dir.to_str().expect("a path of text")]);
    wait_until_loaded(&server);
    check(&mut server.connect(), &[("BF.CARD b", ":1"), ("JSON.GET k", r#"'{"n":0,"r":2}'"#)]);
}
