"""What `value-compression` saves, and what it does to latency: `tools/bench --only compression,compression-latency`."""

import argparse
import itertools
import statistics
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from benchmark import programs
from benchmark.memory import packing, records, resident, shapes
from benchmark.memory.records import DataSet
from benchmark.rounds import Report, median_and_range
from benchmark.server import Server
from benchmark.speed import comparison, latency

PLAIN, COMPRESSED = "slotcore", "compressed"
# The paced load runs in parts of this length. Between two of them, INFO shows how far the node is.
PART_S = 0.25
WARM_UP_S, PLAIN_S, COMPRESSING_S_MAX = 1, 5, 30
# The load uses a fifth of the keys, and keeps some of them plain. So `packing_in_progress` never falls to 0, and
# the measurement ends when a larger share of all keys is compressed.
USED_SHARE, COMPRESSED_SHARE = 0.2, 0.75


def templates(slotcore: str, peers: dict[str, str]) -> tuple[dict[str, str], dict[str, str]]:
    """The command lines of one core without and with compression, and those of the peers."""
    own = {PLAIN: f"{slotcore} --cores 1"}
    if packing.can_compress(slotcore):
        own[COMPRESSED] = f"{own[PLAIN]} --{packing.DIRECTIVE} yes"
    return own, programs.without_io_threads(peers)


class Row(NamedTuple):
    data: DataSet
    keys_count: int

    def __str__(self) -> str:
        return f"{self.data}, {self.keys_count:,} keys"


def rows(options: argparse.Namespace) -> list[Row]:
    """A file with too few records gives all that it has."""
    found = [
        Row(data, min(options.record_keys * factor, data.records_count))
        for data, factor in itertools.product(records.data_sets(options), (1, 10))
    ]
    return [*dict.fromkeys(found), *([] if options.records else [Row(records.RANDOM, options.record_keys)])]


def sizes_table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    """The ratio is that of the last column of slotcore."""
    own, peers = templates(slotcore, peers)
    report: Report = ([("Resident bytes per key", "Value", *own, *peers, "To the better peer")], [])
    for row in comparison.chosen(rows(options), options):
        data, count = row
        value_bytes = data.mean_bytes()
        sizes = shapes.bytes_per_key(own | peers, map(data.write, range(count)), count)
        ratio = sizes[list(own)[-1]] / min(sizes[name] for name in peers)
        report[0].append((str(row), *resident.cells([value_bytes, *sizes.values()], 0), f"{ratio:.2f}"))
        figures = {"keys": count, "value_bytes": value_bytes, "bytes": sizes, "ratio": ratio}
        report[1].append({"test": "compression", "parameter": data.title, **figures})
        print(f"compression: {'  '.join(report[0][-1])}", flush=True)
    return report


def gets_and_sets(data: DataSet, writes: Sequence[bytes]) -> Iterator[bytes]:
    numbers = range(max(2, int(len(writes) * USED_SHARE)))
    return itertools.cycle([writes[number] if number % 2 else data.read(number) for number in numbers])


def latency_round(
    options: argparse.Namespace, server: Server, data: DataSet, writes: Sequence[bytes], can_compress: bool
) -> dict[str, dict[str, float]]:
    """The figures before the directive is set, and from then until most values are compressed."""
    resident.send([server], writes)
    packing.settle([server])
    load, part_count = gets_and_sets(data, writes), max(1, int(options.rate * PART_S))
    with server.explained(), server.connect() as control, latency.Pacer(server, options.clients) as pacer:

        def measure(seconds_max: float) -> dict[str, float]:
            latencies: list[float] = []
            share = 0.0
            while len(latencies) < seconds_max * options.rate and share < COMPRESSED_SHARE:
                latencies += pacer.send(load, part_count, options.rate)
                share = int(control.info("memory").get("compressed_values", 0)) / len(writes)
            span = {"seconds": len(latencies) / options.rate, "compressed_percent": 100 * share}
            return {**latency.percentiles(latencies), "longest": max(latencies), **span}

        measure(WARM_UP_S)
        figures = {"no": measure(PLAIN_S)}
        if can_compress:
            control.call("CONFIG", "SET", packing.DIRECTIVE, "yes")
            figures["yes"] = measure(COMPRESSING_S_MAX)
    return figures


def latency_table(options: argparse.Namespace, slotcore: str) -> Report:
    """Medians over the rounds, each with a new node of one core. Only strings are used."""
    can_compress = packing.can_compress(slotcore)
    columns = {"p50": "p50, ms", "p99": "p99, ms", "p99.9": "p99.9, ms", "longest": "Longest, ms"}
    columns |= {"seconds": "Seconds", "compressed_percent": "Compressed, %"}
    report: Report = ([("Data", "Compressing", *columns.values(), "Rise of p99.9, ms")], [])
    for data in comparison.chosen([data for data in records.data_sets(options) if not data.is_hash], options):
        row = Row(data, min(3 * options.record_keys, data.records_count))
        writes, rounds = list(map(data.write, range(row.keys_count))), []
        for _ in range(options.rounds):
            with Server(PLAIN, f"{slotcore} --cores 1") as server:
                rounds.append(latency_round(options, server, data, writes, can_compress))
        for state in rounds[0]:
            medians = (statistics.median(one[state][what] for one in rounds) for what in columns)
            rises = [one[state]["p99.9"] - one["no"]["p99.9"] for one in rounds]
            rise = median_and_range(rises) if state == "yes" else ""
            report[0].append((str(row), state, *resident.cells(medians, 2), rise))
            print(f"compression-latency: {'  '.join(report[0][-1])}", flush=True)
        report[1].append({"test": "compression-latency", "parameter": str(row), "rounds": rounds})
    return report
