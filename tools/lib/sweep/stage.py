"""What the kind, the load and the event of one draw share: its parameters, its nodes and the names of its keys."""

import base64
import contextlib
import dataclasses
import random
import shlex

from lib.cgroups import Group
from lib.sweep.nodes import MIB, WAIT_LIMIT_S, Node, expect, interrupted

MAXMEMORY_PERCENT = 70
DATA_PERCENT = 60
# Requests are encoded once, with this in the name of each key. `numbered` puts a number in its place, which is fast.
BLANK = "@@@@@@"
# No value begins with "-", so a client can find errors without parsing the replies.
NOISE = base64.b64encode(random.Random(0).randbytes(3 * MIB))


@dataclasses.dataclass(frozen=True)
class Draw:
    number: int
    container_bytes: int
    cores_count: int
    are_all_cores_active: bool
    has_maxmemory: bool
    is_append_only: bool
    kind: str
    load: str
    connections_count: int
    event: str

    def __str__(self) -> str:
        cores = f"{self.cores_count} {'all' if self.are_all_cores_active else 'auto'}"
        maxmemory = f"{MAXMEMORY_PERCENT}%" if self.has_maxmemory else "unset"
        load = f"{self.load} x{self.connections_count}"
        return (
            f"{self.number:5} {self.container_bytes // MIB:4} MiB  cores {cores:6}  max {maxmemory:5}  "
            f"aof {'yes' if self.is_append_only else 'no':3}  {self.kind:13} {load:17} {self.event:12}"
        )


class Stage:
    """The nodes end with `cleanup`. The first of them is the primary."""

    def __init__(
        self, cleanup: contextlib.ExitStack, draw: Draw, program: str, is_peer: bool, is_cluster: bool
    ) -> None:
        self.cleanup = cleanup
        self.draw = draw
        self.is_cluster = is_cluster
        self.command = f"{program} {shlex.join(settings(draw, is_peer, is_cluster))}"
        self.groups: dict[str, Group] = {}
        self.nodes: list[Node] = []
        # The requests that write one batch of the kind's keys, and how many batches have filled the primary.
        self.batches: list[bytes] = []
        self.batches_count = 0
        # The keys of a large kind, each with its count of elements.
        self.large_keys: dict[str, int] = {}
        # While this is true, the load may lose its connections.
        self.is_restarting = False
        # What DBSIZE must say after a restart, if that is known.
        self.saved_keys_count: int | None = None

    @property
    def primary(self) -> Node:
        return self.nodes[0]

    def add_node(self, name: str, options: str = "") -> Node:
        """Starts a node in a new container."""
        group = self.groups[name] = Group(self.cleanup, self.draw.container_bytes)
        self.nodes.append(Node(self.cleanup, name, f"{self.command} {options}", group))
        return self.nodes[-1]

    def killed_names(self) -> list[str]:
        """The nodes in whose container the kernel has killed a process."""
        return [name for name, group in self.groups.items() if group.kills_count()]

    def key(self, family: str, number: int) -> str:
        """The name of a key, with a blank. In a cluster, the blank is the hash tag."""
        return f"{family}:{{{BLANK}}}:{number}" if self.is_cluster else f"{family}:{BLANK}:{number}"

    def send(self, requests: bytes) -> None:
        """Raises Refused if the primary answers one of these requests with an error."""
        expect(not interrupted.is_set(), "interrupted")
        if self.primary.filler is None:
            self.primary.filler = self.primary.connect(WAIT_LIMIT_S)
        self.primary.filler.must(requests)


def settings(draw: Draw, is_peer: bool, is_cluster: bool) -> list[str]:
    # Default save points can begin a snapshot at any moment of a slot move.
    save = "1 1" if is_cluster else ""
    words = ["--save", save, "--repl-diskless-sync-delay", "0", "--appendonly", "yes" if draw.is_append_only else "no"]
    if draw.has_maxmemory:
        words += ["--maxmemory", str(draw.container_bytes * MAXMEMORY_PERCENT // 100)]
        words += ["--maxmemory-policy", "allkeys-lru"]
    if is_cluster:
        words += ["--cluster-enabled", "yes"]
    if not is_peer:
        words += ["--cores", str(draw.cores_count), "--active-cores", "all" if draw.are_all_cores_active else "auto"]
    return words


def numbered(requests: bytes, number: int) -> bytes:
    return requests.replace(BLANK.encode(), b"%0*d" % (len(BLANK), number))


def noise(number: int, size_bytes: int) -> bytes:
    """A value of less than 4 MiB that hardly compresses. It differs by `number`."""
    start = number * 104_729 % (len(NOISE) - size_bytes)
    return NOISE[start : start + size_bytes]
