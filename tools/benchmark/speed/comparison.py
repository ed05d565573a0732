"""What the measurements of workloads share, and memory per key."""

import argparse
import contextlib
import time
from collections.abc import Iterator, Sequence

from benchmark.load import Generator
from benchmark.memory import packing
from benchmark.pairs.turns import Figures
from benchmark.resp import request
from benchmark.rounds import Item
from benchmark.server import Failure, Server, wait_until
from benchmark.workload import Workload, data_requests

WARM_UP_S = 0.04


def chosen(workloads: Sequence[Item], options: argparse.Namespace) -> list[Item]:
    """Those whose names contain one of the words of `--command`, which are separated by `|`. `$` ends a name."""
    words = (options.command or "").lower().split("|")
    if found := [workload for workload in workloads if any(word in f"{workload}$".lower() for word in words)]:
        return found
    raise Failure(f"no load contains {options.command!r}")


def fill(server: Server, workload: Workload) -> None:
    """Replaces the server's keys by those of the workload."""
    server.send_all([request("FLUSHALL", "SYNC"), *data_requests(workload.data)])


def measure(server: Server, workload: Workload, seconds: float) -> Figures:
    """One server alone. To compare servers, use `pairs`."""
    with Generator([server], workload, WARM_UP_S + seconds) as generator:
        time.sleep(WARM_UP_S)
        wait_until(lambda: generator.sample().replies >= workload.connections, f"{generator.title}: no replies")
        first, before_ns = generator.sample(), server.cpu_ns()
        time.sleep(seconds)
        wait_until(lambda: generator.sample().replies > first.replies, f"{generator.title}: no more replies")
        last, after_ns = generator.sample(), server.cpu_ns()
    count = last.replies - first.replies
    return Figures(count / (last.at_s - first.at_s), (after_ns - before_ns) / count)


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
