"""The commands that scaling.py times, and the values that they run on.

A request is a line of words in which {n} is the number of elements, {half} the half of it, {r} a random number below it,
{i} the number of the run (never the same twice), {p} that number within 1 to {n}, {e} a random element, {mid} one of the middle.
"""

import random

from resp_client import request

# (documented growth, request, what is sent before each run and not timed, what undoes the run). "few": at most half as many
# runs as there are elements.
ROWS = [
    # Lists
    ("n", "LINDEX list {half}", ()),
    ("n", "LRANGE list {half} +9", ()),
    ("n", "LSET list {half} v", ()),
    ("n", "LINSERT list BEFORE {mid} x", (), "LPOP list"),
    ("n", "LPOS list none", ()),
    ("n", "LPOS list {mid} RANK -1", ()),
    ("n", "LREM list 0 none", ()),
    ("n", "LREM list 1 {mid}", ("RPUSH list x",)),
    ("n", "LRANGE list 0 -1", ()),
    ("n", "LTRIM tmp 10 20", ("DEL tmp", "COPY list tmp")),
    ("n", "LTRIM tmp {half} -1", ("DEL tmp", "COPY list tmp")),
    ("1", "LTRIM list 0 -2", ("RPUSH list x",)),
    ("1", "LINDEX list -1", ()),
    ("1", "LLEN list", ()),
    ("1", "LPUSH list x{i}", (), "LPOP list"),
    ("1", "RPUSH list x{i}", (), "RPOP list"),
    ("1", "LPOP list", ("LPUSH list x",)),
    ("1", "RPOP list", ("RPUSH list x",)),
    ("1", "LMOVE list list LEFT RIGHT", ()),
    ("1", "LMPOP 1 list RIGHT COUNT 2", ("RPUSH list x y",)),
    # Hashes
    ("1", "HGET hash {e}", ()),
    ("1", "HSET hash {e} w{i}", ()),
    ("1", "HSET hash new{i} w", (), "HDEL hash new{i}"),
    ("1", "HDEL hash new{i}", ("HSET hash new{i} w",)),
    ("1", "HINCRBY hash number{i} 1", (), "HDEL hash number{i}"),
    ("1", "HEXISTS hash {e}", ()),
    ("1", "HSTRLEN hash {e}", ()),
    ("1", "HLEN hash", ()),
    ("1", "HMGET hash {e} {e} none", ()),
    ("1", "HRANDFIELD hash", ()),
    ("1", "HRANDFIELD hash 10 WITHVALUES", ()),
    ("1", "HRANDFIELD hash -10", ()),
    ("1", "HSCAN hash 0 COUNT 10", ()),
    ("n", "HGETALL hash", ()),
    ("n", "HKEYS hash", ()),
    ("n", "HVALS hash", ()),
    ("n", "HRANDFIELD hash {half}", ()),
    # Sets
    ("1", "SADD set {e}", ()),
    ("1", "SADD set new{i}", (), "SREM set new{i}"),
    ("1", "SREM set new{i}", ("SADD set new{i}",)),
    ("1", "SISMEMBER set {e}", ()),
    ("1", "SMISMEMBER set {e} none", ()),
    ("1", "SCARD set", ()),
    ("1", "SRANDMEMBER set", ()),
    ("1", "SRANDMEMBER set 10", ()),
    ("1", "SRANDMEMBER set -10", ()),
    ("1", "SPOP set 2", ("SADD set new{i} newer{i}",)),
    ("1", "SMOVE set sink new{i}", ("SADD set new{i}",), "SREM sink new{i}"),
    ("1", "SINTER set few", ()),
    ("n", "SINTERCARD 2 set other LIMIT 10", ()),
    ("1", "SSCAN set 0 COUNT 10", ()),
    ("1", "SISMEMBER ints {r}", ()),
    ("1", "SRANDMEMBER ints 10", ()),
    ("n", "SPOP tmp {half}", ("DEL tmp", "COPY set tmp")),
    ("n", "SRANDMEMBER set {half}", ()),
    ("n", "SMEMBERS set", ()),
    ("n", "SINTER set other", ()),
    ("n", "SINTERSTORE out set other", ()),
    ("n", "SUNION set other", ()),
    ("n", "SUNIONSTORE out set other", ()),
    ("n", "SDIFF set other", ()),
    ("n", "SDIFF set few", ()),
    ("n", "SDIFFSTORE out set other", ()),
    # Sorted sets
    ("1", "ZSCORE zset {e}", ()),
    ("1", "ZMSCORE zset {e} {e}", ()),
    ("1", "ZCARD zset", ()),
    ("log", "ZADD zset {r}.5 {e}", ()),
    ("log", "ZADD zset {r} new{i}", (), "ZREM zset new{i}"),
    ("log", "ZREM zset new{i}", ("ZADD zset {r} new{i}",)),
    ("log", "ZINCRBY zset 1 {e}", ()),
    ("log", "ZRANK zset {e}", ()),
    ("log", "ZREVRANK zset {e}", ()),
    ("log", "ZCOUNT zset {r} +inf", ()),
    ("log", "ZLEXCOUNT lex [{e} +", ()),
    ("log", "ZRANGE zset {r} +9", ()),
    ("log", "ZRANGE zset {r} +9 REV", ()),
    ("log", "ZRANGE zset {r} +inf BYSCORE LIMIT 0 10", ()),
    ("log", "ZRANGE zset {r} -inf BYSCORE REV LIMIT 0 10", ()),
    ("log", "ZRANGE lex [{e} + BYLEX LIMIT 0 10", ()),
    ("log", "ZRANGE lex [{e} - BYLEX REV LIMIT 0 10", ()),
    ("n", "ZRANGE zset -inf +inf BYSCORE LIMIT {half} 10", ()),
    ("log", "ZRANGESTORE out zset {r} +9", ()),
    ("log", "ZRANGESTORE out lex [{e} + BYLEX LIMIT 0 10", ()),
    ("log", "ZREMRANGEBYRANK zset {half} {half}", ("ZADD zset {half} new{i}",)),
    ("log", "ZREMRANGEBYSCORE zset -{i} -{i}", ("ZADD zset -{i} new{i}",)),
    ("log", "ZREMRANGEBYLEX lex [new{i} [new{i}", ("ZADD lex 0 new{i}",)),
    ("log", "ZPOPMIN zset", ("ZADD zset -{i} new{i}",)),
    ("log", "ZPOPMAX zset", ("ZADD zset inf new{i}",)),
    ("log", "ZMPOP 1 zset MIN COUNT 2", ("ZADD zset -{i} new{i} -{i} newer{i}",)),
    ("log", "ZRANDMEMBER zset 10", ()),
    ("log", "ZRANDMEMBER zset -10 WITHSCORES", ()),
    ("1", "ZSCAN zset 0 COUNT 10", ()),
    ("1", "ZINTER 2 zset fewz", ()),
    # Where the two begin to overlap is what counts here.
    ("n", "ZINTERCARD 2 zset otherz LIMIT 10", ()),
    ("n", "ZRANGE zset 0 -1 WITHSCORES", ()),
    ("n", "ZRANGESTORE out zset 0 -1", ()),
    ("n", "ZREMRANGEBYRANK tmp 0 {half}", ("DEL tmp", "COPY zset tmp")),
    ("n", "ZREMRANGEBYSCORE tmp {half} +inf", ("DEL tmp", "COPY zset tmp")),
    ("n", "ZREMRANGEBYLEX tmp - [{mid}", ("DEL tmp", "COPY lex tmp")),
    ("n", "ZPOPMIN tmp {half}", ("DEL tmp", "COPY zset tmp")),
    ("n", "ZUNIONSTORE out 2 zset otherz", ()),
    ("n", "ZINTERSTORE out 2 zset otherz", ()),
    ("n", "ZDIFFSTORE out 2 zset otherz", ()),
    ("n", "ZUNION 2 zset otherz", ()),
    ("n", "ZDIFF 2 zset fewz", ()),
    # Streams: entries 1-1 to {n}-1, all of them pending in group g, none read by group fresh
    ("1", "XADD log * f v", ()),
    ("1", "XADD log MAXLEN ~ {n} * f v", ()),
    ("1", "XADD log MAXLEN {n} * f v", ()),
    ("1", "XLEN stream", ()),
    ("log", "XRANGE stream {half}-1 + COUNT 10", ()),
    ("log", "XREVRANGE stream {half}-1 - COUNT 10", ()),
    ("log", "XREAD COUNT 10 STREAMS stream {half}-1", ()),
    ("log", "XDEL log2 {p}-1", (), "few"),
    ("1", "XTRIM log MAXLEN {n}", ("XADD log * f v",)),
    ("n", "XTRIM tmp MAXLEN {half}", ("DEL tmp", "COPY stream tmp")),
    ("n", "XTRIM tmp MINID {half}-1", ("DEL tmp", "COPY stream tmp")),
    ("n", "XRANGE stream - +", ()),
    ("log", "XREADGROUP GROUP fresh c COUNT 2 STREAMS stream >", ("XGROUP SETID stream fresh {half}-1",)),
    ("log", "XREADGROUP GROUP g c COUNT 10 STREAMS stream {half}-1", ()),
    ("log", "XACK stream g {p}-1", ("XCLAIM stream g c 0 {p}-1 FORCE",)),
    ("1", "XPENDING stream g", ()),
    ("log", "XPENDING stream g {half}-1 + 10", ()),
    ("log", "XPENDING stream g {half}-1 + 10 c", ()),
    ("log", "XCLAIM stream g c 0 {r}-1", ()),
    ("log", "XCLAIM stream g d 0 {r}-1 JUSTID", ()),
    ("log", "XAUTOCLAIM stream g c 0 {half}-1 COUNT 10", ()),
    ("log", "XAUTOCLAIM stream g c 0 {half}-1 COUNT 10 JUSTID", ()),
    ("1", "XINFO STREAM stream", ()),
    ("1", "XINFO GROUPS stream", ()),
    ("1", "XINFO CONSUMERS stream g", ()),
    ("1", "XGROUP CREATE stream new{i} $", (), "XGROUP DESTROY stream new{i}"),
    ("1", "XSETID stream 9999999999999-1", ()),
    ("n", "XGROUP DELCONSUMER tmp g c", ("DEL tmp", "COPY stream tmp")),
    ("n", "XGROUP DESTROY tmp g", ("DEL tmp", "COPY stream tmp")),
    # Strings of {n} bytes
    ("1", "GETRANGE string {half} +9", ()),
    ("1", "SETRANGE string {half} x", ()),
    ("1", "APPEND bits x", ()),
    ("1", "STRLEN string", ()),
    ("1", "SETBIT bits {r} 1", ()),
    ("1", "GETBIT bits {r}", ()),
    ("1", "BITFIELD bits INCRBY u8 {r} 1", ()),
    ("n", "BITCOUNT string", ()),
    ("1", "BITCOUNT string {half} +9", ()),
    ("n", "BITPOS zeros 1", ()),
    ("n", "BITOP NOT out string", ()),
    ("n", "GET string", ()),
    ("1", "PFADD hll {e}", ()),
    ("1", "PFCOUNT hll", ("PFADD hll x{i}",)),
    ("1", "PFMERGE outhll hll", ()),
    # SORT, geo
    ("n", "SORT list ALPHA LIMIT 0 10", ()),
    ("n", "SORT ints LIMIT 0 10", ()),
    ("n", "SORT ints STORE out", ()),
    ("log", "SORT zset BY nosort LIMIT {half} 10", ()),
    ("n", "SORT list BY nosort LIMIT {half} 10", ()),
    ("n", "GEOSEARCH geo FROMLONLAT 0 0 BYRADIUS 200 km ASC COUNT 10", ()),
    ("n", "GEOSEARCHSTORE out geo FROMLONLAT 0 0 BYBOX 9000 9000 km", ()),
    ("log", "GEOADD geo 0.{r} 0.{r} new{i}", (), "ZREM geo new{i}"),
    ("1", "GEODIST geo {e} {e}", ()),
    # Whole values
    ("n", "DEL tmp", ("COPY list tmp",)),
    ("n", "DEL tmp", ("COPY hash tmp",)),
    ("n", "DEL tmp", ("COPY set tmp",)),
    ("n", "DEL tmp", ("COPY zset tmp",)),
    ("n", "DEL tmp", ("COPY stream tmp",)),
    ("1", "UNLINK tmp", ("COPY list tmp",)),
    ("1", "UNLINK tmp", ("COPY hash tmp",)),
    ("1", "UNLINK tmp", ("COPY set tmp",)),
    ("1", "UNLINK tmp", ("COPY zset tmp",)),
    ("1", "UNLINK tmp", ("COPY stream tmp",)),
    ("n", "SET tmp x", ("DEL tmp", "COPY hash tmp")),
    ("n", "COPY list tmp", ("DEL tmp",)),
    ("n", "COPY hash tmp", ("DEL tmp",)),
    ("n", "COPY set tmp", ("DEL tmp",)),
    ("n", "COPY ints tmp", ("DEL tmp",)),
    ("n", "COPY zset tmp", ("DEL tmp",)),
    ("n", "COPY stream tmp", ("DEL tmp",)),
    ("1", "RENAME hash hash2", ("RENAME hash2 hash",)),
    ("1", "MOVE hash 2", ("SELECT 2", "MOVE hash 0", "SELECT 0")),
    ("1", "MEMORY USAGE hash", ()),
    ("1", "MEMORY USAGE zset", ()),
    ("1", "MEMORY USAGE list", ()),
    ("1", "MEMORY USAGE stream", ()),
    ("1", "OBJECT ENCODING hash", ()),
    ("1", "EXPIRE hash 1000", ()),
    # The keyspace, in database 1: {n} keys k0, k1, ...
    ("1", "@GET k{r}", ()),
    ("1", "@SET k{r} v", ()),
    ("1", "@SET new{i} v", (), "@DEL new{i}"),
    ("1", "@DEL new{i}", ("@SET new{i} v",)),
    ("1", "@EXISTS k{r}", ()),
    ("1", "@EXPIRE k{r} 1000", ()),
    ("1", "@DBSIZE", ()),
    ("1", "@RANDOMKEY", ()),
    ("1", "@SCAN 0 COUNT 10", ()),
    ("n", "@KEYS none", ()),
    ("n", "@FLUSHDB SYNC", ()),
]


def element_of(number, size=16):
    """An element of so many bytes."""
    return f"e{number:015d}".ljust(size, "x")


def grouped(word, name, triples):
    """Requests of 500 elements each."""
    triples = list(triples)
    return [
        request(word, name, *(part for triple in triples[first : first + 500] for part in triple))
        for first in range(0, len(triples), 500)
    ]


def values(n, names=None, size=16):
    """What makes every value of `n` elements of `size` bytes; `names` picks some."""
    chance, element = random.Random(5), lambda number: element_of(number, size)
    everything = {
        "list": lambda: grouped("RPUSH", "list", ((element(number),) for number in range(n))),
        "hash": lambda: grouped("HSET", "hash", ((element(number), "v" * 16) for number in range(n))),
        "set": lambda: grouped("SADD", "set", ((element(number),) for number in range(n))),
        "other": lambda: grouped("SADD", "other", ((element(number),) for number in range(n // 2, n + n // 2))),
        "few": lambda: grouped("SADD", "few", ((element(number),) for number in range(0, 400, 2))),
        "ints": lambda: grouped("SADD", "ints", ((number,) for number in range(n))),
        "zset": lambda: grouped("ZADD", "zset", ((number, element(number)) for number in range(n))),
        "otherz": lambda: grouped("ZADD", "otherz", ((number, element(number)) for number in range(n // 2, n + n // 2))),
        "fewz": lambda: grouped("ZADD", "fewz", ((number, element(number)) for number in range(0, 400, 2))),
        "lex": lambda: grouped("ZADD", "lex", ((0, element(number)) for number in range(n))),
        "geo": lambda: grouped(
            "GEOADD", "geo", ((chance.uniform(-180, 180), chance.uniform(-85, 85), element(number)) for number in range(n))
        ),
        "stream": lambda: [request("XADD", "stream", f"{number}-1", "f", "v" * (size - 8)) for number in range(1, n + 1)]
        + [request("XGROUP", "CREATE", "stream", group, "0") for group in ("g", "fresh")]
        + [request("XREADGROUP", "GROUP", "g", "c", "COUNT", "1000", "STREAMS", "stream", ">")] * (n // 1000)
        + [request("COPY", "stream", name) for name in ("log", "log2")],
        "strings": lambda: [
            request("SET", "string", "v" * n),
            request("SETBIT", "bits", n, "0"),
            request("SET", "zeros", b"\0" * n),
            request("PFADD", "hll", *(element(number) for number in range(min(n, 10_000)))),
        ],
        "keys": lambda: [request("SELECT", 1)]
        + [request("SET", f"k{number}", "v") for number in range(n)]
        + [request("SELECT", 0)],
    }
    return [(name, everything[name]()) for name in names or everything]
