"""The keys that an application asks its cache for, as numbers. Each call gives the same ones."""

import itertools
import random
from collections.abc import Callable, Iterator

ZIPF_EXPONENT = 0.9
# Spread evenly on a logarithmic scale from 32 to 1,024, so that they suit the size classes of no allocator.
VALUE_BYTES: list[int] = [round(32 * 32 ** (step * 389 % 1009 / 1008)) for step in range(1009)]
# A trace has so many requests and popular keys for each MiB of the cache, which holds about a tenth of these keys.
LENGTH_PER_MIB = 25_000


def value_bytes(number: int) -> int:
    return VALUE_BYTES[number % len(VALUE_BYTES)]


def zipf(length: int, keys_count: int | None = None) -> Iterator[int]:
    """`length` requests, by default for as many keys. The popularity of a key falls with a power of its number."""
    chance, power = random.Random(1).random, 1 - ZIPF_EXPONENT
    span = (keys_count or length) ** power - 1
    return (int((1 + span * chance()) ** (1 / power)) for _ in range(length))


def with_scans(length: int) -> Iterator[int]:
    """Four times, a scan reads half as many keys as the cache holds. Nobody asks for them again."""
    popular, scanned = zipf(length), itertools.count(length)
    for _ in range(4):
        yield from itertools.islice(scanned, length // 20)
        yield from itertools.islice(popular, length // 5)


def shifting(length: int) -> Iterator[int]:
    """A new key takes over the popularity of each key twice in the trace, at times that differ from key to key."""
    for position, number in enumerate(zipf(length)):
        yield number + length * ((2 * position + number * 2_654_435_761 % length) // length)


TRACES: dict[str, Callable[[int], Iterator[int]]] = {
    "Zipf": zipf,
    "Zipf with scans": with_scans,
    "Shifting hot set": shifting,
}
