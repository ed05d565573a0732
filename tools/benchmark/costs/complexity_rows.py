"""The commands that complexity.py times, and the values that they run on.

A request is a line of words. A line that starts with @ runs in database 1. These placeholders are filled in:

    {n}, {half}   the number of elements, and half of it
    {i}, {p}      the number of the run (never the same twice), and that number within 1 to {n}
    {r}           a random number below {n}, the same in all requests of a run
    {e}           a random element
    {m}, {mid}    an index near the middle, and the element at that index
    {new}, {v}    a new element of the same size as the others, and a new value of 16 bytes
    +9            the word before, plus 9
    <hash>        as the last word: what DUMP returns for that key

All rows share the values. A row that changes one must undo that, or work on a copy. `sizes` shows if it did not.
"""

import collections
import math
import random

from benchmark.resp import request

# growth  The documented complexity: "1", "log" or "n".
# line    The request that is timed.
# before  Requests that prepare each run, with semicolons between them. They are not timed.
# undo    Requests that undo each run, in the same form.
# own     The value that is copied to the key `own` once, before the first run.
# runs    "single": never in batches. "half": at most half as many runs as elements.
#         "last": one run, which destroys shared values.
# The keys `own`, `tmp` and `out` are deleted after each row.
Row = collections.namedtuple("Row", "growth line before undo own runs", defaults=("", "", None, None))
DUMPED = ("list", "hash", "set", "zset", "stream")
ROWS = [
    # Lists
    Row("n", "LINDEX list {half}"),
    Row("n", "LRANGE list {half} +9"),
    Row("n", "LSET list {m} v", undo="LSET list {m} {mid}"),
    Row("n", "LINSERT list BEFORE {mid} x", undo="LREM list 1 x"),
    Row("n", "LPOS list none"),
    Row("n", "LPOS list {mid} RANK -1"),
    Row("n", "LREM list 0 none"),
    Row("n", "LREM list 1 {mid}", before="LINSERT list BEFORE {mid} {mid}"),
    Row("n", "LRANGE list 0 -1"),
    Row("n", "LTRIM tmp 10 20", before="DEL tmp; COPY list tmp"),
    Row("n", "LTRIM tmp {half} -1", before="DEL tmp; COPY list tmp"),
    Row("1", "LTRIM list 0 -2", before="RPUSH list x"),
    Row("1", "LINDEX list -1"),
    Row("1", "LLEN list"),
    Row("1", "LPUSH list x{i}", undo="LPOP list"),
    Row("1", "RPUSH list x{i}", undo="RPOP list"),
    Row("1", "LPOP list", before="LPUSH list x"),
    Row("1", "RPOP list", before="RPUSH list x"),
    Row("1", "LMOVE list list LEFT RIGHT", undo="LMOVE list list RIGHT LEFT"),
    Row("1", "LMPOP 1 list RIGHT COUNT 2", before="RPUSH list x y"),
    Row("1", "LPUSHX list x", undo="LPOP list"),
    Row("1", "RPUSHX list x", undo="RPOP list"),
    Row("1", "RPOPLPUSH list list", undo="LMOVE list list LEFT RIGHT"),
    # Blocking pops find an element, and so do not wait.
    Row("1", "BLPOP list 0.01", before="LPUSH list x"),
    Row("1", "BRPOP list 0.01", before="RPUSH list x"),
    Row("1", "BLMPOP 0.01 1 list RIGHT COUNT 2", before="RPUSH list x y"),
    Row("1", "BLMOVE list list LEFT RIGHT 0.01", undo="LMOVE list list RIGHT LEFT"),
    Row("1", "BRPOPLPUSH list list 0.01", undo="LMOVE list list LEFT RIGHT"),
    # Hashes
    Row("1", "HGET hash {e}"),
    Row("1", "HSET hash {e} {v}"),
    Row("1", "HSET hash new{i} w", undo="HDEL hash new{i}"),
    Row("1", "HDEL hash new{i}", before="HSET hash new{i} w"),
    Row("1", "HINCRBY hash number{i} 1", undo="HDEL hash number{i}"),
    Row("1", "HINCRBYFLOAT hash number{i} 1.5", undo="HDEL hash number{i}"),
    Row("1", "HSETNX hash new{i} w", undo="HDEL hash new{i}"),
    Row("1", "HMSET hash {e} {v} {e} {v}"),
    Row("1", "HEXISTS hash {e}"),
    Row("1", "HSTRLEN hash {e}"),
    Row("1", "HLEN hash"),
    Row("1", "HMGET hash {e} {e} none"),
    Row("1", "HRANDFIELD hash"),
    Row("1", "HRANDFIELD hash 10 WITHVALUES"),
    Row("1", "HRANDFIELD hash -10"),
    Row("1", "HSCAN hash 0 COUNT 10"),
    Row("n", "HGETALL hash"),
    Row("n", "HKEYS hash"),
    Row("n", "HVALS hash"),
    Row("n", "HRANDFIELD hash {half}"),
    # Sets
    Row("1", "SADD set {e}"),
    Row("1", "SADD set new{i}", undo="SREM set new{i}"),
    Row("1", "SREM set new{i}", before="SADD set new{i}"),
    Row("1", "SISMEMBER set {e}"),
    Row("1", "SMISMEMBER set {e} none"),
    Row("1", "SCARD set"),
    Row("1", "SRANDMEMBER set"),
    Row("1", "SRANDMEMBER set 10"),
    Row("1", "SRANDMEMBER set -10"),
    Row("1", "SPOP own 2", before="SADD own {new}a {new}b", own="set"),
    Row("1", "SMOVE set sink new{i}", before="SADD set new{i}", undo="SREM sink new{i}"),
    Row("1", "SINTER set few"),
    Row("n", "SINTERCARD 2 set other LIMIT 10"),
    Row("1", "SSCAN set 0 COUNT 10"),
    Row("1", "SISMEMBER ints {r}"),
    Row("1", "SRANDMEMBER ints 10"),
    Row("n", "SPOP tmp {half}", before="DEL tmp; COPY set tmp"),
    Row("n", "SRANDMEMBER set {half}"),
    Row("n", "SMEMBERS set"),
    Row("n", "SINTER set other"),
    Row("n", "SINTERSTORE out set other"),
    Row("n", "SUNION set other"),
    Row("n", "SUNIONSTORE out set other"),
    Row("n", "SDIFF set other"),
    Row("n", "SDIFF set few"),
    Row("n", "SDIFFSTORE out set other"),
    # Sorted sets
    Row("1", "ZSCORE zset {e}"),
    Row("1", "ZMSCORE zset {e} {e}"),
    Row("1", "ZCARD zset"),
    Row("log", "ZADD own {r}.5 {e}", own="zset"),
    Row("log", "ZADD zset {r} new{i}", undo="ZREM zset new{i}"),
    Row("log", "ZREM zset new{i}", before="ZADD zset {r} new{i}"),
    Row("log", "ZINCRBY own 1 {e}", own="zset"),
    Row("log", "ZRANK zset {e}"),
    Row("log", "ZREVRANK zset {e}"),
    Row("log", "ZCOUNT zset {r} +inf"),
    Row("log", "ZLEXCOUNT lex [{e} +"),
    Row("log", "ZRANGE zset {r} +9"),
    Row("log", "ZRANGE zset {r} +9 REV"),
    Row("log", "ZRANGE zset {r} +inf BYSCORE LIMIT 0 10"),
    Row("log", "ZRANGE zset {r} -inf BYSCORE REV LIMIT 0 10"),
    Row("log", "ZRANGE lex [{e} + BYLEX LIMIT 0 10"),
    Row("log", "ZRANGE lex [{e} - BYLEX REV LIMIT 0 10"),
    Row("log", "ZREVRANGE zset {r} +9"),
    Row("log", "ZRANGEBYSCORE zset {r} +inf LIMIT 0 10"),
    Row("log", "ZREVRANGEBYSCORE zset {r} -inf LIMIT 0 10"),
    Row("log", "ZRANGEBYLEX lex [{e} + LIMIT 0 10"),
    Row("log", "ZREVRANGEBYLEX lex [{e} - LIMIT 0 10"),
    Row("n", "ZRANGE zset -inf +inf BYSCORE LIMIT {half} 10"),
    Row("log", "ZRANGESTORE out zset {r} +9"),
    Row("log", "ZRANGESTORE out lex [{e} + BYLEX LIMIT 0 10"),
    Row("log", "ZREMRANGEBYRANK zset {half} {half}", before="ZADD zset {half} ahead{i}"),
    Row("log", "ZREMRANGEBYSCORE zset -{i} -{i}", before="ZADD zset -{i} new{i}"),
    Row("log", "ZREMRANGEBYLEX lex [new{i} [new{i}", before="ZADD lex 0 new{i}"),
    Row("log", "ZPOPMIN zset", before="ZADD zset -{i} new{i}"),
    Row("log", "ZPOPMAX zset", before="ZADD zset inf new{i}"),
    Row("log", "ZMPOP 1 zset MIN COUNT 2", before="ZADD zset -{i} new{i} -{i} newer{i}"),
    Row("log", "BZPOPMIN zset 0.01", before="ZADD zset -{i} new{i}"),
    Row("log", "BZPOPMAX zset 0.01", before="ZADD zset inf new{i}"),
    Row("log", "BZMPOP 0.01 1 zset MIN COUNT 2", before="ZADD zset -{i} new{i} -{i} newer{i}"),
    Row("log", "ZRANDMEMBER zset 10"),
    Row("log", "ZRANDMEMBER zset -10 WITHSCORES"),
    Row("1", "ZSCAN zset 0 COUNT 10"),
    Row("1", "ZINTER 2 zset fewz"),
    # The two have the same members, so it does not matter at which end a server begins.
    Row("1", "ZINTERCARD 2 zset lex LIMIT 10"),
    Row("n", "ZRANGE zset 0 -1 WITHSCORES"),
    Row("n", "ZRANGESTORE out zset 0 -1"),
    Row("n", "ZREMRANGEBYRANK tmp 0 {half}", before="DEL tmp; COPY zset tmp"),
    Row("n", "ZREMRANGEBYSCORE tmp {half} +inf", before="DEL tmp; COPY zset tmp"),
    Row("n", "ZREMRANGEBYLEX tmp - [{mid}", before="DEL tmp; COPY lex tmp"),
    Row("n", "ZPOPMIN tmp {half}", before="DEL tmp; COPY zset tmp"),
    Row("n", "ZUNIONSTORE out 2 zset otherz"),
    Row("n", "ZINTERSTORE out 2 zset otherz"),
    Row("n", "ZDIFFSTORE out 2 zset otherz"),
    Row("n", "ZUNION 2 zset otherz"),
    Row("n", "ZDIFF 2 zset fewz"),
    # Streams: entries 1-1 to {n}-1, all of them pending in group g, none read by group fresh.
    # `log` has the same entries and no groups.
    Row("1", "XADD own * f v", own="log"),
    Row("1", "XADD own MAXLEN ~ {n} * f {new}", own="log"),
    Row("1", "XADD own MAXLEN {n} * f {new}", own="log"),
    Row("1", "XLEN stream"),
    Row("log", "XRANGE stream {half}-1 + COUNT 10"),
    Row("log", "XREVRANGE stream {half}-1 - COUNT 10"),
    Row("log", "XREAD COUNT 10 STREAMS stream {half}-1"),
    Row("log", "XDEL own {p}-1", own="log", runs="half"),
    Row("1", "XTRIM own MAXLEN {n}", before="XADD own * f {new}", own="log", runs="single"),
    Row("n", "XTRIM tmp MAXLEN {half}", before="DEL tmp; COPY stream tmp"),
    Row("n", "XTRIM tmp MINID {half}-1", before="DEL tmp; COPY stream tmp"),
    Row("n", "XRANGE stream - +"),
    Row("log", "XREADGROUP GROUP fresh c COUNT 2 STREAMS stream >",
        before="XGROUP SETID stream fresh {half}-1", undo="XGROUP DELCONSUMER stream fresh c"),
    Row("log", "XREADGROUP GROUP g c COUNT 10 STREAMS stream {half}-1"),
    Row("log", "XACK stream g {p}-1", undo="XCLAIM stream g c 0 {p}-1 FORCE JUSTID"),
    Row("1", "XPENDING stream g"),
    Row("log", "XPENDING stream g {half}-1 + 10"),
    Row("log", "XPENDING stream g {half}-1 + 10 c"),
    Row("log", "XCLAIM stream g c 0 {r}-1"),
    Row("log", "XCLAIM stream g d 0 {r}-1 JUSTID", undo="XCLAIM stream g c 0 {r}-1 JUSTID"),
    Row("log", "XAUTOCLAIM stream g c 0 {half}-1 COUNT 10"),
    Row("log", "XAUTOCLAIM stream g c 0 {half}-1 COUNT 10 JUSTID"),
    Row("1", "XINFO STREAM stream"),
    Row("1", "XINFO GROUPS stream"),
    Row("1", "XINFO CONSUMERS stream g"),
    Row("1", "XGROUP CREATE stream new{i} $", undo="XGROUP DESTROY stream new{i}", runs="single"),
    Row("1", "XGROUP CREATECONSUMER stream g new{i}", undo="XGROUP DELCONSUMER stream g new{i}"),
    Row("1", "XGROUP SETID stream fresh {p}-1"),
    Row("1", "XSETID stream 9999999999999-1", undo="XSETID stream {n}-1"),
    Row("n", "XGROUP DELCONSUMER tmp g c", before="DEL tmp; COPY stream tmp"),
    Row("n", "XGROUP DESTROY tmp g", before="DEL tmp; COPY stream tmp"),
    # Strings of {n} bytes
    Row("1", "GETRANGE string {half} +9"),
    Row("1", "SUBSTR string {half} +9"),
    Row("1", "SETRANGE string {half} x"),
    Row("1", "APPEND own x", own="bits"),
    Row("1", "STRLEN string"),
    Row("1", "SETBIT bits {r} 1"),
    Row("1", "GETBIT bits {r}"),
    Row("1", "BITFIELD bits INCRBY u8 {r} 1"),
    Row("1", "BITFIELD_RO bits GET u8 {r}"),
    Row("n", "BITCOUNT string"),
    Row("1", "BITCOUNT string {half} +9"),
    Row("n", "BITPOS zeros 1"),
    Row("n", "BITOP NOT out string"),
    Row("n", "GET string"),
    # The product of the two lengths is {n}.
    Row("n", "LCS text othertext"),
    Row("n", "LCS text othertext IDX"),
    Row("1", "PFADD own {e}", own="hll"),
    Row("1", "PFCOUNT own", before="PFADD own x{i}", own="hll"),
    Row("1", "PFMERGE out hll", runs="single"),
    # SORT, geo
    Row("n", "SORT list ALPHA LIMIT 0 10"),
    Row("n", "SORT ints LIMIT 0 10"),
    Row("n", "SORT_RO ints LIMIT 0 10"),
    Row("n", "SORT ints STORE out"),
    Row("log", "SORT zset BY nosort LIMIT {half} 10"),
    Row("n", "SORT list BY nosort LIMIT {half} 10"),
    Row("n", "GEOSEARCH geo FROMLONLAT 0 0 BYRADIUS 200 km ASC COUNT 10"),
    Row("n", "GEOSEARCHSTORE out geo FROMLONLAT 0 0 BYBOX 9000 9000 km"),
    Row("log", "GEOADD geo 0.{r} 0.{r} new{i}", undo="ZREM geo new{i}"),
    Row("1", "GEODIST geo {e} {e}"),
    Row("1", "GEOPOS geo {e}"),
    Row("1", "GEOHASH geo {e}"),
    Row("n", "GEORADIUS geo 0 0 200 km ASC COUNT 10"),
    Row("n", "GEORADIUS_RO geo 0 0 200 km ASC COUNT 10"),
    Row("n", "GEORADIUSBYMEMBER geo {mid} 200 km ASC COUNT 10"),
    Row("n", "GEORADIUSBYMEMBER_RO geo {mid} 200 km ASC COUNT 10"),
    # Whole values
    Row("n", "DEL tmp", before="COPY list tmp"),
    Row("n", "DEL tmp", before="COPY hash tmp"),
    Row("n", "DEL tmp", before="COPY set tmp"),
    Row("n", "DEL tmp", before="COPY zset tmp"),
    Row("n", "DEL tmp", before="COPY stream tmp"),
    Row("1", "UNLINK tmp", before="COPY list tmp"),
    Row("1", "UNLINK tmp", before="COPY hash tmp"),
    Row("1", "UNLINK tmp", before="COPY set tmp"),
    Row("1", "UNLINK tmp", before="COPY zset tmp"),
    Row("1", "UNLINK tmp", before="COPY stream tmp"),
    Row("n", "SET tmp x", before="DEL tmp; COPY hash tmp"),
    Row("n", "COPY list tmp", before="DEL tmp"),
    Row("n", "COPY hash tmp", before="DEL tmp"),
    Row("n", "COPY set tmp", before="DEL tmp"),
    Row("n", "COPY ints tmp", before="DEL tmp"),
    Row("n", "COPY zset tmp", before="DEL tmp"),
    Row("n", "COPY stream tmp", before="DEL tmp"),
    *(Row("n", f"DUMP {name}") for name in DUMPED),
    *(Row("n", f"RESTORE tmp 0 <{name}>", undo="DEL tmp") for name in DUMPED),
    Row("1", "RENAMENX hash hash2", undo="RENAME hash2 hash", runs="single"),
    Row("1", "RENAME hash hash2", undo="RENAME hash2 hash", runs="single"),
    Row("1", "MOVE hash 2", undo="SELECT 2; MOVE hash 0; SELECT 0", runs="single"),
    Row("1", "MEMORY USAGE hash"),
    Row("1", "MEMORY USAGE zset"),
    Row("1", "MEMORY USAGE list"),
    Row("1", "MEMORY USAGE stream"),
    Row("1", "OBJECT ENCODING hash"),
    Row("1", "OBJECT IDLETIME hash"),
    Row("1", "OBJECT REFCOUNT hash"),
    Row("1", "TYPE hash"),
    Row("1", "EXPIRE hash 1000", undo="PERSIST hash"),
    # The keyspace, in database 1: {n} keys k0, k1, ...
    Row("1", "@GET k{r}"),
    Row("1", "@SET k{r} v"),
    Row("1", "@SET new{i} v", undo="DEL new{i}"),
    Row("1", "@DEL new{i}", before="SET new{i} v"),
    Row("1", "@EXISTS k{r}"),
    Row("1", "@EXPIRE k{r} 1000", undo="PERSIST k{r}"),
    Row("1", "@PEXPIRE k{r} 1000000", undo="PERSIST k{r}"),
    Row("1", "@EXPIREAT k{r} 9999999999", undo="PERSIST k{r}"),
    Row("1", "@PEXPIREAT k{r} 9999999999000", undo="PERSIST k{r}"),
    Row("1", "@PERSIST k{r}", before="EXPIRE k{r} 1000"),
    *(
        Row("1", f"@{word} k{{r}}", before="EXPIRE k{r} 1000", undo="PERSIST k{r}")
        for word in ("TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME")
    ),
    Row("1", "@TOUCH k{r}"),
    Row("1", "@MGET k{r} k{m} none"),
    Row("1", "@MSET k{r} v k{m} v"),
    Row("1", "@MSETNX new{i} v newer{i} v", undo="DEL new{i} newer{i}"),
    Row("1", "@SETNX new{i} v", undo="DEL new{i}"),
    Row("1", "@SETEX k{r} 1000 v", undo="PERSIST k{r}"),
    Row("1", "@PSETEX k{r} 1000000 v", undo="PERSIST k{r}"),
    Row("1", "@GETEX k{r} EX 1000", undo="PERSIST k{r}"),
    Row("1", "@GETSET k{r} v"),
    Row("1", "@GETDEL new{i}", before="SET new{i} v"),
    Row("1", "@INCR out"),
    Row("1", "@DECR out"),
    Row("1", "@INCRBY out 5"),
    Row("1", "@DECRBY out 5"),
    Row("1", "@INCRBYFLOAT out 1.5"),
    Row("1", "@SWAPDB 1 2", undo="SWAPDB 1 2", runs="single"),
    Row("1", "@DBSIZE"),
    Row("1", "@RANDOMKEY"),
    Row("1", "@SCAN 0 COUNT 10"),
    Row("n", "@KEYS none"),
    Row("n", "@FLUSHDB SYNC", runs="last"),
    Row("n", "FLUSHALL SYNC", runs="last"),
]

# Commands of `ACL CAT read` and `ACL CAT write` that have no row, and why.
WITHOUT_ROW = {
    "function|delete": "It reads and writes no key.",
    "function|flush": "It reads and writes no key.",
    "function|load": "It reads and writes no key. `--only pauses` measures it.",
    "function|restore": "It reads and writes no key.",
    "lolwut": "It draws a picture and reads no key.",
    "migrate": "It needs a second server. `--only reshard` measures it.",
    "object|freq": "It needs an LFU policy, which would change all other rows.",
    "pfdebug": "It is only for tests of the server.",
    "restore-asking": "It is RESTORE for a slot that is being imported.",
}

# Requests whose replies show the size of the shared values, by database.
COUNTS = {
    0: [
        "LLEN list", "HLEN hash", "XLEN stream", "XLEN log", "XPENDING stream g",
        *(f"SCARD {name}" for name in ("set", "other", "few", "ints")),
        *(f"ZCARD {name}" for name in ("zset", "otherz", "fewz", "lex", "geo")),
        *(f"STRLEN {name}" for name in ("string", "bits", "zeros", "text", "othertext", "hll")),
    ],
    1: ["DBSIZE"],
}
# Requests whose replies show the size of the elements.
SAMPLES = [
    "LRANGE list 0 19", "LRANGE list -20 -1", "HRANDFIELD hash -20 WITHVALUES", "SRANDMEMBER set -20",
    "ZRANDMEMBER zset -20", "ZRANDMEMBER lex -20", "XRANGE stream - + COUNT 5", "XREVRANGE log + - COUNT 5",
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
        "otherz": lambda: grouped(
            "ZADD", "otherz", ((number, element(number)) for number in range(n // 2, n + n // 2))
        ),
        "fewz": lambda: grouped("ZADD", "fewz", ((number, element(number)) for number in range(0, 400, 2))),
        "lex": lambda: grouped("ZADD", "lex", ((0, element(number)) for number in range(n))),
        "geo": lambda: grouped(
            "GEOADD",
            "geo",
            ((chance.uniform(-180, 180), chance.uniform(-85, 85), element(number)) for number in range(n)),
        ),
        "stream": lambda: [
            request("XADD", "stream", f"{number}-1", "f", "v" * (size - 8)) for number in range(1, n + 1)
        ]
        + [request("COPY", "stream", "log")]
        + [request("XGROUP", "CREATE", "stream", group, "0") for group in ("g", "fresh")]
        + [request("XREADGROUP", "GROUP", "g", "c", "COUNT", "1000", "STREAMS", "stream", ">")] * (n // 1000),
        "strings": lambda: [
            request("SET", "string", "v" * n),
            request("SETBIT", "bits", n, "0"),
            request("SET", "zeros", b"\0" * n),
            request("SET", "text", "".join(chance.choices("acgt", k=math.isqrt(n)))),
            request("SET", "othertext", "".join(chance.choices("acgt", k=math.isqrt(n)))),
            request("PFADD", "hll", *(element(number) for number in range(min(n, 10_000)))),
        ],
        "keys": lambda: [request("SELECT", 1)]
        + [request("SET", f"k{number}", "v") for number in range(n)]
        + [request("SELECT", 0)],
    }
    return [(name, everything[name]()) for name in names or everything]


def sizes(connections):
    """By request: a count of elements, or the bytes of some elements. `connections` has one for each database."""
    found = {}
    for database, lines in COUNTS.items():
        for line, reply in zip(lines, connections[database].replies(*(line.split() for line in lines))):
            found[line] = reply[0] if isinstance(reply, list) else reply
    for line, reply in zip(SAMPLES, connections[0].replies(*(line.split() for line in SAMPLES))):
        found[f"bytes of {line}"] = bytes_in(reply)
    return found


def bytes_in(reply):
    return sum(map(bytes_in, reply)) if isinstance(reply, list) else len(reply)
