//! Backups, and the files that `restore` takes or refuses.

use std::fs;
use std::path::Path;
use std::slice::from_ref;

use super::*;
use crate::support::check;
use crate::tls::authority::Authority;

#[test]
fn a_backup_comes_from_the_replicas_and_restores_into_another_shape() {
    let (source, folder) = (three_shards(Kind::Slotcore, 1, &[]), Folder::new());
    wait_for("the replicas are linked", || {
        let knows_all = source[0].connect().must("CLUSTER NODES").text().matches("slave").count() == 3;
        knows_all && source[3..].iter().all(|node| node.connect().info("master_link_status").as_deref() == Some("up"))
    });
    fill(&source[..3], 100);
    let (entry, backup) = (source[0].address(), folder.path("new/backup"));
    let replicas: Vec<String> = source[3..].iter().map(Server::address).collect();
    cluster(&["backup", &entry, &backup]).must(0, &["Saved 700 keys", &replicas[0], &replicas[1], &replicas[2]]);
    cluster(&["backup", &entry, &backup]).must(1, &["has a backup or RDB files already"]);

    let target = standalone(Kind::Redis, &[]);
    cluster(&["restore", &target.address(), &backup]).must(0, &["Copied 700 keys and 1 library", "has 700 keys"]);
    assert_equal(&source[..3], from_ref(&target));
    check(
        &mut target.connect(),
        &[("FCALL one 0", ":1"), ("XPENDING stream:1 group", "[:1, '1-1', '1-1', [['consumer', '1']]]")],
    );
    cluster(&["restore", &target.address(), &backup]).must(0, &["Already there with the same contents: 700 keys"]);

    source[0].connect().must(&format!("CLUSTER SETSLOT 7 MIGRATING {}", node_id(&source[1])));
    cluster(&["backup", &source[2].address(), &folder.path("open")]).must(1, &["slot 7 is open"]);
}

#[test]
fn a_backup_during_which_a_slot_moves_is_incomplete_and_can_be_repeated() {
    let (source, folder) = (three_shards(Kind::Redis, 0, &[]), Folder::new());
    let (entry, backup) = (source[0].address(), folder.path("backup"));
    // The third shard's snapshot waits until the slot has moved.
    let mut held = source[2].connect();
    held.must("CONFIG SET repl-diskless-sync-delay 100");
    std::thread::scope(|scope| {
        let running = scope.spawn(|| cluster(&["backup", &entry, &backup]));
        wait_for("the snapshot is requested", || held.info_number("connected_slaves") == 1);
        cluster(&["backup", &entry, &backup]).must(1, &["another backup is writing"]);
        for node in [1, 0, 2] {
            source[node].connect().must(&format!("CLUSTER SETSLOT 7 NODE {}", node_id(&source[1])));
        }
        source[1].connect().must("CLUSTER BUMPEPOCH");
        held.must("CONFIG SET repl-diskless-sync-delay 0");
        running.join().expect("the backup ends").must(1, &["error: "]);
    });
    assert!(!Path::new(&backup).join("manifest.json").exists());
    cluster(&["restore", &entry, &backup]).must(1, &["has an incomplete backup"]);
    wait_for("the backup succeeds", || cluster(&["backup", &entry, &backup]).code == 0);
    cluster(&["restore", &entry, &backup]).must(0, &["Copied 0 keys"]);
}

#[test]
fn both_kinds_of_transfer_work_with_tls_and_passwords() {
    let (authority, folder) = (Authority::new(), Folder::new());
    let [ca, cert, key] = ["ca.crt", "node.crt", "node.key"].map(|file| authority.path(file));
    let tls = ["--tls", "--cacert", &ca, "--cert", &cert, "--key", &key];
    for (kind, diskless) in [(Kind::Slotcore, "no"), (Kind::Redis, "no"), (Kind::Redis, "yes")] {
        let node = authority.node(kind, &[&BASE[..], &["--repl-diskless-sync", diskless]].concat());
        fill(from_ref(&node.server), 10);
        node.server.connect().must("CONFIG SET requirepass secret");
        let (address, backup) = (format!("127.0.0.1:{}", node.tls_port), folder.path(&node.tls_port.to_string()));
        let secured = |words: &[&str]| cluster(&[words, &tls].concat());
        secured(&["backup", &address, &backup, "-a", "secret"]).must(0, &["Saved 70 keys"]);
        secured(&["restore", &address, &backup, "-a", "secret"]).must(0, &["same contents: 70 keys"]);
        let target = standalone(Kind::Slotcore, &[]);
        let import = ["import", &target.address(), "--cluster-from", &address, "--cluster-tls-only", "source"];
        secured(&import).must(1, &["the source: ", "with --cluster-from-pass"]);
        secured(&[&import[..], &["--cluster-from-pass", "secret", "--cluster-copy"]].concat())
            .must(0, &["has 70 keys"]);
    }
}

/// A cluster of three slotcore nodes wrote this backup.
pub const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/backup-1");

#[test]
fn a_backup_of_format_1_restores_whole() {
    let target = standalone(Kind::Slotcore, &[]);
    cluster(&["restore", &target.address(), FIXTURE]).must(0, &["Copied 4 keys and 1 library", "expired: 1 key"]);
    let table = [
        ("MGET foo bar gone", "['1', '2', nil]"),
        ("PEXPIRETIME bar", ":99999999999999"),
        ("HGETALL c", "['field', 'value']"),
        ("XLEN s", ":1"),
        ("FCALL one 0", ":1"),
    ];
    check(&mut target.connect(), &table);
}

#[test]
fn nothing_is_written_from_a_damaged_backup() {
    let target = standalone(Kind::Slotcore, &[]);
    let replace = |old: &'static str, new: &'static str| {
        move |bytes: &mut Vec<u8>| *bytes = String::from_utf8_lossy(bytes).replace(old, new).into_bytes()
    };
    let refused = |name: &str, damage: &dyn Fn(&mut Vec<u8>), error: &str| {
        let folder = Folder::new();
        for file in fs::read_dir(FIXTURE).expect("the fixture").map(|file| file.expect("a file")) {
            let mut bytes = fs::read(file.path()).expect("its bytes");
            if file.file_name() == name {
                damage(&mut bytes);
            }
            fs::write(folder.0.join(file.file_name()), bytes).expect("a copy");
        }
        cluster(&["restore", &target.address(), &folder.path("")]).must(1, &[name, error]);
        check(&mut target.connect(), &[("DBSIZE", ":0"), ("FUNCTION LIST", "[]")]);
    };
    let last = "shard-3-of-3.rdb";
    refused(last, &|bytes| bytes.truncate(50), "its size");
    refused(last, &|bytes| bytes[21] ^= 1, "checksum is wrong");
    // An RDB checksum of 0 means none.
    refused(last, &|bytes| bytes.iter_mut().rev().take(8).for_each(|byte| *byte = 0), "its SHA-256");
    refused("manifest.json", &|bytes| bytes.truncate(50), "damaged");
    refused("manifest.json", &replace("\"format\":1", "\"format\":2"), "has format 2");
    refused("manifest.json", &replace("shard-1", "../shard-1"), "not the name of a file");
    refused("manifest.json", &replace("16383", "16382"), "each slot exactly once");
}

#[test]
fn files_of_newer_servers_restore_or_name_what_is_not_supported() {
    let (target, folder) = (standalone(Kind::Slotcore, &[]), Folder::new());
    let restore = |items: &[u8], rest: &[u8]| {
        fs::write(folder.path("dump.rdb"), [items, b"\xff\0\0\0\0\0\0\0\0", rest].concat()).expect("a file");
        cluster(&["restore", &target.address(), &folder.path("")])
    };
    let hash =
        |key: u8, expiry: i64| [b"VALKEY080\x16\x01", &[key][..], b"\x01\x01f\x01v", &expiry.to_le_bytes()].concat();
    restore(b"REDIS0014\x00\x01a\x01b\x14\x01t\x0a\x0a\0\0\0\x01\0\x81a\x02\xff", b"").must(0, &["Copied 2 keys"]);
    restore(&hash(b'h', -1), b"").must(0, &["Copied 1 key "]);
    restore(&hash(b'e', i64::MAX), b"").must(0, &["Copied 1 key "]);
    restore(b"REDIS0014\x1c\x06events\x01\x00\x05\x03\x01v", b"").must(0, &["Copied 1 key "]);
    check(&mut target.connect(), &[("ARSCAN events 0 9", "[[:5, 'v']]")]);
    restore(b"REDIS0015\x00\x01l\x01m", b"").must(0, &["Copied 1 key "]);
    restore(&[b"VALKEY081", &hash(b'n', i64::MAX)[9..]].concat(), b"").must(0, &["Copied 1 key "]);
    restore(b"REDIS0015\x00\x01x\x01y\x63\x01k", b"")
        .must(1, &["the key 'k' is a value of the unknown type 99", "delete it or"]);
    restore(b"REDIS0015\x00\x01x\x01y\xf0", b"").must(1, &["240 is no type", "copy the keys one by one"]);
    restore(b"REDIS0009\x00\x01x\x01y", b"*1\r\n").must(1, &["more data follows"]);
    check(&mut target.connect(), &[("MGET a l x", "['b', 'm', nil]"), ("SMEMBERS t", "['a']"), ("HGET h f", "'v'")]);
}
