//! The commands that clients send besides those for ledgers, as patterns by family.
//!
//! In a pattern, `@` stands for the prefix of the keys, `%n` for a digit, `%v` for a value, `%far` for a time that is
//! years away, and `%ms` for up to two seconds.

use crate::random::Random;

pub struct Family {
    pub name: &'static str,
    /// Their replies and effects follow from the data alone. So another node can repeat them.
    pub repeatable: &'static [&'static str],
    /// These depend on time or chance, or they block.
    pub others: &'static [&'static str],
}

/// The names of all keys in the patterns.
pub const KEYS: &[&str] = &[
    "text", "text2", "count", "bits", "hll", "hash", "hash2", "list", "list2", "set", "set2", "zset", "zset2",
    "stream", "doc", "doc2", "bloom", "cuckoo", "sketch", "sketch2", "series", "series2", "top", "digest", "digest2",
];

pub const FAMILIES: &[Family] = &[
    Family {
        name: "strings",
        repeatable: &[
            "SET @text %v GET",
            "SET @text2 %v NX",
            "MSET @text %v @text2 %v",
            "APPEND @text %v",
            "GETDEL @text2",
            "INCRBY @count %n",
            "SETBIT @bits %n%n 1",
            "BITOP XOR @bits @bits @text",
            "PFADD @hll %v",
        ],
        others: &["INCRBYFLOAT @text2 0.%n", "MGET @text @text2", "PFCOUNT @hll"],
    },
    Family {
        name: "hashes",
        repeatable: &["HSET @hash %n %v %n %v", "HDEL @hash %n", "HINCRBY @hash2 %n 3", "HSETNX @hash %n %v"],
        others: &["HRANDFIELD @hash 2", "HINCRBYFLOAT @hash2 f 0.%n", "HSCAN @hash 0"],
    },
    Family {
        name: "lists",
        repeatable: &[
            "RPUSH @list %v %v",
            "LPUSH @list2 %n",
            "LPOP @list",
            "LMOVE @list @list2 LEFT RIGHT",
            "LREM @list2 1 %n",
            "LTRIM @list 0 1%n",
            "SORT @list2 ALPHA STORE @list",
        ],
        others: &["LRANGE @list 0 %n"],
    },
    Family {
        name: "sets",
        repeatable: &["SADD @set %n %v", "SREM @set %n", "SMOVE @set @set2 %n", "SUNIONSTORE @set2 @set @set2"],
        others: &["SPOP @set", "SPOP @set2 %n", "SRANDMEMBER @set"],
    },
    Family {
        name: "sorted-sets",
        repeatable: &[
            "ZADD @zset %n %v %n m%n",
            "ZINCRBY @zset 1.5 m%n",
            "ZPOPMIN @zset",
            "ZREMRANGEBYSCORE @zset 0 %n",
            "ZUNIONSTORE @zset2 2 @zset @zset2 AGGREGATE MAX",
            "GEOADD @zset2 1%n 2%n m%n",
        ],
        others: &["ZRANDMEMBER @zset 2", "ZRANGE @zset 0 %n"],
    },
    Family {
        name: "streams",
        repeatable: &[
            "XADD @stream 1-* f %v",
            "XADD @stream MAXLEN 1%n 1-* f %v",
            "XGROUP CREATE @stream group 0 MKSTREAM",
            "XREADGROUP GROUP group c%n COUNT 2 STREAMS @stream >",
            "XACK @stream group 1-%n",
            "XDEL @stream 1-%n",
        ],
        others: &["XADD @stream * f %v", "XAUTOCLAIM @stream group c%n 100 0", "XTRIM @stream MAXLEN ~ %n"],
    },
    Family {
        name: "json",
        repeatable: &[
            "JSON.SET @doc $ {} NX",
            "JSON.SET @doc $.list [%n,[%n],%v] NX",
            "JSON.SET @doc $.m%n %v",
            "JSON.MSET @doc $.m%n true @doc2 $ [%v]",
            r#"JSON.MERGE @doc $ '{"m%n":null,"inner":{"m%n":%n.5}}'"#,
            "JSON.NUMINCRBY @doc $..* %n",
            "JSON.ARRAPPEND @doc $..* %v",
            "JSON.ARRPOP @doc $.list %n",
            "JSON.DEL @doc $.list[?($.m%n>%v)]",
            "JSON.DEL @doc $.list[::-3]",
            "COPY @doc @doc2 REPLACE",
            "EVAL \"return redis.call('JSON.SET', KEYS[1], '$.large', '[' .. string.rep('12345,', 12000) .. '0]')\" 1 @doc2",
        ],
        others: &["JSON.MGET @doc @doc2 $.m%n", "PEXPIRE @doc %ms"],
    },
    Family {
        name: "filters",
        repeatable: &[
            "BF.INSERT @bloom CAPACITY 4 ITEMS %v %n",
            "BF.RESERVE @bloom 0.01 %n0000",
            "BF.EXISTS @bloom %n",
            "CF.INSERT @cuckoo CAPACITY 8 ITEMS %v %n",
            "CF.DEL @cuckoo %n",
            "CMS.INITBYDIM @sketch 20 3",
            "CMS.INCRBY @sketch %n %n",
            "COPY @sketch @sketch2",
            "CMS.MERGE @sketch2 2 @sketch @sketch2",
            "TOPK.RESERVE @top 3 2 2 0.9",
            "TOPK.INCRBY @top %n %n %v 1",
            "TDIGEST.CREATE @digest COMPRESSION 5",
            "TDIGEST.ADD @digest %n %n.5",
            "TDIGEST.QUANTILE @digest 0.5",
            "TDIGEST.MERGE @digest2 1 @digest",
        ],
        others: &["PEXPIRE @bloom %ms", "CF.INFO @cuckoo", "TOPK.LIST @top"],
    },
    Family {
        name: "series",
        repeatable: &[
            "TS.ADD @series %n%n%n %n.%n DUPLICATE_POLICY sum LABELS kind raw",
            "TS.MADD @series %n%n%n %n @series2 %n %n",
            "TS.INCRBY @series %n TIMESTAMP 9%n%n",
            "TS.CREATE @series2 RETENTION 500",
            "TS.CREATERULE @series @series2 AGGREGATION avg 5%n",
            "TS.DEL @series %n%n0 %n%n9",
            "TS.RANGE @series2 - + LATEST AGGREGATION max 100",
            "UNLINK @series2",
        ],
        others: &["PEXPIRE @series %ms", "TS.INFO @series"],
    },
    Family {
        name: "keys",
        repeatable: &[
            "DEL @text @list",
            "UNLINK @hash",
            "UNLINK @zset",
            "COPY @hash @hash2 REPLACE",
            "RENAME @set @set2",
        ],
        others: &["EXISTS @text @hash", "DUMP @zset", "SPUBLISH @channel %v", "PUBLISH channel %v"],
    },
    Family {
        name: "expiries",
        repeatable: &[
            "SET @text %v PXAT %far",
            "PEXPIREAT @hash %far",
            "PEXPIREAT @list %far NX",
            "PEXPIREAT @set 1",
            "PERSIST @hash",
        ],
        others: &[
            "SET @text %v PX %ms",
            "GETEX @text2 PX %ms",
            "PEXPIRE @list %ms",
            "PEXPIRE @hash %ms",
            "PEXPIRE @zset %ms",
        ],
    },
    Family {
        name: "field-expiries",
        repeatable: &[
            "HSETEX @hash PXAT %far FIELDS 1 %n %v",
            "HPEXPIREAT @hash %far FIELDS 2 %n 10",
            "HPERSIST @hash FIELDS 1 %n",
        ],
        others: &[
            "HSETEX @hash PX %ms FIELDS 1 %n %v",
            "HPEXPIRE @hash %ms FIELDS 1 %n",
            "HGETEX @hash PX %ms FIELDS 1 %n",
        ],
    },
    Family {
        name: "scripts",
        repeatable: &[
            "EVAL \"redis.call('INCR', KEYS[1]) return redis.call('LPUSH', KEYS[2], ARGV[1])\" 2 @count @list %v",
        ],
        others: &[
            "EVAL \"redis.call('SET', KEYS[1], redis.call('TIME')[2]) return redis.call('SPOP', KEYS[2])\" 2 @text @set",
            "EVAL \"redis.call('INCR', KEYS[1]) return redis.call('LPUSH', ARGV[1], ARGV[2])\" 1 @count @list %v",
            "EVAL \"return redis.call('SET', KEYS[1], redis.call('DBSIZE'))\" 1 @text",
        ],
    },
    Family {
        name: "large-values",
        repeatable: &[
            "SETRANGE @text2 %n0000 %v",
            "EVAL \"local t = {} for i = 1, 1200 do t[i] = i end return redis.call('HSET', KEYS[1], unpack(t))\" 1 @hash",
            "EVAL \"local t = {} for i = 1, 600 do t[i] = 'm' .. i end return redis.call('SADD', KEYS[1], unpack(t))\" 1 @set",
        ],
        others: &[],
    },
    Family {
        name: "blocking",
        repeatable: &[],
        others: &[
            "BLPOP @list 0.1",
            "BZPOPMIN @zset 0.1",
            "XREAD BLOCK 100 STREAMS @stream $",
            "XREADGROUP GROUP group c%n BLOCK 100 STREAMS @stream >",
        ],
    },
];

/// A command of `pattern`, whose keys begin with `prefix`.
pub fn fill(pattern: &str, prefix: &str, random: &mut Random) -> String {
    // The year 2100.
    const FAR_MS: u64 = 4_102_444_800_000;
    let mut command = pattern.replace('@', prefix);
    for (mark, first, count) in [("%n", 0, 10), ("%v", 100, 1 << 20), ("%far", FAR_MS, 1 << 20), ("%ms", 1, 2000)] {
        while command.contains(mark) {
            command = command.replacen(mark, &(first + random.below(count)).to_string(), 1);
        }
    }
    command
}
