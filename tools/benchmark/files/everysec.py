"""What `appendfsync everysec` costs: `tools/bench --only everysec`.

It measures the CPU time per SET of fifty connections. Then it measures the longest GET of one connection, while eight
connections write and another process keeps the same disk busy.
"""

import statistics
import sys
from collections.abc import Callable, Sequence
from typing import Any

from benchmark.files import persistence

SETTINGS = "--appendonly yes --appendfsync everysec --auto-aof-rewrite-percentage 0"
KEYS = 100_000
# SETs by depth of the pipeline: enough for several fsyncs.
SETS = {1: 400_000, 16: 3_000_000}
READS_S = 10
# Writes and syncs 256 MiB again and again for a minute at most, in the folder that it is given.
BUSY_DISK = """
import os, sys, time
end, block = time.time() + 60, os.urandom(1 << 20)
while time.time() < end:
    with open(sys.argv[1] + "/busy", "wb") as file:
        for _ in range(256):
            file.write(block)
        file.flush()
        os.fsync(file.fileno())
"""


def cpu_per_set_us(server: Any, depth: int) -> float:
    before_ns: int = server.cpu_ns()
    words = ("-t", "set", "-c", persistence.SET_CLIENTS, "-r", KEYS, "-n", SETS[depth], "-P", depth)
    persistence.benchmark(server.port, *words)
    after_ns: int = server.cpu_ns()
    return (after_ns - before_ns) / SETS[depth] / 1000


def longest_get_ms(server: Any) -> float:
    writers = f"redis-benchmark -p {server.port} -t set -c {persistence.WRITERS} -r {KEYS} -l -q".split()
    with persistence.Load(sys.executable, "-c", BUSY_DISK, server.dir), persistence.Load(*writers):
        return float(max(persistence.gets(server.port, READS_S)))


def measure(
    start: Callable[..., Any], servers: Sequence[tuple[str, str, bool]], rounds: int
) -> tuple[list[tuple[str, ...]], list[dict[str, object]]]:
    """Returns the table, and its rows for JSON. Ratios are taken within a round, against the first server."""
    measured: dict[tuple[str, str], list[float]] = {}
    for number in range(rounds):
        for name, template, cluster in servers if number % 2 == 0 else servers[::-1]:
            with start(name, f"{template} {SETTINGS}", cluster) as server:
                for depth in SETS:
                    measured.setdefault((f"CPU per SET, P={depth}, us", name), []).append(cpu_per_set_us(server, depth))
                measured.setdefault(("longest GET beside a busy disk, ms", name), []).append(longest_get_ms(server))
            print(f"everysec: round {number + 1}, {name} measured", flush=True)
    first = servers[0][0]
    table: list[tuple[str, ...]] = [("appendfsync everysec", "server", "median", "highest", f"to {first}")]
    rows: list[dict[str, object]] = []
    for (what, name), values in sorted(measured.items()):
        ratio = statistics.median(own / other for own, other in zip(values, measured[what, first], strict=True))
        table.append((what, name, f"{statistics.median(values):.2f}", f"{max(values):.2f}", f"{ratio:.2f}x"))
        rows.append({"test": f"everysec {what}", "server": name, "values": values, "ratio": ratio})
    return table, rows
