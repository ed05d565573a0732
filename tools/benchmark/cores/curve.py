"""Throughput on 1, 2, 4, ... CPUs: `tools/bench --only curve`.

slotcore is a cluster of one node with as many cores as CPUs. The peers have as many `io-threads`. Up to half of the
machine, the load generator has the other half. At the points beyond that, it shares the server's CPUs.
"""

import argparse
import itertools
import pathlib
import resource
import statistics

from benchmark import chart, programs
from benchmark.load import Load, measure
from benchmark.pairs.intervals import interval
from benchmark.programs import CPUS, WITH_IO_THREADS
from benchmark.rounds import Report, in_order, ratios, rounds_count
from benchmark.server import Failure, Server, cpu_list

ROUNDS_COUNT = 6
# With fewer CPUs, the curve is measured only on request.
CPUS_MIN = 4
# The kind, the pipeline, and the connections for each CPU. With more scripts under way, a server that runs them in one
# thread would need seconds to answer each connection once.
LOADS = (("GET", 1, 16), ("GET", 64, 16), ("script", 8, 4))
# Without a pipeline, a request costs the generator about as much as the server. One thread could be the limit.
LOAD_THREADS_PER_CPU = 2
# slotcore and the peers take no more threads.
CPUS_MAX = 128
# Open files of a process besides its connections, for each CPU and in all.
FILES_PER_CPU, OTHER_FILES = 8, 128


def is_wanted(options: argparse.Namespace) -> bool:
    return bool(options.chart) or ("curve" in options.rows if options.rows else len(CPUS) >= CPUS_MIN)


def halves() -> tuple[list[int], list[int]]:
    """The CPUs of the server and of the generator. Each list has one thread of every physical core first."""
    physical: dict[str, list[int]] = {}
    for cpu in CPUS:
        siblings = pathlib.Path(f"/sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list")
        physical.setdefault(siblings.read_text() if siblings.exists() else str(cpu), []).append(cpu)
    cores = list(physical.values()) if len(physical) > 1 else [[cpu] for cpu in CPUS]

    def spread(cores: list[list[int]]) -> list[int]:
        return [cpu for threads in itertools.zip_longest(*cores) for cpu in threads if cpu is not None]

    return spread(cores[: len(cores) // 2]), spread(cores[len(cores) // 2 :])


def cpu_counts(own_cpus_max: int) -> list[int]:
    """The powers of two, the most CPUs that the server has for itself, and all CPUs."""
    wanted = {*(1 << exponent for exponent in range(CPUS_MAX.bit_length())), max(1, own_cpus_max)}
    return sorted({min(count, len(CPUS), CPUS_MAX) for count in wanted})


def allow_open_files(count: int) -> None:
    """Raises the limit that the generator and the servers inherit. The usual 1024 is too low for 64 CPUs."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < count:
        raise Failure(f"the curve needs {count} open files, but `ulimit -Hn` is {hard}")
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, count), hard))


def throughput(name: str, template: str, load: Load, cpus_count: int, seconds: float) -> float:
    server_cpus, load_cpus = halves()
    threads = max(1, min(LOAD_THREADS_PER_CPU * cpus_count, len(load_cpus)))
    if cpus_count > len(server_cpus):
        server_cpus, load_cpus = server_cpus + load_cpus, CPUS
    is_peer = name != "slotcore"
    template = programs.with_io_threads(template, cpus_count) if is_peer else f"{template} --cores {cpus_count}"
    with Server(name, template, not is_peer, cpu_list(server_cpus[:cpus_count])) as server:
        return measure([server], load, seconds, threads, cpu_list(load_cpus))["requests/s"]


def table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    """Measures the curve, and draws it if `--chart` names a file."""
    own_cpus_max = len(halves()[0])
    counts = cpu_counts(own_cpus_max)
    templates = {"slotcore": slotcore}
    for name, template in peers.items():
        # If `--peers` names only the variant with io-threads, the later directive of each point overrules its number.
        templates.setdefault(name.removesuffix(WITH_IO_THREADS) + WITH_IO_THREADS, template)
    # All points have the same load, which is enough for the largest one.
    loads = [
        Load(kind, pipeline, max(options.clients, per_cpu * counts[-1]), keys=options.keyspace)
        for kind, pipeline, per_cpu in LOADS
    ]
    allow_open_files(max(load.connections for load in loads) + FILES_PER_CPU * counts[-1] + OTHER_FILES)
    runs = list(itertools.product(loads, templates, counts))
    results: dict[tuple[Load, str, int], list[float]] = {run: [] for run in runs}
    for number in range(rounds_count(options, ROUNDS_COUNT)):
        for load, name, count in in_order(runs, number):
            value = throughput(name, templates[name], load, count, options.seconds)
            results[load, name, count].append(value)
            print(f"curve: round {number + 1}  {load}  {name}  CPUs {count}  requests/s {value:,.0f}", flush=True)

    lines: list[tuple[str, ...]] = [("load", "server", "CPUs", "requests/s", "to one CPU", "")]
    json_rows: list[dict[str, object]] = []
    for (load, name, count), values in results.items():
        gain = interval(ratios(values, results[load, name, 1])).text() if count > 1 else ""
        note = "shares its CPUs with the load" if count > own_cpus_max else ""
        lines.append((str(load), name, str(count), f"{statistics.median(values):,.0f}", gain, note))
        json_rows.append({"test": "curve", "parameter": str(load), "server": name, "cpus": count, "rounds": values})
    if options.chart:
        panels = {
            str(load): {name: [statistics.median(results[load, name, count]) for count in counts] for name in templates}
            for load in loads
        }
        pathlib.Path(options.chart).write_text(chart.draw(panels, counts, own_cpus_max))
    return lines, json_rows
