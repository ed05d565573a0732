"""What TLS and accounts cost: `tools/bench --tls`, `tools/bench --acl`, or both.

With --tls the servers have no plain port, and demand a client certificate. With --acl redis-benchmark logs in as a user with ten key patterns.
Both go with `--only redis-benchmark`, whose figures include the handshakes.
Each flag adds a table. For both tables the servers run at the same time, and one client goes from one to the other, so a slow moment hits all of them.
Use --pin for them: processes on different CPUs do not compare.
"""

import collections
import contextlib
import os
import random
import secrets
import statistics
import time

from lib import certificates
from benchmark.pairs.intervals import interval
from benchmark.resp import PING, PONG, request
from benchmark.rounds import ratios, rounds_count

TESTS = ("get", "set")
PIPELINES = [1, 16]
HANDSHAKES_RATIO_MIN = 1.0
USER_RATIO_MAX = 1.10

USER = "bench"
# Only the last one matches.
PATTERNS = [*(f"~other{number}:*" for number in range(9)), "~key:*"]
ROUNDS_COUNT = 6
HANDSHAKES_S = 2
USER_COST_S = 0.4
BATCHES_COUNT = 50


class Access(collections.namedtuple("Access", "server client context password", defaults=[None] * 4)):
    """How a server is reached: its certificate and the client's, if with TLS; the password of USER, if there is that user."""

    def server_words(self, port, cluster):
        """They follow the command line of the server, and overrule its port."""
        words = []
        if self.server:
            directives = {"port": "0", "tls-port": str(port), "tls-cluster": "yes" if cluster else "no"} | self.server.directives()
            words += [word for name, value in directives.items() for word in (f"--{name}", value)]
        if self.password:
            words += ["--user", USER, "on", f">{self.password}", *PATTERNS, "+@all"]
        return words

    def benchmark_flags(self):
        return (self.client.flags() if self.client else []) + (["--user", USER, "-a", self.password] if self.password else [])


def add_arguments(parser):
    parser.add_argument("--tls", action="store_true", help="redis-benchmark over TLS, and full handshakes")
    parser.add_argument("--acl", action="store_true", help="redis-benchmark as a user with ten key patterns, and beside the default user")


def prepare(options, folder):
    """Sets `options.access`, and with TLS `options.certificates`: one for the server of each kind. Their files are in `folder`."""
    options.access = Access(password=secrets.token_hex(16) if options.acl else None)
    if options.tls:
        authority = certificates.Authority(folder)
        kinds = (certificates.RSA, certificates.ECDSA)
        options.certificates = {kind: authority.issue(f"server-{number}", kind) for number, kind in enumerate(kinds)}
        client = authority.issue("client")
        options.access = options.access._replace(server=options.certificates[certificates.ECDSA], client=client, context=client.context())


def exchange(connection, batch):
    """Sends the requests, and reads their replies."""
    connection.must(batch, PING, PONG)


@contextlib.contextmanager
def on_last_cpu():
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {max(allowed)})
    try:
        yield
    finally:
        os.sched_setaffinity(0, allowed)


def side_by_side(running, turn, limit_s, options):
    """Calls `turn(index of a server, number of the turn)` for each server, again and again. The CPU time of each, in ns per turn."""
    with on_last_cpu() if options.pin else contextlib.nullcontext():
        before, end, count = [server.cpu_ns() for server in running], time.monotonic() + limit_s, 0
        while time.monotonic() < end:
            for index in range(len(running)):
                turn(index, count)
            count += 1
        return [(server.cpu_ns() - begun) / count for server, begun in zip(running, before)]


def handshakes(start, servers, options):
    """The table and its rows. A handshake is a new connection with a client certificate, one PING, and the close. No session is resumed."""
    rates, agreed = collections.defaultdict(list), {}

    def turn(index, _):
        with running[index].connect() as connection:
            exchange(connection, b"")
            assert not connection.socket.session_reused
            agreed[kind, running[index].name] = f"{connection.socket.version()} {connection.socket.cipher()[0]}"

    for number in range(rounds_count(options, ROUNDS_COUNT)):
        for kind, identity in options.certificates.items():
            with contextlib.ExitStack() as stack:
                access = options.access._replace(server=identity)
                running = [stack.enter_context(start(*server, access)) for server in servers[:: -1 if number % 2 else 1]]
                spent = side_by_side(running, turn, HANDSHAKES_S / (5 if options.quick else 1), options)
                for server, spent_ns in zip(running, spent):
                    rates[kind, server.name].append(1e9 / spent_ns)
    baseline = servers[0][0]
    table, rows = [("", "server", "full handshakes/s of CPU", f"to {baseline}", "protocol", "limit")], []
    for (kind, name), found in rates.items():
        rate, ratio = statistics.median(found), interval(ratios(found, rates[kind, baseline]))
        limit = f">= {HANDSHAKES_RATIO_MIN:.2f}x {'ok' if ratio.value >= HANDSHAKES_RATIO_MIN else 'UNDER'}" if name.startswith("slotcore") else ""
        table.append((kind, name, f"{rate:,.0f}", ratio.text() if name != baseline else "", agreed[kind, name], limit))
        figures = {"handshakes": rate, "handshakes_ratio": ratio.value, "handshakes_bounds": ratio.bounds}
        rows.append({"test": "handshakes", "parameter": kind, "server": name, **figures})
    return table, rows


def user_ratios(start, server, user_index, options, batches):
    """CPU of USER over CPU of the default user, for each key of `batches`. Each user has a process of its own."""
    with contextlib.ExitStack() as stack:
        running = [stack.enter_context(start(*server)) for _ in range(2)]
        for one in running:
            one.load(options.keyspace)
        connections = [stack.enter_context(one.connect()) for one in running]
        exchange(connections[user_index], request("AUTH", USER, options.access.password))

        def turn(index, number):
            exchange(connections[index], its_batches[number % len(its_batches)])

        found = {}
        for row, its_batches in batches.items():
            spent = side_by_side(running, turn, USER_COST_S, options)
            found[row] = spent[user_index] / spent[1 - user_index]
        return found


def user_cost(start, servers, options, key, value):
    """The table and its rows: each program with USER, against itself with the default user."""
    numbers, found = random.Random(1), collections.defaultdict(list)

    def batch(test, pipeline):
        names = [key(numbers.randrange(options.keyspace)) for _ in range(pipeline)]
        return b"".join(request("SET", name, value) if test == "set" else request("GET", name) for name in names)

    wanted = [(test, pipeline) for test in TESTS for pipeline in PIPELINES]
    batches = {row: [batch(*row) for _ in range(BATCHES_COUNT)] for row in wanted}
    for number in range(rounds_count(options, ROUNDS_COUNT)):
        for server in servers:
            # No user is always the first to get a batch.
            for row, ratio in user_ratios(start, server, number % 2, options, batches).items():
                found[row, server[0]].append(ratio)
    table, rows = [("", "server", "CPU per request, ratio to its default user", "limit")], []
    for test, pipeline in wanted:
        for name, *_ in servers:
            ratio = interval(found[(test, pipeline), name])
            limit = f"<= {USER_RATIO_MAX:.2f}x {'ok' if ratio.value <= USER_RATIO_MAX else 'OVER'}" if name.startswith("slotcore") else ""
            table.append((f"{test.upper()} P={pipeline}", name, ratio.text(3), limit))
            rows.append({"test": f"acl {test}", "parameter": pipeline, "server": name, "cpu_ratio": ratio.value, "cpu_bounds": ratio.bounds})
    return table, rows
