"""The table and the chart of the README: `tools/bench --only overview`, or `tools/bench --page README.md`.

It chooses rows of other measurements, and measures nothing in a way of its own.
"""

import argparse
import concurrent.futures
import contextlib
import dataclasses
import os
import pathlib
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from benchmark import chart, programs
from benchmark.cluster import failover
from benchmark.pairs import generated
from benchmark.pairs.generated import NO_REWRITES, ONE_CPU, Group, Pace
from benchmark.pairs.intervals import Interval, Rounds, median_of_side, ratio_of_sides
from benchmark.pairs.table import CPU, RATE, Comparison, medians
from benchmark.pairs.turns import Figures, Schedule, Sides
from benchmark.programs import SUBJECT
from benchmark.rounds import ROUNDS_DEFAULT, Report
from benchmark.server import Failure, Server
from benchmark.signals import signals_held
from benchmark.speed import comparison, paired, queue_wait, redis_benchmark, snapshot_latency
from benchmark.workloads import HEADLINE_ALONE, HEADLINE_SHARD

ROUNDS_COUNT = 6
NODE_TIMEOUT_MS = 1000
LOADS = {load.name: load for load in (*HEADLINE_ALONE, *HEADLINE_SHARD)}
ALONE = [LOADS[name] for name in ("GET, 1 client", "GET, 50 clients", "GET, pipeline 16", "SET, pipeline 16")]
SHARD = [LOADS[f"Files and replica: {name}"] for name in ("SET, 1 client", "SET, 50 clients", "cache, pipeline 16")]
SYNCED = dataclasses.replace(SHARD[0], name="`appendfsync always`, 1 client")
GROUPS = (
    Group(ALONE, ONE_CPU),
    Group(SHARD, ONE_CPU, is_shard=True, settings=NO_REWRITES),
    Group([SYNCED], ONE_CPU, settings=f"--appendonly yes --appendfsync always {NO_REWRITES}"),
)
PLAIN = redis_benchmark.Load("-t set -n 50000", None)


class Row(NamedTuple):
    title: str
    # Medians, by server.
    cells: dict[str, str]
    # Both are ratios to the better peer. Only a load has a rate, and its cost is CPU time.
    rate: Interval | None
    cost: Interval


def load_cell(figures: Figures) -> str:
    """Thousands of requests a second, and µs of CPU time for each. A line of the README has 100 characters."""
    thousands, cpu_us = figures.requests_per_s / 1000, figures.cpu_ns / 1000
    return f"{thousands:.{int(thousands < 100)}f} ({cpu_us:.{int(cpu_us < 10)}f})"


def load_rows(compared: Comparison) -> list[Row]:
    rows = []
    for title, rounds in compared.results.items():
        cells = {name: load_cell(medians(rounds, name)) for name in rounds[0]}
        rate, cost = (compared.ratio(title, measure, SUBJECT, compared.sides.peers) for measure in (RATE, CPU))
        rows.append(Row(title.replace("Files and replica", "AOF+replica"), cells, rate, cost))
    return rows


def cost_row(title: str, form: str, rounds: Rounds, peers: Iterable[str]) -> Row:
    """A figure of which less is better, so the highest ratio is that to the better peer."""
    cells = {name: form.format(median_of_side(rounds, name)) for name in rounds[0]}
    ratios = [ratio_of_sides(rounds, SUBJECT, peer) for peer in peers]
    return Row(title, cells, None, max(ratios, key=lambda ratio: ratio.value))


def memory_rounds(options: argparse.Namespace, sides: Sides) -> Rounds:
    """Resident bytes of a key. They hardly vary, so a few rounds are enough."""
    schedule = Schedule("memory", options, ROUNDS_DEFAULT)

    def turn(server: Server) -> float:
        return comparison.memory(server, options.memory_keys)["resident"]

    rounds = []
    for _ in schedule.rounds():
        with schedule.started(sides.templates(), Server) as servers:
            rounds.append(schedule.take_turns(servers, turn, 1))
    if any(size <= 0 for one in rounds for sizes in one.values() for size in sizes):
        raise Failure("a server has not grown; raise --memory-keys")
    return rounds


def snapshot_rounds(options: argparse.Namespace, sides: Sides) -> Rounds:
    """The p99 in milliseconds."""
    schedule = Schedule("snapshot-latency", options, ROUNDS_COUNT)
    rounds = snapshot_latency.compare(schedule, sides.templates(), options, is_saving=True)
    return [{name: [figures["p99"] for figures in turns] for name, turns in one.items()} for one in rounds]


def queue_rounds(options: argparse.Namespace, sides: Sides) -> Rounds:
    """The longest wait in milliseconds."""
    return queue_wait.compare(Schedule("queue-wait", options, ROUNDS_COUNT), sides.templates(), options)


def failover_rounds(options: argparse.Namespace, sides: Sides) -> Rounds:
    """Seconds from kill -9 to the next write. All clusters lose a primary at once, because they mostly wait."""
    schedule = Schedule("failover", options, ROUNDS_COUNT)

    @contextlib.contextmanager
    def start(name: str, template: str) -> Iterator[failover.Cluster]:
        with contextlib.ExitStack() as stack:
            yield failover.Cluster(Server, name, template, NODE_TIMEOUT_MS, stack)

    rounds = []
    for _ in schedule.rounds():
        with schedule.started(sides.templates(), start) as clusters:
            # After a signal, a thread would start its killed node again behind the cleanup.
            with signals_held(), concurrent.futures.ThreadPoolExecutor(len(clusters)) as pool:
                times_ms = dict(zip(clusters, pool.map(failover.killed, clusters.values()), strict=True))
            if failed := [name for name, took_ms in times_ms.items() if took_ms is None]:
                raise Failure(f"no replica of {', '.join(failed)} has taken over")
            rounds.append({name: [took_ms / 1000] for name, took_ms in times_ms.items()})
    return rounds


def report(rows: Iterable[Row], titles: Mapping[str, str]) -> Report:
    """`titles` has the heading of each server's column."""
    lines = [("", *titles.values(), "Requests, ratio", "Cost, ratio")]
    json_rows: list[dict[str, object]] = []
    for row in rows:
        rate = row.rate.short_text() if row.rate else ""
        lines.append((row.title, *(row.cells[name] for name in titles), rate, row.cost.short_text()))
        json_rows.append({"test": "overview", "parameter": row.title, "rate": row.rate, "cost": row.cost})
    return lines, json_rows


def table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    one_core = paired.one_core_sides(options, slotcore, peers)
    defaults = Sides.of(options, slotcore, one_core.peers)
    schedule = Schedule("loads", options, ROUNDS_COUNT)
    pace = Pace.short(options.seconds * paired.HEADLINE_SHARE)
    results = generated.compare(schedule, one_core.templates(), GROUPS, pace)
    results |= redis_benchmark.compare(schedule, defaults.templates(), {"`redis-benchmark -t set`": PLAIN})
    failover_title = f"Failover, node timeout {NODE_TIMEOUT_MS / 1000:g} s"
    rows = [
        *load_rows(Comparison(schedule, one_core, results)),
        cost_row("Memory of a small key", "{:.0f} bytes", memory_rounds(options, defaults), defaults.peers),
        cost_row("Wait during snapshots, p99", "{:.1f} ms", snapshot_rounds(options, one_core), defaults.peers),
        cost_row("A queue in a snapshot, longest wait", "{:.1f} ms", queue_rounds(options, one_core), defaults.peers),
        cost_row(failover_title, "{:.2f} s", failover_rounds(options, defaults), defaults.peers),
    ]
    versions = {name: programs.version(name, template).capitalize() for name, template in defaults.peers.items()}
    return report(rows, {SUBJECT: SUBJECT, **versions})


def machine() -> str:
    model = re.search(r"^model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    return f"{len(programs.CPUS)} CPUs, {model[1] if model else os.uname().machine}"


def draw(measured: Report) -> str:
    """The chart of a result of `report`."""
    peers = " and ".join(measured[0][0][2:-2])
    rows: list[dict[str, Any]] = measured[1]
    ratios = {row["parameter"].replace("`", ""): (row["rate"], row["cost"]) for row in rows}
    return chart.draw_ratios(f"slotcore as a ratio to the better of {peers}", ratios, f"Measured on {machine()}.")


def other_loads(measured: Report) -> list[tuple[str, ...]]:
    """The table of `--only paired` without the loads of the overview, so that the manual has each figure once."""
    shown = {load.name for group in GROUPS for load in group.workloads}
    return [line for line in measured[0] if line[0] not in shown]
