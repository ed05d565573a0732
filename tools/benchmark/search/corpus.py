"""Synthetic documents and queries. The same size gives the same bytes in each run.

| Field | Values |
|---|---|
| `status`, `region`, `category` | Tags with 2, 10 and 100 values |
| `owner` | A tag. About ten documents have the same |
| `price`, `serial` | A random number below a million, and the number of the document |
| `title`, `body` | 5 words, and 40 to 60 words. Their frequencies follow Zipf's law |
"""

import functools
import itertools
import random
from collections.abc import Callable

from benchmark.resp import request
from benchmark.search.servers import INDEX, WRITES_PIPELINE

SEED = 1
WORDS_COUNT = 50_000
TITLE_WORDS_COUNT = 4
PRICES_COUNT = 1_000_000
STATUSES_COUNT = 2
REGIONS_COUNT = 10
CATEGORIES_COUNT = 100
DOCUMENTS_PER_OWNER = 10
# The variants of a query with few hits, and of one with many.
LIGHT_COUNT = 128
HEAVY_COUNT = 16
FIELDS = "status region category owner price serial title body".split()
# A request with gaps for the length and the bytes of the key and of each value.
HSET = request("HSET", "?", *(word for field in FIELDS for word in (field, "?"))).replace(b"$1\r\n?", b"$%d\r\n%s")
CREATE = (
    f"FT.CREATE {INDEX} ON HASH PREFIX 1 doc: SCHEMA status TAG region TAG category TAG SORTABLE owner TAG "
    "price NUMERIC SORTABLE serial NUMERIC title TEXT body TEXT"
).split()
# Without `TIMEOUT 0`, the reference returns a part of the result after half a second.
QUERY_OPTIONS = "LIMIT 0 10 TIMEOUT 0 DIALECT 2".split()
GROUPS = "GROUPBY 1 @category REDUCE COUNT 0 AS count REDUCE AVG 1 @price AS mean SORTBY 2 @category ASC".split()


@functools.cache
def vocabulary() -> list[str]:
    """Words of two to four syllables, the most frequent first. None is an English stop word."""
    chance = random.Random(SEED)
    syllables = [consonant + vowel for consonant in "bcdfghklmnprstvz" for vowel in "aeiou"]
    endings = ["", "", "", "n", "r", "t", "s", "ng"]
    words: dict[str, None] = {}
    while len(words) < WORDS_COUNT:
        words["".join(chance.choices(syllables, k=chance.randint(2, 4))) + chance.choice(endings)] = None
    return list(words)


def owners_count(documents_count: int) -> int:
    return max(1, documents_count // DOCUMENTS_PER_OWNER)


def passage_maker(chance: random.Random) -> Callable[[int], bytes]:
    """Returns a function that gives a random passage of so many words, from one text of 570,000. That is faster than to
    draw each word."""
    words = [word for rank, word in enumerate(vocabulary(), 1) for _ in range(round(WORDS_COUNT / rank))]
    chance.shuffle(words)
    text = " ".join(words).encode()
    offsets = list(itertools.accumulate((len(word) + 1 for word in words), initial=0))

    def passage(words_count: int) -> bytes:
        first = int(chance.random() * (len(words) - words_count))
        return text[offsets[first] : offsets[first + words_count] - 1]

    return passage


def passages(count: int, words_count: int) -> list[bytes]:
    passage = passage_maker(random.Random(SEED))
    return [passage(words_count) for _ in range(count)]


def writes(documents_count: int) -> list[bytes]:
    """The HSET requests of all documents, in batches."""
    chance = random.Random(SEED)
    passage = passage_maker(chance)
    owners = owners_count(documents_count)

    def below(limit: int) -> int:
        return int(chance.random() * limit)

    def document(serial: int) -> bytes:
        key = b"doc:%d" % serial
        values = (
            b"s%d" % below(STATUSES_COUNT),
            b"r%d" % below(REGIONS_COUNT),
            b"c%d" % below(CATEGORIES_COUNT),
            b"o%d" % below(owners),
            b"%d" % below(PRICES_COUNT),
            b"%d" % serial,
            # No query has the last word, because the reference finds phrases that run from the title into the body.
            b"%s v%d" % (passage(TITLE_WORDS_COUNT), below(10)),
            passage(40 + below(21)),
        )
        return HSET % (len(key), key, *[part for value in values for part in (len(value), value)])

    starts = range(0, documents_count, WRITES_PIPELINE)
    return [b"".join(map(document, range(start, min(start + WRITES_PIPELINE, documents_count)))) for start in starts]


def search(query: str, *options: str) -> bytes:
    return request("FT.SEARCH", INDEX, query, *options, *QUERY_OPTIONS)


def queries(documents_count: int) -> dict[str, list[bytes]]:
    """The variants of each kind of query, by its name."""
    chance = random.Random(SEED + 1)
    words = vocabulary()

    def tag(field: str, values_count: int) -> str:
        return f"@{field}:{{{field[0]}{chance.randrange(values_count)}}}"

    def prices(share: float) -> str:
        width = int(PRICES_COUNT * share)
        low = chance.randrange(PRICES_COUNT - width)
        return f"@price:[{low} {low + width}]"

    def pair(ranks: slice) -> str:
        return " ".join(chance.sample(words[ranks], 2))

    def sorted_search() -> bytes:
        return search(f"{tag('region', REGIONS_COUNT)} {prices(0.1)}", "SORTBY", "price")

    def aggregate() -> bytes:
        return request("FT.AGGREGATE", INDEX, tag("region", REGIONS_COUNT), *GROUPS, *QUERY_OPTIONS)

    kinds: list[tuple[str, int, Callable[[], bytes]]] = [
        ("rare tag", LIGHT_COUNT, lambda: search(tag("owner", owners_count(documents_count)))),
        ("common tag", HEAVY_COUNT, lambda: search(tag("status", STATUSES_COUNT))),
        ("narrow range", LIGHT_COUNT, lambda: search(prices(0.001))),
        ("wide range", HEAVY_COUNT, lambda: search(prices(0.5))),
        ("one word", LIGHT_COUNT, lambda: search(chance.choice(words[100:1000]))),
        ("two words", LIGHT_COUNT, lambda: search(pair(slice(10, 200)))),
        # It names no field, because with `@body:` the reference also finds some phrases that are only in the title.
        ("phrase", HEAVY_COUNT, lambda: search(f'"{pair(slice(2, 30))}"')),
        # About 40 words have the same three letters first. The reference expands a prefix to 200 words at most.
        ("prefix", HEAVY_COUNT, lambda: search(f"{chance.choice(words)[:3]}*")),
        ("tag, range, SORTBY", HEAVY_COUNT, sorted_search),
        ("GROUPBY", HEAVY_COUNT, aggregate),
    ]
    return {name: [make() for _ in range(count)] for name, count, make in kinds}
