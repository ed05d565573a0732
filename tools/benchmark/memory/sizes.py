"""Memory per key and per element: `tools/bench --only memory,elements`."""

from benchmark.memory import packing
from benchmark.resp import request
from benchmark.run import Figures, Run
from benchmark.server import Server
from benchmark.speed import comparison

# Memory per element: (type, elements of a key, keys, the request that makes them). Elements are 16 bytes.
ELEMENTS = [
    (kind, count, max(1, 400_000 // count), word)
    for kind, word in (("list", "RPUSH"), ("hash", "HSET"), ("set", "SADD"), ("zset", "ZADD"), ("stream", "XADD"))
    for count in (20, 200_000)
]


def element_requests(kind: str, word: str, name: str, count: int) -> list[bytes]:
    """The requests that make one key with so many elements, at most 500 in each."""
    if kind == "stream":
        return [request(word, name, "*", "field", "v" * 16) for _ in range(count)]
    requests = []
    for first in range(0, count, 500):
        words = []
        for number in range(first, min(count, first + 500)):
            element = f"e{number:015d}"
            words += {"hash": [element, "v" * 16], "zset": [str(number), element]}.get(kind, [element])
        requests.append(request(word, name, *words))
    return requests


def element_memory(server: Server, kind: str, word: str, count: int, keys: int) -> Figures:
    """Growth of used_memory and of resident memory, in bytes per element.

    What a server allocates once, with its first key, belongs to no element: 16384 slot tables are half a megabyte.
    """
    server.ask("SET", "first", "key")
    used, resident = server.info("used_memory"), server.resident_bytes()
    for number in range(keys):
        server.send_all(element_requests(kind, word, f"{kind}:{number:011d}", count))
    packing.settle([server])  # meanwhile the connection gives its buffers back
    return {
        "used": (server.info("used_memory") - used) / (count * keys),
        "resident": (server.resident_bytes() - resident) / (count * keys),
    }


def of_elements(run: Run) -> None:
    for kind, count, keys, word in ELEMENTS:
        for contestant in run.in_turn():
            if not contestant.cluster:
                with run.start(*contestant) as server:
                    run.record(server.name, (f"{kind} of", count), element_memory(server, kind, word, count, keys))


def of_keys(run: Run) -> None:
    """The figure hardly varies, so two rounds are enough."""
    count = run.options.memory_keys
    if run.round_number < (1 if run.options.quick else 2):
        for contestant in run.in_turn():
            with run.start(*contestant) as server:
                run.record(server.name, ("memory", count), comparison.memory(server, count))
