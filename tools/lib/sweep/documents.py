"""Hashes under many search indexes. A family of documents has one index for each of its tenants."""

import functools
import itertools
import random

from benchmark.resp import request

from lib.sweep.stage import Stage, noise, numbered

TENANTS_COUNT = 50
DOCUMENTS_PER_BATCH = 2 * TENANTS_COUNT
WORDS = [f"w{number}x" for number in range(20_000)]
# As in a language, a few words are common and most are rare.
WEIGHTS = list(itertools.accumulate(1 / (rank + 3) for rank in range(len(WORDS))))
SCHEMA = ("SCHEMA", "text", "TEXT", "user", "TAG", "SORTABLE", "price", "NUMERIC", "SORTABLE")


@functools.cache
def text(number: int) -> str:
    return " ".join(random.Random(number).choices(WORDS, cum_weights=WEIGHTS, k=150))


def document(key: str, number: int) -> bytes:
    """The request that writes a document of about 3 KB, of which a third is indexed."""
    fields = ("text", text(number), "user", f"user{number % 997}", "price", number % 89, "body", noise(number, 2000))
    return request("HSET", key, *fields)


def tenant(family: str, number: int) -> str:
    """The name of an index, and the start of the names of its keys."""
    return f"{family}{number % TENANTS_COUNT}"


def create_indexes(stage: Stage, family: str) -> None:
    for name in (tenant(family, number) for number in range(TENANTS_COUNT)):
        stage.send(request("FT.CREATE", name, "PREFIX", 1, f"{name}:", *SCHEMA))


def drop_indexes(stage: Stage, family: str) -> None:
    for number in range(TENANTS_COUNT):
        stage.send(request("FT.DROPINDEX", tenant(family, number)))


def add_family(stage: Stage, family: str, size_bytes: int) -> None:
    """Creates the indexes, and documents of about this size."""
    create_indexes(stage, family)
    numbers = range(DOCUMENTS_PER_BATCH)
    batch = b"".join(document(stage.key(tenant(family, number), number), number) for number in numbers)
    for number in range(size_bytes // len(batch)):
        stage.send(numbered(batch, number))
    stage.primary.wait_for_indexes()
