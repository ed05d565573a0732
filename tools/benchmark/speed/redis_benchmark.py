"""What a user sees who types redis-benchmark: `tools/bench --only redis-benchmark`.

The servers have their default settings, so they rewrite their append-only files. TMPDIR decides on the disk.
"""

import argparse
import statistics
import subprocess
from typing import NamedTuple

from benchmark import programs
from benchmark.rounds import Report, in_order
from benchmark.server import Failure, Server, wait_until
from benchmark.speed import comparison
from benchmark.speed.comparison import SUBJECT
from benchmark.speed.get_set import benchmark_rows

LIMIT_S = 600


class Load(NamedTuple):
    arguments: str
    # The value of appendfsync, or None without append-only files.
    fsync: str | None

    def settings(self) -> str:
        return f"--appendonly yes --appendfsync {self.fsync}" if self.fsync else ""

    def __str__(self) -> str:
        return f"{self.arguments} {self.settings()}"


LOADS = (
    Load("-t get -n 50000", None),
    Load("-t get -n 20000 -c 1", None),
    Load("-t set -n 50000", "everysec"),
    Load("-t set -n 40000 -c 4", "everysec"),
    Load("-t set -n 20000 -c 1", "everysec"),
    Load("-t set -n 200000 -c 1 -P 16", "everysec"),
    Load("-t set -n 25000 -r 1000 -d 10000", "everysec"),
    Load("-t set -n 3000 -r 100 -d 100000 -c 8", "everysec"),
    Load("-t set -n 2000 -c 1", "always"),
)


class Figures(NamedTuple):
    requests_per_s: float
    longest_ms: float


def measure(server: Server, load: Load) -> Figures:
    """Returns when the server has ended its rewrite, which would slow the next server."""
    command = ["redis-benchmark", "-h", "127.0.0.1", "-p", str(server.port), "--csv", *load.arguments.split()]
    done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT_S)
    rows = benchmark_rows(done.stdout)
    if done.returncode != 0 or not rows:
        raise Failure(f"redis-benchmark against {server.name}: {done.stdout}{done.stderr}\n{server.log()}")
    wait_until(
        lambda: server.info_section("persistence")["aof_rewrite_in_progress"] == "0",
        f"{server.name} does not end its rewrite",
    )
    return Figures(float(rows[-1]["rps"]), float(rows[-1]["max_latency_ms"]))


def compare(templates: dict[str, str], load: Load, rounds: int) -> dict[str, list[Figures]]:
    """The figures of each round, by server."""
    results: dict[str, list[Figures]] = {name: [] for name in templates}
    with comparison.running({name: f"{line} {load.settings()}" for name, line in templates.items()}) as servers:
        for number in range(rounds):
            for server in in_order(servers, number):
                results[server.name].append(measure(server, load))
    return results


def table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    """Thousands of requests a second, and in brackets the longest wait in milliseconds. Both are medians."""
    peers = {name: line for name, line in peers.items() if not name.endswith(programs.WITH_IO_THREADS)}
    templates = {SUBJECT: slotcore, **programs.earlier_slotcore(options), **peers}
    lines = [("`redis-benchmark`", "Files", *templates, "To the better peer")]
    rows: list[dict[str, object]] = []
    for load in comparison.chosen(LOADS, options):
        results = compare(templates, load, options.rounds)
        medians = {name: Figures(*map(statistics.median, zip(*runs, strict=True))) for name, runs in results.items()}
        ratio = medians[SUBJECT].requests_per_s / max(medians[name].requests_per_s for name in peers)
        cells = [f"{one.requests_per_s / 1000:,.1f} ({one.longest_ms:.0f})" for one in medians.values()]
        lines.append((f"`{load.arguments}`", load.fsync or "none", *cells, f"{ratio:.2f}"))
        rows.append({"test": "redis-benchmark", "parameter": str(load), "ratio": ratio, "rounds": results})
        print("redis-benchmark:", "  ".join(lines[-1]), flush=True)
    return lines, rows
