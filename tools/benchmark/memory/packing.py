"""Waits for what a node does to idle values in the background: it may compress them."""

import time
from collections.abc import Sequence

from benchmark.server import Failure, Server

DIRECTIVE = "value-compression"
LOOK_S = 0.25
# Longer than a value needs to become idle.
QUIET_S = 3
# A resident size has settled while it stays within this share.
TOLERANCE = 0.002
LIMIT_S = 600


def can_compress(template: str) -> bool:
    """An older slotcore lacks the directive. Then this says so."""
    with Server("slotcore", f"{template} --cores 1") as server:
        has_directive = bool(server.call("CONFIG", "GET", DIRECTIVE))
    if not has_directive:
        print(f"slotcore has no {DIRECTIVE}, so it is measured without", flush=True)
    return has_directive


def settle(servers: Sequence[Server], quiet_s: float = QUIET_S) -> None:
    """Returns when no server has packed or changed its resident size for `quiet_s`. Raises Failure after LIMIT_S."""
    begun = quiet_since = time.monotonic()
    sizes = {server: server.resident_bytes() for server in servers}
    while time.monotonic() - quiet_since < quiet_s:
        time.sleep(LOOK_S)
        for server in servers:
            is_packing = server.info_section("memory").get("packing_in_progress") == "1"
            size = server.resident_bytes()
            if is_packing or abs(size - sizes[server]) > TOLERANCE * size:
                sizes[server], quiet_since = size, time.monotonic()
                if quiet_since - begun > LIMIT_S:
                    what = "still packs values" if is_packing else "has no steady resident size"
                    raise Failure(f"{server.name} {what} after {LIMIT_S} s")
