"""A load that steps from idle to saturation and back: `tools/bench --only steps`.

The node has default settings, but it is a cluster of one node, with append-only files and a replica. The load is a
script that counts to 8,000 and sets a key: it fills a core, and leaves the replica and the generator little to do.
A probe sends one GET at a time all along. The files stay too small for a rewrite because of their size.
"""

import argparse
import dataclasses
import itertools
import pathlib
import time
from collections.abc import Iterator

from benchmark.load import Generator, Load, workload_of
from benchmark.rounds import Report
from benchmark.server import Failure, Server, replica_of

SETTINGS = "--appendonly yes --auto-aof-rewrite-min-size 100gb"
PROBE = Load("GET", connections=1, keys=1000)
PROBE_PAUSE_US = 1000
POLL_S = 0.05
# The first seconds of a load are the step. The load counts as steady after them.
STEP_S = 3
# The steady load of all cycles but the last.
SHORT_STEADY_S = 3
IDLE_S, GATHER_LIMIT_S = 2, 120
# A core works if it runs this part of the commands between two polls, and they are too many to be the probe's.
WORKING_SHARE, WORKING_COMMANDS_MIN = 0.1, 100


@dataclasses.dataclass(frozen=True)
class Poll:
    """One answer to INFO cores."""

    at_s: float
    active_cores: int
    commands_by_core: list[int]

    @staticmethod
    def of(node: Server) -> "Poll":
        fields = node.info_section("cores")
        lines = [line for name, line in fields.items() if name.removeprefix("core").isdigit()]
        commands = [int(dict(pair.split("=") for pair in line.split(","))["commands"]) for line in lines]
        if len(commands) < 2:
            raise Failure("--only steps needs a slotcore with two cores or more")
        # An older slotcore has no such field, and all its cores are active.
        return Poll(time.monotonic(), int(fields.get("active_cores", len(commands))), commands)

    def second_core_works(self, earlier: "Poll") -> bool:
        ran = sorted(now - then for now, then in zip(self.commands_by_core, earlier.commands_by_core, strict=True))
        return ran[-2] >= max(WORKING_COMMANDS_MIN, WORKING_SHARE * ran[-1])


def add_arguments(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("--only steps")
    group.add_argument("--cycles", type=int, default=4, help="from idle to saturation and back (default 4)")
    group.add_argument("--steady-seconds", type=float, default=120, help="the load of the last cycle (default 120)")


def polls(node: Server, seconds: float) -> Iterator[Poll]:
    end = time.monotonic() + seconds
    while True:
        yield Poll.of(node)
        if time.monotonic() >= end:
            return
        time.sleep(POLL_S)


def files_count(node: Server) -> int:
    return len(list(pathlib.Path(node.dir).glob("appendonlydir/*.incr.aof")))


def cycle(
    node: Server, replica: Server, probe: Generator, steady_s: float, options: argparse.Namespace
) -> dict[str, float | None]:
    """Idle, step, steady load, and idle until as few cores are active as before. None: it did not happen."""
    probe.sample()
    time.sleep(IDLE_S)
    idle_ms, idle = probe.sample().longest_ms, Poll.of(node)
    load = Load("writing script", connections=options.clients, keys=options.keyspace)
    with Generator([node], workload_of(load), STEP_S + steady_s, options.load_threads) as generator:
        step = list(polls(node, STEP_S))
        step_ms, first = probe.sample().longest_ms, generator.sample()
        steady = list(polls(node, steady_s))
        steady_ms, last = probe.sample().longest_ms, generator.sample()
    gathered = next((poll for poll in polls(node, GATHER_LIMIT_S) if poll.active_cores <= idle.active_cores), None)
    gather_ms = probe.sample().longest_ms
    spread = next((poll for poll in step + steady if poll.active_cores > idle.active_cores), None)
    working = next(
        (now for then, now in itertools.pairwise([idle, *step, *steady]) if now.second_core_works(then)), None
    )
    return {
        "idle: active cores": idle.active_cores,
        "idle: longest reply, ms": idle_ms,
        "step: until more cores are active, s": spread.at_s - idle.at_s if spread else None,
        "step: until a second core runs commands, s": working.at_s - idle.at_s if working else None,
        "step: longest reply, ms": step_ms,
        "steady: length, s": steady_s,
        "steady: requests/s": round((last.replies - first.replies) / (last.at_s - first.at_s)),
        "steady: active cores at the end": steady[-1].active_cores,
        "steady: changes of active cores": sum(a.active_cores != b.active_cores for a, b in itertools.pairwise(steady)),
        "steady: longest reply, ms": steady_ms,
        "back: until the cores have gathered, s": gathered.at_s - last.at_s if gathered else None,
        "back: longest reply, ms": gather_ms,
        "back: append-only files of the primary": files_count(node),
        "back: append-only files of the replica": files_count(replica),
    }


def cell(value: float | None) -> str:
    return "never" if value is None else f"{value:,}" if isinstance(value, int) else f"{value:,.2f}"


def table(options: argparse.Namespace, slotcore: str) -> Report:
    template = f"{slotcore} {SETTINGS}"
    lengths_s = [*[min(SHORT_STEADY_S, options.steady_seconds)] * (options.cycles - 1), options.steady_seconds]
    planned_s = sum(IDLE_S + STEP_S + steady_s + GATHER_LIMIT_S for steady_s in lengths_s)
    cycles = []
    with Server("slotcore", template, cluster=True) as node, replica_of(node, template) as replica:
        PROBE.fill([node])
        print(f"steps: append-only files at the start: {files_count(node)}, replica {files_count(replica)}", flush=True)
        with Generator([node], workload_of(PROBE), planned_s, pause_us=PROBE_PAUSE_US) as probe:
            for number, steady_s in enumerate(lengths_s, 1):
                cycles.append(cycle(node, replica, probe, float(steady_s), options))
                print(f"steps: cycle {number} of {len(lengths_s)} measured", flush=True)
    lines = [("", *(f"cycle {number + 1}" for number in range(len(cycles))))]
    lines += [(what, *(cell(figures[what]) for figures in cycles)) for what in cycles[0]]
    return lines, [{"test": "steps", "parameter": number, **figures} for number, figures in enumerate(cycles, 1)]
