"""A cluster node with append-only files and a replica, beside the peers: `tools/bench --only shards`."""

import argparse
import contextlib
import statistics
from collections.abc import Iterator
from typing import NamedTuple

from benchmark.load import SPREAD_S
from benchmark.programs import BASELINE, earlier_slotcore
from benchmark.rounds import Report, in_order
from benchmark.server import Server, replica_of, wait_until
from benchmark.speed import comparison
from benchmark.speed.comparison import SUBJECT, Figures
from benchmark.workload import Workload
from benchmark.workloads import SHARD_MIXES


class Shard(NamedTuple):
    primary: Server
    replica: Server

    def measure(self, workload: Workload, seconds: float) -> Figures:
        """The figures of the primary. Returns when the replica has caught up, so that it slows no other server."""
        figures = comparison.measure(self.primary, workload, seconds)
        end = offset(self.primary)
        wait_until(lambda: offset(self.replica) >= end, f"the {self.replica.name} does not catch up")
        return figures


def offset(server: Server) -> int:
    return int(server.info_section("replication")["master_repl_offset"])


@contextlib.contextmanager
def running(name: str, template: str) -> Iterator[Shard]:
    """Starts a cluster of one primary and its replica, both with append-only files."""
    template = f"{template} --appendonly yes"
    with Server(name, template, cluster=True) as primary, replica_of(primary, template) as replica:
        yield Shard(primary, replica)


def compare(templates: dict[str, str], workload: Workload, options: argparse.Namespace) -> dict[str, list[Figures]]:
    """The figures of each round, by server. The servers are new, because a node remembers which layouts have paid."""
    results: dict[str, list[Figures]] = {name: [] for name in templates}
    with contextlib.ExitStack() as stack:
        shards = [stack.enter_context(running(name, template)) for name, template in templates.items()]
        for shard in shards:
            comparison.fill(shard.primary, workload)
        shards[0].measure(workload, SPREAD_S)
        for number in range(options.rounds):
            for shard in in_order(shards, number):
                results[shard.primary.name].append(shard.measure(workload, options.seconds))
    return results


def table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    """Thousands of requests a second. Then the ratios to Redis of these, and of the primary's CPU time per request."""
    templates = {SUBJECT: slotcore, **earlier_slotcore(options), **peers}
    lines = [("Load", *templates, f"Requests, to {BASELINE}", f"CPU time, to {BASELINE}")]
    rows: list[dict[str, object]] = []
    for workload in comparison.chosen(SHARD_MIXES, options):
        results = compare(templates, workload, options)
        rates = {name: statistics.median(one.requests_per_s for one in figures) for name, figures in results.items()}
        times = {name: statistics.median(one.cpu_ns for one in figures) for name, figures in results.items()}
        cells = [f"{medians[SUBJECT] / medians[BASELINE]:.2f}" for medians in (rates, times)]
        lines.append((workload.name, *(f"{rate / 1000:,.0f}" for rate in rates.values()), *cells))
        rows.append({"test": "shards", "parameter": workload.name, "requests_per_s": rates, "rounds": results})
        print("shards:", "  ".join(lines[-1]), flush=True)
    return lines, rows
