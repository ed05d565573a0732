"""What append-only files cost SET, by the number of clients: `tools/bench --only file-cost`.

All other settings are the defaults. TMPDIR decides on the disk.
"""

import argparse

from benchmark import programs
from benchmark.pairs.table import RATE, Comparison
from benchmark.pairs.turns import Figures, Schedule, Sides
from benchmark.programs import SUBJECT
from benchmark.rounds import Report
from benchmark.speed import comparison, redis_benchmark

WITHOUT_FILES = f"{SUBJECT} without files"
# Arguments of redis-benchmark, and the number of requests.
LOADS = {"-c 1": 30_000, "-c 2": 40_000, "-c 4": 60_000, "-c 16": 80_000, "-c 50": 80_000, "-c 1 -P 16": 320_000}


def rate(figures: Figures) -> str:
    """Thousands of requests a second."""
    return f"{figures.requests_per_s / 1000:,.1f}"


def table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    schedule = Schedule("file-cost", options, redis_benchmark.ROUNDS_COUNT)
    sides = Sides.of(options, slotcore, programs.without_io_threads(peers))
    with_files = {name: f"{template} --appendonly yes" for name, template in sides.templates().items()}
    loads = {
        f"`{words}`": redis_benchmark.Load(f"-t set -n {options.requests or LOADS[words]} {words}", fsync=None)
        for words in comparison.chosen(list(LOADS), options)
    }
    results = redis_benchmark.compare(schedule, {WITHOUT_FILES: slotcore, **with_files}, loads)
    compared = Comparison(schedule, sides, results)
    (header, *lines), rows = compared.report(rate, [RATE])
    table = [(*header, WITHOUT_FILES, "To no files")]
    for title, line in zip(results, lines, strict=True):
        to_no_files = compared.ratio(title, RATE, SUBJECT, [WITHOUT_FILES])
        table.append((*line, compared.cell(title, WITHOUT_FILES, rate), to_no_files.text()))
    return table, rows
