"""redis-benchmark's default list, with default settings on both sides: `tools/bench --only defaults`.

slotcore is compared with `--cores 1` and with the peers. Each test runs on all servers before the next one begins,
without a warm-up, as a user runs it. Each round has new processes.
"""

import argparse
import csv
import pathlib
import shutil
import statistics
import subprocess

from benchmark.pairs.intervals import interval
from benchmark.pairs.turns import Schedule
from benchmark.programs import SUBJECT
from benchmark.rounds import Report, ratios
from benchmark.server import Failure, Server

# In redis-benchmark's order, because a test leaves keys for the next one.
TESTS = (
    "ping_inline ping_mbulk set get incr lpush rpush lpop rpop sadd hset spop zadd zpopmin "
    "lrange_100 lrange_300 lrange_500 lrange_600 mset xadd"
).split()
REQUESTS_DEFAULT = 100_000
# These tests get a part of the requests, so that they take about as long as the others.
DIVISORS = {"lrange_100": 2, "lrange_300": 5, "lrange_500": 8, "lrange_600": 10}
# An LRANGE test pushes as many elements as it sends requests. The list must have 600.
REQUESTS_MIN = 600
ROUNDS_COUNT = 6
LIMIT_S = 600


def benchmark_program(options: argparse.Namespace) -> str:
    """The redis-benchmark beside Redis 8, or else the one on PATH."""
    redis = options.redis8 and shutil.which(options.redis8)
    return (redis and shutil.which(pathlib.Path(redis).with_name("redis-benchmark"))) or "redis-benchmark"


def throughput(program: str, server: Server, test: str, requests: int) -> float | None:
    """Requests a second, or None if this version of redis-benchmark lacks the test."""
    command = [program, "-h", "127.0.0.1", "-p", str(server.port), "-t", test, "-n", str(requests), "--csv"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT_S)
    if done.returncode != 0:
        raise Failure(f"redis-benchmark against {server.name}: {done.stdout}{done.stderr}\n{server.log()}")
    rows = [row for row in csv.DictReader(done.stdout.splitlines()) if row["test"].lower().startswith(test)]
    return float(rows[0]["rps"]) if rows else None


def table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    program = benchmark_program(options)
    version = subprocess.run([program, "--version"], capture_output=True, text=True).stdout.strip()
    print(f"defaults: {version}", flush=True)
    rivals = {"cores 1": f"{slotcore} --cores 1", **peers}
    tests = [test for test in TESTS if (options.command or "").lower() in test]
    requests = (options.requests or REQUESTS_DEFAULT) // (5 if options.quick else 1)

    results: dict[str, dict[str, list[float]]] = {}
    schedule = Schedule("defaults", options, ROUNDS_COUNT)
    for number in schedule.rounds():
        with schedule.started({SUBJECT: slotcore, **rivals}, Server) as servers:
            for test in tests:
                for server in schedule.shuffled(servers).values():
                    value = throughput(program, server, test, max(REQUESTS_MIN, requests // DIVISORS.get(test, 1)))
                    if value is None:
                        print(f"defaults: {version} has no test {test}", flush=True)
                        break
                    results.setdefault(test, {}).setdefault(server.name, []).append(value)
                    print(f"defaults: round {number}  {test}  {server.name}  requests/s {value:,.0f}", flush=True)
    if not results:
        raise Failure(f"no test of --only defaults contains {options.command!r}")

    lines = [("", "requests/s", *(f"to {rival}" for rival in rivals), "beyond the interval")]
    json_rows: list[dict[str, object]] = []
    for test, by_name in results.items():
        to = {rival: interval(ratios(by_name[SUBJECT], by_name[rival])) for rival in rivals}
        faster = [rival for rival, ratio in to.items() if ratio.mark(is_higher_better=True) == "worse"]
        cells = [f"{statistics.median(by_name[SUBJECT]):,.0f}", *(ratio.text() for ratio in to.values())]
        lines.append((test.upper(), *cells, f"SLOWER than {', '.join(faster)}" if faster else "ok"))
        json_rows.append({"test": "defaults", "parameter": test, "rounds": by_name})
    return lines, json_rows
