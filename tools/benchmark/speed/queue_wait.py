"""The longest wait of a queue's writer during a snapshot. It is a row of `tools/bench --only overview`.

The queue is one list. As in `snapshot_latency`, the server has one CPU, and the client another.
"""

import argparse
import contextlib
import functools
import time
from collections.abc import Iterator, Mapping

from benchmark.pairs.generated import ONE_CPU
from benchmark.pairs.intervals import Rounds
from benchmark.pairs.turns import Schedule
from benchmark.resp import Connection, request
from benchmark.server import Server
from benchmark.speed.snapshot_latency import LOOK_S, is_idle, on_last_cpu

JOB = b"j" * 200
JOBS_PER_PUSH = 1000


@contextlib.contextmanager
def with_queue(name: str, template: str, jobs_count: int) -> Iterator[Server]:
    with Server(name, template, pin=ONE_CPU.server) as server:
        for _ in range(0, jobs_count, JOBS_PER_PUSH):
            server.call("RPUSH", "queue", *[JOB] * JOBS_PER_PUSH)
        yield server


def turn(server: Server) -> float:
    """Pushes and pops jobs from the request for a snapshot until its end. Returns the longest wait in milliseconds."""
    writer, saver = Connection(server.port), Connection(server.port)
    longest_s = 0.0
    with on_last_cpu(), writer.socket, saver.socket:
        saver.socket.sendall(request("BGSAVE"))
        while True:
            look_at_s = time.perf_counter() + LOOK_S
            while (begun_s := time.perf_counter()) < look_at_s:
                writer.replies(("RPUSH", "queue", JOB), ("LPOP", "queue"))
                longest_s = max(longest_s, time.perf_counter() - begun_s)
            if is_idle(server):
                break
        if (reply := saver.raw_reply()).startswith(b"-"):
            raise ValueError(f"{server.name} refuses BGSAVE: {reply!r}")
    return longest_s * 1000


def compare(schedule: Schedule, templates: Mapping[str, str], options: argparse.Namespace) -> Rounds:
    """The rounds, with one turn for each side. The queue has as many jobs as `--save-keys` says."""
    with schedule.started(templates, functools.partial(with_queue, jobs_count=options.save_keys)) as servers:
        return [schedule.take_turns(servers, turn, 1) for _ in schedule.rounds()]
