"""Runs one cell, compares its figures with the limits and with the peer's, and words the result."""

import contextlib
from collections.abc import Iterator

from benchmark.resp import Refused
from benchmark.server import Failure

from lib.large_keys.cell import Cell, Figures
from lib.large_keys.events import Event
from lib.large_keys.originals import Original
from lib.sweep.nodes import MIB
from lib.sweep.trial import has_ended

WAIT_MAX_MS = 10
PEAK_MAX_PERCENT = 110
PEAK_SLACK_BYTES = 16 * MIB
FAILURE_LENGTH_MAX = 600
# What a node or a tool can cause. Any other exception is a fault of this program.
ERRORS = (Failure, Refused, OSError)


def measure(original: Original, event: Event) -> Figures:
    with contextlib.ExitStack() as cleanup:
        cell = Cell(cleanup, original)
        try:
            event.run(cell)
        except ERRORS as error:
            ended = [node for node in cell.nodes if has_ended(node)]
            ends = [f"the {node.name} has ended ({node.process.returncode}): {node.log()[-300:]}" for node in ended]
            cell.figures.failure = in_one_line("; ".join([*ends, str(error)]))
        return cell.figures


def in_one_line(text: str) -> str:
    return " ".join(text.split())[:FAILURE_LENGTH_MAX]


def long_waits(own: Figures, peer: Figures | None) -> Iterator[str]:
    for name, wait_ms in own.waits_ms.items():
        limit_ms = max(WAIT_MAX_MS, peer.waits_ms.get(name, 0) if peer else 0)
        if wait_ms > limit_ms:
            yield f"{name} over {limit_ms:.0f} ms"


def high_peaks(own: Figures, peer: Figures | None, event: Event, is_queue: bool) -> Iterator[str]:
    tight_bytes = own.data_bytes * PEAK_MAX_PERCENT // 100 + PEAK_SLACK_BYTES
    limits_bytes = {event.loader: tight_bytes} if event.loader else {}
    if event.has_snapshot and is_queue:
        limits_bytes["primary"] = tight_bytes
    elif event.has_snapshot and peer and "primary" in peer.peaks_bytes:
        limits_bytes["primary"] = max(tight_bytes, peer.peaks_bytes["primary"])
    for name, limit_bytes in limits_bytes.items():
        if own.peaks_bytes.get(name, 0) > limit_bytes:
            yield f"{name} over {limit_bytes / own.data_bytes:.2f}x"


def described(figures: Figures) -> str:
    waits = " ".join(f"{name} {wait_ms:.0f}" for name, wait_ms in figures.waits_ms.items())
    peaks = " ".join(f"{name} {peak / figures.data_bytes:.2f}x" for name, peak in figures.peaks_bytes.items())
    return f"{figures.data_bytes / MIB:4.0f} MiB  {waits + ' ms' if waits else '':37} {peaks:38}"
