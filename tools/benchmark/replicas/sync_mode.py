"""What `replication-mode sync` costs, beside `async` and Redis: `tools/bench --only sync-mode`.

Each server is a cluster of one primary and one replica, with default settings and without files.
"""

import argparse
import contextlib
import functools
from collections.abc import Iterator

from benchmark import programs
from benchmark.pairs.intervals import median_of_side, ratio_of_sides
from benchmark.pairs.turns import Schedule
from benchmark.rounds import Report
from benchmark.server import Server, replica_of, wait_until
from benchmark.speed import redis_benchmark, shards

ROUNDS_COUNT = 6
LOADS = {
    "SET, 50 connections, P=16": ("-c 50 -P 16", 1_000_000),
    "SET, 50 connections, P=1": ("-c 50", 100_000),
    "SET, one connection": ("-c 1", 20_000),
}


@contextlib.contextmanager
def shard(name: str, template: str) -> Iterator[Server]:
    """Starts a primary with all slots and its replica. Yields the primary."""
    with Server(name, template, cluster=True) as primary, replica_of(primary, template):
        wait_until(
            lambda: primary.info_section("replication").get("sync_set_size", "2") == "2",
            f"the replica of {name} does not join the sync set",
        )
        yield primary


def requests_per_s(primary: Server, words: str) -> float:
    figures = redis_benchmark.measure(primary, redis_benchmark.Load(f"-t set -r 100000 {words}", fsync=None))
    shards.settle(primary)
    return figures.requests_per_s


def table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    schedule = Schedule("sync-mode", options, ROUNDS_COUNT)
    templates = {"sync": f"{slotcore} --replication-mode sync", "async": slotcore, "redis": peers[programs.BASELINE]}
    results: dict[str, list[dict[str, list[float]]]] = {load: [] for load in LOADS}
    for _ in schedule.rounds():
        with schedule.started(templates, shard) as primaries:
            for load, (words, count) in LOADS.items():
                turn = functools.partial(requests_per_s, words=f"{words} -n {count // (5 if options.quick else 1)}")
                results[load].append(schedule.take_turns(primaries, turn, 1))
    lines = [("requests/s", *templates, "sync to async", "sync to redis")]
    for load, rounds in results.items():
        medians = (f"{median_of_side(rounds, name):,.0f}" for name in templates)
        lines.append((load, *medians, *(ratio_of_sides(rounds, "sync", to).text() for to in ("async", "redis"))))
    return lines, [{"test": "sync-mode", "load": load, "rounds": rounds} for load, rounds in results.items()]
