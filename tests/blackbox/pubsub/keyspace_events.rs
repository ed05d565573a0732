//! The events of missed and overwritten keys, and of the fields of hashes. The tests also run against Redis 8.8.

use crate::support::{Kind, Server};

/// Sends each line to a node with these event `flags`, and compares what it publishes, as `channel message; ...`. Channels
/// are shown without their first underscores, and `keyevent@0__:` is left out.
fn check_events(name: &str, flags: &str, rows: &[(&str, &str)]) {
    let redis = Kind::Redis8.is_there(name).then_some(Kind::Redis8);
    for kind in [Kind::Slotcore].into_iter().chain(redis) {
        let server = Server::start(kind, &[]);
        let (client, listener) = (&mut server.connect(), &mut server.connect());
        for line in ["MSET string v other v", "RPUSH list 1", "SADD set 1", "ZADD zset 1 a", "HSET hash a 1 b 2 c 3"] {
            client.must(line);
        }
        client.must(&format!("CONFIG SET notify-keyspace-events {flags}"));
        listener.must("PSUBSCRIBE __*");
        for (line, expected) in rows {
            client.line(line);
            client.must("PUBLISH __end here");
            let messages = std::iter::repeat_with(|| listener.read());
            let texts = messages.map(|message| format!("{} {}", message.items()[2].text(), message.items()[3].text()));
            let events: Vec<String> = texts.take_while(|text| text != "__end here").collect();
            let shown = events.iter().map(|text| text[2..].trim_start_matches("keyevent@0__:"));
            assert_eq!(shown.collect::<Vec<_>>().join("; "), *expected, "{kind:?}: {line}");
        }
    }
}

#[test]
fn writes_that_read_tell_of_a_miss_and_object_does_not() {
    check_events(
        "keymiss",
        "Em",
        &[
            ("GETDEL none", "keymiss none"),
            ("GETEX none PERSIST", "keymiss none"),
            ("PFCOUNT none", "keymiss none"),
            ("XACK none group 1", "keymiss none"),
            ("XAUTOCLAIM none group consumer 0 0", "keymiss none"),
            ("LCS list none", "keymiss none"),
            ("OBJECT ENCODING none", ""),
            ("GETSET first v", "keymiss first"),
            ("SET second v GET", "keymiss second"),
            ("SET second v GET", ""),
        ],
    );
}

#[test]
fn a_value_that_is_replaced_as_a_whole_is_overwritten() {
    check_events(
        "overwritten",
        "Eoc",
        &[
            ("SET new v", ""),
            ("SET string 1", "overwritten string"),
            ("SET string v NX", ""),
            ("INCR string", ""),
            ("APPEND string x", ""),
            ("SETEX string 100 v", "overwritten string"),
            ("GETSET string v", "overwritten string"),
            ("SORT list STORE string", "overwritten string; type_changed string"),
            ("MSET string v", "overwritten string; type_changed string"),
            ("BITOP NOT list string", "overwritten list; type_changed list"),
            ("SUNIONSTORE set set", "overwritten set"),
            ("SUNIONSTORE new none", ""),
            ("ZRANGESTORE set zset 0 -1", "overwritten set; type_changed set"),
            ("SET set v PXAT 1", ""),
            (
                r#"RESTORE zset 0 "\x00\x01x\x0a\x00\x22\x80\x86_\xbd\xe8H\xd0" REPLACE"#,
                "overwritten zset; type_changed zset",
            ),
        ],
    );
}

#[test]
fn each_class_of_overwriting_has_its_place_among_the_events() {
    check_events(
        "type_changed",
        "EAc",
        &[
            ("SET string w", "set string"),
            ("SET list w", "type_changed list; set list"),
            ("COPY string set REPLACE", "copy_to set; type_changed set"),
            ("RENAME string zset", "rename_from string; rename_to zset; type_changed zset"),
        ],
    );
}

#[test]
fn each_channel_of_subkeys_has_its_format() {
    check_events(
        "channels of subkeys",
        "hSTIV",
        &[
            (
                "HSET hash a 1 long 2",
                "subkeyspace@0__:hash hset|1:a,4:long; subkeyevent@0__:hset 4:hash|1:a,4:long; \
                 subkeyspaceitem@0__:hash\na hset; subkeyspaceitem@0__:hash\nlong hset; \
                 subkeyspaceevent@0__:hset|hash 1:a,4:long",
            ),
            (
                r#"HSET "a\nb" f 1"#,
                "subkeyspace@0__:a\nb hset|1:f; subkeyevent@0__:hset 3:a\nb|1:f; subkeyspaceevent@0__:hset|a\nb 1:f",
            ),
            ("CONFIG SET notify-keyspace-events gSTIV", ""),
            ("HSET hash a 1", ""),
        ],
    );
}

#[test]
fn fields_that_expire_are_named_also_when_their_removal_is_recorded() {
    let server = Server::slotcore(&["--notify-keyspace-events", "hT", "--appendonly", "yes"]);
    let (client, listener) = (&mut server.connect(), &mut server.connect());
    listener.must("SUBSCRIBE __subkeyevent@0__:hexpired");
    client.must("HSETEX hash PX 1 FIELDS 1 a 1");
    assert_eq!(listener.read().items()[2].text(), "4:hash|1:a");
}

#[test]
fn events_of_subkeys_name_the_fields_that_have_changed() {
    check_events(
        "fields in events",
        "hS",
        &[
            ("HSETNX hash a 1", ""),
            ("HSETNX hash d 1", "subkeyspace@0__:hash hset|1:d"),
            ("HINCRBY hash a 1", "subkeyspace@0__:hash hincrby|1:a"),
            ("HINCRBYFLOAT hash a 1", "subkeyspace@0__:hash hincrbyfloat|1:a"),
            ("HDEL hash d none d c", "subkeyspace@0__:hash hdel|1:d,1:c"),
            ("HEXPIRE hash 100 FIELDS 2 a none", "subkeyspace@0__:hash hexpire|1:a"),
            ("HPERSIST hash FIELDS 2 a b", "subkeyspace@0__:hash hpersist|1:a"),
            ("HGETDEL hash FIELDS 2 none b", "subkeyspace@0__:hash hdel|1:b"),
            ("HSETEX hash EX 100 FIELDS 1 e 1", "subkeyspace@0__:hash hset|1:e; subkeyspace@0__:hash hexpire|1:e"),
            ("HGETEX hash EXAT 1 FIELDS 1 e", "subkeyspace@0__:hash hdel|1:e"),
        ],
    );
}
