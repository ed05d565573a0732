"""How close a request without a pipeline is to the least that it can cost: `tools/bench --only floor`.

The floor is benches/floor.rs, an io_uring server that answers everything it receives with one fixed reply. Its CPU
time is almost all the kernel's. The other servers get the same GET, and give the same reply.
"""

import argparse
import contextlib
import os
import shlex
import shutil
import statistics

from benchmark import programs
from benchmark.load import WARM_UP_S
from benchmark.resp import request
from benchmark.rounds import Report, in_order, median_and_range, ratios
from benchmark.run import Run
from benchmark.server import Failure, Server
from benchmark.speed import comparison
from benchmark.workload import Workload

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
    """Ratios are taken within a round. All servers stay up, so that their turns are close in time."""
    load = Workload("GET P=1", lambda: [["GET", KEY]], pipeline=1, connections=run.options.clients, requests_count=1)
    results: dict[str, list[comparison.Figures]] = {}
    with contextlib.ExitStack() as stack:
        servers: list[Server] = [
            stack.enter_context(EchoServer(FLOOR, command_line(run.options), pin=run.cpus_of(FLOOR)))
        ]
        for name, template in {"slotcore": f"{run.slotcore} --cores 1", **run.peers}.items():
            servers.append(stack.enter_context(run.start(name, template)))
            servers[-1].send_all([request("SET", KEY, VALUE)])
        for number in range(run.rounds):
            for server in in_order(servers, number):
                figures = comparison.measure(server, load, run.options.seconds, WARM_UP_S, run.client_cpu())
                results.setdefault(server.name, []).append(figures)
                print(f"floor: round {number + 1}  {server.name}  CPU us {figures.cpu_ns / 1000:.3f}", flush=True)

    cpu_us = {name: [figures.cpu_ns / 1000 for figures in rounds] for name, rounds in results.items()}
    title = f"{load}, {load.connections} connections"
    lines: list[tuple[str, ...]] = [(title, "requests/s", "CPU us/request (range)", "to the floor (range)")]
    rows: list[dict[str, object]] = []
    for name, times in cpu_us.items():
        to_floor = ratios(times, cpu_us[FLOOR])
        rate = statistics.median(figures.requests_per_s for figures in results[name])
        lines.append((name, f"{rate:,.0f}", median_and_range(times), median_and_range(to_floor)))
        medians = {"throughput": rate, "cpu": statistics.median(times), "cpu_ratio": statistics.median(to_floor)}
        rows.append({"test": "floor", "server": name, **medians, "rounds": times})
    return lines, rows
