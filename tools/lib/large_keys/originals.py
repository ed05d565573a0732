"""Builds a large value once, and keeps it in a snapshot from which the nodes of all its cells start."""

import contextlib
import dataclasses
import pathlib
import tempfile

from lib.large_keys.processes import Program, WatchedNode
from lib.large_keys.values import Value
from lib.sweep import operations
from lib.sweep.nodes import WAIT_LIMIT_S

KEY = "large"


@dataclasses.dataclass(frozen=True)
class Original:
    program: Program
    value: Value
    size_bytes: int
    snapshot: pathlib.Path
    digest: bytes
    # used_memory of a node that has started from the snapshot.
    data_bytes: int

    def write(self, number: int) -> tuple[object, ...]:
        return self.value.write(KEY, number, self.value.elements_count(self.size_bytes))


def build(cleanup: contextlib.ExitStack, program: Program, value: Value, size_bytes: int) -> Original | None:
    """The snapshot is removed with `cleanup`. Returns None if the program is a peer that lacks the type."""
    snapshot = pathlib.Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="slotcore-bench-")), "dump.rdb")
    with contextlib.ExitStack() as nodes:
        node = WatchedNode(nodes, "builder", program, "", size_bytes)
        if program.is_peer and not all(node.has_command(str(words[0])) for words in value.add(KEY, range(1))):
            return None
        with node.explained(), node.connect(WAIT_LIMIT_S) as connection:
            for _, batch in value.batches(KEY, size_bytes):
                connection.must(batch)
        digest = node.digest(KEY)
        operations.save(node)
        node.snapshot.rename(snapshot)
        node.start_from(snapshot)
        return Original(program, value, size_bytes, snapshot, digest, node.info("used_memory"))
