"""What append-only files cost SET, by the number of clients: `tools/bench --only file-cost`.

All other settings are the defaults. TMPDIR decides on the disk.
"""

import argparse
import statistics

from benchmark import programs
from benchmark.rounds import Report, ratios
from benchmark.speed import comparison, redis_benchmark
from benchmark.speed.comparison import SUBJECT

WITHOUT_FILES = f"{SUBJECT} without files"
# Arguments of redis-benchmark, and the number of requests.
LOADS = {"-c 1": 30_000, "-c 2": 40_000, "-c 4": 60_000, "-c 16": 80_000, "-c 50": 80_000, "-c 1 -P 16": 320_000}


def table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    """Thousands of requests a second. Ratios are taken within a round. All are medians."""
    peers = programs.without_io_threads(peers)
    with_files = {SUBJECT: slotcore, **programs.earlier_slotcore(options), **peers}
    templates = {WITHOUT_FILES: slotcore, **{name: f"{line} --appendonly yes" for name, line in with_files.items()}}
    lines = [("`redis-benchmark -t set`", *templates, "To no files", "To the better peer")]
    rows: list[dict[str, object]] = []
    for arguments in comparison.chosen(list(LOADS), options):
        load = redis_benchmark.Load(f"-t set -n {options.requests or LOADS[arguments]} {arguments}", fsync=None)
        results = redis_benchmark.compare(templates, load, options.rounds)
        rates = {name: [one.requests_per_s for one in figures] for name, figures in results.items()}
        ratio_to = {name: statistics.median(ratios(rates[SUBJECT], others)) for name, others in rates.items()}
        cells = [f"{statistics.median(values) / 1000:,.1f}" for values in rates.values()]
        cells += [f"{ratio_to[WITHOUT_FILES]:.2f}", f"{min(ratio_to[name] for name in peers):.2f}"]
        lines.append((f"`{arguments}`", *cells))
        rows.append({"test": "file-cost", "parameter": arguments, "requests_per_s": rates})
        print("file-cost:", "  ".join(lines[-1]), flush=True)
    return lines, rows
