"""Projected throughput on 1 to 64 cores, and the projection's error on this machine: `tools/bench --only projection`.

benches/projection runs the real cores in one thread, each with its own virtual clock. It needs an idle machine.
"""

import argparse
import dataclasses
import functools
import json
import statistics
import subprocess
from collections.abc import Iterator, Sequence

from lib import certificates

from benchmark.programs import CPUS, ROOT
from benchmark.rounds import Report, median_and_range
from benchmark.server import Failure
from benchmark.speed import comparison, shards
from benchmark.workload import Workload, data_file, folder, load_file
from benchmark.workloads import MIXES, SHARD_MIXES

CORE_COUNTS = (1, 2, 4, 8, 16, 32, 64)
# All points of a curve have the same load, which is enough for the largest one.
CONNECTIONS_COUNT = 2048
# Virtual time of a run. One with few cores is longer, so that all have about as many requests. In a shorter one,
# the buffers of many cores would still be growing.
TIME_MIN_US, CORE_TIME_US = 30_000, 250_000
ROUND_TRIPS_MIN, TIME_MAX_US = 5, 200_000
STALL_MAX_US = 700_000
# A replica that applies a smaller share of the writes has fallen behind.
APPLIED_MIN = 0.8
STATED_COSTS = ("receive_ns", "send_ns", "byte_ns", "system_call_ns", "wake_ns", "line_ns")

# The figures of one run, by the names that benches/projection prints.
Point = dict[str, float]


@dataclasses.dataclass(frozen=True)
class Variant:
    """A workload with the settings of a node."""

    workload: Workload
    # Append-only files and a replica.
    has_copies: bool = True
    is_cluster: bool = True
    # For the clients and for the replica.
    has_tls: bool = False
    # The costs that are taken twice.
    doubled: tuple[str, ...] = ()

    def __str__(self) -> str:
        notes = {
            "standalone": self.has_copies and not self.is_cluster,
            "TLS": self.has_tls,
            "costs doubled": bool(self.doubled),
        }
        return ", ".join([self.workload.name, *(note for note, applies in notes.items() if applies)])

    def directives(self) -> str:
        lines = "appendonly yes\n" * self.has_copies + "cluster-enabled yes\n" * self.is_cluster
        return lines + (tls_directives() if self.has_tls else "")


LOADS = {workload.name: workload for workload in SHARD_MIXES}
PLAIN_SHARDS = tuple(Variant(LOADS[name]) for name in ("Cache", "SET", "SET 1 KB"))
SHARDS = (
    *PLAIN_SHARDS,
    Variant(LOADS["Cache"], has_tls=True),
    Variant(LOADS["SET 1 KB"], has_tls=True),
    Variant(LOADS["Cache"], is_cluster=False),
)
BARE_NODES = (
    *(Variant(workload, has_copies=False, is_cluster=False) for workload in MIXES),
    Variant(LOADS["Cache"], has_copies=False, is_cluster=False, doubled=STATED_COSTS),
)


@functools.cache
def tls_directives() -> str:
    files = certificates.Authority(folder() / "tls").issue("node").directives()
    return "".join(f'{name} "{value}"\n' for name, value in {"tls-port": 6380, **files}.items())


def add_arguments(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("--only projection")
    group.add_argument("--projection", metavar="BINARY", help="a build of benches/projection (default: it is built)")
    group.add_argument(
        "--projected-cores",
        type=lambda text: tuple(sorted({1, *map(int, text.split(","))})),
        default=CORE_COUNTS,
        help="the numbers of cores beside 1 (default 2,4,8,16,32,64)",
    )
    group.add_argument(
        "--double",
        type=lambda text: tuple(text.split(",")),
        default=(),
        help=f"costs to take twice in all rows, of {', '.join(STATED_COSTS)}",
    )


@functools.cache
def built_program() -> str:
    """It has the profile of the real nodes with which its error is measured."""
    command = ["cargo", "bench", "--no-run", "--locked", "--profile", "local", "--bench", "projection"]
    command += ["--message-format", "json-render-diagnostics"]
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
) -> Iterator[Point]:
    """Yields one run after the other. The first is repeated for a longer time if few round trips have fitted in."""

    def run(time_us: int) -> Point:
        try:
            return run_for(options, costs, variant, cores, clients, time_us)
        except Failure:
            # No round trip may have fitted, or all writers have waited for core 0. Any other failure comes again.
            if time_us >= STALL_MAX_US:
                raise
            return run(4 * time_us)

    time_us = max(TIME_MIN_US, CORE_TIME_US // cores)
    point = run(time_us)
    needed_us = min(TIME_MAX_US, int(ROUND_TRIPS_MIN * point["median_ns"] / 1000))
    if needed_us <= time_us:
        yield point
    while True:
        yield run(max(time_us, needed_us))


def run_for(
    options: argparse.Namespace, costs: dict[str, float], variant: Variant, cores: int, clients: int, time_us: int
) -> Point:
    settings = {
        **{name: value * (2 if name in variant.doubled + options.double else 1) for name, value in costs.items()},
        "data": data_file(variant.workload.data),
        "load": load_file(variant.workload),
        "cores": cores,
        "cpus": cores,
        "clients": clients,
        "warm_up_us": 2 * time_us,
        "time_us": time_us,
        "replica": int(variant.has_copies),
        "directives": variant.directives(),
    }
    return call(options, *(f"{name}={value}" for name, value in settings.items()))


def sustained(point: Point) -> float:
    """Requests a second, without the share of them that a replica has not kept up with."""
    return point["requests_per_s"] * min(1, point.get("applied", 1))


def percent(share: float) -> str:
    return f"{share * 100:.0f} %"


def loads_of(point: Point, cores: int) -> dict[str, float]:
    """Shares of a core's time, by the title of their column."""
    if "applied" in point:
        return {"Core 0": point["core_0"], "Mean": point["cpus"] / cores, "Replica": point["replica_busiest"]}
    return {"Busiest": point["busiest"], "Mean": point["cpus"] / cores}


def curves_table(options: argparse.Namespace, costs: dict[str, float], variants: Sequence[Variant]) -> Report:
    """Median throughput as a multiple of one core's, with all cores active. Latency and loads are of the most cores.

    The scatter is the largest distance of a run from its median. A star marks a replica that has fallen behind: such a
    node swings more slowly than a run lasts, so the point is left out of the scatter.
    """
    counts = options.projected_cores
    lines: list[tuple[str, ...]] = []
    rows: list[dict[str, object]] = []
    for variant in comparison.chosen(variants, options):
        runs = [project(options, costs, variant, cores) for cores in counts]
        # Round by round, so that a drift of the machine hits all numbers of cores.
        points = list(zip(*([next(run) for run in runs] for _ in range(options.rounds)), strict=True))
        rates = [statistics.median(map(sustained, rounds)) for rounds in points]
        if not rates[0]:
            raise Failure(f"{variant}: the replica has applied nothing")
        gains = [rate / rates[0] for rate in rates]
        marks = ["*" * (statistics.median(one.get("applied", 1) for one in some) < APPLIED_MIN) for some in points]
        steady = [at for at, mark in enumerate(marks) if at == 0 or not mark]
        distances = [abs(sustained(one) / rates[at] - 1) for at in steady for one in points[at]]
        last = {name: statistics.median(one[name] for one in points[-1]) for name in points[-1][0]}
        cells = {
            "Load": str(variant),
            "1 core, thousands a second": f"{rates[0] / 1000:,.0f}",
            **{str(counts[at]): f"{gains[at]:.1f}{marks[at]}" for at in range(1, len(counts))},
            "p99, ms": f"{last['p99_ns'] / 1e6:.1f}",
            # A step counts when it begins, so a share can exceed the whole.
            **{title: percent(min(share, 1)) for title, share in loads_of(last, counts[-1]).items()},
            **({"Scatter": percent(max(distances))} if options.rounds > 1 else {}),
        }
        lines = [tuple(cells), *lines[1:], tuple(cells.values())]
        rows.append({"test": "projection", "parameter": str(variant), "gains": gains, "points": points})
        print("projection:", "  ".join(lines[-1]), flush=True)
    return lines, rows


def costs_table(costs: dict[str, float]) -> Report:
    return [tuple(costs), tuple(f"{value:,g}" for value in costs.values())], []


def errors_table(options: argparse.Namespace, costs: dict[str, float], slotcore: str) -> Report:
    """Projected CPU time per request, as a ratio to that of a real primary with the same cores and connections."""
    counts = [count for count in CORE_COUNTS if count <= len(CPUS)]
    lines = [("Load", *(f"{count} core{'s' * (count > 1)}" for count in counts))]
    rows: list[dict[str, object]] = []
    for variant in comparison.chosen(PLAIN_SHARDS, options):
        ratios = [errors(options, costs, slotcore, variant, cores) for cores in counts]
        lines.append((str(variant), *map(median_and_range, ratios)))
        rows.append({"test": "projection error", "parameter": str(variant), "ratios": ratios})
        print("projection error:", "  ".join(lines[-1]), flush=True)
    return lines, rows


def errors(
    options: argparse.Namespace, costs: dict[str, float], slotcore: str, variant: Variant, cores: int
) -> list[float]:
    """That ratio in each round."""
    points = project(options, costs, variant, cores, variant.workload.connections)
    ratios = []
    with shards.running("slotcore", f"{slotcore} --cores {cores} --active-cores all") as shard:
        comparison.fill(shard.primary, variant.workload)
        for _ in range(options.rounds):
            real = shard.measure(variant.workload, options.seconds / 2)
            point = next(points)
            ratios.append(point["cpus"] * 1e9 / point["requests_per_s"] / real.cpu_ns)
    return ratios
