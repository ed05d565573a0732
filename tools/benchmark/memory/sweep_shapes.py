"""The shapes of the sweep, and the requests that build, read and update them.

A shape is a type, a number of elements in each key, a range of their lengths, and maybe an expiry.
"""

import functools
import itertools
import math
import random
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from benchmark.resp import request

Words = tuple[object, ...]
DAY_S = 86_400
# Stands for the key in requests that many keys share, and has the length of a key.
KEY = b"<--- the key -->"
ELEMENTS_PER_REQUEST = 100
# The keys share so many elements. That would flatter compression, which is off by default.
POOL_ELEMENTS = 2000
# Bytes of an element. They vary, so that no size class of an allocator decides. A listpack takes at most 64.
LENGTHS = ((8, 8), (12, 32), (48, 64), (65, 100), (130, 300), (500, 1000), (2000, 4000))


def field(position: int) -> bytes:
    return b"f%d" % position


def score(position: int) -> float:
    """Times with a fraction, in no order."""
    return 1_700_000_000.5 + position * 7919 % 1_000_003


class Kind(NamedTuple):
    """A type, and how it is used. The functions get the position of an element and its bytes."""

    title: str
    # Elements in a key. Two neighbours stand on both sides of the type's threshold.
    counts: Sequence[int]
    command: Callable[[int], Words]
    element: Callable[[int, bytes], Words]
    read: Callable[[int, bytes], Words]
    # These requests leave the key as large as it was.
    update: Callable[[int, bytes], list[Words]]
    lengths: Sequence[tuple[int, int]] = LENGTHS
    elements_per_request: int = ELEMENTS_PER_REQUEST
    # About what a key takes without its elements, and what an element of this length takes in a compact form.
    key_bytes: int = 50
    stored_bytes: Callable[[int], int] = lambda length: length + 2
    # The bytes of an element, from its position, its length and the source of chance. No two are the same.
    text: Callable[[int, int, random.Random], bytes] = lambda position, length, chance: (
        b"%s%05x" % (chance.choice((b"g", b"m", b"t")), position)
    ).ljust(length, b".")


HASH = Kind(
    "hash",
    (1, 5, 30, 128, 512, 513, 100_000),
    lambda _: ("HSET", KEY),
    lambda at, text: (field(at), text),
    lambda at, _: ("HGET", KEY, field(at)),
    lambda at, text: [("HSET", KEY, field(at), text[::-1])],
)
SET = Kind(
    "set",
    (1, 5, 30, 128, 129, 100_000),
    lambda _: ("SADD", KEY),
    lambda _, text: (text,),
    lambda _, text: ("SISMEMBER", KEY, text),
    lambda _, text: [("SADD", KEY, text[::-1]), ("SREM", KEY, text[::-1])],
)
SORTED_SET = Kind(
    "sorted set",
    (1, 5, 30, 128, 129, 100_000),
    lambda _: ("ZADD", KEY),
    lambda at, text: (score(at), text),
    lambda _, text: ("ZSCORE", KEY, text),
    lambda at, text: [("ZINCRBY", KEY, 10_000 if at % 2 else -10_000, text)],
)
KINDS = (
    Kind(
        "string",
        (1,),
        lambda _: ("SET", KEY),
        lambda _, text: (text,),
        lambda *_: ("GET", KEY),
        lambda _, text: [("SET", KEY, text[::-1], "KEEPTTL")],
    ),
    Kind(
        "list",
        (1, 5, 30, 128, 1500, 100_000),
        lambda _: ("RPUSH", KEY),
        lambda _, text: (text,),
        lambda at, _: ("LINDEX", KEY, at),
        lambda _, text: [("RPUSH", KEY, text), ("LPOP", KEY)],
    ),
    HASH,
    HASH._replace(
        title="hash with one long value",
        counts=(5, 30, 128, 512),
        lengths=(LENGTHS[3], LENGTHS[5]),
        text=lambda at, length, chance: HASH.text(at, length if at == 2 else chance.randint(8, 24), chance),
    ),
    HASH._replace(
        title="hash with field expiry",
        command=lambda count: ("HSETEX", KEY, "EX", DAY_S, "FIELDS", count),
        update=lambda at, text: [("HSETEX", KEY, "EX", DAY_S + at, "FIELDS", 1, field(at), text[::-1])],
    ),
    SET,
    SET._replace(
        title="set of integers",
        counts=(1, 5, 30, 512, 513, 100_000),
        lengths=((8, 8), (12, 18)),
        stored_bytes=lambda length: 4 if length < 10 else 8,
        update=lambda _, text: [("SADD", KEY, b"-" + text), ("SREM", KEY, b"-" + text)],
        text=lambda at, length, _: b"%d" % (10 ** (length - 1) + at * 7919 % 1_000_003),
    ),
    SORTED_SET,
    SORTED_SET._replace(
        title="sorted set of one score",
        counts=(100_000,),
        element=lambda _, text: (0, text),
        update=lambda _, text: [("ZADD", KEY, 0, text[::-1]), ("ZREM", KEY, text[::-1])],
    ),
    Kind(
        "stream",
        (1, 5, 100, 101, 100_000),
        lambda _: ("XADD", KEY),
        lambda at, text: (f"{at + 1}-0", "f", text),
        lambda at, _: ("XRANGE", KEY, at + 1, "+", "COUNT", 1),
        lambda _, text: [("XADD", KEY, "MAXLEN", "~", 100_000, "*", "f", text)],
        elements_per_request=1,
        key_bytes=1000,
    ),
)


def key(number: int) -> bytes:
    return b"key:%012d" % number


class Shape(NamedTuple):
    kind: Kind
    size: int
    lengths: tuple[int, int]
    has_expiry: bool

    def __str__(self) -> str:
        lengths = " to ".join(map(str, sorted(set(self.lengths))))
        return f"{self.kind.title}: {self.size} of {lengths} bytes{', key expiry' if self.has_expiry else ''}"


# An expiry takes a few bytes in a key, so it is only added to small ones.
SHAPES = [
    Shape(kind, count, lengths, has_expiry)
    for kind in KINDS
    for count, lengths, has_expiry in itertools.product(kind.counts, kind.lengths, (False, True))
    if not has_expiry or count * lengths[1] <= 500 or kind.title == "string"
]


class Data:
    """Keys of one shape that take at least about `total_bytes` in a compact form."""

    def __init__(self, shape: Shape, total_bytes: int) -> None:
        chance, self.shape = random.Random(1), shape
        self.values = [
            [shape.kind.text(at, chance.randint(*shape.lengths), chance) for at in range(shape.size)]
            for _ in range(max(1, POOL_ELEMENTS // shape.size))
        ]
        pool_bytes = sum(shape.kind.stored_bytes(len(text)) for value in self.values for text in value)
        self.keys_count = math.ceil(total_bytes / (shape.kind.key_bytes + pool_bytes / len(self.values)))

    @functools.cached_property
    def patterns(self) -> list[list[bytes]]:
        """The requests that build each value at KEY, in pieces that a server may take at once."""
        kind, patterns = self.shape.kind, []
        for value in self.values:
            requests = []
            for first in range(0, len(value), kind.elements_per_request):
                texts = value[first : first + kind.elements_per_request]
                words = (word for at, text in enumerate(texts, first) for word in kind.element(at, text))
                requests.append(request(*kind.command(len(texts)), *words))
            if self.shape.has_expiry:
                requests.append(request("EXPIRE", KEY, DAY_S))
            step = ELEMENTS_PER_REQUEST // kind.elements_per_request + 1
            patterns.append([b"".join(requests[first : first + step]) for first in range(0, len(requests), step)])
        return patterns

    def requests(self) -> Iterator[bytes]:
        for number, pieces in zip(range(self.keys_count), itertools.cycle(self.patterns)):
            for piece in pieces:
                yield piece.replace(KEY, key(number))

    def operations(self, count: int) -> dict[str, bytes]:
        """The requests of `count` reads, and of as many updates, of any elements of any keys."""
        chance, reads, updates = random.Random(2), [], []
        for _ in range(count):
            number, at = chance.randrange(self.keys_count), chance.randrange(self.shape.size)
            text = self.values[number % len(self.values)][at]
            reads.append(request(*self.shape.kind.read(at, text)).replace(KEY, key(number)))
            updates += [request(*words).replace(KEY, key(number)) for words in self.shape.kind.update(at, text)]
        return {"read": b"".join(reads), "update": b"".join(updates)}
