"""What tls_and_users.py needs to send the same batches to servers that run at the same time.

On a shared machine, runs that follow each other differ by 10 % and more. If one client sends each batch of requests to one server after
the other, a slow moment of the machine hits all of them.
"""

import contextlib
import os

from benchmark.resp import PING, PONG

BATCHES_COUNT = 50
# One measurement ends after so many seconds.
LIMIT_S = 0.4


def exchange(connection, batch):
    """Sends the requests, and reads their replies."""
    connection.must(batch, PING, PONG)


@contextlib.contextmanager
def on_last_cpu():
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {max(allowed)})
    try:
        yield
    finally:
        os.sched_setaffinity(0, allowed)
