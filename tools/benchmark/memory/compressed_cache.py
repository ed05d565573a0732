"""Misses and CPU time of full caches of records with the same resident size: `tools/bench --only compressed-cache`.

It plays the Zipf trace as `hit_rates` does, with the policy allkeys-lru. By default the size leaves out the program's
files, because they would be a large part of so small a cache.
"""

import argparse
import contextlib
import functools
import statistics
from collections.abc import Callable

from benchmark.memory import compression, hit_rates, records, resident, traces
from benchmark.memory.hit_rates import MIB
from benchmark.memory.records import DataSet
from benchmark.resp import PONG, Connection
from benchmark.rounds import Report
from benchmark.server import Failure, Server, key
from benchmark.speed import comparison

# About what a server needs for a key beside its value. It only serves to choose the number of keys.
KEY_BYTES = 64
# The data are ten times as large as a cache's room for them. For a small file the caches shrink, until it is six times.
DATA_PER_ROOM, DATA_PER_ROOM_MIN = 10, 6
# With less room, the sizes of the empty servers would decide.
ROOM_BYTES_MIN = 8 * MIB
# The warm-up then asks for about half of the keys, which also fills a compressed cache.
REQUESTS_PER_KEY, WARM_UP_SHARE = 4, 0.75
# The other caches follow the median of so many sizes of slotcore, so that a short peak does not raise them for good.
RECENT_LOOKS_COUNT = 40
# The output says so if the resident sizes differ by more than this share.
TOLERANCE = 0.03
# For the number of a key: the request that writes it, and the length of the reply to a read that finds it.
Entries = Callable[[int], tuple[bytes, int]]


def entries_of(data: DataSet) -> Entries:
    @functools.cache
    def entry(number: int) -> tuple[bytes, int]:
        value = data.value(number)
        head = b"*%d\r\n" % value.words_count if data.is_hash else b""
        return data.write(number, value), len(head) + len(value.encoded)

    return entry


class RecordCache(hit_rates.Cache):
    """Records may have any bytes, so the client finds each reply by its length."""

    def __init__(self, server: Server, connection: Connection, goal_bytes: int, field: str, entries: Entries) -> None:
        super().__init__(server, connection, goal_bytes, field)
        self.entries, self.writes_count = entries, 0
        self.leader: RecordCache | None = None
        self.sizes_bytes: list[int] = []

    def approach_goal(self) -> None:
        """If the leader is full and has passed the goal, this cache gets as much."""
        self.sizes_bytes.append(self.resident_bytes())
        if self.leader and self.leader.evicted_count:
            usual_bytes = statistics.median_low(self.leader.sizes_bytes[-RECENT_LOOKS_COUNT:])
            self.goal_bytes = max(self.leader.goal_bytes, usual_bytes)
        super().approach_goal()

    def receive(self, keys: list[int]) -> None:
        with self.server.explained():
            *acknowledgements, replies = bytes(self.connection.receive_until(PONG)).split(b"\r\n", self.writes_count)
        if refusals := [line for line in acknowledgements if line.startswith(b"-")]:
            raise Failure(f"{self.server.name} refused a write: {refusals[0]!r}")
        missing, at = {}, 0
        for number in keys:
            write, reply_bytes = self.entries(number)
            if replies.startswith((b"$-1\r\n", b"*0\r\n"), at):
                missing[number], at = write, replies.index(b"\n", at) + 1
            else:
                at += reply_bytes
        if replies[at:] != PONG:
            raise Failure(f"{self.server.name} did not answer with the records that it got: {replies[:200]!r}")
        self.misses_count += len(missing)
        self.writes, self.writes_count = b"".join(missing.values()), len(missing)


def measure(options: argparse.Namespace, data: DataSet, templates: dict[str, str], subject: str) -> Report:
    """The rows of one data set, or none if it is too small."""
    with contextlib.ExitStack() as stack:
        lines = {name: f"{line} --maxmemory-policy allkeys-lru" for name, line in templates.items()}
        servers = stack.enter_context(comparison.running(lines))
        field = "VmRSS" if options.with_program_files else "RssAnon"
        empty_bytes = max(server.resident_bytes(field) for server in servers)
        entry_bytes = data.mean_bytes() + KEY_BYTES
        room_bytes = options.record_cache_mib * MIB - empty_bytes
        if room_bytes < ROOM_BYTES_MIN:
            raise Failure(f"--record-cache-mib must be above {(empty_bytes + ROOM_BYTES_MIN) // MIB}")
        keys_count = min(data.records_count, int(room_bytes * DATA_PER_ROOM / entry_bytes))
        room_bytes = min(room_bytes, int(keys_count * entry_bytes / DATA_PER_ROOM_MIN))
        if room_bytes < ROOM_BYTES_MIN:
            print(f"compressed-cache: {data} is left out, because {keys_count:,} records are too few", flush=True)
            return [], []
        entries, length = entries_of(data), keys_count * REQUESTS_PER_KEY
        goal_bytes = empty_bytes + room_bytes
        caches = {
            server.name: RecordCache(server, stack.enter_context(server.connect()), goal_bytes, field, entries)
            for server in servers
        }
        for name in caches.keys() - {subject}:
            caches[name].leader = caches[subject]
        # The trace counts from 1.
        trace = (number - 1 for number in traces.zipf(length, keys_count + 1))
        read = data.read(0).replace(key(0), b"key:%012d")
        hit_rates.play(list(caches.values()), trace, length, read, options.record_pipeline, WARM_UP_SHARE)
        return rows(str(compression.Row(data, keys_count)), caches, subject)


def rows(title: str, caches: dict[str, RecordCache], subject: str) -> Report:
    """A request is a read, or the write after a miss."""
    peers = caches.keys() - {compression.PLAIN, compression.COMPRESSED}
    sizes = {name: statistics.mean(cache.resident_mib) for name, cache in caches.items()}
    misses = {name: 100 * cache.misses_count / cache.reads_count for name, cache in caches.items()}
    cpu_us = {name: cache.cpu_ns / 1000 / (cache.reads_count + cache.misses_count) for name, cache in caches.items()}
    limits = {name: cache.limit_bytes / MIB for name, cache in caches.items()}
    totals = {name: cache.server.resident_bytes() / MIB for name, cache in caches.items()}
    figures = {"resident MiB": sizes, "with the program's files, at the end": totals, "maxmemory, MiB": limits}
    figures |= {"misses, %": misses, "CPU per request, µs": cpu_us}
    lines = [(title, *[""] * (len(caches) + len(peers)))]
    for what, values in figures.items():
        ratios = (f"{values[subject] / values[name]:.2f}" for name in caches if name in peers)
        lines.append((f"  {what}", *resident.cells(values.values(), 2), *ratios))
    if unfilled := [name for name, cache in caches.items() if not cache.evicted_count]:
        print(f"compressed-cache: {title}: not full after the warm-up: {', '.join(unfilled)}", flush=True)
    if any(abs(sizes[subject] / sizes[name] - 1) > TOLERANCE for name in peers):
        print(f"compressed-cache: {title}: the resident sizes differ by more than {TOLERANCE:.0%}", flush=True)
    return lines, [{"test": "compressed-cache", "parameter": title, "not_full": unfilled, **figures}]


def table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    """The ratios are those of the last column of slotcore."""
    own, peers = compression.templates(slotcore, peers)
    report: Report = ([("Zipf, LRU", *own, *peers, *(f"To {name}" for name in peers))], [])
    for data in comparison.chosen(records.data_sets(options), options):
        lines, json_rows = measure(options, data, own | peers, list(own)[-1])
        for line in lines:
            print(f"compressed-cache: {'  '.join(line)}", flush=True)
        report[0].extend(lines)
        report[1].extend(json_rows)
    return report
