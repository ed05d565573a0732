"""How close a request without a pipeline is to the least that it can cost: `tools/bench --only floor`.

The floor is benches/floor.rs, an io_uring server that answers everything it receives with one fixed reply. Its CPU
time is almost all the kernel's. The other servers get the same GET, and give the same reply.
"""

import argparse
import os
import shlex
import shutil

from benchmark import programs
from benchmark.pairs import generated
from benchmark.pairs.intervals import interval
from benchmark.pairs.table import CPU, medians, ratios_to_best
from benchmark.pairs.turns import Schedule
from benchmark.resp import request
from benchmark.rounds import Report
from benchmark.run import Run
from benchmark.server import Failure, Server
from benchmark.workload import Workload

ROUNDS_COUNT = 6
FLOOR = "floor"
# The fixed reply of the floor is this value.
KEY, VALUE = "key", "abc"


class EchoServer(Server):
    """It knows no commands, so it is ready when its port accepts a connection."""

    def greet(self) -> bool:
        self.connect().close()
        return True


def add_arguments(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("--only floor")
    group.add_argument(
        "--floor", metavar="PROGRAM", help="the echo server (default: the example floor, built if missing)"
    )


def command_line(options: argparse.Namespace) -> str:
    program = options.floor or programs.built("examples/floor", "--example", "floor")
    found = shutil.which(program)
    if found is None:
        raise Failure(f"{program} is not a program")
    return f"{shlex.quote(os.path.abspath(found))} {{port}}"


def table(run: Run) -> Report:
    load = Workload("GET P=1", lambda: [["GET", KEY]], pipeline=1, connections=run.options.clients, requests_count=1)
    templates = {FLOOR: command_line(run.options), programs.SUBJECT: f"{run.slotcore} --cores 1", **run.peers}

    def start(name: str, template: str) -> Server:
        if name == FLOOR:
            return EchoServer(name, template, pin=run.cpus_of(name))
        server = run.start(name, template)
        server.send_all([request("SET", KEY, VALUE)])
        return server

    schedule, pace = Schedule("floor", run.options, ROUNDS_COUNT), generated.Pace.short(run.options.seconds)
    rounds = []
    for _ in schedule.rounds():
        with schedule.started(templates, start) as servers:
            rounds.append(generated.measure_round(schedule, servers, load, pace, run.client_cpu()))

    title = f"{load}, {load.connections} connections"
    lines: list[tuple[str, ...]] = [(title, "requests/s", "CPU us/request", "to the floor")]
    rows: list[dict[str, object]] = []
    for name in templates:
        rate, cpu_ns, _longest_ms = medians(rounds, name)
        ratio = interval(ratios_to_best(rounds, CPU, name, [FLOOR]))
        lines.append((name, f"{rate:,.0f}", f"{cpu_ns / 1000:.2f}", "" if name == FLOOR else ratio.text()))
        figures = {"throughput": rate, "cpu": cpu_ns / 1000, "cpu_ratio": ratio.value, "cpu_bounds": ratio.bounds}
        rows.append({"test": "floor", "server": name, **figures, "rounds": [one[name] for one in rounds]})
    return lines, rows
