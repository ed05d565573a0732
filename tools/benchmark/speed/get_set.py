"""GET and SET under redis-benchmark: `tools/bench --only get,set`, also with `--tls` and `--acl`."""

import subprocess
from collections.abc import Iterator

from benchmark.rounds import Report
from benchmark.run import Figures, Run
from benchmark.server import VALUE, Failure, Server, key
from benchmark.speed import tls_and_users


def benchmark_rows(text: str) -> list[dict[str, str]]:
    """What `redis-benchmark --csv` has printed. It does not escape the first column, which has the request."""
    header, *lines = text.replace('"', "").splitlines() or [""]
    names = header.split(",")
    return [dict(zip(names, line.rsplit(",", len(names) - 1), strict=False)) for line in lines]


def drive(run: Run, server: Server, test: str, pipeline: int, value: bytes = VALUE) -> Figures:
    """One redis-benchmark run; throughput, p50 and p99 in ms, server CPU in us per request."""
    options = run.options
    requests = options.requests or {1: 150_000}.get(pipeline, min(2_000_000, 60_000 * pipeline))
    if options.quick:
        requests //= 5
    command = ["redis-benchmark", "-p", str(server.port), "-n", str(requests), "-c", str(options.clients)]
    command += ["-P", str(pipeline), "-r", str(options.keyspace), "-d", str(len(value)), "--csv"]
    command += [*server.access.benchmark_flags(), "-t", test]
    if cpu := run.client_cpu():
        command = ["taskset", "-c", cpu] + command
    if options.tls:
        done, used, requests = tls_and_users.run_past_handshakes(server, command, options.clients * pipeline)
    else:
        before = server.cpu_ns()
        done = subprocess.run(command, capture_output=True, text=True, timeout=600)
        used = server.cpu_ns() - before
    rows = [row for row in benchmark_rows(done.stdout) if row.get("test", "").lower() == test]
    if done.returncode != 0 or len(rows) != 1:
        raise Failure(f"redis-benchmark against {server.name}: {done.stdout}{done.stderr}\n{server.log()}")
    if requests < options.clients * pipeline and options.tls:
        raise Failure("too few requests are left after the handshakes; raise --requests")
    row = rows[0]
    return {
        "throughput": float(row["rps"]),
        "p50": float(row["p50_latency_ms"]),
        "p99": float(row["p99_latency_ms"]),
        "cpu": used / requests / 1000,
    }


def measure(run: Run, test: str) -> None:
    """One round of `test`, which is "get" or "set"."""
    for pipeline in run.options.pipelines:
        for contestant in run.in_turn():
            with run.start(*contestant) as server:
                server.load(run.options.keyspace)
                run.record(server.name, (test, pipeline), drive(run, server, test, pipeline))


def secured(run: Run) -> Iterator[Report]:
    """What `--tls` and `--acl` add to a round: big values, and in the first round a table each."""
    options, value = run.options, tls_and_users.BIG_VALUE
    for row, test in tls_and_users.BIG_TESTS.items():
        if options.tls and test in options.only:
            for contestant in run.in_turn():
                with run.start(*contestant) as server:
                    server.load(options.keyspace, value)
                    run.record(server.name, (row, 1), drive(run, server, test, 1, value))
    if options.tls and run.round_number == 0:
        yield tls_and_users.handshakes(run.start, run.servers, options)
    if options.acl and run.round_number == 0:
        yield tls_and_users.user_cost(run.start, run.servers, options, key, VALUE)
