"""What the clients send during the event. A new load is one row of LOADS or LARGE_KEY_LOADS.

Without maxmemory, a load only overwrites keys that it has prepared, so the data keep their size. With maxmemory, it
also writes new keys, so the node evicts. A load for large keys always keeps their size.
"""

import dataclasses
from collections.abc import Callable

from benchmark.resp import request

from lib.sweep import documents, kinds
from lib.sweep.nodes import MIB
from lib.sweep.stage import Stage, noise, numbered

PAGE_BYTES = 4000
LARGE_VALUE_BYTES = 2 * MIB
BUILD_TABLE = """
local rows = {}
for at = 1, tonumber(ARGV[1]) do rows[at] = {id = at, text = ARGV[2] .. at} end
return #rows
"""
WRITE_KEYS = "for _, key in ipairs(KEYS) do redis.call('SET', key, ARGV[1]) end"

# The requests of a round, by its number. A client sends them all, and then reads the replies. In a cluster, they have
# one slot.
Rounds = Callable[[int], bytes]


@dataclasses.dataclass(frozen=True)
class Load:
    # Writes the keys that the load needs.
    prepare: Callable[[Stage], Rounds]
    connections_max: int
    # Commands that a peer may lack.
    needs: tuple[str, ...] = ()


def add_strings(stage: Stage, parts_count: int, value_bytes: int = PAGE_BYTES) -> dict[str, bytes]:
    """Stores strings that take one of so many parts of the container. Their blanks have the number 0."""
    count = stage.draw.container_bytes // parts_count // value_bytes
    strings = {stage.key("load", number): noise(number, value_bytes) for number in range(count)}
    requests = [request("SET", *pair) for pair in strings.items()]
    step = max(1, MIB // 4 // value_bytes)
    for start in range(0, count, step):
        stage.send(numbered(b"".join(requests[start : start + step]), 0))
    return strings


def repeated(requests: bytes) -> Rounds:
    same = numbered(requests, 0)
    return lambda _: same


def writing(stage: Stage, requests: bytes) -> Rounds:
    """Each round writes new keys if the node can evict, and else the same."""
    return (lambda number: numbered(requests, number)) if stage.draw.has_maxmemory else repeated(requests)


def overwrites(stage: Stage) -> Rounds:
    def rounds(number: int) -> bytes:
        batches_count = stage.batches_count * (2 if stage.draw.has_maxmemory else 1)
        return numbered(stage.batches[number % len(stage.batches)], number * 7919 % batches_count)

    return rounds


def large_mset(stage: Stage) -> Rounds:
    return writing(stage, request("MSET", *(word for pair in add_strings(stage, 10).items() for word in pair)))


def many_msets(stage: Stage) -> Rounds:
    # With 200 clients, their requests together take a third of the container.
    return writing(stage, request("MSET", *(word for pair in add_strings(stage, 600).items() for word in pair)))


def large_multi(stage: Stage) -> Rounds:
    writes = b"".join(request("SET", *pair) for pair in add_strings(stage, 8).items())
    return writing(stage, request("MULTI") + writes + request("EXEC"))


def large_values(stage: Stage) -> Rounds:
    strings = add_strings(stage, 16, LARGE_VALUE_BYTES)
    keys = [writing(stage, request("SET", key, value) + request("GET", key)) for key, value in strings.items()]
    return lambda number: keys[number % len(keys)](number)


def large_mget(stage: Stage) -> Rounds:
    return repeated(request("MGET", *add_strings(stage, 16)))


def pipelines(stage: Stage) -> Rounds:
    strings = add_strings(stage, 16, 1000)
    return writing(stage, b"".join(request("SET", key, value) + request("GET", key) for key, value in strings.items()))


def script_tables(stage: Stage) -> Rounds:
    # A row takes about 400 bytes, so the table takes a twentieth of the container.
    return repeated(request("EVAL", BUILD_TABLE, 0, stage.draw.container_bytes // 20 // 400, noise(0, 200)))


def script_writes(stage: Stage) -> Rounds:
    keys = add_strings(stage, 20)
    return writing(stage, request("EVAL", WRITE_KEYS, len(keys), *keys, noise(0, PAGE_BYTES)))


def searches(stage: Stage) -> Rounds:
    family = kinds.FAMILY if stage.draw.kind == "indexed" else "found"
    if family != kinds.FAMILY:
        documents.add_family(stage, family, stage.draw.container_bytes // 16)

    def rounds(number: int) -> bytes:
        index = documents.tenant(family, number)
        return (
            request("FT.SEARCH", index, documents.WORDS[number % 100], "LIMIT", 0, 100)
            + request("FT.SEARCH", index, "*", "SORTBY", "price", "LIMIT", 0, 1000)
            + request("FT.AGGREGATE", index, "*", "GROUPBY", 1, "@user", "REDUCE", "COUNT", 0, "AS", "n")
        )

    return rounds


def large_key_writes(writes_count: int) -> Callable[[Stage], Rounds]:
    """A round has so many writes to each key. The count is even, because some values add and remove by turns."""

    def prepare(stage: Stage) -> Rounds:
        value = kinds.LARGE_KINDS[stage.draw.kind].value
        return lambda number: b"".join(
            request(*value.write(key, number * writes_count + at, elements_count))
            for key, elements_count in stage.large_keys.items()
            for at in range(writes_count)
        )

    return prepare


LOADS = {
    "overwrites": Load(overwrites, 4),
    "large-mset": Load(large_mset, 2),
    "many-msets": Load(many_msets, 200),
    "large-multi": Load(large_multi, 2),
    "large-values": Load(large_values, 4),
    "large-mget": Load(large_mget, 4),
    "pipelines": Load(pipelines, 3),
    "script-tables": Load(script_tables, 3),
    "script-writes": Load(script_writes, 3),
    "searches": Load(searches, 4, ("FT.SEARCH",)),
}

LARGE_KEY_LOADS = {
    "few-writes": Load(large_key_writes(2), 4),
    "many-writes": Load(large_key_writes(500), 2),
}

ALL_LOADS = LOADS | LARGE_KEY_LOADS
