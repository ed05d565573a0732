"""The tables of docs/performance.md. `tools/bench --page docs/performance.md` measures all, or those of `--only`.

It replaces the table below each line `<!-- NAME -->` of the page, and draws the charts beside the page.
"""

import argparse
import functools
import pathlib
import re
from collections.abc import Callable, Iterator
from typing import Any

from benchmark import chart
from benchmark.cores import projection
from benchmark.memory import hit_rates
from benchmark.rounds import Report
from benchmark.server import Failure
from benchmark.speed import comparison, shards

TABLES = ("shards", "mixes", "commands", "memory", "hit-rates", "projection", "bare-projection", "projection-error")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--page", metavar="FILE.md", type=pathlib.Path, help="measures its tables, and rewrites them")


def markdown(table: list[tuple[str, ...]]) -> str:
    header, *rows = (f"| {' | '.join(row)} |\n" for row in table)
    return "".join([header, "|---" * len(table[0]) + "|\n", *rows])


def by_load(report: Report, figure: str) -> dict[str, Any]:
    return {str(row["parameter"]): row[figure] for row in report[1]}


def measure(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Iterator[Report]:
    """Yields each table of `--only`. With `--page`, it writes it to the page first."""
    costs = functools.cache(lambda: projection.measure_costs(options))
    measurements: dict[str, Callable[[], Report]] = {
        "shards": lambda: shards.table(options, slotcore, peers),
        "mixes": lambda: comparison.mixes_table(options, slotcore, peers),
        "commands": lambda: comparison.commands_table(options, slotcore, peers),
        "memory": lambda: comparison.memory_table(options, slotcore, peers),
        "hit-rates": lambda: hit_rates.table(options, slotcore, peers),
        "projection": lambda: projection.curves_table(options, costs(), projection.SHARDS),
        "bare-projection": lambda: projection.curves_table(options, costs(), projection.BARE_NODES),
        "projection-error": lambda: projection.errors_table(options, costs(), slotcore),
        "costs": lambda: ([tuple(costs()), tuple(f"{value:,g}" for value in costs().values())], []),
    }
    # `--only memory` is another measurement.
    names = [name for name in TABLES if "page" in options.only or (name in options.only and name != "memory")]
    names += ["costs"] * ("projection" in names)
    page: pathlib.Path | None = options.page
    for name in names:
        if page and (not page.is_file() or f"<!-- {name} -->\n" not in page.read_text()):
            raise Failure(f"{page} has no line <!-- {name} -->")
    for name in names:
        report = measurements[name]()
        if page:
            rewrite(page, name, report, list(options.projected_cores))
        yield report


def rewrite(page: pathlib.Path, name: str, report: Report, core_counts: list[int]) -> None:
    """Replaces one table, and its chart if it has one."""
    table = f"<!-- {name} -->\n\n{markdown(report[0])}"
    page.write_text(re.sub(rf"<!-- {name} -->\n(?:\n(?:\|.*\n)+)?", lambda _: table, page.read_text()))
    if name == "mixes":
        bars = chart.draw_bars("Requests a second, measured", by_load(report, "requests_per_s"))
        page.with_name("mixes.svg").write_text(bars)
    if name == "projection":
        title = "Projected throughput, as a multiple of one core's"
        page.with_name("projection.svg").write_text(chart.draw_gains(title, by_load(report, "gains"), core_counts))
