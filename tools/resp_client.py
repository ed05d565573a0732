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
    """Sends batches and waits for the reply of a last ECHO, without keeping what comes before it."""

    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=120)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.room = memoryview(bytearray(1 << 20))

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
