"""Reads `INFO guards`, and decides which guards a load may set off. It does no I/O."""

import enum
import re
from collections.abc import Collection
from dataclasses import dataclass

LINE = re.compile(r"guard_\w+:count=(?P<count>\d+),usec=\d+,active=(?P<active>[01]),expected=(?P<expected>[\w+]+)")


class Occasion(enum.StrEnum):
    """A kind of load that calls for some guards. The values are the words of `expected`."""

    IMPORT = enum.auto()
    BACKUP = enum.auto()
    NEW_REPLICA = enum.auto()
    FAILOVER = enum.auto()
    MIGRATION = enum.auto()
    BULK_WRITES = enum.auto()
    LARGE_VALUES = enum.auto()


@dataclass(frozen=True)
class Guard:
    line: str
    count: int
    is_active: bool
    expected: frozenset[Occasion]

    def is_called_for(self, occasions: Collection[Occasion]) -> bool:
        return not self.expected.isdisjoint(occasions)


def parse_guards(info: str) -> list[Guard]:
    """Raises ValueError for a line or a word that it does not know, so that no guard escapes the test."""
    guards = []
    for line in info.splitlines():
        if not line.startswith("guard_"):
            continue
        fields = LINE.fullmatch(line)
        if fields is None:
            raise ValueError(f"INFO guards has a line of another form: {line}")
        words = [] if fields["expected"] == "none" else fields["expected"].split("+")
        guards.append(Guard(line, int(fields["count"]), fields["active"] == "1", frozenset(map(Occasion, words))))
    return guards
