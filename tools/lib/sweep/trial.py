"""Runs one draw on one program, and says what has happened."""

import contextlib
import dataclasses
import enum
import subprocess

from benchmark.resp import Refused
from benchmark.server import Failure

from lib.sweep.clients import Clients
from lib.sweep.events import EVENTS
from lib.sweep.kinds import LARGE_KINDS, fill, needs
from lib.sweep.loads import ALL_LOADS
from lib.sweep.nodes import MIB, Node, expect
from lib.sweep.operations import take_all_slots
from lib.sweep.stage import Draw, Stage

# A dying process closes its connections before it has ended.
END_LIMIT_S = 0.5


class Result(enum.Enum):
    SERVED = "serves it"
    # An error reply or a closed connection.
    REFUSED = "refuses"
    KILLED = "is killed"
    # All else: a crash, a deadline, a failed event, lost keys.
    BROKEN = "fails"
    UNSUPPORTED = "is skipped"


class Unsupported(Exception):
    """The peer lacks a command that the draw needs."""


@dataclasses.dataclass
class Outcome:
    result: Result = Result.SERVED
    detail: str = ""
    # The step that has run last.
    step: str = "start"
    used_percent: int = 0
    peaks_mib: list[int] = dataclasses.field(default_factory=list)


def run_trial(draw: Draw, program: str, is_peer: bool) -> Outcome:
    outcome = Outcome()
    errors: list[Exception] = []
    with contextlib.ExitStack() as cleanup:
        stage = Stage(cleanup, draw, program, is_peer, EVENTS[draw.event].is_cluster)
        try:
            stage.add_node("primary")
            if is_peer:
                require_commands(stage)
            play(stage, outcome, errors)
        except Unsupported as error:
            return Outcome(Result.UNSUPPORTED, str(error))
        except (Failure, Refused, OSError) as error:
            errors.append(error)
        outcome.result, outcome.detail = diagnose(stage, outcome.step, errors)
        outcome.peaks_mib = [node.peak_bytes // MIB for node in stage.nodes]
    return outcome


def require_commands(stage: Stage) -> None:
    draw = stage.draw
    for command in needs(draw.kind) + ALL_LOADS[draw.load].needs + EVENTS[draw.event].needs:
        if not stage.primary.has_command(command):
            raise Unsupported(f"it lacks {command}")


def play(stage: Stage, outcome: Outcome, errors: list[Exception]) -> None:
    draw = stage.draw
    event = EVENTS[draw.event]
    primary = stage.primary
    if stage.is_cluster:
        take_all_slots(primary)

    # The keys of the load and the event come last if the filling could evict them. Else they count towards its share.
    outcome.step = "filling"
    is_filled_first = draw.has_maxmemory and draw.kind not in LARGE_KINDS
    if is_filled_first:
        fill(stage)
    event.prepare(stage)
    rounds = ALL_LOADS[draw.load].prepare(stage)
    if not is_filled_first:
        fill(stage)
    outcome.used_percent = round(primary.info("used_memory") * 100 / draw.container_bytes)

    outcome.step = "preparation of the event"
    event.before(stage)
    outcome.step = "load"
    with Clients(stage, rounds, errors).running():
        event.run(stage)
    # A restart must not be blamed for an earlier kill.
    expect(not stage.killed_names(), "a node has been killed")
    outcome.step = "restart" if stage.is_restarting else "time after the load"
    event.after(stage)
    for node in stage.nodes:
        expect(node.call("PING") == b"PONG", f"the {node.name} does not answer")
    if stage.large_keys:
        expect(primary.field("stats", "evicted_keys") == "0", "the primary evicts, although its data have not grown")


def diagnose(stage: Stage, step: str, errors: list[Exception]) -> tuple[Result, str]:
    ended = [node for node in stage.nodes if errors and has_ended(node)]
    if killed := stage.killed_names():
        return Result.KILLED, f"the kernel has killed the {' and the '.join(killed)} in the {step}"
    if ended:
        node = ended[0]
        return Result.BROKEN, f"the {node.name} has ended ({node.process.returncode}): {errors[-1]} {node.log()[-300:]}"
    for error in errors:
        if not isinstance(error, Refused | ConnectionError):
            return Result.BROKEN, f"in the {step}: {type(error).__name__}: {error}"
    if errors:
        # The rest of the text quotes later replies and the request.
        return Result.REFUSED, str(errors[0]).split("\\r\\n")[0]
    return Result.SERVED, ""


def has_ended(node: Node) -> bool:
    with contextlib.suppress(subprocess.TimeoutExpired):
        node.process.wait(END_LIMIT_S)
    return node.process.returncode is not None
