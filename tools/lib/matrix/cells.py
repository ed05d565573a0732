"""The axes of the matrix, and the requests of its load. It does no I/O."""

import dataclasses
import functools
import random

from benchmark.resp import MARK, request

from lib.sweep.nodes import MIB
from lib.sweep.stage import BLANK, noise

CLIENTS_COUNT = 8
# Without maxmemory, used_memory is this share of the container.
DATA_PERCENT = 80
# The clients of a cache use so many times the keys that have filled it, so it keeps evicting.
CACHE_KEYS_FACTOR = 1.25


@dataclasses.dataclass(frozen=True)
class Values:
    # Of the keys of one batch, which takes at most about 1.5 MB.
    sizes_bytes: tuple[int, ...]
    # The requests that a client sends at once. Half of them write.
    pipeline: int
    # How many pipelines each client sends in a turn, which then takes a few milliseconds.
    steps_count: int

    @functools.cached_property
    def contents(self) -> list[bytes]:
        return [noise(number, size) for number, size in enumerate(self.sizes_bytes)]

    @functools.cached_property
    def bulks(self) -> list[bytes]:
        return [bulk(content) for content in self.contents]

    @functools.cached_property
    def batch(self) -> bytes:
        """Writes the keys of one batch. `numbered` gives it its number."""
        return b"".join(request("SET", f"{BLANK}:{index}", content) for index, content in enumerate(self.contents))


@dataclasses.dataclass(frozen=True)
class Setup:
    has_files: bool
    has_replica: bool


CONTAINERS_MIB = (256, 1024)
# In the order of the amount of data, so that a cell only adds to the keys of the one before.
MAXMEMORY_PERCENTS = {"70": 70, "unset": None, "80": 80, "90": 90}
VALUES = {
    "100B": Values((100,) * 5000, pipeline=16, steps_count=8),
    # From 100 B to 100 KB, with as many values in each power of ten.
    "mixed": Values(tuple(round(100 * 1000 ** (step / 99)) for step in range(100)), pipeline=8, steps_count=2),
    "100KB": Values((100_000,) * 10, pipeline=2, steps_count=1),
}
SETUPS = {
    "plain": Setup(has_files=False, has_replica=False),
    "files": Setup(has_files=True, has_replica=False),
    "replica": Setup(has_files=False, has_replica=True),
    "both": Setup(has_files=True, has_replica=True),
}

# For each step, the pipeline of each client. Each pipeline ends with MARK.
Turn = list[list[bytes]]


@dataclasses.dataclass(frozen=True)
class Cell:
    container_mib: int
    values_name: str
    setup_name: str
    maxmemory_name: str

    def __str__(self) -> str:
        return f"{self.container_mib:4} MiB  {self.values_name:5}  {self.setup_name:7}  max {self.maxmemory_name:5}"

    @property
    def options(self) -> str:
        """What chooses this cell on the command line."""
        words = f"--mib {self.container_mib} --values {self.values_name} --setup {self.setup_name}"
        return f"{words} --maxmemory {self.maxmemory_name}"

    @property
    def values(self) -> Values:
        return VALUES[self.values_name]

    @property
    def setup(self) -> Setup:
        return SETUPS[self.setup_name]

    @property
    def container_bytes(self) -> int:
        return self.container_mib * MIB

    @property
    def maxmemory_bytes(self) -> int:
        """0 if it is unset."""
        return self.container_bytes * (MAXMEMORY_PERCENTS[self.maxmemory_name] or 0) // 100

    @property
    def turn_requests_count(self) -> int:
        return self.values.steps_count * CLIENTS_COUNT * self.values.pipeline

    def turn(self, batches_count: int, chance: random.Random) -> Turn:
        """GET and SET of random keys, for a node that so many batches have filled."""
        contents = self.values.bulks
        is_cache = self.maxmemory_bytes > 0
        keys_count = int(batches_count * len(contents) * (CACHE_KEYS_FACTOR if is_cache else 1))
        # An earlier cell may have evicted keys. Without maxmemory they must not come back, or the data would grow.
        words_count, condition = (3, b"") if is_cache else (4, bulk(b"XX"))

        def key() -> bytes:
            batch, index = divmod(int(chance.random() * keys_count), len(contents))
            return bulk(b"%0*d:%d" % (len(BLANK), batch, index))

        def pipeline() -> bytes:
            # `request` would take longer than the node.
            parts: list[bytes] = []
            for _ in range(self.values.pipeline // 2):
                heads = b"*2\r\n$3\r\nGET\r\n%s*%d\r\n$3\r\nSET\r\n%s" % (key(), words_count, key())
                parts += (heads, chance.choice(contents), condition)
            return b"".join([*parts, MARK])

        return [[pipeline() for _ in range(CLIENTS_COUNT)] for _ in range(self.values.steps_count)]


def bulk(word: bytes) -> bytes:
    """One word of a request."""
    return b"$%d\r\n%s\r\n" % (len(word), word)
