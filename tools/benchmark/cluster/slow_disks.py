"""Failovers on slow disks, beside the peers: `tools/bench --only slow-disks`.

Each figure is the time from `kill -9` of a primary, or from CLUSTER FAILOVER, to the first write that its replica
takes. It comes from a new cluster of six nodes with append-only files. A preloaded library delays their fsyncs, so
slotcore runs with epoll. The nodes mostly wait, so all servers are measured at the same time.
"""

import argparse
import concurrent.futures
import contextlib
import itertools
import math
import pathlib
import shlex
import statistics
import time

from benchmark import load, programs
from benchmark.cluster.six_nodes import Cluster
from benchmark.programs import SUBJECT
from benchmark.rounds import Report

FSYNCS_MS = (1, 200, 1000, 2000)
CRASH, PLANNED = "Crash", "Planned"
TIMEOUT_MS = 5000
LIMIT_S = 60
# The first primary has its slot.
KEY = "{06S}"


def failover_s(name: str, template: str, kind: str, fsync_ms: int) -> float:
    """Infinite if the replica takes no write within LIMIT_S."""
    with contextlib.ExitStack() as stack:
        nodes = Cluster(name, f"{template} --cluster-node-timeout {TIMEOUT_MS}", stack).nodes
        primary = nodes[0]
        replica = next(one for one in nodes if one.info_section("replication").get("master_port") == str(primary.port))
        # All nodes hear of all roles, and store them.
        time.sleep(TIMEOUT_MS / 1000)
        for node in nodes:
            pathlib.Path(node.dir, "fsync-ms").write_text(str(fsync_ms))
            stack.callback(node.process.kill)
        with primary.connect() as connection:
            connection.call("SET", KEY, "old")
            connection.call("WAIT", 1, 0)
        with replica.connect(LIMIT_S) as connection:
            begun = time.monotonic()
            if kind == CRASH:
                primary.process.kill()
            else:
                connection.call("CLUSTER", "FAILOVER")
            while (passed_s := time.monotonic() - begun) < LIMIT_S:
                if connection.ask("SET", KEY, "new").startswith(b"+OK"):
                    return time.monotonic() - begun
                time.sleep(min(0.02, 0.001 + passed_s / 100))
    return math.inf


def table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    """Medians, in seconds."""
    library = load.compiled(pathlib.Path(__file__).with_name("slow_fsync.rs"), "--crate-type", "cdylib")
    own = {SUBJECT: slotcore, **programs.earlier_slotcore(options)}
    plain = {name: f"{words} --io-backend epoll" for name, words in own.items()} | programs.without_io_threads(peers)
    templates = {name: f"env LD_PRELOAD={shlex.quote(str(library))} {words}" for name, words in plain.items()}
    lines = [("Failover", "fsync, ms", *templates)]
    rows: list[dict[str, object]] = []
    with concurrent.futures.ThreadPoolExecutor(len(templates)) as pool:
        for kind, fsync_ms in itertools.product((CRASH, PLANNED), FSYNCS_MS):
            rounds = [
                {name: pool.submit(failover_s, name, words, kind, fsync_ms) for name, words in templates.items()}
                for _ in range(options.rounds)
            ]
            times = {name: [tasks[name].result() for tasks in rounds] for name in templates}
            medians = map(statistics.median, times.values())
            lines.append((kind, str(fsync_ms), *("none" if math.isinf(one) else f"{one:.2f}" for one in medians)))
            times_s = {name: [None if math.isinf(one) else one for one in found] for name, found in times.items()}
            rows.append({"test": "slow-disks", "kind": kind, "parameter": fsync_ms, "times_s": times_s})
            print("slow-disks:", "  ".join(lines[-1]), flush=True)
    return lines, rows
