"""Runs cells on one program, with and without a container, and says what has happened."""

import contextlib
import dataclasses
import os
import random
import statistics
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from benchmark.resp import Refused
from benchmark.server import Failure

from lib.matrix.cells import Cell
from lib.matrix.sides import Program, Side
from lib.sweep.nodes import interrupted
from lib.sweep.trial import Result, has_ended

WARM_UP_ROUNDS_COUNT = 1
# Of each side in a round. It is even, so that each side goes first as often as the other.
TURNS_COUNT = 16


@dataclasses.dataclass
class Figures:
    """Of one side."""

    # For each node, the CPU time per request in each round.
    cpu_us: dict[str, list[float]]
    page_faults_count: int = 0
    used_percent: float = 0
    guards: list[str] = dataclasses.field(default_factory=list)


@dataclasses.dataclass
class Outcome:
    result: Result
    detail: str = ""
    # With the container, then without. Empty if the load has not come to its end.
    figures: list[Figures] = dataclasses.field(default_factory=list)

    def ratios(self) -> dict[str, float]:
        """For each node, the median of the rounds. Both sides of a round meet the same noise of the machine."""
        if not self.figures:
            return {}
        inside, outside = (figures.cpu_us for figures in self.figures)
        return {
            name: statistics.median(one / other for one, other in zip(inside[name], outside[name], strict=True))
            for name in inside
        }


class Trial:
    """Keeps its nodes from one cell to the next, since filling them takes longer than measuring.

    So those cells may differ only in maxmemory, and their data must not shrink. A peer runs only in the container.
    """

    def __init__(self, program: Program, rounds_count: int) -> None:
        self.program = program
        self.rounds_count = rounds_count
        self.cleanup = contextlib.ExitStack()
        self.sides: list[Side] = []

    def close(self) -> None:
        """Ends the nodes. The next cell starts new ones."""
        self.sides = []
        self.cleanup.close()

    def run(self, cell: Cell) -> Outcome:
        try:
            self.prepare(cell)
            with self.apart_from_clients():
                figures = self.measure(cell)
        except (Failure, Refused, OSError) as error:
            outcome = self.diagnose(error)
            self.close()
            return outcome
        refusal = next((side.refusal for side in self.sides if side.refusal), "")
        return Outcome(Result.REFUSED if refusal else Result.SERVED, refusal, figures)

    def prepare(self, cell: Cell) -> None:
        if not self.sides:
            for is_contained in (True,) if self.program.is_peer else (True, False):
                self.sides.append(Side(self.cleanup, self.program, cell, is_contained))
        for side in self.sides:
            side.begin(cell)
        with ThreadPoolExecutor(len(self.sides)) as pool:
            try:
                list(pool.map(lambda side: side.fill(cell), self.sides))
            except SystemExit:
                # After a signal, the threads end early.
                interrupted.set()
                raise
        # Both sides get the same keys, also if one of them has begun to evict earlier.
        batches_count = max(side.batches_count for side in self.sides)
        for side in self.sides:
            while side.batches_count < batches_count:
                side.add_batch(cell)

    @contextlib.contextmanager
    def apart_from_clients(self) -> Iterator[None]:
        """Gives the clients one CPU, and the nodes the others. A node's costs depend on whether it shares their CPU."""
        cpus = sorted(os.sched_getaffinity(0))
        try:
            os.sched_setaffinity(0, cpus[:1])
            for side in self.sides:
                side.run_on(cpus[1:] or cpus)
            yield
        finally:
            os.sched_setaffinity(0, cpus)
            for side in self.sides:
                side.run_on(cpus)

    def measure(self, cell: Cell) -> list[Figures]:
        chance = random.Random(str(cell))
        for _ in range(WARM_UP_ROUNDS_COUNT):
            self.play_round(cell, chance)
        all_figures = [Figures({node.name: [] for node in side.nodes}) for side in self.sides]
        faults_counts = [side.page_faults_count() for side in self.sides]
        requests_count = TURNS_COUNT * cell.turn_requests_count
        for _ in range(self.rounds_count):
            # A node's time counts during the other side's turns too, when it may defragment or write files.
            before_ns = [side.cpu_ns() for side in self.sides]
            self.play_round(cell, chance)
            for side, figures, begun_ns in zip(self.sides, all_figures, before_ns, strict=True):
                for rounds_us, first_ns, last_ns in zip(figures.cpu_us.values(), begun_ns, side.cpu_ns(), strict=True):
                    rounds_us.append((last_ns - first_ns) / requests_count / 1000)
        for side, figures, faults_count in zip(self.sides, all_figures, faults_counts, strict=True):
            figures.page_faults_count = side.page_faults_count() - faults_count
            figures.used_percent = side.used_percent(cell)
            figures.guards = side.acted_guards()
        return all_figures

    def play_round(self, cell: Cell, chance: random.Random) -> None:
        """The sides take turns, and get the same requests."""
        for number in range(TURNS_COUNT):
            turn = cell.turn(self.sides[0].batches_count, chance)
            for side in reversed(self.sides) if number % 2 else self.sides:
                side.play(turn)

    def diagnose(self, error: Exception) -> Outcome:
        ended = [node for side in self.sides for node in side.nodes if has_ended(node)]
        if killed := [name for side in self.sides for name in side.killed_names()]:
            return Outcome(Result.KILLED, f"the kernel has killed the {' and the '.join(killed)}")
        if ended:
            node = ended[0]
            return Outcome(Result.BROKEN, f"the {node.name} has ended ({node.process.returncode}): {node.log()[-300:]}")
        if isinstance(error, Refused | ConnectionError):
            return Outcome(Result.REFUSED, str(error))
        return Outcome(Result.BROKEN, f"{type(error).__name__}: {error}")
