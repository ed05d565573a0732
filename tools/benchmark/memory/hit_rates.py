"""The hit rates of full caches with the same resident size: the table of `tools/bench --only hit-rates`.

The client reads keys, and sets those that were missing. All servers get each pipeline at the same time, so their LRU
and LFU clocks see the same trace. The first half of a trace fills the caches, and the second half counts.
"""

import argparse
import contextlib
import itertools
import statistics
import time
from collections.abc import Iterator, Sequence

from benchmark import programs
from benchmark.memory import traces
from benchmark.resp import PING, PONG, Connection, request
from benchmark.rounds import Report
from benchmark.server import Failure, Server

MIB = 1 << 20
POLICIES = {"LRU": "allkeys-lru", "LFU": "allkeys-lfu"}
PIPELINE = 500
# LRU clocks count seconds. At this pace an unused key stays for more than ten of them, and LFU counters decay.
TRACE_S_MIN = 60
# How often in a trace the resident size is read.
LOOKS_COUNT = 200
# Encoded requests with a place for the number of the key. To fill them in is faster than to encode each one.
GET = request("GET", "key:" + "0" * 12).replace(b"0" * 12, b"%012d")
SETS = {
    size: request("SET", "key:" + "0" * 12, b"v" * size).replace(b"0" * 12, b"%012d") for size in traces.VALUE_BYTES
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--cache-mib", type=int, default=128, help="resident size in hit-rates (default 128)")


class Cache:
    """A server and its client."""

    def __init__(self, server: Server, connection: Connection, goal_bytes: int, field: str = "VmRSS") -> None:
        """`field` of /proc/PID/status is the size that approaches the goal."""
        self.server, self.connection, self.goal_bytes, self.field = server, connection, goal_bytes, field
        self.limit_bytes = self.evicted_count = self.misses_count = self.reads_count = self.cpu_ns = 0
        self.resident_mib: list[float] = []
        self.writes = b""
        self.raise_limit(0.75)

    def resident_bytes(self) -> int:
        return self.server.resident_bytes(self.field)

    def raise_limit(self, share: float) -> None:
        """Adds a share of what the resident size lacks. Lowering would not work: allocators keep their pages."""
        self.limit_bytes += max(0, int((self.goal_bytes - self.resident_bytes()) * share))
        self.server.send_all([request("CONFIG", "SET", "maxmemory", self.limit_bytes)])

    def approach_goal(self) -> None:
        """Raises `maxmemory` if the server has used up the last raise."""
        evicted_count = int(self.server.info_section("stats")["evicted_keys"])
        if evicted_count > self.evicted_count:
            self.raise_limit(0.25)
        self.evicted_count = evicted_count

    def send(self, reads: bytes) -> None:
        self.connection.socket.sendall(self.writes + reads + PING)

    def receive(self, keys: list[int]) -> None:
        """Counts the misses, and prepares their writes."""
        with self.server.explained():
            replies = self.connection.receive_until(PONG)
        marks = replies.translate(None, b"v0123456789\r\n").removesuffix(b"+PONG").lstrip(b"+OK")
        are_missing = marks.replace(b"$-", b"\1").replace(b"$", b"\0")
        if len(are_missing) != len(keys):
            raise Failure(f"{self.server.name} refused a request: {bytes(marks[:200])!r}")
        missing = dict.fromkeys(itertools.compress(keys, are_missing))
        self.misses_count += len(missing)
        self.writes = b"".join([SETS[traces.value_bytes(key)] % key for key in missing])


def play(
    caches: Sequence[Cache],
    trace: Iterator[int],
    length: int,
    read: bytes = GET,
    pipeline: int = PIPELINE,
    warm_up_share: float = 0.5,
) -> None:
    """Leaves the reads, the misses, the CPU time and the resident sizes after the warm-up in `caches`."""
    begun, pipelines_count = time.monotonic(), length // pipeline
    first_warm = int(pipelines_count * warm_up_share)
    pipelines_per_look = max(1, pipelines_count // LOOKS_COUNT)
    for number in range(pipelines_count):
        keys = list(itertools.islice(trace, pipeline))
        reads = read * len(keys) % tuple(keys)
        is_warm, is_look = number >= first_warm, number % pipelines_per_look == 0
        for cache in caches:
            if number == first_warm:
                cache.cpu_ns = -cache.server.cpu_ns()
            cache.send(reads)
        for cache in caches:
            cache.receive(keys)
            if is_warm:
                cache.reads_count += len(keys)
            else:
                cache.misses_count = 0
            if is_look and is_warm:
                cache.resident_mib.append(cache.resident_bytes() / MIB)
            elif is_look:
                cache.approach_goal()
        time.sleep(max(0, begun + TRACE_S_MIN * number / pipelines_count - time.monotonic()))
    for cache in caches:
        cache.cpu_ns += cache.server.cpu_ns()


@contextlib.contextmanager
def started(name: str, template: str, policy: str, goal_bytes: int) -> Iterator[Cache]:
    with Server(name, f"{template} --maxmemory-policy {policy}", True) as server, server.connect() as connection:
        if server.resident_bytes() > goal_bytes // 2:
            raise Failure(f"{server.name} takes more than half of --cache-mib without keys")
        yield Cache(server, connection, goal_bytes)


def table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    """A cell has the hits in percent, and the mean resident MiB meanwhile."""
    templates = {"1 core": f"{slotcore} --cores 1", "8 cores": f"{slotcore} --cores 8 --active-cores all"}
    templates |= programs.without_io_threads(peers)
    length, goal_bytes = options.cache_mib * traces.LENGTH_PER_MIB, options.cache_mib * MIB
    report: Report = ([("Hits, % (resident MiB)", *templates)], [])
    for title, trace in traces.TRACES.items():
        with contextlib.ExitStack() as stack:
            rows = {
                f"{title}, {kind}": [
                    stack.enter_context(started(*each, policy, goal_bytes)) for each in templates.items()
                ]
                for kind, policy in POLICIES.items()
            }
            play(list(itertools.chain(*rows.values())), trace(length), length)
        for row, caches in rows.items():
            hits = {cache.server.name: 100 - 100 * cache.misses_count / (length / 2) for cache in caches}
            sizes = {cache.server.name: statistics.mean(cache.resident_mib) for cache in caches}
            report[0].append((row, *(f"{hits[name]:.1f} ({sizes[name]:.0f})" for name in templates)))
            report[1].append({"test": "hit-rates", "parameter": row, "hits_percent": hits, "resident_mib": sizes})
            print(f"hit-rates: {'  '.join(report[0][-1])}", flush=True)
    return report
