"""CPU time per request of a redis-benchmark run with many connections. Used by `drive` in tools/bench.

To accept and close a connection costs a server as much as several requests. So only the middle of the run counts:
from when all connections are open and in use, until shortly before redis-benchmark closes the first one.
"""

import contextlib
import subprocess
import time

from resp_client import Connection

# With fewer connections, the cost of connecting is too small to matter.
CLIENTS_MIN = 500
# For each connection: the batches that are left out at both ends, and the fewest that must count.
EDGE_BATCHES_COUNT, COUNTED_BATCHES_MIN = 2, 10
LOOK_S, LIMIT_S = 0.05, 600


def run(server, command, word, requests, clients, pipeline):
    """Runs redis-benchmark, which sends the command `word` so many times.

    Returns its result, and the server's CPU time in ns and the number of requests in the middle of the run.
    """
    with contextlib.closing(Connection(server.port)) as connection:

        def counts():
            """Accepted connections, and calls of `word`. INFO clients is avoided: it may visit each connection."""
            facts = connection.info("stats", "commandstats")
            calls = facts.get(f"cmdstat_{word.lower()}", "calls=0").split(",")[0].removeprefix("calls=")
            return int(facts["total_connections_received"]), int(calls)

        accepted_before, calls_before = counts()
        looks, deadline = [], time.monotonic() + LIMIT_S
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
            try:
                while process.poll() is None and time.monotonic() < deadline:
                    accepted, calls = counts()
                    if accepted - accepted_before >= clients:
                        looks.append((calls - calls_before, server.cpu_ns()))
                    time.sleep(LOOK_S)
                output = process.communicate(timeout=1)
            finally:
                process.kill()
    done = subprocess.CompletedProcess(command, process.returncode, *output)
    if done.returncode != 0:
        return done, 0, 0
    edge = EDGE_BATCHES_COUNT * clients * pipeline
    middle = [(calls, cpu_ns) for calls, cpu_ns in looks if looks[0][0] + edge <= calls <= requests - edge]
    counted = middle[-1][0] - middle[0][0] if middle else 0
    if counted < COUNTED_BATCHES_MIN * clients * pipeline:
        raise ValueError(f"only {counted:,} requests ran on {server.name} with all connections open; raise --requests")
    return done, middle[-1][1] - middle[0][1], counted
