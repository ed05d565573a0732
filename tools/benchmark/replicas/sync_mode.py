"""What `replication-mode sync` costs, beside `async` and Redis: `tools/bench --only sync-mode`.

Each server is a cluster of one primary and one replica, with default settings and without files.
"""

import argparse
import contextlib
import os
import shlex
import shutil
import statistics
import subprocess
from collections.abc import Iterator

from benchmark import programs
from benchmark.resp import info
from benchmark.rounds import Report, in_order, median_and_range, ratios
from benchmark.server import Server, wait_until

LOADS = {
    "SET, 50 connections, P=16": "-c 50 -P 16 -n 1000000",
    "SET, 50 connections, P=1": "-c 50 -n 100000",
    "SET, one connection": "-c 1 -n 20000",
}


@contextlib.contextmanager
def shard(name: str, template: str) -> Iterator[Server]:
    """Starts a primary with all slots and its replica. Yields the primary."""
    template += " --repl-diskless-sync-delay 0"
    with Server(name, template, cluster=True) as primary, Server(name, f"{template} --cluster-enabled yes") as replica:
        primary.ask("CLUSTER", "MEET", "127.0.0.1", replica.port)
        primary_id = primary.call("CLUSTER", "MYID")
        wait_until(lambda: replica.ask("CLUSTER", "REPLICATE", primary_id) == b"+OK\r\n", "the nodes do not meet")

        def is_replicating() -> bool:
            fields = info(primary.port)
            return "state=online" in fields.get("slave0", "") and fields.get("sync_set_size", "2") == "2"

        wait_until(is_replicating, "the replica does not synchronise")
        yield primary


def requests_per_s(benchmark: str, server: Server, load: str) -> float:
    command = [benchmark, "-p", str(server.port), "-t", "set", "-r", "100000", "--csv", *load.split()]
    output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    return float(output.splitlines()[-1].split(",")[1].strip('"'))


def table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    redis = peers[programs.BASELINE]
    benchmark = shutil.which("redis-benchmark", path=os.path.dirname(shlex.split(redis)[0])) or "redis-benchmark"
    templates = {"sync": f"{slotcore} --replication-mode sync", "async": slotcore, "redis": redis}
    rates: dict[str, dict[str, list[float]]] = {load: {name: [] for name in templates} for load in LOADS}
    for number in range(options.rounds):
        for name in in_order(list(templates), number):
            with shard(name, templates[name]) as primary:
                for load, words in LOADS.items():
                    rates[load][name].append(requests_per_s(benchmark, primary, words))
    lines = [("requests/s", *templates, "sync to async", "sync to redis")]
    for load, of in rates.items():
        medians = (f"{statistics.median(values):,.0f}" for values in of.values())
        lines.append((load, *medians, *(median_and_range(ratios(of["sync"], of[to])) for to in ("async", "redis"))))
    return lines, [{"test": "sync-mode", "load": load, **of} for load, of in rates.items()]
