"""Finds the longest GET of a client that does nothing else. Used by pauses.py.

The client is a new Python process without garbage collection, so no work of the caller counts as a pause of the
server. It sends one GET at a time, and sleeps for PACE_S between two. A pause can be longer than the longest GET by
that sleep. The client ends when its standard input is closed.
"""

import gc
import pathlib
import select
import subprocess
import sys
import time

from benchmark.resp import Connection, receive, request

PACE_S = 0.0005
WARM_GETS_COUNT = 100
LIMIT_S = 300


class Probe:
    """The client's process. GETs are counted from the start of the `with` block."""

    def __init__(self, port):
        command = [sys.executable, "-B", "-m", __name__, str(port)]
        tools = pathlib.Path(__file__).resolve().parents[2]
        self.process = subprocess.Popen(command, cwd=tools, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def __enter__(self):
        if self.process.stdout.readline() != "ready\n":
            self.__exit__()
            raise ValueError("the client for GETs did not start")
        return self

    def longest_ms(self):
        """Ends the GETs."""
        output = self.process.communicate(timeout=LIMIT_S)[0]
        if self.process.returncode != 0:
            raise ValueError("the client for GETs has failed")
        return float(output)

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()


def get_s(link, payload):
    begun = time.perf_counter()
    link.sendall(payload)
    reply = receive(link)
    took_s = time.perf_counter() - begun
    if reply != b"$-1\r\n":
        sys.exit(f"a GET was answered with {reply!r}")
    return took_s


def main(port):
    gc.disable()
    link, payload = Connection(port).socket, request("GET", "missing")
    for _ in range(WARM_GETS_COUNT):
        get_s(link, payload)
    print("ready", flush=True)
    longest_s, deadline = 0.0, time.monotonic() + LIMIT_S
    while time.monotonic() < deadline:
        longest_s = max(longest_s, get_s(link, payload))
        if select.select([sys.stdin], [], [], PACE_S)[0]:
            print(longest_s * 1000)
            return
    sys.exit(f"the operation took more than {LIMIT_S} s")


if __name__ == "__main__":
    main(int(sys.argv[1]))
