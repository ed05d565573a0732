"""Makes a draw from a seed and a number, and from nothing else."""

import random
from collections.abc import Sequence
from typing import TypeVar

from lib.sweep.events import EVENTS
from lib.sweep.kinds import KINDS, LARGE_KINDS
from lib.sweep.loads import LARGE_KEY_LOADS, LOADS
from lib.sweep.nodes import MIB
from lib.sweep.stage import Draw

# Small containers leave the least room, and are the fastest to fill.
SIZES_MIB = [128] * 16 + [256] * 6 + [512] * 2 + [1024]
# Large keys are filled element by element, which would take minutes in the largest container.
LARGE_SIZES_MIB = SIZES_MIB[:-1]
# Draws with large keys have their own numbers and tables, so they change no other draw of a seed.
FIRST_LARGE_NUMBER = 10_001

Choice = TypeVar("Choice")


def draw_of(seed: int, number: int) -> Draw:
    def choose(name: str, choices: Sequence[Choice]) -> Choice:
        # Each parameter has its own generator, so a new row in one table leaves the other parameters as they are.
        return random.Random(f"{seed} {number} {name}").choice(choices)

    is_large = number >= FIRST_LARGE_NUMBER
    loads = LARGE_KEY_LOADS if is_large else LOADS
    load = choose("load", list(loads))
    return Draw(
        number=number,
        container_bytes=choose("size", LARGE_SIZES_MIB if is_large else SIZES_MIB) * MIB,
        cores_count=choose("cores", range(1, 9)),
        are_all_cores_active=choose("active", (False, True)),
        has_maxmemory=choose("maxmemory", (False, True)),
        is_append_only=choose("appendonly", (False, True)),
        kind=choose("kind", list(LARGE_KINDS if is_large else KINDS)),
        load=load,
        connections_count=choose("connections", range(1, loads[load].connections_max + 1)),
        event=choose("event", list(EVENTS)),
    )
