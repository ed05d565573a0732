"""The resident size of servers that get the same requests: the table of `tools/bench --only resident`.

Each server is a cluster of one node. The peers must accept `activedefrag yes`, which Debian's builds refuse.
All servers of a row run at the same time,
except where latency is measured. There is one round: sizes vary little.
"""

import argparse
import contextlib
import itertools
import random
import time
from collections.abc import Callable, Iterable, Iterator

from benchmark.memory import packing
from benchmark.resp import receive, request
from benchmark.rounds import Report
from benchmark.server import Failure, Server, key

MIB = 1 << 20
BATCH_BYTES = 200_000
# Their slots are on different cores of a node with four.
TAGS = (b"{a}", b"{b}", b"{c}", b"{d}")
# Command lines by name.
Templates = dict[str, str]
Rows = Iterator[tuple[str, list[str]]]


@contextlib.contextmanager
def started(templates: Templates, cache_mib: int = 0) -> Iterator[list[Server]]:
    options = f"--activedefrag yes --maxmemory {cache_mib}mb --maxmemory-policy allkeys-lru"
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(Server(name, f"{line} {options}", True)) for name, line in templates.items()]


def send(servers: list[Server], requests: Iterable[bytes], is_checked: bool = True) -> None:
    """Without `is_checked`, errors pass: Redis refuses some writes of a cache whose keys are in few slots."""
    frame = b"%s" if is_checked else b"CLIENT REPLY OFF\r\n%sCLIENT REPLY ON\r\n"
    batch = bytearray()
    for one in itertools.chain(requests, [b""]):
        batch += one
        if len(batch) >= BATCH_BYTES or not one:
            for server in servers:
                server.send_all([frame % batch])
            batch.clear()


def put(name: bytes, value_bytes: int) -> bytes:
    return request("SET", name, b"v" * value_bytes)


def sizes(servers: list[Server], unit_mib: int = 1) -> list[float]:
    return [server.resident_bytes() / MIB / unit_mib for server in servers]


def cells(values: Iterable[float], digits: int = 1) -> list[str]:
    return [f"{value:.{digits}f}" for value in values]


def fill_and_thin_out(servers: list[Server]) -> None:
    chance, count = random.Random(1), 900_000
    send(servers, (put(key(number), chance.randint(100, 1000)) for number in range(count)))
    send(servers, (b"DEL %s\r\n" % key(number) for number in chance.sample(range(count), count * 4 // 5)))


def deletes(templates: Templates) -> Rows:
    with started(templates) as servers:
        fill_and_thin_out(servers)
        time.sleep(20)
        yield "500 MB filled, 80 % deleted, 20 s later: MiB", cells(sizes(servers))


def latency(templates: Templates) -> Rows:
    with started(templates) as servers:
        send(servers, [request("CONFIG", "SET", "activedefrag", "no")])
        fill_and_thin_out(servers)
        runs = [gets_while_defragmenting(server) for server in servers]
    yield "GET while that is defragmented: p99.9, ms", cells((run[len(run) * 999 // 1000] for run in runs), 2)
    yield "  the longest, ms", cells((run[-1] for run in runs), 2)
    yield "  GETs", cells(map(len, runs), 0)


def gets_while_defragmenting(server: Server) -> list[float]:
    """Sorted latencies in ms, of one GET after the other, until the resident size has fallen to 40 %."""
    goal_bytes, deadline, latencies = server.resident_bytes() * 0.4, time.monotonic() + 60, []
    with server.explained(), server.connect() as connection:
        server.ask("CONFIG", "SET", "activedefrag", "yes")
        while server.resident_bytes() > goal_bytes:
            if time.monotonic() > deadline:
                raise Failure(f"{server.name} has not defragmented within a minute")
            for number in range(500):
                begun = time.perf_counter()
                connection.socket.sendall(request("GET", key(number)))
                receive(connection.socket)
                latencies.append((time.perf_counter() - begun) * 1000)
    server.ask("CONFIG", "SET", "activedefrag", "no")
    return sorted(latencies)


def drift(templates: Templates) -> Rows:
    """Values grow from 50 to 2,048 bytes. One key in a hundred stays in use, and keeps its page from emptying."""
    chance, numbers, limit_mib = random.Random(2), itertools.count(), 200
    hot: list[int] = []
    with started(templates, limit_mib) as servers:
        peaks = sizes(servers, limit_mib)
        for size, _ in itertools.product((50, 100, 200, 400, 800, 1400, 2048), range(10)):
            new = list(itertools.islice(numbers, 12 * MIB // (size + 50)))
            hot += chance.sample(new, len(new) // 100)
            send(servers, (put(key(number), chance.randint(size * 3 // 4, size)) for number in new))
            send(servers, (b"TOUCH %s\r\n" % key(number) for number in hot))
            peaks = list(map(max, peaks, sizes(servers, limit_mib)))
        time.sleep(10)
        yield "A cache whose values grow: peak / maxmemory", cells(peaks, 2)
        yield "  10 s later", cells(sizes(servers, limit_mib), 2)


def shift(templates: Templates) -> Rows:
    with started(templates, 100) as servers:
        for tag in TAGS[:2]:
            send(servers, (put(tag + key(number), 2000) for number in range(100_000)), is_checked=False)
            time.sleep(3)
        yield "A cache of 100 MiB whose writes shift to another slot: MiB", cells(sizes(servers))


def collections(templates: Templates) -> Rows:
    def many(command: str, count: int, words: Iterable[tuple[object, ...]]) -> Iterator[bytes]:
        pattern = request(command, key(0), *itertools.chain(*words))
        return (pattern.replace(key(0), key(number)) for number in range(count))

    def large(command: str, element: Callable[[int], tuple[object, ...]]) -> Iterator[bytes]:
        groups = (map(element, range(first, first + 100)) for first in range(0, 1_000_000, 100))
        return (request(command, "large", *itertools.chain(*group)) for group in groups)

    loads: dict[str, Iterable[bytes]] = {
        "No keys": [],
        "100,000 hashes of 10": many("HSET", 100_000, ((f"field:{n}", f"value:{n:010d}") for n in range(10))),
        "Sorted set of a million": large("ZADD", lambda n: (n * 7919 % 1_000_003, f"member:{n}")),
        "50,000 sorted sets of 50": many("ZADD", 50_000, ((n, f"member:{n}") for n in range(50))),
        "List of a million": large("RPUSH", lambda n: (f"element:{n:08d}",)),
        "Stream of a million": (b"XADD s * sensor %d value v%d\r\n" % (n % 100, n) for n in range(1_000_000)),
    }
    for title, requests in loads.items():
        with started(templates) as servers:
            send(servers, requests)
            packing.settle(servers)
            yield f"{title}: MiB", cells(sizes(servers))
            anonymous = (server.resident_bytes("RssAnon") / MIB for server in servers)
            yield f"{title}, without the program's files: MiB", cells(anonymous)


def soak(templates: Templates) -> Rows:
    """Ten minutes of 10 MB a second. The size of values changes every 10 s, the hash tag every 25 s."""
    chance, numbers, limit_mib = random.Random(3), itertools.count(), 200
    with started(templates, limit_mib) as servers:
        begun, peaks = time.monotonic(), sizes(servers, limit_mib)
        for second in range(600):
            size, tag = (100, 3000, 400, 1200, 200, 8000)[second // 10 % 6], TAGS[second // 25 % len(TAGS)]
            names = [tag + key(number) for number in itertools.islice(numbers, 10 * MIB // (size + 200))]
            send(servers, (put(name, chance.randint(size // 2, size)) for name in names), is_checked=False)
            send(servers, (b"EXPIRE %s %d\r\n" % (name, chance.randint(1, 30)) for name in names[::2]))
            peaks = list(map(max, peaks, sizes(servers, limit_mib)))
            if second % 60 == 59:
                yield f"Minute {second // 60 + 1} of a changing cache: peak / maxmemory", cells(peaks, 2)
                peaks = sizes(servers, limit_mib)
            time.sleep(max(0, begun + second + 1 - time.monotonic()))


def table(options: argparse.Namespace, slotcore: str, peers: Templates) -> Report:
    """Measures the parts that `--command` names, with commas between them. The default is all but `soak`."""
    parts = {part.__name__: part for part in (deletes, drift, shift, collections, latency, soak)}
    names = options.command.split(",") if options.command else list(parts)[:-1]
    if set(names) - set(parts):
        raise Failure(f"--only resident has the parts {', '.join(parts)}")
    templates = {f"slotcore, cores {cores}": f"{slotcore} --cores {cores}" for cores in (1, 4)}
    templates |= {"the same, all active": f"{slotcore} --cores 4 --active-cores all", **peers}
    lines = [("", *templates)]
    for name in names:
        for title, row in parts[name](templates):
            print(f"resident: {title}  {'  '.join(row)}", flush=True)
            lines.append((title, *row))
    return lines, [
        {"test": "resident", "parameter": title, **dict(zip(templates, map(float, row), strict=True))}
        for title, *row in lines[1:]
    ]
