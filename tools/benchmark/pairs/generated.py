"""Rounds whose load comes from load.rs. Each side has its own generator, which stays connected between its turns."""

import contextlib
import dataclasses
import functools
import time
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from benchmark.load import Generator, warm_up_seconds
from benchmark.pairs.turns import Figures, Round, Schedule
from benchmark.programs import CPUS
from benchmark.server import Server, cpu_list
from benchmark.speed import comparison, shards
from benchmark.workload import Workload

# So short that both turns of a pair mostly meet the same state of the machine.
SHORT_TURN_S = 0.04
# After a turn, a server gets this long to fall asleep. The CPU time of a thread that still runs is out of date.
REST_S = 0.002
# A rewrite takes many short turns, and would run in those of the other sides.
NO_REWRITES = "--auto-aof-rewrite-percentage 0"


class Pace(NamedTuple):
    turn_s: float
    passes_count: int
    # None: as long as each server needs to spread over its cores.
    warm_up_s: float | None

    @classmethod
    def short(cls, seconds: float) -> "Pace":
        """For one core. Each side is measured for about `seconds` in a round."""
        return cls(SHORT_TURN_S, max(1, round(seconds / SHORT_TURN_S)), warm_up_s=seconds / 4)

    @classmethod
    def long(cls, seconds: float) -> "Pace":
        """For default settings. A node needs a steady load to keep its cores active."""
        return cls(seconds / 2, passes_count=2, warm_up_s=None)


class Pins(NamedTuple):
    """CPUs as `taskset -c` takes them, or None for all."""

    server: str | None = None
    replica: str | None = None
    generator: str | None = None


# The server has one CPU for itself. With two CPUs, the replica shares the other with the generator.
ONE_CPU = Pins(cpu_list(CPUS[:1]), cpu_list(CPUS[:2][-1:]), cpu_list(CPUS[-1:]))


@dataclasses.dataclass(frozen=True)
class Group:
    """Loads that follow each other on the same processes."""

    workloads: Sequence[Workload]
    pins: Pins = Pins()
    # A cluster of one node.
    is_cluster: bool = False
    # A cluster node with append-only files and a replica.
    is_shard: bool = False
    settings: str = ""

    @contextlib.contextmanager
    def start(self, name: str, template: str) -> Iterator[Server]:
        template = f"{template} {self.settings}"
        if self.is_shard:
            with shards.running(name, template, self.pins.server, self.pins.replica) as shard:
                yield shard.primary
        else:
            with Server(name, template, self.is_cluster, pin=self.pins.server) as server:
                yield server


class Loaded:
    """One server and its generator."""

    def __init__(self, server: Server, generator: Generator, is_shard: bool) -> None:
        self.server, self.generator, self.is_shard = server, generator, is_shard
        self.cpu_ns = server.process_cpu_ns()

    def turn(self, seconds: float) -> Figures:
        """The CPU time counts from the end of the turn before, so that work which a server puts off counts too."""
        replies, took_s = self.generator.turn(seconds)
        self.settle()
        earlier_ns, self.cpu_ns = self.cpu_ns, self.server.process_cpu_ns()
        return Figures(replies / took_s, (self.cpu_ns - earlier_ns) / replies)

    def settle(self) -> None:
        """Waits for the work that would slow the next side."""
        if self.is_shard:
            shards.settle(self.server)
        time.sleep(REST_S)


def measure_round(
    schedule: Schedule,
    servers: Mapping[str, Server],
    workload: Workload,
    pace: Pace,
    pin: str | None = None,
    is_shard: bool = False,
) -> Round:
    """Warms up servers that have their data, and gives them their turns. `pin` is for the generators."""
    warm_ups_s = {name: pace.warm_up_s or warm_up_seconds(server) for name, server in servers.items()}
    # A shard may wait after each turn.
    planned_s = 10 * (sum(warm_ups_s.values()) + len(servers) * pace.passes_count * pace.turn_s)
    with contextlib.ExitStack() as stack:
        sides = {}
        for name, server in servers.items():
            generator = stack.enter_context(Generator([server], workload, planned_s, pin=pin, takes_turns=True))
            sides[name] = Loaded(server, generator, is_shard)
        for name, side in schedule.shuffled(sides).items():
            side.turn(warm_ups_s[name])
        return schedule.take_turns(sides, functools.partial(Loaded.turn, seconds=pace.turn_s), pace.passes_count)


def compare(
    schedule: Schedule, templates: Mapping[str, str], groups: Sequence[Group], pace: Pace
) -> dict[str, list[Round]]:
    """The rounds of each load, by its name. A round has all loads, so a bad minute spoils only one round of each."""
    results: dict[str, list[Round]] = {load.name: [] for group in groups for load in group.workloads}
    for _ in schedule.rounds():
        for group in (group for group in groups if group.workloads):
            with schedule.started(templates, group.start) as servers:
                for load in group.workloads:
                    for server in schedule.shuffled(servers).values():
                        comparison.fill(server, load)
                    figures = measure_round(schedule, servers, load, pace, group.pins.generator, group.is_shard)
                    results[load.name].append(figures)
    return results
