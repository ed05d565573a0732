"""The cluster of the README under full load, beside the same cluster of Redis: `tools/bench --only full-load`.

tools/cluster starts both, with conf/cluster.conf. redis-benchmark sends SETs of 1 KB over 50 connections in
pipelines of 32. A probe increments a counter on one primary. Its replica shows the lag, and the writes that a failover
has lost.
"""

import argparse
import contextlib
import os
import pathlib
import random
import shlex
import shutil
import signal
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator

from benchmark import programs
from benchmark.resp import Connection, info
from benchmark.rounds import Report
from benchmark.server import Failure, wait_until

NODES_COUNT = 6
# With the bus ports, 10000 higher, all are below those that outgoing connections get.
FIRST_PORTS = range(12000, 22000)
LOAD = "--cluster -t set -c 50 -P 32 -d 1024 -n 2000000000 -q"
# A key in slot 0.
COUNTER = "{06S}counter"
PROBE_PAUSE_S, LAG_PAUSE_S = 0.001, 0.05
# The load runs for so long before a primary gets its signal. The probe gives up after the second time.
BEFORE_SIGNAL_S, PROBE_LIMIT_S = 4, 30


def add_arguments(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("--only full-load")
    group.add_argument("--load-seconds", type=float, default=60, help="the length of the load (default 60)")


class Cluster:
    """Six nodes of one program. `admin` is the slotcore that forms the cluster."""

    def __init__(self, program: str, admin: str, folder: pathlib.Path) -> None:
        base = random.choice(FIRST_PORTS)
        self.ports = list(range(base, base + NODES_COUNT))
        self.variables = {
            "SLOTCORE_BIN": program,
            "SLOTCORE_ADMIN_BIN": admin,
            "CLUSTER_DIR": str(folder),
            "CLUSTER_PORT_BASE": str(base),
        }

    def tool(self, *words: str) -> None:
        command = [str(programs.ROOT / "tools/cluster"), *words]
        done = subprocess.run(command, env={**os.environ, **self.variables}, capture_output=True, text=True)
        if done.returncode != 0:
            raise Failure(f"tools/cluster {words[0]}: {done.stderr.strip()}")

    def shard_of_counter(self) -> tuple[int, int]:
        """Waits until all replicas have their links. Returns the ports of the counter's primary and of its replica."""

        def is_whole() -> bool:
            return sum(info(port).get("master_link_status") == "up" for port in self.ports) == NODES_COUNT // 2

        wait_until(is_whole, "the replicas do not synchronise")
        for port in self.ports:
            with Connection(port) as connection, contextlib.suppress(ValueError):
                connection.call("INCRBY", COUNTER, 0)
                return port, int(info(port)["slave0"].split("port=")[1].split(",")[0])
        raise Failure("no node takes writes")

    def total(self, field: str, role: str = "master") -> int:
        return sum(int(fields[field]) for fields in map(info, self.ports) if fields["role"] == role)

    @contextlib.contextmanager
    def under_load(self, benchmark: str) -> Iterator[None]:
        command = [benchmark, "-p", str(self.ports[0]), *LOAD.split()]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
            try:
                yield
            finally:
                process.kill()


def lags_ms(primary_port: int, replica_port: int, seconds: float) -> list[float]:
    """For many writes, the time from the reply until a read on the replica shows the write."""
    lags, end = [], time.monotonic() + seconds
    with Connection(primary_port) as primary, Connection(replica_port) as replica:
        replica.call("READONLY")
        while time.monotonic() < end:
            count = primary.call("INCR", COUNTER)
            acknowledged = time.monotonic()
            while time.monotonic() < end and read_counter(replica) < count:
                time.sleep(PROBE_PAUSE_S)
            lags.append((time.monotonic() - acknowledged) * 1000)
            time.sleep(LAG_PAUSE_S)
    return lags


def read_counter(node: Connection) -> int:
    """-1 while the node answers with an error, such as LOADING."""
    try:
        return int(node.call("GET", COUNTER) or 0)
    except ValueError:
        return -1


def lost_ms(cluster: Cluster, benchmark: str, number: signal.Signals) -> float:
    """Sends the counter's primary a signal under load. Returns the time of which acknowledged writes are lost."""
    primary_port, replica_port = cluster.shard_of_counter()
    process_id = int(info(primary_port)["process_id"])
    acknowledged: dict[int, float] = {}
    with cluster.under_load(benchmark), Connection(primary_port) as primary:
        with contextlib.suppress(ValueError):  # Redis has no hand-over.
            primary.call("CONFIG", "SET", "shutdown-on-sigterm", "failover")
        begun, is_signalled = time.monotonic(), False
        with contextlib.suppress(OSError, ValueError):
            while time.monotonic() < begun + PROBE_LIMIT_S:
                count = primary.call("INCR", COUNTER)
                acknowledged[count] = time.monotonic()
                if not is_signalled and time.monotonic() > begun + BEFORE_SIGNAL_S:
                    os.kill(process_id, number)
                    is_signalled = True
                time.sleep(PROBE_PAUSE_S)
    with Connection(replica_port) as replica:
        wait_until(lambda: read_counter(replica) >= 0, "the replica does not take over")
        kept = read_counter(replica)
    cluster.tool("restart", str(primary_port))
    last = max(acknowledged)
    return 0 if kept >= last else (acknowledged[last] - acknowledged.get(kept, begun)) * 1000


def measure(cluster: Cluster, benchmark: str, options: argparse.Namespace) -> dict[str, str]:
    cluster.tool("start")
    shard = cluster.shard_of_counter()
    syncs_count, commands_count = cluster.total("sync_full"), cluster.total("total_commands_processed")
    with cluster.under_load(benchmark):
        begun = time.monotonic()
        lags = lags_ms(*shard, options.load_seconds)
        rate = (cluster.total("total_commands_processed") - commands_count) / (time.monotonic() - begun)
    figures = {
        "requests/s": f"{rate:,.0f}",
        "links closed for their output limit": str(cluster.total("client_output_buffer_limit_disconnections")),
        "full synchronisations": str(cluster.total("sync_full") - syncs_count),
        "lag: median, ms": f"{statistics.median(lags):.0f}",
        "lag: p99, ms": f"{sorted(lags)[len(lags) * 99 // 100]:.0f}",
        "lag: longest, ms": f"{max(lags):.0f}",
    }
    for number in (signal.SIGKILL, signal.SIGTERM):
        losses = [lost_ms(cluster, benchmark, number) for _ in range(options.rounds)]
        figures[f"lost by {number.name}, ms"] = ", ".join(f"{loss:.0f}" for loss in losses)
    return figures


def table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    admin, redis = (shlex.split(template)[0] for template in (slotcore, peers[programs.BASELINE]))
    benchmark = shutil.which("redis-benchmark", path=os.path.dirname(redis)) or "redis-benchmark"
    results = {}
    for name, program in (("slotcore", admin), ("redis", redis)):
        with tempfile.TemporaryDirectory() as folder:
            cluster = Cluster(program, admin, pathlib.Path(folder))
            try:
                results[name] = measure(cluster, benchmark, options)
            finally:
                cluster.tool("clean")
        print(f"full-load: {name} measured", flush=True)
    lines = [("", *results), *((what, *(one[what] for one in results.values())) for what in results["slotcore"])]
    return lines, [{"test": "full-load", "server": name, **figures} for name, figures in results.items()]
