"""Looks for shapes of data that are large or slow: `tools/bench --only sweep-memory,sweep-times`."""

import argparse
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from benchmark import programs
from benchmark.memory import packing, resident
from benchmark.memory.sweep_shapes import SHAPES, Data, Shape
from benchmark.programs import SUBJECT
from benchmark.resp import request
from benchmark.rounds import Report, in_order, rounds_count
from benchmark.server import Server
from benchmark.speed import comparison

MB = 1_000_000
# A shape is measured again with more data if it is larger than on the better peer by more than this ratio and these
# bytes. A core takes about so much for the tables of its slots and for partly used pages, however much data it has.
SUSPECT_RATIO, FIXED_BYTES = 1.02, 1_000_000
SHORT_BYTES_MAX = 100
# Much of a measurement of memory is spent waiting for servers to start, settle and end.
SHAPES_AT_ONCE = 3
SETTLE_S = 0.25
TIMED_BYTES = 1 * MB
TIMED_OPERATIONS = 1000
TIMED_ROUNDS = 11
# The kernel adds up the CPU time of a thread when it goes to sleep.
FALL_ASLEEP_S = 0.0005


class Footprint(NamedTuple):
    shape: Shape
    data_mb: int
    # Resident bytes by server, and slotcore's to those of the better peer.
    sizes: dict[str, int]
    ratio: float


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument_group("--only sweep-memory").add_argument(
        "--sweep-mb",
        type=lambda text: [int(word) for word in text.split(",")],
        default=[8, 50],
        help="data of each shape. A further size is used only for shapes that seem too large (default 8,50)",
    )


def resident_growth(templates: dict[str, str], data: Data) -> dict[str, int]:
    """Sends the data to new servers. Returns the growth of their resident sizes, without the programs' files."""
    with comparison.running(templates) as servers:
        empty = {server: server.resident_bytes("RssAnon") for server in servers}
        resident.send(servers, data.requests())
        packing.settle(servers, SETTLE_S)
        return {server.name: server.resident_bytes("RssAnon") - empty[server] for server in servers}


def memory_table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    peers = programs.without_io_threads(peers)
    templates = {SUBJECT: f"{slotcore} --cores 1"} | peers

    def measure(shape: Shape) -> Footprint:
        for total_mb in options.sweep_mb:
            sizes = resident_growth(templates, Data(shape, total_mb * MB))
            best_bytes = min(sizes[peer] for peer in peers)
            if sizes[SUBJECT] <= best_bytes * SUSPECT_RATIO + FIXED_BYTES:
                break
        return Footprint(shape, total_mb, sizes, sizes[SUBJECT] / best_bytes)

    report: Report = ([("Resident MB", *templates, "To the better peer")], [])
    pool, found = ThreadPoolExecutor(SHAPES_AT_ONCE), []
    try:
        for one in pool.map(measure, comparison.chosen(SHAPES, options)):
            found.append(one)
            cells = resident.cells(size / MB for size in one.sizes.values())
            report[0].append((str(one.shape), *cells, f"{one.ratio:.2f}"))
            report[1].append({"test": "sweep-memory", "parameter": str(one.shape), "bytes": one.sizes})
            print(f"sweep-memory: {'  '.join(report[0][-1])}", flush=True)
    finally:
        pool.shutdown(cancel_futures=True)
    blank, last_mb = [""] * len(templates), options.sweep_mb[-1]
    if ratios := [one.ratio for one in found if one.data_mb == last_mb]:
        report[0].append((f"The largest of {len(ratios)} with {last_mb} MB", *blank, f"{max(ratios):.2f}"))
    if ratios := [one.ratio for one in found if one.shape.lengths[1] <= SHORT_BYTES_MAX]:
        title = f"Geometric mean of {len(ratios)} with up to {SHORT_BYTES_MAX} bytes"
        report[0].append((title, *blank, f"{statistics.geometric_mean(ratios):.2f}"))
    return report


def operation_cpu_ns(servers: list[Server], requests: bytes, rounds: int) -> dict[str, float]:
    """The CPU time of one operation on each server, as the median of its rounds."""
    times: dict[str, list[int]] = {server.name: [] for server in servers}
    for round_number in range(rounds):
        for server in in_order(servers, round_number):
            before_ns = server.process_cpu_ns()
            server.send_all([requests])
            time.sleep(FALL_ASLEEP_S)
            times[server.name].append(server.process_cpu_ns() - before_ns)
    return {name: statistics.median(rounds_ns) / TIMED_OPERATIONS for name, rounds_ns in times.items()}


def times_table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    """Compares with `--before` if that is given, and else with the better peer."""
    earlier = {name: f"{line} --cores 1" for name, line in programs.earlier_slotcore(options).items()}
    others = earlier or programs.without_io_threads(peers)
    title = "To before" if earlier else "To the better peer"
    report: Report = ([("CPU time, ns", SUBJECT, *others, title)], [])
    ratios = []
    with comparison.running({SUBJECT: f"{slotcore} --cores 1"} | others) as servers:
        for shape in comparison.chosen(SHAPES, options):
            data = Data(shape, TIMED_BYTES)
            resident.send(servers, [request("FLUSHALL", "SYNC")])
            resident.send(servers, data.requests())
            for operation, requests in data.operations(TIMED_OPERATIONS).items():
                times = operation_cpu_ns(servers, requests, rounds_count(options, TIMED_ROUNDS))
                ratios.append(times[SUBJECT] / min(times[name] for name in others))
                report[0].append((f"{shape}, {operation}", *resident.cells(times.values(), 0), f"{ratios[-1]:.2f}"))
                report[1].append({"test": "sweep-times", "parameter": report[0][-1][0], "cpu_ns": times})
                print(f"sweep-times: {'  '.join(report[0][-1])}", flush=True)
    report[0].append(("Geometric mean", *[""] * len(servers), f"{statistics.geometric_mean(ratios):.2f}"))
    return report
