"""The kinds of data that fill a node, and the filling. A new kind is one row of KINDS or LARGE_KINDS."""

import dataclasses
import json
import random
import struct
from collections.abc import Callable, Iterable

from benchmark.resp import Connection, request
from benchmark.server import Failure

from lib.large_keys.values import VALUES, Value
from lib.sweep import documents
from lib.sweep.stage import DATA_PERCENT, Stage, noise, numbered

FAMILY = "data"
VARIANTS_COUNT = 3
MODEL_KEY = "model"

# The requests that write this key, with content that differs by the number. If the key exists, it keeps its size, and
# is never absent in between.
Write = Callable[[str, int], bytes]


@dataclasses.dataclass(frozen=True)
class Kind:
    # Prepares the primary, and returns how to write a key.
    begin: Callable[[Stage], Write]
    # A batch takes some hundred KiB.
    keys_per_batch: int
    # Commands that a peer may lack.
    needs: tuple[str, ...] = ()


@dataclasses.dataclass(frozen=True)
class LargeKind:
    """Nearly all data lie in a few keys of equal size."""

    value: Value
    keys_count: int
    # Whether a key has its whole size before its elements are written.
    is_allocated_first: bool = False


def small_string(key: str, number: int) -> bytes:
    return request("SET", key, noise(number, 100))


def page(key: str, number: int) -> bytes:
    return request("SET", key, noise(number, 4000))


def record(key: str, number: int) -> bytes:
    return request("HSET", key, *(word for at in range(20) for word in (f"field{at}", noise(number + at, 60))))


def queue(key: str, number: int) -> bytes:
    return request("RPUSH", key, *(noise(number + at, 200) for at in range(200))) + request("LTRIM", key, -200, -1)


def members(key: str, _: int) -> bytes:
    names = [noise(at, 60) for at in range(300)]
    return request("SREM", key, *names[:100]) + request("SADD", key, *names)


def ranking(key: str, number: int) -> bytes:
    return request("ZADD", key, *(word for at in range(300) for word in (at * number % 1009, noise(at, 60))))


def order(key: str, number: int) -> bytes:
    items = [{"id": at, "price": at / 4, "note": noise(number + at, 100).decode()} for at in range(20)]
    return request("JSON.SET", key, "$", json.dumps({"number": number, "items": items}))


def indexed(stage: Stage) -> Write:
    documents.create_indexes(stage, FAMILY)
    return documents.document


def restored(model: Callable[[], Iterable[tuple[object, ...]]]) -> Callable[[Stage], Write]:
    """For types that take one request for each element: builds one key with `model`, and restores its dump."""

    def begin(stage: Stage) -> Write:
        with stage.primary.connect() as connection:
            *_, dump, _ = connection.replies(*model(), ("DUMP", MODEL_KEY), ("DEL", MODEL_KEY))
        return lambda key, _: request("RESTORE", key, 0, dump, "REPLACE")

    return begin


def stream() -> Iterable[tuple[object, ...]]:
    yield from (("XADD", MODEL_KEY, f"{at}-1", "job", noise(at, 200)) for at in range(1, 301))
    yield ("XGROUP", "CREATE", MODEL_KEY, "workers", 0)
    yield ("XREADGROUP", "GROUP", "workers", "first", "COUNT", 20, "STREAMS", MODEL_KEY, ">")


def series() -> Iterable[tuple[object, ...]]:
    values = random.Random(0)
    yield ("TS.CREATE", MODEL_KEY, "LABELS", "unit", "degrees")
    yield from (("TS.ADD", MODEL_KEY, at * 1000, values.random()) for at in range(1, 2001))


def bloom_filter() -> Iterable[tuple[object, ...]]:
    yield ("BF.RESERVE", MODEL_KEY, 0.001, 20_000)
    yield ("BF.MADD", MODEL_KEY, *range(10_000))


def vector_set() -> Iterable[tuple[object, ...]]:
    values = random.Random(0)
    for at in range(50):
        vector = struct.pack("<256f", *(values.uniform(-1, 1) for _ in range(256)))
        yield ("VADD", MODEL_KEY, "FP32", vector, f"item{at}", "NOQUANT")


KINDS = {
    "small-strings": Kind(lambda _: small_string, 2000),
    "4k-strings": Kind(lambda _: page, 100),
    "hashes": Kind(lambda _: record, 200),
    "lists": Kind(lambda _: queue, 10),
    "sets": Kind(lambda _: members, 15),
    "sorted-sets": Kind(lambda _: ranking, 12),
    "streams": Kind(restored(stream), 6),
    "json": Kind(lambda _: order, 100, ("JSON.SET",)),
    "time-series": Kind(restored(series), 20, ("TS.ADD",)),
    "bloom-filters": Kind(restored(bloom_filter), 10, ("BF.MADD",)),
    "vector-sets": Kind(restored(vector_set), 6, ("VADD",)),
    "indexed": Kind(indexed, documents.DOCUMENTS_PER_BATCH, ("FT.CREATE",)),
}

# The writes of these values keep their size.
LARGE_KINDS = {
    "one-queue": LargeKind(VALUES["queue"], 1),
    "one-stream": LargeKind(VALUES["stream"], 1),
    "one-hash": LargeKind(VALUES["hash"], 1),
    "one-ranking": LargeKind(VALUES["sorted-set"], 1),
    "three-sets": LargeKind(VALUES["set"], 3),
    "one-bitmap": LargeKind(VALUES["bitmap"], 1, is_allocated_first=True),
}


def needs(kind: str) -> tuple[str, ...]:
    """The commands of this kind that a peer may lack."""
    return KINDS[kind].needs if kind in KINDS else ()


def fill(stage: Stage) -> None:
    (fill_large_keys if stage.draw.kind in LARGE_KINDS else fill_small_keys)(stage)


def fill_large_keys(stage: Stage) -> None:
    """Grows the keys until the primary has its share of data. That is below maxmemory, which would evict them."""
    kind = LARGE_KINDS[stage.draw.kind]
    keys = [numbered(stage.key(FAMILY, number).encode(), 0).decode() for number in range(kind.keys_count)]
    with stage.primary.connect() as connection:
        size_bytes = room_bytes(stage, connection) // len(keys)
        for batches in zip(*(kind.value.batches(key, size_bytes) for key in keys), strict=True):
            for key, (elements_count, batch) in zip(keys, batches, strict=True):
                stage.send(batch)
                stage.large_keys[key] = elements_count
            # The size of an element is only an estimate.
            if not kind.is_allocated_first and room_bytes(stage, connection) <= 0:
                return


def room_bytes(stage: Stage, connection: Connection) -> int:
    """What the primary lacks of its share of data."""
    return stage.draw.container_bytes * DATA_PERCENT // 100 - int(connection.info("memory")["used_memory"])


def fill_small_keys(stage: Stage) -> None:
    """Writes keys of the draw's kind until the primary evicts or, without maxmemory, has its share of data."""
    kind = KINDS[stage.draw.kind]
    write = kind.begin(stage)
    keys = [stage.key(documents.tenant(FAMILY, number), number) for number in range(kind.keys_per_batch)]
    for variant in range(VARIANTS_COUNT):
        stage.batches.append(b"".join(write(key, variant * len(keys) + at) for at, key in enumerate(keys)))
    with stage.primary.connect() as connection:

        def is_full() -> bool:
            if stage.draw.has_maxmemory:
                return connection.info("stats")["evicted_keys"] != "0"
            return room_bytes(stage, connection) <= 0

        # No batch takes less than 32 KiB.
        for number in range(stage.draw.container_bytes >> 15):
            stage.send(numbered(stage.batches[number % VARIANTS_COUNT], number))
            stage.batches_count += 1
            if is_full():
                # The buffers of indexing count in used_memory, but do not last.
                stage.primary.wait_for_indexes()
                if is_full():
                    return
    raise Failure("the primary does not become full")
