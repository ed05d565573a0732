"""The process that generates a load (load.rs), and the loads of the measurements of several cores."""

import argparse
import contextlib
import dataclasses
import functools
import hashlib
import os
import pathlib
import random
import shutil
import subprocess
import time
from collections.abc import Sequence
from typing import NamedTuple, Self

from benchmark.programs import CPUS, ROOT, TARGET
from benchmark.resp import request
from benchmark.server import VALUE, Failure, Server, wait_until
from benchmark.workload import Command, Workload, load_file

GENERATOR = pathlib.Path(__file__).with_suffix(".rs")
COUNT_TO_8000 = "local sum = 0 for i = 1, 8000 do sum = sum + 1 end"
# Adds a job and takes one, as the scripts of a job queue do.
QUEUE_SCRIPT = (
    "local id = redis.call('INCR', KEYS[1]) redis.call('HSET', ARGV[1] .. id, 'data', 'x') "
    "redis.call('LPUSH', KEYS[2], id) return redis.call('DEL', ARGV[1] .. redis.call('RPOP', KEYS[2]))"
)
# Lists and sorted sets: the number of keys, and of elements in each.
COLLECTIONS_COUNT, ELEMENTS_COUNT = 1000, 100
# The values of one load take at most this much memory.
VALUES_BYTES_MAX = 100 << 20
# A node that chooses its active cores needs up to a second of load to spread. Other servers need less time.
SPREAD_S, WARM_UP_S = 1.2, 0.2
# The warm-up also lasts until each connection has had about this many pipelines, so that its buffers have grown.
WARM_PIPELINES_COUNT = 5
THREADS_DEFAULT = max(1, min(4, len(CPUS) // 4))
# The generator ends by itself this long after its planned time.
GRACE_S = 60


@dataclasses.dataclass(frozen=True)
class Load:
    """Each connection sends `pipeline` requests for random keys, waits for their replies, and repeats that."""

    # GET, SET, script, writing script, ZADD or LRANGE.
    # MGET and MSET have ten keys. A queue script has undeclared keys.
    kind: str
    pipeline: int = 1
    connections: int = 50
    value_bytes: int = len(VALUE)
    # Of GET, SET and the scripts.
    keys: int = 100_000

    def __str__(self) -> str:
        unit, name = (1 << 20, "MB") if self.value_bytes >= 1 << 20 else (1 << 10, "KB")
        size = f" of {self.value_bytes // unit} {name}" if self.value_bytes >= unit else ""
        connections = f", {self.connections} connections" if self.connections != Load.connections else ""
        return f"{self.kind}{size} P={self.pipeline}{connections}"

    def keys_count(self, nodes_count: int) -> int:
        """The keys of each node. Separate nodes divide the keys among them, as cores do."""
        if self.kind in ("ZADD", "LRANGE"):
            return COLLECTIONS_COUNT // nodes_count
        return max(1, min(self.keys, VALUES_BYTES_MAX // self.value_bytes) // nodes_count)

    def command(self, keys_count: int, value: bytes) -> Command:
        """One request with random keys."""

        def key(prefix: str = "key:", count: int = keys_count) -> str:
            return f"{prefix}{random.randrange(count):012d}"

        match self.kind:
            case "GET":
                return ["GET", key()]
            case "SET":
                return ["SET", key(), value]
            case "script":
                return ["EVAL", f"{COUNT_TO_8000} return sum", 1, key()]
            case "writing script":
                return ["EVAL", f"{COUNT_TO_8000} return redis.call('SET', KEYS[1], sum)", 1, key()]
            case "MGET":
                return ["MGET", *(key() for _ in range(10))]
            case "MSET":
                return ["MSET", *(word for _ in range(10) for word in (key(), value))]
            case "queue script":
                return ["EVAL", QUEUE_SCRIPT, 2, "queue:id", "queue:wait", "queue:job:"]
            case "ZADD":
                return ["ZADD", key("zset:"), random.randrange(1_000_000), key("", ELEMENTS_COUNT)]
            case _:
                return ["LRANGE", key("list:"), 0, ELEMENTS_COUNT - 1]

    def fill(self, nodes: Sequence[Server]) -> None:
        """Makes all keys that the load uses, so that the data does not grow during a measurement."""
        count = self.keys_count(len(nodes))
        for node in nodes:
            if self.kind in ("GET", "SET", "MGET", "MSET"):
                node.load(count, b"v" * self.value_bytes)
            elif self.kind in ("ZADD", "LRANGE"):
                node.send_all(collection_requests(self.kind)[:count])


@functools.cache
def workload_of(load: Load, nodes_count: int = 1) -> Workload:
    """The requests of a load on so many separate nodes. `Load.fill` makes their keys."""
    count, value = load.keys_count(nodes_count), b"v" * load.value_bytes
    return Workload(
        str(load),
        lambda: [load.command(count, value)],
        pipeline=load.pipeline,
        connections=load.connections,
        requests_count=load.keys,
    )


@functools.cache
def collection_requests(kind: str) -> list[bytes]:
    if kind == "LRANGE":
        return [request("RPUSH", f"list:{key:012d}", *[VALUE] * ELEMENTS_COUNT) for key in range(COLLECTIONS_COUNT)]
    pairs = [word for member in range(ELEMENTS_COUNT) for word in (member * 10_000, f"{member:012d}")]
    return [request("ZADD", f"zset:{key:012d}", *pairs) for key in range(COLLECTIONS_COUNT)]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group(
        "the load of --only paired, commands, mixes, shards, scaling, active-cores, curve, steps and floor"
    )
    group.add_argument(
        "--seconds",
        type=float,
        help="of one server in a round, after its warm-up (default 2; --quick 0.5). paired takes a fifth of it, "
        "and commands a tenth",
    )
    group.add_argument(
        "--load-threads",
        type=int,
        default=THREADS_DEFAULT,
        help="of the generator, except in the curve (default: a quarter of the CPUs, 1 to 4)",
    )


@functools.cache
def compiled(source: pathlib.Path, *options: str) -> pathlib.Path:
    """Compiles one file of Rust, unless this version of it is compiled already."""
    program = TARGET / "bench" / f"{source.stem}-{hashlib.sha256(source.read_bytes()).hexdigest()[:16]}"
    if not program.exists():
        if shutil.which("rustc") is None:
            raise Failure(f"rustc is not installed; {source.name} needs it")
        program.parent.mkdir(parents=True, exist_ok=True)
        unfinished = program.with_name(f"{program.name}-{os.getpid()}")
        command = ["rustc", "-O", "--edition", "2024", *options, "-o", str(unfinished), str(source)]
        if subprocess.run(command, cwd=ROOT).returncode != 0:
            raise Failure(f"rustc cannot compile {source}")
        unfinished.replace(program)
    return program


class Sample(NamedTuple):
    at_s: float
    # Since the start of the generator.
    replies: int
    # The longest time that a pipeline took since the sample before.
    longest_ms: float


class Generator:
    """The generator's process. It sends its load to `nodes` until the end of its `with` block.

    With `takes_turns`, it sends only during `turn`, and has no samples.
    """

    def __init__(
        self,
        nodes: Sequence[Server],
        load: Workload,
        planned_s: float,
        threads: int = 1,
        pin: str | None = None,
        pause_us: int | None = None,
        takes_turns: bool = False,
    ) -> None:
        self.title, self.nodes = f"{load} on {nodes[0].name}", nodes
        command: list[object] = [] if pin is None else ["taskset", "-c", pin]
        command += [compiled(GENERATOR), "--connections", load.connections, *load.options]
        command += ["--threads", threads, "--limit-s", int(planned_s) + GRACE_S]
        command += [word for node in nodes for word in ("--port", node.port)]
        command += [] if pause_us is None else ["--pause-us", pause_us]
        command += ["--turns", 1] if takes_turns else []
        command += ["--", load_file(load)]
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(list(map(str, command)), stdin=pipe, stdout=pipe, stderr=pipe, bufsize=0)
        self.read_line()

    def read_line(self) -> bytes:
        assert self.process.stdout and self.process.stderr
        line = self.process.stdout.readline()
        if not line:
            reason = self.process.stderr.read().decode(errors="replace")
            raise Failure(f"{self.title}: {reason}{self.nodes[0].log()}")
        return line

    def ask(self, line: str) -> tuple[int, int]:
        """Raises Failure if the generator has ended, as it does after an error reply."""
        assert self.process.stdin
        with contextlib.suppress(BrokenPipeError):  # `read_line` reports the reason.
            self.process.stdin.write(f"{line}\n".encode())
        replies, time_us = map(int, self.read_line().split())
        return replies, time_us

    def turn(self, seconds: float) -> tuple[int, float]:
        """Sends for so long. Returns the number of replies, and the seconds until the last one."""
        replies, took_us = self.ask(str(round(seconds * 1e6)))
        return replies, took_us / 1e6

    def sample(self) -> Sample:
        replies, longest_us = self.ask("")
        return Sample(time.monotonic(), replies, longest_us / 1000)

    def sample_at_next_reply(self) -> Sample:
        """Waits for more replies. A slow server answers many connections in bursts, and a span must have whole ones."""
        samples = [self.sample()]

        def has_more() -> bool:
            samples.append(self.sample())
            return samples[-1].replies > samples[0].replies

        wait_until(has_more, f"{self.title}: no more replies")
        return samples[-1]._replace(longest_ms=max(sample.longest_ms for sample in samples))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.communicate()


def warm_up_seconds(node: Server) -> float:
    has_cores = any(name == "core-1" for name, _ in node.threads_cpu_ns())
    return SPREAD_S if has_cores and b"auto" in node.ask("CONFIG", "GET", "active-cores") else WARM_UP_S


def measure(
    nodes: Sequence[Server],
    load: Load,
    seconds: float,
    threads: int,
    pin: str | None = None,
    replica: Server | None = None,
) -> dict[str, float]:
    """Fills `nodes`, warms them up with `load`, and measures it for `seconds` on the same connections.

    Returns "requests/s", "CPU us" per request of all nodes, and the "longest ms" of a pipeline. For slotcore it
    also returns, for "primary" and "replica", all CPU time divided by that of core 0.
    """
    load.fill(nodes)
    first_node = nodes[0]
    warm_up_s = warm_up_seconds(first_node)
    roles = {"primary": first_node, "replica": replica} if replica else {"primary": first_node}
    # Other servers have no core 0.
    roles = {role: node for role, node in roles.items() if "core-0" in dict(node.threads_cpu_ns())}

    def cpu_ns() -> dict[str, int]:
        used = {"nodes": sum(node.cpu_ns() for node in nodes)}
        for role, node in roles.items():
            threads_ns = node.threads_cpu_ns()
            used[role] = sum(used_ns for _, used_ns in threads_ns)
            used[f"{role}'s core 0"] = sum(used_ns for name, used_ns in threads_ns if name == "core-0")
        return used

    with Generator(nodes, workload_of(load, len(nodes)), warm_up_s + seconds, threads, pin) as generator:
        time.sleep(warm_up_s)
        warm_replies = WARM_PIPELINES_COUNT * load.connections * load.pipeline
        wait_until(lambda: generator.sample().replies >= warm_replies, f"{generator.title}: no end of the warm-up")
        first, before = generator.sample_at_next_reply(), cpu_ns()
        time.sleep(seconds)
        last, after = generator.sample_at_next_reply(), cpu_ns()
    replies, used = last.replies - first.replies, {what: after[what] - before[what] for what in after}
    if not replies or not all(used.values()):
        raise Failure(f"{generator.title}: {replies} replies in {seconds} s, CPU time in ns: {used}")
    return {
        "requests/s": replies / (last.at_s - first.at_s),
        "CPU us": used["nodes"] / replies / 1000,
        "longest ms": last.longest_ms,
        **{role: used[role] / used[f"{role}'s core 0"] for role in roles},
    }
