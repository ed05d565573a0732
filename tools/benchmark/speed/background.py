"""Latency beside all kinds of background work at once: `tools/bench --only background`.

9,000 clients take turns in sending GET and SET at a fixed rate. After a quiet time, two thirds of the keys expire, a
snapshot begins, and a quarter of the slots moves to another node. The holes of the expired keys start the
defragmentation. The last columns show how far that work has come within the measured time.

A latency ends when the kernel has the reply, not when this process reads it, and this process sleeps between its
requests. So it leaves the CPUs to the servers, and its own waits for a CPU are not in the figures.
"""

import binascii
import contextlib
import itertools
import resource
import socket
import struct
import time
from collections.abc import Iterator, Sequence

from benchmark.cluster.slot_migration import Pair
from benchmark.resp import request
from benchmark.rounds import Report
from benchmark.run import Run
from benchmark.server import VALUE, Failure, Server, key
from benchmark.speed.latency import percentiles

CLIENTS_COUNT = 9000
KEYS_COUNT = 1_500_000
REQUESTS_PER_S = 5000
SECONDS = 10
MOVED_SLOTS_COUNT = 4096
SETTINGS = "--enable-debug-command yes --active-defrag-ignore-bytes 4mb"
TIMES = ("Quiet p99.9, ms", "Quiet longest", "Busy p99.9", "Busy longest")
PROGRESS = ("Saved", "Expired keys", "Defragmented blocks", "Moved keys")
# Linux's option for the time at which data has arrived, and that time: seconds and nanoseconds since 1970.
SO_TIMESTAMPNS = 35
TIMESPEC = struct.Struct("@ll")
# A sender that is further behind its schedule skips turns. A burst would measure a queue of its own making.
BEHIND_MAX_S = 0.001


def latency_ms(link: socket.socket, sent_ns: int) -> float:
    """Waits for the reply to the request that was sent at that time. It must arrive in one piece."""
    reply, notes, _, _ = link.recvmsg(4096, socket.CMSG_SPACE(TIMESPEC.size))
    if reply.startswith(b"-") or not reply.endswith(b"\r\n"):
        raise Failure(f"the server answered {reply[:100]!r}")
    if not notes:
        raise Failure("the kernel does not tell when a reply has arrived")
    seconds, nanoseconds = map(int, TIMESPEC.unpack(notes[0][2]))
    return (seconds * 10**9 + nanoseconds - sent_ns) / 1e6


def send_in_turn(links: Sequence[socket.socket], requests: Iterator[bytes], count: int) -> list[float]:
    """Sends so many requests at the fixed rate, and returns their latencies. A client reads before its next turn."""
    sent_ns: dict[socket.socket, int] = {}
    latencies = []
    turn_s = time.monotonic()
    for link, payload in itertools.islice(zip(itertools.cycle(links), requests), count):
        if link in sent_ns:
            latencies.append(latency_ms(link, sent_ns[link]))
        now_s = time.monotonic()
        turn_s = max(turn_s + 1 / REQUESTS_PER_S, now_s - BEHIND_MAX_S)
        if turn_s > now_s:
            time.sleep(turn_s - now_s)
        sent_ns[link] = time.time_ns()
        link.sendall(payload)
    return latencies + [latency_ms(link, at_ns) for link, at_ns in sent_ns.items()]


def fill(server: Server) -> None:
    server.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    server.ask("CONFIG", "SET", "activedefrag", "no")
    for first in range(0, KEYS_COUNT, 30_000):
        numbers = range(first, first + 30_000)
        server.send_all([request("SET", key(n), VALUE * 6, *(("PX", 1000) if n % 3 else ())) for n in numbers])
    time.sleep(1)


def staying_requests() -> list[bytes]:
    """GET and SET of keys that neither expire nor move."""
    names = [name for name in map(key, range(0, 9000, 3)) if binascii.crc_hqx(name, 0) % 16384 >= MOVED_SLOTS_COUNT]
    return [request(*words) for name in names for words in (("GET", name), ("SET", name, VALUE * 6))]


def begin_work(pair: Pair, stack: contextlib.ExitStack) -> None:
    """Does not wait for the replies, so that the measurement includes a fork."""
    source, target = (stack.enter_context(node.connect()) for node in (pair.source, pair.target))
    slots = (0, MOVED_SLOTS_COUNT - 1)
    if source.ask("CLUSTER", "GETSLOTMIGRATIONS").startswith(b"-"):
        mover, move = target, request("CLUSTER", "MIGRATION", "IMPORT", *slots)
    else:
        target_id = target.call("CLUSTER", "MYID")
        mover, move = source, request("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *slots, "NODE", target_id)
    # A peer without its own jemalloc refuses this.
    source.ask("CONFIG", "SET", "activedefrag", "yes")
    source.socket.sendall(request("DEBUG", "SET-ACTIVE-EXPIRE", 1) + request("BGSAVE"))
    mover.socket.sendall(move)


def measure(name: str, template: str) -> tuple[list[float], list[object]]:
    """Returns the figures of TIMES, and those of PROGRESS."""
    with contextlib.ExitStack() as stack:
        pair = Pair(Server, name, f"{template} {SETTINGS}", stack)
        fill(pair.source)
        requests = itertools.cycle(staying_requests())
        links = [stack.enter_context(pair.source.connect()).socket for _ in range(CLIENTS_COUNT)]
        for link in links:
            link.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
        send_in_turn(links, requests, 2 * CLIENTS_COUNT)
        quiet = send_in_turn(links, requests, SECONDS * REQUESTS_PER_S)
        begin_work(pair, stack)
        busy = send_in_turn(links, requests, SECONDS * REQUESTS_PER_S)
        info = pair.source.info_section("default")
        is_saved = info["rdb_saves"] != "0" and info["rdb_bgsave_in_progress"] == "0"
        counts = [int(info["expired_keys"]), int(info["active_defrag_hits"]), pair.target.call("DBSIZE")]
    times_ms = [figure for times in (quiet, busy) for figure in (percentiles(times)["p99.9"], max(times))]
    return times_ms, ["yes" if is_saved else "no", *counts]


def table(run: Run) -> Report:
    """One line for each server and round."""
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    report: Report = ([("Server", *TIMES, *PROGRESS)], [])
    for _, (name, template) in itertools.product(range(run.rounds), {"slotcore": run.slotcore, **run.peers}.items()):
        times_ms, progress = measure(name, template)
        report[0].append((name, *(f"{figure:.2f}" for figure in times_ms), *map(str, progress)))
        print("background:", "  ".join(report[0][-1]), flush=True)
        report[1].append({"test": "background", "server": name, "times_ms": times_ms, "progress": progress})
    return report
