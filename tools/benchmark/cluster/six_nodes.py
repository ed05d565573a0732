"""Three primaries and three replicas with append-only files, beside the peers: `tools/bench --only six-nodes`.

`redis-benchmark --cluster` sends SETs. It rounds its own time to 250 ms, so the primaries count the requests.
"""

import argparse
import contextlib
import statistics
import subprocess
import time
from typing import NamedTuple

from benchmark import programs
from benchmark.rounds import Report, in_order, ratios
from benchmark.server import Failure, Server, wait_until
from benchmark.speed.comparison import SUBJECT

SHARDS_COUNT = 3
CLIENTS_COUNTS = (6, 50)
SETTINGS = "--cluster-enabled yes --appendonly yes --repl-diskless-sync-delay 0"
LOAD = "--cluster -t set -r 100000 -n 100000000 -q"
WARM_UP_REQUESTS = 5000
CREATE_LIMIT_S = 120


class Figures(NamedTuple):
    requests_per_s: float
    # Of all six nodes, per request.
    cpu_us: float


class Cluster:
    """Six nodes of one program, which end with `stack`."""

    def __init__(self, name: str, template: str, stack: contextlib.ExitStack) -> None:
        self.name = name
        self.nodes = [stack.enter_context(Server(name, f"{template} {SETTINGS}")) for _ in range(2 * SHARDS_COUNT)]
        addresses = [f"127.0.0.1:{node.port}" for node in self.nodes]
        command = ["redis-cli", "--cluster", "create", *addresses, "--cluster-replicas", "1", "--cluster-yes"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=CREATE_LIMIT_S)
        if done.returncode != 0:
            raise Failure(f"no cluster of {name}: {done.stdout}{done.stderr}")
        wait_until(self.is_at_rest, f"the cluster of {name} is not ready")
        self.primaries = [node for node in self.nodes if node.info_section("replication")["role"] == "master"]

    def is_at_rest(self) -> bool:
        """Whether all nodes serve, all replicas have their links, and no file is being rewritten."""
        infos = [node.info_section("default") for node in self.nodes]
        return (
            sum(info.get("master_link_status") == "up" for info in infos) == SHARDS_COUNT
            and all(info["aof_rewrite_in_progress"] == "0" for info in infos)
            and all(b"cluster_state:ok" in node.ask("CLUSTER", "INFO") for node in self.nodes)
        )

    def requests_count(self) -> int:
        return sum(int(node.info_section("stats")["total_commands_processed"]) for node in self.primaries)

    def sample(self) -> tuple[int, float, int]:
        """The requests so far, the time in seconds, and the CPU time in nanoseconds."""
        return self.requests_count(), time.monotonic(), sum(node.process_cpu_ns() for node in self.nodes)

    def measure(self, clients_count: int, seconds: float) -> Figures:
        warm_count = self.requests_count() + WARM_UP_REQUESTS
        command = f"redis-benchmark -h 127.0.0.1 -p {self.nodes[0].port} -c {clients_count} {LOAD}".split()
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as load:
            try:
                wait_until(lambda: self.requests_count() > warm_count, f"{self.name} gets no load")
                before = self.sample()
                time.sleep(seconds)
                count, passed_s, cpu_ns = (new - old for new, old in zip(self.sample(), before, strict=True))
                if load.poll() is not None:
                    raise Failure(f"redis-benchmark against {self.name} has ended with status {load.returncode}")
            finally:
                load.kill()
        wait_until(self.is_at_rest, f"the cluster of {self.name} does not come to rest")
        return Figures(count / passed_s, cpu_ns / count / 1000)


def to_peers(values: dict[str, list[float]], peers: dict[str, str]) -> list[float]:
    """For each peer, the median of slotcore's ratios to it within a round."""
    return [statistics.median(ratios(values[SUBJECT], values[peer])) for peer in peers]


def table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    """Thousands of requests a second, and in brackets the microseconds of CPU time for each. Both are medians."""
    peers = programs.without_io_threads(peers)
    templates = {SUBJECT: slotcore, **programs.earlier_slotcore(options), **peers}
    lines = [("Clients", *templates, "Requests, to the better peer", "CPU time, to the better peer")]
    rows: list[dict[str, object]] = []
    with contextlib.ExitStack() as stack:
        clusters = [Cluster(name, template, stack) for name, template in templates.items()]
        for clients_count in CLIENTS_COUNTS:
            rates: dict[str, list[float]] = {name: [] for name in templates}
            times: dict[str, list[float]] = {name: [] for name in templates}
            for number in range(options.rounds):
                for cluster in in_order(clusters, number):
                    figures = cluster.measure(clients_count, options.seconds)
                    rates[cluster.name].append(figures.requests_per_s)
                    times[cluster.name].append(figures.cpu_us)
            cells = [
                f"{statistics.median(rates[name]) / 1000:,.1f} ({statistics.median(times[name]):.1f})"
                for name in templates
            ]
            cells += [f"{min(to_peers(rates, peers)):.2f}", f"{max(to_peers(times, peers)):.2f}"]
            lines.append((str(clients_count), *cells))
            rows.append({"test": "six-nodes", "parameter": clients_count, "requests_per_s": rates, "cpu_us": times})
            print("six-nodes:", "  ".join(lines[-1]), flush=True)
    return lines, rows
