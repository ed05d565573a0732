//! Streams and consumer groups, as tables.

pub mod newer;

use std::time::{SystemTime, UNIX_EPOCH};

use crate::support::{Client, Kind, Reply, Server, Value, check, on_both, on_both_with};

fn table(rows: &[(&str, &str)]) {
    on_both(|server| check(&mut server.connect(), rows));
}

const INVALID_ID: &str = "-ERR Invalid stream ID specified as stream command argument";
const NOT_AN_INTEGER: &str = "-ERR value is not an integer or out of range";
const SYNTAX: &str = "-ERR syntax error";
const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";
const TOO_SMALL: &str = "-ERR The ID specified in XADD is equal or smaller than the target stream top item";

#[test]
fn xadd_gives_ids_that_only_grow() {
    table(&[
        ("XADD s 5-3 a 1", "'5-3'"),
        ("XADD s 5-3 a 1", TOO_SMALL),
        ("XADD s 4 a 1", TOO_SMALL),
        ("XADD s 5-* a 1", "'5-4'"),
        ("XADD s 6-* a 1", "'6-0'"),
        ("XADD s 6 a 1", TOO_SMALL),
        ("XADD s 7 a 1", "'7-0'"),
        ("XADD s 8-18446744073709551615 a 1", "'8-18446744073709551615'"),
        ("XLEN s", ":5"),
        ("XADD z 0-0 a 1", "-ERR The ID specified in XADD must be greater than 0-0"),
        ("XADD z 0 a 1", "-ERR The ID specified in XADD must be greater than 0-0"),
        ("EXISTS z", ":0"),
        ("XADD z 0-* a 1", "'0-1'"),
        ("XADD z 18446744073709551615-18446744073709551614 a 1", "'18446744073709551615-18446744073709551614'"),
        ("XADD z * a 1", "'18446744073709551615-18446744073709551615'"),
        ("XADD z * a 1", "-ERR The stream has exhausted the last possible ID, unable to add more items"),
        ("XADD s x a 1", INVALID_ID),
        ("XADD s 9-x a 1", INVALID_ID),
        ("XADD s - a 1", INVALID_ID),
        ("XADD s 18446744073709551616 a 1", INVALID_ID),
        ("XADD s 9 a", "-ERR wrong number of arguments for 'xadd' command"),
        ("XADD s 9 a 1 b", "-ERR wrong number of arguments for 'xadd' command"),
        ("XADD s * a", "-ERR wrong number of arguments for 'xadd' command"),
        ("SET k v", "+OK"),
        ("XADD k * a 1", WRONG_TYPE),
        ("XADD missing NOMKSTREAM 1-1 a 1", "nil"),
        ("EXISTS missing", ":0"),
        ("XADD s NOMKSTREAM 9-1 a 1", "'9-1'"),
        ("TYPE s", "+stream"),
        ("OBJECT ENCODING s", "'stream'"),
    ]);
}

#[test]
fn xadd_without_an_id_takes_the_time() {
    on_both(|server| {
        let mut client = server.connect();
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970").as_millis() as i64;
        let id = client.must("XADD s * a 1").text();
        let (ms, seq) = id.split_once('-').expect("an id");
        assert!((ms.parse::<i64>().expect("milliseconds") - now_ms).abs() < 20_000, "{id} at {now_ms}");
        assert_eq!(seq, "0");
        let far = "33177117420000-7";
        client.must(&format!("XADD s {far} a 1"));
        assert_eq!(client.must("XADD s * a 1").text(), "33177117420000-8");
    });
}

#[test]
fn ranges_may_be_open_cut_short_and_turned_round() {
    table(&[
        ("XADD s 1-0 a 1", "'1-0'"),
        ("XADD s 1-1 a 2 b x", "'1-1'"),
        ("XADD s 2-0 a 3", "'2-0'"),
        (r#"XADD s 3-0 "" "\x00\r\n" -7 007"#, "'3-0'"),
        (
            "XRANGE s - +",
            r"[['1-0', ['a', '1']], ['1-1', ['a', '2', 'b', 'x']], ['2-0', ['a', '3']], ['3-0', ['', '\x00\r\n', '-7', '007']]]",
        ),
        ("XREVRANGE s + - COUNT 2", r"[['3-0', ['', '\x00\r\n', '-7', '007']], ['2-0', ['a', '3']]]"),
        ("XRANGE s 1 1", "[['1-0', ['a', '1']], ['1-1', ['a', '2', 'b', 'x']]]"),
        ("XRANGE s (1 (2", "[['1-1', ['a', '2', 'b', 'x']], ['2-0', ['a', '3']]]"),
        ("XRANGE s (1 (2-0", "[['1-1', ['a', '2', 'b', 'x']]]"),
        ("XREVRANGE s (2 (1-0", "[['2-0', ['a', '3']], ['1-1', ['a', '2', 'b', 'x']]]"),
        ("XRANGE s 2 1", "[]"),
        ("XRANGE s - + COUNT 0", "nil*"),
        ("XRANGE s - + COUNT -1", "nil*"),
        ("XRANGE s - + COUNT 1 COUNT 2", "[['1-0', ['a', '1']], ['1-1', ['a', '2', 'b', 'x']]]"),
        ("XRANGE s - + COUNT", SYNTAX),
        ("XRANGE s - + LIMIT 1", SYNTAX),
        ("XRANGE s - + COUNT x", NOT_AN_INTEGER),
        ("XRANGE s x +", INVALID_ID),
        ("XRANGE s (- +", INVALID_ID),
        ("XRANGE s ( +", INVALID_ID),
        ("XRANGE s (18446744073709551615-18446744073709551615 +", "-ERR invalid start ID for the interval"),
        ("XRANGE s - (0-0", "-ERR invalid end ID for the interval"),
        ("XRANGE missing - +", "[]"),
        ("XRANGE missing - + COUNT 0", "[]"),
        ("XLEN missing", ":0"),
        ("SET k v", "+OK"),
        ("XRANGE k - +", WRONG_TYPE),
        ("XLEN k", WRONG_TYPE),
    ]);
}

#[test]
fn xdel_and_xsetid_leave_a_stream_that_remembers() {
    table(&[
        ("XADD s 1 a 1", "'1-0'"),
        ("XADD s 2 a 2", "'2-0'"),
        ("XADD s 3 a 3", "'3-0'"),
        ("XDEL s 2 2 9", ":1"),
        ("XDEL s 1 x", INVALID_ID),
        ("XLEN s", ":2"),
        ("XDEL s 1 3", ":2"),
        ("XLEN s", ":0"),
        ("EXISTS s", ":1"),
        ("XRANGE s - +", "[]"),
        ("XADD s 3 a 1", TOO_SMALL),
        ("XADD s 4 a 1", "'4-0'"),
        ("XDEL missing 1", ":0"),
        ("XSETID s 3", "-ERR The ID specified in XSETID is smaller than the target stream top item"),
        (
            "XSETID s 9 ENTRIESADDED 0",
            "-ERR The entries_added specified in XSETID is smaller than the target stream length",
        ),
        ("XSETID s 9 ENTRIESADDED -1", "-ERR entries_added must be positive"),
        (
            "XSETID s 9 MAXDELETEDID 10",
            "-ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
        ),
        ("XSETID s 9 ENTRIESADDED", SYNTAX),
        ("XSETID s 9 BOGUS 1", SYNTAX),
        ("XSETID s +", INVALID_ID),
        ("XSETID missing 1", "-ERR no such key"),
        ("XSETID s 9-9 ENTRIESADDED 100 MAXDELETEDID 5-5", "+OK"),
        ("XADD s 9-9 a 1", TOO_SMALL),
        ("XADD s 9-* a 1", "'9-10'"),
        ("SET k v", "+OK"),
        ("XDEL k 1", WRONG_TYPE),
        ("XSETID k 1", WRONG_TYPE),
    ]);
}

#[test]
fn trimming_is_exact_or_by_nodes_of_the_configured_size() {
    const LIMIT: &str = "-ERR syntax error, LIMIT cannot be used without";
    on_both_with(&["--stream-node-max-entries", "3"], |server| {
        let mut client = server.connect();
        for ms in 1..=10 {
            client.must(&format!("XADD s {ms} n {ms}"));
        }
        check(
            &mut client,
            &[
                ("XTRIM s MAXLEN ~ 8", ":0"),
                ("XTRIM s MAXLEN ~ 7", ":3"),
                ("XTRIM s MAXLEN ~ 0 LIMIT 5", ":3"),
                ("XTRIM s MINID ~ 9", ":0"),
                ("XTRIM s MINID = 9", ":2"),
                ("XRANGE s - +", "[['9-0', ['n', '9']], ['10-0', ['n', '10']]]"),
                ("XADD s MAXLEN 2 11 n 11", "'11-0'"),
                ("XADD s MINID 11 12 n 12", "'12-0'"),
                ("XLEN s", ":2"),
                ("XADD s MAXLEN = 0 13 n 13", "'13-0'"),
                ("XLEN s", ":0"),
                ("EXISTS s", ":1"),
                ("XTRIM missing MAXLEN 1", ":0"),
                ("XTRIM s MAXLEN ~", NOT_AN_INTEGER),
                ("XTRIM s MAXLEN x", NOT_AN_INTEGER),
                ("XTRIM s MAXLEN -1", "-ERR The MAXLEN argument must be >= 0."),
                ("XTRIM s MAXLEN ~ 1 LIMIT -1", "-ERR The LIMIT argument must be >= 0."),
                ("XTRIM s MINID x", INVALID_ID),
                ("XTRIM s MAXLEN 1 LIMIT 1", &format!("{LIMIT} the special ~ option")),
                ("XTRIM s LIMIT 1", &format!("{LIMIT} specifying a trimming strategy")),
                ("XTRIM s LIMIT 0", "-ERR syntax error, XTRIM must be called with a trimming strategy"),
                ("XADD s LIMIT 1 14 a 1", &format!("{LIMIT} specifying a trimming strategy")),
                (
                    "XTRIM s MAXLEN 1 MINID 1",
                    "-ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
                ),
                ("XTRIM s BOGUS 1", SYNTAX),
            ],
        );
    });
}

#[test]
fn xread_reads_on_from_an_id_in_several_streams() {
    table(&[
        ("XADD s 1 a 1", "'1-0'"),
        ("XADD s 2 a 2", "'2-0'"),
        ("XADD t 5 b 1", "'5-0'"),
        ("XREAD STREAMS s t 0 0", "[['s', [['1-0', ['a', '1']], ['2-0', ['a', '2']]]], ['t', [['5-0', ['b', '1']]]]]"),
        ("XREAD COUNT 1 STREAMS s t 0 5", "[['s', [['1-0', ['a', '1']]]]]"),
        ("XREAD COUNT -1 STREAMS s missing 1 0", "[['s', [['2-0', ['a', '2']]]]]"),
        ("XREAD STREAMS s 2", "nil*"),
        ("XREAD STREAMS s $", "nil*"),
        ("XREAD STREAMS s 18446744073709551615-18446744073709551615", "nil*"),
        ("XREAD BLOCK 1 STREAMS s missing $ $", "nil*"),
        ("HELLO 3", "?"),
        ("XREAD STREAMS s t 1 0", "{'s': [['2-0', ['a', '2']]], 't': [['5-0', ['b', '1']]]}"),
        ("XREAD STREAMS s 2", "null"),
        ("XRANGE s - + COUNT 0", "null"),
        ("HELLO 2", "?"),
        (
            "XREAD STREAMS s >",
            "-ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
        ),
        ("XREAD COUNT x STREAMS s 0", NOT_AN_INTEGER),
        ("XREAD BLOCK x STREAMS s 0", "-ERR timeout is not an integer or out of range"),
        ("XREAD BLOCK -1 STREAMS s 0", "-ERR timeout is negative"),
        ("XREAD NOACK STREAMS s 0", "-ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead."),
        (
            "XREAD GROUP g c STREAMS s 0",
            "-ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead.",
        ),
        ("XREAD COUNT 1 BOGUS", SYNTAX),
        ("XREAD COUNT 1 STREAMS", SYNTAX),
        ("SET k v", "+OK"),
        ("XREAD STREAMS s k 0 0", WRONG_TYPE),
    ]);
}

#[test]
fn a_group_gives_each_entry_to_one_consumer_until_it_is_acknowledged() {
    table(&[
        (
            "XGROUP CREATE s g $",
            "-ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an empty stream automatically.",
        ),
        ("XGROUP CREATE s g $ MKSTREAM", "+OK"),
        ("XGROUP CREATE s g $", "-BUSYGROUP Consumer Group name already exists"),
        ("XADD s 1 a 1", "'1-0'"),
        ("XADD s 2 a 2", "'2-0'"),
        ("XADD s 3 a 3", "'3-0'"),
        ("XREADGROUP GROUP g ann COUNT 1 STREAMS s >", "[['s', [['1-0', ['a', '1']]]]]"),
        ("XREADGROUP GROUP g bob STREAMS s >", "[['s', [['2-0', ['a', '2']], ['3-0', ['a', '3']]]]]"),
        ("XREADGROUP GROUP g ann STREAMS s >", "nil*"),
        ("XREADGROUP GROUP g ann STREAMS s 0", "[['s', [['1-0', ['a', '1']]]]]"),
        ("XREADGROUP GROUP g bob COUNT 1 STREAMS s 2", "[['s', [['3-0', ['a', '3']]]]]"),
        ("XREADGROUP GROUP g new STREAMS s 0", "[['s', []]]"),
        ("XPENDING s g", "[:3, '1-0', '3-0', [['ann', '1'], ['bob', '2']]]"),
        ("XDEL s 2", ":1"),
        ("XREADGROUP GROUP g bob STREAMS s 0", "[['s', [['2-0', nil*], ['3-0', ['a', '3']]]]]"),
        ("XACK s g 2 3 3 9", ":2"),
        ("XACK s g x", INVALID_ID),
        ("XACK s nog x", ":0"),
        ("XACK missing g 1", ":0"),
        ("XPENDING s g", "[:1, '1-0', '1-0', [['ann', '1']]]"),
        ("XGROUP DELCONSUMER s g ann", ":1"),
        ("XGROUP DELCONSUMER s g ann", ":0"),
        ("XPENDING s g", "[:0, nil, nil, nil*]"),
        ("XADD s 4 a 4", "'4-0'"),
        ("XREADGROUP GROUP g ann NOACK STREAMS s >", "[['s', [['4-0', ['a', '4']]]]]"),
        ("XREADGROUP GROUP g ann STREAMS s 0", "[['s', []]]"),
        ("XGROUP SETID s g 3", "+OK"),
        ("XREADGROUP GROUP g ann STREAMS s >", "[['s', [['4-0', ['a', '4']]]]]"),
        ("XGROUP SETID s g -", "+OK"),
        (
            "XREADGROUP GROUP g bob COUNT 9 STREAMS s >",
            "[['s', [['1-0', ['a', '1']], ['3-0', ['a', '3']], ['4-0', ['a', '4']]]]]",
        ),
        ("XPENDING s g", "[:3, '1-0', '4-0', [['bob', '3']]]"),
        ("XGROUP DESTROY s g", ":1"),
        ("XGROUP DESTROY s g", ":0"),
    ]);
}

#[test]
fn group_commands_say_what_they_miss() {
    const NO_GROUP: &str = "-NOGROUP No such key 's' or consumer group 'nog'";
    const NO_GROUP_HERE: &str = "-NOGROUP No such consumer group 'nog' for key name 's'";
    table(&[
        ("XADD s 1 a 1", "'1-0'"),
        (
            "XREADGROUP GROUP nog c STREAMS s >",
            "-NOGROUP No such key 's' or consumer group 'nog' in XREADGROUP with GROUP option",
        ),
        (
            "XREADGROUP GROUP nog c STREAMS s x",
            "-NOGROUP No such key 's' or consumer group 'nog' in XREADGROUP with GROUP option",
        ),
        ("XPENDING s nog", NO_GROUP),
        ("XCLAIM s nog c 0 1", NO_GROUP),
        ("XAUTOCLAIM s nog c 0 0", NO_GROUP),
        ("XGROUP SETID s nog 0", NO_GROUP_HERE),
        ("XGROUP CREATECONSUMER s nog c", NO_GROUP_HERE),
        ("XGROUP DELCONSUMER s nog c", NO_GROUP_HERE),
        ("XINFO CONSUMERS s nog", NO_GROUP_HERE),
        ("XINFO GROUPS s", "[]"),
        ("XINFO GROUPS missing", "-ERR no such key"),
        ("XINFO STREAM missing", "-ERR no such key"),
        ("XGROUP CREATE s g x", INVALID_ID),
        ("XGROUP CREATE s g 0 ENTRIESREAD -2", "-ERR value for ENTRIESREAD must be positive or -1"),
        ("XGROUP CREATE s g 0 ENTRIESREAD x", NOT_AN_INTEGER),
        (
            "XGROUP CREATE s g 0 BOGUS",
            "-ERR unknown subcommand or wrong number of arguments for 'CREATE'. Try XGROUP HELP.",
        ),
        (
            "XGROUP SETID s g 0 MKSTREAM",
            "-ERR unknown subcommand or wrong number of arguments for 'SETID'. Try XGROUP HELP.",
        ),
        ("XGROUP CREATE s g 0", "+OK"),
        ("XGROUP CREATECONSUMER s g c", ":1"),
        ("XGROUP CREATECONSUMER s g c", ":0"),
        ("XREADGROUP GROUP g c STREAMS s $", "-ERR The $ ID is meaningless in the context of XREADGROUP: ..."),
        ("XREADGROUP COUNT 1 BLOCK 1 STREAMS s >", "-ERR Missing GROUP option for XREADGROUP"),
        (
            "XREADGROUP GROUP g c BLOCK 1 STREAMS missing >",
            "-NOGROUP No such key 'missing' or consumer group 'g' in XREADGROUP with GROUP option",
        ),
        ("XINFO STREAM s BOGUS", "-ERR unknown subcommand or wrong number of arguments for 'STREAM'. Try XINFO HELP."),
        (
            "XINFO STREAM s FULL COUNT",
            "-ERR unknown subcommand or wrong number of arguments for 'STREAM'. Try XINFO HELP.",
        ),
        ("XINFO BOGUS s", "-ERR unknown subcommand 'BOGUS'. Try XINFO HELP."),
        ("XGROUP", "-ERR wrong number of arguments for 'xgroup' command"),
        ("XGROUP CREATE s", "-ERR wrong number of arguments for 'xgroup|create' command"),
        ("SET k v", "+OK"),
        ("XGROUP CREATE k g 0 MKSTREAM", WRONG_TYPE),
        ("XREADGROUP GROUP g c STREAMS k >", WRONG_TYPE),
        ("XACK k g 1", WRONG_TYPE),
        ("XPENDING k g", WRONG_TYPE),
        ("XCLAIM k g c 0 1", WRONG_TYPE),
        ("XAUTOCLAIM k g c 0 0", WRONG_TYPE),
        ("XINFO STREAM k", WRONG_TYPE),
    ]);
}

#[test]
fn claiming_moves_entries_and_forgets_deleted_ones() {
    table(&[
        ("XGROUP CREATE s g 0 MKSTREAM", "+OK"),
        ("XADD s 1 a 1", "'1-0'"),
        ("XADD s 2 a 2", "'2-0'"),
        ("XADD s 3 a 3", "'3-0'"),
        ("XADD s 4 a 4", "'4-0'"),
        ("XREADGROUP GROUP g ann COUNT 3 STREAMS s >", "?"),
        ("XCLAIM s g bob 0 1", "[['1-0', ['a', '1']]]"),
        ("XCLAIM s g bob 10000000 2", "[]"),
        ("XCLAIM s g bob 0 2 4 JUSTID", "['2-0']"),
        ("XCLAIM s g bob 0 4 FORCE JUSTID", "['4-0']"),
        ("XPENDING s g", "[:4, '1-0', '4-0', [['ann', '1'], ['bob', '3']]]"),
        ("XDEL s 2", ":1"),
        ("XCLAIM s g ann 0 2", "[]"),
        ("XPENDING s g", "[:3, '1-0', '4-0', [['ann', '1'], ['bob', '2']]]"),
        ("XAUTOCLAIM s g cat 0 - COUNT 1", "['3-0', [['1-0', ['a', '1']]], []]"),
        ("XDEL s 3", ":1"),
        ("XAUTOCLAIM s g cat 0 (1-0 JUSTID", "['0-0', ['4-0'], ['3-0']]"),
        ("XAUTOCLAIM s g ann 10000000 0", "['0-0', [], []]"),
        ("XPENDING s g", "[:2, '1-0', '4-0', [['cat', '2']]]"),
        ("XCLAIM s g ann x 1", "-ERR Invalid min-idle-time argument for XCLAIM"),
        ("XCLAIM s g ann 0 1 IDLE x", "-ERR Invalid IDLE option argument for XCLAIM"),
        ("XCLAIM s g ann 0 1 TIME x", "-ERR Invalid TIME option argument for XCLAIM"),
        ("XCLAIM s g ann 0 1 RETRYCOUNT x", "-ERR Invalid RETRYCOUNT option argument for XCLAIM"),
        ("XCLAIM s g ann 0 1 LASTID x", INVALID_ID),
        ("XCLAIM s g ann 0 1 BOGUS", "-ERR Unrecognized XCLAIM option 'BOGUS'"),
        ("XCLAIM s g ann 0 1 IDLE", "-ERR Unrecognized XCLAIM option 'IDLE'"),
        ("XAUTOCLAIM s g ann x 0", "-ERR Invalid min-idle-time argument for XAUTOCLAIM"),
        ("XAUTOCLAIM s g ann 0 x", INVALID_ID),
        ("XAUTOCLAIM s g ann 0 0 COUNT 0", "-ERR COUNT must be > 0"),
        ("XAUTOCLAIM s g ann 0 0 COUNT x", "-ERR COUNT must be > 0"),
        ("XAUTOCLAIM s g ann 0 0 COUNT 9223372036854775807", "-ERR COUNT must be > 0"),
        ("XAUTOCLAIM s g ann 0 0 BOGUS", SYNTAX),
    ]);
}

#[test]
fn xpending_shows_who_has_what_how_often_and_how_long() {
    table(&[
        ("XGROUP CREATE s g 0 MKSTREAM", "+OK"),
        ("XADD s 1 a 1", "'1-0'"),
        ("XADD s 2 a 2", "'2-0'"),
        ("XADD s 3 a 3", "'3-0'"),
        ("XREADGROUP GROUP g ann COUNT 2 STREAMS s >", "?"),
        ("XREADGROUP GROUP g bob STREAMS s >", "?"),
        ("XCLAIM s g ann 0 1 TIME 1000 RETRYCOUNT 7 JUSTID", "['1-0']"),
        ("XPENDING s g - + 10 nobody", "[]"),
        ("XPENDING s g - + 0", "[]"),
        ("XPENDING s g - + -5", "[]"),
        ("XPENDING s g 9 +  10", "[]"),
        ("XPENDING s g (3-0 + 10", "[]"),
        ("XPENDING s g - + x", NOT_AN_INTEGER),
        ("XPENDING s g - +", SYNTAX),
        ("XPENDING s g IDLE 1 - +", SYNTAX),
        ("XPENDING s g IDLE x - + 1", NOT_AN_INTEGER),
        ("XPENDING s g x + 1", INVALID_ID),
        ("XPENDING s g - + 1 bob x y z", SYNTAX),
    ]);
    on_both(|server| {
        let mut client = server.connect();
        for line in ["XGROUP CREATE s g 0 MKSTREAM", "XADD s 1 a 1", "XADD s 2 a 2", "XADD s 3 a 3"] {
            client.must(line);
        }
        client.must("XREADGROUP GROUP g ann COUNT 2 STREAMS s >");
        client.must("XREADGROUP GROUP g bob STREAMS s >");
        client.must("XCLAIM s g ann 0 1 TIME 1000 RETRYCOUNT 7 JUSTID");
        let rows = |reply: Value| -> Vec<String> {
            let row = |row: &Value| format!("{} {} {}", row.items()[0].text(), row.items()[1].text(), row.items()[3]);
            reply.items().iter().map(row).collect()
        };
        assert_eq!(rows(client.must("XPENDING s g - + 10")), ["1-0 ann :7", "2-0 ann :1", "3-0 bob :1"]);
        assert_eq!(rows(client.must("XPENDING s g - + 1 ann")), ["1-0 ann :7"]);
        assert_eq!(rows(client.must("XPENDING s g IDLE 100000000 - + 10")), ["1-0 ann :7"]);
        let idle_ms = |reply: Value| reply.items()[0].items()[2].integer();
        assert!(idle_ms(client.must("XPENDING s g 1 1 1")) > 1_000_000_000_000);
        assert!((0..20_000).contains(&idle_ms(client.must("XPENDING s g 2 2 1"))));
    });
}

#[test]
fn xinfo_counts_what_is_there_and_what_was() {
    const NEW_GROUP: &str =
        "['name', 'g', 'consumers', :0, 'pending', :0, 'last-delivered-id', '0-0', 'entries-read', nil, 'lag', :2]";
    table(&[
        ("XADD s 1 a 1", "'1-0'"),
        ("XADD s 2 a 2", "'2-0'"),
        (
            "XINFO STREAM s",
            "['length', :2, 'radix-tree-keys', :1, 'radix-tree-nodes', :2, 'last-generated-id', '2-0', 'max-deleted-entry-id', '0-0', 'entries-added', :2, 'recorded-first-entry-id', '1-0', 'groups', :0, 'first-entry', ['1-0', ['a', '1']], 'last-entry', ['2-0', ['a', '2']]]",
        ),
        ("XGROUP CREATE s g 0", "+OK"),
        ("XINFO GROUPS s", &format!("[{NEW_GROUP}]")),
        ("XREADGROUP GROUP g ann COUNT 1 STREAMS s >", "?"),
        (
            "XINFO GROUPS s",
            "[['name', 'g', 'consumers', :1, 'pending', :1, 'last-delivered-id', '1-0', 'entries-read', :1, 'lag', :1]]",
        ),
        ("XDEL s 2", ":1"),
        ("XADD s 3 a 3", "'3-0'"),
        (
            "XINFO GROUPS s",
            "[['name', 'g', 'consumers', :1, 'pending', :1, 'last-delivered-id', '1-0', 'entries-read', :1, 'lag', nil]]",
        ),
        ("XDEL s 1 3", ":2"),
        (
            "XINFO STREAM s",
            "['length', :0, 'radix-tree-keys', :0, 'radix-tree-nodes', :1, 'last-generated-id', '3-0', 'max-deleted-entry-id', '3-0', 'entries-added', :3, 'recorded-first-entry-id', '0-0', 'groups', :1, 'first-entry', nil, 'last-entry', nil]",
        ),
        ("HELLO 3", "?"),
        (
            "XINFO GROUPS s",
            "[{'name': 'g', 'consumers': :1, 'pending': :1, 'last-delivered-id': '1-0', 'entries-read': :1, 'lag': :2}]",
        ),
    ]);
}

/// The value of a field in a flat list of names and values.
fn field(value: &Value, name: &str) -> Value {
    let at = value.items().iter().step_by(2).position(|item| item.text() == name);
    let at = at.unwrap_or_else(|| panic!("{value} has no {name}"));
    value.items()[2 * at + 1].clone()
}

/// 7.0 has the text for what is too large here.
#[test]
fn a_sequence_does_not_run_over_into_the_milliseconds() {
    let server = Server::slotcore(&[]);
    let last = "'8-18446744073709551615'";
    check(
        &mut server.connect(),
        &[("XADD s 8-18446744073709551615 a 1", last), ("XADD s 8-* a 1", TOO_SMALL), ("XADD s 9-* a 1", "'9-0'")],
    );
}

/// Of 7.2 alone: when a consumer was seen, and when it last got something.
#[test]
fn a_consumer_is_seen_when_it_asks_and_active_when_it_gets_something() {
    let server = Server::slotcore(&[]);
    let mut client = server.connect();
    client.must("XGROUP CREATE s g 0 MKSTREAM");
    check(&mut client, &[("XREADGROUP GROUP g ann STREAMS s >", "nil*"), ("XADD s 1 a 1", "'1-0'")]);
    let consumer = |client: &mut Client| client.must("XINFO CONSUMERS s g").items()[0].clone();
    let before = consumer(&mut client);
    assert_eq!(field(&before, "name").text(), "ann");
    assert_eq!(field(&before, "inactive").integer(), -1);
    assert!((0..20_000).contains(&field(&before, "idle").integer()));
    client.must("XREADGROUP GROUP g ann STREAMS s >");
    let after = consumer(&mut client);
    assert_eq!(field(&after, "pending").integer(), 1);
    assert!((0..20_000).contains(&field(&after, "inactive").integer()));
    let full = client.must("XINFO STREAM s FULL");
    let group = field(&full, "groups").items()[0].clone();
    assert_eq!(field(&full, "entries").to_string(), "[['1-0', ['a', '1']]]");
    assert_eq!((field(&group, "pel-count").integer(), field(&group, "lag").integer()), (1, 0));
    let delivered = field(&group, "pending").items()[0].clone();
    assert_eq!((delivered.items()[0].text(), delivered.items()[1].text()), ("1-0".to_owned(), "ann".to_owned()));
    let ann = field(&group, "consumers").items()[0].clone();
    assert_eq!(field(&ann, "active-time"), delivered.items()[2]);
    assert_eq!(field(&ann, "seen-time"), delivered.items()[2]);
    assert_eq!(field(&ann, "pending").items()[0].items()[1..], delivered.items()[2..]);
}

#[test]
fn a_copy_has_entries_and_groups_of_its_own() {
    table(&[
        ("XADD s 1 a 1", "'1-0'"),
        ("XGROUP CREATE s g 0", "+OK"),
        ("XREADGROUP GROUP g ann STREAMS s >", "?"),
        ("COPY s t", ":1"),
        ("XDEL s 1", ":1"),
        ("XACK s g 1", ":1"),
        ("XRANGE t - +", "[['1-0', ['a', '1']]]"),
        ("XPENDING t g", "[:1, '1-0', '1-0', [['ann', '1']]]"),
        ("XADD t 1 a 1", TOO_SMALL),
        ("RENAME t u", "+OK"),
        ("XLEN u", ":1"),
        ("DEL u", ":1"),
        ("XLEN u", ":0"),
    ]);
}

#[test]
fn a_digest_is_that_of_redis() {
    let [ours, theirs] = [Kind::Slotcore, Kind::Redis].map(|kind| {
        let server = Server::start(kind, &["--enable-debug-command", "yes", "--stream-node-max-entries", "2"]);
        let mut client = server.connect();
        for line in ["XADD s 1-7 a 1 b -1", "XADD s 2-0 a x", "XADD s 3-0 b y c z", "XADD s 4-0 b 007", "XDEL s 2-0"] {
            client.must(line);
        }
        client.must("XADD t MAXLEN 0 1 a 1");
        ["DEBUG DIGEST-VALUE s t", "DEBUG DIGEST"].map(|line| client.must(line))
    });
    assert_eq!(ours, theirs);
}

/// Fields of COMMAND that follow from the rows, and keys behind a word.
#[test]
fn stream_commands_are_described_as_redis_describes_them() {
    table(&[
        ("COMMAND GETKEYS XREAD COUNT 1 STREAMS a b 0 0", "['a', 'b']"),
        ("COMMAND GETKEYS XREADGROUP GROUP STREAMS c STREAMS a >", "['a']"),
        ("COMMAND GETKEYS XREAD COUNT 1 BOGUS", "-ERR Invalid arguments specified for command"),
        ("COMMAND GETKEYSANDFLAGS XREAD COUNT STREAMS a 0", "[['a', [+RO, +access]]]"),
        ("COMMAND GETKEYS XGROUP CREATE a g $", "['a']"),
        ("COMMAND GETKEYS XADD a * f v", "['a']"),
    ]);
    let (ours, theirs) = (Server::slotcore(&[]), Server::redis(&[]));
    let names =
        ["xadd", "xack", "xread", "xreadgroup", "xtrim", "xdel", "xlen", "xrange", "xrevrange", "xclaim", "xautoclaim"];
    let shown = |server: &Server| -> Vec<Reply> {
        let mut client = server.connect();
        names.iter().map(|name| client.line(&format!("COMMAND INFO {name}"))).collect()
    };
    for (our, their) in shown(&ours).iter().zip(shown(&theirs)) {
        let (our, their) = (our.items()[0].items(), their.items()[0].items());
        let sorted = |value: &Value| {
            let mut words: Vec<String> = value.items().iter().map(Value::to_string).collect();
            words.sort();
            words
        };
        for at in [0, 1, 3, 4, 5] {
            assert_eq!(our[at], their[at], "{}", our[0]);
        }
        for at in [2, 6] {
            assert_eq!(sorted(&our[at]), sorted(&their[at]), "{}", our[0]);
        }
        // Only what 7.2 says too: 7.0 writes notes into some.
        if !their[8].to_string().contains("notes") {
            assert_eq!(our[8], their[8], "{}", our[0]);
        }
    }
}

#[test]
fn many_entries_come_back_as_they_were_added() {
    on_both(|server| {
        let mut client = server.connect();
        let lines: Vec<String> =
            (0..2500).map(|n| format!("XADD s {n}-1 n {n} f{} {}", n % 3, "x".repeat(1 + n % 90))).collect();
        assert!(client.pipeline(&lines).iter().all(|reply| !reply.is_error()));
        let all = client.must("XRANGE s - +");
        assert_eq!(all.items().len(), 2500);
        for (n, entry) in all.items().iter().enumerate() {
            let expected = format!("['{n}-1', ['n', '{n}', 'f{}', '{}']]", n % 3, "x".repeat(1 + n % 90));
            assert_eq!(entry.to_string(), expected);
        }
        let mut back = client.must("XREVRANGE s + -").items().to_vec();
        back.reverse();
        assert_eq!(back, all.items());
        let deletions: Vec<String> = (0..2500).filter(|n| n % 7 != 0).map(|n| format!("XDEL s {n}-1")).collect();
        assert!(client.pipeline(&deletions).iter().all(|reply| reply.integer() == 1));
        let ids: Vec<String> =
            client.must("XRANGE s 700 1400").items().iter().map(|entry| entry.items()[0].text()).collect();
        let expected: Vec<String> = (700..=1400).filter(|n| n % 7 == 0).map(|n| format!("{n}-1")).collect();
        assert_eq!(ids, expected);
    });
}
