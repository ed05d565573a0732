"""`tools/bench --page FILE` measures all tables that a page has, or those of `--only`.

It replaces the table below each line `<!-- NAME -->` of the page, and the chart NAME.svg if the page shows one.
"""

import argparse
import pathlib
import re

from benchmark.server import Failure


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--page", metavar="FILE.md", type=pathlib.Path, help="measures its tables, and rewrites them")


def markdown(table: list[tuple[str, ...]]) -> str:
    header, *rows = (f"| {' | '.join(row)} |\n" for row in table)
    return "".join([header, "|---" * len(table[0]) + "|\n", *rows])


def has_table(page: pathlib.Path, name: str) -> bool:
    return page.is_file() and f"<!-- {name} -->\n" in page.read_text()


def check(page: pathlib.Path, names: list[str]) -> None:
    """Fails unless the page has a place for each of these tables."""
    for name in names:
        if not has_table(page, name):
            raise Failure(f"{page} has no line <!-- {name} -->")


def chart_path(page: pathlib.Path, name: str) -> pathlib.Path | None:
    """The file NAME.svg that the page shows, if any."""
    link = re.search(rf"\]\(((?:[\w.-]+/)*{name}\.svg)\)", page.read_text())
    return page.parent / link[1] if link else None


def rewrite(page: pathlib.Path, name: str, table: list[tuple[str, ...]], chart: str | None = None) -> None:
    """Replaces one table, and its chart if the page shows it."""
    section = f"<!-- {name} -->\n\n{markdown(table)}"
    page.write_text(re.sub(rf"<!-- {name} -->\n(?:\n(?:\|.*\n)+)?", lambda _: section, page.read_text()))
    if chart and (path := chart_path(page, name)):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(chart)
