"""The values that compression is measured with: generated records, or those of `--records`.

No data set has a record twice, because a dictionary would learn it.
"""

import argparse
import dataclasses
import functools
import hashlib
import json
import pathlib
import random
import statistics
import struct
import sys
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple, Self

from benchmark.resp import request
from benchmark.server import Failure, key

USER_FIELDS = (
    "user_id username email role locale csrf_token created_at last_seen_at ip_address user_agent cart_items "
    "authenticated"
).split()
LOCALES = "en-US en-US en-US en-GB de-DE fr-FR es-ES pt-BR ja-JP hi-IN".split()
ROLES = "customer customer customer customer guest seller support admin".split()
SYSTEMS = ("Windows NT 10.0; Win64; x64", "Macintosh; Intel Mac OS X", "X11; Linux x86_64", "iPhone", "Android 14")
STATES = "created paid packed shipped delivered returned".split()
WORDS_COUNT = 1 << 14
# Each generated record is made of so many random numbers of 32 bits.
DRAWS = struct.Struct("<64I")
SAMPLE_COUNT = 1000


def add_arguments(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("--only shapes, compression, compressed-cache and compression-latency")
    group.add_argument(
        "--records",
        metavar="FILE",
        type=pathlib.Path,
        nargs="+",
        help="files with one JSON object in each line, used as strings and as hashes (default: generated records)",
    )
    group.add_argument(
        "--record-keys",
        type=int,
        default=100_000,
        help="keys (default 100,000); compression also has ten times as many, and compression-latency three times",
    )
    group.add_argument("--record-cache-mib", type=int, default=24, help="resident size of a cache (default 24)")
    group.add_argument(
        "--with-program-files",
        action="store_true",
        help="that size includes the pages of the program's files; use it with a large cache",
    )
    group.add_argument("--record-pipeline", type=int, default=100, help="reads that a cache gets at once (default 100)")


class Value(NamedTuple):
    """The words of a request that follow the key."""

    words_count: int
    encoded: bytes

    @classmethod
    def of(cls, words: Sequence[object]) -> Self:
        return cls(len(words), request(*words).partition(b"\r\n")[2])

    def request(self, command: str, name: bytes) -> bytes:
        head = (self.words_count + 2, len(command), command.encode(), len(name), name)
        return b"*%d\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n" % head + self.encoded


@dataclasses.dataclass(frozen=True)
class DataSet:
    title: str
    is_hash: bool
    # Of the record with this number: one string, or fields and their values.
    words: Callable[[int], Sequence[bytes]]
    records_count: int = sys.maxsize

    def __str__(self) -> str:
        return self.title

    def value(self, number: int) -> Value:
        return Value.of(self.words(number))

    def write(self, number: int, value: Value | None = None) -> bytes:
        return (value or self.value(number)).request("HSET" if self.is_hash else "SET", key(number))

    def read(self, number: int) -> bytes:
        return request("HGETALL" if self.is_hash else "GET", key(number))

    def mean_bytes(self) -> float:
        """Of a string, or of all fields and values of a hash, in a sample."""
        numbers = range(min(SAMPLE_COUNT, self.records_count))
        return statistics.mean(sum(map(len, self.words(number))) for number in numbers)


@functools.cache
def vocabulary() -> list[str]:
    """Made-up words. As in a language, a few take many places of the list, and most have one."""
    chance = random.Random(1)
    syllables = [first + second for first in "bcdfghjklmnprstvwz" for second in ("a", "e", "i", "o", "u", "an", "er")]
    words = ["".join(chance.choices(syllables, k=chance.randint(2, 4))) for _ in range(WORDS_COUNT)]
    return [words[int(WORDS_COUNT ** chance.random()) - 1] for _ in range(WORDS_COUNT)]


def noise(number: int, bytes_count: int) -> bytes:
    """Random bytes that depend only on the number, so that records can be made in any order."""
    return hashlib.shake_128(b"%d" % number).digest(bytes_count)


def timestamp(draw: int) -> str:
    return f"2025-{draw % 12 + 1:02}-{draw % 23 + 1:02}T{draw % 19:02}:{draw % 59:02}:{draw % 53:02}Z"


def order(number: int) -> list[bytes]:
    """A JSON document with ids, times, an address, free text, and one to six items."""
    draws, words = DRAWS.unpack(noise(number, DRAWS.size)), vocabulary()
    word = [words[draw % WORDS_COUNT] for draw in draws[16:]]
    items = ",".join(
        f'{{"sku":"SKU-{draw % 1_000_000:06}","title":"{word[at]} {word[at + 6]} {word[at + 12]}",'
        f'"quantity":{draw % 3 + 1},"unit_price":{draw % 19_997 / 100},"currency":"EUR"}}'
        for at, draw in enumerate(draws[10 : 11 + draws[9] % 6])
    )
    document = (
        f'{{"order_id":{number},"token":"{draws[0]:08x}{draws[1]:08x}{draws[2]:08x}{draws[3]:08x}",'
        f'"status":"{STATES[draws[4] % len(STATES)]}","created_at":"{timestamp(draws[4])}",'
        f'"updated_at":"{timestamp(draws[5])}","customer":{{"id":{draws[6] % 10_000_000},'
        f'"name":"{word[18].title()} {word[19].title()}","email":"{word[18]}.{word[19]}@{word[20]}.example",'
        f'"locale":"{LOCALES[draws[6] % len(LOCALES)]}"}},"shipping_address":{{'
        f'"street":"{draws[7] % 499} {word[21].title()} Street","city":"{word[22].title()}",'
        f'"postal_code":"{draws[7] % 100_000:05}"}},"items":[{items}],"total":{draws[8] % 99_991 / 100},'
        f'"is_gift":{"false" if draws[8] % 8 else "true"},"note":"{" ".join(word[23 : 24 + draws[9] % 25])}"}}'
    )
    return [document.encode()]


def user(number: int) -> list[bytes]:
    """The 12 fields of a user's session. All values are short enough for the compact hashes of the peers."""
    draws, words = DRAWS.unpack(noise(number, DRAWS.size)), vocabulary()
    first, last, host = (words[draw % WORDS_COUNT] for draw in draws[:3])
    values = (
        str(number),
        f"{first}{draws[3] % 1000}",
        f"{first}.{last}@{host}.example",
        ROLES[draws[4] % len(ROLES)],
        LOCALES[draws[5] % len(LOCALES)],
        f"{draws[6]:08x}{draws[7]:08x}{draws[8]:08x}{draws[9]:08x}",
        timestamp(draws[10]),
        timestamp(draws[11]),
        ".".join(map(str, draws[12].to_bytes(4))),
        f"Mozilla/5.0 ({SYSTEMS[draws[13] % len(SYSTEMS)]}) Chrome/{110 + draws[13] % 29}.0",
        str(draws[14] % 10),
        "true" if draws[15] % 8 else "false",
    )
    return [word.encode() for pair in zip(USER_FIELDS, values, strict=True) for word in pair]


GENERATED = [DataSet("Generated JSON", False, order), DataSet("Generated hashes", True, user)]
RANDOM = DataSet("Random bytes", False, lambda number: [noise(number, 100 + number * 389 % 901)])


def flattened(value: object, path: str = "") -> Iterator[bytes]:
    """Fields and values. A nested field has a name like `address.lines.0`."""
    if value and isinstance(value, dict | list):
        for name, inner in value.items() if isinstance(value, dict) else enumerate(value):
            yield from flattened(inner, f"{path}.{name}" if path else str(name))
    else:
        yield path.encode(errors="replace")
        yield (value if isinstance(value, str) else json.dumps(value)).encode(errors="replace")


def of_file(path: pathlib.Path) -> list[DataSet]:
    """The different lines of a file, shuffled, so that the first ones are a fair sample."""
    try:
        lines = list(dict.fromkeys(filter(None, map(bytes.strip, path.read_bytes().splitlines()))))
    except OSError as error:
        raise Failure(f"--records: {error}") from error
    if not lines:
        raise Failure(f"--records: {path} is empty")
    random.Random(1).shuffle(lines)

    def fields(number: int) -> list[bytes]:
        try:
            words = list(flattened(json.loads(lines[number])))
        except ValueError as error:
            raise Failure(f"--records: {path} has a line that is not JSON: {lines[number][:100]!r}") from error
        # Different paths can have the same name, and a hash keeps the last.
        return [word for pair in dict(zip(words[::2], words[1::2], strict=True)).items() for word in pair]

    return [
        DataSet(f"{path.stem} as JSON", False, lambda number: [lines[number]], len(lines)),
        DataSet(f"{path.stem} as hashes", True, fields, len(lines)),
    ]


def data_sets(options: argparse.Namespace) -> list[DataSet]:
    return [data for path in options.records for data in of_file(path)] if options.records else GENERATED
