//! The commands and options that Redis 8 and Valkey 9 have added, beside the server that has them.
//!
//! They are mixed with the older commands of strings, bitmaps, hashes and streams. `SLOTCORE_DIFF_COMMANDS` (default 6000
//! here) is the number of requests for each peer.

use super::bits::BITS;
use super::generate::Compare::{AnyOrder, Claimed, Close, Exact};
use super::generate::{Row, STRINGS};
use super::{hashes, run, streams};
use crate::support::{Kind, Value};

const COMMANDS_DEFAULT: u64 = 6000;

/// A few values come often, so that comparisons hold.
const OF_BOTH: &[Row] = &[
    (10, "SET <key> {a|12}", Exact),
    (10, "SET <key> <val> IFEQ {a|12|<val>} [GET|KEEPTTL|PXAT <at_ms>|NX]", Exact),
    (4, "MSETEX 1 <key> <val> [NX|XX|KEEPTTL|EXAT <at_s>|PXAT <at_ms>|GET]", Exact),
    (6, "MSETEX 2 <key> {a|12} <key> <val> [NX|XX|KEEPTTL|PXAT <at_ms>]", Exact),
    (1, "MSETEX {0|-1|x|3} <key> <val> {EX|PX} <bad_time>", Exact),
    (3, "PEXPIRETIME <key>", Exact),
    (1, "DEL <key> <zset>", Exact),
    (1, "RPUSH <key> a", Exact),
    (6, "ZADD <zset> <at> <member> <at> <member>", Exact),
];

const FIELDS: &[Row] = &[
    (6, "HSET <hash> <field> <val> <field> <val>", Exact),
    (3, "HPEXPIREAT <hash> {33177117420000|33177117425000|1} FIELDS 2 <field> <field>", Exact),
    (3, "HEXPIREAT <hash> {33177117420|33177117425|1} {NX|XX|GT|LT} FIELDS 1 <field>", Exact),
    (1, "{HEXPIRE|HPEXPIRE} <hash> 0 FIELDS 1 <field>", Exact),
    (6, "{HEXPIRETIME|HPEXPIRETIME|HPERSIST|HGETDEL|HGETEX} <hash> FIELDS 2 <field> <field>", Exact),
    // Only this field gets times that count from each server's now.
    (1, "HSETEX <hash> {EX <rel_s>|PX <rel_ms>} FIELDS 1 relative <val>", Exact),
    (1, "HGETEX <hash> {EX <rel_s>|PX <rel_ms>} FIELDS 1 relative", Exact),
    (1, "{HEXPIRE <hash> <rel_s>|HPEXPIRE <hash> <rel_ms>} {NX|XX} FIELDS 1 relative", Exact),
    (2, "HTTL <hash> FIELDS 2 relative <field>", Close(3)),
    (2, "HPTTL <hash> FIELDS 2 relative <field>", Close(3000)),
    (2, "HGETEX <hash> {PERSIST|PXAT 33177117420000|EXAT 1} FIELDS 2 <field> <field>", Exact),
    (2, "HSETEX <hash> {FNX|FXX} {KEEPTTL|PXAT 33177117425000} FIELDS 2 <field> <val> <field> <val>", Exact),
    (3, "HSETEX <hash> {KEEPTTL|EXAT 33177117420|PXAT 1} FIELDS 1 <field> <val>", Exact),
    (2, "HSCAN <hash> 0 NOVALUES COUNT 1000", AnyOrder),
];

const OF_REDIS: &[Row] = &[
    (6, "SET <key> {a|12} IFNE {a|12|<val>} [GET|KEEPTTL|PXAT <at_ms>|XX|IFNE a|IFEQ a]", Exact),
    (6, "SET <key> {a|12} {IFDEQ|IFDNE} <digest> [GET|KEEPTTL|EXAT <at_s>]", Exact),
    (4, "DIGEST <key>", Exact),
    (1, "DELEX {<key>|<zset>}", Exact),
    (3, "DELEX <key> {IFEQ|IFNE|<word>} {a|12|<val>}", Exact),
    (3, "DELEX <key> {IFDEQ|IFDNE} <digest>", Exact),
    (4, "INCREX <key> [BYINT <int>|PERSIST|ENX|PXAT <at_ms>|EXAT <at_s>|SATURATE]", Exact),
    (8, "INCREX <key> BYINT <int> [LBOUND <int>|UBOUND <int>] [SATURATE] [PXAT <at_ms>|PXAT <at_ms> ENX]", Exact),
    (8, "INCREX <key> BYFLOAT <float> [LBOUND <float>|UBOUND <float>] [SATURATE] [PERSIST|EXAT <at_s>]", Exact),
    (8, "BITOP {DIFF|DIFF1|ANDOR|ONE} <key> <key>+", Exact),
    (4, "{ZUNION|ZINTER} 2 <zset> <zset> AGGREGATE COUNT [WEIGHTS <at> <at>|WEIGHTS inf -inf] WITHSCORES", Exact),
    (3, "{ZUNIONSTORE|ZINTERSTORE} <zset> 2 <zset> <zset> [WEIGHTS <at> 0.5] AGGREGATE COUNT", Exact),
];

const STREAMS_OF_REDIS: &[Row] = &[
    (6, "XADD <stream> {IDMP <producer> <producer>|IDMPAUTO <producer>} * f {1|2|3}", Exact),
    (1, "XADD <stream> [NOMKSTREAM|MAXLEN <few>] IDMPAUTO <producer> {*|*|<new_id>} <entry>", Exact),
    (3, "XADD <stream> {KEEPREF|DELREF|ACKED} {MAXLEN <few>|MINID <id>|MAXLEN ~ <few>} <new_id> <entry>", Exact),
    (4, "XTRIM <stream> {MAXLEN <few>|MINID <id>|MAXLEN ~ <few> LIMIT <few>} [KEEPREF|DELREF|ACKED]", Exact),
    (5, "XDELEX <stream> [KEEPREF|DELREF|ACKED] IDS {3|3|3|3|<few>} <id> <id> <id>", Exact),
    (8, "XACKDEL <stream> <group> [KEEPREF|DELREF|ACKED] IDS {3|3|3|3|<few>} <id> <id> <id>", Exact),
    (8, "XNACK <stream> <group> {SILENT|FAIL|FATAL} IDS 3 <id> <id> <id> [FORCE|RETRYCOUNT <deliveries>]", Exact),
    (2, "XCFGSET <stream> [IDMP-MAXSIZE <few>|IDMP-DURATION 500|IDMP-DURATION 86401]", Exact),
    (2, "XIDMPRECORD <stream> <producer> <producer> <id>", Exact),
    // Valkey finds nothing if the stream's last id has no entry.
    (2, "XREAD [COUNT <few>] STREAMS <stream> <stream> <max> {<max>|<after>}", Exact),
    // Without COUNT: which entries are the oldest depends on the milliseconds of each server.
    (4, "XREADGROUP GROUP <group> <consumer> CLAIM <idle> [NOACK] STREAMS <stream> {>|>|>|<after>}", Claimed),
    (6, "XGROUP CREATE <stream> <group> 0", Exact),
    (6, "XREADGROUP GROUP <group> <consumer> STREAMS <stream> >", Exact),
    (20, "XADD <stream> <new_id> <entry>", Exact),
];

const OF_VALKEY: &[Row] = &[
    (1, "CLUSTER FLUSHSLOT <slot> [SYNC|ASYNC]", Exact),
    (6, "DELIFEQ <key> {a|12|<val>}", Exact),
    (4, "BITCOUNT <key> <range_end>", Exact),
    (4, "ZSCAN <zset> 0 NOSCORES COUNT 1000 [MATCH m*|NOSCORES|NOVALUES]", AnyOrder),
    (10, "GEOADD <geo> <vertex> <member> <vertex> <member>", Exact),
    (6, "GEOSEARCH <geo> BYPOLYGON 3 <vertex> <vertex> <vertex> [WITHDIST|WITHHASH|FROMMEMBER m1]", Exact),
    (6, "GEOSEARCH <geo> BYPOLYGON {5|5|5|2|x} <vertex> <vertex> <vertex> <vertex> <vertex> [ASC|DESC|COUNT 2]", Exact),
    (1, "GEOSEARCHSTORE <geo> <geo> BYPOLYGON 4 <vertex> <vertex> <vertex> <vertex>", Exact),
];

/// Where a peer answers otherwise than Redis 7.2, or than the other peer: the commands, how the peer's reply begins, how
/// ours begins, and why. None of these requests changes data.
const KNOWN: &[(&str, &str, &str, &str)] = &[
    ("BITCOUNT BITPOS GETEX", "-ERR ", "", "since 7.2 the peers check the arguments before they look for the key"),
    ("MSETEX", "-ERR invalid numkeys value or", "-ERR invalid numkeys value", "we give Redis's text"),
    ("MSETEX", "-ERR syntax error", "-ERR wrong number of key-value pairs", "we give Redis's text"),
    ("MSETEX", "-ERR ", "-CROSSSLOT ", "the servers find other keys if the count is wrong"),
    ("MSETEX", "-CROSSSLOT ", "-ERR ", "the servers find other keys if the count is wrong"),
    ("GEOSEARCH GEOSEARCHSTORE", "-ERR exactly one of BYRADIUS, ", "-ERR exactly one of BY", "we give Redis's text"),
    ("HSCAN", "-ERR invalid cursor", "", "as in Redis 7.2, an empty cursor counts as 0"),
    ("XREAD", "-ERR Unbalanced 'xread' ", "-ERR Unbalanced 'xread' ", "we give Redis's text, which names `+`"),
    ("XREAD XREADGROUP", "-CROSSSLOT ", "-ERR Unbalanced ", "Redis 8 also finds keys in an unbalanced list"),
    ("OBJECT", "'", "'", "each server has its own limits for encodings"),
];

/// Fields of XINFO STREAM that we leave out while they have these values, as docs/streams.md says.
const UNUSED_STATE: &[(&str, i64)] = &[
    ("idmp-duration", 100),
    ("idmp-maxsize", 100),
    ("pids-tracked", 0),
    ("iids-tracked", 0),
    ("iids-added", 0),
    ("iids-duplicates", 0),
    ("nacked-count", 0),
];

const DIFFERING_FIELDS: &[&str] = &["max-deleted-entry-id", "radix-tree-keys", "pids-tracked"];

#[test]
fn newer_commands_answer_as_in_redis_8() {
    compare_with(Kind::Redis8, "newer_commands_answer_as_in_redis_8");
}

#[test]
fn newer_commands_answer_as_in_valkey() {
    compare_with(Kind::Valkey, "newer_commands_answer_as_in_valkey");
}

fn compare_with(peer: Kind, test: &str) {
    if peer.is_there(test) {
        run(peer, false, COMMANDS_DEFAULT);
        run(peer, true, COMMANDS_DEFAULT);
    }
}

/// The families of requests for a peer, each as often as it should be drawn. Empty for Redis 7.
pub fn families(peer: Kind) -> &'static [&'static [Row]] {
    match peer {
        Kind::Redis8 => &[
            STRINGS,
            BITS,
            hashes::ROWS,
            streams::ROWS,
            FIELDS,
            FIELDS,
            OF_BOTH,
            OF_REDIS,
            OF_REDIS,
            STREAMS_OF_REDIS,
            STREAMS_OF_REDIS,
            STREAMS_OF_REDIS,
        ],
        Kind::Valkey => {
            &[STRINGS, BITS, hashes::ROWS, streams::ROWS, FIELDS, FIELDS, OF_BOTH, OF_BOTH, OF_VALKEY, OF_VALKEY]
        }
        Kind::Redis | Kind::Slotcore => &[],
    }
}

/// False for a request that is left out. After most of them, the servers would have different data.
pub fn is_comparable(peer: Kind, cluster: bool, args: &[Vec<u8>]) -> bool {
    let name = args[0].to_ascii_uppercase();
    let after = |word: &[u8]| args.iter().position(|arg| arg == word).map_or(&[][..], |at| &args[at + 1..]);
    let has = |args: &[Vec<u8>], words: &[&str]| args.iter().any(|arg| words.iter().any(|word| arg == word.as_bytes()));
    let number = |arg: &Vec<u8>| str::from_utf8(arg).ok()?.parse::<f64>().ok();
    match (peer, name.as_slice()) {
        (Kind::Redis, _) => true,
        // These have nothing new, but since 7.2 the peers find the key of a PFMERGE without sources.
        (_, b"COMMAND" | [b'P', b'F', ..]) => false,
        // Redis 8.8 sends two replies if the digest has a wrong length.
        (Kind::Redis8, b"SET") if has(args, &["GET"]) => {
            args.windows(2).all(|pair| !pair[0].starts_with(b"IFD") || pair[1].len() == 16)
        }
        // What `~` removes depends on the nodes, and Redis 8.8 goes on filling one that trimming has emptied.
        // With MAXLEN and ACKED, it stops at the end of a node.
        (Kind::Redis8, b"XADD" | b"XTRIM") => {
            let depends_on_nodes = has(args, &["~"]) || has(args, &["MAXLEN"]) && has(args, &["ACKED"]);
            !depends_on_nodes
        }
        // Valkey 9.1 sets keys of different slots.
        (Kind::Valkey, b"MSETEX") if cluster => {
            let count = args.get(1).and_then(number).unwrap_or(0.0) as usize;
            args.iter()
                .skip(2)
                .step_by(2)
                .take(count)
                .all(|key| key.starts_with(b"{t") && key.get(..4) == args[2].get(..4))
        }
        // Only Redis lets these follow IFEQ.
        (Kind::Valkey, b"SET") => !has(after(b"IFEQ"), &["NX", "XX", "IFEQ"]),
        // Valkey reads no hexadecimal scores and positions, and can miss members of a huge polygon.
        (Kind::Valkey, b"ZADD" | b"GEOADD" | b"GEOSEARCH" | b"GEOSEARCHSTORE") => {
            let vertices = after(b"BYPOLYGON").iter().skip(1).take_while(|arg| *arg != b"COUNT");
            !has(args, &["0x10"]) && vertices.filter_map(number).all(|degrees| (10.0..44.0).contains(&degrees))
        }
        _ => true,
    }
}

pub fn is_known(peer: Kind, args: &[Vec<u8>], ours: &Value, theirs: &Value) -> bool {
    if peer == Kind::Redis8 && args[0].eq_ignore_ascii_case(b"XINFO") {
        let [ours, theirs] = [ours, theirs].map(|reply| without_unused_state(&streams::without_times(reply)));
        return ours == theirs;
    }
    let (ours, theirs) = (ours.to_string(), theirs.to_string());
    let is_command = |name: &str| args[0].eq_ignore_ascii_case(name.as_bytes());
    peer != Kind::Redis
        && KNOWN.iter().any(|(commands, their_start, our_start, _)| {
            commands.split(' ').any(is_command) && theirs.starts_with(their_start) && ours.starts_with(our_start)
        })
}

/// XINFO's reply without [`UNUSED_STATE`] and more differences of docs/streams.md: only slotcore's `ACKED` raises the
/// greatest deleted id, and only Redis keeps emptied nodes and producers without an id.
fn without_unused_state(reply: &Value) -> Value {
    let Value::Array(items) = reply else { return reply.clone() };
    let is_unused = |pair: &[Value]| match pair {
        [Value::Bulk(name), _] if DIFFERING_FIELDS.iter().any(|field| field.as_bytes() == name) => true,
        [Value::Bulk(name), Value::Integer(value)] => {
            UNUSED_STATE.iter().any(|unused| (unused.0.as_bytes(), unused.1) == (name, *value))
        }
        _ => false,
    };
    Value::Array(items.chunks(2).filter(|pair| !is_unused(pair)).flatten().map(without_unused_state).collect())
}
