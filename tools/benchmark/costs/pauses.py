"""The "Known pauses" of docs/reference/costs.md: `tools/bench --only pauses --cores 1`.

Each row gets a new server in each round. The figure is the longest GET of another client while the operation runs.
The table has the median and the maximum over the rounds. `--command TEXT` picks the rows whose title contains TEXT.
The first row does nothing, and so shows the noise of the machine.

The GETs come from get_probe.py, in a process of its own. Requests are built before it starts. A row fails if its
setting is not as the title says.
"""

import collections
import contextlib
import socket
import statistics
import threading
import time
from collections.abc import Callable
from functools import partial

from benchmark.costs import get_probe
from benchmark.resp import Connection, request
from benchmark.costs.complexity_rows import element_of, grouped

BIG = 1_000_000
WAITERS, KEYS_OF_WAITER = 50, 400
WAITED_KEYS = [f"waited:{number}" for number in range(WAITERS * KEYS_OF_WAITER)]
DATABASES = 1_000
TRACKED_KEYS, TRACKED_KEYS_LEFT = 300_000, 1_000
RESTORED_FIELDS = 200_000
LIBRARIES = 1_000
LIMIT_S, LOOK_S = 120, 0.02
# The GETs go on for so long after the operation, because a server may leave some of the work for later.
AFTER_S = 0.25


class Scene:
    """The connections of one row to its server. `stack` closes them."""

    def __init__(self, port, stack):
        self.port, self.stack = port, stack
        self.main = self.connect()

    def connect(self):
        return self.stack.enter_context(Connection(self.port))

    def send(self, requests):
        for first in range(0, len(requests), 500):
            self.main.must(b"".join(requests[first : first + 500]))

    def wait_for(self, section, field, is_reached):
        """Waits until a number of INFO is as wanted."""
        deadline = time.monotonic() + LIMIT_S
        while not is_reached(found := int(self.main.info(section)[field])):
            if time.monotonic() > deadline:
                raise ValueError(f"{field} is still {found} after {LIMIT_S} s")
            time.sleep(LOOK_S)

    def wait_for_save(self):
        self.wait_for("persistence", "rdb_bgsave_in_progress", lambda count: count == 0)
        expect("the status of BGSAVE", self.main.info("persistence")["rdb_last_bgsave_status"], "ok")

    def fill_hash(self, fields_count):
        self.send(grouped("HSET", "hash", ((element_of(number), "v" * 16) for number in range(fields_count))))

    def fill_stream(self):
        """All entries are pending for consumer c of group g."""
        self.send([request("XADD", "stream", "*", "f", "v")] * BIG)
        self.main.call("XGROUP", "CREATE", "stream", "g", 0)
        for _ in range(BIG // 1000):
            self.main.must(request("XREADGROUP", "GROUP", "g", "c", "COUNT", 1000, "STREAMS", "stream", ">"))
        expect("the number of pending entries", self.main.call("XPENDING", "stream", "g")[0], BIG)

    def block_clients(self):
        for first in range(0, len(WAITED_KEYS), KEYS_OF_WAITER):
            self.connect().socket.sendall(request("BLPOP", *WAITED_KEYS[first : first + KEYS_OF_WAITER], 0))
        self.wait_for("clients", "blocked_clients", lambda count: count == WAITERS)

    def track_keys(self):
        """A client reads keys with tracking on. From then on it reads its invalidations and drops them."""
        tracker = self.connect()
        tracker.must(request("HELLO", 3) + request("CLIENT", "TRACKING", "ON"))
        for first in range(0, TRACKED_KEYS, 500):
            names = [f"tracked:{number}" for number in range(first, first + 500)]
            self.main.call("MSET", *(word for name in names for word in (name, "v")))
            tracker.must(request("MGET", *names))
        expect("the number of tracked keys", int(self.main.info("stats")["tracking_total_keys"]), TRACKED_KEYS)
        reader = threading.Thread(target=drop_input, args=(tracker,), daemon=True)
        reader.start()
        self.stack.callback(reader.join, LIMIT_S)
        self.stack.callback(stop_input, tracker)


def drop_input(connection):
    with contextlib.suppress(OSError):
        while connection.socket.recv_into(connection.room):
            pass


def stop_input(connection):
    with contextlib.suppress(OSError):
        connection.socket.shutdown(socket.SHUT_RDWR)


def expect(what, found, wanted):
    if found != wanted:
        raise ValueError(f"{what} is {found!r}, not {wanted!r}")


# Each of the following functions prepares a scene, and returns the operation that is measured.


def nothing(_):
    return lambda: None


def script_during_snapshot(words: str, scene: Scene) -> Callable[[], None]:
    """`words` are the arguments of a `redis.call` that adds the element `i`."""
    for first in range(0, BIG, 10_000):
        scene.main.call("EVAL", f"for i = ARGV[1], ARGV[1] + 9999 do redis.call({words}) end", 0, first)
    script = f"local info, i = redis.call('INFO', 'persistence'), -1 redis.call({words}) return info"

    def operation():
        # Both go in one packet, so the snapshot has no time to take the hash first.
        _, info = scene.main.replies(("BGSAVE",), ("EVAL", script, 0))
        if b"rdb_bgsave_in_progress:1" not in info:
            raise ValueError("the script did not run during the snapshot")
        scene.wait_for_save()

    return operation


def delete_consumer(scene):
    scene.fill_stream()
    return lambda: expect("the reply", scene.main.call("XGROUP", "DELCONSUMER", "stream", "g", "c"), BIG)


def exec_for_waiters(scene):
    scene.block_clients()
    writer = scene.connect()
    writer.replies(("MULTI",), *(("RPUSH", name, "v") for name in WAITED_KEYS))

    def operation():
        writer.must(request("EXEC"))
        scene.wait_for("clients", "blocked_clients", lambda count: count == 0)

    return operation


def first_sets_payload():
    sets = (request("SELECT", number) + request("SET", "key", "v") for number in range(DATABASES))
    return b"".join(sets) + request("SELECT", 0)


def first_sets(scene):
    payload = first_sets_payload()
    return lambda: scene.main.must(payload)


def flush_databases(scene):
    scene.main.must(first_sets_payload())
    return lambda: scene.main.call("FLUSHALL", "ASYNC")


def flush_tracked(scene):
    scene.track_keys()
    return lambda: scene.main.call("FLUSHALL", "ASYNC")


def shrink_tracking(scene):
    scene.track_keys()

    def operation():
        scene.main.call("CONFIG", "SET", "tracking-table-max-keys", TRACKED_KEYS_LEFT)
        scene.wait_for("stats", "tracking_total_keys", lambda count: count <= TRACKED_KEYS_LEFT)

    return operation


def restore_beside_waiters(scene):
    scene.fill_hash(RESTORED_FIELDS)
    payload = request("RESTORE", "restored", 0, scene.main.call("DUMP", "hash"))
    scene.block_clients()

    def operation():
        scene.main.must(payload)
        expect("the number of restored fields", scene.main.call("HLEN", "restored"), RESTORED_FIELDS)

    return operation


def save_stream(scene):
    scene.fill_stream()

    def operation():
        scene.main.call("BGSAVE")
        scene.wait_for_save()

    return operation


def load_function(scene):
    def load(number):
        code = f"#!lua name=library{number}\nredis.register_function('function{number}', function() return 1 end)"
        return request("FUNCTION", "LOAD", code)

    for number in range(LIBRARIES):
        scene.main.must(load(number))
    return lambda: scene.main.must(load(LIBRARIES))


# `options` are added to the command line of the server.
Row = collections.namedtuple("Row", "title prepare options", defaults=[""])
MANY_DATABASES = f"--databases {DATABASES}"
ADDITIONS = {
    "hash": "'HSET', 'large', 'field:' .. i, string.rep('v', 16)",
    "sorted set": "'ZADD', 'large', i * 7919 % 1000003, 'member:' .. i",
    "list": "'RPUSH', 'large', 'element:' .. i",
    "stream": "'XADD', 'large', '*', 'field', i",
}
ROWS = [
    Row("nothing", nothing),
    *(
        Row(f"a script writes to an undeclared {kind} of {BIG:,} during BGSAVE", partial(script_during_snapshot, words))
        for kind, words in ADDITIONS.items()
    ),
    Row(f"XGROUP DELCONSUMER with {BIG:,} pending entries", delete_consumer),
    Row(f"EXEC of {len(WAITED_KEYS):,} RPUSHes to keys that {WAITERS} clients wait for", exec_for_waiters),
    Row(f"one pipeline with the first SET in each of {DATABASES:,} databases", first_sets, MANY_DATABASES),
    Row(f"FLUSHALL ASYNC with {DATABASES:,} databases in use", flush_databases, MANY_DATABASES),
    Row(f"FLUSHALL ASYNC with {TRACKED_KEYS:,} tracked keys", flush_tracked),
    Row(f"CONFIG SET tracking-table-max-keys {TRACKED_KEYS_LEFT} with {TRACKED_KEYS:,} tracked keys", shrink_tracking),
    Row(f"RESTORE of {RESTORED_FIELDS:,} hash fields beside {len(WAITED_KEYS):,} waited keys", restore_beside_waiters),
    Row(f"BGSAVE of a stream with {BIG:,} pending entries", save_stream),
    Row(f"FUNCTION LOAD beside {LIBRARIES:,} libraries", load_function),
]


def longest_get_ms(server, row):
    with contextlib.ExitStack() as stack:
        scene = Scene(server.port, stack)
        operation = row.prepare(scene)
        with get_probe.Probe(server.port) as probe:
            operation()
            time.sleep(AFTER_S)
            longest_ms = probe.longest_ms()
        expect("the list of error replies", scene.main.info("errorstats"), {})
        return longest_ms


def pauses(start, servers, rounds, only=None):
    """The table and its rows."""
    wanted = [row for row in ROWS if (only or "").lower() in row.title.lower()]
    found = {(row.title, name): [] for row in wanted for name, _, _ in servers}
    for number in range(rounds):
        for row in wanted:
            for name, template, cluster in servers[:: -1 if number % 2 else 1]:
                with start(name, f"{template} {row.options}", cluster) as server:
                    try:
                        longest_ms = longest_get_ms(server, row)
                    except ValueError as error:
                        raise ValueError(f"{name}, row {row.title}: {error}") from None
                found[row.title, name].append(longest_ms)
                print(f"pauses: {row.title}, {name}: {longest_ms:.1f} ms", flush=True)
    table, rows = [("longest GET during", "server", "median ms", "max ms")], []
    for (title, name), values in found.items():
        table.append((title, name, f"{statistics.median(values):.1f}", f"{max(values):.1f}"))
        rows.append({"test": "pauses", "parameter": title, "server": name, "rounds": values})
    return table, rows
