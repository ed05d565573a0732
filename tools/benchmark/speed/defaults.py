"""redis-benchmark's default list, with default settings on both sides: `tools/bench --only defaults`.

slotcore is compared with `--cores 1` and with the peers. Each test runs on all servers before the next one begins,
without a warm-up, as a user runs it. A second slotcore with the same settings shows the noise.
"""

import argparse
import contextlib
import csv
import math
import pathlib
import shutil
import statistics
import subprocess

from benchmark.rounds import Report, in_order, median_and_range, ratios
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
SUBJECT, TWIN = "slotcore", "itself"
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
    templates = {TWIN: slotcore, "cores 1": f"{slotcore} --cores 1", **peers}
    rivals = list(templates)
    # slotcore runs in the middle, close in time to all others. Its twin is far from it, so the noise includes drift.
    names = [*rivals[: len(rivals) // 2], SUBJECT, *rivals[len(rivals) // 2 :]]
    templates[SUBJECT] = slotcore
    tests = [test for test in TESTS if (options.command or "").lower() in test]
    requests = (options.requests or REQUESTS_DEFAULT) // (5 if options.quick else 1)

    results: dict[str, dict[str, list[float]]] = {}
    for number in range(options.rounds):
        with contextlib.ExitStack() as stack:
            servers = [stack.enter_context(Server(name, templates[name])) for name in in_order(names, number)]
            for test in tests:
                for server in servers:
                    value = throughput(program, server, test, max(REQUESTS_MIN, requests // DIVISORS.get(test, 1)))
                    if value is None:
                        print(f"defaults: {version} has no test {test}", flush=True)
                        break
                    results.setdefault(test, {}).setdefault(server.name, []).append(value)
                    print(f"defaults: round {number + 1}  {test}  {server.name}  requests/s {value:,.0f}", flush=True)
    if not results:
        raise Failure(f"no test of --only defaults contains {options.command!r}")

    def to(rival: str, test: str) -> list[float]:
        return ratios(results[test][SUBJECT], results[test][rival])

    # The factor between the two equal servers that nine of ten tests stay within. The largest one would let a single
    # disturbed test excuse all others.
    factors = sorted(max(ratio, 1 / ratio) for ratio in (statistics.median(to(TWIN, test)) for test in results))
    noise = factors[math.ceil(0.9 * len(factors)) - 1]
    lines = [("", "requests/s", *(f"to {rival}" for rival in rivals), f"beyond the noise of {noise - 1:.1%}")]
    json_rows: list[dict[str, object]] = []
    for test, by_name in results.items():
        faster = [rival for rival in rivals if rival != TWIN and statistics.median(to(rival, test)) < 1 / noise]
        cells = [f"{statistics.median(by_name[SUBJECT]):,.0f}", *(median_and_range(to(one, test)) for one in rivals)]
        lines.append((test.upper(), *cells, f"SLOWER than {', '.join(faster)}" if faster else "ok"))
        json_rows.append({"test": "defaults", "parameter": test, "noise": noise - 1, "rounds": by_name})
    return lines, json_rows
