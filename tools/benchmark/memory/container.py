"""Whether a full cache stays within its container: `tools/bench --only container`.

`maxmemory` is the advised 70 % of 256 MiB. The node has append-only files with rewrites, and a replica. All loads run
at once. Each node has a cgroup with that limit if this user may make one, and the run fails if the kernel kills a node.
The table shows the peak of the resident size, and how much of that is the program's own file, which the kernel can
drop.

With `--container-cpus`, the nodes see that many CPUs, as on a large host, and have the default `cores` and
`active-cores`.
"""

import argparse
import itertools
import pathlib
import shlex
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from lib import cgroups

from benchmark import load, programs
from benchmark.resp import request
from benchmark.rounds import Report
from benchmark.server import Failure, Server, replica_of

MIB = 1 << 20
CONTAINER_BYTES = 256 * MIB
# Only the cached strings have an expiry, so the large values stay.
SETTINGS = f"--maxmemory {CONTAINER_BYTES * 7 // 10} --maxmemory-policy volatile-lru --appendonly yes"
ORDERS_COUNT = 30_000
COPIES_COUNT = 4
FILLS = {
    "list": "for i = 1, 20000 do redis.call('RPUSH', KEYS[1], string.rep('x', 100)) end",
    "hash": "for i = 1, 20000 do redis.call('HSET', KEYS[1], i, string.rep('x', 100)) end",
    "series": "for i = 1, 100000 do redis.call('TS.ADD', KEYS[1], i * 1000, i % 8 / 4, 'LABELS', 'key', KEYS[1]) end",
}
# Its key is not declared, so it needs undo records while the slots are spread.
REWRITE_LIST = "for i = 1, 500 do redis.call('LSET', ARGV[1], i * 30, string.rep('y', 100)) end"
TOP_TEN = "FT.AGGREGATE orders * GROUPBY 1 @user REDUCE COUNT 0 AS n SORTBY 2 @n DESC MAX 10"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("container")
    group.add_argument("--container-seconds", type=int, default=600, help="how long the loads last (default 600)")
    group.add_argument("--container-cpus", type=int, help="CPUs to show to the nodes, in place of --cores")


def copy_of(name: str, number: int) -> str:
    return f"{name}:{number % COPIES_COUNT}"


def cache_writes(number: int) -> bytes:
    return b"".join(request("SET", f"page:{number}:{i}", b"x" * 1000, "EX", 9999) for i in range(200))


def counting(number: int) -> bytes:
    return b"".join(request("HINCRBY", f"order:{(number * 50 + i) % ORDERS_COUNT}", "price", 1) for i in range(50))


def transaction(number: int) -> bytes:
    key = copy_of("hash", number)
    return request("MULTI") + request("HGETALL", key) + request("HDEL", key, "none") + request("EXEC")


# The number of clients, and their requests by a running number.
LOADS: list[tuple[int, Callable[[int], bytes]]] = [
    (2, cache_writes),
    (1, counting),
    (4, transaction),
    (20, lambda number: request("LRANGE", copy_of("list", number), 0, -1)),
    (4, lambda number: request("TS.RANGE", copy_of("series", number), "-", "+")),
    (2, lambda number: request("TS.MRANGE", "-", "+", "FILTER", f"key={copy_of('series', number)}")),
    (4, lambda _: request(*TOP_TEN.split())),
    (4, lambda _: request("FT.SEARCH", "orders", "*", "SORTBY", "price", "LIMIT", 20_000, 10)),
    (1, lambda number: request("EVAL", REWRITE_LIST, 1, copy_of("list", number), copy_of("list", number))),
    (1, lambda number: request("SET", copy_of("blob", number), b"x" * MIB)),
]


def fill(server: Server) -> None:
    server.call("FT.CREATE", "orders", "PREFIX", 1, "order:", "SCHEMA", "user", "TAG", "SORTABLE", "price", "NUMERIC")
    server.send_all([request("HSET", f"order:{i}", "user", f"user{i}", "price", i % 97) for i in range(ORDERS_COUNT)])
    for (name, script), number in itertools.product(FILLS.items(), range(COPIES_COUNT)):
        server.call("EVAL", script, 1, copy_of(name, number))
    for number in range(CONTAINER_BYTES // 300_000):
        server.send_all([cache_writes(-number)])


def run_loads(server: Server, seconds: float) -> int:
    """Returns how many requests and pipelines were answered."""
    numbers, end = itertools.count(), time.monotonic() + seconds

    def run(requests_of: Callable[[int], bytes]) -> None:
        with server.explained(), server.connect() as connection:
            while time.monotonic() < end:
                connection.exchange(requests_of(next(numbers)))

    loads = [requests_of for count, requests_of in LOADS for _ in range(count)]
    with server.connect() as subscriber, ThreadPoolExecutor(len(loads)) as pool:
        subscriber.socket.sendall(request("SUBSCRIBE", *(f"user:{i}" for i in range(ORDERS_COUNT))))
        subscriber.receive_until(b":%d\r\n" % ORDERS_COUNT)
        list(pool.map(run, loads))
    return next(numbers)


def templates(options: argparse.Namespace, slotcore: str) -> dict[int | str, str]:
    """The command line of each row, by its active cores."""
    if options.container_cpus is None:
        return {count: f"{programs.with_all_cores_active(slotcore)} --cores {count}" for count in options.cores}
    library = load.compiled(pathlib.Path(__file__).with_name("many_cpus.rs"), "--crate-type", "cdylib")
    variables = f"LD_PRELOAD={shlex.quote(str(library))} SHOWN_CPUS={options.container_cpus}"
    return {f"auto of {options.container_cpus}": f"env {variables} {slotcore} --cores auto"}


def table(options: argparse.Namespace, slotcore: str) -> Report:
    titles = ("Active cores", "In a cgroup", "Peak, MiB", "Of the replica", "Program file", "Requests", "Rewrites")
    report: Report = ([titles], [])
    for cores_count, words in templates(options, slotcore).items():
        template = f"{words} {SETTINGS}"
        with (
            cgroups.limited(CONTAINER_BYTES) as in_first,
            cgroups.limited(CONTAINER_BYTES) as in_second,
            Server("slotcore", f"{in_first or ''} {template}", cluster=True) as server,
            replica_of(server, f"{in_second or ''} {template}") as replica,
        ):
            fill(server)
            requests_count = run_loads(server, options.container_seconds)
            if errors := server.info_section("errorstats"):
                raise Failure(f"requests have failed: {errors}")
            peaks = [node.resident_bytes("VmHWM") // MIB for node in (server, replica)]
            file_mib = server.resident_bytes("RssFile") // MIB
            rewrites = server.info_section("persistence")["aof_rewrites"]
        figures = (cores_count, "yes" if in_first else "no", *peaks, file_mib, requests_count, rewrites)
        report[0].append(tuple(map(str, figures)))
        report[1].append({"test": "container", "parameter": cores_count, "peaks_mib": peaks})
    return report
