"""Decides whether a cell passes, with the peer's help, and words its lines."""

import contextlib
import statistics
import time

from lib.matrix.cells import Cell
from lib.matrix.sides import Program
from lib.matrix.trial import Outcome, Trial
from lib.sweep.trial import Result

RATIO_MAX = 1.15
DETAIL_LENGTH_MAX = 400


def judge(cell: Cell, trial: Trial, peer: Program | None) -> bool:
    """Runs the cell and prints it. Returns whether it has passed."""
    begun_s = time.monotonic()
    outcome = trial.run(cell)
    fault, remark = service_verdict(cell, outcome, trial, peer)
    # Noise can raise a ratio. It does not excuse a kill or a refusal.
    if not fault and is_costly(outcome):
        show(cell, outcome, begun_s, f"above {RATIO_MAX}, so once more on new nodes{remark}")
        trial.close()
        begun_s = time.monotonic()
        outcome = trial.run(cell)
        fault, remark = service_verdict(cell, outcome, trial, peer)
    faults = [text for text in (fault, f"the ratio exceeds {RATIO_MAX}" if is_costly(outcome) else "") if text]
    show(cell, outcome, begun_s, (f"FAILED: {'; '.join(faults)}" if faults else "ok") + remark)
    return not faults


def is_costly(outcome: Outcome) -> bool:
    return any(ratio > RATIO_MAX for ratio in outcome.ratios().values())


def service_verdict(cell: Cell, own: Outcome, trial: Trial, peer: Program | None) -> tuple[str, str]:
    """What is a fault apart from the CPU time, and a remark on a refusal that is none. Both may be empty."""
    if own.result is Result.SERVED:
        return "", ""
    text = f"the node {described(own)}"
    if own.result is not Result.REFUSED or peer is None:
        return text, ""
    with contextlib.closing(Trial(peer, trial.rounds_count)) as peer_trial:
        other = peer_trial.run(cell)
    text += f"; the peer {described(other)}"
    return ("", f" ({text})") if other.result in (Result.REFUSED, Result.KILLED) else (text, "")


def described(outcome: Outcome) -> str:
    detail = " ".join(outcome.detail.split())[:DETAIL_LENGTH_MAX]
    return outcome.result.value + (f": {detail}" if detail else "")


def show(cell: Cell, outcome: Outcome, begun_s: float, verdict: str) -> None:
    columns = [str(cell)]
    guards = []
    if outcome.figures:
        inside, outside = outcome.figures
        columns.append(f"used {inside.used_percent:2.0f}%")
        columns.append(f"faults {inside.page_faults_count:6}/{outside.page_faults_count:<6}")
        for name, ratio in outcome.ratios().items():
            inside_us, outside_us = (statistics.median(figures.cpu_us[name]) for figures in outcome.figures)
            columns.append(f"{name} {inside_us:6.2f}/{outside_us:<6.2f} us x{ratio:.2f}")
        guards = [("in the container", inside.guards), ("without one", outside.guards)]
    print("  ".join([*columns, f"{time.monotonic() - begun_s:4.1f} s", verdict]), flush=True)
    for place, names in guards:
        if names:
            print(f"{'':10}guards {place}: {', '.join(names)}", flush=True)
