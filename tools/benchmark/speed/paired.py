"""What tls_and_users.py needs to send the same batches to servers that run at the same time.

On a shared machine, runs that follow each other differ by 10 % and more. If one client sends each batch of requests to one server after
the other, a slow moment of the machine hits all of them.
"""

import contextlib
import os

BATCHES_COUNT = 50
# One measurement ends after so many seconds.
LIMIT_S = 0.4
PING, PONG = b"*1\r\n$4\r\nPING\r\n", b"+PONG\r\n"


def exchange(connection, batch):
    """Sends the requests, and reads their replies."""
    connection.sendall(batch + PING)
    tail = b""
    while not tail.endswith(PONG):
        piece = connection.recv(1 << 18)
        if not piece or not tail and piece.startswith(b"-"):
            raise ConnectionError(f"the server does not run the requests: {piece[:100]!r}")
        tail = tail[-len(PONG) :] + piece


@contextlib.contextmanager
def on_last_cpu():
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {max(allowed)})
    try:
        yield
    finally:
        os.sched_setaffinity(0, allowed)
