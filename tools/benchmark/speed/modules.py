"""JSON documents and Bloom filters: `tools/bench --only modules`.

A peer takes part if it has the commands. `--redis` can name a command line that loads modules.
"""

import argparse
import json
import statistics
from random import randrange

from benchmark.programs import WITH_IO_THREADS
from benchmark.resp import request
from benchmark.rounds import Report
from benchmark.server import Server
from benchmark.speed import comparison
from benchmark.workload import Workload
from benchmark.workloads import key, keys_of, one

# The text of all documents whose memory is measured. With few keys, the tables of the slots would count too much.
TEXT_BYTES = 40_000_000
CHANGES_COUNT = 1000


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


filters = keys_of("f", 10, "BF.RESERVE", lambda: [0.01, 100_000])
LOADS = (*loads_of(SMALL), *loads_of(LARGE), one("BF.ADD", filters, lambda: ["BF.ADD", key("f", 10), randrange(10**9)]))


def bytes_per_document(server: Server, text: str) -> float:
    """The growth of used_memory for each key."""
    server.ask("FLUSHALL", "SYNC")
    before, count = server.info("used_memory"), TEXT_BYTES // len(text)
    server.send_all([request("JSON.SET", f"j:{number}", "$", text) for number in range(count)])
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


def table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    """CPU time per request of one core in microseconds, memory per key, and the longest change of a large document."""
    templates = {name: template for name, template in peers.items() if not name.endswith(WITH_IO_THREADS)}
    figures: dict[str, list[float]] = {}
    with comparison.running({comparison.SUBJECT: f"{slotcore} --cores 1", **templates}) as all_servers:
        servers = [server for server in all_servers if b"bf.add" in server.ask("COMMAND", "INFO", "bf.add")]
        for text in (SMALL, LARGE):
            figures[f"Bytes per key, {len(text):,} bytes"] = [bytes_per_document(server, text) for server in servers]
        for load in comparison.chosen(LOADS, options):
            results = comparison.compare(servers, load, options.rounds, options.seconds * comparison.COMMANDS_SHARE)
            times_ns = [[figure.cpu_ns for figure in results[server.name]] for server in servers]
            figures[f"{load.name}, µs"] = [statistics.median(times) / 1000 for times in times_ns]
        figures["Longest change of a field in 10 MB, µs"] = [longest_change_us(server) for server in servers]
    names = [server.name for server in servers]
    lines = [("", *names), *((title, *(f"{figure:,.2f}" for figure in row)) for title, row in figures.items())]
    return lines, [
        {"test": "modules", "parameter": title, **dict(zip(names, row, strict=True))} for title, row in figures.items()
    ]
