"""Latency beside all kinds of background work at once: `tools/bench --only background`.

9,000 clients take turns in sending GET and SET at a fixed rate. After a quiet time, two thirds of the keys expire, a
snapshot begins, and a quarter of the slots moves to another node. The holes of the expired keys start the
defragmentation. The last columns show how far that work has come within the measured time.
"""

import binascii
import contextlib
import itertools
import resource
import time

from benchmark.cluster.slot_migration import Pair
from benchmark.resp import request
from benchmark.rounds import Report
from benchmark.run import Run
from benchmark.server import VALUE, Server, key
from benchmark.speed.latency import Pacer, percentiles

CLIENTS_COUNT = 9000
KEYS_COUNT = 1_500_000
REQUESTS_PER_S = 5000
SECONDS = 10
MOVED_SLOTS_COUNT = 4096
SETTINGS = "--enable-debug-command yes --active-defrag-ignore-bytes 4mb"
TIMES = ("Quiet p99.9, ms", "Quiet longest", "Busy p99.9", "Busy longest")
PROGRESS = ("Saved", "Expired keys", "Defragmented blocks", "Moved keys")


def fill(server: Server) -> None:
    server.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    # A peer without its own jemalloc refuses this.
    server.ask("CONFIG", "SET", "activedefrag", "yes")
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
    source.socket.sendall(request("DEBUG", "SET-ACTIVE-EXPIRE", 1) + request("BGSAVE"))
    mover.socket.sendall(move)


def measure(name: str, template: str) -> tuple[list[float], list[object]]:
    """Returns the figures of TIMES, and those of PROGRESS."""
    with contextlib.ExitStack() as stack:
        pair = Pair(Server, name, f"{template} {SETTINGS}", stack)
        fill(pair.source)
        requests = itertools.cycle(staying_requests())
        with Pacer(pair.source, CLIENTS_COUNT) as pacer:
            pacer.send(requests, 2 * CLIENTS_COUNT, REQUESTS_PER_S)
            quiet = pacer.send(requests, SECONDS * REQUESTS_PER_S, REQUESTS_PER_S)
            begin_work(pair, stack)
            busy = pacer.send(requests, SECONDS * REQUESTS_PER_S, REQUESTS_PER_S)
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
        report[1].append({"test": "background", "server": name, "times_ms": times_ms, "progress": progress})
    return report
