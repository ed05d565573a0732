"""Latency during snapshots of a node with append-only files: `tools/bench --only snapshot-latency`.

The server has one CPU, which a forked child shares. The client has another. It never sleeps, so on a shared CPU the
scheduler would stop it for milliseconds, and that would count as the server's latency.
"""

import argparse
import contextlib
import functools
import os
import statistics
import threading
from collections.abc import Iterator, Mapping

from benchmark.pairs.generated import NO_REWRITES, ONE_CPU
from benchmark.pairs.turns import Schedule
from benchmark.programs import CPUS
from benchmark.rounds import ROUNDS_DEFAULT, Report
from benchmark.run import Figures, Run
from benchmark.server import Server, wait_until
from benchmark.speed import latency, paired

# A turn takes this part of `--seconds`.
SHARE = 0.75
LOOK_S = 0.05
PERCENTILES = ("p50", "p99", "p99.9")


def is_idle(server: Server) -> bool:
    """Whether the server writes no snapshot and rewrites no file."""
    state = server.info_section("persistence")
    return state["rdb_bgsave_in_progress"] == state["aof_rewrite_in_progress"] == "0"


@contextlib.contextmanager
def saving(server: Server) -> Iterator[None]:
    """Lets one snapshot follow the other. Ends with the last one, which would slow the next server."""
    stop = threading.Event()

    def repeat() -> None:
        while not stop.wait(LOOK_S):
            if is_idle(server):
                server.ask("BGSAVE", "SCHEDULE")

    server.call("BGSAVE", "SCHEDULE")
    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    wait_until(lambda: is_idle(server), f"{server.name} does not end its snapshot")


@contextlib.contextmanager
def on_last_cpu() -> Iterator[None]:
    """Pins this thread, and those that it starts."""
    os.sched_setaffinity(0, CPUS[-1:])
    try:
        yield
    finally:
        os.sched_setaffinity(0, CPUS)


@contextlib.contextmanager
def filled(name: str, template: str, keys_count: int) -> Iterator[Server]:
    with Server(name, f"{template} --appendonly yes {NO_REWRITES}", pin=ONE_CPU.server) as server:
        server.load(keys_count)
        yield server


def turn(server: Server, options: argparse.Namespace, is_saving: bool) -> Figures:
    with on_last_cpu(), saving(server) if is_saving else contextlib.nullcontext():
        return latency.paced(server, options.rate, options.seconds * SHARE, options)


def compare(
    schedule: Schedule, templates: Mapping[str, str], options: argparse.Namespace, is_saving: bool
) -> list[dict[str, list[Figures]]]:
    """The rounds, with one turn for each side."""
    rounds = []
    for _ in schedule.rounds():
        with schedule.started(templates, functools.partial(filled, keys_count=options.save_keys)) as servers:
            rounds.append(schedule.take_turns(servers, lambda server: turn(server, options, is_saving), 1))
    return rounds


def table(run: Run) -> Report:
    """Medians over the rounds, in milliseconds."""
    schedule = Schedule("snapshot-latency", run.options, ROUNDS_DEFAULT)
    templates = paired.one_core_sides(run.options, run.slotcore, run.peers).templates()
    lines: list[tuple[str, ...]] = [("Server", "Snapshot", *(f"{name}, ms" for name in PERCENTILES))]
    rows: list[dict[str, object]] = []
    for snapshot, is_saving in (("no", False), ("yes", True)):
        rounds = compare(schedule, templates, run.options, is_saving)
        for name in templates:
            turns = [figures for one in rounds for figures in one[name]]
            medians = (statistics.median(figures[what] for figures in turns) for what in PERCENTILES)
            lines.append((name, snapshot, *(f"{median:.2f}" for median in medians)))
            rows.append({"test": "snapshot-latency", "parameter": snapshot, "server": name, "rounds": turns})
    return lines, rows
