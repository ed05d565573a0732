"""Runs the measurements that the command line of tools/bench chooses, and prints their results."""

import json
import os
import shutil
import tempfile
from collections.abc import Iterator

from benchmark import arguments, page, programs
from benchmark.measurements import PEERS, REDIS, TABLE, Measurement
from benchmark.rounds import Report, print_table
from benchmark.run import Run
from benchmark.server import VALUE, Failure, Server, key
from benchmark.signals import exit_on_signals
from benchmark.speed import tls_and_users


def print_versions(run: Run, chosen: list[Measurement]) -> None:
    programs.print_versions({programs.SUBJECT: run.slotcore, **programs.earlier_slotcore(run.options), **run.peers})
    beside_redis = sorted(one.name for one in chosen if one.beside == REDIS)
    if beside_redis and run.peers[programs.BASELINE] != run.redis:
        programs.print_versions({f"{programs.BASELINE} of {', '.join(beside_redis)}": run.redis})


def measure(run: Run, chosen: list[Measurement]) -> Iterator[Report]:
    for one in chosen:
        report = one.function(run)
        if run.options.page and one.page:
            page.rewrite(run.options.page, one.page, one.excerpt(report), one.chart(report) if one.chart else None)
        yield report
    if run.options.tls:
        yield tls_and_users.handshakes(run.start, run.servers, run.options)
    if run.options.acl:
        yield tls_and_users.user_cost(run.start, run.servers, run.options, key, VALUE)


def main() -> None:
    options = arguments.parse()
    chosen = [one for one in TABLE if one.name in options.only]
    exit_on_signals()
    for program in ("redis-server", "redis-benchmark"):
        if shutil.which(program) is None:
            raise Failure(f"{program} is not installed; tools/test installs it")
    if options.page:
        page.check(options.page, [one.page for one in chosen if one.page])
    run = Run(options, uses_peers=any(one.beside == PEERS for one in chosen) and not (options.tls or options.acl))
    rows: list[dict[str, object]] = []
    with tempfile.TemporaryDirectory(prefix="slotcore-bench-") as folder:
        tls_and_users.prepare(options, folder)
        try:
            print_versions(run, chosen)
            # Each table is printed at once, so a later failure cannot lose it.
            for table, its_rows in measure(run, chosen):
                print_table(table)
                rows += its_rows
        finally:
            for server in list(Server.not_stopped):
                server.stop()
    if options.json:
        with open(options.json, "w") as file:
            json.dump({"summary": rows, "cpus": os.cpu_count() or 1}, file, indent=1)
