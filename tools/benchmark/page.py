"""Measures all figures of docs/performance.md in one run: `tools/bench --page docs/performance.md`.

It replaces the table below each line `<!-- NAME -->` of the page, and draws the charts beside the page.
With `--only projection`, it replaces only the tables and the chart of the projection.
"""

import argparse
import pathlib
import re
from collections.abc import Callable, Iterator
from typing import Any

from benchmark import chart, comparison, projection
from benchmark.rounds import Report
from benchmark.server import Failure

TABLES = ("mixes", "commands", "memory", "costs", "projection", "error")
PROJECTION_TABLES = TABLES[3:]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--page", metavar="FILE.md", type=pathlib.Path, help="measures its tables, and rewrites them")


def markdown(table: list[tuple[str, ...]]) -> str:
    header, *rows = (f"| {' | '.join(row)} |\n" for row in table)
    return "".join([header, "|---" * len(table[0]) + "|\n", *rows])


def by_load(report: Report, figure: str) -> dict[str, Any]:
    return {str(row["parameter"]): row[figure] for row in report[1]}


def rewrite(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Iterator[Report]:
    """Yields each table when it is measured. The page changes only if all have been."""
    page: pathlib.Path = options.page
    if missing := [name for name in TABLES if not page.is_file() or f"<!-- {name} -->\n" not in page.read_text()]:
        raise Failure(f"{page} has no line <!-- {missing[0]} -->")
    costs = projection.measure_costs(options)
    measurements: dict[str, Callable[[], Report]] = {
        "costs": lambda: ([tuple(costs), tuple(f"{value:,g}" for value in costs.values())], []),
        "projection": lambda: projection.curves_table(options, costs),
        "error": lambda: projection.errors_table(options, costs, slotcore),
        "mixes": lambda: comparison.mixes_table(options, slotcore, peers),
        "commands": lambda: comparison.commands_table(options, slotcore, peers),
        "memory": lambda: comparison.memory_table(options, slotcore, peers),
    }
    reports: dict[str, Report] = {}
    for name in PROJECTION_TABLES if options.only == ["projection"] else measurements:
        reports[name] = measurements[name]()
        yield reports[name]

    def replaced(found: re.Match[str]) -> str:
        return f"<!-- {found[1]} -->\n\n{markdown(reports[found[1]][0])}"

    page.write_text(re.sub(rf"<!-- ({'|'.join(reports)}) -->\n(?:\n(?:\|.*\n)+)?", replaced, page.read_text()))
    if "mixes" in reports:
        bars = chart.draw_bars("Requests a second, measured", by_load(reports["mixes"], "requests_per_s"))
        page.with_name("mixes.svg").write_text(bars)
    title, gains = "Projected throughput, as a multiple of one core's", by_load(reports["projection"], "gains")
    page.with_name("projection.svg").write_text(chart.draw_gains(title, gains, list(projection.CORE_COUNTS)))
