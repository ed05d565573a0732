"""JSON documents, Bloom filters and time series: `tools/bench --only modules`.

A peer takes part if it has the commands. `--redis` can name a command line that loads modules.
"""

import argparse
import json
from collections.abc import Iterable
from random import randrange

from benchmark.pairs import generated
from benchmark.pairs.table import CPU, Comparison, medians
from benchmark.pairs.turns import Schedule
from benchmark.programs import SUBJECT
from benchmark.resp import request
from benchmark.rounds import Report
from benchmark.server import Server
from benchmark.speed import comparison, paired
from benchmark.workload import Command, Workload
from benchmark.workloads import key, keys_of, one

# The text of all documents whose memory is measured. With few keys, the tables of the slots would count too much.
TEXT_BYTES = 40_000_000
CHANGES_COUNT = 1000
# The time of the first sample of each series, and the step to the next.
FIRST_MS, STEP_MS = 1_700_000_000_000, 1000
SERIES_COUNT, SAMPLES_COUNT = 100, 1000


def user(number: int) -> dict[str, object]:
    address = {"street": f"{number} Example Street", "city": "Sampleton", "zip": "12345"}
    facts = {"id": 1000 + number, "name": "Example User", "email": "someone@example.org", "active": True}
    return {**facts, "score": 12.5, "tags": ["one", "two", "three"], "address": address, "visits": 17}


def text_of(value: dict[str, object], length: int) -> str:
    """The text of an object that has `value` and a note, which pads it to `length` bytes."""
    short = json.dumps({**value, "note": ""}, separators=(",", ":"))
    return json.dumps({**value, "note": "n" * (length - len(short))}, separators=(",", ":"))


SMALL = text_of(user(1), 214)
LARGE = text_of({"users": [user(number) for number in range(20)], "visits": 17}, 4295)


def loads_of(text: str) -> list[Workload]:
    data, size = keys_of("j", 1000, "JSON.SET", lambda: ["$", text]), f"{len(text):,} bytes"
    return [
        one(f"JSON.SET, {size}", data, lambda: ["JSON.SET", key("j", 1000), "$", text]),
        one(f"JSON.GET, {size}", data, lambda: ["JSON.GET", key("j", 1000)]),
        one(f"JSON.GET of a field, {size}", data, lambda: ["JSON.GET", key("j", 1000), "$.visits"]),
        one(f"JSON.SET of a field, {size}", data, lambda: ["JSON.SET", key("j", 1000), "$.visits", randrange(1000)]),
    ]


def samples(name: str, count: int) -> Iterable[Command]:
    """Creates a series whose values have two decimals, and change by up to 0.5 from sample to sample."""
    yield ["TS.CREATE", name, "DUPLICATE_POLICY", "LAST", "LABELS", "room", name, "floor", 2, "type", "temperature"]
    cents, words = 100_000, []
    for number in range(count):
        cents += randrange(-50, 51)
        words += [name, FIRST_MS + number * STEP_MS, cents / 100]
    yield ["TS.MADD", *words]


def series() -> Iterable[Command]:
    return (command for number in range(SERIES_COUNT) for command in samples(f"t:{number}", SAMPLES_COUNT))


def on_series(command: str, *arguments: object) -> Command:
    return [command, key("t", SERIES_COUNT), *arguments]


SERIES_LOADS = (
    one("TS.ADD", tuple, lambda: ["TS.ADD", key("t", 10_000), "*", randrange(10_000) / 100, "ON_DUPLICATE", "LAST"]),
    one("TS.ADD, late", series, lambda: on_series("TS.ADD", FIRST_MS + randrange(SAMPLES_COUNT) * STEP_MS, 1000.25)),
    one("TS.RANGE, 1,000 samples", series, lambda: on_series("TS.RANGE", "-", "+")),
    one("TS.RANGE, their averages", series, lambda: on_series("TS.RANGE", "-", "+", "AGGREGATION", "avg", 60_000)),
)
filters = keys_of("f", 10, "BF.RESERVE", lambda: [0.01, 100_000])
LOADS = (*loads_of(SMALL), *loads_of(LARGE), one("BF.ADD", filters, lambda: ["BF.ADD", key("f", 10), randrange(10**9)]))


def bytes_per_document(server: Server, text: str) -> float:
    """The growth of used_memory for each key."""
    server.ask("FLUSHALL", "SYNC")
    before, count = server.info("used_memory"), TEXT_BYTES // len(text)
    server.send_all([request("JSON.SET", f"j:{number}", "$", text) for number in range(count)])
    return (server.info("used_memory") - before) / count


def bytes_per_series(server: Server, samples_count: int) -> float:
    """The growth of used_memory for each series."""
    server.ask("FLUSHALL", "SYNC")
    before, count = server.info("used_memory"), min(50_000, 2_000_000 // samples_count)
    server.send_all([request(*words) for number in range(count) for words in samples(f"t:{number}", samples_count)])
    return (server.info("used_memory") - before) / count


def longest_change_us(server: Server) -> float:
    """The longest of many changes of one field in a document of 10 MB, as the server has measured it."""
    users = [user(number) for number in range(50_000)]
    server.send_all([request("JSON.SET", "large", "$", json.dumps({"users": users}, separators=(",", ":")))])
    server.send_all(
        [request("CONFIG", "SET", "latency-tracking-info-percentiles", 100), request("CONFIG", "RESETSTAT")]
    )
    for _ in range(CHANGES_COUNT):
        path = f"$.users[{randrange(len(users))}].address.city"
        server.send_all([request("JSON.SET", "large", path, json.dumps("c" * randrange(100)))])
    return float(server.info_section("latencystats")["latency_percentiles_usec_json.set"].removeprefix("p100="))


def has_modules(server: Server) -> bool:
    return all(name.encode() in server.ask("COMMAND", "INFO", name) for name in ("bf.add", "ts.add"))


def table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    """CPU time per request of one core in microseconds, memory per key, and the longest change of a large document."""
    sides = paired.one_core_sides(options, slotcore, peers)
    groups = [generated.Group(comparison.chosen((*LOADS, *SERIES_LOADS), options), generated.ONE_CPU)]
    figures: dict[str, list[float]] = {}
    with comparison.running(sides.templates()) as all_servers:
        servers = [server for server in all_servers if has_modules(server)]
        for text in (SMALL, LARGE):
            figures[f"Bytes per key, {len(text):,} bytes"] = [bytes_per_document(server, text) for server in servers]
        for count in (1, SAMPLES_COUNT, 10 * SAMPLES_COUNT):
            figures[f"Bytes per series, {count:,} samples"] = [bytes_per_series(server, count) for server in servers]
        figures["Longest change of a field in 10 MB, µs"] = [longest_change_us(server) for server in servers]
    names = [server.name for server in servers]
    schedule = Schedule("modules", options, paired.ROUNDS_COUNT)
    pace = generated.Pace.short(options.seconds * paired.COMMANDS_SHARE)
    results = generated.compare(schedule, {name: sides.templates()[name] for name in names}, groups, pace)
    compared = Comparison(schedule, sides, results)
    able_peers = [name for name in names if name in sides.peers]
    ratios = {}
    for load, rounds in results.items():
        figures[f"{load}, µs"] = [medians(rounds, name).cpu_ns / 1000 for name in names]
        if able_peers:
            ratios[f"{load}, µs"] = compared.ratio(load, CPU, SUBJECT, able_peers).text()
    lines = [("", *names, "To the better peer" if able_peers else "")]
    lines += [(title, *(f"{one:,.2f}" for one in row), ratios.get(title, "")) for title, row in figures.items()]
    return lines, [
        {"test": "modules", "parameter": title, **dict(zip(names, row, strict=True))} for title, row in figures.items()
    ]
