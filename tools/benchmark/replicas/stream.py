"""How many cores a replica can fill before its core 0 is the limit: `tools/bench --only stream`.

This script is the primary. It sends prepared SETs as fast as the replica takes them, which a real primary on the same
few CPUs could not. The figure is all CPU time of the replica, divided by that of its core 0.
"""

import argparse
import random
import socket
import time

from benchmark.resp import PONG, receive, request
from benchmark.rounds import Report, median_and_range
from benchmark.server import Server, key, wait_until

CORES_COUNT = 16
KEYS_COUNT = 100_000
# By size of the values: the commands in one piece of the stream.
PIECES = {16: 100_000, 1024: 20_000}
PIECES_PER_ROUND = 20
TIMEOUT_S = 60
EMPTY_SNAPSHOT = b"REDIS0011\xff" + bytes(8)


def synchronise(replica: Server) -> socket.socket:
    """Makes the node a replica of this script, and returns the link."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(TIMEOUT_S)
        replica.ask("REPLICAOF", "127.0.0.1", listener.getsockname()[1])
        link, _ = listener.accept()
    link.settimeout(TIMEOUT_S)
    with replica.explained():
        while b"PSYNC" not in (asked := receive(link)):
            link.sendall(PONG * asked.count(b"PING") + b"+OK\r\n" * asked.count(b"REPLCONF"))
    link.sendall(b"+FULLRESYNC %s 0\r\n$%d\r\n%s" % (b"a" * 40, len(EMPTY_SNAPSHOT), EMPTY_SNAPSHOT))
    wait_until(lambda: replica.info_section("replication")["master_link_status"] == "up", "the link is not up")
    return link


def one_round(replica: Server, link: socket.socket, piece: bytes) -> tuple[float, float]:
    """Returns the pieces that the replica applies in a second, and the ratio of the CPU times."""

    def offset() -> int:
        return int(replica.info_section("replication")["slave_repl_offset"])

    end, before, begun_s = offset() + PIECES_PER_ROUND * len(piece), dict(replica.threads_cpu_ns()), time.monotonic()
    for _ in range(PIECES_PER_ROUND):
        link.sendall(piece)
    wait_until(lambda: offset() >= end, "the replica does not apply the stream")
    used_ns = {name: now_ns - before.get(name, 0) for name, now_ns in dict(replica.threads_cpu_ns()).items()}
    return PIECES_PER_ROUND / (time.monotonic() - begun_s), sum(used_ns.values()) / used_ns["core-0"]


def table(options: argparse.Namespace, slotcore: str) -> Report:
    lines: list[tuple[str, ...]] = [("Bytes of a value", "Million SETs a second", "Cores that it can fill")]
    rows: list[dict[str, object]] = []
    for value_bytes, count in PIECES.items():
        piece = b"".join(request("SET", key(random.randrange(KEYS_COUNT)), b"v" * value_bytes) for _ in range(count))
        template = f"{slotcore} --cores {CORES_COUNT} --active-cores all"
        with Server("replica", template) as replica, synchronise(replica) as link:
            # The first round creates the keys.
            rounds = [one_round(replica, link, piece) for _ in range(1 + options.rounds)][1:]
        rates, ratios = [pieces * count / 1e6 for pieces, _ in rounds], [ratio for _, ratio in rounds]
        lines.append((str(value_bytes), median_and_range(rates), median_and_range(ratios, 1)))
        rows.append({"test": "stream", "parameter": value_bytes, "rates": rates, "ratios": ratios})
    return lines, rows
