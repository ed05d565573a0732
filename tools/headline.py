"""The figures of docs/performance.md in one table: `tools/bench --only headline --rounds 5`.

Each row is measured on all servers, one after the other, and their order turns from round to round. A ratio is taken within a round. The
table has the median ratio to redis-server with the lowest and the highest one, and the median ratio to valkey-server if there is one.
`--command TEXT` picks the rows whose title contains TEXT.
"""

import bisect
import collections
import contextlib
import copy
import itertools
import random
import resource
import select
import statistics
import time

import reshard_bench
from benchmark.programs import PEERS
from persistence import ask, info
from scaling import request

VALUE = "v" * 16
SAVED_KEYS, SAVE_RATE = 4_000_000, 50
MOVED_KEYS = 25_000
MIX_PIPELINE, MIX_BATCHES = 16, 30_000
LIMIT_S = 300

# CPU time per request, with redis-benchmark. `goal` is the highest ratio to redis-server, of one core and of two.
Load = collections.namedtuple("Load", "test pipeline requests goal goal_of_two clients value_bytes", defaults=(None, None, 50, 16))
LOADS = [
    *(
        Load(test, pipeline, requests, goal, goal_of_two)
        for pipeline, requests, goal, goal_of_two in ((1, 60_000, 0.85, 1.05), (16, 600_000, 0.50, 0.75), (64, 1_000_000, 0.28, 0.50))
        for test in ("get", "set")
    ),
    Load("hset", 16, 500_000, 0.50),
    Load("zadd", 16, 250_000, 0.50),
    Load("lpush", 1, 60_000, 0.90),
    Load("sadd", 1, 60_000, 0.90),
    Load("eval", 1, 50_000, 0.90),
    Load("eval", 16, 200_000, 0.80),
    Load("job", 16, 200_000),
    Load("get", 1, 150_000, clients=1_000),
    Load("get", 1, 500_000, clients=10_000),
    Load("get", 1, 60_000, 0.90, value_bytes=1 << 10),
    *(Load(test, 1, requests, value_bytes=size) for size, requests in ((32 << 10, 20_000), (1 << 20, 1_000)) for test in ("get", "set")),
]
# The values of one load take at most so much memory.
VALUES_BYTES_MAX = 100 << 20


def title_of(load):
    size = f" of {load.value_bytes >> 10:,} KB" if load.value_bytes >= 1024 else ""
    clients = f", {load.clients:,} connections" if load.clients != 50 else ""
    return f"{load.test.upper()}{size} P={load.pipeline}{clients}: CPU us"


def mix_batches(keys_count):
    """Pipelines of nine GETs to one SET. The n-th key is chosen with a weight of 1/n (Zipf's law)."""
    chance, weights = random.Random(3), list(itertools.accumulate(1 / rank for rank in range(1, keys_count + 1)))

    def one():
        key = f"key:{bisect.bisect(weights, chance.random() * weights[-1]):012d}"
        return request("SET", key, VALUE) if chance.random() < 0.1 else request("GET", key)

    pipelines = [[one() for _ in range(MIX_PIPELINE)] for _ in range(2_000)]
    reply_bytes = lambda one: len("+OK\r\n") if one.startswith(b"*3") else len(f"$16\r\n{VALUE}\r\n")
    return [(b"".join(pipeline), sum(map(reply_bytes, pipeline))) for pipeline in pipelines]


def mixed(server, batches, clients_count):
    """The CPU time per request of these batches, in microseconds. Each connection has one under way."""
    with contextlib.ExitStack() as stack:
        epoll, due, waiting = stack.enter_context(select.epoll()), itertools.islice(itertools.cycle(batches), MIX_BATCHES), {}

        def send(connection):
            batch, reply_bytes = next(due, (None, 0))
            if batch:
                connection.sendall(batch)
                waiting[connection.fileno()] = (connection, reply_bytes)

        connections = [stack.enter_context(server.connect()) for _ in range(clients_count)]
        before = server.cpu_ns()
        for connection in connections:
            epoll.register(connection, select.EPOLLIN)
            send(connection)
        while waiting:
            events = epoll.poll(LIMIT_S)
            if not events:
                raise ValueError(f"{server.name} does not answer the mix")
            for descriptor, _ in events:
                connection, missing = waiting.pop(descriptor)
                got = connection.recv(1 << 16)
                if not got or len(got) > missing:
                    raise ValueError(f"{server.name} answers the mix with {got[:100]!r}")
                if len(got) < missing:
                    waiting[descriptor] = (connection, missing - len(got))
                else:
                    send(connection)
        return (server.cpu_ns() - before) / (MIX_BATCHES * MIX_PIPELINE) / 1000


def calm_save_s(server):
    """How long BGSAVE takes on a node that gets few requests."""
    with server.connect(LIMIT_S) as connection:
        if ask(connection, "DEBUG", "POPULATE", SAVED_KEYS, "key", 16)[:1] != b"+":
            raise ValueError(f"{server.name} refused DEBUG POPULATE")
        begun = time.perf_counter()
        reply = ask(connection, "BGSAVE")
        if not reply.startswith(b"+Background saving started"):
            raise ValueError(f"{server.name} answered BGSAVE with {reply!r}")
        while (facts := info(server.port, "persistence"))["rdb_bgsave_in_progress"] != "0":
            if time.perf_counter() - begun > LIMIT_S:
                raise ValueError(f"BGSAVE of {server.name} did not end within {LIMIT_S} s")
            time.sleep(1 / SAVE_RATE)
        took_s = time.perf_counter() - begun
        if facts["rdb_last_bgsave_status"] != "ok":
            raise ValueError(f"BGSAVE of {server.name} has failed:\n{server.log()}")
        return took_s


class Run:
    """The rounds of all rows. `tools` has `start`, `drive`, `paced`, `memory` and `system_redis` of tools/bench."""

    def __init__(self, tools, servers, options):
        self.tools, self.servers, self.options = tools, servers, options
        # By title and server: the value of each round.
        self.values, self.goals = collections.defaultdict(lambda: collections.defaultdict(list)), {}

    def wants(self, title):
        return (self.options.command or "").lower() in title.lower()

    def record(self, title, name, value):
        self.values[title][name].append(value)
        print(f"headline: {title}, {name}: {value:.3f}", flush=True)

    def requests(self, ordered):
        """The rows whose servers keep running from one to the next."""
        with contextlib.ExitStack() as stack:
            running = [stack.enter_context(self.tools.start(*server)) for server in ordered]
            single = [server for server in running if not server.cluster]
            for server in running:
                server.load(self.options.keyspace)
            self.mix_and_latency(single)
            for load in filter(lambda load: self.wants(title_of(load)), LOADS):
                self.goals[title_of(load)] = (load.goal, load.goal_of_two)
                for server in running if load.goal_of_two else single:
                    self.record(title_of(load), server.name, self.cpu_us(server, load))

    def cpu_us(self, server, load):
        options, value = copy.copy(self.options), b"v" * load.value_bytes
        options.requests, options.clients = load.requests, load.clients
        options.keyspace = min(options.keyspace, VALUES_BYTES_MAX // load.value_bytes)
        if load.test == "get" and load.value_bytes != len(VALUE):
            server.ask("FLUSHALL")
            server.load(options.keyspace, value)
        return self.tools.drive(server, load.test, load.pipeline, options, value)["cpu"]

    def mix_and_latency(self, servers):
        title = f"9 GETs to 1 SET, skewed, P={MIX_PIPELINE}: CPU us"
        if self.wants(title):
            batches = mix_batches(self.options.keyspace)
            for server in servers:
                self.record(title, server.name, mixed(server, batches, self.options.clients))
        titles = {what: f"{what} at half of the highest load: ms" for what in ("p99", "p99.9")}
        if any(map(self.wants, titles.values())):
            options = copy.copy(self.options)
            options.requests = 30_000
            baseline = next(server for server in servers if server.name == self.servers[0][0])
            rate = self.tools.drive(baseline, "get", 1, options)["throughput"] / 2
            for server in servers:
                latencies = self.tools.paced(server, rate, 1.5, options)
                for what, title in titles.items():
                    self.record(title, server.name, latencies[what])

    def others(self, ordered):
        """The rows that need a new server."""
        memory, save = "key of 16 + 16: resident bytes", f"BGSAVE of {SAVED_KEYS:,} keys at {SAVE_RATE} requests/s: s"
        reshard = f"redis-cli reshard of {reshard_bench.SLOTS} slots from the redis-server on PATH: s"
        for name, template, cluster in ordered:
            if cluster:
                continue
            if self.wants(memory):
                with self.tools.start(name, template, False) as server:
                    self.record(memory, name, self.tools.memory(server, self.options.memory_keys)["resident"])
            if self.wants(save):
                with self.tools.start(name, f"{template} --enable-debug-command yes", False) as server:
                    self.record(save, name, calm_save_s(server))
            # The source is the redis-server on PATH. The other peers are not made for one cluster with Redis 7.0.
            source = self.tools.system_redis
            if self.wants(reshard) and (name == source[0] or name not in PEERS):
                target = source if name == source[0] else (name, template)
                self.record(reshard, name, reshard_bench.take_over(self.tools.start, source, target, MOVED_KEYS))

    def table(self):
        baseline = self.servers[0][0]
        table, rows = [("", "server", "value", f"to {baseline}", "lowest", "highest", "to valkey", "goal")], []
        for title, by_name in self.values.items():
            for name, _, cluster in filter(lambda server: server[0] in by_name, self.servers):
                to = lambda other: [ours / theirs for ours, theirs in zip(by_name[name], by_name.get(other, []))]
                value, ratios, to_valkey = statistics.median(by_name[name]), to(baseline), to("valkey")
                cells = [f"{ratio:.2f}" for ratio in (statistics.median(ratios), min(ratios), max(ratios))]
                cells.append(f"{statistics.median(to_valkey):.2f}" if to_valkey else "")
                goal = self.goals.get(title, (None, None))[cluster] if name.startswith("slotcore") else None
                cells.append(f"{goal:.2f} {'ok' if statistics.median(ratios) <= goal else 'OVER'}" if goal else "")
                table.append((title, name, f"{value:,.2f}", *([""] * len(cells) if name == baseline else cells)))
                rows.append({"test": "headline", "parameter": title, "server": name, "rounds": by_name[name]})
        return table, rows


def headline(tools, servers, options):
    """The table and its rows."""
    # For 10,000 connections, in the servers and in redis-benchmark.
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    run = Run(tools, [(name, f"{template} --maxclients 11000", cluster) for name, template, cluster in servers], options)
    for number in range(options.rounds):
        ordered = run.servers if number % 2 == 0 else run.servers[::-1]
        run.requests(ordered)
        run.others(ordered)
    return run.table()
