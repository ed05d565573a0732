"""Leases ports as tests/blackbox/support/ports.rs does, so that both kinds of tests can run at once."""

import contextlib
import random
import socket
from collections.abc import Iterator

FIRST_PORTS = range(12_000, 21_750, 13)
# A group of tools/cluster takes nine ports.
ROW = 9
BUS_OFFSET = 10_000


@contextlib.contextmanager
def lease() -> Iterator[int]:
    """Yields the first of `ROW` free ports, whose bus ports are free too."""
    for first in random.sample(FIRST_PORTS, len(FIRST_PORTS)):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as name:
            try:
                name.bind(f"\0slotcore-test-port-{first}")
                for port in (first + number + offset for number in range(ROW) for offset in (0, BUS_OFFSET)):
                    with socket.socket() as probe:
                        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                        probe.bind(("127.0.0.1", port))
            except OSError:
                continue
            yield first
            return
    raise OSError("no port is free")
