"""What a load consists of, and its file for the load generator (load.rs) and for the projection."""

import atexit
import dataclasses
import functools
import itertools
import pathlib
import random
import shutil
import struct
import tempfile
from collections.abc import Callable, Iterable, Iterator, Sequence

from benchmark.resp import request

Command = Sequence[object]
# A file has about this many requests, unless they are large.
REQUESTS_COUNT, FILE_BYTES_MAX = 40_000, 16 << 20
# The data is sent in pieces of so many commands.
DATA_PIPELINE = 200


@dataclasses.dataclass(frozen=True)
class Workload:
    """Each connection sends `pipeline` operations, waits for their replies, and repeats that."""

    name: str
    # Makes one operation, which is one or more commands. Random numbers come from the module `random`.
    operation: Callable[[], Sequence[Command]]
    # Makes the keys that must exist before.
    data: Callable[[], Iterable[Command]] = tuple
    pipeline: int = 16
    connections: int = 16
    # More options of load.rs.
    options: tuple[object, ...] = ()
    requests_count: int = REQUESTS_COUNT

    def __str__(self) -> str:
        return self.name

    def pipelines(self) -> Iterator[list[Command]]:
        """Endless, and the same each time."""
        random.seed(1)
        while True:
            yield [command for _ in range(self.pipeline) for command in self.operation()]


@functools.cache
def data_requests(data: Callable[[], Iterable[Command]]) -> list[bytes]:
    """The encoded commands of `Workload.data`."""
    random.seed(2)
    return [request(*command) for command in data()]


@functools.cache
def folder() -> pathlib.Path:
    path = tempfile.mkdtemp(prefix="slotcore-loads-")
    atexit.register(shutil.rmtree, path, ignore_errors=True)
    return pathlib.Path(path)


def write_pipelines(pipelines: Iterable[Sequence[bytes]]) -> pathlib.Path:
    with tempfile.NamedTemporaryFile(dir=folder(), delete=False) as file:
        for requests in pipelines:
            joined = b"".join(requests)
            file.write(struct.pack("<II", len(requests), len(joined)) + joined)
    return pathlib.Path(file.name)


@functools.cache
def load_file(workload: Workload) -> pathlib.Path:
    """The file with the pipelines of a workload."""

    def enough() -> Iterator[list[bytes]]:
        count = size_bytes = 0
        for commands in workload.pipelines():
            requests = [request(*command) for command in commands]
            yield requests
            count, size_bytes = count + len(requests), size_bytes + sum(map(len, requests))
            if count >= workload.requests_count or size_bytes >= FILE_BYTES_MAX:
                return

    return write_pipelines(enough())


@functools.cache
def data_file(data: Callable[[], Iterable[Command]]) -> pathlib.Path:
    """A file in the same format, with the commands of `Workload.data`."""
    requests = iter(data_requests(data))
    return write_pipelines(iter(lambda: list(itertools.islice(requests, DATA_PIPELINE)), []))
