"""CPU time of a redis-benchmark run with many connections. Used by `drive` in tools/bench.

To accept and close a connection costs a server as much as several requests. redis-benchmark opens all connections
before its first request, and closes them in the same order after its last reply. Only the time between counts.

The server's file descriptors show that time, because Linux always gives out the lowest free number. This module sends
no request, so it adds nothing to the server's CPU time.
"""

import os
import subprocess
import time

# With fewer connections, the cost of connecting is too small to matter.
CLIENTS_MIN = 500
# The fewest batches for each connection.
BATCHES_MIN = 20
# Above the server's own files, and among the first connections that are closed.
EARLY_DESCRIPTOR = 100
LOOK_S, LIMIT_S = 0.005, 600


def run(server, command, requests, clients, pipeline):
    """Runs redis-benchmark. Returns its result, and the server's CPU time in ns while the connections were open."""
    if requests < BATCHES_MIN * clients * pipeline:
        raise ValueError(f"{clients:,} connections need --requests {BATCHES_MIN * clients * pipeline} or more")

    def is_open(descriptor):
        return os.path.lexists(f"/proc/{server.process.pid}/fd/{descriptor}")

    looks, deadline = [], time.monotonic() + LIMIT_S
    # The server may still be closing the connections of the run before.
    while is_open(clients) and time.monotonic() < deadline:
        time.sleep(LOOK_S)
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            while process.poll() is None and time.monotonic() < deadline:
                if is_open(clients) and is_open(EARLY_DESCRIPTOR):
                    looks.append(server.cpu_ns())
                time.sleep(LOOK_S)
            output = process.communicate(timeout=1)
        finally:
            process.kill()
    if process.returncode == 0 and len(looks) < 2:
        raise ValueError(f"{server.name} was not seen with {clients:,} open connections")
    return subprocess.CompletedProcess(command, process.returncode, *output), looks[-1] - looks[0] if looks else 0
