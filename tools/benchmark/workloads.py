"""The loads by which slotcore is tuned and trained.

MIXES has what applications send, and COMMANDS has single commands. HEADLINE_* are the rows of `--only paired`.
"""

import dataclasses
import functools
from collections.abc import Callable, Iterable
from random import choices, randbytes, random, randrange

from benchmark.workload import Command, Workload

Data = Callable[[], Iterable[Command]]
Operation = Callable[[], list[Command]]

VALUE, KEYS_COUNT = "v" * 100, 30_000
JSON = '{"name":"mail","to":["someone@example.org"],"weight":2.5,"options":{"delay":0,"attempts":3,"urgent":true}}'
RATE_LIMIT = "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], 60) end return n"
# What the scripts of job queues do: JSON, several short calls, keys that are built from ARGV, a table as the reply.
JOB = (
    "local job = cjson.decode(ARGV[1]) local name = ARGV[2] .. ':job' job.tries = redis.call('HINCRBY', name, 'n', 1) "
    "redis.call('HSET', name, 'data', cjson.encode(job)) redis.call('ZADD', KEYS[1], job.tries, 'job') "
    "return {job.tries, redis.call('HGETALL', name)}"
)
ADD_ENTRY = "return redis.call('XADD', ARGV[1] .. ':stream', 'MAXLEN', '~', 1000, '*', 'data', ARGV[2])"
TAKE_ENTRY = (
    "local name = ARGV[1] .. ':stream' local read = redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'COUNT', 1, 'STREAMS', "
    "name, '>') if read then redis.call('XACK', name, 'g', read[1][2][1][1]) end return read"
)
WORDS = "local n = 0 for _ in ARGV[1]:gmatch('(%a+)=(%S+)') do n = n + 1 end return ARGV[1]:gsub('%s+', n)"
FORMAT = "local t = {} for i = 1, 200 do t[i] = string.format('%d', i) end return #table.concat(t)"


def key(prefix: str, count: int = KEYS_COUNT) -> str:
    return f"{prefix}:{randrange(count)}"


def run_job() -> Command:
    queue = f"{{{key('queue', 200)}}}"
    return ["EVAL", JOB, 1, queue, JSON, queue]


def stream_queues() -> Iterable[Command]:
    return (["XGROUP", "CREATE", f"{{queue:{number}}}:stream", "g", "$", "MKSTREAM"] for number in range(200))


def pass_stream_entry() -> list[Command]:
    queue = f"{{{key('queue', 200)}}}"
    return [["EVAL", ADD_ENTRY, 1, queue, queue, JSON], ["EVAL", TAKE_ENTRY, 1, queue, queue]]


def fields(count: int) -> list[object]:
    return [word for number in range(count) for word in (f"field{number}", f"value{randrange(10**9)}")]


def keys_of(prefix: str, count: int, command: str, arguments: Callable[[], Iterable[object]]) -> Data:
    return lambda: ([command, f"{prefix}:{number}", *arguments()] for number in range(count))


@functools.cache
def strings(value_bytes: int = len(VALUE), count: int = KEYS_COUNT) -> Data:
    return keys_of("k", count, "SET", lambda: ["v" * value_bytes])


@functools.cache
def hashes(size: int, count: int) -> Data:
    return keys_of("h", count, "HSET", lambda: fields(size))


@functools.cache
def sets(size: int, form: str = "m%d") -> Data:
    return keys_of("s", 50, "SADD", lambda: (form % randrange(2 * size) for _ in range(size)))


@functools.cache
def zsets(size: int, count: int = 50) -> Data:
    return keys_of("z", count, "ZADD", lambda: (word for n in range(size) for word in (random() * 1000, f"m{n}")))


def streams() -> Iterable[Command]:
    yield from (["XADD", f"x:{number % 50}", "*", "sensor", number, "value", "v" * 20] for number in range(10_000))
    yield from (["XGROUP", "CREATE", f"x:{number}", "workers", "$"] for number in range(50))


def bitmaps() -> Iterable[Command]:
    yield from keys_of("b", 10, "SET", lambda: [randbytes(1 << 16)])()
    yield ["SETBIT", "b:late", 500_000, 1]


def places() -> Iterable[Command]:
    return (["GEOADD", "g", 13 + random(), 52 + random(), f"p{number}"] for number in range(20_000))


lists = keys_of("l", 50, "RPUSH", lambda: (f"element{number}" for number in range(1000)))
counters = keys_of("p", 10, "PFADD", lambda: (randrange(10**9) for _ in range(8000)))


def multi(*commands: Command) -> list[Command]:
    return [["MULTI"], *commands, ["EXEC"]]


def mix(name: str, data: Data, pipeline: int, *weighted: tuple[int, Operation]) -> Workload:
    weights, operations = zip(*weighted, strict=True)
    return Workload(name, lambda: choices(operations, weights)[0](), data, pipeline, connections=50)


def get() -> list[Command]:
    return [["GET", key("k")]]


def set_with_expiry() -> list[Command]:
    return [["SET", key("k"), VALUE, "EX", 900]]


def set_and_publish() -> list[Command]:
    return [["SET", name := key("k"), VALUE], ["PUBLISH", "changed", name]]


def update_session() -> list[Command]:
    name = key("h", 20_000)
    return multi(["HSET", name, "field1", randrange(10**9)], ["EXPIRE", name, 900], ["SADD", key("user", 5000), name])


def add_and_take_job() -> list[Command]:
    job, queue = key("job"), key("queue", 200)
    return [*multi(["HSET", job, "data", VALUE], ["LPUSH", queue, job]), ["RPOP", queue]]


MIXES = (
    mix("Cache, no pipeline", strings(), 1, (9, get), (1, set_with_expiry)),
    mix("Cache", strings(), 32, (9, get), (1, set_with_expiry)),
    mix(
        "Cache, 3 % MGET",
        strings(),
        32,
        (87, get),
        (10, set_with_expiry),
        (3, lambda: [["MGET", *(key("k") for _ in range(5))]]),
    ),
    mix("Cache, writes publish", strings(), 32, (9, get), (1, set_and_publish)),
    mix("Sessions", hashes(8, 20_000), 16, (4, lambda: [["HGETALL", key("h", 20_000)]]), (1, update_session)),
    mix("Queues by transaction", tuple, 8, (1, add_and_take_job)),
    mix("Queues by script", tuple, 16, (1, lambda: [run_job()])),
    mix("Rate limits", tuple, 16, (1, lambda: [["EVAL", RATE_LIMIT, 1, key("rate")]])),
)


def write_collections() -> list[Command]:
    tag = f"{{{key('user', 5000)}}}"
    job = multi(["HSET", f"{tag}h", key("field", 8), VALUE], ["LPUSH", f"{tag}l", key("job")])
    return [*job, ["RPOP", f"{tag}l"], ["ZADD", f"{tag}z", randrange(1000), key("member", 8)]]


# For a cluster node, where the keys of a request must have one slot. Files and replicas make writes matter most.
SHARD_MIXES = (
    *(load for load in MIXES if load.name in ("Cache, no pipeline", "Cache", "Queues by script", "Rate limits")),
    mix("SET, no pipeline", strings(), 1, (1, lambda: [["SET", key("k"), VALUE]])),
    mix("SET", strings(), 16, (1, lambda: [["SET", key("k"), VALUE]])),
    mix("SET 1 KB", strings(1024), 8, (1, lambda: [["SET", key("k"), "v" * 1024]])),
    mix("Writes to collections", tuple, 4, (1, write_collections)),
)


HEADLINE_KEYS_COUNT, MANY_KEYS_COUNT = 50_000, 2_000_000
headline_strings = strings(count=HEADLINE_KEYS_COUNT)


def many_strings() -> Iterable[Command]:
    """More than the CPU's caches hold. MSET makes them faster than SET does."""
    for first in range(0, MANY_KEYS_COUNT, 50):
        yield ["MSET", *(word for number in range(first, first + 50) for word in (f"k:{number}", VALUE))]


def gets_and_sets(sets_share: float, value: str = VALUE, keys_count: int = HEADLINE_KEYS_COUNT) -> Operation:
    return lambda: [["SET", key("k", keys_count), value] if random() < sets_share else ["GET", key("k", keys_count)]]


def headline(name: str, operation: Operation, pipeline: int, connections: int = 50) -> Workload:
    return Workload(name, operation, headline_strings, pipeline, connections, requests_count=20_000)


HEADLINE_ALONE = (
    headline("GET, 1 client", gets_and_sets(0), 1, connections=1),
    headline("GET, 50 clients", gets_and_sets(0), 1),
    headline("GET, pipeline 16", gets_and_sets(0), 16),
    headline("GET, pipeline 128", gets_and_sets(0), 128, connections=8),
    headline("SET, pipeline 16", gets_and_sets(1), 16),
    dataclasses.replace(headline("Queues by transaction", add_and_take_job, 8), data=tuple),
    # It is the last, so that no other load meets the memory that it leaves.
    Workload(
        "Cache of 2 million keys, pipeline 64",
        gets_and_sets(0.2, keys_count=MANY_KEYS_COUNT),
        many_strings,
        pipeline=64,
        requests_count=400_000,
    ),
)
HEADLINE_SHARD = (
    headline("Files and replica: SET, 1 client", gets_and_sets(1), 1, connections=1),
    headline("Files and replica: SET, 4 clients", gets_and_sets(1), 1, connections=4),
    headline("Files and replica: SET, 50 clients", gets_and_sets(1), 1),
    headline("Files and replica: cache, pipeline 16", gets_and_sets(0.2), 16),
    headline("Files and replica: rate limits by script", lambda: [["EVAL", RATE_LIMIT, 1, key("rate")]], 8),
    headline("Files and replica: SET 1 KB, pipeline 8", gets_and_sets(1, "v" * 1000), 8),
)


def one(name: str, data: Data, command: Callable[[], Command], pipeline: int = 16, *options: object) -> Workload:
    """A load of one command. One with a short pipeline is slow, and needs few different requests."""
    return Workload(name, lambda: [command()], data, pipeline, options=options, requests_count=1000 * pipeline)


def pair(name: str, data: Data, commands: Operation) -> Workload:
    return Workload(name, commands, data, pipeline=8, requests_count=16_000)


RESP3 = ("--protocol", 3)
COMMANDS = (
    # Strings and keys
    one("GET", strings(), lambda: ["GET", key("k")]),
    one("SET", strings(), lambda: ["SET", key("k"), VALUE]),
    one("GET, no pipeline", strings(), lambda: ["GET", key("k")], 1),
    dataclasses.replace(
        one("GET, 900 connections", strings(), lambda: ["GET", key("k")], 1),
        connections=900,
    ),
    one("GET, a connection each", strings(), lambda: ["GET", key("k")], 1, "--pipelines-per-connection", 1),
    one("GET 4 KB", strings(4096, 2000), lambda: ["GET", key("k", 2000)], 4),
    one("SET EX 4 KB", tuple, lambda: ["SET", key("k", 2000), "v" * 4096, "EX", 900], 4),
    one("GET 256 KB", strings(1 << 18, 50), lambda: ["GET", key("k", 50)], 1),
    one("SET 256 KB", tuple, lambda: ["SET", key("k", 50), "v" * (1 << 18)], 1),
    one("MGET 20", strings(), lambda: ["MGET", *(key("k") for _ in range(20))], 4),
    one("MSET 10", strings(), lambda: ["MSET", *(word for _ in range(10) for word in (key("k"), VALUE))], 4),
    one("INCR", tuple, lambda: ["INCR", key("n")]),
    one("INCRBYFLOAT", tuple, lambda: ["INCRBYFLOAT", key("f"), "1.37"]),
    one("SETRANGE", strings(), lambda: ["SETRANGE", key("k"), randrange(90), "0123456789"]),
    one("EXPIRE", strings(), lambda: ["EXPIRE", key("k"), 900 + randrange(900)]),
    pair("SET DEL", tuple, lambda: [["SET", name := key("k"), VALUE], ["DEL", name]]),
    pair("MULTI INCR EXPIRE", tuple, lambda: multi(["INCR", name := key("n")], ["EXPIRE", name, 900])),
    one("SCAN 10", strings(), lambda: ["SCAN", 0]),
    one("SCAN 100", strings(), lambda: ["SCAN", 0, "MATCH", "k:1*", "COUNT", 100], 4),
    one("COPY of 1000", hashes(1000, 50), lambda: ["COPY", key("h", 50), "to", "REPLACE"], 1),
    one("DUMP of 1000", hashes(1000, 50), lambda: ["DUMP", key("h", 50)], 1),
    one("SORT 1000", lists, lambda: ["SORT", key("l", 50), "ALPHA", "LIMIT", 0, 10], 1),
    # Hashes
    one("HGET of 1000", hashes(1000, 50), lambda: ["HGET", key("h", 50), f"field{randrange(1000)}"]),
    one(
        "HMGET 5 of 100",
        hashes(100, 500),
        lambda: ["HMGET", key("h", 500), *(f"field{randrange(100)}" for _ in range(5))],
    ),
    one("HSET 20", hashes(20, 1000), lambda: ["HSET", key("h", 1000), *fields(20)], 4),
    one("HINCRBY", hashes(20, 1000), lambda: ["HINCRBY", key("h", 1000), "count", 1]),
    one(
        "HEXPIRE",
        hashes(50, 1000),
        lambda: ["HEXPIRE", key("h", 1000), 900 + randrange(900), "FIELDS", 1, f"field{randrange(50)}"],
    ),
    one("HGETALL 50", hashes(50, 1000), lambda: ["HGETALL", key("h", 1000)]),
    one("HGETALL 50, RESP3", hashes(50, 1000), lambda: ["HGETALL", key("h", 1000)], 16, *RESP3),
    one("HGETALL 1000", hashes(1000, 50), lambda: ["HGETALL", key("h", 50)], 1),
    one("HSCAN 100", hashes(1000, 50), lambda: ["HSCAN", key("h", 50), 0, "COUNT", 100], 4),
    # Lists
    pair("LPUSH RPOP", lists, lambda: [["LPUSH", name := key("l", 50), VALUE], ["RPOP", name]]),
    pair("LPUSH LTRIM", lists, lambda: [["LPUSH", name := key("l", 50), "element"], ["LTRIM", name, 0, 999]]),
    one("LMOVE", lists, lambda: ["LMOVE", name := key("l", 50), name, "LEFT", "RIGHT"]),
    one("LINDEX of 1000", lists, lambda: ["LINDEX", key("l", 50), randrange(1000)]),
    one("LPOS of 1000", lists, lambda: ["LPOS", key("l", 50), f"element{randrange(1000)}"], 4),
    one("LRANGE 100", lists, lambda: ["LRANGE", key("l", 50), 0, 99], 4),
    # Sets
    pair("SADD SREM", sets(1000), lambda: [["SADD", name := key("s", 50), "new"], ["SREM", name, "new"]]),
    one("SISMEMBER of 100", sets(100), lambda: ["SISMEMBER", key("s", 50), f"m{randrange(200)}"]),
    one("SRANDMEMBER 10", sets(1000), lambda: ["SRANDMEMBER", key("s", 50), 10]),
    one("SMEMBERS 1000", sets(1000), lambda: ["SMEMBERS", key("s", 50)], 1),
    one("SINTER 1000", sets(1000), lambda: ["SINTER", key("s", 50), key("s", 50)], 1),
    one("SDIFF 1000", sets(1000), lambda: ["SDIFF", key("s", 50), key("s", 50)], 1),
    one("SINTERCARD numbers", sets(200, "%d"), lambda: ["SINTERCARD", 2, key("s", 50), key("s", 50)], 4),
    one("SDIFF numbers", sets(200, "%d"), lambda: ["SDIFF", key("s", 50), key("s", 50)], 4),
    one("SUNIONSTORE numbers", sets(200, "%d"), lambda: ["SUNIONSTORE", "to", key("s", 50), key("s", 50)], 1),
    # Sorted sets
    one("ZINCRBY of 100", zsets(100), lambda: ["ZINCRBY", key("z", 50), random() * 100 - 50, f"m{randrange(100)}"]),
    one("ZADD of 1000", zsets(1000), lambda: ["ZADD", key("z", 50), random() * 1000, f"m{randrange(1000)}"]),
    one("ZSCORE of 100", zsets(100), lambda: ["ZSCORE", key("z", 50), f"m{randrange(100)}"]),
    one("ZRANK of 50000", zsets(50_000, 1), lambda: ["ZRANK", "z:0", f"m{randrange(50_000)}"]),
    one("ZCOUNT of 100", zsets(100), lambda: ["ZCOUNT", key("z", 50), 250, 750]),
    pair("ZADD ZPOPMIN", zsets(1000), lambda: [["ZADD", name := key("z", 50), random(), "new"], ["ZPOPMIN", name]]),
    one("ZRANGE 100 with scores", zsets(1000), lambda: ["ZRANGE", key("z", 50), 0, 99, "WITHSCORES"], 4),
    one("ZRANGE 100, RESP3", zsets(100), lambda: ["ZRANGE", key("z", 50), 0, 99, "WITHSCORES"], 4, *RESP3),
    one("ZUNIONSTORE 1000", zsets(1000), lambda: ["ZUNIONSTORE", "to", 2, key("z", 50), key("z", 50)], 1),
    one("ZINTERSTORE 100", zsets(100), lambda: ["ZINTERSTORE", "to", 2, key("z", 50), key("z", 50)], 1),
    one("GEOADD", places, lambda: ["GEOADD", "g", 13 + random(), 52 + random(), f"p{randrange(20_000)}"]),
    one(
        "GEOSEARCH",
        places,
        lambda: ["GEOSEARCH", "g", "FROMLONLAT", 13 + random(), 52 + random(), "BYRADIUS", 2, "km", "ASC", "WITHDIST"],
        1,
    ),
    # Streams
    one(
        "XADD MAXLEN", streams, lambda: ["XADD", key("x", 50), "MAXLEN", "~", 1000, "*", "sensor", 1, "value", "v" * 20]
    ),
    one("XRANGE 100", streams, lambda: ["XRANGE", key("x", 50), "-", "+", "COUNT", 100], 1),
    pair(
        "XADD XREADGROUP",
        streams,
        lambda: [
            ["XADD", name := key("x", 50), "MAXLEN", "~", 1000, "*", "sensor", 1, "value", "v" * 20],
            ["XREADGROUP", "GROUP", "workers", "one", "NOACK", "STREAMS", name, ">"],
        ],
    ),
    # Bitmaps and HyperLogLogs
    one("BITFIELD", bitmaps, lambda: ["BITFIELD", key("b", 10), "INCRBY", "u8", randrange(500_000), 1]),
    one("BITCOUNT 64 KB", bitmaps, lambda: ["BITCOUNT", key("b", 10)]),
    one("BITPOS 64 KB", bitmaps, lambda: ["BITPOS", "b:late", 1]),
    one("BITOP 64 KB", bitmaps, lambda: ["BITOP", "AND", "to", key("b", 10), key("b", 10)], 4),
    one("PFADD", counters, lambda: ["PFADD", key("p", 10), randrange(10**9)]),
    one("PFCOUNT of 3", counters, lambda: ["PFCOUNT", "p:0", "p:1", "p:2"], 4),
    one("PFMERGE of 3", counters, lambda: ["PFMERGE", "to", "p:0", "p:1", "p:2"], 4),
    # Pub/Sub, scripts and the server
    one("PUBLISH to 1", tuple, lambda: ["PUBLISH", "news", VALUE], 16, "--subscribers", 1),
    one("PUBLISH to 200", tuple, lambda: ["PUBLISH", "news", VALUE], 1, "--subscribers", 200),
    one("EVAL of INCR", tuple, lambda: ["EVAL", "return redis.call('INCR', KEYS[1])", 1, key("n")]),
    one("EVAL of a job", tuple, run_job),
    pair("EVAL of a stream queue", stream_queues, pass_stream_entry),
    one("EVAL with cjson", tuple, lambda: ["EVAL", "return cjson.encode(cjson.decode(ARGV[1]))", 0, JSON]),
    one("EVAL with cmsgpack", tuple, lambda: ["EVAL", "return cmsgpack.unpack(cmsgpack.pack({1, 'two', {3, 4}}))", 0]),
    one("EVAL with patterns", tuple, lambda: ["EVAL", WORDS, 0, "user=ann id=12345 path=/some/where " * 4]),
    one("EVAL with string.format", tuple, lambda: ["EVAL", FORMAT, 0], 1),
    one("PING", tuple, lambda: ["PING"]),
    one("CLIENT SETNAME", tuple, lambda: ["CLIENT", "SETNAME", "worker"]),
    one("CONFIG GET", tuple, lambda: ["CONFIG", "GET", "maxmemory"]),
    one("INFO", strings(), lambda: ["INFO"], 1),
)
