"""Misses of eviction policies in a model without a server: the table of `tools/bench --only policy-model`.

It has the traces of `hit-rates`. All policies get the same memory, from which they also pay for their own structures.
"""

import abc
import bisect
import collections
import itertools
import random

from benchmark.memory import traces
from benchmark.rounds import Report

CACHE_MIB = 16
# The name of a key, its header, its place in the table, and the allocator's rounding.
KEY_BYTES = 64


class Policy(abc.ABC):
    # For each cached key, beyond the 24 bits that every entry has.
    OWN_BYTES = 0

    def __init__(self, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes

    def size(self, key: int) -> int:
        return KEY_BYTES + self.OWN_BYTES + traces.value_bytes(key)

    @abc.abstractmethod
    def request(self, key: int) -> bool:
        """Whether the key was cached. If not, it is stored."""


class Sampled(Policy):
    """Evicts the key with the lowest rank, of five random ones and a pool of 16. Of equal ones, a large one."""

    def __init__(self, limit_bytes: int) -> None:
        super().__init__(limit_bytes)
        self.used_bytes, self.clock, self.chance = 0, itertools.count(), random.Random(2)
        self.ranks: dict[int, int] = {}
        self.keys: list[int] = []
        self.pool: list[tuple[int, float, int, int]] = []

    @abc.abstractmethod
    def next_rank(self, rank: int | None) -> int:
        """The rank after a request. A new key has none before."""

    def request(self, key: int) -> bool:
        rank = self.ranks.get(key)
        self.ranks[key] = self.next_rank(rank)
        if rank is None:
            self.keys.append(key)
            self.used_bytes += self.size(key)
            while self.used_bytes > self.limit_bytes:
                self.evict()
        return rank is not None

    def evict(self) -> None:
        for place in self.chance.choices(range(len(self.keys)), k=5):
            key = self.keys[place]
            bisect.insort(self.pool, (self.ranks[key], self.chance.random() - self.size(key).bit_length(), place, key))
        (rank, _, place, key), *self.pool = self.pool[:16]
        if self.keys[place : place + 1] == [key] and self.ranks[key] == rank:
            self.keys[place] = self.keys[-1]
            del self.keys[-1], self.ranks[key]
            self.used_bytes -= self.size(key)


class Lru(Sampled):
    def next_rank(self, rank: int | None) -> int:
        return next(self.clock)


class Lfu(Sampled):
    """With `lfu-log-factor 10`. The model has no minutes, so counters do not decay."""

    def next_rank(self, rank: int | None) -> int:
        return 0 if rank is None else rank + (self.chance.random() * (rank * 10 + 1) < 1)


class Queue:
    """Keys with their sizes, the oldest first."""

    def __init__(self) -> None:
        self.sizes: collections.OrderedDict[int, int] = collections.OrderedDict()
        self.bytes = 0

    def oldest(self) -> int:
        return next(iter(self.sizes))

    def add(self, key: int, size: int) -> None:
        self.sizes[key] = size
        self.bytes += size

    def remove(self, key: int) -> int:
        self.bytes -= self.sizes[key]
        return self.sizes.pop(key)

    def move(self, key: int, target: "Queue") -> None:
        target.add(key, self.remove(key))


class S3Fifo(Policy):
    """New keys pass a queue with a tenth of the memory. A use there, or soon after, leads to the main one."""

    # A place in a ring, and the fingerprint of one evicted key.
    OWN_BYTES = 8 + 4

    def __init__(self, limit_bytes: int) -> None:
        super().__init__(limit_bytes)
        self.small, self.main, self.ghosts = Queue(), Queue(), Queue()
        self.uses: dict[int, int] = {}

    def request(self, key: int) -> bool:
        if key in self.uses:
            self.uses[key] = min(3, self.uses[key] + 1)
            return True
        self.uses[key] = 0
        if key in self.ghosts.sizes:
            self.ghosts.move(key, self.main)
        else:
            self.small.add(key, self.size(key))
        while self.small.bytes + self.main.bytes > self.limit_bytes:
            self.advance(self.small if self.small.bytes > self.limit_bytes // 10 else self.main)
        while self.ghosts.bytes > self.limit_bytes:
            self.ghosts.remove(self.ghosts.oldest())
        return False

    def advance(self, queue: Queue) -> None:
        key = queue.oldest()
        if uses := self.uses.pop(key):
            self.uses[key] = uses - 1
            queue.move(key, self.main)
        elif queue is self.small:
            queue.move(key, self.ghosts)
        else:
            queue.remove(key)


class TinyLfu(Policy):
    """W-TinyLFU: a key leaves a window of 1 % for a segmented LRU, if it is more frequent than the victim there.

    The counts are exact, which flatters it: a real sketch has collisions.
    """

    # Two links of a list, and 16 counters of four bits.
    OWN_BYTES = 16 + 8

    def __init__(self, limit_bytes: int) -> None:
        super().__init__(limit_bytes)
        self.window, self.probation, self.protected = Queue(), Queue(), Queue()
        self.counts: collections.Counter[int] = collections.Counter()
        self.requested_bytes = 0

    def request(self, key: int) -> bool:
        self.count(key)
        for queue in (self.window, self.probation, self.protected):
            if key in queue.sizes:
                queue.move(key, queue if queue is self.window else self.protected)
                while self.protected.bytes > self.limit_bytes * 0.8:
                    self.protected.move(self.protected.oldest(), self.probation)
                return True
        self.window.add(key, self.size(key))
        while self.window.bytes > self.limit_bytes * 0.01:
            self.admit(self.window.oldest())
        return False

    def count(self, key: int) -> None:
        self.counts[key] = min(15, self.counts[key] + 1)
        self.requested_bytes += self.size(key)
        if self.requested_bytes > 10 * self.limit_bytes:
            self.counts = collections.Counter({other: count // 2 for other, count in self.counts.items()})
            self.requested_bytes //= 2

    def admit(self, key: int) -> None:
        self.window.move(key, self.probation)
        while self.probation.bytes + self.protected.bytes > self.limit_bytes * 0.99:
            victim = self.probation.oldest()
            # A victim that wins goes to the back. Otherwise one key that was popular would keep all new ones out.
            self.probation.move(victim, self.probation)
            self.probation.remove(victim if self.counts[key] > self.counts[victim] else key)


def misses_percent(policy: Policy, keys: list[int]) -> float:
    """Of the second half of the requests."""
    hits = list(map(policy.request, keys))[len(keys) // 2 :]
    return 100 * hits.count(False) / len(hits)


def table() -> Report:
    policies: dict[str, type[Policy]] = {"LRU": Lru, "LFU": Lfu, "S3-FIFO": S3Fifo, "TinyLFU": TinyLfu}
    report: Report = ([("Misses, %", *policies)], [])
    for title, trace in traces.TRACES.items():
        keys = list(trace(CACHE_MIB * traces.LENGTH_PER_MIB))
        misses = {name: misses_percent(policy(CACHE_MIB << 20), keys) for name, policy in policies.items()}
        report[0].append((title, *(f"{percent:.1f}" for percent in misses.values())))
        report[1].append({"test": "policy-model", "parameter": title, **misses})
    return report
