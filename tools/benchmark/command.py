"""Runs the measurements that the command line of tools/bench chooses, and prints their results."""

import json
import os
import shutil
import tempfile
from collections.abc import Iterator

from benchmark import arguments, page, programs, summary
from benchmark.measurements import AFTER_ROUNDS, EACH_ROUND, FIRST_ROUND, PEERS, REDIS, TABLE, Measurement
from benchmark.rounds import Report, print_table
from benchmark.run import Run
from benchmark.server import Failure, Server
from benchmark.signals import exit_on_signals
from benchmark.speed import get_set, tls_and_users


def print_versions(run: Run, chosen: list[Measurement]) -> None:
    programs.print_versions({programs.SUBJECT: run.slotcore, **programs.earlier_slotcore(run.options), **run.peers})
    beside_redis = sorted(one.name for one in chosen if one.beside == REDIS)
    if beside_redis and run.peers[programs.BASELINE] != run.redis:
        programs.print_versions({f"{programs.BASELINE} of {', '.join(beside_redis)}": run.redis})


def in_rounds(run: Run, chosen: list[Measurement]) -> Iterator[Report]:
    for number in range(run.rounds):
        run.round_number = number
        for one in chosen:
            is_due = one.when == EACH_ROUND or (one.when == FIRST_ROUND and number == 0)
            if is_due and (report := one.function(run)):
                yield report
        yield from get_set.secured(run)


def after_rounds(run: Run, chosen: list[Measurement]) -> Iterator[Report]:
    for one in chosen:
        if one.when == AFTER_ROUNDS and (report := one.function(run)):
            if run.options.page and one.page:
                page.rewrite(run.options.page, one.page, one.excerpt(report), one.chart(report) if one.chart else None)
            print_table(report[0])
            yield [], report[1]


def write_json(path: str, run: Run, rows: list[dict[str, object]]) -> None:
    rounds = [
        {"test": test, "parameter": parameter, "server": name, "rounds": figures}
        for (test, parameter), by_name in run.results.items()
        for name, figures in by_name.items()
    ]
    with open(path, "w") as file:
        json.dump({"summary": rows, "rounds": rounds, "cpus": os.cpu_count() or 1}, file, indent=1)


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
    with tempfile.TemporaryDirectory(prefix="slotcore-bench-") as folder:
        tls_and_users.prepare(options, folder)
        try:
            print_versions(run, chosen)
            reports = [*in_rounds(run, chosen), *after_rounds(run, chosen)]
        finally:
            for server in list(Server.not_stopped):
                server.stop()
    rows = summary.show(run)
    for table, its_rows in reports:
        print_table(table)
        rows += its_rows
    if options.json:
        write_json(options.json, run, rows)
