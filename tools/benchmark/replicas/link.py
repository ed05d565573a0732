"""A link between a replica and its primary: a proxy on loopback that counts bytes, and can limit their rate."""

import contextlib
import math
import multiprocessing
import socket
import threading
import time
from collections.abc import Callable, Iterator

from benchmark.resp import HOST

MB = 1_000_000
PROCESSES = multiprocessing.get_context("fork")
# Connections take turns with pieces of at most this size.
PIECE_BYTES = 64 << 10
# Small, so that what the link has not carried waits on the primary, and not in the proxy.
RECEIVE_BUFFER_BYTES = 128 << 10
# A proxy that wakes up late makes up for at most so much time.
CATCH_UP_S = 0.05


@contextlib.contextmanager
def in_process(work: Callable[[], None]) -> Iterator[multiprocessing.process.BaseProcess]:
    """Runs `work` in a forked process, so that it shares no interpreter lock. Kills it at the end of the block."""
    process = PROCESSES.Process(target=work, daemon=True)
    process.start()
    try:
        yield process
    finally:
        process.kill()
        process.join()


class Link:
    """Forwards `port` to the primary. All connections share the rate from the primary. The way back has no limit."""

    def __init__(self, listener: socket.socket, primary_port: int, bytes_per_s: float) -> None:
        self.listener = listener
        self.port: int = listener.getsockname()[1]
        self.primary_port = primary_port
        self.bytes_per_s = bytes_per_s
        self.carried = PROCESSES.RawArray("q", 1)
        self.lock = threading.Lock()
        self.free_at = 0.0

    def carried_bytes(self) -> int:
        """From the primary, on all connections so far."""
        return int(self.carried[0])

    def serve(self) -> None:
        while True:
            threading.Thread(target=self.forward, args=(self.listener.accept()[0],), daemon=True).start()

    def forward(self, replica: socket.socket) -> None:
        with replica, socket.socket() as primary, contextlib.suppress(OSError):
            primary.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
            primary.connect((HOST, self.primary_port))
            for end in (replica, primary):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            back = threading.Thread(target=pump, args=(replica, primary, lambda _: None), daemon=True)
            back.start()
            pump(primary, replica, self.take_turn)
            back.join()

    def take_turn(self, bytes_count: int) -> None:
        """Waits until the link has carried a piece. A connection queues one piece at a time, so all get their turn."""
        with self.lock:
            self.free_at = max(self.free_at, time.monotonic() - CATCH_UP_S) + bytes_count / self.bytes_per_s
            self.carried[0] += bytes_count
            wait_s = self.free_at - time.monotonic()
        if wait_s > 0:
            time.sleep(wait_s)


def pump(source: socket.socket, target: socket.socket, before_piece: Callable[[int], None]) -> None:
    """Copies one direction, and passes its end on. An error ends both directions."""
    room = memoryview(bytearray(PIECE_BYTES))
    try:
        while count := source.recv_into(room):
            before_piece(count)
            target.sendall(room[:count])
        target.shutdown(socket.SHUT_WR)
    except OSError:
        for end in (source, target):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)


@contextlib.contextmanager
def link_to(primary_port: int, bytes_per_s: float = math.inf) -> Iterator[Link]:
    with socket.create_server((HOST, 0)) as listener:
        link = Link(listener, primary_port, bytes_per_s)
        with in_process(link.serve):
            yield link
