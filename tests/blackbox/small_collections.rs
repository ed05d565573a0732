//! The memory of a small collection depends only on its content.

use crate::support::{Client, Server};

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
