"""Clients that send one request at a time during an event, and keep their longest wait."""

import contextlib
import threading
import time
from collections.abc import Callable, Iterator

from benchmark.resp import Connection, Refused

from lib.large_keys.values import Words
from lib.sweep.clients import REDIRECTION
from lib.sweep.nodes import WAIT_LIMIT_S, Node, expect, wait_until

PAUSE_S = 0.002


class Probe:
    """Sends the requests of round 0, 1 and so on to the first of `nodes`, and follows redirections to the others."""

    def __init__(self, nodes: list[Node], rounds: Callable[[int], list[Words]]) -> None:
        self.nodes = nodes
        self.rounds = rounds
        self.rounds_count = 0
        self.longest_ms = 0.0
        self.error: Exception | None = None
        self.is_over = threading.Event()

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """The block begins after the first round. At its end, an error that the probe has met is raised."""
        thread = threading.Thread(target=self.run)
        thread.start()
        try:
            wait_until(lambda: self.rounds_count or self.error, f"the {self.nodes[0].name} does not answer")
            yield
        finally:
            self.is_over.set()
            thread.join()
        if self.error:
            raise self.error

    def run(self) -> None:
        try:
            with contextlib.ExitStack() as cleanup:
                connections = [cleanup.enter_context(self.connect(node)) for node in self.nodes]
                while not self.is_over.wait(PAUSE_S):
                    for words in self.rounds(self.rounds_count):
                        self.send(connections, words)
                    self.rounds_count += 1
        except Exception as error:
            self.error = error

    def connect(self, node: Node) -> Connection:
        """Waits for the port of a node that is starting."""
        while True:
            with contextlib.suppress(ConnectionRefusedError):
                return node.connect(WAIT_LIMIT_S)
            expect(node.process.poll() is None and not self.is_over.wait(PAUSE_S), f"the {node.name} has no port")

    def send(self, connections: list[Connection], words: Words) -> None:
        sent_s = time.perf_counter()
        while not self.is_answered(connections[0], words):
            expect(time.perf_counter() < sent_s + WAIT_LIMIT_S, f"{words[0]} is redirected without end")
            connections.reverse()
        self.longest_ms = max(self.longest_ms, 1000 * (time.perf_counter() - sent_s))

    def is_answered(self, connection: Connection, words: Words) -> bool:
        try:
            connection.call(*words)
        except Refused as error:
            if REDIRECTION.match(str(error)):
                return False
            if words != ("PING",) or "-LOADING" not in str(error):
                raise
        return True
