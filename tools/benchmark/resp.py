"""The RESP client of all measurements. It only connects to 127.0.0.1."""

import functools
import socket
import ssl
import time
from typing import Any, Self

HOST = "127.0.0.1"
TIMEOUT_S = 120


class Refused(ValueError):
    """The server has answered with an error."""


def request(*words: object) -> bytes:
    """Encodes one request. A word that is not bytes is sent as its text."""
    parts = [b"*%d\r\n" % len(words)]
    for word in words:
        data = word if isinstance(word, bytes) else str(word).encode()
        parts.append(b"$%d\r\n%s\r\n" % (len(data), data))
    return b"".join(parts)


# One of these requests follows a batch. Its reply shows the end of the batch, so the other replies need no parsing.
MARK, MARK_REPLY = request("ECHO", "the-end!"), b"$8\r\nthe-end!\r\n"
PING, PONG = request("PING"), b"+PONG\r\n"


def receive(link: socket.socket, bytes_max: int = 1 << 16) -> bytes:
    """The bytes that come next, not parsed. For loops that time a short reply, or that count bytes."""
    if part := link.recv(bytes_max):
        return part
    raise ConnectionError("the server closed the connection")


class Connection:
    """`ask`, `call` and `replies` parse each reply. `exchange` and `must` send a batch and do not, which is faster.

    The parser reads ahead. So read all replies in one way before you use the other.
    """

    def __init__(self, port: int, timeout_s: float = TIMEOUT_S, tls: ssl.SSLContext | None = None) -> None:
        self.socket = socket.create_connection((HOST, port), timeout_s)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=HOST)
        self.stream = self.socket.makefile("rb")

    def read(self, pieces: list[bytes]) -> Any:
        """Reads one RESP2 reply as bytes, a number, a list, None or Refused. Appends its raw bytes to `pieces`."""
        line = self.stream.readline()
        if not line.endswith(b"\n"):
            raise ConnectionError("the server closed the connection")
        pieces.append(line)
        kind, text = line[:1], line[1:-2]
        if kind == b"+":
            return text
        if kind == b"-":
            return Refused(f"the server answered {line!r}")
        if kind == b":":
            return int(text)
        if kind not in b"$*":
            raise ValueError(f"the server answered {line!r}, which is not RESP2")
        count = int(text)
        if count < 0:
            return None
        if kind == b"*":
            return [self.read(pieces) for _ in range(count)]
        data = self.stream.read(count + 2)
        if len(data) < count + 2:
            raise ConnectionError("the server closed the connection")
        pieces.append(data)
        return data[:-2]

    def raw_reply(self) -> bytes:
        pieces: list[bytes] = []
        self.read(pieces)
        return b"".join(pieces)

    def ask(self, *words: object) -> bytes:
        """The whole reply as the server has sent it. It may be an error."""
        self.socket.sendall(request(*words))
        return self.raw_reply()

    def replies(self, *requests: tuple[object, ...] | list[str]) -> list[Any]:
        """Sends these lists of words at once, and returns their replies. Raises Refused if one of them is an error."""
        self.socket.sendall(b"".join(request(*words) for words in requests))
        found = [self.read([]) for _ in requests]
        raise_errors(found)
        return found

    def call(self, *words: object) -> Any:
        """The parsed reply. Raises Refused if it is an error."""
        return self.replies(words)[0]

    def info(self, *sections: str) -> dict[str, str]:
        """The fields of INFO, as text."""
        return dict(line.split(":", 1) for line in self.call("INFO", *sections).decode().splitlines() if ":" in line)

    def receive_until(self, end: bytes) -> bytearray:
        """All bytes that come, until they end with `end`."""
        received = bytearray()
        while not received.endswith(end):
            received += receive(self.socket)
        return received

    def must(self, payload: bytes, last: bytes = MARK, last_reply: bytes = MARK_REPLY) -> None:
        """Sends encoded requests and `last`, and waits for all replies. Raises Refused if a line is an error."""
        self.socket.sendall(payload + last)
        received = self.receive_until(last_reply)
        if (at := 0 if received.startswith(b"-") else received.find(b"\r\n-")) >= 0:
            raise Refused(f"the server answered {bytes(received[at : at + 200].lstrip())!r} to {payload[:100]!r}")

    @functools.cached_property
    def room(self) -> memoryview:
        """A buffer for replies that are dropped."""
        return memoryview(bytearray(1 << 20))

    def exchange(self, payload: bytes) -> tuple[float, bytes]:
        """Sends encoded requests. Returns the seconds until all are answered, and the first bytes of the replies."""
        payload += MARK
        room, head, tail = self.room, b"", b""
        start = time.perf_counter()
        self.socket.sendall(payload)
        while tail != MARK_REPLY:
            count = self.socket.recv_into(room)
            if not count:
                raise ConnectionError("the server closed the connection")
            head = head or bytes(room[: min(count, 200)])
            tail = (tail + room[max(0, count - len(MARK_REPLY)) : count])[-len(MARK_REPLY) :]
        return time.perf_counter() - start, head

    def close(self) -> None:
        self.stream.close()
        self.socket.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def raise_errors(replies: list[Any]) -> None:
    """Raises the first error among parsed replies, also inside of an array."""
    for reply in replies:
        if isinstance(reply, Refused):
            raise reply
        if isinstance(reply, list):
            raise_errors(reply)


def info(port: int, *sections: str) -> dict[str, str]:
    """The fields of INFO, over a new connection."""
    with Connection(port) as connection:
        return connection.info(*sections)
