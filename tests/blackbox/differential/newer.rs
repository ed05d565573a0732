//! The commands and options that Redis 8 and Valkey 9 have added, beside the server that has them.
//!
//! They are mixed with the older commands of strings, bitmaps, hashes and streams. `SLOTCORE_DIFF_COMMANDS` (default 6000
//! here) is the number of requests for each peer.

use super::bits::BITS;
use super::generate::Compare::{AnyOrder, Claimed, Close, Exact};
use super::generate::{Row, STRINGS};
use super::{hashes, run, streams};
use crate::support::Kind;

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
        run(peer, false, families(peer), COMMANDS_DEFAULT);
        run(peer, true, families(peer), COMMANDS_DEFAULT);
    }
}

/// The families of requests for a peer, each as often as it should be drawn.
fn families(peer: Kind) -> &'static [&'static [Row]] {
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
