"""Decides whether a draw shows a fault, with the peer's help, and words its line."""

import dataclasses
import time

from lib.sweep.events import EVENTS
from lib.sweep.kinds import needs
from lib.sweep.nodes import interrupted
from lib.sweep.stage import Draw
from lib.sweep.trial import Outcome, Result, run_trial

DETAIL_LENGTH_MAX = 400


@dataclasses.dataclass(frozen=True)
class Verdict:
    number: int
    is_fault: bool
    # The kernel has killed the node, and the peer too.
    is_shared_kill: bool
    # Without the peer's run.
    duration_s: float
    line: str


def judge(draw: Draw, server: str, peer: str | None) -> Verdict:
    begun_s = time.monotonic()
    own = run_trial(draw, server, is_peer=False)
    duration_s = time.monotonic() - begun_s
    is_fault = own.result is not Result.SERVED
    is_shared_kill = False
    text = f"{own.result.name}: {detail(own)}" if is_fault else "ok"
    if is_fault and peer and not interrupted.is_set():
        other = run_trial(draw, peer, is_peer=True)
        subject = "the peer"
        if other.result is Result.UNSUPPORTED:
            other, subject = run_trial(without_modules(draw), peer, is_peer=True), "with plain keys, the peer"
        text += f"; {subject} {other.result.value}" + (f": {detail(other)}" if other.detail else "")
        is_shared_kill = own.result is Result.KILLED and other.result is Result.KILLED
        if is_shared_kill or (own.result is Result.REFUSED and other.result in (Result.REFUSED, Result.KILLED)):
            is_fault = False
            text = f"ok, although {text}"
    peaks = "+".join(map(str, own.peaks_mib))
    line = f"{draw} used {own.used_percent:2}%  peak {peaks:>7} MiB {duration_s:5.1f} s  {text}"
    return Verdict(draw.number, is_fault, is_shared_kill, duration_s, line)


def without_modules(draw: Draw) -> Draw:
    """The same load on as much data, for a peer that lacks the draw's type or indexes."""
    kind = "4k-strings" if needs(draw.kind) else draw.kind
    return dataclasses.replace(draw, kind=kind, event="none" if EVENTS[draw.event].needs else draw.event)


def detail(outcome: Outcome) -> str:
    return " ".join(outcome.detail.split())[:DETAIL_LENGTH_MAX]
