"""`tools/bench --only backup`: `slotcore cluster backup`, `restore` and `import`, with keys of all types.

A cluster of three primaries with replicas is backed up, and restored into two and into five primaries. Then a
redis-server with the same keys is imported: by `redis-cli --cluster import`, by `slotcore cluster import`, and with
`--follow` while a client writes. Each copy must have the digest of its source. Times are those of whole commands.
"""

import argparse
import contextlib
import functools
import hashlib
import itertools
import operator
import random
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from benchmark.resp import request
from benchmark.rounds import Report
from benchmark.server import Failure, Server, wait_until

KEYS, QUICK_KEYS = 2_000_000, 20_000
KEYS_PER_S_MIN = 200_000
# redis-cli moves one key at a time, and would take many minutes for all.
REDIS_CLI_KEYS = 50_000
SLOTS = 16384
COMMAND_LIMIT_S = 1800
BATCH = 10_000
# The client of `--follow` sends this many writes, then pauses.
WRITES, WRITES_PAUSE_S = 200, 0.01
# Without the delay, a server would wait five seconds for more replicas before each snapshot.
SETTINGS = "--enable-debug-command yes --repl-diskless-sync-delay 0"
# DEBUG DIGEST of a server with keys is this value for database 0, and one for each key, combined with exclusive or.
DATABASE_DIGEST = int.from_bytes(hashlib.sha1(hashlib.sha1(bytes(4)).digest()).digest())


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--backup-keys", type=int, help=f"keys of --only backup (default {KEYS:,})")


def creation(number: int) -> bytes:
    """The request that creates a key. Half of the keys are strings, and the others are small collections."""
    key, value = f"key:{number:012d}", f"value:{number:026d}"
    pairs = [word for item in range(5) for word in (item, f"element:{number}:{item}")]
    words: Sequence[object] = {
        0: ("HSET", key, *pairs),
        1: ("RPUSH", key, *pairs),
        2: ("SADD", key, *pairs),
        3: ("ZADD", key, *pairs),
        4: ("XADD", key, "1-1", *pairs),
        5: ("SET", key, value, "EX", 100_000),
    }.get(number % 10, ("SET", key, value))
    return request(*words)


def fill(server: Server, keys: int) -> None:
    for first in range(0, keys, BATCH):
        server.send_all([creation(number) for number in range(first, min(first + BATCH, keys))])


def change(generator: random.Random, keys: int) -> bytes:
    """A random write that suits the type of its key."""
    number = generator.randrange(keys)
    key, word = f"key:{number:012d}", generator.randrange(1000)
    words: Sequence[object] = {
        0: ("HINCRBY", key, "count", word),
        1: ("LPUSH", key, word),
        2: ("SPOP", key),
        3: ("ZINCRBY", key, word, "member"),
        4: ("XADD", key, "*", "field", word),
        5: ("PEXPIRE", key, 100_000_000 + word),
        6: ("DEL", key, f"new:{word}"),
        7: ("MSET", key, word, f"new:{word}", word),
    }.get(number % 10, ("APPEND", key, word))
    return request(*words)


def digest(primaries: Sequence[Server]) -> int:
    """A digest of all keys that does not depend on their nodes. It covers whether a key expires, but not when."""
    digests = []
    for server in primaries:
        with server.connect(COMMAND_LIMIT_S) as connection:
            digests.append(int(connection.call("DEBUG", "DIGEST"), 16))
    return functools.reduce(operator.xor, (value ^ DATABASE_DIGEST for value in digests if value), 0)


def address(server: Server) -> str:
    return f"127.0.0.1:{server.port}"


def timed(*words: str) -> float:
    """Runs a command that must succeed, and returns its seconds."""
    begun = time.monotonic()
    ended = subprocess.run(
        words, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True, timeout=COMMAND_LIMIT_S, check=False
    )
    if ended.returncode:
        raise Failure(f"{' '.join(words)} has ended with {ended.returncode}: {ended.stderr}")
    return time.monotonic() - begun


@contextlib.contextmanager
def cluster(template: str, count: int, has_replicas: bool = False) -> Iterator[list[Server]]:
    """Starts a cluster, and yields its `count` primaries. `slotcore cluster create` would refuse two."""
    with contextlib.ExitStack() as stack:
        template = f"{template} {SETTINGS} --cluster-enabled yes"
        nodes = [stack.enter_context(Server("slotcore", template)) for _ in range(count * (1 + has_replicas))]
        for index, node in enumerate(nodes):
            node.ask("CLUSTER", "SET-CONFIG-EPOCH", index + 1)
            if index < count:
                node.ask("CLUSTER", "ADDSLOTSRANGE", index * SLOTS // count, (index + 1) * SLOTS // count - 1)
        for node, other in itertools.combinations(nodes, 2):
            node.ask("CLUSTER", "MEET", "127.0.0.1", other.port)

        def knows_all(node: Server) -> bool:
            view = node.ask("CLUSTER", "NODES")
            is_ok = b"cluster_state:ok" in node.ask("CLUSTER", "INFO")
            return is_ok and view.count(b" connected") == len(nodes) and b"handshake" not in view

        def are_linked() -> bool:
            states = [node.info_section("replication").get("master_link_status") for node in nodes[count:]]
            return states.count("up") == len(states) == nodes[0].ask("CLUSTER", "NODES").count(b"slave")

        wait_until(lambda: all(map(knows_all, nodes)), "the cluster does not form")
        for primary, replica in zip(nodes, nodes[count:], strict=False):
            replica.ask("CLUSTER", "REPLICATE", primary.call("CLUSTER", "MYID"))
        wait_until(are_linked, "the replicas do not link")
        yield nodes[:count]


def follow(words: Sequence[str], source: Server, keys: int, log: Path) -> tuple[float, int]:
    """Runs an import with `--follow`, and writes until its copy is complete and for two more seconds.

    Returns the seconds until the copy was complete, and the number of writes.
    """
    generator, writes, copied_s, begun = random.Random(1), 0, None, time.monotonic()
    with log.open("w") as output, subprocess.Popen([*words, "--follow"], stdout=output, stderr=output) as process:
        try:
            while copied_s is None or time.monotonic() - begun < copied_s + 2:
                if process.poll() is not None or time.monotonic() - begun > COMMAND_LIMIT_S:
                    raise Failure(f"import --follow has failed: {log.read_text()}")
                source.send_all([change(generator, keys) for _ in range(WRITES)])
                writes += WRITES
                time.sleep(WRITES_PAUSE_S)
                if copied_s is None and "The copy is complete" in log.read_text():
                    copied_s = time.monotonic() - begun
            process.send_signal(signal.SIGINT)
            if process.wait(COMMAND_LIMIT_S) or "[OK]" not in log.read_text():
                raise Failure(f"import --follow has failed: {log.read_text()}")
        finally:
            process.kill()
    return copied_s, writes


def table(options: argparse.Namespace, slotcore: str, redis: str) -> Report:
    """`slotcore` and `redis` are the servers' command lines."""
    keys = options.backup_keys or (QUICK_KEYS if options.quick else KEYS)
    tool = (shlex.split(slotcore)[0], "cluster")
    lines: list[tuple[str, ...]] = [(f"{keys:,} keys", "seconds", "keys a second", "limit")]
    rows: list[dict[str, object]] = []

    def report(what: str, seconds: float, has_limit: bool = False, count: int = keys) -> None:
        verdict = f"> {KEYS_PER_S_MIN:,} {'ok' if count / seconds >= KEYS_PER_S_MIN else 'UNDER'}"
        lines.append((what, f"{seconds:.1f}", f"{count / seconds:,.0f}", verdict if has_limit else ""))
        rows.append({"test": "backup", "parameter": what, "keys": count, "seconds": seconds})
        print(f"{what}: {seconds:.1f} s", file=sys.stderr)

    def compare(what: str, primaries: Sequence[Server], expected: int) -> None:
        if digest(primaries) != expected:
            raise Failure(f"{what}: the contents differ from the source's")

    with (
        tempfile.TemporaryDirectory(prefix="slotcore-bench-") as folder,
        Server("redis", f"{redis} {SETTINGS}") as source,
    ):
        fill(source, keys)
        expected, backup = digest([source]), f"{folder}/backup"

        def importing(target: Sequence[Server], origin: Server = source) -> tuple[str, ...]:
            return ("import", address(target[0]), "--cluster-from", address(origin), "--cluster-copy")

        with cluster(slotcore, 3, has_replicas=True) as primaries:
            timed(*tool, *importing(primaries))
            compare("the cluster to back up", primaries, expected)
            report("backup of 3 primaries with replicas", timed(*tool, "backup", address(primaries[0]), backup), True)
        for count in (2, 5):
            with cluster(slotcore, count) as primaries:
                report(f"restore into {count} primaries", timed(*tool, "restore", address(primaries[0]), backup), True)
                compare(f"restore into {count} primaries", primaries, expected)
        with cluster(slotcore, 3) as primaries:
            report("slotcore cluster import", timed(*tool, *importing(primaries)))
            compare("slotcore cluster import", primaries, expected)
        with Server("redis", f"{redis} {SETTINGS}") as small, cluster(slotcore, 3) as primaries:
            few = min(keys, REDIS_CLI_KEYS)
            fill(small, few)
            seconds = timed("redis-cli", "--cluster", *importing(primaries, small))
            report(f"redis-cli --cluster import of {few:,} keys", seconds, count=few)
            compare("redis-cli --cluster import", primaries, digest([small]))
        with cluster(slotcore, 3) as primaries:
            seconds, writes = follow((*tool, *importing(primaries)), source, keys, Path(folder, "follow.log"))
            report(f"the copy of import --follow, with {writes:,} writes in all", seconds)
            compare("import --follow", primaries, digest([source]))
    lines.append(("all contents are equal", "", "", ""))
    return lines, rows
