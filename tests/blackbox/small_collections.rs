//! The memory of a small collection depends only on its content.

use crate::support::table::on_newer_with;
use crate::support::{Client, Server, check};

/// The command that adds an element, the words of an element, and the request that removes it. `#` is its number.
const SHAPES: [(&str, &str, &str); 5] = [
    ("RPUSH", "element:#", "LREM k 1 element:#"),
    ("SADD", "member:#", "SREM k member:#"),
    ("SADD", "900000000000#", "SREM k 900000000000#"),
    ("ZADD", "# member:#", "ZREM k member:#"),
    ("HSET", "field:# value", "HDEL k field:#"),
];

fn usage(client: &mut Client) -> i64 {
    client.must("MEMORY USAGE k").integer()
}

#[test]
fn a_collection_has_one_size_however_it_came() {
    let server = Server::slotcore(&["--enable-debug-command", "yes", "--appendonly", "yes", "--appendfsync", "no"]);
    let client = &mut server.connect();
    client.must("CONFIG SET set-max-listpack-entries 512 zset-max-listpack-entries 512 hash-max-listpack-entries 512");
    // 300 elements are too many for the entry.
    for ((command, element, removal), count) in SHAPES.into_iter().flat_map(|shape| [(shape, 3), (shape, 300)]) {
        let numbered = |text: &str, number: usize| text.replace('#', &number.to_string());
        let elements: Vec<_> = (0..500).map(|number| numbered(element, number)).collect();
        client.must(&format!("{command} k {}", elements[..count].join(" ")));
        let first = (usage(client), client.must("DEBUG DIGEST-VALUE k"));
        let check = |client: &mut Client, way: &str| {
            assert_eq!((usage(client), client.must("DEBUG DIGEST-VALUE k")), first, "{count} of {element}: {way}");
        };
        client.must(&format!("{command} k {}", elements[count..].join(" ")));
        client.pipeline(&(count..500).map(|number| numbered(removal, number)).collect::<Vec<_>>());
        check(client, "grown and shrunk");
        let store = match command {
            "RPUSH" => "SORT k BY nosort STORE k",
            "SADD" => "SUNIONSTORE k k",
            "ZADD" => "ZRANGESTORE k k 0 -1",
            _ => "HSET k field:1 value",
        };
        for way in ["DEBUG LOADAOF", "DEBUG RELOAD", "COPY k longer;RENAME longer k", "EXPIRE k 999;PERSIST k", store] {
            way.split(';').for_each(|line| _ = client.must(line));
            check(client, way);
        }
        let payload = client.must("DUMP k");
        assert_eq!(client.cmd(&[b"RESTORE", &b"k"[..], b"0", payload.bytes(), b"REPLACE"]).to_string(), "+OK");
        check(client, "RESTORE");
        client.must("DEL k");
    }
}

/// The request that adds an element to `k` and the one that removes it, and the large encoding with its type in RDB.
const LARGE_ENCODINGS: [(&str, &str, &str, u8); 3] = [
    ("HSET k # #", "HDEL k #", "'hashtable'", 4),
    ("SADD k #", "SREM k #", "'hashtable'", 2),
    ("ZADD k 1.5 #", "ZREM k #", "'skiplist'", 5),
];

#[test]
fn a_long_element_gives_the_large_encoding_for_good() {
    on_newer_with("a long element", &["--enable-debug-command", "yes"], |server| {
        let (client, long) = (&mut server.connect(), "x".repeat(65));
        for (add, remove, encoding, rdb_type) in LARGE_ENCODINGS {
            client.must(&add.replace('#', "short"));
            client.must(&add.replace('#', &long));
            let digest = client.must("DEBUG DIGEST-VALUE k");
            let payload = client.must("DUMP k");
            assert_eq!(payload.bytes()[0], rdb_type, "{add}");
            assert_eq!(client.cmd(&[b"RESTORE", &b"k"[..], b"0", payload.bytes(), b"REPLACE"]).to_string(), "+OK");
            check(client, &[("OBJECT ENCODING k", encoding), ("DEBUG RELOAD", "+OK"), ("OBJECT ENCODING k", encoding)]);
            assert_eq!(client.must("DEBUG DIGEST-VALUE k"), digest, "{add}");
            client.must(&remove.replace('#', &long));
            check(client, &[("COPY k other", ":1"), ("RENAME other k", "+OK"), ("OBJECT ENCODING k", encoding)]);
            assert_eq!(client.must("DUMP k").bytes()[0], rdb_type, "{add}");
            check(client, &[("DEBUG RELOAD", "+OK"), ("OBJECT ENCODING k", "'listpack'"), ("DEL k", ":1")]);
        }
    });
}

#[test]
fn a_long_element_adds_little_more_than_its_bytes() {
    let server = Server::slotcore(&["--enable-debug-command", "yes"]);
    let client = &mut server.connect();
    for (add, ..) in LARGE_ENCODINGS {
        let [short_bytes, long_bytes] = [64, 65].map(|length| {
            client.must("DEL k");
            for element in ["a", &"x".repeat(length), "b"] {
                client.must(&add.replace('#', element));
            }
            let bytes = usage(client);
            client.must("DEBUG RELOAD");
            assert_eq!(usage(client), bytes, "{add} with {length} bytes");
            bytes
        });
        assert!(long_bytes <= short_bytes + 32, "{add}: {short_bytes} and {long_bytes}");
    }
}

#[test]
fn a_hash_stays_in_its_entry_while_it_counts() {
    let server = Server::slotcore(&["--enable-debug-command", "yes"]);
    let client = &mut server.connect();
    client.must(&format!("SET k {}", "x".repeat(36)));
    let string_bytes = usage(client);
    client.must("DEL k");
    client.must("HSET k visits 1000 name somebody");
    let address = |client: &mut Client| client.must("DEBUG OBJECT k").text().split(' ').nth(1).map(str::to_owned);
    let first = address(client);
    for visits in 1001..1010 {
        assert_eq!(client.must("HINCRBY k visits 1").integer(), visits);
        assert_eq!((usage(client), &address(client)), (string_bytes, &first));
    }
}
