"""Resident bytes per key of small collections, with default settings: `tools/bench --only shapes`.

Keys and elements have many lengths, so that no size class of an allocator decides.
"""

import argparse
import random
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from benchmark import programs
from benchmark.memory import packing, records, resident
from benchmark.resp import request
from benchmark.rounds import Report
from benchmark.speed import comparison

# The keys share so many values. That would flatter compression, which is off here.
VALUES_COUNT = 1000
DAY_S = 86_400


def text(chance: random.Random, bytes_max: int) -> str:
    """The letter keeps a server from storing it as a number."""
    return "t" + chance.randbytes(bytes_max).hex()[: chance.randint(2, bytes_max - 1)]


class Shape(NamedTuple):
    title: str
    command: str
    lengths: range
    # The words of one element, from the source of chance, the element's position, and the bytes of the longest text.
    element: Callable[[random.Random, int, int], tuple[object, ...]]
    has_expiry: bool = False

    def __str__(self) -> str:
        return f"{self.title}, {'with' if self.has_expiry else 'no'} expiry"

    def requests(self, count: int) -> Iterator[bytes]:
        chance, values = random.Random(1), []
        for number in range(VALUES_COUNT):
            positions, bytes_max = range(chance.choice(self.lengths)), 7 + number % 25
            values.append(records.Value.of([word for at in positions for word in self.element(chance, at, bytes_max)]))
        for number in range(count):
            name = f"s:{number:06d}{text(chance, 41)}".encode()
            yield values[number % VALUES_COUNT].request(self.command, name)
            if self.has_expiry:
                yield request("EXPIRE", name, DAY_S + number % DAY_S)


def field(chance: random.Random, position: int, bytes_max: int) -> tuple[object, ...]:
    return records.USER_FIELDS[position], text(chance, bytes_max)


def string(chance: random.Random, _: int, bytes_max: int) -> tuple[object, ...]:
    return (text(chance, bytes_max),)


def integer(chance: random.Random, _: int, bytes_max: int) -> tuple[object, ...]:
    """The sets need 16, 32 and 64 bits for a member."""
    return (chance.getrandbits(bytes_max + 7),)


def scored(chance: random.Random, _: int, bytes_max: int) -> tuple[object, ...]:
    """Half of the sorted sets have scores with a fraction."""
    score = chance.randrange(1_000_000)
    return score / 100 if bytes_max % 2 else score, text(chance, bytes_max)


SHAPES = [
    shape._replace(has_expiry=has_expiry)
    for shape in (
        Shape("Hash of 12 fields", "HSET", range(12, 13), field),
        Shape("Hash of 1 to 5 fields", "HSET", range(1, 6), field),
        Shape("Set of 1 to 20 strings", "SADD", range(1, 21), string),
        Shape("Set of 1 to 20 integers", "SADD", range(1, 21), integer),
        Shape("Sorted set of 1 to 20", "ZADD", range(1, 21), scored),
        Shape("List of 1 to 20", "RPUSH", range(1, 21), string),
    )
    for has_expiry in (False, True)
]


def bytes_per_key(templates: dict[str, str], requests: Iterable[bytes], count: int) -> dict[str, float]:
    """Sends the requests to new servers. Returns the growth of their resident sizes, without the programs' files."""
    with comparison.running(templates) as servers:
        empty = {server: server.resident_bytes("RssAnon") for server in servers}
        resident.send(servers, requests)
        packing.settle(servers)
        return {server.name: (server.resident_bytes("RssAnon") - empty[server]) / count for server in servers}


def table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    own = {"1 core": f"{slotcore} --cores 1", "8 cores": f"{programs.with_all_cores_active(slotcore)} --cores 8"}
    peers, count = programs.without_io_threads(peers), options.record_keys
    report: Report = ([("Resident bytes per key", *own, *peers, *(f"{name} to the better peer" for name in own))], [])
    for shape in comparison.chosen(SHAPES, options):
        sizes = bytes_per_key(own | peers, shape.requests(count), count)
        ratios = {name: sizes[name] / min(sizes[peer] for peer in peers) for name in own}
        report[0].append((str(shape), *resident.cells(sizes.values(), 0), *resident.cells(ratios.values(), 2)))
        report[1].append({"test": "shapes", "parameter": str(shape), "keys": count, "bytes": sizes, "ratios": ratios})
        print(f"shapes: {'  '.join(report[0][-1])}", flush=True)
    return report
