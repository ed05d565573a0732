"""What a new replica behind a slow link costs the clients of its primary: `tools/bench --only new-replica`.

Paced writers overwrite random keys, and a light client sends small SETs. All figures cover the time from REPLICAOF
until the replica has what the primary had a second ago, or until the time limit. Each row runs once.

A node's memory is its resident size, plus the pages that only its forked children have. Files in the page cache do
not count. A MB is 1,000,000 bytes, and the writers' rates count only the values.
"""

import argparse
import bisect
import concurrent.futures
import contextlib
import math
import os
import pathlib
import random
import time
from typing import NamedTuple

from benchmark import programs
from benchmark.replicas.link import MB, PROCESSES, in_process, link_to
from benchmark.resp import HOST, Connection, request
from benchmark.rounds import Report
from benchmark.server import Failure, Server, key

SERVERS = ("slotcore", programs.BEFORE, programs.BASELINE, "valkey")
SETTINGS = "--repl-diskless-sync-delay 0"
OWN_SETTINGS = {"valkey": "--dual-channel-replication-enabled yes"}
VALUE_BYTES = 10_000
FILL_BATCH_COUNT = 100
WRITERS_COUNT = 8
# A writer sends the values of so much time in one pipeline, which keeps the load cheap.
BATCH_S = 0.01
# A writer that was held up makes up for at most so much time.
CATCH_UP_S = 0.1
# The writers cut their values from so many random bytes.
POOL_BYTES = 16 * MB
LIGHT_PAUSE_S = 0.01
# A replica has caught up when it lacks only the writes of so much time. The load starts at least as much earlier.
LAG_S, WARM_UP_S = 1, 1
LOOK_S, MEMORY_LOOK_S = 0.1, 0.5
# The clients outlast the time limit by so much, because the last look may be slow.
SLACK_S = 60
HEADER = (
    "server",
    "writes MB/s",
    "attempts",
    "caught up s",
    "written MB/s",
    "slowest writer",
    "light p99.9 ms",
    "light max ms",
    "primary MB",
    "replica MB",
    "link MB/s",
)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("--only new-replica")
    group.add_argument("--replica-mb", type=float, default=2000, help="the primary's data (default 2000)")
    group.add_argument("--link-rate", type=float, default=50, help="MB/s from the primary (default 50)")
    group.add_argument("--write-rates", type=rates, default=[10, 35, 70], help="MB/s, a row each (default 10,35,70)")
    group.add_argument("--replica-seconds", type=float, default=300, help="the time limit of a row (default 300)")
    group.add_argument(
        "--replica-servers", type=server_names, help=f"of {', '.join(SERVERS)} (default: all that are found)"
    )


def rates(text: str) -> list[float]:
    numbers = [float(part) for part in text.split(",")]
    if not all(0 < number < math.inf for number in numbers):
        raise argparse.ArgumentTypeError("needs numbers above 0")
    return numbers


def server_names(text: str) -> list[str]:
    names = text.split(",")
    if unknown := set(names) - set(SERVERS):
        raise argparse.ArgumentTypeError(f"{', '.join(sorted(unknown))} is not one of {', '.join(SERVERS)}")
    return names


class Figures(NamedTuple):
    attempts: int
    # None: not within the time limit.
    caught_up_s: float | None
    written_mb_per_s: float
    slowest_share: float
    light_p999_ms: float
    light_max_ms: float
    primary_mb: float
    replica_mb: float
    link_mb_per_s: float

    def cells(self) -> tuple[str, ...]:
        return (
            str(self.attempts),
            "never" if self.caught_up_s is None else f"{self.caught_up_s:.1f}",
            f"{self.written_mb_per_s:.1f}",
            f"{self.slowest_share:.0%}",
            f"{self.light_p999_ms:,.1f}",
            f"{self.light_max_ms:,.1f}",
            f"{self.primary_mb:,.0f}",
            f"{self.replica_mb:,.0f}",
            f"{self.link_mb_per_s:.1f}",
        )


class Writers:
    """Connections that each write an equal part of the rate, for `seconds`."""

    def __init__(self, port: int, keys_count: int, bytes_per_s: float, seconds: float) -> None:
        self.port = port
        self.keys_count = keys_count
        self.each_bytes_per_s = bytes_per_s / WRITERS_COUNT
        self.seconds = seconds
        self.pool = os.urandom(POOL_BYTES)
        # The acknowledged bytes of each writer.
        self.written = PROCESSES.RawArray("q", WRITERS_COUNT)

    def run(self) -> None:
        """The process ends as soon as one writer does, so that an error cannot pass for a slow server."""
        threads = concurrent.futures.ThreadPoolExecutor(WRITERS_COUNT)
        writers = [threads.submit(self.write, number) for number in range(WRITERS_COUNT)]
        if error := next(concurrent.futures.as_completed(writers)).exception():
            print(f"new-replica: a writer has failed: {error!r}", flush=True)
        os._exit(0)

    def write(self, number: int) -> None:
        chance = random.Random(number)
        batch_count = math.ceil(self.each_bytes_per_s * BATCH_S / VALUE_BYTES)
        pause_s = batch_count * VALUE_BYTES / self.each_bytes_per_s
        due = time.monotonic() + pause_s * number / WRITERS_COUNT
        deadline = due + self.seconds
        with Connection(self.port, self.seconds) as connection:
            while due < deadline:
                time.sleep(max(0, due - time.monotonic()))
                connection.must(b"".join(self.overwrite(chance) for _ in range(batch_count)))
                self.written[number] += batch_count * VALUE_BYTES
                due = max(due + pause_s, time.monotonic() - CATCH_UP_S)

    def overwrite(self, chance: random.Random) -> bytes:
        at = chance.randrange(POOL_BYTES - VALUE_BYTES)
        return request(b"SET", key(chance.randrange(self.keys_count)), self.pool[at : at + VALUE_BYTES])


class LightClient:
    """Sends small SETs on a schedule. One that is held up by an earlier one waits from the time when it was due."""

    def __init__(self, port: int, seconds: float) -> None:
        self.port = port
        self.seconds = seconds
        self.start = time.monotonic()
        # Of each request. 0 until it is answered.
        self.waits_s = PROCESSES.RawArray("d", math.ceil(seconds / LIGHT_PAUSE_S))

    def due(self, number: int) -> float:
        return self.start + number * LIGHT_PAUSE_S

    def run(self) -> None:
        with Connection(self.port, self.seconds) as connection:
            for number in range(len(self.waits_s)):
                began = self.due(number)
                if (early_s := began - time.monotonic()) > 0:
                    time.sleep(early_s)
                    began = time.monotonic()  # To wake up late is not the server's fault.
                connection.call("SET", "light", number)
                self.waits_s[number] = time.monotonic() - began

    def sorted_waits_s(self, since: float, until: float) -> list[float]:
        """Of the requests that were due in this time. One without an answer has waited until its end."""
        waits = ((self.due(number), wait_s) for number, wait_s in enumerate(self.waits_s[:]))
        return sorted(wait_s or until - due for due, wait_s in waits if since <= due < until)


class PeakMemory:
    """The kernel keeps the peak of a node's own process. With its children, it takes samples."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.sampled_bytes = 0
        self.looked_at = 0.0

    def look(self) -> None:
        # The node's own PSS is not read: that would lock its memory map for milliseconds, and clients would wait.
        if time.monotonic() - self.looked_at < MEMORY_LOOK_S:
            return
        self.looked_at = time.monotonic()
        pid, total = self.server.process.pid, self.server.resident_bytes()
        for child in pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
            with contextlib.suppress(OSError), open(f"/proc/{child}/smaps_rollup") as file:  # It may have ended.
                total += sum(int(line.split()[1]) for line in file if line.startswith("Private_")) * 1024
        self.sampled_bytes = max(self.sampled_bytes, total)

    def mb(self) -> float:
        return max(self.sampled_bytes, self.server.resident_bytes("VmHWM")) / MB


class Progress:
    """Compares the replica's offset with the primary's earlier ones."""

    def __init__(self, primary: Server, replica: Server) -> None:
        self.primary = primary
        self.replica = replica
        self.times: list[float] = []
        self.offsets: list[int] = []

    def has_caught_up(self) -> bool:
        try:
            with self.primary.explained():
                self.offsets.append(int(self.primary.info_section("replication")["master_repl_offset"]))
            self.times.append(time.monotonic())
            with self.replica.explained():
                fields = self.replica.info_section("replication")
        except TimeoutError:
            return False
        # The first look within the last LAG_S.
        at = bisect.bisect(self.times, time.monotonic() - LAG_S)
        is_up = fields.get("master_link_status") == "up"
        return is_up and at < len(self.offsets) and int(fields["slave_repl_offset"]) >= self.offsets[at]


def fill(primary: Server, keys_count: int) -> None:
    for start in range(0, keys_count, FILL_BATCH_COUNT):
        numbers = range(start, min(start + FILL_BATCH_COUNT, keys_count))
        primary.send_all([request("SET", key(number), os.urandom(VALUE_BYTES)) for number in numbers])


def measure(options: argparse.Namespace, name: str, template: str, mb_per_s: float) -> Figures:
    keys_count = math.ceil(options.replica_mb * MB / VALUE_BYTES)
    load_s = WARM_UP_S + options.replica_seconds + SLACK_S
    with contextlib.ExitStack() as stack:
        primary = stack.enter_context(Server(name, template))
        replica = stack.enter_context(Server(f"replica of {name}", template))
        fill(primary, keys_count)
        link = stack.enter_context(link_to(primary.port, options.link_rate * MB))
        writers = Writers(primary.port, keys_count, mb_per_s * MB, load_s)
        light = LightClient(primary.port, load_s)
        clients = [stack.enter_context(in_process(work)) for work in (writers.run, light.run)]
        progress = Progress(primary, replica)
        peaks = [PeakMemory(primary), PeakMemory(replica)]
        time.sleep(WARM_UP_S)

        began, written_before = time.monotonic(), writers.written[:]
        replica.call("REPLICAOF", HOST, link.port)
        has_caught_up = False
        while not has_caught_up and time.monotonic() - began < options.replica_seconds:
            time.sleep(LOOK_S)
            has_caught_up = progress.has_caught_up()
            for peak in peaks:
                peak.look()
            if not all(client.is_alive() for client in clients):
                raise Failure(f"a client of {name} has ended\n{primary.log()}")

        took_s = time.monotonic() - began
        speeds = [(now - before) / took_s for now, before in zip(writers.written[:], written_before, strict=True)]
        carried_bytes = link.carried_bytes()
        waits_s = light.sorted_waits_s(began, began + took_s)
        return Figures(
            attempts=int(primary.info_section("stats")["sync_full"]),
            caught_up_s=took_s if has_caught_up else None,
            written_mb_per_s=sum(speeds) / MB,
            slowest_share=min(speeds) / writers.each_bytes_per_s,
            light_p999_ms=waits_s[int(len(waits_s) * 0.999)] * 1000,
            light_max_ms=waits_s[-1] * 1000,
            primary_mb=peaks[0].mb(),
            replica_mb=peaks[1].mb(),
            link_mb_per_s=carried_bytes / took_s / MB,
        )


def table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    found = {"slotcore": slotcore, **programs.earlier_slotcore(options), **programs.without_io_threads(peers)}
    names = options.replica_servers or list(found)
    if missing := set(names) - set(found):
        raise Failure(f"--replica-servers: {', '.join(sorted(missing))} is not found; see --before and --valkey9")
    sizes = {"data_mb": options.replica_mb, "link_rate": options.link_rate}
    print(f"new-replica: {options.replica_mb:g} MB over {options.link_rate:g} MB/s", flush=True)
    lines: list[tuple[str, ...]] = [HEADER]
    rows: list[dict[str, object]] = []
    for mb_per_s in options.write_rates:
        for name in names:
            figures = measure(options, name, f"{found[name]} {SETTINGS} {OWN_SETTINGS.get(name, '')}", mb_per_s)
            lines.append((name, f"{mb_per_s:g}", *figures.cells()))
            rows.append({"test": "new-replica", "server": name, **sizes, "write_rate": mb_per_s, **figures._asdict()})
            print("new-replica:", "; ".join(map(" ".join, zip(HEADER, lines[-1], strict=True))), flush=True)
    return lines, rows
