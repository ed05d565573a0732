"""Latency during snapshots of a cluster node with append-only files and a replica: `--only snapshot-latency`."""

import contextlib
import statistics
import threading
from collections.abc import Iterator

from benchmark.rounds import Report
from benchmark.run import Figures, Run
from benchmark.server import Server, wait_until
from benchmark.speed import latency, shards

SECONDS = 3
LOOK_S = 0.05
PERCENTILES = ("p50", "p99", "p99.9")


def is_idle(server: Server) -> bool:
    """Whether the server writes no snapshot and rewrites no file."""
    state = server.info_section("persistence")
    return state["rdb_bgsave_in_progress"] == state["aof_rewrite_in_progress"] == "0"


@contextlib.contextmanager
def saving(server: Server) -> Iterator[None]:
    """Lets one snapshot follow the other."""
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


def measure(run: Run, name: str, template: str) -> dict[str, list[Figures]]:
    """The figures of each round, without snapshots and with them."""
    options = run.options
    results: dict[str, list[Figures]] = {"no": [], "yes": []}
    with shards.running(name, template) as shard:
        shard.primary.load(options.save_keys)
        end = shards.offset(shard.primary)
        wait_until(lambda: shards.offset(shard.replica) >= end, "the replica does not catch up")
        for _ in range(run.rounds):
            wait_until(lambda: all(map(is_idle, shard)), "a snapshot does not end")
            results["no"].append(latency.paced(shard.primary, options.rate, SECONDS, options))
            with saving(shard.primary):
                results["yes"].append(latency.paced(shard.primary, options.rate, SECONDS, options))
    return results


def table(run: Run) -> Report:
    """Medians over the rounds, in milliseconds."""
    lines: list[tuple[str, ...]] = [("Server", "Snapshot", *(f"{name}, ms" for name in PERCENTILES))]
    rows: list[dict[str, object]] = []
    for name, template in {"slotcore": run.slotcore, **run.peers}.items():
        for snapshot, rounds in measure(run, name, template).items():
            medians = (statistics.median(figures[what] for figures in rounds) for what in PERCENTILES)
            lines.append((name, snapshot, *(f"{median:.2f}" for median in medians)))
            rows.append({"test": "snapshot-latency", "parameter": snapshot, "server": name, "rounds": rounds})
    return lines, rows
