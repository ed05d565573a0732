"""A small RESP client for the measurements of tools/bench. It only connects to 127.0.0.1."""

import socket
import time

MARK = b"$8\r\nthe-end!\r\n"


def request(*words):
    parts = [b"*%d\r\n" % len(words)]
    for word in words:
        word = word if isinstance(word, bytes) else str(word).encode()
        parts.append(b"$%d\r\n%s\r\n" % (len(word), word))
    return b"".join(parts)


class Connection:
    """`exchange` and `must` send a batch and drop its replies, which is fast. `call` and `replies` parse them."""

    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=120)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.room = memoryview(bytearray(1 << 20))
        self.stream = self.socket.makefile("rb")

    def exchange(self, payload):
        """The time until everything was answered, in seconds, and the first bytes of the replies."""
        payload += request("ECHO", "the-end!")
        start = time.perf_counter()
        self.socket.sendall(payload)
        head, tail = b"", b""
        while not tail.endswith(MARK):
            count = self.socket.recv_into(self.room)
            if not count:
                raise ConnectionError("the server closed the connection")
            part = bytes(self.room[max(0, count - len(MARK)) : count])
            head = head or bytes(self.room[: min(count, 200)])
            tail = (tail + part)[-len(MARK) :]
        return time.perf_counter() - start, head

    def must(self, payload):
        head = self.exchange(payload)[1]
        if head.startswith(b"-"):
            raise ValueError(f"refused: {payload[:100]!r}: {head!r}")

    def replies(self, *requests):
        """Sends these lists of words at once. Returns their replies."""
        self.socket.sendall(b"".join(request(*words) for words in requests))
        return [self.read() for _ in requests]

    def call(self, *words):
        return self.replies(words)[0]

    def read(self):
        """One RESP2 reply as bytes, a number, a list or None. An error reply raises ValueError."""
        line = self.stream.readline()
        kind, text = line[:1], line[1:-2]
        if not line:
            raise ConnectionError("the server closed the connection")
        if kind == b"+":
            return text
        if kind == b":":
            return int(text)
        if kind not in b"$*":
            raise ValueError(f"the server answered {line!r}")
        if int(text) < 0:
            return None
        return self.stream.read(int(text) + 2)[:-2] if kind == b"$" else [self.read() for _ in range(int(text))]

    def info(self, *sections):
        """The fields of INFO, as text."""
        return dict(line.split(":", 1) for line in self.call("INFO", *sections).decode().splitlines() if ":" in line)

    def close(self):
        self.stream.close()
        self.socket.close()
