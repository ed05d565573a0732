"""Runs the rounds of a load on a few connections, and notes what the nodes refuse."""

import contextlib
import itertools
import re
import threading
import time
from collections.abc import Iterator

from benchmark.resp import Connection, Refused

from lib.sweep.loads import Rounds
from lib.sweep.nodes import WAIT_LIMIT_S, Node, interrupted
from lib.sweep.stage import Stage

# The load runs alone for this time, so that the event meets full buffers, and a restart finds its writes.
LEAD_S = 0.5
LOAD_MIN_S = 1.5
# A longer event ends without load.
LOAD_MAX_S = 4
# What a cluster client follows or repeats.
REDIRECTION = re.compile(r"the server answered b.-(MOVED|ASK|TRYAGAIN) ")


class Clients:
    """The first error of any connection is added to `errors`."""

    def __init__(self, stage: Stage, rounds: Rounds, errors: list[Exception]) -> None:
        self.stage = stage
        self.rounds = rounds
        self.errors = errors
        self.numbers = itertools.count(1)
        self.has_answered = threading.Event()
        self.is_over = threading.Event()

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """The block begins when the load is under way. The load lasts as long as the block, within its limits."""
        begun_s = time.monotonic()
        threads = [
            threading.Thread(target=self.run, args=(begun_s + LOAD_MAX_S,))
            for _ in range(self.stage.draw.connections_count)
        ]
        for thread in threads:
            thread.start()
        try:
            self.has_answered.wait(WAIT_LIMIT_S)
            interrupted.wait(begun_s + LEAD_S - time.monotonic())
            yield
            if not self.stage.is_restarting:
                interrupted.wait(begun_s + LOAD_MIN_S - time.monotonic())
        finally:
            self.is_over.set()
            for thread in threads:
                thread.join()

    def run(self, deadline_s: float) -> None:
        try:
            with contextlib.ExitStack() as cleanup:
                connections = [cleanup.enter_context(node.connect(WAIT_LIMIT_S)) for node in self.serving_nodes()]
                while not self.is_over.is_set() and time.monotonic() < deadline_s:
                    self.send_round(connections)
                    self.has_answered.set()
        except Exception as error:
            self.note(error)
        finally:
            self.has_answered.set()

    def serving_nodes(self) -> list[Node]:
        return self.stage.nodes if self.stage.is_cluster else [self.stage.primary]

    def send_round(self, connections: list[Connection]) -> None:
        try:
            connections[0].must(self.rounds(next(self.numbers)))
        except Refused as error:
            if self.stage.is_cluster and REDIRECTION.match(str(error)):
                connections.reverse()
            else:
                # The load goes on, since a kill may follow.
                self.note(error)

    def note(self, error: Exception) -> None:
        if not self.stage.is_restarting and not self.errors:
            self.errors.append(error)
