"""A cluster node with append-only files and a replica, for the measurements that need one."""

import contextlib
from collections.abc import Iterator
from typing import NamedTuple

from benchmark.pairs.turns import Figures
from benchmark.server import START_LIMIT_S, Failure, Server, replica_of, wait_until
from benchmark.speed import comparison
from benchmark.workload import Workload


class Shard(NamedTuple):
    primary: Server
    replica: Server

    def measure(self, workload: Workload, seconds: float) -> Figures:
        """The figures of the primary. Returns when the replica has caught up, so that it slows no other server."""
        figures = comparison.measure(self.primary, workload, seconds)
        end = offset(self.primary)
        wait_until(lambda: offset(self.replica) >= end, f"the {self.replica.name} does not catch up")
        return figures


def offset(server: Server) -> int:
    return int(server.info_section("replication")["master_repl_offset"])


def settle(primary: Server) -> None:
    """Returns when the replica has all writes, and the primary does not rewrite its file."""
    with primary.explained(), primary.connect() as connection:
        # WAIT waits only for the writes up to the last one of its own connection.
        if connection.replies(("SET", "settled", 1), ("WAIT", 1, 1000 * START_LIMIT_S))[1] != 1:
            raise Failure(f"the replica of {primary.name} does not catch up\n{primary.log()}")
        wait_until(
            lambda: connection.info("persistence")["aof_rewrite_in_progress"] == "0",
            f"{primary.name} does not end its rewrite",
        )


@contextlib.contextmanager
def running(name: str, template: str, pin: str | None = None, replica_pin: str | None = None) -> Iterator[Shard]:
    """Starts a cluster of one primary and its replica, both with append-only files."""
    template = f"{template} --appendonly yes"
    with Server(name, template, cluster=True, pin=pin) as primary:
        with replica_of(primary, template, replica_pin) as replica:
            yield Shard(primary, replica)
