"""The large values, and the writes to them. A new type or shape is one row of VALUES.

All requests follow from their numbers alone, so the same requests give the same value on another node.
"""

import dataclasses
import json
import random
from collections.abc import Callable, Iterable, Iterator

from benchmark.resp import request

from lib.sweep.nodes import MIB
from lib.sweep.stage import noise

BATCH_BYTES = MIB // 4
CHUNK_BYTES = 1 << 16
VECTOR_DIMENSIONS = 1024
# In the year 2100, and later than the ID of each entry that fills a stream.
FAR_MS = 4_102_444_800_000

Words = tuple[object, ...]


@dataclasses.dataclass(frozen=True)
class Value:
    # The variant of `Object` or `ModuleValue` in the source. tests/structure looks for it.
    variant: str
    # About what one element adds to used_memory.
    element_bytes: int
    # The requests that add the elements with these numbers to the key.
    add: Callable[[str, range], Iterable[Words]]
    # The write with this number, to a key with this count of elements. Where the type allows it, writes keep the size.
    write: Callable[[str, int, int], Words]
    # The request that creates the key for this size in bytes.
    create: Callable[[str, int], Words] | None = None
    # Only the ends of a queue change, so a snapshot has little to copy.
    is_queue: bool = False
    # The largest size in MiB, and the reason for it.
    cap: tuple[int, str] | None = None

    def elements_count(self, size_bytes: int) -> int:
        return max(1, size_bytes // self.element_bytes)

    def batches(self, key: str, size_bytes: int) -> Iterator[tuple[int, bytes]]:
        """The requests that build the value, each batch with the count of elements after it."""
        if self.create:
            yield 0, request(*self.create(key, size_bytes))
        count = self.elements_count(size_bytes)
        step = self.elements_count(BATCH_BYTES)
        for start in range(0, count, step):
            numbers = range(start, min(start + step, count))
            yield numbers.stop, b"".join(request(*words) for words in self.add(key, numbers))


def scattered(number: int, count: int) -> int:
    """Consecutive numbers give places below `count` that lie far apart."""
    return number * 2_654_435_761 % count


def name(number: int) -> bytes:
    return b"%09d:%s" % (number, noise(number, 50))


def variadic(command: str, element: Callable[[int], Words]) -> Callable[[str, range], list[Words]]:
    """For a command that takes the words of many elements."""
    return lambda key, numbers: [(command, key, *(word for at in numbers for word in element(at)))]


def set_bit(key: str, number: int, count: int) -> Words:
    return ("SETBIT", key, scattered(number, count * CHUNK_BYTES * 8), number % 2)


def push_or_pop(key: str, number: int, _: int) -> Words:
    return ("LPOP", key) if number % 2 else ("RPUSH", key, noise(number, 300))


def add_or_remove(key: str, number: int, count: int) -> Words:
    return ("SREM", key, name(scattered(number, count))) if number % 2 else ("SADD", key, name(count + number))


def expiring_fields(key: str, numbers: range) -> list[Words]:
    pairs = (word for at in numbers for word in (at, noise(at, 100)))
    return [("HSETEX", key, "PXAT", FAR_MS + numbers.start, "FIELDS", len(numbers), *pairs)]


def renew_field(key: str, number: int, count: int) -> Words:
    return ("HPEXPIREAT", key, FAR_MS + number, "FIELDS", 1, scattered(number, count))


def entries(key: str, numbers: range, size_bytes: int = 1000) -> list[Words]:
    return [("XADD", key, f"{at + 1}-0", "job", noise(at, size_bytes)) for at in numbers]


def add_and_trim(key: str, number: int, count: int) -> Words:
    return ("XADD", key, "MAXLEN", count, f"{FAR_MS}-*", "job", noise(number, 1000))


def pending_entries(key: str, numbers: range) -> list[Words]:
    consumer = f"worker{numbers.start % 7}"
    return [*entries(key, numbers, 100), ("XREADGROUP", "GROUP", "workers", consumer, "STREAMS", key, ">")]


def orders(key: str, numbers: range) -> list[Words]:
    texts = (json.dumps({"id": at, "count": 0, "note": noise(at, 300).decode()}) for at in numbers)
    return [("JSON.ARRAPPEND", key, "$", *texts)]


def cuckoo_filter(key: str, size_bytes: int) -> Words:
    # The number of buckets is a power of two, so their size of 16 to 31 bytes makes up the rest.
    buckets_count = 1 << (size_bytes.bit_length() - 5)
    bucket_bytes = size_bytes // buckets_count
    return ("CF.RESERVE", key, buckets_count * bucket_bytes, "BUCKETSIZE", bucket_bytes)


def samples(key: str, numbers: range) -> list[Words]:
    values = random.Random(numbers.start)
    return [("TS.MADD", *(word for at in numbers for word in (key, at + 1, values.getrandbits(40))))]


def add_vector(key: str, number: int) -> Words:
    # The highest byte keeps each float near 1. Few links and a short search make the graph quick to build.
    vector = bytearray(noise(number, 4 * VECTOR_DIMENSIONS))
    vector[3::4] = b"\x3f" * VECTOR_DIMENSIONS
    return ("VADD", key, "FP32", bytes(vector), f"item{number}", "NOQUANT", "M", 4, "EF", 4)


def change_vectors(key: str, number: int, count: int) -> Words:
    return ("VREM", key, f"item{scattered(number, count)}") if number % 2 else add_vector(key, count + number)


def add_suggestion(key: str, number: int) -> Words:
    return ("FT.SUGADD", key, name(number), 1 + number % 100, "PAYLOAD", noise(number, 400))


# A filter or sketch has its size from the start. Its elements only have to reach all of its pages.
VALUES = {
    "bitmap": Value(
        "String",
        CHUNK_BYTES,
        lambda key, numbers: [("SETRANGE", key, at * CHUNK_BYTES, noise(at, CHUNK_BYTES)) for at in numbers],
        set_bit,
        create=lambda key, size_bytes: ("SETBIT", key, size_bytes * 8 - 1, 1),
        cap=(512, "proto-max-bulk-len"),
    ),
    "queue": Value("List", 310, variadic("RPUSH", lambda at: (noise(at, 300),)), push_or_pop, is_queue=True),
    "list-of-large": Value(
        "List",
        2 * MIB,
        variadic("RPUSH", lambda at: (noise(at, 2 * MIB),)),
        lambda key, number, _: ("RPOP", key) if number % 2 else ("RPUSH", key, noise(number, 300)),
    ),
    "set": Value("Set", 72, variadic("SADD", lambda at: (name(at),)), add_or_remove),
    "hash": Value(
        "Hash",
        125,
        variadic("HSET", lambda at: (at, noise(at, 100))),
        lambda key, number, count: ("HSET", key, scattered(number, count), noise(number, 100)),
    ),
    "hash-of-large": Value(
        "Hash",
        2 * MIB,
        variadic("HSET", lambda at: (at, noise(at, 2 * MIB))),
        lambda key, number, _: ("HINCRBY", key, f"counter{number % 100}", 1),
    ),
    "expiring-hash": Value("Hash", 140, expiring_fields, renew_field),
    "sorted-set": Value(
        "SortedSet",
        95,
        variadic("ZADD", lambda at: (scattered(at, 1_000_003), name(at))),
        lambda key, number, count: ("ZINCRBY", key, 5000, name(scattered(number, count))),
    ),
    "stream": Value("Stream", 1030, entries, add_and_trim, is_queue=True),
    "pending-stream": Value(
        "Stream",
        235,
        pending_entries,
        lambda key, number, count: ("XACK", key, "workers", f"{scattered(number, count) + 1}-0"),
        create=lambda key, _: ("XGROUP", "CREATE", key, "workers", 0, "MKSTREAM"),
    ),
    "json": Value(
        "Json",
        365,
        orders,
        lambda key, number, count: ("JSON.NUMINCRBY", key, f"$[{scattered(number, count)}].count", 1),
        create=lambda key, _: ("JSON.SET", key, "$", "[]"),
    ),
    "bloom": Value(
        "Bloom",
        1000,
        variadic("BF.MADD", lambda at: (at,)),
        lambda key, number, count: ("BF.ADD", key, count + number),
        # At this error rate, an item takes two bytes.
        create=lambda key, size_bytes: ("BF.RESERVE", key, 0.001, size_bytes // 2),
    ),
    "cuckoo": Value(
        "Cuckoo",
        500,
        lambda key, numbers: [("CF.INSERT", key, "ITEMS", *numbers)],
        lambda key, number, count: ("CF.ADD", key, count + number),
        create=cuckoo_filter,
    ),
    "count-min": Value(
        "CountMin",
        1000,
        variadic("CMS.INCRBY", lambda at: (at, 1 + at % 1000)),
        lambda key, number, _: ("CMS.INCRBY", key, number, 1),
        create=lambda key, size_bytes: ("CMS.INITBYDIM", key, size_bytes // 4 // 5, 5),
    ),
    "top-k": Value(
        "TopK",
        1000,
        variadic("TOPK.ADD", lambda at: (at,)),
        lambda key, number, _: ("TOPK.ADD", key, number),
        create=lambda key, size_bytes: ("TOPK.RESERVE", key, 50, size_bytes // 8 // 5, 5, 0.9),
    ),
    "t-digest": Value(
        "TDigest",
        20,
        variadic("TDIGEST.ADD", lambda at: (scattered(at, 1_000_003),)),
        lambda key, number, _: ("TDIGEST.ADD", key, number),
        create=lambda key, _: ("TDIGEST.CREATE", key, "COMPRESSION", 10_000),
        cap=(1, "the highest compression keeps a digest smaller than that"),
    ),
    "time-series": Value(
        "TimeSeries",
        16,
        samples,
        lambda key, number, count: ("TS.ADD", key, count + number + 1, number),
        create=lambda key, _: ("TS.CREATE", key, "ENCODING", "UNCOMPRESSED"),
        cap=(100, "each 16 bytes are a sample to send"),
    ),
    "array": Value(
        "Array",
        220,
        lambda key, numbers: [("ARSET", key, numbers.start, *(noise(at, 200) for at in numbers))],
        lambda key, number, count: ("ARSET", key, scattered(number, count), noise(number, 200)),
    ),
    "vector-set": Value(
        "VectorSet",
        4 * VECTOR_DIMENSIONS + 200,
        lambda key, numbers: [add_vector(key, at) for at in numbers],
        change_vectors,
    ),
    "suggestions": Value(
        "Suggestions",
        660,
        lambda key, numbers: [add_suggestion(key, at) for at in numbers],
        lambda key, number, count: ("FT.SUGADD", key, name(scattered(number, count)), 1, "INCR"),
    ),
}
