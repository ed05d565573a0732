"""What an event works with: the nodes of one cell, its clients, its figures, and the checks of the value."""

import contextlib
import dataclasses
from collections.abc import Iterator, Sequence

from benchmark.resp import request

from lib.large_keys.originals import KEY, Original
from lib.large_keys.probes import Probe
from lib.large_keys.processes import WatchedNode, run_tool
from lib.large_keys.values import Words
from lib.sweep.nodes import expect

# In the slot of the large key. After each write, the writer stores here how many it has made.
COUNT_KEY = f"{{{KEY}}}:writes"


@dataclasses.dataclass
class Figures:
    data_bytes: int
    # By the name of the client: writer, bystander, ping.
    waits_ms: dict[str, float] = dataclasses.field(default_factory=dict)
    # By the name of the process.
    peaks_bytes: dict[str, int] = dataclasses.field(default_factory=dict)
    failure: str = ""


class Cell:
    """The nodes end with `cleanup`."""

    def __init__(self, cleanup: contextlib.ExitStack, original: Original) -> None:
        self.cleanup = cleanup
        self.original = original
        self.nodes: list[WatchedNode] = []
        self.figures = Figures(original.data_bytes)
        # The writes to the large key that have been acknowledged.
        self.writes_count = 0

    def empty_node(self, name: str, options: str = "") -> WatchedNode:
        self.nodes.append(WatchedNode(self.cleanup, name, self.original.program, options, self.original.size_bytes))
        return self.nodes[-1]

    def full_node(self, name: str = "primary", options: str = "") -> WatchedNode:
        node = self.empty_node(name, options)
        node.start_from(self.original.snapshot)
        return node

    def run_tool(self, *words: object) -> None:
        self.figures.peaks_bytes["tool"] = run_tool(self.original.program, *words)

    @contextlib.contextmanager
    def peaks(self, *nodes: WatchedNode) -> Iterator[None]:
        """Notes the peaks of these nodes during the block."""
        for node in nodes:
            node.forget_peak()
            # A node may end before the next sample.
            node.note_peak()
        yield
        self.figures.peaks_bytes |= {node.name: node.last_peak_bytes() for node in nodes}

    @contextlib.contextmanager
    def probing(self, name: str, probe: Probe) -> Iterator[None]:
        with probe.running():
            yield
        self.figures.waits_ms[name] = probe.longest_ms

    def pings(self, node: WatchedNode) -> contextlib.AbstractContextManager[None]:
        return self.probing("ping", Probe([node], lambda _: [("PING",)]))

    def bystander(self, node: WatchedNode) -> contextlib.AbstractContextManager[None]:
        return self.probing("bystander", Probe([node], lambda number: [("SET", "other", number)]))

    @contextlib.contextmanager
    def clients(self, primary: WatchedNode, *others: WatchedNode) -> Iterator[None]:
        """Runs the writer and the bystander during the block. The large key may move to one of `others`."""
        writer = Probe([primary, *others], self.counted_write)
        with self.bystander(primary), self.probing("writer", writer):
            yield
        self.writes_count = writer.rounds_count

    def counted_write(self, number: int) -> list[Words]:
        return [self.original.write(number), ("SET", COUNT_KEY, number + 1)]

    def send_writes(self, node: WatchedNode, numbers: Sequence[int]) -> None:
        node.send_all([request(*words) for number in numbers for words in self.counted_write(number)])

    def expect_digest(self, node: WatchedNode, digest: bytes) -> None:
        expect(node.digest(KEY) == digest, f"WRONG DATA: the {node.name} has another value")

    def expect_earlier_value(self, node: WatchedNode) -> None:
        """The node must have the value of some moment. Its count of writes says which, and a new node repeats them."""
        count = int(node.call("GET", COUNT_KEY) or 0)
        expect(count > 0, f"WRONG DATA: the {node.name} lacks the writes before the event")
        reference = self.full_node("reference")
        self.send_writes(reference, range(count))
        digest = node.digest(KEY)
        if digest != reference.digest(KEY):
            # The moment may lie between a write and its count.
            self.send_writes(reference, [count])
            expect(digest == reference.digest(KEY), f"WRONG DATA: the {node.name} has a value that never existed")

    def expect_last_value(self, node: WatchedNode) -> None:
        count = int(node.call("GET", COUNT_KEY) or 0)
        expect(count == self.writes_count, f"WRONG DATA: the {node.name} has {count} of {self.writes_count} writes")
        reference = self.full_node("reference")
        self.send_writes(reference, range(count))
        self.expect_digest(node, reference.digest(KEY))
