"""Turns the rounds of a comparison into tables, and into rows for `--json`."""

import dataclasses
import statistics
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from benchmark.pairs.intervals import Interval, interval, ratio_of_round
from benchmark.pairs.turns import Figures, Round, Schedule, Sides
from benchmark.programs import SUBJECT
from benchmark.rounds import Report, print_table

MEAN = "Geometric mean"


class Measure(NamedTuple):
    title: str
    # The name in `Figures` and in `--json`.
    field: str
    is_higher_better: bool

    def of(self, turns: Iterable[Figures]) -> list[float]:
        return [getattr(figures, self.field) for figures in turns]


RATE = Measure("Requests", "requests_per_s", is_higher_better=True)
CPU = Measure("CPU time", "cpu_ns", is_higher_better=False)
MEASURES = (RATE, CPU)


def rate_and_cpu(figures: Figures) -> str:
    """Thousands of requests a second, and in brackets the microseconds of CPU time for each."""
    return f"{figures.requests_per_s / 1000:,.1f} ({figures.cpu_ns / 1000:.2f})"


def cpu_alone(figures: Figures) -> str:
    """Microseconds for each request."""
    return f"{figures.cpu_ns / 1000:.2f}"


def medians(rounds: Sequence[Round], name: str) -> Figures:
    """Of all turns of one side."""
    turns = [figures for one in rounds for figures in one[name]]
    waits_ms = [figures.longest_ms for figures in turns if figures.longest_ms is not None]
    longest_ms = statistics.median(waits_ms) if waits_ms else None
    return Figures(statistics.median(RATE.of(turns)), statistics.median(CPU.of(turns)), longest_ms)


def ratios_to_best(rounds: Sequence[Round], measure: Measure, name: str, references: Iterable[str]) -> list[float]:
    """For each round, the ratio of the side `name` to the reference that is the best over all rounds.

    To choose in each round would take the luckier of two equal references each time.
    """
    candidates = [
        [ratio_of_round(measure.of(one[name]), measure.of(one[reference])) for one in rounds]
        for reference in references
    ]
    return (min if measure.is_higher_better else max)(candidates, key=statistics.geometric_mean)


@dataclasses.dataclass(frozen=True)
class Comparison:
    schedule: Schedule
    sides: Sides
    # The rounds of each load, by its title.
    results: Mapping[str, Sequence[Round]]
    # Adds the row MEAN.
    has_mean: bool = False

    def titles(self) -> list[str]:
        return [*self.results, MEAN] if self.has_mean else list(self.results)

    def ratio(self, title: str, measure: Measure, name: str, references: Iterable[str]) -> Interval:
        """The loads of a round share their processes. So their mean is taken within each round, too."""
        chosen = self.results.values() if title == MEAN else [self.results[title]]
        by_load = [ratios_to_best(rounds, measure, name, references) for rounds in chosen]
        return interval([statistics.geometric_mean(ratios) for ratios in zip(*by_load, strict=True)])

    def reference_title(self) -> str:
        return "the better peer" if len(self.sides.peers) > 1 else next(iter(self.sides.peers))

    def cell(self, title: str, name: str, text: Callable[[Figures], str]) -> str:
        return "" if title == MEAN else text(medians(self.results[title], name))

    def beside_peers(self, text: Callable[[Figures], str], measures: Sequence[Measure]) -> list[tuple[str, ...]]:
        names = [SUBJECT, *self.sides.peers]
        lines = [("Load", *names, *(f"{measure.title}, to {self.reference_title()}" for measure in measures))]
        for title in self.titles():
            ratios = [self.ratio(title, measure, SUBJECT, self.sides.peers).text() for measure in measures]
            lines.append((title, *(self.cell(title, name, text) for name in names), *ratios))
        return lines

    def beside_rival(self, rival: str, text: Callable[[Figures], str]) -> list[tuple[str, ...]]:
        """The rival's own ratios to the peers, and those of slotcore to the rival with their marks."""
        headers = [f"{measure.title}, {rival} to {self.reference_title()}" for measure in MEASURES]
        lines = [("Load", rival, *headers, *(f"{measure.title}, {SUBJECT} to {rival}" for measure in MEASURES))]
        for title in self.titles():
            to_peers = [self.ratio(title, measure, rival, self.sides.peers).text() for measure in MEASURES]
            marked = [self.ratio(title, one, SUBJECT, [rival]).marked_text(one.is_higher_better) for one in MEASURES]
            lines.append((title, self.cell(title, rival, text), *to_peers, *marked))
        return lines

    def json_row(self, title: str) -> dict[str, object]:
        row: dict[str, object] = {"test": self.schedule.name, "parameter": title, "seed": self.schedule.seed}
        rounds = self.results[title]
        for measure in MEASURES:
            row[measure.field] = {name: getattr(medians(rounds, name), measure.field) for name in rounds[0]}
        pairs = [(name, "better peer", list(self.sides.peers)) for name in (SUBJECT, *self.sides.rivals())]
        pairs += [(SUBJECT, name, [name]) for name in rounds[0] if name != SUBJECT]
        row["ratios"] = {
            f"{name} to {label}": {one.field: self.ratio(title, one, name, references)._asdict() for one in MEASURES}
            for name, label, references in pairs
        }
        return row | {"rounds": rounds}

    def report(self, text: Callable[[Figures], str] = rate_and_cpu, measures: Sequence[Measure] = MEASURES) -> Report:
        """Prints a table for each rival. Returns the table beside the peers, whose columns no rival changes."""
        for rival in self.sides.rivals():
            print_table(self.beside_rival(rival, text))
            print("Chance alone marks one ratio in twenty. Measure a marked row again with --command.")
        return self.beside_peers(text, measures), [self.json_row(title) for title in self.results]
