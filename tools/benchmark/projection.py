"""Projected throughput on 1 to 64 cores, and the projection's error on this machine: `tools/bench --only projection`.

benches/projection runs the real cores in one thread, each with its own virtual clock. It needs an idle machine.
"""

import argparse
import dataclasses
import functools
import json
import statistics
import subprocess
from collections.abc import Sequence

from benchmark import comparison
from benchmark.programs import CPUS, ROOT
from benchmark.rounds import Report
from benchmark.server import Failure, Server
from benchmark.workload import Workload, data_file, load_file
from benchmark.workloads import MIXES

CORE_COUNTS = (1, 2, 4, 8, 16, 32, 64)
# All points of a curve have the same load, which is enough for the largest one.
CONNECTIONS_COUNT = 2048
# Virtual time of a run. One with few cores is longer, so that all have about as many requests.
TIME_MIN_US, CORE_TIME_US = 12_000, 250_000
ROUND_TRIPS_MIN, TIME_MAX_US = 5, 200_000
STATED_COSTS = ("receive_ns", "send_ns", "byte_ns", "system_call_ns", "wake_ns", "line_ns")


@dataclasses.dataclass(frozen=True)
class Variant:
    """A workload with the settings of a node."""

    workload: Workload
    has_files: bool = False
    has_replica: bool = False
    is_cluster: bool = False
    # The costs that are taken twice.
    doubled: tuple[str, ...] = ()

    def __str__(self) -> str:
        notes = {
            "cluster mode": self.is_cluster,
            "files": self.has_files,
            "a replica": self.has_replica,
            "costs doubled": bool(self.doubled),
        }
        return ", ".join([self.workload.name, *(note for note, applies in notes.items() if applies)])


def add_arguments(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("--only projection")
    group.add_argument("--projection", metavar="BINARY", help="a build of benches/projection (default: it is built)")
    group.add_argument(
        "--double",
        type=lambda text: tuple(text.split(",")),
        default=(),
        help=f"costs to take twice in all rows, of {', '.join(STATED_COSTS)}",
    )


@functools.cache
def built_program() -> str:
    command = ["cargo", "bench", "--no-run", "--bench", "projection", "--message-format", "json-render-diagnostics"]
    done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True)
    for message in map(json.loads, done.stdout.splitlines()):
        if message.get("executable") and message["target"]["name"] == "projection":
            return str(message["executable"])
    raise Failure("benches/projection cannot be built")


def call(options: argparse.Namespace, *arguments: str) -> dict[str, float]:
    done = subprocess.run([options.projection or built_program(), *arguments], capture_output=True, text=True)
    if done.returncode != 0:
        raise Failure(f"the projection has failed: {done.stderr}")
    return {name: float(value) for name, _, value in (word.partition("=") for word in done.stdout.split())}


def measure_costs(options: argparse.Namespace) -> dict[str, float]:
    if unknown := set(options.double) - set(STATED_COSTS):
        raise Failure(f"--double does not know {', '.join(sorted(unknown))}")
    rounds = [call(options, "costs") for _ in range(3)]
    costs = {name: statistics.median(one[name] for one in rounds) for name in rounds[0]}
    print("projection:", " ".join(f"{name}={value:g}" for name, value in costs.items()), flush=True)
    return costs


def project(
    options: argparse.Namespace, costs: dict[str, float], variant: Variant, cores: int, clients: int = CONNECTIONS_COUNT
) -> dict[str, float]:
    """Runs the projection, and again for a longer time if few round trips have fitted into it."""
    time_us = max(TIME_MIN_US, CORE_TIME_US // cores)
    try:
        point = run_for(options, costs, variant, cores, clients, time_us)
    except Failure:
        # Not even one may have fitted. Any other failure comes again.
        return run_for(options, costs, variant, cores, clients, TIME_MAX_US)
    needed_us = min(TIME_MAX_US, int(ROUND_TRIPS_MIN * point["p99_ns"] / 1000))
    return point if needed_us <= time_us else run_for(options, costs, variant, cores, clients, needed_us)


def run_for(
    options: argparse.Namespace, costs: dict[str, float], variant: Variant, cores: int, clients: int, time_us: int
) -> dict[str, float]:
    settings = {
        **{name: value * (2 if name in variant.doubled + options.double else 1) for name, value in costs.items()},
        "data": data_file(variant.workload.data),
        "load": load_file(variant.workload),
        "cores": cores,
        "cpus": cores,
        "clients": clients,
        "warm_up_us": 2 * time_us,
        "time_us": time_us,
        "replica": int(variant.has_replica),
        "directives": "appendonly yes\n" * variant.has_files + "cluster-enabled yes\n" * variant.is_cluster,
    }
    return call(options, *(f"{name}={value}" for name, value in settings.items()))


def variants(workloads: Sequence[Workload]) -> list[Variant]:
    plain = [Variant(workload) for workload in workloads]
    cache = [one for one in plain if one.workload.name in ("Cache", "Queues by transaction")]
    kept = [dataclasses.replace(one, has_files=True, has_replica=True) for one in cache]
    in_cluster = [dataclasses.replace(one, is_cluster=True) for one in kept[:1]]
    return plain + kept + in_cluster + [dataclasses.replace(one, doubled=STATED_COSTS) for one in cache[:1]]


def curves_table(options: argparse.Namespace, costs: dict[str, float]) -> Report:
    """Throughput as a multiple of one core's, with all cores active. Latency and loads are those of the most cores."""
    header = ("Load", "1 core, thousands a second", *map(str, CORE_COUNTS[1:]), "p99, ms", "Busiest", "Mean")
    lines: list[tuple[str, ...]] = [header]
    rows: list[dict[str, object]] = []
    for variant in variants(comparison.chosen(MIXES, options)):
        points = [project(options, costs, variant, cores) for cores in CORE_COUNTS]
        alone = statistics.median(
            one["requests_per_s"] for one in (points[0], *(project(options, costs, variant, 1) for _ in range(2)))
        )
        gains, last = [1.0, *(point["requests_per_s"] / alone for point in points[1:])], points[-1]
        # A step counts when it begins, so a share can exceed the whole.
        loads = [f"{min(share, 1) * 100:.0f} %" for share in (last["busiest"], last["cpus"] / CORE_COUNTS[-1])]
        cells = [f"{alone / 1000:,.0f}", *(f"{gain:.1f}" for gain in gains[1:]), f"{last['p99_ns'] / 1e6:.1f}", *loads]
        lines.append((str(variant), *cells))
        rows.append({"test": "projection", "parameter": str(variant), "gains": gains, "points": points})
        print("projection:", "  ".join(lines[-1]), flush=True)
    return lines, rows


def errors_table(options: argparse.Namespace, costs: dict[str, float], slotcore: str) -> Report:
    """Projected CPU time per request, as a ratio to that of a real node with the same cores and connections."""
    counts = [count for count in CORE_COUNTS if count <= len(CPUS)]
    lines = [("Load", *(f"{count} core{'s' * (count > 1)}" for count in counts))]
    rows: list[dict[str, object]] = []
    for workload in comparison.chosen(MIXES, options):
        ratios = []
        for cores in counts:
            with Server("slotcore", f"{slotcore} --cores {cores} --active-cores all") as server:
                comparison.fill(server, workload)
                rounds = []
                for _ in range(options.rounds):
                    real = comparison.measure(server, workload, options.seconds / 2)
                    point = project(options, costs, Variant(workload), cores, workload.connections)
                    rounds.append(point["cpus"] * 1e9 / point["requests_per_s"] / real.cpu_ns)
            ratios.append(statistics.median(rounds))
        lines.append((workload.name, *(f"{ratio:.2f}" for ratio in ratios)))
        rows.append({"test": "projection error", "parameter": workload.name, "ratios": ratios})
        print("projection error:", "  ".join(lines[-1]), flush=True)
    return lines, rows
