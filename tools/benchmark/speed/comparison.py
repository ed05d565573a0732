"""CPU time and throughput of the loads in workloads.py, beside the peers: `tools/bench --only commands,mixes`.

All servers keep running, and get a load one after the other. So the two sides of a ratio are less than a second apart.
"""

import argparse
import contextlib
import statistics
import time
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from benchmark.load import SPREAD_S, Generator
from benchmark.memory import packing
from benchmark.programs import WITH_IO_THREADS, earlier_slotcore
from benchmark.resp import request
from benchmark.rounds import Item, Report, in_order
from benchmark.server import Failure, Server, wait_until
from benchmark.workload import Workload, data_requests
from benchmark.workloads import COMMANDS, MIXES

SUBJECT = "slotcore"
WARM_UP_S = 0.04
# A load of single commands is measured for this part of `--seconds`.
COMMANDS_SHARE = 0.25


class Figures(NamedTuple):
    requests_per_s: float
    # Per request, of all threads.
    cpu_ns: float


def chosen(workloads: Sequence[Item], options: argparse.Namespace) -> list[Item]:
    """Those whose names contain one of the words of `--command`, which are separated by `|`. `$` ends a name."""
    words = (options.command or "").lower().split("|")
    if found := [workload for workload in workloads if any(word in f"{workload}$".lower() for word in words)]:
        return found
    raise Failure(f"no load contains {options.command!r}")


def fill(server: Server, workload: Workload) -> None:
    """Replaces the server's keys by those of the workload."""
    server.send_all([request("FLUSHALL", "SYNC"), *data_requests(workload.data)])


def measure(
    server: Server, workload: Workload, seconds: float, warm_up_s: float = WARM_UP_S, pin: str | None = None
) -> Figures:
    with Generator([server], workload, warm_up_s + seconds, pin=pin) as generator:
        time.sleep(warm_up_s)
        wait_until(lambda: generator.sample().replies >= workload.connections, f"{generator.title}: no replies")
        first, before_ns = generator.sample(), server.cpu_ns()
        time.sleep(seconds)
        wait_until(lambda: generator.sample().replies > first.replies, f"{generator.title}: no more replies")
        last, after_ns = generator.sample(), server.cpu_ns()
    count = last.replies - first.replies
    return Figures(count / (last.at_s - first.at_s), (after_ns - before_ns) / count)


def compare(
    servers: Sequence[Server], workload: Workload, rounds: int, seconds: float, warm_up_s: float = WARM_UP_S
) -> dict[str, list[Figures]]:
    """The figures of each round, by server."""
    results: dict[str, list[Figures]] = {server.name: [] for server in servers}
    for server in servers:
        fill(server, workload)
    for number in range(rounds):
        for server in in_order(servers, number):
            results[server.name].append(measure(server, workload, seconds, warm_up_s))
    return results


@contextlib.contextmanager
def running(templates: dict[str, str]) -> Iterator[list[Server]]:
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(Server(name, template)) for name, template in templates.items()]


def memory(server: Server, count: int) -> dict[str, float]:
    """Growth of used_memory and of resident memory, in bytes per key."""
    used, resident = server.info("used_memory"), server.resident_bytes()
    server.load(count)
    packing.settle([server], quiet_s=0.3)
    return {
        "used": (server.info("used_memory") - used) / count,
        "resident": (server.resident_bytes() - resident) / count,
    }


def memory_table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    """Resident bytes of a key of 16 bytes with a value of 16."""
    sizes = {}
    for name, template in {SUBJECT: slotcore, **peers}.items():
        if not name.endswith(WITH_IO_THREADS):
            with Server(name, template) as server:
                sizes[name] = memory(server, options.memory_keys)["resident"]
    return [tuple(sizes), tuple(f"{size:.1f}" for size in sizes.values())], [{"test": "key", "bytes": sizes}]


def commands_table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    """CPU time per request of one core, and its ratio to that of the better peer."""
    peers = {name: template for name, template in peers.items() if not name.endswith(WITH_IO_THREADS)}
    own = {name: f"{line} --cores 1" for name, line in {SUBJECT: slotcore, **earlier_slotcore(options)}.items()}
    lines = [("Load", *(f"{name}, µs" for name in own | peers), "To the better peer")]
    rows: list[dict[str, object]] = []
    all_ratios = []
    with running(own | peers) as servers:
        for workload in chosen(COMMANDS, options):
            results = compare(servers, workload, options.rounds, options.seconds * COMMANDS_SHARE)
            times_ns = {name: [one.cpu_ns for one in figures] for name, figures in results.items()}
            ratio = statistics.median(times_ns[SUBJECT]) / min(statistics.median(times_ns[name]) for name in peers)
            all_ratios.append(ratio)
            cells = [f"{statistics.median(times) / 1000:.2f}" for times in times_ns.values()]
            lines.append((workload.name, *cells, f"{ratio:.2f}"))
            rows.append({"test": "commands", "parameter": workload.name, "ratio": ratio, "cpu_ns": times_ns})
            print("commands:", "  ".join(lines[-1]), flush=True)
    lines.append(("Geometric mean", *[""] * len(own | peers), f"{statistics.geometric_mean(all_ratios):.2f}"))
    return lines, rows


def mixes_table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    """Thousands of requests a second, with default settings."""
    templates = {SUBJECT: slotcore, **earlier_slotcore(options), **peers}
    lines = [("Load", *templates)]
    rows: list[dict[str, object]] = []
    for workload in chosen(MIXES, options):
        # New servers, because a node remembers which layouts have paid.
        with running(templates) as servers:
            fill(servers[0], workload)
            measure(servers[0], workload, SPREAD_S)
            results = compare(servers, workload, options.rounds, options.seconds)
        rates = {name: statistics.median(one.requests_per_s for one in figures) for name, figures in results.items()}
        lines.append((workload.name, *(f"{rate / 1000:,.0f}" for rate in rates.values())))
        rows.append({"test": "mixes", "parameter": workload.name, "requests_per_s": rates, "rounds": results})
        print("mixes:", "  ".join(lines[-1]), flush=True)
    return lines, rows
