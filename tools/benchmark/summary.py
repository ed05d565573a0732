"""The summary of the figures that the rounds have recorded, beside the limits that the project promises."""

import statistics
from collections.abc import Iterator
from typing import Any

from benchmark import programs
from benchmark.pairs.intervals import Interval, interval
from benchmark.programs import BASELINE
from benchmark.rounds import print_table
from benchmark.run import Run
from benchmark.speed import tls_and_users

Row = dict[str, Any]
Lines = Iterator[tuple[str, ...]]

# What the project promises against redis-server: (server, measure, test, pipeline) -> highest ratio.
LIMITS = {
    ("slotcore", "cpu", "get", 1): 1.05,
    ("slotcore", "cpu", "set", 1): 1.05,
    ("slotcore", "cpu", "get", 16): 0.75,
    ("slotcore", "cpu", "set", 16): 0.75,
    ("slotcore", "cpu", "get", 64): 0.60,
    ("slotcore", "cpu", "set", 64): 0.60,
    ("slotcore-2", "cpu", "get", 16): 1.0,
    ("slotcore-2", "cpu", "set", 16): 1.0,
}
MEMORY_LIMIT_BYTES = 52


def ratio_of(ratios: list[float]) -> tuple[float | None, tuple[float, float] | None]:
    """Memory may not have grown at all. Such a ratio has no logarithm, and so no interval."""
    if not ratios:
        return None, None
    return interval(ratios) if min(ratios) > 0 else (statistics.median(ratios), None)


def medians(run: Run) -> list[Row]:
    """Medians, and ratios with their intervals. One row per measurement and server."""
    rows = []
    for measurement, by_name in run.results.items():
        for name, _, _ in run.compared:
            rounds = by_name.get(name)
            if not rounds:
                continue  # a cluster takes no part in some measurements
            row: Row = {"test": measurement[0], "parameter": measurement[1], "server": name}
            for what in rounds[0]:
                row[what] = statistics.median(values[what] for values in rounds)
                if name != BASELINE:
                    pairs = zip(rounds, by_name[BASELINE], strict=False)
                    ratios = [ours[what] / theirs[what] for ours, theirs in pairs if theirs[what]]
                    row[what + "_ratio"], row[what + "_bounds"] = ratio_of(ratios)
            rows.append(row)
    return rows


def cell(row: Row, what: str, digits: int) -> str:
    text = f"{row[what]:,.{digits}f}"
    ratio = row.get(what + "_ratio")
    return text if ratio is None else f"{text}, ratio {Interval(ratio, row[what + '_bounds']).text()}"


def verdict(held: bool) -> str:
    return "ok" if held else "OVER"


def requests_table(rows: list[Row], limits: dict[tuple[str, str, str, int], float]) -> Lines:
    yield "", "server", "requests/s", "p50 ms", "p99 ms", "CPU us/request", "limit"
    for row in rows:
        if "resident" in row:
            continue
        if row["test"] == "paced":
            what = f"{row['parameter']}/s"
            limit, ratio = (1.0, row.get("p99_ratio")) if row["server"] not in programs.PEERS else (None, None)
            promised = f"p99 <= {limit:.2f}x" if limit else ""
        else:
            what = f"{row['test'].upper()} P={row['parameter']}"
            limit = limits.get((row["server"], "cpu", row["test"], row["parameter"]))
            ratio = row.get("cpu_ratio")
            promised = f"CPU <= {limit:.2f}x" if limit else ""
        if limit and ratio is not None:
            promised += " " + verdict(ratio <= limit)
        cells = cell(row, "throughput", 0), cell(row, "p50", 3), cell(row, "p99", 3), cell(row, "cpu", 3)
        yield what, row["server"], *cells, promised


def keys_table(rows: list[Row]) -> Lines:
    yield "", "server", "used B/key", "resident B/key", "limit"
    for row in rows:
        if row["test"] == "memory":
            promised = ""
            if row["server"].startswith("slotcore"):
                promised = f"resident <= {MEMORY_LIMIT_BYTES} {verdict(row['resident'] <= MEMORY_LIMIT_BYTES)}"
            yield f"{row['parameter']:,} keys", row["server"], cell(row, "used", 1), cell(row, "resident", 1), promised


def elements_table(rows: list[Row]) -> Lines:
    yield "", "server", "used B/element", "resident B/element", "limit"
    for row in rows:
        if "resident" in row and row["test"] != "memory":
            promised = ""
            if row["server"].startswith("slotcore"):
                promised = "used <= 1.00x " + verdict(row["used_ratio"] <= 1.0)
            what = f"{row['test']} {row['parameter']:,}"
            yield what, row["server"], cell(row, "used", 1), cell(row, "resident", 1), promised


def show(run: Run) -> list[Row]:
    """Prints the tables that have rows. Returns the rows for `--json`."""
    rows = medians(run)
    # With --acl the promise is about the default user of the same program, in a table of its own.
    limits = {} if run.options.acl else tls_and_users.TLS_LIMITS if run.options.tls else LIMITS
    for table in (requests_table(rows, limits), keys_table(rows), elements_table(rows)):
        print_table(list(table))
    return rows
