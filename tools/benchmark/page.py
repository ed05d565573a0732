"""The tables in docs/reference. `tools/bench --page FILE` measures all that a page has, or those of `--only`.

It replaces the table below each line `<!-- NAME -->` of the page, and draws the charts beside the page.
"""

import argparse
import pathlib
import re
from typing import Any

from benchmark import chart
from benchmark.rounds import Report
from benchmark.server import Failure


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--page", metavar="FILE.md", type=pathlib.Path, help="measures its tables, and rewrites them")


def markdown(table: list[tuple[str, ...]]) -> str:
    header, *rows = (f"| {' | '.join(row)} |\n" for row in table)
    return "".join([header, "|---" * len(table[0]) + "|\n", *rows])


def by_load(report: Report, figure: str) -> dict[str, Any]:
    return {str(row["parameter"]): row[figure] for row in report[1]}


def has_table(page: pathlib.Path, name: str) -> bool:
    return page.is_file() and f"<!-- {name} -->\n" in page.read_text()


def check(page: pathlib.Path, names: list[str]) -> None:
    """Fails unless the page has a place for each of these tables."""
    for name in names:
        if not has_table(page, name):
            raise Failure(f"{page} has no line <!-- {name} -->")


def rewrite(page: pathlib.Path, name: str, report: Report, core_counts: list[int]) -> None:
    """Replaces one table, and its chart if it has one."""
    table = f"<!-- {name} -->\n\n{markdown(report[0])}"
    page.write_text(re.sub(rf"<!-- {name} -->\n(?:\n(?:\|.*\n)+)?", lambda _: table, page.read_text()))
    if name == "mixes":
        # The rows also have the figures of `--before` and `--server`.
        header = report[0][0]
        rates = {
            load: {server: rate for server, rate in by_server.items() if server in header}
            for load, by_server in by_load(report, "requests_per_s").items()
        }
        page.with_name("mixes.svg").write_text(chart.draw_bars("Requests a second, measured", rates))
    if name == "projection":
        title = "Projected throughput, as a multiple of one core's"
        page.with_name("projection.svg").write_text(chart.draw_gains(title, by_load(report, "gains"), core_counts))
