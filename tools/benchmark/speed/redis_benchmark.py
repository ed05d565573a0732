"""What a user sees who types redis-benchmark: `tools/bench --only redis-benchmark`.

The servers have their default settings, so they rewrite their append-only files. TMPDIR decides on the disk.
"""

import argparse
import csv
import functools
import subprocess
from collections.abc import Mapping
from typing import NamedTuple

from benchmark import programs
from benchmark.pairs.table import RATE, Comparison
from benchmark.pairs.turns import Figures, Round, Schedule, Sides
from benchmark.rounds import Report
from benchmark.server import PLAIN_ACCESS, Failure, Server, wait_until
from benchmark.speed import comparison
from benchmark.speed.tls_and_users import Access

# A turn is one whole run of redis-benchmark, and a round has one pass.
ROUNDS_COUNT = 8
LIMIT_S = 600


class Load(NamedTuple):
    arguments: str
    # The value of appendfsync, or None without append-only files.
    fsync: str | None

    def settings(self) -> str:
        return f"--appendonly yes --appendfsync {self.fsync}" if self.fsync else ""

    def requests_count(self) -> int:
        words = self.arguments.split()
        return int(words[words.index("-n") + 1])

    def __str__(self) -> str:
        return f"`{self.arguments}`, {self.fsync or 'no files'}"


LOADS = (
    Load("-t get -n 50000", None),
    Load("-t set -n 50000", None),
    Load("-t get -n 20000 -c 1", None),
    Load("-t set -n 50000", "everysec"),
    Load("-t set -n 40000 -c 4", "everysec"),
    Load("-t set -n 20000 -c 1", "everysec"),
    Load("-t set -n 200000 -c 1 -P 16", "everysec"),
    Load("-t set -n 25000 -r 1000 -d 10000", "everysec"),
    Load("-t set -n 3000 -r 100 -d 100000 -c 8", "everysec"),
    Load("-t set -n 2000 -c 1", "always"),
)


def measure(server: Server, load: Load) -> Figures:
    """Returns when the server has ended its rewrite, which would slow the next server."""
    command = ["redis-benchmark", "-h", "127.0.0.1", "-p", str(server.port), "--csv", *load.arguments.split()]
    command += server.access.benchmark_flags()
    before_ns = server.process_cpu_ns()
    done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT_S)
    rows = list(csv.DictReader(done.stdout.splitlines()))
    if done.returncode != 0 or not rows:
        raise Failure(f"redis-benchmark against {server.name}: {done.stdout}{done.stderr}\n{server.log()}")
    wait_until(
        lambda: server.info_section("persistence")["aof_rewrite_in_progress"] == "0",
        f"{server.name} does not end its rewrite",
    )
    cpu_ns = (server.process_cpu_ns() - before_ns) / load.requests_count()
    return Figures(float(rows[-1]["rps"]), cpu_ns, float(rows[-1]["max_latency_ms"]))


def compare(
    schedule: Schedule, templates: Mapping[str, str], loads: Mapping[str, Load], access: Access = PLAIN_ACCESS
) -> dict[str, list[Round]]:
    """The rounds of each load, by its title."""
    results: dict[str, list[Round]] = {title: [] for title in loads}
    for _ in schedule.rounds():
        for title, load in loads.items():
            lines = {name: f"{template} {load.settings()}" for name, template in templates.items()}
            with schedule.started(lines, functools.partial(Server, access=access)) as servers:
                results[title].append(schedule.take_turns(servers, functools.partial(measure, load=load), 1))
    return results


def rate_and_wait(figures: Figures) -> str:
    """Thousands of requests a second, and in brackets the longest wait in milliseconds."""
    return f"{figures.requests_per_s / 1000:,.1f} ({figures.longest_ms:.0f})"


def table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    schedule = Schedule("redis-benchmark", options, ROUNDS_COUNT)
    sides = Sides.of(options, slotcore, programs.without_io_threads(peers))
    results = compare(
        schedule, sides.templates(), {str(load): load for load in comparison.chosen(LOADS, options)}, options.access
    )
    return Comparison(schedule, sides, results).report(rate_and_wait, [RATE])
