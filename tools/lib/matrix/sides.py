"""One side of a comparison: a primary, perhaps its replica, and their clients. It measures, and never judges."""

import contextlib
import os
import pathlib
from typing import NamedTuple

from benchmark.resp import MARK, MARK_REPLY, Connection

from lib.cgroups import Group
from lib.matrix.cells import CLIENTS_COUNT, DATA_PERCENT, Cell, Turn
from lib.ordinary.guards import parse_guards
from lib.sweep.nodes import WAIT_LIMIT_S, Node, expect, interrupted, wait_until
from lib.sweep.operations import wait_for_link
from lib.sweep.stage import numbered

# A rewrite or a snapshot would fall into the turns of one side by chance.
SETTINGS = "--save '' --auto-aof-rewrite-percentage 0 --repl-diskless-sync-delay 0 --maxmemory-policy allkeys-lru"
# Without polling, CPU time means work.
OWN_SETTINGS = "--busy-poll-us 0"
REPLICA_WAIT_MS = 200


class Program(NamedTuple):
    command: str
    is_peer: bool = False


class Side:
    """The nodes end with `cleanup`. With `is_contained`, each of them has the cell's container to itself."""

    def __init__(self, cleanup: contextlib.ExitStack, program: Program, cell: Cell, is_contained: bool) -> None:
        self.batches_count = 0
        # The first error reply in the present cell.
        self.refusal = ""
        command = f"{program.command} {SETTINGS} {'' if program.is_peer else OWN_SETTINGS}"
        command += f" --maxmemory {cell.maxmemory_bytes} --appendonly {'yes' if cell.setup.has_files else 'no'}"
        limit_bytes = cell.container_bytes if is_contained else None
        self.primary = Node(cleanup, "primary", command, Group(cleanup, limit_bytes))
        self.nodes = [self.primary]
        if cell.setup.has_replica:
            command += f" --replicaof 127.0.0.1 {self.primary.port}"
            self.nodes.append(Node(cleanup, "replica", command, Group(cleanup, limit_bytes)))
            wait_for_link(*self.nodes)
        self.clients = [cleanup.enter_context(self.primary.connect(WAIT_LIMIT_S)) for _ in range(CLIENTS_COUNT)]

    def begin(self, cell: Cell) -> None:
        """Takes the cell's maxmemory, and forgets the counts of the cell before."""
        self.refusal = ""
        for node in reversed(self.nodes):
            node.call("CONFIG", "SET", "maxmemory", cell.maxmemory_bytes)
            node.call("CONFIG", "RESETSTAT")

    def fill(self, cell: Cell) -> None:
        """Adds keys until a cache evicts, or until the data of another node have their share of the container."""
        # Ten times the container fills even a node that compresses its values.
        for _ in range(10 * cell.container_bytes // sum(cell.values.sizes_bytes)):
            if self.is_full(cell):
                return
            self.add_batch(cell)
        expect(self.refusal, "the primary does not become full")

    def is_full(self, cell: Cell) -> bool:
        if cell.maxmemory_bytes:
            return self.clients[0].info("stats")["evicted_keys"] != "0"
        return self.used_percent(cell) >= DATA_PERCENT

    def used_percent(self, cell: Cell) -> float:
        return int(self.clients[0].info("memory")["used_memory"]) * 100 / cell.container_bytes

    def add_batch(self, cell: Cell) -> None:
        self.play([[numbered(cell.values.batch, self.batches_count) + MARK]])
        self.batches_count += 1

    def play(self, turn: Turn) -> None:
        """Returns when the replica has the writes. After an error reply it goes on, since a kill may follow."""
        expect(not interrupted.is_set(), "interrupted")
        for pipelines in turn:
            clients = self.clients[: len(pipelines)]
            for client, pipeline in zip(clients, pipelines, strict=True):
                client.socket.sendall(pipeline)
            for client in clients:
                self.note_refusal(client.receive_until(MARK_REPLY))
        if len(self.nodes) > 1:
            wait_until(lambda: self.has_replicated(clients[-1]), "the replica is behind")

    def note_refusal(self, replies: bytearray) -> None:
        # Values have no "-". The reply to a missing key and the mark have one, but not at the start of a line.
        at = replies.find(b"-")
        while at > 0 and not replies.endswith(b"\n", 0, at):
            at = replies.find(b"-", at + 1)
        if at >= 0 and not self.refusal:
            self.refusal = replies[at : replies.find(b"\r", at)].decode(errors="replace")

    def has_replicated(self, client: Connection) -> bool:
        expect(self.nodes[1].process.poll() is None, "the replica has ended")
        return bool(client.call("WAIT", 1, REPLICA_WAIT_MS))

    def run_on(self, cpus: list[int]) -> None:
        for node in self.nodes:
            for thread in pathlib.Path(f"/proc/{node.process.pid}/task").glob("*"):
                # The thread may have ended, and the kernel may keep the workers of io_uring where they are.
                with contextlib.suppress(OSError):
                    os.sched_setaffinity(int(thread.name), cpus)

    def cpu_ns(self) -> list[int]:
        """For each node."""
        return [node.process_cpu_ns() for node in self.nodes]

    def page_faults_count(self) -> int:
        """Of all nodes, minor and major."""
        count = 0
        for node in self.nodes:
            # The name of the program stands in parentheses, and may have spaces.
            fields = pathlib.Path(f"/proc/{node.process.pid}/stat").read_text().rpartition(")")[2].split()
            count += int(fields[7]) + int(fields[9])
        return count

    def acted_guards(self) -> list[str]:
        """Such as `replica guard_NAME:count=3`, for the present cell."""
        return [
            f"{node.name} {guard.line.split(',')[0]}"
            for node in self.nodes
            for guard in parse_guards(node.call("INFO", "guards").decode())
            if guard.count > 0
        ]

    def killed_names(self) -> list[str]:
        return [node.name for node in self.nodes if node.group.kills_count()]
