"""The sides of a comparison, the order of their turns, and the figures that these give. It knows no load."""

import argparse
import concurrent.futures
import contextlib
import dataclasses
import random
import time
from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple, TypeVar

from benchmark import programs
from benchmark.rounds import rounds_count
from benchmark.signals import signals_held

Side = TypeVar("Side")
Result = TypeVar("Result")


class Figures(NamedTuple):
    """What one turn has measured."""

    requests_per_s: float
    # Per request, of all threads.
    cpu_ns: float
    # Only redis-benchmark reports it.
    longest_ms: float | None = None


# The figures of each pass, by side.
Round = dict[str, list[Figures]]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="of the order of the turns")


@dataclasses.dataclass(frozen=True)
class Sides:
    """Command lines by name."""

    # This slotcore, and that of `--before`.
    builds: dict[str, str]
    peers: dict[str, str]
    # Those of `--server`.
    others: dict[str, str]

    @classmethod
    def of(cls, options: argparse.Namespace, slotcore: str, peers: dict[str, str], settings: str = "") -> "Sides":
        """`settings` are for the builds of slotcore alone."""
        builds = {programs.SUBJECT: slotcore, **programs.earlier_slotcore(options)}
        builds = {name: f"{template} {settings}" for name, template in builds.items()}
        return cls(builds, peers, programs.other_servers(options, peers))

    def templates(self) -> dict[str, str]:
        return self.builds | self.peers | self.others

    def rivals(self) -> list[str]:
        """The sides that are compared with slotcore one by one."""
        return [name for name in self.builds | self.others if name != programs.SUBJECT]


class Schedule:
    """The rounds of one table, and all its random orders."""

    def __init__(self, name: str, options: argparse.Namespace, default_rounds_count: int) -> None:
        self.name = name
        self.seed: int = options.seed
        self.rounds_count = rounds_count(options, default_rounds_count)
        self.random = random.Random(self.seed)

    def rounds(self) -> Iterator[int]:
        """Counts the rounds, and prints the progress."""
        print(f"{self.name}: --rounds {self.rounds_count} --seed {self.seed}", flush=True)
        start_s = time.monotonic()
        for number in range(1, self.rounds_count + 1):
            yield number
            print(f"{self.name}: round {number} has ended after {time.monotonic() - start_s:.0f} s", flush=True)

    def shuffled(self, sides: Mapping[str, Side]) -> dict[str, Side]:
        return {name: sides[name] for name in self.random.sample(list(sides), len(sides))}

    @contextlib.contextmanager
    def started(
        self, templates: Mapping[str, str], start: Callable[[str, str], contextlib.AbstractContextManager[Side]]
    ) -> Iterator[dict[str, Side]]:
        """New processes, from `start(name, template)`. All sides start at once, because a cluster waits for seconds."""
        with contextlib.ExitStack() as stack:

            def enter(name: str, template: str) -> Side:
                return stack.enter_context(start(name, template))

            # A signal interrupts only this thread. The others would start more servers after the cleanup.
            with signals_held(), concurrent.futures.ThreadPoolExecutor(len(templates)) as pool:
                starts = {name: pool.submit(enter, name, line) for name, line in self.shuffled(templates).items()}
            yield {name: starts[name].result() for name in templates}

    def take_turns(
        self, sides: Mapping[str, Side], turn: Callable[[Side], Result], passes_count: int
    ) -> dict[str, list[Result]]:
        figures: dict[str, list[Result]] = {name: [] for name in sides}
        for _ in range(passes_count):
            for name, side in self.shuffled(sides).items():
                figures[name].append(turn(side))
        return figures
