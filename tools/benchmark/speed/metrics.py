"""What `metrics-port` costs: `tools/bench --only metrics`.

Two nodes run side by side, each a cluster of one node with 10,000 idle clients. Both have run the same 40 commands.
One has a metrics port, which is scraped each second. The cost is the difference between the CPU times of the two.
"""

import argparse
import contextlib
import http.client
import resource
import statistics
import subprocess
import time

from benchmark.resp import request
from benchmark.rounds import Report, median_and_range
from benchmark.server import Failure, Server, free_port, wait_until

CLIENTS = 10_000
ROUND_S, QUICK_ROUND_S = 20, 5
CONNECT_LIMIT_S = 120
LIMIT_PERCENT = 1
# Each command gets its own histogram. KEY stands for a key of the group's type.
GROUPS = (
    "SET KEY 1,GET KEY,INCR KEY,DECR KEY,APPEND KEY 1,STRLEN KEY,MGET KEY,EXISTS KEY,EXPIRE KEY 1000,TTL KEY",
    "HSET KEY f 1,HGET KEY f,HMGET KEY f,HGETALL KEY,HINCRBY KEY f 1,HLEN KEY,HDEL KEY g,TYPE KEY",
    "LPUSH KEY a b c,RPUSH KEY d,LPOP KEY,RPOP KEY,LRANGE KEY 0 -1,LLEN KEY,LTRIM KEY 0 9",
    "SADD KEY a,SISMEMBER KEY a,SMEMBERS KEY,SCARD KEY,SREM KEY b,UNLINK KEY",
    "ZADD KEY 1 a,ZSCORE KEY a,ZRANGE KEY 0 -1,ZINCRBY KEY 1 a,ZRANK KEY a,ZREM KEY b",
    "XADD KEY * f 1,XRANGE KEY - +,DEL KEY",
)


def prepare(node: Server, stack: contextlib.ExitStack) -> None:
    """Runs the commands on keys of all cores, and connects the clients, which send nothing."""
    node.send_all(
        [
            request(*line.replace("KEY", f"key:{kind}:{number}").split())
            for number in range(100)
            for kind, group in enumerate(GROUPS)
            for line in group.split(",")
        ]
    )
    words = ["redis-benchmark", "-h", "127.0.0.1", "-p", str(node.port), "-c", str(CLIENTS), "-I"]
    clients = stack.enter_context(subprocess.Popen(words, stdout=subprocess.DEVNULL))
    stack.callback(clients.kill)
    deadline = time.monotonic() + CONNECT_LIMIT_S
    while int(node.info_section("clients")["connected_clients"]) <= CLIENTS + 1:
        if clients.poll() is not None or time.monotonic() > deadline:
            raise Failure(f"{node.name} does not get {CLIENTS:,} clients\n{node.log()}")
        time.sleep(0.5)


def scrape(connection: http.client.HTTPConnection) -> bytes:
    connection.request("GET", "/metrics")
    return connection.getresponse().read()


def one_round(plain: Server, scraped: Server, scraper: http.client.HTTPConnection, seconds: int) -> dict[str, float]:
    """Each figure is in percent of one core."""

    def used_ns() -> list[int]:
        of_thread = sum(used for name, used in scraped.threads_cpu_ns() if name == "metrics")
        return [plain.cpu_ns(), scraped.cpu_ns(), of_thread]

    before, begun = used_ns(), time.monotonic()
    for second in range(1, seconds + 1):
        scrape(scraper)
        time.sleep(max(0, begun + second - time.monotonic()))
    elapsed_s = time.monotonic() - begun
    without, with_port, thread = ((now - then) / elapsed_s / 1e7 for now, then in zip(used_ns(), before, strict=True))
    return {
        "node without metrics-port": without,
        "node with a scrape each second": with_port,
        "of that, the thread of the port": thread,
        "cost": with_port - without,
    }


def table(options: argparse.Namespace, slotcore: str) -> Report:
    wanted, (soft, hard) = CLIENTS + 1000, resource.getrlimit(resource.RLIMIT_NOFILE)
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, wanted), max(hard, wanted)))
    except (OSError, ValueError) as error:
        raise Failure(f"--only metrics needs 'ulimit -n {wanted}'") from error
    template, port = f"{slotcore} --maxclients {CLIENTS + 100}", free_port()
    with contextlib.ExitStack() as stack:
        scraped = stack.enter_context(Server("slotcore with metrics", f"{template} --metrics-port {port}", True))
        plain = stack.enter_context(Server("slotcore", template, True))
        for node in (plain, scraped):
            prepare(node, stack)
        scraper = stack.enter_context(contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=10)))
        # One more client has sent the commands.
        all_clients = b"\nslotcore_connected_clients %d\n" % (CLIENTS + 1)
        wait_until(lambda: all_clients in scrape(scraper), "no scrape shows all clients")
        lines_count = scrape(scraper).count(b"\nslotcore_")
        seconds = QUICK_ROUND_S if options.quick else ROUND_S
        rounds = [one_round(plain, scraped, scraper, seconds) for _ in range(options.rounds)]
    cost = statistics.median(figures["cost"] for figures in rounds)
    verdicts = {"cost": f"< {LIMIT_PERCENT} {'ok' if cost < LIMIT_PERCENT else 'OVER'}"}
    lines: list[tuple[str, ...]] = [(f"{CLIENTS:,} idle clients, {lines_count:,} samples", "% of a core", "limit")]
    lines += [
        (what, median_and_range([figures[what] for figures in rounds]), verdicts.get(what, "")) for what in rounds[0]
    ]
    return lines, [{"test": "metrics", "parameter": number, **figures} for number, figures in enumerate(rounds, 1)]
