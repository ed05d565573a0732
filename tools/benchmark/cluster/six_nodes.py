"""Three primaries and three replicas with append-only files, beside the peers: `tools/bench --only six-nodes`.

`redis-benchmark --cluster` sends SETs. It rounds its own time to 250 ms, so the primaries count the requests.
"""

import argparse
import contextlib
import functools
import subprocess
import time
from collections.abc import Iterator

from benchmark import programs
from benchmark.pairs.table import Comparison
from benchmark.pairs.turns import Figures, Round, Schedule, Sides
from benchmark.rounds import Report
from benchmark.server import Failure, Server, wait_until
from benchmark.speed import comparison

ROUNDS_COUNT, PASSES_COUNT = 8, 2
SHARDS_COUNT = 3
LOADS = {"6 clients": 6, "12 clients": 12, "50 clients": 50}
SETTINGS = "--cluster-enabled yes --appendonly yes --repl-diskless-sync-delay 0"
LOAD = "--cluster -t set -r 100000 -n 100000000 -q"
WARM_UP_REQUESTS = 5000
CREATE_LIMIT_S = 120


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
        return Figures(count / passed_s, cpu_ns / count)


@contextlib.contextmanager
def running(name: str, template: str) -> Iterator[Cluster]:
    with contextlib.ExitStack() as stack:
        yield Cluster(name, template, stack)


def table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    """The CPU time is that of all six nodes."""
    schedule = Schedule("six-nodes", options, ROUNDS_COUNT)
    sides = Sides.of(options, slotcore, programs.without_io_threads(peers))
    results: dict[str, list[Round]] = {title: [] for title in comparison.chosen(list(LOADS), options)}
    seconds = options.seconds / PASSES_COUNT
    for _ in schedule.rounds():
        with schedule.started(sides.templates(), running) as clusters:
            for title, rounds in results.items():
                turn = functools.partial(Cluster.measure, clients_count=LOADS[title], seconds=seconds)
                rounds.append(schedule.take_turns(clusters, turn, PASSES_COUNT))
    return Comparison(schedule, sides, results).report()
