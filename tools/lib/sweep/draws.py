"""Makes a draw from a seed and a number, and from nothing else."""

import random
from collections.abc import Sequence
from typing import TypeVar

from lib.sweep.events import EVENTS
from lib.sweep.kinds import KINDS
from lib.sweep.loads import LOADS
from lib.sweep.nodes import MIB
from lib.sweep.stage import Draw

# Small containers leave the least room, and are the fastest to fill.
SIZES_MIB = [128] * 16 + [256] * 6 + [512] * 2 + [1024]

Choice = TypeVar("Choice")


def draw_of(seed: int, number: int) -> Draw:
    def choose(name: str, choices: Sequence[Choice]) -> Choice:
        # Each parameter has its own generator, so a new row in one table leaves the other parameters as they are.
        return random.Random(f"{seed} {number} {name}").choice(choices)

    load = choose("load", list(LOADS))
    return Draw(
        number=number,
        container_bytes=choose("size", SIZES_MIB) * MIB,
        cores_count=choose("cores", range(1, 9)),
        are_all_cores_active=choose("active", (False, True)),
        has_maxmemory=choose("maxmemory", (False, True)),
        is_append_only=choose("appendonly", (False, True)),
        kind=choose("kind", list(KINDS)),
        load=load,
        connections_count=choose("connections", range(1, LOADS[load].connections_max + 1)),
        event=choose("event", list(EVENTS)),
    )
