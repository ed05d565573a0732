"""What the measurements share that run in rounds: the order of a round, ratios, and the form of a result."""

import argparse
import statistics
from collections.abc import Sequence
from typing import TypeVar

Item = TypeVar("Item")
# A table to print, with its header first, and rows for `--json`.
Report = tuple[list[tuple[str, ...]], list[dict[str, object]]]
# Of the measurements that do not choose their own number, and of all with `--quick`.
ROUNDS_DEFAULT = 3


def rounds_count(options: argparse.Namespace, default: int) -> int:
    """`--rounds`, for a measurement that needs more rounds than others to get a narrow interval."""
    return options.asked_rounds or (ROUNDS_DEFAULT if options.quick else default)


def in_order(items: Sequence[Item], round_number: int) -> Sequence[Item]:
    """Every other round runs backwards, so that a drift of the machine favours no server."""
    return items[::-1] if round_number % 2 else items


def ratios(values: Sequence[float], references: Sequence[float]) -> list[float]:
    """One ratio for each round."""
    return [value / reference for value, reference in zip(values, references, strict=True)]


def median_and_range(values: Sequence[float], digits: int = 2) -> str:
    return f"{statistics.median(values):,.{digits}f} ({min(values):,.{digits}f} to {max(values):,.{digits}f})"


def print_table(table: Sequence[Sequence[str]]) -> None:
    if len(table) < 2:
        return
    widths = [max(len(row[column]) for row in table) for column in range(len(table[0]))]
    print()
    for row in table:
        print("  ".join(text.ljust(width) for text, width in zip(row, widths, strict=False)).rstrip())
